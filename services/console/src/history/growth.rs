// SPDX-License-Identifier: Apache-2.0
//! Derives bytes per second from the sizes of the leaders' logs in successive samples, because Kafka's protocol offers
//! no byte counter.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use odradek_admin::overview::Sample;

use super::series::{Curve, Series};
use super::traffic::belongs_to_brokers;

/// Their table has 131,072 entries of 25 bytes: 3.3 MB. A larger cluster has no rate.
const MAX_PARTITIONS: usize = 100_000;

#[derive(Debug, Default)]
pub(super) struct Growth {
    time: i64,
    /// Size and bytes a second, by a hash of topic, partition and leader: replicas differ in size.
    logs: HashMap<u64, (i64, f64)>,
    hasher: RandomState,
    total: Series,
}

impl Growth {
    pub(super) fn add(&mut self, now: i64, sample: &Sample) {
        let (before, seconds) = (std::mem::take(&mut self.logs), (now - self.time) as f64 / 1000.0);
        self.time = now;
        if seconds <= 0.0 || sample.sizes.values().map(Vec::len).sum::<usize>() > MAX_PARTITIONS {
            return;
        }
        let mut total = None;
        for (topic, sizes) in sample.sizes.iter().filter(|(topic, _)| !belongs_to_brokers(topic)) {
            for (index, (size, end)) in sizes.iter().zip(sample.ends.get(topic).into_iter().flatten()).enumerate() {
                let Some(size) = *size else { continue };
                let key = self.hasher.hash_one((topic, index, end.leader));
                // If retention or compaction has shrunk the log, its previous rate is the best estimate.
                let rate =
                    before.get(&key).map(|&(old, rate)| if size < old { rate } else { (size - old) as f64 / seconds });
                if let Some(rate) = rate {
                    *total.get_or_insert(0.0) += rate;
                }
                self.logs.insert(key, (size, rate.unwrap_or(0.0)));
            }
        }
        if let Some(total) = total {
            self.total.add(now, total);
        }
    }

    pub(super) fn curve(&self, now: i64, span_ms: i64) -> Curve {
        self.total.curve(now, span_ms)
    }
}

#[cfg(test)]
mod tests {
    use odradek_admin::overview::PartitionEnd;

    use super::*;

    #[test]
    fn deleted_segments_and_new_leaders_do_not_count_as_traffic() {
        let mut growth = Growth::default();
        for (step, (leader, size)) in (1..).zip([(0, 9000), (0, 12_000), (0, 500), (1, 90_000), (1, 90_600)]) {
            let ends = [("t".to_owned(), vec![PartitionEnd { leader: Some(leader), offset: None }])].into();
            let sizes = [("t".to_owned(), vec![Some(size)])].into();
            growth.add(step * 30_000, &Sample { ends, sizes, ..Sample::default() });
        }
        assert_eq!(growth.curve(150_000, 150_000).points, [(60_000, 100.0), (90_000, 100.0), (150_000, 20.0)]);
    }
}
