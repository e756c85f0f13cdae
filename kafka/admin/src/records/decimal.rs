// SPDX-License-Identifier: Apache-2.0
//! Compares decimal numbers by their digits. A 64-bit float cannot tell 9007199254740993 from 9007199254740992.

use std::cmp::Ordering;

/// Compares two numbers of any length, such as `-12`, `0.5` and `1e3`. `None` unless both texts are numbers.
pub(super) fn compare(left: &[u8], right: &[u8]) -> Option<Ordering> {
    let (left, right) = (Decimal::parse(left)?, Decimal::parse(right)?);
    if left.sign != right.sign || left.sign == 0 {
        return Some(left.sign.cmp(&right.sign));
    }
    let size = left.magnitude.cmp(&right.magnitude).then_with(|| left.digits().cmp(right.digits()));
    Some(if left.sign < 0 { size.reverse() } else { size })
}

/// Whether the text is a number.
pub(super) fn is_number(text: &[u8]) -> bool {
    Decimal::parse(text).is_some()
}

/// The number `sign * 0.digits * 10^magnitude`.
struct Decimal<'a> {
    /// -1, 0 or 1.
    sign: i8,
    magnitude: i64,
    /// From the first to the last digit that is not 0. May contain the decimal point.
    significant: &'a [u8],
}

impl<'a> Decimal<'a> {
    fn parse(text: &'a [u8]) -> Option<Self> {
        let (sign, text) = text.strip_prefix(b"-").map_or((1, text), |rest| (-1, rest));
        let length = text.iter().take_while(|byte| byte.is_ascii_digit() || **byte == b'.').count();
        let (mantissa, exponent) = match text.split_at(length) {
            (mantissa, []) => (mantissa, 0),
            (mantissa, [b'e' | b'E', exponent @ ..]) => (mantissa, str::from_utf8(exponent).ok()?.parse::<i64>().ok()?),
            _ => return None,
        };
        let point = mantissa.iter().position(|byte| *byte == b'.').unwrap_or(length);
        if point == 0 || point + 1 == length || mantissa[point..].iter().skip(1).any(|byte| *byte == b'.') {
            return None;
        }
        let is_significant = |byte: &u8| matches!(byte, b'1'..=b'9');
        let (Some(first), Some(last)) =
            (mantissa.iter().position(is_significant), mantissa.iter().rposition(is_significant))
        else {
            return Some(Self { sign: 0, magnitude: 0, significant: &[] });
        };
        let shift = point as i64 - first as i64 + i64::from(first > point);
        Some(Self { sign, magnitude: exponent.saturating_add(shift), significant: &mantissa[first..=last] })
    }

    fn digits(&self) -> impl Iterator<Item = &u8> {
        self.significant.iter().filter(|byte| **byte != b'.')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_ordered_exactly() {
        let ascending: [&[&str]; 11] = [
            &["-9223372036854775808"],
            &["-9223372036854775807"],
            &["-0.5", "-5e-1"],
            &["0", "-0", "0.00", "0e9"],
            &["0.05", "5E-2"],
            &["0.5", "0.50"],
            &["9"],
            &["10", "1e1", "010", "10.0", "0.01e+3"],
            &["10.01"],
            &["9007199254740992"],
            &["9007199254740993", "9.007199254740993e15"],
        ];
        let ranked = || ascending.iter().enumerate().flat_map(|(rank, equal)| equal.iter().map(move |n| (rank, n)));
        for (left_rank, left) in ranked() {
            for (right_rank, right) in ranked() {
                let order = compare(left.as_bytes(), right.as_bytes());
                assert_eq!(order, Some(left_rank.cmp(&right_rank)), "{left} and {right}");
            }
        }
        for wrong in ["", "-", ".", ".5", "5.", "1.2.3", "1e", "e1", "2026-01-01", "0x10", "1 "] {
            assert!(!is_number(wrong.as_bytes()), "{wrong}");
        }
    }
}
