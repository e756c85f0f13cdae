// SPDX-License-Identifier: Apache-2.0
//! Current leaders and their endpoints, used in several responses (KIP-951).
//! The structs have all fields in all versions that use them.

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Leader of a partition, as known to the responding broker.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct LeaderIdAndEpoch {
    /// Broker id of the leader, or -1.
    #[wire(default = -1)]
    pub leader_id: i32,
    /// Leader epoch, or -1.
    #[wire(default = -1)]
    pub leader_epoch: i32,
}

/// Endpoint of a leader in the same response.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct NodeEndpoint {
    /// Id of the broker.
    pub node_id: i32,
    /// Host name or address for clients.
    pub host: Text,
    /// Port for clients.
    pub port: i32,
    /// Rack of the broker, or null.
    #[wire(nullable = "0+", default = None)]
    pub rack: Option<Text>,
}
