// SPDX-License-Identifier: Apache-2.0
//! A worker of a share group (KIP-932). Fetches from one leader at a time and never ahead: each acquired record uses
//! one of its delivery attempts, also if the caller does not read it.

mod acquired;
mod member;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::messages::{
    AcknowledgeType, ShareAcknowledgeRequest, ShareAcquireMode, ShareFetchRequest, ShareFetchResponse,
};
use odradek_wire::{ErrorCode, Records};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::cluster::{Client, REQUEST_TIMEOUT};
use crate::consumer::{FAILURE_TIMEOUT, LOOKUP_INTERVAL, MAX_WAIT_MS, RESPONSE_BYTES};
use crate::error::{Error, Subject, check};
pub use acquired::Acquired;
use member::Member;
use session::{CLOSE_EPOCH, Session};

/// How long a leader waits for records while another one may have some.
const SHORT_WAIT_MS: i32 = 10;
/// The wait of a poll that has no leader to ask, Kafka's `retry.backoff.ms`.
const IDLE_PAUSE: Duration = Duration::from_millis(100);

/// Options of a [`ShareConsumer`].
#[derive(Clone, Debug)]
pub struct ShareOptions {
    /// Name of the share group. The first member creates it.
    pub group: String,
    /// They must exist.
    pub topics: Vec<TopicName>,
    /// Most records of one poll, at least 1. Brokers before Kafka 4.2 round it up to whole batches.
    pub max_records: i32,
}

/// Acquires and acknowledges records. Its sessions end with the connections of its [`Client`], so all calls need the same
/// client, which no other share consumer uses.
#[derive(Debug)]
pub struct ShareConsumer {
    member: Member,
    max_records: i32,
    /// The assigned partitions by leader. A partition that has failed is missing until the next lookup.
    led: BTreeMap<i32, BTreeMap<(Uuid, i32), TopicPartition>>,
    next_lookup: Instant,
    /// By leader.
    sessions: BTreeMap<i32, Session>,
    last_leader: i32,
    /// Successive fetches without records and errors.
    empty_fetches: usize,
    /// Since when no fetch has succeeded.
    failing_since: Option<Instant>,
    unconfirmed: u64,
}

impl ShareConsumer {
    /// A member that joins with its first poll.
    pub fn new(ShareOptions { group, topics, max_records }: ShareOptions) -> Self {
        Self {
            member: Member::new(group, topics),
            max_records,
            led: BTreeMap::new(),
            next_lookup: Instant::now(),
            sessions: BTreeMap::new(),
            last_leader: -1,
            empty_fetches: 0,
            failing_since: None,
            unconfirmed: 0,
        }
    }

    /// Changes [`ShareOptions::max_records`].
    pub fn limit_records(&mut self, max_records: i32) {
        self.max_records = max_records;
    }

    /// Whether each leader has had no records twice in a row.
    pub fn is_idle(&self) -> bool {
        !self.led.is_empty() && self.empty_fetches >= 2 * self.led.len()
    }

    /// Number of records whose acknowledgement was sent or dropped without a confirmation. They may be delivered again.
    pub fn unconfirmed(&self) -> u64 {
        self.unconfirmed
    }

    /// Notes the outcome of a record, at most once. The next poll, commit or close sends it. Does not support
    /// [`AcknowledgeType::Renew`].
    pub fn acknowledge(&mut self, acquired: &Acquired, offset: Offset, outcome: AcknowledgeType) {
        match self.sessions.get_mut(&acquired.leader) {
            Some(session) => session.acknowledge(acquired.id, offset..=offset, outcome),
            None => self.unconfirmed += 1,
        }
    }

    /// Sends the acknowledgements and a heartbeat that is due, and waits up to 500 ms for records. The result may be empty.
    /// A retriable error of leaders is returned only after no fetch has succeeded for a minute. A cancelled call closes a
    /// connection, which releases its records.
    pub async fn poll(&mut self, client: &mut Client) -> Result<Vec<Acquired>, Error> {
        if self.member.heartbeat_if_due(client).await? {
            self.led.clear();
            (self.next_lookup, self.empty_fetches) = (Instant::now(), 0);
        }
        let lacks_leader = self.led.values().map(BTreeMap::len).sum::<usize>() < self.member.assigned.len();
        if lacks_leader && Instant::now() >= self.next_lookup {
            self.look_up_leaders(client).await?;
        }
        let next = self.led.keys().find(|id| **id > self.last_leader).or_else(|| self.led.keys().next()).copied();
        self.commit_except(client, next).await?;
        let Some(leader) = next else {
            sleep(IDLE_PAUSE).await;
            return Ok(Vec::new());
        };
        self.last_leader = leader;
        match self.fetch(client, leader).await {
            Ok(response) => self.read_response(leader, response),
            Err(error) => {
                self.led.remove(&leader);
                self.note_failure(error).map(|()| Vec::new())
            }
        }
    }

    /// Sends the acknowledgements, and waits for their results. See [`Self::unconfirmed`] for those that fail.
    pub async fn commit(&mut self, client: &mut Client) -> Result<(), Error> {
        self.commit_except(client, None).await
    }

    /// Sends the acknowledgements, releases all other records, and leaves the group.
    pub async fn close(&mut self, client: &mut Client) -> Result<(), Error> {
        self.sessions.values_mut().for_each(|session| session.epoch = CLOSE_EPOCH);
        let committed = self.commit(client).await;
        self.led.clear();
        committed.and(self.member.leave(client).await)
    }

