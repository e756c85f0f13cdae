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
//! - `network` carries the frames, and `requests` and `fetches` answer them.

mod faults;
mod fetches;
mod history;
mod log;
mod network;
mod producers;
mod requests;

use std::collections::BTreeMap;

use odradek_model::{Offset, TopicId, TopicIdPartition};
use uuid::Uuid;

use self::fetches::Session;
pub(super) use self::history::{BatchId, Content, History, WrittenBatch};
pub(super) use self::log::SourceLog;
pub(super) use self::network::{SharedSource, address_of};
use self::producers::Producers;
use super::profile::{MirrorProfile, Profile};
use crate::{Happening, Random, Tally};

pub(super) const STEP_MS: u64 = 50;
pub(super) const BROKERS: usize = 2;

#[derive(Clone, Debug)]
pub(super) struct SourceTopic {
    pub(super) id: TopicId,
    pub(super) partitions: i32,
    /// The mirror's account has no permissions for the topic until this time.
    hidden_until: u64,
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
    pub(super) was_hidden: bool,
}

impl Disturbances {
    pub(super) fn highest_start(&self) -> Offset {
        self.starts.iter().map(|(start, _)| *start).max().unwrap_or(0)
    }
}

/// The result of the application's transaction, once its commit is decided.
#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    /// The partition of the input, and the first offset that the transaction has processed.
    pub(super) input: (i32, Offset),
    pub(super) output: BatchId,
}

#[derive(Debug)]
pub(super) struct Source {
    profile: MirrorProfile,
    /// The chances per mille that a message is lost, and that it is late.
    network_faults: (u64, u64),
    /// The most bytes of one partition in a response.
    response_bytes: usize,
    /// `delete.retention.ms` of the compacted topic.
    tombstone_retention_ms: u64,
    random: Random,
    /// The time of the last step or request.
    now: u64,
    pub(super) faults_end: u64,
    /// Once this is false, no producer sends records, and no fault changes the topics. Open transactions still end.
    pub(super) accepts_writes: bool,
    /// When a last producer still writes to each partition. Its pauses are shorter than the quiet time of a promotion.
    pub(super) last_writes: Vec<u64>,
    brokers: [SourceBroker; BROKERS],
    pub(super) topics: BTreeMap<&'static str, SourceTopic>,
    /// The partitions, including those of deleted topics.
    pub(super) logs: BTreeMap<TopicIdPartition, SourceLog>,
    producers: Producers,
    /// The broker that coordinates the application's group, and until when it is loading the group.
    coordinator: (usize, u64),
    /// The group's committed offset for each partition of the input.
    pub(super) offsets: BTreeMap<i32, Offset>,
    /// A copy of the logs and the offsets, for a restore.
    volumes: Option<(BTreeMap<TopicIdPartition, SourceLog>, BTreeMap<i32, Offset>)>,
    pub(super) history: History,
    pub(super) works: Vec<Work>,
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
            brokers: Default::default(),
            topics: BTreeMap::new(),
            logs: BTreeMap::new(),
            producers: Producers::default(),
            coordinator: (0, 0),
            offsets: BTreeMap::new(),
            volumes: None,
            history: History::default(),
            works: Vec::new(),
            disturbances: BTreeMap::new(),
            tally: Tally::default(),
            lines: has_trace.then(Vec::new),
        };
        for (name, partitions) in [(MirrorProfile::INPUT, 2), (MirrorProfile::OUTPUT, 2), (MirrorProfile::TABLE, 1)] {
            source.create_topic(name, partitions);
        }
        source
    }

    /// Lets the replicas, the producers, the cleaner and the faults act once.
    pub(super) fn step(&mut self, now: u64) {
        self.now = now;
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
            && self.logs.values().all(|log| log.high_watermark == log.end)
    }

    /// Whether compaction may remove tombstones and markers within a run.
    pub(super) fn removes_markers(&self) -> bool {
        self.tombstone_retention_ms < 60_000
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
        let topic = self.topics.get_mut(name).expect("the topic exists");
        let key = TopicIdPartition { topic: topic.id, partition: topic.partitions };
        topic.partitions += 1;
        let leader = self.random.between(0, BROKERS as u64 - 1) as usize;
        // These epochs lie both below and above those of the mirroring cluster.
        self.logs.insert(key, SourceLog::new(name, key, leader, self.random.pick(&[0, 40])));
        self.disturbances.insert(key, Disturbances::default());
    }

    fn compact(&mut self) {
        for key in self.keys_of(MirrorProfile::TABLE) {
            let log = self.logs.get_mut(&key).expect("each partition has a log");
            let removed = log.compact(&self.history, self.now, self.tombstone_retention_ms);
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
