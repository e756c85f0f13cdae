// SPDX-License-Identifier: Apache-2.0
//! Durations as text. Every duration that is printed can also be typed.

use crate::decimal_number::DecimalNumber;

/// The units in milliseconds, each with its names.
const UNITS: [(u64, &[&str]); 6] = [
    (604_800_000, &["w", "week", "weeks"]),
    (86_400_000, &["d", "day", "days"]),
    (3_600_000, &["h", "hr", "hour", "hours"]),
    (60_000, &["m", "min", "mins", "minute", "minutes"]),
    (1000, &["s", "sec", "secs", "second", "seconds"]),
    (1, &["ms", "millisecond", "milliseconds"]),
];

/// Milliseconds in at most two units: `250 ms`, `42 s`, `3 min 5 s`, `7 d`.
pub fn format_duration(milliseconds: i64) -> String {
    let seconds = milliseconds / 1000;
    let two = |large: i64, large_unit: &str, small: i64, small_unit: &str| match small {
        0 => format!("{large} {large_unit}"),
        _ => format!("{large} {large_unit} {small} {small_unit}"),
    };
    match milliseconds {
        ..=0 => "0 s".to_owned(),
        1..1000 => format!("{milliseconds} ms"),
        1000..60_000 => format!("{seconds} s"),
        60_000..3_600_000 => two(seconds / 60, "min", seconds % 60, "s"),
        3_600_000..86_400_000 => two(seconds / 3600, "h", seconds / 60 % 60, "min"),
        _ => two(seconds / 86_400, "d", seconds / 3600 % 24, "h"),
    }
}

/// Parses a duration such as `500ms`, `7 d`, `1.5h`, `1h30m` or `3 min 5 s`, and returns milliseconds.
///
/// # Errors
/// Returns a message if a unit is missing, unknown, ambiguous or out of order, or if the duration is negative, too long
/// or not a whole number of milliseconds.
pub fn parse_duration(text: &str) -> Result<i64, String> {
    let expected = || "expected a duration such as 500ms, 10m, 1h30m or 7d".to_owned();
    let (mut rest, mut total, mut previous_unit) = (text.trim(), 0_i64, u64::MAX);
    loop {
        let (number, after) = DecimalNumber::split(rest).ok_or_else(expected)?;
        let after = after.trim_start();
        let (name, after) = after.split_at(after.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(after.len()));
        let lower_case = name.to_ascii_lowercase();
        if name == "M" {
            return Err("M can mean minutes or months; write min for minutes, or a number of days".to_owned());
        }
        if ["mo", "month", "months", "y", "year", "years"].contains(&lower_case.as_str()) {
            return Err("months and years differ in length; write a number of days, such as 30d or 365d".to_owned());
        }
        let unit = UNITS.iter().find(|(_, names)| names.contains(&lower_case.as_str())).map(|(unit, _)| *unit);
        let unit = unit.filter(|unit| *unit < previous_unit).ok_or_else(expected)?;
        let sum = number.times(unit).and_then(|part| total.checked_add(part));
        total = sum.ok_or("the duration is too long")?;
        if !number.is_whole_times(unit) {
            return Err("the duration must be a whole number of milliseconds".to_owned());
        }
        (rest, previous_unit) = (after.trim_start(), unit);
        if rest.is_empty() {
            return Ok(total);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_durations_are_accepted() {
        for milliseconds in [0, 250, 42_000, 185_000, 4_020_000, 604_800_000, 90_000_000] {
            assert_eq!(parse_duration(&format_duration(milliseconds)), Ok(milliseconds));
        }
        let typed = ["7d", " 1 Week ", "1h30m", "1.5h", "0.001s"];
        assert_eq!(typed.map(parse_duration), [604_800_000, 604_800_000, 5_400_000, 5_400_000, 1].map(Ok));
    }

    #[test]
    fn unclear_durations_are_rejected_with_the_reason() {
        for (text, reason) in [
            ("", "expected"),
            ("10", "expected"),
            ("1h30", "expected"),
            ("-1s", "expected"),
            ("1,5h", "expected"),
            ("1m1h", "expected"),
            ("500us", "expected"),
            ("1é", "expected"),
            ("1M", "minutes or months"),
            ("1y", "differ in length"),
            ("0.5ms", "whole number"),
            ("106751991168d", "too long"),
            ("1d 9223372036854775807ms", "too long"),
            ("999999999999999999999999999999999999999999s", "too long"),
        ] {
            assert!(parse_duration(text).unwrap_err().contains(reason), "{text}");
        }
    }
}
