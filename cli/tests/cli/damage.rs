// SPDX-License-Identifier: Apache-2.0
//! What `odradek health`, the console and the metrics show about a damaged segment and about the directory of an unknown topic.
use std::fs;

use odradek_harness::{http, wait_until};
use serde_json::Value;

use crate::http::{Console, NOTHING};
use crate::process::Dev;

const SEGMENT: &str = "00000000000000000000.log";

/// The problem of this kind, and the exit code of `odradek health`.
fn problem(dev: &Dev, kind: &str) -> (Option<Value>, Option<i32>) {
    let output = dev.run_with(&["health", "-o", "json"], b"");
    let health: Value = serde_json::from_slice(&output.stdout).unwrap();
    (
        health["problems"].as_array().unwrap().iter().find(|problem| problem["kind"] == kind).cloned(),
        output.status.code(),
    )
}

fn metrics(dev: &Dev) -> String {
    http::get(dev.ready["http"].as_str().unwrap().parse().unwrap(), "/metrics").unwrap().body
}

/// The data directory of a stopped broker whose topic `orders` has three batches.
fn stopped_broker() -> tempfile::TempDir {
    let data = tempfile::tempdir().unwrap();
    let dev = Dev::start(&["--data-dir", data.path().to_str().unwrap()]);
    dev.ok(&["topic", "create", "orders"]);
    for value in ["first", "second", "third"] {
        dev.ok_with(&["produce", "orders"], value.as_bytes());
    }
    assert_eq!(dev.stop(), Some(0));
    data
}

fn start(data: &tempfile::TempDir) -> Dev {
    let scrubber = "--set=log.scrubber.interval.ms=100";
    Dev::start(&["--data-dir", data.path().to_str().unwrap(), "--http=127.0.0.1:0", scrubber])
}

#[test]
fn a_damaged_segment_is_shown_with_its_partition_and_file() {
    let data = stopped_broker();
    let path = data.path().join("orders-0").join(SEGMENT);
    let mut bytes = fs::read(&path).unwrap();
    let position = bytes.windows(6).position(|window| window == b"second").unwrap();
    bytes[position] ^= 1;
    fs::write(&path, bytes).unwrap();

    let dev = start(&data);
    wait_until("the damage is reported", || problem(&dev, "damageNotRepaired").0.is_some());
    let output = dev.run_with(&["health"], b"");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        text.contains("Broker 0 has 1 damaged replica") && text.contains(&format!("orders-0: {SEGMENT}")),
        "{text}"
    );
    assert!(text.contains("errors of the volume") && output.status.code() == Some(1), "{text}");
    for path in ["/", "/brokers/0"] {
        let page = Console::of(&dev).get(path, NOTHING).body;
        assert!(page.contains(SEGMENT), "{path}: {page}");
    }
    assert!(metrics(&dev).contains("\nodradek_damaged_replicas{state=\"no-intact-copy\"} 1\n"));
}

#[test]
fn the_directory_of_an_unknown_topic_is_shown_with_its_size_until_it_is_deleted() {
    let data = stopped_broker();
    let unknown = data.path().join("unknown-0");
    let identity = "version: 0\ntopic_id: NxuvLlJWTMq8Tf1BvYnDlA";
    fs::create_dir(&unknown).unwrap();
    fs::write(unknown.join("partition.metadata"), identity).unwrap();
    let bytes =
        fs::copy(data.path().join("orders-0").join(SEGMENT), unknown.join(SEGMENT)).unwrap() + identity.len() as u64;

    let dev = start(&data);
    let (found, exit_code) = problem(&dev, "directoriesSetAside");
    assert!(found.is_some() && exit_code == Some(0), "{found:?}, {exit_code:?}");
    let largest =
        dev.json(&["broker", "describe", "0"])["broker"]["volumes"][0]["findings"]["setAside"]["largest"][0].take();
    let name = largest["name"].as_str().unwrap();
    assert!(name.starts_with("unknown-0.") && largest["bytes"] == bytes, "{largest}");
    for path in ["/", "/brokers/0"] {
        let page = Console::of(&dev).get(path, NOTHING).body;
        assert!(page.contains(name), "{path}: {page}");
    }
    assert!(metrics(&dev).contains(&format!("\nodradek_set_aside_bytes {bytes}\n")));

    fs::remove_dir_all(data.path().join(name)).unwrap();
    wait_until("the deletion is noticed", || problem(&dev, "directoriesSetAside").0.is_none());
}
