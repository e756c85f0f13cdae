// SPDX-License-Identifier: Apache-2.0
//! Holds the machines and clients of a run, and acts on each output of a broker process or a client. `faults` decides
//! what breaks.

mod backup;
mod calls;
mod compaction;
mod connections;
mod coordinators;
mod damage;
mod deleted_records;
mod eligible;
mod group_members;
mod last_known_isr;
mod metadata_lag;
mod mirror;
mod planned_changes;
mod queue;
mod removals;
mod stall_reports;
mod stalls;
mod tiered;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, Outage, SimulatedDisk};
use odradek_metadata::{Image, MetadataLog};
use odradek_model::{BrokerId, Offset, TopicIdPartition, Voter};
use odradek_partition::Acks;
use odradek_quorum::quorum::QuorumInput;

use self::backup::BackupRun;
use self::calls::Calling;
use self::connections::Connections;
use self::damage::Damage;
use self::deleted_records::DeletedRecords;
use self::eligible::changed_partitions;
use self::last_known_isr::EndedProcesses;
use self::tiered::TieredRun;
use super::faults::{Fault, Restore};
use super::folder::{DATA, METADATA};
use super::links::MetadataWatch;
use super::message::{CallId, Message, Request, Response};
use super::observation::ProcessObservation;
use super::oracle::Oracle;
use super::process::{Identity, Input, Output, Process};
use super::profile::{Profile, RETENTION, TieredProfile};
use super::scheduler::Timers;
use super::store::StoreClient;
use super::workload::{AdminCommand, Administrator, Client, ClientOutput, Observation};
use crate::groups::Topics;
use crate::network::{Endpoint, Network};
use crate::simulation::{Event as SimulationEvent, ProcessId, Simulation};
use crate::{Happening, ViolationKind};

/// A machine: a disk, and perhaps a process.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is another fault")]
pub(super) struct Machine {
    pub(super) voter: Voter,
    pub(super) disk: SimulatedDisk,
    pub(super) store: StoreClient,
    pub(super) process: Option<Process>,
    /// That of the kernel: another after each loss of power.
    pub(super) boot_id: String,
    /// How far its clock is ahead.
    clock_offset_ms: i64,
    /// Whether it belongs to the cluster yet.
    pub(super) has_joined: bool,
    /// Whether it is to be removed once it has no replicas.
    pub(super) is_leaving: bool,
    /// Whether it was removed from the cluster.
    pub(super) has_left: bool,
    pub(super) is_full: bool,
    /// Whether its disk was full while its process ran, which may end for that reason.
    pub(super) was_full: bool,
    /// Whether its volume was ever replaced by an older copy.
    pub(super) was_restored: bool,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most events are messages")]
pub(super) enum Event {
    MessageArrives { from: Endpoint, to: Endpoint, message: Message },
    CallFails(CallId),
    WakeClient(usize),
    WatchMetadata,
    WatchMirror,
    WatchQueue,
    WatchTieredReplicas,
    Fault(Fault),
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) sim: Simulation<Input, Event>,
    pub(super) profile: Profile,
    pub(super) machines: Vec<Machine>,
    pub(super) clients: Vec<Client>,
    pub(super) oracle: Oracle,
    /// The newest committed image that any broker has published.
    pub(super) newest_image: Arc<Image>,
    /// Its topics.
    member_topics: Arc<Topics>,
    /// Partitions that may lose records, as more of their replicas have lost power than the budget allows.
    pub(super) may_lose_records: BTreeSet<TopicIdPartition>,
    /// Partitions that may stay without a leader, as one of their logs is lost.
    pub(super) may_stay_leaderless: BTreeSet<TopicIdPartition>,
    /// Since when partitions have had no leader.
    leaderless_since: BTreeMap<TopicIdPartition, u64>,
    /// Nothing breaks before this time.
    pub(super) quiet_until: u64,
    /// Brokers that wait for their next start.
    pub(super) restarting: BTreeSet<usize>,
    pub(super) restore: Restore,
    pub(super) metadata_watch: MetadataWatch,
    pub(super) metadata_lag: metadata_lag::MetadataLag,
    /// The partition that was stalled last, and until when.
    stall: Option<(TopicIdPartition, u64)>,
    stall_watch: stall_reports::StallWatch,
    last_requests: coordinators::LastRequests,
    damage: Damage,
    planned_changes: planned_changes::PlannedChanges,
    queue: queue::QueueRun,
    pub(super) tiered: TieredRun,
    pub(super) backup: BackupRun,
    mirror: mirror::MirrorRun,
    ended_processes: EndedProcesses,
    deleted_records: DeletedRecords,
    calls: BTreeMap<CallId, Calling>,
    connections: Connections,
    timers: Timers,
}

