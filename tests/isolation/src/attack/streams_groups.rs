// SPDX-License-Identifier: Apache-2.0
//! Attacks of valid members of streams groups (KIP-1071), in the same journal as the victim's group.

use super::consumer_groups::{NEW_MEMBERS, STAYING_MEMBERS, VERSION, in_turn};
use super::large_state::{STEP_TIMEOUT, group_name, group_names};
use super::{Start, logged_in};
use crate::accounts::{Account, OWN_PREFIX, PUBLIC_TOPIC};
use crate::connection::{Connection, encode};
use crate::requests::{EncodedRequests, streams_join};
use anyhow::{Context, Result, ensure};
use odradek_harness::eventually;
use odradek_wire::Text;
use odradek_wire::messages::{
    ConfigResourceType, DeleteGroupsRequest, DescribedStreamsGroup, StreamsEndpoint, StreamsGroupDescribeRequest,
    StreamsGroupHeartbeatRequest as Heartbeat, StreamsGroupHeartbeatResponse, StreamsStatusCode, StreamsSubtopology,
    StreamsTopicInfo, TaskOffset,
};
use odradek_wire::requests::alter_settings;
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;

/// The limits of a topology.
const MAX_TOPICS: usize = 4_000;
const MAX_TASKS: i32 = 20_000;
/// Each has two standbys, and needs two partitions on the broker.
const LARGE_GROUP_TASKS: i32 = 1_000;
/// Offsets, and as many end offsets, of one member. All connections together reach the limit of a group.
const TASK_OFFSETS: i32 = 3 * MAX_TASKS / logged_in::CONNECTIONS as i32;

/// What each connection repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum StreamsGroupAttack {
    /// A member joins and leaves a large group.
    JoinsAndLeaves,
    /// Members join and never leave.
    NewMembers,
    /// A member joins again with the largest topology.
    LargeTopologies,
    /// A group with the largest topology is created and deleted.
    NewTopologies,
    /// Joins that need a repartition topic with the most partitions that a topology may have, and with far more.
    LargeRepartitions,
    /// Joins that need thousands of changelogs.
    ManyInternalTopics,
    /// Short heartbeats of a group that needs thousands of changelogs, which the controller refuses.
    RefusedInternalTopics,
    /// Short heartbeats whose responses have all endpoints of a large group.
    WrongEndpointEpochs,
    /// The same, but the responses are not read.
    UnreadEndpoints,
    /// A member of a large group reports the offsets of very many tasks.
    TaskOffsets,
    /// Requests for a large group with the most task offsets.
    Descriptions,
    /// The same, but the responses are not read.
    UnreadDescriptions,
}

impl StreamsGroupAttack {
    pub(crate) const ALL: [(&str, Self); 12] = [
        ("joins-and-leaves", Self::JoinsAndLeaves),
        ("new-members", Self::NewMembers),
        ("large-topologies", Self::LargeTopologies),
        ("new-topologies", Self::NewTopologies),
        ("large-repartitions", Self::LargeRepartitions),
        ("many-internal-topics", Self::ManyInternalTopics),
        ("refused-internal-topics", Self::RefusedInternalTopics),
        ("wrong-endpoint-epochs", Self::WrongEndpointEpochs),
        ("unread-endpoints", Self::UnreadEndpoints),
        ("task-offsets", Self::TaskOffsets),
        ("descriptions", Self::Descriptions),
        ("unread-descriptions", Self::UnreadDescriptions),
    ];

