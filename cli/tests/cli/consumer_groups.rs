// SPDX-License-Identifier: Apache-2.0
//! The command line and the console with librdkafka's members of consumer groups (KIP-848).
use std::time::Duration;

use anyhow::{Context as _, ensure};
use odradek_client_tests::native;
use odradek_harness::{TIMEOUT, eventually};
use odradek_wire::client::{ClientOptions, Connection};
use odradek_wire::messages::ConfigResourceType;
use odradek_wire::{Request, requests};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::http::{Console, NOTHING};
use crate::process::Dev;
use crate::{ONE_OFFSETS_PARTITION, assert_has, signal};

fn start() -> Dev {
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION]);
    dev.ok(&["topic", "create", "t", "--partitions", "4"]);
    dev
}

/// A static member of group `g`. It revokes partitions only while it is polled.
fn member(dev: &Dev, name: &str) -> BaseConsumer {
    let settings = [
        ("group.protocol", "consumer"),
        ("group.remote.assignor", "range"),
        ("client.id", name),
        ("group.instance.id", name),
    ];
    let consumer = native::consumer(dev.bootstrap(), "g", &settings).unwrap();
    consumer.subscribe(&["t"]).unwrap();
    consumer
}

/// Polls these members until the description of the group has this text, and returns the description.
#[track_caller]
pub(crate) fn poll_until(dev: &Dev, members: &[&BaseConsumer], expected: &str) -> String {
    let described = eventually(TIMEOUT, || {
        for member in members {
            member.poll(Duration::from_millis(10));
        }
        let text = String::from_utf8(dev.run_with(&["group", "describe", "g"], b"").stdout)?;
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(words.contains(expected), "{expected:?} is not in: {text}");
        Ok(words)
    });
    described.unwrap()
}

pub(crate) fn set_group_config(dev: &Dev, name: &str, value: &str) {
    let request = requests::alter_settings(ConfigResourceType::Group, "g", [(name, Some(value))]);
    assert_eq!(call(dev, &request, 1).responses[0].error_code, 0);
}

pub(crate) fn call<R: Request>(dev: &Dev, request: &R, version: i16) -> R::Response {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut connection = Connection::connect(dev.bootstrap(), ClientOptions::default()).await.unwrap();
        connection.call_version(request, version).await.unwrap()
    })
}

#[test]
fn all_views_show_the_members_and_what_the_group_waits_for() {
    let dev = start();
    let page = |path: &str| Console::of(&dev).get(path, NOTHING).body;
    set_group_config(&dev, "consumer.session.timeout.ms", "60000");
    dev.ok_with(&["produce", "t", "-p", "0"], b"0\n1\n2\n");
    dev.ok(&["group", "reset", "g", "--offsets", "t-0=1"]);
    let first = member(&dev, "first");
    eventually(TIMEOUT, || Ok(first.poll(Duration::from_millis(100)).context("no record")?.map(drop)?)).unwrap();
    let text = poll_until(&dev, &[&first], "Stable, 1 member");
    assert_has(&text, "type consumer, assignor range, group epoch 2, assignment epoch 2");
    assert_has(&text, "t 0 1 3 2 first 127.0.0.1");
    assert_has(&text, "consumer.session.timeout.ms group 60000");
    assert!(!text.contains("waits"), "{text}");

    let second = member(&dev, "second");
    let revocation = "(first on 127.0.0.1) has to revoke t: 2–3.";
    assert_has(&poll_until(&dev, &[&second], revocation), "first first consumer 2 t: 0–3 t: 0–1");
    assert_has(&dev.ok(&["group", "list"]), "Reconciling  consumer  consumer");
    let api: Value = serde_json::from_str(&page("/api/v1/group?name=g")).unwrap();
    for group in [&api, &dev.json(&["group", "lag"])["groups"][0]] {
        assert_eq!(json!([group["type"], group["lag"], group["rebalance"]["groupEpoch"]]), json!(["consumer", 2, 3]));
        assert_eq!(group["members"][1]["consumer"]["target"][0], json!({"topic": "t", "partition": 2}));
    }
    for part in [revocation, "target t: 0–1", "consumer protocol, epoch 2", "consumer.session.timeout.ms"] {
        assert_has(&page("/group?name=g"), part);
    }
    for preview in ["/group/reset?name=g&kind=end", "/group/delete?name=g"] {
        assert_has(&page(preview), "The group has 2 running members");
    }
    assert_has(&dev.error(&["group", "reset", "g", "--to", "beginning"]), "group g is in use");
    assert_has(&dev.error(&["group", "delete", "g", "--yes"]), "group g is in use");

    poll_until(&dev, &[&first, &second], "Stable, 2 members");
    drop(second);
    poll_until(&dev, &[&first], "Static member second has left");
}

#[test]
fn an_empty_consumer_group_can_be_reset_and_deleted() {
    let dev = start();
    let member = native::consumer(dev.bootstrap(), "g", &[("group.protocol", "consumer")]).unwrap();
    member.subscribe(&["^t.*"]).unwrap();
    poll_until(&dev, &[&member], "t: 0–3 t: 0–3");
    assert_has(dev.json(&["group", "describe", "g"])["members"][0]["consumer"]["regex"].as_str().unwrap(), "^t.*");
    drop(member);
    poll_until(&dev, &[], "Empty, 0 members, coordinated by broker 0 type consumer");
    dev.ok(&["group", "reset", "g", "--offsets", "t-1=0"]);
    assert_eq!(dev.json(&["group", "describe", "g"])["partitions"][0]["committed"], 0);
    dev.ok(&["group", "delete", "g", "--yes"]);
    assert_has(&dev.error(&["group", "describe", "g"]), "group g does not exist");
}

#[test]
fn consume_reads_its_share_in_a_consumer_group() {
    let dev = start();
    for partition in ["0", "1", "2", "3"] {
        dev.ok_with(&["produce", "t", "-p", partition], partition.as_bytes());
    }
    let first = member(&dev, "first");
    poll_until(&dev, &[&first], "Stable, 1 member");
    let command = dev.command(&["consume", "t", "-g", "g"]).spawn().unwrap();
    poll_until(&dev, &[&first], "classic 3 t: 2–3 t: 2–3");
    poll_until(&dev, &[&first], "t 2 1 1 0");
    poll_until(&dev, &[&first], "t 3 1 1 0");
    signal(&command, Signal::INT);
    let output = command.wait_with_output().unwrap();
    assert!(output.status.success() && matches!(&output.stdout[..], b"2\n3\n" | b"3\n2\n"), "{output:?}");
    poll_until(&dev, &[&first], "consumer 4 t: 0–3 t: 0–3");
}
