// SPDX-License-Identifier: Apache-2.0
//! Measurements of lag against leaders in memory.
use std::collections::HashMap;

use odradek_coordinator_tasks::JournalGroups;
use odradek_groups::{ClassicState, CommittedTopic, GroupSize, GroupState};
use odradek_model::{Account, MonotonicTime, Offset, TopicId, TopicName};
use odradek_wire::private::{ReadableRange, UnreadOffset};
use uuid::Uuid;

use super::questions::MAX_LOOKUPS;
use super::report::{MAX_GROUP_ID_BYTES, MAX_GROUP_TOPICS, MAX_OFFSETS};
use super::*;

/// Groups of one coordinator that read one topic. Broker 0 leads its even partitions, broker 1 the odd ones. In each, the
/// record with offset n was written n seconds after 1970.
struct TestCluster {
    /// Id, members, and the offsets by partition.
    groups: Vec<(String, usize, Vec<Offset>)>,
    topic_id: u128,
    range: ReadableRange,
    silent: Option<BrokerId>,
    /// The lookups for which a leader has time.
    lookups_max: usize,
    rebalances: u64,
    report: LagReport,
}

impl TestCluster {
    fn new(groups: impl IntoIterator<Item = (String, usize, Vec<Offset>)>) -> Self {
        Self {
            groups: groups.into_iter().collect(),
            topic_id: 1,
            range: ReadableRange { log_start_offset: 0, high_watermark: 100 },
            silent: None,
            lookups_max: usize::MAX,
            rebalances: 0,
            report: LagReport::default(),
        }
    }

    /// Measures at this second, and returns the number of timestamps that the leaders were asked for.
    fn measure(&mut self, second: i64) -> usize {
        let now = MonotonicTime(second * 1000);
        let size = |(id, members, offsets): &(String, usize, Vec<Offset>)| GroupSize {
            group_id: id.as_str().into(),
            state: GroupState::Classic(if *members == 0 { ClassicState::Empty } else { ClassicState::Stable }),
            account: Account::COMMON,
            members: *members,
            topics: 1,
            offsets: offsets.len(),
        };
        let groups = self.groups.iter().map(size).collect();
        let offsets: HashMap<_, _> = self.groups.iter().map(|(id, _, all)| (id.as_str(), all)).collect();
        let committed = |id: &str| {
            Some(vec![CommittedTopic { topic: "t".into(), offsets: (0..).zip(offsets[id].iter().copied()).collect() }])
        };
        let topic = |name: &str| Some((TopicName::new(name).ok()?, TopicId(Uuid::from_u128(self.topic_id)), 1));
        let journals = vec![JournalGroups { journal: 0, rebalances: self.rebalances, groups }];
        let mut report = self.report.next(journals, committed, topic, now);
        let requests = requests(&report, |key| Some(BrokerId(key.partition % 2)));
        let lookups = requests.values().map(|request| request.offsets.len()).sum();
        let answered = requests.into_iter().filter(|(leader, _)| Some(*leader) != self.silent);
        let answer = |(_, request)| {
            let response = self.respond(&request);
            Answer { request: Arc::new(request), response, received: now, received_ms: now.0 }
        };
        apply_answers(&mut report, &answered.map(answer).collect::<Vec<_>>());
        self.report = report;
        lookups
    }

    fn respond(&self, request: &ConsumerLagRequest) -> ConsumerLagResponse {
        let timestamp = |unread: &UnreadOffset| {
            let from = unread.offset.max(self.range.log_start_offset);
            if from < self.range.high_watermark { from * 1000 } else { ConsumerLagResponse::NO_RECORD }
        };
        ConsumerLagResponse {
            partitions: vec![self.range.clone(); request.partitions.len()],
            timestamps: request.offsets.iter().take(self.lookups_max).map(timestamp).collect(),
            skipped: vec![0; request.offsets.len().min(self.lookups_max)],
        }
    }

    /// For each partition the lag in records and in seconds, and the second of the measurement.
    fn lag(&self, id: &str) -> Vec<(Option<i64>, Option<i64>, i64)> {
        let group = self.report.groups.iter().find(|group| *group.id == *id).expect("the group is reported");
        group.partitions().map(|p| (p.records, p.millis.map(|millis| millis / 1000), p.measured_at.0 / 1000)).collect()
    }
}

#[test]
fn lag_is_zero_at_the_end_and_unknown_beyond_it() {
    let mut cluster = TestCluster::new([("g".to_owned(), 1, vec![40, 100, 500, -1])]);
    cluster.measure(200);
    assert_eq!(cluster.lag("g"), [(Some(60), Some(160), 200), (Some(0), Some(0), 200), (None, None, 200)]);
    // The producer's clock is ahead.
    cluster.measure(10);
    assert_eq!(cluster.lag("g")[0], (Some(60), Some(0), 10));
}

