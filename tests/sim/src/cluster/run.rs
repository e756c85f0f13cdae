// SPDX-License-Identifier: Apache-2.0
//! One run: a cluster and its topics are created, faults happen, and then the cluster has to recover completely.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use odradek_metadata::TopicImage;
use odradek_model::{
    BrokerId, OFFSETS_TOPIC, Offset, Planted as Switch, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, TopicIdPartition, Voter,
};
use odradek_partition::Isolation;

use super::folder::log_folder;
use super::oracle::{Entry, entries, entries_on_disk};
use super::process::Process;
use super::profile::{
    DELETE_RETENTION, Emphasis, MirrorProfile, Planted, Profile, QueueProfile, RETENTION, RETENTION_BYTES,
    TieredProfile,
};
use super::scheduler::Timers;
use super::workload::{
    Administrator, Client, Committer, Consumer, Deleter, GroupMember, Habits, OffsetReader, Plan, Producer,
    ProducerKind, SOLE, STREAM_REPARTITION, STREAM_TOPICS, TRANSACTIONAL, TransactionalProducer, queue,
};
use super::world::World;
use crate::groups::Checker;
use crate::simulation::Outcome;
use crate::{Happening, Violation, ViolationKind};

/// Time until the cluster has a controller, its brokers and its topics.
const READY_MS: u64 = 20_000;
/// Time until every partition has its leader and all its replicas in sync, and every producer its acknowledgements:
/// the longest session, Lease, back-off and replacement of a voter, one after another, with a margin.
const RECOVERY_MS: u64 = 90_000;
/// Clients still write for this time after the faults.
const WRITES_MS: u64 = 1_500;
/// The checks wait this long for a corrupt batch to be found. A scrubber starts its first round 3 s after its broker.
const SCRUBBING_MS: u64 = 10_000;
/// The topics that transactions need.
const TRANSACTION_TOPICS: [&str; 3] = [TRANSACTIONAL, TRANSACTIONS_TOPIC, OFFSETS_TOPIC];

/// Runs the seed's history. `has_trace` keeps it as text.
pub fn run(seed: u64, profile: &Profile, has_trace: bool) -> Outcome {
    let history = || run_history(seed, profile, has_trace);
    match profile.planted {
        None => history(),
        Some(Planted::Partition(bug)) => Switch::everywhere(bug, history),
        Some(Planted::Controller(bug)) => Switch::everywhere(bug, history),
        Some(Planted::Quorum(bug)) => Switch::everywhere(bug, history),
        Some(Planted::Coordinator(bug)) => Switch::everywhere(bug, history),
        Some(Planted::Groups(bug)) => Switch::everywhere(bug, history),
        Some(Planted::Transactions(bug)) => Switch::everywhere(bug, history),
        Some(Planted::Share(bug)) => Switch::everywhere(bug, history),
        Some(Planted::ShareState(bug)) => Switch::everywhere(bug, history),
        Some(Planted::Server(bug)) => Switch::everywhere(bug, history),
        Some(Planted::Tiering(bug)) => Switch::everywhere(bug, history),
        Some(Planted::Mirror(bug)) => Switch::everywhere(bug, history),
        Some(Planted::Log(bug)) => Switch::everywhere(bug, history),
        Some(Planted::Replication(bug)) => Switch::everywhere(bug, history),
    }
}

fn run_history(seed: u64, profile: &Profile, has_trace: bool) -> Outcome {
    let timers = Timers::new();
    let runtime = timers.handle();
    let _context = runtime.enter();
    let mut world = World::new(seed, profile, has_trace, timers);
    if profile.tiered.is_none() && profile.mirror.is_none() {
        world.run_phases();
    } else if let Err(panic) = catch_unwind(AssertUnwindSafe(|| world.run_phases())) {
        // As a violation, the panic comes with the trace that has led to it.
        let message =
            panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        world.sim.violate(ViolationKind::Panicked, message.unwrap_or_default().to_owned());
    }
    let records = &world.oracle.records;
    world.sim.tally.add(Happening::RecordAcknowledged, records.acknowledged);
    world.sim.tally.add(Happening::RecordRead, records.read);
    world.sim.tally += &world.oracle.members.tally;
    world.sim.finish()
}

