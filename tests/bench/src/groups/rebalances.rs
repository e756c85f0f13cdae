// SPDX-License-Identifier: Apache-2.0
//! A third member joins and leaves a group that reads a steady load. All figures come from the times at which records arrive.

use crate::steady::{SteadyLoad, SteadyProducer};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::keyed::Worker;
use odradek_client_tests::native;
use odradek_harness::{Random, TIMEOUT, eventually};
use parking_lot::{Mutex, MutexGuard};
use rdkafka::consumer::Consumer;
use rdkafka::message::Message;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

pub(super) const PARTITIONS: usize = 6;
pub(super) const RECORD_INTERVAL: Duration = Duration::from_millis(2);
/// The time before each event. It exceeds `group.consumer.assignment.interval.ms`, and varies by Kafka's heartbeat interval, so
/// that events fall anywhere between two heartbeats.
const STABLE_MS: Range<u64> = 2_000..7_000;

#[derive(Debug)]
pub(super) struct Figures {
    pub(super) joins: Vec<Duration>,
    pub(super) leaves: Vec<Duration>,
    /// The 99th percentile of the time between two records of a partition.
    pub(super) stable_gap: Duration,
    /// The same during rebalances, for partitions that keep their member.
    pub(super) rebalancing_gap: Duration,
}

/// For each partition, the time and the member of each record.
#[derive(Debug, Default)]
struct Arrivals([Vec<(Instant, usize)>; PARTITIONS]);

impl Arrivals {
    /// If the first `members` members read equal shares: when the last partition that moved had its first record.
    fn balanced_at(&self, members: usize) -> Option<Instant> {
        let owners = self.0.iter().filter_map(|records| records.chunk_by(|a, b| a.1 == b.1).next_back());
        let owners: Vec<(Instant, usize)> = owners.map(|records| records[0]).collect();
        let has_share = |member| owners.iter().filter(|(_, owner)| *owner == member).count() == PARTITIONS / members;
        owners.iter().map(|(since, _)| *since).max().filter(|_| (0..members).all(has_share))
    }

    /// The 99th percentile of the gaps that overlap one of the times, of the partitions that did not move in it.
    fn gap(&self, times: &[Range<Instant>]) -> Result<Duration> {
        let mut gaps = Vec::new();
        for time in times {
            for records in &self.0 {
                let pairs = records.windows(2).filter(|pair| pair[1].0 > time.start && pair[0].0 < time.end);
                if pairs.clone().all(|pair| pair[0].1 == pair[1].1) {
                    gaps.extend(pairs.map(|pair| pair[1].0 - pair[0].0));
                }
            }
        }
        ensure!(!gaps.is_empty(), "all partitions have moved");
        gaps.sort_unstable();
        Ok(gaps[(gaps.len() * 99).div_ceil(100) - 1])
    }
}

fn lock(arrivals: &Mutex<Arrivals>) -> MutexGuard<'_, Arrivals> {
    arrivals.lock()
}

fn join(bootstrap: &str, topic: &str, member: usize, arrivals: &Arc<Mutex<Arrivals>>) -> Result<Worker<()>> {
    let consumer =
        native::consumer(bootstrap, "readers", &[("group.protocol", "consumer"), ("enable.auto.commit", "true")])?;
    consumer.subscribe(&[topic])?;
    let arrivals = Arc::clone(arrivals);
    Worker::start("group-member", move |stop| {
        while !stop.load(Ordering::Relaxed) {
            if let Some(Ok(message)) = consumer.poll(Duration::from_millis(20)) {
                lock(&arrivals).0[message.partition() as usize].push((Instant::now(), member));
            }
        }
    })
}

pub(super) fn measure(bootstrap: &str, topic: &str, rounds: u32) -> Result<Figures> {
    let load = SteadyLoad {
        topic: topic.to_owned(),
        partitions: PARTITIONS as i32,
        interval: RECORD_INTERVAL,
        value_bytes: 100,
    };
    let producer = SteadyProducer::start(bootstrap, load)?;
    let arrivals = Arc::default();
    let wait_until_balanced = |members| {
        eventually(TIMEOUT, || lock(&arrivals).balanced_at(members).context("the members read unequal shares"))
    };
    let mut members = vec![join(bootstrap, topic, 0, &arrivals)?, join(bootstrap, topic, 1, &arrivals)?];
    wait_until_balanced(members.len())?;
    let (mut random, mut stable, mut rebalancing) = (Random::new(1), Vec::new(), Vec::new());
    for _ in 0..2 * rounds {
        let stable_since = Instant::now();
        std::thread::sleep(Duration::from_millis(random.between(STABLE_MS.start, STABLE_MS.end)));
        let event = Instant::now();
        if members.len() == 2 {
            members.push(join(bootstrap, topic, 2, &arrivals)?);
        } else {
            members.remove(2).finish()?;
        }
        stable.push(stable_since..event);
        rebalancing.push(event..wait_until_balanced(members.len())?);
    }
    producer.finish()?;
    members.into_iter().try_for_each(Worker::finish)?;
    let durations = |first| rebalancing.iter().skip(first).step_by(2).map(|time| time.end - time.start).collect();
    let arrivals = lock(&arrivals);
    let (stable_gap, rebalancing_gap) = (arrivals.gap(&stable)?, arrivals.gap(&rebalancing)?);
    Ok(Figures { joins: durations(0), leaves: durations(1), stable_gap, rebalancing_gap })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_partitions_determine_the_duration_and_the_others_the_gap() {
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        let records = |(before, seconds, after)| vec![(at(0), before), (at(seconds), after), (at(seconds + 1), after)];
        let arrivals = Arrivals([(0, 2, 0), (0, 3, 0), (0, 7, 2), (1, 2, 1), (1, 2, 1), (1, 5, 2)].map(records));
        assert_eq!((arrivals.balanced_at(2), arrivals.balanced_at(3)), (None, Some(at(7))));
        assert_eq!(arrivals.gap(std::slice::from_ref(&(at(1)..at(7)))).unwrap(), Duration::from_secs(3));
    }
}
