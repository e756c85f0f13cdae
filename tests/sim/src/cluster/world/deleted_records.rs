// SPDX-License-Identifier: Apache-2.0
//! Checks that records never return once DeleteRecords has been acknowledged for them.
//!
//! No replica that may be elected holds the deleted records, and no restart lowers the log start offset of a replica
//! that was in sync. If faults beyond the budget allow a partition to lose records, it may also lose its log start
//! offset.
//!
//! The log start of a tiered partition is in the metadata, so no fault may lower it.

use std::collections::BTreeMap;

use odradek_model::{BrokerId, Offset, TieredPhase, TopicIdPartition, Voter};

use super::World;
use crate::cluster::profile::TieredWorkload;
use crate::cluster::workload::{Client, Observation};
use crate::{Happening, ViolationKind};

/// The offsets below which records are deleted.
#[derive(Debug, Default)]
pub(super) struct DeletedRecords {
    acknowledged: BTreeMap<TopicIdPartition, Offset>,
    /// By partition and broker, with its data folder: the last deletion that was acknowledged while it was in sync.
    in_sync: BTreeMap<(TopicIdPartition, usize), (Voter, Offset)>,
}

impl World {
    pub(super) fn observe_deletion(&mut self, observation: &Observation) {
        match *observation {
            Observation::ReadCommitted { key, to, .. } => {
                for client in &mut self.clients {
                    if let Client::Deleter(deleter) = client {
                        deleter.note_read_committed(key, to);
                    }
                }
            }
            Observation::RecordsDeleted { key, offset } => {
                self.sim.tally.note(Happening::RecordsDeleted);
                let acknowledged = self.deleted_records.acknowledged.entry(key).or_default();
                *acknowledged = offset.max(*acknowledged);
                let in_sync = self.newest_image.partition(key).into_iter().flat_map(|partition| &partition.isr);
                let in_sync: Vec<_> = in_sync.copied().filter(|broker| self.is_as_registered(*broker)).collect();
                for id in in_sync.iter().map(|broker| broker.0 as usize) {
                    self.deleted_records.in_sync.insert((key, id), (self.machines[id].voter, offset));
                }
                self.check_partition(key);
                self.check_committed_start(key, offset);
                if self.profile.loses_power_after_deletions && !in_sync.is_empty() {
                    // A log start that is written but not fsynced survives a kill, so only a loss of power exposes it.
                    let id = self.sim.random.pick(&in_sync).0 as usize;
                    self.lose_power_within_budget(id);
                }
            }
            _ => {}
        }
    }

    fn check_committed_start(&mut self, key: TopicIdPartition, deleted: Offset) {
        // The records may have been deleted before a switch, and the next leader may have lost its log start.
        let may_be_lost = self.has_workload(TieredWorkload::Switches) && self.is_beyond_budget(key);
        let state =
            self.newest_image.bucket_state(key).filter(|state| state.phase == TieredPhase::Active && !may_be_lost);
        if let Some(start) = state.map(|state| state.log_start.0).filter(|start| *start < deleted) {
            self.sim.violate(
                ViolationKind::DeletedRecordsReturned,
                format!("{key:?}: deleted below {deleted}, but the committed log start is {start}"),
            );
        }
    }

    /// Checks a replica that may be elected.
    pub(super) fn check_log_start(&mut self, key: TopicIdPartition, broker: BrokerId) {
        if let Some(deleted) = self.deleted_records.acknowledged.get(&key).copied() {
            self.check_committed_start(key, deleted);
            self.check_deleted(key, broker.0 as usize, deleted, "may be elected");
        }
    }

    /// Forgets the replicas that a change of the partition has removed. If they return, their logs are new.
    pub(super) fn forget_removed_replicas(&mut self, key: TopicIdPartition, replicas: &[BrokerId]) {
        self.deleted_records.in_sync.retain(|(other, id), _| *other != key || replicas.contains(&BrokerId(*id as i32)));
    }

    /// The broker's volume is an older copy, with older log starts.
    pub(in crate::cluster) fn forget_log_starts(&mut self, id: usize) {
        self.deleted_records.in_sync.retain(|(_, broker), _| *broker != id);
    }

    /// Checks the logs that a new process has opened.
    pub(super) fn check_recovered_log_starts(&mut self, id: usize, opened: &[TopicIdPartition]) {
        for key in opened {
            if let Some((voter, deleted)) = self.deleted_records.in_sync.get(&(*key, id)).copied()
                && voter == self.machines[id].voter
                && !self.was_ever_damaged(id, *key)
                // A follower that has missed a tombstone empties its log, and starts again at offset 0.
                && !self.oracle.records.is_compacted(*key)
            {
                self.check_deleted(*key, id, deleted, "was in sync and has restarted");
            }
        }
    }

    fn check_deleted(&mut self, key: TopicIdPartition, id: usize, deleted: Offset, role: &str) {
        let is_beyond_budget = self.is_beyond_budget(key);
        // The two starts differ only in a tiered partition. A replica with late metadata gets the committed log start before it leads.
        let process = self.machines[id].process.as_ref();
        let start = process.and_then(|process| process.log_start(key).max(process.local_start(key)));
        if let Some(start) = start.filter(|start| *start < deleted && !is_beyond_budget) {
            self.sim.violate(
                ViolationKind::DeletedRecordsReturned,
                format!("{key:?}: deleted below {deleted}, but the log of {id}, which {role}, starts at {start}"),
            );
        }
    }
}
