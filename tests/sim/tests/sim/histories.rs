// SPDX-License-Identifier: Apache-2.0
//! Runs the histories of many seeds on all processors, for the tests of all simulations. Variables of the
//! environment: `ODRADEK_LINES` is how much of a failing history is printed, `ODRADEK_BUG` selects planted
//! bugs by a part of their names, and `ODRADEK_THREADS` is how many histories run at once.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use odradek_sim::{Happening, Outcome, Tally};

/// A planted bug must be found with one of these seeds.
const SEEDS_FOR_A_BUG: Range<u64> = 0..10_000;

/// Runs the history of a seed with a profile, and keeps its trace if the last argument says so.
type Run<P> = fn(u64, &P, bool) -> Outcome;

fn variable(name: &str) -> Option<usize> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs the seeds in their order and hands each outcome to `take`, which says whether to go on. `None` stands for an
/// assertion that failed.
fn run_all<P>(
    seeds: Range<u64>,
    profile_of: impl Fn(u64) -> P + Sync,
    run: Run<P>,
    take: impl FnMut(u64, Option<Outcome>) -> bool + Send,
) {
    let threads =
        variable("ODRADEK_THREADS").unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    let (next, end, take) = (AtomicU64::new(seeds.start), AtomicU64::new(seeds.end), Mutex::new(take));
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end.load(Ordering::Relaxed) {
                        return;
                    }
                    let outcome = catch_unwind(AssertUnwindSafe(|| run(seed, &profile_of(seed), false))).ok();
                    if !take.lock().expect("no panic while it is locked")(seed, outcome) {
                        end.store(0, Ordering::Relaxed);
                    }
                }
            });
        }
    });
}

/// Fails if one of the histories breaks a property, or if something of `expected` never happens in them. `seeds` is
/// the variable that chooses other seeds, as `from..to`; `make test` runs the first `default` ones.
pub(crate) fn check_all<P: Debug>(
    (seeds, default): (&str, u64),
    profile_of: impl Fn(u64) -> P + Sync,
    run: Run<P>,
    expected: &[&[Happening]],
) {
    let seeds = std::env::var(seeds).map_or(0..default, |text| {
        let (from, to) = text.split_once("..").expect("from..to");
        from.parse().expect("a number")..to.parse().expect("a number")
    });
    let (mut tally, mut events, mut time_ms) = (Tally::default(), 0, 0);
    let (mut slowest, mut failed) = ((0, 0), BTreeMap::new());
    run_all(seeds.clone(), &profile_of, run, |seed, outcome| {
        let Some(outcome) = outcome else {
            println!("seed {seed}: an assertion failed");
            failed.insert(seed, None);
            return true;
        };
        if let Some(violation) = &outcome.violation {
            println!("seed {seed}: {}", violation.0.lines().next().unwrap_or_default());
            failed.insert(seed, Some(violation.0.clone()));
        }
        events += outcome.events;
        time_ms += outcome.time_ms;
        slowest = slowest.max((outcome.recovery_ms, seed));
        tally += &outcome.tally;
        true
    });
    println!(
        "{events} events in {} simulated seconds; the slowest recovery took {} ms, seed {}\n{}",
        time_ms / 1_000,
        slowest.0,
        slowest.1,
        tally.lines()
    );
    if let Some((seed, violation)) = failed.first_key_value() {
        let profile = profile_of(*seed);
        let trace = violation.as_ref().map(|_| run(*seed, &profile, true).trace).unwrap_or_default();
        let last = &trace[trace.len().saturating_sub(variable("ODRADEK_LINES").unwrap_or(60))..];
        let count = failed.len();
        panic!("{count} histories failed; seed {seed}: {violation:?}\n{profile:?}\n{}", last.join("\n"));
    }
    if seeds.count() as u64 >= default {
        assert_eq!(tally.missing(expected), [], "a fault that never occurs tests nothing");
    }
}

/// Fails unless each planted bug breaks a property in one of the histories, which must be good without it. `profile_of`
/// gives a seed's profile with and without the planted bug.
pub(crate) fn find_planted_bugs<M: Copy + Debug + Sync, P>(
    bugs: impl IntoIterator<Item = M>,
    profile_of: impl Fn(u64, M, bool) -> P + Sync,
    run: Run<P>,
) {
    let selected = std::env::var("ODRADEK_BUG").unwrap_or_default();
    let (mut missed, mut failing) = (Vec::new(), Vec::new());
    for bug in bugs.into_iter().filter(|bug| format!("{bug:?}").contains(&selected)) {
        let mut is_found = false;
        run_all(
            SEEDS_FOR_A_BUG,
            |seed| profile_of(seed, bug, true),
            run,
            |seed, outcome| {
                let violation = match outcome {
                    Some(Outcome { violation: None, .. }) => return true,
                    Some(Outcome { violation: Some(violation), .. }) => violation.0.chars().take(200).collect(),
                    None => "an assertion failed".to_owned(),
                };
                let without = catch_unwind(AssertUnwindSafe(|| run(seed, &profile_of(seed, bug, false), false)));
                if without.is_ok_and(|outcome| outcome.violation.is_none()) {
                    is_found = true;
                } else {
                    failing.push(format!("{bug:?}, seed {seed}"));
                }
                println!("{bug:?}: seed {seed}, found {is_found}: {violation}");
                !is_found
            },
        );
        if !is_found {
            println!("{bug:?}: not found");
            missed.push(bug);
        }
    }
    assert!(failing.is_empty(), "these histories fail without their bug too: {failing:?}");
    assert!(missed.is_empty(), "not found in {SEEDS_FOR_A_BUG:?}: {missed:?}");
}
