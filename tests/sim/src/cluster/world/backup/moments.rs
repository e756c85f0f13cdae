// SPDX-License-Identifier: Apache-2.0
//! Chooses the moment that a restore or a verification asks for, and checks that the restore has taken that moment.

use std::sync::Arc;

use odradek_model::Timestamp;
use odradek_tiering_tasks::backups::RestoreChoice;

use crate::cluster::oracle::backup::{KeptTimes, Moment, Snapshots};
use crate::cluster::profile::RestoreTarget;
use crate::cluster::world::World;
use crate::{Happening, Violation, ViolationKind};

/// What the latest restore of the cluster has asked for.
#[derive(Debug, Default)]
pub(super) struct RequestedMoment {
    pub(super) choice: RestoreChoice,
    /// The time of the cut that a number or a time selects.
    time_ms: Option<Timestamp>,
    /// The snapshots of the destroyed cluster.
    pub(super) snapshots: Snapshots,
}

impl World {
    pub(super) fn choose_moment(&mut self, target: RestoreTarget) -> RequestedMoment {
        let (snapshots, now_ms) = (&self.backup.history.snapshots, self.wall_ms());
        let (mut restorable, mut requested) = (snapshots.restorable(&self.tiered.bucket), RequestedMoment::default());
        restorable.retain(|(_, time_ms)| *time_ms > self.backup.history.began_ms);
        match target {
            RestoreTarget::NewestData => requested.choice.takes_newest = true,
            RestoreTarget::Number | RestoreTarget::Time if !restorable.is_empty() => {
                let (number, time_ms) = self.sim.random.pick(&restorable);
                requested.time_ms = Some(time_ms);
                if target == RestoreTarget::Number {
                    requested.choice.snapshot = Some(number);
                } else {
                    let latest_ms = snapshots.next_time(time_ms).map_or(now_ms, |next_ms| next_ms - 1);
                    requested.choice.at_ms =
                        Some(self.sim.random.pick(&[time_ms, time_ms.midpoint(latest_ms), latest_ms]));
                }
            }
            RestoreTarget::NewestCut | RestoreTarget::Number | RestoreTarget::Time => {}
        }
        requested
    }

    /// Checks that a deletion spares the history.
    pub(super) fn check_history(&mut self, deleted_keys: &[String]) {
        let (Some(backup), now_ms) = (self.profile.backup, self.wall_ms()) else { return };
        let kept = KeptTimes {
            dense_ms: now_ms - backup.history_ms as i64,
            sparse_ms: now_ms - backup.sparse_history_ms as i64,
        };
        let snapshots = &mut self.backup.history.snapshots;
        let outcome = snapshots.check_deletion(deleted_keys, &self.tiered.bucket, kept, &mut self.sim.tally);
        self.sim.check(outcome);
    }

    /// Returns the restored cut, or `None` for the newest data. A restore of the past lowers the point that the checks demand.
    pub(super) fn check_restored_moment(&mut self) -> Result<Option<Arc<Moment>>, Violation> {
        let origin = &self.newest_image.cluster_restore().expect("the restore is done").origin;
        let (requested, history) = (&self.backup.requested, &mut self.backup.history);
        if requested.choice.takes_newest {
            self.sim.tally.note(Happening::NewestDataRestored);
            return Ok(None);
        }
        let allowed = requested.time_ms.map_or(history.reported_point_ms..=Timestamp::MAX, |time_ms| time_ms..=time_ms);
        let is_requested = |moment: &Arc<Moment>| {
            allowed.contains(&moment.cut.time_ms)
                && origin.recovery_point_ms == Some(moment.cut.time_ms)
                && requested.choice.snapshot.is_none_or(|number| number == origin.snapshot)
        };
        let Some(moment) = requested.snapshots.moment(origin.snapshot).filter(is_requested) else {
            let reason = format!("{:?} needs a cut within {allowed:?}, but has restored {origin:?}", requested.choice);
            return Err(Violation::new(ViolationKind::WrongMomentRestored, reason));
        };
        let is_past = moment.cut.time_ms < history.reported_point_ms;
        self.sim.tally.add(Happening::PastRestoredByNumber, (is_past && requested.choice.snapshot.is_some()).into());
        self.sim.tally.add(Happening::PastRestoredByTime, (is_past && requested.choice.at_ms.is_some()).into());
        history.return_to(&moment);
        Ok(Some(moment))
    }
}
