// SPDX-License-Identifier: Apache-2.0
//! Reads a topic from a Kafka-compatible cluster.
//!
//! The source asks one leader at a time, and keeps no request in flight between two calls. A table that is busy with its
//! store or its registry therefore holds none of the memory for responses, which all tables share.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use odradek_capture_iceberg::{BoxFuture, Error};
use odradek_client::{Client, ClientConfig, LeaderConnection, RecordMemory, Subject};
use odradek_model::{LeaderEpoch, Offset, TopicId, TopicName, TopicPartition};
use odradek_wire::messages::{FetchPartition, FetchRequest, FetchResponse, FetchTopic, MetadataRequest, PartitionData};
use odradek_wire::{ErrorCode, requests};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::errors::{stopped, unavailable};
use crate::ports::{Fetch, PartitionRead, Source, Topic};

/// The size of the batches in a response. A larger first batch is returned whole.
const RESPONSE_BYTES: i32 = 1 << 20;
/// How long a leader may take to load records that are known to exist, which a tiered topic reads from its bucket.
const LOAD_WAIT_MS: i32 = 500;
/// The timeout of a request for metadata at one broker.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a leader is left out after a failed request, so that the other leaders are read meanwhile.
const LEADER_BACKOFF: Duration = Duration::from_secs(2);
/// The first version of Fetch with `last_fetched_epoch`.
const LAST_EPOCH_VERSION: i16 = 12;
/// The first version of Metadata that reports the account's permissions.
const PERMISSIONS_VERSION: i16 = 8;
/// The bit of the operation READ in these permissions.
const READ_BIT: i32 = 1 << 3;

pub(crate) struct KafkaSource {
    topic: TopicName,
    config: watch::Receiver<ClientConfig>,
    client: Client,
    /// The brokers that have not responded to a request for metadata.
    silent: BTreeSet<i32>,
    /// The id and the epoch of each partition's leader, as of the last metadata.
    leaders: BTreeMap<i32, (i32, LeaderEpoch)>,
    connections: BTreeMap<i32, LeaderConnection>,
    /// The number of connections so far, and the number of the newest one to each broker.
    opened: u64,
    numbers: BTreeMap<i32, u64>,
    /// The brokers whose last fetch has failed, and when.
    failures: BTreeMap<i32, (Instant, Error)>,
    /// The end of each partition in its last response.
    ends: BTreeMap<i32, Offset>,
    /// The number of calls so far, by which leaders and partitions take turns at being first.
    turn: usize,
}

impl KafkaSource {
    pub(crate) fn new(topic: TopicName, config: watch::Receiver<ClientConfig>, memory: RecordMemory) -> Self {
        let mut client = Client::unconnected(config.borrow().clone());
        client.set_memory(memory);
        Self {
            topic,
            config,
            client,
            silent: BTreeSet::new(),
            leaders: BTreeMap::new(),
            connections: BTreeMap::new(),
            opened: 0,
            numbers: BTreeMap::new(),
            failures: BTreeMap::new(),
            ends: BTreeMap::new(),
            turn: 0,
        }
    }

    fn name(&self, partition: i32) -> TopicPartition {
        TopicPartition { topic: self.topic.clone(), partition }
    }

    fn request(&self, fetch: &Fetch, partitions: &[i32], version: i16) -> FetchRequest {
        let wanted = |partition: &i32| FetchPartition {
            partition: *partition,
            current_leader_epoch: self.leaders[partition].1,
            fetch_offset: fetch.cursors[partition].offset,
            last_fetched_epoch: fetch.cursors[partition]
                .last_epoch
                .filter(|_| version >= LAST_EPOCH_VERSION)
                .unwrap_or(-1),
            partition_max_bytes: RESPONSE_BYTES,
            ..FetchPartition::default()
        };
        let is_behind =
            |partition: &i32| self.ends.get(partition).is_some_and(|end| fetch.cursors[partition].offset < *end);
        let topic = FetchTopic {
            topic: self.topic.as_str().into(),
            topic_id: fetch.topic_id.0,
            partitions: partitions.iter().map(wanted).collect(),
        };
        FetchRequest {
            max_wait_ms: if partitions.iter().any(is_behind) { LOAD_WAIT_MS } else { 0 },
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES,
            isolation_level: fetch.isolation.level(),
            topics: vec![topic],
            ..FetchRequest::default()
        }
    }

