// SPDX-License-Identifier: Apache-2.0
//! Decides which offsets the next fetch reads, within the limits on the number of locks and ranges.

use odradek_model::{MonotonicTime, Offset, Timestamp};
use odradek_share_state::MAX_STORED_RANGES;

use super::SharePartition;
use crate::messages::{AT_ONCE, NEVER, Now};
use crate::offer::ReadPlan;
use crate::planted::PlantedBug;
use crate::ranges::{Range, State};

/// Ranges of a share partition: 10,000 locks, 4,000 waiting ranges and 1,000 for splitting those. The rest of
/// [`MAX_STORED_RANGES`] is for splitting the first range.
const MAX_RANGES: i64 = 15_000;
/// A read continues to the next ready range across this many offsets, whose headers cost less than another request.
const MAX_READ_GAP: i64 = 100;
/// Ranges in one read: the records of one poll of Java's consumer.
const MAX_READ_RANGES: usize = 500;
/// How often a waiting fetch looks whether other share partitions have freed ranges, or the wall clock has jumped.
const RECHECK_INTERVAL_MS: i64 = 1000;
/// Ranges are halved after this number of attempts at the latest, which is half of Kafka's highest limit. With a limit of
/// 1,000, a poison record would otherwise take its whole batch through 500 attempts.
const MAX_ATTEMPTS_AS_BATCH: i16 = 13;
/// A missing or damaged object needs a person; this is how long its jobs wait after the repair.
const UNREADABLE_RETRY_MS: i64 = 5000;

pub(crate) enum NextRead {
    Ready(ReadPlan),
    /// Nothing can be acquired before `until`, unless the share partition or the log changes.
    Wait {
        until: MonotonicTime,
        is_at_range_limit: bool,
    },
}

impl SharePartition {
    pub(crate) fn next_read(&mut self, log_end: Offset, now: Now) -> NextRead {
        self.next_read_from(0, log_end, now)
    }

    /// Ignores the ranges that begin below `from`.
    pub(crate) fn next_read_from(&mut self, from: Offset, log_end: Offset, now: Now) -> NextRead {
        let (mut until, mut is_at_range_limit) = (NEVER, false);
        if self.spare_locks() <= 0 || self.is_changing_epoch {
            return NextRead::Wait { until, is_at_range_limit };
        }
        while self.config.delay_by_timestamp && self.spare_waiting_ranges() <= 0 && self.join_closest(now) {}
        let spare = self.spare_ranges();
        let mut ready = self.sources(from, log_end).filter(|range| {
            let ready_at = self.ready_at(range, now);
            if ready_at > now.monotonic {
                until = until.min(ready_at);
                return false;
            }
            let fits = if self.is_unread(range) {
                spare > 0 && self.spare_waiting_ranges() > 0
            } else {
                spare > 0 || range.offsets() == 1 || self.may_exceed_bounds(range)
            };
            is_at_range_limit |= !fits;
            fits
        });
        let Some(first) = ready.next() else {
            if is_at_range_limit || until != NEVER {
                until = until.min(now.after(RECHECK_INTERVAL_MS));
            }
            return NextRead::Wait { until, is_at_range_limit };
        };
        let mut plan = ReadPlan {
            leader_epoch: self.writer.leader_epoch,
            from: first.first,
            end: first.last + 1,
            is_backlog: self.is_unread(&first),
            max_records: self.spare_locks(),
            due_until: self.due_until(now),
            delayed_from: first.delayed_until(),
        };
        if let Some(records) = self.isolated_records(&first) {
            plan.end = first.first + records;
        } else {
            for range in ready.take(MAX_READ_RANGES) {
                let is_alike = range.delayed_until().is_some() == plan.delayed_from.is_some();
                if !is_alike || range.first - plan.end > MAX_READ_GAP || self.isolated_records(&range).is_some() {
                    break;
                }
                plan.end = range.last + 1;
                plan.delayed_from = plan.delayed_from.min(range.delayed_until());
            }
        }
        NextRead::Ready(ReadPlan { end: plan.end.min(log_end), ..plan })
    }

    /// Leaves the range that begins at `first` out of the plans for a while. One interval covers all such ranges, because
    /// a lost object can contain thousands. A readable range that becomes due between them waits for the same retry.
    pub(crate) fn postpone_read(&mut self, first: Offset, now: Now) {
        let earlier = self.unreadable.take().filter(|(_, until)| *until > now.monotonic);
        let (lowest, highest) = earlier.map_or((first, first), |(offsets, _)| offsets.into_inner());
        self.unreadable = Some((lowest.min(first)..=highest.max(first), now.after(UNREADABLE_RETRY_MS)));
    }

