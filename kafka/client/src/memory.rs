// SPDX-License-Identifier: Apache-2.0
//! Bounds the memory used for records. Many consumers can share one bound.
//!
//! Responses and decompression have separate budgets. A reader always holds its response before it reserves memory to
//! decompress it, and never the other way round, so readers cannot deadlock.

use std::sync::Arc;

use odradek_records::MAX_DECOMPRESSED_BYTES;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Memory for the work on a batch, as a multiple of its records: a buffer that grows by doubling, and the window of zstd.
/// Afterwards only the records remain, and the reader has space for two copies.
const WORK_FACTOR: usize = 3;

/// The memory for Fetch responses, and for decompressing their batches. Clones share it. Readers wait for it in the
/// order of their arrival.
#[derive(Clone, Debug)]
pub struct RecordMemory {
    batch_bytes: usize,
    /// Each has a permit for each byte.
    responses: Arc<Semaphore>,
    work: Arc<Semaphore>,
}

/// Allows the work on batches whose records have at most a given size, one batch at a time, until it is dropped.
#[derive(Debug)]
pub struct Reservation {
    pub(crate) batch_bytes: usize,
    _permit: OwnedSemaphorePermit,
}

impl Default for RecordMemory {
    /// For each batch that brokers accept.
    fn default() -> Self {
        Self::new(MAX_DECOMPRESSED_BYTES)
    }
}

impl RecordMemory {
    /// The size to reserve first. Most batches are smaller: Java's producer writes 16 KiB by default.
    pub const SMALL_BATCH_BYTES: usize = 256 << 10;

    /// For batches whose records have at most `batch_bytes`, which is less than 1 GiB.
    pub fn new(batch_bytes: usize) -> Self {
        let [responses, work] =
            [Self::response_bytes(batch_bytes), WORK_FACTOR * batch_bytes].map(Semaphore::new).map(Arc::new);
        Self { batch_bytes, responses, work }
    }

    /// The bytes that [`Self::new`] allows in all.
    pub const fn total_bytes(batch_bytes: usize) -> usize {
        Self::response_bytes(batch_bytes) + WORK_FACTOR * batch_bytes
    }

    /// One response with the largest batch leaves space for usual ones.
    const fn response_bytes(batch_bytes: usize) -> usize {
        batch_bytes + batch_bytes / 2
    }

    /// Size of the records of the largest batch.
    pub fn batch_bytes(&self) -> usize {
        self.batch_bytes
    }

    /// Whether a further reader would wait.
    pub fn is_exhausted(&self) -> bool {
        self.responses.available_permits() == 0 || self.work.available_permits() == 0
    }

    /// Waits for the memory to work on batches of this size, at most [`Self::batch_bytes`]. The caller has no other
    /// reservation. Cancel safe.
    pub async fn reserve(&self, batch_bytes: usize) -> Reservation {
        let batch_bytes = batch_bytes.min(self.batch_bytes);
        Reservation { batch_bytes, _permit: acquire(&self.work, WORK_FACTOR * batch_bytes).await }
    }

    /// Waits for the memory of a response. `None` if it can never fit.
    pub(crate) async fn reserve_response(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        if bytes > Self::response_bytes(self.batch_bytes) {
            return None;
        }
        Some(acquire(&self.responses, bytes).await)
    }
}

async fn acquire(permits: &Arc<Semaphore>, bytes: usize) -> OwnedSemaphorePermit {
    Arc::clone(permits).acquire_many_owned(bytes as u32).await.expect("the semaphore is never closed")
}
