// SPDX-License-Identifier: Apache-2.0
//! Serves the fetches of followers, with the broker's own fetch sessions and watch of idle replicas.
//!
//! As in the server (`api/fetch.rs`), a request that continues a session waits for the session's change list. Any other
//! request registers a wait with each of its partitions.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Context, Waker};

use odradek_model::{Offset, TopicId, TopicIdPartition};
use odradek_partition::{
    FetchPlan, FollowerFetch, FollowerFetchError, FollowerFetchOutcome, IsrChange, LeaderFetchResponse,
    LeadershipError, Partition, PartitionEffect, PartitionView, ReadError, WaitToken, Waiting,
};
use odradek_replication::{
    FetchContext, FetchPosition, FetchSessions, PartitionFetchOutcome, PartitionRequest, ReadStatus, ReadSummary,
    RequestedPartition, Revisit, SessionHost, SessionRequest, Watcher, Watchers,
};

use super::{AcceptedFetch, Input, Output, Process, ProcessObservation};
use crate::Random;
use crate::cluster::message::{Caller, PartitionResponse, ReplicaFetch, Response};
use crate::cluster::profile::{Planted, Profile};

#[derive(Debug)]
struct SimulatedHost;

impl SessionHost for SimulatedHost {
    type Topic = TopicId;
    /// Only the requests of consumers leave one with their session.
    type Waiter = ();
    type Watch = ReplicaWatch;

    fn wake((): ()) {}
}

/// The sessions that watch a replica.
#[derive(Debug, Default)]
pub(super) struct ReplicaWatchers {
    watchers: Watchers,
    /// A dropped [`ReplicaWatch`] cannot reach its partition, so it leaves its watcher here for [`Self::publish`].
    ended: Rc<RefCell<Vec<Watcher>>>,
}

#[derive(Debug)]
struct ReplicaWatch {
    watcher: Watcher,
    ended: Rc<RefCell<Vec<Watcher>>>,
}

impl Drop for ReplicaWatch {
    fn drop(&mut self) {
        self.ended.borrow_mut().push(self.watcher.clone());
    }
}

impl ReplicaWatchers {
    pub(super) fn new(planted: Option<Planted>) -> Self {
        let mut new = Self::default();
        if let Some(Planted::Replication(bug)) = planted {
            new.watchers.plant(bug);
        }
        new
    }

    /// Reports the partition's changes to the sessions. A broker does this whenever it unlocks the partition.
    pub(super) fn publish(&self, partition: &mut Partition) {
        for watcher in self.ended.take() {
            self.watchers.remove(partition, &watcher);
        }
        self.watchers.publish(partition);
    }
}

/// The sessions of the followers, and their requests that wait.
#[derive(Debug)]
pub(super) struct ReplicaFetches {
    sessions: FetchSessions<SimulatedHost>,
    /// By operation.
    waiting: BTreeMap<u64, ServedFetch>,
}

impl ReplicaFetches {
    pub(super) fn new(seed: u64, profile: &Profile) -> Self {
        let sessions = new_sessions(&mut Random::new(seed ^ 0x5e55), profile.lag_ms, profile.planted);
        Self { sessions, waiting: BTreeMap::new() }
    }
}

/// Some caches are so small that followers have to fetch without a session.
fn new_sessions(random: &mut Random, lag_ms: i64, planted: Option<Planted>) -> FetchSessions<SimulatedHost> {
    let mut sessions = FetchSessions::new(if random.per_mille(150) { 1 } else { 1_000 }, lag_ms);
    if let Some(Planted::Replication(bug)) = planted {
        sessions.plant(bug);
    }
    sessions
}

/// A follower's request that has no response yet.
#[derive(Debug)]
struct ServedFetch {
    caller: Caller,
    fetch: ReplicaFetch,
    session: FetchContext<SimulatedHost>,
    /// The partitions that the session has selected.
    partitions: Vec<RequestedPartition<TopicId>>,
    tokens: Vec<(TopicIdPartition, WaitToken)>,
    until: u64,
}

