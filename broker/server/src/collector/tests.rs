// SPDX-License-Identifier: Apache-2.0
//! Tests of the series that are written from snapshots: the limits on their number, and the cost for a large cluster.
#![allow(clippy::print_stdout, reason = "measurements are read, not only judged")]
use std::collections::HashSet;
use std::time::{Duration, Instant};

use odradek_model::{MonotonicTime, OFFSETS_TOPIC, TopicId, TopicName};
use odradek_replication_tasks::metrics::TopicTraffic;
use uuid::Uuid;

use super::snapshot::{ClusterFacts, LedPartition, LocalReplica, LocalTopic, MAX_DESCRIBED_TOPICS, TopicFacts};
use super::topic_series::MAX_EXCEPTIONS;
use super::*;
use crate::consumer_lag::{GroupLag, JournalCounts, LagReport, PartitionLag, TopicLag};

const NOW: MonotonicTime = MonotonicTime(60_000);

fn topic_name(number: usize) -> TopicName {
    TopicName::new(&format!("payments.events.v1.topic-{number:05}")).unwrap()
}

/// A replica of three, which leads if its index is a multiple of three.
fn replica(index: i32) -> LocalReplica {
    let led = LedPartition {
        log_start_offset: 1_000,
        high_watermark: 123_456_789,
        in_sync: 3,
        min_in_sync: 2,
        replicas: 3,
        is_under_replicated: false,
        is_preferred: true,
    };
    LocalReplica { index, size_bytes: 1_000_000, led: (index % 3 == 0).then_some(led) }
}

fn group(number: usize, partitions: i32) -> GroupLag {
    let partition = |index| PartitionLag {
        records: Some(10),
        millis: Some(1_500 + i64::from(index)),
        ..PartitionLag::new(index, 123_456_779, MonotonicTime(55_000))
    };
    let partitions = (0..partitions).map(partition).collect();
    let topic = TopicLag {
        name: topic_name(number),
        id: TopicId(Uuid::from_u128(1)),
        partitions,
        uncommitted: 0,
        lacks_offset: false,
    };
    GroupLag {
        id: format!("group-{number}").into(),
        account: Account::COMMON,
        journal: 0,
        members: 2,
        topics: vec![topic],
    }
}

/// The active controller of three brokers, which has a replica of each partition, and leads one of `__consumer_offsets`. A
/// fifth of the topics is in use, and each of these has a group, all of which this broker coordinates.
fn snapshot(topics: usize, partitions: i32) -> Snapshot {
    let journal = LocalTopic {
        name: TopicName::new(OFFSETS_TOPIC).unwrap(),
        account: Account::COMMON,
        replicas: vec![replica(0)],
    };
    let local = |number| LocalTopic {
        name: topic_name(number),
        account: Account::COMMON,
        replicas: (0..partitions).map(replica).collect(),
    };
    let count = partitions as usize;
    let replicas = (topics <= MAX_DESCRIBED_TOPICS).then_some((3 * count, 3 * count));
    let facts = (0..topics).map(|number| TopicFacts { name: topic_name(number), partitions: count, replicas });
    let used = || (0..topics).step_by(5);
    let counts = |number: usize| (topic_name(number), [1, 300, 900, 2, 5, 0, 0].map(|n| n * 1_234_567 * number as u64));
    let lag = LagReport {
        journals: [(
            0,
            JournalCounts {
                states: std::array::from_fn(|at| if at == 3 { used().count() } else { 0 }),
                ..JournalCounts::default()
            },
        )]
        .into(),
        rebalances: 0,
        groups: used().map(|number| group(number, partitions)).collect(),
    };
    Snapshot {
        now: NOW,
        traffic: TopicTraffic { total: [1; 7], topics: used().map(counts).collect() },
        topics: [journal].into_iter().chain((0..topics).map(local)).collect(),
        offline_replicas: 0,
        replicas_refusing_truncation: 0,
        producer_ids: 0,
        late_transactions: 0,
        cluster: Some(ClusterFacts { topics: facts.collect(), ..ClusterFacts::default() }),
        lag: Arc::new(lag),
    }
}

fn written(snapshot: &Snapshot, series_max: usize, summed: &mut BTreeSet<Account>) -> String {
    let mut text = Exposition::new(Format::OpenMetrics);
    write_snapshot(&mut text, snapshot, series_max, summed);
    text.finish()
}

/// Labels and values of the series with this name. The topics' long names are shortened to their numbers.
fn series(text: &str, name: &str) -> Vec<String> {
    let rests = text.lines().filter_map(|line| line.strip_prefix(name)).filter(|rest| rest.starts_with([' ', '{']));
    rests.map(|rest| rest.trim().replace("payments.events.v1.topic-0000", "").replace('"', "")).collect()
}

