// SPDX-License-Identifier: Apache-2.0
//! Random histories of many logs on one small volume with a reserve, which runs out of bytes or of inodes.
//!
//! Each step changes many logs, since one file for each log is what uses up a reserve. After each step the broker must be able
//! to write its own files. Each stop must succeed, and each start must open all logs with their records. Sometimes another
//! program fills the volume while the broker is stopped.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use odradek_disk::{Disk, DiskError, OpenMode, Outage, SimulatedDisk, remove_if_exists, write_file_durably};
use odradek_harness::Random;
use odradek_log::{
    AppendError, ExpectedLog, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, Log, LogOptions, LogSettings,
    PartitionOffsets, RECOVERY_POINT_CHECKPOINT, VolumeReserve, prepare_space_for_start, write_offset_checkpoint,
};
use odradek_model::{Offset, ProducerIdAndEpoch, TopicName, TopicPartition, TransactionVersion};
use odradek_records::{BatchBuilder, BatchOptions, TransactionMarker, ValidatedBatch};

use crate::harness::{NOW_MS, expected_log, new_disk, topic_id};
use crate::model::history::Opener;
use crate::model::{Events, Verdict, seeds};

const FOLDER: &str = "/data";
const BLOCK_BYTES: u64 = 4096;
/// The files of another program.
const FOREIGN: &str = "/foreign";
/// One of this many seeds has a history here, since each takes about half a second.
const SEEDS_PER_HISTORY: u64 = 25;
/// A long run of the model spends about two minutes here.
const MAX_HISTORIES: usize = 250;

#[derive(Debug, Clone, Copy)]
enum Step {
    CreateLogs,
    AppendToAll,
    AbortInAll,
    Fill,
    DeleteRecords,
    DeleteLogs,
    Stop,
    Kill,
    /// A clean stop, after which another program takes all that is free.
    StopAndFill,
}

const STEPS: [Step; 12] = [
    Step::CreateLogs,
    Step::CreateLogs,
    Step::AppendToAll,
    Step::AppendToAll,
    Step::AbortInAll,
    Step::Fill,
    Step::Fill,
    Step::DeleteRecords,
    Step::DeleteLogs,
    Step::Stop,
    Step::Kill,
    Step::StopAndFill,
];

/// What the model knows about a log. Each batch has one record.
#[derive(Default)]
struct Replica {
    /// `None` while the broker is stopped.
    log: Option<Log>,
    start: Offset,
    end: Offset,
    recovery_point: Offset,
    /// The offsets of the abort markers.
    aborts: Vec<Offset>,
}

struct VolumeHistory<'a> {
    open: Opener<'a>,
    random: Random,
    disk: SimulatedDisk,
    reserve: Arc<VolumeReserve>,
    topic: TopicName,
    settings: LogSettings,
    replicas: BTreeMap<i32, Replica>,
    /// The last number that a partition or a producer has got.
    last_id: i32,
    events: Events,
}

impl<'a> VolumeHistory<'a> {
    fn new(seed: u64, open: Opener<'a>) -> Self {
        let (mut random, disk) = (Random::new(seed), new_disk(seed));
        disk.set_block_bytes(BLOCK_BYTES);
        disk.set_capacity(Some(random.pick(&[3 << 20, 4 << 20])));
        disk.set_inodes(random.pick(&[None, Some(300), Some(600)]));
        Self {
            open,
            disk,
            reserve: Arc::new(VolumeReserve::new(Path::new(FOLDER))),
            topic: TopicName::new(&"t".repeat(random.pick(&[1, 240]))).expect("a valid name"),
            settings: LogSettings {
                segment_bytes: random.pick(&[200, 100_000, 10_000_000]),
                index_interval_bytes: random.pick(&[1, 4096]),
                ..LogSettings::default()
            },
            random,
            replicas: BTreeMap::new(),
            last_id: 0,
            events: Events::new(),
        }
    }

