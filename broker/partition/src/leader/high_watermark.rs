// SPDX-License-Identifier: Apache-2.0
//! Computes a leader's high watermark (`maybeIncrementLeaderHW`). Must not store the new value or wake requests.
//!
//! The high watermark is the smallest log end offset among the members of the maximal ISR **and** the replicas outside
//! it that are caught up and eligible to join. If those replicas did not count, a follower that is always slightly
//! behind a busy leader would never reach the high watermark, and so could never join the ISR.

use odradek_model::{MonotonicTime, Offset};

use crate::brokers::LocalBroker;
use crate::leader::Leader;
use crate::leader::isr::is_eligible;
use crate::planted::Planted;

impl Leader {
    /// The highest possible high watermark; `None` if a replica that counts has not fetched in this leader epoch.
    /// `own_end` is the offset up to which the leader's own log counts, `log_end` its log end.
    pub(crate) fn new_high_watermark(
        &self,
        own_end: Offset,
        log_end: Offset,
        local: &LocalBroker,
        now: MonotonicTime,
        planted: Planted,
    ) -> Option<Offset> {
        let mut committed = own_end;
        for (broker, progress) in &self.followers {
            if progress.log_end.is_some_and(|end| end >= committed) {
                continue;
            }
            let counts = self.is_in_maximal_isr(*broker, planted)
                || (progress.is_caught_up(log_end, now, local.replica_lag_time_max_ms)
                    && is_eligible(progress, local.brokers.status(*broker), planted));
            if counts {
                committed = progress.log_end?;
            }
        }
        Some(committed)
    }
}
