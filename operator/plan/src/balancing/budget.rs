// SPDX-License-Identifier: Apache-2.0
//! Counts automatic moves against the daily limits. Does no I/O.
//!
//! The status contains one entry for each hour with a step. A whole entry counts until a day after its last step, so the limits
//! hold in any 24 hours. A time in the future is treated like one equally far in the past: a previous operator whose clock was
//! ahead then frees no budget, and an absurd time does not stop balancing permanently.

use std::time::Duration;

use odradek_crds::cluster::SpentBudget;

use crate::placement::{Measurement, Spent};

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
/// A day overlaps at most this number of hours.
const MAX_ENTRIES: usize = 25;

/// What the steps of the last day have used.
pub(super) fn spent(entries: &[SpentBudget], now_ms: i64, measurement: Measurement) -> Spent {
    let sum =
        of_last_day(entries, now_ms, measurement).iter().fold(SpentBudget::default(), |sum, entry| merge(&sum, entry));
    Spent {
        volume_bytes: sum.volume_bytes.unsigned_abs(),
        zone_moves: sum.zone_moves.unsigned_abs(),
        leader_moves: sum.leader_moves.unsigned_abs(),
        replica_bytes: sum.replica_bytes.unsigned_abs(),
    }
}

/// What remains of the interval after the last step; `None` if the next step may start.
pub(super) fn time_until_next_step(entries: &[SpentBudget], now_ms: i64, interval: Duration) -> Option<Duration> {
    entries.iter().map(|entry| interval.saturating_sub(age(entry, now_ms))).max().filter(|left| !left.is_zero())
}

/// Adds a step to the entries, and removes the expired ones.
pub(super) fn charge(entries: &[SpentBudget], step: Spent, now_ms: i64, measurement: Measurement) -> Vec<SpentBudget> {
    let signed = |amount: u64| i64::try_from(amount).unwrap_or(i64::MAX);
    let added = SpentBudget {
        last_step_ms: now_ms,
        volume_bytes: signed(step.volume_bytes),
        zone_moves: signed(step.zone_moves),
        leader_moves: signed(step.leader_moves),
        replica_bytes: signed(step.replica_bytes),
    };
    let hour_ms = (measurement.scaled(HOUR).as_millis() as i64).max(1);
    let mut entries = of_last_day(entries, now_ms, measurement);
    // The list can be full after a change of the clock or the divisor. Merging only makes an entry count for longer.
    let is_full = entries.len() >= MAX_ENTRIES;
    match entries.last_mut() {
        Some(last) if is_full || last.last_step_ms / hour_ms == now_ms / hour_ms => *last = merge(last, &added),
        _ => entries.push(added),
    }
    entries
}

fn of_last_day(entries: &[SpentBudget], now_ms: i64, measurement: Measurement) -> Vec<SpentBudget> {
    entries.iter().filter(|entry| age(entry, now_ms) <= measurement.scaled(DAY)).cloned().collect()
}

fn age(entry: &SpentBudget, now_ms: i64) -> Duration {
    Duration::from_millis(now_ms.abs_diff(entry.last_step_ms))
}

/// The sum of two entries, in which negative amounts count as zero.
fn merge(earlier: &SpentBudget, later: &SpentBudget) -> SpentBudget {
    let add = |one: i64, other: i64| one.max(0).saturating_add(other.max(0));
    SpentBudget {
        last_step_ms: later.last_step_ms,
        volume_bytes: add(earlier.volume_bytes, later.volume_bytes),
        zone_moves: add(earlier.zone_moves, later.zone_moves),
        leader_moves: add(earlier.leader_moves, later.leader_moves),
        replica_bytes: add(earlier.replica_bytes, later.replica_bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE_MOVE: Spent = Spent { volume_bytes: 0, zone_moves: 0, leader_moves: 1, replica_bytes: 0 };

    #[test]
    fn each_step_counts_for_a_day_and_at_most_an_hour_longer() {
        for time_divisor in [1, 60] {
            let measurement = Measurement { time_divisor, ..Measurement::default() };
            let mut entries = Vec::new();
            for step in 1..1000_u32 {
                // Twelve steps in each hour.
                let now_ms = i64::from(step * 300_000 / time_divisor);
                entries = charge(&entries, ONE_MOVE, now_ms, measurement);
                let counted = spent(&entries, now_ms, measurement).leader_moves;
                assert!((u64::from(step).min(24 * 12)..=25 * 12).contains(&counted), "step {step}: {counted}");
                assert!(entries.len() <= MAX_ENTRIES);
            }
        }
    }

    #[test]
    fn the_next_step_waits_for_the_rest_of_the_interval() {
        let entries = charge(&[], ONE_MOVE, 1000, Measurement::default());
        let left = |now_ms| time_until_next_step(&entries, now_ms, Duration::from_secs(5));
        assert_eq!([3000, 6000].map(left), [Some(Duration::from_secs(3)), None]);
    }

    #[test]
    fn forged_entries_neither_overflow_nor_stop_balancing() {
        let measurement = Measurement::default();
        let entry = |last_step_ms, leader_moves| SpentBudget { last_step_ms, leader_moves, ..SpentBudget::default() };
        let absurd = [entry(i64::MAX, 7), entry(i64::MIN, 7), entry(0, -7), entry(0, 2)];
        assert_eq!(spent(&absurd, 9_000_000, measurement).leader_moves, 2);
        assert_eq!(time_until_next_step(&absurd, 9_000_000, HOUR), None);
        let full = vec![entry(0, i64::MAX); MAX_ENTRIES];
        let charged = charge(&full, ONE_MOVE, 9_000_000, measurement);
        assert_eq!((charged.len(), charged.last()), (MAX_ENTRIES, Some(&entry(9_000_000, i64::MAX))));
    }
}
