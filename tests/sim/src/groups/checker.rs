// SPDX-License-Identifier: Apache-2.0
//! Checks the properties of a group as its members see it. Must not depend on the coordinator's state.
//!
//! A member is *live* as long as neither its session timeout nor its rebalance timeout can have expired.
//!
//! - No two live members own the same partition, and no member is assigned a topic that it may not describe.
//! - A live member is never fenced, and its epoch never decreases. It gets a new epoch only after it has revoked its
//!   partitions.
//! - A response contains the assignment if and only if the assignment has changed or the heartbeat contained all
//!   fields.
//! - Committed offsets never decrease. The owner of a partition can commit, and a former owner cannot.
//! - After the faults, each subscribed partition has one owner, and the assignment is as balanced as the assignor
//!   promises.

use std::collections::{BTreeMap, BTreeSet};

use odradek_coordinator::ClusterMetadata;
use odradek_groups::{
    ConsumerHeartbeat, ConsumerHeartbeatResponse, GroupError, GroupRequest, GroupResponse, OffsetCommit,
    OffsetFetchResponse, Partitions, StreamsHeartbeat, TopicPermissions,
};
use odradek_model::{Offset, TopicIdPartition};

use self::streams::ThreadView;
use super::application::Application;
use super::member::{MemberEvent, REBALANCE_TIMEOUT_MS, SESSION_TIMEOUT_MS, is_retriable, is_subset};
use super::subscription::Subscription;
use super::topics::Topics;
use crate::{Happening, Tally, Violation, ViolationKind};

/// Returns a violation of that kind unless the condition holds.
macro_rules! ensure {
    ($kind:ident, $condition:expr, $($reason:tt)*) => {
        if $condition {} else {
            return Err(Violation::new(crate::ViolationKind::$kind, format!($($reason)*)));
        }
    };
}

mod streams;

#[derive(Debug, Default)]
pub(crate) struct Checker {
    /// That of a streams group.
    application: Option<Application>,
    members: BTreeMap<usize, MemberView>,
    /// The highest acknowledged offsets.
    committed: BTreeMap<TopicIdPartition, Offset>,
    /// Offsets that may replace higher ones, as in Kafka: a commit with the current epoch is valid for any partition.
    unordered: BTreeSet<(TopicIdPartition, Offset)>,
    pub(crate) tally: Tally,
}

#[derive(Debug, Default)]
struct MemberView {
    subscription: Option<Subscription>,
    /// The assignor that it joined with; `None` for a classic member.
    assignor: Option<String>,
    owned: Partitions,
    thread: ThreadView,
    is_revoking: bool,
    sent: Option<Sent>,
    membership: Membership,
}

/// What ends when a member is fenced.
#[derive(Debug, Default)]
struct Membership {
    epoch: i32,
    assignment: Partitions,
    /// Whether the coordinator may wait for a revocation.
    is_unrevoked: bool,
    /// Heartbeats with an unknown outcome since the last response.
    failures: u32,
    /// The earliest times at which its timeouts can expire.
    session_end: u64,
    rebalance_end: u64,
}

#[derive(Debug)]
struct Sent {
    request: GroupRequest,
    at: u64,
    must_fail: bool,
    /// Whether the response may be from a coordinator that does not know of its successor.
    is_outdated: bool,
    /// For a fetch, the offsets that were acknowledged before.
    committed: BTreeMap<TopicIdPartition, Offset>,
}

impl Checker {
    pub(crate) fn new(application: Option<Application>) -> Self {
        Self { application, ..Self::default() }
    }

    pub(crate) fn observe(
        &mut self,
        now: u64,
        index: usize,
        event: &MemberEvent,
        topics: &Topics,
    ) -> Result<(), Violation> {
        let mut member = self.members.remove(&index).unwrap_or_default();
        let mut outcome = Ok(());
        match event {
            MemberEvent::Subscribed(subscription) => member.subscription = Some(subscription.clone()),
            MemberEvent::Sent(request) => member.sent = Some(self.note_request(now, &member, request)),
            MemberEvent::SentLate(request) => {
                member.sent = Some(Sent { must_fail: true, ..self.note_request(now, &member, request) });
            }
            MemberEvent::Received(response) => outcome = self.check_response(now, &mut member, response.as_deref()),
            MemberEvent::Owns { partitions, tasks, is_revoking } => {
                (member.owned, member.is_revoking) = (partitions.clone(), *is_revoking);
                member.thread.owned = tasks.clone();
                outcome = self.check_tasks(now, &member).and_then(|()| self.check_owned(now, &member, topics));
            }
            MemberEvent::Stopped => member = MemberView::default(),
            MemberEvent::Fault(fault) => self.tally.note(*fault),
        }
        self.members.insert(index, member);
        outcome.map_err(|Violation { kind, reason }| Violation::new(kind, format!("member {index} {reason}")))
    }

