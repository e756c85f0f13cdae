// SPDX-License-Identifier: Apache-2.0
//! Turns a response of another cluster, the *source* of a mirror, into batches that continue a log at the same offsets
//! (docs/decisions/0051-a-mirror-is-a-leaders-input.md).
//!
//! The source is not trusted, so its records are validated like those of a producer. Unlike a producer's, they may have gaps and
//! transaction markers, and the topic's limits on size and time do not apply. Must not depend on the log or on producer state.

use std::ops::Range;

use bytes::Bytes;
use odradek_model::{LeaderEpoch, NO_SEQUENCE, Offset};
use thiserror::Error;

use crate::batch::{Batch, Batches};
use crate::builder::{BatchBuilder, BatchOptions};
use crate::codec::MAX_DECOMPRESSED_BYTES;
use crate::control::ControlRecord;
use crate::header::{BatchError, BatchHeader, HEADER_BYTES, MAGIC_AT, assign, increment_sequence};

/// The most offsets of one empty batch. The offsets within a segment have 31 bits, and clients add them up in 32 bits.
const MAX_FILLER_OFFSETS: Offset = 1 << 30;
/// The longest gap. A partition with a million records a second needs 50 days for it. Its empty batches have 250 KB.
const MAX_GAP: Offset = 1 << 42;

/// Why the first batch of a response cannot be copied. Repeating the fetch does not help, unless the bytes were damaged on the way.
#[derive(Debug, Error, PartialEq, Eq, Clone)]
pub enum SourceBatchError {
    /// The source stores these records in the format 0 or 1, or the bytes are no records.
    #[error("the records have the format {0}, but only the format 2 can be mirrored")]
    Format(u8),
    /// The batch is corrupt or malformed.
    #[error(transparent)]
    Invalid(#[from] BatchError),
    /// The header contradicts itself or the records.
    #[error("the batch at offset {offset} is invalid: {reason}")]
    Inconsistent {
        /// The batch's base offset.
        offset: Offset,
        /// What is wrong.
        reason: &'static str,
    },
    /// The source has other batches than those that were copied before.
    #[error("the batch at offset {offset} overlaps with the copied records, which end at {log_end}")]
    Overlap {
        /// The batch's base offset.
        offset: Offset,
        /// The offset that was requested.
        log_end: Offset,
    },
    /// The source has returned records that it has not committed.
    #[error("the batch at offset {offset} ends above the source's high watermark {high_watermark}")]
    Uncommitted {
        /// The batch's base offset.
        offset: Offset,
        /// The value in the response.
        high_watermark: Offset,
    },
    /// More than 2^42 offsets are missing before the batch.
    #[error("the batch at offset {offset} follows a gap of more than 2^42 offsets")]
    Gap {
        /// The batch's base offset.
        offset: Offset,
    },
}

/// One or more valid batches of one leader epoch, without a gap between them.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct MirroredBatches {
    bytes: Bytes,
    offsets: Range<Offset>,
    leader_epoch: LeaderEpoch,
}

impl MirroredBatches {
    /// Validates the `records` of a fetch from `log_end`, gives them this cluster's `leader_epoch`, and puts empty batches into
    /// their gaps. Returns `None` if there is no complete batch.
    ///
    /// The result may end before the response does, and the caller then fetches the rest again. It ends before an invalid batch,
    /// and once [`MAX_DECOMPRESSED_BYTES`] of records were validated or 2^42 offsets were filled. That bounds the work for any response.
    ///
    /// # Errors
    /// Fails if the first batch is invalid.
    pub fn from_response(
        records: &[u8],
        high_watermark: Offset,
        log_end: Offset,
        leader_epoch: LeaderEpoch,
    ) -> Result<Option<Self>, SourceBatchError> {
        // An old message can be shorter than a batch's header, and would be taken for an incomplete batch for ever.
        if let Some(&magic) = records.get(MAGIC_AT).filter(|magic| **magic != 2) {
            return Err(SourceBatchError::Format(magic));
        }
        let mut bytes = Vec::with_capacity(records.len());
        let (mut next, mut filled, mut validated) = (log_end, 0, 0);
        for batch in Batches::new(records) {
            let checked = batch.map_err(SourceBatchError::from).and_then(|batch| {
                check_offsets(&batch, next, high_watermark)?;
                Ok((batch, check_contents(&batch)?))
            });
            let (batch, size) = match checked {
                Ok(checked) => checked,
                Err(SourceBatchError::Invalid(BatchError::Incomplete { .. })) => break,
                Err(error) if bytes.is_empty() => return Err(error),
                Err(_) => break,
            };
            let base_offset = batch.header.base_offset;
            fill(&mut bytes, next..base_offset, leader_epoch);
            let position = bytes.len();
            bytes.extend_from_slice(batch.bytes);
            assign(&mut bytes[position..], base_offset, leader_epoch, None);
            (filled, validated) = (filled + (base_offset - next), validated + size);
            next = batch.header.next_offset();
            if filled >= MAX_GAP || validated >= MAX_DECOMPRESSED_BYTES {
                break;
            }
        }
        Ok((next > log_end).then(|| Self { bytes: bytes.into(), offsets: log_end..next, leader_epoch }))
    }

