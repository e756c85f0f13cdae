// SPDX-License-Identifier: Apache-2.0
//! Holds the brokers of a run, with their disks and their quorum members, and carries out each effect that a member
//! produces.

use odradek_disk::Outage;
use odradek_model::{BrokerId, BrokerIncarnation, Offset, Voter};
use odradek_quorum::quorum::{
    AppendError, KnownBroker, MemberRole, MemberStatus, QuorumEffect, QuorumInput, QuorumMember, QuorumSettings,
    QuorumStorage, VoterSets,
};
use odradek_quorum::{LeaseChange, LeaseView};

use super::oracle::Oracle;
use super::run::{Event, Fault};
use super::store::{Storage, Store};
use super::{Planted, Profile};
use crate::network::Network;
use crate::simulation::Simulation;
use crate::{Happening, ViolationKind};

#[derive(Debug)]
struct Process {
    member: QuorumMember<Storage>,
    incarnation: BrokerIncarnation,
    /// The oracle has seen the committed records below this offset.
    compared_end: Offset,
}

#[derive(Debug)]
struct Broker {
    voter: Voter,
    store: Store,
    /// An earlier copy of the store.
    backup: Option<Store>,
    process: Option<Process>,
    /// It was asked to stop, and never leads again.
    is_stopping: bool,
    is_cordoned: bool,
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) sim: Simulation<QuorumInput, Event>,
    pub(super) profile: Profile,
    oracle: Oracle,
    brokers: Vec<Broker>,
    next_record: u64,
}

impl World {
    pub(super) fn new(seed: u64, profile: &Profile, has_trace: bool) -> Self {
        let network = Network::new(profile.loss, profile.delay, (1, 4));
        let mut sim = Simulation::new(seed, profile.brokers, network, has_trace);
        sim.api_server.loss = profile.lease_loss;
        sim.lease.without_compare_and_set = profile.planted == Some(Planted::LeaseWithoutCompareAndSet);
        let (profile, oracle) = (profile.clone(), Oracle::default());
        let mut world = Self { sim, profile, oracle, brokers: Vec::new(), next_record: 0 };
        for id in 0..world.profile.brokers {
            let (voter, store) = (world.sim.new_folder(id), world.new_store());
            world.brokers.push(Broker {
                voter,
                store,
                backup: None,
                process: None,
                is_stopping: false,
                is_cordoned: false,
            });
        }
        // Such a run has its first fault later.
        world.sim.faults_end = if world.profile.large_batches { 0 } else { world.profile.faults_ms };
        for id in 0..world.profile.brokers {
            world.start(id);
        }
        world
    }

    fn new_store(&mut self) -> Store {
        if self.profile.real_log { Store::log(self.sim.random.number()) } else { Store::memory() }
    }

    pub(super) fn status(&self, id: usize) -> Option<MemberStatus> {
        self.brokers[id].process.as_ref().map(|process| process.member.status())
    }

    /// The voter sets on the broker's disk.
    pub(super) fn voter_sets(&self, id: usize) -> VoterSets {
        self.read_storage(id, |storage| storage.voter_sets().clone())
    }

    /// Reads from the broker's disk, whether its process runs or not.
    pub(super) fn read_storage<T>(&self, id: usize, read: impl FnOnce(&Storage) -> T) -> T {
        match &self.brokers[id].process {
            Some(process) => read(process.member.storage()),
            None => read(&self.brokers[id].store.open()),
        }
    }

    /// All brokers, as the committed metadata describes them.
    fn known_brokers(&self) -> Vec<KnownBroker> {
        let known = |(id, broker): (usize, &Broker)| KnownBroker {
            cordoned: broker.is_cordoned,
            ..KnownBroker::unregistered(BrokerId(id as i32), Some(format!("rack-{}", id % 3)))
        };
        self.brokers.iter().enumerate().map(known).collect()
    }

    /// Cordons the broker, or ends its cordon. Each member learns of it in its own time.
    pub(super) fn change_cordon(&mut self, id: usize) {
        self.brokers[id].is_cordoned = !self.brokers[id].is_cordoned;
        let is_cordoned = self.brokers[id].is_cordoned;
        self.sim.trace(|| format!("{id} cordoned: {is_cordoned}"));
        if is_cordoned {
            self.sim.tally.note(Happening::BrokerCordoned);
            let holder = self.sim.lease.object().and_then(|lease| lease.holder.as_ref());
            let is_holder = holder.is_some_and(|holder| holder.broker_id.0 == id as i32);
            if is_holder && self.brokers.iter().any(|broker| !broker.is_cordoned) {
                self.sim.tally.note(Happening::HolderCordoned);
            }
        }
        for member in 0..self.brokers.len() {
            let (process, known) = (self.sim.process(member), self.known_brokers());
            self.sim.schedule_input(100 * member as u64, process, QuorumInput::Brokers(known));
        }
    }

