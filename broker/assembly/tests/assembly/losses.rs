// SPDX-License-Identifier: Apache-2.0
//! Tests of permanently lost voters, and of damaged and missing logs.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]

use std::time::{Duration, Instant};

use crate::support::cluster::{Cluster, create, get};
use crate::support::{
    BY_NAME, batch, create_on, fetch_request, log_start, now_ms, produce, produce_request, try_start,
};
use anyhow::ensure;
use odradek_assembly::{HostResources, StartError, VoterExclusionPlan};
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_wire::Records;
use odradek_wire::client::Connection;
use odradek_wire::messages::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic, DeleteTopicState, DeleteTopicsRequest,
    DescribeLogDirsRequest, ElectLeadersRequest, ElectionType, InitProducerIdRequest, MetadataResponsePartition,
    TopicPartitions,
};

/// Writes a record to partition 0, through its current leader.
pub(crate) async fn write(cluster: &Cluster, asked: usize, topic: &str, value: &[u8]) -> i64 {
    let begun = Instant::now();
    loop {
        let leader = cluster.partition(asked, topic, 0, |partition| partition.leader_id >= 0).await.leader_id;
        if cluster.brokers[leader as usize].is_some() {
            let mut client = cluster.client(leader as usize).await;
            let answer = produce(&mut client, topic, batch(&[value], now_ms())).await;
            if answer.error_code == 0 {
                return answer.base_offset;
            }
        }
        assert!(begun.elapsed() < TIMEOUT, "{topic} accepts no record");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Error code, high watermark, and the size of the records from the offset on.
async fn read(client: &mut Connection, topic: &str, offset: i64) -> (i16, i64, usize) {
    let answer = client.call_version(&fetch_request(topic, offset, 100, 1 << 20), BY_NAME).await.unwrap();
    let partition = &answer.responses[0].partitions[0];
    let bytes = partition.records.as_ref().map_or(0, |records| match records {
        Records::Bytes(bytes) => bytes.len(),
        Records::External(bytes) => panic!("{bytes} bytes elsewhere"),
    });
    (partition.error_code, partition.high_watermark, bytes)
}

pub(crate) async fn producer_id(client: &mut Connection) -> i64 {
    let id = eventually_async(TIMEOUT, async || {
        let request = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
        let answer = client.call(request).await.unwrap();
        ensure!(answer.error_code == 0, "{answer:?}");
        Ok(answer.producer_id)
    });
    id.await.unwrap()
}

/// Three voters, and the topic `t` with two records.
async fn start_with_two_records() -> Cluster {
    let cluster = Cluster::with_lease_file().await;
    cluster.controller().await;
    cluster.three_voters().await;
    let mut client = cluster.client(0).await;
    assert_eq!(create(&mut client, "t").await, 0);
    for (offset, value) in (0..).zip([b"one", b"two"]) {
        assert_eq!(write(&cluster, 0, "t", value).await, offset);
    }
    cluster
}

/// Requests unclean elections until partition 0 of `t` has a leader.
async fn elect_uncleanly(cluster: &Cluster) {
    let election =
        ElectLeadersRequest { election_type: ElectionType::Unclean.into(), topic_partitions: None, timeout_ms: 30_000 };
    let mut client = cluster.client(0).await;
    eventually_async(TIMEOUT, async || {
        let response = client.call(election.clone()).await?;
        ensure!(cluster.partition(0, "t", 0, |_| true).await.leader_id >= 0, "{response:?}");
        Ok(())
    })
    .await
    .unwrap();
}

/// The voter in the form that `--without` takes.
fn voter(cluster: &Cluster, id: usize) -> String {
    let text = std::fs::read_to_string(cluster.configs[id].data_folder.join("odradek-meta.json")).unwrap();
    let directory = text.split("\"directoryId\":").nth(1).unwrap().split('"').nth(1).unwrap().to_owned();
    format!("{id}:{directory}")
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_recovers_without_a_permanently_lost_voter_once_it_is_excluded() {
    let mut cluster = start_with_two_records().await;
    let mut client = cluster.client(0).await;
    let before = cluster.partition(0, "t", 0, |partition| partition.isr_nodes.len() == 3).await;
    let producer_before = producer_id(&mut client).await;
    let names: Vec<_> = (0..3).map(|id| voter(&cluster, id)).collect();
    let prepare = async |id: usize, without: &str| {
        VoterExclusionPlan::prepare(&cluster.configs[id], &[without.to_owned()])
            .await
            .map_err(|error| error.to_string())
    };
    let refused = prepare(0, &names[2]).await.unwrap_err();
    assert!(refused.starts_with("no recovery needed: the controller Lease is intact"), "{refused}");

    // All brokers stop, broker 2 is lost, and the Lease is deleted.
    let lease = cluster.lease_file();
    cluster.kill_all().await;
    std::fs::remove_dir_all(&cluster.configs[2].data_folder).unwrap();
    std::fs::remove_file(&lease).unwrap();
    cluster.brokers = vec![None, None, None];
    let prepare = async |id: usize, without: &str| {
        VoterExclusionPlan::prepare(&cluster.configs[id], &[without.to_owned()])
            .await
            .map_err(|error| error.to_string())
    };
    let refused = prepare(0, &names[0]).await.unwrap_err();
    assert!(refused.ends_with("it is this broker"), "{refused}");
    let other = "7:AAAAAAAAAAAAAAAAAAAAAA";
    let text = prepare(0, other).await.unwrap().to_string();
    assert!(text.contains(&format!("Unknown to this broker: {other}.")), "{text}");
    for id in [0, 1] {
        let plan = prepare(id, &names[2]).await.unwrap();
        let text = plan.to_string();
        assert!(
            text.contains("The controller Lease is missing.") && text.contains(&format!("Without {}:", names[2])),
            "{text}"
        );
        assert!(!cluster.configs[id].data_folder.join("recover-without").exists(), "only write() writes");
        plan.write().unwrap();
    }

    let starting = [0, 1].map(|id: usize| tokio::spawn(try_start(cluster.configs[id].clone())));
    for (id, task) in starting.into_iter().enumerate() {
        let started = tokio::time::timeout(TIMEOUT, task).await.expect("both brokers start").unwrap();
        cluster.brokers[id] = Some(started.unwrap());
    }
    cluster.controller().await;
    for id in [0, 1] {
        assert!(!cluster.configs[id].data_folder.join("recover-without").exists(), "the exclusion is done");
    }
    // No replica is known to have all acknowledged records, so an administrator decides.
    let found = cluster.partition(0, "t", 0, |_| true).await;
    assert_eq!((found.leader_id, found.isr_nodes.len()), (-1, 0));
    assert!(
        found.leader_epoch > before.leader_epoch + 1_000_000,
        "{} after {}",
        found.leader_epoch,
        before.leader_epoch
    );
    let mut client = cluster.client(0).await;
    let unclean = ElectLeadersRequest {
        election_type: ElectionType::Unclean.into(),
        topic_partitions: Some(vec![TopicPartitions { topic: "t".into(), partitions: vec![0] }]),
        timeout_ms: 30_000,
    };
    assert_eq!(client.call(unclean).await.unwrap().error_code, 0);
    let leader = cluster.partition(0, "t", 0, |partition| partition.leader_id >= 0).await.leader_id;
    cluster.partition(0, "t", 0, |partition| partition.isr_nodes.len() == 2).await;
    let mut leader = cluster.client(leader as usize).await;
    let (error, high_watermark, bytes) = read(&mut leader, "t", 0).await;
    assert_eq!((error, high_watermark), (0, 2));
    assert!(bytes > 0);
    assert_eq!(write(&cluster, 0, "t", b"three").await, 2);
    let producer_after = producer_id(&mut client).await;
    assert!(producer_after > producer_before + 1_000_000_000, "{producer_after} after {producer_before}");

    // Broker 2 returns with an empty data folder, and its replica is filled again.
    cluster.restart(2).await;
    cluster.partition(0, "t", 0, |partition| partition.isr_nodes.contains(&2)).await;
    cluster.kill_all().await;
}

/// Creates a topic with two replicas and min.insync.replicas=2.
pub(crate) async fn create_pair(client: &mut Connection, topic: &str, replicas: [usize; 2]) {
    create_on(client, topic, &replicas, &[("min.insync.replicas", "2")]).await;
}

#[derive(Clone, Copy, Debug)]
enum Damage {
    None,
    FlippedBit,
    Emptied,
}

/// Kills the follower, then the leader, and restarts the follower alone. It is elected unless its log is damaged.
async fn restart_follower_alone(damage: Damage) {
    // For this long the controller waits for the leader, in case the follower's volume is a snapshot.
    let mut cluster = Cluster::start_with(&[("unclean.recovery.timeout.ms", "2000")]).await;
    let (controller, _) = cluster.controller().await;
    cluster.three_voters().await;
    let (leader, follower) = ((controller + 1) % 3, (controller + 2) % 3);
    create_pair(&mut cluster.client(controller).await, "t", [leader, follower]).await;
    let count = 40;
    for offset in 0..count {
        assert_eq!(write(&cluster, controller, "t", &[7; 1000]).await, offset);
    }
    // High watermarks are checkpointed every five seconds.
    let checkpoint = cluster.configs[follower].data_folder.join("replication-offset-checkpoint");
    let written = |_: &Cluster| std::fs::read_to_string(&checkpoint).ok().filter(|text| text.contains("t 0 40"));
    cluster.until("a checkpoint", written).await;

    cluster.kill(follower).await;
    let log = cluster.configs[follower].data_folder.join("t-0");
    let segment = log.join("00000000000000000000.log");
    let whole = std::fs::metadata(&segment).unwrap().len();
    match damage {
        Damage::None => {}
        Damage::FlippedBit => {
            let mut bytes = std::fs::read(&segment).unwrap();
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            std::fs::write(&segment, bytes).unwrap();
        }
        Damage::Emptied => std::fs::remove_dir_all(&log).unwrap(),
    }
    let alone = [leader as i32];
    cluster.partition(controller, "t", 0, |partition| partition.isr_nodes == alone).await;
    cluster.kill(leader).await;
    cluster.restart(follower).await;
    let begun = Instant::now();
    let elected = cluster.partition(controller, "t", 0, |partition| {
        assert!(matches!(damage, Damage::None) || partition.leader_id != follower as i32, "{damage:?}: it leads");
        partition.leader_id == follower as i32
            || (!matches!(damage, Damage::None) && begun.elapsed() > Duration::from_secs(8))
    });
    let elected = elected.await.leader_id == follower as i32;
    assert_eq!(elected, matches!(damage, Damage::None), "{damage:?}");

    cluster.restart(leader).await;
    let both = |partition: &MetadataResponsePartition| partition.isr_nodes.len() == 2 && partition.leader_id >= 0;
    let led = cluster.partition(controller, "t", 0, both).await.leader_id;
    assert_eq!(led, if elected { follower } else { leader } as i32, "{damage:?}");
    assert_eq!(std::fs::metadata(&segment).unwrap().len(), whole, "{damage:?}: filled again");
    assert_eq!(write(&cluster, controller, "t", b"next").await, count);
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_an_intact_log_is_elected_if_its_broker_returns_alone() {
    restart_follower_alone(Damage::None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_corrupt_log_is_not_elected_and_is_filled_again() {
    restart_follower_alone(Damage::FlippedBit).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_missing_log_is_not_elected_and_is_filled_again() {
    restart_follower_alone(Damage::Emptied).await;
}

/// Waits until each of these brokers gives this advice about its replica in `odradek health`.
async fn until_advice(cluster: &Cluster, brokers: &[usize], advice: &str) {
    for id in brokers {
        let mut client = cluster.client(*id).await;
        eventually_async(TIMEOUT, async || {
            let response = client.call(DescribeLogDirsRequest { topics: None, load_detail: 0 }).await?;
            let findings = &response.results[0].findings.unrepaired.first;
            ensure!(findings.iter().any(|finding| finding.detail.contains(advice)), "broker {id}: {findings:?}");
            Ok(())
        })
        .await
        .unwrap();
    }
}

/// What has happened between the fall of a deposed leader and the damage.
#[derive(Clone, Copy, PartialEq, Debug)]
enum History {
    /// The new leader has changed the ISR, so the deposed leader has left the last known ISR. Then all brokers were killed.
    ChangedIsr,
    /// The deposed leader is still a candidate, and all brokers were killed.
    Killed,
    /// The deposed leader is still a candidate, and the others have stopped cleanly. So they know that their logs ended at
    /// offset 15, which the deposed leader's log exceeds.
    Stopped,
}

/// Broker 0 is a deposed leader with records that were never committed. The brokers lose their ends at these offsets, and
/// the administrator follows their advice.
async fn elect_after_lost_ends(history: History, cuts: &[(usize, usize)]) {
    let mut cluster = Cluster::start_with(&[("unclean.recovery.timeout.ms", "2000")]).await;
    cluster.controller().await;
    cluster.three_voters().await;
    // After a clean stop, a start checks only the batches after the last index entry.
    let settings = [("min.insync.replicas", "2"), ("index.interval.bytes", "1000000")];
    create_on(&mut cluster.client(0).await, "t", &[0, 1, 2], &settings).await;
    for offset in 0..10 {
        assert_eq!(write(&cluster, 0, "t", &[1; 1000]).await, offset);
    }
    for id in [1, 2] {
        cluster.kill(id).await;
    }
    let mut client = cluster.client(0).await;
    for _ in 10..20 {
        let request = produce_request("t", batch(&[&[2; 1000]], now_ms()), 1);
        assert_eq!(
            client.call_version(&request, BY_NAME).await.unwrap().responses[0].partition_responses[0].error_code,
            0
        );
    }
    cluster.kill(0).await;
    let starting = [1, 2].map(|id: usize| (id, tokio::spawn(try_start(cluster.configs[id].clone()))));
    for (id, task) in starting {
        cluster.brokers[id] = Some(task.await.unwrap().unwrap());
    }
    let has_new_leader =
        |partition: &MetadataResponsePartition| partition.leader_id > 0 && partition.isr_nodes.len() == 2;
    // Broker 0 stays in the last known ISR until the new leader changes the ISR, which it does when its follower returns.
    let follower = 3 - cluster.partition(1, "t", 0, has_new_leader).await.leader_id as usize;
    if history == History::ChangedIsr {
        cluster.kill(follower).await;
        cluster.restart(follower).await;
        cluster.partition(follower, "t", 0, has_new_leader).await;
    }
    for offset in 10..15 {
        assert_eq!(write(&cluster, 1, "t", &[3; 1000]).await, offset);
    }
    if history == History::Stopped {
        for broker in cluster.brokers.iter_mut().filter_map(Option::take) {
            broker.shutdown_without_hand_over().await;
        }
    }
    cluster.kill_all().await;

    let segments = [0, 1, 2].map(|id: usize| cluster.configs[id].data_folder.join("t-0/00000000000000000000.log"));
    let acknowledged = std::fs::read(&segments[1]).unwrap();
    // A start checks only the headers of fsynced batches, so the damage is then in the magic byte instead of the value.
    let position = if history == History::Stopped { 16 } else { 500 };
    for (id, offset) in cuts {
        let mut bytes = std::fs::read(&segments[*id]).unwrap();
        bytes[offset * acknowledged.len() / 15 + position] ^= 1;
        std::fs::write(&segments[*id], bytes).unwrap();
    }
    cluster.start_all().await;
    let damaged: Vec<usize> = cuts.iter().map(|(id, _)| *id).collect();
    until_advice(&cluster, &damaged, "request an unclean election").await;
    cluster.kill(2).await;
    until_advice(&cluster, &[1], "wait for broker 2").await;
    cluster.restart(2).await;
    until_advice(&cluster, &damaged, "request an unclean election").await;

    elect_uncleanly(&cluster).await;
    cluster.partition(0, "t", 0, |partition| partition.isr_nodes.len() == 3).await;
    for segment in segments {
        assert!(std::fs::read(&segment).unwrap() == acknowledged, "{} lacks acknowledged records", segment.display());
    }
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_election_after_all_ends_were_lost_passes_over_a_deposed_leader() {
    elect_after_lost_ends(History::ChangedIsr, &[(0, 12), (1, 3), (2, 6)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_election_after_all_in_sync_ends_were_lost_passes_over_an_intact_deposed_leader() {
    elect_after_lost_ends(History::ChangedIsr, &[(1, 3), (2, 6)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ends_are_recovered_although_an_intact_deposed_leader_is_still_a_candidate() {
    elect_after_lost_ends(History::Killed, &[(1, 3), (2, 6)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_batches_of_a_later_epoch_are_recovered_although_only_a_deposed_leader_has_their_predecessor() {
    elect_after_lost_ends(History::Stopped, &[(1, 9), (2, 9)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_is_not_elected_because_its_log_is_as_long_as_the_lost_ones() {
    elect_after_lost_ends(History::Stopped, &[(1, 3), (2, 6)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metadata_position_of_a_start_is_stored_until_the_broker_has_registered() {
    let mut cluster = start_with_two_records().await;
    cluster.three_voters().await;
    cluster.kill_all().await;
    let file = cluster.configs[0].data_folder.join("metadata-at-start");
    assert!(!file.exists());
    // One of three voters finds no controller.
    let is_stored = async {
        cluster.until("the file exists", |_| file.exists().then_some(())).await;
    };
    let start = odradek_assembly::start_until(cluster.configs[0].clone(), HostResources::default(), is_stored);
    assert!(matches!(Box::pin(start).await, Err(StartError::Stopped)));
    assert_ne!(std::fs::read_to_string(&file).unwrap(), "0 0\n");
    // A stopped start does not wait for its listener, since the program exits.
    let address = ("127.0.0.1", cluster.configs[0].brokers[0].port);
    cluster.until("the private port is free", |_| std::net::TcpListener::bind(address).ok().map(drop)).await;
    cluster.start_all().await;
    assert!(!file.exists());
    cluster.kill_all().await;
}

/// Starts all brokers as if their machines had booted again.
async fn start_after_power_loss(cluster: &mut Cluster) {
    let boot_id_file = cluster.lease_file().with_file_name("boot-id");
    std::fs::write(&boot_id_file, "the next boot\n").unwrap();
    cluster.configs.iter_mut().for_each(|config| config.boot_id_file.clone_from(&boot_id_file));
    cluster.start_all().await;
}

/// Three voters, and the topic `t` on these replicas. A clean restart has fsynced its records, so their corruption counts as damage.
async fn start_with_ten_fsynced_records(replicas: &[usize], settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::start_with(settings).await;
    cluster.three_voters().await;
    create_on(&mut cluster.client(0).await, "t", replicas, &[("min.insync.replicas", "2")]).await;
    for offset in 0..10 {
        assert_eq!(write(&cluster, 0, "t", &[1; 1000]).await, offset);
    }
    for broker in cluster.brokers.iter_mut().filter_map(Option::take) {
        broker.shutdown_without_hand_over().await;
    }
    cluster.start_all().await;
    cluster.partition(0, "t", 0, |partition| partition.isr_nodes.len() == replicas.len()).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_loss_of_power_of_all_machines_the_most_advanced_replica_leads() {
    let mut cluster = start_with_two_records().await;
    let leader = cluster.partition(0, "t", 0, |partition| partition.isr_nodes.len() == 3).await.leader_id as usize;
    cluster.kill_all().await;
    // The leader's disk has none of the records, the others have all.
    let log = cluster.configs[leader].data_folder.join("t-0/00000000000000000000.log");
    std::fs::File::options().write(true).open(log).unwrap().set_len(0).unwrap();
    start_after_power_loss(&mut cluster).await;
    assert_eq!(write(&cluster, 0, "t", b"three").await, 2);
    let after = cluster.partition(0, "t", 0, |partition| partition.isr_nodes.len() == 3).await;
    let mut client = cluster.client(after.leader_id as usize).await;
    let (error, high_watermark, bytes) = read(&mut client, "t", 0).await;
    assert_eq!((error, high_watermark), (0, 3));
    assert!(bytes > 0);
    let mut metrics = String::new();
    for (_, broker) in cluster.alive() {
        metrics += &get(broker, "/metrics").await.1;
    }
    assert!(metrics.contains(r#"odradek_recovered_partitions_total{topic="t",replicas="all"} 3"#), "{metrics}");
    assert!(metrics.contains("kafka_controller_controllerstats_uncleanleaderelections_total 3\n"), "{metrics}");
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_loss_of_power_a_cut_log_wins_with_its_records_but_not_with_a_corrupt_epoch() {
    for has_corrupt_epoch in [false, true] {
        // The corrupt epoch could be true, so the controller elects an intact replica only at its timeout.
        let timeout = has_corrupt_epoch.then_some(("unclean.recovery.timeout.ms", "2000"));
        let mut cluster = start_with_ten_fsynced_records(&[0, 1, 2], timeout.as_slice()).await;
        for offset in 10..15 {
            assert_eq!(write(&cluster, 0, "t", &[2; 1000]).await, offset);
        }
        cluster.kill_all().await;

        let segments = [0, 1, 2].map(|id: usize| cluster.configs[id].data_folder.join("t-0/00000000000000000000.log"));
        let acknowledged = std::fs::read(&segments[2]).unwrap();
        let (batch_bytes, mut damaged) = (acknowledged.len() / 15, acknowledged.clone());
        damaged[3 * batch_bytes + 16] ^= 1;
        if has_corrupt_epoch {
            // The last batch that has survived claims the next leader epoch.
            damaged.truncate(12 * batch_bytes);
            damaged[11 * batch_bytes + 15] += 1;
        } else {
            for segment in &segments[..2] {
                std::fs::write(segment, &acknowledged[..10 * batch_bytes]).unwrap();
            }
        }
        std::fs::write(&segments[2], damaged).unwrap();
        start_after_power_loss(&mut cluster).await;
        assert_eq!(write(&cluster, 0, "t", b"next").await, 15, "corrupt epoch: {has_corrupt_epoch}");
        cluster.kill_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_loss_of_power_damage_among_deleted_records_costs_no_later_one() {
    for replicas in [&[0, 1, 2][..], &[2]] {
        let mut cluster = start_with_ten_fsynced_records(replicas, &[]).await;
        let segments = [0, 1, 2].map(|id: usize| cluster.configs[id].data_folder.join("t-0/00000000000000000000.log"));
        let fsynced = std::fs::read(&segments[2]).unwrap();
        assert_eq!(write(&cluster, 0, "t", b"deleted").await, 10);
        let leader = cluster.partition(0, "t", 0, |partition| partition.leader_id >= 0).await.leader_id;
        let mut client = cluster.client(leader as usize).await;
        assert_eq!(produce(&mut client, "t", batch(&[b"deleted", b"kept", b"kept"], now_ms())).await.base_offset, 11);
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 12 }];
        let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
        let deleted = client.call(DeleteRecordsRequest { topics, timeout_ms: 30_000 }).await.unwrap();
        assert_eq!(deleted.topics[0].partitions[0].low_watermark, 12);
        cluster.kill_all().await;

        // Only broker 2 has the later records, behind a corrupt length.
        for id in replicas.iter().filter(|id| **id != 2) {
            std::fs::write(&segments[*id], &fsynced).unwrap();
        }
        let mut damaged = std::fs::read(&segments[2]).unwrap();
        damaged[7 * fsynced.len() / 10 + 11] ^= 1;
        std::fs::write(&segments[2], damaged).unwrap();
        start_after_power_loss(&mut cluster).await;
        if replicas.len() == 1 {
            elect_uncleanly(&cluster).await;
        }
        assert_eq!(write(&cluster, 0, "t", b"next").await, 14, "{replicas:?}");
        let mut client = cluster.client(2).await;
        assert_eq!(log_start(&mut client, "t").await, 12, "{replicas:?}");
        let (error, high_watermark, bytes) = read(&mut client, "t", 12).await;
        assert!((error, high_watermark) == (0, 15) && bytes > 0, "{replicas:?}: error {error}");
        cluster.kill_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_topic_does_not_adopt_an_old_log_without_a_topic_id() {
    let mut cluster = Cluster::with_lease_file().await;
    cluster.three_voters().await;
    let leader = cluster.controller().await.0;
    let follower = (leader + 1) % 3;
    let mut client = cluster.client(leader).await;
    create_pair(&mut client, "t", [leader, follower]).await;
    write(&cluster, leader, "t", b"old").await;
    let (data, segment) = (cluster.configs[follower].data_folder.clone(), "00000000000000000000.log");
    let read_segment = |directory: &str| std::fs::read(data.join(directory).join(segment)).unwrap();
    cluster.kill(follower).await;
    let old = read_segment("t-0");
    assert!(!old.is_empty());
    std::fs::remove_file(data.join("t-0/partition.metadata")).unwrap();
    let topics = vec![DeleteTopicState { name: Some("t".into()), ..DeleteTopicState::default() }];
    let deletion = DeleteTopicsRequest { topics, timeout_ms: 30_000, ..DeleteTopicsRequest::default() };
    assert_eq!(client.call(deletion).await.unwrap().responses[0].error_code, 0);
    create_pair(&mut client, "t", [leader, follower]).await;

    cluster.restart(follower).await;
    let mut names = std::fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert_eq!(read_segment(&names.find(|name| name.ends_with("-stray")).unwrap()), old);
    // This write needs both replicas.
    assert_eq!(write(&cluster, leader, "t", b"new").await, 0);
    let on_leader = cluster.configs[leader].data_folder.join("t-0").join(segment);
    assert_eq!(read_segment("t-0"), std::fs::read(on_leader).unwrap());
    cluster.kill_all().await;
}
