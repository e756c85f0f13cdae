// SPDX-License-Identifier: Apache-2.0
//! Spreads the load evenly over the brokers, while moving few bytes.
//!
//! First, if a partition keeps several replicas in one rack, one of them moves to a rack that holds none. Then load
//! moves from crowded racks to other racks, as far as that is possible without reducing the number of racks of a
//! partition. Finally, the load is evened out within each rack.
//!
//! A move that balances load must reduce the distance to the mean by a large share of what it copies. Repeating a step
//! therefore changes nothing, and no replica moves back.

use std::collections::BTreeMap;

use super::{Broker, Planner};

/// Loads within this part of the mean count as even: 1/20. New records and topics change the loads all the time.
const TOLERANCE: u64 = 20;
/// Maximum number of passes. One is enough, unless a replica could move only after another one of its partition.
const MAX_PASSES: usize = 5;

pub(super) fn balance(planner: &mut Planner<'_>) {
    spread_over_racks(planner);
    for _ in 0..MAX_PASSES {
        if !(even_out_racks(planner) | even_out_brokers(planner)) {
            break;
        }
    }
}

/// The brokers that stay, by rack.
fn brokers_by_rack(planner: &Planner<'_>) -> Vec<Vec<Broker>> {
    let mut racks = vec![Vec::new(); planner.rack_count];
    for (at, broker) in planner.brokers.iter().enumerate().filter(|(_, broker)| broker.is_staying) {
        racks[broker.rack].push(at);
    }
    racks
}

/// The least loaded of these brokers that may get a replica of the partition.
fn receiver(planner: &Planner<'_>, partition: usize, brokers: &[Broker]) -> Option<Broker> {
    let possible = brokers.iter().copied().filter(|broker| planner.may_add(partition, *broker));
    possible.min_by_key(|broker| planner.brokers[*broker].load)
}

/// Moves replicas out of racks with several replicas of a partition into racks with none.
fn spread_over_racks(planner: &mut Planner<'_>) {
    let racks = brokers_by_rack(planner);
    for partition in 0..planner.replicas.len() {
        while let Some((from, to)) = crowded_replica(planner, partition, &racks) {
            planner.relocate(partition, from, to);
        }
    }
}

fn crowded_replica(planner: &Planner<'_>, partition: usize, racks: &[Vec<Broker>]) -> Option<(Broker, Broker)> {
    let in_rack = |broker: &Broker| planner.count_in_rack(partition, planner.brokers[*broker].rack);
    let crowded = planner.replicas[partition].iter().copied().filter(|broker| in_rack(broker) > 1);
    let from = crowded.max_by_key(|broker| (in_rack(broker), planner.brokers[*broker].load))?;
    let empty = (0..racks.len()).filter(|rack| planner.count_in_rack(partition, *rack) == 0);
    let receivers = empty.filter_map(|rack| receiver(planner, partition, &racks[rack]));
    Some((from, receivers.min_by_key(|broker| planner.brokers[*broker].load)?))
}

/// The distance of two loads to their means, before and after a move of this weight from one to the other. Returns
/// whether the move reduces it by at least half of the weight.
fn is_worthwhile(weight: u64, from: (u64, u64), to: (u64, u64)) -> bool {
    let is_uneven = from.0 > from.1 + from.1 / TOLERANCE || to.0 + to.1 / TOLERANCE < to.1;
    let before = from.0.abs_diff(from.1) + to.0.abs_diff(to.1);
    let after = from.0.saturating_sub(weight).abs_diff(from.1) + (to.0 + weight).abs_diff(to.1);
    is_uneven && after + weight / 2 < before
}

