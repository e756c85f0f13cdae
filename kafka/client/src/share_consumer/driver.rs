// SPDX-License-Identifier: Apache-2.0
//! The tasks of a share consumer: one runs the loop around the dispatcher, one sends heartbeats and lookups, and one is
//! started for each request to a leader.
//!
//! As a result, an unresponsive broker does not delay acknowledgements to other brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{mem, slice};

use odradek_model::{TopicName, TopicPartition};
use odradek_wire::messages::{ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};
use odradek_wire::{ApiKey, ErrorCode, Records, Text};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::acquired::{Acquired, RetainBatches, Terms};
use super::dispatcher::{Command, Dispatcher, LeaderRequest, LeaderResponse, SHORT_WAIT, is_permanent};
use super::member::Member;
use super::session::PartitionId;
use crate::cluster::{Client, REQUEST_TIMEOUT};
use crate::connection::ClientConfig;
use crate::consumer::{LOOKUP_INTERVAL, LeaderConnection};
use crate::error::{Error, Subject, check};
use crate::hedging::LATE_AFTER;
use crate::memory::RecordMemory;

/// The consumer leaves the group after this time without callers and locks. Each join changes the assignment of all
/// members, which takes up to a heartbeat interval of 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// For the last acknowledgements, and for leaving the group. A broker has 5 s to store an acknowledgement
/// (`share.coordinator.write.timeout.ms`).
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// For a lookup and a heartbeat, which a coordinator has 5 s to store. A slower broker may have lost its partitions.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(8);
/// Time for a new connection to each broker after that.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The precision of timeouts while no caller waits.
const IDLE_TICK: Duration = Duration::from_millis(250);
/// Time between heartbeats before the first assignment, Kafka's `retry.backoff.ms`.
const JOIN_INTERVAL: Duration = Duration::from_millis(100);
/// A job without a caller is kept for this part of its lock, so that the next caller has most of it.
const KEPT_PART: u32 = 3;
/// That part of a lock of one minute. Locks can last for hours, while other workers could run the job.
const MAX_KEPT_TIME: Duration = Duration::from_secs(20);
/// The first version of ShareFetch and ShareAcknowledge that renews locks (KIP-1222).
const RENEW_VERSION: i16 = 2;
/// For a response to ShareAcknowledge: 2,000 partitions with an error message each.
const MAX_RESULT_BYTES: usize = 512 << 10;

/// Options of a [`ShareConsumer`](crate::ShareConsumer).
#[derive(Clone, Debug)]
pub struct ShareOptions {
    /// Name of the share group. The first member creates it.
    pub group: String,
    /// It must exist.
    pub topic: TopicName,
    pub memory: RecordMemory,
    /// Needed if other readers share the memory.
    pub retained: Option<Arc<dyn RetainBatches>>,
}

impl ShareOptions {
    /// For a consumer with memory of its own.
    pub fn new(group: String, topic: TopicName) -> Self {
        Self { group, topic, memory: RecordMemory::default(), retained: None }
    }
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) options: ShareOptions,
    pub(super) config: watch::Sender<ClientConfig>,
    pub(super) is_active: AtomicBool,
}

impl Shared {
    fn config(&self) -> ClientConfig {
        self.config.borrow().clone()
    }

    fn group(&self) -> Subject {
        Subject::Group(self.options.group.clone())
    }

    fn partition(&self, partition: i32) -> TopicPartition {
        TopicPartition { topic: self.options.topic.clone(), partition }
    }
}

/// The result of a lookup, by broker.
#[derive(Default)]
struct Leaders {
    partitions: BTreeMap<i32, BTreeSet<PartitionId>>,
    addresses: BTreeMap<i32, String>,
}

/// Lets the requests to leaders ask for lookups, and learn from them whether a leader has been fenced.
#[derive(Default)]
struct BrokerWatch {
    lookup_wanted: Notify,
    /// The brokers that the last lookup has listed.
    listed: Mutex<BTreeSet<i32>>,
}

impl BrokerWatch {
    fn is_listed(&self, broker: i32) -> bool {
        self.listed.lock().contains(&broker)
    }

    /// Waits for a request until it times out, or until it is late and its leader has been fenced. A fenced broker has
    /// lost its partitions, and with them all locks.
    async fn await_response<T>(
        &self,
        leader: i32,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let fenced = async {
            sleep(LATE_AFTER).await;
            while self.is_listed(leader) {
                self.lookup_wanted.notify_one();
                sleep(IDLE_TICK).await;
            }
        };
        let code = tokio::select! {
            biased;
            outcome = request => return outcome,
            () = fenced => ErrorCode::NotLeaderOrFollower,
            () = sleep(REQUEST_TIMEOUT) => ErrorCode::RequestTimedOut,
        };
        Err(Error::refused(Subject::Broker(leader), code))
    }
}

