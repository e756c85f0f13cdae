// SPDX-License-Identifier: Apache-2.0
//! Random histories of two writers of one table, with faults in all that they use. See "Simulation of captures" in
//! `docs/design/testing.md`.
//!
//! `ODRADEK_CAPTURE_SEEDS=from..to` chooses the histories, `ODRADEK_THREADS` is how many run at once, and `ODRADEK_LINES` is
//! how much of the first failing history is printed.
#![expect(clippy::print_stdout, reason = "a long run reports its tally and each failing seed")]

mod checker;
mod events;
mod history;
mod journal;
mod lake;
mod latest;
mod other_program;
mod ports;
mod profile;
mod rows;
mod topic;
mod values;
mod world;

use std::collections::BTreeSet;
use std::ops::Range;

use journal::{Tally, Violation};
use parking_lot::Mutex;
use profile::{Bug, Profile, SEED_CYCLE};

const DEFAULT_SEEDS: Range<u64> = 0..24;
/// A run of this many histories must also contain the rare events.
const MANY_SEEDS: usize = 500;
/// The search for a planted bug ends after this many histories.
const SEEDS_FOR_A_BUG: usize = 500;

const COMMON_EVENTS: &[&str] = &[
    "append",
    "batch with a bad record",
    "claim",
    "claims lost",
    "clock change",
    "compaction",
    "data file deleted",
    "election",
    "expiry by another program",
    "failed lookup",
    "failed read",
    "files merged",
    "files rewritten by another program",
    "kill",
    "late change",
    "late commit took effect",
    "lost response",
    "manifests merged",
    "new partition",
    "outage",
    "pause",
    "pause for days",
    "refused change",
    "repeated change",
    "reported divergence",
    "reported gap",
    "rollback",
    "rows deleted by another program",
    "rows replaced",
    "schema changed",
    "shutdown",
    "table continues with another topic",
    "tag",
    "transaction aborted",
    "transaction committed",
];
const RARE_EVENTS: &[&str] = &[
    "commit overwritten",
    "epoch replaced by a shorter one",
    "epoch reused up to the old end",
    "first and last lost record repeated",
    "first lost record repeated",
    "last lost record repeated",
    "old claim created again",
    "old claim restored",
    "old leader elected",
    "old version created again",
    "records given up",
    "records with rows returned",
    "restart",
    "restart at the position",
    "restore",
    "restored log compacted",
    "resume",
    "resume behind returned records",
    "retention in a restored log",
    "row dropped by retention",
    "row removed after a missed tombstone",
    "row replaced from another partition",
    "snapshot accepted",
    "topic replaced by a copy",
];

fn variable(name: &str) -> Option<usize> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn each_committed_record_is_written_exactly_once() {
    let seeds = std::env::var("ODRADEK_CAPTURE_SEEDS").map_or(DEFAULT_SEEDS, |text| {
        let (from, to) = text.split_once("..").expect("from..to");
        from.parse().expect("a number")..to.parse().expect("a number")
    });
    let (remaining, results) = (Mutex::new(seeds.clone()), Mutex::new((Tally::new(), BTreeSet::new())));
    let run_remaining = || {
        for seed in std::iter::from_fn(|| remaining.lock().next()) {
            let journal = history::run(seed, &Profile::of(seed), false);
            let (tally, failed) = &mut *results.lock();
            journal.tally.iter().for_each(|(event, count)| *tally.entry(event).or_default() += count);
            if let Some((violation, details)) = journal.violation {
                println!("seed {seed}: {violation:?}: {details}");
                failed.insert(seed);
            }
        }
    };
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..variable("ODRADEK_THREADS").unwrap_or(processors) {
            scope.spawn(run_remaining);
        }
    });
    let (tally, failed) = results.into_inner();
    println!("seeds {seeds:?}: {tally:#?}");
    if let Some(&seed) = failed.first() {
        let profile = Profile::of(seed);
        let trace = history::run(seed, &profile, true).trace.unwrap_or_default();
        let last = &trace[trace.len().saturating_sub(variable("ODRADEK_LINES").unwrap_or(60))..];
        panic!("{} histories failed; seed {seed}: {profile:?}\n{}", failed.len(), last.join("\n"));
    }
    let expected = match seeds.clone().count() {
        MANY_SEEDS.. => [COMMON_EVENTS, RARE_EVENTS].concat(),
        _ if seeds == DEFAULT_SEEDS => COMMON_EVENTS.to_vec(),
        _ => Vec::new(),
    };
    let missing = Vec::from_iter(expected.into_iter().filter(|event| !tally.contains_key(event)));
    assert!(missing.is_empty(), "an event that never occurs tests nothing: {missing:?}");
}

