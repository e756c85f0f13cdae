// SPDX-License-Identifier: Apache-2.0
//! Spreads the stored weight evenly over the brokers, while moving few bytes.
//!
//! First, if a partition keeps several replicas in one rack, one of them moves to a rack that holds none. Then weight
//! moves from crowded racks to other racks, as far as that is possible without reducing the number of racks of a
//! partition. Finally, the weight is evened out within each rack.
//!
//! A move that balances weight must reduce the distance to the mean by a large share of what it copies. Repeating a step
//! therefore changes nothing, and no replica moves back.

use std::collections::BTreeMap;

use super::{Broker, Planner, Transfer};
use crate::placement::MoveReason;
use crate::placement::load::HOURLY;

/// Weights within this part of the mean count as even: 1/20. New records and topics change the weights all the time.
const TOLERANCE: u128 = 20;
/// Maximum number of passes. One is enough, unless a replica could move only after another one of its partition.
const MAX_PASSES: usize = 5;

/// Evens out the weights of racks and brokers. Returns whether a replica has moved.
pub(super) fn even_out(planner: &mut Planner<'_>) -> bool {
    for pass in 0..MAX_PASSES {
        if !(even_out_racks(planner) | even_out_brokers(planner)) {
            return pass > 0;
        }
        // A plan that weighs loads repeats this in its next turn.
        if planner.stages.is_some() {
            break;
        }
    }
    true
}

/// The brokers that stay, by rack.
fn brokers_by_rack(planner: &Planner<'_>) -> Vec<Vec<Broker>> {
    let mut racks = vec![Vec::new(); planner.rack_count];
    for (at, broker) in planner.brokers.iter().enumerate().filter(|(_, broker)| broker.is_staying) {
        racks[broker.rack].push(at);
    }
    racks
}

/// The emptiest of these brokers that may get a replica of the partition.
fn receiver(planner: &Planner<'_>, partition: usize, brokers: impl Iterator<Item = Broker>) -> Option<Broker> {
    let possible = brokers.filter(|broker| planner.may_add(partition, *broker));
    possible.min_by_key(|broker| planner.brokers[*broker].stored)
}

/// Moves replicas out of racks with several replicas of a partition into racks with none.
pub(super) fn spread_over_racks(planner: &mut Planner<'_>) {
    let racks = brokers_by_rack(planner);
    for partition in 0..planner.replicas.len() {
        while !planner.is_pinned(partition)
            && let Some((from, to)) = crowded_replica(planner, partition, &racks)
        {
            planner.commit(Transfer { partition, from, to }, MoveReason::Racks);
        }
    }
}

fn crowded_replica(planner: &Planner<'_>, partition: usize, racks: &[Vec<Broker>]) -> Option<(Broker, Broker)> {
    let in_rack = |broker: &Broker| planner.count_in_rack(partition, planner.brokers[*broker].rack);
    let crowded = planner.replicas[partition].iter().copied().filter(|broker| in_rack(broker) > 1);
    let from = crowded.max_by_key(|broker| (in_rack(broker), planner.brokers[*broker].stored))?;
    let empty = (0..racks.len()).filter(|rack| planner.count_in_rack(partition, *rack) == 0);
    let receivers = empty.filter_map(|rack| receiver(planner, partition, racks[rack].iter().copied()));
    Some((from, receivers.min_by_key(|broker| planner.brokers[*broker].stored)?))
}

/// Whether one weight is above its mean and the other below, and at least one of them by more than the tolerance.
fn is_uneven(from: (u128, u128), to: (u128, u128)) -> bool {
    from.0 > from.1 && to.0 < to.1 && ((from.0 - from.1) * TOLERANCE > from.1 || (to.1 - to.0) * TOLERANCE > to.1)
}

/// The distance of two weights to their means, before and after a move of this weight from one to the other. Returns
/// whether the move reduces it by at least half of the weight.
fn is_worthwhile(weight: u128, from: (u128, u128), to: (u128, u128)) -> bool {
    let before = from.0.abs_diff(from.1) + to.0.abs_diff(to.1);
    let after = from.0.saturating_sub(weight).abs_diff(from.1) + (to.0 + weight).abs_diff(to.1);
    is_uneven(from, to) && after + weight / 2 < before
}

