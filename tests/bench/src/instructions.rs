// SPDX-License-Identifier: Apache-2.0
//! Counts the instructions, allocations and system calls of brokers with Valgrind's tool callgrind. Unlike a time, such a count can
//! show a difference of one percent. It leaves out the kernel's instructions. The brokers become so slow that several busy ones keep
//! their sessions only on an idle machine.

use crate::raw::messages::TIMEOUT;
use anyhow::{Context, Result, ensure};
use odradek_harness::{TestFolder, checkout};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// The functions that allocate memory or resize an allocation. Rust code calls jemalloc, and C libraries call glibc.
const ALLOCATORS: [&str; 9] = [
    "_rjem_malloc",
    "_rjem_mallocx",
    "_rjem_calloc",
    "_rjem_realloc",
    "_rjem_rallocx",
    "malloc",
    "calloc",
    "realloc",
    "posix_memalign",
];

/// What processes have executed.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Counts {
    pub(crate) instructions: f64,
    pub(crate) allocations: f64,
    /// Without reads of the clock, which are system calls only under Valgrind.
    pub(crate) system_calls: f64,
}

impl Counts {
    /// Adds up profiles in callgrind's format (<https://valgrind.org/docs/manual/cl-format.html>).
    fn of_profiles(profiles: &str) -> Result<Self> {
        let mut counts = Self::default();
        let (mut function, mut callee, mut lines) = ("", "", profiles.lines());
        while let Some(line) = lines.next() {
            if let Some(name) = line.strip_prefix("fn=") {
                function = name;
            } else if let Some(name) = line.strip_prefix("cfn=") {
                callee = name;
            } else if let Some(call) = line.strip_prefix("calls=") {
                if ALLOCATORS.contains(&callee) {
                    counts.allocations += call.split(' ').next().unwrap_or_default().parse::<f64>()?;
                }
                // The next line repeats the costs of the callee.
                lines.next();
            } else if line.starts_with(|first: char| first.is_ascii_digit()) {
                // The position is followed by the events. Zeros at the end are omitted.
                let event = |index| line.split(' ').nth(index).map_or(Ok(0.0), str::parse::<f64>);
                counts.instructions += event(1)?;
                if !function.contains("clock_gettime") {
                    counts.system_calls += event(2)?;
                }
            }
        }
        Ok(counts)
    }
}

/// Counts for all processes that were started with its [launcher](Self::launcher).
pub(crate) struct InstructionCounter {
    folder: TestFolder,
}

impl InstructionCounter {
    /// While the brokers are counted, their timers run `slowdown` times slower. `plant` is a macro of preload.c that adds a cost to
    /// each request.
    pub(crate) fn new(slowdown: u32, plant: Option<&str>) -> Result<Self> {
        let version = Command::new("valgrind").arg("--version").output();
        version.context("counting instructions needs Valgrind; run `make setup-valgrind`")?;
        let (folder, mut compiler) = (TestFolder::create()?, Command::new("cc"));
        compiler
            .args(["-std=c23", "-O2", "-shared", "-fPIC", &format!("-DSLOWDOWN={slowdown}")])
            .args(plant.map(|name| format!("-D{name}")));
        compiler.arg(checkout().join("tests/bench/src/instructions/preload.c"));
        ensure!(compiler.arg("-o").arg(folder.path().join("preload.so")).status()?.success(), "{compiler:?} failed");
        Ok(Self { folder })
    }

    /// The words before a broker's command line. The broker runs several times faster until [`Self::begin`] is called.
    pub(crate) fn launcher(&self) -> Vec<OsString> {
        let folder = self.folder.path().display();
        // Without fair scheduling, a busy thread can keep the thread that renews the lease from running.
        let script = format!(
            r#"touch "{folder}/$$.pid" && LD_PRELOAD="{folder}/preload.so" exec valgrind --quiet --tool=callgrind --fair-sched=yes \
               --instr-atstart=no --collect-systime=yes --compress-strings=no --compress-pos=no --separate-recs=1 --dump-line=no \
               --vgdb=no --callgrind-out-file="{folder}/%p.out" "$@""#
        );
        ["sh", "-c", &script, "sh"].map(OsString::from).to_vec()
    }

