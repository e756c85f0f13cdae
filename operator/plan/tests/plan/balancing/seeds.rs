// SPDX-License-Identifier: Apache-2.0
//! Runs the seeds of the long tests on all cores.

use anyhow::Result;

/// The seeds in `ODRADEK_BALANCE_SEEDS`, or else the first `count`.
fn chosen_seeds(count: u64) -> Vec<u64> {
    let text = std::env::var("ODRADEK_BALANCE_SEEDS").unwrap_or_else(|_| format!("0..{count}"));
    let number = |text: &str| text.trim().parse::<u64>().expect("seeds such as 3,17,20..30");
    let seeds = |part: &str| match part.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(part)..number(part) + 1,
    };
    text.split(',').flat_map(seeds).collect()
}

/// Returns each seed with its result. Panics if a seed fails, since no seed may break a rule.
pub(super) fn run_seeds<T: Send>(count: u64, run: impl Fn(u64) -> Result<T> + Sync) -> Vec<(u64, T)> {
    let (seeds, cores) = (chosen_seeds(count), std::thread::available_parallelism().map_or(1, usize::from));
    assert!(!seeds.is_empty(), "ODRADEK_BALANCE_SEEDS selects no seed");
    let run_one = |seed: &u64| (*seed, run(*seed).unwrap_or_else(|error| panic!("seed {seed}: {error:#}")));
    std::thread::scope(|scope| {
        let parts = seeds.chunks(seeds.len().div_ceil(cores));
        let threads: Vec<_> =
            parts.map(|part| scope.spawn(move || part.iter().map(run_one).collect::<Vec<_>>())).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

/// Whether at least 95 of 100 seeds meet their goals. Prints those that do not.
pub(super) fn enough_meet_goals<T>(results: &[(u64, T)], check: impl Fn(&T) -> Result<()>) -> bool {
    let mut met = results.len();
    for (seed, result) in results {
        if let Err(error) = check(result) {
            println!("  seed {seed}: {error}");
            met -= 1;
        }
    }
    println!("  {met} of {} seeds meet the goals", results.len());
    100 * met >= 95 * results.len()
}

/// Prints the median, the 95th percentile and the maximum of a figure.
pub(super) fn print_spread<T>(name: &str, results: &[(u64, T)], figure: impl Fn(&T) -> f64) {
    let mut values: Vec<f64> = results.iter().map(|(_, result)| figure(result)).collect();
    values.sort_by(f64::total_cmp);
    let [median, high, highest] = [50, 95, 100].map(|percent| values[(values.len() * percent).div_ceil(100) - 1]);
    println!("  {name:<28} median {median:7.2}, 95th percentile {high:7.2}, maximum {highest:7.2}");
}
