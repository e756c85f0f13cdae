// SPDX-License-Identifier: Apache-2.0
//! Ends some runs by restoring all volumes from older copies, and by letting the restored cluster adopt the newer bucket.
//!
//! The other checkers assume that the metadata never goes back, so they see nothing after the restore. Their last knowledge
//! describes the *original* cluster, with which this module compares the restored one. The clients stay stopped, as the guide
//! demands of producers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use odradek_disk::{Outage, SimulatedDisk};
use odradek_metadata::{BrokerSettingsScope, Image, SettingsResource};
use odradek_model::{ADOPT_STALL_ID, BucketState, Offset, PARTITION_EPOCH_JUMP, TieredPhase, TopicIdPartition, Voter};
use odradek_partition::Isolation;
use odradek_records::Batches;
use odradek_tiering::decode_object;
use odradek_tiering::keys::ParsedKey;
use odradek_tiering::substitute::is_substitute;

use super::ending::STEP_TIMEOUT_MS;
use super::{WATCH_INTERVAL_MS, describe_replica};
use crate::cluster::faults::copy_volume;
use crate::cluster::message::{CallId, ConsumerFetch, Message, Request, Response};
use crate::cluster::observation::ProcessObservation;
use crate::cluster::oracle::tiered::describe_state;
use crate::cluster::oracle::{Entry, entries};
use crate::cluster::process::{Input, Process};
use crate::cluster::profile::{RETENTION, TieredProfile};
use crate::cluster::record::{is_marker, key_of};
use crate::cluster::store::{StoreEvent, describe_key, describe_partition, parse_full_key};
use crate::cluster::workload::TRANSACTIONAL;
use crate::cluster::workload::queue::JOBS;
use crate::cluster::world::World;
use crate::network::Endpoint;
use crate::{Happening, Violation, ViolationKind};

/// Enough for a snapshot, the delay of deletions, and a round of the bucket manager.
pub(super) const DELETION_ROUND_MS: u64 = 3 * TieredProfile::DELETE_DELAY_MS;
/// The time after which a request is repeated. It is above the longest wait of a fetch in a broker.
const RETRY_MS: u64 = 600;

#[derive(Debug, Default)]
pub(in crate::cluster::world) struct Adoption {
    /// The copies of all volumes, from one moment.
    copies: Vec<(Voter, SimulatedDisk)>,
    /// Whether the brokers run on the copies.
    pub(in crate::cluster::world) has_restored: bool,
    /// The content of the bucket at the restore.
    stored: BTreeMap<String, Bytes>,
    /// The partitions that must get the original's chain, with the original's states. `None` before the approval.
    promised: Option<BTreeMap<TopicIdPartition, BucketState>>,
    /// The responses to this module's requests.
    responses: BTreeMap<CallId, Response>,
}

// === impl World: the steps ===

impl World {
    /// Copies all volumes at the first suitable moment from the profile's time on. This must not change the history, so it uses
    /// neither an event nor a random number.
    pub(super) fn copy_volumes_if_due(&mut self, tiered: &TieredProfile) {
        let Some(after_ms) = tiered.copies_volumes_after_ms else { return };
        let is_due = self.sim.now + self.profile.faults_ms >= self.sim.faults_end + after_ms;
        if is_due && self.tiered.first_final_reader.is_none() && !self.has_usable_copies() && self.may_copy_volumes() {
            self.sim.trace(|| "tiered: all volumes are copied".to_owned());
            self.tiered.adoption.copies =
                self.machines.iter().map(|machine| (machine.voter, copy_volume(&machine.disk, after_ms))).collect();
        }
    }

    /// The Lease survives the restore, so the copies are of no use once a data directory has been replaced.
    fn has_usable_copies(&self) -> bool {
        let copied = self.tiered.adoption.copies.iter().map(|(voter, _)| *voter);
        copied.eq(self.machines.iter().map(|machine| machine.voter))
    }

