// SPDX-License-Identifier: Apache-2.0
//! The port through which the background jobs reach the replicas of a broker. Each method is a single operation: a
//! sequence of operations belongs in a job.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use odradek_disk::DiskError;
use odradek_log::LogReader;
use odradek_metadata::Image;
use odradek_model::{
    BrokerId, LeaderEpoch, MonotonicTime, Offset, Timestamp, TopicIdPartition, TopicName, TopicPartition,
};
use odradek_partition::{CommittedEpochs, MaintenanceJob, Partition, PartitionEffect};

/// The checkpoint files that are written together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Checkpoint {
    /// The recovery points, the log start offsets and the first dirty offsets.
    Logs,
    /// The high watermarks.
    HighWatermarks,
}

/// The parts of a replica that need no lock. A partition that is closed and opened again gets a new handle.
pub trait ReplicaHandle {
    /// The partition.
    fn key(&self) -> TopicIdPartition;

    /// The name of its topic.
    fn topic(&self) -> &TopicName;

    /// The reader of its log.
    fn reader(&self) -> &LogReader;

    /// The leader epochs in which it may fetch.
    fn fetch_epochs(&self) -> &FetchEpochs;
}

/// The replicas of one broker. Only the methods that say so block on the disk.
pub trait LocalReplicas {
    /// The handle of one replica.
    type Replica: ReplicaHandle;

    /// This broker.
    fn broker_id(&self) -> BrokerId;

    /// The metadata that the replicas have applied.
    fn applied_image(&self) -> Arc<Image>;

    /// The broker's monotonic time.
    fn now(&self) -> MonotonicTime;

    /// The time of day on the broker's clock.
    fn now_ms(&self) -> Timestamp;

    /// The open replica of a partition.
    fn find_replica(&self, key: TopicIdPartition) -> Option<Arc<Self::Replica>>;

    /// All open replicas.
    fn all_replicas(&self) -> Vec<Arc<Self::Replica>>;

    /// The replicas of compacted topics. The list may omit a replica that has neither changed nor been passed to
    /// [`Self::revisit_for_compaction`] since it was last listed.
    fn take_compaction_worklist(&mut self) -> Vec<Arc<Self::Replica>>;

    /// Includes the replica in the next [`Self::take_compaction_worklist`], even if it does not change.
    fn revisit_for_compaction(&mut self, _replica: &Arc<Self::Replica>) {}

    /// Makes all periodic jobs visit a replica whose log has changed.
    fn mark_changed(&mut self, _replica: &Arc<Self::Replica>) {}

    /// Reads the partition under its lock.
    fn inspect<T>(&self, replica: &Arc<Self::Replica>, read: impl FnOnce(&Partition) -> T) -> T;

    /// Changes the partition under its lock.
    fn update<T>(&mut self, replica: &Arc<Self::Replica>, change: impl FnOnce(&mut Partition) -> T) -> T;

    /// Carries out effects of the partition.
    fn execute(&mut self, replica: &Arc<Self::Replica>, effects: Vec<PartitionEffect>);

    /// Waits until no other job owns the log, and runs `work` on it. Returns `None` if the replica is closed. If `work`
    /// changes the log, [`Self::mark_changed`] has to follow. Blocks.
    fn borrow_log<T>(&mut self, replica: &Arc<Self::Replica>, work: impl FnOnce(&mut MaintenanceJob) -> T)
    -> Option<T>;

    /// Fsyncs the log. Blocks.
    fn flush_log(&mut self, replica: &Arc<Self::Replica>);

    /// Lets the fetcher continue with a replica that was waiting for the disk.
    fn resume_fetch(&mut self, replica: &Arc<Self::Replica>);

    /// Makes the fetcher ask a replica for its next step again, after its [`FetchEpochs`] have changed.
    fn restart_fetch(&mut self, replica: &Arc<Self::Replica>);

    /// Stores the current offsets of all replicas durably, if they have changed. Blocks.
    ///
    /// # Errors
    /// Fails if a file cannot be written, for example because the volume is full.
    fn write_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), DiskError>;

    /// A counter that rises whenever a log of this broker finds or suspects damage.
    fn damage_events(&self) -> u64;

    /// The high watermark that the previous process stored for a replica that could not be opened, or 0. It comes with
    /// what [`Partition::committed_epochs`] would return for that replica, if its directory tells.
    fn previous_high_watermark(&self, at: &TopicPartition) -> (Offset, Option<CommittedEpochs>);

    /// Whether the handle still belongs to the open replica of its partition.
    fn is_current(&self, replica: &Arc<Self::Replica>) -> bool {
        self.find_replica(replica.key()).is_some_and(|current| Arc::ptr_eq(&current, replica))
    }

    /// Like [`Self::borrow_log`], for work that changes the log. Blocks.
    fn change_log<T>(
        &mut self,
        replica: &Arc<Self::Replica>,
        work: impl FnOnce(&mut MaintenanceJob) -> T,
    ) -> Option<T> {
        let done = self.borrow_log(replica, work);
        self.mark_changed(replica);
        done
    }
}

/// The leader epochs in which a replica fetches. A damaged follower stops fetching, so that it cannot rejoin the ISR.
#[derive(Debug)]
pub struct FetchEpochs {
    pub(super) max: AtomicI32,
    /// The leader epoch of the last request to a leader, or -1.
    pub(super) last: AtomicI32,
}

impl FetchEpochs {
    /// Notes that the log diverges from the leader of this epoch, and could not be truncated. That leader has then counted none
    /// of the replica's fetches, so the log may still be replaced in this epoch.
    pub fn discount(&self, epoch: LeaderEpoch) {
        // A fetch of a later epoch may have been admitted meanwhile.
        let _ = self.last.compare_exchange(epoch, epoch - 1, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Whether a repair keeps the replica from fetching in this leader epoch.
    pub fn excludes(&self, epoch: LeaderEpoch) -> bool {
        self.max.load(Ordering::Relaxed) < epoch
    }

    /// The epochs of a replica that was just opened. A damaged one does not fetch until its repair allows that.
    pub fn new(log: &LogReader) -> Self {
        Self { max: AtomicI32::new(if log.is_damaged() { -1 } else { LeaderEpoch::MAX }), last: AtomicI32::new(-1) }
    }

    /// Whether the replica may send a request in this epoch. To be called under the partition's lock.
    #[inline]
    pub fn admit(&self, epoch: LeaderEpoch) -> bool {
        let is_admitted = epoch <= self.max.load(Ordering::Relaxed);
        if is_admitted {
            self.last.store(epoch, Ordering::Relaxed);
        }
        is_admitted
    }
}
