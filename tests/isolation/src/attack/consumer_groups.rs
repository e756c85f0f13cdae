// SPDX-License-Identifier: Apache-2.0
//! Attacks of valid members of consumer groups (KIP-848), in the same journal as the victim's group.

use super::large_state::{STEP_TIMEOUT, create_topics, group_names, repeated};
use super::{Start, logged_in};
use crate::accounts::{Account, OWN_PREFIX, PUBLIC_TOPIC};
use crate::connection::{Connection, encode};
use crate::requests::EncodedRequests;
use anyhow::{Context, Result, ensure};
use odradek_wire::messages::{
    ConfigResourceType, ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest as Heartbeat,
    ConsumerGroupHeartbeatResponse, DescribeConfigsRequest, DescribeConfigsResource,
};
use odradek_wire::{Request, Text};
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;

/// Of all requests for consumer and streams groups.
pub(super) const VERSION: i16 = 1;
/// The most that a member may subscribe to.
const SUBSCRIBED_NAMES: usize = 10_000;
/// Members that stay while others join and leave.
pub(super) const STAYING_MEMBERS: usize = 200;
/// New members of each connection: more than a broker accepts during an attack.
pub(super) const NEW_MEMBERS: usize = 20_000;
/// Nearly all that a request may have.
const OWNED_PARTITIONS: i32 = 240_000;
/// Their configs exceed the largest response.
const DESCRIBED_GROUPS: usize = 80_000;

/// What each connection repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ConsumerGroupAttack {
    /// A member joins and leaves a large group.
    JoinsAndLeaves,
    /// Members join and never leave.
    NewMembers,
    /// A member changes between regexes that are slow to match against long topic names.
    SlowPatterns,
    /// Joins with short regexes that exceed a limit only while they are compiled.
    RefusedPatterns,
    /// A member changes between two of the largest subscriptions.
    LargeSubscriptions,
    /// A member with the largest subscription changes its rack, which is in the same record.
    SmallChanges,
    /// A member claims to own very many partitions.
    OwnedPartitions,
    /// Requests for a group with the largest subscription, whose responses are not read.
    UnreadDescriptions,
    /// Requests for the configs of many groups, with their descriptions.
    DescribedConfigs,
}

impl ConsumerGroupAttack {
    pub(crate) const ALL: [(&str, Self); 9] = [
        ("joins-and-leaves", Self::JoinsAndLeaves),
        ("new-members", Self::NewMembers),
        ("slow-patterns", Self::SlowPatterns),
        ("refused-patterns", Self::RefusedPatterns),
        ("large-subscriptions", Self::LargeSubscriptions),
        ("small-changes", Self::SmallChanges),
        ("owned-partitions", Self::OwnedPartitions),
        ("unread-descriptions", Self::UnreadDescriptions),
        ("described-configs", Self::DescribedConfigs),
    ];

