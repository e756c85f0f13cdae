// SPDX-License-Identifier: Apache-2.0
//! The leader's part of a planned change of leader (replication.md, "Planned changes of leader").
//!
//! The leader waits until a successor is close behind it, pauses its appends, waits until that successor has all records and the
//! appended batches are acknowledged, and then proposes the change like an ISR change. The controller elects the successor only
//! on that proposal. So the leader may resume at any time before it, but not while the proposal's outcome is unknown.
//!
//! This module must not hold back or refuse batches itself.

use std::cmp::Reverse;

use odradek_model::{BrokerId, MonotonicTime, Offset};

use crate::leader::{HandOverProposal, IsrChange, Leader};
use crate::planted::{Planted, PlantedBug};

/// How long the leader waits for a successor while it still appends. A follower that has just had an error backs off for a
/// second (`replica.fetch.backoff.ms`), and its fetch may then wait for another half.
const CATCH_UP_TIMEOUT_MS: i64 = 3_000;
/// How long the leader waits for a successor while it appends nothing. That usually takes two round trips.
const PAUSE_TIMEOUT_MS: i64 = 1_000;
/// The pause begins only if the successor lags by at most this time, so that it is unlikely to end with a timeout.
const MAX_LAG_MS: i64 = PAUSE_TIMEOUT_MS / 2;
/// If the controller has not confirmed the change this long after the pause began, the batches of clients are refused instead of
/// held. A held request delays the responses for all other partitions on its connection.
const HOLD_TIMEOUT_MS: i64 = 2 * PAUSE_TIMEOUT_MS;

/// The controller's request that this leader hands over.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct HandOverRequest {
    /// The in-sync followers that may take over. The others are considered only once the first one is late.
    pub successors: Vec<BrokerId>,
    /// Whether the leader hands over to the most advanced successor if none catches up, instead of cancelling.
    pub is_required: bool,
}

/// How a hand-over has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandOverOutcome {
    /// The successor had all records, and all appended batches were acknowledged.
    Done,
    /// The leader has changed without that, as after a failure.
    Forced,
    /// The leader stays.
    Cancelled,
}

/// The end of a hand-over, for the metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HandOverEnd {
    pub outcome: HandOverOutcome,
    /// When the leader stopped appending, if it did.
    pub paused_at: Option<MonotonicTime>,
}

/// The progress of a hand-over.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct HandOver {
    began_at: MonotonicTime,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Stage {
    /// The leader appends, and waits until a successor reaches `end`, which was the log end at the time `since`.
    CatchingUp { end: Offset, since: MonotonicTime },
    /// The leader appends nothing. `is_drained` says whether its last proposal was made without a timeout.
    Paused { since: MonotonicTime, is_drained: bool },
    /// The leader appends, and waits until the controller has removed the request.
    Cancelled,
}

/// What a hand-over needs to know about the log and the waiting requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogProgress {
    pub(crate) end: Offset,
    /// The lowest high watermark for which a request waits.
    pub(crate) first_awaited: Option<Offset>,
    /// Whether a write is running, which will move `end`.
    pub(crate) is_writing: bool,
}

/// What [`Leader::advance_hand_over`] has decided.
#[derive(Debug, Default)]
pub(crate) struct HandOverStep {
    pub(crate) cancelled: Option<HandOverEnd>,
    pub(crate) proposed: Option<IsrChange>,
}

impl HandOver {
    pub(crate) fn new(log_end: Offset, now: MonotonicTime) -> Self {
        Self { began_at: now, stage: Stage::CatchingUp { end: log_end, since: now } }
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.stage == Stage::Cancelled
    }

    fn paused_at(&self) -> Option<MonotonicTime> {
        if let Stage::Paused { since, .. } = self.stage { Some(since) } else { None }
    }
}

impl Leader {
    /// Whether the leader must not start a write.
    pub(crate) fn is_paused(&self) -> bool {
        self.hand_over.as_ref().is_some_and(|hand_over| hand_over.paused_at().is_some())
    }

    /// Whether the pause has lasted too long to hold the batches of clients.
    pub(crate) fn is_pause_overdue(&self, now: MonotonicTime) -> bool {
        let paused_at = self.hand_over.as_ref().and_then(|hand_over| hand_over.paused_at());
        paused_at.is_some_and(|since| now.millis_since(since) >= HOLD_TIMEOUT_MS)
    }

