// SPDX-License-Identifier: Apache-2.0
//! Keeps the large batches that queues have decompressed most recently.
//!
//! Workers take and reject the jobs of a batch one at a time. Without this cache, each dead letter and each fetch from a
//! batch with delayed jobs would decompress the whole batch again.
use std::collections::VecDeque;
use std::sync::Arc;

use odradek_model::TopicIdPartition;
use odradek_records::{Batch, BatchError, BatchHeader, Compression, DecompressError, Records};
use parking_lot::Mutex;

/// Two of the largest batches that producers may write.
const MAX_BYTES: usize = 128 << 20;
/// A smaller batch is cheap to decompress again. This also limits the cache to 512 entries.
const MIN_BATCH_BYTES: usize = 256 << 10;
/// What parsing a record or a header of a cached batch counts for: about the size of the smallest record.
const PARSE_COST_BYTES: usize = 8;

#[derive(Debug)]
pub(crate) struct BatchCache {
    max_bytes: usize,
    /// The least recently used entry comes first.
    entries: Mutex<VecDeque<Entry>>,
}

#[derive(Debug)]
struct Entry {
    partition: TopicIdPartition,
    /// Its leader epoch and checksum tell batches apart that have the same offset before and after a truncation.
    header: BatchHeader,
    opened: OpenedBatch<'static>,
    is_recent: bool,
}

/// The records of a batch.
#[derive(Clone, Debug)]
pub(crate) struct OpenedBatch<'a> {
    pub(crate) records: Arc<Records<'a>>,
    /// The work of getting the records and iterating over them.
    pub(crate) cost_bytes: usize,
}

impl BatchCache {
    /// The cache holds at most `max_bytes`, or else a single batch.
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { max_bytes: max_bytes.min(MAX_BYTES), entries: Mutex::default() }
    }

    /// Fails with [`DecompressError::TooLarge`] if a compressed batch would cost more than `limit`.
    pub(crate) fn open<'a>(
        &self,
        partition: TopicIdPartition,
        batch: &Batch<'a>,
        limit: usize,
    ) -> Result<OpenedBatch<'a>, BatchError> {
        let is_compressed = batch.header.compression()? != Compression::None;
        if is_compressed && let Some(opened) = self.find(partition, &batch.header) {
            return if opened.cost_bytes > limit {
                Err(DecompressError::TooLarge { limit }.into())
            } else {
                Ok(opened)
            };
        }
        let records = batch.records_within(limit)?;
        let cost_bytes = records.size_bytes();
        // A repair gives a damaged batch other records under the same header.
        if !is_compressed || cost_bytes < MIN_BATCH_BYTES || batch.verify().is_err() {
            return Ok(OpenedBatch { records: Arc::new(records), cost_bytes });
        }
        let parts: usize = records.iter().flatten().map(|record| 1 + record.headers.len()).sum();
        let records = Arc::new(records.into_owned());
        let opened =
            OpenedBatch { records: Arc::clone(&records), cost_bytes: cost_bytes.min(parts * PARSE_COST_BYTES) };
        self.insert(Entry { partition, header: batch.header, opened, is_recent: true });
        Ok(OpenedBatch { records, cost_bytes })
    }

    fn find(&self, partition: TopicIdPartition, header: &BatchHeader) -> Option<OpenedBatch<'static>> {
        let mut entries = self.entries.lock();
        let index = entries.iter().rposition(|entry| entry.header == *header && entry.partition == partition)?;
        let entry = entries.remove(index)?;
        let opened = entry.opened.clone();
        entries.push_back(Entry { is_recent: true, ..entry });
        Some(opened)
    }

    fn insert(&self, new: Entry) {
        let size = |entry: &Entry| entry.opened.records.size_bytes();
        let mut entries = self.entries.lock();
        let mut bytes = size(&new) + entries.iter().map(size).sum::<usize>();
        while bytes > self.max_bytes
            && let Some(oldest) = entries.pop_front()
        {
            bytes -= size(&oldest);
        }
        entries.push_back(new);
    }

    /// Drops the batches that were not used since the previous call.
    pub(super) fn drop_unused(&self) {
        self.entries.lock().retain_mut(|entry| std::mem::take(&mut entry.is_recent));
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicId;
    use odradek_records::{BatchBuilder, BatchOptions};

    use super::*;

    #[test]
    fn a_batch_is_cheap_until_it_is_displaced_or_unused() {
        let mut builder = BatchBuilder::new(BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() });
        let value = vec![0_u8; MIN_BATCH_BYTES];
        builder.append(0, None, Some(value.as_slice()), &[]);
        let (bytes, cache) = (builder.build(), BatchCache::new(3 * MIN_BATCH_BYTES));
        let batch = Batch::parse(&bytes).unwrap();
        let opens =
            |partition, limit| cache.open(TopicIdPartition { topic: TopicId::ZERO, partition }, &batch, limit).is_ok();
        assert!([0, 1, 0, 2].into_iter().all(|partition| opens(partition, usize::MAX)));
        assert_eq!([0, 1, 2].map(|partition| opens(partition, 100)), [true, false, true]);
        cache.drop_unused();
        assert!(opens(2, 100));
        cache.drop_unused();
        assert_eq!([0, 2].map(|partition| opens(partition, 100)), [false, true]);
    }
}
