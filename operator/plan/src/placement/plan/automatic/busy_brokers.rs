// SPDX-License-Identifier: Apache-2.0
//! Takes load off busy brokers: first by moving leaders, which costs no copy, and then by moving replicas.
//!
//! If one partition alone costs more than the mean, the thresholds for copies refer to that partition. Otherwise its
//! brokers would be emptied of all other replicas, although the highest load in the cluster would hardly fall.

use std::cmp::Reverse;
use std::time::Duration;

use super::{Balancer, COPY_COOLDOWN, MOVE_COOLDOWN, limit_reached, measuring, moving};
use crate::placement::load::{DAILY, HOURLY, Load, SHORT, exceeds};
use crate::placement::plan::search::{MIN_GAIN_PERCENT, Purpose, Search, busiest_first, load_reason};
use crate::placement::plan::step::MAX_REORDERED;
use crate::placement::plan::{Broker, Transfer};
use crate::placement::policy::{BUSY_PERCENT, HIGH_PERCENT, UNEVEN_PERCENT, is_significant};
use crate::placement::{Layout, LayoutPartition, Rule, Verdict};
use crate::planted::PlantedBug;

/// The uptime before which the daily average says too little to justify a copy.
const COPY_UPTIME: Duration = Duration::from_hours(6);
/// Copies begin only if they gain this percentage of the mean. That is more than they need to continue, so that a slow
/// drift of the traffic does not start them again and again.
const COPY_START_GAIN_PERCENT: i128 = 5;
/// The daily bound of leader moves for each broker, unless a tenth of the partitions is more.
const MAX_DAILY_MOVES_PER_BROKER: usize = 100;
/// What a person can do when a daily bound is used up.
const REMEDY: &str = "run `odradek rebalance` to balance the load now";

/// In each average, the highest load that one partition causes on its leader.
pub(super) fn peak_load(layout: &Layout) -> Load {
    let costs = layout.partitions.iter().map(|partition| partition.load.replica_cost(0, partition.replicas.len()));
    costs.fold([0; 3], |peak, cost| std::array::from_fn(|window| peak[window].max(cost[window])))
}

