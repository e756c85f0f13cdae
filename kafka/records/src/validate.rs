// SPDX-License-Identifier: Apache-2.0
//! Validation of batches from clients, before they are appended.
//!
//! Performs the checks of `ProduceRequest.validateRecords`, `UnifiedLog.analyzeAndValidateRecords` and
//! `LogValidator` in Kafka 4.4, in their order: framing, magic, zstd support, base offset, size, checksum, offset
//! range and record count, control bit and sequence number, then each record. Deliberate differences:
//! - Bytes after the batch are an error. Kafka silently drops a partial second batch.
//! - Offset deltas must be 0, 1, 2 and so on. Kafka accepts others in uncompressed batches, and recompresses
//!   compressed ones.
//! - A record must have its declared length in compressed batches too.
//! - If a client sets the timestamp type to LogAppendTime in a CreateTime topic, the records' own timestamps are
//!   validated, which consumers will see. Kafka validates the maximum timestamp in the header.
//! - The decompressed size is limited, and no padding may follow the compressed data.
//!
//! As in Kafka, a wrong maximum timestamp in the header is corrected and the checksum is recomputed. A batch is
//! recompressed if its codec differs from `compression.type`, but not if only the compression level differs. Must not
//! depend on the log or on producer state.

mod legacy;
mod scan;

use std::fmt::Write as _;

use bytes::Bytes;
use odradek_model::{
    LeaderEpoch, Offset, StoredCompression, Timestamp, TimestampType, TopicSettings, TransactionVersion,
};
use thiserror::Error;

use crate::codec::{Compression, DecompressError, MAX_DECOMPRESSED_BYTES, RecompressError, recompress};
use crate::control::TransactionMarker;
use crate::header::{BatchHeader, HEADER_BYTES, LENGTH_PREFIX_BYTES, MAGIC_AT, checksum_of, checksum_of_parts};
use crate::record::MalformedRecord;
use crate::schema_id::{RecordPart, SchemaId, SchemaRules};

/// Smallest length field of any record format (`LegacyRecord.RECORD_OVERHEAD_V0`).
const LENGTH_MIN_ANY_MAGIC: i32 = 14;
/// Limit of the record errors in a response. 100 errors of about 150 bytes keep it below 16 KiB, even for a 1-MiB
/// batch of 150,000 records. Kafka has no limit.
const MAX_RECORD_ERRORS: usize = 100;
/// First version of Produce that cannot contain message sets in format 0 or 1 (KIP-98).
const BATCHES_ONLY_PRODUCE_VERSION: i16 = 3;
/// First version of Produce that supports zstd (KIP-110).
const ZSTD_PRODUCE_VERSION: i16 = 7;
/// First version of Produce of clients whose transactions have an epoch each (KIP-890).
const TRANSACTIONS_V2_PRODUCE_VERSION: i16 = 12;

/// What the topic and the request allow.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProduceRules {
    /// Version of the Produce request.
    pub produce_version: i16,
    /// `compression.type`: a batch with another codec is compressed again.
    pub compression: StoredCompression,
    /// `max.message.bytes`: maximum size of a compressed batch, including its header, also after it was compressed
    /// again.
    pub max_message_bytes: u32,
    /// `max.decompressed.message.bytes`: maximum size of one record of a compressed batch, without its length field.
    pub max_decompressed_message_bytes: u32,
    /// `segment.bytes`: a batch must fit into a segment.
    pub segment_bytes: u32,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`; `i64::MAX` is unlimited.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`; `i64::MAX` is unlimited.
    pub timestamp_after_max_ms: i64,
    /// Whether the topic is compacted, so that each record needs a key.
    pub compacted: bool,
    /// Maximum decompressed size of the records.
    pub decompressed_bytes_max: usize,
}

impl ProduceRules {
    /// The rules for a topic.
    pub fn new(settings: &TopicSettings, produce_version: i16) -> Self {
        Self {
            produce_version,
            compression: settings.compression,
            max_message_bytes: settings.max_message_bytes,
            max_decompressed_message_bytes: settings.max_decompressed_message_bytes,
            segment_bytes: settings.segment_bytes,
            timestamp_type: settings.timestamp_type,
            timestamp_before_max_ms: settings.timestamp_before_max_ms,
            timestamp_after_max_ms: settings.timestamp_after_max_ms,
            compacted: settings.cleanup.compact,
            decompressed_bytes_max: MAX_DECOMPRESSED_BYTES,
        }
    }
}

