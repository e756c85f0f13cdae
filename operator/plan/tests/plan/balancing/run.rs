// SPDX-License-Identifier: Apache-2.0
//! Plays the operator: it passes the simulated brokers' reports to the real planner, and starts the moves that the oracle accepts.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use odradek_plan::placement::{
    self, Layout, Move, Policy, ReportProblem, Reports, Rule, Spent, Step, Totals, Verdict, Wish,
};
use odradek_wire::messages::LoadReport;

use super::cluster::{Cluster, DAY, HOUR, Partition, positions};
use super::oracle::{self, Oracle};
use super::reports::reports;
use super::traffic::Traffic;

/// Minutes between two rounds.
pub(super) const ROUND: u32 = 5;

/// Something that makes the reports unusable.
#[derive(Clone, Copy)]
pub(super) struct ReportFault {
    /// Whether only the reports with all partitions are affected.
    pub(super) spares_totals: bool,
    pub(super) apply: fn(&mut Reports),
}

pub(super) struct Run {
    pub(super) cluster: Cluster,
    pub(super) traffic: Option<Traffic>,
    pub(super) policy: Policy,
    pub(super) report_fault: Option<ReportFault>,
    /// What scaling has to achieve. Automatic balancing waits meanwhile. Only the last broker can leave.
    pub(super) wish: Option<Wish>,
    /// Saves time in long runs without faults: while the totals show no broker at the trigger and nothing is unfinished, the
    /// layout is read only every six hours. While the same brokers stay busy and no move can help, it is read every half hour.
    pub(super) skips_quiet_rounds: bool,
    pub(super) oracle: Oracle,
    pub(super) verdict: Verdict,
    /// How often each verdict and each fault has occurred.
    pub(super) counts: BTreeMap<String, usize>,
    /// The brokers that were at the trigger in the previous totals.
    busy: Vec<i32>,
    /// The time and the charge of each step with moves.
    charges: Vec<(u32, Spent)>,
}

