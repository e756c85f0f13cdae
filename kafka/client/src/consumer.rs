// SPDX-License-Identifier: Apache-2.0
//! Reads records from assigned partitions.
//!
//! The consumer has at most one request in flight to each leader. It uses its own connections, so that group heartbeats
//! never wait behind a fetch. A partition that fails does not delay the others.

mod batch_starts;
mod bucket_waits;
mod fetched;
mod leader_connection;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::Client;
use crate::error::{Error, Subject, check};
use crate::offsets::Position;
pub use bucket_waits::BucketWait;
use bucket_waits::BucketWaits;
pub use fetched::{ConsumedRecord, Fetched, LargeBatch};
pub use leader_connection::LeaderConnection;

/// How long a partition may fail before reading ends.
const FAILURE_TIMEOUT: Duration = Duration::from_mins(1);
/// Time between two requests for metadata while a partition has no working leader. Also the longest wait for a response
/// in one call.
pub(crate) const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);
/// Time for a broker's metadata, with a new connection. No partition is read meanwhile.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// A leader that takes longer may have been replaced. It responds within [`MAX_WAIT_MS`] also without records.
const LATE_AFTER: Duration = Duration::from_secs(2);
/// How long a leader waits for new records.
const MAX_WAIT_MS: i32 = 500;
/// Maximum size of the batches of a partition in a response (Kafka's `max.partition.fetch.bytes`). A larger first batch
/// is returned whole.
const PARTITION_BYTES: i32 = 1 << 20;
/// Default maximum size of all batches in a response.
const RESPONSE_BYTES: i32 = 8 << 20;

/// The outcome of a request to a leader.
type FetchOutcome = (i32, Result<(FetchResponse, LeaderConnection), Error>);

#[derive(Clone, Copy, Debug)]
struct Leader {
    id: i32,
    /// Makes a former leader refuse the fetch (KIP-320). It would otherwise go on serving as a follower, which learns of
    /// committed records late.
    epoch: i32,
}

/// Reads partitions from given offsets on.
#[derive(Debug)]
pub struct Consumer {
    topics: Vec<TopicName>,
    /// Offset of the next record of each partition.
    positions: BTreeMap<TopicPartition, Offset>,
    /// A partition that has failed has none until the next lookup.
    leaders: BTreeMap<TopicPartition, Leader>,
    /// When the leaders may be looked up again.
    next_lookup: Instant,
    /// Brokers that did not respond. They are asked for metadata last.
    silent: BTreeSet<i32>,
    /// Idle connections by leader.
    connections: BTreeMap<i32, LeaderConnection>,
    requests: JoinSet<FetchOutcome>,
    /// Leaders with a request, and its time.
    busy: BTreeMap<i32, Instant>,
    /// The time of the first failure of each partition, until a response has none for it.
    failing: BTreeMap<TopicPartition, Instant>,
    bucket_waits: BucketWaits,
    /// Number of requests so far: with each one the partitions start with the next.
    rotation: usize,
    skipped: Vec<Skipped>,
    /// Maximum size of all batches in a response.
    response_bytes: i32,
}

/// Records that were gone when they should have been read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skipped {
    pub partition: TopicPartition,
    /// Offset that was requested.
    pub from: Offset,
    /// Offset at which reading continues.
    pub to: Offset,
}

impl Consumer {
    /// Reads from these offsets on.
    pub fn new(positions: BTreeMap<TopicPartition, Offset>) -> Self {
        let mut consumer = Self {
            topics: Vec::new(),
            positions: BTreeMap::new(),
            leaders: BTreeMap::new(),
            connections: BTreeMap::new(),
            requests: JoinSet::new(),
            next_lookup: Instant::now(),
            silent: BTreeSet::new(),
            busy: BTreeMap::new(),
            failing: BTreeMap::new(),
            bucket_waits: BucketWaits::default(),
            rotation: 0,
            skipped: Vec::new(),
            response_bytes: RESPONSE_BYTES,
        };
        consumer.assign(positions);
        consumer
    }

    /// Requests at most this number of bytes from a leader at a time. A larger first batch is returned whole.
    pub fn limit_responses(&mut self, bytes: i32) {
        self.response_bytes = bytes;
    }

    /// Reads these partitions from these offsets on, instead of the current ones. Keeps idle connections.
    pub fn assign(&mut self, positions: BTreeMap<TopicPartition, Offset>) {
        let topics: BTreeSet<TopicName> = positions.keys().map(|partition| partition.topic.clone()).collect();
        self.topics = topics.into_iter().collect();
        self.next_lookup = Instant::now();
        self.failing.retain(|partition, _| positions.contains_key(partition));
        self.bucket_waits.retain(&positions);
        self.positions = positions;
        // A response to an earlier request may begin behind a new position.
        self.requests = JoinSet::new();
        self.busy.clear();
    }

    /// Stops reading a partition.
    pub fn remove(&mut self, partition: &TopicPartition) {
        self.positions.remove(partition);
        self.failing.remove(partition);
        self.bucket_waits.remove(partition);
    }

