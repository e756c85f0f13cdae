// SPDX-License-Identifier: Apache-2.0
//! Damages one log of a broker that is down, or a batch of jobs on a running leader.
//!
//! Log recovery must find the damage, except for a flipped bit below the recovery point, which is left to the scrubber.
//! The middle of a log is damaged only while another replica can repair it.

use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, OpenMode, Outage, SimulatedDisk};
use odradek_log::{
    HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, read_offset_checkpoint,
    read_stored_log_start, read_topic_id,
};
use odradek_model::{BrokerId, Offset, TopicIdPartition, TopicPartition};
use odradek_records::{Batches, HEADER_BYTES};

use super::{Fault, is_sole_replica};
use crate::cluster::folder::{self, DATA, log_folder};
use crate::cluster::profile::Emphasis;
use crate::cluster::workload::queue::JOBS;
use crate::cluster::world::World;
use crate::{Happening, Random};

/// Where the checksum of a batch begins, and then the bytes that it covers. Recovery checks the fields before it
/// (base offset, length, leader epoch and magic) against the neighbouring batches.
const CHECKED_FROM: u64 = 17;
/// The lowest byte of the base offset. A flipped bit moves the batch only a little.
const LOWEST_BASE_OFFSET: u64 = 7;
/// The three lower bytes of the leader epoch. A flipped bit may give an epoch between those of the neighbours.
const LOWER_EPOCH: std::ops::Range<u64> = 13..16;

/// The lowest bytes of the attributes, the last offset delta and the record count, and a middle byte of the largest timestamp.
/// A queue decides by these fields which offsets are jobs, and when they are due.
const JOB_FIELDS: [u64; 4] = [22, 26, 60, 41];

/// Disk calls of a start, roughly, before it reports the damage to the controller.
pub(super) const CALLS_OF_A_START: u64 = 40;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Harm {
    FlippedBit,
    /// In the records of a segment that recovery does not verify.
    OldBit,
    /// A batch and everything after it are missing.
    Truncation,
    MissingFolder,
}

#[derive(Clone, Copy, Debug)]
struct BatchPosition {
    /// The index of the segment.
    segment: usize,
    position: u64,
    size: u64,
    base_offset: Offset,
    next_offset: Offset,
    /// False for a marker, and for a batch that compaction has emptied.
    has_records: bool,
}

/// A log, and its entries in the checkpoints.
struct Target {
    partition: TopicPartition,
    segments: Vec<String>,
    batches: Vec<BatchPosition>,
    is_in_checkpoints: bool,
    /// The log ends here or later.
    known_end: Offset,
    high_watermark: Offset,
    recovery_point: Offset,
    log_start: Offset,
    /// Whether another replica can supply batches from the middle of the log.
    is_repairable: bool,
    /// Whether the log was never compacted, and has copied no gap.
    is_gapless: bool,
}

impl World {
    /// Kills a broker's process and damages one of its logs. Within the budget it waits for a moment without other
    /// faults, as a loss of power does.
    pub(super) fn damage_log(&mut self, id: usize, attempts: u32) {
        let is_survived = self.survives_data_loss(id);
        if !is_survived && self.profile.emphasis != Emphasis::Beyond {
            if attempts > 1 {
                self.schedule_fault((50, 800), Fault::DamageLog(id, attempts - 1));
            }
            return;
        }
        self.kill_for_a_while(id, Outage::ProcessDeath);
        let Some((key, harm)) = self.harm_a_log(id, is_survived, None) else { return };
        if self.sim.random.per_mille(500) {
            // The start that finds the damage crashes too.
            let call = self.sim.random.between(0, CALLS_OF_A_START);
            self.machines[id].disk.crash_at(Some(call));
        }
        self.sim.trace(|| format!("{harm:?} in the log of {key:?} at {id}"));
        self.add_damage(id, key, harm != Harm::OldBit);
        if harm == Harm::MissingFolder {
            self.note_missing_folder(id, key);
        }
        if is_survived {
            self.sim.tally.note(Happening::LogDamaged);
            self.begin_quiet_time(id);
        } else {
            self.sim.tally.note(Happening::LogDamagedBeyondBudget);
        }
        if !is_survived || self.newest_image.partition(key).is_some_and(|partition| is_sole_replica(partition)) {
            self.may_stay_leaderless.insert(key);
        }
    }

