// SPDX-License-Identifier: Apache-2.0
//! The folder of `make release`, named by `ODRADEK_RELEASE`, is published to a registry on this machine and installed from
//! there, as docs/guides/install.md says. Nothing comes from the checkout.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::output;
use odradek_e2e::daemon::DaemonCommand;
use odradek_e2e::product::{self, OPERATOR_NAMESPACE, READY_TIMEOUT, VERSION};
use odradek_e2e::wait::until;
use odradek_e2e::{network, tools};
use odradek_harness::Process;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::process::Command;

const NAMESPACE: &str = "release";
const CHARTS: [&str; 2] = ["odradek-crds", "odradek-operator"];
/// Port of the registry. Its address exists only while the cluster runs.
const REGISTRY_PORT: u16 = 5000;
/// The goal for the time from the first `helm install` to the first acknowledged record, if the nodes have the images.
const FIRST_RECORD_GOAL: Duration = Duration::from_secs(15);
/// Timeout for compressing and pushing an image, which takes seconds on an idle machine.
const PUSH_TIMEOUT: Duration = Duration::from_mins(2);

pub(crate) async fn a_release_is_installed_from_a_registry(cluster: &Cluster) -> Result<()> {
    let release = std::env::var_os("ODRADEK_RELEASE").context("ODRADEK_RELEASE is not set: run make check-release")?;
    let release = PathBuf::from(release);
    let file = |name: &str| release.join(name).display().to_string();
    let folder = tempfile::tempdir()?;
    let address = format!("{}:{REGISTRY_PORT}", network::HOST);
    let _registry = start_registry(folder.path(), &address).await?;
    let path = push_and_pull_images(cluster, &release, folder.path(), &address).await?;
    let charts = format!("oci://{address}{path}/charts");
    for chart in CHARTS {
        cluster.helm(["push", "--plain-http", &file(&format!("{chart}-{VERSION}.tgz")), &charts]).await?;
    }
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;

    let begun = Instant::now();
    for chart in CHARTS {
        let source = format!("{charts}/{chart}");
        let options = ["--version", VERSION, "--namespace", OPERATOR_NAMESPACE, "--create-namespace", "--plain-http"];
        cluster.helm([["install", chart, &source].as_slice(), &options].concat()).await?;
    }
    let installed = begun.elapsed();
    cluster.kubectl(["apply", "--namespace", NAMESPACE, "-f", &file("samples.yaml")]).await?;
    let timeout = format!("--timeout={}s", READY_TIMEOUT.as_secs());
    let ready = ["wait", "--namespace", NAMESPACE, "--for=condition=Ready", &timeout];
    let wait = cluster.kubectl_command([ready.as_slice(), &["odc/demo", "odt/orders", "odu/orders-app"]].concat())?;
    output(wait, READY_TIMEOUT).await?;
    let clients = Clients::of_user(cluster, NAMESPACE, "orders-app").await?;
    let records = ["first".to_owned()];
    clients.produce_with_kcat("orders", &records).await?;
    let acknowledged = begun.elapsed();
    println!("  charts installed after {installed:.1?}, first record acknowledged after {acknowledged:.1?}");
    ensure!(clients.read_all("orders").await? == records, "the record was not read");

    install_without_helm(cluster, &file("install.yaml")).await?;
    ensure!(acknowledged <= FIRST_RECORD_GOAL, "the first record took longer than {FIRST_RECORD_GOAL:?}");
    Ok(())
}

/// Starts Debian's `docker-registry` with its data in the folder, and waits until it listens.
async fn start_registry(folder: &Path, address: &str) -> Result<Process> {
    let storage = json!({"filesystem": {"rootdirectory": folder.join("registry")}});
    let config = folder.join("registry.yaml");
    std::fs::write(&config, json!({"version": "0.1", "storage": storage, "http": {"addr": address}}).to_string())?;
    let program = tools::system("docker-registry")?;
    let mut registry = DaemonCommand::new("registry", program, [Path::new("serve"), &config]).start(folder)?;
    until("the registry listens", READY_TIMEOUT, async || {
        registry.check_running()?;
        Ok(TcpStream::connect(address).await?)
    })
    .await?;
    Ok(registry)
}

/// Pushes the images to the registry at `address`. The nodes pull them by the names that they have in the release, with
/// this registry in place of the host in these names. Returns the path of the release in the registry, such as `/odradek`.
async fn push_and_pull_images(cluster: &Cluster, release: &Path, folder: &Path, address: &str) -> Result<String> {
    let list = std::fs::read_to_string(release.join("images.txt")).context("reading images.txt of the release")?;
    let hosts = folder.join("hosts");
    let mut path = None;
    for line in list.lines() {
        let (archive, image) = line.split_once(' ').with_context(|| format!("images.txt has the line {line:?}"))?;
        let (host, name) = image.split_at(image.find('/').with_context(|| format!("{image} has no registry"))?);
        let mut push = Command::new(tools::system("skopeo")?);
        let format = if archive.ends_with(".index.tar") { "oci-archive" } else { "docker-archive" };
        push.args(["copy", "--all", "--dest-tls-verify=false", &format!("{format}:{archive}")]);
        push.arg(format!("docker://{address}{name}")).current_dir(release);
        output(push, PUSH_TIMEOUT).await?;
        std::fs::create_dir_all(hosts.join(host))?;
        let server = format!("server = \"http://{address}\"\n[host.\"http://{address}\"]\n");
        std::fs::write(hosts.join(host).join("hosts.toml"), server)?;
        cluster.pull(image, &hosts).await?;
        path = name.rsplit_once('/').map(|(path, _)| path.to_owned());
    }
    path.context("images.txt is empty")
}

/// Replaces the operator with that of `install.yaml`, which then has to start the third image, for a console.
async fn install_without_helm(cluster: &Cluster, manifest: &str) -> Result<()> {
    cluster.helm(["uninstall", "odradek-operator", "--namespace", OPERATOR_NAMESPACE, "--wait"]).await?;
    until("the operator has stopped", READY_TIMEOUT, async || {
        let pods = cluster.kubectl(["get", "pods", "--namespace", OPERATOR_NAMESPACE, "--output=name"]).await?;
        ensure!(pods.trim().is_empty(), "left: {pods}");
        Ok(())
    })
    .await?;
    cluster.kubectl(["apply", "--server-side", "-f", manifest]).await?;
    product::edit_cluster(cluster, NAMESPACE, "demo", json!({"console": {}})).await?;
    for condition in ["ConsoleReady", "Ready"] {
        product::wait_for_condition(cluster, NAMESPACE, "clusters.odradek.dev", "demo", condition, "True").await?;
    }
    Ok(())
}
