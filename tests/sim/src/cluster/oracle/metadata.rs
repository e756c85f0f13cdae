// SPDX-License-Identifier: Apache-2.0
//! Checks the metadata that brokers publish. It must be the same on all brokers, name one controller and one leader per
//! epoch, and never move backwards. A reassignment may begin and end only under its conditions.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_metadata::{Image, PartitionImage};
use odradek_model::{BrokerId, ControllerEpoch, LeaderEpoch, Offset, PartitionEpoch, TopicIdPartition};

use super::{Violation, ViolationKind, name};
use crate::cluster::workload::ConditionalMove;

/// A summary of an image. Different images have different summaries, with few exceptions.
type Summary = (ControllerEpoch, usize, usize, i64, Option<BrokerId>);

/// The leader, leader epoch, ISR, ELR and replicas of a partition.
type PartitionSummary = (Option<BrokerId>, LeaderEpoch, Vec<BrokerId>, Vec<BrokerId>, Vec<BrokerId>);

#[derive(Debug, Default)]
pub(super) struct Metadata {
    controllers: BTreeMap<ControllerEpoch, (BrokerId, String)>,
    /// By end offset.
    images: BTreeMap<Offset, Summary>,
    partitions: BTreeMap<(TopicIdPartition, PartitionEpoch), PartitionSummary>,
    leaders: BTreeMap<(TopicIdPartition, LeaderEpoch), Option<BrokerId>>,
    /// The last image of each process.
    last: BTreeMap<(usize, u64), Arc<Image>>,
    /// The conditional reassignments that were sent. A partition that is listed here gets no other reassignments.
    moves: BTreeMap<TopicIdPartition, Vec<ConditionalMove>>,
}

impl Metadata {
    pub(super) fn note_move(&mut self, sent: &ConditionalMove) {
        self.moves.entry(sent.key).or_default().push(sent.clone());
    }

    pub(super) fn check_image(&mut self, broker: usize, incarnation: u64, image: &Arc<Image>) -> Result<(), Violation> {
        let before = self.last.insert((broker, incarnation), Arc::clone(image)).unwrap_or_default();
        self.last.retain(|(other, process), _| *other != broker || *process == incarnation);
        let end = image.end_offset();
        if end < before.end_offset() || image.epoch() < before.epoch() {
            return Err(Violation::new(
                ViolationKind::MetadataWentBack,
                format!("broker {broker} went back from {} to {end}", before.end_offset()),
            ));
        }
        if let Some(controller) = image.controller() {
            let present = (controller.broker_id, controller.incarnation.clone());
            let known = self.controllers.entry(controller.epoch).or_insert_with(|| present.clone());
            if *known != present {
                return Err(Violation::new(
                    ViolationKind::TwoControllersInEpoch,
                    format!("{known:?} and {present:?} both lead epoch {}", controller.epoch),
                ));
            }
        }
        let controller = image.controller().map(|controller| controller.broker_id);
        let counts = (image.topic_count(), image.partition_count());
        let summary = (image.epoch(), counts.0, counts.1, image.highest_broker_epoch(), controller);
        let is_new = !self.images.contains_key(&end);
        let known = *self.images.entry(end).or_insert(summary);
        if known != summary {
            return Err(Violation::new(
                ViolationKind::CommittedMetadataDiffers,
                format!("broker {broker} has {summary:?} at {end}, another had {known:?}"),
            ));
        }
        if is_new {
            check_isrs(image)?;
        }
        for topic in image.topics() {
            let earlier = before.topic_by_id(topic.id);
            if earlier.is_some_and(|earlier| Arc::ptr_eq(earlier, topic)) {
                continue;
            }
            for (index, partition) in topic.partitions.iter().enumerate() {
                let key = TopicIdPartition { topic: topic.id, partition: index as i32 };
                let earlier = earlier.and_then(|earlier| earlier.partitions.get(index));
                self.check_partition(broker, key, earlier.map(AsRef::as_ref), partition)?;
            }
        }
        Ok(())
    }

