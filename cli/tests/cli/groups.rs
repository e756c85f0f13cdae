// SPDX-License-Identifier: Apache-2.0
//! `odradek group`, and `odradek consume --group`.
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};

use odradek_client::{Client, ClientConfig, Membership};
use odradek_harness::wait_until;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::process::Dev;
use crate::{ONE_OFFSETS_PARTITION, signal};

fn lags(dev: &Dev, group: &str) -> Vec<i64> {
    let described = dev.json(&["group", "describe", group]);
    described["partitions"].as_array().unwrap().iter().map(|row| row["lag"].as_i64().unwrap_or(-1)).collect()
}

#[test]
fn a_group_continues_where_it_stopped_and_can_be_reset() {
    let dev = Dev::start(&[]);
    assert!(dev.error(&["group", "describe", "g"]).contains("group g does not exist"));
    dev.ok(&["topic", "create", "t"]);
    dev.ok_with(&["produce", "t"], b"0\n1\n2\n3\n4\n");
    assert_eq!(dev.ok(&["consume", "t", "-g", "g", "-n", "2"]), "0\n1\n");
    assert_eq!(lags(&dev, "g"), [3]);
    assert_eq!(dev.ok(&["consume", "t", "-g", "g", "--exit-at-end"]), "2\n3\n4\n");
    // Further records, and the position for new groups does not matter any more.
    dev.ok_with(&["produce", "t"], b"5\n");
    assert_eq!(dev.ok(&["consume", "t", "-g", "g", "-e", "--from", "beginning"]), "5\n");
    let described = dev.json(&["group", "describe", "g"]);
    assert_eq!((&described["state"], &described["members"]), (&json!("Empty"), &json!([])));
    assert_eq!(dev.json(&["group", "list"])[0]["name"], "g");

    let committed = || dev.json(&["group", "describe", "g"])["partitions"][0]["committed"].as_i64().unwrap();
    let reset = |arguments: &[&str]| {
        let arguments = [&["group", "reset", "g", "--yes"], arguments].concat();
        let before = committed();
        let plan = dev.json(&[&arguments[..], &["--dry-run"]].concat());
        assert_eq!((&plan["changed"], committed()), (&json!(false), before));
        let done = dev.json(&arguments);
        assert_eq!((&done["changed"], &done["partitions"]), (&json!(true), &plan["partitions"]));
        assert_eq!(
            done["partitions"][0],
            json!({"topic": "t", "partition": 0, "before": before, "after": committed()})
        );
        committed()
    };
    assert_eq!(reset(&["--to", "beginning"]), 0);
    assert_eq!(reset(&["--to", "4"]), 4);
    assert_eq!(reset(&["--shift", "-1"]), 3);
    assert_eq!(reset(&["--shift", "100"]), 6);
    assert_eq!(reset(&["--to", "-2", "--partition", "t-0"]), 4);
    assert_eq!(reset(&["--to", "1h"]), 0);
    assert_eq!(reset(&["--to", "2100-01-01"]), 6);
    assert_eq!(reset(&["--offsets", "t-0=2"]), 2);
    assert_eq!(reset(&["--offsets", "t-0=99"]), 6);
    assert!(dev.error(&["group", "reset", "g", "--offsets", "t-0=1,t-1=1"]).contains("partition t-1 does not exist"));
    assert_eq!(committed(), 6);
    dev.ok(&["group", "reset", "g", "--to", "3"]);
    assert_eq!(dev.ok(&["consume", "t", "-g", "g", "-e"]), "3\n4\n5\n");

    // A group without offsets needs a topic.
    let without = dev.run_with(&["group", "reset", "new", "--to", "end"], b"");
    assert!(without.status.code() == Some(2) && crate::error_line(&without).contains("--topic"));
    dev.ok(&["group", "reset", "new", "--to", "end", "--topic", "t"]);
    assert_eq!(dev.ok(&["consume", "t", "-g", "new", "-e"]), "");

    assert_eq!(dev.run_with(&["group", "delete", "g"], b"").status.code(), Some(2));
    assert_eq!(dev.ok(&["group", "delete", "g", "--yes"]), "deleted group g\n");
    assert!(dev.error(&["group", "delete", "g", "--yes"]).contains("group g does not exist"));
    let names: Vec<_> =
        dev.json(&["group", "list"]).as_array().unwrap().iter().map(|row| row["name"].clone()).collect();
    assert_eq!(names, ["new"]);
}

