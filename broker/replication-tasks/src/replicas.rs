// SPDX-License-Identifier: Apache-2.0
//! The replicas of this broker, by topic.
mod job_port;
mod load_task;

use std::collections::{BTreeSet, HashMap};
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};

use odradek_disk::DiskError;
use odradek_metadata::Image;
use odradek_model::{BrokerId, Offset, Timestamp, TopicId, TopicIdPartition, TopicName, TopicPartition};
use odradek_platform::clock::Clock;
use odradek_platform::disk_threads::DiskThreads;
use odradek_platform::simulation;
use odradek_replication::jobs::{self, Deletion, DeletionError};
use odradek_replication::{ReplicaTask, Stalls};
use odradek_wire::ErrorCode;
use odradek_wire::private::{ReadTieredStateRequest, ReadTieredStateResponse};
use parking_lot::{Mutex, RwLock};

use crate::events::{self, ReplicaEvent};
use crate::folder::{FolderReplicas, ReplicaFolder, ReplicaOffsets};
use crate::load::LoadMeter;
use crate::metadata_cache::MetadataCache;
use crate::repair_source::UploadedBatches;
use crate::replica::{PendingDeletion, Replica};
use crate::worklists::{PeriodicTask, Worklists};

/// The replicas of one topic on this broker.
#[derive(Debug, Clone)]
pub struct TopicReplicas {
    /// The topic name.
    pub name: TopicName,
    /// The topic id.
    pub id: TopicId,
    /// The replicas by partition; `None` if another broker has the replica, or if it could not be opened.
    pub partitions: Vec<Option<Arc<Replica>>>,
    /// Partition indexes of this broker's offline replicas: those that could not be opened.
    pub offline: Vec<i32>,
}

impl TopicReplicas {
    /// Whether the topic has this partition.
    pub fn has(&self, index: i32) -> bool {
        usize::try_from(index).is_ok_and(|index| index < self.partitions.len())
    }

    /// The replica of a partition, if this broker has it.
    pub fn partition(&self, index: i32) -> Option<&Arc<Replica>> {
        self.partitions.get(usize::try_from(index).ok()?)?.as_ref()
    }

    /// Whether the partition has this replica already.
    pub(crate) fn is(&self, index: i32, replica: Option<&Arc<Replica>>, is_offline: bool) -> bool {
        let is_same = self.partition(index).map(Arc::as_ptr) == replica.map(Arc::as_ptr);
        self.has(index) && is_same && self.offline.contains(&index) == is_offline
    }

    /// Adds or replaces a partition. Partitions have to be added in order.
    pub(crate) fn set(&mut self, index: i32, replica: Option<Arc<Replica>>, is_offline: bool) {
        match self.partitions.get_mut(index as usize) {
            Some(known) => *known = replica,
            None => self.partitions.push(replica),
        }
        self.offline.retain(|offline| *offline != index);
        if is_offline {
            self.offline.push(index);
        }
    }
}

/// All replicas of this broker, with what their tasks need. Lookups share a lock that only changes of topics hold
/// exclusively.
#[derive(Debug)]
pub struct Replicas {
    /// This broker.
    pub id: BrokerId,
    pub clock: Arc<dyn Clock>,
    /// The metadata that the replicas have applied.
    pub metadata: Arc<MetadataCache>,
    /// The data folder with their logs.
    pub folder: Arc<ReplicaFolder>,
    /// The threads that append and fsync.
    pub disk_threads: Arc<DiskThreads>,
    /// The measured load of the partitions.
    pub load: LoadMeter,
    /// The background tasks that are expected to make progress. No other lock is taken while this one is held.
    pub stalls: Mutex<Stalls>,
    /// The replicas that were repaired since the log cleaner last looked for work.
    pub(crate) repaired: Mutex<BTreeSet<TopicIdPartition>>,
    /// The bucket, if the broker has one.
    pub(crate) uploaded: Arc<UploadedBatches>,
    maps: RwLock<Maps>,
    worklists: Arc<Worklists>,
    /// A bit for each task whose next checkpoint has to read all replicas: they have come or gone, or a write has failed.
    full_checkpoints: AtomicU16,
    /// Whether `replica-ids` may lack an open replica.
    has_unstored_ids: AtomicBool,
    /// Held while that file is updated.
    storing_ids: Mutex<()>,
    visits: AtomicU64,
}

#[derive(Debug, Default)]
struct Maps {
    by_name: HashMap<TopicName, Arc<TopicReplicas>>,
    by_id: HashMap<TopicId, Arc<TopicReplicas>>,
    /// Number of offline replicas in `by_id`.
    offline: usize,
}

