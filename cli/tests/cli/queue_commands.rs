// SPDX-License-Identifier: Apache-2.0
//! `odradek queue create`, `list`, `describe`, `peek`, `purge` and `delete`.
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

    dev.ok(&["group", "reset", "classic", "--offsets=new-0=1"]);
    for command in ["create", "describe", "peek", "purge", "delete"] {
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

/// The topics, the groups, and the settings of queue `new`.
fn inventory(dev: &Dev) -> [Value; 3] {
    [&["topic", "list"][..], &["queue", "list"], &["group", "settings", "new"]].map(|command| dev.json(command))
}

#[test]
fn an_option_is_obeyed_or_refused_and_a_refusal_leaves_nothing_behind() {
    let dev = start(&[]);
    dev.ok(&["topic", "create", "dlq.plain"]);
    let before = inventory(&dev);
    for (options, reason) in [
        ("--dead-letter-topic=failed", "must begin with"),
        ("--dead-letter-topic=dlq.plain", "group.enable=true"),
        ("--topic=t.redriven", "redrives use the name"),
        // Each topic is valid alone, so the first one has to be deleted again.
        ("--topic=dlq.a_b --dead-letter-topic=dlq.a.b", "collides"),
        ("--replicas=2", "eplication factor"),
        ("--attempts=0", "1 to 1000"),
        ("--attempts=1001", "1 to 1000"),
        ("--lock=13h", "43200000"),
        ("--backoff=30d", "share.retry.backoff.ms"),
        ("--backoff=1h --set=share.retry.backoff.max.ms=1000", "must not exceed"),
        ("--attempts=2 --set=share.delivery.count.limit=3", "to both"),
    ] {
        let output =
            dev.run_with(&["queue", "create", "new"].into_iter().chain(options.split(' ')).collect::<Vec<_>>(), b"");
        assert_has(&String::from_utf8_lossy(&output.stderr), reason);
        assert_eq!(inventory(&dev), before, "{options}");
    }
    let created = dev.json(&["queue", "create", "new", "--backoff=1h"]);
    assert_eq!(created["changedSettings"]["share.retry.backoff.max.ms"], "28800000");
    assert_has(&dev.ok(&["queue", "create", "new", "--backoff=1h", "--attempts=6"]), "stops doubling at 8 h");
}

#[test]
fn a_deleted_queue_leaves_only_its_topics() {
    let dev = start(&[]);
    let defaults = dev.json(&["group", "settings", "other"]);
    dev.ok(&["produce", "t", "--value=a"]);
    work(&dev, &["--acknowledge=reject"]);
    await_jobs(&dev, [0, 0, 0, 1]);
    dev.ok(&["queue", "redrive", "q", "--yes"]);
    assert_eq!(dev.json(&["queue", "delete", "q", "--dry-run"])["groups"], json!(["q", "q.redrive"]));
    assert_has(&dev.refusal(&["queue", "delete", "q"]), "1 unfinished job?");
    assert_has(&dev.ok(&["queue", "delete", "q", "--yes"]), "odradek topic delete dlq.t");
    assert_eq!([dev.json(&["group", "list"]), dev.json(&["group", "settings", "q"])], [json!([]), defaults.clone()]);
    assert_has(&dev.error(&["queue", "delete", "q", "--yes"]), "does not exist");

    for topic in ["t", "u"] {
        assert_eq!(dev.json(&["queue", "create", "q", "--topic", topic])["deadLetterTopic"], format!("dlq.{topic}"));
        assert_has(&dev.ok(&["group", "delete", "q", "--yes"]), "odradek queue delete q");
    }
    dev.ok(&["group", "reset", "q.redrive", "--offsets=t-0=0"]);
    assert_has(&dev.ok(&["queue", "delete", "q", "--yes"]), "q.redrive stays");
    assert_eq!(dev.json(&["group", "settings", "q"]), defaults);
}

#[test]
fn the_counts_begin_again_in_topics_that_are_created_again() {
    let dev = start(&["--brokers=3"]);
    dev.ok(&["queue", "create", "q", "--topic=t"]);
    for _ in 0..2 {
        dev.ok_with(&["produce", "t", "-p0"], b"a\nb\n");
        await_jobs(&dev, [2, 0, 0, 0]);
        work(&dev, &["--acknowledge=reject"]);
        await_jobs(&dev, [0, 0, 0, 2]);
        assert_eq!(dev.json(&["queue", "describe", "q"])["deadLetters"], 2);
        assert_eq!(dev.json(&["queue", "redrive", "q", "--filter=value=b", "--yes"])["redriven"], 1);
        dev.ok(&["topic", "delete", "t", "dlq.t", "--yes"]);
        dev.ok(&["topic", "create", "t", "--partitions=3"]);
        dev.ok(&["topic", "create", "dlq.t", "--set=errors.deadletterqueue.group.enable=true"]);
    }
}

#[test]
fn likely_mistakes_get_a_warning() {
    let dev = start(&[]);
    dev.ok(&["queue", "create", "mailers", "--topic=t"]);
    assert_has(&dev.warnings(&["consume", "t", "--queue=mailerz", "-e"]), "did you mean mailers?");
    let warnings = dev.warnings(&["produce", "t", "--value=a", "--delay=30m"]);
    assert!(warnings.contains("queue mailerz ignores --delay") && !warnings.contains("mailers"), "{warnings}");
    dev.ok(&["topic", "create", "u", "--set=cleanup.policy=compact", "--set=message.timestamp.type=LogAppendTime"]);
    assert_has(&dev.ok(&["queue", "create", "u"]), "compaction removes an unfinished job");
    assert_has(&dev.warnings(&["produce", "u", "--key=a", "--value=a", "--delay=1m"]), "--delay has no effect");
}
