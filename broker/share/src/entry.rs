// SPDX-License-Identifier: Apache-2.0
//! The leader's entry for one share partition. It loads the stored state, tracks the calls in flight and their retries,
//! and holds the requests that are waiting.

mod epoch_change;

use std::sync::Arc;

use odradek_model::{Account, LeaderEpoch, MonotonicTime, Offset, ShareGroupConfig};
use odradek_share_state::{Operation, Outcome, Payer, ShareKey, ShareState, StateError, StateResult};

use crate::budget::Budget;
use crate::messages::{AT_ONCE, Effect, Letter, LetterProgress, NEVER, Now, ShareError, Ticket};
use crate::partition::{NextRead, SharePartition};

/// The first pause after a failed call: Kafka's `retry.backoff.ms`.
pub(crate) const MIN_RETRY_MS: i64 = 100;
/// Acknowledgements wait during the pause of writes, so it stays far below the request timeout of clients (30 s).
const MAX_STATE_RETRY_MS: i64 = 1000;
/// A missing dead letter topic needs a person; this is how long that person waits after the repair.
const MAX_LETTER_RETRY_MS: i64 = 5000;

/// Effects for the caller, and the source of their tickets.
#[derive(Debug)]
pub(crate) struct Outbox<W> {
    pub(crate) effects: Vec<Effect<W>>,
    pub(crate) tickets: Ticket,
}

impl<W> Outbox<W> {
    pub(crate) fn answer(&mut self, waiters: impl IntoIterator<Item = W>, result: Result<(), ShareError>) {
        self.effects.extend(waiters.into_iter().map(|waiter| Effect::Acknowledged { waiter, result }));
    }
}

/// At most one call in flight, with exponential back-off after failures.
#[derive(Debug)]
struct Call<T> {
    in_flight: Option<(Ticket, T)>,
    pause_ms: i64,
    not_before: MonotonicTime,
}

impl<T> Call<T> {
    fn new() -> Self {
        Self { in_flight: None, pause_ms: 0, not_before: AT_ONCE }
    }

    fn may_start(&self, now: Now) -> bool {
        self.in_flight.is_none() && self.not_before <= now.monotonic
    }

    fn take(&mut self, ticket: Ticket) -> Option<T> {
        self.in_flight.take_if(|(sent, _)| *sent == ticket).map(|(_, content)| content)
    }

    fn record_outcome(&mut self, has_succeeded: bool, max_pause_ms: i64, now: Now) {
        self.pause_ms = if has_succeeded { 0 } else { (self.pause_ms * 2).clamp(MIN_RETRY_MS, max_pause_ms) };
        self.not_before = if has_succeeded { AT_ONCE } else { now.after(self.pause_ms) };
    }
}

#[derive(Debug)]
enum StateCall<W> {
    Read,
    Write(Vec<W>),
    /// The load that completes a change of the leader epoch.
    Reload,
}

#[derive(Debug)]
pub(crate) enum Phase {
    Loading(Ticket),
    /// Kept for a moment, so that the waiting requests get the error, and do not load again at once.
    Failed(StateError),
    Loaded(Box<SharePartition>),
}

#[derive(Debug)]
pub(crate) struct Entry<W> {
    pub(crate) phase: Phase,
    pub(crate) config: Arc<ShareGroupConfig>,
    pub(crate) leader_epoch: LeaderEpoch,
    /// The state epoch was current at some time after this ticket was issued.
    pub(crate) validated: Ticket,
    /// The latest ticket of a session that waits for `validated` to pass it.
    pub(crate) validation_wanted: Ticket,
    /// If fetches wait for records, the highest end of the log that they have seen.
    pub(crate) awaited_end: Option<Offset>,
    /// Acknowledgements for the next write. Each has ended a lock, and belongs to a request in flight.
    pub(crate) waiters: Vec<W>,
    pub(crate) keep_until: MonotonicTime,
    /// Its place in the leader's timers.
    pub(crate) timer: MonotonicTime,
    /// Its part of the budget.
    pub(crate) reserved_ranges: i64,
    /// The account whose allowance contains `reserved_ranges`.
    pub(crate) account: Account,
    state_call: Call<StateCall<W>>,
    /// During a change of the leader epoch, the result of the last write in the old epoch. It is smaller than the ranges
    /// in memory, and exists only until the load.
    expected_state: Option<Box<ShareState>>,
    letter_call: Call<Vec<Letter>>,
}