impl Replicas {
    /// A broker without replicas.
    pub fn new(
        id: BrokerId,
        clock: Arc<dyn Clock>,
        metadata: Arc<MetadataCache>,
        folder: Arc<ReplicaFolder>,
        disk_threads: Arc<DiskThreads>,
        load: LoadMeter,
    ) -> Self {
        Self {
            id,
            clock,
            metadata,
            folder,
            disk_threads,
            load,
            stalls: Mutex::default(),
            repaired: Mutex::default(),
            uploaded: Arc::default(),
            maps: RwLock::default(),
            worklists: Arc::default(),
            full_checkpoints: AtomicU16::new(u16::MAX),
            has_unstored_ids: AtomicBool::new(false),
            storing_ids: Mutex::default(),
            visits: AtomicU64::new(0),
        }
    }

    /// The newest applied metadata image.
    pub fn image(&self) -> Arc<Image> {
        self.metadata.image()
    }

    /// The replica of a partition, if this broker has one.
    pub fn replica(&self, key: TopicIdPartition) -> Option<Arc<Replica>> {
        self.topic_by_id(key.topic)?.partition(key.partition).cloned()
    }

    /// A topic by name.
    pub fn topic(&self, name: &str) -> Option<Arc<TopicReplicas>> {
        self.maps.read().by_name.get(name).cloned()
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<Arc<TopicReplicas>> {
        self.maps.read().by_id.get(&id).cloned()
    }

    /// Adds or replaces a topic.
    pub fn insert(&self, topic: Arc<TopicReplicas>) {
        let mut maps = self.maps.write();
        let replaced = maps.by_id.insert(topic.id, Arc::clone(&topic));
        maps.offline = maps.offline + topic.offline.len() - replaced.as_ref().map_or(0, |old| old.offline.len());
        let replicas = Arc::clone(&topic);
        maps.by_name.insert(topic.name.clone(), topic);
        drop(maps);
        self.has_unstored_ids.store(true, Ordering::Release);
        self.full_checkpoints.store(u16::MAX, Ordering::Release);
        for replica in replicas.partitions.iter().flatten() {
            replica.worklists.register(&self.worklists);
        }
    }

    /// Removes a topic and returns it.
    pub fn remove(&self, id: TopicId) -> Option<Arc<TopicReplicas>> {
        let mut maps = self.maps.write();
        let topic = maps.by_id.remove(&id)?;
        maps.offline -= topic.offline.len();
        self.full_checkpoints.store(u16::MAX, Ordering::Release);
        // A topic that was created again may have replaced the entry already.
        if maps.by_name.get(&topic.name).is_some_and(|named| named.id == id) {
            maps.by_name.remove(&topic.name);
        }
        Some(topic)
    }

    /// Number of offline replicas.
    pub fn offline(&self) -> usize {
        self.maps.read().offline
    }

    /// All topics, ordered by id, so that a simulation visits them in the same order in each run.
    pub fn topics(&self) -> Vec<Arc<TopicReplicas>> {
        let mut topics: Vec<_> = self.maps.read().by_id.values().cloned().collect();
        topics.sort_unstable_by_key(|topic| topic.id);
        topics
    }

    /// All replicas, ordered by topic id and partition.
    pub fn all(&self) -> Vec<Arc<Replica>> {
        self.topics().iter().flat_map(|topic| topic.partitions.iter().flatten().cloned()).collect()
    }

    /// Writes all checkpoints that have changed. Blocks.
    ///
    /// # Errors
    /// Fails if a checkpoint file cannot be written or fsynced, for example because the volume is full.
    pub fn write_checkpoints(&self) -> Result<(), DiskError> {
        jobs::write_checkpoints(&mut &*self)
    }

    /// Lists new replicas in the file `replica-ids`, so that a start can use their logs even if these lose their topic ids.
    /// After a failure, the next call tries again. Blocks.
    pub fn store_ids(&self) {
        let _storing = self.storing_ids.lock();
        let image = self.image();
        // Before the first image is published, no replica would count as assigned.
        if image.end_offset() == 0 || !self.has_unstored_ids.swap(false, Ordering::AcqRel) {
            return;
        }
        let open = self.all().into_iter().map(|replica| replica.key());
        let is_assigned =
            |key: TopicIdPartition| image.partition(key).is_some_and(|partition| partition.replicas.contains(&self.id));
        if let Err(error) = self.folder.update_replica_ids(open, is_assigned) {
            self.has_unstored_ids.store(true, Ordering::Release);
            if !error.is_lack_of_resources() && !error.is_gate_closed() {
                tracing::warn!(%error, "cannot store the ids of new replicas; retrying later");
            }
        }
    }

    /// Deletes the records of each replica below its offset, or below its high watermark if that is `None`. The results are
    /// in the same order, and wait for the followers. Blocks.
    ///
    /// # Errors
    /// A partition's result is an error if its replica does not lead, the offset is out of range, too many deletions
    /// are waiting, its log fails, or the new log start offset cannot be stored.
    pub fn delete_records(
        &self,
        offsets: impl IntoIterator<Item = (Arc<Replica>, Option<Offset>)>,
    ) -> Vec<Result<PendingDeletion, DeletionError>> {
        let prepare = |(replica, offset): (Arc<Replica>, Option<Offset>)| {
            let (token, pending) = replica.expect_deletion();
            (Deletion { replica, offset, token }, pending)
        };
        let (deletions, pending): (Vec<_>, Vec<_>) = offsets.into_iter().map(prepare).unzip();
        let results = jobs::delete_records(&mut &*self, &deletions).into_iter().zip(pending);
        let complete = |(result, mut pending): (Result<Offset, DeletionError>, PendingDeletion)| {
            pending.low_watermark = result?;
            Ok(pending)
        };
        results.map(complete).collect()
    }
}

// === impl Replicas: tiered storage ===

impl Replicas {
    /// The replicas with a tiered state that were opened or have changed since they were last returned.
    pub fn take_tiering_worklist(&self) -> Vec<Arc<Replica>> {
        self.take_worklist(PeriodicTask::Tiering)
    }

