// SPDX-License-Identifier: Apache-2.0
//! The faults of a run, chosen at random within its budget (see [`super`]).

mod backup;
mod damage;
mod last_copy;
mod metadata_lag;
mod only_volume;
mod partial_store;
mod restore;
mod switches;
mod tiered;

use odradek_disk::Outage;
use odradek_metadata::PartitionImage;
use odradek_model::{BrokerId, TopicIdPartition, Voter};

pub(super) use self::restore::{Restore, copy_volume};
use super::links::BYTES_PER_SECOND;
use super::process::{Input, Process};
use super::profile::Emphasis;
use super::workload::Drain;
use super::world::{Event, Machine, World};
use crate::Happening;

/// How often the loss of the Lease waits for a moment without other faults.
const LEASE_LOSS_ATTEMPTS: u32 = 10;
/// How often the loss of power, of a folder or of a part of a log waits for such a moment.
const DATA_LOSS_ATTEMPTS: u32 = 20;
/// After a data loss that partitions are to survive nothing else breaks for this time: a session, and the way back
/// into the ISR. A fault before would take away the replicas on which the partitions still rely.
const QUIET_MS: u64 = 8_000;

/// Shortest and longest absence of a broker: enough for the passes that remove a record, and then its tombstone or marker.
const ABSENCE_MS: (u64, u64) = (4_000, 12_000);
/// How often an absence waits for an open transaction.
const ABSENCE_ATTEMPTS: u32 = 100;
/// Shortest and longest time between two absences, in which expired tombstones and markers can go.
const PRESENCE_MS: (u64, u64) = (1_000, 5_000);

/// How far a machine's clock is ahead or behind at most: less than `message.timestamp.after.max.ms` (1 hour), so that
/// leaders accept the timestamps of producers.
const CLOCK_OFFSET_MS: u64 = 1_800_000;
/// Chance per mille that a fault is a clock step.
const CLOCK_STEPS: u64 = 50;
/// Chance per mille that a loss of power hits all machines.
const TOTAL_POWER_LOSSES: u64 = 80;
/// A loss of power costs some or all of the writes that are not fsynced.
const POWER_LOSSES: &[Outage] = &[Outage::PowerLoss, Outage::PowerLossOfAllUnsynced];

/// The numbers are the attempts that are left to find a moment without other faults.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// A fault chosen at random, and later the next.
    Random,
    Start(usize),
    /// Ends a clean shutdown that takes too long: kills the process of that incarnation.
    Kill(usize, u64),
    /// Kills the process of that incarnation, which has just found a damaged log and has not reported it yet.
    KillBeforeReport(usize, u64),
    /// The disk is not full any more.
    FreeDisk(usize),
    LoseLease(u32),
    Join(usize),
    /// Restarts the broker and, one after another, those after it.
    RollingRestart(usize),
    LosePower(usize, u32),
    LosePowerWithOnlyCopy,
    LoseFolder(usize, u32),
    DamageLog(usize, u32),
    /// Damages a batch of jobs on its running leader, and later the next one.
    DamageJobs,
    /// A broker applies no metadata while a setting changes, and later the next one.
    StallMetadata,
    /// Copies the volume of a broker, for [`Self::Restore`].
    Snapshot,
    /// The next step of the restore of that copy.
    Restore(u32),
    /// The next step of the removal of a broker.
    Leave(usize),
    /// A broker stays away for longer than `delete.retention.ms`, and later the next one.
    Absence(usize, u32),
    /// All links become slow, and stay so after the faults.
    SlowDownForGood,
    /// Lets the logs of a partition diverge. The number counts the turns.
    AlternateReplicas(usize),
    /// An outage of the object store, and later the next one.
    BreakStore,
    /// The same, but all requests fail, and for this number of milliseconds.
    BreakStoreFor(u64),
    RepairStore,
    /// Switches tiered storage on or off.
    SwitchTiering,
    /// Kills a broker whose replica would need a backfill, and then moves that replica.
    AbandonReplica(usize),
    MoveAwayFrom(usize),
    /// All machines lose power, and with it all writes that are not fsynced.
    LoseUnsyncedWrites,
    /// A fault of a broker during or after the restore of a backup.
    Interrupt,
    /// A broker loses its volume during the restore of the cluster.
    LoseRestoredVolume,
}