pub(super) async fn run(shared: Arc<Shared>, mut commands: mpsc::UnboundedReceiver<Command>) {
    let mut request_count = 0;
    while let Some(command) = commands.recv().await {
        match command {
            Command::Receive(..) => {
                shared.is_active.store(true, Ordering::SeqCst);
                let has_stopped = Box::pin(serve(&shared, command, &mut commands, &mut request_count)).await;
                shared.is_active.store(false, Ordering::SeqCst);
                if has_stopped {
                    return;
                }
            }
            Command::Acknowledge(_) => {}
            Command::StopFetching | Command::Close => return,
        }
    }
}

/// One membership, from the first caller until the consumer is idle or closed. Returns whether it has stopped fetching.
async fn serve(
    shared: &Arc<Shared>,
    first: Command,
    commands: &mut mpsc::UnboundedReceiver<Command>,
    request_count: &mut u64,
) -> bool {
    // Has at most the jobs that are locked.
    let (unclaimed, mut returned) = mpsc::unbounded_channel();
    let ((found, mut lookups), brokers) = (mpsc::channel(1), Arc::new(BrokerWatch::default()));
    let member = Member::new(shared.options.group.clone(), shared.options.topic.clone());
    let member_id = member.id.clone();
    let mut membership = tokio::spawn(keep_membership(Arc::clone(shared), member, found, Arc::clone(&brokers)));
    let (mut calls, mut connections, mut addresses) = (JoinSet::new(), BTreeMap::new(), BTreeMap::new());
    let (mut last_use, mut close_deadline) = (Instant::now(), None);
    let mut dispatcher = Dispatcher::new(shared.group(), unclaimed, last_use);
    dispatcher.handle(first, last_use);
    let deadline = loop {
        let now = Instant::now();
        let mut requests = dispatcher.advance(now);
        if dispatcher.has_waiters() || dispatcher.locks() > 0 {
            last_use = now;
        } else if dispatcher.has_failed() || now > last_use + IDLE_TIMEOUT {
            close_deadline.get_or_insert(now + CLOSE_TIMEOUT);
        }
        if close_deadline.is_some() {
            requests.extend(dispatcher.close_sessions());
        }
        for (leader, request) in requests {
            *request_count += 1;
            let call = Call {
                shared: Arc::clone(shared),
                member_id: member_id.clone(),
                leader,
                address: addresses.get(&leader).cloned().unwrap_or_default(),
                number: *request_count,
            };
            let (sent, brokers) = (Box::pin(call.send(connections.remove(&leader), request)), Arc::clone(&brokers));
            calls.spawn(async move { (leader, brokers.await_response(leader, sent).await) });
        }
        if let Some(deadline) = close_deadline.filter(|deadline| calls.is_empty() || now >= *deadline) {
            break deadline;
        }
        if mem::take(&mut dispatcher.needs_lookup) {
            brokers.lookup_wanted.notify_one();
        }
        let tick = if dispatcher.has_waiters() && calls.is_empty() { SHORT_WAIT } else { IDLE_TICK };
        tokio::select! {
            // Returned jobs go first, or the next caller would cause a fetch.
            biased;
            Some(jobs) = returned.recv() => dispatcher.take_back(jobs),
            Some(Ok((leader, outcome))) = calls.join_next() => {
                let response = outcome.map(|(response, connection)| {
                    connections.insert(leader, connection);
                    response
                });
                dispatcher.complete(leader, response, Instant::now());
            }
            Some(lookup) = lookups.recv() => match lookup {
                Ok(leaders) => {
                    dispatcher.led = leaders.partitions;
                    addresses.extend(leaders.addresses);
                }
                Err(error) => dispatcher.fail(error),
            },
            command = commands.recv(), if close_deadline.is_none() => {
                let (command, now) = (command.unwrap_or(Command::Close), Instant::now());
                close_deadline = matches!(command, Command::Close).then_some(now + CLOSE_TIMEOUT);
                dispatcher.handle(command, now);
            }
            () = sleep(tick) => {}
        }
    };
    drop(lookups);
    _ = timeout_at(deadline, &mut membership).await;
    membership.abort();
    dispatcher.is_stopping
}

/// Sends heartbeats and reports the leaders until `found` is closed. Then leaves the group.
async fn keep_membership(
    shared: Arc<Shared>,
    mut member: Member,
    found: mpsc::Sender<Result<Leaders, Error>>,
    brokers: Arc<BrokerWatch>,
) {
    let mut client = Client::unconnected(shared.config());
    let steps = async {
        loop {
            client.set_config(shared.config());
            let Ok(refreshed) = timeout(REFRESH_TIMEOUT, refresh(&mut client, &mut member, &found, &brokers)).await
            else {
                if let Err(error) = client.reconnect_within(RECONNECT_TIMEOUT).await {
                    _ = found.send(Err(error)).await;
                }
                continue;
            };
            match refreshed {
                Ok(_) if !member.has_started => sleep(JOIN_INTERVAL).await,
                Ok(is_complete) => {
                    sleep(LOOKUP_INTERVAL).await;
                    if is_complete {
                        _ = timeout_at(member.next_heartbeat, brokers.lookup_wanted.notified()).await;
                    }
                }
                Err(error) => {
                    member.has_started &= !is_permanent(&error);
                    _ = found.send(Err(error)).await;
                    sleep(LOOKUP_INTERVAL).await;
                }
            }
        }
    };
    tokio::select! {
        () = steps => {}
        () = found.closed() => {}
    }
    _ = member.leave(&mut client).await;
}

