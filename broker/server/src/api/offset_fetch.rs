// SPDX-License-Identifier: Apache-2.0
//! OffsetFetch (9): returns the committed offsets of a group or, from version 8 on, of several groups.
//!
//! Unlike in Kafka, the response reflects all offset commits that were acknowledged before the request. If the broker
//! cannot guarantee this, it closes the connection, because no error code has the right effect. After
//! `NOT_COORDINATOR`, librdkafka leaves a partition without a fetcher (librdkafka issue 5586). After the other codes,
//! the Java consumer either fails or does not look for the coordinator.
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use odradek_coordinator_tasks::OffsetRead;
use odradek_groups as groups;
use odradek_metadata::Image;
use odradek_model::TopicId;
use odradek_net::CloseReason;
use odradek_security::acl::Operation;
use odradek_wire::messages::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use odradek_wire::{ErrorCode, Text};
use uuid::Uuid;

use crate::authorization::{Access, Authorization, Authorize, RefusedItems, refuse};
use crate::broker::Broker;
use crate::error_table::group_code;
use crate::request::{HandlerOutcome, RequestContext};
use crate::request_memory::ResponseSpace;

/// `RD_KAFKA_OFFSET_STORED`, which makes librdkafka ask for the committed offset again. It would take -1 for a group without
/// an offset, and apply `auto.offset.reset` (docs/protocol/transactions.md, "What consumers read").
const LIBRDKAFKA_ASK_AGAIN: i64 = -1000;

/// The request for one group.
struct GroupFetch {
    group_id: Arc<str>,
    /// Unknown topic ids, with an error on each partition.
    unknown: Vec<OffsetFetchResponseTopics>,
    read: OffsetRead,
}

type Outcome = Result<groups::OffsetFetchResponse, groups::GroupError>;

/// The groups of a response before it is built. Until then the metadata of their offsets is shared with the coordinators.
struct FetchedGroups {
    /// With their unknown topics.
    groups: Vec<(Arc<str>, Vec<OffsetFetchResponseTopics>, Outcome)>,
    space: ResponseSpace,
    bytes: usize,
    /// See [`with_unstable_offset`].
    unstable_offset: i64,
}

impl FetchedGroups {
    fn add(&mut self, group_id: Arc<str>, unknown: Vec<OffsetFetchResponseTopics>, outcome: Outcome) {
        let bytes = size_of::<OffsetFetchResponseGroup>() + 2 * group_id.len() + response_bytes(&outcome);
        self.space.take_bytes(bytes);
        self.bytes += bytes;
        self.groups.push((group_id, unknown, with_unstable_offset(outcome, self.unstable_offset)));
    }

    /// Adds a group for which the response has no space. Clients request it again, without those that were answered.
    fn postpone(&mut self, group_id: Arc<str>) {
        self.add(group_id, Vec::new(), Err(groups::GroupError::CoordinatorLoadInProgress));
    }

    fn respond(self, version: i16, image: Arc<Image>) -> HandlerOutcome<OffsetFetchResponse> {
        HandlerOutcome::sized(self.bytes, move || {
            let groups = self.groups.into_iter();
            let groups = groups.map(|(id, unknown, outcome)| group_response(version, &image, &id, unknown, outcome));
            OffsetFetchResponse { groups: groups.collect(), ..OffsetFetchResponse::default() }
        })
    }
}

/// Sets the offset of each partition that has the error `UNSTABLE_OFFSET_COMMIT`.
fn with_unstable_offset(mut outcome: Outcome, unstable_offset: i64) -> Outcome {
    let partitions = outcome.iter_mut().flat_map(|fetched| &mut fetched.topics).flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|partition| partition.error == Some(groups::GroupError::UnstableOffsetCommit)) {
        partition.offset = unstable_offset;
    }
    outcome
}

/// The memory of the offsets in a response. Strings count twice: they are encoded too.
fn response_bytes(outcome: &Outcome) -> usize {
    let partition =
        |offset: &groups::FetchedOffset| size_of::<OffsetFetchResponsePartitions>() + 2 * offset.metadata.len();
    let topic = |topic: &groups::TopicOffsets| {
        size_of::<OffsetFetchResponseTopics>()
            + 2 * topic.topic.len()
            + topic.partitions.iter().map(partition).sum::<usize>()
    };
    outcome.iter().flat_map(|fetched| &fetched.topics).map(topic).sum()
}

