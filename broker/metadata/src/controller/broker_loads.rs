// SPDX-License-Identifier: Apache-2.0
//! The loads and full volumes that brokers report in their heartbeats, for the placement of new partitions.
//!
//! They exist only in the active controller's memory; a new controller learns them from the next heartbeats. A new
//! partition appears in the hourly averages only gradually, so it adds an assumed load in the meantime. Otherwise a
//! hundred topics that are created one after another would all choose the same broker.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::BrokerId;

use super::MonotonicMs;
use super::heartbeat::{Heartbeat, HeartbeatLoad};
use crate::records::RecordBody;
use crate::{Image, Record};

/// Assumed loads are fractions of the brokers' mean load, with this denominator.
const WHOLE_MEAN: u64 = 10_000;
/// A new follower is assumed to add 2 % of the mean load.
const NEW_FOLLOWER: u64 = 200;
/// A new leader is assumed to add 5 % of the mean load.
const NEW_LEADER: u64 = 500;
/// Partitions that are created in bulk on a few brokers, and perhaps deleted again, must not hide the measured loads for
/// hours. With this limit, another broker catches up after at most 80 new leaders.
const MAX_ASSUMED: u64 = 80 * NEW_LEADER;
/// Assumed loads halve at this interval, which is the window of the averages that replace them.
const HALF_LIFE_MS: i64 = 3_600_000;

/// What the placement of new partitions knows about the brokers' loads. The default prefers no broker.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PlacementLoads {
    /// The load of each unfenced broker. It is empty if a report is missing, or if no load is above `balance.min.load`.
    pub(super) by_broker: BTreeMap<BrokerId, u64>,
    pub(super) full_volumes: BTreeSet<BrokerId>,
}

/// The reported and the assumed loads. Each map has at most one entry for each registered broker.
#[derive(Debug)]
pub(super) struct BrokerLoads {
    reports: BTreeMap<BrokerId, HeartbeatLoad>,
    assumed: BTreeMap<BrokerId, u64>,
    halved_at: MonotonicMs,
}

impl BrokerLoads {
    pub(super) fn new(now: MonotonicMs) -> Self {
        Self { reports: BTreeMap::new(), assumed: BTreeMap::new(), halved_at: now }
    }

    /// Replaces a broker's report with the one in its accepted heartbeat.
    pub(super) fn update(&mut self, heartbeat: &Heartbeat) {
        if let Some(load) = &heartbeat.load {
            self.reports.insert(heartbeat.broker_id, load.clone());
        } else {
            self.reports.remove(&heartbeat.broker_id);
        }
    }

    pub(super) fn forget_unregistered(&mut self, image: &Image) {
        self.reports.retain(|id, _| image.broker(*id).is_some());
        self.assumed.retain(|id, _| image.broker(*id).is_some());
    }

    /// Adds the assumed load of the partitions that these records create.
    pub(super) fn add_created(&mut self, records: &[Record]) {
        for record in records {
            let RecordBody::Partition(partition) = &record.body else { continue };
            for id in &partition.replicas {
                let assumed = self.assumed.entry(BrokerId(*id)).or_default();
                *assumed = assumed.saturating_add(if *id == partition.leader { NEW_LEADER } else { NEW_FOLLOWER });
            }
        }
        // If the values were cut off instead, further partitions would add nothing and all choose the same broker.
        while self.assumed.values().any(|assumed| *assumed > MAX_ASSUMED) {
            for assumed in self.assumed.values_mut() {
                *assumed /= 2;
            }
        }
    }

    /// Ages the assumed loads, and returns the sums for a placement at this time.
    pub(super) fn for_placement(&mut self, image: &Image, now: MonotonicMs) -> PlacementLoads {
        let halvings = (now - self.halved_at).max(0) / HALF_LIFE_MS;
        self.halved_at += halvings * HALF_LIFE_MS;
        for assumed in self.assumed.values_mut() {
            *assumed >>= halvings.min(63);
        }
        let unfenced: Vec<BrokerId> = image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id).collect();
        let is_full = |id: &BrokerId| self.reports.get(id).is_some_and(|report| report.is_volume_full);
        PlacementLoads {
            by_broker: self.sum_loads(&unfenced).unwrap_or_default(),
            full_volumes: unfenced.iter().copied().filter(is_full).collect(),
        }
    }

    /// Returns `None` if one of the brokers has not reported, or if none of them is busy.
    fn sum_loads(&self, brokers: &[BrokerId]) -> Option<BTreeMap<BrokerId, u64>> {
        let mut loads: BTreeMap<BrokerId, u64> = brokers.iter().map(|id| (*id, 0)).collect();
        let mut min_load: u64 = 0;
        for reporter in brokers {
            let report = self.reports.get(reporter)?;
            min_load = min_load.max(report.min_load);
            for (id, caused) in &report.caused {
                if let Some(load) = loads.get_mut(id) {
                    *load = load.saturating_add(*caused);
                }
            }
        }
        if loads.values().all(|load| *load <= min_load) {
            return None;
        }
        let mean = loads.values().copied().fold(0, u64::saturating_add).div_ceil(loads.len() as u64);
        for (id, load) in &mut loads {
            let assumed = self.assumed.get(id).copied().unwrap_or(0);
            *load = load.saturating_add(mean.saturating_mul(assumed) / WHOLE_MEAN);
        }
        Some(loads)
    }
}
