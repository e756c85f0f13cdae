// SPDX-License-Identifier: Apache-2.0
//! What the log remembers of one producer (`ProducerStateEntry` in Kafka).

use odradek_model::{NO_PRODUCER_EPOCH, NO_SEQUENCE, Offset, ProducerEpoch, Timestamp};
use odradek_records::increment_sequence;

/// Batches kept per producer: a client has at most 5 requests in flight.
const BATCHES_KEPT: usize = 5;

/// A batch of a producer (`BatchMetadata` in Kafka).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchMetadata {
    pub(crate) last_sequence: i32,
    pub(crate) last_offset: Offset,
    pub(crate) offset_delta: i32,
    pub(crate) timestamp: Timestamp,
}

impl BatchMetadata {
    pub(crate) const NONE: Self = Self { last_sequence: NO_SEQUENCE, last_offset: -1, offset_delta: 0, timestamp: -1 };

    pub(crate) fn first_offset(&self) -> Offset {
        self.last_offset - i64::from(self.offset_delta)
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
        }
    }

    /// The last batches of the present epoch, oldest first.
    pub(super) fn batches(&self) -> &[BatchMetadata] {
        &self.batches[..usize::from(self.count)]
    }

    /// Adds the latest batch. If it goes back in the sequence, a leader without the producer's state has appended a retry again.
    /// The earlier batches are then forgotten, as on that leader: otherwise their retries would count as duplicates, and the
    /// batch after them as a gap.
    pub(super) fn push(&mut self, batch: BatchMetadata) {
        let repeated = self.next_sequence(self.epoch).wrapping_sub(batch.first_sequence()) & i32::MAX;
        if (1..1 << 30).contains(&repeated) {
            self.count = 0;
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
            self.count = 0;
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
