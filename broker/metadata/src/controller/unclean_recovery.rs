// SPDX-License-Identifier: Apache-2.0
//! Elects a leader for partitions whose replicas all lost power (replication.md, "Loss of power"; "unclean recovery" in
//! KIP-966).
//!
//! No replica is eligible then, since none can prove that its log is complete. Brokers report with their heartbeats
//! where the logs of these partitions end, and repeat that until there is a leader. [`LogReports`] collects the
//! reports; [`decide`] elects the most advanced of the replicas in [`PartitionImage::last_known_isr`].

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{BrokerEpoch, BrokerId, LeaderEpoch, TopicIdPartition, TopicName};

use super::partition_change::{Election, PartitionChange};
use super::partition_updates::{MAX_CHANGES, is_active};
use super::{ControllerSettings, Heartbeat, LeaderlessLog, MonotonicMs, PlantedBug, ReplicaLogEnd};
use crate::records::RecordBody;
use crate::{Image, PartitionImage, Record};

/// Default of [`ControllerSettings::unclean_recovery_timeout_ms`]. Machines boot within two minutes.
pub const UNCLEAN_RECOVERY_TIMEOUT_MS: i64 = 120_000;

/// The reports of a broker for its next heartbeat. `log_end` returns where the broker's log of a partition ends; `None`
/// if it cannot be read.
pub fn leaderless_logs(
    applied: &Image,
    broker: BrokerId,
    log_end: impl Fn(TopicIdPartition) -> Option<ReplicaLogEnd>,
) -> Vec<LeaderlessLog> {
    let is_member =
        |partition: &PartitionImage| partition.last_known_isr.iter().any(|replica| replica.broker == broker);
    let logs = applied.leaderless_partitions().filter(|(_, _, partition)| is_member(partition));
    logs.filter_map(|(key, _, partition)| {
        Some(LeaderlessLog { key, leader_epoch: partition.leader_epoch, end: log_end(key)? })
    })
    .collect()
}

/// A partition that got a leader which may lack acknowledged records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveredPartition {
    pub topic: TopicName,
    /// The index.
    pub partition: i32,
    /// The new leader.
    pub leader: BrokerId,
    /// The replicas that did not report their logs within the timeout, and may have more records.
    pub missing: Vec<BrokerId>,
}

/// The reported logs of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ReportedLogs {
    key: TopicIdPartition,
    ends: BTreeMap<BrokerId, ReplicaLogEnd>,
    /// Whether the controller has waited long enough for the other replicas.
    timed_out: bool,
}

#[derive(Debug)]
struct PartitionReports {
    leader_epoch: LeaderEpoch,
    first_at: MonotonicMs,
    /// A report is valid for the registration under which it was made.
    ends: BTreeMap<BrokerId, (BrokerEpoch, ReplicaLogEnd)>,
}

/// The reports that this controller has received. Volatile, since brokers repeat them.
#[derive(Debug, Default)]
pub(super) struct LogReports {
    /// At most twice as many as there are partitions without a leader.
    by_partition: BTreeMap<TopicIdPartition, PartitionReports>,
}

