// SPDX-License-Identifier: Apache-2.0
//! What a running consumer does with any protocol: it takes and revokes partitions, and commits and fetches offsets.

use std::fmt::Debug;
use std::sync::Arc;

use odradek_coordinator::ClusterMetadata;
use odradek_groups::{
    ConsumerHeartbeat, GroupError, GroupRequest, GroupResponse, OffsetCommit, OffsetFetch, PartitionCommit, Partitions,
    TaskRole, Tasks, TopicCommit, TopicFetch,
};
use odradek_model::TopicIdPartition;

use crate::Random;
use crate::groups::subscription::{PERMANENT, Subscription};
use crate::groups::topics::Topics;

pub(crate) const GROUP: &str = "members";
pub(crate) const SESSION_TIMEOUT_MS: u64 = 6_000;
pub(crate) const REBALANCE_TIMEOUT_MS: u64 = 8_000;
/// `retry.backoff.ms`.
pub(super) const RETRY_MS: u64 = 100;

pub(crate) fn is_retriable(error: GroupError) -> bool {
    use GroupError::{CoordinatorLoadInProgress, CoordinatorNotAvailable, JournalBusy, NotCoordinator};
    matches!(error, CoordinatorLoadInProgress | CoordinatorNotAvailable | JournalBusy | NotCoordinator)
}

pub(crate) fn is_subset(some: &Partitions, all: &Partitions) -> bool {
    some.iter().all(|partition| all.contains(partition))
}

/// The requests about membership.
pub(super) trait Protocol: Debug {
    fn next_request(&mut self, session: &mut Session, now: u64, topics: &Topics) -> Option<GroupRequest>;

    /// `None` if the connection broke.
    fn handle_response(&mut self, session: &mut Session, now: u64, response: Option<GroupResponse>, topics: &Topics);

    /// The last request, which is not retried.
    fn leave(&self, session: &Session) -> Option<GroupRequest>;

    /// A request of an earlier epoch with a partition that the member has released since.
    fn late_copy(&mut self, _session: &mut Session) -> Option<GroupRequest> {
        None
    }
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Session {
    pub(super) client_id: Arc<str>,
    pub(super) member_id: Arc<str>,
    pub(super) instance_id: Option<Arc<str>>,
    pub(super) subscription: Subscription,
    pub(super) is_classic: bool,
    /// The member epoch or the generation of `assigned`; 0 while it joins.
    pub(super) epoch: i32,
    pub(super) assigned: Partitions,
    /// Includes those that it still has to revoke.
    pub(super) owned: Partitions,
    /// In a streams group. The partitions are the inputs of the active tasks.
    pub(super) assigned_tasks: Tasks,
    pub(super) owned_tasks: Tasks,
    pub(super) is_closing: bool,
    /// Whether it has got a fatal error.
    pub(super) has_failed: bool,
    last_commit: Option<OffsetCommit>,
    /// When the running revocation ends.
    revoked_at: Option<u64>,
    next_commit: u64,
    must_fetch: bool,
    random: Random,
}

impl Session {
    pub(super) fn new(
        client_id: Arc<str>,
        instance_id: Option<Arc<str>>,
        subscription: Subscription,
        is_classic: bool,
        seed: u64,
    ) -> Self {
        Self {
            client_id,
            member_id: "".into(),
            instance_id,
            subscription,
            is_classic,
            epoch: 0,
            assigned: Partitions::default(),
            owned: Partitions::default(),
            assigned_tasks: Tasks::default(),
            owned_tasks: Tasks::default(),
            is_closing: false,
            has_failed: false,
            last_commit: None,
            revoked_at: None,
            next_commit: 0,
            must_fetch: false,
            random: Random::new(seed),
        }
    }

    /// Takes the new partitions at once.
    pub(super) fn assign(&mut self, assigned: Partitions) {
        self.must_fetch |= !is_subset(&assigned, &self.owned);
        self.owned = self.owned.iter().chain(assigned.iter()).collect();
        self.assigned = assigned;
    }