    /// Flips a bit in one of the latest batches of jobs on a running leader, if another replica can repair it.
    pub(super) fn damage_jobs(&mut self) {
        self.schedule_fault((100, 2_000), Fault::DamageJobs);
        let keys = self.partitions_of(&[JOBS]);
        let (key, image) = (self.sim.random.pick(&keys), Arc::clone(&self.newest_image));
        let Some((topic, partition)) = image.topic(JOBS).zip(image.partition(key)) else { return };
        let Some(id) = partition.leader.map(|leader| leader.0 as usize) else { return };
        if !partition.adding.is_empty() || !self.survives_data_loss(id) {
            return;
        }
        let (disk, Some(process)) = (self.machines[id].disk.clone(), &self.machines[id].process) else { return };
        let Some((start, (_, committed))) = process.log_start(key).zip(process.ends(key)) else { return };
        disk.crash_at(None);
        let target = Target::read(&disk, &TopicPartition { topic: topic.name.clone(), partition: key.partition }, true);
        let has_jobs =
            |batch: &BatchPosition| batch.has_records && batch.base_offset >= start && batch.next_offset <= committed;
        let latest: Vec<_> = target.batches.iter().copied().rev().filter(has_jobs).take(3).collect();
        if latest.is_empty() {
            return;
        }
        let random = &mut self.sim.random;
        let batch = random.pick(&latest);
        let in_records = random.between(HEADER_BYTES as u64, batch.size - 1);
        let byte = if random.per_mille(600) { random.pick(&JOB_FIELDS) } else { in_records };
        let path = log_folder(&topic.name, key.partition).join(&target.segments[batch.segment]);
        disk.corrupt(&path, batch.position + byte, 1 << random.between(0, 7));
        self.sim.trace(|| format!("byte {byte} of {batch:?} is damaged in {key:?} at {id}"));
        self.sim.tally.note(Happening::JobsDamaged);
        self.add_damage(id, key, false);
        self.begin_quiet_time(id);
    }

    /// Sometimes kills a process that has just found damage. Recovery has made the log valid again, so only the damage
    /// marker tells the next start that the controller does not know yet. A crash at a random disk call rarely hits
    /// this moment.
    pub(in crate::cluster) fn interrupt_damage_report(&mut self, id: usize) {
        if self.has_any_unreported_damage(id) && self.sim.random.per_mille(250) {
            let incarnation = self.sim.process(id).incarnation;
            self.schedule_fault((0, 1), Fault::KillBeforeReport(id, incarnation));
        }
    }

