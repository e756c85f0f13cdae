// SPDX-License-Identifier: Apache-2.0
//! The administrator. It creates the topics of a run, then sends administrative commands during the faults.

use std::collections::{BTreeMap, VecDeque};

use odradek_metadata::{
    AlterReassignments, AlterSettings, BrokerSettingsScope, ControllerCommand, ControllerReply, CreatePartitions,
    CreateTopics, DeleteTopics, ElectLeaders, ElectionKind, EndHandOvers, NewPartitions, NewTopic, Reassignment,
    ResourceChanges, SettingOperation, SettingsResource, TopicReference, UnregisterBroker,
};
use odradek_model::{BrokerId, CORDONED_LOG_DIRS, MANAGED_TOPICS, TRANSACTIONS_TOPIC, TopicId, TopicIdPartition};
use uuid::Uuid;

use super::{ClientMetadata, ClientOutput, Observation, security};
use crate::cluster::message::{CallId, PartitionMetadata, Request, Response};
use crate::cluster::profile::{MirrorProfile, SpecialCommands};

/// The prefix of topics that are created and deleted during the run.
const TEMPORARY: &str = "temporary";
/// The topic whose partitions have one replica each.
pub(in crate::cluster) const SOLE: &str = "sole";
const MAX_TEMPORARY: usize = 3;
/// Chance per mille that a move does not wait for the hand-over, if the plan allows that.
const FORCED_MOVES: u64 = 850;
/// The time that a move leaves to its hand-over before the next one replaces it. It is often enough, but not always.
const HAND_OVER_MS: u64 = 150;

/// Names and values.
pub(super) type Settings = Vec<(String, Option<String>)>;

#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is there or not, whatever the others")]
pub(in crate::cluster) struct Plan {
    /// Topics to create: name, replicas, settings.
    pub(in crate::cluster) topics: Vec<(String, i16, Settings)>,
    /// The settings of the topics that it creates and deletes during the run.
    pub(in crate::cluster) temporary_settings: Settings,
    pub(in crate::cluster) partitions: i32,
    pub(in crate::cluster) replicas: i16,
    /// Shortest and longest pause between two commands.
    pub(in crate::cluster) pause_ms: (u64, u64),
    /// Whether it mostly moves leaders.
    pub(in crate::cluster) moves_leaders: bool,
    /// Whether it only moves transaction coordinators.
    pub(in crate::cluster) moves_coordinators: bool,
    /// Whether most of its moves do not wait for the hand-over.
    pub(in crate::cluster) forces_moves: bool,
    /// Whether it cordons brokers that stay, and ends that again.
    pub(in crate::cluster) cordons: bool,
    pub(in crate::cluster) special_commands: Option<SpecialCommands>,
    /// All brokers, also those that join later.
    pub(in crate::cluster) brokers: usize,
}

/// A reassignment that must take effect only if the partition still has the expected replicas, and all of them are in sync.
#[derive(Clone, Debug)]
pub(in crate::cluster) struct ConditionalMove {
    pub(in crate::cluster) key: TopicIdPartition,
    pub(in crate::cluster) expected: Vec<BrokerId>,
    pub(in crate::cluster) target: Vec<BrokerId>,
}

/// The progress of a broker that leaves the cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::cluster) enum Drain {
    /// It is to be cordoned: new replicas go to other brokers.
    Begun,
    /// Its replicas are moved away.
    Cordoned,
    /// It has no replicas. Its process is to be stopped.
    Drained,
    /// It is to be unregistered.
    Stopped,
    Unregistered,
}

#[derive(Clone, Copy, Debug)]
struct Leaving {
    broker: i32,
    drain: Drain,
}

/// The kinds of commands that the run looks at.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::cluster) enum AdminCommand {
    Cordon,
    Unregister,
    Reassignment,
    Settings,
    /// With the number of the change.
    Security(u32),
    /// Ends the second half of moving a leader away and back.
    LeaderMovedBack,
    Other,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Pending {
    /// The creation of a topic of the plan.
    Topic(usize),
    Command(AdminCommand),
}

#[derive(Debug)]
pub(in crate::cluster) struct Administrator {
    plan: Plan,
    metadata: ClientMetadata,
    /// By topic of the plan.
    is_created: Vec<bool>,
    pending: BTreeMap<CallId, Pending>,
    /// Commands that follow the current one at once.
    queued: VecDeque<(ControllerCommand, AdminCommand)>,
    next_queued: u64,
    next_change: u64,
    /// Temporary topics that were ever created.
    temporary: u32,
    /// Changes of ACLs, credentials and quotas so far.
    security_changes: u32,
    leaving: Option<Leaving>,
    /// Whether it sends more commands than those that create the plan's topics.
    pub(in crate::cluster) is_active: bool,
}

