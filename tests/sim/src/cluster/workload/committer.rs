// SPDX-License-Identifier: Apache-2.0
//! A consumer that only commits offsets of its group, in ascending order, and fetches them. Either it is a member of
//! the group, or it assigns its partitions itself.

use std::sync::Arc;

use odradek_groups::{
    GroupRequest, GroupResponse, OffsetCommit, OffsetFetch, PartitionCommit, TopicCommit, TopicFetch,
};
use odradek_model::{OFFSETS_TOPIC, Offset, TopicId, TopicIdPartition};

use super::membership::Membership;
use super::{ClientMetadata, ClientOutput, Observation};
use crate::cluster::message::{CallId, Request, Response};

/// The topic of the offsets. It exists in every run: a coordinator deletes the offsets of other topics.
const TOPIC: &str = "topic-0";
/// `retry.backoff.ms`.
const RETRY_MS: u64 = 60;
/// Chance per mille that a member restarts before a request, without leaving its group.
const RESTARTS: u64 = 5;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pending {
    /// A request of its membership.
    Join,
    Commit(Offset),
    Fetch,
}

#[derive(Debug)]
pub(in crate::cluster) struct Committer {
    group: String,
    /// `None` if it assigns its partitions itself.
    membership: Option<Membership>,
    metadata: ClientMetadata,
    /// The request in flight, and the partition of its coordinator's journal.
    pending: Option<(CallId, TopicIdPartition, Pending)>,
    /// The offset to commit, until it is committed.
    next: Option<Offset>,
    committed: Offset,
    due: u64,
    /// Whether it commits new offsets.
    pub(in crate::cluster) is_active: bool,
    /// Whether it has fetched the offset since its last commit.
    has_fetched: bool,
}

impl Committer {
    pub(in crate::cluster) fn new(client: usize, is_member: bool, seed: u64) -> Self {
        Self {
            group: format!("group-{client}"),
            membership: is_member.then(Membership::new),
            metadata: ClientMetadata::with_journals(client, seed),
            pending: None,
            next: None,
            committed: 0,
            due: 0,
            is_active: true,
            has_fetched: false,
        }
    }

    /// The partition of its coordinator's journal, if an offset is not committed, or not fetched since.
    pub(in crate::cluster) fn uncommitted(&self) -> Option<TopicIdPartition> {
        self.journal().filter(|_| self.next.is_some() || !self.has_fetched)
    }

    fn journal(&self) -> Option<TopicIdPartition> {
        self.metadata.journal(OFFSETS_TOPIC, &self.group)
    }