#[test]
fn members_share_the_partitions_and_take_over_those_of_others() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "t", "--partitions", "4"]);
    let member = || dev.command(&["consume", "t", "-g", "g", "-o", "json"]).spawn().unwrap();
    let mut members = [member(), member()];
    let partitions = || dev.json(&["group", "describe", "g"])["partitions"].as_array().cloned().unwrap_or_default();
    let describes = |state: &str, members: usize| {
        let output = dev.run_with(&["group", "describe", "g", "-o", "json"], b"");
        let Ok(described) = serde_json::from_slice::<Value>(&output.stdout) else { return false };
        described["state"] == state && described["members"].as_array().unwrap().len() == members
    };
    wait_until("both members are in the group", || describes("Stable", 2));
    assert_eq!(partitions().len(), 4);
    assert!(dev.error(&["group", "reset", "g", "--to", "end", "--topic", "t"]).contains("group g is in use"));
    assert!(dev.error(&["group", "delete", "g", "--yes"]).contains("group g is in use"));

    for partition in 0..4 {
        dev.ok_with(&["produce", "t", "-p", &partition.to_string()], b"first\n");
    }
    let mut outputs = members.each_mut().map(|member| BufReader::new(member.stdout.take().unwrap()).lines());
    let mut next =
        |member: usize| -> Value { serde_json::from_str(&outputs[member].next().unwrap().unwrap()).unwrap() };
    let shares =
        [0, 1].map(|member| BTreeSet::from([next(member), next(member)].map(|record| record["partition"].as_i64())));
    assert!(shares[0].len() == 2 && shares[0].is_disjoint(&shares[1]), "{shares:?}");

    // After the end of a member the other one reads everything, and nothing twice.
    signal(&members[0], Signal::INT);
    assert_eq!(members[0].wait().unwrap().code(), Some(0));
    wait_until("the other member has all partitions", || describes("Stable", 1));
    for partition in 0..4 {
        dev.ok_with(&["produce", "t", "-p", &partition.to_string()], b"second\n");
    }
    for _ in 0..4 {
        assert_eq!(next(1)["value"], "second");
    }
    signal(&members[1], Signal::INT);
    assert_eq!(members[1].wait().unwrap().code(), Some(0));
    assert_eq!(lags(&dev, "g"), [0; 4]);
}

#[test]
fn lag_is_shown_for_all_groups_or_for_those_of_a_topic() {
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION]);
    let begun = std::time::Instant::now();
    for topic in ["a", "b"] {
        dev.ok(&["topic", "create", topic]);
        dev.ok_with(&["produce", topic], b"0\n1\n2\n");
    }
    dev.ok(&["group", "reset", "both", "--offsets", "a-0=1,b-0=0"]);
    dev.ok(&["group", "reset", "done", "--offsets", "b-0=3"]);
    let groups = |arguments: &[&str]| dev.json(&[&["group", "lag"], arguments].concat())["groups"].take();
    let lags = |groups: &Value| -> Value {
        groups.as_array().unwrap().iter().map(|group| json!([group["name"], group["lag"]])).collect()
    };
    let all = groups(&[]);
    assert_eq!(lags(&all), json!([["both", 5], ["done", 0]]));
    let age = u128::from(all[0]["lagTime"]["ms"].as_u64().unwrap());
    assert!(age > 0 && age <= begun.elapsed().as_millis() + 1000 && all[1]["lagTime"]["ms"] == 0, "{all}");
    assert_eq!(lags(&groups(&["--topic", "a"])), json!([["both", 2]]));
    assert!(dev.error(&["group", "lag", "--topic", "c"]).contains("topic c does not exist"));

    // Scripts depend on the order of the keys.
    let expected = concat!(
        r#"{"coordinator":0,"members":[],"name":"done","partitions":[{"client":null,"committed":3,"end":3,"#,
        r#""host":null,"lag":0,"partition":0,"topic":"b","lagAccuracy":"exact"}],"state":"Empty","verdicts":"#,
    );
    crate::assert_has(&dev.ok(&["group", "describe", "done", "-o", "json"]), expected);
}

#[tokio::test]
async fn leaving_fails_for_a_replaced_member_but_not_for_one_that_is_gone() {
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION, "--set=group.initial.rebalance.delay.ms=0"]);
    let client = &mut Client::connect(ClientConfig::plaintext(vec![dev.bootstrap().to_owned()])).await.unwrap();
    let member = || Membership::new_static("g".to_owned(), "instance");
    let (mut replaced, mut successor) = (member(), member());
    replaced.join(client).await.unwrap();
    successor.join(client).await.unwrap();
    let error = replaced.leave(client).await.unwrap_err();
    assert!(error.to_string().contains("FENCED_INSTANCE_ID"), "{error}");
    successor.leave(client).await.unwrap();
    successor.leave(client).await.unwrap();
}

#[test]
fn offsets_are_deleted_only_in_topics_that_the_members_do_not_read() {
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION]);
    for topic in ["older", "old", "new"] {
        dev.ok(&["produce", topic, "--create", "--value=a"]);
    }
    dev.ok(&["group", "reset", "g", "--offsets", "older-0=1,old-0=1,new-0=1"]);
    let delete = |topic| ["group", "delete-offsets", "g", "--topic", topic, "--yes"];
    let member = dev.command(&["consume", "new", "--group=g", "--max-messages=1"]).spawn().unwrap();
    wait_until("the member has joined", || dev.json(&["group", "describe", "g"])["state"] == "Stable");
    assert!(dev.error(&delete("new")).contains("its members still read"));
    let partly = dev.error(&["group", "delete-offsets", "g", "--topic=new", "--topic=older", "--yes"]);
    assert!(partly.contains("deleted only the offsets in older: group g keeps its offsets in topic new"), "{partly}");
    dev.ok(&delete("old"));
    assert!(dev.refusal(&delete("old")).contains("no offsets in topic old"));
    dev.ok(&["produce", "new", "--value=b"]);
    assert_eq!(member.wait_with_output().unwrap().stdout, b"b\n");
}