    /// The used and the total bytes of the volume; `None` if its file system cannot be queried. Blocks.
    pub fn volume_usage(&self) -> Option<(u64, u64)> {
        let space = self.folder.space().ok()?;
        Some((space.total_bytes.saturating_sub(space.free_bytes), space.total_bytes))
    }

    /// Tells a follower where to restart its log, and gives it the producers and leader epochs at that offset. Blocks.
    pub fn read_tiered_state(&self, request: &ReadTieredStateRequest) -> ReadTieredStateResponse {
        let key = TopicIdPartition { topic: TopicId(request.topic_id), partition: request.partition };
        self.replica(key)
            .ok_or(ErrorCode::NotLeaderOrFollower)
            .and_then(|replica| replica.read_tiered_state(request.leader_epoch))
            .unwrap_or_else(|code| ReadTieredStateResponse {
                error_code: code.code(),
                ..ReadTieredStateResponse::default()
            })
    }
}

// === impl Replicas: the periodic tasks, which visit no idle replica ===

impl Replicas {
    /// How many replicas the periodic tasks have taken from their lists.
    pub fn periodic_visits(&self) -> u64 {
        self.visits.load(Ordering::Relaxed)
    }

    /// The replicas that a task has to visit now.
    pub(crate) fn take_worklist(&self, task: PeriodicTask) -> Vec<Arc<Replica>> {
        let listed: Vec<_> = self.worklists.take(task).into_iter().filter_map(|key| self.replica(key)).collect();
        for replica in &listed {
            replica.leave_worklist(task);
        }
        self.visits.fetch_add(listed.len() as u64, Ordering::Relaxed);
        listed
    }

    /// Writes the high watermarks if they have changed. Only for the periodic task: a concurrent call may return early.
    /// Blocks.
    ///
    /// # Errors
    /// Fails if the file cannot be written or fsynced, for example because the volume is full.
    pub fn refresh_high_watermark_checkpoint(&self) -> Result<(), DiskError> {
        let task = PeriodicTask::HighWatermarkCheckpoint;
        let update = || self.folder.update_high_watermarks(|| offsets_of(&self.take_worklist(task)));
        self.refresh_checkpoint(task, || self.folder.checkpoint_high_watermarks(self), update)
    }

    /// The same for the other checkpoints.
    ///
    /// # Errors
    /// Fails if a checkpoint file cannot be written or fsynced, for example because the volume is full.
    pub fn refresh_log_checkpoints(&self) -> Result<(), DiskError> {
        let task = PeriodicTask::LogCheckpoints;
        let update = || self.folder.update_log_checkpoints(|| offsets_of(&self.take_worklist(task)));
        self.refresh_checkpoint(task, || self.folder.checkpoint_logs(self), update)
    }

