// SPDX-License-Identifier: Apache-2.0
//! Encodes and decodes Kafka's primitive types in coordinator records: strings, bytes, varints and tagged fields, in
//! both the plain and the compact (flexible) encoding.
//!
//! Every length is checked against the remaining bytes before anything is allocated.

use bytes::{BufMut, Bytes, BytesMut};
use odradek_model::Account;
use thiserror::Error;

/// Our tagged field with the account that a record's state is charged to. Kafka's tools skip it. It
/// is above all our other tags, so it is written last.
pub const ACCOUNT_TAG: u32 = 10_100;

/// The bytes of a record end too early, or contain an invalid value.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
#[error("malformed {what} at byte {position}")]
pub struct MalformedRecord {
    /// The kind of record.
    pub what: &'static str,
    /// Position of the invalid byte.
    pub position: usize,
}

/// Reads the fields of one record. Each method fails if the bytes end too early or are invalid.
#[derive(Debug)]
pub struct RecordReader<'a> {
    what: &'static str,
    bytes: &'a [u8],
    position: usize,
}

impl<'a> RecordReader<'a> {
    /// Begins with the first byte. `what` names the kind of record in errors.
    pub fn new(what: &'static str, bytes: &'a [u8]) -> Self {
        Self { what, bytes, position: 0 }
    }

    /// The error for an invalid value before the current position.
    pub fn malformed(&self) -> MalformedRecord {
        MalformedRecord { what: self.what, position: self.position }
    }

    /// Bytes without a length.
    ///
    /// # Errors
    /// Fails if fewer than `len` bytes remain.
    pub fn take(&mut self, len: usize) -> Result<&'a [u8], MalformedRecord> {
        let end = self.position.checked_add(len).ok_or_else(|| self.malformed())?;
        let taken = self.bytes.get(self.position..end).ok_or_else(|| self.malformed())?;
        self.position = end;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], MalformedRecord> {
        self.take(N).map(|bytes| bytes.try_into().expect("take returns the requested length"))
    }

    /// An int8.
    ///
    /// # Errors
    /// Fails if no byte remains.
    pub fn i8(&mut self) -> Result<i8, MalformedRecord> {
        self.array().map(i8::from_be_bytes)
    }

    /// An int16.
    ///
    /// # Errors
    /// Fails if fewer than 2 bytes remain.
    pub fn i16(&mut self) -> Result<i16, MalformedRecord> {
        self.array().map(i16::from_be_bytes)
    }

    /// An int32.
    ///
    /// # Errors
    /// Fails if fewer than 4 bytes remain.
    pub fn i32(&mut self) -> Result<i32, MalformedRecord> {
        self.array().map(i32::from_be_bytes)
    }

    /// An int64.
    ///
    /// # Errors
    /// Fails if fewer than 8 bytes remain.
    pub fn i64(&mut self) -> Result<i64, MalformedRecord> {
        self.array().map(i64::from_be_bytes)
    }

    /// The bytes of a UUID.
    ///
    /// # Errors
    /// Fails if fewer than 16 bytes remain.
    pub fn uuid(&mut self) -> Result<[u8; 16], MalformedRecord> {
        self.array()
    }

    fn unsigned_varint(&mut self) -> Result<u32, MalformedRecord> {
        let mut value = 0u32;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.take(1)?[0];
            if shift == 28 && byte > 0x0f {
                break;
            }
            value |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(self.malformed())
    }

    /// Length of a string, byte array or array; `None` is null. Compact lengths are stored plus one.
    fn length(&mut self, flexible: bool, plain: impl Fn(&mut Self) -> Result<i32, MalformedRecord>) -> LengthResult {
        if flexible {
            return Ok((self.unsigned_varint()? as usize).checked_sub(1));
        }
        match plain(self)? {
            -1 => Ok(None),
            length => usize::try_from(length).map(Some).map_err(|_| self.malformed()),
        }
    }

    /// A string or null.
    ///
    /// # Errors
    /// Fails if the length is malformed or exceeds the remaining bytes, or if the string is not UTF-8.
    pub fn nullable_text(&mut self, flexible: bool) -> Result<Option<&'a str>, MalformedRecord> {
        let Some(len) = self.length(flexible, |reader| reader.i16().map(i32::from))? else { return Ok(None) };
        let bytes = self.take(len)?;
        std::str::from_utf8(bytes).map(Some).map_err(|_| self.malformed())
    }

    /// A string.
    ///
    /// # Errors
    /// Fails if the string is null or not UTF-8, or if its length is malformed or exceeds the remaining bytes.
    pub fn text(&mut self, flexible: bool) -> Result<&'a str, MalformedRecord> {
        self.nullable_text(flexible)?.ok_or_else(|| self.malformed())
    }

    /// A byte array.
    ///
    /// # Errors
    /// Fails if the array is null, or if its length is malformed or exceeds the remaining bytes.
    pub fn byte_string(&mut self, flexible: bool) -> Result<Bytes, MalformedRecord> {
        let len = self.length(flexible, Self::i32)?.ok_or_else(|| self.malformed())?;
        self.take(len).map(Bytes::copy_from_slice)
    }

    /// Number of elements of an array; `None` is null. Never above the number of remaining bytes.
    ///
    /// # Errors
    /// Fails if the count is malformed or exceeds the number of remaining bytes.
    pub fn nullable_count(&mut self, flexible: bool) -> LengthResult {
        let count = self.length(flexible, Self::i32)?;
        if count.is_some_and(|count| count > self.bytes.len() - self.position) {
            return Err(self.malformed());
        }
        Ok(count)
    }

    /// Number of elements of an array that is not null. Never above the number of remaining bytes.
    ///
    /// # Errors
    /// Fails if the array is null, or if its length is malformed or exceeds the remaining bytes.
    pub fn count(&mut self, flexible: bool) -> Result<usize, MalformedRecord> {
        self.nullable_count(flexible)?.ok_or_else(|| self.malformed())
    }

    /// The content of the field with [`ACCOUNT_TAG`]. An invalid name must not stop a load, and gives the common account.
    pub fn account(&self) -> Account {
        Account::from_name(std::str::from_utf8(self.bytes).ok())
    }

    /// Reads tagged fields: calls `field` for each, which ignores unknown tags.
    ///
    /// # Errors
    /// Fails if the tagged fields are truncated or malformed, or if `field` returns an error.
    pub fn tags(
        &mut self,
        mut field: impl FnMut(u32, &mut RecordReader<'a>) -> Result<(), MalformedRecord>,
    ) -> Result<(), MalformedRecord> {
        for _ in 0..self.unsigned_varint()? {
            let tag = self.unsigned_varint()?;
            let len = self.unsigned_varint()? as usize;
            let bytes = self.take(len)?;
            field(tag, &mut RecordReader::new(self.what, bytes))?;
        }
        Ok(())
    }
}

