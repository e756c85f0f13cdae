// SPDX-License-Identifier: Apache-2.0
//! Tests that give the history successive samples, and check the figures that visitors see.

use odradek_admin::overview::{
    Broker, BrokerTopic, BrokerTraffic, LagTime, NewReplica, PartitionEnd, Problem, Throughput, UnreadCounts,
    UnreadRecords,
};

use super::*;

const START: i64 = 1000 * DAY_MS;

/// A group with the topic, the committed offset and the end of partition 0 of each of its topics.
fn group(name: &str, positions: &[(&str, Offset, Offset)]) -> Group {
    let partition = |&(topic, committed, end): &(&str, Offset, Offset)| PartitionLag {
        topic: topic.to_owned(),
        partition: 0,
        committed: Some(committed),
        end: Some(end),
        lag: Some(end - committed),
        lag_time: (end == committed).then_some(LagTime { ms: 0, source: LagSource::Record }),
        ..PartitionLag::default()
    };
    Group { name: name.to_owned(), partitions: positions.iter().map(partition).collect(), ..Group::default() }
}

/// What [`History::measure_lag`] does for an account that may not read records.
fn measure(history: &History, now: i64, mut groups: Vec<Group>) -> Vec<Group> {
    let lags = &mut history.samples().lags;
    lags.estimate(&mut groups, now);
    for group in &mut groups {
        group.add_up(now);
    }
    lags.complete(&mut groups, &UnreadCounts::new(), now);
    groups
}

