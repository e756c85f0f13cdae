// SPDX-License-Identifier: Apache-2.0
//! Collects the damage that this broker has found on its volume, and the data that it keeps until a person decides what
//! to do with it. Also collects stalled tasks and the problems of tiered storage.
//!
//! DescribeLogDirs reports these findings to `odradek health`, the console and the operator. Collecting them reads only
//! from memory. `backup` reports the recovery point, deleted topics and restores.
mod backup;

use std::cmp::Reverse;

use odradek_metadata::Image;
use odradek_replication_tasks::folder::SetAsideDirectory;
use odradek_replication_tasks::{DamagedReplica, RepairState, Stall};
use odradek_status_api::TieredStorageView;
use odradek_wire::messages::{LogDirFindings, ReplicaFinding, ReplicaFindings, SetAsideLogDir, TieredStorageReport};

use crate::broker::Broker;

/// Maximum number of characters in the reason of a damage, which can quote an error with several paths.
const MAX_REASON_LENGTH: usize = 300;

/// An image without a cluster id is older than the metadata on the volume, and proves nothing.
fn is_bucket_unused(image: &Image) -> bool {
    let mut states = image.topics().flat_map(|topic| topic.bucket_states());
    image.cluster_id().is_some()
        && image.bucket().highest_number() == 0
        && image.bucket_conflict().is_none()
        && states.all(|(_, state)| state.objects.is_none())
}

impl Broker {
    /// The findings at this moment. Visits each replica once, without its lock unless it refuses a truncation.
    pub(crate) fn findings(&self) -> LogDirFindings {
        let damaged = self.replica_manager.damaged_replicas();
        let (unrepaired, repairing): (Vec<_>, Vec<_>) = damaged
            .iter()
            .partition(|replica| matches!(replica.state, RepairState::Waiting | RepairState::NoIntactCopy));
        // First, since an image is published only after the directories of its moved replicas are set aside.
        let replica_count = self.image().partitions_on(self.replicas.id).count();
        let set_aside = self.replicas.folder.set_aside();
        let mut largest: Vec<&SetAsideDirectory> = set_aside.iter().collect();
        largest.sort_by_key(|directory| Reverse(directory.bytes));
        let listed = |one: &SetAsideDirectory| SetAsideLogDir { name: (&one.name).into(), bytes: signed(one.bytes) };
        LogDirFindings {
            repairing: first_of(repairing.into_iter().map(damage).collect()),
            unrepaired: first_of(unrepaired.into_iter().map(damage).collect()),
            refusing_truncation: first_of(self.refused_truncations()),
            set_aside_count: i32::try_from(set_aside.len()).unwrap_or(i32::MAX),
            set_aside_bytes: signed(set_aside.iter().map(|directory| directory.bytes).sum()),
            set_aside: largest.into_iter().take(LogDirFindings::MAX_LISTED).map(listed).collect(),
            stalled: first_of(self.stalled_tasks()),
            unsecured_count: i32::try_from(self.replicas.folder.unsecured_count()).unwrap_or(i32::MAX),
            replica_count: i32::try_from(replica_count).unwrap_or(i32::MAX),
        }
    }

    /// The state of tiered storage, for DescribeLogDirs.
    pub(crate) fn tiered_storage_report(&self) -> TieredStorageReport {
        let Some(tiering) = &self.tiering else { return self.report_without_store() };
        let (status, conflict) = (tiering.status(), self.image().bucket_conflict());
        TieredStorageReport {
            is_configured: true,
            is_probed: status.is_probed,
            store_error: status.store_error.unwrap_or_default().into(),
            conflict_id: conflict.map_or(0, |conflict| conflict.id),
            conflict_reason: conflict.map_or_default(|conflict| conflict.reason.to_string()).into(),
            problem_count: i32::try_from(status.problem_count).unwrap_or(i32::MAX),
            problems: status.problems.into_iter().map(Into::into).collect(),
        }
    }