    /// A cordoned broker among the voters in the Lease, unless all brokers are cordoned.
    pub(super) fn cordoned_voter(&self) -> Option<BrokerId> {
        let is_cordoned = |broker: &BrokerId| self.brokers[broker.0 as usize].is_cordoned;
        let mut voters = self.sim.lease.object()?.voters.iter().map(|voter| voter.broker_id);
        voters.find(is_cordoned).filter(|_| self.brokers.iter().any(|broker| !broker.is_cordoned))
    }

    /// The current data folder of each broker.
    pub(super) fn folders(&self) -> Vec<Voter> {
        self.brokers.iter().map(|broker| broker.voter).collect()
    }

    // === processes ===

    pub(super) fn start(&mut self, id: usize) {
        if self.sim.is_running(id) {
            return;
        }
        let seed = self.sim.random.number();
        let known = self.known_brokers();
        let process = self.sim.start_process(id);
        let broker = &mut self.brokers[id];
        broker.is_stopping = false;
        let incarnation =
            BrokerIncarnation { broker_id: BrokerId(id as i32), incarnation: process.incarnation.to_string() };
        let storage = broker.store.open();
        let compared_end = storage.start().end;
        let settings = QuorumSettings {
            session_timeout_ms: self.profile.session_timeout_ms,
            replace_voter_after_ms: self.profile.replace_voter_after_ms,
            min_response_bytes: self.profile.min_response_bytes,
            max_response_bytes: self.profile.max_response_bytes,
            // Histories are short: brokers are to notice soon that the API server is reachable again.
            lease_read_backoff_max_ms: QuorumSettings::default().retry_backoff_ms,
            ..QuorumSettings::default()
        };
        let mut member = QuorumMember::new(settings, incarnation.clone(), broker.voter, storage, seed);
        if let Some(Planted::Member(bug)) = self.profile.planted {
            member.plant(bug);
        }
        broker.process = Some(Process { member, incarnation, compared_end });
        self.sim.schedule_input(0, process, QuorumInput::Brokers(known));
        let loading_ms = self.sim.random.between(0, 200);
        self.sim.schedule_input(loading_ms, process, QuorumInput::ImageLoaded);
    }

    /// Kills the broker's process, and perhaps its machine.
    pub(super) fn kill(&mut self, id: usize) {
        let Some(process) = self.brokers[id].process.take() else { return };
        self.sim.trace(|| format!("kill {id}"));
        self.sim.tally.note(Happening::ProcessKilled);
        if self.sim.lease.object().is_some_and(|lease| lease.holder.as_ref() == Some(&process.incarnation)) {
            self.sim.tally.note(Happening::HolderKilled);
        }
        drop(process);
        let outages = [Outage::ProcessDeath, Outage::PowerLoss, Outage::PowerLossOfAllUnsynced];
        self.brokers[id].store.outage(self.sim.random.pick(&outages));
        self.sim.end_process(id);
    }

    /// Replaces the data folder by an empty one, and so the voter by another (coordination.md, "Directory identity").
    pub(super) fn lose_folder(&mut self, id: usize) {
        self.kill(id);
        self.sim.trace(|| format!("{id} loses its folder"));
        self.sim.tally.note(Happening::FolderLost);
        let voter = self.sim.new_folder(id);
        if self.profile.planted != Some(Planted::LostFolderKeepsIdentity) {
            self.brokers[id].voter = voter;
        }
        self.brokers[id].store = self.new_store();
    }

    /// Replaces the storage by an empty one under the same directory id (coordination.md, "Damaged metadata").
    pub(super) fn damage_storage(&mut self, id: usize) {
        self.kill(id);
        self.sim.trace(|| format!("the storage of {id} is damaged"));
        self.sim.tally.note(Happening::MetadataLogDamaged);
        self.brokers[id].store = self.brokers[id].store.for_rebuild(self.sim.random.number());
    }

    /// Copies the broker's storage, unless there is a copy already.
    pub(super) fn back_up(&mut self, id: usize) {
        let broker = &mut self.brokers[id];
        if broker.backup.is_none() {
            broker.backup = Some(broker.store.copy(self.sim.random.number()));
        }
    }

