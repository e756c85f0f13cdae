// SPDX-License-Identifier: Apache-2.0
//! Repeats a load until its cost is stable. A JVM compiles its hot code for minutes, and meanwhile needs several times the
//! processor time that it needs later.

pub(crate) use crate::figures::WarmUp;
use crate::figures::median;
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
const MIN_JVM_DURATION: Duration = Duration::from_mins(2);
/// The same for a further load, which shares most of its code with the first.
const MIN_FURTHER_JVM_DURATION: Duration = Duration::from_mins(1);
/// A round of a load that runs in the background. Processor time is counted in steps of 10 ms.
const BACKGROUND_ROUND: Duration = Duration::from_secs(2);
/// A warm-up ends after this multiple of the minimum of a JVM, since a noisy machine must not keep it running.
const MAX_DURATION_FACTOR: u32 = 3;
/// Three for each of the medians that are compared, and three before them.
const MIN_ROUNDS: usize = 9;
/// A cost is stable if it falls by less than this share. Rounds on an idle machine differ by about as much.
const TOLERANCE: f64 = 0.05;
/// A warm-up does not end with a round that costs more than this multiple of the recent ones. Even a warm JVM has phases of
/// 10 to 25 s at 1.6 to 5 times its usual cost, and all runs of a load can fit into one of them.
const MAX_LAST_ROUND_FACTOR: f64 = 1.25;

/// The rule, for the conditions of a report.
pub(crate) fn rule() -> String {
    format!(
        "warm-up: a load is repeated until the median CPU of the last third of its rounds is less than {:.0} % below that of \
         the middle third; for Apache Kafka at least {} s ({} s for a further load), until this has held for a quarter of \
         that time, and at most {MAX_DURATION_FACTOR} times as long; cold: the first round",
        TOLERANCE * 100.0,
        MIN_JVM_DURATION.as_secs(),
        MIN_FURTHER_JVM_DURATION.as_secs(),
    )
}

/// Calls `round` with 0, 1, 2 and so on, until the cost that it returns is stable; only once if `quick`.
pub(crate) fn until_stable(flavor: Flavor, quick: bool, round: impl FnMut(usize) -> Result<f64>) -> Result<WarmUp> {
    repeat(flavor, quick, MIN_JVM_DURATION, round)
}

/// As [`until_stable`], for brokers that another load has warmed.
pub(crate) fn until_stable_again(
    flavor: Flavor,
    quick: bool,
    round: impl FnMut(usize) -> Result<f64>,
) -> Result<WarmUp> {
    repeat(flavor, quick, MIN_FURTHER_JVM_DURATION, round)
}

/// A round of a constant load that other threads send. Returns the brokers' processor time in percent of a core.
pub(crate) fn background_round(cpu_seconds: impl Fn() -> Result<f64>) -> Result<f64> {
    let before = cpu_seconds()?;
    std::thread::sleep(BACKGROUND_ROUND);
    Ok((cpu_seconds()? - before) * 100.0 / BACKGROUND_ROUND.as_secs_f64())
}

fn repeat(
    flavor: Flavor,
    quick: bool,
    min_jvm_duration: Duration,
    mut round: impl FnMut(usize) -> Result<f64>,
) -> Result<WarmUp> {
    let min_duration = if flavor == Flavor::ApacheKafka { min_jvm_duration } else { Duration::ZERO };
    let (begun, mut rounds) = (Instant::now(), Rounds { min_duration, ..Rounds::default() });
    loop {
        let cost = round(rounds.costs.len())?;
        let duration = begun.elapsed();
        let is_stable = rounds.add(cost, duration);
        if quick || is_stable || duration >= min_jvm_duration * MAX_DURATION_FACTOR {
            let verdict = if is_stable { "stable" } else { "NOT stable" };
            say(&format!("warm-up of {flavor:?}: {verdict} after {} s: {:.3?}", duration.as_secs(), rounds.costs));
            return Ok(WarmUp { cold: rounds.costs[0], seconds: duration.as_secs_f64(), is_stable });
        }
    }
}

/// Decides when a warm-up ends.
#[derive(Default)]
struct Rounds {
    min_duration: Duration,
    costs: Vec<f64>,
    stable_since: Option<Duration>,
}

impl Rounds {
    /// Adds a round that ended `elapsed` after the start. Returns whether the brokers are warm. The cost must stay stable for
    /// some time, since noise makes a slowly falling cost look stable in single rounds.
    fn add(&mut self, cost: f64, elapsed: Duration) -> bool {
        self.costs.push(cost);
        self.stable_since = is_stable(&self.costs).then(|| self.stable_since.unwrap_or(elapsed));
        elapsed >= self.min_duration
            && self.stable_since.is_some_and(|since| elapsed >= since + self.min_duration / 4)
            && median(&self.costs[self.costs.len() * 2 / 3..])
                .is_some_and(|usual| cost <= MAX_LAST_ROUND_FACTOR * usual)
    }
}

fn is_stable(costs: &[f64]) -> bool {
    let (end, third) = (costs.len(), costs.len() / 3);
    let medians = median(&costs[end - third..]).zip(median(&costs[end - 2 * third..end - third]));
    end >= MIN_ROUNDS && medians.is_some_and(|(last, middle)| last >= (1.0 - TOLERANCE) * middle)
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
    fn neither_a_plateau_nor_a_spike_ends_the_warm_up_of_a_jvm() {
        let end = |cost: fn(u64) -> f64| {
            let mut rounds = Rounds { min_duration: MIN_JVM_DURATION, ..Rounds::default() };
            (1..360).find(|second| rounds.add(cost(*second), Duration::from_secs(*second)))
        };
        assert_eq!(end(|_| 100.0), Some(120));
        assert!(end(|second| if second < 75 { 360.0 } else { 104.0 }).is_some_and(|end| end > 170));
        assert_eq!(end(|second| if (120..130).contains(&second) { 375.0 } else { 77.0 }), Some(130));
        assert_eq!(end(|second| 1e3 / second as f64), None);
    }

    #[test]
    fn a_quick_run_has_one_round_and_is_not_stable() {
        let only_first = |round| if round == 0 { Ok(1.0) } else { anyhow::bail!("a second round") };
        assert!(!until_stable(Flavor::ApacheKafka, true, only_first).unwrap().is_stable);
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
