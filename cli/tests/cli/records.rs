// SPDX-License-Identifier: Apache-2.0
//! `odradek produce`, `odradek consume` and `odradek copy`.
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};

use odradek_harness::wait_until;
use serde_json::{Value, json};

use crate::process::Dev;
use crate::signal;

#[test]
fn records_keep_their_bytes() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "t"]);
    let separated = ["produce", "t", "--key-separator", "::", "-H", "trace=7", "-H", "empty="];
    let wrote = dev.ok_with(&separated, b"k::v::w\n::\n\xff\xfe::\x80\nk::last line without an end");
    assert_eq!(wrote, "wrote 4 records to t\n");
    dev.ok_with(&["produce", "t", "--key-separator", ":", "--empty-as-null", "-z", "zstd"], b"k:\n");
    dev.ok_with(&["produce", "t", "--key", "fixed", "--acks", "1", "-z", "lz4"], b"\n\n");
    dev.ok_with(&["produce", "t", "--acks", "0"], b"unacknowledged\n");
    wait_until("records with acks=0 arrive", || dev.records("t", &[]).len() == 8);
    let records = dev.records("t", &[]);
    let headers = json!([{"key": "trace", "value": "7"}, {"key": "empty", "value": ""}]);
    let expected = [
        json!({"key": "k", "value": "v::w", "headers": headers}),
        json!({"key": "", "value": "", "headers": headers}),
        json!({"key": "//4=", "keyBase64": true, "value": "gA==", "valueBase64": true, "headers": headers}),
        json!({"key": "k", "value": "last line without an end", "headers": headers}),
        json!({"key": "k", "value": null, "headers": []}),
        json!({"key": "fixed", "value": "", "headers": []}),
        json!({"key": "fixed", "value": "", "headers": []}),
        json!({"key": null, "value": "unacknowledged", "headers": []}),
    ];
    for (offset, (record, mut expected)) in records.into_iter().zip(expected).enumerate() {
        assert!(record["timestamp"].as_i64().unwrap() > 1_700_000_000_000);
        expected["topic"] = "t".into();
        expected["partition"] = 0.into();
        expected["offset"] = offset.into();
        expected["timestamp"] = record["timestamp"].clone();
        assert_eq!(record, expected);
    }
    let text = dev.run_with(&["consume", "t", "--exit-at-end", "--key-separator", "=", "--from", "2", "-n", "3"], b"");
    assert_eq!(text.stdout, b"\xff\xfe=\x80\nk=last line without an end\nk=\n");

    // The lines before a wrong one are written, and counted.
    let wrong = dev.run_with(&["produce", "t", "--key-separator", ":"], b"a:1\nb:2\nc\nd:4\n");
    let error = crate::error_line(&wrong);
    assert!(error.contains("wrote only 2 records to t: line 3 has no key separator"), "{error}");
    assert_eq!((wrong.status.code(), dev.records("t", &["--from", "8"]).len()), (Some(1), 2));
}

#[test]
fn positions_select_records() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "t", "--partitions", "2"]);
    dev.ok_with(&["produce", "t", "-p", "0"], b"0\n1\n2\n3\n");
    let between = dev.records("t", &[])[3]["timestamp"].as_i64().unwrap() + 1;
    wait_until("a later timestamp", || jiff::Timestamp::now().as_millisecond() > between);
    dev.ok_with(&["produce", "t", "-p", "0"], b"4\n");
    dev.ok_with(&["produce", "t", "-p", "1"], b"5\n6\n");
    let values = |arguments: &[&str]| {
        let mut values: Vec<_> = dev.records("t", arguments).iter().map(|record| record["value"].clone()).collect();
        values.sort_by_key(ToString::to_string);
        values.iter().map(|value| value.as_str().unwrap()).collect::<String>()
    };
    assert_eq!(values(&[]), "0123456");
    assert_eq!(values(&["--from", "end"]), "");
    assert_eq!(values(&["--from", "-1"]), "46");
    assert_eq!(values(&["--from", "-100"]), "0123456");
    assert_eq!(values(&["--from", "1"]), "12346");
    assert_eq!(values(&["--from", "1d"]), "0123456");
    let time = utc_time(between);
    assert_eq!(values(&["--from", &time]), "456");
    assert_eq!(values(&["-p", "1"]), "56");
    assert_eq!(values(&["-p", "0", "--from", "2", "-n", "2"]), "23");
}

