// SPDX-License-Identifier: Apache-2.0
//! Locks the records of an offer for a member, and delays the records whose timestamp is in the future.
//!
//! The offer only describes what the log contains. Every decision is based on the current ranges, so concurrent fetches
//! do not need to hold a mutex between planning a read and acquiring its records.

use odradek_model::{Offset, Timestamp};

use super::SharePartition;
use crate::messages::{AT_ONCE, Acquired, Demand, Now, Owner};
use crate::offer::{Offer, Span};
use crate::planted::PlantedBug;
use crate::ranges::{Range, State, push, push_with_gaps};

/// Offsets of a delayed range, unless the bound forces joins. A range is read as a whole for each due record.
const MAX_RUN_OFFSETS: i64 = 1024;
/// Least time between two reads of delayed records, and so the most by which this makes them late.
const REREAD_INTERVAL_MS: i64 = 1000;

/// An acquisition in progress.
struct Acquisition<'a> {
    partition: &'a SharePartition,
    demand: &'a mut Demand,
    now: Now,
    lock: State,
    spare_locks: i64,
    spare_ranges: i64,
    spare_waiting_ranges: i64,
    largest_timestamp: Timestamp,
    changes: Vec<Range>,
    /// The first offset of the range that this acquisition halves, and the size of a half.
    halved: Option<(Offset, i64)>,
}

impl SharePartition {
    pub(crate) fn acquire(&mut self, owner: Owner, offer: &Offer, demand: &mut Demand, now: Now) -> Vec<Acquired> {
        if offer.plan.leader_epoch != self.writer.leader_epoch || self.is_changing_epoch || demand.is_met() {
            return Vec::new();
        }
        let mut acquisition = Acquisition {
            partition: self,
            demand,
            now,
            lock: self.lock(owner, now),
            spare_locks: self.spare_locks(),
            spare_ranges: self.spare_ranges(),
            spare_waiting_ranges: self.spare_waiting_ranges(),
            largest_timestamp: self.largest_timestamp,
            changes: Vec::new(),
            halved: None,
        };
        for source in self.sources(offer.plan.from, offer.end) {
            if self.ready_at(&source, now) <= now.monotonic && !acquisition.take_source(source, offer) {
                break;
            }
        }
        let Acquisition { mut changes, largest_timestamp, halved, .. } = acquisition;
        if let Some((first, records)) = halved {
            self.ranges.set_half(first, records);
        }
        // Delayed records that arrive one by one become one run.
        if let (Some(previous), Some(next)) = (self.ranges.all().last(), changes.first_mut())
            && previous.last + 1 == next.first
            && let Some(run) = self.join(*previous, *next, now).filter(|run| run.offsets() <= MAX_RUN_OFFSETS)
        {
            *next = run;
        }
        self.largest_timestamp = largest_timestamp;
        self.apply(&changes);
        let locked = changes.iter().filter(|range| range.owner().is_some());
        locked.map(|&Range { first, last, delivery_count, .. }| Acquired { first, last, delivery_count }).collect()
    }
}

impl Acquisition<'_> {
    /// Takes from the front of a ready range. Returns whether the next range may follow.
    fn take_source(&mut self, source: Range, offer: &Offer) -> bool {
        let partition = self.partition;
        let (isolated, is_last_attempt) = (partition.isolated_records(&source), partition.is_last_attempt(&source));
        if let Some(records) = isolated {
            if self.spare_locks < partition.spare_locks() || (is_last_attempt && self.demand.has_records) {
                return false;
            }
            self.spare_locks = self.spare_locks.min(records);
            self.halved = (!is_last_attempt).then_some((source.first, records));
        }
        if source.offsets() == 1 && !partition.is_unread(&source) {
            // The result replaces the source.
            self.spare_ranges += 1;
        } else if partition.may_exceed_bounds(&source) {
            self.spare_ranges = self.spare_ranges.max(1);
        }
        let end = offer.end.min(source.last + 1);
        let spans = &offer.spans[offer.spans.partition_point(|span| span.last < source.first)..];
        let mut kept = Vec::new();
        let stop = spans.iter().take_while(|span| span.first < end).find_map(|span| {
            let span = Span { first: span.first.max(source.first), last: span.last.min(source.last), ..*span };
            Some(self.take_span(&source, span, &mut kept)).filter(|next| *next <= span.last)
        });
        let next = stop.unwrap_or(end);
        push_with_gaps(&mut self.changes, source.first, next - 1, kept.iter().copied());
        if source.holes > 0 && next > source.first {
            let jobs = source.jobs() - kept.iter().map(Range::jobs).sum::<i64>();
            push(&mut self.changes, source.within(next, source.last).with_jobs(jobs));
        }
        if is_last_attempt && !kept.is_empty() {
            self.demand.records = 0;
        }
        stop.is_none() && isolated.is_none()
    }

    /// Adds the unfinished part of a span to `kept`. Returns the first offset that it has not decided.
    fn take_span(&mut self, source: &Range, span: Span, kept: &mut Vec<Range>) -> Offset {
        let finished_below = source.delayed_until();
        let is_finished = Some(span.timestamp) < finished_below;
        let is_finished = is_finished && !self.partition.context.planted.has(PlantedBug::JoinedFinishedRedelivered);
        if is_finished {
            return span.last + 1;
        }
        let is_early = source.delivery_count == 0 && span.timestamp > self.partition.due_until(self.now);
        if !span.is_exact && (is_early || finished_below.is_some_and(|time| span.timestamp >= time)) {
            // The ranges, the settings or the clock have changed since the plan. The next read opens the batch.
            return span.first;
        }
        if is_early {
            return if self.delay(source, span, kept) { span.last + 1 } else { span.first };
        }
        let mut records = (span.last - span.first + 1).min(self.spare_locks).min(self.spare_ranges);
        if self.demand.is_record_limit || (span.begins_batch && self.demand.is_met()) {
            records = records.min(self.demand.records);
        }
        if records <= 0 {
            return span.first;
        }
        push(
            kept,
            Range::new(span.first, span.first + records - 1, self.lock, source.delivery_count.saturating_add(1)),
        );
        self.spare_locks -= records;
        self.spare_ranges -= records;
        self.demand.records -= records;
        self.demand.has_records = true;
        if source.delivery_count == 0 {
            self.largest_timestamp = self.largest_timestamp.max(span.timestamp);
        }
        span.first + records
    }

    /// Returns false at a bound of ranges.
    fn delay(&mut self, source: &Range, span: Span, kept: &mut Vec<Range>) -> bool {
        let reread_at = if source.delayed_until().is_some() { self.now.after(REREAD_INTERVAL_MS) } else { AT_ONCE };
        let range = Range::new(span.first, span.last, State::Delayed { not_before: span.timestamp, reread_at }, 0);
        // Finished records between the two are earlier than the source's time, and so than both.
        if let Some(previous) = kept.last_mut()
            && let Some(run) = previous.joined(range).filter(|run| run.offsets() <= MAX_RUN_OFFSETS)
        {
            *previous = run;
            return true;
        }
        if self.spare_ranges <= 0 || (self.partition.is_unread(source) && self.spare_waiting_ranges <= 0) {
            return false;
        }
        self.spare_ranges -= 1;
        self.spare_waiting_ranges -= 1;
        kept.push(range);
        true
    }
}