/// An invalid record. It makes the whole batch invalid (KIP-467).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordError {
    /// Index of the record in the batch.
    pub batch_index: i32,
    /// Reason, for the user.
    pub message: String,
}

/// Why a batch from a client is invalid. Each variant names Kafka's error code.
#[derive(Debug, Error, PartialEq, Eq, Clone)]
pub enum ProduceError {
    /// INVALID_RECORD (87): the batch is missing or truncated.
    #[error("expected one complete record batch per partition, got {available} bytes")]
    IncompleteBatch {
        /// Available bytes.
        available: usize,
    },
    /// INVALID_RECORD (87): there is more than one batch.
    #[error("expected one record batch per partition, but {surplus} bytes follow it")]
    MultipleBatches {
        /// Bytes after the first batch.
        surplus: usize,
    },
    /// INVALID_RECORD (87): only Produce 0 to 2 may contain message formats 0 and 1.
    #[error("unsupported magic {0}, expected 2")]
    UnsupportedMagic(i8),
    /// INVALID_RECORD (87): a message set in format 0 or 1 has an invalid structure.
    #[error("invalid message set: {0}")]
    InvalidMessageSet(&'static str),
    /// UNSUPPORTED_COMPRESSION_TYPE (76): zstd needs Produce version 7.
    #[error("zstd needs Produce version 7 or higher, the request has version {0}")]
    ZstdNotSupported(i16),
    /// UNSUPPORTED_COMPRESSION_TYPE (76): unknown codec.
    #[error("unknown compression codec {0}")]
    UnknownCompression(u8),
    /// INVALID_RECORD (87): only the leader assigns offsets (`UnifiedLog`).
    #[error("base offset is {0}, must be 0")]
    BaseOffset(i64),
    /// MESSAGE_TOO_LARGE (10).
    #[error("record batch has {size} bytes, max.message.bytes is {max}")]
    TooLarge {
        /// Size of the batch.
        size: usize,
        /// Limit.
        max: u32,
    },
    /// MESSAGE_TOO_LARGE (10).
    #[error("record batch exceeds max.message.bytes, {max}, with the topic's compression.type")]
    RecompressedTooLarge {
        /// Limit.
        max: u32,
    },
    /// MESSAGE_TOO_LARGE (10).
    #[error("the message set exceeds max.message.bytes, {max}, as a record batch")]
    ConvertedTooLarge {
        /// Limit.
        max: u32,
    },
    /// RECORD_LIST_TOO_LARGE (18).
    #[error("record batch has {size} bytes, segment.bytes is {max}")]
    LargerThanSegment {
        /// Size of the batch.
        size: usize,
        /// Limit.
        max: u32,
    },
    /// CORRUPT_MESSAGE (2), which clients retry: invalid length or magic.
    #[error("corrupt record batch: {0}")]
    Corrupt(&'static str),
    /// CORRUPT_MESSAGE (2), which clients retry.
    #[error("batch checksum is {stored:#010x}, computed {computed:#010x}")]
    Checksum {
        /// Checksum in the header.
        stored: u32,
        /// Checksum of the data.
        computed: u32,
    },
    /// INVALID_RECORD (87): record count and offset range differ, or there are no records.
    #[error("record count is {record_count}, but offsets are 0 to {last_offset_delta}")]
    Count {
        /// Value in the header.
        record_count: i32,
        /// Value in the header.
        last_offset_delta: i32,
    },
    /// INVALID_RECORD (87).
    #[error("clients cannot write control records")]
    Control,
    /// INVALID_RECORD (87).
    #[error("invalid sequence number {base_sequence} for producer id {producer_id}")]
    Sequence {
        /// Value in the header.
        producer_id: i64,
        /// Value in the header.
        base_sequence: i32,
    },
    /// INVALID_RECORD (87).
    #[error("transactional batch without a producer id")]
    TransactionalWithoutProducer,
    /// INVALID_RECORD (87): a malformed record in a batch with a valid checksum.
    #[error("record {batch_index} is malformed: {error}")]
    Malformed {
        /// Index of the record in the batch.
        batch_index: i32,
        /// What is wrong.
        error: MalformedRecord,
    },
    /// INVALID_RECORD (87): the compressed data is corrupt.
    #[error("cannot decompress records: {0}")]
    Decompress(DecompressError),
    /// MESSAGE_TOO_LARGE (10), which makes clients split the batch: see [`ProduceRules::decompressed_bytes_max`].
    #[error("decompressed records exceed {max} bytes")]
    DecompressedTooLarge {
        /// Limit.
        max: usize,
    },
    /// INVALID_RECORD (87).
    #[error("record {batch_index} has {size} bytes after decompression, max.decompressed.message.bytes is {max}")]
    RecordTooLarge {
        /// Index of the record in the batch.
        batch_index: i32,
        /// Size of the record.
        size: usize,
        /// Limit.
        max: u32,
    },
    /// INVALID_RECORD (87), or INVALID_TIMESTAMP (32) if the timestamp of a record is invalid.
    #[error("{}", records_text(*.timestamps, .errors, *.total))]
    InvalidRecords {
        /// Whether a timestamp is invalid.
        timestamps: bool,
        /// The first 100 errors.
        errors: Vec<RecordError>,
        /// Number of invalid records.
        total: u32,
    },
}

fn records_text(timestamps: bool, errors: &[RecordError], total: u32) -> String {
    let cause = if timestamps { "timestamp" } else { "record" };
    let mut text = format!("{total} invalid {cause}{} in the batch:", if total == 1 { "" } else { "s" });
    for error in errors.iter().take(3) {
        let _ = write!(text, " {} (index {});", error.message, error.batch_index);
    }
    text.pop();
    text
}

/// Who has made a batch, which determines what the log checks (`AppendOrigin` in Kafka).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum BatchOrigin {
    /// A client, with the version of transactions that it uses if the batch belongs to one. Its sequence numbers must follow
    /// each other.
    Client(TransactionVersion),
    /// A coordinator on this broker. It has no sequence numbers, also in a transaction.
    Coordinator,
    /// A transaction coordinator ends a transaction.
    Marker(TransactionMarker),
}

/// A validated batch that can be appended to a log. Only the header is a copy: assigning offsets does not copy the
/// records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ValidatedBatch {
    origin: BatchOrigin,
    header: BatchHeader,
    payload: Bytes,
}

