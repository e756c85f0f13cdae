// SPDX-License-Identifier: Apache-2.0
//! How even the load becomes with each pattern of traffic, and how many moves that takes.

use anyhow::{Result, ensure};
use odradek_plan::placement::Rule;

use super::cluster::DAY;
use super::run::Run;
use super::seeds::{enough_meet_goals, print_spread, run_seeds};
use super::traffic::{Pattern, Traffic};

/// The highest average imbalance with 6 and with 12 brokers.
const GOALS: [(Pattern, [f64; 2]); 6] = [
    (Pattern::Constant, [1.25, 1.25]),
    (Pattern::Steady, [1.25, 1.25]),
    (Pattern::Bursts, [1.25, 1.25]),
    (Pattern::OneHasHalf, [1.25, 1.25]),
    (Pattern::Waves, [1.3, 1.3]),
    (Pattern::Reshuffled, [1.3, 1.5]),
];
/// Minutes between two samples of the imbalance. It is coprime with the periods of rounds and bursts.
const SAMPLE_INTERVAL: u32 = 7;

/// The figures of a run. The imbalances and numbers of moves cover only its second half.
struct Outcome {
    imbalance: f64,
    /// The imbalance with the same traffic if nothing had moved.
    unbalanced: f64,
    leader_moves: usize,
    copies: usize,
    /// Leaders that have returned within three hours.
    returns: usize,
    /// The copied bytes in percent of the bytes of all replicas.
    copied_percent: f64,
}

fn simulate(pattern: Pattern, brokers: usize, partitions: usize, days: u32, seed: u64) -> Result<Outcome> {
    let (mut unmoved, traffic) = Traffic::create(pattern, brokers, 1, partitions, seed);
    let (mut run, half) = (Run::new(unmoved.clone()), days * DAY / 2);
    (run.traffic, run.skips_quiet_rounds) = (Some(traffic), days > 1);
    run.advance(half)?;
    let (mut imbalance, mut unbalanced, samples) = (0.0, 0.0, half / SAMPLE_INTERVAL);
    for _ in 0..samples {
        run.advance(SAMPLE_INTERVAL)?;
        for (still, moved) in unmoved.partitions.iter_mut().zip(&run.cluster.partitions) {
            (still.written, still.read) = (moved.written, moved.read);
        }
        imbalance += run.cluster.imbalance() / f64::from(samples);
        unbalanced += unmoved.imbalance() / f64::from(samples);
    }
    Ok(Outcome {
        imbalance,
        unbalanced,
        leader_moves: run.moves_since(half, Rule::Leaders),
        copies: run.moves_since(half, Rule::Replicas),
        returns: run.oracle.moves.iter().filter(|done| done.is_return).count(),
        copied_percent: 100.0 * run.copied_bytes() / unmoved.used().iter().sum::<f64>(),
    })
}

fn check_goals(outcome: &Outcome, pattern: Pattern, goal: f64) -> Result<()> {
    let Outcome { imbalance, leader_moves, copies, returns, copied_percent, .. } = *outcome;
    ensure!(imbalance <= goal, "the imbalance is {imbalance:.3}");
    ensure!(copied_percent <= 10.0, "{copied_percent:.1} % of the bytes were copied");
    let allowed = match pattern {
        Pattern::Constant => 0,
        Pattern::Steady => 20,
        _ => return Ok(()),
    };
    ensure!(returns == 0, "{returns} leaders have returned within three hours");
    ensure!(
        copies == 0 && leader_moves <= allowed,
        "the second half has {copies} copies and {leader_moves} leader moves"
    );
    Ok(())
}

#[test]
fn steady_traffic_becomes_even_and_then_rests() {
    // With this seed, leader moves suffice. Copies begin only after six hours, and may go on into the second half of a day.
    let outcome = simulate(Pattern::Steady, 6, 120, 1, 10).unwrap();
    assert!(outcome.unbalanced > 1.3, "this seed needs no balancing");
    check_goals(&outcome, Pattern::Steady, 1.25).unwrap();
}

#[test]
#[ignore = "takes minutes; make check-balancing runs it"]
fn balancing_long_patterns_meet_their_goals() {
    let mut missed = Vec::new();
    for (pattern, goals) in GOALS {
        for (brokers, goal) in [6, 12].into_iter().zip(goals) {
            println!("{pattern:?} with {brokers} brokers, goal {goal}");
            let results = run_seeds(100, |seed| simulate(pattern, brokers, 600, 4, seed));
            print_spread("imbalance without balancing", &results, |outcome| outcome.unbalanced);
            print_spread("imbalance", &results, |outcome| outcome.imbalance);
            print_spread("leader moves on days 3 and 4", &results, |outcome| outcome.leader_moves as f64);
            print_spread("percent of the bytes copied", &results, |outcome| outcome.copied_percent);
            if !enough_meet_goals(&results, |outcome| check_goals(outcome, pattern, goal)) {
                missed.push((pattern, brokers));
            }
        }
    }
    assert!(missed.is_empty(), "too few seeds meet the goals of {missed:?}");
}
