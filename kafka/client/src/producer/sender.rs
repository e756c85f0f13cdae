// SPDX-License-Identifier: Apache-2.0
//! The background task of a producer. It owns all state and never waits for a broker, because each request runs in a
//! separate task.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use odradek_model::{TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::queue::{Ledger, Outcome, Pending};
use super::requests::{Found, Lookups, Produce, Produced};
use super::topic::{CountReply, Topic, refuse};
use super::write::{Acks, ProducerOptions, Write, WriteError, WriteResults, Written, encode_batch};
use crate::connection::{ClientConfig, Connection};
use crate::error::{Error, Subject};
use crate::hedging::LATE_AFTER;
use crate::retry::FIRST_PAUSE;

/// Topics with cached metadata and sequences. One with a few partitions takes about 4 KB.
const MAX_TOPICS: usize = 512;
/// How long an unused topic stays cached, Kafka's `metadata.max.idle.ms`.
const TOPIC_IDLE_TIMEOUT: Duration = Duration::from_mins(5);
/// How long an unused connection stays open. A service has a producer for each account.
const CONNECTION_IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// A request of this size gets no further batch. Far below the 100 MiB of `socket.request.max.bytes`.
const FULL_REQUEST_BYTES: usize = 4 << 20;
/// A broker has one request at a time, so that records collect into batches. A request of this age may be waiting for
/// a dead follower, so the other partitions continue on another connection.
const SLOW_REQUEST_AGE: Duration = Duration::from_millis(100);
/// Requests in flight to a broker, and so connections; Kafka's `max.in.flight.requests.per.connection`.
const MAX_BROKER_REQUESTS: usize = 5;
/// Timeout of a request whose records are about to expire.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Precision of back-offs and timeouts while records wait, and otherwise.
const BUSY_TICK: Duration = Duration::from_millis(25);
const IDLE_TICK: Duration = Duration::from_secs(10);
/// Commands between two looks at the responses.
const MAX_STEP_COMMANDS: usize = 1024;

pub(super) enum Command {
    Write(Write, OwnedSemaphorePermit, oneshot::Sender<WriteResults>),
    CountPartitions(TopicName, CountReply),
    SetConfig(Arc<ClientConfig>),
    #[cfg(feature = "planted-bugs")]
    Plant(super::PlantedBug),
}

/// The end of a request.
enum Completion {
    Produce { broker: i32, begun: Instant, produced: Box<Produced> },
    Metadata { lookups: Box<Lookups>, begun: Instant, topics: Vec<(TopicName, Found)> },
    ProducerId { lookups: Box<Lookups>, id: Result<(i64, i16), Error> },
}

/// A write of which some records have no result.
struct OpenWrite {
    results: Vec<Option<Result<Written, WriteError>>>,
    missing: usize,
    reply: oneshot::Sender<WriteResults>,
    memory: (OwnedSemaphorePermit, Option<Box<dyn Send>>),
}

#[derive(Default)]
struct Broker {
    /// `None` if the last metadata does not list the broker.
    address: Option<String>,
    /// Connections without a request, with the times of their last use.
    idle: Vec<(Connection, Instant)>,
    /// When each request in flight began.
    requests: Vec<Instant>,
    throttled_until: Option<Instant>,
    /// Ends the requests in flight that are late.
    fenced: Arc<Notify>,
}

impl Broker {
    fn is_throttled(&self, now: Instant) -> bool {
        self.throttled_until.is_some_and(|until| now < until)
    }

    fn accepts_request(&self, now: Instant, acks: Acks) -> bool {
        // Without responses, only a single connection keeps the order.
        let limit = if acks == Acks::None { 1 } else { MAX_BROKER_REQUESTS };
        !self.is_throttled(now)
            && self.requests.len() < limit
            && self.requests.iter().all(|begun| now - *begun >= SLOW_REQUEST_AGE)
    }

    fn begin_request(&mut self, now: Instant) -> Produce {
        self.requests.push(now);
        let connection =
            std::iter::from_fn(|| self.idle.pop()).find_map(|(mut idle, _)| idle.is_open().then_some(idle));
        let address = self.address.clone().unwrap_or_default();
        let fenced = Arc::clone(&self.fenced);
        Produce { address, connection, fenced, topics: BTreeMap::new(), bytes: 0, timeout: MIN_REQUEST_TIMEOUT }
    }
}

/// A queue whose attempt can begin.
struct Ready {
    oldest: Instant,
    leader: i32,
    partition: TopicPartition,
}