impl Administrator {
    pub(in crate::cluster) fn new(client: usize, plan: Plan, seed: u64) -> Self {
        Self {
            is_created: vec![false; plan.topics.len()],
            plan,
            metadata: ClientMetadata::with_journals(client, seed),
            pending: BTreeMap::new(),
            queued: VecDeque::new(),
            next_queued: 0,
            next_change: 0,
            temporary: 0,
            security_changes: 0,
            leaving: None,
            is_active: false,
        }
    }

    pub(in crate::cluster) fn has_created_topics(&self) -> bool {
        self.is_created.iter().all(|is_created| *is_created)
    }

    /// Makes the broker leave the cluster, if that has not begun.
    pub(in crate::cluster) fn begin_drain(&mut self, broker: i32) {
        self.leaving.get_or_insert(Leaving { broker, drain: Drain::Begun });
    }

    /// The progress of the broker that leaves.
    pub(in crate::cluster) fn drain(&self) -> Option<Drain> {
        self.leaving.map(|leaving| leaving.drain)
    }

    /// The broker that leaves has got new replicas.
    pub(in crate::cluster) fn resume_drain(&mut self) {
        if let Some(leaving) = &mut self.leaving {
            leaving.drain = Drain::Cordoned;
        }
    }

    /// The broker that leaves has stopped.
    pub(in crate::cluster) fn broker_stopped(&mut self) {
        if let Some(leaving) = &mut self.leaving {
            leaving.drain = leaving.drain.max(Drain::Stopped);
        }
    }

    pub(in crate::cluster) fn stop(&mut self) {
        self.is_active = false;
        self.queued.clear();
    }

    fn topic_id(&mut self) -> TopicId {
        let (high, low) = (self.metadata.random.number(), self.metadata.random.number());
        TopicId(Uuid::from_u128((u128::from(high) << 64) | u128::from(low | 1)))
    }

