// SPDX-License-Identifier: Apache-2.0
//! Tests of metadata nodes on simulated disks, with a Lease in memory and a simulated network with a latency of 1 ms.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests may panic, and print measured times")]
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, SimulatedDisk};
use odradek_metadata::{
    ControllerCommand, ControllerReply, ControllerSettings, CreateTopics, Endpoint, Heartbeat, HeartbeatReply,
    MetadataLog, NewTopic, RegisterBroker, SESSION_TIMEOUT_MS, SUPPORTED_FEATURE_LEVEL, SnapshotJob,
};
use odradek_model::{BrokerId, BrokerIncarnation, ClusterId, DirectoryId, ProbeOutcome, TopicId, Voter};
use odradek_peers::controller::{CommittedReply, ControllerError, HeartbeatResult};
use odradek_quorum::quorum::{KnownBroker, QuorumInput, QuorumSettings};
use odradek_quorum::{ControllerLease, InProcessLease};
use uuid::Uuid;

use super::node::{InputContext, MetadataNode, NodeEffect, NodeIdentity, NodeInput, NodeSettings};
use super::storage::QuorumLog;

mod cordoned;
mod discovery;
mod may_stop;
mod sessions;

const FOLDER: &str = "/data/metadata";

struct Host {
    disk: SimulatedDisk,
    directory: DirectoryId,
    node: Option<MetadataNode>,
    starts: u32,
    stopped: Option<String>,
}

struct Cluster {
    now_ms: u64,
    lease: InProcessLease,
    hosts: BTreeMap<i32, Host>,
    /// Inputs in flight, by arrival time.
    inputs: BTreeMap<u64, VecDeque<(i32, NodeInput)>>,
    replies: BTreeMap<u64, Result<CommittedReply, ControllerError>>,
    heartbeats: BTreeMap<u64, Result<HeartbeatResult, ControllerError>>,
    next_correlation_id: u64,
    cut_off: BTreeSet<i32>,
    /// A broker that sends messages, but receives none.
    deaf: Option<i32>,
    /// Whether nodes know no other broker at their start.
    has_discovery: bool,
    /// Snapshots that tests write when they want.
    snapshots: Vec<SnapshotJob>,
}

fn cluster_id() -> ClusterId {
    ClusterId::new("c").unwrap()
}

fn directory(id: i32) -> DirectoryId {
    DirectoryId(Uuid::from_u128(0xd1 + id as u128))
}

fn incarnation(id: i32, starts: u32) -> Uuid {
    Uuid::from_u128((u128::from(starts) << 64) | (0xabc0 + id as u128))
}

