// SPDX-License-Identifier: Apache-2.0
//! The fetchers of this broker's followers, driven as in `broker/replication-tasks/src/replication/fetching.rs`.

use std::collections::BTreeSet;

use odradek_model::{MonotonicTime, TopicIdPartition};
use odradek_partition::{CompletedResponse, FetchPlan, FollowError, FollowerStep, LeaderFetchResponse, RequestNumber};
use odradek_replication::{
    FetchSettings, Fetcher, FetcherChange, FetcherId, FetcherRequest, FetcherStep, PartitionFetchOutcome,
    PartitionRequest, ResponseLoad, Throttle,
};

use super::Process;
use super::control::Purpose;
use super::log_jobs::LogJob;
use crate::cluster::message::{CallId, ReplicaFetch, Request, Response};
use crate::cluster::profile::{Emphasis, Planted, Profile};

/// `num.replica.fetchers`.
pub(super) const FETCHERS_PER_LEADER: u8 = 1;
/// The timeout of a request, besides the time that the leader may wait. The server has 30 s; with less, more
/// happens in a run.
const TIMEOUT_MS: u64 = 4_000;

/// The settings of all fetchers. The largest response takes several timeouts on a slow link.
pub(super) fn settings(profile: &Profile) -> FetchSettings {
    let defaults = FetchSettings::default();
    // Such a fetcher takes no response for slow.
    let timeout_ms = if profile.planted == Some(Planted::SlowFetchesRepeated) { i64::MAX } else { TIMEOUT_MS as i64 };
    let request_bytes = if profile.emphasis == Emphasis::Links { 32 << 10 } else { defaults.request_bytes };
    FetchSettings { request_bytes, timeout_ms, ..defaults }
}

/// A request of a fetcher.
#[derive(Clone, Debug)]
pub(super) struct LeaderCall {
    id: FetcherId,
    slot: Slot,
    partitions: Vec<(TopicIdPartition, RequestNumber)>,
}

/// A fetcher has at most one request of each kind in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Slot {
    All,
    Supplementary,
}

#[derive(Debug)]
pub(super) struct RunningFetcher {
    fetcher: Fetcher,
    /// By slot.
    calls: [BTreeSet<CallId>; 2],
    /// When there may be a request to send, by slot.
    due: [Option<MonotonicTime>; 2],
}

impl RunningFetcher {
    pub(super) fn wake_at(&self) -> Option<u64> {
        let due = |slot: usize| self.due[slot].filter(|_| self.calls[slot].is_empty());
        due(0).into_iter().chain(due(1)).map(|due| due.0.max(0) as u64).min()
    }

    fn wake(&mut self, now: MonotonicTime) {
        self.due = [Some(now); 2];
    }
}

impl Process {
    /// Assigns a partition to a fetcher, or to none, after its replica has applied the metadata.
    pub(super) fn assign_fetcher(
        &mut self,
        key: TopicIdPartition,
        fetcher: Option<FetcherId>,
        has_new_leader_epoch: bool,
    ) {
        let changes = self.fetcher_manager.assign(key, fetcher, has_new_leader_epoch);
        self.change_fetchers(changes);
    }

    fn change_fetchers(&mut self, changes: Vec<FetcherChange>) {
        let now = self.monotonic();
        for change in changes {
            let (FetcherChange::Start { id, .. }
            | FetcherChange::Add { id, .. }
            | FetcherChange::Remove { id, .. }
            | FetcherChange::Throttle { id, .. }
            | FetcherChange::ExpectMoves(id)
            | FetcherChange::Stop(id)) = change;
            if let FetcherChange::Start { rate, .. } = change {
                let fetcher = Fetcher::new(id, self.fetch_settings, rate.map(|rate| Throttle::new(rate, now)));
                let calls = [BTreeSet::new(), BTreeSet::new()];
                self.fetchers.insert(id, RunningFetcher { fetcher, calls, due: [None, None] });
            }
            let Some(running) = self.fetchers.get_mut(&id) else { continue };
            match change {
                FetcherChange::Start { key, .. } | FetcherChange::Add { key, .. } => running.fetcher.add(key),
                FetcherChange::Remove { key, .. } => running.fetcher.remove(key),
                FetcherChange::Throttle { rate, .. } => running.fetcher.set_throttle(rate, now),
                FetcherChange::ExpectMoves(_) => running.fetcher.expect_moves(),
                FetcherChange::Stop(_) => {
                    self.fetchers.remove(&id);
                    continue;
                }
            }
            running.wake(now);
        }
    }

