// SPDX-License-Identifier: Apache-2.0
//! Loads the metadata of a backup into a new cluster.
//!
//! The *plan* is a snapshot that the new cluster has stored under its own id. It may be much larger than a batch, so each
//! batch also stores how much of the plan is loaded, and a new controller continues from there.

use std::fmt;
use std::sync::Arc;

use odradek_model::{LOG_LEVEL, ProducerId, SnapshotName, TRANSACTIONS_TOPIC, TopicIdPartition, check_mirror_name};

use super::capacity::Headroom;
use super::restored_partitions::{PartitionRestorer, RestoredPartition, topic_records, try_batch};
use super::{CommandProgress, ControllerSettings, Decision, MAX_PARTITIONS_PER_REQUEST, refill};
use crate::image::FILE_PREFIX;
use crate::records::{ProducerIdsRecord, RecordBody};
use crate::{BrokerSettingsScope, ClusterRestore, Image, MirrorImage, Record, RestoreOrigin, RestoreStage, TopicImage};

/// The size at which a batch ends. The largest request that creates topics takes about as much.
const BATCH_BYTES: usize = 1 << 20;

const NO_RESTORE: &str = "the cluster is not being restored";

/// The part of a plan that a new cluster loads, in a fixed order. Clones share their content, and only clones are equal.
#[derive(Clone)]
pub struct RestoreRecords(Arc<[Entry]>);

/// Metadata that is loaded in one piece.
enum Entry {
    NextProducerId(ProducerId),
    Unchanged(Box<Record>),
    /// A partition by its index, with its state. The first one also creates the topic with its settings.
    Partition(Arc<TopicImage>, usize),
}

impl RestoreRecords {
    /// Selects the topics, settings, subscriptions, ACLs, credentials, quotas and mirrors of a plan, and its next producer id.
    /// Takes time in proportion to the plan's size.
    ///
    /// # Errors
    /// Returns the reason if no controller can have written the plan.
    pub fn new(plan: &Image) -> Result<Self, String> {
        if plan.next_producer_id() > ProducerId::MAX / 2 {
            return Err("the producer ids in the snapshot are too high; choose another snapshot".to_owned());
        }
        let mut records = Vec::new();
        plan.setting_and_security_records(&mut records);
        for mirror in plan.mirrors() {
            if check_mirror_name(&mirror.name).is_err()
                || mirror.spec.validate().is_err()
                || mirror.revision > i64::MAX / 2
            {
                return Err(format!("the mirror with the id {} is invalid; choose another snapshot", mirror.id));
            }
            // The backup may lack records from before the sync point.
            records.push(MirrorImage { sync_point_ms: None, ..MirrorImage::clone(mirror) }.record());
        }
        let mut entries = vec![Entry::NextProducerId(plan.next_producer_id())];
        entries.extend(records.into_iter().filter(is_restored).map(|record| Entry::Unchanged(Box::new(record))));
        let mut topics: Vec<_> = plan.topics().filter(|topic| topic.name.as_str() != TRANSACTIONS_TOPIC).collect();
        // Only internal topics may exceed the capacity. They come last, so that a full cluster fits into an equal one.
        topics.sort_by_key(|topic| topic.name.is_internal());
        for topic in topics {
            let count = topic.partitions.len();
            let lacks_states = topic.is_tiering_enabled() && topic.bucket_state_count() < count;
            if count == 0 || lacks_states || topic.bucket_states().any(|(_, state)| state.version > i64::MAX / 2) {
                return Err(format!("the partitions of topic {} are invalid; choose another snapshot", topic.name));
            }
            if topic.mirror.is_some() && topic.name.belongs_to_brokers() {
                return Err(format!("the internal topic {} cannot be mirrored; choose another snapshot", topic.name));
            }
            entries.extend((0..count).map(|index| Entry::Partition(Arc::clone(topic), index)));
        }
        Ok(Self(entries.into()))
    }

    /// The value that [`ClusterRestore::loaded`] has in the end. A partition counts once, together with its state.
    pub fn count(&self) -> u64 {
        self.0.len() as u64
    }

