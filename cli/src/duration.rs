// SPDX-License-Identifier: Apache-2.0
//! Parses the durations in the options for queues.
use jiff::SignedDuration;
use odradek_admin::position::duration_ms;

/// Returns milliseconds. Unlike a timeout, the duration may be zero or a number of days.
pub(crate) fn parse_ms(text: &str) -> Result<i64, &'static str> {
    let compound = || {
        let whole = text.parse::<SignedDuration>().ok().filter(|duration| duration.subsec_nanos() % 1_000_000 == 0)?;
        i64::try_from(whole.as_millis()).ok()
    };
    duration_ms(text)
        .or_else(compound)
        .filter(|ms| *ms >= 0)
        .ok_or("expected a duration such as 500ms, 10m, 1h30m or 2d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_needs_a_unit_and_is_not_negative() {
        assert_eq!(["0s", "500ms", "1h30m", "2d"].map(parse_ms), [0, 500, 5_400_000, 172_800_000].map(Ok));
        assert!(["", "10", "-1s", "500us"].into_iter().all(|text| parse_ms(text).is_err()));
    }
}
