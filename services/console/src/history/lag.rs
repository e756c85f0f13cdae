// SPDX-License-Identifier: Apache-2.0
//! The lag of groups over time. It is stored separately for each topic of a group, so that a visitor sees only the lag
//! in topics that the visitor's account may describe.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use odradek_admin::overview::{
    Group, LAGGING_MS, LagSource, PartitionLag, Since, TotalLag, Unread, UnreadCounts, UnreadRecords,
};
use odradek_model::Offset;

use super::arrivals::Arrivals;
use super::series::{Curve, DAY_MS, Series};

/// Pairs of a group and a topic with a history. Each has two series of 1.6 KB, and its names: 7 MB.
pub(crate) const MAX_SERIES: usize = 2000;
/// Bytes in the name of a group with a history. Kafka allows 32 KiB.
const MAX_NAME_BYTES: usize = 512;
/// Partitions with arrival times, at most 330 bytes each: 3.3 MB.
const MAX_ARRIVALS: usize = 10_000;
/// Counts of unread records, about 210 bytes each: 2.1 MB.
const MAX_COUNTS: usize = 10_000;
/// Compaction and aborted transactions change a count, so it is repeated after ten samples.
const COUNT_LIFETIME_MS: i64 = 300_000;

#[derive(Debug, Default)]
pub(super) struct Lags {
    /// By group and topic.
    groups: BTreeMap<String, BTreeMap<String, TopicLag>>,
    /// By topic and partition.
    arrivals: HashMap<String, HashMap<i32, Arrivals>>,
    /// A group that has stopped does not cause a Fetch for each sample.
    counts: HashMap<Unread, Count>,
    /// Time of the last sample.
    time: i64,
}

#[derive(Debug)]
struct Count {
    records: UnreadRecords,
    /// Whether the first record was at or behind the last stable offset.
    may_abort: bool,
    /// The end of the partition at `time`.
    end: Option<Offset>,
    time: i64,
}

#[derive(Debug, Default)]
pub(super) struct TopicLag {
    records: Series,
    milliseconds: Series,
    /// Since when each sample had a lag of at least [`LAGGING_MS`].
    pub(super) since: Option<Since>,
    pub(super) last: TotalLag,
    /// The partition with the largest lag in time, its committed offset, and the first sample that had both.
    slowest: Option<(i32, Option<Offset>, i64)>,
    /// Time of the last sample that had it.
    seen: i64,
}

/// The lag of a group over time.
#[derive(Debug, Default)]
pub(crate) struct LagCurves {
    /// The sum of the lags in records.
    pub(crate) records: Curve,
    /// The largest lag in time.
    pub(crate) milliseconds: Curve,
}

impl Lags {
    /// Sets the lag of each partition, as far as the history tells it. Returns the offsets whose counts are current.
    pub(super) fn estimate(&self, groups: &mut [Group], now: i64) -> HashSet<Unread> {
        let mut counted = HashSet::new();
        for partition in groups.iter_mut().flat_map(|group| &mut group.partitions) {
            let Some(unread) = Unread::of(partition) else { continue };
            let arrivals = self.arrivals.get(&unread.topic).and_then(|partitions| partitions.get(&unread.partition));
            let count = self
                .counts
                .get(&unread)
                .filter(|count| count.end <= partition.end && now - count.time < COUNT_LIFETIME_MS);
            // The marker of an open transaction moves the end.
            let count = count.filter(|count| !count.may_abort || count.end == partition.end);
            let end = partition.end;
            let age = |offset| arrivals?.age(offset, now, end?);
            partition.lag_time = age(unread.offset);
            let Some(count) = count else { continue };
            let is_current = count.end == partition.end;
            partition.set_count(UnreadRecords { is_exact: count.records.is_exact && is_current, ..count.records }, now);
            if is_current {
                counted.insert(unread);
            } else if count.records.is_exact && count.records.first.is_none() {
                partition.lag_time = age(unread.offset + count.records.skipped);
            }
        }
        counted
    }

    /// Keeps the counts that were made for these groups, and moves the start of their lag back to the first sample that
    /// had it.
    pub(super) fn complete(&mut self, groups: &mut [Group], counts: &UnreadCounts, now: i64) {
        for group in groups {
            let topics = self.groups.get(&group.name);
            for partition in &mut group.partitions {
                if let Some((unread, records)) = Unread::of(partition).and_then(|unread| counts.get_key_value(&unread))
                    && (self.counts.len() < MAX_COUNTS || self.counts.contains_key(unread))
                {
                    let may_abort =
                        records.first.zip(partition.stable).is_some_and(|((first, _), stable)| first >= stable);
                    self.counts
                        .insert(unread.clone(), Count { records: *records, may_abort, end: partition.end, time: now });
                }
                if partition.is_lagging() {
                    let stalled = topics.and_then(|topics| topics.get(&partition.topic)?.stalled_since(partition));
                    partition.stalled_ms = stalled.map(|since| now - since);
                    let earlier = topics.and_then(|topics| topics.get(&partition.topic)?.since);
                    group.lags_since = group.lags_since.into_iter().chain(earlier).min_by_key(|since| since.timestamp);
                }
            }
        }
    }

