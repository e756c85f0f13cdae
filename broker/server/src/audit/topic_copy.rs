// SPDX-License-Identifier: Apache-2.0
//! Passes the lines of the audit log to the task that appends them to the audit topic.
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use odradek_audit::{Batch, TopicBuffer};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Audit;

/// The size of a record batch before its last few lines. It stays far below the default of `max.message.bytes`.
const BATCH_BYTES: usize = 256 * 1024;

#[derive(Debug, Default)]
pub(super) struct TopicCopy {
    buffer: Mutex<TopicBuffer>,
    has_lines: Notify,
    /// Whether the task has taken lines that it has not appended yet.
    is_appending: AtomicBool,
    /// The dropped lines that no line `gap` counts yet.
    dropped: AtomicU64,
}

impl TopicCopy {
    /// Returns the number of dropped lines.
    pub(super) fn push(&self, batch: Batch) -> u64 {
        let dropped = self.buffer.lock().push(batch);
        self.dropped.fetch_add(dropped, Ordering::Relaxed);
        self.has_lines.notify_one();
        dropped
    }

    pub(super) fn is_complete(&self) -> bool {
        let buffer = self.buffer.lock();
        buffer.is_empty() && !self.is_appending.load(Ordering::Relaxed)
    }
}

impl Audit {
    /// Whether the lines are copied to the audit topic.
    pub(crate) fn has_topic(&self) -> bool {
        self.active.as_ref().is_some_and(|active| active.copy.is_some())
    }

    /// Waits for the next lines for the topic. The caller must have appended the previous ones. Without a topic, this never
    /// returns.
    pub(crate) async fn next_for_topic(&self) -> String {
        let Some((active, copy)) = self.active.as_ref().and_then(|active| Some((active, active.copy.as_ref()?))) else {
            return std::future::pending().await;
        };
        loop {
            let lines = {
                let mut buffer = copy.buffer.lock();
                copy.is_appending.store(!buffer.is_empty(), Ordering::Relaxed);
                buffer.take(BATCH_BYTES)
            };
            // Only now does the buffer have room for this line.
            let dropped = copy.dropped.swap(0, Ordering::Relaxed);
            if dropped > 0 {
                active.update(|log, now| log.record_topic_gap(dropped, now));
            }
            if !lines.is_empty() {
                return lines;
            }
            copy.has_lines.notified().await;
        }
    }
}
