// SPDX-License-Identifier: Apache-2.0
//! Derives records per second from the end offsets of all partitions in successive samples.
//!
//! The totals of the cluster and of each broker leave out the brokers' own topics. Otherwise each offset commit would
//! count as a record.

use std::collections::{BTreeMap, HashMap};

use odradek_admin::overview::{BrokerState, Health, PartitionEnd};
use odradek_model::{Offset, TopicName};

use super::series::{Curve, Series};

/// Partitions with a rate, 24 bytes each: 2.4 MB.
const MAX_PARTITIONS: usize = 100_000;
/// Topics with a rate, about 120 bytes each with a usual name: 2.4 MB.
const MAX_TOPICS: usize = 20_000;
/// The shortest time over which a rate is measured. A shorter one would show single batches.
const MIN_WINDOW_MS: i64 = 3000;

#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// Time of the sample.
    time: i64,
    topics: HashMap<String, Vec<Partition>>,
    /// Whether the sample had more partitions or topics than the limits allow.
    is_cut: bool,
    total: Series,
}

#[derive(Clone, Copy, Debug)]
struct Partition {
    /// -1 if it is unknown.
    end: Offset,
    /// -1 without one.
    leader: i32,
    /// Records a second before the sample.
    rate: Option<f32>,
}

impl Traffic {
    pub(super) fn add(&mut self, now: i64, ends: &BTreeMap<String, Vec<PartitionEnd>>) {
        let (mut topics, mut count) = (HashMap::new(), 0);
        for (name, ends) in ends.iter().take(MAX_TOPICS) {
            count += ends.len();
            if count > MAX_PARTITIONS {
                break;
            }
            let partitions = ends.iter().zip(0..).map(|(end, index)| Partition {
                end: end.offset.unwrap_or(-1),
                leader: end.leader.unwrap_or(-1),
                rate: self.rate(name, index, now, end.offset).map(|rate| rate as f32),
            });
            topics.insert(name.clone(), partitions.collect());
        }
        (self.is_cut, self.time, self.topics) = (topics.len() < ends.len(), now, topics);
        if let Some(total) = sum(self.counted(self.topics.keys().map(String::as_str))).filter(|_| !self.is_cut) {
            self.total.add(now, total);
        }
    }

    /// Records a second in a partition whose end is `end` now.
    pub(super) fn rate(&self, topic: &str, partition: i32, now: i64, end: Option<Offset>) -> Option<f64> {
        let known = self.topics.get(topic)?.get(usize::try_from(partition).ok()?)?;
        let (end, elapsed) = (end?, now - self.time);
        if elapsed < MIN_WINDOW_MS {
            return known.rate.map(f64::from);
        }
        (0..=end).contains(&known.end).then(|| (end - known.end) as f64 * 1000.0 / elapsed as f64)
    }

    /// Sets the rates of the cluster and its brokers. They count only the topics that `health` has. A broker that
    /// does not respond gets none: the last sample says nothing about it.
    pub(super) fn complete(&self, health: &mut Health) {
        if self.is_cut {
            health.missing.push("Records/s is missing: the cluster has too many partitions.".to_owned());
            return;
        }
        let visible = || self.counted(health.topic_names.iter().map(String::as_str));
        let mut by_leader: HashMap<i32, f64> = HashMap::new();
        for (leader, rate) in visible().filter_map(|partition| Some((partition.leader, partition.rate?))) {
            *by_leader.entry(leader).or_default() += f64::from(rate);
        }
        health.records_per_second = sum(visible());
        for broker in health.brokers.iter_mut().filter(|broker| broker.state == BrokerState::Up) {
            broker.records_per_second = by_leader.get(&broker.id).copied();
        }
    }

    /// Records a second in those partitions of these topics that a broker leads.
    pub(super) fn rate_of_leader<'a>(&self, broker: i32, topics: impl Iterator<Item = &'a str>) -> Option<f64> {
        sum(self.counted(topics).filter(|partition| partition.leader == broker)).filter(|_| !self.is_cut)
    }

    /// The partitions of these topics that count in a total.
    fn counted<'a>(&self, topics: impl Iterator<Item = &'a str>) -> impl Iterator<Item = &Partition> {
        topics.filter(|name| !belongs_to_brokers(name)).filter_map(|name| self.topics.get(name)).flatten()
    }

    /// The rate of the cluster over time. It is the sum of all topics, so it needs Describe on all of them.
    pub(super) fn curve(&self, visible: &[String], now: i64, span_ms: i64) -> Option<Curve> {
        let sees_all = visible.iter().filter(|name| self.topics.contains_key(*name)).count() == self.topics.len();
        sees_all.then(|| self.total.curve(now, span_ms))
    }
}

/// Whether the brokers write the records of this topic themselves.
pub(super) fn belongs_to_brokers(topic: &str) -> bool {
    topic.starts_with("__") && TopicName::new(topic).is_ok_and(|name| name.belongs_to_brokers())
}

fn sum<'a>(partitions: impl Iterator<Item = &'a Partition>) -> Option<f64> {
    partitions.filter_map(|partition| partition.rate).map(f64::from).reduce(|sum, rate| sum + rate)
}
