// SPDX-License-Identifier: Apache-2.0
//! The load reports of the simulated brokers.

use odradek_model::{BALANCE_MIN_LOAD, BrokerSetting, OFFSETS_TOPIC};
use odradek_plan::placement::{BrokerReport, Reports};
use odradek_wire::messages::{
    CausedLoad, LoadAverages, LoadReport, MovedPartition, PartitionLoadReport, TopicLoadReport,
};

use super::cluster::{Cluster, DAILY, DAY, HOURLY, Meter, Partition, SHORT, rack_name};

/// The reports of all brokers that are not fenced. `detail` is `LoadReport::TOTALS` or `LoadReport::ALL`.
pub(super) fn reports(cluster: &Cluster, detail: i8) -> Reports {
    let ids = 0..cluster.brokers.len() as i32;
    let min_load = cluster.min_load.map_or_else(default_min_load, round);
    let loads = cluster.brokers.iter().zip(cluster.rack_reads()).map(|(broker, rack_reads)| LoadReport {
        rack_reads: averages(|_| rack_reads),
        is_reported: true,
        uptime_ms: ms_since(cluster, broker.started_at),
        time_divisor: 1,
        min_load,
        caused: ids.clone().map(|broker_id| CausedLoad { broker_id, ..CausedLoad::default() }).collect(),
        ..LoadReport::default()
    });
    let mut loads: Vec<LoadReport> = loads.collect();
    for partition in &cluster.partitions {
        add_to_totals(cluster, partition, &mut loads[partition.leader]);
    }
    if detail == LoadReport::ALL {
        for topic in cluster.partitions.chunk_by(|one, next| next.index > one.index) {
            add_topic(cluster, topic, &mut loads);
        }
    }
    let all = loads.into_iter().zip(cluster.spaces()).map(|(load, space)| BrokerReport { load, space: Some(space) });
    ids.zip(all).filter(|(id, _)| !cluster.brokers[*id as usize].is_fenced).collect()
}

fn default_min_load() -> i64 {
    BrokerSetting::find(BALANCE_MIN_LOAD).unwrap().default.parse().unwrap()
}

fn ms_since(cluster: &Cluster, minute: u32) -> i64 {
    i64::from(cluster.now - minute) * 60_000
}

/// Rounds a figure that is not negative, much faster than `f64::round`.
fn round(value: f64) -> i64 {
    (value + 0.5) as i64
}

fn averages(value: impl Fn(usize) -> f64) -> LoadAverages {
    LoadAverages { short: round(value(SHORT)), hour: round(value(HOURLY)), day: round(value(DAILY)) }
}

fn entry(partition: &Partition, meter: &Meter) -> PartitionLoadReport {
    PartitionLoadReport {
        partition: partition.index,
        weight: averages(|window| meter.weight[window] * LoadReport::FULL_WEIGHT as f64),
        written: averages(|window| meter.written[window] / meter.weight[window]),
        read: averages(|window| meter.read[window] / meter.weight[window]),
        growth: round(meter.growth / meter.weight[HOURLY]),
        max_growth_bytes: partition.max_growth().filter(|_| meter.broker == partition.leader).map_or(-1, round),
        has_locks: partition.has_locks && meter.broker == partition.leader,
        ..PartitionLoadReport::default()
    }
}

fn add_to_totals(cluster: &Cluster, partition: &Partition, of_leader: &mut LoadReport) {
    let is_in_zone = |id: &usize| Some(cluster.brokers[*id].rack) == partition.zone;
    let may_move = partition.zone.is_some() && !partition.is_pinned && &*partition.topic != OFFSETS_TOPIC;
    if may_move && !is_in_zone(&partition.leader) && partition.replicas.iter().any(is_in_zone) {
        of_leader.misplaced_leaders += 1;
    }
    let Some(meter) = partition.meters.iter().find(|meter| meter.broker == partition.leader) else { return };
    let (short, hour) = (1.0 / meter.weight[SHORT], 1.0 / meter.weight[HOURLY]);
    let written = [round(meter.written[SHORT] * short), round(meter.written[HOURLY] * hour)];
    for id in &partition.replicas {
        let caused = &mut of_leader.caused[*id];
        caused.short += 2 * written[SHORT];
        caused.hour += 2 * written[HOURLY];
        caused.growth += round(meter.growth * hour);
    }
    let (own, followers) = (&mut of_leader.caused[partition.leader], partition.replicas.len() as i64 - 1);
    own.short += followers * written[SHORT] + round(meter.read[SHORT] * short);
    own.hour += followers * written[HOURLY] + round(meter.read[HOURLY] * hour);
}

fn add_topic(cluster: &Cluster, partitions: &[Partition], loads: &mut [LoadReport]) {
    let first = &partitions[0];
    let settings = TopicLoadReport {
        name: (&*first.topic).into(),
        leader_rack: first.zone.map_or_default(rack_name).into(),
        is_pinned: first.is_pinned,
        ..TopicLoadReport::default()
    };
    let mut by_broker = vec![settings; loads.len()];
    for partition in partitions {
        for meter in partition.meters.iter().filter(|meter| meter.is_reported()) {
            by_broker[meter.broker].partitions.push(entry(partition, meter));
        }
        if partition.rack_reads > 0.0 {
            for id in partition.complete_replicas() {
                let entries = &mut by_broker[id].partitions;
                let entry = entries.pop_if(|last| last.partition == partition.index).unwrap_or_default();
                entries.push(PartitionLoadReport {
                    partition: partition.index,
                    rack_reads: round(partition.rack_reads),
                    ..entry
                });
            }
        }
        for (id, seen) in partition.seen_moves.iter().filter(|(_, seen)| cluster.now - seen.moved_at < DAY) {
            by_broker[*id].moved.push(MovedPartition {
                partition: partition.index,
                moved_ms_ago: ms_since(cluster, seen.moved_at),
                copied_ms_ago: seen.copied_at.map_or(-1, |at| ms_since(cluster, at)),
            });
        }
    }
    for (load, topic) in loads.iter_mut().zip(by_broker) {
        if first.zone.is_some() || first.is_pinned || !topic.partitions.is_empty() || !topic.moved.is_empty() {
            load.topics.push(topic);
        }
    }
}
