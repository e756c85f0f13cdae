// SPDX-License-Identifier: Apache-2.0
//! Connects a member of a consumer group ([`crate::groups`]) with its coordinator in the cluster.

use std::sync::Arc;

use odradek_groups::GroupResponse;
use odradek_model::{LeaderEpoch, OFFSETS_TOPIC};

use super::{ClientMetadata, ClientOutput};
use crate::cluster::message::{CallId, Request, Response};
use crate::groups::{GROUP, Member, POLL_MS, REQUEST_TIMEOUT_MS, Topics};

#[derive(Debug)]
pub(in crate::cluster) struct GroupMember {
    pub(in crate::cluster) member: Member,
    /// Those of the newest image, since clients refresh their metadata until they know the topics of their assignment.
    pub(in crate::cluster) topics: Arc<Topics>,
    metadata: ClientMetadata,
    /// That of the journal, when it sent its last request.
    leader_epoch: LeaderEpoch,
}

impl GroupMember {
    pub(in crate::cluster) fn new(client: usize, migrates: bool, seed: u64) -> Self {
        let mut metadata = ClientMetadata::with_journals(client, seed);
        let member = Member::new(client, migrates, metadata.random.number());
        Self { member, topics: Arc::default(), metadata, leader_epoch: -1 }
    }

    pub(super) fn wake(&mut self, now: u64, brokers: usize) -> Vec<ClientOutput> {
        let mut outputs = vec![ClientOutput::Wake(POLL_MS)];
        self.metadata.refresh(now, brokers, &mut outputs);
        let coordinator = self.metadata.journal(OFFSETS_TOPIC, GROUP).and_then(|key| self.metadata.leader(key));
        self.metadata.is_stale |= coordinator.is_none();
        if let Some((to, leader_epoch)) = coordinator
            && let Some(request) = self.member.poll(now, &self.topics)
        {
            self.leader_epoch = leader_epoch;
            self.metadata.next_call += 1;
            let (call, request) = (self.metadata.next_call, Request::Group(GROUP.to_owned(), request));
            outputs.push(ClientOutput::Call { to, call, request, deadline_ms: REQUEST_TIMEOUT_MS });
        }
        outputs.extend(self.take_events());
        outputs
    }

    pub(super) fn handle_response(&mut self, now: u64, call: CallId, response: Response) -> Vec<ClientOutput> {
        match response {
            Response::Metadata(partitions) => self.metadata.handle_response(call, partitions),
            Response::Group(response) => self.complete_request(now, response.ok()),
            other => unreachable!("{other:?}"),
        }
        self.take_events()
    }

    pub(super) fn handle_failure(&mut self, now: u64, call: CallId) -> Vec<ClientOutput> {
        if !self.metadata.handle_failure(call) {
            self.complete_request(now, None);
        }
        self.take_events()
    }

    fn complete_request(&mut self, now: u64, response: Option<GroupResponse>) {
        self.metadata.is_stale |= response.is_none();
        self.member.handle_response(now, response, &self.topics);
    }

    fn take_events(&mut self) -> Vec<ClientOutput> {
        self.member.take_events().into_iter().map(|event| ClientOutput::Member(event, self.leader_epoch)).collect()
    }
}
