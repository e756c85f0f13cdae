// SPDX-License-Identifier: Apache-2.0
//! Reads a `Cluster` with kubectl, which has the user's kubeconfig, credentials and their plugins.
use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;
use tokio::time::timeout;

use super::resource::Resource;

/// The resource with its group: other projects have `clusters` too.
const RESOURCE: &str = "clusters.odradek.dev";
const TOPICS_AND_USERS: &str = "topics.odradek.dev,users.odradek.dev";
/// How long kubectl waits for a response of the API server.
const REQUEST_LIMIT: &str = "--request-timeout=10s";
/// How long kubectl may take: one request, before it the discovery of the API, and a plugin that renews credentials.
const LIMIT: Duration = Duration::from_secs(30);
/// Maximum size of kubectl's output: a list of 10,000 Topics, each about 3 KiB with its status and indentation.
const OUTPUT_MAX: u64 = 32 * 1024 * 1024;

/// Options that have the same meaning for kubectl.
#[derive(Debug, Default, Args)]
pub(crate) struct KubectlOptions {
    /// Namespace of the Cluster. Defaults to the namespace of the context.
    #[arg(short, long)]
    namespace: Option<String>,
    /// Context of the kubeconfig.
    #[arg(long)]
    context: Option<String>,
    /// Path of the kubeconfig.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

impl KubectlOptions {
    pub(crate) fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }

    /// Whether the user has chosen a kubeconfig or one of its contexts.
    pub(crate) fn names_kubeconfig(&self) -> bool {
        self.context.is_some() || self.kubeconfig.is_some()
    }

    /// Reads a Cluster. An error names it and the next step.
    pub(crate) async fn get(&self, cluster: &str) -> anyhow::Result<Resource> {
        let mut arguments = self.arguments(RESOURCE);
        // A name is never taken for an option.
        arguments.extend(["--".into(), cluster.into()]);
        self.run(cluster, RESOURCE, arguments).await
    }

    /// Reads one list with the Topics and Users in the namespace of this Cluster.
    pub(crate) async fn list_topics_and_users<T: DeserializeOwned>(&self, cluster: &str) -> anyhow::Result<T> {
        let listed = self.run(cluster, TOPICS_AND_USERS, self.arguments(TOPICS_AND_USERS)).await;
        listed.context("cannot list the Topics and Users")
    }

    async fn run<T: DeserializeOwned>(
        &self,
        cluster: &str,
        kinds: &str,
        arguments: Vec<OsString>,
    ) -> anyhow::Result<T> {
        let mut command = Command::new("kubectl");
        command.args(arguments);
        let finished = match timeout(LIMIT, finish(command)).await {
            Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => bail!(
                "cannot read Cluster {cluster} without kubectl, which is not on the PATH; install it: \
                 https://kubernetes.io/docs/tasks/tools/"
            ),
            Ok(finished) => finished.with_context(|| format!("cannot read Cluster {cluster} with kubectl"))?,
            Err(_) => bail!(
                "cannot read Cluster {cluster}: kubectl did not end within {} s; `kubectl get {RESOURCE} {cluster}` \
                 shows what it waits for",
                LIMIT.as_secs()
            ),
        };
        if !finished.status.success() {
            let message = String::from_utf8_lossy(&finished.stderr);
            return Err(anyhow!(explain(cluster, self.namespace.as_deref(), &message).replace(RESOURCE, kinds)));
        }
        serde_json::from_slice(&finished.stdout)
            .with_context(|| format!("cannot read Cluster {cluster}: unexpected output of kubectl"))
    }

    fn arguments(&self, kinds: &str) -> Vec<OsString> {
        let mut arguments: Vec<OsString> = ["get", kinds, "--output=json", REQUEST_LIMIT].map(Into::into).into();
        let mut add = |option: &str, value: OsString| {
            let mut argument = OsString::from(option);
            argument.push(value);
            arguments.push(argument);
        };
        if let Some(namespace) = &self.namespace {
            add("--namespace=", namespace.into());
        }
        if let Some(context) = &self.context {
            add("--context=", context.into());
        }
        if let Some(kubeconfig) = &self.kubeconfig {
            add("--kubeconfig=", kubeconfig.into());
        }
        arguments
    }
}

/// The result of a program.
struct Finished {
    status: ExitStatus,
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

/// Runs a program to its end. Dropping the future kills it.
async fn finish(mut command: Command) -> io::Result<Finished> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    let (stdout, stderr) = tokio::try_join!(read(child.stdout.take()), read(child.stderr.take()))?;
    Ok(Finished { status: child.wait().await?, stdout, stderr })
}

/// Reads at most [`OUTPUT_MAX`]. The program gets an error if it writes more.
async fn read(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(OUTPUT_MAX).read_to_end(&mut bytes).await?;
    }
    Ok(bytes)
}

/// The cause of an error of kubectl, and the next step.
fn explain(cluster: &str, namespace: Option<&str>, stderr: &str) -> String {
    // The lines before are warnings and failed attempts.
    let cause = stderr.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or("kubectl failed");
    if cause.contains("(NotFound)") {
        let namespace =
            namespace.map_or_else(|| "the current namespace".to_owned(), |name| format!("namespace {name}"));
        return format!(
            "Cluster {cluster} does not exist in {namespace}; `kubectl get {RESOURCE} --all-namespaces` lists all Clusters"
        );
    }
    if cause.contains("doesn't have a resource type") {
        return format!(
            "cannot read Cluster {cluster}: Odradek is not installed on this Kubernetes; choose another one with --context"
        );
    }
    format!("cannot read Cluster {cluster}: {cause}; first make `kubectl get {RESOURCE}` work")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_kubectl_name_the_cluster_and_the_next_step() {
        let missing = "Error from server (NotFound): clusters.odradek.dev \"orders\" not found\n";
        assert!(
            explain("orders", None, missing).starts_with("Cluster orders does not exist in the current namespace;")
        );
        assert!(explain("orders", Some("shop"), missing).contains("in namespace shop; `kubectl get"));
        let foreign = "error: the server doesn't have a resource type \"clusters\"";
        assert!(explain("orders", None, foreign).contains("not installed on this Kubernetes; choose another"));
        let refused = "E1221 03:17:00.000000 memcache.go:265] couldn't get current server API group list\n\
                       The connection to the server localhost:8080 was refused\n\n";
        assert_eq!(
            explain("orders", None, refused),
            "cannot read Cluster orders: The connection to the server localhost:8080 was refused; first make \
             `kubectl get clusters.odradek.dev` work"
        );
        assert!(explain("orders", None, "").contains("orders: kubectl failed;"));
    }
}