/// The response for one partition, and the view that it was read from.
type PartitionRead = (PartitionResponse, Option<PartitionView>);

fn key_of(requested: &RequestedPartition<TopicId>) -> TopicIdPartition {
    TopicIdPartition { topic: requested.topic, partition: requested.partition }
}

fn position_of(plan: &FetchPlan) -> FetchPosition {
    let FetchPlan { fetch_offset, leader_epoch, log_start_offset, .. } = *plan;
    let last_fetched_epoch = plan.last_fetched_epoch.unwrap_or(-1);
    FetchPosition { fetch_offset, max_bytes: i32::MAX, leader_epoch, last_fetched_epoch, log_start_offset }
}

fn summary_of((response, _): &PartitionRead) -> ReadSummary {
    let (status, high_watermark, log_start_offset) = match response {
        Ok(LeaderFetchResponse::Records { records, high_watermark, log_start_offset }) => {
            let status = if records.is_empty() { ReadStatus::Empty } else { ReadStatus::Records };
            (status, *high_watermark, *log_start_offset)
        }
        Ok(LeaderFetchResponse::Diverging { .. }) => (ReadStatus::Diverging, -1, -1),
        Ok(LeaderFetchResponse::OutOfRange | LeaderFetchResponse::Fenced) | Err(_) => (ReadStatus::Failed, -1, -1),
    };
    ReadSummary { status, high_watermark, log_start_offset }
}

fn read_records(view: &PartitionView, offset: Offset, max_bytes: usize, is_first: bool) -> PartitionResponse {
    match view.read_for_follower(offset, max_bytes, is_first) {
        Ok(fetched) => Ok(LeaderFetchResponse::Records {
            records: fetched.records,
            high_watermark: fetched.high_watermark,
            log_start_offset: fetched.log_start_offset,
        }),
        Err(ReadError::Log(odradek_log::ReadError::OffsetOutOfRange { .. })) => Ok(LeaderFetchResponse::OutOfRange),
        Err(_) => Err(PartitionFetchOutcome::Failed { bytes: 0 }),
    }
}

impl Process {
    pub(super) fn handle_replica_fetch(&mut self, caller: Caller, fetch: ReplicaFetch) {
        let (sent, now) = (&fetch.request, self.monotonic());
        let request = SessionRequest { session: sent.session, by_id: true, follower_epoch: Some(fetch.broker_epoch) };
        let named = sent.named.iter().map(|asked| (asked.key.topic, [(asked.key.partition, position_of(&asked.plan))]));
        let forgotten = sent.forgotten.iter().map(|key| (key.topic, key.partition));
        let (partitions, session) = match self.replica_fetches.sessions.begin(request, named, forgotten, now) {
            Ok(started) => started,
            Err(error) => return self.respond(caller.0, caller.1, Response::ReplicaFetch(Err(error), Vec::new())),
        };
        self.observe_caught_up(&fetch);
        let (operation, wait_ms) = (self.number(), sent.wait_ms.max(0) as u64);
        let served = ServedFetch { caller, fetch, session, partitions, tokens: Vec::new(), until: self.now + wait_ms };
        self.serve_replica_fetch(operation, served, true);
        if self.replica_fetches.waiting.contains_key(&operation) {
            self.out.push(Output::After(wait_ms, Input::OperationExpired(operation)));
        }
    }

    pub(super) fn evict_fetch_sessions(&mut self) {
        self.replica_fetches.sessions = new_sessions(&mut self.random, self.lag_ms as i64, self.planted);
    }

    /// Publishes the changes of all replicas, and wakes the requests that they concern; returns false if there are none.
    pub(super) fn publish_changes(&mut self) -> bool {
        for replica in self.replicas.values_mut() {
            replica.watchers.publish(&mut replica.partition);
        }
        let (context, before) = (Context::from_waker(Waker::noop()), self.woken.len());
        for (operation, served) in &self.replica_fetches.waiting {
            if served.session.changes().is_some_and(|changes| changes.poll_urgent(&context).is_ready()) {
                self.woken.push_back(*operation);
            }
        }
        self.woken.len() > before
    }

