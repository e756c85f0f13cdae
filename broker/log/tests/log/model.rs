// SPDX-License-Identifier: Apache-2.0
//! Random histories of one log, compared with a model that shares no code with it.
//!
//! A history has appends as leader and as follower, transactions, flushes, checkpoints, retention, DeleteRecords, compaction,
//! truncations, restarts and readers. At any file operation, also in recovery, the process may be killed, the power may fail,
//! or the operation may lack space or open files. None of that may count as damage. Other logs compete for a tiny cache
//! of open files. Each history ends with real damage to one file, which must be mended or reported.
//! The histories of [`volume`] have many logs on one small volume.
//!
//! `ODRADEK_LOG_SEEDS=0..100000` chooses the histories, `ODRADEK_THREADS` the number of threads.

/// Ends the history with this violation unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($message)+));
        }
    };
}

mod appends;
mod compare;
mod damage;
mod examples;
mod expected;
mod history;
mod maintenance;
mod open_files;
mod readers;
mod restarts;
mod volume;

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use history::{History, Opener};
use odradek_log::Log;

/// `Err` describes a violation.
type Verdict = Result<(), String>;

/// How often each kind of event has occurred.
type Events = BTreeMap<&'static str, u64>;

/// Events that a few hundred histories must have; otherwise the test shows little.
const EVENTS: [&str; 20] = [
    "active file evicted",
    "idle files closed",
    "lost write found",
    "append failed",
    "batch aborted",
    "crash in a step",
    "crash in recovery",
    "deletion in steps",
    "indexes deleted",
    "log start fell",
    "log start in a batch",
    "marker removed",
    "range damaged",
    "record removed",
    "records lost",
    "recovery lacked a resource",
    "region held",
    "torn write",
    "truncation interrupted",
    "verification outdated",
];

fn seeds(default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("ODRADEK_LOG_SEEDS") else { return default };
    let (first, end) = text.split_once("..").expect("ODRADEK_LOG_SEEDS is a range such as 0..1000");
    first.parse().expect("a number")..end.parse().expect("a number")
}

/// Runs one history. The error has the violation, the steps and the files.
fn run(seed: u64, open: Opener<'_>) -> Result<Events, String> {
    let mut history = History::new(seed, open);
    let verdict = catch_unwind(AssertUnwindSafe(|| history.run())).unwrap_or_else(|_| Err("a panic".to_owned()));
    match verdict {
        Ok(()) => Ok(history.events),
        Err(violation) => Err(format!("seed {seed}: {violation}\n{}", history.describe())),
    }
}

/// Runs the histories on all processors. The error is that of the lowest seed that fails.
fn run_all(seeds: Range<u64>, open: Opener<'_>) -> Result<Events, String> {
    let threads = std::env::var("ODRADEK_THREADS").ok().and_then(|text| text.parse().ok());
    let threads = threads.or_else(|| std::thread::available_parallelism().ok().map(usize::from)).unwrap_or(1);
    let (next, end) = (AtomicU64::new(seeds.start), AtomicU64::new(seeds.end));
    let (events, failures) = (Mutex::new(Events::new()), Mutex::new(BTreeMap::new()));
    let work = || {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for seed in seeds.take_while(|seed| *seed < end.load(Ordering::Relaxed)) {
            match run(seed, open) {
                Ok(occurred) => {
                    let mut events = events.lock().expect("not poisoned");
                    for (event, count) in occurred {
                        *events.entry(event).or_default() += count;
                    }
                }
                Err(failure) => {
                    end.fetch_min(seed, Ordering::Relaxed);
                    failures.lock().expect("not poisoned").insert(seed, failure);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    match failures.into_inner().expect("not poisoned").pop_first() {
        Some((_, failure)) => Err(failure),
        None => Ok(events.into_inner().expect("not poisoned")),
    }
}

#[test]
#[allow(clippy::print_stdout, reason = "the result of a long run")]
fn the_log_matches_the_model_after_any_failure() {
    let seeds = seeds(0..1000);
    let count = seeds.end - seeds.start;
    let open = |disk, cache, options, now_ms| Log::open(disk, cache, options, now_ms, &mut |_| {});
    let events = run_all(seeds, &open).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{count} histories of the log match the model: {events:?}");
    for event in EVENTS {
        assert!(count < 500 || events.contains_key(event), "no history has the event {event:?}");
    }
}

#[test]
#[cfg(feature = "planted-bugs")]
#[allow(clippy::print_stdout, reason = "the result of a long run")]
fn the_model_finds_planted_bugs() {
    use odradek_log::PlantedBug;
    for bug in [
        PlantedBug::FailedRollLeavesSegment,
        PlantedBug::BatchAtLogStartSkipped,
        PlantedBug::MissingAbortedIndexIsEmpty,
        PlantedBug::OldSnapshotTrusted,
        PlantedBug::InnerBatchTakenForLater,
        PlantedBug::OldestEpochMovedBack,
        PlantedBug::AbortedIndexTruncated,
        PlantedBug::SegmentEndsDropped,
        PlantedBug::TruncatedFileReused,
        PlantedBug::ClosedFileNotSynced,
        PlantedBug::ClosedFileNotReadBack,
        PlantedBug::RetiredFileReopened,
        PlantedBug::LostSegmentIsGap,
        PlantedBug::AbortedIndexTrusted,
        PlantedBug::LogStartNotStored,
    ] {
        let open = |disk, cache, options, now_ms| Log::open_with_bug(disk, cache, options, now_ms, bug);
        let Err(failure) = run_all(0..20_000, &open) else { panic!("no history finds {bug:?}") };
        println!("{bug:?}: {}", failure.lines().next().unwrap_or_default());
    }
}
