// SPDX-License-Identifier: Apache-2.0
//! Measures the load of this broker's partitions, for `odradek top`, the console and the balancer.
//!
//! Requests count their traffic on the replicas. Every five seconds [`crate::Replicas::measure_load`] passes the counts
//! to the [`LoadMeter`], which updates its averages and publishes a [`LoadSnapshot`]. The metadata publisher tells the
//! meter about leaderships and moves. Time is a parameter, and this module does no I/O.
mod assignments;
mod meter;
pub(crate) mod retention;
mod windows;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{HeartbeatLoad, Image};
use odradek_model::{BrokerId, MonotonicTime, Offset, TopicId, TopicIdPartition};
use odradek_replication::MetadataDelta;
use odradek_wire::messages::{CausedLoad, LoadAverages, LoadReport, MovedPartition, PartitionLoadReport};
use parking_lot::{Mutex, RwLock};

use self::assignments::{MoveKind, caused_loads, misplaced_leaders, move_between};
use self::meter::Meter;
use self::windows::Windows;
use crate::traffic::{ActiveReplicas, Traffic};

/// The totals need a pass over all averages, so they are computed only every 30 seconds.
const TICKS_PER_TOTALS: u64 = 6;
/// The balancer's longest cooldown.
const MOVE_RETENTION: Duration = Duration::from_hours(24);
/// A heartbeat carries no load if the last tick is older than this.
const MAX_AGE: Duration = Duration::from_mins(1);
/// No divisor makes [`MAX_AGE`] shorter than this.
const SHORTEST_MAX_AGE_MS: i64 = 5_000;
/// New partitions avoid a volume whose use is above this percentage.
const FULL_PERCENT: u128 = 80;
/// Tiered storage keeps a volume at up to 80 % by design.
const FULL_PERCENT_WITH_TIERING: u128 = 85;

/// One replica that has had traffic during a tick.
#[derive(Debug, Clone, Copy)]
pub struct ReplicaSample {
    /// The partition.
    pub key: TopicIdPartition,
    /// Whether the replica led at the end of the tick.
    pub is_leader: bool,
    /// Its writes and reads.
    pub traffic: Traffic,
    /// The size of the log. `None` for a tiered partition, which frees its local space when the volume needs it.
    pub(crate) size_bytes: Option<u64>,
}

/// The sums of the averages of all partitions.
#[derive(Debug, Clone, Default)]
pub struct LoadTotals {
    /// The load that this broker's leaders cause on each broker, ordered by broker id.
    pub caused: Vec<CausedLoad>,
    /// The cost of the reads that this broker serves because of its rack.
    pub rack_reads: LoadAverages,
    /// The number of this broker's leaders that could move to their topic's preferred rack.
    pub misplaced_leaders: usize,
    /// The end offset of the image in which the misplaced leaders were counted.
    image_end: Option<Offset>,
    /// The used and the total bytes of the volume, unless they could not be read.
    volume: Option<(u64, u64)>,
}

/// The result of a tick.
#[derive(Debug)]
pub struct LoadSnapshot {
    /// When the measurement began.
    pub started: MonotonicTime,
    /// When the tick ended.
    pub measured: MonotonicTime,
    /// The length of the tick.
    pub elapsed_ms: i64,
    /// The replicas with traffic during the tick, ordered by topic id and partition.
    pub samples: Vec<ReplicaSample>,
    /// The sum of their traffic.
    pub traffic: Traffic,
    /// The totals, which may be up to five ticks older.
    pub totals: LoadTotals,
    ticks: u64,
}

#[derive(Debug, Clone, Copy)]
struct LastMove {
    moved: MonotonicTime,
    copied: Option<MonotonicTime>,
}

/// The measured load of one broker. No method holds two of its locks at a time.
#[derive(Debug)]
pub struct LoadMeter {
    id: BrokerId,
    windows: Windows,
    /// `log.retention.check.interval.ms`, for which a log keeps growing beyond its retention.
    pub(crate) retention_check_interval_ms: i64,
    pub(crate) active_replicas: Arc<ActiveReplicas>,
    meter: Mutex<Meter>,
    /// Like the maps of the meter, it holds at most one entry for each partition of the cluster.
    moves: Mutex<BTreeMap<TopicIdPartition, LastMove>>,
    /// It has its own lock, so that a reader of the totals never waits for a pass over the partitions.
    snapshot: RwLock<Option<Arc<LoadSnapshot>>>,
}

