// SPDX-License-Identifier: Apache-2.0
//! Decides what to do with directories that belong to no replica of this broker
//! (docs/decisions/0029-only-proof-deletes-a-directory.md).
//!
//! Such a directory is deleted only if the metadata proves that its topic was deleted, or if its replica has
//! [moved away](super::moved) and the new leader holds its records. In all other cases the directory is set aside,
//! because the metadata may be older than the directory, or the directory's topic id may be damaged.
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use odradek_disk::DiskError;
use odradek_log::{DELETED_SUFFIX, ReplicaIds, read_latest_leader_epoch, read_topic_id};
use odradek_metadata::{Image, PartitionImage, TopicImage};
use odradek_model::{BrokerId, LeaderEpoch, TopicId, TopicIdPartition, TopicName, TopicPartition};
use uuid::Uuid;

use super::ReplicaFolder;
use super::partition_dirs::KnownDir;
use super::repair_files::partition_of_damaged_directory;
use super::replica_ids::{is_segment, is_used_log, read_replica_ids};
use super::set_aside::{MOVED_SUFFIX, STRAY_SUFFIX, SetAsideDirectory, former_name, name_with_suffix};
use crate::parallel::in_parallel;

/// Several threads read this number of topic ids. One thread needs about a second for them without the page cache.
const IDS_PER_STEP: usize = 1_024;

/// The result of [`ReplicaFolder::begin_recovery`].
#[derive(Debug, Default)]
pub struct Strays {
    /// The renamed directories that are to be removed.
    pub deleted: Vec<PathBuf>,
    /// The replicas of this broker whose directories were set aside as another topic's. They may have lost their records,
    /// so they count as damaged.
    pub displaced: Vec<TopicIdPartition>,
}

/// What happens to a directory with the name of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Keep,
    Delete,
    /// Its replica has moved away, and it is deleted once the leader has shown that it has the records.
    AskLeader,
    /// With the reason.
    SetAside(&'static str),
}

/// The partition with this index, if the topic has one.
fn partition_of(topic: &TopicImage, index: i32) -> Option<&PartitionImage> {
    topic.partitions.get(usize::try_from(index).ok()?).map(AsRef::as_ref)
}

/// The broker's replica that needs the directory with this name.
fn replica_named(image: &Image, broker: BrokerId, at: &TopicPartition) -> Option<TopicIdPartition> {
    let topic = image.topic(&at.topic)?;
    let is_assigned = partition_of(topic, at.partition)?.replicas.contains(&broker);
    is_assigned.then_some(TopicIdPartition { topic: topic.id, partition: at.partition })
}

