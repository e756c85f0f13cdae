// SPDX-License-Identifier: Apache-2.0
//! The task that keeps a subscribed instance in its group, also between polls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_client::{Client, Committer, Membership, must_rejoin};
use odradek_model::TopicPartition;
use odradek_service::{Caller, Permit};
use odradek_wire::ErrorCode;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::record::{InstanceKey, InstanceRecord, Source};
use super::starts::commit_starts;
use super::store::Store;
use super::topics::Topics;
use crate::account::Account;
use crate::error::ApiError;
use crate::limits::Budget;

/// A third of Kafka's default: the first poll of a new member waits until the others have noticed the rebalance.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A coordinator that takes longer may have been replaced. Several attempts fit into the session timeout of 45 s.
pub(super) const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(8);
/// Time for a new connection to each broker after that.
pub(super) const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A join waits for the slowest member. After this time it is repeated, since the coordinator may have been replaced.
const JOIN_TIMEOUT: Duration = Duration::from_secs(25);
/// How soon a member notices new topics and partitions.
const METADATA_INTERVAL: Duration = Duration::from_secs(5);
/// Memory for an assigned partition: its entries in the assignment, the positions and a poll.
const PARTITION_BYTES: usize = 384;

/// The partitions of an instance.
#[derive(Debug)]
pub(super) struct Assignment {
    /// Each with the number of the join since which no other member had it.
    pub(super) partitions: BTreeMap<TopicPartition, u64>,
    pub(super) committer: Committer,
    /// See [`InstanceRecord::topics_hash`].
    pub(super) topics_hash: u64,
}

#[derive(Clone, Debug)]
pub(super) enum Status {
    Joining,
    Assigned(Arc<Assignment>),
    /// The task goes on trying: an ACL may be added.
    Failed(ApiError),
}

/// The source of an instance's assignments. Dropping it does not leave the group.
pub(super) struct Member {
    pub(super) status: watch::Sender<Status>,
    _task: JoinSet<()>,
    _permit: Permit,
}

/// The same static member on each replica.
pub(super) fn membership(key: &InstanceKey, record: &InstanceRecord) -> Membership {
    let name: String = key.name.chars().filter(|c| c.is_ascii_alphanumeric() || "._-".contains(*c)).take(64).collect();
    Membership::new_static(key.group.clone(), &format!("rest-{name}-{:016x}", record.member))
}

impl Member {
    /// Joins the group if the record has a subscription. `callers` has the sender of the last request.
    pub(super) fn start(
        store: &Store,
        account: &Arc<Account>,
        callers: watch::Receiver<Caller>,
        key: &InstanceKey,
        record: &Arc<InstanceRecord>,
    ) -> Result<Self, ApiError> {
        let (mut tasks, status) = (JoinSet::new(), watch::Sender::new(Status::Joining));
        let permit;
        if record.source.is_subscription() {
            permit = account.try_acquire(Budget::Clients, 1)?;
            let task = Task {
                store: store.clone(),
                account: Arc::clone(account),
                key: key.clone(),
                source: record.source.clone(),
                membership: membership(key, record),
                status: status.clone(),
                topics_hash: record.topics_hash,
                owned: BTreeMap::new(),
                memory: None,
                joins: 0,
                checked: Instant::now(),
            };
            tasks.spawn(Box::pin(task.run(callers)));
        } else {
            let partitions: BTreeMap<_, _> = record.source.partitions().into_iter().map(|one| (one, 0)).collect();
            permit = account.try_acquire(Budget::Fetched, partitions.len() * PARTITION_BYTES)?;
            let assignment =
                Assignment { partitions, committer: Committer::NO_MEMBER, topics_hash: record.topics_hash };
            status.send_replace(Status::Assigned(Arc::new(assignment)));
        }
        Ok(Self { status, _task: tasks, _permit: permit })
    }
}

struct Task {
    store: Store,
    account: Arc<Account>,
    key: InstanceKey,
    source: Source,
    membership: Membership,
    status: watch::Sender<Status>,
    topics_hash: u64,
    /// See [`Assignment::partitions`].
    owned: BTreeMap<TopicPartition, u64>,
    memory: Option<Permit>,
    joins: u64,
    /// When the topics were looked up.
    checked: Instant,
}

