// SPDX-License-Identifier: Apache-2.0
//! Sizes as the command line and the console show them. Every size that is printed can also be typed.

use crate::decimal_number::DecimalNumber;

/// A number of bytes in the largest unit that it fills: `1.5 KiB`, `12 MiB`.
pub fn format_bytes(bytes: i64) -> String {
    let (mut amount, mut unit) = (bytes as f64, "B");
    for larger in ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"] {
        if amount < 1024.0 {
            break;
        }
        (amount, unit) = (amount / 1024.0, larger);
    }
    if amount < 10.0 && unit != "B" { format!("{amount:.1} {unit}") } else { format!("{amount:.0} {unit}") }
}

/// Parses a size such as `4096`, `512 B`, `1GiB`, `1.5 KiB` or `10MB`. `MiB` and Kubernetes' `Mi` are powers of 1,024,
/// and `MB` is a power of 1,000. A fraction of a larger unit is rounded to whole bytes.
///
/// # Errors
/// Returns a message if the unit is unknown or ambiguous, or if the size is negative or too large.
pub fn parse_bytes(text: &str) -> Result<i64, String> {
    let expected = || "expected a size such as 4096, 512KiB, 1.5GiB or 10MB".to_owned();
    let (number, name) = DecimalNumber::split(text.trim()).ok_or_else(expected)?;
    let name = name.trim_start();
    let lower_case = name.to_ascii_lowercase();
    let unit = if ["", "b", "byte", "bytes"].contains(&lower_case.as_str()) {
        number.is_whole_times(1).then_some(1).ok_or("the size must be a whole number of bytes")?
    } else {
        let (prefix, suffix) = lower_case.split_at_checked(1).ok_or_else(expected)?;
        let exponent = "kmgtpe".find(prefix).ok_or_else(expected)? as u32 + 1;
        let letter = prefix.to_ascii_uppercase();
        let choices = format!("write {letter}iB for a power of 1,024 bytes, or {letter}B for a power of 1,000");
        match suffix {
            "i" | "ib" => 1024_u64.pow(exponent),
            "b" if name == format!("{letter}b") => return Err(format!("{name} can mean bits or bytes; {choices}")),
            "b" => 1000_u64.pow(exponent),
            "" => return Err(format!("the unit {name} is ambiguous; {choices}")),
            _ => return Err(expected()),
        }
    };
    number.times(unit).ok_or_else(|| "the size is too large".to_owned())
}

/// Parses bytes per second: a size as for [`parse_bytes`], which may end in `/s`.
///
/// # Errors
/// Returns a message if the size is invalid.
pub fn parse_byte_rate(text: &str) -> Result<i64, String> {
    let text = text.trim();
    parse_bytes(text.strip_suffix("/s").unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_sizes_are_accepted() {
        for bytes in [0, 512, 1536, 12 << 20, 1 << 30, 7 << 60] {
            assert_eq!(parse_bytes(&format_bytes(bytes)), Ok(bytes));
        }
        let typed = ["9223372036854775807", "1Gi", "1gib", "10MB", "2 kB", "1.1 KiB"];
        assert_eq!(typed.map(parse_bytes), [i64::MAX, 1 << 30, 1 << 30, 10_000_000, 2000, 1126].map(Ok));
        assert_eq!(parse_byte_rate("1.0 MiB/s"), Ok(1 << 20));
    }

    #[test]
    fn unclear_sizes_are_rejected_with_the_reason() {
        for (text, reason) in [
            ("", "expected"),
            ("-1", "expected"),
            ("1,000", "expected"),
            ("7d", "expected"),
            ("1é", "expected"),
            ("1MiB/s", "expected"),
            ("1G", "write GiB"),
            ("100Mb", "bits or bytes"),
            ("0.5", "whole number"),
            ("8EiB", "too large"),
            ("9223372036854775808", "too large"),
        ] {
            assert!(parse_bytes(text).unwrap_err().contains(reason), "{text}");
        }
    }
}
