// SPDX-License-Identifier: Apache-2.0
//! Runs the product's retention and its handling of DeleteRecords.

use odradek_model::{Offset, TopicIdPartition};
use odradek_partition::{DeleteOutcome, WaitToken};
use odradek_replication::jobs::{self, Deletion, LocalReplicas as _};

use super::{Input, Output, Process, ProcessObservation};
use crate::cluster::message::{CallId, ClientError, Response};
use crate::network::Endpoint;

/// The timeout in the request, below that of the client.
const DELETION_TIMEOUT_MS: u64 = 3_000;

impl Process {
    pub(super) fn apply_retention(&mut self) {
        let wall_ms = self.wall_ms();
        for replica in self.all_replicas() {
            let key = replica.key;
            // A response of the leader may raise the log start too.
            self.finish_job(key);
            let before = replica.reader.log_start_offset();
            let has_failed = jobs::apply_retention(self, &replica, wall_ms).is_err();
            let partition = &self.replicas[&key].partition;
            let (start, left) = if has_failed {
                // It may have deleted segments, but only committed ones.
                (partition.high_watermark(), None)
            } else {
                (partition.log_start_offset(), Some(partition.size_bytes()))
            };
            if start > before {
                self.out.push(Output::Observed(ProcessObservation::LogStartRaised { key, start, left }));
            }
        }
    }

    pub(super) fn delete_records(&mut self, from: Endpoint, call: CallId, key: TopicIdPartition, offset: Offset) {
        let token = WaitToken(self.number());
        self.deletions.insert(token, (from, call));
        self.out.push(Output::After(DELETION_TIMEOUT_MS, Input::DeletionExpired(key, token)));
        let replica = self.find_replica(key).filter(|_| self.is_serving);
        let deletion = replica.map(|replica| Deletion { replica, offset: Some(offset), token });
        if !matches!(jobs::delete_records(self, deletion.as_slice())[..], [Ok(_)]) {
            self.expire_deletion(key, token);
        }
        self.check_log(key);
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
