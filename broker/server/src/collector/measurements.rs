// SPDX-License-Identifier: Apache-2.0
//! Periodically measures the values that are too slow to read during a scrape: the lag of groups, the usage of the
//! volume, and the progress of reassignments.
use std::sync::Arc;

use odradek_platform::threads::on_blocking_thread;
use odradek_replication_tasks::Replicas;
use odradek_replication_tasks::folder::VolumeSpace;
use parking_lot::MutexGuard;
use tokio::time::{Interval, MissedTickBehavior};

use super::Collector;
use super::share_series::{self, QueueMeasurement};
use crate::consumer_lag::{self, LagReport};

/// The last results.
#[derive(Debug, Clone, Default)]
pub(super) struct Measurements {
    pub(super) lag: Arc<LagReport>,
    pub(super) queues: Arc<QueueMeasurement>,
    /// `None` before the first measurement, and after one that failed.
    pub(super) volume: Option<VolumeSpace>,
    pub(super) has_volume_failed: bool,
    /// Of the partitions that this broker leads.
    pub(super) reassignment_remaining_bytes: u64,
}

impl Collector {
    /// Measures the lag of this broker's groups periodically. Never returns.
    pub async fn measure_lag(&self) {
        tokio::join!(self.measure_consumer_groups(), self.measure_queues());
    }

    async fn measure_queues(&self) {
        let mut interval = self.interval();
        loop {
            interval.tick().await;
            let previous = Arc::clone(&self.measurements().queues);
            let queues = share_series::measure(&self.sources, &previous).await;
            self.measurements().queues = Arc::new(queues);
        }
    }

    async fn measure_consumer_groups(&self) {
        let mut interval = self.interval();
        loop {
            interval.tick().await;
            let previous = Arc::clone(&self.measurements().lag);
            let report = consumer_lag::measure(&self.sources.lag, previous).await;
            // The previous report is freed after the lock is released.
            let _previous = std::mem::replace(&mut self.measurements().lag, Arc::new(report));
        }
    }

    /// Measures the volume and the reassignments periodically. Never returns.
    pub async fn measure_storage(&self) {
        let mut interval = self.interval();
        loop {
            interval.tick().await;
            let replicas = Arc::clone(&self.sources.replicas);
            let (volume, remaining) =
                on_blocking_thread(move || (replicas.folder.space(), remaining_bytes(&replicas))).await;
            let mut measurements = self.measurements();
            measurements.has_volume_failed = volume.is_err();
            measurements.volume = volume.ok();
            measurements.reassignment_remaining_bytes = remaining;
        }
    }

    fn interval(&self) -> Interval {
        let mut interval = tokio::time::interval(self.sources.settings.time("metrics.refresh.interval.ms"));
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        interval
    }

    pub(super) fn measurements(&self) -> MutexGuard<'_, Measurements> {
        self.measurements.lock()
    }
}

/// The bytes that new replicas have yet to copy from this broker.
fn remaining_bytes(replicas: &Replicas) -> u64 {
    let image = replicas.image();
    let mut bytes = 0;
    for (key, _, partition) in image.reassigning_partitions() {
        if let Some(replica) = replicas.replica(key).filter(|_| partition.leader == Some(replicas.id)) {
            let copying = partition.adding.iter().filter(|new| !partition.isr.contains(new));
            bytes += copying.map(|new| replica.bytes_missing_on(*new)).sum::<u64>();
        }
    }
    bytes
}
