// SPDX-License-Identifier: Apache-2.0
//! Tests the positions by which logs are compared: the end of the log, its start, and the end of each epoch.
//!
//! For every sequence of appends, truncations and snapshots, these positions must be correct and must be the same
//! before and after a restart. Some of the snapshots are written while the log changes.

use odradek_disk::{Outage, SimulatedDisk};
use odradek_model::LogPosition;

use super::super::{MetadataLog, SnapshotJob, snapshot};
use super::{formatted, open, promise, records};
use crate::Image;

/// Length of the histories. Longer ones take minutes and have found nothing more.
const LENGTH: usize = 5;

#[derive(Clone, Copy, Debug)]
enum Step {
    AppendInTheSameEpoch,
    AppendInTheNextEpoch,
    SnapshotOfAll,
    SnapshotBelowTheLastBatch,
    TruncateTheLastBatch,
    TruncateToTheSnapshot,
    Reopen,
}

const STEPS: [Step; 7] = [
    Step::AppendInTheSameEpoch,
    Step::AppendInTheNextEpoch,
    Step::SnapshotOfAll,
    Step::SnapshotBelowTheLastBatch,
    Step::TruncateTheLastBatch,
    Step::TruncateToTheSnapshot,
    Step::Reopen,
];

/// A log and its expected content: the epoch and the end offset of each batch.
struct LogModel {
    disk: SimulatedDisk,
    log: MetadataLog,
    batches: Vec<LogPosition>,
    start: LogPosition,
    /// A snapshot that is complete only after the next step.
    unfinished: Option<(SnapshotJob, LogPosition)>,
    highest: i64,
}

impl LogModel {
    fn new() -> Self {
        let disk = formatted(1);
        let (log, _, _) = open(&disk);
        Self { disk, log, batches: Vec::new(), start: LogPosition::default(), unfinished: None, highest: 1 }
    }

    fn position(&self) -> LogPosition {
        self.batches.last().copied().unwrap_or_default()
    }

    fn append(&mut self, epoch: i64, count: i64) {
        let end = self.position().end;
        assert!(self.log.promise(promise(epoch)).expect("promises"));
        self.log.append(epoch, &records(end, count)).expect("appends");
        self.batches.push(LogPosition { epoch, end: end + count });
        self.highest = epoch;
    }

    fn image(&self, at: LogPosition) -> Image {
        let mut image = Image::empty();
        for batch in self.batches.iter().filter(|batch| batch.end <= at.end) {
            for record in records(image.end_offset(), batch.end - image.end_offset()) {
                image.apply_mut(batch.epoch, &record).expect("record is valid");
            }
        }
        image
    }

    fn snapshot(&mut self, at: LogPosition) {
        self.log.write_snapshot(&self.image(at)).expect("written");
        self.start = at;
    }

    fn begin_snapshot(&mut self, at: LogPosition) {
        let job = self.log.begin_snapshot(&self.image(at)).expect("a new segment");
        self.unfinished = job.map(|job| (job, at));
    }

    fn complete_snapshot(&mut self) {
        if let Some((job, at)) = self.unfinished.take() {
            self.log.complete_snapshot(job.run()).expect("written");
            self.start = at;
        }
    }

    /// The end of the records that cannot be truncated.
    fn committed(&self) -> LogPosition {
        self.unfinished.as_ref().map_or(self.start, |(_, at)| *at)
    }

    fn truncate(&mut self, to: LogPosition) {
        assert_eq!(self.log.truncate_to(to.end).expect("truncated"), to.end);
        self.batches.retain(|batch| batch.end <= to.end);
    }

    /// The end of the batch before the last one, if the last one is not in the snapshot.
    fn before_the_last(&self) -> Option<LogPosition> {
        let before = self.batches.iter().nth_back(1).copied().unwrap_or_default();
        (self.position() != self.committed() && before.end >= self.committed().end).then_some(before)
    }

    fn take(&mut self, step: Step) {
        let is_snapshot = matches!(step, Step::SnapshotOfAll | Step::SnapshotBelowTheLastBatch);
        if is_snapshot {
            self.complete_snapshot();
        }
        match (step, self.before_the_last()) {
            (Step::AppendInTheSameEpoch, _) => self.append(self.highest, 1),
            (Step::AppendInTheNextEpoch, _) => self.append(self.highest + 1, 2),
            (Step::SnapshotOfAll, _) => self.snapshot(self.position()),
            (Step::SnapshotBelowTheLastBatch, Some(before)) if before.end > 0 => self.begin_snapshot(before),
            (Step::TruncateTheLastBatch, Some(before)) => self.truncate(before),
            (Step::TruncateToTheSnapshot, _) => self.truncate(self.committed()),
            (Step::Reopen, _) => {
                self.unfinished = None;
                self.disk.restart(Outage::PowerLossOfAllUnsynced);
                self.log = open(&self.disk).0;
            }
            (Step::SnapshotBelowTheLastBatch | Step::TruncateTheLastBatch, _) => {}
        }
        if !is_snapshot {
            self.complete_snapshot();
        }
    }

