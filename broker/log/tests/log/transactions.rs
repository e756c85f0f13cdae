// SPDX-License-Identifier: Apache-2.0
//! Compares what a consumer with `read_committed` gets with a model, after random transactions, restarts, truncations,
//! retention and compaction.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::harness::{NOW_MS, new_disk, open, options, small_settings};
use odradek_disk::{Disk, Outage, SimulatedDisk, read_small_file};
use odradek_log::{
    AppendError, CleanerOptions, CleaningState, CleaningStep, CompactionSettings, CountedGaps, Log, LogReader,
    LogSettings,
};
use odradek_model::{Offset, ProducerIdAndEpoch, TransactionVersion};
use odradek_records::{BatchBuilder, BatchOptions, Batches, ControlRecord, TransactionMarker, ValidatedBatch};
use proptest::prelude::*;

const PRODUCERS: i64 = 4;

#[derive(Debug, Clone)]
enum Step {
    /// Records in a transaction, which begins if there is none.
    Data {
        producer: i64,
        records: usize,
    },
    /// Records outside of a transaction.
    Plain {
        records: usize,
    },
    End {
        producer: i64,
        is_commit: bool,
    },
    /// A clearing record, unless a transaction is open. The producers then begin with the same numbers again.
    Clear,
    Commit,
    RestartClean,
    /// The last batch is damaged while the log is closed, so it is lost. If compaction has relied on it, the replica copies
    /// it from the leader again: the records of an aborted transaction are removed, so its result must not change.
    RestartDamaged,
    RestartAfterDeath,
    Truncate {
        back: i64,
    },
    Compact {
        later: bool,
    },
    Replicate,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0..PRODUCERS, 1..4usize).prop_map(|(producer, records)| Step::Data { producer, records }),
        2 => (1..4usize).prop_map(|records| Step::Plain { records }),
        5 => (0..PRODUCERS, any::<bool>()).prop_map(|(producer, is_commit)| Step::End { producer, is_commit }),
        3 => Just(Step::Clear),
        3 => Just(Step::Commit),
        1 => Just(Step::RestartClean),
        1 => Just(Step::RestartDamaged),
        1 => Just(Step::RestartAfterDeath),
        1 => (0..12i64).prop_map(|back| Step::Truncate { back }),
        2 => any::<bool>().prop_map(|later| Step::Compact { later }),
        1 => Just(Step::Replicate),
    ]
}

/// A batch in the model.
#[derive(Debug, Clone)]
struct Logged {
    base: Offset,
    values: Vec<Vec<u8>>,
    /// The producer, if the batch is part of a transaction.
    producer: Option<i64>,
    /// The result, if the batch ends a transaction.
    end: Option<bool>,
}

impl Logged {
    fn next(&self) -> Offset {
        self.base + self.values.len().max(1) as Offset
    }
}

#[derive(Debug, Default)]
struct Model {
    batches: Vec<Logged>,
    high_watermark: Offset,
    /// The high watermark at the last compaction, which relies on all markers below it.
    compacted_below: Offset,
}

impl Model {
    fn end(&self) -> Offset {
        self.batches.last().map_or(0, Logged::next)
    }

    /// How the transaction of each batch ended: offset of the marker and result.
    fn outcome(&self, at: usize) -> Option<(Offset, bool)> {
        let producer = self.batches[at].producer;
        let marker = self.batches[at..].iter().find(|batch| batch.end.is_some() && batch.producer == producer)?;
        Some((marker.base, marker.end?))
    }