    /// Builds the state of one group, and returns the requests to repeat.
    fn build(self, connection: &mut Connection, group_id: Text) -> Result<EncodedRequests> {
        let member = Heartbeat { group_id: group_id.clone(), member_id: "member".into(), ..Heartbeat::default() };
        let join = Heartbeat {
            rebalance_timeout_ms: 300_000,
            subscribed_topic_names: Some(vec![PUBLIC_TOPIC.into()]),
            topic_partitions: Some(Vec::new()),
            ..member.clone()
        };
        let numbered = |number: usize| Heartbeat { member_id: number.to_string().into(), ..join.clone() };
        let with_regex = |regex: &str| Heartbeat { subscribed_topic_regex: Some(regex.into()), ..join.clone() };
        let with_names = |first: usize| {
            let names = (first..).take(SUBSCRIBED_NAMES).map(|number| format!("{OWN_PREFIX}{number:0100}").into());
            Heartbeat { subscribed_topic_names: Some(names.collect()), ..join.clone() }
        };
        match self {
            Self::JoinsAndLeaves => {
                (0..STAYING_MEMBERS).try_for_each(|number| accepted(connection, &numbered(number)).map(drop))?;
                in_turn([join, Heartbeat { member_epoch: -1, ..member }])
            }
            Self::NewMembers => {
                accepted(connection, &join)?;
                in_turn((0..NEW_MEMBERS).map(numbered))
            }
            Self::SlowPatterns => {
                let changes = ["(.*0?){900}", "(.*1?){900}"].map(with_regex);
                accepted(connection, &changes[1])?;
                in_turn(changes)
            }
            Self::RefusedPatterns => in_turn([with_regex("(.{999}){999}")]),
            Self::LargeSubscriptions => {
                accepted(connection, &with_names(0))?;
                in_turn([SUBSCRIBED_NAMES, 0].map(with_names))
            }
            Self::SmallChanges => {
                let member_epoch = accepted(connection, &with_names(0))?.member_epoch;
                let changes = ["a", "b"].map(|rack| Heartbeat {
                    member_epoch,
                    rack_id: Some(rack.into()),
                    topic_partitions: Some(Vec::new()),
                    ..member.clone()
                });
                in_turn(changes)
            }
            Self::OwnedPartitions => {
                let joined = accepted(connection, &join)?;
                let mut owned = joined.assignment.unwrap_or_default().topic_partitions;
                // A prime factor shuffles them.
                let shuffled = (0..OWNED_PARTITIONS).map(|index| index * 7_919 % OWNED_PARTITIONS);
                owned.first_mut().context("the member has no partitions")?.partitions = shuffled.collect();
                let claim = Heartbeat { member_epoch: joined.member_epoch, topic_partitions: Some(owned), ..member };
                accepted(connection, &claim)?;
                in_turn([claim])
            }
            Self::UnreadDescriptions => {
                accepted(connection, &with_names(0))?;
                repeated(
                    &ConsumerGroupDescribeRequest { group_ids: vec![group_id; 100], ..Default::default() },
                    VERSION,
                )
            }
            Self::DescribedConfigs => {
                let resources = (0..DESCRIBED_GROUPS).map(|number| DescribeConfigsResource {
                    resource_type: ConfigResourceType::Group.into(),
                    resource_name: format!("{OWN_PREFIX}{number}").into(),
                    configuration_keys: None,
                });
                repeated(
                    &DescribeConfigsRequest {
                        resources: resources.collect(),
                        include_synonyms: true,
                        include_documentation: true,
                    },
                    4,
                )
            }
        }
    }
}

/// See [`super::Attack::ConsumerGroups`].
pub(super) fn build_and_repeat(sources: Vec<Ipv4Addr>, attack: ConsumerGroupAttack) -> Start {
    Box::new(move |endpoints, has_effect| {
        let account = Account::Member;
        let mut connection = Connection::scram(Ipv4Addr::LOCALHOST, endpoints.scram, account, STEP_TIMEOUT)?;
        if attack == ConsumerGroupAttack::SlowPatterns {
            create_topics(&mut connection)?;
        }
        let requests = group_names(0).take(logged_in::CONNECTIONS).map(|group| attack.build(&mut connection, group));
        let requests = requests.collect::<Result<_>>().with_context(|| format!("building the state of {attack:?}"))?;
        let start = if attack == ConsumerGroupAttack::UnreadDescriptions {
            logged_in::leave_responses_unread(sources, account, requests)
        } else {
            logged_in::send_requests(sources, account, requests)
        };
        start(endpoints, has_effect)
    })
}

/// An attack whose requests are invalid would show nothing.
fn accepted(connection: &mut Connection, request: &Heartbeat) -> Result<ConsumerGroupHeartbeatResponse> {
    let response = connection.call(request, VERSION)?;
    ensure!(response.error_code == 0, "{response:?}");
    Ok(response)
}

pub(super) fn in_turn<R: Request>(requests: impl IntoIterator<Item = R>) -> Result<EncodedRequests> {
    let frames = requests.into_iter().map(|request| encode(&request, VERSION)).collect::<Result<Vec<_>>>()?;
    Ok(EncodedRequests { bytes: frames.concat(), count: frames.len() })
}
