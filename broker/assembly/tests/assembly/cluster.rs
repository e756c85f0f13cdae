// SPDX-License-Identifier: Apache-2.0
//! Three brokers in one process, over real sockets: one of them is the controller, any of them takes commands, and
//! when it goes another takes its place.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]
#![allow(clippy::print_stdout, reason = "times are read, not only judged")]

use std::time::{Duration, Instant};

use crate::support::cluster::{Cluster, create, get, metadata};
use crate::support::{
    batch, commit_request, create_on, frame_of, now_ms, offset_fetch_request, produce, response_to, until_coordinator,
};
use odradek_harness::TIMEOUT;
use odradek_wire::messages::{OffsetCommitRequest, OffsetFetchRequest};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread")]
async fn all_brokers_accept_commands_and_a_killed_controller_is_replaced() {
    let mut cluster = Cluster::start().await;
    let (first, _) = cluster.controller().await;
    println!("three voters {:?} later", cluster.three_voters().await);
    for id in 0..3 {
        let mut client = cluster.client(id).await;
        let topic = format!("by-{id}");
        assert_eq!(create(&mut client, &topic).await, 0, "through broker {id}");
        let seen = metadata(&mut client, &topic).await;
        assert_eq!(seen.topics[0].error_code, 0, "the broker that forwarded the request has applied it");
        assert_eq!(seen.topics[0].partitions.len(), 3);
        assert_eq!(seen.brokers.len(), 3);
    }

    let begun = Instant::now();
    cluster.brokers[first].take().unwrap().kill().await;
    println!("killed within {:?}", begun.elapsed());
    let (next, took) = cluster.controller().await;
    println!("broker {next} leads {took:?} after the kill of broker {first}, {:?} after its begin", begun.elapsed());
    assert_ne!(next, first);
    let other = (0..3).find(|id| *id != first && *id != next).unwrap();
    let mut client = cluster.client(other).await;
    let topic = format!("by-{}", (0..3).find(|id| *id != first).unwrap());
    // Wait until the dead broker has lost its leaderships.
    let begun = Instant::now();
    loop {
        let seen = metadata(&mut client, &topic).await;
        if seen.topics[0].partitions.iter().all(|p| p.leader_id >= 0 && p.leader_id != first as i32) {
            break;
        }
        assert!(begun.elapsed() < TIMEOUT, "{seen:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    println!("all partitions led elsewhere {:?} later", begun.elapsed());

    let begun = Instant::now();
    cluster.restart(first).await;
    println!("the killed broker serves again after {:?}", begun.elapsed());
    let mut client = cluster.client(first).await;
    assert_eq!(create(&mut client, "after").await, 0);
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_broker_that_responds_slowly_after_a_reset_connection_is_not_fenced() {
    let (mut cluster, proxies) = Cluster::with_proxies().await;
    let (controller, _) = cluster.controller().await;
    let slow = (controller + 1) % 3;
    let mut client = cluster.client(controller).await;
    assert_eq!(create(&mut client, "t").await, 0);
    let seen = metadata(&mut client, "t").await;
    let led = seen.topics[0].partitions.iter().find(|partition| partition.leader_id == slow as i32);
    let index = led.expect("each broker leads one of three partitions").partition_index;
    let before = cluster.partition(controller, "t", index, |_| true).await;
    // The controller's probe times out after 500 ms.
    proxies[slow].reset(Duration::from_millis(700));
    proxies[slow].delayed().await;
    // The controller has decided about the probe before it creates another topic.
    assert_eq!(create(&mut client, "next").await, 0);
    let after = cluster.partition(controller, "t", index, |_| true).await;
    assert_eq!((after.leader_id, after.leader_epoch), (before.leader_id, before.leader_epoch));
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_records_survive_the_death_of_the_leader() {
    let mut cluster = Cluster::start().await;
    cluster.controller().await;
    cluster.three_voters().await;
    let mut client = cluster.client(0).await;
    assert_eq!(create(&mut client, "t").await, 0);
    let led = metadata(&mut client, "t").await.topics[0]
        .partitions
        .iter()
        .find(|p| p.partition_index == 0)
        .unwrap()
        .leader_id;
    let mut leader = cluster.client(led as usize).await;
    let before = produce(&mut leader, "t", batch(&[b"one"], now_ms())).await;
    assert_eq!((before.error_code, before.base_offset), (0, 0));
    let begun = Instant::now();
    cluster.brokers[led as usize].take().unwrap().kill().await;
    let other = (0..3).find(|id| *id != led as usize).unwrap();
    let next = cluster.partition(other, "t", 0, |seen| seen.leader_id >= 0 && seen.leader_id != led).await.leader_id;
    let mut leader = cluster.client(next as usize).await;
    let after = loop {
        let answer = produce(&mut leader, "t", batch(&[b"two"], now_ms())).await;
        // NOT_LEADER_OR_FOLLOWER until the new leader has applied the metadata.
        if answer.error_code != 6 {
            break answer;
        }
        assert!(begun.elapsed() < TIMEOUT);
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    println!("acknowledged by broker {next} {:?} after the kill of broker {led}", begun.elapsed());
    assert_eq!((after.error_code, after.base_offset), (0, 1), "after the acknowledged record");
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_fetch_sent_with_an_offset_commit_returns_the_new_offset() {
    let mut cluster = Cluster::start().await;
    let mut client = cluster.client(0).await;
    assert_eq!(create(&mut client, "t").await, 0);
    let begun = Instant::now();
    let coordinator = until_coordinator(&mut client).await;
    let fetch = offset_fetch_request("g");
    let commit = |offset| commit_request("g", [(0, offset)], "");
    let address = cluster.brokers[coordinator as usize].as_ref().unwrap().address("plain").unwrap();
    let mut stream = TcpStream::connect(address).await.unwrap();
    let (mut offset, mut fetched) = (0, 0);
    while fetched < 300 {
        let both = [frame_of(&commit(offset), 8), frame_of(&fetch, 7)].concat();
        stream.write_all(&both).await.unwrap();
        let committed = response_to::<OffsetCommitRequest>(&mut stream, 8).await;
        let found = response_to::<OffsetFetchRequest>(&mut stream, 7).await;
        if committed.topics[0].partitions[0].error_code == 0 {
            assert_eq!((found.error_code, found.topics[0].partitions[0].committed_offset), (0, offset));
            fetched += 1;
        }
        // Until the coordinator has loaded the group.
        assert!(fetched > 0 || begun.elapsed() < TIMEOUT, "{committed:?}");
        offset += 1;
    }
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_controller_hands_over_without_delay() {
    let mut cluster = Cluster::start().await;
    let (first, _) = cluster.controller().await;
    cluster.three_voters().await;
    let stopping = cluster.brokers[first].take().unwrap();
    let begun = Instant::now();
    let stopped = tokio::spawn(async move {
        stopping.shutdown().await;
        begun.elapsed()
    });
    let (next, _) = cluster.controller().await;
    println!("broker {next} leads {:?} after broker {first} began to stop", begun.elapsed());
    assert_ne!(next, first);
    let took = stopped.await.unwrap();
    println!("the stop took {took:?}");
    let mut client = cluster.client(next).await;
    assert_eq!(create(&mut client, "after").await, 0, "two of three voters decide");
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_recovers_after_all_brokers_were_killed() {
    let mut cluster = Cluster::start().await;
    let (first, _) = cluster.controller().await;
    let epoch = cluster.brokers[first].as_ref().unwrap().controller().epoch;
    let mut client = cluster.client(0).await;
    assert_eq!(create(&mut client, "t").await, 0);
    cluster.kill_all().await;
    cluster.start_all().await;
    let (next, _) = cluster.controller().await;
    assert!(cluster.brokers[next].as_ref().unwrap().controller().epoch > epoch);
    for id in 0..3 {
        let mut client = cluster.client(id).await;
        let seen = metadata(&mut client, "t").await;
        assert_eq!((seen.topics[0].error_code, seen.topics[0].partitions.len()), (0, 3), "broker {id}");
    }
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_brokers_report_whether_a_broker_may_stop() {
    let mut cluster = Cluster::start().await;
    let (controller, _) = cluster.controller().await;
    cluster.three_voters().await;
    let (asked, dead) = ((controller + 1) % 3, (controller + 2) % 3);
    let mut client = cluster.client(asked).await;
    assert_eq!(create(&mut client, "whole").await, 0);
    create_on(&mut client, "sole", &[dead], &[]).await;

    let json = |broker: usize, blocking: &[String], waived: &[String]| {
        format!(
            "{{\"broker\":{broker},\"mayStop\":{},\"cordoned\":false,\"replicas\":{},\"voter\":true,\
             \"blockingCount\":{},\"blocking\":[{}],\"waivedCount\":{},\"waived\":[{}]}}\n",
            blocking.is_empty(),
            if broker == dead { 4 } else { 3 },
            blocking.len(),
            blocking.join(","),
            waived.len(),
            waived.join(",")
        )
    };
    let ask = async |cluster: &Cluster, of: usize, path: &str| get(cluster.brokers[of].as_ref().unwrap(), path).await;
    // Broker `asked` is not the controller and has to query it.
    assert_eq!(ask(&cluster, asked, "/may-stop").await, (200, json(asked, &[], &[])));
    let of_dead = format!("/may-stop?broker={dead}");
    let waived = json(dead, &[], &["{\"topic\":\"sole\",\"partition\":0,\"reason\":\"soleReplica\"}".to_owned()]);
    for of in 0..3 {
        assert_eq!(ask(&cluster, of, &of_dead).await, (200, waived.clone()), "broker {of}");
    }
    let (status, body) = ask(&cluster, asked, "/may-stop?broker=9").await;
    assert_eq!(status, 404);
    assert_eq!(body, "{\"broker\":9,\"mayStop\":null,\"error\":\"no broker 9 is registered\"}\n");
    for malformed in ["?broker=", "?broker=x", "?broker=1&b=2", "?b=1", "?"] {
        assert_eq!(ask(&cluster, asked, &format!("/may-stop{malformed}")).await.0, 400, "{malformed}");
    }

    // With one broker dead, the next stop would leave one of three voters, and take `whole` below min.insync.replicas,
    // which is 2 of 3.
    cluster.brokers[dead].take().unwrap().kill().await;
    let mut blocking =
        vec!["{\"topic\":\"__cluster_metadata\",\"partition\":0,\"reason\":\"metadataQuorum\"}".to_owned()];
    blocking.extend((0..3).map(|partition| {
        format!(
            "{{\"topic\":\"whole\",\"partition\":{partition},\"reason\":\"underMinInSync\",\"inSyncLeft\":1,\
             \"inSyncNeeded\":2}}"
        )
    }));
    cluster.until_response(asked, "/may-stop", (409, json(asked, &blocking, &[]))).await;

    // With two of three voters dead, there is no controller.
    cluster.brokers[controller].take().unwrap().kill().await;
    let (status, body) = ask(&cluster, asked, "/may-stop").await;
    assert_eq!(status, 503, "{body}");
    assert!(body.starts_with(&format!("{{\"broker\":{asked},\"mayStop\":null,\"error\":\"")), "{body}");
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_view_of_the_cluster_names_brokers_that_are_not_in_sync() {
    let mut cluster = Cluster::start().await;
    let (controller, _) = cluster.controller().await;
    cluster.three_voters().await;
    let (asked, dead) = ((controller + 1) % 3, (controller + 2) % 3);
    let mut client = cluster.client(asked).await;
    assert_eq!(create(&mut client, "t").await, 0);
    let epoch = cluster.brokers[asked].as_ref().unwrap().controller().epoch;
    let view = |is_dead: bool| {
        let broker = |id: usize| {
            let is_dead = is_dead && id == dead;
            format!(
                "{{\"id\":{id},\"fenced\":{is_dead},\"shuttingDown\":false,\"version\":\"1.2.3\",\"inSync\":{},\
                 \"cordoned\":false,\"replicas\":3}}",
                !is_dead
            )
        };
        let affected = if is_dead { 3 } else { 0 };
        format!(
            "{{\"clusterId\":\"three\",\"controller\":{{\"id\":{controller},\"epoch\":{epoch}}},\"featureLevel\":1,\
             \"supportedFeatureLevel\":1,\"voters\":[0,1,2],\"brokers\":[{},{},{}],\"partitions\":{{\"total\":3,\
             \"leaderless\":0,\"underMinInSync\":0,\"atMinInSync\":{affected},\"underReplicated\":{affected}}},\
             \"leaderlessPartitions\":[],\"underMinInSyncPartitions\":[]}}\n",
            broker(0),
            broker(1),
            broker(2)
        )
    };
    for of in 0..3 {
        cluster.until_response(of, "/cluster", (200, view(false))).await;
        cluster.until_response(of, "/readyz", (200, "ok\n".to_owned())).await;
    }
    cluster.kill(dead).await;
    cluster.until_response(asked, "/cluster", (200, view(true))).await;
    // Ready again only when its replicas are in sync.
    cluster.restart(dead).await;
    cluster.until_response(dead, "/readyz", (200, "ok\n".to_owned())).await;
    cluster.until_response(dead, "/cluster", (200, view(false))).await;
    // A broker without a controller does not report its old metadata.
    cluster.kill(controller).await;
    cluster.kill(dead).await;
    let unknown = "this broker does not know the current metadata\n".to_owned();
    cluster.until_response(asked, "/cluster", (503, unknown)).await;
    cluster.kill_all().await;
}
