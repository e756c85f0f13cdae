// SPDX-License-Identifier: Apache-2.0
//! Removes the source's producers from the log of a mirror that has ended
//! (docs/decisions/0051-a-mirror-is-a-leaders-input.md).
//!
//! Both clusters count producer ids from 0, so a local batch could be taken for a duplicate of a mirrored one, and a local marker
//! could commit the source's records. Before a leader accepts any batch, it therefore appends *the ending*: an abort marker for
//! each open transaction, and then a clearing record.
//!
//! A power loss or an election can remove any suffix of the ending, so every later leader checks the log again. It reads no batch
//! for that, since the last one may be damaged or only in the bucket. Instead, each marker that precedes the clearing record has
//! [`ENDING_COORDINATOR_EPOCH`]. The producer state keeps that value, also in snapshots, until the clearing record removes it.

use odradek_log::{AppendError, CountedGaps, LogError, ProducerDescription};
use odradek_model::{LeaderEpoch, Timestamp, TopicPartition, TransactionVersion};
use odradek_records::{BatchBuilder, TransactionMarker};

use super::Partition;
use crate::leader::{LeaderInput, Leadership};
use crate::planted::PlantedBug;

/// The coordinator epoch of the markers that end the source's transactions. No coordinator reaches it, and the broker has to
/// reject it in the markers that it receives.
pub const ENDING_COORDINATOR_EPOCH: i32 = i32::MAX;

impl Partition {
    /// Sets the time of day for the batches that the replica writes when it becomes the leader.
    pub fn set_time_of_day(&mut self, now_ms: Timestamp) {
        self.now_ms = now_ms;
    }

    /// Whether the log may still contain producer state of a mirror's source, although `leadership` accepts producers. Requires
    /// that no job has the log.
    pub(super) fn needs_ending(&mut self, leadership: &Leadership) -> bool {
        let Some(ended_epoch) = leadership.ended_epoch.filter(|_| leadership.input == LeaderInput::Producers) else {
            return false;
        };
        if self.planted.has(PlantedBug::MirrorEndNotRepeated) && leadership.leader_epoch > ended_epoch {
            return false;
        }
        if self.last_batch_epoch() < Some(ended_epoch) {
            return true;
        }
        let log = &*self.log.get();
        let transaction_epoch = |producer: &ProducerDescription| log.epoch_at(producer.transaction_start?);
        // The state of an ending's marker expires like any other, but the transactions that the ending did not reach stay open.
        let is_of_source = |producer: ProducerDescription| {
            producer.coordinator_epoch == ENDING_COORDINATOR_EPOCH
                || transaction_epoch(&producer).is_some_and(|epoch| epoch < ended_epoch)
        };
        // A local transaction proves that the ending was complete, even if damage has hidden the clearing record since.
        let is_local = |producer: ProducerDescription| transaction_epoch(&producer) >= Some(ended_epoch);
        log.producers().any(is_of_source) && !log.producers().any(is_local)
    }

    /// The leader epoch of the last batch, which may be in the bucket. `None` if all batches are deleted, since the log's latest
    /// epoch may belong to a leader that has written nothing.
    fn last_batch_epoch(&self) -> Option<LeaderEpoch> {
        let log_end = self.log.log_end_offset();
        let uploaded = self.tiered_end_epoch().filter(|_| self.tiered_end() == log_end);
        uploaded.or_else(|| self.log.epoch_at(log_end - 1))
    }

    /// Appends the ending in `leader_epoch`. After an error, a part of it may be in the log, and the replica must not lead.
    pub(super) fn append_ending(&mut self, leader_epoch: LeaderEpoch) -> Result<(), LogError> {
        let (planted, now_ms, high_watermark) = (self.planted, self.now_ms, self.high_watermark);
        let log = self.log.get();
        let start = log.log_end_offset();
        let needs_abort = |producer: &ProducerDescription| {
            producer.transaction_start.is_some() && !planted.has(PlantedBug::MirrorEndWithoutAborts)
        };
        let (mut batches, mut next) = (Vec::new(), start);
        for producer in log.producers().filter(needs_abort) {
            let abort = TransactionMarker {
                producer: producer.producer,
                coordinator_epoch: ENDING_COORDINATOR_EPOCH,
                is_commit: false,
                version: TransactionVersion::V1,
            };
            let mut marker = BatchBuilder::marker(abort, now_ms);
            marker.assign(next, leader_epoch, None);
            marker.write_to(&mut batches);
            next += 1;
        }
        if !planted.has(PlantedBug::MirrorEndWithoutClearing) {
            batches.extend_from_slice(&BatchBuilder::clearing_record(next, leader_epoch));
        }
        let appended = log.append_copied(&batches, high_watermark, CountedGaps::Committed, now_ms);
        let log_end = log.log_end_offset();
        if log_end > start {
            self.waits.record_append(log_end, batches.len());
        }
        appended.map_err(|error| match error {
            AppendError::Disk(error) => LogError::Disk(error),
            AppendError::Failed { dir } => LogError::Failed { dir },
            error => unreachable!("the ending is valid and continues the log: {error}"),
        })?;
        if next > start {
            let TopicPartition { topic, partition } = &self.id.topic_partition;
            tracing::info!(
                %topic, partition, transactions = next - start,
                "the mirror has ended; aborted the source's open transactions"
            );
        }
        Ok(())
    }
}