    /// Loads everything into a copy of the new cluster's image, before the real loading has begun. Takes time in proportion
    /// to the plan's size.
    ///
    /// # Errors
    /// Returns the reason if the brokers lack the capacity, or if a partition cannot be created.
    pub fn check(&self, own: &Image) -> Result<(), String> {
        let settings = ControllerSettings::default();
        let (mut image, mut loaded) = (own.clone(), 0);
        while loaded < self.count() {
            let (records, end) = self.next_batch(&image, &settings, loaded, 0)?;
            image = try_batch(&image, &records)?;
            loaded = end;
        }
        Ok(())
    }

    /// The records of the batch that begins with the entry `first`, and the entry with which the next batch begins.
    fn next_batch(
        &self,
        image: &Image,
        settings: &ControllerSettings,
        first: u64,
        seed: u64,
    ) -> Result<(Vec<Record>, u64), String> {
        let rest = self.0.get(first as usize..).ok_or("the plan is shorter than the part of it that is loaded")?;
        let mut restorer = PartitionRestorer::new(image, settings, seed);
        let mut headroom = Headroom::new(image, settings);
        let (mut records, mut bytes, mut end) = (Vec::new(), 0, first);
        for entry in rest.iter().take(MAX_PARTITIONS_PER_REQUEST) {
            let is_internal = matches!(entry, Entry::Partition(topic, _) if topic.name.is_internal());
            // An internal topic begins a batch, to avoid a split: its number of partitions determines the coordinators.
            let begins_batch = is_internal && matches!(entry, Entry::Partition(_, 0));
            if bytes >= BATCH_BYTES || (begins_batch && end > first) {
                break;
            }
            let new = entry.records(image, &mut restorer)?;
            let taken =
                if is_internal { headroom.take_for_internal_topic(&new) } else { headroom.take_with_reserve(&new) };
            taken.map_err(|error| format!("the backup needs more or larger brokers: {error}"))?;
            bytes += new.iter().map(Record::encoded_len).sum::<usize>();
            records.extend(new);
            end += 1;
        }
        Ok((records, end))
    }
}

impl PartialEq for RestoreRecords {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for RestoreRecords {}

/// Omits the records, which contain credentials.
impl fmt::Debug for RestoreRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RestoreRecords").field("count", &self.count()).finish_non_exhaustive()
    }
}

impl Entry {
    fn records(&self, image: &Image, restorer: &mut PartitionRestorer<'_>) -> Result<Vec<Record>, String> {
        match self {
            Self::NextProducerId(id) => {
                let next_producer_id = image.next_producer_id().max(*id);
                Ok(vec![ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into()])
            }
            Self::Unchanged(record) => Ok(vec![Record::clone(record)]),
            Self::Partition(topic, index) => {
                let (old, partition) = (&topic.partitions[*index], *index as i32);
                let mut records = Vec::new();
                if partition == 0 {
                    records.extend(topic_records(topic.id, &topic.name, &topic.account, topic.own_overrides()));
                    records.extend(mirrored_topic_record(topic, restorer));
                }
                records.extend(restorer.records(&RestoredPartition {
                    key: TopicIdPartition { topic: topic.id, partition },
                    topic: &topic.name,
                    replication_factor: old.original_replicas().count(),
                    leader_epoch: old.leader_epoch,
                    state: topic.bucket_state(partition).map(Arc::as_ref),
                })?);
                Ok(records)
            }
        }
    }
}

/// The record that keeps a mirrored topic read-only, and a formerly mirrored topic's copied settings.
fn mirrored_topic_record(topic: &TopicImage, restorer: &PartitionRestorer<'_>) -> Option<Record> {
    let first_epochs = topic.partitions.iter().zip(0..).map_while(|(old, partition)| {
        restorer.first_epoch(old.leader_epoch, topic.bucket_state(partition).map(Arc::as_ref))
    });
    Some(restorer.mirrored_topic(topic.mirror.as_ref()?, first_epochs).record(topic.id))
}

