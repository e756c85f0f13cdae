// SPDX-License-Identifier: Apache-2.0
//! Shows the requests to the store and the committed tiered states to the checkers, and watches the tiered replicas.
//! docs/design/testing-simulation.md lists the properties under "Simulation of tiered storage".
//!
//! `fetches` checks the responses to consumers, `logs` joins the bucket and a local log for the checkers of ordinary partitions,
//! `switches` checks what a switch deletes, and `ending` checks the state that the cluster reaches after the faults. `adoption` then restores all volumes in some runs.

mod adoption;
mod ending;
mod fallback_reads;
mod fetches;
mod lasting_fault;
mod logs;
mod lost_objects;
mod slow_consumer;
mod switches;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use odradek_metadata::Image;
use odradek_model::{BucketPhase, BucketState, Offset, TieredPhase, TopicIdPartition};
use odradek_objects::MemoryStore;
use odradek_replication_tasks::TieredFacts;
use odradek_tiering::keys::ParsedKey;

use self::adoption::Adoption;
use self::fetches::{OpenFetch, OpenSearch};
use self::lost_objects::LostObjects;
use super::eligible::changed_partitions;
use super::{Event, World};
use crate::cluster::message::{CallId, ClientError, FetchedRecords};
use crate::cluster::oracle::entries;
use crate::cluster::oracle::tiered::{CommitFacts, describe_state};
use crate::cluster::profile::TieredWorkload;
use crate::cluster::store::{StoreEvent, describe_partition, parse_full_key};
use crate::cluster::workload::Observation;
use crate::{Happening, Violation, ViolationKind};

const WATCH_INTERVAL_MS: u64 = 100;

#[derive(Debug)]
pub(in crate::cluster) struct TieredRun {
    pub(in crate::cluster) bucket: MemoryStore,
    /// The full key and the true content of the object that a fault has damaged.
    pub(in crate::cluster) damaged_object: Option<(String, Bytes)>,
    /// Once this is set, only the clients from this index on act. They read all partitions a last time, or use a restored cluster.
    pub(super) first_final_reader: Option<usize>,
    /// The offsets and numbers of the records that the first of them has got from formerly compacted partitions.
    final_records: BTreeMap<TopicIdPartition, Vec<(Offset, u64)>>,
    pub(super) adoption: Adoption,
    lost: LostObjects,
    fetches: BTreeMap<CallId, OpenFetch>,
    searches: BTreeMap<CallId, OpenSearch>,
    /// The response to the slow consumer's last request.
    slow_response: Option<Vec<Result<FetchedRecords, ClientError>>>,
    /// When a partition has last got a new generation.
    switched_at: u64,
    /// The generation that each replica with an only copy has applied, and when a planned loss of power first saw it.
    switches_seen: BTreeMap<(usize, TopicIdPartition), (u32, u64)>,
    /// The replicas that were ever moved away. If one returns while its broker is down, it continues with its old log.
    moved_away: BTreeSet<(usize, TopicIdPartition)>,
    /// The last line about each replica in the trace.
    traced: BTreeMap<(usize, TopicIdPartition), String>,
}

impl TieredRun {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            bucket: MemoryStore::new(!seed),
            damaged_object: None,
            first_final_reader: None,
            final_records: BTreeMap::new(),
            adoption: Adoption::default(),
            lost: LostObjects::default(),
            fetches: BTreeMap::new(),
            searches: BTreeMap::new(),
            slow_response: None,
            switched_at: 0,
            switches_seen: BTreeMap::new(),
            moved_away: BTreeSet::new(),
            traced: BTreeMap::new(),
        }
    }
}

impl World {
    pub(in crate::cluster) fn has_workload(&self, workload: TieredWorkload) -> bool {
        self.profile.tiered.is_some_and(|tiered| tiered.workload == workload)
    }

    /// `None` for a replica with a backup, which has to behave like an ordinary replica.
    fn tiered_facts(&self, id: usize, key: TopicIdPartition) -> Option<TieredFacts> {
        self.machines[id].process.as_ref()?.tiered_facts(key).filter(|facts| !facts.state.phase.is_backup())
    }

    /// The partitions that have a tiered state in the newest image, apart from backups.
    fn tiered_states(&self) -> Vec<(TopicIdPartition, BucketState)> {
        let states = self.newest_image.topics().flat_map(|topic| topic.bucket_states());
        states.filter(|(_, state)| !state.phase.is_backup()).map(|(key, state)| (key, **state)).collect()
    }

    /// Whether the replica with these facts leads in the newest leader epoch.
    fn is_current_leader(&self, key: TopicIdPartition, facts: &TieredFacts) -> bool {
        self.newest_image.partition(key).is_some_and(|partition| facts.leader_epoch == Some(partition.leader_epoch))
    }

