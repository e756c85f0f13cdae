// SPDX-License-Identifier: Apache-2.0
//! MirrorProgress: a mirror's planner, which runs beside the active controller, asks a broker about the partitions that it leads.

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::messages::MirrorProblem;

/// Asks about one mirror.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct MirrorProgressRequest {
    pub mirror_id: Uuid,
}

/// What the broker has copied.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct MirrorProgressResponse {
    /// The revision of the mirror's settings with which the broker works, or -1 if it does not know the mirror.
    #[wire(default = -1)]
    pub revision: i64,
    /// The partitions that the broker leads.
    pub partitions: Vec<PartitionProgress>,
}

/// The report of a leader. All times are ages at the moment of the response, so that the brokers' clocks need not agree.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct PartitionProgress {
    pub topic_id: Uuid,
    pub partition: i32,
    pub leader_epoch: i32,
    pub high_watermark: i64,
    /// The highest offset that the source has reported in this leader epoch, or -1.
    #[wire(default = -1)]
    pub source_high_watermark: i64,
    /// The milliseconds since a moment whose committed records are all here, with their markers. -1 if none is known.
    #[wire(default = -1)]
    pub sync_age_ms: i64,
    /// For how many milliseconds the partition has had exactly the source's records, or -1 if it does not have them.
    #[wire(default = -1)]
    pub complete_for_ms: i64,
    /// Whether the high watermark is above the last stable offset.
    pub has_open_transaction: bool,
    /// Whether the mirror may continue this log, according to the check that the topic's state asks for.
    pub has_passed_check: bool,
    /// At most one problem that stops the copying, and one warning.
    pub problems: Vec<MirrorProblem>,
}
