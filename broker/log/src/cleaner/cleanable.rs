// SPDX-License-Identifier: Apache-2.0
//! Determines which part of a log can be compacted, and whether compaction is due (`LogCleanerManager` in Kafka). Must
//! not depend on other logs.

use crate::error::LogError;
use crate::log::Log;
use odradek_model::{Offset, Timestamp};

/// The sizes that decide when a log is compacted.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CleanableLog {
    /// Bytes of the segments that were compacted before.
    pub clean_bytes: u64,
    /// Bytes of later segments that can be compacted.
    pub dirty_bytes: u64,
    /// Whether a record may have waited for longer than `max.compaction.lag.ms`.
    pub is_overdue: bool,
    /// Whether expired tombstones or markers wait for the end of a hold ([`Log::hold_removals`]).
    pub is_held: bool,
    /// Whether the log should be compacted now.
    pub is_due: bool,
}

impl CleanableLog {
    /// The dirty part of the log, from 0 to 1. The dirtiest log is compacted first.
    pub fn dirty_ratio(&self) -> f64 {
        self.dirty_bytes as f64 / (self.clean_bytes + self.dirty_bytes).max(1) as f64
    }
}

/// The offsets that a pass can clean.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DirtyRange {
    /// Records below it have been compared with all earlier ones.
    pub(crate) start: Offset,
    /// Base offset of the first segment that cannot be cleaned.
    pub(crate) end: Offset,
}

impl Log {
    /// All records below this offset were compacted. To be checkpointed periodically; a lower one costs another pass.
    pub fn first_dirty_offset(&self) -> Offset {
        self.first_dirty_offset
    }

    /// Sets the checkpointed first dirty offset after the log was opened. An offset outside of the log is ignored.
    pub fn set_first_dirty_offset(&mut self, offset: Offset) {
        let is_valid = (self.local_start().0..=self.end).contains(&offset);
        self.first_dirty_offset = if is_valid { offset } else { 0 };
        self.assume_removals_in_clean_part();
    }

    /// How much can be compacted. `None` if the topic is not compacted, or there is nothing to do. A damaged log is not
    /// compacted either: a merged segment would make a hole look like a gap.
    ///
    /// Only sealed segments whose records are all below `committed` and older than `min.compaction.lag.ms` are
    /// compacted. `committed` is the high watermark or, with transactions, the last stable offset.
    ///
    /// # Errors
    /// Fails if the timestamps of a segment cannot be read.
    pub fn cleanable(&self, now_ms: Timestamp, committed: Offset) -> Result<Option<CleanableLog>, LogError> {
        let Some(compaction) = self.settings.compaction.filter(|_| !self.shared.is_damaged()) else { return Ok(None) };
        let range = self.dirty_range(now_ms, committed)?;
        let is_held = self.removals.is_pending && self.removals.is_held;
        let mut log = CleanableLog { clean_bytes: 0, dirty_bytes: 0, is_overdue: false, is_held, is_due: false };
        // The first batch of a segment is usually its oldest.
        let overdue_below = now_ms.saturating_sub(compaction.max_lag_ms);
        for pair in self.segments.windows(2).take_while(|pair| pair[0].base_offset < range.end) {
            let (segment, segment_end) = (&pair[0], pair[1].base_offset);
            if segment_end <= range.start {
                log.clean_bytes += segment.size();
                continue;
            }
            log.dirty_bytes += segment.size();
            if compaction.max_lag_ms < i64::MAX && !log.is_overdue {
                // Damage below the log start may hide the first timestamp until a pass has dropped it.
                log.is_overdue = !self.shared.damage.within(&(segment.base_offset..segment_end)).is_empty()
                    || (1..overdue_below).contains(&segment.first_timestamp(&*self.disk)?);
            }
        }
        log.is_due = log.is_overdue || log.dirty_ratio() > compaction.min_dirty_ratio || self.removals.is_due();
        Ok((log.dirty_bytes > 0 || self.removals.is_pending).then_some(log))
    }

    pub(crate) fn dirty_range(&self, now_ms: Timestamp, committed: Offset) -> Result<DirtyRange, LogError> {
        let start = self.first_dirty_offset.max(self.local_start().0);
        let min_lag_ms = self.settings.compaction.map_or(0, |compaction| compaction.min_lag_ms);
        let mut end = start;
        for (at, pair) in self.segments.windows(2).enumerate() {
            let segment_end = pair[1].base_offset;
            if segment_end <= start {
                continue;
            }
            if segment_end > committed {
                break;
            }
            if min_lag_ms > 0 {
                let newest = self.shared.newest_timestamp(self.timed_segment(at))?;
                if newest > now_ms.saturating_sub(min_lag_ms) {
                    break;
                }
            }
            end = segment_end;
        }
        Ok(DirtyRange { start, end })
    }
}
