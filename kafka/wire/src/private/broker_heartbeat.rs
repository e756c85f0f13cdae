// SPDX-License-Identifier: Apache-2.0
//! BrokerHeartbeat: heartbeats of brokers to the controller (like Kafka's BrokerHeartbeat, KIP-631).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use super::ControllerResponseHeader;

/// A heartbeat.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct BrokerHeartbeatRequest {
    pub broker_id: i32,
    pub broker_epoch: i64,
    /// End offset of the applied metadata.
    pub metadata_end: i64,
    /// Whether the broker wants to stay fenced.
    pub wants_fence: bool,
    /// Whether the broker wants to shut down.
    pub wants_shutdown: bool,
    /// Logs of partitions without a leader.
    #[wire(tag = 0, tagged = "0+")]
    pub leaderless_logs: Vec<LeaderlessLogState>,
    /// The totals of the broker's load report, for the placement of new partitions.
    #[wire(tag = 1, tagged = "0+")]
    pub load: HeartbeatLoadState,
}

/// The totals of a broker's load report.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct HeartbeatLoadState {
    /// Whether the broker has current totals. If it has not, the other fields have no meaning.
    pub is_reported: bool,
    /// The load that the sender's partitions cause on each broker.
    pub caused: Vec<CausedLoadState>,
    /// The sender's `balance.min.load`.
    pub min_load: i64,
    /// Whether new replicas should avoid the sender's volume.
    pub is_volume_full: bool,
}

/// The load that the sender of a heartbeat causes on one broker.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CausedLoadState {
    /// The broker that bears the load.
    pub broker_id: i32,
    /// The hourly average.
    pub load: i64,
}

/// The broker's log of a partition without a leader.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct LeaderlessLogState {
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
    /// Leader epoch of the partition.
    pub leader_epoch: i32,
    /// Leader epoch of the last record, or -1.
    pub last_epoch: i32,
    /// Log end offset.
    pub log_end: i64,
    /// Log start offset.
    #[wire(tag = 0, tagged = "0+")]
    pub log_start: i64,
    /// The replica's high watermark.
    #[wire(tag = 1, tagged = "0+")]
    pub high_watermark: i64,
    /// The leader epochs before the last one, the latest first.
    #[wire(tag = 2, tagged = "0+")]
    pub earlier_epochs: Vec<EarlierEpoch>,
    /// The leader epoch of the last record before the log lost its end, or -1.
    #[wire(tag = 3, tagged = "0+")]
    pub former_epoch: i32,
    /// The end offset before that loss; 0 if the log knows of none.
    #[wire(tag = 4, tagged = "0+")]
    pub former_end: i64,
    /// The recovery of that end: 0 for none, 1 if it is running, 2 if it is waiting, and 3 if it has finished.
    #[wire(tag = 5, tagged = "0+")]
    pub end_recovery: i8,
}

/// A leader epoch in a log.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct EarlierEpoch {
    pub leader_epoch: i32,
    /// The offset after its last record.
    pub end_offset: i64,
}

/// State of the broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct BrokerHeartbeatResponse {
    /// Common fields of the controller's responses.
    pub controller: ControllerResponseHeader,
    /// 0, or 1 for a stale broker epoch. The other fields are then unset.
    pub error: i8,
    /// Whether the broker has applied its own registration.
    pub caught_up: bool,
    /// Whether the broker is fenced.
    pub fenced: bool,
    /// Whether the broker may shut down now.
    pub may_stop: bool,
}
