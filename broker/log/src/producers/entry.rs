// SPDX-License-Identifier: Apache-2.0
//! What the log remembers of one producer (`ProducerStateEntry` in Kafka).

use std::num::NonZeroU32;
use std::sync::Arc;

use crc_fast::{CrcAlgorithm, Digest};
use odradek_model::{LeaderEpoch, NO_PRODUCER_EPOCH, NO_SEQUENCE, Offset, ProducerEpoch, Timestamp};
use odradek_records::{BatchHeader, ValidatedBatch, increment_sequence};

use crate::damage::CHECKED_FROM;

/// Batches kept per producer: a client has at most 5 requests in flight.
const BATCHES_KEPT: usize = 5;
/// Batches kept from earlier leader epochs. A reassignment and a preferred election raise the epoch up to three times in a row.
const EARLIER_BATCHES_KEPT: usize = 3 * BATCHES_KEPT;
/// They are forgotten after this many records, long before the sequence wraps and a new batch could look like one of them.
const EARLIER_BATCHES_MAX_DISTANCE: i32 = 1 << 28;

/// The number of records from one sequence number forward to another. 0 follows `i32::MAX`.
pub(super) fn sequence_distance(from: i32, to: i32) -> i32 {
    to.wrapping_sub(from) & i32::MAX
}

/// A batch of a producer (`BatchMetadata` in Kafka).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchMetadata {
    pub(crate) last_sequence: i32,
    pub(crate) last_offset: Offset,
    pub(crate) offset_delta: i32,
    pub(crate) timestamp: Timestamp,
    /// Snapshots do not store it.
    pub(crate) checksum: Option<StoredChecksum>,
}

/// What a duplicate is compared with. Each producer has up to 20 of these, so an `Option` of it takes only 8 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredChecksum {
    /// The batch's checksum in the log.
    crc: NonZeroU32,
    /// How far the base timestamp lies before the maximum timestamp. After an overflow, only an exact retry matches.
    timestamp_span_ms: i32,
}

impl StoredChecksum {
    /// A checksum of 0 counts as unknown.
    pub(crate) fn of(header: &BatchHeader) -> Option<Self> {
        let timestamp_span_ms = header.max_timestamp.wrapping_sub(header.base_timestamp) as i32;
        NonZeroU32::new(header.crc).map(|crc| Self { crc, timestamp_span_ms })
    }
}

impl BatchMetadata {
    pub(crate) const NONE: Self =
        Self { last_sequence: NO_SEQUENCE, last_offset: -1, offset_delta: 0, timestamp: -1, checksum: None };

    pub(crate) fn first_offset(&self) -> Offset {
        self.last_offset - i64::from(self.offset_delta)
    }

    /// Whether a client's batch is known to repeat this one byte for byte. With `LogAppendTime`, the checksum in the log covers
    /// the leader's timestamp, so a retry has that checksum only after it has got the same timestamp.
    pub(crate) fn is_repeated_by(&self, batch: &ValidatedBatch) -> bool {
        let Some(StoredChecksum { crc, .. }) = self.checksum else { return false };
        crc.get() == batch.header().crc || crc.get() == self.header_with_append_time(batch).crc
    }

    /// Like [`Self::is_repeated_by`], but compares the timestamps if a snapshot has lost the checksum.
    pub(crate) fn may_be_repeated_by(&self, batch: &ValidatedBatch) -> bool {
        if self.checksum.is_some() {
            self.is_repeated_by(batch)
        } else {
            self.timestamp == batch.header().max_timestamp
        }
    }

    /// Whether a client's batch is known to contain the same records as this one, even if all their timestamps have moved by the
    /// same amount. The records store only their distance from the timestamps in the header.
    pub(crate) fn has_records_of(&self, batch: &ValidatedBatch) -> bool {
        let Some(StoredChecksum { crc, timestamp_span_ms }) = self.checksum else { return false };
        let base_timestamp = self.timestamp.wrapping_sub(timestamp_span_ms.into());
        let matches = |header: BatchHeader| {
            let header = BatchHeader { base_timestamp, max_timestamp: self.timestamp, ..header };
            let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
            digest.update(&header.to_prefix()[CHECKED_FROM..]);
            digest.update(batch.payload());
            digest.finalize() as u32 == crc.get()
        };
        matches(*batch.header()) || matches(self.header_with_append_time(batch))
    }

    fn header_with_append_time(&self, batch: &ValidatedBatch) -> BatchHeader {
        let mut stamped = batch.clone();
        stamped.assign(0, 0, Some(self.timestamp));
        *stamped.header()
    }

    pub(super) fn first_sequence(&self) -> i32 {
        // Sequence numbers wrap at 2^31: subtracting n equals adding 2^31 - n.
        if self.last_sequence >= self.offset_delta {
            self.last_sequence - self.offset_delta
        } else {
            increment_sequence(self.last_sequence, i32::MAX - self.offset_delta + 1)
        }
    }
}

