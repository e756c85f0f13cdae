// SPDX-License-Identifier: Apache-2.0
//! The connections of a session to one broker: a few for fetches that do not wait, and one for the long poll.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_client::{Error, Fetched, Isolation, LeaderConnection, RecordMemory, Subject};
use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_service::Caller;
use odradek_wire::ErrorCode;
use odradek_wire::client::ClientError;
use odradek_wire::messages::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::layout::{Broker, Layout};

/// Fetches at a time. With a round trip of 1 ms they serve a record to 1,000 streams in a quarter of a second.
pub(super) const MAX_FETCHES: usize = 4;
/// Time for a fetch with its connection. A broker that takes longer is about to lose its partitions.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failure.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Duration of a long poll. A further topic is watched only from the next one on.
const WATCH_WAIT_MS: i32 = 250;
/// Shortest time between two long polls, so that the records of a busy topic are read in batches.
const WATCH_INTERVAL: Duration = Duration::from_millis(5);
/// How long a topic is watched. Waiting readers renew it.
pub(super) const WATCH_TIMEOUT: Duration = Duration::from_secs(4);
/// The error for the only partition of a request, if it has records that the response lacks.
pub(super) const PENDING: ErrorCode = ErrorCode::RequestTimedOut;

/// A partition in a request.
pub(super) struct Wanted {
    pub(super) layout: Arc<Layout>,
    pub(super) index: i32,
    pub(super) offset: Offset,
}

impl Wanted {
    pub(super) fn partition(&self) -> TopicPartition {
        TopicPartition { topic: self.layout.topic.clone(), partition: self.index }
    }
}

/// The outcome for each [`Wanted`], in the same order.
pub(super) type Results = Vec<Result<Option<Fetched>, Error>>;
/// Topics with the time of the last [`Leader::watch`].
type Watched = BTreeMap<TopicName, (Arc<Layout>, Instant)>;

#[derive(Debug)]
pub(super) struct Leader {
    broker: Broker,
    memory: RecordMemory,
    /// Callers of [`Self::fetch`] hold a permit.
    pub(super) fetches: Arc<Semaphore>,
    idle: Mutex<Vec<LeaderConnection>>,
    /// Until this time the broker gets no request: after this error, or without one because of a quota (KIP-219).
    pause: Mutex<(Instant, Option<Error>)>,
    /// By isolation level. Each entry has a task.
    watched: Mutex<BTreeMap<i8, Watched>>,
}

impl Leader {
    pub(super) fn new(broker: Broker, memory: RecordMemory) -> Self {
        let (fetches, pause) = (Arc::new(Semaphore::new(MAX_FETCHES)), Mutex::new((Instant::now(), None)));
        Self { broker, memory, fetches, idle: Mutex::default(), pause, watched: Mutex::default() }
    }

    /// Fetches about `max_bytes`, and notes the ends of the partitions.
    pub(super) async fn fetch(
        &self,
        caller: &Caller,
        isolation: Isolation,
        wanted: &[Wanted],
        max_bytes: i32,
        max_wait_ms: i32,
    ) -> Results {
        let topics = topics(wanted, max_bytes);
        let isolation_level = isolation.level();
        let request =
            FetchRequest { max_wait_ms, min_bytes: 1, max_bytes, isolation_level, topics, ..FetchRequest::default() };
        match self.send(caller, &request).await {
            Ok(response) => read_response(response, isolation, wanted),
            Err(error) => vec![Err(error); wanted.len()],
        }
    }

    async fn send(&self, caller: &Caller, request: &FetchRequest) -> Result<FetchResponse, Error> {
        let (begun, (until, error)) = (Instant::now(), self.pause.lock().clone());
        if begun < until {
            return error.map_or_else(|| Ok(FetchResponse::default()), Err);
        }
        let (id, address) = &self.broker;
        let idle = self.idle.lock().pop().and_then(|mut connection| connection.is_open().then_some(connection));
        let exchange = Box::pin(async {
            let connection = match idle {
                Some(connection) => connection,
                None => LeaderConnection::connect(*id, address, &caller.config()).await?,
            };
            connection.fetch(request, &self.memory).await
        });
        let outcome = timeout(FETCH_TIMEOUT, exchange).await.unwrap_or_else(|_| {
            let cause = ClientError::TimedOut { step: "Fetch", limit: FETCH_TIMEOUT };
            Err(Error::Unreachable { address: address.to_string(), cause })
        });
        let (response, connection) = outcome.inspect_err(|error| {
            // A broker that hangs leaves at least half of a reader's time to the other brokers.
            if error.is_retriable() {
                *self.pause.lock() = (Instant::now() + begun.elapsed().max(RETRY_INTERVAL), Some(error.clone()));
            }
        })?;
        self.idle.lock().push(connection);
        if response.throttle_time_ms > 0 {
            *self.pause.lock() = (Instant::now() + Duration::from_millis(response.throttle_time_ms as u64), None);
        }
        match response.error_code {
            0 => Ok(response),
            code => Err(Error::Refused { subject: Subject::Broker(*id), code, message: None }),
        }
    }

