// SPDX-License-Identifier: Apache-2.0
//! The metrics of the hand-overs for which this broker was asked as a leader.
use std::time::Duration;

use odradek_model::MonotonicTime;
use odradek_partition::{HandOverEnd, HandOverOutcome};
use prometheus_client::metrics::counter::Counter;

use super::Histogram;

/// Hand-overs by their [outcome](HandOverOutcome), and their pauses.
#[derive(Debug, Default)]
pub struct HandOverMetrics {
    pub done: Counter,
    pub forced: Counter,
    pub cancelled: Counter,
    /// How long the leaders appended nothing.
    pub pauses: Histogram,
}

impl HandOverMetrics {
    pub(crate) fn record(&self, end: HandOverEnd, now: MonotonicTime) {
        match end.outcome {
            HandOverOutcome::Done => self.done.inc(),
            HandOverOutcome::Forced => self.forced.inc(),
            HandOverOutcome::Cancelled => self.cancelled.inc(),
        };
        if let Some(paused_at) = end.paused_at {
            self.pauses.observe(Duration::from_millis(now.millis_since(paused_at).max(0) as u64));
        }
    }
}
