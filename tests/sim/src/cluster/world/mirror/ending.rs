// SPDX-License-Identifier: Apache-2.0
//! Ends a run with a mirror, once the cluster has recovered.
//!
//! The mirror has to catch up, unless its ending has begun. Each topic is then promoted or failed over, and has to accept
//! records. A topic that the mirror has stopped for a good reason cannot be promoted, so the administrator fails it over.

use std::sync::Arc;

use odradek_metadata::{MirrorEnd, MirrorState};
use odradek_model::{Offset, TopicIdPartition};
use odradek_wire::messages::{MirrorProblem, MirroredTopicDescription};

use crate::cluster::oracle::mirror::CopyChecker;
use crate::cluster::profile::{MirrorEnding, MirrorProfile};
use crate::cluster::world::World;
use crate::{Happening, Violation, ViolationKind};

impl World {
    /// Stops the producers on both sides, so that the replicas can reach their leaders' ends.
    pub(in crate::cluster) fn stop_mirror_writes(&mut self) {
        if let Some(source) = &self.mirror.source {
            source.lock().accepts_writes = false;
            (self.mirror.writes, self.mirror.writes_reused) = (false, false);
        }
    }

    pub(in crate::cluster) fn end_mirror(&mut self, mirror: MirrorProfile) {
        self.mirror.writes = true;
        if self.mirror.intentions.ends_at.is_none() {
            self.await_mirror(|world| world.check_caught_up().map_err(|reason| world.stuck(&reason)));
            self.mirror.intentions.ends_at = Some(self.sim.now);
        }
        self.await_mirror(|world| world.check_ended(mirror.ending).map_err(|reason| world.stuck(&reason)));
        // This comes first, so that it does not depend on a producer's batch.
        self.await_mirror(|world| world.check_transactions_ended());
        self.mirror.acknowledged.clear();
        self.await_mirror(|world| {
            let targets = world.producer_targets();
            let is_served = |key: &&TopicIdPartition| world.leader_id(**key).is_some() && targets.contains(&key.topic);
            match world
                .mirror
                .checkers
                .keys()
                .filter(is_served)
                .find(|key| !world.mirror.acknowledged.contains_key(key))
            {
                Some(key) => Err(world.with_partition(*key, world.stuck("it accepts no records"))),
                None => Ok(()),
            }
        });
        self.await_mirror(|world| world.check_promoted());
        self.stop_mirror_writes();
    }

    fn stuck(&self, reason: &str) -> Violation {
        Violation::new(ViolationKind::MirrorStuck, format!("{reason}\n{:#?}", self.describe_mirror()))
    }

    /// Whether a partition has no leader, which the recovery has excused. It holds back the sync point and all promotions.
    fn lacks_leader(&self) -> bool {
        self.newest_image.topics().flat_map(|topic| &topic.partitions).any(|partition| partition.leader.is_none())
    }

    /// The topics that report a final failure. `check_descriptions` makes sure that it has a cause.
    fn stopped_topics(&self) -> Vec<String> {
        let is_final =
            |problem: &MirrorProblem| problem.is_failure() && problem.reason != MirrorProblem::INVALID_RECORDS;
        let is_stopped = |topic: &&MirroredTopicDescription| {
            // The failure of a check for `reuse` only leaves the topic writable.
            topic.name != MirrorProfile::REUSED && topic.problems.iter().any(is_final)
        };
        let topics = self.describe_mirror().map_or_default(|description| description.topics);
        let stopped = topics.iter().filter(is_stopped).map(|topic| topic.name.to_string());
        stopped.chain(self.waiting_topics()).collect()
    }

