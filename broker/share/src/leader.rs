// SPDX-License-Identifier: Apache-2.0
//! The share leader, which manages the share partitions and share sessions of a set of groups on one broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_model::{LeaderEpoch, MonotonicTime, Offset, ShareGroupConfig, TopicId, TopicIdPartition};
use odradek_share_state::{Loaded, Payer, ShareKey, StateEpoch, StateError, StateResult, Writer};

use crate::budget::Budget;
use crate::entry::{Entry, MIN_RETRY_MS, Outbox, Phase};
use crate::loads::FetchLoads;
use crate::messages::{
    Acknowledgement, Acquired, Attempt, ClosedBy, Counters, Counts, Demand, Effect, LetterProgress, LogView, NEVER,
    Now, Owner, SessionId, SessionRequest, ShareError, Ticket,
};
use crate::offer::{Offer, ReadPlan};
use crate::partition::{Context, NextRead, SharePartition};
use crate::planted::{Planted, PlantedBug};
use crate::sessions::Sessions;

/// A share partition is unloaded this long after its last fetch: longer than the restart of a worker.
const IDLE_TIMEOUT_MS: i64 = 60_000;
/// The same after a load for counts: long enough for the request that caused the load.
const COUNTS_TIMEOUT_MS: i64 = 5000;
/// Loads in flight, of about 1 KiB each. A fetch for more share partitions gets a retriable error for the rest.
const MAX_LOADS: usize = 1024;
/// Share partitions in one tick. Each scans at most 16,384 ranges, so a tick takes a few milliseconds at most.
const MAX_TIMERS_PER_TICK: usize = 16;
/// A detached session outlasts its locks by this time, for late acknowledgements. Clients reconnect within 10 s.
const RECONNECT_TIMEOUT_MS: i64 = 60_000;

/// Hands out the records of share partitions. `W` stands for a request that waits for its acknowledgement.
///
/// Groups are independent. So a broker can divide them among several leaders with one [`Budget`], each under its own lock.
#[derive(Debug)]
pub struct ShareLeader<W> {
    context: Context,
    sessions: Sessions,
    entries: BTreeMap<ShareKey, Entry<W>>,
    /// At most one for each entry. It may be earlier than needed.
    timers: BTreeSet<(MonotonicTime, ShareKey)>,
    /// The loads in flight that create an entry. A loaded entry has at most one call, even while its epoch changes.
    loads: BTreeSet<Ticket>,
    fetch_loads: FetchLoads,
    outbox: Outbox<W>,
    counters: Counters,
}

impl<W> ShareLeader<W> {
    /// `seed` varies the jitter of back-offs.
    pub fn new(budget: Arc<Budget>, seed: u64) -> Self {
        Self {
            context: Context { budget, planted: Planted::default(), seed },
            sessions: Sessions::default(),
            entries: BTreeMap::new(),
            timers: BTreeSet::new(),
            loads: BTreeSet::new(),
            fetch_loads: FetchLoads::default(),
            outbox: Outbox { effects: Vec::new(), tickets: Ticket::default() },
            counters: Counters::default(),
        }
    }

    /// Switches a planted bug on in the share partitions that are loaded from now on.
    #[cfg(test)]
    pub(crate) fn plant(&mut self, bug: PlantedBug) {
        self.context.planted.bug = Some(bug);
    }

    /// The effects of the calls so far.
    pub fn take_effects(&mut self) -> Vec<Effect<W>> {
        std::mem::take(&mut self.outbox.effects)
    }

    /// The events since the last call.
    pub fn take_counters(&mut self) -> Counters {
        std::mem::take(&mut self.counters)
    }

    /// The share partitions in memory, also those that are loading.
    pub fn keys(&self) -> impl Iterator<Item = &ShareKey> {
        self.entries.keys()
    }

    /// Whether [`Self::keys`] has this one.
    pub fn contains(&self, key: &ShareKey) -> bool {
        self.entries.contains_key(key)
    }

    /// The epochs of a share partition, if it is loaded.
    pub fn writer(&self, key: &ShareKey) -> Option<Writer> {
        if let Phase::Loaded(partition) = &self.entries.get(key)?.phase { Some(partition.writer) } else { None }
    }

