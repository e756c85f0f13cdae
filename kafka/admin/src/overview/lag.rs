// SPDX-License-Identifier: Apache-2.0
//! The lag of a group in one partition, and in several together (docs/guides/console.md, "Lag").

use odradek_model::{Offset, Timestamp, TopicId};
use odradek_records::{COUNTED_OFFSETS, UnreadRecords, record_age};
use odradek_wire::messages::DescribeShareGroupOffsetsResponsePartition;
use schemars::JsonSchema;
use serde::Serialize;

use super::jobs::Jobs;

/// A running group with this lag in time does not keep up. Consumers commit every 5 s by default, and an estimate of the
/// console can be wrong by the 30 s between its samples.
pub const LAGGING_MS: i64 = 60_000;

/// The position of a group in a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PartitionLag {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// The committed offset, if there is one. For a share group its first unfinished offset.
    pub committed: Option<Offset>,
    /// The high watermark; null if no leader has reported it.
    pub end: Option<Offset>,
    /// The records that a `read_committed` consumer still gets, if all open transactions commit. Null without a
    /// committed offset, with one beyond the end, or if the leader does not respond. For a share group its unfinished offsets.
    pub lag: Option<i64>,
    /// The age of the first unread record; null if it is unknown.
    pub lag_time: Option<LagTime>,
    /// Whether `lag` was counted. Otherwise it is an upper bound, which can include offsets without a record.
    pub lag_is_exact: bool,
    /// The log start offset; null if no leader has reported it.
    pub start: Option<Offset>,
    /// The last stable offset; null if no leader has reported it.
    pub stable: Option<Offset>,
    /// The offset of the first unread record; null if it is unknown.
    pub first_unread: Option<Offset>,
    /// For at least this many milliseconds the group has not advanced, although it lags. Only the console observes it.
    pub stalled_ms: Option<i64>,
    /// Only for a share group, if the leader has reported its jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<Jobs>,
    /// Whether the group is a share group. Its lag does not follow from the offsets.
    #[serde(skip)]
    pub is_shared: bool,
    /// Distinguishes the topic from a deleted one with the same name.
    #[serde(skip)]
    pub topic_id: Option<TopicId>,
}

/// The age of the first record that a group has not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LagTime {
    /// The age in milliseconds; 0 if the group has read all records.
    pub ms: i64,
    /// How it was found.
    pub source: LagSource,
}

/// How the age of a record was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum LagSource {
    /// From the timestamp of the record's batch, or there is no such record.
    Record,
    /// From the times at which the console saw the end of the partition before and behind the record.
    Estimate,
    /// The record is at least this old: it existed when the console first saw the partition, or a later one has this age.
    LowerBound,
}

/// How a lag in records relates to the true number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum LagAccuracy {
    /// The records were counted.
    #[default]
    Exact,
    /// The lag can include transaction markers, aborted records, and records that compaction has removed.
    UpperBound,
    /// The lag of a partition is unknown.
    LowerBound,
    /// The lag of a partition is unknown, and that of another is an upper bound.
    Estimate,
}

impl LagAccuracy {
    /// The words before the number, with a space.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Exact => "",
            Self::UpperBound => "up to ",
            Self::LowerBound => "at least ",
            Self::Estimate => "about ",
        }
    }
}

impl PartitionLag {
    pub(super) fn of_queue(topic: &str, found: &DescribeShareGroupOffsetsResponsePartition, now: Timestamp) -> Self {
        let known = |number: i64| (found.error_code == 0 && number >= 0).then_some(number);
        let (lag, queue) = (known(found.lag), found.queue.as_ref().map(|counts| Jobs::new(counts, found.removed, now)));
        let is_idle = queue.map(Jobs::due).or(lag) == Some(0);
        let age = if is_idle { Some(0) } else { queue.and_then(|jobs| jobs.oldest_age_ms) };
        Self {
            topic: topic.to_owned(),
            partition: found.partition_index,
            committed: known(found.start_offset),
            lag,
            lag_time: age.map(|ms| LagTime { ms, source: LagSource::Record }),
            lag_is_exact: lag == Some(0),
            queue,
            is_shared: true,
            ..Self::default()
        }
    }

    /// Sets the offsets of the partition, and the lag as far as they tell it.
    pub fn set_range(&mut self, start: Option<Offset>, end: Option<Offset>) {
        (self.start, self.end) = (start, end);
        if !self.is_shared {
            self.set_lag(0, false);
        }
    }

