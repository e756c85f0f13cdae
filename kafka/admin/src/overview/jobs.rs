// SPDX-License-Identifier: Apache-2.0
//! Counts the jobs of a queue (a share group) by state (docs/guides/queues.md, "Watch a queue").

use odradek_model::Timestamp;
use odradek_wire::messages::QueueCounts;
use schemars::JsonSchema;
use serde::Serialize;

/// The end of the name of the share group in which [`crate::redrive`] keeps its position.
pub(crate) const REDRIVE_SUFFIX: &str = ".redrive";

/// The jobs of a share group, in one partition or in several. Only Odradek reports them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Jobs {
    /// Available now, or not read yet. The latter can include delayed jobs, and offsets without a record.
    pub waiting: i64,
    /// Delivered to a worker, and not acknowledged yet.
    pub locked: i64,
    /// In back-off, or before their timestamp.
    pub delayed: i64,
    /// Rejected or out of attempts, in total. Neither a redrive nor a reset lowers it.
    pub dead: i64,
    /// Dead letters that the brokers have not written yet.
    pub pending_dead_letters: i64,
    /// Deleted by retention or a trim while they were unfinished, in total. A reset does not lower it.
    pub removed: i64,
    /// Age of the first unfinished job that is due, in milliseconds. Null without one, or if it is unknown.
    pub oldest_age_ms: Option<i64>,
}

impl Jobs {
    pub(super) fn new(counts: &QueueCounts, removed: i64, now: Timestamp) -> Self {
        let QueueCounts { waiting, locked, delayed, dead, pending_dead_letters, oldest_due_timestamp_ms } = *counts;
        let oldest_age_ms = (oldest_due_timestamp_ms >= 0).then(|| (now - oldest_due_timestamp_ms).max(0));
        Self { waiting, locked, delayed, dead, pending_dead_letters, removed, oldest_age_ms }
    }

    /// The jobs that workers have, or could get.
    pub(super) fn due(self) -> i64 {
        self.waiting.saturating_add(self.locked)
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            waiting: self.waiting.saturating_add(other.waiting),
            locked: self.locked.saturating_add(other.locked),
            delayed: self.delayed.saturating_add(other.delayed),
            dead: self.dead.saturating_add(other.dead),
            pending_dead_letters: self.pending_dead_letters.saturating_add(other.pending_dead_letters),
            removed: self.removed.saturating_add(other.removed),
            oldest_age_ms: self.oldest_age_ms.max(other.oldest_age_ms),
        }
    }
}
