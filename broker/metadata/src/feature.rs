// SPDX-License-Identifier: Apache-2.0
//! What each feature level adds. At level 1 a cluster has one broker, which registers unfenced and has no session.

/// The highest feature level that this version supports.
pub const SUPPORTED_FEATURE_LEVEL: u32 = Feature::Placement.level();

/// A capability that a cluster uses only once all its brokers have it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// Several brokers, which register fenced and have sessions. Partitions have an ELR.
    Replication = 2,
    /// Compacted logs, all settings of topics, and dynamic defaults of these. An older broker would not complete an
    /// interrupted replacement of segments, and truncate the log; and it would apply defaults to a topic with an unknown
    /// setting, and delete its records after a week.
    Compaction = 3,
    /// ACLs, SCRAM credentials and client quotas. An older broker would accept all requests.
    Security = 4,
    /// An older broker would take records of open transactions, also offsets of groups, for committed.
    Transactions = 5,
    /// The groups of KIP-848 and KIP-1071, and settings of groups. An older coordinator would skip their records and lose
    /// the members.
    ConsumerGroups = 6,
    /// Share groups (KIP-932) with dead letters (KIP-1191). An older broker would neither serve their partitions nor store
    /// their state. Also the topic settings that validate schemas, which an older broker does not know.
    ShareGroups = 7,
    /// The topic settings `max.decompressed.message.bytes` and `internal.segment.bytes`. An older broker would apply defaults
    /// to a topic that has one of them, and delete its records after a week. Also `DescribeQuorum`, which an older controller
    /// could not answer.
    Administration = 8,
    /// Tiered topics (KIP-405). An older broker could not read their metadata records, and would take the first offset on its
    /// volume for the log start.
    TieredStorage = 9,
    /// Backups, restores, and deleted topics that are kept for a restore. An older broker could not read their metadata
    /// records, and its bucket manager would delete the objects of a kept topic.
    Backup = 10,
    /// The topic settings `placement.leader.rack` and `placement.pinned`. An older controller would reject every change to
    /// the settings of a topic that has one of them.
    Placement = 11,
}

impl Feature {
    /// The lowest feature level that has it.
    pub const fn level(self) -> u32 {
        self as u32
    }
}