impl World {
    /// Schedules the faults of a run, which begin now.
    pub(super) fn begin_faults(&mut self) {
        let duration_ms = self.profile.faults_ms;
        self.sim.faults_end = self.sim.now + duration_ms;
        self.schedule_fault(self.profile.pause_ms, Fault::Random);
        if self.profile.absences {
            self.schedule_absence(0);
        }
        if self.profile.stalls_metadata {
            self.schedule_fault((500, duration_ms / 2), Fault::StallMetadata);
        }
        if self.profile.queue.is_some_and(|queue| queue.damages_jobs) {
            self.schedule_fault((500, duration_ms / 2), Fault::DamageJobs);
        }
        self.begin_tiered_faults();
        if self.diverging_topic().is_some() {
            self.schedule_fault((500, duration_ms / 2), Fault::AlternateReplicas(0));
        }
        if self.profile.restores {
            self.plan_snapshot();
        }
        if self.profile.emphasis == Emphasis::Links {
            self.schedule_fault((duration_ms / 2, duration_ms * 3 / 4), Fault::SlowDownForGood);
        }
        if self.profile.leaving {
            self.schedule_fault((500, duration_ms / 3), Fault::Leave(self.profile.brokers - 1));
        }
        for id in self.profile.brokers..self.machines.len() {
            self.schedule_fault((500, duration_ms), Fault::Join(id));
        }
    }

    /// Ends what does not end by itself: everything works again, and every broker is started.
    pub(super) fn end_faults(&mut self) {
        self.sim.trace(|| "no more faults".to_owned());
        self.end_tiered_faults();
        for id in 0..self.machines.len() {
            self.machines[id].disk.crash_at(None);
            self.free_disk(id);
            self.machines[id].has_joined = !self.machines[id].has_left;
            self.start(id);
            self.step_clock(id, 0);
        }
    }

    fn schedule_fault(&mut self, (soonest_ms, latest_ms): (u64, u64), fault: Fault) {
        let after = self.sim.random.between(soonest_ms, latest_ms);
        self.sim.schedule(after, Event::Fault(fault));
    }