    /// Keeps the known ends of a topic's partitions on this broker up to date, for [`WATCH_TIMEOUT`].
    pub(super) fn watch(self: &Arc<Self>, caller: &Caller, isolation: Isolation, layout: &Arc<Layout>) {
        let mut watched = self.watched.lock();
        let topics = watched.entry(isolation.level()).or_insert_with(|| {
            tokio::spawn(Arc::clone(self).poll_ends(caller.clone(), isolation));
            Watched::new()
        });
        topics.insert(layout.topic.clone(), (Arc::clone(layout), Instant::now()));
    }

    async fn poll_ends(self: Arc<Self>, caller: Caller, isolation: Isolation) {
        while let Some(wanted) = self.watched_ends(isolation) {
            let begun = Instant::now();
            if wanted.is_empty() || begun < self.pause.lock().0 {
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            // The response has all ends, and only one batch (KIP-74).
            let results = self.fetch(&caller, isolation, &wanted, 1, WATCH_WAIT_MS).await;
            for (one, result) in wanted.iter().zip(results) {
                if result.is_err() {
                    one.layout.mark_stale();
                    one.layout.ends.forget(isolation, one.index);
                }
            }
            sleep_until(begun + WATCH_INTERVAL).await;
        }
    }

    /// `None` if the task has to end.
    fn watched_ends(&self, isolation: Isolation) -> Option<Vec<Wanted>> {
        let mut watched = self.watched.lock();
        let topics = watched.get_mut(&isolation.level())?;
        topics.retain(|_, (_, renewed)| renewed.elapsed() < WATCH_TIMEOUT);
        if topics.is_empty() {
            watched.remove(&isolation.level());
            return None;
        }
        let mut wanted = Vec::new();
        for (layout, _) in topics.values() {
            for (&index, _) in layout.leaders.iter().filter(|(_, (broker, _))| *broker == self.broker) {
                let end = layout.ends.get(isolation, index);
                wanted.extend(end.map(|offset| Wanted { layout: Arc::clone(layout), index, offset }));
            }
        }
        Some(wanted)
    }
}

/// Keeps the order as far as possible, since the broker fills its response in that order.
fn topics(wanted: &[Wanted], partition_max_bytes: i32) -> Vec<FetchTopic> {
    let (mut topics, mut places) = (Vec::new(), BTreeMap::new());
    for Wanted { layout, index, offset } in wanted {
        let place = *places.entry(&layout.topic).or_insert_with(|| {
            topics.push(FetchTopic { topic: layout.topic.as_str().into(), topic_id: layout.id.0, partitions: vec![] });
            topics.len() - 1
        });
        topics[place].partitions.push(FetchPartition {
            partition: *index,
            current_leader_epoch: layout.leaders.get(index).map_or(-1, |(_, epoch)| *epoch),
            fetch_offset: *offset,
            partition_max_bytes,
            ..FetchPartition::default()
        });
    }
    topics
}

fn read_response(response: FetchResponse, isolation: Isolation, wanted: &[Wanted]) -> Results {
    let (mut by_id, mut by_name) = (BTreeMap::new(), BTreeMap::new());
    for topic in response.responses {
        for data in topic.partitions {
            if topic.topic.is_empty() {
                by_id.insert((topic.topic_id, data.partition_index), data);
            } else {
                by_name.insert((topic.topic.to_string(), data.partition_index), data);
            }
        }
    }
    let read = |one: &Wanted| {
        let data = by_id.remove(&(one.layout.id.0, one.index));
        // The response to a throttled request has no partitions.
        let Some(data) = data.or_else(|| by_name.remove(&(one.layout.topic.to_string(), one.index))) else {
            return Ok(None);
        };
        if data.error_code != 0 {
            let subject = Subject::Partition(one.partition());
            return Err(Error::Refused { subject, code: data.error_code, message: None });
        }
        let is_stable = isolation == Isolation::ReadCommitted && data.last_stable_offset >= 0;
        let end = if is_stable { data.last_stable_offset } else { data.high_watermark };
        one.layout.ends.raise(isolation, one.index, end);
        let fetched = Fetched::new(one.partition(), one.offset, data);
        // A single partition always gets its first batch (KIP-74), unless tiered storage has not supplied it.
        if fetched.is_none() && wanted.len() == 1 && one.offset < end {
            let message = Some(format!("the leader has not loaded offset {} yet; try again later", one.offset));
            return Err(Error::Refused { subject: Subject::Partition(one.partition()), code: PENDING.code(), message });
        }
        Ok(fetched)
    };
    wanted.iter().map(read).collect()
}
