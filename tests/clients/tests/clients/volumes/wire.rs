// SPDX-License-Identifier: Apache-2.0
//! Kafka's encoding of record batches. It is written here so that the sweep shares no code with the broker.

use anyhow::{Context, Result, ensure};
use odradek_harness::codec::{FrameReader, FrameWriter};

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
    let mut body = FrameWriter::default().int16(if is_transactional { TRANSACTIONAL } else { 0 }).int32(count - 1);
    body = body.int64(timestamp).int64(timestamp).int64(producer.id).int16(producer.epoch).int32(sequence).int32(count);
    for (delta, record) in (0..).zip(records) {
        let fields = FrameWriter::default().int8(0).varint(0).varint(delta).varint_bytes(Some(&record.key));
        body = body.varint_bytes(Some(&fields.varint_bytes(record.value.as_deref()).varint(0).0));
    }
    let rest = FrameWriter::default().int32(-1).int8(2).int32(crc32c(&body.0) as i32).raw(&body.0);
    FrameWriter::default().int64(0).int32(rest.0.len() as i32).raw(&rest.0).0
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
    let mut prefix = FrameReader(bytes);
    let (base_offset, length) = (prefix.int64()?, usize::try_from(prefix.int32()?)?);
    let mut body = FrameReader(prefix.take(length)?);
    let (_leader_epoch, magic, checksum) = (body.int32()?, body.take(1)?, body.int32()?);
    ensure!(magic == [2] && checksum as u32 == crc32c(body.0), "the batch is corrupt");
    let (attributes, last_delta, first_timestamp) = (body.int16()?, body.int32()?, body.int64()?);
    let (_max_timestamp, producer_id, _epoch_and_sequence) = (body.int64()?, body.int64()?, body.take(6)?);
    let records = body.array(|body| {
        let fields = body.varint_bytes()?.context("a record is null")?;
        let mut fields = FrameReader(&fields);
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