    /// Builds the state, and returns the requests that each connection repeats.
    fn build(self, connection: &mut Connection) -> Result<Vec<EncodedRequests>> {
        use StreamsStatusCode::{MissingInternalTopics, MissingSourceTopics};
        match self {
            Self::JoinsAndLeaves => in_large_group(connection, |_, member| {
                in_turn([leave(&member), large_group_join(&member.group_id, &member.member_id)])
            }),
            Self::NewMembers => in_own_groups(|group| {
                let reader = StreamsSubtopology { source_topics: vec![PUBLIC_TOPIC.into()], ..Default::default() };
                let join = streams_join(group, vec![reader]);
                accepted(connection, &mut join.clone())?;
                in_turn((0..NEW_MEMBERS).map(|id| Heartbeat { member_id: id.to_string().into(), ..join.clone() }))
            }),
            Self::LargeTopologies => in_own_groups(|group| {
                let join = streams_join(group, longest_chain());
                joined_with_status(connection, &join, MissingSourceTopics)?;
                in_turn([join])
            }),
            Self::NewTopologies => in_own_groups(|group| {
                let join = streams_join(group.clone(), longest_chain());
                joined_with_status(connection, &join, MissingSourceTopics)?;
                let delete = encode(&DeleteGroupsRequest { groups_names: vec![group] }, 2)?;
                Ok(EncodedRequests {
                    bytes: [encode(&leave(&join), VERSION)?, delete, encode(&join, VERSION)?].concat(),
                    count: 3,
                })
            }),
            Self::LargeRepartitions => in_own_groups(|group| {
                let joins = [MAX_TASKS, i32::MAX].map(|tasks| stateful_join(&group, tasks, 0, 1));
                joined_with_status(connection, &joins[0], MissingInternalTopics)?;
                in_turn(joins)
            }),
            Self::ManyInternalTopics => in_own_groups(|group| {
                let join = stateful_join(&group, 1, MAX_TOPICS - 1, 1);
                joined_with_status(connection, &join, MissingInternalTopics)?;
                in_turn([join])
            }),
            Self::RefusedInternalTopics => in_own_groups(|group| {
                let join = stateful_join(&group, 1, MAX_TOPICS - 1, i16::MAX);
                in_turn([joined_with_status(connection, &join, MissingInternalTopics)?])
            }),
            Self::WrongEndpointEpochs | Self::UnreadEndpoints => {
                in_large_group(connection, |connection, mut member| {
                    member.endpoint_information_epoch ^= 1;
                    let endpoints = accepted(connection, &mut member.clone())?.partitions_by_user_endpoint;
                    ensure!(endpoints.is_some_and(|all| all.len() == STAYING_MEMBERS), "the response lacks endpoints");
                    in_turn([member])
                })
            }
            Self::TaskOffsets => {
                in_large_group(connection, |connection, member| in_turn([report_offsets(connection, member)?]))
            }
            Self::Descriptions | Self::UnreadDescriptions => in_large_group(connection, |connection, member| {
                let group_ids = vec![report_offsets(connection, member)?.group_id; 100];
                in_turn([StreamsGroupDescribeRequest { group_ids, ..Default::default() }])
            }),
        }
    }
}

/// See [`super::Attack::StreamsGroups`].
pub(super) fn build_and_repeat(sources: Vec<Ipv4Addr>, attack: StreamsGroupAttack) -> Start {
    Box::new(move |endpoints, has_effect| {
        let account = Account::Member;
        let mut connection = Connection::scram(Ipv4Addr::LOCALHOST, endpoints.scram, account, STEP_TIMEOUT)?;
        let requests = attack.build(&mut connection).with_context(|| format!("building the state of {attack:?}"))?;
        let start = if matches!(attack, StreamsGroupAttack::UnreadEndpoints | StreamsGroupAttack::UnreadDescriptions) {
            logged_in::leave_responses_unread(sources, account, requests)
        } else {
            logged_in::send_requests(sources, account, requests)
        };
        start(endpoints, has_effect)
    })
}

fn in_own_groups(requests: impl FnMut(Text) -> Result<EncodedRequests>) -> Result<Vec<EncodedRequests>> {
    group_names(0).take(logged_in::CONNECTIONS).map(requests).collect()
}

/// Builds one stable group. For each connection, `requests` gets the next heartbeat of another member.
fn in_large_group(
    connection: &mut Connection,
    requests: impl Fn(&mut Connection, Heartbeat) -> Result<EncodedRequests>,
) -> Result<Vec<EncodedRequests>> {
    let group = group_name(0);
    set_config(connection, &group, "streams.num.standby.replicas", "2")?;
    let mut members: Vec<_> = (0..STAYING_MEMBERS).map(|id| large_group_join(&group, &id.to_string())).collect();
    eventually(STEP_TIMEOUT, || {
        // Read first, so that each member then gets the last endpoint epoch.
        let DescribedStreamsGroup { group_state, error_message, .. } = describe(connection, &group)?;
        members.iter_mut().try_for_each(|member| accepted(connection, member).map(drop))?;
        ensure!(group_state == "Stable", "the group is {group_state}: {error_message:?}");
        Ok(())
    })?;
    ensure!(members[0].standby_tasks.as_ref().is_some_and(|tasks| !tasks.is_empty()), "a member has no standby task");
    set_config(connection, &group, "streams.assignment.interval.ms", "0")?;
    members.into_iter().take(logged_in::CONNECTIONS).map(|member| requests(connection, member)).collect()
}

