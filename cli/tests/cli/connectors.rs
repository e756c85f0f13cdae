// SPDX-License-Identifier: Apache-2.0
//! `odradek connector` and the console's pages for connectors, with stand-ins for kubectl and a worker.
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver};

use odradek_harness::documented::help_examples;
use odradek_harness::programs::write_script;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::assert_has;
use crate::console::manifest;
use crate::http::{Console, NOTHING};
use crate::http_server::{response, serve};
use crate::process::{BINARY, Dev};

/// Prints the file with the name of the resources. The id of a restart replaces `REQUEST` and `OBSERVED`.
const KUBECTL: &str = r#"case "$*" in
"port-forward pod/etl-connect-1 :8083 "*) echo "Forwarding from $(cat worker) -> 8083"; exec sleep 120 ;;
port-forward*) echo 'pod not found' >&2; exit 1 ;;
patch*) echo "$*" | sed 's/.*restart":"\([^"]*\)".*/\1/' > id; cat "$2" ;;
*" -- "*) sed "s/REQUEST/$(cat id)/; s/OBSERVED/$(cat id)/" "$2" ;;
*) cat "list-$2" ;;
esac"#;
/// The position is above 2^53.
const OFFSETS: &str = r#"{"offsets":[{"partition":{"table":"a"},"offset":{"position":9007199254740993}}]}"#;
const USERS: &str = "
{apiVersion: odradek.dev/v1alpha1, kind: User, metadata: {name: viewer}, spec: {clusterRef: {name: demo},
  authentication: {type: scram-sha-512},
  authorization: {type: simple, acls: [{resource: {type: cluster}, operations: [Describe]}]}}}
---
{apiVersion: odradek.dev/v1alpha1, kind: User, metadata: {name: app}, spec: {clusterRef: {name: demo},
  authentication: {type: scram-sha-512}}}
";

fn stopped(name: &str, connect: &str) -> Value {
    json!({
        "kind": "Connector",
        "metadata": {"name": name, "namespace": "shop", "generation": 1, "annotations": {"odradek.dev/restart": "REQUEST"}},
        "spec": {"connectRef": {"name": connect}, "class": "Sink", "state": "Stopped"},
        "status": {
            "observedGeneration": 1, "observedRestart": "OBSERVED", "connectorName": "a->b", "type": "sink", "state": "Stopped",
            "conditions": [{"type": "Ready", "status": "True", "reason": "Stopped"}],
        },
    })
}

fn failed() -> Value {
    let mut connector = stopped("broken", "etl");
    connector["status"] = json!({
        "observedGeneration": 1, "type": "sink", "state": "Running", "topics": ["private-topic"],
        "tasks": [{"id": 0, "state": "Running"}, {"id": 1, "state": "Failed", "cause": "<b>private-row\u{1b}"}],
        "conditions": [{"type": "Ready", "status": "False", "reason": "Failed", "message": "task 1: private-row"}],
    });
    connector
}

struct Kubernetes {
    folder: TempDir,
    /// Method and body of each request to the worker.
    requests: Receiver<String>,
}

