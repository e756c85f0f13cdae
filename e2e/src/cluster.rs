// SPDX-License-Identifier: Apache-2.0
//! A Kubernetes cluster that runs pods: the cluster of `E2E_KUBECONFIG`, or else one made by kind with
//! `E2E_CLUSTER=kind`, or else three nodes in three zones, made of real components on this machine. Everything that was
//! created is removed at the end, also of an interrupted run. The next start removes what a killed run left.

use std::env;
use std::ffi::OsStr;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Node as NodeObject;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use odradek_harness::Process;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::certificates::START_TIMEOUT;
use crate::command::output;
use crate::control_plane::{ControlPlane, ControlPlaneOptions};
use crate::daemon::DaemonCommand;
use crate::given::GivenCluster;
use crate::host_lock::HostLock;
use crate::kind::KindCluster;
use crate::leftovers::Remover;
use crate::node::Node;
use crate::wait::until;
use crate::workspace::Workspace;
use crate::{artifacts, daemon, kubeconfig, leftovers, network, provisioner, tools};

/// Timeout for kubectl and helm. Commands that wait have their own.
const TOOL_TIMEOUT: Duration = Duration::from_mins(1);

/// The zones of the nodes, in their order.
const ZONES: [&str; 3] = ["a", "b", "c"];

/// What a scenario requires of a cluster. Our own nodes have all of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Only requests to Kubernetes.
    ApiServer,
    /// The nodes `node-1` to `node-3` in three zones on this machine, with their network and processes.
    LocalNodes,
    /// Local nodes whose volumes have the size of their claim, and can grow.
    SizedVolumes,
    /// Local nodes that enforce no NetworkPolicy.
    IgnoredPolicies,
    /// A control plane and container runtimes that this crate has started.
    OwnComponents,
    /// Pods that reach the servers of this machine at [`network::HOST`].
    HostAddress,
}

/// A running cluster.
pub struct Cluster {
    source: Source,
    kubeconfig: PathBuf,
    client: Client,
}

/// How the cluster was created.
enum Source {
    Given(GivenCluster),
    Kind(KindCluster, Workspace),
    Own(Box<OwnCluster>),
}

/// Nodes and a control plane on this machine.
struct OwnCluster {
    // Dropped in this order: daemons before what they would start again, processes before their folders, the lock
    // of the host last.
    provisioner: JoinSet<()>,
    nodes: Mutex<Vec<Node>>,
    dns: Mutex<Option<Process>>,
    _remover: Remover,
    plane: Mutex<ControlPlane>,
    /// The folder with one log per component.
    logs: PathBuf,
    workspace: Workspace,
    _host_lock: HostLock,
}

impl Cluster {
    /// Uses the cluster of `E2E_KUBECONFIG`, or starts one.
    pub async fn start() -> Result<Self> {
        let given = env::var_os("E2E_KUBECONFIG").filter(|given| !given.is_empty());
        let (source, kubeconfig) = if let Some(given) = given {
            let given = GivenCluster::prepare(Path::new(&given)).await?;
            let kubeconfig = given.kubeconfig().to_owned();
            (Source::Given(given), kubeconfig)
        } else if tools::uses_kind()? {
            let host_lock = HostLock::acquire().await?;
            let workspace = Workspace::create("kind")?;
            let cluster = KindCluster::create(workspace.path(), host_lock).await?;
            resolver(workspace.path(), cluster.dns())?;
            let kubeconfig = cluster.kubeconfig().to_owned();
            (Source::Kind(cluster, workspace), kubeconfig)
        } else {
            let own = OwnCluster::start().await?;
            let kubeconfig = own.plane.lock().await.kubeconfig().to_owned();
            (Source::Own(Box::new(own)), kubeconfig)
        };
        let client = kubeconfig::client(&kubeconfig).await?;
        Ok(Self { source, kubeconfig, client })
    }

