// SPDX-License-Identifier: Apache-2.0
//! Transactions with a real coordinator: their offsets, and those that no coordinator ends.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::Arc;

use odradek_harness::{TIMEOUT, wait_until_async};
use odradek_metadata::{ControllerCommand, DeleteTopics, TopicReference};
use odradek_model::{BrokerId, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, TopicId};
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_server::broker::Broker;
use odradek_server::transactions::LateTransactions;
use odradek_transactions::{InitProducerId, TransactionRequest, TransactionResponse};
use odradek_wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction, EndTxnRequest,
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics, ProduceRequest,
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic, WritableTxnMarker,
    WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use odradek_wire::private::FindTransactionsRequest;
use odradek_wire::{ApiKey, ErrorCode};
use tokio::runtime::Handle;
use tokio::time::timeout;
use uuid::Uuid;

use crate::support::replicated_cluster::{Cluster, KEY, Network, TOPIC, code};
use crate::support::requests::{batch_of, produce_by_id};
use crate::support::{decode_private, later, start_private};

const ID: &str = "billing";
const PRODUCER: i64 = 7;

pub(crate) fn transactional_produce() -> ProduceRequest {
    let options = BatchOptions::transactional(PRODUCER, 0, 0);
    ProduceRequest { transactional_id: Some(ID.into()), ..produce_by_id(TOPIC.0, batch_of(options, b"value"), -1) }
}

/// The producers whose transaction includes the topic's partition, according to the coordinator.
async fn found(cluster: &Cluster) -> (Vec<i32>, Vec<i64>) {
    let network = Network { shared: Arc::clone(&cluster.shared), from: BrokerId(1) };
    let request = FindTransactionsRequest {
        journals: vec![0, 5],
        topic: "t".into(),
        partition: 0,
        producer_ids: vec![PRODUCER, 8],
    };
    let started = start_private(&cluster.broker(0), &request, &network.peer());
    let response = decode_private::<FindTransactionsRequest>(started.outcome().await);
    (response.journals, response.producer_ids)
}

/// A cluster with the topic `t`, and a producer.
pub(crate) async fn with_producer() -> Cluster {
    let cluster = Cluster::new(&[0]);
    let broker = cluster.broker(0);
    broker.transactions.spawn_tasks(&Handle::current(), &cluster.tasks, &cluster.stopping);
    cluster.create(TRANSACTIONS_TOPIC, TopicId(Uuid::from_u128(78)), &[0], &[]);
    let init = InitProducerId {
        transactional_id: ID.into(),
        timeout_ms: 3_600_000,
        current: None,
        spare_producer_id: Some(PRODUCER),
    };
    let begun = broker.transactions.coordinators.execute(TransactionRequest::InitProducerId(init)).await;
    assert!(matches!(begun, TransactionResponse::Producer(Ok(_))), "{begun:?}");
    cluster
}

/// Error code and committed offset of the partition, as a consumer with `read_committed` gets them.
async fn fetch_offset(broker: &Arc<Broker>, version: i16) -> (i16, i64) {
    let request = if version < 8 {
        let topic = OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0] };
        let topics = Some(vec![topic]);
        OffsetFetchRequest { group_id: "g".into(), topics, require_stable: true, ..OffsetFetchRequest::default() }
    } else {
        let (name, topic_id) = if version < 10 { ("t".into(), Uuid::nil()) } else { ("".into(), TOPIC.0) };
        let topics = Some(vec![OffsetFetchRequestTopics { name, topic_id, partition_indexes: vec![0] }]);
        let groups =
            vec![OffsetFetchRequestGroup { group_id: "g".into(), topics, ..OffsetFetchRequestGroup::default() }];
        OffsetFetchRequest { groups, require_stable: true, ..OffsetFetchRequest::default() }
    };
    let response = later::<OffsetFetchRequest>(broker, &request, version).await;
    let old = response.topics.iter().flat_map(|topic| &topic.partitions);
    let old = old.map(|partition| (partition.error_code, partition.committed_offset));
    let new = response.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| &topic.partitions);
    old.chain(new.map(|partition| (partition.error_code, partition.committed_offset))).next().unwrap()
}