fn empty_disk(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    disk.create_dir_all(Path::new("/data")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    disk
}

impl Cluster {
    fn new(brokers: i32) -> Self {
        Self::with(brokers, false)
    }

    fn with(brokers: i32, has_discovery: bool) -> Self {
        let hosts = (0..brokers).map(|id| {
            let disk = empty_disk(id as u64);
            MetadataLog::format(&disk, Path::new(FOLDER)).unwrap();
            (id, Host { disk, directory: directory(id), node: None, starts: 0, stopped: None })
        });
        let mut cluster = Self {
            now_ms: 0,
            lease: InProcessLease::new("uid", &cluster_id()),
            hosts: hosts.collect(),
            inputs: BTreeMap::new(),
            replies: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
            next_correlation_id: 0,
            cut_off: BTreeSet::new(),
            deaf: None,
            has_discovery,
            snapshots: Vec::new(),
        };
        for id in 0..brokers {
            cluster.start(id);
        }
        cluster
    }

    fn start(&mut self, id: i32) {
        let brokers = self
            .hosts
            .keys()
            .filter(|other| !self.has_discovery || **other == id)
            .map(|id| KnownBroker::unregistered(BrokerId(*id), None))
            .collect();
        let host = self.hosts.get_mut(&id).unwrap();
        host.starts += 1;
        let (log, _, _) = MetadataLog::open(Arc::new(host.disk.clone()), Path::new(FOLDER)).unwrap();
        let identity = NodeIdentity {
            cluster_id: cluster_id(),
            holder: BrokerIncarnation {
                broker_id: BrokerId(id),
                incarnation: incarnation(id, host.starts).to_string(),
            },
            voter: Voter { broker_id: BrokerId(id), directory_id: host.directory },
            brokers,
        };
        let settings = NodeSettings {
            quorum: QuorumSettings { lease_poll_interval_ms: 1_000, ..QuorumSettings::default() },
            controller: ControllerSettings::default(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            begins_with_restore: false,
        };
        let seed = u64::from(host.starts) * 100 + id as u64;
        let mut node = MetadataNode::new(identity, settings, QuorumLog::new(log).unwrap(), seed).unwrap();
        if self.has_discovery {
            node.await_discovery();
        }
        host.node = Some(node);
        self.deliver(id, NodeInput::Tick);
    }

    /// Kills the process. All others see a reset connection.
    fn kill(&mut self, id: i32) {
        self.hosts.get_mut(&id).unwrap().node = None;
        // Drops inputs in flight, since they are not for the next process.
        for inputs in self.inputs.values_mut() {
            inputs.retain(|(to, _)| *to != id);
        }
        for other in self.alive() {
            self.schedule(1, other, NodeInput::ConnectionLost(BrokerId(id)));
        }
    }

    /// Replaces the volume of a dead process by an empty one.
    fn wipe(&mut self, id: i32) -> Voter {
        let host = self.hosts.get_mut(&id).unwrap();
        host.disk = empty_disk(100 + id as u64);
        host.directory = directory(100 + id);
        MetadataLog::format(&host.disk, Path::new(FOLDER)).unwrap();
        Voter { broker_id: BrokerId(id), directory_id: host.directory }
    }

    fn probe(&self, broker: BrokerId, is_reachable: bool) -> ProbeOutcome {
        if is_reachable && self.alive().contains(&broker.0) { ProbeOutcome::Alive } else { ProbeOutcome::Unreachable }
    }

    fn alive(&self) -> Vec<i32> {
        self.hosts.iter().filter(|(_, host)| host.node.is_some()).map(|(id, _)| *id).collect()
    }

    fn schedule(&mut self, delay_ms: u64, to: i32, input: NodeInput) {
        self.inputs.entry(self.now_ms + delay_ms).or_default().push_back((to, input));
    }

    fn deliver(&mut self, id: i32, input: NodeInput) {
        let context = InputContext { now_ms: self.now_ms, wall_ms: self.now_ms as i64, seed: self.now_ms };
        let Some(node) = self.hosts.get_mut(&id).and_then(|host| host.node.as_mut()) else { return };
        for effect in node.handle(context, input) {
            self.apply_effect(id, effect);
        }
    }

    fn apply_effect(&mut self, id: i32, effect: NodeEffect) {
        match effect {
            NodeEffect::ReadLease(call) => {
                let found = self.lease.read().map_err(|error| error.to_string());
                self.schedule(2, id, NodeInput::Quorum(QuorumInput::LeaseRead(call, found)));
            }
            NodeEffect::WriteLease { call, base, change } => {
                let outcome = self.lease.compare_and_set(&base.unwrap(), &change).map_err(|error| error.to_string());
                self.schedule(2, id, NodeInput::Quorum(QuorumInput::LeaseWritten(call, outcome)));
            }
            NodeEffect::Send(to, message) => {
                if !self.cut_off.contains(&id) && !self.cut_off.contains(&to.0) && self.deaf != Some(to.0) {
                    self.schedule(1, to.0, NodeInput::Quorum(QuorumInput::Received(message)));
                }
            }
            NodeEffect::ProbeMember(broker) => {
                let outcome = self.probe(broker, !self.cut_off.contains(&broker.0));
                self.schedule(1, id, NodeInput::Quorum(QuorumInput::Probed(broker, outcome)));
            }
            NodeEffect::ProbeBroker(probe) => {
                let outcome = self.probe(probe.broker_id, true);
                self.schedule(1, id, NodeInput::ProbeFinished(probe, outcome));
            }
            NodeEffect::WriteSnapshot(job) => self.snapshots.push(job),
            NodeEffect::Publish(_)
            | NodeEffect::Recovered(_)
            | NodeEffect::VoterExclusionDone
            | NodeEffect::Resigned => {}
            NodeEffect::Reply(correlation_id, answer) => {
                assert!(
                    self.replies.insert(correlation_id, answer).is_none(),
                    "correlation_id {correlation_id} has two replies"
                );
            }
            NodeEffect::HeartbeatReply(correlation_id, answer) => {
                assert!(
                    self.heartbeats.insert(correlation_id, answer).is_none(),
                    "correlation_id {correlation_id} has two replies"
                );
            }
            NodeEffect::Stop(reason) => self.hosts.get_mut(&id).unwrap().stopped = Some(reason),
        }
    }

    /// Advances the time until the condition is true; returns the elapsed milliseconds.
    fn until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) -> u64 {
        let begun = self.now_ms;
        while !condition(self) {
            assert!(self.now_ms < begun + 60_000, "{what}: not within a minute");
            let wakes = self.hosts.values().filter_map(|host| host.node.as_ref().map(MetadataNode::wake_at));
            let next = self.inputs.keys().next().copied().into_iter().chain(wakes).min().unwrap_or(self.now_ms + 1);
            self.now_ms = self.now_ms.max(next);
            if let Some(mut due) = self.inputs.remove(&self.now_ms) {
                while let Some((id, input)) = due.pop_front() {
                    self.deliver(id, input);
                }
            }
            for id in self.alive() {
                if self.hosts[&id].node.as_ref().unwrap().wake_at() <= self.now_ms {
                    self.deliver(id, NodeInput::Tick);
                }
            }
        }
        self.now_ms - begun
    }

    fn wait_ms(&mut self, ms: u64) {
        let end = self.now_ms + ms;
        self.schedule(ms, 0, NodeInput::Tick);
        self.until("the time to pass", |cluster| cluster.now_ms >= end);
    }

    fn node(&self, id: i32) -> &MetadataNode {
        self.hosts[&id].node.as_ref().unwrap()
    }

    fn leader(&self) -> Option<i32> {
        self.alive()
            .into_iter()
            .filter(|id| self.node(*id).is_active_controller())
            .max_by_key(|id| self.node(*id).member().controller.epoch)
    }

    fn wait_for_controller(&mut self) -> i32 {
        self.until("a controller", |cluster| cluster.leader().is_some());
        self.leader().unwrap()
    }

    fn send(&mut self, to: i32, command: ControllerCommand) -> u64 {
        self.next_correlation_id += 1;
        let correlation_id = self.next_correlation_id;
        self.deliver(to, NodeInput::Command(correlation_id, command));
        correlation_id
    }

    /// Sends a command and waits for its reply.
    fn execute(&mut self, to: i32, command: ControllerCommand) -> Result<CommittedReply, ControllerError> {
        let correlation_id = self.send(to, command);
        self.until("a reply", |cluster| cluster.replies.contains_key(&correlation_id));
        self.replies.remove(&correlation_id).unwrap()
    }

    fn register(&mut self, to: i32, id: i32) -> i64 {
        let decided = self.execute(to, registration(id, self.hosts[&id].starts, self.hosts[&id].directory)).unwrap();
        let ControllerReply::RegisterBroker(outcome) = decided.reply else { panic!("{decided:?}") };
        outcome.unwrap()
    }

    /// Registers a broker with the controller `to`, and sends its first heartbeat.
    fn join(&mut self, to: i32, id: i32) -> HeartbeatReply {
        let epoch = self.register(to, id);
        self.send_heartbeat(to, id, epoch).unwrap().1.unwrap()
    }

    fn send_heartbeat(&mut self, to: i32, id: i32, broker_epoch: i64) -> Result<HeartbeatResult, ControllerError> {
        self.next_correlation_id += 1;
        let correlation_id = self.next_correlation_id;
        let heartbeat = Heartbeat::new(BrokerId(id), broker_epoch, self.node(to).image().end_offset());
        self.deliver(to, NodeInput::Heartbeat(correlation_id, heartbeat));
        self.until("a reply", |cluster| cluster.heartbeats.contains_key(&correlation_id));
        self.heartbeats.remove(&correlation_id).unwrap()
    }
}

fn registration(id: i32, starts: u32, directory_id: DirectoryId) -> ControllerCommand {
    ControllerCommand::RegisterBroker(RegisterBroker {
        endpoints: vec![Endpoint { listener: "plain".into(), host: "h".into(), port: 1, security_protocol: 0 }],
        boot_id: "boot".into(),
        log_dir: "/data".into(),
        ..RegisterBroker::new(BrokerId(id), cluster_id(), incarnation(id, starts), directory_id)
    })
}

fn topic(name: &str) -> ControllerCommand {
    topic_of(name, 1)
}

fn topic_of(name: &str, partitions: i32) -> ControllerCommand {
    let topic = NewTopic {
        name: name.to_owned(),
        id: TopicId(Uuid::from_u128(name.bytes().fold(1, |hash, byte| hash * 31 + u128::from(byte)))),
        partitions,
        replication_factor: -1,
        assignments: Vec::new(),
        settings: Vec::new(),
    };
    ControllerCommand::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false, placement_seed: 1 })
}