    /// Why the cluster cannot serve a scenario with this need; `None` if it can.
    pub fn lacks(&self, need: Need) -> Option<&'static str> {
        match (&self.source, need) {
            (Source::Own(_), _) | (_, Need::ApiServer) | (Source::Kind(..), Need::LocalNodes) => None,
            (Source::Given(_), _) => Some("the nodes of E2E_KUBECONFIG are not on this machine"),
            (Source::Kind(..), Need::SizedVolumes) => Some("kind's volumes are folders with the size of the disk"),
            (Source::Kind(..), Need::IgnoredPolicies) => {
                Some("kind enforces NetworkPolicies, and the scenario's policy excludes its own clients")
            }
            (Source::Kind(..), Need::HostAddress) => Some("this machine has no fixed address in kind's network"),
            (Source::Kind(..), Need::OwnComponents) => {
                Some("kind's etcd and containerd are not under the test's control")
            }
        }
    }

    /// Removes the cluster, or everything that tests created in a given cluster. `drop` does the same, except for
    /// a given cluster: the next run cleans that.
    pub async fn remove(self) -> Result<()> {
        match self.source {
            Source::Given(given) => given.clean().await,
            Source::Kind(..) => Ok(()),
            Source::Own(own) => {
                let folder = own.workspace.path().to_owned();
                drop(own);
                let left = leftovers::find(&folder);
                ensure!(left.is_empty(), "parts of the cluster remain:\n{}", left.join("\n"));
                Ok(())
            }
        }
    }

    fn own(&self) -> Option<&OwnCluster> {
        match &self.source {
            Source::Own(own) => Some(own),
            Source::Given(_) | Source::Kind(..) => None,
        }
    }

    pub(crate) fn kind(&self) -> Option<&KindCluster> {
        match &self.source {
            Source::Kind(cluster, _) => Some(cluster),
            Source::Given(_) | Source::Own(_) => None,
        }
    }

    /// A client with every right.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// Imports the images of a docker archive on every node. A given cluster must have them already.
    pub async fn import(&self, archive: &Path) -> Result<()> {
        match &self.source {
            Source::Given(_) => Ok(()),
            Source::Kind(cluster, _) => cluster.import(archive).await,
            Source::Own(own) => {
                try_join_all(own.nodes.lock().await.iter().map(|node| node.import(archive))).await.map(drop)
            }
        }
    }

    /// Pulls an image on every node, as [`Node::pull`] does. Only for our own nodes.
    pub async fn pull(&self, image: &str, hosts: &Path) -> Result<()> {
        let nodes = self.own().context("the nodes are not on this machine")?.nodes.lock().await;
        try_join_all(nodes.iter().map(|node| node.pull(image, hosts))).await.map(drop)
    }

    /// A kubectl command for this cluster.
    pub fn kubectl_command<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Result<Command> {
        let mut command = Command::new(tools::kubectl()?);
        command.env("KUBECONFIG", &self.kubeconfig).args(arguments);
        Ok(command)
    }

    /// Runs a kubectl command and returns its output.
    pub async fn kubectl<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Result<String> {
        output(self.kubectl_command(arguments)?, TOOL_TIMEOUT).await
    }

    /// Applies a manifest.
    pub async fn apply(&self, manifest: &str) -> Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), manifest)?;
        self.kubectl([OsStr::new("apply"), OsStr::new("-f"), file.path().as_os_str()]).await?;
        Ok(())
    }

    /// A helm command for this cluster.
    pub fn helm_command<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Result<Command> {
        let mut command = Command::from(tools::helm(&self.kubeconfig)?);
        command.args(arguments);
        Ok(command)
    }

    /// Runs a helm command and returns its output.
    pub async fn helm<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Result<String> {
        output(self.helm_command(arguments)?, 2 * TOOL_TIMEOUT).await
    }

    /// A command on this machine with the network and DNS of a pod, so that clients need no image. Fails for a
    /// given cluster.
    pub fn client_command(&self, program: impl AsRef<OsStr>) -> Result<Command> {
        self.client_command_on(1, program)
    }

    /// As [`Self::client_command`], in the network of this node, counted from 1.
    pub fn client_command_on(&self, node: u8, program: impl AsRef<OsStr>) -> Result<Command> {
        let (namespace, folder) = match &self.source {
            Source::Given(_) => bail!("this machine cannot reach the pod network of the cluster of E2E_KUBECONFIG"),
            Source::Kind(cluster, workspace) => (cluster.network(node), workspace.path()),
            Source::Own(own) => (network::node_namespace(node), own.workspace.path()),
        };
        let launcher = daemon::launcher(Some(&namespace))?;
        let mut command = Command::new(&launcher[0]);
        command.args(&launcher[1..]).arg(tools::system("unshare")?).args(["--mount", "--", "/bin/sh", "-ec"]);
        // nsswitch.conf of this machine may name another service than DNS.
        command.arg(
            "mount --bind \"$0\" /etc/resolv.conf; \
             if [ -e /etc/nsswitch.conf ]; then mount --bind \"${0%/*}/nsswitch.conf\" /etc/nsswitch.conf; fi; \
             exec \"$@\"",
        );
        command.arg(folder.join(RESOLVER)).arg(program.as_ref());
        Ok(command)
    }

    /// The processes on this machine that run `program` (the last part of its path) in the pod with this uid.
    pub fn processes_in_pod(&self, uid: &str, program: &str) -> Vec<i32> {
        let has_name = |id: &i32| {
            let path = std::fs::read_link(format!("/proc/{id}/exe")).unwrap_or_default();
            path.file_name() == Some(OsStr::new(program))
        };
        // The kubelet writes the uid with underscores if systemd manages the groups.
        let systemd_uid = uid.replace('-', "_");
        let is_in_pod = |id: &i32| {
            let groups = std::fs::read_to_string(format!("/proc/{id}/cgroup")).unwrap_or_default();
            !uid.is_empty() && (groups.contains(uid) || groups.contains(&systemd_uid))
        };
        let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        all.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(has_name).filter(is_in_pod).collect()
    }

    /// Stops a node permanently. Only for nodes on this machine.
    pub async fn lose_node(&self, name: &str) -> Result<()> {
        if let Some(kind) = self.kind() {
            return kind.lose_node(network::node_number(name)?).await;
        }
        let nodes = self.own().context("the nodes are not on this machine")?.nodes.lock().await;
        nodes.iter().filter(|node| node.name() == name).try_for_each(Node::lose_power)
    }

    /// Cuts a node off from the network, or connects it again. Only for nodes on this machine.
    pub async fn set_node_connected(&self, node: u8, connected: bool) -> Result<()> {
        match self.kind() {
            Some(kind) => kind.set_node_connected(node, connected).await,
            None => network::set_node_connected(node, connected).await,
        }
    }

    /// Kills the API server, or starts it again. Only for our own nodes.
    pub async fn set_api_server_running(&self, is_running: bool) -> Result<()> {
        let mut plane = self.own().context("the control plane is not on this machine")?.plane.lock().await;
        plane.stop_api_server();
        if is_running { plane.start_api_server().await } else { Ok(()) }
    }

    /// Deletes the data of etcd and starts a new control plane, which the nodes join. They keep their images and the
    /// folders of their volumes. Only for our own nodes.
    pub async fn lose_control_plane(&self) -> Result<()> {
        let own = self.own().context("the control plane is not on this machine")?;
        let mut plane = own.plane.lock().await;
        plane.start_empty().await?;
        own.start_dns(&plane).await?;
        let mut nodes = own.nodes.lock().await;
        try_join_all(nodes.iter_mut().map(|node| node.join(&plane))).await?;
        provisioner::create_storage_class(&self.client).await?;
        wait_until_ready(&mut nodes, &self.client).await
    }

    /// The folder with the logs of components and pods. Only for our own nodes.
    pub fn folder(&self) -> Option<&Path> {
        self.own().map(|own| own.workspace.path())
    }

    /// The folder with one log per component. Only for our own nodes.
    pub fn component_logs(&self) -> Option<&Path> {
        self.own().map(|own| own.logs.as_path())
    }
}

