// SPDX-License-Identifier: Apache-2.0
//! Measures the rate at which a client uses a resource that has a quota.

use std::collections::VecDeque;

use odradek_model::MonotonicTime;

/// The time over which a rate is measured, in samples.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaWindow {
    /// Number of samples, the current one included: `quota.window.num`.
    pub samples: u32,
    /// Length of a sample: `quota.window.size.seconds`.
    pub sample_ms: i64,
}

impl QuotaWindow {
    /// The length of all samples.
    fn length_ms(self) -> i64 {
        self.sample_ms * i64::from(self.samples)
    }

    /// The length of the complete samples.
    pub(super) fn complete_ms(self) -> i64 {
        self.sample_ms * i64::from(self.samples.saturating_sub(1))
    }
}

/// What measures the use of a client.
pub trait Meter: Default {
    /// Whether the meter is in the same state as a new one.
    fn is_unused(&self, window: QuotaWindow, now: MonotonicTime) -> bool;
}

/// The average rate over a window (`Rate` and `SampledStat`).
#[derive(Clone, Debug, Default)]
pub struct SampledRate {
    /// Oldest first. Each begins at least the length of a sample after the one before, and is removed when its last
    /// event is as old as the window: so there is at most one more than [`QuotaWindow::samples`].
    samples: VecDeque<Sample>,
}

#[derive(Clone, Debug)]
struct Sample {
    begin: MonotonicTime,
    last_event: MonotonicTime,
    amount: f64,
}

impl Meter for SampledRate {
    fn is_unused(&self, window: QuotaWindow, now: MonotonicTime) -> bool {
        self.samples.back().is_none_or(|last| last.is_obsolete(window, now))
    }
}

impl Sample {
    fn is_obsolete(&self, window: QuotaWindow, now: MonotonicTime) -> bool {
        now.millis_since(self.last_event) >= window.length_ms()
    }
}

impl SampledRate {
    /// Adds an amount; a negative one cancels an earlier one.
    pub fn record(&mut self, amount: f64, window: QuotaWindow, now: MonotonicTime) {
        while self.samples.pop_front_if(|oldest| oldest.is_obsolete(window, now)).is_some() {}
        match self.samples.back_mut().filter(|last| now.millis_since(last.begin) < window.sample_ms) {
            Some(current) => {
                current.amount += amount;
                current.last_event = now;
            }
            None => self.samples.push_back(Sample { begin: now, last_event: now, amount }),
        }
    }

    /// The amount in the window.
    pub(super) fn total(&self, window: QuotaWindow, now: MonotonicTime) -> f64 {
        self.samples.iter().filter(|sample| !sample.is_obsolete(window, now)).map(|sample| sample.amount).sum()
    }

    /// Time until the average rate falls to the limit if nothing else is recorded; 0 if it is not above
    /// (`QuotaUtils.throttleTime`).
    pub fn throttle_ms(&self, limit: f64, window: QuotaWindow, now: MonotonicTime) -> i64 {
        let oldest = self.samples.iter().find(|sample| !sample.is_obsolete(window, now));
        let elapsed = oldest.map_or(0, |oldest| now.millis_since(oldest.begin));
        // Missing complete samples count as empty ones, so that a client may begin with a burst.
        let missing = (i64::from(window.samples) - 1 - elapsed / window.sample_ms).max(0);
        let elapsed = (elapsed + missing * window.sample_ms).max(1) as f64;
        let rate = self.total(window, now) / elapsed * 1000.0;
        if rate <= limit { 0 } else { ((rate - limit) / limit * elapsed).round() as i64 }
    }
}

/// A bucket with tokens for one window, which is refilled at the rate of the limit (`TokenBucket`). It is stored as the
/// time at which it will be full.
#[derive(Clone, Debug, Default)]
pub struct TokenBucket {
    /// In milliseconds. Fractions matter if the limit is above 1000 a second.
    full_at: f64,
}

impl Meter for TokenBucket {
    fn is_unused(&self, _window: QuotaWindow, now: MonotonicTime) -> bool {
        self.full_at <= now.0 as f64
    }
}

impl TokenBucket {
    /// Takes tokens, even if there are fewer: the rest is a debt.
    pub fn take(&mut self, tokens: f64, limit: f64, now: MonotonicTime) {
        self.full_at = self.full_at.max(now.0 as f64) + tokens / limit * 1000.0;
    }

    /// Time until the debt is settled; 0 without one.
    pub fn throttle_ms(&self, window: QuotaWindow, now: MonotonicTime) -> i64 {
        (self.full_at - now.0 as f64 - window.length_ms() as f64).ceil().max(0.0) as i64
    }
}
