// SPDX-License-Identifier: Apache-2.0
//! The traffic of partitions, and the load that it causes on brokers.
//!
//! A broker's load is computed from the replicas that it holds, and never measured as a whole. A move therefore counts
//! at once, although the averages cover hours. Sums are `i128`, so that no reported figure can make them overflow.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use odradek_wire::messages::LoadReport;

use super::{Layout, Move, Space};

/// Averages of a rate in bytes per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rates {
    /// The average over five minutes.
    pub short: u64,
    /// The average over an hour.
    pub hour: u64,
    /// The average over a day.
    pub day: u64,
}

/// A load in the three averages, indexed by [`SHORT`], [`HOURLY`] and [`DAILY`].
pub(super) type Load = [i128; 3];
pub(super) const SHORT: usize = 0;
pub(super) const HOURLY: usize = 1;
pub(super) const DAILY: usize = 2;

impl Rates {
    pub(super) fn as_load(self) -> Load {
        [self.short.into(), self.hour.into(), self.day.into()]
    }
}

/// What the brokers report about a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionLoad {
    /// The written bytes, with a surcharge for each write.
    pub written: Rates,
    /// The bytes that clients read from whichever broker leads, with a surcharge for each read.
    pub read: Rates,
    /// The change of a replica's size in bytes per second, averaged over an hour.
    pub growth: i64,
    /// The bytes that retention lets a replica gain until the end of the forecast; `None` if there is no limit.
    pub max_growth_bytes: Option<u64>,
    /// The highest hourly rate at which one replica serves the consumers of its own rack.
    pub rack_reads: u64,
    /// Whether a share group holds locks on records. A change of the leader would deliver these records again.
    pub has_locks: bool,
    /// The time since the replicas or their order changed, if a broker remembers such a change.
    pub moved_ms_ago: Option<u64>,
    /// The time since the set of replicas changed, if a broker remembers such a change.
    pub copied_ms_ago: Option<u64>,
}

impl PartitionLoad {
    /// The bytes by which a replica grows until the end of the forecast.
    ///
    /// A log with retention does not count as shrinking. It grows steadily and loses whole segments, so with a limit on only the
    /// gains, such logs would hide the growth of the others.
    pub(super) fn forecast_growth(&self, measurement: Measurement) -> i128 {
        let growth = measurement.forecast_growth(self.growth.into());
        self.max_growth_bytes.map_or(growth, |limit| growth.clamp(0, limit.into()))
    }

    /// The load that the leader has in addition to a follower's: it sends the records to followers and consumers.
    pub(super) fn leadership_cost(&self, replicas: usize) -> Load {
        let (written, read) = (self.written.as_load(), self.read.as_load());
        // A narrow factor spares the multiplication its check for overflow.
        let followers = i128::from(u16::try_from(replicas.saturating_sub(1)).unwrap_or(u16::MAX));
        let cost = |window: usize| followers * written[window] + read[window];
        [cost(SHORT), cost(HOURLY), cost(DAILY)]
    }

    /// The load of the replica at this position of the list. Each replica receives the records and stores them.
    #[inline]
    pub(super) fn replica_cost(&self, slot: usize, replicas: usize) -> Load {
        let leadership = if slot == 0 { self.leadership_cost(replicas) } else { [0; 3] };
        let written = self.written.as_load();
        let cost = |window: usize| 2 * written[window] + leadership[window];
        [cost(SHORT), cost(HOURLY), cost(DAILY)]
    }
}

/// The conditions under which the brokers have measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Measurement {
    /// The setting `balance.time.divisor`, which shortens all durations for tests and demonstrations.
    pub time_divisor: u32,
    /// The highest `balance.min.load` of the brokers. A difference in load up to this floor is not worth a move.
    pub min_load: u64,
    /// The shortest time for which a broker has measured.
    pub uptime_ms: u64,
}

