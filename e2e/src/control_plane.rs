// SPDX-License-Identifier: Apache-2.0
//! A kube-apiserver and its etcd for one test. No pods run, but validation, server-side apply, RBAC and watches
//! are real. It is ready within a few seconds, and ends on drop or with the test process.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use kube::Client;
use kube::api::GetParams;
use odradek_harness::{Process, ports};
use rustix::process::Signal;

use crate::certificates::{Authority, START_TIMEOUT, token_keys};
use crate::daemon::DaemonCommand;
use crate::workspace::Workspace;
use crate::{kubeconfig, rights, tools};

/// The components of a control plane.
#[derive(Debug, Clone)]
pub struct ControlPlaneOptions {
    /// The controllers that kube-controller-manager runs. Without any, the process is not started.
    pub controllers: Vec<String>,
    /// Whether the cluster will have nodes. Then kube-scheduler runs, and pods need a service account.
    pub nodes: bool,
    /// The address that kube-apiserver listens on.
    pub address: IpAddr,
    /// The path of the network namespace of all processes; `None` for that of the test. The test must reach `address`.
    pub network: Option<PathBuf>,
}

impl Default for ControlPlaneOptions {
    fn default() -> Self {
        Self { controllers: Vec::new(), nodes: false, address: IpAddr::V4(Ipv4Addr::LOCALHOST), network: None }
    }
}

impl ControlPlaneOptions {
    /// Runs only the controllers that delete objects after their owner or namespace.
    #[must_use]
    pub fn with_garbage_collection(mut self) -> Self {
        self.controllers = ["garbage-collector-controller", "namespace-controller"].map(str::to_owned).to_vec();
        self
    }
}

/// The address range of Services in a test cluster.
pub const SERVICE_RANGE: &str = "10.43.0.0/16";
/// The address of the Service `kubernetes`: the first of [`SERVICE_RANGE`].
pub const SERVICE_ADDRESS: &str = "10.43.0.1";

/// The running control plane.
pub struct ControlPlane {
    // Dropped in this order: processes before their folder.
    api_server: Option<Process>,
    others: Vec<Process>,
    etcd: Option<Process>,
    options: ControlPlaneOptions,
    etcd_command: DaemonCommand,
    api_server_command: DaemonCommand,
    authority: Authority,
    server: String,
    kubeconfig: PathBuf,
    logs: PathBuf,
    workspace: Workspace,
}

impl ControlPlane {
    /// Starts only kube-apiserver and etcd. A deleted namespace then stays `Terminating`; see
    /// [`ControlPlaneOptions::with_garbage_collection`].
    pub async fn start() -> Result<Self> {
        Self::start_with(ControlPlaneOptions::default()).await
    }

    pub async fn start_with(options: ControlPlaneOptions) -> Result<Self> {
        let workspace = Workspace::create("control-plane")?;
        let logs = workspace.folder("logs")?;
        let [client_port, peer_port, secure_port] = ports::free()?;

        let etcd_url = format!("http://127.0.0.1:{client_port}");
        let etcd_command = etcd_command(&workspace, &options, &etcd_url, peer_port)?;
        let etcd = Some(etcd_command.start(&logs)?);

        let authority = Authority::generate()?;
        let admin = authority.client("e2e-admin", Some("system:masters"))?;
        let server = format!("https://{}:{secure_port}", options.address);
        let kubeconfig =
            workspace.write("kubeconfig", kubeconfig::render(&server, &authority.certificate(), &admin))?;
        let api_server_command = api_server_command(&workspace, &authority, &options, &etcd_url, secure_port)?;

        let mut plane = Self {
            api_server: None,
            others: Vec::new(),
            etcd,
            options,
            etcd_command,
            api_server_command,
            authority,
            server,
            kubeconfig,
            logs,
            workspace,
        };
        plane.start_api_server().await?;
        plane.start_others()?;
        Ok(plane)
    }

    fn start_others(&mut self) -> Result<()> {
        if !self.options.controllers.is_empty() {
            self.start_controller_manager()?;
        }
        if self.options.nodes {
            self.start_scheduler()?;
        }
        Ok(())
    }

    /// A client with all permissions.
    pub async fn client(&self) -> Result<Client> {
        kubeconfig::client(&self.kubeconfig).await
    }

    /// The kubeconfig file of the admin; removed with the control plane.
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// The URL of kube-apiserver.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// The certificate authority of the cluster.
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// The folder with one log per process.
    pub fn logs(&self) -> &Path {
        &self.logs
    }

