// SPDX-License-Identifier: Apache-2.0
//! Handles the directories of replicas that moved to other brokers while this broker was down, or did not follow their
//! leader (docs/decisions/0029-only-proof-deletes-a-directory.md).
//!
//! The metadata proves that the new replicas once held all records, but not that they still do: their volumes may have
//! been restored from snapshots that are older than the move. So the broker only renames such a
//! directory to `<former name>.<unique>-moved`. It deletes the directory once the partition's leader has shown that its
//! log contains the directory's last record.
//!
//! The new replicas of a tiered partition have not copied the uploaded records. So its directory is always renamed, and also
//! stays until these records are known to be in the bucket. The old directory of a damaged log that was copied again waits here
//! for the same reason, and keeps its name.
use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_disk::DiskError;
use odradek_log::{Log, LogError, LogOptions, LogSettings, read_first_offset, read_last_batch, read_topic_id};
use odradek_metadata::Image;
use odradek_model::{BrokerId, LeaderEpoch, Offset, Timestamp, TopicIdPartition, TopicSettings};
use odradek_records::BatchHeader;
use odradek_wire::ErrorCode;
use odradek_wire::private::ReadReplicaResponse;

use super::ReplicaFolder;
use super::repair_files::partition_of_damaged_directory;
use super::set_aside::{MOVED_SUFFIX, SetAsideDirectory, delete_set_aside, former_name};
use crate::repair_source::SecureRequest;

/// The directory of a replica that has moved away.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedReplica {
    /// The name of the directory.
    pub name: String,
    /// Its partition.
    pub key: TopicIdPartition,
    /// `None` if damage hides the end of the log. No leader can prove then that it has all records.
    last_batch: Option<BatchHeader>,
    /// The leader epoch after the move, if the replica followed its leader until then, so that the leader need not be asked.
    pub proven_in: Option<LeaderEpoch>,
    /// The base offset of the first segment.
    first_offset: Offset,
}

/// What has to happen next to the directory of a moved replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MovedStep {
    /// Its topic was deleted, or the move itself is the proof.
    Delete,
    /// Read from the partition's leader at this offset, and pass the response to [`MovedReplica::is_covered_by`].
    Ask(BrokerId, Offset),
    /// Nothing can be proved now.
    Wait,
}

impl MovedReplica {
    /// The next step according to the metadata.
    pub fn next_step(&self, image: &Image) -> MovedStep {
        if let Some((epoch, partition)) = self.proven_in.zip(image.partition(self.key)) {
            // An earlier image may lack uploads that the new replicas have skipped.
            return if partition.leader_epoch >= epoch { MovedStep::Delete } else { MovedStep::Wait };
        }
        match image.partition(self.key).map(|partition| partition.leader.zip(self.last_batch)) {
            Some(Some((leader, last))) => MovedStep::Ask(leader, last.last_offset()),
            None if image.deleted_topic_ids().any(|deleted| deleted == self.key.topic) => MovedStep::Delete,
            _ => MovedStep::Wait,
        }
    }

    /// The request that has to succeed before the directory is deleted, if its partition is tiered and has objects.
    pub(crate) fn secure_request(&self, image: &Image) -> Option<SecureRequest> {
        let state = image.tiered(self.key).filter(|state| state.objects.is_some())?;
        let offsets = self.first_offset..self.last_batch.map_or(Offset::MAX, |last| last.next_offset());
        // The move may have removed all other copies too.
        Some(SecureRequest { key: self.key, state: Arc::clone(state), offsets, verify_end: Offset::MAX, log: None })
    }

    /// Whether the leader's response proves that it has all records of the directory.
    ///
    /// Two logs with the same leader epoch at an offset are equal up to that offset (KIP-101). That does not hold if the metadata
    /// was restored and has given out the epoch again, so the leader must also have the directory's last batch. If it has
    /// deleted that offset, nothing is proved: after a restore, the deleted records may have been other ones.
    pub fn is_covered_by(&self, response: &ReadReplicaResponse) -> bool {
        let is_intact = response.error_code == ErrorCode::None.code() && !response.is_damaged;
        let Some(own) = self.last_batch.filter(|_| is_intact) else { return false };
        response.leader_epoch == own.partition_leader_epoch
            && BatchHeader::parse(&response.records).is_ok_and(|batch| is_same_batch(&own, &batch))
    }