impl World {
    pub(super) fn new(seed: u64, profile: &Profile, has_trace: bool, timers: Timers) -> Self {
        let network = Network::new(profile.loss, profile.delay, profile.latency_ms);
        let mut sim = Simulation::new(seed, profile.brokers + profile.joining, network, has_trace);
        sim.api_server.loss = profile.lease_loss;
        if profile.tiered.is_some() {
            sim.fault_divisor = TieredProfile::FAULT_DIVISOR;
        }
        let mut world = Self {
            sim,
            profile: profile.clone(),
            machines: Vec::new(),
            clients: Vec::new(),
            oracle: Oracle::default(),
            newest_image: Arc::default(),
            member_topics: Arc::default(),
            may_lose_records: BTreeSet::new(),
            may_stay_leaderless: BTreeSet::new(),
            leaderless_since: BTreeMap::new(),
            quiet_until: 0,
            restarting: BTreeSet::new(),
            restore: Restore::None,
            metadata_watch: MetadataWatch::default(),
            metadata_lag: metadata_lag::MetadataLag::default(),
            stall: None,
            stall_watch: stall_reports::StallWatch::default(),
            last_requests: BTreeMap::new(),
            damage: Damage::default(),
            planned_changes: planned_changes::PlannedChanges::default(),
            queue: queue::QueueRun::default(),
            tiered: TieredRun::new(seed),
            backup: BackupRun::default(),
            mirror: mirror::MirrorRun::new(seed, profile, has_trace),
            ended_processes: EndedProcesses::default(),
            deleted_records: DeletedRecords::default(),
            calls: BTreeMap::new(),
            connections: Connections::default(),
            timers,
        };
        world.create_machines(world.sim.brokers());
        world
    }

    /// Replaces all machines by new ones with empty volumes.
    fn create_machines(&mut self, count: usize) {
        self.machines.clear();
        for id in 0..count {
            let (disk, voter) = self.new_folder(id);
            self.machines.push(Machine {
                voter,
                disk,
                store: StoreClient::new(&self.tiered.bucket),
                process: None,
                boot_id: "first".to_owned(),
                clock_offset_ms: 0,
                has_joined: id < self.profile.brokers,
                is_leaving: false,
                has_left: false,
                is_full: false,
                was_full: false,
                was_restored: false,
            });
        }
    }

    /// A formatted data folder with an identity of its own.
    fn new_folder(&mut self, id: usize) -> (SimulatedDisk, Voter) {
        let seed = self.sim.random.number();
        let disk = SimulatedDisk::new(seed);
        // On some disks, fetches miss the page cache and move to a blocking thread.
        disk.set_eviction_interval(seed.is_multiple_of(4).then_some(16));
        disk.create_dir_all(Path::new(DATA)).expect("a folder");
        disk.sync_dir(Path::new("/")).expect("synced");
        MetadataLog::format(&disk, Path::new(METADATA)).expect("formats");
        (disk, self.sim.new_folder(id))
    }

    // === processes ===

    pub(super) fn start(&mut self, id: usize) {
        if self.sim.is_running(id) || !self.machines[id].has_joined {
            return;
        }
        let seed = self.sim.random.number();
        let brokers = (0..self.machines.len()).map(|id| BrokerId(id as i32)).collect();
        let process = self.sim.start_process(id);
        let (cluster_id, restore) = (self.cluster_id(), self.restore_source(id));
        let machine = &mut self.machines[id];
        machine.was_full = machine.is_full;
        let identity = Identity {
            id: BrokerId(id as i32),
            voter: machine.voter,
            incarnation: process.incarnation,
            boot_id: machine.boot_id.clone(),
            brokers,
            seed,
            clock_offset_ms: machine.clock_offset_ms,
            store: machine.store.clone(),
            cluster_id,
            restore,
            mirrors: self.mirror.options(),
        };
        match Process::start(&identity, &self.profile, &machine.disk, self.sim.now) {
            Ok(started) => {
                self.ended_processes.note_start(id, (identity.uuid(), started.member().position), machine.is_full);
                machine.process = Some(started);
                self.handle_input(id, QuorumInput::Tick.into());
            }
            Err(error) => self.handle_failure(id, &error.to_string()),
        }
    }

