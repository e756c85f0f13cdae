// SPDX-License-Identifier: Apache-2.0
//! Changes that lose records ask first, searches are bounded, and text from the cluster is harmless.
use std::io::{BufRead as _, BufReader};

use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::{Random, wait_until};
use serde_json::json;

use crate::http::{Console, NOTHING};
use crate::process::Dev;
use crate::{ONE_OFFSETS_PARTITION, assert_has};

#[test]
fn a_reset_asks_before_it_skips_records_and_takes_no_time_for_an_offset() {
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION]);
    for _ in 0..3 {
        dev.ok(&["produce", "t", "--create", "--value", "a"]);
    }
    dev.ok(&["group", "reset", "g", "--offsets", "t-0=0"]);
    let committed = || dev.json(&["group", "describe", "g"])["partitions"][0]["committed"].take();
    let preview = |to: &str| Console::of(&dev).get(&format!("/group/reset?name=g&to={to}"), NOTHING).body;
    let time = dev.records("t", &[])[1]["timestamp"].to_string();
    for text in [
        dev.refusal(&["group", "reset", "g", "--to", &time, "--yes"]),
        dev.refusal(&["consume", "t", "-e", "--from", &time]),
        dev.refusal(&["consume", "t", "--until", &time]),
        dev.refusal(&["consume", "t", "-e", "--group", "g", "--from", &time]),
        preview(&time),
    ] {
        assert_has(&text, "far beyond the end, which is 3");
    }
    for text in [dev.refusal(&["group", "reset", "g", "--to", "9"]), preview("9")] {
        assert_has(&text, "Partition t-0 has no offset 9, so it gets its end, 3.");
        assert_has(&text, "The group skips up to 3 unread records.");
    }
    assert_eq!(committed(), 0);
    dev.ok(&["group", "reset", "g", "--to", &format!("@{time}"), "--yes"]);
    assert_eq!(committed(), 1);
}

#[test]
fn a_reset_counts_the_records_that_exist_also_without_a_committed_offset() {
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION]);
    dev.ok(&["topic", "create", "t", "--partitions", "2"]);
    for partition in ["0", "1"] {
        dev.ok_with(&["produce", "t", "-p", partition], b"0\n1\n2\n");
    }
    dev.ok(&["group", "reset", "g", "--offsets", "t-0=0"]);
    dev.ok(&["topic", "trim", "t", "--before", "1", "--yes"]);
    let preview = Console::of(&dev).get("/group/reset?name=g&topic=t&to=end", NOTHING).body;
    for text in [dev.refusal(&["group", "reset", "g", "--topic", "t", "--to", "end"]), preview] {
        assert_has(&text, "skips up to 4 unread records");
    }
    dev.ok(&["group", "reset", "g", "--topic", "t", "--to", "beginning"]);
}

#[test]
fn fewer_replicas_and_a_shorter_retention_need_a_confirmation() {
    let dev = Dev::start(&["--brokers", "3"]);
    dev.ok(&["topic", "create", "t", "--replicas", "3"]);
    let console = Console::of(&dev);
    let state = || {
        let topic = dev.json(&["topic", "describe", "t"]);
        json!([topic["settings"]["retention.ms"], topic["partitions"][0]["replicas"].as_array().unwrap().len()])
    };
    for (command, page, form, warning, changed) in [
        (
            "topic alter t --set retention.ms=7",
            "change-settings",
            "settings=retention.ms%3D7",
            "from 7 d to 7 ms",
            json!(["7", 3]),
        ),
        ("topic move start t-0 --to 1", "move-replicas", "partition=0&replicas=1", "fall from 3 to 1", json!(["7", 1])),
    ] {
        let (before, url) = (state(), format!("/topics/t/{page}"));
        assert_has(&dev.refusal(&command.split(' ').collect::<Vec<_>>()), warning);
        let question = console.post(&format!("{url}?confirmed=true"), NOTHING, form);
        assert_has(&question.body, warning);
        assert_has(&question.body, "name=\"confirmed\"");
        assert_eq!((question.status, state()), (409, before));
        let confirm = |shown: &str| console.post(&url, NOTHING, &format!("{form}&confirmed=true&warning={shown}"));
        assert_eq!(confirm("that of another change").status, 409);
        let (_, rest) = question.body.split_once("name=\"warning\" value=\"").unwrap();
        assert_eq!(confirm(rest.split_once('"').unwrap().0).status, 303);
        wait_until(command, || state() == changed);
    }
    dev.ok(&["topic", "alter", "t", "--set", "retention.ms=-1"]);
}