    /// The last stable offset, and the committed records below it.
    fn committed(&self) -> (Offset, Vec<(Offset, Vec<u8>)>) {
        let data = || self.batches.iter().enumerate().filter(|(_, batch)| batch.end.is_none());
        let is_undecided = |at: usize| self.outcome(at).is_none_or(|(marker, _)| marker >= self.high_watermark);
        let undecided = data().filter(|(at, batch)| batch.producer.is_some() && is_undecided(*at));
        let stable = undecided.map(|(_, batch)| batch.base).fold(self.high_watermark, Offset::min);
        let visible = data().filter(|(_, batch)| batch.next() <= stable);
        let committed =
            visible.filter(|(at, batch)| batch.producer.is_none() || self.outcome(*at).is_some_and(|o| o.1));
        let records = committed.flat_map(|(_, batch)| (batch.base..).zip(batch.values.iter().cloned()));
        (stable, records.collect())
    }

    fn epoch(&self, producer: i64) -> i16 {
        self.known_batches(producer).filter(|batch| batch.end.is_some()).count() as i16
    }

    /// The batches of a producer since the last clearing record.
    fn known_batches(&self, producer: i64) -> impl Iterator<Item = &Logged> {
        let mut parts = self.batches.rsplit(|batch| batch.producer.is_none() && batch.values.is_empty());
        parts.next().into_iter().flatten().filter(move |batch| batch.producer == Some(producer))
    }

    /// The next sequence number of each producer and epoch, after batches were lost.
    fn update_sequences(&self, sequences: &mut BTreeMap<(i64, i16), i32>) {
        for ((producer, epoch), sequence) in sequences {
            let (mut ends, mut records) = (0, 0);
            for batch in self.known_batches(*producer) {
                records += if ends == *epoch { batch.values.len() as i32 } else { 0 };
                ends += i16::from(batch.end.is_some());
            }
            *sequence = records;
        }
    }

    fn is_open(&self, producer: i64) -> bool {
        let last = self.batches.iter().rfind(|batch| batch.producer == Some(producer));
        last.is_some_and(|last| last.end.is_none())
    }
}

fn data(producer: Option<(i64, i16, i32)>, values: &[Vec<u8>]) -> ValidatedBatch {
    let mut options = BatchOptions::default();
    if let Some((producer_id, producer_epoch, base_sequence)) = producer {
        options = BatchOptions { producer_id, producer_epoch, base_sequence, transactional: true, ..options };
    }
    let mut batch = BatchBuilder::new(options);
    for value in values {
        // Each record has its own key, so that compaction removes only those of aborted transactions.
        batch.append(NOW_MS, Some(value), Some(value), &[]);
    }
    batch.build_validated()
}

/// Changes the magic byte of the last batch in the last segment. Returns the intact batch, if there is one.
fn damage_last_batch(disk: &SimulatedDisk) -> Option<Vec<u8>> {
    const MAGIC: u64 = 16;
    let folder = options(small_settings(), true, 0, 0).dir;
    let names = disk.list(&folder).expect("listed").into_iter().map(|entry| entry.name);
    let last = folder.join(
        names.filter(|name| Path::new(name).extension().is_some_and(|kind| kind == "log")).max().expect("a segment"),
    );
    let bytes = read_small_file(disk, &last, 1 << 20).expect("readable").expect("exists");
    let (mut position, mut last_batch) = (0, None);
    while let Some(length) = bytes.get(position + 8..position + 12) {
        last_batch = Some(position);
        position += 12 + u32::from_be_bytes(length.try_into().expect("4 bytes")) as usize;
    }
    let position = last_batch?;
    disk.corrupt(&last, position as u64 + MAGIC, 0xff);
    Some(bytes[position..].to_vec())
}

