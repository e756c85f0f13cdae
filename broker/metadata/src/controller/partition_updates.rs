// SPDX-License-Identifier: Apache-2.0
//! Partition changes that follow from a state change of a broker (`generateLeaderAndIsrUpdates` in Kafka). The cost
//! is proportional to the number of partitions on the broker, or of partitions without a leader.

use odradek_model::{BrokerId, LogPosition, TopicIdPartition};

use super::partition_change::PartitionChange;
use super::previous_process::{LogsAfterRestart, PreviousProcess};
use super::{ControllerSettings, PlantedBug, refill};
use crate::{Doubt, Image, PartitionImage, Record};

/// Maximum number of partitions that one decision changes. A record with ten replicas is under 360 bytes, so a
/// batch is under 16 MiB, within [`MAX_BATCH_BYTES`](crate::MAX_BATCH_BYTES).
pub(super) const MAX_CHANGES: usize = 45_000;

/// Records that change partitions.
pub(super) struct PartitionUpdates {
    pub(super) records: Vec<Record>,
    /// Whether these are all records. If not, repeat the call once they are applied.
    pub(super) complete: bool,
}

/// Removes the broker from all ISRs and moves its leaderships. It joins the ELR where the ISR falls below the
/// effective min ISR. `applied`: see [`PartitionChange::applied`].
pub(super) fn leave_isr(
    image: &Image,
    settings: &ControllerSettings,
    leaving: BrokerId,
    applied: Option<LogPosition>,
) -> PartitionUpdates {
    let affected = |_, partition: &PartitionImage| partition.isr.contains(&leaving);
    change_partitions_on(image, settings, leaving, affected, |_, change| {
        change.isr.retain(|broker| *broker != leaving);
        change.applied = applied;
    })
}

/// Marks the broker's logs as lost for which `is_lost` holds, and removes it from ISR and ELR of these partitions.
pub(super) fn mark_logs_lost(
    image: &Image,
    settings: &ControllerSettings,
    broker: BrokerId,
    is_lost: impl Fn(TopicIdPartition) -> bool,
) -> PartitionUpdates {
    change_partitions_on(
        image,
        settings,
        broker,
        |key, _| is_lost(key),
        |key, change| {
            change.isr.retain(|member| *member != broker);
            change.lost_log = Some(broker);
            // The leader would otherwise take the replica back for its last fetch, even if it has replaced its log by then.
            change.restarts_epoch = image.broker(broker).is_some_and(|registered| !registered.fenced)
                && image.partition(key).is_some_and(|partition| partition.leader.is_some());
        },
    )
}

/// The start of another process of a broker.
pub(super) struct Restart {
    pub(super) broker: BrokerId,
    pub(super) logs: LogsAfterRestart,
    /// The end of the metadata log in its data directory. The previous process has applied nothing above it.
    pub(super) metadata: LogPosition,
}

/// Removes the broker from all ISRs, and from the ELRs where its log may be incomplete. After a loss of power it stays eligible
/// for topics that fsync each record (`flush.messages=1`). Marks the logs as lost for which `is_damaged` holds, or all of them
/// if the data directory is lost.
pub(super) fn after_restart(
    image: &Image,
    settings: &ControllerSettings,
    &Restart { broker, logs, metadata }: &Restart,
    is_damaged: impl Fn(TopicIdPartition) -> bool,
) -> PartitionUpdates {
    // A position below the registration proves nothing. It may be from an older copy of the file.
    let before = image.broker(broker).filter(|before| metadata.end > before.registered_at);
    let previous = before
        .filter(|_| logs == LogsAfterRestart::MaybeIncomplete)
        .map(|before| PreviousProcess { before, applied: metadata });
    let corrected = |partition: &PartitionImage| previous.as_ref()?.correct_last_known_isr(partition);
    let is_newly_lost = |key, partition: &PartitionImage| {
        is_damaged(key) || (logs == LogsAfterRestart::Lost && !partition.lost_logs.contains(&broker))
    };
    let affected = |key, partition: &PartitionImage| {
        partition.isr.contains(&broker)
            || (partition.elr.contains(&broker) && logs != LogsAfterRestart::Complete)
            || logs == LogsAfterRestart::OlderCopy
            || is_newly_lost(key, partition)
            || corrected(partition).is_some()
    };
    change_partitions_on(image, settings, broker, affected, |key, change| {
        let partition = change.partition;
        let is_eligible = match logs {
            LogsAfterRestart::Complete | LogsAfterRestart::Unconfirmed => true,
            LogsAfterRestart::MaybeIncomplete => image.topic_by_id(key.topic).is_some_and(|topic| topic.always_flushed),
            LogsAfterRestart::OlderCopy | LogsAfterRestart::Lost => false,
        };
        change.isr.retain(|member| *member != broker);
        change.maybe_incomplete = (!is_eligible).then_some(broker);
        change.lost_log = is_newly_lost(key, partition).then_some(broker);
        change.applied = previous.as_ref().map(|previous| previous.applied);
        if let Some(last_known_isr) = corrected(partition) {
            change.last_known_isr = last_known_isr;
        }
        let doubt = match logs {
            LogsAfterRestart::Lost => None,
            LogsAfterRestart::OlderCopy => Some(Doubt::OlderCopy),
            // A later start does not make the volume any newer, although its metadata log has caught up meanwhile.
            _ if partition.doubt(broker).is_some() => partition.doubt(broker),
            LogsAfterRestart::Complete => None,
            _ if settings.planted.has(PlantedBug::KilledReplicaTrusted) => None,
            _ => doubt_after_unclean_stop(image, partition, broker, metadata),
        };
        change.doubted.retain(|(doubted, _)| *doubted != broker);
        change.doubted.extend(doubt.map(|doubt| (broker, doubt)));
    })
}

