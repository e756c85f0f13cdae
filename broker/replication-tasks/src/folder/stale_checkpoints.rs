// SPDX-License-Identifier: Apache-2.0
//! Marks the deleted partitions that a full volume has kept in the checkpoints (docs/protocol/log.md, "Creation and clean
//! shutdown").
//!
//! The checkpoints identify a log only by its name, so a start would take the log of a later topic with that name for lost. The
//! marker is an empty file, which needs no free space. It is removed durably before another log with that name is opened, so it
//! never hides the loss of such a log.
use std::io;
use std::path::PathBuf;

use odradek_disk::{DiskError, DiskOperation, OpenMode, remove_if_exists};
use odradek_model::TopicPartition;

use super::ReplicaFolder;

/// Separates the topic from the partition in the name of a marker. No topic name contains it. A suffix would not do, since the name
/// of a partition's directory can already have the maximum length of a file name.
const SEPARATOR: char = '~';

impl ReplicaFolder {
    /// Marks each of these partitions that the checkpoints still list. To be called before their directories are deleted.
    /// [`Self::sync`] has to follow.
    pub(crate) fn mark_stale_checkpoints(&self, deleted: impl Iterator<Item = TopicPartition>) {
        for at in deleted.filter(|at| self.is_checkpointed(at)) {
            if let Err(error) = self.disk.open(&self.stale_marker(&at), OpenMode::Create) {
                tracing::warn!(
                    partition = %at, %error,
                    "cannot mark the checkpoints of a deleted partition; a start may report a new topic with its name as damaged"
                );
                return;
            }
            self.stale_checkpoints.lock().insert(at);
        }
    }

    /// Removes a marked partition from the checkpoints, and then its marker. To be called before a log is opened.
    ///
    /// # Errors
    /// Fails if the checkpoints still cannot be written, or if the marker cannot be removed.
    pub(super) fn clear_stale_checkpoints(&self, at: &TopicPartition) -> Result<(), DiskError> {
        if !self.stale_checkpoints.lock().contains(at) {
            return Ok(());
        }
        if self.is_checkpointed(at) {
            self.forget(std::slice::from_ref(at))?;
        }
        if self.is_checkpointed(at) {
            let reason = "no space to remove a deleted topic with the same name from the checkpoints";
            let cause = io::Error::new(io::ErrorKind::StorageFull, reason);
            return Err(DiskError::new(DiskOperation::Write, &self.path, cause));
        }
        remove_if_exists(self.disk.as_ref(), &self.stale_marker(at))?;
        self.sync()?;
        self.stale_checkpoints.lock().remove(at);
        Ok(())
    }

    /// The partition that a file with this name marks.
    pub(super) fn marked_partition(&self, name: &str) -> Option<TopicPartition> {
        let (topic, index) = name.split_once(SEPARATOR)?;
        self.partition_named(&format!("{topic}-{index}")).filter(|at| self.stale_marker(at).ends_with(name))
    }

    fn stale_marker(&self, at: &TopicPartition) -> PathBuf {
        self.path.join(format!("{}{SEPARATOR}{}", at.topic, at.partition))
    }
}