#[test]
fn a_single_broker_is_elected_without_delay_and_a_restart_ends_its_previous_session() {
    let mut cluster = Cluster::new(1);
    let led_after = cluster.until("a controller", |cluster| cluster.leader().is_some());
    assert!(led_after < 20, "{led_after} ms, with a Lease that responds in 2 ms");
    let image = cluster.node(0).image();
    assert_eq!((image.cluster_id(), image.feature_level()), (Some(&cluster_id()), SUPPORTED_FEATURE_LEVEL));
    let epoch = cluster.register(0, 0);
    let (controller_epoch, reply) = cluster.send_heartbeat(0, 0, epoch).unwrap();
    assert_eq!((controller_epoch, reply.unwrap().fenced), (1, false));
    let created = cluster.execute(0, topic("t")).unwrap();
    assert!(matches!(&created.reply, ControllerReply::CreateTopics(outcomes) if outcomes[0].1.is_ok()), "{created:?}");
    assert_eq!(created.end, cluster.node(0).image().end_offset());
    assert_eq!(cluster.node(0).image().partition_count(), 1);

    cluster.kill(0);
    cluster.start(0);
    cluster.wait_for_controller();
    assert_eq!(cluster.node(0).member().controller.epoch, 2);
    assert_eq!(cluster.node(0).image().partition_count(), 1, "committed metadata is kept");
    // The data folder is the same, so the registration need not wait until the previous session expires.
    let next = cluster.register(0, 0);
    assert!(next > epoch);
    assert!(
        matches!(cluster.send_heartbeat(0, 0, epoch), Ok((2, Err(_)))),
        "the epoch of the previous process is stale"
    );
    assert!(!cluster.send_heartbeat(0, 0, next).unwrap().1.unwrap().fenced);
    assert!(cluster.node(0).image().topics().all(|topic| topic.partitions[0].leader == Some(BrokerId(0))));
}

