// SPDX-License-Identifier: Apache-2.0
//! Unchanged Kafka clients with the network and DNS of a pod in the cluster, or with those of this machine: Apache
//! Kafka's Java tools and kcat (librdkafka). They get their settings from the Secret of a User, if the Cluster requires
//! one.

use std::ffi::OsStr;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::Api;
use tempfile::{NamedTempFile, TempDir};
use tokio::process::Command;

use crate::cluster::Cluster;
use crate::command::output;
use crate::wait::until;
use crate::{network, tools};

/// A JVM starts within 2 s, or within 10 s while compilers run. The first rebalance of a group takes another 3 s.
const TIMEOUT: Duration = Duration::from_mins(2);
/// kcat's timeout for metadata. A connection that is opened while kube-proxy changes its rules hangs until librdkafka gives
/// up on it, after 30 s.
const KCAT_METADATA_SECONDS: &str = "45";
/// Where the pod of a ServiceAccount mounts its files.
const POD_FOLDER: &str = "/var/run/odradek";

/// Clients with one bootstrap address.
pub struct Clients<'a> {
    cluster: &'a Cluster,
    bootstrap: String,
    jars: PathBuf,
    /// The files in the Secret of a User.
    files: Option<TempDir>,
    /// Whether the files are links into a pod, which the clients also see in [`POD_FOLDER`].
    is_in_pod: bool,
    /// The number of the node whose network the clients use; `None` for the network of this machine.
    node: Option<u8>,
}

impl<'a> Clients<'a> {
    pub async fn new(cluster: &'a Cluster, bootstrap: &str) -> Result<Self> {
        let mut command = Command::new(odradek_harness::checkout().join("tools/setup/clients.sh"));
        command.arg("--jars");
        let jars = PathBuf::from(output(command, TIMEOUT).await?.trim_end());
        ensure!(jars.is_dir(), "Apache Kafka's jars are missing: run tools/setup/install clients");
        Ok(Self { cluster, bootstrap: bootstrap.to_owned(), jars, files: None, is_in_pod: false, node: Some(1) })
    }

    /// Clients that know nothing but the files in the Secret of a User.
    pub async fn of_user(cluster: &'a Cluster, namespace: &str, user: &str) -> Result<Self> {
        let secrets: Api<Secret> = Api::namespaced(cluster.client(), namespace);
        let data = secrets.get(user).await?.data.unwrap_or_default();
        let files = tempfile::tempdir()?;
        for (name, content) in &data {
            std::fs::write(files.path().join(name), &content.0)?;
        }
        let bootstrap = data.get("bootstrap-servers").context("the Secret has no bootstrap-servers")?;
        let clients = Self::new(cluster, std::str::from_utf8(&bootstrap.0)?).await?;
        Ok(Self { files: Some(files), ..clients })
    }

    /// Clients that know nothing but the files that the kubelet projects into a pod with the image `odradek-pause`. Waits until
    /// that pod runs.
    pub async fn of_pod(cluster: &'a Cluster, namespace: &str, pod: &str) -> Result<Self> {
        let uid = Api::<Pod>::namespaced(cluster.client(), namespace).get(pod).await?.metadata.uid.unwrap_or_default();
        let folder = until("the pod has its files", TIMEOUT, async || {
            let processes = cluster.processes_in_pod(&uid, "pause").into_iter();
            let mut folders = processes.map(|id| PathBuf::from(format!("/proc/{id}/root{POD_FOLDER}")));
            folders.find(|folder| folder.exists()).context("no process of the pod has them")
        })
        .await?;
        let files = tempfile::tempdir()?;
        for entry in std::fs::read_dir(&folder)? {
            let entry = entry?;
            std::os::unix::fs::symlink(entry.path(), files.path().join(entry.file_name()))?;
        }
        let clients = Self::new(cluster, &std::fs::read_to_string(folder.join("bootstrap-servers"))?).await?;
        Ok(Self { files: Some(files), is_in_pod: true, ..clients })
    }

    /// The same clients outside of the cluster, with the network of this machine and another bootstrap address.
    #[must_use]
    pub fn outside(self, bootstrap: &str) -> Self {
        Self { node: None, bootstrap: bootstrap.to_owned(), ..self }
    }

    /// The same clients on the node of a pod, from which no NetworkPolicy protects the pod.
    pub async fn on_node_of(self, namespace: &str, pod: &str) -> Result<Self> {
        let pod = Api::<Pod>::namespaced(self.cluster.client(), namespace).get(pod).await?;
        let node = pod.spec.and_then(|spec| spec.node_name).context("the pod has no node")?;
        Ok(Self { node: Some(network::node_number(&node)?), ..self })
    }

    /// The settings for Java's clients.
    pub fn java_settings(&self) -> Result<String> {
        if self.files.is_some() { self.file("client.properties") } else { Ok(String::new()) }
    }

    /// A file of the User's Secret.
    pub fn file(&self, name: &str) -> Result<String> {
        let files = self.files.as_ref().context("these clients have no User")?;
        std::fs::read_to_string(files.path().join(name)).with_context(|| format!("reading {name} of the Secret"))
    }

