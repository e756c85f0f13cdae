// SPDX-License-Identifier: Apache-2.0
//! A broker's report of its partitions' traffic, which Odradek adds to the response of DescribeLogDirs.
//!
//! *Traffic* is what clients send and receive. *Load* is the cost of that traffic in bytes per second: it includes
//! replication, and a surcharge for each write or read. Rates and times are real, whatever the time divisor is.

use std::time::Duration;

use odradek_wire_derive::Wire;

use crate::text::Text;

/// The traffic that one broker has measured.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct LoadReport {
    /// Whether the broker has filled the report. If it has not, the other fields have no meaning.
    pub is_reported: bool,
    /// How long the broker's process has been measuring.
    pub uptime_ms: i64,
    /// The time since the broker last updated its averages.
    pub age_ms: i64,
    /// The broker's `balance.time.divisor`.
    pub time_divisor: i32,
    /// The broker's `balance.min.load`.
    pub min_load: i64,
    /// The load that the partitions which this broker leads now cause on each broker.
    pub caused: Vec<CausedLoad>,
    /// The load of the reads that this broker serves as a follower, or to consumers in its own rack.
    pub rack_reads: LoadAverages,
    /// Number of partitions that this broker leads from outside their preferred rack, although that rack holds a replica.
    pub misplaced_leaders: i32,
    /// The traffic of the whole broker.
    pub current: TrafficRates,
    /// The partitions with the most traffic. Only for [`Self::BUSIEST`].
    pub busiest_partitions: Vec<CurrentTraffic>,
    /// The topics with the most traffic. Only for [`Self::BUSIEST`].
    pub busiest_topics: Vec<CurrentTraffic>,
    /// Whether one of these two lists was cut off at [`Self::MAX_BUSIEST`].
    pub is_truncated: bool,
    /// The topics with measured traffic, a recent move or a placement setting. Only for [`Self::ALL`].
    pub topics: Vec<TopicLoadReport>,
}

impl LoadReport {
    /// The `load_detail` that requests only the totals, whose size does not depend on the number of partitions.
    pub const TOTALS: i8 = 1;
    /// The `load_detail` that requests the totals and the busiest partitions and topics.
    pub const BUSIEST: i8 = 2;
    /// The `load_detail` that requests the totals and the averages of all partitions.
    pub const ALL: i8 = 3;
    /// Maximum length of each list of the busiest. An entry takes less than 300 bytes, so both stay below 600 KB.
    pub const MAX_BUSIEST: usize = 1000;
    /// The weight of a broker that has led a partition for the whole time that an average covers.
    pub const FULL_WEIGHT: i64 = 1_000_000_000;
    /// How far the forecast of a volume's use looks ahead, before the time divisor shortens it.
    pub const FORECAST_PERIOD: Duration = Duration::from_hours(6);
}

/// The exponential averages of one figure over three windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct LoadAverages {
    /// The average over five minutes.
    pub short: i64,
    /// The average over an hour.
    pub hour: i64,
    /// The average over a day.
    pub day: i64,
}

/// The load that the reporting leader's partitions cause on one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct CausedLoad {
    /// The broker that bears the load, which may be the reporting one.
    pub broker_id: i32,
    /// The average over five minutes.
    pub short: i64,
    /// The average over an hour.
    pub hour: i64,
    /// The hourly average of the replicas' growth, in bytes per second. It is negative if they shrink.
    pub growth: i64,
}

/// The traffic of clients per second between the last two measurements, rounded up and without a surcharge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct TrafficRates {
    /// Bytes that were written.
    pub bytes_in: i64,
    /// Bytes that were read.
    pub bytes_out: i64,
    /// Number of writes.
    pub writes: i64,
    /// Number of reads that returned records.
    pub reads: i64,
}

/// The current traffic of a partition or a topic on the reporting broker.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct CurrentTraffic {
    /// Name of the topic.
    pub topic: Text,
    /// The partition's index, or -1 for a whole topic.
    pub partition: i32,
    /// Whether the reporting broker leads the partition.
    pub is_leader: bool,
    /// The traffic.
    pub rates: TrafficRates,
}

/// What balancing needs to know about one topic.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct TopicLoadReport {
    /// Name of the topic.
    pub name: Text,
    /// The topic's `placement.leader.rack`; empty if it has none.
    pub leader_rack: Text,
    /// The topic's `placement.pinned`.
    pub is_pinned: bool,
    /// The partitions whose traffic the broker has measured, even if it no longer holds their replicas.
    pub partitions: Vec<PartitionLoadReport>,
    /// The partitions whose replicas have changed within the last day.
    pub moved: Vec<MovedPartition>,
}

/// A partition's averages over the time for which the reporting broker has led it.
///
/// The partition's rate is the weighted mean of all brokers' reports, so a change of the leader does not change it.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct PartitionLoadReport {
    /// The partition's index.
    pub partition: i32,
    /// The share of each window for which the broker was the leader, from 0 to [`LoadReport::FULL_WEIGHT`].
    pub weight: LoadAverages,
    /// Written bytes per second, with the surcharge.
    pub written: LoadAverages,
    /// Read bytes per second, with the surcharge and without `rack_reads`.
    pub read: LoadAverages,
    /// The hourly average of the log's growth, in bytes per second. It is negative if the log shrinks.
    pub growth: i64,
    /// The bytes that retention lets the log gain within [`LoadReport::FORECAST_PERIOD`]. It is -1 if the log has no
    /// retention, or if the reporting broker does not lead the partition.
    #[wire(default = -1)]
    pub max_growth_bytes: i64,
    /// This partition's part of [`LoadReport::rack_reads`], as an hourly average.
    pub rack_reads: i64,
    /// Whether a share group may hold locks on records, which a change of the leader would end.
    pub has_locks: bool,
}

/// When the replicas of a partition last changed.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct MovedPartition {
    /// The partition's index.
    pub partition: i32,
    /// The time since the order or the set of the replicas changed.
    pub moved_ms_ago: i64,
    /// The time since the set of the replicas changed, or -1 if only their order did.
    pub copied_ms_ago: i64,
}
