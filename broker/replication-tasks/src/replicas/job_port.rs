// SPDX-License-Identifier: Apache-2.0
//! Gives the background jobs of [`odradek_replication::jobs`] access to the replicas of this broker. Must not decide the
//! order of steps, which belongs in the jobs.
use std::sync::Arc;

use odradek_disk::DiskError;
use odradek_log::{CompletedFlush, FlushHandle, LogError};
use odradek_metadata::Image;
use odradek_model::{BrokerEpoch, BrokerId, MonotonicTime, Offset, Timestamp, TopicIdPartition, TopicPartition};
use odradek_partition::{CommittedEpochs, MaintenanceJob, Partition, PartitionEffect};
use odradek_replication::jobs::{Checkpoint, ClosingReplicas, LocalReplicas};

use super::Replicas;
use crate::parallel::in_parallel;
use crate::replica::Replica;
use crate::worklists::PeriodicTask;

impl LocalReplicas for &Replicas {
    type Replica = Replica;

    fn broker_id(&self) -> BrokerId {
        self.id
    }

    fn applied_image(&self) -> Arc<Image> {
        self.image()
    }

    fn now(&self) -> MonotonicTime {
        self.clock.monotonic()
    }

    fn now_ms(&self) -> Timestamp {
        self.clock.now_ms()
    }

    fn find_replica(&self, key: TopicIdPartition) -> Option<Arc<Replica>> {
        self.replica(key)
    }

    fn all_replicas(&self) -> Vec<Arc<Replica>> {
        self.all()
    }

    fn take_compaction_worklist(&mut self) -> Vec<Arc<Replica>> {
        let mut listed = self.take_worklist(PeriodicTask::Compaction);
        listed.retain(|replica| replica.settings().cleanup.compact);
        listed
    }

    fn revisit_for_compaction(&mut self, replica: &Arc<Replica>) {
        replica.worklists.join(PeriodicTask::Compaction);
    }

    fn mark_changed(&mut self, replica: &Arc<Replica>) {
        replica.mark_changed();
    }

    fn inspect<T>(&self, replica: &Arc<Replica>, read: impl FnOnce(&Partition) -> T) -> T {
        replica.inspect(read)
    }

    fn update<T>(&mut self, replica: &Arc<Replica>, change: impl FnOnce(&mut Partition) -> T) -> T {
        replica.update(change)
    }

    fn execute(&mut self, replica: &Arc<Replica>, effects: Vec<PartitionEffect>) {
        replica.execute(effects);
    }

    fn borrow_log<T>(&mut self, replica: &Arc<Replica>, work: impl FnOnce(&mut MaintenanceJob) -> T) -> Option<T> {
        replica.borrow_log(work)
    }

    fn flush_log(&mut self, replica: &Arc<Replica>) {
        replica.flush();
    }

    fn resume_fetch(&mut self, replica: &Arc<Replica>) {
        replica.replicator().resume_fetch(replica.key());
    }

    fn restart_fetch(&mut self, replica: &Arc<Replica>) {
        replica.replicator().restart_fetch(replica.key());
    }

    fn write_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), DiskError> {
        self.folder.write_checkpoint(checkpoint, *self)
    }

    fn damage_events(&self) -> u64 {
        self.folder.cache().damage_events()
    }

    fn previous_high_watermark(&self, at: &TopicPartition) -> (Offset, Option<CommittedEpochs>) {
        self.folder.previous_high_watermark(at)
    }
}

impl ClosingReplicas for &Replicas {
    fn stop_visits(&mut self, replica: &Arc<Replica>) {
        replica.worklists.unregister();
    }

    fn closing_flush(&mut self, replica: &Arc<Replica>) -> Option<FlushHandle> {
        replica.closing_flush()
    }

    fn flush_volume(&mut self, flushes: &[FlushHandle]) -> Vec<Option<CompletedFlush>> {
        self.folder.volume().flush_logs(flushes)
    }

    fn close_each_log(&mut self, replicas: &[Arc<Replica>]) -> Vec<Result<(), LogError>> {
        in_parallel(replicas, |replica| replica.close_log())
    }

    fn has_offline_replicas(&self) -> bool {
        self.offline() > 0
    }

    fn mark_clean_shutdown(&mut self, epoch: Option<BrokerEpoch>) -> Result<(), DiskError> {
        self.folder.mark_clean_shutdown(epoch)
    }
}