    fn refresh_checkpoint(
        &self,
        task: PeriodicTask,
        write_all: impl FnOnce() -> Result<(), DiskError>,
        update: impl FnOnce() -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let written = if self.full_checkpoints.fetch_and(!task.bit(), Ordering::AcqRel) & task.bit() == 0 {
            update()
        } else {
            drop(self.take_worklist(task));
            write_all()
        };
        written.inspect_err(|_| _ = self.full_checkpoints.fetch_or(task.bit(), Ordering::AcqRel))
    }

    /// Notes why a task has just failed; see [`Stalls::explain`].
    pub fn explain_stall(&self, key: TopicIdPartition, task: ReplicaTask, error: &dyn Display) {
        let now = self.clock.monotonic();
        self.stalls.lock().explain(key, task, error, now);
    }

    /// Notes that a task begins a step on the volume; see [`Stalls::expect`].
    pub(crate) fn expect_progress(&self, key: TopicIdPartition, task: ReplicaTask, position: i64) {
        let now = self.clock.monotonic();
        self.stalls.lock().expect(key, task, position, "an operation on the volume has not returned", now);
    }

    /// Notes that a task cannot advance for any replica; see [`Stalls::block`].
    pub(crate) fn block_task(&self, task: ReplicaTask, cause: String) {
        let now = self.clock.monotonic();
        self.stalls.lock().block(task, cause, now);
    }

    /// Applies `flush.ms`, and retries postponed flushes. Blocks.
    pub fn flush_due_logs(&self) {
        for replica in self.take_worklist(PeriodicTask::Flush) {
            replica.flush_if_due(self.clock.monotonic());
        }
    }

    /// Deletes the records and the producers that have expired. Blocks.
    pub fn apply_retention(&self, now_ms: Timestamp) {
        self.worklists.list_due_retention(now_ms);
        for replica in self.take_worklist(PeriodicTask::Retention) {
            // A write that is in progress may raise the log start too, so a simulation waits for it.
            let start = simulation::current().and_then(|_| {
                replica.borrow_log(|job| {
                    job.plant_local_retention(&replica.settings());
                    replica.status().log_start_offset
                })
            });
            self.expect_progress(replica.key(), ReplicaTask::Retention, 0);
            let applied = jobs::apply_retention(&mut &*self, &replica, now_ms);
            match &applied {
                Ok(_) => self.stalls.lock().finish(replica.key(), ReplicaTask::Retention),
                Err(error) => self.explain_stall(replica.key(), ReplicaTask::Retention, error),
            }
            events::report(|| {
                let (after, size_bytes) = replica.inspect(|partition| match applied {
                    _ if partition.tiered().is_some() => (0, None),
                    Ok(_) => (partition.log_start_offset(), Some(partition.size_bytes())),
                    Err(_) => (partition.high_watermark(), None),
                });
                (after > start?).then(|| ReplicaEvent::RetentionApplied {
                    key: replica.key(),
                    start: after,
                    size_bytes,
                })
            });
            match applied {
                Ok(Some(due_ms)) => self.worklists.schedule_retention(replica.key(), due_ms),
                Ok(None) => {}
                Err(error) => tracing::warn!(
                    topic = %replica.topic, partition = replica.index, %error,
                    "retention failed; retrying later"
                ),
            }
        }
    }

    /// The leaders with an open transaction, and their last stable offsets. For one caller at a time.
    pub fn open_transactions(&self) -> Vec<(Arc<Replica>, Offset)> {
        let with_offset = |replica: Arc<Replica>| {
            let offset = replica.open_transaction_offset()?;
            replica.worklists.join(PeriodicTask::TransactionCheck);
            Some((replica, offset))
        };
        self.take_worklist(PeriodicTask::TransactionCheck).into_iter().filter_map(with_offset).collect()
    }
}

fn offsets_of(replicas: &[Arc<Replica>]) -> Vec<(TopicPartition, ReplicaOffsets)> {
    let offsets = |replica: &Arc<Replica>| {
        let at = TopicPartition { topic: replica.topic.clone(), partition: replica.index };
        (at, replica.checkpointed_offsets())
    };
    replicas.iter().map(offsets).collect()
}

impl FolderReplicas for Replicas {
    fn open_replicas(&self) -> Vec<(TopicPartition, ReplicaOffsets)> {
        offsets_of(&self.all())
    }

    fn offline_replicas(&self) -> Vec<TopicPartition> {
        let mut offline = Vec::new();
        for topic in self.topics() {
            let at = |partition: &i32| TopicPartition { topic: topic.name.clone(), partition: *partition };
            offline.extend(topic.offline.iter().map(at));
        }
        offline
    }
}
