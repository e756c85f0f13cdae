// SPDX-License-Identifier: Apache-2.0
//! Contents of the requests of producers and consumers about topics and their records.

use super::{Content, Element, public_partition, public_topic, short, sized};
use crate::cluster::PUBLIC_PARTITIONS;
use bytes::Bytes;
use odradek_records::{BatchBuilder, BatchOptions, Compression, LegacyMessage};
use odradek_wire::Text;
use odradek_wire::messages::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic, DescribeTopicPartitionsRequest, FetchPartition,
    FetchRequest, FetchTopic, InitProducerIdRequest, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
    MAX_TIMESTAMP, MetadataRequest, MetadataRequestTopic, OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
    OffsetForLeaderTopic, PartitionProduceData, ProduceRequest, TopicProduceData, TopicRequest,
};

/// A batch decompresses to this size. Just below the limit for produced batches, which is 32 MiB for a broker with
/// 512 MiB of memory.
const DECOMPRESSED_BYTES: usize = 31 << 20;

/// A batch with one record of zeros, which is about ten thousand times smaller.
fn compressed_batch() -> Bytes {
    let mut batch = BatchBuilder::new(BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() });
    batch.append(1, None, Some(&vec![0; DECOMPRESSED_BYTES]), &[]);
    batch.build()
}

/// The message sets of one request decompress to this size. With gzip's ratio of a thousand, they just fit into a small frame.
const CONVERTED_BYTES: usize = 48 << 20;

/// One partition's message set in format 1, which the broker has to compress again, with its slowest codec.
fn compressed_message_set() -> Bytes {
    let value = vec![0; CONVERTED_BYTES / PUBLIC_PARTITIONS as usize];
    LegacyMessage::encode_set(&[LegacyMessage::new(Some(1), None, Some(&value))], Compression::Gzip).into()
}

/// A message set with three wrappers. Each is an LZ4 frame that allows blocks of 4 MiB, and has one block that is just large
/// enough to decompress to that size, but contains only 16 KiB of literals. A decoder that reserves for the worst case pays 4 MiB.
fn wrappers_with_small_blocks() -> Bytes {
    const FRAME_HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x70, 0x73];
    let message = LegacyMessage::new(Some(1), None, Some(&vec![0; 16_500])).encode();
    // The token counts the first 15 literals, and each further byte up to 255.
    let further = message.len() - 15;
    let block = [&[0xf0][..], &vec![0xff; further / 255], &[(further % 255) as u8], &message].concat();
    let frame = [&FRAME_HEADER[..], &(block.len() as u32).to_le_bytes(), &block, &[0; 4]].concat();
    let wrapper = LegacyMessage { codec: Compression::Lz4, ..LegacyMessage::new(Some(1), None, Some(&frame)) };
    wrapper.encode().repeat(3).into()
}

pub(super) fn produce() -> Vec<Content> {
    fn request(topic_data: Vec<TopicProduceData>) -> ProduceRequest {
        ProduceRequest { acks: 1, timeout_ms: 1000, topic_data, ..ProduceRequest::default() }
    }
    fn topic(name: Text, partition_data: Vec<PartitionProduceData>) -> TopicProduceData {
        TopicProduceData { name, partition_data, ..TopicProduceData::default() }
    }
    vec![
        sized("compressed batches", 12, |space| {
            let records = Some(compressed_batch());
            let batches = space.list(|_| PartitionProduceData { index: 0, records: records.clone() });
            request(vec![topic(public_topic(), batches)])
        }),
        short("a compressed batch for each partition", 12, || {
            let records = Some(compressed_batch());
            let batches = (0..PUBLIC_PARTITIONS).map(|index| PartitionProduceData { index, records: records.clone() });
            request(vec![topic(public_topic(), batches.collect())])
        }),
        short("a compressed message set for each partition", 2, || {
            let records = Some(compressed_message_set());
            let sets = (0..PUBLIC_PARTITIONS).map(|index| PartitionProduceData { index, records: records.clone() });
            request(vec![topic(public_topic(), sets.collect())])
        }),
        sized("message sets with small LZ4 blocks", 2, |space| {
            let records = Some(wrappers_with_small_blocks());
            let set = |element| PartitionProduceData { index: public_partition(element), records: records.clone() };
            request(vec![topic(public_topic(), space.list(set))])
        }),
        sized("partitions", 12, |space| {
            let batches = space.list(|element| PartitionProduceData { index: element.number as i32, records: None });
            request(vec![topic(public_topic(), batches)])
        }),
        sized("topics", 12, |space| {
            let batches = vec![PartitionProduceData { index: 0, records: None }];
            request(space.list(|element| topic(element.name(), batches.clone())))
        }),
    ]
}

