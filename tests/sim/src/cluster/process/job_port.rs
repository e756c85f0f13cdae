// SPDX-License-Identifier: Apache-2.0
//! Gives the product's background jobs access to the replicas of this process. Each method is a single operation; the order
//! of the steps is decided in `odradek_replication::jobs`.

use std::sync::Arc;

use odradek_disk::DiskError;
use odradek_log::{CompletedFlush, FlushHandle, LogError};
use odradek_metadata::Image;
use odradek_model::{
    BrokerEpoch, BrokerId, LeaderEpoch, MonotonicTime, Offset, Timestamp, TopicIdPartition, TopicPartition,
};
use odradek_partition::{MaintenanceJob, Partition, PartitionEffect};
use odradek_replication::jobs::{Checkpoint, ClosingReplicas, LocalReplicas};

use super::Process;
use super::replicas::{Handle, OpenReplicas};

impl LocalReplicas for Process {
    type Replica = Handle;

    fn broker_id(&self) -> BrokerId {
        self.id
    }

    fn applied_image(&self) -> Arc<Image> {
        Arc::clone(&self.applied)
    }

    fn now(&self) -> MonotonicTime {
        self.monotonic()
    }

    fn now_ms(&self) -> Timestamp {
        self.wall_ms()
    }

    fn find_replica(&self, key: TopicIdPartition) -> Option<Arc<Handle>> {
        self.replicas.get(&key).map(|replica| Arc::clone(&replica.handle))
    }

    fn all_replicas(&self) -> Vec<Arc<Handle>> {
        self.replicas.values().map(|replica| Arc::clone(&replica.handle)).collect()
    }

    fn take_compaction_worklist(&mut self) -> Vec<Arc<Handle>> {
        let compacted = self.replicas.values().filter(|replica| replica.settings.cleanup.compact);
        compacted.map(|replica| Arc::clone(&replica.handle)).collect()
    }

    fn inspect<T>(&self, replica: &Arc<Handle>, read: impl FnOnce(&Partition) -> T) -> T {
        read(&self.replicas[&replica.key].partition)
    }

    fn update<T>(&mut self, replica: &Arc<Handle>, change: impl FnOnce(&mut Partition) -> T) -> T {
        change(&mut self.replicas.get_mut(&replica.key).expect("jobs change only open replicas").partition)
    }

    fn execute(&mut self, replica: &Arc<Handle>, effects: Vec<PartitionEffect>) {
        self.apply_effects(replica.key, effects);
    }

    fn borrow_log<T>(&mut self, replica: &Arc<Handle>, work: impl FnOnce(&mut MaintenanceJob) -> T) -> Option<T> {
        self.finish_job(replica.key);
        let mut job = self.update(replica, Partition::start_maintenance)?;
        let done = work(&mut job);
        drop(job.take_deleted_files());
        self.update(replica, |partition| partition.complete_maintenance(job));
        Some(done)
    }

    fn flush_log(&mut self, replica: &Arc<Handle>) {
        self.start_flush(replica.key);
        self.finish_flush(replica.key);
    }

    fn resume_fetch(&mut self, replica: &Arc<Handle>) {
        self.resume_fetching(replica.key);
    }

    fn restart_fetch(&mut self, replica: &Arc<Handle>) {
        self.restart_fetching(replica.key);
    }

    /// The only error that the faults can cause without a crash is a full disk, so any other one ends the process.
    fn write_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), DiskError> {
        self.folder.write_checkpoint(checkpoint, &OpenReplicas(&self.replicas)).inspect_err(|error| {
            if !error.is_no_space() {
                self.fail(error.to_string());
            }
        })
    }

    fn damage_events(&self) -> u64 {
        self.folder.cache().damage_events()
    }

    fn previous_high_watermark(&self, at: &TopicPartition) -> (Offset, Option<LeaderEpoch>) {
        self.folder.previous_high_watermark(at)
    }
}

impl ClosingReplicas for Process {
    fn closing_flush(&mut self, replica: &Arc<Handle>) -> Option<FlushHandle> {
        self.finish_flush(replica.key);
        self.finish_job(replica.key);
        self.update(replica, Partition::closing_flush)
    }

    fn flush_volume(&mut self, flushes: &[FlushHandle]) -> Vec<Option<CompletedFlush>> {
        self.folder.volume().flush_logs(flushes)
    }

    fn close_each_log(&mut self, replicas: &[Arc<Handle>]) -> Vec<Result<(), LogError>> {
        replicas.iter().map(|replica| self.update(replica, Partition::close_log)).collect()
    }

    /// A log that cannot be opened ends a simulated process.
    fn has_offline_replicas(&self) -> bool {
        false
    }

    fn mark_clean_shutdown(&mut self, epoch: Option<BrokerEpoch>) -> Result<(), DiskError> {
        self.folder.mark_clean_shutdown(epoch)
    }
}
