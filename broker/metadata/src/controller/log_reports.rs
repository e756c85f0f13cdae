// SPDX-License-Identifier: Apache-2.0
//! Collects the brokers' reports about their logs of leaderless partitions.
//!
//! A broker repeats these reports with each heartbeat until the partition has a leader. The controller compares them
//! before it elects a replica that is not known to be complete. This module makes no decisions itself.

use std::collections::BTreeMap;

use odradek_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, TopicIdPartition};

use super::partition_updates::is_active;
use super::{Heartbeat, LeaderlessLog, MonotonicMs, ReplicaLog};
use crate::{Image, PartitionImage};

/// The reports of a broker for its next heartbeat. `log_of` returns the broker's log of a partition, or `None` if the log
/// cannot be read.
pub fn leaderless_logs(
    applied: &Image,
    broker: BrokerId,
    log_of: impl Fn(TopicIdPartition) -> Option<ReplicaLog>,
) -> Vec<LeaderlessLog> {
    let logs = applied.leaderless_partitions().filter(|(_, _, partition)| has_to_report(partition, broker));
    logs.filter_map(|(key, _, partition)| {
        Some(LeaderlessLog { key, leader_epoch: partition.leader_epoch, log: log_of(key)? })
    })
    .collect()
}

fn has_to_report(partition: &PartitionImage, broker: BrokerId) -> bool {
    let are_all_compared = !partition.doubted.is_empty() || partition.has_lost_candidate();
    partition.last_known_isr.iter().any(|replica| replica.broker == broker)
        || (are_all_compared && partition.replicas.contains(&broker))
}

/// One replica's report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Report {
    pub(super) log: ReplicaLog,
    /// The report is valid for this registration of the broker.
    broker_epoch: BrokerEpoch,
    /// When the broker first made it.
    first_at: MonotonicMs,
    /// Whether the broker has repeated it for as long as the controller waits for a replica.
    pub(super) is_overdue: bool,
}

/// The valid reports of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ReportedLogs {
    pub(super) key: TopicIdPartition,
    reports: BTreeMap<BrokerId, Report>,
    /// The replicas whose brokers know that the partition has no leader, and still report no log. They cannot open it.
    unreadable: Vec<BrokerId>,
    now: MonotonicMs,
    /// The time since the first report of any replica.
    pub(super) waited_ms: i64,
    /// How long the controller waits for the other replicas.
    pub(super) timeout_ms: i64,
}

impl ReportedLogs {
    /// The broker's report, even if its log is damaged.
    pub(super) fn of(&self, broker: BrokerId) -> Option<&Report> {
        self.reports.get(&broker)
    }

    /// The broker's report, if the broker is active and its log is not lost, so that it can be elected.
    pub(super) fn of_candidate(&self, image: &Image, broker: BrokerId) -> Option<&Report> {
        let is_intact = image.partition(self.key).is_some_and(|partition| !partition.lost_logs.contains(&broker));
        self.of(broker).filter(|_| is_intact && is_active(image, broker))
    }

    /// Whether the log of `broker` ends later than the reported log of `other`, or may do so because there is no report of it.
    pub(super) fn may_be_ahead(&self, broker: BrokerId, other: BrokerId) -> bool {
        self.of(broker).zip(self.of(other)).is_none_or(|(report, other)| report.log.end > other.log.end)
    }

    /// Whether no report is going to arrive, because the broker cannot open its log. That log may still hold records.
    pub(super) fn is_unreadable(&self, broker: BrokerId) -> bool {
        self.unreadable.contains(&broker)
    }

    /// How long the broker of this report has waited for an election.
    pub(super) fn age_ms(&self, report: &Report) -> i64 {
        self.now - report.first_at
    }
}

#[derive(Debug)]
struct PartitionReports {
    leader_epoch: LeaderEpoch,
    first_at: MonotonicMs,
    /// A broker that has applied the metadata below this offset knows of the leader epoch.
    metadata_end: Offset,
    reports: BTreeMap<BrokerId, Report>,
}

