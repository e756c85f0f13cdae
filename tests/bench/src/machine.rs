// SPDX-License-Identifier: Apache-2.0
//! The machine, its programs and its load, on which the figures depend.

use std::ops::Range;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_setaffinity};
use serde::Serialize;

/// The machine in the report.
#[derive(Clone, Debug, Serialize)]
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
    /// The load average of the minute before the measurement.
    pub(crate) load_before: f64,
    /// The limit of open files, which brokers inherit.
    pub(crate) open_files: u64,
}

impl Machine {
    pub(crate) fn describe() -> Result<Self> {
        // All processors, also if this process is pinned to some.
        let cpuinfo = read("/proc/cpuinfo");
        let field = |text: &str, name: &str| {
            let line = text.lines().find(|line| line.starts_with(name))?;
            Some(line.split(':').nth(1)?.trim().to_owned())
        };
        let memory = field(&read("/proc/meminfo"), "MemTotal").unwrap_or_default();
        let kilobytes: f64 = memory.trim_end_matches("kB").trim().parse().unwrap_or(0.0);
        let load = read("/proc/loadavg");
        Ok(Self {
            processors: cpuinfo.lines().filter(|line| line.starts_with("processor")).count(),
            processor: field(&cpuinfo, "model name").unwrap_or_else(|| "unknown processor".to_owned()),
            memory_gigabytes: kilobytes * 1024.0 / 1e9,
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            file_system: file_system(&read("/proc/self/mountinfo"), &std::env::temp_dir()),
            java: java()?,
            kafka: kafka_version()?,
            profile: profile(),
            load_before: load.split(' ').next().and_then(|load| load.parse().ok()).unwrap_or(0.0),
            open_files: raise_open_files(),
        })
    }

    /// Whether other programs make the figures unreliable.
    pub(crate) fn is_busy(&self) -> bool {
        self.load_before > 0.25 * self.processors as f64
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
    let joined = std::thread::scope(|scope| scope.spawn(|| pin_this_thread(processors).and_then(|()| work())).join());
    joined.map_err(|_| anyhow!("the measurement panicked"))?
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

fn java() -> Result<String> {
    let output =
        Command::new("java").arg("-version").output().context("running java (`tools/setup/install clients`)")?;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    Ok(text.lines().find(|line| line.contains(" version ")).unwrap_or("unknown Java").to_owned())
}

/// From the name of the broker's jar.
fn kafka_version() -> Result<String> {
    let jars = odradek_harness::apache_kafka_classpath()?;
    let mut names = jars.iter().filter_map(|jar| jar.file_stem()?.to_str());
    let version = names.find_map(|name| name.strip_prefix("kafka_")?.split('-').nth(1));
    Ok(version.context("no jar of Apache Kafka's broker")?.to_owned())
}

/// The name of the folder of `ODRADEK_BIN`, or of this program. Cargo names it after the profile.
fn profile() -> String {
    let program = std::env::var_os("ODRADEK_BIN").map(Into::into).or_else(|| std::env::current_exe().ok());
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
