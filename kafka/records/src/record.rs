// SPDX-License-Identifier: Apache-2.0
//! A record in a batch (`DefaultRecord` in Kafka): length, attributes, timestamp delta, offset delta, key, value,
//! headers. Parsing does not copy.
#![expect(clippy::inline_always, reason = "the loop that validates records must not call functions")]

use thiserror::Error;

use crate::varint::{Cursor, NextByte, varlong_bytes, write_varlong};

/// A record. Its slices refer to the decompressed batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record<'a> {
    /// Unused by Kafka so far.
    pub attributes: i8,
    /// Milliseconds since the batch's base timestamp; see [`crate::BatchHeader::record_timestamp`].
    pub timestamp_delta: i64,
    /// Offset relative to the batch's base offset.
    pub offset_delta: i32,
    /// Key; may be null.
    pub key: Option<&'a [u8]>,
    /// Value; null is a tombstone in a compacted topic.
    pub value: Option<&'a [u8]>,
    /// Headers (KIP-82).
    pub headers: RecordHeaders<'a>,
}

/// A record header. Kafka requires a UTF-8 key; the broker does not check that.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordHeader<'a> {
    /// Header key.
    pub key: &'a [u8],
    /// Header value; may be null.
    pub value: Option<&'a [u8]>,
}

/// The headers of a record, parsed during iteration. [`Record::parse`] has validated them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordHeaders<'a> {
    count: u32,
    bytes: &'a [u8],
}

/// Why a record is malformed.
#[derive(Debug, Error, PartialEq, Eq, Clone, Copy)]
pub enum MalformedRecord {
    /// The record is truncated.
    #[error("truncated record")]
    Truncated,
    /// A number is negative or too long.
    #[error("invalid {0}")]
    Number(&'static str),
    /// The declared length is greater than that of the fields.
    #[error("record length is {declared}, but its fields end {difference} bytes earlier")]
    Length {
        /// Declared length of the record.
        declared: usize,
        /// Unused bytes.
        difference: usize,
    },
    /// There are more or fewer records than the header declares.
    #[error("wrong number of records")]
    Count,
}

impl<'a> Record<'a> {
    /// Parses the record at the start of `bytes`, and returns the rest.
    #[inline(always)]
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), MalformedRecord> {
        let mut cursor = Cursor::new(bytes);
        let length = cursor.read_length().ok_or(MalformedRecord::Truncated)?;
        let length = length.map_err(|_| MalformedRecord::Number("length"))?;
        let body = cursor.take(length).ok_or(MalformedRecord::Truncated)?;
        Ok((Self::parse_body(body)?, cursor.rest()))
    }

    /// Parses a record without its length. Must consume the whole slice.
    #[inline(always)]
    pub(crate) fn parse_body(body: &'a [u8]) -> Result<Self, MalformedRecord> {
        let mut cursor = Cursor::new(body);
        let attributes = cursor.next_byte().ok_or(MalformedRecord::Truncated)? as i8;
        let timestamp_delta = cursor.read_varlong().ok_or(MalformedRecord::Truncated)?;
        let offset_delta = cursor.read_varint().ok_or(MalformedRecord::Truncated)?;
        let key = read_nullable(&mut cursor)?;
        let value = read_nullable(&mut cursor)?;
        let count = cursor.read_length().ok_or(MalformedRecord::Truncated)?;
        let count = count.map_err(|_| MalformedRecord::Number("number of headers"))? as u32;
        let headers = RecordHeaders { count, bytes: cursor.rest() };
        for _ in 0..count {
            read_header(&mut cursor)?;
        }
        let rest = cursor.rest().len();
        if rest != 0 {
            return Err(MalformedRecord::Length { declared: body.len(), difference: rest });
        }
        Ok(Self { attributes, timestamp_delta, offset_delta, key, value, headers })
    }
}

impl<'a> RecordHeaders<'a> {
    /// Number of headers.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether there are no headers.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Iterates over the headers.
    pub fn iter(&self) -> impl Iterator<Item = RecordHeader<'a>> + use<'a> {
        let mut cursor = Cursor::new(self.bytes);
        (0..self.count).map(move |_| read_header(&mut cursor).expect("headers are validated with their record"))
    }
}

#[inline(always)]
fn read_nullable<'a>(cursor: &mut Cursor<'a>) -> Result<Option<&'a [u8]>, MalformedRecord> {
    // As in Kafka, any negative length is null.
    match cursor.read_length().ok_or(MalformedRecord::Truncated)? {
        Ok(length) => cursor.take(length).map(Some).ok_or(MalformedRecord::Truncated),
        Err(_) => Ok(None),
    }
}

#[inline(always)]
fn read_header<'a>(cursor: &mut Cursor<'a>) -> Result<RecordHeader<'a>, MalformedRecord> {
    let length = cursor.read_length().ok_or(MalformedRecord::Truncated)?;
    let length = length.map_err(|_| MalformedRecord::Number("header key length"))?;
    let key = cursor.take(length).ok_or(MalformedRecord::Truncated)?;
    Ok(RecordHeader { key, value: read_nullable(cursor)? })
}

/// Encodes a record.
pub(crate) fn write_record(
    out: &mut Vec<u8>,
    timestamp_delta: i64,
    offset_delta: i32,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[RecordHeader<'_>],
) {
    let field = |bytes: Option<&[u8]>| match bytes {
        None => varlong_bytes(-1),
        Some(bytes) => varlong_bytes(bytes.len() as i64) + bytes.len(),
    };
    let body: usize = 1
        + varlong_bytes(timestamp_delta)
        + varlong_bytes(i64::from(offset_delta))
        + field(key)
        + field(value)
        + varlong_bytes(headers.len() as i64)
        + headers.iter().map(|header| field(Some(header.key)) + field(header.value)).sum::<usize>();
    assert!(i32::try_from(body).is_ok(), "a record is smaller than 2 GiB");
    out.reserve(body + 5);
    write_varlong(out, body as i64);
    let start = out.len();
    out.push(0);
    write_varlong(out, timestamp_delta);
    write_varlong(out, i64::from(offset_delta));
    write_nullable(out, key);
    write_nullable(out, value);
    write_varlong(out, headers.len() as i64);
    for header in headers {
        write_nullable(out, Some(header.key));
        write_nullable(out, header.value);
    }
    debug_assert_eq!(out.len() - start, body);
}

fn write_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        None => write_varlong(out, -1),
        Some(bytes) => {
            write_varlong(out, bytes.len() as i64);
            out.extend_from_slice(bytes);
        }
    }
}
