// SPDX-License-Identifier: Apache-2.0
//! The files that the scrubber and repairs keep in the data directory: the scrubber's position, and the old directories
//! of logs that are being copied again.
//!
//! An old directory is named `<topic>.<topic id>.<partition>.<leader epoch>-damaged`. No broker version mistakes such a
//! name for a partition's directory.
use std::path::PathBuf;

use odradek_disk::{DiskError, read_small_file, remove_if_exists, write_file_durably};
use odradek_log::{read_confirmed_in, read_leader_epoch_at};
use odradek_metadata::Image;
use odradek_model::{LeaderEpoch, Offset, PartitionEpoch, TopicId, TopicIdPartition, TopicName, TopicPartition};
use odradek_partition::CommittedEpochs;
use odradek_replication::ScrubPosition;
use uuid::Uuid;

use super::{ReplicaFolder, ReplicaSpec};

/// Contains topic id, partition and offset. A wrong position only makes one round of the scrubber longer or shorter.
const SCRUBBER_POSITION_FILE: &str = "scrubber-position";
/// Maximum size of that file, which contains a UUID and two numbers.
const MAX_POSITION_BYTES: usize = 128;
const DAMAGED_SUFFIX: &str = "-damaged";
/// Bytes of the topic's name in the name of an old directory, which may have 255. The other parts take at most 63.
const MAX_TOPIC_BYTES: usize = 192;

impl ReplicaFolder {
    /// The position that the scrubber has stored. `None` if the file is missing or damaged.
    pub(crate) fn read_scrubber_position(&self) -> Option<ScrubPosition> {
        let path = self.path.join(SCRUBBER_POSITION_FILE);
        let text = String::from_utf8(read_small_file(self.disk.as_ref(), &path, MAX_POSITION_BYTES).ok()??).ok()?;
        let mut words = text.split_whitespace();
        let key = parse_key(words.next()?, words.next()?)?;
        Some(ScrubPosition { key, offset: words.next()?.parse().ok().filter(|offset| *offset >= 0)? })
    }

    /// Stores the scrubber's position, or removes it.
    ///
    /// # Errors
    /// Fails if the file cannot be written or removed.
    pub(crate) fn store_scrubber_position(&self, position: Option<ScrubPosition>) -> Result<(), DiskError> {
        let (disk, path) = (self.disk.as_ref(), self.path.join(SCRUBBER_POSITION_FILE));
        let Some(ScrubPosition { key, offset }) = position else { return remove_if_exists(disk, &path) };
        let text = format!("{} {} {offset}\n", key.topic.0.simple(), key.partition);
        // The reserve of a full volume is for more important files.
        self.reserve.check(disk, &path, text.len() as u64)?;
        write_file_durably(disk, &path, text.as_bytes())
    }

    /// The high watermark that the last run has stored for a log that could not be opened; 0 if it is unknown. It comes with
    /// the leader epochs of the record below it, unless they are unknown. If the topic allows the loss, unknown epochs are -1.
    pub fn previous_high_watermark(&self, at: &TopicPartition) -> (Offset, Option<CommittedEpochs>) {
        let high_watermark = self.previous.lock().offsets(at).0;
        (high_watermark, self.committed_epochs.lock().get(at).copied().filter(|_| high_watermark > 0))
    }

    /// Reads these leader epochs after a log could not be opened.
    pub(super) fn note_committed_epochs(&self, spec: &ReplicaSpec<'_>) {
        if spec.is_new {
            // The checkpoints and the directory may still be those of an earlier topic.
            return;
        }
        let at = TopicPartition { topic: spec.topic.clone(), partition: spec.index };
        let high_watermark = self.previous.lock().offsets(&at).0;
        let dir = self.dir(spec.topic, spec.index);
        let epoch_at = |offset| read_leader_epoch_at(self.disk.as_ref(), &dir, offset);
        let found =
            (epoch_at(high_watermark - 1), epoch_at(high_watermark), read_confirmed_in(self.disk.as_ref(), &dir));
        let allows_loss = spec.settings.unclean_leader_election;
        let epochs = match found {
            (Ok(Some(written_in)), Ok(next), Ok(stored)) => {
                CommittedEpochs::new(written_in, [next, stored], allows_loss)
            }
            // The records may be given up whatever their epochs are.
            _ if allows_loss => CommittedEpochs::new(-1, [None; 2], allows_loss),
            _ => return,
        };
        self.committed_epochs.lock().insert(at, epochs);
    }

