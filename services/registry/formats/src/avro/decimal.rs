// SPDX-License-Identifier: Apache-2.0
//! Avro's logical type `decimal`: an integer in two's complement, most significant byte first, and a scale.

use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;

/// The largest scale of a number that is shown with digits. 128 bits hold this number of digits.
const MAX_SCALE: u32 = 38;

#[derive(Clone, Copy)]
pub(super) struct Decimal {
    /// The digits of a value, at most.
    pub precision: u32,
    /// The digits after the point.
    pub scale: u32,
}

impl Decimal {
    /// The logical type of a schema, if it is a valid decimal. The specification says to ignore an invalid one.
    pub(super) fn from_schema(schema: &Json) -> Option<Self> {
        let number = |value: &Json| u32::try_from(value.as_i64()?).ok();
        let precision = number(schema.get("precision")?)?;
        let scale = schema.get("scale").map_or(Some(0), number)?;
        let is_valid = schema.get("logicalType")?.as_str()? == "decimal" && precision > 0 && scale <= precision;
        is_valid.then_some(Self { precision, scale })
    }

    /// Whether 128 bits hold every value of this type.
    pub(super) fn fits_128_bits(self) -> bool {
        self.precision <= MAX_SCALE
    }

    /// A value without its point, unless it exceeds the precision or 128 bits.
    pub(super) fn unscaled(self, bytes: &[u8]) -> Option<i128> {
        let (first, rest) = bytes.split_first()?;
        let append = |high: i128, byte: &u8| Some(high.checked_mul(256)? | i128::from(*byte));
        rest.iter().try_fold(i128::from(first.cast_signed()), append).filter(|value| self.holds(*value))
    }

    /// The digits of a value, unless it exceeds the precision or 128 bits.
    pub(super) fn decode(self, bytes: &[u8]) -> Option<String> {
        let unscaled = self.unscaled(bytes).filter(|_| self.scale <= MAX_SCALE)?;
        Some(self.spell(unscaled < 0, &unscaled.unsigned_abs().to_string()))
    }

    /// The digits of a value of any size, unless it exceeds the precision. The work grows with the square of the size.
    pub(super) fn decode_long(self, bytes: &[u8], budget: &mut Budget) -> Result<Option<String>, Error> {
        budget.spend_bytes(bytes.len().saturating_mul(bytes.len()).saturating_add(self.scale as usize))?;
        let Some(is_negative) = bytes.first().map(|first| first.cast_signed() < 0) else { return Ok(None) };
        // The least significant digit comes first. The magnitude of a negative number is its complement plus one.
        let mut digits = Vec::<u8>::new();
        let mut multiply_and_add = |factor: u32, mut carry: u32| {
            for digit in &mut digits {
                carry += u32::from(*digit) * factor;
                (*digit, carry) = ((carry % 10) as u8, carry / 10);
            }
            while carry > 0 {
                digits.push((carry % 10) as u8);
                carry /= 10;
            }
        };
        for byte in bytes {
            multiply_and_add(256, u32::from(if is_negative { !*byte } else { *byte }));
        }
        multiply_and_add(1, is_negative.into());
        let digits: String = digits.iter().rev().map(|digit| char::from(b'0' + digit)).collect();
        Ok((digits.len() <= self.precision as usize).then(|| self.spell(is_negative, &digits)))
    }

    /// Adds the sign, the point, and the zeros that the point needs.
    fn spell(self, is_negative: bool, digits: &str) -> String {
        let scale = self.scale as usize;
        let sign = if is_negative { "-" } else { "" };
        let mut text = [sign, &"0".repeat((scale + 1).saturating_sub(digits.len())), digits].concat();
        if scale > 0 {
            text.insert(text.len() - scale, '.');
        }
        text
    }

    /// The bytes of a JSON number, unless digits would be lost. Pads them to `min_length`.
    pub(super) fn encode(self, number: &str, min_length: usize) -> Option<Vec<u8>> {
        let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
        let shift = i64::from(self.scale) + i64::from(exponent.parse::<i32>().ok()?) - fraction.len() as i64;
        let factor = 10_i128.checked_pow(u32::try_from(shift.abs()).ok()?)?;
        let unscaled =
            if shift >= 0 { digits.checked_mul(factor) } else { (digits % factor == 0).then_some(digits / factor) };
        let unscaled = unscaled.filter(|value| self.holds(*value))?;
        let sign_bits = unscaled.leading_zeros().max(unscaled.leading_ones()) as usize;
        let significant = &unscaled.to_be_bytes()[(sign_bits - 1) / 8..];
        let mut bytes = vec![if unscaled < 0 { 0xff } else { 0 }; min_length.saturating_sub(significant.len())];
        bytes.extend_from_slice(significant);
        Some(bytes)
    }

    fn holds(self, unscaled: i128) -> bool {
        unscaled.unsigned_abs().checked_ilog10().unwrap_or(0) < self.precision
    }
}
