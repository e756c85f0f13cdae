// SPDX-License-Identifier: Apache-2.0
//! Restores while the source still runs, restores of deleted topics, and the ids of schemas after a restore.

use super::clusters::{
    RESTORED, SOURCE, Source, Target, change_settings, configure, continue_and_audit, read_numbered, write_numbered,
};
use super::store::Store;
use crate::volumes::ledger::DELETED_TOPIC;
use crate::volumes::sweep::in_directory;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::backups::{restore_status, run_odradek, wait_until_backed_up};
use odradek_client_tests::tiered::check_no_alerts;
use odradek_harness::{RegistryProcess, TIMEOUT, eventually};
use serde_json::{Value, json};
use std::time::Duration;

/// With these settings, the bucket manager lists the whole prefix every second, and deletes what a second ago
/// was unneeded.
const FAST_DELETIONS: [(&str, &str); 3] = [
    ("remote.log.backup.history.ms", "0"),
    ("remote.log.delete.delay.ms", "1000"),
    ("remote.log.full.listing.interval.ms", "1000"),
];
const NO_KEPT_TOPICS: [(&str, &str); 1] = [("remote.log.deleted.topic.retention.ms", "0")];
/// The pause between two listings of a store.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

fn poll(expectation: &str, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
    eventually(TIMEOUT, || {
        std::thread::sleep(POLL_INTERVAL);
        ensure!(holds()?, "expected that {expectation}");
        Ok(())
    })
}

/// Waits until the bucket manager has finished a round with metadata from after this call. A round deletes the snapshots
/// before its own. The next snapshot may have been taken already, and only a further round shows the end of the previous one.
fn wait_for_deletion_round(store: &Store, cluster_id: &str) -> Result<()> {
    let oldest = || store.snapshots(cluster_id).map(|all| all.first().map_or(0, |(number, _)| *number));
    let next = store.newest_snapshot(cluster_id)?.0 + 1;
    poll("the bucket manager begins a round", || Ok(oldest()? > next))?;
    let judged = oldest()?;
    poll("the bucket manager begins another round", || Ok(oldest()? > judged))
}

fn wait_until_removed(store: &Store, cluster_id: &str, topic_id: u128) -> Result<()> {
    poll("the objects of a deleted topic are removed", || Ok(store.objects(cluster_id, topic_id)?.is_empty()))
}

#[test]
fn a_drill_shares_the_bucket_of_a_running_source_with_a_short_retention() -> Result<()> {
    const EXPIRING: &str = "expiring";
    in_directory(|directory| {
        let fast_retention = [("log.retention.check.interval.ms", "500")];
        let mut source = Source::start(&directory, &[FAST_DELETIONS.as_slice(), &fast_retention].concat())?;
        let mut client = source.cluster.client();
        let settings = [("remote.storage.enable", "true"), ("retention.bytes", "20000")];
        eventually(TIMEOUT, || client.create_topic(EXPIRING, &settings))?;
        let (expiring_id, deleted_id) =
            (eventually(TIMEOUT, || client.topic_id(EXPIRING))?, client.topic_id(DELETED_TOPIC)?);
        let mut end = 0;
        // Two of these records fill an object.
        let mut write = || {
            end += 2;
            write_numbered(&mut client, EXPIRING, end - 2..end, 1800).map(|()| end)
        };
        let backed_up_end = write()?;
        source.back_up_rounds(2)?;
        poll("the source deletes expired objects", || {
            write()?;
            Ok(source.store.objects(SOURCE, expiring_id)?.first().is_some_and(|oldest| oldest.offsets.start > 0))
        })?;

        let mut drill = Target::with_store(&directory, Store { root: source.store.root.clone() })?;
        change_settings(&drill.cluster, &[FAST_DELETIONS.as_slice(), &NO_KEPT_TOPICS].concat())?;
        drill.start(source.store.restore_from(json!({})))?;
        poll("the restore ends while the source deletes objects", || {
            write()?;
            let status = restore_status(&drill.cluster.brokers, 0)?;
            ensure!(status["problem"].is_null(), "the restore is blocked: {status}");
            Ok(status["stage"] == "Done")
        })?;
        let offsets = read_numbered(&mut drill.cluster.client(), EXPIRING)?;
        ensure!(offsets.end >= backed_up_end, "the drill has the offsets {offsets:?}");
        let mut ledger = drill.check_complete(&source.ledger)?;

        // Both clusters use the same topic ids, and each deletes objects that the other still needs.
        ledger.delete_topic(&mut drill.cluster.client())?;
        poll("the source deletes all objects that the drill has copied", || {
            write()?;
            Ok(source.store.objects(SOURCE, expiring_id)?.iter().all(|object| object.offsets.start >= offsets.end))
        })?;
        wait_until_removed(&drill.store, RESTORED, deleted_id)?;
        continue_and_audit(&mut source.cluster, &mut source.ledger)?;
        for (cluster, id) in [(&mut source.cluster, SOURCE), (&mut drill.cluster, RESTORED)] {
            check_no_alerts(&cluster.brokers)?;
            cluster.terminate(0)?;
            source.store.backup_command(&["verify", "--cluster-id", id], 0)?;
        }
        Ok(())
    })
}

