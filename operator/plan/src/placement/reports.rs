// SPDX-License-Identifier: Apache-2.0
//! Checks the brokers' load reports, and combines them.
//!
//! A tenant's brokers can send anything. A report that is missing, late or impossible makes all loads unknown, since
//! each report contains a part of the other brokers' loads.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use odradek_wire::messages::{LoadAverages, LoadReport, PartitionLoadReport, TopicLoadReport};

use super::load::{BrokerSums, DAILY, HOURLY, SHORT, exceeds, percent, relative_loads};
use super::policy::{BUSY_PERCENT, UNEVEN_PERCENT, is_filling, is_significant};
use super::{BrokerLoad, Layout, LayoutPartition, Measurement, PartitionLoad, Policy, Rates, Rule, Space};
use crate::planted::{Planted, PlantedBug};

/// A terabyte per second, which no broker reaches.
const MAX_RATE: i64 = 1 << 40;
/// The highest value of `balance.time.divisor`.
const MAX_TIME_DIVISOR: i32 = 3600;
/// The longest value of `placement.leader.rack`.
const MAX_RACK_BYTES: usize = 255;
/// A broker updates its averages twelve times within this period.
const MAX_AGE: Duration = Duration::from_mins(1);
/// A busy machine can delay an update for this long, whatever the divisor is.
const TOLERATED_AGE: Duration = Duration::from_secs(5);

/// The answer of one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerReport {
    /// The traffic that the broker has measured.
    pub load: LoadReport,
    /// The space of its volume, if it has reported that.
    pub space: Option<Space>,
}

/// The answers by broker id. A broker that has not answered has no entry.
pub type Reports = BTreeMap<i32, BrokerReport>;

/// Why the loads are unknown, with the id of the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReportProblem {
    /// The broker has not answered.
    #[error("broker {0} has not reported its load and sizes; if this lasts, check that it runs and can be reached")]
    Missing(i32),
    /// The broker has answered without a report.
    #[error("broker {0} does not measure its load; upgrade it")]
    Unsupported(i32),
    /// The broker has not updated its averages recently.
    #[error("the load report of broker {0} is out of date; if this lasts, check its log and its CPU limit")]
    Late(i32),
    /// The report cannot be true, or does not fit the other reports.
    #[error("the load report of broker {0} is invalid; give all brokers the same version and balance.time.divisor")]
    Invalid(i32),
}

/// What the reports say without the details of partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The conditions under which the brokers have measured.
    pub measurement: Measurement,
    /// The loads, by ascending broker id.
    pub brokers: Vec<BrokerLoad>,
    /// The highest load in percent of the mean; 100 if it exceeds the mean by no more than `balance.min.load`.
    pub imbalance_percent: u32,
    /// Whether a rule may have work to do, so that the layout and the details have to be read.
    pub needs_layout: bool,
}

