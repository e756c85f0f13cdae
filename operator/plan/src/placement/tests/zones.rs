// SPDX-License-Identifier: Apache-2.0
//! Preferred zones and pinned topics.

use super::automatic::reason_after;
use super::loads::skewed;
use super::reports::report;
use super::*;

#[test]
fn leaders_go_to_their_zone_and_stay_there() {
    let mut layout = skewed();
    layout.brokers[2].rack = Some("b".into());
    layout.partitions.iter_mut().for_each(|partition| partition.leader_rack = Some("b".into()));
    assert_eq!(reason_after(layout.clone(), |state| state.load.moved_ms_ago = Some(0)), "Waiting");
    let spent = Spent { zone_moves: 998, ..Spent::default() };
    assert_eq!(automatic_step(&layout, &Policy { spent, ..Policy::default() }).charge.zone_moves, 2);
    assert_eq!(automatic_step(&layout, &Policy::default()).moves, plan(&layout, &balanced()).moves);
    assert_eq!(execute(&mut layout, &balanced()), 0);
    assert_eq!(leaders_by_broker(&layout)[&2], 6);
    assert_eq!(reason_after(layout, |_| ()), "Constrained");
}

#[test]
fn a_pinned_topic_moves_only_for_a_drain_even_if_reports_are_missing() {
    assert_eq!(reason_after(skewed(), |state| state.is_pinned = true), "Constrained");
    let (mut layout, mut only) = (grown(4), report(0, 0));
    only.load.topics[0].is_pinned = true;
    assert_eq!(attach_loads(&mut layout, &[(1, only)].into()), Err(ReportProblem::Missing(0)));
    assert_eq!(plan(&layout, &balanced()).moves, []);
    assert_eq!(plan(&layout, &leave(&[0])).moves.len(), 30);
}
