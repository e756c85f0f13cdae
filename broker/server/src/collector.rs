// SPDX-License-Identifier: Apache-2.0
//! Writes the metric series of a broker for a scrape (docs/reference/metrics.md).
//!
//! A scrape reads only from memory: counters, the status that replicas publish, the metadata image, and the results of
//! the periodic measurements. It locks no partition or coordinator, and changes nothing that another scrape reports.
//! [`MetricSources`] lists the state that this part reads.
//!
//! - `text` writes the text formats.
//! - `broker_series`, `request_series` and `process` write the series whose number does not depend on the topics.
//! - `snapshot` copies the state of the topics, partitions and groups that this broker owns. `topic_series` and
//!   `group_series` write their series.
//! - `share_series` writes the series of share groups, `tiered_series` the series of tiered storage, and
//!   `mirror_series` the series of mirrors.
//! - `measurements` periodically measures the values that need the disk, a lock or another broker.
mod broker_series;
mod group_series;
mod measurements;
mod mirror_series;
mod process;
mod request_series;
mod share_series;
mod snapshot;
#[cfg(test)]
mod tests;
mod text;
mod tiered_series;
mod topic_series;

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_metadata::BrokerSettings;
use odradek_mirroring_tasks::Mirrors;
use odradek_model::Account;
use odradek_net::budget::Budget;
use odradek_peers::controller::ControllerHandle;
use odradek_platform::clock::Random;
use odradek_platform::health::Health;
use odradek_replication_tasks::{ReplicaManager, Replicas};
use odradek_tiering_tasks::Tiering;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use self::measurements::Measurements;
use self::request_series::RecentRequests;
use self::snapshot::Snapshot;
use self::text::Exposition;
pub use self::text::Format;
pub(crate) use self::text::gzip;
use crate::consumer_lag::ConsumerLag;
use crate::fetch_sessions::FetchSessions;
use crate::metrics::Metrics;
use crate::queues::Queues;
use crate::report_limits::accounts_beyond;
use crate::transactions::Transactions;

/// What a [`Collector`] needs from the rest of the broker.
#[derive(Debug)]
pub struct MetricSources {
    pub(crate) settings: Arc<BrokerSettings>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) health: Arc<Health>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) replica_manager: Arc<ReplicaManager>,
    pub(crate) controller: ControllerHandle,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) lag: Arc<ConsumerLag>,
    pub(crate) fetch_sessions: Arc<FetchSessions>,
    /// Memory budget for responses.
    pub(crate) reads: Arc<Budget>,
    pub(crate) tiering: Option<Arc<Tiering>>,
    pub(crate) mirrors: Option<Arc<Mirrors>>,
}

/// Writes the scrapes of one broker, and keeps the results of its periodic measurements.
#[derive(Debug)]
pub struct Collector {
    sources: MetricSources,
    /// Memory for requests of clients.
    requests: Arc<Budget>,
    version: &'static str,
    measurements: Mutex<Measurements>,
    /// Held during a scrape.
    history: Mutex<History>,
}

/// What a scrape needs of earlier ones.
#[derive(Debug)]
struct History {
    requests: RecentRequests,
    /// The accounts whose series lack the label `partition`.
    summed: BTreeSet<Account>,
}

impl Collector {
    /// `requests` is the memory for requests of clients, `clients` the runtime that serves them, `version` that of the
    /// program. Lag and volume are missing without [`Self::measure_lag`] and [`Self::measure_storage`].
    pub fn new(sources: MetricSources, requests: Arc<Budget>, clients: &Handle, version: &'static str) -> Self {
        let history =
            History { requests: RecentRequests::new(&sources.metrics, clients.metrics()), summed: BTreeSet::new() };
        Self { sources, requests, version, measurements: Mutex::default(), history: Mutex::new(history) }
    }

    /// All series. Takes up to tens of milliseconds, so not for threads that serve sockets.
    pub fn scrape(&self, format: Format) -> String {
        let mut history = self.history.lock();
        let sources = &self.sources;
        let measurements = self.measurements().clone();
        let controller = sources.controller.status().borrow().clone();
        let mut text = Exposition::new(format);
        broker_series::write(&mut text, self, &controller, &measurements);
        request_series::write(&mut text, &sources.metrics, &mut history.requests);
        process::write(&mut text);
        share_series::write(&mut text, sources, &measurements.queues);
        tiered_series::write(&mut text, sources);
        mirror_series::write(&mut text, sources);
        let snapshot = Snapshot::of(sources, controller.is_controller, measurements.lag);
        let series_max = sources.settings.number("metrics.partition.series.max") as usize;
        write_snapshot(&mut text, &snapshot, series_max, &mut history.summed);
        text.finish()
    }
}

/// Writes the series of topics, partitions and groups. `summed` is the decision of the previous scrape.
fn write_snapshot(text: &mut Exposition, snapshot: &Snapshot, series_max: usize, summed: &mut BTreeSet<Account>) {
    *summed = accounts_beyond(snapshot.partition_series(), series_max, summed);
    let help = "1 while sizes, offsets and lag are reported for each partition";
    text.gauge("odradek_metrics_by_partition", help).value(u8::from(summed.is_empty()));
    topic_series::write(text, snapshot, summed);
    group_series::write(text, snapshot, summed);
}
