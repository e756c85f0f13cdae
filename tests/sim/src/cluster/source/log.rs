// SPDX-License-Identifier: Apache-2.0
//! One partition of the source. The comments name the classes of Apache Kafka whose behaviour it follows.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use odradek_model::{LeaderEpoch, Offset, ProducerId, TopicIdPartition};
use odradek_records::{Batch, BatchBuilder, BatchHeader, BatchOptions, Batches, ControlRecord, RetainedBatch};

use super::history::{BatchId, Content, History, WrittenBatch};
use crate::cluster::profile::WALL_MS;
use crate::cluster::record;

/// The cleaner spares this many batches at the end, which stand for the active segment.
const ACTIVE_BATCHES: usize = 2;
/// The bytes of a record's value besides its number.
const PADDING: usize = 40;

#[derive(Clone, Debug)]
struct StoredBatch {
    id: BatchId,
    header: BatchHeader,
    bytes: Bytes,
    /// From this time on, the cleaner may remove the batch's tombstones, or the marker.
    delete_horizon: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Transaction {
    producer: ProducerId,
    first_offset: Offset,
    marker_offset: Option<Offset>,
}

/// What a pass of the cleaner has removed completely.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Removed {
    pub(super) batches: u64,
    pub(super) markers: u64,
}

#[derive(Clone, Debug)]
pub(in crate::cluster) struct SourceLog {
    pub(in crate::cluster) topic: &'static str,
    key: TopicIdPartition,
    pub(super) leader: usize,
    /// Each leader epoch and its first offset. The last one is the current epoch.
    epochs: Vec<(LeaderEpoch, Offset)>,
    batches: Vec<StoredBatch>,
    transactions: Vec<Transaction>,
    sequences: BTreeMap<ProducerId, i32>,
    /// The end of the log's present history.
    pub(in crate::cluster) last: Option<BatchId>,
    pub(in crate::cluster) start: Offset,
    pub(in crate::cluster) end: Offset,
    pub(super) high_watermark: Offset,
    /// The lower high watermark that a new leader reports, and until when it does.
    lag: Option<(Offset, u64)>,
    pub(super) cleaned_end: Offset,
}

impl SourceLog {
    pub(super) fn new(topic: &'static str, key: TopicIdPartition, leader: usize, leader_epoch: LeaderEpoch) -> Self {
        Self {
            topic,
            key,
            leader,
            epochs: vec![(leader_epoch, 0)],
            batches: Vec::new(),
            transactions: Vec::new(),
            sequences: BTreeMap::new(),
            last: None,
            start: 0,
            end: 0,
            high_watermark: 0,
            lag: None,
            cleaned_end: 0,
        }
    }

    pub(super) fn leader_epoch(&self) -> LeaderEpoch {
        self.epochs.last().expect("there is always an epoch").0
    }

    pub(super) fn first_epoch(&self) -> LeaderEpoch {
        self.epochs[0].0
    }

    // === writing ===

    /// Appends a batch. The options name its producer, if it has one.
    pub(super) fn append(
        &mut self,
        history: &mut History,
        producer: BatchOptions,
        content: Content,
        now: u64,
    ) -> BatchId {
        let mut options =
            BatchOptions { base_offset: self.end, partition_leader_epoch: self.leader_epoch(), ..producer };
        let timestamp = WALL_MS + now as i64;
        let bytes = match &content {
            Content::Records(numbers) => {
                if options.producer_id >= 0 {
                    let next = self.sequences.entry(options.producer_id).or_default();
                    options.base_sequence = std::mem::replace(next, *next + numbers.len() as i32);
                }
                let mut batch = BatchBuilder::new(options);
                for number in numbers {
                    record::append(&mut batch, timestamp, *number, PADDING);
                }
                batch.build()
            }
            Content::Marker { is_commit } => {
                let coordinator_epoch = history.next_id() as i32;
                let marker = if *is_commit {
                    ControlRecord::Commit { coordinator_epoch }
                } else {
                    ControlRecord::Abort { coordinator_epoch }
                };
                let (key, value) = marker.to_key_value().expect("a marker");
                let mut batch = BatchBuilder::new(BatchOptions { control: true, base_sequence: -1, ..options });
                batch.append(timestamp, Some(&key), Some(&value), &[]);
                batch.build()
            }
        };
        self.store(history, bytes, content)
    }

