// SPDX-License-Identifier: Apache-2.0
//! Connects a member of a group ([`crate::groups`]) with its coordinator in the cluster.
//!
//! Simulated brokers have no request handlers, so a member of a streams group sends CreateTopics for the topics that its
//! coordinator asks for. It also acts as the application's administrator.

use std::sync::Arc;

use odradek_coordinator::ClusterMetadata;
use odradek_groups::{GroupResponse, InternalTopic};
use odradek_metadata::{
    AlterSettings, ControllerCommand, CreateTopics, NewTopic, ResourceChanges, SettingOperation, SettingsResource,
};
use odradek_model::{LeaderEpoch, OFFSETS_TOPIC, TopicId};
use uuid::Uuid;

use super::{ClientMetadata, ClientOutput};
use crate::cluster::message::{CallId, Request, Response};
use crate::cluster::profile::Profile;
use crate::groups::{GROUP, Member, POLL_MS, REQUEST_TIMEOUT_MS, STANDBY_REPLICAS, Topics};

#[derive(Debug)]
pub(in crate::cluster) struct GroupMember {
    pub(in crate::cluster) member: Member,
    /// Those of the newest image, since clients refresh their metadata until they know the topics of their assignment.
    pub(in crate::cluster) topics: Arc<Topics>,
    metadata: ClientMetadata,
    /// That of the journal, when it sent its last request.
    leader_epoch: LeaderEpoch,
    /// Those of the last response.
    missing_topics: Arc<[InternalTopic]>,
    replicas: i16,
    min_in_sync: usize,
    admin_call: Option<CallId>,
}

impl GroupMember {
    pub(in crate::cluster) fn new(client: usize, profile: &Profile, seed: u64) -> Self {
        let mut metadata = ClientMetadata::with_journals(client, seed);
        let member = Member::new(client, profile.migrates, profile.application, metadata.random.number());
        Self {
            member,
            topics: Arc::default(),
            metadata,
            leader_epoch: -1,
            missing_topics: Arc::default(),
            replicas: profile.replicas as i16,
            min_in_sync: profile.min_in_sync,
            admin_call: None,
        }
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
        if self.admin_call.is_none()
            && let Some(command) = self.next_command()
        {
            let to = self.metadata.random.between(0, brokers as u64 - 1) as usize;
            self.admin_call = Some(self.metadata.call(to, Request::Admin(command), &mut outputs));
        }
        outputs.extend(self.take_events());
        outputs
    }

    fn next_command(&mut self) -> Option<ControllerCommand> {
        let (sources, random) = (self.member.application?.sources(), &mut self.metadata.random);
        if self.member.has_faults && random.per_mille(2) {
            let count = SettingOperation::Set(Some(random.pick(&["0", "1", "1", "2"]).to_owned()));
            let (resource, changes) =
                (SettingsResource::Group(GROUP.to_owned()), vec![(STANDBY_REPLICAS.to_owned(), count)]);
            let resources = vec![ResourceChanges { resource, changes, replace_all: false }];
            return Some(ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: false }));
        }
        let (internal, creates_sources) =
            (std::mem::take(&mut self.missing_topics), self.member.has_faults && random.per_mille(10));
        let sources = sources.into_iter().filter(|name| creates_sources && self.topics.topic(name).is_none());
        let missing =
            internal.iter().map(|topic| (&*topic.name, topic.partitions)).chain(sources.map(|name| (name, 2)));
        let topics = missing.map(|(name, partitions)| NewTopic {
            name: name.to_owned(),
            id: TopicId(Uuid::from_u64_pair(random.number(), random.number())),
            partitions,
            replication_factor: self.replicas,
            assignments: Vec::new(),
            settings: vec![("min.insync.replicas".to_owned(), Some(self.min_in_sync.to_string()))],
        });
        let command = CreateTopics { topics: topics.collect(), validate_only: false, placement_seed: random.number() };
        (!command.topics.is_empty()).then_some(ControllerCommand::CreateTopics(command))
    }

    pub(super) fn handle_response(&mut self, now: u64, call: CallId, response: Response) -> Vec<ClientOutput> {
        match response {
            Response::Metadata(partitions) => self.metadata.handle_response(call, partitions),
            Response::Group(response) => self.complete_request(now, response.ok()),
            Response::Admin(_) => self.admin_call = None,
            other => unreachable!("{other:?}"),
        }
        self.take_events()
    }

    pub(super) fn handle_failure(&mut self, now: u64, call: CallId) -> Vec<ClientOutput> {
        if !self.metadata.handle_failure(call) && self.admin_call.take_if(|own| *own == call).is_none() {
            self.complete_request(now, None);
        }
        self.take_events()
    }

    fn complete_request(&mut self, now: u64, response: Option<GroupResponse>) {
        self.metadata.is_stale |= response.is_none();
        if let Some(GroupResponse::StreamsHeartbeat(Ok(response))) = &response {
            self.missing_topics = Arc::clone(&response.missing_topics);
        }
        self.member.handle_response(now, response, &self.topics);
    }

    fn take_events(&mut self) -> Vec<ClientOutput> {
        self.member.take_events().into_iter().map(|event| ClientOutput::Member(event, self.leader_epoch)).collect()
    }
}
