// SPDX-License-Identifier: Apache-2.0
//! Tests of the program `odradek`. Commands that talk to a cluster run against real brokers of `odradek dev`.
#![allow(clippy::unwrap_used, reason = "tests may panic")]
mod access;
mod audit;
mod backup;
mod brokers;
#[cfg(feature = "capture")]
mod capture;
mod clients;
mod cluster;
mod connectors;
mod console;
mod console_backup;
mod console_clusters;
mod console_mirrors;
mod console_pages;
mod console_records;
mod console_start;
mod consumer_groups;
mod convert_connect;
mod damage;
mod dev;
mod device_login;
mod egress_proxy;
mod equivalents;
mod group_types;
mod groups;
mod guards;
mod help;
mod http;
mod http_server;
mod hung_broker;
mod lag;
mod leaders;
mod login;
mod mirrors;
mod options;
mod other_format;
mod perf;
mod plugins;
mod process;
mod profiles;
mod queue_commands;
mod queues;
mod quotas;
mod records;
mod recovery_guide;
mod redrive;
mod refill;
mod registry;
mod schemas;
mod security;
mod status;
mod streams_groups;
mod support_bundle;
mod terminal;
mod tiered_storage;
mod tokens;
mod topics;
mod transactions;
mod tutorial;
mod volume_check;

use std::io::Write as _;
use std::process::{Child, Command, Output, Stdio};
use std::time::Instant;

use odradek_harness::{TIMEOUT, ports};
use process::{BINARY, Dev, error_line, run};
use serde_json::Value;

/// A broker lists no group while it loads any partition of `__consumer_offsets`. A single one is loaded at the first
/// commit.
const ONE_OFFSETS_PARTITION: &str = "--set=offsets.topic.num.partitions=1";

impl Dev {
    /// A command for this cluster.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(BINARY);
        command.args(arguments).env("ODRADEK_BOOTSTRAP_SERVER", self.bootstrap());
        command.env("ODRADEK_SCHEMA_REGISTRY_URL", self.registry_url());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs a command with this input.
    fn run_with(&self, arguments: &[&str], input: &[u8]) -> Output {
        let mut child = self.command(arguments).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        std::thread::scope(|scope| {
            // A command that fails early does not read its input.
            scope.spawn(move || stdin.write_all(input).ok());
            child.wait_with_output().unwrap()
        })
    }

    /// Runs a command, expects success and returns its output.
    fn ok(&self, arguments: &[&str]) -> String {
        self.ok_with(arguments, b"")
    }

    fn ok_with(&self, arguments: &[&str], input: &[u8]) -> String {
        let output = self.run_with(arguments, input);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && error.is_empty(), "{arguments:?}: {error}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command, expects success and returns its standard error.
    fn warnings(&self, arguments: &[&str]) -> String {
        let output = self.run_with(arguments, b"");
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Like [`Self::ok`], with JSON output.
    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.ok(&[arguments, &["--output", "json"]].concat())).unwrap()
    }

