// SPDX-License-Identifier: Apache-2.0
//! The time that the planner takes for 100 brokers and 100,000 partitions.

use std::time::{Duration, Instant};

use odradek_plan::placement::{self, Layout, Move, Policy, Rule, Wish};
use odradek_wire::messages::LoadReport;

use super::cluster::{Broker, Cluster, DAY, MEGABYTE};
use super::reports::reports;
use super::traffic::{Pattern, RACKS, Traffic};

pub(super) const BROKERS: usize = 100;
const PLAN_GOAL: Duration = Duration::from_secs(2);

/// A cluster whose brokers have run for a day. Its traffic is the same for all partitions, or falls with their rank.
pub(super) fn large_cluster(is_equal: bool) -> Cluster {
    let (mut cluster, _) = Traffic::create(Pattern::Constant, BROKERS, 10_000, 100_000, 0);
    cluster.now = DAY;
    if is_equal {
        for partition in &mut cluster.partitions {
            (partition.written, partition.read, partition.bytes) = (0.1 * MEGABYTE, 0.1 * MEGABYTE, 1000.0 * MEGABYTE);
        }
    }
    cluster
}

/// Changes the cluster so that this rule has much to do, and the more urgent rules have nothing.
fn provoke(cluster: &mut Cluster, rule: Rule) {
    for partition in &mut cluster.partitions {
        match rule {
            Rule::Volume => {}
            Rule::Zone => partition.zone = Some(0),
            Rule::Leaders => partition.replicas.sort_unstable(),
            // With one replica, no leader can move. Ten brokers get the partitions of ten others.
            Rule::Replicas => partition.replicas = vec![partition.leader % (BROKERS - 10)],
        }
        partition.leader = partition.replicas[0];
    }
    if rule == Rule::Volume {
        for (used, broker) in cluster.used().into_iter().zip(&mut cluster.brokers).take(10) {
            broker.capacity = used / 0.9;
        }
    }
}

/// Prints and returns the time for reading the reports and planning.
fn measure(name: &str, mut cluster: Cluster, plan: impl Fn(&Layout) -> Vec<Move>) -> Duration {
    cluster.pass_minute();
    let (mut layout, reports) = (cluster.layout(), reports(&cluster, LoadReport::ALL));
    let begun = Instant::now();
    placement::attach_loads(&mut layout, &reports).unwrap();
    let moves = plan(&layout);
    let time = begun.elapsed();
    let first = moves.first().unwrap_or_else(|| panic!("{name}: nothing moves"));
    println!("  {name:<12} {time:>8.2?} for {} moves, such as {}", moves.len(), first.describe());
    time
}

#[test]
#[ignore = "measures; make check-speed runs it"]
fn balancing_speed_of_a_plan() {
    let policy = Policy { moves_leaders: true, moves_replicas: true, relieves_volumes: true, ..Policy::default() };
    let mut slowest = Duration::ZERO;
    for (traffic, is_equal) in [("Zipf", false), ("equal", true)] {
        println!("{traffic} traffic");
        let mut cluster = large_cluster(is_equal);
        for rule in [Rule::Volume, Rule::Zone, Rule::Leaders, Rule::Replicas] {
            let mut cluster = cluster.clone();
            provoke(&mut cluster, rule);
            let step = |layout: &Layout| placement::automatic_step(layout, &policy).moves;
            slowest = slowest.max(measure(&format!("{rule:?}"), cluster, step));
        }
        cluster.brokers.push(Broker { rack: BROKERS % RACKS, ..cluster.brokers[0] });
        let wish = Wish { balance: true, ..Wish::default() };
        slowest = slowest.max(measure("a new broker", cluster, |layout| placement::plan(layout, &wish).moves));
    }
    assert!(slowest < PLAN_GOAL, "a plan took {slowest:.1?}");
}
