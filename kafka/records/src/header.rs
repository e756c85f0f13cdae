// SPDX-License-Identifier: Apache-2.0
//! The 61-byte header of a record batch and its checksum (`DefaultRecordBatch` in Kafka).
//!
//! Numbers are big-endian. The checksum (CRC32C) covers everything from the attributes on, so the broker can set
//! base offset and leader epoch without computing it again.

use odradek_model::{
    LeaderEpoch, NO_PRODUCER_ID, NO_SEQUENCE, Offset, ProducerEpoch, ProducerId, Timestamp, TimestampType,
};
use thiserror::Error;

use crate::codec::Compression;

/// Size of a batch header.
pub const HEADER_BYTES: usize = 61;
/// Size of base offset and length field, which the length field does not count.
pub const LENGTH_PREFIX_BYTES: usize = 12;

pub(crate) const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
pub(crate) const ATTRIBUTES_AT: usize = 21;
const MAX_TIMESTAMP_AT: usize = 35;

const COMPRESSION_MASK: i16 = 0x07;
const LOG_APPEND_TIME_BIT: i16 = 0x08;
const TRANSACTIONAL_BIT: i16 = 0x10;
const CONTROL_BIT: i16 = 0x20;
const DELETE_HORIZON_BIT: i16 = 0x40;
/// Attribute bits with a meaning. Like Kafka, the broker clears all others when it changes the attributes.
const KNOWN_ATTRIBUTES: i16 =
    COMPRESSION_MASK | LOG_APPEND_TIME_BIT | TRANSACTIONAL_BIT | CONTROL_BIT | DELETE_HORIZON_BIT;

/// Header of a batch. [`BatchHeader::parse`] checks the length and the offset range; other fields are reliable
/// only if the checksum is valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchHeader {
    /// Offset of the first record. Compaction keeps it even if that record is deleted.
    pub base_offset: Offset,
    /// Size of the batch without its first 12 bytes; at least 49.
    pub batch_length: i32,
    /// Leader epoch of the append; -1 in batches from clients.
    pub partition_leader_epoch: LeaderEpoch,
    /// CRC32C from the attributes to the end of the batch.
    pub crc: u32,
    /// Bits 0-2: codec; 3: timestamp type; 4: transactional; 5: control; 6: delete horizon.
    pub attributes: i16,
    /// Offset of the last record relative to the base offset, at least 0. Also applies to sequence numbers.
    pub last_offset_delta: i32,
    /// Timestamp, in milliseconds, that the records' timestamp deltas refer to; -1 if there is none.
    pub base_timestamp: Timestamp,
    /// Largest timestamp of the records, or the append time.
    pub max_timestamp: Timestamp,
    /// -1 for a batch without idempotence.
    pub producer_id: ProducerId,
    /// -1 for a batch without idempotence.
    pub producer_epoch: ProducerEpoch,
    /// Sequence number of the first record; -1 for a batch without idempotence.
    pub base_sequence: i32,
    /// Number of records; 0 only after compaction.
    pub record_count: i32,
}

