// SPDX-License-Identifier: Apache-2.0
//! The requests of a producer. Each is one attempt with a timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{TopicName, TopicPartition};
use odradek_wire::client::{ClientError, ClientOptions};
use odradek_wire::messages::{
    InitProducerIdRequest, MetadataRequest, MetadataRequestTopic, MetadataResponseTopic, PartitionProduceData,
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
};
use odradek_wire::{ErrorCode, Request};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::queue::Outcome;
use super::write::{Acks, ProducerOptions};
use crate::cluster::Client;
use crate::connection::{ClientConfig, Connection};
use crate::error::{Error, Subject, check};
use crate::hedging::LATE_AFTER;

/// Asks any broker for metadata and producer ids, on a connection without Produce requests.
pub(super) struct Lookups {
    pub(super) client: Client,
    options: ProducerOptions,
    /// Brokers that did not respond. They are asked last.
    silent: BTreeSet<i32>,
}

impl Lookups {
    pub(super) fn new(config: ClientConfig, options: ProducerOptions) -> Self {
        Self { client: Client::unconnected(config), options, silent: BTreeSet::new() }
    }

    pub(super) async fn producer_id(&mut self) -> Result<(i64, i16), Error> {
        let request = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
        let response = self.call(request).await?;
        check(|| Subject::Cluster, response.error_code, None)?;
        Ok((response.producer_id, response.producer_epoch))
    }

    /// The metadata of each topic, with at least one partition.
    pub(super) async fn topics(&mut self, names: Vec<TopicName>) -> Vec<(TopicName, Found)> {
        let mut all = self.metadata(&names).await;
        let mut find = |name: &TopicName| {
            let subject = || Subject::Topic(name.clone());
            let topic = all.as_mut().map_err(|error| error.clone())?.remove(name.as_str()).unwrap_or_default();
            check(subject, topic.error_code, None)?;
            if topic.partitions.is_empty() {
                return Err(Error::refused(subject(), ErrorCode::LeaderNotAvailable));
            }
            Ok(topic)
        };
        names.iter().map(|name| (name.clone(), find(name))).collect()
    }

    async fn metadata(&mut self, names: &[TopicName]) -> Result<BTreeMap<String, MetadataResponseTopic>, Error> {
        let topic = |name: &TopicName| MetadataRequestTopic { name: Some(name.as_str().into()), topic_id: Uuid::nil() };
        let request = MetadataRequest {
            topics: Some(names.iter().map(topic).collect()),
            allow_auto_topic_creation: self.options.creates_topics,
            ..MetadataRequest::default()
        };
        let response = self.call(request).await?;
        check(|| Subject::Cluster, response.error_code, None)?;
        self.client.set_brokers(&response);
        Ok(response.topics.into_iter().filter_map(|topic| Some((topic.name.as_deref()?.to_owned(), topic))).collect())
    }

    async fn call<R: Request>(&mut self, request: R) -> Result<R::Response, Error> {
        if self.client.brokers().all(|broker| self.silent.contains(&broker)) {
            self.silent.clear();
        }
        self.client.call_within(self.options.request_timeout() / 2, &mut self.silent, move |_| request.clone()).await
    }
}

pub(super) type Found = Result<MetadataResponseTopic, Error>;

/// A Produce request with its way to the leader.
pub(super) struct Produce {
    pub(super) address: String,
    pub(super) connection: Option<Connection>,
    /// Is notified after each lookup that finds the leader fenced.
    pub(super) fenced: Arc<Notify>,
    /// The id of each topic, and its batches.
    pub(super) topics: BTreeMap<TopicName, (Uuid, Vec<(i32, Bytes)>)>,
    /// Size of the batches.
    pub(super) bytes: usize,
    pub(super) timeout: Duration,
}

/// The end of a [`Produce`].
pub(super) struct Produced {
    /// `None` if it has failed.
    pub(super) connection: Option<Connection>,
    /// How long the broker wants no requests (KIP-219).
    pub(super) throttle: Duration,
    /// One for each batch.
    pub(super) outcomes: Vec<(TopicPartition, Outcome)>,
}

