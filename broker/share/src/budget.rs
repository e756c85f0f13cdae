// SPDX-License-Identifier: Apache-2.0
//! The limits that apply to all share leaders of a broker together, such as the number of sessions and ranges. Each
//! account has an allowance of each limit.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::{Account, Allowances, MonotonicTime};
use parking_lot::Mutex;

use crate::messages::{Now, ShareError};

/// Memory of a range: 48 bytes, and up to a third of spare capacity.
pub const RANGE_BYTES: usize = 64;
/// Ranges that a share partition may have even if other groups have used up the broker's: 4 KiB.
pub(crate) const GUARANTEED_RANGES: i64 = 64;
/// Loads that fetches may start on a broker: an eighth of the calls that can wait for a share coordinator, so that the
/// writes of other groups still get through.
const MAX_FETCH_LOADS: usize = 2048;
/// Delayed ranges are read again at 64 MB/s, counted after decompression: about a tenth of a core.
const REREAD_BYTES_PER_MICROSECOND: i64 = 64;
/// Unused time of that rate which is saved up, so that small reads never pause.
const REREAD_BURST_MS: i64 = 250;

/// Bounds of one broker.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// `group.share.max.share.sessions`.
    pub max_sessions: usize,
    /// Partitions in all sessions, of about 64 bytes each.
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

#[derive(Debug)]
struct SessionAllowances {
    sessions: Allowances<Account>,
    partitions: Allowances<Account>,
}

/// The monotonic microseconds until which the past reads of each group have used its part of the rate. A group is
/// listed only until that time has passed.
type Rereads = BTreeMap<Account, BTreeMap<Arc<str>, i64>>;

/// How much of the [`Limits`] is in use. Concurrent leaders can exceed `max_ranges` by one fetch each.
#[derive(Debug)]
pub struct Budget {
    pub(crate) limits: Limits,
    pub(crate) loads: Mutex<Allowances<Account>>,
    ranges: Mutex<Allowances<Account>>,
    sessions: Mutex<SessionAllowances>,
    rereads: Mutex<Rereads>,
}

impl Budget {
    /// A budget of which nothing is used.
    pub fn new(limits: Limits) -> Self {
        let (sessions, partitions) =
            (Allowances::new(limits.max_sessions), Allowances::new(limits.max_session_partitions));
        Self {
            limits,
            loads: Mutex::new(Allowances::new(MAX_FETCH_LOADS)),
            ranges: Mutex::new(Allowances::new(limits.max_ranges)),
            sessions: Mutex::new(SessionAllowances { sessions, partitions }),
            rereads: Mutex::default(),
        }
    }

    /// Open sessions.
    pub fn sessions(&self) -> usize {
        self.sessions.lock().sessions.used()
    }

    /// What counts against [`Limits::max_ranges`].
    pub fn ranges(&self) -> usize {
        self.ranges.lock().used()
    }

    pub(crate) fn add_ranges(&self, account: &Account, difference: i64) {
        let (mut ranges, count) = (self.ranges.lock(), difference.unsigned_abs() as usize);
        if difference < 0 {
            ranges.release(account, count);
        } else {
            ranges.add(account, count);
        }
    }

    /// The ranges that a share partition of this account may add to its `own`.
    pub(crate) fn spare_ranges(&self, account: &Account, own: i64) -> i64 {
        let spare = self.ranges.lock().available_to(account);
        i64::try_from(spare).unwrap_or(i64::MAX).max(GUARANTEED_RANGES - own)
    }

    pub(crate) fn reserve(&self, account: Option<&str>, usage: Usage) -> Result<(), ShareError> {
        let (account, mut allowances) = (account.map_or(Account::COMMON, Account::user), self.sessions.lock());
        allowances.sessions.check(&account, usage.sessions).or(Err(ShareError::SessionLimitReached))?;
        allowances.partitions.try_take(&account, usage.partitions).or(Err(ShareError::SessionLimitReached))?;
        allowances.sessions.add(&account, usage.sessions);
        Ok(())
    }

    pub(crate) fn release(&self, account: Option<&str>, usage: Usage) {
        let (account, mut allowances) = (account.map_or(Account::COMMON, Account::user), self.sessions.lock());
        allowances.sessions.release(&account, usage.sessions);
        allowances.partitions.release(&account, usage.partitions);
    }

    /// Counts a read of delayed ranges, and returns when its share partition may read the next. The accounts that are
    /// reading have equal parts of the rate, and so have the groups within an account. A group thus waits only for its
    /// own reads.
    pub(crate) fn charge_reread(&self, account: &Account, group: &Arc<str>, bytes: usize, now: Now) -> MonotonicTime {
        let earliest = now.after(-REREAD_BURST_MS).0.saturating_mul(1000);
        let mut rereads = self.rereads.lock();
        rereads.retain(|_, groups| {
            groups.retain(|_, until| *until > earliest);
            !groups.is_empty()
        });
        let accounts = rereads.len() + usize::from(!rereads.contains_key(account));
        let groups = rereads.entry(account.clone()).or_default();
        let parts = accounts * (groups.len() + usize::from(!groups.contains_key(group)));
        let until = groups.entry(Arc::clone(group)).or_insert(earliest);
        *until = until.saturating_add((bytes as i64 / REREAD_BYTES_PER_MICROSECOND).saturating_mul(parts as i64));
        MonotonicTime(*until / 1000)
    }
}