    /// Puts the replica before a reason that begins with a verb.
    fn with_replica(&self, id: usize, key: TopicIdPartition, Violation { kind, reason }: Violation) -> Violation {
        self.with_partition(key, Violation::new(kind, format!("broker {id} {reason}")))
    }

    pub(super) fn observe_store(&mut self, id: usize, event: &StoreEvent) {
        let now = self.sim.now;
        match event {
            StoreEvent::PutSent(full_key, content) => match parse_full_key(full_key) {
                ParsedKey::Object(key, name) => {
                    let facts = self.tiered_facts(id, key);
                    let removal_offset = facts.as_ref().map_or(0, |facts| facts.removal_offset);
                    let partition = self.oracle.tiered.partitions.entry(key).or_default();
                    // A merge takes the records below the tiered end from the bucket.
                    partition.may_lack_tombstones |= facts.is_some_and(|TieredFacts { state, local_start, .. }| {
                        let merged_end = if name.generation == state.generation { state.tiered_end() } else { 0 };
                        name.base.max(merged_end) < removal_offset && local_start.0 > state.log_start.0
                    });
                    self.sim.check(partition.put_sent((key, name), (full_key.as_str(), content), removal_offset, now));
                }
                ParsedKey::Substitute(key, name) => {
                    self.sim.tally.note(Happening::SubstituteUploaded);
                    let is_compacted = self.oracle.records.is_compacted(key);
                    let partition = self.oracle.tiered.partitions.entry(key).or_default();
                    self.sim.check(partition.substitute_sent(
                        (key, name),
                        (full_key.as_str(), content),
                        is_compacted,
                        now,
                    ));
                }
                ParsedKey::Snapshot(name) => {
                    self.oracle.tiered.snapshots.insert(name, full_key.clone());
                }
                ParsedKey::Probe | ParsedKey::Unknown => {}
            },
            StoreEvent::FooterReadSent(full_key) => {
                if !self.oracle.tiered.lost.contains(full_key) && self.tiered.bucket.object(full_key).is_some() {
                    self.tiered.lost.footer_reads.insert((id, full_key.clone()), now);
                }
            }
            StoreEvent::Confirmed(full_key) => self.tiered.lost.note_confirmation(id, full_key),
            StoreEvent::DeleteSent(keys) => {
                let outcome = self.oracle.tiered.delete_sent(keys, &self.tiered.bucket, now, &mut self.sim.tally);
                self.sim.check(outcome);
            }
            StoreEvent::Responded { error, .. } => {
                self.sim.tally.note(if error.is_some() {
                    Happening::StoreRequestFailed
                } else {
                    Happening::StoreRequestSucceeded
                });
            }
        }
    }

    pub(super) fn observe_tiered_client(&mut self, client: usize, observation: &Observation) {
        match observation {
            Observation::DeleteRecordsSent { key, offset } if self.profile.tiered.is_some() => {
                self.request_log_start(*key, *offset);
            }
            Observation::Read { key, records, .. }
                if self.tiered.first_final_reader == Some(client) && self.oracle.records.is_compacted(*key) =>
            {
                let read = entries(records).into_iter().map(|entry| (entry.offset, entry.value));
                self.tiered.final_records.entry(*key).or_default().extend(read);
            }
            _ => {}
        }
    }

    fn request_log_start(&mut self, key: TopicIdPartition, start: Offset) {
        let partition = self.oracle.tiered.partitions.entry(key).or_default();
        partition.requested_start = partition.requested_start.max(start);
    }

    /// Checks the tiered states of a new image. This comes before the checks of its elections, which depend on the bucket.
    pub(super) fn check_tiered_changes(&mut self, before: &Image) {
        if self.profile.tiered.is_none() {
            return;
        }
        let image = Arc::clone(&self.newest_image);
        if let Some(conflict) = image.bucket_conflict() {
            self.sim.violate(
                ViolationKind::FalseBucketConflict,
                format!("no metadata was lost, but there is a {conflict:?}"),
            );
        }
        for (key, partition) in &mut self.oracle.tiered.partitions {
            partition.has_backup = image.bucket_state(*key).is_some_and(|state| state.phase.is_backup());
            if partition.state.is_some() && image.partition(*key).is_none() {
                self.sim.trace(|| format!("  tiered: {} is deleted", describe_partition(*key)));
                partition.topic_deleted(self.sim.now);
            }
        }
        for (key, state) in self.tiered_states() {
            if before.bucket_state(key).is_none_or(|earlier| **earlier != state)
                && let Err(violation) = self.check_tiered_change(key, before, &state)
            {
                self.sim.check(Err(self.with_partition(key, violation)));
            }
        }
        for (key, earlier, partition) in changed_partitions(before, &image) {
            let removed =
                earlier.iter().flat_map(|earlier| &earlier.replicas).filter(|id| !partition.replicas.contains(id));
            self.tiered.moved_away.extend(removed.map(|id| (id.0 as usize, key)));
            if let Some(leader) =
                partition.leader.filter(|_| earlier.is_some_and(|earlier| earlier.leader != partition.leader))
                && let Some(objects) = image.tiered(key).and_then(|state| state.objects)
                && self.tiered_facts(leader.0 as usize, key).is_some_and(|facts| facts.log_end < objects.head.name.end)
            {
                self.sim.tally.note(Happening::ElectedBelowTieredEnd);
                let needs_markers = self.oracle.tiered.partitions[&key].ends_inside_transaction();
                self.sim.tally.add(Happening::ElectedWithoutMarkers, needs_markers.into());
            }
        }
    }

