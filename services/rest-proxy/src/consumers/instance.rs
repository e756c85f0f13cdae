// SPDX-License-Identifier: Apache-2.0
//! A consumer instance on the replica that holds it. The instance executes one command at a time.
//!
//! A command can be cancelled at any `await`. Each change is therefore stored in the topic first, and then applied in
//! memory without another `await`. If a cancellation leaves the topic with a newer record than the instance knows, the
//! next request reloads the instance as in a takeover.

mod commits;
mod poll;
mod positions;
mod subscription;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_client::Isolation;
use odradek_model::{Offset, TopicId, TopicPartition};
use odradek_service::{Caller, Permit, PooledClient};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

use super::delivery::Deliveries;
use super::member::Member;
use super::record::{InstanceKey, InstanceRecord, Settings, Source};
use super::requests::{Command, CreatedConsumer};
use super::store::{MAX_RENEWAL_INTERVAL, Replaced, Store, now_ms};
use super::table::Stored;
use crate::account::Account;
use crate::call::{Call, Outcome, no_content};
use crate::error::ApiError;
use crate::fetch::Reader;
use crate::limits::Budget;

/// Strimzi's Bridge keeps an idle instance for ever. Here it only leaves its group, as after `max.poll.interval.ms`, and
/// ends after this further time, so that forgotten instances do not use up the account's limit.
const STRIMZI_IDLE_TIMEOUT: Duration = Duration::from_hours(24);
/// How long a request waits for the group's assignment. A new group takes 3 s (`group.initial.rebalance.delay.ms`).
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a command: a first poll of 30 s after the assignment and a commit. Load balancers often allow a minute.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(55);

/// An account writes one record at a time, so that other accounts wait for at most one of its writes.
#[derive(Default)]
pub(super) struct WriteTurn(pub(super) Mutex<()>);

/// The state of an assigned partition.
#[derive(Clone, Copy, Debug)]
struct Progress {
    topic_id: TopicId,
    /// See [`Assignment::partitions`](super::member::Assignment::partitions).
    since: u64,
    /// Offset of the next record to deliver.
    next: Offset,
    /// The value of `next` before the last response, to which the instance returns if that response is lost.
    previous: Offset,
    /// The group's offset, if it is known.
    committed: Option<Offset>,
    /// When the records at `next` are returned even if they are fewer than `fetch.min.bytes`.
    held_until: Option<Instant>,
}

impl Progress {
    fn new(topic_id: TopicId, since: u64, next: Offset, committed: Option<Offset>) -> Self {
        Self { topic_id, since, next, previous: next, committed, held_until: None }
    }
}

pub(super) struct Instance {
    store: Store,
    account: Arc<Account>,
    key: InstanceKey,
    pub(super) stored: Stored,
    /// The sender of the last request.
    caller: watch::Sender<Caller>,
    /// `None` until a request needs the assignment.
    member: Option<Member>,
    /// Only of the partitions that a request has needed.
    positions: BTreeMap<TopicPartition, Progress>,
    deliveries: Deliveries,
    reader: Reader,
    is_taken_over: bool,
    /// Whether the member has had an assignment.
    has_joined: bool,
    last_use: Instant,
    last_write: Instant,
    _permit: Permit,
}

pub(super) fn moved() -> ApiError {
    ApiError::unavailable("the consumer instance has moved to another replica; repeat the request")
}

fn isolation(settings: Settings) -> Isolation {
    if settings.reads_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
}

/// An instance without a subscription or assignments gets no further time, since it has no position to lose.
fn idle_timeout(store: &Store, record: &InstanceRecord) -> Duration {
    let is_kept = record.settings.is_strimzi && record.source != Source::Nothing;
    let further = if is_kept { STRIMZI_IDLE_TIMEOUT } else { Duration::ZERO };
    store.proxy.options.instance_timeout.saturating_add(further)
}

pub(super) fn renewal_interval(store: &Store) -> Duration {
    store.proxy.options.instance_timeout.min(MAX_RENEWAL_INTERVAL)
}

/// Stores a record with this replica as the holder. `None` if another write came first.
async fn write(
    store: &Store,
    account: &Account,
    key: &InstanceKey,
    expected: Option<Offset>,
    mut record: InstanceRecord,
) -> Result<Option<Stored>, ApiError> {
    let turn = account.part::<WriteTurn>();
    let _turn = turn.0.lock().await;
    // The last request may begin just before the next renewal, and a poll takes at most as long again.
    let lifetime = idle_timeout(store, &record).saturating_add(2 * renewal_interval(store));
    record.expires = now_ms().saturating_add(lifetime.as_millis().try_into().unwrap_or(i64::MAX));
    record.holder = store.proxy.replicas.own.0;
    Ok(match store.replace(key, expected, Some(&record)).await? {
        Replaced::Done(stored) => stored,
        Replaced::Conflict => None,
    })
}

