// SPDX-License-Identifier: Apache-2.0
//! Averages the traffic of each partition over the time for which this broker has led it. Must not read a clock.
//!
//! That time is reported as a weight. For example, ten minutes after a partition with 1 MB/s has moved, both leaders
//! report 1 MB/s: the old one with an hourly weight of 0.85, and the new one with 0.15. The weighted mean is the same as
//! before the move, and stays so if the old leader restarts.
//!
//! Sums and weights decay when they are read, so a tick costs nothing for idle partitions.
use std::collections::BTreeMap;
use std::time::Duration;

use odradek_model::{LeaderEpoch, MonotonicTime, TopicId, TopicIdPartition};
use odradek_wire::messages::{LoadAverages, LoadReport, PartitionLoadReport};

use super::windows::{ByWindow, Windows, mean};
use super::{ReplicaSample, remove_topic};

/// A partition is forgotten after twice the longest window without traffic.
const RETENTION: Duration = Duration::from_hours(48);
/// After this time without traffic, 5 % of an hourly average are left, and the totals leave the partition out.
const TOTALS_RETENTION: Duration = Duration::from_hours(3);
/// A partition counts as having locks for this time after a share fetch has acquired records.
const LOCK_RETENTION: Duration = Duration::from_mins(5);
/// The start of a partition's first leadership. The time before its creation counts as time without traffic, so that the
/// first burst of a new topic is not taken for an hourly rate.
const ALWAYS: MonotonicTime = MonotonicTime(i64::MIN);

/// The averages of one broker.
///
/// Each map holds at most one entry for each partition of the cluster, and the largest entry takes under 200 bytes. The
/// controller limits the partitions, in total and for each account, so that their metadata fits into each broker.
#[derive(Debug)]
pub(super) struct Meter {
    windows: Windows,
    started: MonotonicTime,
    /// Averages are read as of this time, since later traffic is still in the counters.
    last_tick: MonotonicTime,
    /// The start of each current leadership.
    leaderships: BTreeMap<TopicIdPartition, MonotonicTime>,
    /// An entry outlives the leadership and the replica. Boxed, since insertions in ascending order leave the nodes
    /// of the map half empty.
    partitions: BTreeMap<TopicIdPartition, Box<PartitionSums>>,
    /// The decayed sums, and the time of the last read.
    rack_reads: BTreeMap<TopicIdPartition, (ByWindow, MonotonicTime)>,
}

#[derive(Debug)]
struct PartitionSums {
    /// The time up to which the next five fields have decayed.
    decayed_at: MonotonicTime,
    written: ByWindow,
    read: ByWindow,
    /// The written bytes without the surcharge.
    appended: ByWindow,
    hourly_growth: f64,
    /// The weight of the leaderships before the latest one.
    earlier_weight: ByWindow,
    led_since: MonotonicTime,
    /// `None` while this broker leads.
    led_until: Option<MonotonicTime>,
    /// The size of the log at the last visit in this leadership.
    size_bytes: Option<u64>,
    last_traffic: MonotonicTime,
    last_share_fetch: Option<MonotonicTime>,
}

impl PartitionSums {
    fn new(led_since: MonotonicTime) -> Self {
        Self {
            decayed_at: led_since,
            written: ByWindow::default(),
            read: ByWindow::default(),
            appended: ByWindow::default(),
            hourly_growth: 0.0,
            earlier_weight: ByWindow::default(),
            led_since,
            led_until: None,
            size_bytes: None,
            last_traffic: led_since,
            last_share_fetch: None,
        }
    }

    fn decay_until(&mut self, windows: Windows, time: MonotonicTime) {
        let left = windows.decay(time.millis_since(self.decayed_at));
        (self.written, self.read, self.appended) = (self.written * left, self.read * left, self.appended * left);
        self.hourly_growth *= left.hour;
        self.earlier_weight = self.earlier_weight * left;
        self.decayed_at = self.decayed_at.max(time);
    }

    fn lead_again(&mut self, windows: Windows, now: MonotonicTime) {
        let Some(end) = self.led_until.take() else { return };
        self.decay_until(windows, end);
        let ended = windows.weight(end.millis_since(self.led_since), self.decayed_at.millis_since(end));
        self.earlier_weight = self.earlier_weight + ended;
        (self.led_since, self.size_bytes) = (now, None);
    }

    /// The last moment up to `now` at which this broker led.
    fn last_led(&self, now: MonotonicTime) -> MonotonicTime {
        self.led_until.map_or(now, |end| end.min(now))
    }