    /// Moves a log's end up to the source's `log_start`, with empty batches and a clearing record at the last offset. The clearing
    /// record is needed because the skipped offsets may have contained markers.
    ///
    /// # Errors
    /// Fails if more than 2^42 offsets would be skipped.
    ///
    /// # Panics
    /// If `log_start` is not above `log_end`.
    pub fn skipping(log_end: Offset, log_start: Offset, leader_epoch: LeaderEpoch) -> Result<Self, SourceBatchError> {
        assert!(log_start > log_end, "there is nothing to skip");
        if log_start - log_end > MAX_GAP {
            return Err(SourceBatchError::Gap { offset: log_start });
        }
        let mut bytes = Vec::new();
        fill(&mut bytes, log_end..log_start - 1, leader_epoch);
        bytes.extend_from_slice(&BatchBuilder::clearing_record(log_start - 1, leader_epoch));
        Ok(Self { bytes: bytes.into(), offsets: log_end..log_start, leader_epoch })
    }

    /// The part of a source's batch from `first` on, for a log that begins within that batch. DeleteRecords can leave such a batch,
    /// and a log can only append a batch that begins at its end. The records keep their offsets, timestamps and sequence numbers.
    ///
    /// # Errors
    /// Fails if the batch is invalid.
    ///
    /// # Panics
    /// If `first` is not an offset of the batch, or is its base offset.
    pub fn trimmed(
        batch: &Batch<'_>,
        first: Offset,
        high_watermark: Offset,
        leader_epoch: LeaderEpoch,
    ) -> Result<Self, SourceBatchError> {
        let header = &batch.header;
        assert!(header.base_offset < first && first < header.next_offset(), "the batch does not contain the offset");
        check_offsets(batch, header.base_offset, high_watermark)?;
        check_contents(batch)?;
        let dropped = (first - header.base_offset) as i32;
        let has_sequence = header.base_sequence != NO_SEQUENCE;
        let mut builder = BatchBuilder::new(BatchOptions {
            compression: header.compression()?,
            timestamp_type: header.timestamp_type(),
            base_offset: first,
            partition_leader_epoch: leader_epoch,
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: if has_sequence { increment_sequence(header.base_sequence, dropped) } else { NO_SEQUENCE },
            transactional: header.is_transactional(),
            control: false,
        });
        let (records, mut end) = (batch.records()?, first);
        for record in records.iter().flatten().filter(|record| record.offset_delta >= dropped) {
            let headers: Vec<_> = record.headers.iter().collect();
            let timestamp = header.record_timestamp(record.timestamp_delta);
            builder.append_at(record.offset_delta - dropped, timestamp, record.key, record.value, &headers);
            end = header.base_offset + Offset::from(record.offset_delta) + 1;
        }
        let mut bytes = if builder.is_empty() { Vec::new() } else { builder.build().to_vec() };
        fill(&mut bytes, end..header.next_offset(), leader_epoch);
        Ok(Self { bytes: bytes.into(), offsets: first..header.next_offset(), leader_epoch })
    }

    /// The headers of the batches, in their order.
    pub fn headers(&self) -> impl Iterator<Item = BatchHeader> {
        Batches::new(&self.bytes).map(|batch| batch.expect("the batches were validated").header)
    }

    /// The batches, concatenated.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// All offsets of the batches.
    pub fn offsets(&self) -> Range<Offset> {
        self.offsets.clone()
    }

    /// The leader epoch of all batches.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }
}

fn check_offsets(batch: &Batch<'_>, log_end: Offset, high_watermark: Offset) -> Result<(), SourceBatchError> {
    let offset = batch.header.base_offset;
    if offset < log_end {
        Err(SourceBatchError::Overlap { offset, log_end })
    } else if batch.header.next_offset() > high_watermark {
        Err(SourceBatchError::Uncommitted { offset, high_watermark })
    } else if offset - log_end > MAX_GAP {
        Err(SourceBatchError::Gap { offset })
    } else {
        Ok(())
    }
}

