// SPDX-License-Identifier: Apache-2.0
//! Finds the leaders of partitions, and offsets by position or time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_model::{Offset, Timestamp, TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    EARLIEST_LOCAL_TIMESTAMP, EARLIEST_TIMESTAMP, LATEST_TIERED_TIMESTAMP, LATEST_TIMESTAMP, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsTopic,
};

use crate::cluster::Client;
use crate::error::{Error, Subject, check};
use crate::retry::Retry;

/// How long partitions without a leader are waited for. An election after the failure of a broker takes about as long
/// as its session timeout, at most 18 s in Kafka.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a leader may search tiered storage for a time (KIP-1075). It is shorter than the timeout of the request, so
/// that a slow object store is not reported as an unreachable broker.
const REMOTE_SEARCH_TIMEOUT_MS: i32 = 20_000;

/// A position in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The first record.
    Beginning,
    /// Behind the last record. With [`Isolation::ReadCommitted`](crate::Isolation) before the first open transaction.
    End,
    Offset(Offset),
    /// This number of offsets before the end.
    BeforeEnd(i64),
    /// The first record with this timestamp or a later one.
    Time(Timestamp),
}

impl Client {
    /// Ids of the leaders of all partitions of these topics. Waits for partitions without a leader.
    ///
    /// # Errors
    /// Fails if a topic does not exist or may not be described, or if the brokers stay unreachable or a partition stays
    /// without a leader until the timeout.
    pub async fn leaders(&mut self, topics: &[TopicName]) -> Result<BTreeMap<TopicPartition, i32>, Error> {
        self.leaders_of(topics, |_| true).await
    }

