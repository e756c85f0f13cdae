// SPDX-License-Identifier: Apache-2.0
//! Automatic moves for load, and the verdicts if there are none.

use super::loads::{HOUR_MS, busy, loaded_layouts, measured, percents, skewed};
use super::*;

pub(super) fn everything() -> Policy {
    Policy { moves_leaders: true, moves_replicas: true, relieves_volumes: true, ..Policy::default() }
}

/// The reason why nothing moves after this change of all partitions.
pub(super) fn reason_after(mut layout: Layout, change: fn(&mut LayoutPartition)) -> &'static str {
    layout.partitions.iter_mut().for_each(change);
    let step = automatic_step(&layout, &everything());
    assert_eq!(step.moves, []);
    step.verdict.name()
}

#[test]
fn four_leader_moves_even_out_a_broker_that_leads_everything() {
    let step = automatic_step(&skewed(), &everything());
    assert_eq!((step.moves.len(), step.elections.len(), step.charge.leader_moves), (4, 4, 4));
    assert_eq!(percents(&skewed(), &step.moves), [100; 3]);
    assert_eq!(step.moves[0].describe(), "t-0: leader 0 -> 1; broker 0 has 1.67 times the mean load, afterwards 1.50");
    assert!(step.unfinished.is_empty());
}

#[test]
fn the_verdict_says_why_no_leader_moves() {
    assert_eq!(reason_after(skewed(), |state| state.load.moved_ms_ago = Some(HOUR_MS - 1)), "Waiting");
    assert_eq!(reason_after(skewed(), |state| state.is_out_of_sync = state.index == 3), "Waiting");
    assert_eq!(reason_after(skewed(), |state| state.topic = "__consumer_offsets".into()), "Constrained");
    assert_eq!(reason_after(skewed(), |state| (state.load.written.hour, state.load.read.hour) = (0, 0)), "Complete");
    assert_eq!(reason_after(measured(3, [busy(0, &[0, 1, 2], 1000)]), |_| ()), "HotPartition");
    assert_eq!(reason_after(Layout { measurement: Some(Measurement::default()), ..skewed() }, |_| ()), "Measuring");
}

#[test]
fn below_the_trigger_a_cluster_stays_uneven_only_while_no_move_would_help() {
    // Broker 0 has 1.17 times the mean load.
    let mut layout = measured(
        3,
        (0..)
            .zip([[0, 1, 2], [0, 2, 1], [1, 2, 0], [2, 0, 1]].repeat(9))
            .map(|(index, replicas)| busy(index, &replicas, 1000)),
    );
    let reason =
        |layout: &Layout, was_uneven| automatic_step(layout, &Policy { was_uneven, ..everything() }).verdict.name();
    assert_eq!(reason(&layout, true), "Complete");
    layout.partitions.iter_mut().for_each(|partition| partition.is_pinned = true);
    assert_eq!([false, true].map(|was_uneven| reason(&layout, was_uneven)), ["Complete", "Constrained"]);
}

#[test]
fn locks_and_cordons_limit_the_moves() {
    let mut layout = skewed();
    layout.brokers[1].is_cordoned = true;
    layout.partitions.iter_mut().for_each(|partition| partition.load.has_locks = true);
    assert_eq!(percents(&layout, &automatic_step(&layout, &everything()).moves), [150, 67, 83]);
}

#[test]
fn a_broker_goes_on_to_its_goal_after_the_daily_bound() {
    let mut layout = skewed();
    let spent = |leader_moves| Policy { spent: Spent { leader_moves, ..Spent::default() }, ..everything() };
    assert_eq!(automatic_step(&layout, &spent(300)).verdict.name(), "LimitReached");
    let step = automatic_step(&layout, &spent(297));
    step.moves.iter().for_each(|next| layout.apply(next));
    assert_eq!(automatic_step(&layout, &everything()), Step::default());
    assert_eq!(automatic_step(&layout, &Policy { unfinished: step.unfinished, ..everything() }).moves.len(), 1);
}

#[test]
fn work_begins_at_the_floor_and_is_given_up_at_half_of_it() {
    // Broker 0 is 12 million above the mean.
    let moves = |min_load, unfinished: &[(Rule, i32)]| {
        let mut layout = skewed();
        layout.measurement.as_mut().unwrap().min_load = min_load;
        let step =
            automatic_step(&layout, &Policy { unfinished: unfinished.iter().copied().collect(), ..everything() });
        assert!(!step.moves.is_empty() || step == Step::default(), "{step:?}");
        step.moves.len()
    };
    assert_eq!([11_999_999, 12_000_000].map(|floor| moves(floor, &[])), [4, 0]);
    assert_eq!([23_999_999, 24_000_000].map(|floor| moves(floor, &[(Rule::Leaders, 0)])), [4, 0]);
}

#[test]
fn replicas_are_copied_one_at_a_time_and_only_if_allowed() {
    let mut layout = measured(2, (0..20).map(|index| busy(index, &[0], 1_000_000)));
    let forbidden = automatic_step(&layout, &Policy { moves_replicas: false, ..everything() });
    assert_eq!(forbidden.verdict.name(), "NeedsReplicaMoves");
    assert_eq!(reason_after(layout.clone(), |state| state.load.copied_ms_ago = Some(23 * HOUR_MS)), "Waiting");
    assert_eq!(reason_after(layout.clone(), |state| state.load.rack_reads = 3_000_000), "Constrained");
    let step = automatic_step(&layout, &everything());
    assert_eq!((step.moves.len(), step.charge.replica_bytes), (1, GIB));
    layout.partitions[0] = LayoutPartition { adding: vec![1], removing: vec![0], ..busy(0, &[1], 1_000_000) };
    let next = automatic_step(&layout, &Policy { unfinished: step.unfinished.clone(), ..everything() });
    assert_eq!((next.moves.len(), next.verdict, next.unfinished), (0, step.verdict, step.unfinished));
}

#[test]
fn the_broker_of_a_hot_partition_is_not_emptied_for_a_small_gain() {
    let beside_hot =
        |count| measured(3, (0..=count).map(|i| busy(i, &[0], if i == 0 { 100_000_000 } else { 1_000_000 })));
    assert_eq!(reason_after(beside_hot(19), |_| ()), "HotPartition");
    assert_eq!(automatic_step(&beside_hot(21), &everything()).moves.len(), 1);
}

#[test]
fn a_missed_election_is_made_up() {
    let mut layout = measured(2, (0..2).map(|i| LayoutPartition { awaits_election: true, ..busy(i, &[0, 1], 0) }));
    layout.partitions[1].load.moved_ms_ago = Some(1000);
    assert_eq!(automatic_step(&layout, &everything()).elections, [(Arc::from("t"), 1)]);
}

proptest! {
    #[test]
    fn plans_and_automatic_steps_in_turns_come_to_rest((mut layout, _) in loaded_layouts()) {
        let is_at_rest = (0..50).any(|_| {
            let planned = plan(&layout, &balanced()).moves;
            for next in &planned {
                layout.apply(next);
            }
            let step = automatic_step(&layout, &everything());
            step.moves.iter().for_each(|next| layout.apply(next));
            planned.is_empty() && step.moves.is_empty()
        });
        prop_assert!(is_at_rest);
    }
}