    fn check_tiered_change(
        &mut self,
        key: TopicIdPartition,
        before: &Image,
        state: &BucketState,
    ) -> Result<(), Violation> {
        if self.sim.has_trace() {
            let line =
                format!("  tiered: {} of {}: {}", describe_partition(key), self.topic_name(key), describe_state(state));
            self.sim.trace(|| line);
        }
        let earlier = before.bucket_state(key).map(|earlier| **earlier).filter(|earlier| !earlier.phase.is_backup());
        let is_new_generation = earlier.is_some_and(|earlier| earlier.generation < state.generation);
        if is_new_generation && self.has_workload(TieredWorkload::Switches) {
            self.note_dropped_objects(key, state)?;
        }
        if let Some(earlier) = &earlier {
            self.check_switch(key, earlier, state)?;
        }
        let complete_from = self.complete_from(key);
        let facts = CommitFacts {
            bucket: &self.tiered.bucket,
            now: self.sim.now,
            leader_epoch: before.partition(key).map_or(0, |partition| partition.leader_epoch),
            highest_start: self.oracle.records.highest_log_start(key),
            gapless_from: self.gapless_from(key),
        };
        let added = self.oracle.tiered.partitions.entry(key).or_default().commit(state, &facts)?;
        if self.has_workload(TieredWorkload::Switches) {
            // A switch deletes records only by committing a log start, which has just been checked.
            self.oracle.records.log_start_raised(key, state.log_start.0, (None, None))?;
        }
        self.sim.tally.add(Happening::RecordUploaded, added.len() as u64);
        let is_of_mirror = self.is_of_mirror(key);
        for entry in added.into_iter().filter(|entry| entry.offset >= complete_from && !is_of_mirror) {
            self.oracle.records.uploaded(key, entry)?;
        }
        let enters = |phase: BucketPhase| state.phase == phase && earlier.is_some_and(|earlier| earlier.phase != phase);
        self.sim.tally.add(Happening::TieringSwitchedOn, enters(BucketPhase::Tiered(TieredPhase::Active)).into());
        self.sim.tally.add(Happening::TieringSwitchedOff, enters(BucketPhase::Disabled).into());
        let heads = earlier.and_then(|earlier| earlier.objects).zip(state.objects);
        let is_merged = heads.is_some_and(|(old, new)| new.head.replaces(&old.head));
        if is_merged && heads.is_some_and(|(old, new)| new.head.name.leader_epoch != old.head.name.leader_epoch) {
            let reason = "a leader has merged another leader's object, whose substitutes are now unproven".to_owned();
            return Err(Violation::new(ViolationKind::InvalidObject, reason));
        }
        self.sim.tally.add(Happening::ObjectsMerged, is_merged.into());
        self.sim.tally.add(Happening::ChainReplaced, (is_new_generation && state.objects.is_some()).into());
        Ok(())
    }

    /// Checks all tiered replicas now, and again after each interval.
    pub(in crate::cluster) fn watch_tiered_replicas(&mut self) {
        let Some(tiered) = self.profile.tiered else { return };
        self.sim.schedule(WATCH_INTERVAL_MS, Event::WatchTieredReplicas);
        self.copy_volumes_if_due(&tiered);
        self.note_restarted_holders();
        self.approve_unproven_objects();
        if self.sim.is_healed() && self.awaits_last_switch() && !self.has_leader_above_tiered_end() {
            self.alter_tiered_topic(tiered.topic_settings(true));
        }
        for (key, state) in self.tiered_states() {
            if self.sim.is_healed() {
                self.remove_blocking_orphans(key, &state);
                self.give_up_damaged_records(key);
            }
            for id in 0..self.machines.len() {
                let Some(facts) = self.tiered_facts(id, key) else { continue };
                if self.sim.has_trace() {
                    let line = describe_replica(&facts);
                    if self.tiered.traced.insert((id, key), line.clone()).as_ref() != Some(&line) {
                        self.sim.trace(|| format!("{id} tiered: {}: {line}", describe_partition(key)));
                    }
                }
                if let Some((kind, problem)) = self.find_replica_problem(id, key, &state, &facts) {
                    let reason =
                        format!("{problem}: {}; committed: {}", describe_replica(&facts), describe_state(&state));
                    self.sim.check(Err(self.with_replica(id, key, Violation::new(kind, reason))));
                }
            }
        }
    }

