// SPDX-License-Identifier: Apache-2.0
//! The coordinator's settings with Kafka's defaults (`GroupCoordinatorConfig`).

use odradek_coordinator::MemoryBudget;

use crate::assignors::Assignor;
use crate::heartbeat_interval::MemberCount;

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
    /// Whether the broker's configuration sets that retention. Otherwise a restored cluster keeps the retention of its source.
    pub is_offsets_retention_configured: bool,
    /// `offsets.retention.check.interval.ms`: interval between checks for expired offsets.
    pub offsets_retention_check_interval_ms: i64,
    /// Session timeout of a new member whose first JoinGroup waits: it cannot send heartbeats yet. Kafka fixes it at
    /// 5 minutes.
    pub new_member_join_timeout_ms: i64,
    /// The memory for groups and offsets, which all group coordinators of a broker share.
    pub memory: MemoryBudget,
    /// The members of consumer, streams and share groups, which all group coordinators of a broker count together.
    pub members: MemberCount,
    /// Maximum size of the records of a target assignment. Not configurable: with those of members it fits into a batch.
    pub max_assignment_bytes: usize,
    pub consumer: ConsumerSettings,
    pub streams: StreamsSettings,
    pub share: ShareSettings,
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
            is_offsets_retention_configured: false,
            offsets_retention_check_interval_ms: 600_000,
            new_member_join_timeout_ms: 5 * 60_000,
            memory: MemoryBudget::default(),
            members: MemberCount::default(),
            max_assignment_bytes: 4 << 20,
            consumer: ConsumerSettings::default(),
            streams: StreamsSettings::default(),
            share: ShareSettings::default(),
        }
    }
}

/// The settings `group.consumer.*` (KIP-848).
#[derive(Clone, Debug)]
pub struct ConsumerSettings {
    /// A member without a heartbeat for this time is removed.
    pub session_timeout_ms: GroupDefault,
    /// The longest interval that a response sets.
    pub heartbeat_interval_ms: GroupDefault,
    /// The shortest time between two target assignments of a group.
    pub assignment_interval_ms: GroupDefault,
    /// Maximum number of members of a group.
    pub max_size: usize,
    /// At least one. The first is for groups whose members name none.
    pub assignors: Vec<Assignor>,
    pub migration_policy: MigrationPolicy,
    /// After this time a regex is matched against all topics again, so that changes of ACLs take effect.
    pub regex_refresh_interval_ms: i64,
}

impl Default for ConsumerSettings {
    fn default() -> Self {
        Self {
            session_timeout_ms: GroupDefault { value: 45_000, min: 45_000, max: 60_000 },
            heartbeat_interval_ms: GroupDefault { value: 5_000, min: 5_000, max: 15_000 },
            assignment_interval_ms: GroupDefault { value: 1_000, min: 0, max: 15_000 },
            max_size: i32::MAX as usize,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration_policy: MigrationPolicy::Bidirectional,
            regex_refresh_interval_ms: 600_000,
        }
    }
}

/// The settings `group.streams.*` (KIP-1071). The first four are as in [`ConsumerSettings`].
#[derive(Clone, Debug)]
pub struct StreamsSettings {
    pub session_timeout_ms: GroupDefault,
    pub heartbeat_interval_ms: GroupDefault,
    pub assignment_interval_ms: GroupDefault,
    pub max_size: usize,
    /// Standby copies of each task with state.
    pub num_standby_replicas: GroupDefault,
    /// How long the first assignment of an empty group waits for more members.
    pub initial_rebalance_delay_ms: GroupDefault,
    /// How often members report the offsets of their tasks.
    pub task_offset_interval_ms: GroupDefault,
    /// In records. Only passed on to the members.
    pub acceptable_recovery_lag: i64,
    /// Comma-separated keys of the tags that each member should have. As in Kafka 4.4, the assignor does not use them.
    pub rack_aware_assignment_tags: String,
}

impl Default for StreamsSettings {
    fn default() -> Self {
        let consumer = ConsumerSettings::default();
        Self {
            session_timeout_ms: consumer.session_timeout_ms,
            heartbeat_interval_ms: consumer.heartbeat_interval_ms,
            assignment_interval_ms: consumer.assignment_interval_ms,
            max_size: consumer.max_size,
            num_standby_replicas: GroupDefault { value: 0, min: 0, max: 2 },
            initial_rebalance_delay_ms: GroupDefault { value: 3_000, min: 0, max: i32::MAX },
            task_offset_interval_ms: GroupDefault { value: 60_000, min: 15_000, max: i32::MAX },
            acceptable_recovery_lag: 10_000,
            rack_aware_assignment_tags: String::new(),
        }
    }
}

/// The settings `group.share.*` (KIP-932) that concern the coordinator. The first four are as in [`ConsumerSettings`].
#[derive(Clone, Debug)]
pub struct ShareSettings {
    pub session_timeout_ms: GroupDefault,
    pub heartbeat_interval_ms: GroupDefault,
    pub assignment_interval_ms: GroupDefault,
    pub max_size: usize,
    /// How often a group with members initialises lost state again. Less than a second counts as a second.
    pub initialize_retry_interval_ms: i32,
}

impl Default for ShareSettings {
    fn default() -> Self {
        let ConsumerSettings { session_timeout_ms, heartbeat_interval_ms, assignment_interval_ms, .. } =
            ConsumerSettings::default();
        Self {
            session_timeout_ms,
            heartbeat_interval_ms,
            assignment_interval_ms,
            max_size: 200,
            initialize_retry_interval_ms: 30_000,
        }
    }
}

/// A broker setting that a group config can override within bounds (`GroupConfig`).
#[derive(Clone, Copy, Debug)]
pub struct GroupDefault {
    /// For groups without the config.
    pub value: i32,
    pub min: i32,
    pub max: i32,
}

impl GroupDefault {
    /// The value for a group with this config. The bounds may have changed since the config was set.
    pub(crate) fn with(self, config: Option<&str>) -> i32 {
        let config = config.and_then(|text| text.trim().parse::<i32>().ok());
        config.map_or(self.value, |config| config.min(self.max).max(self.min))
    }
}

/// In which directions a group with members may change its type (`ConsumerGroupMigrationPolicy`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MigrationPolicy {
    Bidirectional,
    /// From a classic group to a consumer group.
    Upgrade,
    /// From a consumer group to a classic group.
    Downgrade,
    Disabled,
}