    fn run(&mut self, steps: &mut Vec<Step>) -> Verdict {
        self.start(false)?;
        for number in 0..14 {
            let step = if number == 0 { Step::CreateLogs } else { self.random.pick(&STEPS) };
            steps.push(step);
            self.take_step(step)?;
            self.write_own_files()?;
        }
        Ok(())
    }

    fn take_step(&mut self, step: Step) -> Verdict {
        let all: Vec<i32> = self.replicas.keys().copied().collect();
        match step {
            Step::CreateLogs => self.create_logs(),
            Step::AppendToAll => all.iter().try_for_each(|index| self.append(*index, data(None, 10)).map(drop)),
            Step::AbortInAll => all.iter().try_for_each(|index| self.abort(*index)),
            Step::Fill => {
                let Some(&index) = all.first() else { return Ok(()) };
                for bytes in [90_000, 3000] {
                    while self.append(index, data(None, bytes))? {}
                }
                Ok(())
            }
            Step::DeleteRecords => {
                // The log that has filled the volume keeps its records.
                for replica in self.replicas.values_mut().skip(1) {
                    let log = replica.log.as_mut().expect("the broker runs");
                    log.advance_log_start(replica.end).map_err(|error| format!("DeleteRecords fails: {error}"))?;
                    drop(log.take_deleted_files());
                    replica.start = replica.end;
                }
                Ok(())
            }
            Step::DeleteLogs => {
                for index in all.into_iter().step_by(self.random.pick(&[3, 1000])) {
                    self.replicas.remove(&index);
                    self.disk.remove_dir_all(&self.dir(index)).expect("it exists");
                }
                Ok(())
            }
            Step::Kill => {
                self.end_process(Outage::ProcessDeath);
                self.start(false)
            }
            Step::Stop => self.stop().and_then(|()| self.start(true)),
            // After an earlier such step or a loss of power, the volume may still be too full for new spare files.
            Step::StopAndFill if self.spare_bytes() < 1 << 20 => Ok(()),
            Step::StopAndFill => {
                // The spare files are not fsynced, so they survive a loss of power only once the kernel has written them.
                self.disk.open_volume(Path::new(FOLDER)).expect("it is simulated").sync().expect("synced");
                self.stop()?;
                self.fill_as_another_program();
                self.start(true)?;
                self.write_own_files()?;
                // An administrator deletes the files, and restarts the broker.
                self.disk.remove_dir_all(Path::new(FOREIGN)).expect("it exists");
                self.disk.sync_dir(Path::new("/")).expect("synced");
                self.stop().and_then(|()| self.start(true))
            }
        }
    }

    fn dir(&self, index: i32) -> PathBuf {
        Path::new(FOLDER).join(format!("{}-{index}", self.topic))
    }

    fn count(&mut self, event: &'static str) {
        *self.events.entry(event).or_default() += 1;
    }

    fn free_space(&self) -> (u64, Option<u64>) {
        let inodes = self.disk.inodes(Path::new(FOLDER)).expect("measured");
        (self.disk.free_bytes(Path::new(FOLDER)).expect("measured"), inodes.map(|inodes| inodes.free))
    }

    fn spare_bytes(&self) -> u64 {
        let files = self.disk.list(&Path::new(FOLDER).join("__reserve")).unwrap_or_default();
        files.iter().map(|file| file.len).sum()
    }

    fn create_logs(&mut self) -> Verdict {
        for _ in 0..self.random.within(20, 90) {
            self.last_id += 1;
            if self.reserve.check_empty_logs(&self.disk, &self.dir(self.last_id), 1).is_err() {
                self.count("creation rejected");
                break;
            }
            self.replicas.insert(self.last_id, Replica::default());
            self.open_log(self.last_id, true, false)?;
        }
        Ok(())
    }

