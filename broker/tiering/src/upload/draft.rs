// SPDX-License-Identifier: Apache-2.0
//! Turns the batches of a planned upload into an object, whose footer has the state of the log at the object's end.

use bytes::Bytes;
use odradek_log::{AbortedTransaction, LeaderEpochs, ProducerSnapshot, decompressed_size};
use odradek_model::{LeaderEpoch, LogStart, ObjectName, Offset, Planted, Timestamp, TopicIdPartition};
use odradek_records::Batches;

use super::ChainPosition;
use crate::{Footer, FooterState, FormatError, ObjectBuilder, ObjectList, PlantedBug};

/// An object ends once its records have this size after decompression, so that batches which expand a thousandfold occupy a thread for
/// less than a second. Ordinary records, which expand up to sixteenfold, still fill an object of 16 MiB.
const MAX_DECOMPRESSED_BYTES: usize = 256 << 20;

/// Why batches cannot be uploaded.
#[derive(Debug, thiserror::Error)]
pub enum DraftError {
    /// A batch is corrupt, or a reader would reject the object.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// A batch has a valid checksum but a corrupt length, so what follows it may be a part of a record's value
    /// (docs/protocol/log.md, "Batches inside a value").
    #[error("the batch at offset {0} lacks some of its records")]
    Incomplete(Offset),
    /// A batch contradicts the log's leader epochs. No checksum covers either, so one of them is damaged.
    #[error("the batch at offset {offset} has leader epoch {found}, but the log's leader epochs say {expected}")]
    Epoch {
        /// The base offset of the batch.
        offset: Offset,
        /// The epoch in the batch.
        found: LeaderEpoch,
        /// The epoch that the log has for this offset.
        expected: LeaderEpoch,
    },
}

/// Everything that is known about an object before its batches are read.
#[derive(Debug)]
pub struct DraftParts {
    /// The partition.
    pub key: TopicIdPartition,
    /// The name of its topic.
    pub topic_name: String,
    /// Where the object begins.
    pub position: ChainPosition,
    /// The epoch of the uploading leader.
    pub leader_epoch: LeaderEpoch,
    /// The object's id, which names its [uploader](crate::uploader). 0 stands for 1.
    pub id: u64,
    /// The committed log start.
    pub log_start: LogStart,
    /// The leader epochs of the log.
    pub epochs: LeaderEpochs,
    /// The producers before the first batch, or at the end of a gap.
    pub producers: ProducerSnapshot,
    /// `producer.id.expiration.ms`.
    pub producer_expiration_ms: i64,
    /// The wall clock.
    pub now_ms: Timestamp,
}

/// An object to which batches are still being added.
#[derive(Debug)]
pub struct ObjectDraft {
    parts: DraftParts,
    builder: ObjectBuilder,
    /// The end offset and the leader epoch of the last batch.
    last_batch: Option<(Offset, LeaderEpoch)>,
    /// See [`MAX_DECOMPRESSED_BYTES`].
    decompressed_bytes: usize,
    planted: Planted<PlantedBug>,
}

impl ObjectDraft {
    /// Begins an object in an empty builder.
    pub fn new(parts: DraftParts, builder: ObjectBuilder) -> Self {
        Self { parts, builder, last_batch: None, decompressed_bytes: 0, planted: Planted::default() }
    }

    /// The size of the batches so far.
    pub fn record_bytes(&self) -> usize {
        self.builder.record_bytes()
    }

    /// Adds whole batches. If the object is full before their end, returns the offset at which it has to end.
    ///
    /// # Errors
    /// Fails if a batch is corrupt, out of order, or has the wrong leader epoch. The draft must then be dropped.
    pub fn push(&mut self, batches: &[u8]) -> Result<Option<Offset>, DraftError> {
        for batch in Batches::new(batches) {
            let batch = batch.map_err(FormatError::from)?;
            self.builder.push(batch.bytes)?;
            let (header, found) = (batch.header, batch.header.partition_leader_epoch);
            self.decompressed_bytes +=
                decompressed_size(&batch).map_err(|_| DraftError::Incomplete(header.base_offset))?;
            if let Some(expected) = self.parts.epochs.epoch_at(header.last_offset()).filter(|epoch| *epoch != found) {
                return Err(DraftError::Epoch { offset: header.base_offset, found, expected });
            }
            if self.last_batch.is_none() && self.planted.has(PlantedBug::BaseFromFirstBatch) {
                self.parts.position.base = header.base_offset;
            }
            self.last_batch = Some((header.next_offset(), found));
            self.parts.producers.apply(batch.bytes, self.parts.now_ms);
            if self.decompressed_bytes >= MAX_DECOMPRESSED_BYTES {
                return Ok(Some(header.next_offset()));
            }
        }
        Ok(None)
    }

