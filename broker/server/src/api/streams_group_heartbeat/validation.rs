// SPDX-License-Identifier: Apache-2.0
//! Converts a heartbeat request into the coordinator's types, and checks the conditions that those types cannot
//! express.
use std::sync::Arc;

use odradek_groups::{
    self as groups, CopartitionGroup, Endpoint, InternalTopic, MAX_SUBTOPOLOGY_ID_BYTES, MAX_TASKS,
    MAX_TOPOLOGY_TOPICS, StreamsHeartbeat, Subtopology, Task, TaskRole, Tasks, Topology,
};
use odradek_model::TopicName;
use odradek_wire::messages::{
    KeyValue, StreamsGroupHeartbeatRequest, StreamsSubtopology, StreamsTopicInfo, StreamsTopology, TaskIds, TaskOffset,
};
use odradek_wire::{ErrorCode, Text};

use super::internal_topics::Member;
use crate::api::modern_groups::{FEW_ITEMS, FEW_TOPICS, Failure, authorize_topics};
use crate::authorization::Access;

/// Bounds the copies of strings. The largest topology has 2 MiB, and the lists of tasks and offsets 4 MiB together.
const MAX_REQUEST_BYTES: usize = 8 << 20;

pub(super) fn check_size(request_bytes: usize) -> Result<(), Failure> {
    if request_bytes > MAX_REQUEST_BYTES {
        return Err(invalid(format!("A heartbeat can have at most {MAX_REQUEST_BYTES} bytes.")));
    }
    Ok(())
}

/// The dispatcher has already moved requests with hundreds of configs or tags to another thread.
pub(super) fn is_expensive(request: &StreamsGroupHeartbeatRequest) -> bool {
    let tasks: usize = task_lists(request).into_iter().flatten().map(count_tasks).sum();
    let offsets: usize = request.task_offsets.iter().chain(&request.task_end_offsets).map(Vec::len).sum();
    tasks + offsets > FEW_ITEMS || request.topology.iter().flat_map(topics).count() > FEW_TOPICS
}

pub(super) fn heartbeat(
    request: &StreamsGroupHeartbeatRequest,
    access: &Access,
    member: &Member,
) -> Result<StreamsHeartbeat, Failure> {
    Ok(StreamsHeartbeat {
        group_id: Arc::clone(&member.group_id),
        member_id: copy(&request.member_id),
        member_epoch: request.member_epoch,
        endpoint_epoch: request.endpoint_information_epoch,
        instance_id: request.instance_id.as_ref().map(copy),
        rack_id: request.rack_id.as_ref().map(copy),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|timeout| *timeout != -1),
        topology: request.topology.as_ref().map(|sent| topology(sent, access)).transpose()?,
        owned: owned_tasks(request)?,
        process_id: request.process_id.as_ref().map(copy),
        endpoint: request.user_endpoint.as_ref().map(|sent| Endpoint { host: copy(&sent.host), port: sent.port }),
        client_tags: request.client_tags.as_ref().map(|tags| tags.iter().map(pair).collect()),
        task_offsets: request.task_offsets.as_deref().map(offsets).transpose()?,
        task_end_offsets: request.task_end_offsets.as_deref().map(offsets).transpose()?,
        shutdown_application: request.shutdown_application,
        client_id: Arc::clone(&member.client_id),
        client_host: format!("/{}", member.connection.address.ip()).into(),
    })
}

fn topics(topology: &StreamsTopology) -> impl Iterator<Item = &Text> {
    topology.subtopologies.iter().flat_map(|one| {
        let internal = one.repartition_source_topics.iter().chain(&one.state_changelog_topics);
        one.source_topics.iter().chain(&one.repartition_sink_topics).chain(internal.map(|topic| &topic.name))
    })
}

