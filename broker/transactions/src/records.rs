// SPDX-License-Identifier: Apache-2.0
//! The records of `__transaction_state`, in Kafka's formats (`TransactionLogKey` and `TransactionLogValue`).
//!
//! A key consists of the record type as an int16 and the transactional id. A value consists of its version as an int16
//! and its fields, and a null value is a tombstone. This module writes version 1, and reads versions 0 and 1.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{ACCOUNT_TAG, MalformedRecord, RecordReader, RecordWriter};
use odradek_model::{Account, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, ProducerIdAndEpoch, TransactionVersion};
use thiserror::Error;

use crate::metadata::{TopicPartitions, TransactionMetadata, TransactionState};

/// Maximum length of a transactional id: its length is an int16.
pub(crate) const MAX_ID_BYTES: usize = i16::MAX as usize;

/// Maximum size of a transaction's partitions in a record. With the key and the other fields, which have less than 33 KiB,
/// the record stays below 1 MiB: Kafka's default `max.message.bytes`, with which Kafka refuses larger transactions. The
/// partitions do not change after the last AddPartitionsToTxn, so `PREPARE_*` always fits.
pub(crate) const MAX_PARTITIONS_BYTES: usize = (1 << 20) - (34 << 10);

/// The kind of record in errors.
const WHAT: &str = "transaction record";
const KEY_TYPE: i16 = 0;
const NEWEST: i16 = 1;

const PREVIOUS_PRODUCER_ID: u32 = 0;
const NEXT_PRODUCER_ID: u32 = 1;
const CLIENT_VERSION: u32 = 2;
/// A tagged field of Odradek. Its number is far above Kafka's tags, and Kafka skips tags that it does not know.
const LAST_EPOCH: u32 = 10_000;

/// Why a record of the journal cannot be read.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum RecordError {
    /// The bytes end too early, or contain an invalid length, string or state.
    #[error(transparent)]
    Malformed(#[from] MalformedRecord),
    /// The value's version is newer than this program supports.
    #[error("transaction record has version {version}; supported versions are 0 to {NEWEST}")]
    Version {
        /// Version of the record.
        version: i16,
    },
}

/// The key of a transactional id.
///
/// # Panics
/// If the id is longer than [`MAX_ID_BYTES`].
pub(crate) fn encode_key(transactional_id: &str) -> Bytes {
    let mut writer = RecordWriter::default();
    writer.i16(KEY_TYPE);
    writer.plain_text(transactional_id);
    writer.finish()
}

/// The transactional id of a key; `None` if the key has another type.
pub(crate) fn decode_key(bytes: &[u8]) -> Result<Option<&str>, RecordError> {
    let mut reader = RecordReader::new(WHAT, bytes);
    if reader.i16()? != KEY_TYPE {
        return Ok(None);
    }
    Ok(Some(reader.text(false)?))
}

pub(crate) fn encode_value(metadata: &TransactionMetadata) -> Bytes {
    let mut writer = RecordWriter::default();
    writer.i16(NEWEST);
    writer.i64(metadata.producer.id);
    writer.i16(metadata.producer.epoch);
    writer.i32(metadata.timeout_ms);
    writer.i8(metadata.state as i8);
    if metadata.state == TransactionState::Empty {
        writer.unsigned_varint(0);
    } else {
        encode_partitions(&mut writer, &metadata.partitions);
    }
    writer.i64(metadata.updated_ms);
    writer.i64(metadata.started_ms);
    encode_tags(&mut writer, metadata);
    writer.finish()
}

fn encode_partitions(writer: &mut RecordWriter, partitions: &TopicPartitions) {
    writer.compact_count(partitions.len());
    for (topic, indexes) in partitions {
        writer.compact_text(topic);
        writer.compact_count(indexes.len());
        for index in indexes {
            writer.i32(*index);
        }
        writer.unsigned_varint(0);
    }
}

