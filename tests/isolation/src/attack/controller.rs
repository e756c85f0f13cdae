// SPDX-License-Identifier: Apache-2.0
//! Attacks on the controller: small requests that cost it much time, and metadata that costs brokers much memory. After
//! each of them the broker has to start again.

use super::{Start, logged_in};
use crate::accounts::{Account, OWN_PREFIX};
use crate::connection::{Connection, encode};
use crate::requests::EncodedRequests;
use anyhow::{Context, Result, bail, ensure};
use odradek_wire::messages::{
    AlterConfigsResource, AlterableConfig, ConfigResourceType, CreatableTopic, CreatableTopicConfig,
    CreateTopicsRequest, DeleteTopicsRequest, IncrementalAlterConfigsRequest,
};
use odradek_wire::{ErrorCode, Text};
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::Duration;

/// Timeout of each request that builds the state.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// Connections that each have a command in the controller's queue: seconds of work together.
const CONNECTIONS: usize = 400;
/// With a copy of the longest settings each, these partitions would need more than the broker's memory.
const WIDE_PARTITIONS: i32 = 4_000;
/// Topics with the longest settings: those of a request have 3 MB, and all requests more than the broker's memory.
const TOPICS_PER_REQUEST: usize = 50;
const MAX_REQUESTS: usize = 200;
/// All requests together have 400,000 groups.
const GROUPS_PER_REQUEST: usize = 2_000;
/// A version of CreateTopics whose response does not repeat the settings.
const CREATE_VERSION: i16 = 4;
/// The last version of DeleteTopics that has only names.
const DELETE_VERSION: i16 = 5;

/// The state, and what is then repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ControllerAttack {
    /// Validations of a topic with 10,000 partitions, 50 bytes each.
    CheapCommands,
    /// Creations and deletions of a topic with many partitions, one after another.
    WideTopics,
    /// A topic with many partitions and the longest settings, and changes of another setting while its logs are created.
    SettingsTimesPartitions,
    /// Topics with the longest settings until the controller refuses them, and requests that name them all.
    FullMetadata,
    /// Configs of groups with long names until the controller refuses them, and changes of some of them.
    GroupConfigs,
}

impl ControllerAttack {
    pub(crate) const ALL: [(&str, Self); 5] = [
        ("cheap-commands", Self::CheapCommands),
        ("wide-topics", Self::WideTopics),
        ("settings-times-partitions", Self::SettingsTimesPartitions),
        ("full-metadata", Self::FullMetadata),
        ("group-configs", Self::GroupConfigs),
    ];

    /// Builds the state, and returns the requests to repeat.
    fn build(self, connection: &mut Connection) -> Result<EncodedRequests> {
        match self {
            Self::CheapCommands => {
                let topics = vec![CreatableTopic { configs: Vec::new(), ..topic(0, 10_000) }];
                let request = CreateTopicsRequest { topics, validate_only: true, ..CreateTopicsRequest::default() };
                Ok(EncodedRequests { bytes: encode(&request, CREATE_VERSION)?, count: 1 })
            }
            Self::WideTopics => {
                let wide = CreatableTopic { configs: Vec::new(), ..topic(0, WIDE_PARTITIONS) };
                let delete = DeleteTopicsRequest { topic_names: vec![wide.name.clone()], ..Default::default() };
                let create = CreateTopicsRequest { topics: vec![wide], ..CreateTopicsRequest::default() };
                let bytes = [encode(&create, CREATE_VERSION)?, encode(&delete, DELETE_VERSION)?].concat();
                Ok(EncodedRequests { bytes, count: 2 })
            }
            Self::SettingsTimesPartitions => {
                let created = create(connection, vec![topic(0, WIDE_PARTITIONS)])?;
                ensure!(!created.is_empty(), "the topic is refused");
                Ok(EncodedRequests {
                    bytes: [alter(&created, "1", false)?, alter(&created, "2", false)?].concat(),
                    count: 2,
                })
            }
            Self::FullMetadata => {
                let mut names = Vec::new();
                for _ in 0..MAX_REQUESTS {
                    let topics = (names.len()..).take(TOPICS_PER_REQUEST).map(|number| topic(number, 1));
                    let created = create(connection, topics.collect())?;
                    if created.is_empty() {
                        return Ok(EncodedRequests { bytes: alter(&names, "1", true)?, count: 1 });
                    }
                    names.extend(created);
                }
                bail!("the controller has accepted {} topics with the longest settings", names.len())
            }
            Self::GroupConfigs => {
                fill_group_configs(connection)?;
                let [one, other] = ["1", "2"].map(|interval_ms| encode(&alter_groups(0..10, interval_ms), 1));
                Ok(EncodedRequests { bytes: [one?, other?].concat(), count: 2 })
            }
        }
    }
}

