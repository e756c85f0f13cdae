// SPDX-License-Identifier: Apache-2.0
//! What the producers or the consumers of one test have achieved so far.
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::histogram::Histogram;
use crate::next_steps;

pub(super) type SharedTally = Arc<Mutex<Tally>>;

#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) records: u64,
    /// The size of their keys and values, before compression.
    pub(super) bytes: u64,
    pub(super) latencies: Histogram,
    /// When the last record was counted, or when the test was cut off after it.
    pub(super) last: Option<Instant>,
    /// The first error, which ends the test.
    pub(super) error: Option<String>,
}

impl Tally {
    pub(super) fn count(&mut self, records: u64, bytes: u64, now: Instant) {
        if records > 0 {
            self.records += records;
            self.bytes += bytes;
            self.last = self.last.max(Some(now));
        }
    }

    /// Counts the time since the last record too. Otherwise a stall at the end would not lower the throughput.
    pub(super) fn cut_off(&mut self) {
        self.last = self.last.map(|_| Instant::now());
    }

    pub(super) fn fail(&mut self, error: impl Into<anyhow::Error>) {
        self.error.get_or_insert_with(|| next_steps::message(&error.into()));
    }

    /// The time from `start` to the end of the test.
    pub(super) fn elapsed(&self, start: Instant) -> Duration {
        self.last.map_or(Duration::ZERO, |last| last - start)
    }
}
