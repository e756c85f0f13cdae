// SPDX-License-Identifier: Apache-2.0
//! The types of resources that have settings, used in all messages about settings.

use super::protocol_enum::protocol_enum;

protocol_enum! {
    /// Type of a resource that has settings (`ConfigResource.Type`).
    ConfigResourceType {
        Topic = 2,
        Broker = 4,
        BrokerLogger = 8,
        /// A subscription to metrics of clients (KIP-714).
        ClientMetrics = 16,
        Group = 32,
        /// Only for Odradek: a mirror (docs/protocol/mirrors.md). Kafka's types are powers of two, so it will not take this number.
        Mirror = 101,
    }
}