impl OwnCluster {
    async fn start() -> Result<Self> {
        let host_lock = HostLock::acquire().await?;
        if let Some(folder) = host_lock.folder_of_killed_run() {
            leftovers::remove(folder);
        }
        leftovers::remove(&env::temp_dir().join("odradek-cluster-"));
        leftovers::ensure_no_kubelet()?;
        let workspace = Workspace::create("cluster")?;
        host_lock.record_folder(workspace.path())?;
        // Removes everything if this function returns early or is cancelled.
        let remover = Remover::new(workspace.path());
        let nodes = u8::try_from(ZONES.len())?;
        network::create(nodes).await?;

        let options = ControlPlaneOptions {
            controllers: vec!["*".to_owned()],
            nodes: true,
            address: IpAddr::V4(network::HOST),
            network: None,
        };
        let plane = ControlPlane::start_with(options).await?;
        let mut own = Self {
            provisioner: JoinSet::new(),
            nodes: Mutex::default(),
            dns: Mutex::default(),
            _remover: remover,
            logs: plane.logs().to_owned(),
            plane: Mutex::new(plane),
            workspace,
            _host_lock: host_lock,
        };
        if let Err(error) = own.start_nodes().await {
            let folder = artifacts::save_of_failed_start(own.workspace.path(), &own.logs)?;
            return Err(error.context(format!("starting the nodes; logs: {}", folder.display())));
        }
        Ok(own)
    }