/// The partitions with a replica on each broker, mixed: the first of them are then a sample of all sizes and topics.
/// The order differs between brokers, so that not all replicas of a partition move.
fn partitions_by_broker(planner: &Planner<'_>) -> Vec<Vec<usize>> {
    let mut on = vec![Vec::new(); planner.brokers.len()];
    for (partition, replicas) in planner.replicas.iter().enumerate() {
        for broker in replicas {
            on[*broker].push(partition);
        }
    }
    // Multiplication by an odd number with many different bits (2^64 divided by the golden ratio).
    let mixed = |partition: usize| (partition as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    for (broker, partitions) in on.iter_mut().enumerate() {
        partitions.sort_by_key(|partition| mixed(*partition).rotate_left(broker as u32 * 11));
    }
    on
}

fn by_load(planner: &Planner<'_>, brokers: &[Broker]) -> Vec<Broker> {
    let mut sorted = brokers.to_vec();
    sorted.sort_by_key(|broker| (std::cmp::Reverse(planner.brokers[*broker].load), *broker));
    sorted
}

/// Moves replicas between racks; true if any has moved.
fn even_out_racks(planner: &mut Planner<'_>) -> bool {
    let racks = brokers_by_rack(planner);
    let used: Vec<usize> = (0..racks.len()).filter(|rack| !racks[*rack].is_empty()).collect();
    if used.len() < 2 {
        return false;
    }
    let brokers: u64 = racks.iter().map(|rack| rack.len() as u64).sum();
    let load_of = |planner: &Planner<'_>, rack: usize| -> u64 {
        racks[rack].iter().map(|broker| planner.brokers[*broker].load).sum()
    };
    let total: u64 = used.iter().map(|rack| load_of(planner, *rack)).sum();
    let mut loads: Vec<u64> = (0..racks.len()).map(|rack| load_of(planner, rack)).collect();
    let means: Vec<u64> = racks.iter().map(|rack| total / brokers * rack.len() as u64).collect();
    let on = partitions_by_broker(planner);
    let mut has_moved = false;
    for from_rack in used.iter().copied() {
        for from in by_load(planner, &racks[from_rack]) {
            for partition in on[from].iter().copied() {
                if loads[from_rack] <= means[from_rack] {
                    break;
                }
                let weight = planner.weight(partition);
                let in_rack = planner.count_in_rack(partition, from_rack);
                let keeps_racks = |to: &usize| planner.count_in_rack(partition, *to) < in_rack;
                let is_worthwhile =
                    |to: &usize| is_worthwhile(weight, (loads[from_rack], means[from_rack]), (loads[*to], means[*to]));
                let others = used.iter().copied().filter(|to| *to != from_rack && keeps_racks(to) && is_worthwhile(to));
                let to_rack = others.min_by_key(|to| loads[*to] / racks[*to].len() as u64);
                let Some(to_rack) = to_rack.filter(|_| planner.replicas[partition].contains(&from)) else { continue };
                if let Some(to) = receiver(planner, partition, &racks[to_rack]) {
                    planner.relocate(partition, from, to);
                    loads[from_rack] -= weight;
                    loads[to_rack] += weight;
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
        let counts_of = (0..planner.replicas.len()).map(|partition| {
            let next = topics.len() * planner.brokers.len();
            *topics.entry(planner.topic(partition)).or_insert(next)
        });
        let counts_of: Vec<usize> = counts_of.collect();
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

/// Moves replicas between the brokers of each rack; true if any has moved. Of the brokers with too little load, the one
/// with the fewest replicas of the topic gets a replica, so that the traffic of a topic is spread too.
fn even_out_brokers(planner: &mut Planner<'_>) -> bool {
    let racks = brokers_by_rack(planner);
    let on = partitions_by_broker(planner);
    let mut spread = TopicSpread::new(planner);
    let mut has_moved = false;
    for rack in racks.iter().filter(|rack| rack.len() > 1) {
        let mean = rack.iter().map(|broker| planner.brokers[*broker].load).sum::<u64>() / rack.len() as u64;
        for from in by_load(planner, rack) {
            for partition in on[from].iter().copied() {
                let load = planner.brokers[from].load;
                if load <= mean {
                    break;
                }
                if !planner.replicas[partition].contains(&from) {
                    continue;
                }
                let weight = planner.weight(partition);
                let load_of = |broker: Broker| planner.brokers[broker].load;
                let is_better = |to: &Broker| {
                    is_worthwhile(weight, (load, mean), (load_of(*to), mean)) && planner.may_add(partition, *to)
                };
                let possible = rack.iter().copied().filter(is_better);
                let Some(to) = possible.min_by_key(|to| (*spread.count(partition, *to), load_of(*to))) else {
                    continue;
                };
                planner.relocate(partition, from, to);
                *spread.count(partition, from) -= 1;
                *spread.count(partition, to) += 1;
                has_moved = true;
            }
        }
    }
    has_moved
}
