// SPDX-License-Identifier: Apache-2.0
//! Aborts transactions that exceed their timeout, and removes transactional ids that are no longer used.

use std::sync::Arc;

use tracing::info;

use super::journalling::{Change, MAX_APPEND_BYTES};
use super::{Completion, Timer, TransactionCoordinator};
use crate::metadata::TransactionState;
use crate::planted::PlantedBug;
use crate::records::partitions_bytes;

impl TransactionCoordinator {
    pub(super) fn schedule_checks(&mut self) {
        self.timers.schedule(Timer::AbortTimedOut, self.after(self.settings.abort_interval_ms));
        self.timers.schedule(Timer::RemoveExpired, self.after(self.settings.expiration_interval_ms));
    }

    /// Aborts the transactions that have been open for longer than their timeout. Their producers are fenced, so they
    /// cannot write to the next transaction what belonged to this one.
    pub(super) fn abort_timed_out_transactions(&mut self) {
        let mut changes = Vec::new();
        for (id, since) in &self.open_since {
            let Ok(Some(metadata)) = self.settled(id) else { continue };
            if self.now.millis_since(*since) <= i64::from(metadata.timeout_ms) {
                continue;
            }
            let mut fenced = self.fenced(metadata);
            if self.settings.planted.has(PlantedBug::TimeoutKeepsEpoch) {
                fenced.producer = metadata.producer;
            }
            info!(transactional_id = %id, producer = %metadata.producer, "transaction timed out; aborting it");
            changes.push((Arc::clone(id), Some(fenced)));
        }
        self.append_in_batches(changes);
        self.timers.schedule(Timer::AbortTimedOut, self.after(self.settings.abort_interval_ms));
    }

    /// Removes the ids without an open transaction that have not changed for `transactional.id.expiration.ms`.
    pub(super) fn remove_expired_ids(&mut self) {
        let is_expired = |id: &str| {
            let Ok(Some(metadata)) = self.settled(id) else { return false };
            let idle_ms = self.wall_ms.saturating_sub(metadata.updated_ms);
            metadata.state != TransactionState::Ongoing && idle_ms >= self.settings.id_expiration_ms
        };
        let expired: Vec<Change> =
            self.transactions.keys().filter(|id| is_expired(id)).map(|id| (Arc::clone(id), None)).collect();
        if !expired.is_empty() {
            info!(ids = expired.len(), "removing expired transactional ids");
        }
        self.append_in_batches(expired);
        self.timers.schedule(Timer::RemoveExpired, self.after(self.settings.expiration_interval_ms));
    }

    /// Appends independent changes in several appends, each small enough for one batch (KAFKA-13099).
    fn append_in_batches(&mut self, changes: Vec<Change>) {
        let mut batch = Vec::new();
        let mut bytes = 0;
        for change in changes {
            bytes += approximate_bytes(&change);
            batch.push(change);
            if bytes >= MAX_APPEND_BYTES {
                self.append(std::mem::take(&mut batch), Completion::Nothing);
                bytes = 0;
            }
        }
        if !batch.is_empty() {
            self.append(batch, Completion::Nothing);
        }
    }
}

fn approximate_bytes((id, value): &Change) -> usize {
    id.len() + 100 + value.as_ref().map_or(0, |metadata| partitions_bytes(&metadata.partitions))
}