    /// Corrects the lag by a count of the unread records.
    pub fn set_count(&mut self, count: UnreadRecords, now: Timestamp) {
        self.first_unread = count.first.filter(|_| !count.may_have_earlier).map(|(offset, _)| offset);
        let age = count.first.and_then(|(_, timestamp)| record_age(timestamp, now));
        if self.first_unread.is_none() {
            // An estimate may be that of an aborted record, and a small lower bound would hide a lag.
            self.lag_time = age.filter(|ms| *ms >= LAGGING_MS).map(|ms| LagTime { ms, source: LagSource::LowerBound });
        } else if let Some(ms) = age {
            self.lag_time = Some(LagTime { ms, source: LagSource::Record });
        }
        self.set_lag(count.skipped, count.is_exact);
    }

    fn set_lag(&mut self, skipped: i64, is_exact: bool) {
        let range = self.position().zip(self.end).filter(|_| !self.is_beyond_end());
        self.lag = range.map(|(position, end)| (end - position - skipped).max(0));
        self.lag_is_exact = is_exact || self.lag == Some(0);
        if self.lag == Some(0) {
            self.lag_time = Some(LagTime { ms: 0, source: LagSource::Record });
        }
    }

    /// The committed offset, or the log start offset if that is higher.
    pub fn position(&self) -> Option<Offset> {
        Some(self.committed?.max(self.start.unwrap_or(0)))
    }

    /// How `lag` relates to the true number.
    pub fn accuracy(&self) -> LagAccuracy {
        if self.lag_is_exact { LagAccuracy::Exact } else { LagAccuracy::UpperBound }
    }

    /// Whether the lag is an upper bound that a count can make exact.
    pub fn is_countable(&self) -> bool {
        !self.lag_is_exact && self.lag.is_some_and(|lag| lag <= COUNTED_OFFSETS)
    }

    /// Whether the first unread record is at least [`LAGGING_MS`] old.
    pub fn is_lagging(&self) -> bool {
        self.lag_time.is_some_and(|time| time.ms >= LAGGING_MS)
    }

    pub(super) fn is_beyond_end(&self) -> bool {
        self.committed.zip(self.end).is_some_and(|(committed, end)| committed > end)
    }

    /// Whether the partition is empty and has no committed offset. librdkafka commits only after the first record.
    pub(super) fn is_unused(&self) -> bool {
        self.committed.is_none() && self.end.is_some() && self.start == self.end
    }

    /// The first offset of an open transaction, if the group has read all records before it and none behind it.
    pub(super) fn blocked_at(&self) -> Option<Offset> {
        let (stable, position) = (self.stable?, self.position()?);
        (self.lag? > 0 && (position..=self.first_unread.unwrap_or(position)).contains(&stable)).then_some(stable)
    }
}

/// The lag of several partitions. It is 0 only if that of each partition is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TotalLag {
    records: Option<i64>,
    time: Option<LagTime>,
    lacks_records: bool,
    lacks_time: bool,
    has_upper_bound: bool,
}

impl TotalLag {
    /// Leaves out empty partitions without a committed offset.
    pub fn of(partitions: &[PartitionLag]) -> Self {
        let totals = partitions.iter().filter(|one| !one.is_unused()).map(|one| Self {
            records: one.lag,
            time: one.lag_time,
            lacks_records: one.lag.is_none(),
            lacks_time: one.lag_time.is_none(),
            has_upper_bound: one.lag.is_some() && !one.lag_is_exact,
        });
        totals.fold(Self::default(), Self::plus)
    }

    /// The lag of the partitions of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            records: self.records.into_iter().chain(other.records).reduce(i64::saturating_add),
            time: self.time.max(other.time),
            lacks_records: self.lacks_records || other.lacks_records,
            lacks_time: self.lacks_time || other.lacks_time,
            has_upper_bound: self.has_upper_bound || other.has_upper_bound,
        }
    }

    /// The sum of the known lags in records.
    pub fn records(self) -> Option<i64> {
        self.records.filter(|records| *records > 0 || !self.lacks_records)
    }

    /// How [`Self::records`] relates to the true number.
    pub fn accuracy(self) -> LagAccuracy {
        match (self.lacks_records, self.has_upper_bound) {
            (false, false) => LagAccuracy::Exact,
            (false, true) => LagAccuracy::UpperBound,
            (true, false) => LagAccuracy::LowerBound,
            (true, true) => LagAccuracy::Estimate,
        }
    }

    /// The largest of the known lags in time.
    pub fn time(self) -> Option<LagTime> {
        let time = self.time?;
        if self.lacks_time {
            (time.ms > 0).then_some(LagTime { source: LagSource::LowerBound, ..time })
        } else {
            Some(time)
        }
    }
}
