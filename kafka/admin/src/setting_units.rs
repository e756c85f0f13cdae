// SPDX-License-Identifier: Apache-2.0
//! Converts a value with a unit, such as `retention.ms=7d`, into the plain number that brokers expect.
//!
//! Kafka ends the name of a setting with its unit. Only such settings are converted. All other values reach the brokers
//! unchanged, and the brokers validate them.

use std::collections::BTreeMap;

use crate::byte_size::{parse_byte_rate, parse_bytes};
use crate::duration::parse_duration;
use crate::error::Error;

/// The endings of the settings that are durations, with their units in milliseconds.
const DURATIONS: [(&str, i64); 4] = [(".ms", 1), (".seconds", 1000), (".minutes", 60_000), (".hours", 3_600_000)];
/// The endings of the settings and quotas that are bytes per second.
const BYTE_RATES: [&str; 3] = [".bytes.per.second", ".throttled.rate", "_byte_rate"];
/// The settings for which -1 means that there is no limit. The programs print that value as `unlimited`.
const UNLIMITED: [&str; 4] = ["retention.ms", "retention.bytes", "log.retention.ms", "log.retention.bytes"];

/// The value of a setting or a quota as the brokers expect it: `604800000` for `7d` or `7 d` in `retention.ms`.
///
/// # Errors
/// Returns a message that names the setting if its unit is known, and the value begins with a digit but is neither a
/// plain number nor a valid duration or size.
pub fn plain_value(name: &str, value: &str) -> Result<String, String> {
    let text = value.trim();
    if text.eq_ignore_ascii_case("unlimited") && UNLIMITED.contains(&name) {
        return Ok("-1".to_owned());
    }
    if !text.starts_with(|first: char| first.is_ascii_digit()) || text.parse::<f64>().is_ok() {
        return Ok(value.to_owned());
    }
    let number = if let Some((ending, unit)) = DURATIONS.iter().find(|(ending, _)| name.ends_with(ending)) {
        parse_duration(text).and_then(|milliseconds| match milliseconds % unit {
            0 => Ok(milliseconds / unit),
            _ => Err(format!("the duration must be a whole number of {}", &ending[1..])),
        })
    } else if name.rsplit('.').next() == Some("bytes") {
        parse_bytes(text)
    } else if BYTE_RATES.iter().any(|ending| name.ends_with(ending)) {
        parse_byte_rate(text)
    } else {
        return Ok(value.to_owned());
    };
    number.map(|number| number.to_string()).map_err(|reason| format!("invalid value {text} for {name}: {reason}"))
}

/// Applies [`plain_value`] to each setting.
///
/// # Errors
/// Fails for the first invalid value. The error refers to `field`.
pub fn plain_values(
    field: &'static str,
    settings: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Error> {
    let convert = |(name, value): (&String, &String)| {
        Ok((name.clone(), plain_value(name, value).map_err(|reason| Error::invalid(field, reason))?))
    };
    settings.iter().map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_of_settings_with_a_known_unit_are_converted() {
        for (name, value, plain) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "7 d", "604800000"),
            ("retention.ms", "unlimited", "-1"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "1000", "1000"),
            ("offsets.retention.minutes", "1d", "1440"),
            ("segment.bytes", "1GiB", "1073741824"),
            ("leader.replication.throttled.rate", "10 MB/s", "10000000"),
            ("log.cleaner.io.max.bytes.per.second", "1.0E9", "1.0E9"),
            ("segment.ms", "unlimited", "unlimited"),
            ("flush.messages", "1k", "1k"),
            ("errors.deadletterqueue.topic.name", "7d", "7d"),
        ] {
            assert_eq!(plain_value(name, value).as_deref(), Ok(plain), "{name}={value}");
        }
    }

    #[test]
    fn an_error_names_the_setting_and_the_reason() {
        let hours = "invalid value 90m for log.retention.hours: the duration must be a whole number of hours";
        assert_eq!(plain_value("log.retention.hours", "90m").unwrap_err(), hours);
        assert!(plain_value("retention.ms", "1GiB").unwrap_err().contains("expected a duration"));
        assert!(plain_value("retention.bytes", "5m").unwrap_err().contains("ambiguous"));
    }
}
