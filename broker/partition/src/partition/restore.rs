// SPDX-License-Identifier: Apache-2.0
//! Restores what a log lacks from the *head*, the newest object of a tiered partition.
//!
//! The records in the bucket are final. After an unclean election or a loss of power, the elected replica may lack some of
//! them, or have others at their offsets. It then restarts its log at the tiered end, ends the transactions that are open
//! there, and leads only afterwards. A replica in any role may also have lost the producers or the leader epochs of the
//! remote records. This module must not read the bucket.

use bytes::Bytes;
use odradek_log::{
    AbortedTransaction, AppendError, EpochEntry, LeaderEpochs, LogError, ProducerDescription, ProducerSnapshot,
};
use odradek_model::{LeaderEpoch, ObjectName, Offset, Timestamp, TransactionVersion};
use odradek_records::{BatchBuilder, BatchHeader, TransactionMarker};
use thiserror::Error;

use super::mirror_end::ENDING_COORDINATOR_EPOCH;
use super::{Elected, Partition, PartitionEffect, ProduceOutcome, Role};
use crate::Log;
use crate::planted::PlantedBug;

/// The state of a partition at the end of an object, from that object's footer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HeadState {
    /// The object.
    pub head: ObjectName,
    /// The encoded [`ProducerSnapshot`].
    pub producers: Bytes,
    /// The leader epochs that start below the object's end.
    pub epochs: Vec<EpochEntry>,
    /// The aborted transactions that overlap the object, including those whose marker comes after it.
    pub aborted: Vec<AbortedTransaction>,
    /// If the object was adopted, the batch that contains its last offset. Empty if there is no such batch.
    pub last_batch: Bytes,
}

/// Why a log was not restored. Unless its log has failed, the replica can try again.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// The footer's producer snapshot cannot be decoded.
    #[error("the object that ends at offset {0} has an invalid producer snapshot; restore the object from a backup")]
    InvalidProducers(Offset),
    /// The log could not be changed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A transaction marker could not be written.
    #[error("cannot write a transaction marker: {0}")]
    Marker(#[from] AppendError),
    /// The batches of a backup could not be written.
    #[error("cannot append to the log: {0}")]
    Append(AppendError),
}

/// What the caller of [`Partition::next_restore_step`] has to do.
#[derive(Debug)]
#[must_use = "the step may own the log"]
pub enum RestoreStep {
    /// Write the checkpoints as for [`PartitionEffect::Checkpoint`], and ask again.
    Checkpoint,
    /// Run the job without the partition's lock, pass its result to [`Partition::complete_restore`], and ask again.
    Run(RestoreJob),
    /// Nothing more can be restored from this head. Carry out the effects, since the replica may lead now.
    Done(Vec<PartitionEffect>),
}

#[derive(Debug)]
enum RestoreWork {
    /// Restart the log at the tiered end, unless the local batch before it has `end_epoch` after all, and equals
    /// `last_batch`. Unknown values are not compared.
    Restart {
        end_epoch: Option<LeaderEpoch>,
        last_batch: Bytes,
    },
    Producers,
    Markers {
        aborted: Vec<AbortedTransaction>,
        /// Whether they begin the ending of a mirror.
        begins_ending: bool,
    },
    Epochs,
}

/// One change of the log, together with the log.
#[derive(Debug)]
#[must_use = "the partition cannot go on before the job is complete"]
pub struct RestoreJob {
    log: Box<Log>,
    work: RestoreWork,
    leader_epoch: LeaderEpoch,
    /// The offset to which `producers` and `epochs` belong.
    offset: Offset,
    producers: Bytes,
    epochs: LeaderEpochs,
}

/// A job that has run.
#[derive(Debug)]
#[must_use = "pass it to `Partition::complete_restore`"]
pub struct CompletedRestore {
    job: RestoreJob,
    result: Result<(), RestoreError>,
}

impl RestoreJob {
    /// Changes the log. Blocks.
    pub fn run(mut self, now_ms: Timestamp) -> CompletedRestore {
        let result = self.change_log(now_ms);
        CompletedRestore { job: self, result }
    }