    async fn commit_except(&mut self, client: &mut Client, skipped: Option<i32>) -> Result<(), Error> {
        let due = self.sessions.iter().filter(|(id, session)| Some(**id) != skipped && session.needs_request());
        for leader in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            match self.send_acknowledgements(client, leader).await {
                Err(error) if !error.is_retriable() => return Err(error),
                // The records count as unconfirmed, and the next fetch opens a new session.
                _ => {}
            }
        }
        Ok(())
    }

    async fn send_acknowledgements(&mut self, client: &mut Client, leader: i32) -> Result<(), Error> {
        let Some(mut session) = self.sessions.remove(&leader) else { return Ok(()) };
        let mut sent = session.count_acknowledged();
        self.unconfirmed += sent.values().sum::<u64>();
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.member.group.as_str().into()),
            member_id: Some(self.member.id.clone()),
            ..session.next_acknowledge()
        };
        let response = client.call_broker(leader, REQUEST_TIMEOUT, |_| request.clone()).await?;
        check(|| self.member.subject(), response.error_code, response.error_message.as_deref())?;
        for topic in &response.responses {
            for done in topic.partitions.iter().filter(|one| one.error_code == 0) {
                self.unconfirmed -= sent.remove(&(topic.topic_id, done.partition_index)).unwrap_or(0);
            }
        }
        if request.share_session_epoch != CLOSE_EPOCH {
            self.sessions.insert(leader, session);
        }
        Ok(())
    }

    /// The session is kept only after a success: otherwise its epoch at the leader is unknown.
    async fn fetch(&mut self, client: &mut Client, leader: i32) -> Result<ShareFetchResponse, Error> {
        let mut session = self.sessions.remove(&leader).unwrap_or_default();
        let mut sent = session.count_acknowledged();
        self.unconfirmed += sent.values().sum::<u64>();
        let wanted: BTreeSet<_> = self.led.get(&leader).into_iter().flat_map(BTreeMap::keys).copied().collect();
        let long_wait_ms = MAX_WAIT_MS / i32::try_from(self.led.len()).unwrap_or(i32::MAX).max(1);
        let request = ShareFetchRequest {
            group_id: Some(self.member.group.as_str().into()),
            member_id: Some(self.member.id.clone()),
            max_wait_ms: if self.empty_fetches < self.led.len() { SHORT_WAIT_MS } else { long_wait_ms },
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES,
            max_records: self.max_records,
            batch_size: self.max_records,
            share_acquire_mode: ShareAcquireMode::RecordLimit.into(),
            ..session.next_fetch(wanted)
        };
        let response = client.call_broker(leader, REQUEST_TIMEOUT, |_| request.clone()).await?;
        check(|| self.member.subject(), response.error_code, response.error_message.as_deref())?;
        for topic in &response.responses {
            for done in topic.partitions.iter().filter(|one| one.acknowledge_error_code == 0) {
                self.unconfirmed -= sent.remove(&(topic.topic_id, done.partition_index)).unwrap_or(0);
            }
        }
        self.sessions.insert(leader, session);
        Ok(response)
    }

    fn read_response(&mut self, leader: i32, response: ShareFetchResponse) -> Result<Vec<Acquired>, Error> {
        let mut led = self.led.remove(&leader).unwrap_or_default();
        let mut all = Vec::new();
        self.empty_fetches += 1;
        for topic in response.responses {
            for data in topic.partitions {
                let id = (topic.topic_id, data.partition_index);
                let Some(partition) = led.get(&id).cloned() else { continue };
                let subject = || Subject::Partition(partition.clone());
                if let Err(error) = check(subject, data.error_code, data.error_message.as_deref()) {
                    led.remove(&id);
                    self.note_failure(error)?;
                } else if !data.acquired_records.is_empty() {
                    let batches = data.records.and_then(Records::into_bytes).unwrap_or_default();
                    let acquired = Acquired::new(leader, topic.topic_id, partition, batches, data.acquired_records);
                    for gap in acquired.gaps()? {
                        self.sessions.entry(leader).or_default().acknowledge(id, gap, AcknowledgeType::Gap);
                    }
                    self.empty_fetches = 0;
                    all.push(acquired);
                }
            }
        }
        if !led.is_empty() {
            self.led.insert(leader, led);
            self.failing_since = None;
        }
        Ok(all)
    }

    /// Returns the error if it is permanent, or has lasted too long.
    fn note_failure(&mut self, error: Error) -> Result<(), Error> {
        (self.next_lookup, self.empty_fetches) = (Instant::now() + LOOKUP_INTERVAL, 0);
        let is_too_long = self.failing_since.get_or_insert_with(Instant::now).elapsed() > FAILURE_TIMEOUT;
        if is_too_long || !error.is_retriable() {
            self.failing_since = None;
            return Err(error);
        }
        Ok(())
    }

    async fn look_up_leaders(&mut self, client: &mut Client) -> Result<(), Error> {
        self.next_lookup = Instant::now() + LOOKUP_INTERVAL;
        let topics = match client.topics(Some(&self.member.topics)).await {
            Ok(topics) => topics,
            // Waiting would delay the message about a deleted topic.
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => return Err(error),
            Err(error) => return self.note_failure(error),
        };
        self.led.clear();
        for found in topics {
            let Some(topic) = found.name.as_deref().and_then(|name| TopicName::new(name).ok()) else { continue };
            for one in found.partitions.iter().filter(|one| one.leader_id >= 0) {
                let id = (found.topic_id, one.partition_index);
                if self.member.assigned.contains(&id) {
                    let partition = TopicPartition { topic: topic.clone(), partition: one.partition_index };
                    self.led.entry(one.leader_id).or_default().insert(id, partition);
                }
            }
        }
        if self.led.is_empty() {
            return self.note_failure(Error::refused(self.member.subject(), ErrorCode::LeaderNotAvailable));
        }
        Ok(())
    }
}
