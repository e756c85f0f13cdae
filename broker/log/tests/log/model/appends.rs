// SPDX-License-Identifier: Apache-2.0
//! Steps that append batches, as leader and as follower.

use odradek_log::AppendError;
use odradek_model::{ProducerIdAndEpoch, TransactionVersion};
use odradek_records::{BatchBuilder, BatchOptions, TransactionMarker, ValidatedBatch};

use crate::model::Verdict;
use crate::model::expected::{Batch, Kind, NO_PRODUCER, Presence, Record};
use crate::model::history::History;

/// Few keys, so that compaction removes much.
const KEYS: i64 = 5;

/// The batch as a client or a coordinator sends it.
fn encode(batch: &Batch) -> ValidatedBatch {
    if batch.is_marker() {
        let producer = ProducerIdAndEpoch { id: batch.producer, epoch: batch.producer_epoch };
        let is_commit = batch.kind == Kind::Commit;
        let marker = TransactionMarker { producer, coordinator_epoch: 0, is_commit, version: TransactionVersion::V1 };
        return BatchBuilder::marker(marker, batch.timestamp);
    }
    let mut builder = BatchBuilder::new(BatchOptions {
        producer_id: batch.producer,
        producer_epoch: batch.producer_epoch,
        base_sequence: batch.sequence,
        transactional: batch.kind == Kind::Transactional,
        ..BatchOptions::default()
    });
    for record in &batch.records {
        builder.append(batch.timestamp, Some(&[record.key]), record.value.as_deref(), &[]);
    }
    builder.build_validated()
}

/// The batch as a log stores it.
fn encode_stored(batch: &Batch, bytes: &mut Vec<u8>) {
    let mut encoded = encode(batch);
    encoded.assign(batch.base, batch.leader_epoch, None);
    encoded.write_to(bytes);
}

