// SPDX-License-Identifier: Apache-2.0
//! One run: random faults within the budget, then a time without faults in which the quorum has to recover.

use std::collections::BTreeSet;

use odradek_model::{Offset, Voter};
use odradek_quorum::quorum::{QuorumInput, QuorumStorage};

use super::Profile;
use super::slow_links::{BYTES_PER_SECOND, LARGE_BATCH};
use super::world::World;
use crate::ViolationKind;
use crate::simulation::{Event as SimulationEvent, Outcome};

/// Time for the quorum to recover: a broker's session, a Lease's duration, a back-off, and the replacement of dead
/// voters, with a margin.
const RECOVERY_MS: u64 = 60_000;
/// How often the loss of the Lease waits for a moment without other faults: so often that it happens in most runs
/// that are to have it.
const LEASE_LOSS_ATTEMPTS: u32 = 20;

#[derive(Debug)]
pub(super) enum Event {
    /// The active controller appends a record.
    Append,
    Fault(Fault),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// A fault chosen at random, and later the next.
    Random,
    Start(usize),
    /// The process is started again later.
    Kill(usize),
    Pause(usize),
    Isolate(usize),
    /// The storage of a stopped broker is replaced by an earlier copy, and the broker starts.
    Restore(usize),
    /// With the number of attempts that are left.
    LoseLease(u32),
}

/// Runs the seed's history. `has_trace` keeps it as text.
pub fn run(seed: u64, profile: &Profile, has_trace: bool) -> Outcome {
    let mut world = World::new(seed, profile, has_trace);
    if profile.large_batches {
        world.check_slow_links();
        world.sim.faults_end = world.sim.now + profile.faults_ms;
    }
    world.sim.schedule(0, Event::Append);
    world.sim.schedule(3_000, Event::Fault(Fault::Random));
    world.run_until(world.sim.faults_end);
    world.recover();
    world.sim.finish()
}

impl World {
    pub(super) fn run_until(&mut self, time: u64) {
        while let Some(event) = self.sim.next_event(time) {
            match event {
                SimulationEvent::Input(id, input) => self.handle_input(id, input),
                SimulationEvent::LeaseWritten { broker, is_acquisition } => {
                    self.handle_lease_write(broker, is_acquisition);
                }
                // Faults end with their time, and so does this.
                SimulationEvent::Own(_) if self.sim.is_healed() => {}
                SimulationEvent::Own(Event::Append) => {
                    let is_large = self.profile.large_batches && self.sim.random.per_mille(10);
                    for id in 0..self.profile.brokers {
                        self.append(id, if is_large { LARGE_BATCH } else { 1 });
                    }
                    let after = self.sim.random.between(20, 300);
                    self.sim.schedule(after, Event::Append);
                }
                SimulationEvent::Own(Event::Fault(fault)) => self.apply_fault(fault),
            }
        }
    }

    // === faults ===

    /// Whether a fault is to hit a broker where it hurts most.
    pub(super) fn is_targeted(&mut self) -> bool {
        !self.sim.is_healed() && self.sim.random.per_mille(self.profile.targeted)
    }

    pub(super) fn schedule_fault(&mut self, (soonest_ms, latest_ms): (u64, u64), fault: Fault) {
        let after = self.sim.random.between(soonest_ms, latest_ms);
        self.sim.schedule(after, Event::Fault(fault));
    }

    fn apply_fault(&mut self, fault: Fault) {
        match fault {
            Fault::Random => {
                self.schedule_fault(self.profile.pause_ms, Fault::Random);
                self.apply_random_fault();
            }
            Fault::Start(id) => self.start(id),
            Fault::Kill(id) => {
                self.kill(id);
                self.schedule_fault((20, 2_500), Fault::Start(id));
            }
            Fault::Pause(id) => self.sim.pause(id, (500, 9_000)),
            Fault::Isolate(id) => self.sim.isolate(id, (500, 10_000)),
            Fault::Restore(id) => {
                self.restore_within_budget(id);
                self.start(id);
            }
            Fault::LoseLease(attempts) => self.lose_lease(attempts),
        }
    }