    /// Any program, in the network of the clients and in the folder with their files.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Result<Command> {
        let mut command = match self.node {
            // The command has its own mount namespace.
            Some(node) if self.is_in_pod => {
                let mut shell = self.cluster.client_command_on(node, "/bin/sh")?;
                let script = "mount -t tmpfs tmpfs /var/run; ln -s \"$PWD\" \"$0\"; exec \"$@\"";
                shell.args(["-ec", script, POD_FOLDER]).arg(program);
                shell
            }
            Some(node) => self.cluster.client_command_on(node, program)?,
            None => Command::new(program),
        };
        if let Some(files) = &self.files {
            command.current_dir(files.path());
        }
        Ok(command)
    }

    /// A Java tool of Apache Kafka, by its main class.
    pub fn java(&self, class: &str) -> Result<Command> {
        let mut command = self.java_without_settings(class)?;
        if self.files.is_some() {
            command.args(["--command-config", "client.properties"]);
        }
        Ok(command)
    }

    /// A Java tool that gets a file with [`Clients::java_settings`] and others.
    pub fn java_without_settings(&self, class: &str) -> Result<Command> {
        let mut command = self.command(tools::system("java")?)?;
        let logging = odradek_harness::checkout().join("tools/setup/jars/log4j2.xml");
        if self.is_in_pod {
            command.arg(format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file://{POD_FOLDER}/token"));
        }
        command
            .args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto"])
            .arg(format!("-Dlog4j2.configurationFile={}", logging.display()))
            .arg("-cp")
            .arg(format!("{}/*", self.jars.display()))
            .arg(class)
            .args(["--bootstrap-server", &self.bootstrap]);
        Ok(command)
    }

    /// kcat with these arguments. It tries again while no broker can be reached.
    pub fn kcat(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = self.command(tools::system("kcat")?)?;
        // Cargo's library path has another librdkafka, without TLS, which kcat would load.
        command.env_remove("LD_LIBRARY_PATH");
        if self.files.is_some() {
            command.args(["-F", "librdkafka.conf"]);
        }
        command.args(["-E", "-m", KCAT_METADATA_SECONDS, "-b", &self.bootstrap]).args(arguments);
        Ok(command)
    }

    /// Writes each line as a record with the Java console producer, `acks=all`.
    pub async fn produce_with_java(&self, topic: &str, lines: &[String]) -> Result<()> {
        let mut command = self.java("org.apache.kafka.tools.ConsoleProducer")?;
        command.args(["--topic", topic, "--command-property", "acks=all"]);
        run_with_input(command, lines).await
    }

    /// Writes each line as a record with kcat, `acks=all`, each to a random partition.
    pub async fn produce_with_kcat(&self, topic: &str, lines: &[String]) -> Result<()> {
        let command = self.kcat(&["-P", "-t", topic, "-X", "acks=all", "-X", "sticky.partitioning.linger.ms=0"])?;
        run_with_input(command, lines).await
    }

    /// Writes each line as a record with kcat. Fails if the brokers do not acknowledge all of them in this many
    /// milliseconds.
    pub async fn produce_within(&self, topic: &str, lines: &[String], milliseconds: u32) -> Result<()> {
        let limit = format!("message.timeout.ms={milliseconds}");
        run_with_input(self.kcat(&["-P", "-t", topic, "-X", "acks=all", "-X", &limit])?, lines).await
    }

    /// Reads and commits the next `count` records of a group with the Java console consumer.
    pub async fn consume_with_java(&self, topic: &str, group: &str, count: usize) -> Result<Vec<String>> {
        let mut command = self.java("org.apache.kafka.tools.consumer.ConsoleConsumer")?;
        command.args(["--topic", topic, "--group", group, "--from-beginning"]);
        command.args(["--max-messages", &count.to_string()]);
        lines_of(command).await
    }

    /// Reads and commits the next `count` records of a group with kcat.
    pub async fn consume_with_kcat(&self, topic: &str, group: &str, count: usize) -> Result<Vec<String>> {
        let count = count.to_string();
        let command =
            self.kcat(&["-q", "-G", group, "-c", &count, "-X", "auto.offset.reset=earliest", "-f", "%s\n", topic])?;
        lines_of(command).await
    }

    /// Takes and accepts `count` jobs of a share group with `odradek consume`.
    pub async fn take_jobs(&self, topic: &str, group: &str, count: usize) -> Result<Vec<String>> {
        let mut command = self.command(odradek_harness::program("odradek", "ODRADEK_BIN")?)?;
        command.args(["consume", topic, "--queue", group, "--max-messages", &count.to_string()]);
        command.env("ODRADEK_BOOTSTRAP_SERVER", &self.bootstrap);
        if self.files.is_some() {
            command.args(["--command-config", "client.properties"]);
        }
        lines_of(command).await
    }

    /// Reads all records of a topic without a group.
    pub async fn read_all(&self, topic: &str) -> Result<Vec<String>> {
        lines_of(self.kcat(&["-q", "-C", "-t", topic, "-o", "beginning", "-e", "-f", "%s\n"])?).await
    }
}

/// Runs a command with the lines as its standard input.
async fn run_with_input(command: Command, lines: &[String]) -> Result<()> {
    // A file, because writing to a pipe could block while the output is not read.
    let mut file = NamedTempFile::new()?;
    for line in lines {
        writeln!(file, "{line}")?;
    }
    let input = std::fs::File::open(file.path())?;
    crate::command::output_with_input(command, input.into(), TIMEOUT).await?;
    Ok(())
}

async fn lines_of(command: Command) -> Result<Vec<String>> {
    Ok(output(command, TIMEOUT).await?.lines().map(str::to_owned).collect())
}
