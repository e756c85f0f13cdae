// SPDX-License-Identifier: Apache-2.0
//! What clients and coordinators can do with a mirrored partition in each state. The tests write the metadata in place of a mirror.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use bytes::Bytes;
use odradek_metadata::records::{MirroredTopicRecord, PartitionRecord};
use odradek_model::LeaderEpoch;
use odradek_records::{BatchOptions, MirroredBatches};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic, WritableTxnMarker, WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
};

use crate::support::later;
use crate::support::replicated_cluster::{Cluster, KEY, TOPIC, produce};
use crate::support::requests::batch_of;

/// The numbers of the states in the metadata record.
const CHECKING_REUSE: i32 = 2;
const MIRRORING: i32 = 6;
const PROMOTING: i32 = 7;
const FAILED_OVER: i32 = 9;

fn set_state(cluster: &Cluster, state: i32, leader_epoch: LeaderEpoch) {
    let topic_id = Bytes::copy_from_slice(TOPIC.0.as_bytes());
    let mirrored = MirroredTopicRecord {
        topic_id: topic_id.clone(),
        mirror_id: vec![1; 16].into(),
        mirror_name: "old".to_owned(),
        source_topic_id: vec![2; 16].into(),
        state,
        ended_epochs: Vec::from_iter((state == FAILED_OVER).then_some(leader_epoch)),
        ..MirroredTopicRecord::default()
    };
    let mut records = vec![mirrored.into()];
    let known = cluster.shared.partition();
    if known.leader_epoch != leader_epoch {
        let (replicas, isr, partition_epoch) = (vec![0, 1, 2], vec![0, 1, 2], known.partition_epoch + 1);
        let raised =
            PartitionRecord { topic_id, replicas, isr, leader_epoch, partition_epoch, ..PartitionRecord::default() };
        records.push(raised.into());
    }
    cluster.shared.add(&records);
}

async fn write_marker(cluster: &Cluster) -> i16 {
    let topics = vec![WritableTxnMarkerTopic { name: "t".into(), partition_indexes: vec![0] }];
    let markers = vec![WritableTxnMarker { producer_id: 5, topics, ..WritableTxnMarker::default() }];
    let response = later(&cluster.broker(0), &WriteTxnMarkersRequest { markers }, 1).await;
    response.markers[0].topics[0].partitions[0].error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_mirror_changes_a_read_only_partition() {
    let cluster = Cluster::new(&[0, 1, 2]);
    let (retry, violation) = (ErrorCode::NotEnoughReplicas.code(), ErrorCode::PolicyViolation.code());
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 0 }];
    let deletion =
        DeleteRecordsRequest { topics: vec![DeleteRecordsTopic { name: "t".into(), partitions }], timeout_ms: 1_000 };
    for (state, produce_code, marker_code) in
        [(CHECKING_REUSE, retry, retry), (MIRRORING, violation, 0), (PROMOTING, retry, 0)]
    {
        set_state(&cluster, state, 1);
        let produced = later(&cluster.broker(0), &produce("a", -1), 13).await.responses.remove(0);
        let rejection = &produced.partition_responses[0];
        assert_eq!((rejection.error_code, write_marker(&cluster).await), (produce_code, marker_code), "{state}");
        let names_command = rejection.error_message.as_ref().unwrap().contains("odradek mirror promote old t");
        assert_eq!(names_command, state == MIRRORING);
        assert_eq!(cluster.produce(1, "a", -1).await, ErrorCode::NotLeaderOrFollower.code());
        assert_eq!(later(&cluster.broker(0), &deletion, 2).await.topics[0].partitions[0].error_code, violation);
        for broker in [0, 1] {
            assert_eq!(cluster.consume(broker, 5, "").await.error_code, ErrorCode::OffsetNotAvailable.code());
        }
        assert_eq!(cluster.log_end(0), Some(0));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_aborts_the_copied_transaction_and_admits_producers() {
    let cluster = Cluster::new(&[0, 1, 2]);
    set_state(&cluster, MIRRORING, 1);
    let leader = cluster.broker(0).replicas.replica(KEY).unwrap();
    let records = batch_of(BatchOptions { transactional: true, ..BatchOptions::idempotent(5, 0, 0) }, b"open");
    let batches = MirroredBatches::from_response(&records, 1, 0, 1).unwrap().unwrap();
    leader.append_mirrored(batches).unwrap().result().await.unwrap();
    let position = leader.mirror_position(1).unwrap();
    assert_eq!((position.high_watermark, position.last_stable_offset, position.open_transactions), (1, 0, 1));

    set_state(&cluster, FAILED_OVER, 2);
    assert_eq!(cluster.produce(0, "a", -1).await, 0);
    let view = leader.view(Some(2)).unwrap();
    assert_eq!((view.last_stable_offset(), view.aborted_transactions(0..4).unwrap().len()), (4, 1));
    assert_eq!(cluster.consume(0, 5, "").await.error_code, ErrorCode::OffsetOutOfRange.code());
    cluster.stop().await;
}
