// SPDX-License-Identifier: Apache-2.0
//! `odradek queue create`, `list`, `describe`, `peek` and `purge`.
use serde_json::{Value, json};

use crate::assert_has;
use crate::process::Dev;
use crate::queues::{await_jobs, start, work};

/// The values that `odradek queue peek` shows.
fn peek(dev: &Dev, arguments: &[&str]) -> Vec<Value> {
    let peeked = dev.json(&[&["queue", "peek"], arguments].concat());
    peeked["records"].as_array().unwrap().iter().map(|record| record["value"].clone()).collect()
}

#[test]
fn a_queue_exists_from_its_creation_and_a_second_creation_resets_nothing() {
    let dev = start(&[]);
    assert_has(&dev.error(&["queue", "create", "new", "--attempts=0"]), "share.delivery.count.limit");
    assert_eq!(dev.json(&["queue", "create", "new"])["createdTopics"], json!(["new", "dlq.new"]));
    dev.ok(&["produce", "new", "--value=later", "--delay=2d"]);
    dev.ok_with(&["produce", "new"], b"a\nb\n");
    let listed = dev.json(&["queue", "list"])["queues"][0].take();
    assert_eq!(json!([listed["name"], listed["workers"], listed["unfinished"]]), json!(["new", 0, 3]));
    assert_eq!(dev.ok(&["consume", "new", "--queue=new", "-n1"]), "a\n");
    assert_has(&dev.ok(&["queue", "peek", "new"]), "up to 1 of these may be finished");

    let again = dev.json(&["queue", "create", "new", "--attempts=3"]);
    assert_eq!(json!([again["created"], again["createdTopics"]]), json!([false, []]));
    assert_eq!(again["changedSettings"], json!({"share.delivery.count.limit": "3"}));
    assert_eq!(dev.ok(&["consume", "new", "--queue=new", "-e"]), "b\n");

    dev.ok(&["group", "reset", "classic", "--offsets=new:0=1"]);
    for command in ["create", "describe", "peek", "purge"] {
        assert_has(&dev.error(&["queue", command, "classic"]), "not a queue");
    }
}

#[test]
fn jobs_and_dead_letters_are_shown_without_a_delivery_and_are_purged() {
    let dev = start(&[]);
    dev.ok_with(&["produce", "t", "-p0"], b"a\nb\nc\nd\n");
    dev.ok(&["queue", "create", "q", "--topic=t"]);
    assert_eq!(dev.json(&["queue", "create", "q"])["topic"], "t");
    assert_eq!(peek(&dev, &["q", "-n2"]), ["a", "b"]);
    assert_eq!(work(&dev, &["-n3", "--acknowledge=reject"])[0]["deliveryCount"], 1);
    await_jobs(&dev, [1, 0, 0, 3]);
    dev.ok(&["queue", "redrive", "q", "--filter=value=b", "--yes"]);
    assert_eq!(peek(&dev, &["q"]), ["d", "b"]);
    assert_eq!(peek(&dev, &["q", "--dead"]), ["a", "c"]);
    assert_eq!(dev.json(&["queue", "describe", "q"])["deadLetters"], 2);
    assert!(!dev.ok(&["queue", "list"]).contains("q.redrive"));

    assert_has(&dev.refusal(&["queue", "purge", "q"]), "Drop up to 2 unfinished jobs of queue q?");
    for target in [&["q"][..], &["q", "--dead"]] {
        assert_eq!(dev.json(&[&["queue", "purge", "--dry-run"], target].concat())["dropped"], 2);
        assert_eq!(peek(&dev, target).len(), 2);
        dev.ok(&[&["queue", "purge", "--yes"], target].concat());
        assert_eq!(peek(&dev, target).len(), 0);
    }
}
