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
use odradek_model::{BrokerId, Offset, TopicIdPartition};
use odradek_records::BatchHeader;
use odradek_wire::ErrorCode;
use odradek_wire::private::ReadReplicaResponse;

use super::ReplicaFolder;
use super::set_aside::{SetAsideDirectory, delete_set_aside, former_name};

/// The directory of a replica that has moved away.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedReplica {
    /// The name of the directory.
    pub name: String,
    /// Its partition.
    pub key: TopicIdPartition,
    /// `None` if damage hides the end of the log. No leader can prove then that it has all records.
    last_batch: Option<BatchHeader>,
}

/// What has to happen next to the directory of a moved replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MovedStep {
    /// Its topic was deleted.
    Delete,
    /// Read from the partition's leader at this offset, and pass the response to [`MovedReplica::is_covered_by`].
    Ask(BrokerId, Offset),
    /// Nothing can be proved now.
    Wait,
}

impl MovedReplica {
    /// The next step according to the metadata.
    pub fn next_step(&self, image: &Image) -> MovedStep {
        match image.partition(self.key).map(|partition| partition.leader.zip(self.last_batch)) {
            Some(Some((leader, last))) => MovedStep::Ask(leader, last.last_offset()),
            None if image.deleted_topic_ids().any(|deleted| deleted == self.key.topic) => MovedStep::Delete,
            _ => MovedStep::Wait,
        }
    }

    /// Whether the leader's response proves that it has all records of the directory, or has deleted them.
    ///
    /// Two logs with the same leader epoch at an offset are equal up to that offset (KIP-101). That does not hold if the metadata
    /// was restored and has given out the epoch again, so the batches must be equal too, unless compaction has changed them.
    pub fn is_covered_by(&self, response: &ReadReplicaResponse) -> bool {
        let Some(own) = self.last_batch.filter(|_| response.error_code == ErrorCode::None.code()) else { return false };
        let is_compacted = |batch: &BatchHeader| {
            batch.base_offset > own.last_offset()
                || batch.record_count <= batch.last_offset_delta
                || batch.delete_horizon_ms().is_some()
        };
        let is_equal = |batch: BatchHeader| batch.crc == own.crc || is_compacted(&batch) || is_compacted(&own);
        own.last_offset() < response.log_start
            || (response.leader_epoch == own.partition_leader_epoch
                && BatchHeader::parse(&response.records).is_ok_and(is_equal))
    }
}

impl ReplicaFolder {
    /// Reads the end of a directory from [`Strays::moved`](super::Strays::moved). `None` if it has no topic id.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn read_moved_replica(&self, name: &str) -> Result<Option<MovedReplica>, DiskError> {
        let (disk, dir) = (self.disk.as_ref(), self.path.join(name));
        let at = former_name(name).and_then(|former| self.partition_named(former));
        let Some((at, topic)) = at.zip(read_topic_id(disk, &dir)?) else { return Ok(None) };
        let key = TopicIdPartition { topic, partition: at.partition };
        Ok(Some(MovedReplica { name: name.to_owned(), key, last_batch: read_last_batch(disk, &dir)? }))
    }

    /// Deletes the directory, unless a person has done that already.
    ///
    /// # Errors
    /// The directory cannot be renamed or removed.
    pub fn delete_moved_replica(&self, moved: &MovedReplica) -> Result<(), DiskError> {
        let directory = SetAsideDirectory { name: moved.name.clone(), bytes: 0 };
        match delete_set_aside(self.disk.as_ref(), &self.path, &directory) {
            Err(error) if !error.is_not_found() => return Err(error),
            _ => self.change_set_aside(|all| all.retain(|listed| listed.name != moved.name)),
        }
        Ok(())
    }
}
