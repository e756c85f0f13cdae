// SPDX-License-Identifier: Apache-2.0
//! Creates, finds and removes the directories of partitions.
//!
//! The directory of a deleted partition is renamed to `<topic>-<partition>.<unique>-delete`, which frees its name at
//! once. The files are removed after `log.segment.delete.delay.ms`.
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use odradek_disk::DiskError;
use odradek_log::{DELETED_SUFFIX, LogError};
use odradek_model::{TopicId, TopicIdPartition, TopicName, TopicPartition};
use parking_lot::MutexGuard;
use uuid::Uuid;

use super::{ReplicaFolder, ReplicaSpec};

/// Maximum length of a file name in bytes.
pub(super) const MAX_FILE_NAME_BYTES: usize = 255;

/// What is known about a folder that has exactly the name of its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KnownDir {
    Present,
    /// The start has read this topic id in it.
    Identified(TopicId),
    /// It was set aside by an earlier process, so the last stop has not closed its log.
    TakenBack,
    /// It was just created for this topic. The log is still to be created.
    Prepared(TopicId),
    /// It was just created for this topic, with a durable empty log.
    Created(TopicId),
}

impl ReplicaFolder {
    pub(super) fn known_dirs(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, KnownDir>> {
        self.known_dirs.lock()
    }

    /// Creates the logs of those partitions that have neither a folder nor a checkpoint, and fsyncs them together.
    /// [`Self::open_partition`] has to follow for all, and creates the others or reports why it cannot.
    pub(crate) fn create_logs<'a>(&self, partitions: impl Iterator<Item = (&'a TopicName, TopicIdPartition)>) {
        let named = partitions
            .map(|(topic, key)| (TopicPartition { topic: topic.clone(), partition: key.partition }, key.topic));
        let mut missing: Vec<_> = named.filter(|(at, _)| !self.known_dirs().contains_key(at)).collect();
        // Recovery has to find that such a log is lost.
        missing.retain(|(at, _)| !self.previous.lock().contains(at));
        missing.retain(|(at, _)| !self.is_checkpointed(at));
        let Some((longest, _)) = missing.iter().max_by_key(|(at, _)| at.topic.as_str().len()) else { return };
        let dir = self.dir(&longest.topic, longest.partition);
        if self.reserve.check_empty_logs(self.disk.as_ref(), &dir, missing.len() as u64).is_err() {
            return;
        }
        missing.retain(|(at, _)| {
            let dir = self.dir(&at.topic, at.partition);
            let _creating = self.creating.lock();
            self.disk.exists(&dir).is_ok_and(|exists| !exists) && self.disk.create_dir_all(&dir).is_ok()
        });
        let logs: Vec<_> = missing.iter().map(|(at, id)| (self.dir(&at.topic, at.partition), *id)).collect();
        for ((at, id), is_created) in missing.into_iter().zip(self.volume.create_logs(&logs)) {
            self.known_dirs().insert(at, if is_created { KnownDir::Created(id) } else { KnownDir::Prepared(id) });
        }
    }

    /// Whether the replica's folder is from [`Self::create_logs`].
    pub(crate) fn is_prepared(&self, spec: &ReplicaSpec<'_>) -> bool {
        let known = self.known_dir(spec.topic, spec.index);
        matches!(known, Some(KnownDir::Prepared(id) | KnownDir::Created(id)) if id == spec.topic_id)
    }

    fn known_dir(&self, topic: &TopicName, partition: i32) -> Option<KnownDir> {
        self.known_dirs().get(&TopicPartition { topic: topic.clone(), partition }).copied()
    }

    /// Checks that the volume has space for the folder of a partition, unless that exists. Empty logs may use as much of
    /// the reserve as committed offsets, so a volume that records have filled still takes a new topic.
    ///
    /// # Errors
    /// Fails if the volume has no space for another empty log, or if the directory's existence cannot be checked.
    pub fn check_space_for_log(&self, spec: &ReplicaSpec<'_>) -> Result<(), DiskError> {
        if spec.is_new {
            // If the check fails, the offline replica must not keep the offsets of an earlier one with its name.
            let at = TopicPartition { topic: spec.topic.clone(), partition: spec.index };
            self.previous.lock().remove(&at);
        }
        let dir = self.dir(spec.topic, spec.index);
        if self.known_dir(spec.topic, spec.index).is_some() || self.disk.exists(&dir)? {
            Ok(())
        } else {
            self.reserve.check_empty_logs(self.disk.as_ref(), &dir, 1)
        }
    }

    /// Whether the partition has a folder with exactly its name. On a file system that ignores case, the path of `Orders`
    /// also leads to the folder of `orders`.
    ///
    /// # Errors
    /// Fails if the data directory cannot be searched or listed.
    pub fn has_partition(&self, topic: &TopicName, index: i32) -> Result<bool, DiskError> {
        let dir = self.dir(topic, index);
        Ok(self.disk.exists(&dir)?
            && (self.known_dir(topic, index).is_some()
                || self.disk.list(&self.path)?.iter().any(|entry| dir.ends_with(&entry.name))))
    }

    /// Creates the folder of a partition, unless it has one. Fails if its path leads to the folder of another topic, which
    /// may not have its topic id yet.
    pub(super) fn create_partition_dir(&self, spec: &ReplicaSpec<'_>) -> Result<(), LogError> {
        let dir = self.dir(spec.topic, spec.index);
        let _creating = self.creating.lock();
        if self.disk.exists(&dir)? && !self.has_partition(spec.topic, spec.index)? {
            let found = "of a topic whose name differs only in case, which this file system ignores".to_owned();
            return Err(LogError::TopicIdMismatch { dir, found, expected: spec.topic_id.to_string() });
        }
        self.disk.create_dir_all(&dir)?;
        self.known_dirs()
            .insert(TopicPartition { topic: spec.topic.clone(), partition: spec.index }, KnownDir::Present);
        Ok(())
    }

    /// Renames the folder of a deleted partition. Returns the new path, which is to be removed later.
    ///
    /// # Errors
    /// Fails if the directory cannot be renamed, or if the data directory cannot be fsynced.
    pub fn rename_deleted(&self, topic: &TopicName, index: i32, unique: Uuid) -> Result<PathBuf, DiskError> {
        let renamed = self.rename_without_sync(topic, index, unique)?;
        self.sync()?;
        Ok(renamed)
    }

    /// Makes the names of all folders durable.
    pub(crate) fn sync(&self) -> Result<(), DiskError> {
        self.disk.sync_dir(&self.path)
    }

    /// As [`Self::rename_deleted`], for one of many folders. [`Self::sync`] has to follow.
    pub(crate) fn rename_without_sync(
        &self,
        topic: &TopicName,
        index: i32,
        unique: Uuid,
    ) -> Result<PathBuf, DiskError> {
        self.known_dirs().remove(&TopicPartition { topic: topic.clone(), partition: index });
        let suffix = format!(".{}{DELETED_SUFFIX}", unique.simple());
        let mut name = format!("{topic}-{index}");
        name.truncate(MAX_FILE_NAME_BYTES - suffix.len());
        name.push_str(&suffix);
        let to = self.path.join(name);
        self.disk.rename(&self.dir(topic, index), &to)?;
        Ok(to)
    }

    /// Removes renamed directories. Returns those that need another attempt, for lack of open files or memory. Other errors
    /// are logged, and left to the next start.
    pub(crate) fn remove_renamed(&self, mut renamed: Vec<PathBuf>) -> Vec<PathBuf> {
        let needs_retry = |result: Result<(), DiskError>| {
            let Err(error) = result else { return false };
            if !error.is_lack_of_resources() {
                tracing::warn!(%error, "cannot remove the directory of a deleted partition; the next start retries");
            }
            error.is_lack_of_resources()
        };
        // The caller may have lacked a file for this. A loss of power must not bring back a name with half of its files.
        if let Err(error) = self.sync() {
            return if needs_retry(Err(error)) { renamed } else { Vec::new() };
        }
        renamed.retain(|path| needs_retry(self.remove(path)));
        renamed
    }

    /// Removes a renamed folder.
    ///
    /// # Errors
    /// Fails if the directory does not exist, or if one of its files cannot be deleted.
    pub fn remove(&self, renamed: &Path) -> Result<(), DiskError> {
        self.disk.remove_dir_all(renamed)
    }
}
