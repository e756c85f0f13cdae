// SPDX-License-Identifier: Apache-2.0
//! Plans one step of automatic balancing, or explains why nothing moves.
//!
//! The rules run in the order of their urgency, and the first one that finds moves makes the step. Each rule has a
//! trigger, a cooldown for the partitions that have moved, and a daily bound. Whatever traffic the clients send, they
//! therefore cannot cause moves without end.

mod busy_brokers;
mod full_volumes;
mod misplaced_leaders;

use std::sync::Arc;
use std::time::Duration;

use super::step::MAX_REORDERED;
use super::{Broker, Planner, Wish};
use crate::placement::load::Load;
use crate::placement::{Layout, Measurement, Policy, Rule, Step, Verdict};
use crate::planted::{Planted, PlantedBug};

/// The time for which a partition stays after any move. Leaders move only after the same uptime, so that no restart
/// makes the brokers forget a cooldown.
const MOVE_COOLDOWN: Duration = Duration::from_hours(1);
/// The time after a copy within which a partition is not copied again.
const COPY_COOLDOWN: Duration = Duration::from_hours(24);

/// Plans the moves that are to start now. The same input always gives the same step.
pub fn automatic_step(layout: &Layout, policy: &Policy) -> Step {
    let planted = Planted::default();
    let reverted = planted.has(PlantedBug::MovesInProgressIgnored).then(|| without_reassignments(layout));
    let layout = reverted.as_ref().unwrap_or(layout);
    let ids = layout.broker_ids();
    let mut step = Step { unfinished: policy.unfinished.clone(), ..Step::default() };
    // A misplaced leader is its own trigger, so the rule for zones needs no memory.
    step.unfinished.retain(|(rule, id)| *rule != Rule::Zone && ids.contains(id) && policy.allows(*rule, *id));
    let Some(measurement) = layout.measurement else {
        return Step { verdict: Verdict::Measuring("waiting for all brokers to report their load".into()), ..step };
    };
    if let Some(fenced) = layout.brokers.iter().find(|broker| !broker.is_alive) {
        let message = format!("broker {} is fenced; balancing continues when it is back", fenced.id);
        return Step { verdict: Verdict::Waiting(message), ..step };
    }
    let avoid = layout.brokers.iter().filter(|broker| broker.is_cordoned).map(|broker| broker.id).collect();
    let planner = Planner::new(layout, &Wish { avoid, ..Wish::default() });
    let peak = busy_brokers::peak_load(layout);
    let mut balancer =
        Balancer { partitions_on: planner.partitions_by_broker(), planner, policy, measurement, peak, step };
    balancer.apply_rules();
    if planted.has(PlantedBug::ElectionWithoutReordering) {
        balancer.step.moves.retain(|next| !next.is_reordering());
    }
    balancer.step
}

/// The layout as it was before the reassignments in progress, for a planted bug.
fn without_reassignments(layout: &Layout) -> Layout {
    let mut layout = layout.clone();
    for partition in &mut layout.partitions {
        for replica in partition.replicas.iter_mut().filter(|replica| partition.adding.contains(replica)) {
            *replica = partition.removing.pop().unwrap_or(*replica);
        }
        partition.adding.clear();
    }
    layout
}

/// A step while it is planned. A rule that adds no move leaves the planned placement as it was.
struct Balancer<'a> {
    planner: Planner<'a>,
    policy: &'a Policy,
    measurement: Measurement,
    /// The highest load that one partition causes on its leader. No placement takes the busiest broker below it.
    peak: Load,
    /// The partitions on each broker before the step.
    partitions_on: Vec<Vec<usize>>,
    step: Step,
}

