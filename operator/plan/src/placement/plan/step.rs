// SPDX-License-Identifier: Apache-2.0
//! Selects the moves that may start now.
//!
//! Only a few partitions are copied at a time. That leaves bandwidth for clients and in-sync followers, and wastes
//! little work if the desired placement changes.

use std::collections::{BTreeMap, BTreeSet};

use super::{Plan, Stage};
use crate::placement::{Layout, Move};

/// Bytes that a broker copies at a time, unless a single partition is larger. Some ten seconds on a usual network.
pub(super) const MAX_COPYING_BYTES: u64 = 1024 * 1024 * 1024;
/// Partitions that a broker copies at a time. Small ones take about a tenth of a second each.
const MAX_COPYING_PARTITIONS: usize = 50;
/// Partitions that change without a copy at a time. Each may move a leadership, of which clients have to learn.
pub(super) const MAX_REORDERED: usize = 200;

/// What a broker copies.
#[derive(Clone, Copy, Debug, Default)]
struct Copying {
    partitions: usize,
    bytes: u64,
}

impl Copying {
    fn has_room_for(self, bytes: u64, max_bytes: u64) -> bool {
        self.partitions == 0
            || (self.partitions < MAX_COPYING_PARTITIONS && self.bytes.saturating_add(bytes) <= max_bytes)
    }

    fn add(&mut self, bytes: u64) {
        self.partitions += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

/// The moves that may start now, besides those in progress. Leaves out partitions without a leader, and those that
/// would be copied to a broker that is not alive.
pub fn next_step<'a>(layout: &Layout, plan: &'a Plan) -> Vec<&'a Move> {
    next_step_within(layout, plan, MAX_COPYING_BYTES)
}

/// Like [`next_step`], with another limit for the bytes that a broker copies at a time.
pub(super) fn next_step_within<'a>(layout: &Layout, plan: &'a Plan, max_bytes: u64) -> Vec<&'a Move> {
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
    // `earlier` is the move of the same partition that `next` replaces in this step.
    let mut admit = |next: &Move, earlier: Option<&Move>| {
        if leaderless.contains(&(&*next.topic, next.index)) {
            return false;
        }
        let is_counted = |broker: &i32| earlier.is_some_and(|earlier| earlier.replicas.contains(broker));
        let added: Vec<i32> = next.added().filter(|broker| !is_counted(broker)).collect();
        if added.is_empty() {
            reordered += 1;
            return reordered <= MAX_REORDERED;
        }
        let has_room = |broker: &i32| {
            copying.get(broker).copied().unwrap_or_default().has_room_for(next.partition_bytes, max_bytes)
        };
        let fits = added.iter().all(|broker| alive.get(broker) == Some(&true) && has_room(broker));
        if fits {
            for broker in added {
                copying.entry(broker).or_default().add(next.partition_bytes);
            }
        }
        fits
    };
    if plan.stages.is_empty() {
        plan.moves.iter().filter(|next| admit(next, None)).collect()
    } else {
        independent_stages(&plan.stages, admit)
    }
}

/// The admitted stages that do not rely on a stage which has to wait.
///
/// An arbitrary part of a plan can make the load less even, and the next plan would then take it back, without end. But
/// a stage helps at least as much as planned if its source has received, and its target has given up, all that the
/// earlier stages intend.
fn independent_stages(stages: &[Stage], mut admit: impl FnMut(&Move, Option<&Move>) -> bool) -> Vec<&Move> {
    let mut step: BTreeMap<(&str, i32), &Move> = BTreeMap::new();
    let mut waiting = BTreeSet::new();
    let (mut yet_to_give, mut yet_to_receive) = (BTreeSet::<i32>::new(), BTreeSet::<i32>::new());
    for Stage { result, sources, targets } in stages {
        let partition = (&*result.topic, result.index);
        let must_wait = waiting.contains(&partition)
            || sources.iter().any(|broker| yet_to_receive.contains(broker))
            || targets.iter().any(|broker| yet_to_give.contains(broker));
        if !must_wait && admit(result, step.get(&partition).copied()) {
            step.insert(partition, result);
        } else {
            waiting.insert(partition);
            yet_to_give.extend(sources);
            yet_to_receive.extend(targets);
        }
    }
    step.into_values().filter(|next| next.from != next.replicas).collect()
}