    /// Like [`Client::leaders`], but leaves out the partitions that have no leader and are not needed.
    pub(crate) async fn leaders_of(
        &mut self,
        topics: &[TopicName],
        is_needed: impl Fn(&TopicPartition) -> bool,
    ) -> Result<BTreeMap<TopicPartition, i32>, Error> {
        let mut retry = Retry::within(LEADER_TIMEOUT);
        loop {
            match self.current_leaders(topics, &is_needed).await {
                Ok(leaders) => return Ok(leaders),
                // Only a topic that was created a moment ago may be unknown to a broker. Waiting would delay the
                // message about a wrong name.
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => return Err(error),
                Err(error) if error.is_retriable() && retry.pause().await => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Like [`Client::leaders_of`], but fails if a needed partition has no leader.
    async fn current_leaders(
        &mut self,
        topics: &[TopicName],
        is_needed: &impl Fn(&TopicPartition) -> bool,
    ) -> Result<BTreeMap<TopicPartition, i32>, Error> {
        let metadata = self.metadata(Some(topics)).await?;
        let mut leaders = BTreeMap::new();
        for (topic, found) in topics.iter().filter_map(|topic| {
            let found = metadata.topics.iter().find(|found| found.name.as_deref() == Some(topic.as_str()))?;
            Some((topic, found))
        }) {
            check(|| Subject::Topic(topic.clone()), found.error_code, None)?;
            for partition in &found.partitions {
                let name = TopicPartition { topic: topic.clone(), partition: partition.partition_index };
                if partition.leader_id >= 0 {
                    leaders.insert(name, partition.leader_id);
                } else if is_needed(&name) {
                    return Err(Error::refused(Subject::Partition(name), ErrorCode::LeaderNotAvailable));
                }
            }
        }
        Ok(leaders)
    }

    /// Offsets of a position in these partitions. All are between the first offset and the end of their partition.
    ///
    /// # Errors
    /// Fails if a partition does not exist, the account may not describe its topic, or its leader stays unavailable.
    pub async fn offsets(
        &mut self,
        partitions: &BTreeSet<TopicPartition>,
        position: Position,
    ) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let at = |timestamp| partitions.iter().map(|partition| (partition.clone(), timestamp)).collect();
        let ends = match position {
            Position::Beginning => return self.list_offsets(at(EARLIEST_TIMESTAMP)).await,
            _ => self.list_offsets(at(LATEST_TIMESTAMP)).await?,
        };
        let wanted = match position {
            Position::Beginning | Position::End => return Ok(ends),
            Position::Time(time) => {
                let mut found = self.list_offsets(at(time.max(0))).await?;
                // No record is that new.
                found.retain(|_, offset| *offset >= 0);
                found
            }
            Position::Offset(offset) => ends.keys().map(|partition| (partition.clone(), offset)).collect(),
            Position::BeforeEnd(count) => {
                ends.iter().map(|(partition, end)| (partition.clone(), end.saturating_sub(count))).collect()
            }
        };
        let starts = self.list_offsets(at(EARLIEST_TIMESTAMP)).await?;
        let clamp = |(partition, end): (TopicPartition, Offset)| {
            let start = starts.get(&partition).copied().unwrap_or(0);
            let offset = wanted.get(&partition).map_or(end, |offset| (*offset).min(end).max(start));
            (partition, offset)
        };
        Ok(ends.into_iter().map(clamp).collect())
    }

    /// The first offset on each leader's volume. Earlier records of a tiered topic are read from the bucket (KIP-405).
    ///
    /// # Errors
    /// Fails like [`Self::offsets`], and if the brokers are too old for tiered storage.
    pub async fn local_starts(
        &mut self,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        self.list_offsets(partitions.iter().map(|partition| (partition.clone(), EARLIEST_LOCAL_TIMESTAMP)).collect())
            .await
    }

    /// The offset behind the last record in the bucket, for each partition that has records there (KIP-1005).
    ///
    /// # Errors
    /// Fails like [`Self::offsets`], and if the brokers are too old to report this offset.
    pub async fn tiered_ends(
        &mut self,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let questions = partitions.iter().map(|partition| (partition.clone(), LATEST_TIERED_TIMESTAMP)).collect();
        let uploaded = self.list_offsets(questions).await?.into_iter().filter(|(_, last)| *last >= 0);
        Ok(uploaded.map(|(partition, last)| (partition, last.saturating_add(1))).collect())
    }

    /// Offsets by timestamp, from the leaders. -1 if no record has the timestamp or a later one.
    pub(crate) async fn list_offsets(
        &mut self,
        mut missing: BTreeMap<TopicPartition, Timestamp>,
    ) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let topics: BTreeSet<TopicName> = missing.keys().map(|partition| partition.topic.clone()).collect();
        let topics: Vec<TopicName> = topics.into_iter().collect();
        let isolation_level = self.isolation().level();
        let mut offsets = BTreeMap::new();
        let mut retry = Retry::within(LEADER_TIMEOUT);
        while !missing.is_empty() {
            let leaders = self.leaders_of(&topics, |partition| missing.contains_key(partition)).await?;
            let mut requests: BTreeMap<i32, ListOffsetsRequest> = BTreeMap::new();
            for (partition, timestamp) in &missing {
                let unknown =
                    || Error::refused(Subject::Partition(partition.clone()), ErrorCode::UnknownTopicOrPartition);
                let leader = *leaders.get(partition).ok_or_else(unknown)?;
                let request = requests.entry(leader).or_insert_with(|| ListOffsetsRequest {
                    replica_id: -1,
                    isolation_level,
                    timeout_ms: REMOTE_SEARCH_TIMEOUT_MS,
                    ..ListOffsetsRequest::default()
                });
                if request.topics.last().is_none_or(|topic| topic.name != partition.topic.as_str()) {
                    request.topics.push(ListOffsetsTopic { name: partition.topic.as_str().into(), partitions: vec![] });
                }
                if let Some(topic) = request.topics.last_mut() {
                    topic.partitions.push(ListOffsetsPartition {
                        partition_index: partition.partition,
                        timestamp: *timestamp,
                        ..ListOffsetsPartition::default()
                    });
                }
            }
            let mut failure = None;
            for response in self.call_brokers(requests).await.into_values() {
                let response = match response {
                    Ok(response) => response,
                    Err(error) if error.is_retriable() => {
                        failure = Some(error);
                        continue;
                    }
                    Err(error) => return Err(error),
                };
                for topic in &response.topics {
                    let Ok(name) = TopicName::new(&topic.name) else { continue };
                    for found in &topic.partitions {
                        let partition = TopicPartition { topic: name.clone(), partition: found.partition_index };
                        match check(|| Subject::Partition(partition.clone()), found.error_code, None) {
                            Ok(()) if missing.remove(&partition).is_some() => {
                                offsets.insert(partition, found.offset);
                            }
                            Ok(()) => {}
                            Err(error) if error.is_retriable() => failure = Some(error),
                            Err(error) => return Err(error),
                        }
                    }
                }
            }
            if !missing.is_empty() && !retry.pause().await {
                return Err(failure.unwrap_or_else(|| Error::refused(Subject::Cluster, ErrorCode::RequestTimedOut)));
            }
        }
        Ok(offsets)
    }
}
