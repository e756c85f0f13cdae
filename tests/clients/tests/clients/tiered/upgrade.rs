// SPDX-License-Identifier: Apache-2.0
//! A cluster of an earlier version is upgraded under load, while it moves the records of a tiered topic to its bucket.

use crate::exactly_once::upgrade::{start_earlier_version, under_load, upgrade};
use anyhow::{Result, ensure};
use odradek_client_tests::native;
use odradek_client_tests::tiered::{check_no_alerts, check_only_in_bucket};
use odradek_harness::{BrokerProcesses, ClusterOptions, TIMEOUT, TestFolder, eventually};
use serde_json::json;

const TOPIC: &str = "events";
const PARTITIONS: i32 = 3;
/// Under load, only a sealed segment is ever uploaded completely.
const SETTINGS: [(&str, &str); 4] = [
    ("min.insync.replicas", "2"),
    ("remote.storage.enable", "true"),
    ("local.retention.ms", "1000"),
    ("segment.ms", "1000"),
];

/// Waits until all records that were written so far have left the volumes.
fn wait_until_only_in_bucket(brokers: &BrokerProcesses) -> Result<()> {
    for partition in 0..PARTITIONS {
        let (start, end) = eventually(TIMEOUT, || {
            let (start, end) = native::offsets(&brokers.bootstrap(), TOPIC, partition)?;
            ensure!(end > 0, "partition {partition} has no records");
            Ok((start, end))
        })?;
        ensure!(start == 0, "partition {partition} has the offsets {start} to {end}");
        eventually(TIMEOUT, || check_only_in_bucket(brokers, TOPIC, partition, end))?;
    }
    check_no_alerts(brokers)
}

#[test]
#[ignore = "needs an earlier version: make check-upgrade"]
fn an_upgraded_cluster_reads_and_continues_the_objects_of_an_earlier_version() -> Result<()> {
    let bucket = TestFolder::create()?;
    let tiered_storage = json!({"url": format!("file://{}", bucket.path().display())});
    let mut brokers = start_earlier_version(ClusterOptions { tiered_storage, ..ClusterOptions::default() })?;
    let bootstrap = brokers.bootstrap();
    native::create_replicated_topic(&bootstrap, TOPIC, PARTITIONS, 3, &SETTINGS)?;
    under_load(&bootstrap, TOPIC, || {
        wait_until_only_in_bucket(&brokers)?;
        upgrade(&mut brokers)?;
        wait_until_only_in_bucket(&brokers)
    })
}
