// SPDX-License-Identifier: Apache-2.0
//! Runs the state machine of the leader: sends its requests to the brokers, and its replies to the callers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use odradek_client::{Error as ClientError, NewRecord, PartitionClient, Subject};
use odradek_model::Account;
use odradek_registry::{
    Action, Command, Error, ErrorCode, Leader, MAX_BATCH_BYTES, Producer, Record, Reply, WriteFailure,
};
use odradek_service::Permit;
use odradek_wire::ErrorCode as KafkaCode;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::brokers::{Brokers, REQUEST_TIMEOUT, RETRY_BACKOFF, within};
use crate::election::Elected;
use crate::log::{ACCOUNT_HEADER, LEADER_HEADER, Log};

/// Writes that wait for the writer: the length of its queue. Further ones wait at a limit, where callers take turns.
pub(crate) const MAX_WRITES: usize = 64;
/// Time for a request that waits for the election of a partition leader, or for the creation of a topic.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// InitProducerId needs a valid value, although the leader has no transactions. This is Kafka's default.
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;

type ReplySender = oneshot::Sender<Result<Reply, Error>>;

struct Submission {
    command: Command,
    account: Account,
    reply: ReplySender,
    /// Counts the command in its caller's allowance of the queue, where it stays even if the caller disconnects.
    turn: Arc<Permit>,
}

/// The handle of the task.
pub(crate) struct Writer(mpsc::Sender<Submission>);

impl Writer {
    /// `own_url` is `None` for the only instance, which needs no election.
    pub(crate) fn start(
        log: Arc<Log>,
        brokers: Brokers,
        transactional_id: String,
        own_url: Option<Arc<str>>,
        elected: watch::Receiver<Elected>,
    ) -> Self {
        // The state machine has the queue.
        let (sender, commands) = mpsc::channel(1);
        let task = Task {
            partition: PartitionClient::new(log.partition.clone(), REQUEST_TIMEOUT),
            log,
            brokers,
            transactional_id,
            own_url,
            leader: Leader::default(),
            waiting: HashMap::new(),
            started: Instant::now(),
            last_failure: None,
        };
        tokio::spawn(task.run(commands, elected));
        Self(sender)
    }

    /// Returns when the published store has the write. After [`ErrorCode::NoLeader`] nothing was written.
    pub(crate) async fn submit(&self, command: Command, account: Account, turn: Arc<Permit>) -> Result<Reply, Error> {
        let stopped = || Error::new(ErrorCode::Store, "The writer of the registry has stopped.");
        let (sender, reply) = oneshot::channel();
        self.0.send(Submission { command, account, reply: sender, turn }).await.map_err(|_| stopped())?;
        reply.await.map_err(|_| stopped())?
    }
}

struct Task {
    log: Arc<Log>,
    brokers: Brokers,
    partition: PartitionClient,
    transactional_id: String,
    own_url: Option<Arc<str>>,
    leader: Leader,
    /// By ticket. The queue of the state machine bounds it.
    waiting: HashMap<u64, (ReplySender, Arc<Permit>)>,
    started: Instant,
    /// A failure that repeats is logged once.
    last_failure: Option<String>,
}

impl Task {
    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    async fn run(mut self, mut commands: mpsc::Receiver<Submission>, mut elected: watch::Receiver<Elected>) {
        let (mut stores, mut announced) = (self.log.store.subscribe(), self.log.announced_leader.subscribe());
        for ticket in 0..u64::MAX {
            let wake_at = self.leader.wake_at_ms().map(|time| self.started + Duration::from_millis(time));
            tokio::select! {
                biased;
                Ok(()) = announced.changed() => {
                    // Another instance has fenced this one. The next heartbeat says which of them goes on.
                    if *announced.borrow_and_update() != self.own_url {
                        self.leader.resign();
                    }
                }
                Ok(()) = elected.changed() => {
                    if *elected.borrow_and_update() != self.own_url {
                        self.leader.resign();
                    } else if !self.leader.is_elected() {
                        self.leader.elect();
                        self.leader.start();
                    }
                }
                submitted = commands.recv() => {
                    let Some(Submission { command, account, reply, turn }) = submitted else { return };
                    if self.own_url.is_none() {
                        self.leader.elect();
                    }
                    if !reply.is_closed() {
                        self.waiting.insert(ticket, (reply, turn));
                        self.leader.submit_for(account, ticket, command, self.now_ms());
                    }
                }
                _ = stores.changed() => {}
                () = sleep_until(wake_at.unwrap_or(self.started)), if wake_at.is_some() => {}
            }
            // After the mirror's end, the next heartbeat or command elects this instance again.
            if self.log.check_writable().is_err() {
                self.leader.resign();
            }
            while let Some(action) = self.leader.poll(&self.log.snapshot(), self.now_ms()) {
                Box::pin(self.execute(action)).await;
            }
        }
    }

