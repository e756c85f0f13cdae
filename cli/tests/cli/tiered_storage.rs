// SPDX-License-Identifier: Apache-2.0
//! Tiered topics in `odradek dev`, and what the commands and the console show about them.
use std::fs;
use std::process::Command;

use odradek_harness::{Process, ProxyApi, TIMEOUT, wait_until};
use serde_json::{Value, json};

use crate::assert_has;
use crate::http::{Console, NOTHING};
use crate::process::{BINARY, Dev, error_line, run};

const TIERED: &str = "--set=remote.storage.enable=true";
const SHORT_INTERVALS: [&str; 5] = [
    "--set=remote.log.manager.task.interval.ms=20",
    "--set=remote.log.manager.task.retry.backoff.max.ms=500",
    "--set=remote.log.upload.interval.ms=20",
    "--set=remote.log.probe.interval.ms=200",
    "--set=remote.log.snapshot.interval.ms=200",
];

pub(crate) fn start(arguments: &[&str]) -> Dev {
    Dev::start(&[arguments, &SHORT_INTERVALS[..]].concat())
}

/// The error of a start that has to fail.
pub(crate) fn start_error(arguments: &[&str]) -> String {
    let output = run(&[&["dev", "--listen=localhost:0"], arguments, &["--exec", "--", "true"]].concat());
    assert!(!output.status.success(), "{arguments:?}");
    error_line(&output)
}

/// The output of `odradek tiered-storage status`, or null if the broker was too slow to report.
pub(crate) fn status(dev: &Dev) -> Value {
    serde_json::from_slice(&dev.run_with(&["tiered-storage", "status", "-o", "json"], b"").stdout).unwrap_or_default()
}

/// Creates the topic `orders`, whose records leave the volume as soon as they are uploaded.
fn create_topic(dev: &Dev) {
    dev.ok(&["topic", "create", "orders", TIERED, "--set=local.retention.ms=1"]);
}

fn wait_until_only_remote(dev: &Dev) {
    wait_until("the records are only in the bucket", || {
        let topic = status(dev)["topics"][0].clone();
        topic["bytes"] == 0 && topic["tiered"]["pendingBytes"] == 0 && topic["tiered"]["remoteBytes"].as_i64() > Some(0)
    });
}

#[test]
fn the_default_store_moves_with_the_data_directory_and_its_sizes_are_shown() {
    let folder = tempfile::tempdir().unwrap();
    let [first, moved] = ["first", "moved"].map(|name| folder.path().join(name).display().to_string());
    let dev = start(&["--data-dir", &first]);
    assert_eq!(dev.ready["tieredStorage"], format!("file://{first}/bucket"));
    assert_has(&dev.ok(&["tiered-storage", "status"]), "Found no tiered topic");
    assert_has(&dev.ok(&["backup", "status"]), "Backup: off, so only tiered topics are in the bucket");
    create_topic(&dev);
    dev.ok_with(&["produce", "orders"], b"a\nb\n");
    wait_until_only_remote(&dev);
    assert_eq!(dev.stop(), Some(0));

    let dev = start(&["--data-dir", &first, "--set=remote.log.storage.system.enable=false"]);
    wait_until("the missing store is reported", || status(&dev)["brokers"][0]["store"] == "failing");
    assert_eq!(dev.stop(), Some(0));

    fs::rename(&first, &moved).unwrap();
    assert_has(&start_error(&["--data-dir", &moved, "--tiered-storage=file:///other"]), "omit --tiered-storage");
    let dev = start(&["--data-dir", &moved]);
    assert_eq!(dev.ok(&["consume", "orders", "--exit-at-end", "--from=1h"]), "a\nb\n");
    assert_has(&dev.ok(&["topic", "sizes", "orders"]), "NOT-UPLOADED");
    let offsets = "PARTITION  LOCAL-START  TIERED-END  NOT-ON-LEADER\n0          2            2           0-1\n";
    assert_has(&dev.ok(&["topic", "describe", "orders"]), offsets);
    assert_has(&Console::of(&dev).get("/topics", NOTHING).body, " B remote");
    assert_has(&Console::of(&dev).get("/topics/orders/partitions", NOTHING).body, "Not uploaded");
    assert_eq!(
        dev.json(&["tiered-storage", "resolve-conflict", "--keep=bucket"]),
        json!({"approved": false, "conflict": null})
    );
    for switch_off in ["--set=remote.storage.enable=false", "--unset=remote.storage.enable"] {
        let question =
            dev.refusal(&["topic", "alter", "orders", switch_off, "--set=remote.log.delete.on.disable=true"]);
        assert_has(&question, "only in the bucket");
    }

    // The guide's second command puts the guard back.
    let switch_off = ["topic", "alter", "orders", "--yes", "--set=remote.storage.enable=false"];
    dev.ok(&[&switch_off[..], &["--set=remote.log.delete.on.disable=true"]].concat());
    dev.ok(&["topic", "alter", "orders", "--unset=remote.log.delete.on.disable"]);
    dev.ok(&["topic", "alter", "orders", TIERED]);
    assert_has(&dev.error(&switch_off), "without deleting remote data");
}

