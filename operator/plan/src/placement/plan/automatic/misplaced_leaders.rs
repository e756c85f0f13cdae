// SPDX-License-Identifier: Apache-2.0
//! Moves leaders to their preferred zones, within the cooldown and the daily bound.

use super::{Balancer, MOVE_COOLDOWN, limit_reached, measuring, moving};
use crate::placement::plan::step::MAX_REORDERED;
use crate::placement::plan::zones::{misplaced, transfer_to_zone};
use crate::placement::{Rule, Verdict};

/// Five full steps. It limits what a tenant can cause by changing the zones of its topics again and again.
const MAX_DAILY_MOVES: i128 = 1000;

impl Balancer<'_> {
    pub(super) fn move_leaders_to_zones(&mut self) {
        let partitions = &self.planner.layout.partitions;
        let allowed = self.remaining(MAX_DAILY_MOVES, self.policy.spent.zone_moves).min(MAX_REORDERED as u64);
        let mut misplaced = misplaced(&self.planner);
        misplaced.sort_by_key(|at| partitions[*at].load.has_locks);
        for at in misplaced {
            let problem = format!("the leader of {} is outside its preferred zone", partitions[at].name());
            let Some((transfer, reason)) = transfer_to_zone(&self.planner, at) else {
                self.report(Verdict::Constrained(format!(
                    "{problem}, where its replicas are on cordoned brokers; remove cordoned.log.dirs from one of them"
                )));
                continue;
            };
            if !self.has_uptime(MOVE_COOLDOWN) {
                self.report(measuring(&problem));
                break;
            }
            if self.is_in_cooldown(partitions[at].load.moved_ms_ago, MOVE_COOLDOWN) {
                self.report(Verdict::Waiting(format!("{problem}; it moves when its cooldown has ended")));
                continue;
            }
            if self.step.charge.zone_moves == allowed {
                self.report(limit_reached(&problem, "run `odradek rebalance` to move it now"));
                break;
            }
            self.planner.commit(transfer, reason);
            self.step.moves.push(self.planner.planned_move(at));
            self.step.charge.zone_moves += 1;
            self.report(moving(Rule::Zone, self.id(transfer.from)));
        }
    }
}
