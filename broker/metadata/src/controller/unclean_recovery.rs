// SPDX-License-Identifier: Apache-2.0
//! Elects a leader for partitions without a replica that is known to be complete (replication.md, "Loss of power"; "unclean
//! recovery" in KIP-966).
//!
//! After a loss of power, no replica is eligible, because none can prove that its log is complete. [`decide`] then
//! compares the brokers' [reports](super::log_reports) and elects the most advanced replica in
//! [`PartitionImage::last_known_isr`]. If there is an eligible replica that only needs to be confirmed,
//! [`confirmation`] chooses the leader instead.

use std::collections::BTreeSet;

use odradek_model::{BrokerId, EndRecovery, TopicName};

use super::log_reports::ReportedLogs;
use super::min_isr::effective_min_isr;
use super::partition_change::{Election, PartitionChange};
use super::partition_updates::{MAX_CHANGES, is_active};
use super::{ControllerSettings, PlantedBug, ReplicaLog, ReplicaLogEnd, confirmation};
use crate::records::RecordBody;
use crate::{Image, PartitionImage, Record};

/// Default of [`ControllerSettings::unclean_recovery_timeout_ms`]. Machines boot within two minutes.
pub const UNCLEAN_RECOVERY_TIMEOUT_MS: i64 = 120_000;

/// A partition that got a leader which may lack acknowledged records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveredPartition {
    pub topic: TopicName,
    /// The index.
    pub partition: i32,
    /// The new leader.
    pub leader: BrokerId,
    /// The replicas that have lost their logs or did not report them within the timeout, and may have had more records.
    pub missing: Vec<BrokerId>,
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
        let mut change = PartitionChange::new(settings, topic, logs.key, partition);
        let (leader, missing) = if partition.elr.iter().any(|broker| logs.of_candidate(image, *broker).is_some()) {
            let Some(leader) = confirmation::confirmed_leader(image, partition, logs) else { continue };
            change.election = Election::Confirmed(leader);
            (leader, None)
        } else {
            let min_isr = effective_min_isr(topic, partition, &settings.topic_defaults);
            let Some((leader, missing)) = most_advanced(image, settings, partition, min_isr, logs) else { continue };
            change.election = Election::MostAdvanced(leader);
            change.skips_replicas = missing
                .iter()
                .any(|broker| !partition.lost_logs.contains(broker) || logs.may_be_ahead(*broker, leader));
            (leader, Some(missing))
        };
        let record = change.build(|broker| is_active(image, broker));
        if let Some(record) = record
            && matches!(&record.body, RecordBody::Partition(next) if next.leader == leader.0)
        {
            records.push(record);
            let (topic, partition) = (topic.name.clone(), logs.key.partition);
            recovered.extend(missing.map(|missing| RecoveredPartition { topic, partition, leader, missing }));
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
    min_isr: usize,
    logs: &ReportedLogs,
) -> Option<(BrokerId, Vec<BrokerId>)> {
    // An unregistered broker does not return, so the election does not wait for its log.
    let is_registered = |broker: &BrokerId| image.broker(*broker).is_some();
    let last_known = || partition.last_known_isr.iter().filter(|replica| is_registered(&replica.broker));
    let mut members: BTreeSet<_> =
        last_known().map(|replica| replica.broker).chain(partition.elr.iter().copied()).collect();
    let is_lost = |broker: &BrokerId| partition.lost_logs.contains(broker);
    let has_lost_records = |broker: &BrokerId| is_lost(broker) || partition.is_older_copy(*broker);
    if members.iter().all(has_lost_records) && !members.iter().all(is_lost) {
        // Even a replica that left the ISR long ago may be ahead of an older copy.
        members.extend(partition.replicas.iter().copied().filter(is_registered));
    }
    let end_of = |broker: BrokerId| logs.of_candidate(image, broker).map(|report| report.log.end);
    let (present, missing): (Vec<_>, Vec<_>) = members.into_iter().partition(|broker| end_of(*broker).is_some());
    // Of equal logs, the first in the order of assignment.
    let candidates = partition.replicas.iter().rev().copied().filter(|broker| present.contains(broker));
    let rank = |broker: &BrokerId| {
        if settings.planted.has(PlantedBug::LogEndsIgnored) {
            return None;
        }
        logs.of(*broker).map(|report| (report.log.progress(), !partition.is_older_copy(*broker)))
    };
    let best_intact = candidates.max_by_key(rank)?;
    let leader = include_recovered_ends(image, logs, &missing, best_intact)?;

    let last_leader = last_known().rfind(|replica| replica.was_leader).map(|replica| replica.broker);
    let has_last_leader = last_leader.is_some_and(|last| present.contains(&last) && !partition.is_older_copy(last));
    // Each committed record reached at least `min_isr` replicas.
    let has_intact_copy = partition.replicas.iter().filter(|broker| has_lost_records(broker)).count() < min_isr;
    // A broker that has returned without its log brings no more records. If the rest of its log is still the most advanced one,
    // an administrator gets until the timeout to choose it.
    let is_late = logs.waited_ms >= logs.timeout_ms;
    let is_dispensable = |broker: &BrokerId| {
        is_lost(broker)
            && is_active(image, *broker)
            && (is_late || logs.is_unreadable(*broker) || !logs.may_be_ahead(*broker, leader))
            && (has_last_leader
                || has_intact_copy
                || had_no_further_records(partition, logs, *broker, best_intact, &present))
    };
    // A log that was closed cleanly is complete, however long its broker stays away. An administrator can unregister it.
    let is_closed = |id: &BrokerId| image.broker(*id).is_some_and(|broker| broker.shutting_down_at.is_some());
    let awaits_complete_log = partition.elr.iter().any(|broker| missing.contains(broker) && is_closed(broker));
    let has_timed_out = is_late && has_last_leader && !awaits_complete_log;
    let is_decided = missing.iter().all(is_dispensable) || has_timed_out;
    is_decided.then(|| (leader, missing.iter().copied().filter(|broker| *broker != leader).collect()))
}