    /// When [`Self::tick`] has work.
    pub fn next_deadline(&self) -> Option<MonotonicTime> {
        let session_end = self.sessions.first_detached().map(|(until, _)| until);
        self.timers.first().map(|(deadline, _)| *deadline).into_iter().chain(session_end).min()
    }

    /// Expires locks and sessions, wakes fetches, retries calls and unloads. The work is bounded, so the deadline may
    /// remain due.
    pub fn tick(&mut self, now: Now) {
        if let Some((_, owner)) = self.sessions.first_detached().filter(|(until, _)| *until <= now.monotonic) {
            self.close(owner, now);
        }
        for _ in 0..MAX_TIMERS_PER_TICK {
            if self.timers.first().is_some_and(|(deadline, _)| *deadline <= now.monotonic)
                && let Some((_, key)) = self.timers.pop_first()
                && let Some(entry) = self.entries.get_mut(&key)
            {
                entry.timer = NEVER;
                self.counters.expired_locks +=
                    entry.partition().map_or(0, |partition| partition.expire_locks(now)) as u64;
                self.advance(&key, now);
            }
        }
    }

    /// Opens or continues a session. After epoch -1, the caller acknowledges and then calls [`Self::close_session`].
    ///
    /// # Errors
    /// Returns [`ShareError::SessionNotFound`] if the session does not exist or belongs to another account, and
    /// [`ShareError::InvalidSessionEpoch`] if the epoch is not the expected one. Opening a session fails if a limit is
    /// reached.
    pub fn session(&mut self, request: &SessionRequest<'_>) -> Result<SessionId, ShareError> {
        self.sessions.enter(request, self.outbox.tickets.issue(), &self.context.budget)
    }

    /// Returns all partitions that the session fetches; each call has another one first. Forgetting ends no locks.
    ///
    /// # Errors
    /// Fails if the session no longer exists, or if the partitions exceed the session's limit or the budget for all
    /// sessions.
    pub fn update_session(
        &mut self,
        id: SessionId,
        added: &[TopicIdPartition],
        forgotten: &[TopicIdPartition],
    ) -> Result<Vec<TopicIdPartition>, ShareError> {
        self.sessions.update(id, added, forgotten, self.outbox.tickets.issue(), &self.context.budget)
    }

    /// Ends a session and releases its records.
    pub fn close_session(&mut self, id: SessionId, now: Now) {
        if self.sessions.is_open(id) {
            self.close(id.owner, now);
        }
    }

    /// Ends a session unless its member holds jobs.
    pub fn close_unused_session(&mut self, id: SessionId, now: Now) {
        if self.held_until(id.owner, now).is_none() {
            self.close_session(id, now);
        }
    }

    /// Ends the sessions whose last request came on this connection. If the broker has closed it, members that hold
    /// jobs keep their locks and their sessions, and can continue on another connection.
    pub fn connection_closed(&mut self, connection: u64, closed_by: ClosedBy, now: Now) {
        for owner in self.sessions.of_connection(connection) {
            if closed_by == ClosedBy::Broker
                && let Some(until) = self.held_until(owner, now)
            {
                self.sessions.detach(owner, MonotonicTime(until.0.saturating_add(RECONNECT_TIMEOUT_MS)));
            } else {
                self.close(owner, now);
            }
        }
    }

    /// Whether a session of this connection has jobs to acknowledge. Scans the ranges of its share partitions.
    pub fn holds_jobs(&self, connection: u64, now: Now) -> bool {
        self.sessions.of_connection(connection).into_iter().any(|owner| self.held_until(owner, now).is_some())
    }

    /// The partitions in which a member has jobs to acknowledge, once for each group. Scans no ranges.
    pub fn partitions_with_held_jobs(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.entries.iter().filter_map(|(key, entry)| match &entry.phase {
            Phase::Loaded(partition) if partition.totals().has_owners() => Some(key.partition),
            _ => None,
        })
    }

    fn held_until(&self, owner: Owner, now: Now) -> Option<MonotonicTime> {
        let held_until = |key: ShareKey| match &self.entries.get(&key)?.phase {
            Phase::Loaded(partition) if partition.totals().has_owners() => partition.held_until(owner, now),
            _ => None,
        };
        self.sessions.used_partitions(owner).into_iter().filter_map(held_until).max()
    }

