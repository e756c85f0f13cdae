// SPDX-License-Identifier: Apache-2.0
//! The removal of a broker's registration. The id may be registered again, as a new broker.

/// Kind 5.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UnregisterBrokerRecord {
    /// The broker.
    #[prost(int32, tag = "1")]
    pub broker_id: i32,
    /// The epoch of its registration.
    #[prost(int64, tag = "2")]
    pub broker_epoch: i64,
}
