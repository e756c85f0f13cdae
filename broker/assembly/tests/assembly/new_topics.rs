// SPDX-License-Identifier: Apache-2.0
//! Three brokers, and clients that write to new partitions at once. The named leader must know them.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]
#![allow(clippy::print_stdout, reason = "times are read, not only judged")]

use std::time::{Duration, Instant};

use crate::support::cluster::{Cluster, metadata};
use crate::support::{BY_NAME, batch, now_ms, produce_request};
use odradek_wire::client::Connection;
use odradek_wire::messages::MetadataResponse;
use odradek_wire::requests;

async fn create_topic(client: &mut Connection, topic: &str) {
    let response = client.call(requests::create_topic(topic, Some(1), Some(1), [], 60_000)).await.unwrap();
    assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
}

async fn add_partition(client: &mut Connection, topic: &str) {
    let response = client.call(requests::create_partitions(topic, 2, 30_000)).await.unwrap();
    assert_eq!(response.results[0].error_code, 0, "{:?}", response.results[0].error_message);
}

/// Writes a record to the leader that a response names. Returns the error code.
async fn write(leaders: &mut [Connection], named: &MetadataResponse, partition: i32) -> i16 {
    let topic = &named.topics[0];
    let found = topic.partitions.iter().find(|found| found.partition_index == partition);
    let leader = &mut leaders[found.unwrap().leader_id as usize];
    let mut request = produce_request(topic.name.as_deref().unwrap(), batch(&[b"first"], now_ms()), -1);
    request.topic_data[0].partition_data[0].index = partition;
    let response = leader.call_version(&request, BY_NAME).await.unwrap();
    response.responses[0].partition_responses[0].error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_created_automatically_is_ready_in_the_same_response() {
    let mut cluster = Cluster::start_with(&[("num.partitions", "3")]).await;
    cluster.three_voters().await;
    let mut leaders = [cluster.client(0).await, cluster.client(1).await, cluster.client(2).await];
    for number in 0..6 {
        // Two brokers are asked for the same topic at once, so one of their creations fails.
        let (mut one, mut other) = (cluster.client(number % 3).await, cluster.client((number + 1) % 3).await);
        let topic = format!("automatic-{number}");
        for named in <[_; 2]>::from(tokio::join!(metadata(&mut one, &topic), metadata(&mut other, &topic))) {
            assert_eq!((named.topics[0].error_code, named.topics[0].partitions.len()), (0, 3), "{topic}");
            assert!(named.topics[0].partitions.iter().all(|partition| partition.error_code == 0), "{named:?}");
            assert_eq!(write(&mut leaders, &named, number as i32 % 3).await, 0);
        }
    }
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leaders_accept_the_first_record_of_a_new_partition() {
    let mut cluster = Cluster::start().await;
    let (controller, _) = cluster.controller().await;
    cluster.three_voters().await;
    let mut leaders = [cluster.client(0).await, cluster.client(1).await, cluster.client(2).await];
    let mut client = cluster.client((controller + 1) % 3).await;
    let (mut refused, mut times) = (Vec::new(), Vec::new());
    for number in 0..200 {
        let topic = format!("created-{number}");
        let begun = Instant::now();
        create_topic(&mut client, &topic).await;
        times.push(begun.elapsed());
        refused.push(write(&mut leaders, &metadata(&mut client, &topic).await, 0).await);
        if number % 10 == 0 {
            add_partition(&mut client, &topic).await;
            refused.push(write(&mut leaders, &metadata(&mut client, &topic).await, 1).await);
        }
    }
    times.sort_unstable();
    println!("CreateTopics took {:?} (median), {:?} (p99)", times[100], times[198]);
    for number in 0..20 {
        let topic = format!("automatic-{number}");
        let mut named = metadata(&mut client, &topic).await;
        while named.topics[0].error_code != 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
            named = metadata(&mut client, &topic).await;
        }
        refused.push(write(&mut leaders, &named, 0).await);
    }
    // Brokers create the logs of a large topic after they have published it.
    let request = requests::create_topic("large", Some(900), Some(1), [], 30_000);
    let begun = Instant::now();
    assert_eq!(client.call(request).await.unwrap().topics[0].error_code, 0);
    // The response waits for the leaders at most 5 s.
    if begun.elapsed() < Duration::from_secs(5) {
        let named = metadata(&mut client, "large").await;
        for partition in 897..900 {
            refused.push(write(&mut leaders, &named, partition).await);
        }
    }
    refused.retain(|code| *code != 0);
    assert!(refused.is_empty(), "{} first records were refused: {refused:?}", refused.len());
    cluster.kill_all().await;
}