    fn check_partition(
        &mut self,
        broker: usize,
        key: TopicIdPartition,
        before: Option<&PartitionImage>,
        now: &PartitionImage,
    ) -> Result<(), Violation> {
        let epochs = (now.leader_epoch, now.partition_epoch);
        if let Some(before) = before.filter(|b| b.leader_epoch > epochs.0 || b.partition_epoch > epochs.1) {
            let earlier = (before.leader_epoch, before.partition_epoch);
            let reason = format!("{}: broker {broker} had epochs {earlier:?}, then {epochs:?}", name(key));
            return Err(Violation::new(ViolationKind::MetadataWentBack, reason));
        }
        let summary = (now.leader, now.leader_epoch, now.isr.clone(), now.elr.clone(), now.replicas.clone());
        let known = self.partitions.entry((key, now.partition_epoch)).or_insert_with(|| summary.clone());
        if *known != summary {
            let reason = format!("{}: partition epoch {} is {known:?} and {summary:?}", name(key), now.partition_epoch);
            return Err(Violation::new(ViolationKind::TwoLeadersInEpoch, reason));
        }
        let leader = *self.leaders.entry((key, now.leader_epoch)).or_insert(now.leader);
        if leader != now.leader {
            let (epoch, other) = (now.leader_epoch, now.leader);
            let reason = format!("{}: leader epoch {epoch} has leaders {leader:?} and {other:?}", name(key));
            return Err(Violation::new(ViolationKind::TwoLeadersInEpoch, reason));
        }
        if now.leader.is_some_and(|leader| !now.isr.contains(&leader)) {
            return Err(Violation::new(
                ViolationKind::InvalidIsr,
                format!("{}: the leader is not in the ISR: {now:?}", name(key)),
            ));
        }
        // An image with several changes hides the states between them.
        match before.filter(|before| before.partition_epoch + 1 == now.partition_epoch) {
            Some(before) => self.check_reassignment(key, before, now),
            None => Ok(()),
        }
    }

    /// Checks one change of a partition, which may begin or complete a reassignment.
    fn check_reassignment(
        &self,
        key: TopicIdPartition,
        before: &PartitionImage,
        now: &PartitionImage,
    ) -> Result<(), Violation> {
        let violation = |kind| Err(Violation::new(kind, format!("{}: {before:?} has become {now:?}", name(key))));
        let original = without(&before.replicas, &before.adding);
        if without(&now.replicas, &now.adding).iter().any(|id| !original.contains(id) && !now.isr.contains(id)) {
            return violation(ViolationKind::AddedReplicaNotInSync);
        }
        let target = without(&now.replicas, &now.removing);
        if let Some(moves) = self.moves.get(&key)
            && target != without(&before.replicas, &before.removing)
        {
            let is_settled = before.adding.is_empty() && before.removing.is_empty();
            let is_in_sync = before.isr.len() == before.replicas.len();
            let was_sent = moves.iter().any(|sent| sent.expected == before.replicas && sent.target == target);
            if !(is_settled && is_in_sync && was_sent) {
                return violation(ViolationKind::OutdatedMoveApplied);
            }
        }
        Ok(())
    }
}

fn without(brokers: &[BrokerId], excluded: &[BrokerId]) -> Vec<BrokerId> {
    brokers.iter().copied().filter(|id| !excluded.contains(id)).collect()
}

/// No ISR has a broker that is fenced or shutting down. Such a replica would hold back the high watermark, or become
/// leader without the latest records. The other rules concern the replicas that can be elected.
fn check_isrs(image: &Image) -> Result<(), Violation> {
    for topic in image.topics() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            let is_active = |id: &BrokerId| image.broker(*id).is_some_and(|broker| broker.is_active());
            let rules = [
                (partition.isr.iter().all(is_active), "a broker in the ISR is not active"),
                (partition.elr.iter().all(|id| image.broker(*id).is_some()), "a broker in the ELR is not registered"),
                (partition.leader.is_some() || partition.isr.is_empty(), "there is an ISR but no leader"),
                (!partition.recovering || partition.isr.len() <= 1, "a recovering leader is not alone in the ISR"),
            ];
            if let Some((_, broken)) = rules.iter().find(|(holds, _)| !holds) {
                let key = TopicIdPartition { topic: topic.id, partition: index as i32 };
                return Err(Violation::new(
                    ViolationKind::InvalidIsr,
                    format!("{}: {broken}: {partition:?}", name(key)),
                ));
            }
        }
    }
    Ok(())
}
