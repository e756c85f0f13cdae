// SPDX-License-Identifier: Apache-2.0
//! Tiered storage as the server sees it: its tasks, its status, and the deletion of records.
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use odradek_metadata::BrokerSettings;
use odradek_model::{ClusterId, LeaderEpoch, Offset, TopicId, TopicIdPartition};
use odradek_objects::{ObjectStore, StoreUrl};
use odradek_peers::controller::ControllerHandle;
use odradek_peers::{ControllerClient, Peers};
use odradek_platform::clock::Random;
use odradek_platform::failure::FatalFailure;
use odradek_replication_tasks::{ReplicaManager, Replicas, Stall};
use odradek_wire::private::{BackupStepRequest, BackupStepResponse};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::backups::{Backups, RestoreSource};
use crate::bucket::{Bucket, BucketStats};
use crate::bucket_manager::{BackupStatus, BucketManager, BucketManagerStatus, ManagerParts};
use crate::context::{Backlog, Context};
use crate::format_check::FormatCheck;
use crate::reads::{RemoteReads, RemoteReadsParts};
use crate::replica_source::BucketRepairSource;
use crate::safeguard::Safeguard;
use crate::steps::{BrokerSteps, HoldCommits, LowerOffsets};
use crate::{probe, scheduler};

/// The number of problems that a status spells out. People read them, and the rest is only counted.
const MAX_PROBLEMS: usize = 10;

/// The store of a broker, and the resources for using it.
#[derive(Clone, Debug)]
pub struct TieringOptions {
    /// The store.
    pub store: Arc<dyn ObjectStore>,
    /// The URL of the store. A store without one exists only in this process, so its format needs no check.
    pub url: Option<StoreUrl>,
    /// The memory for tiered storage. One half is for reads, and the other for uploads.
    pub memory_bytes: usize,
    /// Whether the store is probed even before the first topic uses it.
    pub probes_when_unused: bool,
    /// The runtime for all tasks of tiered storage.
    pub runtime: Handle,
    /// The name that the snapshots record, by which a new cluster finds the backup of its predecessor.
    pub cluster_name: Option<String>,
    /// The backup from which a new cluster is restored.
    pub restore: Option<RestoreSource>,
}

/// The parts of a [`Tiering`].
#[derive(Debug)]
pub struct TieringParts {
    /// The store and its resources.
    pub options: TieringOptions,
    /// The cluster, whose id begins each key.
    pub cluster_id: ClusterId,
    /// The settings of the broker.
    pub settings: Arc<BrokerSettings>,
    /// The replicas of the broker.
    pub replica_manager: Arc<ReplicaManager>,
    /// The connections to other replicas.
    pub peers: Arc<Peers>,
    /// The metadata node of this broker, for the bucket manager.
    pub controller: ControllerHandle,
    /// The client of the active controller, for proposals.
    pub controller_client: Arc<ControllerClient>,
    /// The source of the ids of objects.
    pub random: Arc<dyn Random>,
    /// Where the tasks report a panic.
    pub failure: Arc<FatalFailure>,
}

/// The state of tiered storage on one broker.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TieringStatus {
    /// Whether a probe of the store has ended.
    pub is_probed: bool,
    /// The error of the last probe, if it failed.
    pub store_error: Option<String>,
    /// The number of replicas that cannot upload their next records, or that wait for the footer of the head.
    pub blocked_partitions: usize,
    /// How often a leader on this broker has given up records that no replica could upload.
    pub gaps_total: u64,
    /// The bytes that were deleted before their local retention ended, because the volume was filling.
    pub early_deleted_bytes: u64,
    /// The memory that uploads use now.
    pub upload_memory_bytes: usize,
    /// The number of known problems.
    pub problem_count: usize,
    /// A sentence for each of the first ten problems.
    pub problems: Vec<String>,
    /// The requests to the store.
    pub bucket: BucketStats,
    /// The state of the bucket manager.
    pub bucket_manager: BucketManagerStatus,
}

/// Why a new log start was not confirmed. It may still be committed later.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RaiseStartError {
    /// The leader epoch has ended.
    #[error("this broker no longer leads the partition; retry at the new leader")]
    NotLeader,
    /// The controller has not committed the log start in time.
    #[error("the controller has not committed the new log start offset in time; retry")]
    TimedOut,
}

/// The tiered storage of a broker that has a store.
#[derive(Debug)]
pub struct Tiering {
    context: Arc<Context>,
    reads: Arc<RemoteReads>,
    steps: Arc<BrokerSteps>,
    bucket_manager: Arc<BucketManager>,
    failure: Arc<FatalFailure>,
    runtime: Handle,
    probes_when_unused: bool,
    cluster_name: Option<String>,
}

