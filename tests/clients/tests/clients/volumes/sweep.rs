// SPDX-License-Identifier: Apache-2.0
//! Runs cases side by side, prints their progress, and lists all that have failed.
#![expect(clippy::print_stdout, reason = "a run takes minutes, and its counts are its result")]

use super::case::{Case, Start, Stop};
use super::cluster::free_hosts;
use super::fixture::Fixture;
use super::plan;
use super::trial::{Loss, Trial, Wound};
use anyhow::{Context, Result, anyhow, ensure};
use odradek_harness::{BrokerHost, TIMEOUT};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::{Duration, Instant};

/// The value of an environment variable `ODRADEK_VOLUMES_<name>`, if it is set.
pub(super) fn variable<T: FromStr<Err: std::fmt::Display>>(name: &str) -> Result<Option<T>> {
    let name = format!("ODRADEK_VOLUMES_{name}");
    std::env::var(&name).ok().map(|text| text.parse().map_err(|error| anyhow!("{name}: {error}"))).transpose()
}

/// Runs `test` with a temporary directory, which is kept if the test fails.
pub(super) fn in_directory(test: impl FnOnce(PathBuf) -> Result<()>) -> Result<()> {
    let mut directory = tempfile::Builder::new().prefix("odradek-volumes-").tempdir()?;
    let outcome = test(directory.path().to_owned());
    directory.disable_cleanup(outcome.is_err() || std::env::var_os("ODRADEK_CHECK_KEEP").is_some());
    outcome.with_context(|| format!("the brokers' data and logs are in {}", directory.path().display()))
}

/// The number of brokers, whether they have a bucket, and how they have stopped.
type FixtureKind = (usize, bool, Stop);

/// Fixtures, and the cases that run on copies of them.
pub(super) struct Sweep {
    directory: PathBuf,
    fixtures: BTreeMap<FixtureKind, Fixture>,
    timeout: Duration,
}

#[derive(Default)]
struct Progress {
    waiting: VecDeque<Case>,
    started: usize,
    finished: usize,
    damages: usize,
    losses: BTreeMap<Loss, usize>,
    failures: Vec<String>,
}

impl Sweep {
    /// Builds a fixture of each kind.
    pub(super) fn prepare(directory: PathBuf, needed: &BTreeSet<FixtureKind>) -> Result<Self> {
        let begun = Instant::now();
        let fixtures = std::thread::scope(|scope| {
            let build = |&(brokers, has_bucket, stop): &FixtureKind| {
                let suffix = if has_bucket { "-bucket" } else { "" };
                let directory = directory.join(format!("fixture-{brokers}-{stop:?}{suffix}").to_lowercase());
                let build = move || {
                    Fixture::build(&directory, brokers, has_bucket, stop).context(directory.display().to_string())
                };
                ((brokers, has_bucket, stop), scope.spawn(build))
            };
            let threads: Vec<_> = needed.iter().map(build).collect();
            let built = threads.into_iter().map(|(key, thread)| Ok((key, thread.join().expect("no fixture panics")?)));
            built.collect::<Result<BTreeMap<_, _>>>()
        })?;
        println!("built {} fixtures in {:.0?}", fixtures.len(), begun.elapsed());
        if fixtures.values().any(|fixture| !fixture.has_scrubber) {
            println!("this version of the broker has no scrubber, so no case waits for it");
        }
        Ok(Self { directory, fixtures, timeout: variable("TIMEOUT")?.map_or(TIMEOUT, Duration::from_secs) })
    }

    /// The cases of a whole sweep for one kind of cluster.
    pub(super) fn plan(&self, brokers: usize, has_bucket: bool, seed: u64, filter: &str) -> Result<Vec<Case>> {
        plan::cases(brokers, &Stop::ALL.map(|stop| (stop, &self.fixtures[&(brokers, has_bucket, stop)])), seed, filter)
    }

    /// The cases that damage running brokers or several replicas.
    pub(super) fn plan_attended(&self, brokers: usize, seed: u64, filter: &str) -> Result<Vec<Case>> {
        plan::attended_cases(
            brokers,
            &Stop::ALL.map(|stop| (stop, &self.fixtures[&(brokers, false, stop)])),
            seed,
            filter,
        )
    }

