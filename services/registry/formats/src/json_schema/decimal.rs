// SPDX-License-Identifier: Apache-2.0
//! Exact numbers: 0.3 is a multiple of 0.1, and 1.0 equals 1.

use std::cmp::Ordering;
use std::fmt;

use crate::error::Error;
use crate::json::Json;

/// `digits` times ten to the power of `exponent`.
#[derive(PartialEq, Eq)]
pub(super) struct Decimal {
    /// The comparison with zero.
    sign: Ordering,
    /// Without leading zeros. [`Self::parse`] also removes trailing ones.
    digits: String,
    exponent: i64,
}

impl Decimal {
    /// Parses a number of JSON.
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        let Self { sign, mut digits, exponent } = Self::parse_with_zeros(text)?;
        let kept = digits.trim_end_matches('0').len();
        let exponent = if kept == 0 { 0 } else { exponent + (digits.len() - kept) as i64 };
        digits.truncate(kept);
        Ok(Self { sign, digits, exponent })
    }

    fn parse_with_zeros(text: &str) -> Result<Self, Error> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        // The range of Java's `BigDecimal`.
        let exponent = exponent.parse::<i32>().ok().map(i64::from);
        let decimals = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len()) as i64;
        let digits: String = mantissa.chars().filter(char::is_ascii_digit).skip_while(|digit| *digit == '0').collect();
        let exponent = exponent.map(|exponent| exponent - decimals);
        let exponent = exponent.filter(|exponent| i32::try_from(exponent + digits.len().max(1) as i64 - 1).is_ok());
        let exponent = exponent.ok_or_else(|| Error::invalid(format!("the exponent of {text} is out of range")))?;
        let sign = if text.starts_with('-') { 0.cmp(&digits.len()) } else { digits.len().cmp(&0) };
        Ok(Self { sign, digits, exponent })
    }

    pub(super) fn digit_count(&self) -> usize {
        self.digits.len()
    }

    pub(super) fn is_integer(&self) -> bool {
        self.exponent >= 0
    }

    /// The value, if it is an integer that fits.
    pub(super) fn to_i64(&self) -> Option<i64> {
        let magnitude = if self.digits.is_empty() { 0 } else { self.digits.parse::<i128>().ok()? };
        let magnitude = magnitude.checked_mul(10_i128.checked_pow(u32::try_from(self.exponent).ok()?)?)?;
        i64::try_from(if self.sign.is_lt() { -magnitude } else { magnitude }).ok()
    }

    /// Whether it is positive and has at most 37 digits, so that ten times a remainder fits 128 bits.
    pub(super) fn is_divisor(&self) -> bool {
        self.sign.is_gt() && self.digits.len() <= 37
    }

    /// `divisor` must pass [`Self::is_divisor`].
    pub(super) fn is_multiple_of(&self, divisor: &Self) -> bool {
        let (Ok(zeros), Ok(modulus)) =
            (usize::try_from(self.exponent - divisor.exponent), divisor.digits.parse::<u128>())
        else {
            return self.sign.is_eq();
        };
        // Each digit of the divisor adds fewer than four factors 2 or 5, so further zeros change nothing.
        let digits = self.digits.bytes().chain(std::iter::repeat_n(b'0', zeros.min(4 * divisor.digits.len())));
        digits.fold(0, |rest, digit| (rest * 10 + u128::from(digit - b'0')) % modulus) == 0
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let magnitude = |number: &Self| number.exponent + number.digits.len() as i64;
        let absolute = (magnitude(self), &self.digits).cmp(&(magnitude(other), &other.digits));
        self.sign.cmp(&other.sign).then(if self.sign.is_lt() { absolute.reverse() } else { absolute })
    }
}

/// As `BigDecimal.toString` in Java.
impl fmt::Display for Decimal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = if self.digits.is_empty() { "0" } else { &self.digits };
        let point = self.exponent + digits.len() as i64;
        out.write_str(if self.sign.is_lt() { "-" } else { "" })?;
        match (self.exponent, point) {
            (0, _) => out.write_str(digits),
            (..0, 1..) => write!(out, "{}.{}", &digits[..point as usize], &digits[point as usize..]),
            (..0, -5..) => write!(out, "0.{}{digits}", "0".repeat(-point as usize)),
            _ if digits.len() == 1 => write!(out, "{digits}E{:+}", point - 1),
            _ => write!(out, "{}.{}E{:+}", &digits[..1], &digits[1..], point - 1),
        }
    }
}

/// Spells all numbers as Confluent's registry stores them.
pub(super) fn respell_numbers(value: &mut Json) -> Result<(), Error> {
    match value {
        Json::Number(text) => Decimal::parse_with_zeros(text).map(|number| *text = number.to_string()),
        Json::Array(items) => items.iter_mut().try_for_each(respell_numbers),
        Json::Object(members) => members.iter_mut().try_for_each(|(_, value)| respell_numbers(value)),
        _ => Ok(()),
    }
}
