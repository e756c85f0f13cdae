// SPDX-License-Identifier: Apache-2.0
//! A model of one topic, which responds as Kafka's leaders do, and remembers what has become of each record.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use odradek_capture::{Cursor, PartitionRead};
use odradek_client::Isolation;
use odradek_harness::Random;
use odradek_model::{TopicId, TopicName, TopicPartition};
use odradek_records::{BatchBuilder, BatchOptions, ControlRecord, RecordHeader};
use odradek_wire::messages::{AbortedTransaction, PartitionData};
use uuid::Uuid;

use super::journal::{DAY_MS, START_MS};
use super::values::Value;

pub(super) const NAME: &str = "orders";

/// Why a record is no longer in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Removal {
    Compaction,
    Retention,
    GiveUp,
    Truncation,
}

/// How a log loses its newest records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Loss {
    /// The new leader gets a higher epoch than all earlier ones.
    Election,
    /// The elected replica has led an earlier epoch, and has records from its end that no other replica had.
    OldLeader,
    /// The whole cluster returns to older volumes, and uses the later epochs again.
    Restore,
}

/// A record. Its id is its index in [`Topic::records`], and is also its only header.
#[derive(Clone, Debug)]
pub(super) struct Record {
    /// How often the topic had been recreated.
    pub(super) generation: u64,
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) timestamp_ms: i64,
    pub(super) key: Option<String>,
    pub(super) value: Value,
    /// The id from which the fields of its value follow. That is its own id, unless it repeats a lost record.
    pub(super) content_id: usize,
    pub(super) is_committed: bool,
    /// Whether another batch had this offset before a truncation, or may have had it while this record was lost.
    pub(super) reuses_offset: bool,
    /// Whether it was lost, and has come back.
    pub(super) has_returned: bool,
    pub(super) removal: Option<Removal>,
}

struct Batch {
    offsets: Range<i64>,
    epoch: i32,
    /// The first offset of its transaction, which also serves as the id of its producer.
    transaction: Option<i64>,
    marker: Option<ControlRecord>,
    records: Vec<usize>,
}

/// The end of a log that a truncation has removed. The former leader, or a newer copy of the volumes, still has it.
struct Branch {
    start: i64,
    batches: Vec<Batch>,
    epoch_starts: Vec<i64>,
    open_transaction: Option<i64>,
}

/// What a producer is going to send after a restore has lost a whole epoch: the first or the last lost record or both, at their
/// former offsets and in the same epoch, and other records in place of the rest.
#[derive(Clone, Copy, Debug)]
pub(super) struct Repetition {
    epoch: i32,
    /// The ids of the first and the last committed record of the lost epoch.
    first: usize,
    last: usize,
    pub(super) repeats_first: bool,
    pub(super) repeats_last: bool,
    /// The timestamp of the other records.
    timestamp_ms: i64,
}

#[derive(Default)]
pub(super) struct Log {
    pub(super) offsets: Range<i64>,
    highest_end: i64,
    has_lost_batches: bool,
    batches: Vec<Batch>,
    /// The first offset of each leader epoch after 0, which is its index plus one.
    epoch_starts: Vec<i64>,
    open_transaction: Option<i64>,
    /// Each of them continues a part of `batches`.
    lost_branches: Vec<Branch>,
    /// The records with lower ids were produced before the last truncation.
    first_id_since_loss: usize,
    pub(super) planned_repetition: Option<Repetition>,
    /// The offsets of each repetition. No truncation ends within them, since a position may have no hash of the remaining
    /// records but the repeated one. See "The limit of these checks" in `docs/protocol/tables.md`.
    repeated: Vec<Range<i64>>,
}

pub(super) struct Topic {
    pub(super) generation: u64,
    copies: u64,
    /// Otherwise the key of each record is its id.
    reuses_keys: bool,
    /// The latest timestamp of a key that can move to another partition.
    newest_ms: i64,
    /// Increases whenever a broker restarts.
    pub(super) connection: u64,
    pub(super) logs: Vec<Log>,
    pub(super) records: Vec<Record>,
}

/// A copy of a topic has another id, but the same generation.
pub(super) fn generation_of(topic_id: Uuid) -> u64 {
    topic_id.as_u64_pair().0
}

impl Log {
    fn stable_end(&self) -> i64 {
        self.open_transaction.unwrap_or(self.offsets.end)
    }

    pub(super) fn epoch(&self) -> i32 {
        self.epoch_starts.len() as i32
    }