/// Why a batch is invalid.
#[derive(Debug, Error, PartialEq, Eq, Clone, Copy)]
pub enum BatchError {
    /// The batch is truncated.
    #[error("batch of {needed} bytes is truncated after {available}")]
    Incomplete {
        /// Size of the batch, or of the header if the length is not available yet.
        needed: usize,
        /// Available bytes.
        available: usize,
    },
    /// The length field is too small.
    #[error("batch length is {0}, must be at least {min}", min = HEADER_BYTES - LENGTH_PREFIX_BYTES)]
    Length(i32),
    /// Magic is not 2.
    #[error("unsupported batch magic {0}, expected 2")]
    Magic(i8),
    /// Offset range or record count are invalid.
    #[error("invalid base offset {base_offset}, last offset delta {last_offset_delta} or record count {record_count}")]
    Offsets {
        /// Value in the header.
        base_offset: Offset,
        /// Value in the header.
        last_offset_delta: i32,
        /// Value in the header.
        record_count: i32,
    },
    /// The checksum is wrong.
    #[error("batch checksum is {stored:#010x}, computed {computed:#010x}")]
    Checksum {
        /// Checksum in the header.
        stored: u32,
        /// Checksum of the data.
        computed: u32,
    },
    /// Unknown codec.
    #[error("unknown compression codec {0}")]
    Compression(u8),
    /// Decompression failed or exceeded its limit.
    #[error("cannot decompress records: {0}")]
    Decompress(#[from] crate::codec::DecompressError),
    /// A record is malformed.
    #[error("malformed record: {0}")]
    Record(#[from] crate::record::MalformedRecord),
    /// A control record is malformed.
    #[error(transparent)]
    Control(#[from] crate::control::ControlRecordError),
}

impl BatchHeader {
    /// Parses the header at the start of `bytes`. Checks length, magic, offset range and record count, but not the
    /// checksum ([`crate::Batch::verify`]).
    ///
    /// # Errors
    /// Returns [`BatchError::Incomplete`] if `bytes` is shorter than a header. Also fails if the length is too small,
    /// the magic is not 2, or the offsets or the record count are out of range.
    pub fn parse(bytes: &[u8]) -> Result<Self, BatchError> {
        let Some(prefix) = bytes.first_chunk::<HEADER_BYTES>() else {
            return Err(BatchError::Incomplete { needed: HEADER_BYTES, available: bytes.len() });
        };
        let header = Self::from_prefix(prefix);
        if header.batch_length < (HEADER_BYTES - LENGTH_PREFIX_BYTES) as i32 {
            return Err(BatchError::Length(header.batch_length));
        }
        if prefix[MAGIC_AT] != 2 {
            return Err(BatchError::Magic(prefix[MAGIC_AT] as i8));
        }
        let last_offset = header.base_offset.checked_add(i64::from(header.last_offset_delta));
        if header.base_offset < 0
            || header.last_offset_delta < 0
            || header.record_count < 0
            || last_offset.is_none_or(|last| last == Offset::MAX)
        {
            return Err(BatchError::Offsets {
                base_offset: header.base_offset,
                last_offset_delta: header.last_offset_delta,
                record_count: header.record_count,
            });
        }
        Ok(header)
    }

    /// Parses the fields without validation.
    pub(crate) fn from_prefix(prefix: &[u8; HEADER_BYTES]) -> Self {
        Self {
            base_offset: i64::from_be_bytes(field(prefix, 0)),
            batch_length: i32::from_be_bytes(field(prefix, 8)),
            partition_leader_epoch: i32::from_be_bytes(field(prefix, 12)),
            crc: u32::from_be_bytes(field(prefix, CRC_AT)),
            attributes: i16::from_be_bytes(field(prefix, ATTRIBUTES_AT)),
            last_offset_delta: i32::from_be_bytes(field(prefix, 23)),
            base_timestamp: i64::from_be_bytes(field(prefix, 27)),
            max_timestamp: i64::from_be_bytes(field(prefix, MAX_TIMESTAMP_AT)),
            producer_id: i64::from_be_bytes(field(prefix, 43)),
            producer_epoch: i16::from_be_bytes(field(prefix, 51)),
            base_sequence: i32::from_be_bytes(field(prefix, 53)),
            record_count: i32::from_be_bytes(field(prefix, 57)),
        }
    }

    /// Encodes the header, with the checksum in `crc`.
    pub fn to_prefix(&self) -> [u8; HEADER_BYTES] {
        let mut prefix = [0; HEADER_BYTES];
        prefix[0..8].copy_from_slice(&self.base_offset.to_be_bytes());
        prefix[8..12].copy_from_slice(&self.batch_length.to_be_bytes());
        prefix[12..16].copy_from_slice(&self.partition_leader_epoch.to_be_bytes());
        prefix[MAGIC_AT] = 2;
        prefix[17..21].copy_from_slice(&self.crc.to_be_bytes());
        prefix[21..23].copy_from_slice(&self.attributes.to_be_bytes());
        prefix[23..27].copy_from_slice(&self.last_offset_delta.to_be_bytes());
        prefix[27..35].copy_from_slice(&self.base_timestamp.to_be_bytes());
        prefix[35..43].copy_from_slice(&self.max_timestamp.to_be_bytes());
        prefix[43..51].copy_from_slice(&self.producer_id.to_be_bytes());
        prefix[51..53].copy_from_slice(&self.producer_epoch.to_be_bytes());
        prefix[53..57].copy_from_slice(&self.base_sequence.to_be_bytes());
        prefix[57..61].copy_from_slice(&self.record_count.to_be_bytes());
        prefix
    }

    /// Size of the whole batch, including the header.
    pub fn size_bytes(&self) -> usize {
        self.batch_length as usize + LENGTH_PREFIX_BYTES
    }

    /// Offset of the last record, before compaction.
    pub fn last_offset(&self) -> Offset {
        self.base_offset + i64::from(self.last_offset_delta)
    }

    /// The offset after the last record.
    pub fn next_offset(&self) -> Offset {
        self.last_offset() + 1
    }

    /// Sequence number of the last record, or -1 without idempotence. Wraps from 2^31 - 1 to 0.
    pub fn last_sequence(&self) -> i32 {
        if self.base_sequence == NO_SEQUENCE {
            NO_SEQUENCE
        } else {
            increment_sequence(self.base_sequence, self.last_offset_delta)
        }
    }

    /// Whether the batch is from an idempotent producer.
    pub fn has_producer_id(&self) -> bool {
        self.producer_id != NO_PRODUCER_ID
    }

    /// Codec of the records.
    ///
    /// # Errors
    /// Returns [`BatchError::Compression`] if the attributes name an unknown codec.
    pub fn compression(&self) -> Result<Compression, BatchError> {
        let id = (self.attributes & COMPRESSION_MASK) as u8;
        Compression::from_id(id).ok_or(BatchError::Compression(id))
    }

    /// Sets the codec and the size of the records. The caller computes the checksum.
    pub(crate) fn set_payload(&mut self, codec: Compression, payload_bytes: usize) {
        self.attributes = (self.attributes & KNOWN_ATTRIBUTES & !COMPRESSION_MASK) | i16::from(codec.id());
        self.batch_length = (HEADER_BYTES - LENGTH_PREFIX_BYTES + payload_bytes) as i32;
    }

    pub fn timestamp_type(&self) -> TimestampType {
        if self.attributes & LOG_APPEND_TIME_BIT == 0 {
            TimestampType::CreateTime
        } else {
            TimestampType::LogAppendTime
        }
    }

    /// Whether the batch is part of a transaction.
    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL_BIT != 0
    }

    /// Whether the batch has control records instead of data.
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL_BIT != 0
    }

    /// Time at which compaction may delete the batch's tombstones and transaction markers (KIP-534), if set.
    pub fn delete_horizon_ms(&self) -> Option<Timestamp> {
        (self.attributes & DELETE_HORIZON_BIT != 0).then_some(self.base_timestamp)
    }

    /// Timestamp of a record, from its delta. Overflow wraps, as in Kafka.
    pub fn record_timestamp(&self, timestamp_delta: i64) -> Timestamp {
        match self.timestamp_type() {
            TimestampType::CreateTime => self.base_timestamp.wrapping_add(timestamp_delta),
            TimestampType::LogAppendTime => self.max_timestamp,
        }
    }

    /// Sets the codec. Invalidates the checksum.
    pub(crate) fn set_compression(&mut self, codec: Compression) {
        self.attributes = self.attributes & KNOWN_ATTRIBUTES & !COMPRESSION_MASK | i16::from(codec.id());
    }

    /// Sets the delete horizon, which replaces the base timestamp. Invalidates the checksum.
    pub(crate) fn set_delete_horizon(&mut self, horizon_ms: Timestamp) {
        self.attributes = self.attributes & KNOWN_ATTRIBUTES | DELETE_HORIZON_BIT;
        self.base_timestamp = horizon_ms;
    }

    /// Removes the delete horizon. Invalidates the checksum.
    pub(crate) fn clear_delete_horizon(&mut self) {
        self.attributes &= !DELETE_HORIZON_BIT;
    }

    /// Sets timestamp type and maximum timestamp, and clears unknown attribute bits. Invalidates the checksum.
    pub(crate) fn set_max_timestamp(&mut self, timestamp_type: TimestampType, max_timestamp: Timestamp) {
        self.attributes &= KNOWN_ATTRIBUTES & !LOG_APPEND_TIME_BIT;
        if timestamp_type == TimestampType::LogAppendTime {
            self.attributes |= LOG_APPEND_TIME_BIT;
        }
        self.max_timestamp = max_timestamp;
    }
}

/// Encodes the attributes of a batch.
pub(crate) fn attributes_of(
    compression: Compression,
    timestamp_type: TimestampType,
    transactional: bool,
    control: bool,
) -> i16 {
    let mut attributes = i16::from(compression.id());
    if timestamp_type == TimestampType::LogAppendTime {
        attributes |= LOG_APPEND_TIME_BIT;
    }
    if transactional {
        attributes |= TRANSACTIONAL_BIT;
    }
    if control {
        attributes |= CONTROL_BIT;
    }
    attributes
}

/// Adds to a sequence number, which wraps from 2^31 - 1 to 0 (`DefaultRecordBatch.incrementSequence`). Both values
/// must not be negative.
pub fn increment_sequence(sequence: i32, increment: i32) -> i32 {
    ((i64::from(sequence) + i64::from(increment)) & i64::from(i32::MAX)) as i32
}

/// CRC32C of a batch, given as its header and its records.
pub(crate) fn checksum_of_parts(prefix: &[u8; HEADER_BYTES], payload: &[u8]) -> u32 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    digest.update(&prefix[ATTRIBUTES_AT..]);
    digest.update(payload);
    digest.finalize() as u32
}