    pub(super) fn apply_fault(&mut self, fault: Fault) {
        if self.backup.has_had_disaster && !fault.continues_after_disaster() {
            return;
        }
        let is_repair = matches!(fault, Fault::Start(_) | Fault::FreeDisk(_) | Fault::Join(_) | Fault::Leave(_));
        if self.sim.is_healed() && !matches!(fault, Fault::Start(_)) {
            return;
        }
        let is_part_of_data_loss = matches!(fault, Fault::Restore(_) | Fault::KillBeforeReport(..));
        let spares_replicas =
            matches!(fault, Fault::BreakStore | Fault::BreakStoreFor(_) | Fault::RepairStore | Fault::SwitchTiering);
        if self.sim.now < self.quiet_until && !is_repair && !is_part_of_data_loss && !spares_replicas {
            self.sim.schedule(self.quiet_until - self.sim.now, Event::Fault(fault));
            return;
        }
        match fault {
            Fault::Random => {
                self.schedule_fault(self.profile.pause_ms, Fault::Random);
                self.apply_random_fault();
            }
            Fault::Start(id) => {
                self.restarting.remove(&id);
                self.start(id);
            }
            Fault::Kill(id, incarnation) | Fault::KillBeforeReport(id, incarnation) => {
                if self.sim.process(id).incarnation == incarnation && self.sim.is_running(id) {
                    self.kill_for_a_while(id, Outage::ProcessDeath);
                }
            }
            Fault::FreeDisk(id) => self.free_disk(id),
            Fault::LoseLease(attempts) => self.lose_lease(attempts),
            Fault::Join(id) => {
                self.sim.trace(|| format!("{id} joins"));
                self.sim.tally.note(Happening::BrokerJoined);
                self.machines[id].has_joined = true;
                self.start(id);
            }
            Fault::RollingRestart(id) => {
                self.stop(id);
                if id + 1 < self.profile.brokers {
                    self.schedule_fault((1_000, 6_000), Fault::RollingRestart(id + 1));
                }
            }
            Fault::LosePower(id, attempts) => self.lose_power(id, attempts),
            Fault::LosePowerWithOnlyCopy => self.lose_power_with_only_copy(),
            Fault::LoseFolder(id, attempts) => self.lose_folder(id, attempts),
            Fault::DamageLog(id, attempts) => self.damage_log(id, attempts),
            Fault::AlternateReplicas(turn) => self.alternate_replicas(turn),
            Fault::DamageJobs => self.damage_jobs(),
            Fault::StallMetadata => self.stall_metadata(),
            Fault::BreakStore => self.break_store(),
            Fault::BreakStoreFor(outage_ms) => self.break_store_for(outage_ms),
            Fault::RepairStore => self.repair_store(),
            Fault::SwitchTiering => self.switch_tiering(),
            Fault::AbandonReplica(id) => self.abandon_replica(id),
            Fault::MoveAwayFrom(id) => self.replace_replica(Some(id)),
            Fault::LoseUnsyncedWrites => self.lose_unsynced_writes(),
            Fault::Interrupt => self.interrupt(),
            Fault::LoseRestoredVolume => self.lose_restored_volume(),
            Fault::Snapshot => self.take_snapshot(),
            Fault::Restore(attempts) => self.continue_restore(attempts),
            Fault::Leave(id) => self.leave(id),
            Fault::Absence(id, attempts) => self.begin_absence(id, attempts),
            Fault::SlowDownForGood => self.sim.slow_down_all(BYTES_PER_SECOND, u64::MAX),
        }
    }

    fn apply_random_fault(&mut self) {
        if self.profile.emphasis == Emphasis::Faultless {
            if self.profile.stalls {
                self.stall_partition();
            } else if self.profile.only_planned_changes {
                self.stop_as_planned();
            }
            return;
        }
        self.note_fault_after_damage();
        let members = self.members().count();
        let mut id = self.sim.random.between(0, members as u64 - 1) as usize;
        if self.sim.random.per_mille(250)
            && let Some(controller) = self.controller()
        {
            id = controller;
        }
        if self.profile.slow_flushes && self.sim.random.per_mille(300) {
            return self.lose_all_power(POWER_LOSSES);
        }
        let emphasis = self.profile.emphasis;
        if self.sim.random.per_mille(if emphasis == Emphasis::Links { 400 } else { 15 }) {
            self.sim.degrade_links(id, BYTES_PER_SECOND);
            return;
        }
        let choice = match emphasis {
            _ if self.sim.random.per_mille(400) => self.sim.random.between(0, 99),
            Emphasis::Restarts => self.sim.random.between(0, 44),
            Emphasis::Elections => self.sim.random.between(0, 30),
            Emphasis::Stale => self.sim.random.pick(&[0, 0, 20, 45, 90, 90, 90]),
            Emphasis::Network | Emphasis::Links => self.sim.random.between(45, 74),
            Emphasis::Disks | Emphasis::Beyond => self.sim.random.between(75, 99),
            Emphasis::Faultless | Emphasis::Calm | Emphasis::Churn | Emphasis::Coordinators | Emphasis::Absences => {
                self.sim.random.between(0, 99)
            }
        };
        let data_loss = if matches!(emphasis, Emphasis::Disks | Emphasis::Beyond) { 80 } else { 15 };
        if self.sim.random.per_mille(data_loss) {
            self.lose_folder(id, DATA_LOSS_ATTEMPTS);
            return;
        }
        if self.sim.random.per_mille(data_loss) {
            self.damage_log(id, DATA_LOSS_ATTEMPTS);
            return;
        }
        if self.sim.random.per_mille(CLOCK_STEPS) {
            self.step_clock_at_random(id);
            return;
        }
        let is_responsive = self.sim.is_responsive(id);
        match choice {
            0..20 => {
                if self.sim.is_running(id) {
                    self.sim.tally.note(Happening::ProcessKilled);
                }
                self.kill_for_a_while(id, Outage::ProcessDeath);
            }
            20..30 => self.sim.pause(id, (10, 10_000)),
            30..42 => self.stop(id),
            42..45 => {
                self.sim.tally.note(Happening::RollingRestart);
                self.schedule_fault((0, 100), Fault::RollingRestart(0));
            }
            45..62 => self.sim.partition_network(id, self.clients.len()),
            62..68 => self.sim.disturb_api_server(id),
            68..75 => self.lose_lease(LEASE_LOSS_ATTEMPTS),
            75..85 if is_responsive => {
                let call = self.sim.random.between(0, 40);
                self.machines[id].disk.crash_at(Some(call));
            }
            85..90 if is_responsive => {
                self.sim.trace(|| format!("the disk of {id} is full"));
                self.sim.tally.note(Happening::DiskFull);
                let machine = &mut self.machines[id];
                (machine.is_full, machine.was_full) = (true, true);
                machine.disk.set_capacity(Some(0));
                self.schedule_fault((50, 6_000 / self.sim.fault_divisor), Fault::FreeDisk(id));
            }
            90..100 if self.sim.random.per_mille(TOTAL_POWER_LOSSES) => self.lose_all_power(POWER_LOSSES),
            90..100 => {
                let waits = emphasis != Emphasis::Beyond && self.sim.random.per_mille(600);
                self.lose_power(id, if waits { DATA_LOSS_ATTEMPTS } else { 0 });
            }
            _ => {}
        }
    }

