// SPDX-License-Identifier: Apache-2.0
//! Positions in partitions as text, for `consume --from` and `group reset --to`.
use std::time::{SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use odradek_client::Position;

/// The forms of a position, for the help texts.
pub const FORMS: &str = "\
Positions:
  beginning             the first record (also: earliest)
  end                   behind the last record (also: latest)
  1234                  an offset
  -100                  100 records before the end of each partition
  2026-08-01T12:00:00Z  the first record since then; without a time zone in UTC, without a time at midnight
  90s, 15m, 2h, 7d      the first record of the last 90 seconds, 15 minutes, 2 hours or 7 days";

/// Milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

/// Parses a position.
pub fn parse(text: &str) -> Result<Position, String> {
    parse_at(text, now_ms())
}

fn parse_at(text: &str, now_ms: i64) -> Result<Position, String> {
    match text {
        "beginning" | "earliest" => return Ok(Position::Beginning),
        "end" | "latest" => return Ok(Position::End),
        _ => {}
    }
    if let Some(count) = text.strip_prefix('-').and_then(|count| count.parse::<u32>().ok()) {
        return Ok(Position::BeforeEnd(i64::from(count)));
    }
    if let Ok(offset) = text.parse::<u64>() {
        return i64::try_from(offset).map(Position::Offset).map_err(|_| "the offset is too large".to_owned());
    }
    if let Some(time) = duration_ms(text) {
        return Ok(Position::Time(now_ms.saturating_sub(time)));
    }
    let without_zone = || text.parse::<DateTime>().ok()?.to_zoned(TimeZone::UTC).ok();
    let time = text.parse::<Timestamp>().ok().or_else(|| Some(without_zone()?.timestamp()));
    time.map(|time| Position::Time(time.as_millisecond())).ok_or_else(|| {
        "expected beginning, end, an offset, -N, a time such as 2026-08-01T12:00:00Z, or a duration such as 15m"
            .to_owned()
    })
}

/// Parses a number of seconds, minutes, hours or days.
fn duration_ms(text: &str) -> Option<i64> {
    let unit = match text.chars().last()? {
        's' => 1000,
        'm' => 60_000,
        'h' => 3_600_000,
        'd' => 86_400_000,
        _ => return None,
    };
    let number: u32 = text[..text.len() - 1].parse().ok()?;
    Some(i64::from(number) * unit)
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
            ("90s", Position::Time(now - 90_000)),
            ("7d", Position::Time(now - 7 * 86_400_000)),
            ("2023-11-14T22:13:20Z", Position::Time(1_700_000_000_000)),
            ("2023-11-14T23:13:20.5+01:00", Position::Time(1_700_000_000_500)),
            ("2023-11-14T22:13:20", Position::Time(1_700_000_000_000)),
            ("2023-11-14", Position::Time(1_699_920_000_000)),
        ] {
            assert_eq!(parse_at(text, now), Ok(position), "{text}");
        }
        for wrong in ["", "-", "soon", "5x", "m", "é", "99999999999999999999", "2023-13-01", "-1.5"] {
            assert!(parse_at(wrong, now).is_err(), "{wrong}");
        }
    }
}