    /// Returns whether the batch was accepted.
    fn append(&mut self, index: i32, batch: ValidatedBatch) -> Result<bool, String> {
        let before = self.free_space();
        let replica = self.replicas.get_mut(&index).expect("a known log");
        match replica.log.as_mut().expect("the broker runs").append(batch, 0, NOW_MS) {
            Ok(_) => {
                replica.end += 1;
                Ok(true)
            }
            Err(AppendError::Disk(error)) if error.is_no_space() => {
                let after = self.free_space();
                ensure!(after == before, "a rejected append has changed the free space from {before:?} to {after:?}");
                self.count(if error.to_string().contains("inodes") { "out of inodes" } else { "out of bytes" });
                Ok(false)
            }
            Err(error) => Err(format!("an append fails: {error}")),
        }
    }

    fn abort(&mut self, index: i32) -> Verdict {
        self.last_id += 1;
        let producer = ProducerIdAndEpoch { id: self.last_id.into(), epoch: 1 };
        let marker =
            TransactionMarker { producer, coordinator_epoch: 0, is_commit: false, version: TransactionVersion::V2 };
        if self.append(index, data(Some(producer.id), 10))?
            && self.append(index, BatchBuilder::marker(marker, NOW_MS))?
        {
            let replica = self.replicas.get_mut(&index).expect("a known log");
            replica.aborts.push(replica.end - 1);
        }
        Ok(())
    }

    /// Writes what a broker writes beside its logs: checkpoints, a marker, and a snapshot of its metadata.
    fn write_own_files(&self) -> Verdict {
        let entry = |(index, replica): (&i32, &Replica)| {
            (TopicPartition { topic: self.topic.clone(), partition: *index }, replica.end)
        };
        let offsets: PartitionOffsets = self.replicas.iter().map(entry).collect();
        let write = || -> Result<(), DiskError> {
            let folder = Path::new(FOLDER);
            for name in [HIGH_WATERMARK_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, LOG_START_CHECKPOINT] {
                write_offset_checkpoint(&self.disk, &folder.join(name), &offsets)?;
            }
            let names = ["marker", "metadata-segment", "metadata-snapshot"];
            names.iter().try_for_each(|name| write_file_durably(&self.disk, &folder.join(name), b"content"))?;
            names.iter().try_for_each(|name| remove_if_exists(&self.disk, &folder.join(name)))
        };
        write().map_err(|error| format!("the broker cannot write its own files: {error}"))
    }

    fn stop(&mut self) -> Verdict {
        for replica in self.replicas.values_mut() {
            let log = replica.log.as_mut().expect("the broker runs");
            log.close_clean().map_err(|error| format!("a clean stop fails: {error}"))?;
            replica.recovery_point = replica.end;
        }
        self.write_own_files()?;
        let outage = self.random.pick(&[Outage::ProcessDeath, Outage::ProcessDeath, Outage::PowerLoss]);
        self.end_process(outage);
        Ok(())
    }

    fn end_process(&mut self, outage: Outage) {
        self.replicas.values_mut().for_each(|replica| replica.log = None);
        self.disk.restart(outage);
    }

    fn fill_as_another_program(&mut self) {
        let dir = Path::new(FOREIGN);
        self.disk.create_dir_all(dir).expect("the reserve has an inode");
        let file = self.disk.open(&dir.join("large"), OpenMode::Create).expect("the reserve has an inode");
        let (bytes, inodes) = self.free_space();
        file.write_at(&vec![1; bytes as usize], 0).expect("it fits exactly");
        for number in 0..inodes.unwrap_or(0) {
            self.disk.open(&dir.join(number.to_string()), OpenMode::Create).expect("an inode is free");
        }
        self.count("filled by another program");
    }

    fn start(&mut self, had_clean_shutdown: bool) -> Verdict {
        prepare_space_for_start(&self.disk, Path::new(FOLDER)).map_err(|error| format!("the start fails: {error}"))?;
        self.reserve = Arc::new(VolumeReserve::new(Path::new(FOLDER)));
        let all: Vec<i32> = self.replicas.keys().copied().collect();
        all.into_iter().try_for_each(|index| self.open_log(index, had_clean_shutdown, true))
    }

