// SPDX-License-Identifier: Apache-2.0
//! The command line and the console with a streams group (KIP-1071), whose members are raw requests.
use anyhow::ensure;
use odradek_harness::{TIMEOUT, eventually};
use odradek_wire::messages::{
    StreamsEndpoint, StreamsGroupHeartbeatRequest as Heartbeat, StreamsSubtopology, StreamsTopicInfo, StreamsTopology,
};
use serde_json::{Value, json};

use crate::consumer_groups::{call, poll_until, set_group_config};
use crate::http::{Console, NOTHING};
use crate::process::Dev;
use crate::{ONE_OFFSETS_PARTITION, assert_has};

/// The only thread of a process. Subtopology 0 repartitions two topics, and subtopology 1 has state.
fn join(name: &str) -> Heartbeat {
    let internal = |name: &str| vec![StreamsTopicInfo { name: name.into(), ..Default::default() }];
    let writer = StreamsSubtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into(), "small".into()],
        repartition_sink_topics: vec!["g-repartition".into()],
        ..Default::default()
    };
    let reader = StreamsSubtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: internal("g-repartition"),
        state_changelog_topics: internal("g-changelog"),
        ..Default::default()
    };
    Heartbeat {
        group_id: "g".into(),
        member_id: name.into(),
        process_id: Some(format!("{name}-process").into()),
        user_endpoint: Some(StreamsEndpoint { host: name.into(), port: 8080 }),
        rebalance_timeout_ms: 300_000,
        topology: Some(StreamsTopology { epoch: 0, subtopologies: vec![writer, reader] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

/// Sends heartbeats until the group has this state, and returns its description.
#[track_caller]
fn heartbeat_until(dev: &Dev, members: &mut [Heartbeat], state: &str) -> Value {
    let described = eventually(TIMEOUT, || {
        for member in &mut *members {
            let response = call(dev, &*member, 1);
            ensure!(response.error_code == 0, "{response:?}");
            (member.member_epoch, member.topology) = (response.member_epoch, None);
            if response.active_tasks.is_some() {
                (member.active_tasks, member.standby_tasks) = (response.active_tasks, response.standby_tasks);
            }
        }
        let group = dev.json(&["group", "describe", "g"]);
        let have_tasks = members.iter().all(|member| member.active_tasks != Some(Vec::new()));
        ensure!(group["state"] == state && (state != "Stable" || have_tasks), "{group}");
        Ok(group)
    });
    described.unwrap()
}

#[test]
fn all_views_show_the_tasks_and_what_the_group_waits_for() {
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION]);
    let page = |path: &str| Console::of(&dev).get(path, NOTHING).body;
    for (name, value) in
        [("num.standby.replicas", "1"), ("initial.rebalance.delay.ms", "0"), ("assignment.interval.ms", "0")]
    {
        set_group_config(&dev, &format!("streams.{name}"), value);
    }
    dev.ok(&["topic", "create", "t", "--partitions", "2"]);
    dev.ok_with(&["produce", "t", "-p", "0"], b"0\n1\n2\n");
    dev.ok(&["group", "reset", "g", "--offsets", "t-0=1"]);
    let mut members = ["first", "second"].map(join);
    let group = heartbeat_until(&dev, &mut members[..1], "NotReady");
    assert_has(group["verdicts"][0]["explanation"].as_str().unwrap(), "small");
    assert_has(&dev.ok(&["group", "list"]), "NotReady  streams  streams");
    assert_has(&page("/groups"), "The topics do not fit the topology");

    dev.ok(&["topic", "create", "small", "--partitions", "1"]);
    let group = heartbeat_until(&dev, &mut members[..1], "Stable");
    let lag = &group["partitions"][3];
    assert_eq!(json!([lag["topic"], lag["lag"], lag["host"]]), json!(["t", 2, "127.0.0.1"]));
    let text = poll_until(&dev, &[], "active 0_0–1, 1_0–1 active 0_0–1, 1_0–1");
    for part in ["type streams, assignor sticky, group epoch", "first - first-process", "standby.replicas group 1"] {
        assert_has(&text, part);
    }
    assert!(!text.contains("The group waits") && !text.contains("consumer."), "{text}");

    heartbeat_until(&dev, &mut members[1..], "Reconciling");
    for part in ["has to revoke active ", "target active ", "; standby 1_", "second-process", "second:8080"] {
        assert_has(&page("/group?name=g"), part);
    }
    assert_has(&page("/group/reset?name=g&kind=end"), "The group has 2 running members");
    assert_has(&dev.error(&["group", "reset", "g", "--to", "beginning"]), "group g is in use");
    assert_has(&dev.error(&["group", "delete", "g", "--yes"]), "group g is in use");

    let group = heartbeat_until(&dev, &mut members, "Stable");
    let api: Value = serde_json::from_str(&page("/api/v1/group?name=g")).unwrap();
    assert_eq!(api["members"], group["members"]);
    // Standby tasks own no partition, and topic `small` has only one.
    let owned = |member: usize| group["members"][member]["partitions"].as_array().unwrap().len();
    assert_eq!(owned(0) + owned(1), 5, "{group}");

    heartbeat_until(&dev, &mut members.map(|member| Heartbeat { member_epoch: -1, ..member }), "Empty");
    dev.ok(&["group", "reset", "g", "--to", "beginning"]);
    poll_until(&dev, &[], "t 0 0 3 3");
    dev.ok(&["group", "delete", "g", "--yes"]);
    assert_has(&dev.error(&["group", "describe", "g"]), "group g does not exist");
}
