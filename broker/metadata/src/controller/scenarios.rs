// SPDX-License-Identifier: Apache-2.0
//! Scenarios with several brokers. The records of each decision are applied, and the invariants of the image are
//! checked.

mod acls;
mod alter_partition;
mod balancing;
mod capacity;
mod cordoning;
mod elections;
mod hand_over;
mod internal_topics;
mod may_stop;
mod mirrors;
mod older_copies;
mod partitions;
mod power_loss;
mod reassignment;
mod recovery;
mod registration;
mod settings;
mod tiering;

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::{BrokerId, CORDONED_LOG_DIRS, DirectoryId, LogPosition, Offset, TopicId, TopicIdPartition};
use uuid::Uuid;

use super::*;
use crate::{BrokerCapacity, BrokerSettingsScope, Endpoint, PartitionImage};

/// The metadata of a cluster, and the settings of its controller.
pub(in crate::controller) struct Cluster {
    pub(super) image: Image,
    pub(super) settings: ControllerSettings,
}

impl Cluster {
    /// A cluster without brokers.
    pub(super) fn empty() -> Self {
        let mut cluster = Self { image: Image::empty(), settings: ControllerSettings::default() };
        for record in bootstrap(&cluster.image, &cluster_id()) {
            cluster.image.apply_mut(1, &record).expect("record is valid");
        }
        cluster
    }

    /// A cluster with the unfenced brokers 1 to `count`.
    pub(super) fn of(count: i32) -> Self {
        let mut cluster = Self::empty();
        for id in 1..=count {
            cluster.join(id);
        }
        cluster
    }

    /// Decides the command, applies the records and checks the invariants.
    pub(super) fn decide(&mut self, command: &ControllerCommand) -> ControllerReply {
        let Decision { records, reply } = decide(&self.image, &self.settings, command, 0);
        self.apply(&records).unwrap_or_else(|violation| panic!("{violation}\n{command:?}"));
        reply
    }

    /// Applies the records and checks the invariants.
    pub(super) fn apply(&mut self, records: &[Record]) -> Result<(), String> {
        for record in records {
            self.image.apply_mut(1, record).map_err(|error| format!("{error}: {record:?}"))?;
        }
        check(&self.image)
    }

    /// Registers and unfences a new broker.
    pub(super) fn join(&mut self, id: i32) {
        self.register(&start_of(id)).expect("registers");
        self.set(id, BrokerState::Unfenced);
    }

