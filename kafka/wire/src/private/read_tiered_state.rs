// SPDX-License-Identifier: Apache-2.0
//! ReadTieredState: after `OFFSET_MOVED_TO_TIERED_STORAGE`, a follower asks its leader for the offset and the state with
//! which to restart its log. Unlike in Kafka, the follower therefore does not depend on the object store.

use bytes::Bytes;
use odradek_wire_derive::Wire;
use uuid::Uuid;

/// Requests the state of one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ReadTieredStateRequest {
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
    /// The leader epoch that the follower knows.
    pub leader_epoch: i32,
}

/// The state of the leader's log at the offset from which the follower has to fetch.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ReadTieredStateResponse {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// The generation of the leader's tiered state, which the follower's metadata has to reach first.
    pub generation: i64,
    /// The offset at which the follower restarts its log.
    pub offset: i64,
    /// The encoded producer snapshot at that offset.
    pub producers: Bytes,
    /// The leader epochs of the records below that offset, oldest first.
    pub epochs: Vec<TieredEpoch>,
}

/// The start of one leader epoch.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TieredEpoch {
    /// The leader epoch.
    pub epoch: i32,
    /// The offset of the epoch's first record.
    pub start_offset: i64,
}
