// SPDX-License-Identifier: Apache-2.0
//! Lets a broker lose the only replicas of its partitions, and checks that an unclean election refills them from their backups.

use std::collections::BTreeMap;

use odradek_metadata::{ControllerCommand, ElectLeaders, ElectionKind};
use odradek_model::{BackupPhase, BrokerId, BucketState, TopicIdPartition};
use odradek_tiering_tasks::backups::RestoreChoice;

use super::RESTORE_FAULTS_MS;
use crate::cluster::oracle::backup::LogContent;
use crate::cluster::oracle::entries;
use crate::cluster::profile::RestoreTarget;
use crate::cluster::world::World;
use crate::cluster::world::backup::numbers;
use crate::{Happening, Violation, ViolationKind};

/// The backup of a partition at the moment of the loss.
struct LostPartition {
    key: TopicIdPartition,
    state: BucketState,
    /// Whether consumers with `read_committed` must get each record, as far as the clients know that.
    visibility: BTreeMap<u64, bool>,
}

impl World {
    pub(super) fn lose_records_and_refill(&mut self) -> Result<(), Violation> {
        self.work_until_disaster(RestoreTarget::NewestCut)?;
        self.end_faults_and_elect()?;
        let keys = self.permanent_partitions();
        let chosen = self.sim.random.pick(&keys);
        // Depending on the pause, these records are uploaded without an fsync, or not at all.
        self.write_new_records(chosen, 0)?;
        let pause_ms = self.sim.random.between(0, 1_500);
        self.advance(pause_ms)?;
        let loses_volume = self.sim.random.per_mille(650);
        let unavailable = |reason: &str| Violation::new(ViolationKind::ClusterUnavailable, reason.to_owned());
        let (id, epoch) = self.retry(|world| {
            let id = world.leader_id(chosen).ok_or_else(|| unavailable("the partition has no leader"))?;
            let epoch = world.newest_image.broker(BrokerId(id as i32)).map(|broker| broker.epoch);
            let is_lost = world.lose_only_copies(id, loses_volume);
            is_lost.then_some((id, epoch)).ok_or_else(|| unavailable("the voters do not settle"))
        })?;
        self.sim.trace(|| format!("backup: {id} has lost the only copies of records"));
        let lost: Vec<_> = keys.iter().filter_map(|key| self.note_lost_partition(*key, id, loses_volume)).collect();
        self.retry(|world| {
            let is_back = world.newest_image.broker(BrokerId(id as i32)).map(|broker| broker.epoch) > epoch;
            is_back.then_some(()).ok_or_else(|| unavailable("the broker does not register again"))
        })?;
        self.elect_under_faults()?;
        for partition in &lost {
            let outcome = self.check_refilled_log(partition);
            outcome.map_err(|violation| self.with_partition(partition.key, violation))?;
            self.write_new_records(partition.key, partition.state.tiered_end())?;
            self.sim.tally.note(Happening::PartitionDownloaded);
        }
        // A coordinator that has lost its log leaves transactions open in other partitions, and these prevent a cut.
        if self.profile.transactions {
            self.verify_backup(&RestoreChoice::default())
        } else {
            self.await_recovery_point()
        }
    }

    /// A log that survives a loss of power may go beyond its backup. Its later records may then have replaced older values, and
    /// may have lost their markers. So keys and outcomes are checked only after the loss of a volume.
    fn note_lost_partition(&self, key: TopicIdPartition, id: usize, loses_volume: bool) -> Option<LostPartition> {
        let (cluster, state) = (&self.backup.history, **self.newest_image.bucket_state(key)?);
        let history = &cluster.partitions[&key];
        let has_backup = state.phase == BackupPhase::Uploading && state.objects.is_some();
        let is_only_replica = self.newest_image.partition(key)?.replicas == [BrokerId(id as i32)];
        let records = history.chain_records(&state).into_values().filter(|_| loses_volume);
        let visibility = records.filter_map(|number| Some((number, cluster.is_visible(number)?))).collect();
        (has_backup && is_only_replica && (loses_volume || !history.is_compacted)).then_some(LostPartition {
            key,
            state,
            visibility,
        })
    }

    fn elect_under_faults(&mut self) -> Result<(), Violation> {
        self.resume_faults(RESTORE_FAULTS_MS);
        self.plan_interruption(300);
        while self.request_unclean_elections().is_err() && !self.sim.is_healed() {
            self.advance(50)?;
        }
        self.end_faults_and_elect()
    }

    /// Waits until all partitions are in service, including those whose only replica the usual faults have taken.
    fn end_faults_and_elect(&mut self) -> Result<(), Violation> {
        self.end_faults_now();
        self.await_brokers()?;
        self.retry(Self::request_unclean_elections)
    }

    /// Acts as the administrator. Fails while any partition has no leader or is being refilled.
    fn request_unclean_elections(&mut self) -> Result<(), Violation> {
        let (leaderless, is_refilling) = (self.newest_image.leaderless_count(), self.newest_image.awaits_downloads());
        if leaderless == 0 && !is_refilling {
            return Ok(());
        }
        let election = ElectLeaders { kind: ElectionKind::Unclean, partitions: None };
        self.submit_command(ControllerCommand::ElectLeaders(election));
        let reason = format!("{leaderless} partitions have no leader; a refill is running: {is_refilling}");
        Err(Violation::new(ViolationKind::PartitionLeaderless, reason))
    }

    /// Checks that the log has all records below the backup's head, and that the backup has not lost them either.
    fn check_refilled_log(&mut self, lost: &LostPartition) -> Result<(), Violation> {
        let (key, end) = (lost.key, lost.state.tiered_end());
        let mut log = self.retry(|world| {
            let leader = world.leader_id(key).and_then(|id| world.machines[id].process.as_ref());
            let log = leader.filter(|leader| leader.leader_epoch(key).is_some()).and_then(|leader| {
                let all = numbers(entries(&leader.read_log(key)?)).split_off(&leader.log_start(key)?);
                Some(LogContent { all, visible: leader.read_committed_from(key, 0)?.into_iter().collect() })
            });
            log.ok_or_else(|| Violation::new(ViolationKind::RestoredRecordMissing, "cannot be read".to_owned()))
        })?;
        // An upload that was on its way at the loss may have extended the backup.
        log.all.retain(|offset, _| *offset < end);
        log.visible.retain(|offset, _| *offset < end);
        let backup_end = self.newest_image.bucket_state(key).map_or(0, |state| state.tiered_end());
        if backup_end < end {
            let reason = format!("its backup ends at {backup_end}, but ended at {end} before the election");
            return Err(Violation::new(ViolationKind::RestoredRecordMissing, reason));
        }
        self.sim.tally.add(Happening::RestoredRecordChecked, log.all.len() as u64);
        let is_visible = |number: u64| lost.visibility.get(&number).copied();
        self.backup.history.partitions[&key].check_prefix(&lost.state, None, &log, &is_visible)
    }
}
