// SPDX-License-Identifier: Apache-2.0
//! A cluster of an earlier version is upgraded under load, gets an object store, and moves the records of an old topic there.

use crate::exactly_once::upgrade::{
    FEATURES, has_feature, restart_in_turn, start_earlier_version, under_load, upgrade,
};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_client_tests::tiered::{check_no_alerts, check_only_in_bucket};
use odradek_harness::tools::CONFIGS;
use odradek_harness::{BrokerProcesses, JavaTools, TIMEOUT, TestFolder, eventually};
use serde_json::json;

const TOPIC: &str = "events";
const PARTITIONS: i32 = 3;
const MIN_ISR: (&str, &str) = ("min.insync.replicas", "2");
const TIERED: (&str, &str) = ("remote.storage.enable", "true");

/// Until the level is raised, a broker may return to the earlier version. So a store alone must not allow tiered topics.
/// This check uses Kafka's tool, because the crate `rdkafka` ignores the errors of single resources in AlterConfigs.
fn check_rejected(tools: &mut JavaTools, bootstrap: &str) -> Result<()> {
    let args =
        ["--bootstrap-server", bootstrap, "--alter", "--topic", TOPIC, "--add-config", "remote.storage.enable=true"];
    let outcome = tools.expect_success(CONFIGS, &args, "");
    let error = format!("{:#}", outcome.err().context("a topic was tiered at the old feature level")?);
    ensure!(error.contains("feature level 9"), "an unexpected error at the old feature level: {error}");
    Ok(())
}

/// Waits until all records that were written so far have left the volumes.
fn wait_until_only_in_bucket(brokers: &BrokerProcesses) -> Result<()> {
    for partition in 0..PARTITIONS {
        let (start, end) = eventually(TIMEOUT, || native::offsets(&brokers.bootstrap(), TOPIC, partition))?;
        ensure!(start == 0 && end > 0, "partition {partition} has the offsets {start} to {end}");
        eventually(TIMEOUT, || check_only_in_bucket(brokers, TOPIC, partition, end))?;
    }
    check_no_alerts(brokers)
}

#[test]
#[ignore = "needs an earlier version: make check-upgrade"]
fn the_records_of_an_earlier_version_move_to_a_bucket_that_is_added_after_the_upgrade() -> Result<()> {
    let bucket = TestFolder::create()?;
    let url = format!("file://{}", bucket.path().display());
    let (mut tools, mut brokers) = (JavaTools::start()?, start_earlier_version()?);
    let bootstrap = brokers.bootstrap();
    let had_tiered_storage = has_feature(&mut tools, &bootstrap, "odradek.level", 9)?
        || has_feature(&mut tools, &bootstrap, "odradek.level", 10)?
        || has_feature(&mut tools, &bootstrap, "odradek.level", 11)?;
    native::create_replicated_topic(&bootstrap, TOPIC, PARTITIONS, 3, &[MIN_ISR])?;
    under_load(&bootstrap, TOPIC, || {
        upgrade(&mut brokers)?;
        for id in brokers.ids() {
            brokers.change_config(id, |config| config["tieredStorage"] = json!({"url": url}))?;
        }
        restart_in_turn(&mut brokers)?;
        if !had_tiered_storage {
            check_rejected(&mut tools, &bootstrap)?;
            let raise = ["--bootstrap-server", &bootstrap, "upgrade", "--feature", "odradek.level=9"];
            tools.expect_success(FEATURES, &raise, "")?;
        }
        // Under load, only a sealed segment is ever uploaded completely.
        let settings = [MIN_ISR, TIERED, ("local.retention.ms", "1000"), ("segment.ms", "1000")];
        native::set_topic_settings(&bootstrap, TOPIC, &settings)?;
        wait_until_only_in_bucket(&brokers)?;
        // Each broker must start with the new kinds of metadata records, and other leaders must continue the uploads.
        restart_in_turn(&mut brokers)?;
        wait_until_only_in_bucket(&brokers)
    })
}