    pub(super) fn step_clock_at_random(&mut self, id: usize) {
        // A recovery point is a time on the controller's clock, which the checker compares with the times of acknowledgements.
        if self.profile.backup.is_some() {
            return;
        }
        self.sim.tally.note(Happening::ClockStepped);
        let largest_ms = self.profile.queue.map_or(CLOCK_OFFSET_MS, |queue| queue.clock_offset_ms);
        let offset_ms = self.sim.random.between(0, 2 * largest_ms) as i64 - largest_ms as i64;
        self.step_clock(id, offset_ms);
    }

    // === processes ===

    /// Kills one replica of the topic's first partition until the next turn, in which it kills another one. Two replicas thus
    /// never run together, and each unclean election returns to a log with other records.
    fn alternate_replicas(&mut self, turn: usize) {
        let Some(topic) = self.diverging_topic().and_then(|name| self.newest_image.topic(name)) else { return };
        let replicas = &topic.partitions[0].replicas;
        let (id, away_ms) = (replicas[turn % replicas.len()].0 as usize, self.sim.random.between(1_500, 5_000));
        self.note_fault_after_damage();
        self.kill(id, Outage::ProcessDeath);
        self.restarting.insert(id);
        self.sim.schedule(away_ms, Event::Fault(Fault::AlternateReplicas(turn + 1)));
        self.sim.schedule(away_ms, Event::Fault(Fault::Start(id)));
    }

    fn kill_for_a_while(&mut self, id: usize, outage: Outage) {
        self.kill(id, outage);
        self.restart_later(id);
    }

    fn schedule_absence(&mut self, after_ms: u64) {
        let id = self.sim.random.between(0, self.profile.brokers as u64 - 1) as usize;
        let fault = Fault::Absence(id, ABSENCE_ATTEMPTS);
        self.schedule_fault((after_ms + PRESENCE_MS.0, after_ms + PRESENCE_MS.1), fault);
    }

