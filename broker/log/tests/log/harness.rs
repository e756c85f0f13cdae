// SPDX-License-Identifier: Apache-2.0
//! Helpers of the log's tests: logs on a simulated disk, batches, and reading a whole log.

use odradek_disk::{Disk, SimulatedDisk};
use odradek_log::{ExpectedLog, Log, LogError, LogOptions, LogReader, LogRecoveryReport, LogSettings, SegmentCache};
use odradek_model::{Offset, ProducerIdAndEpoch, TopicId, TransactionVersion};
use odradek_records::{BatchBuilder, BatchOptions, Batches, Compression, TransactionMarker, ValidatedBatch};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) const DIR: &str = "/data/topic-0";
/// Current time at the start of a test.
pub(crate) const NOW_MS: i64 = 1_700_000_000_000;

/// The path of a file of the log.
pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(DIR).join(name)
}

/// The paths of the log's files with this extension, oldest first.
pub(crate) fn files(disk: &SimulatedDisk, extension: &str) -> Vec<PathBuf> {
    let paths = disk.list(Path::new(DIR)).expect("listed").into_iter().map(|entry| path(&entry.name));
    paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

pub(crate) fn topic_id() -> TopicId {
    "AAAAAAAAAAAAAAAAAAAAAQ".parse().expect("an id")
}

/// Small segments and dense indexes, so that few records cover all code.
pub(crate) fn small_settings() -> LogSettings {
    LogSettings { segment_bytes: 1500, index_interval_bytes: 200, ..LogSettings::default() }
}

pub(crate) fn options(
    settings: LogSettings,
    had_clean_shutdown: bool,
    recovery_point: Offset,
    log_start_offset: Offset,
) -> LogOptions {
    let (dir, topic_id, expected) = (DIR.into(), topic_id(), None);
    let reserve = None;
    LogOptions { dir, topic_id, settings, had_clean_shutdown, recovery_point, log_start_offset, expected, reserve }
}

/// What a start expects of a log that has existed, if it does not know the partition's leader epoch.
pub(crate) fn expected_log(end_offset: Offset, writes_survived: bool) -> ExpectedLog {
    ExpectedLog { existed: true, end_offset, writes_survived, may_be_lost: true, max_epoch: i32::MAX }
}

pub(crate) fn try_open(disk: &SimulatedDisk, options: LogOptions) -> Result<(Log, LogRecoveryReport), LogError> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    Log::open(disk, Arc::default(), options, NOW_MS, &mut |_| {})
}

pub(crate) fn open(disk: &SimulatedDisk, options: LogOptions) -> (Log, LogRecoveryReport) {
    try_open(disk, options).expect("corruption alone never fails an open")
}

/// The log of partition `index`, one of several that share a cache.
pub(crate) fn open_numbered(
    disk: &SimulatedDisk,
    cache: &Arc<SegmentCache>,
    index: usize,
    settings: LogSettings,
) -> Log {
    let options = LogOptions { dir: format!("/data/topic-{index}").into(), ..options(settings, false, 0, 0) };
    Log::open(Arc::new(disk.clone()), Arc::clone(cache), options, NOW_MS, &mut |_| {}).expect("opened").0
}

/// A log on an empty disk.
pub(crate) fn new_log(settings: LogSettings) -> (SimulatedDisk, Log) {
    let disk = new_disk(1);
    let (log, _) = open(&disk, options(settings, false, 0, 0));
    (disk, log)
}

pub(crate) fn new_disk(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    disk.create_dir_all(Path::new("/data")).expect("made");
    disk.sync_dir(Path::new("/")).expect("synced");
    disk
}

pub(crate) fn cache() -> Arc<SegmentCache> {
    Arc::default()
}

/// A batch with one record.
pub(crate) fn batch(timestamp_ms: i64, value: &[u8]) -> ValidatedBatch {
    records(timestamp_ms, &[value], Compression::None)
}

/// A batch with one record per value, one millisecond apart.
pub(crate) fn records(timestamp_ms: i64, values: &[&[u8]], compression: Compression) -> ValidatedBatch {
    let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
    for (at, value) in values.iter().enumerate() {
        builder.append(timestamp_ms + at as i64, Some(b"k"), Some(value), &[]);
    }
    builder.build_validated()
}

/// A batch of `count` records from an idempotent producer.
pub(crate) fn produced(producer_id: i64, epoch: i16, base_sequence: i32, count: usize, value: &[u8]) -> ValidatedBatch {
    let mut builder = BatchBuilder::new(BatchOptions::idempotent(producer_id, epoch, base_sequence));
    for _ in 0..count {
        builder.append(NOW_MS, None, Some(value), &[]);
    }
    builder.build_validated()
}

/// Offset and value of all records in the log.
pub(crate) fn read_all(reader: &LogReader) -> Vec<(Offset, Vec<u8>)> {
    let (start, end) = (reader.local_start().0, reader.log_end_offset());
    let mut from = start;
    let mut all = Vec::new();
    while from < end {
        let slice = reader.read(from, 700, end, true).expect("readable");
        assert!(slice.next_offset > from, "a read below the end makes progress");
        for batch in Batches::new(&slice.bytes) {
            let batch = batch.expect("only complete batches");
            batch.verify().expect("unchanged bytes");
            for record in batch.records().expect("records").iter() {
                let record = record.expect("a record");
                let offset = batch.header.base_offset + i64::from(record.offset_delta);
                if offset >= start {
                    all.push((offset, record.value.expect("a value").to_vec()));
                }
            }
        }
        from = slice.next_offset;
    }
    all
}

/// The first batch of a transaction, in producer epoch 0.
pub(crate) fn transactional(producer_id: i64, records: usize) -> ValidatedBatch {
    let options = BatchOptions::transactional(producer_id, 0, 0);
    let mut builder = BatchBuilder::new(options);
    for _ in 0..records {
        builder.append(NOW_MS, Some(b"t"), Some(b"value"), &[]);
    }
    builder.build_validated()
}

/// The marker that aborts such a transaction.
pub(crate) fn abort(id: i64) -> ValidatedBatch {
    let (producer, version) = (ProducerIdAndEpoch { id, epoch: 1 }, TransactionVersion::V2);
    BatchBuilder::marker(TransactionMarker { producer, coordinator_epoch: 0, is_commit: false, version }, NOW_MS)
}

/// Takes all steps of a deletion of local records.
pub(crate) fn delete_locally(log: &mut Log, offset: Offset, now_ms: i64) -> Result<(), LogError> {
    let mut next = log.start_local_deletion(offset, now_ms)?;
    while let Some(step) = next {
        next = log.continue_local_deletion(step.run().map_err(|error| error.0)?)?;
    }
    Ok(())
}
