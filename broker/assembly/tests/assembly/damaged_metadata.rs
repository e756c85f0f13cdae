// SPDX-License-Identifier: Apache-2.0
//! Real brokers whose metadata is damaged or older than their partitions delete no record, and a cluster repairs the
//! metadata by itself.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::support::cluster::{Cluster, create as create_in_cluster};
use crate::support::{batch, config, connect, create, now_ms, produce, start, try_start};
use anyhow::ensure;
use odradek_disk::RealDisk;
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_metadata::MetadataLog;
use odradek_metadata::records::RemoveTopicRecord;

const SEGMENT: &str = "__metadata/00000000000000000000.log";

/// The files of the metadata log and the Lease of a single broker.
fn metadata_files(data: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = std::fs::read_dir(data.join("__metadata")).unwrap().map(|entry| entry.unwrap().path());
    paths.chain([data.join("controller-lease.json")]).map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

fn put_back<'a>(files: impl IntoIterator<Item = (&'a PathBuf, &'a Vec<u8>)>) {
    for (path, bytes) in files {
        std::fs::write(path, bytes).unwrap();
    }
}

fn set_aside(data: &Path) -> String {
    let mut out = Vec::new();
    odradek_assembly::print_set_aside(data, &mut out).unwrap();
    String::from_utf8(out).unwrap()
}

/// Runs the single broker to write a record, and returns the record's offset.
async fn write_one(data: &Path, topic: &str, is_new: bool) -> i64 {
    let (broker, address) = start(data).await;
    let mut client = connect(address).await;
    if is_new {
        create(&mut client, topic, 1, &[]).await;
    }
    let answer = produce(&mut client, topic, batch(&[b"record"], now_ms())).await;
    assert_eq!(answer.error_code, 0);
    broker.shutdown().await;
    answer.base_offset
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_broker_refuses_an_older_log_and_keeps_the_topics_that_older_metadata_lacks() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    write_one(&data, "early", true).await;
    let older = metadata_files(&data);
    write_one(&data, "late", true).await;
    let newer = metadata_files(&data);

    // Only the Lease shows that this log is too short.
    put_back(older.iter().filter(|(path, _)| !path.ends_with("controller-lease.json")));
    let before = metadata_files(&data);
    let refused = try_start(config(&data, &[])).await.unwrap_err().to_string();
    assert!(refused.contains(SEGMENT) && refused.contains("from a backup"), "{refused}");
    assert_eq!(metadata_files(&data), before);

    put_back(&older);
    start(&data).await.0.shutdown().await;
    assert!(set_aside(&data).contains("late-0.") && !data.join("late-0").exists(), "{}", set_aside(&data));

    put_back(&newer);
    assert_eq!(write_one(&data, "late", false).await, 1, "the directory is taken back");
    assert_eq!(set_aside(&data), "No directory is set aside.\n");

    std::fs::write(data.join("__metadata/promise"), "").unwrap();
    assert_eq!(write_one(&data, "late", false).await, 2, "the only broker needs no old promise");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_deleted_topic_or_a_command_deletes_a_directory() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    write_one(&data, "deleted", true).await;
    write_one(&data, "damaged", true).await;
    // As for a broker that was down, only a snapshot tells of the deletion.
    let (mut log, image, _) = MetadataLog::open(Arc::new(RealDisk), &data.join("__metadata")).unwrap();
    let id = image.topic("deleted").unwrap().id.0.as_bytes().to_vec().into();
    log.append(image.epoch(), &[RemoveTopicRecord { id }.into()]).unwrap();
    log.write_snapshot(&log.image().unwrap()).unwrap();
    drop(log);
    std::fs::write(data.join("damaged-0/partition.metadata"), "version: 0\ntopic_id: BwcHBwcHBwcHBwcHBwcHBw").unwrap();

    let (broker, _) = start(&data).await;
    let is_freed = async || {
        let mut names = std::fs::read_dir(&data)?.map(|entry| entry.unwrap().file_name());
        ensure!(!names.any(|name| name.to_string_lossy().starts_with("deleted-0")), "the deleted topic takes space");
        Ok(())
    };
    eventually_async(TIMEOUT, is_freed).await.unwrap();
    let listed = set_aside(&data);
    let name = listed.split_whitespace().last().unwrap().to_owned();
    assert!(listed.lines().count() == 2 && name.starts_with("damaged-0."), "{listed}");

    let delete = |name: &str| odradek_assembly::delete_set_aside(&data, Some(&[name.to_owned()]), &mut Vec::new());
    assert!(delete("__metadata").is_err());
    delete(&name).unwrap();
    assert!(!data.join(name).exists());
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_of_a_cluster_rebuilds_its_metadata_log() {
    let mut cluster = Cluster::with_lease_file().await;
    cluster.controller().await;
    cluster.three_voters().await;
    assert_eq!(create_in_cluster(&mut cluster.client(0).await, "t").await, 0);
    for (id, file) in [SEGMENT, "__metadata/promise", SEGMENT].into_iter().enumerate() {
        let data = cluster.configs[id].data_folder.clone();
        let identity = odradek_assembly::data_folder_identity(&data).unwrap();
        cluster.kill_all().await;
        std::fs::write(data.join(file), "").unwrap();
        std::fs::remove_file(data.join("odradek-meta.json")).unwrap();
        cluster.start_all().await;
        cluster.partition(id, "t", 0, |partition| partition.isr_nodes.len() == 3).await;
        cluster.until("the rebuild", |_| (!data.join("__metadata/rebuilding").exists()).then_some(())).await;
        assert_eq!(odradek_assembly::data_folder_identity(&data).unwrap(), identity);
        assert!(set_aside(&data).contains("__metadata."), "{}", set_aside(&data));
    }
    cluster.kill_all().await;
}
