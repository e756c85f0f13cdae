// SPDX-License-Identifier: Apache-2.0
//! Decodes received frames: primitive values, lengths and counts, each checked before it is used.

use bytes::Bytes;
use thiserror::Error;

use crate::text::Text;

/// Maximum nesting depth of structs. The deepest message in Kafka 4.4 has five levels, and none is recursive: the
/// limit guards our own definitions.
pub const MAX_DEPTH: u8 = 16;

/// Why a message cannot be decoded: the peer is faulty or malicious.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// A value extends beyond the end of the frame.
    #[error("value of {needed} bytes at offset {at} exceeds the remaining {left} bytes")]
    Truncated {
        /// Size of the value.
        needed: usize,
        /// Offset in the frame.
        at: usize,
        /// Remaining bytes of the frame or of the tagged field.
        left: usize,
    },
    /// A length or count is below -1, or -1 for a value that cannot be null.
    #[error("invalid length {length} at offset {at}")]
    NegativeLength {
        length: i64,
        /// Offset after the length.
        at: usize,
    },
    /// A value is null that is not nullable in this version.
    #[error("null at offset {at} is not allowed")]
    NullNotAllowed {
        /// Offset after the value.
        at: usize,
    },
    /// An array has more elements than fit into the remaining bytes.
    #[error("{count} elements at offset {at} exceed the remaining {left} bytes")]
    CountTooLarge {
        /// Number of elements.
        count: usize,
        /// Offset after the count.
        at: usize,
        /// Remaining bytes.
        left: usize,
    },
    /// The decoded message would exceed the allocation limit.
    #[error("the message exceeds the allocation limit of {limit} bytes")]
    AllocationLimit {
        /// The limit in bytes.
        limit: usize,
    },
    /// A variable-length integer exceeds 32 bits.
    #[error("variable-length integer at offset {at} exceeds 32 bits")]
    VarintTooLong {
        /// Offset in the frame.
        at: usize,
    },
    /// A string has more than 32,767 bytes, which Kafka refuses too (`MessageDataGenerator`).
    #[error("string of {length} bytes at offset {at} is longer than {} bytes", i16::MAX)]
    StringTooLong {
        length: usize,
        /// Offset after the length.
        at: usize,
    },
    /// A string is not valid UTF-8, and too long to replace its invalid bytes.
    #[error("string at offset {at} is not valid UTF-8, and too long to replace its invalid bytes")]
    NotUtf8 {
        /// Offset in the frame.
        at: usize,
    },
    /// Structs are nested deeper than [`MAX_DEPTH`].
    #[error("structs are nested too deeply")]
    TooDeep,
    /// A message or a tagged field is longer than its content.
    #[error("{left} unexpected bytes at offset {at}")]
    TrailingBytes {
        /// Offset in the frame.
        at: usize,
        /// Remaining bytes.
        left: usize,
    },
    /// The version is not supported.
    #[error("{message} version {version} is not supported")]
    UnsupportedVersion {
        /// Name of the message.
        message: &'static str,
        /// Version of the message.
        version: i16,
    },
    /// The API key is unknown.
    #[error("unknown API key {key}")]
    UnknownApiKey { key: i16 },
}

/// Allocation limit in bytes for arrays, and for strings that are not valid UTF-8, of a frame of this size.
///
/// Elements are larger in memory than in a frame, by up to a factor of 16 in real messages (a topic with a
/// one-byte name in Metadata v9), so small frames get 16 times their size. Large frames consist of records, which
/// are not copied, so they get 64 MiB plus their size.
pub const fn allocation_limit(frame_length: usize) -> usize {
    const SMALL_FRAME_FLOOR: usize = 64 << 10;
    const LARGE_FRAME_MARGIN: usize = 64 << 20;
    let small = frame_length.saturating_mul(16).saturating_add(SMALL_FRAME_FLOOR);
    let large = frame_length.saturating_add(LARGE_FRAME_MARGIN);
    if small < large { small } else { large }
}

/// What each element of an array in a client's request counts at least. The response repeats many elements with further
/// fields, so the limit must count small ones too: partitions are often just numbers.
const REQUEST_ELEMENT_MEMORY: usize = 32;