impl Balancer<'_> {
    fn apply_rules(&mut self) {
        self.report_copies();
        self.relieve_volumes();
        if let Some(partition) = self.planner.layout.partitions.iter().find(|partition| partition.is_out_of_sync) {
            let name = partition.name();
            self.report(Verdict::Waiting(format!("waiting for all replicas of {name} to be in sync")));
            return;
        }
        let rules = [Self::move_leaders_to_zones, Self::move_leaders, Self::move_replica, Self::explain_loads];
        for rule in rules {
            if self.step.moves.is_empty() {
                rule(self);
            }
        }
        self.add_elections();
    }

    /// Keeps the most important verdict. Among equals the message decides, so that the order of the loads does not.
    fn report(&mut self, verdict: Verdict) {
        let rank = |verdict: &Verdict| match verdict {
            Verdict::Moving(_) => 0,
            Verdict::NoSpace(_) => 1,
            Verdict::LimitReached(_) => 2,
            Verdict::Measuring(_) => 3,
            Verdict::Waiting(_) => 4,
            Verdict::HotPartition(_) => 5,
            Verdict::NeedsReplicaMoves(_) => 6,
            Verdict::Constrained(_) => 7,
            Verdict::Even => 8,
        };
        if (rank(&verdict), verdict.message()) < (rank(&self.step.verdict), self.step.verdict.message()) {
            self.step.verdict = verdict;
        }
    }

    /// Reports the copies of earlier steps that are still in progress.
    fn report_copies(&mut self) {
        for broker in 0..self.planner.brokers.len() {
            for rule in [Rule::Volume, Rule::Replicas] {
                if self.awaits_copy(rule, broker) {
                    self.report(moving(rule, self.id(broker)));
                }
            }
        }
    }

    /// Elects the new leaders of this step, and those whose election an earlier step has missed.
    fn add_elections(&mut self) {
        let planner = &self.planner;
        let missed = planner.layout.partitions.iter().enumerate().filter(|(at, partition)| {
            partition.awaits_election
                && self.is_within(partition.load.moved_ms_ago, MOVE_COOLDOWN)
                && planner.is_movable(*at)
                && !planner.is_changed(*at)
                && planner.replicas[*at].first().is_some_and(|leader| planner.is_available(*leader))
        });
        let missed = missed.take(MAX_REORDERED).map(|(_, partition)| (Arc::clone(&partition.topic), partition.index));
        let reordered = self
            .step
            .moves
            .iter()
            .filter(|next| next.is_reordering())
            .map(|next| (Arc::clone(&next.topic), next.index));
        self.step.elections = reordered.chain(missed).collect();
    }

    fn id(&self, broker: Broker) -> i32 {
        self.planner.brokers[broker].id
    }

    fn is_unfinished(&self, rule: Rule, broker: Broker) -> bool {
        self.step.unfinished.contains(&(rule, self.id(broker)))
    }

    fn set_unfinished(&mut self, rule: Rule, broker: Broker, is_unfinished: bool) {
        let entry = (rule, self.id(broker));
        if is_unfinished {
            self.step.unfinished.insert(entry);
        } else {
            self.step.unfinished.remove(&entry);
        }
    }

    /// Whether the rule is at work on the broker, and a replica is still being copied away from it.
    fn awaits_copy(&self, rule: Rule, broker: Broker) -> bool {
        self.planner.brokers[broker].outgoing_copies > 0 && self.is_unfinished(rule, broker)
    }

    fn is_within(&self, age_ms: Option<u64>, period: Duration) -> bool {
        age_ms.is_some_and(|age| Duration::from_millis(age) < self.measurement.scaled(period))
    }

    fn has_uptime(&self, uptime: Duration) -> bool {
        !self.is_within(Some(self.measurement.uptime_ms), uptime)
    }

    fn is_in_cooldown(&self, age_ms: Option<u64>, cooldown: Duration) -> bool {
        self.is_within(age_ms, cooldown) && !self.planner.planted.has(PlantedBug::NoCooldown)
    }

    /// What is left of a daily bound.
    fn remaining(&self, bound: i128, spent: u64) -> u64 {
        if self.planner.planted.has(PlantedBug::DailyBoundIgnored) {
            return u64::MAX;
        }
        u64::try_from(bound).unwrap_or(u64::MAX).saturating_sub(spent)
    }
}

/// The verdict while a rule takes leaders or replicas from a broker.
fn moving(rule: Rule, broker: i32) -> Verdict {
    Verdict::Moving(match rule {
        Rule::Volume => format!("replicas are leaving broker {broker}, because its volume is filling"),
        Rule::Zone => format!("leaders are leaving broker {broker} for the preferred zones of their topics"),
        Rule::Leaders => format!("leaders are leaving broker {broker}, because it is busier than the others"),
        Rule::Replicas => format!("replicas are leaving broker {broker}, because it is busier than the others"),
    })
}

/// The verdict while a broker has started too recently for a move that would solve the problem.
fn measuring(problem: &str) -> Verdict {
    Verdict::Measuring(format!(
        "{problem}; moves begin when all brokers have measured for long enough since their start"
    ))
}

/// The verdict if the move that would solve the problem exceeds its daily bound.
fn limit_reached(problem: &str, remedy: &str) -> Verdict {
    Verdict::LimitReached(format!("{problem}, but the next move would exceed the daily bound; {remedy}"))
}
