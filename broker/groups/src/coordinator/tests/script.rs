// SPDX-License-Identifier: Apache-2.0
//! The language of the scenarios: a verb followed by `key=value` words. Times are in milliseconds.
//!
//! `at T` advances the time to T and fires the timers that are due by then. `clock MS` steps the system clock forward
//! or back. After `auto off`, appends stay in flight until `ok` or `fail ERROR` sets the outcome of the oldest one.
//! `restart` loads a new coordinator from the log, and `new` creates one that is still loading. `topics NAME=ID …`
//! lists the topics that exist after a load.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{AppendError, AppendToken, CoordinatorMachine, JournalRecord, RequestToken};
use odradek_model::{MonotonicTime, ProducerIdAndEpoch, TopicId, TransactionVersion};
use odradek_records::TransactionMarker;

use super::consumer_script::{self, Topics, show_assignment, topic_id};
use super::journal::{self, Entry};
use super::streams_script;
use crate::coordinator::GroupCoordinator;
use crate::messages::*;
use crate::records::{RecordKey, decode_group_value, decode_offset_value};
use crate::{GroupEffect, GroupSettings, Job, PlantedBug};

struct Script {
    coordinator: GroupCoordinator,
    settings: GroupSettings,
    now: i64,
    /// How far the time of day is ahead of `now`.
    clock_offset: i64,
    requests: u64,
    suffixes: u64,
    auto: bool,
    waiting: VecDeque<(AppendToken, Vec<Entry>)>,
    journal: Vec<Entry>,
    jobs: VecDeque<Job>,
    out: String,
}

/// Runs the commands and returns the text with their output.
pub(super) fn run(text: &str, bug: Option<PlantedBug>) -> String {
    let mut script = Script::new();
    if let Some(bug) = bug {
        script.coordinator.plant(bug);
    }
    let mut outcome = String::new();
    for line in text.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            script.out.clear();
            script.command(command);
            script.coordinator.check();
            outcome.push_str(line);
            outcome.push('\n');
            outcome.push_str(&script.out);
        } else if line.is_empty() || line.starts_with('#') {
            outcome.push_str(line);
            outcome.push('\n');
        }
    }
    outcome
}

impl Script {
    fn new() -> Self {
        let settings = GroupSettings::default();
        let mut coordinator = GroupCoordinator::new(settings.clone());
        coordinator.loaded(MonotonicTime(0), 0);
        Self {
            coordinator,
            settings,
            now: 0,
            clock_offset: 0,
            requests: 0,
            suffixes: 0,
            auto: true,
            waiting: VecDeque::new(),
            journal: Vec::new(),
            jobs: VecDeque::new(),
            out: String::new(),
        }
    }

    fn command(&mut self, line: &str) {
        let mut words = line.split_whitespace();
        let verb = words.next().expect("a verb");
        let args: BTreeMap<&str, &str> = words.map(|word| word.split_once('=').unwrap_or((word, ""))).collect();
        let first = line.split_whitespace().nth(1).unwrap_or("");
        match verb {
            "at" => self.at(first.parse().expect("a time")),
            "clock" => self.clock_offset += first.parse::<i64>().expect("a time"),
            "auto" => self.auto = first == "on",
            "max-size" => {
                self.settings.max_size = first.parse().expect("a size");
                self.settings.consumer.max_size = self.settings.max_size;
                self.restart();
            }
            "retention" => {
                self.settings.offsets_retention_ms = first.parse().expect("a time");
                self.settings.offsets_retention_check_interval_ms = 1000;
                self.restart();
            }
            "ok" => self.answer(Ok(())),
            "fail" => self.answer(Err(match first {
                "not-leader" => AppendError::NotLeader,
                "timed-out" => AppendError::TimedOut,
                "storage" => AppendError::Storage,
                "too-large" => AppendError::TooLarge,
                "not-enough-replicas" => AppendError::NotEnoughReplicas,
                "unknown-partition" => AppendError::UnknownPartition,
                "transaction-unconfirmed" => AppendError::TransactionUnconfirmed,
                other => panic!("no such failure: {other}"),
            })),
            "restart" => self.restart(),
            "new" => self.coordinator = GroupCoordinator::new(self.settings.clone()),
            "loaded" => {
                let effects = self.coordinator.loaded(MonotonicTime(self.now), self.wall_ms());
                self.take(effects);
            }
            "unload" => {
                let effects = self.coordinator.unload();
                self.take(effects);
            }
            "delete-topic" => {
                let id = args.get("id").map_or(TopicId::ZERO, |id| topic_id(id));
                let effects = self.coordinator.topics_deleted(&[(first, id)]);
                self.take(effects);
            }
            "topics" => {
                let effects = self.coordinator.set_metadata(Arc::new(Topics::parse(&args)), None);
                self.take(effects);
            }
            "jobs" => {
                while let Some(job) = self.jobs.pop_front() {
                    let effects = self.coordinator.job_completed(job.run(), MonotonicTime(self.now), self.wall_ms());
                    self.take(effects);
                }
            }
            "max-assignment" => {
                self.settings.max_assignment_bytes = first.parse().expect("a size");
                self.restart();
            }
            "groups" => {
                for group in self.coordinator.groups() {
                    let members = group.members.join(" ");
                    let (id, state) = (&group.group_id, group.state.name());
                    writeln!(self.out, "  {id} {state} generation {} [{members}]", group.generation).expect("text");
                }
            }
            "describe" => self.describe(first),
            _ => self.request(verb, &args),
        }
    }