    /// Takes over plain batches of the mirroring cluster, with this log's own leader epoch.
    pub(super) fn copy(&mut self, history: &mut History, batches: &[u8]) {
        for batch in Batches::new(batches).map_while(Result::ok) {
            let records = batch.records().expect("uncompressed records");
            let numbers = records.iter().map_while(Result::ok).map(|record| record::parse(&record)).collect();
            let mut bytes = batch.bytes.to_vec();
            odradek_records::assign(&mut bytes, self.end, self.leader_epoch(), None);
            let id = self.store(history, bytes.into(), Content::Records(numbers));
            history[id].is_from_cluster = true;
        }
        self.commit(history, 0);
    }

    fn store(&mut self, history: &mut History, bytes: Bytes, content: Content) -> BatchId {
        let header = BatchHeader::parse(&bytes).expect("a valid batch");
        let (producer, offset) = (header.producer_id, header.base_offset);
        let mut transactions = self.transactions.iter_mut().rev();
        match transactions.find(|open| open.producer == producer && open.marker_offset.is_none()) {
            Some(open) if header.is_control() => open.marker_offset = Some(offset),
            None if header.is_transactional() && !header.is_control() => {
                self.transactions.push(Transaction { producer, first_offset: offset, marker_offset: None });
            }
            _ => {}
        }
        self.end = header.next_offset();
        let has_value =
            matches!(&content, Content::Records(numbers) if !numbers.iter().copied().all(record::is_tombstone));
        let id = history.add(WrittenBatch {
            key: self.key,
            previous: self.last,
            offsets: offset..self.end,
            content,
            transaction_of: header.is_transactional().then_some(producer),
            acknowledged_at: None,
            needed_end: if header.is_transactional() { Offset::MAX } else { self.end },
            was_lost: false,
            has_value,
            is_from_cluster: false,
        });
        self.last = Some(id);
        self.batches.push(StoredBatch { id, header, bytes, delete_horizon: None });
        id
    }

    /// The followers have copied the whole log, unless the leader is still waiting for their first fetches.
    pub(super) fn commit(&mut self, history: &mut History, now: u64) {
        if self.lag.is_some_and(|(_, until)| now < until) {
            return;
        }
        let uncommitted = self.batches.iter().rev().take_while(|batch| batch.header.base_offset >= self.high_watermark);
        for batch in uncommitted.filter(|batch| !batch.header.is_transactional()) {
            history[batch.id].acknowledged_at = Some(now);
        }
        self.high_watermark = self.end;
    }

    /// The producers whose transactions have no marker yet.
    pub(super) fn open_producers(&self) -> Vec<ProducerId> {
        self.transactions.iter().filter(|open| open.marker_offset.is_none()).map(|open| open.producer).collect()
    }

    // === faults ===

    pub(super) fn elect(&mut self, leader: usize) {
        (self.leader, self.lag) = (leader, None);
        self.epochs.push((self.leader_epoch() + 1, self.end));
    }

    /// Lets the new leader report, until that time, the high watermark from before the last `lag_ms`.
    pub(super) fn lag_until(&mut self, now: u64, lag_ms: i64, until: u64) {
        let is_recent = |batch: &&StoredBatch| {
            batch.header.max_timestamp + lag_ms > WALL_MS + now as i64 && batch.header.base_offset >= self.start
        };
        let oldest = self.batches.iter().rev().take_while(is_recent).last();
        self.lag = oldest.map(|batch| (batch.header.base_offset.min(self.high_watermark), until));
    }

