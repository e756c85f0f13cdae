// SPDX-License-Identifier: Apache-2.0
//! Runs the commands of a page in `docs/`, exactly as people copy them.

use std::env;
use std::time::Duration;

use anyhow::{Context, Result};
use tempfile::TempDir;
use tokio::process::Command;

use crate::cluster::Cluster;
use crate::command::output;
use crate::tools;

/// Timeout of a block of commands. kubectl waits for nothing in them.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The commands of a page, with a folder for the files that they write.
pub struct DocumentedCommands {
    page: String,
    folder: TempDir,
}

impl DocumentedCommands {
    /// Reads a page. Its commands use this namespace unless they name another one.
    pub async fn new(cluster: &Cluster, page: &str, namespace: &str) -> Result<Self> {
        let path = odradek_harness::checkout().join("docs").join(page);
        let page = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        let folder = tempfile::tempdir()?;
        let config = folder.path().join("kubeconfig");
        std::fs::copy(cluster.kubeconfig(), &config)?;
        let default = format!("--namespace={namespace}");
        let mut command = cluster.kubectl_command(["config", "set-context", "--current", &default])?;
        command.env("KUBECONFIG", config);
        output(command, TIMEOUT).await?;
        Ok(Self { page, folder })
    }

    /// Runs a block of commands below a heading; the first one is number 0.
    pub async fn run(&self, heading: &str, number: usize) -> Result<String> {
        let block = blocks(&self.page, heading).into_iter().nth(number);
        self.run_text(&block.with_context(|| format!("{heading:?} has no commands with number {number}"))?).await
    }

    /// Runs other commands in the same way.
    pub async fn run_text(&self, commands: &str) -> Result<String> {
        let kubectl = tools::kubectl()?;
        let folders =
            kubectl.parent().map(|folder| folder.as_os_str().to_owned()).into_iter().chain(env::var_os("PATH"));
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", commands]).current_dir(self.folder.path());
        command.env("PATH", env::join_paths(folders.flat_map(|path| env::split_paths(&path).collect::<Vec<_>>()))?);
        command.env("KUBECONFIG", self.folder.path().join("kubeconfig"));
        output(command, TIMEOUT).await
    }
}

/// The blocks of commands below a heading.
fn blocks(page: &str, heading: &str) -> Vec<String> {
    let below = page.lines().skip_while(|line| line.trim_start_matches('#').trim() != heading).skip(1);
    let mut blocks = Vec::new();
    let mut open: Option<String> = None;
    for line in below.take_while(|line| !line.starts_with("## ")) {
        match (&mut open, line) {
            (None, "```console") => open = Some(String::new()),
            (Some(_), "```") => blocks.extend(open.take()),
            (Some(block), line) => {
                block.push_str(line);
                block.push('\n');
            }
            (None, _) => {}
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_by_their_heading() {
        let page = "# P\n## A\n```console\nno\n```\n## B\ntext\n```console\none\ntwo\n```\n```yaml\nx\n```\n```console\nthree\n```\n";
        assert_eq!(blocks(page, "B"), ["one\ntwo\n", "three\n"]);
        assert!(blocks(page, "C").is_empty());
    }
}
