// SPDX-License-Identifier: Apache-2.0
//! The dependencies that the scheduler and its jobs share, and the state that they exchange with the server.
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use odradek_metadata::BrokerSettings;
use odradek_model::{LeaderEpoch, Offset, Timestamp, TopicIdPartition};
use odradek_objects::ObjectStore;
use odradek_peers::{ControllerClient, Peers};
use odradek_platform::clock::Random;
use odradek_platform::threads::{RunningWork, ThreadPool};
use odradek_replication_tasks::{ReplicaManager, Replicas};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::bucket::Bucket;
use crate::job_queue::MAX_RUNNING_JOBS;
use crate::safeguard::Safeguard;

/// One thread for the scheduler, and one for each build, restore, deletion and check of an object, so that none waits for another.
const MAX_THREADS: usize = 1 + 4 * MAX_RUNNING_JOBS;

/// The records of a replica that are not in the bucket yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Backlog {
    /// The local bytes above the tiered end.
    pub bytes: u64,
    /// The number of sealed segments that end above the tiered end.
    pub segments: u64,
    /// How long the oldest stable record has been waiting. It is 0 on a follower.
    pub age_ms: i64,
    /// Whether an upload is due and not committed.
    pub is_overdue: bool,
}

/// What the tasks have last published. Each map has at most one entry for a replica.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// The result of the last probe, if there was one.
    pub(crate) probe: Option<Result<(), String>>,
    /// Each backlog without its age, and the time from which the age counts.
    pub(crate) backlogs: BTreeMap<TopicIdPartition, (Backlog, Option<Timestamp>)>,
    /// A sentence about each blocked partition.
    pub(crate) blocked: BTreeMap<TopicIdPartition, String>,
    pub(crate) gaps_total: u64,
    pub(crate) early_deleted_bytes: u64,
    pub(crate) upload_memory_bytes: usize,
}

#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) bucket: Arc<Bucket>,
    pub(crate) safeguard: Arc<Safeguard>,
    pub(crate) settings: Arc<BrokerSettings>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) replica_manager: Arc<ReplicaManager>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) controller_client: Arc<ControllerClient>,
    pub(crate) random: Arc<dyn Random>,
    /// The store with the backup from which the cluster is restored, if the configuration names one.
    pub(crate) source_store: Option<Arc<dyn ObjectStore>>,
    /// The memory for uploads.
    pub(crate) memory_bytes: usize,
    pub(crate) threads: OnceLock<ThreadPool>,
    pub(crate) report: Mutex<Report>,
    /// The log starts that DeleteRecords has asked for since the scheduler's last round, at most one for each replica.
    pub(crate) requested_starts: Mutex<BTreeMap<TopicIdPartition, (LeaderEpoch, Offset)>>,
    /// The same for the log ends that a flush has asked for.
    pub(crate) requested_flushes: Mutex<BTreeMap<TopicIdPartition, (LeaderEpoch, Offset)>>,
    /// Wakes the scheduler after a request of either kind.
    pub(crate) round_requested: Notify,
}

impl Context {
    /// Starts work that may wait for the disk, or that computes checksums.
    pub(crate) fn run_blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> RunningWork<T> {
        self.threads.get_or_init(|| ThreadPool::new("tiering", MAX_THREADS)).run(work)
    }

    /// Waits until the cluster uses tiered storage.
    pub(crate) async fn wait_until_used(&self) {
        let mut applied = self.replicas.metadata.applied();
        while !self.replicas.image().uses_tiering() {
            applied.changed().await.expect("the context keeps the metadata cache alive");
        }
    }
}
