// SPDX-License-Identifier: Apache-2.0
//! Handles DeleteRecords by making the same calls as the server (`api/delete_records.rs`).

use odradek_model::{Offset, TopicIdPartition};
use odradek_partition::{DeleteOutcome, WaitToken};

use super::{Input, Output, Process};
use crate::cluster::message::{CallId, ClientError, Response};
use crate::network::Endpoint;

/// The timeout in the request, below that of the client.
const DELETION_TIMEOUT_MS: u64 = 3_000;

impl Process {
    pub(super) fn delete_records(&mut self, from: Endpoint, call: CallId, key: TopicIdPartition, offset: Offset) {
        let token = WaitToken(self.number());
        self.deletions.insert(token, (from, call));
        self.out.push(Output::After(DELETION_TIMEOUT_MS, Input::DeletionExpired(key, token)));
        if self.start_deletion(key, token, offset).is_none() {
            self.complete_deletion(token, DeleteOutcome::NotLeader);
        }
    }

    /// `None` after any error.
    fn start_deletion(&mut self, key: TopicIdPartition, token: WaitToken, offset: Offset) -> Option<()> {
        let partition = &self.replicas.get(&key).filter(|_| self.is_serving)?.partition;
        let offset = partition.deletion_offset(Some(offset)).ok()?;
        let advanced = self.maintain_log(key, |job| job.advance_log_start(offset));
        self.check_log(key);
        self.write_queued(key);
        advanced?.ok()?;
        if !self.write_checkpoints() || self.has_ended {
            return None;
        }
        let effects = self.replicas.get_mut(&key)?.partition.wait_deletion(token, offset).ok()?;
        self.apply_effects(key, effects);
        Some(())
    }

    pub(super) fn complete_deletion(&mut self, token: WaitToken, outcome: DeleteOutcome) {
        let Some((from, call)) = self.deletions.remove(&token) else { return };
        let result = if outcome == DeleteOutcome::NotLeader { Err(ClientError::Retriable) } else { Ok(()) };
        self.respond(from, call, Response::DeleteRecords(result));
    }

    pub(super) fn expire_deletion(&mut self, key: TopicIdPartition, token: WaitToken) {
        if let Some(replica) = self.replicas.get_mut(&key) {
            replica.partition.cancel(token);
        }
        self.complete_deletion(token, DeleteOutcome::NotLeader);
    }
}
