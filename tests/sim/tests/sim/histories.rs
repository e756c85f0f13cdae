// SPDX-License-Identifier: Apache-2.0
//! Runs the histories of many seeds on all processors, for the tests of all simulations. Variables of the
//! environment: `ODRADEK_LINES` is how much of a failing history is printed, `ODRADEK_BUG` selects planted
//! bugs by a part of their names, and `ODRADEK_THREADS` is how many histories run at once.
//! If there is only one seed, `ODRADEK_LINES` prints its history even if it passes.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use odradek_sim::{Happening, Outcome, Tally, Violation, ViolationKind};

/// A planted bug must be found with one of these seeds.
const SEEDS_FOR_A_BUG: Range<u64> = 0..10_000;
/// A run with this number of seeds must also reach the rare cases.
const MANY_SEEDS: usize = 1_000;

/// The kinds of violation that count as finding a planted bug.
pub(crate) type Expected = &'static [ViolationKind];

/// Runs the history of a seed with a profile, and keeps its trace if the last argument says so.
type Run<P> = fn(u64, &P, bool) -> Outcome;

fn variable(name: &str) -> Option<usize> {
    std::env::var(name).ok()?.parse().ok()
}

/// The seeds that a variable chooses as `from..to`, or else the first `default` ones.
pub(crate) fn seeds_of(name: &str, default: u64) -> Range<u64> {
    std::env::var(name).map_or(0..default, |text| {
        let (from, to) = text.split_once("..").expect("from..to");
        from.parse().expect("a number")..to.parse().expect("a number")
    })
}

