// SPDX-License-Identifier: Apache-2.0
//! The clock and the random numbers of this crate's tests.
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use odradek_model::{MonotonicTime, Timestamp};
use odradek_platform::clock::{Clock, Random};
use tokio::time::Instant;

/// Its time starts at 0 and follows tokio's clock, which tests pause. Its random numbers count up from 1.
#[derive(Debug)]
pub(crate) struct Platform {
    origin: Instant,
    numbers: AtomicU64,
}

impl Platform {
    pub(crate) fn start() -> Arc<Self> {
        Arc::new(Self { origin: Instant::now(), numbers: AtomicU64::new(1) })
    }
}

impl Clock for Platform {
    fn now_ms(&self) -> Timestamp {
        self.origin.elapsed().as_millis() as Timestamp
    }

    fn monotonic(&self) -> MonotonicTime {
        MonotonicTime(self.now_ms())
    }
}

impl Random for Platform {
    fn bytes(&self) -> [u8; 16] {
        u128::from(self.numbers.fetch_add(1, Ordering::Relaxed)).to_le_bytes()
    }
}