/// Adds up the load that the leaders cause on each of these brokers.
///
/// # Errors
/// If the report of one of these brokers cannot be used.
pub fn totals(brokers: &BTreeSet<i32>, reports: &Reports, policy: &Policy) -> Result<Totals, ReportProblem> {
    let measurement = check_reports(brokers, reports)?;
    let lacks_space = |id: i32| reports.get(&id).is_some_and(|report| report.space.is_none());
    if let Some(id) = brokers.iter().copied().find(|id| policy.allows(Rule::Volume, *id) && lacks_space(*id)) {
        return Err(ReportProblem::Missing(id));
    }
    let own_sums = |id: &i32| match reports.get(id) {
        Some(report) => BrokerSums::new(report.load.rack_reads.hour.into(), report.space),
        None => BrokerSums::new(0, None),
    };
    let mut sums: BTreeMap<i32, BrokerSums> = brokers.iter().map(|id| (*id, own_sums(id))).collect();
    let mut growth: BTreeMap<i32, i128> = BTreeMap::new();
    let loads = || brokers.iter().filter_map(|id| reports.get(id)).map(|report| &report.load);
    for caused in loads().flat_map(|load| &load.caused) {
        if let Some(sums) = sums.get_mut(&caused.broker_id) {
            sums.load += i128::from(caused.hour);
            *growth.entry(caused.broker_id).or_default() += i128::from(caused.growth);
        }
    }
    let mean = sums.values().map(|sums| sums.load).sum::<i128>() / brokers.len().max(1) as i128;
    let highest = sums.values().map(|sums| sums.load).max().unwrap_or(0);
    let threshold = if Planted::default().has(PlantedBug::NoThreshold) { 100 } else { UNEVEN_PERCENT };
    let is_uneven = exceeds(highest, threshold, mean) && is_significant(highest, mean, threshold, measurement);
    // The totals do not consider retention. If it keeps the volume from filling, the step finds that nothing has to move.
    let needs_relief = |(id, sums): (&i32, &BrokerSums)| {
        let growth = measurement.forecast_growth(growth.get(id).copied().unwrap_or(0));
        policy.allows(Rule::Volume, *id) && is_filling(sums.used, growth, sums.capacity)
    };
    let needs_layout = policy.unfinished.iter().any(|(rule, id)| brokers.contains(id) && policy.allows(*rule, *id))
        || loads().any(|load| load.misplaced_leaders > 0)
        || ((policy.moves_leaders || policy.moves_replicas) && is_uneven)
        || sums.iter().any(needs_relief);
    let imbalance_percent =
        if is_significant(highest, mean, BUSY_PERCENT, measurement) { percent(highest, mean) } else { 100 };
    Ok(Totals { measurement, brokers: relative_loads(&sums), imbalance_percent, needs_layout })
}

/// Enters the loads of all partitions, and the placement settings of their topics, into the layout.
///
/// # Errors
/// If a live broker's report cannot be used, or its sizes are missing. The layout then gets only the topics' settings.
pub fn attach_loads(layout: &mut Layout, reports: &Reports) -> Result<(), ReportProblem> {
    let planted = Planted::default();
    layout.measurement = None;
    attach_settings(layout, reports);
    let alive = || layout.brokers.iter().filter(|broker| broker.is_alive);
    let brokers: BTreeSet<i32> = alive().map(|broker| broker.id).collect();
    let measurement = check_reports(&brokers, reports)?;
    for broker in alive() {
        if planted.has(PlantedBug::MissingReportIsZero) && broker.space.is_none() {
            continue;
        }
        let space = broker.space.ok_or(ReportProblem::Missing(broker.id))?;
        if space.free > space.total {
            return Err(ReportProblem::Invalid(broker.id));
        }
    }

    let positions = positions_by_topic(&layout.partitions);
    let mut sums = vec![PartitionSums::default(); layout.partitions.len()];
    for broker in layout.brokers.iter_mut().filter(|broker| broker.is_alive) {
        let Some(report) = reports.get(&broker.id) else { continue };
        broker.rack_reads = rates(widen(report.load.rack_reads));
        for topic in measured_topics(&report.load) {
            let Some(positions) = positions.get(topic.name.as_str()) else { continue };
            let position = |index: i32| find_position(positions, index);
            for entry in &topic.partitions {
                let Some(at) = position(entry.partition) else { continue };
                let is_forgotten = planted.has(PlantedBug::LoadForgottenAtLeaderChange)
                    && layout.partitions[at].replicas.first() != Some(&broker.id);
                if !is_forgotten {
                    sums[at].add(entry, planted);
                }
            }
            for moved in &topic.moved {
                let Some(at) = position(moved.partition) else { continue };
                let lowest = |known: Option<u64>, age: i64| known.into_iter().chain(u64::try_from(age).ok()).min();
                let load = &mut sums[at].unweighted;
                load.moved_ms_ago = lowest(load.moved_ms_ago, moved.moved_ms_ago);
                load.copied_ms_ago = lowest(load.copied_ms_ago, moved.copied_ms_ago);
            }
        }
    }
    for (partition, sums) in layout.partitions.iter_mut().zip(&sums) {
        partition.load = sums.mean();
    }
    layout.measurement = Some(measurement);
    Ok(())
}

