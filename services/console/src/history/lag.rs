// SPDX-License-Identifier: Apache-2.0
//! The lag of groups over time. It is kept for each topic of a group, so that a visitor gets only the lag in topics
//! that the visitor's account may describe.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use odradek_admin::overview::{Group, LagSource, LagTime, PartitionLag, RecordTimes, Since, Unread};
use odradek_model::Offset;

use super::LAGGING_MS;
use super::arrivals::Arrivals;
use super::series::{Curve, DAY_MS, Series};

/// Pairs of a group and a topic with a history. Each has two series of 1.6 KB, and its names: 7 MB.
pub(crate) const MAX_SERIES: usize = 2000;
/// Bytes in the name of a group with a history. Kafka allows 32 KiB.
const MAX_NAME_BYTES: usize = 512;
/// Partitions with arrival times, at most 330 bytes each: 3.3 MB.
const MAX_ARRIVALS: usize = 10_000;
/// Timestamps of unread records, about 130 bytes each: 1.3 MB.
const MAX_RECORD_TIMES: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct Lags {
    /// By group and topic.
    groups: BTreeMap<String, BTreeMap<String, TopicLag>>,
    /// By topic and partition.
    arrivals: HashMap<String, HashMap<i32, Arrivals>>,
    /// The timestamps of unread records, each with the end of its partition at that time. A group that has stopped
    /// causes one Fetch, not one for each sample.
    record_times: HashMap<Unread, (Option<i64>, Option<Offset>)>,
    /// Time of the last sample.
    time: i64,
}

#[derive(Debug, Default)]
struct TopicLag {
    records: Series,
    milliseconds: Series,
    /// Since when each sample had a lag of at least [`LAGGING_MS`].
    since: Option<Since>,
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
    /// Sets the lag in time of each partition, as far as the history tells it.
    pub(super) fn estimate(&self, groups: &mut [Group], now: i64) {
        for partition in groups.iter_mut().flat_map(|group| &mut group.partitions) {
            let Some(unread) = Unread::of(partition) else { continue };
            partition.lag_time = match self.record_times.get(&unread) {
                Some((Some(time), _)) => Some(LagTime { ms: (now - time).max(0), source: LagSource::Record }),
                Some((None, end)) if *end == partition.end => Some(LagTime { ms: 0, source: LagSource::Record }),
                _ => self
                    .arrivals
                    .get(&unread.topic)
                    .and_then(|partitions| partitions.get(&unread.partition)?.age(unread.offset, now, partition.end?)),
            };
        }
    }

    /// Keeps the timestamps that were read for these groups, and moves the start of their lag back to the first sample
    /// that had it.
    pub(super) fn complete(&mut self, groups: &mut [Group], times: &RecordTimes) {
        for group in groups {
            let topics = self.groups.get(&group.name);
            for partition in &group.partitions {
                if let Some((unread, time)) = Unread::of(partition).and_then(|unread| times.get_key_value(&unread))
                    && self.record_times.len() < MAX_RECORD_TIMES
                {
                    self.record_times.insert(unread.clone(), (*time, partition.end));
                }
                if partition.lag_time.is_some_and(|time| time.ms >= LAGGING_MS) {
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
        let mut is_full = false;
        for group in groups.iter().filter(|group| group.name.len() <= MAX_NAME_BYTES) {
            for partitions in group.partitions.chunk_by(|one, other| one.topic == other.topic) {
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
        self.record_times.retain(|known, _| unread.contains(known));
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

    /// Group, topic and start of a lasting lag, for each group and topic of the last sample.
    pub(super) fn current(&self) -> impl Iterator<Item = (&str, &str, Option<Since>)> {
        self.groups.iter().flat_map(|(group, topics)| {
            let current = topics.iter().filter(|(_, lag)| lag.seen == self.time);
            current.map(|(topic, lag)| (group.as_str(), topic.as_str(), lag.since))
        })
    }
}

impl TopicLag {
    fn add(&mut self, now: i64, partitions: &[PartitionLag]) {
        self.seen = now;
        // A sum without some of the partitions would look like progress.
        if let Some(records) = partitions.iter().map(|partition| partition.lag).sum::<Option<i64>>() {
            self.records.add(now, records as f64);
        }
        let is_complete = partitions.iter().all(|partition| partition.lag_time.is_some());
        match partitions.iter().filter_map(|partition| partition.lag_time).max() {
            Some(time) if time.ms >= LAGGING_MS => {
                self.milliseconds.add(now, time.ms as f64);
                let or_earlier = time.source == LagSource::LowerBound;
                self.since.get_or_insert(Since { timestamp: now - time.ms, or_earlier });
            }
            Some(time) if is_complete => {
                self.milliseconds.add(now, time.ms as f64);
                self.since = None;
            }
            _ => {}
        }
    }
}