#[test]
#[ignore = "waits for many snapshots; run by `make check-backups`"]
fn a_copy_on_volume_snapshots_neither_deletes_nor_replaces_the_backup() -> Result<()> {
    in_directory(|directory| {
        let mut source = Source::start(&directory, &[])?;
        source.back_up_rounds(2)?;
        let (mut copy, mut ledger) =
            (configure(&directory.join("copy"), SOURCE, &source.store)?, source.ledger.clone());
        change_settings(&copy, &[FAST_DELETIONS.as_slice(), &NO_KEPT_TOPICS].concat())?;
        source.cluster.snapshot(0, &copy.brokers.data_dir(0))?;
        source.back_up_rounds(3)?;
        let before = source.store.contents()?;

        copy.start_all()?;
        ledger.write_rounds(&mut copy.client(), 1)?;
        ledger.trim(&mut copy.client(), 6)?;
        ledger.delete_topic(&mut copy.client())?;
        for cluster in [&mut copy, &mut source.cluster] {
            cluster.wait_for_metric(0, "odradek_tiered_bucket_conflict", |value| value == 1)?;
        }
        source.cluster.brokers.kill(0)?;
        // These snapshots take several times as long as the copy's delay of deletions.
        let wanted = source.store.newest_snapshot(SOURCE)?.0 + 8;
        poll("the copy uploads snapshots", || Ok(source.store.newest_snapshot(SOURCE)?.0 >= wanted))?;
        copy.terminate(0)?;
        for (key, content) in before {
            ensure!(source.store.read(&key)? == content, "the copy has changed {key}");
        }

        let error = source.store.backup_command(&["verify"], 1)?.stderr;
        let advice = error.split_once("specify snapshot ").and_then(|(_, rest)| rest.split_once(','));
        let usable: u64 = advice.with_context(|| format!("the error names no usable snapshot: {error}"))?.0.parse()?;
        let mut target = Target::configure(&directory)?;
        target.expect_blocked(source.store.restore_from(json!({})), "was taken during a bucket conflict")?;
        target.restore(source.store.restore_from(json!({"snapshot": usable})))?;
        target.check_complete(&source.ledger).map(drop)
    })
}

