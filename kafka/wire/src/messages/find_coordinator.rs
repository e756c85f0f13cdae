// SPDX-License-Identifier: Apache-2.0
//! FindCoordinator (key 10): coordinator of a group, a transaction or a share group (v4: several keys).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests coordinators: for one key up to v3, for several since v4.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-6", flexible = "3+")]
pub struct FindCoordinatorRequest {
    /// The group id or transactional id.
    #[wire(versions = "0-3")]
    pub key: Text,
    /// 0: group; 1: transaction; 2: share group partition.
    #[wire(versions = "1+")]
    pub key_type: i8,
    /// Keys, since v4.
    #[wire(versions = "4+")]
    pub coordinator_keys: Vec<Text>,
}

/// Coordinators: one up to v3 (in this struct), several since v4.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-6", flexible = "3+")]
pub struct FindCoordinatorResponse {
    /// Time in milliseconds for which the client is throttled.
    #[wire(versions = "1+", ignorable)]
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "0-3")]
    pub error_code: i16,
    /// Error message, or null.
    #[wire(versions = "1-3", nullable = "0+", ignorable)]
    pub error_message: Option<Text>,
    /// Id of the broker.
    #[wire(versions = "0-3")]
    pub node_id: i32,
    /// Host name or address for clients.
    #[wire(versions = "0-3")]
    pub host: Text,
    /// Port for clients.
    #[wire(versions = "0-3")]
    pub port: i32,
    /// Coordinators by key, since v4.
    #[wire(versions = "4+")]
    pub coordinators: Vec<Coordinator>,
}

/// The coordinator of one key.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct Coordinator {
    /// Key of the request.
    #[wire(versions = "4+")]
    pub key: Text,
    /// Id of the broker.
    #[wire(versions = "4+")]
    pub node_id: i32,
    /// Host name or address for clients.
    #[wire(versions = "4+")]
    pub host: Text,
    /// Port for clients.
    #[wire(versions = "4+")]
    pub port: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "4+")]
    pub error_code: i16,
    /// Error message, or null.
    #[wire(versions = "4+", nullable = "0+", ignorable)]
    pub error_message: Option<Text>,
}
