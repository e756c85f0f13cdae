// SPDX-License-Identifier: Apache-2.0
//! The values of one quantity in the last 24 hours, in a fixed amount of memory.

use std::collections::VecDeque;

use super::INTERVAL_MS;

pub(crate) const HOUR_MS: i64 = 3_600_000;
pub(crate) const DAY_MS: i64 = 24 * HOUR_MS;
/// Resolution of the values that are older than an hour. A chart of a day then has a value for every second pixel.
const COARSE_STEP_MS: i64 = 300_000;

/// Each sample of the last hour, and the largest one of every five minutes of the last day: 408 values of 4 bytes.
#[derive(Clone, Debug)]
pub(super) struct Series {
    hour: Ring,
    day: Ring,
}

/// Values at equal distances in time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Curve {
    /// Distance of the values in milliseconds.
    pub(crate) step_ms: i64,
    /// Time in milliseconds since 1970 and value, the oldest first. Steps without a sample are left out.
    pub(crate) points: Vec<(i64, f64)>,
}

impl Default for Series {
    fn default() -> Self {
        Self { hour: Ring::new(INTERVAL_MS, HOUR_MS), day: Ring::new(COARSE_STEP_MS, DAY_MS) }
    }
}

impl Series {
    pub(super) fn add(&mut self, time: i64, value: f64) {
        self.hour.add(time, value as f32);
        self.day.add(time, value as f32);
    }

    /// The values of the `span_ms` before `now`.
    pub(super) fn curve(&self, now: i64, span_ms: i64) -> Curve {
        let ring = if span_ms <= HOUR_MS { &self.hour } else { &self.day };
        let first = ring.last_step + 1 - ring.values.len() as i64;
        let points = (first..).zip(&ring.values).map(|(step, value)| (step * ring.step_ms, f64::from(*value)));
        let points = points.filter(|(time, value)| !value.is_nan() && (now - span_ms..=now).contains(time));
        Curve { step_ms: ring.step_ms, points: points.collect() }
    }
}

impl Curve {
    /// Joins two curves with the same steps. A step that only one of them has keeps its value.
    pub(super) fn combine(mut self, other: Self, join: fn(f64, f64) -> f64) -> Self {
        self.points.extend(other.points);
        self.points.sort_by_key(|(time, _)| *time);
        self.points.dedup_by(|next, kept| {
            if next.0 == kept.0 {
                kept.1 = join(kept.1, next.1);
            }
            next.0 == kept.0
        });
        Self { step_ms: other.step_ms, points: self.points }
    }
}

/// The largest value of each of the last steps; NaN for a step without one.
#[derive(Clone, Debug)]
struct Ring {
    step_ms: i64,
    steps: usize,
    /// Number of the newest step, counted from 1970.
    last_step: i64,
    values: VecDeque<f32>,
}

impl Ring {
    fn new(step_ms: i64, span_ms: i64) -> Self {
        let steps = (span_ms / step_ms) as usize;
        Self { step_ms, steps, last_step: 0, values: VecDeque::with_capacity(steps) }
    }

    fn add(&mut self, time: i64, value: f32) {
        let step = time / self.step_ms;
        // If the clock was set back, the steps after its new time are dropped.
        let dropped = usize::try_from(self.last_step - step).unwrap_or(0);
        self.values.truncate(self.values.len().saturating_sub(dropped));
        let new = if self.values.is_empty() { 1 } else { (step - self.last_step).clamp(0, self.steps as i64) };
        for _ in 0..new {
            if self.values.len() == self.steps {
                self.values.pop_front();
            }
            self.values.push_back(f32::NAN);
        }
        self.last_step = step;
        if let Some(last) = self.values.back_mut() {
            *last = last.max(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_week_of_samples_takes_no_more_memory_than_a_day_and_keeps_peaks() {
        let (mut series, now) = (Series::default(), 7 * DAY_MS);
        let capacity = series.hour.values.capacity() + series.day.values.capacity();
        let peak = now - 5 * HOUR_MS + INTERVAL_MS;
        for time in (0..=now).step_by(INTERVAL_MS as usize) {
            series.add(time, if time == peak { 99.0 } else { 1.0 });
        }
        assert_eq!(series.hour.values.capacity() + series.day.values.capacity(), capacity);
        let (hour, day) = (series.curve(now, HOUR_MS), series.curve(now, DAY_MS));
        assert_eq!((hour.points.len(), day.points.len()), (120, 288));
        assert!(day.points.contains(&(now - 5 * HOUR_MS, 99.0)));
    }

    #[test]
    fn steps_without_samples_have_no_value() {
        let mut series = Series::default();
        series.add(DAY_MS, 1.0);
        series.add(DAY_MS + 90_000, 2.0);
        assert_eq!(series.curve(DAY_MS + 100_000, HOUR_MS).points, [(DAY_MS, 1.0), (DAY_MS + 90_000, 2.0)]);
        series.add(400 * DAY_MS, 3.0);
        assert_eq!(series.curve(400 * DAY_MS, DAY_MS).points, [(400 * DAY_MS, 3.0)]);
    }

    #[test]
    fn samples_continue_after_the_clock_was_set_back() {
        let mut series = Series::default();
        for (time, value) in [(0, 1.0), (60_000, 2.0), (30_000, 3.0)] {
            series.add(DAY_MS + time, value);
        }
        assert_eq!(series.curve(DAY_MS + 60_000, HOUR_MS).points, [(DAY_MS, 1.0), (DAY_MS + 30_000, 3.0)]);
    }
}
