// SPDX-License-Identifier: Apache-2.0
//! A token bucket that limits the average number of bytes per second, and allows bursts of up to one second's worth of
//! bytes. Must not depend on what it limits.

use odradek_model::MonotonicTime;

/// A limit of bytes per second. The size of a response is not known in advance, so a response may exceed the limit;
/// the next one then waits longer.
#[derive(Clone, Debug)]
pub struct Throttle {
    bytes_per_second: u64,
    /// Thousandths of bytes, so that a low rate holds over short times too. Negative after a response that exceeded
    /// the limit.
    tokens: i128,
    at: MonotonicTime,
}

impl Throttle {
    /// Starts with a full bucket. A rate of 0 counts as 1, since replication must not stop.
    pub fn new(bytes_per_second: u64, now: MonotonicTime) -> Self {
        let bytes_per_second = bytes_per_second.max(1);
        Self { bytes_per_second, tokens: i128::from(bytes_per_second) * 1000, at: now }
    }

    /// The rate.
    pub fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    /// `None` if bytes may be transferred now, else the time from which they may.
    pub fn wait_until(&mut self, now: MonotonicTime) -> Option<MonotonicTime> {
        self.refill(now);
        if self.tokens > 0 {
            return None;
        }
        let rate = i128::from(self.bytes_per_second);
        let wait = (1 - self.tokens).div_euclid(rate) + 1;
        Some(MonotonicTime(now.0.saturating_add(i64::try_from(wait).unwrap_or(i64::MAX))))
    }

    /// Records transferred bytes.
    pub fn record(&mut self, bytes: usize, now: MonotonicTime) {
        self.refill(now);
        self.tokens -= bytes as i128 * 1000;
    }

    fn refill(&mut self, now: MonotonicTime) {
        let rate = i128::from(self.bytes_per_second);
        let gained = i128::from(now.millis_since(self.at)) * rate;
        self.tokens = (self.tokens + gained).min(rate * 1000);
        self.at = self.at.max(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> MonotonicTime {
        MonotonicTime(ms)
    }

    #[test]
    fn a_response_above_the_limit_delays_the_next() {
        let mut throttle = Throttle::new(1_000, at(0));
        assert_eq!(throttle.wait_until(at(0)), None);
        throttle.record(5_000, at(0));
        let until = throttle.wait_until(at(0)).expect("four seconds of debt");
        assert!((4_000..4_010).contains(&until.0), "{until:?}");
        assert!(throttle.wait_until(at(3_999)).is_some());
        assert_eq!(throttle.wait_until(until), None);
    }

    #[test]
    fn unused_time_allows_at_most_one_second_of_bytes() {
        let mut throttle = Throttle::new(1_000, at(0));
        assert_eq!(throttle.wait_until(at(100_000)), None);
        throttle.record(1_001, at(100_000));
        assert!(throttle.wait_until(at(100_000)).is_some());
    }

    #[test]
    fn the_average_is_the_rate_for_all_sizes() {
        for size in [1, 999, 1_000_000] {
            let (mut throttle, mut now, mut bytes) = (Throttle::new(50_000, at(0)), at(0), 0u64);
            while now.0 < 100_000 {
                match throttle.wait_until(now) {
                    None => {
                        throttle.record(size, now);
                        bytes += size as u64;
                        if size < 50 {
                            now = at(now.0 + 1);
                        }
                    }
                    Some(until) => now = until,
                }
            }
            let most = 50_000 * 101 + size as u64;
            assert!(bytes <= most, "{size}: {bytes}");
            assert!(size < 50 || bytes >= 50_000 * 99, "{size}: {bytes}");
        }
    }
}
