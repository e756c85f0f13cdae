// SPDX-License-Identifier: Apache-2.0
//! Connects the members of the group with their checker.

use std::sync::Arc;

use odradek_coordinator::journal_partition;
use odradek_model::{LeaderEpoch, OFFSETS_TOPIC, TopicIdPartition};

use super::World;
use crate::Violation;
use crate::cluster::workload::Client;
use crate::groups::{GROUP, MemberEvent, STANDBY_REPLICAS, Topics};

impl World {
    /// Gives the members the topics of the newest image.
    pub(in crate::cluster) fn update_member_topics(&mut self) {
        let mut topics = Topics::default();
        for topic in self.newest_image.topics() {
            topics.set(topic.name.as_str(), Some((topic.id, topic.partitions.len() as i32)));
        }
        topics.standby_replicas =
            self.newest_image.group_settings(GROUP).and_then(|all| all.get(STANDBY_REPLICAS)).cloned();
        topics.lacks_brokers =
            self.newest_image.brokers().filter(|broker| !broker.cordoned).count() < self.profile.replicas;
        self.member_topics = Arc::new(topics);
        for client in &mut self.clients {
            if let Client::GroupMember(member) = client {
                member.topics = Arc::clone(&self.member_topics);
            }
        }
    }

    /// The journal of the group, unless it may have lost committed records.
    fn intact_journal(&self) -> Option<TopicIdPartition> {
        let topic = self.newest_image.topic(OFFSETS_TOPIC)?;
        let key =
            TopicIdPartition { topic: topic.id, partition: journal_partition(GROUP, topic.partitions.len() as i32) };
        (!self.oracle.records.may_have_lost(key)).then_some(key)
    }

    pub(super) fn observe_member(&mut self, client: usize, event: &MemberEvent, leader_epoch: LeaderEpoch) {
        self.sim.trace(|| format!("member {client}: {event:?}"));
        let Some(journal) = self.intact_journal().and_then(|key| self.newest_image.partition(key)) else { return };
        if journal.leader_epoch != leader_epoch {
            self.oracle.members.note_replaced_coordinator(client);
        }
        self.sim.check(self.oracle.members.observe(self.sim.now, client, event, &self.member_topics));
    }

    /// Whether the group is stable, if it has a coordinator.
    pub(in crate::cluster) fn check_members(&self) -> Result<(), Violation> {
        let coordinator = self.intact_journal().and_then(|key| self.newest_image.partition(key)?.leader);
        coordinator.map_or(Ok(()), |_| self.oracle.members.check_converged(self.sim.now, &self.member_topics))
    }
}
