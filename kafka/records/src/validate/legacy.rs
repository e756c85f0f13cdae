// SPDX-License-Identifier: Apache-2.0
//! Converts a message set in format 0 or 1, which clients from before Kafka 0.11 send, into one record batch
//! (docs/protocol/client-contract.md, "Legacy producers").
//!
//! A message set is a sequence of messages without a common header. Each message has these fields:
//!
//! ```text
//! offset: i64 | size: i32 | CRC-32: u32 | magic: i8 | attributes: i8 | timestamp: i64 (only format 1) | key | value
//! ```
//!
//! The key and the value each begin with their length as an i32, which is -1 for null. If the attributes name a codec, the
//! message is a *wrapper*: its value is a compressed message set.
//!
//! The conversion decompresses and compresses in steps, even within one message, so it needs memory only for the batch that
//! it returns. It checks the format, as `AbstractLegacyRecordBatch` and `LogValidator` do in Kafka 3.9. The topic's rules
//! for records are left to the validation of the returned batch.

use bytes::Bytes;
use flate2::Crc;
use odradek_model::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, StoredCompression, Timestamp, TimestampType};

use super::scan::{Stream, produce_error};
use super::{ProduceError, ProduceRules};
use crate::codec::{Compression, Decompressor, Encoder, with_state};
use crate::header::{BatchHeader, HEADER_BYTES, LENGTH_PREFIX_BYTES, MAGIC_AT, attributes_of, checksum_of};
use crate::varint::{varlong_bytes, write_varlong};

const CODEC_MASK: u8 = 0x07;
/// The converted records reach the encoder in pieces of this size, since each call of an encoder has a fixed cost.
const STEP_BYTES: usize = 32 * 1024;
/// The default of `compression.gzip.level`.
const DEFAULT_GZIP_LEVEL: i32 = -1;

const TRUNCATED: ProduceError = ProduceError::InvalidMessageSet("the last message is incomplete");
const WRONG_LENGTHS: ProduceError = ProduceError::Corrupt("the key and the value do not fill their message");

/// Whether the bytes begin with a message of format 0 or 1. All formats have their magic at the same position.
pub(super) fn is_message_set(bytes: &[u8]) -> bool {
    matches!(bytes.get(MAGIC_AT), Some(0 | 1))
}

/// Converts all messages into one batch with their codec. Messages of format 0 get `now_ms` as their timestamp.
///
/// Adds the size of the messages without compression to `scanned_bytes`, as far as it has decompressed them, even after an error.
pub(super) fn convert(
    mut set: &[u8],
    rules: &ProduceRules,
    now_ms: Timestamp,
    scanned_bytes: &mut u64,
) -> Result<Bytes, ProduceError> {
    let first = Message::begin(&mut { set })?;
    let mut batch = ConvertedBatch::new(first.codec_id, rules, now_ms)?;
    let mut decompressed_bytes = 0;
    while !set.is_empty() {
        let message = Message::begin(&mut set)?;
        if (message.magic, message.codec_id) != (first.magic, first.codec_id) {
            return Err(ProduceError::InvalidMessageSet("the messages differ in their format or codec"));
        }
        if message.size > rules.max_message_bytes as usize {
            return Err(ProduceError::TooLarge { size: message.size, max: rules.max_message_bytes });
        }
        if batch.codec == Compression::None {
            *scanned_bytes += message.size as u64;
            batch.append(message, &mut set)?;
        } else {
            let compressed = message.wrapped_set(&mut set)?;
            let before = decompressed_bytes;
            let result = append_wrapped(compressed, first.magic, &mut batch, rules, &mut decompressed_bytes);
            *scanned_bytes += (decompressed_bytes - before) as u64;
            result?;
        }
    }
    batch.finish()
}

/// Appends the messages inside one wrapper. All wrappers together may decompress to the limit of one batch.
fn append_wrapped(
    compressed: &[u8],
    magic: u8,
    batch: &mut ConvertedBatch,
    rules: &ProduceRules,
    decompressed_bytes: &mut usize,
) -> Result<(), ProduceError> {
    let max = rules.decompressed_bytes_max;
    let limit = max - *decompressed_bytes;
    with_state(|state, buffer| {
        let decompressor = if magic == 0 && batch.codec == Compression::Lz4 {
            Decompressor::lz4_of_format_0(compressed, limit)
        } else {
            state.start(batch.codec, compressed, limit)
        };
        let mut stream = Stream::new(decompressor.map_err(|error| produce_error(error, max))?, buffer);
        let result = append_all(&mut stream, magic, batch);
        *decompressed_bytes += stream.decompressed_bytes().min(limit);
        // A codec error looks like a truncated message, so it has precedence.
        stream.error.map_or(result, |error| Err(produce_error(error, max)))
    })
}

