// SPDX-License-Identifier: Apache-2.0
//! Adapts the metadata log to the storage interface of the quorum member, and applies committed records to an image.
use std::fmt;

use bytes::Bytes;
use odradek_metadata::records::ControllerChangeRecord;
use odradek_metadata::{
    ApplyError, Image, MetadataBatch, MetadataLog, MetadataLogError, Record, SnapshotJob, WrittenSnapshot,
};
use odradek_model::{BrokerIncarnation, ControllerEpoch, LogPosition, Offset, Promise};
use odradek_quorum::quorum::{LogBatch, QuorumStorage, StorageError, VoterSet, VoterSets, VoterSetsError};

/// Maximum bytes per read when applying committed records, the same as in a fetch of the quorum.
const READ_BYTES: usize = 1 << 20;

/// An error of the metadata log.
#[derive(Debug, thiserror::Error)]
pub enum QuorumLogError {
    /// Reading or writing failed.
    #[error(transparent)]
    Log(#[from] MetadataLogError),
    /// The log could not be truncated, so its end is unknown.
    #[error("cannot truncate the metadata log: {0}")]
    Truncate(MetadataLogError),
    /// A committed record cannot be applied to the image.
    #[error("cannot apply a committed metadata record: {0}")]
    Record(#[from] ApplyError),
    /// The stored voter sets cannot be read.
    #[error(transparent)]
    VoterSets(#[from] VoterSetsError),
}

impl StorageError for QuorumLogError {
    fn is_fatal(&self) -> bool {
        match self {
            Self::Log(error) => error.is_fatal(),
            Self::Truncate(_) | Self::Record(_) | Self::VoterSets(_) => true,
        }
    }

    fn is_refusal(&self) -> bool {
        matches!(self, Self::Log(MetadataLogError::TooLarge { .. } | MetadataLogError::InvalidPeerData(_)))
    }
}

/// Keeps the decoded voter sets.
pub struct QuorumLog {
    log: MetadataLog,
    voter_sets: VoterSets,
}

impl fmt::Debug for QuorumLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuorumLog").field("position", &self.position()).finish_non_exhaustive()
    }
}

impl QuorumLog {
    /// Wraps an open log.
    ///
    /// # Errors
    /// Returns [`QuorumLogError::VoterSets`] if the stored voter sets are malformed.
    pub fn new(log: MetadataLog) -> Result<Self, QuorumLogError> {
        let voter_sets = VoterSets::decode(log.voters())?;
        Ok(Self { log, voter_sets })
    }

    /// The image of the snapshot, all of whose records are committed.
    ///
    /// # Errors
    /// Fails if the snapshot cannot be read, is corrupt, or requires a newer version.
    pub fn committed_image(&self) -> Result<Image, QuorumLogError> {
        Ok(self.log.committed_image()?)
    }

    /// Applies the records between the image's end offset and `end`, the end offset of a batch.
    ///
    /// # Errors
    /// Fails if a record cannot be read, decoded or applied. All errors are fatal, since a committed record cannot be
    /// skipped.
    pub fn apply(&self, image: &mut Image, end: Offset) -> Result<(), QuorumLogError> {
        while image.end_offset() < end {
            for batch in self.log.read(image.end_offset(), READ_BYTES)? {
                if batch.base_offset >= end {
                    break;
                }
                for record in batch.records()? {
                    image.apply_mut(batch.epoch, &record)?;
                }
            }
        }
        Ok(())
    }

    /// Begins a snapshot if one is due. The image must have committed records only.
    ///
    /// # Errors
    /// Returns [`QuorumLogError::Log`] after an I/O error, or if an earlier fatal error has stopped the log.
    pub fn begin_snapshot_if_due(&mut self, image: &Image) -> Result<Option<SnapshotJob>, QuorumLogError> {
        if self.log.is_snapshot_due() { Ok(self.log.begin_snapshot(image)?) } else { Ok(None) }
    }

    /// Records that a snapshot was written.
    ///
    /// # Errors
    /// Returns [`QuorumLogError::Log`] after an I/O error, or if an earlier fatal error has stopped the log.
    pub fn complete_snapshot(&mut self, written: WrittenSnapshot) -> Result<(), QuorumLogError> {
        Ok(self.log.complete_snapshot(written)?)
    }

