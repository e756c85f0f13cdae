// SPDX-License-Identifier: Apache-2.0
//! `odradek status` and requests to the operator, with a script in place of kubectl.
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Command, Output, Stdio};

use odradek_harness::checkout;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{BINARY, error_line};
use crate::signal;

/// The answers of the script `bin/kubectl`.
struct Kubectl(TempDir);

impl Kubectl {
    /// It returns a Cluster with this number of ready brokers.
    fn with_ready_brokers(ready: usize) -> Self {
        let kubectl = Self(tempfile::tempdir().unwrap());
        kubectl.set_ready_brokers(ready);
        kubectl
    }

    fn set_ready_brokers(&self, ready: usize) {
        let broker = |id| json!({"id": id, "state": "Running", "ready": id < ready});
        self.set(
            "cluster.json",
            &json!({
                "metadata": {"name": "orders", "namespace": "shop", "generation": 1},
                "spec": {"version": "0.1.0", "replicas": 3},
                "status": {"observedGeneration": 1, "brokers": (0..3).map(broker).collect::<Vec<_>>()},
            })
            .to_string(),
        );
    }

    /// Replaces a file at once, since the script may be reading it.
    fn set(&self, file: &str, text: &str) {
        let new = self.0.path().join("new");
        std::fs::write(&new, text).unwrap();
        std::fs::rename(new, self.0.path().join(file)).unwrap();
    }

    fn command(&self, arguments: &[&str]) -> Command {
        self.subcommand("status", arguments)
    }

    fn subcommand(&self, name: &str, arguments: &[&str]) -> Command {
        let scripts = checkout().join("cli/tests/cli/bin");
        let path = std::env::var_os("PATH").unwrap();
        let path = std::env::join_paths([scripts].into_iter().chain(std::env::split_paths(&path))).unwrap();
        let mut command = Command::new(BINARY);
        command.arg(name).args(arguments).env("PATH", path).env("FAKE_KUBECTL", self.0.path());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().unwrap()
    }
}

#[test]
fn a_cluster_is_read_with_the_options_of_kubectl() {
    let kubectl = Kubectl::with_ready_brokers(2);
    let output = kubectl.run(&["orders", "-n", "shop", "--context", "prod", "--kubeconfig", "a b"]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(text.starts_with("Cluster orders in namespace shop, version 0.1.0, 2 of 3 brokers ready\n"), "{text}");
    assert!(!text.contains('\x1b'), "colours without a terminal: {text}");
    assert_eq!(
        std::fs::read_to_string(kubectl.0.path().join("arguments")).unwrap(),
        "get clusters.odradek.dev --output=json --request-timeout=10s --show-managed-fields --namespace=shop \
         --context=prod --kubeconfig=a b -- orders\n"
    );
    let json: Value = serde_json::from_slice(&kubectl.run(&["orders", "--output", "json"]).stdout).unwrap();
    assert_eq!((&json["name"], &json["readyBrokers"]), (&json!("orders"), &json!(2)));
}

#[test]
fn errors_name_the_cluster_and_the_next_step() {
    let kubectl = Kubectl::with_ready_brokers(3);
    kubectl.set("error", "Warning: old client\nError from server (NotFound): clusters.odradek.dev \"x\" not found\n");
    for arguments in [&["x"][..], &["x", "--watch"]] {
        let output = kubectl.run(arguments);
        assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
        let line = error_line(&output);
        assert!(line.contains("Cluster x does not exist") && line.contains("--all-namespaces"), "{line}");
    }
    let output = kubectl.command(&["x"]).env("PATH", kubectl.0.path()).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(error_line(&output).contains("Cluster x without kubectl, which is not on the PATH; install it"));
}

#[test]
fn watching_prints_changes_and_survives_errors() {
    let kubectl = Kubectl::with_ready_brokers(1);
    let mut child = kubectl.command(&["orders", "--watch", "-o", "json"]).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next_ready_brokers =
        || -> Value { serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap()["readyBrokers"].take() };
    assert_eq!(next_ready_brokers(), 1);
    kubectl.set_ready_brokers(2);
    assert_eq!(next_ready_brokers(), 2);

    let mut errors = BufReader::new(child.stderr.take().unwrap());
    let mut error = String::new();
    kubectl.set("error", "Unable to connect to the server: i/o timeout\n");
    errors.read_line(&mut error).unwrap();
    assert!(error.contains("Cluster orders: Unable to connect to the server: i/o timeout;"), "{error}");
    kubectl.set_ready_brokers(3);
    std::fs::remove_file(kubectl.0.path().join("error")).unwrap();
    assert_eq!(next_ready_brokers(), 3);

    signal(&child, rustix::process::Signal::INT);
    assert_eq!(child.wait().unwrap().code(), Some(0));
    let mut rest = String::new();
    errors.read_to_string(&mut rest).unwrap();
    assert_eq!(rest, "");
}

#[test]
fn a_restart_that_deletes_ephemeral_data_needs_a_confirmation() {
    let kubectl = Kubectl::with_ready_brokers(3);
    kubectl.set("cluster.json", r#"{"spec": {"storage": {"type": "ephemeral"}}}"#);
    for (arguments, code, last_call) in [(&["orders"][..], 2, "get "), (&["orders", "--yes"], 0, "patch ")] {
        let output = kubectl.subcommand("restart", arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(code));
        assert!(String::from_utf8(output.stderr).unwrap().contains("Cluster orders has ephemeral storage"));
        assert!(std::fs::read_to_string(kubectl.0.path().join("arguments")).unwrap().starts_with(last_call));
    }
}

#[test]
fn a_wait_continues_after_an_error_of_kubectl() {
    let kubectl = Kubectl::with_ready_brokers(3);
    let cluster = |observed| json!({"metadata": {"generation": 2}, "spec": {"paused": true}, "status": {"observedGeneration": observed}});
    kubectl.set("cluster.json", &cluster(1).to_string());
    let mut child = kubectl.subcommand("pause", &["orders", "--timeout", "1m"]).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().ends_with("the operator has not reported on the request yet"));
    kubectl.set("error", "Unable to connect to the server: i/o timeout\n");
    assert!(lines.next().unwrap().contains("cannot read Cluster orders: Unable to connect"));
    kubectl.set("cluster.json", &cluster(2).to_string());
    std::fs::remove_file(kubectl.0.path().join("error")).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[test]
fn the_help_of_the_kubectl_plugin_has_its_name() {
    let folder = tempfile::tempdir().unwrap();
    let plugin = folder.path().join("kubectl-odradek");
    std::os::unix::fs::symlink(BINARY, &plugin).unwrap();
    let output = Command::new(plugin).args(["status", "--help"]).output().unwrap();
    let help = String::from_utf8(output.stdout).unwrap();
    assert!(help.contains("Usage: kubectl odradek status [OPTIONS] <RESOURCE>"), "{help}");
    assert!(help.contains("  kubectl odradek status orders\n"), "{help}");
}
