// SPDX-License-Identifier: Apache-2.0
//! Takes a snapshot of a broker's volume, and later restores the volume from it.
//!
//! Either the other brokers keep running during the restore, or they are all killed or stopped first and then restart
//! in any order.

use std::path::Path;

use odradek_disk::{Disk, OpenMode, Outage, SimulatedDisk};
use odradek_metadata::{MetadataLog, PartitionImage};
use odradek_model::{BrokerEpoch, BrokerId, LogPosition, Voter};

use super::Fault;
use crate::Happening;
use crate::cluster::folder::{DATA, METADATA};
use crate::cluster::profile::TieredWorkload;
use crate::cluster::world::{Machine, World};

/// The youngest and the oldest snapshot that is restored, apart from the wait for a suitable moment. Other faults happen in
/// between, so the broker may have restarted since.
const AGE_MS: (u64, u64) = (100, 8_000);
/// How often a restore waits for a moment in which the other replicas are complete.
const ATTEMPTS: u32 = 40;
/// The latest start after an outage of all brokers. The controller waits three times as long for their logs.
const LATEST_START_MS: u64 = 4_000;
/// How long the brokers get for a clean stop of all of them, before the remaining ones are killed.
const STOP_MS: u64 = 1_500;
const POLL_MS: u64 = 200;

/// The one restore of a run that is planned or in progress.
#[derive(Debug, Default)]
pub(in crate::cluster) enum Restore {
    #[default]
    None,
    /// The snapshot exists.
    Planned { id: usize, voter: Voter, snapshot: SimulatedDisk },
    /// All brokers are stopping.
    Stopping { id: usize, snapshot: SimulatedDisk },
    /// The volume was replaced while the broker was registered with this epoch, and the broker is not in sync again yet.
    Done { id: usize, epoch: Option<BrokerEpoch> },
}

impl World {
    /// A run with switches takes its snapshots at the switches instead.
    pub(super) fn take_snapshot(&mut self) {
        if !self.has_workload(TieredWorkload::Switches) {
            let id = self.sim.random.between(0, self.profile.brokers as u64 - 1) as usize;
            self.take_snapshot_of(id);
        }
    }

    /// Does nothing while an earlier snapshot waits for its restore, which may thus come several switches later.
    pub(super) fn take_snapshot_before_backfill(&mut self, id: usize) {
        if matches!(self.restore, Restore::None) {
            self.take_snapshot_of(id);
        }
    }

    fn take_snapshot_of(&mut self, id: usize) {
        let machine = &self.machines[id];
        // The checkers of damage do not expect a damaged log to come back.
        if machine.has_left || machine.disk.is_crashed() || self.has_any_unreported_damage(id) {
            return self.plan_snapshot();
        }
        let snapshot = copy_volume(&machine.disk, self.sim.random.number());
        self.restore = Restore::Planned { id, voter: machine.voter, snapshot };
        self.sim.trace(|| format!("a snapshot of the volume of {id}"));
        self.schedule_fault(AGE_MS, Fault::Restore(ATTEMPTS));
    }

    pub(super) fn plan_snapshot(&mut self) {
        self.restore = Restore::None;
        self.schedule_fault((200, 4_000), Fault::Snapshot);
    }

    /// Does the next step of the restore.
    pub(super) fn continue_restore(&mut self, attempts: u32) {
        match std::mem::take(&mut self.restore) {
            Restore::Planned { id, voter, .. } if attempts == 0 || voter != self.machines[id].voter => {
                self.plan_snapshot();
            }
            Restore::Planned { id, snapshot, .. } if self.sim.now >= self.quiet_until && self.may_restore(id) => {
                self.begin_quiet_time(id);
                match self.sim.random.between(0, 3) {
                    0 => self.replace_volume(id, snapshot, &[id]),
                    1 => {
                        for other in self.member_ids() {
                            self.restarting.insert(other);
                            self.stop(other);
                        }
                        self.restore = Restore::Stopping { id, snapshot };
                        self.schedule_fault((STOP_MS, STOP_MS), Fault::Restore(0));
                    }
                    _ => self.replace_volume(id, snapshot, &self.member_ids()),
                }
            }
            planned @ Restore::Planned { .. } => {
                self.restore = planned;
                self.schedule_fault((50, 2 * POLL_MS), Fault::Restore(attempts - 1));
            }
            // The brokers that stopped last may have gone on without the others, and then the volume is not replaced.
            Restore::Stopping { id, snapshot } if self.has_complete_others(id) && self.keeps_metadata(id) => {
                self.replace_volume(id, snapshot, &self.member_ids());
            }
            Restore::Stopping { .. } => {
                self.kill_and_start(&self.member_ids());
                self.plan_snapshot();
            }
            Restore::Done { id, epoch } => {
                let broker = BrokerId(id as i32);
                let has_registered = self.newest_image.broker(broker).map(|registered| registered.epoch) != epoch;
                if has_registered && self.newest_image.partitions_on(broker).all(|(.., p)| p.isr.contains(&broker)) {
                    return self.plan_snapshot();
                }
                self.restore = Restore::Done { id, epoch };
                self.quiet_until = self.quiet_until.max(self.sim.now + 2 * POLL_MS);
                self.schedule_fault((POLL_MS, POLL_MS), Fault::Restore(0));
            }
            Restore::None => {}
        }
    }