    /// Reads the partitions of a waiting request again, along with the ones that have changed.
    pub(super) fn resume_replica_fetch(&mut self, operation: u64) {
        let Some(mut served) = self.replica_fetches.waiting.remove(&operation) else { return };
        for (key, token) in std::mem::take(&mut served.tokens) {
            self.cancel_wait(key, token);
        }
        let changed = served.session.take_changed(served.partitions.iter().map(|requested| requested.slot));
        served.partitions.extend(changed);
        self.serve_replica_fetch(operation, served, false);
    }

    /// `is_first` is true for a new request: the follower's state in it counts once.
    fn serve_replica_fetch(&mut self, operation: u64, mut served: ServedFetch, is_first: bool) {
        let read = self.read_for_follower(&served, is_first);
        let is_complete = |read: &PartitionRead| {
            summary_of(read).status != ReadStatus::Empty || read.1.as_ref().is_some_and(PartitionView::awaits_log_start)
        };
        if read.iter().any(is_complete) || self.now >= served.until {
            return self.respond_to_follower(&served, read);
        }
        for (requested, (_, view)) in served.partitions.iter().zip(&read).filter(|_| !served.session.is_watched()) {
            let (key, position, token) = (key_of(requested), requested.position, self.new_token(operation));
            served.tokens.push((key, token));
            let follower_log = position.log_start_offset..position.fetch_offset;
            let waiting = self.replicas.get_mut(&key).zip(view.as_ref()).map(|(replica, view)| {
                replica.partition.wait_follower_fetch(token, follower_log, view.log_end_offset())
            });
            if !matches!(waiting, Some(Ok(Waiting::Registered))) {
                served.until = self.now;
                self.woken.push_back(operation);
            }
        }
        self.replica_fetches.waiting.insert(operation, served);
    }

    fn read_for_follower(&mut self, served: &ServedFetch, is_first: bool) -> Vec<PartitionRead> {
        let (fetch, mut total) = (&served.fetch, 0);
        let read = |requested: &RequestedPartition<TopicId>| {
            let (key, request) =
                (key_of(requested), requested.position.to_follower_fetch(fetch.from, fetch.broker_epoch));
            let Some(replica) = self.replicas.get_mut(&key) else {
                return (Err(PartitionFetchOutcome::NotServed), None);
            };
            replica.watchers.publish(&mut replica.partition);
            let ReplicaWatchers { watchers, ended } = &replica.watchers;
            let register = |watcher: Watcher| {
                watchers.add(&replica.partition, watcher.clone());
                ReplicaWatch { watcher, ended: Rc::clone(ended) }
            };
            let is_current = |watch: &ReplicaWatch| Rc::ptr_eq(&watch.ended, ended);
            served.session.with_watch(|watch| watch.add(requested.slot, fetch.from, is_current, register));
            let fetched =
                if is_first { self.record_fetch(key, request) } else { replica.partition.follower_view(&request) };
            let response = match fetched {
                Ok(FollowerFetchOutcome::Read(view)) => {
                    let max_bytes = self.response_bytes.min(fetch.request.request_bytes.saturating_sub(total));
                    let response = read_records(&view, request.fetch_offset, max_bytes, total == 0);
                    if let Ok(LeaderFetchResponse::Records { records, .. }) = &response {
                        total += records.len();
                    }
                    return (response, Some(view));
                }
                Ok(FollowerFetchOutcome::Diverging { epoch, end_offset }) => {
                    Ok(LeaderFetchResponse::Diverging { epoch, end_offset })
                }
                Err(FollowerFetchError::OffsetOutOfRange { .. }) => Ok(LeaderFetchResponse::OutOfRange),
                Err(FollowerFetchError::Leadership(LeadershipError::Fenced { .. })) => Ok(LeaderFetchResponse::Fenced),
                Err(_) => Err(PartitionFetchOutcome::NotServed),
            };
            (response, None)
        };
        served.partitions.iter().map(read).collect()
    }