/// A length; `None` is null.
type LengthResult = Result<Option<usize>, MalformedRecord>;

/// Writes the fields of one record.
#[derive(Debug, Default)]
pub struct RecordWriter {
    bytes: BytesMut,
}

impl RecordWriter {
    /// The record.
    pub fn finish(self) -> Bytes {
        self.bytes.freeze()
    }

    /// An int8.
    pub fn i8(&mut self, value: i8) {
        self.bytes.put_i8(value);
    }

    /// An int16.
    pub fn i16(&mut self, value: i16) {
        self.bytes.put_i16(value);
    }

    /// An int32.
    pub fn i32(&mut self, value: i32) {
        self.bytes.put_i32(value);
    }

    /// An int64.
    pub fn i64(&mut self, value: i64) {
        self.bytes.put_i64(value);
    }

    /// Bytes without a length.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.bytes.put_slice(bytes);
    }

    pub fn unsigned_varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.bytes.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.put_u8(value as u8);
    }

    /// The field with [`ACCOUNT_TAG`], or nothing for the common account. The caller writes the number of fields.
    pub fn account_tag(&mut self, account: &Account) {
        if let Some(name) = account.name() {
            self.unsigned_varint(ACCOUNT_TAG);
            self.unsigned_varint(name.len() as u32);
            self.raw(name.as_bytes());
        }
    }

    /// A string with an int16 length.
    ///
    /// # Panics
    /// If it is longer than 32,767 bytes. Requests with such strings are refused earlier.
    pub fn plain_text(&mut self, text: &str) {
        self.i16(i16::try_from(text.len()).expect("requests with strings above 32,767 bytes are refused"));
        self.raw(text.as_bytes());
    }

    /// A string with an int16 length, or null.
    ///
    /// # Panics
    /// As [`Self::plain_text`].
    pub fn plain_nullable_text(&mut self, text: Option<&str>) {
        match text {
            Some(text) => self.plain_text(text),
            None => self.i16(-1),
        }
    }

    /// A byte array with an int32 length.
    ///
    /// # Panics
    /// As [`Self::plain_count`].
    pub fn plain_bytes(&mut self, bytes: &[u8]) {
        self.plain_count(bytes.len());
        self.raw(bytes);
    }

    /// The number of elements of an array that is not null, as int32.
    ///
    /// # Panics
    /// If it is above 2^31. Requests are smaller.
    pub fn plain_count(&mut self, count: usize) {
        self.i32(i32::try_from(count).expect("requests are far below 2 GiB"));
    }

    /// The number of elements of an array that is not null, or the length of a string.
    ///
    /// # Panics
    /// If it is above 2^32 - 2. Requests are smaller.
    pub fn compact_count(&mut self, count: usize) {
        self.unsigned_varint(u32::try_from(count + 1).expect("requests are far below 4 GiB"));
    }

    /// A string with a compact length.
    ///
    /// # Panics
    /// As [`Self::compact_count`].
    pub fn compact_text(&mut self, text: &str) {
        self.compact_count(text.len());
        self.raw(text.as_bytes());
    }
}
