// SPDX-License-Identifier: Apache-2.0
//! The relief of filling volumes.

use super::automatic::{everything, reason_after};
use super::loads::{HOUR_MS, measured};
use super::*;

/// Three volumes of 100 GiB. The first holds partitions of these sizes in GiB, and the others are used up to `others`.
fn filled(sizes: &[u64], others: u64) -> Layout {
    let mut layout = measured(3, (0..).zip(sizes).map(|(index, size)| partition("t", index, &[0], size * GIB)));
    for (broker, used) in layout.brokers.iter_mut().zip([sizes.iter().sum(), others, others]) {
        broker.space = Some(Space { total: 100 * GIB, free: (100 - used) * GIB });
    }
    layout
}

fn moved(layout: &Layout, policy: &Policy) -> Vec<i32> {
    automatic_step(layout, policy).moves.iter().map(|next| next.index).collect()
}

#[test]
fn a_volume_is_relieved_with_few_bytes_unless_it_can_grow() {
    let layout = filled(&[47, 20, 10, 7, 1], 0);
    assert_eq!(moved(&layout, &everything()), [2, 3]);
    let step = automatic_step(&layout, &everything());
    assert_eq!(step.moves[1].reason, MoveReason::Volume { broker: 0, before: 75, after: 68 });
    assert_eq!((step.charge.volume_bytes, broker_loads(&layout, &step.moves)[0].volume_percent), (17 * GIB, Some(68)));
    assert!(moved(&layout, &Policy { growable: [0].into(), ..everything() }).is_empty());
}

#[test]
fn growth_moves_with_its_partition() {
    let mut layout = filled(&[55, 1], 0);
    layout.partitions[1].load.growth = (30 * GIB / (6 * 3600)) as i64;
    assert_eq!(moved(&layout, &everything()), [1]);
    layout.partitions[1] =
        LayoutPartition { replicas: vec![1], adding: vec![1], removing: vec![0], ..layout.partitions[1].clone() };
    assert_eq!(reason_after(layout, |_| ()), "Complete");
}

#[test]
fn a_log_at_its_retention_does_not_hide_the_growth_of_another() {
    let (mut layout, rate) = (filled(&[55, 1], 0), (30 * GIB / (6 * 3600)) as i64);
    layout.partitions[0].load =
        PartitionLoad { growth: -rate, max_growth_bytes: Some(GIB), ..PartitionLoad::default() };
    layout.partitions[1].load.growth = rate;
    assert_eq!(moved(&layout, &everything()), [1]);
}

#[test]
fn the_verdict_says_why_a_volume_gets_no_relief() {
    assert_eq!(reason_after(filled(&[17; 5], 58), |_| ()), "NoSpace");
    assert_eq!(reason_after(filled(&[17; 5], 0), |state| state.load.copied_ms_ago = Some(HOUR_MS - 1)), "Waiting");
    assert_eq!(reason_after(filled(&[17; 5], 0), |state| state.uploaded_bytes = 10 * GIB), "Complete");
    // The files of other programs fill this volume.
    assert_eq!(reason_after(filled(&[17; 5], 0), |state| state.bytes = GIB), "Complete");
}

#[test]
fn evening_out_does_not_fill_a_volume() {
    assert_eq!(plan(&filled(&[5; 6], 72), &balanced()).moves, []);
}

#[test]
fn a_partition_that_fits_on_a_target_fits_into_the_daily_bound() {
    let after = |spent: u64| {
        let spent = Spent { volume_bytes: spent * GIB, ..Spent::default() };
        automatic_step(&filled(&[42; 2], 0), &Policy { spent, ..everything() })
    };
    assert_eq!(after(33).charge.volume_bytes, 42 * GIB);
    assert_eq!((after(34).moves.len(), after(34).verdict.name()), (0, "LimitReached"));
}

#[test]
fn each_target_takes_two_percent_of_a_volume_in_a_step() {
    assert_eq!(moved(&filled(&[1; 85], 0), &everything()).len(), 4);
}

#[test]
fn relief_does_not_wait_for_an_unrelated_copy_to_the_emptiest_volume() {
    let mut layout = filled(&[17; 5], 30);
    layout.brokers[1].space = Some(Space { total: 100 * GIB, free: 100 * GIB });
    let slow = partition("slow", 0, &[2, 1], 5 * GIB);
    layout.partitions.push(LayoutPartition { adding: vec![1], bytes_to_copy: 5 * GIB, ..slow });
    assert_eq!(automatic_step(&layout, &everything()).moves[0].replicas, [2]);
}