/// Maximum overhead of a string with its own buffer: headers of the allocator and of `Bytes`.
const LOSSY_TEXT_OVERHEAD: usize = 64;

/// Decodes a frame.
#[derive(Debug, Clone)]
pub struct Decoder {
    frame: Bytes,
    at: usize,
    /// End of the frame, or of the current tagged field.
    end: usize,
    flexible: bool,
    depth: u8,
    allocation_limit: usize,
    allocation_left: usize,
    /// What each element of an array counts at least.
    element_memory: usize,
}

/// The current tagged field, see [`Decoder::begin_tagged_field`].
#[derive(Debug)]
pub struct TaggedField {
    /// Tag of the field.
    pub tag: u32,
    outer_end: usize,
}

impl Decoder {
    /// Decodes `frame` (without its size prefix), with the default [`allocation_limit`].
    pub fn new(frame: Bytes) -> Self {
        let limit = allocation_limit(frame.len());
        Self::with_limits(frame, limit, 0)
    }

    /// Decodes a client's request. Its arrays have at most `limit` bytes, and each element counts at least 32 of them.
    pub fn for_request(frame: Bytes, limit: usize) -> Self {
        let limit = allocation_limit(frame.len()).min(limit);
        Self::with_limits(frame, limit, REQUEST_ELEMENT_MEMORY)
    }

    fn with_limits(frame: Bytes, limit: usize, element_memory: usize) -> Self {
        let end = frame.len();
        Self {
            frame,
            at: 0,
            end,
            flexible: false,
            depth: 0,
            allocation_limit: limit,
            allocation_left: limit,
            element_memory,
        }
    }

    /// Bytes that have been charged to the allocation limit.
    pub fn allocated(&self) -> usize {
        self.allocation_limit - self.allocation_left
    }

    /// Remaining bytes.
    pub fn left(&self) -> usize {
        self.end - self.at
    }

    /// Checks that the message has filled its frame.
    ///
    /// # Errors
    /// Returns [`DecodeError::TrailingBytes`] if bytes remain.
    pub fn finish(&self) -> Result<(), DecodeError> {
        match self.left() {
            0 => Ok(()),
            left => Err(DecodeError::TrailingBytes { at: self.at, left }),
        }
    }

    /// Whether the message has a flexible version: compact lengths and tagged fields (KIP-482).
    pub fn is_flexible(&self) -> bool {
        self.flexible
    }

    /// Switches to or from the flexible encoding. Called by [`crate::Message::decode`] and the headers.
    pub fn set_flexible(&mut self, flexible: bool) {
        self.flexible = flexible;
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        self.need(N)?;
        let mut value = [0; N];
        value.copy_from_slice(&self.frame[self.at..self.at + N]);
        self.at += N;
        Ok(value)
    }

    fn need(&self, needed: usize) -> Result<(), DecodeError> {
        let left = self.left();
        if needed > left { Err(DecodeError::Truncated { needed, at: self.at, left }) } else { Ok(()) }
    }

    /// Decodes a signed 8-bit integer.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] if no byte remains.
    pub fn read_i8(&mut self) -> Result<i8, DecodeError> {
        self.take().map(i8::from_be_bytes)
    }

    /// Decodes a signed 16-bit integer.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] if fewer than 2 bytes remain.
    pub fn read_i16(&mut self) -> Result<i16, DecodeError> {
        self.take().map(i16::from_be_bytes)
    }

    /// Decodes an unsigned 16-bit integer.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] if fewer than 2 bytes remain.
    pub fn read_u16(&mut self) -> Result<u16, DecodeError> {
        self.take().map(u16::from_be_bytes)
    }

    /// Decodes a signed 32-bit integer.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] if fewer than 4 bytes remain.
    pub fn read_i32(&mut self) -> Result<i32, DecodeError> {
        self.take().map(i32::from_be_bytes)
    }

    /// Decodes an unsigned 32-bit integer.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] if fewer than 4 bytes remain.
    pub fn read_u32(&mut self) -> Result<u32, DecodeError> {
        self.take().map(u32::from_be_bytes)
    }