impl World {
    fn run_phases(&mut self) {
        self.create_cluster();
        if let Some((mirror, backup)) = self.profile.mirror.zip(self.profile.backup) {
            return self.restore_mirror(mirror, backup);
        }
        if let Some(backup) = self.profile.backup {
            let outcome = self.run_disasters(backup);
            return self.sim.check(outcome);
        }
        self.begin_faults();
        self.watch_tiered_replicas();
        self.administrator().is_active = !self.profile.stalls;
        self.run_until(self.sim.faults_end);
        self.administrator().stop();
        self.end_faults();
        self.outlast_lost_objects();
        self.stop_mirror_writes();
        self.recover();
        if let Some(mirror) = self.profile.mirror {
            self.end_mirror(mirror);
            // The time for a recovery counts from here.
            self.sim.faults_end = self.sim.now;
            self.recover();
            self.check_mirrored_replicas();
        }
        if self.profile.queue.is_some() {
            self.drain_queue(self.may_have_open_transactions());
        }
        self.run_lasting_fault();
        self.finish_tiering();
        self.count_exemptions();
        self.restore_and_adopt();
        if self.profile.endangers_last_copy {
            self.endanger_last_copy();
        }
    }

    /// Starts the brokers, lets the administrator create the topics, and adds the other clients.
    fn create_cluster(&mut self) {
        for id in 0..self.profile.brokers {
            self.start(id);
        }
        let plan = self.with_tiered_topics(self.plan());
        let only_compacted = ("cleanup.policy".to_owned(), Some("compact".to_owned()));
        let deletable = plan.topics.iter().filter(|(.., settings)| !settings.contains(&only_compacted));
        let deletable = deletable.map(|(name, ..)| name.clone()).collect();
        self.add_client(|id, seed| Client::Administrator(Box::new(Administrator::new(id, plan, seed))));
        while self.sim.violation.is_none() && !self.administrator().has_created_topics() {
            self.run_until(self.sim.now + 50);
            if self.sim.now > READY_MS {
                let states = self.states();
                self.sim
                    .violate(ViolationKind::ClusterUnavailable, format!("not ready within {READY_MS} ms: {states}"));
            }
        }
        self.watch_metadata();
        if self.profile.emphasis == Emphasis::Links {
            self.check_slow_links();
            self.check_one_way_links();
        }
        if let Some(queue) = self.profile.queue {
            return self.add_queue_clients(queue);
        }
        if let Some(mirror) = self.profile.mirror {
            return self.begin_mirror(mirror);
        }
        if self.profile.tiered.is_some() {
            return self.add_tiered_clients(deletable);
        }
        let kinds = [
            ProducerKind::Idempotent,
            ProducerKind::Idempotent,
            ProducerKind::All,
            ProducerKind::Leader,
            ProducerKind::None,
        ];
        // They would take most of the time of a run that has no faults for them.
        let count = if self.profile.emphasis == Emphasis::Faultless { 1 } else { kinds.len() };
        let without_idempotence = [ProducerKind::All, ProducerKind::Leader].repeat(2);
        let kinds = if self.profile.only_planned_changes { &without_idempotence } else { &kinds[..count] };
        for &kind in kinds {
            self.add_client(|id, seed| Client::Producer(Box::new(Producer::new(id, kind, seed))));
        }
        for rack in 0..2 {
            let rack = self.profile.racks.then_some(rack);
            self.add_client(|id, seed| {
                Client::Consumer(Box::new(Consumer::new(id, rack, Isolation::ReadUncommitted, seed)))
            });
        }
        if self.profile.transactions {
            // Producers that share an id fence each other, which is a cause for failures. Each of the four ids shares
            // its connection to the coordinator with an id of the other journal.
            let ids: &[&str] = match self.profile.emphasis {
                Emphasis::Faultless => &["shared", "single", "alone", "other"],
                _ => &["shared", "shared", "single"],
            };
            for id in ids {
                let (restarts, habits) =
                    (self.profile.producer_restarts, Habits::of(&self.profile, self.clients.len()));
                self.add_client(|client, seed| {
                    let mut producer = TransactionalProducer::new(client, id, restarts, seed);
                    producer.habits = habits;
                    Client::Transactional(Box::new(producer))
                });
            }
            let habits = Habits::of(&self.profile, self.clients.len());
            self.add_client(|client, seed| {
                let mut producer = TransactionalProducer::new(client, "", 0, seed);
                producer.habits = habits;
                producer.changes_id = true;
                Client::Transactional(Box::new(producer))
            });
            for id in ["shared", "single"] {
                self.add_client(|client, seed| Client::OffsetReader(Box::new(OffsetReader::new(client, id, seed))));
            }
            for rack in [None, self.profile.racks.then_some(0)] {
                let isolation = Isolation::ReadCommitted;
                self.add_client(|id, seed| Client::Consumer(Box::new(Consumer::new(id, rack, isolation, seed))));
            }
        }
        for is_member in [false, true] {
            self.add_client(|id, seed| Client::Committer(Box::new(Committer::new(id, is_member, seed))));
        }
        if self.profile.deletes_records {
            self.add_client(|id, seed| Client::Deleter(Box::new(Deleter::new(id, deletable, seed))));
        }
        let profile = self.profile.clone();
        self.oracle.members = Checker::new(profile.application);
        for _ in 0..profile.members {
            self.add_client(|id, seed| Client::GroupMember(Box::new(GroupMember::new(id, &profile, seed))));
        }
        self.update_member_topics();
    }