    /// Kills a broker or cuts it off from the others, or replaces its folder so that it has to copy all logs. With
    /// attempts left it waits until the broker has an open transaction, so that it misses a marker.
    fn begin_absence(&mut self, id: usize, attempts: u32) {
        if attempts > 0 && !self.machines[id].process.as_ref().is_some_and(Process::has_open_transaction) {
            return self.schedule_fault((10, 30), Fault::Absence(id, attempts - 1));
        }
        let away_ms = self.sim.random.between(ABSENCE_MS.0, ABSENCE_MS.1);
        self.schedule_absence(away_ms);
        match self.sim.random.between(0, 5) {
            0 => return self.lose_folder(id, DATA_LOSS_ATTEMPTS),
            1 => self.sim.isolate(id, (away_ms, away_ms)),
            _ => {
                self.kill(id, Outage::ProcessDeath);
                self.restarting.insert(id);
                self.schedule_fault((away_ms, away_ms), Fault::Start(id));
            }
        }
        self.sim.tally.note(Happening::BrokerAbsent);
    }

    pub(super) fn restart_later(&mut self, id: usize) {
        let is_healed = self.sim.is_healed();
        let stays_stopped = self.machines[id].is_leaving && self.administrator().drain() >= Some(Drain::Drained);
        if (is_healed || !stays_stopped) && self.restarting.insert(id) {
            let is_long = !is_healed && self.sim.random.per_mille(200);
            let latest_ms = if is_long { 15_000 } else { 1_500 };
            self.schedule_fault((20, latest_ms / self.sim.fault_divisor), Fault::Start(id));
        }
    }

    fn stop(&mut self, id: usize) {
        if self.sim.is_responsive(id) {
            self.sim.trace(|| format!("stop {id}"));
            let process = self.sim.process(id);
            self.sim.schedule_input(0, process, Input::Stop);
            self.schedule_fault((3_000, 20_000), Fault::Kill(id, process.incarnation));
        }
    }

    /// Stops a broker if the cluster can do without it, as the operator does, and gives it all the time it needs.
    fn stop_as_planned(&mut self) {
        let mut partitions = self.newest_image.topics().flat_map(|topic| &topic.partitions);
        let is_whole = partitions.all(|partition| partition.isr.len() >= self.profile.replicas);
        if is_whole && self.check_brokers().is_ok() {
            let id = self.sim.random.between(0, self.profile.brokers as u64 - 1) as usize;
            self.sim.trace(|| format!("stop {id}"));
            self.sim.schedule_input(0, self.sim.process(id), Input::Stop);
        }
    }

    /// A broker that leaves is stopped once it has no replicas, and gone once it is unregistered.
    fn leave(&mut self, id: usize) {
        self.machines[id].is_leaving = true;
        let has_replicas = self.newest_image.partitions_on(BrokerId(id as i32)).next().is_some();
        self.administrator().begin_drain(id as i32);
        match self.administrator().drain() {
            Some(Drain::Drained) if has_replicas => self.administrator().resume_drain(),
            Some(Drain::Drained) if self.sim.is_running(id) => self.stop(id),
            Some(Drain::Drained) if !self.restarting.contains(&id) => self.administrator().broker_stopped(),
            Some(Drain::Unregistered) => {
                self.sim.trace(|| format!("{id} has left"));
                self.sim.tally.note(Happening::BrokerLeft);
                let machine = &mut self.machines[id];
                (machine.has_left, machine.has_joined) = (true, false);
                return;
            }
            _ => {}
        }
        self.schedule_fault((200, 400), Fault::Leave(id));
    }

    fn free_disk(&mut self, id: usize) {
        self.machines[id].is_full = false;
        self.machines[id].disk.set_capacity(None);
    }

    // === data and Lease ===

    /// With attempts left it waits for a moment in which each partition has another complete replica. Without, it
    /// happens at once.
    fn lose_power(&mut self, id: usize, attempts: u32) {
        if self.has_had_time_to_fsync_only_copies(id) && self.survives_loss_of_unsynced_data(id) {
            self.sim.tally.note(Happening::PowerLoss);
            self.sim.tally.add(Happening::OnlyCopyLostPower, self.has_only_copy_after_switch(id).into());
            self.begin_quiet_time(id);
        } else if attempts == 0 {
            self.sim.tally.note(Happening::PowerLossBeyondBudget);
            self.may_lose_records.extend(self.partitions_on(id, |_| true));
        } else {
            if attempts > 1 {
                self.schedule_fault((50, 800), Fault::LosePower(id, attempts - 1));
            }
            return;
        }
        self.may_lose_records.extend(self.partitions_on(id, is_sole_replica));
        let outage = self.sim.random.pick(POWER_LOSSES);
        self.kill_for_a_while(id, outage);
    }

