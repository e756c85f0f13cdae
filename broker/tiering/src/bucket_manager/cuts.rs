// SPDX-License-Identifier: Apache-2.0
//! Computes the recovery point of a snapshot, and the order in which topics are flushed before it.
//!
//! A *cut* consists of a time and of the log ends that the leaders have reported after that time. Every record that was
//! acknowledged before the time lies below these ends. So if the chains in a snapshot reach all of them, the snapshot *covers*
//! the cut, and the cut's time is its recovery point.

use std::collections::BTreeMap;

use odradek_metadata::{Image, TopicImage};
use odradek_model::{
    BackupPhase, BucketPhase, Offset, Planted, SHARE_STATE_TOPIC, Timestamp, TopicId, TopicIdPartition,
};

use crate::PlantedBug;

/// The last covered cut, the oldest open one and the current one. The oldest open cut lets the recovery point advance even if
/// uploads always take longer than an interval. Each cut takes 8 bytes for a partition.
const MAX_CUTS: usize = 3;

/// The end of a partition whose leader has not answered. No chain reaches it.
const UNKNOWN_END: Offset = Offset::MAX;

/// The groups of topics that are flushed one after the other. In a backup, the positions of consumers are thus older than the
/// output that they stand for, and schemas are newer than the records that use them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FlushStage {
    /// The offsets of groups and of Kafka Connect.
    Offsets,
    /// The state of queues.
    ShareState,
    /// All topics that belong to no other stage.
    Records,
    /// The topic of the schema registry.
    Schemas,
}

impl FlushStage {
    /// The number of stages.
    pub const COUNT: u32 = Self::Schemas as u32 + 1;

    /// The stage of a partition of this topic.
    pub fn of(topic: &str, phase: BucketPhase) -> Self {
        match topic {
            SHARE_STATE_TOPIC => Self::ShareState,
            "_schemas" => Self::Schemas,
            _ if phase.is_backup() && topic.ends_with("offsets") => Self::Offsets,
            _ => Self::Records,
        }
    }

    /// The partitions with a tiered state, by their stages.
    pub fn partitions(image: &Image) -> BTreeMap<Self, Vec<TopicIdPartition>> {
        let mut stages = BTreeMap::<Self, Vec<_>>::new();
        for topic in image.topics() {
            for (key, state) in topic.bucket_states() {
                stages.entry(Self::of(&topic.name, state.phase)).or_default().push(key);
            }
        }
        stages
    }
}

/// The offset up to which a partition is in the bucket. `None` if no flush waits for the partition, because it is unprotected
/// or is being restored.
///
/// Each partition counts by itself. A topic is reported as unprotected while an added partition has no backup yet, but the
/// recovery point still holds for its other partitions.
pub fn flushed_end(topic: &TopicImage, partition: i32) -> Option<Offset> {
    let state = topic.bucket_state(partition)?;
    let uploads = state.phase.is_switched_on() || state.phase == BackupPhase::Uploading;
    (uploads && !topic.is_copy_disabled()).then(|| state.tiered_end())
}

#[derive(Debug)]
struct Cut {
    time_ms: Timestamp,
    /// An end for each partition, even for an unprotected one. So a partition without an entry was created after the time.
    ends: BTreeMap<TopicId, Vec<Offset>>,
}

impl Cut {
    /// Describes the first partition whose chain does not reach this cut.
    fn first_uncovered(&self, image: &Image) -> Option<String> {
        self.ends.iter().find_map(|(id, ends)| {
            let topic = image.topic_by_id(*id)?;
            ends.iter().zip(0..).find_map(|(end, partition)| {
                let flushed = flushed_end(topic, partition).filter(|flushed| flushed < end)?;
                let key = TopicIdPartition { topic: *id, partition };
                let reason = match image.partition(key).and_then(|partition| partition.leader) {
                    None => "it has no leader".to_owned(),
                    Some(leader) if *end == UNKNOWN_END => {
                        format!("its leader, broker {leader}, has not answered or is replacing the backup")
                    }
                    Some(leader) => format!(
                        "broker {leader} has not uploaded offsets {flushed} to {}; look for an open transaction, and \
                         for slow or blocked uploads",
                        end - 1
                    ),
                };
                Some(format!("{}-{partition}: {reason}", topic.name))
            })
        })
    }
}

/// The cuts that can still become the recovery point of a snapshot.
#[derive(Debug, Default)]
pub struct Cuts {
    /// Oldest first.
    cuts: Vec<Cut>,
    planted: Planted<PlantedBug>,
}

impl Cuts {
    /// Begins a cut. `image` must contain all metadata that was committed before `time_ms`.
    pub fn begin(&mut self, time_ms: Timestamp, image: &Image) {
        let ends = image.topics().map(|topic| {
            let ends = (0..topic.partitions.len() as i32).map(|partition| match topic.bucket_state(partition) {
                // Such a partition has not accepted any record yet.
                Some(state) if state.phase == BackupPhase::Restoring => state.tiered_end(),
                _ => UNKNOWN_END,
            });
            (topic.id, ends.collect())
        });
        self.cuts.truncate(MAX_CUTS - 1);
        self.cuts.push(Cut { time_ms, ends: ends.collect() });
    }