    fn apply_random_fault(&mut self) {
        let brokers = self.profile.brokers;
        let mut id = self.sim.random.between(0, brokers as u64 - 1) as usize;
        if self.sim.random.per_mille(300)
            && let Some(holder) = self.sim.lease.object().and_then(|lease| lease.holder.as_ref())
        {
            id = (holder.broker_id.0 as usize).min(brokers - 1);
        }
        if self.profile.loses_folders && self.sim.random.per_mille(70) {
            self.lose_folder_within_budget(id);
            return;
        }
        if self.profile.loses_lease && self.sim.random.per_mille(150) {
            self.lose_lease(LEASE_LOSS_ATTEMPTS);
            return;
        }
        if self.profile.restores_storage && self.sim.random.per_mille(250) {
            self.stop_for_restore(id);
            return;
        }
        if self.profile.overwrites_lease && self.sim.random.per_mille(100) {
            self.sim.overwrite_holder();
            return;
        }
        if self.profile.cordons && self.sim.random.per_mille(150) {
            self.change_cordon(id);
            return;
        }
        if self.sim.random.per_mille(if self.profile.large_batches { 150 } else { 15 }) {
            self.sim.degrade_links(id, BYTES_PER_SECOND);
            return;
        }
        match self.sim.random.between(0, 92) {
            0..25 => {
                self.kill(id);
                let is_long = self.sim.random.per_mille(300);
                self.schedule_fault((20, if is_long { 25_000 } else { 2_000 }), Fault::Start(id));
            }
            25..35 => self.sim.pause(id, (10, 12_000)),
            35..55 => self.sim.partition_network(id, 0),
            55..76 => self.sim.disturb_api_server(id),
            76..84 => {
                self.request_stop(id);
                self.schedule_fault((10, 3_000), Fault::Kill(id));
            }
            84..89 => self.write_snapshot(id),
            _ => self.crash_soon(id),
        }
    }

    /// All voter sets that a disk or the Lease names.
    fn voter_sets_in_use(&self) -> Vec<BTreeSet<Voter>> {
        let stored = (0..self.profile.brokers).map(|id| self.voter_sets(id));
        let stored = stored.flat_map(|sets| sets.newest.into_iter().chain(sets.pending)).map(|set| set.voters);
        stored.chain(self.sim.lease.object().map(|lease| lease.voters.iter().copied().collect())).collect()
    }

    /// The budget: no other voter's folder is lost or being rebuilt, and another voter has the same records. A rebuild also
    /// needs the Lease.
    fn lose_folder_within_budget(&mut self, id: usize) {
        let folders = self.folders();
        let is_safe = |set: &BTreeSet<Voter>| {
            set.iter().all(|voter| folders.contains(voter)) && (set.len() > 1 || !set.contains(&folders[id]))
        };
        let is_rebuilding = |other| other != id && self.read_storage(other, QuorumStorage::is_rebuilding);
        let has_others = self.profile.brokers > 1 && !(0..self.profile.brokers).any(is_rebuilding);
        let has_voters = self.sim.lease.object().is_some_and(|lease| !lease.voters.is_empty());
        if self.sim.lease.object().is_some() && has_others && self.voter_sets_in_use().iter().all(is_safe) {
            if has_voters && !self.profile.loses_lease && self.sim.random.per_mille(500) {
                self.damage_storage(id);
            } else {
                self.lose_folder(id);
            }
            self.schedule_fault((50, 5_000), Fault::Start(id));
        }
    }

    /// Stops the broker for a restore, and half of the time all others too. Those have their copies for later restores.
    fn stop_for_restore(&mut self, id: usize) {
        let stops_all = self.sim.random.per_mille(500);
        self.kill(id);
        self.schedule_fault((20, 2_500), Fault::Restore(id));
        for other in (0..self.profile.brokers).filter(|other| *other != id) {
            self.back_up(other);
            if stops_all {
                self.kill(other);
                self.schedule_fault((20, 10_000), Fault::Start(other));
            }
        }
    }

