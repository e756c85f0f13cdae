// SPDX-License-Identifier: Apache-2.0
//! Lists the busiest partitions and topics, and compares the load of the brokers.
//!
//! *Traffic* is what clients wrote and read in the last few seconds. *Load* is the cost of that traffic, including
//! replication, averaged over five minutes. Each leader reports the load that its partitions cause on each broker, so
//! no broker's load is known while a report is missing.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use odradek_wire::messages::{DescribeLogDirsRequest, LoadReport, MetadataResponse, TrafficRates};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Survey;
use crate::Error;

/// A report is late after twelve of the broker's measuring intervals. `balance.time.divisor` shortens this time.
const MAX_AGE_MS: i64 = 60_000;
/// A report of this age is never late, even if the divisor is large.
const TOLERATED_AGE_MS: i64 = 5000;

/// The figure by which partitions and topics are sorted, the highest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum TrafficOrder {
    /// Bytes that are written.
    #[default]
    In,
    /// Bytes that are read.
    Out,
    /// The number of writes and reads.
    Requests,
}

/// The traffic of clients per second. It does not include replication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Throughput {
    /// Bytes that are written.
    pub bytes_in: i64,
    /// Bytes that are read.
    pub bytes_out: i64,
    /// Writes to a partition. A request that writes to three partitions counts three times.
    pub writes: i64,
    /// Reads of a partition that return records.
    pub reads: i64,
}

impl Throughput {
    fn plus(self, rates: TrafficRates) -> Self {
        Self {
            bytes_in: self.bytes_in.saturating_add(rates.bytes_in),
            bytes_out: self.bytes_out.saturating_add(rates.bytes_out),
            writes: self.writes.saturating_add(rates.writes),
            reads: self.reads.saturating_add(rates.reads),
        }
    }

    /// A key that sorts the busiest first. The bytes in both directions break a tie.
    pub fn sort_key(self, order: TrafficOrder) -> Reverse<(i64, i64)> {
        let figure = match order {
            TrafficOrder::In => self.bytes_in,
            TrafficOrder::Out => self.bytes_out,
            TrafficOrder::Requests => self.writes.saturating_add(self.reads),
        };
        Reverse((figure, self.bytes_in.saturating_add(self.bytes_out)))
    }
}

/// The current traffic of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct ClusterTraffic {
    /// All live brokers, ordered by id.
    pub brokers: Vec<BrokerTraffic>,
    /// The busiest topics that the account may describe.
    pub topics: Vec<TopicTraffic>,
    /// The busiest partitions that the account may describe.
    pub partitions: Vec<PartitionTraffic>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
}

/// The traffic and the load of a broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct BrokerTraffic {
    /// The id of the broker.
    pub id: i32,
    /// Its load as a multiple of the mean. Null if any broker's report is missing, or if no broker has load.
    pub load: Option<f64>,
    /// The traffic of its clients. Null if its report is missing.
    pub rates: Option<Throughput>,
}

/// The traffic of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct TopicTraffic {
    /// The name of the topic.
    pub topic: String,
    /// The sum over its partitions.
    pub rates: Throughput,
}

/// The traffic of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct PartitionTraffic {
    /// The name of the topic.
    pub topic: String,
    /// The index of the partition.
    pub partition: i32,
    /// The id of its leader. Null if only other brokers have reported traffic for the partition.
    pub leader: Option<i32>,
    /// The sum over its replicas, since consumers can read from followers.
    pub rates: Throughput,
}

/// The usable reports by broker id.
type Reports = BTreeMap<i32, LoadReport>;