impl Task {
    /// A credential that has expired or was revoked is not used: the task waits for a request with another one.
    async fn run(mut self, mut callers: watch::Receiver<Caller>) {
        loop {
            let Ok(caller) = callers.wait_for(|caller| !caller.has_ended()).await.map(|caller| caller.clone()) else {
                return;
            };
            tokio::select! {
                () = caller.ended() => {}
                () = self.stay_in_group(&caller) => return,
            }
            if matches!(*self.status.borrow(), Status::Failed(_)) {
                self.status.send_replace(Status::Joining);
            }
        }
    }

    /// Returns when another replica holds the instance.
    async fn stay_in_group(&mut self, caller: &Caller) {
        let mut client = Client::unconnected(caller.config());
        loop {
            client.set_config(caller.config());
            if matches!(*self.status.borrow(), Status::Assigned(_)) {
                match timeout(COORDINATOR_TIMEOUT, self.needs_join(&mut client)).await {
                    Ok(true) => drop(self.status.send_replace(Status::Joining)),
                    Ok(false) => sleep(HEARTBEAT_INTERVAL).await,
                    Err(_) => drop(client.reconnect_within(RECONNECT_TIMEOUT).await),
                }
                continue;
            }
            let Ok(joined) = timeout(JOIN_TIMEOUT, self.join(&mut client)).await else {
                let _ = client.reconnect_within(RECONNECT_TIMEOUT).await;
                continue;
            };
            match joined {
                Ok(Some(assignment)) => drop(self.status.send_replace(Status::Assigned(Arc::new(assignment)))),
                Ok(None) => return,
                Err(error) => {
                    self.status.send_replace(Status::Failed(error));
                    sleep(HEARTBEAT_INTERVAL).await;
                }
            }
        }
    }

    /// Sends a heartbeat, and looks for changed topics.
    async fn needs_join(&mut self, client: &mut Client) -> bool {
        if let Err(error) = self.membership.heartbeat(client).await {
            // The session has expired, and other members may have continued the partitions.
            if must_rejoin(&error) && error.code() != Some(ErrorCode::RebalanceInProgress) {
                self.owned.clear();
            }
            return must_rejoin(&error) || !error.is_retriable();
        }
        if self.checked.elapsed() < METADATA_INTERVAL {
            return false;
        }
        self.checked = Instant::now();
        let topics = Topics::look_up(&self.store.proxy, &self.account, client, &self.source).await;
        topics.is_ok_and(|topics| topics.to_hash() != self.topics_hash)
            || self.membership.is_assignment_outdated(client).await.unwrap_or(false)
    }

    /// `None` if another replica holds the instance: a join would fence its member.
    async fn join(&mut self, client: &mut Client) -> Result<Option<Assignment>, ApiError> {
        let topics = Topics::look_up(&self.store.proxy, &self.account, client, &self.source).await?;
        self.store.catch_up().await?;
        let own = self.store.proxy.replicas.own.0;
        let Some(stored) = self.store.cached(&self.key).filter(|stored| stored.record.holder == own) else {
            return Ok(None);
        };
        // The first join of a static member would get the outdated assignment of its predecessor.
        if self.joins == 0 && topics.to_hash() != self.topics_hash {
            match self.membership.leave(client).await {
                Err(error) if error.is_retriable() => return Err(error.into()),
                _ => {}
            }
        }
        (self.topics_hash, self.checked) = (topics.to_hash(), Instant::now());
        self.membership.subscribe(topics.0.into_keys().collect());
        let partitions = match self.membership.join(client).await {
            // The late join of a former holder has replaced this member.
            Err(error) if error.code() == Some(ErrorCode::FencedInstanceId) => {
                self.membership = membership(&self.key, &stored.record);
                return Err(ApiError::unavailable("the consumer instance joins its group again; repeat the request"));
            }
            joined => joined?,
        };
        self.joins += 1;
        self.memory = None;
        self.memory = Some(self.account.try_acquire(Budget::Fetched, partitions.len() * PARTITION_BYTES)?);
        let since = |partition| self.owned.get(partition).copied().unwrap_or(self.joins);
        self.owned = partitions.iter().map(|partition| (partition.clone(), since(partition))).collect();
        let (proxy, group, committer) = (&self.store.proxy, &self.key.group, self.membership.committer());
        // The instance cannot commit before it gets the assignment, so this overwrites none of its commits.
        let commit = commit_starts(proxy, &self.account, client, group, &committer, &stored.record, partitions);
        match Box::pin(commit).await {
            Err(error) if error.is_retriable() => return Err(error),
            // The next heartbeat notices a rebalance, and the next poll reports a missing permission.
            _ => {}
        }
        Ok(Some(Assignment { partitions: self.owned.clone(), committer, topics_hash: self.topics_hash }))
    }
}