    fn add_queue_clients(&mut self, queue: QueueProfile) {
        self.create_queue(queue);
        if self.profile.deletes_records {
            self.add_client(|id, seed| Client::Deleter(Box::new(Deleter::new(id, vec![queue::JOBS.to_owned()], seed))));
        }
        if self.profile.transactions {
            let restarts = self.profile.producer_restarts;
            self.add_client(|id, seed| {
                Client::Transactional(Box::new(TransactionalProducer::new(id, "single", restarts, seed)))
            });
            self.add_client(|id, seed| {
                Client::Consumer(Box::new(Consumer::new(id, None, Isolation::ReadCommitted, seed)))
            });
        }
    }

    /// Adds two or three producers, one consumer, and perhaps the client that deletes records.
    pub(super) fn add_tiered_clients(&mut self, deletable: Vec<String>) {
        let Profile { transactions, producer_restarts, racks, deletes_records, .. } = self.profile;
        for (name, kind) in [("single", ProducerKind::Idempotent), ("other", ProducerKind::Leader)] {
            self.add_client(|id, seed| {
                if transactions {
                    Client::Transactional(Box::new(TransactionalProducer::new(id, name, producer_restarts, seed)))
                } else {
                    Client::Producer(Box::new(Producer::new(id, kind, seed)))
                }
            });
        }
        if self.profile.compacts_transactions {
            // Transactions contain no tombstones.
            self.add_client(|id, seed| Client::Producer(Box::new(Producer::new(id, ProducerKind::Idempotent, seed))));
        }
        let isolation = if transactions { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
        self.add_client(|id, seed| {
            Client::Consumer(Box::new(Consumer::replaying(id, racks.then_some(0), isolation, seed)))
        });
        if deletes_records {
            self.add_client(|id, seed| Client::Deleter(Box::new(Deleter::new(id, deletable, seed))));
        }
    }

    /// In a run with a store, makes the topics of the clients tiered, and leaves out the partitions that the run can do without.
    fn with_tiered_topics(&self, mut plan: Plan) -> Plan {
        let Some(tiered) = self.profile.tiered else { return plan };
        let has_backup = self.profile.backup.is_some();
        let has_groups =
            self.profile.transactions || self.profile.queue.is_some() || self.profile.mirror.is_some() || has_backup;
        plan.topics.retain(|(name, ..)| has_groups || name != OFFSETS_TOPIC);
        for (name, _, settings) in &mut plan.topics {
            match name.as_str() {
                TieredProfile::TOPIC => settings.extend(tiered.initial_settings(self.profile.retention)),
                TieredProfile::OTHER_TOPIC if tiered.lasting_fault.is_some() => {
                    settings.extend(tiered.topic_settings(true));
                }
                TRANSACTIONAL | queue::JOBS | STREAM_REPARTITION | MirrorProfile::INPUT | MirrorProfile::OUTPUT
                    if tiered.starts_tiered =>
                {
                    settings.extend(tiered.topic_settings(true));
                }
                _ => {}
            }
        }
        let temporary_settings =
            if has_backup && !tiered.starts_tiered { Vec::new() } else { tiered.topic_settings(true) };
        // The slow consumer needs two partitions with the same leader, and a lasting fault needs two such topics.
        let partitions = if tiered.has_slow_consumer { 4 } else { 1 + i32::from(tiered.lasting_fault.is_some()) };
        Plan { temporary_settings, partitions, ..plan }
    }

    fn plan(&self) -> Plan {
        let profile = &self.profile;
        let setting = |name: &str, value: String| (name.to_owned(), Some(value));
        let min_in_sync = || setting("min.insync.replicas", profile.min_in_sync.to_string());
        let durability = |may_flush: bool| -> Vec<_> {
            let flush = (may_flush && profile.flushes).then(|| setting("flush.messages", "1".to_owned()));
            [min_in_sync()].into_iter().chain(flush).collect()
        };
        let compaction = |policy: &str| {
            [
                setting("cleanup.policy", policy.to_owned()),
                setting(DELETE_RETENTION, profile.delete_retention_ms.to_string()),
                setting("min.cleanable.dirty.ratio", "0.2".to_owned()),
            ]
        };
        let topics = (0..profile.topics).map(|topic| {
            let mut settings = durability(topic == 0);
            let has_retention = topic == 1 && profile.retention;
            if has_retention {
                settings.push(setting(RETENTION, RETENTION_BYTES.to_string()));
            }
            if topic + profile.compacted >= profile.topics {
                settings.extend(compaction(if has_retention { "compact,delete" } else { "compact" }));
            }
            (format!("topic-{topic}"), profile.replicas as i16, settings)
        });
        let sole = profile.sole.then(|| (SOLE.to_owned(), 1, Vec::new()));
        let journal = |topic: &str| {
            let mut settings = durability(profile.transactions || profile.queue.is_some());
            if profile.compacts_transactions {
                settings.extend(compaction("compact"));
            } else {
                settings.push(setting("cleanup.policy", "compact".to_owned()));
            }
            (topic.to_owned(), profile.replicas as i16, settings)
        };
        let mut transactional = (TRANSACTIONAL.to_owned(), profile.replicas as i16, durability(true));
        transactional.2.extend(compaction("compact").into_iter().filter(|_| profile.compacts_transactions));
        let transactions = [transactional, journal(TRANSACTIONS_TOPIC)];
        let transactions = transactions.into_iter().filter(|_| profile.transactions);
        let of_queue = profile.queue.into_iter().flat_map(|queue| queue::topics(profile, queue));
        let has_stream = profile.backup.is_some_and(|backup| backup.processor_pauses.is_some());
        let of_stream = STREAM_TOPICS.into_iter().filter(|_| has_stream);
        let of_stream = of_stream.map(|topic| (topic.to_owned(), profile.replicas as i16, durability(true)));
        let of_mirror = profile
            .mirror
            .iter()
            .flat_map(|mirror| mirror.existing_topics(profile.tiered.is_some_and(|tiered| tiered.starts_tiered)));
        let of_mirror = of_mirror.map(|topic| (topic.to_owned(), profile.replicas as i16, durability(true)));
        let share_state = profile.mirror.filter(|mirror| mirror.has_share_group).map(|_| journal(SHARE_STATE_TOPIC));
        let topics = topics.chain(sole).chain([journal(OFFSETS_TOPIC)]).chain(share_state).chain(transactions);
        Plan {
            topics: topics.chain(of_queue).chain(of_stream).chain(of_mirror).collect(),
            temporary_settings: Vec::new(),
            // A stalled partition needs a healthy one with the same leader.
            partitions: if profile.stalls { 4 } else { 2 },
            replicas: profile.replicas as i16,
            moves_leaders: profile.moves_leaders,
            moves_coordinators: profile.moves_coordinators,
            forces_moves: profile.forces_moves(),
            cordons: profile.cordons,
            special_commands: profile.special_commands,
            pause_ms: profile.admin_ms,
            brokers: self.machines.len(),
        }
    }

    /// Waits until the cluster is whole again, then checks the disks.
    fn recover(&mut self) {
        // On slow links the time for the recovery begins when the replicas have copied what they lack.
        let is_slow = self.sim.network.has_slow_links(self.sim.now);
        let (mut log_ends, mut copied_at) = (BTreeMap::new(), self.sim.faults_end);
        while self.sim.violation.is_none() {
            self.run_until(self.sim.now + 100);
            self.settle_refused_truncations();
            let waited = self.sim.now - self.sim.faults_end;
            if waited <= WRITES_MS / self.sim.fault_divisor {
                continue;
            }
            for client in &mut self.clients {
                match client {
                    Client::Producer(producer) => producer.is_active = false,
                    Client::Committer(committer) => committer.is_active = false,
                    Client::Consumer(consumer) => consumer.is_active = false,
                    Client::Transactional(producer) => producer.is_active = false,
                    Client::OffsetReader(reader) => reader.is_active = false,
                    Client::Deleter(deleter) => deleter.is_active = false,
                    Client::GroupMember(client) => client.member.end_faults(),
                    Client::Administrator(_) | Client::Queue(_) | Client::Processor(_) | Client::Mirror(_) => {}
                }
            }
            if waited <= SCRUBBING_MS && self.has_unrepaired_log() {
                continue;
            }
            let Err(Violation { kind, reason: missing }) = self.check_recovered() else {
                self.sim.tally.add(Happening::RecoveredOnSlowLinks, is_slow.into());
                self.check_disks();
                self.check_compacted_replicas(self.may_have_open_transactions());
                self.sim.check(self.oracle.security.check(&self.newest_image));
                if !self.may_have_open_transactions() {
                    self.sim.check(self.oracle.transactions.check_all());
                }
                return;
            };
            if is_slow && self.raise_log_ends(&mut log_ends) {
                copied_at = self.sim.now;
            }
            if self.sim.now - copied_at > RECOVERY_MS {
                let states = self.states();
                self.sim.violate(kind, format!("no recovery within {RECOVERY_MS} ms: {missing}; {states}"));
            }
        }
    }

    /// A follower refuses to truncate only if its leader has really lost committed records. That needs an administrator.
    fn settle_refused_truncations(&mut self) {
        let processes = self.machines.iter_mut().filter_map(|machine| machine.process.as_mut());
        for key in processes.flat_map(Process::give_up_refused_records).collect::<Vec<_>>() {
            if !self.may_lose_records.contains(&key) && !self.may_stay_leaderless.contains(&key) {
                self.sim.violate(
                    ViolationKind::CommittedRecordLost,
                    format!("a follower of {key:?} refuses to truncate, although no record may be lost"),
                );
            }
        }
    }

    fn states(&self) -> String {
        let state = |(id, process): (usize, Option<&Process>)| match process {
            Some(process) => format!("{id}: serving {}, {:?}", process.is_serving(), process.member()),
            None => format!("{id}: not running"),
        };
        let processes = self.machines.iter().map(|machine| machine.process.as_ref());
        processes.enumerate().map(state).collect::<Vec<_>>().join("\n")
    }

    /// Whether the cluster has recovered. The error says what it still lacks.
    fn check_recovered(&self) -> Result<(), Violation> {
        self.check_brokers().map_err(|reason| Violation::new(ViolationKind::ClusterUnavailable, reason))?;
        // The group comes before the partitions: while its members keep writing, their coordinator's log is rarely
        // replicated up to its end, and that would hide the cause.
        self.check_members()?;
        self.check_clients(&self.partition_ends()?)?;
        self.check_switches_ended()?;
        self.check_expired_removed()
    }

    /// Whether there is a controller, every broker is registered, serves clients, and has applied all metadata, and no
    /// cordoned broker is a voter.
    pub(super) fn check_brokers(&self) -> Result<(), String> {
        let image = &self.newest_image;
        if self.controller().is_none() {
            return Err("no active controller".to_owned());
        }
        // A registration that arrives after the broker has left is of no use, and harmless.
        let has_left = |broker: BrokerId| self.machines[broker.0 as usize].has_left;
        if let Some(broker) = image.brokers().find(|broker| !broker.is_active() && !has_left(broker.id)) {
            return Err(format!("broker {} is fenced", broker.id));
        }
        let members = self.members().map(|(_, machine)| machine.process.as_ref());
        if image.brokers().count() < members.clone().count() {
            return Err("a broker is not registered".to_owned());
        }
        let is_cordoned = |voter: &Voter| image.broker(voter.broker_id).is_some_and(|broker| broker.cordoned);
        let mut voters = self.sim.lease.object().into_iter().flat_map(|lease| &lease.voters);
        if !image.brokers().all(|broker| broker.cordoned) && voters.any(is_cordoned) {
            return Err("a cordoned broker is a voter".to_owned());
        }
        let is_current = |process: &Process| process.is_serving() && process.image().end_offset() >= image.end_offset();
        if members.clone().all(|process| process.is_some_and(is_current)) {
            Ok(())
        } else {
            Err("a broker does not serve, or lags".to_owned())
        }
    }

    /// The end of each partition that has a leader. All its replicas must be in sync and have the same end and high
    /// watermark.
    fn partition_ends(&self) -> Result<BTreeMap<TopicIdPartition, i64>, Violation> {
        let mut ends = BTreeMap::new();
        for topic in self.newest_image.topics() {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let key = TopicIdPartition { topic: topic.id, partition: index as i32 };
                let fail = |kind, reason: &str| {
                    Err(Violation::new(kind, format!("{} {index} {reason}: {partition:?}", topic.name)))
                };
                let Some(leader) = partition.leader else {
                    if self.may_stay_leaderless.contains(&key) || self.has_lost_leader_beyond_budget(partition) {
                        continue;
                    }
                    return fail(ViolationKind::PartitionLeaderless, "has no leader");
                };
                let ends_of = |id: BrokerId| self.machines[id.0 as usize].process.as_ref()?.ends(key);
                if partition.isr.len() < partition.replicas.len() || partition.is_reassigning() {
                    let ends: Vec<_> = partition.replicas.iter().map(|id| ends_of(*id)).collect();
                    return fail(
                        ViolationKind::ReplicaNotInSync,
                        &format!("has replicas that are not in sync, with log ends and high watermarks {ends:?}"),
                    );
                }
                let Some((end, _)) = ends_of(leader) else {
                    return fail(ViolationKind::PartitionLeaderless, "is not open at its leader");
                };
                if partition.replicas.iter().any(|id| ends_of(*id) != Some((end, end))) {
                    return fail(
                        ViolationKind::ReplicaNotInSync,
                        &format!("is not replicated and committed up to {end}"),
                    );
                }
                ends.insert(key, end);
            }
        }
        Ok(ends)
    }

