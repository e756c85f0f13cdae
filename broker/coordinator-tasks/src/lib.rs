// SPDX-License-Identifier: Apache-2.0
//! Runs this broker's group, transaction and share coordinators, by connecting the state machines of
//! [`odradek_coordinator`] to tokio and to the broker's replicas.
//!
//! A `Coordinators` value manages the coordinators of one kind: one for each partition of their internal topic that
//! this broker leads. That partition is the coordinator's log, which the code calls its *journal*. The server passes
//! requests to these types:
//!
//! - [`GroupCoordinators`] serves groups, and [`OffsetRead`] reads their committed offsets.
//! - `TransactionCoordinators` serves transactions.
//! - `ShareCoordinators` serves the stored state of share partitions.
//!
//! Start reading at `Coordinators` in this file, and then `leadership.rs`.
//!
//! Must not depend on the wire protocol.
mod any_kind;
mod commits;
mod group_jobs;
mod group_statistics;
mod groups;
mod leadership;
mod load_times;
mod metadata;
mod offset_read;
mod share_state;
mod transactions;

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use odradek_coordinator::{AppendToken, ClusterMetadata, Coordinator, CoordinatorMachine, Output, journal_partition};
use odradek_metadata::Image;
use odradek_model::{Account, BrokerId, CoordinatorKind, LeaderEpoch, MonotonicTime, TopicId};
use odradek_partition::Acks;
use odradek_platform::clock::Clock;
use odradek_platform::simulation;
use odradek_replication_tasks::{PendingAppend, Replica};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

pub use self::any_kind::AnyCoordinators;
pub use self::group_jobs::GroupJobs;
pub use self::group_statistics::JournalGroups;
pub use self::groups::{GroupCoordinators, GroupResponseFuture, group_settings};
pub use self::leadership::LoadMode;
use self::load_times::LoadTimes;
pub use self::metadata::MetadataChange;
pub use self::offset_read::{BarrierRead, LeadershipUnconfirmed, OffsetRead};
pub use self::share_state::ShareCoordinators;
pub use self::transactions::{TransactionCoordinators, transaction_settings};

/// Maximum sleep of the timer task, which is also woken for earlier deadlines.
const LONGEST_SLEEP: Duration = Duration::from_mins(1);

/// What a kind of coordinator asks for, and the leader epoch of the coordinator.
pub type Action<M> = (<M as CoordinatorMachine>::Action, LeaderEpoch);

/// The coordinators of one kind.
#[derive(Debug)]
pub struct Coordinators<M: CoordinatorMachine> {
    settings: M::Settings,
    /// What only this kind of coordinator asks for. Bounded by the machines, which ask once for each change of a key.
    actions: mpsc::UnboundedSender<Action<M>>,
    clock: Arc<dyn Clock>,
    runtime: Handle,
    /// By partition of the topic; empty if the topic does not exist. `None` if another broker leads the partition or its
    /// journal is damaged.
    partitions: RwLock<Vec<Option<Arc<HostedCoordinator<M>>>>>,
    /// See [`Self::set_metadata`]. All coordinators share it, so they keep at most one old image in memory.
    metadata: Mutex<Option<Arc<dyn ClusterMetadata>>>,
    /// The next wake-up of the timer task, a [`MonotonicTime`].
    next_wakeup: AtomicI64,
    wakeup_changed: Notify,
    load_times: LoadTimes,
}

/// A coordinator and its journal.
#[derive(Debug)]
struct HostedCoordinator<M: CoordinatorMachine> {
    replica: Arc<Replica>,
    /// How many coordinators before this one have failed to read the journal in this leader epoch.
    failed_loads: u32,
    /// The standard library's lock, because [`Self::lock`] has to notice a panic of an earlier holder.
    state: std::sync::Mutex<State<M>>,
}

#[derive(Debug)]
struct State<M: CoordinatorMachine> {
    coordinator: Coordinator<M, oneshot::Sender<M::Response>>,
    /// Whether appends have their place in the journal, but are not written: [`StateGuard`] does that.
    must_write: bool,
    /// Appends that are not committed, in their order. Bounded by the coordinator.
    uncommitted: VecDeque<(AppendToken, PendingAppend)>,
    /// Whether a task waits for them.
    awaits_commits: bool,
    /// When a new coordinator reads the journal, after this one has failed to.
    retry_load_at: Option<MonotonicTime>,
}

