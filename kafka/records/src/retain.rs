// SPDX-License-Identifier: Apache-2.0
//! Removes records from stored batches, for compaction (`MemoryRecords.filterTo` in Kafka).
//!
//! The offsets, sequence numbers and leader epoch of a batch never change, so a consumer notices only gaps in the
//! offsets. The remaining records are copied unchanged. Unlike in Kafka, the base timestamp changes only when a new
//! delete horizon is set.

use crate::batch::Batch;
use crate::codec::{Compression, MAX_DECOMPRESSED_BYTES, compress_into};
use crate::header::{BatchError, BatchHeader, HEADER_BYTES, LENGTH_PREFIX_BYTES, checksum_of};
use crate::record::{MalformedRecord, Record};
use crate::varint::{Cursor, NextByte, read_varint, read_varlong, varlong_bytes, write_varlong};

use odradek_model::{Offset, Timestamp, TimestampType};

/// What [`Batch::retain`] leaves of a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RetainedBatch {
    /// All records. The stored bytes stay as they are.
    Unchanged,
    /// The new batch, with fewer records or with a delete horizon.
    Rewritten(Vec<u8>),
    /// No record. [`Batch::without_records`] returns a batch that keeps the offsets.
    Empty,
}

impl Batch<'_> {
    /// Keeps the records for which `keep` returns true. If a tombstone or a control record remains and the batch has no
    /// delete horizon yet, it gets `delete_horizon_ms`, if given (KIP-534). Verify the checksum first: the new batch has a new one.
    ///
    /// Allocates up to four times [`crate::MAX_DECOMPRESSED_BYTES`], for a batch that decompresses to that size.
    ///
    /// # Errors
    /// Fails if the records are malformed.
    pub fn retain(
        &self,
        delete_horizon_ms: Option<Timestamp>,
        mut keep: impl FnMut(Offset, &Record<'_>) -> bool,
    ) -> Result<RetainedBatch, BatchError> {
        let header = &self.header;
        let records = self.records()?;
        let all: &[u8] = records.bytes();
        let mut kept = KeptRecords::new(all);
        let mut rest = all;
        for _ in 0..header.record_count {
            let (record, after) = Record::parse(rest)?;
            let offset = header.base_offset.saturating_add(i64::from(record.offset_delta));
            if keep(offset, &record) {
                kept.keep(&rest[..rest.len() - after.len()]);
                kept.max_timestamp = kept.max_timestamp.max(header.record_timestamp(record.timestamp_delta));
                kept.has_tombstone |= record.value.is_none() || header.is_control();
            } else {
                kept.drop_from(all.len() - rest.len());
            }
            rest = after;
        }
        if !rest.is_empty() {
            return Err(MalformedRecord::Count.into());
        }
        if kept.count == 0 {
            return Ok(RetainedBatch::Empty);
        }
        let delete_horizon_ms =
            delete_horizon_ms.filter(|_| kept.has_tombstone && header.delete_horizon_ms().is_none());
        if kept.copied.is_none() && delete_horizon_ms.is_none() {
            return Ok(RetainedBatch::Unchanged);
        }
        Ok(RetainedBatch::Rewritten(kept.into_batch(header, delete_horizon_ms)?))
    }

    /// The batch without its records (`DefaultRecordBatch.writeEmptyHeader`). It keeps the offsets, the leader epoch
    /// and the last sequence number of its producer.
    pub fn without_records(&self) -> [u8; HEADER_BYTES] {
        let mut header = self.header;
        header.set_compression(Compression::None);
        header.clear_delete_horizon();
        header.base_timestamp = -1;
        header.record_count = 0;
        header.batch_length = (HEADER_BYTES - LENGTH_PREFIX_BYTES) as i32;
        header.crc = checksum_of(&header.to_prefix());
        header.to_prefix()
    }
}

/// The records that remain, uncompressed.
struct KeptRecords<'a> {
    all: &'a [u8],
    /// Space for the header, and the records. `None` while no record was dropped.
    copied: Option<Vec<u8>>,
    count: i32,
    max_timestamp: Timestamp,
    has_tombstone: bool,
}

impl<'a> KeptRecords<'a> {
    fn new(all: &'a [u8]) -> Self {
        Self { all, copied: None, count: 0, max_timestamp: -1, has_tombstone: false }
    }

    fn keep(&mut self, record: &[u8]) {
        self.count += 1;
        if let Some(copied) = &mut self.copied {
            copied.extend_from_slice(record);
        }
    }

    /// Drops the record at `position`.
    fn drop_from(&mut self, position: usize) {
        self.copied.get_or_insert_with(|| with_header_space(&self.all[..position]));
    }

    fn into_batch(self, old: &BatchHeader, delete_horizon_ms: Option<Timestamp>) -> Result<Vec<u8>, BatchError> {
        let mut header = *old;
        header.record_count = self.count;
        if header.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp = self.max_timestamp;
        }
        let mut batch = self.copied.unwrap_or_else(|| with_header_space(self.all));
        if let Some(delete_horizon_ms) = delete_horizon_ms {
            // The horizon replaces the base timestamp, so all records need new deltas.
            let shift = old.base_timestamp.wrapping_sub(delete_horizon_ms);
            let shifted = shift_timestamps(&batch[HEADER_BYTES..], shift)?;
            // Larger deltas must not make the batch too large to be read again. Without a horizon its tombstones stay.
            if shifted.len() - HEADER_BYTES <= MAX_DECOMPRESSED_BYTES {
                batch = shifted;
                header.set_delete_horizon(delete_horizon_ms);
            }
        }
        let codec = header.compression()?;
        if codec != Compression::None {
            let mut compressed = vec![0; HEADER_BYTES];
            compress_into(codec, &batch[HEADER_BYTES..], &mut compressed);
            batch = compressed;
        }
        let length = batch.len() - LENGTH_PREFIX_BYTES;
        header.batch_length = i32::try_from(length).expect("decompressed records are limited to 100 MiB");
        batch[..HEADER_BYTES].copy_from_slice(&header.to_prefix());
        header.crc = checksum_of(&batch);
        batch[..HEADER_BYTES].copy_from_slice(&header.to_prefix());
        Ok(batch)
    }
}

fn with_header_space(records: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER_BYTES + records.len());
    bytes.resize(HEADER_BYTES, 0);
    bytes.extend_from_slice(records);
    bytes
}

/// Adds `shift` to the timestamp delta of each record. The result has space for the header.
fn shift_timestamps(records: &[u8], shift: i64) -> Result<Vec<u8>, MalformedRecord> {
    let mut out = with_header_space(&[]);
    out.reserve(records.len() + records.len() / 4);
    let mut cursor = Cursor::new(records);
    while !cursor.rest().is_empty() {
        let length = read_varint(&mut cursor).ok_or(MalformedRecord::Truncated)?;
        let length = usize::try_from(length).map_err(|_| MalformedRecord::Number("length"))?;
        let mut body = Cursor::new(cursor.take(length).ok_or(MalformedRecord::Truncated)?);
        let attributes = body.next_byte().ok_or(MalformedRecord::Truncated)?;
        let delta = read_varlong(&mut body).ok_or(MalformedRecord::Truncated)?.wrapping_add(shift);
        write_varlong(&mut out, (1 + varlong_bytes(delta) + body.rest().len()) as i64);
        out.push(attributes);
        write_varlong(&mut out, delta);
        out.extend_from_slice(body.rest());
    }
    Ok(out)
}
