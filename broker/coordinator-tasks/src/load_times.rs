// SPDX-License-Identifier: Apache-2.0
//! Records how long coordinators took to read their logs (`partition-load-time` in Kafka's metrics).

use parking_lot::Mutex;

/// Counts all journals since the start of the broker.
#[derive(Debug, Default)]
pub(crate) struct LoadTimes(Mutex<Totals>);

#[derive(Debug, Default)]
struct Totals {
    count: i64,
    sum_ms: i64,
    max_ms: i64,
}

impl LoadTimes {
    pub(crate) fn record(&self, time_ms: i64) {
        let mut totals = self.0.lock();
        totals.count += 1;
        totals.sum_ms += time_ms;
        totals.max_ms = totals.max_ms.max(time_ms);
    }

    /// The longest and the average time in milliseconds; 0 if no journal was read.
    pub(crate) fn max_and_average(&self) -> (i64, i64) {
        let totals = self.0.lock();
        (totals.max_ms, totals.sum_ms / totals.count.max(1))
    }
}