fn append_all(stream: &mut Stream<'_, '_>, magic: u8, batch: &mut ConvertedBatch) -> Result<(), ProduceError> {
    if stream.peek(1).is_empty() {
        return Err(ProduceError::InvalidMessageSet("a compressed message contains no messages"));
    }
    while !stream.peek(1).is_empty() {
        let message = Message::begin(stream)?;
        if message.magic != magic {
            return Err(ProduceError::InvalidMessageSet("a compressed message contains another format"));
        }
        if message.codec_id != 0 {
            return Err(ProduceError::InvalidMessageSet("a compressed message contains a compressed message"));
        }
        batch.append(message, stream)?;
    }
    Ok(())
}

/// The bytes of a message set, in the request or while they are decompressed.
trait Source {
    /// The next bytes. There are fewer than `wanted` only at the end.
    fn peek(&mut self, wanted: usize) -> &[u8];

    fn advance(&mut self, count: usize);

    fn take_array<const N: usize>(&mut self) -> Result<[u8; N], ProduceError> {
        let bytes = *self.peek(N).first_chunk().ok_or(TRUNCATED)?;
        self.advance(N);
        Ok(bytes)
    }
}

impl Source for &[u8] {
    fn peek(&mut self, _wanted: usize) -> &[u8] {
        self
    }

    fn advance(&mut self, count: usize) {
        *self = &self[count..];
    }
}

impl Source for Stream<'_, '_> {
    fn peek(&mut self, wanted: usize) -> &[u8] {
        self.ensure(wanted);
        self.buffer.bytes()
    }

    fn advance(&mut self, count: usize) {
        self.consume(count);
    }
}

/// A message that has been read up to its key.
struct Message {
    /// With the offset and the size field.
    size: usize,
    magic: u8,
    codec_id: u8,
    /// `None` in format 0.
    timestamp: Option<Timestamp>,
    unread_bytes: usize,
    stored_checksum: u32,
    /// The checksum of the bytes that have been read.
    checksum: Crc,
}

impl Message {
    fn begin(source: &mut impl Source) -> Result<Self, ProduceError> {
        // The leader assigns the offsets. Clients fill in zeros, or count from 0 or from 1.
        let _offset: [u8; 8] = source.take_array()?;
        let length = usize::try_from(i32::from_be_bytes(source.take_array()?)).unwrap_or(0);
        let unread_bytes = length.checked_sub(size_of::<u32>()).ok_or(ProduceError::Corrupt("invalid length"))?;
        let mut message = Self {
            size: LENGTH_PREFIX_BYTES + length,
            magic: 0,
            codec_id: 0,
            timestamp: None,
            unread_bytes,
            stored_checksum: u32::from_be_bytes(source.take_array()?),
            checksum: Crc::new(),
        };
        // The attributes also contain the timestamp type, which only the topic decides.
        let [magic, attributes] = message.read(source)?;
        (message.magic, message.codec_id) = (magic, attributes & CODEC_MASK);
        if magic == 1 {
            message.timestamp = Some(i64::from_be_bytes(message.read(source)?));
        }
        Ok(message)
    }

    fn read<const N: usize>(&mut self, source: &mut impl Source) -> Result<[u8; N], ProduceError> {
        self.unread_bytes = self.unread_bytes.checked_sub(N).ok_or(WRONG_LENGTHS)?;
        let bytes = source.take_array()?;
        self.checksum.update(&bytes);
        Ok(bytes)
    }

    /// Reads the length of the key or the value; `None` for null. As in Kafka, each negative length means null.
    fn read_length(&mut self, source: &mut impl Source) -> Result<Option<usize>, ProduceError> {
        Ok(usize::try_from(i32::from_be_bytes(self.read(source)?)).ok())
    }

    /// Passes the next `count` bytes to `visit`, in pieces.
    fn read_bytes(
        &mut self,
        source: &mut impl Source,
        mut count: usize,
        mut visit: impl FnMut(&[u8]) -> Result<(), ProduceError>,
    ) -> Result<(), ProduceError> {
        self.unread_bytes = self.unread_bytes.checked_sub(count).ok_or(WRONG_LENGTHS)?;
        while count > 0 {
            let available = source.peek(1);
            let step = available.len().min(count).min(STEP_BYTES);
            if step == 0 {
                return Err(TRUNCATED);
            }
            self.checksum.update(&available[..step]);
            visit(&available[..step])?;
            source.advance(step);
            count -= step;
        }
        Ok(())
    }

    /// Checks the size and the checksum, after the value has been read.
    fn finish(self) -> Result<(), ProduceError> {
        let (stored, computed) = (self.stored_checksum, self.checksum.sum());
        if self.unread_bytes > 0 {
            Err(WRONG_LENGTHS)
        } else if stored == computed {
            Ok(())
        } else {
            Err(ProduceError::Checksum { stored, computed })
        }
    }

