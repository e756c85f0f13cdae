// SPDX-License-Identifier: Apache-2.0
//! The bucket of a cluster at feature level 9 restores its tiered topics. At level 10 it also restores the other topics,
//! including the records that an earlier version has written. The test ends at level 11, with a pinned topic.

use super::clusters::{Target, read_numbered, write_numbered};
use super::store::{FORMAT_FIELD, Store};
use crate::exactly_once::upgrade::{FEATURES, has_feature, restart_in_turn, start_earlier_version, upgrade};
use crate::volumes::client::Client;
use crate::volumes::sweep::in_directory;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::backups::{COMMAND_POLL_INTERVAL, wait_until_backed_up};
use odradek_client_tests::tiered::check_no_alerts;
use odradek_harness::{ClusterOptions, JavaTools, TIMEOUT, eventually};
use serde_json::json;
use std::path::Path;

const TIERED: &str = "tiered";
const PLAIN: &str = "plain";

/// Waits for a snapshot in which the tiered topic ends at `ends[0]`, and restores it to one broker. The other topic must end at
/// `ends[1]`.
fn check_restore(directory: &Path, store: &Store, format: u32, ends: [i64; 2]) -> Result<()> {
    eventually(TIMEOUT, || {
        std::thread::sleep(COMMAND_POLL_INTERVAL);
        let described = store.backup_command(&["describe"], 0)?.json;
        let topics = described["topics"].as_array().context("the description lists no topics")?;
        ensure!(
            topics.iter().any(|topic| topic["name"] == TIERED && topic["offsets"][0]["end"] == ends[0]),
            "{described}"
        );
        Ok(())
    })?;
    let (_, key) = store.newest_snapshot(&ClusterOptions::default().cluster_id)?;
    ensure!(store.read(&key)?[FORMAT_FIELD] == format.to_be_bytes(), "{key} does not have format {format}");
    let verified = store.backup_command(&["verify"], 0)?.json;
    let is_unprotected = verified["unprotectedTopics"].to_string().contains(PLAIN);
    ensure!(is_unprotected == (ends[1] == 0), "the verification reports {verified}");

    let mut target = Target::configure(directory)?;
    target.restore(store.restore_from(json!({})))?;
    let mut client = target.cluster.client();
    for (topic, end) in [TIERED, PLAIN].into_iter().zip(ends) {
        let offsets = read_numbered(&mut client, topic)?;
        ensure!(offsets == (0..end), "{topic} has the offsets {offsets:?} instead of {end} records");
        write_numbered(&mut client, topic, end..end + 2, 100)?;
    }
    Ok(())
}

#[test]
#[ignore = "needs an earlier version: make check-upgrade"]
fn a_bucket_can_be_restored_before_and_after_the_feature_level_of_backups() -> Result<()> {
    in_directory(|directory| {
        let store = Store::create(directory.join("bucket"))?;
        let (mut tools, mut brokers) = (JavaTools::start()?, start_earlier_version()?);
        let bootstrap = brokers.bootstrap();
        let had_placement = has_feature(&mut tools, &bootstrap, "odradek.level", 11)?;
        let had_backups = had_placement || has_feature(&mut tools, &bootstrap, "odradek.level", 10)?;
        let had_tiered_storage = had_backups || has_feature(&mut tools, &bootstrap, "odradek.level", 9)?;
        let mut raise = |feature: &str| {
            tools
                .expect_success(FEATURES, &["--bootstrap-server", &bootstrap, "upgrade", "--feature", feature], "")
                .map(drop)
        };
        if !had_tiered_storage {
            upgrade(&mut brokers)?;
            raise("odradek.level=9")?;
        }
        let mut addresses = Vec::new();
        for id in brokers.ids() {
            addresses.push(brokers.host(id)?.client);
            brokers.change_config(id, |config| {
                config["tieredStorage"] = json!({"url": store.url()});
                config["config"]["remote.log.snapshot.interval.ms"] = json!(1000);
                config["config"]["remote.log.upload.interval.ms"] = json!(1000);
            })?;
        }
        restart_in_turn(&mut brokers)?;
        let mut client = Client::new(addresses);
        for (topic, is_tiered) in [(TIERED, "true"), (PLAIN, "false")] {
            eventually(TIMEOUT, || client.create_topic(topic, &[("remote.storage.enable", is_tiered)]))?;
            write_numbered(&mut client, topic, 0..10, 100)?;
        }
        check_restore(&directory.join("earlier"), &store, 1 + u32::from(had_backups), [10, 0])?;

        for id in brokers.ids() {
            brokers.change_config(id, |config| config["config"]["remote.log.backup.enable"] = json!(true))?;
        }
        upgrade(&mut brokers)?;
        [TIERED, PLAIN].into_iter().try_for_each(|topic| write_numbered(&mut client, topic, 10..20, 100))?;
        if !had_backups {
            // A broker may still return to the earlier version, so the setting alone must change nothing.
            check_restore(&directory.join("upgraded"), &store, 1, [20, 0])?;
            raise("odradek.level=10")?;
        }
        let mut pin = || client.set_topic_setting(PLAIN, "placement.pinned", "true");
        if !had_placement {
            ensure!(pin().is_err(), "a topic was pinned below feature level 11");
            raise("odradek.level=11")?;
        }
        eventually(TIMEOUT, pin)?;
        wait_until_backed_up(&brokers, TIMEOUT)?;
        // Each broker must start with the new phase in its metadata, and other leaders must continue the backup.
        restart_in_turn(&mut brokers)?;
        [TIERED, PLAIN].into_iter().try_for_each(|topic| write_numbered(&mut client, topic, 20..30, 100))?;
        wait_until_backed_up(&brokers, TIMEOUT)?;
        check_restore(&directory.join("raised"), &store, 2, [30, 30])?;
        check_no_alerts(&brokers)
    })
}