    /// Opens a log, and compares it with the model.
    fn open_log(&mut self, index: i32, had_clean_shutdown: bool, existed: bool) -> Verdict {
        let Replica { start, end, recovery_point, ref aborts, .. } = self.replicas[&index];
        let options = LogOptions {
            dir: self.dir(index),
            topic_id: topic_id(),
            settings: self.settings.clone(),
            had_clean_shutdown,
            recovery_point,
            log_start_offset: start,
            expected: Some(ExpectedLog { existed, ..expected_log(end, true) }),
            reserve: Some(Arc::clone(&self.reserve)),
        };
        let opened = (self.open)(Arc::new(self.disk.clone()), Arc::default(), options, NOW_MS);
        let (log, report) = opened.map_err(|error| format!("log {index} cannot be opened: {error}"))?;
        let offsets = (log.local_start().0, log.log_end_offset());
        ensure!(report.damage.is_none() && offsets == (start, end), "log {index} had {start}..{end}: {report:?}");
        let found = log.reader().aborted_transactions(start, end).map_err(|error| format!("log {index}: {error}"))?;
        let found: Vec<Offset> = found.iter().map(|aborted| aborted.last_offset).collect();
        let expected: Vec<Offset> = aborts.iter().copied().filter(|offset| *offset >= start).collect();
        ensure!(found == expected, "log {index} has abort markers at {found:?}, expected {expected:?}");
        if had_clean_shutdown && !report.rebuilt.is_empty() {
            self.count("indexes rebuilt after a clean stop");
        }
        self.replicas.get_mut(&index).expect("a known log").log = Some(log);
        Ok(())
    }
}

/// A batch with a value of this size, in the first transaction of a producer or without one.
fn data(producer_id: Option<i64>, bytes: usize) -> ValidatedBatch {
    let transactional = |producer_id| BatchOptions::transactional(producer_id, 0, 0);
    let mut builder = BatchBuilder::new(producer_id.map_or_else(BatchOptions::default, transactional));
    builder.append(NOW_MS, None, Some(&vec![1; bytes]), &[]);
    builder.build_validated()
}

/// Runs the histories until one fails.
fn run_all(seeds: impl Iterator<Item = u64>, open: Opener<'_>) -> Result<Events, String> {
    let mut events = Events::new();
    for seed in seeds {
        let (mut history, mut steps) = (VolumeHistory::new(seed, open), Vec::new());
        history.run(&mut steps).map_err(|violation| format!("seed {seed}: {violation}\n{steps:?}"))?;
        for (event, count) in history.events {
            *events.entry(event).or_default() += count;
        }
    }
    Ok(events)
}

#[test]
#[allow(clippy::print_stdout, reason = "the result of a long run")]
fn a_broker_with_many_logs_can_always_stop_and_start() {
    let seeds = seeds(0..1000).filter(|seed| seed % SEEDS_PER_HISTORY == 0).take(MAX_HISTORIES);
    let count = seeds.clone().count();
    let open = |disk, cache, options, now_ms| Log::open(disk, cache, options, now_ms, &mut |_| {});
    let events = run_all(seeds, &open).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{count} histories of a volume match the model: {events:?}");
    for event in [
        "creation rejected",
        "filled by another program",
        "indexes rebuilt after a clean stop",
        "out of bytes",
        "out of inodes",
    ] {
        assert!(count < 40 || events.contains_key(event), "no history has the event {event:?}");
    }
}

#[test]
#[cfg(feature = "planted-bugs")]
#[allow(clippy::print_stdout, reason = "the result of a long run")]
fn the_model_of_a_volume_finds_planted_bugs() {
    use odradek_log::PlantedBug;
    for bug in [PlantedBug::ShutdownFillsReserve, PlantedBug::InodesNotReserved] {
        let open = |disk, cache, options, now_ms| Log::open_with_bug(disk, cache, options, now_ms, bug);
        let Err(failure) = run_all(0..200, &open) else { panic!("no history finds {bug:?}") };
        println!("{bug:?}: {}", failure.lines().next().unwrap_or_default());
    }
}
