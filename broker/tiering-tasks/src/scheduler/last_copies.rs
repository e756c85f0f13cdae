// SPDX-License-Identifier: Apache-2.0
//! Keeps the local records of an object that this broker has found unreadable, since they may be the last copy.
//!
//! The broker reads such an object again after each back-off, which also keeps the alert raised. Local deletion continues once
//! the object has been restored, or its records have been deleted.
use std::ops::Range;
use std::sync::Arc;

use odradek_model::{MonotonicTime, ObjectEntry, Offset, TieredState, TopicIdPartition};
use odradek_records::Batches;
use odradek_replication_tasks::TieredFacts;

use super::outcomes::{JobResult, Outcome};
use super::{Scheduler, Tracked};
use crate::bucket::{Bucket, RemoteError};
use crate::chain;

/// The size of one read of an object. A larger block is read alone.
const READ_BYTES: usize = 1 << 20;

impl Scheduler {
    /// Marks the local copies of the objects that were reported since the last round.
    pub(super) fn find_last_copies(&mut self) {
        for (key, offsets) in self.context.bucket.take_unreadable_offsets() {
            let Some(replica) = self.context.replicas.replica(key) else { continue };
            let Some(offsets) = replica.tiered_facts().and_then(|facts| local_part(offsets, &facts)) else { continue };
            let kept = self.tracked.entry(key).or_default().last_copies.get_or_insert_with(|| {
                tracing::warn!(
                    topic = %replica.topic, partition = replica.index, ?offsets,
                    "keeping the local copy of an unreadable object; back up the segments before this broker restarts"
                );
                offsets.clone()
            });
            *kept = kept.start.min(offsets.start)..kept.end.max(offsets.end);
            self.to_visit.insert(key);
        }
    }

    /// Releases the deleted records, and starts to read the object of the first record that is still kept.
    pub(super) fn check_last_copies(
        &mut self,
        key: TopicIdPartition,
        facts: &TieredFacts,
        tracked: &mut Tracked,
        now: MonotonicTime,
    ) {
        tracked.last_copies = tracked.last_copies.take().and_then(|offsets| local_part(offsets, facts));
        let first = tracked.last_copies.as_ref().map(|offsets| offsets.start);
        if let Some(offset) = self.queues.object_checks.admit(key, first, now) {
            let (bucket, state) = (Arc::clone(&self.context.bucket), Arc::clone(&facts.state));
            self.start(async move {
                let end = Box::pin(verify_object(&bucket, key, &state, offset)).await;
                let end = end.inspect_err(|error| bucket.report_unreadable(error)).unwrap_or(offset);
                Outcome::of(key, JobResult::ObjectChecked { readable: offset..end })
            });
        }
    }
}

/// The offsets that are uploaded, not deleted, and still on the volume, if there are any.
fn local_part(offsets: Range<Offset>, facts: &TieredFacts) -> Option<Range<Offset>> {
    let start = offsets.start.max(facts.local_start.0).max(facts.state.log_start.0);
    let end = offsets.end.min(facts.state.tiered_end());
    (start < end).then_some(start..end)
}

/// Reads the footer of the object that contains `offset`, and its batches from there on. Returns the end of the object.
async fn verify_object(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &TieredState,
    mut offset: Offset,
) -> Result<Offset, RemoteError> {
    let entries = chain::entries_from(bucket, key, state, offset).await?;
    let Some(&ObjectEntry { name, size, .. }) = entries.first() else { return Ok(offset) };
    chain::read_footer(bucket, key, name, size).await?;
    while offset < name.end {
        let batches = chain::read_batches(bucket, key, name, size, offset, READ_BYTES).await?;
        let last = Batches::new(&batches).map_while(Result::ok).last();
        offset = last.map_or(name.end, |batch| batch.header.next_offset());
    }
    Ok(name.end)
}
