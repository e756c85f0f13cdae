// SPDX-License-Identifier: Apache-2.0
//! The replica manager's part in repairs.
//!
//! It starts the scrubber and the repair task, answers the reads of other brokers that are repairing a replica, and
//! replaces a log that has to be copied again.
use std::sync::Arc;

use odradek_model::{PartitionEpoch, TopicId, TopicIdPartition};
use odradek_platform::threads::on_blocking_thread;
use odradek_replication::MetadataDelta;
use odradek_replication::jobs::DamagedReplica;
use odradek_wire::private::{ReadReplicaRequest, ReadReplicaResponse};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::ReplicaManager;
use super::metadata_applier::Applier;
use crate::moved_replicas;
use crate::repair::{self, RepairParts, ReplaceLog};
use crate::repair_source::RepairSource;
use crate::repair_steps;
use crate::scrubber::{self, ScrubberParts};

impl ReplicaManager {
    /// Starts the scrubber, the repairs, and the removal of replicas that have moved away. `replace_log` has to call
    /// [`Self::replace_log`].
    pub fn spawn_repairs(&self, replace_log: ReplaceLog, tasks: &TaskTracker, stopping: &CancellationToken) {
        let scrubber = ScrubberParts {
            replicas: Arc::clone(&self.replicas),
            settings: self.settings.clone(),
            metrics: Arc::clone(&self.metrics),
            health: Arc::clone(&self.health),
        };
        let repair = RepairParts {
            replicas: Arc::clone(&self.replicas),
            replication: Arc::clone(&self.replication),
            list: Arc::clone(&self.repairs),
            uploaded: Arc::clone(&self.replicas.uploaded),
            metrics: Arc::clone(&self.metrics),
            health: Arc::clone(&self.health),
            replace_log,
        };
        let failure = &self.replica_context.failure;
        failure.spawn(&self.runtime, "scrubber", tasks.track_future(scrubber::run(scrubber, stopping.clone())));
        failure.spawn(&self.runtime, "repair of replicas", tasks.track_future(repair::run(repair, stopping.clone())));
        let removal = moved_replicas::run(Arc::clone(&self.replicas), Arc::clone(&self.replication));
        let stopping = stopping.clone();
        let removal = async move { stopping.run_until_cancelled(removal).await.unwrap_or_default() };
        failure.spawn(&self.runtime, "removal of moved replicas", tasks.track_future(removal));
    }

    /// Lets repairs read from the bucket. The source must not own this manager. Further calls have no effect.
    pub fn set_repair_source(&self, source: Arc<dyn RepairSource>) {
        self.replicas.uploaded.set_source(source);
    }

    /// The replicas that are damaged or under repair, as of the last second. Does no I/O.
    pub fn damaged_replicas(&self) -> Vec<DamagedReplica> {
        self.repairs.lock().report.damaged.clone()
    }

    /// Answers the read of a damaged replica on another broker.
    pub async fn read_replica(&self, request: ReadReplicaRequest) -> ReadReplicaResponse {
        let ReadReplicaRequest { topic_id, partition, offset, verify_only } = request;
        match self.replicas.replica(TopicIdPartition { topic: TopicId(topic_id), partition }) {
            Some(replica) => on_blocking_thread(move || replica.answer_read(offset, verify_only)).await,
            None => repair_steps::answer_read(None, offset, verify_only),
        }
    }

    /// Keeps the directory of a damaged replica under another name, and opens an empty log, which copies the leader's. Does
    /// nothing unless the partition still has the epoch in which that was decided. Returns whether the log is out of the way.
    /// No image may be applied meanwhile. Blocks on the disk.
    pub fn replace_log(&self, key: TopicIdPartition, partition_epoch: PartitionEpoch) -> bool {
        let image = self.replicas.image();
        if !self.replicas.folder.make_room_for_copy(&image, key, partition_epoch, || self.take_offline(key)) {
            return false;
        }
        let delta = MetadataDelta::repeat(self.replicas.id, &image, &[key], &self.settings);
        delta.apply(&mut Applier::new(self, &image, true, || {}).for_retry());
        true
    }

    /// Closes a replica, and lists it as one that could not be opened.
    fn take_offline(&self, key: TopicIdPartition) {
        let Some((topic, replica)) = self.replicas.topic_by_id(key.topic).zip(self.replicas.replica(key)) else {
            return;
        };
        let mut topic = Arc::unwrap_or_clone(topic);
        topic.set(key.partition, None, true);
        self.replicas.insert(Arc::new(topic));
        self.replication.assign_fetcher(key, None, true, self.replicas.clock.monotonic());
        replica.delete();
    }
}
