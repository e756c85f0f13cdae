// SPDX-License-Identifier: Apache-2.0
//! Encodes messages as segments: small values are collected in buffers, large records are not copied.

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;

use crate::records::Records;

/// Records up to this size are copied: that costs less than two more segments, for the encoder and for the kernel.
const MAX_COPIED_RECORDS: usize = 1024;
/// Records are copied only into this first part of a message, which a connection may hold without a charge.
const MAX_COPYING_LENGTH: usize = 64 << 10;

/// Why a message cannot be encoded in a version: a programming error of the caller.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EncodeError {
    /// A field is set that the version does not have, and that is not ignorable.
    #[error("{field} is set, but version {version} does not support it")]
    FieldNotInVersion {
        /// Struct and field.
        field: &'static str,
        /// Version of the message.
        version: i16,
    },
    /// A field is null, but not nullable in this version.
    #[error("{field} is null, but not nullable in version {version}")]
    NullNotAllowed {
        /// Struct and field.
        field: &'static str,
        /// Version of the message.
        version: i16,
    },
    /// A length exceeds its length field, or a frame exceeds 2 GiB.
    #[error("length {length} exceeds its length field")]
    TooLong { length: usize },
    /// The message has external records, but must be complete.
    #[error("{length} bytes of external records in a message that must be complete")]
    Gap {
        /// Size of the records.
        length: usize,
    },
    /// The version is not supported.
    #[error("{message} version {version} is not supported")]
    UnsupportedVersion {
        /// Name of the message.
        message: &'static str,
        /// Version of the message.
        version: i16,
    },
}

/// A part of an encoded message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Segment {
    /// Encoded bytes.
    Bytes(Bytes),
    /// A gap of this size, to be filled when the message is sent ([`Records::External`]).
    Gap(usize),
}

#[derive(Debug)]
enum Part {
    Own(BytesMut),
    Shared(Bytes),
    Gap(usize),
}

/// Encodes a message.
#[derive(Debug, Default)]
pub struct Encoder {
    /// Completed segments before `tail`.
    segments: Vec<Part>,
    tail: BytesMut,
    /// Total size of `segments`.
    segments_length: usize,
    flexible: bool,
    framed: bool,
    /// See [`Self::error_counts`]. Bounded by the different codes of a message, which are few.
    error_counts: Vec<(i16, u32)>,
}

impl Encoder {
    /// An encoder for a message without a size prefix.
    pub fn new() -> Self {
        Self::default()
    }

    /// An encoder for a frame, which starts with its size.
    pub fn framed() -> Self {
        let mut encoder = Self { framed: true, tail: BytesMut::with_capacity(256), ..Self::default() };
        encoder.put_i32(0);
        encoder
    }

    /// Size of the encoded message, including the size prefix.
    pub fn length(&self) -> usize {
        self.segments_length + self.tail.len()
    }

    /// Whether the message uses a flexible version: compact lengths and tagged fields (KIP-482).
    pub fn is_flexible(&self) -> bool {
        self.flexible
    }

    /// Switches to or from the flexible encoding. Called by [`crate::Message::encode`] and the headers.
    pub fn set_flexible(&mut self, flexible: bool) {
        self.flexible = flexible;
    }

    /// Encodes the error code of a response, or of one of its parts.
    pub fn put_error_code(&mut self, code: i16) {
        self.put_i16(code);
        if code != 0 {
            match self.error_counts.iter_mut().find(|(counted, _)| *counted == code) {
                Some((_, count)) => *count += 1,
                None => self.error_counts.push((code, 1)),
            }
        }
    }

    /// The encoded error codes other than 0, and how often each occurs.
    pub fn error_counts(&self) -> &[(i16, u32)] {
        &self.error_counts
    }

    /// The encoded message as segments for a vectored write. Large records are not copied.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLong`] if a frame exceeds 2 GiB, and [`EncodeError::Gap`] if the message contains
    /// external records.
    pub fn finish(self) -> Result<Vec<Bytes>, EncodeError> {
        let bytes = |segment| match segment {
            Segment::Bytes(bytes) => Ok(bytes),
            Segment::Gap(length) => Err(EncodeError::Gap { length }),
        };
        self.finish_with_gaps()?.map(bytes).collect()
    }

    /// Like [`finish`](Self::finish), but allows gaps for external records.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLong`] if a frame exceeds 2 GiB.
    pub fn finish_with_gaps(mut self) -> Result<impl Iterator<Item = Segment>, EncodeError> {
        if self.framed {
            let length = self.length();
            let size = i32::try_from(length - 4).map_err(|_| EncodeError::TooLong { length })?;
            let first = match self.segments.first_mut() {
                None => &mut self.tail,
                Some(Part::Own(first)) => first,
                Some(_) => unreachable!("a framed encoder starts with its size prefix"),
            };
            first[..4].copy_from_slice(&size.to_be_bytes());
        }
        let tail = (!self.tail.is_empty()).then_some(Part::Own(self.tail));
        Ok(self.segments.into_iter().chain(tail).map(|segment| match segment {
            Part::Own(bytes) => Segment::Bytes(bytes.freeze()),
            Part::Shared(bytes) => Segment::Bytes(bytes),
            Part::Gap(length) => Segment::Gap(length),
        }))
    }

    /// The encoded message as one buffer. Copies if there are records. For tests and small messages.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLong`] if a frame exceeds 2 GiB, and [`EncodeError::Gap`] if the message contains
    /// external records.
    pub fn finish_contiguous(self) -> Result<Bytes, EncodeError> {
        let mut segments = self.finish()?;
        if segments.len() == 1 {
            return Ok(segments.swap_remove(0));
        }
        Ok(Bytes::from(segments.concat()))
    }