impl ReplicaFolder {
    /// Compares the directories with the first image of a process: renames those without a replica on this broker, and takes
    /// back those that were set aside but belong to a replica. `progress` is called for each directory.
    pub(super) fn rename_strays(
        &self,
        (image, broker): (&Image, BrokerId),
        progress: impl Fn(),
        mut unique: impl FnMut() -> Uuid,
    ) -> Result<Strays, DiskError> {
        let (mut strays, mut found, mut set_aside) = (Strays::default(), Vec::new(), Vec::new());
        let deleted_topics: BTreeSet<_> = image.deleted_topic_ids().collect();
        let entries = self.disk.list(&self.path)?;
        let empty_files = entries.iter().filter(|entry| !entry.is_dir && entry.len == 0);
        let marked: Vec<_> = empty_files.filter_map(|entry| self.marked_partition(&entry.name)).collect();
        for entry in entries.into_iter().filter(|entry| entry.is_dir) {
            let damaged = partition_of_damaged_directory(&entry.name);
            if entry.name.ends_with(DELETED_SUFFIX) || damaged.is_some_and(|key| deleted_topics.contains(&key.topic)) {
                strays.deleted.push(self.path.join(&entry.name));
            } else if let Some(key) = damaged {
                set_aside.extend(self.rename_damaged_if_moved((image, broker), key, &entry.name, unique())?);
            } else if former_name(&entry.name).is_some() {
                set_aside.push(entry.name);
            } else {
                found.extend(self.partition_named(&entry.name));
            }
        }
        let (mut doomed, mut moved, mut unproven) = (Vec::new(), Vec::new(), Vec::new());
        let read = |at: &TopicPartition| read_topic_id(self.disk.as_ref(), &self.dir(&at.topic, at.partition));
        let mut listed = None;
        for step in found.chunks(IDS_PER_STEP) {
            let ids =
                if step.len() == IDS_PER_STEP { in_parallel(step, read) } else { step.iter().map(read).collect() };
            for (at, id) in step.iter().zip(ids) {
                progress();
                let id = id?;
                if id.is_none() && listed.is_none() {
                    listed = Some(read_replica_ids(self.disk.as_ref(), &self.path)?);
                }
                match self.judge((image, broker), &deleted_topics, listed.as_ref(), at, id)? {
                    Verdict::Keep => {
                        self.known_dirs().insert(at.clone(), id.map_or(KnownDir::Present, KnownDir::Identified));
                    }
                    Verdict::Delete => {
                        tracing::info!(directory = %at, "removing the directory of a deleted topic or of an empty replica");
                        doomed.push(at.clone());
                    }
                    Verdict::AskLeader => moved.push(at.clone()),
                    Verdict::SetAside(reason) => unproven.push((at.clone(), reason)),
                }
            }
        }
        // The checkpoints of a displaced replica stay: they tell each later start that its log is missing.
        let unneeded = unproven.iter().map(|(at, _)| at).filter(|at| replica_named(image, broker, at).is_none());
        let returning = self.returning_replicas((image, broker), &found);
        let obsolete = unneeded.chain(&doomed).chain(&moved).chain(&returning).chain(&marked);
        self.forget(&obsolete.cloned().collect::<Vec<_>>())?;
        self.stale_checkpoints.lock().extend(marked.iter().cloned());
        for at in marked.iter().filter(|at| !self.is_checkpointed(at)) {
            progress();
            self.clear_stale_checkpoints(at)?;
        }
        self.mark_stale_checkpoints(doomed.iter().cloned());
        for at in &doomed {
            strays.deleted.push(self.rename_without_sync(&at.topic, at.partition, unique())?);
        }
        let earlier = set_aside.len();
        for at in &moved {
            progress();
            set_aside.push(self.rename_with_suffix(at, unique(), MOVED_SUFFIX)?);
        }
        for (at, reason) in &unproven {
            progress();
            set_aside.push(self.rename_to_set_aside(at, reason, unique())?);
            strays.displaced.extend(replica_named(image, broker, at));
        }
        let mut kept = set_aside.split_off(earlier);
        for name in set_aside {
            progress();
            if !self.take_back((image, broker), &name, &strays.displaced)? {
                kept.push(name);
            }
        }
        if earlier > 0 || !kept.is_empty() || !strays.deleted.is_empty() {
            self.sync()?;
        }
        let is_moved = |directory: &SetAsideDirectory| directory.name.ends_with(MOVED_SUFFIX);
        let (moved, kept): (Vec<_>, Vec<_>) = self.note_set_aside(kept)?.into_iter().partition(is_moved);
        self.moved.lock().extend(moved.into_iter().map(|directory| (directory.name, None)));
        if !kept.is_empty() {
            tracing::warn!(
                directories = kept.len(),
                bytes = kept.iter().map(|directory| directory.bytes).sum::<u64>(),
                "directories are set aside and take space; `odradek-broker set-aside` lists and deletes them"
            );
        }
        Ok(strays)
    }

    /// The replicas that a reassignment is still adding to this broker, and that have checkpoints but none of the `found`
    /// directories. On a full volume, the directory of an earlier assignment is deleted although its checkpoints cannot be removed.
    /// No election relies on such a replica, so its missing log is no damage.
    fn returning_replicas(
        &self,
        (image, broker): (&Image, BrokerId),
        found: &[TopicPartition],
    ) -> BTreeSet<TopicPartition> {
        let is_only_added = |partition: &PartitionImage| {
            partition.adding.contains(&broker)
                && !partition.isr.contains(&broker)
                && !partition.elr.contains(&broker)
                && partition.last_known_isr.iter().all(|known| known.broker != broker)
                && partition.doubt(broker).is_none()
        };
        let previous = self.previous.lock();
        let mut returning: BTreeSet<_> = image
            .partitions_on(broker)
            .filter(|(_, _, partition)| is_only_added(partition))
            .map(|(key, topic, _)| TopicPartition { topic: topic.name.clone(), partition: key.partition })
            .filter(|at| previous.contains(at))
            .collect();
        for at in found {
            returning.remove(at);
        }
        returning
    }