    async fn start_nodes(&mut self) -> Result<()> {
        let plane = self.plane.lock().await;
        let client = plane.client().await?;
        let folder = self.workspace.path();
        resolver(folder, &network::DNS.to_string())?;
        self.start_dns(&plane).await?;
        let starts = (1..).zip(ZONES).map(|(number, zone)| Node::start(&plane, folder, number, zone));
        *self.nodes.get_mut() = try_join_all(starts).await?;
        provisioner::create_storage_class(&client).await?;
        let volumes = folder.join("volumes");
        std::fs::create_dir_all(&volumes)?;
        self.provisioner.spawn(provisioner::run(client.clone(), volumes));
        wait_until_ready(self.nodes.get_mut(), &client).await
    }

    /// Starts the DNS server, or replaces it with one that knows nothing of an earlier control plane.
    async fn start_dns(&self, plane: &ControlPlane) -> Result<()> {
        let mut process = self.dns.lock().await;
        drop(process.take());
        *process = Some(dns(plane, self.workspace.path())?.start(&self.logs)?);
        Ok(())
    }
}

async fn wait_until_ready(nodes: &mut [Node], client: &Client) -> Result<()> {
    let objects: Api<NodeObject> = Api::all(client.clone());
    until("every node is Ready", START_TIMEOUT, async || {
        for node in nodes.iter_mut() {
            node.check_running()?;
        }
        let ready = objects.list(&ListParams::default()).await?.iter().filter(|node| is_ready(node)).count();
        ensure!(ready == nodes.len(), "{ready} of {} nodes are ready", nodes.len());
        Ok(())
    })
    .await
}

const RESOLVER: &str = "resolv.conf";

/// Writes the `resolv.conf` of a pod in the namespace `default`, and a `nsswitch.conf` that uses it.
fn resolver(folder: &Path, dns: &str) -> Result<()> {
    let search = "default.svc.cluster.local svc.cluster.local cluster.local";
    std::fs::write(folder.join(RESOLVER), format!("nameserver {dns}\nsearch {search}\noptions ndots:5\n"))?;
    std::fs::write(folder.join("nsswitch.conf"), "hosts: files dns\n")?;
    Ok(())
}

fn is_ready(node: &NodeObject) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().any(|condition| condition.type_ == "Ready" && condition.status == "True")
        && !node.name_any().is_empty()
}

fn dns(plane: &ControlPlane, folder: &Path) -> Result<DaemonCommand> {
    let config = format!(
        r"cluster.local:53 in-addr.arpa:53 {{
  errors
  bind {address}
  kubernetes cluster.local in-addr.arpa {{
    kubeconfig {kubeconfig}
    pods insecure
  }}
}}
.:53 {{
  bind {address}
  template ANY ANY {{
    rcode NXDOMAIN
  }}
}}
",
        address = network::DNS,
        kubeconfig = plane.kubeconfig().display(),
    );
    let file = folder.join("Corefile");
    std::fs::write(&file, config)?;
    let arguments = ["-conf".to_owned(), file.display().to_string()];
    Ok(DaemonCommand::new("coredns", tools::built("coredns")?, arguments).in_network(&network::switch_namespace()))
}