    /// The topics that wait for the marker of a transaction that the source has lost, and whose records are deleted on both sides.
    /// They hold back the sync point.
    fn waiting_topics(&self) -> Vec<String> {
        let source = self.mirror.source();
        let source = source.lock();
        let waits = |key: TopicIdPartition, checker: &CopyChecker| {
            let (leader, _) =
                self.serving_leader(key).filter(|_| source.disturbances[&checker.source_key].has_lost_records)?;
            let log = self.local_log(leader, key).filter(|log| log.end == source.logs[&checker.source_key].end)?;
            Some(self.newest_image.topic_by_id(key.topic)?.is_mirrored() && checker.awaits_lost_marker(&log, &source))
        };
        let waiting = self
            .mirror
            .checkers
            .iter()
            .filter(|(key, checker)| source.is_at_rest() && waits(**key, checker) == Some(true));
        waiting.map(|(key, _)| self.topic_name(*key).to_owned()).collect()
    }

    fn state_of(&self, topic: &str) -> Option<MirrorState> {
        Some(self.newest_image.topic(topic)?.mirror.as_ref()?.state)
    }

    /// False for a topic that a deleted mirror has given back, and that the present one has yet to check.
    fn is_settled(&self, topic: &str) -> bool {
        let mirrored = self.newest_image.topic(topic).and_then(|topic| topic.mirror.as_ref());
        mirrored.is_some_and(|mirrored| {
            mirrored.state != MirrorState::Refused || self.newest_image.mirror_by_id(mirrored.mirror_id).is_some()
        })
    }