impl<W> Entry<W> {
    pub(crate) fn new(load: Ticket, leader_epoch: LeaderEpoch, config: Arc<ShareGroupConfig>) -> Self {
        Self {
            phase: Phase::Loading(load),
            config,
            leader_epoch,
            validated: load,
            validation_wanted: load,
            awaited_end: None,
            waiters: Vec::new(),
            keep_until: AT_ONCE,
            timer: NEVER,
            reserved_ranges: 0,
            account: Account::COMMON,
            state_call: Call::new(),
            expected_state: None,
            letter_call: Call::new(),
        }
    }

    pub(crate) fn partition(&mut self) -> Option<&mut SharePartition> {
        if let Phase::Loaded(partition) = &mut self.phase { Some(partition) } else { None }
    }

    pub(crate) fn update_budget(&mut self, budget: &Budget) {
        if let Phase::Loaded(partition) = &self.phase
            && partition.payer.account != self.account
        {
            budget.add_ranges(&self.account, -self.reserved_ranges);
            (self.account, self.reserved_ranges) = (partition.payer.account.clone(), 0);
        }
        let reserved = self.partition().map_or(0, |partition| partition.totals().reserved_ranges());
        if reserved != self.reserved_ranges {
            budget.add_ranges(&self.account, reserved - self.reserved_ranges);
            self.reserved_ranges = reserved;
        }
    }

    /// Returns whether the settings differ from the previous ones.
    pub(crate) fn configure(&mut self, config: &Arc<ShareGroupConfig>) -> bool {
        let has_changed = self.config != *config;
        if has_changed {
            self.config = config.clone();
            self.letter_call.not_before = AT_ONCE;
            if let Some(partition) = self.partition() {
                partition.config = config.clone();
            }
        }
        has_changed
    }

    /// Starts the calls that are due, and wakes fetches. Returns the next deadline, or `None` if the entry is idle.
    pub(crate) fn advance(&mut self, key: &ShareKey, outbox: &mut Outbox<W>, now: Now) -> Option<MonotonicTime> {
        if self.is_changing_epoch() {
            return Some(self.advance_epoch_change(key, outbox, now));
        }
        let is_kept = now.monotonic < self.keep_until;
        let partition = match &mut self.phase {
            Phase::Loading(_) => return Some(NEVER),
            Phase::Failed(_) => return is_kept.then_some(self.keep_until),
            Phase::Loaded(partition) => partition,
        };
        let letters = if self.letter_call.may_start(now) { partition.due_letters(now) } else { Vec::new() };
        if self.config.dead_letter_topic.is_none() {
            partition.finish_letters(&letters, Some(Offset::MAX));
        } else if !letters.is_empty() {
            let ticket = outbox.tickets.issue();
            self.letter_call.in_flight = Some((ticket, letters.clone()));
            outbox.effects.push(Effect::WriteDeadLetters { key: key.clone(), ticket, letters });
        }
        let mut deadline = partition.next_expiry().min(partition.next_letter_retry(now));
        if let Some(log_end) = self.awaited_end {
            if let NextRead::Wait { until, .. } = partition.next_read(log_end, now) {
                deadline = deadline.min(until);
            } else {
                self.awaited_end = None;
                outbox.effects.push(Effect::Wake(key.clone()));
            }
        }
        let needs_validation = is_kept && self.validated < self.validation_wanted;
        if self.state_call.may_start(now) && (partition.needs_write() || needs_validation) {
            let (operation, call) = if partition.needs_write() {
                (partition.begin_write(), StateCall::Write(std::mem::take(&mut self.waiters)))
            } else {
                (Operation::Read, StateCall::Read)
            };
            let ticket = outbox.tickets.issue();
            self.state_call.in_flight = Some((ticket, call));
            outbox.effects.push(Effect::Execute { key: key.clone(), ticket, operation });
        }
        let totals = partition.totals();
        let is_busy = totals.has_owners()
            || totals.archiving_records > 0
            || partition.needs_write()
            || self.state_call.in_flight.is_some();
        let times = [self.keep_until, self.state_call.not_before, self.letter_call.not_before];
        (is_kept || is_busy).then(|| times.into_iter().filter(|time| *time > now.monotonic).fold(deadline, Ord::min))
    }