    /// A kubeconfig file for the user `name` in `group`, to test the permissions of a role.
    pub fn kubeconfig_for(&self, name: &str, group: Option<&str>) -> Result<PathBuf> {
        let identity = self.authority.client(name, group)?;
        let file = format!("{}.kubeconfig", name.replace([':', '/'], "-"));
        self.workspace.write(&file, kubeconfig::render(&self.server, &self.authority.certificate(), &identity))
    }

    /// Kills kube-apiserver, which breaks all connections to it.
    pub fn stop_api_server(&mut self) {
        if let Some(mut daemon) = self.api_server.take() {
            daemon.kill();
        }
    }

    /// Starts kube-apiserver, with the same address and data as before, and waits until it is ready.
    pub async fn start_api_server(&mut self) -> Result<()> {
        if self.api_server.is_some() {
            bail!("kube-apiserver already runs");
        }
        let client = self.client().await?;
        let mut api_server = self.api_server_command.start(&self.logs)?;
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            api_server.check_running()?;
            self.etcd.as_mut().context("etcd does not run")?.check_running()?;
            if is_ready(&client).await {
                break;
            }
            if Instant::now() > deadline {
                bail!("kube-apiserver is not ready after {START_TIMEOUT:?}\n{}", api_server.log_tail());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        self.api_server = Some(api_server);
        Ok(())
    }

    /// Copies the data of etcd, as a backup.
    pub fn snapshot_etcd(&self) -> Result<EtcdSnapshot> {
        let etcd = self.etcd.as_ref().context("etcd does not run")?;
        let copy = self.workspace.folder(&format!("etcd-snapshot-{}", ports::free::<1>()?[0]))?;
        // A copy of the files of a paused process equals the files after a kill, from which etcd can start.
        etcd.signal(Signal::STOP)?;
        let copied = copy_folder(&self.etcd_data(), &copy);
        etcd.signal(Signal::CONT)?;
        copied?;
        Ok(EtcdSnapshot(copy))
    }

    /// Restores etcd from a backup. Both processes restart. All later writes are lost, and resource versions start
    /// again below those that clients have seen.
    pub async fn restore_etcd(&mut self, snapshot: &EtcdSnapshot) -> Result<()> {
        self.replace_etcd_data(Some(snapshot)).await
    }

    /// Deletes the data of etcd, and starts all processes again. Only address and certificates stay.
    pub async fn start_empty(&mut self) -> Result<()> {
        self.others.clear();
        self.replace_etcd_data(None).await?;
        self.start_others()
    }

    async fn replace_etcd_data(&mut self, snapshot: Option<&EtcdSnapshot>) -> Result<()> {
        self.stop_api_server();
        if let Some(mut etcd) = self.etcd.take() {
            etcd.kill();
        }
        let data = self.etcd_data();
        fs::remove_dir_all(&data)?;
        if let Some(snapshot) = snapshot {
            copy_folder(&snapshot.0, &data)?;
        }
        self.etcd = Some(self.etcd_command.start(&self.logs)?);
        self.start_api_server().await
    }

    /// Whether kube-apiserver was started and not stopped.
    pub fn is_api_server_running(&self) -> bool {
        self.api_server.is_some()
    }

    fn etcd_data(&self) -> PathBuf {
        self.workspace.path().join(ETCD_DATA)
    }

    fn start_controller_manager(&mut self) -> Result<()> {
        let folder = self.workspace.path();
        let command = DaemonCommand::new(
            "kube-controller-manager",
            tools::kubernetes("kube-controller-manager")?,
            [
                format!("--kubeconfig={}", self.kubeconfig.display()),
                format!("--controllers={}", self.options.controllers.join(",")),
                format!("--service-account-private-key-file={}", folder.join("token.key").display()),
                format!("--root-ca-file={}", folder.join("ca.crt").display()),
                "--leader-elect=false".to_owned(),
                "--secure-port=0".to_owned(),
                "--kube-api-qps=200".to_owned(),
                "--kube-api-burst=400".to_owned(),
            ],
        );
        self.others.push(command.start(&self.logs)?);
        Ok(())
    }

    fn start_scheduler(&mut self) -> Result<()> {
        let command = DaemonCommand::new(
            "kube-scheduler",
            tools::kubernetes("kube-scheduler")?,
            [
                format!("--kubeconfig={}", self.kubeconfig.display()),
                "--leader-elect=false".to_owned(),
                "--secure-port=0".to_owned(),
                "--kube-api-qps=200".to_owned(),
                "--kube-api-burst=400".to_owned(),
            ],
        );
        self.others.push(command.start(&self.logs)?);
        Ok(())
    }
}

async fn is_ready(client: &Client) -> bool {
    // kube joins the path and the name with a slash: "/readyz".
    let Ok(request) = kube::core::Request::new("").get("readyz", &GetParams::default()) else { return false };
    let response = tokio::time::timeout(Duration::from_secs(5), client.request_text(request)).await;
    matches!(response, Ok(Ok(_)))
}

/// A backup of etcd: a folder with its files.
#[derive(Debug)]
pub struct EtcdSnapshot(PathBuf);

const ETCD_DATA: &str = "etcd";

fn etcd_command(
    workspace: &Workspace,
    options: &ControlPlaneOptions,
    client_url: &str,
    peer_port: u16,
) -> Result<DaemonCommand> {
    let peer_url = format!("http://127.0.0.1:{peer_port}");
    let data = workspace.path().join(ETCD_DATA);
    let command = DaemonCommand::new(
        "etcd",
        tools::system("etcd")?,
        [
            format!("--data-dir={}", data.display()),
            format!("--listen-client-urls={client_url}"),
            format!("--advertise-client-urls={client_url}"),
            format!("--listen-peer-urls={peer_url}"),
            format!("--initial-advertise-peer-urls={peer_url}"),
            format!("--initial-cluster=default={peer_url}"),
            // The data is temporary, so it need not survive a power failure.
            "--unsafe-no-fsync".to_owned(),
            "--logger=zap".to_owned(),
            "--log-level=warn".to_owned(),
        ],
    );
    Ok(in_network_of(options, command))
}

fn in_network_of(options: &ControlPlaneOptions, command: DaemonCommand) -> DaemonCommand {
    match &options.network {
        None => command,
        Some(network) => command.in_network(network),
    }
}

/// Copies a folder recursively. `to` may exist.
fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from).with_context(|| format!("reading {}", from.display()))? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

