// SPDX-License-Identifier: Apache-2.0
//! Consumer groups (KIP-848) on one broker with default settings: rebalances, and the cost of idle members.

mod idle;
mod rebalances;

use crate::figures::{Goal, Measure};
use anyhow::Result;
use odradek_client_tests::native;
use odradek_harness::{Broker, Flavor, StartOptions};
use std::time::Duration;

const TOPIC: &str = "events";

#[derive(Clone, Debug)]
pub(crate) struct GroupsPlan {
    pub(crate) runs: u32,
    /// In each, a third member joins and leaves.
    rounds: u32,
    idle_members: usize,
    /// Of the measurement with idle members.
    idle_time: Duration,
    quick: bool,
}

impl GroupsPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick {
            Self { runs: 1, rounds: 1, idle_members: 1_000, idle_time: Duration::from_secs(5), quick }
        } else {
            Self { runs: 1, rounds: 10, idle_members: 10_000, idle_time: Duration::from_secs(30), quick }
        }
    }
}

#[derive(Debug)]
struct Run {
    rebalances: rebalances::Figures,
    idle: idle::Figures,
}

fn one(plan: &GroupsPlan, flavor: Flavor) -> Result<Run> {
    let broker = Broker::start_with(flavor, StartOptions::default())?;
    native::create_topic(&broker.bootstrap(), TOPIC, rebalances::PARTITIONS as i32, &[])?;
    // In this order, `__consumer_offsets` exists for the idle members.
    let rebalances = rebalances::measure(&broker.bootstrap(), TOPIC, plan.rounds)?;
    Ok(Run { rebalances, idle: idle::measure(&broker, flavor, TOPIC, plan)? })
}

pub(crate) fn measure(plan: &GroupsPlan, alone: bool) -> Result<Vec<Measure>> {
    let (odradek, kafka) = crate::runs_of_both(plan.runs, alone, |flavor| one(plan, flavor))?;
    let of_runs = |name: &str, unit, figure: fn(&Run) -> f64| {
        Measure::new(format!("consumer groups: {name}"), unit).of(&odradek, &kafka, figure)
    };
    let of_rounds = |event: &str, times: fn(&Run) -> &[Duration]| {
        let all = |runs: &[Run]| runs.iter().flat_map(times).copied().collect::<Vec<_>>();
        Measure::new(format!("consumer groups: a third member {event}, until all partitions are consumed"), "s")
            .of(&all(&odradek), &all(&kafka), Duration::as_secs_f64)
            .with_goal(Goal::MedianAtMost(1.5))
    };
    let idle = format!("{} idle members", plan.idle_members);
    Ok(vec![
        of_rounds("joins", |run| &run.rebalances.joins),
        of_rounds("leaves", |run| &run.rebalances.leaves),
        of_runs("gaps of a stable group, 99th percentile", "ms", |run| run.rebalances.stable_gap.as_secs_f64() * 1e3),
        of_runs("the same in rebalances, of partitions that do not move", "×", |run| {
            run.rebalances.rebalancing_gap.div_duration_f64(run.rebalances.stable_gap)
        })
        .with_goal(Goal::MedianAtMost(2.0)),
        of_runs(&format!("{idle}, CPU"), "% of a core", |run| run.idle.cores * 100.0)
            .warmed(&odradek, &kafka, |run| run.idle.warm_up)
            .with_goal(Goal::MedianAtMost(15.0)),
        of_runs(&format!("{idle}, heartbeats"), "1/s", |run| run.idle.heartbeats_per_second),
    ])
}

pub(crate) fn settings(plan: &GroupsPlan) -> Vec<String> {
    vec![format!(
        "consumer groups: one broker, {} partitions, a record every {:?}, {} joins and leaves in each of {} runs; idle members \
         in groups of {}, on {} connections, for {:?}",
        rebalances::PARTITIONS,
        rebalances::RECORD_INTERVAL,
        plan.rounds,
        plan.runs,
        idle::GROUP_SIZE,
        idle::CONNECTIONS,
        plan.idle_time
    )]
}