#[test]
fn only_the_partitions_of_a_silent_leader_have_an_old_lag_or_none() {
    let mut cluster = TestCluster::new([("g".to_owned(), 1, vec![40, 40])]);
    cluster.silent = Some(BrokerId(1));
    cluster.measure(200);
    cluster.measure(215);
    assert_eq!(cluster.lag("g"), [(Some(60), Some(175), 215), (None, None, 200)]);
    cluster.silent = Some(BrokerId(0));
    cluster.range.high_watermark = 110;
    cluster.measure(230);
    assert_eq!(cluster.lag("g"), [(Some(60), Some(175), 215), (Some(70), Some(190), 230)]);
    // Brokers that answer, but no longer lead.
    (cluster.silent, cluster.range) = (None, ReadableRange::default());
    cluster.measure(245);
    assert_eq!(cluster.lag("g"), [(Some(60), Some(175), 215), (Some(70), Some(190), 230)]);
    // The lag of a deleted topic is not that of a new one with the same name.
    cluster.topic_id = 2;
    cluster.measure(260);
    assert_eq!(cluster.lag("g"), [(None, None, 260); 2]);
}

#[test]
fn a_timestamp_is_read_again_only_after_a_commit_or_after_retention() {
    let mut cluster = TestCluster::new(["a", "b"].map(|id| (id.to_owned(), 0, vec![40])));
    assert_eq!(cluster.measure(200), 1, "both groups have the same offset");
    assert_eq!(cluster.measure(215), 0);
    assert_eq!(cluster.lag("a"), [(Some(60), Some(175), 215)]);
    cluster.groups[1].2 = vec![90];
    assert_eq!(cluster.measure(230), 1);
    assert_eq!(cluster.lag("b"), [(Some(10), Some(140), 230)]);
    cluster.range.log_start_offset = 70;
    assert_eq!([cluster.measure(245), cluster.measure(260), cluster.measure(275)], [0, 1, 0]);
    assert_eq!(cluster.lag("a"), [(Some(30), Some(205), 275)]);
}

#[test]
fn a_large_group_and_dead_groups_do_not_delay_another_group() {
    let dead = (0..1_000).map(|n| (format!("dead-{n}"), 0, vec![n; 2]));
    let live = [("large".to_owned(), 1, vec![1; 2 * MAX_LOOKUPS + 10]), ("small".to_owned(), 1, vec![5_000; 2])];
    let mut cluster = TestCluster::new(dead.chain(live));
    (cluster.range.high_watermark, cluster.lookups_max) = (9_000, 1);
    assert_eq!(cluster.measure(10_000), 2 * MAX_LOOKUPS);
    assert_eq!(cluster.lag("small"), [(Some(4_000), Some(5_000), 10_000); 2]);
    assert_eq!(cluster.lag("large")[0], (Some(8_999), None, 10_000), "the lag in records needs no lookup");
    cluster.lookups_max = usize::MAX;
    cluster.measure(10_015);
    cluster.measure(10_030);
    assert!(cluster.report.groups.iter().flat_map(GroupLag::partitions).all(|p| p.measured_at.0 == 10_030_000));
}

#[test]
fn partitions_take_turns_if_the_leaders_lack_time() {
    let mut cluster = TestCluster::new([("g".to_owned(), 1, vec![0; 6])]);
    cluster.lookups_max = 1;
    for round in 1..=6 {
        cluster.groups[0].2.fill(round);
        cluster.measure(200 + round);
    }
    assert_eq!(cluster.lag("g").iter().map(|(_, _, at)| *at).collect::<Vec<_>>(), [204, 204, 205, 205, 206, 206]);
}

#[test]
fn groups_beyond_the_limits_are_only_counted() {
    let dead = (0..MAX_GROUP_TOPICS).map(|n| (format!("dead-{n}"), 0, vec![1]));
    let live = [
        ("huge".to_owned(), 1, vec![1; MAX_OFFSETS]),
        ("x".repeat(MAX_GROUP_ID_BYTES + 1), 1, vec![1]),
        ("small".to_owned(), 1, vec![1, 1]),
    ];
    let mut cluster = TestCluster::new(dead.chain(live));
    cluster.measure(200);
    let counts = &cluster.report.journals[&0];
    assert_eq!((&counts.states[..4], counts.omitted), (&[MAX_GROUP_TOPICS, 0, 0, 3][..], 3));
    assert_eq!((cluster.report.groups.len(), &*cluster.report.groups[0].id), (MAX_GROUP_TOPICS, "small"));
}

#[test]
fn the_number_of_rebalances_does_not_fall_when_a_coordinator_is_loaded_again() {
    let mut cluster = TestCluster::new([]);
    let totals = [3, 5, 1].map(|rebalances| {
        cluster.rebalances = rebalances;
        cluster.measure(0);
        cluster.report.rebalances
    });
    assert_eq!(totals, [3, 5, 6]);
}