    async fn fetch_from(&mut self, leader: i32, fetch: &Fetch, partitions: &[i32]) -> Result<FetchResponse, Error> {
        if let Some((_, error)) = self.failures.get(&leader).filter(|(at, _)| at.elapsed() < LEADER_BACKOFF) {
            return Err(error.clone());
        }
        let idle = self.connections.remove(&leader).and_then(|mut open| open.is_open().then_some(open));
        if idle.is_none() {
            self.opened += 1;
            self.numbers.insert(leader, self.opened);
        }
        let exchange = async {
            let connection = match idle {
                Some(connection) => connection,
                None => LeaderConnection::connect(leader, &self.client.address(leader)?, self.client.config()).await?,
            };
            let request = self.request(fetch, partitions, connection.version());
            let (response, connection) = connection.fetch(&request, self.client.memory()).await?;
            check(Subject::Broker(leader), response.error_code).map(|()| (response, connection))
        };
        match Box::pin(exchange).await {
            Ok((response, connection)) => {
                self.failures.remove(&leader);
                self.connections.insert(leader, connection);
                Ok(response)
            }
            Err(error) => {
                self.failures.insert(leader, (Instant::now(), classify(&error)));
                Err(classify(&error))
            }
        }
    }

    fn interpret(&mut self, offset: Offset, data: PartitionData) -> PartitionRead {
        let (name, diverging) = (self.name(data.partition_index), &data.diverging_epoch);
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            return PartitionRead::OutOfRange;
        }
        if let Err(error) = check(Subject::Partition(name.clone()), data.error_code) {
            return PartitionRead::Failed(classify(&error));
        }
        if diverging.end_offset >= 0 {
            return PartitionRead::Diverged { epoch: diverging.epoch, end_offset: diverging.end_offset };
        }
        let end = if data.last_stable_offset >= 0 { data.last_stable_offset } else { data.high_watermark };
        self.ends.insert(name.partition, end);
        PartitionRead::records(name, offset, data, end)
    }
}

