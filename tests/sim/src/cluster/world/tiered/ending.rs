// SPDX-License-Identifier: Apache-2.0
//! Ends a run with tiered topics, once the cluster has recovered.
//!
//! All stable records must reach the bucket, and leave the volumes as far as the local retention says. New consumers then read
//! each partition from its start, while the bucket manager removes everything but the chains. `fetches` checks what they get.

use std::collections::BTreeSet;

use odradek_model::{BucketPhase, BucketState, TieredPhase, TopicIdPartition};
use odradek_partition::Isolation;
use odradek_replication_tasks::TieredFacts;

use super::{WATCH_INTERVAL_MS, describe_replica};
use crate::cluster::oracle::CommittedLog;
use crate::cluster::oracle::tiered::describe_state;
use crate::cluster::profile::{LocalRetention, TieredProfile, WALL_MS};
use crate::cluster::workload::{Client, Consumer};
use crate::cluster::world::World;
use crate::{Happening, Tally, Violation, ViolationKind};

/// The time for each step. The longest wait is 5 s, for a lost proposal.
pub(super) const STEP_TIMEOUT_MS: u64 = 20_000;

impl World {
    pub(in crate::cluster) fn finish_tiering(&mut self) {
        let Some(tiered) = self.profile.tiered else { return };
        self.sim.trace(|| "tiered: the cluster has recovered, and its clients stop".to_owned());
        let first_reader = self.clients.len();
        self.tiered.first_final_reader = Some(first_reader);
        self.advance_clocks_to_last_deletion();
        self.run_until_passed(|world, _| world.check_uploads(&tiered));
        let committed = self.profile.transactions.then_some(Isolation::ReadCommitted);
        for isolation in [Isolation::ReadUncommitted].into_iter().chain(committed) {
            self.add_client(|id, seed| {
                let mut reader = Consumer::replaying(id, None, isolation, seed);
                reader.is_active = false;
                Client::Consumer(Box::new(reader))
            });
        }
        // A late request may still add records or move a replica, so all conditions have to hold at the same moment.
        self.run_until_passed(|world, tally| {
            world.check_readers(first_reader)?;
            world.check_uploads(&tiered)?;
            world.check_stalls_ended()?;
            if world.tiered.bucket.has_pending_changes() {
                return Err(Violation::new(ViolationKind::Livelock, "the bucket changes all the time".to_owned()));
            }
            let may_differ = |key: TopicIdPartition| {
                world.is_beyond_budget(key) || world.oracle.records.is_compacted(key) || world.leader_id(key).is_none()
            };
            world.oracle.tiered.check_bucket(
                &world.tiered.bucket,
                (&*world.newest_image, &tiered),
                may_differ,
                tally,
            )?;
            world.check_producers(tally)
        });
        for (key, state) in self.tiered_states() {
            if self.sim.violation.is_none() {
                self.check_formerly_compacted(key, &state);
            }
        }
        if tiered.has_slow_consumer {
            self.run_slow_consumer();
        }
    }

    /// A topic that was deleted while the controller's clock was ahead is kept until the clock shows that time again
    /// (backup.md, "Deleted topics"). The run skips this wait, so that it can still demand the removal of the objects.
    fn advance_clocks_to_last_deletion(&mut self) {
        let kept = self.newest_image.deleted_tiered_topics().filter(|(_, topic)| topic.kept.is_some());
        let ahead_ms = kept.map(|(_, topic)| topic.deleted_ms - WALL_MS - self.sim.now as i64).max().unwrap_or(0);
        if ahead_ms > 0 {
            for id in 0..self.machines.len() {
                self.step_clock(id, ahead_ms);
            }
        }
    }

