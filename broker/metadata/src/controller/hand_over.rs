// SPDX-License-Identifier: Apache-2.0
//! Requests hand-overs, and ends those to which the leader does not respond (replication.md, "Planned changes of leader").
//!
//! The controller only writes the request into the partition's state. The leader then completes or cancels the hand-over with
//! [`AlterPartition`](super::AlterPartition). Preferred elections and the completion of a reassignment request theirs through
//! [`PartitionChange`].

use std::collections::BTreeSet;

use odradek_model::{BrokerId, PartitionEpoch, TopicId, TopicIdPartition};
use uuid::Uuid;

use super::maintenance::MAX_ELECTIONS;
use super::partition_change::{Election, PartitionChange, needs_hand_over};
use super::partition_updates::{MAX_CHANGES, is_active};
use super::{CommandProgress, ControllerSettings, Decision, MonotonicMs};
use crate::records::RecordBody;
use crate::{HandOver, Image, PartitionImage, Record, TopicImage};

/// Interval of [`HandOverWatch::check`]. A leader responds within 4 s after it has applied the request, so one that has not
/// responded between two checks has failed in some way.
const CHECK_INTERVAL_MS: i64 = 10_000;

/// Ends hand-overs without their leaders. A partition without a requested hand-over does not change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EndHandOvers {
    /// The first successor is elected, as after a failure of the leader.
    pub forced: Vec<TopicIdPartition>,
    /// The leader stays.
    pub cancelled: Vec<TopicIdPartition>,
}

pub(super) fn end(image: &Image, settings: &ControllerSettings, command: &EndHandOvers) -> Decision<CommandProgress> {
    let end = |key: TopicIdPartition, is_forced: bool| {
        let partition = image.partition(key)?;
        let successor = partition.hand_over.as_ref()?.successors[0];
        let mut change = PartitionChange::new(settings, image.topic_by_id(key.topic)?, key, partition);
        if is_forced {
            change.election = Election::Successor(successor);
        } else {
            change.cancel_hand_over();
        }
        change.build(|broker| is_active(image, broker))
    };
    let forced = command.forced.iter().filter_map(|key| end(*key, true));
    let records = forced.chain(command.cancelled.iter().filter_map(|key| end(*key, false))).collect();
    Decision { records, reply: CommandProgress::Complete }
}

/// Whether a stopping broker still leads a partition that it can hand over.
pub(super) fn is_due_before_stop(image: &Image, broker: BrokerId) -> bool {
    led_with_followers(image, broker).next().is_some()
}

/// Requests the next hand-overs of a stopping broker. Each of its heartbeats, which follow each other after 100 ms, starts at most
/// [`MAX_ELECTIONS`] of them, since a partition's pause includes the time in which the brokers apply the rest of the batch.
pub(super) fn before_stop(image: &Image, settings: &ControllerSettings, broker: BrokerId) -> Vec<Record> {
    let is_requested = |partition: &PartitionImage| partition.hand_over.as_ref().is_some_and(|known| known.is_required);
    let due = led_with_followers(image, broker).filter(|(.., partition)| !is_requested(partition));
    // Brokers that stop together would otherwise pass partitions back and forth. So a partition goes to a broker that stays, or else
    // to one that has asked later. If there is neither, it waits until the earlier ones have left its ISR.
    let later = || settings.stopping.iter().copied().skip_while(|id| *id != broker).skip(1);
    let requests = due.filter_map(|(key, topic, partition)| {
        let mut change = PartitionChange::new(settings, topic, key, partition);
        let staying = partition.replicas.iter().copied().filter(|id| !settings.stopping.contains(id));
        change.hand_over = Some(HandOver { successors: staying.chain(later()).collect(), is_required: true });
        change.build(|broker| is_active(image, broker))
    });
    requests.take(MAX_ELECTIONS).collect()
}

fn led_with_followers(
    image: &Image,
    broker: BrokerId,
) -> impl Iterator<Item = (TopicIdPartition, &TopicImage, &PartitionImage)> {
    let all = image.partitions_on(broker).map(|(key, topic, partition)| (key, topic.as_ref(), partition.as_ref()));
    all.filter(move |(key, topic, partition)| {
        partition.leader == Some(broker) && partition.isr.len() > 1 && needs_hand_over(topic, *key, partition)
    })
}

/// The change that has to precede a record which would remove the leader's replica at once. `None` if the record can be applied now.
pub(super) fn before_removal<'a>(
    image: &'a Image,
    settings: &'a ControllerSettings,
    record: &Record,
) -> Option<PartitionChange<'a>> {
    let RecordBody::Partition(next) = &record.body else { return None };
    let key = TopicIdPartition { topic: TopicId(Uuid::from_slice(&next.topic_id).ok()?), partition: next.partition };
    let (topic, partition) = (image.topic_by_id(key.topic)?, image.partition(key)?);
    let remaining = next.replicas.iter().copied().map(BrokerId);
    let successors: Vec<_> = remaining.filter(|broker| partition.isr.contains(broker)).collect();
    if successors.is_empty() || successors.contains(&partition.leader?) || !needs_hand_over(topic, key, partition) {
        return None;
    }
    let mut change = PartitionChange::new(settings, topic, key, partition);
    // A reassignment is often cancelled because a broker is in trouble, and that broker must not prevent it.
    change.hand_over = Some(HandOver { successors, is_required: true });
    Some(change)
}

/// Requests the hand-overs of reassignments again after their leaders have cancelled them.
pub(super) fn retry_for_reassignments(image: &Image, settings: &ControllerSettings) -> Vec<Record> {
    let waiting = image
        .reassigning_partitions()
        .filter(|(.., partition)| partition.hand_over.is_none() && is_leader_leaving(partition));
    let requests = waiting.filter_map(|(key, topic, partition)| {
        PartitionChange::new(settings, topic, key, partition).build(|broker| is_active(image, broker))
    });
    requests.take(MAX_CHANGES).collect()
}

fn is_leader_leaving(partition: &PartitionImage) -> bool {
    partition.leader.is_some_and(|leader| partition.removing.contains(&leader))
}

/// Finds the hand-overs to which the leader does not respond, for example because it cannot apply the metadata.
#[derive(Debug, Default)]
pub(super) struct HandOverWatch {
    /// When [`Self::check`] and [`retry_for_reassignments`] are due; `None` while they have nothing to look at.
    pub(super) due_at: Option<MonotonicMs>,
    /// The requests at the last check; at most [`MAX_CHANGES`], so that their end fits into one batch.
    seen: BTreeSet<(TopicIdPartition, PartitionEpoch)>,
}

impl HandOverWatch {
    /// Schedules the next check if one is needed. To be called after each event.
    pub(super) fn schedule(&mut self, image: &Image, now: MonotonicMs) {
        if self.due_at.is_none()
            && image.partitions_in_hand_over().chain(image.reassigning_partitions()).next().is_some()
        {
            self.due_at = Some(now + CHECK_INTERVAL_MS);
        }
    }

    /// Returns the command for the requests that have not changed since the last check.
    pub(super) fn check(&mut self, image: &Image) -> EndHandOvers {
        let before = std::mem::take(self).seen;
        let mut overdue = EndHandOvers::default();
        for (key, _, partition) in image.partitions_in_hand_over().take(MAX_CHANGES) {
            if !before.contains(&(key, partition.partition_epoch)) {
                self.seen.insert((key, partition.partition_epoch));
            } else if is_leader_leaving(partition)
                || partition.hand_over.as_ref().is_some_and(|known| known.is_required)
            {
                overdue.forced.push(key);
            } else {
                overdue.cancelled.push(key);
            }
        }
        overdue
    }
}
