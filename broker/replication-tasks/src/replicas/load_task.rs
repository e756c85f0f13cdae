// SPDX-License-Identifier: Apache-2.0
//! The periodic task that passes the replicas' counters to the load meter, and the report of each partition.
use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::TopicIdPartition;
use odradek_platform::threads::run_periodically;
use odradek_wire::messages::PartitionLoadReport;
use tokio_util::sync::CancellationToken;

use super::Replicas;
use crate::load::ReplicaSample;
use crate::load::retention::{self, LogGrowth};

impl Replicas {
    /// Runs the ticks of the load meter until `stopping`. The meter must have been started.
    pub async fn run_load_meter(self: Arc<Self>, stopping: CancellationToken) {
        let pause = self.load.tick_interval();
        run_periodically(pause, stopping, move || self.measure_load()).await;
    }

    /// Runs one tick of the load meter, which visits only the replicas with traffic. Blocks.
    pub fn measure_load(&self) {
        let (image, now) = (self.image(), self.clock.monotonic());
        let sample = |key| {
            let replica = self.replica(key)?;
            let (traffic, status) = (replica.traffic.take(), replica.status());
            let is_tiered = image.tiered(key).is_some();
            let size_bytes = (!is_tiered).then_some(status.size_bytes);
            (traffic.cost() > 0).then_some(ReplicaSample { key, is_leader: status.is_leader, traffic, size_bytes })
        };
        let samples = self.load.active_replicas.take().into_iter().filter_map(sample).collect();
        self.load.tick(samples, &image, || self.volume_usage(), now);
    }

    /// The averages of all measured partitions. Those that this broker leads also get the growth that their retention allows.
    pub fn partition_loads(&self) -> BTreeMap<TopicIdPartition, PartitionLoadReport> {
        let (mut reports, rates) = (self.load.partitions(), self.load.append_rates());
        let (now_ms, period_ms) = (self.clock.now_ms(), self.load.forecast_period_ms());
        let max_growth = |key: &TopicIdPartition| {
            let replica = self.replica(*key)?;
            let status = Some(replica.status()).filter(|status| status.is_leader)?;
            let size_within = |age_ms| replica.size_bytes_since(now_ms.saturating_sub(age_ms));
            let log =
                LogGrowth { size_bytes: status.size_bytes, bytes_per_second: rates.get(key).copied().unwrap_or(0) };
            let interval_ms = self.load.retention_check_interval_ms;
            let max_size = retention::max_size(&replica.settings(), log, period_ms, interval_ms, size_within)?;
            i64::try_from(max_size.saturating_sub(status.size_bytes)).ok()
        };
        for (key, report) in &mut reports {
            report.max_growth_bytes = max_growth(key).unwrap_or(-1);
        }
        reports
    }
}
