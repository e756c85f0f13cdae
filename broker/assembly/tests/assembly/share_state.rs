// SPDX-License-Identifier: Apache-2.0
//! `__share_group_state` in a cluster: calls between brokers, the loss of one, and clients that try to damage the topic.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use anyhow::{bail, ensure};
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_model::SHARE_STATE_TOPIC;
use odradek_wire::ErrorCode;
use odradek_wire::client::{ClientOptions, Connection};
use odradek_wire::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
    DeleteTopicState, DeleteTopicsRequest, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    FindCoordinatorRequest,
};

use crate::support::cluster::{Cluster, create, metadata};
use crate::support::{batch, now_ms, produce};

async fn group_coordinator(cluster: &Cluster) -> anyhow::Result<Connection> {
    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..FindCoordinatorRequest::default() };
    let found = cluster.client(0).await.call(find).await?.coordinators[0].node_id;
    let Some((id, _)) = cluster.alive().find(|(id, _)| usize::try_from(found) == Ok(*id)) else { bail!("at {found}") };
    Ok(cluster.client(id).await)
}

async fn reset(cluster: &Cluster, offsets: [i64; 3]) -> anyhow::Result<()> {
    let partition =
        |(partition_index, start_offset)| AlterShareGroupOffsetsRequestPartition { partition_index, start_offset };
    let partitions = (0..).zip(offsets).map(partition).collect();
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions }];
    let request = AlterShareGroupOffsetsRequest { group_id: "g".into(), topics };
    let response = group_coordinator(cluster).await?.call(request).await?;
    ensure!(
        response.error_code == 0 && response.responses[0].partitions.iter().all(|one| one.error_code == 0),
        "{response:?}"
    );
    Ok(())
}

async fn has_starts_and_lags(cluster: &Cluster, expected: [(i64, i64); 3]) -> anyhow::Result<()> {
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: "g".into(), topics: None }];
    let response = group_coordinator(cluster).await?.call(DescribeShareGroupOffsetsRequest { groups }).await?;
    let partitions = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
    ensure!(partitions.map(|one| (one.start_offset, one.lag)).eq(expected), "{response:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn start_offsets_survive_hostile_clients_and_the_loss_of_a_broker() {
    let mut cluster = Cluster::start().await;
    cluster.three_voters().await;
    assert_eq!(create(&mut cluster.client(0).await, "t").await, 0);
    let leader = cluster.partition(0, "t", 0, |partition| partition.leader_id >= 0).await.leader_id as usize;
    cluster.partition(leader, "t", 0, |_| true).await;
    let jobs = batch(&[b"a", b"b", b"c"], now_ms());
    assert_eq!(produce(&mut cluster.client(leader).await, "t", jobs.clone()).await.error_code, 0);
    eventually_async(TIMEOUT, async || reset(&cluster, [99; 3]).await).await.unwrap();
    eventually_async(TIMEOUT, async || has_starts_and_lags(&cluster, [(3, 0), (0, 0), (0, 0)]).await).await.unwrap();
    // The leaders have loaded the state now, and have to drop it.
    reset(&cluster, [1; 3]).await.unwrap();

    let options = ClientOptions { client_id: "__admin_client".into(), ..ClientOptions::default() };
    let address = cluster.brokers[0].as_ref().unwrap().address("plain").unwrap();
    let mut client = Connection::connect(address, options).await.unwrap();
    assert_eq!(produce(&mut client, SHARE_STATE_TOPIC, jobs).await.error_code, ErrorCode::InvalidTopicException.code());
    let topic_id = metadata(&mut client, SHARE_STATE_TOPIC).await.topics[0].topic_id;
    let by_name = DeleteTopicState { name: Some(SHARE_STATE_TOPIC.into()), ..DeleteTopicState::default() };
    for topic in [by_name, DeleteTopicState { name: None, topic_id }] {
        let request = DeleteTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..DeleteTopicsRequest::default() };
        assert_eq!(client.call(request).await.unwrap().responses[0].error_code, ErrorCode::InvalidRequest.code());
    }

    let expected = [(1, 2), (0, 0), (0, 0)];
    eventually_async(TIMEOUT, async || has_starts_and_lags(&cluster, expected).await).await.unwrap();
    cluster.kill(leader.max(1)).await;
    eventually_async(TIMEOUT, async || has_starts_and_lags(&cluster, expected).await).await.unwrap();
    cluster.kill_all().await;
}
