// SPDX-License-Identifier: Apache-2.0
//! Builds the records of restored topics and partitions, for the restore of a cluster and of a deleted topic alike.

use bytes::Bytes;
use odradek_model::{
    Account, BackupPhase, BucketPhase, BucketState, LeaderEpoch, TopicId, TopicIdPartition, TopicName, TopicOverrides,
};

use super::capacity::Headroom;
use super::create_partitions::placement_message;
use super::partition_change::restored_epoch;
use super::placement::Placer;
use super::planted::{Planted, PlantedBug};
use super::topic_settings::is_replica_list;
use super::{ControllerSettings, MAX_RECORDS_BYTES, internal_topics, manual_assignment};
use crate::image::{FLUSH_EACH, FLUSH_MESSAGES};
use crate::records::{PartitionRecord, TieredPartitionRecord, TopicRecord, TopicSettingRecord};
use crate::{Image, MirroredTopic, Record};

/// The part of a batch that stays free for the progress of the restore, whose record takes at most 38 KB.
const PROGRESS_BYTES: usize = 40 << 10;

/// The records of a topic and its settings. Throttled replicas are left out, since they refer to the old placement.
pub(super) fn topic_records(
    id: TopicId,
    name: &TopicName,
    account: &Account,
    overrides: &TopicOverrides,
) -> Vec<Record> {
    let id = Bytes::copy_from_slice(id.0.as_bytes());
    let always_flushed = overrides.get(FLUSH_MESSAGES).is_some_and(|value| value == FLUSH_EACH);
    let account = account.name().map(str::to_owned);
    let topic = TopicRecord { id: id.clone(), name: name.to_string(), always_flushed, account };
    let settings = overrides.iter().filter(|(name, _)| !is_replica_list(name)).map(|(name, value)| {
        Record::from(TopicSettingRecord { topic_id: id.clone(), name: name.clone(), value: Some(value.clone()) })
    });
    std::iter::once(Record::from(topic)).chain(settings).collect()
}

/// Applies one batch to a copy of the image. Its content comes from a bucket, and the controller must never append records
/// that its log or its image rejects.
pub(super) fn try_batch(image: &Image, records: &[Record]) -> Result<Image, String> {
    let bytes: usize = records.iter().map(Record::encoded_len).sum();
    if bytes > MAX_RECORDS_BYTES - PROGRESS_BYTES {
        return Err(format!("the restored metadata needs a batch of {bytes} bytes, which is too large"));
    }
    let mut next = image.clone();
    for record in records {
        next.apply_mut(image.epoch(), record).map_err(|error| error.to_string())?;
    }
    Ok(next)
}

/// A partition as it was before the restore, but with the key and the topic name that it gets.
pub(super) struct RestoredPartition<'a> {
    pub(super) key: TopicIdPartition,
    pub(super) topic: &'a TopicName,
    pub(super) replication_factor: usize,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) state: Option<&'a BucketState>,
}

/// Places the restored partitions of one batch.
pub(super) struct PartitionRestorer<'a> {
    image: &'a Image,
    placer: Placer<'a>,
    max_factor: usize,
    internal_factor: usize,
    planted: Planted,
}

impl<'a> PartitionRestorer<'a> {
    pub(super) fn new(image: &'a Image, settings: &ControllerSettings, seed: u64) -> Self {
        // A restarting broker counts for all topics, or its restart would lower their replication factor permanently.
        let (brokers, internal_factor) = internal_topics::first_replicas(image);
        let max_factor = brokers.len().max(1);
        let headroom = Headroom::new(image, settings);
        let placer = Placer::new(brokers, seed).with_capacity(|broker| headroom.free_replicas(broker));
        Self { image, placer, max_factor, internal_factor, planted: settings.planted }
    }

    /// The first leader epoch of a restored partition that had this epoch and state; `None` if it cannot be raised.
    pub(super) fn first_epoch(&self, old_epoch: LeaderEpoch, state: Option<&BucketState>) -> Option<LeaderEpoch> {
        let objects = state.and_then(|state| state.objects);
        let old_epoch = objects.map_or(old_epoch, |objects| objects.head.name.leader_epoch.max(old_epoch));
        let raised = restored_epoch(old_epoch)?;
        Some(if self.planted.has(PlantedBug::RestoreKeepsEpochs) { old_epoch } else { raised })
    }

    /// The state of mirroring after a restore. `first_epochs` are the restored partitions' first leader epochs.
    ///
    /// A backup may end before the record that has cleared the source's producer state, and the markers of its download
    /// would hide that, since their epoch is higher. So the ended epochs move up, and the leaders clear the state again.
    pub(super) fn mirrored_topic(
        &self,
        old: &MirroredTopic,
        first_epochs: impl Iterator<Item = LeaderEpoch>,
    ) -> MirroredTopic {
        let rechecked = old.rechecked().filter(|_| !self.planted.has(PlantedBug::RestoredMirrorUnchecked));
        let ended_epochs = first_epochs.take(old.ended_epochs.len()).collect();
        MirroredTopic { ended_epochs, ..rechecked.unwrap_or_else(|| old.clone()) }
    }

    /// The records of the partition and its state. They must share a batch, or a replica would lead with an empty log.
    pub(super) fn records(&mut self, old: &RestoredPartition<'_>) -> Result<Vec<Record>, String> {
        let RestoredPartition { key, topic, state, .. } = *old;
        let describe = |reason: &str| format!("partition {topic}-{}: {reason}", key.partition);
        let leader_epoch = self.first_epoch(old.leader_epoch, state);
        let leader_epoch = leader_epoch.ok_or_else(|| describe("its leader epoch cannot be raised"))?;
        let factor =
            if topic.is_internal() { self.internal_factor } else { old.replication_factor.clamp(1, self.max_factor) };
        let placed = self.placer.place(1, factor);
        let replicas = placed.map_err(|error| describe(&placement_message(self.image, factor, error)))?.remove(0);
        let mut records = vec![Record::from(PartitionRecord {
            topic_id: Bytes::copy_from_slice(key.topic.0.as_bytes()),
            partition: key.partition,
            replicas: replicas.iter().map(|broker| broker.0).collect(),
            isr: manual_assignment::first_isr(self.image, &replicas).iter().map(|broker| broker.0).collect(),
            leader: replicas[0].0,
            // The unclean epoch defaults to this one.
            leader_epoch,
            ..PartitionRecord::default()
        })];
        if let Some(state) = state {
            let phase = if needs_download(state) { BucketPhase::Backup(BackupPhase::Restoring) } else { state.phase };
            records.push(TieredPartitionRecord::new(key, &BucketState { phase, ..*state }).into());
        }
        Ok(records)
    }
}

/// Whether the replicas of a partition that is restored with this state have to download a backup.
pub(super) fn needs_download(state: &BucketState) -> bool {
    state.phase.is_backup() && state.objects.is_some()
}
