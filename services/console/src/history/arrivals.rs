// SPDX-License-Identifier: Apache-2.0
//! Estimates when the records of a partition arrived, from the end offsets that the console saw at different times.
//!
//! This lets the console show lag as a duration even to an account that may not read records.

use odradek_admin::overview::{LagSource, LagTime};
use odradek_model::Offset;

/// Observations of one partition, 16 bytes each. Their distances grow with their age, by about half from one to the
/// next over a day.
const MAX_OBSERVATIONS: usize = 15;

/// Times and ends, the oldest first. The ends never decrease.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrivals(Vec<(i64, Offset)>);

impl Arrivals {
    /// Adds an observation, and drops those that no offset from `first_unread` on needs.
    pub(super) fn add(&mut self, now: i64, end: Offset, first_unread: Offset) {
        let seen = &mut self.0;
        // The topic was created again, an unclean election truncated it, or the clock was set back.
        if seen.last().is_some_and(|(time, last)| end < *last || now < *time) {
            seen.clear();
        }
        // Of a time without new records, only its start and its end tell something.
        if matches!(seen[..], [.., (_, one), (_, other)] if one == end && other == end) {
            seen.pop();
        }
        seen.push((now, end));
        let read = seen.partition_point(|(_, end)| *end <= first_unread);
        seen.drain(..read.saturating_sub(1));
        if seen.len() > MAX_OBSERVATIONS {
            // The first two enclose the first unread record, so they stay.
            let gap = |index: usize| (seen[index + 1].0 - seen[index - 1].0) as f64 / (now - seen[index].0 + 1) as f64;
            if let Some(index) = (2..seen.len() - 1).min_by(|one, other| gap(*one).total_cmp(&gap(*other))) {
                seen.remove(index);
            }
        }
    }

    /// The age of the record at `offset`, which is below the current `end`.
    pub(super) fn age(&self, offset: Offset, now: i64, end: Offset) -> Option<LagTime> {
        let index = self.0.partition_point(|(_, end)| *end <= offset);
        let Some(before) = index.checked_sub(1).map(|index| self.0[index]) else {
            return self.0.first().map(|(time, _)| LagTime { ms: (now - time).max(1), source: LagSource::LowerBound });
        };
        let after = self.0.get(index).copied().unwrap_or((now, end));
        let share = ((offset - before.1) as f64 + 0.5) / (after.1 - before.1).max(1) as f64;
        let arrived = before.0 + (share * (after.0 - before.0) as f64) as i64;
        Some(LagTime { ms: (now - arrived).max(1), source: LagSource::Estimate })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::DAY_MS;

    #[test]
    fn an_age_is_interpolated_or_a_lower_bound() {
        let mut arrivals = Arrivals::default();
        assert_eq!(arrivals.age(0, 0, 100), None);
        arrivals.add(0, 100, 0);
        arrivals.add(30_000, 400, 0);
        let age = |offset| arrivals.age(offset, 40_000, 410).map(|age| (age.ms, age.source));
        assert_eq!(age(99), Some((40_000, LagSource::LowerBound)));
        assert_eq!(age(250), Some((24_950, LagSource::Estimate)));
        assert_eq!(age(409), Some((500, LagSource::Estimate)));
    }

    #[test]
    fn a_day_of_lag_fits_into_the_bound_and_keeps_its_start() {
        let mut arrivals = Arrivals::default();
        // 1 record a second, and 10 in the last six hours. The group stops at offset 610.
        let end = |time: i64| time / 1000 + 9 * ((time - DAY_MS * 3 / 4).max(0) / 1000);
        for time in (0..=DAY_MS).step_by(30_000) {
            arrivals.add(time, end(time), end(time).min(610));
            assert!(arrivals.0.len() <= MAX_OBSERVATIONS);
        }
        let age = |offset| arrivals.age(offset, DAY_MS, end(DAY_MS)).unwrap().ms;
        assert!((age(610) - (DAY_MS - 610_000)).abs() < 1000, "{}", age(610));
        for true_age in [60_000, 3_600_000, 5 * 3_600_000, 12 * 3_600_000] {
            let found = age(end(DAY_MS - true_age));
            assert!((found - true_age).abs() < true_age / 2, "{found} instead of {true_age}");
        }
    }

    #[test]
    fn a_record_after_a_long_pause_is_young() {
        let mut arrivals = Arrivals::default();
        for time in (0..=DAY_MS).step_by(30_000) {
            arrivals.add(time, 5, 0);
        }
        assert_eq!(arrivals.age(5, DAY_MS + 10_000, 6).unwrap().ms, 5000);
        assert_eq!(arrivals.age(4, DAY_MS, 5).unwrap().ms, DAY_MS);
    }

    #[test]
    fn a_topic_that_was_created_again_has_no_past() {
        let mut arrivals = Arrivals::default();
        arrivals.add(0, 100, 0);
        arrivals.add(60_000, 3, 0);
        assert_eq!(arrivals.age(1, 61_000, 3), Some(LagTime { ms: 1000, source: LagSource::LowerBound }));
    }
}
