// SPDX-License-Identifier: Apache-2.0
//! Avro's logical type `decimal`: an integer in two's complement, most significant byte first, and a scale.

use crate::json::Json;

/// The largest scale of a number that is shown with digits. 128 bits hold this number of digits.
const MAX_SCALE: u32 = 38;

#[derive(Clone, Copy)]
pub(super) struct Decimal {
    /// The digits of a value, at most.
    precision: u32,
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

    /// The digits of a value, unless it exceeds the precision or 128 bits.
    pub(super) fn decode(self, bytes: &[u8]) -> Option<String> {
        let (first, rest) = bytes.split_first().filter(|_| self.scale <= MAX_SCALE)?;
        let append = |high: i128, byte: &u8| Some(high.checked_mul(256)? | i128::from(*byte));
        let unscaled =
            rest.iter().try_fold(i128::from(first.cast_signed()), append).filter(|value| self.holds(*value))?;
        let scale = self.scale as usize;
        let sign = if unscaled < 0 { "-" } else { "" };
        let mut digits = format!("{sign}{:0width$}", unscaled.unsigned_abs(), width = scale + 1);
        if scale > 0 {
            digits.insert(digits.len() - scale, '.');
        }
        Some(digits)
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