    /// Offset of the next record of each partition.
    pub fn positions(&self) -> &BTreeMap<TopicPartition, Offset> {
        &self.positions
    }

    /// Continues a partition at this offset.
    pub fn advance(&mut self, partition: &TopicPartition, offset: Offset) {
        if let Some(position) = self.positions.get_mut(partition) {
            *position = offset;
        }
    }

    /// Removes and returns the records that were skipped since the last call.
    pub fn take_skipped(&mut self) -> Vec<Skipped> {
        std::mem::take(&mut self.skipped)
    }

    /// Whether a partition has had no working leader for two seconds, or a leader has not responded for as long.
    pub fn is_waiting(&self) -> bool {
        let is_late = |since: &Instant| since.elapsed() > LATE_AFTER;
        // The request to a hung broker goes on after other brokers have taken its partitions over.
        let is_leader = |id: i32| self.leaders.values().any(|leader| leader.id == id);
        self.failing.values().any(is_late) || self.busy.iter().any(|(id, since)| is_late(since) && is_leader(*id))
    }

    /// The partition that has waited longest for records from the object store, if any has for a few seconds.
    pub fn bucket_wait(&self) -> Option<BucketWait> {
        self.bucket_waits.longest()
    }

    /// Waits for the next response of any leader. The result may be empty. Can be cancelled without losing records:
    /// positions change only with [`Consumer::advance`]. The batches count in [`Client::memory`], so the caller drops
    /// them before the next call.
    ///
    /// # Errors
    /// Fails if a leader cannot be found or reached, or rejects the fetch. A retriable error is returned only after a
    /// partition has failed for a minute, or for an unknown topic. Further calls go on with all partitions.
    pub async fn next(&mut self, client: &mut Client) -> Result<Vec<Fetched>, Error> {
        let lacks_leader = self.positions.keys().any(|partition| !self.leaders.contains_key(partition));
        if (lacks_leader || self.is_waiting()) && Instant::now() >= self.next_lookup {
            self.look_up_leaders(client).await?;
        }
        self.start_requests(client);
        self.bucket_waits.ask_leaders(client).await;
        let (leader, outcome) = match timeout(LOOKUP_INTERVAL, self.requests.join_next()).await {
            Ok(Some(Ok(done))) => done,
            // The task has panicked.
            Ok(Some(Err(_))) | Err(_) => return Ok(Vec::new()),
            Ok(None) => {
                sleep(LOOKUP_INTERVAL).await;
                return Ok(Vec::new());
            }
        };
        self.busy.remove(&leader);
        let error = match outcome {
            Ok((response, connection)) => {
                self.silent.remove(&leader);
                self.connections.insert(leader, connection);
                match check(|| Subject::Cluster, response.error_code, None) {
                    Ok(()) => return self.read_response(client, response).await,
                    Err(error) => error,
                }
            }
            Err(error) => {
                self.silent.insert(leader);
                error
            }
        };
        let led = self.leaders.iter().filter(|(_, one)| one.id == leader).map(|(partition, _)| partition.clone());
        self.note_failure(led.collect(), error)?;
        Ok(Vec::new())
    }

    /// Leaves out these partitions until the next lookup. Returns the error if it is permanent, or has lasted too long.
    fn note_failure(&mut self, partitions: Vec<TopicPartition>, error: Error) -> Result<(), Error> {
        let mut is_too_long = false;
        for partition in partitions {
            self.leaders.remove(&partition);
            self.bucket_waits.remove(&partition);
            if self.positions.contains_key(&partition) {
                is_too_long |= self.failing.entry(partition).or_insert_with(Instant::now).elapsed() > FAILURE_TIMEOUT;
            }
        }
        if is_too_long {
            self.failing.clear();
        }
        if is_too_long || !error.is_retriable() { Err(error) } else { Ok(()) }
    }