#[test]
fn a_filter_finds_records_and_a_copy_keeps_their_keys_and_headers() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "dead", "--partitions", "2"]);
    dev.ok(&["topic", "create", "t"]);
    let lines = b"a:{\"id\":9007199254740992}\n\xff:{\"id\":9007199254740993}\nc:\n";
    dev.ok_with(&["produce", "dead", "-p", "0", "--key-separator", ":", "--empty-as-null", "-H", "try=3"], lines);
    dev.ok(&["produce", "dead", "-p", "1", "--value", "{\n\"id\": 1, \"card\": 4111}"]);
    let found = |filter: &str, more: &[&str]| {
        let records = dev.records("dead", &[&["--filter", filter], more].concat());
        records.iter().map(|record| format!("{}:{}", record["partition"], record["offset"])).collect::<Vec<_>>()
    };
    assert_eq!(found("value.id=9007199254740993", &[]), ["0:1"]);
    assert_eq!(found("-header.try=3", &[]), ["1:0"]);
    assert_eq!(found("value=null", &["-n", "1"]), ["0:2"]);
    assert!(found("nothing", &[]).is_empty());

    let error = dev.error(&["copy", "dead", "t", "-r", "0:1", "-r", "0:3"]);
    assert!(error.contains("no record at offset 3") && dev.records("t", &[]).is_empty(), "{error}");
    let copy = ["copy", "dead", "t", "-r", "0:2", "-r", "1:0", "-r", "0:1", "--mask", "dead:value.card"];
    assert_eq!(dev.ok(&copy), "copied 3 records to t\n");
    let content = |record: &Value| json!([record["key"], record["value"], record["headers"]]);
    let headers = json!([{"key": "try", "value": "3"}]);
    let expected = [
        json!(["/w==", "{\"id\":9007199254740993}", headers]),
        json!(["c", null, headers]),
        json!([null, "{\n\"id\": 1, \"card\": \"***\"}", []]),
    ];
    assert_eq!(dev.records("t", &[]).iter().map(content).collect::<Vec<_>>(), expected);
}

/// RFC 3339 in UTC with milliseconds.
fn utc_time(ms: i64) -> String {
    jiff::Timestamp::from_millisecond(ms).unwrap().to_string()
}

#[test]
fn a_topic_may_allow_only_smaller_batches() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "t", "--set", "max.message.bytes=1000"]);
    let lines: String = (0..500).fold(String::new(), |mut lines, number| {
        let _ = writeln!(lines, "{number:0>100}");
        lines
    });
    assert_eq!(dev.ok_with(&["produce", "t"], lines.as_bytes()), "wrote 500 records to t\n");
    assert_eq!(dev.ok(&["consume", "t", "--exit-at-end"]), lines);
    let large = dev.run_with(&["produce", "t"], format!("small\n{}\n", "x".repeat(2000)).as_bytes());
    let error = crate::error_line(&large);
    assert!(error.contains("wrote only 1 record to t") && error.contains("max.message.bytes"), "{error}");
}

/// Records with 1,000 keys, of which each has increasing numbers.
fn numbered_lines(numbers: std::ops::Range<usize>) -> String {
    numbers.fold(String::new(), |mut lines, number| {
        let _ = writeln!(lines, "{}:{number}", number % 1000);
        lines
    })
}