    /// Spreads the traffic over the part of the tick in which this broker led.
    fn record(&mut self, windows: Windows, sample: &ReplicaSample, last_tick: MonotonicTime, now: MonotonicTime) {
        let (traffic, end) = (&sample.traffic, self.last_led(now));
        let per_byte = windows.per_byte(end.millis_since(last_tick.max(self.led_since)), now.millis_since(end));
        self.decay_until(windows, now);
        self.written = self.written + per_byte.times(traffic.writes.cost() as f64);
        self.read = self.read + per_byte.times(traffic.reads.cost() as f64);
        // A follower's log also changes by replication and truncation.
        let sizes = self.size_bytes.zip(sample.size_bytes).filter(|_| self.led_until.is_none());
        let written = traffic.writes.bytes as f64;
        self.appended = self.appended + per_byte.times(written);
        let freed = sizes.map_or(0.0, |(before, after)| before as f64 + written - after as f64);
        // Retention may have freed these bytes at any time since the last visit, which can be a day ago.
        let grown = written * per_byte.hour - freed * windows.per_byte(now.millis_since(self.last_traffic), 0).hour;
        self.hourly_growth = if sample.size_bytes.is_some() { self.hourly_growth + grown } else { 0.0 };
        (self.size_bytes, self.last_traffic) = (sample.size_bytes, now);
        if traffic.has_share_fetch {
            self.last_share_fetch = Some(now);
        }
    }

    /// The part of the sums that is left at `now`, and the weight of all leaderships until then.
    fn decay_and_weight(&self, windows: Windows, now: MonotonicTime) -> (ByWindow, ByWindow) {
        let (left, end) = (windows.decay(now.millis_since(self.decayed_at)), self.last_led(now));
        let weight_of = |length_ms| windows.weight(length_ms, now.millis_since(end));
        let weight = self.earlier_weight * left + weight_of(end.millis_since(self.led_since));
        // One batch in the first millisecond of a leadership does not stand for a thousand batches a second.
        (left, weight.combine(weight_of(windows.tick_ms()), |led, tick| led.max(tick).min(1.0)))
    }

    fn report(&self, windows: Windows, partition: i32, now: MonotonicTime) -> PartitionLoadReport {
        let (left, weight) = self.decay_and_weight(windows, now);
        let has_share_fetch = self.last_share_fetch.is_some_and(|then| windows.is_within(LOCK_RETENTION, then, now));
        PartitionLoadReport {
            partition,
            weight: weight.times(LoadReport::FULL_WEIGHT as f64).rounded(),
            written: (self.written * left).per(weight),
            read: (self.read * left).per(weight),
            growth: mean(self.hourly_growth * left.hour, weight.hour).round() as i64,
            has_locks: has_share_fetch,
            ..PartitionLoadReport::default()
        }
    }
}

impl Meter {
    pub(super) fn new(windows: Windows) -> Self {
        Self {
            windows,
            started: ALWAYS,
            last_tick: ALWAYS,
            leaderships: BTreeMap::new(),
            partitions: BTreeMap::new(),
            rack_reads: BTreeMap::new(),
        }
    }

    /// Precedes the first tick. Leaderships may begin earlier, but count only from now on.
    pub(super) fn start(&mut self, now: MonotonicTime) {
        (self.started, self.last_tick) = (now, now);
    }

    pub(super) fn begin_leadership(&mut self, key: TopicIdPartition, epoch: LeaderEpoch, now: MonotonicTime) {
        self.leaderships.insert(key, if epoch == 0 { ALWAYS } else { now });
        if let Some(sums) = self.partitions.get_mut(&key) {
            sums.lead_again(self.windows, now);
        }
    }

    pub(super) fn end_leadership(&mut self, key: TopicIdPartition, now: MonotonicTime) {
        self.leaderships.remove(&key);
        if let Some(sums) = self.partitions.get_mut(&key) {
            sums.led_until = Some(now);
        }
    }

    pub(super) fn delete_topic(&mut self, topic: TopicId) {
        remove_topic(&mut self.leaderships, topic);
        remove_topic(&mut self.partitions, topic);
        remove_topic(&mut self.rack_reads, topic);
    }