    pub(super) fn run_until_passed(&mut self, check: impl Fn(&Self, &mut Tally) -> Result<(), Violation>) {
        let deadline = self.sim.now + STEP_TIMEOUT_MS;
        while self.sim.violation.is_none() {
            let mut tally = Tally::default();
            let outcome = check(self, &mut tally);
            if outcome.is_ok() || self.sim.now > deadline {
                self.sim.tally += &tally;
                return self.sim.check(outcome);
            }
            self.run_until(self.sim.now + WATCH_INTERVAL_MS);
        }
    }

    /// The replicas of the tiered partitions that have a leader. The run has already checked whether the others may have none.
    fn tiered_replicas(&self) -> Vec<(usize, TopicIdPartition, BucketState)> {
        let mut replicas = Vec::new();
        for (key, state) in self.tiered_states() {
            if let Some(partition) = self.newest_image.partition(key).filter(|partition| partition.leader.is_some()) {
                replicas.extend(partition.replicas.iter().map(|broker| (broker.0 as usize, key, state)));
            }
        }
        replicas
    }

    fn check_uploads(&self, tiered: &TieredProfile) -> Result<(), Violation> {
        if self.has_leader_above_tiered_end() {
            let reason = "a leader lacks records, but neither hands over nor commits a gap".to_owned();
            return Err(Violation::new(ViolationKind::UploadsStuck, reason));
        }
        if self.awaits_last_switch() {
            let reason = format!("the controller does not accept {:?}", tiered.topic_settings(true));
            return Err(Violation::new(ViolationKind::UploadsStuck, reason));
        }
        for (id, key, state) in self.tiered_replicas() {
            let facts = self.tiered_facts(id, key);
            let problem = match &facts {
                Some(facts) => {
                    let is_leader = self.leader_id(key) == Some(id);
                    find_unfinished_work(facts, &state, is_leader, self.has_lost_objects(key), tiered).or_else(|| {
                        let problem =
                            (ViolationKind::TieredTransactionOpen, "has no marker for a transaction in the bucket");
                        self.lacks_uploaded_marker(key, facts).then_some(problem)
                    })
                }
                None => Some((ViolationKind::ReplicaNotInSync, "has no open replica with a tiered state")),
            };
            if let Some((kind, problem)) = problem {
                let replica = facts.as_ref().map_or_default(describe_replica);
                let reason = format!("{problem}: {replica}; committed: {}", describe_state(&state));
                return Err(self.with_replica(id, key, Violation::new(kind, reason)));
            }
        }
        Ok(())
    }

    fn check_readers(&self, first_reader: usize) -> Result<(), Violation> {
        for (key, _) in self.tiered_states() {
            let Some(facts) = self.leader_id(key).and_then(|id| self.tiered_facts(id, key)) else { continue };
            for client in &self.clients[first_reader..] {
                let Client::Consumer(reader) = client else { continue };
                let (position, isolation) = (reader.position(key), reader.isolation());
                let end =
                    if isolation == Isolation::ReadCommitted { facts.last_stable_offset } else { facts.high_watermark };
                if reader.reads(self.topic_name(key)) && position.max(self.complete_from(key)) < end {
                    let reason =
                        format!("a new consumer with {isolation:?} waits at {position}: {}", describe_replica(&facts));
                    return Err(self.with_partition(key, Violation::new(ViolationKind::ClientStuck, reason)));
                }
            }
        }
        Ok(())
    }

    /// Checks that each replica knows the producers of the batches in the bucket. As the leader, a replica without them would
    /// append a retried batch again, but few histories have a retry at that moment.
    fn check_producers(&self, tally: &mut Tally) -> Result<(), Violation> {
        // A mirrored partition forgets the source's producers.
        for (id, key, _) in self.tiered_replicas().into_iter().filter(|(_, key, _)| !self.is_of_mirror(*key)) {
            // A replica may have started at a higher log start than the committed one, or have copied a compacted log.
            let from = self.gapless_from(key);
            let headers = self.oracle.tiered.partitions[&key].batches().map(|batch| batch.header);
            let expected: BTreeSet<_> = headers
                .filter(|header| header.producer_id >= 0 && header.base_offset >= from && !header.is_control())
                .map(|header| header.producer_id)
                .collect();
            let known =
                self.machines[id].process.as_ref().and_then(|process| process.producer_ids(key)).unwrap_or_default();
            if let Some(producer) = expected.difference(&known).next() {
                let reason = format!("has no state of producer {producer:x}, whose batches are in the bucket");
                return Err(self.with_replica(id, key, Violation::new(ViolationKind::ProducerStateLost, reason)));
            }
            tally.add(Happening::TieredProducerChecked, expected.len() as u64);
        }
        Ok(())
    }