fn api_server_command(
    workspace: &Workspace,
    authority: &Authority,
    options: &ControlPlaneOptions,
    etcd_url: &str,
    secure_port: u16,
) -> Result<DaemonCommand> {
    let hosts = [
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",
        "localhost",
        "127.0.0.1",
        SERVICE_ADDRESS,
        &options.address.to_string(),
    ]
    .map(str::to_owned);
    let serving = authority.server("kube-apiserver", &hosts)?;
    let kubelet_client = authority.client("kube-apiserver", Some("system:masters"))?;
    let (token_key, token_public) = token_keys()?;
    let file =
        |name: &str, content: &str| -> Result<String> { Ok(workspace.write(name, content)?.display().to_string()) };
    let token_key = file("token.key", &token_key)?;

    let mut arguments = vec![
        format!("--etcd-servers={etcd_url}"),
        format!("--secure-port={secure_port}"),
        format!("--bind-address={}", options.address),
        format!("--advertise-address={}", options.address),
        format!("--tls-cert-file={}", file("serving.crt", &serving.certificate)?),
        format!("--tls-private-key-file={}", file("serving.key", &serving.key)?),
        format!("--client-ca-file={}", file("ca.crt", &authority.certificate())?),
        format!("--kubelet-client-certificate={}", file("kubelet-client.crt", &kubelet_client.certificate)?),
        format!("--kubelet-client-key={}", file("kubelet-client.key", &kubelet_client.key)?),
        "--kubelet-preferred-address-types=InternalIP,Hostname".to_owned(),
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local".to_owned(),
        format!("--service-account-signing-key-file={token_key}"),
        format!("--service-account-key-file={}", file("token.pub", &token_public)?),
        format!("--service-cluster-ip-range={SERVICE_RANGE}"),
        "--authorization-mode=Node,RBAC".to_owned(),
        // As on OpenShift.
        "--enable-admission-plugins=OwnerReferencesPermissionEnforcement".to_owned(),
        "--allow-privileged=true".to_owned(),
        format!("--cert-dir={}", workspace.folder("certificates")?.display()),
        "--profiling=false".to_owned(),
    ];
    if options.nodes {
        let log = workspace.folder("logs")?.join(rights::AUDIT_LOG);
        arguments.push(format!("--audit-policy-file={}", file("audit-policy.yaml", rights::AUDIT_POLICY)?));
        arguments.push(format!("--audit-log-path={}", log.display()));
        // By default the log is rotated at 100 MB, and the rights that earlier scenarios have used would then look unused.
        arguments.push("--audit-log-maxsize=10000".to_owned());
    } else {
        // No controller creates the default service accounts, and no pod needs one.
        arguments.push("--disable-admission-plugins=ServiceAccount".to_owned());
        arguments.push("--endpoint-reconciler-type=none".to_owned());
    }
    let command = DaemonCommand::new("kube-apiserver", tools::kubernetes("kube-apiserver")?, arguments);
    Ok(in_network_of(options, command))
}
