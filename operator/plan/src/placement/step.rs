// SPDX-License-Identifier: Apache-2.0
//! Selects the moves that may start now.
//!
//! Only a few partitions are copied at a time. That leaves bandwidth for clients and in-sync followers, and wastes
//! little work if the desired placement changes.

use std::collections::{BTreeMap, BTreeSet};

use super::{Layout, Move, Plan};

/// Bytes that a broker copies at a time, unless a single partition is larger. Some ten seconds on a usual network.
const MAX_COPYING_BYTES: u64 = 1024 * 1024 * 1024;
/// Partitions that a broker copies at a time. Small ones take about a tenth of a second each.
const MAX_COPYING_PARTITIONS: usize = 50;
/// Partitions that change without a copy at a time. Each may move a leadership, of which clients have to learn.
const MAX_REORDERED: usize = 200;

/// What a broker copies.
#[derive(Clone, Copy, Debug, Default)]
struct Copying {
    partitions: usize,
    bytes: u64,
}

impl Copying {
    fn has_room_for(self, bytes: u64) -> bool {
        self.partitions == 0
            || (self.partitions < MAX_COPYING_PARTITIONS && self.bytes.saturating_add(bytes) <= MAX_COPYING_BYTES)
    }

    fn add(&mut self, bytes: u64) {
        self.partitions += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

/// The moves that may start now, besides those in progress. Leaves out partitions without a leader, and those that
/// would be copied to a broker that is not alive.
pub fn next_step<'a>(layout: &Layout, plan: &'a Plan) -> Vec<&'a Move> {
    let alive: BTreeMap<i32, bool> = layout.brokers.iter().map(|broker| (broker.id, broker.is_alive)).collect();
    let mut copying: BTreeMap<i32, Copying> = BTreeMap::new();
    for partition in &layout.partitions {
        for broker in &partition.adding {
            copying.entry(*broker).or_default().add(partition.bytes_to_copy / partition.adding.len() as u64);
        }
    }
    let leaderless: BTreeSet<(&str, i32)> = layout
        .partitions
        .iter()
        .filter(|partition| !partition.has_leader)
        .map(|partition| (&*partition.topic, partition.index))
        .collect();
    let mut reordered = 0;
    let mut step = Vec::new();
    for next in &plan.moves {
        if leaderless.contains(&(&*next.topic, next.index)) {
            continue;
        }
        let added: Vec<i32> = next.added().collect();
        if added.is_empty() {
            if reordered < MAX_REORDERED {
                reordered += 1;
                step.push(next);
            }
            continue;
        }
        let has_room =
            |broker: &i32| copying.get(broker).copied().unwrap_or_default().has_room_for(next.partition_bytes);
        if added.iter().all(|broker| alive.get(broker) == Some(&true) && has_room(broker)) {
            for broker in added {
                copying.entry(broker).or_default().add(next.partition_bytes);
            }
            step.push(next);
        }
    }
    step
}
