// SPDX-License-Identifier: Apache-2.0
//! Checks the properties of queues for each job, based on the messages that brokers receive and send.
//!
//! - No job is lost: by the end, each job from the group's start offset onwards is accepted or dead, unless the log has
//!   lost it.
//! - No job is redelivered after its acknowledgement was confirmed, except by a deposed leader or after a reset.
//! - A leader gives a job to one owner at a time, and confirms only the owner's acknowledgement.
//! - No job is delivered before its timestamp or before its back-off ends, and no aborted job is delivered with
//!   `read_committed`.
//! - Delivery counts increase, stay within the limit, and count only real deliveries and locks taken by earlier
//!   leaders.
//! - A job becomes a dead letter if and only if it was rejected or has used up its attempts, even across resets.
//! - `epochs`: only an administrator replaces the state of an assigned partition, and the replacement is complete by
//!   the time it is confirmed.

mod epochs;

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{LeaderEpoch, Timestamp};
use odradek_share_state::{ShareKey, StateEpoch, Writer};

pub(super) use self::epochs::Epochs;
use super::log::{Job, JobId, Log, RecordKind};
use super::profile::{LOCK_MS, MAX_BACKOFF_MS, Profile};
use crate::{Violation, ViolationKind};

/// Unique for each start of a worker.
pub(super) type MemberId = u64;

/// With the numbers of the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// The circumstances in which a leader delivers a job or receives an acknowledgement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context {
    /// From the last load of that leader.
    pub(super) writer: Writer,
    pub(super) member: MemberId,
    pub(super) now: u64,
    pub(super) wall_ms: Timestamp,
    /// The latest time that any clock has shown.
    pub(super) latest_wall_ms: Timestamp,
}

/// An acknowledgement that a leader has received.
#[derive(Clone, Copy, Debug)]
pub(super) struct Received {
    job: Job,
    verdict: Verdict,
    at: Context,
    /// `None` if the member does not have the last delivery of that leader.
    delivery_count: Option<i16>,
}

/// The last delivery of a job by one leader.
#[derive(Clone, Copy, Debug)]
struct Lock {
    to: Context,
    delivery_count: i16,
    /// `None` once the member may have given the job up.
    until: Option<u64>,
}

/// A job in one state epoch.
#[derive(Debug, Default)]
struct History {
    locks: BTreeMap<LeaderEpoch, Lock>,
    deliveries: i16,
    /// The leaders that locked it and could not send it.
    unsent: Vec<Writer>,
    /// Acceptances of an owner that were not refused.
    acceptances: usize,
    /// Whether an owner has rejected it, or it had its last attempt.
    may_be_dead: bool,
    /// The confirmed acceptance or rejection.
    finished: Option<Received>,
    /// The confirmed release with the highest delivery count.
    released: Option<Received>,
}

/// One share partition.
#[derive(Debug, Default)]
struct Queue {
    epochs: Epochs,
    jobs: BTreeMap<(JobId, StateEpoch), History>,
    dead_letters: BTreeSet<JobId>,
}

#[derive(Debug)]
pub(super) struct Checker {
    /// With the current configs of the groups.
    pub(super) profile: Profile,
    queues: BTreeMap<ShareKey, Queue>,
}

impl Checker {
    pub(super) fn new(profile: Profile) -> Self {
        Self { profile, queues: BTreeMap::new() }
    }

    pub(super) fn epochs(&mut self, key: &ShareKey) -> &mut Epochs {
        &mut self.queue(key).epochs
    }

    fn queue(&mut self, key: &ShareKey) -> &mut Queue {
        self.queues.entry(key.clone()).or_default()
    }

    fn history(&mut self, key: &ShareKey, job: Job, at: Context) -> &mut History {
        self.queue(key).jobs.entry((job.id, at.writer.state_epoch)).or_default()
    }

    fn is_visible(&self, job: &Job) -> bool {
        job.kind == RecordKind::Committed || (job.kind == RecordKind::Aborted && !self.profile.reads_committed)
    }