    pub(super) fn run(&self, cases: Vec<Case>) -> Result<()> {
        ensure!(!cases.is_empty(), "no case is selected");
        // A case spends most of its time waiting for elections and other timers.
        let jobs = variable("JOBS")?.unwrap_or(3 * std::thread::available_parallelism()?.get().min(6));
        let (begun, brokers) = (Instant::now(), cases.iter().map(|case| case.brokers).max().unwrap_or(1));
        let hosts = (0..jobs.min(cases.len())).map(|_| free_hosts(brokers)).collect::<Result<Vec<_>>>()?;
        let progress = Mutex::new(Progress { waiting: cases.into(), ..Progress::default() });
        std::thread::scope(|scope| {
            for hosts in &hosts {
                scope.spawn(|| while self.run_next(&progress, hosts).is_some() {});
            }
        });
        let Progress { finished, damages, losses, failures, .. } = progress.into_inner();
        println!("{finished} cases with {damages} damaged files and directories in {:.0?}", begun.elapsed());
        println!("cases with an allowed loss, refusal or exception: {losses:?}");
        ensure!(
            failures.is_empty(),
            "{} of {finished} cases have failed:\n\n{}",
            failures.len(),
            failures.join("\n\n")
        );
        Ok(())
    }

    /// Runs a waiting case. Returns `None` if there is none.
    fn run_next(&self, progress: &Mutex<Progress>, hosts: &[BrokerHost]) -> Option<()> {
        let lock = || progress.lock();
        let (case, number) = {
            let mut progress = lock();
            let case = progress.waiting.pop_front()?;
            progress.started += 1;
            (case, progress.started)
        };
        let (begun, directory) = (Instant::now(), self.directory.join(format!("case-{number}")));
        let (mut wounds, mut left_out) = (Vec::<Wound>::new(), Vec::new());
        let fixture = &self.fixtures[&(case.brokers, case.has_bucket, case.stop)];
        let outcome = Trial::prepare(&case, fixture, &directory, hosts, self.timeout).and_then(|mut trial| {
            let outcome = trial.run();
            (wounds, left_out) = (trial.wounds, trial.left_out);
            ensure!(left_out.is_empty() || case.start == Start::Alone, "the directory has no file for {left_out:?}");
            outcome
        });
        let mut progress = lock();
        progress.finished += 1;
        progress.damages += wounds.len();
        let count = format!("{}/{}", progress.finished, progress.started + progress.waiting.len());
        match outcome {
            Ok(losses) => {
                println!("{count} passed in {:.0?} {losses:?}: {case}", begun.elapsed());
                // A refusal to start has hidden the other damages of the case.
                if losses.contains(&Loss::Refused) && case.damages.len() > 1 {
                    let alone = |damage: &(String, _)| Case { damages: vec![damage.clone()], ..case.clone() };
                    progress.waiting.extend(case.damages.iter().map(alone));
                }
                for loss in losses {
                    *progress.losses.entry(loss).or_default() += 1;
                }
                if std::env::var_os("ODRADEK_CHECK_KEEP").is_none() {
                    // The directory of the whole sweep is removed later in any case.
                    let _ = std::fs::remove_dir_all(&directory);
                }
            }
            Err(error) => {
                let error = format!("{error:#}");
                if wounds.iter().any(|wound| wound.is_mentioned_in(&error)) {
                    wounds.retain(|wound| wound.is_mentioned_in(&error));
                }
                let wounds: Vec<&str> = wounds.iter().map(|wound| wound.description.as_str()).collect();
                let failure = format!(
                    "{error}\n  damage: {}\n  logs: {}\n  repeat: ODRADEK_VOLUMES_CASE='{case}' make check-volumes ARGS=every_file",
                    wounds.join("; "),
                    directory.display()
                );
                println!("{count} FAILED: {failure}");
                progress.failures.push(failure);
            }
        }
        // The run before a victim stops alone changes its files. The fixture still has those that the plan has found.
        if case.start == Start::Alone && !left_out.is_empty() {
            progress.waiting.push_back(Case { start: Start::Together, damages: left_out, ..case });
        }
        Some(())
    }
}
