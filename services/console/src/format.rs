// SPDX-License-Identifier: Apache-2.0
//! Numbers, sizes, durations and times as text.
use std::fmt::Display;

use jiff::Timestamp;
pub(crate) use odradek_admin::format_duration as duration;

/// Stands for a value that is unknown or does not apply.
pub(crate) const NONE: &str = "–";

/// An integer with all its digits: `1,204`. Offsets and ids have no separators, since people copy them.
pub(crate) fn number(integer: impl Display) -> String {
    let text = integer.to_string();
    let digits = text.trim_start_matches('-');
    let mut grouped = text[..text.len() - digits.len()].to_owned();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

/// The noun with its number: `1 record`, `1,204 records`.
pub(crate) fn count(integer: impl Display, noun: &str) -> String {
    let number = number(integer);
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

/// A measured amount, such as records a second: `0`, `<0.1`, `2.5`, `1,204`.
pub(crate) fn rate(amount: f64) -> String {
    match amount {
        ..=0.0 => "0".to_owned(),
        ..0.1 => "<0.1".to_owned(),
        ..10.0 => format!("{amount:.1}"),
        _ => number(amount.round() as i64),
    }
}

/// A multiple of another amount: `1.45×`.
pub(crate) fn multiple(factor: f64) -> String {
    format!("{factor:.2}×")
}

/// A number of bytes in the largest unit that it fills: `1.5 KiB`.
pub(crate) fn bytes(bytes: impl TryInto<i64>) -> String {
    odradek_admin::format_bytes(bytes.try_into().unwrap_or(i64::MAX))
}

/// Milliseconds since 1970 as `2026-12-25 22:03:31 UTC`. A number outside of the calendar stays a number.
pub(crate) fn time(unix_ms: i64) -> String {
    Timestamp::from_millisecond(unix_ms)
        .map_or_else(|_| unix_ms.to_string(), |time| time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string())
}

pub(crate) fn rfc3339(unix_ms: i64) -> Option<String> {
    Timestamp::from_millisecond(unix_ms).ok().map(|time| time.to_string())
}

/// The current time in milliseconds since 1970.
pub(crate) fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_keep_all_their_digits() {
        assert_eq!([0, 999, 1000, -123_456].map(number), ["0", "999", "1,000", "-123,456"]);
        assert_eq!(number(i64::MAX), "9,223,372,036,854,775,807");
        assert_eq!([1, 1001].map(|records| count(records, "record")), ["1 record", "1,001 records"]);
    }

    #[test]
    fn amounts_have_a_readable_unit() {
        assert_eq!([1023, 1536, 12 << 20, i64::MAX].map(bytes), ["1023 B", "1.5 KiB", "12 MiB", "8.0 EiB"]);
        let durations = [-1, 250, 59_999, 185_000, 3_600_000, 90_000_000].map(duration);
        assert_eq!(durations, ["0 s", "250 ms", "59 s", "3 min 5 s", "1 h", "1 d 1 h"]);
        assert_eq!([0.0, 0.01, 2.54, 1203.7].map(rate), ["0", "<0.1", "2.5", "1,204"]);
        assert_eq!([1000, i64::MAX].map(time), ["1970-01-01 00:00:01 UTC", "9223372036854775807"]);
    }
}