    /// Replaces the storage of a stopped broker by its earlier copy, under the same directory id.
    pub(super) fn restore(&mut self, id: usize) {
        let Some(backup) = self.brokers[id].backup.take() else { return };
        self.sim.trace(|| format!("{id} is restored from an earlier copy"));
        self.brokers[id].store = backup;
        let (position, voter) = (self.read_storage(id, Storage::position), self.brokers[id].voter);
        if self.sim.lease.object().is_some_and(|lease| lease.voters.contains(&voter) && position < lease.committed) {
            self.sim.tally.note(Happening::VoterRestored);
        }
    }

    /// Lets the process die in the middle of one of the next changes to its disk.
    pub(super) fn crash_soon(&mut self, id: usize) {
        let call = self.sim.random.between(0, 7);
        if self.sim.is_running(id) {
            self.brokers[id].store.crash_at(call);
        }
    }

    fn crash(&mut self, id: usize) {
        self.sim.trace(|| format!("crash {id}"));
        self.sim.tally.note(Happening::CrashInDiskCall);
        self.kill(id);
        self.schedule_fault((20, 2_500), Fault::Start(id));
    }

    pub(super) fn request_stop(&mut self, id: usize) {
        if self.sim.is_running(id) {
            self.sim.trace(|| format!("stop {id}"));
            self.sim.tally.note(Happening::StopRequested);
            self.brokers[id].is_stopping = true;
            self.sim.schedule_input(0, self.sim.process(id), QuorumInput::Resign);
        }
    }

    pub(super) fn is_stopping(&self, id: usize) -> bool {
        self.brokers[id].is_stopping
    }

    /// Appends a batch of records if the broker is the active controller; returns the end of its log.
    pub(super) fn append(&mut self, id: usize, count: u64) -> Option<Offset> {
        let records: Vec<u64> = (self.next_record + 1..=self.next_record + count).collect();
        self.next_record += count;
        let process = self.brokers[id].process.as_mut().filter(|_| self.sim.is_responsive(id))?;
        match process.member.append(self.sim.now, &records) {
            Ok((end, effects)) => {
                self.apply_effects(id, effects);
                Some(end)
            }
            Err(AppendError::NotController) => None,
            Err(AppendError::Storage(error)) => {
                let effects = process.member.take_effects();
                if !self.brokers[id].store.is_crashed() {
                    self.sim.violate(ViolationKind::UnexpectedFailure, format!("an append failed: {error}"));
                }
                self.apply_effects(id, effects);
                None
            }
        }
    }

    pub(super) fn write_snapshot(&mut self, id: usize) {
        let Some(process) = self.brokers[id].process.as_mut().filter(|_| self.sim.is_responsive(id)) else { return };
        let committed = process.member.status().commit_end;
        if let Err(error) = process.member.storage_mut().compact(committed) {
            assert!(self.brokers[id].store.is_crashed(), "a snapshot failed: {error}");
            self.crash(id);
            return;
        }
        self.sim.tally.note(Happening::SnapshotWritten);
    }

    // === members ===

    pub(super) fn handle_input(&mut self, id: usize, input: QuorumInput) {
        if !matches!(input, QuorumInput::Tick | QuorumInput::Brokers(_)) {
            self.sim.trace(|| format!("{id} <- {input:?}").replace("00000000-0000-0000-0000-0000000000", ""));
        }
        let Some(process) = &mut self.brokers[id].process else { return };
        let effects = process.member.handle(self.sim.now, input);
        self.apply_effects(id, effects);
    }

    fn apply_effects(&mut self, id: usize, effects: Vec<QuorumEffect>) {
        if self.brokers[id].store.is_crashed() {
            self.crash(id); // before any of the effects
            return;
        }
        for effect in effects {
            self.apply_effect(id, effect);
        }
        if let Some(process) = &self.brokers[id].process {
            self.sim.wake_at(id, process.member.wake_at());
        }
    }

    /// Only a voter may acquire the Lease (coordination.md, "Acquiring the Lease"). The promises would keep another broker from
    /// losing records, but it could depose each controller again and again.
    fn check_acquisition(&mut self, id: usize, base: Option<&LeaseView>, change: &LeaseChange) {
        let is_acquisition = base.is_some_and(|base| change.holder.is_some() && change.holder != base.holder);
        let is_voter = change.voters.iter().any(|voter| voter.broker_id.0 as usize == id);
        if is_acquisition && !is_voter && !change.voters.is_empty() {
            let reason = format!("broker {id} writes {change:?} over {base:?}");
            self.sim.violate(ViolationKind::LeaseAcquiredByNonVoter, reason);
        }
    }