/// Returns the size of the decompressed records.
fn check_contents(batch: &Batch<'_>) -> Result<usize, SourceBatchError> {
    let header = &batch.header;
    let require = |holds: bool, reason| {
        if holds { Ok(()) } else { Err(SourceBatchError::Inconsistent { offset: header.base_offset, reason }) }
    };
    batch.verify()?;
    require(header.base_sequence >= NO_SEQUENCE, "its sequence number is negative")?;
    require(header.has_producer_id() || !header.is_transactional(), "it is transactional, but has no producer id")?;
    require(!header.is_control() || header.last_offset_delta == 0, "it is a control batch with several offsets")?;
    let records = batch.records()?;
    let mut lowest_delta = 0;
    for record in records.iter() {
        let record = record.map_err(BatchError::from)?;
        let delta = i64::from(record.offset_delta);
        require((lowest_delta..=header.last_offset_delta.into()).contains(&delta), "its offsets are out of order")?;
        lowest_delta = delta + 1;
        // Retention and searches by time look only at the header.
        require(
            header.record_timestamp(record.timestamp_delta) <= header.max_timestamp,
            "its maximum timestamp is too low",
        )?;
        if header.is_control() {
            match ControlRecord::parse(record.key, record.value).map_err(BatchError::from)? {
                ControlRecord::Abort { .. } | ControlRecord::Commit { .. } => {
                    require(header.is_transactional(), "it is a marker outside of a transaction")?;
                }
                ControlRecord::ClearProducers => require(!header.has_producer_id(), "it clears only one producer")?,
                // Such a record may change the meaning of the records around it.
                ControlRecord::Other { .. } => require(false, "its control record has an unknown type")?,
            }
        }
    }
    Ok(records.size_bytes())
}

/// Appends empty batches for these offsets.
fn fill(bytes: &mut Vec<u8>, offsets: Range<Offset>, leader_epoch: LeaderEpoch) {
    for first in offsets.clone().step_by(MAX_FILLER_OFFSETS as usize) {
        bytes.extend(empty_batch(first, (offsets.end - first).min(MAX_FILLER_OFFSETS), leader_epoch));
    }
}

