// SPDX-License-Identifier: Apache-2.0
//! `odradek cluster`, and the commands that change brokers.
use odradek_harness::wait_until;
use serde_json::{Value, json};

use crate::assert_has;
use crate::process::Dev;

fn find(list: &Value, name: &str) -> Value {
    list.as_array().unwrap().iter().find(|one| one["name"] == name).unwrap().clone()
}

#[test]
fn a_setting_changes_for_one_broker_or_for_all_and_a_lower_retention_needs_a_confirmation() {
    let dev = Dev::start(&["--brokers=2"]);
    let retention = || {
        ["0", "1"].map(|broker| {
            let setting = find(&dev.json(&["broker", "settings", broker]), "log.retention.ms");
            format!("{} {}", setting["source"].as_str().unwrap(), setting["value"].as_str().unwrap_or_default())
        })
    };
    let before = retention();
    assert_has(&dev.refusal(&["broker", "alter", "all", "--set=log.retention.ms=1h"]), "falls from 7 d to 1 h");
    dev.ok(&["broker", "alter", "all", "--set=log.retention.ms=14d", "--dry-run"]);
    assert_eq!(retention(), before);

    assert_eq!(dev.ok(&["broker", "alter", "all", "--set=log.retention.ms=14d"]), "changed all brokers\n");
    dev.ok(&["broker", "alter", "1", "--set=log.retention.ms=1h", "--yes"]);
    assert_eq!(retention(), ["allBrokers 1209600000", "broker 3600000"]);
    assert_has(&dev.refusal(&["broker", "alter", "all", "--unset=log.retention.ms"]), "may keep fewer records");
    for broker in ["1", "all"] {
        dev.ok(&["broker", "alter", broker, "--unset=log.retention.ms", "--yes"]);
    }
    assert_eq!(retention(), before);

    assert_has(&dev.error(&["broker", "alter", "7", "--set=log.retention.ms=14d"]), "broker 7 does not exist");
    assert_has(&dev.error(&["broker", "alter", "0", "--set=broker.rack=a"]), "broker.rack");
    dev.ok(&["broker", "alter", "all", "--set=log.retention.paused=true"]);
    assert_has(&dev.refusal(&["broker", "alter", "all", "--unset=log.retention.paused"]), "Retention resumes");
}

#[test]
fn a_cluster_is_described_and_loses_an_unregistered_broker() {
    let dev = Dev::start(&["--brokers=3"]);
    let cluster = dev.json(&["cluster", "describe"]);
    assert!(cluster["id"].is_string() && cluster["brokers"] == json!([0, 1, 2]), "{cluster}");
    assert_eq!(cluster["quorum"]["replicas"].as_array().map(Vec::len), Some(3), "{cluster}");
    assert_has(&dev.ok(&["cluster", "describe"]), "active controller");
    assert_eq!(find(&dev.json(&["broker", "api-versions", "2"]), "Fetch")["key"], 1);

    let level = find(&cluster["features"], "odradek.level")["level"].to_string();
    assert_eq!(dev.ok(&["cluster", "upgrade", "--level", &level]), format!("odradek.level is already {level}\n"));
    assert_has(&dev.error(&["cluster", "upgrade", "--level=99", "--yes"]), "99");
    assert_has(&dev.refusal(&["cluster", "upgrade", "--level=1", "--feature=other"]), "odradek.level");

    assert_has(&dev.error(&["broker", "unregister", "2", "--yes"]), "broker 2 is running; stop it");
    dev.brokers(&["stop", "2"]);
    dev.ok(&["broker", "alter", "2", "--set=cordoned.log.dirs=*"]);
    assert_eq!(dev.ok(&["broker", "unregister", "2", "--yes"]), "unregistered broker 2\n");
    wait_until("the broker is unknown", || {
        !dev.run_with(&["broker", "alter", "2", "--set=cordoned.log.dirs=*", "--dry-run"], b"").status.success()
    });
}