impl ValidatedBatch {
    /// Who has made it.
    pub fn origin(&self) -> BatchOrigin {
        self.origin
    }

    /// The header, with assigned offsets.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The records, shared with the request.
    pub fn payload(&self) -> &Bytes {
        &self.payload
    }

    /// Size of the whole batch.
    pub fn size_bytes(&self) -> usize {
        HEADER_BYTES + self.payload.len()
    }

    /// Sets base offset and leader epoch, and with `log_append_time_ms` also the timestamp, which changes the
    /// checksum.
    pub fn assign(&mut self, base_offset: Offset, leader_epoch: LeaderEpoch, log_append_time_ms: Option<Timestamp>) {
        self.header.base_offset = base_offset;
        self.header.partition_leader_epoch = leader_epoch;
        if let Some(time_ms) = log_append_time_ms {
            self.set_max_timestamp(TimestampType::LogAppendTime, time_ms);
        }
    }

    /// Appends the whole batch to `out`.
    pub fn write_to(&self, out: &mut Vec<u8>) {
        out.reserve(self.size_bytes());
        out.extend_from_slice(&self.header.to_prefix());
        out.extend_from_slice(&self.payload);
    }

    /// A copy of the whole batch.
    pub fn to_vec(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write_to(&mut out);
        out
    }

    /// Wraps a batch that the broker has built.
    ///
    /// # Panics
    /// If it is not exactly one complete batch.
    pub(crate) fn from_broker(batch: &Bytes, origin: BatchOrigin) -> Self {
        let header = BatchHeader::parse(batch).expect("the builder returns one complete batch");
        assert_eq!(header.size_bytes(), batch.len(), "the builder returns one complete batch");
        debug_assert_eq!(header.crc, checksum_of(batch));
        Self { origin, header, payload: batch.slice(HEADER_BYTES..) }
    }

