// SPDX-License-Identifier: Apache-2.0
//! The faults during a restore and in a restored cluster. Only the loss of a volume has a budget, and no log is damaged.

use odradek_disk::Outage;
use odradek_metadata::{Image, RestoreStage};
use odradek_model::{BackupPhase, OFFSETS_TOPIC};
use odradek_objects::StoreErrorKind;

use super::{Fault, POWER_LOSSES};
use crate::Happening;
use crate::cluster::world::World;

impl Fault {
    /// Whether the fault still happens after the cluster or a topic was lost.
    pub(super) fn continues_after_disaster(self) -> bool {
        matches!(
            self,
            Self::Start(_) | Self::BreakStore | Self::RepairStore | Self::Interrupt | Self::LoseRestoredVolume
        )
    }
}

fn count_downloads(image: &Image) -> usize {
    let states = image.topics().flat_map(|topic| topic.bucket_states());
    states.filter(|(_, state)| state.phase == BackupPhase::Restoring).count()
}

impl World {
    /// Begins a period in which the store, the network and the API server are unreliable.
    pub(in crate::cluster) fn resume_faults(&mut self, duration_ms: u64) {
        let Some(tiered) = self.profile.tiered else { return };
        (self.sim.faults_end, self.quiet_until) = (self.sim.now + duration_ms, 0);
        self.tiered.bucket.set_faults(tiered.store_faults());
        self.schedule_fault((0, 3_000), Fault::BreakStore);
    }

    pub(in crate::cluster) fn end_faults_now(&mut self) {
        self.sim.faults_end = self.sim.now;
        self.end_faults();
    }

    /// Schedules a fault of a broker within this time, with the chance that the profile specifies.
    pub(in crate::cluster) fn plan_interruption(&mut self, within_ms: u64) {
        if self.sim.random.per_mille(self.profile.backup.map_or(0, |backup| backup.interruptions)) {
            self.schedule_fault((0, within_ms), Fault::Interrupt);
        }
    }

    pub(super) fn interrupt(&mut self) {
        let any = self.sim.random.between(0, self.machines.len() as u64 - 1) as usize;
        let id = self.controller().filter(|_| self.sim.random.per_mille(400)).unwrap_or(any);
        match self.backup.stage {
            Some(RestoreStage::Copying) => self.sim.tally.note(Happening::FaultWhileCopying),
            Some(RestoreStage::Loading) => self.sim.tally.note(Happening::FaultWhileLoading),
            Some(RestoreStage::Downloading) => self.sim.tally.note(Happening::FaultWhileDownloading),
            Some(RestoreStage::Done | RestoreStage::Failed) | None => {}
        }
        match self.sim.random.between(0, 10) {
            0..3 => self.kill_for_a_while(id, Outage::ProcessDeath),
            3..5 => {
                let outage = self.sim.random.pick(POWER_LOSSES);
                self.kill_for_a_while(id, outage);
            }
            5..7 => {
                let call = self.sim.random.between(0, 40);
                self.machines[id].disk.crash_at(Some(call));
            }
            7 => self.lose_all_power(POWER_LOSSES),
            8 => self.stop(id),
            9 => self.sim.pause(id, (10, 6_000)),
            _ => self.sim.isolate(id, (50, 6_000)),
        }
        // The second attempt of a stage may be interrupted too.
        if self.sim.random.per_mille(400) {
            self.plan_interruption(1_500);
        }
    }

    /// Keeps the preferred leader of a restored partition from reading the store for a while, if the profile says so.
    pub(in crate::cluster) fn delay_download(&mut self) {
        if self.sim.is_healed() || !self.profile.backup.is_some_and(|backup| backup.delays_download) {
            return;
        }
        let topics = self.newest_image.topics().filter(|topic| topic.name.as_str() != OFFSETS_TOPIC);
        let leaders: Vec<usize> = topics
            .flat_map(|topic| topic.bucket_states().zip(&topic.partitions))
            .filter(|((_, state), partition)| state.phase == BackupPhase::Restoring && partition.replicas.len() > 1)
            .map(|(_, partition)| partition.replicas[0].0 as usize)
            .collect();
        if leaders.is_empty() {
            return;
        }
        let id = self.sim.random.pick(&leaders);
        self.sim.trace(|| format!("store: the reads of {id} fail"));
        self.machines[id].store.reads.set_client_outage(Some(StoreErrorKind::Unavailable));
        self.schedule_fault((1_000, 2_500), Fault::RepairStore);
    }

    /// Sometimes loses a volume at the moment when downloads begin or end. The offsets have yet to be lowered then.
    pub(in crate::cluster) fn plan_volume_loss(&mut self, before: &Image) {
        if !self.newest_image.is_restoring() || !self.profile.backup.is_some_and(|backup| backup.loses_volume) {
            return;
        }
        let (earlier, downloads) = (count_downloads(before), count_downloads(&self.newest_image));
        self.sim.tally.add(Happening::DownloadRepeated, (before.awaits_downloads() && downloads > earlier).into());
        let chance = if downloads < earlier { 600 } else { 200 };
        if downloads != earlier && self.sim.now >= self.quiet_until && self.sim.random.per_mille(chance) {
            self.schedule_fault((0, 0), Fault::LoseRestoredVolume);
        }
    }

    /// Only a running restore refills a partition. The lowering of offsets waits for all replicas of `__consumer_offsets`, so if
    /// each broker holds one, the restore cannot end before the controller knows of the loss.
    pub(super) fn lose_restored_volume(&mut self) {
        let brokers = self.machines.len();
        let id = self.sim.random.between(0, brokers as u64 - 1) as usize;
        let offsets = self.newest_image.topic(OFFSETS_TOPIC);
        let awaits_all_brokers = offsets.is_some_and(|topic| topic.partitions[0].replicas.len() == brokers);
        if !self.newest_image.is_restoring() || !awaits_all_brokers || !self.metadata_survives_loss_of(id) {
            return;
        }
        self.sim.tally.note(Happening::VolumeLostDuringRestore);
        self.begin_quiet_time(id);
        // The other replicas then leave the ISR too, so the download has to be repeated.
        if self.sim.random.per_mille(600) {
            self.lose_all_power(POWER_LOSSES);
        }
        self.replace_machine(id);
        self.restart_later(id);
    }

    pub(in crate::cluster) fn lose_power_after_restore(&mut self) {
        self.sim.tally.note(Happening::PowerLostAfterRestore);
        self.lose_all_power(&[Outage::PowerLossOfAllUnsynced]);
    }
}
