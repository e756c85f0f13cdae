// SPDX-License-Identifier: Apache-2.0
//! The tasks that carry out replication between brokers.
//!
//! - For each leader and lane, a task fetches the partitions that this broker follows. [`odradek_replication::Fetcher`]
//!   decides what to fetch and when.
//! - One task sends ISR changes to the controller.
//! - One task writes the checkpoints after logs have been truncated.
//! - One task handles read barriers.
//! - One task checks the timeouts of hand-overs.
//! - While followers have to skip records in the bucket, a task for each leader restarts their logs.
//!
//! This module must not depend on sockets. It reaches other brokers through [`ReplicaClient`] and
//! [`ControllerChannel`].
mod checkpointing;
mod fetching;
mod hand_overs;
mod isr_changes;
mod ports;
mod read_barrier;
mod tiered_restarts;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use odradek_metadata::{BrokerSettings, Image};
use odradek_model::{BrokerId, LeaderEpoch, MonotonicTime, Offset, TopicIdPartition};
use odradek_partition::IsrChange;
use odradek_platform::clock::Clock;
use odradek_platform::failure::FatalFailure;
use odradek_platform::simulation;
use odradek_replication::{
    AlterPartitionManager, FetchSettings, Fetcher, FetcherChange, FetcherId, FetcherManager, Lane, LeadershipCheck,
    ResponseLoad, Throttle, default_lanes,
};
use odradek_wire::private::{ReadReplicaRequest, ReadReplicaResponse};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::fetching::RequestLoop;
use self::hand_overs::HandOvers;

pub use self::ports::{ControllerChannel, ControllerChannelError, ReplicaClient, ReplicaClientError, ResponseFuture};
pub use self::read_barrier::MAX_PARTITIONS;
use self::read_barrier::ReadBarrier;
use self::tiered_restarts::TieredRestarts;
use crate::replica::{Replica, Replicator};
use crate::replicas::Replicas;

/// A panic under one of these locks may leave a state machine inconsistent. The next task that locks it panics too,
/// which is a fatal error of the broker.
const POISONED: &str = "no earlier panic under the lock";

/// Timeout of a read for a repair, which has about a mebibyte. Other repairs wait meanwhile.
const READ_REPLICA_TIMEOUT: Duration = Duration::from_secs(15);

/// The fetchers, and the services that all replicas share.
#[derive(Debug)]
pub struct Replication {
    settings: FetchSettings,
    /// `num.replica.fetchers`, if it is set.
    configured_lanes: Option<u8>,
    fetcher_budget: usize,
    fetchers: Mutex<Fetchers>,
    /// Throttle of the bytes sent to throttled followers.
    leader_throttle: Mutex<Option<Throttle>>,
    alter_partitions: Mutex<AlterPartitionManager>,
    isr_change_submitted: Notify,
    hand_overs: HandOvers,
    read_barrier: ReadBarrier,
    tiered_restarts: Arc<TieredRestarts>,
    /// Replicas whose checkpoints are not written yet. Each has at most one request for its log start and one for a
    /// truncation, which it repeats with an election: it neither appends nor truncates again before they are written.
    truncated_replicas: parking_lot::Mutex<Vec<Arc<Replica>>>,
    truncated: Notify,
    context: OnceLock<TaskContext>,
}

/// The dependencies of the tasks.
#[derive(Debug, Clone)]
pub(crate) struct TaskContext {
    /// Weak, since replicas own [`Replication`].
    pub(crate) replicas: Weak<Replicas>,
    pub(crate) replication: Weak<Replication>,
    pub(crate) client: Arc<dyn ReplicaClient>,
    pub(crate) controller: Arc<dyn ControllerChannel>,
    /// A permit for each fetcher that may append on its own thread at the same time.
    pub(crate) append_turns: Arc<Semaphore>,
    pub(crate) tasks: TaskTracker,
    /// Fetchers are started by threads outside of the runtime, which apply metadata images.
    pub(crate) runtime: Handle,
    pub(crate) failure: Arc<FatalFailure>,
    pub(crate) stopping: CancellationToken,
}

impl TaskContext {
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.failure.spawn(&self.runtime, name, self.tasks.track_future(task));
    }
}

#[derive(Debug, Default)]
struct Fetchers {
    by_id: BTreeMap<FetcherId, Arc<SharedFetcher>>,
    manager: FetcherManager,
}

/// A fetcher and the state that its tasks share.
#[derive(Debug)]
struct SharedFetcher {
    fetcher: Mutex<Fetcher>,
    /// Notified when a request may be due.
    wake: Notify,
    /// Notified when a supplementary request may be due.
    wake_supplementary: Notify,
}

impl SharedFetcher {
    fn lock(&self) -> MutexGuard<'_, Fetcher> {
        self.fetcher.lock().expect(POISONED)
    }

    fn wake(&self) {
        self.wake.notify_one();
        if self.lock().has_request_in_flight() {
            self.wake_supplementary.notify_one();
        }
    }
}

impl Default for Replication {
    fn default() -> Self {
        Self::new(&BrokerSettings::default(), 1)
    }
}

