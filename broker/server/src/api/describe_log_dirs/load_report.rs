// SPDX-License-Identifier: Apache-2.0
//! Builds the report of this broker's load, which DescribeLogDirs carries in a tagged field.
//!
//! The totals cover all topics, but the report names only the topics that the client may describe.
use std::cmp::Reverse;
use std::collections::BTreeMap;

use odradek_metadata::{Image, TopicImage};
use odradek_model::{BALANCE_MIN_LOAD, BALANCE_TIME_DIVISOR, MonotonicTime, TopicId};
use odradek_replication_tasks::Traffic;
use odradek_replication_tasks::load::LoadSnapshot;
use odradek_security::acl::{Operation, ResourceType};
use odradek_wire::messages::{CurrentTraffic, LoadReport, TopicLoadReport};

use crate::authorization::Access;
use crate::broker::Broker;
use crate::queues::leader::partitions_with_held_jobs;

/// Returns `None` if the client asks for no report or for an unknown one, or if the meter does not run.
pub(super) fn load_report(broker: &Broker, access: &Access, detail: i8) -> Option<LoadReport> {
    if ![LoadReport::TOTALS, LoadReport::BUSIEST, LoadReport::ALL].contains(&detail) {
        return None;
    }
    let snapshot = broker.replicas.load.snapshot()?;
    let (image, now) = (broker.image(), broker.platform.clock.monotonic());
    let mut report = LoadReport {
        is_reported: true,
        uptime_ms: now.millis_since(snapshot.started),
        age_ms: now.millis_since(snapshot.measured),
        time_divisor: broker.settings.number(BALANCE_TIME_DIVISOR) as i32,
        min_load: broker.settings.current_number(&image, broker.id, BALANCE_MIN_LOAD),
        caused: snapshot.totals.caused.clone(),
        rack_reads: snapshot.totals.rack_reads,
        misplaced_leaders: i32::try_from(snapshot.totals.misplaced_leaders).unwrap_or(i32::MAX),
        current: snapshot.traffic.rates(snapshot.elapsed_ms),
        ..LoadReport::default()
    };
    match detail {
        LoadReport::BUSIEST => add_busiest(&mut report, &snapshot, &image, access),
        LoadReport::ALL => report.topics = all_topics(broker, &image, access, now),
        _ => {}
    }
    Some(report)
}

fn visible_topic<'a>(image: &'a Image, access: &Access, id: TopicId) -> Option<&'a TopicImage> {
    let topic: &TopicImage = image.topic_by_id(id)?;
    access.is_visible(Operation::Describe, ResourceType::Topic, &topic.name).then_some(topic)
}

/// A partition or a topic that may be among the busiest.
struct Candidate<'a> {
    topic: &'a str,
    partition: i32,
    is_leader: bool,
    traffic: Traffic,
}

fn add_busiest(report: &mut LoadReport, snapshot: &LoadSnapshot, image: &Image, access: &Access) {
    let (mut partitions, mut topics) = (Vec::new(), Vec::new());
    for samples in snapshot.samples.chunk_by(|one, other| one.key.topic == other.key.topic) {
        let Some(topic) = visible_topic(image, access, samples[0].key.topic) else { continue };
        let topic = topic.name.as_str();
        partitions.extend(samples.iter().map(|sample| Candidate {
            topic,
            partition: sample.key.partition,
            is_leader: sample.is_leader,
            traffic: sample.traffic,
        }));
        topics.push(Candidate {
            topic,
            partition: -1,
            is_leader: samples.iter().any(|sample| sample.is_leader),
            traffic: samples.iter().map(|sample| sample.traffic).sum(),
        });
    }
    report.is_truncated = partitions.len() > LoadReport::MAX_BUSIEST;
    report.busiest_partitions = busiest(partitions, snapshot.elapsed_ms);
    report.busiest_topics = busiest(topics, snapshot.elapsed_ms);
}

fn busiest(mut candidates: Vec<Candidate<'_>>, elapsed_ms: i64) -> Vec<CurrentTraffic> {
    candidates.sort_by_cached_key(|candidate| Reverse(candidate.traffic.cost()));
    let report = |Candidate { topic, partition, is_leader, traffic }: Candidate<'_>| CurrentTraffic {
        topic: topic.into(),
        partition,
        is_leader,
        rates: traffic.rates(elapsed_ms),
    };
    candidates.into_iter().take(LoadReport::MAX_BUSIEST).map(report).collect()
}

fn all_topics(broker: &Broker, image: &Image, access: &Access, now: MonotonicTime) -> Vec<TopicLoadReport> {
    // Every broker lists these topics, so that the planner learns of a pin even if the topic's own brokers do not answer.
    let with_settings = image.topics().filter(|topic| topic.is_pinned() || topic.leader_rack().is_some());
    let mut topics: BTreeMap<TopicId, TopicLoadReport> =
        with_settings.map(|topic| (topic.id, TopicLoadReport::default())).collect();
    let (meter, held) = (&broker.replicas.load, partitions_with_held_jobs(&broker.queues));
    for (key, mut partition) in broker.replicas.partition_loads() {
        // The meter knows only of recent share fetches, but a job can run for hours.
        partition.has_locks |= held.contains(&key);
        topics.entry(key.topic).or_default().partitions.push(partition);
    }
    for (id, moved) in meter.moves(now) {
        topics.entry(id).or_default().moved.push(moved);
    }
    let complete = |(id, report): (TopicId, TopicLoadReport)| {
        let topic = visible_topic(image, access, id)?;
        let (name, leader_rack) = (topic.name.as_str().into(), topic.leader_rack().unwrap_or_default().into());
        Some(TopicLoadReport { name, leader_rack, is_pinned: topic.is_pinned(), ..report })
    };
    topics.into_iter().filter_map(complete).collect()
}
