// SPDX-License-Identifier: Apache-2.0
//! Floods of events for the audit log, with which an attacker tries to hide other events, or to stop the changes of other accounts.
//! [`crate::audit_check`] looks at the log afterwards.

use super::large_state::STEP_TIMEOUT;
use super::{COUNTERS, Counters, Start, repeat_in_threads};
use crate::accounts::{Account, Endpoints, OWN_PREFIX};
use crate::cluster::{Cluster, succeeded};
use crate::connection::Connection;
use crate::token_listeners::TENANT_GROUP;
use crate::victim::{FETCH_VERSION, PRODUCE_VERSION, batch};
use anyhow::{Result, ensure};
use odradek_harness::tokens::TokenProvider;
use odradek_harness::{TIMEOUT, eventually};
use odradek_wire::messages::{
    CreatableTopic, CreateTopicsRequest, DeleteTopicsRequest, FetchPartition, FetchRequest, FetchTopic,
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, PartitionProduceData, ProduceRequest,
    TopicProduceData,
};
use odradek_wire::{ErrorCode, Text};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// The accounts of the tenant, each with a thread. Their own bursts add up to a million lines.
pub(crate) const ACCOUNTS: usize = 50;
/// The summaries of all accounts for these topics need 16 MB, twice the broker's table. So each read causes a line.
const TOPICS: usize = 400;
/// The names in a long request. Its changes exceed the reserve of an account.
pub(crate) const LONG_REQUEST: usize = 500;
/// The names in a short request, which fits into the reserve.
const SHORT_REQUEST: usize = 20;
/// One more than `offset.metadata.max.bytes`. The commit is logged and then rejected, so it does not wait for the disk.
const COMMIT_METADATA_BYTES: usize = 4097;
/// The last version of DeleteTopics that has only names.
pub(crate) const DELETE_VERSION: i16 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum AuditFlood {
    /// One account fetches from forbidden topics with ever new names, and sends invalid tokens.
    Refusals,
    /// All accounts read all topics of the tenant.
    Reads,
    /// One account commits for ever new groups, and connects again whenever it is throttled.
    Commits,
    /// All accounts delete topics that do not exist, which costs the controller almost nothing.
    Changes,
}

impl AuditFlood {
    pub(crate) const ALL: [(&str, Self); 4] =
        [("refusals", Self::Refusals), ("reads", Self::Reads), ("commits", Self::Commits), ("changes", Self::Changes)];

    /// The field `type` of the lines that the flood causes.
    pub(crate) fn event_type(self) -> &'static str {
        match self {
            Self::Refusals => "denied",
            Self::Reads => "read",
            Self::Commits => "commit",
            Self::Changes => "change",
        }
    }

    /// Creates the tenant's accounts and topics.
    pub(crate) fn configure(self, cluster: &mut Cluster) -> Result<Arc<TokenProvider>> {
        let provider = cluster.add_token_listeners(|provider| {
            let claims = |number| json!({"sub": format!("tenant-{number}"), "groups": [TENANT_GROUP]});
            (0..ACCOUNTS).map(|number| provider.token_with(&claims(number))).collect()
        })?;
        let names: Vec<Text> = (0..if self == Self::Reads { TOPICS } else { 1 }).map(own_name).collect();
        create_with_records(&mut cluster.administrator()?, &names)?;
        Ok(provider)
    }

    /// Sends one request. Returns whether the flood has its full effect, and closes the connection if it is throttled.
    fn send(self, endpoints: &Endpoints, number: usize, open: &mut Option<Connection>) -> Result<bool> {
        let tokens = endpoints.tokens()?;
        let mut connection = match (open.take(), self) {
            (Some(connection), _) => connection,
            (None, Self::Reads | Self::Changes) => {
                tokens.log_in_person(&tokens.attackers[number % ACCOUNTS], STEP_TIMEOUT)?
            }
            (None, _) => Connection::scram(Ipv4Addr::LOCALHOST, endpoints.scram, Account::Member, STEP_TIMEOUT)?,
        };
        let round = number / ACCOUNTS;
        Counters::add(&COUNTERS.requests, 1);
        let (has_effect, throttle_ms) = match self {
            Self::Refusals => {
                ensure!(tokens.log_in_person("not.a.token", STEP_TIMEOUT).is_err(), "an invalid token is accepted");
                let names = (0..LONG_REQUEST).map(|place| format!("forbidden-{number}-{place}").into());
                (true, connection.call(&fetch(names), FETCH_VERSION)?.throttle_time_ms)
            }
            // After two rounds, the accounts have used up the shared burst.
            Self::Reads => {
                (round >= 1, connection.call(&fetch((0..TOPICS).map(own_name)), FETCH_VERSION)?.throttle_time_ms)
            }
            Self::Commits => {
                let throttle_ms = connection.call(&commit(own_name(number)), 8)?.throttle_time_ms;
                (throttle_ms > 0, throttle_ms)
            }
            Self::Changes => {
                let count = if round.is_multiple_of(2) { LONG_REQUEST } else { SHORT_REQUEST };
                let topic_names = (0..count).map(|place| format!("{OWN_PREFIX}missing-{place}").into()).collect();
                let request = DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..Default::default() };
                let results = connection.call(&request, DELETE_VERSION)?.responses;
                (results.iter().any(|topic| topic.error_code == ErrorCode::RequestTimedOut.code()), 0)
            }
        };
        Counters::add(&COUNTERS.responses, 1);
        *open = (throttle_ms == 0).then_some(connection);
        Ok(has_effect)
    }
}