/// The settings for all brokers are restored because they include the default retention. Settings that belong to the old
/// cluster's brokers, bucket or reassignments are not.
fn is_restored(record: &Record) -> bool {
    let RecordBody::BrokerSetting(setting) = &record.body else { return true };
    match BrokerSettingsScope::of_record(setting) {
        Some((BrokerSettingsScope::AllBrokers | BrokerSettingsScope::Operator, name)) => {
            !name.starts_with("remote.")
                && !name.starts_with(FILE_PREFIX)
                && name != LOG_LEVEL
                && !name.ends_with(".replication.throttled.rate")
        }
        Some((BrokerSettingsScope::ClientMetrics, _)) => true,
        Some((BrokerSettingsScope::Broker(_), _)) | None => false,
    }
}

pub(super) fn set_plan(image: &Image, plan: SnapshotName, origin: &RestoreOrigin) -> Result<Vec<Record>, String> {
    if image.cluster_restore().ok_or(NO_RESTORE)?.stage != RestoreStage::Copying {
        return restore_with_plan(image, plan).map(|_| Vec::new());
    }
    let restore = ClusterRestore { stage: RestoreStage::Loading, plan: Some(plan), loaded: 0, origin: origin.clone() };
    Ok(vec![restore.record()])
}

pub(super) fn start_empty(image: &Image) -> Result<Vec<Record>, String> {
    let restore = image.cluster_restore().ok_or(NO_RESTORE)?;
    match (restore.plan, restore.stage) {
        (Some(_), _) => Err("the cluster has already copied a backup".to_owned()),
        (None, RestoreStage::Done) => Ok(Vec::new()),
        (None, _) => Ok(vec![ClusterRestore { stage: RestoreStage::Done, ..restore.clone() }.record()]),
    }
}

pub(super) fn load(
    image: &Image,
    settings: &ControllerSettings,
    plan: SnapshotName,
    source: &RestoreRecords,
    seed: u64,
) -> Result<Decision<CommandProgress>, String> {
    let restore = restore_with_plan(image, plan)?;
    if restore.stage != RestoreStage::Loading {
        return Ok(Decision { records: Vec::new(), reply: CommandProgress::Complete });
    }
    let (mut records, loaded) = source.next_batch(image, settings, restore.loaded, seed)?;
    try_batch(image, &records)?;
    let (stage, reply) = if loaded < source.count() {
        (RestoreStage::Loading, CommandProgress::Incomplete)
    } else {
        (RestoreStage::Downloading, CommandProgress::Complete)
    };
    records.push(ClusterRestore { stage, loaded, ..restore.clone() }.record());
    Ok(Decision { records, reply })
}

pub(super) fn finish(image: &Image) -> Result<Vec<Record>, String> {
    let restore = image.cluster_restore().ok_or(NO_RESTORE)?;
    if restore.stage == RestoreStage::Done {
        return Ok(Vec::new());
    }
    if restore.stage != RestoreStage::Downloading {
        return Err("the restored metadata is not loaded yet".to_owned());
    }
    if let Some(topic) = image.topics().find(|topic| topic.restoring_count() > 0) {
        return Err(format!("the replicas of topic {} are still downloading its backup", topic.name));
    }
    // Its brokers may return with empty volumes, which only a running restore refills.
    for (key, topic, _) in image.leaderless_partitions() {
        if image.bucket_state(key).is_some_and(|state| refill::has_backup(state)) {
            return Err(format!("partition {}-{} has no leader; start its brokers", topic.name, key.partition));
        }
    }
    Ok(vec![ClusterRestore { stage: RestoreStage::Done, ..restore.clone() }.record()])
}

fn restore_with_plan(image: &Image, plan: SnapshotName) -> Result<&ClusterRestore, String> {
    let restore = image.cluster_restore().filter(|restore| restore.plan == Some(plan));
    restore.ok_or_else(|| format!("snapshot {} is not the plan of this cluster's restore", plan.number))
}
