// SPDX-License-Identifier: Apache-2.0
//! Holds the lines that wait to be copied to the audit topic. Nothing waits for that topic, so a full buffer drops lines.
use std::collections::VecDeque;

use crate::log::Batch;

/// The lines of five minutes, if one account causes as many as it may. A failover takes seconds.
const MAX_BYTES: usize = 8 << 20;

/// Lines in the order of the log.
#[derive(Debug, Default)]
pub struct TopicBuffer {
    batches: VecDeque<Batch>,
    bytes: usize,
    /// The number of batches that are not about changes.
    others: usize,
}

impl TopicBuffer {
    /// Adds lines. To make room, it drops the oldest lines that are not about changes, and otherwise the new ones. Returns the
    /// number of dropped lines.
    pub fn push(&mut self, batch: Batch) -> u64 {
        let mut dropped = 0;
        while self.bytes + batch.text.len() > MAX_BYTES {
            let oldest = (self.others > 0).then(|| self.batches.iter().position(|batch| !batch.has_changes)).flatten();
            let Some(oldest) = oldest.and_then(|place| self.remove(place)) else { return dropped + line_count(&batch) };
            dropped += line_count(&oldest);
        }
        self.bytes += batch.text.len();
        self.others += usize::from(!batch.has_changes);
        self.batches.push_back(batch);
        dropped
    }

    /// Removes the oldest lines, until they have `min_bytes` or the buffer is empty.
    pub fn take(&mut self, min_bytes: usize) -> String {
        let mut text = String::new();
        while text.len() < min_bytes
            && let Some(batch) = self.remove(0)
        {
            text.push_str(&batch.text);
        }
        text
    }

    /// Whether no line waits.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    fn remove(&mut self, place: usize) -> Option<Batch> {
        let batch = self.batches.remove(place)?;
        self.bytes -= batch.text.len();
        self.others -= usize::from(!batch.has_changes);
        Some(batch)
    }
}

fn line_count(batch: &Batch) -> u64 {
    batch.text.lines().count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_dropped_last() {
        const BATCHES: usize = MAX_BYTES / 4096;
        let batch = |has_changes| {
            let text = format!("{}\n", if has_changes { "c" } else { "r" }.repeat(4095));
            Batch { text, has_changes, changes_end: 0 }
        };
        let mut buffer = TopicBuffer::default();
        let mut push = |has_changes, count| (0..count).map(|_| buffer.push(batch(has_changes))).sum::<u64>() as usize;
        assert_eq!([push(true, 1), push(false, BATCHES), push(true, BATCHES), push(false, 1)], [0, 1, BATCHES, 1]);
        let kept = buffer.take(usize::MAX);
        assert!(kept.len() == MAX_BYTES && !kept.contains('r') && buffer.is_empty());
    }
}