    /// Whether the workload's topic is tiered, and each tiered partition would get a leader if all brokers were killed now.
    ///
    /// All brokers return after the restore, so only a lost log of the last leader prevents an election (replication.md, "Lost
    /// and damaged logs"). Any replica can become the last leader, through the ISR, the ELR or an uncommitted change of the ISR.
    /// The controller must therefore already know of every lost data directory and of every damaged log.
    fn may_copy_volumes(&self) -> bool {
        let image = &self.newest_image;
        let is_active =
            |key: TopicIdPartition| image.bucket_state(key).is_some_and(|state| state.phase == TieredPhase::Active);
        let has_leader = |key: TopicIdPartition| {
            image.partition(key).and_then(|partition| partition.leader).is_some_and(|id| self.is_as_registered(id))
        };
        let has_registered_directories =
            image.brokers().all(|broker| broker.directory_id == self.machines[broker.id.0 as usize].voter.directory_id);
        self.partitions_of(&[TieredProfile::TOPIC, TRANSACTIONAL, JOBS]).into_iter().any(is_active)
            && self.tiered_states().into_iter().all(|(key, _)| has_leader(key))
            && has_registered_directories
            && self.members().all(|(id, machine)| !machine.disk.is_crashed() && !self.has_any_unreported_damage(id))
            && !self.has_unrepaired_log()
    }

    /// Runs after all other checks, if the run has copied its volumes.
    pub(in crate::cluster) fn restore_and_adopt(&mut self) {
        if self.sim.violation.is_some() || !self.has_usable_copies() {
            return;
        }
        if self.profile.tiered.is_some_and(|tiered| tiered.loses_objects) {
            self.lose_objects_before_adoption();
        }
        // The original uploads a snapshot whose name is certainly not in the copies.
        self.run_until(self.sim.now + DELETION_ROUND_MS);
        if self.sim.violation.is_none() {
            self.restore_all_volumes();
            let outcome = self.check_conflict().and_then(|()| self.adopt_bucket());
            self.sim.check(outcome);
        }
    }

    fn restore_all_volumes(&mut self) {
        self.sim.trace(|| "tiered: all volumes are restored".to_owned());
        self.sim.tally.note(Happening::AllVolumesRestored);
        for (id, (_, copy)) in std::mem::take(&mut self.tiered.adoption.copies).into_iter().enumerate() {
            self.kill(id, Outage::ProcessDeath);
            self.machines[id].disk = copy;
        }
        // This ends the clients and the periodic checks, and no message of the original reaches the restored cluster.
        self.sim.drop_scheduled_events();
        self.calls.clear();
        self.newest_image = Arc::default();
        self.tiered.adoption.has_restored = true;
        self.tiered.adoption.stored = self.tiered.bucket.objects();
        for id in 0..self.machines.len() {
            self.start(id);
        }
    }

    /// Waits for the bucket conflict, and reads the records that both clusters have committed to the bucket.
    fn check_conflict(&mut self) -> Result<(), Violation> {
        self.run_until_passed(|world, _| {
            if !world.machines.iter().all(|machine| machine.process.as_ref().is_some_and(Process::is_serving)) {
                Err(Violation::new(ViolationKind::ClusterUnavailable, "a restored broker does not serve".to_owned()))
            } else if world.newest_image.bucket_conflict().is_none() {
                Err(Violation::new(
                    ViolationKind::BucketConflictMissed,
                    "the restored cluster has no bucket conflict".to_owned(),
                ))
            } else {
                Ok(())
            }
        });
        self.run_until(self.sim.now + DELETION_ROUND_MS);
        for (key, state) in self.tiered_states() {
            if state.objects.is_some_and(|objects| self.was_live(key, objects.head.name.id)) {
                // The proof of a substitute may need an object that the restored metadata lacks, and then comes with the adoption.
                let end = state.tiered_end();
                self.read_original_records(key, self.end_of_losses_below(key, end)..end)?;
            }
        }
        Ok(())
    }

    fn adopt_bucket(&mut self) -> Result<(), Violation> {
        let (before, promised) = (Arc::clone(&self.newest_image), self.find_promised_chains());
        let Some(conflict) = before.bucket_conflict() else {
            return Err(Violation::new(
                ViolationKind::BucketConflictMissed,
                "the conflict ends without an approval".to_owned(),
            ));
        };
        self.sim.trace(|| format!("tiered: the adoption is approved for {conflict:?}"));
        self.tiered.adoption.promised = Some(promised.clone());
        let deadline = self.sim.now + STEP_TIMEOUT_MS;
        while let Some(current) = self.newest_image.bucket_conflict() {
            if self.sim.now > deadline {
                let reason = format!("{conflict:?} was approved, but there is still a {current:?}");
                return Err(Violation::new(ViolationKind::AdoptionIncomplete, reason));
            }
            let approval = vec![(ADOPT_STALL_ID.to_owned(), Some(conflict.id.to_string()))];
            self.alter_settings(SettingsResource::Broker(BrokerSettingsScope::AllBrokers), approval);
            self.run_until(self.sim.now + RETRY_MS);
        }
        self.run_until(self.sim.now + DELETION_ROUND_MS);
        for (key, original) in promised {
            self.read_original_records(key, 0..original.tiered_end())?;
            self.check_adopted_state(key, &original, &before)?;
        }
        Ok(())
    }