    /// Whether every partition of the broker has other replicas, all of them in sync, and nothing else is broken.
    fn may_restore(&self, id: usize) -> bool {
        let is_whole = |partition: &PartitionImage| {
            partition.replicas.len() > 1
                && partition.isr.len() == partition.replicas.len()
                && !partition.is_reassigning()
        };
        // Until the controller has waited for a replica in vain, it cannot be told from one that has the last copy.
        let has_time = self.sim.now + 2 * LATEST_START_MS < self.sim.faults_end;
        has_time
            && self.survives_data_loss(id)
            && self.members().all(|(other, _)| self.is_as_registered(BrokerId(other as i32)))
            && self.members().all(|(other, machine)| !machine.is_leaving && !self.has_any_unreported_damage(other))
            && self.newest_image.partitions_on(BrokerId(id as i32)).all(|(.., partition)| is_whole(partition))
            && self.has_settled_voters()
            && self.keeps_metadata(id)
    }

    /// Whether each partition of the broker has another replica that is known to have all committed records.
    fn has_complete_others(&self, id: usize) -> bool {
        let broker = BrokerId(id as i32);
        let has_other =
            |partition: &PartitionImage| partition.isr.iter().chain(&partition.elr).any(|other| *other != broker);
        self.newest_image.partitions_on(broker).all(|(.., partition)| has_other(partition))
    }

    /// Whether the Lease records all metadata that the broker has, and another voter has it too (coordination.md, "Older copies
    /// of a voter").
    pub(super) fn keeps_metadata(&self, id: usize) -> bool {
        let Some(lease) = self.sim.lease.object().filter(|_| !self.sim.lease.is_lost()) else { return false };
        let position = |machine: &Machine| {
            let (image, _) = MetadataLog::verify(&machine.disk, Path::new(METADATA)).ok()?;
            Some(LogPosition { epoch: image.epoch(), end: image.end_offset() })
        };
        let mut others =
            self.members().filter(|(other, machine)| *other != id && lease.voters.contains(&machine.voter));
        position(&self.machines[id]).is_some_and(|own| own <= lease.committed)
            && others.any(|(_, machine)| position(machine) >= Some(lease.committed))
    }

    fn member_ids(&self) -> Vec<usize> {
        self.members().map(|(id, _)| id).collect()
    }

    fn kill_and_start(&mut self, ids: &[usize]) {
        for id in ids {
            self.kill(*id, Outage::ProcessDeath);
            self.restarting.insert(*id);
            let latest_ms = self.sim.random.pick(&[100, LATEST_START_MS]);
            self.schedule_fault((20, latest_ms), Fault::Start(*id));
        }
    }

    /// Kills the brokers in `down`, among them the one with the snapshot, and starts them again.
    fn replace_volume(&mut self, id: usize, snapshot: SimulatedDisk, down: &[usize]) {
        self.kill_and_start(down);
        self.mount_snapshot(id, snapshot);
        self.sim.tally.note(if down.len() > 1 { Happening::VolumeRestoredInOutage } else { Happening::VolumeRestored });
        self.forget_log_starts(id);
        let epoch = self.newest_image.broker(BrokerId(id as i32)).map(|registered| registered.epoch);
        self.restore = Restore::Done { id, epoch };
        self.continue_restore(0);
    }

    /// Gives a broker that is down the older copy as its volume, sometimes on another machine.
    pub(super) fn mount_snapshot(&mut self, id: usize, snapshot: SimulatedDisk) {
        self.machines[id].disk = snapshot;
        self.machines[id].was_restored = true;
        let is_other_machine = self.sim.random.per_mille(300);
        if is_other_machine {
            self.machines[id].boot_id = self.sim.random.number().to_string();
        }
        self.sim.trace(|| format!("the volume of {id} is restored; another machine: {is_other_machine}"));
    }

    /// Whether the broker's volume was restored, and the broker is not in sync again yet.
    pub(in crate::cluster) fn is_restored(&self, broker: BrokerId) -> bool {
        matches!(self.restore, Restore::Done { id, .. } if id == broker.0 as usize)
    }

    /// Whether the broker's volume was restored since the broker registered with this epoch.
    pub(in crate::cluster) fn was_restored_since(&self, broker: BrokerId, registered: BrokerEpoch) -> bool {
        self.is_restored(broker) && matches!(self.restore, Restore::Done { epoch, .. } if epoch == Some(registered))
    }

    /// Whether the administrator waits. A reassignment could remove the complete replicas before the controller knows of the
    /// restore.
    pub(in crate::cluster) fn is_restoring(&self) -> bool {
        matches!(self.restore, Restore::Stopping { .. } | Restore::Done { .. }) && !self.sim.is_healed()
    }
}

/// Copies the data directory to a new disk with this seed.
pub(in crate::cluster) fn copy_volume(disk: &SimulatedDisk, seed: u64) -> SimulatedDisk {
    let copy = SimulatedDisk::new(seed);
    copy_dir(disk, &copy, Path::new(DATA));
    copy.sync_dir(Path::new("/")).expect("synced");
    copy
}

/// Copies a directory as the running kernel sees it, like a snapshot of a frozen file system.
fn copy_dir(from: &SimulatedDisk, to: &SimulatedDisk, dir: &Path) {
    to.create_dir_all(dir).expect("created");
    for entry in from.list(dir).expect("it exists") {
        let path = dir.join(&entry.name);
        if entry.is_dir {
            copy_dir(from, to, &path);
            continue;
        }
        let mut bytes = Vec::new();
        let file = from.open(&path, OpenMode::Read).expect("it is listed");
        file.read_append(&mut bytes, entry.len as usize, 0).expect("it can be read");
        to.set_now_ms(entry.modified_ms);
        let copy = to.open(&path, OpenMode::CreateNew).expect("created");
        copy.write_at(&bytes, 0).expect("written");
        copy.sync().expect("synced");
    }
    to.sync_dir(dir).expect("synced");
}
