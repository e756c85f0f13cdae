// SPDX-License-Identifier: Apache-2.0
//! Sends requests to the leader of a single partition that serves as the log of a state machine.
//!
//! Each call makes one attempt with a short timeout, and the caller decides how to handle an unknown outcome.

use std::collections::BTreeSet;
use std::time::Duration;

use odradek_model::{Offset, TopicPartition};
use odradek_records::BatchOptions;
use odradek_wire::messages::{
    EARLIEST_TIMESTAMP, InitProducerIdRequest, LATEST_TIMESTAMP, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsTopic, MetadataResponseTopic, PartitionProduceData, ProduceRequest, TopicProduceData,
};
use odradek_wire::{ErrorCode, Records, Request, requests};

use crate::cluster::Client;
use crate::consumer::Fetched;
use crate::error::{Error, Subject, check};
use crate::producer::{NewRecord, encode_batch};
use crate::topics::NewTopic;

/// Replicas of a new topic, if the cluster has enough brokers.
const REPLICAS: i16 = 3;
/// Size of the batches of one read, Kafka's `max.partition.fetch.bytes`. A larger first batch is returned whole.
const READ_BYTES: i32 = 1 << 20;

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

    /// Creates the topic: compacted, with one partition and these further settings. Returns its number of replicas. Has
    /// the timeouts of [`Client::create_topic`].
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the topic already exists or a
    /// setting is invalid.
    pub async fn create_topic(&self, client: &mut Client, settings: &[(&str, &str)]) -> Result<i16, Error> {
        let fixed = [("cleanup.policy", "compact"), ("unclean.leader.election.enable", "false")];
        let settings = fixed.iter().chain(settings).map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        let mut topic = NewTopic { name: self.partition.topic.clone(), partitions: Some(1), replicas: None, settings };
        // This fails while fewer brokers run than the default needs, as during the first start of a cluster.
        let default = client.create_topic(&topic, true).await?.replication_factor;
        let running = i16::try_from(client.metadata(Some(&[])).await?.brokers.len()).unwrap_or(REPLICAS);
        let mut replicas = running.min(REPLICAS).max(default);
        if replicas == REPLICAS - 1 {
            // Metadata does not list a third broker that is down. It can get a replica, and nothing would add one later.
            topic.replicas = Some(REPLICAS);
            match client.create_topic(&topic, true).await {
                Ok(_) => replicas = REPLICAS,
                Err(error) if error.code() == Some(ErrorCode::InvalidReplicationFactor) => {}
                Err(error) => return Err(error),
            }
        }
        topic.replicas = Some(replicas);
        if replicas >= REPLICAS {
            topic.settings.push(("min.insync.replicas".to_owned(), "2".to_owned()));
        }
        client.create_topic(&topic, false).await?;
        Ok(replicas)
    }

    /// Looks up the leader, and returns the metadata of the topic. Does not wait for an election.
    ///
    /// # Errors
    /// Fails if no broker responds in time, the topic does not exist, or the account may not describe it.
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
    ///
    /// # Errors
    /// Fails if the leader is unknown, does not respond in time or rejects the request, for example because it no
    /// longer leads.
    pub async fn end_offset(&mut self, client: &mut Client) -> Result<Offset, Error> {
        self.list_offset(client, LATEST_TIMESTAMP).await
    }

    /// The log start offset.
    ///
    /// # Errors
    /// Fails if the leader is unknown, does not respond in time or rejects the request, for example because it no
    /// longer leads.
    pub async fn start_offset(&mut self, client: &mut Client) -> Result<Offset, Error> {
        self.list_offset(client, EARLIEST_TIMESTAMP).await
    }

    /// The next batches from an offset on, with `read_uncommitted`. Does not wait for records.
    ///
    /// # Errors
    /// Fails if the leader is unknown, does not respond in time or rejects the request, for example because `offset` is
    /// out of range.
    pub async fn read(&mut self, client: &mut Client, offset: Offset) -> Result<Fetched, Error> {
        let request = requests::fetch(self.partition.topic.as_str(), self.partition.partition, offset, READ_BYTES);
        let response = self.call_leader(client, request).await?;
        let found = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let found = found.ok_or_else(|| self.no_leader())?;
        check(|| self.subject(), found.error_code, None)?;
        let batches = found.records.and_then(Records::into_bytes).unwrap_or_default();
        Ok(Fetched {
            partition: self.partition.clone(),
            offset,
            batches,
            aborted: Vec::new(),
            received: tokio::time::Instant::now(),
        })
    }

    async fn list_offset(&mut self, client: &mut Client, timestamp: i64) -> Result<Offset, Error> {
        let partition_index = self.partition.partition;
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
    ///
    /// # Errors
    /// Fails if the leader is unknown, does not respond in time or rejects the request, for example because the
    /// producer is fenced. After a timeout, the batch may have been written.
    pub async fn append(
        &mut self,
        client: &mut Client,
        (producer_id, producer_epoch): (i64, i16),
        base_sequence: i32,
        records: &[NewRecord],
    ) -> Result<Offset, Error> {
        let options = BatchOptions::idempotent(producer_id, producer_epoch, base_sequence);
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

    /// Asks the leader for a producer id that no producer has had before.
    ///
    /// # Errors
    /// Fails if the leader is unknown, does not respond in time, or cannot get ids from the controller.
    pub async fn allocate_producer_id(&mut self, client: &mut Client) -> Result<i64, Error> {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            producer_id: -1,
            producer_epoch: -1,
        };
        let response = self.call_leader(client, request).await?;
        check(|| Subject::Cluster, response.error_code, None)?;
        Ok(response.producer_id)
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