    /// Calls `close_replica` and keeps the directory of the damaged log under another name, so that an empty log can copy the
    /// leader's. Does nothing unless the partition still has the epoch in which that was decided, and the volume has space for
    /// the copy. Returns whether the log is out of the way.
    pub fn make_room_for_copy(
        &self,
        image: &Image,
        key: TopicIdPartition,
        partition_epoch: PartitionEpoch,
        close_replica: impl FnOnce(),
    ) -> bool {
        let partition = image.partition(key).filter(|partition| partition.partition_epoch == partition_epoch);
        let Some((topic, partition)) = image.topic_by_id(key.topic).zip(partition) else { return false };
        let kept = self.check_space_for_copy(&topic.name, key.partition).and_then(|()| {
            close_replica();
            self.keep_damaged_directory(&topic.name, key, partition.leader_epoch)
        });
        if let Err(error) = kept {
            tracing::warn!(
                topic = %topic.name, partition = key.partition, %error,
                "cannot make room for a new copy of the damaged log; retrying later"
            );
            return false;
        }
        tracing::warn!(
            topic = %topic.name, partition = key.partition,
            "copying the whole log from the leader; the damaged directory stays until the replica is in sync"
        );
        true
    }

    /// Fails unless the volume has space for a second copy of the partition's directory.
    fn check_space_for_copy(&self, topic: &TopicName, index: i32) -> Result<(), DiskError> {
        if !self.has_partition(topic, index)? {
            return Ok(());
        }
        let dir = self.dir(topic, index);
        let bytes = self.disk.list(&dir)?.iter().map(|entry| entry.len).sum();
        self.reserve.check(self.disk.as_ref(), &dir, bytes)
    }

    /// Keeps the directory of a closed log under another name, so that an empty log can take its place.
    fn keep_damaged_directory(
        &self,
        topic: &TopicName,
        key: TopicIdPartition,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), DiskError> {
        if !self.has_partition(topic, key.partition)? {
            return Ok(());
        }
        let name: String = topic.chars().take(MAX_TOPIC_BYTES).collect();
        let (id, index) = (key.topic.0.simple(), key.partition);
        let (dir, kept) =
            (self.dir(topic, index), self.path.join(format!("{name}.{id}.{index}.{leader_epoch}{DAMAGED_SUFFIX}")));
        self.known_dirs().remove(&TopicPartition { topic: topic.clone(), partition: index });
        if self.disk.exists(&kept)? {
            // An earlier attempt in this epoch has kept the log. This directory is its replacement, which could not be used.
            self.disk.remove_dir_all(&dir)?;
        } else {
            self.disk.rename(&dir, &kept)?;
        }
        self.sync()
    }

    /// The directories that [`Self::make_room_for_copy`] has left, with their partitions.
    ///
    /// # Errors
    /// Fails if the data directory cannot be listed.
    pub(crate) fn damaged_directories(&self) -> Result<Vec<(TopicIdPartition, PathBuf)>, DiskError> {
        let parse = |name: &str| Some((partition_of_damaged_directory(name)?, self.path.join(name)));
        Ok(self
            .disk
            .list(&self.path)?
            .iter()
            .filter(|entry| entry.is_dir)
            .filter_map(|entry| parse(&entry.name))
            .collect())
    }

    /// Removes the directories that [`Self::make_room_for_copy`] has left for one partition. The new log of a tiered partition
    /// has skipped the uploaded records, so its old directories go to [`Self::take_moved`] instead, which secures them first.
    ///
    /// # Errors
    /// Fails if the data directory cannot be listed, or if a directory cannot be removed.
    pub(crate) fn remove_damaged_directories(&self, image: &Image, key: TopicIdPartition) -> Result<(), DiskError> {
        let has_objects = image.tiered(key).is_some_and(|state| state.objects.is_some());
        for (_, path) in self.damaged_directories()?.into_iter().filter(|(of, _)| *of == key) {
            match image.partition(key).zip(path.file_name()).filter(|_| has_objects) {
                Some((partition, name)) => {
                    self.moved.lock().push((name.to_string_lossy().into_owned(), Some(partition.leader_epoch)));
                }
                None => self.disk.remove_dir_all(&path)?,
            }
        }
        Ok(())
    }
}

/// `None` unless this is the name of a directory that [`ReplicaFolder::make_room_for_copy`] has left.
pub(super) fn partition_of_damaged_directory(name: &str) -> Option<TopicIdPartition> {
    let mut parts = name.strip_suffix(DAMAGED_SUFFIX)?.rsplit('.').skip(1);
    let (partition, topic) = (parts.next()?, parts.next()?);
    parse_key(topic, partition)
}

fn parse_key(topic_id: &str, partition: &str) -> Option<TopicIdPartition> {
    Some(TopicIdPartition { topic: TopicId(Uuid::try_parse(topic_id).ok()?), partition: partition.parse().ok()? })
}
