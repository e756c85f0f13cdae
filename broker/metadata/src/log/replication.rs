// SPDX-License-Identifier: Apache-2.0
//! Replicates the metadata log: reads batches and snapshots to send to other brokers, and stores the ones that other
//! brokers send.
//!
//! Batches are sent in their format on disk, with the checksum. The receiver validates each batch and its records,
//! and writes it with a new durable end, so that recovery can still tell a torn write from corruption. Batches that
//! arrive together are written together.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use odradek_disk::{DiskFile, OpenMode};
use odradek_model::{ControllerEpoch, LogPosition, Offset};

use super::batch::{Batch, MAX_WRITE_BYTES, with_durable_end};
use super::{MAX_BATCH_BYTES, MetadataLog, MetadataLogError, read_all, segment_path, snapshot, snapshot_path};
use crate::records::RecordError;
use crate::{Image, Record};

/// Number of batches in the active segment whose positions are kept in memory, for followers that keep up. 256
/// positions take 4 KiB. For a follower that is further behind, whole segments are read.
pub(super) const MAX_RECENT_BATCHES: usize = 256;

/// A batch that is replicated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetadataBatch {
    /// The epoch of the controller that wrote the batch.
    pub epoch: ControllerEpoch,
    /// The offset of the first record.
    pub base_offset: Offset,
    /// The offset after the last record.
    pub end_offset: Offset,
    /// The encoded batch.
    pub bytes: Bytes,
}

impl MetadataBatch {
    /// Parses exactly one batch.
    ///
    /// # Errors
    /// [`MetadataLogError::InvalidPeerData`] if the bytes are not exactly one batch.
    pub fn parse(bytes: Bytes) -> Result<Self, MetadataLogError> {
        let batch = Batch::parse(&bytes).map_err(|reason| MetadataLogError::InvalidPeerData(reason.to_owned()))?;
        if batch.len() != bytes.len() || batch.count == 0 {
            return Err(MetadataLogError::InvalidPeerData("not one batch".to_owned()));
        }
        let (epoch, base_offset, end_offset) = (batch.epoch, batch.base_offset, batch.end_offset());
        Ok(Self { epoch, base_offset, end_offset, bytes })
    }

    /// Decodes the records.
    ///
    /// # Errors
    /// [`MetadataLogError::UnsupportedVersion`] for a record kind of a newer version;
    /// [`MetadataLogError::InvalidPeerData`] for malformed records.
    pub fn records(&self) -> Result<Vec<Record>, MetadataLogError> {
        let batch = Batch::parse(&self.bytes).map_err(|reason| MetadataLogError::InvalidPeerData(reason.to_owned()))?;
        let records: Result<Vec<_>, _> = batch.records().collect();
        records.map_err(|error| match error {
            RecordError::UnknownKind(_) => MetadataLogError::UnsupportedVersion(error.to_string()),
            RecordError::Malformed(_) => MetadataLogError::InvalidPeerData(error.to_string()),
        })
    }
}

impl MetadataLog {
    /// The last epoch and the end offset of the snapshot, which has only committed records. Zero without a snapshot.
    pub fn start(&self) -> LogPosition {
        LogPosition { epoch: self.snapshot_epoch, end: self.snapshot_end }
    }

    /// The image of the snapshot, without the log after it. All of it is committed. The caller applies further
    /// records from [`Self::read`] as they become committed.
    ///
    /// # Errors
    /// Fails if the snapshot cannot be read, is corrupt, or requires a newer version.
    pub fn committed_image(&self) -> Result<Image, MetadataLogError> {
        if self.snapshot_end == 0 {
            return Ok(Image::empty());
        }
        let path = snapshot_path(&self.dir, self.snapshot_end);
        let bytes = self.read_snapshot(0, self.snapshot_bytes as usize)?;
        snapshot::decode(&bytes, &path).map(|snapshot| snapshot.image)
    }

