// SPDX-License-Identifier: Apache-2.0
//! Repeats a load until its cost is stable. A JVM compiles its hot code for minutes, and meanwhile needs several times the
//! processor time that it needs later.

use crate::figures::Spread;
use crate::say;
use anyhow::Result;
use odradek_harness::Flavor;
use std::time::{Duration, Instant};

/// Brokers remove the files of a deleted topic after a second. With the default of a minute, the rounds of a warm-up would
/// fill the page cache.
pub(crate) const BROKER_SETTINGS: &[(&str, &str)] = &[("log.segment.delete.delay.ms", "1000")];
/// After this time the files of the last round are removed, and their removal does not count in a measurement.
pub(crate) const DELETION_DURATION: Duration = Duration::from_secs(3);
/// The cost of a JVM falls in steps, so it can look stable before this time. Measured on two processors.
pub(crate) const MIN_JVM_DURATION: Duration = Duration::from_mins(2);
/// A noisy machine must not keep a warm-up running.
const MAX_DURATION: Duration = Duration::from_mins(6);
/// Three for each of the medians that are compared, and three before them.
const MIN_ROUNDS: usize = 9;
/// A cost is stable if it falls by less than this share. Rounds on an idle machine differ by about as much.
const TOLERANCE: f64 = 0.05;

/// The result of a warm-up.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WarmUp {
    /// The cost of the first round.
    pub(crate) cold: f64,
    pub(crate) seconds: f64,
}

/// The rule, for the settings of a report.
pub(crate) fn description(quick: bool) -> String {
    if quick {
        return "**one round of warm-up only, so Apache Kafka's JVM is still compiling**".to_owned();
    }
    format!(
        "each load is first repeated until its CPU is stable (the median of the last third of the rounds is less than \
         {:.0} % below that of the middle third), for Apache Kafka during at least {} s; {}={}",
        TOLERANCE * 100.0,
        MIN_JVM_DURATION.as_secs(),
        BROKER_SETTINGS[0].0,
        BROKER_SETTINGS[0].1,
    )
}

/// Calls `round` with 0, 1, 2 and so on, until the cost that it returns is stable; only once if `quick`.
pub(crate) fn until_stable(flavor: Flavor, quick: bool, mut round: impl FnMut(usize) -> Result<f64>) -> Result<WarmUp> {
    let min_duration = if flavor == Flavor::ApacheKafka { MIN_JVM_DURATION } else { Duration::ZERO };
    let (begun, mut costs) = (Instant::now(), Vec::new());
    loop {
        costs.push(round(costs.len())?);
        let duration = begun.elapsed();
        let is_warm = duration >= min_duration && is_stable(&costs);
        if quick || is_warm || duration >= MAX_DURATION {
            let verdict = if is_warm { "stable" } else { "NOT stable" };
            say(&format!("warm-up of {flavor:?}: {verdict} after {} s: {costs:.3?}", duration.as_secs()));
            return Ok(WarmUp { cold: costs[0], seconds: duration.as_secs_f64() });
        }
    }
}

fn is_stable(costs: &[f64]) -> bool {
    let median = |costs: &[f64]| Spread::of(costs).map_or(0.0, |spread| spread.median);
    let (end, third) = (costs.len(), costs.len() / 3);
    end >= MIN_ROUNDS
        && median(&costs[end - third..]) >= (1.0 - TOLERANCE) * median(&costs[end - 2 * third..end - third])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cost_is_stable_once_it_has_stopped_falling() {
        assert!(!is_stable(&[1.0; MIN_ROUNDS - 1]));
        assert!(!is_stable(&[90.0, 60.0, 50.0, 40.0, 30.0, 25.0, 20.0, 19.0, 18.0]));
        assert!(is_stable(&[90.0, 60.0, 30.0, 19.0, 18.0, 18.5, 18.0, 9.0, 18.2]), "one outlier changes nothing");
    }

    #[test]
    fn rounds_continue_until_the_cost_is_stable() {
        let mut rounds = 0;
        let cost = |round: usize| {
            rounds += 1;
            Ok(100.0 / (1 + round.min(10)) as f64)
        };
        let warm_up = until_stable(Flavor::Odradek, false, cost).unwrap();
        assert!((warm_up.cold - 100.0).abs() < f64::EPSILON && rounds > 12, "{warm_up:?} after {rounds} rounds");
    }
}
