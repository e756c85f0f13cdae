// SPDX-License-Identifier: Apache-2.0
//! What the scenarios of Kafka Connect share: the stand-in for the image apache/kafka, a Cluster, and a server for plugins.

use std::fmt::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use odradek_crds::names::CONNECT_LABEL;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::system;
use odradek_e2e::daemon::DaemonCommand;
use odradek_e2e::network::HOST;
use odradek_e2e::wait::until;
use odradek_e2e::{ports, product, tools};
use odradek_harness::jars::connect_classpath;
use odradek_harness::{Process, checkout};
use serde_json::Value;
use tempfile::TempDir;

/// A rollout starts up to three workers in a row. Each takes a minute on a busy machine.
pub(crate) const ROLLOUT_TIMEOUT: Duration = Duration::from_mins(6);

/// Imports the images of the workers, and creates the namespace.
pub(crate) async fn prepare(cluster: &Cluster, namespace: &str) -> Result<()> {
    cluster.import(&product::image_archive("odradek", product::VERSION)?).await?;
    cluster.import(&tools::built("kafka-image")?).await?;
    cluster.apply(&product::namespace_manifest(namespace)).await
}

/// A file of `manifests`, for this namespace.
pub(crate) fn sample(path: &str, namespace: &str) -> Result<String> {
    let sample = std::fs::read_to_string(checkout().join("manifests").join(path))?;
    Ok(sample.replace("\nmetadata:\n", &format!("\nmetadata:\n  namespace: {namespace}\n")))
}

/// Applies the sample of the Cluster `demo`, with TLS, SCRAM and ACLs, and waits until it is ready.
pub(crate) async fn apply_cluster(cluster: &Cluster, namespace: &str, replicas: u32) -> Result<()> {
    let manifest = sample("samples/cluster.yaml", namespace)?;
    cluster.apply(&manifest.replace("replicas: 3", &format!("replicas: {replicas}"))).await?;
    product::wait_for_condition(cluster, namespace, "clusters.odradek.dev", "demo", "Ready", "True").await.map(drop)
}

/// Waits until a resource is ready with its current spec. `plural` is its kind, such as `connects`.
pub(crate) async fn wait_until_ready(cluster: &Cluster, namespace: &str, plural: &str, name: &str) -> Result<Value> {
    let outcome = until(&format!("{plural}/{name} is ready"), ROLLOUT_TIMEOUT, async || {
        let object = product::object(cluster, namespace, &format!("{plural}.odradek.dev"), name).await?;
        let is_ready = product::condition(&object, "Ready").is_some_and(|found| found.0 == "True");
        let status = &object["status"];
        ensure!(is_ready && status["observedGeneration"] == object["metadata"]["generation"], "the status is {status}");
        Ok(object)
    })
    .await;
    match outcome {
        Ok(object) => Ok(object),
        Err(error) => bail!("{error:#}\n{}", describe_workers(cluster, namespace).await?),
    }
}

/// The resources and pods of a namespace, and the ends of the workers' logs.
async fn describe_workers(cluster: &Cluster, namespace: &str) -> Result<String> {
    let mut text = String::new();
    for command in ["get odradek,pods", &format!("logs -l {CONNECT_LABEL} --all-containers --prefix --tail 10")] {
        let output = cluster.kubectl(command.split(' ').chain(["--namespace", namespace])).await;
        writeln!(text, "{}", output.unwrap_or_else(|error| error.to_string()))?;
    }
    Ok(text)
}

/// The pods of a Connect's StatefulSet.
pub(crate) async fn worker_pods(cluster: &Cluster, namespace: &str, connect: &str) -> Result<Vec<Pod>> {
    let selected = ListParams::default().labels(&format!("{CONNECT_LABEL}={connect}"));
    let mut pods = Api::<Pod>::namespaced(cluster.client(), namespace).list(&selected).await?.items;
    pods.retain(|pod| pod.metadata.name.as_ref().is_some_and(|name| !name.contains("-canary")));
    Ok(pods)
}

/// A file of a [`Repository`].
pub(crate) struct Artifact {
    pub(crate) url: String,
    pub(crate) sha256: String,
}

/// An HTTP server on this machine, from which pods download plugins.
pub(crate) struct Repository {
    url: String,
    _server: Process,
    folder: TempDir,
}

impl Repository {
    /// Starts a server without files.
    pub(crate) async fn start() -> Result<Self> {
        let ([port], folder) = (ports::free()?, tempfile::tempdir()?);
        let (address, files) = (format!("{HOST}:{port}"), folder.path().display().to_string());
        let command =
            DaemonCommand::new("httpd", tools::system("busybox")?, ["httpd", "-f", "-p", &address, "-h", &files]);
        let mut server = command.start(folder.path())?;
        until("the server for plugins listens", product::READY_TIMEOUT, async || {
            server.check_running()?;
            Ok(TcpStream::connect(&address)?)
        })
        .await?;
        Ok(Self { url: format!("http://{address}"), _server: server, folder })
    }

    /// Its address, without a slash at the end.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Serves the files of a folder below this name, and returns their address.
    pub(crate) fn add_folder(&self, name: &str, folder: &Path) -> Result<String> {
        std::os::unix::fs::symlink(folder, self.folder.path().join(name))?;
        Ok(format!("{}/{name}", self.url()))
    }

    /// Serves a file.
    pub(crate) async fn add(&self, name: &str, content: &[u8]) -> Result<Artifact> {
        let path = self.folder.path().join(name);
        std::fs::create_dir_all(path.parent().context("a file in a folder")?)?;
        std::fs::write(&path, content)?;
        let sha256 = system("sha256sum", [path]).await?.chars().take_while(char::is_ascii_hexdigit).collect();
        Ok(Artifact { url: format!("{}/{name}", self.url()), sha256 })
    }

    /// Serves the jar of Kafka's `FileStreamSourceConnector` and `FileStreamSinkConnector`.
    pub(crate) async fn file_connectors(&self) -> Result<Artifact> {
        let jar = connect_classpath()?.into_iter().find(|jar| jar.to_string_lossy().contains("/connect-file-"));
        self.add("connect-file.jar", &std::fs::read(jar.context("Kafka Connect has no file connectors")?)?).await
    }
}
