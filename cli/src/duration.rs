// SPDX-License-Identifier: Apache-2.0
//! Parses the options that are durations. They all accept the same forms, including those that the commands print.
use std::time::Duration;

pub(crate) use odradek_admin::parse_duration as parse_ms;

/// Parses a duration that may be zero.
pub(crate) fn parse_delay(text: &str) -> Result<Duration, String> {
    parse_ms(text).map(|milliseconds| Duration::from_millis(milliseconds.unsigned_abs()))
}

/// Parses a duration above zero.
pub(crate) fn parse_timeout(text: &str) -> Result<Duration, String> {
    Some(parse_delay(text)?)
        .filter(|duration| !duration.is_zero())
        .ok_or_else(|| "expected a duration above 0".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_delay_may_be_zero() {
        assert_eq!(["1h30m", "2 d"].map(parse_timeout), [Duration::from_mins(90), Duration::from_hours(48)].map(Ok));
        assert_eq!(parse_delay("0s"), Ok(Duration::ZERO));
        assert!(["", "10", "0s", "-5s"].iter().all(|text| parse_timeout(text).is_err()));
    }
}
