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
use crate::job_queue::JobQueue;

/// How long a confirmation stays valid after it has stopped. The deletion normally follows at once, but an active segment that
/// has grown during its confirmation has to wait for the next upload.
const CONFIRMATION_EXPIRY_MS: i64 = 60_000;

/// One job confirms segments until they reach this size, which is 64 full objects by default. So a large deletion frees
/// space in steps, and other partitions get their turns.
const CONFIRMATION_BYTES: u64 = 1 << 30;

impl Confirmation {
    /// Returns `None` once the confirmation has expired. It does not expire while it goes on: on a slow link, the wait for the
    /// next turn can take longer than the expiry, and the objects of a segment would then be read again for ever.
    fn unless_expired(self, key: TopicIdPartition, queue: &JobQueue, now: MonotonicTime) -> Option<Self> {
        let is_pending = queue.is_pending(key);
        // Retries do not extend the validity, so an outage of the store ends it.
        let at = if is_pending && !queue.has_failed(key) { now } else { self.at };
        (is_pending || now.millis_since(at) < CONFIRMATION_EXPIRY_MS).then_some(Self { at, ..self })
    }
}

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
            .filter(|known| known.generation == generation)
            .and_then(|known| known.unless_expired(key, &self.queues.confirmations, now));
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

#[cfg(test)]
mod tests {
    use odradek_metadata::BrokerSettings;
    use odradek_model::TopicId;

    use super::*;
    use crate::job_queue::BackOff;

    const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };

    /// Lets a replica wait five minutes for each turn, and visits it before and after each job. Returns the number of jobs that
    /// its confirmation has survived.
    fn survived_jobs(successes: &[bool]) -> usize {
        let (mut queue, mut now) = (JobQueue::new(BackOff::new(&BrokerSettings::default())), MonotonicTime(0));
        let mut known = Confirmation { generation: 1, end: 10, at: now };
        assert!(known.unless_expired(KEY, &queue, MonotonicTime(CONFIRMATION_EXPIRY_MS)).is_none());
        for (survived, has_succeeded) in successes.iter().enumerate() {
            now = queue.retry_at(KEY, now).unwrap_or(now);
            assert_eq!(queue.admit(KEY, Some(()), now), None);
            now.0 += 5 * CONFIRMATION_EXPIRY_MS;
            assert_eq!(queue.next_turn(), Some(KEY));
            known = known.unless_expired(KEY, &queue, now).unwrap();
            assert_eq!(queue.admit(KEY, Some(()), now), Some(()));
            queue.finish(KEY, *has_succeeded, now);
            if *has_succeeded {
                known.at = now;
            }
            if known.unless_expired(KEY, &queue, now).is_none() {
                return survived;
            }
        }
        successes.len()
    }

    #[test]
    fn a_confirmation_outlasts_long_waits_and_single_failures_but_no_outage() {
        assert_eq!(survived_jobs(&[true, true, false, true, false, true]), 6);
        assert_eq!(survived_jobs(&[true, false, false, true]), 2);
    }
}