/// What a consumer makes of the log: it leaves out the records of a producer between the first offset of an aborted
/// transaction and its marker (`CompletedFetch` in Kafka).
fn consume(reader: &LogReader, stable: Offset, at_most: usize) -> Vec<(Offset, Vec<u8>)> {
    let mut from = reader.local_start().0;
    let mut consumed = Vec::new();
    while from < stable {
        let slice = reader.read(from, at_most, stable, true).expect("readable");
        let mut aborted = reader.aborted_transactions(from, slice.next_offset).expect("readable");
        aborted.sort_by_key(|aborted| aborted.first_offset);
        let mut aborted = aborted.into_iter().peekable();
        let mut ongoing = BTreeSet::new();
        for batch in Batches::new(&slice.bytes) {
            let batch = batch.expect("complete");
            while let Some(next) = aborted.next_if(|next| next.first_offset <= batch.header.last_offset()) {
                ongoing.insert(next.producer_id);
            }
            for record in batch.records().expect("records").iter() {
                let record = record.expect("a record");
                if batch.header.is_control() {
                    if let Ok(ControlRecord::Abort { .. }) = ControlRecord::parse(record.key, record.value) {
                        ongoing.remove(&batch.header.producer_id);
                    }
                } else if !(batch.header.is_transactional() && ongoing.contains(&batch.header.producer_id)) {
                    let offset = batch.header.base_offset + i64::from(record.offset_delta);
                    consumed.push((offset, record.value.expect("a value").to_vec()));
                }
            }
        }
        assert!(slice.next_offset > from, "nothing to read at {from}, below {stable}");
        from = slice.next_offset;
    }
    consumed
}

fn compact(log: &mut Log, now_ms: i64, stable: Offset) {
    let options = CleanerOptions { offset_map_bytes: 1 << 20, hash_secret: [1, 2] };
    let Some(mut pass) = log.start_cleaning(now_ms, stable, options).expect("started") else { return };
    loop {
        while let CleaningStep::Continue { .. } = pass.run_step().expect("readable") {}
        match log.commit_cleaning(&mut pass).expect("committed") {
            CleaningState::Running => {}
            CleaningState::Complete | CleaningState::Abandoned => return,
        }
    }
}

