// SPDX-License-Identifier: Apache-2.0
//! Follows each job of one share partition through the requests that brokers read and the responses that they send.
//! docs/design/testing-simulation.md lists the properties and their exceptions under "Simulation of queues".
//!
//! This file checks deliveries and acknowledgements. `epochs` tracks resets and deletions, and `backlog` compares the
//! jobs with the log, the dead letters and the reported counts.

mod backlog;
mod epochs;

use std::collections::BTreeMap;

use odradek_metadata::PartitionImage;
use odradek_model::{LeaderEpoch, Offset, Timestamp};
use odradek_share_state::{StateEpoch, Writer};
use odradek_wire::messages::AcknowledgeType;

pub(in crate::cluster) use self::backlog::JobLog;
use self::epochs::Epochs;
use crate::cluster::message::WorkerId;
use crate::cluster::profile::QueueProfile;
use crate::cluster::record::Job;
use crate::simulation::ProcessId;
use crate::{Happening, Tally, Violation, ViolationKind};

/// A broker must notice a pause of this length.
const NOTICED_PAUSE_MS: u64 = 1_000;
/// How long a postponed job stays locked.
const POSTPONEMENT_MS: u64 = 5_000;

/// The offset and the leader epoch of a job, and the state epoch, since a reset lets the job start again.
type JobId = (Offset, LeaderEpoch, StateEpoch);

/// Where and when a broker reads a worker's request, or responds to it.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct Exchange {
    pub(in crate::cluster) process: ProcessId,
    pub(in crate::cluster) worker: WorkerId,
    pub(in crate::cluster) now: u64,
    pub(in crate::cluster) wall_ms: Timestamp,
    /// The length of the pause from which the broker resumes at this moment, or 0.
    pub(in crate::cluster) ended_pause_ms: u64,
}

/// The last delivery of an offset by one broker.
#[derive(Clone, Copy, Debug)]
struct Lock {
    job: JobId,
    /// Its index in [`History::deliveries`].
    delivery: usize,
    given: Exchange,
    leader_epoch: LeaderEpoch,
    count: i16,
    /// The earliest time at which it may expire.
    deadline: u64,
    /// False once the worker may have acknowledged the job, or ended its session.
    is_held: bool,
    /// False once the worker may have ended its session.
    has_session: bool,
    /// The POSTPONE acknowledgements that may have taken effect.
    possible_postponements: usize,
    /// The end of a confirmed postponement that came before the deadline, or 0.
    postponed_until: u64,
}

impl Lock {
    fn is_postponed_at(&self, now: u64) -> bool {
        self.has_session && now < self.postponed_until
    }

    /// The lowest delivery count with which the same broker can deliver the job again.
    fn lowest_next_count(&self) -> i16 {
        self.count + i16::from(self.possible_postponements == 0)
    }
}

/// An acknowledgement of one offset that a broker has read.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct Acknowledgement {
    verdict: AcknowledgeType,
    read: Exchange,
    /// The lock as it was before. `None` if the broker's last delivery went to another worker.
    lock: Option<Lock>,
}

/// An acknowledgement or a last attempt that may have finished a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Ending {
    /// Keeps the acknowledgements of two workers apart. See [`Lock::delivery`].
    delivery: usize,
    broker: usize,
    leader_epoch: LeaderEpoch,
    is_dead: bool,
}

/// An acknowledgement that a broker has confirmed.
#[derive(Clone, Copy, Debug)]
struct Confirmed {
    lock: Lock,
    /// The leaders of this and later epochs must know of it. Earlier ones are deposed.
    known_from: LeaderEpoch,
    is_dead: bool,
    /// The end of the back-off after a release.
    not_before: Timestamp,
}

#[derive(Debug, Default)]
struct History {
    number: Option<u64>,
    /// The leader epoch of each delivery.
    deliveries: Vec<LeaderEpoch>,
    endings: Vec<Ending>,
    /// How often it may have died before an unclean election made the queue forget it.
    forgotten_deaths: usize,
    finished: Option<Confirmed>,
    released: Option<Confirmed>,
    /// The deliveries that must not count as attempts.
    postponed: Vec<Confirmed>,
    /// From this time on, it is neither locked nor backing off.
    due_at: u64,
}

impl History {
    fn possible_deaths(&self) -> usize {
        self.forgotten_deaths + usize::from(self.endings.iter().any(|ending| ending.is_dead))
    }
}

#[derive(Debug)]
pub(in crate::cluster) struct QueueChecker {
    profile: QueueProfile,
    pub(in crate::cluster) epochs: Epochs,
    pub(in crate::cluster) tally: Tally,
    jobs: BTreeMap<JobId, History>,
    locks: BTreeMap<(usize, Offset), Lock>,
    leader_epoch: LeaderEpoch,
    /// The same broker has led the partition since this epoch.
    leader_since: LeaderEpoch,
    /// The last epoch whose leader may have lacked committed records, or 0.
    unclean_epoch: LeaderEpoch,
    /// How long each due job has waited while a worker was idle.
    waits_ms: BTreeMap<Offset, u64>,
}

