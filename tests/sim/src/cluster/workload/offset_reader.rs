// SPDX-License-Identifier: Apache-2.0
//! A client that fetches the offset which a transactional producer commits for a group.

use std::sync::Arc;

use odradek_groups::{GroupRequest, GroupResponse, OffsetFetch, TopicFetch};
use odradek_model::{OFFSETS_TOPIC, TopicId, TopicIdPartition};

use super::{ClientMetadata, ClientOutput, Observation};
use crate::cluster::message::{CallId, Request, Response};

/// The topic of the offsets. It exists in every run: a coordinator deletes the offsets of other topics.
pub(in crate::cluster) const OFFSET_TOPIC: &str = "topic-0";

/// The group whose offsets a transactional id commits.
pub(in crate::cluster) fn group_of(transactional_id: &str) -> Arc<str> {
    format!("group-of-{transactional_id}").into()
}

#[derive(Debug)]
pub(in crate::cluster) struct OffsetReader {
    group: Arc<str>,
    metadata: ClientMetadata,
    /// The request in flight, and whether transactions could still begin when it was sent.
    pending: Option<(CallId, bool)>,
    due: u64,
    /// Whether transactions may still begin.
    pub(in crate::cluster) is_active: bool,
    /// Whether it has fetched the offset after that.
    has_fetched: bool,
}

impl OffsetReader {
    pub(in crate::cluster) fn new(client: usize, transactional_id: &str, seed: u64) -> Self {
        Self {
            group: group_of(transactional_id),
            metadata: ClientMetadata::with_journals(client, seed),
            pending: None,
            due: 0,
            is_active: true,
            has_fetched: false,
        }
    }

    /// The journal of the group, if the last offset was not fetched yet.
    pub(in crate::cluster) fn unread(&self) -> Option<TopicIdPartition> {
        self.journal().filter(|_| !self.has_fetched)
    }

    fn journal(&self) -> Option<TopicIdPartition> {
        self.metadata.journal(OFFSETS_TOPIC, &self.group)
    }

    pub(super) fn wake(&mut self, now: u64, brokers: usize) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        self.metadata.refresh(now, brokers, &mut outputs);
        if self.pending.is_none() && now >= self.due {
            self.due = now + self.metadata.random.between(20, 300);
            match self.journal().and_then(|key| self.metadata.coordinator(key)) {
                Some(coordinator) => {
                    let topic = TopicFetch { topic: OFFSET_TOPIC.into(), topic_id: TopicId::ZERO, partitions: vec![0] };
                    let require_stable = !self.is_active || self.metadata.random.per_mille(500);
                    let group_id = Arc::clone(&self.group);
                    let fetch = OffsetFetch { group_id, member: None, topics: Some(vec![topic]), require_stable };
                    let group = Arc::clone(&self.group);
                    outputs.push(ClientOutput::Observed(Observation::ProcessedOffsetFetchSent {
                        group,
                        is_stable: require_stable,
                    }));
                    let request = Request::Group(self.group.to_string(), GroupRequest::Fetch(fetch));
                    let call = self.metadata.call(coordinator, request, &mut outputs);
                    self.pending = Some((call, self.is_active));
                }
                None => self.metadata.is_stale = true,
            }
        }
        outputs.push(ClientOutput::Wake(30));
        outputs
    }

    pub(super) fn handle_response(&mut self, call: CallId, response: Response) -> Vec<ClientOutput> {
        let response = match response {
            Response::Metadata(partitions) => {
                self.metadata.handle_response(call, partitions);
                return Vec::new();
            }
            Response::Group(response) => response.ok(),
            other => unreachable!("{other:?}"),
        };
        let Some((_, was_active)) = self.pending.take_if(|(pending, _)| *pending == call) else { return Vec::new() };
        if let Some(GroupResponse::Fetch(response)) = response
            && response.error.is_none()
            && let offset = &response.topics[0].partitions[0]
            && offset.error.is_none()
        {
            self.has_fetched |= !was_active;
            let (group, offset) = (Arc::clone(&self.group), offset.offset);
            return vec![ClientOutput::Observed(Observation::ProcessedOffsetFetched { group, offset })];
        }
        self.metadata.is_stale = true;
        Vec::new()
    }

    pub(super) fn handle_failure(&mut self, call: CallId) {
        if !self.metadata.handle_failure(call) && self.pending.take_if(|(pending, _)| *pending == call).is_some() {
            self.metadata.is_stale = true;
        }
    }
}
