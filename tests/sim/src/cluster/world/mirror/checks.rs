// SPDX-License-Identifier: Apache-2.0
//! Checks a mirror while it runs: the changes of its topics' states, the leaders' logs, and its description.

use std::sync::Arc;

use odradek_metadata::{Image, MirrorCheck, MirrorEnd, MirrorState, TopicImage};
use odradek_model::{BrokerId, TopicIdPartition, mirror_account};
use odradek_partition::Partition;
use odradek_wire::messages::{MirrorDescription, MirrorProblem};

use super::NAME;
use crate::cluster::oracle::mirror::{CopyChecker, LocalLog, is_promised};
use crate::cluster::process::Process;
use crate::cluster::profile::{MirrorProfile, ReusedTopic};
use crate::cluster::source::{Source, WrittenBatch};
use crate::cluster::world::World;
use crate::{Happening, Violation, ViolationKind};

impl World {
    /// Checks the states in a new image, and tells the checkers which leader epochs are read-only.
    pub(in crate::cluster::world) fn check_mirror_changes(&mut self, before: &Image) {
        let (image, known) = (Arc::clone(&self.newest_image), self.mirror.checkers.len());
        for topic in image.topics() {
            let earlier = before.topic_by_id(topic.id).and_then(|earlier| Some(earlier.mirror.as_ref()?.state));
            let state = topic.mirror.as_ref().map(|mirrored| mirrored.state);
            if state != earlier {
                self.sim.trace(|| format!("  mirror: {} ({}) is {state:?}", topic.name, topic.id));
                self.check_state_change(topic, earlier, state);
                self.check_side_effects(topic, earlier, before);
            }
            let Some(mirrored) = &topic.mirror else { continue };
            let original = TopicIdPartition { topic: mirrored.source_topic_id, partition: 0 };
            if mirrored.settings.get("cleanup.policy").is_some_and(|policy| policy == "compact")
                && !self.mirror.source().lock().is_compacted(original)
            {
                self.sim.violate(ViolationKind::ForeignSettingsCopied, format!("{} has become compacted", topic.name));
            }
            for (index, partition) in (0..).zip(&topic.partitions) {
                let source_key = TopicIdPartition { topic: mirrored.source_topic_id, partition: index };
                // The administrator may have added partitions after the end.
                if self.mirror.source().lock().logs.contains_key(&source_key) {
                    let key = TopicIdPartition { topic: topic.id, partition: index };
                    let checker = self.mirror.checkers.entry(key).or_insert_with(|| CopyChecker::new(source_key));
                    checker.note_epoch(partition.leader_epoch, mirrored.state.is_read_only());
                    checker.was_promoting |= mirrored.state == MirrorState::Promoting;
                    checker.was_warned |= mirrored.may_miss_deletions.contains(&index);
                }
            }
        }
        // A new partition may follow the source's log start before the source's next step.
        if self.mirror.checkers.len() > known {
            self.allow_copied_deletions();
        }
        if !self.is_output_covered(&image) {
            self.mirror.output_covered_since = None;
        }
    }

    fn check_state_change(&mut self, topic: &TopicImage, earlier: Option<MirrorState>, state: Option<MirrorState>) {
        let (name, intentions) = (topic.name.as_str(), &self.mirror.intentions);
        let must_fail = name == MirrorProfile::REUSED
            && self.profile.mirror.is_some_and(|mirror| mirror.reused == Some(ReusedTopic::Written));
        let may_have_lost = self.partitions_of(&[name]).into_iter().any(|key| self.is_beyond_budget(key));
        let may_be_failed_over = intentions.may_be_failed_over.contains(name);
        // The deletion of a mirror gives a topic in its first check back to its producers.
        let has_mirror =
            topic.mirror.as_ref().is_some_and(|mirrored| self.newest_image.mirror_by_id(mirrored.mirror_id).is_some());
        let is_given_back =
            !has_mirror && state == Some(MirrorState::Refused) && earlier.is_none_or(MirrorState::is_first_check);
        let (happening, is_allowed, kind) = match state {
            // Only a check finds the markers that a restore has written, and the records of a forgotten promotion.
            Some(MirrorState::Copying | MirrorState::Mirroring)
                if earlier.is_none() && self.mirror.checkers.keys().any(|key| key.topic == topic.id) =>
            {
                return self.sim.violate(
                    ViolationKind::WrongTopicReused,
                    format!("{name} is restored as {state:?}, without a check"),
                );
            }
            Some(MirrorState::Copying) if earlier == Some(MirrorState::Checking(MirrorCheck::Restored)) => {
                return self.sim.tally.note(Happening::RestoredTopicContinued);
            }
            Some(MirrorState::Ended(MirrorEnd::Promoted)) => {
                (Happening::TopicPromoted, intentions.may_be_promoted.contains(name), ViolationKind::MirrorWritable)
            }
            Some(MirrorState::Ended(MirrorEnd::FailedOver)) => {
                (Happening::TopicFailedOver, may_be_failed_over, ViolationKind::MirrorWritable)
            }
            Some(MirrorState::Refused) | None => (
                Happening::ReuseRefused,
                must_fail || may_be_failed_over || is_given_back,
                ViolationKind::MirrorWritable,
            ),
            Some(MirrorState::Copying) if matches!(earlier, Some(MirrorState::Checking(_))) => {
                (Happening::CheckPassed, !must_fail || may_have_lost, ViolationKind::WrongTopicReused)
            }
            Some(MirrorState::Mirroring) => {
                (Happening::TopicCaughtUp, !must_fail || may_have_lost, ViolationKind::WrongTopicReused)
            }
            Some(_) => return,
        };
        self.sim.tally.note(happening);
        if !is_allowed {
            self.sim.violate(kind, format!("{name} was {earlier:?}, and has become {state:?}"));
        }
    }

