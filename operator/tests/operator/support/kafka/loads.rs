// SPDX-License-Identifier: Apache-2.0
//! Load reports and conditional reassignments of the fake brokers.

use std::collections::{BTreeMap, BTreeSet};

use odradek_plan::kafka::{CausedLoad, LoadAverages, LoadReport, MovedPartition, PartitionLoadReport, TopicLoadReport};
use odradek_plan::placement::{BrokerReport, Layout, LayoutBroker, Move, Reports};

use super::{FakeKafka, key};

/// The name of a conditional reassignment for a `WriteHook`.
pub(crate) const CONDITIONAL_REASSIGNMENT: &str = "reassign if unchanged";
/// With this divisor, a round of balancing is due every second.
pub(crate) const TIME_DIVISOR: i32 = 300;

/// What the brokers of a Cluster measure, and which requests they have received. All partitions have the same rates.
#[derive(Default)]
pub(crate) struct FakeLoads {
    /// Bytes a second that clients read from each partition.
    pub(crate) read: i64,
    /// Bytes a second by which each partition is reported to grow.
    pub(crate) growth: i64,
    /// What each leader adds to `read`.
    pub(crate) noise: BTreeMap<i32, i64>,
    /// A broker that sends no report.
    pub(crate) silent: Option<i32>,
    /// The names of the partitions that are reported to have moved a moment ago.
    pub(crate) just_moved: BTreeSet<String>,
    /// The moves of the latest conditional reassignment. They are set before the hook is called.
    pub(crate) requested: Vec<Move>,
    pub(crate) refusals: usize,
    /// Number of requests for the brokers' totals.
    pub(crate) cheap_reads: usize,
    /// Number of requests for the layout, or for the loads of all partitions.
    pub(crate) expensive_reads: usize,
}

impl FakeKafka {
    /// Reads or changes the loads of a Cluster. Until the first call, its brokers do not measure their load.
    pub(crate) fn with_loads<T>(&self, namespace: &str, name: &str, f: impl FnOnce(&mut FakeLoads) -> T) -> T {
        f(self.state.lock().unwrap().loads.entry(key(namespace, name)).or_default())
    }
}

impl FakeLoads {
    pub(super) fn reports(&mut self, layout: &Layout, brokers: &[i32], detail: i8) -> Reports {
        let has_partitions = detail == LoadReport::ALL;
        self.expensive_reads += usize::from(has_partitions);
        self.cheap_reads += usize::from(!has_partitions);
        let answers = |broker: &&LayoutBroker| brokers.contains(&broker.id) && self.silent != Some(broker.id);
        let report = |broker: &LayoutBroker| {
            (broker.id, BrokerReport { load: self.report(layout, broker.id, has_partitions), space: broker.space })
        };
        layout.brokers.iter().filter(answers).map(report).collect()
    }

    fn report(&self, layout: &Layout, broker: i32, has_partitions: bool) -> LoadReport {
        let constant = |value| LoadAverages { short: value, hour: value, day: value };
        let read = self.read + self.noise.get(&broker).unwrap_or(&0);
        let (mut caused, mut topics) = (BTreeMap::<i32, CausedLoad>::new(), BTreeMap::<&str, TopicLoadReport>::new());
        for partition in layout.partitions.iter().filter(|partition| partition.replicas[0] == broker) {
            for &broker_id in &partition.replicas {
                let total = caused.entry(broker_id).or_default();
                let cost = total.hour + if broker_id == broker { read } else { 0 };
                *total = CausedLoad { broker_id, short: cost, hour: cost, growth: total.growth + self.growth };
            }
            let topic = topics.entry(&partition.topic).or_default();
            topic.name = (&*partition.topic).into();
            topic.partitions.push(PartitionLoadReport {
                partition: partition.index,
                weight: constant(LoadReport::FULL_WEIGHT),
                read: constant(read),
                growth: self.growth,
                ..PartitionLoadReport::default()
            });
            if self.just_moved.contains(&partition.name()) {
                topic.moved.push(MovedPartition { partition: partition.index, moved_ms_ago: 0, copied_ms_ago: 0 });
            }
        }
        LoadReport {
            is_reported: true,
            uptime_ms: 86_400_000,
            time_divisor: TIME_DIVISOR,
            min_load: 1_000_000,
            caused: caused.into_values().collect(),
            topics: topics.into_values().filter(|_| has_partitions).collect(),
            ..LoadReport::default()
        }
    }
}

/// Starts the moves whose partitions are as expected, and returns the others. A copy stays in progress until the test ends it.
pub(super) fn start_if_unchanged(layout: &mut Layout, moves: &[Move]) -> Vec<String> {
    let mut refused = Vec::new();
    for next in moves {
        let found = layout.partitions.iter_mut().find(|found| found.index == next.index && found.topic == next.topic);
        let Some(partition) = found.filter(|found| found.replicas == next.from && !found.is_moving()) else {
            refused.push(format!("{}-{}: the partition has changed", next.topic, next.index));
            continue;
        };
        partition.replicas.clone_from(&next.replicas);
        partition.adding = next.added().collect();
        partition.removing = next.from.iter().copied().filter(|id| !next.replicas.contains(id)).collect();
        partition.bytes_to_copy = next.bytes();
    }
    refused
}