    /// Checks that the bucket, and what the last consumer has read, contain the newest value of each key and no deleted key.
    fn check_formerly_compacted(&mut self, key: TopicIdPartition, state: &BucketState) {
        let Some(leader) = self.leader_id(key).filter(|_| self.oracle.records.is_compacted(key)) else { return };
        if self.oracle.records.may_have_lost(key) || self.oracle.tiered.partitions[&key].may_lack_tombstones {
            return self.sim.tally.note(Happening::CompactedChainExcused);
        }
        let has_removals = self.tiered_facts(leader, key).is_some_and(|facts| facts.removal_offset > 0);
        self.sim.tally.add(Happening::CompactedChainChecked, has_removals.into());
        let uploaded = CommittedLog::new(leader, &[self.uploaded_batches(key)], state.log_start.0, state.tiered_end());
        let outcome = self.oracle.removals.check_log(key, &uploaded);
        self.sim.check(
            outcome.map_err(|Violation { kind, reason }| Violation::new(kind, format!("in the bucket, {reason}"))),
        );
        let consumed = self.tiered.final_records.remove(&key).unwrap_or_default();
        self.sim.check(self.oracle.removals.check_consumed(key, leader, &consumed));
    }
}

fn find_unfinished_work(
    facts: &TieredFacts,
    newest: &BucketState,
    is_leader: bool,
    has_lost_objects: bool,
    tiered: &TieredProfile,
) -> Option<(ViolationKind, &'static str)> {
    let (is_active, tiered_end) = (newest.phase == TieredPhase::Active, newest.tiered_end());
    let exceeds_local_retention = || {
        // Clock steps may have moved the times of appends far into the future, so only the size is checked.
        let LocalRetention::Bytes(limit) = tiered.local_retention else { return false };
        let mut segments = facts.reader.segment_spans().into_iter().filter(|segment| segment.end > facts.local_start.0);
        segments.next().is_some_and(|oldest| oldest.end <= tiered_end)
            && segments.map(|segment| segment.bytes).sum::<u64>() >= limit
    };
    let has_stale_oldest = newest.objects.is_some_and(|objects| objects.oldest.name.end <= newest.log_start.0);
    Some(if *facts.state != *newest || facts.needs_head || facts.high_watermark < facts.log_end.max(tiered_end) {
        (ViolationKind::ReplicaNotInSync, "lags, or waits for the head")
    } else if is_leader && !is_active && newest.phase != BucketPhase::Disabled {
        (ViolationKind::UploadsStuck, "does not complete the switch")
    } else if is_leader && is_active && tiered_end < facts.last_stable_offset {
        (ViolationKind::UploadsStuck, "does not upload or commit its stable records")
    } else if is_leader && has_stale_oldest && !has_lost_objects {
        // The entry of the oldest object may have been only in lost lists.
        (ViolationKind::UploadsStuck, "does not commit which object is the oldest")
    } else if facts.local_start.0 < newest.log_start.0 {
        (ViolationKind::LocalSegmentsKept, "keeps deleted records")
    } else if is_active && facts.removal_offset <= tiered_end && exceeds_local_retention() {
        (ViolationKind::LocalSegmentsKept, "keeps more uploaded records than the local retention allows")
    } else {
        return None;
    })
}
