// SPDX-License-Identifier: Apache-2.0
//! The scalar types, and their values as text and as bits on the wire.

use super::wire::{DELIMITED, FIXED32, FIXED64, VARINT, unzigzag, zigzag};

/// A scalar type, with its number in `FieldDescriptorProto.Type`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scalar {
    Double = 1,
    Float = 2,
    Int64 = 3,
    Uint64 = 4,
    Int32 = 5,
    Fixed64 = 6,
    Fixed32 = 7,
    Bool = 8,
    String = 9,
    Bytes = 12,
    Uint32 = 13,
    Sfixed32 = 15,
    Sfixed64 = 16,
    Sint32 = 17,
    Sint64 = 18,
}

const NAMES: [(Scalar, &str); 15] = [
    (Scalar::String, "string"),
    (Scalar::Int32, "int32"),
    (Scalar::Int64, "int64"),
    (Scalar::Bool, "bool"),
    (Scalar::Double, "double"),
    (Scalar::Float, "float"),
    (Scalar::Bytes, "bytes"),
    (Scalar::Uint32, "uint32"),
    (Scalar::Uint64, "uint64"),
    (Scalar::Sint32, "sint32"),
    (Scalar::Sint64, "sint64"),
    (Scalar::Fixed32, "fixed32"),
    (Scalar::Fixed64, "fixed64"),
    (Scalar::Sfixed32, "sfixed32"),
    (Scalar::Sfixed64, "sfixed64"),
];

impl Scalar {
    pub(super) fn from_name(name: &str) -> Option<Self> {
        NAMES.iter().find(|(_, known)| *known == name).map(|(scalar, _)| *scalar)
    }

    pub(super) fn from_number(number: i32) -> Option<Self> {
        NAMES.iter().map(|(scalar, _)| *scalar).find(|scalar| *scalar as i32 == number)
    }

    pub(super) fn name(self) -> &'static str {
        NAMES.iter().find(|(scalar, _)| *scalar == self).expect("the table has every scalar").1
    }

    pub(super) fn wire_type(self) -> u8 {
        match self {
            Self::Double | Self::Fixed64 | Self::Sfixed64 => FIXED64,
            Self::Float | Self::Fixed32 | Self::Sfixed32 => FIXED32,
            Self::String | Self::Bytes => DELIMITED,
            _ => VARINT,
        }
    }

    pub(super) fn is_float(self) -> bool {
        matches!(self, Self::Float | Self::Double)
    }

    pub(super) fn can_be_map_key(self) -> bool {
        !self.is_float() && self != Self::Bytes
    }

    /// A number or boolean as a `.proto` file spells it. A type of 32 bits ignores the higher bits.
    pub(super) fn print(self, bits: u64) -> String {
        match self {
            Self::Double => format!("{:?}", f64::from_bits(bits)).to_ascii_lowercase(),
            Self::Float => format!("{:?}", f32::from_bits(bits as u32)).to_ascii_lowercase(),
            Self::Bool => (bits != 0).to_string(),
            Self::Int32 | Self::Sfixed32 => (bits as i32).to_string(),
            Self::Int64 | Self::Sfixed64 => (bits as i64).to_string(),
            Self::Uint32 | Self::Fixed32 => (bits as u32).to_string(),
            Self::Sint32 => unzigzag(u64::from(bits as u32)).to_string(),
            Self::Sint64 => unzigzag(bits).to_string(),
            Self::Uint64 | Self::Fixed64 | Self::String | Self::Bytes => bits.to_string(),
        }
    }

    /// The reverse of [`Scalar::print`]; `None` if the type has no such value.
    pub(super) fn parse(self, text: &str) -> Option<u64> {
        match self {
            Self::Double => text.parse().ok().map(f64::to_bits),
            Self::Float => text.parse().ok().map(|float: f32| float.to_bits().into()),
            Self::Bool => text.parse::<bool>().ok().map(u64::from),
            Self::Int32 | Self::Sfixed32 => text.parse().ok().map(|number: i32| i64::from(number) as u64),
            Self::Int64 | Self::Sfixed64 => text.parse().ok().map(|number: i64| number as u64),
            Self::Uint32 | Self::Fixed32 => text.parse::<u32>().ok().map(u64::from),
            Self::Uint64 | Self::Fixed64 => text.parse().ok(),
            Self::Sint32 => text.parse().ok().map(|number: i32| zigzag(number.into())),
            Self::Sint64 => text.parse().ok().map(zigzag),
            Self::String | Self::Bytes => None,
        }
    }

    /// As [`Scalar::parse`], but also for the octal and hexadecimal integers of a `.proto` file.
    pub(super) fn parse_literal(self, text: &str) -> Option<u64> {
        match integer_literal(text) {
            // Zero would lose its sign.
            Some(integer) if !(self.is_float() && integer == 0) => self.parse(&integer.to_string()),
            _ => self.parse(text),
        }
    }
}

/// The value of a decimal, octal or hexadecimal integer.
pub(super) fn integer_literal(text: &str) -> Option<i128> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', ..] => (8, digits),
        _ => (10, digits),
    };
    u64::from_str_radix(digits, radix).ok().map(|magnitude| sign * i128::from(magnitude))
}
