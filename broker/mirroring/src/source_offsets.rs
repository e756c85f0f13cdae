// SPDX-License-Identifier: Apache-2.0
//! What a leader remembers about the ends of the source's partition, and when it has learnt them.

use std::collections::VecDeque;

use odradek_model::{MonotonicTime, Offset};

/// The high watermarks that the source has reported. A partition has *reached* a moment once its last stable offset is at a high
/// watermark that the source has reported after that moment (docs/protocol/mirrors.md, "The sync point").
#[derive(Debug, Default)]
pub(crate) struct HighWatermarks {
    /// The highest value, and the latest request to which the source has responded with it.
    newest: Option<(Offset, MonotonicTime)>,
    /// When the highest value has first arrived.
    newest_since: Option<MonotonicTime>,
    /// An older report that is not reached yet. Under constant load, the newest one may never be.
    awaited: Option<(Offset, MonotonicTime)>,
    reached: Option<MonotonicTime>,
}

impl HighWatermarks {
    /// Notes that the source had committed nothing above `high_watermark` at the moment `asked`. A lower value than before proves nothing.
    pub(crate) fn observe(&mut self, high_watermark: Offset, asked: MonotonicTime, now: MonotonicTime) {
        if self.highest().is_some_and(|highest| high_watermark < highest) {
            return;
        }
        if self.highest() != Some(high_watermark) {
            self.newest_since = Some(now);
        }
        let asked = self.newest.map_or(asked, |(_, earlier)| asked.max(earlier));
        self.newest = Some((high_watermark, asked));
        self.awaited = self.awaited.or(self.newest);
    }

    /// Forgets the reports above the source's real high watermark. It has lost those records before they were copied.
    pub(crate) fn forget_above(&mut self, high_watermark: Offset) {
        if self.highest().is_some_and(|highest| highest > high_watermark) {
            *self = Self { reached: self.reached, ..Self::default() };
        }
    }

    /// Notes our own last stable offset.
    pub(crate) fn advance(&mut self, stable: Offset) {
        let is_reached = |report: &(Offset, MonotonicTime)| report.0 <= stable;
        if let Some((_, asked)) = self.newest.filter(is_reached).or(self.awaited.filter(is_reached)) {
            self.reached = Some(asked);
            self.awaited = self.newest.filter(|newest| !is_reached(newest));
        }
    }

    pub(crate) fn highest(&self) -> Option<Offset> {
        self.newest.map(|(offset, _)| offset)
    }

    pub(crate) fn reached(&self) -> Option<MonotonicTime> {
        self.reached
    }

    /// For how long the source has certainly had the same high watermark.
    pub(crate) fn unchanged_for_ms(&self) -> i64 {
        self.newest.zip(self.newest_since).map_or(0, |((_, asked), since)| asked.millis_since(since))
    }
}

/// The log starts that the source has reported, and that this partition has yet to follow.
#[derive(Debug, Default)]
pub(crate) struct LogStarts {
    /// Rising offsets, each with the time from which it may be applied. The times are rounded up to a tenth of the delay, so there
    /// are at most twelve entries, apart from those that are due.
    pending: VecDeque<(Offset, MonotonicTime)>,
    highest: Offset,
}

impl LogStarts {
    pub(crate) fn observe(&mut self, log_start: Offset, delay_ms: i64, now: MonotonicTime) {
        if log_start <= self.highest {
            return;
        }
        self.highest = log_start;
        let step = (delay_ms / 10).max(1);
        let due = MonotonicTime((now.0 + delay_ms).div_euclid(step) * step + step);
        self.pending.pop_back_if(|(_, last)| *last == due);
        self.pending.push_back((log_start, due));
        while self.pending.get(1).is_some_and(|(_, due)| *due <= now) {
            self.pending.pop_front();
        }
    }

    pub(crate) fn highest(&self) -> Offset {
        self.highest
    }

    /// The highest log start above ours whose delay has passed.
    pub(crate) fn due(&mut self, log_start: Offset, now: MonotonicTime) -> Option<Offset> {
        self.pending.retain(|(offset, _)| *offset > log_start);
        self.pending.iter().rev().find(|(_, due)| *due <= now).map(|(offset, _)| *offset)
    }

    /// When the next entry is due.
    pub(crate) fn next_due(&self) -> Option<MonotonicTime> {
        self.pending.front().map(|(_, due)| *due)
    }
}