    /// Adds the traffic since the last tick.
    pub(super) fn tick(&mut self, samples: &[ReplicaSample], now: MonotonicTime) {
        let Self { windows, started, last_tick, .. } = *self;
        let per_byte = windows.per_byte(now.millis_since(last_tick), 0);
        for sample in samples {
            let ReplicaSample { key, traffic, .. } = *sample;
            if traffic.rack_reads.cost() > 0 {
                let (sum, last_read) = self.rack_reads.entry(key).or_insert((ByWindow::default(), now));
                let left = *sum * windows.decay(now.millis_since(*last_read));
                (*sum, *last_read) = (left + per_byte.times(traffic.rack_reads.cost() as f64), now);
            }
            let sums = match self.leaderships.get(&key) {
                Some(&since) => {
                    Some(self.partitions.entry(key).or_insert_with(|| Box::new(PartitionSums::new(since.max(started)))))
                }
                // The leadership may have ended during this tick.
                None => self.partitions.get_mut(&key).filter(|_| (traffic.writes + traffic.reads).cost() > 0),
            };
            if let Some(sums) = sums {
                sums.record(windows, sample, last_tick, now);
            }
        }
        self.last_tick = now;
    }

    /// Forgets the partitions that have long been idle, and the rack reads of replicas that have left this broker.
    pub(super) fn expire(&mut self, has_replica: impl Fn(TopicIdPartition) -> bool) {
        let Self { windows, last_tick, .. } = *self;
        let is_kept = |then| windows.is_within(RETENTION, then, last_tick);
        self.partitions.retain(|_, sums| is_kept(sums.last_traffic));
        self.rack_reads.retain(|key, (_, last_read)| is_kept(*last_read) && has_replica(*key));
    }

    /// The partitions with recent traffic that this broker leads.
    pub(super) fn active_leaders(&self) -> Vec<(TopicIdPartition, PartitionLoadReport)> {
        let Self { windows, last_tick, .. } = *self;
        let active = self.partitions.iter().filter(|(_, sums)| {
            sums.led_until.is_none() && windows.is_within(TOTALS_RETENTION, sums.last_traffic, last_tick)
        });
        active.map(|(key, sums)| (*key, sums.report(windows, key.partition, last_tick))).collect()
    }

    /// The cost of all rack reads on this broker.
    pub(super) fn total_rack_reads(&self) -> LoadAverages {
        self.decayed_rack_reads().fold(ByWindow::default(), |total, (_, sum)| total + sum).per(self.uptime_weight())
    }

    /// All partitions that the meter has a measurement for.
    pub(super) fn reports(&self) -> BTreeMap<TopicIdPartition, PartitionLoadReport> {
        let Self { windows, started, last_tick, .. } = *self;
        let report = |key: &TopicIdPartition, sums: &PartitionSums| sums.report(windows, key.partition, last_tick);
        let mut reports: BTreeMap<_, _> = self.partitions.iter().map(|(key, sums)| (*key, report(key, sums))).collect();
        // The former leader keeps reporting its last rate. If the partition has been idle since the election, only this
        // broker's weight with a rate of zero lets the mean fall.
        for (key, &since) in &self.leaderships {
            if windows.is_within(RETENTION, since, last_tick) {
                reports.entry(*key).or_insert_with(|| report(key, &PartitionSums::new(since.max(started))));
            }
        }
        let uptime = self.uptime_weight();
        for (key, sum) in self.decayed_rack_reads() {
            let never_led = PartitionLoadReport { partition: key.partition, ..PartitionLoadReport::default() };
            reports.entry(key).or_insert(never_led).rack_reads = sum.per(uptime).hour;
        }
        reports
    }

    /// The higher one of each partition's short and hourly average, since the hourly one lags behind traffic that has risen.
    pub(super) fn append_rates(&self) -> BTreeMap<TopicIdPartition, u64> {
        let rate = |sums: &PartitionSums| {
            let (left, weight) = sums.decay_and_weight(self.windows, self.last_tick);
            let rates = (sums.appended * left).per(weight);
            rates.short.max(rates.hour).unsigned_abs()
        };
        self.partitions.iter().map(|(key, sums)| (*key, rate(sums))).collect()
    }

    fn decayed_rack_reads(&self) -> impl Iterator<Item = (TopicIdPartition, ByWindow)> {
        let Self { windows, last_tick, .. } = *self;
        self.rack_reads
            .iter()
            .map(move |(key, (sum, then))| (*key, *sum * windows.decay(last_tick.millis_since(*then))))
    }

    fn uptime_weight(&self) -> ByWindow {
        self.windows.weight(self.last_tick.millis_since(self.started).max(self.windows.tick_ms()), 0)
    }
}

#[cfg(test)]
mod tests;
