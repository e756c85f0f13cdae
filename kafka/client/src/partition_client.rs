// SPDX-License-Identifier: Apache-2.0
//! Requests to the leader of one partition that is the log of a state machine. Each call is one attempt with a short
//! timeout: the caller decides what an unknown outcome means.

use std::collections::BTreeSet;
use std::time::Duration;

use odradek_model::{Offset, TopicPartition};
use odradek_records::BatchOptions;
use odradek_wire::messages::{
    LATEST_TIMESTAMP, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, MetadataResponseTopic,
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use odradek_wire::{ErrorCode, Request, requests};

use crate::cluster::Client;
use crate::error::{Error, Subject, check};
use crate::producer::{NewRecord, encode_batch};

/// A client of one partition. It uses the leader that [`Self::locate`] has found last.
#[derive(Debug)]
pub struct PartitionClient {
    partition: TopicPartition,
    timeout: Duration,
    leader: Option<i32>,
    topic_id: uuid::Uuid,
    /// Brokers that did not respond. They are asked for metadata last.
    silent: BTreeSet<i32>,
}

impl PartitionClient {
    /// `timeout` is for one request to one broker, including the connection.
    pub fn new(partition: TopicPartition, timeout: Duration) -> Self {
        Self { partition, timeout, leader: None, topic_id: uuid::Uuid::nil(), silent: BTreeSet::new() }
    }

    /// Looks up the leader, and returns the metadata of the topic. Does not wait for an election.
    pub async fn locate(&mut self, client: &mut Client) -> Result<MetadataResponseTopic, Error> {
        let topic = &self.partition.topic;
        let response = client.call_within(self.timeout, &mut self.silent, |_| requests::describe_topic(topic)).await?;
        check(|| Subject::Cluster, response.error_code, None)?;
        client.set_brokers(&response);
        let found = response.topics.into_iter().next().ok_or_else(|| self.no_leader())?;
        check(|| Subject::Topic(topic.clone()), found.error_code, None)?;
        let partition = found.partitions.iter().find(|one| one.partition_index == self.partition.partition);
        self.leader = partition.map(|partition| partition.leader_id).filter(|leader| *leader >= 0);
        self.topic_id = found.topic_id;
        Ok(found)
    }

    /// The high watermark.
    pub async fn end_offset(&mut self, client: &mut Client) -> Result<Offset, Error> {
        let (partition_index, timestamp) = (self.partition.partition, LATEST_TIMESTAMP);
        let partitions = vec![ListOffsetsPartition { partition_index, timestamp, ..ListOffsetsPartition::default() }];
        let topics = vec![ListOffsetsTopic { name: self.partition.topic.as_str().into(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() };
        let response = self.call_leader(client, request).await?;
        let found = response.topics.iter().flat_map(|topic| &topic.partitions).next();
        let found = found.ok_or_else(|| self.no_leader())?;
        check(|| self.subject(), found.error_code, None)?;
        Ok(found.offset)
    }

    /// Writes one batch with `acks=all`, outside of a transaction, and returns the offset of its first record. The
    /// producer id and epoch are from [`Client::init_producer`]. The leader refuses them once the partition has a batch
    /// with a later epoch. A call that is repeated with the same arguments writes the batch once.
    pub async fn append(
        &mut self,
        client: &mut Client,
        (producer_id, producer_epoch): (i64, i16),
        base_sequence: i32,
        records: &[NewRecord],
    ) -> Result<Offset, Error> {
        let options = BatchOptions { producer_id, producer_epoch, base_sequence, ..BatchOptions::default() };
        let records = Some(encode_batch(options, records));
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: self.partition.topic.as_str().into(),
                topic_id: self.topic_id,
                partition_data: vec![PartitionProduceData { index: self.partition.partition, records }],
            }],
            ..ProduceRequest::default()
        };
        let response = self.call_leader(client, request).await?;
        let result = response.responses.iter().flat_map(|topic| &topic.partition_responses).next();
        let result = result.ok_or_else(|| self.no_leader())?;
        check(|| self.subject(), result.error_code, result.error_message.as_deref())?;
        Ok(result.base_offset)
    }

    async fn call_leader<R: Request>(&mut self, client: &mut Client, request: R) -> Result<R::Response, Error> {
        let leader = self.leader.ok_or_else(|| self.no_leader())?;
        self.silent.insert(leader);
        let response = client.call_broker_within(self.timeout, leader, move |_| request.clone()).await?;
        self.silent.remove(&leader);
        Ok(response)
    }

    fn no_leader(&self) -> Error {
        Error::refused(self.subject(), ErrorCode::LeaderNotAvailable)
    }

    fn subject(&self) -> Subject {
        Subject::Partition(self.partition.clone())
    }
}