/// The replica to elect in place of `best_intact`, once the `missing` replicas have recovered their ends from their cut files. `None`
/// while the controller waits for that.
///
/// After a loss of power, these files may hold committed records that no other replica had fsynced. A recovered log wins only if it
/// contains the whole log of `best_intact`. A later leader epoch is not enough, since damage may have changed it.
fn include_recovered_ends(
    image: &Image,
    logs: &ReportedLogs,
    missing: &[BrokerId],
    best_intact: BrokerId,
) -> Option<BrokerId> {
    let intact = logs.of(best_intact)?;
    let (mut leader, mut latest) = (best_intact, intact.log.end);
    for broker in missing.iter().copied().filter(|broker| is_active(image, *broker)) {
        let Some((report, recovery)) = logs.of(broker).and_then(|report| Some((report, report.log.end_recovery?)))
        else {
            continue;
        };
        // The time counts from the later of the two reports, since the recovery may need the batches of the intact replica.
        let is_late = logs.age_ms(intact).min(logs.age_ms(report)) >= logs.timeout_ms;
        if recovery != EndRecovery::Finished && !is_late && !is_covered(&report.log, intact.log.end) {
            return None;
        }
        if recovery != EndRecovery::Running && report.log.end > latest && report.log.contains(&intact.log) {
            (leader, latest) = (broker, report.log.end);
        }
    }
    Some(leader)
}

/// Whether a log that ends at `other` reaches as far as the damaged `log` did before its damage.
fn is_covered(log: &ReplicaLog, other: ReplicaLogEnd) -> bool {
    match log.former_end {
        // The offsets alone prove nothing, because a deposed leader has other records at the same offsets.
        Some(former) => other >= former && other.offset >= former.offset && other >= log.end,
        None => log.end.offset > 0 && log.end == other && log.end_recovery.is_none(),
    }
}

/// Whether the replica on `lost`, whose log is damaged or gone, provably had no committed record that `leader` lacks. `present`
/// are the candidates that have reported their logs, and `leader` is the most advanced of them.
fn had_no_further_records(
    partition: &PartitionImage,
    logs: &ReportedLogs,
    lost: BrokerId,
    leader: BrokerId,
    present: &[BrokerId],
) -> bool {
    let is_contained = logs.of(lost).zip(logs.of(leader)).is_some_and(|(own, best)| is_covered(&own.log, best.log.end));
    // A replica that stayed in the ISR for longer got every record that was committed with the lost one.
    let mut later = partition.last_known_isr.iter().map(|replica| replica.broker).skip_while(|broker| *broker != lost);
    let was_outlasted = later.any(|broker| present.contains(&broker) && !partition.is_older_copy(broker));
    is_contained
        || was_outlasted
        || (confirmation::is_unseen(partition, lost, leader) && !partition.is_older_copy(leader))
}
