// SPDX-License-Identifier: Apache-2.0
//! Reads the fields of an untrusted Protobuf message without allocating.
//!
//! A generated decoder would build the whole message first. An empty element takes two bytes in a payload and a hundred in
//! memory, so the limits have to apply during the reading.

use thiserror::Error;

/// A payload is not valid Protobuf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the payload is not valid Protobuf")]
pub struct MalformedPayload;

/// The value of a field, by its wire type.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Value<'a> {
    Varint(u64),
    Fixed64(u64),
    /// A string or a message.
    Bytes(&'a [u8]),
    Fixed32,
}

/// The unread part of a message.
pub(crate) struct Fields<'a>(pub(crate) &'a [u8]);

impl<'a> Fields<'a> {
    /// The number and the value of the next field.
    pub(crate) fn next_field(&mut self) -> Result<Option<(u64, Value<'a>)>, MalformedPayload> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let key = self.varint()?;
        let value = match key & 7 {
            0 => Value::Varint(self.varint()?),
            1 => Value::Fixed64(u64::from_le_bytes(self.array()?)),
            2 => {
                let length = usize::try_from(self.varint()?).map_err(|_| MalformedPayload)?;
                let (bytes, rest) = self.0.split_at_checked(length).ok_or(MalformedPayload)?;
                self.0 = rest;
                Value::Bytes(bytes)
            }
            5 => self.array::<4>().map(|_| Value::Fixed32)?,
            _ => return Err(MalformedPayload),
        };
        Ok(Some((key >> 3, value)))
    }

    /// Skips to the next string or message with this field number.
    pub(crate) fn next_bytes(&mut self, number: u64) -> Result<Option<&'a [u8]>, MalformedPayload> {
        while let Some((found, value)) = self.next_field()? {
            if found == number
                && let Value::Bytes(bytes) = value
            {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }

    fn varint(&mut self) -> Result<u64, MalformedPayload> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let [byte] = self.array::<1>()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(MalformedPayload)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], MalformedPayload> {
        let (bytes, rest) = self.0.split_first_chunk::<N>().ok_or(MalformedPayload)?;
        self.0 = rest;
        Ok(*bytes)
    }
}