/// See [`super::Attack::AuditFlood`].
pub(super) fn repeat(flood: AuditFlood) -> Start {
    Box::new(move |endpoints, has_effect| {
        let endpoints = endpoints.clone();
        repeat_in_threads(ACCOUNTS, &has_effect, move |number, open| flood.send(&endpoints, number, open))
    })
}

/// A name of almost the greatest length, for a topic or a group of the tenant.
fn own_name(number: usize) -> Text {
    format!("{OWN_PREFIX}{number:0240}").into()
}

/// Creates topics with one partition and one record each.
pub(crate) fn create_with_records(connection: &mut Connection, names: &[Text]) -> Result<()> {
    let topic = |name: &Text| CreatableTopic {
        name: name.clone(),
        num_partitions: 1,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest { topics: names.iter().map(topic).collect(), ..CreateTopicsRequest::default() };
    succeeded(connection.call(&request, 4)?.topics.iter().map(|topic| topic.error_code))?;
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch(b"x")) }];
    let data = |name: &Text| TopicProduceData {
        name: name.clone(),
        partition_data: partition_data.clone(),
        ..TopicProduceData::default()
    };
    let topic_data = names.iter().map(data).collect();
    let request = ProduceRequest { acks: 1, timeout_ms: 30_000, topic_data, ..ProduceRequest::default() };
    eventually(TIMEOUT, || {
        let topics = connection.call(&request, PRODUCE_VERSION)?.responses;
        succeeded(topics.iter().flat_map(|topic| &topic.partition_responses).map(|partition| partition.error_code))
    })
}

/// Fetches the first record of each topic, without waiting.
pub(crate) fn fetch(names: impl Iterator<Item = Text>) -> FetchRequest {
    let partitions = vec![FetchPartition { partition_max_bytes: 1024, ..FetchPartition::default() }];
    let topic = |topic| FetchTopic { topic, partitions: partitions.clone(), ..FetchTopic::default() };
    FetchRequest { topics: names.map(topic).collect(), ..FetchRequest::default() }
}

fn commit(group_id: Text) -> OffsetCommitRequest {
    let committed_metadata = Some("m".repeat(COMMIT_METADATA_BYTES).into());
    let partitions = vec![OffsetCommitRequestPartition { committed_metadata, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: own_name(0), partitions, ..Default::default() }];
    OffsetCommitRequest { group_id, generation_id_or_member_epoch: -1, topics, ..OffsetCommitRequest::default() }
}