impl Tiering {
    /// Connects the parts, without a request to the store. [`Self::spawn_tasks`] has to follow.
    pub fn new(parts: TieringParts) -> Arc<Self> {
        let TieringParts {
            options,
            cluster_id,
            settings,
            replica_manager,
            peers,
            controller,
            controller_client,
            random,
            failure,
        } = parts;
        let TieringOptions { store, url, memory_bytes, probes_when_unused, runtime, cluster_name, restore } = options;
        let replicas = Arc::clone(&replica_manager.replicas);
        let format_check = url.map(|url| {
            let backups = Backups::new(Arc::clone(&store), &settings, Arc::clone(&replicas.clock));
            FormatCheck::new(backups, url, cluster_id.clone(), Arc::clone(&replicas.clock))
        });
        let bucket = Bucket::new(store, &cluster_id, &settings, Arc::clone(&replicas.clock));
        let bucket = Arc::new(bucket.with_format_check(format_check));
        let safeguard = Arc::new(Safeguard {
            bucket: Arc::clone(&bucket),
            settings: Arc::clone(&settings),
            metadata: Arc::clone(&replicas.metadata),
            clock: Arc::clone(&replicas.clock),
            random: Arc::clone(&random),
            max_bytes: (settings.number("remote.log.object.bytes") as usize).min(memory_bytes / 16).max(1),
            turn: tokio::sync::Mutex::default(),
        });
        replica_manager.set_repair_source(Arc::new(BucketRepairSource(Arc::clone(&safeguard))));
        let reads = RemoteReads::new(RemoteReadsParts {
            id: replicas.id,
            bucket: Arc::clone(&bucket),
            settings: Arc::clone(&settings),
            metadata: Arc::clone(&replicas.metadata),
            clock: Arc::clone(&replicas.clock),
            runtime: runtime.clone(),
            memory_bytes: memory_bytes / 2,
        });
        let context = Arc::new(Context {
            bucket,
            safeguard,
            settings,
            replicas,
            replica_manager,
            peers,
            controller_client,
            random,
            source_store: restore.as_ref().map(|source| Arc::clone(&source.store)),
            memory_bytes: memory_bytes / 2,
            threads: OnceLock::new(),
            report: Mutex::default(),
            requested_starts: Mutex::default(),
            requested_flushes: Mutex::default(),
            round_requested: Notify::new(),
        });
        let steps = Arc::new(BrokerSteps::new(Arc::clone(&context)));
        let bucket_manager = BucketManager::new(ManagerParts {
            id: context.replicas.id,
            bucket: Arc::clone(&context.bucket),
            settings: Arc::clone(&context.settings),
            metadata: Arc::clone(&context.replicas.metadata),
            controller,
            clock: Arc::clone(&context.replicas.clock),
            random: Arc::clone(&context.random),
            steps: steps.clone(),
            cluster_name: cluster_name.clone(),
            restore,
            memory_bytes: memory_bytes / 4,
        });
        Arc::new(Self { context, reads, steps, bucket_manager, failure, runtime, probes_when_unused, cluster_name })
    }

    /// Starts the tasks. They end as soon as `stopping` is cancelled, even if they are waiting for the store.
    pub fn spawn_tasks(self: &Arc<Self>, tasks: &TaskTracker, stopping: &CancellationToken) {
        let Self { context, reads, steps, bucket_manager, failure, runtime, probes_when_unused, cluster_name } =
            &**self;
        steps.start();
        let downloads =
            until_stopped(stopping.clone(), Box::pin(Arc::clone(&steps.downloads).run(Arc::clone(context))));
        let uploads = until_stopped(stopping.clone(), scheduler::run(Arc::clone(context)));
        let probes =
            until_stopped(stopping.clone(), probe::run(Arc::clone(context), *probes_when_unused, cluster_name.clone()));
        failure.spawn(runtime, "uploads and tiered retention", tasks.track_future(uploads));
        failure.spawn(runtime, "probe of the object store", tasks.track_future(probes));
        failure.spawn(runtime, "remote reads", tasks.track_future(Box::pin(Arc::clone(reads).run(stopping.clone()))));
        failure.spawn(
            runtime,
            "bucket manager",
            tasks.track_future(Box::pin(Arc::clone(bucket_manager).run(stopping.clone()))),
        );
        failure.spawn(runtime, "downloads of backups", tasks.track_future(downloads));
        let expiry = until_stopped(stopping.clone(), Box::pin(Arc::clone(&steps.holds).expire()));
        failure.spawn(runtime, "holds for the cuts of backups", tasks.track_future(expiry));
    }

    /// Connects the group coordinator, which a restore needs. To be called before [`Self::spawn_tasks`]; only the first call counts.
    pub fn set_offset_lowering(&self, port: Arc<dyn LowerOffsets>) {
        self.steps.lowering.get_or_init(|| port);
    }

    /// Lets the restore of a topic read the offsets of groups. To be called like [`Self::set_offset_lowering`].
    pub fn set_offset_decoding(&self, port: crate::DecodeOffset) {
        self.bucket_manager.decode_offset.get_or_init(|| port);
    }

    /// Connects the transaction coordinators, which a cut needs. To be called like [`Self::set_offset_lowering`].
    pub fn set_commit_holding(&self, port: Arc<dyn HoldCommits>) {
        self.steps.commits.get_or_init(|| port);
    }