    /// The waiting ranges that begin in `from..end`, and the unread offsets. Those wait while writes fail: their
    /// acknowledgements would fail too.
    pub(super) fn sources(&self, from: Offset, end: Offset) -> impl Iterator<Item = Range> {
        let all = if self.totals().waiting_ranges > 0 { self.ranges.all() } else { &[] };
        let ranges =
            all[all.partition_point(|range| range.first < from)..].iter().take_while(move |range| range.first < end);
        let unread = self.unread(end).filter(|unread| unread.first >= from && !self.writes.is_failing);
        ranges.filter(|range| range.is_waiting()).copied().chain(unread)
    }

    pub(super) fn is_unread(&self, range: &Range) -> bool {
        range.first == self.ranges.end()
    }

    pub(super) fn ready_at(&self, range: &Range, now: Now) -> MonotonicTime {
        let reread_at = match range.state {
            State::Delayed { reread_at, .. } => reread_at.max(self.reread_at),
            _ => AT_ONCE,
        };
        let unreadable = self.unreadable.as_ref().filter(|(offsets, _)| offsets.contains(&range.first));
        let retry_at = unreadable.map_or(AT_ONCE, |(_, until)| *until);
        now.after(self.due_time(range).saturating_sub(now.wall)).max(reread_at).max(retry_at)
    }

    pub(super) fn due_until(&self, now: Now) -> Timestamp {
        if self.config.delay_by_timestamp { now.wall.max(0) } else { Timestamp::MAX }
    }

    /// For a range that has failed often, how many of its records are handed out, without any others.
    pub(super) fn isolated_records(&self, range: &Range) -> Option<i64> {
        if self.is_last_attempt(range) {
            return Some(1);
        }
        (range.delivery_count >= ((self.config.delivery_count_limit + 1) / 2).clamp(2, MAX_ATTEMPTS_AS_BATCH))
            .then(|| if range.half > 0 { range.offsets().min(range.half.into()) } else { (range.offsets() / 2).max(1) })
    }

    /// Whether a crash of the next worker would use up the attempts of these records. False for a first attempt, even if it
    /// is the only one: those records are under no suspicion.
    pub(super) fn is_last_attempt(&self, range: &Range) -> bool {
        range.delivery_count >= (self.config.delivery_count_limit - 1).max(1) && !range.is_released_batch()
    }

    /// Postponed dead letters do not count, since a lost object would otherwise stop the queue. The bounds of ranges limit them.
    pub(super) fn spare_locks(&self) -> i64 {
        let totals = self.totals();
        i64::from(self.config.max_record_locks)
            - totals.locked_records
            - (totals.archiving_records - totals.postponed_records)
    }

    pub(super) fn spare_ranges(&self) -> i64 {
        let own = self.totals().reserved_ranges();
        self.context.budget.spare_ranges(&self.payer.account, own).min(MAX_RANGES - own).max(0)
    }

    pub(super) fn spare_waiting_ranges(&self) -> i64 {
        self.context.budget.limits.max_waiting_ranges as i64 - self.totals().waiting_ranges
    }

    /// The first range can always be split once. Otherwise ranges of several records could fill a bound for ever.
    pub(super) fn may_exceed_bounds(&self, range: &Range) -> bool {
        range.first == self.ranges.start() && self.totals().reserved_ranges() < MAX_STORED_RANGES as i64
    }

    /// Joins neighbours if all records that were handed out in and between them are earlier than both.
    pub(super) fn join(&self, earlier: Range, later: Range, now: Now) -> Option<Range> {
        let largest = self.largest_timestamp;
        let largest = if self.context.planted.has(PlantedBug::JoinIgnoresLargestTimestamp) { 0 } else { largest };
        let mut joined = earlier.joined(later).filter(|range| range.delayed_until() > Some(largest.max(now.wall)))?;
        if self.context.planted.has(PlantedBug::JoinTakesLaterTime) {
            joined.state = std::cmp::max_by_key(earlier, later, Range::delayed_until).state;
        }
        Some(joined)
    }

    /// Joins the pairs that give the shortest ranges; an eighth of the bound, so that scans are rare. Returns whether it
    /// found any.
    fn join_closest(&mut self, now: Now) -> bool {
        let ranges = self.ranges.all().iter();
        let ranges = ranges
            .filter(|range| !(self.context.planted.has(PlantedBug::JoinAcrossAcquired) && range.owner().is_some()));
        let mut pairs: Vec<_> =
            ranges.clone().zip(ranges.skip(1)).filter_map(|(a, b)| self.join(*a, *b, now)).collect();
        pairs.sort_by_key(Range::offsets);
        pairs.truncate(self.context.budget.limits.max_waiting_ranges / 8 + 1);
        pairs.sort_by_key(|range| range.first);
        pairs.dedup_by(|later, earlier| later.first <= earlier.last);
        self.apply(&pairs)
    }
}