    /// Changes the codec of the records, which have `size` bytes without compression.
    fn recompress(&mut self, from: Compression, size: u64, rules: &ProduceRules) -> Result<(), ProduceError> {
        let Some(codec) = stored_codec(rules.compression) else { return Ok(()) };
        let limit = (rules.max_message_bytes as usize).saturating_sub(HEADER_BYTES);
        let payload = recompress(from, &self.payload, size, rules.compression, limit).map_err(|error| match error {
            RecompressError::Decompress(error) => ProduceError::Decompress(error),
            RecompressError::TooLarge => ProduceError::RecompressedTooLarge { max: rules.max_message_bytes },
        })?;
        self.header.set_payload(codec, payload.len());
        self.payload = payload.into();
        self.header.crc = checksum_of_parts(&self.header.to_prefix(), &self.payload);
        Ok(())
    }

    fn set_max_timestamp(&mut self, timestamp_type: TimestampType, max_timestamp: Timestamp) {
        self.header.set_max_timestamp(timestamp_type, max_timestamp);
        self.header.crc = checksum_of_parts(&self.header.to_prefix(), &self.payload);
    }
}

/// Validates the batch that a client sent for one partition. Timestamps are compared with `now_ms`. Does not copy
/// the batch, and allocates nothing per record: compressed batches are decompressed in steps into a buffer that
/// each thread reuses. With Produce 0 to 2, a message set in format 0 or 1 is first converted to a batch.
///
/// Adds the size of the records without compression to `scanned_bytes`, as far as it has decompressed them, even after an error.
///
/// # Errors
/// Fails if the batch is corrupt, uses an unknown codec or exceeds a size limit, or if its header or a record violates
/// `rules`.
pub fn validate_produced(
    batch: &Bytes,
    rules: &ProduceRules,
    now_ms: Timestamp,
    scanned_bytes: &mut u64,
) -> Result<ValidatedBatch, ProduceError> {
    validate_with_schemas(batch, rules, None, now_ms, scanned_bytes)
}

/// Like [`validate_produced`]. With `schemas`, a record without a registered schema id is invalid too.
///
/// # Errors
/// Fails in the same cases as [`validate_produced`], and if a record violates `schemas`.
pub fn validate_with_schemas(
    batch: &Bytes,
    rules: &ProduceRules,
    schemas: Option<&SchemaRules<'_>>,
    now_ms: Timestamp,
    scanned_bytes: &mut u64,
) -> Result<ValidatedBatch, ProduceError> {
    if rules.produce_version < BATCHES_ONLY_PRODUCE_VERSION && legacy::is_message_set(batch) {
        let converted = legacy::convert(batch, rules, now_ms, scanned_bytes)?;
        // The conversion has counted the records, which are smaller than their messages.
        return validate_batch(&converted, rules, schemas, now_ms, &mut 0);
    }
    validate_batch(batch, rules, schemas, now_ms, scanned_bytes)
}

fn validate_batch(
    batch: &Bytes,
    rules: &ProduceRules,
    schemas: Option<&SchemaRules<'_>>,
    now_ms: Timestamp,
    scanned_bytes: &mut u64,
) -> Result<ValidatedBatch, ProduceError> {
    let header = check_header(batch, rules)?;
    let codec = header.compression().map_err(|_| ProduceError::UnknownCompression((header.attributes & 0x07) as u8))?;
    let payload = batch.slice(HEADER_BYTES..);
    let mut validator = RecordValidator { schemas, ..RecordValidator::new(&header, rules, now_ms) };
    let size = match codec {
        Compression::None => {
            *scanned_bytes += payload.len() as u64;
            scan::scan_uncompressed(&payload, header.record_count, &mut validator)?
        }
        codec => {
            let limit = rules.decompressed_bytes_max;
            scan::scan_compressed(codec, &payload, header.record_count, limit, &mut validator, scanned_bytes)?
        }
    };
    let max_timestamp = validator.finish()?;
    let version = if rules.produce_version < TRANSACTIONS_V2_PRODUCE_VERSION {
        TransactionVersion::V1
    } else {
        TransactionVersion::V2
    };
    let mut validated = ValidatedBatch { origin: BatchOrigin::Client(version), header, payload };
    if stored_codec(rules.compression).is_some_and(|stored| stored != codec) {
        validated.recompress(codec, size, rules)?;
    }
    if rules.timestamp_type == TimestampType::CreateTime
        && (header.timestamp_type() != TimestampType::CreateTime || header.max_timestamp != max_timestamp)
    {
        validated.set_max_timestamp(TimestampType::CreateTime, max_timestamp);
    }
    if validated.size_bytes() > rules.segment_bytes as usize {
        return Err(ProduceError::LargerThanSegment { size: validated.size_bytes(), max: rules.segment_bytes });
    }
    Ok(validated)
}