/// The doubt about a replica that was eligible, and whose volume has the metadata up to `metadata`. There is none if that includes the
/// removal of all other replicas from the ISR: even a snapshot of the volume then has all committed records that they have.
fn doubt_after_unclean_stop(
    image: &Image,
    partition: &PartitionImage,
    broker: BrokerId,
    metadata: LogPosition,
) -> Option<Doubt> {
    let left_unseen = |other: &BrokerId| match partition.last_known_isr.iter().find(|known| known.broker == *other) {
        Some(known) => (known.left_at > metadata).then_some(known.left_at.end),
        None => (partition.isr.contains(other) || partition.elr.contains(other)).then_some(image.end_offset()),
    };
    let others = partition.replicas.iter().filter(|other| **other != broker && !partition.lost_logs.contains(other));
    let was_eligible = partition.isr.contains(&broker) || partition.elr.contains(&broker);
    others.filter_map(left_unseen).min().filter(|_| was_eligible).map(|since| Doubt::Unconfirmed { since })
}

/// Elects leaders for partitions without one that have a replica on the broker, which is about to be unfenced.
pub(super) fn elect_after_unfence(
    image: &Image,
    settings: &ControllerSettings,
    unfenced: BrokerId,
) -> PartitionUpdates {
    let mut records = Vec::new();
    for (key, topic, partition) in image.leaderless_partitions() {
        if records.len() >= MAX_CHANGES {
            return PartitionUpdates { records, complete: false };
        }
        if partition.replicas.contains(&unfenced) {
            let change = PartitionChange::new(settings, topic, key, partition);
            let may_lead = |broker: BrokerId| broker == unfenced || is_active(image, broker);
            refill::add_change(&mut records, image, settings, key, change, may_lead);
        }
    }
    PartitionUpdates { records, complete: true }
}

/// Whether the broker is registered, unfenced and not shutting down.
pub(super) fn is_active(image: &Image, broker: BrokerId) -> bool {
    image.broker(broker).is_some_and(|broker| broker.is_active())
}

/// Changes the affected partitions on a broker that may no longer lead them.
fn change_partitions_on(
    image: &Image,
    settings: &ControllerSettings,
    leaving: BrokerId,
    affected: impl Fn(TopicIdPartition, &PartitionImage) -> bool,
    prepare: impl Fn(TopicIdPartition, &mut PartitionChange<'_>),
) -> PartitionUpdates {
    let may_lead = |broker: BrokerId| broker != leaving && is_active(image, broker);
    let mut records = Vec::new();
    for (key, topic, partition) in image.partitions_on(leaving) {
        if !affected(key, partition) {
            continue;
        }
        if records.len() >= MAX_CHANGES {
            return PartitionUpdates { records, complete: false };
        }
        let mut change = PartitionChange::new(settings, topic, key, partition);
        prepare(key, &mut change);
        refill::add_change(&mut records, image, settings, key, change, may_lead);
    }
    PartitionUpdates { records, complete: true }
}
