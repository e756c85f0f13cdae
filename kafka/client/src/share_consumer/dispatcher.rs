// SPDX-License-Identifier: Apache-2.0
//! Decides which request to send to each leader, and which caller receives each job. It does no I/O, and takes the time
//! as a parameter.
//!
//! Only one fetch runs at a time, because fetching from several leaders at once would acquire more records than are
//! wanted. The fetch asks for as many records as the waiting callers want, and those callers keep waiting until it
//! ends. Acknowledgements are sent to all leaders concurrently.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use odradek_wire::messages::{AcknowledgeType, ShareAcknowledgeRequest, ShareAcquireMode, ShareFetchRequest};
use odradek_wire::{ApiKey, ErrorCode};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::acquired::{Acquired, Job, Jobs, Receipt};
use super::locks::{LATE_OUTCOME_TIME, Locks, MAX_LOCKS, Reply};
use super::session::{CLOSE_EPOCH, PartitionId, Session};
use crate::error::{Error, Subject};

/// The waits of one fetch from each leader together. Also the longest time in which a fetch serves a caller that has left.
const ROUND_WAIT: Duration = Duration::from_millis(200);
/// The wait of a fetch in a session with locks, whose acknowledgements queue behind it.
pub(super) const SHORT_WAIT: Duration = Duration::from_millis(25);
/// A leader that takes longer for a request no longer delays the fetches from the others.
const LATE_AFTER: Duration = Duration::from_secs(2);
/// How much longer than it wants a caller waits for the group or for a leader. An election takes a few seconds.
const EXTRA_WAIT: Duration = Duration::from_secs(10);
/// Size of a response beyond its first batch, Kafka's `max.partition.fetch.bytes`.
const FETCH_BYTES: i32 = 1 << 20;

/// What a caller waits for.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// At least 1.
    pub max_jobs: usize,
    /// For the sum of [`Job::bytes`]. The first job may be larger.
    pub max_bytes: usize,
    pub wait: Duration,
}

#[derive(Debug)]
pub(super) enum Command {
    /// Dropping the sender means that there are no jobs.
    Receive(Demand, oneshot::Sender<Result<Jobs, Error>>),
    Acknowledge(Vec<(Receipt, AcknowledgeType, Reply)>),
    StopFetching,
    Close,
}

/// Lacks the group and the member.
pub(super) enum LeaderRequest {
    Fetch(ShareFetchRequest),
    Acknowledge(ShareAcknowledgeRequest),
}

pub(super) enum LeaderResponse {
    Fetch { partitions: Vec<(PartitionId, Result<Acquired, Error>)>, can_renew: bool },
    Acknowledge { results: BTreeMap<PartitionId, Result<(), Error>>, lock: Duration },
}

struct Waiter {
    demand: Demand,
    deadline: Instant,
    reply: oneshot::Sender<Result<Jobs, Error>>,
    /// The leader of the running fetch that counts this caller.
    fetching: Option<i32>,
    /// The leaders that have had no job for it.
    asked: BTreeSet<i32>,
}

/// A leader with a session, or with the request that opens one.
#[derive(Default)]
struct Leader {
    session: Session,
    locks: Locks,
    /// Of the running request.
    begun: Option<Instant>,
    /// Whether the running or last request is a fetch. Fetches and acknowledgements take turns.
    has_fetched: bool,
    can_renew: bool,
}

impl Leader {
    fn is_late(&self, now: Instant) -> bool {
        self.begun.is_some_and(|begun| now > begun + LATE_AFTER)
    }
}

pub(super) struct Dispatcher {
    subject: Subject,
    /// All partitions by leader: ShareFetch does not check the assignment. One that has failed is missing until the next
    /// lookup.
    pub(super) led: BTreeMap<i32, BTreeSet<PartitionId>>,
    leaders: BTreeMap<i32, Leader>,
    last_leader: i32,
    /// A stopping broker responds without waiting.
    next_fetch: Instant,
    /// One for each running call, oldest first.
    waiters: Vec<Waiter>,
    /// Jobs without a caller. No fetch begins while there are any.
    spare: VecDeque<Job>,
    unclaimed: mpsc::UnboundedSender<Vec<Job>>,
    /// The last error since a successful fetch.
    failure: Option<Error>,
    pub(super) needs_lookup: bool,
    pub(super) is_stopping: bool,
}