    pub(super) fn delivered(&mut self, key: &ShareKey, job: Job, count: i16, at: Context) -> Result<(), Violation> {
        let Profile { delivery_limit, backoff_ms, has_delays, sets_clocks_back, .. } = self.profile;
        let backoff_after = |count: i16| (backoff_ms << (count - 1)).min(MAX_BACKOFF_MS);
        let is_visible = self.is_visible(&job);
        let start = *self.epochs(key).start(at.writer.state_epoch).start();
        let history = self.history(key, job, at);
        let is_known = |received: &Received| received.at.writer.leader_epoch <= at.writer.leader_epoch;
        let released = history.released.filter(is_known).and_then(|one| Some((one.at.wall_ms, one.delivery_count?)));
        let lock = history.locks.get(&at.writer.leader_epoch).filter(|lock| lock.to.writer == at.writer);
        let until = lock.and_then(|lock| lock.until);
        // An earlier leader may have stored its lock, and ended before it stored the refund.
        let unrefunded = history.unsent.iter().filter(|writer| **writer != at.writer).count() as i16;
        let (kind, problem) = if !is_visible || job.id < start {
            (ViolationKind::ForeignJobDelivered, "is not for the group")
        } else if history.finished.as_ref().is_some_and(is_known) {
            (ViolationKind::FinishedJobRedelivered, "comes back after its acknowledgement was confirmed")
        } else if until.is_some_and(|until| at.now < until) {
            (ViolationKind::JobHasTwoOwners, "has two owners")
        } else if has_delays && job.timestamp > at.latest_wall_ms {
            (ViolationKind::JobDeliveredEarly, "comes before its timestamp")
        } else if released.is_some_and(|(wall_ms, count)| at.latest_wall_ms < wall_ms + backoff_after(count)) {
            (ViolationKind::JobDeliveredEarly, "comes during its back-off")
        } else if !sets_clocks_back
            && lock.zip(until).is_some_and(|(lock, until)| at.now < until + backoff_after(lock.delivery_count) as u64)
        {
            (ViolationKind::JobDeliveredEarly, "comes during the back-off of its expired lock")
        } else if !(1..=delivery_limit.min(history.deliveries + unrefunded + 1)).contains(&count) {
            (ViolationKind::WrongDeliveryCount, "has too high a delivery count")
        } else if released.is_some_and(|(_, earlier)| count <= earlier)
            || lock.is_some_and(|lock| until.is_some() && count <= lock.delivery_count)
        {
            (ViolationKind::WrongDeliveryCount, "has too low a delivery count")
        } else {
            history.deliveries += 1;
            history.may_be_dead |= count == delivery_limit;
            let lock = Lock { to: at, delivery_count: count, until: Some(at.now + LOCK_MS as u64) };
            history.locks.insert(at.writer.leader_epoch, lock);
            return Ok(());
        };
        Err(Violation::new(kind, format!("a job {problem}\n{key:?}, {job:?}, delivery {count}, {at:?}, {history:?}")))
    }

    pub(super) fn given_back(&mut self, key: &ShareKey, job: Job, at: Context) {
        self.history(key, job, at).unsent.push(at.writer);
    }

    /// The jobs that a leader has certainly locked.
    pub(super) fn locked(&mut self, key: &ShareKey, at: Context) -> usize {
        let histories = self.queue(key).jobs.values();
        let unfinished = histories.filter(|history| history.acceptances == 0 && !history.may_be_dead);
        let locks = unfinished.filter_map(|history| history.locks.get(&at.writer.leader_epoch));
        locks.filter(|lock| lock.to.writer == at.writer && lock.until.is_some_and(|until| at.now < until)).count()
    }

    /// The member's session with the leader of this epoch has ended.
    pub(super) fn session_ended(&mut self, key: &ShareKey, member: MemberId, leader_epoch: LeaderEpoch) {
        let locks = self.queue(key).jobs.values_mut().filter_map(|history| history.locks.get_mut(&leader_epoch));
        locks.filter(|lock| lock.to.member == member).for_each(|lock| lock.until = None);
    }

    pub(super) fn received(&mut self, key: &ShareKey, job: Job, verdict: Verdict, at: Context) -> Received {
        let history = self.history(key, job, at);
        let lock = history.locks.get_mut(&at.writer.leader_epoch).filter(|lock| lock.to.member == at.member);
        let delivery_count = lock.as_ref().map(|lock| lock.delivery_count);
        if let Some(lock) = lock {
            match verdict {
                Verdict::Accept => history.acceptances += 1,
                Verdict::Reject => history.may_be_dead = true,
                Verdict::Release => lock.until = None,
                Verdict::Renew => {}
            }
        }
        Received { job, verdict, at, delivery_count }
    }

