// SPDX-License-Identifier: Apache-2.0
//! Decides what each round of deletions has to list, so that idle partitions cost no requests between two full listings.

use std::collections::{BTreeMap, BTreeSet};

use odradek_metadata::Image;
use odradek_model::{BucketState, LogStart, MonotonicTime, Offset, TopicId, TopicIdPartition};

use super::evidence::Evidence;
use crate::keys::{SNAPSHOT_PREFIX, partition_prefix, topic_prefix};

/// What a round lists.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RoundPlan {
    /// The prefixes in which keys may have expired since the last complete round. The snapshots come first.
    pub prefixes: Vec<String>,
    /// Whether the round then lists the whole bucket, with a search for orphans and missing objects.
    pub is_full: bool,
}

/// What the last complete round has covered. A round that ends early changes nothing here, so the next one repeats its work.
#[derive(Debug, Default)]
pub struct Rounds {
    last_full: Option<MonotonicTime>,
    partitions: BTreeMap<TopicIdPartition, DeletedPart>,
    deleted_topics: BTreeSet<TopicId>,
    /// The prefixes of the topics and partitions whose expired objects that round could not list or delete.
    failed_prefixes: BTreeSet<String>,
}

/// The state up to which a partition's expired objects are deleted.
#[derive(Clone, Copy, Debug)]
struct DeletedPart {
    start: (u32, LogStart),
    bytes_before: u64,
    remote_bytes: u64,
    tiered_end: Offset,
    merges: u32,
}

/// The generation and the log start of a partition in which nothing has ever expired.
const FIRST_START: (u32, LogStart) = (1, LogStart(0));

impl DeletedPart {
    fn new(state: &BucketState) -> Self {
        Self {
            start: (state.generation, state.log_start),
            bytes_before: state.objects.map_or(0, |objects| objects.oldest.bytes_before),
            remote_bytes: state.remote_bytes(),
            tiered_end: state.tiered_end(),
            merges: state.objects.map_or(0, |objects| objects.head.merges),
        }
    }
}

impl Rounds {
    /// Begins with a full round. Until then, the lag of deletions counts from this image.
    pub fn new(image: &Image) -> Self {
        let states = image.topics().flat_map(|topic| topic.bucket_states());
        Self { partitions: states.map(|(key, state)| (key, DeletedPart::new(state))).collect(), ..Self::default() }
    }

    /// Like [`Self::new`], for rounds whose first evidence is older than the current metadata.
    pub fn since(evidence: &Evidence) -> Self {
        let partitions = evidence.partitions.iter().map(|(key, (state, _))| (*key, DeletedPart::new(state)));
        Self { partitions: partitions.collect(), ..Self::default() }
    }

    /// Plans the round that judges by `evidence`.
    pub fn plan(&self, evidence: &Evidence, now: MonotonicTime, full_interval_ms: i64) -> RoundPlan {
        let mut prefixes = self.failed_prefixes.clone();
        prefixes.remove(SNAPSHOT_PREFIX);
        let deleted = evidence.deleted_topics.keys().filter(|id| !self.deleted_topics.contains(*id));
        prefixes.extend(deleted.copied().map(topic_prefix));
        for (key, (state, _)) in &evidence.partitions {
            if self.partitions.get(key).map_or(FIRST_START, |deleted| deleted.start)
                != (state.generation, state.log_start)
            {
                prefixes.insert(partition_prefix(*key));
            }
        }
        RoundPlan {
            prefixes: [SNAPSHOT_PREFIX.to_owned()].into_iter().chain(prefixes).collect(),
            is_full: self.last_full.is_none_or(|last| now.millis_since(last) >= full_interval_ms),
        }
    }

    /// The partitions in which merges have replaced objects since the last complete round. Each comes with an offset in the
    /// oldest object that can be the result of such a merge.
    pub fn merged_partitions(&self, evidence: &Evidence) -> Vec<(TopicIdPartition, Offset)> {
        let merged = evidence.partitions.iter().filter_map(|(key, (state, _))| {
            let is_same_chain =
                |last: &&DeletedPart| last.start.0 == state.generation && last.tiered_end > state.log_start.0;
            let last = self.partitions.get(key).filter(is_same_chain);
            let (merges, from) = last.map_or((0, state.log_start.0), |last| (last.merges, last.tiered_end - 1));
            (state.objects?.head.merges > merges).then_some((*key, from))
        });
        merged.collect()
    }

    /// Records that the round which began at `started` has deleted all expired objects, except below the `failed` prefixes.
    pub fn complete(
        &mut self,
        evidence: &Evidence,
        plan: &RoundPlan,
        started: MonotonicTime,
        failed: BTreeSet<String>,
    ) {
        if plan.is_full {
            self.last_full = Some(started);
        }
        let parts = evidence.partitions.iter().map(|(key, (state, _))| {
            let unchanged = self.partitions.get(key).filter(|_| failed.contains(&partition_prefix(*key)));
            (*key, unchanged.copied().unwrap_or_else(|| DeletedPart::new(state)))
        });
        self.partitions = parts.collect();
        self.deleted_topics = evidence.deleted_topics.keys().copied().collect();
        self.failed_prefixes = failed;
    }

    /// An estimate of the bytes that have expired by the current image, but are not deleted yet. It leaves out partitions
    /// that are newer than the last round.
    pub fn delete_lag_bytes(&self, image: &Image) -> u64 {
        self.expired_bytes(|key| image.bucket_state(key).map(|state| &**state))
    }

    /// Like [`Self::delete_lag_bytes`], but leaves out what has expired since the evidence, and is therefore kept on purpose.
    pub fn overdue_bytes(&self, evidence: &Evidence) -> u64 {
        self.expired_bytes(|key| evidence.state(key))
    }

    fn expired_bytes<'a>(&self, state_of: impl Fn(TopicIdPartition) -> Option<&'a BucketState>) -> u64 {
        let lags = self.partitions.iter().map(|(key, deleted)| {
            let state = state_of(*key).filter(|state| state.generation == deleted.start.0);
            let expired = state.and_then(|state| state.objects?.oldest.bytes_before.checked_sub(deleted.bytes_before));
            expired.unwrap_or(deleted.remote_bytes)
        });
        lags.fold(0, u64::saturating_add)
    }
}