impl QueueChecker {
    pub(in crate::cluster) fn new(profile: QueueProfile) -> Self {
        Self {
            profile,
            epochs: Epochs::default(),
            tally: Tally::default(),
            jobs: BTreeMap::new(),
            locks: BTreeMap::new(),
            leader_epoch: 0,
            leader_since: 0,
            unclean_epoch: 0,
            waits_ms: BTreeMap::new(),
        }
    }

    pub(in crate::cluster) fn partition_changed(&mut self, before: &PartitionImage, after: &PartitionImage) {
        self.leader_epoch = after.leader_epoch;
        // One image can contain several elections.
        if after.leader != before.leader || after.leader_epoch > before.leader_epoch + 1 {
            self.leader_since = after.leader_epoch;
            if after.recovering || after.unclean_epoch != before.unclean_epoch {
                self.unclean_epoch = after.leader_epoch;
            }
        }
    }

    /// Whether the broker must still know of the lock: it has stayed the leader, and no reset has begun.
    fn is_remembered(&self, lock: &Lock, process: ProcessId) -> bool {
        lock.given.process == process && lock.leader_epoch >= self.leader_since && self.epochs.is_newest(lock.job.2)
    }

    /// Whether no unclean election can have cut the acknowledgement off the stored state.
    fn is_kept(&self, confirmed: &Confirmed) -> bool {
        confirmed.lock.leader_epoch >= self.unclean_epoch
    }

    fn backoff_ms(&self, count: i16) -> u64 {
        (self.profile.backoff_ms << (count - 1)).min(QueueProfile::MAX_BACKOFF_MS)
    }

    /// `other_copies` are the other brokers that still have the share partition in memory.
    pub(in crate::cluster) fn delivered(
        &mut self,
        (job, count): (Job, i16),
        writer: Writer,
        given: Exchange,
        other_copies: &[usize],
    ) -> Result<(), Violation> {
        let (id, broker, leader_epoch) =
            ((job.offset, job.leader_epoch, writer.state_epoch), given.process.broker, writer.leader_epoch);
        let delivery = self.jobs.entry(id).or_default().deliveries.len();
        let lock = Lock {
            job: id,
            delivery,
            given,
            leader_epoch,
            count,
            deadline: given.now + self.profile.lock_ms,
            is_held: true,
            has_session: true,
            possible_postponements: 0,
            postponed_until: 0,
        };
        let previous = self.locks.insert((broker, job.offset), lock);
        if let Some((kind, problem)) = self.find_problem(job, &lock, previous) {
            let (history, epochs) = (&self.jobs[&id], &self.epochs);
            return Err(Violation::new(
                kind,
                format!("job {id:?} {problem}\n{lock:?} after {previous:?}, {history:?}, {epochs:?}"),
            ));
        }
        // Up to a fifth is added to a back-off at random.
        let due_at = lock.deadline + self.backoff_ms(count) * 6 / 5;
        let history = self.jobs.entry(id).or_default();
        self.tally.note(Happening::JobDelivered);
        self.tally.add(Happening::RepeatExcused, history.finished.is_some().into());
        self.tally.add(Happening::DeposedLeaderDelivered, (leader_epoch < self.leader_since).into());
        let is_forgotten = |ending: &Ending| ending.is_dead && ending.leader_epoch < self.unclean_epoch;
        history.forgotten_deaths += usize::from(history.endings.iter().any(is_forgotten));
        if leader_epoch == self.leader_epoch {
            // The job is unfinished in the newest state. Only a broker that regains the leadership can still store an ending.
            history.endings.retain(|ending| other_copies.contains(&ending.broker));
        }
        history.endings.extend((count == self.profile.delivery_limit).then_some(Ending {
            delivery,
            broker,
            leader_epoch,
            is_dead: true,
        }));
        history.deliveries.push(leader_epoch);
        (history.number, history.due_at) = (job.content.map(|(number, _)| number).or(history.number), due_at);
        // The later jobs have waited in line behind this one.
        self.waits_ms.retain(|offset, _| *offset < job.offset);
        Ok(())
    }