pub(super) struct Sender {
    config: Arc<ClientConfig>,
    options: ProducerOptions,
    topics: BTreeMap<TopicName, Topic>,
    /// The topics for which callers wait. They are not evicted.
    busy: BTreeSet<TopicName>,
    brokers: BTreeMap<i32, Broker>,
    ledger: Ledger,
    writes: BTreeMap<u64, OpenWrite>,
    next_write: u64,
    /// `None` during a lookup.
    lookups: Option<Box<Lookups>>,
    last_lookup: Instant,
    /// When a producer id may be requested again.
    next_id_request: Instant,
    requests: JoinSet<Completion>,
}

impl Sender {
    pub(super) fn new(config: ClientConfig, options: ProducerOptions) -> Self {
        Self {
            lookups: Some(Box::new(Lookups::new(config.clone(), options))),
            config: Arc::new(config),
            options,
            topics: BTreeMap::new(),
            busy: BTreeSet::new(),
            brokers: BTreeMap::new(),
            ledger: Ledger::default(),
            writes: BTreeMap::new(),
            next_write: 0,
            last_lookup: Instant::now(),
            next_id_request: Instant::now(),
            requests: JoinSet::new(),
        }
    }

    /// Runs until the channel is closed and each write has its results.
    pub(super) async fn run(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        let (mut busy_tick, mut idle_tick) = (pin!(sleep(BUSY_TICK)), pin!(sleep(IDLE_TICK)));
        let mut is_open = true;
        while is_open || !self.writes.is_empty() {
            tokio::select! {
                command = commands.recv(), if is_open => match command {
                    Some(command) => self.accept(command),
                    None => is_open = false,
                },
                Some(ended) = self.requests.join_next() => match ended {
                    Ok(completion) => self.complete(completion, Instant::now()),
                    // The runtime stops, or the request has panicked. Callers get an unknown outcome.
                    Err(_) => return,
                },
                () = &mut busy_tick, if !self.busy.is_empty() => busy_tick.as_mut().reset(Instant::now() + BUSY_TICK),
                () = &mut idle_tick => {
                    self.release_idle(Instant::now());
                    idle_tick.as_mut().reset(Instant::now() + IDLE_TICK);
                }
            }
            for command in std::iter::from_fn(|| commands.try_recv().ok()).take(MAX_STEP_COMMANDS) {
                self.accept(command);
            }
            let now = Instant::now();
            let (ready, needs_id) = self.advance_topics(now);
            self.send_batches(ready, now);
            self.look_up(needs_id, now);
            self.reply();
        }
    }

    fn accept(&mut self, command: Command) {
        let now = Instant::now();
        match command {
            Command::Write(write, _, reply) if write.records.is_empty() => drop(reply.send(Ok(Vec::new()))),
            Command::Write(Write { topic, records, compression, stops_at_failure, hold }, permit, reply) => {
                let (number, missing) = (self.next_write, records.len());
                let pending = records.into_iter().enumerate().map(|(index, (chosen_partition, record))| Pending {
                    id: (number, index),
                    record,
                    chosen_partition,
                    arrived: now,
                    compression,
                    stops_at_failure,
                });
                match self.use_topic(topic, now) {
                    Ok(topic) => topic.push(pending.collect()),
                    Err(error) => return drop(reply.send(Err(error))),
                }
                self.next_write += 1;
                let results = vec![None; missing];
                self.writes.insert(number, OpenWrite { results, missing, reply, memory: (permit, hold) });
            }
            Command::CountPartitions(topic, reply) => match self.use_topic(topic, now) {
                Ok(topic) => topic.count_partitions(reply, now),
                Err(error) => drop(reply.send(Err(error))),
            },
            Command::SetConfig(config) => self.config = config,
            #[cfg(feature = "planted-bugs")]
            Command::Plant(bug) => self.ledger.planted.bug = Some(bug),
        }
    }

    fn use_topic(&mut self, name: TopicName, now: Instant) -> Result<&mut Topic, Error> {
        if self.topics.len() >= MAX_TOPICS && !self.topics.contains_key(&name) {
            let idle = self.topics.iter().filter(|(name, _)| !self.busy.contains(*name));
            // Wrong names go first: the eviction of a topic with sequences costs a producer id.
            let unused = idle.min_by_key(|(_, topic)| (!topic.queues.is_empty(), topic.last_used));
            let unused = unused.ok_or_else(|| overloaded("writes to too many topics are waiting"))?.0.clone();
            if let Some(mut topic) = self.topics.remove(&unused) {
                topic.empty_queues(&mut self.ledger);
            }
        }
        self.busy.insert(name.clone());
        let topic = self.topics.entry(name).or_insert_with_key(|name| Topic::new(name.clone(), now));
        topic.last_used = now;
        Ok(topic)
    }

