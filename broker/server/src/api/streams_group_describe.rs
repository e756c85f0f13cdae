// SPDX-License-Identifier: Apache-2.0
//! StreamsGroupDescribe (89): the topology, members and tasks of streams groups that this broker coordinates.
use std::sync::Arc;

use odradek_groups::{
    self as groups, GroupType, InternalTopic, ModernState, StreamsGroupDescription, StreamsMemberDescription,
    Subtopology, Tasks,
};
use odradek_wire::Text;
use odradek_wire::messages::{
    DescribedStreamsGroup, DescribedStreamsMember, DescribedSubtopology, DescribedTasks, DescribedTopology, KeyValue,
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsTopicInfo, TaskOffset, TopologyDescriptionStatus,
};

use super::modern_groups::{Failure, authorize_topics, authorized_operations, describe_groups, refuse_groups};
use super::streams_fields::{task_lists, user_endpoint};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for StreamsGroupDescribeRequest {
    /// The handler checks the topics.
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<StreamsGroupDescribeResponse> {
        Authorization::without(refuse_groups(&mut self.group_ids, access, failed), |response| &mut response.groups)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: StreamsGroupDescribeRequest,
) -> HandlerOutcome<StreamsGroupDescribeResponse> {
    use TopologyDescriptionStatus::{NotRequested, NotStored};
    let description_status = if request.include_topology_description { NotStored } else { NotRequested };
    let groups = describe_groups(broker, GroupType::Streams, &request.group_ids, failed, |id| {
        let group = broker.groups.coordinators.describe_streams_group(id)?;
        authorize_topics(&context.access, topics(&group))?;
        Ok(DescribedStreamsGroup {
            error_message: blocked_by(broker, id, &group),
            group_id: id.clone(),
            group_state: group.state.name().into(),
            group_epoch: group.group_epoch,
            assignment_epoch: group.assignment_epoch,
            topology: Some(topology(&group)),
            members: group.members().map(member).collect(),
            authorized_operations: authorized_operations(&context.access, id, request.include_authorized_operations),
            topology_description_status: description_status.into(),
            assignor_name: Some(group.assignor.into()),
            ..DescribedStreamsGroup::default()
        })
    });
    HandlerOutcome::ready(StreamsGroupDescribeResponse { groups, throttle_time_ms: 0 })
}

fn topics(group: &StreamsGroupDescription) -> impl Iterator<Item = &Arc<str>> {
    group.topology.subtopologies().iter().flat_map(Subtopology::topics)
}

/// The coordinator's reason, and why a topic that the group waits for was not created.
fn blocked_by(broker: &Broker, id: &str, group: &StreamsGroupDescription) -> Option<Text> {
    let reason = group.blocked_by.as_deref()?;
    let error = broker.groups.streams_creations.last_error(id).filter(|error| {
        group.state == ModernState::NotReady
            && broker.image().topic(&error.topic).is_none()
            && topics(group).any(|topic| *topic == error.topic)
    });
    Some(error.map_or_else(|| reason.into(), |error| format!("{reason}; {error}").into()))
}

fn topology(group: &StreamsGroupDescription) -> DescribedTopology {
    let names = |names: &[Arc<str>]| names.iter().map(|name| (**name).into()).collect();
    let internal = |topic: &InternalTopic| StreamsTopicInfo {
        name: (*topic.name).into(),
        partitions: group.partitions_of(topic),
        replication_factor: topic.replication_factor,
        topic_configs: key_values(&topic.configs),
    };
    let subtopologies = group.topology.subtopologies().iter().map(|subtopology| DescribedSubtopology {
        subtopology_id: (*subtopology.id).into(),
        source_topics: names(&subtopology.source_topics),
        repartition_sink_topics: names(&subtopology.repartition_sink_topics),
        state_changelog_topics: subtopology.changelog_topics.iter().map(internal).collect(),
        repartition_source_topics: subtopology.repartition_source_topics.iter().map(internal).collect(),
    });
    DescribedTopology { epoch: group.topology.epoch(), subtopologies: Some(subtopologies.collect()) }
}

fn member(member: StreamsMemberDescription<'_>) -> DescribedStreamsMember {
    let offset = |task: &groups::TaskOffset| TaskOffset {
        subtopology_id: (*task.subtopology).into(),
        partition: task.partition,
        offset: task.offset,
    };
    DescribedStreamsMember {
        member_id: member.member_id.into(),
        member_epoch: member.member_epoch,
        instance_id: member.instance_id.map(Into::into),
        rack_id: member.rack_id.map(Into::into),
        client_id: member.client_id.into(),
        client_host: member.client_host.into(),
        topology_epoch: member.topology_epoch,
        process_id: member.process_id.into(),
        user_endpoint: member.endpoint.map(user_endpoint),
        client_tags: key_values(member.client_tags),
        task_offsets: member.task_offsets.iter().map(offset).collect(),
        task_end_offsets: member.task_end_offsets.iter().map(offset).collect(),
        assignment: tasks(&member.assignment),
        target_assignment: tasks(&member.target),
        is_classic: false,
    }
}

fn tasks(tasks: &Tasks) -> DescribedTasks {
    let [active_tasks, standby_tasks, warmup_tasks] = task_lists(tasks);
    DescribedTasks { active_tasks, standby_tasks, warmup_tasks }
}

fn key_values(pairs: &[(Arc<str>, Arc<str>)]) -> Vec<KeyValue> {
    pairs.iter().map(|(key, value)| KeyValue { key: (**key).into(), value: (**value).into() }).collect()
}

fn failed(group_id: Text, Failure { error_code, error_message }: Failure) -> DescribedStreamsGroup {
    DescribedStreamsGroup { error_code, error_message, group_id, ..DescribedStreamsGroup::default() }
}