    /// Checks what else has to change in the metadata when a topic enters its present state.
    fn check_side_effects(&mut self, topic: &TopicImage, earlier: Option<MirrorState>, before: &Image) {
        // The mirror always creates this topic itself. It stands for the compacted topic of a schema registry.
        let Some(mirrored) = topic.mirror.as_ref().filter(|_| topic.name.as_str() == MirrorProfile::TABLE) else {
            return;
        };
        if topic.account != mirror_account(NAME) {
            self.sim.violate(ViolationKind::MirrorNotCharged, format!("{} belongs to {:?}", topic.name, topic.account));
        }
        if mirrored.state == MirrorState::Ended(MirrorEnd::FailedOver)
            && earlier.is_some_and(MirrorState::is_read_only)
            && self.newest_image.producer_id_jumps() == before.producer_id_jumps()
        {
            let reason = format!("the producer ids have not jumped with the failover of {}", topic.name);
            self.sim.violate(ViolationKind::ProducerIdReused, reason);
        }
    }

    /// The leader of the newest epoch, if it serves clients.
    pub(super) fn serving_leader(&self, key: TopicIdPartition) -> Option<(usize, &Process)> {
        let (id, partition) = (self.leader_id(key)?, self.newest_image.partition(key)?);
        let process = self.machines[id].process.as_ref()?;
        let leads = process.inspect(key, |replica| replica.leadership().map(|led| led.leader_epoch))?;
        let is_current = leads == Some(partition.leader_epoch) && self.is_as_registered(BrokerId(id as i32));
        (process.is_serving() && is_current).then_some((id, process))
    }

    /// What consumers get from a replica. `None` while its log is damaged.
    pub(super) fn local_log(&self, id: usize, key: TopicIdPartition) -> Option<LocalLog> {
        let process = self.machines[id].process.as_ref().filter(|_| !self.has_corrupt_batch(id, key))?;
        Some(LocalLog {
            start: process.log_start(key)?.max(self.complete_from(key)),
            last_stable_offset: process.inspect(key, Partition::last_stable_offset)?,
            high_watermark: process.ends(key)?.1,
            end: process.ends(key)?.0,
            batches: self.read_whole_log(id, key)?,
            visible: self.read_committed(id, key)?,
            may_have_lost: self.may_lack_records(key),
            is_tiered: self.tiered_end(key) > 0,
        })
    }

    /// Whether a leader may have lacked committed records.
    pub(super) fn may_lack_records(&self, key: TopicIdPartition) -> bool {
        self.oracle.records.may_have_lost(key) || self.may_stay_leaderless.contains(&key)
    }

    /// Checks the log of each leader that has changed.
    pub(super) fn check_copies(&mut self) {
        for key in self.mirror.checkers.keys().copied().collect::<Vec<_>>() {
            let Some((id, leader)) = self.serving_leader(key) else { continue };
            let state = (|| Some((leader.leader_epoch(key)?, leader.log_start(key)?, leader.ends(key)?.1)))();
            if let Some(state) = state.filter(|state| self.mirror.checked.get(&key) != Some(state)) {
                self.mirror.checked.insert(key, state);
                self.sim
                    .trace(|| format!("mirror: {id} leads {key:?} with the epoch, start and high watermark {state:?}"));
                self.sim.add_to_hash(state.2 as u64);
                self.check_copy(id, key);
            }
        }
    }