#[test]
fn a_trim_deletes_only_what_was_confirmed() {
    let dev = Dev::start(&[]);
    dev.ok_with(&["produce", "t", "--create"], b"0\n1\n2\n");
    assert_has(&dev.refusal(&["topic", "trim", "t", "--before", "end"]), "Delete up to 3 records of topic t");
    assert_has(&dev.refusal(&["topic", "trim", "t", "--before", "4", "--yes"]), "beyond the end");
    assert_has(&dev.ok(&["topic", "trim", "t", "--before", "end", "--dry-run"]), "would delete up to 3 records");
    dev.ok(&["topic", "trim", "t", "--before", "2", "--yes"]);
    dev.ok(&["topic", "alter", "t", "--set", "cleanup.policy=compact", "--yes"]);
    assert_has(&dev.error(&["topic", "trim", "t", "--before", "end", "--yes"]), "cleanup.policy");
    assert_has(&dev.error(&["produce", "t", "--value", "no key"]), "1 invalid record in the batch: ");
    assert_eq!(dev.ok(&["consume", "t", "-e"]), "2\n");
}

#[test]
fn a_search_ends_before_a_record_that_exceeds_its_budget() {
    let dev = Dev::start(&[]);
    dev.ok_with(&["produce", "t", "--create"], "ab".repeat(450_000).as_bytes());
    let search = |pattern: &str| {
        Console::of(&dev).get(&format!("/api/v1/topics/t/records?filter=value~{pattern}"), NOTHING).body
    };
    // One more than an address may have at a time.
    for _ in 0..3 {
        assert_has(&search("%5Bab%5D*a%5Bab%5D%7B3000%7D%5Bcd%5D"), "too long for the large record at offset 0");
    }
    assert_has(&search("a.a"), r#""matched":1"#);
}

#[test]
fn a_search_ends_with_its_request() {
    let dev = Dev::start(&[]);
    // Each record is within the budget, and all of them take many minutes.
    let mut random = Random::new(7);
    let line: String = (0..5000).map(|_| if random.between(0, 99) < 50 { 'a' } else { 'b' }).collect();
    dev.ok_with(&["produce", "t", "--create"], (line + "\n").repeat(4000).as_bytes());
    let (console, path) = (Console::of(&dev), "/api/v1/topics/t/records?limit=1&filter=value~");
    let start = |_| {
        let stream = console.open(&format!("GET {path}%5Bab%5D*a%5Bab%5D%7B3000%7D%5Bcd%5D"), &[], "");
        let mut lines = BufReader::new(stream).lines();
        assert!(lines.any(|line| line.unwrap().starts_with(r#"{"type":"start""#)));
        lines
    };
    let searches = [0, 1].map(start);
    let status = || console.get(&format!("{path}a"), NOTHING).status;
    assert_eq!(status(), 429);
    drop(searches);
    wait_until("the address may search again", || status() == 200);
}

#[test]
fn a_name_neither_controls_a_terminal_nor_hides_in_a_page() {
    const NAME: &str = "a\u{1b}[2J\u{1b}]0;x\u{7}\nforged\u{9b}\u{202e}\u{115f}";
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION]);
    dev.ok(&["topic", "create", "t"]);
    dev.ok(&["group", "reset", NAME, "--offsets", "t-0=0"]);
    assert_eq!(dev.json(&["group", "list"])[0]["name"], NAME);
    assert_has(&Console::of(&dev).get("/groups", NOTHING).body, "data-invisible=\"U+202E\"");
    let producer = TransactionalProducer::start(dev.bootstrap(), NAME).unwrap();
    producer.begin().unwrap();
    producer.write("t", 0, "a").unwrap();
    for command in [
        &["group", "list"][..],
        &["group", "list", "-o", "json"],
        &["group", "lag"],
        &["group", "describe", NAME],
        &["group", "describe", &NAME[1..]],
        &["group", "delete", NAME],
        &["group", "delete", NAME, "--yes"],
        &["transaction", "list"],
        &["transaction", "list", "--topic", "t"],
        &["transaction", "describe", NAME],
        &["transaction", "abort", NAME],
        &["transaction", "abort", NAME, "--yes"],
    ] {
        let output = dev.run_with(command, b"");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_has(&text, "forged");
        assert!(
            !text.contains(['\u{1b}', '\u{7}', '\u{9b}', '\u{202e}', '\u{115f}']) && !text.contains("\nforged"),
            "{text:?}"
        );
    }
}
