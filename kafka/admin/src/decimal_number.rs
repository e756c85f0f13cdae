// SPDX-License-Identifier: Apache-2.0
//! The number in front of the unit of a duration or a size. It is kept exact, because a float would round large sizes.

/// Maximum number of digits. The largest `i64` has 19. With the largest unit, 2^60, the product still fits into a `u128`.
const MAX_DIGITS: usize = 20;

/// A number without a sign, such as `7` or `1.5`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DecimalNumber {
    /// The digits without the point. Saturates if there are more than [`MAX_DIGITS`].
    digits: u128,
    /// The power of ten by which the digits are divided.
    divisor: u128,
}

impl DecimalNumber {
    /// Splits text into the number at its start and the rest.
    pub(crate) fn split(text: &str) -> Option<(Self, &str)> {
        let (number, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.is_empty() || number.ends_with('.') || fraction.contains('.') || fraction.len() >= MAX_DIGITS / 2 {
            return None;
        }
        let digits = format!("{whole}{fraction}");
        let digits = if digits.len() > MAX_DIGITS { u128::MAX } else { digits.parse().ok()? };
        Some((Self { digits, divisor: 10_u128.pow(fraction.len() as u32) }, rest))
    }

    /// The product with a unit, rounded to the nearest integer. `None` if it does not fit.
    pub(crate) fn times(self, unit: u64) -> Option<i64> {
        let product = self.digits.checked_mul(unit.into())?.checked_add(self.divisor / 2)?;
        i64::try_from(product / self.divisor).ok()
    }

    /// Whether the product with a unit is an integer.
    pub(crate) fn is_whole_times(self, unit: u64) -> bool {
        (self.digits % self.divisor * u128::from(unit)).is_multiple_of(self.divisor)
    }
}
