// SPDX-License-Identifier: Apache-2.0
//! Offsets that are in an open transaction at the source.
use anyhow::ensure;
use odradek_admin::mirror::{self, SourceCredentials};
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_wire::client::Connection;
use odradek_wire::messages::{
    AddOffsetsToTxnRequest, EndTxnRequest, TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
};

use super::site::{Clusters, GROUP};
use super::{ORDERS, init_producer};
use crate::support::connect;

const RETURNS: &str = "shop.returns";

/// Adds the offset 2 of partition 0 to the transaction that `end` would end.
async fn send_offset(connection: &mut Connection, end: &EndTxnRequest, group: &str, topic: &str) {
    let EndTxnRequest { transactional_id, producer_id, producer_epoch, .. } = end.clone();
    let add = AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id: group.into() };
    assert_eq!(connection.call_version(&add, 3).await.unwrap().error_code, 0);
    let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset: 2, ..Default::default() }];
    let commit = TxnOffsetCommitRequest {
        transactional_id: add.transactional_id,
        group_id: add.group_id,
        producer_id,
        producer_epoch,
        topics: vec![TxnOffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() }],
        ..TxnOffsetCommitRequest::default()
    };
    let committed = eventually_async(TIMEOUT, async || {
        let response = connection.call_version(&commit, 3).await?;
        ensure!(response.topics[0].partitions[0].error_code == 0, "{response:?}");
        Ok(())
    });
    committed.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_waits_for_a_first_offset_in_an_open_transaction() {
    let (clusters, mut old, mut new) = Clusters::start().await;
    for topic in [ORDERS, RETURNS] {
        old.create_topic(topic).await;
        old.write(topic, "first").await;
        old.write(topic, "second").await;
    }
    old.commit_as("refunds", RETURNS, 1).await;
    let mut connection = connect(old.address).await;
    let (producer_id, producer_epoch) = init_producer(&mut connection, Some("open")).await;
    let end = EndTxnRequest { transactional_id: "open".into(), producer_id, producer_epoch, committed: true };
    send_offset(&mut connection, &end, "refunds", RETURNS).await;
    send_offset(&mut connection, &end, GROUP, ORDERS).await;
    mirror::create(&mut new.client, "old", &old.as_source(&["shop.*"]), &SourceCredentials::default()).await.unwrap();

    // An open transaction does not keep the last committed offset from being copied.
    new.until("old", |view| view.groups.iter().any(|group| group.name == "refunds" && group.not_copied.is_none()))
        .await;
    assert_eq!(new.client.committed_offsets("refunds").await.unwrap().into_values().collect::<Vec<_>>(), [1]);

    new.until_caught_up("old", 2).await;
    mirror::promote(&mut new.client, "old", None, &[ORDERS.to_owned()]).await.unwrap();
    new.assert_promotion_waits("old", ORDERS, "the group billing: it is in an open transaction").await;
    assert_eq!(connection.call_version(&end, 3).await.unwrap().error_code, 0);
    new.until("old", |view| view.topic(ORDERS).unwrap().has_ended()).await;
    assert_eq!(new.committed(ORDERS).await, Some(2));
    clusters.kill().await;
}
