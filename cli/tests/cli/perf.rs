// SPDX-License-Identifier: Apache-2.0
//! `odradek perf` against real brokers. The tests check counts and lower bounds of latencies, but no speed.
use std::io::{BufRead as _, BufReader};
use std::process::Child;
use std::time::Duration;

use anyhow::Result;
use odradek_harness::documented::help_examples;
use odradek_harness::wait_until;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::process::{BINARY, Dev};
use crate::{assert_has, signal};

/// Runs the command, checks its exit code, and returns its report.
#[track_caller]
fn perf(dev: &Dev, arguments: &str, code: i32) -> Value {
    let output = dev.run_with(&format!("perf --output=json {arguments}").split(' ').collect::<Vec<_>>(), b"");
    assert_eq!(output.status.code(), Some(code), "{arguments}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

fn topics(dev: &Dev) -> Vec<Value> {
    let all = dev.json(&["topic", "list"]);
    all.as_array().unwrap().iter().map(|topic| topic["name"].clone()).filter(|name| name != "_schemas").collect()
}

/// Starts a latency test in a temporary topic, and waits until the topic contains more records than the warm-up writes.
fn start_latency_test(dev: &Dev, arguments: &[&str]) -> Child {
    let command = ["perf", "latency", "--partitions=1", "--clients=1", "--output=json"];
    let mut child = dev.command(&[&command, arguments].concat()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stderr.as_mut().unwrap()).read_line(&mut line).unwrap();
    let topic = line.split_whitespace().last().unwrap();
    wait_until("the first records", || {
        let described = dev.run_with(&["topic", "describe", topic, "--output=json"], b"").stdout;
        serde_json::from_slice::<Value>(&described).unwrap_or_default()["partitions"][0]["endOffset"].as_i64() > Some(2)
    });
    child
}

#[test]
fn all_tests_count_each_record_and_leave_no_topic() {
    let dev = Dev::start(&["--brokers=3"]);
    // The limit of bytes ends each test, however slow the machine is.
    let report = perf(&dev, "--duration=5m --max-bytes=50000 --record-size=100 --compression=zstd", 0);
    assert_eq!((&report["partitions"], &report["replicas"]), (&json!(6), &json!(3)), "{report}");
    for test in ["produce", "consume", "acknowledgement", "endToEnd"] {
        assert_eq!((&report[test]["records"], &report[test]["bytes"]), (&json!(500), &json!(50_000)), "{report}");
        assert!(report[test]["recordsPerSecond"].as_f64() > Some(0.0), "{report}");
    }
    let latencies = ["p50", "p95", "p99", "p999", "max"].map(|name| report["endToEnd"]["latencyMs"][name].as_f64());
    assert!(latencies.is_sorted() && latencies[0] > Some(0.0), "{report}");
    assert!(report["endToEnd"]["seconds"].as_f64() >= Some(0.499), "the rate was exceeded: {report}");
    assert_has(&report["notes"].to_string(), "--max-bytes");

    let failed = perf(&dev, "produce --set=max.message.bytes=1000 --record-size=2KiB", 1);
    assert_has(&failed["errors"].to_string(), "the produce test has failed");
    assert_eq!(topics(&dev), [] as [Value; 0]);
}

#[test]
fn a_named_topic_is_written_only_with_consent_and_never_deleted() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "orders"]);
    assert_has(&dev.refusal(&["perf", "--topic=orders"]), "Confirm with --yes");
    dev.ok_with(&["produce", "orders"], b"one\ntwo\n");
    assert_has(&dev.refusal(&["perf", "--topic=orders"]), "Confirm with --yes");
    assert_has(&dev.error(&["perf", "--topic=order"]), "did you mean orders?");
    let read = perf(&dev, "consume --topic=orders --duration=5m", 0);
    assert_eq!((&read["consume"]["records"], &read["consume"]["bytes"]), (&json!(2), &json!(6)), "{read}");
    assert_eq!((dev.records("orders", &[]).len(), dev.json(&["group", "list"])), (2, json!([])));

    let written = perf(&dev, "produce --topic=orders --yes --clients=1 --rate=100 --duration=100ms --acks=1", 0);
    assert_eq!(written["produce"]["records"], 10, "{written}");
    assert_eq!(dev.records("orders", &[]).len(), 2 + 1 + 10, "one record is for the warm-up");
    assert_eq!(topics(&dev), ["orders"]);
}

#[test]
fn ctrl_c_prints_the_results_so_far_and_deletes_the_topic() {
    let dev = Dev::start(&[]);
    let child = start_latency_test(&dev, &["--duration=1h", "--rate=100"]);
    signal(&child, Signal::INT);
    let output = child.wait_with_output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((output.status.code(), &report["interrupted"]), (Some(130), &json!(true)), "{output:?}");
    assert!(report["acknowledgement"]["records"].as_u64() > Some(0), "{report}");
    assert_eq!(topics(&dev), [] as [Value; 0]);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the length of the stall is what the test measures")]
fn records_that_could_not_be_sent_during_a_stall_count_as_late() {
    let dev = Dev::start(&[]);
    let child = start_latency_test(&dev, &["--duration=1h", "--rate=100"]);
    // A stopped process sends nothing. Measured from the actual send, hardly any record would seem late.
    signal(&child, Signal::STOP);
    std::thread::sleep(Duration::from_secs(2));
    signal(&child, Signal::CONT);
    let topic = topics(&dev).remove(0);
    let end = || dev.json(&["topic", "describe", topic.as_str().unwrap()])["partitions"][0]["endOffset"].as_i64();
    wait_until("the records of the stall", || end() > Some(200));
    // The producer sends a batch only after the previous one has its result.
    let overdue_end = end();
    wait_until("their acknowledgement", || end() > overdue_end);
    signal(&child, Signal::INT);
    let report: Value = serde_json::from_slice(&child.wait_with_output().unwrap().stdout).unwrap();
    // A hundred records were at least a second late, which is more than 1% of any run below 100 s.
    assert!(report["acknowledgement"]["latencyMs"]["p99"].as_f64() >= Some(1000.0), "{report}");
}

#[test]
fn a_stall_at_the_end_lowers_the_throughput_of_reads() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "orders"]);
    perf(&dev, "produce --topic=orders --yes --duration=5m --record-size=100KiB --max-bytes=16MiB", 0);
    // The quota allows a burst of about 5 MiB, and then pauses the consumer.
    dev.ok(&["quota", "alter", "--client-id=odradek-perf", "--set=consumer_byte_rate=500KiB"]);
    let report = perf(&dev, "consume --topic=orders --duration=3s", 0);
    assert!(report["consume"]["seconds"].as_f64() >= Some(3.0), "{report}");
}

#[test]
fn the_examples_run() -> Result<()> {
    let dev = Dev::start(&[]);
    dev.ok_with(&["produce", "orders", "--create"], b"one\n");
    for example in help_examples(BINARY.as_ref(), &["perf"])? {
        let words: Vec<&str> = example.split(' ').skip(1).chain(["--max-bytes=10KiB"]).collect();
        let output = dev.run_with(&words, b"");
        assert!(output.status.success(), "{example}: {output:?}");
        let text = String::from_utf8(output.stdout)?;
        assert!(text.contains("RECORDS/S") || text.contains("recordsPerSecond"), "{example}: {text}");
    }
    Ok(())
}
