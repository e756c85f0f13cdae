// SPDX-License-Identifier: Apache-2.0
//! Bounds the total memory of all coordinators of one kind on a broker (docs/protocol/client-contract.md, "Memory of
//! coordinators").
//!
//! Coordinators load their state again at each start, so a broker that ran out of memory would not recover by
//! restarting.
//!
//! A state machine reserves memory before its state grows, but never has to report that the state has shrunk. Instead,
//! it measures its whole state from time to time, and the result replaces its reservations.
//!
//! All state is charged to an account, which may use only its allowance of the budget ([`Allowances`]).

use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use odradek_model::{Account, AllowanceExceeded, Allowances, MonotonicTime};
use parking_lot::Mutex;

use crate::timers::Timers;

/// New groups and transactional ids leave this part of their account's allowance to those that exist. Transient state
/// can always have this part of the budget.
const RESERVE_FRACTION: usize = 4;
/// Accounts that are above their allowances may together add this part of the budget to their existing keys, as long as half
/// as much stays free. With the smallest budget for groups, a lone account can add 13,000 offsets.
const MARGIN_FRACTION: usize = 8;
/// A state is measured once its reservations exceed this part of it, so that each request pays a constant fraction of
/// the work.
const UNMEASURED_FRACTION: usize = 4;
/// Smaller reservations are not worth a measurement.
const MIN_UNMEASURED_BYTES: usize = 64 << 10;
/// A budget is tight if more than this part of it is used: new keys of a lone account are rejected at three eighths.
const TIGHT_FRACTION: usize = 3;
/// While a budget is tight, a state is measured this long after any event, which may have freed memory.
const MEASUREMENT_DELAY_MS: i64 = 1_000;
/// Each coordinator logs one refusal in this time.
const WARNING_INTERVAL_MS: i64 = 60_000;

/// The memory that coordinators share. A clone is the same budget; the default has no limit.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    ledger: Arc<Mutex<Ledger>>,
    /// A copy of the ledger's total, so that requests which add nothing take no lock.
    used: Arc<AtomicUsize>,
    limit_bytes: usize,
}

impl MemoryBudget {
    /// A budget of which nothing is used.
    pub fn new(limit_bytes: usize) -> Self {
        let ledger = Ledger {
            all: Allowances::new(limit_bytes),
            transient: Allowances::new(limit_bytes / RESERVE_FRACTION),
            margin: Allowances::new(limit_bytes / MARGIN_FRACTION),
        };
        Self { ledger: Arc::new(Mutex::new(ledger)), used: Arc::default(), limit_bytes }
    }

    /// The bytes that are charged to an account.
    pub fn used_by(&self, account: &Account) -> usize {
        self.ledger.lock().all.used_by(account)
    }

    fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    fn change<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let mut ledger = self.ledger.lock();
        let result = change(&mut ledger);
        self.used.store(ledger.all.used(), Ordering::Relaxed);
        result
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(usize::MAX)
    }
}

/// What a request adds to a state, in bytes of memory.
#[derive(Clone, Copy, Debug)]
pub enum Growth {
    /// A group or transactional id that does not exist yet.
    NewKey(usize),
    /// Offsets of a group that exists.
    ExistingKey(usize),
    /// Members, assignments, or partitions of a transaction. They have a part of the budget whatever else is stored: the
    /// journals that a broker takes over may exceed it for days, and their groups and producers have to go on.
    Transient(usize),
}

#[derive(Debug)]
struct Ledger {
    all: Allowances<Account>,
    /// The part of `all` that is [`Growth::Transient`].
    transient: Allowances<Account>,
    /// The part of `all` that accounts have added while they were above their allowances.
    margin: Allowances<Account>,
}

impl Ledger {
    fn check(&self, account: &Account, growth: Growth) -> Result<(), AllowanceExceeded> {
        let check = |allowances: &Allowances<Account>, bytes: usize| {
            let is_new = matches!(growth, Growth::NewKey(_));
            let usable = |allowance: usize| if is_new { allowance - allowance / RESERVE_FRACTION } else { allowance };
            let used = allowances.used_by(account);
            // This allowance is never larger than the next one, and is faster to compute.
            if used + bytes <= usable(allowances.allowance_of(account)) {
                return Ok(());
            }
            let allowance = usable(allowances.allowance_ignoring_excess(account));
            if used + bytes <= allowance {
                Ok(())
            } else {
                Err(AllowanceExceeded { used, allowance, limit: allowances.limit() })
            }
        };
        match growth {
            Growth::NewKey(bytes) | Growth::ExistingKey(bytes) => check(&self.all, bytes),
            Growth::Transient(bytes) => check(&self.transient, bytes).or_else(|_| check(&self.all, bytes)),
        }
    }