    /// Cuts the power of a machine as the next event, unless another fault is in progress or a partition depends on the machine.
    pub(super) fn lose_power_within_budget(&mut self, id: usize) {
        if self.sim.now >= self.quiet_until {
            self.sim.schedule(0, Event::Fault(Fault::LosePower(id, 1)));
        }
    }

    /// All machines lose power at once, and boot one after another.
    fn lose_all_power(&mut self, outages: &[Outage]) {
        self.sim.tally.note(Happening::TotalPowerLoss);
        for id in self.members().map(|(id, _)| id).collect::<Vec<_>>() {
            self.may_lose_records.extend(self.partitions_on(id, |_| true));
            let outage = self.sim.random.pick(outages);
            self.kill_for_a_while(id, outage);
        }
    }

    /// A folder is lost only while another voter has the same metadata, and while no broker may need the answers of
    /// all voters, as the repair of a lost Lease does.
    fn metadata_survives_loss_of(&self, id: usize) -> bool {
        let lost = self.machines[id].voter;
        let has_other = |voters: &[Voter]| voters.len() > 1 || !voters.contains(&lost);
        !self.sim.lease.is_lost()
            && self.has_settled_voters()
            && self.sim.lease.object().is_some_and(|lease| has_other(&lease.voters))
    }

    fn lose_folder(&mut self, id: usize, attempts: u32) {
        let has_metadata = self.metadata_survives_loss_of(id);
        if has_metadata && self.survives_data_loss(id) {
            self.sim.tally.note(Happening::FolderLost);
            self.begin_quiet_time(id);
            self.may_stay_leaderless.extend(self.partitions_on(id, is_sole_replica));
            self.may_stay_leaderless.extend(self.partitions_shrinking_to(id));
        } else if has_metadata && self.profile.emphasis == Emphasis::Beyond {
            self.sim.tally.note(Happening::FolderLostBeyondBudget);
            self.may_stay_leaderless.extend(self.partitions_on(id, |_| true));
        } else {
            if attempts > 1 {
                self.schedule_fault((50, 800), Fault::LoseFolder(id, attempts - 1));
            }
            return;
        }
        self.replace_machine(id);
        self.restart_later(id);
    }

    fn lose_lease(&mut self, attempts: u32) {
        if !self.is_quiet() || !self.has_settled_voters() {
            if attempts > 0 {
                self.schedule_fault((50, 1_000), Fault::LoseLease(attempts - 1));
            }
        } else if self.sim.random.per_mille(250) {
            self.sim.overwrite_holder();
        } else {
            // Some of the earlier voters may be permanently lost: then only an administrator could help.
            let keeps_voters = self.sim.has_lost_folders() || self.machines.iter().any(|machine| machine.has_left);
            self.sim.lose_lease(keeps_voters);
        }
    }

    // === the budget ===

    /// The brokers that belong to the cluster.
    pub(super) fn members(&self) -> impl Iterator<Item = (usize, &Machine)> + Clone {
        self.machines.iter().enumerate().filter(|(_, machine)| machine.has_joined)
    }

    /// The active controller of the highest epoch.
    pub(super) fn controller(&self) -> Option<usize> {
        let processes = self.members().filter_map(|(id, machine)| Some((id, machine.process.as_ref()?)));
        let controllers = processes.filter(|(_, process)| process.is_controller());
        controllers.max_by_key(|(_, process)| process.member().controller.epoch).map(|(id, _)| id)
    }

