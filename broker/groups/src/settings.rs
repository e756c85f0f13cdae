// SPDX-License-Identifier: Apache-2.0
//! The coordinator's settings with Kafka's defaults (`GroupCoordinatorConfig`).

use odradek_coordinator_runtime::MemoryBudget;

/// Settings of a [`GroupCoordinator`](crate::GroupCoordinator).
#[derive(Clone, Debug)]
pub struct GroupSettings {
    /// `group.min.session.timeout.ms`: minimum session timeout of a member.
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`: maximum session timeout of a member.
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`: how long the first rebalance of an empty group waits for more members.
    /// A join during the delay extends it, up to the rebalance timeout.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`: maximum number of members of a group.
    pub max_size: usize,
    /// `offset.metadata.max.bytes`: maximum length of an offset's metadata, in UTF-16 units as Kafka counts it.
    pub offset_metadata_max_size: usize,
    /// `offsets.commit.timeout.ms`: how long a request waits for the journal's replicas. It then fails with
    /// `COORDINATOR_NOT_AVAILABLE` but may still be committed, as in Kafka.
    pub offsets_commit_timeout_ms: i64,
    /// `offsets.retention.minutes`, in milliseconds: how long offsets are kept after their group became empty, or
    /// unsubscribed from the topic.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`: interval between checks for expired offsets.
    pub offsets_retention_check_interval_ms: i64,
    /// Session timeout of a new member whose first JoinGroup waits: it cannot send heartbeats yet. Kafka fixes it at
    /// 5 minutes.
    pub new_member_join_timeout_ms: i64,
    /// The memory for groups and offsets, which all group coordinators of a broker share.
    pub memory: MemoryBudget,
}

impl Default for GroupSettings {
    fn default() -> Self {
        Self {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 30 * 60_000,
            initial_rebalance_delay_ms: 3_000,
            max_size: i32::MAX as usize,
            offset_metadata_max_size: 4096,
            offsets_commit_timeout_ms: 5_000,
            offsets_retention_ms: 7 * 24 * 3_600_000,
            offsets_retention_check_interval_ms: 600_000,
            new_member_join_timeout_ms: 5 * 60_000,
            memory: MemoryBudget::default(),
        }
    }
}
