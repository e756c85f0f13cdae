// SPDX-License-Identifier: Apache-2.0
//! A restore that cannot succeed names the reason, changes nothing, and continues once the cause is removed.

use super::clusters::{RESTORED, SOURCE, Source, Target, continue_and_audit, read_numbered, write_numbered};
use super::store::{BAD_BACKUP, FEATURE_LEVEL_FIELD, FORMAT_FIELD, Store};
use crate::volumes::files::copy_tree;
use crate::volumes::sweep::in_directory;
use crate::volumes::wire::crc32c;
use anyhow::{Result, ensure};
use odradek_client_tests::backups::{restore_status, wait_until_restored};
use odradek_harness::{StoreProgram, StoreServer, TIMEOUT, eventually};
use serde_json::{Value, json};
use std::ffi::OsString;

/// Unlike a damaged object, bad input must stop the restore before its first copy, even if losses are accepted.
fn expect_rejected(target: &mut Target, mut restore_from: Value, reason: &str) -> Result<()> {
    restore_from["acceptLoss"] = json!(true);
    target.expect_blocked(restore_from, reason)?;
    let keys = target.store.keys(RESTORED)?;
    ensure!(keys.iter().all(|key| key.contains("/probes/")), "the restore has written {keys:?} despite {reason:?}");
    Ok(())
}

#[test]
fn a_wrong_source_blocks_a_restore_and_a_cluster_with_data_ignores_any_source() -> Result<()> {
    in_directory(|directory| {
        let mut source = Source::start(&directory, &[])?;
        source.back_up_rounds(2)?;
        source.cluster.terminate(0)?;
        let (store, mut target) = (source.store.copy_to(directory.join("copy"))?, Target::configure(&directory)?);

        let (missing, empty) = (Store { root: directory.join("missing") }, Store::create(directory.join("empty"))?);
        expect_rejected(&mut target, missing.restore_from(json!({})), "missing does not exist")?;
        expect_rejected(&mut target, empty.restore_from(json!({})), "contains no backup")?;
        expect_rejected(&mut target, store.restore_from(json!({"clusterId": "typo"})), "typo/snapshots/")?;
        expect_rejected(&mut target, store.restore_from(json!({"snapshot": 99_999})), "no snapshot 99999")?;
        let (_, key) = store.newest_snapshot(SOURCE)?;
        let intact = store.read(&key)?;
        // Exit code 1 says that a backup in another format could not be checked.
        for (field, code) in [(FORMAT_FIELD, 1), (FEATURE_LEVEL_FIELD, BAD_BACKUP)] {
            let mut newer = intact.clone();
            newer[field].copy_from_slice(&1000_u32.to_be_bytes());
            let checksum = crc32c(&newer[8..]);
            newer[4..8].copy_from_slice(&checksum.to_be_bytes());
            store.write(&key, Some(newer.as_slice()))?;
            store.backup_command(&["verify"], code)?;
            expect_rejected(&mut target, store.restore_from(json!({})), "a newer version")?;
        }
        // The blocked restore would go on as soon as its snapshot is intact again.
        target.cluster.terminate(0)?;
        store.write(&key, Some(intact.as_slice()))?;
        copy_tree(&store.root.join(SOURCE), &store.root.join("another"))?;
        expect_rejected(&mut target, store.restore_from(json!({})), "specify the cluster id")?;

        let corrected = store.restore_from(json!({"clusterId": SOURCE}));
        target.restore(corrected.clone())?;
        let mut ledger = target.check_complete(&source.ledger)?;

        // Neither a restored cluster nor one that began empty is restored at a later start.
        target.restore(corrected)?;
        continue_and_audit(&mut target.cluster, &mut ledger)?;
        source
            .cluster
            .brokers
            .change_config(0, |config| config["restoreFrom"] = target.store.restore_from(json!({})))?;
        source.cluster.start_all()?;
        continue_and_audit(&mut source.cluster, &mut source.ledger)?;
        ensure!(restore_status(&source.cluster.brokers, 0)?.is_null(), "a cluster with data shows a restore");
        Ok(())
    })
}

#[test]
#[ignore = "needs MinIO: make check-backups"]
fn a_missing_bucket_and_denied_access_block_a_restore_from_s3() -> Result<()> {
    const CREDENTIALS: (&str, &str) = ("drill", "the-secret-of-the-drill");
    in_directory(|directory| {
        let mut source = Source::start(&directory, &[])?;
        source.back_up_rounds(4)?;
        source.cluster.terminate(0)?;
        let server = StoreServer::start(StoreProgram::Minio)?;
        for (key, content) in source.store.contents()? {
            server.put(StoreServer::BUCKET, &key, &content)?;
        }
        let (before, credentials) = (server.list(StoreServer::BUCKET)?, server.credentials_directory());
        let restore_from = |url: &str| json!({"brokers": 1, "store": {"url": url, "endpoint": server.endpoint(), "credentialsDirectory": credentials}});
        let mut target = Target::configure(&directory)?;
        expect_rejected(&mut target, restore_from("s3://typo"), "NoSuchBucket")?;
        server.write_credentials(CREDENTIALS.0, CREDENTIALS.1)?;
        expect_rejected(&mut target, restore_from(&server.url()), "InvalidAccessKeyId")?;

        // The broker needs no restart. Its own store is a directory, so it reads and uploads each object.
        server.set_user(CREDENTIALS.0, CREDENTIALS.1)?;
        let status = wait_until_restored(&mut target.cluster.brokers, TIMEOUT)?;
        ensure!(status["lossCount"] == 0, "denied requests were taken for losses: {status}");
        target.check_complete(&source.ledger)?;
        ensure!(server.list(StoreServer::BUCKET)? == before, "the restore has changed its source");
        Ok(())
    })
}

#[test]
#[ignore = "needs unshare and a mount namespace: make check-backups"]
fn a_volume_that_is_too_small_blocks_a_restore() -> Result<()> {
    const MEGABYTES: i64 = 64;
    in_directory(|directory| {
        let mut source = Source::start(&directory, &[])?;
        let mut client = source.cluster.client();
        eventually(TIMEOUT, || client.create_topic("large", &[]))?;
        write_numbered(&mut client, "large", 0..MEGABYTES, 1_000_000)?;
        source.back_up_rounds(2)?;
        source.cluster.terminate(0)?;

        let mut target = Target::configure(&directory)?;
        let data = target.cluster.brokers.data_dir(0);
        std::fs::create_dir_all(&data)?;
        let script = format!(r#"mount -t tmpfs -o size={MEGABYTES}m volume "$0" && exec "$@""#);
        let launcher = &mut target.cluster.brokers.host_mut(0)?.launcher;
        launcher.extend(
            ["unshare", "--user", "--map-root-user", "--mount", "sh", "-c", script.as_str()].map(OsString::from),
        );
        launcher.push(data.into());
        expect_rejected(&mut target, source.store.restore_from(json!({})), "enlarge the volume")?;

        target.cluster.brokers.host_mut(0)?.launcher.clear();
        target.restore(source.store.restore_from(json!({})))?;
        let offsets = read_numbered(&mut target.cluster.client(), "large")?;
        ensure!(offsets == (0..MEGABYTES), "the large topic has the offsets {offsets:?}");
        target.check_complete(&source.ledger).map(drop)
    })
}
