// SPDX-License-Identifier: Apache-2.0
//! Runs the commands of a page in `docs/`, exactly as people copy them.

use std::env;
use std::time::Duration;

use anyhow::{Context, Result};
use odradek_harness::documented::{KUBERNETES_COMMANDS, Step, read_steps};
use odradek_harness::programs::{self, write_script};
use odradek_harness::{apache_kafka_classpath, checkout, program};
use tempfile::TempDir;
use tokio::process::Command;

use crate::cluster::Cluster;
use crate::command::output;
use crate::tools;

/// Timeout of a block of commands. The longest ones wait for a rolling restart.
const TIMEOUT: Duration = Duration::from_mins(10);

/// The commands of a page, with a folder for the files that they write.
pub struct DocumentedCommands {
    steps: Vec<Step>,
    folder: TempDir,
}

impl DocumentedCommands {
    /// Reads a page. Its commands use this namespace unless they name another one.
    pub async fn new(cluster: &Cluster, page: &str, namespace: &str) -> Result<Self> {
        let steps = read_steps(&format!("docs/{page}"))?;
        let folder = tempfile::tempdir()?;
        let config = folder.path().join("kubeconfig");
        std::fs::copy(cluster.kubeconfig(), &config)?;
        let default = format!("--namespace={namespace}");
        let mut command = cluster.kubectl_command(["config", "set-context", "--current", &default])?;
        command.env("KUBECONFIG", config);
        output(command, TIMEOUT).await?;
        Ok(Self { steps, folder })
    }

    /// Runs a block of commands below a heading; the first one is number 0.
    pub async fn run(&self, heading: &str, number: usize) -> Result<String> {
        let step = self.steps.iter().filter(|step| step.heading == heading).nth(number);
        self.run_text(&step.with_context(|| format!("{heading:?} has no commands with number {number}"))?.commands)
            .await
    }

    /// All blocks of commands.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// Provides `odradek`, `kcat` and `kafka-topics.sh`. They reach brokers from the network of a node, and the API server
    /// from that of this machine.
    pub fn install_clients(&self, cluster: &Cluster) -> Result<()> {
        let folder = self.folder.path();
        let odradek = program("odradek", "ODRADEK_BIN")?;
        write_script(&folder.join("odradek-on-node"), cluster.client_command(&odradek)?.as_std())?;
        let on_host = KUBERNETES_COMMANDS.join("|") + "|connector";
        let script = format!(r#"case $1 in {on_host}) exec "$0" "$@" ;; *) exec odradek-on-node "$@" ;; esac"#);
        write_script(&folder.join("odradek"), Command::new("sh").args(["-c", &script]).arg(odradek).as_std())?;
        write_script(&folder.join("kcat"), cluster.client_command(tools::system("kcat")?)?.as_std())?;
        let java = programs::command(&apache_kafka_classpath()?, odradek_harness::tools::TOPICS, &[])?;
        let mut topics = cluster.client_command(java.get_program())?;
        write_script(&folder.join("kafka-topics.sh"), topics.args(java.get_args()).as_std())
    }

    /// Provides `helm`, and the charts at the same path as in a checkout.
    pub fn install_helm(&self) -> Result<()> {
        let folder = self.folder.path();
        std::os::unix::fs::symlink(checkout().join("charts"), folder.join("charts"))?;
        let helm = tools::helm(&folder.join("kubeconfig"))?;
        // The script must also remove the variables that would select another cluster.
        let mut wrapped = Command::new("env");
        for (name, _) in helm.get_envs().filter(|(_, value)| value.is_none()) {
            wrapped.arg("-u").arg(name);
        }
        write_script(&folder.join("helm"), wrapped.arg(helm.get_program()).as_std())
    }

    /// Runs other commands in the same way.
    pub async fn run_text(&self, commands: &str) -> Result<String> {
        let kubectl = tools::kubectl()?;
        let folders = [self.folder.path()].into_iter().chain(kubectl.parent());
        let folders = folders.map(|folder| folder.as_os_str().to_owned()).chain(env::var_os("PATH"));
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", commands]).current_dir(self.folder.path());
        command.env("PATH", env::join_paths(folders.flat_map(|path| env::split_paths(&path).collect::<Vec<_>>()))?);
        command.env("KUBECONFIG", self.folder.path().join("kubeconfig"));
        // Cargo's library path has another librdkafka, without TLS, which kcat would load.
        command.env_remove("LD_LIBRARY_PATH");
        output(command, TIMEOUT).await
    }
}