    fn respond_to_follower(&mut self, served: &ServedFetch, read: Vec<PartitionRead>) {
        let ServedFetch { caller: (to, call), fetch, session, partitions, .. } = served;
        for (requested, (_, view)) in partitions.iter().zip(&read) {
            if let Some(when) =
                view.as_ref().and_then(|view| Revisit::after_read(view, requested.position.fetch_offset))
            {
                session.with_watch(|watch| watch.revisit(requested.slot, when));
            }
        }
        let (summaries, now) = (partitions.iter().zip(read.iter().map(summary_of)), self.monotonic());
        let outcome = self.replica_fetches.sessions.end(session, summaries, now, || self.random.number());
        let mut responses = Vec::new();
        let all = partitions.iter().zip(read).enumerate();
        for (_, (requested, (response, _))) in all.filter(|(place, _)| outcome.included.contains(*place)) {
            let is_same = |asked: &&PartitionRequest<FetchPlan>| {
                asked.key == key_of(requested) && position_of(&asked.plan) == requested.position
            };
            let Some(asked) = fetch.partitions.iter().find(is_same) else {
                return self
                    .out
                    .push(Output::Observed(ProcessObservation::UnrequestedRead(format!("{requested:?}, {fetch:?}"))));
            };
            responses.push((*asked, response));
        }
        self.respond(*to, *call, Response::ReplicaFetch(outcome.error.map_or(Ok(outcome.session_id), Err), responses));
    }

    // === observations for the checkers ===

    /// Lets the partition record the follower's progress.
    fn record_fetch(
        &mut self,
        key: TopicIdPartition,
        fetch: FollowerFetch,
    ) -> Result<FollowerFetchOutcome, FollowerFetchError> {
        let now = self.monotonic();
        let partition = &mut self.replicas.get_mut(&key).expect("the caller has found the replica").partition;
        let before = partition.high_watermark();
        let (fetched, effects) = partition.follower_fetch(&fetch, now)?;
        if let (FollowerFetchOutcome::Read(_), Some(leadership)) = (&fetched, partition.leadership()) {
            let high_watermark = partition.high_watermark();
            let committed = (high_watermark > before).then(|| (high_watermark, leadership.in_sync.clone()));
            let proposed = effects.iter().find_map(|effect| match effect {
                PartitionEffect::ProposeIsr(change) => Some(change.clone()),
                _ => None,
            });
            let accepted = AcceptedFetch { key, fetch, leader_epoch: leadership.leader_epoch, committed, proposed };
            self.out.push(Output::Observed(ProcessObservation::FetchAccepted(accepted)));
        }
        self.apply_effects(key, effects);
        Ok(fetched)
    }

    /// Reports the partitions whose log end the follower has reached, whether or not the session selects them.
    fn observe_caught_up(&mut self, fetch: &ReplicaFetch) {
        for PartitionRequest { key, plan } in &fetch.partitions {
            let request = position_of(plan).to_follower_fetch(fetch.from, fetch.broker_epoch);
            if let Some(partition) = self.replicas.get(key).map(|replica| &replica.partition)
                && partition.log_end_offset() == plan.fetch_offset
                && matches!(partition.follower_view(&request), Ok(FollowerFetchOutcome::Read(_)))
            {
                let until = self.now + self.lag_ms;
                self.out.push(Output::Observed(ProcessObservation::CaughtUp { key: *key, fetch: request, until }));
            }
        }
    }

    /// Reports the followers that a leader decides to remove from the ISR.
    pub(super) fn observe_shrink(&mut self, key: TopicIdPartition, change: &IsrChange) {
        let Some(leadership) = self.replicas.get(&key).and_then(|replica| replica.partition.leadership()) else {
            return;
        };
        let mut leaving = leadership.in_sync.clone();
        leaving.retain(|broker| change.in_sync.iter().all(|member| member.broker != *broker));
        if !leaving.is_empty() {
            let (epochs, at) = ((change.leader_epoch, change.partition_epoch), self.now);
            self.out.push(Output::Observed(ProcessObservation::IsrShrinks { key, epochs, leaving, at }));
        }
    }
}
