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
    /// [`Self::FLUSH`], [`Self::DOWNLOADED`] or [`Self::LOWER_OFFSETS`].
    pub kind: i8,
    /// At most [`Self::MAX_PARTITIONS`] partitions.
    pub partitions: Vec<StepPartition>,
}

impl BackupStepRequest {
    /// Asks a leader to upload all its records. The result is its log end.
    pub const FLUSH: i8 = 1;
    /// Asks whether a replica has downloaded its backup. The result is 0 if it has.
    pub const DOWNLOADED: i8 = 2;
    /// Asks a group coordinator to lower its offsets to the restored ends, and each replica to fsync its log. The result is
    /// the leader's log end or the follower's high watermark, once that is fsynced.
    pub const LOWER_OFFSETS: i8 = 3;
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
}