/// The coordinator of a key, according to an image.
pub fn leader_of(image: &Image, kind: CoordinatorKind, key: &str) -> Option<BrokerId> {
    let topic = image.topic(kind.topic())?;
    let partition = journal_partition(key, i32::try_from(topic.partitions.len()).ok()?);
    topic.partitions.get(partition as usize)?.leader
}

impl<M: CoordinatorMachine> Coordinators<M> {
    /// Creates the coordinators; there are none before [`Self::apply_leadership`]. The caller carries out the actions.
    pub fn new(
        settings: M::Settings,
        clock: Arc<dyn Clock>,
        runtime: Handle,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<Action<M>>) {
        let (actions, receiver) = mpsc::unbounded_channel();
        let coordinators = Self {
            settings: simulation::adjusted(settings),
            actions,
            clock,
            runtime,
            partitions: RwLock::default(),
            metadata: Mutex::default(),
            next_wakeup: AtomicI64::new(i64::MAX),
            wakeup_changed: Notify::new(),
            load_times: LoadTimes::default(),
        };
        (Arc::new(coordinators), receiver)
    }

    /// Starts a request about a group or another key. The response is missing if the coordinator is unloaded meanwhile.
    /// `None` if this broker is not the coordinator.
    fn request(
        self: &Arc<Self>,
        account: &Account,
        key: &str,
        request: M::Request,
    ) -> Option<oneshot::Receiver<M::Response>> {
        let hosted = self.coordinator_of(key)?;
        Some(self.request_to(&hosted, account, request))
    }

    fn request_to(
        self: &Arc<Self>,
        hosted: &Arc<HostedCoordinator<M>>,
        account: &Account,
        request: M::Request,
    ) -> oneshot::Receiver<M::Response> {
        let (sender, response) = oneshot::channel();
        let mut state = self.lock(hosted);
        state.coordinator.handle_for(account, request, sender, self.clock.monotonic(), self.clock.now_ms());
        self.carry_out(hosted, &mut state);
        response
    }

    fn coordinator_of(&self, key: &str) -> Option<Arc<HostedCoordinator<M>>> {
        let partitions = self.partitions.read();
        let count = i32::try_from(partitions.len()).ok().filter(|count| *count > 0)?;
        partitions[journal_partition(key, count) as usize].clone()
    }

    /// The leader epoch in which this broker coordinates a group or another key, as far as it knows.
    pub fn leader_epoch_of(&self, key: &str) -> Option<LeaderEpoch> {
        Some(self.coordinator_of(key)?.leader_epoch())
    }

    fn coordinator_with(&self, journal: i32) -> Option<Arc<HostedCoordinator<M>>> {
        let partitions = self.partitions.read();
        partitions.get(usize::try_from(journal).ok()?)?.clone()
    }

    /// Unloads the coordinators whose journal is in the topic with this id. As in Kafka, clients may delete an internal
    /// topic. The next FindCoordinator request creates it again.
    fn unload_topic(self: &Arc<Self>, id: TopicId) {
        let unloaded = {
            let mut partitions = self.partitions.write();
            let is_recreated = partitions.iter().flatten().any(|hosted| hosted.replica.topic_id != id);
            if is_recreated { Vec::new() } else { std::mem::take(&mut *partitions) }
        };
        for hosted in unloaded.iter().flatten() {
            self.unload_one(hosted);
        }
    }

    /// Unloads all coordinators and fails their waiting requests, because the broker is stopping.
    pub fn unload(self: &Arc<Self>) {
        let unloaded: Vec<_> = {
            let mut partitions = self.partitions.write();
            partitions.iter_mut().filter_map(Option::take).collect()
        };
        for hosted in unloaded {
            self.unload_one(&hosted);
        }
    }

    fn unload_one(self: &Arc<Self>, hosted: &Arc<HostedCoordinator<M>>) {
        let mut state = self.lock(hosted);
        state.coordinator.unload();
        self.carry_out(hosted, &mut state);
    }

    /// Runs the coordinators' timers until `stopping`, and replaces those that have panicked or failed to load. Sleeps until
    /// the next deadline.
    pub async fn run_timers(self: &Arc<Self>, stopping: CancellationToken) {
        loop {
            let (now, wall_ms) = (self.clock.monotonic(), self.clock.now_ms());
            let mut next = MonotonicTime(i64::MAX);
            self.next_wakeup.store(next.0, Ordering::SeqCst);
            for hosted in self.all() {
                let mut state = self.lock(&hosted);
                if state.coordinator.next_deadline().is_some_and(|deadline| deadline <= now) {
                    state.coordinator.tick(now, wall_ms);
                    self.carry_out(&hosted, &mut state);
                }
                if state.coordinator.has_panicked() || state.retry_load_at.is_some_and(|at| at <= now) {
                    drop(state);
                    self.replace(&hosted);
                    continue;
                }
                next = next.min(state.coordinator.next_deadline().or(state.retry_load_at).unwrap_or(next));
            }
            self.next_wakeup.fetch_min(next.0, Ordering::SeqCst);
            let sleep = Duration::from_millis(next.millis_since(now).max(1) as u64).min(LONGEST_SLEEP);
            tokio::select! {
                biased;
                () = stopping.cancelled() => return,
                () = tokio::time::sleep(sleep) => {}
                () = self.wakeup_changed.notified() => {}
            }
        }
    }