    /// Notes that the earlier responses of a session were sent.
    pub fn responses_sent(&mut self, id: SessionId) {
        if let Some(unconfirmed) = self.sessions.unconfirmed(id.owner) {
            unconfirmed.clear();
        }
    }

    /// Undoes what the connection's sessions have acquired since [`Self::responses_sent`]. Their earlier deliveries
    /// still count, since one of those may have ended the worker.
    pub fn responses_lost(&mut self, connection: u64, now: Now) {
        for owner in self.sessions.of_connection(connection) {
            for (key, (first, last)) in self.sessions.unconfirmed(owner).map_or_default(std::mem::take) {
                self.change(&key, now, |partition| partition.release(owner, first, last, Attempt::Refunded));
            }
        }
    }

    fn close(&mut self, owner: Owner, now: Now) {
        for key in self.sessions.used_partitions(owner) {
            self.change(&key, now, |partition| partition.release_all(owner, Attempt::Counted));
        }
        self.sessions.remove(owner, &self.context.budget);
    }

    /// Applies all batches or none. `waiter` comes back in one [`Effect::Acknowledged`], with `Ok` only once stored.
    pub fn acknowledge(
        &mut self,
        id: SessionId,
        key: &ShareKey,
        batches: &[Acknowledgement<'_>],
        may_renew: bool,
        waiter: W,
        now: Now,
    ) {
        let Some(Entry { phase: Phase::Loaded(partition), waiters, .. }) = self.entries.get_mut(key) else {
            let result = if batches.is_empty() { Ok(()) } else { Err(ShareError::InvalidRecordState) };
            return self.outbox.answer([waiter], result);
        };
        let letters_before = partition.totals().archiving_records;
        match partition.acknowledge(id.owner, batches, may_renew, now) {
            Ok(true) => waiters.push(waiter),
            Ok(false) => self.outbox.answer([waiter], Ok(())),
            Err(error) => return self.outbox.answer([waiter], Err(error)),
        }
        if partition.totals().archiving_records > letters_before
            && let Some(payer) = self.sessions.payer(id)
        {
            partition.payer = payer.clone();
        }
        self.advance(key, now);
    }

    /// Where to read for a fetch. After `None`, call again at an [`Effect::Wake`] or a higher end of the log.
    /// A plan reserves nothing, and may be dropped.
    ///
    /// # Errors
    /// Fails if the session no longer exists, `log` has an outdated leader epoch, too many loads are running, or the
    /// share partition's state failed to load.
    pub fn plan_read(
        &mut self,
        id: SessionId,
        key: &ShareKey,
        log: LogView,
        config: &Arc<ShareGroupConfig>,
        now: Now,
    ) -> Result<Option<ReadPlan>, ShareError> {
        let Some(added) = self.sessions.partition(id, key)?.and_then(|partition| partition.added) else {
            return Ok(None);
        };
        let entry = self.load(Some(id), key, log, config, now)?;
        entry.keep_until = now.after(IDLE_TIMEOUT_MS);
        entry.validation_wanted = entry.validation_wanted.max(added);
        // A group is empty during a reset. So if this leader has missed one, the next member finds out here.
        let is_validated = entry.validated > added;
        let plan = match entry.partition().filter(|_| is_validated).map(|partition| partition.next_read(log.end, now)) {
            Some(NextRead::Ready(plan)) => Some(plan),
            Some(NextRead::Wait { is_at_range_limit, .. }) => {
                entry.awaited_end = entry.awaited_end.max(Some(log.end));
                self.counters.fetches_at_range_limit += u64::from(is_at_range_limit);
                None
            }
            None => None,
        };
        self.advance(key, now);
        Ok(plan)
    }

    /// Where else to read if tiered storage has not supplied the records of a plan. Considers only the ranges that begin at
    /// `from` or later. No [`Effect::Wake`] follows a `None`, because the earlier plan is still ready.
    pub fn plan_later_read(&mut self, key: &ShareKey, log: LogView, from: Offset, now: Now) -> Option<ReadPlan> {
        match self.change(key, now, |partition| partition.next_read_from(from, log.end, now))? {
            NextRead::Ready(plan) => (plan.leader_epoch == log.leader_epoch).then_some(plan),
            NextRead::Wait { .. } => None,
        }
    }

    /// Notes that the first record of a plan is in a missing or damaged object. Plans leave its range out for some seconds.
    pub fn postpone_read(&mut self, key: &ShareKey, plan: &ReadPlan, now: Now) {
        self.change(key, now, |partition| partition.postpone_read(plan.from, now));
    }

    /// Locks records of the offer, in ascending order. If the response still has none, plan again.
    pub fn acquire(
        &mut self,
        id: SessionId,
        key: &ShareKey,
        offer: &Offer,
        demand: &mut Demand,
        now: Now,
    ) -> Vec<Acquired> {
        let Ok(Some(partition)) = self.sessions.partition(id, key) else { return Vec::new() };
        partition.has_acquired = true;
        self.charge_fetch(id, key);
        let acquired =
            self.change(key, now, |partition| partition.acquire(id.owner, offer, demand, now)).unwrap_or_default();
        self.charge_reread(key, offer, now);
        if let Some((lowest, highest)) = acquired.first().zip(acquired.last())
            && let Some(unconfirmed) = self.sessions.unconfirmed(id.owner)
        {
            let (first, last) = unconfirmed.entry(key.clone()).or_insert((lowest.first, highest.last));
            (*first, *last) = (lowest.first.min(*first), highest.last.max(*last));
        }
        acquired
    }

    /// Makes the client of a fetch the payer of the share partition.
    fn charge_fetch(&mut self, id: SessionId, key: &ShareKey) {
        let partition = self.entries.get_mut(key).and_then(Entry::partition);
        let (Some(partition), Some(payer)) = (partition, self.sessions.payer(id)) else { return };
        if partition.totals().archiving_records == 0 && partition.payer != *payer {
            partition.payer = payer.clone();
        }
    }

    /// If the offer comes from delayed ranges, postpones their next read according to its cost.
    fn charge_reread(&mut self, key: &ShareKey, offer: &Offer, now: Now) {
        if offer.plan.delayed_from.is_some()
            && let Some(partition) = self.entries.get_mut(key).and_then(Entry::partition)
        {
            let account = &partition.payer.account;
            partition.reread_at = self.context.budget.charge_reread(account, &key.group, offer.cost_bytes(), now);
        }
    }

    /// Undoes the result of one [`Self::acquire`] whose response was never sent.
    pub fn give_back(&mut self, id: SessionId, key: &ShareKey, acquired: &[Acquired], now: Now) {
        self.change(key, now, |partition| partition.give_back(id.owner, acquired));
    }

    /// Counts the jobs. After `None`, call again at an [`Effect::Wake`]. The load also resumes pending dead letters.
    ///
    /// # Errors
    /// Fails if `log` has an outdated leader epoch, too many loads are running, or the share partition's state failed
    /// to load.
    pub fn counts(
        &mut self,
        key: &ShareKey,
        log: LogView,
        config: &Arc<ShareGroupConfig>,
        now: Now,
    ) -> Result<Option<Counts>, ShareError> {
        if self.load(None, key, log, config, now)?.is_changing_epoch() {
            return Ok(None);
        }
        Ok(self.change(key, now, |partition| partition.counts(log, now)))
    }

    /// The counts that [`Self::counts`] would return after loading this state. Keeps nothing and has no effects.
    pub fn count_stored(&self, stored: &Loaded, log: LogView, config: Arc<ShareGroupConfig>, now: Now) -> Counts {
        let mut partition = SharePartition::new(stored, config, self.context.clone());
        partition.follow_log_start(log.start);
        partition.counts(log, now)
    }

    /// Completes an [`Effect::Load`].
    pub fn loaded(&mut self, key: &ShareKey, ticket: Ticket, result: Result<Loaded, StateError>, now: Now) {
        if !self.loads.remove(&ticket) {
            return self.reloaded(key, ticket, result.as_ref(), now);
        }
        let Some(entry) =
            self.entries.get_mut(key).filter(|entry| matches!(entry.phase, Phase::Loading(load) if load == ticket))
        else {
            return self.fetch_loads.finish(&key.group, ticket, result.is_ok(), &self.context.budget);
        };
        (entry.phase, entry.keep_until) = match result {
            Ok(loaded) => {
                self.fetch_loads.finish(&key.group, ticket, true, &self.context.budget);
                let partition = SharePartition::new(&loaded, entry.config.clone(), self.context.clone());
                (Phase::Loaded(Box::new(partition)), entry.keep_until.max(now.after(COUNTS_TIMEOUT_MS)))
            }
            Err(error) => (Phase::Failed(error), now.after(MIN_RETRY_MS)),
        };
        self.outbox.effects.push(Effect::Wake(key.clone()));
        self.advance(key, now);
    }

    fn reloaded(&mut self, key: &ShareKey, ticket: Ticket, result: Result<&Loaded, &StateError>, now: Now) {
        match self.entries.get_mut(key).and_then(|entry| entry.complete_reload(ticket, result, now)) {
            Some(true) => {
                self.outbox.effects.push(Effect::Wake(key.clone()));
                self.advance(key, now);
            }
            Some(false) => self.unload(key, ShareError::NotLeader),
            None => {}
        }
    }

    /// Completes an [`Effect::Execute`].
    pub fn executed(&mut self, key: &ShareKey, ticket: Ticket, result: StateResult, now: Now) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        match entry.complete_state_call(key, ticket, result, &mut self.outbox, now) {
            Ok(()) => self.advance(key, now),
            Err(error) => self.unload(key, ShareError::State(error)),
        }
    }