    /// Places and expires records. Returns the queues that can send, and whether others lack a producer id.
    fn advance_topics(&mut self, now: Instant) -> (Vec<Ready>, bool) {
        let (mut ready, mut needs_id) = (Vec::new(), false);
        let Self { topics, brokers, ledger, options, .. } = self;
        let is_late = |arrived: Instant| now - arrived >= options.delivery_timeout;
        self.busy.retain(|name| {
            let topic = topics.get_mut(name).expect("a busy topic is not evicted");
            topic.place(now, options.delivery_timeout, ledger);
            let (mut is_stale, mut is_delayed) = (false, false);
            for (partition, leader, queue) in topic.busy_queues() {
                let partition = || TopicPartition { topic: name.clone(), partition };
                let broker = leader.and_then(|leader| brokers.get(&leader)).filter(|broker| broker.address.is_some());
                if queue.oldest().is_some_and(is_late) {
                    let code = match broker {
                        None => ErrorCode::LeaderNotAvailable,
                        Some(broker) if broker.is_throttled(now) => ErrorCode::ThrottlingQuotaExceeded,
                        Some(_) => ErrorCode::RequestTimedOut,
                    };
                    queue.expire(is_late, &Arc::new(Error::refused(Subject::Partition(partition()), code)), ledger);
                }
                is_delayed |= queue.oldest().is_some_and(|arrived| now - arrived >= LATE_AFTER);
                is_stale |= broker.is_none() || queue.is_retrying() && !queue.is_in_flight();
                if let (Some(leader), Some(broker), Some(oldest)) = (leader, broker, queue.oldest())
                    && queue.is_ready(now)
                {
                    if options.acks == Acks::All && !queue.acquire_producer_id(ledger) {
                        needs_id = true;
                    } else if broker.accepts_request(now, options.acks) {
                        ready.push(Ready { oldest, leader, partition: partition() });
                    }
                }
            }
            topic.is_stale |= is_stale;
            if is_delayed {
                topic.suspect_leaders(now);
            }
            !topic.is_idle()
        });
        (ready, needs_id)
    }

    /// Sends one request to each leader, with the oldest records first.
    fn send_batches(&mut self, mut ready: Vec<Ready>, now: Instant) {
        ready.sort_unstable_by_key(|ready| ready.oldest);
        let mut requests = BTreeMap::new();
        for Ready { oldest, leader, partition } in ready {
            let topic = self.topics.get_mut(&partition.topic).expect("a busy topic is not evicted");
            let queue = topic.queues.get_mut(&partition.partition).expect("the queue is ready");
            let broker = self.brokers.entry(leader).or_default();
            let (is_retry, request) =
                requests.entry(leader).or_insert_with(|| (queue.is_retrying(), broker.begin_request(now)));
            // A response waits for its slowest partition, so retries share no request with first attempts.
            if *is_retry != queue.is_retrying() || request.bytes >= FULL_REQUEST_BYTES {
                continue;
            }
            let (header, records) = queue.begin_attempt();
            let batch = encode_batch(header, records);
            let remaining = self.options.delivery_timeout.saturating_sub(now - oldest);
            request.timeout = request.timeout.max(remaining.min(self.options.request_timeout()));
            request.bytes += batch.len();
            request
                .topics
                .entry(partition.topic)
                .or_insert((topic.id, Vec::new()))
                .1
                .push((partition.partition, batch));
        }
        for (broker, (_, request)) in requests {
            let (config, options) = (Arc::clone(&self.config), self.options);
            self.requests.spawn(async move {
                Completion::Produce { broker, begun: now, produced: Box::new(request.send(&config, options).await) }
            });
        }
    }

    /// Requests a producer id or metadata, if one is due.
    fn look_up(&mut self, needs_id: bool, now: Instant) {
        let needs_id = needs_id && self.next_id_request <= now;
        let due = || self.busy.iter().filter(|name| self.topics[*name].needs_lookup(now));
        let Some(mut lookups) = self.lookups.take_if(|_| needs_id || due().next().is_some()) else { return };
        let names = due().cloned().collect();
        lookups.client.set_config(ClientConfig::clone(&self.config));
        self.last_lookup = now;
        self.requests.spawn(async move {
            if needs_id {
                Completion::ProducerId { id: lookups.producer_id().await, lookups }
            } else {
                Completion::Metadata { topics: lookups.topics(names).await, begun: now, lookups }
            }
        });
    }