    /// Encodes a signed 8-bit integer.
    #[inline]
    pub fn put_i8(&mut self, value: i8) {
        self.put_slice(&value.to_be_bytes());
    }

    /// Encodes a signed 16-bit integer.
    #[inline]
    pub fn put_i16(&mut self, value: i16) {
        self.put_slice(&value.to_be_bytes());
    }

    /// Encodes an unsigned 16-bit integer.
    #[inline]
    pub fn put_u16(&mut self, value: u16) {
        self.put_slice(&value.to_be_bytes());
    }

    /// Encodes a signed 32-bit integer.
    #[inline]
    pub fn put_i32(&mut self, value: i32) {
        self.put_slice(&value.to_be_bytes());
    }

    /// Encodes an unsigned 32-bit integer.
    #[inline]
    pub fn put_u32(&mut self, value: u32) {
        self.put_slice(&value.to_be_bytes());
    }

    /// Encodes a signed 64-bit integer.
    #[inline]
    pub fn put_i64(&mut self, value: i64) {
        self.put_slice(&value.to_be_bytes());
    }

    /// Encodes a 64-bit floating-point number.
    #[inline]
    pub fn put_f64(&mut self, value: f64) {
        self.put_slice(&value.to_be_bytes());
    }

    /// Encodes a boolean as one byte.
    pub fn put_bool(&mut self, value: bool) {
        self.tail.put_u8(u8::from(value));
    }

    /// Encodes a UUID.
    pub fn put_uuid(&mut self, value: uuid::Uuid) {
        self.tail.put_slice(value.as_bytes());
    }

    /// Encodes an unsigned variable-length integer (LEB128).
    pub fn put_unsigned_varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.tail.put_u8((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        self.put_slice(&[value as u8]);
    }

    /// Encodes the length of a string (`None` for null): 16 bits, or compact.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLong`] if the length exceeds 32,767.
    pub fn put_string_length(&mut self, length: Option<usize>) -> Result<(), EncodeError> {
        match length {
            // As in Kafka, a string is limited to 32,767 bytes in the compact encoding too.
            Some(length) if i16::try_from(length).is_err() => Err(EncodeError::TooLong { length }),
            _ if self.flexible => self.put_compact_length(length),
            Some(length) => {
                self.put_i16(length as i16);
                Ok(())
            }
            None => {
                self.put_i16(-1);
                Ok(())
            }
        }
    }

    /// Encodes the length of bytes or records, or the number of elements (`None` for null): 32 bits, or compact.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLong`] if the length exceeds `i32::MAX`.
    pub fn put_length(&mut self, length: Option<usize>) -> Result<(), EncodeError> {
        if self.flexible {
            return self.put_compact_length(length);
        }
        let value = match length {
            Some(length) => i32::try_from(length).map_err(|_| EncodeError::TooLong { length })?,
            None => -1,
        };
        self.put_i32(value);
        Ok(())
    }

    fn put_compact_length(&mut self, length: Option<usize>) -> Result<(), EncodeError> {
        let value = match length {
            // Kafka's classes use 32-bit signed lengths.
            Some(length) => i32::try_from(length).map_err(|_| EncodeError::TooLong { length })? as u32 + 1,
            None => 0,
        };
        self.put_unsigned_varint(value);
        Ok(())
    }

    /// Appends bytes without a length.
    #[inline]
    pub fn put_slice(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    /// Appends records (or other bytes) with their length: as a segment of their own unless they are small, or as a gap.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLong`] if the length exceeds `i32::MAX`.
    pub fn put_records<R: Clone + Into<Records>>(&mut self, records: Option<&R>) -> Result<(), EncodeError> {
        let records: Option<Records> = records.cloned().map(Into::into);
        self.put_length(records.as_ref().map(Records::len))?;
        match records.filter(|records| !records.is_empty()) {
            Some(Records::Bytes(bytes))
                if bytes.len() <= MAX_COPIED_RECORDS && self.length() + bytes.len() <= MAX_COPYING_LENGTH =>
            {
                self.put_slice(&bytes);
            }
            Some(Records::Bytes(bytes)) => self.push_segment(bytes.len(), Part::Shared(bytes)),
            Some(Records::External(length)) => self.push_segment(length, Part::Gap(length)),
            None => {}
        }
        Ok(())
    }

    fn push_segment(&mut self, length: usize, segment: Part) {
        if !self.tail.is_empty() {
            let own = self.tail.split();
            self.segments_length += own.len();
            self.segments.push(Part::Own(own));
        }
        self.segments_length += length;
        self.segments.push(segment);
    }

    /// Encodes a tagged field: tag, size, and what `write` encodes.
    ///
    /// # Errors
    /// Fails if `write` returns an error, or if the field's size exceeds `u32::MAX`.
    pub fn put_tagged_field(
        &mut self,
        tag: u32,
        write: impl FnOnce(&mut Self) -> Result<(), EncodeError>,
    ) -> Result<(), EncodeError> {
        let mut value = Self { flexible: self.flexible, ..Self::default() };
        write(&mut value)?;
        let length = value.length();
        self.put_unsigned_varint(tag);
        self.put_unsigned_varint(u32::try_from(length).map_err(|_| EncodeError::TooLong { length })?);
        for segment in value.segments {
            match segment {
                Part::Own(bytes) => self.put_slice(&bytes),
                Part::Shared(bytes) => self.push_segment(bytes.len(), Part::Shared(bytes)),
                Part::Gap(length) => self.push_segment(length, Part::Gap(length)),
            }
        }
        self.put_slice(&value.tail);
        Ok(())
    }
}
