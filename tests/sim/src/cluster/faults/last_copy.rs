// SPDX-License-Identifier: Apache-2.0
//! Ends a history by combining damage on one replica, the *keeper*, with an older copy of the other replica's volume.
//!
//! The keeper's files are damaged, and it repairs itself. Then both brokers go down, and the other one returns first on the older
//! copy, often for long enough to be elected. The keeper has the last copy of the latest records, and must not delete it even if it
//! is damaged again (replication.md, "Keeping committed records on a follower").
//!
//! The usual checkers demand that every leader has all committed records, so they are switched off for this ending.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use odradek_disk::{Disk, OpenMode, Outage, SimulatedDisk, read_small_file};
use odradek_log::{HIGH_WATERMARK_CHECKPOINT, read_topic_id};
use odradek_metadata::{ControllerCommand, ElectLeaders, ElectionKind, PartitionImage};
use odradek_model::{BrokerId, Offset, TopicIdPartition, TopicPartition};
use odradek_records::Batches;

use super::copy_volume;
use super::damage::{CALLS_OF_A_START, flip_bit_below};
use crate::cluster::folder::{DATA, log_folder};
use crate::cluster::message::Request;
use crate::cluster::oracle::{Entry, entries, entries_on_disk};
use crate::cluster::process::{Input, RECOVERY_TIMEOUT_MS};
use crate::cluster::record;
use crate::cluster::workload::Client;
use crate::cluster::world::World;
use crate::network::Endpoint;
use crate::{Happening, ViolationKind};

/// How long the producers write.
const WRITES_MS: u64 = 1_000;
/// Longer than a round of the scrubber, and than the interval of the high watermark's checkpoint. A follower protects only the
/// records below that checkpoint.
const STABLE_MS: u64 = 5_500;
/// The time for a repair, as for the recovery after the other faults.
const REPAIR_MS: u64 = 90_000;
/// Longer than a session, so that the controller fences a broker that is silent for this time.
const FENCING_MS: u64 = 8_000;
/// The time in which a keeper that has started would truncate or replace its log.
const DECISION_MS: u64 = 5_000;
const POLL_MS: u64 = 100;
/// Far more than any file of a simulated log.
const MAX_FILE_BYTES: usize = 1 << 20;
const CONFIRMATION_PREFIX: &str = "confirmed-in-epoch-";

/// A partition with two replicas.
struct Pair {
    key: TopicIdPartition,
    named: TopicPartition,
    dir: PathBuf,
    /// The broker whose files are damaged.
    keeper: usize,
    /// The broker whose volume is restored.
    restored: usize,
    /// Where the log ends in the older copy.
    copied_end: Offset,
}

impl World {
    /// Runs the ending in a cluster that has recovered from all other faults.
    pub(in crate::cluster) fn endanger_last_copy(&mut self) {
        let Some(pair) = self.choose_pair() else { return };
        self.backup.has_had_disaster = true;
        let snapshot = copy_volume(&self.machines[pair.restored].disk, self.sim.random.number());
        self.write_for_a_while();
        if self.sim.random.per_mille(600) {
            self.elect_without_loss(&pair);
        }
        if self.sim.random.per_mille(150) {
            // The controller then recognises the copy as one from an earlier run.
            self.kill_for_a_while(pair.restored, Outage::ProcessDeath);
        }
        for _ in 0..self.sim.random.between(1, 2) {
            self.await_repair(&pair);
            if self.sim.violation.is_some() {
                return;
            }
            self.damage_keeper(&pair);
        }
        self.await_stability(&pair);
        let records = self.latest_records(&pair);
        self.take_down(pair.keeper);
        if self.sim.random.per_mille(800) {
            self.wait_until(FENCING_MS, |world| world.partition_of(&pair).isr == [BrokerId(pair.restored as i32)]);
        }
        if !self.wait_until(FENCING_MS, |world| world.keeps_metadata(pair.restored)) {
            return;
        }
        self.take_down(pair.restored);
        self.mount_snapshot(pair.restored, snapshot);
        let may_be_set_aside = self.return_in_turn(&pair);
        self.check_last_copy(&pair, &records, may_be_set_aside);
    }