    /// Ends the broker's process, and with a loss of power its machine's memory. A machine with damage that could not
    /// be found afterwards keeps its power.
    pub(super) fn kill(&mut self, id: usize, outage: Outage) {
        let outage = if self.would_hide_damage(id) { Outage::ProcessDeath } else { outage };
        let machine = &mut self.machines[id];
        // A process that is killed deletes none of its temporary files.
        machine.disk.crash_at(Some(0));
        machine.process = None;
        machine.disk.restart(outage);
        if outage != Outage::ProcessDeath {
            machine.boot_id = self.sim.random.number().to_string();
        }
        if self.sim.is_running(id) {
            self.note_interrupted_replacements(id);
            self.sim.trace(|| format!("kill {id}: {outage:?}"));
            self.sim.end_process(id);
            self.fail_calls_to(id);
        }
    }

    /// Replaces the machine and its volume by another with an empty folder.
    pub(super) fn replace_machine(&mut self, id: usize) {
        self.kill(id, Outage::PowerLoss);
        self.sim.trace(|| format!("{id} loses its folder"));
        let (disk, voter) = self.new_folder(id);
        let machine = &mut self.machines[id];
        (machine.disk, machine.voter) = (disk, voter);
        self.forget_damage(id);
    }

    /// Steps the machine's clock forward or back.
    pub(super) fn step_clock(&mut self, id: usize, offset_ms: i64) {
        self.sim.trace(|| format!("the clock of {id} is {offset_ms} ms ahead"));
        self.machines[id].clock_offset_ms = offset_ms;
        self.sim.schedule_input(0, self.sim.process(id), Input::ClockStepped(offset_ms));
    }

    /// A process has ended with an error.
    fn handle_failure(&mut self, id: usize, reason: &str) {
        let is_expected = self.machines[id].disk.is_crashed() || self.machines[id].was_full;
        self.sim.trace(|| format!("{id} failed: {reason}"));
        self.kill(id, Outage::ProcessDeath);
        self.restart_later(id);
        if !is_expected {
            self.sim.violate(ViolationKind::UnexpectedFailure, format!("broker {id} ended: {reason}"));
        }
    }

    // === events ===

    pub(super) fn run_until(&mut self, time: u64) {
        while let Some(event) = self.next_event(time) {
            self.check_stall_reports();
            match event {
                SimulationEvent::Input(id, input) => self.handle_input(id, input),
                SimulationEvent::LeaseWritten { .. } => {}
                SimulationEvent::Own(Event::MessageArrives { from, to, message }) => self.deliver(from, to, message),
                SimulationEvent::Own(Event::CallFails(call)) => self.fail_call(call),
                SimulationEvent::Own(Event::WakeClient(0)) if self.is_restoring() => {
                    self.sim.schedule(100, Event::WakeClient(0));
                }
                SimulationEvent::Own(Event::WakeClient(client)) => {
                    if self.tiered.first_final_reader.is_some_and(|first| client < first) {
                        continue;
                    }
                    let outputs = self.clients[client].wake(self.sim.now, self.machines.len());
                    self.apply_client_outputs(client, outputs);
                }
                SimulationEvent::Own(Event::WatchQueue | Event::WatchTieredReplicas)
                    if self.backup.has_had_disaster => {}
                SimulationEvent::Own(Event::WatchMetadata) => self.watch_metadata(),
                SimulationEvent::Own(Event::WatchMirror) => self.watch_mirror(),
                SimulationEvent::Own(Event::WatchQueue) => self.watch_queue(),
                SimulationEvent::Own(Event::WatchTieredReplicas) => self.watch_tiered_replicas(),
                SimulationEvent::Own(Event::Fault(fault)) => self.apply_fault(fault),
            }
        }
    }