    /// Damages one log of a machine without a process, if one of them can be damaged so that recovery finds it. `only` limits
    /// the choice to one partition.
    pub(super) fn harm_a_log(
        &mut self,
        id: usize,
        is_survived: bool,
        only: Option<TopicIdPartition>,
    ) -> Option<(TopicIdPartition, Harm)> {
        let (disk, image) = (self.machines[id].disk.clone(), Arc::clone(&self.newest_image));
        disk.crash_at(None);
        let has_all_writes = folder::has_all_writes(&disk, &self.machines[id].boot_id);
        let is_closed = folder::has_clean_shutdown(&disk);
        let replicas: Vec<_> = image
            .partitions_on(BrokerId(id as i32))
            .filter(|(key, ..)| only.is_none_or(|only| only == *key))
            .map(|(key, topic, _)| (key, TopicPartition { topic: topic.name.clone(), partition: key.partition }))
            .filter(|(key, named)| {
                let topic_id = read_topic_id(&disk, &log_folder(&named.topic, named.partition));
                topic_id.is_ok_and(|topic_id| topic_id == Some(key.topic))
            })
            .collect();
        if replicas.is_empty() {
            return None;
        }
        let first = self.sim.random.between(0, replicas.len() as u64 - 1) as usize;
        let harms = [Harm::FlippedBit, Harm::OldBit, Harm::Truncation, Harm::MissingFolder];
        let first_harm = self.sim.random.between(0, harms.len() as u64 - 1) as usize;
        for (key, named) in replicas.iter().cycle().skip(first).take(replicas.len()) {
            let has_others = image.partition(*key).is_some_and(|partition| !is_sole_replica(partition));
            let target =
                Target::read(&disk, named, is_survived && has_others && self.profile.emphasis != Emphasis::Beyond);
            for harm in harms.iter().cycle().skip(first_harm).take(harms.len()) {
                // After a loss of power a log may end anywhere.
                let is_found = match harm {
                    Harm::FlippedBit => has_all_writes && !is_closed,
                    Harm::OldBit => target.is_repairable,
                    Harm::Truncation => has_all_writes,
                    Harm::MissingFolder => true,
                };
                if is_found && target.apply(&disk, *harm, &mut self.sim.random) {
                    return Some((*key, *harm));
                }
            }
        }
        None
    }
}

/// Flips a bit in the records of one of the last batches below `end`. Returns false if there is no such batch.
pub(super) fn flip_bit_below(
    disk: &SimulatedDisk,
    partition: &TopicPartition,
    end: Offset,
    random: &mut Random,
) -> bool {
    let target = Target::read(disk, partition, true);
    let earlier = target.batches.iter().copied().rev().filter(|batch| batch.has_records && batch.next_offset <= end);
    let latest: Vec<_> = earlier.take(10).collect();
    if latest.is_empty() {
        return false;
    }
    let batch = random.pick(&latest);
    let path = log_folder(&partition.topic, partition.partition).join(&target.segments[batch.segment]);
    let byte = random.between(HEADER_BYTES as u64, batch.size - 1);
    disk.corrupt(&path, batch.position + byte, 1 << random.between(0, 7));
    true
}

impl Target {
    fn read(disk: &SimulatedDisk, partition: &TopicPartition, is_repairable: bool) -> Self {
        let dir = log_folder(&partition.topic, partition.partition);
        let checkpointed = |name: &str| {
            let (offsets, _) = read_offset_checkpoint(disk, &Path::new(DATA).join(name)).expect("a small file");
            offsets.get(partition).copied()
        };
        let (high_watermark, log_start) = (checkpointed(HIGH_WATERMARK_CHECKPOINT), checkpointed(LOG_START_CHECKPOINT));
        let recovery_point = checkpointed(RECOVERY_POINT_CHECKPOINT);
        let is_segment = |name: &str| Path::new(name).extension().is_some_and(|extension| extension == "log");
        let listed = disk.list(&dir).expect("it is there");
        let is_gapless = listed.iter().all(|entry| entry.name != "removal-offset-checkpoint");
        let segments: Vec<_> = listed.into_iter().filter(|entry| is_segment(&entry.name)).collect();
        let mut batches = Vec::new();
        for (segment, entry) in segments.iter().enumerate() {
            let file = disk.open(&dir.join(&entry.name), OpenMode::Read).expect("it is listed");
            let mut bytes = Vec::new();
            file.read_append(&mut bytes, entry.len as usize, 0).expect("it can be read");
            let mut position = 0;
            for batch in Batches::new(&bytes).map_while(Result::ok) {
                let size = batch.bytes.len() as u64;
                let (base_offset, next_offset) = (batch.header.base_offset, batch.header.next_offset());
                let has_records = batch.header.record_count > 0 && !batch.header.is_control();
                batches.push(BatchPosition { segment, position, size, base_offset, next_offset, has_records });
                position += size;
            }
        }
        Self {
            partition: partition.clone(),
            segments: segments.into_iter().map(|entry| entry.name).collect(),
            batches,
            is_in_checkpoints: high_watermark.or(recovery_point).or(log_start).is_some(),
            high_watermark: high_watermark.unwrap_or(0),
            known_end: high_watermark.unwrap_or(0).max(recovery_point.unwrap_or(0)),
            recovery_point: recovery_point.unwrap_or(0),
            log_start: log_start.unwrap_or(0),
            is_repairable,
            is_gapless,
        }
    }