    /// A third broker has to keep the metadata while these two are down.
    fn choose_pair(&mut self) -> Option<Pair> {
        let image = &self.newest_image;
        let mut keys = self.partitions_of(&["topic-0", "topic-1"]);
        keys.retain(|key| image.partition(*key).is_some_and(|p| p.replicas.len() == 2 && p.isr.len() == 2));
        if self.sim.violation.is_some() || keys.is_empty() || self.members().count() < 3 {
            return None;
        }
        let (key, first) = (self.sim.random.pick(&keys), self.sim.random.pick(&[0, 1]));
        let (topic, replicas) = (&image.topic_by_id(key.topic)?.name, &image.partition(key)?.replicas);
        let (keeper, restored) = (replicas[first].0 as usize, replicas[1 - first].0 as usize);
        let (copied_end, _) = self.machines[restored].process.as_ref()?.ends(key)?;
        let named = TopicPartition { topic: topic.clone(), partition: key.partition };
        self.sim.trace(|| format!("{keeper} is to keep the records of {named} that a copy of {restored} lacks"));
        Some(Pair { key, dir: log_folder(topic, key.partition), named, keeper, restored, copied_end })
    }

    fn partition_of(&self, pair: &Pair) -> &PartitionImage {
        self.newest_image.partition(pair.key).expect("these topics are never deleted")
    }

    /// Returns whether the condition has come true in time.
    fn wait_until(&mut self, limit_ms: u64, condition: impl Fn(&Self) -> bool) -> bool {
        let deadline = self.sim.now + limit_ms;
        while !condition(self) && self.sim.now < deadline {
            self.run_until(self.sim.now + POLL_MS);
        }
        condition(self)
    }

    fn write_for_a_while(&mut self) {
        for is_active in [true, false] {
            for client in &mut self.clients {
                if let Client::Producer(producer) = client {
                    producer.is_active = is_active;
                }
            }
            self.run_until(self.sim.now + WRITES_MS);
        }
    }

    /// Requests an unclean election whose winner has all records. As the partition stays idle, only a confirmation protects them
    /// afterwards. The brokers are paused, because a restart would reveal the older copy.
    fn elect_without_loss(&mut self, pair: &Pair) {
        self.await_repair(pair);
        let (winner, loser) = self.sim.random.pick(&[(pair.keeper, pair.restored), (pair.restored, pair.keeper)]);
        // No pause outlasts the time of faults.
        self.sim.faults_end = self.sim.now + 3 * FENCING_MS;
        self.sim.pause(winner, (FENCING_MS, FENCING_MS));
        self.wait_until(FENCING_MS, |world| world.partition_of(pair).isr == [BrokerId(loser as i32)]);
        self.sim.pause(loser, (2 * FENCING_MS, 2 * FENCING_MS));
        self.sim.faults_end = self.sim.now;
        self.wait_until(2 * FENCING_MS, |world| {
            let is_active = world.newest_image.broker(BrokerId(winner as i32)).is_some_and(|broker| broker.is_active());
            is_active && world.partition_of(pair).leader.is_none()
        });
        let partitions = Some(vec![(pair.named.topic.to_string(), pair.named.partition)]);
        let command = ControllerCommand::ElectLeaders(ElectLeaders { kind: ElectionKind::Unclean, partitions });
        // No client waits for the response.
        let request = Input::Requested(Endpoint::Client(0), u64::MAX, Request::Admin(command));
        self.sim.schedule_input(0, self.sim.process(winner), request);
    }

    /// The committed records that the older copy lacks, and that neither retention nor compaction may remove.
    fn latest_records(&self, pair: &Pair) -> Vec<Entry> {
        let start_of = |id: usize| self.machines[id].process.as_ref()?.log_start(pair.key);
        let start = start_of(pair.keeper).max(start_of(pair.restored)).unwrap_or(0).max(pair.copied_end);
        let mut records = entries_on_disk(&self.machines[pair.restored].disk, &pair.dir);
        if self.oracle.records.is_compacted(pair.key) {
            let newest: BTreeMap<_, _> = records.iter().map(|entry| (record::key_of(entry.value), *entry)).collect();
            records = newest.into_values().filter(|entry| !record::is_tombstone(entry.value)).collect();
        }
        records.retain(|entry| entry.offset >= start);
        records
    }

    /// Whether both replicas are in sync, and the keeper's files hold the latest records.
    fn is_repaired(&self, pair: &Pair) -> bool {
        let ends_of = |id: usize| {
            let process = self.machines[id].process.as_ref().filter(|process| process.is_serving())?;
            process.ends(pair.key).filter(|(end, committed)| end == committed && self.sim.is_responsive(id))
        };
        let is_in_sync = self.partition_of(pair).isr.len() == 2
            && ends_of(pair.keeper).is_some_and(|ends| Some(ends) == ends_of(pair.restored));
        is_in_sync && {
            let kept = numbers_in(&self.machines[pair.keeper].disk, &pair.dir, is_segment);
            self.latest_records(pair).iter().all(|entry| kept.contains(&entry.value))
        }
    }

