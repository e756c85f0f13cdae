// SPDX-License-Identifier: Apache-2.0
//! What a broker reports about the data on a volume: damaged replicas, refused truncations, and directories that it has set
//! aside. Only Odradek reports these; with Apache Kafka all lists are empty.

use odradek_wire::messages::{LogDirFindings, ReplicaFinding, ReplicaFindings, SetAsideLogDir};
use schemars::JsonSchema;
use serde::Serialize;

/// The damage on a volume, and the data that the broker keeps for a person to decide about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Findings {
    /// Damaged replicas that are being repaired from other replicas.
    pub repairing: AffectedReplicas,
    /// Damaged replicas whose repair is blocked: no reachable replica has the records, or the volume lacks space.
    pub unrepaired: AffectedReplicas,
    /// Replicas that keep committed records which their leader lacks.
    pub refusing_truncation: AffectedReplicas,
    /// Directories that the broker keeps without using them, for example because their topics are unknown.
    pub set_aside: SetAsideDirectories,
    /// Background tasks of replicas, such as replication or retention, that make no progress.
    pub stalled: AffectedReplicas,
}

/// The replicas with one kind of finding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct AffectedReplicas {
    /// Number of these replicas.
    pub count: usize,
    /// The first ten of them.
    pub first: Vec<AffectedReplica>,
}

/// What a broker has found in one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct AffectedReplica {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// The broker's description, with the file or the offsets.
    pub detail: String,
}

/// The directories that a broker has set aside.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SetAsideDirectories {
    /// Number of these directories.
    pub count: usize,
    /// Their total size.
    pub bytes: i64,
    /// The ten largest of them.
    pub largest: Vec<SetAsideDirectory>,
}

/// A directory that was set aside.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SetAsideDirectory {
    /// Its path, relative to the log directory.
    pub name: String,
    /// Size of its files.
    pub bytes: i64,
}

impl Findings {
    pub(super) fn new(reported: &LogDirFindings) -> Self {
        let directory = |one: &SetAsideLogDir| SetAsideDirectory { name: one.name.to_string(), bytes: one.bytes };
        let largest: Vec<_> = reported.set_aside.iter().take(LogDirFindings::MAX_LISTED).map(directory).collect();
        let count = total(reported.set_aside_count, largest.len());
        Self {
            repairing: AffectedReplicas::new(&reported.repairing),
            unrepaired: AffectedReplicas::new(&reported.unrepaired),
            refusing_truncation: AffectedReplicas::new(&reported.refusing_truncation),
            set_aside: SetAsideDirectories { count, bytes: reported.set_aside_bytes, largest },
            stalled: AffectedReplicas::new(&reported.stalled),
        }
    }

    /// Number of damaged replicas, whether or not their repair is running.
    pub fn damaged(&self) -> usize {
        self.repairing.count + self.unrepaired.count
    }

    /// Whether the replica of this partition is listed as damaged.
    pub(super) fn lists_damage(&self, topic: &str, partition: i32) -> bool {
        let mut damaged = self.repairing.first.iter().chain(&self.unrepaired.first);
        damaged.any(|replica| replica.is_of(topic, partition))
    }
}

impl AffectedReplica {
    pub(super) fn is_of(&self, topic: &str, partition: i32) -> bool {
        self.topic == topic && self.partition == partition
    }
}

impl AffectedReplicas {
    fn new(reported: &ReplicaFindings) -> Self {
        let replica = |one: &ReplicaFinding| AffectedReplica {
            topic: one.topic.to_string(),
            partition: one.partition_index,
            detail: one.detail.to_string(),
        };
        let first: Vec<_> = reported.first.iter().take(LogDirFindings::MAX_LISTED).map(replica).collect();
        Self { count: total(reported.count, first.len()), first }
    }
}

/// A reported count, raised to the length of its list, so that callers can subtract one from the other.
fn total(reported: i32, listed: usize) -> usize {
    usize::try_from(reported).unwrap_or(0).max(listed)
}
