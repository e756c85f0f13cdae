// SPDX-License-Identifier: Apache-2.0
//! A model of the cluster that a mirror copies, the *source*. It behaves as Apache Kafka does, as far as a consumer can tell.
//!
//! Only its responses are encoded: replication, coordinators and producers are a few lines each, which run in steps of
//! [`STEP_MS`]. Must not depend on the product's logs, partitions or mirrors, since the checkers compare these with the model.
//!
//! - `history` remembers every batch that was ever written, for the checkers.
//! - `log` is one partition, with its leader epochs and its compaction.
//! - `producers` writes the records and the transactions.
//! - `faults` moves leaders, loses records and takes permissions away.
//! - `view` is what one broker knows, which is outdated if the broker is cut off from the others.
//! - `network` carries the frames, and `requests`, `fetches` and `groups` answer them.

mod faults;
mod fetches;
mod groups;
mod history;
mod log;
mod network;
mod producers;
mod requests;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{Offset, TopicId, TopicIdPartition};
use uuid::Uuid;

use self::fetches::Session;
pub(super) use self::history::{BatchId, Content, History, Outcomes, WrittenBatch};
pub(super) use self::log::SourceLog;
pub(super) use self::network::{SharedSource, address_of};
use self::producers::Producers;
pub(super) use self::producers::WRITER;
use self::view::CutOffBroker;
use super::profile::{MirrorProfile, Profile};
use crate::{Happening, Random, Tally};

pub(super) const STEP_MS: u64 = 50;

#[derive(Clone, Debug)]
pub(super) struct SourceTopic {
    pub(super) id: TopicId,
    pub(super) partitions: i32,
    /// The mirror's account has no permissions for the topic until this time.
    pub(super) hidden_until: u64,
}

#[derive(Debug, Default)]
struct SourceBroker {
    down_until: u64,
    /// Whether it drops packets while it is down, instead of refusing connections.
    is_silent: bool,
    /// Rises whenever all its connections break.
    generation: u64,
    sessions: BTreeMap<i32, Session>,
}

/// What has ever happened to a partition, even if a restore has undone it. The checkers derive their exemptions from it.
#[derive(Debug, Default)]
pub(super) struct Disturbances {
    /// Each log start, and when the partition got it.
    pub(super) starts: Vec<(Offset, u64)>,
    /// Compaction has covered the offsets below this one.
    pub(super) cleaned_end: Offset,
    /// Whether committed records were lost, or the topic was deleted.
    pub(super) has_lost_records: bool,
    /// Whether a response had invalid records.
    pub(super) was_invalid: bool,
}

impl Disturbances {
    pub(super) fn highest_start(&self) -> Offset {
        self.starts.iter().map(|(start, _)| *start).max().unwrap_or(0)
    }
}

/// An offset of the application that has become visible at its coordinator.
#[derive(Clone, Copy, Debug)]
struct Commit {
    partition: i32,
    offset: Offset,
    at: u64,
}

#[derive(Debug)]
pub(super) struct Source {
    profile: MirrorProfile,
    /// The chances per mille that a message is lost, and that it is late.
    network_faults: (u64, u64),
    /// The most bytes of one partition in a response.
    response_bytes: usize,
    /// `delete.retention.ms` of the compacted topics.
    tombstone_retention_ms: u64,
    random: Random,
    /// The time of the last step or request.
    now: u64,
    pub(super) faults_end: u64,
    /// Once this is false, no producer sends records, and no fault changes the topics. Open transactions still end.
    pub(super) accepts_writes: bool,
    /// When a last producer still writes to each partition. Its pauses are shorter than the quiet time of a promotion.
    pub(super) last_writes: Vec<u64>,
    brokers: Vec<SourceBroker>,
    cut_off: Option<CutOffBroker>,
    /// All brokers reject the mirror's login until this time.
    rejects_logins_until: u64,
    pub(super) topics: BTreeMap<&'static str, SourceTopic>,
    /// The partitions, including those of deleted topics.
    pub(super) logs: BTreeMap<TopicIdPartition, SourceLog>,
    /// The topics whose cleanup policy is `compact`. No topic leaves this set.
    compacted: BTreeSet<TopicId>,
    producers: Producers,
    /// The broker that coordinates the groups, and until when it is loading them.
    coordinator: (usize, u64),
    /// The application's committed offset for each partition of the input. A share group has the same start offsets.
    pub(super) offsets: BTreeMap<i32, Offset>,
    /// A copy of the logs and the offsets, for a restore.
    volumes: Option<(BTreeMap<TopicIdPartition, SourceLog>, BTreeMap<i32, Offset>)>,
    pub(super) history: History,
    commits: Vec<Commit>,
    pub(super) disturbances: BTreeMap<TopicIdPartition, Disturbances>,
    pub(super) tally: Tally,
    /// Lines for the trace, if the run keeps one.
    pub(super) lines: Option<Vec<String>>,
}