    pub(super) fn last_batch_epoch(&self) -> i32 {
        self.batches.last().map_or(0, |batch| batch.epoch)
    }

    pub(super) fn batches_in_last_epoch(&self) -> usize {
        self.batches.iter().filter(|batch| batch.epoch == self.last_batch_epoch()).count()
    }

    fn push(&mut self, length: i64, transaction: Option<i64>, marker: Option<ControlRecord>, records: Vec<usize>) {
        let (offsets, epoch) = (self.offsets.end..self.offsets.end + length, self.epoch());
        self.offsets.end = offsets.end;
        self.highest_end = self.highest_end.max(offsets.end);
        self.batches.push(Batch { offsets, epoch, transaction, marker, records });
    }

    /// The epochs that begin behind a truncation become empty.
    pub(super) fn elect(&mut self) {
        let end = self.offsets.end;
        self.epoch_starts.iter_mut().for_each(|start| *start = end.min(*start));
        self.epoch_starts.push(end);
    }

    /// The highest epoch up to this one that the leader knows, and its end. A leader forgets empty epochs.
    fn end_of(&self, epoch: i32) -> (i32, i64) {
        let Some(&end) = self.epoch_starts.get(epoch as usize) else { return (epoch, self.offsets.end) };
        (self.epoch_starts.partition_point(|start| *start < end) as i32, end)
    }
}

impl Topic {
    pub(super) fn new(partitions: i64, reuses_keys: bool) -> Self {
        Self {
            generation: 0,
            copies: 0,
            reuses_keys,
            newest_ms: START_MS,
            connection: 0,
            logs: (0..partitions).map(|_| Log::default()).collect(),
            records: Vec::new(),
        }
    }

    pub(super) fn id(&self) -> TopicId {
        TopicId(Uuid::from_u64_pair(self.generation, 100 + self.copies))
    }

    pub(super) fn recreate(&mut self, partitions: i64) {
        *self = Self {
            generation: self.generation + 1,
            records: std::mem::take(&mut self.records),
            newest_ms: self.newest_ms,
            ..Self::new(partitions, self.reuses_keys)
        };
    }

    pub(super) fn replace_with_copy(&mut self) {
        self.copies += 1;
        // A mirror has epochs of its own. A restored topic keeps them, and only such a copy lacks records.
        for log in self.logs.iter_mut().filter(|log| !log.has_lost_batches) {
            log.epoch_starts.clear();
            log.batches.iter_mut().for_each(|batch| batch.epoch = 0);
        }
    }

    /// Some keys move when the topic gets more partitions. Their timestamps ascend, so the ids order the records of any key.
    fn choose_key(&mut self, id: usize, partition: usize, (timestamp_ms, value): (i64, Value)) -> Option<String> {
        if !self.reuses_keys {
            return Some(id.to_string());
        }
        let number = Random::new(id as u64 ^ timestamp_ms.cast_unsigned()).between(0, 4) as usize;
        let is_in_order = (self.newest_ms..START_MS + 1000 * DAY_MS).contains(&timestamp_ms);
        if number > 0 && is_in_order && matches!(value, Value::Valid(_) | Value::Tombstone) {
            self.newest_ms = timestamp_ms;
            return Some(format!("moving-{}", partition + (number - 1) * self.logs.len()));
        }
        (value != Value::WithoutKey).then(|| format!("fixed-{partition}-{}", number % 2))
    }

    /// Appends one batch with these timestamps and values, and returns its offsets.
    pub(super) fn produce(
        &mut self,
        partition: usize,
        is_transactional: bool,
        contents: &[(i64, Value)],
    ) -> Range<i64> {
        let first_id = self.records.len();
        let keys = Vec::from_iter((first_id..).zip(contents).map(|(id, one)| self.choose_key(id, partition, *one)));
        let log = &mut self.logs[partition];
        let first = log.offsets.end;
        self.records.extend((first..).zip(contents).zip(keys).map(|((offset, &(timestamp_ms, value)), key)| Record {
            generation: self.generation,
            partition: partition as i32,
            offset,
            timestamp_ms,
            key,
            value,
            content_id: first_id + (offset - first) as usize,
            is_committed: !is_transactional,
            reuses_offset: offset < log.highest_end,
            has_returned: false,
            removal: None,
        }));
        let transaction = is_transactional.then(|| *log.open_transaction.get_or_insert(first));
        log.push(contents.len() as i64, transaction, None, (first_id..self.records.len()).collect());
        first..log.offsets.end
    }