/// The codec of all batches of a topic; `None` if producers choose it.
fn stored_codec(compression: StoredCompression) -> Option<Compression> {
    match compression {
        StoredCompression::Producer => None,
        StoredCompression::Uncompressed => Some(Compression::None),
        StoredCompression::Gzip(_) => Some(Compression::Gzip),
        StoredCompression::Snappy => Some(Compression::Snappy),
        StoredCompression::Lz4 => Some(Compression::Lz4),
        StoredCompression::Zstd(_) => Some(Compression::Zstd),
    }
}

/// Validates everything but the records.
fn check_header(batch: &[u8], rules: &ProduceRules) -> Result<BatchHeader, ProduceError> {
    let no_batch = ProduceError::IncompleteBatch { available: batch.len() };
    let Some(prefix) = batch.first_chunk::<{ MAGIC_AT + 1 }>() else {
        return Err(no_batch);
    };
    let length = i32::from_be_bytes([prefix[8], prefix[9], prefix[10], prefix[11]]);
    if length < LENGTH_MIN_ANY_MAGIC {
        return Err(ProduceError::Corrupt("invalid length"));
    }
    match prefix[MAGIC_AT] as i8 {
        2 => {}
        magic @ (0 | 1) => return Err(ProduceError::UnsupportedMagic(magic)),
        _ => return Err(ProduceError::Corrupt("unknown magic")),
    }
    let size = length as usize + LENGTH_PREFIX_BYTES;
    if batch.len() < size {
        return Err(no_batch);
    }
    if size < HEADER_BYTES {
        return Err(ProduceError::Corrupt("length is smaller than a header"));
    }
    let prefix = batch.first_chunk::<HEADER_BYTES>().expect("the batch is at least as long as a header");
    let header = BatchHeader::from_prefix(prefix);
    if rules.produce_version < ZSTD_PRODUCE_VERSION && header.compression() == Ok(Compression::Zstd) {
        return Err(ProduceError::ZstdNotSupported(rules.produce_version));
    }
    if batch.len() > size {
        return Err(ProduceError::MultipleBatches { surplus: batch.len() - size });
    }
    if header.base_offset != 0 {
        return Err(ProduceError::BaseOffset(header.base_offset));
    }
    if size > rules.max_message_bytes as usize {
        return Err(ProduceError::TooLarge { size, max: rules.max_message_bytes });
    }
    let computed = checksum_of(batch);
    if computed != header.crc {
        return Err(ProduceError::Checksum { stored: header.crc, computed });
    }
    if header.record_count <= 0 || header.last_offset_delta != header.record_count - 1 {
        let (record_count, last_offset_delta) = (header.record_count, header.last_offset_delta);
        return Err(ProduceError::Count { record_count, last_offset_delta });
    }
    if header.is_control() {
        return Err(ProduceError::Control);
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        let (producer_id, base_sequence) = (header.producer_id, header.base_sequence);
        return Err(ProduceError::Sequence { producer_id, base_sequence });
    }
    if header.is_transactional() && !header.has_producer_id() {
        return Err(ProduceError::TransactionalWithoutProducer);
    }
    Ok(header)
}

/// Validates the records of a batch, and determines its maximum timestamp.
pub(crate) struct RecordValidator<'a> {
    header: &'a BatchHeader,
    rules: &'a ProduceRules,
    schemas: Option<&'a SchemaRules<'a>>,
    /// The last valid id of a key and of a value.
    accepted_ids: [Option<SchemaId>; 2],
    /// Index of the last invalid record.
    last_invalid: Option<i32>,
    /// Range of valid timestamps. Saturating, so that a limit of `i64::MAX` accepts everything.
    earliest_ms: Timestamp,
    latest_ms: Timestamp,
    next_index: i32,
    max_timestamp: Timestamp,
    timestamps: bool,
    errors: Vec<RecordError>,
    total: u32,
}