    /// Decodes a signed 64-bit integer.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] if fewer than 8 bytes remain.
    pub fn read_i64(&mut self) -> Result<i64, DecodeError> {
        self.take().map(i64::from_be_bytes)
    }

    /// Decodes a 64-bit floating-point number.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] if fewer than 8 bytes remain.
    pub fn read_f64(&mut self) -> Result<f64, DecodeError> {
        self.take().map(f64::from_be_bytes)
    }

    /// Decodes a boolean. Any byte except 0 is true.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] if no byte remains.
    pub fn read_bool(&mut self) -> Result<bool, DecodeError> {
        self.take().map(|[byte]| byte != 0)
    }

    /// Decodes a UUID.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] if fewer than 16 bytes remain.
    pub fn read_uuid(&mut self) -> Result<uuid::Uuid, DecodeError> {
        self.take().map(uuid::Uuid::from_bytes)
    }

    /// Decodes an unsigned variable-length integer (LEB128) of at most 32 bits.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] if the input ends within the integer, and [`DecodeError::VarintTooLong`] if
    /// it exceeds 32 bits.
    pub fn read_unsigned_varint(&mut self) -> Result<u32, DecodeError> {
        let start = self.at;
        let mut value: u32 = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.take()?;
            if shift == 28 && byte > 0x0f {
                return Err(DecodeError::VarintTooLong { at: start });
            }
            value |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(DecodeError::VarintTooLong { at: start })
    }

    /// Decodes the length of a string (`None` for null), and checks it against the remaining bytes and the maximum.
    ///
    /// # Errors
    /// Fails if the length is malformed, is below -1, or exceeds the remaining bytes or 32,767.
    pub fn read_string_length(&mut self) -> Result<Option<usize>, DecodeError> {
        let length = if self.flexible { self.read_compact_length()? } else { i64::from(self.read_i16()?) };
        match self.check_length(length)? {
            Some(length) if length > i16::MAX as usize => Err(DecodeError::StringTooLong { length, at: self.at }),
            length => Ok(length),
        }
    }

    /// Decodes the length of bytes or records (`None` for null), and checks it against the remaining bytes.
    ///
    /// # Errors
    /// Fails if the length is malformed, is below -1, or exceeds the remaining bytes.
    pub fn read_bytes_length(&mut self) -> Result<Option<usize>, DecodeError> {
        let length = if self.flexible { self.read_compact_length()? } else { i64::from(self.read_i32()?) };
        self.check_length(length)
    }

    /// Decodes the number of elements of an array (`None` for null). `element_size` is the minimum size of an
    /// encoded element, `element_memory` its size in a vector.
    ///
    /// # Errors
    /// Fails if the count is malformed or below -1, or if the elements would exceed the remaining bytes or the
    /// allocation limit.
    pub fn read_count(&mut self, element_size: usize, element_memory: usize) -> Result<Option<usize>, DecodeError> {
        let count = if self.flexible { self.read_compact_length()? } else { i64::from(self.read_i32()?) };
        let Some(count) = self.non_negative(count)? else { return Ok(None) };
        let left = self.left();
        // Count at least one byte per element, or a short frame could announce any number of elements.
        if count > left / element_size.max(1) {
            return Err(DecodeError::CountTooLarge { count, at: self.at, left });
        }
        self.allocate(count.saturating_mul(element_memory.max(self.element_memory)))?;
        Ok(Some(count))
    }

    /// Charges `memory` bytes to the allocation limit.
    fn allocate(&mut self, memory: usize) -> Result<(), DecodeError> {
        let Some(allocation_left) = self.allocation_left.checked_sub(memory) else {
            return Err(DecodeError::AllocationLimit { limit: self.allocation_limit });
        };
        self.allocation_left = allocation_left;
        Ok(())
    }

    /// Decodes a compact length, which is encoded as length plus one. Returns -1 for null.
    fn read_compact_length(&mut self) -> Result<i64, DecodeError> {
        Ok(i64::from(self.read_unsigned_varint()?) - 1)
    }

