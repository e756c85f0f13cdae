// SPDX-License-Identifier: Apache-2.0
//! The encodings that all parts of a footer share: big-endian numbers, counted sequences, and the entry of an object.

use bytes::BufMut as _;
use odradek_model::{ObjectEntry, ObjectName};

use crate::error::{FormatError, ensure};
use crate::keys::is_valid_name;

/// The size of an encoded [`ObjectEntry`].
pub(crate) const ENTRY_BYTES: usize = 104;
/// Twice the largest `remote.log.object.bytes`, which leaves room for one more batch of 100 MiB.
pub(crate) const MAX_RECORD_BYTES: u64 = 512 << 20;
/// More than the records and the largest footer together.
const MAX_OBJECT_BYTES: u64 = 2 * MAX_RECORD_BYTES;

/// The bytes of a part that have not been decoded yet.
pub(crate) struct Decoder<'a>(pub(crate) &'a [u8]);

impl<'a> Decoder<'a> {
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], FormatError> {
        Ok(self.take(N)?.try_into().expect("the slice has the requested length"))
    }

    pub(crate) fn u32(&mut self) -> Result<u32, FormatError> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn i32(&mut self) -> Result<i32, FormatError> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, FormatError> {
        self.array().map(u64::from_be_bytes)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, FormatError> {
        self.array().map(i64::from_be_bytes)
    }

    /// Decodes a length, followed by that number of bytes.
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], FormatError> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    /// Decodes a count, followed by items of `item_bytes` each. Allocates only if the input contains all items.
    pub(crate) fn sequence<T>(
        &mut self,
        item_bytes: usize,
        decode: impl Fn(&mut Self) -> Result<T, FormatError>,
    ) -> Result<Vec<T>, FormatError> {
        let count = self.u32()? as usize;
        ensure(count <= self.0.len() / item_bytes, "a count in the footer exceeds the size of its part")?;
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(decode(self)?);
        }
        Ok(items)
    }

    pub(crate) fn entry(&mut self) -> Result<ObjectEntry, FormatError> {
        let name = ObjectName {
            generation: self.u32()?,
            base: self.i64()?,
            end: self.i64()?,
            leader_epoch: self.i32()?,
            id: self.u64()?,
            previous: self.u64()?,
        };
        ensure(is_valid_name(&name), "the footer contains an invalid object name")?;
        ensure(self.u64()? == 0, "the footer refers to a part of a shared object, which needs a newer broker")?;
        let entry = ObjectEntry {
            name,
            size: self.u64()?,
            record_bytes: self.u64()?,
            bytes_before: self.u64()?,
            stored_before: self.u64()?,
            max_timestamp: self.i64()?,
            created_ms: self.i64()?,
            span_ms: self.u32()?,
            merges: self.u32()?,
        };
        // The last bound keeps each sum of sizes within the signed numbers of Kafka's protocol.
        let has_valid_sizes = entry.record_bytes <= MAX_RECORD_BYTES
            && entry.record_bytes < entry.size
            && entry.size <= MAX_OBJECT_BYTES
            && entry.bytes_before.max(entry.stored_before) < 1 << 62;
        ensure(has_valid_sizes, "the footer contains an invalid object size")?;
        Ok(entry)
    }

    pub(crate) fn finish(self) -> Result<(), FormatError> {
        ensure(self.0.is_empty(), "a part of the footer is longer than its content")
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], FormatError> {
        ensure(length <= self.0.len(), "a part of the footer is truncated")?;
        let (taken, rest) = self.0.split_at(length);
        self.0 = rest;
        Ok(taken)
    }
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

pub(crate) fn put_entry(out: &mut Vec<u8>, entry: &ObjectEntry) {
    out.put_u32(entry.name.generation);
    out.put_i64(entry.name.base);
    out.put_i64(entry.name.end);
    out.put_i32(entry.name.leader_epoch);
    out.put_u64(entry.name.id);
    out.put_u64(entry.name.previous);
    // The start position, which lets a later version store several partitions in one object.
    out.put_u64(0);
    out.put_u64(entry.size);
    out.put_u64(entry.record_bytes);
    out.put_u64(entry.bytes_before);
    out.put_u64(entry.stored_before);
    out.put_i64(entry.max_timestamp);
    out.put_i64(entry.created_ms);
    out.put_u32(entry.span_ms);
    out.put_u32(entry.merges);
}