impl LoadMeter {
    pub(crate) fn new(id: BrokerId, time_divisor: i64, retention_check_interval_ms: i64) -> Self {
        assert!(time_divisor >= 1, "the settings were validated");
        let windows = Windows { divisor: time_divisor };
        Self {
            id,
            windows,
            retention_check_interval_ms,
            active_replicas: Arc::default(),
            meter: Mutex::new(Meter::new(windows)),
            moves: Mutex::default(),
            snapshot: RwLock::default(),
        }
    }

    /// Begins the measurement with a snapshot without traffic. Call it once, when the broker is about to serve clients.
    pub fn start(&self, now: MonotonicTime) {
        self.meter.lock().start(now);
        // The moves in the images that were replayed during the start may be of any age.
        self.moves.lock().clear();
        *self.snapshot.write() = Some(Arc::new(LoadSnapshot {
            started: now,
            measured: now,
            elapsed_ms: 0,
            samples: Vec::new(),
            traffic: Traffic::default(),
            totals: LoadTotals::default(),
            ticks: 0,
        }));
    }

    pub(crate) fn tick_interval(&self) -> Duration {
        Duration::from_millis(self.windows.tick_ms() as u64)
    }

    pub(crate) fn forecast_period_ms(&self) -> i64 {
        self.windows.scaled_ms(LoadReport::FORECAST_PERIOD)
    }

    /// The result of the last tick, or `None` before [`Self::start`].
    pub fn snapshot(&self) -> Option<Arc<LoadSnapshot>> {
        self.snapshot.read().clone()
    }

    /// Records the leaderships, moves and deletions since the image `before`. Call it before the replicas apply the
    /// delta, so that the meter knows of a leadership before its first traffic.
    pub fn apply(&self, before: &Image, delta: &MetadataDelta<'_>, now: MonotonicTime) {
        let (mut leaderships, mut reassigned) = (Vec::new(), Vec::new());
        for change in delta.changes.iter().filter(|change| change.is_changed) {
            let (key, old, new) = (change.key, before.partition(change.key), change.partition);
            let is_leader = new.leader == Some(self.id);
            if is_leader != old.is_some_and(|old| old.leader == Some(self.id)) {
                leaderships.push((key, is_leader.then_some(new.leader_epoch)));
            }
            let own = old.filter(|old| old.replicas.contains(&self.id) || new.replicas.contains(&self.id));
            reassigned.extend(own.and_then(|old| move_between(old, new)).map(|kind| (key, kind)));
        }
        // Each lock is taken at most once. Otherwise a failover could wait for another client's report at each partition.
        if !leaderships.is_empty() || !delta.deleted_topics.is_empty() {
            let mut meter = self.meter.lock();
            for topic in &delta.deleted_topics {
                meter.delete_topic(topic.id);
            }
            for (key, epoch) in leaderships {
                match epoch {
                    Some(epoch) => meter.begin_leadership(key, epoch, now),
                    None => meter.end_leadership(key, now),
                }
            }
        }
        if !reassigned.is_empty() || !delta.deleted_topics.is_empty() {
            let mut moves = self.moves.lock();
            for topic in &delta.deleted_topics {
                remove_topic(&mut moves, topic.id);
            }
            for (key, kind) in reassigned {
                let copied = match kind {
                    MoveKind::Copied => Some(now),
                    MoveKind::Reordered => moves.get(&key).and_then(|last| last.copied),
                };
                moves.insert(key, LastMove { moved: now, copied });
            }
        }
    }

    /// Adds the traffic since the last tick, and publishes a snapshot. Only one task may call it.
    pub(crate) fn tick(
        &self,
        samples: Vec<ReplicaSample>,
        image: &Image,
        volume_usage: impl FnOnce() -> Option<(u64, u64)>,
        now: MonotonicTime,
    ) {
        let last = self.snapshot().expect("the meter was started");
        self.meter.lock().tick(&samples, now);
        let totals = if last.ticks.is_multiple_of(TICKS_PER_TOTALS) {
            self.expire(image, now);
            self.compute_totals(image, &last.totals, volume_usage())
        } else {
            last.totals.clone()
        };
        let snapshot = Arc::new(LoadSnapshot {
            started: last.started,
            measured: now,
            elapsed_ms: now.millis_since(last.measured),
            traffic: samples.iter().map(|sample| sample.traffic).sum(),
            samples,
            totals,
            ticks: last.ticks + 1,
        });
        *self.snapshot.write() = Some(snapshot);
    }