    /// Treats the old directory of a damaged log like any moved replica, if the partition is no longer assigned to this broker.
    /// Returns its new name.
    fn rename_damaged_if_moved(
        &self,
        (image, broker): (&Image, BrokerId),
        key: TopicIdPartition,
        name: &str,
        unique: Uuid,
    ) -> Result<Option<String>, DiskError> {
        let is_assigned = image.partition(key).is_some_and(|partition| partition.replicas.contains(&broker));
        let Some(topic) = image.topic_by_id(key.topic).filter(|_| !is_assigned) else { return Ok(None) };
        let renamed = name_with_suffix(&format!("{}-{}", topic.name, key.partition), unique, MOVED_SUFFIX);
        self.disk.rename(&self.path.join(name), &self.path.join(&renamed))?;
        Ok(Some(renamed))
    }

    /// Frees the name of a replica that is new on this broker. Returns a renamed directory that is to be removed: one of a
    /// deleted topic, or without records. One of an earlier assignment counts as moved, and any other one is set aside.
    ///
    /// # Errors
    /// Fails if the existing directory cannot be read or renamed, or if the data directory cannot be fsynced.
    pub(crate) fn free_name(
        &self,
        image: &Image,
        topic: &TopicImage,
        index: i32,
        unique: Uuid,
    ) -> Result<Option<PathBuf>, DiskError> {
        if !self.has_partition(&topic.name, index)? {
            return Ok(None);
        }
        let dir = self.dir(&topic.name, index);
        let id = read_topic_id(self.disk.as_ref(), &dir)?;
        let is_obsolete = match id.filter(|id| *id != topic.id) {
            Some(id) => image.deleted_topic_ids().any(|deleted| deleted == id),
            None => !self.has_records(&dir)?,
        };
        if is_obsolete {
            return self.rename_deleted(&topic.name, index, unique).map(Some);
        }
        let at = TopicPartition { topic: topic.name.clone(), partition: index };
        if id == Some(topic.id) {
            return self.keep_as_moved([(at, unique, None)]).map(|()| None);
        }
        let name = self.rename_to_set_aside(&at, "a new topic has its name, and its own topic is unknown", unique)?;
        self.sync()?;
        self.note_set_aside(vec![name]).map(|_| None)
    }

    /// Renames the directories of closed replicas that have moved away, each with a unique id, and passes them to
    /// [`Self::take_moved`], with their [proofs](super::MovedReplica::proven_in).
    ///
    /// # Errors
    /// Fails if a directory cannot be renamed, or the data folder cannot be fsynced. The next start finds these
    /// directories.
    pub fn keep_as_moved(
        &self,
        closed: impl IntoIterator<Item = (TopicPartition, Uuid, Option<LeaderEpoch>)>,
    ) -> Result<(), DiskError> {
        let mut renamed = Vec::new();
        for (at, unique, proven_in) in closed {
            renamed.push((self.rename_with_suffix(&at, unique, MOVED_SUFFIX)?, proven_in));
        }
        self.sync()?;
        self.note_set_aside(renamed.iter().map(|(name, _)| name.clone()).collect())?;
        self.moved.lock().extend(renamed);
        Ok(())
    }

    /// Sets the directory of a closed replica aside that was reassigned while it refused to truncate its log.
    ///
    /// # Errors
    /// Fails if the directory cannot be renamed, or the data folder cannot be fsynced.
    pub(crate) fn set_aside_last_copy(&self, at: &TopicPartition, unique: Uuid) -> Result<(), DiskError> {
        let name =
            self.rename_to_set_aside(at, "it has committed records that the partition's leader lacks", unique)?;
        self.sync()?;
        self.note_set_aside(vec![name]).map(drop)
    }

    pub(super) fn partition_named(&self, name: &str) -> Option<TopicPartition> {
        let (topic, index) = name.rsplit_once('-')?;
        let at = TopicPartition { topic: TopicName::new(topic).ok()?, partition: index.parse().ok()? };
        // `orders-01` is not the directory of a partition.
        self.dir(&at.topic, at.partition).ends_with(name).then_some(at)
    }

