// SPDX-License-Identifier: Apache-2.0
//! Builds the requests that the tests of several modules send.
use bytes::Bytes;
use odradek_groups::{OffsetCommit, TopicCommit};
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_security::acl::{Operation, PatternType, Permission, ResourceType};
use odradek_wire::messages::{
    AclCreation, OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, PartitionProduceData,
    ProduceRequest, TopicProduceData,
};
use uuid::Uuid;

/// A batch with one record, whose timestamp is the time at which the clocks of the tests start.
pub(crate) fn batch_of(options: BatchOptions, value: &[u8]) -> Bytes {
    let mut batch = BatchBuilder::new(options);
    batch.append(1_700_000_000_000, None, Some(value), &[]);
    batch.build()
}

/// Writes to partition 0 of the topic `t`, in the versions with topic names.
pub(crate) fn produce_by_name(records: Bytes, acks: i16) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(records) }];
    let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..TopicProduceData::default() }];
    ProduceRequest { acks, timeout_ms: 60_000, topic_data, ..ProduceRequest::default() }
}

/// Writes to partition 0 of a topic, in the versions with topic ids.
pub(crate) fn produce_by_id(topic_id: Uuid, records: Bytes, acks: i16) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(records) }];
    let topic_data = vec![TopicProduceData { topic_id, partition_data, ..TopicProduceData::default() }];
    ProduceRequest { acks, timeout_ms: 30_000, topic_data, ..ProduceRequest::default() }
}

/// Commits offset 1 for the first `partitions` partitions of a topic, in a group without members.
pub(crate) fn commit_request(group: &str, topic: &str, partitions: i32, metadata: &str) -> OffsetCommitRequest {
    let partitions = (0..partitions).map(|partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_offset: 1,
        committed_metadata: Some(metadata.into()),
        ..OffsetCommitRequestPartition::default()
    });
    let (name, partitions) = (topic.into(), partitions.collect());
    let topics = vec![OffsetCommitRequestTopic { name, partitions, ..OffsetCommitRequestTopic::default() }];
    OffsetCommitRequest { group_id: group.into(), topics, ..OffsetCommitRequest::default() }
}

/// A commit without a member, in the form in which the handler passes it to the group coordinator.
pub(crate) fn coordinator_commit(group: &str, topic: TopicCommit) -> OffsetCommit {
    OffsetCommit {
        group_id: group.into(),
        generation_id: -1,
        member_id: "".into(),
        group_instance_id: None,
        retention_time_ms: -1,
        knows_group_id_not_found: true,
        topics: vec![topic],
    }
}

/// Allows a user one operation on the resource with exactly this name, from any host.
pub(crate) fn allow(user: &str, operation: Operation, resource_type: ResourceType, name: &str) -> AclCreation {
    AclCreation {
        resource_type: resource_type as i8,
        resource_name: name.into(),
        resource_pattern_type: PatternType::Literal as i8,
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation: operation as i8,
        permission_type: Permission::Allow as i8,
    }
}