/// By topic, the index of each partition and its position in the layout, in ascending order.
fn positions_by_topic(partitions: &[LayoutPartition]) -> HashMap<&str, Vec<(i32, usize)>> {
    let (mut positions, mut start) = (HashMap::<_, Vec<_>>::new(), 0);
    for topic in partitions.chunk_by(|one, next| one.topic == next.topic) {
        positions.entry(&*topic[0].topic).or_default().extend(topic.iter().map(|state| state.index).zip(start..));
        start += topic.len();
    }
    for topic in positions.values_mut() {
        topic.sort_unstable();
    }
    positions
}

/// Looks up a partition in its topic's list, which normally has no gaps.
fn find_position(topic: &[(i32, usize)], index: i32) -> Option<usize> {
    let direct = topic.get(usize::try_from(index).ok()?).filter(|entry| entry.0 == index);
    direct.or_else(|| topic.get(topic.binary_search_by_key(&index, |entry| entry.0).ok()?)).map(|entry| entry.1)
}

/// Enters zones and pins. Each broker reports them for all topics, so one report is enough.
fn attach_settings(layout: &mut Layout, reports: &Reports) {
    let mut settings: HashMap<&str, (Option<Arc<str>>, bool)> = HashMap::new();
    for topic in reports.values().flat_map(|report| &report.load.topics) {
        let has_zone = (1..=MAX_RACK_BYTES).contains(&topic.leader_rack.len());
        if has_zone || topic.is_pinned {
            let (zone, is_pinned) = settings.entry(topic.name.as_str()).or_default();
            *is_pinned |= topic.is_pinned;
            if has_zone && zone.is_none() {
                *zone = Some(Arc::from(topic.leader_rack.as_str()));
            }
        }
    }
    for partition in &mut layout.partitions {
        (partition.leader_rack, partition.is_pinned) = settings.get(&*partition.topic).cloned().unwrap_or_default();
    }
}

/// The rates of a partition, each multiplied by the time for which its reporter was the leader.
#[derive(Clone, Default)]
struct PartitionSums {
    weight: [f64; 3],
    written: [f64; 3],
    read: [f64; 3],
    growth: f64,
    /// The fields that are not averaged.
    unweighted: PartitionLoad,
}

impl PartitionSums {
    fn add(&mut self, entry: &PartitionLoadReport, planted: Planted) {
        let full = [LoadReport::FULL_WEIGHT as f64; 3];
        let weight = if planted.has(PlantedBug::AveragesSummed) { full } else { widen(entry.weight) };
        let (written, read) = (widen(entry.written), widen(entry.read));
        for window in [SHORT, HOURLY, DAILY] {
            self.weight[window] += weight[window];
            self.written[window] += written[window] * weight[window];
            self.read[window] += read[window] * weight[window];
        }
        if planted.has(PlantedBug::AveragesSummed) || planted.has(PlantedBug::LoadForgottenAtLeaderChange) {
            self.weight = full;
        }
        self.growth += entry.growth as f64 * weight[HOURLY];
        self.unweighted.rack_reads = self.unweighted.rack_reads.max(entry.rack_reads as u64);
        if !planted.has(PlantedBug::RetentionIgnored) {
            let limit = u64::try_from(entry.max_growth_bytes).ok();
            self.unweighted.max_growth_bytes = self.unweighted.max_growth_bytes.max(limit);
        }
        self.unweighted.has_locks |= entry.has_locks;
    }

    fn mean(&self) -> PartitionLoad {
        let mean = |sums: &[f64; 3]| rates(std::array::from_fn(|window| sums[window] / self.weight[window].max(1.0)));
        let growth = (self.growth / self.weight[HOURLY].max(1.0)).round() as i64;
        PartitionLoad { written: mean(&self.written), read: mean(&self.read), growth, ..self.unweighted }
    }
}

fn widen(averages: LoadAverages) -> [f64; 3] {
    [averages.short as f64, averages.hour as f64, averages.day as f64]
}