    fn complete(&mut self, completion: Completion, now: Instant) {
        match completion {
            Completion::Produce { broker, begun, produced } => {
                let Produced { connection, throttle, outcomes } = *produced;
                let broker = self.brokers.entry(broker).or_default();
                broker.requests.retain(|other| *other != begun);
                broker.idle.extend(connection.map(|connection| (connection, now)));
                // The quota may be raised meanwhile, which only a request finds out.
                let until = now + throttle.min(self.options.delivery_timeout);
                broker.throttled_until = broker.throttled_until.max(Some(until));
                for (partition, outcome) in outcomes {
                    self.end_attempt(&partition, outcome, now);
                }
            }
            Completion::Metadata { lookups, begun, topics } => {
                self.set_brokers(&lookups);
                self.lookups = Some(lookups);
                for (name, found) in topics {
                    let Some(topic) = self.topics.get_mut(&name) else { continue };
                    match found {
                        Ok(metadata) => topic.set_metadata(&metadata, begun, now),
                        Err(error) => {
                            topic.fail_lookup(error.into(), self.options.creates_topics, now, &mut self.ledger);
                        }
                    }
                }
                self.abandon_fenced_brokers();
            }
            Completion::ProducerId { lookups, id } => {
                (self.lookups, self.next_id_request) = (Some(lookups), now + FIRST_PAUSE);
                match id {
                    Ok(id) => self.ledger.fresh_id = Some(id),
                    Err(error) if error.is_retriable() => {}
                    Err(error) => self.refuse_without_id(&Arc::new(error)),
                }
            }
        }
    }

    fn end_attempt(&mut self, partition: &TopicPartition, outcome: Outcome, now: Instant) {
        let queue = self.topics.get_mut(&partition.topic).and_then(|topic| topic.queues.get_mut(&partition.partition));
        queue.expect("a queue stays while it is in flight").end_attempt(outcome, now, &mut self.ledger);
    }

    fn set_brokers(&mut self, lookups: &Lookups) {
        for id in lookups.client.brokers() {
            self.brokers.entry(id).or_default();
        }
        self.brokers.retain(|id, broker| {
            let address = lookups.client.address(*id).ok();
            if broker.address != address {
                (broker.address, broker.idle) = (address, Vec::new());
            }
            broker.address.is_some() || !broker.requests.is_empty()
        });
    }

    /// Ends the late requests to brokers that the metadata no longer lists, so that the new leaders get their batches.
    fn abandon_fenced_brokers(&mut self) {
        // A partition without a new leader returns to the same broker. Without idempotence, that broker could append
        // both the abandoned batch and its retry.
        let mut queues = self.topics.values_mut().flat_map(Topic::busy_queues);
        if self.options.acks != Acks::All && queues.any(|(_, leader, queue)| leader.is_none() && queue.is_in_flight()) {
            return;
        }
        for broker in self.brokers.values().filter(|broker| broker.address.is_none()) {
            broker.fenced.notify_waiters();
        }
    }

    fn refuse_without_id(&mut self, cause: &Arc<Error>) {
        for (_, _, queue) in self.topics.values_mut().flat_map(Topic::busy_queues) {
            if !queue.acquire_producer_id(&self.ledger) {
                refuse(queue.withdraw(cause, &mut self.ledger), cause, &mut self.ledger);
            }
        }
    }

    /// Replies to the writes that are complete.
    fn reply(&mut self) {
        for ((number, index), result) in std::mem::take(&mut self.ledger.results) {
            let Entry::Occupied(mut entry) = self.writes.entry(number) else { unreachable!("a write stays open") };
            let write = entry.get_mut();
            assert!(write.results[index].replace(result).is_none(), "a record has one result");
            write.missing -= 1;
            if write.missing > 0 {
                continue;
            }
            let OpenWrite { results, reply, memory, .. } = entry.remove();
            // The caller's next write finds the memory free.
            drop(memory);
            let results: Vec<_> = results.into_iter().flatten().collect();
            let is_refused = results.iter().all(|result| result.as_ref().is_err_and(|error| error.partition < 0));
            let _ = reply.send(match &results[0] {
                Err(error) if is_refused => Err(error.clone().into()),
                _ => Ok(results),
            });
        }
    }

    fn release_idle(&mut self, now: Instant) {
        self.topics.retain(|name, topic| {
            let stays = self.busy.contains(name) || now - topic.last_used < TOPIC_IDLE_TIMEOUT;
            if !stays {
                topic.empty_queues(&mut self.ledger);
            }
            stays
        });
        for broker in self.brokers.values_mut() {
            broker.idle.retain(|(_, used)| now - *used < CONNECTION_IDLE_TIMEOUT);
        }
        if let Some(lookups) = self.lookups.as_mut().filter(|_| now - self.last_lookup >= CONNECTION_IDLE_TIMEOUT) {
            lookups.client.close_connections();
        }
    }
}

/// The error of a write that exceeds a limit of the producer.
pub(super) fn overloaded(message: &str) -> Error {
    let code = ErrorCode::ThrottlingQuotaExceeded.code();
    Error::Refused { subject: Subject::Cluster, code, message: Some(message.to_owned()) }
}