    /// All records of a topic as JSON.
    fn records(&self, topic: &str, arguments: &[&str]) -> Vec<Value> {
        let text = self.ok(&[&["consume", topic, "--exit-at-end", "-o", "json"], arguments].concat());
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Runs a command, expects exit code 2 and returns its error line.
    fn refusal(&self, arguments: &[&str]) -> String {
        let output = self.run_with(arguments, b"");
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {output:?}");
        error_line(&output)
    }

    /// Runs a command, expects exit code 1 and returns its error line.
    fn error(&self, arguments: &[&str]) -> String {
        let output = self.run_with(arguments, b"line\n");
        assert_eq!(output.status.code(), Some(1), "{arguments:?}");
        error_line(&output)
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}

fn signal(child: &Child, signal: rustix::process::Signal) {
    let pid = rustix::process::Pid::from_raw(child.id().cast_signed()).unwrap();
    rustix::process::kill_process(pid, signal).unwrap();
}

#[test]
fn an_unreachable_broker_is_named_at_once_without_retries() {
    let [port] = ports::free().unwrap();
    let address = format!("127.0.0.1:{port}");
    let begun = Instant::now();
    for command in [
        &["topic", "list"][..],
        &["group", "list"],
        &["transaction", "list"],
        &["produce", "t"],
        &["consume", "t"],
        &["topic", "delete", "t", "--yes"],
    ] {
        let output = run(&[command, &["--bootstrap-server", &address, "--connect-timeout=0s"]].concat());
        assert_eq!(output.status.code(), Some(1), "{command:?}");
        let line = error_line(&output);
        assert!(line.contains(&address) && line.contains("--bootstrap-server"), "{line}");
    }
    assert!(begun.elapsed() < TIMEOUT, "the commands have retried, for 15 s each");
}

#[test]
fn wrong_arguments_have_exit_code_2() {
    for arguments in [
        &["topic", "create"][..],
        &["topic", "create", "a b"],
        &["topic", "create", "a", "--set", "x"],
        &["topic", "alter", "a"],
        &["topic", "list", "--bootstrap-server", "host:port"],
        &["group", "reset", "g"],
        &["group", "reset", "g", "--to", "end", "--shift", "1"],
        &["group", "reset", "g", "--offsets", "t-0"],
        &["group", "reset", "g", "--offsets", "t-0=1", "--topic", "t"],
        &["topic", "move", "start", "t-0"],
        &["user", "create", "alice", "secret"],
        &["acl", "create", "--principal", "User:a", "--operation", "read"],
        &["acl", "create", "--principal", "User:a", "--operation", "read", "--topic", "t", "--cluster"],
        &["acl", "create", "--principal", "User:a", "--operation", "any", "--topic", "t"],
        &["acl", "access"],
        &["acl", "why", "--operation", "read"],
        &["quota", "alter", "--set", "producer_byte_rate=1"],
        &["quota", "alter", "--user", "a"],
        &["quota", "alter", "--user", "User:a", "--set", "producer_byte_rate=1"],
        &["login"],
        &["mirror", "create", "m", "--source", "kafka"],
        &["mirror", "create", "m", "--topic", "t"],
        &["mirror", "create", "m", "--topic", "t.+", "--source", "kafka"],
        &["mirror", "create", "m", "--topic", "t", "--source", "kafka", "--source-password", "secret"],
        &["mirror", "alter", "m", "--source-user", "alice"],
        &["mirror", "describe", "a b"],
        &["dev", "--mirror", "kafka"],
        &["dev", "--mirror-topic", "t"],
        &["transaction", "abort"],
        &["transaction", "abort", "--partition", "t-0"],
        &["transaction", "abort", "id", "--partition", "t-0", "--offset", "1"],
        &["consume", "t", "--from", "soon"],
        &["consume", "t", "--queue", "q", "--from", "end"],
        &["consume", "t", "--acknowledge", "reject"],
        &["group", "redrive", "q", "--rate", "0"],
        &["consume", "t", "--format", "%x"],
        &["consume", "t", "--format", "json"],
        &["topic", "trim", "t"],
        &["topic", "restore", "t", "--id", "7"],
        &["backup", "verify", "bucket"],
        &["backup", "verify", "s3://a", "--endpoint", "minio:9000"],
        &["-b"],
        &["top", "groups"],
        &["top", "--limit", "0"],
        &["top", "--interval", "0s"],
        &["consume", "t", "--filter", "id=1"],
        &["copy", "a", "b"],
        &["copy", "a", "b", "--record", "7"],
        &["consume", "t", "--group", "g", "--partition", "0"],
        &["produce", "t", "--key", "a", "--key-separator", ":"],
        &["status"],
        &["restart", "c", "--dry-run", "--wait"],
        &["restart", "c", "--timeout", "10"],
        &["pause", "pod/c"],
        &["pause", "topic/t", "--only", "rollout"],
        &["client-files"],
    ] {
        assert_eq!(run(arguments).status.code(), Some(2), "{arguments:?}");
    }
}

#[test]
fn every_command_has_examples_and_completions() {
    for command in [
        &["topic"][..],
        &["topic", "list"],
        &["topic", "describe"],
        &["topic", "create"],
        &["topic", "alter"],
        &["topic", "delete"],
        &["group"],
        &["group", "list"],
        &["group", "describe"],
        &["group", "reset"],
        &["group", "delete"],
        &["group", "alter"],
        &["group", "settings"],
        &["group", "redrive"],
        &["group", "delete-offsets"],
        &["queue", "create"],
        &["queue", "list"],
        &["queue", "describe"],
        &["queue", "peek"],
        &["queue", "purge"],
        &["queue", "delete"],
        &["queue", "redrive"],
        &["transaction"],
        &["transaction", "list"],
        &["transaction", "describe"],
        &["transaction", "abort"],
        &["topic", "settings"],
        &["topic", "sizes"],
        &["topic", "trim"],
        &["topic", "move"],
        &["topic", "move", "start"],
        &["topic", "move", "list"],
        &["topic", "move", "cancel"],
        &["group", "lag"],
        &["health"],
        &["top"],
        &["broker"],
        &["broker", "list"],
        &["broker", "describe"],
        &["broker", "settings"],
        &["user"],
        &["user", "list"],
        &["user", "create"],
        &["user", "password"],
        &["user", "delete"],
        &["acl"],
        &["acl", "list"],
        &["acl", "access"],
        &["acl", "why"],
        &["login"],
        &["token"],
        &["logout"],
        &["acl", "create"],
        &["acl", "delete"],
        &["audit"],
        &["tiered-storage"],
        &["tiered-storage", "check"],
        &["tiered-storage", "status"],
        &["tiered-storage", "resolve-conflict"],
        &["backup"],
        &["backup", "status"],
        &["backup", "list"],
        &["backup", "describe"],
        &["backup", "verify"],
        &["topic", "restore"],
        &["topic", "purge"],
        &["mirror", "create"],
        &["mirror", "promote"],
        &["mirror", "failover"],
        &["produce"],
        &["consume"],
        &["copy"],
        &["capture"],
        &["schema"],
        &["schema", "check"],
        &["schema", "import"],
        &["status"],
        &["restart"],
        &["rebalance"],
        &["pause"],
        &["resume"],
        &["client-files"],
        &["quota"],
        &["quota", "list"],
        &["quota", "alter"],
        &["broker", "alter"],
        &["broker", "api-versions"],
        &["broker", "unregister"],
        &["cluster"],
        &["cluster", "describe"],
        &["cluster", "upgrade"],
        &["topic", "move", "leader"],
        &["topic", "elect-preferred"],
        &["client", "subscription", "alter"],
        &["client", "subscription", "list"],
        &["client", "subscription", "delete"],
        &["profile"],
        &["profile", "create"],
        &["profile", "use"],
        &["schema", "compatibility"],
        &["schema", "mode"],
        &["completion"],
    ] {
        let output = run(&[command, &["--help"]].concat());
        let help = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && help.contains("Example"), "{command:?}: {help}");
    }
    for shell in ["bash", "zsh", "fish"] {
        let script = String::from_utf8(run(&["completion", shell]).stdout).unwrap();
        let words = ["bootstrap-server", "describe", "rebalance", "client-files"];
        assert!(words.iter().all(|word| script.contains(word)), "{shell}: {script}");
    }
}

#[test]
fn commands_use_the_cluster_that_runs_them() {
    let script = "\"$0\" topic create orders --partitions 2 && \"$0\" topic list --output json";
    let output = run(&["dev", "--listen", "127.0.0.1:0", "--exec", "--", "sh", "-c", script, BINARY]);
    let text = String::from_utf8(output.stdout).unwrap();
    let expected = r#"[{"name":"orders","partitions":2,"replicas":1,"internal":false}]"#;
    assert_eq!((output.status.code(), text.lines().last()), (Some(0), Some(expected)), "{text}");
}