    pub(super) fn wake(&mut self, now: u64, brokers: usize) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        self.metadata.refresh(now, brokers, &mut outputs);
        if self.pending.is_none() && now >= self.due {
            if let Some(key) = self.journal() {
                self.send_request(now, key, &mut outputs);
            } else {
                self.metadata.is_stale = true;
            }
        }
        outputs.push(ClientOutput::Wake(30));
        outputs
    }

    fn send_request(&mut self, now: u64, key: TopicIdPartition, outputs: &mut Vec<ClientOutput>) {
        self.due = now + self.metadata.random.between(20, 300);
        if self.is_active && self.next.is_none() && self.metadata.random.per_mille(600) {
            self.next = Some(self.committed + self.metadata.random.between(1, 9) as i64);
        }
        let Some((coordinator, _)) = self.metadata.leader(key) else {
            self.metadata.is_stale = true;
            return;
        };
        let group_id: Arc<str> = self.group.as_str().into();
        if let Some(membership) = &mut self.membership
            && self.is_active
            && self.metadata.random.per_mille(RESTARTS)
        {
            membership.restart();
        }
        let before_commit = self.membership.as_mut().filter(|_| self.next.is_some());
        let (pending, request) = if let Some(request) = before_commit.and_then(|m| m.next_request(&group_id)) {
            (Pending::Join, request)
        } else if let Some(offset) = self.next {
            outputs.push(ClientOutput::Observed(Observation::OffsetCommitSent { offset }));
            let partition = PartitionCommit { partition: 0, offset, leader_epoch: -1, metadata: None };
            let topic = TopicCommit { topic: TOPIC.into(), topic_id: TopicId::ZERO, partitions: vec![partition] };
            let commit = OffsetCommit {
                group_id,
                generation_id: self.membership.as_ref().map_or(-1, |membership| membership.generation),
                member_id: self.membership.as_ref().map_or("".into(), |membership| Arc::clone(&membership.member_id)),
                group_instance_id: None,
                retention_time_ms: -1,
                knows_group_id_not_found: true,
                topics: vec![topic],
            };
            (Pending::Commit(offset), GroupRequest::Commit(commit))
        } else {
            let topic = TopicFetch { topic: TOPIC.into(), topic_id: TopicId::ZERO, partitions: vec![0] };
            let require_stable = self.metadata.random.per_mille(500);
            let fetch = OffsetFetch { group_id, member: None, topics: Some(vec![topic]), require_stable };
            (Pending::Fetch, GroupRequest::Fetch(fetch))
        };
        let call = self.metadata.call(coordinator, Request::Group(self.group.clone(), request), outputs);
        self.pending = Some((call, key, pending));
    }

    pub(super) fn handle_response(&mut self, now: u64, call: CallId, response: Response) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        let response = match response {
            Response::Metadata(partitions) => {
                self.metadata.handle_response(call, partitions);
                return outputs;
            }
            Response::Group(response) => response.ok(),
            other => unreachable!("{other:?}"),
        };
        let Some((_, key, pending)) = self.pending.take_if(|(pending, ..)| *pending == call) else { return outputs };
        match (pending, response) {
            (Pending::Join, Some(response)) => {
                let is_served =
                    self.membership.as_mut().is_some_and(|membership| membership.handle_response(&response));
                if !is_served {
                    self.retry(now);
                }
            }
            (Pending::Commit(offset), Some(GroupResponse::Commit(response)))
                if response.topics.iter().flat_map(|topic| &topic.partitions).all(|(_, error)| error.is_none()) =>
            {
                outputs.push(ClientOutput::Observed(Observation::OffsetCommitted { offset }));
                (self.committed, self.next, self.has_fetched) = (offset, None, false);
            }
            (Pending::Fetch, Some(GroupResponse::Fetch(response)))
                if response.error.is_none() && response.topics[0].partitions[0].error.is_none() =>
            {
                let offset = response.topics[0].partitions[0].offset;
                outputs.push(ClientOutput::Observed(Observation::OffsetFetched { key, offset }));
                self.has_fetched = true;
            }
            (Pending::Commit(_), Some(GroupResponse::Commit(response))) => {
                let error = response.topics.iter().flat_map(|topic| &topic.partitions).find_map(|(_, error)| *error);
                let is_served = self.membership.as_mut().zip(error).is_some_and(|(m, error)| m.handle_error(error));
                if !is_served {
                    self.retry(now);
                }
            }
            _ => self.retry(now),
        }
        outputs
    }

    pub(super) fn handle_failure(&mut self, now: u64, call: CallId) -> Vec<ClientOutput> {
        if !self.metadata.handle_failure(call) && self.pending.take_if(|(pending, ..)| *pending == call).is_some() {
            self.retry(now);
        }
        Vec::new()
    }

    fn retry(&mut self, now: u64) {
        self.metadata.is_stale = true;
        self.due = now + RETRY_MS;
    }
}

#[cfg(test)]
mod tests {
    use odradek_groups::{FetchedOffset, GroupError, OffsetFetchResponse, TopicOffsets};

    use super::*;

    #[test]
    fn an_unstable_offset_is_not_taken_for_a_missing_one() {
        let is_observed = |error| {
            let mut committer = Committer::new(1, false, 0);
            committer.pending = Some((7, TopicIdPartition { topic: TopicId::ZERO, partition: 0 }, Pending::Fetch));
            let fetched = FetchedOffset {
                partition: 0,
                error,
                offset: -1,
                leader_epoch: -1,
                metadata: "".into(),
                topic_id: TopicId::ZERO,
            };
            let topics = vec![TopicOffsets { topic: TOPIC.into(), topic_id: TopicId::ZERO, partitions: vec![fetched] }];
            let response = GroupResponse::Fetch(OffsetFetchResponse { error: None, topics });
            let outputs = committer.handle_response(0, 7, Response::Group(Ok(response)));
            outputs.iter().any(|output| matches!(output, ClientOutput::Observed(Observation::OffsetFetched { .. })))
        };
        assert!(is_observed(None));
        assert!(!is_observed(Some(GroupError::UnstableOffsetCommit)));
    }
}
