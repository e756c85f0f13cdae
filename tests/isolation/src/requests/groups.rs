// SPDX-License-Identifier: Apache-2.0
//! Contents of the requests about consumer groups and their offsets.

use super::{Content, Element, public_partition, public_topic, short, sized};
use bytes::Bytes;
use odradek_wire::Text;
use odradek_wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    FindCoordinatorRequest, GroupPartitions, HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol,
    LeaveGroupRequest, ListGroupsRequest, MemberIdentity, OffsetCommitRequest, OffsetCommitRequestPartition,
    OffsetCommitRequestTopic, OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, StreamsGroupDescribeRequest,
    StreamsGroupHeartbeatRequest, StreamsSubtopology, StreamsTopology, SyncGroupRequest, SyncGroupRequestAssignment,
    TaskIds, TaskOffset,
};

const GROUP: &str = "group";
const MEMBER: &str = "member";
const PROTOCOL_TYPE: &str = "consumer";

pub(super) fn offset_commit() -> Vec<Content> {
    fn request(topics: Vec<OffsetCommitRequestTopic>) -> OffsetCommitRequest {
        OffsetCommitRequest { group_id: GROUP.into(), topics, ..OffsetCommitRequest::default() }
    }
    fn topic(name: Text, partitions: Vec<OffsetCommitRequestPartition>) -> OffsetCommitRequestTopic {
        OffsetCommitRequestTopic { name, partitions, ..OffsetCommitRequestTopic::default() }
    }
    fn partition(partition_index: i32) -> OffsetCommitRequestPartition {
        OffsetCommitRequestPartition { partition_index, ..OffsetCommitRequestPartition::default() }
    }
    vec![
        sized("partitions", 9, |space| {
            request(vec![topic(public_topic(), space.list(|element| partition(public_partition(element))))])
        }),
        sized("topics", 9, |space| request(space.list(|element| topic(element.name(), vec![partition(0)])))),
    ]
}

pub(super) fn offset_fetch() -> Vec<Content> {
    vec![
        sized("groups", 9, |space| {
            let group = |element: Element| OffsetFetchRequestGroup {
                group_id: element.name(),
                topics: None,
                ..OffsetFetchRequestGroup::default()
            };
            OffsetFetchRequest { groups: space.list(group), ..OffsetFetchRequest::default() }
        }),
        // Only version 1 has an error for each partition of a group that the account may not describe.
        sized("partitions", 1, |space| {
            let topic =
                OffsetFetchRequestTopic { name: public_topic(), partition_indexes: space.list(public_partition) };
            OffsetFetchRequest { group_id: GROUP.into(), topics: Some(vec![topic]), ..OffsetFetchRequest::default() }
        }),
    ]
}

pub(super) fn offset_delete() -> Vec<Content> {
    fn request(topics: Vec<OffsetDeleteRequestTopic>) -> OffsetDeleteRequest {
        OffsetDeleteRequest { group_id: GROUP.into(), topics }
    }
    vec![
        sized("partitions", 0, |space| {
            let partition =
                |element: Element| OffsetDeleteRequestPartition { partition_index: public_partition(element) };
            request(vec![OffsetDeleteRequestTopic { name: public_topic(), partitions: space.list(partition) }])
        }),
        sized("topics", 0, |space| {
            let partitions = vec![OffsetDeleteRequestPartition::default()];
            let topic =
                |element: Element| OffsetDeleteRequestTopic { name: element.name(), partitions: partitions.clone() };
            request(space.list(topic))
        }),
    ]
}

pub(super) fn find_coordinator() -> Vec<Content> {
    vec![sized("groups", 6, |space| FindCoordinatorRequest {
        coordinator_keys: space.list(Element::name),
        ..FindCoordinatorRequest::default()
    })]
}

pub(super) fn describe_groups() -> Vec<Content> {
    vec![sized("groups", 6, |space| DescribeGroupsRequest {
        groups: space.list(Element::name),
        include_authorized_operations: true,
    })]
}

pub(super) fn delete_groups() -> Vec<Content> {
    vec![sized("groups", 3, |space| DeleteGroupsRequest { groups_names: space.list(Element::name) })]
}

pub(super) fn list_groups() -> Vec<Content> {
    vec![
        short("all groups", 5, ListGroupsRequest::default),
        sized("states", 5, |space| ListGroupsRequest {
            states_filter: space.list(Element::name),
            ..ListGroupsRequest::default()
        }),
    ]
}