    /// Lets the present lag last for ever, since no follower fetches any more.
    pub(super) fn keep_lag(&mut self, now: u64) {
        self.lag = Some((self.visible_end(now), u64::MAX));
    }

    /// Loses up to `count` batches at the end, but none that the cleaner or a deletion has touched. Returns whether it has lost any.
    pub(super) fn truncate(&mut self, history: &History, count: usize) -> bool {
        let lowest = self.start.max(self.cleaned_end + 1);
        let lost = self.batches.iter().rev().take(count).take_while(|batch| batch.header.base_offset >= lowest);
        let Some((id, end)) = lost.last().map(|batch| (batch.id, batch.header.base_offset)) else { return false };
        let current = self.leader_epoch();
        (self.last, self.end, self.high_watermark, self.lag) =
            (history[id].previous, end, end.min(self.high_watermark), None);
        self.batches.retain(|batch| batch.id < id);
        self.epochs.retain(|(_, first_offset)| *first_offset < end);
        // The new leader has never seen the lost epochs, but its own epoch is above them.
        self.epochs.push((current + 1, end));
        self.transactions.retain(|transaction| transaction.first_offset < end);
        for transaction in &mut self.transactions {
            transaction.marker_offset.take_if(|offset| *offset >= end);
        }
        true
    }

    /// Raises the log start, which may then lie within a batch (`LeaderEpochFileCache.truncateFromStart`).
    pub(super) fn delete_below(&mut self, start: Offset) {
        (self.start, self.lag) = (start, self.lag.map(|(offset, until)| (offset.max(start), until)));
        self.batches.retain(|batch| batch.header.next_offset() > start);
        let older = self.epochs.iter().filter(|(_, first_offset)| *first_offset <= start).count();
        self.epochs.drain(..older - 1);
        self.epochs[0].1 = start;
    }

    /// One pass of the cleaner (`Cleaner.cleanInto`). A marker gets its delete horizon in the pass after the one that has removed the
    /// last batch of its transaction.
    pub(super) fn compact(&mut self, history: &mut History, now: u64, retention_ms: u64) -> Removed {
        let active = self.batches.iter().rev().nth(ACTIVE_BATCHES - 1).map_or(0, |batch| batch.header.base_offset);
        let end = active.min(self.last_stable_offset(now));
        let outcomes = history.outcomes(&history.path_to(self.last));
        let is_aborted = |id: BatchId| outcomes.get(&id).is_some_and(|(_, is_commit)| !is_commit);
        let mut newest = BTreeMap::new();
        for (offset, number, _) in self.records().filter(|(offset, _, id)| *offset < end && !is_aborted(*id)) {
            newest.insert(record::key_of(number), offset);
        }
        let needed_markers: BTreeSet<_> =
            self.batches.iter().filter_map(|batch| Some(outcomes.get(&batch.id)?.0)).collect();
        let data = self.batches.iter().filter(|batch| !batch.header.is_control());
        let last_batches: BTreeMap<_, _> = data.map(|batch| (batch.header.producer_id, batch.id)).collect();
        let mut removed = Removed::default();
        self.batches.retain_mut(|stored| {
            if stored.header.next_offset() > end || needed_markers.contains(&stored.id) {
                return true;
            }
            let has_expired = *stored.delete_horizon.get_or_insert(now + retention_ms) <= now;
            if stored.header.is_control() {
                removed.markers += u64::from(has_expired);
                return !has_expired;
            }
            // Kafka keeps the header of a producer's last batch until the producer expires. Here those with odd ids have expired.
            let producer = stored.header.producer_id;
            let keeps_header = producer % 2 == 0 && last_batches.get(&producer) == Some(&stored.id);
            let (is_aborted, has_value) = (is_aborted(stored.id), Cell::new(false));
            let is_kept = stored.retain(keeps_header, |offset, number| {
                let is_newest = newest.get(&record::key_of(number)) == Some(&offset);
                has_value.update(|has| has || (is_newest && !is_aborted && !record::is_tombstone(number)));
                is_newest && !is_aborted && !(record::is_tombstone(number) && has_expired)
            });
            removed.batches += u64::from(!is_kept);
            history[stored.id].has_value &= has_value.get();
            is_kept
        });
        self.cleaned_end = self.cleaned_end.max(end);
        removed
    }