    /// Whether every broker knows the voters that the Lease names, and has no others, and each of them is there.
    fn has_settled_voters(&self) -> bool {
        let known = |(_, machine): (_, &Machine)| {
            machine.process.as_ref().is_some_and(|process| self.sim.knows_lease_voters(process.voter_sets()))
        };
        let is_there = |voter: &Voter| self.members().any(|(_, machine)| machine.voter == *voter);
        self.members().all(known) && self.sim.lease.object().is_some_and(|lease| lease.voters.iter().all(is_there))
    }

    /// Whether brokers, network and API server work.
    pub(super) fn is_quiet(&self) -> bool {
        self.sim.is_connected()
            && self.sim.now >= self.metadata_lag.stalled_until
            && self.members().all(|(id, machine)| self.sim.is_responsive(id) && !machine.is_full)
    }

    /// As [`Self::survives_loss_of_unsynced_data`], but the broker may lose any of its records.
    fn survives_data_loss(&self, id: usize) -> bool {
        self.survives_loss_of_unsynced_data(id) && !self.has_only_copy_after_switch(id)
    }

    /// Whether every partition with several replicas stays available if the broker loses records that are not
    /// fsynced: the cluster is whole, and each partition has a leader and another replica in sync that has not lost
    /// power since it registered. A partition without a leader may wait for the log of this broker.
    fn survives_loss_of_unsynced_data(&self, id: usize) -> bool {
        let (image, broker) = (&self.newest_image, BrokerId(id as i32));
        let is_safe = |other: &BrokerId| {
            let registered = image.broker(*other).map(|registered| &registered.boot_id);
            *other != broker && registered == Some(&self.machines[other.0 as usize].boot_id)
        };
        let has_another = |isr: &[BrokerId]| !isr.contains(&broker) || isr.iter().any(is_safe);
        self.is_quiet()
            && !self.has_unrepaired_log()
            // The controller's decisions about fenced brokers are committed too.
            && self.controller().and_then(|id| self.machines[id].process.as_ref()).is_some_and(|process| {
                let member = process.member();
                member.commit_end == member.position.end
            })
            // A broker that serves has registered its present process.
            && self.members().all(|(_, machine)| machine.process.as_ref().is_some_and(Process::is_serving))
            && image.brokers().filter(|broker| broker.is_active()).count() == self.members().count()
            && image
                .partitions_on(broker)
                .all(|(_, _, p)| p.replicas.len() == 1 || p.leader.is_some() && has_another(&p.isr))
    }

    /// Keeps other faults away while the cluster learns that a broker has lost data. That includes crashes that were planned before.
    fn begin_quiet_time(&mut self, id: usize) {
        self.quiet_until = self.sim.now + QUIET_MS;
        for (_, machine) in self.members().filter(|(other, _)| *other != id) {
            machine.disk.crash_at(None);
        }
    }

    /// The partitions with `min.insync.replicas=1` for which the broker has just proposed an ISR of only itself. The proposal may
    /// arrive after the loss of the broker's folder, and the controller must then assume that the broker has committed records alone.
    fn partitions_shrinking_to(&self, id: usize) -> Vec<TopicIdPartition> {
        let shrinking = self.newest_image.partitions_on(BrokerId(id as i32)).filter(|(key, _, partition)| {
            self.profile.min_in_sync == 1
                && self.oracle.proposals.may_leave_leader_alone(id, *key, partition.partition_epoch)
        });
        shrinking.map(|(key, ..)| key).collect()
    }

    /// The partitions of the broker that meet the condition.
    fn partitions_on(&self, id: usize, condition: fn(&PartitionImage) -> bool) -> Vec<TopicIdPartition> {
        let partitions = self.newest_image.partitions_on(BrokerId(id as i32));
        partitions.filter(|(_, _, partition)| condition(partition)).map(|(key, ..)| key).collect()
    }
}

/// A replica that a reassignment is adding may be removed again, so it does not count.
fn is_sole_replica(partition: &PartitionImage) -> bool {
    partition.replicas.len() - partition.adding.len() <= 1
}
