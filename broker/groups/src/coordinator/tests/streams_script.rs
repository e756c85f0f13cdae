// SPDX-License-Identifier: Apache-2.0
//! The scenario commands for streams groups. These groups are configured with one standby replica.
//!
//! `thread` sends a StreamsGroupHeartbeat, and is used like `beat`. The first letter of a member's id names its
//! process. The topology reads the copartitioned `topics`, and uses the changelog topic `c`. `A0+S1` stands for the
//! active task 0 and the standby task 1.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{
    CopartitionGroup, Endpoint, InternalTopic, StreamsHeartbeat, StreamsHeartbeatResponse, Subtopology, Task, TaskRole,
    Tasks, Topology,
};

pub(super) fn heartbeat(args: &BTreeMap<&str, &str>) -> StreamsHeartbeat {
    let text = |key| args.get(key).map(|text| Arc::from(*text));
    let number = |key| args.get(key).map_or(0, |number| number.parse().unwrap());
    let is_join = number("epoch") == 0;
    let source_topics: Vec<_> = args.get("topics").unwrap_or(&"t").split('+').map(Arc::from).collect();
    let subtopology = Subtopology {
        copartition_groups: vec![CopartitionGroup {
            source_topics: (0..).take(source_topics.len()).collect(),
            ..CopartitionGroup::default()
        }],
        source_topics,
        changelog_topics: vec![InternalTopic { name: "c".into(), ..InternalTopic::default() }],
        ..Subtopology::default()
    };
    let task = |text: &str| Task {
        role: TaskRole::ALL["AS".find(&text[..1]).unwrap()],
        subtopology: "".into(),
        partition: text[1..].parse().unwrap(),
    };
    StreamsHeartbeat {
        group_id: text("group").unwrap_or_else(|| "g".into()),
        member_id: args["member"].into(),
        member_epoch: number("epoch"),
        instance_id: text("instance"),
        rebalance_timeout_ms: is_join.then_some(30_000),
        topology: is_join.then(|| Topology::new(number("version"), vec![subtopology]).unwrap().into()),
        owned: args
            .get("owned")
            .or(is_join.then_some(&""))
            .map(|owned| owned.split_terminator('+').map(task).collect()),
        process_id: Some(args["member"][..1].into()),
        endpoint: text("host").map(|host| Endpoint { host, port: 1 }),
        shutdown_application: args.contains_key("shutdown"),
        ..StreamsHeartbeat::default()
    }
}

fn show_tasks(tasks: &Tasks) -> String {
    let names: Vec<_> =
        tasks.iter().map(|task| format!("{}{}", ["A", "S"][task.role as usize], task.partition)).collect();
    format!("[{}]", names.join("+"))
}

pub(super) fn show_response(response: &StreamsHeartbeatResponse) -> String {
    let StreamsHeartbeatResponse { member_id, member_epoch, heartbeat_interval_ms, .. } = response;
    let tasks = response.assignment.as_ref().map_or("unchanged".into(), show_tasks);
    let mut lines = vec![format!("thread {member_id} epoch {member_epoch} {tasks}, next in {heartbeat_interval_ms}")];
    lines.extend(response.statuses.iter().map(|status| format!("{:?}: {}", status.code, status.detail)));
    lines
        .extend(response.missing_topics.iter().map(|topic| format!("create {} with {}", topic.name, topic.partitions)));
    for (endpoint, partitions) in response.endpoints.iter().flat_map(|endpoints| endpoints.partitions()) {
        lines.push(format!("{} has {:?} and {:?}", endpoint.host, partitions.active, partitions.standby));
    }
    lines.join("\n    ")
}