    /// The group has another coordinator than the one that the member has asked, so the response renews no session.
    pub(crate) fn note_replaced_coordinator(&mut self, index: usize) {
        if let Some(sent) = self.members.get_mut(&index).and_then(|member| member.sent.as_mut()) {
            sent.is_outdated = true;
        }
    }

    fn live_owner(&self, now: u64, partition: TopicIdPartition) -> Option<usize> {
        let mut live = self.members.iter().filter(|(_, member)| member.membership.is_live(now));
        live.find(|(_, member)| member.owned.contains(partition)).map(|(index, _)| *index)
    }

    fn check_owned(&self, now: u64, member: &MemberView, topics: &Topics) -> Result<(), Violation> {
        for partition in member.owned.iter() {
            let Some((topic, subscription)) = topics.topic_name(partition.topic).zip(member.subscription.as_ref())
            else {
                continue;
            };
            ensure!(
                ForbiddenTopicAssigned,
                subscription.principal.may_describe(topic),
                "owns {topic}, which it may not describe"
            );
            if let Some(other) = self.live_owner(now, partition).filter(|_| member.membership.is_live(now)) {
                let reason = format!("and member {other} both own partition {} of {topic}", partition.partition);
                return Err(Violation::new(ViolationKind::TwoOwners, reason));
            }
        }
        Ok(())
    }

    fn note_request(&mut self, now: u64, member: &MemberView, request: &GroupRequest) -> Sent {
        let mut sent = Sent {
            request: request.clone(),
            at: now,
            must_fail: false,
            is_outdated: false,
            committed: BTreeMap::new(),
        };
        match request {
            // A classic member can join after its timeout without learning of it, and then revokes what it has lost.
            GroupRequest::Commit(commit)
                if member.assignor.is_none() && member.is_revoking && !member.membership.is_live(now) =>
            {
                self.unordered.extend(offsets(commit));
            }
            GroupRequest::Commit(commit) => {
                sent.must_fail = offsets(commit).any(|(partition, _)| self.live_owner(now, partition).is_some());
            }
            GroupRequest::Fetch(_) => sent.committed.clone_from(&self.committed),
            _ => {}
        }
        sent
    }