impl Authorize for OffsetFetchRequest {
    fn authorize(&mut self, access: &Access, version: i16) -> Authorization<OffsetFetchResponse> {
        if version >= 8 { authorize_groups(self, access) } else { authorize_group(self, access, version) }
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: OffsetFetchRequest,
) -> HandlerOutcome<OffsetFetchResponse> {
    let version = context.version;
    let unstable_offset = if context.connection.is_librdkafka() { LIBRDKAFKA_ASK_AGAIN } else { -1 };
    let fetch = if version < 8 { fetch_group } else { fetch_groups };
    // Tools request all offsets of a group; consumers those of their partitions.
    let requests_all =
        if version < 8 { request.topics.is_none() } else { request.groups.iter().any(|group| group.topics.is_none()) };
    if !requests_all {
        return fetch(broker, version, &request, unstable_offset);
    }
    let broker = Arc::clone(broker);
    HandlerOutcome::Expensive(Box::new(move || fetch(&broker, version, &request, unstable_offset)))
}

/// Versions before 8 have one group.
fn fetch_group(
    broker: &Arc<Broker>,
    version: i16,
    request: &OffsetFetchRequest,
    unstable_offset: i64,
) -> HandlerOutcome<OffsetFetchResponse> {
    let image = broker.image();
    let topics = request.topics.as_ref().map(|topics| {
        let topic = |topic: &OffsetFetchRequestTopic| groups::TopicFetch {
            topic: (*topic.name).into(),
            topic_id: image.topic(&topic.name).map_or(TopicId::ZERO, |topic| topic.id),
            partitions: topic.partition_indexes.clone(),
        };
        each_partition_once(topics.iter().map(topic).collect())
    });
    // Version 1 has no error of the whole request, so each partition has it.
    let named = if version < 2 { topics.iter().flatten().map(failed_topic).collect() } else { Vec::new() };
    let GroupFetch { read, .. } =
        start_fetch(broker, &request.group_id, None, topics, request.require_stable, Vec::new());
    let build = move |outcome: Outcome| match offsets(&image, with_unstable_offset(outcome, unstable_offset)) {
        Ok(topics) => {
            let topics = topics.into_iter().map(topic_response).collect();
            OffsetFetchResponse { topics, ..OffsetFetchResponse::default() }
        }
        Err(error) => {
            let mut topics: Vec<OffsetFetchResponseTopic> = named;
            let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions.for_each(|partition| partition.error_code = group_code(Some(error)));
            OffsetFetchResponse { topics, error_code: group_code(Some(error)), ..OffsetFetchResponse::default() }
        }
    };
    let respond = move |outcome: Outcome| HandlerOutcome::sized(response_bytes(&outcome), move || build(outcome));
    if read.is_ready() {
        return respond(read.take_ready());
    }
    HandlerOutcome::PendingOutcome(Box::pin(async move {
        read.wait().await.map_or(HandlerOutcome::Close(CloseReason::Unconfirmed), respond)
    }))
}

/// Versions 8 and later have several groups.
fn fetch_groups(
    broker: &Arc<Broker>,
    version: i16,
    request: &OffsetFetchRequest,
    unstable_offset: i64,
) -> HandlerOutcome<OffsetFetchResponse> {
    let image = broker.image();
    let mut fetched =
        FetchedGroups { groups: Vec::new(), space: broker.limits.memory.response(), bytes: 0, unstable_offset };
    let mut pending = Vec::new();
    let mut distinct = HashSet::new();
    for group in request.groups.iter().filter(|group| distinct.insert(&*group.group_id)) {
        if fetched.space.is_full() {
            fetched.postpone((*group.group_id).into());
            continue;
        }
        let (topics, unknown) = resolve(&image, group, version);
        let is_member = group.member_id.is_some() || group.member_epoch >= 0;
        let member = is_member.then(|| (group.member_id.as_deref().unwrap_or_default().into(), group.member_epoch));
        let fetch = start_fetch(broker, &group.group_id, member, topics, request.require_stable, unknown);
        if fetch.read.is_ready() {
            fetched.add(fetch.group_id, fetch.unknown, fetch.read.take_ready());
        } else {
            pending.push(fetch);
        }
    }
    if pending.is_empty() {
        return fetched.respond(version, image);
    }
    HandlerOutcome::PendingOutcome(Box::pin(async move {
        for GroupFetch { group_id, unknown, read } in pending {
            if fetched.space.is_full() {
                fetched.postpone(group_id);
                continue;
            }
            let Ok(outcome) = read.wait().await else { return HandlerOutcome::Close(CloseReason::Unconfirmed) };
            fetched.add(group_id, unknown, outcome);
        }
        fetched.respond(version, image)
    }))
}

/// If a group has no list of topics, the response shows those that the client may describe.
fn authorize_groups(request: &mut OffsetFetchRequest, access: &Access) -> Authorization<OffsetFetchResponse> {
    let refused_groups = refuse(
        &mut request.groups,
        |group| access.group(Operation::Describe, &group.group_id),
        |group| OffsetFetchResponseGroup {
            group_id: group.group_id.detached(),
            error_code: ErrorCode::GroupAuthorizationFailed.code(),
            ..OffsetFetchResponseGroup::default()
        },
    );
    let mut refused_topics: HashMap<Text, Vec<OffsetFetchResponseTopics>> = HashMap::new();
    for group in &mut request.groups {
        let Some(topics) = &mut group.topics else { continue };
        let is_allowed =
            |topic: &OffsetFetchRequestTopics| access.topic_by_id(Operation::Describe, &topic.name, topic.topic_id);
        let refused = refuse(topics, is_allowed, |topic| {
            let code = access.topic_refusal(&topic.name, topic.topic_id);
            let partitions = topic.partition_indexes.iter().map(|index| failed_partition(*index, code));
            OffsetFetchResponseTopics {
                name: topic.name.detached(),
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            }
        });
        // The handler answers the first one of several requests for a group.
        refused_topics.entry(group.group_id.detached()).or_insert(refused.responses);
    }
    let access = access.clone();
    let show = move |group: &mut OffsetFetchResponseGroup| {
        group.topics.retain(|topic| access.is_topic_visible(&topic.name, topic.topic_id));
        if group.error_code == 0 {
            group.topics.extend(refused_topics.get(&group.group_id).into_iter().flatten().cloned());
        }
        true
    };
    Authorization::visible(|response| &mut response.groups, show, refused_groups)
}

fn authorize_group(
    request: &mut OffsetFetchRequest,
    access: &Access,
    version: i16,
) -> Authorization<OffsetFetchResponse> {
    let refused = |topic: OffsetFetchRequestTopic, code: ErrorCode| OffsetFetchResponseTopic {
        name: topic.name.detached(),
        partitions: topic
            .partition_indexes
            .iter()
            .map(|partition_index| OffsetFetchResponsePartition {
                partition_index: *partition_index,
                committed_offset: -1,
                committed_leader_epoch: -1,
                metadata: Some("".into()),
                error_code: code.code(),
            })
            .collect(),
    };
    if !access.group(Operation::Describe, &request.group_id) {
        let code = ErrorCode::GroupAuthorizationFailed;
        // Version 1 has no error of the whole request, so each partition has it.
        let topics = if version < 2 { request.topics.take().unwrap_or_default() } else { Vec::new() };
        return Authorization::Refused(OffsetFetchResponse {
            error_code: code.code(),
            topics: topics.into_iter().map(|topic| refused(topic, code)).collect(),
            ..OffsetFetchResponse::default()
        });
    }
    let Some(topics) = &mut request.topics else {
        let access = access.clone();
        let show = move |topic: &mut OffsetFetchResponseTopic| access.is_topic_visible(&topic.name, Uuid::nil());
        return Authorization::visible(|response| &mut response.topics, show, RefusedItems::none());
    };
    let is_allowed = |topic: &OffsetFetchRequestTopic| access.topic(Operation::Describe, &topic.name);
    let refused = refuse(topics, is_allowed, |topic| refused(topic, ErrorCode::TopicAuthorizationFailed));
    Authorization::without(refused, |response| &mut response.topics)
}

fn failed_partition(partition_index: i32, code: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some("".into()),
        error_code: code.code(),
    }
}