impl Replication {
    /// Without fetchers. No task runs before [`Self::start`]. [`default_lanes`] explains `fetcher_budget`.
    pub fn new(settings: &BrokerSettings, fetcher_budget: usize) -> Self {
        let bytes = |name: &str| usize::try_from(settings.number(name)).unwrap_or(0);
        Self {
            settings: simulation::adjusted(FetchSettings {
                request_bytes: bytes("replica.fetch.response.max.bytes"),
                partition_bytes: bytes("replica.fetch.max.bytes"),
                min_bytes: bytes("replica.fetch.min.bytes"),
                wait_ms: settings.number("replica.fetch.wait.max.ms"),
                backoff_ms: settings.number("replica.fetch.backoff.ms"),
                ..FetchSettings::default()
            }),
            configured_lanes: settings
                .configured_number("num.replica.fetchers")
                .map(|lanes| u8::try_from(lanes).unwrap_or(1)),
            fetcher_budget,
            fetchers: Mutex::default(),
            leader_throttle: Mutex::default(),
            alter_partitions: Mutex::default(),
            isr_change_submitted: Notify::new(),
            hand_overs: HandOvers::default(),
            read_barrier: ReadBarrier::default(),
            tiered_restarts: Arc::default(),
            truncated_replicas: parking_lot::Mutex::default(),
            truncated: Notify::new(),
            context: OnceLock::new(),
        }
    }

    /// Number of fetchers for each leader. If it rises because brokers have left, a partition keeps its fetcher until
    /// the partition itself changes.
    pub fn lanes(&self, image: &Image) -> u8 {
        self.configured_lanes.unwrap_or_else(|| default_lanes(self.fetcher_budget, image.brokers().count()))
    }

    /// Starts the tasks. Further calls have no effect.
    pub(crate) fn start(self: &Arc<Self>, context: &TaskContext) {
        let fetchers = self.fetchers();
        if self.context.set(context.clone()).is_err() {
            return;
        }
        for fetcher in fetchers.by_id.values() {
            self.spawn_fetcher(context, fetcher);
        }
        drop(fetchers);
        context.spawn("ISR changes", isr_changes::run(Arc::clone(self), context.clone()));
        context.spawn("checkpoints after truncation", checkpointing::run(Arc::clone(self), context.clone()));
        context.spawn("hand-overs", hand_overs::run(Arc::clone(self), context.clone()));
        context.spawn("read barrier", read_barrier::run(Arc::clone(self), context.clone()));
    }

    fn spawn_fetcher(&self, context: &TaskContext, fetcher: &Arc<SharedFetcher>) {
        let lane = fetcher.lock().id().lane;
        let run = |request_loop| fetching::run(self.settings, context.clone(), Arc::clone(fetcher), request_loop);
        context.spawn("replica fetcher", run(RequestLoop::Main));
        if let Lane::Ordinary(_) = lane {
            context.spawn("replica fetcher", run(RequestLoop::Supplementary));
        }
    }

    /// Assigns a partition to a fetcher, or to none ([`FetcherManager::assign`]).
    pub fn assign_fetcher(
        &self,
        key: TopicIdPartition,
        fetcher: Option<FetcherId>,
        has_new_leader_epoch: bool,
        now: MonotonicTime,
    ) {
        let mut fetchers = self.fetchers();
        let changes = fetchers.manager.assign(key, fetcher, has_new_leader_epoch);
        self.apply(&mut fetchers, changes, now);
    }

    /// Keeps the fetchers within their budget after brokers have joined the cluster.
    pub(crate) fn limit_lanes(&self, image: &Image, now: MonotonicTime) {
        let mut fetchers = self.fetchers();
        let changes = fetchers.manager.limit_lanes(self.lanes(image));
        self.apply(&mut fetchers, changes, now);
    }

    /// See [`ReplicaClient::read_replica`].
    pub(crate) async fn read_replica(
        &self,
        of: BrokerId,
        request: ReadReplicaRequest,
    ) -> Result<ReadReplicaResponse, ReplicaClientError> {
        let context = self.context.get().ok_or_else(|| ReplicaClientError("replication has not started".to_owned()))?;
        context.client.read_replica(of, request, READ_REPLICA_TIMEOUT).await
    }

    fn move_by_load(&self, load: ResponseLoad, now: MonotonicTime) {
        let mut fetchers = self.fetchers();
        let changes = fetchers.manager.move_by_load(load, now);
        self.apply(&mut fetchers, changes, now);
    }

    fn apply(&self, fetchers: &mut Fetchers, changes: Vec<FetcherChange>, now: MonotonicTime) {
        for change in changes {
            match change {
                FetcherChange::Start { id, .. } => {
                    let mut fetcher = Fetcher::new(id, self.settings, None);
                    change.apply_to(&mut fetcher, now);
                    let fetcher = Arc::new(SharedFetcher {
                        fetcher: Mutex::new(fetcher),
                        wake: Notify::new(),
                        wake_supplementary: Notify::new(),
                    });
                    fetchers.by_id.insert(id, Arc::clone(&fetcher));
                    if let Some(context) = self.context.get() {
                        self.spawn_fetcher(context, &fetcher);
                    }
                }
                // The tasks of a fetcher end when it has no partitions.
                FetcherChange::Stop(id) => {
                    fetchers.by_id.remove(&id);
                }
                _ => fetchers.update(change.fetcher(), |fetcher| change.apply_to(fetcher, now)),
            }
        }
    }

