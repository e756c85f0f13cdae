// SPDX-License-Identifier: Apache-2.0
//! Plans that weigh the load.

use super::*;

pub(super) const HOUR_MS: u64 = 3_600_000;

pub(super) fn steady(rate: u64) -> Rates {
    Rates { short: rate, hour: rate, day: rate }
}

/// A partition of 1 GiB with one consumer.
pub(super) fn busy(index: i32, replicas: &[i32], rate: u64) -> LayoutPartition {
    let load = PartitionLoad { written: steady(rate), read: steady(rate), ..PartitionLoad::default() };
    LayoutPartition { load, ..partition("t", index, replicas, GIB) }
}

/// Brokers with empty volumes that have measured for a day, without a floor.
pub(super) fn measured(brokers: i32, partitions: impl IntoIterator<Item = LayoutPartition>) -> Layout {
    let space = Some(Space { total: 1000 * GIB, free: 1000 * GIB });
    Layout {
        brokers: (0..brokers).map(|id| LayoutBroker { space, ..broker(id, None) }).collect(),
        partitions: partitions.into_iter().collect(),
        measurement: Some(Measurement { time_divisor: 1, min_load: 0, uptime_ms: 24 * HOUR_MS }),
    }
}

/// Broker 0 leads all six partitions, so the loads are 30, 12 and 12 million.
pub(super) fn skewed() -> Layout {
    measured(3, (0..6).map(|index| busy(index, &[0, 1, 2], 1_000_000)))
}

pub(super) fn percents(layout: &Layout, moves: &[Move]) -> Vec<u32> {
    broker_loads(layout, moves).iter().map(|broker| broker.load_percent).collect()
}

/// The random layouts, with traffic of very different rates and sometimes a floor near the mean.
pub(super) fn loaded_layouts() -> impl Strategy<Value = (Layout, BTreeSet<i32>)> {
    (layouts(), prop::collection::vec(1..60_u64, 60), 0..3_u64).prop_map(|((mut layout, leaving), ranks, floor)| {
        for (partition, rank) in layout.partitions.iter_mut().zip(ranks) {
            partition.load = busy(0, &[], 1_000_000 / rank).load;
        }
        layout.measurement =
            Some(Measurement { time_divisor: 1, min_load: floor * 2_000_000, uptime_ms: 24 * HOUR_MS });
        (layout, leaving)
    })
}

#[test]
fn a_new_broker_gets_its_share_of_the_traffic_although_each_step_is_planned_again() {
    for brokers in 3..8 {
        let zipf = |i: i32| busy(i, &[i % brokers, (i + 1) % brokers], 10_000_000 / (i as u64 + 3));
        let mut layout = measured(brokers + 1, (0..60).map(zipf));
        let bytes = execute(&mut layout, &balanced());
        let loads = percents(&layout, &[]);
        // The last two percent are not worth a move.
        assert!(loads.iter().all(|load| (88..=112).contains(load)), "{loads:?}");
        assert!(bytes <= 45 * GIB, "{bytes}");
    }
}

#[test]
fn a_quiet_cluster_is_planned_as_if_it_had_no_loads() {
    let mut layout = measured(5, (0..30).map(|i| busy(i, &[i % 3, (i + 1) % 3], 1000 / (i as u64 + 1))));
    layout.measurement.as_mut().unwrap().min_load = 5_000_000;
    let unmeasured = Layout { measurement: None, ..layout.clone() };
    assert_eq!(plan(&layout, &balanced()), plan(&unmeasured, &balanced()));
}

#[test]
fn counting_leaders_does_not_undo_an_even_load_even_just_below_the_floor() {
    let light = (1..5).map(|index| busy(index, &[1, 0], 1000));
    let mut layout = measured(2, light.chain([busy(0, &[0, 1], 5000)]));
    for floor in [0, 28_000] {
        layout.measurement.as_mut().unwrap().min_load = floor;
        assert_eq!(plan(&layout, &balanced()).moves, []);
    }
    layout.measurement = None;
    assert_eq!(plan(&layout, &balanced()).moves.len(), 1);
}

#[test]
fn a_drain_avoids_the_busy_broker() {
    let layout = measured(3, [busy(0, &[0], 9000), busy(1, &[1], 0), busy(2, &[1], 0), busy(3, &[2], 1000)]);
    let moves = plan(&layout, &leave(&[2])).moves;
    assert_eq!(moves[0].describe(), "t-3: replicas 2 -> 1; a broker is leaving");
    let long = Move { topic: "t".repeat(249).into(), ..moves[0].clone() }.describe();
    assert!(long.len() == 250 && long.ends_with("...-3: replicas 2 -> 1; a broker is leaving"), "{long}");
}

proptest! {
    #[test]
    fn plans_with_loads_converge_and_respect_racks((before, leaving) in loaded_layouts(), balance in any::<bool>()) {
        let wish = Wish { leaving, balance, ..Wish::default() };
        let mut after = before.clone();
        // Such partitions are copied one or two at a time, so each step is only a part of its plan.
        after.partitions.iter_mut().for_each(|partition| partition.bytes *= 100_000);
        for _ in 0..300 {
            let rest = plan(&after, &wish);
            if rest.moves.is_empty() {
                break;
            }
            for next in next_step(&after, &rest) {
                after.apply(next);
            }
        }
        prop_assert_eq!(plan(&after, &wish).moves, []);
        for (old, new) in before.partitions.iter().zip(&after.partitions) {
            prop_assert_eq!(new.replicas.iter().collect::<BTreeSet<_>>().len(), old.replicas.len());
            prop_assert!(racks_of(&after, &new.replicas) >= racks_of(&before, &old.replicas));
        }
    }
}