#[test]
fn each_record_is_written_once_although_brokers_fail() {
    const COUNT: usize = 60_000;
    let dev = Dev::start(&["--brokers", "3"]);
    dev.ok(&["topic", "create", "t", "--partitions", "6", "--replicas", "3"]);
    let mut producer =
        dev.command(&["produce", "t", "--key-separator", ":", "-z", "lz4", "-o", "json"]).spawn().unwrap();
    let mut input = producer.stdin.take().unwrap();
    let mut consumer = dev.command(&["consume", "t", "-o", "json", "-n", &COUNT.to_string()]).spawn().unwrap();
    let output = BufReader::new(consumer.stdout.take().unwrap());
    let reader = std::thread::spawn(move || {
        output.lines().map(|line| serde_json::from_str(&line.unwrap()).unwrap()).collect::<Vec<Value>>()
    });
    for broker in 0..3 {
        let part = COUNT / 3;
        input.write_all(numbered_lines(broker * part..broker * part + part / 2).as_bytes()).unwrap();
        dev.brokers(&["kill", &broker.to_string()]);
        input.write_all(numbered_lines(broker * part + part / 2..(broker + 1) * part).as_bytes()).unwrap();
        dev.brokers(&["restart", &broker.to_string()]);
    }
    drop(input);
    let written = producer.wait_with_output().unwrap();
    let text = String::from_utf8(written.stderr).unwrap();
    assert!(written.status.success(), "{text}");
    let written: Value = serde_json::from_slice(&written.stdout).unwrap();
    assert_eq!(written["records"], COUNT);

    // The consumer that ran meanwhile, and a later one, have each record once, and those of a key in their order.
    let running = reader.join().unwrap();
    assert_eq!(consumer.wait().unwrap().code(), Some(0));
    for records in [running, dev.records("t", &[])] {
        assert_eq!(records.len(), COUNT);
        let mut last: BTreeMap<String, usize> = BTreeMap::new();
        for record in records {
            let number: usize = record["value"].as_str().unwrap().parse().unwrap();
            let key = record["key"].as_str().unwrap().to_owned();
            assert_eq!(key, (number % 1000).to_string());
            let expected = last.get(&key).map_or(number % 1000, |last| last + 1000);
            assert_eq!(number, expected, "key {key}");
            last.insert(key, number);
        }
    }
}

#[test]
fn a_closed_pipe_and_a_signal_end_without_an_error() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "t"]);
    dev.ok_with(&["produce", "t"], numbered_lines(0..100_000).as_bytes());
    let follow = |from: &str| {
        let mut child = dev.command(&["consume", "t", "--from", from]).spawn().unwrap();
        let mut reader = BufReader::new(child.stdout.take().unwrap());
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        (child, reader, line)
    };
    let finish = |mut child: std::process::Child| {
        wait_until("the command ends", || child.try_wait().unwrap().is_some());
        let mut error = String::new();
        child.stderr.take().unwrap().read_to_string(&mut error).unwrap();
        assert_eq!((child.wait().unwrap().code(), error.as_str()), (Some(0), ""));
    };
    // Closed while there is more to write, and while the command waits for new records.
    for (from, first) in [("beginning", "0:0"), ("-1", "999:99999")] {
        let (child, reader, line) = follow(from);
        assert_eq!(line.trim_end(), first);
        drop(reader);
        finish(child);
    }
    for name in [rustix::process::Signal::INT, rustix::process::Signal::TERM] {
        let (child, _reader, _) = follow("-1");
        signal(&child, name);
        finish(child);
    }
    // An interrupted producer has written the complete lines so far.
    let mut child = dev.command(&["produce", "t"]).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(b"typed\nincompl").unwrap();
    wait_until("the line is written at once", || dev.ok(&["consume", "t", "--from", "-1", "-e"]) == "typed\n");
    signal(&child, rustix::process::Signal::INT);
    let output = child.wait_with_output().unwrap();
    let error = crate::error_line(&output);
    assert!(output.status.code() == Some(1) && error.contains("wrote only 1 record to t: interrupted"), "{error}");
}