impl Dispatcher {
    pub(super) fn new(subject: Subject, unclaimed: mpsc::UnboundedSender<Vec<Job>>, now: Instant) -> Self {
        Self {
            subject,
            led: BTreeMap::new(),
            leaders: BTreeMap::new(),
            last_leader: -1,
            next_fetch: now,
            waiters: Vec::new(),
            spare: VecDeque::new(),
            unclaimed,
            failure: None,
            needs_lookup: false,
            is_stopping: false,
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    pub(super) fn locks(&self) -> usize {
        self.leaders.values().map(|leader| leader.locks.count()).sum()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failure.as_ref().is_some_and(is_permanent)
    }

    pub(super) fn handle(&mut self, command: Command, now: Instant) {
        match command {
            Command::Receive(demand, reply) => {
                let deadline = now + demand.wait;
                self.waiters.push(Waiter { demand, deadline, reply, fetching: None, asked: BTreeSet::new() });
            }
            Command::Acknowledge(outcomes) => {
                for (receipt, outcome, reply) in outcomes {
                    self.acknowledge(receipt, outcome, reply);
                }
            }
            Command::StopFetching | Command::Close => self.is_stopping = true,
        }
    }

    fn acknowledge(&mut self, receipt: Receipt, outcome: AcknowledgeType, reply: Reply) {
        let Some(leader) = self.leaders.values_mut().find(|leader| leader.locks.holds(receipt)) else { return };
        if outcome == AcknowledgeType::Renew && !leader.can_renew {
            _ = reply.send(Err(Error::Unsupported { api: ApiKey::ShareAcknowledge }.into()));
        } else {
            leader.locks.acknowledge(receipt, outcome, reply);
        }
    }

    /// Keeps jobs that their caller has not claimed.
    pub(super) fn take_back(&mut self, jobs: Vec<Job>) {
        self.spare.extend(jobs);
    }

    /// A permanent error ends all waits. Another one is for the callers that no leader answers.
    pub(super) fn fail(&mut self, error: Error) {
        if is_permanent(&error) {
            self.led.clear();
            for waiter in self.waiters.drain(..) {
                _ = waiter.reply.send(Err(error.clone()));
            }
        }
        (self.failure, self.needs_lookup) = (Some(error), true);
    }

    /// Answers the callers that are due, and returns the requests to send. Each needs a call of [`Self::complete`].
    pub(super) fn advance(&mut self, now: Instant) -> Vec<(i32, LeaderRequest)> {
        // Expired locks must not keep the consumer from fetching.
        let grace = if self.locks() < MAX_LOCKS / 2 { LATE_OUTCOME_TIME } else { Duration::ZERO };
        self.leaders.values_mut().for_each(|leader| leader.locks.expire(now, grace));
        for job in mem::take(&mut self.spare) {
            if job.kept_until <= now {
                self.acknowledge(job.receipt, AcknowledgeType::Release, oneshot::channel().0);
            } else if self.leaders.values().any(|leader| leader.locks.holds(job.receipt)) {
                self.spare.push_back(job);
            }
        }
        self.hand_out();
        let is_late = |id: &i32| self.leaders.get(id).is_some_and(|leader| leader.is_late(now));
        let usable: BTreeSet<i32> = self.led.keys().copied().filter(|id| !is_late(id)).collect();
        self.end_waits(&usable, now);
        let mut requests = Vec::from_iter(self.begin_fetch(&usable, now));
        for (id, leader) in &mut self.leaders {
            if leader.begun.is_none() && leader.locks.needs_request() {
                leader.locks.send(&mut leader.session);
                (leader.begun, leader.has_fetched) = (Some(now), false);
                requests.push((*id, LeaderRequest::Acknowledge(leader.session.next_acknowledge())));
            }
        }
        requests
    }

    /// After [`Self::advance`]: the requests that end the sessions without a running request, and release their records.
    pub(super) fn close_sessions(&mut self) -> Vec<(i32, LeaderRequest)> {
        let request = || ShareAcknowledgeRequest { share_session_epoch: CLOSE_EPOCH, ..Default::default() };
        let idle = self.leaders.iter().filter(|(_, leader)| leader.begun.is_none());
        let requests = idle.map(|(id, _)| (*id, LeaderRequest::Acknowledge(request()))).collect();
        self.leaders.retain(|_, leader| leader.begun.is_some());
        requests
    }

    fn hand_out(&mut self) {
        self.waiters.retain(|waiter| !waiter.reply.is_closed());
        while !self.spare.is_empty() && !self.waiters.is_empty() {
            let (Waiter { demand, reply, .. }, mut bytes) = (self.waiters.remove(0), 0);
            let fitting = self.spare.iter().take(demand.max_jobs).take_while(|job| {
                bytes += job.bytes;
                bytes <= demand.max_bytes
            });
            let count = fitting.count().max(1);
            let jobs = self.spare.drain(..count).collect();
            _ = reply.send(Ok(Jobs { jobs, unclaimed: Some(self.unclaimed.clone()) }));
        }
    }

    fn end_waits(&mut self, usable: &BTreeSet<i32>, now: Instant) {
        let is_full = self.locks() >= MAX_LOCKS;
        for waiter in mem::take(&mut self.waiters) {
            let has_asked_all = !waiter.asked.is_empty() && usable.is_subset(&waiter.asked);
            let is_due = self.is_stopping || (now >= waiter.deadline && (has_asked_all || is_full));
            if is_due && waiter.fetching.is_none() {
                continue;
            }
            if now < waiter.deadline + EXTRA_WAIT {
                self.waiters.push(waiter);
            } else if waiter.asked.is_empty() {
                let late = || Error::refused(self.subject.clone(), ErrorCode::RequestTimedOut);
                _ = waiter.reply.send(Err(self.failure.clone().unwrap_or_else(late)));
            }
        }
    }

    fn begin_fetch(&mut self, usable: &BTreeSet<i32>, now: Instant) -> Option<(i32, LeaderRequest)> {
        let wanted = self.waiters.iter().map(|waiter| waiter.demand.max_jobs.min(MAX_LOCKS)).sum::<usize>();
        let wanted = wanted.min(MAX_LOCKS.saturating_sub(self.locks())) as i32;
        let is_fetching = self.leaders.values().any(|one| one.begun.is_some() && one.has_fetched && !one.is_late(now));
        if wanted == 0 || is_fetching || self.is_stopping || now < self.next_fetch {
            return None;
        }
        let id = *usable.iter().find(|id| **id > self.last_leader).or(usable.first())?;
        let (partitions, leader) = (self.led.get(&id)?.clone(), self.leaders.entry(id).or_default());
        if leader.begun.is_some() || (leader.has_fetched && leader.locks.needs_request()) {
            return None;
        }
        let request = leader.session.next_fetch(partitions);
        let wait = if !request.topics.is_empty() {
            // The leader first loads the partitions that a session adds.
            ROUND_WAIT
        } else if self.waiters.iter().any(|waiter| !waiter.asked.contains(&id)) {
            Duration::ZERO
        } else if leader.locks.count() > 0 {
            SHORT_WAIT
        } else {
            (ROUND_WAIT / usable.len() as u32).max(SHORT_WAIT)
        };
        (leader.begun, leader.has_fetched) = (Some(now), true);
        (self.last_leader, self.next_fetch) = (id, now + wait / 2);
        self.waiters.iter_mut().for_each(|waiter| waiter.fetching = Some(id));
        let request = ShareFetchRequest {
            max_wait_ms: wait.as_millis() as i32,
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            max_records: wanted,
            batch_size: wanted,
            share_acquire_mode: ShareAcquireMode::RecordLimit.into(),
            ..request
        };
        Some((id, LeaderRequest::Fetch(request)))
    }

    /// After an error the connection must be closed, which ends the session and its locks.
    pub(super) fn complete(&mut self, id: i32, response: Result<LeaderResponse, Error>, now: Instant) {
        let Some(leader) = self.leaders.get_mut(&id) else { return };
        leader.begun = None;
        let mut is_drained = false;
        match response {
            Ok(LeaderResponse::Acknowledge { results, lock }) => {
                let missing = || Err(Error::refused(Subject::Broker(id), ErrorCode::UnknownServerError));
                leader.locks.complete(&|partition| results.get(&partition).cloned().unwrap_or_else(missing), lock, now);
            }
            Ok(LeaderResponse::Fetch { partitions, can_renew }) => {
                leader.can_renew = can_renew;
                is_drained = self.complete_fetch(id, partitions, now);
            }
            Err(error) => {
                leader.locks.complete(&|_| Err(error.clone()), Duration::ZERO, now);
                self.leaders.remove(&id);
                self.led.remove(&id);
                self.fail(error);
            }
        }
        for waiter in self.waiters.iter_mut().filter(|waiter| waiter.fetching == Some(id)) {
            waiter.fetching = None;
            waiter.asked.extend(is_drained.then_some(id));
        }
    }

    /// Returns whether the leader has working partitions, and no record in them.
    fn complete_fetch(
        &mut self,
        id: i32,
        partitions: Vec<(PartitionId, Result<Acquired, Error>)>,
        now: Instant,
    ) -> bool {
        let (mut failure, mut unreadable, mut has_acquired) = (None, None, false);
        let (locks, led) = (&mut self.leaders.entry(id).or_default().locks, self.led.entry(id).or_default());
        for (partition, result) in partitions {
            match result {
                Ok(acquired) => {
                    acquired.jobs.iter().for_each(|job| locks.insert(partition, job.receipt, job.expires));
                    locks.gaps.extend(acquired.gaps.into_iter().map(|gap| (partition, gap)));
                    self.spare.extend(acquired.jobs);
                    (unreadable, has_acquired, self.next_fetch) = (unreadable.or(acquired.unreadable), true, now);
                }
                Err(error) => {
                    led.remove(&partition);
                    failure = failure.filter(is_permanent).or(Some(error));
                }
            }
        }
        self.led.retain(|_, partitions| !partitions.is_empty());
        self.failure = None;
        self.hand_out();
        if let Some(error) = failure {
            self.fail(error);
        }
        if let Some(error) = unreadable.filter(|_| self.has_waiters()) {
            _ = self.waiters.remove(0).reply.send(Err(error));
        }
        !has_acquired && self.led.contains_key(&id)
    }
}

/// A leader reports a missing partition also while it is created, but a lookup reports only a missing topic.
pub(super) fn is_permanent(error: &Error) -> bool {
    let is_about_topic = matches!(error, Error::Refused { subject: Subject::Topic(_), .. });
    !error.is_retriable() || (is_about_topic && error.code() == Some(ErrorCode::UnknownTopicOrPartition))
}