    fn new_topic(
        &mut self,
        name: String,
        partitions: i32,
        replication_factor: i16,
        settings: Settings,
    ) -> ControllerCommand {
        let id = self.topic_id();
        let topic = NewTopic { name, id, partitions, replication_factor, assignments: Vec::new(), settings };
        let placement_seed = self.metadata.random.number();
        ControllerCommand::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false, placement_seed })
    }

    fn send(&mut self, brokers: usize, command: ControllerCommand, pending: Pending, outputs: &mut Vec<ClientOutput>) {
        let to = self.metadata.random.between(0, brokers as u64 - 1) as usize;
        let call = self.metadata.call(to, Request::Admin(command), outputs);
        self.pending.insert(call, pending);
    }

    pub(super) fn wake(&mut self, now: u64, brokers: usize) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        self.metadata.refresh(now, brokers, &mut outputs);
        if self.pending.is_empty() && now >= self.next_queued {
            if let Some(index) = self.is_created.iter().position(|is_created| !is_created) {
                let (name, replicas, settings) = self.plan.topics[index].clone();
                let command = self.new_topic(name, self.plan.partitions, replicas, settings);
                self.send(brokers, command, Pending::Topic(index), &mut outputs);
            } else if let Some((command, kind)) = self.queued.pop_front().filter(|_| self.is_active) {
                if matches!(
                    (&command, self.queued.front()),
                    (ControllerCommand::ElectLeaders(_), Some((ControllerCommand::AlterReassignments(_), _)))
                ) {
                    self.next_queued = now + HAND_OVER_MS;
                }
                self.send(brokers, command, Pending::Command(kind), &mut outputs);
            } else if self.is_active && now >= self.next_change {
                let (low, high) = self.plan.pause_ms;
                self.next_change = now + self.metadata.random.between(low, high);
                if self.plan.moves_coordinators {
                    let journal = self.metadata.random.between(0, self.plan.partitions as u64 - 1) as i32;
                    let replicas = self.pick_brokers(self.plan.replicas as usize);
                    self.move_leader(TRANSACTIONS_TOPIC, journal, replicas, AdminCommand::Other);
                } else {
                    self.send_random_command(brokers, &mut outputs);
                }
            }
        }
        outputs.push(ClientOutput::Wake(if self.queued.is_empty() { 100 } else { 10 }));
        outputs
    }

    fn send_random_command(&mut self, brokers: usize, outputs: &mut Vec<ClientOutput>) {
        let known = &self.metadata.partitions;
        if known.is_empty() {
            return;
        }
        let index = self.metadata.random.number() as usize % known.len();
        let (key, partition) = known.iter().nth(index).expect("one of them");
        let (key, topic, leader) = (*key, partition.topic.to_string(), partition.leader);
        let temporary = known.values().filter(|other| other.topic.starts_with(TEMPORARY) && other.key.partition == 0);
        let temporary: Vec<_> = temporary.map(|other| other.key.topic).collect();
        let partitions = known.keys().filter(|other| other.topic == key.topic).count();
        let choice = self.metadata.random.between(0, 9);
        if self.metadata.random.per_mille(700) && self.continue_drain(brokers, outputs) {
            return;
        }
        if self.plan.moves_leaders && topic != SOLE && self.metadata.random.per_mille(400) {
            self.move_leader_and_back(&topic, key.partition, leader);
            return;
        }
        if self.metadata.random.per_mille(100) {
            self.security_changes += 1;
            let number = self.security_changes;
            outputs.push(ClientOutput::Observed(Observation::SecurityChangeSent(number)));
            let pending = Pending::Command(AdminCommand::Security(number));
            self.send(brokers, security::command(number), pending, outputs);
            return;
        }
        if self.plan.cordons && self.metadata.random.per_mille(150) {
            let broker = self.metadata.random.between(0, self.plan.brokers as u64 - 1) as i32;
            let (value, kind) =
                self.metadata.random.pick(&[(Some("*"), AdminCommand::Cordon), (None, AdminCommand::Settings)]);
            self.send(brokers, cordon(broker, value), Pending::Command(kind), outputs);
            return;
        }
        if self.send_special_command(brokers, key, outputs) {
            return;
        }
        let choice = if self.plan.moves_leaders && choice < 4 { choice + 4 } else { choice };
        match choice {
            0 | 1 if temporary.len() < MAX_TEMPORARY => {
                // Names are used again.
                self.temporary += 1;
                let (replicas, settings) = (self.plan.replicas, self.plan.temporary_settings.clone());
                let command = self.new_topic(format!("{TEMPORARY}-{}", self.temporary % 5), 1, replicas, settings);
                self.send(brokers, command, Pending::Command(AdminCommand::Other), outputs);
            }
            0..=2 if !temporary.is_empty() => {
                let id = self.metadata.random.pick(&temporary);
                outputs.push(ClientOutput::Observed(Observation::DeletionSent(id)));
                let command = DeleteTopics { topics: vec![TopicReference::Id(id)] };
                self.send(
                    brokers,
                    ControllerCommand::DeleteTopics(command),
                    Pending::Command(AdminCommand::Other),
                    outputs,
                );
            }
            // The journal of a group or a transactional id depends on the number of partitions, and so does a mirror's check.
            3 if partitions < 4 && !MANAGED_TOPICS.contains(&&*topic) && !topic.starts_with(MirrorProfile::PREFIX) => {
                let more = NewPartitions { topic, count: partitions as i32 + 1, assignments: None };
                let placement_seed = self.metadata.random.number();
                let command = CreatePartitions { topics: vec![more], validate_only: false, placement_seed };
                self.send(
                    brokers,
                    ControllerCommand::CreatePartitions(command),
                    Pending::Command(AdminCommand::Other),
                    outputs,
                );
            }
            4 | 5 => {
                let command = ElectLeaders { kind: ElectionKind::Preferred, partitions: None };
                self.send(
                    brokers,
                    ControllerCommand::ElectLeaders(command),
                    Pending::Command(AdminCommand::Other),
                    outputs,
                );
            }
            // Every replica gets the same role and leader epoch again.
            6 => {
                let value = self.metadata.random.between(900_000, 1_000_000).to_string();
                let command = set_topic_setting(topic, "max.message.bytes", value);
                self.send(brokers, command, Pending::Command(AdminCommand::Settings), outputs);
            }
            _ => {
                let cancels = self.metadata.random.per_mille(150);
                let count = if topic == SOLE { 1 } else { self.plan.replicas as usize };
                let replicas = (!cancels).then(|| self.pick_brokers(count));
                let command = reassign(&topic, key.partition, replicas);
                self.send(brokers, command, Pending::Command(AdminCommand::Reassignment), outputs);
            }
        }
    }

    /// Sends one of the plan's special commands for a partition; returns false if an ordinary command is due.
    fn send_special_command(&mut self, brokers: usize, key: TopicIdPartition, outputs: &mut Vec<ClientOutput>) -> bool {
        let Some(special) = self.plan.special_commands else { return false };
        let PartitionMetadata { topic, replicas: expected, .. } = self.metadata.partitions[&key].clone();
        // The controller manages the replicas of the coordinators' topics by itself.
        if MANAGED_TOPICS.contains(&topic.as_str()) {
            return false;
        }
        match special {
            SpecialCommands::ConditionalMoves => {
                let target = self.pick_brokers(if topic.as_str() == SOLE { 1 } else { self.plan.replicas as usize });
                let reassignments = vec![Reassignment {
                    topic: topic.to_string(),
                    partition: key.partition,
                    replicas: Some(target.clone()),
                    expected_replicas: Some(expected.iter().map(|broker| broker.0).collect()),
                }];
                let sent = ConditionalMove { key, expected, target: target.into_iter().map(BrokerId).collect() };
                outputs.push(ClientOutput::Observed(Observation::MoveSent(sent)));
                let command = AlterReassignments { reassignments, allow_replication_factor_change: true };
                let command = ControllerCommand::AlterReassignments(command);
                self.send(brokers, command, Pending::Command(AdminCommand::Reassignment), outputs);
            }
            SpecialCommands::MinIsrChanges if self.metadata.random.per_mille(400) => return false,
            SpecialCommands::MinIsrChanges => {
                let value = self.metadata.random.between(1, 3).to_string();
                let command = set_topic_setting(topic.to_string(), "min.insync.replicas", value);
                self.send(brokers, command, Pending::Command(AdminCommand::Settings), outputs);
            }
        }
        true
    }

    /// Sends the next command for the broker that leaves; returns false if there is none now.
    fn continue_drain(&mut self, brokers: usize, outputs: &mut Vec<ClientOutput>) -> bool {
        let Some(Leaving { broker, drain }) = self.leaving else { return false };
        match drain {
            Drain::Begun => {
                self.send(brokers, cordon(broker, Some("*")), Pending::Command(AdminCommand::Cordon), outputs);
            }
            Drain::Cordoned => {
                let has_replica = |partition: &&PartitionMetadata| partition.replicas.contains(&BrokerId(broker));
                let Some(partition) = self.metadata.partitions.values().find(has_replica).cloned() else {
                    self.leaving = Some(Leaving { broker, drain: Drain::Drained });
                    return false;
                };
                let count = if partition.topic.as_str() == SOLE { 1 } else { self.plan.replicas as usize };
                let replicas = Some(self.pick_brokers(count));
                let command = reassign(&partition.topic, partition.key.partition, replicas);
                self.send(brokers, command, Pending::Command(AdminCommand::Reassignment), outputs);
            }
            Drain::Stopped => {
                let command = UnregisterBroker { broker_id: BrokerId(broker) };
                self.send(
                    brokers,
                    ControllerCommand::UnregisterBroker(command),
                    Pending::Command(AdminCommand::Unregister),
                    outputs,
                );
            }
            Drain::Drained | Drain::Unregistered => return false,
        }
        true
    }

    /// Moves a partition's leader to another replica and back, so soon that some brokers apply both changes at once.
    /// In runs with this every broker has a replica.
    fn move_leader_and_back(&mut self, topic: &str, partition: i32, leader: Option<BrokerId>) {
        let mut order = self.pick_brokers(self.plan.replicas as usize);
        if let Some(leader) = leader {
            order.sort_by_key(|broker| *broker == leader.0);
        }
        for _ in 0..2 {
            self.move_leader(topic, partition, order.clone(), AdminCommand::LeaderMovedBack);
            let last = order.len() - 1;
            order.swap(0, last);
        }
    }

    /// Makes the first of the replicas the leader. `election` is what the run counts then.
    fn move_leader(&mut self, topic: &str, partition: i32, replicas: Vec<i32>, election: AdminCommand) {
        self.queued.push_back((reassign(topic, partition, Some(replicas)), AdminCommand::Reassignment));
        let (kind, partitions) = (ElectionKind::Preferred, Some(vec![(topic.to_owned(), partition)]));
        self.queued.push_back((ControllerCommand::ElectLeaders(ElectLeaders { kind, partitions }), election));
        if self.plan.forces_moves && self.metadata.random.per_mille(FORCED_MOVES) {
            let known = self.metadata.partitions.values().filter(|known| known.topic.as_str() == topic);
            let forced = known.map(|known| known.key).filter(|key| key.partition == partition).collect();
            let command = ControllerCommand::EndHandOvers(EndHandOvers { forced, cancelled: Vec::new() });
            self.queued.push_back((command, AdminCommand::Other));
        }
    }

    /// Up to `count` brokers in random order, without the one that leaves.
    fn pick_brokers(&mut self, count: usize) -> Vec<i32> {
        let leaving = self.leaving.map(|leaving| leaving.broker);
        let mut left: Vec<i32> = (0..self.plan.brokers as i32).filter(|id| Some(*id) != leaving).collect();
        let mut chosen = Vec::new();
        while chosen.len() < count && !left.is_empty() {
            let index = self.metadata.random.number() as usize % left.len();
            chosen.push(left.swap_remove(index));
        }
        chosen
    }

    pub(super) fn handle_response(&mut self, call: CallId, response: Response) -> Vec<ClientOutput> {
        match response {
            Response::Metadata(partitions) => self.metadata.handle_response(call, partitions),
            Response::Admin(reply) => match (self.pending.remove(&call), reply) {
                (Some(Pending::Topic(index)), Some(ControllerReply::CreateTopics(outcomes))) => {
                    use odradek_metadata::CreateTopicError::AlreadyExists;
                    // It fails while there are too few brokers, and exists already if an earlier response was lost.
                    self.is_created[index] = matches!(&outcomes[0].1, Ok(_) | Err(AlreadyExists(_)));
                }
                (Some(Pending::Command(command)), Some(reply)) if has_succeeded(&reply) => {
                    match (command, &mut self.leaving) {
                        (AdminCommand::Cordon, Some(leaving)) => leaving.drain = Drain::Cordoned,
                        (AdminCommand::Unregister, Some(leaving)) => leaving.drain = Drain::Unregistered,
                        _ => {}
                    }
                    return vec![ClientOutput::Observed(Observation::AdminCommand(command))];
                }
                _ => {}
            },
            other => unreachable!("{other:?}"),
        }
        Vec::new()
    }

    pub(super) fn handle_failure(&mut self, call: CallId) {
        if !self.metadata.handle_failure(call) {
            self.pending.remove(&call);
        }
    }
}