    /// The same proof with the batches that the bucket contains at the offset of [`MovedStep::Ask`].
    pub fn is_covered_by_upload(&self, batches: &[u8]) -> bool {
        self.last_batch.zip(BatchHeader::parse(batches).ok()).is_some_and(|(own, uploaded)| {
            own.partition_leader_epoch == uploaded.partition_leader_epoch && is_same_batch(&own, &uploaded)
        })
    }
}

/// Whether two replicas have these headers for the same batch. Compaction changes the checksum, but keeps the offsets, the
/// producer, and in most cases one of the two timestamps.
fn is_same_batch(own: &BatchHeader, other: &BatchHeader) -> bool {
    let origin = |batch: &BatchHeader| {
        (batch.base_offset, batch.last_offset_delta, batch.producer_id, batch.producer_epoch, batch.base_sequence)
    };
    let is_compacted =
        |batch: &BatchHeader| batch.record_count <= batch.last_offset_delta || batch.delete_horizon_ms().is_some();
    let timestamps = [(own.base_timestamp, other.base_timestamp), (own.max_timestamp, other.max_timestamp)];
    let shares_timestamp = timestamps.iter().any(|(own, other)| own == other && *own >= 0);
    origin(own) == origin(other)
        && (own.crc == other.crc || ((is_compacted(own) || is_compacted(other)) && shares_timestamp))
}

/// The directories whose last check has failed, with the errors. A moved directory that a person has deleted does not count.
fn failures<'a>(
    secured: &'a BTreeMap<String, Result<(), String>>,
    all: &'a [SetAsideDirectory],
) -> impl Iterator<Item = (&'a String, &'a String)> {
    let failed = secured.iter().filter_map(|(name, result)| Some((name, result.as_ref().err()?)));
    failed.filter(|(name, _)| !name.ends_with(MOVED_SUFFIX) || all.iter().any(|one| one.name == **name))
}

impl ReplicaFolder {
    /// The names of the directories of moved replicas that were found or renamed since the last call. Does no I/O.
    pub fn take_moved(&self) -> Vec<(String, Option<LeaderEpoch>)> {
        std::mem::take(&mut self.moved.lock())
    }

    /// The number of moved or replaced directories that may hold the last copy of uploaded records. Does no I/O.
    pub fn unsecured_count(&self) -> usize {
        let (all, secured) = (self.set_aside(), self.secured.lock());
        let unchecked = all.iter().filter(|one| one.name.ends_with(MOVED_SUFFIX) && !secured.contains_key(&one.name));
        unchecked.count() + failures(&secured, &all).count()
    }

    /// Describes each moved or replaced directory whose last check against the bucket has failed. Does no I/O.
    pub fn unsecured_problems(&self) -> Vec<String> {
        let (all, secured) = (self.set_aside(), self.secured.lock());
        failures(&secured, &all).map(|(name, error)| format!("the directory {name} is kept: {error}")).collect()
    }

    /// Notes whether the bucket was found to contain all uploaded records of a moved directory.
    pub(crate) fn note_secured(&self, name: &str, result: Result<(), String>) {
        self.secured.lock().insert(name.to_owned(), result);
    }