    fn describe(&mut self, group: &str) {
        if let Ok(described) = self.coordinator.describe_consumer_group(group) {
            return writeln!(self.out, "  {group} {}", consumer_script::show_group(&described)).expect("text");
        }
        let described = match self.coordinator.describe(group) {
            Ok(described) => described,
            Err(error) => return writeln!(self.out, "  {group} {error:?}").expect("text"),
        };
        let (state, kind, protocol) = (described.state.name(), &described.protocol_type, &described.protocol);
        writeln!(self.out, "  {group} {state} {kind:?}/{protocol:?}").expect("text");
        for member in described.members {
            let instance = member.group_instance_id.map_or_default(|id| format!("@{id}"));
            let (id, client, host) = (member.member_id, member.client_id, member.client_host);
            let assignment = show_assignment(&member.assignment);
            let metadata = member.metadata.len();
            writeln!(self.out, "    {id}{instance} {client}{host} metadata={metadata} assignment={assignment:?}")
                .expect("text");
        }
    }

    fn request(&mut self, verb: &str, args: &BTreeMap<&str, &str>) {
        let text = |key: &str, default: &str| -> Arc<str> { Arc::from(args.get(key).copied().unwrap_or(default)) };
        let number = |key: &str, default: i32| {
            args.get(key).map_or(default, |value| value.parse().unwrap_or_else(|_| panic!("{key} is no number")))
        };
        let group_id = text("group", "g");
        let member_id = text("member", "");
        let instance = args.get("instance").map(|id| Arc::from(*id));
        let request = match verb {
            "join" => {
                let version = number("v", 9);
                self.suffixes += 1;
                GroupRequest::Join(JoinGroup {
                    group_id,
                    member_id,
                    group_instance_id: instance,
                    session_timeout_ms: number("session", 10_000),
                    rebalance_timeout_ms: number("rebalance", 30_000),
                    protocol_type: text("type", "consumer"),
                    protocols: protocols(args.get("protocols").copied().unwrap_or("range")),
                    client_id: text("client", "c"),
                    client_host: text("host", "/h"),
                    requires_known_member_id: version >= 4,
                    supports_skipping_assignment: version >= 9,
                    new_member_suffix: Arc::from(self.suffixes.to_string()),
                })
            }
            "sync" => GroupRequest::Sync(SyncGroup {
                group_id,
                generation_id: number("gen", 1),
                member_id,
                group_instance_id: instance,
                protocol_type: args.get("type").map(|t| Arc::from(*t)),
                protocol_name: args.get("protocol").map(|t| Arc::from(*t)),
                assignments: pairs(args.get("assign").copied().unwrap_or(""))
                    .map(|(id, assignment)| (Arc::from(id), consumer_script::assignment(assignment)))
                    .collect(),
            }),
            "heartbeat" => GroupRequest::Heartbeat(Heartbeat {
                group_id,
                generation_id: number("gen", 1),
                member_id,
                group_instance_id: instance,
            }),
            "beat" => match consumer_script::heartbeat(args) {
                request if request.check_regex().is_ok() => request.into(),
                _ => return self.out.push_str("  invalid regex\n"),
            },
            "thread" => streams_script::heartbeat(args).into(),
            "leave" => {
                let members = args.get("members").copied().unwrap_or("").split(',');
                let members = members.map(|member| match member.split_once('@') {
                    Some((id, instance)) => {
                        MemberIdentity { member_id: Arc::from(id), group_instance_id: Some(Arc::from(instance)) }
                    }
                    None => MemberIdentity { member_id: Arc::from(member), group_instance_id: None },
                });
                GroupRequest::Leave(LeaveGroup { group_id, members: members.collect() })
            }
            "commit" => GroupRequest::Commit(OffsetCommit {
                group_id,
                generation_id: number("gen", -1),
                member_id,
                group_instance_id: instance,
                retention_time_ms: i64::from(number("retention", -1)),
                knows_group_id_not_found: number("v", 9) >= 9,
                topics: new_offsets(args),
            }),
            "txn-commit" => GroupRequest::CommitInTransaction(TxnOffsetCommit {
                producer: ProducerIdAndEpoch { id: i64::from(number("producer", 1)), epoch: 0 },
                group_id,
                generation_id: number("gen", -1),
                member_id,
                group_instance_id: instance,
                knows_group_id_not_found: number("v", 6) >= 6,
                topics: new_offsets(args),
            }),
            "end" => GroupRequest::EndTransaction(TransactionMarker {
                producer: ProducerIdAndEpoch { id: i64::from(number("producer", 1)), epoch: 0 },
                coordinator_epoch: 0,
                is_commit: !args.contains_key("abort"),
                version: TransactionVersion::V1,
            }),
            "fetch" => {
                let id = args.get("id").map_or(TopicId::ZERO, |id| topic_id(id));
                let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
                for partition in args.get("of").iter().flat_map(|of| of.split(',')) {
                    let (topic, partition) = partition.rsplit_once('-').expect("topic-partition");
                    topics.entry(topic).or_default().push(partition.parse().expect("a partition"));
                }
                let topics = topics
                    .into_iter()
                    .map(|(topic, partitions)| TopicFetch { topic: Arc::from(topic), topic_id: id, partitions })
                    .collect();
                GroupRequest::Fetch(OffsetFetch {
                    member: args.contains_key("member").then(|| (member_id, number("gen", -1))),
                    group_id,
                    topics: args.contains_key("of").then_some(topics),
                    require_stable: args.contains_key("stable"),
                })
            }
            "delete" => GroupRequest::DeleteGroup(DeleteGroup { group_id }),
            "delete-offsets" => {
                let topic = |(topic, partition): (&str, &str)| {
                    (Arc::from(topic), vec![partition.parse().expect("a partition")])
                };
                let topics = pairs(args.get("of").copied().unwrap_or("t:0")).map(topic).collect();
                GroupRequest::DeleteOffsets(OffsetDelete { group_id, topics })
            }
            other => panic!("no such command: {other}"),
        };
        self.requests += 1;
        let (token, now, wall_ms) = (RequestToken(self.requests), MonotonicTime(self.now), self.wall_ms());
        let effects = self.coordinator.handle(token, request, now, wall_ms);
        self.take(effects);
    }