    /// Returns the next event up to that time. Until then, runs the tasks whose timers expire.
    fn next_event(&mut self, until: u64) -> Option<SimulationEvent<Input, Event>> {
        while self.sim.violation.is_none() {
            if let Some(event) = self.sim.next_event(self.sim.now) {
                return Some(event);
            }
            self.sim.now = self.timers.advance(self.sim.next_event_at().min(until))?;
            for id in 0..self.machines.len() {
                if self.sim.is_responsive(id)
                    && self.machines[id].process.as_ref().is_some_and(|process| process.scheduler().has_ready_task())
                {
                    self.handle_input(id, QuorumInput::Tick.into());
                }
            }
        }
        self.sim.now = self.sim.now.max(until);
        None
    }

    /// Hands input to a process at once, unless it is paused or has ended.
    fn give(&mut self, process: ProcessId, input: Input) {
        if let Some(SimulationEvent::Input(id, input)) = self.sim.input_arrives(process, input) {
            self.handle_input(id, input);
        }
    }

    fn handle_input(&mut self, id: usize, input: Input) {
        self.trace_batch(id, &input);
        if self.note_backup_input(&input) {
            self.note_late_commit(&input);
            self.note_plain_batch(id, &input);
            self.note_coordinator_request(id, &input);
            self.note_queue_request(id, &input);
            self.note_tiered_fetch(id, &input);
        }
        self.sim.add_to_hash(id as u64);
        let Some(process) = &mut self.machines[id].process else { return };
        let outputs = process.handle(self.sim.now, input);
        self.apply_outputs(id, outputs);
        while let Some(process) = &mut self.machines[id].process {
            let outputs = process.step();
            if outputs.is_empty() {
                self.sim.wake_at(id, process.wake_at(self.sim.now));
                return self.apply_outputs(id, outputs);
            }
            self.apply_outputs(id, outputs);
        }
    }

    fn apply_outputs(&mut self, id: usize, outputs: Vec<Output>) {
        if self.machines[id].disk.is_crashed() {
            // The outputs are lost, but the checkers have to know what is on the disk.
            self.sim.tally.note(Happening::CrashInDiskCall);
            for output in outputs {
                if let Output::Observed(observation) = output {
                    self.note_on_disk(id, &observation);
                }
            }
            self.handle_failure(id, "its disk crashed");
            return;
        }
        for output in outputs {
            if self.sim.is_running(id) {
                self.apply_output(id, output);
            }
        }
    }

    fn apply_output(&mut self, id: usize, output: Output) {
        let process = self.sim.process(id);
        match output {
            Output::SendToMember(to, message) => self.sim.send(id, to, message),
            Output::Respond(to, call, response) if self.tiered.adoption.has_restored => {
                self.respond_after_restore(id, to, call, response);
            }
            Output::Respond(to, call, response) => {
                let Some(response) = self.note_backup_response(id, to, call, response) else { return };
                if !self.backup.has_had_disaster {
                    self.check_coordinator_response(call, &response);
                    self.check_tiered_response(id, call, &response);
                    if let Response::Queue(response) = &response {
                        self.check_queue_response(id, call, response);
                    }
                }
                if let Response::Produce(outcome) = &response {
                    self.sim.trace(|| format!("{id} responds to batch {call:x}: {outcome:?}"));
                    self.planned_changes.note_response(call, *outcome);
                }
                self.send(id.into(), to, Message::Response(call, response));
            }
            Output::Call { to, call, request, deadline_ms } => {
                self.call(id.into(), to.0 as usize, call, request, deadline_ms);
            }
            Output::Close(call) => {
                self.connections.stop_reading(call);
                self.sim.schedule(1, Event::CallFails(call));
            }
            Output::Lease(call, write) => self.sim.request_lease(id, call, write, false),
            Output::Probe(call, broker) => {
                let (after, outcome) = self.sim.probe(id, broker);
                self.sim.schedule_input(after, process, Input::ProbeFinished(call, outcome));
            }
            Output::Exit(Ok(())) => {
                self.sim.tally.note(Happening::CleanShutdown);
                self.kill(id, Outage::ProcessDeath);
                self.restart_later(id);
            }
            Output::Exit(Err(reason)) => self.handle_failure(id, &reason),
            Output::Observed(observation) => self.observe_process(id, &observation),
        }
    }

