// SPDX-License-Identifier: Apache-2.0
//! Transfers batches that are too large for one response (docs/protocol/coordination.md, "Slow links").
//!
//! The source sends such a batch in parts, and the fetching broker assembles them. The parts are kept only in memory,
//! so receiving a part does not acknowledge any record.

use std::collections::VecDeque;

use bytes::Bytes;
use odradek_model::{ControllerEpoch, Offset};
use tracing::warn;

use super::member::{QuorumMember, Role};
use super::message::FetchOutcome;
use super::storage::{LogBatch, QuorumStorage};

/// Batches that the source keeps in memory, so that it does not read a whole batch for each part. One for each of four
/// other voters; most brokers need the same one. The log limits a batch to 16 MiB.
const MAX_OUTGOING_BATCHES: usize = 4;

/// The batches whose parts were requested lately, each with the time of its last request, the oldest first.
#[derive(Debug, Default)]
pub(super) struct OutgoingBatches(VecDeque<(LogBatch, u64)>);

impl OutgoingBatches {
    /// Frees the batches that were last requested before this time.
    pub(super) fn expire(&mut self, before: u64) {
        self.0.retain(|(_, requested_at)| *requested_at >= before);
    }
}

/// The parts of the next batch that have arrived. At most [`super::QuorumSettings::max_snapshot_bytes`].
#[derive(Debug)]
pub(super) struct IncomingBatch {
    epoch: ControllerEpoch,
    pub(super) base_offset: Offset,
    end_offset: Offset,
    bytes_total: u64,
    pub(super) bytes: Vec<u8>,
}

impl<S: QuorumStorage> QuorumMember<S> {
    /// Reads what follows the offset: whole batches of up to `max_bytes`, or the part of a larger batch that begins at
    /// its byte `at`.
    pub(super) fn read_batches_or_part(
        &mut self,
        from: Offset,
        at: u64,
        max_bytes: usize,
    ) -> Result<FetchOutcome, S::Error> {
        let kept = self.outgoing_batches.0.iter().position(|(batch, _)| batch.base_offset == from);
        let kept = kept.and_then(|index| self.outgoing_batches.0.remove(index)).map(|(batch, _)| batch);
        // After a truncation the log has records of another epoch there.
        let is_in_log = |batch: &LogBatch| {
            let epoch_end = self.storage.epoch_end(batch.epoch);
            epoch_end.epoch == batch.epoch && epoch_end.end >= batch.end_offset
        };
        let batch = if let Some(batch) = kept.filter(is_in_log) {
            batch
        } else {
            let batches = self.storage.read(from, max_bytes.min(self.settings.max_response_bytes))?;
            match batches.first() {
                // The storage may return a slice of a whole segment.
                Some(first) if first.bytes.len() > max_bytes => {
                    LogBatch { bytes: Bytes::copy_from_slice(&first.bytes), ..first.clone() }
                }
                _ => return Ok(FetchOutcome::Batches(batches)),
            }
        };
        let length = batch.bytes.len();
        // A position beyond the batch belongs to another one.
        let at = usize::try_from(at).ok().filter(|at| *at < length).unwrap_or(0);
        let part = LogBatch { bytes: batch.bytes.slice(at..length.min(at.saturating_add(max_bytes))), ..batch.clone() };
        if self.outgoing_batches.0.len() == MAX_OUTGOING_BATCHES {
            self.outgoing_batches.0.pop_front();
        }
        self.outgoing_batches.0.push_back((batch, self.now));
        Ok(FetchOutcome::BatchPart { part, at: at as u64, batch_bytes: length as u64 })
    }

    /// Adds a part to those that have arrived, and appends the batch once it is complete. Returns whether that
    /// succeeded; if not, the next fetch begins with the first part.
    pub(super) fn add_batch_part(
        &mut self,
        earlier: Option<IncomingBatch>,
        part: &LogBatch,
        at: u64,
        bytes_total: u64,
    ) -> bool {
        let LogBatch { epoch, base_offset, end_offset, .. } = *part;
        let is_same = |batch: &IncomingBatch| {
            (batch.epoch, batch.base_offset, batch.end_offset, batch.bytes_total)
                == (epoch, base_offset, end_offset, bytes_total)
        };
        let mut bytes = earlier.filter(is_same).map_or_default(|batch| batch.bytes);
        if at != bytes.len() as u64 {
            return false;
        }
        let end = at + part.bytes.len() as u64;
        if end == at || end > bytes_total || bytes_total > self.settings.max_snapshot_bytes {
            warn!(offset = base_offset, at, end, bytes_total, "rejected a part of a metadata batch of invalid size");
            return false;
        }
        bytes.extend_from_slice(&part.bytes);
        if end == bytes_total {
            return self.append_fetched_batches(&[LogBatch { epoch, base_offset, end_offset, bytes: bytes.into() }]);
        }
        self.fetcher.batch = Some(IncomingBatch { epoch, base_offset, end_offset, bytes_total, bytes });
        if let Role::Candidate(candidate) = &mut self.role {
            candidate.last_progress_at = self.now;
        }
        true
    }
}
