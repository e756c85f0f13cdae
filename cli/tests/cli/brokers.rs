// SPDX-License-Identifier: Apache-2.0
//! `odradek health`, `odradek broker` and `odradek topic move`, with three brokers of which one fails.
use std::net::TcpStream;

use odradek_harness::wait_until;
use serde_json::{Value, json};

use crate::http::{Console, NOTHING};
use crate::process::Dev;

/// One field of each object in a list.
fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

/// The kinds of the problems, without those that depend on the disk of this machine. No volume may be blamed.
fn problems(dev: &Dev) -> Value {
    let output = dev.run_with(&["health", "-o", "json"], b"");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(!text.contains("errors of the volume"), "{text}");
    let mut kinds = column(&serde_json::from_slice::<Value>(&output.stdout).unwrap()["problems"], "kind");
    kinds.as_array_mut().unwrap().retain(|kind| kind != "volumeNearlyFull");
    assert_eq!(output.status.code(), Some(i32::from(kinds != json!([]))), "{kinds}");
    kinds
}

fn replicas(dev: &Dev, topic: &str) -> Value {
    dev.json(&["topic", "describe", topic])["partitions"][0]["replicas"].take()
}

fn move_to(dev: &Dev, topic: &str, brokers: &[i32]) {
    let to = brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    dev.ok(&["topic", "move", "start", &format!("{topic}-0"), "--to", &to, "--yes"]);
    wait_until("the move ends", || replicas(dev, topic) == json!(brokers));
}