impl Source for KafkaSource {
    fn describe(&mut self) -> BoxFuture<'_, Result<Topic, Error>> {
        Box::pin(async move {
            self.client.set_config(self.config.borrow().clone());
            let topic = &self.topic;
            let request = |version| MetadataRequest {
                include_topic_authorized_operations: version >= PERMISSIONS_VERSION,
                ..requests::describe_topic(topic.as_str())
            };
            let response = self.client.call_within(SHORT_TIMEOUT, &mut self.silent, request).await;
            let response = response.map_err(|error| classify(&error))?;
            check(Subject::Cluster, response.error_code).map_err(|error| classify(&error))?;
            self.client.set_brokers(&response);
            let found =
                response.topics.first().filter(|one| one.error_code != ErrorCode::UnknownTopicOrPartition.code());
            let found = found.ok_or_else(|| unavailable(format!("topic {topic} does not exist")))?;
            let permissions = found.topic_authorized_operations;
            if found.error_code == ErrorCode::TopicAuthorizationFailed.code()
                || (found.error_code == 0 && permissions != i32::MIN && permissions & READ_BIT == 0)
            {
                return Err(stopped(format!("the account may not read topic {topic}; allow the operation READ on it")));
            }
            check(Subject::Topic(topic.clone()), found.error_code).map_err(|error| classify(&error))?;
            let led = found.partitions.iter().filter(|partition| partition.leader_id >= 0);
            self.leaders = led.map(|one| (one.partition_index, (one.leader_id, one.leader_epoch))).collect();
            let brokers: BTreeSet<i32> = self.leaders.values().map(|(broker, _)| *broker).collect();
            self.connections.retain(|broker, _| brokers.contains(broker));
            self.numbers.retain(|broker, _| brokers.contains(broker));
            self.failures.retain(|broker, _| brokers.contains(broker));
            Ok(Topic { id: TopicId(found.topic_id), partitions: found.partitions.len() as i32 })
        })
    }

    fn bounds<'a>(&'a mut self, partitions: &'a [i32]) -> BoxFuture<'a, Result<BTreeMap<i32, Range<Offset>>, Error>> {
        Box::pin(async move {
            let names = partitions.iter().map(|partition| self.name(*partition)).collect();
            let starts = self.client.offsets(&names, odradek_client::Position::Beginning).await;
            let starts = starts.map_err(|error| classify(&error))?;
            let ends = self.client.offsets(&names, odradek_client::Position::End).await;
            let both = starts.into_iter().zip(ends.map_err(|error| classify(&error))?.into_values());
            Ok(both.map(|((name, start), end)| (name.partition, start..end)).collect())
        })
    }

    /// Returns after the first leader that has records.
    fn fetch<'a>(&'a mut self, fetch: &'a Fetch) -> BoxFuture<'a, BTreeMap<i32, PartitionRead>> {
        Box::pin(async move {
            let (mut reads, mut by_leader) = (BTreeMap::new(), BTreeMap::<i32, Vec<i32>>::new());
            for &partition in fetch.cursors.keys() {
                let Some((leader, _)) = self.leaders.get(&partition) else {
                    let error = unavailable(format!("partition {} has no leader", self.name(partition)));
                    reads.insert(partition, PartitionRead::Failed(error));
                    continue;
                };
                by_leader.entry(*leader).or_default().push(partition);
                // A failure stays in the status during the calls that do not reach its leader.
                if let Some((_, error)) = self.failures.get(leader) {
                    reads.insert(partition, PartitionRead::Failed(error.clone()));
                }
            }
            let mut leaders: Vec<_> = by_leader.into_iter().collect();
            let count = leaders.len().max(1);
            self.turn = self.turn.wrapping_add(1);
            leaders.rotate_left(self.turn % count);
            for (leader, mut partitions) in leaders {
                // A leader fills its response in this order, so a busy partition could otherwise exclude the others.
                let first = self.turn / count % partitions.len();
                partitions.rotate_left(first);
                match self.fetch_from(leader, fetch, &partitions).await {
                    Err(error) => {
                        reads.extend(partitions.iter().map(|one| (*one, PartitionRead::Failed(error.clone()))));
                    }
                    Ok(response) => {
                        for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
                            let partition = data.partition_index;
                            let Some(cursor) = fetch.cursors.get(&partition) else { continue };
                            reads.insert(partition, self.interpret(cursor.offset, data));
                        }
                    }
                }
                if reads.values().any(|read| matches!(read, PartitionRead::Records { batches: Some(_), .. })) {
                    break;
                }
            }
            reads
        })
    }

    fn is_compacted(&mut self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let topic = &self.topic;
            let settings = self.client.topic_settings(topic).await.map_err(|error| match error.code() {
                Some(ErrorCode::TopicAuthorizationFailed) => stopped(format!(
                    "the account may not read the cleanup policy of topic {topic}; allow the operation DESCRIBE_CONFIGS on it"
                )),
                _ => classify(&error),
            })?;
            let policy =
                settings.into_iter().find(|setting| setting.name == "cleanup.policy").and_then(|one| one.value);
            let policy =
                policy.ok_or_else(|| stopped(format!("the brokers report no cleanup policy of topic {topic}")))?;
            Ok(policy.contains("compact"))
        })
    }

    fn connection(&self, partition: i32) -> u64 {
        self.leaders.get(&partition).and_then(|(leader, _)| self.numbers.get(leader)).copied().unwrap_or_default()
    }
}

fn check(subject: Subject, code: i16) -> Result<(), odradek_client::Error> {
    if code == 0 { Ok(()) } else { Err(odradek_client::Error::Refused { subject, code, message: None }) }
}

/// Only a rejected account and unreadable data need a person. Other errors of brokers end with an election or a restart.
fn classify(error: &odradek_client::Error) -> Error {
    let is_denied = error.code() == Some(ErrorCode::TopicAuthorizationFailed);
    let may_end = error.is_retriable() || matches!(error, odradek_client::Error::Refused { .. });
    if may_end && !is_denied { unavailable(error.to_string()) } else { stopped(error.to_string()) }
}
