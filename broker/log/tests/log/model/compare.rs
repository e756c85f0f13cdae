// SPDX-License-Identifier: Apache-2.0
//! Compares everything that a log shows with the model. The model learns from that what compaction has removed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use odradek_log::{AbortedTransaction, Log, ProducerDescription, ReadError};
use odradek_model::Offset;
use odradek_records::Batches;

use crate::model::Verdict;
use crate::model::expected::{Batch, ExpectedLog, Kind, Presence};
use crate::model::history::History;

impl History<'_> {
    pub(crate) fn compare(&mut self) -> Verdict {
        self.needs_comparison = false;
        self.compare_held_reads()?;
        let offsets = (self.log().local_start().0, self.log().log_end_offset());
        let expected = (self.model.start, self.model.end);
        ensure!(offsets == expected, "the log has the offsets {offsets:?}, expected {expected:?}");
        let damage = self.log().reader().damage();
        ensure!(damage.is_empty(), "the log counts as damaged: {damage:?}");
        self.compare_batches(expected.0..expected.1)?;
        self.model.retire_idle_producers(self.now_ms);
        let log = &self.process.as_ref().expect("the process runs").log;
        compare_epochs(log, &self.model, self.epoch)?;
        compare_producers(log, &mut self.model)?;
        compare_last_stable_offset(log, &self.model)
    }

    /// Reads the log as a consumer with `read_committed` does.
    pub(crate) fn compare_batches(&mut self, Range { start: mut from, end }: Range<Offset>) -> Verdict {
        let (reader, max_bytes) = (self.log().reader(), self.random.pick(&[1, 400, 4000, 4000]));
        let mut at = self.model.batches.partition_point(|batch| batch.next <= from);
        while from < end {
            let slice =
                reader.read(from, max_bytes, end, true).map_err(|error| format!("a read at {from}: {error}"))?;
            if slice.next_offset == from && end < self.model.end {
                // The offsets may end in a gap.
                break;
            }
            ensure!(slice.next_offset > from, "nothing to read at {from}");
            let aborted = match reader.aborted_transactions(from, slice.next_offset) {
                // The marker of one of these batches may be lost.
                Err(ReadError::Damaged(_)) => return Ok(()),
                aborted => aborted.map_err(|error| error.to_string())?,
            };
            let mut consumer = Consumer { aborted, skipped: BTreeSet::new() };
            for found in Batches::new(&slice.bytes) {
                let found = found.map_err(|error| format!("a read at {from}: {error}"))?;
                let base = found.header.base_offset;
                while self.model.batches.get(at).is_some_and(|batch| batch.base < base) {
                    self.compare_batch(at, None)?;
                    at += 1;
                }
                ensure!(
                    self.model.batches.get(at).is_some_and(|batch| batch.base == base),
                    "an unknown batch at {base}"
                );
                self.compare_batch(at, Some(&found))?;
                let batch = &self.model.batches[at];
                let (is_skipped, is_aborted) = (consumer.skips(batch), self.model.is_aborted(batch));
                ensure!(
                    is_skipped == is_aborted || found.header.record_count == 0,
                    "offset {base} is aborted: {is_aborted}"
                );
                if is_skipped {
                    self.count("batch aborted");
                }
                at += 1;
            }
            from = slice.next_offset;
        }
        let mut unread = self.model.batches[at..].iter().take_while(|batch| from < end && batch.next <= end);
        ensure!(unread.all(|batch| batch.presence == Presence::Gone), "the batches before {end} are missing");
        ensure!(end < self.model.end || at == self.model.batches.len(), "the last batches are missing");
        Ok(())
    }

    /// Compares the batch of the model with this index with the one in the log, if that has it.
    fn compare_batch(&mut self, at: usize, found: Option<&odradek_records::Batch<'_>>) -> Verdict {
        let batch = &mut self.model.batches[at];
        let base = batch.base;
        let mut present = Vec::new();
        if let Some(found) = found {
            ensure!(batch.presence != Presence::Gone, "the removed batch at {base} is back");
            present = compare_content(batch, found)?;
        } else {
            ensure!(batch.presence != Presence::Required, "the batch at {base} is missing");
            batch.presence = Presence::Gone;
        }
        for index in 0..batch.records.len() {
            let record = &mut self.model.batches[at].records[index];
            let (offset, key, before) = (record.offset, record.key, record.presence);
            if present.contains(&offset) {
                ensure!(before != Presence::Gone, "the removed record at {offset} is back");
            } else if before != Presence::Gone {
                ensure!(before != Presence::Required, "the record at {offset} is missing");
                record.presence = Presence::Gone;
                self.count(if self.model.batches[at].is_marker() { "marker removed" } else { "record removed" });
                let data = self.model.visible().filter(|batch| !batch.is_marker());
                let mut earlier = data.flat_map(|batch| &batch.records).filter(|record| record.key == key);
                let cancelled = self.model.highest_start..offset;
                let is_left =
                    earlier.any(|record| cancelled.contains(&record.offset) && record.presence != Presence::Gone);
                ensure!(
                    before != Presence::RemovableLast || !is_left,
                    "the tombstone at {offset} was removed too early"
                );
            }
        }
        Ok(())
    }
}

