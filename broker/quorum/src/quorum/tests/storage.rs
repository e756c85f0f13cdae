// SPDX-License-Identifier: Apache-2.0
//! In-memory storage for tests. It keeps only the epoch of each record, and the size of large records.

use std::collections::BTreeMap;

use bytes::Bytes;
use odradek_model::{BrokerIncarnation, ControllerEpoch, LogPosition, Offset, Promise};
use thiserror::Error;

use super::super::{LogBatch, QuorumStorage, StorageError, VoterSet, VoterSets};

const SMALL_BATCH: &[u8] = b"batch";

#[derive(Clone, Debug, Default)]
pub(super) struct TestStorage {
    promise: Promise,
    voter_sets: VoterSets,
    epochs: Vec<ControllerEpoch>,
    /// The batches that are not [`SMALL_BATCH`], by offset.
    pub(super) large_batches: BTreeMap<Offset, Bytes>,
    /// Whether all writes fail.
    pub(super) is_full: bool,
    pub(super) is_rebuilding: bool,
    /// Those of the newest epoch record.
    pub(super) excluded_voters: VoterSet,
}

#[derive(Debug, Error)]
#[error("the disk is full")]
pub(super) struct DiskFull;

impl StorageError for DiskFull {
    fn is_fatal(&self) -> bool {
        false
    }
}

impl TestStorage {
    pub(super) fn with(promise: Promise, epochs: &[ControllerEpoch]) -> Self {
        Self { promise, epochs: epochs.to_vec(), ..Self::default() }
    }

    pub(super) fn with_voter_sets(self, voter_sets: VoterSets) -> Self {
        Self { voter_sets, ..self }
    }

    fn check_space(&self) -> Result<(), DiskFull> {
        if self.is_full { Err(DiskFull) } else { Ok(()) }
    }

    pub(super) fn batch(epoch: ControllerEpoch, base_offset: Offset, count: Offset) -> LogBatch {
        LogBatch { epoch, base_offset, end_offset: base_offset + count, bytes: Bytes::from_static(SMALL_BATCH) }
    }
}

impl QuorumStorage for TestStorage {
    type Records = [u64];
    type Error = DiskFull;

    fn position(&self) -> LogPosition {
        LogPosition { epoch: self.epochs.last().copied().unwrap_or(0), end: self.epochs.len() as i64 }
    }

    fn start(&self) -> LogPosition {
        LogPosition::default()
    }

    fn epoch_end(&self, epoch: ControllerEpoch) -> LogPosition {
        let end = self.epochs.partition_point(|other| *other <= epoch);
        LogPosition { epoch: end.checked_sub(1).map_or(0, |last| self.epochs[last]), end: end as i64 }
    }

    fn promised(&self) -> &Promise {
        &self.promise
    }

    fn promise(&mut self, epoch: ControllerEpoch, holder: &BrokerIncarnation) -> Result<bool, DiskFull> {
        self.check_space()?;
        let next = Promise { epoch, holder: Some(holder.clone()) };
        let kept = epoch > self.promise.epoch || next == self.promise;
        if kept {
            self.promise = next;
        }
        Ok(kept)
    }

    fn is_rebuilding(&self) -> bool {
        self.is_rebuilding
    }

    fn complete_rebuild(&mut self) -> Result<(), DiskFull> {
        self.is_rebuilding = false;
        Ok(())
    }

    fn voter_sets(&self) -> &VoterSets {
        &self.voter_sets
    }

    fn store_voter_sets(&mut self, sets: VoterSets) -> Result<(), DiskFull> {
        self.check_space()?;
        self.voter_sets = sets;
        Ok(())
    }

    fn append(&mut self, epoch: ControllerEpoch, records: &[u64]) -> Result<(), DiskFull> {
        self.check_space()?;
        self.epochs.extend(records.iter().map(|_| epoch));
        Ok(())
    }

    fn append_epoch_record(
        &mut self,
        epoch: ControllerEpoch,
        _: &BrokerIncarnation,
        excluded_voters: &VoterSet,
    ) -> Result<(), DiskFull> {
        self.check_space()?;
        self.epochs.push(epoch);
        self.excluded_voters.clone_from(excluded_voters);
        Ok(())
    }

    fn append_batches(&mut self, batches: &[LogBatch]) -> Result<(), DiskFull> {
        self.check_space()?;
        for batch in batches {
            if batch.bytes != SMALL_BATCH {
                self.large_batches.insert(batch.base_offset, batch.bytes.clone());
            }
            self.epochs.extend((batch.base_offset..batch.end_offset).map(|_| batch.epoch));
        }
        Ok(())
    }

    fn read(&self, from: Offset, _: usize) -> Result<Vec<LogBatch>, DiskFull> {
        if let Some(bytes) = self.large_batches.get(&from) {
            return Ok(vec![LogBatch { bytes: bytes.clone(), ..Self::batch(self.epochs[from as usize], from, 1) }]);
        }
        let epochs = self.epochs.iter().enumerate().skip(from as usize);
        let epochs = epochs.take_while(|(offset, _)| !self.large_batches.contains_key(&(*offset as i64)));
        Ok(epochs.map(|(offset, epoch)| Self::batch(*epoch, offset as i64, 1)).collect())
    }

    fn truncate_to(&mut self, end: Offset) -> Result<(), DiskFull> {
        self.check_space()?;
        self.epochs.truncate(end as usize);
        Ok(())
    }

    fn snapshot_bytes(&self) -> u64 {
        0
    }

    fn read_snapshot(&self, _: u64, _: usize) -> Result<Bytes, DiskFull> {
        Ok(Bytes::new())
    }

    fn install_snapshot(&mut self, _: &[u8]) -> Result<(), DiskFull> {
        Ok(())
    }
}
