// SPDX-License-Identifier: Apache-2.0
//! The memory that the writers of a process share.
//!
//! A writer never waits for another one, so a table that is stuck delays no other. Instead, each writer that holds more than
//! an equal share writes its largest buffer early while the total is above the limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The budget for the buffered rows of all tables. Clones share it.
#[derive(Clone, Debug)]
pub struct Memory(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    max_bytes: usize,
    bytes: AtomicUsize,
    writers: AtomicUsize,
    /// Has one permit, because a merge of files holds its input and its output.
    maintenance: Arc<Semaphore>,
}

impl Default for Memory {
    /// The goal is 256 MiB for a process. The rest is for one merge of files, for responses and for the program.
    fn default() -> Self {
        Self::new(96 << 20)
    }
}

impl Memory {
    /// A budget of this many bytes.
    pub fn new(max_bytes: usize) -> Self {
        let maintenance = Arc::new(Semaphore::new(1));
        Self(Arc::new(Shared { max_bytes, bytes: AtomicUsize::new(0), writers: AtomicUsize::new(0), maintenance }))
    }

    /// The bytes of all buffered rows.
    pub fn used_bytes(&self) -> usize {
        self.0.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn share(&self) -> Share {
        self.0.writers.fetch_add(1, Ordering::Relaxed);
        Share { shared: Arc::clone(&self.0), bytes: 0 }
    }

    /// `None` while another table is being maintained.
    pub(crate) fn try_reserve_maintenance(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0.maintenance).try_acquire_owned().ok()
    }
}

/// What one writer holds of the budget, until it is dropped.
#[derive(Debug)]
pub(crate) struct Share {
    shared: Arc<Shared>,
    bytes: usize,
}

impl Share {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn grow(&mut self, bytes: usize) {
        if bytes > 0 {
            self.bytes += bytes;
            self.shared.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    pub(crate) fn shrink(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.shared.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Whether this writer has to write rows before it buffers more.
    pub(crate) fn is_exceeded(&self) -> bool {
        let Shared { max_bytes, bytes, writers, .. } = &*self.shared;
        bytes.load(Ordering::Relaxed) > *max_bytes && self.bytes > max_bytes / writers.load(Ordering::Relaxed)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.shrink(self.bytes);
        self.shared.writers.fetch_sub(1, Ordering::Relaxed);
    }
}
