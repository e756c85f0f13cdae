// SPDX-License-Identifier: Apache-2.0
//! Lets commits wait for a moment, while a backup notes the ends of all logs (docs/protocol/backup.md, "Taking a cut").
//!
//! Once the earlier commits have all their markers, each transaction has either all of its commit markers or none, for as long
//! as the hold lasts. Aborts and all other requests continue. Clients come first: the hold breaks as soon as a commit has waited
//! for a second, and the backup then has to try again.

use odradek_model::{MonotonicTime, Timestamp};

use super::{Timer, TransactionCoordinator, WaitingRequest};
use crate::messages::TransactionEffect;
use crate::planted::PlantedBug;

/// The longest wait of a commit. It is far below the timeouts of clients, and far above the few round trips of a cut.
const MAX_WAIT_MS: i64 = 1000;
/// A hold whose backup has vanished ends after this time, so that it delays no commit that arrives much later.
const MAX_HOLD_MS: i64 = 30_000;

/// How far a hold has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HoldState {
    /// Earlier commits still lack markers.
    Draining,
    /// No transaction of this coordinator gets a commit marker until the hold ends.
    Drained,
    /// The hold has ended or cannot begin, for example because the markers of a commit are late.
    Broken,
}

/// The latest hold. It stays after its end, so that a request which arrives late does not begin it again.
#[derive(Debug)]
pub(super) struct Hold {
    cut_id: i64,
    stage: Stage,
    /// Bounded by the in-flight requests of the caller's connections.
    pub(super) commits: Vec<WaitingRequest>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Holding,
    Released,
    Broken,
}

impl TransactionCoordinator {
    /// Begins the hold for a cut, unless it has begun before. The hold for any other cut breaks.
    pub fn hold_commits(&mut self, cut_id: i64, now: MonotonicTime, wall_ms: Timestamp) -> Vec<TransactionEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        if self.check_serving().is_ok() && self.hold.as_ref().is_none_or(|hold| hold.cut_id != cut_id) {
            self.break_hold();
            // Late markers wait for a failover, and all other commits would wait with them in vain.
            let is_late = self.committing.values().any(|since| now.millis_since(*since) >= MAX_WAIT_MS);
            let stage = if is_late { Stage::Broken } else { Stage::Holding };
            self.hold = Some(Hold { cut_id, stage, commits: Vec::new() });
            self.timers.schedule(Timer::BreakHold, self.after(MAX_HOLD_MS));
        }
        self.take_effects()
    }

    /// The state of the hold for a cut.
    pub fn hold_state(&self, cut_id: i64) -> HoldState {
        if !self.has_hold(cut_id, Stage::Holding) {
            HoldState::Broken
        } else if self.committing.is_empty() || self.settings.planted.has(PlantedBug::HoldIgnoresMissingMarkers) {
            HoldState::Drained
        } else {
            HoldState::Draining
        }
    }

    /// Ends the hold for a cut, and handles the commits that have waited. [`Self::has_hold_lasted`] tells the outcome.
    pub fn release_commits(&mut self, cut_id: i64, now: MonotonicTime, wall_ms: Timestamp) -> Vec<TransactionEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        match &self.hold {
            Some(hold) if hold.cut_id == cut_id => self.end_hold(Stage::Released),
            Some(hold) if hold.stage == Stage::Holding => {}
            _ => self.hold = Some(Hold { cut_id, stage: Stage::Broken, commits: Vec::new() }),
        }
        self.take_effects()
    }

    /// Whether the hold for a cut has lasted from its beginning until its release.
    pub fn has_hold_lasted(&self, cut_id: i64) -> bool {
        self.has_hold(cut_id, Stage::Released)
    }

    fn has_hold(&self, cut_id: i64, stage: Stage) -> bool {
        self.hold.as_ref().is_some_and(|hold| (hold.cut_id, hold.stage) == (cut_id, stage))
    }

    pub(super) fn is_holding(&self) -> bool {
        self.hold.as_ref().is_some_and(|hold| hold.stage == Stage::Holding)
    }

    /// Keeps a request that would commit a transaction until the end of the hold.
    pub(super) fn hold_commit(&mut self, waiting: WaitingRequest) {
        let deadline = self.after(MAX_WAIT_MS);
        let commits = &mut self.hold.as_mut().expect("the caller has found a hold").commits;
        if commits.is_empty() {
            self.timers.schedule(Timer::BreakHold, deadline);
        }
        commits.push(waiting);
    }

    pub(super) fn break_hold(&mut self) {
        self.end_hold(Stage::Broken);
    }

    fn end_hold(&mut self, stage: Stage) {
        let Some(hold) = self.hold.as_mut().filter(|hold| hold.stage == Stage::Holding) else { return };
        hold.stage = stage;
        self.timers.cancel(&Timer::BreakHold);
        for waiting in std::mem::take(&mut hold.commits) {
            self.handle_request(waiting);
        }
    }
}
