// SPDX-License-Identifier: Apache-2.0
//! Creates state that stays on the broker after its client has left. An attacker does that until it is rejected, and the
//! victim must then still be able to create some.

use crate::connection::Connection;
use crate::victim::{FETCH_VERSION, PRODUCE_VERSION, now_ms};
use anyhow::{Result, bail};
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_wire::messages::{
    AlterConfigsResource, AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic, AlterableConfig, ConfigResourceType, ConsumerGroupHeartbeatRequest,
    FetchPartition, FetchRequest, FetchTopic, IncrementalAlterConfigsRequest, InitProducerIdRequest,
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, PartitionProduceData, ProduceRequest,
    TopicProduceData,
};
use odradek_wire::{ErrorCode, Text};
use serde::{Deserialize, Serialize};

/// The attacker's topic.
pub(crate) const STATE_TOPIC: &str = "own-state";
/// Its number of partitions, which is also the largest size for [`StoredState::add`].
pub(crate) const MAX_SIZE: i32 = 50;
/// Far above the ids that the broker assigns.
const FIRST_PRODUCER_ID: i64 = 1 << 40;

/// A kind of state with a limit that all clients share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum StoredState {
    Offsets,
    Members,
    SharePartitions,
    TransactionalIds,
    GroupSettings,
    Producers,
    FetchSessions,
}

impl StoredState {
    pub(crate) const ALL: [(&str, Self); 7] = [
        ("offsets", Self::Offsets),
        ("members", Self::Members),
        ("share-partitions", Self::SharePartitions),
        ("transactional-ids", Self::TransactionalIds),
        ("group-settings", Self::GroupSettings),
        ("producers", Self::Producers),
        ("fetch-sessions", Self::FetchSessions),
    ];

    /// Whether the state is certain to be charged to its account after a restart. Members may have expired by then.
    pub(crate) fn outlasts_restart(self) -> bool {
        !matches!(self, Self::Members | Self::Producers | Self::FetchSessions)
    }

    /// Creates an item whose name consists of `topic` and `number`, and whose memory grows with `size`. Returns false if a
    /// limit rejects it. Other errors are retried for some time.
    pub(crate) fn add(self, connection: &mut Connection, topic: &str, number: i64, size: i32) -> Result<bool> {
        let padding = match self {
            Self::Offsets | Self::TransactionalIds => 600,
            Self::SharePartitions => 9,
            _ => 0,
        };
        let name = Text::from(format!("{topic}-{self:?}-{number}-{}", "x".repeat(padding * (size as usize - 1))));
        connection.with_coordinator(&name, self == Self::TransactionalIds, |connection| {
            match self.send(connection, name.clone(), topic, number, size)?.into_iter().find(|code| *code != 0) {
                None => Ok(true),
                Some(code) if code == ErrorCode::PolicyViolation.code() => Ok(false),
                Some(code) => bail!("{self:?}: error {code}"),
            }
        })
    }

    /// Returns the error codes of the response.
    fn send(self, connection: &mut Connection, name: Text, topic: &str, number: i64, size: i32) -> Result<Vec<i16>> {
        Ok(match self {
            Self::Offsets => {
                let partitions = vec![OffsetCommitRequestPartition::default()];
                let topics = vec![OffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() }];
                let request = OffsetCommitRequest {
                    group_id: name,
                    generation_id_or_member_epoch: -1,
                    topics,
                    ..Default::default()
                };
                let topics = connection.call(&request, 8)?.topics;
                topics.iter().flat_map(|topic| &topic.partitions).map(|answer| answer.error_code).collect()
            }
            Self::Members => {
                let request = ConsumerGroupHeartbeatRequest {
                    group_id: name,
                    member_id: "member".into(),
                    rebalance_timeout_ms: 60_000,
                    subscribed_topic_names: Some((0..size * size).map(|n| format!("{topic}{n:0200}").into()).collect()),
                    topic_partitions: Some(Vec::new()),
                    ..Default::default()
                };
                vec![connection.call(&request, 1)?.error_code]
            }
            Self::SharePartitions => {
                let partition =
                    |partition_index| AlterShareGroupOffsetsRequestPartition { partition_index, start_offset: 0 };
                let partitions = (0..size).map(partition).collect();
                let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: topic.into(), partitions }];
                vec![connection.call(&AlterShareGroupOffsetsRequest { group_id: name, topics }, 0)?.error_code]
            }
            Self::TransactionalIds => {
                let request = InitProducerIdRequest {
                    transactional_id: Some(name),
                    transaction_timeout_ms: 60_000,
                    ..Default::default()
                };
                vec![connection.call(&request, 2)?.error_code]
            }
            Self::GroupSettings => {
                let (setting, value) = ("share.auto.offset.reset".into(), Some("earliest".into()));
                let configs = vec![AlterableConfig { name: setting, value, ..Default::default() }];
                let resources = (0..size).map(|index| AlterConfigsResource {
                    resource_type: ConfigResourceType::Group.into(),
                    resource_name: format!("{name}{index}").into(),
                    configs: configs.clone(),
                });
                let request = IncrementalAlterConfigsRequest { resources: resources.collect(), validate_only: false };
                connection.call(&request, 1)?.responses.iter().map(|answer| answer.error_code).collect()
            }
            Self::Producers => produce_as(connection, FIRST_PRODUCER_ID + number, topic, size)?,
            Self::FetchSessions => {
                let partitions = vec![FetchPartition::default()];
                let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
                let request = FetchRequest { session_epoch: 0, topics, ..Default::default() };
                let response = connection.call(&request, FETCH_VERSION)?;
                // A consumer without a session gets no error.
                vec![response.error_code, if response.session_id == 0 { ErrorCode::PolicyViolation.code() } else { 0 }]
            }
        })
    }
}

/// Writes the first batch of a producer to each partition, and returns the error codes.
fn produce_as(connection: &mut Connection, producer_id: i64, topic: &str, partitions: i32) -> Result<Vec<i16>> {
    let options = BatchOptions::idempotent(producer_id, 0, 0);
    let mut batch = BatchBuilder::new(options);
    batch.append(now_ms(), None, None, &[]);
    let records = batch.build();
    let partition_data =
        (0..partitions).map(|index| PartitionProduceData { index, records: Some(records.clone()) }).collect();
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    let topics = connection.call(&request, PRODUCE_VERSION)?.responses;
    Ok(topics.iter().flat_map(|topic| &topic.partition_responses).map(|answer| answer.error_code).collect())
}
