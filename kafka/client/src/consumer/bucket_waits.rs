// SPDX-License-Identifier: Apache-2.0
//! Notices the partitions whose next records are only in the bucket, and do not arrive.
//!
//! While a leader waits for its object store, it responds with neither records nor an error. A full response leaves a
//! partition empty too, so the consumer also asks whether its position lies below the leader's first local offset.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use odradek_model::{Offset, TopicPartition};
use odradek_wire::messages::EARLIEST_LOCAL_TIMESTAMP;
use tokio::time::{Instant, timeout};

use super::LOOKUP_TIMEOUT;
use crate::cluster::Client;

/// A store that works delivers the first records of a partition within this time.
const SLOW_AFTER: Duration = Duration::from_secs(3);

/// A partition that waits for the object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketWait {
    pub partition: TopicPartition,
    /// Offset of the next record.
    pub offset: Offset,
    /// How long the leader's responses have lacked that record.
    pub duration: Duration,
}

/// What the wait means, and where to find its cause. The caller names the partition.
impl fmt::Display for BucketWait {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "the records from offset {} on are only in the bucket, and the object store has not delivered them for {} s; \
             `odradek health` shows its errors",
            self.offset,
            self.duration.as_secs()
        )
    }
}

#[derive(Clone, Copy, Debug)]
struct EmptyResponses {
    offset: Offset,
    first_at: Instant,
    last_at: Instant,
    /// Whether the offset is below the leader's first local offset; `None` until the leader has been asked.
    is_remote: Option<bool>,
}

/// The partitions whose last responses had no records, although records exist. At most one entry for each assigned partition.
#[derive(Debug, Default)]
pub(super) struct BucketWaits(BTreeMap<TopicPartition, EmptyResponses>);

impl BucketWaits {
    /// Notes a response to a fetch at `offset`.
    pub(super) fn note_response(&mut self, partition: &TopicPartition, offset: Offset, lacks_records: bool) {
        let (known, now) = (self.0.remove(partition).filter(|known| known.offset == offset), Instant::now());
        if lacks_records {
            let known = known.unwrap_or(EmptyResponses { offset, first_at: now, last_at: now, is_remote: None });
            self.0.insert(partition.clone(), EmptyResponses { last_at: now, ..known });
        }
    }

    pub(super) fn remove(&mut self, partition: &TopicPartition) {
        self.0.remove(partition);
    }

    /// Forgets the partitions that are no longer read at the same offset.
    pub(super) fn retain(&mut self, positions: &BTreeMap<TopicPartition, Offset>) {
        self.0.retain(|partition, known| positions.get(partition) == Some(&known.offset));
    }

    /// Asks the leaders once whether the records that are late are remote. Can be cancelled.
    pub(super) async fn ask_leaders(&mut self, client: &mut Client) {
        let is_due = |known: &EmptyResponses| known.is_remote.is_none() && known.last_at - known.first_at >= SLOW_AFTER;
        let due = self.0.iter().filter(|(_, known)| is_due(known));
        let questions: BTreeMap<_, _> =
            due.map(|(partition, _)| (partition.clone(), EARLIEST_LOCAL_TIMESTAMP)).collect();
        if questions.is_empty() {
            return;
        }
        // The answer only explains a wait, so an error must not end the reading.
        let starts = timeout(LOOKUP_TIMEOUT, Box::pin(client.list_offsets(questions))).await.ok().and_then(Result::ok);
        for (partition, known) in self.0.iter_mut().filter(|(_, known)| is_due(known)) {
            let start = starts.as_ref().and_then(|starts| starts.get(partition));
            known.is_remote = Some(start.is_some_and(|start| known.offset < *start));
        }
    }

    /// The longest wait.
    pub(super) fn longest(&self) -> Option<BucketWait> {
        let remote = self.0.iter().filter(|(_, known)| known.is_remote == Some(true));
        let (partition, known) = remote.min_by_key(|(_, known)| known.first_at)?;
        Some(BucketWait {
            partition: partition.clone(),
            offset: known.offset,
            duration: known.last_at - known.first_at,
        })
    }
}