/// A batch with `count` offsets, and without a record, a producer or a timestamp.
fn empty_batch(base_offset: Offset, count: Offset, partition_leader_epoch: LeaderEpoch) -> [u8; HEADER_BYTES] {
    let mut builder =
        BatchBuilder::new(BatchOptions { base_offset, partition_leader_epoch, ..BatchOptions::default() });
    builder.append_at((count - 1) as i32, -1, None, None, &[]);
    Batch::parse(&builder.build()).expect("the builder returns a valid batch").without_records()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Compression;
    use crate::header::checksum_of_parts;

    const EPOCH: LeaderEpoch = 4;

    /// A batch of the source with records at these offsets, in its epoch 90.
    fn batch_with(options: BatchOptions, offsets: &[Offset]) -> Vec<u8> {
        let mut builder =
            BatchBuilder::new(BatchOptions { base_offset: offsets[0], partition_leader_epoch: 90, ..options });
        for offset in offsets {
            builder.append_at((offset - offsets[0]) as i32, 1, Some(&[0; 4]), Some(&[0; 6]), &[]);
        }
        builder.build().to_vec()
    }

    fn batch(offsets: &[Offset]) -> Vec<u8> {
        batch_with(BatchOptions { compression: Compression::Lz4, ..BatchOptions::idempotent(7, 0, 0) }, offsets)
    }

    fn copy(records: &[u8], log_end: Offset) -> Result<Option<MirroredBatches>, SourceBatchError> {
        MirroredBatches::from_response(records, 1 << 50, log_end, EPOCH)
    }

    #[test]
    fn gaps_are_filled_and_only_the_leader_epoch_changes() {
        let far = 10 + (1 << 31) + 5;
        let response = [batch(&[5, 7, 9]), batch(&[far])];
        let copied = copy(&response.concat(), 3).unwrap().unwrap();
        let batches: Vec<_> = Batches::new(copied.bytes()).map(Result::unwrap).collect();
        let shape =
            |batch: &Batch<'_>| (batch.header.base_offset, batch.header.next_offset(), batch.header.record_count);
        let (second, third) = (10 + (1 << 30), 10 + (1 << 31));
        let expected = [(3, 5, 0), (5, 10, 3), (10, second, 0), (second, third, 0), (third, far, 0), (far, far + 1, 1)];
        assert_eq!(batches.iter().map(shape).collect::<Vec<_>>(), expected);
        assert!(batches.iter().all(|batch| batch.verify().is_ok() && batch.header.partition_leader_epoch == EPOCH));
        assert_eq!(batches[1].bytes[MAGIC_AT..], response[0][MAGIC_AT..]);
        assert_eq!(copied.offsets(), 3..far + 1);
    }

    #[test]
    fn an_invalid_batch_fails_only_once_the_valid_ones_before_it_are_copied() {
        let mut corrupt = batch(&[1]);
        *corrupt.last_mut().unwrap() ^= 1;
        let control = BatchOptions { control: true, ..BatchOptions::transactional(7, 0, -1) };
        let mut old_format = batch(&[1])[..30].to_vec();
        old_format[MAGIC_AT] = 1;
        let mut unknown_type = BatchBuilder::new(BatchOptions { base_offset: 1, ..control });
        unknown_type.append(1, Some(&[0, 0, 0, 7]), None, &[]);
        let mut too_old = batch(&[1]);
        let header = BatchHeader { max_timestamp: 0, ..Batch::parse(&too_old).unwrap().header };
        let crc = checksum_of_parts(&header.to_prefix(), &too_old[HEADER_BYTES..]);
        too_old[..HEADER_BYTES].copy_from_slice(&BatchHeader { crc, ..header }.to_prefix());
        for (invalid, expected) in [
            (too_old, "maximum timestamp"),
            (corrupt, "checksum"),
            (old_format, "the format 1"),
            (batch(&[0, 1]), "overlaps"),
            (batch(&[1 << 50]), "above the source's high watermark"),
            (batch(&[2 + MAX_GAP]), "follows a gap"),
            (batch_with(BatchOptions::idempotent(7, 0, -2), &[1]), "sequence number"),
            (batch_with(BatchOptions::transactional(-1, 0, 0), &[1]), "no producer id"),
            (batch_with(control, &[1, 2]), "several offsets"),
            (batch_with(BatchOptions { transactional: false, ..control }, &[1]), "outside of a transaction"),
            (unknown_type.build().to_vec(), "unknown type"),
        ] {
            let error = copy(&invalid, 1).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert_eq!(copy(&[batch(&[0]), invalid].concat(), 0).unwrap().unwrap().offsets(), 0..1);
        }
        let valid = [batch_with(control, &[0]), BatchBuilder::clearing_record(1, 90).to_vec()];
        assert_eq!(copy(&valid.concat(), 0).unwrap().unwrap().offsets(), 0..2);
    }

    #[test]
    fn a_trimmed_batch_keeps_the_offsets_and_sequence_numbers_of_its_remaining_records() {
        let bytes = batch(&[5, 6, 8, 9]);
        let trimmed = MirroredBatches::trimmed(&Batch::parse(&bytes).unwrap(), 7, 10, EPOCH).unwrap();
        let rest = Batch::parse(trimmed.bytes()).unwrap();
        let deltas: Vec<_> = rest.records().unwrap().iter().map(|record| record.unwrap().offset_delta).collect();
        assert_eq!((trimmed.offsets(), rest.header.base_sequence, deltas), (7..10, 2, vec![1, 2]));
        assert_eq!(copy(trimmed.bytes(), 7), Ok(Some(trimmed)));
    }

    #[test]
    fn skipped_offsets_end_with_a_clearing_record() {
        for log_start in [4, 5, 1 << 32] {
            let skipped = MirroredBatches::skipping(3, log_start, EPOCH).unwrap();
            let last = skipped.headers().last().unwrap();
            assert!(last.is_control() && last.next_offset() == log_start);
            assert_eq!(copy(skipped.bytes(), 3), Ok(Some(skipped)));
        }
        assert!(MirroredBatches::skipping(0, Offset::MAX, EPOCH).is_err());
    }

    #[test]
    fn an_incomplete_batch_is_left_for_the_next_fetch() {
        let whole = batch(&[0]);
        assert!((0..whole.len()).all(|size| copy(&whole[..size], 0) == Ok(None)));
    }

    #[test]
    fn the_work_for_a_response_is_bounded() {
        let sparse: Vec<u8> = (1..200).flat_map(|number| batch(&[number * MAX_GAP])).collect();
        assert_eq!(copy(&sparse, 0).unwrap().unwrap().offsets(), 0..MAX_GAP + 1);
        let mut bomb = BatchBuilder::new(BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() });
        bomb.append(1, None, Some(&vec![0; MAX_DECOMPRESSED_BYTES / 2]), &[]);
        let bomb = bomb.build();
        let mut bombs = bomb.repeat(50);
        (0..).zip(bombs.chunks_mut(bomb.len())).for_each(|(offset, bytes)| assign(bytes, offset, 90, None));
        assert_eq!(copy(&bombs, 0).unwrap().unwrap().offsets(), 0..2);
    }
}