#[test]
fn a_late_registration_of_an_earlier_process_does_not_end_the_session() {
    let (mut cluster, leader) = three_voters();
    let epoch = cluster.node(leader).image().broker(BrokerId(1)).unwrap().epoch;
    let ControllerCommand::RegisterBroker(late) = registration(1, 77, cluster.hosts[&1].directory) else { panic!() };
    let late = ControllerCommand::RegisterBroker(RegisterBroker { metadata_seen: Some(0), ..late });
    let decided = cluster.execute(leader, late).unwrap();
    assert!(matches!(decided.reply, ControllerReply::RegisterBroker(Err(_))), "{decided:?}");
    assert!(!cluster.send_heartbeat(leader, 1, epoch).unwrap().1.unwrap().fenced);
}

/// A cluster of three registered brokers that are voters, and the id of the controller.
fn three_voters() -> (Cluster, i32) {
    let mut cluster = Cluster::new(3);
    let leader = cluster.wait_for_controller();
    for id in 0..3 {
        assert!(!cluster.join(leader, id).fenced);
    }
    cluster.until("three voters", |cluster| cluster.node(leader).member().voters.len() == 3);
    (cluster, leader)
}

#[test]
fn only_the_controller_describes_the_replicas() {
    let (mut cluster, leader) = three_voters();
    cluster.until("three voters without lag", |cluster| {
        let (replicas, end) = (cluster.node(leader).describe_replicas(0), cluster.node(leader).member().position.end);
        replicas.len() == 3
            && replicas.iter().all(|one| one.is_voter && one.log_end == Some(end) && one.caught_up_at.is_some())
    });
    assert!(cluster.node((leader + 1) % 3).describe_replicas(0).is_empty());
}

#[test]
fn another_broker_becomes_controller_soon_after_the_controllers_death() {
    let (mut cluster, leader) = three_voters();
    let other = (0..3).find(|id| *id != leader).unwrap();
    let refused = cluster.execute(other, topic("t")).unwrap_err();
    let expected = ControllerError::NotController { controller: Some(BrokerId(leader)), epoch: 1 };
    assert_eq!(refused, expected);
    let end = cluster.execute(leader, topic("t")).unwrap().end;
    cluster.until("all nodes to apply it", |cluster| (0..3).all(|id| cluster.node(id).image().end_offset() >= end));

    cluster.kill(leader);
    let took = cluster.until("another controller", |cluster| cluster.leader().is_some());
    println!("another controller after {took} ms");
    assert!(took < 1_500, "{took} ms");
    let next = cluster.leader().unwrap();
    assert!(cluster.node(next).image().topic("t").is_some());
    // The new controller probes its predecessor without delay, instead of waiting until its session expires.
    let fenced = cluster.until("the dead broker to be fenced", |cluster| {
        cluster.node(next).image().broker(BrokerId(leader)).is_some_and(|broker| broker.fenced)
    });
    println!("predecessor fenced {fenced} ms later");
    assert!(fenced < 100, "{fenced} ms");
    assert!(cluster.execute(next, topic("u")).is_ok(), "two of three voters commit");
}