    /// An error means that this copy of the state is obsolete.
    pub(crate) fn complete_state_call(
        &mut self,
        key: &ShareKey,
        ticket: Ticket,
        result: StateResult,
        outbox: &mut Outbox<W>,
        now: Now,
    ) -> Result<(), StateError> {
        let (Some(call), Phase::Loaded(partition)) = (self.state_call.take(ticket), &mut self.phase) else {
            return Ok(());
        };
        let result = result.and_then(|outcome| match outcome {
            Outcome::Summary(stored) if stored.state_epoch != partition.writer.state_epoch => {
                Err(StateError::FencedStateEpoch { current: stored.state_epoch })
            }
            Outcome::Summary(stored) if stored.leader_epoch != partition.writer.leader_epoch => {
                Err(StateError::FencedWriter)
            }
            _ => Ok(()),
        });
        self.state_call.record_outcome(result.is_ok(), MAX_STATE_RETRY_MS, now);
        if let StateCall::Write(waiters) = call {
            partition.finish_write(result.is_ok());
            if result.is_err() {
                self.expected_state = None;
            }
            if let Err(StateError::UnusedLoad { load_id }) = result {
                partition.writer.load_id = load_id;
                self.waiters.extend(waiters);
                return Ok(());
            }
            if result == Err(StateError::Full) {
                // Only their letters remove archiving ranges. Otherwise each would wait for the other.
                partition.allow_letters();
            }
            outbox.answer(waiters, result.map_err(ShareError::State));
        }
        match result {
            // Workers get no jobs before this write succeeds, so they might never make room for it.
            Err(StateError::Full) if partition.is_changing_epoch => Err(StateError::Full),
            // A full coordinator has not fenced the writer, and only workers can make room.
            Ok(()) | Err(StateError::Full) => {
                if self.validated < self.validation_wanted {
                    outbox.effects.push(Effect::Wake(key.clone()));
                }
                self.validated = ticket;
                Ok(())
            }
            Err(StateError::Unavailable | StateError::UnknownPartition) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn payer_of_letters(&self, ticket: Ticket) -> Option<&Payer> {
        match (&self.letter_call.in_flight, &self.phase) {
            (Some((sent, _)), Phase::Loaded(partition)) if *sent == ticket => Some(&partition.payer),
            _ => None,
        }
    }

    pub(crate) fn complete_letter_call(&mut self, ticket: Ticket, progress: Option<LetterProgress>, now: Now) {
        if let (Some(mut letters), Phase::Loaded(partition)) = (self.letter_call.take(ticket), &mut self.phase) {
            let has_postponed = progress
                .is_some_and(|progress| partition.postpone_letters(&mut letters, progress.postponed_below, now));
            let has_finished = partition.finish_letters(&letters, progress.map(|progress| progress.done_below));
            // Postponed letters have their own back-off, for which the other letters do not wait.
            self.letter_call.record_outcome(has_finished || has_postponed, MAX_LETTER_RETRY_MS, now);
        }
    }

    pub(crate) fn fail_waiters(self, error: ShareError, outbox: &mut Outbox<W>) {
        if let Some((_, StateCall::Write(waiters))) = self.state_call.in_flight {
            outbox.answer(waiters, Err(error));
        }
        outbox.answer(self.waiters, Err(error));
    }
}