    fn source_topics(&self) -> Vec<&'static str> {
        self.mirror.source().lock().topics.keys().copied().collect()
    }

    fn check_caught_up(&mut self) -> Result<(), String> {
        if self.lacks_leader() {
            self.sim.tally.note(Happening::CatchingUpExcused);
            return Ok(());
        }
        if !self.mirror.source().lock().is_at_rest() {
            return Err("the source is not at rest".to_owned());
        }
        let stopped = self.stopped_topics();
        for topic in self.source_topics().into_iter().filter(|topic| !stopped.iter().any(|name| name == topic)) {
            match self.state_of(topic) {
                Some(MirrorState::Refused) if self.is_settled(topic) => {}
                Some(MirrorState::Mirroring) => {
                    self.check_topic_complete(topic, false)?;
                    self.check_settings(topic)?;
                }
                state => return Err(format!("{topic} is {state:?}")),
            }
        }
        if !stopped.iter().any(|topic| topic == MirrorProfile::INPUT) && self.waiting_topics().is_empty() {
            self.check_final_offsets()?;
        }
        self.sim.tally.note(Happening::MirrorCaughtUp);
        Ok(())
    }

    /// The copied settings apply after the end, when older ones could delete records that the source would have kept.
    fn check_settings(&self, topic: &str) -> Result<(), String> {
        let mirrored = self.newest_image.topic(topic).and_then(|topic| topic.mirror.as_ref()).ok_or("not mirrored")?;
        let source = self.mirror.source();
        let source = source.lock();
        let original = source.settings(source.keys_of(topic).into_iter().any(|key| source.is_compacted(key)));
        match original.into_iter().find(|(name, value)| mirrored.settings.get(*name) != Some(value)) {
            Some((name, value)) => Err(format!("{topic} lacks the source's setting {name}={value}")),
            None => Ok(()),
        }
    }

    /// After the end of a mirror, nothing brings back the records that this cluster has lost.
    fn check_topic_complete(&self, topic: &str, has_ended: bool) -> Result<(), String> {
        let (source, id) = (self.mirror.source(), self.newest_image.topic(topic).ok_or("the topic is missing")?.id);
        let source = source.lock();
        for source_key in source.keys_of(topic) {
            let key = TopicIdPartition { topic: id, partition: source_key.partition };
            if has_ended && self.may_lack_records(key) {
                continue;
            }
            let checker = self.mirror.checkers.get(&key).filter(|checker| checker.source_key == source_key);
            let log = self.serving_leader(key).and_then(|(leader, _)| self.local_log(leader, key));
            let outcome = match checker.zip(log) {
                Some((checker, log)) => checker.check_complete(&log, &source),
                None => Err("it has no readable copy".to_owned()),
            };
            outcome.map_err(|reason| format!("{topic}-{}: {reason}", key.partition))?;
        }
        Ok(())
    }

    fn check_ended(&mut self, ending: MirrorEnding) -> Result<(), String> {
        let topics = self.source_topics();
        let abandoned =
            if self.lacks_leader() { topics.iter().map(ToString::to_string).collect() } else { self.stopped_topics() };
        self.mirror.intentions.abandoned.extend(abandoned);
        for topic in topics {
            match self.state_of(topic) {
                Some(state) if !state.is_read_only() && self.is_settled(topic) => {}
                None | Some(MirrorState::Refused) if ending == MirrorEnding::Failover || self.lacks_leader() => {}
                state => return Err(format!("{topic} is {state:?}")),
            }
        }
        Ok(())
    }

    fn check_transactions_ended(&self) -> Result<(), Violation> {
        for &key in self.mirror.checkers.keys() {
            let log = self.serving_leader(key).and_then(|(leader, _)| self.local_log(leader, key));
            if let Some(log) = log.filter(|log| log.last_stable_offset < log.high_watermark) {
                let reason = format!("a transaction of the source stays open at offset {}", log.last_stable_offset);
                return Err(self.with_partition(key, Violation::new(ViolationKind::HangingTransaction, reason)));
            }
        }
        Ok(())
    }

    /// Checks that a promotion has lost no record, and that the application neither skips nor repeats work.
    fn check_promoted(&self) -> Result<(), Violation> {
        let is_promoted = |topic: &str| self.state_of(topic) == Some(MirrorState::Ended(MirrorEnd::Promoted));
        let source = self.mirror.source();
        if self.source_topics().into_iter().any(is_promoted) && !source.lock().is_at_rest() {
            return Err(self.stuck("the source is not at rest"));
        }
        for topic in self.source_topics().into_iter().filter(|topic| is_promoted(topic)) {
            let outcome = self.check_topic_complete(topic, true);
            outcome.map_err(|reason| Violation::new(ViolationKind::PromotionLostRecords, reason))?;
        }
        if is_promoted(MirrorProfile::INPUT) {
            self.check_final_offsets().map_err(|reason| Violation::new(ViolationKind::PromotionLostOffsets, reason))?;
        }
        Ok(())
    }

    /// Checks each replica, once all of them have reached their leaders' ends.
    pub(in crate::cluster) fn check_mirrored_replicas(&mut self) {
        let image = Arc::clone(&self.newest_image);
        for key in self.mirror.checkers.keys().copied().collect::<Vec<_>>() {
            let Some(partition) = image.partition(key).filter(|partition| partition.leader.is_some()) else { continue };
            for broker in &partition.replicas {
                self.check_copy(broker.0 as usize, key);
            }
            let checker = &self.mirror.checkers[&key];
            let end =
                self.serving_leader(key).and_then(|(_, leader)| leader.ends(key)).map_or(Offset::MAX, |(end, _)| end);
            if let Some(lost) = checker.acknowledged.range(end..).next().filter(|_| !self.may_lack_records(key)) {
                let violation =
                    Violation::new(ViolationKind::CommittedRecordLost, format!("the log ends before {lost:x?}"));
                self.sim.check(Err(self.with_partition(key, violation)));
            }
            self.sim.tally.note(if checker.is_mixed() {
                Happening::MixedHistoriesExcused
            } else {
                Happening::SingleHistoryCopied
            });
            let log_start = self.serving_leader(key).and_then(|(_, leader)| leader.log_start(key));
            self.sim.tally.add(Happening::LogStartFollowed, (log_start > Some(0)).into());
        }
        self.sim.tally.add(Happening::TopicStopped, self.mirror.intentions.abandoned.len() as u64);
    }
}