    /// Forgets the hand-over, because the metadata no longer requests it. Returns its end, unless that was reported before.
    pub(crate) fn end_hand_over(&mut self, has_lost_leadership: bool) -> Option<HandOverEnd> {
        let hand_over = self.hand_over.take()?;
        let outcome = match hand_over.stage {
            Stage::Cancelled => return None,
            _ if !has_lost_leadership => HandOverOutcome::Cancelled,
            Stage::Paused { is_drained: true, .. } => HandOverOutcome::Done,
            Stage::Paused { .. } | Stage::CatchingUp { .. } => HandOverOutcome::Forced,
        };
        Some(HandOverEnd { outcome, paused_at: hand_over.paused_at() })
    }

    /// Takes the hand-over as far as possible.
    pub(crate) fn advance_hand_over(&mut self, log: LogProgress, now: MonotonicTime, planted: Planted) -> HandOverStep {
        let mut step = HandOverStep::default();
        let (Some(&before), Some(request)) = (self.hand_over.as_deref(), self.leadership.hand_over.as_deref()) else {
            return step;
        };
        let is_proposed =
            self.pending_change().is_some_and(|change| matches!(change.hand_over, Some(HandOverProposal::Complete(_))));
        if is_proposed && !(planted.has(PlantedBug::AppendsResumedTooEarly) && self.is_pause_overdue(now)) {
            return step;
        }
        // Only one change can be in flight, and a pause must not wait for an earlier one.
        let may_propose = self.pending.is_none();
        let is_late = now.millis_since(before.began_at) >= CATCH_UP_TIMEOUT_MS;
        let first_with = |end: Offset, may_skip: bool| {
            let considered = request.successors.iter().take(if may_skip { usize::MAX } else { 1 });
            let is_answered = log.first_awaited.is_none_or(|awaited| awaited > end)
                || planted.has(PlantedBug::HandOverBeforeResponses);
            let has_all = |successor: &BrokerId| is_answered && self.log_end_of(*successor) >= Some(end);
            considered.copied().find(|successor| {
                may_propose && (has_all(successor) || planted.has(PlantedBug::HandOverWithoutWaiting))
            })
        };
        let (mut stage, mut proposal) = (before.stage, None);
        if let Stage::CatchingUp { end, since } = stage {
            let has_reached = first_with(end, is_late).is_some();
            let is_close =
                (has_reached && now.millis_since(since) <= MAX_LAG_MS) || first_with(log.end, false).is_some();
            if is_close || (is_late && (has_reached || (request.is_required && may_propose))) {
                stage = Stage::Paused { since: now, is_drained: false };
            } else if is_late {
                stage = Stage::Cancelled;
            } else if has_reached {
                stage = Stage::CatchingUp { end: log.end, since: now };
            }
        }
        if let Stage::Paused { since, .. } = stage {
            let has_timed_out = now.millis_since(since) >= PAUSE_TIMEOUT_MS;
            let drained = first_with(log.end, is_late || has_timed_out).filter(|_| !log.is_writing);
            let most_advanced =
                request.successors.iter().copied().min_by_key(|successor| Reverse(self.log_end_of(*successor)));
            let forced = most_advanced.filter(|_| has_timed_out && request.is_required && may_propose);
            proposal = drained.or(forced).map(HandOverProposal::Complete);
            stage = if proposal.is_none() && has_timed_out {
                Stage::Cancelled
            } else {
                Stage::Paused { since, is_drained: drained.is_some() }
            };
        }
        if stage == Stage::Cancelled {
            let end = HandOverEnd { outcome: HandOverOutcome::Cancelled, paused_at: before.paused_at() };
            step.cancelled = (!before.is_cancelled()).then_some(end);
            proposal = may_propose.then_some(HandOverProposal::Cancel);
        }
        if let Some(hand_over) = &mut self.hand_over {
            hand_over.stage = stage;
        }
        step.proposed = proposal.map(|proposal| self.propose_hand_over(proposal, planted));
        step
    }

    fn log_end_of(&self, follower: BrokerId) -> Option<Offset> {
        self.followers.get(&follower)?.log_end
    }
}