    fn wall_ms(&self) -> i64 {
        self.now + self.clock_offset
    }

    fn at(&mut self, time: i64) {
        while let Some(due) = self.coordinator.next_deadline().filter(|due| due.0 <= time) {
            self.now = self.now.max(due.0);
            let effects = self.coordinator.tick(MonotonicTime(self.now), self.wall_ms());
            self.take(effects);
        }
        self.now = time;
    }

    fn take(&mut self, effects: Vec<GroupEffect>) {
        for effect in effects {
            match effect {
                GroupEffect::Reply { token, response } => self.show(token, &response),
                GroupEffect::Act(job) => self.jobs.push_back(job),
                append => {
                    let (token, entries) = journal::appended(&append).expect("all other effects are appends");
                    let is_other = |entry: &&Entry| !matches!(entry, Entry::Record { record, .. } if RecordKey::decode(&record.key).is_err());
                    if !entries.iter().all(|entry| is_other(&entry)) {
                        writeln!(self.out, "  append records of a modern group").expect("text");
                    }
                    for entry in entries.iter().filter(is_other) {
                        let text = match entry {
                            Entry::Record { producer: None, record } => describe(record),
                            Entry::Record { producer: Some(producer), record } => {
                                format!("{} in transaction of {producer}", describe(record))
                            }
                            Entry::Marker { producer, is_commit: true } => format!("commit of {producer}"),
                            Entry::Marker { producer, is_commit: false } => format!("abort of {producer}"),
                        };
                        writeln!(self.out, "  append {text}").expect("text");
                    }
                    self.waiting.push_back((token, entries));
                }
            }
        }
        while self.auto && !self.waiting.is_empty() {
            self.answer(Ok(()));
        }
    }