impl Instance {
    /// Creates an instance, or takes over the one whose record is at `expected`. `None` if another write came first.
    pub(super) async fn claim(
        call: &Call,
        key: &InstanceKey,
        expected: Option<Offset>,
        record: InstanceRecord,
    ) -> Result<Option<Self>, ApiError> {
        let (store, permit) = (Store::of(&call.proxy), call.account.try_acquire(Budget::Instances, 1)?);
        let stored = write(&store, &call.account, key, expected, record).await?;
        Ok(stored.map(|stored| Self {
            store,
            account: Arc::clone(&call.account),
            key: key.clone(),
            reader: Reader::new(isolation(stored.record.settings)),
            stored,
            caller: watch::Sender::new(call.caller.clone()),
            member: None,
            positions: BTreeMap::new(),
            deliveries: Deliveries::default(),
            is_taken_over: expected.is_some(),
            has_joined: false,
            last_use: Instant::now(),
            last_write: Instant::now(),
            _permit: permit,
        }))
    }

    /// `requests` has the number of requests for the instance, including this one.
    pub(super) async fn execute(
        &mut self,
        call: &Call,
        command: &Command,
        requests: watch::Receiver<usize>,
    ) -> Outcome {
        self.caller.send_replace(call.caller.clone());
        self.last_use = Instant::now();
        self.renew().await?;
        if let Command::Commit(Some(named)) = command {
            self.mark_received(named);
        }
        self.rewind_if_lost();
        let mut outcome = match command {
            Command::Create(_) => call.reply(&self.describe(call)),
            Command::Delete => {
                self.commit_before_leaving().await?;
                self.delete().await.and_then(|()| no_content())
            }
            Command::SetSource(source) => self.set_source(source).await.and_then(|()| {
                let mut response = no_content()?;
                self.deliveries.begin_probe(&call.proxy, &mut response);
                Ok(response)
            }),
            Command::GetSubscription => call.reply(&self.describe_subscription().await?),
            Command::GetAssignment => call.reply(&self.describe_assignment().await?),
            Command::Poll(query) => self.poll(call, *query, requests).await,
            Command::Commit(named) => {
                self.commit(named.as_ref()).await?;
                if self.settings().is_strimzi { no_content() } else { call.reply(&[(); 0]) }
            }
            Command::GetCommits(partitions) => call.reply(&self.describe_commits(partitions).await?),
            Command::Seek(targets) => {
                let assignment = self.assignment().await?;
                self.seek(&assignment, targets).await.and_then(|()| no_content())
            }
        };
        if let (Command::Poll(_) | Command::Commit(_), Ok(response)) = (command, &mut outcome) {
            self.deliveries.ensure_probe(&call.proxy, response);
        }
        self.last_use = Instant::now();
        outcome
    }

    /// Renews the record, or ends an idle instance. That commits nothing: the last response may have been lost.
    pub(super) async fn maintain(&mut self) -> Result<(), ApiError> {
        let idle = self.last_use.elapsed();
        if idle > idle_timeout(&self.store, &self.stored.record) {
            tracing::info!(group = self.key.group, instance = self.key.name, "deleting an idle consumer instance");
            return timeout(COMMAND_TIMEOUT, self.delete()).await.unwrap_or(Ok(()));
        }
        if idle > self.store.proxy.options.instance_timeout && self.member.is_some() {
            self.leave().await;
        }
        timeout(COMMAND_TIMEOUT, self.renew()).await.unwrap_or(Ok(()))
    }

    fn describe(&self, call: &Call) -> CreatedConsumer {
        let [group, name] = [&self.key.group, &self.key.name]
            .map(|text| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20"));
        let base_uri = format!("{}/consumers/{group}/instances/{name}", call.base_url());
        CreatedConsumer { instance_id: self.key.name.clone(), base_uri }
    }

    async fn delete(&mut self) -> Result<(), ApiError> {
        self.leave().await;
        let turn = self.account.part::<WriteTurn>();
        let _turn = turn.0.lock().await;
        match self.store.replace(&self.key, Some(self.stored.offset), None).await? {
            Replaced::Done(_) => Ok(()),
            Replaced::Conflict => Err(moved()),
        }
    }

    async fn renew(&mut self) -> Result<(), ApiError> {
        if self.last_write.elapsed() < renewal_interval(&self.store) {
            return Ok(());
        }
        self.save(InstanceRecord { expires: 0, ..self.record() }).await
    }

    /// Writes the record if it has changed.
    async fn save(&mut self, record: InstanceRecord) -> Result<(), ApiError> {
        if record != *self.stored.record {
            let written = Box::pin(write(&self.store, &self.account, &self.key, Some(self.stored.offset), record));
            self.stored = written.await?.ok_or_else(moved)?;
            self.last_write = Instant::now();
        }
        Ok(())
    }

    /// A copy for [`Self::save`].
    fn record(&self) -> InstanceRecord {
        InstanceRecord::clone(&self.stored.record)
    }

    fn settings(&self) -> Settings {
        self.stored.record.settings
    }

    fn caller(&self) -> Caller {
        self.caller.borrow().clone()
    }

    async fn client(&self) -> Result<PooledClient, ApiError> {
        let mut client = Box::pin(self.caller().client()).await?;
        client.set_isolation(isolation(self.settings()));
        Ok(client)
    }
}
