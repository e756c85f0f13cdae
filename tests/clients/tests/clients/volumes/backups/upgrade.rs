// SPDX-License-Identifier: Apache-2.0
//! The present version restores the backup of an earlier version, and continues that backup after an upgrade.

use super::clusters::{Target, read_numbered, write_numbered};
use super::store::Store;
use crate::exactly_once::upgrade::{start_earlier_version, upgrade};
use crate::volumes::client::Client;
use crate::volumes::sweep::in_directory;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::backups::{COMMAND_POLL_INTERVAL, wait_until_backed_up};
use odradek_client_tests::tiered::check_no_alerts;
use odradek_harness::{ClusterOptions, TIMEOUT, eventually};
use serde_json::json;
use std::path::Path;

const TIERED: &str = "tiered";
const PLAIN: &str = "plain";
const BROKER_SETTINGS: [(&str, &str); 3] = [
    ("remote.log.backup.enable", "true"),
    ("remote.log.snapshot.interval.ms", "1000"),
    ("remote.log.upload.interval.ms", "1000"),
];

/// Waits for a snapshot in which both topics end at `end`, and restores it to one broker.
fn check_restore(directory: &Path, store: &Store, end: i64) -> Result<()> {
    eventually(TIMEOUT, || {
        std::thread::sleep(COMMAND_POLL_INTERVAL);
        let described = store.backup_command(&["describe"], 0)?.json;
        let topics = described["topics"].as_array().context("the description lists no topics")?;
        for name in [TIERED, PLAIN] {
            ensure!(
                topics.iter().any(|topic| topic["name"] == name && topic["offsets"][0]["end"] == end),
                "{described}"
            );
        }
        Ok(())
    })?;
    store.backup_command(&["verify"], 0)?;

    let mut target = Target::configure(directory)?;
    target.restore(store.restore_from(json!({})))?;
    let mut client = target.cluster.client();
    for topic in [TIERED, PLAIN] {
        let offsets = read_numbered(&mut client, topic)?;
        ensure!(offsets == (0..end), "{topic} has the offsets {offsets:?} instead of {end} records");
        write_numbered(&mut client, topic, end..end + 2, 100)?;
    }
    Ok(())
}

#[test]
#[ignore = "needs an earlier version: make check-upgrade"]
fn a_bucket_can_be_restored_before_and_after_an_upgrade() -> Result<()> {
    in_directory(|directory| {
        let store = Store::create(directory.join("bucket"))?;
        let tiered_storage = json!({"url": store.url()});
        let options = ClusterOptions { tiered_storage, settings: &BROKER_SETTINGS, ..ClusterOptions::default() };
        let mut brokers = start_earlier_version(options)?;
        let mut addresses = Vec::new();
        for id in brokers.ids() {
            addresses.push(brokers.host(id)?.client);
        }
        let mut client = Client::new(addresses);
        for (topic, is_tiered) in [(TIERED, "true"), (PLAIN, "false")] {
            eventually(TIMEOUT, || client.create_topic(topic, &[("remote.storage.enable", is_tiered)]))?;
            write_numbered(&mut client, topic, 0..10, 100)?;
        }
        check_restore(&directory.join("earlier"), &store, 10)?;

        upgrade(&mut brokers)?;
        [TIERED, PLAIN].into_iter().try_for_each(|topic| write_numbered(&mut client, topic, 10..20, 100))?;
        wait_until_backed_up(&brokers, TIMEOUT)?;
        check_restore(&directory.join("upgraded"), &store, 20)?;
        check_no_alerts(&brokers)
    })
}
