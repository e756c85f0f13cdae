// SPDX-License-Identifier: Apache-2.0
//! Completes a switch of tiered storage (docs/protocol/tiered-storage.md, "Switching on and off").
//!
//! The replicas of a tiered partition begin at different offsets. Switching off therefore takes two commits, and before each of them
//! the leader *surveys* the other replicas. The first commit raises the log start to the first record that any in-sync replica has.
//! The second one makes the partition an ordinary one, once every replica has copied the records from that offset on.

use std::ops::Range;

use odradek_metadata::PartitionImage;
use odradek_model::BucketPhase::{Disabled, Tiered};
use odradek_model::TieredPhase::{Active, Backfilling, Starting};
use odradek_model::{BrokerId, BucketPhase, BucketState, LogStart, MonotonicTime, Offset, PartitionEpoch};

use super::{LeaderFacts, LeaderSteps, ReplicaAnswer, TieredLeader};
use crate::PlantedBug;

/// How long the first commit waits for a replica that may begin earlier than all others. That covers the restart of a pod. It is
/// not longer, because retention pauses meanwhile, and consumers of the deleted offsets get neither records nor an error.
const MAX_WAIT_MS: i64 = 300_000;

/// The question from which offset on each other replica has all records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Survey {
    /// An answer counts only from a replica that has applied this generation, since it deletes no further local records then.
    pub generation: u32,
    /// The answers hold only in this partition epoch. Any change of the assignment or the ISR calls for a new survey.
    pub partition_epoch: PartitionEpoch,
    /// Whether a reassignment is still adding the leader's own replica.
    is_leader_being_added: bool,
    /// The phase that the survey is to end.
    phase: BucketPhase,
    /// The leader's local start, but at least the log start.
    start: Offset,
    /// Whether the leader has waited long enough for replicas that are absent or out of sync.
    pub has_waited: bool,
}

impl Survey {
    /// Whether the leader has to ask this other replica. The log start must not rely on a replica that is being added, since a
    /// cancellation removes it at once. A replica that is being removed need not copy anything, so that moving the partition
    /// away from a lost broker or a full volume ends the switch.
    pub fn includes(&self, partition: &PartitionImage, broker: BrokerId) -> bool {
        if self.phase == Backfilling {
            !partition.removing.contains(&broker)
        } else {
            !partition.adding.contains(&broker)
        }
    }

    /// The log start for the next phase, or else a replica for which the switch has to wait.
    fn judge(&self, answers: &[ReplicaAnswer]) -> Result<Offset, BrokerId> {
        let in_sync =
            |answer: &ReplicaAnswer| answer.offsets.clone().filter(|_| answer.is_electable && !answer.is_damaged);
        if self.phase == Backfilling {
            // A replica that is still catching up may be about to skip to the local start that its leader had earlier.
            let is_short = |answer: &&ReplicaAnswer| in_sync(answer).is_none_or(|offsets| offsets.start > self.start);
            return answers.iter().find(is_short).map_or(Ok(self.start), |short| Err(short.broker));
        }
        let reaches_leader = |offsets: &Range<Offset>| offsets.end >= self.start;
        let starts = answers.iter().filter_map(in_sync).filter(reaches_leader).map(|offsets| offsets.start);
        let own = (!self.is_leader_being_added).then_some(self.start);
        let lowest_intact = starts.chain(own).min().unwrap_or(self.start);
        // Damage takes a replica out of the ISR, but only a person may give up the intact records around it.
        let damaged = answers.iter().filter(|answer| answer.is_damaged).filter_map(|answer| answer.offsets.as_ref());
        let adjoining = damaged.filter(|offsets| offsets.end >= lowest_intact);
        let lowest = adjoining.map(|offsets| offsets.start).fold(lowest_intact, Offset::min);
        let may_begin_earlier = |answer: &&ReplicaAnswer| {
            answer.offsets.as_ref().is_none_or(|offsets| reaches_leader(offsets) && offsets.start < lowest)
        };
        answers.iter().find(may_begin_earlier).filter(|_| !self.has_waited).map_or(Ok(lowest), |late| Err(late.broker))
    }
}

/// What a leader knows about the phase that it is about to end.
#[derive(Debug)]
pub(super) struct Switch {
    step: (u32, BucketPhase),
    /// When the phase began, or when the leader's backfill last made progress.
    since: MonotonicTime,
    /// The lowest number of offsets that the leader has lacked during its backfill.
    lacking: i64,
    /// The result of the last survey, with its partition epoch.
    verdict: Option<(PartitionEpoch, Result<Offset, BrokerId>)>,
}

impl Switch {
    /// Starts the wait again if the leader has copied further records.
    fn note_backfill_progress(&mut self, facts: &LeaderFacts<'_>) {
        let damaged: i64 = facts.damage.iter().map(|offsets| offsets.end - offsets.start).sum();
        let lacking = damaged.saturating_add((facts.local_start.0 - facts.state.log_start.0).max(0));
        if lacking < self.lacking {
            (self.lacking, self.since) = (lacking, facts.now);
        }
    }

    fn has_waited(&self, facts: &LeaderFacts<'_>) -> bool {
        facts.now.millis_since(self.since) >= facts.rules.gap_delay_ms.min(MAX_WAIT_MS)
    }
}

impl TieredLeader {
    /// Takes one answer for each replica that the survey includes. Returns whether the switch can go on.
    pub fn conclude_survey(&mut self, survey: &Survey, answers: &[ReplicaAnswer]) -> bool {
        let Some(switch) = self.switch.as_mut().filter(|switch| switch.step == (survey.generation, survey.phase))
        else {
            return false;
        };
        switch.verdict.insert((survey.partition_epoch, survey.judge(answers))).1.is_ok()
    }