    /// Admits growth that [`Self::check`] has rejected, so that running clients continue. An account gets above its
    /// allowance without growing: when others grow, in a failover, or when it takes over state of the common account.
    fn take_margin(
        &mut self,
        account: &Account,
        growth: Growth,
        exceeded: AllowanceExceeded,
    ) -> Result<(), AllowanceExceeded> {
        let (Growth::ExistingKey(bytes) | Growth::Transient(bytes)) = growth else { return Err(exceeded) };
        let has_room = self.all.used() + bytes <= self.all.limit() - self.margin.limit() / 2;
        let is_taken = exceeded.used > exceeded.allowance && has_room && self.margin.try_take(account, bytes).is_ok();
        if is_taken { Ok(()) } else { Err(exceeded) }
    }

    fn add(&mut self, account: &Account, bytes: usize, transient: usize) {
        self.all.add(account, bytes);
        self.transient.add(account, transient);
    }
}

/// The memory of one coordinator's state: for each account its bytes, and the transient part of them.
#[derive(Debug, Default)]
pub struct MemoryUsage(BTreeMap<Account, (usize, usize)>);

impl MemoryUsage {
    /// The memory of a single account.
    pub fn of(account: &Account, bytes: usize, transient: usize) -> Self {
        Self(BTreeMap::from([(account.clone(), (bytes, transient))]))
    }

    /// Adds memory of an account. `transient` is a part of `bytes`.
    pub fn add(&mut self, account: &Account, bytes: usize, transient: usize) {
        let sums = self.0.entry(account.clone()).or_default();
        *sums = (sums.0 + bytes, sums.1 + transient);
    }
}

/// One coordinator's part of a [`MemoryBudget`]. Dropping it releases that part.
#[derive(Debug)]
pub struct StateMemory {
    budget: MemoryBudget,
    /// The journal's topic, for the log.
    topic: &'static str,
    /// The last measurement, and the changes since.
    charged: MemoryUsage,
    measured: usize,
    /// Since the last measurement.
    reserved: usize,
    next_warning: MonotonicTime,
}

impl StateMemory {
    /// The part of a coordinator without state, whose journal is a partition of `topic`.
    pub fn new(budget: MemoryBudget, topic: &'static str) -> Self {
        let charged = MemoryUsage::default();
        Self { budget, topic, charged, measured: 0, reserved: 0, next_warning: MonotonicTime(i64::MIN) }
    }

    /// Reserves memory of an account, or logs its allowance and returns false. A request that adds nothing is
    /// never refused.
    #[must_use]
    pub fn reserve(&mut self, account: &Account, growth: Growth, now: MonotonicTime) -> bool {
        let (bytes, transient) = match growth {
            Growth::NewKey(0) | Growth::ExistingKey(0) | Growth::Transient(0) => return true,
            Growth::NewKey(bytes) | Growth::ExistingKey(bytes) => (bytes, 0),
            Growth::Transient(bytes) => (bytes, bytes),
        };
        let take = |ledger: &mut Ledger| {
            let admitted = ledger.check(account, growth).or_else(|error| ledger.take_margin(account, growth, error));
            admitted.map(|()| ledger.add(account, bytes, transient))
        };
        let Err(exceeded) = self.budget.change(take) else {
            self.reserved += bytes;
            self.charged.add(account, bytes, transient);
            return true;
        };
        if now >= self.next_warning {
            self.next_warning = MonotonicTime(now.0.saturating_add(WARNING_INTERVAL_MS));
            tracing::warn!(
                topic = self.topic,
                %account,
                account_bytes = exceeded.used,
                allowance_bytes = exceeded.allowance,
                used_bytes = self.budget.used(),
                limit_bytes = exceeded.limit,
                ?growth,
                "coordinators have reached their memory limit for an account; refusing the request. Delete unused groups, \
                 lower offsets.retention.minutes or transactional.id.expiration.ms, or give the broker more memory"
            );
        }
        false
    }

    /// Charges state that already exists, even beyond the account's allowance. With [`Self::release`], this serves a
    /// coordinator that knows the size of each change, and therefore needs no measurements.
    pub fn charge(&mut self, account: &Account, bytes: usize) {
        self.budget.change(|ledger| ledger.add(account, bytes, 0));
        self.charged.add(account, bytes, 0);
    }

    /// Returns memory that was charged or reserved. Only for a coordinator without transient state.
    pub fn release(&mut self, account: &Account, bytes: usize) {
        if bytes > 0
            && let Some((own, _)) = self.charged.0.get_mut(account)
        {
            let bytes = bytes.min(*own);
            *own -= bytes;
            if *own == 0 {
                self.charged.0.remove(account);
            }
            self.budget.change(|ledger| {
                ledger.all.release(account, bytes);
                ledger.margin.release(account, bytes);
            });
        }
    }