#[test]
fn deleted_topics_can_be_restored_until_they_are_purged_or_expire() -> Result<()> {
    const TOPICS: [&str; 4] = ["compacted.isr1", "transactional.isr1", "transactional.tiered", "trimmed.tiered"];
    in_directory(|directory| {
        let mut source = Source::start(&directory, &FAST_DELETIONS)?;
        let (mut client, bootstrap) = (source.cluster.client(), source.cluster.brokers.bootstrap());
        let topic_command = |arguments: &[&str], code: i32| {
            run_odradek(&[&["topic"], arguments, &["-b", bootstrap.as_str()]].concat())?.expect_code(code)
        };
        source.ledger.write_rounds(&mut client, 3)?;
        source.ledger.trim(&mut client, 7)?;
        source.back_up_rounds(2)?;
        let (expiring_id, mut purged_ids) = (client.topic_id(DELETED_TOPIC)?, Vec::new());
        source.ledger.delete_topic(&mut client)?;
        for topic in TOPICS {
            purged_ids.push(client.topic_id(topic)?);
            eventually(TIMEOUT, || client.delete_topic(topic))?;
        }
        wait_for_deletion_round(&source.store, SOURCE)?;

        for topic in TOPICS {
            topic_command(&["restore", topic], 0)?;
            topic_command(&["purge", topic, "--yes"], 0)?;
        }
        purged_ids.into_iter().try_for_each(|id| wait_until_removed(&source.store, SOURCE, id))?;
        ensure!(!source.store.objects(SOURCE, expiring_id)?.is_empty(), "a purge has deleted another topic's objects");
        check_no_alerts(&source.cluster.brokers)?;

        change_settings(&source.cluster, &[("remote.log.deleted.topic.retention.ms", "1000")])?;
        source.cluster.brokers.kill(0)?;
        source.cluster.start_all()?;
        wait_until_removed(&source.store, SOURCE, expiring_id)?;
        for topic in [TOPICS[0], DELETED_TOPIC] {
            let error = topic_command(&["restore", topic, "--as", "too-late"], 1)?.stderr;
            ensure!(error.contains("no deleted topic"), "the restore of {topic} reports: {error}");
        }
        // The restored topics must not depend on the objects of the deleted ones.
        continue_and_audit(&mut source.cluster, &mut source.ledger)?;
        source.cluster.terminate(0)?;
        source.store.backup_command(&["verify"], 0).map(drop)
    })
}

#[test]
fn the_id_of_a_schema_that_the_backup_lacks_gets_no_other_schema() -> Result<()> {
    // Each context counts its own ids. The backup knows nothing about the second one.
    const CONTEXTS: [&str; 2] = ["", ":.late:"];
    let register = |registry: &RegistryProcess, context: &str, name: &str| {
        let schema = json!({"type": "record", "name": name, "fields": []}).to_string();
        eventually(TIMEOUT, || registry.api.register(&format!("{context}{name}"), "AVRO", &schema))
    };
    in_directory(|directory| {
        let store = Store::create(directory.join("source-bucket"))?;
        let mut source = configure(&directory, SOURCE, &store)?;
        source.start_all()?;
        let registry = RegistryProcess::start(&["-b", &source.brokers.bootstrap()])?;
        let kept_path = format!("/schemas/ids/{}", register(&registry, "", "Kept")?);
        let kept_schema = registry.api.get(&kept_path)?;
        wait_until_backed_up(&source.brokers, TIMEOUT)?;
        let (snapshot, _) = store.newest_snapshot(SOURCE)?;
        let lost_ids = [register(&registry, CONTEXTS[0], "Lost")?, register(&registry, CONTEXTS[1], "Lost")?];
        drop((registry, source));

        let mut target = Target::configure(&directory)?;
        target.restore(store.restore_from(json!({"snapshot": snapshot})))?;
        let registry = RegistryProcess::start(&["-b", &target.cluster.brokers.bootstrap()])?;
        for (context, lost_id) in CONTEXTS.into_iter().zip(lost_ids) {
            let id = register(&registry, context, "New")?;
            ensure!(id > lost_id, "a new schema in the context {context:?} got the id {id}, but {lost_id} was used");
        }
        ensure!(registry.api.get(&kept_path)? == kept_schema, "{kept_path} has changed");
        let (status, found) = registry.api.call(&format!("GET /schemas/ids/{}", lost_ids[0]), &Value::Null)?;
        ensure!(status == 404, "the lost id stands for {found}");
        Ok(())
    })
}