impl Run {
    /// A run with all rules enabled, in which the traffic does not change by itself.
    pub(super) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            traffic: None,
            policy: Policy { moves_leaders: true, moves_replicas: true, relieves_volumes: true, ..Policy::default() },
            report_fault: None,
            wish: None,
            skips_quiet_rounds: false,
            oracle: Oracle::default(),
            verdict: Verdict::Even,
            counts: BTreeMap::new(),
            busy: Vec::new(),
            charges: Vec::new(),
        }
    }

    pub(super) fn advance(&mut self, minutes: u32) -> Result<()> {
        for _ in 0..minutes {
            if let Some(traffic) = &mut self.traffic {
                traffic.update(&mut self.cluster);
            }
            self.cluster.pass_minute();
            let outcome = match self.wish.clone() {
                Some(wish) => self.scale(&wish),
                None if self.cluster.now.is_multiple_of(ROUND) => self.balance(),
                None => Ok(()),
            };
            outcome.with_context(|| format!("minute {}", self.cluster.now))?;
        }
        Ok(())
    }

    pub(super) fn finish_scaling(&mut self) -> Result<()> {
        let deadline = self.cluster.now + 12 * HOUR;
        while self.wish.is_some() {
            ensure!(self.cluster.now < deadline, "scaling does not end");
            self.advance(1)?;
        }
        Ok(())
    }

    /// The number of automatic moves by this rule after a minute.
    pub(super) fn moves_since(&self, minute: u32, rule: Rule) -> usize {
        self.oracle.moves.iter().filter(|done| done.rule == rule && done.at > minute).count()
    }

    pub(super) fn copied_bytes(&self) -> f64 {
        self.oracle.moves.iter().fold(0.0, |sum, done| sum + done.bytes)
    }

    pub(super) fn check_verdict(&self, reason: &str) -> Result<()> {
        ensure!(self.verdict.name() == reason, "the verdict is {:?} instead of {reason}", self.verdict);
        Ok(())
    }

    /// Lets the planner read the reports, and checks that it rejects them if and only if they are unusable.
    fn read<T>(&self, detail: i8, reader: impl FnOnce(&Reports) -> Result<T, ReportProblem>) -> Result<Option<T>> {
        let mut reports = reports(&self.cluster, detail);
        let Some(fault) = self.report_fault.filter(|fault| detail == LoadReport::ALL || !fault.spares_totals) else {
            return Ok(Some(reader(&reports)?));
        };
        (fault.apply)(&mut reports);
        ensure!(reader(&reports).is_err(), "unusable reports were accepted");
        Ok(None)
    }

    pub(super) fn read_layout(&self) -> Result<Layout> {
        let mut layout = self.cluster.layout();
        if self.read(LoadReport::ALL, |reports| placement::attach_loads(&mut layout, reports))?.is_some() {
            oracle::check_estimates(&self.cluster, &layout)?;
        } else {
            ensure!(layout.measurement.is_none(), "unusable reports have left a measurement");
        }
        Ok(layout)
    }

    fn balance(&mut self) -> Result<()> {
        let now = self.cluster.now;
        self.charges.retain(|(at, _)| now - at < DAY);
        self.policy.spent = self.charges.iter().fold(Spent::default(), |sum, (_, charge)| Spent {
            volume_bytes: sum.volume_bytes + charge.volume_bytes,
            zone_moves: sum.zone_moves + charge.zone_moves,
            leader_moves: sum.leader_moves + charge.leader_moves,
            replica_bytes: sum.replica_bytes + charge.replica_bytes,
        });
        let step = self.plan_step()?;
        if !step.moves.is_empty() {
            self.charges.push((now, step.charge));
        }
        for next in &step.moves {
            self.start(next);
        }
        for (topic, index) in &step.elections {
            let at = self.cluster.position(topic, *index);
            self.cluster.partitions[at].elect_preferred_leader(&self.cluster.brokers);
        }
        *self.counts.entry(step.verdict.name().into()).or_default() += 1;
        self.policy.was_uneven = step.verdict.is_uneven(self.policy.was_uneven);
        (self.policy.unfinished, self.verdict) = (step.unfinished, step.verdict);
        Ok(())
    }

    fn plan_step(&mut self) -> Result<Step> {
        let live = (0..).zip(&self.cluster.brokers).filter(|(_, broker)| !broker.is_fenced).map(|(id, _)| id).collect();
        let Some(totals) = self.read(LoadReport::TOTALS, |reports| placement::totals(&live, reports, &self.policy))?
        else {
            let unfinished = self.policy.unfinished.clone();
            return Ok(Step { verdict: Verdict::Measuring(String::new()), unfinished, ..Step::default() });
        };
        oracle::check_imbalance(&self.cluster, &totals)?;
        if self.skips_quiet_rounds && self.may_skip_round(&totals) {
            let verdict = if self.busy.is_empty() { Verdict::Even } else { self.verdict.clone() };
            return Ok(Step { verdict, ..Step::default() });
        }
        if totals.needs_layout {
            let step = placement::automatic_step(&self.read_layout()?, &self.policy);
            self.oracle.check_step(&self.cluster, &self.policy, &step)?;
            return Ok(step);
        }
        // An even cluster needs no layout, but its reports and estimates are checked too.
        if self.verdict != Verdict::Even || self.report_fault.is_some() || self.cluster.now.is_multiple_of(HOUR) {
            self.read_layout()?;
        }
        Ok(Step::default())
    }

    fn may_skip_round(&mut self, totals: &Totals) -> bool {
        let busy = totals.brokers.iter().filter(|broker| broker.load_percent >= 120).map(|broker| broker.id);
        let before = std::mem::replace(&mut self.busy, busy.collect());
        let interval = match self.verdict {
            _ if self.busy.is_empty() => 6 * HOUR,
            Verdict::HotPartition(_) | Verdict::Constrained(_) if before == self.busy => HOUR / 2,
            _ => ROUND,
        };
        self.policy.unfinished.is_empty() && !self.cluster.now.is_multiple_of(interval)
    }

    fn scale(&mut self, wish: &Wish) -> Result<()> {
        let layout = self.read_layout()?;
        let is_known = layout.measurement.is_some() && layout.brokers.iter().all(|broker| broker.is_alive);
        if wish.balance && !is_known {
            return Ok(());
        }
        let plan = placement::plan(&layout, wish);
        oracle::check_plan(&self.cluster, wish, &plan)?;
        for next in placement::next_step(&layout, &plan) {
            self.start(next);
        }
        if plan.moves.is_empty() && !self.cluster.partitions.iter().any(Partition::is_moving) {
            self.wish = None;
            if let Some(leaving) = wish.leaving.first().filter(|_| plan.obstacles.is_empty()) {
                ensure!(layout.replicas_on(*leaving) == 0, "the drain has left replicas behind");
                self.cluster.clear_memory(*leaving as usize);
                self.cluster.brokers.pop();
            }
        }
        Ok(())
    }

    fn start(&mut self, next: &Move) {
        let at = self.cluster.position(&next.topic, next.index);
        self.cluster.partitions[at].reassign(positions(&next.replicas), self.cluster.now);
    }
}
