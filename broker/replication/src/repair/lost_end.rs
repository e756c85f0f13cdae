// SPDX-License-Identifier: Apache-2.0
//! The last part of a repair, in which an intact log lacks its end (docs/protocol/log.md, "Ends that were cut off").
//!
//! If the partition has a leader, ordinary replication brings the end back. Otherwise the replica recovers it from the cut files
//! and from the other replicas, so that the next election gives up as few records as possible.

use odradek_model::{BrokerId, EndRecovery, MonotonicTime};

use super::{
    LogCondition, MIN_BACKOFF_MS, Phase, RepairFacts, RepairObstacle, RepairState, RepairStep, ReplicaRepair,
    circumstances,
};

/// The time in which the controller learns where the logs end, and elects a leader if it can. It covers two heartbeats.
pub(super) const END_REPORT_MS: i64 = 5_000;

impl ReplicaRepair {
    /// The next step for a log without damage.
    pub(super) fn catch_up(&mut self, facts: &RepairFacts<'_>, now: MonotonicTime) -> RepairStep {
        let is_sole = facts.partition.replicas.len() == 1;
        // Alone in the ISR, the replica may have won an unclean election with a part of the log.
        let has_rejoined = facts.is_in_sync() && (facts.partition.isr.len() > 1 || is_sole);
        if has_rejoined || !self.is_copying {
            return RepairStep::Done;
        }
        if facts.is_lost() && facts.partition.has_lost_candidate() {
            let current = circumstances(facts);
            self.awaits_election = self.awaits_election.filter(|(_, seen)| *seen == current).or(Some((now, current)));
            if self.is_backing_off(facts, now) {
                return RepairStep::Wait;
            }
            // Beside an intact log, only cut files add anything. The controller compares the end of any other log with the
            // intact ones, so such a log must not grow.
            if facts.has_cut_files || facts.partition.has_lost_all_ends() {
                self.phase = Phase::Extending;
                return RepairStep::Extend;
            }
            self.end_extension(facts.absent_replica(), facts, now);
            return RepairStep::Wait;
        }
        let obstacle = facts.absent_replica().map_or(RepairObstacle::NoLeader, RepairObstacle::EndUnreachable);
        (self.phase, self.obstacle) = (Phase::CatchingUp, Some(obstacle));
        self.state = match facts.partition.leader {
            Some(_) => RepairState::Copying,
            None if is_sole => RepairState::NoIntactCopy,
            None => RepairState::Waiting,
        };
        RepairStep::Wait
    }

    /// The progress that a log with cut files reports to the controller.
    pub fn end_recovery(&self, facts: &RepairFacts<'_>) -> EndRecovery {
        // A mere retry is not reported as running, because the controller passes over a log that is still running at its timeout.
        let tried_in = match &self.phase {
            Phase::BackingOff { seen, .. } => Some(*seen),
            Phase::Extending => self.exhausted_in,
            _ => None,
        };
        if facts.condition != LogCondition::Intact || tried_in != Some(circumstances(facts)) {
            return EndRecovery::Running;
        }
        // A broker that is down counts only if the controller waits for it too.
        let is_fenced = |id: BrokerId| id != facts.local && facts.image.broker(id).is_some_and(|broker| broker.fenced);
        let lacks_candidate = facts.partition.last_known_isr.iter().any(|replica| is_fenced(replica.broker));
        let has_failed = match self.obstacle() {
            Some(RepairObstacle::EndUnreachable(id)) => facts.live_replicas().contains(&id),
            obstacle => obstacle.is_some_and(|obstacle| obstacle != RepairObstacle::NeedsElection),
        };
        if lacks_candidate || has_failed { EndRecovery::Waiting } else { EndRecovery::Finished }
    }

    /// Ends an attempt in which no replica has continued the log. The administrator is asked for an election only if no replica
    /// is `silent`, and once the controller has had the time to elect a leader by itself.
    pub(super) fn end_extension(&mut self, silent: Option<BrokerId>, facts: &RepairFacts<'_>, now: MonotonicTime) {
        self.exhausted_in = Some(circumstances(facts));
        if let Some(silent) = silent {
            self.wait_for(RepairObstacle::EndUnreachable(silent), facts, now);
        } else if self.awaits_election.is_some_and(|(since, _)| now.millis_since(since) < END_REPORT_MS) {
            self.backoff_ms = MIN_BACKOFF_MS;
            self.back_off(RepairState::Repairing, facts, now);
        } else {
            self.wait_for(RepairObstacle::NeedsElection, facts, now);
        }
    }
}