    /// See [`MetadataLog::sync_stored_end`].
    pub(super) fn sync_stored_end(&self) -> Result<(), MetadataLogError> {
        self.log.sync_stored_end()
    }

    /// Writes a snapshot at once. The image must have committed records only.
    ///
    /// # Errors
    /// Returns [`QuorumLogError::Log`] after an I/O error, or if an earlier fatal error has stopped the log.
    pub fn write_snapshot(&mut self, image: &Image) -> Result<(), QuorumLogError> {
        Ok(self.log.write_snapshot(image)?)
    }
}

fn to_metadata_batch(batch: &LogBatch) -> MetadataBatch {
    let (epoch, base_offset, end_offset) = (batch.epoch, batch.base_offset, batch.end_offset);
    MetadataBatch { epoch, base_offset, end_offset, bytes: batch.bytes.clone() }
}

fn to_log_batch(batch: MetadataBatch) -> LogBatch {
    let MetadataBatch { epoch, base_offset, end_offset, bytes } = batch;
    LogBatch { epoch, base_offset, end_offset, bytes }
}

impl QuorumStorage for QuorumLog {
    type Records = [Record];
    type Error = QuorumLogError;

    fn position(&self) -> LogPosition {
        self.log.position()
    }

    fn start(&self) -> LogPosition {
        self.log.start()
    }

    fn epoch_end(&self, epoch: ControllerEpoch) -> LogPosition {
        self.log.epoch_end(epoch)
    }

    fn promised(&self) -> &Promise {
        self.log.promised()
    }

    fn promise(&mut self, epoch: ControllerEpoch, holder: &BrokerIncarnation) -> Result<bool, QuorumLogError> {
        Ok(self.log.promise(Promise { epoch, holder: Some(holder.clone()) })?)
    }

    fn is_rebuilding(&self) -> bool {
        self.log.is_rebuilding()
    }

    fn complete_rebuild(&mut self) -> Result<(), QuorumLogError> {
        Ok(self.log.complete_rebuild()?)
    }

    fn voter_sets(&self) -> &VoterSets {
        &self.voter_sets
    }

    fn store_voter_sets(&mut self, sets: VoterSets) -> Result<(), QuorumLogError> {
        self.log.store_voters(&sets.encode())?;
        self.voter_sets = sets;
        Ok(())
    }

    fn append(&mut self, epoch: ControllerEpoch, records: &[Record]) -> Result<(), QuorumLogError> {
        self.log.append(epoch, records)?;
        Ok(())
    }

    fn append_epoch_record(
        &mut self,
        epoch: ControllerEpoch,
        holder: &BrokerIncarnation,
        excluded_voters: &VoterSet,
    ) -> Result<(), QuorumLogError> {
        let record = ControllerChangeRecord {
            controller_epoch: epoch,
            broker_id: holder.broker_id.0,
            incarnation: holder.incarnation.clone(),
            excluded_voters: excluded_voters.iter().map(ToString::to_string).collect(),
        };
        self.append(epoch, &[record.into()])
    }

    fn append_batches(&mut self, batches: &[LogBatch]) -> Result<(), QuorumLogError> {
        Ok(self.log.append_batches(&batches.iter().map(to_metadata_batch).collect::<Vec<_>>())?)
    }

    fn read(&self, from: Offset, max_bytes: usize) -> Result<Vec<LogBatch>, QuorumLogError> {
        Ok(self.log.read(from, max_bytes)?.into_iter().map(to_log_batch).collect())
    }

    fn truncate_to(&mut self, end: Offset) -> Result<(), QuorumLogError> {
        self.log.truncate_to(end).map(|_| ()).map_err(QuorumLogError::Truncate)
    }

    fn snapshot_bytes(&self) -> u64 {
        self.log.snapshot_bytes()
    }

    fn read_snapshot(&self, at: u64, max_bytes: usize) -> Result<Bytes, QuorumLogError> {
        Ok(self.log.read_snapshot(at, max_bytes)?)
    }

    fn install_snapshot(&mut self, bytes: &[u8]) -> Result<(), QuorumLogError> {
        self.log.install_snapshot(bytes)?;
        Ok(())
    }
}
