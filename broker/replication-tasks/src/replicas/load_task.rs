// SPDX-License-Identifier: Apache-2.0
//! The periodic task that passes the replicas' counters to the load meter.
use std::sync::Arc;

use odradek_platform::threads::run_periodically;
use tokio_util::sync::CancellationToken;

use super::Replicas;
use crate::load::ReplicaSample;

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
}
