// SPDX-License-Identifier: Apache-2.0
//! A mirrored partition in the model of a cluster: its source, compaction, and the end of the mirror.
//!
//! The source has a record at each offset, but any response may lack one, as if the source had just been compacted. So two leaders
//! can copy different batches for the same offset.

use odradek_model::{BrokerId, LeaderEpoch};
use odradek_records::MirroredBatches;

use super::{Action, Cluster, all_brokers};
use crate::tests::memory_log::{BatchKind, stored_batch};
use crate::{LeaderInput, WaitToken};

/// The leader epoch of the source's batches, which is above all those of the model.
const SOURCE_EPOCH: LeaderEpoch = 1_000;

impl Cluster {
    pub(super) fn mirror_actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for id in all_brokers() {
            let Some(replica) = self.replica(id) else { continue };
            let mirrors = replica.leadership().is_some_and(|leadership| leadership.input == LeaderInput::Mirror);
            if self.source_responses.contains_key(&id) {
                actions.push(Action::DeliverSourceResponse(id));
            } else if mirrors && self.budget.copies > 0 {
                actions.extend([false, true].map(|has_gap| Action::FetchFromSource { leader: id, has_gap }));
            }
            if self.budget.compactions > 0 && replica.high_watermark() > 0 && !replica.is_log_taken() {
                actions.push(Action::Compact(id));
            }
        }
        if self.budget.endings > 0 && self.controller.now.input == LeaderInput::Mirror {
            actions.push(Action::EndMirror);
        }
        actions
    }

    pub(super) fn fetch_from_source(&mut self, leader: BrokerId, has_gap: bool) {
        self.budget.copies -= 1;
        let replica = self.replica(leader).expect("a live leader");
        let (log_end, leader_epoch) = (replica.log_end_offset(), replica.leader_epoch());
        let offset = log_end + i64::from(has_gap);
        let records = stored_batch(SOURCE_EPOCH, offset, BatchKind::Copied);
        let batches = MirroredBatches::from_response(&records, offset + 1, log_end, leader_epoch);
        self.source_responses.insert(leader, batches.expect("a valid response").expect("a whole batch"));
    }

    pub(super) fn deliver_source_response(&mut self, id: BrokerId) {
        let batches = self.source_responses.remove(&id).expect("the message is in flight");
        self.producers.sent += 1;
        let token = WaitToken(self.producers.sent);
        // After a refusal the mirror fetches again.
        let _ = self.broker_mut(id).partition.as_mut().expect("a live replica").enqueue_mirrored(token, batches, 0);
        self.start_write(id);
    }

    /// Removes the last committed record of a replica, as if it were an expired tombstone.
    pub(super) fn compact(&mut self, id: BrokerId) {
        self.budget.compactions -= 1;
        let offset = self.replica(id).expect("a live replica").high_watermark() - 1;
        self.broker_mut(id).log.contents().remove(offset);
    }

    pub(super) fn end_mirror(&mut self) {
        self.budget.endings -= 1;
        self.controller.end_mirror();
        self.metadata_changed();
    }

    /// Each batch fits the input of its epoch, and each replica knows where a tombstone may be missing in its log.
    pub(in crate::tests) fn check_mirror(&self) -> Result<(), String> {
        if self.history[0].input != LeaderInput::Mirror {
            return Ok(());
        }
        let ended = self.history.iter().find(|metadata| metadata.input == LeaderInput::Producers);
        let ended_in = ended.map_or(LeaderEpoch::MAX, |metadata| metadata.leader_epoch);
        for id in all_brokers() {
            let log = self.broker(id).log.contents();
            for (offset, epoch) in (0..).zip(&log.records) {
                let is_valid = match log.kind(offset) {
                    BatchKind::Produced => *epoch >= ended_in,
                    BatchKind::Copied | BatchKind::Filler => *epoch < ended_in,
                    BatchKind::Removed => offset < log.removal_offset,
                };
                if !is_valid {
                    return Err(format!("{id:?} has a wrong batch at offset {offset}: {log:?}"));
                }
            }
            if log.epochs.iter().any(|(epoch, start)| log.records[*start as usize..].iter().any(|found| found < epoch))
            {
                return Err(format!("the leader epochs of {id:?} fall: {log:?}"));
            }
        }
        Ok(())
    }
}