    // === reading ===

    /// The high watermark that the leader reports.
    pub(super) fn visible_end(&self, now: u64) -> Offset {
        self.lag.filter(|(_, until)| now < *until).map_or(self.high_watermark, |(offset, _)| offset)
    }

    /// The high watermark, once it has reached the beginning of the leader's epoch. It may be too low before that (KIP-207).
    pub(super) fn latest_offset(&self, now: u64) -> Option<Offset> {
        Some(self.visible_end(now))
            .filter(|end| self.epochs.last().is_some_and(|(_, first_offset)| end >= first_offset))
    }

    pub(super) fn last_stable_offset(&self, now: u64) -> Offset {
        let end = self.visible_end(now);
        let mut open = self.transactions.iter().filter(|open| open.marker_offset.is_none_or(|marker| marker >= end));
        open.next().map_or(end, |first| first.first_offset.clamp(self.start, end))
    }

    /// The largest epoch up to the requested one, and its end (`LeaderEpochFileCache.endOffsetFor`).
    pub(super) fn end_of_epoch(&self, requested: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        if requested == self.leader_epoch() {
            return Some((requested, self.end));
        }
        let higher = self.epochs.iter().position(|(epoch, _)| *epoch > requested)?;
        Some((higher.checked_sub(1).map_or(requested, |floor| self.epochs[floor].0), self.epochs[higher].1))
    }

    /// The committed batches from the one that contains `offset` on. The limit may cut a batch, but not the first one.
    pub(super) fn read(&self, offset: Offset, max_bytes: usize, now: u64) -> Vec<u8> {
        let (end, mut bytes) = (self.visible_end(now), Vec::new());
        let first = self.batches.partition_point(|batch| batch.header.next_offset() <= offset);
        for batch in self.batches[first..].iter().take_while(|batch| batch.header.next_offset() <= end) {
            let is_first = bytes.is_empty();
            bytes.extend_from_slice(&batch.bytes);
            if bytes.len() >= max_bytes {
                bytes.truncate(if is_first { bytes.len() } else { max_bytes });
                break;
            }
        }
        bytes
    }

    /// The offset, the number and the batch of each record that the log still has, apart from markers.
    pub(in crate::cluster) fn records(&self) -> impl Iterator<Item = (Offset, u64, BatchId)> {
        let records = self.batches.iter().filter(|stored| !stored.header.is_control()).flat_map(|stored| {
            let records = Batch::parse(&stored.bytes).and_then(|batch| batch.records()).expect("a valid batch");
            let located = records.iter().map_while(Result::ok).map(|record| {
                (stored.header.base_offset + i64::from(record.offset_delta), record::parse(&record), stored.id)
            });
            located.collect::<Vec<_>>()
        });
        records.filter(|(offset, ..)| *offset >= self.start)
    }
}

impl StoredBatch {
    /// Removes the records that `keep` rejects. Returns whether anything is left of the batch.
    fn retain(&mut self, keeps_header: bool, keep: impl Fn(Offset, u64) -> bool) -> bool {
        let batch = Batch::parse(&self.bytes).expect("a valid batch");
        let retained = batch.retain(None, |offset, record| keep(offset, record::parse(record)));
        self.bytes = match retained.expect("a valid batch") {
            RetainedBatch::Unchanged => return true,
            RetainedBatch::Rewritten(bytes) => bytes.into(),
            RetainedBatch::Empty if keeps_header => batch.without_records().to_vec().into(),
            RetainedBatch::Empty => return false,
        };
        true
    }
}