    async fn execute(&mut self, action: Action) {
        match action {
            Action::InitProducerId { current } => {
                let outcome = match Box::pin(self.init_producer(current)).await {
                    Ok(producer) => Ok(producer),
                    Err(error) => Err(self.classify(error).await),
                };
                self.leader.on_producer(outcome, self.now_ms());
            }
            Action::AllocateProducerId => {
                let outcome = match Box::pin(self.allocate_producer_id()).await {
                    Ok(id) => Ok(id),
                    Err(error) => Err(self.classify(error).await),
                };
                if let Some(id) = self.log.cluster_id.get() {
                    self.leader.set_cluster_id(id);
                }
                self.leader.on_allocated_id(outcome, self.now_ms());
            }
            Action::Append { producer, sequence, records } => {
                let outcome = Box::pin(self.append(producer, sequence, records)).await;
                self.leader.on_append(outcome, self.now_ms());
            }
            Action::Reply { ticket, result } => {
                drop(self.waiting.remove(&ticket).map(|(caller, _)| caller.send(result)));
            }
            Action::StepDown => tracing::info!("another instance of the registry has fenced this one; stepping down"),
        }
    }

    async fn classify(&mut self, error: ClientError) -> WriteFailure {
        match error.code() {
            Some(KafkaCode::InvalidProducerEpoch | KafkaCode::ProducerFenced | KafkaCode::InvalidProducerIdMapping) => {
                return WriteFailure::Fenced;
            }
            Some(KafkaCode::MessageTooLarge | KafkaCode::RecordListTooLarge) => return WriteFailure::TooLarge,
            Some(KafkaCode::PolicyViolation) => self.log.mark_settings_stale(),
            _ => {}
        }
        let reason = error.to_string();
        if self.last_failure.replace(reason.clone()).as_ref() != Some(&reason) {
            tracing::warn!(%error, "leader of the registry cannot write; retrying");
        }
        self.brokers.recover(&error).await;
        WriteFailure::Unknown(reason)
    }

    async fn init_producer(&mut self, current: Option<Producer>) -> Result<Producer, ClientError> {
        if self.log.topic_id.get().is_none() {
            match within(ATTEMPT_TIMEOUT, "CreateTopics", Box::pin(self.create_topic())).await {
                Err(error) if error.code() != Some(KafkaCode::TopicAlreadyExists) => return Err(error),
                _ => {}
            }
        }
        self.log.catch_up().await.map_err(|error| unusable(error.message))?;
        let current = current.map(|producer| (producer.id, producer.epoch));
        let request =
            self.brokers.client().await?.init_producer(&self.transactional_id, TRANSACTION_TIMEOUT_MS, current);
        let (id, epoch) = within(ATTEMPT_TIMEOUT, "InitProducerId", Box::pin(request)).await?;
        Ok(Producer { id, epoch })
    }

    async fn allocate_producer_id(&mut self) -> Result<i64, ClientError> {
        let client = self.brokers.client().await?;
        self.partition.locate(client).await?;
        self.partition.allocate_producer_id(client).await
    }

    async fn create_topic(&mut self) -> Result<(), ClientError> {
        let client = self.brokers.client().await?;
        let max_bytes = MAX_BATCH_BYTES.to_string();
        let replicas = self.partition.create_topic(client, &[("max.message.bytes", &max_bytes)]).await?;
        tracing::info!(topic = %self.log.partition.topic, replicas, "created the topic of the schemas");
        Ok(())
    }

    async fn append(&mut self, producer: Producer, sequence: i32, records: Vec<Record>) -> Result<i64, WriteFailure> {
        let timestamp = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
        let convert = |Record { key, value, account }| {
            let mut record =
                NewRecord { key: Some(key.into()), value: value.map(Bytes::from), headers: Vec::new(), timestamp };
            if let Some(name) = account.name() {
                record.headers.push((Bytes::from_static(ACCOUNT_HEADER), Some(name.to_owned().into())));
            }
            // Each epoch begins with a NOOP. Without a value, compaction would remove it with the address.
            if let (Some(url), 0) = (&self.own_url, sequence) {
                record.headers.push((Bytes::from_static(LEADER_HEADER), Some(url.to_string().into())));
                record.value.get_or_insert(Bytes::from_static(b"{}"));
            }
            record
        };
        let records: Vec<NewRecord> = records.into_iter().map(convert).collect();
        let deadline = Instant::now() + ATTEMPT_TIMEOUT;
        loop {
            match self.append_once(producer, sequence, &records).await {
                Ok(offset) => {
                    self.last_failure = None;
                    return Ok(offset);
                }
                Err(error) if error.is_retriable() && Instant::now() < deadline => sleep(RETRY_BACKOFF).await,
                Err(error) => return Err(self.classify(error).await),
            }
        }
    }

    async fn append_once(
        &mut self,
        producer: Producer,
        sequence: i32,
        records: &[NewRecord],
    ) -> Result<i64, ClientError> {
        let client = self.brokers.client().await?;
        let id = self.partition.locate(client).await?.topic_id.as_u128();
        if self.log.topic_id.get() != Some(&id) {
            return Err(unusable("the topic of the schemas is not the one that the registry has read".to_owned()));
        }
        self.partition.append(client, (producer.id, producer.epoch), sequence, records).await
    }
}

fn unusable(reason: String) -> ClientError {
    ClientError::Unreadable { subject: Subject::Cluster, reason }
}