    fn non_negative(&self, length: i64) -> Result<Option<usize>, DecodeError> {
        match length {
            -1 => Ok(None),
            length => match usize::try_from(length) {
                Ok(length) => Ok(Some(length)),
                Err(_) => Err(DecodeError::NegativeLength { length, at: self.at }),
            },
        }
    }

    fn check_length(&self, length: i64) -> Result<Option<usize>, DecodeError> {
        let length = self.non_negative(length)?;
        if let Some(length) = length {
            self.need(length)?;
        }
        Ok(length)
    }

    /// The error for an unexpected null.
    pub fn null_error(&self) -> DecodeError {
        DecodeError::NullNotAllowed { at: self.at }
    }

    /// The next `length` bytes, without copying.
    ///
    /// # Errors
    /// Returns [`DecodeError::Truncated`] if fewer than `length` bytes remain.
    pub fn read_slice(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        self.need(length)?;
        let slice = self.frame.slice(self.at..self.at + length);
        self.at += length;
        Ok(slice)
    }

    /// The next `length` bytes as a string, without copying. As in Kafka (`Readable.readString`), invalid UTF-8 is
    /// replaced by U+FFFD; this needs a copy.
    ///
    /// # Errors
    /// Fails if fewer than `length` bytes remain, or if replacing invalid UTF-8 would exceed the allocation limit or
    /// the maximum length of a string.
    pub fn read_text(&mut self, length: usize) -> Result<Text, DecodeError> {
        let at = self.at;
        let bytes = self.read_slice(length)?;
        if let Ok(text) = Text::from_utf8(bytes.clone()) {
            return Ok(text);
        }
        // A replacement has three bytes. The result must not exceed the length of a string, since a response may
        // repeat it.
        let most = length.saturating_mul(3);
        self.allocate(most.saturating_add(LOSSY_TEXT_OVERHEAD))?;
        let text = Text::from_utf8_lossy(&bytes);
        if text.len() > i16::MAX as usize { Err(DecodeError::NotUtf8 { at }) } else { Ok(text) }
    }

    /// Enters a struct, to limit the nesting depth.
    ///
    /// # Errors
    /// Returns [`DecodeError::TooDeep`] if structs are already nested [`MAX_DEPTH`] levels deep.
    pub fn enter_struct(&mut self) -> Result<(), DecodeError> {
        if self.depth >= MAX_DEPTH {
            return Err(DecodeError::TooDeep);
        }
        self.depth += 1;
        Ok(())
    }

    /// Leaves a struct after [`Decoder::enter_struct`].
    pub fn leave_struct(&mut self) {
        self.depth = self.depth.saturating_sub(1);
    }

    /// Decodes tag and size of a tagged field, and limits the decoder to it until [`Decoder::end_tagged_field`].
    ///
    /// # Errors
    /// Fails if a tag or a size is malformed, or if a field extends beyond the remaining bytes.
    pub fn begin_tagged_field(&mut self) -> Result<TaggedField, DecodeError> {
        let tag = self.read_unsigned_varint()?;
        let size = self.read_unsigned_varint()? as usize;
        self.need(size)?;
        let outer_end = self.end;
        self.end = self.at + size;
        Ok(TaggedField { tag, outer_end })
    }

    /// Leaves a tagged field. A known field must have been decoded completely, an unknown one is skipped.
    ///
    /// # Errors
    /// Returns [`DecodeError::TrailingBytes`] if a known field contains bytes that were not decoded.
    pub fn end_tagged_field(&mut self, field: &TaggedField, known: bool) -> Result<(), DecodeError> {
        if known {
            self.finish()?;
        }
        self.at = self.end;
        self.end = field.outer_end;
        Ok(())
    }

    /// Skips all tagged fields of a struct.
    ///
    /// # Errors
    /// Fails if a tag or a size is malformed, or if a field extends beyond the remaining bytes.
    pub fn skip_tagged_fields(&mut self) -> Result<(), DecodeError> {
        // Each has at least two bytes, so a malicious count fails at the end of the frame.
        for _ in 0..self.read_unsigned_varint()? {
            let field = self.begin_tagged_field()?;
            self.end_tagged_field(&field, false)?;
        }
        Ok(())
    }
}