    /// Fetches the records at these offsets that the original has uploaded, and that neither cluster has deleted.
    fn read_original_records(&mut self, key: TopicIdPartition, offsets: Range<Offset>) -> Result<(), Violation> {
        let (Range { start: mut position, end }, mut deadline) = (offsets, self.sim.now + STEP_TIMEOUT_MS);
        loop {
            let log_start = self.newest_image.bucket_state(key).map_or(0, |state| state.log_start.0);
            let from = self.complete_from(key).max(log_start).max(position);
            let next = self.oracle.tiered.partitions[&key].entries_from(from).next();
            let Some(wanted @ Entry { offset, .. }) = next.filter(|next| next.offset < end) else { return Ok(()) };
            let response = self.fetch_from_leader(key, offset);
            let mut found = match &response {
                Some(Response::ConsumerFetch(Ok(fetched))) => entries(&fetched.records),
                _ => Vec::new(),
            };
            found.retain(|entry| entry.offset >= offset);
            if let Some(last) = found.last() {
                (position, deadline) = (end.min(last.offset + 1), self.sim.now + STEP_TIMEOUT_MS);
                found.retain(|entry| entry.offset < end);
                self.compare_with_original(key, &found, (offset, position))
                    .map_err(|violation| self.with_partition(key, violation))?;
                self.sim.tally.add(Happening::RecordReadAfterRestore, found.len() as u64);
            } else if self.sim.now > deadline && self.is_removed_by_compaction(key, wanted, response.as_ref()) {
                // Until the deadline, local retention could still have made the leader read the record from the bucket.
                (position, deadline) = (offset + 1, self.sim.now + STEP_TIMEOUT_MS);
            } else if self.sim.now > deadline {
                let facts = self.leader_id(key).and_then(|id| self.tiered_facts(id, key));
                let leader = facts.as_ref().map(describe_replica);
                let reason = format!("the fetch at {offset} gets {response:?}; the leader: {leader:?}");
                return Err(self.with_partition(key, Violation::new(ViolationKind::UploadedRecordUnreadable, reason)));
            } else {
                self.approve_unproven_objects();
                self.run_until(self.sim.now + WATCH_INTERVAL_MS);
            }
        }
    }

    fn fetch_from_leader(&mut self, key: TopicIdPartition, offset: Offset) -> Option<Response> {
        let (leader, leader_epoch) = (self.leader_id(key)?, self.newest_image.partition(key)?.leader_epoch);
        let fetch = ConsumerFetch { key, leader_epoch, offset, isolation: Isolation::ReadUncommitted, rack: None };
        // Each fetch takes some time, so the time makes its id unique.
        let (call, deadline) = (CallId::MAX - self.sim.now, self.sim.now + RETRY_MS);
        let input = Input::Requested(Endpoint::Client(0), call, Request::ConsumerFetch(fetch));
        self.sim.schedule_input(0, self.sim.process(leader), input);
        while self.sim.now < deadline && !self.tiered.adoption.responses.contains_key(&call) {
            self.run_until(self.sim.now + 2);
        }
        self.tiered.adoption.responses.remove(&call)
    }

    /// Passes on a response of a restored broker, without showing it to the other checkers.
    pub(in crate::cluster::world) fn respond_after_restore(
        &mut self,
        id: usize,
        to: Endpoint,
        call: CallId,
        response: Response,
    ) {
        if matches!(to, Endpoint::Client(_)) {
            self.tiered.adoption.responses.insert(call, response);
        } else {
            self.send(id.into(), to, Message::Response(call, response));
        }
    }
}

// === impl World: the checks ===

impl World {
    /// Whether the object belongs to the original's last chain.
    fn was_live(&self, key: TopicIdPartition, object_id: u64) -> bool {
        self.oracle.tiered.partitions.get(&key).is_some_and(|partition| partition.is_live(object_id))
    }