impl Produce {
    pub(super) async fn send(mut self, config: &ClientConfig, options: ProducerOptions) -> Produced {
        let (fenced, mut is_sent) = (Arc::clone(&self.fenced), false);
        let ended = tokio::select! {
            biased;
            response = self.exchange(config, options, &mut is_sent) => Some(response),
            () = await_fencing(&fenced) => None,
        };
        let response = ended.unwrap_or_else(|| {
            let cause = Error::fenced(self.address.clone());
            Err(if is_sent { failed(cause) } else { Outcome::Unsent(Arc::new(cause)) })
        });
        let mut outcomes = Vec::new();
        for (name, (id, batches)) in &self.topics {
            let topics = response.iter().flat_map(|response| &response.responses);
            let own = topics.filter(|topic| &*topic.name == name.as_str() || !id.is_nil() && topic.topic_id == *id);
            let results: BTreeMap<_, _> =
                own.flat_map(|topic| &topic.partition_responses).map(|result| (result.index, result)).collect();
            for (index, _) in batches {
                let partition = TopicPartition { topic: name.clone(), partition: *index };
                let outcome = match (&response, results.get(index)) {
                    (Err(outcome), _) => outcome.clone(),
                    (_, Some(result)) => outcome_of(&partition, result),
                    _ if options.acks == Acks::None => Outcome::Acknowledged { base_offset: -1, append_time: -1 },
                    _ => failed(Error::refused(Subject::Partition(partition.clone()), ErrorCode::NetworkException)),
                };
                outcomes.push((partition, outcome));
            }
        }
        let throttle = Duration::from_millis(response.map_or(0, |response| response.throttle_time_ms.max(0) as u64));
        Produced { connection: self.connection, throttle, outcomes }
    }

    async fn exchange(
        &mut self,
        config: &ClientConfig,
        options: ProducerOptions,
        is_sent: &mut bool,
    ) -> Result<ProduceResponse, Outcome> {
        let (limit, deadline) = (self.timeout, Instant::now() + self.timeout);
        let unreachable = |cause| Error::Unreachable { address: self.address.clone(), cause };
        let mut connection = if let Some(connection) = self.connection.take() {
            connection
        } else {
            let wire = ClientOptions { request_timeout: options.request_timeout(), ..ClientOptions::default() };
            // The future of a handshake is large, and most requests need none.
            timeout_at(deadline, Box::pin(Connection::open(&self.address, config, wire)))
                .await
                .unwrap_or_else(|_| Err(unreachable(ClientError::TimedOut { step: "connection", limit })))
                .map_err(|error| Outcome::Unsent(Arc::new(error)))?
        };
        let request = self.request(options.acks);
        *is_sent = true;
        let call = async {
            if options.acks == Acks::None {
                return connection.send(request).await.map(|()| ProduceResponse::default());
            }
            connection.call(request).await
        };
        let response =
            timeout_at(deadline, call).await.unwrap_or(Err(ClientError::TimedOut { step: "Produce", limit }));
        let response = response.map_err(|cause| match cause {
            ClientError::NoCommonVersion { key } => Outcome::Unsent(Arc::new(Error::Unsupported { api: key })),
            cause => failed(unreachable(cause)),
        })?;
        self.connection = Some(connection);
        Ok(response)
    }

    fn request(&self, acks: Acks) -> ProduceRequest {
        let data = |(index, batch): &(i32, Bytes)| PartitionProduceData { index: *index, records: Some(batch.clone()) };
        let topics = self.topics.iter().map(|(name, (topic_id, batches))| TopicProduceData {
            name: name.as_str().into(),
            topic_id: *topic_id,
            partition_data: batches.iter().map(data).collect(),
        });
        ProduceRequest {
            transactional_id: None,
            acks: match acks {
                Acks::All => -1,
                Acks::Leader => 1,
                Acks::None => 0,
            },
            // The leader stops waiting for its followers in time to report the other partitions.
            timeout_ms: i32::try_from(self.timeout.as_millis() / 2).unwrap_or(i32::MAX),
            topic_data: topics.collect(),
        }
    }
}

/// Ignores notifications until the request is late. A broker that shuts down is fenced too, but it still responds.
async fn await_fencing(fenced: &Notify) {
    let begun = Instant::now();
    loop {
        fenced.notified().await;
        if begun.elapsed() >= LATE_AFTER {
            return;
        }
    }
}

fn failed(cause: Error) -> Outcome {
    Outcome::Failed { cause: Arc::new(cause), culprits: BTreeMap::new() }
}

fn outcome_of(partition: &TopicPartition, result: &PartitionProduceResponse) -> Outcome {
    let code = result.error_code;
    // The latter: an earlier attempt has written the batch.
    if matches!(ErrorCode::from_code(code), Some(ErrorCode::None | ErrorCode::DuplicateSequenceNumber)) {
        return Outcome::Acknowledged { base_offset: result.base_offset, append_time: result.log_append_time_ms };
    }
    let error = |message: Option<&str>| {
        let (subject, message) = (Subject::Partition(partition.clone()), message.map(str::to_owned));
        Arc::new(Error::Refused { subject, code, message })
    };
    let of_batch = result.error_message.as_deref();
    let named = result.record_errors.iter().map(|one| (one.batch_index, one.batch_index_error_message.as_deref()));
    Outcome::Failed {
        cause: error(of_batch.or(named.clone().find_map(|(_, message)| message))),
        culprits: named.map(|(index, message)| (index as usize, error(message.or(of_batch)))).collect(),
    }
}