    /// The leader has answered that the acknowledgement has no effect.
    pub(super) fn refused(&mut self, key: &ShareKey, received: Received) {
        if received.verdict == Verdict::Accept && received.delivery_count.is_some() {
            self.history(key, received.job, received.at).acceptances -= 1;
        }
    }

    pub(super) fn confirmed(&mut self, key: &ShareKey, received: Received) -> Result<(), Violation> {
        let Received { job, verdict, at, delivery_count } = received;
        let history = self.history(key, job, at);
        let is_same = |lock: &Lock| lock.to.member == at.member && lock.to.now <= at.now;
        let mut later = history.locks.range(at.writer.leader_epoch..).map(|(_, lock)| lock);
        let is_final = matches!(verdict, Verdict::Accept | Verdict::Reject);
        if delivery_count.is_none() || (is_final && later.any(|lock| !is_same(lock) || lock.to.writer != at.writer)) {
            let problem = "an acknowledgement is confirmed although the job has another owner";
            return Err(Violation::new(
                ViolationKind::JobHasTwoOwners,
                format!("{problem}\n{key:?}, {received:?}, {history:?}"),
            ));
        }
        match verdict {
            Verdict::Accept | Verdict::Reject => history.finished = Some(received),
            Verdict::Release => {
                history.released = history.released.into_iter().chain([received]).max_by_key(|one| one.delivery_count);
            }
            Verdict::Renew => {
                if let Some(lock) = history.locks.get_mut(&at.writer.leader_epoch).filter(|lock| is_same(lock)) {
                    lock.until = lock.until.map(|until| until.max(at.now + LOCK_MS as u64));
                }
            }
        }
        Ok(())
    }

    pub(super) fn dead_letter_written(&mut self, key: &ShareKey, job: Job) -> Result<(), Violation> {
        let queue = self.queue(key);
        queue.dead_letters.insert(job.id);
        let is_accepted = |history: &History| history.finished.is_some_and(|one| one.verdict == Verdict::Accept);
        if queue.histories(job.id).any(|(_, history)| history.may_be_dead && !is_accepted(history)) {
            return Ok(());
        }
        let histories: Vec<_> = queue.histories(job.id).collect();
        Err(Violation::new(
            ViolationKind::DeadLetterWithoutFailure,
            format!("a job that has not failed is a dead letter\n{key:?}, {job:?}, {histories:?}"),
        ))
    }

    /// Fails while a job of the log is neither accepted nor dead, or lacks its dead letter.
    pub(super) fn check_finished(&self, key: &ShareKey, log: &Log) -> Result<(), Violation> {
        let Some((queue, epoch)) = self.queues.get(key).and_then(|queue| Some((queue, queue.epochs.current()?))) else {
            return Err(Violation::new(
                ViolationKind::WrongShareStart,
                format!("a partition is not initialised\n{key:?}"),
            ));
        };
        for job in log.retained().iter().filter(|job| self.is_visible(job)) {
            let has_letter = queue.dead_letters.contains(&job.id);
            let lacks_letter = self.profile.has_dead_letters && !has_letter;
            // A reset does not deliver a job whose dead letter is pending.
            let is_finished = queue
                .jobs
                .get(&(job.id, epoch))
                .filter(|history| history.deliveries > 0)
                .map_or(has_letter, |history| history.acceptances > 0 || (history.may_be_dead && !lacks_letter));
            let is_rejected = queue.histories(job.id).any(|(epoch, history)| {
                !queue.epochs.was_deleted(epoch) && history.finished.is_some_and(|one| one.verdict == Verdict::Reject)
            });
            let (kind, problem) = if is_rejected && lacks_letter {
                (ViolationKind::DeadLetterMissing, "a rejected job has no dead letter")
            } else if !is_finished && job.id >= *queue.epochs.start(epoch).end() {
                (ViolationKind::JobLost, "a job is neither accepted nor dead")
            } else {
                continue;
            };
            let histories: Vec<_> = queue.histories(job.id).collect();
            return Err(Violation::new(
                kind,
                format!("{problem}\n{key:?} in state epoch {epoch}, {job:?}, {histories:?}"),
            ));
        }
        Ok(())
    }
}

impl Queue {
    fn histories(&self, job: JobId) -> impl Iterator<Item = (StateEpoch, &History)> {
        self.jobs.range((job, 0)..(job + 1, 0)).map(|((_, epoch), history)| (*epoch, history))
    }
}