    /// A repetition of both ends of the last epoch, if a position that has read any part of that epoch has a hash that shows
    /// the difference. The other records get this timestamp, or else the first record's.
    pub(super) fn plan_repetition(&self, partition: usize, timestamp_ms: Option<i64>) -> Option<Repetition> {
        let log = &self.logs[partition];
        let epoch = log.last_batch_epoch();
        let ids = log.batches.iter().filter(|batch| batch.epoch == epoch).flat_map(|batch| batch.records.clone());
        let committed = Vec::from_iter(ids.clone().filter(|id| self.records[*id].is_committed));
        let [first, _, .., last] = committed[..] else { return None };
        // After an earlier truncation, a position may have read these records and also a later epoch.
        (epoch > 0 && ids.min() == Some(first) && first >= log.first_id_since_loss).then_some(())?;
        let timestamp_ms = timestamp_ms.unwrap_or(self.records[first].timestamp_ms);
        Some(Repetition { epoch, first, last, repeats_first: true, repeats_last: true, timestamp_ms })
    }

    /// Carries out the planned repetition, unless its offsets or its epoch have passed.
    pub(super) fn repeat(&mut self, partition: usize) -> Option<Repetition> {
        let log = &mut self.logs[partition];
        let repetition = log.planned_repetition.take()?;
        let Repetition { epoch, first, last, repeats_first, repeats_last, timestamp_ms } = repetition;
        let offsets = self.records[first].offset..self.records[last].offset + 1;
        (log.epoch() == epoch && log.offsets.end == offsets.start).then_some(())?;
        log.repeated.push(offsets.clone());
        // The log is the same as if this record had returned, so it keeps its id and must not get a second row.
        if repeats_first {
            let record = &mut self.records[first];
            (record.removal, record.reuses_offset, record.has_returned) = (None, true, true);
            log.push(1, None, None, vec![first]);
        }
        while self.logs[partition].offsets.end < offsets.end - i64::from(repeats_last) {
            self.produce(partition, false, &[(timestamp_ms, Value::Valid(1))]);
        }
        // This record follows new ones, so it is new too. Only its header, which no hash covers, differs from the lost record.
        if repeats_last {
            self.logs[partition].push(1, None, None, vec![self.records.len()]);
            self.records.push(Record { removal: None, reuses_offset: true, ..self.records[last].clone() });
        }
        Some(repetition)
    }

    /// Returns false if the partition has no open transaction.
    pub(super) fn end_transaction(&mut self, partition: usize, is_commit: bool) -> bool {
        let log = &mut self.logs[partition];
        let Some(first) = log.open_transaction.take() else { return false };
        for id in log.batches.iter().filter(|batch| batch.transaction == Some(first)).flat_map(|batch| &batch.records) {
            self.records[*id].is_committed = is_commit;
        }
        let coordinator_epoch = 0;
        let marker = if is_commit {
            ControlRecord::Commit { coordinator_epoch }
        } else {
            ControlRecord::Abort { coordinator_epoch }
        };
        log.push(1, Some(first), Some(marker), Vec::new());
        true
    }

    fn remove(&mut self, partition: usize, removal: Removal, mut is_removed: impl FnMut(&Record) -> bool) {
        for batch in &mut self.logs[partition].batches {
            batch.records.retain(|id| {
                let record = &mut self.records[*id];
                record.removal = is_removed(record).then_some(removal);
                record.removal.is_none()
            });
        }
    }

    pub(super) fn compact(&mut self, partition: usize, random: &mut Random) {
        let log = &self.logs[partition];
        let end = log.stable_end().min(log.batches.last().map_or(0, |active| active.offsets.start));
        if !self.reuses_keys {
            return self.remove(partition, Removal::Compaction, |record| record.offset < end && random.one_in(3));
        }
        // As Kafka's cleaner does, this keeps the last committed record of each key, but a tombstone only for a while.
        let cleaned = log.batches.iter().flat_map(|batch| &batch.records).map(|id| &self.records[*id]);
        let cleaned = cleaned.filter(|record| record.is_committed && record.offset < end);
        let last: BTreeMap<_, _> = cleaned.map(|record| (record.key.clone(), record.offset)).collect();
        let keeps_tombstones = random.one_in(4);
        self.remove(partition, Removal::Compaction, |record| {
            let is_needed =
                last.get(&record.key) == Some(&record.offset) && (keeps_tombstones || record.value != Value::Tombstone);
            record.offset < end && record.key.is_some() && !is_needed
        });
    }