    fn find_problem(&self, job: Job, lock: &Lock, previous: Option<Lock>) -> Option<(ViolationKind, &'static str)> {
        let (history, Exchange { now, wall_ms, process, .. }) = (&self.jobs[&lock.job], lock.given);
        let is_known = |confirmed: &Confirmed| confirmed.known_from <= lock.leader_epoch && self.is_kept(confirmed);
        let released = history.released.filter(is_known);
        let previous = previous.filter(|previous| previous.job == lock.job && self.is_remembered(previous, process));
        let held = previous.filter(|previous| previous.is_held);
        let attempts = lock.delivery + 1 - history.postponed.iter().filter(|confirmed| is_known(confirmed)).count();
        Some(if lock.leader_epoch == self.leader_epoch && self.epochs.is_replaced(lock.job.2) {
            (ViolationKind::StateEpochFell, "comes from state that was reset or deleted")
        } else if job.offset < self.epochs.lowest_start(lock.job.2, self.unclean_epoch) {
            (ViolationKind::ForeignJobDelivered, "lies before the group's start")
        } else if history.finished.as_ref().is_some_and(is_known) {
            (ViolationKind::FinishedJobRedelivered, "comes back after its acknowledgement was confirmed")
        } else if lock.given.ended_pause_ms >= NOTICED_PAUSE_MS
            && lock.leader_epoch >= self.unclean_epoch
            && history.finished.is_some_and(|finished| self.is_kept(&finished))
        {
            (ViolationKind::FinishedJobRedelivered, "comes back from a deposed leader that resumes from a pause")
        } else if held.is_some_and(|held| now < held.deadline) {
            (ViolationKind::JobHasTwoOwners, "is delivered while its lock lasts and its leader stays")
        } else if self.profile.has_delays && lock.count == 1 && job.content.is_some_and(|(_, due)| wall_ms < due) {
            (ViolationKind::JobDeliveredEarly, "comes before its timestamp")
        } else if released
            .is_some_and(|released| released.lock.delivery + 1 == lock.delivery && wall_ms < released.not_before)
        {
            (ViolationKind::JobDeliveredEarly, "comes during its back-off")
        } else if self.profile.clock_offset_ms == 0
            && held.is_some_and(|held| now < held.deadline + self.backoff_ms(held.count))
        {
            (ViolationKind::JobDeliveredEarly, "comes during the back-off of its expired lock")
        } else if previous.is_some_and(|previous| previous.is_postponed_at(now)) {
            (ViolationKind::JobDeliveredEarly, "comes while it is postponed")
        } else if !(1..=self.profile.delivery_limit.min(attempts as i16)).contains(&lock.count) {
            (ViolationKind::WrongDeliveryCount, "has too high a delivery count")
        } else if released.is_some_and(|released| lock.count <= released.lock.count)
            || previous.is_some_and(|previous| lock.count < previous.lowest_next_count())
        {
            (ViolationKind::WrongDeliveryCount, "has too low a delivery count")
        } else {
            return None;
        })
    }

    /// The worker has closed its session with a broker, or a connection that the session may have used.
    pub(in crate::cluster) fn session_ended(&mut self, at: Exchange) {
        for lock in
            self.locks.values_mut().filter(|lock| (lock.given.worker, lock.given.process) == (at.worker, at.process))
        {
            (lock.is_held, lock.has_session) = (false, false);
        }
    }

    /// The present state of a lock, unless its broker has delivered the offset again.
    fn current_lock(&mut self, lock: &Lock) -> Option<&mut Lock> {
        let current = self.locks.get_mut(&(lock.given.process.broker, lock.job.0));
        current.filter(|current| (current.job, current.delivery) == (lock.job, lock.delivery))
    }

    /// A broker reads an acknowledgement, which may take effect whether or not a response follows.
    pub(in crate::cluster) fn received(
        &mut self,
        offset: Offset,
        verdict: AcknowledgeType,
        read: Exchange,
    ) -> Acknowledgement {
        let is_own = |lock: &&mut Lock| (lock.given.worker, lock.given.process) == (read.worker, read.process);
        let lock = self.locks.get_mut(&(read.process.broker, offset)).filter(is_own);
        let acknowledgement = Acknowledgement { verdict, read, lock: lock.as_deref().copied() };
        if let Some(lock) = lock {
            let history = self.jobs.entry(lock.job).or_default();
            history.endings.extend(acknowledgement.ending());
            if verdict == AcknowledgeType::Renew {
                history.due_at += (read.now + self.profile.lock_ms).saturating_sub(lock.deadline);
            } else {
                lock.is_held = false;
            }
            if verdict == AcknowledgeType::Postpone {
                lock.possible_postponements += 1;
                history.due_at = history.due_at.max(read.now + POSTPONEMENT_MS);
            }
        }
        acknowledgement
    }

    /// The broker has answered that these acknowledgements have no effect.
    pub(in crate::cluster) fn discard(&mut self, acknowledgements: &[Acknowledgement]) {
        for (lock, ending) in acknowledgements.iter().filter_map(|one| one.lock.zip(one.ending())) {
            let endings = &mut self.jobs.entry(lock.job).or_default().endings;
            if let Some(place) = endings.iter().position(|other| *other == ending) {
                endings.remove(place);
            }
        }
        for one in acknowledgements.iter().filter(|one| one.verdict == AcknowledgeType::Postpone) {
            if let Some(lock) = one.lock
                && let Some(current) = self.current_lock(&lock)
            {
                current.possible_postponements -= 1;
            }
        }
    }