    /// Ends the object at `end`. `earlier` is the list of the object that it continues, and `aborted` contains all aborted
    /// transactions that overlap its offsets, even those whose markers come later.
    ///
    /// # Errors
    /// Fails if a reader would reject the object.
    pub fn finish(
        self,
        end: Offset,
        earlier: &ObjectList,
        mut aborted: Vec<AbortedTransaction>,
    ) -> Result<(Bytes, Footer), DraftError> {
        let Self { mut parts, builder, last_batch, planted, .. } = self;
        if planted.has(PlantedBug::AbortedMissingFromFooter) {
            aborted.retain(|transaction| transaction.last_offset < end);
        }
        parts.producers.expire(parts.now_ms, parts.producer_expiration_ms);
        let name = ObjectName {
            generation: parts.position.generation,
            base: parts.position.base,
            end,
            leader_epoch: parts.leader_epoch,
            id: parts.id.max(1),
            previous: parts.position.previous.map_or(0, |previous| previous.name.id),
        };
        let state = FooterState {
            topic_name: parts.topic_name,
            log_start: parts.log_start,
            // Replicas need not agree on the epoch of an offset without a batch.
            end_epoch: last_batch.filter(|(batch_end, _)| *batch_end == end).map_or(-1, |(_, epoch)| epoch),
            producers: parts.producers.encode().into(),
            epochs: parts.epochs.entries().iter().copied().filter(|entry| entry.start_offset < end).collect(),
            aborted,
        };
        Ok(builder.finish(parts.key, name, earlier, state, parts.now_ms)?)
    }
}

#[cfg(test)]
mod tests {
    use crc_fast::crc32_iscsi;
    use odradek_log::EpochEntry;
    use odradek_model::TopicId;
    use odradek_records::{BatchBuilder, BatchOptions};

    use super::*;
    use crate::decode_object;

    const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };

    /// Offsets 10 to 12, from an idempotent producer.
    fn batch(partition_leader_epoch: LeaderEpoch) -> Bytes {
        let options = BatchOptions { base_offset: 10, partition_leader_epoch, ..BatchOptions::default() };
        let mut builder =
            BatchBuilder::new(BatchOptions { producer_id: 7, producer_epoch: 0, base_sequence: 0, ..options });
        for _ in 0..3 {
            builder.append(1_000, None, Some(b"value".as_slice()), &[]);
        }
        builder.build()
    }

    /// The log start lies inside the batch.
    fn draft() -> ObjectDraft {
        let epochs = vec![EpochEntry { epoch: 2, start_offset: 11 }, EpochEntry { epoch: 3, start_offset: 13 }];
        let parts = DraftParts {
            key: KEY,
            topic_name: "orders".to_owned(),
            position: ChainPosition { generation: 1, base: 11, previous: None },
            leader_epoch: 3,
            id: 0,
            log_start: LogStart(11),
            epochs: LeaderEpochs::new(epochs),
            producers: ProducerSnapshot::default(),
            producer_expiration_ms: 60_000,
            now_ms: 1_000,
        };
        ObjectDraft::new(parts, ObjectBuilder::new(1_024, 0))
    }

    #[test]
    fn the_footer_has_the_state_at_the_end_of_the_object() {
        for (end, end_epoch, epochs) in [(13, 2, 1), (20, -1, 2)] {
            let mut draft = draft();
            draft.push(&batch(2)).unwrap();
            let (object, built) = draft.finish(end, &ObjectList::new(4), Vec::new()).unwrap();
            let (batches, Footer { entry, state, .. }) = decode_object(KEY, &built.entry.name, &object).unwrap();
            assert_eq!(batches, batch(2));
            assert_eq!((entry.name.base, entry.name.end, entry.name.id), (11, end, 1));
            assert_eq!((state.end_epoch, state.epochs.len()), (end_epoch, epochs));
            assert_ne!(state.producers, ProducerSnapshot::default().encode());
        }
    }

    #[test]
    fn a_shortened_batch_is_not_uploaded_even_if_its_checksum_is_valid() {
        let mut bytes = batch(2).to_vec();
        bytes.truncate(bytes.len() - 3);
        let (length, crc) = (bytes.len() as u32 - 12, crc32_iscsi(&bytes[21..]));
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        assert!(matches!(draft().push(&bytes), Err(DraftError::Incomplete(10))));
    }

    #[test]
    fn an_object_ends_early_if_its_records_are_too_large_after_decompression() {
        let mut draft = draft();
        draft.decompressed_bytes = MAX_DECOMPRESSED_BYTES - 1;
        let mut batches = batch(2).repeat(2);
        batches[batch(2).len()..][..8].copy_from_slice(&13_i64.to_be_bytes());
        assert_eq!(draft.push(&batches).unwrap(), Some(13));
        assert_eq!(draft.record_bytes(), batch(2).len());
    }

    #[test]
    fn a_batch_with_another_epoch_than_the_log_is_not_uploaded() {
        assert!(matches!(draft().push(&batch(6)), Err(DraftError::Epoch { offset: 10, found: 6, expected: 2 })));
    }
}