    fn answer(&mut self, outcome: Result<(), AppendError>) {
        let (token, entries) = self.waiting.pop_front().expect("an append is in flight");
        if outcome.is_ok() {
            self.journal.extend(entries);
        }
        let effects = self.coordinator.appended(token, outcome, MonotonicTime(self.now), self.wall_ms());
        self.take(effects);
    }

    fn restart(&mut self) {
        self.waiting.clear();
        self.coordinator = journal::replay(&self.journal, self.settings.clone());
        let effects = self.coordinator.loaded(MonotonicTime(self.now), self.wall_ms());
        self.take(effects);
    }

    fn show(&mut self, token: RequestToken, response: &GroupResponse) {
        let text = match response {
            GroupResponse::Join(r) => {
                if let Some(error) = r.error {
                    format!("join {error:?} member={}", r.member_id)
                } else {
                    let members: Vec<String> = r
                        .members
                        .iter()
                        .map(|m| match &m.group_instance_id {
                            Some(instance) => format!("{}@{instance}", m.member_id),
                            None => m.member_id.to_string(),
                        })
                        .collect();
                    let (kind, protocol) =
                        (r.protocol_type.as_deref().unwrap_or("-"), r.protocol_name.as_deref().unwrap_or("-"));
                    let skip = if r.skip_assignment { " skip-assignment" } else { "" };
                    let (generation, leader, member) = (r.generation_id, &r.leader, &r.member_id);
                    let members = members.join(" ");
                    format!(
                        "join generation {generation} {kind}/{protocol} leader={leader} member={member} [{members}]{skip}"
                    )
                }
            }
            GroupResponse::Sync(r) => match r.error {
                Some(error) => format!("sync {error:?}"),
                None => format!("sync {:?}", show_assignment(&r.assignment)),
            },
            GroupResponse::Heartbeat(error) => format!("heartbeat {}", outcome(*error)),
            GroupResponse::StreamsHeartbeat(Ok(response)) => streams_script::show_response(response),
            GroupResponse::StreamsHeartbeat(Err(refusal)) => format!("thread {:?}", refusal.error),
            GroupResponse::ShareHeartbeat(_) | GroupResponse::ShareOffsets(_) | GroupResponse::CopyOffsets(_) => {
                unreachable!("no command sends them")
            }
            GroupResponse::ConsumerHeartbeat(Ok(response)) => consumer_script::show_response(response),
            GroupResponse::ConsumerHeartbeat(Err(refusal)) => format!("beat {:?}", refusal.error),
            GroupResponse::Leave(r) => {
                let members: Vec<String> = r
                    .members
                    .iter()
                    .map(|(m, error)| {
                        let instance = m.group_instance_id.as_ref().map_or_default(|i| format!("@{i}"));
                        format!("{}{instance} {}", m.member_id, outcome(*error))
                    })
                    .collect();
                format!("leave {} [{}]", outcome(r.error), members.join(", "))
            }
            GroupResponse::Commit(r) => format!("commit {}", outcomes(r)),
            GroupResponse::CommitInTransaction(r) => format!("txn-commit {}", outcomes(r)),
            GroupResponse::EndTransaction(error) => format!("end {}", outcome(*error)),
            GroupResponse::Fetch(r) => {
                let partitions = r.topics.iter().flat_map(|t| {
                    t.partitions.iter().map(|p| {
                        let offset = format!("{} epoch {} {:?}", p.offset, p.leader_epoch, p.metadata);
                        let offset = p.error.map_or(offset, |error| format!("{error:?}"));
                        format!("{}-{} {offset}", t.topic, p.partition)
                    })
                });
                format!("fetch {} [{}]", outcome(r.error), partitions.collect::<Vec<_>>().join(", "))
            }
            GroupResponse::DeleteGroup(error) => format!("delete {}", outcome(*error)),
            GroupResponse::LowerOffsets(error) => format!("lower-offsets {}", outcome(*error)),
            GroupResponse::DeleteOffsets(r) => {
                let partitions = r.topics.iter().flat_map(|(topic, all)| {
                    all.iter().map(move |(p, error)| format!("{topic}-{p} {}", outcome(*error)))
                });
                format!("delete-offsets {} [{}]", outcome(r.error), partitions.collect::<Vec<_>>().join(", "))
            }
        };
        writeln!(self.out, "  #{} {text}", token.0).expect("text");
    }
}

