// SPDX-License-Identifier: Apache-2.0
//! Chooses the heartbeat interval that a response tells a member to use.
//!
//! Members learn of a rebalance only through their heartbeats. A broker with few members can afford more heartbeats, so
//! it sets a shorter interval than Kafka does (decision 21).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The shortest interval in a stable group.
const MIN_STABLE_INTERVAL_MS: i32 = 1_000;
/// 2,000 heartbeats a second take about a tenth of a core.
const HEARTBEATS_PER_MS: usize = 2;
/// A member waits for up to three heartbeats in a rebalance. Together they take less than one stable interval.
const REBALANCE_SPEEDUP: i32 = 4;

/// The number of members on a broker. A clone is the same counter.
#[derive(Clone, Debug, Default)]
pub struct MemberCount(Arc<AtomicUsize>);

impl MemberCount {
    /// Never above `configured_ms`, the group's setting.
    pub(crate) fn heartbeat_interval_ms(&self, configured_ms: i32, is_rebalancing: bool) -> i32 {
        let by_load = i32::try_from(self.0.load(Ordering::Relaxed) / HEARTBEATS_PER_MS).unwrap_or(i32::MAX);
        let speedup = if is_rebalancing { REBALANCE_SPEEDUP } else { 1 };
        (by_load.max(MIN_STABLE_INTERVAL_MS) / speedup).min(configured_ms)
    }
}

/// One group's part of a [`MemberCount`]. Dropping it subtracts that part.
#[derive(Debug)]
pub(crate) struct CountedMembers {
    total: MemberCount,
    members: usize,
}

impl CountedMembers {
    pub(crate) fn new(total: MemberCount) -> Self {
        Self { total, members: 0 }
    }

    pub(crate) fn set(&mut self, members: usize) {
        self.total.0.fetch_add(members, Ordering::Relaxed);
        self.total.0.fetch_sub(std::mem::replace(&mut self.members, members), Ordering::Relaxed);
    }
}

impl Drop for CountedMembers {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_follows_the_members_of_the_broker() {
        let total = MemberCount::default();
        let intervals = || [false, true].map(|is_rebalancing| total.heartbeat_interval_ms(5_000, is_rebalancing));
        let mut group = CountedMembers::new(total.clone());
        for (members, expected) in [(3, [1_000, 250]), (4_000, [2_000, 500]), (50_000, [5_000, 5_000])] {
            group.set(members);
            assert_eq!(intervals(), expected);
        }
        drop(group);
        assert_eq!(intervals(), [1_000, 250]);
    }
}