    /// Sets the rates of throttled replicas in bytes per second: of those that this broker fetches
    /// (`follower.replication.throttled.rate`), and of those that other brokers fetch from it
    /// (`leader.replication.throttled.rate`).
    pub fn set_throttles(&self, followers: Option<u64>, leaders: Option<u64>, now: MonotonicTime) {
        let mut fetchers = self.fetchers();
        let changes = fetchers.manager.set_throttle(followers);
        self.apply(&mut fetchers, changes, now);
        drop(fetchers);
        let mut throttle = self.leader_throttle();
        if throttle.as_ref().map(Throttle::bytes_per_second) != leaders {
            *throttle = leaders.map(|rate| Throttle::new(rate, now));
        }
    }

    /// Maximum size of the records for a throttled follower now: the quota of one second, or 0 while the quota is
    /// exceeded.
    pub fn available_leader_quota(&self, now: MonotonicTime) -> usize {
        let mut throttle = self.leader_throttle();
        let Some(throttle) = &mut *throttle else { return usize::MAX };
        let second = usize::try_from(throttle.bytes_per_second()).unwrap_or(usize::MAX);
        if throttle.wait_until(now).is_none() { second } else { 0 }
    }

    /// Charges records that were sent to a throttled follower.
    pub fn record_leader_bytes(&self, bytes: usize, now: MonotonicTime) {
        if let Some(throttle) = &mut *self.leader_throttle() {
            throttle.record(bytes, now);
        }
    }

    fn fetchers(&self) -> MutexGuard<'_, Fetchers> {
        self.fetchers.lock().expect(POISONED)
    }

    fn leader_throttle(&self) -> MutexGuard<'_, Option<Throttle>> {
        self.leader_throttle.lock().expect(POISONED)
    }

    fn alter_partitions(&self) -> MutexGuard<'_, AlterPartitionManager> {
        self.alter_partitions.lock().expect(POISONED)
    }
}

impl Replicator for Replication {
    fn schedule_checkpoint(&self, replica: Arc<Replica>) {
        self.truncated_replicas.lock().push(replica);
        self.truncated.notify_one();
    }

    fn submit_isr_change(&self, key: TopicIdPartition, change: IsrChange, now: MonotonicTime) {
        self.alter_partitions().submit(key, change, now);
        self.isr_change_submitted.notify_one();
    }

    fn watch_hand_over(&self, replica: &Arc<Replica>) {
        self.hand_overs.add(replica);
    }

    fn restart_fetch(&self, key: TopicIdPartition) {
        let fetchers = self.fetchers();
        if let Some(id) = fetchers.manager.fetcher(key) {
            fetchers.update(id, |fetcher| fetcher.add(key));
        }
    }

    fn resume_fetch(&self, key: TopicIdPartition) {
        let fetchers = self.fetchers();
        let fetcher = fetchers.manager.fetcher(key).and_then(|id| fetchers.by_id.get(&id));
        if let Some(fetcher) = fetcher {
            fetcher.lock().resume(key);
            fetcher.wake();
        }
    }

    fn report_corrupt_batch(&self, key: TopicIdPartition, leader: BrokerId, offset: Offset) {
        let Some(context) = self.context.get() else { return };
        let (client, stopping) = (Arc::clone(&context.client), context.stopping.clone());
        let request = ReadReplicaRequest { topic_id: key.topic.0, partition: key.partition, offset, verify_only: true };
        // The partition backs off for as long before its next fetch, so it has one such request at a time.
        let deadline = Duration::from_millis(self.settings.backoff_ms.max(0) as u64);
        context.spawn("report of a corrupt batch", async move {
            stopping.run_until_cancelled(client.read_replica(leader, request, deadline)).await;
        });
    }

    fn confirm_leadership(
        self: Arc<Self>,
        key: TopicIdPartition,
        leader_epoch: LeaderEpoch,
    ) -> oneshot::Receiver<LeadershipCheck> {
        self.add_read(key, leader_epoch)
    }
}

impl Fetchers {
    /// Changes a fetcher and wakes its tasks.
    fn update(&self, id: FetcherId, change: impl FnOnce(&mut Fetcher)) {
        if let Some(fetcher) = self.by_id.get(&id) {
            change(&mut fetcher.lock());
            fetcher.wake();
        }
    }
}

/// The time until `until`, rounded up so that it has passed afterwards.
fn time_until(until: MonotonicTime, clock: &dyn Clock) -> Duration {
    Duration::from_millis(until.millis_since(clock.monotonic()) as u64 + 1)
}

/// Sleeps for that time, or for ever.
async fn sleep_for(until: Option<Duration>) {
    match until {
        Some(time) => tokio::time::sleep(time).await,
        None => std::future::pending().await,
    }
}