    fn check_response(
        &mut self,
        now: u64,
        member: &mut MemberView,
        response: Option<&GroupResponse>,
    ) -> Result<(), Violation> {
        let sent = member.sent.take().expect("a response follows a request");
        let error = response.map_or(Some(GroupError::CoordinatorNotAvailable), error_of);
        if sent.must_fail {
            self.tally.note(Happening::FormerOwnerRefused);
            ensure!(
                FormerOwnerAccepted,
                error.is_some(),
                "no longer has the partitions of an accepted request: {:?}",
                sent.request
            );
            return Ok(());
        }
        let membership = &mut member.membership;
        match (&sent.request, response, error) {
            (GroupRequest::Commit(commit), None, _) => self.unordered.extend(offsets(commit)),
            (GroupRequest::Commit(commit), _, None) => {
                for (partition, offset) in offsets(commit) {
                    let highest = self.committed.entry(partition).or_default();
                    *highest = offset.max(*highest);
                }
            }
            (GroupRequest::Commit(_), _, Some(error)) => {
                ensure!(
                    LiveMemberRejected,
                    is_retriable(error) || !membership.is_live(now),
                    "cannot commit its partitions: {error}"
                );
            }
            (_, Some(GroupResponse::Fetch(fetched)), _) => self.check_fetched(&sent, fetched)?,
            (
                GroupRequest::Fetch(_)
                | GroupRequest::Leave(_)
                | GroupRequest::ConsumerHeartbeat(ConsumerHeartbeat { member_epoch: ..0, .. })
                | GroupRequest::StreamsHeartbeat(StreamsHeartbeat { member_epoch: ..0, .. }),
                ..,
            ) => {}
            (GroupRequest::ConsumerHeartbeat(request), Some(GroupResponse::ConsumerHeartbeat(Ok(response))), _) => {
                member.assignor.get_or_insert_with(|| request.assignor.as_deref().unwrap_or_default().to_owned());
                membership.check_heartbeat(request, response, &member.owned)?;
                membership.renew(now, &sent, !membership.is_unrevoked);
            }
            (GroupRequest::StreamsHeartbeat(request), Some(GroupResponse::StreamsHeartbeat(Ok(response))), _) => {
                member.assignor.get_or_insert_default();
                self.check_streams_heartbeat(member, request, response)?;
                member.membership.renew(now, &sent, !member.membership.is_unrevoked);
            }
            // The group still has members with the other protocol.
            (GroupRequest::Join(_), _, Some(GroupError::InconsistentGroupProtocol))
            | (GroupRequest::StreamsHeartbeat(_), _, Some(GroupError::GroupIdNotFound))
                if self.application.is_some() && !membership.is_live(now) => {}
            (GroupRequest::Heartbeat(_), _, None | Some(GroupError::RebalanceInProgress)) => {
                membership.renew(now, &sent, error.is_none() && !member.is_revoking);
            }
            (GroupRequest::Sync(request), _, None) => {
                let (old, new) = (membership.epoch, request.generation_id);
                ensure!(MemberEpochFell, new >= old || !membership.is_live(now), "got generation {new} after {old}");
                membership.epoch = new;
            }
            (.., None | Some(GroupError::RebalanceInProgress | GroupError::MemberIdRequired)) => {}
            (.., Some(error)) if is_retriable(error) => membership.failures += 1,
            (request, _, Some(error)) => {
                ensure!(
                    LiveMemberRejected,
                    membership.may_be_refused(now, request, error),
                    "is refused without a cause: {response:?}"
                );
                self.tally.note(Happening::MemberFenced);
                *membership = Membership::default();
            }
        }
        Ok(())
    }

    fn check_fetched(&mut self, sent: &Sent, response: &OffsetFetchResponse) -> Result<(), Violation> {
        for topic in &response.topics {
            for fetched in topic.partitions.iter().filter(|fetched| fetched.error.is_none()) {
                let (partition, offset) =
                    (TopicIdPartition { topic: topic.topic_id, partition: fetched.partition }, fetched.offset);
                let Some(committed) = sent.committed.get(&partition) else { continue };
                self.tally.note(Happening::MemberResumedAtOffset);
                let is_valid = offset >= *committed || self.unordered.contains(&(partition, offset));
                ensure!(
                    CommittedOffsetLost,
                    is_valid,
                    "fetched offset {offset} of {partition:?} after {committed} was committed"
                );
            }
        }
        Ok(())
    }

    pub(super) fn has_only_classic_members(&self) -> bool {
        self.members.values().all(|member| member.assignor.is_none())
    }

    /// The error says what the group still lacks.
    pub(crate) fn check_converged(&self, now: u64, topics: &Topics) -> Result<(), Violation> {
        for (index, member) in &self.members {
            ensure!(
                GroupNotConverged,
                member.membership.is_live(now) && !member.is_revoking,
                "member {index} is not stable"
            );
        }
        if let Some(application) = self.application {
            return self.check_tasks_converged(application, topics);
        }
        for (index, member) in &self.members {
            let is_wanted = |one: TopicIdPartition| topics.topic_name(one.topic).is_some_and(|name| member.wants(name));
            ensure!(
                GroupNotConverged,
                member.owned.iter().all(is_wanted),
                "member {index} owns a topic that it is not subscribed to"
            );
        }
        // Members name no other assignor than `range`. Like the leader of a classic group, it balances each topic by itself.
        let is_by_topic = self.has_only_classic_members()
            || self.members.values().any(|member| member.assignor.as_deref() == Some("range"));
        for (topic, partition) in topics.partitions() {
            let load = |member: &MemberView| {
                member.owned.iter().filter(|one| !is_by_topic || one.topic == partition.topic).count()
            };
            let Some(lowest) = self.members.values().filter(|member| member.wants(topic)).map(load).min() else {
                continue;
            };
            let Some(owner) = self.live_owner(now, partition) else {
                let reason = format!("partition {} of {topic} has no owner", partition.partition);
                return Err(Violation::new(ViolationKind::GroupNotConverged, reason));
            };
            ensure!(
                GroupNotConverged,
                load(&self.members[&owner]) <= lowest + 1,
                "member {owner} has too many partitions of {topic}"
            );
        }
        Ok(())
    }
}

