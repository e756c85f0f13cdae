// SPDX-License-Identifier: Apache-2.0
//! Moves replicas off volumes that are about to fill.
//!
//! A replica takes its growth with it. A small partition that grows fast can therefore relieve a volume more than a
//! large one that has reached its retention.

use std::cmp::Reverse;
use std::time::Duration;

use super::{Balancer, COPY_COOLDOWN, MOVE_COOLDOWN, limit_reached, measuring, moving};
use crate::placement::load::{HOURLY, exceeds, percent};
use crate::placement::plan::step::{MAX_COPYING_BYTES, next_step_within};
use crate::placement::plan::transfer::MIN_COPY_BYTES;
use crate::placement::plan::volume::MAX_TARGET_PERCENT;
use crate::placement::plan::{Broker, Plan, Transfer};
use crate::placement::policy::{BUSY_PERCENT, FULL_PERCENT, is_filling};
use crate::placement::{MoveReason, Rule, Verdict};

/// Relief ends when the forecast is at this percentage of the volume.
const GOAL_PERCENT: i128 = 70;
/// The uptime before which the growth may be only the backlog that producers send after a restart.
const MIN_UPTIME: Duration = Duration::from_mins(15);
/// A target copies up to this percentage of an average volume at a time, which is about a quarter of it in an hour.
/// Rounds are five minutes apart, so the limit that suits scaling would relieve a volume by less than 4 MB a second.
const STEP_PERCENT: i128 = 2;
/// What a person can do for a volume that gets no relief.
const REMEDY: &str = "enlarge the volumes, add a broker, or shorten the retention";