/// The reports that this controller has received. Volatile, since brokers repeat them.
#[derive(Debug, Default)]
pub(super) struct LogReports {
    /// At most twice as many as there are partitions without a leader.
    by_partition: BTreeMap<TopicIdPartition, PartitionReports>,
    /// The broker epoch and the end of the applied metadata in the last heartbeat of each registered broker.
    heartbeats: BTreeMap<BrokerId, (BrokerEpoch, Offset)>,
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
        if self.heartbeats.insert(heartbeat.broker_id, (heartbeat.broker_epoch, heartbeat.metadata_end)).is_none() {
            self.heartbeats.retain(|id, _| image.broker(*id).is_some());
        }
        let mut reported = Vec::new();
        for LeaderlessLog { key, leader_epoch, log } in &heartbeat.leaderless_logs {
            if epoch_without_leader(*key) != Some(*leader_epoch) {
                continue;
            }
            let new = || PartitionReports {
                leader_epoch: *leader_epoch,
                first_at: now,
                metadata_end: image.end_offset(),
                reports: BTreeMap::new(),
            };
            let known = self.by_partition.entry(*key).or_insert_with(new);
            if known.leader_epoch != *leader_epoch {
                *known = new();
            }
            known.reports.retain(|id, report| is_registered_as(image, *id, report.broker_epoch));
            let first_at = known.reports.get(&heartbeat.broker_id).map_or(now, |earlier| earlier.first_at);
            let is_overdue = now - first_at >= timeout_ms;
            let report = Report { log: log.clone(), broker_epoch: heartbeat.broker_epoch, first_at, is_overdue };
            known.reports.insert(heartbeat.broker_id, report);
            let (reports, waited_ms) = (known.reports.clone(), now - known.first_at);
            let metadata_end = known.metadata_end;
            let knows_epoch = |id: &BrokerId| self.has_applied(image, *id, metadata_end);
            let replicas = image.partition(*key).into_iter().flat_map(|partition| partition.replicas.iter().copied());
            let unreadable = replicas.filter(|id| !reports.contains_key(id) && knows_epoch(id)).collect();
            reported.push(ReportedLogs { key: *key, reports, unreadable, now, waited_ms, timeout_ms });
        }
        reported
    }

    /// The reports of a leaderless partition's active replicas. Leaves out a log that its broker cannot open.
    ///
    /// # Errors
    /// Returns an active replica that has not reported its log.
    pub(super) fn active_reports(
        &self,
        image: &Image,
        key: TopicIdPartition,
        partition: &PartitionImage,
    ) -> Result<Vec<(BrokerId, &Report)>, BrokerId> {
        let known = self.by_partition.get(&key).filter(|known| known.leader_epoch == partition.leader_epoch);
        let mut reports = Vec::new();
        for id in partition.replicas.iter().copied().filter(|id| is_active(image, *id)) {
            let is_current = |report: &&Report| is_registered_as(image, id, report.broker_epoch);
            match known.and_then(|known| known.reports.get(&id)).filter(is_current) {
                Some(report) => reports.push((id, report)),
                None if has_to_report(partition, id) && self.has_applied(image, id, image.end_offset()) => {}
                None => return Err(id),
            }
        }
        Ok(reports)
    }

    /// Whether the last heartbeat of the broker's registration has shown that it knows the metadata below `end`.
    fn has_applied(&self, image: &Image, id: BrokerId, end: Offset) -> bool {
        self.heartbeats.get(&id).is_some_and(|(epoch, applied)| is_registered_as(image, id, *epoch) && *applied >= end)
    }
}

fn is_registered_as(image: &Image, id: BrokerId, epoch: BrokerEpoch) -> bool {
    image.broker(id).is_some_and(|broker| broker.epoch == epoch)
}
