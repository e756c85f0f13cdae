// SPDX-License-Identifier: Apache-2.0
//! Share sessions: one for each member that fetches from this broker. A session ends with its connection,
//! unless the broker closes the connection of a member that holds jobs. The session is then *detached* until the member returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_model::{MonotonicTime, Offset, TopicIdPartition};
use odradek_share_state::{Payer, ShareKey};

use crate::budget::{Budget, Usage};
use crate::messages::{Owner, SessionId, SessionRequest, ShareError, Ticket};

/// Partitions of one session: as many as a share group can have. Bounds the work of a request and of a close.
const MAX_PARTITIONS: usize = 10_000;

/// The lowest and highest offset in the responses that the client may not have received: usually its last one.
pub(crate) type Unconfirmed = BTreeMap<ShareKey, (Offset, Offset)>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionPartition {
    /// When the session added the partition. `None` if it has forgotten it, but may still hold locks.
    pub(crate) added: Option<Ticket>,
    pub(crate) has_acquired: bool,
}

#[derive(Debug)]
struct Session {
    group: Arc<str>,
    member: Arc<str>,
    account: Option<String>,
    payer: Payer,
    connection: u64,
    /// When the session ends, while it is detached from `connection`.
    detached_until: Option<MonotonicTime>,
    opened: Ticket,
    next_epoch: i32,
    fetches: usize,
    partitions: BTreeMap<TopicIdPartition, SessionPartition>,
    unconfirmed: Unconfirmed,
}

