// SPDX-License-Identifier: Apache-2.0
//! Reads and changes objects on Kubernetes by running kubectl, which already handles the user's kubeconfig, credentials
//! and credential plugins.
mod object;
pub(crate) mod resource;

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

pub(crate) use object::Object;
use object::ObjectKind;
pub(crate) use odradek_crds::Kind;
use resource::{Metadata, Resource};

/// Field manager of all changes. Flux removes the fields of managers whose names begin with `kubectl`.
pub(crate) const FIELD_MANAGER: &str = "odradek";
/// How long kubectl waits for a response of the API server.
const REQUEST_TIMEOUT: &str = "--request-timeout=10s";
/// How long kubectl may take: one request, before it the discovery of the API, and a plugin that renews credentials.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of kubectl's output: a list of 10,000 Topics, each about 3 KiB with its status and indentation.
const MAX_OUTPUT: u64 = 32 * 1024 * 1024;
/// Number of existing objects that an error names, so that it fits into three lines of a terminal.
const MAX_NAMED: usize = 5;

/// Options that have the same meaning for kubectl.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct KubectlOptions {
    /// Namespace of the resource. Defaults to the namespace of the context.
    #[arg(short, long)]
    namespace: Option<String>,
    /// Context of the kubeconfig.
    #[arg(long)]
    context: Option<String>,
    /// Path of the kubeconfig.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

/// The API server does not have the object.
#[derive(Debug, Error)]
#[error("{0}")]
pub(crate) struct NotFound(String);

/// One run of kubectl.
struct Call<'a> {
    /// `get` or `patch`.
    verb: &'static str,
    /// The resources, as kubectl names them.
    resources: &'a str,
    options: &'a [&'a str],
    /// Without it, kubectl lists all objects.
    name: Option<&'a str>,
}

#[derive(Deserialize)]
struct List {
    items: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    metadata: Metadata,
}

