// SPDX-License-Identifier: Apache-2.0
//! The commands of `odradek` that use Kubernetes, with the real program, kubectl, API server and operator.

mod client_files;
mod kinds;
mod requests;
mod support_bundle;

use std::path::{Path, PathBuf};

use odradek_e2e::control_plane::{ControlPlane, ControlPlaneOptions};
use odradek_e2e::tools;
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

use crate::support::{PATIENCE, TestEnvironment, start_api_server};

#[tokio::test]
#[ignore = "needs an API server, Java and kcat: make test-all"]
async fn the_commands_of_odradek_work_with_the_operator() {
    let controllers = ["statefulset-controller", "disruption-controller"].map(str::to_owned).to_vec();
    let (plane, client) = start_api_server(ControlPlaneOptions { controllers, ..ControlPlaneOptions::default() }).await;
    let (first, second) = (TestEnvironment::new(&client, "shop").await, TestEnvironment::new(&client, "bank").await);
    Box::pin(requests::run(&first, &Shell::new(&plane, "shop"))).await;
    Box::pin(client_files::run(&second, &Shell::new(&plane, "bank"))).await;
}

/// Runs kubectl and its plugin for one namespace, in a folder of its own.
struct Shell<'a> {
    plane: &'a ControlPlane,
    namespace: &'static str,
    /// Also the home folder, for kubectl's cache, and the PATH.
    folder: TempDir,
}

/// The result of a command.
#[derive(Debug)]
struct Run {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

fn odradek() -> PathBuf {
    odradek_harness::program("odradek", "ODRADEK_BIN").unwrap()
}

impl<'a> Shell<'a> {
    fn new(plane: &'a ControlPlane, namespace: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        for (name, program) in [("kubectl", tools::kubernetes("kubectl").unwrap()), ("kubectl-odradek", odradek())] {
            std::os::unix::fs::symlink(program, folder.path().join(name)).unwrap();
        }
        Self { plane, namespace, folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Runs kubectl with these words as the administrator.
    async fn kubectl(&self, words: &str) -> Run {
        self.kubectl_with(self.plane.kubeconfig(), words).await
    }

    async fn kubectl_with(&self, kubeconfig: &Path, words: &str) -> Run {
        // As kubectl starts a plugin, without the time for its own start.
        let (program, words) =
            words.strip_prefix("odradek ").map_or(("kubectl", words), |rest| ("kubectl-odradek", rest));
        let mut command = Command::new(self.path(program));
        command.args(words.split(' ')).args(["--namespace", self.namespace]).env("KUBECONFIG", kubeconfig);
        let folder = self.folder.path();
        command.current_dir(folder).env("HOME", folder).env("PATH", folder).kill_on_drop(true);
        let output = tokio::time::timeout(PATIENCE, command.stdin(std::process::Stdio::null()).output()).await;
        let output = output.unwrap_or_else(|_| panic!("kubectl {words} does not end")).unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        let run = Run { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) };
        println!("$ {program} {words}\n{}{}", run.stderr, run.stdout);
        run
    }

    /// The kubeconfig of an account that may only get these resources of the namespace.
    async fn reader(&self, resources: &str) -> PathBuf {
        let name = self.namespace;
        self.kubectl(&format!("create role {name} --verb=get --resource={resources}")).await.succeeded();
        self.kubectl(&format!("create rolebinding {name} --role={name} --user={name}")).await.succeeded();
        self.plane.kubeconfig_for(name, None).unwrap()
    }
}

impl Run {
    #[track_caller]
    fn succeeded(self) -> Self {
        assert_eq!(self.code, Some(0), "{self:#?}");
        self
    }

    #[track_caller]
    fn json(self) -> Value {
        serde_json::from_str(&self.succeeded().stdout).unwrap()
    }

    /// Expects this exit code, and a text in the last line of the standard error.
    #[track_caller]
    fn failed(&self, code: i32, text: &str) {
        let error = self.stderr.lines().last().unwrap_or_default();
        assert!(self.code == Some(code) && error.contains(text), "{text:?} expected: {self:#?}");
    }
}