impl<'a> RecordValidator<'a> {
    fn new(header: &'a BatchHeader, rules: &'a ProduceRules, now_ms: Timestamp) -> Self {
        let earliest_ms = match rules.timestamp_before_max_ms {
            i64::MAX => i64::MIN,
            before_ms => now_ms.saturating_sub(before_ms),
        };
        Self {
            header,
            rules,
            schemas: None,
            accepted_ids: [None; 2],
            last_invalid: None,
            earliest_ms,
            latest_ms: now_ms.saturating_add(rules.timestamp_after_max_ms),
            next_index: 0,
            max_timestamp: -1,
            timestamps: false,
            errors: Vec::new(),
            total: 0,
        }
    }

    /// Validates the next record. A new check also belongs into `scan::scan_ordinary_records`.
    #[inline]
    pub(crate) fn check_record(&mut self, timestamp_delta: i64, offset_delta: i32, has_key: bool) {
        let index = self.next_index;
        self.next_index += 1;
        let timestamp = self.header.base_timestamp.wrapping_add(timestamp_delta);
        self.max_timestamp = self.max_timestamp.max(timestamp);
        if offset_delta != index {
            self.add_error(index, false, || format!("invalid offset delta {offset_delta}"));
        } else if self.rules.compacted && !has_key {
            self.add_error(index, false, || "records of a compacted topic need a key".to_owned());
        } else if self.rules.timestamp_type == TimestampType::CreateTime && timestamp != -1 {
            if timestamp < self.earliest_ms || timestamp > self.latest_ms {
                let (direction, setting, limit_ms) = if timestamp > self.latest_ms {
                    ("future", "message.timestamp.after.max.ms", self.rules.timestamp_after_max_ms)
                } else {
                    ("past", "message.timestamp.before.max.ms", self.rules.timestamp_before_max_ms)
                };
                self.add_error(index, true, || {
                    format!("timestamp {timestamp} is too far in the {direction}: the topic's {setting} is {limit_ms}")
                });
            }
        } else if self.header.timestamp_type() == TimestampType::LogAppendTime {
            self.add_error(index, true, || "producers cannot set the timestamp type to LogAppendTime".to_owned());
        }
    }

    /// Validates the schema ids of the record that was checked last. `id_bytes` returns what begins with the id of a part;
    /// `None` if the part is null.
    #[inline]
    pub(crate) fn check_schema_ids<'r>(&mut self, id_bytes: impl Fn(RecordPart) -> Option<&'r [u8]>) {
        let Some(schemas) = self.schemas else { return };
        for &part in schemas.parts {
            let Some(bytes) = id_bytes(part) else { continue };
            let (accepted, index) = (&mut self.accepted_ids[part as usize], self.next_index - 1);
            match SchemaId::split(bytes) {
                Some((id, _)) if *accepted == Some(id) => {}
                Some((id, _)) if (schemas.is_registered)(part, id) => *accepted = Some(id),
                // A response names a record once.
                _ if self.last_invalid == Some(index) => {}
                Some((id, _)) => self.add_error(index, false, || {
                    format!("schema {id} is not registered under the topic's {} subject", part.name())
                }),
                None => self.add_error(index, false, || {
                    format!("the {0} has no schema id, which confluent.{0}.schema.validation requires", part.name())
                }),
            }
        }
    }

    #[cold]
    fn add_error(&mut self, batch_index: i32, timestamp: bool, message: impl FnOnce() -> String) {
        self.timestamps |= timestamp;
        self.last_invalid = Some(batch_index);
        self.total += 1;
        if self.errors.len() < MAX_RECORD_ERRORS {
            self.errors.push(RecordError { batch_index, message: message() });
        }
    }

    /// Index of the next record.
    pub(crate) fn next_index(&self) -> i32 {
        self.next_index
    }

    /// The maximum timestamp, or all errors.
    fn finish(self) -> Result<Timestamp, ProduceError> {
        if self.total == 0 {
            Ok(self.max_timestamp)
        } else {
            Err(ProduceError::InvalidRecords { timestamps: self.timestamps, errors: self.errors, total: self.total })
        }
    }
}