    /// Whether no client waits for a partition, and consumers have read everything.
    fn check_clients(&self, ends: &BTreeMap<TopicIdPartition, i64>) -> Result<(), Violation> {
        let may_be_open = self.may_have_open_transactions();
        for (id, client) in self.clients.iter().enumerate() {
            let waits_for = match client {
                Client::Producer(producer) => producer.unacknowledged().find(|key| ends.contains_key(key)),
                Client::Consumer(consumer) => {
                    let reads = |key: &TopicIdPartition| {
                        let is_read = |topic: &Arc<TopicImage>| consumer.reads(&topic.name);
                        self.newest_image.topic_by_id(key.topic).is_some_and(is_read)
                            && !(may_be_open && consumer.isolation() == Isolation::ReadCommitted)
                    };
                    let is_behind =
                        |(key, end): &(&TopicIdPartition, &i64)| consumer.position(**key) < **end && reads(key);
                    ends.iter().find(is_behind).map(|(key, _)| *key)
                }
                Client::Committer(committer) => committer.uncommitted().filter(|key| ends.contains_key(key)),
                Client::Transactional(_) | Client::OffsetReader(_) if may_be_open => None,
                Client::Transactional(producer) => producer.unfinished().filter(|key| ends.contains_key(key)),
                Client::OffsetReader(reader) => reader.unread().filter(|key| ends.contains_key(key)),
                Client::GroupMember(_)
                | Client::Deleter(_)
                | Client::Administrator(_)
                | Client::Queue(_)
                | Client::Processor(_)
                | Client::Mirror(_) => None,
            };
            if let Some(key) = waits_for {
                let what = match client {
                    Client::Producer(_) => "an acknowledgement".to_owned(),
                    Client::Consumer(consumer) => format!("records from {} on", consumer.position(key)),
                    Client::OffsetReader(_) => "an offset".to_owned(),
                    _ => "a commit".to_owned(),
                };
                let kind = match client {
                    Client::Consumer(consumer) if consumer.isolation() == Isolation::ReadCommitted => {
                        ViolationKind::HangingTransaction
                    }
                    Client::OffsetReader(_) => ViolationKind::HangingTransaction,
                    Client::Transactional(_) => ViolationKind::TransactionStuck,
                    _ => ViolationKind::ClientStuck,
                };
                let reason = format!("client {id} waits for {what} of {key:?}, which ends at {:?}", ends.get(&key));
                return Err(Violation::new(kind, reason));
            }
        }
        Ok(())
    }

