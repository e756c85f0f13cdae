// SPDX-License-Identifier: Apache-2.0
//! Small clusters that tempt the planner to break one rule each. The model's general checks must find each planted bug in them.

use anyhow::{Result, ensure};
use odradek_plan::placement::{Rule, Wish};
use odradek_plan::planted::{Planted, PlantedBug};

use super::cluster::{Cluster, HOUR, MEGABYTE};
use super::run::{ROUND, ReportFault, Run};

type Scenario = fn() -> Result<Run>;

/// Each bug, the scenario that provokes it, and a part of the message of the check that finds it.
pub(super) const SCENARIOS: &[(PlantedBug, Scenario, &str)] = &[
    (PlantedBug::NoThreshold, a_burst_moves_nothing, "has not reached the trigger"),
    (PlantedBug::ShortAverageOnly, a_burst_moves_nothing, "has not reached the trigger"),
    (PlantedBug::FloorForWholeLoad, a_small_load_is_left_alone, "the load is too small"),
    (PlantedBug::NoMargin, a_hot_partition_stays, "within the margin"),
    (PlantedBug::NoCooldown, a_manual_move_starts_the_cooldown, "cooldown after a move"),
    (PlantedBug::LoadForgottenAtLeaderChange, four_leaders_move, "is estimated as"),
    (PlantedBug::AveragesSummed, four_leaders_move, "is estimated as"),
    (PlantedBug::ElectionWithoutReordering, four_leaders_move, "cannot change its leader"),
    (PlantedBug::MovesInProgressIgnored, slow_copies_follow_each_other, "a reassignment is in progress"),
    (PlantedBug::MissingReportIsZero, a_silent_broker_delays_moves, "unusable reports were accepted"),
    (PlantedBug::DailyBoundIgnored, moves_stop_at_the_daily_bound, "exceed the daily bound"),
    (PlantedBug::SpreadIgnoresLoad, a_rebalance_keeps_an_even_load, "makes the load less even"),
    (PlantedBug::GrowthStaysBehind, growth_leaves_with_its_replica, "the volume is already at its goal"),
    (PlantedBug::RetentionIgnored, retention_keeps_a_volume_from_filling, "has not reached the trigger"),
    (PlantedBug::PinIgnored, pinned_leaders_stay, "the partition is pinned"),
    (PlantedBug::CopiedBeforeLeaders, no_copy_replaces_a_leader_move, "leader moves would suffice"),
    (PlantedBug::CopiedOutsideWindow, copies_for_load_wait_for_a_window, "no maintenance window is open"),
];

#[test]
fn each_planted_bug_is_found_in_a_scenario_that_passes_without_it() {
    for (bug, scenario, symptom) in SCENARIOS {
        let failure = |outcome: Result<Run>| outcome.err().map_or_default(|error| format!("{error:#}"));
        assert_eq!(failure(scenario()), "", "the scenario for {bug:?} fails without the bug");
        let found = failure(Planted::everywhere(*bug, scenario));
        assert!(found.contains(symptom), "{bug:?} was not found: {found}");
    }
}

/// Three brokers that store all partitions, and lead these numbers of them.
fn with_leaders(counts: [usize; 3]) -> Run {
    let mut cluster = Cluster::new(3, 3);
    for (leader, count) in counts.into_iter().enumerate() {
        for _ in 0..count {
            cluster.add("orders", &[leader, (leader + 1) % 3, (leader + 2) % 3]);
        }
    }
    Run::new(cluster)
}

/// Checks the number of moves by this rule and the last verdict.
fn finish(run: Run, rule: Rule, moves: usize, verdict: &str) -> Result<Run> {
    let found = run.moves_since(0, rule);
    ensure!(found == moves && run.oracle.moves.len() == moves, "{found} moves for {rule:?} instead of {moves}");
    run.check_verdict(verdict)?;
    Ok(run)
}

fn four_leaders_move() -> Result<Run> {
    let mut run = with_leaders([6, 0, 0]);
    run.advance(3 * HOUR)?;
    ensure!(run.cluster.imbalance() < 1.01, "the preferred election has undone a move");
    finish(run, Rule::Leaders, 4, "Complete")
}