    fn change_log(&mut self, now_ms: Timestamp) -> Result<(), RestoreError> {
        let Self { log, work, leader_epoch, offset, producers, epochs } = self;
        let offset = *offset;
        let decode = || ProducerSnapshot::decode(producers).ok_or(RestoreError::InvalidProducers(offset));
        match work {
            RestoreWork::Restart { end_epoch, last_batch } => {
                // No checksum covers the file of the epochs, so it alone must not cost the records after the tiered end.
                if !matches_head(log, offset, *end_epoch, last_batch)? {
                    log.restart_at(offset, Some(&decode()?), epochs, now_ms)?;
                }
            }
            RestoreWork::Producers => log.restore_producers(offset, &decode()?, now_ms)?,
            RestoreWork::Markers { aborted, begins_ending } => {
                let uploaded = decode()?;
                let markers = log.producers().filter_map(|producer| lost_marker(&producer, offset, &uploaded, aborted));
                let lowest_epoch = if *begins_ending { ENDING_COORDINATOR_EPOCH } else { 0 };
                let markers = markers.map(|marker| TransactionMarker {
                    coordinator_epoch: marker.coordinator_epoch.max(lowest_epoch),
                    ..marker
                });
                let batches: Vec<_> = markers.map(|marker| (BatchBuilder::marker(marker, now_ms), now_ms)).collect();
                for appended in log.append_all(batches, *leader_epoch) {
                    appended?;
                }
            }
            RestoreWork::Epochs => log.restore_epochs(epochs)?,
        }
        Ok(())
    }
}

/// Whether the local batch before `end` is the one with which the head ends.
fn matches_head(log: &Log, end: Offset, end_epoch: Option<LeaderEpoch>, last_batch: &[u8]) -> Result<bool, LogError> {
    if log.log_end_offset() < end {
        return Ok(false);
    }
    let bytes = match log.reader().read(end - 1, 0, Offset::MAX, true) {
        Ok(slice) => slice.bytes,
        Err(odradek_log::ReadError::Disk(error)) if error.is_lack_of_resources() => return Err(error.into()),
        Err(_) => Bytes::new(),
    };
    let Ok(header) = BatchHeader::parse(&bytes) else {
        // Damage alone must not cost the records after the tiered end.
        return Ok(end_epoch.is_none() || log.epoch_at(end - 1) == end_epoch);
    };
    // Compaction leaves different parts of a batch on different replicas.
    let lacks_records =
        |header: BatchHeader| header.base_offset >= end || header.record_count <= header.last_offset_delta;
    let has_epoch = end_epoch.is_none_or(|epoch| epoch == header.partition_leader_epoch);
    let is_compacted = lacks_records(header) || BatchHeader::parse(last_batch).is_ok_and(lacks_records);
    Ok(has_epoch && (is_compacted || bytes.starts_with(last_batch)))
}

/// The marker that ended the producer's open transaction in the uploader's log. The footer proves nothing about a transaction
/// that the uploader did not know, so such a transaction is left to its coordinator.
fn lost_marker(
    producer: &ProducerDescription,
    tiered_end: Offset,
    uploaded: &ProducerSnapshot,
    aborted: &[AbortedTransaction],
) -> Option<TransactionMarker> {
    let id = producer.producer.id;
    (producer.transaction_start? < tiered_end && uploaded.has_open_transaction(id)).then(|| {
        let is_aborted = aborted.iter().any(|aborted| aborted.producer_id == id && aborted.last_offset >= tiered_end);
        closing_marker(producer, !is_aborted)
    })
}

/// A marker that ends the producer's open transaction in place of its coordinator.
pub(super) fn closing_marker(producer: &ProducerDescription, is_commit: bool) -> TransactionMarker {
    TransactionMarker {
        producer: producer.producer,
        coordinator_epoch: producer.coordinator_epoch.max(0),
        is_commit,
        // This version keeps the producer's epoch, so the marker fences no later transaction.
        version: TransactionVersion::V1,
    }
}

impl Partition {
    /// The next step that restores the log. `head` may be outdated, and is not necessary if the partition has no objects.
    ///
    /// # Errors
    /// Fails if an elected replica is ready, but its leader epoch cannot be assigned. It keeps waiting then.
    ///
    /// # Panics
    /// If another job has the log ([`Self::is_log_taken`]).
    pub fn next_restore_step(&mut self, head: Option<&HeadState>) -> Result<RestoreStep, RestoreError> {
        if let Role::Elected(elected) = &self.role {
            return self.prepare_leadership(elected.clone(), head);
        }
        let work = match head.filter(|head| self.closed.is_none() && self.covers_remote_records(head)) {
            Some(_) if self.needs_producers() => RestoreWork::Producers,
            Some(_) if self.needs_epochs() => RestoreWork::Epochs,
            _ => return Ok(RestoreStep::Done(Vec::new())),
        };
        Ok(self.restore_job(work, head))
    }