/// A consumer that took the missing offset for a group without one would read everything again.
#[tokio::test(flavor = "multi_thread")]
async fn offsets_of_an_open_transaction_are_unstable_in_all_versions() {
    let cluster = with_producer().await;
    let broker = cluster.broker(0);
    cluster.create(OFFSETS_TOPIC, TopicId(Uuid::from_u128(80)), &[0], &[]);
    let partition =
        TxnOffsetCommitRequestPartition { committed_offset: 5, ..TxnOffsetCommitRequestPartition::default() };
    let commit = TxnOffsetCommitRequest {
        transactional_id: ID.into(),
        group_id: "g".into(),
        producer_id: PRODUCER,
        topics: vec![TxnOffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![partition],
            ..TxnOffsetCommitRequestTopic::default()
        }],
        ..TxnOffsetCommitRequest::default()
    };
    let committed = later::<TxnOffsetCommitRequest>(&broker, &commit, 5).await;
    assert_eq!(committed.topics[0].partitions[0].error_code, 0);
    for version in [7, 8, 9, 10] {
        assert_eq!(fetch_offset(&broker, version).await, (ErrorCode::UnstableOffsetCommit.code(), -1), "{version}");
    }
    let end = EndTxnRequest { transactional_id: ID.into(), producer_id: PRODUCER, producer_epoch: 0, committed: true };
    assert_eq!(later::<EndTxnRequest>(&broker, &end, 5).await.error_code, 0);
    for version in [7, 8, 9, 10] {
        let fetched = async {
            while fetch_offset(&broker, version).await != (0, 5) {
                tokio::task::yield_now().await;
            }
        };
        timeout(TIMEOUT, fetched).await.expect("the transaction is complete");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_aborts_a_late_transaction_that_no_coordinator_knows() {
    let cluster = with_producer().await;
    let broker = cluster.broker(0);
    let coordinators = &broker.transactions.coordinators;
    assert_eq!(code(&later::<ProduceRequest>(&broker, &transactional_produce(), 13).await), 0);
    assert_eq!(found(&cluster).await, (vec![0], vec![PRODUCER]));

    // With the topic, the coordinator loses what it knows.
    let topics = vec![TopicReference::Name(TRANSACTIONS_TOPIC.to_owned())];
    cluster.shared.decide(&ControllerCommand::DeleteTopics(DeleteTopics { topics }));
    wait_until_async("the coordinator is unloaded", || !coordinators.coordinates(ID)).await;
    assert_eq!(found(&cluster).await, (vec![], vec![]));
    cluster.create(TRANSACTIONS_TOPIC, TopicId(Uuid::from_u128(79)), &[0], &[]);
    wait_until_async("there is another coordinator", || coordinators.coordinates(ID)).await;
    while found(&cluster).await.0.is_empty() {
        tokio::task::yield_now().await;
    }

    let replica = broker.replicas.replica(KEY).unwrap();
    let mut late = LateTransactions::default();
    late.check(&broker.transactions).await;
    cluster.clocks[0].advance(broker.transactions.late_after_ms - 60_000);
    late.check(&broker.transactions).await;
    assert_eq!(replica.open_transaction_offset(), Some(0), "it is not late yet");
    cluster.clocks[0].advance(60_000);
    late.check(&broker.transactions).await;
    assert_eq!(replica.open_transaction_offset(), None);
    assert_eq!(replica.log_end(), 2, "with the marker");
    cluster.stop().await;
}

/// KafkaJS names no software. It gives a retry new timestamps, and may fill it with other records.
#[tokio::test(flavor = "multi_thread")]
async fn an_unnamed_client_may_retry_with_new_timestamps_but_not_with_other_records() {
    let cluster = with_producer().await;
    let broker = cluster.broker(0);
    let attempts = [
        (0, b"first", ErrorCode::None),
        (300, b"first", ErrorCode::None),
        (600, b"other", ErrorCode::UnknownProducerId),
    ];
    for (delay_ms, value, expected) in attempts {
        let mut batch = BatchBuilder::new(BatchOptions::transactional(PRODUCER, 0, 0));
        batch.append(1_700_000_000_000 + delay_ms, None, Some(value), &[]);
        let request = ProduceRequest { transactional_id: Some(ID.into()), ..produce_by_id(TOPIC.0, batch.build(), -1) };
        assert_eq!(code(&later::<ProduceRequest>(&broker, &request, 13).await), expected.code(), "{delay_ms} ms later");
    }
    assert_eq!(broker.replicas.replica(KEY).unwrap().log_end(), 1);
    cluster.stop().await;
}

/// The leader of a new partition may know it before the coordinator does, which would drop its marker.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_cannot_add_a_partition_that_the_coordinator_does_not_know() {
    let cluster = with_producer().await;
    for (partition, expected) in [(1, ErrorCode::UnknownTopicOrPartition), (0, ErrorCode::None)] {
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: ID.into(),
            producer_id: PRODUCER,
            producer_epoch: 0,
            verify_only: false,
            topics: vec![AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![partition] }],
        };
        let request =
            AddPartitionsToTxnRequest { transactions: vec![transaction], ..AddPartitionsToTxnRequest::default() };
        let response = later::<AddPartitionsToTxnRequest>(&cluster.broker(0), &request, 5).await;
        let result = &response.results_by_transaction[0].topic_results[0].results_by_partition[0];
        assert_eq!(result.partition_error_code, expected.code(), "partition {partition}");
    }
    cluster.stop().await;
}

