// SPDX-License-Identifier: Apache-2.0
//! Spreads the preferred leaders evenly over the brokers by reordering the replicas of partitions, which copies no
//! data.

use super::{Broker, Planner, Transfer};
use crate::placement::MoveReason;

/// Maximum number of passes over the partitions. Each halves what is left, roughly.
const MAX_PASSES: usize = 10;

/// Orders the replicas of all partitions, or only of those that move anyway. A change of the preferred leader moves
/// the leadership, which clients notice as a retry. Returns whether an order has changed.
pub(super) fn balance(planner: &mut Planner<'_>, all: bool) -> bool {
    let mut leaders = vec![0_usize; planner.brokers.len()];
    for replicas in &planner.replicas {
        if let Some(first) = replicas.first() {
            leaders[*first] += 1;
        }
    }
    // A partition that is being reassigned is reordered afterwards, so that its progress is not lost.
    let is_free = |planner: &Planner<'_>, partition: &usize| !planner.is_moving(*partition);
    let partitions: Vec<usize> = (0..planner.replicas.len())
        .filter(|partition| (all && is_free(planner, partition)) || planner.is_changed(*partition))
        .collect();
    let staying = planner.brokers.iter().filter(|broker| broker.is_staying).count().max(1);
    // Small differences come and go with topics.
    let slack = (planner.replicas.len() / staying / 20).max(1);
    for pass in 0..MAX_PASSES {
        let mut has_changed = false;
        for partition in partitions.iter().copied() {
            has_changed |= prefer_least_leading(planner, &mut leaders, partition, slack);
        }
        if !has_changed {
            return pass > 0;
        }
    }
    true
}

/// Makes the replica whose broker leads the fewest partitions the preferred leader, if that evens out the numbers.
fn prefer_least_leading(planner: &mut Planner<'_>, leaders: &mut [usize], partition: usize, slack: usize) -> bool {
    let replicas = &planner.replicas[partition];
    let Some(first) = replicas.first().copied() else { return false };
    let transfer = |to: Broker| Transfer { partition, from: first, to };
    let is_better = |to: &Broker| {
        leaders[first] > leaders[*to] + slack && planner.brokers[*to].is_staying && planner.may_even_out(transfer(*to))
    };
    let better = replicas.iter().copied().skip(1).filter(is_better);
    let Some(best) = better.min_by_key(|broker| leaders[*broker]) else { return false };
    leaders[first] -= 1;
    leaders[best] += 1;
    planner.commit(transfer(best), MoveReason::Spread);
    true
}