    /// Takes the log end from a leader that was asked after the newest cut began. The answer holds for the older cuts too.
    pub fn add_log_end(&mut self, key: TopicIdPartition, log_end: Offset) {
        for end in self.cuts.iter_mut().filter_map(|cut| cut.ends.get_mut(&key.topic)?.get_mut(key.partition as usize))
        {
            *end = log_end.min(*end);
        }
    }

    /// Returns the time of the newest cut that `image` covers, and forgets the older cuts.
    pub fn advance(&mut self, image: &Image) -> Option<Timestamp> {
        if self.planted.has(PlantedBug::RecoveryPointUncovered) {
            return self.cuts.last().map(|cut| cut.time_ms);
        }
        let covered = self.cuts.iter().rposition(|cut| cut.first_uncovered(image).is_none())?;
        self.cuts.drain(..covered);
        Some(self.cuts[0].time_ms)
    }

    /// Names a partition that holds the recovery point back, with the reason.
    pub fn lagging(&self, image: &Image) -> Option<String> {
        self.cuts.iter().find_map(|cut| cut.first_uncovered(image))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use odradek_metadata::Record;
    use odradek_metadata::records::{PartitionRecord, TieredPartitionRecord, TopicRecord, TopicSettingRecord};
    use odradek_model::{BucketState, LogStart, TieredPhase};
    use uuid::Uuid;

    use super::*;

    const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId(Uuid::from_bytes([1; 16])), partition: 0 };

    /// A topic whose partitions have backups with these ends.
    fn image(ends: &[Option<Offset>]) -> Image {
        let id = Bytes::from_static(&[1; 16]);
        let mut records: Vec<Record> =
            vec![TopicRecord { id: id.clone(), name: "t".into(), ..TopicRecord::default() }.into()];
        for (end, partition) in ends.iter().zip(0..) {
            let record = PartitionRecord {
                topic_id: id.clone(),
                partition,
                replicas: vec![0],
                isr: vec![0],
                leader: 0,
                ..PartitionRecord::default()
            };
            records.push(record.into());
            if let Some(log_start) = end.map(LogStart) {
                let state = BucketState {
                    phase: BucketPhase::Backup(BackupPhase::Uploading),
                    generation: 2,
                    version: 0,
                    log_start,
                    objects: None,
                };
                records.push(TieredPartitionRecord::new(TopicIdPartition { partition, ..KEY }, &state).into());
            }
        }
        Image::from_records(records, 70, 8, 9).unwrap()
    }

    #[test]
    fn a_cut_is_covered_only_while_the_chain_reaches_the_lowest_answer() {
        let mut cuts = Cuts::default();
        cuts.begin(1, &image(&[Some(0)]));
        assert_eq!(cuts.advance(&image(&[Some(99)])), None);
        cuts.add_log_end(KEY, 10);
        cuts.begin(2, &image(&[Some(0)]));
        cuts.add_log_end(KEY, 20);
        assert!(
            cuts.lagging(&image(&[Some(12)])).unwrap().starts_with("t-0: broker 0 has not uploaded offsets 12 to 19")
        );
        let points = [9, 10, 20, 0].map(|end| cuts.advance(&image(&[Some(end)])));
        assert_eq!(points, [None, Some(1), Some(2), None]);
        cuts.add_log_end(KEY, 5);
        assert_eq!((cuts.advance(&image(&[Some(5)])), cuts.lagging(&image(&[Some(5)]))), (Some(2), None));
    }

    #[test]
    fn only_new_deleted_and_unprotected_partitions_need_no_answer() {
        let mut cuts = Cuts::default();
        cuts.begin(1, &image(&[None]));
        assert_eq!([Image::empty(), image(&[None])].map(|image| cuts.advance(&image)), [Some(1); 2]);
        let mut protected = image(&[Some(0), None]);
        assert_eq!(cuts.advance(&protected), None);
        let (name, value) = ("remote.log.copy.disable".into(), Some("true".into()));
        let opt_out = TopicSettingRecord { topic_id: Bytes::from_static(&[1; 16]), name, value };
        protected.apply_mut(8, &opt_out.into()).unwrap();
        assert_eq!(cuts.advance(&protected), Some(1));
        cuts.add_log_end(KEY, 0);
        assert_eq!(cuts.advance(&image(&[Some(0), Some(0)])), Some(1));
    }

    #[test]
    fn the_recovery_point_advances_although_uploads_lag_by_several_cuts() {
        let mut cuts = Cuts::default();
        for now in 5..100 {
            // The offset of each record is the time of its append.
            let image = image(&[Some(now - 5)]);
            cuts.begin(now, &image);
            cuts.add_log_end(KEY, now);
            let age = now - cuts.advance(&image).unwrap_or(0);
            assert!((5..=10).contains(&age) && cuts.cuts.len() <= MAX_CUTS, "{age} at {now}");
        }
    }

    #[test]
    fn positions_are_flushed_before_records_and_schemas_after_them() {
        let stages = ["__consumer_offsets", SHARE_STATE_TOPIC, "orders", "_schemas"]
            .map(|topic| FlushStage::of(topic, BucketPhase::Backup(BackupPhase::Uploading)));
        assert!(stages.is_sorted_by(|earlier, later| earlier < later));
        assert_eq!(FlushStage::of("connect-offsets", BucketPhase::Backup(BackupPhase::Uploading)), FlushStage::Offsets);
        assert_eq!(FlushStage::of("carbon-offsets", BucketPhase::Tiered(TieredPhase::Active)), FlushStage::Records);
    }
}
