// SPDX-License-Identifier: Apache-2.0
//! Counts latencies in constant memory, with a precision of better than 1%. The brokers' histograms have only 18 buckets,
//! which is too coarse for percentiles.
use std::time::Duration;

/// Each power of two is divided into 2^7 buckets, so a bucket is at most 1/128 of its values wide.
const PRECISION_BITS: u32 = 7;

/// Latencies in microseconds.
#[derive(Debug, Default)]
pub(super) struct Histogram {
    /// Grows to at most 58 × 128 buckets, for the largest `u64`.
    buckets: Vec<u64>,
    count: u64,
    max_micros: u64,
}

fn bucket_of(micros: u64) -> usize {
    let shift = (micros | 1).ilog2().saturating_sub(PRECISION_BITS);
    ((shift as usize) << PRECISION_BITS) + (micros >> shift) as usize
}

/// The largest value in a bucket.
fn upper_bound(bucket: usize) -> u64 {
    let shift = (bucket >> PRECISION_BITS).saturating_sub(1);
    let leading = (bucket - (shift << PRECISION_BITS)) as u64;
    (leading << shift) + ((1 << shift) - 1)
}

impl Histogram {
    pub(super) fn add(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let bucket = bucket_of(micros);
        if bucket >= self.buckets.len() {
            self.buckets.resize(bucket + 1, 0);
        }
        self.buckets[bucket] += 1;
        self.count += 1;
        self.max_micros = self.max_micros.max(micros);
    }

    /// The latency that this number of thousandths of all latencies do not exceed. It is rounded up, never down.
    pub(super) fn quantile(&self, thousandths: u64) -> Option<Duration> {
        let (rank, mut seen) = ((self.count * thousandths).div_ceil(1000).max(1), 0);
        let bucket = self.buckets.iter().position(|count| {
            seen += count;
            seen >= rank
        })?;
        Some(Duration::from_micros(upper_bound(bucket).min(self.max_micros)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_at_most_one_percent_too_high() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.quantile(500), None);
        (1..=1000_u64).for_each(|rank| histogram.add(Duration::from_micros(rank * rank)));
        for rank in 1..=1000 {
            let (exact, found) = (u128::from(rank * rank), histogram.quantile(rank).unwrap().as_micros());
            assert!((exact..=exact + exact / 100).contains(&found), "{found} for {exact}");
        }
        assert_eq!(histogram.quantile(1000), Some(Duration::from_secs(1)));
        assert_eq!([0, 255, u64::MAX].map(|micros| upper_bound(bucket_of(micros))), [0, 255, u64::MAX]);
    }
}