    pub(super) fn check_copy(&mut self, id: usize, key: TopicIdPartition) {
        let source = self.mirror.source();
        let Some((log, checker)) = self.local_log(id, key).zip(self.mirror.checkers.get_mut(&key)) else { return };
        let outcome = checker.check(&log, &source.lock(), self.sim.now);
        self.expect_in_backup(key, log.visible.last().copied());
        self.sim.tally.note(Happening::CopyChecked);
        self.sim.check(outcome.map_err(|Violation { kind, reason }| {
            self.with_partition(key, Violation::new(kind, format!("on broker {id}, {reason}")))
        }));
    }

    /// The description by the planner beside the active controller.
    pub(super) fn describe_mirror(&self) -> Option<MirrorDescription> {
        let planned = self.machines[self.controller()?].process.as_ref()?.broker().mirrors.as_ref()?.planned();
        planned.into_iter().find(|description| description.name == NAME && description.has_progress)
    }

    /// Checks that each reported failure has a cause, and that this cluster has what the sync point promises.
    pub(super) fn check_descriptions(&mut self) {
        let (Some(description), source) = (self.describe_mirror(), self.mirror.source()) else { return };
        let source = source.lock();
        let has_sync_point = description.sync_point_age_ms >= 0 && !self.mirror.has_clock_jumped;
        // The clock of a paused broker shows the time of its last step.
        let controller = self.controller().and_then(|id| self.machines[id].process.as_ref());
        let now = controller.map_or(0, |process| process.broker().platform.clock.monotonic().0);
        let sync_point = (now - description.sync_point_age_ms).max(0) as u64;
        for topic in &description.topics {
            let mut failures = topic.problems.iter().filter(|problem| problem.is_failure());
            if let Some(problem) = failures.find(|problem| !self.has_cause(&topic.name, problem, &source)) {
                self.sim.violate(ViolationKind::FailureWithoutCause, format!("{} reports {problem:?}", topic.name));
            }
            if !has_sync_point || !topic.is_in_sync_point {
                continue;
            }
            self.sim.tally.note(Happening::SyncPointChecked);
            let keys = source.keys_of(&topic.name);
            if let Some(batch) = keys.into_iter().find_map(|key| self.find_missing(key, sync_point, &source)) {
                let reason = format!("the sync point is {sync_point}, but {} lacks {batch:?}", topic.name);
                self.sim.violate(ViolationKind::SyncPointTooLate, reason);
            }
        }
    }

    fn has_cause(&self, topic: &str, problem: &MirrorProblem, source: &Source) -> bool {
        let mut disturbances = source.disturbances.iter().filter(|(key, _)| source.logs[key].topic == topic);
        let key = self
            .newest_image
            .topic(topic)
            .map(|topic| TopicIdPartition { topic: topic.id, partition: problem.partition });
        let has_local_record =
            key.and_then(|key| self.mirror.checkers.get(&key)).is_some_and(|checker| checker.has_local_record);
        match &*problem.reason {
            // A leader from before the check has appended it, and was elected again.
            MirrorProblem::DIVERGED if has_local_record => true,
            MirrorProblem::INVALID_RECORDS => disturbances.any(|(_, disturbances)| disturbances.was_invalid),
            MirrorProblem::MISSING_MARKER => disturbances.any(|(_, was)| was.cleaned_end > 0),
            // The check after a restore also fails if the source has deleted the last batch, or has compacted it away.
            MirrorProblem::DIVERGED if self.backup.has_had_disaster => {
                disturbances.any(|(_, was)| was.has_lost_records || was.highest_start() > 0 || was.cleaned_end > 0)
            }
            _ if topic == MirrorProfile::REUSED => {
                self.profile.mirror.is_some_and(|mirror| mirror.reused == Some(ReusedTopic::Written))
            }
            _ => disturbances.any(|(_, disturbances)| disturbances.has_lost_records),
        }
    }

    /// The first batch of a partition that the source has acknowledged before that moment, and that a failover would certainly lose.
    /// A leader's log contains all committed records.
    pub(super) fn find_missing<'a>(
        &self,
        source_key: TopicIdPartition,
        moment: u64,
        source: &'a Source,
    ) -> Option<&'a WrittenBatch> {
        let topic = self.newest_image.topic(source.logs[&source_key].topic)?;
        topic.mirror.as_ref().filter(|mirrored| mirrored.source_topic_id == source_key.topic)?;
        let key = TopicIdPartition { topic: topic.id, partition: source_key.partition };
        let end = if self.newest_image.partition(key).is_some() {
            let (_, leader) = self.serving_leader(key).filter(|_| !self.may_lack_records(key))?;
            leader.ends(key)?.0.max(self.tiered_end(key))
        } else {
            0
        };
        source.history.batches().iter().find(|batch| {
            end < batch.needed_end
                && batch.key == source_key
                && batch.acknowledged_at.is_some_and(|at| at < moment)
                && is_promised(batch, source)
        })
    }
}