impl KubectlOptions {
    pub(crate) fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }

    /// Whether the user has chosen a kubeconfig or one of its contexts.
    pub(crate) fn names_kubeconfig(&self) -> bool {
        self.context.is_some() || self.kubeconfig.is_some()
    }

    /// The same options for another namespace.
    pub(crate) fn in_namespace(&self, namespace: &str) -> Self {
        Self { namespace: Some(namespace.to_owned()), ..self.clone() }
    }

    /// Another command of this program with these options, to show as the next step.
    pub(crate) fn command(&self, subcommand: &'static str, argument: &str) -> odradek_admin::Command {
        odradek_admin::Command::new(subcommand)
            .argument(argument)
            .options("--namespace", &self.namespace)
            .options("--context", &self.context)
            .options("--kubeconfig", self.kubeconfig.as_ref().map(|path| path.display()))
    }

    /// Reads an object. An error names it and the next step, and is [`NotFound`] if the object does not exist.
    pub(crate) async fn get<T: DeserializeOwned>(&self, object: &Object) -> anyhow::Result<T> {
        let (resources, name) = (object.kind.resource(), Some(&*object.name));
        let call = Call { verb: "get", resources, options: &["--show-managed-fields"], name };
        match self.run(&call, &object.to_string()).await {
            Err(error) if error.is::<NotFound>() && object.kind != ObjectKind::Secret => {
                Err(NotFound(format!("{error}; {}", self.existing(object).await)).into())
            }
            output => parse(&output?, &object.to_string()),
        }
    }

    /// Changes an object by a JSON merge patch (RFC 7386), and returns the result. With `dry_run` the API server checks
    /// the change and the user's permissions, and stores nothing.
    pub(crate) async fn patch(&self, object: &Object, patch: &Value, dry_run: bool) -> anyhow::Result<Resource> {
        let (manager, patch) = (format!("--field-manager={FIELD_MANAGER}"), format!("--patch={patch}"));
        let options = &["--type=merge", &manager, &patch, if dry_run { "--dry-run=server" } else { "--dry-run=none" }];
        let call = Call { verb: "patch", resources: object.kind.resource(), options, name: Some(&object.name) };
        parse(&self.run(&call, &object.to_string()).await?, &object.to_string())
    }

    /// Reads one list with the resources of these kinds in the namespace.
    pub(crate) async fn list<T: DeserializeOwned>(&self, kinds: &[Kind]) -> anyhow::Result<T> {
        let subject = format!("the {}s", kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>().join("s and "));
        let resources = &kinds.iter().map(|kind| kind.resource()).collect::<Vec<_>>().join(",");
        parse(&self.run(&Call { verb: "get", resources, options: &[], name: None }, &subject).await?, &subject)
    }

    /// Returns the output of any command of kubectl that only reads. An error contains just kubectl's own message.
    pub(crate) async fn output(&self, arguments: &[&str]) -> anyhow::Result<Vec<u8>> {
        let mut command = Command::new("kubectl");
        command.args(arguments).arg(REQUEST_TIMEOUT).args(self.shared_arguments());
        let finished = timeout(TIMEOUT, finish(command)).await;
        let finished = finished.map_err(|_| anyhow!("kubectl did not end within {} s", TIMEOUT.as_secs()))?;
        let Finished { status, stdout, stderr } = finished.context("cannot run kubectl")?;
        if stdout.len() as u64 >= MAX_OUTPUT {
            bail!("the output of kubectl is larger than {} MiB", MAX_OUTPUT >> 20);
        }
        if !status.success() {
            bail!("{}", last_line(&String::from_utf8_lossy(&stderr)));
        }
        Ok(stdout)
    }

    /// Forwards a free local port to a port of a pod.
    pub(crate) async fn port_forward(&self, pod: &str, port: i32) -> anyhow::Result<PortForward> {
        let mut command = Command::new("kubectl");
        command.args(["port-forward", &format!("pod/{pod}"), &format!(":{port}"), "--address=127.0.0.1"]);
        command.args(self.shared_arguments());
        let started = timeout(TIMEOUT, PortForward::start(command)).await;
        started.unwrap_or_else(|_| Err(anyhow!("no response within {} s", TIMEOUT.as_secs()))).map_err(|error| {
            anyhow!("cannot reach pod {pod}: {error}; first make `kubectl port-forward` work, which needs a Role that may get pods and create pods/portforward")
        })
    }

    /// Names the objects of the kind of a missing one: in all namespaces, or in this one if the user may list no others.
    async fn existing(&self, missing: &Object) -> String {
        let (kind, resources) = (missing.kind.name(), missing.kind.resource());
        for (options, place) in [(&["--all-namespaces"][..], "any namespace"), (&[], "this namespace")] {
            let listed = self.run(&Call { verb: "get", resources, options, name: None }, kind).await;
            let Ok(List { mut items }) = listed.and_then(|output| parse(&output, kind)) else { continue };
            if items.is_empty() {
                return format!("there is no {kind} in {place}; check --namespace and --context");
            }
            // The most likely mistakes come first: another namespace, then another name.
            items
                .sort_by_key(|Item { metadata }| (metadata.name != missing.name, metadata.namespace != self.namespace));
            let named = items.iter().take(MAX_NAMED).map(|Item { metadata }| {
                format!("{} in namespace {}", metadata.name, metadata.namespace.as_deref().unwrap_or_default())
            });
            let more = (items.len() > MAX_NAMED).then(|| format!("and {} more", items.len() - MAX_NAMED));
            return format!("these exist: {}", named.chain(more).collect::<Vec<_>>().join(", "));
        }
        format!("`kubectl get {resources} --all-namespaces` lists all {kind}s")
    }

    /// Returns the output of kubectl. `subject` is what errors name, such as `Cluster orders`.
    async fn run(&self, call: &Call<'_>, subject: &str) -> anyhow::Result<Vec<u8>> {
        let mut command = Command::new("kubectl");
        command.args(self.arguments(call));
        let failure = call.failure(subject);
        let finished = match timeout(TIMEOUT, finish(command)).await {
            Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => bail!(
                "{failure} without kubectl, which is not on the PATH; install it: https://kubernetes.io/docs/tasks/tools/"
            ),
            Ok(finished) => finished.with_context(|| format!("{failure} with kubectl"))?,
            Err(_) => bail!(
                "{failure}: kubectl did not end within {} s; `kubectl get {}` shows what it waits for",
                TIMEOUT.as_secs(),
                call.resources
            ),
        };
        if !finished.status.success() {
            return Err(call.explain(subject, self.namespace(), &String::from_utf8_lossy(&finished.stderr)));
        }
        Ok(finished.stdout)
    }

    fn arguments(&self, call: &Call<'_>) -> Vec<OsString> {
        let fixed = [call.verb, call.resources, "--output=json", REQUEST_TIMEOUT];
        let mut arguments: Vec<OsString> = fixed.iter().chain(call.options).map(Into::into).collect();
        arguments.extend(self.shared_arguments());
        if let Some(name) = call.name {
            // A name is never taken for an option.
            arguments.extend(["--".into(), name.into()]);
        }
        arguments
    }

    fn shared_arguments(&self) -> Vec<OsString> {
        let mut arguments = Vec::new();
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

fn parse<T: DeserializeOwned>(output: &[u8], subject: &str) -> anyhow::Result<T> {
    serde_json::from_slice(output).with_context(|| format!("cannot read {subject}: unexpected output of kubectl"))
}

impl Call<'_> {
    /// The beginning of an error message.
    fn failure(&self, subject: &str) -> String {
        format!("cannot {} {subject}", if self.verb == "get" { "read" } else { "change" })
    }

    /// The cause of an error of kubectl, and the next step.
    fn explain(&self, subject: &str, namespace: Option<&str>, stderr: &str) -> anyhow::Error {
        let cause = last_line(stderr);
        let (failure, resources) = (self.failure(subject), self.resources);
        let namespace =
            namespace.map_or_else(|| "the current namespace".to_owned(), |name| format!("namespace {name}"));
        if cause.contains("(NotFound)") {
            NotFound(format!("{subject} does not exist in {namespace}")).into()
        } else if cause.contains("doesn't have a resource type \"connect") {
            anyhow!("{failure}: this Kubernetes lacks the definition; apply Odradek's current CRDs, or check --context")
        } else if cause.contains("doesn't have a resource type") {
            anyhow!("{failure}: Odradek is not installed on this Kubernetes; choose another one with --context")
        } else if let Some((_, denial)) = cause.split_once(" is forbidden: ")
            // Admission policies also forbid requests.
            && denial.starts_with("User ")
        {
            let verb = if self.name.is_some() { self.verb } else { "list" };
            anyhow!("{failure}: {denial}; ask an administrator for a Role that may {verb} {resources} in {namespace}")
        } else if self.verb == "get" {
            anyhow!("{failure}: {cause}; first make `kubectl get {resources}` work")
        } else {
            // After a lost response the API server may have stored the change.
            anyhow!("{failure}: {cause}; `kubectl get {resources} --output=yaml` shows the present state")
        }
    }
}