pub(super) fn fetch() -> Vec<Content> {
    /// Begins a session, for which the broker remembers all partitions (KIP-227).
    fn request(topics: Vec<FetchTopic>) -> FetchRequest {
        FetchRequest { replica_id: -1, session_epoch: 0, topics, ..FetchRequest::default() }
    }
    fn topic(topic: Text, partitions: Vec<FetchPartition>) -> FetchTopic {
        FetchTopic { topic, partitions, ..FetchTopic::default() }
    }
    fn partition(number: usize) -> FetchPartition {
        FetchPartition { partition: number as i32, partition_max_bytes: i32::MAX, ..FetchPartition::default() }
    }
    vec![
        sized("partitions", 12, |space| {
            request(vec![topic(public_topic(), space.list(|element| partition(element.number)))])
        }),
        sized("topics", 12, |space| request(space.list(|element| topic(element.name(), vec![partition(0)])))),
    ]
}

pub(super) fn list_offsets() -> Vec<Content> {
    fn request(topics: Vec<ListOffsetsTopic>) -> ListOffsetsRequest {
        ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() }
    }
    /// Searches the log for the record with the highest timestamp.
    fn partition(partition_index: i32) -> ListOffsetsPartition {
        ListOffsetsPartition { partition_index, timestamp: MAX_TIMESTAMP, ..ListOffsetsPartition::default() }
    }
    vec![
        sized("partitions", 11, |space| {
            let partitions = space.list(|element| partition(public_partition(element)));
            request(vec![ListOffsetsTopic { name: public_topic(), partitions }])
        }),
        sized("topics", 11, |space| {
            let topic = |element: Element| ListOffsetsTopic { name: element.name(), partitions: vec![partition(0)] };
            request(space.list(topic))
        }),
    ]
}

pub(super) fn metadata() -> Vec<Content> {
    fn request(topics: Option<Vec<MetadataRequestTopic>>) -> MetadataRequest {
        MetadataRequest { topics, include_topic_authorized_operations: true, ..MetadataRequest::default() }
    }
    fn topic(name: Text) -> MetadataRequestTopic {
        MetadataRequestTopic { name: Some(name), ..MetadataRequestTopic::default() }
    }
    vec![
        short("all topics", 13, || request(None)),
        // The last versions without topic ids, which need more bytes.
        sized("topics", 9, |space| request(Some(space.list(|element| topic(element.name()))))),
        sized("one topic", 9, |space| request(Some(space.list(|_| topic(public_topic()))))),
    ]
}

pub(super) fn describe_topic_partitions() -> Vec<Content> {
    fn request(topics: Vec<TopicRequest>) -> DescribeTopicPartitionsRequest {
        let response_partition_limit = i32::MAX;
        DescribeTopicPartitionsRequest { topics, response_partition_limit, ..DescribeTopicPartitionsRequest::default() }
    }
    vec![
        short("all topics", 0, || request(Vec::new())),
        sized("topics", 0, |space| request(space.list(|element| TopicRequest { name: element.name() }))),
        sized("one topic", 0, |space| request(space.list(|_| TopicRequest { name: public_topic() }))),
    ]
}

pub(super) fn delete_records() -> Vec<Content> {
    fn request(topics: Vec<DeleteRecordsTopic>) -> DeleteRecordsRequest {
        DeleteRecordsRequest { topics, timeout_ms: 1000 }
    }
    fn partition(partition_index: i32) -> DeleteRecordsPartition {
        DeleteRecordsPartition { partition_index, offset: 0 }
    }
    vec![
        sized("partitions", 2, |space| {
            let partitions = space.list(|element| partition(public_partition(element)));
            request(vec![DeleteRecordsTopic { name: public_topic(), partitions }])
        }),
        sized("topics", 2, |space| {
            let topic = |element: Element| DeleteRecordsTopic { name: element.name(), partitions: vec![partition(0)] };
            request(space.list(topic))
        }),
    ]
}

pub(super) fn offset_for_leader_epoch() -> Vec<Content> {
    fn request(topics: Vec<OffsetForLeaderTopic>) -> OffsetForLeaderEpochRequest {
        OffsetForLeaderEpochRequest { replica_id: -1, topics }
    }
    fn partition(partition: i32) -> OffsetForLeaderPartition {
        OffsetForLeaderPartition { partition, ..OffsetForLeaderPartition::default() }
    }
    vec![
        sized("partitions", 4, |space| {
            let partitions = space.list(|element| partition(public_partition(element)));
            request(vec![OffsetForLeaderTopic { topic: public_topic(), partitions }])
        }),
        sized("topics", 4, |space| {
            let topic =
                |element: Element| OffsetForLeaderTopic { topic: element.name(), partitions: vec![partition(0)] };
            request(space.list(topic))
        }),
    ]
}

pub(super) fn init_producer_id() -> Vec<Content> {
    vec![short("producers", 5, || InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: 60_000,
        ..InitProducerIdRequest::default()
    })]
}