    /// The budget (coordination.md, "Older copies of a voter"): the Lease records all that the broker has acknowledged,
    /// another broker has these records, and no running broker is in an epoch below the promise that is forgotten.
    fn restore_within_budget(&mut self, id: usize) {
        let Some(recorded) = self.sim.lease.object().map(|lease| lease.committed) else { return };
        let position = |id| self.read_storage(id, QuorumStorage::position);
        let promised = self.read_storage(id, |storage| storage.promised().epoch);
        let mut others = (0..self.profile.brokers).filter(|other| *other != id);
        let is_safe = !self.sim.is_running(id)
            && position(id) <= recorded
            && others.clone().any(|other| position(other) >= recorded)
            && others.all(|other| self.status(other).is_none_or(|status| status.controller.epoch >= promised));
        if is_safe {
            self.restore(id);
        }
    }

    /// The budget: every broker knows the voters that the Lease names, and nothing else is broken.
    fn lose_lease(&mut self, attempts: u32) {
        let mut brokers = 0..self.profile.brokers;
        let is_quiet = self.sim.is_connected() && brokers.clone().all(|id| self.sim.is_responsive(id));
        if !is_quiet || !brokers.all(|id| self.sim.knows_lease_voters(&self.voter_sets(id))) {
            if attempts > 0 {
                self.schedule_fault((20, 500), Fault::LoseLease(attempts - 1));
            }
            return;
        }
        self.sim.lose_lease(false);
        // Half of the time brokers without a controller have to repair it.
        if self.sim.random.per_mille(500) {
            for id in 0..self.profile.brokers {
                if self.sim.random.per_mille(600) {
                    self.kill(id);
                    self.schedule_fault((20, 10_000), Fault::Start(id));
                }
            }
        }
    }

    // === recovery ===

    /// Waits until a controller has committed a new record, every broker knows that, and no cordoned broker is a voter.
    fn recover(&mut self) {
        self.sim.trace(|| "no more faults".to_owned());
        for id in 0..self.profile.brokers {
            if self.is_stopping(id) || self.sim.random.per_mille(100) {
                self.kill(id);
            }
        }
        let folders = self.folders();
        let mut lost: BTreeSet<Voter> = self.voter_sets_in_use().into_iter().flatten().collect();
        lost.retain(|voter| !folders.contains(voter));
        let mut new_end: Option<Offset> = None;
        for waited in (0..=RECOVERY_MS).step_by(100) {
            for id in 0..self.profile.brokers {
                self.start(id);
                new_end = new_end.or_else(|| self.append(id, 1));
            }
            self.run_until(self.sim.faults_end + waited + 100);
            let has_reached = |end| {
                (0..self.profile.brokers).all(|id| self.status(id).is_some_and(|status| status.commit_end >= end))
            };
            if self.sim.violation.is_some() || new_end.is_some_and(has_reached) && self.cordoned_voter().is_none() {
                return;
            }
            if waited > 0 && waited.is_multiple_of(10_000) {
                // The record may have been lost with its controller.
                new_end = None;
                // An administrator excludes lost voters if the recovery of the Lease waits for them.
                for id in 0..self.profile.brokers {
                    if !lost.is_empty() && self.status(id).is_some_and(|status| status.lease_is_lost) {
                        let input = QuorumInput::ExcludeVoters(lost.clone());
                        self.sim.schedule_input(0, self.sim.process(id), input);
                    }
                }
            }
        }
        let states: Vec<_> = (0..self.profile.brokers).map(|id| self.status(id)).collect();
        let lease = self.sim.lease.object().cloned();
        self.sim.violate(
            ViolationKind::ClusterUnavailable,
            format!("no recovery within {RECOVERY_MS} ms: {states:#?}, {lease:?}"),
        );
    }
}
