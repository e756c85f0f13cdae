// SPDX-License-Identifier: Apache-2.0
//! What replicas keep, and how they go on, after the bucket has lost objects.
use std::fs;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::ensure;
use odradek_harness::{TIMEOUT, eventually_async, wait_until_async};
use odradek_objects::Operation;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_wire::ErrorCode;
use odradek_wire::messages::ElectionType;

use super::cluster::{SHORT_LOCAL_RETENTION, TIERED, TieredCluster, pair};
use super::store::with_damaged_block;
use super::value;
use crate::support::{create_on, log_start, now_ms, produce};

const ONE_BATCH_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "2500");

async fn until_problem(tiered: &TieredCluster, broker: usize, text: &str) {
    eventually_async(TIMEOUT, async || {
        let problems = tiered.log_dir(broker).await.tiered_storage.problems;
        ensure!(problems.iter().any(|problem| problem.contains(text)), "{problems:?}");
        Ok(())
    })
    .await
    .unwrap();
}

/// Uploads three segments as three objects, and returns their keys. The store rejects substitutes from now on.
async fn upload_three_segments(tiered: &TieredCluster, replicas: &[usize]) -> Vec<String> {
    tiered.store.rejects_substitutes.store(true, Ordering::Relaxed);
    tiered.create(replicas, &[TIERED, ONE_BATCH_SEGMENTS]).await;
    tiered.write(0..6).await;
    tiered.until_tiered_end(replicas[0], 6).await;
    tiered.store.objects().into_iter().map(|object| object.key).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tiered_replica_finds_a_lost_object_before_it_deletes_the_local_copy() {
    let mut tiered = TieredCluster::three_brokers(&[]).await;
    let keys = upload_three_segments(&tiered, &[0, 1]).await;
    tiered.store.memory.remove(&keys[1]).unwrap();
    tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
    until_problem(&tiered, 1, &keys[1]).await;
    tiered.restart(1).await;
    for broker in [0, 1] {
        until_problem(&tiered, broker, &keys[1]).await;
        tiered.until_local_start(broker, 2).await;
    }

    tiered.store.rejects_substitutes.store(false, Ordering::Relaxed);
    for broker in [0, 1] {
        tiered.until_local_start(broker, 6).await;
        tiered.assert_readable(broker, 0..6).await;
    }
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_tiered_replica_uploads_a_lost_run_with_the_head_again() {
    let mut tiered = TieredCluster::three_brokers(&[]).await;
    let keys = upload_three_segments(&tiered, &[0]).await;
    for key in &keys[1..] {
        tiered.store.memory.remove(key).unwrap();
    }
    let before = tiered.log_dir(0).await.findings;
    assert_eq!((before.replica_count, before.unsecured_count), (1, 0));
    tiered.move_to(&[1]).await;
    // The operator must not remove the broker while it reports either count.
    for (rejects_substitutes, unsecured_count) in [(true, 1), (false, 0)] {
        tiered.store.rejects_substitutes.store(rejects_substitutes, Ordering::Relaxed);
        eventually_async(TIMEOUT, async || {
            let found = tiered.log_dir(0).await.findings;
            ensure!((found.replica_count, found.unsecured_count) == (0, unsecured_count), "{found:?}");
            Ok(())
        })
        .await
        .unwrap();
    }
    tiered.until_local_start(1, 6).await;
    tiered.until_fetch_returns_records(1, 4).await;
    tiered.assert_readable(1, 0..6).await;
    tiered.cluster.kill_all().await;
}

/// The names of the directories that a broker keeps for replicas that have moved away.
fn moved_directories(tiered: &TieredCluster, broker: usize) -> Vec<String> {
    let entries = fs::read_dir(&tiered.cluster.configs[broker].data_folder).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.ends_with("-moved")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tiered_topic_whose_reads_are_denied_keeps_only_its_own_moved_directory_and_reports_it() {
    let mut tiered = TieredCluster::three_brokers(&[]).await;
    let keys = upload_three_segments(&tiered, &[0]).await;
    let mut client = tiered.cluster.client(0).await;
    create_on(&mut client, "healthy", &[0], &[TIERED]).await;
    tiered.cluster.partition(0, "healthy", 0, |partition| partition.leader_id == 0).await;
    assert_eq!(produce(&mut client, "healthy", pair(0, BatchOptions::default())).await.error_code, 0);
    wait_until_async("the healthy topic has an object", || tiered.store.objects().len() > keys.len()).await;
    *tiered.store.denied_prefix.lock() = Some(keys[0].rsplit_once('/').unwrap().0.to_owned());
    tiered.move_to(&[1]).await;
    until_problem(&tiered, 0, "-moved is kept: cannot check whether the bucket contains the records").await;

    tiered.move_topic_to("healthy", &[1]).await;
    let healthy = tiered.cluster.configs[0].data_folder.join("healthy-0");
    wait_until_async("only the denied topic has a directory", || {
        !healthy.exists() && matches!(&moved_directories(&tiered, 0)[..], [name] if name.starts_with("t-0."))
    })
    .await;

    *tiered.store.denied_prefix.lock() = None;
    eventually_async(TIMEOUT, async || {
        let problems = tiered.log_dir(0).await.tiered_storage.problems;
        ensure!(moved_directories(&tiered, 0).is_empty(), "the directory is still there");
        ensure!(problems.iter().all(|problem| !problem.contains("is kept")), "{problems:?}");
        Ok(())
    })
    .await
    .unwrap();
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_tiered_directory_that_waits_for_its_leader_is_checked_again_only_before_its_deletion() {
    let mut tiered = TieredCluster::three_brokers(&[]).await;
    let [_, leader, old] = tiered.controller_first().await;
    let keys = upload_three_segments(&tiered, &[leader, old]).await;
    tiered.store.rejects_substitutes.store(false, Ordering::Relaxed);
    // Only the leader can prove that it has the last batch.
    tiered.set_topic(&[("remote.log.copy.disable", "true")]).await;
    tiered.store.fail();
    tiered.write(6..8).await;
    tiered.shut_down(old).await;
    tiered.move_to(&[leader]).await;
    tiered.restart(old).await;
    wait_until_async("the directory is renamed", || !moved_directories(&tiered, old).is_empty()).await;
    let renamed_at = Instant::now();
    tiered.cluster.kill(leader).await;
    tiered.store.recover();
    eventually_async(TIMEOUT, async || {
        ensure!(tiered.log_dir(old).await.findings.unsecured_count == 0);
        Ok(())
    })
    .await
    .unwrap();
    let reads = |tiered: &TieredCluster| {
        tiered.store.requests_for_records().iter().filter(|request| request.key == keys[1]).count()
    };
    let before = reads(&tiered);
    // The pauses between the rounds double, so this includes a further round.
    tokio::time::sleep(renamed_at.elapsed() + Duration::from_millis(1_500)).await;
    assert_eq!(reads(&tiered), before);

    tiered.store.memory.remove(&keys[1]).unwrap();
    tiered.restart(leader).await;
    wait_until_async("the directory is deleted", || moved_directories(&tiered, old).is_empty()).await;
    assert!(tiered.store.memory.objects().keys().any(|key| key.contains("/substitutes/")));
    tiered.cluster.kill_all().await;
}

/// As [`upload_three_segments`], but each object is larger than the read of a footer.
async fn upload_three_large_segments(tiered: &TieredCluster, replicas: &[usize]) -> Vec<String> {
    tiered.store.rejects_substitutes.store(true, Ordering::Relaxed);
    tiered.create(replicas, &[TIERED, ("internal.segment.bytes", "100000")]).await;
    for base in [0, 80, 160] {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for offset in base..base + 80 {
            builder.append(now_ms(), None, Some(value(offset).as_slice()), &[]);
        }
        tiered.append_at(base, builder.build()).await;
    }
    tiered.until_tiered_end(replicas[0], 240).await;
    tiered.store.objects().into_iter().map(|object| object.key).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tiered_replica_keeps_its_copy_while_the_store_damages_each_substitute() {
    for moves in [false, true] {
        let mut tiered = TieredCluster::three_brokers(&[]).await;
        let keys = upload_three_large_segments(&tiered, &[0]).await;
        let store = &tiered.store;
        store.damages_substitutes.store(true, Ordering::Relaxed);
        store.rejects_substitutes.store(false, Ordering::Relaxed);
        store.memory.remove(&keys[1]).unwrap();
        if moves {
            tiered.move_to(&[1]).await;
        } else {
            tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
        }
        wait_until_async("the replica has repeated the upload", || {
            let requests = store.requests_for_records().into_iter();
            requests.filter(|sent| sent.operation == Operation::Put && sent.key.contains("/substitutes/")).count() >= 2
        })
        .await;
        assert_eq!(store.memory.objects().keys().filter(|key| key.contains("/substitutes/")).count(), 1);

        store.damages_substitutes.store(false, Ordering::Relaxed);
        let reader = usize::from(moves);
        tiered.until_local_start(reader, 240).await;
        tiered.until_fetch_returns_records(reader, 80).await;
        tiered.assert_readable(reader, 0..240).await;
        tiered.cluster.kill_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_tiered_replica_with_the_records_finds_a_damaged_block_that_no_consumer_has_read() {
    // Broker 0 deletes its copy as the leader, as a moved replica, or as the follower of a leader that has skipped the records.
    for replicas in [&[0][..], &[1], &[1, 0]] {
        let mut tiered = TieredCluster::three_brokers(&[]).await;
        let keys = upload_three_large_segments(&tiered, &[0]).await;
        tiered.store.rejects_substitutes.store(false, Ordering::Relaxed);
        tiered.store.memory.insert(&keys[1], with_damaged_block(&tiered.store.memory.object(&keys[1]).unwrap()));
        let reader = replicas[0];
        if reader != 0 {
            tiered.move_to(replicas).await;
        }
        if replicas.contains(&0) {
            tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
        }
        for replica in replicas {
            tiered.until_local_start(*replica, 240).await;
        }
        tiered.until_fetch_returns_records(reader, 80).await;
        tiered.assert_readable(reader, 0..240).await;
        tiered.cluster.kill_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_followers_copy_of_a_tiered_object_with_an_intact_footer_stays_after_a_restart() {
    let mut tiered = TieredCluster::three_brokers(&[]).await;
    let [leader, follower, _] = tiered.controller_first().await;
    let keys = upload_three_large_segments(&tiered, &[leader, follower]).await;
    let content = tiered.store.memory.remove(&keys[1]).unwrap();
    tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
    let file = tiered.cluster.configs[follower].data_folder.join("t-0/unreadable-objects");
    wait_until_async("the broker has stored its finding", || file.exists()).await;
    tiered.shut_down(follower).await;
    tiered.store.memory.insert(&keys[1], with_damaged_block(&content));
    tiered.restart(follower).await;
    until_problem(&tiered, follower, "a block has a wrong checksum").await;
    tiered.until_local_start(follower, 80).await;

    tiered.store.memory.insert(&keys[1], content);
    tiered.until_local_start(follower, 240).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_store_stops_tiered_uploads_and_local_deletion_before_and_after_a_restart() {
    let mut tiered = TieredCluster::one_broker(&[]).await;
    let keys = upload_three_segments(&tiered, &[0]).await;
    let contents: Vec<_> = keys.iter().map(|key| tiered.store.memory.remove(key).unwrap()).collect();
    tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
    tiered.write(6..8).await;
    for restarts in [false, true] {
        if restarts {
            tiered.restart(0).await;
        }
        until_problem(&tiered, 0, "the store has none of the partition's objects").await;
        assert!(tiered.store.objects().is_empty());
        tiered.assert_readable(0, 0..8).await;
    }

    for (key, content) in keys.iter().zip(contents) {
        tiered.store.memory.insert(key, content);
    }
    tiered.until_local_start(0, 8).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn giving_up_a_lost_tiered_head_lets_a_replica_lead_and_keeps_the_earlier_objects() {
    let mut tiered = TieredCluster::three_brokers(&[]).await;
    let [controller, old, new] = tiered.controller_first().await;
    upload_three_segments(&tiered, &[old, new]).await;
    tiered.shut_down(new).await;
    tiered.cluster.partition(controller, "t", 0, |partition| partition.isr_nodes == [old as i32]).await;
    tiered.write(6..10).await;
    tiered.until_tiered_end(old, 10).await;
    tiered.cluster.kill(old).await;
    let head = tiered.store.objects().pop().unwrap().key;
    tiered.store.memory.remove(&head).unwrap();
    tiered.restart(new).await;
    tiered.elect(ElectionType::Unclean, new).await;
    until_problem(&tiered, new, "give up its offsets 8 to 9 by storing the text `lost`").await;

    tiered.store.memory.insert(&head, "lost\n".into());
    tiered.write(10..12).await;
    tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
    tiered.until_local_start(new, 12).await;
    tiered.assert_readable(new, 0..8).await;
    tiered.assert_readable(new, 10..12).await;
    eventually_async(TIMEOUT, async || {
        ensure!(tiered.fetch(new, 8, 1).await.error_code == ErrorCode::KafkaStorageError.code());
        Ok(())
    })
    .await
    .unwrap();
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn giving_up_a_tiered_object_releases_its_local_copy() {
    let mut tiered = TieredCluster::one_broker(&[]).await;
    let keys = upload_three_segments(&tiered, &[0]).await;
    tiered.store.memory.insert(&keys[1], "another text".into());
    tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
    until_problem(&tiered, 0, &keys[1]).await;
    tiered.until_local_start(0, 2).await;

    tiered.store.memory.insert(&keys[1], "lost".into());
    tiered.until_local_start(0, 6).await;
    tiered.assert_readable(0, 0..2).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn giving_up_the_two_newest_tiered_objects_releases_their_local_copies() {
    let mut tiered = TieredCluster::one_broker(&[]).await;
    let keys = upload_three_segments(&tiered, &[0]).await;
    tiered.store.memory.insert(&keys[1], "another text".into());
    tiered.store.memory.insert(&keys[2], "lost".into());
    tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
    until_problem(&tiered, 0, &keys[1]).await;
    tiered.until_local_start(0, 2).await;

    // No readable list names this object.
    tiered.store.memory.insert(&keys[1], "lost".into());
    tiered.until_local_start(0, 6).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn giving_up_a_tiered_head_aborts_the_transaction_whose_marker_is_lost() {
    let mut tiered = TieredCluster::three_brokers(&[("remote.log.object.bytes", "5000")]).await;
    let [controller, old, new] = tiered.controller_first().await;
    tiered.create(&[old, new], &[TIERED]).await;
    let transaction = tiered.init_transaction("aborted").await;
    tiered.write(0..6).await;
    tiered.write_in(&transaction, 6).await;
    tiered.write(8..10).await;
    tiered.shut_down(new).await;
    tiered.cluster.partition(controller, "t", 0, |partition| partition.isr_nodes == [old as i32]).await;
    // Two batches fill an object, so only the old leader stores the marker.
    tiered.end_transaction(&transaction, false).await;
    tiered.until_tiered_end(old, 8).await;
    tiered.cluster.kill(old).await;
    let head = tiered.store.objects().pop().unwrap().key;
    tiered.store.memory.insert(&head, "lost".into());
    tiered.restart(new).await;
    tiered.elect(ElectionType::Unclean, new).await;

    // The new leader keeps its log, and its own marker takes offset 10.
    tiered.write(11..13).await;
    assert_eq!(tiered.consume(new, 0..13).await, [0, 1, 2, 3, 4, 5, 8, 9, 11, 12]);
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tiered_log_that_is_copied_again_uploads_the_records_of_a_lost_object_before_it_is_deleted() {
    let mut tiered = TieredCluster::three_brokers(&[]).await;
    let [new, old, _] = tiered.controller_first().await;
    let keys = upload_three_segments(&tiered, &[old]).await;
    tiered.store.rejects_substitutes.store(false, Ordering::Relaxed);
    // The new leader begins at the tiered end, so the follower has the only local copy.
    tiered.move_to(&[new, old]).await;
    tiered.write(6..8).await;
    tiered.until_tiered_end(old, 8).await;
    tiered.shut_down(old).await;
    tiered.store.memory.remove(&keys[1]).unwrap();
    // The log cannot be opened, while its last segment is a link to itself.
    let folder = tiered.cluster.configs[old].data_folder.clone();
    let blocked = "00000000000000000006.log";
    fs::remove_file(folder.join("t-0").join(blocked)).unwrap();
    std::os::unix::fs::symlink(blocked, folder.join("t-0").join(blocked)).unwrap();
    tiered.restart(old).await;
    tiered.until_metric(old, "odradek_replica_repairs_total", |count| count >= 1).await;
    tiered.until_local_start(old, 8).await;

    let old_directory = || {
        let mut paths = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
        paths.find(|path| path.to_string_lossy().ends_with("-damaged"))
    };
    until_problem(&tiered, old, &keys[1]).await;
    fs::remove_file(old_directory().unwrap().join(blocked)).unwrap();
    wait_until_async("the old directory is deleted", || old_directory().is_none()).await;
    tiered.until_fetch_returns_records(new, 2).await;
    tiered.assert_readable(new, 0..8).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advised_trim_of_a_tiered_partition_in_an_emptied_store_keeps_the_leaders_records() {
    let mut tiered = TieredCluster::one_broker(&[]).await;
    tiered.create(&[0], &[TIERED, ONE_BATCH_SEGMENTS, SHORT_LOCAL_RETENTION]).await;
    tiered.write(0..2).await;
    tiered.until_local_start(0, 2).await;
    tiered.set_topic(&[("local.retention.ms", "-2")]).await;
    tiered.write(2..8).await;
    tiered.until_tiered_end(0, 8).await;
    for object in tiered.store.objects() {
        tiered.store.memory.remove(&object.key).unwrap();
    }
    tiered.write(8..10).await;
    until_problem(&tiered, 0, "give up the records below offset 2 ").await;

    tiered.trim(2).await;
    tiered.until_tiered_end(0, 10).await;
    tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
    tiered.until_local_start(0, 10).await;
    tiered.assert_readable(0, 2..10).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tiered_leader_that_has_all_records_fills_an_emptied_store_again() {
    let mut tiered = TieredCluster::one_broker(&[]).await;
    for key in upload_three_segments(&tiered, &[0]).await {
        tiered.store.memory.remove(&key).unwrap();
    }
    tiered.store.rejects_substitutes.store(false, Ordering::Relaxed);
    tiered.write(6..8).await;
    tiered.until_tiered_end(0, 8).await;
    tiered.set_topic(&[SHORT_LOCAL_RETENTION]).await;
    tiered.until_local_start(0, 8).await;
    tiered.assert_readable(0, 0..8).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_tiered_storage_off_keeps_the_intact_records_of_the_only_copy_if_it_is_damaged() {
    for can_be_opened in [true, false] {
        let mut tiered = TieredCluster::three_brokers(&[("remote.log.gap.delay.ms", "5000")]).await;
        let [short, full, _] = tiered.controller_first().await;
        upload_three_segments(&tiered, &[full]).await;
        tiered.move_to(&[short, full]).await;
        tiered.shut_down(full).await;
        // The partition stays in `Stopping`, because the leader waits for the stopped broker.
        tiered.set_topic(&[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")]).await;
        let directory = tiered.cluster.configs[full].data_folder.join("t-0");
        let (first, link) = (directory.join("00000000000000000000.log"), directory.join("00000000000000000008.log"));
        if can_be_opened {
            fs::write(&first, &fs::read(&first).unwrap()[..500]).unwrap();
        } else {
            std::os::unix::fs::symlink(&link, &link).unwrap();
        }
        tiered.restart(full).await;
        until_problem(&tiered, short, "the records below offset 6").await;
        assert_eq!(log_start(&mut tiered.cluster.client(short).await, "t").await, 0);

        if !can_be_opened {
            fs::remove_file(&link).unwrap();
            tiered.restart(full).await;
        }
        tiered.trim(2).await;
        tiered.until_fetch_returns_records(short, 2).await;
        tiered.until_fetch_returns_records(short, 4).await;
        tiered.assert_readable(short, 2..6).await;
        tiered.cluster.kill_all().await;
    }
}
