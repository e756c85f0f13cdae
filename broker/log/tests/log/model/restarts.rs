// SPDX-License-Identifier: Apache-2.0
//! Checkpoints, the end of the process, and recovery, which has faults too.

use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, Outage};
use odradek_log::{Log, LogOptions, LogRecoveryReport};

use crate::harness::{DIR, expected_log, topic_id};
use crate::model::Verdict;
use crate::model::history::{Checkpoints, History, Process};
use crate::model::open_files::Neighbours;

/// What precedes a start.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Start {
    First,
    Later { was_clean: bool, has_lost_power: bool },
}

impl History<'_> {
    fn present_offsets(&mut self) -> Checkpoints {
        let high_watermark = self.model.high_watermark;
        let log = self.log();
        let (recovery_point, log_start) = (log.recovery_point(), log.local_start().0);
        Checkpoints { high_watermark, recovery_point, log_start, first_dirty: log.first_dirty_offset() }
    }

    pub(crate) fn write_checkpoints(&mut self) {
        self.checkpoints = self.present_offsets();
        self.needs_checkpoint = false;
    }

    /// Each offset has a file of its own, so they are stored at different times.
    pub(crate) fn write_some_checkpoints(&mut self) {
        let present = self.present_offsets();
        match self.random.within(0, 3) {
            0 => self.checkpoints.high_watermark = present.high_watermark,
            1 => self.checkpoints.recovery_point = present.recovery_point,
            _ => self.checkpoints = present,
        }
    }

    /// Returns whether the shutdown is clean. Otherwise the log remains in use, if it can.
    pub(crate) fn close(&mut self) -> Result<bool, String> {
        let process = self.process();
        (process.pass, process.flush) = (None, None);
        let closed = process.log.close_clean();
        if self.tolerate(closed)?.is_none() || self.disk.is_crashed() {
            return Ok(false);
        }
        self.model.durable_end = self.model.end;
        self.write_checkpoints();
        Ok(true)
    }

    /// Ends the process, and returns whether the power has failed.
    pub(crate) fn end_process(&mut self) -> bool {
        // A killed process does not delete its temporary files.
        self.disk.crash_at(Some(0));
        self.process = None;
        let outages = [Outage::ProcessDeath, Outage::ProcessDeath, Outage::PowerLoss, Outage::PowerLossOfAllUnsynced];
        let outage = if self.has_all_faults { self.random.pick(&outages) } else { Outage::ProcessDeath };
        self.note(format_args!("\n  {outage:?}"));
        self.disk.restart(outage);
        self.model.may_lack_snapshot |= outage != Outage::ProcessDeath;
        outage != Outage::ProcessDeath
    }

    pub(crate) fn restart(&mut self, was_clean: bool) -> Verdict {
        self.model.durable_end = self.log().recovery_point().max(self.model.durable_end);
        let has_lost_power = self.end_process();
        if self.random.one_in(10) {
            self.delete_indexes();
        }
        self.start(Start::Later { was_clean, has_lost_power })
    }

    /// An administrator deletes the index files of one segment, or of all, to have them rebuilt.
    fn delete_indexes(&mut self) {
        let files = self.disk.list(Path::new(DIR)).expect("listed");
        let names: Vec<&str> = files.iter().map(|file| &file.name[..]).filter(|name| name.ends_with("index")).collect();
        if names.is_empty() {
            return;
        }
        let prefix = if self.random.one_in(3) { "" } else { &self.random.pick(&names)[..20] };
        self.note(format_args!("deletes {prefix}*index"));
        self.count("indexes deleted");
        for name in names.iter().filter(|name| name.starts_with(prefix)) {
            self.disk.remove_file(&Path::new(DIR).join(name)).expect("it was listed");
        }
        self.disk.sync_dir(Path::new(DIR)).expect("synced");
    }

    /// Opens the log, after any number of failed attempts, and compares it with the model.
    pub(crate) fn start(&mut self, start: Start) -> Verdict {
        let (is_new, mut was_clean, mut has_lost_power) = match start {
            Start::First => (true, false, false),
            Start::Later { was_clean, has_lost_power } => (false, was_clean, has_lost_power),
        };
        let mut writes_survived = was_clean || !has_lost_power;
        let neighbours = Neighbours::new(&mut self.random);
        let (mut log, report) = loop {
            let Checkpoints { high_watermark, recovery_point, log_start, .. } = self.checkpoints;
            let end_offset = if writes_survived { high_watermark.max(recovery_point) } else { recovery_point };
            let options = LogOptions {
                dir: DIR.into(),
                topic_id: topic_id(),
                settings: self.settings.clone(),
                had_clean_shutdown: was_clean,
                recovery_point,
                log_start_offset: log_start,
                expected: Some(odradek_log::ExpectedLog {
                    existed: !is_new,
                    ..expected_log(end_offset, writes_survived)
                }),
                reserve: None,
            };
            self.note(format_args!("opens, recovery point {recovery_point}, log start {log_start}"));
            let ends_process = self.random.one_in(3) && self.arm_fault(24);
            let cache = Arc::clone(&neighbours.cache);
            let opened = (self.open)(Arc::new(self.disk.clone()), cache, options, self.now_ms);
            let opened = self.tolerate(opened)?;
            self.disarm_fault();
            if let Some((_, report)) = &opened {
                ensure!(report.damage.is_none(), "the log counts as damaged: {report:?}");
            }
            match opened {
                Some(opened) if !ends_process => break opened,
                _ if self.disk.is_crashed() => self.count("crash in recovery"),
                None => self.count("recovery lacked a resource"),
                Some(_) => {}
            }
            if ends_process || self.random.one_in(2) {
                let is_power_loss = self.end_process();
                (was_clean, writes_survived) = (false, writes_survived && !is_power_loss);
                has_lost_power |= is_power_loss;
            }
        };
        self.adopt_offsets(&log, &report, has_lost_power)?;
        log.set_first_dirty_offset(self.checkpoints.first_dirty);
        self.process = Some(Process::new(log, neighbours));
        let Checkpoints { high_watermark, recovery_point, first_dirty, .. } = self.checkpoints;
        self.needs_checkpoint = high_watermark.max(recovery_point).max(first_dirty) > self.model.end;
        self.compare()
    }

    /// Checks that a recovered log starts and ends where it may, and takes that into the model.
    fn adopt_offsets(&mut self, log: &Log, report: &LogRecoveryReport, has_lost_power: bool) -> Verdict {
        let (start, end) = (log.local_start().0, log.log_end_offset());
        self.note(format_args!("has {start}..{end}"));
        let interrupted = std::mem::take(&mut self.interrupted);
        let stored_start = self.checkpoints.log_start;
        let written_end = interrupted.lowest_end.unwrap_or(self.model.end);
        let lowest_end = if has_lost_power { written_end.min(self.model.durable_end) } else { written_end };
        ensure!(end >= lowest_end, "the log ends at {end}, expected at least {lowest_end}: {report:?}");
        let highest_start =
            self.model.start.max(stored_start).max(interrupted.new_start.filter(|_| start == end).unwrap_or(0));
        ensure!(
            (stored_start..=highest_start).contains(&start),
            "the log starts at {start}, expected {stored_start} to {highest_start}"
        );
        ensure!(start == end || self.is_batch_end(end), "no batch ends at {end}");
        for (event, has_occurred) in [
            ("records lost", end < written_end),
            ("log start fell", start < self.model.start),
            ("torn write", report.is_torn),
        ] {
            if has_occurred {
                self.count(event);
            }
        }
        if has_lost_power {
            self.backup.clear();
        }
        self.model.cut(end);
        self.model.set_start(start);
        self.model.opened_at = end;
        self.model.reload_producers();
        Ok(())
    }
}
