// SPDX-License-Identifier: Apache-2.0
//! Steps that flush the log, or remove records from it.

use odradek_disk::DiskErrorKind;
use odradek_log::{CleanerOptions, CleaningPass, CleaningState, CleaningStep, Log, LogError, LogSettings};
use odradek_model::Offset;

use crate::harness::delete_locally;
use crate::model::Verdict;
use crate::model::expected::Presence;
use crate::model::history::{History, Interrupted};

/// Runs a pass until it has replaced one group of segments.
fn clean_group(log: &mut Log, pass: &mut CleaningPass) -> Result<CleaningState, LogError> {
    while pass.run_step()? != CleaningStep::Commit {}
    log.commit_cleaning(pass)
}

impl History<'_> {
    /// Raises the high watermark.
    pub(crate) fn commit(&mut self) {
        let lag = self.random.pick(&[0, 0, 3]);
        let committed = self.model.batches.iter().rfind(|batch| batch.next <= self.model.end - lag);
        let high_watermark = committed.map_or(0, |batch| batch.next).max(self.model.high_watermark);
        self.model.high_watermark = high_watermark;
        self.note(high_watermark);
        self.log().forget_committed_transactions(high_watermark);
    }

    /// Starts a flush, completes one, or both.
    pub(crate) fn flush(&mut self) -> Verdict {
        let (handle, end) = if let Some(started) = self.process().flush.take() {
            started
        } else {
            let started = (self.log().flush_handle(), self.model.end);
            if self.random.one_in(3) {
                self.note("starts");
                self.process().flush = Some(started);
                return Ok(());
            }
            started
        };
        let flushed = handle.run();
        let lacks_files = flushed.as_ref().is_err_and(|error| error.0.kind == DiskErrorKind::TooManyOpenFiles);
        ensure!(!lacks_files || !self.log().has_failed(), "a lack of open files has made the log read-only");
        if let Some(flushed) = self.tolerate(flushed)? {
            self.note(end);
            self.log().record_flush(flushed);
            self.model.durable_end = self.model.durable_end.max(end);
        }
        Ok(())
    }

    pub(crate) fn apply_retention(&mut self) -> Verdict {
        let (settings, now_ms, high_watermark) = (self.settings.clone(), self.now_ms, self.model.high_watermark);
        let (retention_ms, retention_bytes) = if self.random.one_in(2) {
            (Some(self.random.pick(&[0, 100, 300, 3000])), None)
        } else {
            (None, Some(self.random.within(0, 3000) as u64))
        };
        let log = self.log();
        log.set_settings(LogSettings { retention_ms, retention_bytes, ..settings.clone() });
        let deleted = log.apply_retention(now_ms, high_watermark);
        drop(log.take_deleted_files());
        log.set_settings(settings);
        let (start, size) = (log.local_start().0, log.size_bytes());
        self.note(format_args!("to {start}"));
        self.tolerate(deleted)?;
        ensure!((self.model.start..=high_watermark).contains(&start), "retention has moved the log start to {start}");
        ensure!(start == self.model.start || size >= retention_bytes.unwrap_or(0), "only {size} bytes are left");
        for batch in self.model.visible().take_while(|batch| batch.next <= start) {
            let is_expired = retention_ms.is_none_or(|limit| now_ms - batch.timestamp > limit);
            ensure!(is_expired, "retention has deleted offset {} too early", batch.base);
        }
        self.model.set_start(start);
        Ok(())
    }

    pub(crate) fn delete_records(&mut self) -> Verdict {
        let offset = self.random.within(self.model.start, self.model.high_watermark);
        self.note(offset);
        if self.model.visible().any(|batch| batch.base < offset && offset < batch.next) {
            self.count("log start in a batch");
        }
        if offset % 4 == 3 {
            return self.delete_in_steps(offset);
        }
        let deleted = self.log().advance_log_start(offset);
        drop(self.log().take_deleted_files());
        self.model.set_start(offset);
        // A leader stores the log start before it responds. A follower may do that later.
        self.needs_checkpoint |= self.tolerate(deleted)?.is_some() && self.random.one_in(2);
        Ok(())
    }

    /// Deletes records as a tiered partition does.
    fn delete_in_steps(&mut self, offset: Offset) -> Verdict {
        self.count("deletion in steps");
        let now_ms = self.now_ms;
        let deleted = delete_locally(self.log(), offset, now_ms);
        drop(self.log().take_deleted_files());
        let (has_failed, start) = (self.tolerate(deleted)?.is_none(), self.log().local_start().0);
        ensure!(start == offset || (has_failed && start == self.model.start), "the local start is {start}");
        self.model.set_start(start);
        Ok(())
    }

    /// Starts or continues a pass of compaction.
    pub(crate) fn clean(&mut self) -> Verdict {
        let mut pass = if let Some(pass) = self.process().pass.take() {
            pass
        } else {
            if !self.random.one_in(3) {
                self.commit();
                self.flush()?;
            }
            let (now_ms, high_watermark) = (self.now_ms, self.model.high_watermark);
            let options =
                CleanerOptions { offset_map_bytes: self.random.pick(&[120, 4096, 4096]), hash_secret: [1, 2] };
            let log = self.log();
            let bound = log.unstable_transactions().last_stable_offset(high_watermark).min(log.recovery_point());
            let started = log.start_cleaning(now_ms, bound, options);
            let Some(Some(pass)) = self.tolerate(started)? else { return Ok(()) };
            self.note(format_args!("below {bound}"));
            self.model.allow_cleaning(bound);
            pass
        };
        self.needs_comparison = true;
        for _ in 0..self.random.pick(&[0, 1, 100, 100, 100]) {
            let state = clean_group(self.log(), &mut pass);
            let Some(CleaningState::Running) = self.tolerate(state)? else { return Ok(()) };
            self.note("group");
        }
        // The next group may be copied before the log changes, and committed afterwards.
        for _ in 0..self.random.within(0, 8) {
            if self.tolerate(pass.run_step())?.is_none() {
                return Ok(());
            }
        }
        self.process().pass = Some(pass);
        Ok(())
    }

    /// Lowers the checkpoints before a truncation to `end`, as a follower does.
    fn plan_truncation(&mut self, end: Offset) {
        self.process().is_leader = false;
        self.backup.clear();
        self.checkpoints.recovery_point = self.checkpoints.recovery_point.min(end);
        self.checkpoints.high_watermark = self.checkpoints.high_watermark.min(end);
        if let Some((_, flushed)) = &mut self.process().flush {
            *flushed = end.min(*flushed);
        }
        (self.needs_checkpoint, self.needs_comparison) = (true, true);
    }

    /// Truncates uncommitted records; after an unclean election any, also below the log start.
    pub(crate) fn truncate(&mut self) -> Verdict {
        let lowest = if self.random.one_in(4) { (self.model.start - 3).max(0) } else { self.model.high_watermark };
        if lowest == self.model.end {
            return Ok(());
        }
        let (offset, now_ms) = (self.random.within(lowest, self.model.end - 1), self.now_ms);
        self.note(offset);
        // The model does not know which batches compaction has left below the log start.
        let exact = self.model.visible().rfind(|batch| batch.next <= offset).map(|last| last.next);
        self.model.may_lack_snapshot |= exact.is_none();
        self.plan_truncation(exact.unwrap_or(0));
        let truncated = self.log().truncate_to(offset, now_ms);
        let Some(end) = self.tolerate(truncated)? else {
            self.interrupt_truncation(exact.unwrap_or(0), exact.is_none().then_some(offset));
            return Ok(());
        };
        ensure!(end <= offset && exact.is_none_or(|exact| end == exact), "truncated to {end}, expected {exact:?}");
        self.model.cut(end);
        self.model.reload_producers();
        Ok(())
    }

    /// Deletes all records and starts again, usually at a later offset.
    pub(crate) fn start_again(&mut self) -> Verdict {
        let (offset, now_ms) = ((self.model.end + self.random.within(-2, 9)).max(0), self.now_ms);
        self.note(offset);
        self.plan_truncation(0);
        let truncated = self.log().truncate_fully(offset, now_ms);
        if self.tolerate(truncated)?.is_some() {
            self.model.cut(0);
            self.model.end = offset;
            self.model.set_start(offset);
        } else {
            self.model.may_lack_snapshot = true;
            self.interrupt_truncation(0, Some(offset));
        }
        Ok(())
    }

    /// A log that can still be used is unchanged.
    fn interrupt_truncation(&mut self, lowest_end: Offset, new_start: Option<Offset>) {
        if self.disk.is_crashed() || self.log().has_failed() {
            self.count("truncation interrupted");
            self.interrupted = Interrupted { lowest_end: Some(lowest_end), new_start };
        }
    }

    /// Whether the log may end at this offset without being empty.
    pub(crate) fn is_batch_end(&self, offset: Offset) -> bool {
        self.model.batches.iter().any(|batch| batch.next == offset && batch.presence != Presence::Gone)
    }
}
