// SPDX-License-Identifier: Apache-2.0
//! A broker of a real cluster is cordoned by Kafka's means, so that it can be removed, and then kept after all.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]
#![allow(clippy::print_stdout, reason = "times are read, not only judged")]

use crate::support::cluster::{Cluster, create, get, metadata};
use crate::support::until_coordinator;
use anyhow::ensure;
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_wire::client::Connection;
use odradek_wire::messages::{ConfigResourceType, DescribeLogDirsRequest};
use odradek_wire::requests;

/// Sets `cordoned.log.dirs` of a broker.
async fn set_cordoned_log_dirs(client: &mut Connection, broker: usize, value: &str) -> (i16, String) {
    let change = [("cordoned.log.dirs", Some(value))];
    let request = requests::alter_settings(ConfigResourceType::Broker, &broker.to_string(), change);
    let response = client.call(request).await.unwrap().responses.remove(0);
    (response.error_code, response.error_message.unwrap_or_default().to_string())
}

/// The path of the broker's log directory, and whether it is cordoned.
async fn log_dir(client: &mut Connection) -> (String, bool) {
    let result = client.call(DescribeLogDirsRequest { topics: None, load_detail: 0 }).await.unwrap().results.remove(0);
    (result.log_dir.to_string(), result.is_cordoned)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cordoned_controller_becomes_an_empty_broker_without_a_vote_until_the_cordon_ends() {
    let mut cluster = Cluster::start().await;
    let (first, _) = cluster.controller().await;
    cluster.three_voters().await;
    let mut client = cluster.client(first).await;
    // Creates __consumer_offsets.
    until_coordinator(&mut client).await;

    let (path, is_cordoned) = log_dir(&mut client).await;
    assert!(!is_cordoned);
    let (code, message) = set_cordoned_log_dirs(&mut client, first, "/elsewhere").await;
    assert!(code == 42 && message.contains(&path), "{code} {message}");
    assert_eq!(set_cordoned_log_dirs(&mut client, first, &path).await, (0, String::new()));
    let controller = |cluster: &Cluster| cluster.alive().find(|(_, b)| b.controller().is_controller).map(|(id, _)| id);
    let other = |cluster: &Cluster| controller(cluster).filter(|id| *id != first);
    let (next, took) = cluster.until("another controller", other).await;
    println!("broker {next} leads {took:?} after broker {first} was cordoned");
    // The controller removes the replicas of __consumer_offsets by itself.
    let empty = format!(
        "{{\"broker\":{first},\"mayStop\":true,\"cordoned\":true,\"replicas\":0,\"voter\":false,\"blockingCount\":0,\
         \"blocking\":[],\"waivedCount\":0,\"waived\":[]}}\n"
    );
    cluster.until_response(next, &format!("/may-stop?broker={first}"), (200, empty)).await;
    // The view of a broker may be older than the controller's answer.
    let emptied = eventually_async(TIMEOUT, async || {
        let (_, view) = get(cluster.brokers[next].as_ref().unwrap(), "/cluster").await;
        ensure!(view.contains("\"cordoned\":true,\"replicas\":0}"), "{view}");
        Ok(())
    });
    emptied.await.unwrap();
    assert_eq!(log_dir(&mut client).await, (path, true));

    assert_eq!(create(&mut client, "three").await, 38, "only two brokers can have replicas");
    let request = requests::create_topic("two", Some(6), Some(2), [], 30_000);
    assert_eq!(client.call(request).await.unwrap().topics[0].error_code, 0);
    let placed = metadata(&mut client, "two").await.topics.remove(0).partitions;
    assert!(placed.iter().all(|partition| !partition.replica_nodes.contains(&(first as i32))), "{placed:?}");

    let mut client = cluster.client(next).await;
    assert_eq!(set_cordoned_log_dirs(&mut client, first, "").await, (0, String::new()));
    cluster.three_voters().await;
    assert_eq!(create(&mut client, "three").await, 0);
    cluster.kill_all().await;
}