    /// Removes the uncommitted objects that contain records which the leader lacks, as an administrator would. The leader
    /// commits no gap while such objects exist.
    fn remove_blocking_orphans(&mut self, key: TopicIdPartition, state: &BucketState) {
        let Some(facts) = self.leader_id(key).and_then(|id| self.tiered_facts(id, key)) else { return };
        let missing = state.tiered_end()..facts.local_start.0;
        if state.phase != TieredPhase::Active || missing.is_empty() || !self.is_current_leader(key, &facts) {
            return;
        }
        let Some(partition) = self.oracle.tiered.partitions.get(&key) else { return };
        for (full_key, name) in partition.uncommitted_objects() {
            if Some(name.leader_epoch) < facts.leader_epoch
                && name.generation >= state.generation
                && name.base < missing.end
                && name.end > missing.start
                && self.tiered.bucket.remove(full_key).is_some()
            {
                self.sim.trace(|| format!("  tiered: a person removes {full_key}"));
            }
        }
    }

    /// Whether consumers wait for records that a leader lacks. That has to end even while uploads are stopped.
    fn has_leader_above_tiered_end(&self) -> bool {
        self.tiered_states().into_iter().any(|(key, state)| {
            let facts = self.leader_id(key).and_then(|id| self.tiered_facts(id, key));
            state.phase == TieredPhase::Active && facts.is_some_and(|facts| facts.local_start.0 > state.tiered_end())
        })
    }

    /// Whether the replica has an open transaction below the tiered end. One that began in deleted records is excused if its
    /// coordinator and the uploader may both have lost it, because no marker exists then.
    fn lacks_uploaded_marker(&self, key: TopicIdPartition, facts: &TieredFacts) -> bool {
        let log_start = facts.state.log_start.0;
        let may_be_forgotten = self.oracle.may_have_lost_transactions() && self.oracle.records.may_have_lost(key);
        let is_excused = may_be_forgotten && log_start > 0 && facts.last_stable_offset <= log_start;
        // A mirror fetches the marker from its source again, and a failover writes it.
        let is_mirrored = self.newest_image.topic_by_id(key.topic).is_some_and(|topic| topic.is_mirrored());
        facts.last_stable_offset < facts.state.tiered_end() && !is_excused && !is_mirrored
    }

    /// These properties hold even after an unclean election or a loss of power.
    fn find_replica_problem(
        &self,
        id: usize,
        key: TopicIdPartition,
        newest: &BucketState,
        facts: &TieredFacts,
    ) -> Option<(ViolationKind, &'static str)> {
        let (process, highest_start) =
            (self.machines[id].process.as_ref()?, self.oracle.records.highest_log_start(key));
        // The metadata of a starting broker may still name it as the leader, but no client reaches it.
        let leads = process.is_serving() && self.is_current_leader(key, facts);
        let tiered_end = facts.state.tiered_end();
        let highest_visible_start =
            if self.has_workload(TieredWorkload::Switches) { self.complete_from(key) } else { highest_start };
        Some(if facts.local_start.0 > highest_start.max(newest.tiered_end()).max(self.switched_end(key)) {
            (ViolationKind::DeletedBeforeUpload, "has deleted records that are not in the bucket")
        } else if process.log_start(key)? > highest_visible_start {
            (ViolationKind::LogStartRoseWithoutReason, "has a log start above records that were never deleted")
        } else if leads && facts.high_watermark < tiered_end {
            (ViolationKind::LeaderBelowTieredEnd, "leads below the tiered end")
        } else if leads && facts.high_watermark == facts.log_end && self.lacks_uploaded_marker(key, facts) {
            (ViolationKind::TieredTransactionOpen, "has no marker for a transaction in the bucket")
        } else {
            return None;
        })
    }
}

fn describe_replica(facts: &TieredFacts) -> String {
    let TieredFacts {
        state,
        leader_epoch,
        needs_head,
        local_start,
        high_watermark,
        last_stable_offset,
        log_end,
        removal_offset,
        ..
    } = facts;
    let role = leader_epoch.map_or_else(String::new, |epoch| format!(", leads in epoch {epoch}"));
    let damage = facts.reader.damage().into_iter().map(|damage| format!(", {:?} {:?}", damage.kind, damage.offsets));
    let role = damage.fold(role, |text, damage| text + &damage);
    format!(
        "version {}, local {}..{log_end}, high watermark {high_watermark}, stable {last_stable_offset}, removal offset \
         {removal_offset}{role}{}",
        state.version,
        local_start.0,
        if *needs_head { ", needs the head" } else { "" }
    )
}