#[test]
fn health_names_the_partitions_that_a_stopped_broker_harms() {
    let dev = Dev::start(&["--brokers", "3", "--racks", "a,b,c"]);
    dev.ok(&["topic", "create", "single", "--replicas", "1"]);
    dev.ok(&["topic", "create", "strict", "--replicas", "3", "--set", "min.insync.replicas=3"]);
    dev.ok(&["topic", "create", "usual", "--replicas", "3", "--set", "min.insync.replicas=2"]);
    dev.ok_with(&["produce", "single"], b"a\nb\n");
    // The end of the active controller would take longer.
    let states = dev.brokers(&["list"]);
    let victim = (0..3).find(|id: &usize| states[*id]["controller"] == false).unwrap();
    move_to(&dev, "single", &[i32::try_from(victim).unwrap()]);
    assert_eq!(dev.ok(&["consume", "single", "-e"]), "a\nb\n");
    wait_until("all replicas are in sync", || {
        let text = String::from_utf8(dev.run_with(&["health"], b"").stdout).unwrap();
        text.starts_with("All 3 partitions are available")
            && text.contains("\n3 of 3 brokers up, 3 topics\n")
            && problems(&dev) == json!([])
    });

    let brokers = dev.json(&["broker", "list"])["brokers"].take();
    assert_eq!((column(&brokers, "zone"), &brokers[victim]["replicas"]), (json!(["a", "b", "c"]), &json!(3)));
    assert!(brokers[0]["volumes"][0]["totalBytes"].as_i64().unwrap() > 0, "{brokers}");
    let id = victim.to_string();
    let largest = dev.json(&["broker", "describe", &id])["topics"][0].take();
    let sizes = dev.json(&["topic", "sizes"])["topics"][0].take();
    assert!(largest["name"] == "single" && largest["bytes"].as_i64().unwrap() > 0, "{largest}");
    assert_eq!((&sizes["records"], &sizes["bytes"]), (&json!(2), &largest["bytes"]));
    let settings = dev.json(&["broker", "settings", &id]);
    let rack = settings.as_array().unwrap().iter().find(|setting| setting["name"] == "broker.rack").unwrap();
    assert_eq!((&rack["value"], &rack["changed"]), (&brokers[victim]["zone"], &json!(true)));
    let first = dev.json(&["topic", "settings", "strict"])[0].take();
    assert_eq!((&first["name"], &first["source"]), (&json!("min.insync.replicas"), &json!("topic")));
    assert!(first["description"].is_string(), "{first}");
    for command in ["describe", "settings"] {
        assert!(dev.error(&["broker", command, "7"]).contains("odradek broker list"));
    }

    dev.brokers(&["kill", &id]);
    let expected = json!(["offline", "belowMinInSync", "brokerDown", "underReplicated"]);
    wait_until("the broker is fenced", || problems(&dev) == expected);
    let text = String::from_utf8(dev.run_with(&["health"], b"").stdout).unwrap();
    assert!(
        text.starts_with("1 partition has no leader\n2 of 3 brokers up") && text.contains("  single-0\n"),
        "{text}"
    );
    assert_eq!(dev.json(&["broker", "list"])["brokers"][victim]["state"], "down");
    let search = Console::of(&dev).get("/api/v1/topics/single/records?filter=a", NOTHING).body;
    assert!(search.contains(r#""leaderless":[0]"#) && search.contains(r#""complete":false"#), "{search}");

    // Without a leader to copy from, this move cannot end.
    let other = ((victim + 1) % 3).to_string();
    dev.ok(&["topic", "move", "start", "single-0", "--to", &other]);
    let moves = || dev.json(&["topic", "move", "list"])["moves"].take();
    wait_until("the move is listed", || column(&moves(), "removing") == json!([[victim]]));
    dev.brokers(&["restart", &id]);
    wait_until("the broker is in sync", || problems(&dev) == json!([]));
    wait_until("the move ends", || moves() == json!([]));
}

#[test]
fn a_move_is_checked_and_can_be_cancelled() {
    // With one byte a second, new replicas do not catch up.
    let dev = Dev::start(&["--brokers", "2", "--set", "follower.replication.throttled.rate=1"]);
    dev.ok(&["topic", "create", "wide", "--replicas", "2"]);
    assert_eq!(dev.run_with(&["topic", "move", "start", "wide-0", "--to", "0"], b"").status.code(), Some(2));
    for brokers in ["0,0", "0,7"] {
        assert_eq!(dev.run_with(&["topic", "move", "start", "wide-0", "--to", brokers], b"").status.code(), Some(2));
    }
    assert!(dev.error(&["topic", "move", "start", "wide-1", "--to", "0"]).contains("partition wide-1 does not exist"));
    assert!(dev.error(&["topic", "move", "cancel", "wide-0"]).contains("no replica of partition wide-0"));

    dev.ok(&["topic", "create", "t", "--replicas", "1"]);
    dev.ok_with(&["produce", "t"], format!("{}\n", "x".repeat(100_000)).repeat(150).as_bytes());
    let before = replicas(&dev, "t");
    let other = 1 - before[0].as_i64().unwrap();
    let start = ["topic", "move", "start", "t-0", "--to", &other.to_string()];
    let moves = || dev.json(&["topic", "move", "list"])["moves"].take();
    let plan = dev.json(&[&start[..], &["--dry-run"]].concat());
    assert_eq!((&plan["move"]["before"], &plan["move"]["after"], moves()), (&before, &json!([other]), json!([])));
    dev.ok(&start);
    wait_until("bytes are left", || moves()[0]["adding"][0]["bytesLeft"].as_i64().is_some_and(|left| left > 0));
    assert!(dev.error(&["topic", "move", "leader", "t-0", "--to", &before[0].to_string()]).contains("is being moved"));
    assert_eq!(dev.ok(&["topic", "move", "cancel", "t-0"]), "cancelled the move of partition t-0\n");
    wait_until("the old replicas are back", || moves() == json!([]) && replicas(&dev, "t") == before);
}

#[test]
fn a_log_level_applies_to_one_broker_until_it_ends_or_the_broker_restarts() {
    let dev = Dev::start(&["--brokers", "3"]);
    let levels = || column(&dev.json(&["broker", "log-level", "all", "--logger", "odradek_net"]), "level");
    let configured = levels();
    let changed = dev.json(&["broker", "log-level", "1", "debug"]);
    assert!(changed[0]["name"] == "root" && changed[0]["level"] == "DEBUG", "{changed}");
    assert_eq!(levels(), json!([configured[0], "DEBUG", configured[2]]));
    wait_until("a line of that level", || {
        for address in dev.bootstrap().split(',') {
            drop(TcpStream::connect(address));
        }
        let log = std::fs::read_to_string(dev.process.log()).unwrap();
        let lines: Vec<_> =
            log.lines().filter(|line| line.contains(" DEBUG ") && line.contains("odradek_net")).collect();
        assert!(lines.iter().all(|line| line.contains(r#"id="1""#)), "{log}");
        lines.len() > 3
    });
    for path in ["/brokers/1/loggers", "/api/v1/brokers/1/loggers"] {
        assert!(Console::of(&dev).get(path, NOTHING).body.contains("until the broker restarts"), "{path}");
    }
    dev.ok(&["broker", "log-level", "all", "--reset"]);
    assert_eq!(levels(), configured);

    dev.ok(&["broker", "log-level", "all", "ERROR", "--logger", "odradek_net", "--duration", "200ms"]);
    wait_until("the level ends", || levels() == configured);
    assert!(dev.error(&["broker", "log-level", "0", "info", "--logger", "net"]).contains("odradek_net, "));
    assert!(dev.error(&["broker", "log-level", "0", "--logger", "net"]).contains("odradek_net, "));
    assert!(dev.error(&["broker", "log-level", "7", "info"]).contains("odradek broker list"));

    dev.ok(&["broker", "log-level", "2", "error"]);
    dev.ok(&["broker", "log-level", "2", "trace"]);
    wait_until("both changes are logged", || {
        let log = std::fs::read_to_string(dev.process.log()).unwrap();
        log.contains("root=ERROR") && log.contains("root=TRACE")
    });
    dev.brokers(&["stop", "2"]);
    dev.brokers(&["restart", "2"]);
    wait_until("the broker has its configured levels", || levels() == configured);
}