    /// How long it took to read a journal since the start of the broker: the longest and the average time in
    /// milliseconds.
    pub fn load_times_ms(&self) -> (i64, i64) {
        self.load_times.max_and_average()
    }

    fn all(&self) -> Vec<Arc<HostedCoordinator<M>>> {
        self.partitions.read().iter().flatten().cloned().collect()
    }

    /// Carries out what the coordinator wants, in order.
    fn carry_out(&self, hosted: &HostedCoordinator<M>, state: &mut State<M>) {
        while let Some(output) = state.coordinator.next_output() {
            match output {
                // Fails if the client has disconnected.
                Output::Reply(sender, response) => _ = sender.send(response),
                Output::Act(action, leader_epoch) => _ = self.actions.send((action, leader_epoch)),
                Output::Append { token, batch, leader_epoch } => {
                    state.must_write = true;
                    let (now_ms, bytes) = (self.clock.now_ms(), batch.size_bytes());
                    match hosted.replica.enqueue(batch, Acks::All, Some(leader_epoch), now_ms) {
                        Ok(pending) => {
                            hosted.replica.count_write(bytes);
                            state.uncommitted.push_back((token, pending));
                        }
                        Err(error) => {
                            let error = commits::append_error(&hosted.replica, &error);
                            state.coordinator.appended(token, Err(error), self.clock.monotonic(), now_ms);
                        }
                    }
                }
            }
        }
        if state.coordinator.has_panicked() {
            self.wakeup_changed.notify_one();
        }
        if let Some(deadline) = state.coordinator.next_deadline()
            && deadline.0 < self.next_wakeup.load(Ordering::SeqCst)
        {
            self.next_wakeup.fetch_min(deadline.0, Ordering::SeqCst);
            self.wakeup_changed.notify_one();
        }
    }

    /// Locks the state for calls that may append.
    fn lock<'a>(self: &'a Arc<Self>, hosted: &'a Arc<HostedCoordinator<M>>) -> StateGuard<'a, M> {
        StateGuard { coordinators: self, hosted, state: Some(hosted.lock()) }
    }
}

/// The locked state of a coordinator. The appends that were queued under the lock are written after it is released, so
/// that a slow disk does not hold up the threads that serve its other clients.
struct StateGuard<'a, M: CoordinatorMachine> {
    coordinators: &'a Arc<Coordinators<M>>,
    hosted: &'a Arc<HostedCoordinator<M>>,
    /// `None` only while it is dropped.
    state: Option<MutexGuard<'a, State<M>>>,
}

impl<M: CoordinatorMachine> Deref for StateGuard<'_, M> {
    type Target = State<M>;

    fn deref(&self) -> &State<M> {
        self.state.as_ref().expect("set until the guard is dropped")
    }
}

impl<M: CoordinatorMachine> DerefMut for StateGuard<'_, M> {
    fn deref_mut(&mut self) -> &mut State<M> {
        self.state.as_mut().expect("set until the guard is dropped")
    }
}

impl<M: CoordinatorMachine> Drop for StateGuard<'_, M> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // [`Coordinators::run_timers`] replaces the coordinator.
            self.coordinators.wakeup_changed.notify_one();
            return;
        }
        let must_write = std::mem::take(&mut self.must_write);
        self.state = None;
        if must_write {
            self.hosted.replica.write_queued();
            self.coordinators.report_commits(self.hosted);
        }
    }
}

impl<M: CoordinatorMachine> HostedCoordinator<M> {
    /// A panic under the lock may leave an inconsistent state, so the coordinator is replaced.
    fn lock(&self) -> MutexGuard<'_, State<M>> {
        self.state.lock().unwrap_or_else(|poisoned| {
            let mut state = poisoned.into_inner();
            state.coordinator.abandon();
            state.uncommitted.clear();
            self.state.clear_poison();
            state
        })
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        self.lock().coordinator.leader_epoch()
    }
}