#[test]
fn a_broker_with_a_new_data_folder_becomes_a_voter_soon_after_its_registration() {
    let (mut cluster, leader) = three_voters();
    let wiped = (0..3).find(|id| *id != leader).unwrap();
    cluster.kill(wiped);
    cluster.until("the dead broker to be fenced", |cluster| {
        cluster.node(leader).image().broker(BrokerId(wiped)).is_some_and(|broker| broker.fenced)
    });
    let emptied = cluster.wipe(wiped);
    cluster.start(wiped);
    cluster.register(leader, wiped);
    let took = cluster.until("the new data folder to replace the old one as a voter", |cluster| {
        let voters = &cluster.node(leader).member().voters;
        voters.len() == 3 && voters.contains(&emptied)
    });
    println!("a voter again after {took} ms");
    assert!(took < 2_000, "{took} ms; 30,000 if the controller waits for the old folder");
    assert_eq!(cluster.leader(), Some(leader));
}

#[test]
fn an_isolated_controller_rejects_pending_commands_when_it_learns_of_another_controller() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.wait_for_controller();
    cluster.join(leader, leader);
    cluster.until("three voters", |cluster| cluster.node(leader).member().voters.len() == 3);
    cluster.cut_off.insert(leader);
    let created = cluster.send(leader, topic("lost"));
    // This command fails, but its error also depends on an uncommitted record.
    let again = cluster.send(leader, topic("lost"));
    cluster.until("another controller", |cluster| cluster.leader().is_some_and(|id| id != leader));
    cluster.until("both replies", |cluster| {
        [created, again].iter().all(|correlation_id| cluster.replies.contains_key(correlation_id))
    });
    for correlation_id in [created, again] {
        let answer = cluster.replies.remove(&correlation_id).unwrap();
        assert!(matches!(answer, Err(ControllerError::NotController { epoch: 2.., .. })), "{answer:?}");
    }
    cluster.cut_off.clear();
    let next = cluster.leader().unwrap();
    cluster.join(next, next);
    let end = cluster.execute(next, topic("kept")).unwrap().end;
    cluster.until("the previous controller to catch up", |cluster| cluster.node(leader).image().end_offset() >= end);
    let image = cluster.node(leader).image();
    assert!(image.topic("kept").is_some() && image.topic("lost").is_none());
}

#[test]
fn a_command_fails_while_the_disk_is_full_and_the_next_one_succeeds() {
    let mut cluster = Cluster::new(1);
    cluster.wait_for_controller();
    cluster.join(0, 0);
    let end = cluster.node(0).image().end_offset();
    cluster.hosts[&0].disk.set_capacity(Some(0));
    let refused = cluster.execute(0, topic("t")).unwrap_err();
    assert!(matches!(refused, ControllerError::NotController { .. }), "{refused:?}");
    assert_eq!(cluster.node(0).image().end_offset(), end);
    cluster.hosts[&0].disk.set_capacity(None);
    assert!(cluster.execute(0, topic("t")).is_ok());
    assert_eq!(cluster.node(0).member().controller.epoch, 1, "it stays controller");
    assert!(cluster.hosts[&0].stopped.is_none());
}

#[test]
fn the_controller_does_not_wait_for_a_snapshot() {
    let mut cluster = Cluster::new(1);
    cluster.wait_for_controller();
    cluster.join(0, 0);
    let files = |cluster: &Cluster, ending: &str| {
        let files = cluster.hosts[&0].disk.list(Path::new(FOLDER)).unwrap();
        files.into_iter().map(|file| file.name).filter(|name| name.ends_with(ending)).collect::<Vec<_>>()
    };
    let mut topics = 0;
    while cluster.snapshots.is_empty() {
        assert!(topics < 20 && files(&cluster, ".snapshot").is_empty(), "the controller wrote a snapshot itself");
        cluster.execute(0, topic_of(&format!("large-{topics}"), 5_000)).unwrap();
        topics += 1;
    }
    let segments = files(&cluster, ".log");
    let end = cluster.execute(0, topic("during-the-snapshot")).unwrap().end;
    assert_eq!(cluster.node(0).image().end_offset(), end);
    assert!(files(&cluster, ".snapshot").is_empty());

    let written = cluster.snapshots.remove(0).run();
    cluster.deliver(0, NodeInput::SnapshotWritten(written));
    assert_eq!((files(&cluster, ".snapshot").len(), files(&cluster, ".log").len()), (1, segments.len() - 1));
    cluster.kill(0);
    cluster.start(0);
    cluster.wait_for_controller();
    assert_eq!(cluster.node(0).image().topic_count(), topics + 1);
}