/// The coordinator has one request at a time for each broker, so a response that waited would stop all its transactions.
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_commits_nothing_does_not_hold_up_the_markers_of_others() {
    let cluster = Cluster::with(&[0, 1], &[], &[("min.insync.replicas", "2")]);
    cluster.create("healthy", TopicId(Uuid::from_u128(81)), &[0], &[]);
    assert_eq!(cluster.produce(0, "first", -1).await, 0);
    cluster.isolate(1);
    // A fetch that waits at the leader still gets this record, but the follower cannot acknowledge it.
    assert_eq!(cluster.produce(0, "second", 1).await, 0);
    let topic = |name: &str| WritableTxnMarkerTopic { name: name.into(), partition_indexes: vec![0] };
    let topics = vec![topic("t"), topic("healthy")];
    let marker = WritableTxnMarker { producer_id: PRODUCER, topics, ..WritableTxnMarker::default() };
    let (broker, request) = (cluster.broker(0), WriteTxnMarkersRequest { markers: vec![marker] });
    let retries = async {
        let mut written = 0;
        while written < 3 {
            let response = later::<WriteTxnMarkersRequest>(&broker, &request, 1).await;
            let codes: Vec<_> = response.markers[0].topics.iter().map(|topic| topic.partitions[0].error_code).collect();
            assert_eq!(codes[0], ErrorCode::RequestTimedOut.code());
            written += i32::from(codes[1] == 0);
        }
    };
    timeout(TIMEOUT, retries).await.expect("the healthy partition gets its markers");
    assert_eq!(cluster.log_end(0), Some(3), "retries append no further marker");
    cluster.stop().await;
}

/// InitProducerId aborts a transaction and fences its producer, which later requests of the connection must see.
#[test]
fn no_request_overtakes_init_producer_id() {
    for later in [ApiKey::Produce, ApiKey::EndTxn, ApiKey::DescribeTransactions] {
        assert!(!later.effect().may_start_during(ApiKey::InitProducerId.effect()), "{later:?}");
    }
}
