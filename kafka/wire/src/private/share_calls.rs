// SPDX-License-Identifier: Apache-2.0
//! ShareCalls: the calls that brokers make to share coordinators and partition leaders on behalf of share groups. It
//! replaces Kafka's API keys 83 to 87 (docs/protocol/share-state.md).
//!
//! The calls within one request are independent of each other.

use bytes::Bytes;
use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::messages::QueueCounts;
use crate::text::Text;

/// The calls that have waited for one lane.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ShareCallsRequest {
    pub calls: Vec<ShareCall>,
}

/// One call. Its kind names the fields that it uses beside group, topic and partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ShareCall {
    /// A constant of this type.
    pub kind: i8,
    pub group: Text,
    pub topic_id: Uuid,
    pub partition: i32,
    pub writer: ShareWriter,
    /// An offset, a timestamp or a sequence number.
    pub number: i64,
    /// The leader epoch to which an offset in `number` belongs.
    pub offset_epoch: i32,
    pub change: ShareChange,
    pub batch: Bytes,
    /// The leader's log, for an initialisation or a load.
    #[wire(tag = 10, tagged = "0+", nullable = "0+", default = None)]
    pub log: Option<ShareLog>,
    /// The account that the call is charged to; null means the common account. In `INITIALIZE` and `DELETE`, the stored
    /// state counts against this account's allowance of the coordinator's memory. In `FIND_TIME`, the broker charges the
    /// search of tiered storage to this account.
    #[wire(nullable = "0+", tag = 30, tagged = "0+", default = None)]
    pub group_account: Option<Text>,
}

impl ShareCall {
    /// To the coordinator: the state epoch of `writer`, and the start in `number` and `offset_epoch`.
    pub const INITIALIZE: i8 = 0;
    /// To the coordinator: the leader epoch of `writer`, and an epoch's end in `number` (or -1) and `offset_epoch`.
    pub const LOAD: i8 = 1;
    /// To the coordinator: `writer`, the sequence in `number`, and `change`.
    pub const WRITE: i8 = 2;
    /// To the coordinator.
    pub const READ: i8 = 3;
    /// To the coordinator: the state epoch of `writer`.
    pub const DELETE: i8 = 4;
    /// To the leader: `number`, but at least the log start offset and at most the high watermark.
    pub const CLAMP_OFFSET: i8 = 5;
    /// To the leader: the offset for the timestamp in `number`.
    pub const FIND_TIME: i8 = 6;
    /// To the leader: load the share partition and count its jobs.
    pub const COUNT: i8 = 7;
    /// To the leader: forget state below the state epoch of `writer`.
    pub const INVALIDATE: i8 = 8;
    /// To the leader of a dead letter partition: append `batch`. The group is empty.
    pub const APPEND_DEAD_LETTERS: i8 = 9;
    /// To the group coordinator: the topics for which the group has state. Topic and partition are unused.
    pub const GROUP_TOPICS: i8 = 10;
    /// To the leader: count the jobs without loading the share partition.
    pub const MEASURE: i8 = 11;
    /// To the coordinator: as `LOAD`, but without any change.
    pub const PREVIEW: i8 = 12;
}

/// The epochs that fence a write.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ShareWriter {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    pub load_id: i64,
}

/// The start offset and the latest leader epochs of a log.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ShareLog {
    pub start_offset: i64,
    /// In ascending order.
    pub epochs: Vec<ShareLogEpoch>,
}

/// A leader epoch of a log.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ShareLogEpoch {
    pub leader_epoch: i32,
    pub end_offset: i64,
}

/// A write, or a whole state.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ShareChange {
    pub start_offset: i64,
    pub largest_timestamp: i64,
    pub dead: i64,
    pub ranges: Vec<ShareRange>,
    /// Jobs that the log deleted while they were unfinished.
    #[wire(tag = 10, tagged = "0+")]
    pub removed: i64,
    /// The user that is charged for the share partition. Empty for the common account.
    #[wire(tag = 20, tagged = "0+")]
    pub payer_user: Text,
    #[wire(tag = 21, tagged = "0+")]
    pub payer_client_id: Text,
}

/// Offsets with the same state.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ShareRange {
    pub first: i64,
    /// Inclusive.
    pub last: i64,
    /// As in the records of `__share_group_state`.
    pub state: i8,
    pub delivery_count: i16,
    /// Milliseconds since 1970, or 0.
    pub not_before: i64,
}

/// The answers, in the order of the calls.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ShareCallsResponse {
    pub answers: Vec<ShareAnswer>,
}

/// The answer to one call.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ShareAnswer {
    pub error_code: i16,
    /// The epochs of a load, a read, an offset that was looked up, or an error that names one.
    pub writer: ShareWriter,
    /// The state of a load.
    pub state: ShareChange,
    /// The offset that was looked up; for a read, the number of finished offsets above the start.
    pub number: i64,
    /// The result of a count, and as far as it is stored, of a read.
    pub report: QueueReport,
    /// The result of `GROUP_TOPICS`.
    pub topic_ids: Vec<Uuid>,
    /// The log in which an offset was looked up.
    #[wire(tag = 10, tagged = "0+", nullable = "0+", default = None)]
    pub log: Option<ShareLog>,
}

/// What a leader knows about a share partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QueueReport {
    pub start_offset: i64,
    /// The number of unfinished offsets.
    pub lag: i64,
    pub counts: QueueCounts,
    /// Jobs that the log deleted while they were unfinished.
    #[wire(tag = 0, tagged = "0+")]
    pub removed: i64,
}
