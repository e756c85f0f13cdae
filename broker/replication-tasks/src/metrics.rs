// SPDX-License-Identifier: Apache-2.0
//! The metrics of replicas.
//!
//! Looking up a series by its labels costs more than counting, so each replica keeps the [`TopicMetrics`] of its topic.
mod hand_overs;
mod histogram;
mod log_cleaner;
mod repair;

use std::collections::BTreeMap;

use odradek_model::TopicName;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;

pub use self::hand_overs::HandOverMetrics;
pub use self::histogram::{Histogram, HistogramCounts};
pub use self::log_cleaner::LogCleanerMetrics;
pub use self::repair::RepairMetrics;

/// The values of [`TopicMetrics`], in the order of its fields.
pub type TopicCounts = [u64; 7];

/// Counters of one topic, shared by all clones.
#[derive(Debug, Clone, Default)]
pub struct TopicMetrics {
    /// Records appended.
    pub messages_in: Counter,
    /// Bytes of record batches appended.
    pub bytes_in: Counter,
    /// Bytes of record batches sent to consumers.
    pub bytes_out: Counter,
    /// Produce requests, counted per partition.
    pub produce_requests: Counter,
    /// Fetch requests of consumers, counted per partition.
    pub fetch_requests: Counter,
    /// Failed Produce requests, counted per partition.
    pub failed_produce_requests: Counter,
    /// Failed Fetch requests of consumers, counted per partition.
    pub failed_fetch_requests: Counter,
}

impl TopicMetrics {
    fn counts(&self) -> TopicCounts {
        [
            &self.messages_in,
            &self.bytes_in,
            &self.bytes_out,
            &self.produce_requests,
            &self.fetch_requests,
            &self.failed_produce_requests,
            &self.failed_fetch_requests,
        ]
        .map(Counter::get)
    }
}

/// The counters of all topics at one moment.
#[derive(Debug, Default)]
pub struct TopicTraffic {
    /// The sums of all topics, with the deleted ones.
    pub total: TopicCounts,
    /// The topics that have had a request, ordered by name.
    pub topics: Vec<(TopicName, TopicCounts)>,
}

/// Bounded by the topics of the cluster.
#[derive(Debug, Default)]
struct Topics {
    counters: BTreeMap<TopicName, TopicMetrics>,
    /// The sums of deleted topics, so that the totals never fall.
    deleted: TopicCounts,
    /// By topic, and by whether all replicas were present.
    recovered_partitions: BTreeMap<(TopicName, bool), u64>,
}

/// All metrics of replicas.
#[derive(Debug, Default)]
pub struct ReplicaMetrics {
    /// Requests never take this lock.
    topics: Mutex<Topics>,
    /// Durations of writes to logs.
    pub appends: Histogram,
    /// Durations of fsyncs of logs.
    pub fsyncs: Histogram,
    /// Changes that removed replicas from the ISR of a partition that this broker leads.
    pub isr_shrinks: Counter,
    /// Changes that added replicas.
    pub isr_expands: Counter,
    pub hand_overs: HandOverMetrics,
    pub log_cleaner: LogCleanerMetrics,
    /// The scrubber and the repairs.
    pub repair: RepairMetrics,
}

impl ReplicaMetrics {
    /// The counters of a topic. Callers keep them, since the lookup is slow.
    pub fn topic(&self, name: &TopicName) -> TopicMetrics {
        self.topics().counters.entry(name.clone()).or_default().clone()
    }

    /// Removes the series of a deleted topic.
    pub fn forget_topic(&self, name: &TopicName) {
        let mut topics = self.topics();
        if let Some(counters) = topics.counters.remove(name) {
            add(&mut topics.deleted, &counters.counts());
        }
        for had_all_replicas in [true, false] {
            topics.recovered_partitions.remove(&(name.clone(), had_all_replicas));
        }
    }

    /// The counters of all topics.
    pub fn traffic(&self) -> TopicTraffic {
        let topics = self.topics();
        let mut traffic = TopicTraffic { total: topics.deleted, topics: Vec::new() };
        for (name, counters) in &topics.counters {
            let counts = counters.counts();
            if counts != TopicCounts::default() {
                add(&mut traffic.total, &counts);
                traffic.topics.push((name.clone(), counts));
            }
        }
        traffic
    }

    /// Counts partitions of a topic that got a leader after all their replicas had lost power.
    pub fn count_recovered_partitions(&self, topic: &TopicName, had_all_replicas: bool, count: u64) {
        *self.topics().recovered_partitions.entry((topic.clone(), had_all_replicas)).or_default() += count;
    }

    /// The counts of [`Self::count_recovered_partitions`].
    pub fn recovered_partitions(&self) -> BTreeMap<(TopicName, bool), u64> {
        self.topics().recovered_partitions.clone()
    }

    fn topics(&self) -> MutexGuard<'_, Topics> {
        self.topics.lock()
    }
}

fn add(sums: &mut TopicCounts, counts: &TopicCounts) {
    for (sum, count) in sums.iter_mut().zip(counts) {
        *sum += count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_topics_have_no_counters_and_deleted_ones_stay_in_the_total() {
        let metrics = ReplicaMetrics::default();
        let [idle, busy, deleted] = ["idle", "busy", "deleted"].map(|name| TopicName::new(name).unwrap());
        metrics.topic(&idle);
        metrics.topic(&busy).bytes_in.inc_by(5);
        metrics.topic(&deleted).bytes_in.inc_by(7);
        metrics.forget_topic(&deleted);
        let traffic = metrics.traffic();
        assert_eq!(traffic.topics, [(busy, [0, 5, 0, 0, 0, 0, 0])]);
        assert_eq!(traffic.total, [0, 12, 0, 0, 0, 0, 0]);
    }
}
