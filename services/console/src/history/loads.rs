// SPDX-License-Identifier: Apache-2.0
//! Records the load of each broker over time, as a multiple of the mean.

use std::collections::BTreeMap;

use odradek_admin::overview::BrokerTraffic;

use super::series::{Curve, DAY_MS, Series};

/// Brokers with a series: the most that a Cluster can have. A series takes 1.8 kB, so all take 0.4 MB.
const MAX_BROKERS: usize = 200;

/// The time of each broker's last value, and its series.
#[derive(Debug, Default)]
pub(super) struct Loads(BTreeMap<i32, (i64, Series)>);

impl Loads {
    /// Adds the loads that are known. An unknown load leaves a gap.
    pub(super) fn add(&mut self, now: i64, brokers: &[BrokerTraffic]) {
        self.0.retain(|_, (last, _)| now - *last < DAY_MS);
        for broker in brokers {
            if let Some(load) = broker.load
                && (self.0.len() < MAX_BROKERS || self.0.contains_key(&broker.id))
            {
                let (last, series) = self.0.entry(broker.id).or_default();
                *last = now;
                series.add(now, load);
            }
        }
    }

    pub(super) fn curve(&self, broker: i32, now: i64, span_ms: i64) -> Option<Curve> {
        self.0.get(&broker).map(|(_, series)| series.curve(now, span_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(id: i32, load: Option<f64>) -> BrokerTraffic {
        BrokerTraffic { id, load, rates: None }
    }

    #[test]
    fn an_unknown_load_leaves_a_gap() {
        let mut loads = Loads::default();
        for (time, load) in [(0, Some(1.5)), (30_000, None), (60_000, Some(1.0))] {
            loads.add(time, &[broker(0, load)]);
        }
        assert_eq!(loads.curve(0, 60_000, 60_000).unwrap().points, [(0, 1.5), (60_000, 1.0)]);
    }

    #[test]
    fn the_series_are_bounded_and_removed_brokers_expire() {
        let mut loads = Loads::default();
        let brokers: Vec<_> = (0..300).map(|id| broker(id, Some(1.0))).collect();
        loads.add(0, &brokers);
        assert_eq!(loads.0.len(), MAX_BROKERS);
        loads.add(DAY_MS, &brokers[299..]);
        assert_eq!(loads.0.into_keys().collect::<Vec<_>>(), [299]);
    }
}