    fn apply_effect(&mut self, id: usize, effect: QuorumEffect) {
        match effect {
            QuorumEffect::Send(to, message) => self.sim.send(id, to, message),
            QuorumEffect::Probe(to) => {
                let (after, outcome) = self.sim.probe(id, to);
                self.sim.schedule_input(after, self.sim.process(id), QuorumInput::Probed(to, outcome));
            }
            QuorumEffect::Silent(broker) => {
                if !self.sim.network.has_witness(id, broker.0 as usize, self.sim.now) {
                    self.sim.violate(
                        ViolationKind::SilentWithoutWitness,
                        format!("only {id} got no response from {broker}, and calls it silent"),
                    );
                }
            }
            QuorumEffect::ReadLease(call) => self.sim.request_lease(id, call, None, false),
            QuorumEffect::WriteLease { call, base, change } => {
                self.check_acquisition(id, base.as_ref(), &change);
                let changes_voters =
                    base.as_ref().is_some_and(|base| base.voters != change.voters && !base.voters.is_empty());
                let is_hit = changes_voters && self.is_targeted();
                if is_hit {
                    self.schedule_fault((0, 2_500), Fault::Isolate(id));
                }
                self.sim.request_lease(id, call, Some((base, change)), is_hit);
            }
            QuorumEffect::Committed(end) => self.check_committed(id, end),
            QuorumEffect::BecameActiveController { epoch, .. } => {
                self.sim.trace(|| format!("{id} is active controller of epoch {epoch}"));
                self.sim.tally.note(Happening::BecameController);
                if let Some(process) = &self.brokers[id].process {
                    self.sim.check(self.oracle.lead(&process.incarnation, epoch));
                }
            }
            QuorumEffect::SteppedDown(epoch) => {
                self.sim.trace(|| format!("{id} stepped down from epoch {epoch}"));
                self.sim.tally.note(Happening::SteppedDown);
            }
            QuorumEffect::ReloadImage => self.sim.tally.note(Happening::SnapshotInstalled),
            QuorumEffect::Resigned => self.sim.tally.note(Happening::Resigned),
            QuorumEffect::Stop(reason) => {
                self.sim.violate(ViolationKind::UnexpectedFailure, format!("broker {id} stopped: {reason}"));
            }
        }
    }

    /// The bytes that a broker with this log end has to fetch from the broker `id`.
    pub(super) fn bytes_to_fetch(&self, id: usize, end: Offset) -> u64 {
        let Some(process) = &self.brokers[id].process else { return 0 };
        let storage = process.member.storage();
        let snapshot = if end < storage.start().end { storage.snapshot_bytes() } else { 0 };
        let batches = storage.read(end.max(storage.start().end), 1 << 20).expect("the log can be read");
        snapshot + batches.iter().map(|batch| batch.bytes.len() as u64).sum::<u64>()
    }

    fn check_committed(&mut self, id: usize, end: Offset) {
        let Some(process) = &mut self.brokers[id].process else { return };
        let storage = process.member.storage_mut();
        assert!(end <= storage.position().end, "a broker applies only records that it has");
        storage.committed(end);
        // The records of a snapshot were compared at the broker that wrote it.
        let from = std::mem::replace(&mut process.compared_end, end).max(storage.start().end).min(end);
        let records = storage.numbers(from, end);
        self.sim.add_to_hash(end as u64);
        self.sim.trace(|| format!("{id} committed {end}"));
        self.sim.tally.add(Happening::RecordCommitted, records.len() as u64);
        self.sim.check(self.oracle.commit(&process.incarnation, from, &records));
    }

    /// A write of the broker has changed the Lease. Faults hit acquisitions most often.
    pub(super) fn handle_lease_write(&mut self, id: usize, is_acquisition: bool) {
        if let Some(status) = self.status(id).filter(|status| status.lease_is_lost) {
            let is_repair = status.role == MemberRole::Controller;
            self.sim.tally.note(if is_repair { Happening::LeaseRepaired } else { Happening::LeaseRecovered });
        }
        if is_acquisition && self.is_targeted() {
            let fault = self.sim.random.pick(&[Fault::Kill(id), Fault::Pause(id), Fault::Isolate(id)]);
            self.schedule_fault((1, 25), fault);
        }
    }
}
