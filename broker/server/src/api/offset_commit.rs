// SPDX-License-Identifier: Apache-2.0
//! OffsetCommit (8): commits offsets of a group. The handler resolves topic names and ids, because the coordinator has
//! no access to the metadata.
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use odradek_groups as groups;
use odradek_model::TopicId;
use odradek_security::acl::Operation;
use odradek_wire::messages::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use odradek_wire::{ApiKey, ErrorCode};
use uuid::Uuid;

use super::{charge_repeated_group_name, handle_group_request};
use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::group_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for OffsetCommitRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<OffsetCommitResponse> {
        let refuse_with = |topic: OffsetCommitRequestTopic, code| {
            let partitions: Vec<i32> = topic.partitions.iter().map(|partition| partition.partition_index).collect();
            failed(&OffsetCommitRequestTopic { name: topic.name.detached(), ..topic }, partitions.into_iter(), code)
        };
        if !access.group(Operation::Read, &self.group_id) {
            let refused = self.topics.drain(..).map(|topic| refuse_with(topic, ErrorCode::GroupAuthorizationFailed));
            let topics = refused.collect();
            return Authorization::Refused(OffsetCommitResponse { topics, ..OffsetCommitResponse::default() });
        }
        let is_allowed =
            |topic: &OffsetCommitRequestTopic| access.topic_by_id(Operation::Read, &topic.name, topic.topic_id);
        let refused = refuse(&mut self.topics, is_allowed, |topic| {
            let code = access.topic_refusal(&topic.name, topic.topic_id);
            refuse_with(topic, code)
        });
        Authorization::without(refused, |response| &mut response.topics)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: OffsetCommitRequest,
) -> HandlerOutcome<OffsetCommitResponse> {
    let by_id = context.version >= 10;
    let image = broker.image();
    // Topics and partitions that do not exist.
    let mut unknown: Vec<OffsetCommitResponseTopic> = Vec::new();
    let mut topics = Vec::new();
    for topic in &request.topics {
        let found = if by_id { image.topic_by_id(TopicId(topic.topic_id)) } else { image.topic(&topic.name) };
        let Some(found) = found else {
            let code = if by_id { ErrorCode::UnknownTopicId } else { ErrorCode::UnknownTopicOrPartition };
            unknown.push(failed(topic, topic.partitions.iter().map(|p| p.partition_index), code));
            continue;
        };
        let exists = |partition: i32| usize::try_from(partition).is_ok_and(|p| p < found.partitions.len());
        let missing = topic.partitions.iter().map(|p| p.partition_index).filter(|p| !exists(*p));
        let missing = failed(topic, missing, ErrorCode::UnknownTopicOrPartition);
        if !missing.partitions.is_empty() {
            unknown.push(missing);
        }
        let partitions: Vec<_> = topic
            .partitions
            .iter()
            .filter(|p| exists(p.partition_index))
            .map(|p| groups::PartitionCommit {
                partition: p.partition_index,
                offset: p.committed_offset,
                leader_epoch: p.committed_leader_epoch,
                metadata: p.committed_metadata.as_deref().map(Into::into),
            })
            .collect();
        if !partitions.is_empty() {
            topics.push(groups::TopicCommit { topic: (*found.name).into(), topic_id: found.id, partitions });
        }
    }
    if topics.is_empty() {
        return HandlerOutcome::ready(OffsetCommitResponse { topics: unknown, ..OffsetCommitResponse::default() });
    }
    let requested: Vec<(Arc<str>, TopicId, Vec<i32>)> = topics
        .iter()
        .map(|t| (Arc::clone(&t.topic), t.topic_id, t.partitions.iter().map(|p| p.partition).collect()))
        .collect();
    let partitions = topics.iter().map(|topic| topic.partitions.len()).sum();
    let throttle_time_ms = charge_repeated_group_name(broker, context, &request.group_id, partitions);
    let generation_id = request.generation_id_or_member_epoch;
    broker.clients.audit.record_commit(context.connection, ApiKey::OffsetCommit, &request.group_id, generation_id);
    let commit = groups::OffsetCommit {
        group_id: (*request.group_id).into(),
        generation_id,
        member_id: (*request.member_id).into(),
        group_instance_id: request.group_instance_id.as_deref().map(Into::into),
        retention_time_ms: request.retention_time_ms,
        knows_group_id_not_found: context.version >= 9,
        topics,
    };
    let group_id = Arc::clone(&commit.group_id);
    handle_group_request(broker, &context.connection.account(), &group_id, commit, move |outcome| {
        let results: Vec<_> = match outcome {
            Ok(response) => response.topics.into_iter().map(|t| (t.topic, t.topic_id, t.partitions)).collect(),
            Err(error) => {
                let all = |partitions: Vec<i32>| partitions.into_iter().map(|p| (p, Some(error))).collect();
                requested.into_iter().map(|(topic, id, partitions)| (topic, id, all(partitions))).collect()
            }
        };
        // The response has each topic once, with its unknown and its other partitions.
        let mut topics = unknown;
        let key = |topic: &OffsetCommitResponseTopic| (topic.name.clone(), topic.topic_id);
        let mut places: HashMap<_, _> = topics.iter().enumerate().map(|(place, topic)| (key(topic), place)).collect();
        for (topic, topic_id, partitions) in results {
            let partitions = partitions.into_iter().map(|(partition_index, error)| OffsetCommitResponsePartition {
                partition_index,
                error_code: group_code(error),
            });
            let partitions = partitions.collect();
            let topic = if by_id {
                OffsetCommitResponseTopic { name: "".into(), topic_id: topic_id.0, partitions }
            } else {
                OffsetCommitResponseTopic { name: (&*topic).into(), topic_id: Uuid::nil(), partitions }
            };
            match places.entry(key(&topic)) {
                Entry::Occupied(place) => topics[*place.get()].partitions.extend(topic.partitions),
                Entry::Vacant(place) => {
                    place.insert(topics.len());
                    topics.push(topic);
                }
            }
        }
        OffsetCommitResponse { throttle_time_ms, topics }
    })
}

fn failed(
    topic: &OffsetCommitRequestTopic,
    partitions: impl Iterator<Item = i32>,
    code: ErrorCode,
) -> OffsetCommitResponseTopic {
    OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions
            .map(|partition_index| OffsetCommitResponsePartition { partition_index, error_code: code.code() })
            .collect(),
    }
}