impl Source {
    pub(super) fn new(seed: u64, profile: &Profile, mirror: MirrorProfile, has_trace: bool) -> Self {
        let mut source = Self {
            profile: mirror,
            network_faults: (profile.loss, profile.delay),
            response_bytes: profile.response_bytes.min(2_048),
            tombstone_retention_ms: profile.delete_retention_ms as u64,
            random: Random::new(seed ^ 0x50c3),
            now: 0,
            faults_end: 0,
            accepts_writes: true,
            last_writes: Vec::new(),
            brokers: (0..mirror.brokers).map(|_| SourceBroker::default()).collect(),
            cut_off: None,
            rejects_logins_until: 0,
            topics: BTreeMap::new(),
            logs: BTreeMap::new(),
            compacted: BTreeSet::new(),
            producers: Producers::default(),
            coordinator: (0, 0),
            offsets: BTreeMap::new(),
            volumes: None,
            history: History::default(),
            commits: Vec::new(),
            disturbances: BTreeMap::new(),
            tally: Tally::default(),
            lines: has_trace.then(Vec::new),
        };
        for (name, partitions) in [(MirrorProfile::INPUT, 2), (MirrorProfile::OUTPUT, 2), (MirrorProfile::TABLE, 1)] {
            source.create_topic(name, partitions);
        }
        source.compacted.insert(source.topics[MirrorProfile::TABLE].id);
        source
    }

    /// Lets the replicas, the producers, the cleaner and the faults act once.
    pub(super) fn step(&mut self, now: u64) {
        self.now = now;
        self.cut_off.take_if(|cut_off| cut_off.until <= now);
        for log in self.logs.values_mut() {
            // No follower is so slow that a promotion's quiet time could pass.
            if self.random.per_mille(700) || now % 400 < STEP_MS {
                log.commit(&mut self.history, now);
            }
        }
        self.step_producers();
        if self.random.per_mille(150) {
            self.compact();
        }
        if now < self.faults_end {
            self.step_faults();
        }
    }

    /// Creates a topic whose partitions contain these batches of the mirroring cluster, as after a promotion in the other direction.
    pub(super) fn copy_topic(&mut self, name: &'static str, partitions: &[Vec<u8>]) {
        self.create_topic(name, partitions.len() as i32);
        for (key, batches) in self.keys_of(name).into_iter().zip(partitions) {
            self.logs.get_mut(&key).expect("it was just created").copy(&mut self.history, batches);
        }
    }

    /// Whether the producers have stopped, all their transactions have ended, and all records are committed.
    pub(super) fn is_at_rest(&self) -> bool {
        !self.accepts_writes
            && self.last_writes.is_empty()
            && self.producers.is_idle()
            && self.logs.values().all(|log| log.visible_end(self.now) == log.end)
    }

    pub(super) fn is_compacted(&self, key: TopicIdPartition) -> bool {
        self.compacted.contains(&key.topic)
    }

    /// The effective settings of a topic.
    pub(super) fn settings(&self, is_compacted: bool) -> [(&'static str, String); 4] {
        let is_short = self.profile.has_short_retention && self.now < self.faults_end;
        [
            ("cleanup.policy", if is_compacted { "compact" } else { "delete" }.to_owned()),
            ("delete.retention.ms", self.tombstone_retention_ms.to_string()),
            ("retention.bytes", "-1".to_owned()),
            ("retention.ms", if is_short { "1" } else { "-1" }.to_owned()),
        ]
    }

    /// When the application's offset for a partition of the input has first been at least this high.
    pub(super) fn first_committed_at(&self, partition: i32, offset: Offset) -> Option<u64> {
        self.commits
            .iter()
            .find(|commit| commit.partition == partition && commit.offset >= offset)
            .map(|commit| commit.at)
    }

    pub(super) fn keys_of(&self, name: &str) -> Vec<TopicIdPartition> {
        let keys = |topic: &SourceTopic| {
            (0..topic.partitions).map(|partition| TopicIdPartition { topic: topic.id, partition }).collect()
        };
        self.topics.get(name).map_or_default(keys)
    }

    fn create_topic(&mut self, name: &'static str, partitions: i32) {
        let id = TopicId(Uuid::from_u64_pair(self.random.number() | 1, self.random.number()));
        self.topics.insert(name, SourceTopic { id, partitions: 0, hidden_until: 0 });
        self.trace(|| format!("creates {name} with the id {id}"));
        for _ in 0..partitions {
            self.add_partition(name);
        }
    }

    fn add_partition(&mut self, name: &'static str) {
        let leader = self.pick_active_broker();
        let topic = self.topics.get_mut(name).expect("the topic exists");
        let key = TopicIdPartition { topic: topic.id, partition: topic.partitions };
        topic.partitions += 1;
        // These epochs lie both below and above those of the mirroring cluster.
        self.logs.insert(key, SourceLog::new(name, key, leader, self.random.pick(&[0, 40])));
        self.disturbances.insert(key, Disturbances::default());
    }

    fn compact(&mut self) {
        for (&key, log) in self.logs.iter_mut().filter(|(key, _)| self.compacted.contains(&key.topic)) {
            let removed = log.compact(&mut self.history, self.now, self.tombstone_retention_ms);
            let disturbances = self.disturbances.entry(key).or_default();
            disturbances.cleaned_end = disturbances.cleaned_end.max(log.cleaned_end);
            self.tally.add(Happening::SourceBatchRemoved, removed.batches);
            self.tally.add(Happening::SourceMarkerRemoved, removed.markers);
        }
    }

    fn trace(&mut self, line: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(format!("source at {}: {}", self.now, line()));
        }
    }
}
