// SPDX-License-Identifier: Apache-2.0
//! Compares the histories of the jobs with the leader's log, the dead letters and the reported counts.
//!
//! An acknowledgement without a response may or may not have taken effect, so the true counts are ranges. The tally shows
//! how often such a range was a single number.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

use odradek_model::{LeaderEpoch, Offset};
use odradek_share_state::StateEpoch;
use odradek_wire::messages::DescribeShareGroupOffsetsResponsePartition as Described;

use super::{History, JobId, QueueChecker};
use crate::cluster::profile::WALL_MS;
use crate::cluster::record::{Job, Letter};
use crate::simulation::ProcessId;
use crate::{Happening, Tally, Violation, ViolationKind};

/// How long a due job may wait while a worker is idle: a second until a delayed range is read again or the assignor runs,
/// the worker's next heartbeat and fetch, and a slow fsync.
const MAX_WAIT_MS: u64 = 3_000;

/// The committed part of a leader's log.
#[derive(Debug)]
pub(in crate::cluster) struct JobLog {
    pub(in crate::cluster) offsets: Range<Offset>,
    /// The highest log start offset of any replica. An earlier leader may have removed the jobs below it.
    pub(in crate::cluster) highest_start: Offset,
    /// The records that a consumer with `read_committed` gets.
    pub(in crate::cluster) jobs: Vec<Job>,
    /// The offsets of the jobs that the compaction of any replica may have removed.
    pub(in crate::cluster) replaced: BTreeSet<Offset>,
    /// Whether compaction or transactions leave offsets without a job.
    pub(in crate::cluster) has_gaps: bool,
}

impl JobLog {
    /// The jobs that no replica can have deleted.
    fn retained(&self) -> impl Iterator<Item = &Job> {
        self.jobs.iter().filter(|job| job.offset >= self.highest_start && !self.replaced.contains(&job.offset))
    }

    pub(super) fn contains(&self, offset: Offset) -> bool {
        self.retained().any(|job| job.offset == offset)
    }
}

impl QueueChecker {
    fn histories(&self, offset: Offset) -> impl Iterator<Item = (&JobId, &History)> {
        self.jobs.range((offset, LeaderEpoch::MIN, 0)..(offset + 1, LeaderEpoch::MIN, 0))
    }

    fn history(&self, job: &Job, epoch: StateEpoch) -> Option<&History> {
        self.jobs.get(&(job.offset, job.leader_epoch, epoch))
    }

