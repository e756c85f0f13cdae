// SPDX-License-Identifier: Apache-2.0
//! Generates random client commands. Each number and length is either small or very large, so that their products cover
//! both extremes too.

use odradek_metadata::{
    AlterClientQuotas, AlterReassignments, AlterScramCredentials, AlterSettings, BrokerSettingsScope,
    ControllerCommand, CreateAcls, CreatePartitions, CreateTopics, DeleteAcls, DeleteTopics, Image, NewPartitions,
    NewTopic, Reassignment, ResourceChanges, ScramCredentialChange, SettingOperation, SettingsResource, TopicReference,
};
use odradek_model::{MANAGED_TOPICS, SettingKind, TopicId, TopicSettings};
use odradek_security::acl::{Acl, AclFilter, Operation, PatternType, Permission, ResourceType};
use odradek_security::quota::QuotaChange;
use odradek_security::sasl::{MIN_ITERATIONS, ScramCredential, ScramMechanism};
use uuid::Uuid;

/// The source of the commands of one history.
pub(super) struct Commands(pub(super) u64);

impl Commands {
    /// A linear congruential generator with the constants of MMIX.
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    /// From 1 to `most`: a few, any number, or all.
    fn amount(&mut self, most: usize) -> usize {
        match self.below(4) {
            0 => most,
            1 => 1 + self.below(most),
            _ => 1 + self.below(most.min(3)),
        }
    }

    fn several<T>(&mut self, most: usize, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.amount(most)).map(|_| item(self)).collect()
    }

    /// Names repeat, so that items are also replaced and deleted.
    fn name(&mut self, longest: usize) -> String {
        let (number, width) = (self.amount(500), self.amount(longest));
        format!("{number:0width$}")
    }

    fn existing_topic(&mut self, image: &Image) -> String {
        let at = self.below(image.topic_count().max(1));
        image.topics().nth(at).map_or_default(|topic| topic.name.to_string())
    }

    /// A valid setting of a topic, often with spaces.
    fn setting(&mut self) -> (String, Option<String>) {
        let wants_list = self.below(2) == 0;
        let all = TopicSettings::descriptions().iter();
        let choices: Vec<_> = all.filter(|setting| (setting.kind == SettingKind::Replicas) == wants_list).collect();
        let setting = choices[self.below(choices.len())];
        let value = if wants_list {
            vec!["0:1"; self.amount(8000)].join(",")
        } else {
            format!("{}{}", setting.default, " ".repeat(self.amount(200)))
        };
        (setting.name.to_owned(), Some(value))
    }

    /// A command that creates one topic.
    pub(super) fn create(&mut self, name: &str, partitions: usize) -> CreateTopics {
        let topic = NewTopic {
            name: name.to_owned(),
            id: TopicId(Uuid::from_u64_pair(self.0, 1)),
            partitions: partitions as i32,
            replication_factor: 1 + self.below(3) as i16,
            assignments: Vec::new(),
            settings: Vec::new(),
        };
        CreateTopics { topics: vec![topic], validate_only: false, placement_seed: self.0 }
    }

    fn new_topic(&mut self) -> NewTopic {
        let internal = MANAGED_TOPICS[self.below(MANAGED_TOPICS.len())];
        let name = if self.below(100) == 0 { internal.replacen('_', ".", self.amount(3)) } else { self.name(249) };
        let partitions = self.amount(400);
        let settings = if self.below(2) == 0 { self.several(4, Self::setting) } else { Vec::new() };
        NewTopic { settings, ..self.create(&name, partitions).topics.remove(0) }
    }

    fn resource_changes(&mut self, image: &Image) -> ResourceChanges {
        let (name, value) = self.setting();
        let operation = match self.below(4) {
            0 => SettingOperation::Delete,
            1 => SettingOperation::Append(format!("{}:2", self.below(100))),
            _ => SettingOperation::Set(value),
        };
        let default = TopicSettings::description(&name).and_then(|setting| setting.broker_settings.first());
        let (resource, name) = match default.filter(|_| self.below(2) == 0) {
            Some(default) => (SettingsResource::Broker(BrokerSettingsScope::AllBrokers), default.name.to_owned()),
            None => (SettingsResource::Topic(self.existing_topic(image)), name),
        };
        ResourceChanges { resource, changes: vec![(name, operation)], replace_all: self.below(8) == 0 }
    }

    fn acl(&mut self) -> Acl {
        Acl {
            resource: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: self.name(2000),
            principal: format!("User:{}", self.name(2000)),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    fn credential(&mut self) -> ScramCredentialChange {
        let (salt, key) = (vec![1; self.amount(1024)], vec![2; 64]);
        let credential = ScramCredential { salt, stored_key: key.clone(), server_key: key, iterations: MIN_ITERATIONS };
        let credential = (self.below(4) > 0).then_some(credential);
        ScramCredentialChange { user: self.name(255), mechanism: Some(ScramMechanism::Sha512), credential }
    }

    fn quota(&mut self) -> QuotaChange {
        let (user, rate) = (self.name(1024), (self.below(4) > 0).then_some(1.0));
        QuotaChange::parse([("user", Some(&*user))], [("producer_byte_rate", rate)]).expect("a valid change")
    }

    fn reassignment(&mut self, image: &Image) -> Reassignment {
        let first = self.below(3);
        let replicas = (0..self.amount(3)).map(|at| 1 + ((first + at) % 3) as i32).collect();
        let (topic, partition) = (self.existing_topic(image), self.amount(400) as i32 - 1);
        Reassignment { topic, partition, replicas: (self.below(8) > 0).then_some(replicas), expected_replicas: None }
    }

    /// The number of kinds of commands.
    pub(super) const KINDS: usize = 9;

    /// Every other command is of the `favourite` kind, so that each kind fills the metadata in some history.
    pub(super) fn next(&mut self, image: &Image, favourite: usize) -> ControllerCommand {
        let (validate_only, placement_seed) = (false, self.0);
        match if self.below(2) == 0 { favourite } else { self.below(Self::KINDS) } {
            0 => CreateTopics { topics: self.several(20, Self::new_topic), validate_only, placement_seed }.into(),
            1 => {
                let (topic, count) = (self.existing_topic(image), self.amount(2000) as i32);
                let topics = vec![NewPartitions { topic, count, assignments: None }];
                CreatePartitions { topics, validate_only, placement_seed }.into()
            }
            2 => {
                AlterSettings { resources: self.several(8, |this| this.resource_changes(image)), validate_only }.into()
            }
            3 => {
                let reassignments = self.several(400, |this| this.reassignment(image));
                AlterReassignments { reassignments, allow_replication_factor_change: true }.into()
            }
            4 => CreateAcls { acls: self.several(100, Self::acl) }.into(),
            5 => AlterScramCredentials { changes: self.several(200, Self::credential) }.into(),
            6 => AlterClientQuotas { changes: self.several(400, Self::quota), validate_only }.into(),
            7 => DeleteTopics { topics: vec![TopicReference::Name(self.existing_topic(image))] }.into(),
            _ => DeleteAcls { filters: vec![AclFilter { name: Some(self.name(3)), ..AclFilter::ALL }] }.into(),
        }
    }
}