#[test]
fn beyond_the_limit_sizes_and_lag_are_sums_and_offsets_are_left_out() {
    // 3 sizes, the offsets of 2 leaders, and 2 committed offsets with their lag.
    let (snapshot, mut summed) = (snapshot(1, 2), BTreeSet::new());
    let text = written(&snapshot, 11, &mut summed);
    assert_eq!(series(&text, "odradek_metrics_by_partition"), ["1"]);
    assert_eq!(
        series(&text, "kafka_log_log_size")[1..],
        ["{topic=0,partition=0} 1000000", "{topic=0,partition=1} 1000000"]
    );
    assert_eq!(series(&text, "kafka_topic_partition_current_offset")[1..], ["{topic=0,partition=0} 123456789"]);
    assert_eq!(series(&text, "kafka_consumergroup_lag")[1..], ["{consumergroup=group-0,topic=0,partition=1} 10"]);

    let text = written(&snapshot, 10, &mut summed);
    assert_eq!(series(&text, "odradek_metrics_by_partition"), ["0"]);
    assert!(!text.contains("partition=\""), "{text}");
    assert_eq!(series(&text, "kafka_log_log_size")[1..], ["{topic=0} 2000000"]);
    for name in ["kafka_consumergroup_lag", "kafka_consumergroup_lag_sum"] {
        assert_eq!(series(&text, name), ["{consumergroup=group-0,topic=0} 20"]);
    }
    assert_eq!(series(&text, "odradek_consumergroup_lag_seconds"), ["{consumergroup=group-0,topic=0} 1.501"]);
    assert_eq!(series(&text, "odradek_lag_age_seconds"), ["{consumergroup=group-0} 5"]);

    // The label returns at half of the limit.
    for (series_max, expected) in [(11, "0"), (21, "0"), (22, "1"), (11, "1")] {
        let text = written(&snapshot, series_max, &mut summed);
        assert_eq!(series(&text, "odradek_metrics_by_partition"), [expected], "{series_max}");
    }
}

#[test]
fn states_are_reported_for_a_limited_number_of_exceptions() {
    let mut snapshot = snapshot(1, 3 * (MAX_EXCEPTIONS as i32 + 5));
    let text = written(&snapshot, 0, &mut BTreeSet::new());
    assert_eq!(series(&text, "kafka_cluster_partition_atminisr"), ["0"]);
    assert_eq!(series(&text, "kafka_topic_partition_leader_is_preferred"), ["1"]);

    for replica in &mut snapshot.topics[1].replicas {
        if let Some(led) = &mut replica.led {
            led.in_sync = if replica.index == 3 { 1 } else { 2 };
            (led.is_under_replicated, led.is_preferred) = (true, replica.index != 6);
        }
    }
    let text = written(&snapshot, 0, &mut BTreeSet::new());
    assert_eq!(series(&text, "kafka_cluster_partition_underminisr"), ["0", "{topic=0,partition=3} 1"]);
    assert_eq!(series(&text, "kafka_topic_partition_leader_is_preferred"), ["1", "{topic=0,partition=6} 0"]);
    for name in ["kafka_cluster_partition_atminisr", "kafka_cluster_partition_underreplicated"] {
        assert_eq!(series(&text, name).len(), 1 + MAX_EXCEPTIONS);
    }
    assert_eq!(series(&text, "kafka_server_replicamanager_atminisrpartitioncount"), ["1004"]);
    assert_eq!(series(&text, "kafka_server_replicamanager_underreplicatedpartitions"), ["1005"]);
}

#[test]
fn the_partitions_of_one_account_do_not_hide_those_of_another() {
    let mut snapshot = snapshot(2, 3 * MAX_EXCEPTIONS as i32);
    snapshot.topics[2].account = Account::user("small");
    snapshot.topics[2].replicas.truncate(1);
    for led in snapshot.topics.iter_mut().flat_map(|topic| &mut topic.replicas).filter_map(|one| one.led.as_mut()) {
        led.is_under_replicated = true;
    }
    let text = written(&snapshot, 100, &mut BTreeSet::new());
    assert_eq!(series(&text, "kafka_log_log_size")[1..], ["{topic=0} 3000000000", "{topic=1,partition=0} 1000000"]);
    assert!(series(&text, "kafka_cluster_partition_underreplicated").contains(&"{topic=1,partition=0} 1".to_owned()));
}

#[test]
fn groups_are_not_reported_once_their_journal_has_another_leader() {
    let mut snapshot = snapshot(1, 1);
    assert_eq!(
        series(&written(&snapshot, 100, &mut BTreeSet::new()), "odradek_groups")[3],
        "{type=classic,state=Stable} 1"
    );
    snapshot.topics[0].replicas[0].led = None;
    let text = written(&snapshot, 100, &mut BTreeSet::new());
    assert_eq!(series(&text, "odradek_groups")[3], "{type=classic,state=Stable} 0");
    assert!(!text.contains("group-0"), "{text}");
}

/// The processor time of this thread where Linux reports it, otherwise the time that has passed since `start`.
fn thread_time(start: Instant) -> Duration {
    #[expect(clippy::disallowed_methods, reason = "reads from procfs, not from a disk")]
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    text.split(' ').next().and_then(|nanos| nanos.parse().ok()).map_or_else(|| start.elapsed(), Duration::from_nanos)
}

/// The goal for the time is 100 ms, in an optimised build. Run with `--release` and `--nocapture` to read it.
#[test]
fn a_hundred_thousand_partitions_need_fewer_than_fifty_thousand_series() {
    let (snapshot, start) = (snapshot(10_000, 10), Instant::now());
    let before = thread_time(start);
    let text = written(&snapshot, 20_000, &mut BTreeSet::new());
    let after_text = thread_time(start);
    let compressed = gzip(&text);
    let after_gzip = thread_time(start);
    let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    println!(
        "10,000 topics, 100,000 partitions, 2,000 groups: {} series, {} bytes in {:?} of CPU, {} bytes after {:?} for gzip",
        lines.len(),
        text.len(),
        after_text.saturating_sub(before),
        compressed.len(),
        after_gzip.saturating_sub(after_text),
    );
    // The broker's own series are fewer than 500.
    assert!(lines.len() + 500 < 50_000, "{} series", lines.len());
    assert_eq!(series(&text, "kafka_log_log_size").len(), 10_001);
    let identities: HashSet<&str> = lines.iter().map(|line| line.rsplit_once(' ').unwrap().0).collect();
    assert_eq!(identities.len(), lines.len(), "no series is written twice");
}