    /// Requests the metadata once. Does not wait for an election.
    async fn look_up_leaders(&mut self, client: &mut Client) -> Result<(), Error> {
        self.silent.extend(self.busy.iter().filter(|(_, since)| since.elapsed() > LATE_AFTER).map(|(id, _)| *id));
        let name = |topic: &TopicName| MetadataRequestTopic {
            name: Some(topic.as_str().into()),
            ..MetadataRequestTopic::default()
        };
        let topics = Some(self.topics.iter().map(name).collect());
        let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..MetadataRequest::default() };
        let outcome = client.call_within(LOOKUP_TIMEOUT, &mut self.silent, |_| request.clone()).await;
        let outcome = outcome.and_then(|metadata| Ok((leaders_in(&metadata)?, metadata)));
        let (leaders, error) = match outcome {
            Ok((leaders, metadata)) => {
                client.set_brokers(&metadata);
                (leaders, None)
            }
            // Waiting would delay the message about a deleted topic.
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => return Err(error),
            Err(error) => (self.leaders.clone(), Some(error)),
        };
        let unknown = self.positions.keys().find(|partition| error.is_none() && !leaders.contains_key(partition));
        if let Some(partition) = unknown {
            return Err(Error::refused(Subject::Partition(partition.clone()), ErrorCode::UnknownTopicOrPartition));
        }
        self.next_lookup = Instant::now() + LOOKUP_INTERVAL;
        let brokers: BTreeSet<i32> = client.brokers().collect();
        self.leaders = leaders.into_iter().filter(|(_, leader)| brokers.contains(&leader.id)).collect();
        let leaderless: Vec<_> = self.positions.keys().filter(|one| !self.leaders.contains_key(one)).cloned().collect();
        let Some(first) = leaderless.first() else { return Ok(()) };
        let no_leader = || Error::refused(Subject::Partition(first.clone()), ErrorCode::LeaderNotAvailable);
        let error = error.unwrap_or_else(no_leader);
        self.note_failure(leaderless, error)
    }

    /// Sends a request to each leader that has none.
    fn start_requests(&mut self, client: &Client) {
        let mut requests: BTreeMap<i32, FetchRequest> = BTreeMap::new();
        for (partition, offset) in &self.positions {
            let Some(&leader) = self.leaders.get(partition).filter(|one| !self.busy.contains_key(&one.id)) else {
                continue;
            };
            let request = requests.entry(leader.id).or_insert_with(|| FetchRequest {
                max_wait_ms: MAX_WAIT_MS,
                min_bytes: 1,
                max_bytes: self.response_bytes,
                isolation_level: client.isolation().level(),
                ..FetchRequest::default()
            });
            if request.topics.last().is_none_or(|topic| topic.topic != partition.topic.as_str()) {
                request.topics.push(FetchTopic { topic: partition.topic.as_str().into(), ..FetchTopic::default() });
            }
            if let Some(topic) = request.topics.last_mut() {
                topic.partitions.push(FetchPartition {
                    partition: partition.partition,
                    current_leader_epoch: leader.epoch,
                    fetch_offset: *offset,
                    partition_max_bytes: PARTITION_BYTES,
                    ..FetchPartition::default()
                });
            }
        }
        for (leader, mut request) in requests {
            // The broker fills the response in this order, so that a busy partition could exclude the others.
            if let Some(topic) = request.topics.first_mut() {
                let middle = self.rotation % topic.partitions.len().max(1);
                topic.partitions.rotate_left(middle);
            }
            self.rotation = self.rotation.wrapping_add(1);
            let (route, memory) = (client.new_route(leader), client.memory().clone());
            let idle = self.connections.remove(&leader).and_then(|mut open| open.is_open().then_some(open));
            let fetch = async move {
                let connection = match idle {
                    Some(connection) => connection,
                    None => LeaderConnection::open(leader, route?).await?,
                };
                connection.fetch(&request, &memory).await
            };
            self.busy.insert(leader, Instant::now());
            self.requests.spawn(async move { (leader, fetch.await) });
        }
    }

    /// The batches of a response.
    async fn read_response(&mut self, client: &mut Client, response: FetchResponse) -> Result<Vec<Fetched>, Error> {
        let mut fetched = Vec::new();
        for topic in response.responses {
            let Ok(name) = TopicName::new(&topic.topic) else { continue };
            for data in topic.partitions {
                let partition = TopicPartition { topic: name.clone(), partition: data.partition_index };
                let Some(offset) = self.positions.get(&partition).copied() else { continue };
                if data.error_code == ErrorCode::OffsetOutOfRange.code() {
                    // Retention deleted the records, or an unclean election lost them.
                    let only = BTreeSet::from([partition.clone()]);
                    let nearest = client.offsets(&only, Position::Offset(offset)).await?;
                    for (partition, to) in nearest {
                        self.advance(&partition, to);
                        self.skipped.push(Skipped { partition, from: offset, to });
                    }
                    continue;
                }
                if let Err(error) = check(|| Subject::Partition(partition.clone()), data.error_code, None) {
                    self.note_failure(vec![partition], error)?;
                    continue;
                }
                self.failing.remove(&partition);
                let exists = offset < data.high_watermark && !(0..=offset).contains(&data.last_stable_offset);
                let batches = Fetched::new(partition.clone(), offset, data);
                self.bucket_waits.note_response(&partition, offset, exists && batches.is_none());
                fetched.extend(batches);
            }
        }
        Ok(fetched)
    }
}

/// The leader of each partition; with the id -1 for none.
fn leaders_in(metadata: &MetadataResponse) -> Result<BTreeMap<TopicPartition, Leader>, Error> {
    check(|| Subject::Cluster, metadata.error_code, None)?;
    let mut leaders = BTreeMap::new();
    for found in &metadata.topics {
        let Some(topic) = found.name.as_deref().and_then(|name| TopicName::new(name).ok()) else { continue };
        check(|| Subject::Topic(topic.clone()), found.error_code, None)?;
        let name = |partition| TopicPartition { topic: topic.clone(), partition };
        for one in &found.partitions {
            leaders.insert(name(one.partition_index), Leader { id: one.leader_id, epoch: one.leader_epoch });
        }
    }
    Ok(leaders)
}
