// SPDX-License-Identifier: Apache-2.0
//! Three brokers as processes, and how Prometheus finds them.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use odradek_harness::{BrokerHost, BrokerProcesses, ClusterOptions, Flavor, Process, eventually, ports};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::prometheus::{Pod, pod_monitor_job};
use crate::{PATIENCE, sources};

/// What the operator builds for a Cluster, as its own tests expect it.
const CLUSTER_OBJECTS: &str = "operator/plan/tests/fixtures/small.expected.yaml";
/// Namespace and name of that Cluster.
pub(crate) const NAMESPACE: &str = "shop";
pub(crate) const CLUSTER: &str = "small";

/// Settings with the default interval of the measurements in the background.
pub(crate) const SETTINGS: &[(&str, &str)] =
    &[("group.initial.rebalance.delay.ms", "0"), ("offsets.topic.num.partitions", "6")];
/// The same, with a twentieth of that interval.
pub(crate) const FAST_SETTINGS: &[(&str, &str)] = &[SETTINGS[0], SETTINGS[1], ("metrics.refresh.interval.ms", "750")];

/// Size of each of the [`Volumes`].
pub(crate) const VOLUME_BYTES: usize = 256 << 20;

pub(crate) fn start(settings: &'static [(&'static str, &'static str)]) -> Result<BrokerProcesses> {
    BrokerProcesses::start_local(Flavor::Odradek, ClusterOptions { settings, ..ClusterOptions::default() })
}

/// The HTTP addresses of the running brokers.
pub(crate) fn http_addresses(brokers: &BrokerProcesses) -> Result<Vec<SocketAddr>> {
    brokers.running().into_iter().map(|id| Ok(brokers.host(id)?.http)).collect()
}

/// The scrape configuration of our PodMonitor, if the brokers were pods of the operator.
pub(crate) fn job(brokers: &BrokerProcesses) -> Result<Value> {
    let objects = sources::objects(&sources::read(CLUSTER_OBJECTS)?)?;
    let stateful_set = objects.iter().find(|object| object["kind"] == "StatefulSet").context("no StatefulSet")?;
    let template = &stateful_set["spec"]["template"];
    let pod = |(id, address)| Pod { namespace: NAMESPACE, name: format!("{CLUSTER}-{id}-0"), template, address };
    let pods: Vec<Pod> = http_addresses(brokers)?.into_iter().enumerate().map(pod).collect();
    pod_monitor_job("odradek-operator-brokers", &pods)
}

/// A small file system for each broker, so that alerts do not depend on the disk of this machine. They exist in the mount
/// namespace of one process, and outlive the brokers.
pub(crate) struct Volumes {
    _holder: Process,
    holder_id: String,
    folder: TempDir,
}

impl Volumes {
    pub(crate) fn mount() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let script = format!(
            "for id in 0 1 2; do mkdir broker-$id; mount -t tmpfs -o size={VOLUME_BYTES} volume broker-$id; done
             echo $$ >holder.new; mv holder.new holder; exec sleep 3600"
        );
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--mount", "sh", "-ec", &script]).current_dir(folder.path());
        let mut holder = Process::start("unshare", command, &folder.path().join("unshare.log"))?;
        let holder_id = eventually(PATIENCE, || {
            holder.check_running().context("this check needs user namespaces")?;
            Ok(std::fs::read_to_string(folder.path().join("holder"))?.trim().to_owned())
        })?;
        Ok(Self { _holder: holder, holder_id, folder })
    }

    /// The volume of a broker, as other processes reach it.
    pub(crate) fn path(&self, id: i32) -> PathBuf {
        format!("/proc/{}/root{}/broker-{id}", self.holder_id, self.folder.path().display()).into()
    }

    /// Starts three brokers with these volumes as their data folders.
    pub(crate) fn start_brokers(&self, settings: &'static [(&'static str, &'static str)]) -> Result<BrokerProcesses> {
        let launcher = ["nsenter", "--target", &self.holder_id, "--user", "--mount", "--preserve-credentials"];
        let addresses = ports::free::<9>()?.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let hosts = addresses.chunks(3).map(|addresses| BrokerHost {
            client: addresses[0],
            private: addresses[1],
            http: addresses[2],
            authenticated: None,
            launcher: launcher.map(OsString::from).into(),
            environment: Vec::new(),
        });
        let coordination = json!({"local": {"leaseFile": self.folder.path().join("lease")}});
        let options = ClusterOptions { coordination, settings, ..ClusterOptions::default() };
        let mut brokers = BrokerProcesses::configure(Flavor::Odradek, self.folder.path(), hosts.collect(), options)?;
        for id in brokers.ids() {
            brokers.start(id)?;
        }
        brokers.wait_until_ready()?;
        ensure!(self.path(0).read_dir()?.next().is_some(), "broker 0 does not use its volume");
        Ok(brokers)
    }
}

/// Starts a stopped broker, and waits until all replicas are in sync.
pub(crate) fn restart(brokers: &mut BrokerProcesses, id: i32) -> Result<()> {
    brokers.start(id)?;
    brokers.wait_until_ready()?;
    brokers.wait_until_in_sync(PATIENCE).map(drop)
}

/// The logs of all brokers, for an error.
pub(crate) fn logs(brokers: &BrokerProcesses) -> String {
    let logs: Vec<String> = brokers.ids().into_iter().map(|id| format!("broker {id}:\n{}", brokers.log(id))).collect();
    logs.join("\n")
}