    fn observe_process(&mut self, id: usize, observation: &ProcessObservation) {
        // Fetches would be most lines of a trace.
        if !matches!(observation, ProcessObservation::FetchAccepted(_) | ProcessObservation::CaughtUp { .. }) {
            self.sim.trace(|| format!("{id} {}", observation.line()));
        }
        if self.tiered.adoption.has_restored {
            return self.observe_after_restore(observation);
        }
        self.check_metadata_lag(id, observation);
        match observation {
            _ if self.backup.has_had_disaster => self.follow_metadata(observation),
            ProcessObservation::Image(image) if image.end_offset() > self.newest_image.end_offset() => {
                let before = std::mem::replace(&mut self.newest_image, Arc::clone(image));
                self.note_doubtful(&before);
                self.note_leader_changes(&before);
                self.note_diverging(&before);
                self.note_queue_changes(&before);
                self.check_tiered_changes(&before);
                self.check_last_known_isr(&before);
                self.check_recoveries(&before);
                self.check_changed_partitions(&before);
                self.trace_changes(&before);
                self.check_mirror_changes(&before);
                self.note_topics();
                self.update_member_topics();
            }
            ProcessObservation::Recovered { opened, damaged } => {
                self.check_recovery(id, opened, damaged);
                self.check_recovered_log_starts(id, opened);
                self.interrupt_damage_report(id);
            }
            other => self.check_compaction(id, other),
        }
        self.note_on_disk(id, observation);
        let incarnation = self.sim.process(id).incarnation;
        self.sim.check(self.oracle.observe_process(id, incarnation, observation));
    }

    /// Keeps the newest image up to date without checking its changes.
    fn follow_metadata(&mut self, observation: &ProcessObservation) {
        if let ProcessObservation::Image(image) = observation
            && image.end_offset() > self.newest_image.end_offset()
        {
            let before = std::mem::replace(&mut self.newest_image, Arc::clone(image));
            self.trace_changes(&before);
            self.check_mirror_changes(&before);
        }
    }

    /// Notes what is on the disk or on its way to the bucket, whether or not the process lives on.
    fn note_on_disk(&mut self, id: usize, observation: &ProcessObservation) {
        self.observe_backup(id, observation);
        if self.backup.has_had_disaster {
            return;
        }
        match observation {
            ProcessObservation::Store(event) => self.observe_store(id, event),
            ProcessObservation::LogStartRaised { key, start, left: None } if self.is_tiered_on(id, *key) => {
                self.check_tiered_retention(id, *key, *start);
            }
            ProcessObservation::LogStartRaised { key, start, left } => self.log_start_raised(*key, *start, *left),
            ProcessObservation::DamageVerified(key) => self.check_verified_damage(id, *key),
            ProcessObservation::Unreadable(key, reason) => self.check_unreadable_log(id, *key, reason),
            ProcessObservation::Repaired(_) => self.sim.tally.note(Happening::LogRepaired),
            ProcessObservation::DamageReported(keys) => self.damage_reported(id, keys),
            ProcessObservation::ShareState(event) => self.check_state_event(*event),
            _ => {}
        }
    }

    fn log_start_raised(&mut self, key: TopicIdPartition, start: Offset, left: Option<u64>) {
        if left.is_some() {
            self.sim.tally.note(Happening::LogStartRaised);
        }
        let topic = self.newest_image.topic_by_id(key.topic);
        let kept = topic.and_then(|topic| topic.overrides.get(RETENTION)?.parse().ok());
        // A failed visit excuses no records in a topic that has no retention, such as the journal of a coordinator.
        if left.is_none() && kept.is_none() {
            return;
        }
        self.note_expired_records(key, start);
        self.sim.check(self.oracle.records.log_start_raised(key, start, (left, kept)));
    }

    /// Partitions that get a replica on a machine that has lost power, before the controller knows that, may lose
    /// their last complete replica with the machine's next registration.
    fn note_doubtful(&mut self, before: &Image) {
        let image = Arc::clone(&self.newest_image);
        let lost_power = |image: &Image, broker: &BrokerId| {
            let registered = image.broker(*broker).map(|registered| registered.boot_id.as_str());
            registered != Some(self.machines[broker.0 as usize].boot_id.as_str())
        };
        let changed = changed_partitions(before, &image);
        let doubtful = changed.filter(|(_, earlier, partition)| {
            let is_new = |broker: &&BrokerId| !earlier.is_some_and(|earlier| earlier.replicas.contains(broker));
            // One image may have two changes: the complete replica leaves the ISR, and the other one is fenced.
            let has_only_elr = partition.isr.is_empty() && !partition.elr.is_empty();
            partition.isr.iter().any(|broker| lost_power(&image, broker))
                || (has_only_elr && partition.elr.iter().all(|broker| lost_power(&image, broker)))
                || partition
                    .replicas
                    .iter()
                    .filter(is_new)
                    .any(|broker| before.broker(*broker).is_some() && lost_power(before, broker))
        });
        self.may_lose_records.extend(doubtful.map(|(key, ..)| key));
    }

