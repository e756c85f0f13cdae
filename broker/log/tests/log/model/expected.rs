// SPDX-License-Identifier: Apache-2.0
//! The model: a list of all batches, also of deleted ones. Transactions, producer state and epochs are derived from it. Must
//! not use the log.

use std::collections::BTreeSet;

use odradek_model::Offset;

/// `producer.id.expiration.ms`.
pub(crate) const PRODUCER_EXPIRATION_MS: i64 = 5000;
pub(crate) const NO_PRODUCER: i64 = -1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Records outside of a transaction.
    Plain,
    Transactional,
    Commit,
    Abort,
}

/// What compaction has done to a record or a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    Required,
    Removable,
    /// A tombstone that may be removed once the earlier records with its key are gone.
    RemovableLast,
    Gone,
}

#[derive(Debug, Clone)]
pub(crate) struct Record {
    pub(crate) offset: Offset,
    pub(crate) key: u8,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) presence: Presence,
}

#[derive(Debug, Clone)]
pub(crate) struct Batch {
    pub(crate) base: Offset,
    pub(crate) next: Offset,
    pub(crate) leader_epoch: i32,
    pub(crate) timestamp: i64,
    /// Producers expire by this time, not by the timestamp.
    pub(crate) appended_ms: i64,
    pub(crate) kind: Kind,
    pub(crate) producer: i64,
    pub(crate) producer_epoch: i16,
    /// Of the first record; -1 for a marker and without a producer.
    pub(crate) sequence: i32,
    /// A marker has one, whose key and value mean nothing.
    pub(crate) records: Vec<Record>,
    pub(crate) presence: Presence,
}

impl Batch {
    pub(crate) fn is_marker(&self) -> bool {
        matches!(self.kind, Kind::Commit | Kind::Abort)
    }
}

/// Epoch and last sequence number of a producer.
pub(crate) type ProducerState = (i16, i32);

#[derive(Debug, Default)]
pub(crate) struct ExpectedLog {
    pub(crate) batches: Vec<Batch>,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    /// A restart may lower the log start. Compaction has ignored the keys below this offset.
    pub(crate) highest_start: Offset,
    pub(crate) high_watermark: Offset,
    /// Records below it survive a power loss.
    pub(crate) durable_end: Offset,
    /// Compaction has relied on the records below it.
    pub(crate) cleaned_below: Offset,
    /// The log end offset when the log was opened. Transactions that ended earlier do not hold back the last stable offset.
    pub(crate) opened_at: Offset,
    /// Whether anything but a kill has happened that can cost a snapshot, the only source of the state of deleted batches.
    pub(crate) may_lack_snapshot: bool,
    /// Producer state may lack the batches below it.
    pub(crate) forgettable_below: Offset,
    /// Producers whose state the log may have forgotten. They write no further records.
    pub(crate) retired: BTreeSet<i64>,
}

impl ExpectedLog {
    /// The batches that a reader gets.
    pub(crate) fn visible(&self) -> impl DoubleEndedIterator<Item = &Batch> {
        self.batches.iter().filter(|batch| batch.next > self.start && batch.presence != Presence::Gone)
    }

    pub(crate) fn batches_of(&self, producer: i64) -> impl DoubleEndedIterator<Item = &Batch> {
        self.batches.iter().filter(move |batch| batch.producer == producer)
    }

    pub(crate) fn producers(&self) -> BTreeSet<i64> {
        self.batches.iter().map(|batch| batch.producer).filter(|producer| *producer != NO_PRODUCER).collect()
    }

    /// The marker that ends the transaction of a batch.
    pub(crate) fn marker_of(&self, batch: &Batch) -> Option<&Batch> {
        let later = &self.batches[self.batches.partition_point(|other| other.base <= batch.base)..];
        let marker = || later.iter().find(|other| other.producer == batch.producer && other.is_marker());
        (batch.kind == Kind::Transactional).then(marker)?
    }

    pub(crate) fn is_aborted(&self, batch: &Batch) -> bool {
        self.marker_of(batch).is_some_and(|marker| marker.kind == Kind::Abort)
    }

