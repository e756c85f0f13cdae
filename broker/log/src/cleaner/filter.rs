// SPDX-License-Identifier: Apache-2.0
//! Decides which records and batches compaction keeps (`Cleaner.shouldRetainRecord` in Kafka). Must not do I/O.

use crate::cleaner::offset_map::OffsetMap;
use crate::planted::{Planted, PlantedBug};
use crate::producers::LastBatch;
use odradek_model::{Offset, ProducerId, Timestamp};
use odradek_records::{Batch, BatchError, BatchHeader, HEADER_BYTES, Record, RetainedBatch};
use std::collections::BTreeMap;

/// What a pass knows about the log.
#[derive(Debug)]
pub(crate) struct RecordFilter {
    /// The last offset of each key in the dirty part, up to `mapped_end`.
    pub(crate) last_offsets: OffsetMap,
    /// Tombstones from this offset on remain: no earlier pass has removed the records that they delete.
    pub(crate) dirty_start: Offset,
    /// Records from this offset on all remain.
    pub(crate) mapped_end: Offset,
    /// When the pass started.
    pub(crate) now_ms: Timestamp,
    /// `delete.retention.ms`.
    pub(crate) delete_retention_ms: i64,
    /// The last committed batch of each producer that has state. `None` if it is unknown: then all its headers remain.
    pub(crate) last_batches: BTreeMap<ProducerId, Option<LastBatch>>,
    /// Whether expired tombstones and markers remain, since another replica may lack them.
    pub(crate) is_held: bool,
    /// The offset after the last expired tombstone or marker that was removed; 0 without one.
    pub(crate) removal_offset: Offset,
    /// Whether an expired one has remained because of `is_held`.
    pub(crate) has_kept_expired: bool,
    /// Whether an expired tombstone has remained because it lies in the dirty part.
    pub(crate) has_kept_dirty: bool,
    pub(crate) planted: Planted,
}

/// The part of a batch in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BatchTransaction {
    /// Its transaction was committed, or it is not part of one.
    Committed,
    /// Its transaction was aborted.
    Aborted,
    /// It ends a transaction that has batches, or it is a clearing record, which each replay needs.
    NeededMarker,
    /// It ends a transaction without batches.
    UnneededMarker,
}

/// What remains of a batch.
#[derive(Debug)]
pub(crate) enum Filtered {
    /// The stored bytes.
    Unchanged,
    /// Another batch with the same offsets.
    Rewritten(Vec<u8>),
    /// Only the header.
    Emptied([u8; HEADER_BYTES]),
    /// Nothing.
    Removed,
}

impl RecordFilter {
    /// Filters a batch. With `keep_header` at least its header remains; also if the batch has the last sequence number
    /// of a producer.
    ///
    /// # Errors
    /// Fails if the batch is corrupt. Rewriting it would hide that behind a valid checksum.
    pub(crate) fn filter(
        &mut self,
        batch: &Batch<'_>,
        transaction: BatchTransaction,
        keep_header: bool,
    ) -> Result<Filtered, BatchError> {
        batch.verify()?;
        let header = &batch.header;
        if header.base_offset >= self.mapped_end || transaction == BatchTransaction::NeededMarker {
            return Ok(Filtered::Unchanged);
        }
        let is_expired = header.delete_horizon_ms().is_some_and(|horizon_ms| horizon_ms <= self.now_ms);
        let is_expired = is_expired || self.planted.has(PlantedBug::TombstonesRemovedAtOnce);
        // The records that the last tombstones of a batch delete may still be there if the map was full before them.
        let is_mapped = header.last_offset() < self.mapped_end;
        let new_horizon_ms = is_mapped.then(|| self.now_ms.saturating_add(self.delete_retention_ms));
        let retained = batch.retain(new_horizon_ms, |offset, record| match transaction {
            BatchTransaction::Aborted => !is_mapped,
            BatchTransaction::UnneededMarker if self.planted.has(PlantedBug::MarkersRemovedByTimeAlone) => !is_expired,
            BatchTransaction::UnneededMarker => !is_expired || self.keeps_expired(offset),
            BatchTransaction::NeededMarker | BatchTransaction::Committed => self.keeps(offset, record, is_expired),
        })?;
        Ok(match retained {
            RetainedBatch::Unchanged => Filtered::Unchanged,
            RetainedBatch::Rewritten(bytes) => Filtered::Rewritten(bytes),
            RetainedBatch::Empty if !keep_header && !self.may_be_last_of_producer(header) => Filtered::Removed,
            RetainedBatch::Empty if header.record_count == 0 => Filtered::Unchanged,
            RetainedBatch::Empty => Filtered::Emptied(batch.without_records()),
        })
    }

    /// A record remains if it is the last one with its key, unless it is an old tombstone. Records without a key, from
    /// the time before the topic was compacted, are removed.
    fn keeps(&mut self, offset: Offset, record: &Record<'_>, is_expired: bool) -> bool {
        if offset >= self.mapped_end {
            return true;
        }
        let Some(key) = record.key else { return false };
        if self.last_offsets.get(key).is_some_and(|last| offset < last) {
            return false;
        }
        if record.value.is_some() || !is_expired {
            return true;
        }
        let is_dirty = offset >= self.dirty_start;
        let is_dirty = is_dirty && !self.planted.has(PlantedBug::TombstonesRemovedAtOnce);
        self.has_kept_dirty |= is_dirty;
        if self.planted.has(PlantedBug::TombstonesRemovedByTimeAlone) {
            return is_dirty;
        }
        is_dirty || self.keeps_expired(offset)
    }

    /// Decides about a tombstone or a marker that this log no longer needs, and notes the decision.
    fn keeps_expired(&mut self, offset: Offset) -> bool {
        if self.is_held {
            self.has_kept_expired = true;
        } else {
            self.removal_offset = self.removal_offset.max(offset + 1);
        }
        self.is_held
    }

    /// Whether the producer's next sequence number may depend on this batch.
    fn may_be_last_of_producer(&self, header: &BatchHeader) -> bool {
        let last = self.last_batches.get(&header.producer_id);
        last.is_some_and(|last| match last {
            None => true,
            Some(LastBatch::Data(offset)) => *offset == header.last_offset(),
            Some(LastBatch::Marker(epoch)) => header.is_control() && header.producer_epoch == *epoch,
        })
    }
}