    fn await_repair(&mut self, pair: &Pair) {
        if !self.wait_until(REPAIR_MS, |world| world.is_repaired(pair)) {
            let reason =
                format!("broker {} has not repaired {}: {:?}", pair.keeper, pair.named, self.partition_of(pair));
            self.sim.violate(ViolationKind::ReplicaNotInSync, reason);
        }
        self.machines[pair.keeper].disk.crash_at(None);
    }

    /// Waits until the scrubber finds no further damage, and the checkpoints are up to date.
    fn await_stability(&mut self, pair: &Pair) {
        let deadline = self.sim.now + REPAIR_MS;
        while self.sim.violation.is_none() {
            self.await_repair(pair);
            let epoch = self.partition_of(pair).partition_epoch;
            if !self.wait_until(STABLE_MS, |world| world.partition_of(pair).partition_epoch != epoch) {
                return;
            }
            if self.sim.now > deadline {
                self.sim.violate(ViolationKind::ReplicaNotInSync, format!("the ISR of {} keeps changing", pair.named));
            }
        }
    }

    /// Stops or kills a broker, which then stays down.
    fn take_down(&mut self, id: usize) {
        self.restarting.insert(id);
        if self.sim.random.per_mille(300) {
            self.stop(id);
            self.wait_until(FENCING_MS, |world| !world.sim.is_running(id));
        }
        self.kill(id, Outage::ProcessDeath);
        self.restarting.remove(&id);
    }

    /// Starts the keeper unless it is running. Sometimes it crashes soon, in the middle of its start or of its repair.
    fn resume_keeper(&mut self, pair: &Pair) {
        if self.sim.random.per_mille(300) {
            let call = self.sim.random.between(0, 2 * CALLS_OF_A_START);
            self.machines[pair.keeper].disk.crash_at(Some(call));
        }
        self.start(pair.keeper);
    }

    /// Damages anything in the keeper's log, which the other replica can still repair.
    fn damage_keeper(&mut self, pair: &Pair) {
        let (disk, choice) = (self.machines[pair.keeper].disk.clone(), self.sim.random.between(0, 9));
        if choice >= 4 {
            self.take_down(pair.keeper);
        }
        match choice {
            0..4 => {
                self.sim.trace(|| format!("{} is deleted under the running broker {}", pair.named, pair.keeper));
                self.sim.tally.note(Happening::DirectoryDeletedWhileRunning);
                disk.remove_dir_all(&pair.dir).expect("it was there");
            }
            4..7 => {
                let harm = self.harm_a_log(pair.keeper, true, Some(pair.key));
                self.sim.trace(|| format!("{harm:?} at {}", pair.keeper));
            }
            7 => self.damage_file(pair.keeper, &Path::new(DATA).join(HIGH_WATERMARK_CHECKPOINT)),
            _ => self.damage_file_without_records(pair, |_| true),
        }
        self.resume_keeper(pair);
    }

    /// Damages one of the files beside the keeper's segments. Half of the choices go to those that identify the log and its records.
    fn damage_file_without_records(&mut self, pair: &Pair, may_be_hit: fn(&str) -> bool) {
        let listed = self.machines[pair.keeper].disk.list(&pair.dir).unwrap_or_default();
        let mut names: Vec<_> = listed.iter().map(|entry| entry.name.as_str()).collect();
        names.retain(|name| !name.contains(".log") && may_be_hit(name));
        if self.sim.random.per_mille(500) {
            names.retain(|name| {
                ["partition.metadata", "leader-epoch-checkpoint"].contains(name)
                    || name.starts_with(CONFIRMATION_PREFIX)
            });
        }
        if !names.is_empty() {
            let name = self.sim.random.pick(&names);
            self.damage_file(pair.keeper, &pair.dir.join(name));
        }
    }

    /// Removes a file, or flips one of its bits.
    fn damage_file(&mut self, id: usize, path: &Path) {
        let (disk, random) = (&self.machines[id].disk, &mut self.sim.random);
        let Ok(file) = disk.open(path, OpenMode::Read) else { return };
        let last = file.len().expect("it is open").checked_sub(1).filter(|_| random.per_mille(600));
        let flip = last.map(|last| (random.between(0, last), 1 << random.between(0, 7)));
        match flip {
            Some((byte, mask)) => disk.corrupt(path, byte, mask),
            None => disk.remove_file(path).expect("it was there"),
        }
        self.sim.trace(|| format!("{} is damaged at {id}; byte and mask: {flip:?}", path.display()));
    }