    fn check(&self, history: &[Step]) {
        let log = &self.log;
        assert_eq!((log.position(), log.start()), (self.position(), self.start), "{history:?}");
        for epoch in 0..=self.highest + 1 {
            let known = |batch: &&LogPosition| batch.end >= self.start.end && batch.epoch <= epoch;
            let expected = self.batches.iter().rfind(known).copied().unwrap_or_default();
            assert_eq!(log.epoch_end(epoch), expected, "epoch {epoch}: {history:?}");
        }
    }
}

fn every_history(history: &mut Vec<Step>, checked: &mut usize) {
    let mut model = LogModel::new();
    for step in history.iter() {
        model.take(*step);
    }
    model.check(history);
    *checked += 1;
    if history.len() < LENGTH {
        for step in STEPS {
            history.push(step);
            every_history(history, checked);
            history.pop();
        }
    }
}

#[test]
fn positions_are_correct_after_every_short_history() {
    let mut checked = 0;
    every_history(&mut Vec::new(), &mut checked);
    assert_eq!(checked, (0..=LENGTH as u32).map(|length| STEPS.len().pow(length)).sum::<usize>());
}

/// Regression test for a bug that the simulation found: after truncation to its snapshot, a log kept the epoch of the
/// truncated records. It diverged from the other logs for ever, and compared as more advanced than it was.
#[test]
fn a_log_truncated_to_its_snapshot_has_the_epoch_of_the_snapshot() {
    let mut model = LogModel::new();
    model.append(1, 18);
    model.append(4, 1);
    model.snapshot(LogPosition { epoch: 1, end: 18 });
    model.truncate(LogPosition { epoch: 1, end: 18 });
    assert_eq!(model.log.position(), LogPosition { epoch: 1, end: 18 });
    assert_eq!(model.log.epoch_end(4), LogPosition { epoch: 1, end: 18 });
    model.append(4, 1);
    assert_eq!(model.log.position(), LogPosition { epoch: 4, end: 19 });
}

#[test]
#[should_panic(expected = "committed records up to 3 cannot be truncated to 2")]
fn a_truncation_below_the_snapshot_panics() {
    let mut model = LogModel::new();
    model.append(1, 3);
    model.snapshot(LogPosition { epoch: 1, end: 3 });
    let _ = model.log.truncate_to(2);
}

#[test]
#[should_panic(expected = "must have the epoch of its last record")]
fn a_snapshot_of_other_records_panics() {
    let mut model = LogModel::new();
    model.append(1, 3);
    let mut image = Image::empty();
    image.apply_mut(2, &records(0, 1)[0]).expect("record is valid");
    let _ = model.log.write_snapshot(&image);
}

#[test]
fn corruption_found_during_truncation_is_an_error() {
    let mut model = LogModel::new();
    for _ in 0..4 {
        model.append(1, 1);
    }
    let path = super::super::segment_path(super::dir(), 0);
    model.disk.corrupt(&path, 20, 1);
    let error = model.log.truncate_to(3).expect_err("damaged");
    assert!(error.is_fatal() && error.to_string().contains("at byte 0"), "{error}");
}

/// An old segment has the file name of the first segment of the new log.
#[test]
fn a_snapshot_that_ends_where_an_old_segment_begins_replaces_the_log_atomically() {
    let mut other = Image::empty();
    for record in records(0, 30) {
        other.apply_mut(8, &record).expect("record is valid");
    }
    let received = snapshot::encode(&other, false);
    let mut seen = std::collections::BTreeSet::new();
    for at in 0..80 {
        let mut model = LogModel::new();
        for _ in 0..3 {
            model.append(1, 10);
        }
        model.snapshot(LogPosition { epoch: 1, end: 10 });
        model.append(1, 5);
        model.disk.crash_at(Some(at));
        let done = model.log.install_snapshot(&received).is_ok();
        for outage in [Outage::ProcessDeath, Outage::PowerLoss] {
            model.disk.restart(outage);
        }
        model.take(Step::Reopen);
        let LogPosition { epoch, end } = model.log.position();
        assert!(matches!((epoch, end), (1, 35 | 30) | (8, 30)) && (!done || epoch == 8), "at {at}: {epoch} {end}");
        seen.insert((epoch, end));
        model.log.promise(promise(9)).expect("promises");
        model.log.append(9, &records(end, 1)).expect("appends");
        model.take(Step::Reopen);
        assert_eq!(model.log.position(), LogPosition { epoch: 9, end: end + 1 });
        if done {
            assert!(seen.len() > 1, "crashes must happen before and after the replacement: {seen:?}");
            return;
        }
    }
    panic!("the installation never ended");
}

#[test]
fn an_older_snapshot_is_refused() {
    let mut model = LogModel::new();
    model.append(1, 3);
    let older = model.log.image().expect("replays");
    model.append(1, 1);
    model.snapshot(LogPosition { epoch: 1, end: 4 });
    let error = model.log.install_snapshot(&snapshot::encode(&older, false)).expect_err("older");
    assert!(!error.is_fatal() && error.to_string().contains("4 records are committed"), "{error}");
    model.check(&[]);
}