    pub(super) fn give_up(&mut self, partition: usize, random: &mut Random) {
        let log = &self.logs[partition];
        let end = log.stable_end().min(log.batches.last().map_or(0, |active| active.offsets.start));
        let lost = end - random.within(1, 10)..end;
        self.remove(partition, Removal::GiveUp, |record| lost.contains(&record.offset));
    }

    /// Moves the log start, possibly into a batch, and returns it.
    pub(super) fn delete_oldest(&mut self, partition: usize, random: &mut Random) -> i64 {
        self.delete_up_to(partition, self.logs[partition].stable_end() - random.within(0, 4))
    }

    pub(super) fn delete_up_to(&mut self, partition: usize, offset: i64) -> i64 {
        let log = &mut self.logs[partition];
        let start = log.offsets.start.max(offset.min(log.stable_end()));
        log.offsets.start = start;
        self.remove(partition, Removal::Retention, |record| record.offset < start);
        start
    }

    /// Whether a replica's log can end at `end`, so that it lacks the later batches.
    fn can_end(&self, batches: &[Batch], log_start: i64, end: i64) -> bool {
        let (kept, lost) = batches.split_at(batches.partition_point(|batch| batch.offsets.start < end));
        // A replica's log ends with a batch, even if its compaction has emptied that. This model has no empty batches.
        let is_compacted = |last: &Batch| {
            last.marker.is_none() && last.records.last().is_none_or(|id| self.records[*id].offset + 1 < end)
        };
        (end <= log_start || !kept.last().is_some_and(is_compacted))
            && !lost.iter().any(|batch| batch.transaction.is_some_and(|first| first < end))
    }

    fn cut_branch(&mut self, partition: usize, start: i64) {
        let log = &mut self.logs[partition];
        let batches = log.batches.split_off(log.batches.partition_point(|batch| batch.offsets.start < start));
        for id in batches.iter().flat_map(|batch| &batch.records) {
            self.records[*id].removal = Some(Removal::Truncation);
        }
        let open_transaction = log.open_transaction.take_if(|first| *first >= start);
        log.lost_branches.push(Branch { start, batches, epoch_starts: log.epoch_starts.clone(), open_transaction });
        log.lost_branches.retain(|branch| branch.start <= start && !branch.batches.is_empty());
        (log.offsets.end, log.has_lost_batches) = (start, true);
        (log.first_id_since_loss, log.planned_repetition) = (self.records.len(), None);
        log.repeated.retain(|offsets| offsets.start < start);
    }

    /// Elects a replica that has all or a part of a lost branch. Returns the ids of the records that are back in the log.
    pub(super) fn bring_back(&mut self, partition: usize, random: &mut Random) -> Option<Vec<usize>> {
        let log = &self.logs[partition];
        let index = log.lost_branches.len().checked_sub(random.pick(&[1, 1, 2]))?;
        let Branch { start, batches, .. } = &log.lost_branches[index];
        let end = batches[batches.len().checked_sub(random.pick(&[1, 1, 2]))?].offsets.end;
        let log_start = log.offsets.start;
        (end >= log_start && self.can_end(batches, log_start, end) && self.can_end(&log.batches, log_start, *start))
            .then_some(())?;
        let mut branch = self.logs[partition].lost_branches.remove(index);
        self.cut_branch(partition, branch.start);
        let log = &mut self.logs[partition];
        branch.batches.retain(|batch| batch.offsets.start < end);
        let ids = Vec::from_iter(branch.batches.iter().flat_map(|batch| batch.records.clone()));
        for id in &ids {
            let record = &mut self.records[*id];
            (record.removal, record.reuses_offset, record.has_returned) = (None, true, true);
        }
        log.batches.extend(branch.batches);
        log.offsets.end = end;
        log.open_transaction = log.open_transaction.or(branch.open_transaction.filter(|first| *first < end));
        branch.epoch_starts.resize(branch.epoch_starts.len().max(log.epoch_starts.len()), end);
        log.epoch_starts = branch.epoch_starts;
        log.elect();
        self.connection += 1;
        self.remove(partition, Removal::Retention, |record| record.offset < log_start);
        Some(ids)
    }