impl Balancer<'_> {
    pub(super) fn move_leaders(&mut self) {
        let (rule, layout) = (Rule::Leaders, self.planner.layout);
        let mut sources = self.sources(rule);
        if !self.has_uptime(MOVE_COOLDOWN) {
            return;
        }
        // A broker that will get a hot partition must not get small ones first, which it would have to give back.
        sources.sort_by_cached_key(|from| Reverse(self.load_that_makes_target_busy(*from)));
        let bound = (MAX_DAILY_MOVES_PER_BROKER * layout.brokers.len()).max(layout.partitions.len() / 10);
        let allowed = self.remaining(bound as i128, self.policy.spent.leader_moves).min(MAX_REORDERED as u64) as usize;
        for from in sources {
            let partitions = self.partitions_past_cooldown(rule, from);
            let transfers = self.search(rule).propose(&mut self.planner, from, &partitions);
            let left = allowed - self.step.moves.len();
            let has_begun = left > 0 || self.is_unfinished(rule, from);
            self.set_unfinished(rule, from, has_begun && transfers.len() > left);
            if allowed == 0 && !transfers.is_empty() {
                self.report(limit_reached(&self.describe_busy(from), REMEDY));
                break;
            }
            for transfer in transfers.into_iter().take(left) {
                self.start(rule, transfer);
                self.step.charge.leader_moves += 1;
            }
            if allowed > 0 && self.step.moves.len() == allowed {
                break;
            }
        }
    }

    /// The load of the largest leadership that the broker can give up, if that takes the target above the trigger.
    fn load_that_makes_target_busy(&mut self, from: Broker) -> Option<i128> {
        let partitions = self.partitions_past_cooldown(Rule::Leaders, from);
        let probe = Search { purpose: Purpose::Probe, ..self.search(Rule::Leaders) };
        let transfer = *probe.propose(&mut self.planner, from, &partitions).first()?;
        let load = self.planner.moved_load(transfer)[HOURLY];
        let after = self.planner.brokers[transfer.to].load[HOURLY] + load;
        exceeds(after, BUSY_PERCENT, self.planner.mean[HOURLY]).then_some(load)
    }

    pub(super) fn move_replica(&mut self) {
        let (rule, layout) = (Rule::Replicas, self.planner.layout);
        let sources = self.sources(rule);
        if sources.is_empty()
            || (self.policy.awaited_window.is_some() && !self.planner.planted.has(PlantedBug::CopiedOutsideWindow))
            || !self.has_uptime(COPY_UPTIME)
            || layout.partitions.iter().any(LayoutPartition::is_moving)
        {
            return;
        }
        let stored = layout.partitions.iter().map(|state| i128::from(state.bytes) * state.replicas.len() as i128);
        let allowed = self.remaining(stored.sum::<i128>() / 10, self.policy.spent.replica_bytes);
        for from in sources {
            let mut search = self.search(rule);
            if self.is_unfinished(rule, from) {
                search.min_gain_percent = MIN_GAIN_PERCENT;
            }
            if self.would_leaders_suffice(from) && !self.planner.planted.has(PlantedBug::CopiedBeforeLeaders) {
                self.set_unfinished(rule, from, false);
                continue;
            }
            let partitions = self.partitions_past_cooldown(rule, from);
            let mut affordable = partitions.clone();
            affordable.retain(|partition| self.planner.copy_charge(*partition) <= allowed);
            // A round starts only one copy, so it takes the part of the plan that helps most. Each part is valid without
            // the earlier ones, which only bring source and target closer together.
            let transfers = search.propose(&mut self.planner, from, &affordable);
            let effect = |next: &Transfer| {
                (!self.planner.ends_locks(next.partition, from), self.planner.moved_load(*next)[HOURLY])
            };
            if let Some(transfer) = transfers.into_iter().rev().max_by_key(effect) {
                self.start(rule, transfer);
                self.step.charge.replica_bytes = self.planner.copy_charge(transfer.partition);
                self.set_unfinished(rule, from, true);
                return;
            }
            let probe = Search { purpose: Purpose::Probe, ..search };
            if affordable.len() < partitions.len() && !probe.propose(&mut self.planner, from, &partitions).is_empty() {
                self.report(limit_reached(&self.describe_busy(from), REMEDY));
            } else {
                self.set_unfinished(rule, from, false);
            }
        }
    }

    /// Reports why the busy brokers keep their load.
    pub(super) fn explain_loads(&mut self) {
        for broker in 0..self.planner.brokers.len() {
            // Each explanation costs searches, and one reason to wait is enough.
            if matches!(self.step.verdict, Verdict::Waiting(_) | Verdict::Moving(_)) {
                return;
            }
            if !self.planner.brokers[broker].is_staying {
                continue;
            }
            let (load, mean) = (self.planner.brokers[broker].load[HOURLY], self.planner.mean[HOURLY]);
            let is_still_uneven = self.policy.was_uneven
                && (self.policy.moves_leaders || self.policy.moves_replicas)
                && exceeds(load, UNEVEN_PERCENT, mean)
                && is_significant(load, mean, UNEVEN_PERCENT, self.measurement);
            let is_source = |rule| self.is_triggered(rule, broker) || self.is_unfinished(rule, broker);
            let may_move = is_source(Rule::Leaders) || is_source(Rule::Replicas);
            if is_still_uneven || may_move {
                let verdict = self.explain_load(broker);
                // Below the trigger no move follows, so such a wait would never end.
                if may_move || !matches!(verdict, Verdict::Waiting(_)) {
                    self.report(verdict);
                }
            }
        }
    }

    fn explain_load(&mut self, broker: Broker) -> Verdict {
        let problem = self.describe_busy(broker);
        if !self.has_uptime(MOVE_COOLDOWN) {
            return measuring(&problem);
        }
        if !self.propose_without_waiting(Rule::Leaders, Purpose::Probe, broker).is_empty() {
            return Verdict::Waiting(format!("{problem}; if that lasts, leaders move when their cooldown has ended"));
        }
        let load = self.planner.brokers[broker].load[HOURLY];
        let peak = self.peak[HOURLY];
        let is_near_peak = peak > self.planner.mean[HOURLY] && !exceeds(load, BUSY_PERCENT, peak);
        let would_copy_help =
            !is_near_peak && !self.propose_without_waiting(Rule::Replicas, Purpose::Probe, broker).is_empty();
        if would_copy_help && self.policy.moves_replicas {
            if !self.has_uptime(COPY_UPTIME) {
                return measuring(&problem);
            }
            if let Some(window) = &self.policy.awaited_window {
                return Verdict::Waiting(format!("{problem}; the copies that would help wait for {window}"));
            }
            return Verdict::Waiting(format!(
                "{problem}; if that lasts, replicas move when their cooldown and all reassignments have ended"
            ));
        }
        let led = self.partitions_on[broker].iter().filter(|at| self.planner.slot(**at, broker) == Some(0));
        let cost = |partition: &LayoutPartition| partition.load.replica_cost(0, partition.replicas.len())[HOURLY];
        if let Some(hottest) = led.map(|at| &self.planner.layout.partitions[*at]).max_by_key(|state| cost(state))
            && (exceeds(cost(hottest), BUSY_PERCENT, self.planner.mean[HOURLY])
                || (!would_copy_help && 2 * cost(hottest) >= load))
        {
            return Verdict::HotPartition(format!(
                "{problem} because of {}, and no move can even that out; spread its records over more partitions",
                hottest.name()
            ));
        }
        if is_near_peak && let Some(hottest) = self.planner.layout.partitions.iter().find(|state| cost(state) == peak) {
            return Verdict::HotPartition(format!(
                "the load is uneven, but copies would gain little while {} alone exceeds a broker's share; spread its \
                 records over more partitions",
                hottest.name()
            ));
        }
        if !would_copy_help {
            return Verdict::Constrained(format!(
                "{problem}, but pins, zones, racks, locks of queues, sizes or a lack of free space prevent each move \
                 that would help; find its busiest partitions with `odradek top`, and check their topics"
            ));
        }
        Verdict::NeedsReplicaMoves(format!(
            "{problem}, and only copies would help; run `odradek rebalance`, or set spec.rebalance.onLoad to Replicas"
        ))
    }

    fn describe_busy(&self, broker: Broker) -> String {
        format!("broker {} is busier than the others", self.id(broker))
    }

    /// The search of a rule. The longer average ignores bursts, and the shorter one ignores traffic that has ended.
    fn search(&self, rule: Rule) -> Search {
        let windows: &[usize] = match rule {
            Rule::Replicas => &[HOURLY, DAILY],
            _ if self.planner.planted.has(PlantedBug::ShortAverageOnly) => &[SHORT],
            _ => &[SHORT, HOURLY],
        };
        let goal_percent = self.threshold(HIGH_PERCENT);
        let copies = rule == Rule::Replicas;
        let min_baseline = if copies { self.peak } else { [0; 3] };
        let min_gain_percent = if copies { COPY_START_GAIN_PERCENT } else { MIN_GAIN_PERCENT };
        Search { purpose: Purpose::Relief, copies, windows, goal_percent, min_baseline, min_gain_percent }
    }

    fn threshold(&self, percent: i128) -> i128 {
        if self.planner.planted.has(PlantedBug::NoThreshold) { 100 } else { percent }
    }

    /// Whether the broker is above this threshold, and by a load that matters, in all averages of the search.
    fn is_busy(&self, search: Search, broker: Broker, percent: i128) -> bool {
        let (load, mean) = (self.planner.brokers[broker].load, self.planner.mean);
        search.is_above(&self.planner, broker, percent)
            && search.windows.iter().all(|at| is_significant(load[*at], mean[*at], percent, self.measurement))
    }

    fn is_triggered(&self, rule: Rule, broker: Broker) -> bool {
        self.policy.allows(rule, self.id(broker))
            && self.is_busy(self.search(rule), broker, self.threshold(BUSY_PERCENT))
    }

    /// The brokers that have to give up load, the busiest first. Those at their goal are no longer unfinished.
    fn sources(&mut self, rule: Rule) -> Vec<Broker> {
        let search = self.search(rule);
        let mut sources = Vec::new();
        for broker in busiest_first(&self.planner) {
            if !self.is_busy(search, broker, search.goal_percent) {
                self.set_unfinished(rule, broker, search.copies && self.awaits_copy(rule, broker));
            } else if self.is_triggered(rule, broker) || self.is_unfinished(rule, broker) {
                sources.push(broker);
            }
        }
        sources
    }

    fn partitions_past_cooldown(&self, rule: Rule, broker: Broker) -> Vec<usize> {
        let must_stay = |at: usize| {
            let load = &self.planner.layout.partitions[at].load;
            self.planner.is_changed(at)
                || self.is_in_cooldown(load.moved_ms_ago, MOVE_COOLDOWN)
                || (rule == Rule::Replicas && self.is_in_cooldown(load.copied_ms_ago, COPY_COOLDOWN))
        };
        self.partitions_on[broker].iter().copied().filter(|at| !must_stay(*at)).collect()
    }

    /// What the rule would do after all cooldowns, if the traffic stayed at its hourly average.
    fn propose_without_waiting(&mut self, rule: Rule, purpose: Purpose, broker: Broker) -> Vec<Transfer> {
        let search = Search { purpose, windows: &[HOURLY], ..self.search(rule) };
        search.propose(&mut self.planner, broker, &self.partitions_on[broker])
    }

    /// Whether the broker is above the trigger, and leader moves alone would take it below.
    fn would_leaders_suffice(&mut self, broker: Broker) -> bool {
        let transfers = self.propose_without_waiting(Rule::Leaders, Purpose::Relief, broker);
        let gain: i128 = transfers.iter().map(|transfer| self.planner.moved_load(*transfer)[HOURLY]).sum();
        let (load, mean) = (self.planner.brokers[broker].load[HOURLY], self.planner.mean[HOURLY]);
        let suffices =
            |baseline| exceeds(load, BUSY_PERCENT, baseline) && !exceeds(load - gain, BUSY_PERCENT, baseline);
        suffices(mean) || suffices(mean.max(self.peak[HOURLY]))
    }

    fn start(&mut self, rule: Rule, transfer: Transfer) {
        let reason = load_reason(&self.planner, transfer, transfer.from);
        self.planner.commit(transfer, reason);
        self.step.moves.push(self.planner.planned_move(transfer.partition));
        self.report(moving(rule, self.id(transfer.from)));
    }
}
