// SPDX-License-Identifier: Apache-2.0
//! A cluster made by kind, whose nodes are containers of Docker on this machine. `tools/kind/create` has its
//! configuration, which `make kind` uses too.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::command::{output, output_blocking};
use crate::host_lock::HostLock;
use crate::tools;

const NAME: &str = "odradek-e2e";
/// The containers of the nodes 1 to 3.
const WORKERS: [&str; 3] = ["odradek-e2e-worker", "odradek-e2e-worker2", "odradek-e2e-worker3"];
/// Timeout for the creation, which includes pulling the node image.
const CREATE_TIMEOUT: Duration = Duration::from_mins(15);
const TIMEOUT: Duration = Duration::from_mins(3);

/// A running cluster of kind, deleted on drop.
pub struct KindCluster {
    kubeconfig: PathBuf,
    /// The network namespaces of [`WORKERS`].
    networks: Vec<PathBuf>,
    dns: String,
    // Released last, since the next run deletes a cluster with this name.
    _host_lock: HostLock,
}

impl KindCluster {
    /// Creates the cluster with a node in each zone, and first deletes one that a killed run left.
    pub async fn create(folder: &Path, host_lock: HostLock) -> Result<Self> {
        ensure!(rustix::process::geteuid().is_root(), "only root can enter the network of kind's nodes");
        for tool in ["docker", "kind", "kubectl", "helm"] {
            ensure!(tools::system(tool).is_ok(), "{tool} is not installed; docs/guides/kind.md lists what is needed");
        }
        delete()?;
        // From here on an early return deletes the cluster, also an incomplete one.
        let mut cluster = Self {
            kubeconfig: folder.join("kubeconfig"),
            networks: Vec::new(),
            dns: String::new(),
            _host_lock: host_lock,
        };
        let mut create = Command::new(odradek_harness::checkout().join("tools/kind/create"));
        create.arg(NAME).env("KUBECONFIG", &cluster.kubeconfig);
        output(create, CREATE_TIMEOUT).await?;

        let mut inspect = Command::new("docker");
        inspect.args(["inspect", "--format", "/proc/{{.State.Pid}}/ns/net"]).args(WORKERS);
        cluster.networks = output(inspect, TIMEOUT).await?.lines().map(PathBuf::from).collect();
        let mut dns = Command::new(tools::kubectl()?);
        dns.env("KUBECONFIG", &cluster.kubeconfig);
        dns.args(["-n", "kube-system", "get", "service", "kube-dns", "-o", "jsonpath={.spec.clusterIP}"]);
        cluster.dns = output(dns, TIMEOUT).await.context("reading the address of the cluster's DNS")?;
        cluster.import(&tools::built("pause-image")?).await?;
        Ok(cluster)
    }

    /// The file with the credentials of the admin.
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// The address of the cluster's DNS server.
    pub fn dns(&self) -> &str {
        &self.dns
    }

    /// The path of the network namespace of a node, counted from 1.
    pub fn network(&self, node: u8) -> PathBuf {
        self.networks[usize::from(node) - 1].clone()
    }

    /// Imports the images of a docker archive on every worker.
    pub async fn import(&self, archive: &Path) -> Result<()> {
        let mut load = Command::new("kind");
        load.args(["load", "image-archive", "--name", NAME, "--nodes", &WORKERS.join(",")]).arg(archive);
        output(load, TIMEOUT).await.map(drop)
    }

    /// Stops the daemons of a node. The processes of its pods keep running.
    pub async fn lose_node(&self, node: u8) -> Result<()> {
        run_on(node, "systemctl stop kubelet containerd").await
    }

    /// Drops all packets from and to a node, or ends that. The interface stays up, since it would lose its routes.
    pub async fn set_node_connected(&self, node: u8, connected: bool) -> Result<()> {
        let change = if connected { "--delete" } else { "--insert" };
        for packets in ["PREROUTING -i eth0", "POSTROUTING -o eth0"] {
            run_on(node, &format!("iptables --wait -t mangle {change} {packets} -j DROP")).await?;
        }
        Ok(())
    }

    /// Writes the logs of the nodes and their pods into a folder.
    pub async fn export_logs(&self, folder: &Path) -> Result<()> {
        let mut export = Command::new("kind");
        export.args(["export", "logs", "--name", NAME]).arg(folder);
        output(export, TIMEOUT).await.map(drop)
    }
}

impl Drop for KindCluster {
    fn drop(&mut self) {
        if let Err(error) = delete() {
            tracing::warn!(%error, "deleting the kind cluster failed");
        }
    }
}

async fn run_on(node: u8, line: &str) -> Result<()> {
    let mut command = Command::new("docker");
    command.args(["exec", WORKERS[usize::from(node) - 1]]).args(line.split(' '));
    output(command, TIMEOUT).await.map(drop)
}

/// Deletes the cluster of the scenarios and the demo, if it exists. The caller must hold the [`HostLock`].
pub fn delete() -> Result<()> {
    // Otherwise kind would lock the user's own kubeconfig.
    let folder = tempfile::tempdir()?;
    let mut command = std::process::Command::new("kind");
    command.args(["delete", "cluster", "--name", NAME, "--kubeconfig"]).arg(folder.path().join("kubeconfig"));
    output_blocking(command, TIMEOUT).map(drop)
}
