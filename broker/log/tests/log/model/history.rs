// SPDX-License-Identifier: Apache-2.0
//! One history: chooses the steps and their faults. It uses the log as a partition and a data folder do.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, Resource, Shortage, SimulatedDisk};
use odradek_harness::Random;
use odradek_log::{
    CleaningPass, CompactionSettings, FlushHandle, Log, LogError, LogOptions, LogRecoveryReport, LogSettings,
    SegmentCache, SegmentVerification,
};
use odradek_model::Offset;

use crate::harness::{DIR, NOW_MS, new_disk};
use crate::model::expected::{ExpectedLog, PRODUCER_EXPIRATION_MS};
use crate::model::open_files::Neighbours;
use crate::model::readers::HeldRead;
use crate::model::restarts::Start;
use crate::model::{Events, Verdict};

/// Opens the log, with or without a planted bug.
pub(crate) type Opener<'a> = &'a (
        dyn Fn(Arc<dyn Disk>, Arc<SegmentCache>, LogOptions, i64) -> Result<(Log, LogRecoveryReport), LogError> + Sync
    );

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Lead,
    Follow,
    Retry,
    NewEpoch,
    Commit,
    Flush,
    Checkpoint,
    Retention,
    DeleteRecords,
    Clean,
    Truncate,
    StartAgain,
    Read,
    Verify,
    Backup,
    Wait,
    LoseWrites,
    Stop,
    Crash,
}

/// Each step with its weight, and the number of file operations among which a fault is placed.
const STEPS: [(Step, i64, i64); 19] = [
    (Step::Lead, 24, 12),
    (Step::Follow, 8, 16),
    (Step::Retry, 1, 4),
    (Step::NewEpoch, 3, 5),
    (Step::Commit, 8, 0),
    (Step::Flush, 8, 8),
    (Step::Checkpoint, 3, 0),
    (Step::Retention, 2, 20),
    (Step::DeleteRecords, 3, 10),
    (Step::Clean, 8, 40),
    (Step::Truncate, 2, 16),
    (Step::StartAgain, 1, 24),
    (Step::Read, 4, 4),
    (Step::Verify, 5, 6),
    (Step::Backup, 3, 0),
    (Step::Wait, 2, 0),
    (Step::LoseWrites, 1, 0),
    (Step::Stop, 2, 20),
    (Step::Crash, 2, 0),
];

/// What the data folder has stored about the log.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Checkpoints {
    pub(crate) high_watermark: Offset,
    pub(crate) recovery_point: Offset,
    pub(crate) log_start: Offset,
    pub(crate) first_dirty: Offset,
}

/// What an interrupted step may have done. The next start shows it.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Interrupted {
    /// The log may end here, or at any later batch of the model.
    pub(crate) lowest_end: Option<Offset>,
    /// The log may be empty and start here.
    pub(crate) new_start: Option<Offset>,
}

/// What the process has in memory.
pub(crate) struct Process {
    pub(crate) log: Log,
    pub(crate) neighbours: Neighbours,
    pub(crate) pass: Option<CleaningPass>,
    /// A flush that has not run yet, and the log end offset that it covers.
    pub(crate) flush: Option<(FlushHandle, Offset)>,
    pub(crate) held: Vec<HeldRead>,
    pub(crate) verification: Option<SegmentVerification>,
    pub(crate) is_leader: bool,
}

impl Process {
    pub(crate) fn new(log: Log, neighbours: Neighbours) -> Self {
        Self { log, neighbours, pass: None, flush: None, held: Vec::new(), verification: None, is_leader: false }
    }
}

pub(crate) struct History<'a> {
    pub(crate) open: Opener<'a>,
    pub(crate) random: Random,
    pub(crate) disk: SimulatedDisk,
    pub(crate) settings: LogSettings,
    pub(crate) process: Option<Process>,
    pub(crate) model: ExpectedLog,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) interrupted: Interrupted,
    /// Older copies of the files. They are dropped when records are truncated or lost, since no file would reveal a copy with
    /// other records at the same offsets.
    pub(crate) backup: BTreeMap<String, Vec<u8>>,
    /// Whether the log was truncated, so that the checkpoints have to be written before the next step.
    pub(crate) needs_checkpoint: bool,
    /// Whether the model has to learn what compaction has removed.
    pub(crate) needs_comparison: bool,
    pub(crate) now_ms: i64,
    /// The highest leader epoch so far.
    pub(crate) epoch: i32,
    /// The producers that write. Those with an odd id use transactions.
    pub(crate) producers: [i64; 4],
    /// Whether the history has power losses and shortages. With kills alone, the log may forget less.
    pub(crate) has_all_faults: bool,
    /// Calls that had lacked a resource before the present step.
    shortages: u64,
    pub(crate) events: Events,
    steps: String,
}

impl<'a> History<'a> {
    pub(crate) fn new(seed: u64, open: Opener<'a>) -> Self {
        let mut random = Random::new(seed);
        let compaction =
            CompactionSettings { delete_retention_ms: random.pick(&[0, 1000]), ..CompactionSettings::default() };
        let settings = LogSettings {
            segment_bytes: random.pick(&[300, 600, 1200, 3000]),
            index_interval_bytes: random.pick(&[1, 200, 4096]),
            segment_ms: random.pick(&[4000, i64::MAX]),
            retention_ms: None,
            compaction: Some(compaction),
            producer_id_expiration_ms: PRODUCER_EXPIRATION_MS,
            ..LogSettings::default()
        };
        Self {
            open,
            has_all_faults: !random.one_in(4),
            random,
            disk: new_disk(seed),
            settings,
            process: None,
            model: ExpectedLog::default(),
            checkpoints: Checkpoints::default(),
            interrupted: Interrupted::default(),
            backup: BTreeMap::new(),
            needs_checkpoint: false,
            needs_comparison: false,
            now_ms: NOW_MS,
            epoch: 0,
            producers: [0, 1, 3, 5],
            shortages: 0,
            events: Events::new(),
            steps: String::new(),
        }
    }