    /// Fetches a partition again that waited for the disk.
    pub(super) fn resume_fetching(&mut self, key: TopicIdPartition) {
        let now = self.monotonic();
        if let Some(running) = self.fetcher_manager.fetcher(key).and_then(|id| self.fetchers.get_mut(&id)) {
            running.fetcher.resume(key);
            running.wake(now);
        }
    }

    /// Asks a replica for its next step again, after a repair has stopped or resumed its fetching.
    pub(super) fn restart_fetching(&mut self, key: TopicIdPartition) {
        let id = self.fetcher_manager.fetcher(key);
        self.change_fetchers(id.map(|id| FetcherChange::Add { id, key }).into_iter().collect());
    }

    /// Sends the requests that are due; returns false if there were none.
    pub(super) fn send_fetches(&mut self) -> bool {
        let now = self.monotonic();
        let mut has_sent = false;
        let is_due = |running: &RunningFetcher| running.wake_at().is_some_and(|at| at <= self.now);
        let ids: Vec<_> = self.fetchers.iter().filter(|(_, running)| is_due(running)).map(|(id, _)| *id).collect();
        for id in ids {
            for slot in [Slot::All, Slot::Supplementary] {
                let Some(running) = self.fetchers.get_mut(&id) else { continue };
                let index = slot as usize;
                if !running.calls[index].is_empty() || running.due[index].is_none_or(|due| due > now) {
                    continue;
                }
                let replicas = &mut self.replicas;
                let step = |key| match replicas.get_mut(&key) {
                    Some(replica) => replica.next_step(),
                    None => FollowerStep::Nothing,
                };
                let next = match slot {
                    Slot::All => running.fetcher.next_request(now, step),
                    Slot::Supplementary => running.fetcher.next_supplementary_request(now, step),
                };
                running.due[index] = None;
                match next {
                    FetcherStep::Wait(until) => running.due[index] = until,
                    // There are no fetch sessions here: each request names all its partitions.
                    FetcherStep::Send { offsets, fetch } => {
                        has_sent = true;
                        let mut calls = BTreeSet::new();
                        if !offsets.is_empty() {
                            let partitions = offsets.iter().map(|asked| (asked.key, asked.plan.number)).collect();
                            let (request, call) =
                                (Request::LeaderOffsets(offsets), LeaderCall { id, slot, partitions });
                            calls.insert(self.call(id.leader, request, Purpose::Leader(call), TIMEOUT_MS));
                        }
                        if let Some(FetcherRequest { named, wait_ms, request_bytes, .. }) = fetch {
                            let broker_epoch = self.applied.broker(self.id).map_or(-1, |own| own.epoch);
                            let partitions = named.iter().map(|asked| (asked.key, asked.plan.number)).collect();
                            let call = LeaderCall { id, slot, partitions };
                            let (from, partitions) = (self.id, named);
                            let fetch = ReplicaFetch { from, broker_epoch, wait_ms, request_bytes, partitions };
                            let (request, timeout_ms) =
                                (Request::ReplicaFetch(fetch), TIMEOUT_MS + wait_ms.max(0) as u64);
                            calls.insert(self.call(id.leader, request, Purpose::Leader(call), timeout_ms));
                        }
                        if let Some(running) = self.fetchers.get_mut(&id) {
                            running.calls[index] = calls;
                        }
                    }
                }
            }
        }
        has_sent
    }

    fn end_call(&mut self, call: CallId, LeaderCall { id, slot, .. }: &LeaderCall) {
        let now = self.monotonic();
        if let Some(running) = self.fetchers.get_mut(id) {
            running.calls[*slot as usize].remove(&call);
            running.due[*slot as usize] = Some(now);
        }
    }