fn resolve(
    image: &Image,
    group: &OffsetFetchRequestGroup,
    version: i16,
) -> (Option<Vec<groups::TopicFetch>>, Vec<OffsetFetchResponseTopics>) {
    let Some(topics) = &group.topics else {
        return (None, Vec::new());
    };
    let mut found = Vec::new();
    let mut unknown = Vec::new();
    for topic in topics {
        let partitions = topic.partition_indexes.clone();
        if version < 10 {
            let topic_id = image.topic(&topic.name).map_or(TopicId::ZERO, |t| t.id);
            found.push(groups::TopicFetch { topic: (*topic.name).into(), topic_id, partitions });
        } else if let Some(known) = image.topic_by_id(TopicId(topic.topic_id)) {
            found.push(groups::TopicFetch { topic: (*known.name).into(), topic_id: known.id, partitions });
        } else {
            let partitions = partitions.into_iter().map(|index| failed_partition(index, ErrorCode::UnknownTopicId));
            unknown.push(OffsetFetchResponseTopics {
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
                ..OffsetFetchResponseTopics::default()
            });
        }
    }
    (Some(each_partition_once(found)), unknown)
}

/// Removes repeated partitions: the metadata of each one may have 4 KiB (`offset.metadata.max.bytes`).
fn each_partition_once(mut topics: Vec<groups::TopicFetch>) -> Vec<groups::TopicFetch> {
    let mut seen = HashSet::new();
    for groups::TopicFetch { topic, partitions, .. } in &mut topics {
        partitions.retain(|index| seen.insert((Arc::clone(topic), *index)));
    }
    topics
}