    /// Reads batches from `from` on, which must be the first offset of a batch. Returns at least one batch unless the
    /// log ends there, and then as many as fit into `max_bytes`.
    ///
    /// # Errors
    /// Returns [`MetadataLogError::InvalidPeerData`] if no batch begins at the offset, which another broker has sent,
    /// and [`MetadataLogError::Corrupt`] if a stored batch is corrupt. Also fails on an I/O error.
    ///
    /// # Panics
    /// If the offset is below [`Self::start`].
    pub fn read(&self, from: Offset, max_bytes: usize) -> Result<Vec<MetadataBatch>, MetadataLogError> {
        assert!(from >= self.snapshot_end, "{from} is in the snapshot up to {}", self.snapshot_end);
        if from >= self.end {
            return Ok(Vec::new());
        }
        let at = self.segments.partition_point(|(start, _)| *start <= from).saturating_sub(1);
        let path = segment_path(&self.dir, self.segments[at].0);
        let is_active = at + 1 == self.segments.len();
        let recent = self.recent_batches.iter().find(|(base, _)| is_active && *base == from);
        let known_position = recent.map(|(_, position)| *position);
        let bytes = match known_position {
            Some(position) => {
                let left = (self.file_len - position) as usize;
                let mut bytes = Vec::new();
                self.file.read_append(&mut bytes, left.min(max_bytes), position)?;
                if bytes.len() < left && Batch::parse(&bytes).is_err() {
                    // The first batch is larger than `max_bytes`.
                    bytes.clear();
                    self.file.read_append(&mut bytes, left.min(MAX_WRITE_BYTES), position)?;
                }
                bytes
            }
            None if is_active => read_all(&self.file)?,
            None => read_all(&self.disk.open(&path, OpenMode::Read)?)?,
        };
        let bytes = Bytes::from(bytes);
        let mut batches: Vec<MetadataBatch> = Vec::new();
        let (mut position, mut left) = (0, max_bytes);
        while position < bytes.len() {
            let corrupt = |reason: &str| MetadataLogError::Corrupt {
                path: path.clone(),
                position: known_position.unwrap_or(0) + position as u64,
                reason: reason.to_owned(),
            };
            let batch = match Batch::parse(&bytes[position..]) {
                Ok(batch) => batch,
                // `max_bytes` ended the read within a batch.
                Err(_) if !batches.is_empty() && known_position.is_some() => break,
                Err(reason) => return Err(corrupt(reason)),
            };
            let (len, base_offset, end_offset) = (batch.len(), batch.base_offset, batch.end_offset());
            if base_offset >= from {
                if batches.is_empty() && base_offset != from {
                    return Err(MetadataLogError::InvalidPeerData(format!(
                        "no batch begins at the requested offset {from}"
                    )));
                }
                if !batches.is_empty() && len > left {
                    break;
                }
                left = left.saturating_sub(len);
                let bytes = bytes.slice(position..position + len);
                batches.push(MetadataBatch { epoch: batch.epoch, base_offset, end_offset, bytes });
            }
            position += len;
        }
        Ok(batches)
    }

    /// Appends batches of another broker with one write and one fsync. After a non-fatal error the log is unchanged.
    ///
    /// # Errors
    /// Returns [`MetadataLogError::InvalidPeerData`] if the batches are corrupt or do not continue the log,
    /// [`MetadataLogError::UnsupportedVersion`] if they require a newer version, and [`MetadataLogError::TooLarge`] if
    /// they exceed the limit of one write. Also fails on an I/O error.
    pub fn append_batches(&mut self, batches: &[MetadataBatch]) -> Result<(), MetadataLogError> {
        self.check_running()?;
        let refused = |reason: String| Err(MetadataLogError::InvalidPeerData(reason));
        let mut position = self.position();
        let mut write = Vec::new();
        let mut positions = Vec::new();
        for received in batches {
            let batch =
                Batch::parse(&received.bytes).map_err(|reason| MetadataLogError::InvalidPeerData(reason.to_owned()))?;
            let fields = (batch.epoch, batch.base_offset, batch.end_offset(), batch.len());
            if fields != (received.epoch, received.base_offset, received.end_offset, received.bytes.len()) {
                return refused(format!("the fields of the batch at {} differ from its bytes", received.base_offset));
            }
            if batch.base_offset != position.end || batch.count == 0 {
                return refused(format!("batch at offset {}, expected {}", batch.base_offset, position.end));
            }
            let promised = self.promised().epoch;
            if batch.epoch < position.epoch || batch.epoch > promised {
                return refused(format!(
                    "epoch {} is not between the last epoch {} and the promised epoch {promised}",
                    batch.epoch, position.epoch
                ));
            }
            received.records()?;
            positions.push((batch.epoch, batch.base_offset, write.len() as u64));
            position = LogPosition { epoch: batch.epoch, end: batch.end_offset() };
            write.extend_from_slice(&with_durable_end(&received.bytes, self.end));
        }
        if write.len() > MAX_BATCH_BYTES && batches.len() > 1 {
            return Err(MetadataLogError::TooLarge { bytes: write.len() });
        }
        if write.is_empty() {
            return Ok(());
        }
        let before = self.file_len;
        self.write_and_sync(&write)?;
        for (epoch, base, at) in positions {
            self.add_batch(epoch, base, before + at);
        }
        self.end = position.end;
        self.store_end();
        Ok(())
    }

    /// Size of the snapshot in bytes; 0 without a snapshot.
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes
    }

    /// Reads at most `max_bytes` of the snapshot file.
    ///
    /// # Errors
    /// Fails if the snapshot file cannot be opened or read.
    pub fn read_snapshot(&self, at: u64, max_bytes: usize) -> Result<Bytes, MetadataLogError> {
        let file: Arc<dyn DiskFile> = self.disk.open(&self.snapshot_file(), OpenMode::Read)?;
        let mut bytes = Vec::new();
        let left = self.snapshot_bytes.saturating_sub(at) as usize;
        file.read_append(&mut bytes, left.min(max_bytes), at)?;
        Ok(Bytes::from(bytes))
    }

    fn snapshot_file(&self) -> std::path::PathBuf {
        snapshot_path(&self.dir, self.snapshot_end)
    }

    /// Decodes a snapshot of another broker.
    pub(super) fn decode_received_snapshot(bytes: &[u8]) -> Result<Image, MetadataLogError> {
        match snapshot::decode(bytes, Path::new("received snapshot")) {
            Ok(snapshot) => Ok(snapshot.image),
            Err(MetadataLogError::Corrupt { reason, .. }) => Err(MetadataLogError::InvalidPeerData(reason)),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests;
