// SPDX-License-Identifier: Apache-2.0
//! How reports are checked and combined.

use odradek_wire::messages::{CausedLoad, LoadAverages, LoadReport, PartitionLoadReport, TopicLoadReport};

use super::loads::{percents, skewed, steady};
use super::*;

/// The report of a broker that has led `t-0`.
pub(super) fn report(rate: i64, weight: i64) -> BrokerReport {
    let all = |figure| LoadAverages { short: figure, hour: figure, day: figure };
    let entry = PartitionLoadReport { weight: all(weight), written: all(rate), growth: rate, ..Default::default() };
    let topics = vec![TopicLoadReport { name: "t".into(), partitions: vec![entry], ..Default::default() }];
    let load = LoadReport { is_reported: true, time_divisor: 1, uptime_ms: i64::MAX, topics, ..Default::default() };
    BrokerReport { load, space: Some(Space { total: GIB, free: GIB }) }
}

#[test]
fn rates_are_weighted_by_the_time_as_leader() {
    let mut layout = skewed();
    attach_loads(&mut layout, &[(0, report(1000, 1)), (1, report(2000, 3)), (2, report(9000, 0))].into()).unwrap();
    assert_eq!((layout.partitions[0].load.written, layout.partitions[0].load.growth), (steady(1750), 1750));
    assert_eq!(percents(&layout, &[]), [150, 75, 75]);
}

#[test]
fn one_unusable_report_makes_all_loads_unknown() {
    let problem = |change: fn(&mut LoadReport)| {
        let (mut layout, mut changed) = (skewed(), report(1, 1));
        change(&mut changed.load);
        let problem = attach_loads(&mut layout, &[(0, report(1, 1)), (1, changed)].into()).unwrap_err();
        assert_eq!(layout.measurement, None);
        problem
    };
    assert_eq!(problem(|_| ()), ReportProblem::Missing(2));
    assert_eq!(problem(|load| load.is_reported = false), ReportProblem::Unsupported(1));
    assert_eq!(problem(|load| load.age_ms = 60_001), ReportProblem::Late(1));
    assert_eq!(problem(|load| load.time_divisor = 2), ReportProblem::Invalid(1));
    assert_eq!(problem(|load| load.topics.push(load.topics[0].clone())), ReportProblem::Invalid(1));
}

#[test]
fn totals_ask_for_the_layout_only_if_a_rule_may_act() {
    let needs_layout = |hour, growth, policy: &Policy| {
        let mut own = BrokerReport { space: Some(Space { total: GIB, free: GIB / 2 }), ..report(0, 0) };
        let caused = |broker_id, hour| CausedLoad { broker_id, short: hour, hour, growth };
        own.load.caused = vec![caused(0, hour), caused(1, 200 - hour), caused(7, 9000)];
        totals(&[0, 1].into(), &[(0, own), (1, report(0, 0))].into(), policy).unwrap().needs_layout
    };
    let policy = Policy { moves_leaders: true, relieves_volumes: true, ..Policy::default() };
    assert!(!needs_layout(115, 10_000, &policy));
    assert!(needs_layout(116, 0, &policy) && needs_layout(100, 20_000, &policy));
    assert!(!needs_layout(200, 20_000, &Policy::default()));
    assert!(needs_layout(100, 0, &Policy { unfinished: [(Rule::Leaders, 1)].into(), ..policy }));
}

#[test]
fn extreme_figures_cause_no_overflow() {
    for rate in [i64::MIN, -1, 0, 1 << 40, i64::MAX] {
        for bytes in [0, u64::MAX / 20, u64::MAX] {
            let mut layout = skewed();
            for (broker, free) in layout.brokers.iter_mut().zip([0, bytes, u64::MAX]) {
                broker.space = Some(Space { total: u64::MAX, free });
            }
            for partition in &mut layout.partitions {
                (partition.bytes, partition.replicas) = (bytes, vec![0, 1]);
            }
            let reports = (0..3).map(|id| (id, report(rate, LoadReport::FULL_WEIGHT))).collect();
            assert_eq!(attach_loads(&mut layout, &reports).is_ok(), [0, 1 << 40].contains(&rate));
            assert_eq!(percents(&layout, &plan(&layout, &balanced()).moves).len(), 3);
            assert!(automatic_step(&layout, &automatic::everything()).moves.len() <= 6);
        }
    }
}
