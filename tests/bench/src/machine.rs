// SPDX-License-Identifier: Apache-2.0
//! The machine, its programs and its load, on which the figures depend.

use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::thread::ScopedJoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_setaffinity};
use serde::{Deserialize, Serialize};

/// The machine in the report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) processors: usize,
    pub(crate) processor: String,
    pub(crate) memory_gigabytes: f64,
    pub(crate) kernel: String,
    /// The file system of the brokers' data.
    pub(crate) file_system: String,
    pub(crate) java: String,
    /// The version of Apache Kafka.
    pub(crate) kafka: String,
    /// The build profile of Odradek.
    pub(crate) profile: String,
    /// The commit of the checkout, with `-dirty` if files outside of the documentation differ from it.
    pub(crate) commit: String,
    pub(crate) date: String,
    /// The share of all processors that other programs used in the second before the measurement.
    pub(crate) busy_share: f64,
    /// The limit of open files, which brokers inherit.
    pub(crate) open_files: u64,
}

impl Machine {
    /// `java` is the version of Apache Kafka's JDK, and `variable` names the measured program. Takes a second.
    pub(crate) fn describe(java: &str, variable: &str) -> Result<Self> {
        // All processors, also if this process is pinned to some.
        let cpuinfo = read("/proc/cpuinfo");
        let field = |text: &str, name: &str| {
            let line = text.lines().find(|line| line.starts_with(name))?;
            Some(line.split(':').nth(1)?.trim().to_owned())
        };
        let memory = field(&read("/proc/meminfo"), "MemTotal").unwrap_or_default();
        let kilobytes: f64 = memory.trim_end_matches("kB").trim().parse().unwrap_or(0.0);
        Ok(Self {
            processors: cpuinfo.lines().filter(|line| line.starts_with("processor")).count(),
            processor: field(&cpuinfo, "model name").unwrap_or_else(|| "unknown processor".to_owned()),
            memory_gigabytes: kilobytes * 1024.0 / 1e9,
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            file_system: file_system(&read("/proc/self/mountinfo"), &std::env::temp_dir()),
            java: java.to_owned(),
            kafka: kafka_version()?,
            profile: profile(variable),
            commit: commit().unwrap_or_else(|| "unknown".to_owned()),
            date: output_of("date", &["-u", "+%F"]).context("running date")?,
            busy_share: busy_share(),
            open_files: raise_open_files(),
        })
    }

    /// Whether other programs make the figures unreliable.
    pub(crate) fn is_busy(&self) -> bool {
        self.busy_share > 0.25
    }
}

/// Raises the limit of open files to that of a container, or as far as allowed, since ten thousand replicas need
/// more than the usual limit of a shell. Returns the new limit.
fn raise_open_files() -> u64 {
    const WANTED: u64 = 1 << 20;
    let present = getrlimit(Resource::Nofile);
    let limits = |most: u64| Rlimit { current: Some(most), maximum: Some(most) };
    let allowed = present.maximum.unwrap_or(WANTED);
    let raised =
        [WANTED.max(allowed), allowed].into_iter().find(|most| setrlimit(Resource::Nofile, limits(*most)).is_ok());
    raised.or(present.current).unwrap_or(WANTED)
}

/// The processors of a single broker and those of its client; `None` if there is only one.
pub(crate) fn split_processors() -> Option<(Range<usize>, Range<usize>)> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    (processors > 1).then_some((0..processors / 2, processors / 2..processors))
}

