// SPDX-License-Identifier: Apache-2.0
//! Kafka's encoding of fields and record batches. It is written here so that the sweep shares no code with the broker.

use anyhow::{Context, Result, ensure};

/// A request, or a part of one.
#[derive(Default)]
pub(super) struct Writer(pub(super) Vec<u8>);

impl Writer {
    pub(super) fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend(bytes);
        self
    }

    pub(super) fn int8(self, value: i8) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub(super) fn int16(self, value: i16) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub(super) fn int32(self, value: i32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub(super) fn int64(self, value: i64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub(super) fn string(self, text: &str) -> Self {
        self.int16(text.len() as i16).raw(text.as_bytes())
    }

    /// An array of one topic with one partition, up to the index of that partition.
    pub(super) fn only_partition(self, topic: &str) -> Self {
        self.int32(1).string(topic).int32(1).int32(0)
    }

    /// The length of an array in a flexible version.
    pub(super) fn compact_length(self, length: usize) -> Self {
        self.unsigned(length as u64 + 1)
    }

    pub(super) fn compact_string(self, text: &str) -> Self {
        self.compact_length(text.len()).raw(text.as_bytes())
    }

    /// Ends `count` nested structures of a flexible version, none of which has tagged fields.
    pub(super) fn end(self, count: usize) -> Self {
        self.raw(&vec![0; count])
    }

    fn unsigned(mut self, mut value: u64) -> Self {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.raw(&[value as u8])
    }

    fn varint(self, value: i64) -> Self {
        self.unsigned(((value << 1) ^ (value >> 63)) as u64)
    }

    fn varint_bytes(self, bytes: Option<&[u8]>) -> Self {
        self.varint(bytes.map_or(-1, |bytes| bytes.len() as i64)).raw(bytes.unwrap_or_default())
    }
}

/// The unread part of a response or of a batch.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn take(&mut self, bytes: usize) -> Result<&'a [u8]> {
        self.0.split_off(..bytes).context("the data is truncated")
    }

    pub(super) fn int16(&mut self) -> Result<i16> {
        Ok(i16::from_be_bytes(self.take(2)?.try_into()?))
    }

    pub(super) fn int32(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.take(4)?.try_into()?))
    }

    pub(super) fn int64(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.take(8)?.try_into()?))
    }

    /// Returns an empty text for null.
    pub(super) fn string(&mut self) -> Result<&'a str> {
        let length = self.int16()?;
        Ok(std::str::from_utf8(self.take(length.max(0) as usize)?)?)
    }

    pub(super) fn array<T>(&mut self, mut element: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        (0..self.int32()?).map(|_| element(self)).collect()
    }

    /// Skips what [`Writer::only_partition`] writes.
    pub(super) fn only_partition(&mut self) -> Result<()> {
        let (topics, _name, partitions, _index) = (self.int32()?, self.string()?, self.int32()?, self.int32()?);
        ensure!((topics, partitions) == (1, 1), "the response does not have exactly one partition");
        Ok(())
    }

    /// Returns 0 for null.
    pub(super) fn compact_length(&mut self) -> Result<usize> {
        Ok(self.unsigned()?.saturating_sub(1) as usize)
    }

    pub(super) fn compact_bytes(&mut self) -> Result<&'a [u8]> {
        let length = self.compact_length()?;
        self.take(length)
    }

    /// Skips the tagged fields at the end of a structure.
    pub(super) fn end(&mut self) -> Result<()> {
        for _ in 0..self.unsigned()? {
            let (_tag, length) = (self.unsigned()?, self.unsigned()?);
            self.take(length as usize)?;
        }
        Ok(())
    }

    /// Reads an error code, and fails unless it is 0.
    pub(super) fn success(&mut self) -> Result<()> {
        let code = self.int16()?;
        ensure!(code == 0, "error code {code}");
        Ok(())
    }

    fn unsigned(&mut self) -> Result<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        Ok(value)
    }

    fn varint(&mut self) -> Result<i64> {
        let value = self.unsigned()?;
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    fn varint_bytes(&mut self) -> Result<Option<Vec<u8>>> {
        usize::try_from(self.varint()?).ok().map(|length| Ok(self.take(length)?.to_vec())).transpose()
    }
}

