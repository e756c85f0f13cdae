// SPDX-License-Identifier: Apache-2.0
//! The scrubber finds damage in segments that no client reads, and the replicas repair each other without a restart.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use anyhow::ensure;
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_records::{BatchBuilder, BatchOptions, Batches};
use odradek_wire::{Records, requests};

use crate::support::cluster::{Cluster, get};
use crate::support::{BY_NAME, fetch_request, now_ms, produce};

/// Five of them fill a segment.
const VALUE_BYTES: usize = 200_000;
const RECORDS: u8 = 18;
const REPAIRS: &str = "odradek_replica_repairs_total";
const NO_INTACT_COPY: &str = "odradek_damaged_replicas{state=\"no-intact-copy\"}";

/// Three brokers with a fast scrubber, and one partition with four segments.
async fn start(cleanup_policy: &str) -> Cluster {
    let settings = [("log.scrubber.bytes.per.second", "1000000000"), ("log.cleaner.backoff.ms", "100")];
    let cluster = Cluster::start_with(&settings).await;
    cluster.three_voters().await;
    let configs =
        [("segment.bytes", "1048576"), ("cleanup.policy", cleanup_policy), ("min.cleanable.dirty.ratio", "0")];
    let request = requests::create_topic("t", Some(1), Some(3), configs, 30_000);
    assert_eq!(cluster.client(0).await.call(request).await.unwrap().topics[0].error_code, 0);
    for number in 0..RECORDS {
        write(&cluster, number).await;
    }
    cluster
}

/// The second record replaces the first one, so that compaction leaves a gap.
async fn write(cluster: &Cluster, number: u8) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(now_ms(), Some(&[number.max(1)]), Some(&vec![number; VALUE_BYTES]), &[]);
    let batch = builder.build();
    eventually_async(TIMEOUT, async || {
        let code = produce(&mut cluster.client(leader(cluster).await).await, "t", batch.clone()).await.error_code;
        ensure!(code == 0, "error {code}");
        Ok(())
    })
    .await
    .unwrap();
}

/// The leader, once all replicas are in sync.
async fn leader(cluster: &Cluster) -> usize {
    cluster.partition(0, "t", 0, |partition| partition.isr_nodes.len() == 3).await.leader_id as usize
}

fn segments(cluster: &Cluster, broker: usize) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.configs[broker].data_folder.join("t-0")).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    files.sort();
    files
}

/// Flips a bit in the value of a batch of the second segment.
fn flip_bit(cluster: &Cluster, broker: usize, batch: usize) {
    let file = fs::OpenOptions::new().read(true).write(true).open(&segments(cluster, broker)[1]).unwrap();
    let (position, mut byte) = ((batch * VALUE_BYTES + VALUE_BYTES / 2) as u64, [0]);
    file.read_exact_at(&mut byte, position).unwrap();
    file.write_all_at(&[byte[0] ^ 4], position).unwrap();
}

async fn await_metric(cluster: &Cluster, broker: usize, series: &str, least: u64) {
    eventually_async(TIMEOUT, async || {
        let (_, text) = get(cluster.brokers[broker].as_ref().unwrap(), "/metrics").await;
        let value = text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<u64>().ok());
        ensure!(value >= Some(least), "{series} of broker {broker} is {value:?}");
        Ok(())
    })
    .await
    .unwrap();
}

/// Checks that all replicas return to the ISR with equal logs, and that a consumer gets these records.
async fn assert_intact(cluster: &Cluster, numbers: std::ops::Range<u8>) {
    eventually_async(TIMEOUT, async || {
        let read = |broker| segments(cluster, broker).into_iter().map(fs::read).collect::<Result<Vec<_>, _>>();
        let logs = [read(0)?.concat(), read(1)?.concat(), read(2)?.concat()];
        ensure!(logs[0] == logs[1] && logs[1] == logs[2], "the logs differ");
        let mut client = cluster.client(leader(cluster).await).await;
        let (mut offset, mut values) = (0, Vec::new());
        while offset < i64::from(numbers.end) {
            let mut response = client.call_version(&fetch_request("t", offset, 0, 8 << 20), BY_NAME).await?;
            let data = response.responses.remove(0).partitions.remove(0);
            let records = data.records.and_then(Records::into_bytes).unwrap_or_default();
            ensure!(!records.is_empty(), "no records at offset {offset}, error {}", data.error_code);
            for batch in Batches::new(&records).map(Result::unwrap) {
                batch.verify().unwrap();
                values.extend(batch.records().unwrap().iter().map(|record| record.unwrap().value.unwrap().to_vec()));
                offset = batch.header.next_offset();
            }
        }
        ensure!(values.into_iter().eq(numbers.clone().map(|number| vec![number; VALUE_BYTES])), "the records differ");
        Ok(())
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_flipped_bit_steps_down_and_a_follower_gets_lost_segments_back() {
    let mut cluster = start("delete").await;
    let first = leader(&cluster).await;
    flip_bit(&cluster, first, 1);
    await_metric(&cluster, first, REPAIRS, 1).await;
    assert_intact(&cluster, 0..RECORDS).await;
    assert_ne!(leader(&cluster).await, first);

    let files = segments(&cluster, first);
    cluster.brokers[first].take().unwrap().shutdown().await;
    for lost in &files[1..3] {
        fs::remove_file(lost).unwrap();
    }
    cluster.restart(first).await;
    await_metric(&cluster, first, REPAIRS, 1).await;
    assert_intact(&cluster, 0..RECORDS).await;
    assert_eq!(segments(&cluster, first), files);
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_are_all_damaged_in_one_segment_repair_each_other() {
    for (cleanup_policy, first) in [("delete", 0), ("compact", 1)] {
        let mut cluster = start(cleanup_policy).await;
        assert_intact(&cluster, first..RECORDS).await;
        (0..3).for_each(|broker| flip_bit(&cluster, broker, broker));
        for broker in 0..3 {
            await_metric(&cluster, broker, REPAIRS, 1).await;
        }
        assert_intact(&cluster, first..RECORDS).await;
        cluster.kill_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_log_that_has_lost_a_segment_is_copied_again() {
    let mut cluster = start("compact").await;
    assert_intact(&cluster, 1..RECORDS).await;
    let follower = (leader(&cluster).await + 1) % 3;
    fs::remove_file(&segments(&cluster, follower)[1]).unwrap();
    await_metric(&cluster, follower, REPAIRS, 1).await;
    assert_intact(&cluster, 1..RECORDS).await;
    let folder = &cluster.configs[follower].data_folder;
    let is_kept =
        || fs::read_dir(folder).unwrap().any(|entry| entry.unwrap().path().to_string_lossy().ends_with("-damaged"));
    cluster.until("the removal of the old directory", |_| (!is_kept()).then_some(())).await;
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_all_replicas_have_lost_is_reported_and_stops_no_producer() {
    let mut cluster = start("delete").await;
    let before = fs::read(&segments(&cluster, 0)[1]).unwrap();
    (0..3).for_each(|broker| flip_bit(&cluster, broker, 2));
    for broker in 0..3 {
        await_metric(&cluster, broker, NO_INTACT_COPY, 1).await;
    }
    write(&cluster, RECORDS).await;

    // One restored file is enough.
    fs::write(&segments(&cluster, 0)[1], before).unwrap();
    assert_intact(&cluster, 0..RECORDS + 1).await;
    cluster.kill_all().await;
}
