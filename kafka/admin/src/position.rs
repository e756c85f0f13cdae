// SPDX-License-Identifier: Apache-2.0
//! Positions in partitions as text, for `consume`, `group reset` and `topic trim`.
use std::time::{SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use odradek_client::Position;
use odradek_model::Offset;

use crate::duration::parse_duration;

/// An offset this far beyond the end is a mistake. A time in seconds is a thousand times as large.
const FAR_BEYOND_END: Offset = 1_000_000;

/// The forms of a position, for the help texts.
pub const FORMS: &str = "\
Positions:
  beginning             the first record (also: earliest)
  end                   behind the last record (also: latest)
  1234                  an offset
  -100                  100 records before the end of each partition
  2026-08-01T12:00:00Z  the first record since then; by default in UTC, and at midnight
  @1785585600000        the same in milliseconds since 1970, as `consume -o json` prints them
  90s, 15m, 2h, 7d      the first record of the last 90 seconds, 15 minutes, 2 hours or 7 days";

/// Milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

/// Parses a position.
///
/// # Errors
/// Returns a message with the expected forms if the text is not a keyword, an offset, a count, a time or a duration, or
/// if its number is out of range.
pub fn parse(text: &str) -> Result<Position, String> {
    parse_at(text, now_ms())
}

/// Refuses an offset far beyond all of the offsets that the client has found for it.
///
/// # Errors
/// Returns a message if the offset is so far beyond the highest found offset that it is probably a timestamp.
pub fn check_offset<'a>(position: Position, found: impl IntoIterator<Item = &'a Offset>) -> Result<(), String> {
    match (position, found.into_iter().max()) {
        (Position::Offset(offset), Some(end)) if offset.saturating_sub(*end) > FAR_BEYOND_END => Err(format!(
            "offset {offset} is far beyond the end, which is {end}; write `@{offset}` for a time in milliseconds, or `end`"
        )),
        _ => Ok(()),
    }
}

fn parse_at(text: &str, now_ms: i64) -> Result<Position, String> {
    match text {
        "beginning" | "earliest" => return Ok(Position::Beginning),
        "end" | "latest" => return Ok(Position::End),
        _ => {}
    }
    if let Some(number) = text.strip_prefix('@') {
        // From 1973 to 5138. Other numbers are seconds or microseconds.
        let time = number.parse().ok().filter(|time| (100_000_000_000..100_000_000_000_000).contains(time));
        return time
            .map(Position::Time)
            .ok_or_else(|| "expected milliseconds since 1970, as in @1785585600000".to_owned());
    }
    if let Some(count) = text.strip_prefix('-').and_then(|count| count.parse::<u32>().ok()) {
        return Ok(Position::BeforeEnd(i64::from(count)));
    }
    if let Ok(offset) = text.parse::<u64>() {
        return i64::try_from(offset).map(Position::Offset).map_err(|_| "the offset is too large".to_owned());
    }
    if let Ok(age) = parse_duration(text) {
        // In ListOffsets, negative times have special meanings.
        return Ok(Position::Time(now_ms.saturating_sub(age).max(0)));
    }
    let without_zone = || text.parse::<DateTime>().ok()?.to_zoned_datetime(TimeZone::UTC).ok();
    let time = text.parse::<Timestamp>().ok().or_else(|| Some(without_zone()?.timestamp()));
    time.map(|time| Position::Time(time.as_millisecond())).ok_or_else(|| {
        "expected beginning, end, an offset, -N, a time such as 2026-08-01T12:00:00Z, or a duration such as 15m"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_has_its_position() {
        let now = 1_800_000_000_000;
        for (text, position) in [
            ("beginning", Position::Beginning),
            ("latest", Position::End),
            ("0", Position::Offset(0)),
            ("-0", Position::BeforeEnd(0)),
            ("-25", Position::BeforeEnd(25)),
            ("@1700000000000", Position::Time(1_700_000_000_000)),
            ("90s", Position::Time(now - 90_000)),
            ("7d", Position::Time(now - 7 * 86_400_000)),
            ("1 h 7 min", Position::Time(now - 4_020_000)),
            ("99999d", Position::Time(0)),
            ("2023-11-14T22:13:20Z", Position::Time(1_700_000_000_000)),
            ("2023-11-14T23:13:20.5+01:00", Position::Time(1_700_000_000_500)),
            ("2023-11-14T22:13:20", Position::Time(1_700_000_000_000)),
            ("2023-11-14", Position::Time(1_699_920_000_000)),
        ] {
            assert_eq!(parse_at(text, now), Ok(position), "{text}");
        }
        for wrong in ["", "@", "@1700000000", "-", "soon", "5x", "m", "é", "99999999999999999999", "2023-13-01", "-1.5"]
        {
            assert!(parse_at(wrong, now).is_err(), "{wrong}");
        }
    }
}
