// SPDX-License-Identifier: Apache-2.0
//! Keeps local records unless their objects are readable, since they may be the last copy.
//!
//! Just before a replica deletes uploaded segments, it *confirms* their objects with the [safeguard](crate::safeguard). So each
//! replica finds a lost object by itself, and uploads its records again.
//! A footer does not show a damaged block, so a replica reads whole objects, unless it is a follower whose leader still has
//! their records. The log also stores up to which offset this broker has seen unreadable objects, and below that offset a
//! follower reads them in any case.
//!
//! The broker tries that again after each back-off, which also keeps the alert raised. Local deletion continues once the object
//! has a substitute, has been restored or given up, or its records have been deleted.
use std::ops::Range;
use std::sync::Arc;

use odradek_log::SegmentSpan;
use odradek_model::{MonotonicTime, Offset, TopicIdPartition};
use odradek_platform::threads::finished;
use odradek_replication_tasks::{SecureRequest, TieredFacts};
use odradek_tiering::retention::segments_from;

use super::outcomes::{JobResult, Outcome};
use super::{Confirmation, Scheduler, Tracked};
use crate::inquiry::ask_leader_for_start;

/// How long a confirmation stays valid. The deletion normally follows at once, but may have to wait for its turn.
const CONFIRMATION_EXPIRY_MS: i64 = 60_000;

/// One job confirms segments until they reach this size, which is 64 full objects by default. So a large deletion frees
/// space in steps, and other partitions get their turns.
const CONFIRMATION_BYTES: u64 = 1 << 30;

impl Scheduler {
    /// Marks the local copies of the objects that were reported since the last round.
    pub(super) fn find_last_copies(&mut self) {
        for (key, offsets) in self.context.bucket.take_unreadable_offsets() {
            let Some(replica) = self.context.replicas.replica(key) else { continue };
            let Some(offsets) = replica.tiered_facts().and_then(|facts| local_part(offsets, &facts)) else { continue };
            let kept = self.tracked.entry(key).or_default().last_copies.get_or_insert_with(|| {
                tracing::warn!(
                    topic = %replica.topic, partition = replica.index, ?offsets,
                    "keeping the local copy of an unreadable object; the volume grows until it is uploaded again"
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
        let Some(kept) = self.queues.object_checks.admit(key, tracked.last_copies.clone(), now) else { return };
        let Range { start, end } = kept;
        let (context, reader) = (Arc::clone(&self.context), facts.reader.clone());
        let request = SecureRequest { offsets: start..start + 1, verify_end: Offset::MAX, ..facts.secure_request(key) };
        self.start(async move {
            if let Err(error) = finished(context.run_blocking(move || reader.raise_unreadable_objects_end(end))).await {
                tracing::warn!(%error, "cannot store the offset of an unreadable object for the next start; retrying");
            }
            let end = context.safeguard.secure_prefix(&request).await;
            Outcome::of(key, JobResult::ObjectChecked { readable: start..end })
        });
    }

    /// Returns how far the local start may rise towards `wanted` now, and starts to confirm the objects of the rest.
    pub(super) fn confirm_objects(
        &mut self,
        key: TopicIdPartition,
        facts: &TieredFacts,
        segments: &[SegmentSpan],
        wanted: Offset,
        tracked: &mut Tracked,
        now: MonotonicTime,
    ) -> Offset {
        let generation = facts.state.generation;
        tracked.confirmation = tracked
            .confirmation
            .filter(|known| known.generation == generation && now.millis_since(known.at) < CONFIRMATION_EXPIRY_MS);
        // Records below the log start need no object, so they can be deleted while the store is down.
        let first = facts.local_start.0.max(facts.state.log_start.0);
        let from = tracked.confirmation.map_or(first, |known| known.end.max(first));
        if let Some(wanted) = self.queues.confirmations.admit(key, (from < wanted).then_some(wanted), now) {
            let mut bytes = 0;
            let last = segments_from(segments, from).iter().find(|segment| {
                bytes += segment.bytes;
                bytes >= CONFIRMATION_BYTES
            });
            let up_to = last.map_or(wanted, |segment| segment.end.min(wanted));
            let mut request = SecureRequest { offsets: from..up_to, ..facts.secure_request(key) };
            let (is_leader, is_volume_filling) = (facts.leader_epoch.is_some(), self.rules.is_volume_filling);
            let context = Arc::clone(&self.context);
            self.start(async move {
                // A filling volume must not wait for the speed of the store.
                if !is_volume_filling {
                    // One reader for each object is enough, so a follower relies on the leader for the records that it still has.
                    let asked = ask_leader_for_start(&context, key, generation, up_to);
                    let leader_start = if is_leader { None } else { asked.await };
                    request.verify_end = request.verify_end.max(leader_start.unwrap_or(Offset::MAX));
                }
                let end = context.safeguard.secure_prefix(&request).await.min(up_to);
                let confirmation = Confirmation { generation, end, at: context.replicas.clock.monotonic() };
                Outcome::of(key, JobResult::Confirmed((end > from).then_some(confirmation)))
            });
        }
        if from >= wanted {
            return wanted;
        }
        segments.iter().map(|segment| segment.end).filter(|end| *end <= from).fold(first, Offset::max)
    }
}

/// The offsets that are uploaded, not deleted, and still on the volume, if there are any. A backup replaces no local records.
fn local_part(offsets: Range<Offset>, facts: &TieredFacts) -> Option<Range<Offset>> {
    let start = offsets.start.max(facts.local_start.0).max(facts.state.log_start.0);
    let end = offsets.end.min(facts.state.tiered_end());
    (start < end && facts.state.phase.is_tiered()).then_some(start..end)
}
