// SPDX-License-Identifier: Apache-2.0
//! Detects the memory limit of this process and derives the broker's memory budgets from it.
use std::path::{Path, PathBuf};

use rustix::process::{Resource, getrlimit};

/// Memory budgets in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryPlan {
    /// For requests of clients, from the first received byte until the broker no longer needs their bytes.
    pub requests: usize,
    /// For requests of other brokers.
    pub private_requests: usize,
    /// For records that are read for clients.
    pub reads: usize,
    /// For the partitions of Fetch requests that wait for records or for the disk.
    pub waiting_fetches: usize,
    /// For groups with their offsets, and as much again for transactional ids.
    pub coordinators: usize,
    /// For uploads and remote reads. Only tiered topics use it.
    pub tiering: usize,
    /// For the responses of replica fetchers. It decides whether a leader gets more than one fetcher.
    pub fetchers: usize,
    /// For the summaries of the audit log. Their lines may need as much again while its output is blocked.
    pub audit_summaries: usize,
    /// Maximum number of connections whose clients have not authenticated themselves.
    pub new_connections: usize,
    /// Maximum number of connections of clients, unless `max.connections` is set.
    pub connections: usize,
}

/// Memory of a connection during its TLS handshake: the client's messages have up to 64 KiB (`rustls` refuses longer
/// ones).
const HANDSHAKE_BYTES: u64 = 64 << 10;
/// Memory of an established connection that no budget counts. The estimate for an idle one with TLS: 16 KiB for its task, its
/// first buffer and its entry in the list of clients; 8 KiB for the keys and the state of TLS; 18 KiB for an incomplete TLS
/// record; and 4 KiB for the kernel's socket. That leaves 18 KiB for a client's certificate or a small request.
const CONNECTION_BYTES: u64 = 64 << 10;

impl MemoryPlan {
    /// Gives an eighth of the limit to requests of clients and an eighth to reads. The rest is for the broker itself
    /// (20 MB), one request and one batch of maximum size that exceed the budgets, indexes, producer state, coordinators, and
    /// the page cache, which counts towards the same cgroup limit.
    ///
    /// A request needs its memory only while it is received and appended: 128 MiB are 100 ms at 10 Gbit/s, so more
    /// would not be faster. Requests of other brokers are small, except for batches of the metadata log (16 MiB).
    pub fn from_limit(limit: u64) -> Self {
        const MIN: u64 = 8 << 20;
        const MAX: u64 = 128 << 20;
        let part = (limit / 8).clamp(MIN, MAX) as usize;
        // An eighth too, if all clients send as much as they can in their handshakes.
        let new_connections = (limit / 8 / HANDSHAKE_BYTES).clamp(256, 4096) as usize;
        // Half, if all connections need that much. Few do, and a lower number would turn ordinary clients away.
        let connections = usize::try_from(limit / 2 / CONNECTION_BYTES).unwrap_or(usize::MAX).max(256);
        // A quarter: a broker of three takes over half of another one's journals, and all that is loaded must still fit.
        // At least enough for one group of maximum size.
        let coordinators = usize::try_from(limit / 4).unwrap_or(usize::MAX).max(64 << 20);
        // An eighth without an upper bound, since it has to grow with the number of replicas that the limit allows.
        let waiting_fetches = usize::try_from((limit / 8).max(MIN)).unwrap_or(usize::MAX);
        // Uploads and remote reads share an eighth, and each half has the same bounds as the memory for requests.
        let tiering = (limit / 8).clamp(2 * MIN, 2 * MAX) as usize;
        Self {
            requests: part,
            private_requests: 16 << 20,
            // About 12,000 summaries with 256 MiB, and 200,000 at most.
            audit_summaries: (limit / 64).clamp(4 << 20, 64 << 20) as usize,
            reads: part,
            waiting_fetches,
            coordinators,
            tiering,
            fetchers: usize::try_from(limit / 8).unwrap_or(usize::MAX),
            new_connections,
            connections,
        }
    }

    /// The number of connections that clients may have with this value of `max.connections`. Only the default, which means
    /// no limit in Kafka, is replaced: an administrator may know that the connections need less memory.
    pub(crate) fn max_connections(&self, setting: usize) -> usize {
        if setting < i32::MAX as usize { setting } else { self.connections }
    }
}