    /// Damages the log durably; returns false if recovery could not find that.
    fn apply(&self, disk: &SimulatedDisk, harm: Harm, random: &mut Random) -> bool {
        let dir = log_folder(&self.partition.topic, self.partition.partition);
        let pick = |random: &mut Random, may_be_hit: &dyn Fn(&BatchPosition) -> bool| {
            let batches: Vec<_> = self.batches.iter().filter(|batch| may_be_hit(batch)).copied().collect();
            (!batches.is_empty()).then(|| random.pick(&batches))
        };
        match harm {
            Harm::FlippedBit => {
                // The checkpoint may lag behind the seals, and a corrupt batch of deleted records is no damage.
                let stored_start = read_stored_log_start(disk, &dir).expect("it can be read").unwrap_or(0);
                let from = self.recovery_point.max(self.log_start).max(stored_start);
                let may_be_hit = |batch: &BatchPosition| self.is_repairable || batch.segment + 1 == self.segments.len();
                let Some(batch) = pick(random, &|batch| batch.next_offset > from && may_be_hit(batch)) else {
                    return false;
                };
                let mut others = self.batches.iter().filter(|other| other.segment == batch.segment);
                let has_neighbours = others.clone().any(|other| other.position < batch.position)
                    && others.any(|other| other.position > batch.position);
                let byte = random.between(if has_neighbours { 0 } else { CHECKED_FROM }, batch.size - 1);
                // Without gaps, recovery also finds a wrong base offset in a batch that has no neighbours.
                let byte = if self.is_gapless && random.per_mille(300) { LOWEST_BASE_OFFSET } else { byte };
                let byte = if LOWER_EPOCH.contains(&byte) { LOWER_EPOCH.start - 1 } else { byte };
                let mask = 1 << random.between(0, 7);
                disk.corrupt(&dir.join(&self.segments[batch.segment]), batch.position + byte, mask);
            }
            Harm::OldBit => {
                // The segment ends below the recovery point, and its records are committed.
                let end = self.recovery_point.min(self.high_watermark);
                let unverified =
                    self.batches.iter().rfind(|batch| batch.base_offset < end).map_or(0, |last| last.segment);
                let is_old = |batch: &BatchPosition| batch.segment < unverified && batch.base_offset >= self.log_start;
                let Some(batch) = pick(random, &|batch| is_old(batch) && batch.has_records) else { return false };
                let byte = random.between(HEADER_BYTES as u64, batch.size - 1);
                disk.corrupt(
                    &dir.join(&self.segments[batch.segment]),
                    batch.position + byte,
                    1 << random.between(0, 7),
                );
            }
            Harm::Truncation => {
                let (start, end) = (self.log_start, self.known_end);
                let is_known = |batch: &BatchPosition| start < end && batch.base_offset < end;
                let Some(batch) = pick(random, &is_known) else { return false };
                for later in &self.segments[batch.segment + 1..] {
                    disk.remove_file(&dir.join(later)).expect("it was listed");
                }
                let file = disk.open(&dir.join(&self.segments[batch.segment]), OpenMode::ReadWrite);
                let file = file.expect("it was listed");
                file.truncate(batch.position).expect("truncated");
                file.sync().expect("synced");
                disk.sync_dir(&dir).expect("synced");
            }
            Harm::MissingFolder => {
                if !self.is_in_checkpoints {
                    return false;
                }
                for entry in disk.list(&dir).expect("it is there") {
                    disk.remove_file(&dir.join(&entry.name)).expect("it was listed");
                }
                disk.sync_dir(&dir).expect("synced");
                disk.remove_dir_all(&dir).expect("it was there");
                disk.sync_dir(Path::new(DATA)).expect("synced");
            }
        }
        true
    }
}