    /// Waits while a backup's cut needs records of these partitions that are not uploaded yet, but at most for 20 seconds.
    /// To be called before a client's deletion of records.
    pub async fn wait_before_trim(&self, keys: &[TopicIdPartition]) {
        self.steps.holds.wait_before_trim(keys).await;
    }

    /// Answers a request from the bucket manager of another broker.
    pub async fn backup_step(&self, request: BackupStepRequest) -> BackupStepResponse {
        self.steps.answer(request).await
    }

    /// The recovery point and the progress of a restore, from memory. `None` unless this broker is the active controller.
    pub fn backup_status(&self) -> Option<BackupStatus> {
        self.bucket_manager.backup_status()
    }

    /// Uploads the last records of distinct topics that the active controller is about to delete. Returns after at most `timeout`,
    /// and at once if the last probe of the store has failed.
    pub async fn upload_before_deletion(&self, topics: &[TopicId], timeout: Duration) {
        let is_failing = matches!(self.context.report.lock().probe, Some(Err(_)));
        if !is_failing {
            Box::pin(self.bucket_manager.upload_before_deletion(topics, timeout)).await;
        }
    }

    /// The reads of records from the bucket.
    pub fn reads(&self) -> &Arc<RemoteReads> {
        &self.reads
    }

    /// The current state, from memory.
    pub fn status(&self) -> TieringStatus {
        let (bucket, bucket_manager) = (self.context.bucket.stats(), self.bucket_manager.status());
        let mut stalls = self.context.replica_manager.stalls();
        stalls.retain(|stall| stall.task.uses_bucket());
        let describe = |stall: &Stall| {
            let replica = self.context.replicas.replica(stall.key)?;
            Some(format!("{}-{}: {}", replica.topic, replica.index, stall.description))
        };
        // An outage stalls each partition, which must not hide the other problems.
        let stalled: Vec<String> = stalls.iter().filter_map(describe).take(MAX_PROBLEMS).collect();
        let unsecured = self.context.replicas.folder.unsecured_problems();
        let contradiction = self.bucket_manager.contradicting_backup_setting();
        let report = self.context.report.lock();
        let problems = contradiction
            .iter()
            .chain(report.blocked.values())
            .chain(&bucket.unreadable)
            .chain(&bucket_manager.problems);
        let problem_count = problems.clone().count() + stalls.len() + unsecured.len();
        let problems = problems.chain(&stalled).chain(&unsecured).take(MAX_PROBLEMS).cloned().collect();
        TieringStatus {
            is_probed: report.probe.is_some(),
            store_error: report.probe.clone().and_then(Result::err),
            blocked_partitions: report.blocked.len(),
            gaps_total: report.gaps_total,
            early_deleted_bytes: report.early_deleted_bytes,
            upload_memory_bytes: report.upload_memory_bytes,
            problem_count,
            problems,
            bucket,
            bucket_manager,
        }
    }

    /// The backlog of a replica as of its last visit. Returns `None` before the first visit, and if it is not tiered.
    pub fn backlog(&self, key: TopicIdPartition) -> Option<Backlog> {
        let (backlog, since_ms) = *self.context.report.lock().backlogs.get(&key)?;
        let age_ms =
            since_ms.map_or(0, |since_ms| self.context.replicas.clock.now_ms().saturating_sub(since_ms).max(0));
        Some(Backlog { age_ms, ..backlog })
    }

    /// Makes the leader propose a log start of at least `offset`, even if the future is never polled. The future completes
    /// when the replica has applied such a log start, or is no longer tiered. The timeout counts from this call.
    ///
    /// # Errors
    /// The future fails if the leader epoch ends or the timeout passes first.
    pub fn raise_log_start(
        &self,
        key: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        offset: Offset,
        timeout: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<(), RaiseStartError>> + Send>> {
        let wanted = (leader_epoch, offset);
        self.context
            .requested_starts
            .lock()
            .entry(key)
            .and_modify(|known| *known = wanted.max(*known))
            .or_insert(wanted);
        self.context.round_requested.notify_one();
        let (replicas, deadline) = (Arc::clone(&self.context.replicas), Instant::now() + timeout);
        Box::pin(async move {
            let mut applied = replicas.metadata.applied();
            while !has_log_start(&replicas, key, leader_epoch, offset)? {
                if !matches!(timeout_at(deadline, applied.changed()).await, Ok(Ok(()))) {
                    return Err(RaiseStartError::TimedOut);
                }
            }
            Ok(())
        })
    }
}

fn has_log_start(
    replicas: &Replicas,
    key: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    offset: Offset,
) -> Result<bool, RaiseStartError> {
    match replicas.replica(key).and_then(|replica| replica.tiered_facts()) {
        Some(facts) if facts.state.log_start.0 >= offset || !facts.state.phase.is_tiered() => Ok(true),
        Some(facts) if facts.leader_epoch == Some(leader_epoch) => Ok(false),
        _ => Err(RaiseStartError::NotLeader),
    }
}

async fn until_stopped(stopping: CancellationToken, task: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = stopping.cancelled() => {}
        () = Box::pin(task) => {}
    }
}