    /// The state that completes a switch on, or the next step of a switch off. `None` while the leader has to wait.
    pub(super) fn visit_switch(&mut self, facts: &LeaderFacts<'_>, steps: &mut LeaderSteps) -> Option<BucketState> {
        let state = facts.state;
        let own_start = state.log_start.0.max(facts.local_start.0);
        let (phase, start) = match state.phase {
            Tiered(Starting) => (Tiered(Active), own_start),
            Tiered(Backfilling) if self.planted.has(PlantedBug::DisabledBeforeBackfill) => (Disabled, 0),
            // Only a complete leader may ask, since a replica that is added after the question copies this log.
            Tiered(Backfilling) if facts.intact_start > state.log_start.0 => {
                let switch = self.enter(facts);
                switch.note_backfill_progress(facts);
                steps.is_backfill_late = switch.has_waited(facts);
                // Nothing announces that the checkpoints are written.
                steps.visit_by(Some(facts.now_ms.saturating_add(facts.rules.pause_ms)));
                return None;
            }
            Tiered(Backfilling) => (Disabled, self.survey(own_start, facts, steps)?),
            _ if self.planted.has(PlantedBug::SwitchIgnoresFollowers) => (Tiered(Backfilling), own_start),
            _ if own_start == state.log_start.0 && !facts.is_being_added => (Tiered(Backfilling), own_start),
            _ => (Tiered(Backfilling), self.survey(own_start, facts, steps)?),
        };
        Some(BucketState { phase, version: state.version + 1, ..state.starting_at(LogStart(start)) })
    }

    /// What the leader knows about the current phase.
    fn enter(&mut self, facts: &LeaderFacts<'_>) -> &mut Switch {
        let step = (facts.state.generation, facts.state.phase);
        self.switch.take_if(|switch| switch.step != step);
        self.switch.get_or_insert_with(|| Box::new(Switch { step, since: facts.now, lacking: i64::MAX, verdict: None }))
    }

    /// The result of this phase's survey. Asks for the survey until it has one.
    fn survey(&mut self, start: Offset, facts: &LeaderFacts<'_>, steps: &mut LeaderSteps) -> Option<Offset> {
        let switch = self.enter(facts);
        let (generation, phase) = switch.step;
        let LeaderFacts { partition_epoch, is_being_added: is_leader_being_added, .. } = *facts;
        if let Some((_, Ok(start))) = switch.verdict.filter(|(surveyed_in, _)| *surveyed_in == partition_epoch) {
            return Some(start);
        }
        let has_waited = switch.has_waited(facts);
        steps.survey = Some(Survey { generation, partition_epoch, is_leader_being_added, phase, start, has_waited });
        steps.switch_waits_for =
            switch.verdict.and_then(|(_, verdict)| verdict.err()).filter(|_| has_waited && phase == Backfilling);
        None
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TieredPhase::Stopping;

    use super::*;

    const SURVEY: Survey = Survey {
        generation: 3,
        partition_epoch: 0,
        is_leader_being_added: false,
        phase: Tiered(Stopping),
        start: 50,
        has_waited: false,
    };

    fn judge(phase: BucketPhase, has_waited: bool, answers: &[(bool, Option<Range<Offset>>)]) -> Result<Offset, i32> {
        let answers: Vec<_> = (1..)
            .zip(answers.iter().cloned())
            .map(|(id, (is_electable, offsets))| ReplicaAnswer {
                broker: BrokerId(id),
                is_electable,
                is_damaged: false,
                offsets,
            })
            .collect();
        Survey { phase, has_waited, ..SURVEY }.judge(&answers).map_err(|broker| broker.0)
    }

    #[test]
    fn the_log_start_does_not_rely_on_a_leader_that_a_cancellation_would_remove() {
        let answers =
            [ReplicaAnswer { broker: BrokerId(1), is_electable: true, is_damaged: false, offsets: Some(70..90) }];
        assert_eq!(SURVEY.judge(&answers), Ok(50));
        assert_eq!(Survey { is_leader_being_added: true, ..SURVEY }.judge(&answers), Ok(70));
    }

    #[test]
    fn the_log_start_is_the_lowest_of_the_in_sync_replicas_and_waits_for_the_others_for_a_while() {
        let answers = [(true, Some(70..90)), (true, Some(20..90)), (false, Some(0..10)), (false, Some(20..90))];
        assert_eq!(judge(Tiered(Stopping), false, &answers), Ok(20));
        for late in [(true, None), (false, Some(0..60))] {
            let answers = [(true, Some(70..90)), late];
            assert_eq!(judge(Tiered(Stopping), false, &answers), Err(2));
            assert_eq!(judge(Tiered(Stopping), true, &answers), Ok(50));
        }
    }

    #[test]
    fn the_records_of_a_damaged_replica_count_if_no_offsets_are_missing_after_them() {
        for (offsets, expected) in [(0..90, 0), (10..30, 10), (10..29, 30)] {
            let answers = [
                ReplicaAnswer { broker: BrokerId(1), is_electable: true, is_damaged: false, offsets: Some(30..90) },
                ReplicaAnswer { broker: BrokerId(2), is_electable: false, is_damaged: true, offsets: Some(offsets) },
            ];
            assert_eq!(Survey { has_waited: true, ..SURVEY }.judge(&answers), Ok(expected));
        }
    }

    #[test]
    fn a_backfill_waits_for_every_replica_without_a_timeout() {
        assert_eq!(judge(Tiered(Backfilling), false, &[(true, Some(50..90)), (true, Some(0..90))]), Ok(50));
        for short in [(true, Some(51..90)), (true, None), (false, Some(0..0))] {
            assert_eq!(judge(Tiered(Backfilling), true, &[(true, Some(50..90)), short]), Err(2));
        }
    }
}