    /// Adds a sample of all groups.
    pub(super) fn add(&mut self, now: i64, groups: &[Group]) {
        self.time = now;
        self.add_arrivals(now, groups);
        let mut count: usize = self.groups.values().map(BTreeMap::len).sum();
        let mut pairs = Vec::new();
        for group in groups.iter().filter(|group| group.name.len() <= MAX_NAME_BYTES) {
            let topics = (1..).zip(group.partitions.chunk_by(|one, other| one.topic == other.topic));
            // Neither many groups of one account nor many topics of one group take all series.
            pairs.extend(
                topics.map(|(number, partitions): (usize, _)| (number * (group.list_position + 1), group, partitions)),
            );
        }
        pairs.sort_by_key(|(rank, ..)| *rank);
        let mut is_full = false;
        for (_, group, partitions) in pairs.into_iter().take(MAX_SERIES) {
            let topic = &partitions[0].topic;
            if !self.groups.get(&group.name).is_some_and(|topics| topics.contains_key(topic)) {
                if count == MAX_SERIES {
                    is_full = true;
                    continue;
                }
                count += 1;
            }
            let topics = self.groups.entry(group.name.clone()).or_default();
            topics.entry(topic.clone()).or_default().add(now, partitions);
        }
        // A group is absent while its coordinator moves, so its history stays, unless another group needs the memory.
        let oldest = if is_full { now } else { now - DAY_MS };
        self.groups.retain(|_, topics| {
            topics.retain(|_, lag| lag.seen >= oldest);
            !topics.is_empty()
        });
    }

    fn add_arrivals(&mut self, now: i64, groups: &[Group]) {
        let partitions = || groups.iter().flat_map(|group| &group.partitions);
        let mut slowest: BTreeMap<(&str, i32), (Offset, Option<Offset>)> = BTreeMap::new();
        for partition in partitions() {
            let Some(committed) = partition.committed else { continue };
            let known = slowest.entry((&partition.topic, partition.partition)).or_insert((committed, partition.end));
            known.0 = known.0.min(committed);
        }
        let mut before = std::mem::take(&mut self.arrivals);
        let mut count = 0;
        for ((topic, partition), (committed, end)) in slowest.into_iter().take(MAX_ARRIVALS) {
            let mut arrivals = before.get_mut(topic).and_then(|known| known.remove(&partition)).unwrap_or_default();
            if let Some(end) = end {
                arrivals.add(now, end, committed);
            }
            self.arrivals.entry(topic.to_owned()).or_default().insert(partition, arrivals);
            count += 1;
        }
        // The partitions of a group whose coordinator moves keep their past.
        let is_recent = |lag: &TopicLag| now - lag.seen < LAGGING_MS * 10;
        let recent = self.groups.values().flatten().filter(|(_, lag)| is_recent(lag));
        for topic in recent.map(|(topic, _)| topic) {
            for (partition, arrivals) in before.remove(topic).into_iter().flatten().take(MAX_ARRIVALS - count) {
                self.arrivals.entry(topic.clone()).or_default().insert(partition, arrivals);
                count += 1;
            }
        }
        let unread: HashSet<Unread> = partitions().filter_map(Unread::of).collect();
        self.counts.retain(|known, _| unread.contains(known));
    }

    /// The lag of a group in those topics that its partitions name. `None` if the group has no history.
    pub(super) fn curves(&self, group: &Group, now: i64, span_ms: i64) -> Option<LagCurves> {
        let visible: BTreeSet<&str> = group.partitions.iter().map(|partition| partition.topic.as_str()).collect();
        let topics = self.groups.get(&group.name)?.iter().filter(|(topic, _)| visible.contains(topic.as_str()));
        Some(topics.fold(LagCurves::default(), |sum, (_, lag)| LagCurves {
            records: sum.records.combine(lag.records.curve(now, span_ms), |one, other| one + other),
            milliseconds: sum.milliseconds.combine(lag.milliseconds.curve(now, span_ms), f64::max),
        }))
    }

    /// Each group and topic of the last sample.
    pub(super) fn current(&self) -> impl Iterator<Item = (&str, &str, &TopicLag)> {
        self.groups.iter().flat_map(|(group, topics)| {
            let current = topics.iter().filter(|(_, lag)| lag.seen == self.time);
            current.map(|(topic, lag)| (group.as_str(), topic.as_str(), lag))
        })
    }
}

impl TopicLag {
    fn stalled_since(&self, partition: &PartitionLag) -> Option<i64> {
        let (index, committed, since) = self.slowest?;
        ((index, committed) == (partition.partition, partition.committed)).then_some(since)
    }

    fn add(&mut self, now: i64, partitions: &[PartitionLag]) {
        (self.seen, self.last) = (now, TotalLag::of(partitions));
        let slowest = partitions.iter().filter(|one| one.lag > Some(0)).max_by_key(|one| one.lag_time);
        self.slowest = slowest.map(|one| (one.partition, one.committed, self.stalled_since(one).unwrap_or(now)));
        // A sum without the partitions of a silent leader would look like progress.
        let has_ends = partitions.iter().all(|partition| partition.end.is_some());
        if let Some(records) = self.last.records().filter(|_| has_ends) {
            self.records.add(now, records as f64);
        }
        let is_complete = has_ends && partitions.iter().all(|one| one.lag.is_none() || one.lag_time.is_some());
        match self.last.time() {
            Some(time) if time.ms >= LAGGING_MS => {
                self.milliseconds.add(now, time.ms as f64);
                let or_earlier = time.source == LagSource::LowerBound;
                // The duration of the lag is shown beside the lag in time, and must not be the shorter of the two.
                let latest = Since { timestamp: now - time.ms, or_earlier };
                self.since = self.since.into_iter().chain([latest]).min_by_key(|since| since.timestamp);
            }
            time if is_complete => {
                if let Some(time) = time {
                    self.milliseconds.add(now, time.ms as f64);
                }
                self.since = None;
            }
            _ => {}
        }
    }
}