    /// Checks that a broker had a reason for INVALID_RECORD_STATE. An expired lock is none, unless it was the job's last
    /// attempt or the log has deleted the job.
    pub(in crate::cluster) fn rejected(
        &mut self,
        acknowledgements: &[Acknowledgement],
        log: Option<&JobLog>,
    ) -> Result<(), Violation> {
        self.discard(acknowledgements);
        self.tally.note(Happening::AcknowledgementRejected);
        let renews = acknowledgements.iter().any(|one| one.verdict == AcknowledgeType::Renew);
        let may_be_late = |lock: Lock| {
            !renews && lock.count < self.profile.delivery_limit && log.is_some_and(|log| log.contains(lock.job.0))
        };
        let is_valid = |one: &Acknowledgement| {
            let lock = one.lock.filter(|lock| lock.is_held && self.is_remembered(lock, one.read.process));
            lock.is_some_and(|lock| one.read.now < lock.deadline || may_be_late(lock))
        };
        if acknowledgements.iter().all(is_valid) {
            let reason = format!("the last owner of jobs cannot acknowledge them\n{acknowledgements:?}");
            return Err(Violation::new(ViolationKind::OwnerRejected, reason));
        }
        Ok(())
    }

    /// A broker confirms an acknowledgement. `leader_epoch` is the epoch of its replica at that moment, if it still has one.
    pub(in crate::cluster) fn confirmed(
        &mut self,
        acknowledgement: Acknowledgement,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<(), Violation> {
        let (Acknowledgement { verdict, read, lock }, known_from) =
            (acknowledgement, leader_epoch.unwrap_or(self.leader_epoch));
        let two_owners = || {
            let reason =
                format!("an acknowledgement is confirmed although the job has another owner\n{acknowledgement:?}");
            Violation::new(ViolationKind::JobHasTwoOwners, reason)
        };
        let lock = lock.ok_or_else(two_owners)?;
        let is_late = read.now >= lock.deadline;
        self.tally.note(if is_late {
            Happening::LateAcknowledgementConfirmed
        } else {
            Happening::AcknowledgementConfirmed
        });
        self.tally.add(
            Happening::LockOutlastedLeaderEpoch,
            (known_from > lock.leader_epoch && lock.leader_epoch >= self.leader_since).into(),
        );
        let is_dead = verdict == AcknowledgeType::Reject
            || (verdict == AcknowledgeType::Release && lock.count == self.profile.delivery_limit);
        let not_before =
            if is_late || self.profile.backoff_ms == 0 { 0 } else { read.wall_ms + self.backoff_ms(lock.count) as i64 };
        let confirmed = Confirmed { lock, known_from, is_dead, not_before };
        let (is_kept, history) = (self.is_kept(&confirmed), self.jobs.entry(lock.job).or_default());
        match verdict {
            AcknowledgeType::Renew => {
                let deadline = read.now + self.profile.lock_ms;
                if let Some(current) = self.current_lock(&lock) {
                    current.deadline = current.deadline.max(deadline);
                }
            }
            AcknowledgeType::Postpone => {
                history.postponed.push(confirmed);
                // This delivery has not ended the job, even if it was the last attempt.
                history.endings.retain(|ending| ending.delivery != lock.delivery);
                self.tally.note(Happening::JobPostponed);
                // If the lock has expired, the job is available at once.
                if let Some(current) = self.current_lock(&lock).filter(|_| !is_late) {
                    current.postponed_until = read.now + POSTPONEMENT_MS;
                }
            }
            AcknowledgeType::Release if !is_dead => history.released = Some(confirmed),
            _ if !is_kept => {}
            _ if history.deliveries[lock.delivery + 1..].iter().any(|epoch| *epoch >= known_from) => {
                return Err(two_owners());
            }
            _ => {
                history.finished = Some(confirmed);
                history.endings = vec![Ending {
                    delivery: lock.delivery,
                    broker: read.process.broker,
                    leader_epoch: lock.leader_epoch,
                    is_dead,
                }];
            }
        }
        Ok(())
    }
}

impl Acknowledgement {
    fn ending(&self) -> Option<Ending> {
        let is_dead = match self.verdict {
            AcknowledgeType::Accept | AcknowledgeType::Gap => false,
            AcknowledgeType::Reject => true,
            AcknowledgeType::Release | AcknowledgeType::Renew | AcknowledgeType::Postpone => return None,
        };
        let Lock { delivery, leader_epoch, .. } = self.lock?;
        Some(Ending { delivery, broker: self.read.process.broker, leader_epoch, is_dead })
    }
}
