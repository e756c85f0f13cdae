// SPDX-License-Identifier: Apache-2.0
//! Measurements with three brokers: `odradek-broker run` three times, or three combined nodes of Apache Kafka, all
//! with default settings. This module has the shared functions; each submodule is one part of the benchmark.

pub(crate) mod catch_up;
pub(crate) mod failover;
pub(crate) mod overload;
pub(crate) mod partitions;
pub(crate) mod replicas;
pub(crate) mod replication;
pub(crate) mod stall;
pub(crate) mod transactions;

use crate::{load, say};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor};
use rdkafka::consumer::{BaseConsumer, Consumer};
use std::time::{Duration, Instant};

/// Replicas of every partition.
pub(crate) const REPLICAS: i32 = 3;
pub(crate) const TOPIC_SETTINGS: [(&str, &str); 1] = [("min.insync.replicas", "2")];
/// Timeout until the replicas of a restarted broker are in sync. Apache Kafka needs long for ten thousand.
const IN_SYNC_TIMEOUT: Duration = Duration::from_mins(3);
/// Timeout until clients see the preferred leaders.
const PREFERRED_LEADERS_TIMEOUT: Duration = Duration::from_secs(30);
/// Time until an election is requested again if clients do not see its result.
const ELECTION_INTERVAL: Duration = Duration::from_secs(1);

fn start(flavor: Flavor) -> Result<BrokerProcesses> {
    BrokerProcesses::start_local(flavor, ClusterOptions::default())
}

/// The results of Apache Kafka. If it does not complete a part, the settings say so, and Odradek is measured
/// nevertheless.
pub(crate) fn results_of_kafka<T: Default>(results: Result<T>, settings: &mut Vec<String>) -> T {
    results.unwrap_or_else(|error| {
        let failure = format!("**Apache Kafka did not complete this part: {error:#}**");
        say(&failure);
        settings.push(failure);
        T::default()
    })
}

/// Creates a topic with three replicas of each partition, and waits until all are in sync.
fn create(brokers: &BrokerProcesses, topic: &str, partitions: i32) -> Result<()> {
    native::create_replicated_topic(&brokers.bootstrap(), topic, partitions, REPLICAS, &TOPIC_SETTINGS)?;
    brokers.wait_until_in_sync(IN_SYNC_TIMEOUT)?;
    Ok(())
}

/// Starts a broker again, and waits until its replicas are in sync.
fn restart(brokers: &mut BrokerProcesses, id: i32) -> Result<()> {
    brokers.start(id)?;
    brokers.wait_until_ready()?;
    brokers.wait_until_in_sync(IN_SYNC_TIMEOUT)?;
    Ok(())
}

/// Elects the preferred leaders, so that each event starts from the same state. All brokers must run. Apache Kafka
/// does not always elect a restarted broker; then this prints the leaders and continues.
fn elect_preferred_leaders(brokers: &BrokerProcesses, topic: &str) -> Result<()> {
    let watch = MetadataWatch::new(&brokers.bootstrap())?;
    let begun = Instant::now();
    loop {
        // The broker may not know yet that all replicas are in sync, so the request is repeated.
        brokers.elect_preferred_leaders()?;
        let requested = Instant::now();
        while requested.elapsed() < ELECTION_INTERVAL {
            let partitions = watch.partitions(topic)?;
            if partitions.iter().all(|partition| partition.leader == partition.preferred) {
                return Ok(());
            }
            if begun.elapsed() >= PREFERRED_LEADERS_TIMEOUT {
                let error = format!("not all preferred leaders within {PREFERRED_LEADERS_TIMEOUT:?}: {partitions:?}");
                ensure!(brokers.flavor() == Flavor::ApacheKafka, error);
                say(&format!("{:?}: {error}", brokers.flavor()));
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// A partition in the metadata.
#[derive(Clone, Debug)]
struct PartitionState {
    leader: i32,
    preferred: i32,
    in_sync: Vec<i32>,
}

/// Fetches metadata repeatedly with the same client.
pub(crate) struct MetadataWatch {
    client: BaseConsumer,
}

impl MetadataWatch {
    pub(crate) fn new(bootstrap: &str) -> Result<Self> {
        Ok(Self { client: load::configuration(bootstrap).create()? })
    }

    /// The partitions of a topic, by index.
    fn partitions(&self, topic: &str) -> Result<Vec<PartitionState>> {
        let metadata = self.client.fetch_metadata(Some(topic), Duration::from_secs(5))?;
        let topic = metadata.topics().iter().find(|found| found.name() == topic).context("no such topic")?;
        let mut partitions: Vec<_> = topic.partitions().iter().collect();
        partitions.sort_by_key(|partition| partition.id());
        let state = |partition: &&rdkafka::metadata::MetadataPartition| PartitionState {
            leader: partition.leader(),
            preferred: partition.replicas().first().copied().unwrap_or(-1),
            in_sync: partition.isr().to_vec(),
        };
        Ok(partitions.iter().map(state).collect())
    }

    /// The ISR of partition 0 of a topic.
    pub(crate) fn in_sync(&self, topic: &str) -> Result<Vec<i32>> {
        Ok(self.partitions(topic)?.into_iter().next().context("the topic has no partition")?.in_sync)
    }

    /// Waits until all `count` partitions of `topic` have another leader than `broker`, and an ISR without it.
    fn wait_until_without(&self, topic: &str, count: i32, broker: i32, deadline: Instant) -> Result<()> {
        loop {
            let is_without = |partition: &PartitionState| {
                partition.leader >= 0 && partition.leader != broker && !partition.in_sync.contains(&broker)
            };
            let states = self.partitions(topic).unwrap_or_default();
            if states.len() == count as usize && states.iter().all(is_without) {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "broker {broker} is still a leader or in sync");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}