    /// The client that pays for an [`Effect::WriteDeadLetters`]. `None` if the share partition was unloaded in the
    /// meantime; the caller should then give up, since the next load starts the same letters again.
    pub fn payer_of_letters(&self, key: &ShareKey, ticket: Ticket) -> Option<Payer> {
        self.entries.get(key)?.payer_of_letters(ticket).cloned()
    }

    /// Completes an [`Effect::WriteDeadLetters`]. `progress` is `None` after a failure.
    pub fn dead_letters_written(&mut self, key: &ShareKey, ticket: Ticket, progress: Option<LetterProgress>, now: Now) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.complete_letter_call(ticket, progress, now);
            self.advance(key, now);
        }
    }

    /// After a reset or deletion: drops the share partition, unless it is loaded with state epoch `below` or a later one.
    pub fn invalidate(&mut self, key: &ShareKey, below: StateEpoch) {
        if self.entries.get_mut(key).and_then(Entry::partition).is_none_or(|loaded| loaded.writer.state_epoch < below) {
            self.unload(key, ShareError::State(StateError::FencedStateEpoch { current: below }));
        }
    }

    /// Follows a change of the metadata. `current` returns `None` for a partition that this broker does not lead.
    pub fn refresh(
        &mut self,
        now: Now,
        mut current: impl FnMut(&ShareKey) -> Option<(LeaderEpoch, Arc<ShareGroupConfig>)>,
    ) {
        let (mut lost, mut changed) = (Vec::new(), Vec::new());
        for (key, entry) in &self.entries {
            match current(key) {
                Some((leader_epoch, config)) => {
                    if leader_epoch > entry.leader_epoch || entry.config != config {
                        changed.push((key.clone(), leader_epoch, config));
                    }
                }
                None => lost.push(key.clone()),
            }
        }
        for key in lost {
            self.unload(&key, ShareError::NotLeader);
        }
        for (key, leader_epoch, config) in changed {
            self.follow_leader_epoch(&key, leader_epoch, now);
            self.configure(&key, &config, now);
        }
    }

    /// Moves an entry of an earlier leader epoch to this one, or unloads it if that loses nothing.
    fn follow_leader_epoch(&mut self, key: &ShareKey, leader_epoch: LeaderEpoch, now: Now) {
        let Some(entry) = self.entries.get_mut(key).filter(|entry| entry.leader_epoch < leader_epoch) else { return };
        if !self.context.planted.has(PlantedBug::LocksEndWithLeaderEpoch) && entry.begin_epoch_change(leader_epoch) {
            self.advance(key, now);
        } else {
            self.unload(key, ShareError::NotLeader);
        }
    }

    /// Gives a share partition its group's current settings, without waiting for [`Self::refresh`].
    pub fn configure(&mut self, key: &ShareKey, config: &Arc<ShareGroupConfig>, now: Now) {
        if self.entries.get_mut(key).is_some_and(|entry| entry.configure(config)) {
            self.advance(key, now);
            // The isolation level decides where the log ends.
            self.outbox.effects.push(Effect::Wake(key.clone()));
        }
    }

    /// The entry for the log's leader epoch. Each epoch loads again, since the load cuts state that is ahead of the log.
    fn load(
        &mut self,
        session: Option<SessionId>,
        key: &ShareKey,
        log: LogView,
        config: &Arc<ShareGroupConfig>,
        now: Now,
    ) -> Result<&mut Entry<W>, ShareError> {
        let is_current = self.entries.get(key).is_some_and(|entry| entry.leader_epoch >= log.leader_epoch);
        if !is_current {
            self.follow_leader_epoch(key, log.leader_epoch, now);
        }
        if !is_current && !self.contains(key) {
            let ticket = self.outbox.tickets.issue();
            if self.loads.len() >= MAX_LOADS || session.is_some_and(|id| !self.admit_load(id, key, ticket)) {
                return Err(ShareError::State(StateError::Unavailable));
            }
            self.loads.insert(ticket);
            self.outbox.effects.push(Effect::Load { key: key.clone(), ticket, leader_epoch: log.leader_epoch });
            self.entries.insert(key.clone(), Entry::new(ticket, log.leader_epoch, config.clone()));
        }
        let entry = self.entries.get_mut(key).filter(|entry| entry.leader_epoch == log.leader_epoch);
        let entry = entry.ok_or(ShareError::NotLeader)?;
        entry.configure(config);
        match &mut entry.phase {
            Phase::Failed(error) => return Err(ShareError::State(*error)),
            Phase::Loaded(partition) if !partition.is_changing_epoch => partition.follow_log_start(log.start),
            Phase::Loaded(_) | Phase::Loading(_) => {}
        }
        Ok(entry)
    }

    /// Counts a load against the group and the account of a session. Returns whether the load may start.
    fn admit_load(&mut self, id: SessionId, key: &ShareKey, ticket: Ticket) -> bool {
        let Some(payer) = self.sessions.payer(id) else { return false };
        let entries = &self.entries;
        self.fetch_loads.begin(&key.group, &payer.account, ticket, &self.context.budget, || {
            let partition = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };
            let first = ShareKey { group: Arc::clone(&key.group), partition };
            let mut of_group = entries.range(first..).take_while(|(other, _)| other.group == key.group);
            of_group.any(|(_, entry)| matches!(entry.phase, Phase::Loaded(_)))
        })
    }

    fn unload(&mut self, key: &ShareKey, error: ShareError) {
        let Some(entry) = self.entries.remove(key) else { return };
        self.timers.remove(&(entry.timer, key.clone()));
        self.context.budget.add_ranges(&entry.account, -entry.reserved_ranges);
        if matches!(entry.phase, Phase::Failed(_)) {
            // A failed entry makes no further call, so `validated` is still the ticket of its load.
            self.fetch_loads.finish(&key.group, entry.validated, false, &self.context.budget);
        }
        entry.fail_waiters(error, &mut self.outbox);
        self.outbox.effects.push(Effect::Wake(key.clone()));
    }

    fn change<T>(&mut self, key: &ShareKey, now: Now, change: impl FnOnce(&mut SharePartition) -> T) -> Option<T> {
        let result = change(self.entries.get_mut(key)?.partition()?);
        self.advance(key, now);
        Some(result)
    }

    /// Follows each change of an entry: effects, budget and timer.
    fn advance(&mut self, key: &ShareKey, now: Now) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        // Before, so that freed ranges wake fetches; and after, for joins.
        entry.update_budget(&self.context.budget);
        let deadline = entry.advance(key, &mut self.outbox, now);
        entry.update_budget(&self.context.budget);
        match deadline {
            None => self.unload(key, ShareError::NotLeader),
            Some(deadline) if deadline < entry.timer => {
                self.timers.remove(&(entry.timer, key.clone()));
                self.timers.insert((deadline, key.clone()));
                entry.timer = deadline;
            }
            Some(_) => {}
        }
    }
}