fn start_fetch(
    broker: &Arc<Broker>,
    group_id: &str,
    member: Option<(Arc<str>, i32)>,
    topics: Option<Vec<groups::TopicFetch>>,
    require_stable: bool,
    unknown: Vec<OffsetFetchResponseTopics>,
) -> GroupFetch {
    let group_id: Arc<str> = group_id.into();
    let fetch = groups::OffsetFetch { group_id: Arc::clone(&group_id), member, topics, require_stable };
    GroupFetch { group_id, unknown, read: broker.groups.coordinators.read(fetch) }
}

/// The committed offsets of a group. A list of all its offsets omits those of a deleted topic whose name belongs to a new
/// one: their tombstones may not be committed yet.
fn offsets(image: &Image, outcome: Outcome) -> Result<Vec<groups::TopicOffsets>, groups::GroupError> {
    let mut fetched = outcome?;
    fetched.topics.retain_mut(|topic| {
        let Some(current) = image.topic(&topic.topic).filter(|_| topic.topic_id.is_zero()) else { return true };
        topic.partitions.retain(|offset| offset.topic_id.is_zero() || offset.topic_id == current.id);
        !topic.partitions.is_empty()
    });
    fetched.error.map_or(Ok(fetched.topics), Err)
}

fn topic_response(topic: groups::TopicOffsets) -> OffsetFetchResponseTopic {
    let partition = |partition: groups::FetchedOffset| OffsetFetchResponsePartition {
        partition_index: partition.partition,
        committed_offset: partition.offset,
        committed_leader_epoch: partition.leader_epoch,
        metadata: Some((&*partition.metadata).into()),
        error_code: group_code(partition.error),
    };
    OffsetFetchResponseTopic {
        name: (&*topic.topic).into(),
        partitions: topic.partitions.into_iter().map(partition).collect(),
    }
}

/// The requested partitions without offsets.
fn failed_topic(topic: &groups::TopicFetch) -> OffsetFetchResponseTopic {
    let partition = |index: &i32| OffsetFetchResponsePartition {
        partition_index: *index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some("".into()),
        error_code: 0,
    };
    OffsetFetchResponseTopic {
        name: (&*topic.topic).into(),
        partitions: topic.partitions.iter().map(partition).collect(),
    }
}

fn group_response(
    version: i16,
    image: &Image,
    group_id: &str,
    unknown: Vec<OffsetFetchResponseTopics>,
    outcome: Outcome,
) -> OffsetFetchResponseGroup {
    let topics = match offsets(image, outcome) {
        Ok(topics) => topics,
        Err(error) => {
            let (group_id, error_code) = (group_id.into(), group_code(Some(error)));
            return OffsetFetchResponseGroup { group_id, error_code, ..OffsetFetchResponseGroup::default() };
        }
    };
    let mut responses = Vec::with_capacity(topics.len() + unknown.len());
    for topic in topics {
        let mut topic_id = topic.topic_id;
        if version >= 10 && topic_id.is_zero() {
            // All topics were requested. A deleted topic has no id and is skipped.
            let Some(known) = image.topic(&topic.topic) else { continue };
            topic_id = known.id;
        }
        responses.push(OffsetFetchResponseTopics {
            name: if version >= 10 { "".into() } else { (&*topic.topic).into() },
            topic_id: topic_id.0,
            partitions: topic
                .partitions
                .into_iter()
                .map(|p| OffsetFetchResponsePartitions {
                    partition_index: p.partition,
                    committed_offset: p.offset,
                    committed_leader_epoch: p.leader_epoch,
                    metadata: Some((&*p.metadata).into()),
                    error_code: group_code(p.error),
                })
                .collect(),
        });
    }
    responses.extend(unknown);
    OffsetFetchResponseGroup { group_id: group_id.into(), topics: responses, error_code: 0 }
}
