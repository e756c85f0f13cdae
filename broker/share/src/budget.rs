// SPDX-License-Identifier: Apache-2.0
//! The limits that apply to all share leaders of a broker together, such as the number of sessions and ranges.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use odradek_model::MonotonicTime;
use parking_lot::{Mutex, MutexGuard};

use crate::messages::{Now, ShareError};

/// Memory of a range: 48 bytes, and up to a third of spare capacity.
pub const RANGE_BYTES: usize = 64;
/// Ranges that a share partition may have even if other groups have used up the broker's: 4 KiB.
pub(crate) const GUARANTEED_RANGES: i64 = 64;
/// Delayed ranges are read again at 64 MB/s, counted after decompression: about a tenth of a core.
const REREAD_BYTES_PER_MICROSECOND: i64 = 64;
/// Unused time of that rate which is saved up, so that small reads never pause.
const REREAD_BURST_MS: i64 = 250;

/// Bounds of one broker.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// `group.share.max.share.sessions`.
    pub max_sessions: usize,
    pub max_sessions_per_account: usize,
    /// Partitions in all sessions, of about 64 bytes each. An account may have half of them.
    pub max_session_partitions: usize,
    /// Ranges of all share partitions, of [`RANGE_BYTES`] each. Each locked record counts, since it can become a range.
    pub max_ranges: usize,
    /// Unlocked ranges of one share partition at which delayed ones are joined, or else new records wait. At least 2.
    pub max_waiting_ranges: usize,
}

impl Default for Limits {
    /// Kafka's number of sessions with 250 partitions each (32 MB), 200 MB of ranges, and snapshots of 200 KB.
    fn default() -> Self {
        Self {
            max_sessions: 2000,
            max_sessions_per_account: 1000,
            max_session_partitions: 500_000,
            max_ranges: 200_000_000 / RANGE_BYTES,
            max_waiting_ranges: 4000,
        }
    }
}

/// Sessions, and the partitions in them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) sessions: usize,
    pub(crate) partitions: usize,
}

impl Usage {
    fn plus(self, other: Self) -> Self {
        Self { sessions: self.sessions + other.sessions, partitions: self.partitions + other.partitions }
    }

    fn minus(self, other: Self) -> Self {
        Self { sessions: self.sessions - other.sessions, partitions: self.partitions - other.partitions }
    }
}

#[derive(Debug, Default)]
struct Ledger {
    total: Usage,
    accounts: BTreeMap<String, Usage>,
    /// Monotonic microseconds until which past reads have used the rate.
    rereads_until: Option<i64>,
}

/// How much of the [`Limits`] is in use. Concurrent leaders can exceed `max_ranges` by one fetch each.
#[derive(Debug)]
pub struct Budget {
    pub(crate) limits: Limits,
    ranges: AtomicI64,
    ledger: Mutex<Ledger>,
}

impl Budget {
    /// A budget of which nothing is used.
    pub fn new(limits: Limits) -> Self {
        Self { limits, ranges: AtomicI64::new(0), ledger: Mutex::default() }
    }

    /// Open sessions.
    pub fn sessions(&self) -> usize {
        self.ledger().total.sessions
    }

    /// What counts against [`Limits::max_ranges`].
    pub fn ranges(&self) -> usize {
        self.ranges.load(Relaxed) as usize
    }

    pub(crate) fn add_ranges(&self, difference: i64) {
        self.ranges.fetch_add(difference, Relaxed);
    }

    /// The ranges that a share partition may add to its `own`.
    pub(crate) fn spare_ranges(&self, own: i64) -> i64 {
        let spare = self.limits.max_ranges.saturating_sub(self.ranges());
        i64::try_from(spare).unwrap_or(i64::MAX).max(GUARANTEED_RANGES - own)
    }

    pub(crate) fn reserve(&self, account: Option<&str>, usage: Usage) -> Result<(), ShareError> {
        let (mut ledger, limits) = (self.ledger(), self.limits);
        let total = ledger.total.plus(usage);
        if total.sessions > limits.max_sessions || total.partitions > limits.max_session_partitions {
            return Err(ShareError::SessionLimitReached);
        }
        if let Some(account) = account {
            let own = ledger.accounts.get(account).copied().unwrap_or_default().plus(usage);
            if own.sessions > limits.max_sessions_per_account || own.partitions > limits.max_session_partitions / 2 {
                return Err(ShareError::SessionLimitReached);
            }
            ledger.accounts.insert(account.to_owned(), own);
        }
        ledger.total = total;
        Ok(())
    }

    pub(crate) fn release(&self, account: Option<&str>, usage: Usage) {
        let mut ledger = self.ledger();
        ledger.total = ledger.total.minus(usage);
        if let Some((account, own)) = account.and_then(|account| ledger.accounts.remove_entry(account))
            && own != usage
        {
            ledger.accounts.insert(account, own.minus(usage));
        }
    }

    /// Counts a read of delayed ranges, and returns when its share partition may read the next. So partitions take turns.
    pub(crate) fn charge_reread(&self, bytes: usize, now: Now) -> MonotonicTime {
        let mut ledger = self.ledger();
        let earliest = now.after(-REREAD_BURST_MS).0.saturating_mul(1000);
        let start = ledger.rereads_until.map_or(earliest, |until| until.max(earliest));
        let until = start.saturating_add(bytes as i64 / REREAD_BYTES_PER_MICROSECOND);
        ledger.rereads_until = Some(until);
        MonotonicTime(until / 1000)
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }
}