pub(super) fn join_group() -> Vec<Content> {
    vec![sized("protocols", 9, |space| JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: PROTOCOL_TYPE.into(),
        protocols: space.list(|element| JoinGroupRequestProtocol { name: element.name(), metadata: Bytes::new() }),
        ..JoinGroupRequest::default()
    })]
}

pub(super) fn sync_group() -> Vec<Content> {
    vec![sized("assignments", 5, |space| SyncGroupRequest {
        group_id: GROUP.into(),
        member_id: MEMBER.into(),
        protocol_type: Some(PROTOCOL_TYPE.into()),
        protocol_name: Some("range".into()),
        assignments: space
            .list(|element| SyncGroupRequestAssignment { member_id: element.name(), assignment: Bytes::new() }),
        ..SyncGroupRequest::default()
    })]
}

pub(super) fn heartbeat() -> Vec<Content> {
    vec![short("heartbeats", 4, || HeartbeatRequest {
        group_id: GROUP.into(),
        member_id: MEMBER.into(),
        ..HeartbeatRequest::default()
    })]
}

pub(super) fn consumer_group_heartbeat() -> Vec<Content> {
    fn join() -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: MEMBER.into(),
            rebalance_timeout_ms: 10_000,
            subscribed_topic_names: Some(vec![public_topic()]),
            topic_partitions: Some(Vec::new()),
            ..ConsumerGroupHeartbeatRequest::default()
        }
    }
    vec![
        short("joins", 1, join),
        sized("topics", 1, |space| ConsumerGroupHeartbeatRequest {
            subscribed_topic_names: Some(space.list(Element::name)),
            ..join()
        }),
        sized("partitions", 1, |space| {
            let owned = GroupPartitions { partitions: space.list(public_partition), ..GroupPartitions::default() };
            ConsumerGroupHeartbeatRequest { member_epoch: 1, topic_partitions: Some(vec![owned]), ..join() }
        }),
    ]
}

pub(super) fn consumer_group_describe() -> Vec<Content> {
    vec![sized("groups", 1, |space| ConsumerGroupDescribeRequest {
        group_ids: space.list(Element::name),
        include_authorized_operations: true,
    })]
}

/// A valid join, if the topology is valid.
pub(crate) fn streams_join(group_id: Text, subtopologies: Vec<StreamsSubtopology>) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id,
        member_id: MEMBER.into(),
        process_id: Some(MEMBER.into()),
        rebalance_timeout_ms: 300_000,
        topology: Some(StreamsTopology { epoch: 0, subtopologies }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..StreamsGroupHeartbeatRequest::default()
    }
}

pub(super) fn streams_group_heartbeat() -> Vec<Content> {
    fn join(source_topics: Vec<Text>) -> StreamsGroupHeartbeatRequest {
        streams_join(GROUP.into(), vec![StreamsSubtopology { source_topics, ..StreamsSubtopology::default() }])
    }
    fn heartbeat() -> StreamsGroupHeartbeatRequest {
        StreamsGroupHeartbeatRequest { member_epoch: 1, topology: None, ..join(Vec::new()) }
    }
    vec![
        short("joins", 1, || join(vec![public_topic()])),
        sized("topics", 1, |space| join(space.list(Element::name))),
        sized("tasks", 1, |space| {
            let owned = TaskIds { partitions: space.list(public_partition), ..TaskIds::default() };
            StreamsGroupHeartbeatRequest { active_tasks: Some(vec![owned]), ..heartbeat() }
        }),
        sized("offsets", 1, |space| {
            let offsets = space.list(|element| TaskOffset { subtopology_id: element.name(), ..TaskOffset::default() });
            StreamsGroupHeartbeatRequest { task_offsets: Some(offsets), ..heartbeat() }
        }),
    ]
}

pub(super) fn streams_group_describe() -> Vec<Content> {
    vec![sized("groups", 1, |space| StreamsGroupDescribeRequest {
        group_ids: space.list(Element::name),
        include_authorized_operations: true,
        include_topology_description: true,
    })]
}

pub(super) fn leave_group() -> Vec<Content> {
    vec![sized("members", 5, |space| LeaveGroupRequest {
        group_id: GROUP.into(),
        members: space.list(|element| MemberIdentity { member_id: element.name(), ..MemberIdentity::default() }),
        ..LeaveGroupRequest::default()
    })]
}