    /// `sent` is `None` for a late response, whose call has failed before.
    pub(super) fn handle_leader_response(&mut self, call: CallId, sent: Option<LeaderCall>, response: Response) {
        let id = sent.as_ref().map(|sent| sent.id);
        match response {
            Response::ReplicaFetch(partitions) => {
                let mut outcomes = Vec::new();
                for (PartitionRequest { key, plan }, response) in partitions {
                    let outcome = match response {
                        Some(response) => self.apply_fetch_response(key, &plan, response),
                        None => PartitionFetchOutcome::Failed { bytes: 0 },
                    };
                    self.complete_request(id, key, plan.number, outcome);
                    outcomes.push((key, outcome));
                }
                if let Some(sent) = sent.as_ref().filter(|sent| sent.slot == Slot::All)
                    && let Some(load) = ResponseLoad::new(sent.id, &self.fetch_settings, outcomes.into_iter())
                {
                    let now = self.monotonic();
                    let changes = self.fetcher_manager.move_by_load(load, now);
                    self.change_fetchers(changes);
                }
            }
            Response::LeaderOffsets(partitions) => {
                for (PartitionRequest { key, plan }, offsets) in partitions {
                    let wall_ms = self.wall_ms();
                    let mut outcome = PartitionFetchOutcome::Failed { bytes: 0 };
                    self.finish_job(key);
                    if let Some((offsets, replica)) = offsets.zip(self.replicas.get_mut(&key)) {
                        let started = replica.partition.start_offsets_response(&plan, offsets);
                        let result = started.and_then(|job| match job {
                            Some(job) => self.complete_response(key, job.run(wall_ms)),
                            None => Ok(()),
                        });
                        if result.is_ok() {
                            outcome = PartitionFetchOutcome::Applied { bytes: 0 };
                        }
                    }
                    self.complete_request(id, key, plan.number, outcome);
                }
            }
            _ => {}
        }
        if let Some(sent) = sent {
            self.end_call(call, &sent);
        }
    }

    fn complete_request(
        &mut self,
        id: Option<FetcherId>,
        key: TopicIdPartition,
        number: RequestNumber,
        outcome: PartitionFetchOutcome,
    ) {
        let now = self.monotonic();
        if let Some(running) = id.and_then(|id| self.fetchers.get_mut(&id)) {
            running.fetcher.complete_request(key, number, outcome, now);
        }
    }

    fn apply_fetch_response(
        &mut self,
        key: TopicIdPartition,
        plan: &FetchPlan,
        response: LeaderFetchResponse,
    ) -> PartitionFetchOutcome {
        let wall_ms = self.wall_ms();
        let bytes = if let LeaderFetchResponse::Records { records, .. } = &response { records.len() } else { 0 };
        self.finish_job(key);
        let Some(replica) = self.replicas.get_mut(&key) else { return PartitionFetchOutcome::Failed { bytes } };
        let result = match replica.partition.start_fetch_response(plan, response) {
            // A slow write continues, and then resumes the partition.
            Ok(Some(job)) if self.is_slow_job(key) => {
                if let Some(replica) = self.replicas.get_mut(&key) {
                    replica.job = Some(LogJob::Response(job));
                }
                Ok(())
            }
            Ok(Some(job)) => self.complete_response(key, job.run(wall_ms)),
            Ok(None) => Ok(()),
            Err(error) => Err(error),
        };
        if result.is_ok() { PartitionFetchOutcome::Applied { bytes } } else { PartitionFetchOutcome::Failed { bytes } }
    }

    pub(super) fn complete_response(
        &mut self,
        key: TopicIdPartition,
        completed: CompletedResponse,
    ) -> Result<(), FollowError> {
        let Some(replica) = self.replicas.get_mut(&key) else { return Ok(()) };
        let (effects, result) = replica.partition.complete_response(completed);
        self.apply_effects(key, effects);
        self.check_log(key);
        result
    }

    pub(super) fn handle_leader_failure(&mut self, call: CallId, sent: &LeaderCall) {
        for (key, number) in &sent.partitions {
            self.complete_request(Some(sent.id), *key, *number, PartitionFetchOutcome::Failed { bytes: 0 });
        }
        self.end_call(call, sent);
    }
}
