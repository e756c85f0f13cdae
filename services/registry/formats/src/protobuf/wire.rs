// SPDX-License-Identifier: Apache-2.0
//! Tags, varints and lengths (protobuf.dev, "Encoding").

use crate::budget::Budget;
use crate::error::Error;
pub(super) use crate::varint::read_varint;
use crate::varint::write_varint;

/// A tag has 29 bits for the field number.
pub(super) const MAX_FIELD_NUMBER: u32 = (1 << 29) - 1;

pub(super) const VARINT: u8 = 0;
pub(super) const FIXED64: u8 = 1;
pub(super) const DELIMITED: u8 = 2;
pub(super) const GROUP: u8 = 3;
const GROUP_END: u8 = 4;
pub(super) const FIXED32: u8 = 5;

/// One occurrence of a field, before its type is known.
#[derive(Clone, Copy, Default)]
pub(super) struct Raw<'a> {
    pub(super) wire_type: u8,
    /// The bits of a varint or a fixed number.
    pub(super) bits: u64,
    /// The content of a length-delimited field or a group.
    pub(super) bytes: &'a [u8],
}

fn take<'a>(input: &mut &'a [u8], length: u64) -> Result<&'a [u8], Error> {
    let taken = usize::try_from(length).ok().and_then(|length| input.split_off(..length));
    taken.ok_or_else(|| Error::invalid("the message ends in the middle of a field"))
}

fn read_tag(input: &mut &[u8]) -> Result<(u32, u8), Error> {
    let tag = read_varint(input)?;
    match u32::try_from(tag >> 3) {
        Ok(number @ 1..=MAX_FIELD_NUMBER) => Ok((number, tag as u8 & 7)),
        _ => Err(Error::invalid(format!("{} is no valid field number", tag >> 3))),
    }
}

/// Reads a value without its tag. Refuses groups.
pub(super) fn read_untagged<'a>(input: &mut &'a [u8], wire_type: u8) -> Result<Raw<'a>, Error> {
    let little_endian = |bytes: &[u8]| bytes.iter().rev().fold(0, |bits, byte| bits << 8 | u64::from(*byte));
    let mut raw = Raw { wire_type, ..Raw::default() };
    match wire_type {
        VARINT => raw.bits = read_varint(input)?,
        FIXED32 => raw.bits = little_endian(take(input, 4)?),
        FIXED64 => raw.bits = little_endian(take(input, 8)?),
        DELIMITED => raw.bytes = read_varint(input).and_then(|length| take(input, length))?,
        _ => return Err(Error::invalid(format!("unexpected wire type {wire_type}"))),
    }
    Ok(raw)
}

/// Reads a field's number and value, and pays for keeping them.
pub(super) fn read_field<'a>(input: &mut &'a [u8], budget: &mut Budget) -> Result<(u32, Raw<'a>), Error> {
    budget.spend_bytes(size_of::<Raw<'_>>())?;
    let (number, wire_type) = read_tag(input)?;
    if wire_type != GROUP {
        return Ok((number, read_untagged(input, wire_type)?));
    }
    let content = *input;
    loop {
        let mut after_tag = *input;
        if read_tag(&mut after_tag)? == (number, GROUP_END) {
            let bytes = &content[..content.len() - input.len()];
            *input = after_tag;
            return Ok((number, Raw { wire_type, bits: 0, bytes }));
        }
        budget.nested(|budget| read_field(input, budget))?;
    }
}

pub(super) fn zigzag(number: i64) -> u64 {
    (number << 1 ^ number >> 63) as u64
}

pub(super) fn unzigzag(bits: u64) -> i64 {
    (bits >> 1) as i64 ^ -((bits & 1) as i64)
}

/// The bytes of a message that is being written.
#[derive(Default)]
pub(super) struct Writer(pub(super) Vec<u8>);

impl Writer {
    pub(super) fn varint(&mut self, bits: u64) {
        write_varint(&mut self.0, bits);
    }

    pub(super) fn untagged(&mut self, raw: Raw<'_>) {
        match raw.wire_type {
            VARINT => self.varint(raw.bits),
            FIXED32 => self.0.extend((raw.bits as u32).to_le_bytes()),
            FIXED64 => self.0.extend(raw.bits.to_le_bytes()),
            DELIMITED => self.varint(raw.bytes.len() as u64),
            _ => {}
        }
        self.0.extend_from_slice(raw.bytes);
    }

    pub(super) fn field(&mut self, number: u32, raw: Raw<'_>) {
        self.varint(u64::from(number) << 3 | u64::from(raw.wire_type));
        self.untagged(raw);
        if raw.wire_type == GROUP {
            self.varint(u64::from(number) << 3 | u64::from(GROUP_END));
        }
    }

    pub(super) fn integer(&mut self, number: u32, value: i64) {
        self.field(number, Raw { wire_type: VARINT, bits: value as u64, bytes: &[] });
    }

    pub(super) fn bytes(&mut self, number: u32, bytes: &[u8]) {
        self.field(number, Raw { wire_type: DELIMITED, bits: 0, bytes });
    }

    pub(super) fn string(&mut self, number: u32, text: &str) {
        self.bytes(number, text.as_bytes());
    }
}
