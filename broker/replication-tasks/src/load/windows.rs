// SPDX-License-Identifier: Apache-2.0
//! The arithmetic of exponential averages over five minutes, an hour and a day.
use std::ops::{Add, Mul};
use std::time::Duration;

use odradek_model::MonotonicTime;
use odradek_wire::messages::LoadAverages;

const TICK: Duration = Duration::from_secs(5);
/// No divisor makes a tick shorter than this.
const MIN_TICK_MS: i64 = 100;

/// One number for each window.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ByWindow {
    short: f64,
    pub(super) hour: f64,
    day: f64,
}

impl ByWindow {
    pub(super) fn combine(self, other: Self, with: impl Fn(f64, f64) -> f64) -> Self {
        Self { short: with(self.short, other.short), hour: with(self.hour, other.hour), day: with(self.day, other.day) }
    }

    pub(super) fn times(self, factor: f64) -> Self {
        Self { short: self.short * factor, hour: self.hour * factor, day: self.day * factor }
    }

    pub(super) fn rounded(self) -> LoadAverages {
        LoadAverages { short: self.short.round() as i64, hour: self.hour.round() as i64, day: self.day.round() as i64 }
    }

    /// Turns decayed sums into the mean rates of the time that `weight` stands for.
    pub(super) fn per(self, weight: Self) -> LoadAverages {
        self.combine(weight, mean).rounded()
    }
}

pub(super) fn mean(sum: f64, weight: f64) -> f64 {
    if weight > 0.0 { sum / weight } else { 0.0 }
}

impl Add for ByWindow {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, |left, right| left + right)
    }
}

impl Mul for ByWindow {
    type Output = Self;

    fn mul(self, other: Self) -> Self {
        self.combine(other, |left, right| left * right)
    }
}

/// The windows and the other durations of the meter, shortened by `balance.time.divisor`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Windows {
    pub(super) divisor: i64,
}

impl Windows {
    pub(super) fn scaled_ms(self, duration: Duration) -> i64 {
        duration.as_millis() as i64 / self.divisor
    }

    pub(super) fn tick_ms(self) -> i64 {
        self.scaled_ms(TICK).max(MIN_TICK_MS)
    }

    /// Whether at most the shortened `duration` has passed since `then`.
    pub(super) fn is_within(self, duration: Duration, then: MonotonicTime, now: MonotonicTime) -> bool {
        now.millis_since(then) <= self.scaled_ms(duration)
    }

    /// The part of a sum that is left after this time.
    pub(super) fn decay(self, elapsed_ms: i64) -> ByWindow {
        let minutes = elapsed_ms as f64 * self.divisor as f64 / 60_000.0;
        ByWindow { short: (-minutes / 5.0).exp(), hour: (-minutes / 60.0).exp(), day: (-minutes / 1_440.0).exp() }
    }

    /// The weight of a period that ended `ago_ms` ago. The whole past has the weight 1.
    pub(super) fn weight(self, length_ms: i64, ago_ms: i64) -> ByWindow {
        self.decay(length_ms).combine(self.decay(ago_ms), |before, left| (1.0 - before) * left)
    }

    /// What one byte that is spread over such a period adds to a sum of bytes per second.
    pub(super) fn per_byte(self, length_ms: i64, ago_ms: i64) -> ByWindow {
        let length_ms = length_ms.max(1);
        self.weight(length_ms, ago_ms).times(1_000.0 / length_ms as f64)
    }
}