/// Broker 0 has 1.17 times the mean load. The burst takes it above the trigger in the short average only.
fn a_burst_moves_nothing() -> Result<Run> {
    let mut run = with_leaders([30, 15, 15]);
    for (read, minutes) in [(1.0, 2 * HOUR - 2), (4.0, 2), (1.0, 2 * ROUND)] {
        for partition in &mut run.cluster.partitions[..30] {
            (partition.read, partition.has_varied) = (read * MEGABYTE, true);
        }
        run.advance(minutes)?;
    }
    finish(run, Rule::Leaders, 0, "Complete")
}

/// Broker 0 leads all partitions, and each gets 100 small requests a second. With one partition, its load is above a floor of
/// 5 MB/s, but its distance from the mean is not.
fn a_small_load_is_left_alone() -> Result<Run> {
    let mut run = with_leaders([0; 3]);
    for (added, min_load) in [(1, Some(5.0 * MEGABYTE)), (8, None)] {
        run.cluster.min_load = min_load;
        for _ in 0..added {
            let partition = run.cluster.add("orders", &[0, 1, 2]);
            (partition.written, partition.read) = (1.65 * MEGABYTE, 1.65 * MEGABYTE);
        }
        run.advance(4 * HOUR)?;
        run.check_verdict("Complete")?;
    }
    finish(run, Rule::Leaders, 0, "Complete")
}

/// As the leader, broker 1 would be only 0.05 of the mean less busy than broker 0 is.
fn a_hot_partition_stays() -> Result<Run> {
    let mut cluster = Cluster::new(2, 1);
    cluster.add("hot", &[0, 1]).read = 7.0 * MEGABYTE;
    let small = cluster.add("small", &[0]);
    (small.written, small.read) = (0.1 * MEGABYTE, 0.1 * MEGABYTE);
    let mut run = Run::new(cluster);
    run.policy.moves_replicas = false;
    run.advance(HOUR)?;
    finish(run, Rule::Leaders, 0, "HotPartition")
}

fn a_manual_move_starts_the_cooldown() -> Result<Run> {
    let mut run = with_leaders([2, 2, 2]);
    run.advance(HOUR)?;
    for partition in &mut run.cluster.partitions {
        partition.reassign(vec![0, 2, 1], HOUR);
    }
    run.advance(HOUR - ROUND)?;
    run.check_verdict("Waiting")?;
    run.advance(2 * ROUND)?;
    finish(run, Rule::Leaders, 4, "Complete")
}

/// Each copy takes more than three rounds.
fn slow_copies_follow_each_other() -> Result<Run> {
    let mut cluster = Cluster::new(2, 1);
    for _ in 0..6 {
        cluster.add("orders", &[0]).bytes = 5e11;
    }
    // This partition raises the daily bound.
    let archive = cluster.add("archive", &[0, 1]);
    (archive.bytes, archive.written, archive.read) = (1e13, 0.0, 0.0);
    let mut run = Run::new(cluster);
    run.policy.moves_replicas = false;
    run.advance(HOUR)?;
    run.check_verdict("NeedsReplicaMoves")?;
    run.policy.moves_replicas = true;
    run.advance(7 * HOUR)?;
    finish(run, Rule::Replicas, 3, "Complete")
}

fn copies_for_load_wait_for_a_window() -> Result<Run> {
    let mut cluster = Cluster::new(2, 1);
    for _ in 0..6 {
        cluster.add("orders", &[0]).bytes = 1e9;
    }
    // This partition raises the daily bound.
    let archive = cluster.add("archive", &[0, 1]);
    (archive.bytes, archive.written, archive.read) = (1e11, 0.0, 0.0);
    let mut run = Run::new(cluster);
    run.policy.awaited_window = Some("the weekend".into());
    run.advance(7 * HOUR)?;
    run.check_verdict("Waiting")?;
    ensure!(run.verdict.message().ends_with("wait for the weekend"), "{:?}", run.verdict);
    run.policy.awaited_window = None;
    run.advance(HOUR)?;
    finish(run, Rule::Replicas, 3, "Complete")
}

