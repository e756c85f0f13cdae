// SPDX-License-Identifier: Apache-2.0
//! Contents of the requests about share groups. Requests with real topic ids are in [`crate::attack`].

use super::{Content, Element, public_partition, public_topic, sized};
use odradek_wire::messages::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgeType, AcknowledgementBatch, AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic, ShareAcknowledgeRequest, ShareFetchPartition, ShareFetchRequest,
    ShareFetchTopic, ShareForgottenTopic, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest,
};

const GROUP: &str = "group";
const MEMBER: &str = "member";

pub(super) fn heartbeat() -> Vec<Content> {
    vec![sized("topics", 1, |space| ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: MEMBER.into(),
        subscribed_topic_names: Some(space.list(Element::name)),
        ..Default::default()
    })]
}

pub(super) fn describe() -> Vec<Content> {
    vec![sized("groups", 1, |space| ShareGroupDescribeRequest {
        group_ids: space.list(Element::name),
        include_authorized_operations: true,
    })]
}

pub(super) fn fetch() -> Vec<Content> {
    fn request(partitions: Vec<ShareFetchPartition>) -> ShareFetchRequest {
        ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(MEMBER.into()),
            max_records: i32::MAX,
            topics: vec![ShareFetchTopic { partitions, ..Default::default() }],
            ..Default::default()
        }
    }
    vec![
        sized("partitions", 2, |space| {
            request(space.list(|element| ShareFetchPartition { partition_index: index(element), ..Default::default() }))
        }),
        sized("forgotten partitions", 2, |space| ShareFetchRequest {
            forgotten_topics_data: vec![ShareForgottenTopic { partitions: space.list(index), ..Default::default() }],
            ..request(Vec::new())
        }),
    ]
}

pub(super) fn acknowledge() -> Vec<Content> {
    fn request(partitions: Vec<AcknowledgePartition>) -> ShareAcknowledgeRequest {
        ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(MEMBER.into()),
            share_session_epoch: 1,
            is_renew_ack: false,
            topics: vec![AcknowledgeTopic { partitions, ..Default::default() }],
        }
    }
    fn range(element: Element) -> AcknowledgementBatch {
        let (offset, acknowledge_types) = (element.number as i64, vec![AcknowledgeType::Accept.into()]);
        AcknowledgementBatch { first_offset: offset, last_offset: offset, acknowledge_types }
    }
    vec![
        sized("partitions", 2, |space| {
            request(space.list(|element| AcknowledgePartition {
                partition_index: index(element),
                acknowledgement_batches: vec![range(element)],
            }))
        }),
        sized("ranges", 2, |space| {
            request(vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches: space.list(range) }])
        }),
    ]
}

pub(super) fn describe_offsets() -> Vec<Content> {
    use DescribeShareGroupOffsetsRequestGroup as Group;
    vec![
        sized("groups", 1, |space| DescribeShareGroupOffsetsRequest {
            groups: space.list(|element| Group { group_id: element.name(), topics: None }),
        }),
        sized("partitions", 1, |space| {
            let partitions = space.list(public_partition);
            let topics = Some(vec![DescribeShareGroupOffsetsRequestTopic { topic_name: public_topic(), partitions }]);
            DescribeShareGroupOffsetsRequest { groups: vec![Group { group_id: GROUP.into(), topics }] }
        }),
    ]
}

pub(super) fn alter_offsets() -> Vec<Content> {
    use AlterShareGroupOffsetsRequestTopic as Topic;
    fn partition(element: Element) -> AlterShareGroupOffsetsRequestPartition {
        AlterShareGroupOffsetsRequestPartition { partition_index: public_partition(element), start_offset: 0 }
    }
    vec![
        sized("partitions", 0, |space| AlterShareGroupOffsetsRequest {
            group_id: GROUP.into(),
            topics: vec![Topic { topic_name: public_topic(), partitions: space.list(partition) }],
        }),
        sized("topics", 0, |space| AlterShareGroupOffsetsRequest {
            group_id: GROUP.into(),
            topics: space.list(|element| Topic { topic_name: element.name(), partitions: vec![partition(element)] }),
        }),
    ]
}

pub(super) fn delete_offsets() -> Vec<Content> {
    vec![sized("topics", 0, |space| DeleteShareGroupOffsetsRequest {
        group_id: GROUP.into(),
        topics: space.list(|element| DeleteShareGroupOffsetsRequestTopic { topic_name: element.name() }),
    })]
}

fn index(element: Element) -> i32 {
    element.number as i32
}