impl History<'_> {
    /// A value that differs from others. Some consist of batches that could follow in the log.
    fn new_value(&mut self, offset: i64) -> Option<Vec<u8>> {
        let mut value = Vec::new();
        match self.random.within(0, 11) {
            0 | 1 => return None,
            2 => {
                for at in 1..=self.random.within(1, 3) {
                    let options = BatchOptions {
                        base_offset: offset + 3 + at,
                        partition_leader_epoch: self.epoch,
                        ..BatchOptions::default()
                    };
                    let mut inner = BatchBuilder::new(options);
                    inner.append(self.now_ms, None, Some(b"inner"), &[]);
                    value.extend_from_slice(&inner.build());
                }
            }
            size => {
                value.extend_from_slice(&self.now_ms.to_be_bytes()[5..]);
                value.resize(if size == 3 { 250 } else { 4 * size as usize }, offset as u8);
            }
        }
        Some(value)
    }

    /// Adds a batch to the model that is valid after those before it.
    fn add_batch(&mut self, leader_epoch: i32, gap: i64) {
        let base = self.model.end + gap;
        let mut batch = Batch {
            base,
            next: base + 1,
            leader_epoch,
            timestamp: self.now_ms + self.random.within(0, 50),
            appended_ms: self.now_ms,
            kind: Kind::Plain,
            producer: NO_PRODUCER,
            producer_epoch: -1,
            sequence: -1,
            records: Vec::new(),
            presence: Presence::Required,
        };
        if !self.random.one_in(4) {
            self.choose_producer(&mut batch);
        }
        if !batch.is_marker() {
            batch.next += self.random.within(0, 2);
        }
        for offset in base..batch.next {
            let (key, value) = (self.random.within(1, KEYS) as u8, self.new_value(offset));
            batch.records.push(Record { offset, key, value, presence: Presence::Required });
        }
        let Batch { next, kind, producer, producer_epoch, .. } = batch;
        self.note(format_args!("{base}..{next}:e{leader_epoch}:{kind:?}:p{producer}/{producer_epoch}"));
        self.model.push(batch);
    }

    fn choose_producer(&mut self, batch: &mut Batch) {
        let is_open = |producer: &i64| self.model.open_transaction(*producer).next().is_some();
        let open: Vec<i64> = self.model.producers().into_iter().filter(is_open).collect();
        if !open.is_empty() && self.random.within(0, 3) <= open.len() as i64 {
            batch.producer = self.random.pick(&open);
            batch.kind = self.random.pick(&[Kind::Commit, Kind::Abort]);
            let (epoch, _) = self.model.producer_state(batch.producer, 0).expect("it has batches");
            // With KIP-890 the marker has the next epoch.
            batch.producer_epoch = epoch + i16::from(self.random.one_in(2));
            return;
        }
        let producer = &mut self.producers[self.random.within(0, 3) as usize];
        while self.model.retired.contains(producer) {
            *producer += 6;
        }
        batch.producer = *producer;
        batch.kind = if batch.producer % 2 == 1 { Kind::Transactional } else { Kind::Plain };
        let (epoch, last_sequence) = self.model.producer_state(batch.producer, 0).unwrap_or((0, -1));
        (batch.producer_epoch, batch.sequence) = (epoch, last_sequence + 1);
    }

    /// Removes the batches of the model from the index `written` on, unless the next start may find them. `end` is the log end
    /// offset of the batches before it.
    fn drop_unwritten(&mut self, written: usize, end: i64) -> Verdict {
        let found = self.log().log_end_offset();
        ensure!(found == end, "the log ends at {found} after an append, expected {end}");
        if written == self.model.batches.len() {
            return Ok(());
        }
        self.count("append failed");
        if self.disk.is_crashed() || self.log().has_failed() {
            self.interrupted.lowest_end = Some(end);
        } else {
            self.model.batches.truncate(written);
            self.model.end = end;
        }
        Ok(())
    }

    fn leader_epoch(&mut self) -> i32 {
        if !std::mem::replace(&mut self.process().is_leader, true) {
            self.epoch += 1;
        }
        self.epoch
    }

    pub(crate) fn become_leader(&mut self) -> Verdict {
        self.process().is_leader = false;
        let (epoch, end) = (self.leader_epoch(), self.model.end);
        self.note(epoch);
        let assigned = self.log().assign_epoch(epoch, end);
        if self.tolerate(assigned)?.is_some() {
            ensure!(self.log().epoch_at(end) == Some(epoch), "epoch {epoch} does not start at {end}");
        }
        Ok(())
    }

    pub(crate) fn append_as_leader(&mut self) -> Verdict {
        let (epoch, now_ms) = (self.leader_epoch(), self.now_ms);
        let (mut written, mut end) = (self.model.batches.len(), self.model.end);
        self.model.retire_idle_producers(now_ms);
        for _ in 0..self.random.pick(&[1, 1, 2, 4]) {
            self.add_batch(epoch, 0);
        }
        let batches: Vec<_> = self.model.batches[written..].iter().map(|batch| (encode(batch), now_ms)).collect();
        for result in self.log().append_all(batches, epoch) {
            let Some(info) = self.tolerate(result)? else { break };
            let Batch { base, next, .. } = self.model.batches[written];
            ensure!((info.base_offset, info.next_offset(), info.duplicate) == (base, next, false), "{info:?}");
            (written, end) = (written + 1, next);
        }
        self.drop_unwritten(written, end)
    }

    /// The leader may have compacted its log, and may not know this replica's last epoch if that has no records.
    pub(crate) fn append_as_follower(&mut self) -> Verdict {
        self.process().is_leader = false;
        let (first, end, now_ms) = (self.model.batches.len(), self.model.end, self.now_ms);
        let mut epoch = self.model.batches.last().map_or(0, |last| last.leader_epoch);
        if self.log().epoch_at(end).is_some_and(|latest| latest > epoch) {
            let truncated = self.log().truncate_to(end, now_ms);
            if self.tolerate(truncated)?.is_none() {
                return Ok(());
            }
        }
        self.model.retire_idle_producers(now_ms);
        let (mut bytes, mut gap_end) = (Vec::new(), 0);
        for at in 0..self.random.within(1, 5) as usize {
            if self.random.one_in(6) {
                self.epoch += 1;
                epoch = self.epoch;
            }
            let gap = if self.has_all_faults && self.random.one_in(6) { self.random.within(1, 4) } else { 0 };
            self.model.may_lack_snapshot |= gap > 0;
            self.add_batch(epoch, gap);
            encode_stored(&self.model.batches[first + at], &mut bytes);
            if gap > 0 {
                gap_end = self.model.batches[first + at].base;
            }
        }
        let recorded = self.log().record_gaps(gap_end, 0);
        if self.tolerate(recorded)?.is_none() {
            return self.drop_unwritten(first, end);
        }
        let appended = self.log().append_replicated(&bytes, now_ms);
        let reached = if self.tolerate(appended)?.is_some() { self.model.end } else { self.log().log_end_offset() };
        let written = self.model.batches.partition_point(|batch| batch.next <= reached).max(first);
        self.drop_unwritten(written, self.model.batches[first..written].last().map_or(end, |last| last.next))
    }

    /// A producer sends its last batch again. That is a duplicate, unless a marker has ended its transaction.
    pub(crate) fn repeat_batch(&mut self) -> Verdict {
        let (epoch, now_ms) = (self.leader_epoch(), self.now_ms);
        self.model.retire_idle_producers(now_ms);
        let producer = self.random.pick(&self.producers);
        let marker = self.model.batches_of(producer).next_back().filter(|last| last.is_marker());
        let last = self.model.batches_of(producer).rfind(|batch| !batch.is_marker());
        let last = last.filter(|last| marker.is_none_or(|marker| marker.producer_epoch == last.producer_epoch));
        let Some(last) = last.filter(|_| !self.model.retired.contains(&producer)) else { return Ok(()) };
        let (base, batch, has_ended) = (last.base, encode(last), marker.is_some());
        let repeated = self.log().append(batch, epoch, now_ms);
        if has_ended && matches!(repeated, Err(AppendError::SequenceReused { .. })) {
            return Ok(());
        }
        if let Some(info) = self.tolerate(repeated)? {
            ensure!(!has_ended, "the batch at {base} is accepted again after its marker: {info:?}");
            ensure!(info.duplicate && info.base_offset == base, "the batch at {base} is sent again: {info:?}");
        }
        Ok(())
    }
}