impl Survey<'_> {
    /// Reads the traffic of all brokers, and of the `limit` busiest topics and partitions. With a limit of 0, the brokers
    /// send only their totals. Needs the permission to describe the cluster.
    ///
    /// # Errors
    /// Fails if no broker returns the cluster's metadata. Other requests that fail only leave the result incomplete.
    pub async fn traffic(&mut self, order: TrafficOrder, limit: usize) -> Result<ClusterTraffic, Error> {
        let layout = self.layout(Some(Vec::new())).await?;
        Ok(self.traffic_of(&layout, order, limit).await)
    }

    /// As [`Self::traffic`], for the brokers of a layout that has been read already.
    pub(super) async fn traffic_of(
        &mut self,
        layout: &MetadataResponse,
        order: TrafficOrder,
        limit: usize,
    ) -> ClusterTraffic {
        let live: Vec<i32> = layout.brokers.iter().map(|broker| broker.node_id).collect();
        let reports = self.load_reports(&live, if limit == 0 { LoadReport::TOTALS } else { LoadReport::BUSIEST }).await;
        if !reports.is_empty() && reports.len() < live.len() {
            self.note("Without all reports, the load is unknown, and the traffic of topics can be too low.".into());
        }
        if reports.values().any(|report| report.is_truncated) {
            self.note(
                "A broker has listed only its busiest partitions and topics, so others are missing or too low.".into(),
            );
        }
        ClusterTraffic {
            brokers: compare_brokers(&live, &reports),
            topics: busiest_topics(&reports, order, limit),
            partitions: busiest_partitions(&reports, order, limit),
            missing: self.missing.clone(),
        }
    }

    async fn load_reports(&mut self, brokers: &[i32], load_detail: i8) -> Reports {
        let request = DescribeLogDirsRequest { topics: Some(Vec::new()), load_detail };
        let requests: BTreeMap<_, _> = brokers.iter().map(|id| (*id, request.clone())).collect();
        let (mut reports, mut unsupported) = (Reports::new(), Vec::new());
        for (broker, response) in self.ask(requests).await {
            if response.error_code != 0 {
                self.note_refusal("Traffic and load", response.error_code);
                continue;
            }
            match response.results.into_iter().map(|directory| directory.load).find(|load| load.is_reported) {
                None => unsupported.push(broker.to_string()),
                Some(report) => match check_report(&report) {
                    Ok(()) => drop(reports.insert(broker, report)),
                    Err(defect) => {
                        self.note(format!("The traffic of broker {broker} is missing: its report is {defect}."));
                    }
                },
            }
        }
        if !unsupported.is_empty() {
            let ids = unsupported.join(", ");
            self.note(format!("These brokers do not report traffic: {ids}."));
            self.note("Apache Kafka does not measure it.".into());
        }
        reports
    }
}

/// Returns an adjective for a report that cannot be used.
fn check_report(report: &LoadReport) -> Result<(), &'static str> {
    let listed = report.busiest_partitions.iter().chain(&report.busiest_topics).map(|entry| entry.rates);
    let rates = listed.chain([report.current]).flat_map(|one| [one.bytes_in, one.bytes_out, one.writes, one.reads]);
    let loads = report.caused.iter().map(|caused| caused.short);
    let mut figures = rates.chain(loads).chain([report.rack_reads.short, report.age_ms]);
    if report.time_divisor < 1 || figures.any(i64::is_negative) {
        return Err("invalid");
    }
    if report.age_ms > (MAX_AGE_MS / i64::from(report.time_divisor)).max(TOLERATED_AGE_MS) {
        return Err("late");
    }
    Ok(())
}

fn compare_brokers(live: &[i32], reports: &Reports) -> Vec<BrokerTraffic> {
    let mut loads: BTreeMap<i32, f64> = live.iter().map(|id| (*id, 0.0)).collect();
    for (reporter, report) in reports {
        let caused = report.caused.iter().map(|caused| (caused.broker_id, caused.short));
        for (broker, cost) in caused.chain([(*reporter, report.rack_reads.short)]) {
            loads.entry(broker).and_modify(|load| *load += cost as f64);
        }
    }
    let mean = loads.values().sum::<f64>() / loads.len() as f64;
    let is_known = mean > 0.0 && live.iter().all(|id| reports.contains_key(id));
    let brokers = loads.into_iter().map(|(id, load)| BrokerTraffic {
        id,
        load: is_known.then_some(load / mean),
        rates: reports.get(&id).map(|report| Throughput::default().plus(report.current)),
    });
    brokers.collect()
}

fn busiest_topics(reports: &Reports, order: TrafficOrder, limit: usize) -> Vec<TopicTraffic> {
    let mut sums: BTreeMap<&str, Throughput> = BTreeMap::new();
    for entry in reports.values().flat_map(|report| &report.busiest_topics) {
        let rates = sums.entry(entry.topic.as_str()).or_default();
        *rates = rates.plus(entry.rates);
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, rates)| rates.sort_key(order));
    sums.into_iter().take(limit).map(|(topic, rates)| TopicTraffic { topic: topic.to_owned(), rates }).collect()
}