/// CRC32C of a complete batch.
pub(crate) fn checksum_of(batch: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(&batch[ATTRIBUTES_AT..])
}

/// Sets base offset and leader epoch of a batch in place, and with `log_append_time_ms` also the timestamp, which
/// changes the checksum.
///
/// # Panics
/// If `batch` is not exactly one complete batch.
pub fn assign(batch: &mut [u8], base_offset: Offset, leader_epoch: LeaderEpoch, log_append_time_ms: Option<Timestamp>) {
    let mut header = BatchHeader::parse(batch).expect("the caller passes one complete batch");
    assert_eq!(header.size_bytes(), batch.len(), "the caller passes one complete batch");
    header.base_offset = base_offset;
    header.partition_leader_epoch = leader_epoch;
    if let Some(time_ms) = log_append_time_ms {
        header.set_max_timestamp(TimestampType::LogAppendTime, time_ms);
    }
    batch[..HEADER_BYTES].copy_from_slice(&header.to_prefix());
    if log_append_time_ms.is_some() {
        let crc = checksum_of(batch);
        batch[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
    }
}

#[inline]
fn field<const N: usize>(prefix: &[u8; HEADER_BYTES], at: usize) -> [u8; N] {
    prefix[at..at + N].try_into().expect("a field lies within the header")
}