impl Kubernetes {
    fn new() -> Self {
        let ((sender, requests), mut is_rebalancing) = (mpsc::channel(), true);
        let worker = serve(move |request, _| {
            let (method, rest) = request.split_once(" /connectors/a%2D%3Eb/offsets ").unwrap();
            if method == "DELETE" && std::mem::take(&mut is_rebalancing) {
                return response("409 Conflict", b"{}");
            }
            sender.send(format!("{method}{}", rest.split_once("\r\n\r\n").unwrap().1)).unwrap();
            if request.contains("wrong") {
                response("400 Bad", br#"{"message": "no such table"}"#)
            } else {
                response("200 OK", OFFSETS.as_bytes())
            }
        });
        let this = Self { folder: tempfile::tempdir().unwrap(), requests };
        write_script(&this.folder.path().join("kubectl"), Command::new("sh").args(["-c", KUBECTL, "kubectl"])).unwrap();
        std::os::unix::fs::symlink(BINARY, this.folder.path().join("odradek")).unwrap();
        this.set("worker", &worker);
        this.set("id", &"");
        let [own, other] = [("etl", "demo"), ("other", "other")].map(|(name, cluster)| {
            json!({
                "kind": "Connect", "metadata": {"name": name}, "spec": {"clusterRef": {"name": cluster}},
                "status": {"readyPods": ["etl-connect-0", "etl-connect-1"]},
            })
        });
        let mut items = vec![stopped("orders", "etl"), failed(), stopped("foreign", "other")];
        items[2]["metadata"]["generation"] = json!(2);
        this.set("connects.odradek.dev", &own);
        this.set("connectors.odradek.dev", &items[0]);
        this.set("list-connectors.odradek.dev", &json!({"items": items}));
        items.extend([own, other]);
        this.set("list-connects.odradek.dev,connectors.odradek.dev", &json!({"metadata": {}, "items": items}));
        this
    }

    fn set(&self, file: &str, content: &dyn ToString) {
        fs::write(self.folder.path().join(file), content.to_string()).unwrap();
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        let path = format!("{}:{}", self.folder.path().display(), std::env::var("PATH").unwrap());
        command.current_dir(&self.folder).env("PATH", path);
        command
    }

    /// The output of `odradek connector`, or its error.
    fn run(&self, arguments: &str) -> Result<String, String> {
        let output = self.command("sh").arg("-c").arg(format!("odradek connector {arguments}")).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }
}

#[test]
fn the_examples_run_and_offsets_reach_the_worker_unchanged() {
    let kubernetes = Kubernetes::new();
    for example in help_examples(BINARY.as_ref(), &["connector"]).unwrap() {
        kubernetes.run(example.strip_prefix("odradek connector ").unwrap()).expect(&example);
    }
    let changes: Vec<_> = kubernetes.requests.try_iter().filter(|request| request != "GET").collect();
    assert_eq!(changes, [&format!("PATCH{OFFSETS}"), "DELETE"]);
}

#[test]
fn failed_tasks_and_outdated_statuses_are_shown() {
    let kubernetes = Kubernetes::new();
    let expected = "\
NAME     CONNECT  TYPE  STATE    TASKS  READY
orders   etl      sink  Stopped  0/0    yes
broken   etl      sink  Running  1/2    no (Failed)
foreign  other    sink  Stopped  0/0    no (NotObserved)
";
    assert_eq!(kubernetes.run("list").unwrap(), expected);
    let listed: Vec<Value> = serde_json::from_str(&kubernetes.run("list --connect etl -o json").unwrap()).unwrap();
    assert_eq!((listed.len(), &listed[1]["tasks"][1]["state"]), (2, &json!("Failed")));
    kubernetes.set("connectors.odradek.dev", &failed());
    assert_has(&kubernetes.run("describe broken").unwrap(), r"1     Failed   -       <b>private-row\u{1b}");
}

#[test]
fn refusals_name_the_next_step() {
    let kubernetes = Kubernetes::new();
    kubernetes.set("misspelled", &OFFSETS.replace("\"offset\"", "\"position\""));
    for (part, field, value, arguments, expected) in [
        ("spec", "state", json!("Running"), "offsets orders --reset --yes", "set spec.state to Stopped"),
        ("spec", "state", json!("Stopped"), "offsets orders --reset", "Confirm with --yes"),
        ("spec", "state", json!("Stopped"), "offsets orders --set - < misspelled", "missing field `offset`"),
        ("status", "connectorName", Value::Null, "offsets orders --reset --yes", "the workers do not have"),
        ("status", "connectorName", Value::Null, "restart orders", "the workers do not have"),
        ("spec", "paused", json!(true), "restart orders", "odradek resume connector/orders"),
        ("status", "observedRestart", json!("earlier"), "restart orders --timeout 1s", "is not complete after"),
    ] {
        let mut connector = stopped("orders", "etl");
        connector[part][field] = value;
        kubernetes.set("connectors.odradek.dev", &connector);
        assert_has(&kubernetes.run(arguments).unwrap_err(), expected);
    }
    assert_eq!(kubernetes.requests.try_iter().count(), 0);
    kubernetes.set("wrong", &OFFSETS.replace("table", "wrong"));
    assert_has(&kubernetes.run("offsets orders --set wrong").unwrap_err(), "400 Bad Request: no such table");
    for (pods, expected) in [(json!([]), "no ready worker"), (json!(["gone"]), "pod gone: pod not found")] {
        kubernetes.set("connects.odradek.dev", &json!({"status": {"readyPods": pods}}));
        assert_has(&kubernetes.run("offsets orders").unwrap_err(), expected);
    }
}

#[test]
fn the_console_shows_causes_only_to_accounts_that_may_see_all_records() {
    let kubernetes = Kubernetes::new();
    kubernetes.set("all.yaml", &manifest(1, USERS));
    let dev = Dev::start(&["--file", kubernetes.folder.path().join("all.yaml").to_str().unwrap(), "--no-console"]);
    let path = |user: &str, key: &str| Path::new(dev.ready["users"][user].as_str().unwrap()).join(key);
    let start = |option| {
        let arguments = ["--cluster=demo", "--context=test", option];
        Console::start_with(
            kubernetes.command(BINARY),
            &path("admin", "client.properties"),
            &arguments,
            Stdio::inherit(),
        )
    };
    let console = start("--login");
    let [admin, viewer, app] = ["admin", "viewer", "app"]
        .map(|user| console.log_in(user, &fs::read_to_string(path(user, "password")).unwrap(), "/").cookie());
    assert_has(&console.get("/topics", &admin).body, "href=\"/connectors\"");
    let page = console.get("/connectors/broken", &admin).body;
    assert!(page.contains("&lt;b&gt;private-row") && page.contains("/topics/private-topic"), "{page}");
    assert_eq!(console.get("/connectors/foreign", &admin).status, 404);
    for url in ["/connectors", "/connectors/broken", "/api/v1/connectors"] {
        let page = console.get(url, &viewer).body;
        assert!(page.contains("Failed") && !page.contains("private-") && !page.contains("foreign"), "{page}");
        assert_eq!(console.get(url, &app).status, 403);
    }
    let page = start("--no-records").get("/api/v1/connectors", NOTHING).body;
    assert!(page.contains("private-topic") && !page.contains("private-row"), "{page}");
}