/// A running `kubectl port-forward`. Dropping it ends the program.
pub(crate) struct PortForward {
    pub(crate) address: SocketAddr,
    /// Has the pipes, to which kubectl writes a line for each connection.
    _child: Child,
}

impl PortForward {
    async fn start(command: Command) -> anyhow::Result<Self> {
        let (mut child, mut line) = (spawn(command)?, String::new());
        if let Some(stdout) = &mut child.stdout {
            BufReader::new(stdout.take(MAX_OUTPUT)).read_line(&mut line).await?;
        }
        // `Forwarding from 127.0.0.1:40000 -> 8083`
        match line.split(' ').find_map(|word| word.parse().ok()) {
            Some(address) => Ok(Self { address, _child: child }),
            None => bail!("{}", last_line(&String::from_utf8_lossy(&read(child.stderr.take()).await?))),
        }
    }
}

/// The cause of an error of kubectl. The lines before are warnings and failed attempts.
fn last_line(stderr: &str) -> &str {
    stderr.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or("kubectl failed")
}

fn spawn(mut command: Command) -> io::Result<Child> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()
}

/// The result of a program.
struct Finished {
    status: ExitStatus,
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

/// Runs a program to its end. Dropping the future kills it.
async fn finish(command: Command) -> io::Result<Finished> {
    let mut child = spawn(command)?;
    let (stdout, stderr) = tokio::try_join!(read(child.stdout.take()), read(child.stderr.take()))?;
    Ok(Finished { status: child.wait().await?, stdout, stderr })
}

/// Reads at most [`MAX_OUTPUT`]. The program gets an error if it writes more.
async fn read(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(MAX_OUTPUT).read_to_end(&mut bytes).await?;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explain(verb: &'static str, namespace: Option<&str>, stderr: &str) -> String {
        let call = Call { verb, resources: Kind::Cluster.resource(), options: &[], name: Some("orders") };
        call.explain("Cluster orders", namespace, stderr).to_string()
    }

    #[test]
    fn errors_of_kubectl_name_the_cluster_and_the_next_step() {
        let missing = "Error from server (NotFound): clusters.odradek.dev \"orders\" not found\n";
        assert_eq!(explain("get", None, missing), "Cluster orders does not exist in the current namespace");
        assert!(explain("get", Some("shop"), missing).ends_with("in namespace shop"));
        let foreign = "error: the server doesn't have a resource type \"clusters\"";
        assert!(explain("get", None, foreign).contains("not installed on this Kubernetes; choose another"));
        let refused = "E1221 03:17:00.000000 memcache.go:265] couldn't get current server API group list\n\
                       The connection to the server localhost:8080 was refused\n\n";
        assert_eq!(
            explain("get", None, refused),
            "cannot read Cluster orders: The connection to the server localhost:8080 was refused; first make \
             `kubectl get clusters.odradek.dev` work"
        );
        assert!(explain("get", None, "").contains("orders: kubectl failed;"));
        let policy = "Error from server (Forbidden): clusters.odradek.dev \"orders\" is forbidden: policy 'freeze'";
        let message = explain("patch", None, policy);
        assert!(message.starts_with("cannot change Cluster orders: ") && !message.contains("Role"), "{message}");
    }
}