fn summary(violation: &Violation) -> String {
    violation.to_string().lines().next().unwrap_or_default().chars().take(300).collect()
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
/// the variable that chooses other seeds, as `from..to`; `make test` runs the first `default` ones. Returns what
/// happened in the history of each seed.
pub(crate) fn check_all<P: Debug>(
    (seeds, default): (&str, u64),
    profile_of: impl Fn(u64) -> P + Sync,
    run: Run<P>,
    expected: &[&[Happening]],
) -> BTreeMap<u64, Tally> {
    let seeds = seeds_of(seeds, default);
    let (mut tally, mut events, mut time_ms) = (Tally::default(), 0, 0);
    let (mut slowest, mut failed, mut tallies) = ((0, 0), BTreeMap::new(), BTreeMap::new());
    run_all(seeds.clone(), &profile_of, run, |seed, outcome| {
        let Some(outcome) = outcome else {
            println!("seed {seed}: an assertion failed");
            failed.insert(seed, None);
            return true;
        };
        if let Some(violation) = &outcome.violation {
            println!("seed {seed}: {}", summary(violation));
            failed.insert(seed, Some(violation.to_string()));
        }
        events += outcome.events;
        time_ms += outcome.time_ms;
        slowest = slowest.max((outcome.recovery_ms, seed));
        tally += &outcome.tally;
        tallies.insert(seed, outcome.tally);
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
        let trace = violation.as_ref().map_or_default(|_| run(*seed, &profile, true).trace);
        let last = &trace[trace.len().saturating_sub(variable("ODRADEK_LINES").unwrap_or(60))..];
        let count = failed.len();
        panic!("{count} histories failed; seed {seed}: {violation:?}\n{profile:?}\n{}", last.join("\n"));
    }
    if let Some(lines) = variable("ODRADEK_LINES").filter(|_| tallies.len() == 1) {
        let profile = profile_of(seeds.start);
        let trace = run(seeds.start, &profile, true).trace;
        println!("{profile:?}\n{}", trace[trace.len().saturating_sub(lines)..].join("\n"));
    }
    if seeds.count() as u64 >= default {
        assert_eq!(tally.missing(expected), [], "a fault that never occurs tests nothing");
    }
    tallies
}

/// Fails if something of `expected` never happens in a run of at least `min_seeds` histories.
pub(crate) fn check_reached(tallies: &BTreeMap<u64, Tally>, min_seeds: usize, expected: &[&[Happening]]) {
    let is_missing = |happening: &Happening| tallies.values().all(|tally| tally.count(*happening) == 0);
    let missing: Vec<_> = expected.concat().into_iter().filter(is_missing).collect();
    assert!(tallies.len() < min_seeds || missing.is_empty(), "a case that never occurs tests nothing: {missing:?}");
}

/// Fails if a long run lacks one of the rare cases, or uses an exemption too often. Each exemption comes with the check that it
/// replaces, and with its highest share of both in per cent.
pub(crate) fn check_long_run(
    tallies: &BTreeMap<u64, Tally>,
    rare: &[&[Happening]],
    exemptions: &[(Happening, Happening, u64)],
) {
    check_reached(tallies, MANY_SEEDS, rare);
    let count = |happening: Happening| tallies.values().map(|tally| tally.count(happening)).sum::<u64>();
    for &(exemption, check, limit) in exemptions {
        let (excused, all) = (count(exemption), count(exemption) + count(check));
        let share = 100.0 * excused as f64 / all.max(1) as f64;
        println!("{exemption:?}: {excused} of {all}, {share:.1} %; a long run allows {limit} %");
        assert!(tallies.len() < MANY_SEEDS || 100 * excused <= limit * all, "{exemption:?} is too frequent");
    }
}

/// Fails unless each planted bug causes one of its expected violations in a history that passes without the bug. A panic
/// or another violation does not count: the search prints it and continues. `profile_of` gives a seed's profile with and
/// without the bug.
pub(crate) fn find_planted_bugs<B: Copy + Debug + Sync, P>(
    bugs: impl IntoIterator<Item = (B, Expected)>,
    profile_of: impl Fn(u64, B, bool) -> P + Sync,
    run: Run<P>,
) {
    find_planted_bugs_in(&SEEDS_FOR_A_BUG, bugs, profile_of, run);
}

/// As [`find_planted_bugs`], but only with these seeds.
pub(crate) fn find_planted_bugs_in<B: Copy + Debug + Sync, P>(
    seeds: &Range<u64>,
    bugs: impl IntoIterator<Item = (B, Expected)>,
    profile_of: impl Fn(u64, B, bool) -> P + Sync,
    run: Run<P>,
) {
    let selected = std::env::var("ODRADEK_BUG").unwrap_or_default();
    let (mut missed, mut failing) = (Vec::new(), Vec::new());
    for (bug, expected) in bugs.into_iter().filter(|(bug, _)| format!("{bug:?}").contains(&selected)) {
        let mut is_found = false;
        run_all(
            seeds.clone(),
            |seed| profile_of(seed, bug, true),
            run,
            |seed, outcome| {
                match outcome.map(|outcome| outcome.violation) {
                    None => println!("{bug:?}: seed {seed}, does not count: a panic"),
                    Some(None) => {}
                    Some(Some(other)) if !expected.contains(&other.kind) => {
                        println!("{bug:?}: seed {seed}, does not count: {}", summary(&other));
                    }
                    Some(Some(violation)) => {
                        let without =
                            catch_unwind(AssertUnwindSafe(|| run(seed, &profile_of(seed, bug, false), false)));
                        let without =
                            without.map_or(Some("a panic".to_owned()), |run| run.violation.as_ref().map(summary));
                        if let Some(failure) = without {
                            println!(
                                "{bug:?}: seed {seed}, does not count: without the bug it fails too, by {failure}"
                            );
                            failing.push(format!("{bug:?}, seed {seed}"));
                        } else {
                            println!("{bug:?}: seed {seed}, found by {}", summary(&violation));
                            is_found = true;
                        }
                    }
                }
                !is_found
            },
        );
        if !is_found {
            println!("{bug:?}: not found");
            missed.push((bug, expected));
        }
    }
    assert!(failing.is_empty(), "these histories fail without their bug too: {failing:?}");
    assert!(missed.is_empty(), "not found in {seeds:?}: {missed:?}");
}

/// Searches an imaginary simulation in which every history with the bug ends as `run` says.
fn find_imaginary_bug(run: Run<bool>) {
    // The name contains whatever `ODRADEK_BUG` selects.
    let name = std::env::var("ODRADEK_BUG").unwrap_or_default();
    find_planted_bugs([(name.as_str(), &[ViolationKind::JobLost] as Expected)], |_, _, is_planted| is_planted, run);
}

fn ending_with(kind: Option<ViolationKind>) -> Outcome {
    Outcome { violation: kind.map(|kind| Violation { kind, reason: String::new() }), ..Outcome::default() }
}

#[test]
#[should_panic(expected = "not found")]
fn neither_a_panic_nor_another_violation_finds_a_planted_bug() {
    find_imaginary_bug(|seed, is_planted, _| {
        assert!(!*is_planted || seed != 0, "this panic must not count");
        ending_with((*is_planted && seed == 1).then_some(ViolationKind::Livelock))
    });
}

#[test]
fn the_search_for_a_planted_bug_continues_after_another_violation() {
    find_imaginary_bug(|seed, is_planted, _| {
        ending_with(is_planted.then_some(if seed < 5 { ViolationKind::Livelock } else { ViolationKind::JobLost }))
    });
}

#[test]
#[should_panic(expected = "fail without their bug too")]
fn a_history_that_fails_without_the_planted_bug_does_not_find_it() {
    find_imaginary_bug(|seed, _, _| ending_with((seed == 0).then_some(ViolationKind::JobLost)));
}
