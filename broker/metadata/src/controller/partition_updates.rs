// SPDX-License-Identifier: Apache-2.0
//! Partition changes that follow from a state change of a broker (`generateLeaderAndIsrUpdates` in Kafka). The cost
//! is proportional to the number of partitions on the broker, or of partitions without a leader.

use odradek_model::{BrokerId, LogPosition, TopicIdPartition};

use super::ControllerSettings;
use super::partition_change::PartitionChange;
use super::previous_process::PreviousProcess;
use crate::{Image, PartitionImage, Record};

/// Maximum number of partitions that one decision changes. A record with ten replicas is under 260 bytes, so a
/// batch is under 16 MB, within [`MAX_BATCH_BYTES`](crate::MAX_BATCH_BYTES).
pub(super) const MAX_CHANGES: usize = 60_000;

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

/// Like [`leave_isr`] for a broker that has restarted, and marks the logs as lost for which `is_lost` holds.
pub(super) fn leave_isr_with_lost_logs(
    image: &Image,
    settings: &ControllerSettings,
    leaving: BrokerId,
    is_lost: impl Fn(TopicIdPartition) -> bool,
) -> PartitionUpdates {
    let affected = |key, partition: &PartitionImage| partition.isr.contains(&leaving) || is_lost(key);
    change_partitions_on(image, settings, leaving, affected, |key, change| {
        change.isr.retain(|broker| *broker != leaving);
        change.lost_log = is_lost(key).then_some(leaving);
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
        |_, change| {
            change.isr.retain(|member| *member != broker);
            change.lost_log = Some(broker);
        },
    )
}

/// Removes the broker from all ISRs and ELRs, since its logs may be incomplete. It stays eligible for topics that
/// fsync each record (`flush.messages=1`). Marks the logs as lost for which `is_lost` holds. `previous` is the broker's
/// process that has ended, if its logs still exist.
pub(super) fn leave_isr_and_elr(
    image: &Image,
    settings: &ControllerSettings,
    leaving: BrokerId,
    is_lost: impl Fn(TopicIdPartition) -> bool,
    previous: Option<&PreviousProcess<'_>>,
) -> PartitionUpdates {
    let corrected = |partition: &PartitionImage| previous?.correct_last_known_isr(partition);
    let affected = |key, partition: &PartitionImage| {
        partition.isr.contains(&leaving)
            || partition.elr.contains(&leaving)
            || is_lost(key)
            || corrected(partition).is_some()
    };
    change_partitions_on(image, settings, leaving, affected, |key, change| {
        let is_lost = is_lost(key);
        let is_complete = image.topic_by_id(key.topic).is_some_and(|topic| topic.always_flushed) && !is_lost;
        change.isr.retain(|broker| *broker != leaving);
        change.maybe_incomplete = (!is_complete).then_some(leaving);
        change.applied = previous.map(|previous| previous.applied);
        if let Some(last_known_isr) = image.partition(key).and_then(|partition| corrected(partition)) {
            change.last_known_isr = last_known_isr;
        }
        change.lost_log = is_lost.then_some(leaving);
    })
}

/// Elects leaders for partitions without one that have a replica on the broker, which is about to be unfenced.
pub(super) fn elect_after_unfence(
    image: &Image,
    settings: &ControllerSettings,
    unfenced: BrokerId,
) -> PartitionUpdates {
    let mut records = Vec::new();
    for (key, topic, partition) in image.leaderless_partitions() {
        if records.len() == MAX_CHANGES {
            return PartitionUpdates { records, complete: false };
        }
        if partition.replicas.contains(&unfenced) {
            let change = PartitionChange::new(settings, topic, key, partition);
            records.extend(change.build(|broker| broker == unfenced || is_active(image, broker)));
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
        if records.len() == MAX_CHANGES {
            return PartitionUpdates { records, complete: false };
        }
        let mut change = PartitionChange::new(settings, topic, key, partition);
        prepare(key, &mut change);
        records.extend(change.build(may_lead));
    }
    PartitionUpdates { records, complete: true }
}
