// SPDX-License-Identifier: Apache-2.0
//! DescribeShareGroupOffsets (90): reports the start offsets, lag and job counts of a share group's partitions. The
//! group's coordinator gets them from the leaders of the partitions.
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use odradek_groups::{GroupError, MAX_SHARE_PARTITIONS, ShareGroupDescription};
use odradek_model::{TopicId, TopicIdPartition};
use odradek_platform::task_set::TaskSet;
use odradek_security::acl::{Operation, ResourceType};
use odradek_share_state::{ShareKey, StateError};
use odradek_wire::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup as DescribedGroup,
    DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
    DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
};
use odradek_wire::{ErrorCode, Text};
use tokio::time::timeout;

use super::modern_groups::Failure;
use crate::authorization::{Access, Authorize};
use crate::broker::Broker;
use crate::queues::client;
use crate::request::{HandlerOutcome, RequestContext};
use crate::request_memory::ASK_FOR_FEWER;

/// Of one request. With 5 ms for a round, the partitions of the largest group take 2 s.
const MAX_RUNNING_CALLS: usize = 32;
/// A count and a read have 5 s each. Half of the clients' `request.timeout.ms`.
const CALLS_TIMEOUT: Duration = Duration::from_secs(15);
/// The error of a partition until its call is answered.
const UNANSWERED: ErrorCode = ErrorCode::RequestTimedOut;

/// The handler checks the permissions.
impl Authorize for DescribeShareGroupOffsetsRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: DescribeShareGroupOffsetsRequest,
) -> HandlerOutcome<DescribeShareGroupOffsetsResponse> {
    let (mut distinct, mut groups, mut items) = (HashSet::new(), Vec::new(), 0);
    for requested in request.groups.iter().filter(|group| distinct.insert(&*group.group_id)) {
        let listed = if items < MAX_SHARE_PARTITIONS {
            list_partitions(broker, &context.access, requested)
        } else {
            // The Java client requests the group again, without those that were answered.
            Err(Failure::new(ErrorCode::CoordinatorLoadInProgress, Text::from_static(ASK_FOR_FEWER)))
        };
        let (topics, Failure { error_code, error_message }) = match listed {
            Ok(topics) => (topics, ErrorCode::None.into()),
            Err(failure) => (Vec::new(), failure),
        };
        items += topics.iter().map(|topic| topic.partitions.len().max(1)).sum::<usize>();
        groups.push(DescribedGroup { group_id: requested.group_id.detached(), topics, error_code, error_message });
    }
    let broker = Arc::clone(broker);
    HandlerOutcome::PendingOutcome(Box::pin(async move {
        let _ = timeout(CALLS_TIMEOUT, answer_all(&broker, &mut groups)).await;
        HandlerOutcome::sized((items + groups.len()) * size_of::<DescribedPartition>(), || {
            DescribeShareGroupOffsetsResponse { throttle_time_ms: 0, groups }
        })
    }))
}

/// Each partition once, with [`UNANSWERED`] if it has state. As in Kafka, unknown groups and topics only have no offsets.
fn list_partitions(
    broker: &Broker,
    access: &Access,
    requested: &DescribeShareGroupOffsetsRequestGroup,
) -> Result<Vec<DescribedTopic>, Failure> {
    if !access.group(Operation::Describe, &requested.group_id) {
        return Err(ErrorCode::GroupAuthorizationFailed.into());
    } else if requested.topics.iter().flatten().map(|topic| topic.partitions.len().max(1)).sum::<usize>()
        > MAX_SHARE_PARTITIONS
    {
        return Err(Failure::new(ErrorCode::InvalidRequest, Text::from_static(ASK_FOR_FEWER)));
    }
    let group = match broker.groups.coordinators.describe_share_group(&requested.group_id) {
        Err(refusal) if refusal.error == GroupError::GroupIdNotFound => None,
        described => Some(described?),
    };
    let (image, mut distinct) = (broker.image(), HashSet::new());
    let mut list = |name: &str, indexes: &[i32]| {
        let is_allowed = access.topic(Operation::Describe, name);
        let topic = image.topic(name).filter(|_| is_allowed).map_or(TopicId::ZERO, |topic| topic.id);
        let partitions = indexes.iter().map(|&partition| TopicIdPartition { topic, partition });
        let partitions = partitions.filter(|one| topic.is_zero() || distinct.insert(*one)).map(|one| {
            let code = match &group {
                _ if !is_allowed => ErrorCode::TopicAuthorizationFailed,
                Some(group) if group.is_initialized(one) => UNANSWERED,
                _ => ErrorCode::None,
            };
            without_offset(one.partition, code)
        });
        DescribedTopic { topic_name: name.into(), topic_id: topic.0, partitions: partitions.collect() }
    };
    if let Some(topics) = &requested.topics {
        return Ok(topics.iter().map(|topic| list(&topic.topic_name, &topic.partitions)).collect());
    }
    let all = group.as_ref().map_or_default(ShareGroupDescription::partitions);
    let visible = all.by_topic().filter_map(|(id, indexes)| {
        let name = image.topic_by_id(id)?.name.as_str();
        access.is_visible(Operation::Describe, ResourceType::Topic, name).then(|| list(name, &indexes))
    });
    Ok(visible.collect())
}

async fn answer_all(broker: &Arc<Broker>, groups: &mut [DescribedGroup]) {
    let (mut keys, mut places) = (Vec::new(), Vec::new());
    for described in groups {
        let group: Arc<str> = (*described.group_id).into();
        for topic in &mut described.topics {
            for place in topic.partitions.iter_mut().filter(|one| one.error_code == UNANSWERED.code()) {
                let partition = TopicIdPartition { topic: TopicId(topic.topic_id), partition: place.partition_index };
                keys.push(ShareKey { group: Arc::clone(&group), partition });
                places.push(place);
            }
        }
    }
    let (mut keys, mut calls) = (keys.into_iter().enumerate(), TaskSet::default());
    loop {
        for (at, key) in keys.by_ref().take(MAX_RUNNING_CALLS - calls.len()) {
            let broker = Arc::clone(broker);
            calls.spawn(async move { (at, answer(&broker, key).await) });
        }
        let Some(ended) = calls.join_next().await else { return };
        // A call that panics stays unanswered.
        if let Ok((at, described)) = ended {
            *places[at] = described;
        }
    }
}

/// Without a leader there is only the stored start offset.
async fn answer(broker: &Broker, key: ShareKey) -> DescribedPartition {
    let none = without_offset(key.partition.partition, ErrorCode::None);
    let leader_epoch = broker.image().partition(key.partition).map_or(-1, |partition| partition.leader_epoch);
    if let Ok(report) = client::measure(&broker.queues, &key).await {
        return DescribedPartition {
            start_offset: report.start_offset,
            leader_epoch,
            lag: report.lag,
            queue: Some(report.counts),
            removed: report.removed,
            ..none
        };
    }
    match client::read(&broker.queues, key).await {
        Ok(stored) => DescribedPartition { start_offset: stored.start_offset, leader_epoch, ..none },
        Err(StateError::NotInitialized | StateError::UnknownPartition) => none,
        Err(_) => without_offset(none.partition_index, ErrorCode::CoordinatorNotAvailable),
    }
}

fn without_offset(partition_index: i32, code: ErrorCode) -> DescribedPartition {
    DescribedPartition {
        partition_index,
        start_offset: -1,
        leader_epoch: -1,
        error_code: code.code(),
        ..DescribedPartition::default()
    }
}
