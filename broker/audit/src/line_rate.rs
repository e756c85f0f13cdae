// SPDX-License-Identifier: Apache-2.0
//! Limits how many lines each holder may cause, and all holders together, with token buckets.
use std::collections::BTreeMap;

use odradek_model::MonotonicTime;

/// A bucket is stored as the time at which it is full again, so full buckets need no entry.
#[derive(Debug)]
pub(crate) struct LineRate<K> {
    line_ms: i64,
    burst_ms: i64,
    /// On the monotonic clock.
    full_at: BTreeMap<K, i64>,
}

impl<K: Ord + Clone> LineRate<K> {
    /// Allows `burst` lines at once, and then `per_second`, which must divide 1,000.
    pub(crate) fn new(burst: i64, per_second: i64) -> Self {
        let line_ms = 1000 / per_second;
        Self { line_ms, burst_ms: burst * line_ms, full_at: BTreeMap::new() }
    }

    /// Milliseconds until the holder may cause another line; 0 if it may do so now.
    pub(crate) fn wait_ms(&self, holder: &K, now: MonotonicTime) -> i64 {
        self.full_at.get(holder).map_or(0, |full_at| (full_at + self.line_ms - self.burst_ms - now.0).max(0))
    }

    /// Milliseconds until the holder's bucket contains all of these lines; `None` if the bucket is too small for them.
    fn wait_for_all_ms(&self, holder: &K, lines: usize, now: MonotonicTime) -> Option<i64> {
        let spare_ms = self.burst_ms - lines as i64 * self.line_ms;
        (spare_ms >= 0).then(|| self.full_at.get(holder).map_or(0, |full_at| (full_at - spare_ms - now.0).max(0)))
    }

    /// Takes lines from the holder's bucket, even if it is empty.
    pub(crate) fn charge(&mut self, holder: &K, lines: usize, now: MonotonicTime) {
        let full_at = self.full_at.entry(holder.clone()).or_insert(now.0);
        *full_at = (*full_at).max(now.0) + lines as i64 * self.line_ms;
    }

    /// Forgets the holders whose buckets are full.
    pub(crate) fn forget_idle(&mut self, now: MonotonicTime) {
        self.full_at.retain(|_, full_at| *full_at > now.0);
    }
}

/// One bucket for all holders together. While it is empty, each holder draws on a small reserve, which no other holder can use up.
#[derive(Debug)]
pub(crate) struct SharedRate<K> {
    common: LineRate<()>,
    reserves: LineRate<K>,
}

impl<K: Ord + Clone> SharedRate<K> {
    pub(crate) fn new(common: LineRate<()>, reserves: LineRate<K>) -> Self {
        Self { common, reserves }
    }

    /// Milliseconds until the holder may cause these lines; 0 if it may do so now.
    pub(crate) fn wait_ms(&self, holder: &K, lines: usize, now: MonotonicTime) -> i64 {
        let common_ms = self.common.wait_ms(&(), now);
        self.reserves.wait_for_all_ms(holder, lines, now).map_or(common_ms, |reserve_ms| reserve_ms.min(common_ms))
    }

    /// Takes lines that [`Self::wait_ms`] has just allowed.
    pub(crate) fn charge(&mut self, holder: &K, lines: usize, now: MonotonicTime) {
        if self.common.wait_ms(&(), now) == 0 {
            self.common.charge(&(), lines, now);
        } else {
            self.reserves.charge(holder, lines, now);
        }
    }

    /// Forgets the holders whose reserves are full.
    pub(crate) fn forget_idle(&mut self, now: MonotonicTime) {
        self.reserves.forget_idle(now);
    }
}