impl Session {
    fn forget(&mut self, forgotten: &[TopicIdPartition], budget: &Budget) {
        let before = self.partitions.len();
        for id in forgotten {
            match self.partitions.get_mut(id) {
                Some(partition) if partition.has_acquired => partition.added = None,
                _ => drop(self.partitions.remove(id)),
            }
        }
        if self.partitions.len() < before {
            budget.release(self.account.as_deref(), Usage { sessions: 0, partitions: before - self.partitions.len() });
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Sessions {
    by_owner: BTreeMap<Owner, Session>,
    by_name: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Owner>>,
    by_connection: BTreeSet<(u64, Owner)>,
    /// The sessions that are not in `by_connection`. They still count against the limits of their accounts.
    detached: BTreeSet<(MonotonicTime, Owner)>,
    last_owner: Owner,
}

impl Sessions {
    /// A member that opens a session again keeps its locks, as in Kafka. Other accounts cannot use its session.
    pub(crate) fn enter(
        &mut self,
        request: &SessionRequest<'_>,
        ticket: Ticket,
        budget: &Budget,
    ) -> Result<SessionId, ShareError> {
        let owner = match self.by_name.get(request.group).and_then(|members| members.get(request.member)) {
            Some(owner) => *owner,
            None if request.epoch == 0 => self.insert(request, ticket, budget)?,
            None => return Err(ShareError::SessionNotFound),
        };
        let session = self.by_owner.get_mut(&owner).filter(|session| session.account.as_deref() == request.account);
        let session = session.ok_or(ShareError::SessionNotFound)?;
        match request.epoch {
            -1 => {}
            0 => {
                (session.opened, session.next_epoch) = (ticket, 1);
                let all: Vec<_> = session.partitions.keys().copied().collect();
                session.forget(&all, budget);
            }
            epoch if epoch == session.next_epoch => session.next_epoch = epoch.checked_add(1).unwrap_or(1),
            _ => return Err(ShareError::InvalidSessionEpoch),
        }
        if let Some(until) = session.detached_until.take() {
            self.detached.remove(&(until, owner));
            self.by_connection.insert((session.connection, owner));
        }
        if session.connection != request.connection {
            self.by_connection.remove(&(session.connection, owner));
            self.by_connection.insert((request.connection, owner));
            session.connection = request.connection;
        }
        Ok(SessionId { owner, opened: session.opened })
    }

    fn insert(&mut self, request: &SessionRequest<'_>, opened: Ticket, budget: &Budget) -> Result<Owner, ShareError> {
        budget.reserve(request.account, Usage { sessions: 1, partitions: 0 })?;
        self.last_owner += 1;
        let session = Session {
            group: request.group.into(),
            member: request.member.into(),
            account: request.account.map(str::to_owned),
            payer: Payer::new(request.account.unwrap_or_default(), request.client_id),
            connection: request.connection,
            detached_until: None,
            opened,
            next_epoch: 1,
            fetches: 0,
            partitions: BTreeMap::new(),
            unconfirmed: BTreeMap::new(),
        };
        self.by_name.entry(session.group.clone()).or_default().insert(session.member.clone(), self.last_owner);
        self.by_connection.insert((request.connection, self.last_owner));
        self.by_owner.insert(self.last_owner, session);
        Ok(self.last_owner)
    }

    fn get(&mut self, id: SessionId) -> Result<&mut Session, ShareError> {
        self.by_owner
            .get_mut(&id.owner)
            .filter(|session| session.opened == id.opened)
            .ok_or(ShareError::SessionNotFound)
    }

    pub(crate) fn payer(&self, id: SessionId) -> Option<&Payer> {
        self.by_owner.get(&id.owner).map(|session| &session.payer)
    }

    pub(crate) fn is_open(&self, id: SessionId) -> bool {
        self.by_owner.get(&id.owner).is_some_and(|session| session.opened == id.opened)
    }

    /// `None` if the session does not fetch the partition.
    pub(crate) fn partition(
        &mut self,
        id: SessionId,
        key: &ShareKey,
    ) -> Result<Option<&mut SessionPartition>, ShareError> {
        Ok(self.get(id)?.partitions.get_mut(&key.partition).filter(|partition| partition.added.is_some()))
    }

    pub(crate) fn update(
        &mut self,
        id: SessionId,
        added: &[TopicIdPartition],
        forgotten: &[TopicIdPartition],
        ticket: Ticket,
        budget: &Budget,
    ) -> Result<Vec<TopicIdPartition>, ShareError> {
        let session = self.get(id)?;
        if added.len().max(forgotten.len()) > MAX_PARTITIONS {
            return Err(ShareError::InvalidRequest("the request has more partitions than a share session can have"));
        }
        let new = added.iter().filter(|id| !session.partitions.contains_key(id)).collect::<BTreeSet<_>>().len();
        if session.partitions.len() + new > MAX_PARTITIONS {
            return Err(ShareError::SessionLimitReached);
        }
        if new > 0 {
            budget.reserve(session.account.as_deref(), Usage { sessions: 0, partitions: new })?;
        }
        for id in added {
            let partition =
                session.partitions.entry(*id).or_insert(SessionPartition { added: None, has_acquired: false });
            partition.added.get_or_insert(ticket);
        }
        session.forget(forgotten, budget);
        let mut fetched: Vec<_> =
            session.partitions.iter().filter_map(|(id, partition)| partition.added.and(Some(*id))).collect();
        // Not by the epoch: with a ShareAcknowledge after each fetch, half of the partitions would never be first.
        let first = session.fetches % fetched.len().max(1);
        fetched.rotate_left(first);
        session.fetches = first + 1;
        Ok(fetched)
    }

    pub(crate) fn unconfirmed(&mut self, owner: Owner) -> Option<&mut Unconfirmed> {
        Some(&mut self.by_owner.get_mut(&owner)?.unconfirmed)
    }

    pub(crate) fn of_connection(&self, connection: u64) -> Vec<Owner> {
        self.by_connection.range((connection, 0)..=(connection, Owner::MAX)).map(|(_, owner)| *owner).collect()
    }

    /// Keeps a session of a closed connection until this time.
    pub(crate) fn detach(&mut self, owner: Owner, until: MonotonicTime) {
        let Some(session) = self.by_owner.get_mut(&owner) else { return };
        self.by_connection.remove(&(session.connection, owner));
        self.detached.insert((until, owner));
        session.detached_until = Some(until);
    }

    /// The detached session that ends first.
    pub(crate) fn first_detached(&self) -> Option<(MonotonicTime, Owner)> {
        self.detached.first().copied()
    }

    /// The share partitions in which the member may hold locks.
    pub(crate) fn used_partitions(&self, owner: Owner) -> Vec<ShareKey> {
        let Some(session) = self.by_owner.get(&owner) else { return Vec::new() };
        let used = session.partitions.iter().filter(|(_, partition)| partition.has_acquired);
        used.map(|(id, _)| ShareKey { group: session.group.clone(), partition: *id }).collect()
    }

    pub(crate) fn remove(&mut self, owner: Owner, budget: &Budget) {
        let Some(session) = self.by_owner.remove(&owner) else { return };
        if let Some(until) = session.detached_until {
            self.detached.remove(&(until, owner));
        }
        self.by_connection.remove(&(session.connection, owner));
        if let Some(members) = self.by_name.get_mut(&session.group) {
            members.remove(&session.member);
            if members.is_empty() {
                self.by_name.remove(&session.group);
            }
        }
        budget.release(session.account.as_deref(), Usage { sessions: 1, partitions: session.partitions.len() });
    }
}