impl LogReports {
    /// Adds the reports of a heartbeat with the current broker epoch. Returns what is known of the same partitions.
    pub(super) fn add(
        &mut self,
        image: &Image,
        heartbeat: &Heartbeat,
        timeout_ms: i64,
        now: MonotonicMs,
    ) -> Vec<ReportedLogs> {
        let epoch_without_leader =
            |key| image.partition(key).filter(|partition| partition.leader.is_none()).map(|p| p.leader_epoch);
        if self.by_partition.len() > 2 * image.leaderless_count() {
            self.by_partition.retain(|key, reports| epoch_without_leader(*key) == Some(reports.leader_epoch));
        }
        let mut reported = Vec::new();
        for log in &heartbeat.leaderless_logs {
            if epoch_without_leader(log.key) != Some(log.leader_epoch) {
                continue;
            }
            let new = || PartitionReports { leader_epoch: log.leader_epoch, first_at: now, ends: BTreeMap::new() };
            let reports = self.by_partition.entry(log.key).or_insert_with(new);
            if reports.leader_epoch != log.leader_epoch {
                *reports = new();
            }
            reports.ends.insert(heartbeat.broker_id, (heartbeat.broker_epoch, log.end));
            let is_current = |id: BrokerId, epoch| image.broker(id).is_some_and(|broker| broker.epoch == epoch);
            let ends = reports.ends.iter().filter(|(id, (epoch, _))| is_current(**id, *epoch));
            reported.push(ReportedLogs {
                key: log.key,
                ends: ends.map(|(id, (_, end))| (*id, *end)).collect(),
                timed_out: now - reports.first_at >= timeout_ms,
            });
        }
        reported
    }
}

/// Elects leaders for the partitions whose reports are sufficient.
pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    reported: &[ReportedLogs],
) -> (Vec<Record>, Vec<RecoveredPartition>) {
    let mut records = Vec::new();
    let mut recovered = Vec::new();
    for logs in reported {
        if records.len() == MAX_CHANGES {
            // The brokers report the other partitions again.
            break;
        }
        let Some((topic, partition)) = image.topic_by_id(logs.key.topic).zip(image.partition(logs.key)) else {
            continue;
        };
        let Some((leader, missing)) = most_advanced(image, settings, partition, logs) else { continue };
        let mut change = PartitionChange::new(settings, topic, logs.key, partition);
        change.election = Election::MostAdvanced(leader);
        let record = change.build(|broker| is_active(image, broker));
        if let Some(record) = record
            && matches!(&record.body, RecordBody::Partition(next) if next.leader == leader.0)
        {
            records.push(record);
            let topic = topic.name.clone();
            recovered.push(RecoveredPartition { topic, partition: logs.key.partition, leader, missing });
        }
    }
    (records, recovered)
}

/// The most advanced replica of the last known ISR, and the replicas that are missing. `None` while the controller has
/// to wait for them. It does not give up the last known leader.
fn most_advanced(
    image: &Image,
    settings: &ControllerSettings,
    partition: &PartitionImage,
    logs: &ReportedLogs,
) -> Option<(BrokerId, Vec<BrokerId>)> {
    // An unregistered broker does not return, so the election does not wait for its log.
    let last_known = || partition.last_known_isr.iter().filter(|replica| image.broker(replica.broker).is_some());
    let members = || last_known().map(|replica| replica.broker).chain(partition.elr.iter().copied());
    let is_present = |broker: &BrokerId| {
        logs.ends.contains_key(broker) && is_active(image, *broker) && !partition.lost_logs.contains(broker)
    };
    let missing: BTreeSet<BrokerId> = members().filter(|broker| !is_present(broker)).collect();
    let last_leader = last_known().rfind(|replica| replica.was_leader);
    let has_last_leader = last_leader.is_some_and(|replica| is_present(&replica.broker));
    // A log that was closed cleanly is complete, however long its broker stays away. An administrator can unregister it.
    let is_closed = |id: &BrokerId| image.broker(*id).is_some_and(|broker| broker.shutting_down_at.is_some());
    let awaits_complete_log = partition.elr.iter().any(|broker| missing.contains(broker) && is_closed(broker));
    if !(missing.is_empty() || logs.timed_out && has_last_leader && !awaits_complete_log) {
        return None;
    }
    // Of equal logs, the first in the order of assignment.
    let present =
        partition.replicas.iter().rev().filter(|broker| members().any(|m| m == **broker) && is_present(broker));
    let leader =
        present.max_by_key(|broker| logs.ends.get(broker).filter(|_| !settings.has(PlantedBug::LogEndsIgnored)))?;
    Some((*leader, missing.into_iter().collect()))
}