    /// The partitions for which "Adoption" in docs/protocol/tiered-storage.md leads to the original's chain.
    fn find_promised_chains(&mut self) -> BTreeMap<TopicIdPartition, BucketState> {
        let (stored, mut promised) = (self.tiered.bucket.objects(), BTreeMap::new());
        let position = |state: &BucketState| (state.tiered_end(), state.generation);
        for (key, restored) in self.tiered_states() {
            let original = self.oracle.tiered.partitions.get(&key).and_then(|partition| partition.state);
            let Some(original) = original.filter(|original| original.objects.is_some()) else { continue };
            // No snapshot shows that the original has not committed a replacement chain afterwards.
            let has_other_chain = stored.keys().any(|full_key| {
                matches!(parse_full_key(full_key), ParsedKey::Object(owner, name)
                    if owner == key && name.end >= original.tiered_end() && name.generation > original.generation)
            });
            let is_newer = position(&original) > position(&restored) && original.generation >= restored.generation;
            let is_same_chain = restored.objects.is_some_and(|objects| self.was_live(key, objects.head.name.id));
            if restored.phase == TieredPhase::Active && (is_newer || is_same_chain) && !has_other_chain {
                self.sim.tally.add(Happening::ChainAdopted, is_newer.into());
                let has_substitutes = is_newer && self.has_lost_objects(key);
                self.sim.tally.add(Happening::SubstituteAdopted, has_substitutes.into());
                promised.insert(key, original);
            } else {
                self.sim.tally.note(Happening::AdoptionExcused);
            }
        }
        promised
    }

    fn check_adopted_state(
        &self,
        key: TopicIdPartition,
        original: &BucketState,
        before: &Image,
    ) -> Result<(), Violation> {
        let image = &self.newest_image;
        let (topic, state) =
            image.topic_by_id(key.topic).zip(image.bucket_state(key)).expect("no client deletes topics");
        let has_retention =
            [RETENTION, TieredProfile::RETENTION_TIME].into_iter().any(|name| topic.overrides.contains_key(name));
        let highest_start = self.oracle.records.highest_log_start(key).max(original.log_start.0);
        // An adoption may replace records that consumers have read during the conflict. The leader epoch has to
        // show that.
        let has_new_chain = state.objects.is_some()
            && before.bucket_state(key).is_some_and(|old| old.tiered_end() < original.tiered_end());
        let epoch = |image: &Image| image.partition(key).map_or(0, |partition| partition.leader_epoch);
        let (kind, problem) = if state.tiered_end() < original.tiered_end() {
            (ViolationKind::AdoptionIncomplete, "lacks uploaded records")
        } else if has_new_chain && epoch(image) < epoch(before) + PARTITION_EPOCH_JUMP {
            (ViolationKind::AdoptionIncomplete, "has new objects, but its leader epoch has not jumped")
        } else if state.log_start.0 > highest_start && !has_retention {
            (ViolationKind::LogStartRoseWithoutReason, "has deleted more than the original")
        } else {
            return Ok(());
        };
        let reason = format!("{problem}: {}; the original: {}", describe_state(state), describe_state(original));
        Err(self.with_partition(key, Violation::new(kind, reason)))
    }

    /// Whether compaction explains a response without the uploaded record `wanted`. The leader may have compacted further than
    /// the uploader. It must still return the record's batch, so that a consumer advances, and the key must have a newer record.
    fn is_removed_by_compaction(&self, key: TopicIdPartition, wanted: Entry, response: Option<&Response>) -> bool {
        let Some(Response::ConsumerFetch(Ok(fetched))) = response else { return false };
        let has_batch = Batches::new(&fetched.records).map_while(Result::ok).any(|batch| {
            batch.verify().is_ok() && (batch.header.base_offset..batch.header.next_offset()).contains(&wanted.offset)
        });
        let has_newer_record = self.oracle.tiered.partitions[&key]
            .visible_records()
            .any(|(offset, value)| offset > wanted.offset && key_of(value) == key_of(wanted.value));
        self.oracle.records.is_compacted(key) && !is_marker(wanted.value) && has_batch && has_newer_record
    }

    /// Checks the records that a fetch has returned for the offsets `from..to`.
    fn compare_with_original(
        &self,
        key: TopicIdPartition,
        found: &[Entry],
        (from, to): (Offset, Offset),
    ) -> Result<(), Violation> {
        let partition = &self.oracle.tiered.partitions[&key];
        partition.check_records(found, None)?;
        let offsets: BTreeSet<Offset> = found.iter().map(|entry| entry.offset).collect();
        let mut uploaded =
            partition.entries_from(from.max(self.gapless_from(key))).take_while(|entry| entry.offset < to);
        match uploaded.find(|entry| !offsets.contains(&entry.offset)) {
            Some(entry) => Err(Violation::new(ViolationKind::UploadedRecordUnreadable, format!("skips {entry:?}"))),
            None => Ok(()),
        }
    }

