// SPDX-License-Identifier: Apache-2.0
//! New, failed and damaged replicas of a tiered partition.
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use odradek_harness::wait_until_async;
use odradek_records::BatchOptions;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{ConfigResourceType, ElectionType};

use super::TOPIC_SETTINGS;
use super::cluster::{COPY_QUOTA, SHORT_LOCAL_RETENTION, TIERED, TieredCluster, bytes_of, pair, pair_bytes};
use crate::losses::producer_id;
use crate::support::{create_on, produce};

#[tokio::test(flavor = "multi_thread")]
async fn a_new_tiered_replica_copies_only_the_tail_without_the_store_and_recognises_a_retry() {
    let mut tiered = TieredCluster::three_brokers(&[]).await;
    tiered.create(&[0], &[TIERED]).await;
    let producer_id = producer_id(&mut tiered.client().await).await;
    let first = pair(0, BatchOptions::idempotent(producer_id, 0, 0));
    tiered.append_at(0, first.clone()).await;
    tiered.write(2..10).await;
    tiered.until_tiered_end(0, 10).await;
    tiered.store.hang();
    tiered.write(10..14).await;

    tiered.move_to(&[1]).await;
    let replica = tiered.log_dir(1).await.topics.remove(0).partitions.remove(0);
    assert_eq!((replica.tiered.local_start, replica.partition_size), (10, 2 * pair_bytes()));
    // The new leader has never stored this batch. The old leader must not answer in its place.
    tiered.cluster.partition(0, "t", 0, |partition| partition.leader_id == 1).await;
    tiered.append_at(0, first).await;
    tiered.write(14..16).await;

    tiered.store.recover();
    tiered.until_tiered_end(1, 16).await;
    tiered.assert_readable(1, 0..16).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unclean_leader_restarts_at_the_tiered_end_and_ends_the_transactions_that_are_open_there() {
    let mut tiered = TieredCluster::three_brokers(&[("remote.log.object.bytes", "5000")]).await;
    let [controller, old, new] = tiered.controller_first().await;
    tiered.create(&[old, new], &[TIERED]).await;
    let (committed, aborted) = (tiered.init_transaction("committed").await, tiered.init_transaction("aborted").await);
    tiered.write(0..4).await;
    tiered.shut_down(new).await;
    tiered.cluster.partition(controller, "t", 0, |partition| partition.isr_nodes == [old as i32]).await;
    // Two batches fill an object, so the last batch and both markers are not uploaded.
    tiered.write_in(&committed, 4).await;
    tiered.write_in(&aborted, 6).await;
    tiered.write(8..10).await;
    tiered.end_transaction(&aborted, false).await;
    tiered.end_transaction(&committed, true).await;
    tiered.until_tiered_end(old, 8).await;

    // The new leader's log ends at offset 4. It must accept no record before it has read the newest object.
    tiered.store.fail();
    tiered.cluster.kill(old).await;
    tiered.restart(new).await;
    tiered.elect(ElectionType::Unclean, new).await;
    tiered.until_metric(new, "odradek_tiered_blocked_partitions", |count| count == 1).await;
    let rejected = produce(&mut tiered.cluster.client(new).await, "t", pair(4, BatchOptions::default())).await;
    assert_eq!(rejected.error_code, ErrorCode::NotLeaderOrFollower.code());

    // Its own markers take the offsets 8 and 9.
    tiered.store.recover();
    tiered.write(10..12).await;
    let expected = [0, 1, 2, 3, 4, 5, 10, 11];
    assert_eq!(tiered.consume(new, 0..12).await, expected);
    tiered.restart(old).await;
    tiered.move_to(&[old, new]).await;
    assert_eq!(tiered.consume(old, 0..12).await, expected);
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_of_a_tiered_partition_is_repaired_from_the_bucket() {
    let mut tiered = TieredCluster::one_broker(&[("log.scrubber.bytes.per.second", "1000000000")]).await;
    tiered.create(&[0], &[TIERED, ("internal.segment.bytes", "5000")]).await;
    tiered.write(0..12).await;
    tiered.until_tiered_end(0, 12).await;
    let segment = tiered.cluster.configs[0].data_folder.join("t-0/00000000000000000004.log");
    let intact = fs::read(&segment).unwrap();
    fs::OpenOptions::new().write(true).open(&segment).unwrap().write_all_at(&[intact[500] ^ 1], 500).unwrap();

    tiered.until_metric(0, "odradek_replica_repairs_total", |count| count >= 1).await;
    assert_eq!(fs::read(&segment).unwrap(), intact);
    tiered.store.fail();
    tiered.write(12..14).await;
    tiered.assert_readable(0, 0..14).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_store_holds_up_no_producer_failover_or_start_of_a_tiered_partition() {
    let mut tiered = TieredCluster::three_brokers(&[]).await;
    let brokers = tiered.controller_first().await;
    let [first, second, _] = brokers;
    tiered.create(&brokers, &TOPIC_SETTINGS).await;
    tiered.write(0..4).await;
    for broker in brokers {
        tiered.until_local_start(broker, 4).await;
    }
    // Reads, uploads and probes are waiting for the store from here on.
    tiered.store.hang();
    for broker in brokers {
        let pending = tiered.fetch(broker, 0, 1).await;
        assert_eq!((pending.error_code, pending.log_start_offset, bytes_of(&pending).len()), (0, 0, 0));
    }
    tiered.write(4..8).await;

    // The leader is also the active controller.
    tiered.cluster.kill(first).await;
    tiered.write(8..12).await;
    tiered.restart(first).await;
    tiered.move_to(&brokers).await;
    tiered.write(12..16).await;
    tiered.assert_readable(first, 4..16).await;
    tiered.cluster.three_voters().await;
    tiered.shut_down(second).await;

    tiered.store.recover();
    tiered.until_local_start(first, 16).await;
    tiered.assert_readable(first, 0..16).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_batch_that_a_tiered_upload_finds_is_repaired_without_the_scrubber() {
    // A byte of the leader epoch, which no checksum covers, and a byte of a value.
    for position in [15, 500] {
        let settings = [("log.scrubber.bytes.per.second", "0"), (COPY_QUOTA, "1")];
        let mut tiered = TieredCluster::three_brokers(&settings).await;
        tiered.create(&[0, 1], &[TIERED, ("internal.segment.bytes", "5000")]).await;
        tiered.write(0..12).await;
        let segment = tiered.cluster.configs[0].data_folder.join("t-0/00000000000000000004.log");
        let wrong = fs::read(&segment).unwrap()[position] ^ 4;
        fs::OpenOptions::new().write(true).open(&segment).unwrap().write_all_at(&[wrong], position as u64).unwrap();

        tiered.set(ConfigResourceType::Broker, "", &[(COPY_QUOTA, "1000000000")]).await;
        tiered.until_metric(0, "odradek_replica_repairs_total", |count| count >= 1).await;
        tiered.until_tiered_end(1, 12).await;
        tiered.cluster.kill_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_local_copy_of_an_unreadable_tiered_object_stays_until_the_object_is_restored() {
    let mut tiered = TieredCluster::one_broker(&[]).await;
    tiered.create(&[0], &[TIERED, ("internal.segment.bytes", "2500")]).await;
    tiered.write(0..6).await;
    tiered.until_tiered_end(0, 6).await;
    let head = tiered.store.objects().pop().unwrap().key;
    tiered.store.rejects_substitutes.store(true, std::sync::atomic::Ordering::Relaxed);
    let content = tiered.store.memory.remove(&head).unwrap();
    // The first upload after a restart reads the footer of the head.
    tiered.restart(0).await;
    tiered.write(6..8).await;
    tiered.until_tiered_end(0, 8).await;

    tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
    tiered.until_local_start(0, 4).await;
    tiered.assert_readable(0, 0..8).await;
    tiered.store.memory.insert(&head, content);
    tiered.until_local_start(0, 8).await;
    // The earlier read has also tried the missing object, and the broker remembers such a failure for one back-off.
    tiered.until_fetch_returns_records(0, 4).await;
    tiered.assert_readable(0, 0..8).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tiered_topics_whose_reads_hang_leave_half_of_the_builds_to_the_others() {
    let settings = [
        ("remote.log.request.timeout.ms", "500"),
        ("remote.log.object.bytes", "100000"),
        ("remote.log.upload.interval.ms", "1"),
    ];
    let mut tiered = TieredCluster::one_broker(&settings).await;
    let topics = ["a", "b", "c", "d", "e", "f"];
    let mut client = tiered.client().await;
    for topic in topics {
        create_on(&mut client, topic, &[0], &[TIERED]).await;
        tiered.cluster.partition(0, topic, 0, |partition| partition.leader_id == 0).await;
        assert_eq!(produce(&mut client, topic, pair(0, BatchOptions::default())).await.error_code, 0);
    }
    wait_until_async("each partition has an object", || tiered.store.objects().len() == topics.len()).await;
    tiered.until_metric(0, "odradek_tiered_overdue_partitions", |count| count == 0).await;
    // The first upload after a restart waits for the footer of the head.
    tiered.restart(0).await;
    let (waiting, mut client) = (Arc::new(()), tiered.client().await);
    *tiered.store.hanging_reads.lock() = Some(Arc::clone(&waiting));
    for topic in topics {
        tiered.cluster.partition(0, topic, 0, |partition| partition.leader_id == 0).await;
        assert_eq!(produce(&mut client, topic, pair(2, BatchOptions::default())).await.error_code, 0);
    }
    let requests = || tiered.store.requests_for_records().len();
    let before = requests();
    wait_until_async("each partition has retried", || requests() >= before + 2 * topics.len()).await;
    // This test and the store hold the two other references.
    wait_until_async("the partitions have retried again", || {
        assert!(Arc::strong_count(&waiting) <= 2 + 2);
        requests() >= before + 3 * topics.len()
    })
    .await;
    tiered.cluster.kill_all().await;
}