/// The tagged fields that differ from their defaults.
fn encode_tags(writer: &mut RecordWriter, metadata: &TransactionMetadata) {
    let ids = [(PREVIOUS_PRODUCER_ID, metadata.previous_producer_id), (NEXT_PRODUCER_ID, metadata.next_producer_id)];
    let ids = ids.into_iter().filter(|(_, id)| *id != NO_PRODUCER_ID);
    let is_v2 = metadata.version == TransactionVersion::V2;
    let has_last_epoch = metadata.last_epoch != NO_PRODUCER_EPOCH;
    let others = u32::from(is_v2) + u32::from(has_last_epoch) + u32::from(!metadata.account.is_common());
    writer.unsigned_varint(ids.clone().count() as u32 + others);
    for (tag, id) in ids {
        writer.unsigned_varint(tag);
        writer.unsigned_varint(8);
        writer.i64(id);
    }
    if is_v2 {
        writer.unsigned_varint(CLIENT_VERSION);
        writer.unsigned_varint(2);
        writer.i16(2);
    }
    if has_last_epoch {
        writer.unsigned_varint(LAST_EPOCH);
        writer.unsigned_varint(2);
        writer.i16(metadata.last_epoch);
    }
    writer.account_tag(&metadata.account);
}

/// Size of the partitions in a record; at most 8 bytes too high for each topic.
pub(crate) fn partitions_bytes(partitions: &TopicPartitions) -> usize {
    // Up to 5 bytes for each of the two lengths, and one for the tags.
    partitions.iter().map(|(topic, indexes)| topic.len() + 11 + 4 * indexes.len()).sum()
}

pub(crate) fn decode_value(bytes: &[u8]) -> Result<TransactionMetadata, RecordError> {
    let mut reader = RecordReader::new(WHAT, bytes);
    let version = reader.i16()?;
    if !(0..=NEWEST).contains(&version) {
        return Err(RecordError::Version { version });
    }
    let is_flexible = version >= 1;
    let producer = ProducerIdAndEpoch { id: reader.i64()?, epoch: reader.i16()? };
    let timeout_ms = reader.i32()?;
    let state = TransactionState::from_number(reader.i8()?).ok_or_else(|| reader.malformed())?;
    let partitions = decode_partitions(&mut reader, is_flexible)?;
    let mut metadata = TransactionMetadata {
        producer,
        previous_producer_id: NO_PRODUCER_ID,
        next_producer_id: NO_PRODUCER_ID,
        partitions,
        updated_ms: reader.i64()?,
        started_ms: reader.i64()?,
        timeout_ms,
        last_epoch: NO_PRODUCER_EPOCH,
        state,
        version: TransactionVersion::V1,
        account: Account::COMMON,
    };
    if is_flexible {
        reader.tags(|tag, field| {
            match tag {
                PREVIOUS_PRODUCER_ID => metadata.previous_producer_id = field.i64()?,
                NEXT_PRODUCER_ID => metadata.next_producer_id = field.i64()?,
                CLIENT_VERSION if field.i16()? >= 2 => metadata.version = TransactionVersion::V2,
                LAST_EPOCH => metadata.last_epoch = field.i16()?,
                ACCOUNT_TAG => metadata.account = field.account(),
                _ => {}
            }
            Ok(())
        })?;
    }
    Ok(metadata)
}

fn decode_partitions(reader: &mut RecordReader<'_>, is_flexible: bool) -> Result<TopicPartitions, RecordError> {
    let mut partitions = TopicPartitions::new();
    for _ in 0..reader.nullable_count(is_flexible)?.unwrap_or(0) {
        let topic = Arc::from(reader.text(is_flexible)?);
        let count = reader.count(is_flexible)?;
        let indexes = (0..count).map(|_| reader.i32()).collect::<Result<BTreeSet<i32>, _>>()?;
        partitions.insert(topic, indexes);
        if is_flexible {
            reader.tags(|_, _| Ok(()))?;
        }
    }
    Ok(partitions)
}

#[cfg(test)]
mod tests;
