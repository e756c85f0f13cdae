// SPDX-License-Identifier: Apache-2.0
//! Removes everything that nodes leave on the host: processes, mounts, control groups, the network, and files in
//! fixed places. Finds them by the fixed names of a test cluster and by its folder, so this also works after a
//! killed run. Process ids are looked up each time and never stored, since the kernel reuses them.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustix::mount::{UnmountFlags, unmount};
use rustix::process::{Pid, Signal, kill_process};

use crate::{cgroups, network};

/// Timeout for processes to exit after SIGKILL, which takes long only during disk I/O.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Files of the CNI library, one for each network of a pod, loopback included.
const NETWORK_RESULTS: &str = "/var/lib/cni/results";
/// The kubelet's socket for device plugins, which does not depend on `--root-dir`.
pub const DEVICE_PLUGINS: &str = "/var/lib/kubelet/device-plugins/kubelet.sock";
/// Links to the containers' logs, created by the kubelet.
const LOG_LINKS: &str = "/var/log/containers";

/// Removes everything on drop, also after an interruption.
#[derive(Debug)]
pub struct Remover(PathBuf);

impl Remover {
    /// `folder` is the cluster's folder.
    pub fn new(folder: &Path) -> Self {
        Self(folder.to_owned())
    }
}

impl Drop for Remover {
    fn drop(&mut self) {
        remove(&self.0);
    }
}

/// Removes everything. The paths of the cluster's files start with `folder_prefix`.
#[expect(clippy::disallowed_methods, reason = "tear-down runs in drop, which cannot await")]
pub fn remove(folder_prefix: &Path) {
    let deadline = Instant::now() + KILL_TIMEOUT;
    loop {
        let left = processes();
        if left.is_empty() {
            break;
        }
        if Instant::now() > deadline {
            let states: Vec<String> = left.iter().map(|id| state(*id)).collect();
            tracing::warn!(?states, "processes of the test cluster have not exited after SIGKILL");
            break;
        }
        for process in left.into_iter().filter_map(Pid::from_raw) {
            // Fails only if the process has exited.
            let _ = kill_process(process, Signal::KILL);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    remove_files(folder_prefix);
    for mount in mounts_under(folder_prefix) {
        let _ = unmount(&mount, UnmountFlags::DETACH);
    }
    cgroups::remove();
    network::remove();
    let found = find(folder_prefix);
    if !found.is_empty() {
        tracing::warn!(?found, "removing parts of the test cluster failed");
    }
}

/// Describes everything of a test cluster that exists on the host.
pub fn find(folder_prefix: &Path) -> Vec<String> {
    let mut found: Vec<String> = processes().into_iter().map(|id| format!("process {}", state(id))).collect();
    found.extend(mounts_under(folder_prefix).iter().map(|mount| format!("mount {}", mount.display())));
    found.extend(cgroups::groups().iter().map(|group| format!("control group {}", group.display())));
    found.extend(network::namespaces().iter().map(|name| format!("network namespace {name}")));
    found.extend(network::host_interface().map(|name| format!("network interface {name}")));
    found.extend(files(folder_prefix).iter().map(|file| format!("file {}", file.display())));
    found
}

/// Container shims, which are in the network namespace of their node, and pods, which are in its control group.
/// Never this process.
fn processes() -> Vec<i32> {
    let mut found = in_namespaces();
    found.extend(cgroups::processes());
    found.sort_unstable();
    found.dedup();
    let own = i32::try_from(std::process::id()).unwrap_or(0);
    found.retain(|id| *id != own && *id > 1);
    found
}

/// The processes in the network namespaces of the nodes and the switch.
pub fn in_namespaces() -> Vec<i32> {
    // The device number distinguishes a namespace from the plain file that a killed `ip netns add` leaves.
    let identity = |path: &Path| fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()));
    let own = identity(Path::new("/proc/self/ns/net"));
    let ours: Vec<_> = network::namespaces()
        .iter()
        .filter_map(|name| identity(&Path::new("/run/netns").join(name)))
        .filter(|namespace| Some(*namespace) != own)
        .collect();
    if ours.is_empty() {
        return Vec::new();
    }
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|id: &i32| {
            identity(Path::new(&format!("/proc/{id}/ns/net"))).is_some_and(|namespace| ours.contains(&namespace))
        })
        .collect()
}

/// Fails if a kubelet runs on this host, since a test node's kubelet would replace its socket for device plugins.
pub fn ensure_no_kubelet() -> Result<()> {
    ensure!(
        UnixStream::connect(DEVICE_PLUGINS).is_err(),
        "a kubelet runs on this machine and uses {DEVICE_PLUGINS}, as a test node's would: use another cluster with \
         E2E_KUBECONFIG"
    );
    Ok(())
}

/// The id, name and state of a process, from /proc.
fn state(process: i32) -> String {
    let text = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    text.split(' ').take(3).collect::<Vec<_>>().join(" ")
}

fn remove_files(folder_prefix: &Path) {
    for file in files(folder_prefix) {
        let _ = fs::remove_file(file);
    }
}

/// The files of the nodes' programs outside of the cluster's folder.
fn files(folder_prefix: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let prefix = folder_prefix.to_string_lossy();
    for link in entries(Path::new(LOG_LINKS)) {
        if fs::read_link(&link).is_ok_and(|target| target.to_string_lossy().starts_with(prefix.as_ref())) {
            found.push(link);
        }
    }
    let socket = PathBuf::from(DEVICE_PLUGINS);
    if socket.exists() && ensure_no_kubelet().is_ok() {
        found.push(socket);
    }
    // The names of the containers' folders are their ids, which other file names contain.
    let nodes = folders_with(folder_prefix).into_iter().flat_map(|folder| entries(&folder));
    let tasks = nodes.flat_map(|node| entries(&node.join("containerd/state/io.containerd.runtime.v2.task/k8s.io")));
    let tasks: Vec<PathBuf> = tasks.collect();
    let containers: Vec<String> = tasks.iter().filter_map(|task| name(task)).collect();
    for task in &tasks {
        // The sockets of all shims are in one folder, which all containerds share.
        let address = fs::read_to_string(task.join("address")).unwrap_or_default();
        let socket = PathBuf::from(address.trim().trim_start_matches("unix://"));
        if socket.starts_with("/run/containerd/s") && socket.exists() {
            found.push(socket);
        }
    }
    for result in entries(Path::new(NETWORK_RESULTS)) {
        let Some(name) = name(&result) else { continue };
        if name.starts_with(network::POD_NETWORK) || containers.iter().any(|container| name.contains(container)) {
            found.push(result);
        }
    }
    found
}

fn name(path: &Path) -> Option<String> {
    path.file_name()?.to_str().map(str::to_owned)
}

/// The folders whose path starts with `prefix`, which may end in the middle of a name.
fn folders_with(prefix: &Path) -> Vec<PathBuf> {
    let begin = prefix.to_string_lossy();
    let siblings = prefix.parent().map_or_default(entries);
    siblings.into_iter().filter(|path| path.to_string_lossy().starts_with(begin.as_ref())).collect()
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// The mount points whose path starts with `prefix`, the innermost first.
fn mounts_under(prefix: &Path) -> Vec<PathBuf> {
    let table = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let prefix = prefix.to_string_lossy();
    let mut found: Vec<PathBuf> = table
        .lines()
        .filter_map(|line| line.split(' ').nth(4))
        .filter(|point| point.starts_with(prefix.as_ref()))
        .map(PathBuf::from)
        .collect();
    found.reverse();
    found
}
