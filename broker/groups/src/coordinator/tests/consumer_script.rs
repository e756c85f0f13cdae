// SPDX-License-Identifier: Apache-2.0
//! The scenario commands for consumer groups.
//!
//! `beat` sends a ConsumerGroupHeartbeat, which is a complete join if the epoch is left at its default of 0. `denied`
//! is a topic that the client may not describe. `1-0+1-2` stands for partitions 0 and 2 of the topic with id 1.
//! `assign=MEMBER:t/0+2` gives the assignment of a classic consumer. `jobs` runs the waiting jobs.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{ClusterMetadata, RecordReader, RecordWriter, TopicMirror};
use odradek_model::{TopicId, TopicIdPartition};

use crate::{
    ConsumerGroupDescription, ConsumerHeartbeat, ConsumerHeartbeatResponse, Partitions, Requester, TopicPermissions,
};

pub(super) fn topic_id(text: &str) -> TopicId {
    TopicId(uuid::Uuid::from_u128(text.parse().expect("a small number as topic id")))
}

#[derive(Debug)]
pub(super) struct Topics(BTreeMap<String, (TopicId, i32)>, BTreeMap<TopicId, TopicMirror<'static>>);

impl Topics {
    /// From the words `NAME=ID:PARTITIONS`.
    pub(super) fn parse(args: &BTreeMap<&str, &str>) -> Self {
        let topic = |(name, value): (&&str, &&str)| {
            let (id, partitions) = value.split_once(':').unwrap_or((value, "1"));
            ((*name).to_owned(), (topic_id(id), partitions.parse().unwrap()))
        };
        Self(args.iter().map(topic).collect(), BTreeMap::new())
    }

    /// Makes the topic with this id read-only, unless `mirror` is `None`.
    pub(super) fn with_mirror(mut self, id: &str, mirror: Option<TopicMirror<'static>>) -> Self {
        self.1.extend(mirror.map(|mirror| (topic_id(id), mirror)));
        self
    }
}

impl ClusterMetadata for Topics {
    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.0.get(name).copied()
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        self.0.iter().find(|(_, topic)| topic.0 == id).map(|(name, _)| name.as_str())
    }

    fn topic_names<'a>(&'a self, after: &'a str) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        Box::new(self.0.keys().map(String::as_str).filter(move |name| *name > after))
    }

    fn topic_mirror(&self, id: TopicId) -> Option<TopicMirror<'_>> {
        self.1.get(&id).copied()
    }

    fn group_config(&self, group: &str, name: &str) -> Option<&str> {
        let is_delay = name.ends_with(".assignment.interval.ms") || name.ends_with(".delay.ms");
        (group != "delayed" && is_delay).then_some("0").or((name == "streams.num.standby.replicas").then_some("1"))
    }
}

#[derive(Debug)]
struct Denied(Option<Arc<str>>);

impl TopicPermissions for Denied {
    fn may_describe(&self, topic: &str) -> bool {
        self.0.as_deref() != Some(topic)
    }
}

pub(super) fn heartbeat(args: &BTreeMap<&str, &str>) -> ConsumerHeartbeat {
    let text = |key| args.get(key).map(|text| Arc::from(*text));
    let member_epoch = args.get("epoch").map_or(0, |epoch| epoch.parse().unwrap());
    let is_full = member_epoch == 0 || args.contains_key("full");
    let list =
        |key, default| args.get(key).copied().or(is_full.then_some(default)).map(|list| list.split_terminator('+'));
    let partition = |text: &str| {
        let (topic, index) = text.split_once('-').unwrap();
        TopicIdPartition { topic: topic_id(topic), partition: index.parse().unwrap() }
    };
    ConsumerHeartbeat {
        group_id: text("group").unwrap_or_else(|| "g".into()),
        member_id: text("member").unwrap_or_default(),
        member_epoch,
        instance_id: text("instance"),
        rack_id: None,
        rebalance_timeout_ms: is_full.then_some(30_000),
        topic_names: list("topics", "t").map(|names| names.map(Arc::from).collect()),
        topic_regex: text("regex"),
        assignor: text("assignor"),
        owned: list("owned", "").map(|owned| owned.map(partition).collect()),
        client_id: "c".into(),
        client_host: "/h".into(),
        requester: Requester(Arc::new(Denied(text("denied")))),
    }
}

fn show_partitions(partitions: &Partitions) -> String {
    if partitions.len() > 8 {
        return format!("[{} partitions]", partitions.len());
    }
    let names: Vec<_> = partitions.iter().map(|one| format!("{}-{}", one.topic.0.as_u128(), one.partition)).collect();
    format!("[{}]", names.join("+"))
}

pub(super) fn show_response(response: &ConsumerHeartbeatResponse) -> String {
    let assignment = response.assignment.as_ref().map_or("unchanged".into(), show_partitions);
    format!(
        "beat {} epoch {} {assignment}, next in {}",
        response.member_id, response.member_epoch, response.heartbeat_interval_ms
    )
}

pub(super) fn show_group(group: &ConsumerGroupDescription) -> String {
    let ConsumerGroupDescription { state, group_epoch, assignment_epoch, assignor, blocked_by, .. } = group;
    let mut lines = vec![format!("{state:?} epoch {group_epoch}, target of {assignment_epoch} by {}", assignor.name())];
    lines.extend(blocked_by.as_deref().map(str::to_owned));
    for member in group.members() {
        let [owned, target] = [&member.assignment, &member.target].map(show_partitions);
        lines.push(format!("{} epoch {} {owned} target {target}", member.member_id, member.member_epoch));
    }
    lines.join("\n    ")
}

/// `TOPIC/0+2` in the format of consumers; any other text as it is.
pub(super) fn assignment(text: &str) -> Bytes {
    let Some((topic, partitions)) = text.split_once('/') else { return Bytes::copy_from_slice(text.as_bytes()) };
    let mut writer = RecordWriter::default();
    writer.raw(&[0, 0, 0, 0, 0, 1]);
    writer.plain_text(topic);
    writer.plain_count(partitions.split('+').count());
    partitions.split('+').for_each(|index| writer.i32(index.parse().unwrap()));
    writer.i32(-1);
    writer.finish()
}

/// The reverse of [`assignment`].
pub(super) fn show_assignment(bytes: &[u8]) -> String {
    let Some(topics) = bytes.strip_prefix(&[0, 0]) else { return String::from_utf8_lossy(bytes).into_owned() };
    let mut reader = RecordReader::new("assignment", topics);
    let topics = (0..reader.i32().unwrap()).map(|_| {
        let topic = reader.text(false).unwrap();
        let partitions: Vec<_> = (0..reader.i32().unwrap()).map(|_| reader.i32().unwrap().to_string()).collect();
        format!("{topic}/{}", partitions.join("+"))
    });
    topics.collect::<Vec<_>>().join(" ")
}