    /// The jobs that the group must get, and that nothing can have finished.
    fn unfinished<'a>(&self, log: &'a JobLog, epoch: StateEpoch) -> impl Iterator<Item = &'a Job> {
        log.retained().filter(move |job| {
            // A reset does not deliver a job whose dead letter is pending.
            let may_be_pending = || {
                self.histories(job.offset)
                    .any(|(id, earlier)| id.1 == job.leader_epoch && earlier.possible_deaths() > 0)
            };
            self.epochs.includes(epoch, job)
                && self.history(job, epoch).map_or_else(|| !may_be_pending(), |history| history.endings.is_empty())
        })
    }

    fn is_finished(&self, history: &History) -> bool {
        history.finished.is_some_and(|confirmed| self.is_kept(&confirmed))
    }

    /// The jobs that are certainly dead. In a drained queue, these include all jobs that no worker can have accepted.
    fn dead(&self, drained: Option<&JobLog>) -> impl Iterator<Item = (&JobId, &History)> {
        self.jobs.iter().filter(move |&(&(offset, leader_epoch, epoch), history)| {
            let has_failed = |log: &JobLog| {
                self.epochs.current() == Some(epoch)
                    && history.endings.iter().all(|ending| ending.is_dead)
                    && log.retained().any(|job| {
                        (job.offset, job.leader_epoch) == (offset, leader_epoch) && self.epochs.includes(epoch, job)
                    })
            };
            let is_confirmed = history.finished.is_some_and(|confirmed| confirmed.is_dead && self.is_kept(&confirmed));
            epoch > self.epochs.maybe_deleted && (is_confirmed || drained.is_some_and(has_failed))
        })
    }

    /// Fails while a job of the log is neither accepted nor dead.
    pub(in crate::cluster) fn check_drained(&self, log: &JobLog) -> Result<(), Violation> {
        let Some(epoch) = self.epochs.current() else {
            return Err(Violation::new(ViolationKind::WrongShareStart, format!("no state\n{:?}", self.epochs)));
        };
        let Some(job) = self.unfinished(log, epoch).next() else { return Ok(()) };
        let histories: Vec<_> = self.histories(job.offset).collect();
        let reason = format!("{job:?} is neither accepted nor dead\n{histories:?}, {:?}", self.epochs);
        Err(Violation::new(ViolationKind::JobLost, reason))
    }

    /// Checks the letters of a drained queue. Without `may_repeat`, no write of a letter has failed.
    pub(in crate::cluster) fn check_letters(
        &self,
        log: &JobLog,
        letters: &[&Letter],
        may_repeat: bool,
        tally: &mut Tally,
    ) -> Result<(), Violation> {
        let is_for = |letter: &Letter, (id, history): (&JobId, &History)| {
            letter.offset == id.0 && letter.number.zip(history.number).is_none_or(|(one, other)| one == other)
        };
        let may_repeat = may_repeat || self.leader_epoch > 0 || self.epochs.has_requests();
        let mut seen = BTreeSet::new();
        for letter in letters {
            let histories: Vec<_> = self.histories(letter.offset).collect();
            if !histories.iter().any(|job| is_for(letter, *job) && job.1.possible_deaths() > 0) {
                let reason = format!("the job of {letter:?} has not failed\n{histories:?}");
                return Err(Violation::new(ViolationKind::DeadLetterWithoutFailure, reason));
            }
            let is_first = seen.insert(letter.offset);
            if !is_first && !may_repeat {
                return Err(Violation::new(ViolationKind::DeadLetterRepeated, format!("{letter:?} was written twice")));
            }
            tally.note(if is_first { Happening::DeadLetterChecked } else { Happening::SecondLetterExcused });
        }
        match self.dead(Some(log)).find(|job| !letters.iter().any(|letter| is_for(letter, *job))) {
            Some((id, history)) => {
                Err(Violation::new(ViolationKind::DeadLetterMissing, format!("job {id:?} has no letter\n{history:?}")))
            }
            None => Ok(()),
        }
    }

    /// Checks the counts of a queue in which nothing changes any more.
    pub(in crate::cluster) fn check_counts(
        &self,
        log: &JobLog,
        described: Option<&Described>,
        is_drained: bool,
        tally: &mut Tally,
    ) -> Result<(), Violation> {
        let wrong = |problem: &str| {
            let reason = format!("{problem}\n{described:?}, log {:?}, {:?}", log.offsets, self.epochs);
            Violation::new(ViolationKind::WrongQueueCounts, reason)
        };
        let (Some(epoch), Some(Described { queue: Some(counts), removed, .. })) = (self.epochs.current(), described)
        else {
            return Err(wrong("the partition is not reported"));
        };
        let deaths =
            self.jobs.iter().filter(|(id, _)| id.2 > self.epochs.deleted).map(|(_, job)| job.possible_deaths());
        let expected = [
            ("locked or pending", counts.locked + counts.pending_dead_letters, 0..=0),
            (
                "waiting or delayed",
                counts.waiting + counts.delayed,
                if is_drained { 0..=0 } else { self.backlog(log, epoch) },
            ),
            ("dead", counts.dead, self.dead(is_drained.then_some(log)).count()..=deaths.sum()),
            ("removed", *removed, self.removed(log, epoch)),
        ];
        for (name, reported, truth) in expected {
            if !usize::try_from(reported).is_ok_and(|reported| truth.contains(&reported)) {
                return Err(wrong(&format!("{reported} jobs are reported as {name}, instead of {truth:?}")));
            }
            if *truth.end() > 0 {
                tally.note(if truth.start() == truth.end() {
                    Happening::CountExact
                } else {
                    Happening::CountWithinRange
                });
            }
        }
        Ok(())
    }

    fn backlog(&self, log: &JobLog, epoch: StateEpoch) -> RangeInclusive<usize> {
        let offsets = log.offsets.start.max(self.epochs.lowest_start(epoch, self.unclean_epoch))..log.offsets.end;
        self.unfinished(log, epoch).count()..=self.count_maybe_unfinished(offsets, epoch)
    }

    /// Offsets without a job may count as unfinished, and so may the finished jobs within a joined range.
    fn count_maybe_unfinished(&self, offsets: Range<Offset>, epoch: StateEpoch) -> usize {
        let joins = self.profile.has_delays && self.profile.has_few_ranges;
        offsets
            .filter(|offset| joins || !self.histories(*offset).any(|(id, job)| id.2 == epoch && self.is_finished(job)))
            .count()
    }

    fn removed(&self, log: &JobLog, epoch: StateEpoch) -> RangeInclusive<usize> {
        if log.highest_start > 0 && (self.epochs.has_requests() || self.unclean_epoch > 0) {
            // The count adds up over states and logs that the checker no longer knows.
            return 0..=usize::MAX;
        }
        let deleted = self.epochs.highest_start(epoch)..log.offsets.start;
        let certain =
            deleted.filter(|offset| !log.has_gaps && self.histories(*offset).all(|(_, job)| job.endings.is_empty()));
        certain.count()..=self.count_maybe_unfinished(self.epochs.lowest_start(epoch, 0)..log.highest_start, epoch)
    }

    /// Checks that a report includes the locks that `leader` has held during the whole request.
    pub(in crate::cluster) fn check_locked(
        &mut self,
        described: &Described,
        leader: ProcessId,
        during: Range<u64>,
    ) -> Result<(), Violation> {
        let Some(counts) = described.queue.as_ref().filter(|_| described.leader_epoch >= self.leader_since) else {
            return Ok(());
        };
        let locks =
            self.locks.values().filter(|lock| lock.given.now < during.start && self.is_remembered(lock, leader));
        let held = locks
            .filter(|lock| (lock.is_held && during.end < lock.deadline) || lock.is_postponed_at(during.end))
            .count();
        self.tally.add(Happening::LocksCounted, held as u64);
        if counts.locked < held as i64 {
            return Err(Violation::new(ViolationKind::WrongQueueCounts, format!("{held} jobs are locked: {counts:?}")));
        }
        Ok(())
    }

    /// Adds `idle_ms`, during which the cluster was healthy and a worker was idle, to the wait of each due job.
    pub(in crate::cluster) fn check_waits(&mut self, log: &JobLog, now: u64, idle_ms: u64) -> Result<(), Violation> {
        let Some(epoch) = self.epochs.current() else { return Ok(()) };
        let is_due = |job: &&Job| {
            let is_delayed = self.profile.has_delays && job.content.is_some_and(|(_, due)| due > WALL_MS + now as i64);
            !is_delayed && self.history(job, epoch).is_none_or(|history| history.due_at <= now)
        };
        let due = self.unfinished(log, epoch).filter(is_due);
        self.waits_ms = due.map(|job| (job.offset, self.waits_ms.get(&job.offset).unwrap_or(&0) + idle_ms)).collect();
        self.tally.note(Happening::WaitsChecked);
        let Some((offset, _)) = self.waits_ms.iter().find(|(_, wait_ms)| **wait_ms > MAX_WAIT_MS) else {
            return Ok(());
        };
        let reason = format!("job {offset} has been due for {MAX_WAIT_MS} ms while a worker was idle");
        Err(Violation::new(ViolationKind::JobDeliveredLate, reason))
    }

    /// Whether a leader may have lacked committed jobs.
    pub(in crate::cluster) fn has_diverged(&self) -> bool {
        self.unclean_epoch > 0
    }
}
