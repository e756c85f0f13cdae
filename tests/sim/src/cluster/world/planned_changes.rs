// SPDX-License-Identifier: Apache-2.0
//! Checks that producers without idempotence lose and repeat records only through a failure (replication.md, "Planned changes of
//! leader").
//!
//! A batch is excused if its partition had a change of leader other than a complete hand-over after a broker first read the batch.
//! A repetition is also excused if the producer did not learn the outcome of an attempt. In a run with
//! [`Profile::only_planned_changes`](crate::cluster::Profile::only_planned_changes), nothing is excused.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_metadata::{Image, PartitionImage};
use odradek_model::{LeaderEpoch, Offset, TopicIdPartition};
use odradek_partition::Acks;
use odradek_records::BatchHeader;

use super::World;
use super::eligible::changed_partitions;
use crate::cluster::message::{CallId, ClientError, ProducedBatch, Request};
use crate::cluster::oracle::{Entry, entries};
use crate::cluster::process::Input;
use crate::cluster::workload::Observation;
use crate::{Happening, ViolationKind};

/// A partition, and the number of a batch's first record.
type BatchId = (TopicIdPartition, u64);

#[derive(Debug)]
struct Batch {
    /// The lowest leader epoch in which a broker may have appended it.
    since: LeaderEpoch,
    /// Whether the producer has retried it without knowing the outcome.
    is_in_doubt: bool,
    /// Where a consumer has read it.
    read_at: Option<Offset>,
}

#[derive(Debug, Default)]
pub(super) struct PlannedChanges {
    batches: BTreeMap<BatchId, Batch>,
    attempts: BTreeMap<CallId, BatchId>,
    /// The batches that a broker has acknowledged, by their first offsets, until a consumer has read that offset.
    acknowledged: BTreeMap<(TopicIdPartition, Offset), Vec<u64>>,
    /// The last leader epoch of each partition that began with a hand-over.
    handed_over: BTreeMap<TopicIdPartition, LeaderEpoch>,
    /// The last one that may have begun with a failure.
    failed: BTreeMap<TopicIdPartition, LeaderEpoch>,
}

impl PlannedChanges {
    pub(super) fn note_response(&mut self, call: CallId, outcome: Result<ProducedBatch, ClientError>) {
        let Some(&(key, value)) = self.attempts.get(&call) else { return };
        match outcome {
            Ok(produced) => self.acknowledged.entry((key, produced.base_offset)).or_default().push(value),
            // Without a failure, this error means that the batch was not appended.
            Err(ClientError::NotLeader) => {}
            Err(_) => self.note_failed_call(call),
        }
    }

    pub(super) fn note_failed_call(&mut self, call: CallId) {
        if let Some(batch) = self.attempts.get(&call).and_then(|id| self.batches.get_mut(id)) {
            batch.is_in_doubt = true;
        }
    }
}

impl World {
    /// A broker reads a request, which may be a batch without idempotence.
    pub(super) fn note_plain_batch(&mut self, id: usize, input: &Input) {
        let Input::Requested(_, call, Request::Produce { key, records, acks: Acks::Leader | Acks::All, .. }) = input
        else {
            return;
        };
        // Tiered storage changes leaders without a hand-over, and the records of a queue have no numbers.
        let is_checked = self.profile.tiered.is_none() && self.profile.queue.is_none();
        if !is_checked || BatchHeader::parse(records).expect("a valid batch").producer_id >= 0 {
            return;
        }
        let batch_id = (*key, entries(records)[0].value);
        let since = self.machines[id].process.as_ref().and_then(|process| process.leader_epoch(*key)).unwrap_or(-1);
        let new = Batch { since, is_in_doubt: false, read_at: None };
        let batch = self.planned_changes.batches.entry(batch_id).or_insert(new);
        batch.since = batch.since.min(since);
        batch.is_in_doubt |= !self.calls.contains_key(call);
        self.planned_changes.attempts.insert(*call, batch_id);
    }

    pub(super) fn note_leader_changes(&mut self, before: &Image) {
        let image = Arc::clone(&self.newest_image);
        for (key, earlier, partition) in changed_partitions(before, &image) {
            let Some(earlier) = earlier else { continue };
            if partition.leader_epoch == earlier.leader_epoch {
                let is_cancelled = earlier.hand_over.is_some() && partition.hand_over.is_none();
                self.sim.tally.add(Happening::HandOverCancelled, is_cancelled.into());
            } else if self.profile.only_planned_changes
                || (is_hand_over(earlier, partition) && !self.profile.forces_moves())
            {
                if partition.leader != earlier.leader {
                    self.sim.tally.note(Happening::HandedOver);
                    self.planned_changes.handed_over.insert(key, partition.leader_epoch);
                }
            } else {
                self.planned_changes.failed.insert(key, partition.leader_epoch);
            }
        }
    }

    /// Compares what a consumer has read with the acknowledgements, and with what was read before.
    pub(super) fn check_plain_batches(&mut self, observation: &Observation) {
        let Observation::Read { key, records, .. } = observation else { return };
        if self.planned_changes.batches.is_empty() || self.oracle.records.may_have_lost(*key) {
            return;
        }
        for entry in entries(records) {
            for value in self.planned_changes.acknowledged.remove(&(*key, entry.offset)).unwrap_or_default() {
                if value != entry.value && !self.is_excused((*key, value), entry) {
                    let reason = format!("{key:?}: record {value:x} was acknowledged, but its offset holds {entry:x?}");
                    self.sim.violate(ViolationKind::RecordLostWithoutFailure, reason);
                }
            }
            let id = (*key, entry.value);
            if !self.planned_changes.batches.contains_key(&id) || self.is_excused(id, entry) {
                continue;
            }
            let Some(batch) = self.planned_changes.batches.get_mut(&id) else { continue };
            let may_repeat = batch.is_in_doubt && !self.profile.only_planned_changes;
            match batch.read_at.replace(entry.offset) {
                _ if may_repeat => {}
                None if self.planned_changes.handed_over.get(key) > Some(&batch.since) => {
                    self.sim.tally.note(Happening::BatchCheckedAcrossHandOver);
                }
                Some(offset) if offset != entry.offset => {
                    let reason = format!("{key:?}: {entry:x?} repeats the record at offset {offset:x}");
                    self.sim.violate(ViolationKind::RecordRepeatedWithoutFailure, reason);
                }
                _ => {}
            }
        }
    }

    /// Whether a leader may have failed since the batch was first read. A record may be newer than the newest published image.
    fn is_excused(&self, id: BatchId, read: Entry) -> bool {
        let is_known = self.newest_image.partition(id.0).is_some_and(|known| known.leader_epoch >= read.leader_epoch);
        !is_known || self.planned_changes.failed.get(&id.0) > Some(&self.planned_changes.batches[&id].since)
    }
}

/// Whether the change can only be a hand-over that its leader has completed. The others may have been forced after a timeout.
fn is_hand_over(earlier: &PartitionImage, next: &PartitionImage) -> bool {
    next.partition_epoch == earlier.partition_epoch + 1
        && earlier.hand_over.as_ref().is_some_and(|request| !request.is_required)
        && earlier.leader.is_some_and(|leader| {
            next.leader != Some(leader) && next.isr.contains(&leader) && !earlier.removing.contains(&leader)
        })
}