impl MemberView {
    fn wants(&self, topic: &str) -> bool {
        self.subscription.as_ref().is_some_and(|subscription| subscription.includes(topic))
    }
}

impl Membership {
    fn is_live(&self, now: u64) -> bool {
        now < self.session_end.min(self.rebalance_end)
    }

    /// `is_reconciled`: the coordinator waited for nothing from the member when it responded.
    fn renew(&mut self, now: u64, sent: &Sent, is_reconciled: bool) {
        if !sent.is_outdated && (is_reconciled || self.is_live(now)) {
            self.session_end = sent.at + SESSION_TIMEOUT_MS;
            if is_reconciled {
                self.rebalance_end = sent.at + REBALANCE_TIMEOUT_MS;
            }
        }
    }

    fn check_heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        response: &ConsumerHeartbeatResponse,
        owned: &Partitions,
    ) -> Result<(), Violation> {
        let assignment = response.assignment.as_ref().unwrap_or(&self.assignment).clone();
        if request.rebalance_timeout_ms.is_some() {
            ensure!(
                AssignmentOmitted,
                response.assignment.is_some(),
                "got no assignment for a heartbeat with all fields"
            );
        } else {
            ensure!(
                AssignmentRepeated,
                response.assignment.as_ref() != Some(&self.assignment),
                "got its unchanged assignment"
            );
        }
        self.check_epoch(response.member_epoch, is_subset(owned, &assignment))?;
        self.is_unrevoked = match &request.owned {
            Some(reported) => !is_subset(reported, &assignment),
            None => self.is_unrevoked || !is_subset(&self.assignment, &assignment),
        };
        self.assignment = assignment;
        Ok(())
    }

    fn check_epoch(&mut self, new: i32, has_revoked: bool) -> Result<(), Violation> {
        let old = self.epoch;
        ensure!(MemberEpochFell, new >= old.max(1), "got epoch {new} after {old}");
        // The epoch may be from a lost response.
        ensure!(
            EpochBeforeRevocation,
            new == old || has_revoked || self.failures > 0,
            "got epoch {new} before its revocation"
        );
        (self.epoch, self.failures) = (new, 0);
        Ok(())
    }

    fn may_be_refused(&self, now: u64, request: &GroupRequest, error: GroupError) -> bool {
        match (request, error) {
            // Its predecessor has crashed.
            (
                GroupRequest::ConsumerHeartbeat(ConsumerHeartbeat { member_epoch: 0, .. })
                | GroupRequest::StreamsHeartbeat(StreamsHeartbeat { member_epoch: 0, .. }),
                _,
            ) => error == GroupError::UnreleasedInstanceId,
            // The coordinator remembers one earlier epoch.
            (_, GroupError::FencedMemberEpoch) => self.failures > 1,
            // A classic group stores a generation only with its assignments.
            (GroupRequest::Sync(_), GroupError::IllegalGeneration) => true,
            (
                _,
                GroupError::UnknownMemberId
                | GroupError::IllegalGeneration
                | GroupError::FencedInstanceId
                | GroupError::GroupIdNotFound,
            ) => !self.is_live(now),
            _ => false,
        }
    }
}

fn offsets(commit: &OffsetCommit) -> impl Iterator<Item = (TopicIdPartition, Offset)> {
    commit.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|one| (TopicIdPartition { topic: topic.topic_id, partition: one.partition }, one.offset))
    })
}

fn error_of(response: &GroupResponse) -> Option<GroupError> {
    match response {
        GroupResponse::Join(response) => response.error,
        GroupResponse::Sync(response) => response.error,
        GroupResponse::Heartbeat(error) => *error,
        GroupResponse::Leave(response) => response.error,
        GroupResponse::ConsumerHeartbeat(response) => response.as_ref().err().map(|refusal| refusal.error),
        GroupResponse::StreamsHeartbeat(response) => response.as_ref().err().map(|refusal| refusal.error),
        GroupResponse::Commit(response) => {
            response.topics.iter().flat_map(|topic| &topic.partitions).find_map(|(_, error)| *error)
        }
        GroupResponse::Fetch(response) => response.error,
        other => unreachable!("no member asks for {other:?}"),
    }
}