fn settings() -> LogSettings {
    let compaction =
        CompactionSettings { min_dirty_ratio: 0.0, delete_retention_ms: 1000, ..CompactionSettings::default() };
    LogSettings { compaction: Some(compaction), ..small_settings() }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn consumers_get_all_committed_records_and_no_others(steps in prop::collection::vec(step(), 1..160)) {
        let disk = new_disk(5);
        let (mut log, _) = open(&disk, options(settings(), false, 0, 0));
        let mut model = Model::default();
        let mut sequences: BTreeMap<(i64, i16), i32> = BTreeMap::new();
        let mut now_ms = NOW_MS;
        for (at, step) in steps.into_iter().enumerate() {
            now_ms += 1;
            let values = |records: usize| -> Vec<Vec<u8>> {
                (0..records).map(|record| format!("{at} {record} {}", "v".repeat(60)).into_bytes()).collect()
            };
            match step {
                Step::Data { producer, records } => {
                    let epoch = model.epoch(producer);
                    let sequence = sequences.entry((producer, epoch)).or_default();
                    let batch = data(Some((producer, epoch, *sequence)), &values(records));
                    let appended = log.append(batch, 0, now_ms).expect("in order");
                    *sequence += records as i32;
                    prop_assert_eq!(appended.base_offset, model.end());
                    let logged = Logged { base: model.end(), values: values(records), producer: Some(producer), end: None };
                    model.batches.push(logged);
                }
                Step::Plain { records } => {
                    log.append(data(None, &values(records)), 0, now_ms).expect("appended");
                    model.batches.push(Logged { base: model.end(), values: values(records), producer: None, end: None });
                }
                Step::End { producer, is_commit } => {
                    // As in TV2, the marker has the next epoch.
                    let epoch = model.epoch(producer) + 1;
                    let marker = TransactionMarker {
                        producer: ProducerIdAndEpoch { id: producer, epoch },
                        coordinator_epoch: 0,
                        is_commit,
                        version: TransactionVersion::V2,
                    };
                    log.append(BatchBuilder::marker(marker, now_ms), 0, now_ms).expect("a new epoch");
                    let late = TransactionMarker { producer: ProducerIdAndEpoch { id: producer, epoch: epoch - 1 }, ..marker };
                    let refused = log.append(BatchBuilder::marker(late, now_ms), 0, now_ms);
                    prop_assert!(matches!(refused, Err(AppendError::InvalidProducerEpoch { .. })), "{:?}", refused);
                    let end = Some(is_commit);
                    model.batches.push(Logged { base: model.end(), values: Vec::new(), producer: Some(producer), end });
                }
                Step::Clear if (0..PRODUCERS).any(|producer| model.is_open(producer)) => {}
                Step::Clear => {
                    log.append_copied(&BatchBuilder::clearing_record(model.end(), 0), 0, CountedGaps::All, now_ms).expect("appended");
                    model.batches.push(Logged { base: model.end(), values: Vec::new(), producer: None, end: None });
                    model.update_sequences(&mut sequences);
                }
                Step::Commit => {
                    model.high_watermark = model.end();
                    log.forget_committed_transactions(model.high_watermark);
                }
                Step::RestartClean => {
                    log.close_clean().expect("closed");
                    disk.restart(Outage::PowerLossOfAllUnsynced);
                    log = open(&disk, options(settings(), true, model.end(), 0)).0;
                    model.high_watermark = model.end();
                }
                Step::RestartDamaged => {
                    log.close_clean().expect("closed");
                    let mut lost = damage_last_batch(&disk);
                    if lost.take_if(|_| model.end() > model.compacted_below).is_some() {
                        model.batches.pop();
                        model.update_sequences(&mut sequences);
                    }
                    disk.restart(Outage::ProcessDeath);
                    log = open(&disk, options(settings(), true, model.end(), 0)).0;
                    if let Some(batch) = lost {
                        log.append_replicated(&batch, now_ms).expect("appended");
                    }
                    model.high_watermark = model.end();
                }
                Step::RestartAfterDeath => {
                    let recovery_point = log.recovery_point();
                    disk.restart(Outage::ProcessDeath);
                    log = open(&disk, options(settings(), false, recovery_point, 0)).0;
                    model.high_watermark = model.end();
                }
                Step::Truncate { back } => {
                    let to = (model.end() - back).max(model.high_watermark);
                    let end = log.truncate_to(to, now_ms).expect("truncated");
                    model.batches.retain(|batch| batch.next() <= end);
                    model.update_sequences(&mut sequences);
                }
                Step::Compact { later } => {
                    now_ms += if later { 2000 } else { 0 };
                    let stable = log.unstable_transactions().last_stable_offset(model.high_watermark);
                    compact(&mut log, now_ms, stable);
                    model.compacted_below = model.high_watermark;
                }
                Step::Replicate => {
                    // A follower that copies the log has the same transactions.
                    let follower_disk = new_disk(6);
                    let (mut follower, _) = open(&follower_disk, options(settings(), false, 0, 0));
                    while follower.log_end_offset() < log.log_end_offset() {
                        let slice = log.reader().read(follower.log_end_offset(), 900, log.log_end_offset(), true);
                        follower.append_replicated(&slice.expect("readable").bytes, now_ms).expect("appended");
                    }
                    follower.forget_committed_transactions(model.high_watermark);
                    let (stable, expected) = model.committed();
                    prop_assert_eq!(follower.unstable_transactions().last_stable_offset(model.high_watermark), stable);
                    prop_assert_eq!(consume(&follower.reader(), stable, 500), expected);
                    prop_assert!(follower.producers().all(|known| model.known_batches(known.producer.id).count() > 0));
                }
            }
            let (stable, expected) = model.committed();
            prop_assert_eq!(log.unstable_transactions().last_stable_offset(model.high_watermark), stable);
            prop_assert_eq!(consume(&log.reader(), stable, 300 + at * 20), expected);
            let open: Vec<_> = log.open_transactions().map(|producer| producer.id).collect();
            prop_assert_eq!(open, (0..PRODUCERS).filter(|id| model.is_open(*id)).collect::<Vec<_>>());
        }
    }
}
