// SPDX-License-Identifier: Apache-2.0
//! The directories of replicas that moved to other brokers while this broker was down
//! (docs/decisions/0029-only-proof-deletes-a-directory.md).
//!
//! The metadata proves that the new replicas once had all records, but not that they still have them: their volumes may have been
//! restored from snapshots that are older than the move. So the start renames such a directory to `<former name>.<unique>-moved`,
//! and the broker deletes it when the partition's leader has shown that it has the directory's last record.
use odradek_disk::DiskError;
use odradek_log::{read_last_batch, read_topic_id};
use odradek_metadata::Image;
use odradek_model::{BrokerId, LeaderEpoch, Offset, TopicIdPartition};
use odradek_wire::ErrorCode;
use odradek_wire::private::ReadReplicaResponse;

use super::ReplicaFolder;
use super::set_aside::{SetAsideDirectory, delete_set_aside, former_name};

/// The directory of a replica that has moved away, with its last record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedReplica {
    /// The name of the directory.
    pub name: String,
    /// Its partition.
    pub key: TopicIdPartition,
    /// The offset to ask the leader about.
    pub last_offset: Offset,
    leader_epoch: LeaderEpoch,
}

/// What has to happen next to the directory of a moved replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MovedStep {
    /// Its topic was deleted.
    Delete,
    /// Send ReadReplica to this broker, and pass the response to [`MovedReplica::is_covered_by`].
    Ask(BrokerId),
    /// The partition has no leader.
    Wait,
}

impl MovedReplica {
    /// The next step according to the metadata.
    pub fn next_step(&self, image: &Image) -> MovedStep {
        match image.partition(self.key) {
            Some(partition) => partition.leader.map_or(MovedStep::Wait, MovedStep::Ask),
            None if image.deleted_topic_ids().any(|deleted| deleted == self.key.topic) => MovedStep::Delete,
            None => MovedStep::Wait,
        }
    }

    /// Whether the leader's response to a read of [`Self::last_offset`] proves that the directory is not needed any more. Two logs
    /// with the same leader epoch at an offset are equal up to that offset (KIP-101).
    pub fn is_covered_by(&self, response: &ReadReplicaResponse) -> bool {
        let has_record = self.last_offset < response.log_end && response.leader_epoch == self.leader_epoch;
        response.error_code == ErrorCode::None.code() && (has_record || self.last_offset < response.log_start)
    }
}

impl ReplicaFolder {
    /// Reads the end of a directory from [`Strays::moved`](super::Strays::moved). `None` if it has no topic id or no readable
    /// batch, so that nothing can prove it dispensable.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn read_moved_replica(&self, name: &str) -> Result<Option<MovedReplica>, DiskError> {
        let (disk, dir) = (self.disk.as_ref(), self.path.join(name));
        let Some(at) = former_name(name).and_then(|former| self.partition_named(former)) else { return Ok(None) };
        Ok(read_topic_id(disk, &dir)?.zip(read_last_batch(disk, &dir)?).map(|(topic, batch)| MovedReplica {
            name: name.to_owned(),
            key: TopicIdPartition { topic, partition: at.partition },
            last_offset: batch.last_offset(),
            leader_epoch: batch.partition_leader_epoch,
        }))
    }

    /// Deletes the directory, unless a person has done that already.
    ///
    /// # Errors
    /// The directory cannot be renamed or removed.
    pub fn delete_moved_replica(&self, moved: &MovedReplica) -> Result<(), DiskError> {
        let directory = SetAsideDirectory { name: moved.name.clone(), bytes: 0 };
        match delete_set_aside(self.disk.as_ref(), &self.path, &directory) {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}
