// SPDX-License-Identifier: Apache-2.0
//! Models the parts of a cluster that the registry needs: one transactional id, and one compacted partition that
//! validates producers.

use std::collections::{BTreeMap, BTreeSet};

use odradek_registry::{Producer, Record, Store, WriteFailure};

use crate::{Happening, Tally};

/// `transactional.id.expiration.ms` and `producer.id.expiration.ms`: three of the leader's renewal intervals.
pub(super) const EXPIRATION_MS: u64 = 3 * 3_600_000;

struct TransactionalId {
    producer: Producer,
    /// What the last request had. The same request gets the same answer (KIP-360).
    previous: Option<Producer>,
    used_ms: u64,
}

#[derive(Default)]
struct ProducerState {
    epoch: i16,
    next_sequence: i32,
    /// The offsets of the epoch's batches, by first sequence and number of records.
    batches: BTreeMap<(i32, usize), i64>,
    used_ms: u64,
}

#[derive(Default)]
pub(super) struct Brokers {
    transactional_id: Option<TransactionalId>,
    last_producer_id: i64,
    producers: BTreeMap<i64, ProducerState>,
    log: BTreeMap<i64, Record>,
    pub(super) end: i64,
}

impl Brokers {
    /// Earlier leaders have used the epochs up to this one.
    pub(super) fn new(epoch: i16) -> Self {
        let id = TransactionalId { producer: Producer { id: 0, epoch }, previous: None, used_ms: 0 };
        Self { transactional_id: Some(id), ..Self::default() }
    }

    pub(super) fn init_producer(
        &mut self,
        current: Option<Producer>,
        now: u64,
        tally: &mut Tally,
    ) -> Result<Producer, WriteFailure> {
        let producer = match self.transactional_id.as_ref().filter(|id| now < id.used_ms + EXPIRATION_MS) {
            Some(id) if current.is_some() && current == id.previous => id.producer,
            Some(id) if current.is_some_and(|current| current != id.producer) => return Err(WriteFailure::Fenced),
            Some(id) if id.producer.epoch < i16::MAX - 1 => Producer { epoch: id.producer.epoch + 1, ..id.producer },
            old => {
                tally.note(if old.is_some() { Happening::EpochsExhausted } else { Happening::TransactionalIdExpired });
                self.last_producer_id += 1;
                Producer { id: self.last_producer_id, epoch: 0 }
            }
        };
        self.transactional_id = Some(TransactionalId { producer, previous: current, used_ms: now });
        Ok(producer)
    }

    /// The offset of the batch, or of the one that it repeats.
    pub(super) fn append(
        &mut self,
        producer: Producer,
        sequence: i32,
        records: &[Record],
        now: u64,
    ) -> Result<i64, WriteFailure> {
        let offset = self.end;
        if producer.id >= 0 {
            self.producers.retain(|_, state| now < state.used_ms + EXPIRATION_MS);
            let first =
                |next_sequence| ProducerState { epoch: producer.epoch, next_sequence, ..ProducerState::default() };
            let state = self.producers.entry(producer.id).or_insert_with(|| first(sequence));
            if producer.epoch < state.epoch {
                return Err(WriteFailure::Fenced);
            }
            if producer.epoch > state.epoch && sequence == 0 {
                *state = first(0);
            }
            if (producer.epoch, sequence) != (state.epoch, state.next_sequence) {
                let repeated = state.batches.get(&(sequence, records.len())).filter(|_| producer.epoch == state.epoch);
                return repeated.copied().ok_or_else(|| WriteFailure::Unknown("out of sequence".to_owned()));
            }
            state.batches.insert((sequence, records.len()), offset);
            state.next_sequence += records.len() as i32;
            state.used_ms = now;
        }
        self.log.extend((offset..).zip(records.iter().cloned()));
        self.end += records.len() as i64;
        Ok(offset)
    }

    /// Applies the records of the store's next offsets. It may stop inside a batch.
    pub(super) fn read(&self, store: &mut Store, offsets: i64) {
        let end = self.end.min(store.next_offset() + offsets);
        for (offset, record) in self.log.range(store.next_offset()..end) {
            // The checker judges the records, and finds a skipped one by the store's content.
            let _ = store.apply(*offset, 0, &record.key, record.value.as_deref());
        }
        store.advance_to(end);
    }

    /// Keeps the last record of each key, and no tombstone below the offset.
    pub(super) fn compact(&mut self, tombstones_from: i64) {
        let mut keys = BTreeSet::new();
        let newest =
            std::mem::take(&mut self.log).into_iter().rev().filter(|(_, record)| keys.insert(record.key.clone()));
        self.log = newest.filter(|(offset, record)| record.value.is_some() || *offset >= tombstones_from).collect();
    }
}