/// A record. It is a tombstone if it has no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) key: Vec<u8>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) timestamp: i64,
}

/// The id and the epoch of a producer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Producer {
    pub(super) id: i64,
    pub(super) epoch: i16,
}

const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;
/// The base offset and the length, which precede the bytes that the length counts.
const PREFIX_BYTES: usize = 12;

/// An uncompressed batch of records that all have the same timestamp.
pub(super) fn encode_batch(records: &[Record], producer: Producer, sequence: i32, is_transactional: bool) -> Vec<u8> {
    let (count, timestamp) = (records.len() as i32, records[0].timestamp);
    let mut body = Writer::default().int16(if is_transactional { TRANSACTIONAL } else { 0 }).int32(count - 1);
    body = body.int64(timestamp).int64(timestamp).int64(producer.id).int16(producer.epoch).int32(sequence).int32(count);
    for (delta, record) in (0..).zip(records) {
        let fields = Writer::default().int8(0).varint(0).varint(delta).varint_bytes(Some(&record.key));
        body = body.varint_bytes(Some(&fields.varint_bytes(record.value.as_deref()).varint(0).0));
    }
    let rest = Writer::default().int32(-1).int8(2).int32(crc32c(&body.0) as i32).raw(&body.0);
    Writer::default().int64(0).int32(rest.0.len() as i32).raw(&rest.0).0
}

/// A batch with a valid checksum.
pub(super) struct Batch<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) next_offset: i64,
    pub(super) producer_id: i64,
    pub(super) is_transactional: bool,
    pub(super) is_marker: bool,
    pub(super) records: Vec<(i64, Record)>,
}

/// The batches at the start of `bytes`, up to the first one that is incomplete or corrupt.
pub(super) fn valid_batches(mut bytes: &[u8]) -> impl Iterator<Item = Batch<'_>> {
    std::iter::from_fn(move || {
        let batch = decode_batch(bytes).ok()?;
        bytes = &bytes[batch.bytes.len()..];
        Some(batch)
    })
}

fn decode_batch(bytes: &[u8]) -> Result<Batch<'_>> {
    let mut prefix = Reader(bytes);
    let (base_offset, length) = (prefix.int64()?, usize::try_from(prefix.int32()?)?);
    let mut body = Reader(prefix.take(length)?);
    let (_leader_epoch, magic, checksum) = (body.int32()?, body.take(1)?, body.int32()?);
    ensure!(magic == [2] && checksum as u32 == crc32c(body.0), "the batch is corrupt");
    let (attributes, last_delta, first_timestamp) = (body.int16()?, body.int32()?, body.int64()?);
    let (_max_timestamp, producer_id, _epoch_and_sequence) = (body.int64()?, body.int64()?, body.take(6)?);
    let records = body.array(|body| {
        let fields = body.varint_bytes()?.context("a record is null")?;
        let mut fields = Reader(&fields);
        let (_attributes, time_delta, offset_delta) = (fields.take(1)?, fields.varint()?, fields.varint()?);
        let (key, value) = (fields.varint_bytes()?.unwrap_or_default(), fields.varint_bytes()?);
        Ok((base_offset.saturating_add(offset_delta), Record { key, value, timestamp: first_timestamp + time_delta }))
    })?;
    Ok(Batch {
        bytes: &bytes[..PREFIX_BYTES + length],
        next_offset: base_offset.saturating_add(i64::from(last_delta) + 1),
        producer_id,
        is_transactional: attributes & TRANSACTIONAL != 0,
        is_marker: attributes & CONTROL != 0,
        records,
    })
}

/// The checksum of batches (Castagnoli).
pub(super) fn crc32c(bytes: &[u8]) -> u32 {
    static TABLE: std::sync::LazyLock<Vec<u32>> = std::sync::LazyLock::new(|| {
        let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
        (0..256).map(|byte| (0..8).fold(byte, shift)).collect()
    });
    let table = TABLE.as_slice();
    !bytes.iter().fold(!0, |crc: u32, byte| table[usize::from(crc as u8 ^ byte)] ^ (crc >> 8))
}