/// The order of the checks is that of `KafkaApis` and `GroupCoordinatorService`.
fn topology(sent: &StreamsTopology, access: &Access) -> Result<Arc<Topology>, Failure> {
    let refuse = |message: String| Err(Failure::new(ErrorCode::StreamsInvalidTopology, message));
    // Each subtopology has to read a topic.
    if topics(sent).count().max(sent.subtopologies.len()) > MAX_TOPOLOGY_TOPICS {
        return refuse(format!("A topology can have at most {MAX_TOPOLOGY_TOPICS} topics."));
    }
    for name in topics(sent).map(Text::as_str) {
        match TopicName::new(name) {
            Ok(topic) if !topic.belongs_to_brokers() => {}
            Ok(_) => return refuse(format!("A topology must not use Kafka's internal topic {name}.")),
            Err(error) => return refuse(format!("The topic name \"{name:.250}\" is invalid: {error}.")),
        }
    }
    authorize_topics(access, topics(sent))?;
    let has_pattern = |one: &StreamsSubtopology| {
        !one.source_topic_regex.is_empty()
            || one.copartition_groups.iter().any(|group| !group.source_topic_regex.is_empty())
    };
    if sent.subtopologies.iter().any(has_pattern) {
        return Err(invalid("Patterns for source topics need group.protocol=classic."));
    }
    Ok(Arc::new(Topology::new(sent.epoch, sent.subtopologies.iter().map(subtopology).collect())?))
}

fn subtopology(sent: &StreamsSubtopology) -> Subtopology {
    let internal = |topic: &StreamsTopicInfo| InternalTopic {
        name: copy(&topic.name),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: topic.topic_configs.iter().map(pair).collect(),
    };
    let copartition_groups = sent.copartition_groups.iter().map(|group| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
    });
    Subtopology {
        id: copy(&sent.subtopology_id),
        source_topics: sent.source_topics.iter().map(copy).collect(),
        changelog_topics: sent.state_changelog_topics.iter().map(internal).collect(),
        repartition_sink_topics: sent.repartition_sink_topics.iter().map(copy).collect(),
        repartition_source_topics: sent.repartition_source_topics.iter().map(internal).collect(),
        copartition_groups: copartition_groups.collect(),
    }
}

/// In the order of [`TaskRole::ALL`].
fn task_lists(request: &StreamsGroupHeartbeatRequest) -> [Option<&[TaskIds]>; 3] {
    [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks].map(Option::as_deref)
}

/// An entry without partitions counts as one task.
fn count_tasks(list: &[TaskIds]) -> usize {
    list.iter().map(|ids| ids.partitions.len().max(1)).sum()
}

fn owned_tasks(request: &StreamsGroupHeartbeatRequest) -> Result<Option<Tasks>, Failure> {
    let lists = match task_lists(request) {
        [None, None, None] => return Ok(None),
        [Some(active), Some(standby), Some(warmup)] => [active, standby, warmup],
        _ => return Err(invalid("A member must send its active, standby and warm-up tasks together.")),
    };
    check_tasks(lists.into_iter().map(count_tasks).sum(), lists.into_iter().flatten().map(|ids| &ids.subtopology_id))?;
    let entries = TaskRole::ALL.into_iter().zip(lists).flat_map(|(role, list)| list.iter().map(move |ids| (role, ids)));
    let tasks = entries.flat_map(|(role, ids)| {
        let id = copy(&ids.subtopology_id);
        ids.partitions.iter().map(move |&partition| Task { role, subtopology: Arc::clone(&id), partition })
    });
    Ok(Some(tasks.collect()))
}

fn offsets(sent: &[TaskOffset]) -> Result<Arc<[groups::TaskOffset]>, Failure> {
    check_tasks(sent.len(), sent.iter().map(|task| &task.subtopology_id))?;
    let offsets = sent.iter().map(|task| groups::TaskOffset {
        subtopology: copy(&task.subtopology_id),
        partition: task.partition,
        offset: task.offset,
    });
    Ok(offsets.collect())
}

fn check_tasks<'a>(count: usize, mut subtopology_ids: impl Iterator<Item = &'a Text>) -> Result<(), Failure> {
    if count > MAX_TASKS || subtopology_ids.any(|id| id.len() > MAX_SUBTOPOLOGY_ID_BYTES) {
        return Err(invalid(format!(
            "A member can report {MAX_TASKS} tasks, with subtopology ids of up to {MAX_SUBTOPOLOGY_ID_BYTES} bytes."
        )));
    }
    Ok(())
}

fn copy(text: &Text) -> Arc<str> {
    text.as_str().into()
}

fn pair(sent: &KeyValue) -> (Arc<str>, Arc<str>) {
    (copy(&sent.key), copy(&sent.value))
}

fn invalid(message: impl Into<Text>) -> Failure {
    Failure::new(ErrorCode::InvalidRequest, message)
}
