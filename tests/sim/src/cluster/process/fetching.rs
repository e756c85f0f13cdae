// SPDX-License-Identifier: Apache-2.0
//! The fetchers of this broker's followers, driven as in `broker/replication-tasks/src/replication/fetching.rs`.

use std::collections::BTreeSet;

use odradek_model::{MonotonicTime, TopicIdPartition};
use odradek_partition::{CompletedResponse, FetchPlan, FollowError, FollowerStep, LeaderFetchResponse, OffsetsPlan};
use odradek_replication::{
    FetchSettings, Fetcher, FetcherChange, FetcherId, FetcherRequest, FetcherStep, PartitionFetchOutcome,
    PartitionRequest, ResponseLoad,
};

use super::Process;
use super::control::Purpose;
use super::log_jobs::LogJob;
use crate::cluster::message::{CallId, PartitionResponse, ReplicaFetch, Request, Response};
use crate::cluster::profile::{Emphasis, Planted, Profile};

/// `num.replica.fetchers`.
pub(super) const FETCHERS_PER_LEADER: u8 = 1;
/// The timeout of a request, besides the time that the leader may wait. The server has 30 s; with less, more
/// happens in a run.
const TIMEOUT_MS: u64 = 4_000;

/// The settings of all fetchers. The largest response takes several timeouts on a slow link.
pub(super) fn settings(profile: &Profile) -> FetchSettings {
    let defaults = FetchSettings::default();
    let request_bytes = if profile.emphasis == Emphasis::Links { 32 << 10 } else { defaults.request_bytes };
    FetchSettings { request_bytes, timeout_ms: TIMEOUT_MS as i64, ..defaults }
}

/// A request of a fetcher.
#[derive(Clone, Debug)]
pub(super) struct LeaderCall {
    id: FetcherId,
    slot: Slot,
    request: LeaderRequest,
}