    /// To be called after an event. Returns whether the state has to be measured now, since the reservations are large.
    /// Otherwise starts `timer` for a measurement if the budget is tight.
    #[must_use]
    pub fn plan_measurement<T: Clone + Ord + Hash>(
        &self,
        timers: &mut Timers<T>,
        timer: T,
        now: MonotonicTime,
    ) -> bool {
        let is_due = self.reserved > MIN_UNMEASURED_BYTES + self.measured / UNMEASURED_FRACTION;
        if !is_due && self.budget.used() > self.budget.limit_bytes / TIGHT_FRACTION && !timers.is_scheduled(&timer) {
            timers.schedule(timer, MonotonicTime(now.0.saturating_add(MEASUREMENT_DELAY_MS)));
        }
        is_due
    }

    /// Replaces the last measurement and the reservations since. The result may exceed the budget: a journal is always loaded.
    pub fn set_measured(&mut self, usage: MemoryUsage) {
        self.budget.change(|ledger| {
            for (account, (bytes, transient)) in &self.charged.0 {
                ledger.all.release(account, *bytes);
                ledger.transient.release(account, *transient);
            }
            for (account, (bytes, transient)) in &usage.0 {
                ledger.add(account, *bytes, *transient);
            }
            for (account, (before, _)) in &self.charged.0 {
                let after = usage.0.get(account).map_or(0, |(bytes, _)| *bytes);
                ledger.margin.release(account, before.saturating_sub(after));
            }
        });
        self.measured = usage.0.values().map(|(bytes, _)| bytes).sum();
        (self.charged, self.reserved) = (usage, 0);
    }
}

impl Drop for StateMemory {
    fn drop(&mut self) {
        self.set_measured(MemoryUsage::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coordinators_share_a_budget_whose_last_quarter_is_for_existing_keys() {
        let (budget, now, all) = (MemoryBudget::new(1_000), MonotonicTime(0), Account::COMMON);
        let [mut first, mut second] = [(); 2].map(|()| StateMemory::new(budget.clone(), "journal"));
        assert!(first.reserve(&all, Growth::NewKey(300), now));
        let mut timers = Timers::default();
        assert_eq!((first.plan_measurement(&mut timers, (), now), timers.next()), (false, None));
        assert!(!second.reserve(&all, Growth::NewKey(451), now));
        assert!(second.reserve(&all, Growth::ExistingKey(700), now));
        assert!(!first.reserve(&all, Growth::ExistingKey(1), now));
        assert_eq!((first.plan_measurement(&mut timers, (), now), timers.next()), (false, Some(MonotonicTime(1_000))));
        first.set_measured(MemoryUsage::of(&all, 2_000, 0));
        assert!(first.reserve(&all, Growth::Transient(250), now));
        assert!(!second.reserve(&all, Growth::Transient(1), now));
        assert!(first.reserve(&all, Growth::ExistingKey(0), now));
        drop(first);
        assert_eq!(budget.used(), 700);
    }

    #[test]
    fn existing_keys_can_grow_a_little_after_their_account_was_pushed_above_its_allowance() {
        let [app, other] = ["app", "other"].map(Account::user);
        // An upgrade, the growth of another account, and a budget that is almost full.
        for (own, others, allowed) in [(1_000, 0, 100), (600, 500, 100), (1_480, 0, 20)] {
            let mut memory = StateMemory::new(MemoryBudget::new(1_600), "journal");
            // In the second round, the measurement finds that the added memory is free again.
            for _ in 0..2 {
                let mut usage = MemoryUsage::of(&app, own, 0);
                usage.add(&other, others, 0);
                memory.set_measured(usage);
                let added = [Growth::NewKey(1), Growth::ExistingKey(1)]
                    .map(|growth| (0..200).filter(|_| memory.reserve(&app, growth, MonotonicTime(0))).count());
                assert_eq!(added, [0, allowed]);
            }
        }
    }

    #[test]
    fn an_account_leaves_memory_to_others_even_after_a_failover() {
        let (budget, now) = (MemoryBudget::new(1_600), MonotonicTime(0));
        let [mut own, mut taken_over] = [(); 2].map(|()| StateMemory::new(budget.clone(), "journal"));
        let [greedy, other, late] = ["greedy", "other", "late"].map(Account::user);
        let mut fill = |account: &Account| {
            [Growth::NewKey(1), Growth::ExistingKey(1)]
                .map(|growth| (0..2_000).filter(|_| own.reserve(account, growth, now)).count())
        };
        assert_eq!(fill(&greedy), [600, 200]);
        taken_over.set_measured(MemoryUsage::of(&greedy, 800, 0));
        assert_eq!([fill(&greedy), fill(&other)], [[0, 0], [300, 100]]);
        taken_over.set_measured(MemoryUsage::of(&greedy, 1_200, 0));
        assert_eq!(fill(&late), [0, 0], "the budget is exceeded by half");
    }
}
