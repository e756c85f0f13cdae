// SPDX-License-Identifier: Apache-2.0
//! Connects a leader's hand-over to its metadata, its queue of batches and its waiting requests. `leader/hand_over.rs` decides when
//! the leader pauses and what it proposes.
//!
//! During the pause, new batches stay in the queue. If the leader changes, they are refused like any unwritten batch. If the hand-over
//! is cancelled, they are written in their order.

use odradek_model::{Offset, TopicPartition};

use super::{Partition, PartitionEffect, Role};
use crate::leader::{HandOver, HandOverEnd, HandOverOutcome, HandOverRequest, HandOverStep, Leader, LogProgress};

impl Partition {
    /// Whether a hand-over is in progress, so that [`Self::tick`] has to check its timeouts.
    pub fn is_handing_over(&self) -> bool {
        self.leader_state()
            .and_then(|leader| leader.hand_over.as_ref())
            .is_some_and(|hand_over| !hand_over.is_cancelled())
    }

    /// Whether a hand-over keeps this leader from starting a write.
    pub(super) fn is_paused(&self) -> bool {
        self.leader_state().is_some_and(Leader::is_paused)
    }

    /// Begins or ends a hand-over after the leader has applied new metadata. `before` is the previous request in this leader epoch.
    pub(super) fn follow_hand_over_request(
        &mut self,
        before: Option<&HandOverRequest>,
        effects: &mut Vec<PartitionEffect>,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(request) = leader.leadership.hand_over.as_deref() else {
            return effects.extend(self.end_hand_over(false));
        };
        // Other changes of the partition repeat the request, perhaps with fewer successors. They must not cause another pause.
        let is_repeated = before.is_some_and(|before| {
            before.is_required == request.is_required
                && request.successors.iter().all(|successor| before.successors.contains(successor))
        });
        if leader.hand_over.as_ref().is_none_or(|hand_over| hand_over.is_cancelled() && !is_repeated) {
            leader.hand_over = Some(Box::new(HandOver::new(self.log.log_end_offset(), self.now)));
            effects.push(PartitionEffect::HandOverBegan);
            // A fetch that waits for `replica.fetch.min.bytes` would not get them during the pause.
            let mut woken = Vec::new();
            self.waits.take_appended(Offset::MAX, &mut woken);
            effects.extend(woken.into_iter().map(PartitionEffect::WakeFetch));
        }
    }

    /// Takes a requested hand-over as far as possible.
    pub(super) fn advance_hand_over(&mut self, effects: &mut Vec<PartitionEffect>) {
        let Role::Leader(leader @ Leader { hand_over: Some(_), .. }) = &mut self.role else { return };
        let log = LogProgress {
            end: self.log.log_end_offset(),
            first_awaited: self.waits.first_awaited_commit(),
            is_writing: self.writing_bytes > 0,
        };
        let HandOverStep { cancelled, proposed } = leader.advance_hand_over(log, self.now, self.planted);
        if leader.is_pause_overdue(self.now) {
            self.refuse_batches_of_clients(effects);
        }
        effects.extend(cancelled.map(|end| self.report_hand_over(end, "no successor has caught up in time")));
        effects.extend(proposed.map(PartitionEffect::ProposeIsr));
    }

    /// Ends a hand-over because of new metadata. To be called before the role changes.
    pub(super) fn end_hand_over(&mut self, has_lost_leadership: bool) -> Option<PartitionEffect> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let end = leader.end_hand_over(has_lost_leadership)?;
        Some(self.report_hand_over(end, "the controller has withdrawn the request"))
    }

    fn report_hand_over(&self, end: HandOverEnd, reason: &str) -> PartitionEffect {
        let TopicPartition { topic, partition } = &self.id.topic_partition;
        let paused_ms = end.paused_at.map_or(0, |since| self.now.millis_since(since));
        let log_end = self.log.log_end_offset();
        let followers = self.leader_state().into_iter().flat_map(|leader| &leader.followers);
        let behind = followers.filter(|(_, progress)| progress.log_end < Some(log_end)).map(|(broker, _)| broker.0);
        match end.outcome {
            HandOverOutcome::Done => {}
            HandOverOutcome::Forced => tracing::info!(
                %topic, partition, paused_ms, behind = ?behind.collect::<Vec<_>>(),
                "leadership ended before the hand-over was complete; records that are not committed may be lost or repeated"
            ),
            HandOverOutcome::Cancelled => tracing::info!(
                %topic, partition, paused_ms, behind = ?behind.collect::<Vec<_>>(), reason,
                "hand-over cancelled; this broker remains the leader"
            ),
        }
        PartitionEffect::HandOverEnded(end)
    }
}