#[test]
fn the_rest_proxy_returns_no_empty_page_for_records_in_a_failing_store() {
    let folder = tempfile::tempdir().unwrap();
    let [bucket, away] = ["bucket", "away"].map(|name| folder.path().join(name));
    fs::create_dir(&bucket).unwrap();
    let dev = start(&[&format!("--tiered-storage=file://{}", bucket.display())]);
    create_topic(&dev);
    dev.ok_with(&["produce", "orders"], b"a\n");
    wait_until_only_remote(&dev);
    fs::rename(&bucket, &away).unwrap();
    let (api, path) = (ProxyApi::of_dev(&dev.ready), "/api/v1/topics/orders/partitions/0/records");
    assert_eq!(api.send(&format!("GET {path}"), "").unwrap().status, 503);
    assert_eq!(api.get(&format!("{path}?from=1")).unwrap()["records"], json!([]));
    fs::rename(&away, &bucket).unwrap();
    assert_eq!(api.get(&format!("{path}?waitMs=20000")).unwrap()["next"], 1);
}

#[test]
fn a_consumer_says_that_it_waits_for_the_bucket_and_health_names_the_partition() {
    let folder = tempfile::tempdir().unwrap();
    let [bucket, away] = ["bucket", "away"].map(|name| folder.path().join(name));
    fs::create_dir(&bucket).unwrap();
    let dev = start(&[&format!("--tiered-storage=file://{}", bucket.display()), "--set=replica.lag.time.max.ms=5000"]);
    create_topic(&dev);
    dev.ok_with(&["produce", "orders"], b"a\n");
    wait_until_only_remote(&dev);
    fs::rename(&bucket, &away).unwrap();
    let mut command = Command::new(BINARY);
    command.args(["consume", "orders", "--from=beginning", "--exit-at-end", "--bootstrap-server", dev.bootstrap()]);
    let mut consumer = Process::start("odradek", command, &folder.path().join("log")).unwrap();
    wait_until("the consumer explains its wait", || consumer.log_tail().contains("are only in the bucket"));
    wait_until("the read is reported", || {
        let health = dev.run_with(&["health"], b"").stdout;
        String::from_utf8_lossy(&health).contains("orders-0: remote read has made no progress")
    });
    fs::rename(&away, &bucket).unwrap();
    assert!(consumer.wait(TIMEOUT).unwrap().success(), "{}", consumer.log_tail());
    wait_until("the report ends", || status(&dev)["problems"] == json!([]));
}

#[test]
fn a_setting_removes_the_store_even_with_files() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("topic.yaml").display().to_string();
    let spec = json!({"clusterRef": {"name": "demo"}, "partitions": 1});
    let topic = json!({"apiVersion": "odradek.dev/v1alpha1", "kind": "Topic", "metadata": {"name": "t"}, "spec": spec});
    fs::write(&file, topic.to_string()).unwrap();
    let dev = Dev::start(&["--file", &file, "--set=remote.log.storage.system.enable=false"]);
    assert_eq!(dev.ready["tieredStorage"], Value::Null);
    assert_has(&dev.ok(&["tiered-storage", "status"]), "no object store");
    assert_has(&dev.ok(&["backup", "status"]), "Backup: off, since the brokers report no object store");
    assert_has(&dev.error(&["topic", "list", "--deleted"]), "no broker has reported");
    assert_has(&dev.error(&["topic", "create", "orders", TIERED]).to_lowercase(), "tiered storage");
}