fn add_groups(history: &History, step: i64, groups: Vec<Group>) {
    let now = START + step * INTERVAL_MS;
    history.add(now, &Sample { groups: measure(history, now, groups), ..Sample::default() });
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

#[test]
fn a_slow_group_lags_since_it_last_kept_up() {
    let history = History::default();
    // 300 records for each sample. From the tenth on, the group reads only half of them.
    let slow = |step: i64| group("billing", &[("orders", 300 * step - 150 * (step - 10).max(0), 300 * step)]);
    for step in 0..50 {
        add_groups(&history, step, vec![slow(step)]);
    }
    let found = measure(&history, START + 50 * INTERVAL_MS, vec![slow(50)]).remove(0);
    assert!((found.lag_time.unwrap().ms - 20 * INTERVAL_MS).abs() < 1000, "{:?}", found.lag_time);
    let since = found.lags_since.unwrap();
    assert!((10..=13).contains(&((since.timestamp - START) / INTERVAL_MS)) && !since.or_earlier, "{since:?}");
    assert_eq!(history.lagging_in(&names(&["orders"]))[0].1, since);
    assert_eq!(found.partitions[0].stalled_ms, None);
    add_groups(&history, 51, vec![group("billing", &[("orders", 15_300, 15_300)])]);
    assert_eq!(history.lagging_in(&names(&["orders"])), []);
}

#[test]
fn a_lag_from_before_the_first_sample_is_a_lower_bound_also_after_the_coordinator_moved() {
    let history = History::default();
    let stopped = || vec![group("audit", &[("orders", 5, 100)])];
    for (step, groups) in (0..).zip([stopped(), vec![], stopped()]) {
        add_groups(&history, step, groups);
    }
    let found = measure(&history, START + 3 * INTERVAL_MS, stopped()).remove(0);
    assert_eq!(found.lags_since, Some(Since { timestamp: START, or_earlier: true }));
    assert_eq!(found.partitions[0].stalled_ms, Some(3 * INTERVAL_MS));
}

#[test]
fn a_marker_is_no_lag_until_a_record_follows_it() {
    let history = History::default();
    let with_end = |end| vec![group("billing", &[("orders", 5, end)])];
    let unread = Unread { topic: "orders".to_owned(), topic_id: None, partition: 0, offset: 5 };
    let marker = UnreadRecords { skipped: 1, is_exact: true, first: None, may_have_earlier: false };
    history.samples().lags.complete(&mut with_end(6), &UnreadCounts::from([(unread, marker)]), START);
    assert_eq!([6, 7].map(|end| measure(&history, START, with_end(end))[0].lag), [Some(0), Some(1)]);
    assert_eq!(measure(&history, START, with_end(6))[0].lag_time.map(|time| time.ms), Some(0));
    assert_eq!(measure(&history, START, with_end(7))[0].lag_time, None);
}

#[test]
fn a_record_that_may_be_aborted_gives_no_age() {
    let unread = Unread { topic: "orders".to_owned(), topic_id: None, partition: 0, offset: 5 };
    let age_after = |first, may_have_earlier, end| {
        let history = History::default();
        let mut counted = vec![group("billing", &[("orders", 5, 2000)])];
        counted[0].partitions[0].stable = Some(5);
        let count = UnreadRecords { skipped: 10, is_exact: false, first, may_have_earlier };
        history.samples().lags.add(START - 1000, &counted);
        history.samples().lags.complete(&mut counted, &UnreadCounts::from([(unread.clone(), count)]), START);
        measure(&history, START, vec![group("billing", &[("orders", 5, end)])])[0].lag_time.map(|time| time.ms)
    };
    let (old, new) = (Some((5, START - 90_000)), Some((5, START)));
    assert_eq!([None, new, old].map(|first| age_after(first, true, 2000)), [None, None, Some(90_000)]);
    assert_eq!(age_after(None, false, 2000), None);
    // After a marker only the sample remains, until the next count.
    assert_eq!([2000, 2001].map(|end| age_after(old, false, end)), [Some(90_000), Some(1000)]);
}

#[test]
fn a_visitor_gets_no_lag_in_topics_that_the_visitor_may_not_describe() {
    let history = History::default();
    let both = || group("billing", &[("orders", 7, 10), ("secret", 0, 500)]);
    for step in 0..4 {
        add_groups(&history, step, vec![both()]);
    }
    let last = |group: &Group| history.lag(group, START + HOUR_MS, HOUR_MS).unwrap().records.points.pop();
    assert_eq!(last(&both()), Some((START + 3 * INTERVAL_MS, 503.0)));
    assert_eq!(last(&group("billing", &[("orders", 7, 10)])), Some((START + 3 * INTERVAL_MS, 3.0)));
    assert_eq!((history.lagging_in(&names(&["secret"])).len(), history.lagging_in(&names(&["other"])).len()), (1, 0));
}

#[test]
fn groups_above_the_limit_get_a_history_when_others_are_gone() {
    let history = History::default();
    let numbered = |number: usize| group(&format!("group-{number:05}"), &[("orders", 0, 0)]);
    let has_history = |number| history.lag(&numbered(number), START, HOUR_MS).is_some();
    add_groups(&history, 0, (0..=MAX_SERIES).map(numbered).collect());
    assert!(has_history(0) && !has_history(MAX_SERIES));
    for step in 1..=2 {
        add_groups(&history, step, (1..=MAX_SERIES).map(numbered).collect());
    }
    assert!(!has_history(0) && has_history(MAX_SERIES));
}

#[test]
fn the_first_group_of_another_account_gets_a_history_at_the_limit() {
    let history = History::default();
    let listed = |name: &str, list_position| Group { list_position, ..group(name, &[("orders", 0, 0)]) };
    let many = || (0..MAX_SERIES).map(|number| listed(&format!("group-{number:05}"), number));
    add_groups(&history, 0, many().collect());
    for step in 1..=2 {
        add_groups(&history, step, many().chain([listed("other", 1)]).collect());
    }
    assert!(history.lag(&listed("other", 1), START, HOUR_MS).is_some());
}

#[test]
fn rates_count_only_visible_topics() {
    let history = History::default();
    for step in 0..2 {
        let end = |leader, rate: i64| vec![PartitionEnd { leader: Some(leader), offset: Some(30 * rate * step) }];
        let ends = BTreeMap::from([("orders".to_owned(), end(1, 10)), ("secret".to_owned(), end(2, 500))]);
        history.add(START + step * INTERVAL_MS, &Sample { ends, ..Sample::default() });
    }
    let now = START + INTERVAL_MS;
    let seen_with = |topics: &[&str]| {
        let brokers = [1, 2].map(|id| Broker { id, state: BrokerState::Up, ..Broker::default() }).to_vec();
        let mut health = Health { topic_names: names(topics), brokers, ..Health::default() };
        history.complete_health(&mut health, now);
        let has_chart = history.traffic(&health, now, HOUR_MS).is_some();
        (health.records_per_second, health.brokers[1].records_per_second, has_chart)
    };
    assert_eq!(seen_with(&["orders", "secret"]), (Some(510.0), Some(500.0), true));
    assert_eq!(seen_with(&["new", "orders"]), (Some(10.0), None, false));
    let ends = [(0, Some(350)), (0, Some(2)), (0, None), (1, Some(5))];
    assert_eq!(history.rates("orders", now + 10_000, ends), [Some(5.0), None, None, None]);
}

#[test]
fn offset_commits_count_for_their_topic_but_not_in_the_totals() {
    let (history, topics) = (History::default(), ["__consumer_offsets", "orders"]);
    for step in 0..2 {
        let ends =
            topics.map(|name| (name.to_owned(), vec![PartitionEnd { leader: Some(1), offset: Some(120 * step) }]));
        history.add(START + step * INTERVAL_MS, &Sample { ends: ends.into(), ..Sample::default() });
    }
    let (now, brokers) = (START + INTERVAL_MS, vec![Broker { id: 1, state: BrokerState::Up, ..Broker::default() }]);
    let mut health = Health { topic_names: names(&topics), brokers, ..Health::default() };
    history.complete_health(&mut health, now);
    assert_eq!([health.records_per_second, health.brokers[0].records_per_second], [Some(4.0); 2]);
    assert_eq!(history.traffic(&health, now, HOUR_MS).unwrap().points, [(now, 4.0)]);
    assert_eq!(history.rates(topics[0], now, [(0, Some(120))]), [Some(4.0)]);
}

#[test]
fn a_group_has_lagged_for_at_least_its_lag_in_time() {
    let history = History::default();
    // The second sample finds an older record, as with timestamps that producers set.
    for (step, ms) in [(0, 17 * 60_000), (1, 67 * 60_000)] {
        let mut lagging = group("billing", &[("orders", step, 10)]);
        lagging.partitions[0].lag_time = Some(LagTime { ms, source: LagSource::Record });
        history.add(START + step * INTERVAL_MS, &Sample { groups: vec![lagging], ..Sample::default() });
    }
    assert_eq!(history.lagging_in(&names(&["orders"]))[0].1.timestamp, START + INTERVAL_MS - 67 * 60_000);
}

#[test]
fn only_a_broker_that_responds_has_a_rate() {
    let history = History::default();
    for step in 0..2 {
        let ends = vec![PartitionEnd { leader: Some(1), offset: Some(300 * step) }];
        history.add(
            START + step * INTERVAL_MS,
            &Sample { ends: [("orders".to_owned(), ends)].into(), ..Sample::default() },
        );
    }
    for (state, rate) in [(BrokerState::Up, Some(10.0)), (BrokerState::Unreachable, None), (BrokerState::Down, None)] {
        let broker = Broker { id: 1, state, ..Broker::default() };
        let mut health = Health { topic_names: names(&["orders"]), brokers: vec![broker.clone()], ..Health::default() };
        history.complete_health(&mut health, START + INTERVAL_MS);
        let topic = BrokerTopic { name: "orders".to_owned(), leaders: 1, replicas: 1, out_of_sync: 0, bytes: None };
        let mut details = BrokerDetails { broker, topics: vec![topic], moves: Vec::new(), missing: Vec::new() };
        history.complete_broker(&mut details, START + INTERVAL_MS);
        assert_eq!([health.brokers[0].records_per_second, details.broker.records_per_second], [rate; 2], "{state:?}");
    }
}

#[test]
fn a_problem_exists_since_a_sample_or_a_visitor_first_saw_it() {
    let history = History::default();
    let health = |down: &[i32]| {
        let problem = |id: &i32| Problem {
            kind: ProblemKind::BrokerDown,
            summary: String::new(),
            next_step: String::new(),
            broker: Some(*id),
            partitions: 0,
            examples: Vec::new(),
            details: Vec::new(),
            since: None,
        };
        Health { problems: down.iter().map(problem).collect(), ..Health::default() }
    };
    for (step, down) in (0..).zip([&[0, 1][..], &[0], &[0, 1], &[0, 1]]) {
        history.add(START + step * INTERVAL_MS, &Sample { health: health(down), ..Sample::default() });
    }
    let starts = |now| {
        let mut seen = health(&[0, 1, 2]);
        history.complete_health(&mut seen, START + now);
        let starts = seen.problems.iter().filter_map(|problem| problem.since);
        starts.map(|since| (since.timestamp - START, since.or_earlier)).collect::<Vec<_>>()
    };
    assert_eq!(starts(100_000), [(0, true), (60_000, false), (100_000, true)]);
    history.add(START + 120_000, &Sample { health: health(&[0, 1, 2]), ..Sample::default() });
    assert_eq!(starts(130_000)[2], (100_000, false));
}

#[test]
fn the_time_left_of_a_move_follows_from_its_progress() {
    let history = History::default();
    let moves = |left| {
        let adding = vec![NewReplica { broker: 3, bytes_left: Some(left) }];
        vec![MovingPartition { topic: "orders".to_owned(), adding, ..MovingPartition::default() }]
    };
    history.add(START, &Sample { health: Health { moves: moves(1000), ..Health::default() }, ..Sample::default() });
    let time_left = |left| {
        let mut moves = moves(left);
        history.complete_moves(&mut moves, START + 10_000);
        moves[0].time_left_ms
    };
    assert_eq!([800, 1000, 1200].map(time_left), [Some(40_000), None, None]);
}

#[test]
fn only_accounts_that_get_reports_see_the_history_of_the_load() {
    let history = History::default();
    let broker = BrokerTraffic { id: 0, load: Some(1.0), rates: Some(Throughput::default()) };
    history.add(START, &Sample { loads: vec![broker.clone()], ..Sample::default() });
    let curve =
        |seen| history.load(&ClusterTraffic { brokers: vec![seen], ..ClusterTraffic::default() }, 0, START, HOUR_MS);
    assert_eq!(curve(broker).unwrap().points, [(START, 1.0)]);
    assert_eq!(curve(BrokerTraffic::default()), None);
}