    /// The batches of a producer's open transaction, the last one first.
    pub(crate) fn open_transaction(&self, producer: i64) -> impl Iterator<Item = &Batch> {
        self.batches_of(producer).rev().take_while(|batch| batch.kind == Kind::Transactional)
    }

    /// The state of a producer without its first `forgotten` batches.
    pub(crate) fn producer_state(&self, producer: i64, forgotten: usize) -> Option<ProducerState> {
        self.batches_of(producer).skip(forgotten).fold(None, |state, batch| match state {
            Some((epoch, _)) if batch.is_marker() && epoch == batch.producer_epoch => state,
            _ if batch.is_marker() => Some((batch.producer_epoch, -1)),
            _ => Some((batch.producer_epoch, batch.sequence + (batch.next - batch.base - 1) as i32)),
        })
    }

    /// Whether the first `forgotten` batches of a producer are followed only by markers of their epoch that compaction has
    /// removed. Such markers fence nothing.
    pub(crate) fn has_only_removed_markers(&self, producer: i64, forgotten: usize) -> bool {
        let mut batches = self.batches_of(producer);
        let Some(last) = batches.by_ref().take(forgotten).last() else { return false };
        batches.all(|batch| {
            batch.is_marker() && batch.presence == Presence::Gone && batch.producer_epoch == last.producer_epoch
        })
    }

    /// Retires the producers that may have expired. A replay cannot count a marker that compaction has removed.
    pub(crate) fn retire_idle_producers(&mut self, now_ms: i64) {
        for producer in self.producers() {
            let last = self.batches_of(producer).rfind(|last| !last.is_marker() || last.presence == Presence::Required);
            let is_idle = last.is_some_and(|last| now_ms - last.appended_ms >= PRODUCER_EXPIRATION_MS);
            if is_idle && self.open_transaction(producer).next().is_none() {
                self.retired.insert(producer);
            }
        }
    }

    pub(crate) fn push(&mut self, batch: Batch) {
        self.end = batch.next;
        self.batches.push(batch);
    }

    pub(crate) fn set_start(&mut self, start: Offset) {
        self.start = start;
        self.highest_start = self.highest_start.max(start);
        self.high_watermark = self.high_watermark.max(start);
    }

    /// Removes the batches that end above `end`, and all if none ends there.
    pub(crate) fn cut(&mut self, end: Offset) {
        if end < self.cleaned_below {
            // Compaction has kept only the last batch of each producer.
            self.retired.extend(self.producers());
        }
        self.batches.retain(|batch| batch.next <= end);
        if self.batches.last().is_some_and(|last| last.next < end) {
            self.batches.clear();
        }
        self.end = end;
        for offset in [
            &mut self.start,
            &mut self.highest_start,
            &mut self.high_watermark,
            &mut self.durable_end,
            &mut self.cleaned_below,
            &mut self.opened_at,
            &mut self.forgettable_below,
        ] {
            *offset = end.min(*offset);
        }
    }

    /// Called when the log has rebuilt its producer state from files.
    pub(crate) fn reload_producers(&mut self) {
        if self.may_lack_snapshot {
            self.forgettable_below = self.forgettable_below.max(self.highest_start);
        }
    }

    /// Marks what a compaction of the batches below `bound` may remove.
    pub(crate) fn allow_cleaning(&mut self, bound: Offset) {
        self.cleaned_below = self.cleaned_below.max(bound);
        self.may_lack_snapshot = true;
        let mut later_keys = BTreeSet::new();
        for at in (0..self.batches.partition_point(|batch| batch.next <= bound)).rev() {
            let is_obsolete = self.batches[at].is_marker() || self.is_aborted(&self.batches[at]);
            let batch = &mut self.batches[at];
            if batch.presence == Presence::Required {
                batch.presence = Presence::Removable;
            }
            for record in batch.records.iter_mut().rev() {
                let is_obsolete = is_obsolete || !later_keys.insert(record.key);
                record.presence = match record.presence {
                    Presence::Gone => Presence::Gone,
                    _ if is_obsolete => Presence::Removable,
                    Presence::Required if record.value.is_none() => Presence::RemovableLast,
                    unchanged => unchanged,
                };
            }
        }
    }
}
