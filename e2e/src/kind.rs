// SPDX-License-Identifier: Apache-2.0
//! A cluster made by kind, whose nodes are containers. Needs a container engine that can pull kind's node image.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use tokio::process::Command;

use crate::command::{output, output_blocking};
use crate::host_lock::HostLock;
use crate::tools;

const NAME: &str = "odradek-e2e";
/// Timeout for the creation, which includes pulling the node image.
const CREATE_TIMEOUT: Duration = Duration::from_mins(10);
const TIMEOUT: Duration = Duration::from_mins(2);

/// A running cluster of kind, deleted on drop.
pub struct KindCluster {
    kubeconfig: PathBuf,
    node_process: String,
    dns: String,
    // Released last, since the next run deletes a cluster with this name.
    _host_lock: HostLock,
}

/// Whether kind is installed and a container engine runs.
pub async fn works() -> bool {
    if tools::system("kind").is_err() {
        return false;
    }
    let Ok(docker) = tools::system("docker") else { return false };
    let mut info = Command::new(docker);
    info.arg("info");
    output(info, TIMEOUT).await.is_ok()
}

impl KindCluster {
    /// Creates the cluster with a node in each zone, and first deletes one that a killed run left.
    pub async fn create(folder: &Path, zones: &[&str], host_lock: HostLock) -> Result<Self> {
        delete();
        let labels = zones.iter().map(|zone| json!({"topology.kubernetes.io/zone": zone}));
        let workers = labels.map(|labels| json!({"role": "worker", "labels": labels}));
        let nodes: Vec<_> = std::iter::once(json!({"role": "control-plane"})).chain(workers).collect();
        let config = json!({"kind": "Cluster", "apiVersion": "kind.x-k8s.io/v1alpha4", "nodes": nodes});
        let file = folder.join("kind.yaml");
        std::fs::write(&file, config.to_string())?;
        let kubeconfig = folder.join("kubeconfig");
        let mut create = Command::new(tools::system("kind")?);
        create.args(["create", "cluster", "--name", NAME, "--wait", "5m", "--config"]).arg(&file);
        create.arg("--kubeconfig").arg(&kubeconfig);
        let created = output(create, CREATE_TIMEOUT).await;
        // From here on an early return deletes the cluster, also an incomplete one.
        let mut cluster = Self { kubeconfig, node_process: String::new(), dns: String::new(), _host_lock: host_lock };
        created?;

        let mut inspect = Command::new(tools::system("docker")?);
        inspect.args(["inspect", "--format", "{{.State.Pid}}", &format!("{NAME}-worker")]);
        output(inspect, TIMEOUT).await?.trim().clone_into(&mut cluster.node_process);
        let mut dns = Command::new(tools::kubernetes("kubectl")?);
        dns.env("KUBECONFIG", &cluster.kubeconfig);
        dns.args(["-n", "kube-system", "get", "service", "kube-dns", "-o", "jsonpath={.spec.clusterIP}"]);
        cluster.dns = output(dns, TIMEOUT).await.context("reading the address of the cluster's DNS")?;
        Ok(cluster)
    }

    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// The address of the cluster's DNS server.
    pub fn dns(&self) -> &str {
        &self.dns
    }

    /// The path of a node's network namespace.
    pub fn network(&self) -> PathBuf {
        format!("/proc/{}/ns/net", self.node_process).into()
    }

    /// Imports the images of a docker archive on every node.
    pub async fn import(&self, archive: &Path) -> Result<()> {
        let mut load = Command::new(tools::system("kind")?);
        load.args(["load", "image-archive", "--name", NAME]).arg(archive);
        output(load, TIMEOUT).await?;
        Ok(())
    }
}

impl Drop for KindCluster {
    fn drop(&mut self) {
        delete();
    }
}

fn delete() {
    let delete = || -> Result<String> {
        let mut command = std::process::Command::new(tools::system("kind")?);
        command.args(["delete", "cluster", "--name", NAME]);
        output_blocking(command, TIMEOUT)
    };
    // Deleting a missing cluster succeeds.
    if let Err(error) = delete() {
        tracing::warn!(%error, "deleting the kind cluster failed");
    }
}