    /// A store that topics depend on, but that was removed from the configuration, is reported as a failing one.
    fn report_without_store(&self) -> TieredStorageReport {
        let image = self.image();
        let mut states = image.topics().flat_map(|topic| topic.bucket_states());
        if !image.uses_tiering() || !states.any(|(_, state)| state.phase.is_tiered()) {
            return TieredStorageReport::default();
        }
        let error = "topics are tiered, but the broker has no object store, so it neither reads, uploads nor deletes their \
                     older records; start it with the store that the cluster used before";
        TieredStorageReport {
            is_configured: true,
            is_probed: true,
            store_error: error.to_owned().into(),
            ..TieredStorageReport::default()
        }
    }

    /// The state of tiered storage, for `/cluster`. `None` if the broker has no store.
    pub(crate) fn tiered_storage_view(&self) -> Option<TieredStorageView> {
        let (status, conflict) = (self.tiering.as_ref()?.status(), self.image().bucket_conflict());
        let controller = self.cluster.controller.status().borrow().controller;
        let interval_of =
            |broker| self.settings.current_number(&self.image(), broker, "remote.log.snapshot.interval.ms");
        let image = self.image();
        Some(TieredStorageView {
            probed: status.is_probed,
            store_error: status.store_error,
            conflict_id: conflict.map(|conflict| conflict.id),
            conflict_reason: conflict.map(|conflict| conflict.reason.to_string()),
            problems: status.problems,
            snapshot_interval_ms: controller.map(interval_of),
            is_unused: is_bucket_unused(&image),
            are_uploads_paused: image.are_uploads_paused(),
        })
    }

    fn stalled_tasks(&self) -> Vec<ReplicaFinding> {
        let image = self.image();
        let finding = |Stall { key, description, .. }| {
            let topic = (*image.topic_by_id(key.topic)?.name).into();
            Some(ReplicaFinding { topic, partition_index: key.partition, detail: description.into() })
        };
        // The report of tiered storage contains the other tasks.
        self.replica_manager
            .stalls()
            .into_iter()
            .filter(|stall| !stall.task.uses_bucket())
            .filter_map(finding)
            .collect()
    }

    fn refused_truncations(&self) -> Vec<ReplicaFinding> {
        let mut found = Vec::new();
        for topic in self.replicas.topics() {
            for replica in topic.partitions.iter().flatten() {
                let Some(refused) = replica.refused_truncation() else { continue };
                let (leader, first, last) = (refused.leader.0, refused.offsets.start, refused.offsets.end - 1);
                let detail = format!("the leader, broker {leader}, lacks the offsets {first} to {last}").into();
                found.push(ReplicaFinding { topic: (*topic.name).into(), partition_index: replica.index, detail });
            }
        }
        found
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// Counts the findings and keeps the first ones. The order is fixed, so that the status of the Cluster does not change with it.
fn first_of(mut all: Vec<ReplicaFinding>) -> ReplicaFindings {
    let count = i32::try_from(all.len()).unwrap_or(i32::MAX);
    all.sort_by(|one, other| (&one.topic, one.partition_index).cmp(&(&other.topic, other.partition_index)));
    all.truncate(LogDirFindings::MAX_LISTED);
    ReplicaFindings { count, first: all }
}

fn damage(replica: &DamagedReplica) -> ReplicaFinding {
    let file = if replica.file.is_empty() { "the whole log" } else { &replica.file };
    let offsets = replica.offsets.as_ref().filter(|offsets| !offsets.is_empty());
    let offsets = offsets.map(|offsets| format!(", offsets {} to {}", offsets.start, offsets.end - 1));
    let reason: String = replica.reason.chars().take(MAX_REASON_LENGTH).collect();
    let obstacle: String = replica.obstacle.chars().take(MAX_REASON_LENGTH).collect();
    let state = match replica.state {
        RepairState::Repairing => "copying these records from another replica",
        RepairState::Copying => "copying the whole log from the leader",
        RepairState::Waiting => &obstacle,
        RepairState::NoIntactCopy => "no replica has an intact copy",
    };
    let detail = format!("{file}{}: {reason}; {state}", offsets.unwrap_or_default()).into();
    ReplicaFinding { topic: (*replica.topic).into(), partition_index: replica.partition, detail }
}