    /// Whether transactions may stay open: records of them may be lost, or a partition that they need has no leader.
    fn may_have_open_transactions(&self) -> bool {
        let partitions =
            TRANSACTION_TOPICS.iter().filter_map(|topic| self.newest_image.topic(topic)).flat_map(|t| &t.partitions);
        partitions.into_iter().any(|partition| partition.leader.is_none()) || self.oracle.may_have_lost_transactions()
    }

    /// Counts the partitions that the checkers have excused, so that the tests can limit their share.
    fn count_exemptions(&mut self) {
        let may_be_open = self.profile.transactions && self.may_have_open_transactions();
        for topic in Arc::clone(&self.newest_image).topics() {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let key = TopicIdPartition { topic: topic.id, partition: index as i32 };
                let counts = [
                    (Happening::PartitionAtEnd, true),
                    (Happening::MayLoseRecords, self.may_lose_records.contains(&key)),
                    (
                        Happening::MayStayLeaderless,
                        self.may_stay_leaderless.contains(&key) || self.has_lost_leader_beyond_budget(partition),
                    ),
                    (Happening::MayHaveLostRecords, self.oracle.records.may_have_lost(key)),
                    (Happening::MayBeDamaged, (0..self.machines.len()).any(|id| self.was_ever_damaged(id, key))),
                    (
                        Happening::MayHaveOpenTransactions,
                        may_be_open && TRANSACTION_TOPICS.contains(&topic.name.as_str()),
                    ),
                ];
                for (happening, applies) in counts {
                    self.sim.tally.add(happening, applies.into());
                }
            }
        }
    }

    /// Checks that the logs on the disks, together with the bucket, hold all committed records, and are the same everywhere.
    fn check_disks(&mut self) {
        let image = Arc::clone(&self.newest_image);
        // If a marker or the coordinator's record is lost, a late batch of an earlier instance is not fenced.
        let is_fenced = !self.oracle.may_have_lost_transactions();
        let is_idempotent = |client: u64| match self.clients.get(client as usize) {
            Some(Client::Producer(producer)) => producer.is_idempotent(),
            Some(Client::Transactional(_)) => is_fenced,
            _ => false,
        };
        for key in self.oracle.records.keys().filter(|key| !self.is_of_mirror(*key)).collect::<Vec<_>>() {
            let Some((topic, partition)) = image.topic_by_id(key.topic).zip(image.partition(key)) else {
                if !self.oracle.records.may_be_deleted(key.topic) {
                    self.sim.violate(
                        ViolationKind::CommittedRecordLost,
                        format!("{key:?} is gone, and no client deleted it"),
                    );
                }
                continue;
            };
            if partition.leader.is_none() {
                // Lost records show by that: the partition is not served.
                self.sim.tally.note(Happening::LeaderlessAtEnd);
                continue;
            }
            let mut first: Option<(usize, Option<Offset>, Vec<Entry>)> = None;
            for broker in &partition.replicas {
                let id = broker.0 as usize;
                let mut log = entries_on_disk(&self.machines[id].disk, &log_folder(&topic.name, key.partition));
                let read = self.read_whole_log(id, key);
                if self.has_corrupt_batch(id, key) {
                    // Damage below the log start is not repaired. Above it, the checks find the records missing.
                    log = entries(read.as_deref().unwrap_or_default());
                }
                // Records below the log start are deleted with their segment. They may differ, as a follower only
                // has to match its leader from the leader's log start on.
                let start = self.machines[id].process.as_ref().and_then(|process| process.log_start(key));
                let start = start.map(|start| start.max(self.complete_from(key)));
                log = self.oracle.tiered.whole_log(key, log, self.complete_from(key));
                log.retain(|entry| Some(entry.offset) >= start);
                self.sim.check(self.check_local_copies(id, key));
                self.sim.check(self.oracle.records.check_log(key, id, &log, is_idempotent));
                let readable =
                    entries(&read.unwrap_or_default()).into_iter().filter(|entry| Some(entry.offset) >= start);
                if !readable.eq(log.iter().copied()) {
                    self.sim.violate(
                        ViolationKind::ReplicasDiffer,
                        format!("{key:?}: clients cannot read what is on the disk of broker {id}"),
                    );
                }
                for entry in &log {
                    self.sim.add_to_hash(entry.value ^ (entry.offset as u64) << 40);
                }
                let Some((other, other_start, other_log)) = &first else {
                    first = Some((id, start, log));
                    continue;
                };
                let from = start.max(*other_start).unwrap_or(0);
                let is_compacted = self.oracle.records.is_compacted(key);
                if !if is_compacted { agree(other_log, &log) } else { is_same(other_log, &log, from) } {
                    let place = other_log.iter().zip(&log).position(|(a, b)| a != b);
                    self.sim.violate(ViolationKind::ReplicasDiffer, format!(
                        "{key:?}: the logs of brokers {other} and {id}, which start at {other_start:?} and {start:?}, differ at {place:?}"
                    ));
                }
            }
        }
    }
}

/// Whether two logs are equal from the higher of their log start offsets on: retention deletes segments of each replica in its
/// own time.
fn is_same(some: &[Entry], others: &[Entry], from: Offset) -> bool {
    some.iter().filter(|entry| entry.offset >= from).eq(others.iter().filter(|entry| entry.offset >= from))
}

/// Whether two compacted logs are equal at the offsets that both have.
fn agree(some: &[Entry], others: &[Entry]) -> bool {
    let by_offset: BTreeMap<_, _> = some.iter().map(|entry| (entry.offset, entry)).collect();
    others.iter().all(|entry| by_offset.get(&entry.offset).is_none_or(|other| *other == entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_log_equals_one_whose_records_are_all_below_the_higher_log_start() {
        let log = [0, 1].map(|offset| Entry { offset, value: 70, leader_epoch: 0 });
        assert!(is_same(&log, &[], 2));
        assert!(!is_same(&log, &[], 1));
    }
}