    /// Takes the new tasks at once. An active task becomes a standby only with its revocation.
    pub(super) fn assign_tasks(&mut self, assigned: Tasks) {
        let all: Tasks = self.owned_tasks.iter().chain(assigned.iter()).collect();
        self.owned_tasks = all
            .iter()
            .filter(|task| task.role == TaskRole::Active || !all.contains(task.in_role(TaskRole::Active)))
            .collect();
        self.assigned_tasks = assigned;
    }

    pub(super) fn leave_epoch(&self) -> i32 {
        if self.instance_id.is_some() { ConsumerHeartbeat::STATIC_LEAVE_EPOCH } else { ConsumerHeartbeat::LEAVE_EPOCH }
    }

    /// The last commit, if it has an earlier epoch and a partition that the member has released since.
    pub(super) fn take_outdated_commit(&mut self) -> Option<GroupRequest> {
        let has_released = |topic: &TopicCommit| {
            let mut indexes = topic.partitions.iter().map(|one| one.partition);
            indexes.any(|partition| !self.owned.contains(TopicIdPartition { topic: topic.topic_id, partition }))
        };
        self.last_commit
            .take_if(|old| old.generation_id < self.epoch && old.topics.iter().any(has_released))
            .map(Into::into)
    }

    /// Gives up all partitions without a commit (`onPartitionsLost`).
    pub(super) fn lose_partitions(&mut self) {
        (self.assigned, self.owned, self.assigned_tasks, self.owned_tasks) = Default::default();
        (self.epoch, self.revoked_at, self.last_commit) = (0, None, None);
    }

    pub(super) fn is_revoking(&self) -> bool {
        self.owned != self.assigned || self.owned_tasks != self.assigned_tasks
    }

    /// Begins a revocation with a commit, or ends it. Returns whether it has released partitions.
    pub(super) fn revoke(&mut self, now: u64, may_be_slow: bool) -> bool {
        if self.revoked_at.take_if(|end| *end <= now || !may_be_slow).is_some() {
            self.owned = if self.is_closing { Partitions::default() } else { self.assigned.clone() };
            self.owned_tasks = if self.is_closing { Tasks::default() } else { self.assigned_tasks.clone() };
            return true;
        }
        if self.revoked_at.is_none() && (self.is_revoking() || self.is_closing) {
            let longest = self.random.pick(&[100, 100, 100, 100, 100, 1_500, 1_500, REBALANCE_TIMEOUT_MS * 3 / 2]);
            (self.revoked_at, self.next_commit) = (Some(now + self.random.between(1, longest)), now);
        }
        false
    }

    /// The offset of a commit is its time.
    pub(super) fn offsets_request(&mut self, now: u64, topics: &Topics) -> Option<GroupRequest> {
        if self.epoch == 0 || (!self.must_fetch && now < self.next_commit) {
            return None;
        }
        let name = |id| topics.topic_name(id).filter(|name| PERMANENT.contains(name)).map(Arc::from);
        let mut owned = self.owned.by_topic().filter_map(|(id, indexes)| Some((name(id)?, id, indexes))).peekable();
        owned.peek()?;
        if std::mem::take(&mut self.must_fetch) {
            return Some(GroupRequest::Fetch(OffsetFetch {
                group_id: GROUP.into(),
                member: (!self.is_classic).then(|| (Arc::clone(&self.member_id), self.epoch)),
                topics: Some(
                    owned.map(|(topic, topic_id, partitions)| TopicFetch { topic, topic_id, partitions }).collect(),
                ),
                require_stable: true,
            }));
        }
        self.next_commit = now + self.random.between(200, 4_000);
        let offset = |partition| PartitionCommit { partition, offset: now as i64, leader_epoch: -1, metadata: None };
        let topics = owned.map(|(topic, topic_id, indexes)| TopicCommit {
            topic,
            topic_id,
            partitions: indexes.into_iter().map(offset).collect(),
        });
        self.last_commit = Some(OffsetCommit {
            group_id: GROUP.into(),
            generation_id: self.epoch,
            member_id: Arc::clone(&self.member_id),
            group_instance_id: self.instance_id.clone(),
            retention_time_ms: -1,
            knows_group_id_not_found: true,
            topics: topics.collect(),
        });
        self.last_commit.clone().map(GroupRequest::Commit)
    }
}
