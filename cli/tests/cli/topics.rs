// SPDX-License-Identifier: Apache-2.0
//! `odradek topic`.
use serde_json::json;

use crate::process::{Dev, error_line};

#[test]
fn topics_are_created_changed_and_deleted() {
    let dev = Dev::start(&[]);
    assert_eq!(dev.ok(&["topic", "list"]), "TOPIC  PARTITIONS  REPLICAS\n");
    let create = ["topic", "create", "orders", "--partitions", "3", "--set", "retention.ms=60000"];
    assert_eq!(
        dev.ok(&[&create[..], &["--dry-run"]].concat()),
        "can create topic orders with 3 partitions and 1 replica\n"
    );
    assert_eq!(dev.json(&["topic", "list"]), json!([]));
    assert_eq!(dev.ok(&create), "created topic orders with 3 partitions and 1 replica\n");
    assert!(dev.error(&create).contains("topic orders exists already"));
    assert_eq!(dev.ok(&[&create[..], &["--if-not-exists"]].concat()), "topic orders exists already\n");

    dev.ok_with(&["produce", "orders", "--partition", "2"], b"one\ntwo\n");
    let described = dev.json(&["topic", "describe", "orders"]);
    assert_eq!(described["settings"], json!({"retention.ms": "60000"}));
    let third = json!({"partition": 2, "leader": 0, "replicas": [0], "inSync": [0], "startOffset": 0, "endOffset": 2});
    assert_eq!(described["partitions"][2], third);

    // A wrong setting leaves the number of partitions as it is.
    let wrong = dev.error(&["topic", "alter", "orders", "--partitions", "5", "--set", "retention.ms=soon"]);
    assert!(wrong.contains("topic orders") && wrong.contains("INVALID_CONFIG"), "{wrong}");
    let twice = dev.run_with(&["topic", "alter", "orders", "--set", "retention.ms=1", "--set", "retention.ms=2"], b"");
    assert!(twice.status.code() == Some(2) && error_line(&twice).contains("retention.ms"));
    let dry_run = ["topic", "alter", "orders", "--partitions", "5", "--dry-run"];
    assert_eq!(dev.ok(&dry_run), "can change topic orders\n");
    assert_eq!(dev.json(&["topic", "list"])[0]["partitions"], 3);
    dev.ok(&[
        "topic",
        "alter",
        "orders",
        "--partitions",
        "5",
        "--set",
        "max.message.bytes=2000",
        "--unset",
        "retention.ms",
        "--yes",
    ]);
    let described = dev.json(&["topic", "describe", "orders"]);
    assert_eq!(described["settings"], json!({"max.message.bytes": "2000"}));
    assert_eq!(described["partitions"].as_array().unwrap().len(), 5);
    let text = dev.ok(&["topic", "describe", "orders"]);
    assert!(text.starts_with("PARTITION  LEADER") && text.contains("max.message.bytes  2000"), "{text}");

    // Without a terminal there is no question, and nothing is deleted.
    let unconfirmed = dev.run_with(&["topic", "delete", "orders"], b"y\n");
    assert_eq!(unconfirmed.status.code(), Some(2));
    assert!(error_line(&unconfirmed).contains("--yes"));
    // Nor if one of the names is wrong.
    assert!(dev.error(&["topic", "delete", "orders", "missing", "--yes"]).contains("topic missing does not exist"));
    assert_eq!(dev.json(&["topic", "list"]).as_array().unwrap().len(), 1);
    assert_eq!(dev.ok(&["topic", "delete", "orders", "--yes"]), "deleted topic orders\n");
    assert_eq!(dev.json(&["topic", "list"]), json!([]));
}

#[test]
fn an_unknown_topic_is_named_with_the_command_that_creates_it() {
    let dev = Dev::start(&[]);
    for command in [&["topic", "describe"][..], &["produce"], &["consume"], &["consume", "--group", "g"]] {
        let line = dev.error(&[command, &["missing"]].concat());
        assert!(line.contains("topic missing does not exist") && line.contains("topic create missing"), "{line}");
    }
    // A wrong name does not create a topic or a group.
    assert_eq!(dev.json(&["topic", "list", "--internal"]), json!([]));
    dev.ok(&["topic", "create", "t"]);
    for command in [&["produce", "t", "-p", "7"][..], &["consume", "t", "-p", "7"]] {
        assert!(dev.error(command).contains("partition t-7 does not exist"));
    }
}