    pub(crate) fn run(&mut self) -> Verdict {
        self.disk.set_now_ms(self.now_ms);
        self.start(Start::First)?;
        // Each history lacks some kinds of steps and prefers others, so that rare sequences occur.
        let mut choices = Vec::new();
        for (step, weight, calls) in STEPS {
            let factor = if step == Step::Lead { 1 } else { self.random.pick(&[0, 1, 1, 2]) };
            choices.extend((0..weight * factor).map(|_| (step, calls)));
        }
        if self.random.one_in(3) {
            // A marker is removed by the third pass over it.
            choices.extend([(Step::Clean, 40); 24]);
            choices.retain(|(step, _)| !matches!(step, Step::StartAgain | Step::Checkpoint));
        }
        let fault_interval = self.random.pick(&[3, 6, 20]);
        for _ in 0..self.random.within(20, 90) {
            let (step, calls) = self.random.pick(&choices);
            self.now_ms += self.random.within(1, 20);
            self.disk.set_now_ms(self.now_ms);
            self.compete_for_files()?;
            self.note(format_args!("\n{step:?}"));
            let ends_process = calls > 0 && self.random.one_in(fault_interval) && self.arm_fault(calls);
            let was_clean = self.take_step(step)?;
            let had_fault = self.disarm_fault();
            if self.disk.is_crashed() {
                self.count("crash in a step");
            }
            if ends_process || was_clean || step == Step::Crash || self.log().has_failed() {
                self.restart(was_clean)?;
            } else if self.needs_comparison || had_fault || self.random.one_in(8) {
                self.compare()?;
            }
            if self.needs_checkpoint {
                self.write_checkpoints();
            }
        }
        self.compare()?;
        self.restart(false)?;
        self.damage_a_file()
    }

    /// Returns whether the log was closed cleanly.
    fn take_step(&mut self, step: Step) -> Result<bool, String> {
        match step {
            Step::Lead => self.append_as_leader()?,
            Step::Follow => self.append_as_follower()?,
            Step::Retry => self.repeat_batch()?,
            Step::NewEpoch => self.become_leader()?,
            Step::Commit => self.commit(),
            Step::Flush => self.flush()?,
            Step::Checkpoint => self.write_some_checkpoints(),
            Step::Retention => self.apply_retention()?,
            Step::DeleteRecords => self.delete_records()?,
            Step::Clean => self.clean()?,
            Step::Truncate => self.truncate()?,
            Step::StartAgain => self.start_again()?,
            Step::Read => self.read()?,
            Step::Verify => self.verify()?,
            Step::Backup => self.backup = self.files(),
            Step::Wait => self.now_ms += self.random.pick(&[1000, PRODUCER_EXPIRATION_MS]),
            Step::LoseWrites => self.lose_writes()?,
            Step::Stop => return self.close(),
            Step::Crash => {}
        }
        Ok(false)
    }

    /// Places a fault at one of the next file operations, mostly at an early one. Returns whether it ends the process, which
    /// happens after the step at the latest.
    pub(crate) fn arm_fault(&mut self, calls: i64) -> bool {
        let calls = self.random.pick(&[1, calls / 2, calls, calls]);
        let after = self.random.within(0, calls - 1) as u64;
        if !self.has_all_faults || self.random.one_in(2) {
            self.note(format_args!("[crash at call {after}]"));
            self.disk.crash_at(Some(after));
            return true;
        }
        let resource = self.random.pick(&[Resource::Space, Resource::Space, Resource::OpenFiles]);
        let shortage = Shortage { resource, after, times: self.random.pick(&[1, 1, 2, 3, u64::MAX]) };
        self.note(format_args!("[{shortage:?}]"));
        self.disk.set_shortage(Some(shortage));
        false
    }

    /// Returns whether a call has failed since the last time.
    pub(crate) fn disarm_fault(&mut self) -> bool {
        let had_fault = self.had_fault();
        self.model.may_lack_snapshot |= self.disk.counts().shortages > self.shortages;
        self.shortages = self.disk.counts().shortages;
        self.disk.crash_at(None);
        self.disk.set_shortage(None);
        had_fault
    }

    pub(crate) fn had_fault(&self) -> bool {
        self.disk.is_crashed() || self.disk.counts().shortages > self.shortages
    }

    /// The value of a result; `None` for an error that a fault explains.
    pub(crate) fn tolerate<T>(&mut self, result: Result<T, impl Display>) -> Result<Option<T>, String> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) => {
                ensure!(self.had_fault(), "an error without a fault: {error}");
                self.note(format_args!("fails: {error}"));
                Ok(None)
            }
        }
    }

    pub(crate) fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("the process runs")
    }

    pub(crate) fn log(&mut self) -> &mut Log {
        &mut self.process().log
    }

    pub(crate) fn note(&mut self, text: impl Display) {
        write!(self.steps, "{text} ").expect("a string takes all text");
    }

    pub(crate) fn count(&mut self, event: &'static str) {
        *self.events.entry(event).or_default() += 1;
    }

    /// The steps so far, and the files.
    pub(crate) fn describe(&self) -> String {
        let files = self.disk.list(Path::new(DIR)).unwrap_or_default();
        let files: Vec<_> =
            files.iter().map(|file| format!("{} ({})", file.name.trim_start_matches('0'), file.len)).collect();
        format!("segment.bytes {}{}\nfiles: {}", self.settings.segment_bytes, self.steps, files.join(", "))
    }
}