fn busiest_partitions(reports: &Reports, order: TrafficOrder, limit: usize) -> Vec<PartitionTraffic> {
    let mut sums: BTreeMap<(&str, i32), (Option<i32>, Throughput)> = BTreeMap::new();
    for (broker, report) in reports {
        for entry in &report.busiest_partitions {
            let (leader, rates) = sums.entry((entry.topic.as_str(), entry.partition)).or_default();
            *rates = rates.plus(entry.rates);
            if entry.is_leader {
                *leader = Some(*broker);
            }
        }
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, (_, rates))| rates.sort_key(order));
    let rows = sums.into_iter().take(limit).map(|((topic, partition), (leader, rates))| PartitionTraffic {
        topic: topic.to_owned(),
        partition,
        leader,
        rates,
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use odradek_wire::messages::{CausedLoad, CurrentTraffic};

    use super::*;

    fn report(caused: &[(i32, i64)]) -> LoadReport {
        let caused = caused.iter().map(|&(broker_id, short)| CausedLoad { broker_id, short, ..CausedLoad::default() });
        LoadReport { is_reported: true, time_divisor: 1, caused: caused.collect(), ..LoadReport::default() }
    }

    fn loads(live: &[i32], reports: &Reports) -> Vec<Option<f64>> {
        compare_brokers(live, reports).iter().map(|broker| broker.load).collect()
    }

    #[test]
    fn the_load_includes_replication_and_rack_reads_and_needs_all_reports() {
        let mut follower = report(&[]);
        follower.rack_reads.short = 4;
        // Broker 7 is down, so it does not count in the mean.
        let reports = Reports::from([(0, report(&[(0, 30), (1, 6), (7, 6)])), (1, follower)]);
        assert_eq!(loads(&[1, 0], &reports), [Some(1.5), Some(0.5)]);
        assert_eq!(loads(&[0, 1, 2], &reports), [None; 3]);
        assert_eq!(compare_brokers(&[0, 1, 2], &reports)[2].rates, None);
        assert_eq!(loads(&[0], &Reports::from([(0, report(&[]))])), [None]);
    }

    #[test]
    fn late_and_invalid_reports_are_rejected() {
        let aged = |age_ms, time_divisor| check_report(&LoadReport { age_ms, time_divisor, ..report(&[]) });
        assert_eq!([aged(60_000, 1), aged(5000, 3600)], [Ok(()); 2]);
        assert_eq!([aged(60_001, 1), aged(5001, 60)], [Err("late"); 2]);
        assert_eq!([aged(0, 0), aged(-1, 1), check_report(&report(&[(0, -1)]))], [Err("invalid"); 3]);
    }

    #[test]
    fn the_traffic_on_all_brokers_is_added_before_the_list_is_cut() {
        let entry = |topic: &str, is_leader, bytes_in, bytes_out, reads| CurrentTraffic {
            topic: topic.into(),
            partition: 0,
            is_leader,
            rates: TrafficRates { bytes_in, bytes_out, writes: 1, reads },
        };
        let listing = |entries: Vec<CurrentTraffic>| LoadReport {
            busiest_topics: entries.clone(),
            busiest_partitions: entries,
            ..report(&[])
        };
        let reports = Reports::from([
            (0, listing(vec![entry("written", true, 9, 5, 1), entry("read", true, 1, 3, 1)])),
            (1, listing(vec![entry("read", false, 0, 3, 1), entry("polled", false, 0, 1, i64::MAX)])),
        ]);
        for (order, name, leader) in [
            (TrafficOrder::In, "written", Some(0)),
            (TrafficOrder::Out, "read", Some(0)),
            (TrafficOrder::Requests, "polled", None),
        ] {
            let (partitions, topics) = (busiest_partitions(&reports, order, 1), busiest_topics(&reports, order, 1));
            assert_eq!((partitions.len(), &*partitions[0].topic, partitions[0].leader), (1, name, leader));
            assert_eq!((topics.len(), &*topics[0].topic), (1, name));
        }
    }
}