/// Returns whether each partition has a leader. The lookup is first, so that a wrong topic creates no group.
async fn refresh(
    client: &mut Client,
    member: &mut Member,
    found: &mpsc::Sender<Result<Leaders, Error>>,
    brokers: &BrokerWatch,
) -> Result<bool, Error> {
    let (mut leaders, mut is_complete) = (Leaders::default(), true);
    for topic in client.topics(Some(slice::from_ref(&member.topic))).await? {
        for partition in topic.partitions {
            let Ok(address) = client.address(partition.leader_id) else {
                is_complete = false;
                continue;
            };
            leaders.addresses.insert(partition.leader_id, address);
            leaders
                .partitions
                .entry(partition.leader_id)
                .or_default()
                .insert((topic.topic_id, partition.partition_index));
        }
    }
    *brokers.listed.lock() = client.brokers().collect();
    if !member.has_started {
        member.heartbeat(client).await?;
    }
    if member.has_started {
        _ = found.send(Ok(leaders)).await;
        if Instant::now() >= member.next_heartbeat {
            member.heartbeat(client).await?;
        }
    }
    Ok(is_complete)
}

/// One request to a leader.
struct Call {
    shared: Arc<Shared>,
    member_id: Text,
    leader: i32,
    address: String,
    /// Unique in the consumer.
    number: u64,
}

impl Call {
    async fn send(
        self,
        mut last: Option<LeaderConnection>,
        request: LeaderRequest,
    ) -> Result<(LeaderResponse, LeaderConnection), Error> {
        let Self { shared, leader, address, .. } = &self;
        // A connection whose login expires (KIP-368) stays open until this request has moved the session and its locks.
        let connection = match last.take_if(LeaderConnection::is_open) {
            Some(connection) => connection,
            None => LeaderConnection::connect_for(ApiKey::ShareFetch, *leader, address, &shared.config()).await?,
        };
        let (group_id, member_id) = (Some(shared.options.group.as_str().into()), Some(self.member_id.clone()));
        match request {
            LeaderRequest::Fetch(request) => {
                let request = ShareFetchRequest { group_id, member_id, ..request };
                let (response, connection) = connection.fetch(&request, &shared.options.memory).await?;
                check(|| shared.group(), response.error_code, response.error_message.as_deref())?;
                let can_renew = connection.version() >= RENEW_VERSION;
                Ok((LeaderResponse::Fetch { partitions: self.read(response).await, can_renew }, connection))
            }
            LeaderRequest::Acknowledge(request) => {
                let request = ShareAcknowledgeRequest { group_id, member_id, ..request };
                let (response, connection) = connection.fetch(&request, &RecordMemory::new(MAX_RESULT_BYTES)).await?;
                check(|| shared.group(), response.error_code, response.error_message.as_deref())?;
                let mut results = BTreeMap::new();
                for topic in &response.responses {
                    for one in &topic.partitions {
                        let subject = || Subject::Partition(shared.partition(one.partition_index));
                        let result = check(subject, one.error_code, one.error_message.as_deref());
                        results.insert((topic.topic_id, one.partition_index), result);
                    }
                }
                let lock = lock_duration(response.acquisition_lock_timeout_ms);
                Ok((LeaderResponse::Acknowledge { results, lock }, connection))
            }
        }
    }

    /// The partitions with an error or with acquired offsets.
    async fn read(&self, response: ShareFetchResponse) -> Vec<(PartitionId, Result<Acquired, Error>)> {
        let ShareOptions { memory, retained, .. } = &self.shared.options;
        let (now, lock) = (Instant::now(), lock_duration(response.acquisition_lock_timeout_ms));
        let mut partitions = Vec::new();
        for topic in response.responses {
            for data in topic.partitions {
                let (id, partition) =
                    ((topic.topic_id, data.partition_index), self.shared.partition(data.partition_index));
                let subject = || Subject::Partition(partition.clone());
                if let Err(error) = check(subject, data.error_code, data.error_message.as_deref()) {
                    partitions.push((id, Err(error)));
                } else if !data.acquired_records.is_empty() {
                    let mut batches = data.records.and_then(Records::into_bytes).unwrap_or_default();
                    let mut terms = Terms {
                        fetch: self.number,
                        expires: now + lock,
                        kept_until: now + (lock / KEPT_PART).min(MAX_KEPT_TIME),
                    };
                    match retained.as_ref().map(|retained| retained.retain(&batches)) {
                        Some(Some(copy)) => batches = copy,
                        Some(None) => terms.kept_until = now,
                        None => {}
                    }
                    partitions
                        .push((id, Ok(Acquired::read(partition, batches, data.acquired_records, terms, memory).await)));
                }
            }
        }
        partitions
    }
}

fn lock_duration(milliseconds: i32) -> Duration {
    Duration::from_millis(milliseconds.try_into().unwrap_or(0))
}
