// SPDX-License-Identifier: Apache-2.0
//! The console shows what a real capture reports, and only as far as the visitor's account may see it.
use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, ensure};
use odradek_harness::{TIMEOUT, TestFolder, eventually};
use serde_json::{Value, json};

use super::{Capture, wait_for};
use crate::console::manifest;
use crate::http::Console;
use crate::process::Dev;
use crate::security::succeed;
use crate::{ONE_OFFSETS_PARTITION, assert_has};

/// `shop` may describe the topic `logs` and the group `lake`, and may not read records.
const RESOURCES: &str = r"
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: shop}
spec:
  clusterRef: {name: demo}
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: logs}, operations: [Describe]}
    - {resource: {type: group, name: lake}, operations: [Describe]}
";

#[test]
fn the_console_shows_each_state_of_a_table_to_the_accounts_that_may_describe_it() -> Result<()> {
    let folder = TestFolder::create()?;
    let file = folder.path().join("all.yaml");
    std::fs::write(&file, manifest(1, RESOURCES))?;
    let dev = Dev::start(&["--file", file.to_str().unwrap(), "--no-console", ONE_OFFSETS_PARTITION]);
    let path = |user: &str, key: &str| Path::new(dev.ready["users"][user].as_str().unwrap()).join(key);
    let config = path("admin", "client.properties");
    let run = |line: &str, input| succeed(&config, &line.split(' ').collect::<Vec<_>>(), input);
    let console = Console::start(&config, &["--login"], Stdio::inherit());
    let session = |user| console.log_in(user, &std::fs::read_to_string(path(user, "password")).unwrap(), "/").cookie();
    let (admin, shop) = (session("admin"), session("shop"));
    // Waits for the topic, the group, the state and the lag of each table.
    let expect = |session: &str, expected: Value| {
        eventually(TIMEOUT, || {
            let tables = serde_json::from_str::<Value>(&console.get("/api/v1/tables", session).body)?["tables"].take();
            let row = |table: &Value| json!(["topic", "group", "state", "lag"].map(|field| &table[field]));
            ensure!(tables.as_array().into_iter().flatten().map(row).collect::<Value>() == expected, "{tables:#}");
            Ok(tables)
        })
    };
    let start = |group: &str, arguments: &[&str]| {
        let storage = format!("--storage={}/{group}", folder.path().display());
        let common = ["--command-config", config.to_str().unwrap(), "--interval=200ms", "--group", group, &storage];
        Capture::spawn(&[&common, arguments].concat())
    };
    assert_has(&console.get("/tables", &admin).body, "odradek capture orders --storage lake");

    run("produce logs --create", "1\nsecret-content\n3\n");
    run("produce secret-topic --create", "1\n");
    // The topic that does not exist cannot carry a report, and must not hide the others.
    let topics = ["missing:json", "logs:json", "secret-topic:json", "--on-bad-record=stop"];
    let (mut capture, mut other) = (start("lake", &topics)?, start("secret-group", &["logs:json"])?);
    let stopped = json!(["logs", "lake", "Stopped", 2]);
    let with_others = |state| json!([stopped, ["logs", "secret-group", state, 0], ["secret-topic", "lake", state, 0]]);
    assert_eq!(expect(&admin, with_others("Running"))?[1]["report"]["badRecords"], 1);
    let reason = expect(&shop, json!([stopped]))?[0]["report"]["reason"].take();
    let full_reason = wait_for(&mut capture, |_| true)?[1]["reason"].take();
    assert_has(reason.as_str().unwrap(), "bad record at partition 0, offset 1; to continue");
    assert_has(full_reason.as_str().unwrap(), &format!("{}. The error was: ", reason.as_str().unwrap()));
    for url in ["/tables", "/topics/logs/tables"] {
        assert_has(&console.get(url, &admin).body, "secret-group");
        let page = console.get(url, &shop).body;
        assert!(page.contains("Bad record at partition 0") && !page.contains("secret-"), "{page}");
    }
    assert_has(&console.get("/api/v1/topics/secret-topic/tables", &shop).body, "403");

    for process in [&mut capture.process, &mut other.process] {
        process.terminate(TIMEOUT)?;
    }
    expect(&admin, with_others("Ended"))?;

    // A table that cannot be opened has no position, and its capture ends at once. The reason must remain.
    run("topic delete logs --yes", "");
    run("produce logs --create", "4\n");
    let _capture = start("lake", &["logs:json"])?;
    let tables = expect(&shop, json!([["logs", "lake", "Stopped", null]]))?;
    assert_has(tables[0]["report"]["reason"].as_str().unwrap(), "=beginning");
    Ok(())
}