/// Returns the offsets of the records that the batch still has.
fn compare_content(batch: &Batch, found: &odradek_records::Batch<'_>) -> Result<Vec<Offset>, String> {
    let (header, base) = (&found.header, batch.base);
    found.verify().map_err(|error| format!("the batch at {base}: {error}"))?;
    let is_same = (header.next_offset(), header.partition_leader_epoch, header.max_timestamp)
        == (batch.next, batch.leader_epoch, batch.timestamp)
        && (header.producer_id, header.producer_epoch, header.base_sequence)
            == (batch.producer, batch.producer_epoch, batch.sequence)
        && (header.is_control(), header.is_transactional()) == (batch.is_marker(), batch.kind != Kind::Plain);
    ensure!(is_same, "the batch at {base} has the header {header:?}");
    let mut present = Vec::new();
    for record in found.records().map_err(|error| error.to_string())?.iter() {
        let record = record.map_err(|error| error.to_string())?;
        let expected = &batch.records[record.offset_delta as usize];
        let is_same = match batch.kind {
            Kind::Commit => record.key == Some(&[0, 0, 0, 1]),
            Kind::Abort => record.key == Some(&[0, 0, 0, 0]),
            Kind::Plain | Kind::Transactional => {
                record.key == Some(&[expected.key]) && record.value == expected.value.as_deref()
            }
        };
        ensure!(is_same, "the record at {} differs", expected.offset);
        present.push(expected.offset);
    }
    Ok(present)
}

/// Leaves out a producer's records from the first offset of an aborted transaction to its marker (`CompletedFetch` in Kafka).
struct Consumer {
    aborted: Vec<AbortedTransaction>,
    skipped: BTreeSet<i64>,
}

impl Consumer {
    fn skips(&mut self, batch: &Batch) -> bool {
        let begun = self.aborted.extract_if(.., |aborted| aborted.first_offset < batch.next);
        self.skipped.extend(begun.map(|aborted| aborted.producer_id));
        if batch.kind == Kind::Abort && batch.records[0].presence != Presence::Gone {
            self.skipped.remove(&batch.producer);
        }
        batch.kind == Kind::Transactional && self.skipped.contains(&batch.producer)
    }
}

/// An epoch without records may be there or not, since it is as durable as its records.
pub(crate) fn compare_epochs(log: &Log, model: &ExpectedLog, highest_epoch: i32) -> Verdict {
    let epochs = log.epochs();
    for batch in model.visible() {
        for offset in [batch.base.max(model.start), batch.next - 1] {
            let expected = batch.leader_epoch;
            ensure!(
                log.epoch_at(offset) == Some(expected),
                "offset {offset} has epoch {expected}, but the log {epochs:?}"
            );
        }
    }
    let is_within = epochs.first().is_none_or(|first| first.start_offset == model.start)
        && epochs.last().is_none_or(|last| last.start_offset <= model.end && last.epoch <= highest_epoch);
    ensure!(is_within, "epochs outside of the log: {epochs:?}");
    Ok(())
}

fn compare_producers(log: &Log, model: &mut ExpectedLog) -> Verdict {
    let mut described: BTreeMap<i64, ProducerDescription> =
        log.producers().map(|found| (found.producer.id, found)).collect();
    for producer in model.producers() {
        let found = described.remove(&producer);
        compare_transaction(model, producer, found.and_then(|found| found.transaction_start))?;
        let found = found.map(|found| (found.producer.epoch, found.last_sequence));
        let expected = model.producer_state(producer, 0);
        if found != expected {
            let forgettable = model.batches_of(producer).filter(|batch| batch.next <= model.forgettable_below).count();
            let is_explained = (model.retired.contains(&producer)
                && found.map(|found| found.0) <= expected.map(|state| state.0))
                || (1..=forgettable).any(|forgotten| model.producer_state(producer, forgotten) == found)
                || (found.is_none() && model.has_only_removed_markers(producer, forgettable));
            ensure!(is_explained, "producer {producer} has epoch and sequence {found:?}, expected {expected:?}");
            model.retired.insert(producer);
        }
    }
    ensure!(described.is_empty(), "producers without batches: {described:?}");
    Ok(())
}

/// If the log has lost the first batches of a transaction, it may start with a later one. Without any it need not be open.
fn compare_transaction(model: &ExpectedLog, producer: i64, found: Option<Offset>) -> Verdict {
    let first = model.open_transaction(producer).last();
    let expected = first.map(|first| first.base);
    let is_visible = |batch: &&Batch| batch.next > model.start && batch.presence != Presence::Gone;
    let visible = model.open_transaction(producer).filter(is_visible).last().map(|batch| batch.base);
    let is_lost = first.is_some_and(|first| first.next <= model.forgettable_below || first.presence == Presence::Gone);
    let is_later = match (found, visible) {
        (Some(start), _) => found > expected && visible.is_none_or(|visible| start <= visible),
        (None, visible) => visible.is_none(),
    };
    ensure!(
        found == expected || (is_lost && is_later),
        "producer {producer} has a transaction at {found:?}, expected {expected:?}"
    );
    Ok(())
}

fn compare_last_stable_offset(log: &Log, model: &ExpectedLog) -> Verdict {
    let stable = |high_watermark| log.unstable_transactions().last_stable_offset(high_watermark);
    let first_open = log.producers().filter_map(|producer| producer.transaction_start).min().unwrap_or(model.end);
    ensure!(stable(model.end) == first_open, "the last stable offset is {}, expected {first_open}", stable(model.end));
    let undecided_from = model.high_watermark.max(model.opened_at);
    let is_undecided = |batch: &&Batch| model.marker_of(batch).is_some_and(|marker| marker.base >= undecided_from);
    if let Some(Batch { base, .. }) = model.visible().find(is_undecided) {
        ensure!(stable(model.high_watermark) <= *base, "offset {base} is stable, but its marker is not committed");
    }
    Ok(())
}