    /// Reads the end of a directory from [`Self::take_moved`]. `None` if it has no topic id.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub(crate) fn read_moved_replica(
        &self,
        name: &str,
        proven_in: Option<LeaderEpoch>,
    ) -> Result<Option<MovedReplica>, DiskError> {
        let (disk, dir) = (self.disk.as_ref(), self.path.join(name));
        let (key, last_batch) = if let Some(key) = partition_of_damaged_directory(name) {
            // An unreadable segment may be the reason why this log was replaced.
            (key, read_last_batch(disk, &dir).ok().flatten())
        } else {
            let at = former_name(name).and_then(|former| self.partition_named(former));
            let Some((at, topic)) = at.zip(read_topic_id(disk, &dir)?) else { return Ok(None) };
            (TopicIdPartition { topic, partition: at.partition }, read_last_batch(disk, &dir)?)
        };
        Ok(Some(MovedReplica {
            name: name.to_owned(),
            key,
            last_batch,
            proven_in,
            first_offset: read_first_offset(disk, &dir)?.unwrap_or(Offset::MAX),
        }))
    }

    /// Opens the log in the directory, so that records can be uploaded from it. Returns `None` if a person has deleted it.
    ///
    /// # Errors
    /// Fails if the log cannot be recovered.
    pub(crate) fn open_moved_log(&self, moved: &MovedReplica, now_ms: Timestamp) -> Result<Option<Log>, LogError> {
        let dir = self.path.join(&moved.name);
        if !self.disk.exists(&dir)? {
            return Ok(None);
        }
        let options = LogOptions {
            dir,
            topic_id: moved.key.topic,
            settings: LogSettings::new(&TopicSettings::default()),
            had_clean_shutdown: false,
            // The upload verifies each batch that it reads, so recovery only has to look at the last segment.
            recovery_point: moved.last_batch.map_or(0, |last| last.base_offset),
            log_start_offset: 0,
            expected: None,
            reserve: Some(Arc::clone(&self.reserve)),
        };
        let (log, _) = Log::open(Arc::clone(&self.disk), Arc::clone(&self.cache), options, now_ms, &mut |_| {})?;
        Ok(Some(log))
    }

    /// Deletes the directory, unless a person has done that already.
    ///
    /// # Errors
    /// Fails if the directory cannot be renamed or removed.
    pub(crate) fn delete_moved_replica(&self, moved: &MovedReplica) -> Result<(), DiskError> {
        let directory = SetAsideDirectory { name: moved.name.clone(), bytes: 0 };
        let deleted = match partition_of_damaged_directory(&moved.name) {
            Some(_) => self.disk.remove_dir_all(&self.path.join(&moved.name)),
            None => delete_set_aside(self.disk.as_ref(), &self.path, &directory),
        };
        match deleted {
            Err(error) if !error.is_not_found() => return Err(error),
            _ => self.change_set_aside(|all| all.retain(|listed| listed.name != moved.name)),
        }
        self.secured.lock().remove(&moved.name);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicId;
    use odradek_records::{Batch, BatchBuilder, BatchOptions};

    use super::*;

    /// A batch with two records, from offset 0 on.
    fn batch(value: &[u8], timestamp_ms: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for key in [b"a", b"b"] {
            builder.append(timestamp_ms, Some(key), Some(value), &[]);
        }
        builder.build().to_vec()
    }

    fn emptied(batch: &[u8]) -> Vec<u8> {
        Batch::parse(batch).expect("valid").without_records().to_vec()
    }

    fn moved_with(last_batch: BatchHeader) -> MovedReplica {
        let (key, last_batch) = (TopicIdPartition { topic: TopicId::ZERO, partition: 0 }, Some(last_batch));
        MovedReplica { name: String::new(), key, last_batch, proven_in: None, first_offset: 0 }
    }

    fn is_covered(own: &[u8], records: Vec<u8>) -> bool {
        is_covered_with(own, records, ReadReplicaResponse::default())
    }

    fn is_covered_with(own: &[u8], records: Vec<u8>, mut response: ReadReplicaResponse) -> bool {
        let own = BatchHeader::parse(own).expect("valid");
        (response.leader_epoch, response.records) = (own.partition_leader_epoch, records.into());
        moved_with(own).is_covered_by(&response)
    }

    #[test]
    fn only_the_same_batch_in_the_bucket_is_a_proof() {
        let own = batch(b"value", 1_000);
        let moved = moved_with(BatchHeader::parse(&own).expect("valid"));
        assert!(moved.is_covered_by_upload(&own));
        assert!(!moved.is_covered_by_upload(&batch(b"other", 1_000)) && !moved.is_covered_by_upload(&[]));
    }

    #[test]
    fn a_leader_with_damage_or_without_these_offsets_proves_nothing() {
        let own = batch(b"value", 1_000);
        let damaged = ReadReplicaResponse { is_damaged: true, ..ReadReplicaResponse::default() };
        assert!(!is_covered_with(&own, own.clone(), damaged));
        let purged = ReadReplicaResponse { log_start: 10, ..ReadReplicaResponse::default() };
        assert!(!is_covered_with(&own, Vec::new(), purged));
    }

    #[test]
    fn an_epoch_that_restored_metadata_has_given_out_again_proves_nothing() {
        let own = batch(b"value", 1_000);
        assert!(is_covered(&own, own.clone()));
        assert!(is_covered(&own, emptied(&own)) && is_covered(&emptied(&own), own.clone()));
        assert!(!is_covered(&own, batch(b"other", 1_000)));
        let later = batch(b"value", 2_000);
        assert!(!is_covered(&own, emptied(&later)) && !is_covered(&emptied(&own), later));
        // Compaction has removed the batch at this offset, and the response begins with the next one.
        let mut next = own.clone();
        next[..8].copy_from_slice(&2_i64.to_be_bytes());
        assert!(!is_covered(&own, next));
    }
}