    /// Takes the place of the other checkers after the restore.
    pub(in crate::cluster::world) fn observe_after_restore(&mut self, observation: &ProcessObservation) {
        match observation {
            ProcessObservation::Image(image) if image.end_offset() > self.newest_image.end_offset() => {
                let before = std::mem::replace(&mut self.newest_image, Arc::clone(image));
                self.trace_changes(&before);
                for (key, state) in self.tiered_states() {
                    if before.bucket_state(key).is_none_or(|earlier| **earlier != state) {
                        self.sim.trace(|| format!("  tiered: {}: {}", describe_partition(key), describe_state(&state)));
                    }
                }
            }
            // A probe contains its time, and each one replaces the last.
            ProcessObservation::Store(StoreEvent::PutSent(full_key, content))
                if parse_full_key(full_key) != ParsedKey::Probe
                    && self.tiered.adoption.stored.get(full_key).is_some_and(|stored| stored != content) =>
            {
                let reason = format!("the restored cluster overwrites {}", describe_key(full_key));
                self.sim.violate(ViolationKind::InvalidObject, reason);
            }
            ProcessObservation::Store(StoreEvent::PutSent(full_key, _)) => {
                // The log of such a leader may have other records than the adopted chain, in the same leader epochs.
                if let ParsedKey::Substitute(key, _) = parse_full_key(full_key)
                    && let Some(facts) = self.leader_id(key).and_then(|id| self.tiered_facts(id, key))
                    && facts.needs_head
                    && facts.state.objects.is_some_and(|objects| objects.is_adopted)
                {
                    let reason = format!("a log from before the adoption supplies {}", describe_key(full_key));
                    self.sim.violate(ViolationKind::InvalidObject, reason);
                }
            }
            ProcessObservation::Store(StoreEvent::DeleteSent(full_keys)) => {
                if let Some(full_key) = full_keys.iter().find(|full_key| self.must_keep_object(full_key)) {
                    let reason = format!("the restored cluster deletes {}", describe_key(full_key));
                    self.sim.violate(ViolationKind::LiveObjectDeleted, reason);
                }
            }
            _ => {}
        }
    }

    fn must_keep_object(&self, full_key: &str) -> bool {
        let image = &self.newest_image;
        let Some(promised) = self.tiered.adoption.promised.as_ref().filter(|_| image.bucket_conflict().is_none())
        else {
            return true;
        };
        let (ParsedKey::Object(key, name) | ParsedKey::Substitute(key, name)) = parse_full_key(full_key) else {
            return false;
        };
        let Some(state) = image.bucket_state(key) else {
            return self.was_live(key, name.id) && !image.is_deleted_tiered_topic(key.topic);
        };
        let has_expired = name.generation < state.generation || name.end <= state.log_start.0;
        // If the partition has another chain than the original's, the object may be a duplicate.
        !has_expired
            && promised.contains_key(&key)
            && (is_substitute(&name) || (self.was_live(key, name.id) && !self.is_merged_into(state, full_key)))
    }

    /// Whether another object of this chain contains all batches of an object. The adopted chain may end with a merge that the
    /// original has stored but never committed, and whose inputs were therefore still live there.
    fn is_merged_into(&self, state: &BucketState, full_key: &str) -> bool {
        let ParsedKey::Object(key, input) = parse_full_key(full_key) else { return false };
        let mut objects = self.tiered.bucket.objects();
        let Some(content) = self.tiered.adoption.stored.get(full_key) else { return false };
        let Ok((batches, _)) = decode_object(key, &input, content) else { return false };
        let mut next = state.objects.map(|objects| objects.head.name.id);
        while let Some((full_key, name)) = objects.keys().find_map(|full_key| match parse_full_key(full_key) {
            ParsedKey::Object(owner, name) if owner == key && Some(name.id) == next => Some((full_key.clone(), name)),
            _ => None,
        }) {
            let content = objects.remove(&full_key).expect("the key was just found");
            if name.base <= input.base {
                let contains_input = |merged: &[u8]| merged.windows(batches.len().max(1)).any(|part| *part == *batches);
                return name != input
                    && decode_object(key, &name, &content).is_ok_and(|(merged, _)| contains_input(&merged));
            }
            next = Some(name.previous);
        }
        false
    }
}