/// Epochs, open transaction and last batches of a producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProducerStateEntry {
    pub(super) epoch: ProducerEpoch,
    /// Epoch of the transaction coordinator that wrote the last marker, or -1.
    pub(super) coordinator_epoch: i32,
    /// The broker's time of the last append. Timestamps of records say nothing about it (KAFKA-9144).
    pub(super) last_append_ms: Timestamp,
    /// First offset of the open transaction, or -1.
    pub(super) transaction_first_offset: Offset,
    /// Oldest first. Only the first `count` are set.
    batches: [BatchMetadata; BATCHES_KEPT],
    count: u8,
    /// That of the last batch; -1 after a snapshot, which lacks it, so that any epoch counts as a new one.
    leader_epoch: LeaderEpoch,
    /// The last batches of earlier leader epochs, oldest first. Java's producer limits its requests per connection, so it
    /// writes on to a new leader while the former one has not responded. Shared, since each append clones the entry. Not in
    /// snapshots.
    earlier_batches: Option<Arc<[BatchMetadata]>>,
}

impl ProducerStateEntry {
    pub(super) fn new(epoch: ProducerEpoch) -> Self {
        Self {
            epoch,
            coordinator_epoch: -1,
            last_append_ms: -1,
            transaction_first_offset: -1,
            batches: [BatchMetadata::NONE; BATCHES_KEPT],
            count: 0,
            leader_epoch: -1,
            earlier_batches: None,
        }
    }

    /// The last batches of the present epoch, oldest first.
    pub(super) fn batches(&self) -> &[BatchMetadata] {
        &self.batches[..usize::from(self.count)]
    }

    /// The batch of the present epoch with these sequence numbers, if it is remembered.
    pub(super) fn find_batch(&self, first_sequence: i32, last_sequence: i32) -> Option<&BatchMetadata> {
        let mut known = self.batches().iter().chain(self.earlier_batches());
        known.find(|batch| batch.last_sequence == last_sequence && batch.first_sequence() == first_sequence)
    }

    /// Whether a transactional batch has a sequence number of an earlier transaction, so that it must not count as a duplicate
    /// (docs/protocol/transactions.md, "Sequence numbers that are used again").
    pub(super) fn is_sequence_reused(&self, header: &BatchHeader) -> bool {
        if !header.is_transactional() || header.producer_epoch != self.epoch {
            return false;
        }
        if !self.has_open_transaction() {
            return self.count > 0 && self.goes_back_to(header.base_sequence);
        }
        let known = self.find_batch(header.base_sequence, header.last_sequence());
        known.is_some_and(|batch| batch.last_offset < self.transaction_first_offset)
    }

    /// Whether this sequence number precedes the next one.
    fn goes_back_to(&self, sequence: i32) -> bool {
        (1..1 << 30).contains(&sequence_distance(sequence, self.next_sequence(self.epoch)))
    }

    fn earlier_batches(&self) -> &[BatchMetadata] {
        self.earlier_batches.as_deref().unwrap_or_default()
    }

    /// To be called before a batch with this leader epoch is pushed.
    pub(super) fn set_leader_epoch(&mut self, leader_epoch: LeaderEpoch) {
        let before = std::mem::replace(&mut self.leader_epoch, leader_epoch);
        if before < leader_epoch && self.count > 0 {
            let older = self.earlier_batches().iter().filter(|batch| !self.batches().contains(batch));
            let all: Vec<BatchMetadata> = older.chain(self.batches()).copied().collect();
            self.earlier_batches = Some(all[all.len().saturating_sub(EARLIER_BATCHES_KEPT)..].into());
        }
    }

    fn forget_batches(&mut self) {
        self.count = 0;
        self.earlier_batches = None;
    }

    /// Adds the latest batch. If it goes back in the sequence, a leader without the producer's state has appended a retry again.
    /// The earlier batches are then forgotten, as on that leader: otherwise their retries would count as duplicates, and the
    /// batch after them as a gap.
    pub(super) fn push(&mut self, batch: BatchMetadata) {
        if self.goes_back_to(batch.first_sequence()) {
            self.forget_batches();
        }
        let is_recent = |earlier: &BatchMetadata| {
            sequence_distance(earlier.last_sequence, batch.last_sequence) < EARLIER_BATCHES_MAX_DISTANCE
        };
        if self.earlier_batches().first().is_some_and(|oldest| !is_recent(oldest)) {
            self.earlier_batches = Some(self.earlier_batches().iter().copied().filter(is_recent).collect());
        }
        if usize::from(self.count) == BATCHES_KEPT {
            self.batches.rotate_left(1);
            self.batches[BATCHES_KEPT - 1] = batch;
        } else {
            self.batches[usize::from(self.count)] = batch;
            self.count += 1;
        }
    }

    /// Sequence numbers start again with each epoch.
    pub(super) fn set_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.forget_batches();
        }
    }

    /// The first sequence number of the next batch with this epoch.
    pub(super) fn next_sequence(&self, epoch: ProducerEpoch) -> i32 {
        let last = self.batches().last().filter(|_| epoch == self.epoch);
        last.map_or(0, |batch| increment_sequence(batch.last_sequence, 1))
    }

    pub(super) fn has_open_transaction(&self) -> bool {
        self.transaction_first_offset >= 0
    }

    /// Whether the producer may send any sequence number next. Its epoch is unknown in snapshots of old Kafka versions.
    pub(super) fn has_unknown_epoch(&self) -> bool {
        self.epoch == NO_PRODUCER_EPOCH
    }
}
