// SPDX-License-Identifier: Apache-2.0
//! Compares the output for `fixtures/<name>.yaml` with `fixtures/<name>.txt`, and JSON with `fixtures/<name>.json`.
//! `UPDATE_EXPECTED=1 cargo test -p odradek status` updates these files.
use std::path::Path;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::page::Format;
use super::summary::Summary;
use super::text;

const FIXTURES: [&str; 5] = ["healthy", "rolling", "draining", "stalled", "created"];

fn fixture(name: &str) -> Value {
    let path = Path::new("src/status/fixtures").join(name).with_extension("yaml");
    serde_yaml::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

fn summary(resource: Value) -> Summary {
    Summary::new(serde_json::from_value(resource).unwrap())
}

fn render(summary: &Summary, colours: bool, width: Option<usize>) -> String {
    let now: Timestamp = "2026-08-01T12:00:00Z".parse().unwrap();
    text::render(summary, now, Format { colours, width })
}

fn assert_expected(file: &str, actual: &str) {
    let path = Path::new("src/status/fixtures").join(file);
    if std::env::var_os("UPDATE_EXPECTED").is_some() {
        std::fs::write(&path, actual).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(actual == expected, "the output differs from {}:\n{actual}", path.display());
}

/// 200 brokers in three zones. Four cannot pull their image.
fn large() -> Value {
    let zones = ["zone-a", "zone-b", "a-zone-whose-name-needs-a-line-of-its-own"];
    let broker = |id: usize| {
        let mut broker = json!({
            "id": id, "zone": zones[id % 3], "state": "Running", "ready": true, "partitions": 600 + id % 7,
        });
        if id % 50 == 7 {
            broker["state"] = "ImagePullBackOff".into();
            broker["ready"] = false.into();
            broker["blockedBy"] = format!("Back-off pulling image for pod large-{id}-0").into();
            broker["blockedSince"] = format!("2026-08-01T11:{:02}:00Z", 59 - id % 3).into();
        }
        broker
    };
    json!({
        "metadata": {"name": "large", "namespace": "shop", "generation": 1},
        "spec": {"version": "0.1.0", "replicas": 200},
        "status": {
            "observedGeneration": 1, "version": "0.1.0", "controller": 3,
            "brokers": (0..200).map(broker).collect::<Vec<_>>(),
            "conditions": [
                {"type": "Ready", "status": "False", "reason": "Waiting", "message": "196 of 200 brokers are ready"},
                {"type": "Available", "status": "True", "reason": "PartitionsOnline", "message": ""},
            ],
        },
    })
}

#[test]
fn each_state_has_the_expected_text() {
    for name in FIXTURES {
        assert_expected(&format!("{name}.txt"), &render(&summary(fixture(name)), false, Some(100)));
    }
}

#[test]
fn two_hundred_brokers_fit_a_small_terminal() {
    let text = render(&summary(large()), false, Some(80));
    assert_expected("large.txt", &text);
    assert!(text.lines().count() < 24);
}

#[test]
fn the_json_output_is_stable() {
    assert_expected("draining.json", &(serde_json::to_string_pretty(&summary(fixture("draining"))).unwrap() + "\n"));
}

#[test]
fn no_line_is_wider_than_the_terminal() {
    for resource in FIXTURES.map(fixture).into_iter().chain([large()]) {
        let summary = summary(resource);
        for width in [80, 100, 150] {
            let text = render(&summary, false, Some(width));
            assert!(text.lines().all(|line| line.chars().count() <= width), "{width} columns:\n{text}");
        }
        // Without a terminal, each message is on one line.
        assert!(summary.ready == Some(true) || render(&summary, false, None).contains(&summary.message));
    }
}

#[test]
fn colours_do_not_change_the_text() {
    for name in FIXTURES {
        let summary = summary(fixture(name));
        let coloured = render(&summary, true, Some(80));
        let without_codes: String = coloured
            .split('\x1b')
            .enumerate()
            .map(|(index, part)| if index == 0 { part } else { part.split_once('m').unwrap().1 })
            .collect();
        assert!(coloured.contains('\x1b'));
        assert_eq!(without_codes, render(&summary, false, Some(80)));
    }
}

#[test]
fn a_cluster_is_not_ready_while_its_latest_spec_is_unknown_to_the_operator() {
    let mut resource = fixture("healthy");
    resource["metadata"]["generation"] = 3.into();
    let summary = summary(resource);
    assert_eq!((summary.ready, summary.available, &*summary.reason), (None, Some(true), "NotReconciled"));
    let text = render(&summary, false, None);
    assert!(text.contains("◐ Available: NotReconciled\n") && text.contains("kubectl get deployments"), "{text}");
}

#[test]
fn every_field_can_be_missing() {
    let empty = json!({"metadata": {"name": "orders"}, "status": {"brokers": [{"id": 1}], "rebalance": {}}});
    let text = render(&summary(empty), false, None);
    assert!(text.starts_with("Cluster orders\n◐ Unknown: NotReconciled\n"), "{text}");
    assert!(text.ends_with("\n  ◐ 1  Not ready\n"), "{text}");
}

/// The command reads the resource without the types of the CRD. This test fails if they rename a field.
#[test]
fn the_fields_have_the_names_of_the_crd() {
    for name in FIXTURES {
        let resource = fixture(name);
        let typed: odradek_crds::Cluster = serde_json::from_value(resource.clone()).unwrap();
        assert_eq!(summary(serde_json::to_value(typed).unwrap()), summary(resource));
    }
}

#[test]
fn a_service_is_shown_with_its_problem() {
    for (field, condition, title) in
        [("schemaRegistry", "SchemaRegistryReady", "Schema registry"), ("restProxy", "RestProxyReady", "REST proxy")]
    {
        let mut resource = fixture("healthy");
        resource["status"][field] = json!({"url": "https://c.shop.svc"});
        let failed = json!({"type": condition, "status": "False", "reason": "PodNotReady", "message": "no node"});
        resource["status"]["conditions"].as_array_mut().unwrap().push(failed);
        let text = render(&summary(resource), false, None);
        assert!(text.contains(&format!("{title}: https://c.shop.svc\n")), "{text}");
        assert!(text.contains("no node"), "{text}");
    }
}

#[test]
fn the_error_of_the_object_store_is_shown_although_the_cluster_is_ready() {
    let mut resource = fixture("healthy");
    let failed = json!({"type": "BucketReady", "status": "False", "reason": "StoreError", "message": "denied"});
    resource["status"]["conditions"].as_array_mut().unwrap().push(failed);
    let text = render(&summary(resource), false, None);
    assert!(text.contains("denied"), "{text}");
}

#[test]
fn a_connect_counts_workers_and_a_connector_tasks() {
    for (kind, status, expected) in [
        ("Connect", json!({"workersReady": "1/2"}), "Connect a, 1/2 workers ready"),
        ("Connector", json!({"state": "Running", "tasksRunning": "0/1"}), "Connector a, Running, 0/1 tasks running"),
    ] {
        let resource = json!({"kind": kind, "metadata": {"name": "a"}, "spec": {"replicas": 2}, "status": status});
        assert_eq!(render(&summary(resource), false, None).lines().next(), Some(expected));
    }
}

#[test]
fn the_restore_the_recovery_point_and_the_unprotected_topics_are_shown() {
    let mut resource = fixture("healthy");
    resource["status"]["conditions"].as_array_mut().unwrap().extend([
        json!({"type": "Restored", "status": "True", "reason": "Done", "message": "restored snapshot 7"}),
        json!({"type": "BackedUp", "status": "False", "reason": "Behind", "message": "orders-3 has no leader"}),
    ]);
    assert!(render(&summary(resource.clone()), false, None).contains("Backup: recovery point unknown\n"));
    resource["status"]["backup"] =
        json!({"recoveryPoint": "2026-08-01T11:00:00Z", "unprotectedTopics": ["a", "b"], "unprotectedTopicCount": 5});
    let text = render(&summary(resource), false, None);
    for part in
        ["Restore: Done", "snapshot 7", "point 2026-08-01T11:00:00Z (", "a, b and 3 more", "orders-3 has no leader"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn the_verdict_of_balancing_is_shown_once_with_loads_and_moves() {
    let mut resource = fixture("healthy");
    let idle = render(&summary(resource.clone()), false, None);
    resource["status"]["rebalance"] = json!({"state": "Complete", "automatic": {"reason": "Complete"}});
    assert_eq!(render(&summary(resource.clone()), false, None), idle);
    for (reason, status) in [("Waiting", "Unknown"), ("Uneven", "False")] {
        resource["status"]["rebalance"]["automatic"] = json!({
            "reason": reason, "message": "why",
            "loads": [{"id": 0, "loadPercent": 55}, {"id": 1, "loadPercent": 145}],
            "moves": [{"time": "2026-08-01T11:55:00Z", "description": "orders-3: leader 1 -> 0"}],
        });
        let conditions = resource["status"]["conditions"].as_array_mut().unwrap();
        conditions.retain(|condition| condition["type"] != "Balanced");
        conditions.push(json!({"type": "Balanced", "status": status, "reason": reason, "message": "why"}));
        let details = "  why
  Load compared with the mean: 1.45x on broker 1, 0.55x on broker 0
  Recent moves:
    orders-3: leader 1 -> 0 (5m)
";
        assert_eq!(render(&summary(resource.clone()), false, None), format!("{idle}\nBalancing: {reason}\n{details}"));
        let balancing = super::for_console(serde_json::from_value(resource.clone()).unwrap()).balancing.unwrap();
        assert!(balancing.reason == reason && balancing.moves[0].time_ms.is_some(), "{balancing:?}");
    }
}