#[test]
fn a_failing_store_is_shown_with_the_records_that_wait_for_it() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = folder.path().join("missing");
    let dev = start(&[&format!("--tiered-storage=file://{}", bucket.display())]);
    create_topic(&dev);
    dev.ok_with(&["produce", "orders"], b"a\n");
    wait_until("the failure and the backlog are reported", || {
        let status = status(&dev);
        status["brokers"][0]["store"] == "failing" && status["topics"][0]["tiered"]["pendingBytes"].as_i64() > Some(0)
    });
    let summary = "The object store fails for broker 0";
    for command in [&["health"][..], &["tiered-storage", "status"], &["backup", "status"]] {
        let output = dev.run_with(command, b"");
        assert_has(&String::from_utf8_lossy(&output.stdout), summary);
        assert_eq!(output.status.code(), Some(1));
    }
    assert_has(&Console::of(&dev).get("/", NOTHING).body, summary);

    fs::create_dir(&bucket).unwrap();
    wait_until_only_remote(&dev);
    wait_until("the probe succeeds", || status(&dev)["brokers"][0]["store"] == "available");
}

#[test]
fn an_older_copy_of_the_data_has_a_conflict_until_it_adopts_the_bucket() {
    let (folder, bucket) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let [original, copy] = ["original", "copy"].map(|name| folder.path().join(name).display().to_string());
    let store = format!("--tiered-storage=file://{}", bucket.path().display());
    let dev = start(&["--data-dir", &original, &store]);
    let snapshots = bucket.path().join(dev.json(&["health"])["clusterId"].as_str().unwrap()).join("snapshots");
    create_topic(&dev);
    dev.ok_with(&["produce", "orders"], b"a\n");
    wait_until_only_remote(&dev);
    assert_eq!(dev.stop(), Some(0));
    assert!(Command::new("cp").args(["-R", &original, &copy]).status().unwrap().success());
    let advice = format!("set --tiered-storage file://{}", bucket.path().display());
    assert_has(&start_error(&["--data-dir", &original]), &advice);
    assert_has(&start_error(&["--data-dir", &original, "--tiered-storage=file:///other"]), &advice);

    let dev = start(&["--data-dir", &original, &store]);
    dev.ok_with(&["produce", "orders"], b"b\n");
    wait_until_only_remote(&dev);
    let count_snapshots = || fs::read_dir(&snapshots).map_or(0, Iterator::count);
    let earlier = count_snapshots();
    // The copy may know the name of the first new snapshot, and the last one may be incomplete.
    wait_until("the bucket contains a snapshot that the copy does not know", || count_snapshots() >= earlier + 3);
    assert_eq!(dev.stop(), Some(0));

    let dev = start(&["--data-dir", &copy, &store]);
    wait_until("the copy has a conflict", || status(&dev)["conflict"].is_object());
    assert_has(&Console::of(&dev).get("/", NOTHING).body, "odradek tiered-storage resolve-conflict --keep bucket");
    assert_has(&dev.refusal(&["tiered-storage", "resolve-conflict", "--keep=bucket"]), "records are lost");
    assert_eq!(dev.json(&["tiered-storage", "resolve-conflict", "--keep=bucket", "--yes"])["approved"], true);
    wait_until("the conflict ends", || status(&dev).get("conflict") == Some(&Value::Null));
    assert_eq!(dev.ok(&["consume", "orders", "--exit-at-end"]), "a\nb\n");
    dev.ok_with(&["produce", "orders"], b"drill\n");
    wait_until_only_remote(&dev);
    assert_eq!(dev.stop(), Some(0));

    let dev = start(&["--data-dir", &original, &store]);
    wait_until("the original has a conflict", || status(&dev)["conflict"].is_object());
    dev.ok_with(&["produce", "orders"], b"c\n");
    assert_eq!(dev.json(&["tiered-storage", "resolve-conflict", "--keep=cluster", "--yes"])["approved"], true);
    wait_until_only_remote(&dev);
    assert_eq!(dev.ok(&["consume", "orders", "--exit-at-end"]), "a\nb\nc\n");
}

#[test]
fn a_store_is_checked_without_a_broker() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = folder.path().join("bucket");
    let url = format!("file://{}", bucket.display());
    let missing = run(&["tiered-storage", "check", &url]);
    assert_eq!(missing.status.code(), Some(1), "{missing:?}");
    assert_has(&String::from_utf8_lossy(&missing.stdout), "does not exist; create");

    fs::create_dir(&bucket).unwrap();
    let passed = run(&["tiered-storage", "check", &url, "--output=json"]);
    let report: Value = serde_json::from_slice(&passed.stdout).unwrap();
    assert!(passed.status.success() && report["usable"] == true, "{report}");
    let left: Vec<_> = fs::read_dir(&bucket).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, [".uploads"]);

    assert_eq!(run(&["tiered-storage", "check", &url, "--kms-key-id=a"]).status.code(), Some(2));
}
