// SPDX-License-Identifier: Apache-2.0
//! Runs passes, and reads what they leave.

use odradek_log::{
    CleanerOptions, CleaningPass, CleaningState, CleaningStats, CleaningStep, CompactionSettings, Log, LogError,
    LogReader, LogSettings,
};
use odradek_model::{LeaderEpoch, Offset, Timestamp};
use odradek_records::{BatchBuilder, BatchHeader, BatchOptions, Batches, ValidatedBatch};

use crate::harness::small_settings;

/// A map for all keys of a test.
pub(crate) const LARGE_MAP: CleanerOptions = CleanerOptions { offset_map_bytes: 1 << 20, hash_secret: [1, 2] };
pub(crate) const DELETE_RETENTION_MS: i64 = 10_000;

pub(crate) type Key = Option<Vec<u8>>;
pub(crate) type Value = Option<Vec<u8>>;

pub(crate) fn compacted() -> LogSettings {
    let compaction = CompactionSettings { delete_retention_ms: DELETE_RETENTION_MS, ..CompactionSettings::default() };
    LogSettings { compaction: Some(compaction), ..small_settings() }
}

/// A batch with these records.
pub(crate) fn batch(options: BatchOptions, now_ms: Timestamp, records: &[(Key, Value)]) -> ValidatedBatch {
    let mut builder = BatchBuilder::new(options);
    for (key, value) in records {
        builder.append(now_ms, key.as_deref(), value.as_deref(), &[]);
    }
    builder.build_validated()
}

/// Appends a batch with one record; a tombstone without a value.
pub(crate) fn put(log: &mut Log, epoch: LeaderEpoch, now_ms: Timestamp, key: &str, value: Option<&[u8]>) -> Offset {
    let record = (Some(key.as_bytes().to_vec()), value.map(<[u8]>::to_vec));
    let appended = log.append(batch(BatchOptions::default(), now_ms, &[record]), epoch, now_ms);
    appended.expect("appended").base_offset
}

pub(crate) fn start(log: &Log, now_ms: Timestamp) -> CleaningPass {
    let pass = log.start_cleaning(now_ms, log.log_end_offset(), LARGE_MAP).expect("readable");
    pass.expect("there are dirty segments")
}

/// Runs a pass to its end. `between` runs before each step.
pub(crate) fn run(
    log: &mut Log,
    pass: &mut CleaningPass,
    mut between: impl FnMut(&mut Log),
) -> Result<CleaningState, LogError> {
    loop {
        between(log);
        if pass.run_step()? == CleaningStep::Commit {
            match log.commit_cleaning(pass)? {
                CleaningState::Running => {}
                ended => return Ok(ended),
            }
        }
    }
}

/// Cleans all that can be cleaned with one pass. `None` if there is nothing.
pub(crate) fn clean(log: &mut Log, now_ms: Timestamp) -> Option<CleaningStats> {
    let mut pass = log.start_cleaning(now_ms, log.log_end_offset(), LARGE_MAP).expect("readable")?;
    assert_eq!(run(log, &mut pass, |_| {}).expect("cleaned"), CleaningState::Complete);
    Some(pass.stats())
}

/// Headers of all batches.
pub(crate) fn headers(reader: &LogReader) -> Vec<BatchHeader> {
    let end = reader.log_end_offset();
    let mut from = reader.local_start().0;
    let mut headers = Vec::new();
    while from < end {
        let slice = reader.read(from, 700, end, true).expect("readable");
        assert!(slice.next_offset > from, "a read below the end makes progress");
        for batch in Batches::new(&slice.bytes) {
            let batch = batch.expect("only complete batches");
            batch.verify().expect("a valid checksum");
            headers.push(batch.header);
        }
        from = slice.next_offset;
    }
    headers
}

/// Offset, key and value of all records.
pub(crate) fn records(reader: &LogReader) -> Vec<(Offset, Key, Value)> {
    let start = reader.local_start().0;
    let mut from = start;
    let mut all = Vec::new();
    let mut empty = 0;
    while from < reader.log_end_offset() {
        let slice = reader.read(from, 700, reader.log_end_offset(), true).expect("readable");
        // If a pass removes all records up to that end meanwhile, the next read needs the present end.
        empty = if slice.next_offset > from { 0 } else { empty + 1 };
        assert!(empty < 100, "a read below the end makes progress");
        for batch in Batches::new(&slice.bytes) {
            let batch = batch.expect("only complete batches");
            for record in batch.records().expect("records").iter() {
                let record = record.expect("a record");
                let offset = batch.header.base_offset + i64::from(record.offset_delta);
                if offset >= start {
                    all.push((offset, record.key.map(<[u8]>::to_vec), record.value.map(<[u8]>::to_vec)));
                }
            }
        }
        from = slice.next_offset;
    }
    all
}