/// Rounds figures that have been checked. A float holds [`MAX_RATE`] with twelve bits to spare.
fn rates([short, hour, day]: [f64; 3]) -> Rates {
    Rates { short: (short + 0.5) as u64, hour: (hour + 0.5) as u64, day: (day + 0.5) as u64 }
}

/// Checks that each of these brokers has sent a usable report.
fn check_reports(brokers: &BTreeSet<i32>, reports: &Reports) -> Result<Measurement, ReportProblem> {
    let mut combined = None;
    for &id in brokers {
        let report = match reports.get(&id) {
            Some(report) => report,
            None if Planted::default().has(PlantedBug::MissingReportIsZero) => continue,
            None => return Err(ReportProblem::Missing(id)),
        };
        let load = &report.load;
        if !load.is_reported {
            return Err(ReportProblem::Unsupported(id));
        }
        if !is_valid(load) || report.space.is_some_and(|space| space.free > space.total) {
            return Err(ReportProblem::Invalid(id));
        }
        let time_divisor = load.time_divisor as u32;
        let all = combined.get_or_insert(Measurement { time_divisor, min_load: 0, uptime_ms: u64::MAX });
        if all.time_divisor != time_divisor {
            return Err(ReportProblem::Invalid(id));
        }
        if Duration::from_millis(load.age_ms as u64) > all.scaled(MAX_AGE).max(TOLERATED_AGE) {
            return Err(ReportProblem::Late(id));
        }
        all.min_load = all.min_load.max(load.min_load as u64);
        all.uptime_ms = all.uptime_ms.min(load.uptime_ms as u64);
    }
    Ok(combined.unwrap_or_default())
}

/// The topics for which a report contains more than the settings, which all brokers repeat.
fn measured_topics(load: &LoadReport) -> impl Iterator<Item = &TopicLoadReport> + Clone {
    load.topics.iter().filter(|topic| !topic.partitions.is_empty() || !topic.moved.is_empty())
}

fn is_valid(load: &LoadReport) -> bool {
    let current = load.current;
    [load.uptime_ms, load.age_ms, load.min_load, load.misplaced_leaders.into()].iter().all(|figure| *figure >= 0)
        && (1..=MAX_TIME_DIVISOR).contains(&load.time_divisor)
        && are_within(load.rack_reads, MAX_RATE)
        && [current.bytes_in, current.bytes_out, current.writes, current.reads].into_iter().all(is_rate)
        && load.caused.iter().all(|on| is_rate(on.short) && is_rate(on.hour) && is_rate(on.growth.saturating_abs()))
        && are_distinct(load.caused.iter().map(|on| on.broker_id))
        && are_distinct(measured_topics(load).map(|topic| topic.name.as_str()))
        && load.topics.iter().all(is_valid_topic)
}

fn is_valid_topic(topic: &TopicLoadReport) -> bool {
    let is_valid_entry = |entry: &PartitionLoadReport| {
        are_within(entry.weight, LoadReport::FULL_WEIGHT)
            && are_within(entry.written, MAX_RATE)
            && are_within(entry.read, MAX_RATE)
            && is_rate(entry.rack_reads)
            && is_rate(entry.growth.saturating_abs())
            && entry.max_growth_bytes >= -1
    };
    topic.leader_rack.len() <= MAX_RACK_BYTES
        && topic.partitions.iter().all(is_valid_entry)
        && topic.moved.iter().all(|moved| moved.moved_ms_ago >= -1 && moved.copied_ms_ago >= -1)
        && are_distinct(topic.partitions.iter().map(|entry| entry.partition))
        && are_distinct(topic.moved.iter().map(|moved| moved.partition))
}

fn is_rate(figure: i64) -> bool {
    (0..=MAX_RATE).contains(&figure)
}

fn are_within(averages: LoadAverages, highest: i64) -> bool {
    [averages.short, averages.hour, averages.day].iter().all(|figure| (0..=highest).contains(figure))
}

fn are_distinct<T: Ord>(keys: impl Iterator<Item = T> + Clone) -> bool {
    keys.clone().is_sorted_by(|one, next| one < next) || keys.clone().count() == keys.collect::<BTreeSet<T>>().len()
}