impl Measurement {
    /// Divides a duration by the divisor. A divisor of 0 counts as 1.
    pub fn scaled(self, duration: Duration) -> Duration {
        duration / self.time_divisor.max(1)
    }

    /// The bytes that a rate adds up to within the scaled duration.
    pub(super) fn bytes_within(self, duration: Duration, rate: i128) -> i128 {
        rate * self.scaled(duration).as_millis() as i128 / 1000
    }

    /// The bytes by which a volume grows at this rate until the end of the forecast.
    pub(super) fn forecast_growth(self, rate: i128) -> i128 {
        if rate == 0 { 0 } else { self.bytes_within(LoadReport::FORECAST_PERIOD, rate) }
    }
}

/// The load of a broker, and the use of its volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerLoad {
    /// Broker id.
    pub id: i32,
    /// The hourly average of the load. It is a cost, and must not be shown as traffic.
    pub load: u64,
    /// The load in percent of the mean of all brokers; 100 if the mean is 0.
    pub load_percent: u32,
    /// The used part of the volume in percent, if the broker has reported it.
    pub volume_percent: Option<u32>,
}

/// The sums from which a [`BrokerLoad`] is computed.
pub(super) struct BrokerSums {
    pub(super) load: i128,
    pub(super) used: i128,
    /// The size of the volume; 0 if it is unknown.
    pub(super) capacity: i128,
}

impl BrokerSums {
    pub(super) fn new(rack_reads: i128, space: Option<Space>) -> Self {
        let space = space.unwrap_or_default();
        Self { load: rack_reads, used: space.used().into(), capacity: space.total.into() }
    }
}

/// Relates the load of each broker to the mean.
pub(super) fn relative_loads(brokers: &BTreeMap<i32, BrokerSums>) -> Vec<BrokerLoad> {
    let total = brokers.values().map(|sums| sums.load).sum();
    let loads = brokers.iter().map(|(id, sums)| BrokerLoad {
        id: *id,
        load: u64::try_from(sums.load).unwrap_or(u64::MAX),
        load_percent: percent(sums.load * brokers.len() as i128, total),
        volume_percent: (sums.capacity > 0).then(|| percent(sums.used, sums.capacity)),
    });
    loads.collect()
}

/// The loads of the registered brokers after these moves and the reassignments in progress.
pub fn broker_loads(layout: &Layout, moves: &[Move]) -> Vec<BrokerLoad> {
    let moved: HashMap<_, _> = moves.iter().map(|next| ((&*next.topic, next.index), &next.replicas)).collect();
    let brokers = layout.brokers.iter();
    let mut brokers: BTreeMap<_, _> =
        brokers.map(|broker| (broker.id, BrokerSums::new(broker.rack_reads.hour.into(), broker.space))).collect();
    let mut add = |id: &i32, load: i128, bytes: i128| {
        if let Some(sums) = brokers.get_mut(id) {
            sums.load += load;
            sums.used += bytes;
        }
    };
    for partition in &layout.partitions {
        for id in partition.replicas.iter().chain(&partition.removing) {
            add(id, 0, i128::from(partition.bytes_to_arrive(*id)) - i128::from(partition.bytes));
        }
        let replicas = moved.get(&(&*partition.topic, partition.index)).copied().unwrap_or(&partition.replicas);
        for (slot, id) in replicas.iter().enumerate() {
            add(id, partition.load.replica_cost(slot, replicas.len())[HOURLY], partition.bytes.into());
        }
    }
    relative_loads(&brokers)
}

/// `part` in percent of `whole`, rounded; 100 if `whole` is 0.
pub(super) fn percent(part: i128, whole: i128) -> u32 {
    if whole == 0 { 100 } else { u32::try_from((part.max(0) * 100 + whole / 2) / whole).unwrap_or(u32::MAX) }
}

/// Whether `part` is more than this percentage of `whole`.
pub(super) fn exceeds(part: i128, percent: i128, whole: i128) -> bool {
    part * 100 > whole * percent
}