    /// Whether an object of the current chain, which need not be the newest one any more, reaches the local log.
    fn covers_remote_records(&self, HeadState { head, .. }: &HeadState) -> bool {
        self.objects().is_some_and(|objects| {
            let newest = objects.head.name;
            let is_earlier = !objects.is_adopted && head.generation == newest.generation && head.end < newest.end;
            (*head == newest || is_earlier) && head.end >= self.local_start().0
        })
    }

    fn prepare_leadership(&mut self, elected: Elected, head: Option<&HeadState>) -> Result<RestoreStep, RestoreError> {
        if self.checkpoint_due {
            return Ok(RestoreStep::Checkpoint);
        }
        if self.may_lead(&elected) {
            let led = self.lead(elected.leadership.clone());
            if led.is_err() {
                self.role = Role::Elected(elected);
            }
            return Ok(RestoreStep::Done(led?));
        }
        let newest = self.objects().map(|objects| objects.head.name);
        let head = head.filter(|head| Some(head.head) == newest);
        if newest.is_some() && head.is_none() {
            return Ok(RestoreStep::Done(Vec::new()));
        }
        let work = if self.needs_restart(&elected) {
            if !elected.plans_restart {
                // After a crash during the restart, higher checkpoints would make the log look damaged.
                self.role = Role::Elected(Elected { plans_restart: true, ..elected });
                self.request_checkpoint(true, false);
                return Ok(RestoreStep::Checkpoint);
            }
            self.checkpointed_max = Some(0);
            let compared = head.filter(|_| self.needs_comparison(elected.leadership.leader_epoch));
            let last_batch = compared.map_or_default(|head| head.last_batch.clone());
            RestoreWork::Restart { end_epoch: self.tiered_end_epoch(), last_batch }
        } else if self.needs_producers() {
            RestoreWork::Producers
        } else {
            let aborted = head.map_or_default(|head| head.aborted.clone());
            RestoreWork::Markers { aborted, begins_ending: self.needs_ending(&elected.leadership) }
        };
        Ok(self.restore_job(work, head))
    }

    fn restore_job(&mut self, work: RestoreWork, head: Option<&HeadState>) -> RestoreStep {
        let offset = head.map_or(self.tiered_end(), |head| head.head.end);
        let producers = match head {
            Some(head) if !self.planted.has(PlantedBug::RestartWithoutProducers) => head.producers.clone(),
            _ => ProducerSnapshot::default().encode().into(),
        };
        // A log works without the epochs of remote records, but with contradicting ones it would count as diverging.
        let end_epoch = self.tiered_end_epoch().filter(|_| offset == self.tiered_end());
        let epochs = head.and_then(|head| LeaderEpochs::checked_below(&head.epochs, offset));
        let epochs = epochs.filter(|epochs| end_epoch.is_none() || epochs.latest() == end_epoch).unwrap_or_default();
        let log = self.log.take().expect("the caller waits for the running job");
        RestoreStep::Run(RestoreJob { log, work, leader_epoch: self.epochs.0, offset, producers, epochs })
    }

    /// Takes the log back from a job. The effects have to be carried out even after an error.
    ///
    /// # Errors
    /// Returns the job's error. If that has left the log in doubt, the replica is closed.
    pub fn complete_restore(
        &mut self,
        completed: CompletedRestore,
    ) -> (Vec<PartitionEffect>, Result<(), RestoreError>) {
        let CompletedRestore { job: RestoreJob { log, work, leader_epoch, .. }, result } = completed;
        self.log.put_back(log);
        self.checkpointed_max = None;
        let has_restarted = result.is_ok()
            && matches!(work, RestoreWork::Restart { .. })
            && self.local_start().0 == self.log.log_end_offset();
        self.generation = self.reader.generation();
        if self.log.has_failed() {
            return (self.close_with(ProduceOutcome::StorageFailed), result);
        }
        let mut effects = Vec::new();
        if has_restarted {
            self.adopt_truncation(self.local_start().0, self.log.log_end_offset());
            self.refused = None;
            effects.extend(self.request_checkpoint(true, false));
        }
        match (work, &mut self.role) {
            _ if result.is_err() => {}
            (RestoreWork::Epochs, _) => self.has_head_epochs = true,
            (RestoreWork::Restart { .. }, Role::Elected(elected)) if leader_epoch == self.epochs.0 => {
                (elected.plans_restart, elected.has_matching_batch) = (false, !has_restarted);
            }
            (RestoreWork::Markers { .. }, Role::Elected(elected)) if leader_epoch == self.epochs.0 => {
                elected.has_markers = true;
            }
            _ => {}
        }
        (effects, result)
    }
}