    /// Reads the rest of a wrapper, and returns its value. Its key and its timestamp have no meaning.
    fn wrapped_set<'a>(mut self, set: &mut &'a [u8]) -> Result<&'a [u8], ProduceError> {
        let key_bytes = self.read_length(set)?.unwrap_or(0);
        self.read_bytes(set, key_bytes, |_| Ok(()))?;
        let value_bytes = self.read_length(set)?;
        let value = *set;
        self.read_bytes(set, value_bytes.unwrap_or(0), |_| Ok(()))?;
        self.finish()?;
        let value_bytes = value_bytes.ok_or(ProduceError::InvalidMessageSet("a compressed message has no value"))?;
        Ok(&value[..value_bytes])
    }
}

/// The batch that the messages become.
struct ConvertedBatch {
    codec: Compression,
    encoder: Encoder,
    /// Records that the encoder has not seen yet.
    pending: Vec<u8>,
    max_message_bytes: u32,
    now_ms: Timestamp,
    base_timestamp: Option<Timestamp>,
    max_timestamp: Timestamp,
    count: i32,
}

impl ConvertedBatch {
    fn new(codec_id: u8, rules: &ProduceRules, now_ms: Timestamp) -> Result<Self, ProduceError> {
        let codec = Compression::from_id(codec_id).ok_or(ProduceError::UnknownCompression(codec_id))?;
        let compression = match codec {
            Compression::None => StoredCompression::Uncompressed,
            Compression::Gzip => StoredCompression::Gzip(DEFAULT_GZIP_LEVEL),
            Compression::Snappy => StoredCompression::Snappy,
            Compression::Lz4 => StoredCompression::Lz4,
            Compression::Zstd => return Err(ProduceError::ZstdNotSupported(rules.produce_version)),
        };
        let max = rules.max_message_bytes;
        // Only zstd needs the size in advance.
        let encoder = Encoder::new(compression, 0, (max as usize).saturating_sub(HEADER_BYTES));
        Ok(Self {
            codec,
            encoder: encoder.map_err(|_| ProduceError::ConvertedTooLarge { max })?,
            pending: Vec::new(),
            max_message_bytes: max,
            now_ms,
            base_timestamp: None,
            max_timestamp: -1,
            count: 0,
        })
    }

    /// Reads the rest of a message, and writes it as the next record.
    fn append(&mut self, mut message: Message, source: &mut impl Source) -> Result<(), ProduceError> {
        let timestamp = message.timestamp.unwrap_or(self.now_ms);
        let timestamp_delta = timestamp.wrapping_sub(*self.base_timestamp.get_or_insert(timestamp));
        let key = message.read_length(source)?;
        let key_bytes = key.unwrap_or(0);
        // A record begins with its length, so the value's length is derived before it can be read. A null value and an empty
        // one take the same space.
        let value_bytes = message.unread_bytes.checked_sub(key_bytes + size_of::<i32>()).ok_or(WRONG_LENGTHS)?;
        let length_field = |length: Option<usize>| length.map_or(-1, |length| length as i64);
        let numbers = [timestamp_delta, i64::from(self.count), length_field(key)];
        let number_bytes = numbers.into_iter().map(varlong_bytes).sum::<usize>() + varlong_bytes(value_bytes as i64);
        // The attributes and the number of headers are one zero byte each.
        write_varlong(&mut self.pending, (1 + number_bytes + key_bytes + value_bytes + 1) as i64);
        self.pending.push(0);
        for number in numbers {
            write_varlong(&mut self.pending, number);
        }
        message.read_bytes(source, key_bytes, |bytes| self.write(bytes))?;
        let value = message.read_length(source)?;
        write_varlong(&mut self.pending, length_field(value));
        message.read_bytes(source, value.unwrap_or(0), |bytes| self.write(bytes))?;
        message.finish()?;
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.count += 1;
        self.write(&[0])
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), ProduceError> {
        self.pending.extend_from_slice(bytes);
        if self.pending.len() >= STEP_BYTES {
            let max = self.max_message_bytes;
            self.encoder.write(&self.pending).map_err(|_| ProduceError::ConvertedTooLarge { max })?;
            self.pending.clear();
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Bytes, ProduceError> {
        let payload = self.encoder.write(&self.pending).and_then(|()| self.encoder.finish());
        let payload = payload.map_err(|_| ProduceError::ConvertedTooLarge { max: self.max_message_bytes })?;
        let mut header = BatchHeader {
            base_offset: 0,
            // The encoder's limit is below `max.message.bytes`, which is an i32.
            batch_length: (HEADER_BYTES - LENGTH_PREFIX_BYTES + payload.len()) as i32,
            partition_leader_epoch: -1,
            crc: 0,
            attributes: attributes_of(self.codec, TimestampType::CreateTime, false, false),
            last_offset_delta: self.count - 1,
            base_timestamp: self.base_timestamp.unwrap_or(-1),
            max_timestamp: self.max_timestamp,
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            base_sequence: NO_SEQUENCE,
            record_count: self.count,
        };
        let mut batch = [&header.to_prefix()[..], &payload].concat();
        header.crc = checksum_of(&batch);
        batch[..HEADER_BYTES].copy_from_slice(&header.to_prefix());
        Ok(batch.into())
    }
}