    /// An unclean election, or a restore. Returns the new end, or `None` if that end would change the outcome of a transaction.
    pub(super) fn truncate(&mut self, partition: usize, lost_batches: usize, cause: Loss) -> Option<i64> {
        let log = &self.logs[partition];
        let mut kept = log.batches.len().checked_sub(lost_batches)?;
        if cause == Loss::OldLeader {
            // An offset of an epoch never gets two records, so whole epochs are lost, and the earlier one was never truncated.
            kept = log.batches.partition_point(|batch| batch.epoch < log.batches[kept].epoch);
            (kept > 0 && !log.has_lost_batches).then_some(())?;
        }
        let end = log.batches[kept].offsets.start;
        (end >= log.offsets.start && self.can_end(&log.batches, log.offsets.start, end)).then_some(())?;
        log.repeated.iter().all(|offsets| end <= offsets.start || end >= offsets.end).then_some(())?;
        self.cut_branch(partition, end);
        let log = &mut self.logs[partition];
        let newest = log.epoch_starts.len();
        if cause != Loss::Election {
            log.epoch_starts.retain(|start| *start < end);
        }
        match cause {
            Loss::Election => log.elect(),
            Loss::OldLeader => {
                self.produce(partition, false, &[(START_MS, Value::Valid(1)); 3]);
                let log = &mut self.logs[partition];
                log.epoch_starts.resize(newest + 1, log.offsets.end);
            }
            Loss::Restore => {
                log.elect();
                self.connection += 1;
            }
        }
        Some(end)
    }

    fn encode(&self, batch: &Batch) -> Bytes {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: batch.offsets.start,
            partition_leader_epoch: batch.epoch,
            control: batch.marker.is_some(),
            ..batch.transaction.map_or_default(|producer| BatchOptions::transactional(producer, 0, 0))
        });
        if let Some((key, value)) = batch.marker.and_then(ControlRecord::to_key_value) {
            builder.append(0, Some(&key), Some(&value), &[]);
        }
        for &id in &batch.records {
            let Record { offset, timestamp_ms, ref key, value, content_id, .. } = self.records[id];
            let (delta, name) = ((offset - batch.offsets.start) as i32, id.to_string());
            let headers = [RecordHeader { key: name.as_bytes(), value: None }];
            builder.append_at(
                delta,
                timestamp_ms,
                key.as_ref().map(String::as_bytes),
                value.encode(content_id).as_deref(),
                &headers,
            );
        }
        builder.build()
    }

    pub(super) fn read(
        &self,
        partition: i32,
        cursor: Cursor,
        isolation: Isolation,
        max_batches: usize,
    ) -> PartitionRead {
        let (log, Cursor { offset, last_epoch }) = (&self.logs[partition as usize], cursor);
        if offset < log.offsets.start {
            return PartitionRead::OutOfRange;
        }
        if last_epoch > Some(log.epoch()) {
            return PartitionRead::OutOfRange;
        }
        if let Some((epoch, end_offset)) = last_epoch.map(|epoch| log.end_of(epoch))
            && (Some(epoch) < last_epoch || end_offset < offset)
        {
            return PartitionRead::Diverged { epoch, end_offset };
        }
        if offset > log.offsets.end {
            return PartitionRead::OutOfRange;
        }
        let is_isolated = isolation == Isolation::ReadCommitted;
        let end = if is_isolated { log.stable_end() } else { log.offsets.end };
        let ahead = log.batches.iter().filter(|batch| batch.offsets.end > offset);
        let aborts =
            ahead.clone().filter(|batch| is_isolated && matches!(batch.marker, Some(ControlRecord::Abort { .. })));
        let aborted = aborts.filter_map(|batch| batch.transaction);
        let is_wanted = |batch: &&Batch| {
            batch.offsets.end <= end
                && (batch.marker.is_some() || batch.records.last().is_some_and(|id| self.records[*id].offset >= offset))
        };
        let bytes: Vec<Bytes> = ahead.filter(is_wanted).take(max_batches).map(|batch| self.encode(batch)).collect();
        let data = PartitionData {
            records: Some(Bytes::from(bytes.concat()).into()),
            aborted_transactions: Some(
                aborted.map(|first| AbortedTransaction { producer_id: first, first_offset: first }).collect(),
            ),
            ..PartitionData::default()
        };
        let name = TopicPartition { topic: TopicName::new(NAME).expect("the name is valid"), partition };
        PartitionRead::records(name, offset, data, end)
    }
}