pub(super) fn reassign(topic: &str, partition: i32, replicas: Option<Vec<i32>>) -> ControllerCommand {
    let reassignments = vec![Reassignment { topic: topic.to_owned(), partition, replicas, expected_replicas: None }];
    ControllerCommand::AlterReassignments(AlterReassignments { reassignments, allow_replication_factor_change: true })
}

fn set_topic_setting(topic: String, name: &str, value: String) -> ControllerCommand {
    let changes = vec![(name.to_owned(), SettingOperation::Set(Some(value)))];
    let resources = vec![ResourceChanges { resource: SettingsResource::Topic(topic), changes, replace_all: false }];
    ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: false })
}

/// Sets the setting that cordons a broker; `None` deletes it.
fn cordon(broker: i32, value: Option<&str>) -> ControllerCommand {
    let operation = value.map_or(SettingOperation::Delete, |value| SettingOperation::Set(Some(value.to_owned())));
    let changes = vec![(CORDONED_LOG_DIRS.to_owned(), operation)];
    let resource = SettingsResource::Broker(BrokerSettingsScope::Broker(BrokerId(broker)));
    let resources = vec![ResourceChanges { resource, changes, replace_all: false }];
    ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: false })
}

fn has_succeeded(reply: &ControllerReply) -> bool {
    match reply {
        ControllerReply::CreateTopics(outcomes) => outcomes.iter().all(|(_, outcome)| outcome.is_ok()),
        ControllerReply::DeleteTopics(outcomes) => outcomes.iter().all(|(_, outcome)| outcome.is_ok()),
        ControllerReply::CreatePartitions(outcomes) => outcomes.iter().all(|(_, outcome)| outcome.is_ok()),
        ControllerReply::ElectLeaders(outcomes) => outcomes.iter().any(|(_, outcome)| outcome.is_ok()),
        ControllerReply::BrokerState(outcome) => outcome.is_ok(),
        ControllerReply::CreateAcls(outcomes) => outcomes.iter().all(Result::is_ok),
        ControllerReply::AlterClientQuotas(outcomes) => outcomes.iter().all(Result::is_ok),
        ControllerReply::AlterScramCredentials(outcomes) => outcomes.iter().all(|(_, outcome)| outcome.is_ok()),
        ControllerReply::AlterSettings(outcomes) => outcomes.iter().all(|(_, outcome)| outcome.is_ok()),
        ControllerReply::AlterReassignments(outcomes) => outcomes.iter().all(Result::is_ok),
        _ => false,
    }
}
