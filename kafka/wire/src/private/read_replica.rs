// SPDX-License-Identifier: Apache-2.0
//! ReadReplica: a damaged replica reads batches from another replica of its partition, whether leader or follower
//! (docs/protocol/replication.md, "Repair of a damaged replica").
//!
//! Unlike a Fetch, this request does not count as a follower's progress. A broker also sends it before it deletes the
//! directory of a replica that has moved away.

use bytes::Bytes;
use odradek_wire_derive::Wire;
use uuid::Uuid;

/// Requests about one mebibyte of batches, or one larger batch.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ReadReplicaRequest {
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
    /// An offset of the first batch.
    pub offset: i64,
    /// Whether the broker only verifies the batches, from its log start at the earliest, and does not send them.
    pub verify_only: bool,
}

/// Batches with valid checksums.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ReadReplicaResponse {
    /// `OFFSET_OUT_OF_RANGE` if the log ends before the offset, `CORRUPT_MESSAGE` if it is damaged there, and
    /// `REPLICA_NOT_AVAILABLE` if it cannot be read now.
    pub error_code: i16,
    /// Whether the log has known damage at any offset, or the batches come from an end that recovery has cut off.
    pub is_damaged: bool,
    /// The first offset on the replica's volume. A tiered partition may have earlier records in the bucket.
    pub log_start: i64,
    /// The log end offset of the replica.
    pub log_end: i64,
    /// The leader epoch of the requested offset in this log; -1 if the log does not contain the offset.
    pub leader_epoch: i32,
    /// The offset after the last batch. With `CORRUPT_MESSAGE`, the offset after the damage as far as that is known.
    pub next_offset: i64,
    /// Whole batches. There are none below the log start.
    pub records: Bytes,
    /// The offset up to which this replica has compacted its log; 0 if it has not.
    #[wire(versions = "0+", tag = 0, tagged = "0+")]
    pub compacted_end: i64,
    /// The generation of the tiered state that this replica has applied; 0 if it has none, or is offline.
    #[wire(versions = "0+", tag = 1, tagged = "0+")]
    pub tiered_generation: i64,
    /// The offset from which the volume has all records, even after a restart. It is set only with `tiered_generation`.
    #[wire(versions = "0+", tag = 2, tagged = "0+")]
    pub intact_start: i64,
}
