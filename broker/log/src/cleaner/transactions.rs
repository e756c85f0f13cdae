// SPDX-License-Identifier: Apache-2.0
//! Tracks the log's transactions during a compaction pass (`CleanedTransactionMetadata` in Kafka).
//!
//! The pass removes the records of aborted transactions. It removes a marker only once no batch of its transaction is
//! left, because recovery would consider a transaction with batches but no marker to be still open.

use crate::aborted::AbortedTransaction;
use crate::error::ReadError;
use crate::reader::LogReader;
use odradek_model::{Offset, ProducerId};
use odradek_records::BatchHeader;
use std::collections::{BTreeMap, BTreeSet};

/// The transactions at the present position of a pass.
#[derive(Debug, Default)]
pub(crate) struct CleanedTransactions {
    /// The aborted transactions with records in the present segment, by producer and marker. Bounded by the index of a
    /// segment (`segment.index.bytes`).
    aborted: BTreeMap<(ProducerId, Offset), AbortedTransaction>,
    /// Producers with a batch since their last marker. Bounded by the transactions that are open at one offset.
    with_data: BTreeSet<ProducerId>,
    /// `with_data` at the start of the present group of segments, which may have to be read again.
    with_data_before: BTreeSet<ProducerId>,
    /// Where that group starts.
    group: Offset,
}

/// What becomes of a transaction marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarkerUse {
    /// The transaction has batches. If it was aborted, the index needs its entry.
    Needed(Option<AbortedTransaction>),
    /// No batch of the transaction is left.
    Unneeded,
}

impl CleanedTransactions {
    /// Starts to copy the group of segments at `group`, for the first time or again.
    pub(crate) fn start_group(&mut self, group: Offset) {
        if group <= self.group {
            self.with_data.clone_from(&self.with_data_before);
        } else {
            self.with_data_before.clone_from(&self.with_data);
        }
        self.group = group;
    }

    /// Reads which transactions with records in a segment were aborted.
    pub(crate) fn start_segment(&mut self, reader: &LogReader, start: Offset, end: Offset) -> Result<(), ReadError> {
        // The commit notices if the segment was deleted or truncated meanwhile.
        let aborted = reader.aborted_in(&reader.shared.segments(), start, end)?.into_iter();
        self.aborted = aborted.map(|entry| ((entry.producer_id, entry.last_offset), entry)).collect();
        Ok(())
    }

    /// Visits a batch of data. Returns whether its transaction was aborted.
    pub(crate) fn visit_data(&mut self, header: &BatchHeader) -> bool {
        if !header.is_transactional() {
            return false;
        }
        self.with_data.insert(header.producer_id);
        let next = self.aborted.range((header.producer_id, header.base_offset)..).next();
        next.is_some_and(|((id, _), entry)| *id == header.producer_id && entry.first_offset <= header.base_offset)
    }

    /// Visits a marker.
    pub(crate) fn visit_marker(&mut self, header: &BatchHeader) -> MarkerUse {
        if !self.with_data.remove(&header.producer_id) {
            return MarkerUse::Unneeded;
        }
        MarkerUse::Needed(self.aborted.get(&(header.producer_id, header.base_offset)).copied())
    }
}
