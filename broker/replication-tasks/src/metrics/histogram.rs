// SPDX-License-Identifier: Apache-2.0
//! A histogram of durations for hot paths: no lock, and threads rarely share a cache line.
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// Upper bounds of the buckets in microseconds: from an append to the page cache to the request timeout of clients.
const BOUNDS_MICROS: [u64; 18] = [
    25, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000, 30_000_000,
];
/// The last bucket has no upper bound.
const BUCKETS: usize = BOUNDS_MICROS.len() + 1;
/// Copies of the buckets, of 320 bytes each. Threads take them in turn.
const SHARDS: usize = 8;

/// The number of durations in each bucket, and their sum in nanoseconds.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Shard([(AtomicU64, AtomicU64); BUCKETS]);

#[derive(Debug, Default)]
pub struct Histogram(Box<[Shard; SHARDS]>);

/// The content of a histogram at one moment.
#[derive(Debug, Clone, Default)]
pub struct HistogramCounts([(u64, u64); BUCKETS]);

impl Histogram {
    /// Counts a duration.
    pub fn observe(&self, duration: Duration) {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static SHARD: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS);
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_MICROS.iter().position(|bound| nanos <= bound * 1_000).unwrap_or(BUCKETS - 1);
        let (count, sum) = &self.0[SHARD.with(|shard| *shard)].0[bucket];
        count.fetch_add(1, Ordering::Relaxed);
        sum.fetch_add(nanos, Ordering::Relaxed);
    }

    /// The durations so far.
    pub fn counts(&self) -> HistogramCounts {
        let mut counts = HistogramCounts::default();
        for shard in &self.0 {
            for (total, (count, sum)) in counts.0.iter_mut().zip(&shard.0) {
                *total = (total.0 + count.load(Ordering::Relaxed), total.1.wrapping_add(sum.load(Ordering::Relaxed)));
            }
        }
        counts
    }
}

impl HistogramCounts {
    /// Number of durations.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|(count, _)| count).sum()
    }

    /// Their sum.
    pub fn sum(&self) -> Duration {
        self.0.iter().map(|(_, nanos)| Duration::from_nanos(*nanos)).sum()
    }

    /// Each upper bound, with the number of durations that are not above it.
    pub fn cumulative(&self) -> impl Iterator<Item = (Duration, u64)> {
        BOUNDS_MICROS.iter().zip(&self.0).scan(0, |total, (bound, (count, _))| {
            *total += count;
            Some((Duration::from_micros(*bound), *total))
        })
    }

    /// The durations that were counted after `earlier`.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        Self(std::array::from_fn(|at| {
            (self.0[at].0.saturating_sub(earlier.0[at].0), self.0[at].1.wrapping_sub(earlier.0[at].1))
        }))
    }

    /// Estimates the duration that a share of all, from 0 to 1, does not exceed; zero without any. The durations of a
    /// bucket are taken as spread evenly around their mean, so that fetches that all wait for 501 ms do not count as
    /// anything up to the next bound.
    pub fn quantile(&self, share: f64) -> Duration {
        let mut rank = share * self.count() as f64;
        for (at, (count, nanos)) in self.0.iter().enumerate().filter(|(_, (count, _))| *count > 0) {
            let count = *count as f64;
            if rank <= count {
                let lower = at.checked_sub(1).map_or(0.0, |below| BOUNDS_MICROS[below] as f64);
                let upper = BOUNDS_MICROS.get(at).map_or(f64::INFINITY, |bound| *bound as f64);
                // Count and sum are not read at the same moment.
                let mean = (*nanos as f64 / 1e3 / count).clamp(lower, upper);
                let spread = (mean - lower).min(upper - mean);
                return Duration::from_nanos(((mean + spread * (2.0 * rank / count - 1.0)) * 1e3) as u64);
            }
            rank -= count;
        }
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(millis: impl IntoIterator<Item = u64>) -> Histogram {
        let histogram = Histogram::default();
        millis.into_iter().for_each(|millis| histogram.observe(Duration::from_millis(millis)));
        histogram
    }

    #[test]
    fn buckets_include_their_upper_bound_and_the_counts_of_all_threads() {
        let histogram = of([1, 2, 60_000]);
        std::thread::scope(|scope| _ = scope.spawn(|| histogram.observe(Duration::from_millis(1))));
        let counts = histogram.counts();
        let up_to = |micros| counts.cumulative().find(|(bound, _)| bound.as_micros() == micros).unwrap().1;
        assert_eq!([up_to(500), up_to(1_000), up_to(2_500), up_to(30_000_000)], [0, 2, 3, 3]);
        assert_eq!((counts.count(), counts.sum()), (4, Duration::from_millis(60_004)));
    }

    #[test]
    fn quantiles_are_close_for_even_and_for_equal_durations() {
        let millis = |histogram: &Histogram, share| histogram.counts().quantile(share).as_millis();
        let even = of(1..=1_000);
        assert!((495..=505).contains(&millis(&even, 0.5)) && (985..=995).contains(&millis(&even, 0.99)));
        assert!((500..=502).contains(&millis(&of([501; 10]), 0.99)));
        assert_eq!(of([0; 10]).counts().quantile(0.99), Duration::ZERO);
        assert_eq!(of([]).counts().quantile(0.99), Duration::ZERO);
    }

    #[test]
    fn earlier_durations_can_be_left_out() {
        let histogram = of([900; 100]);
        let earlier = histogram.counts();
        histogram.observe(Duration::from_millis(2));
        let recent = histogram.counts().since(&earlier);
        assert_eq!((recent.count(), recent.quantile(0.5)), (1, Duration::from_millis(2)));
    }
}