    /// Starts the restored broker, and later the keeper, which may be damaged again. Returns whether that damage allows a start to
    /// move records out of the log.
    ///
    /// The keeper's high watermark and confirmation stay intact, since nothing else tells it that the records were committed
    /// (recovery.md, "A follower refuses to truncate").
    fn return_in_turn(&mut self, pair: &Pair) -> bool {
        let epoch = self.partition_of(pair).leader_epoch;
        self.start(pair.restored);
        let absence_ms = self.sim.random.pick(&[POLL_MS, FENCING_MS, 2 * RECOVERY_TIMEOUT_MS, 2 * RECOVERY_TIMEOUT_MS]);
        let is_elected = self.wait_until(absence_ms, |world| {
            let partition = world.partition_of(pair);
            partition.leader_epoch > epoch && partition.leader == Some(BrokerId(pair.restored as i32))
        });
        if is_elected && self.sim.random.per_mille(500) {
            // Other records get the offsets of the lost ones.
            self.write_for_a_while();
        }
        let mut may_be_set_aside = false;
        for _ in 0..self.sim.random.between(1, 2) {
            self.take_down(pair.keeper);
            let disk = self.machines[pair.keeper].disk.clone();
            match self.sim.random.between(0, 9) {
                0..6 => self.damage_file_without_records(pair, |name| !name.starts_with(CONFIRMATION_PREFIX)),
                // The older copy has these records too.
                6..8 => may_be_set_aside |= flip_bit_below(&disk, &pair.named, pair.copied_end, &mut self.sim.random),
                _ => {}
            }
            may_be_set_aside |=
                read_topic_id(&disk, &pair.dir).is_ok_and(|id| id.is_some_and(|id| id != pair.key.topic));
            self.resume_keeper(pair);
            self.run_until(self.sim.now + DECISION_MS);
        }
        may_be_set_aside
    }

    /// Checks that the keeper's log still has the records. After a start that has cut the log, or has found the id of another topic,
    /// they may be in cut files or in a directory that is set aside instead.
    fn check_last_copy(&mut self, pair: &Pair, records: &[Entry], may_be_set_aside: bool) {
        let disk = &self.machines[pair.keeper].disk;
        let mut kept = numbers_in(disk, &pair.dir, is_segment);
        for entry in disk.list(Path::new(DATA)).expect("it exists").iter().filter(|_| may_be_set_aside) {
            if entry.is_dir && entry.name.starts_with(&pair.named.to_string()) {
                kept.extend(numbers_in(disk, &Path::new(DATA).join(&entry.name), |name| name.contains(".log")));
            }
        }
        // A follower that starts after its leader has deleted the disputed offsets deletes them too.
        let process_of = |id: usize| self.machines[id].process.as_ref();
        let start = process_of(pair.restored).and_then(|process| process.log_start(pair.key)).unwrap_or(0);
        let is_refusing = process_of(pair.keeper)
            .and_then(|process| process.inspect(pair.key, |replica| replica.refused_truncation().is_some()));
        self.sim.tally.add(Happening::LastCopyKept, (is_refusing == Some(true)).into());
        if let Some(lost) = records.iter().find(|entry| entry.offset >= start && !kept.contains(&entry.value)) {
            let (keeper, named, partition) = (pair.keeper, &pair.named, self.partition_of(pair));
            let reason = format!("broker {keeper} has deleted the last copy of {lost:x?} in {named}: {partition:?}");
            self.sim.violate(ViolationKind::CommittedRecordLost, reason);
        }
    }
}

fn is_segment(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension == "log")
}

/// The numbers of the records in the intact batches of these files.
fn numbers_in(disk: &SimulatedDisk, dir: &Path, is_read: fn(&str) -> bool) -> BTreeSet<u64> {
    let mut numbers = BTreeSet::new();
    for file in disk.list(dir).unwrap_or_default().iter().filter(|file| is_read(&file.name)) {
        let bytes = read_small_file(disk, &dir.join(&file.name), MAX_FILE_BYTES).expect("readable").unwrap_or_default();
        let batches = Batches::new(&bytes).map_while(Result::ok);
        numbers.extend(batches.flat_map(|batch| entries(batch.bytes)).map(|entry| entry.value));
    }
    numbers
}
