// SPDX-License-Identifier: Apache-2.0
//! Checks the metadata that brokers publish. It must be the same on all brokers, name one controller and one leader per
//! epoch, and never move backwards.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_metadata::{Image, PartitionImage};
use odradek_model::{BrokerId, ControllerEpoch, LeaderEpoch, Offset, PartitionEpoch, TopicIdPartition};

use super::{Violation, ViolationKind, name};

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
}

impl Metadata {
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
        Ok(())
    }
}

/// No ISR has a broker that is fenced or shutting down. Such a replica would hold back the high watermark, or become
/// leader without the latest records.
fn check_isrs(image: &Image) -> Result<(), Violation> {
    for topic in image.topics() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            let is_active = |id: &BrokerId| image.broker(*id).is_some_and(|broker| broker.is_active());
            if let Some(id) = partition.isr.iter().find(|id| !is_active(id)) {
                let key = TopicIdPartition { topic: topic.id, partition: index as i32 };
                return Err(Violation::new(
                    ViolationKind::InvalidIsr,
                    format!("{}: broker {id} is in the ISR but not active: {partition:?}", name(key)),
                ));
            }
        }
    }
    Ok(())
}
