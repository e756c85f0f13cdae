// SPDX-License-Identifier: Apache-2.0
//! Other logs that share the cache of open files, and writes that fail while a file is closed.

use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, Outage, SimulatedDisk};
use odradek_harness::Random;
use odradek_log::{Log, LogSettings, SegmentCache};

use crate::harness::{DIR, NOW_MS, batch, new_disk, open_numbered};
use crate::model::Verdict;
use crate::model::history::History;
use crate::model::restarts::Start;

/// The other logs of the process. They have their own disk, which has no faults.
pub(crate) struct Neighbours {
    pub(crate) cache: Arc<SegmentCache>,
    capacity: usize,
    disk: SimulatedDisk,
    logs: Vec<Log>,
}

impl Neighbours {
    pub(crate) fn new(random: &mut Random) -> Self {
        let capacity = random.pick(&[0, 1, 1, 2, 100]);
        let cache = Arc::new(SegmentCache::new(random.pick(&[1, 3, 100]), 1 << 20).with_active_files(capacity));
        Self { cache, capacity, disk: new_disk(0), logs: Vec::new() }
    }

    fn append(&mut self) -> Verdict {
        while self.logs.len() < 2 {
            self.logs.push(open_numbered(&self.disk, &self.cache, self.logs.len(), LogSettings::default()));
        }
        for log in &mut self.logs {
            log.append(batch(NOW_MS, b"other"), 0, NOW_MS).map_err(|error| error.to_string())?;
        }
        let open = self.disk.open_handles();
        ensure!(open <= self.capacity as u64, "other logs have {open} open files");
        Ok(())
    }
}

impl History<'_> {
    /// May close files of the log between two steps.
    pub(crate) fn compete_for_files(&mut self) -> Verdict {
        let open = self.disk.open_handles();
        let event = match self.random.within(0, 7) {
            0 | 1 => self.process().neighbours.append().map(|()| "active file evicted")?,
            2 => self.close_idle_files().map(|()| "idle files closed")?,
            _ => return Ok(()),
        };
        if self.disk.open_handles() < open {
            self.note(format_args!("[{event}]"));
            self.count(event);
        }
        Ok(())
    }

    fn close_idle_files(&mut self) -> Verdict {
        self.process().neighbours.cache.close_idle_files(&|| false).map_err(|error| error.to_string())
    }

    /// The kernel loses unsynced batches of closed files. A flush may fail then, but must not report them as durable.
    pub(crate) fn lose_writes(&mut self) -> Verdict {
        self.process().neighbours.append()?;
        let files = self.disk.list(Path::new(DIR)).expect("listed");
        let segments = files.iter().filter(|file| file.name.ends_with("log") && self.has_all_faults);
        if segments.filter(|file| self.disk.fail_writeback_if_closed(&Path::new(DIR).join(&file.name))).count() == 0 {
            return Ok(());
        }
        if let Err(error) = self.log().flush() {
            ensure!(self.log().has_failed() || error.is_damage(), "a lost write does not count as damage");
            ensure!(self.log().flush().is_err(), "a retry reports the lost write as durable");
            self.count("lost write found");
        }
        self.model.durable_end = self.log().recovery_point().max(self.model.durable_end);
        self.end_process();
        self.disk.restart(Outage::PowerLoss);
        self.model.may_lack_snapshot = true;
        self.start(Start::Later { was_clean: false, has_lost_power: true })
    }
}