    fn expire(&self, image: &Image, now: MonotonicTime) {
        self.meter.lock().expire(|key| image.partition(key).is_some_and(|known| known.replicas.contains(&self.id)));
        self.moves.lock().retain(|_, last| self.windows.is_within(MOVE_RETENTION, last.moved, now));
    }

    fn compute_totals(&self, image: &Image, last: &LoadTotals, volume: Option<(u64, u64)>) -> LoadTotals {
        let (led, rack_reads) = {
            let meter = self.meter.lock();
            (meter.active_leaders(), meter.total_rack_reads())
        };
        let image_end = Some(image.end_offset());
        let misplaced_leaders =
            if image_end == last.image_end { last.misplaced_leaders } else { misplaced_leaders(image, self.id) };
        LoadTotals { caused: caused_loads(image, self.id, &led), rack_reads, misplaced_leaders, image_end, volume }
    }

    /// The totals for the controller, or `None` if they are late or incomplete. Waits for neither the disk nor a tick.
    pub fn heartbeat_load(&self, min_load: u64, uses_tiering: bool, now: MonotonicTime) -> Option<HeartbeatLoad> {
        let max_age_ms = self.windows.scaled_ms(MAX_AGE).max(SHORTEST_MAX_AGE_MS);
        let snapshot = self.snapshot().filter(|snapshot| now.millis_since(snapshot.measured) <= max_age_ms)?;
        let (used, total) = snapshot.totals.volume?;
        let full_percent = if uses_tiering { FULL_PERCENT_WITH_TIERING } else { FULL_PERCENT };
        let mut caused: BTreeMap<_, _> =
            snapshot.totals.caused.iter().map(|load| (BrokerId(load.broker_id), load.hour as u64)).collect();
        *caused.entry(self.id).or_default() += snapshot.totals.rack_reads.hour as u64;
        (caused.len() <= HeartbeatLoad::MAX_BROKERS).then(|| HeartbeatLoad {
            caused: caused.into_iter().collect(),
            min_load,
            is_volume_full: u128::from(used) * 100 > u128::from(total) * full_percent,
        })
    }

    /// The averages of all measured partitions as of the last tick. It visits each partition that this broker leads.
    pub fn partitions(&self) -> BTreeMap<TopicIdPartition, PartitionLoadReport> {
        self.meter.lock().reports()
    }

    /// The bytes a second that the logs of the measured partitions receive.
    pub(crate) fn append_rates(&self) -> BTreeMap<TopicIdPartition, u64> {
        self.meter.lock().append_rates()
    }

    /// The present and former replicas of this broker whose assignment has changed within the last day.
    pub fn moves(&self, now: MonotonicTime) -> Vec<(TopicId, MovedPartition)> {
        let report = |(key, last): (&TopicIdPartition, &LastMove)| {
            let moved_ms_ago = now.millis_since(last.moved);
            let copied_ms_ago = last.copied.map_or(-1, |then| now.millis_since(then));
            (key.topic, MovedPartition { partition: key.partition, moved_ms_ago, copied_ms_ago })
        };
        self.moves.lock().iter().map(report).collect()
    }
}

fn remove_topic<T>(map: &mut BTreeMap<TopicIdPartition, T>, topic: TopicId) {
    let key = |partition| TopicIdPartition { topic, partition };
    while let Some((&found, _)) = map.range(key(0)..=key(i32::MAX)).next() {
        map.remove(&found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_carries_only_current_and_complete_totals() {
        let is_full = |used: Option<u64>, uses_tiering, age_ms: i64| {
            let meter = LoadMeter::new(BrokerId(0), 1, 300_000);
            meter.start(MonotonicTime(0));
            assert_eq!(meter.heartbeat_load(0, uses_tiering, MonotonicTime(0)), None, "nothing is measured yet");
            meter.tick(Vec::new(), &Image::empty(), || used.zip(Some(100)), MonotonicTime(5_000));
            meter.heartbeat_load(0, uses_tiering, MonotonicTime(5_000 + age_ms)).map(|load| load.is_volume_full)
        };
        assert_eq!([Some(80), Some(81), None].map(|used| is_full(used, false, 0)), [Some(false), Some(true), None]);
        assert_eq!([85, 86].map(|used| is_full(Some(used), true, 0)), [Some(false), Some(true)]);
        assert_eq!([60_000, 60_001].map(|age_ms| is_full(Some(0), false, age_ms)), [Some(false), None]);
    }
}
