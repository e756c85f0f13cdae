// SPDX-License-Identifier: Apache-2.0
//! Contents of the requests about transactions.

use super::{Content, Element, public_partition, public_topic, short, sized};
use odradek_wire::Text;
use odradek_wire::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
    DescribeProducersRequest, DescribeProducersTopic, DescribeTransactionsRequest, EndTxnRequest,
    ListTransactionsRequest, TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

const TRANSACTIONAL_ID: &str = "transaction";
const GROUP: &str = "group";

pub(super) fn add_partitions_to_txn() -> Vec<Content> {
    /// Up to version 3, which clients use.
    fn request(topics: Vec<AddPartitionsToTxnTopic>) -> AddPartitionsToTxnRequest {
        AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: TRANSACTIONAL_ID.into(),
            v3_and_below_topics: topics,
            ..AddPartitionsToTxnRequest::default()
        }
    }
    vec![
        sized("partitions", 3, |space| {
            let partitions = space.list(public_partition);
            request(vec![AddPartitionsToTxnTopic { name: public_topic(), partitions }])
        }),
        sized("topics", 3, |space| {
            let topic = |element: Element| AddPartitionsToTxnTopic { name: element.name(), partitions: vec![0] };
            request(space.list(topic))
        }),
        sized("transactions", 5, |space| {
            let topics = vec![AddPartitionsToTxnTopic { name: public_topic(), partitions: vec![0] }];
            let transaction = |element: Element| AddPartitionsToTxnTransaction {
                transactional_id: element.name(),
                topics: topics.clone(),
                ..AddPartitionsToTxnTransaction::default()
            };
            AddPartitionsToTxnRequest { transactions: space.list(transaction), ..AddPartitionsToTxnRequest::default() }
        }),
    ]
}

pub(super) fn add_offsets_to_txn() -> Vec<Content> {
    vec![short("groups", 4, || AddOffsetsToTxnRequest {
        transactional_id: TRANSACTIONAL_ID.into(),
        group_id: GROUP.into(),
        ..AddOffsetsToTxnRequest::default()
    })]
}

pub(super) fn end_txn() -> Vec<Content> {
    vec![short("transactions", 5, || EndTxnRequest {
        transactional_id: TRANSACTIONAL_ID.into(),
        ..EndTxnRequest::default()
    })]
}

pub(super) fn write_txn_markers() -> Vec<Content> {
    fn marker(element: Element, partition_indexes: Vec<i32>) -> WritableTxnMarker {
        WritableTxnMarker {
            producer_id: element.number as i64,
            topics: vec![WritableTxnMarkerTopic { name: public_topic(), partition_indexes }],
            ..WritableTxnMarker::default()
        }
    }
    vec![
        sized("markers", 2, |space| WriteTxnMarkersRequest {
            markers: space.list(|element| marker(element, vec![public_partition(element)])),
        }),
        sized("partitions", 2, |space| {
            let topic =
                WritableTxnMarkerTopic { name: public_topic(), partition_indexes: space.list(public_partition) };
            let marker = WritableTxnMarker { topics: vec![topic], ..WritableTxnMarker::default() };
            WriteTxnMarkersRequest { markers: vec![marker] }
        }),
    ]
}

pub(super) fn txn_offset_commit() -> Vec<Content> {
    fn request(topics: Vec<TxnOffsetCommitRequestTopic>) -> TxnOffsetCommitRequest {
        TxnOffsetCommitRequest {
            transactional_id: TRANSACTIONAL_ID.into(),
            group_id: GROUP.into(),
            topics,
            ..TxnOffsetCommitRequest::default()
        }
    }
    fn topic(name: Text, partitions: Vec<TxnOffsetCommitRequestPartition>) -> TxnOffsetCommitRequestTopic {
        TxnOffsetCommitRequestTopic { name, partitions, ..TxnOffsetCommitRequestTopic::default() }
    }
    fn partition(partition_index: i32) -> TxnOffsetCommitRequestPartition {
        TxnOffsetCommitRequestPartition { partition_index, ..TxnOffsetCommitRequestPartition::default() }
    }
    vec![
        sized("partitions", 5, |space| {
            request(vec![topic(public_topic(), space.list(|element| partition(public_partition(element))))])
        }),
        sized("topics", 5, |space| request(space.list(|element| topic(element.name(), vec![partition(0)])))),
    ]
}

pub(super) fn describe_producers() -> Vec<Content> {
    vec![
        sized("partitions", 0, |space| {
            let partition_indexes = space.list(public_partition);
            DescribeProducersRequest {
                topics: vec![DescribeProducersTopic { name: public_topic(), partition_indexes }],
            }
        }),
        sized("topics", 0, |space| {
            let topic = |element: Element| DescribeProducersTopic { name: element.name(), partition_indexes: vec![0] };
            DescribeProducersRequest { topics: space.list(topic) }
        }),
    ]
}

pub(super) fn describe_transactions() -> Vec<Content> {
    vec![sized("transactions", 0, |space| DescribeTransactionsRequest { transactional_ids: space.list(Element::name) })]
}

pub(super) fn list_transactions() -> Vec<Content> {
    vec![
        short("all transactions", 2, ListTransactionsRequest::default),
        sized("states", 2, |space| ListTransactionsRequest {
            state_filters: space.list(Element::name),
            ..ListTransactionsRequest::default()
        }),
        sized("producers", 2, |space| ListTransactionsRequest {
            producer_id_filters: space.list(|element| element.number as i64),
            ..ListTransactionsRequest::default()
        }),
        // Nested repetitions need much memory and time until they are compiled.
        short("a pattern", 2, || ListTransactionsRequest {
            transactional_id_pattern: Some(r"(((\w{100}){100}){100}){100}".into()),
            ..ListTransactionsRequest::default()
        }),
    ]
}
