// SPDX-License-Identifier: Apache-2.0
//! Runs the jobs that change logs.
//!
//! As in the server (`Replica` in `broker/replication-tasks`), a job owns the log until it ends. Some jobs are slow. While one
//! runs, new batches are queued, and any other work that needs the log waits for the job to end.

use odradek_disk::{DiskOperation, Fault};
use odradek_model::TopicIdPartition;
use odradek_partition::{
    AppendError, AppendOutcome, CompletedWrite, FollowerJob, ProduceOutcome, TransactionRefusal, WriteJob,
};

use super::serving::DelayedOperation;
use super::{Input, Output, Process};
use crate::cluster::message::{ClientError, ProducedBatch, Response};

/// How many of a thousand jobs take a while.
const SLOW_JOBS: u64 = 50;
/// The longest time of a slow job.
const SLOW_MS: u64 = 60;

/// A job that has not ended.
#[derive(Debug)]
pub(super) enum LogJob {
    /// Writes queued batches.
    Write(WriteJob),
    /// Applies a response of the leader.
    Response(FollowerJob),
}

impl Process {
    /// Whether the next job takes a while. Its end is scheduled then.
    pub(super) fn is_slow_job(&mut self, key: TopicIdPartition) -> bool {
        let is_slow = self.random.per_mille(SLOW_JOBS);
        if is_slow {
            let after = self.random.between(1, SLOW_MS);
            self.out.push(Output::After(after, Input::FinishJob(key)));
        }
        is_slow
    }

    /// Writes the queued batches, unless a job has the log: its end writes them.
    pub(super) fn write_queued(&mut self, key: TopicIdPartition) {
        while let Some(job) = self.replicas.get_mut(&key).and_then(|replica| replica.partition.next_write()) {
            if self.is_slow_job(key) {
                if let Some(replica) = self.replicas.get_mut(&key) {
                    replica.job = Some(LogJob::Write(job));
                }
                return;
            }
            self.complete_write(key, job.run());
        }
    }

    /// As [`Self::write_queued`], for the batch of a producer. Some of these writes fail, as on a nearly full volume.
    pub(super) fn write_produced(&mut self, key: TopicIdPartition) {
        if self.random.per_mille(self.refusals.write)
            && let Some(job) = self.replicas.get_mut(&key).and_then(|replica| replica.partition.next_write())
        {
            self.disk.inject(Fault {
                operation: DiskOperation::Write,
                path_suffix: ".log".to_owned(),
                after: 0,
                times: 1,
            });
            let completed = job.run();
            self.disk.clear_faults();
            self.complete_write(key, completed);
        }
        self.write_queued(key);
    }

    /// Ends the job that has the log, if there is one, and those that follow from it. To be called before anything else
    /// that needs the log.
    pub(super) fn finish_job(&mut self, key: TopicIdPartition) {
        let wall_ms = self.wall_ms();
        while let Some(job) = self.replicas.get_mut(&key).and_then(|replica| replica.job.take()) {
            match job {
                LogJob::Write(job) => self.complete_write(key, job.run()),
                LogJob::Response(job) => _ = self.complete_response(key, job.run(wall_ms)),
            }
            let replica = self.replicas.get_mut(&key);
            if replica.is_some_and(|replica| replica.partition.take_awaited_step()) {
                self.resume_fetching(key);
            }
        }
    }

    fn complete_write(&mut self, key: TopicIdPartition, completed: CompletedWrite) {
        let Some(replica) = self.replicas.get_mut(&key) else { return };
        let (outcomes, effects) = replica.partition.complete_write(completed);
        for AppendOutcome { token, result } in outcomes {
            let Some(operation) = self.tokens.get(&token).copied() else { continue };
            let outcome = match result {
                Ok((appended, outcome)) => {
                    if let Some(DelayedOperation::Produce { base_offset, .. }) = self.operations.get_mut(&operation) {
                        *base_offset = Some(appended.base_offset);
                    }
                    outcome.map(Ok)
                }
                Err(error) => Some(Err(error)),
            };
            if let Some(outcome) = outcome {
                self.tokens.remove(&token);
                self.complete_append(operation, outcome);
            }
        }
        self.apply_effects(key, effects);
        self.check_log(key);
    }

    /// Ends the wait of an append, of a client or of a coordinator.
    pub(super) fn complete_append(&mut self, operation: u64, outcome: Result<ProduceOutcome, AppendError>) {
        let (from, call, key, base_offset, is_answered) = match self.operations.remove(&operation) {
            Some(DelayedOperation::Produce { from, call, key, base_offset, is_answered, .. }) => {
                (from, call, key, base_offset, is_answered)
            }
            Some(DelayedOperation::Journal { key, coordinator, wait }) => {
                return self.handle_journal_outcome(key, coordinator, wait, &outcome);
            }
            Some(DelayedOperation::Marker(write)) => return self.handle_marker_outcome(write, &outcome),
            _ => return,
        };
        // Read now: the epoch may have risen during the wait.
        let leader_epoch = self.replicas.get(&key).map_or(-1, |replica| replica.partition.leader_epoch());
        let produced = match (outcome, base_offset) {
            (Ok(ProduceOutcome::Committed), Some(base_offset)) => Ok(ProducedBatch { base_offset, leader_epoch }),
            (Err(AppendError::Log(odradek_log::AppendError::OutOfOrderSequence { .. })), _) => {
                Err(ClientError::OutOfOrderSequence { leader_epoch })
            }
            (
                Err(AppendError::Transaction(
                    TransactionRefusal::Concurrent | TransactionRefusal::CoordinatorUnavailable,
                )),
                _,
            ) => Err(ClientError::Retriable),
            (
                Err(
                    AppendError::Transaction(_)
                    | AppendError::Log(odradek_log::AppendError::InvalidProducerEpoch { .. }),
                ),
                _,
            ) => Err(ClientError::TransactionRefused),
            _ => Err(ClientError::Retriable),
        };
        if is_answered {
            self.respond(from, call, Response::Produce(produced));
        }
    }
}