    pub(super) fn register(&mut self, command: &RegisterBroker) -> Result<BrokerEpoch, RegisterBrokerError> {
        match self.decide(&ControllerCommand::RegisterBroker(command.clone())) {
            ControllerReply::RegisterBroker(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    /// Registers a new process of the broker, which stays fenced.
    pub(super) fn restart(&mut self, id: i32, change: impl FnOnce(&mut RegisterBroker)) {
        let mut command = start_of(id);
        command.incarnation = Uuid::from_u128(self.image.end_offset() as u128 + 1000);
        command.metadata_at_start = LogPosition { epoch: self.image.epoch(), end: self.image.end_offset() };
        change(&mut command);
        self.register(&command).expect("registers");
    }

    pub(super) fn epoch(&self, id: i32) -> BrokerEpoch {
        self.image.broker(BrokerId(id)).expect("registered").epoch
    }

    pub(super) fn set(&mut self, id: i32, state: BrokerState) {
        let command =
            ChangeBrokerState { broker_id: BrokerId(id), broker_epoch: self.epoch(id), state, never_heard: false };
        assert_eq!(
            self.decide(&ControllerCommand::ChangeBrokerState(command)),
            ControllerReply::BrokerState(Ok(CommandProgress::Complete)),
            "broker {id} becomes {state:?}"
        );
    }

    /// Creates a topic with these replicas.
    pub(super) fn topic(&mut self, name: &str, replicas: &[&[i32]], settings: &[(&str, &str)]) -> TopicId {
        let id = TopicId(Uuid::from_u128(self.image.end_offset() as u128 + 1));
        let assignments = replicas.iter().enumerate().map(|(index, replicas)| (index as i32, replicas.to_vec()));
        let topic = NewTopic {
            name: name.into(),
            id,
            partitions: -1,
            replication_factor: -1,
            assignments: assignments.collect(),
            settings: settings.iter().map(|(name, value)| ((*name).into(), Some((*value).into()))).collect(),
        };
        let command = CreateTopics { topics: vec![topic], validate_only: false, placement_seed: 0 };
        match self.decide(&ControllerCommand::CreateTopics(command)) {
            ControllerReply::CreateTopics(reply) => {
                for (_, outcome) in reply {
                    outcome.expect("created");
                }
            }
            other => panic!("{other:?}"),
        }
        id
    }

    pub(super) fn key(&self, name: &str, partition: i32) -> TopicIdPartition {
        TopicIdPartition { topic: self.image.topic(name).expect("exists").id, partition }
    }

    pub(super) fn partition(&self, name: &str, partition: i32) -> &PartitionImage {
        self.image.partition(self.key(name, partition)).expect("exists")
    }

    /// The first partition of a topic as `replicas | leader @ leader epoch . partition epoch | isr | elr`, followed
    /// by reassignment, successors, `recovering` and lost logs, if any.
    pub(super) fn show(&self, name: &str) -> String {
        show(self.partition(name, 0))
    }

    /// The leader of a topic's first partition proposes an ISR, based on the current state.
    pub(super) fn propose(&mut self, name: &str, isr: &[i32]) -> Result<AlteredPartition, AlterPartitionError> {
        let proposal = self.proposal(name, isr);
        self.propose_this(self.partition(name, 0).leader.expect("a leader").0, proposal)
    }

    pub(super) fn proposal(&self, name: &str, isr: &[i32]) -> ProposedPartition {
        let partition = self.partition(name, 0);
        ProposedPartition {
            key: self.key(name, 0),
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: isr
                .iter()
                .map(|id| ProposedReplica {
                    broker_id: BrokerId(*id),
                    broker_epoch: self.image.broker(BrokerId(*id)).map(|broker| broker.epoch),
                })
                .collect(),
            recovering: false,
            hand_over: None,
        }
    }

    /// The leader of a topic's first partition responds to the requested hand-over.
    pub(super) fn respond(
        &mut self,
        name: &str,
        response: ProposedHandOver,
    ) -> Result<AlteredPartition, AlterPartitionError> {
        let partition = self.partition(name, 0);
        let isr: Vec<i32> = partition.isr.iter().map(|broker| broker.0).collect();
        let proposal = ProposedPartition { hand_over: Some(response), ..self.proposal(name, &isr) };
        self.propose_this(partition.leader.expect("a leader").0, proposal)
    }

    /// The leader of a topic's first partition hands over to the first successor.
    pub(super) fn hand_over(&mut self, name: &str) {
        let successor = self.partition(name, 0).hand_over.as_ref().expect("a request").successors[0];
        assert_eq!(
            self.respond(name, ProposedHandOver::Complete(successor)),
            Err(AlterPartitionError::NewLeaderElected)
        );
    }

    pub(super) fn propose_this(
        &mut self,
        proposer: i32,
        proposal: ProposedPartition,
    ) -> Result<AlteredPartition, AlterPartitionError> {
        let command = AlterPartition {
            broker_id: BrokerId(proposer),
            broker_epoch: self.epoch(proposer),
            controller_epoch: 1,
            sequence: 0,
            partitions: vec![proposal],
        };
        match self.decide(&ControllerCommand::AlterPartition(command)) {
            ControllerReply::AlterPartition(Ok(mut reply)) => reply.pop().expect("one answer").1,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn elect(&mut self, kind: ElectionKind, name: &str) -> Result<(), ElectLeadersError> {
        let command = ElectLeaders { kind, partitions: Some(vec![(name.into(), 0)]) };
        match self.decide(&ControllerCommand::ElectLeaders(command)) {
            ControllerReply::ElectLeaders(mut reply) => reply.pop().expect("one answer").1,
            other => panic!("{other:?}"),
        }
    }

    /// Sets a setting of a topic; `None` deletes it.
    pub(super) fn alter(&mut self, topic: &str, name: &str, value: Option<&str>) -> Result<(), AlterSettingsError> {
        self.alter_resource(SettingsResource::Topic(topic.into()), name, value)
    }

    /// Sets a setting of a topic or of brokers; `None` deletes it.
    pub(super) fn alter_resource(
        &mut self,
        resource: SettingsResource,
        name: &str,
        value: Option<&str>,
    ) -> Result<(), AlterSettingsError> {
        let operation = value.map_or(SettingOperation::Delete, |value| SettingOperation::Set(Some(value.into())));
        let changes = vec![(name.to_owned(), operation)];
        let resources = vec![ResourceChanges { resource, changes, replace_all: false }];
        match self.decide(&ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: false })) {
            ControllerReply::AlterSettings(mut reply) => reply.pop().expect("one answer").1,
            other => panic!("{other:?}"),
        }
    }

    /// Sets `cordoned.log.dirs` of a broker; `None` deletes it.
    pub(super) fn cordon(&mut self, id: i32, log_dirs: Option<&str>) -> Result<(), AlterSettingsError> {
        let broker = SettingsResource::Broker(BrokerSettingsScope::Broker(BrokerId(id)));
        self.alter_resource(broker, CORDONED_LOG_DIRS, log_dirs)
    }

    /// Starts a reassignment of a topic's first partition; `None` cancels it.
    pub(super) fn reassign(&mut self, topic: &str, replicas: Option<&[i32]>) -> Result<(), ReassignmentError> {
        let reassignment = Reassignment {
            topic: topic.into(),
            partition: 0,
            replicas: replicas.map(<[i32]>::to_vec),
            expected_replicas: None,
        };
        let command = AlterReassignments { reassignments: vec![reassignment], allow_replication_factor_change: true };
        match self.decide(&ControllerCommand::AlterReassignments(command)) {
            ControllerReply::AlterReassignments(mut reply) => reply.pop().expect("one answer"),
            other => panic!("{other:?}"),
        }
    }
}

pub(super) fn cluster_id() -> ClusterId {
    ClusterId::new("c").expect("valid id")
}

/// The first registration of a broker, with its own data folder and boot id.
pub(super) fn start_of(id: i32) -> RegisterBroker {
    let unique = Uuid::from_u128(id as u128);
    RegisterBroker {
        endpoints: vec![Endpoint { listener: "PLAIN".into(), host: "h".into(), port: 9092, security_protocol: 0 }],
        boot_id: format!("boot of {id}"),
        log_dir: "/data".into(),
        ..RegisterBroker::new(BrokerId(id), cluster_id(), unique, DirectoryId(unique))
    }
}

pub(super) fn show(partition: &PartitionImage) -> String {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let leader = partition.leader.map_or("none".to_owned(), |leader| leader.to_string());
    let mut parts = vec![
        ids(&partition.replicas),
        format!("{leader} @ {}.{}", partition.leader_epoch, partition.partition_epoch),
        ids(&partition.isr),
        ids(&partition.elr),
    ];
    if partition.is_reassigning() {
        parts.push(format!("+{} -{}", ids(&partition.adding), ids(&partition.removing)));
    }
    if let Some(hand_over) = &partition.hand_over {
        parts.push(format!(
            "{} {}",
            if hand_over.is_required { "required to" } else { "to" },
            ids(&hand_over.successors)
        ));
    }
    if partition.recovering {
        parts.push("recovering".to_owned());
    }
    if !partition.lost_logs.is_empty() {
        parts.push(format!("lost {}", ids(&partition.lost_logs)));
    }
    parts.join(" | ")
}

/// Checks the invariants of an image after a decision. The image itself checks each partition, and that epochs do not
/// fall, when it applies the records.
pub(super) fn check(image: &Image) -> Result<(), String> {
    let all: Vec<(TopicIdPartition, &PartitionImage)> = image
        .topics()
        .flat_map(|topic| {
            let key = |index: usize| TopicIdPartition { topic: topic.id, partition: index as i32 };
            topic.partitions.iter().enumerate().map(move |(index, partition)| (key(index), partition.as_ref()))
        })
        .collect();
    let holds = |holds: bool, what: &str, partition: &PartitionImage| {
        if holds { Ok(()) } else { Err(format!("{what}: {}", show(partition))) }
    };
    for (_, partition) in &all {
        let active = |id: &BrokerId| image.broker(*id).is_some_and(|broker| broker.is_active());
        holds(partition.isr.iter().all(active), "a member of the ISR is fenced or shutting down", partition)?;
        let registered = |id: &BrokerId| image.broker(*id).is_some();
        holds(partition.elr.iter().all(registered), "a member of the ELR is not registered", partition)?;
        holds(partition.leader.is_some() || partition.isr.is_empty(), "an ISR without a leader", partition)?;
        holds(
            !partition.recovering || partition.isr.len() <= 1,
            "a recovering leader is not alone in the ISR",
            partition,
        )?;
    }
    let found = |is: &dyn Fn(&PartitionImage) -> bool| -> BTreeSet<TopicIdPartition> {
        all.iter().filter(|(_, partition)| is(partition)).map(|(key, _)| *key).collect()
    };
    let same = |what: &str, indexed: Vec<TopicIdPartition>, is: &dyn Fn(&PartitionImage) -> bool| {
        let indexed: BTreeSet<TopicIdPartition> = indexed.into_iter().collect();
        if indexed == found(is) { Ok(()) } else { Err(format!("the index of {what} differs from the partitions")) }
    };
    same("leaderless", image.leaderless_partitions().map(|found| found.0).collect(), &|p| p.leader.is_none())?;
    same("unbalanced", image.unbalanced_partitions().map(|found| found.0).collect(), &|p| !p.has_preferred_leader())?;
    same(
        "reassigning",
        image.reassigning_partitions().map(|found| found.0).collect(),
        &PartitionImage::is_reassigning,
    )?;
    same("hand-overs", image.partitions_in_hand_over().map(|found| found.0).collect(), &|p| p.hand_over.is_some())?;
    for id in (0..8).map(BrokerId) {
        same("replicas", image.partitions_on(id).map(|found| found.0).collect(), &|p| p.replicas.contains(&id))?;
        if image.replica_count(id) != image.partitions_on(id).count() {
            return Err(format!("the count of replicas of {id} differs from the partitions"));
        }
        if image.leadership_count(id) != found(&|p| p.leader == Some(id)).len() {
            return Err(format!("the count of leaderships of {id} differs from the partitions"));
        }
    }
    Ok(())
}