    /// Ends the setup. Valgrind then translates all code again, so the brokers are very slow for some seconds.
    pub(crate) fn begin(&self) -> Result<()> {
        self.take_profiles("discarded").map(drop)
    }

    /// What the processes execute during `work`. Their profiles remain in the files `NAME.PID.profile`.
    pub(crate) fn count(&self, name: &str, work: impl FnOnce() -> Result<()>) -> Result<Counts> {
        self.begin()?;
        work()?;
        let counts = Counts::of_profiles(&self.take_profiles(name)?)?;
        ensure!(counts.allocations > 0.0, "callgrind has counted no allocation; does the broker have symbols?");
        Ok(counts)
    }

    /// Returns the profiles of all processes, which then count from zero again.
    fn take_profiles(&self, name: &str) -> Result<String> {
        let ids = self.process_ids()?;
        for id in &ids {
            kill_process(Pid::from_raw(*id).context("a process has the id 0")?, Signal::USR2)?;
        }
        let take_profile = |id: &i32| {
            let (file, profile) = poll("a profile of callgrind", || {
                let file = self.files()?.into_iter().find(|file| file.starts_with(&format!("{id}.out.")));
                let Some(file) = file.map(|file| self.path(&file)) else { return Ok(None) };
                let profile = std::fs::read_to_string(&file)?;
                Ok(profile.lines().last().is_some_and(|line| line.starts_with("totals:")).then_some((file, profile)))
            })?;
            std::fs::rename(file, self.path(&format!("{name}.{id}.profile")))?;
            Ok(profile)
        };
        ids.iter().map(take_profile).collect()
    }

    /// Waits until all threads of all processes wait for an event. A thread that waits for the disk is not asleep.
    pub(crate) fn wait_until_asleep(&self) -> Result<()> {
        let ids = self.process_ids()?;
        poll("all threads to sleep", || {
            // The threads are checked twice, since one of them can wake another one that was already checked.
            for id in ids.iter().chain(&ids) {
                for thread in std::fs::read_dir(format!("/proc/{id}/task"))? {
                    // The state follows the name, which is in parentheses (proc(5)). The file is missing if the thread has ended.
                    if std::fs::read_to_string(thread?.path().join("stat")).is_ok_and(|stat| !stat.contains(") S ")) {
                        return Ok(None);
                    }
                }
            }
            Ok(Some(()))
        })
    }

    fn process_ids(&self) -> Result<Vec<i32>> {
        Ok(self.files()?.iter().filter_map(|file| file.strip_suffix(".pid")?.parse().ok()).collect())
    }

    fn files(&self) -> Result<Vec<String>> {
        std::fs::read_dir(self.folder.path())?.map(|entry| Ok(entry?.file_name().display().to_string())).collect()
    }

    fn path(&self, file: &str) -> PathBuf {
        self.folder.path().join(file)
    }
}

/// As `eventually`, whose pause would be too long after each of thousands of requests.
fn poll<T>(awaited: &str, mut attempt: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let begun = Instant::now();
    loop {
        if let Some(result) = attempt()? {
            return Ok(result);
        }
        ensure!(begun.elapsed() < TIMEOUT, "waited {TIMEOUT:?} for {awaited}");
        std::thread::sleep(Duration::from_micros(500));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_reads_of_the_clock_add_no_system_calls() {
        let profile = "events: Ir sysCount sysTime\nfn=serve\n0 100\ncfn=_rjem_malloc\ncalls=3 0\n0 60\ncfn=send\ncalls=2 0\n0 20 2\n\n\
                       fn=send\n0 20 2 1\n\nfn=_rjem_malloc\n0 60\n\nfn=clock_gettime@@GLIBC_2.17\n0 5 1\ntotals: 185 3 1\n";
        let counts = Counts::of_profiles(profile).unwrap();
        assert_eq!(counts, Counts { instructions: 185.0, allocations: 3.0, system_calls: 2.0 });
    }
}