/// See [`super::Attack::Controller`].
pub(super) fn build_and_repeat(sources: Vec<Ipv4Addr>, attack: ControllerAttack) -> Start {
    Box::new(move |endpoints, has_effect| {
        let mut connection = Connection::scram(Ipv4Addr::LOCALHOST, endpoints.scram, Account::Member, STEP_TIMEOUT)?;
        let requests = attack.build(&mut connection).with_context(|| format!("building the state of {attack:?}"))?;
        // Other connections would delete the topic before its logs exist.
        let connections = if attack == ControllerAttack::WideTopics { 1 } else { CONNECTIONS };
        logged_in::keep_requests_in_flight(connections, sources, Account::Member, requests)(endpoints, has_effect)
    })
}

/// A topic with the longest settings.
fn topic(number: usize, num_partitions: i32) -> CreatableTopic {
    let list = |role| CreatableTopicConfig {
        name: format!("{role}.replication.throttled.replicas").into(),
        value: Some(vec!["0:0"; 8_190].join(",").into()),
    };
    CreatableTopic {
        name: format!("{OWN_PREFIX}{number}").into(),
        num_partitions,
        replication_factor: 1,
        configs: vec![list("leader"), list("follower")],
        ..CreatableTopic::default()
    }
}

/// Returns the names of the created topics, without waiting for all of their logs. The others have exceeded a limit.
fn create(connection: &mut Connection, topics: Vec<CreatableTopic>) -> Result<Vec<Text>> {
    let request = CreateTopicsRequest { topics, timeout_ms: 0, ..CreateTopicsRequest::default() };
    let mut results = connection.call(&request, CREATE_VERSION)?.topics;
    results.retain(|topic| topic.error_code != ErrorCode::PolicyViolation.code());
    let failed = results.iter().find(|topic| topic.error_code != 0);
    ensure!(failed.is_none(), "CreateTopics: {failed:?}");
    Ok(results.into_iter().map(|topic| topic.name).collect())
}

fn fill_group_configs(connection: &mut Connection) -> Result<()> {
    for first in (0..).step_by(GROUPS_PER_REQUEST).take(MAX_REQUESTS) {
        let results = connection.call(&alter_groups(first..first + GROUPS_PER_REQUEST, "0"), 1)?.responses;
        if let Some(refused) = results.iter().find(|group| group.error_code != 0) {
            ensure!(first > 0 && refused.error_code == ErrorCode::PolicyViolation.code(), "{refused:?}");
            return Ok(());
        }
    }
    bail!("the controller has accepted the configs of {} groups", MAX_REQUESTS * GROUPS_PER_REQUEST)
}

fn alter_groups(numbers: Range<usize>, interval_ms: &'static str) -> IncrementalAlterConfigsRequest {
    let resource = |number| AlterConfigsResource {
        resource_type: ConfigResourceType::Group.into(),
        resource_name: format!("{OWN_PREFIX}{number:0240}").into(),
        configs: vec![AlterableConfig {
            name: "consumer.assignment.interval.ms".into(),
            value: Some(interval_ms.into()),
            ..AlterableConfig::default()
        }],
    };
    IncrementalAlterConfigsRequest { resources: numbers.map(resource).collect(), validate_only: false }
}

/// The frame of a request that sets `retention.ms` of the topics.
fn alter(topics: &[Text], retention_ms: &'static str, validate_only: bool) -> Result<Vec<u8>> {
    let resource = |name: &Text| AlterConfigsResource {
        // A topic (`ConfigResource.Type`).
        resource_type: 2,
        resource_name: name.clone(),
        configs: vec![AlterableConfig {
            name: "retention.ms".into(),
            value: Some(retention_ms.into()),
            ..AlterableConfig::default()
        }],
    };
    encode(&IncrementalAlterConfigsRequest { resources: topics.iter().map(resource).collect(), validate_only }, 1)
}