/// Processors as taskset names them.
pub(crate) fn processor_list(processors: &Range<usize>) -> String {
    let (first, last) = (processors.start, processors.end - 1);
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

/// Pins the calling thread to some processors. The threads that it starts inherit this.
pub(crate) fn pin_this_thread(processors: &Range<usize>) -> Result<()> {
    ensure!(processors.end <= CpuSet::MAX_CPU, "more processors than a set holds");
    let mut set = CpuSet::new();
    for processor in processors.clone() {
        set.set(processor);
    }
    sched_setaffinity(None, &set)?;
    Ok(())
}

/// Runs `work` on a thread of its own, so that later measurements have all processors.
pub(crate) fn on_processors<T: Send>(processors: &Range<usize>, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    std::thread::scope(|scope| join(scope.spawn(|| pin_this_thread(processors).and_then(|()| work()))))
}

/// Waits for the result of a thread.
pub(crate) fn join<T>(thread: ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a thread of the measurement panicked"))?
}

/// The processor time of the calling thread. Clock ticks would be too coarse for a sum of many short threads.
pub(crate) fn thread_cpu_seconds() -> Result<f64> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").context("reading /proc/thread-self/schedstat")?;
    Ok(text.split(' ').next().unwrap_or_default().parse::<f64>()? / 1e9)
}

/// The content of a file in /proc; empty if it is missing.
fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The type of the file system that holds `folder`.
fn file_system(mountinfo: &str, folder: &Path) -> String {
    // proc(5): the mount point is the fifth field, the type the first after a lone dash.
    let mounts = mountinfo.lines().filter_map(|line| {
        let (before, after) = line.split_once(" - ")?;
        Some((before.split(' ').nth(4)?, after.split(' ').next()?))
    });
    let holding = mounts.filter(|(point, _)| folder.starts_with(point));
    holding.max_by_key(|(point, _)| point.len()).map_or("unknown", |(_, kind)| kind).to_owned()
}

/// The load average would still show the build, or the previous part.
fn busy_share() -> f64 {
    let ticks = || {
        // proc_stat(5): user, nice, system, idle, iowait, irq, softirq, steal.
        let all: Vec<f64> = read("/proc/stat").split_whitespace().skip(1).take(8).flat_map(str::parse).collect();
        (all.iter().sum::<f64>(), all.iter().skip(3).take(2).sum::<f64>())
    };
    let (total_before, idle_before) = ticks();
    std::thread::sleep(Duration::from_secs(1));
    let (total, idle) = ticks();
    1.0 - (idle - idle_before) / (total - total_before).max(1.0)
}

fn output_of(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).current_dir(odradek_harness::checkout()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn commit() -> Option<String> {
    let changes = output_of("git", &["status", "--porcelain", "--", ":!docs", ":!README.md"])?;
    Some(output_of("git", &["rev-parse", "--short", "HEAD"])? + if changes.is_empty() { "" } else { "-dirty" })
}

/// From the name of the broker's jar.
fn kafka_version() -> Result<String> {
    let jars = odradek_harness::apache_kafka_classpath()?;
    let mut names = jars.iter().filter_map(|jar| jar.file_stem()?.to_str());
    let version = names.find_map(|name| name.strip_prefix("kafka_")?.split('-').nth(1));
    Ok(version.context("no jar of Apache Kafka's broker")?.to_owned())
}

/// The name of the folder of the program in an environment variable, or of this program. Cargo names it after the profile.
fn profile(variable: &str) -> String {
    let program = std::env::var_os(variable).map(Into::into).or_else(|| std::env::current_exe().ok());
    let folder = program.as_deref().and_then(|path| Some(path.parent()?.file_name()?.to_string_lossy().into_owned()));
    folder.unwrap_or_else(|| "unknown".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_mount_has_the_file_system() {
        let table = "1 0 8:1 / / rw - ext4 /dev/vda rw\n2 1 0:5 / /tmp rw shared:3 - tmpfs tmpfs rw\n\
                     3 1 0:6 / /tmp/inner rw - xfs /dev/vdb rw\n";
        assert_eq!(file_system(table, Path::new("/tmp")), "tmpfs");
        assert_eq!(file_system(table, Path::new("/var/tmp")), "ext4");
        assert_eq!(file_system("", Path::new("/")), "unknown");
    }
}