    /// Decides about the directory of `at`, which contains the topic id `id`. `listed` is needed only without an id.
    fn judge(
        &self,
        (image, broker): (&Image, BrokerId),
        deleted_topics: &BTreeSet<TopicId>,
        listed: Option<&ReplicaIds>,
        at: &TopicPartition,
        id: Option<TopicId>,
    ) -> Result<Verdict, DiskError> {
        let replica = replica_named(image, broker, at);
        let is_listed = replica.zip(listed).is_some_and(|(replica, listed)| listed.contains(&replica));
        if id.is_none() && replica.is_some() && !is_listed {
            // Any topic can use the directory that an interrupted creation has left.
            let was_used = is_used_log(self.disk.as_ref(), &self.dir(&at.topic, at.partition))?;
            let reason = "its partition.metadata is missing or corrupt, and it may belong to an earlier topic";
            return Ok(if was_used { Verdict::SetAside(reason) } else { Verdict::Keep });
        }
        if replica.is_some_and(|replica| id.is_none_or(|id| id == replica.topic)) {
            return Ok(Verdict::Keep);
        }
        let dir = self.dir(&at.topic, at.partition);
        let Some(id) = id else {
            // Without records it may be the directory of another program.
            let reason = "its partition.metadata is missing or corrupt, and no replica has its name";
            return Ok(if self.has_records(&dir)? { Verdict::SetAside(reason) } else { Verdict::Keep });
        };
        let Some(topic) = image.topic_by_id(id) else {
            let reason = "the metadata does not know the topic id in its partition.metadata";
            return Ok(if deleted_topics.contains(&id) { Verdict::Delete } else { Verdict::SetAside(reason) });
        };
        let Some(partition) = partition_of(topic, at.partition).filter(|_| topic.name == at.topic) else {
            return Ok(Verdict::SetAside("the topic in its partition.metadata has no partition with this name"));
        };
        // Without a leader the other replicas may be lost or restored, and this directory may be the last copy.
        if partition.leader.is_none() || partition.recovering {
            return Ok(Verdict::SetAside(
                "the metadata assigns it to other brokers, but none of them has a complete log",
            ));
        }
        let latest = read_latest_leader_epoch(self.disk.as_ref(), &dir)?;
        Ok(if latest.is_some_and(|latest| latest > partition.leader_epoch) {
            Verdict::SetAside("the metadata assigns it to other brokers, but may be older than its records")
        } else if self.has_records(&dir)? {
            Verdict::AskLeader
        } else {
            Verdict::Delete
        })
    }

    fn has_records(&self, dir: &Path) -> Result<bool, DiskError> {
        Ok(self.disk.list(dir)?.iter().any(|file| file.len > 0 && is_segment(&file.name)))
    }

    /// Returns the new name. [`Self::sync`] has to follow.
    fn rename_with_suffix(&self, at: &TopicPartition, unique: Uuid, suffix: &str) -> Result<String, DiskError> {
        self.known_dirs().remove(at);
        let name = name_with_suffix(&format!("{}-{}", at.topic, at.partition), unique, suffix);
        self.disk.rename(&self.dir(&at.topic, at.partition), &self.path.join(&name))?;
        Ok(name)
    }

    /// As [`Self::rename_with_suffix`], for a directory that only a person may delete.
    fn rename_to_set_aside(&self, at: &TopicPartition, reason: &str, unique: Uuid) -> Result<String, DiskError> {
        let (dir, name) = (self.dir(&at.topic, at.partition), self.rename_with_suffix(at, unique, STRAY_SUFFIX)?);
        tracing::warn!(directory = %dir.display(), renamed = name, reason, "set a directory aside; its records are not served");
        Ok(name)
    }

    /// Gives a directory its name back if it belongs to a replica of this broker that has no directory. Returns whether it did.
    fn take_back(
        &self,
        (image, broker): (&Image, BrokerId),
        name: &str,
        displaced: &[TopicIdPartition],
    ) -> Result<bool, DiskError> {
        let from = self.path.join(name);
        let Some(former) = former_name(name).and_then(|former| self.partition_named(former)) else { return Ok(false) };
        let topic = read_topic_id(self.disk.as_ref(), &from)?.and_then(|id| image.topic_by_id(id));
        // The former name may have been shortened.
        let Some(topic) = topic.filter(|topic| topic.name.as_str().starts_with(former.topic.as_str())) else {
            return Ok(false);
        };
        let at = TopicPartition { topic: topic.name.clone(), partition: former.partition };
        let to = self.dir(&at.topic, at.partition);
        // A replica that is only being added follows its leader, and would give up the records that the leader lacks.
        let is_added = partition_of(topic, at.partition).is_some_and(|partition| partition.adding.contains(&broker));
        if replica_named(image, broker, &at).is_none() || is_added || self.disk.exists(&to)? {
            return Ok(false);
        }
        if displaced.contains(&TopicIdPartition { topic: topic.id, partition: at.partition }) {
            // The checkpoints belong to the directory that had this name until now.
            self.forget(std::slice::from_ref(&at))?;
        }
        self.disk.rename(&from, &to)?;
        tracing::info!(directory = name, partition = %at, "took a directory back, since the metadata knows its topic");
        self.known_dirs().insert(at, KnownDir::TakenBack);
        Ok(true)
    }
}