#[derive(Clone, Debug)]
enum LeaderRequest {
    Offsets(Vec<PartitionRequest<OffsetsPlan>>),
    Fetch(FetcherRequest),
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
            let id = change.fetcher();
            if let FetcherChange::Start { .. } = change {
                let mut fetcher = Fetcher::new(id, self.fetch_settings, None);
                if let Some(Planted::Replication(bug)) = self.planted {
                    fetcher.plant(bug);
                }
                self.fetchers.insert(id, RunningFetcher { fetcher, calls: Default::default(), due: [None, None] });
            }
            if let FetcherChange::Stop(_) = change {
                self.fetchers.remove(&id);
            } else if let Some(running) = self.fetchers.get_mut(&id) {
                change.apply_to(&mut running.fetcher, now);
                running.wake(now);
            }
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
                    FetcherStep::Send { offsets, fetch } => {
                        has_sent = true;
                        let offsets = (!offsets.is_empty()).then_some(LeaderRequest::Offsets(offsets));
                        for request in offsets.into_iter().chain(fetch.map(LeaderRequest::Fetch)) {
                            self.call_leader(LeaderCall { id, slot, request });
                        }
                    }
                }
            }
        }
        has_sent
    }

    fn call_leader(&mut self, sent: LeaderCall) {
        let LeaderCall { id, slot, .. } = sent;
        let (request, wait_ms) = match sent.request.clone() {
            LeaderRequest::Offsets(offsets) => (Request::LeaderOffsets(offsets), 0),
            LeaderRequest::Fetch(request) => {
                let broker_epoch = self.applied.broker(self.id).map_or(-1, |own| own.epoch);
                let partitions = request.requests_of(self.replicas.keys().copied(), || &self.fetchers[&id].fetcher);
                let (partitions, wait_ms) = (partitions.into_iter().flatten().collect(), request.wait_ms.max(0) as u64);
                (Request::ReplicaFetch(ReplicaFetch { from: self.id, broker_epoch, request, partitions }), wait_ms)
            }
        };
        let call = self.call(id.leader, request, Purpose::Leader(sent), TIMEOUT_MS + wait_ms);
        self.fetchers.get_mut(&id).expect("the fetcher has built the request").calls[slot as usize].insert(call);
    }

    /// Ends a call, and returns its fetcher. `None` if that has stopped, even if another one with its id runs now.
    fn end_call(&mut self, call: CallId, LeaderCall { id, slot, .. }: &LeaderCall) -> Option<&mut Fetcher> {
        let now = self.monotonic();
        let running = self.fetchers.get_mut(id)?;
        running.calls[*slot as usize].take(&call)?;
        running.due[*slot as usize] = Some(now);
        Some(&mut running.fetcher)
    }

    /// `sent` is `None` for a late response, whose call has failed before.
    pub(super) fn handle_leader_response(&mut self, call: CallId, sent: Option<LeaderCall>, response: Response) {
        let now = self.monotonic();
        let sent = sent.filter(|sent| self.end_call(call, sent).is_some());
        match (sent, response) {
            (
                Some(LeaderCall { id, slot, request: LeaderRequest::Fetch(fetch) }),
                Response::ReplicaFetch(session, partitions),
            ) => {
                let answered = partitions.iter().map(|(asked, _)| asked.key);
                let requests = fetch.requests_of(answered, || &self.fetchers[&id].fetcher);
                let apply =
                    |(request, (_, response)): (Option<PartitionRequest<FetchPlan>>, (_, PartitionResponse))| {
                        Some((request?, self.apply_fetch_response(&request?, response)))
                    };
                let outcomes: Vec<_> = requests.into_iter().zip(partitions).filter_map(apply).collect();
                let Some(RunningFetcher { fetcher, .. }) = self.fetchers.get_mut(&id) else { return };
                match session {
                    Ok(session_id) => fetcher.complete_fetch(&fetch, session_id, &outcomes, now),
                    Err(error) => fetcher.reject_fetch(&fetch, error, now),
                }
                let by_key = outcomes.iter().map(|(request, outcome)| (request.key, *outcome));
                if let Some(load) = ResponseLoad::new(id, &self.fetch_settings, by_key).filter(|_| slot == Slot::All) {
                    let changes = self.fetcher_manager.move_by_load(load, now);
                    self.change_fetchers(changes);
                }
            }
            (_, Response::ReplicaFetch(_, partitions)) => {
                for (request, response) in partitions {
                    self.apply_fetch_response(&request, response);
                }
            }
            (sent, Response::LeaderOffsets(partitions)) => {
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
                        outcome = PartitionFetchOutcome::of_response(&result.map(|()| true), 0);
                    }
                    if let Some(running) = sent.as_ref().and_then(|sent| self.fetchers.get_mut(&sent.id)) {
                        running.fetcher.complete_request(key, plan.number, outcome, now);
                    }
                }
            }
            _ => {}
        }
    }

    fn apply_fetch_response(
        &mut self,
        request: &PartitionRequest<FetchPlan>,
        response: PartitionResponse,
    ) -> PartitionFetchOutcome {
        let (PartitionRequest { key, plan }, wall_ms) = (*request, self.wall_ms());
        let response = match response {
            Ok(response) => response,
            Err(outcome) => return outcome,
        };
        let bytes = if let LeaderFetchResponse::Records { records, .. } = &response { records.len() } else { 0 };
        self.finish_job(key);
        let Some(replica) = self.replicas.get_mut(&key) else { return PartitionFetchOutcome::Failed { bytes } };
        let is_current = replica.partition.is_awaiting(&plan);
        let result = match replica.partition.start_fetch_response(&plan, response) {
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
        PartitionFetchOutcome::of_response(&result.map(|()| is_current), bytes)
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
        // The fetcher has taken a slow write for applied.
        if result.is_err()
            && let Some(running) = self.fetcher_manager.fetcher(key).and_then(|id| self.fetchers.get_mut(&id))
        {
            running.fetcher.complete_deferred(key, PartitionFetchOutcome::Failed { bytes: 0 });
        }
        result
    }

    pub(super) fn handle_leader_failure(&mut self, call: CallId, sent: &LeaderCall) {
        let now = self.monotonic();
        let Some(fetcher) = self.end_call(call, sent) else { return };
        match &sent.request {
            LeaderRequest::Fetch(fetch) => fetcher.fail_fetch(fetch, now),
            LeaderRequest::Offsets(offsets) => {
                for PartitionRequest { key, plan } in offsets {
                    fetcher.complete_request(*key, plan.number, PartitionFetchOutcome::Failed { bytes: 0 }, now);
                }
            }
        }
    }
}
