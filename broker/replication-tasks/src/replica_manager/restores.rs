// SPDX-License-Identifier: Apache-2.0
//! Runs the steps that restore a log from the bucket, and writes the checkpoints between them.
//! [`Partition::next_restore_step`] and [`Partition::next_download_step`] decide the steps.
use std::sync::Arc;

use odradek_model::TopicIdPartition;
use odradek_partition::{DownloadStep, DownloadedObject, HeadState, Partition, PartitionEffect, RestoreStep};
use odradek_platform::health::VitalThread;
use odradek_replication::first_local_epoch;
use odradek_replication::jobs::RequestedCheckpoints;

use super::ReplicaManager;
use crate::replica::Replica;

/// A restore takes at most three checkpoints, three jobs and a last step. Only a change of the metadata meanwhile adds more.
const MAX_RESTORE_STEPS: usize = 16;

impl ReplicaManager {
    /// Gives a replica the state that it [lacks](crate::TieredFacts::needs_head). An elected replica leads afterwards. The call
    /// has to be repeated while the replica needs the head, since `head` may be outdated. Blocks on the disk.
    ///
    /// Must not be called while the broker starts. Its metadata may then name the replica as the leader of an epoch whose
    /// records it has lost, and markers in that epoch would look like the records of other replicas.
    ///
    /// # Errors
    /// Fails if the head is invalid, or if the log or the checkpoints cannot be written.
    pub fn restore_from_head(&self, key: TopicIdPartition, head: &HeadState) -> Result<(), String> {
        let Some(replica) = self.replicas.replica(key) else { return Ok(()) };
        self.restore(&replica, Some(head))
            .map_err(|error| format!("cannot restore the log of {}-{}: {error}", replica.topic, replica.index))
    }

    /// Lets the elected replicas lead that need no object for it, because their partitions have none. All replicas of the
    /// image have to be open, since this may write the checkpoints. Blocks on the disk.
    pub(super) fn restore_waiting_leaders(&self) {
        let waiting = std::mem::take(&mut *self.waiting_leaders.lock());
        for replica in waiting.into_iter().filter_map(|key| self.replicas.replica(key)) {
            if replica.inspect(|partition| partition.waits_to_lead() && !partition.needs_head()) {
                self.health.begin_step(VitalThread::MetadataPublisher);
                if let Err(error) = self.restore(&replica, None) {
                    tracing::error!(
                        topic = %replica.topic, partition = replica.index, %error,
                        "cannot restart the log of an elected replica at the log start; retrying later"
                    );
                }
            }
            self.note_waiting_leader(&replica);
        }
    }

    pub(super) fn note_waiting_leader(&self, replica: &Replica) {
        if replica.inspect(Partition::waits_to_lead) {
            self.waiting_leaders.lock().insert(replica.key());
        }
    }

    fn restore(&self, replica: &Arc<Replica>, head: Option<&HeadState>) -> Result<(), String> {
        for _ in 0..MAX_RESTORE_STEPS {
            match replica.next_restore_step(head).map_err(|error| error.to_string())? {
                RestoreStep::Checkpoint => self.write_checkpoints_for(replica)?,
                RestoreStep::Run(job) => replica.run_restore(job).map_err(|error| error.to_string())?,
                RestoreStep::Done(effects) => {
                    replica.execute(effects);
                    return Ok(());
                }
            }
        }
        Err("the partition's metadata has changed repeatedly meanwhile".to_owned())
    }

    /// Writes the next object of a backup to the log of a replica in the phase `Restoring`. Blocks on the disk.
    ///
    /// Must not be called while the broker starts. Its metadata may then show a restore that has ended, and the first object
    /// would replace the records that were written since.
    ///
    /// # Errors
    /// Fails if the log or the checkpoints cannot be written. The call can be repeated.
    pub fn write_downloaded(&self, replica: &Arc<Replica>, object: &DownloadedObject) -> Result<(), String> {
        let image = self.replicas.image();
        let topic = image.topic_by_id(replica.topic_id).ok_or("the topic was deleted meanwhile")?;
        for _ in 0..MAX_RESTORE_STEPS {
            match replica.next_download_step(object, first_local_epoch(topic, replica.index)) {
                DownloadStep::Checkpoint => self.write_checkpoints_for(replica)?,
                DownloadStep::Run(job) => replica.run_download(*job).map_err(|error| error.to_string())?,
                DownloadStep::Done => return Ok(()),
            }
        }
        Err("the replica was removed meanwhile".to_owned())
    }

    fn write_checkpoints_for(&self, replica: &Arc<Replica>) -> Result<(), String> {
        let mut requested = RequestedCheckpoints::<Replica>::default();
        requested.write(&mut &*self.replicas, vec![Arc::clone(replica)]).map_err(|error| {
            // The replica waits for the checkpoints even if it becomes a follower.
            replica.execute(vec![PartitionEffect::Checkpoint]);
            error.to_string()
        })
    }
}