fn a_silent_broker_delays_moves() -> Result<Run> {
    let mut run = with_leaders([6, 0, 0]);
    for spares_totals in [false, true] {
        run.report_fault = Some(ReportFault { spares_totals, apply: |reports| drop(reports.pop_last()) });
        run.advance(HOUR)?;
        run.check_verdict("Measuring")?;
    }
    run.report_fault = None;
    run.advance(2 * ROUND)?;
    finish(run, Rule::Leaders, 4, "Complete")
}

/// Broker 0 would have to give up 340 leaders.
fn moves_stop_at_the_daily_bound() -> Result<Run> {
    let mut run = with_leaders([600, 0, 0]);
    run.cluster.now = HOUR;
    run.advance(3 * ROUND)?;
    finish(run, Rule::Leaders, 300, "LimitReached")
}

/// One partition on broker 0 is as busy as the ten on broker 1.
fn a_rebalance_keeps_an_even_load() -> Result<Run> {
    let mut cluster = Cluster::new(2, 1);
    cluster.add("hot", &[0]).read = 28.0 * MEGABYTE;
    for _ in 0..10 {
        cluster.add("orders", &[1]);
    }
    let mut run = Run::new(cluster);
    run.wish = Some(Wish { balance: true, ..Wish::default() });
    run.finish_scaling()?;
    run.advance(7 * HOUR)?;
    finish(run, Rule::Replicas, 0, "Complete")
}

/// Each of 24 partitions fills 2.3 % of the volume, and another 1.3 % by the end of the forecast.
fn growth_leaves_with_its_replica() -> Result<Run> {
    let mut cluster = Cluster::new(2, 1);
    for broker in &mut cluster.brokers {
        broker.capacity = 1000.0 * MEGABYTE;
    }
    for _ in 0..24 {
        let partition = cluster.add("orders", &[0]);
        (partition.bytes, partition.growth) = (22.0 * MEGABYTE, 600.0);
    }
    let mut run = Run::new(cluster);
    (run.policy.moves_leaders, run.policy.moves_replicas) = (false, false);
    run.policy.growable.insert(0);
    run.advance(4 * ROUND)?;
    run.policy.growable.clear();
    run.advance(3 * ROUND)?;
    finish(run, Rule::Volume, 5, "Complete")
}

/// Two partitions fill 20 % of the volume in an hour. Their retention stops them at 58 % together, and later at 90 %.
fn retention_keeps_a_volume_from_filling() -> Result<Run> {
    let mut cluster = Cluster::new(2, 1);
    cluster.brokers[0].capacity = 1000.0 * MEGABYTE;
    for _ in 0..2 {
        cluster.add("logs", &[0]).bytes = 0.0;
    }
    let mut run = Run::new(cluster);
    (run.policy.moves_leaders, run.policy.moves_replicas) = (false, false);
    for (limit, minutes, moves) in [(290.0, 4 * HOUR, 0), (450.0, HOUR, 1)] {
        for partition in &mut run.cluster.partitions {
            (partition.growth, partition.retention_bytes) = (100.0 * MEGABYTE / 3600.0, Some(limit * MEGABYTE));
        }
        run.advance(minutes)?;
        run = finish(run, Rule::Volume, moves, "Complete")?;
    }
    Ok(run)
}

fn pinned_leaders_stay() -> Result<Run> {
    let mut run = with_leaders([6, 0, 0]);
    for partition in &mut run.cluster.partitions {
        (partition.is_pinned, partition.zone) = (true, Some(1));
    }
    run.advance(HOUR)?;
    finish(run, Rule::Leaders, 0, "Constrained")
}

/// The leaders of broker 0 are in their cooldown, while its other replicas could be copied at once.
fn no_copy_replaces_a_leader_move() -> Result<Run> {
    let mut run = with_leaders([6, 0, 0]);
    run.cluster.now = 6 * HOUR;
    for partition in &mut run.cluster.partitions {
        partition.reassign(vec![0, 2, 1], 6 * HOUR);
    }
    for id in 0..3 {
        run.cluster.add("single", &[id]);
    }
    run.advance(2 * HOUR)?;
    finish(run, Rule::Leaders, 4, "Complete")
}