fn outcomes(response: &OffsetCommitResponse) -> String {
    let topics = response.topics.iter();
    let partitions =
        topics.flat_map(|t| t.partitions.iter().map(|(p, error)| format!("{}-{p} {}", t.topic, outcome(*error))));
    partitions.collect::<Vec<_>>().join(", ")
}

fn outcome(error: Option<crate::GroupError>) -> String {
    error.map_or("ok".to_owned(), |error| format!("{error:?}"))
}

/// The offsets of a commit.
fn new_offsets(args: &BTreeMap<&str, &str>) -> Vec<TopicCommit> {
    let mut topics: BTreeMap<&str, Vec<PartitionCommit>> = BTreeMap::new();
    let metadata = args.get("metadata-size").map(|size| "x".repeat(size.parse().expect("a size")));
    for (partition, offset) in pairs(args.get("offsets").copied().unwrap_or("t-0:1")) {
        let (topic, partition) = partition.rsplit_once('-').expect("topic-partition");
        topics.entry(topic).or_default().push(PartitionCommit {
            partition: partition.parse().expect("a partition"),
            offset: offset.parse().expect("an offset"),
            leader_epoch: args.get("epoch").map_or(-1, |epoch| epoch.parse().expect("an epoch")),
            metadata: metadata.as_deref().or(args.get("metadata").copied()).map(Arc::from),
        });
    }
    let id = args.get("id").map_or(TopicId::ZERO, |id| topic_id(id));
    let topic = |(topic, partitions)| TopicCommit { topic: Arc::from(topic), topic_id: id, partitions };
    topics.into_iter().map(topic).collect()
}

fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split(',').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once(':').unwrap_or((pair, "")))
}

/// `range:t1+t2,sticky`: protocols with the topics of a consumer's subscription.
fn protocols(text: &str) -> Vec<Protocol> {
    let protocol = |(name, topics): (&str, &str)| {
        let topics: Vec<&str> = topics.split('+').filter(|topic| !topic.is_empty()).collect();
        let mut metadata = vec![0, 0];
        metadata.extend_from_slice(&(topics.len() as i32).to_be_bytes());
        for topic in topics {
            metadata.extend_from_slice(&(topic.len() as i16).to_be_bytes());
            metadata.extend_from_slice(topic.as_bytes());
        }
        metadata.extend_from_slice(&[0xff; 4]);
        Protocol { name: Arc::from(name), metadata: Bytes::from(metadata) }
    };
    pairs(text).map(protocol).collect()
}

fn describe(record: &JournalRecord) -> String {
    match RecordKey::decode(&record.key).expect("our own key") {
        RecordKey::Offset { group, topic, partition } => match &record.value {
            None => format!("{group}/{topic}-{partition} tombstone"),
            Some(value) => {
                let value = decode_offset_value(value).expect("our own value");
                let expiry = value.expire_timestamp.map_or_default(|time| format!(" until {time}"));
                format!("{group}/{topic}-{partition} = {} at {}{expiry}", value.offset, value.commit_timestamp)
            }
        },
        RecordKey::Group { group } => match &record.value {
            None => format!("{group} tombstone"),
            Some(value) => {
                let value = decode_group_value(value).expect("our own value");
                let members: Vec<String> = value
                    .members
                    .iter()
                    .map(|m| format!("{}={:?}", m.member_id, show_assignment(&m.assignment)))
                    .collect();
                let (protocol, leader) =
                    (value.protocol.as_deref().unwrap_or("-"), value.leader.as_deref().unwrap_or("-"));
                format!(
                    "{group} generation {} {:?}/{protocol} leader={leader} [{}]",
                    value.generation,
                    value.protocol_type,
                    members.join(" ")
                )
            }
        },
    }
}
