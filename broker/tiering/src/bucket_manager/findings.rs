// SPDX-License-Identifier: Apache-2.0
//! What the bucket manager has found in the bucket and leaves for a person to look at.

use std::collections::BTreeMap;

use odradek_metadata::{Image, RestoreStage};
use odradek_model::{ObjectName, TopicId, TopicIdPartition};

use super::evidence::is_expired;
use crate::keys::{object_key, partition_prefix};

/// Maximum number of objects, and of unknown topics, that are remembered: about 1.5 MB. Further ones stay in the bucket
/// too, but are not counted.
const MAX_FINDINGS: usize = 10_000;

/// What is wrong with an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Problem {
    /// An orphan could not be proven to be a duplicate. It may hold the only copy of acknowledged records.
    KeptOrphan,
    /// An object of the chain is not in the bucket.
    Missing,
    /// An object of the chain has another size than at its upload.
    WrongSize,
}

/// The findings of a listing of the whole bucket.
#[derive(Debug, Default)]
pub struct Findings {
    objects: BTreeMap<(TopicIdPartition, ObjectName), Problem>,
    /// The first unknown partition of each topic.
    unknown_topics: BTreeMap<TopicId, TopicIdPartition>,
    /// The first key that is no object, snapshot or probe.
    unknown_key: Option<String>,
}

impl Findings {
    /// Remembers a problem of an object.
    pub fn add(&mut self, key: TopicIdPartition, name: ObjectName, problem: Problem) {
        if self.objects.len() < MAX_FINDINGS {
            self.objects.insert((key, name), problem);
        }
    }

    /// Remembers the partition of a listed object if the current metadata does not know it.
    pub fn add_if_unknown(&mut self, image: &Image, key: TopicIdPartition) {
        if self.unknown_topics.len() < MAX_FINDINGS && is_unknown(image, key) {
            self.unknown_topics.entry(key.topic).or_insert(key);
        }
    }

    /// Remembers a key that this version would not write.
    pub fn add_unknown_key(&mut self, key: &str) {
        self.unknown_key.get_or_insert_with(|| key.escape_debug().take(200).collect());
    }

    /// Keeps earlier findings, which an incomplete listing may have missed.
    pub fn keep(&mut self, earlier: Self) {
        self.objects.extend(earlier.objects.into_iter().take(MAX_FINDINGS - self.objects.len()));
        self.unknown_topics.extend(earlier.unknown_topics.into_iter().take(MAX_FINDINGS - self.unknown_topics.len()));
        self.unknown_key = self.unknown_key.take().or(earlier.unknown_key);
    }

    /// Keeps the earlier findings about the partitions that a complete listing has not examined.
    pub fn keep_unexamined(&mut self, earlier: Self, is_unexamined: impl Fn(TopicIdPartition) -> bool) {
        let objects = earlier.objects.into_iter().filter(|((key, _), _)| is_unexamined(*key));
        self.objects.extend(objects.take(MAX_FINDINGS - self.objects.len()));
    }

    /// Drops the findings that the current metadata has made obsolete, for example with a higher log start.
    pub fn drop_obsolete(&mut self, image: &Image) {
        self.objects.retain(|(key, name), _| image.bucket_state(*key).is_some_and(|state| !is_expired(state, name)));
        self.unknown_topics.retain(|_, key| is_unknown(image, *key));
    }

    /// The number of orphans that are kept.
    pub fn kept_objects(&self) -> u64 {
        self.objects.values().filter(|problem| **problem == Problem::KeptOrphan).count() as u64
    }

    /// The number of topics with unknown partitions. All unknown keys together count as one more.
    pub fn unknown_prefixes(&self) -> u64 {
        self.unknown_topics.len() as u64 + u64::from(self.unknown_key.is_some())
    }

    /// Describes at most `limit` findings for people. All keys of the cluster begin with `prefix`.
    pub fn sentences(&self, image: &Image, prefix: &str, limit: usize) -> Vec<String> {
        let objects = self.objects.iter().filter_map(|((key, name), problem)| {
            let repair = || {
                format!(
                    "Objects that overlap it may still serve its records, so keep them. Restore it. Only if consumers \
                     fail there and you have no copy, delete the partition's records below offset {}.",
                    name.end
                )
            };
            let text = match problem {
                Problem::Missing => format!("is missing. {}", repair()),
                Problem::WrongSize => format!("has changed its size. {}", repair()),
                Problem::KeptOrphan => {
                    "is not committed, but may hold records that the partition lacks. Download it if you need \
                     them, because it is deleted once the log start has passed it."
                        .to_owned()
                }
            };
            let topic = &image.topic_by_id(key.topic)?.name;
            Some(format!("The object {prefix}{} of {topic}-{} {text}", object_key(*key, name), key.partition))
        });
        let unknown = self.unknown_topics.values().copied().map(partition_prefix).chain(self.unknown_key.clone());
        let unknown = unknown.map(|key| {
            format!(
                "The bucket contains {prefix}{key}, which this cluster does not know. Delete it if it is not needed."
            )
        });
        objects.chain(unknown).take(limit).collect()
    }
}

fn is_unknown(image: &Image, key: TopicIdPartition) -> bool {
    // A restore copies the objects before it creates their topic.
    let is_copied =
        image.topic_restore().is_some_and(|restore| restore.id == key.topic && restore.stage == RestoreStage::Copying);
    !is_copied && image.bucket_state(key).is_none() && !image.is_deleted_tiered_topic(key.topic)
}