    /// Traces what the newest image changes.
    fn trace_changes(&mut self, before: &Image) {
        if !self.sim.has_trace() {
            return;
        }
        let image = Arc::clone(&self.newest_image);
        for broker in image.brokers().filter(|broker| before.broker(broker.id) != Some(broker)) {
            let (id, epoch, active) = (broker.id, broker.epoch, broker.is_active());
            self.sim.trace(|| format!("  broker {id} epoch {epoch} active {active}"));
        }
        for (key, _, partition) in changed_partitions(before, &image) {
            self.sim.trace(|| format!("  {key:?}: {partition:?}"));
        }
    }

    // === clients ===

    pub(super) fn add_client(&mut self, client: impl FnOnce(usize, u64) -> Client) {
        let id = self.clients.len();
        self.clients.push(client(id, self.sim.random.number()));
        self.sim.schedule(1, Event::WakeClient(id));
    }

    /// The administrator, the first client of every run.
    pub(super) fn administrator(&mut self) -> &mut Administrator {
        match &mut self.clients[0] {
            Client::Administrator(administrator) => administrator,
            other => unreachable!("{other:?}"),
        }
    }

    fn apply_client_outputs(&mut self, client: usize, outputs: Vec<ClientOutput>) {
        for output in outputs {
            match output {
                ClientOutput::Call { to, call, request, deadline_ms } => {
                    match &request {
                        Request::Produce { acks: Acks::None, .. } => {
                            self.sim.tally.note(Happening::ProducedWithoutAcks);
                        }
                        Request::Produce { acks: Acks::Leader, .. } => {
                            self.sim.tally.note(Happening::ProducedWithLeaderAcks);
                        }
                        _ => {}
                    }
                    let to = self.find_coordinator(&request).unwrap_or(to);
                    self.call(Endpoint::Client(client), to, call, request, deadline_ms);
                }
                ClientOutput::Wake(after) => self.sim.schedule(after.max(1), Event::WakeClient(client)),
                ClientOutput::Observed(observation) => self.observe_client(client, &observation),
                ClientOutput::Member(event, leader_epoch) => self.observe_member(client, &event, leader_epoch),
            }
        }
    }

    fn observe_client(&mut self, client: usize, observation: &Observation) {
        self.sim.add_to_hash(observation.number());
        if observation.is_traced() {
            self.sim.trace(|| format!("client {client}: {observation:x?}"));
        }
        self.observe_backup_client(observation);
        if self.backup.has_had_disaster {
            return;
        }
        self.sim.check(self.oracle.observe_client(client, observation));
        self.observe_tiered_client(client, observation);
        self.observe_deletion(observation);
        self.check_plain_batches(observation);
        self.check_progress(client, observation);
        let happening = match observation {
            Observation::OffsetCommitted { .. } => Some(Happening::OffsetCommitted),
            Observation::CommitAcknowledged(_) => Some(Happening::TransactionCommitted),
            Observation::AcknowledgedImplicitly { .. } => Some(Happening::AcknowledgedImplicitly),
            Observation::CommitRefused(_) => Some(Happening::CommitRefused),
            Observation::Read { is_leader: false, .. } => Some(Happening::ReadFromFollower),
            Observation::AdminCommand(command) => {
                self.sim.tally.note(Happening::AdminCommand);
                match command {
                    AdminCommand::Cordon => Some(Happening::BrokerCordoned),
                    AdminCommand::Reassignment => Some(Happening::Reassignment),
                    AdminCommand::Settings => Some(Happening::SettingsAltered),
                    AdminCommand::Security(_) => Some(Happening::SecurityChanged),
                    AdminCommand::LeaderMovedBack => Some(Happening::LeaderMovedAndBack),
                    _ => None,
                }
            }
            _ => None,
        };
        if let Some(happening) = happening {
            self.sim.tally.note(happening);
        }
        if let Observation::Acknowledged { key, .. } | Observation::Read { key, .. } = observation {
            self.check_partition(*key);
        }
    }
}