fn large_group_join(group: &Text, id: &str) -> Heartbeat {
    Heartbeat {
        member_id: id.into(),
        process_id: Some(id.into()),
        user_endpoint: Some(StreamsEndpoint { host: format!("{id:h<1024}").into(), port: 80 }),
        ..stateful_join(group, LARGE_GROUP_TASKS, 1, 1)
    }
}

/// One subtopology that reads a repartition topic.
fn stateful_join(group: &Text, tasks: i32, changelogs: usize, replication_factor: i16) -> Heartbeat {
    let topic = |number| StreamsTopicInfo { replication_factor, ..internal_topic(group, number) };
    let subtopology = StreamsSubtopology {
        repartition_source_topics: vec![StreamsTopicInfo { partitions: tasks, ..topic(0) }],
        state_changelog_topics: (1..=changelogs).map(topic).collect(),
        ..Default::default()
    };
    streams_join(group.clone(), vec![subtopology])
}

/// Each subtopology writes the input of the next. The first input is missing, so the broker creates no topic.
fn longest_chain() -> Vec<StreamsSubtopology> {
    let link = |number: usize| StreamsSubtopology {
        subtopology_id: number.to_string().into(),
        source_topics: Vec::from_iter((number == 0).then(|| OWN_PREFIX.into())),
        repartition_source_topics: Vec::from_iter((number > 0).then(|| internal_topic(OWN_PREFIX, number))),
        repartition_sink_topics: vec![internal_topic(OWN_PREFIX, number + 1).name],
        ..Default::default()
    };
    (0..MAX_TOPICS / 2).map(link).collect()
}

/// With the most topics, names of this length nearly reach the limit of a topology's bytes.
fn internal_topic(prefix: &str, number: usize) -> StreamsTopicInfo {
    StreamsTopicInfo { name: format!("{prefix}-{number:0230}").into(), ..Default::default() }
}

fn leave(member: &Heartbeat) -> Heartbeat {
    Heartbeat { member_epoch: -1, topology: None, ..member.clone() }
}

/// Sends a heartbeat, and turns it into the member's next one. An attack whose requests are invalid would show nothing.
fn accepted(connection: &mut Connection, member: &mut Heartbeat) -> Result<StreamsGroupHeartbeatResponse> {
    let response = connection.call(&*member, VERSION)?;
    ensure!(response.error_code == 0, "{response:?}");
    (member.member_epoch, member.topology, member.user_endpoint) = (response.member_epoch, None, None);
    member.endpoint_information_epoch = response.endpoint_information_epoch;
    if response.active_tasks.is_some() {
        (member.active_tasks, member.standby_tasks) = (response.active_tasks.clone(), response.standby_tasks.clone());
    }
    Ok(response)
}

/// Returns the member's next heartbeat. The coordinator may ask for retries while it throttles the journal.
fn joined_with_status(connection: &mut Connection, join: &Heartbeat, code: StreamsStatusCode) -> Result<Heartbeat> {
    let mut member = join.clone();
    let statuses = eventually(STEP_TIMEOUT, || accepted(connection, &mut member))?.status;
    ensure!(statuses.iter().flatten().any(|status| status.status_code == i8::from(code)), "{statuses:?}");
    Ok(member)
}

/// Returns the heartbeat with the offsets.
fn report_offsets(connection: &mut Connection, mut member: Heartbeat) -> Result<Heartbeat> {
    let offset = |partition| TaskOffset { subtopology_id: format!("{partition:064}").into(), partition, offset: 1 };
    member.task_offsets = Some((0..TASK_OFFSETS).map(offset).collect());
    member.task_end_offsets.clone_from(&member.task_offsets);
    accepted(connection, &mut member)?;
    let described = describe(connection, &member.group_id)?;
    let is_stored =
        described.members.iter().any(|one| one.member_id == member.member_id && !one.task_offsets.is_empty());
    ensure!(is_stored, "the offsets of member {} are not described: {:?}", member.member_id, described.error_message);
    Ok(member)
}

fn describe(connection: &mut Connection, group: &Text) -> Result<DescribedStreamsGroup> {
    let request = StreamsGroupDescribeRequest { group_ids: vec![group.clone()], ..Default::default() };
    connection.call(&request, VERSION)?.groups.pop().context("the response has no group")
}

fn set_config(connection: &mut Connection, group: &Text, name: &str, value: &str) -> Result<()> {
    let response = connection.call(&alter_settings(ConfigResourceType::Group, group, [(name, Some(value))]), 1)?;
    ensure!(response.responses.iter().all(|result| result.error_code == 0), "{response:?}");
    Ok(())
}