/// Mixes the partitions of a broker: the first of them are then a sample of all sizes and topics.
/// The order differs between brokers, so that not all replicas of a partition move.
fn mix(partitions: &mut [usize], broker: Broker) {
    // Multiplication by an odd number with many different bits (2^64 divided by the golden ratio).
    let mixed = |partition: usize| (partition as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    partitions.sort_unstable_by_key(|partition| mixed(*partition).rotate_left(broker as u32 * 11));
}

fn by_weight(planner: &Planner<'_>, brokers: &[Broker]) -> Vec<Broker> {
    let mut sorted = brokers.to_vec();
    sorted.sort_by_key(|broker| (std::cmp::Reverse(planner.brokers[*broker].stored), *broker));
    sorted
}

/// Moves replicas between racks; true if any has moved.
fn even_out_racks(planner: &mut Planner<'_>) -> bool {
    let racks = brokers_by_rack(planner);
    let used: Vec<usize> = (0..racks.len()).filter(|rack| !racks[*rack].is_empty()).collect();
    if used.len() < 2 {
        return false;
    }
    let brokers: u128 = racks.iter().map(|rack| rack.len() as u128).sum();
    let weight_of = |planner: &Planner<'_>, rack: usize| -> u128 {
        racks[rack].iter().map(|broker| planner.brokers[*broker].stored).sum()
    };
    let total: u128 = used.iter().map(|rack| weight_of(planner, *rack)).sum();
    let mut weights: Vec<u128> = (0..racks.len()).map(|rack| weight_of(planner, rack)).collect();
    let means: Vec<u128> = racks.iter().map(|rack| total / brokers * rack.len() as u128).collect();
    let can_give =
        |from: usize| used.iter().any(|to| is_uneven((weights[from], means[from]), (weights[*to], means[*to])));
    if !used.iter().copied().any(can_give) {
        return false;
    }
    let mut on = planner.partitions_by_broker();
    let mut has_moved = false;
    for from_rack in used.iter().copied() {
        for from in by_weight(planner, &racks[from_rack]) {
            mix(&mut on[from], from);
            for partition in on[from].iter().copied() {
                if weights[from_rack] <= means[from_rack] {
                    break;
                }
                let weight = planner.weight(partition);
                let in_rack = planner.count_in_rack(partition, from_rack);
                let keeps_racks = |to: &usize| planner.count_in_rack(partition, *to) < in_rack;
                let is_worthwhile = |to: &usize| {
                    is_worthwhile(weight, (weights[from_rack], means[from_rack]), (weights[*to], means[*to]))
                };
                let others = used.iter().copied().filter(|to| *to != from_rack && keeps_racks(to) && is_worthwhile(to));
                let to_rack = others.min_by_key(|to| weights[*to] / racks[*to].len() as u128);
                let Some(to_rack) = to_rack.filter(|_| planner.replicas[partition].contains(&from)) else { continue };
                let is_allowed = |to: &Broker| planner.may_even_out(Transfer { partition, from, to: *to });
                if let Some(to) = receiver(planner, partition, racks[to_rack].iter().copied().filter(is_allowed)) {
                    planner.commit(Transfer { partition, from, to }, MoveReason::Spread);
                    weights[from_rack] -= weight;
                    weights[to_rack] += weight;
                    has_moved = true;
                }
            }
        }
    }
    has_moved
}

/// The number of replicas of each topic on each broker.
struct TopicSpread {
    /// By partition, where the counts of its topic begin.
    counts_of: Vec<usize>,
    counts: Vec<u32>,
}

impl TopicSpread {
    fn new(planner: &Planner<'_>) -> Self {
        let mut topics = BTreeMap::new();
        let mut counts_of = Vec::with_capacity(planner.replicas.len());
        for topic in planner.layout.partitions.chunk_by(|one, next| one.topic == next.topic) {
            let next = topics.len() * planner.brokers.len();
            counts_of.extend(std::iter::repeat_n(*topics.entry(&*topic[0].topic).or_insert(next), topic.len()));
        }
        let mut spread = Self { counts_of, counts: vec![0; topics.len() * planner.brokers.len()] };
        for (partition, replicas) in planner.replicas.iter().enumerate() {
            for broker in replicas {
                *spread.count(partition, *broker) += 1;
            }
        }
        spread
    }

    fn count(&mut self, partition: usize, broker: Broker) -> &mut u32 {
        &mut self.counts[self.counts_of[partition] + broker]
    }
}

/// Those of `brokers` whose weight is low enough to take replicas from `from`, by ascending load.
fn lighter_brokers(planner: &Planner<'_>, from: Broker, brokers: &[Broker], mean: u128) -> Vec<Broker> {
    let weight = |broker: Broker| (planner.brokers[broker].stored, mean);
    let mut lighter = brokers.to_vec();
    lighter.retain(|to| is_uneven(weight(from), weight(*to)));
    lighter.sort_by_key(|to| planner.brokers[*to].load[HOURLY]);
    lighter
}

/// Moves replicas between the brokers of each rack; true if any has moved. Of the brokers with too little weight, the one
/// with the fewest replicas of the topic gets a replica, so that the traffic of a topic is spread too.
fn even_out_brokers(planner: &mut Planner<'_>) -> bool {
    let racks = brokers_by_rack(planner);
    let mut on = planner.partitions_by_broker();
    let mut spread = TopicSpread::new(planner);
    let mut has_moved = false;
    for rack in racks.iter().filter(|rack| rack.len() > 1) {
        let mean = rack.iter().map(|broker| planner.brokers[*broker].stored).sum::<u128>() / rack.len() as u128;
        for from in by_weight(planner, rack) {
            let mut targets = lighter_brokers(planner, from, rack, mean);
            if !targets.is_empty() {
                mix(&mut on[from], from);
            }
            for partition in on[from].iter().copied() {
                if targets.is_empty() {
                    break;
                }
                let Some(slot) = planner.slot(partition, from) else { continue };
                let stored = planner.brokers[from].stored;
                let load =
                    planner.layout.partitions[partition].load.replica_cost(slot, planner.replicas[partition].len());
                // If the load rules out one target, it rules out the busier ones too.
                let keeps_load = |to: &Broker| {
                    planner.layout.measurement.is_none() || planner.excess_change(from, *to, load[HOURLY]) <= 0
                };
                if !keeps_load(&targets[0]) {
                    continue;
                }
                let weight = planner.weight(partition);
                let weight_of = |broker: Broker| planner.brokers[broker].stored;
                let is_better = |to: &Broker| {
                    is_worthwhile(weight, (stored, mean), (weight_of(*to), mean))
                        && planner.may_add(partition, *to)
                        && planner.may_even_out(Transfer { partition, from, to: *to })
                };
                let possible = targets[..targets.partition_point(keeps_load)].iter().copied().filter(is_better);
                let Some(to) = possible.min_by_key(|to| (*spread.count(partition, *to), weight_of(*to), *to)) else {
                    continue;
                };
                planner.commit(Transfer { partition, from, to }, MoveReason::Spread);
                *spread.count(partition, from) -= 1;
                *spread.count(partition, to) += 1;
                targets = lighter_brokers(planner, from, &targets, mean);
                has_moved = true;
            }
        }
    }
    has_moved
}
