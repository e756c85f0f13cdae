// SPDX-License-Identifier: Apache-2.0
//! What the broker and an administrator do for a streams group.

use std::sync::Arc;

use odradek_coordinator::{ClusterMetadata, CoordinatorMachine};
use odradek_groups::{GroupCoordinator, StreamsMemberDescription};

use super::World;
use crate::groups::application::{Application, CHANGELOG, REPARTITION};
use crate::groups::member::GROUP;
use crate::{Happening, ViolationKind};

/// A heartbeat at the longest interval, the creation of internal topics, and two assignments with their heartbeats.
const RESET_MS: u64 = 6_000;

impl World {
    pub(super) fn create_topic_if_missing(&mut self, name: &str, partitions: i32) {
        if self.topics.topic(name).is_none() {
            let id = self.new_topic_id();
            self.set_topic(name, Some((id, partitions)));
        }
    }

    /// Most changes of topics need a reset, without which the group would hardly ever be ready.
    pub(super) fn disturb_application(&mut self, application: Application) {
        let (source, internal) =
            (self.sim.random.pick(&application.sources()), self.sim.random.pick(&[REPARTITION, CHANGELOG]));
        match self.sim.random.between(0, 9) {
            0 => return self.set_topic(internal, None),
            1..=3 => self.change_topic(source),
            _ => self.change_standby_replicas(),
        }
        if self.sim.random.per_mille(750) {
            self.reset_unless_ready(application);
        }
    }

    pub(super) fn expect_tasks_after_reset(&mut self, application: Application) {
        self.reset_unless_ready(application);
        self.change_standby_replicas();
        self.expect_stable_after(RESET_MS);
        if let Err(status) = application.tasks(&self.topics) {
            self.sim.violate(
                ViolationKind::WrongGroupStatus,
                format!("after a reset, the topics cause {status:?}: {:?}", self.topics),
            );
        }
    }

    /// Provides fitting source topics, and deletes the internal ones.
    fn reset_unless_ready(&mut self, application: Application) {
        if application.tasks(&self.topics).is_ok() {
            return;
        }
        let sources @ [first, second] = application.sources();
        for name in sources {
            let partitions = self.sim.random.between(1, 5) as i32;
            self.create_topic_if_missing(name, partitions);
        }
        if application == Application::JoinOfSources {
            let id = self.new_topic_id();
            self.set_topic(first, self.topics.topic(second).map(|(_, partitions)| (id, partitions)));
        }
        self.set_topic(REPARTITION, None);
        self.set_topic(CHANGELOG, None);
    }

    fn change_standby_replicas(&mut self) {
        let count = self.sim.random.pick(&[None, Some("1"), Some("1"), Some("2")]);
        self.sim.trace(|| format!("the standbys are {count:?}"));
        Arc::make_mut(&mut self.topics).standby_replicas = count.map(str::to_owned);
        let topics = Arc::clone(&self.topics);
        self.call(|coordinator, _, _| coordinator.set_metadata(topics, Some(&[])));
    }

    /// Reported offsets are not stored.
    pub(super) fn compare_streams_groups(&mut self, loaded: &GroupCoordinator) {
        let both = [&self.coordinator, loaded].map(|one| one.describe_streams_group(GROUP).ok());
        let both = both.each_ref().map(|group| {
            let group = group.as_ref()?;
            let members = group.members().map(|member| StreamsMemberDescription { task_offsets: &[], ..member });
            Some((group.group_epoch, group.assignment_epoch, &group.topology, members.collect::<Vec<_>>()))
        });
        self.compare_groups(both, Happening::LoadedStreamsGroupCompared);
    }
}
