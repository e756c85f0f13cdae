// SPDX-License-Identifier: Apache-2.0
//! BackupStep: the bucket manager beside the active controller asks a broker for one step of a backup or a restore. Each
//! step can be repeated.

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Requests the same step for several partitions.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct BackupStepRequest {
    /// One of the constants of this type, such as [`Self::FLUSH`].
    pub kind: i8,
    /// At most [`Self::MAX_PARTITIONS`] partitions.
    pub partitions: Vec<StepPartition>,
    /// A random number that identifies the cut to which the step belongs; 0 for the steps that belong to none.
    #[wire(tag = 0, tagged = "0+")]
    pub cut_id: i64,
}

impl BackupStepRequest {
    /// Asks a leader to upload all its records. The result is its log end.
    pub const FLUSH: i8 = 1;
    /// Asks whether a replica has downloaded its backup. The result is 0 if it has.
    pub const DOWNLOADED: i8 = 2;
    /// Asks a group coordinator to lower its offsets to the restored ends, and each replica to fsync its log. The result is
    /// the leader's log end or the follower's high watermark, once that is fsynced.
    pub const LOWER_OFFSETS: i8 = 3;
    /// Asks a leader to keep the records that a cut may need, until [`Self::RELEASE_RECORDS`]. The result is its log start.
    pub const HOLD_RECORDS: i8 = 4;
    /// Asks a transaction coordinator to let commits wait. The result is 0 once its earlier commits have all their markers.
    pub const HOLD_COMMITS: i8 = 5;
    /// Asks a leader for its log end, which is the result, and for [`BackupStepResponse::stable_offsets`].
    pub const NOTE_ENDS: i8 = 6;
    /// Ends the hold of [`Self::HOLD_COMMITS`]. The result is 0 if it has lasted until now, and otherwise [`Self::BROKEN`].
    pub const RELEASE_COMMITS: i8 = 7;
    /// Ends the hold of [`Self::HOLD_RECORDS`]. The result is 0 if compaction has kept all values that the cut needs, and
    /// otherwise [`Self::BROKEN`].
    pub const RELEASE_RECORDS: i8 = 8;
    /// The result for a partition that makes the cut unusable. Repeating the step does not help.
    pub const BROKEN: i64 = -2;
    /// Maximum number of partitions in a request, which then takes 250 KB.
    pub const MAX_PARTITIONS: usize = 10_000;
}

/// One partition of a request.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct StepPartition {
    /// The id of the topic.
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
    /// The leader epoch that the bucket manager knows.
    pub leader_epoch: i32,
}

/// The results of a step on one broker.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct BackupStepResponse {
    /// The broker epoch of the process that responds, or -1 if it has not registered yet.
    pub broker_epoch: i64,
    /// Free space on the broker's volume in bytes, or -1 if it is unknown.
    pub free_bytes: i64,
    /// Why the step makes no progress; empty if the broker knows of no obstacle.
    pub problem: Text,
    /// One result for each partition, in the order of the request. -1 means that the step has to be repeated.
    pub results: Vec<i64>,
    /// For [`BackupStepRequest::NOTE_ENDS`], the last stable offset that belongs to each result.
    #[wire(tag = 0, tagged = "0+")]
    pub stable_offsets: Vec<i64>,
}