/// The memory limit of this process: the lowest of the machine's memory, the limits of its cgroups (v1 or v2), and that
/// of its data (`ulimit -d`).
pub fn limit() -> u64 {
    let machine = machine_memory().unwrap_or(1 << 30);
    let cgroup = cgroup_limit(Path::new("/proc/self/cgroup"), Path::new("/sys/fs/cgroup"));
    cgroup.into_iter().chain(getrlimit(Resource::Data).current).fold(machine, u64::min)
}

fn machine_memory() -> Option<u64> {
    let text = read(Path::new("/proc/meminfo"))?;
    let line = text.lines().find(|line| line.starts_with("MemTotal:"))?;
    let kilobytes: u64 = line.split_ascii_whitespace().nth(1)?.parse().ok()?;
    Some(kilobytes * 1024)
}

/// The lowest limit from the process's cgroup up to the root. Inside a container the path may be the host's and
/// not exist below the mount; then the mount's own files apply.
fn cgroup_limit(membership: &Path, mount: &Path) -> Option<u64> {
    let text = read(membership)?;
    let mut limits = Vec::new();
    for line in text.lines() {
        let mut parts = line.splitn(3, ':');
        let (Some(_), Some(controllers), Some(path)) = (parts.next(), parts.next(), parts.next()) else {
            continue;
        };
        let (root, file) = if controllers.is_empty() {
            (mount.to_path_buf(), "memory.max")
        } else if controllers.split(',').any(|c| c == "memory") {
            (mount.join("memory"), "memory.limit_in_bytes")
        } else {
            continue;
        };
        let mut folder: PathBuf = root.join(path.trim_start_matches('/'));
        loop {
            let number = read(&folder.join(file)).and_then(|text| text.trim().parse::<u64>().ok());
            // v1 writes "no limit" as a number near i64::MAX, v2 as "max".
            limits.extend(number.filter(|n| *n < 1 << 60));
            if folder == root || !folder.pop() {
                break;
            }
        }
    }
    limits.into_iter().min()
}

/// Reads a file in /proc or /sys, if it exists.
pub(crate) fn read(path: &Path) -> Option<String> {
    #[expect(clippy::disallowed_methods, reason = "kernel files are not on the data disk")]
    std::fs::read_to_string(path).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        root
    }

    #[test]
    fn cgroup_v2_uses_the_lowest_limit_up_to_the_root() {
        let root = tree(&[
            ("self", "0::/pod/container\n"),
            ("fs/pod/memory.max", "536870912\n"),
            ("fs/pod/container/memory.max", "max\n"),
        ]);
        assert_eq!(cgroup_limit(&root.path().join("self"), &root.path().join("fs")), Some(512 << 20));
    }

    #[test]
    fn cgroup_v1_falls_back_to_the_mount_for_a_path_of_the_host() {
        let root =
            tree(&[("self", "5:cpu:/x\n4:memory:/kubepods/abc\n"), ("fs/memory/memory.limit_in_bytes", "268435456\n")]);
        assert_eq!(cgroup_limit(&root.path().join("self"), &root.path().join("fs")), Some(256 << 20));
    }

    #[test]
    fn without_a_cgroup_limit_the_machines_memory_is_the_limit() {
        let root = tree(&[("self", "4:memory:/\n"), ("fs/memory/memory.limit_in_bytes", "9223372036854771712\n")]);
        assert_eq!(cgroup_limit(&root.path().join("self"), &root.path().join("fs")), None);
        assert!(limit() > 16 << 20);
    }

    #[test]
    fn connections_follow_from_the_memory_limit_unless_they_are_set() {
        let connections = |mib: u64, setting: i32| MemoryPlan::from_limit(mib << 20).max_connections(setting as usize);
        assert_eq!([1, 512, 1_280, 8_192].map(|mib| connections(mib, i32::MAX)), [256, 4_096, 10_240, 65_536]);
        assert_eq!([1, 50_000].map(|setting| connections(512, setting)), [1, 50_000]);
    }

    #[test]
    fn budgets_have_a_minimum_and_a_maximum() {
        assert_eq!(MemoryPlan::from_limit(1).requests, 8 << 20);
        assert_eq!(MemoryPlan::from_limit(512 << 20).requests, 64 << 20);
        assert_eq!(MemoryPlan::from_limit(1 << 40).reads, 128 << 20);
        assert_eq!([1, 512 << 20, 1 << 40].map(|limit| MemoryPlan::from_limit(limit).tiering >> 20), [16, 64, 256]);
    }
}
