// SPDX-License-Identifier: Apache-2.0
//! Checks the last known ISR, which lists the candidates for an election after a loss of power. `eligible` takes that
//! list from the controller.
//!
//! A replica may be dropped from the list only if a registered process could have committed records without that
//! replica (replication.md, "Loss of power").

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_metadata::Image;
use odradek_model::LogPosition;
use uuid::Uuid;

use super::World;
use super::eligible::changed_partitions;
use crate::ViolationKind;

/// How much metadata the processes had when they ended.
#[derive(Debug, Default)]
pub(super) struct EndedProcesses {
    /// The incarnation that was started last, by broker.
    newest: BTreeMap<usize, Uuid>,
    /// The end of the metadata log as the next process found it, by incarnation.
    metadata_ends: BTreeMap<Uuid, LogPosition>,
}

impl EndedProcesses {
    /// A process has opened its metadata log. On a full disk it cannot store where that ends, so nothing is demanded.
    pub(super) fn note_start(&mut self, id: usize, (incarnation, log_end): (Uuid, LogPosition), is_full: bool) {
        if let Some(previous) = self.newest.insert(id, incarnation).filter(|_| !is_full) {
            self.metadata_ends.insert(previous, log_end);
        }
    }
}

impl World {
    pub(super) fn check_last_known_isr(&mut self, before: &Image) {
        let image = Arc::clone(&self.newest_image);
        for (key, earlier, partition) in changed_partitions(before, &image) {
            // A leader clears the list when it changes the ISR, and an image with several changes may hide one.
            let Some(earlier) = earlier.filter(|earlier| earlier.partition_epoch + 1 == partition.partition_epoch)
            else {
                continue;
            };
            if partition.leader.is_some() || partition.replicas != earlier.replicas {
                continue;
            }
            let registered = partition.replicas.iter().filter_map(|id| before.broker(*id).zip(image.broker(*id)));
            let ended = registered.filter(|(old, new)| old.incarnation != new.incarnation);
            let ends: Option<Vec<_>> =
                ended.map(|(old, _)| self.ended_processes.metadata_ends.get(&old.incarnation).copied()).collect();
            let Some(known) = ends.and_then(|ends| ends.into_iter().max()) else { continue };
            for replica in earlier.last_known_isr.iter().filter(|replica| replica.left_at > known) {
                if !partition.last_known_isr.iter().any(|kept| kept.broker == replica.broker) {
                    self.sim.violate(
                        ViolationKind::CandidateDropped,
                        format!("{key:?} has dropped the candidate {replica:?}, whose removal no leader knew"),
                    );
                }
            }
        }
    }
}
