// SPDX-License-Identifier: Apache-2.0
//! Variable-length integers of records: zig-zag, 7 bits per byte, least significant first (`ByteUtils` in Kafka).
//!
//! As in Kafka, an encoding may be longer than necessary, but at most 5 (32 bits) or 10 (64 bits) bytes, and
//! excess bits are ignored.
#![expect(clippy::inline_always, reason = "the loop that validates records must not call functions")]

/// Maximum size of an encoded 32-bit integer.
pub(crate) const MAX_VARINT_BYTES: usize = 5;
/// Maximum size of an encoded 64-bit integer.
const MAX_VARLONG_BYTES: usize = 10;

/// A length or a count is below zero.
pub(crate) struct Negative;

/// A source of bytes; `None` at its end.
pub(crate) trait NextByte {
    fn next_byte(&mut self) -> Option<u8>;
}

/// A position in a slice.
#[derive(Clone, Copy)]
pub(crate) struct Cursor<'a> {
    bytes: &'a [u8],
}

impl<'a> Cursor<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    /// The remaining bytes.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.bytes
    }

    /// The next `count` bytes, or `None` if there are fewer.
    #[inline]
    pub(crate) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.bytes.split_at_checked(count)?;
        self.bytes = rest;
        Some(taken)
    }

    /// Like [`read_varint`].
    #[inline(always)]
    pub(crate) fn read_varint(&mut self) -> Option<i32> {
        let raw = self.read_zigzag::<MAX_VARINT_BYTES>()? as u32;
        Some(decode_zigzag(raw.into()) as i32)
    }

    /// Like [`read_varlong`].
    #[inline(always)]
    pub(crate) fn read_varlong(&mut self) -> Option<i64> {
        self.read_zigzag::<MAX_VARLONG_BYTES>().map(decode_zigzag)
    }

    /// Like [`read_varint`], for a length or a count.
    #[inline(always)]
    pub(crate) fn read_length(&mut self) -> Option<Result<usize, Negative>> {
        let raw = self.read_zigzag::<MAX_VARINT_BYTES>()? as u32;
        Some(if raw & 1 == 0 { Ok((raw >> 1) as usize) } else { Err(Negative) })
    }

    /// Like [`read_zigzag`], without a loop for numbers below 8,192, which small records have.
    #[inline(always)]
    fn read_zigzag<const MAX_BYTES: usize>(&mut self) -> Option<u64> {
        let (raw, rest) = match *self.bytes {
            [low @ ..0x80, ref rest @ ..] => (low.into(), rest),
            [low, high @ ..0x80, ref rest @ ..] => (u64::from(low & 0x7f) | u64::from(high) << 7, rest),
            _ => {
                std::hint::cold_path();
                return read_zigzag(self, MAX_BYTES);
            }
        };
        self.bytes = rest;
        Some(raw)
    }
}

impl NextByte for Cursor<'_> {
    #[inline]
    fn next_byte(&mut self) -> Option<u8> {
        let (first, rest) = self.bytes.split_first()?;
        self.bytes = rest;
        Some(*first)
    }
}

/// Decodes a 32-bit integer; `None` if it is truncated or longer than 5 bytes.
pub(crate) fn read_varint(source: &mut impl NextByte) -> Option<i32> {
    let raw = read_zigzag(source, MAX_VARINT_BYTES)? as u32;
    Some(decode_zigzag(raw.into()) as i32)
}

/// Decodes a 64-bit integer; `None` if it is truncated or longer than 10 bytes.
pub(crate) fn read_varlong(source: &mut impl NextByte) -> Option<i64> {
    read_zigzag(source, MAX_VARLONG_BYTES).map(decode_zigzag)
}

/// Reads the bits of an integer, whose lowest one is the sign.
#[inline(always)]
fn read_zigzag(source: &mut impl NextByte, max_bytes: usize) -> Option<u64> {
    let mut raw = 0;
    for index in 0..max_bytes {
        let byte = source.next_byte()?;
        raw |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Some(raw);
        }
    }
    None
}

#[inline]
fn decode_zigzag(raw: u64) -> i64 {
    (raw >> 1) as i64 ^ -((raw & 1) as i64)
}

/// Encodes a 64-bit integer. 32-bit integers have the same encoding.
pub(crate) fn write_varlong(out: &mut Vec<u8>, value: i64) {
    let mut raw = (value << 1) as u64 ^ (value >> 63) as u64;
    while raw >= 0x80 {
        out.push(raw as u8 | 0x80);
        raw >>= 7;
    }
    out.push(raw as u8);
}

/// Encoded size of an integer.
pub(crate) fn varlong_bytes(value: i64) -> usize {
    let raw = (value << 1) as u64 ^ (value >> 63) as u64;
    (64 - (raw | 1).leading_zeros() as usize).div_ceil(7)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn known_encodings() {
        for (value, bytes) in [
            (0, &[0x00][..]),
            (-1, &[0x01]),
            (1, &[0x02]),
            (63, &[0x7e]),
            (-64, &[0x7f]),
            (64, &[0x80, 0x01]),
            (i64::from(i32::MAX), &[0xfe, 0xff, 0xff, 0xff, 0x0f]),
            (i64::from(i32::MIN), &[0xff, 0xff, 0xff, 0xff, 0x0f]),
        ] {
            let mut out = Vec::new();
            write_varlong(&mut out, value);
            assert_eq!(out, bytes, "{value}");
            assert_eq!(read_varint(&mut Cursor::new(bytes)), Some(value as i32));
            assert_eq!(read_varlong(&mut Cursor::new(bytes)), Some(value));
        }
    }

    #[test]
    fn unterminated_encodings_are_rejected() {
        assert_eq!(read_varint(&mut Cursor::new(&[0x80; 5])), None);
        assert_eq!(read_varint(&mut Cursor::new(&[0x80, 0x80, 0x80, 0x80, 0x80, 0x00])), None);
        assert_eq!(read_varint(&mut Cursor::new(&[0x80, 0x80, 0x80, 0x80, 0x00])), Some(0));
        assert_eq!(read_varlong(&mut Cursor::new(&[0x80; 11])), None);
        assert_eq!(read_varlong(&mut Cursor::new(&[])), None);
    }

    proptest! {
        #[test]
        fn slices_and_streams_decode_alike(bytes in proptest::collection::vec(0x60..=0xffu8, 0..12)) {
            let [mut slice, mut length, mut stream] = [Cursor::new(&bytes); 3];
            let value = read_varint(&mut stream);
            prop_assert_eq!((slice.read_varint(), slice.rest()), (value, stream.rest()));
            prop_assert_eq!(length.read_length().map(Result::ok), value.map(|value| usize::try_from(value).ok()));
            prop_assert_eq!(Cursor::new(&bytes).read_varlong(), read_varlong(&mut Cursor::new(&bytes)));
        }

        #[test]
        fn round_trip(value: i64) {
            let mut out = Vec::new();
            write_varlong(&mut out, value);
            prop_assert_eq!(out.len(), varlong_bytes(value));
            let mut cursor = Cursor::new(&out);
            prop_assert_eq!(read_varlong(&mut cursor), Some(value));
            prop_assert!(cursor.rest().is_empty());
        }
    }
}