impl Balancer<'_> {
    pub(super) fn relieve_volumes(&mut self) {
        let sources = self.filling_volumes();
        if sources.is_empty() || !self.has_uptime(MIN_UPTIME) {
            for from in sources {
                self.report(measuring(&self.describe_filling(from)));
            }
            return;
        }
        let brokers = &self.planner.brokers;
        let is_target =
            |to: &Broker| self.planner.is_available(*to) && !sources.contains(to) && brokers[*to].volume.can_take(0, 0);
        let targets: Vec<Broker> = (0..brokers.len()).filter(is_target).collect();
        let capacity: i128 = brokers.iter().map(|broker| broker.volume.capacity).sum();
        let step_bytes = u64::try_from(capacity * STEP_PERCENT / 100 / brokers.len() as i128).unwrap_or(u64::MAX);
        // Any partition that fits on a target must also fit into the bound, or it could never move in a small cluster.
        let largest = brokers.iter().map(|broker| broker.volume.capacity).max().unwrap_or(0);
        let bound = (capacity / 10).max(largest * MAX_TARGET_PERCENT / 100);
        let mut allowed = self.remaining(bound, self.policy.spent.volume_bytes);
        let (mut plan, mut transfers) = (Plan::default(), Vec::new());
        for from in sources {
            let proposed = self.propose_relief(from, &targets, allowed);
            if proposed.is_empty() {
                self.explain_volume(from, &targets);
                continue;
            }
            self.set_unfinished(Rule::Volume, from, true);
            let problem = self.describe_filling(from);
            self.report(Verdict::Waiting(format!("{problem}; replicas move when the copies in progress have ended")));
            for transfer in proposed {
                if self.surplus(from) > 0 && self.planner.may_copy(transfer) {
                    allowed -= self.planner.copy_charge(transfer.partition);
                    self.commit_relief(transfer);
                    plan.moves.push(self.planner.planned_move(transfer.partition));
                    transfers.push(transfer);
                }
            }
        }
        for next in next_step_within(self.planner.layout, &plan, step_bytes.max(MAX_COPYING_BYTES)) {
            self.step.charge.volume_bytes += next.bytes().max(MIN_COPY_BYTES);
            self.step.moves.push(next.clone());
            if let MoveReason::Volume { broker, .. } = next.reason {
                self.report(moving(Rule::Volume, broker));
            }
        }
        if self.step.moves.is_empty() {
            self.planner.undo(&transfers);
        }
    }

    /// The brokers that need relief, the fullest first. Those at their goal are no longer unfinished.
    fn filling_volumes(&mut self) -> Vec<Broker> {
        let mut sources = Vec::new();
        for broker in 0..self.planner.brokers.len() {
            if self.surplus(broker) <= 0 {
                self.set_unfinished(Rule::Volume, broker, self.awaits_copy(Rule::Volume, broker));
            } else if self.needs_relief(broker) || self.is_unfinished(Rule::Volume, broker) {
                sources.push(broker);
            }
        }
        sources.sort_by_key(|broker| Reverse(self.forecast_percent(*broker)));
        sources
    }

    fn needs_relief(&self, broker: Broker) -> bool {
        let volume = &self.planner.brokers[broker].volume;
        self.policy.allows(Rule::Volume, self.id(broker)) && is_filling(volume.used, volume.growth, volume.capacity)
    }

    /// The bytes by which the forecast is above the goal.
    fn surplus(&self, broker: Broker) -> i128 {
        let volume = &self.planner.brokers[broker].volume;
        if volume.capacity == 0 { 0 } else { volume.forecast() - volume.capacity * GOAL_PERCENT / 100 }
    }

    fn forecast_percent(&self, broker: Broker) -> u32 {
        let volume = &self.planner.brokers[broker].volume;
        percent(volume.forecast(), volume.capacity)
    }

    /// The bytes by which the forecast falls if the partition leaves the broker.
    fn relief(&self, partition: usize, from: Broker) -> i128 {
        let growth = self.planner.brokers[from].volume.growth;
        let bytes = i128::from(self.planner.layout.partitions[partition].pending_bytes());
        bytes + growth.max(0) - (growth - self.planner.growth[partition]).max(0)
    }

    /// The partitions whose move would relieve the broker.
    fn relieving_partitions(&self, from: Broker) -> impl Iterator<Item = usize> {
        let helps = move |at: &usize| {
            self.planner.is_movable(*at) && !self.planner.is_changed(*at) && self.relief(*at, from) > 0
        };
        self.partitions_on[from].iter().copied().filter(helps)
    }

    /// The cooldown after a copy. It is short for a volume that is nearly full already.
    fn relief_cooldown(&self, from: Broker) -> Duration {
        let volume = &self.planner.brokers[from].volume;
        if exceeds(volume.used, FULL_PERCENT, volume.capacity) { MOVE_COOLDOWN } else { COPY_COOLDOWN }
    }

    fn was_copied_recently(&self, partition: usize, from: Broker) -> bool {
        self.is_in_cooldown(self.planner.layout.partitions[partition].load.copied_ms_ago, self.relief_cooldown(from))
    }

    /// Chooses the largest partitions that do not pass the goal, and then the smallest one that does. That one can make
    /// small ones unnecessary, so the result begins with the largest. The planned placement does not change.
    fn propose_relief(&mut self, from: Broker, targets: &[Broker], mut allowed: u64) -> Vec<Transfer> {
        let order = |this: &Self, at: usize| {
            let is_disruptive = this.planner.layout.partitions[at].is_internal() || this.planner.ends_locks(at, from);
            (is_disruptive, Reverse(this.relief(at, from)))
        };
        let partitions = self.relieving_partitions(from).filter(|at| !self.was_copied_recently(*at, from));
        let mut partitions: Vec<_> = partitions.map(|at| (order(self, at), at)).collect();
        partitions.sort_unstable();
        let mut transfers = Vec::new();
        for group in partitions.chunk_by(|((one, _), _), ((other, _), _)| one == other) {
            let descending = group.iter().map(|(_, at)| (*at, false));
            let ascending = group.iter().rev().map(|(_, at)| (*at, true));
            for (partition, may_pass_goal) in descending.chain(ascending) {
                let (surplus, relief) = (self.surplus(from), self.relief(partition, from));
                let charge = self.planner.copy_charge(partition);
                if surplus > 0
                    && relief > 0
                    && (may_pass_goal || relief <= surplus)
                    && charge <= allowed
                    && !self.planner.is_changed(partition)
                    && let Some(transfer) = self.best_relief(partition, from, targets)
                {
                    allowed -= charge;
                    self.planner.try_out(transfer);
                    transfers.push(transfer);
                }
            }
        }
        self.planner.undo(&transfers);
        transfers.sort_by_key(|transfer| order(self, transfer.partition));
        transfers
    }

    /// The copy to the emptiest volume, on a broker that does not become busy if there is one.
    fn best_relief(&self, partition: usize, from: Broker, targets: &[Broker]) -> Option<Transfer> {
        let planner = &self.planner;
        let transfers = targets.iter().map(|to| Transfer { partition, from, to: *to });
        transfers.filter(|transfer| planner.may_copy(*transfer)).min_by_key(|transfer| {
            let to = &planner.brokers[transfer.to];
            let load = to.load[HOURLY] + planner.moved_load(*transfer)[HOURLY];
            let used = percent(to.volume.forecast_with(0, 0), to.volume.capacity);
            // Relief must not wait for an unrelated copy, which may take days.
            let may_wait = to.incoming_copies > 0 && planner.brokers[from].outgoing_copies == 0;
            (may_wait, exceeds(load, BUSY_PERCENT, planner.mean[HOURLY]), used, load)
        })
    }

    fn commit_relief(&mut self, transfer: Transfer) {
        let Transfer { partition, from, .. } = transfer;
        let volume = &self.planner.brokers[from].volume;
        let after = percent(volume.forecast() - self.relief(partition, from), volume.capacity);
        let reason = MoveReason::Volume { broker: self.id(from), before: self.forecast_percent(from), after };
        self.planner.commit(transfer, reason);
    }

    /// Reports why no replica leaves the broker.
    fn explain_volume(&mut self, from: Broker, targets: &[Broker]) {
        let problem = self.describe_filling(from);
        let fits = |partition: &usize| {
            targets.iter().any(|to| self.planner.may_copy(Transfer { partition: *partition, from, to: *to }))
        };
        let fitting: Vec<usize> = self.relieving_partitions(from).filter(fits).collect();
        if fitting.iter().any(|at| !self.was_copied_recently(*at, from)) {
            self.report(limit_reached(&problem, REMEDY));
            return;
        }
        self.set_unfinished(Rule::Volume, from, self.awaits_copy(Rule::Volume, from));
        if !self.needs_relief(from) {
            return;
        }
        let volume = &self.planner.brokers[from].volume;
        let message = format!("{problem}, but space, racks, zones or pins keep all its replicas there; {REMEDY}");
        let verdict = if !fitting.is_empty() {
            Verdict::Waiting(format!("{problem}; replicas move when their cooldown has ended"))
        } else if exceeds(volume.used, GOAL_PERCENT, volume.capacity) {
            Verdict::NoSpace(message)
        } else {
            Verdict::Constrained(message)
        };
        self.report(verdict);
    }

    fn describe_filling(&self, broker: Broker) -> String {
        format!("the volume of broker {} is filling", self.id(broker))
    }
}
