// SPDX-License-Identifier: Apache-2.0
//! AllocateProducerIds: allocates a block of producer ids.

use odradek_wire_derive::Wire;

use super::ControllerResponseHeader;

/// Requests a block.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct AllocateProducerIdsRequest {
    pub broker_id: i32,
    pub broker_epoch: i64,
}

/// The allocated block, or an error.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct AllocateProducerIdsResponse {
    /// Common fields of the controller's responses.
    pub controller: ControllerResponseHeader,
    /// 0, or an error: 1 broker not registered, 2 stale broker epoch, 3 producer ids exhausted.
    pub error: i8,
    /// First id of the block. With error 2 the current broker epoch.
    #[wire(default = -1)]
    pub first: i64,
    /// Number of ids.
    pub len: i64,
}