#[test]
fn a_seed_determines_its_history() {
    let profile = Profile { duration_ms: 20_000, ..Profile::of(1) };
    assert_eq!(history::run(1, &profile, true), history::run(1, &profile, true));
}

/// Each search begins at a seed that has found its bug, and tries only seeds with the same kind of destination and the same mode.
#[test]
fn each_planted_bug_is_found() {
    use odradek_capture::PlantedBug::{
        AbortedRecordsRead, ClaimNotChecked, ClaimNotCompleted, EachHoleIsCompaction, EpochWithoutHashTrusted,
        EpochsAlwaysTrusted, FailedLookupIsBadRecord, HoleIgnored, LookupForgetsOtherLeaders, MissingLastRecordTrusted,
        NewConnectionNotChecked, NoMarker, OnlyLastEpoch, OnlyLastRecordCompared, ReturnedRecordIsNew,
        ScanIgnoresLogStart, UncertainRecordHasReturned, UncertainRecordIsNew, UnknownIdOutlastsElection,
    };
    use odradek_capture_iceberg::PlantedBug::{
        DeletionAfterTimeout, MergeKeepsDeletedRows, OnlyProperty, OnlySummary, PositionNotCompared,
        SchemaWithoutSnapshot, StaleIndex,
    };
    let bugs = [
        (Bug::Table(PositionNotCompared), Violation::Repeated, 121),
        (Bug::Table(OnlySummary), Violation::Repeated, 1),
        (Bug::Table(OnlyProperty), Violation::Lost, 25),
        (Bug::Table(DeletionAfterTimeout), Violation::MissingFile, 25),
        (Bug::Table(SchemaWithoutSnapshot), Violation::WrongRow, 5815),
        (Bug::Writer(AbortedRecordsRead), Violation::Uncommitted, 6),
        (Bug::Writer(FailedLookupIsBadRecord), Violation::WronglyBad, 102),
        (Bug::Writer(UnknownIdOutlastsElection), Violation::Lost, 249),
        (Bug::Writer(LookupForgetsOtherLeaders), Violation::Behind, 1033),
        (Bug::Writer(ClaimNotChecked), Violation::Repeated, 1302),
        (Bug::Writer(NoMarker), Violation::MissingFile, 390),
        (Bug::Writer(ClaimNotCompleted), Violation::Lost, 30),
        (Bug::Writer(OnlyLastEpoch), Violation::Lost, 894),
        (Bug::Writer(EpochsAlwaysTrusted), Violation::Lost, 454),
        (Bug::Writer(NewConnectionNotChecked), Violation::Lost, 132),
        (Bug::Writer(MissingLastRecordTrusted), Violation::Lost, 366),
        (Bug::Writer(EpochWithoutHashTrusted), Violation::Lost, 226),
        (Bug::Writer(ReturnedRecordIsNew), Violation::Repeated, 144),
        (Bug::Writer(UncertainRecordIsNew), Violation::Repeated, 150),
        (Bug::Writer(UncertainRecordHasReturned), Violation::Lost, 199),
        (Bug::Writer(OnlyLastRecordCompared), Violation::Lost, 193),
        (Bug::Table(StaleIndex), Violation::Repeated, 163),
        (Bug::Table(MergeKeepsDeletedRows), Violation::Repeated, 64),
        (Bug::Writer(HoleIgnored), Violation::Stale, 12641),
        (Bug::Writer(EachHoleIsCompaction), Violation::Lost, 1384),
        (Bug::Writer(ScanIgnoresLogStart), Violation::Lost, 476),
    ];
    for (bug, expected, first_seed) in bugs {
        let violation = |seed, bug| history::run(seed, &Profile { bug, ..Profile::of(seed) }, false).violation;
        let mut seeds = (first_seed..).step_by(SEED_CYCLE as usize).take(SEEDS_FOR_A_BUG);
        let found = seeds.find(|seed| violation(*seed, Some(bug)).is_some_and(|(violation, _)| violation == expected));
        let seed = found.unwrap_or_else(|| panic!("no history finds {bug:?}"));
        println!("seed {seed} finds {bug:?}");
        assert_eq!(violation(seed, None), None, "seed {seed} also fails without {bug:?}");
    }
}
