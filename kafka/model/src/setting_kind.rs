// SPDX-License-Identifier: Apache-2.0
//! The types and valid values of settings (`ConfigDef.Type` and `ConfigDef.Validator` in Kafka), and whether a setting
//! has any effect in Odradek.

use crate::{OffsetReset, Principal, ThrottledReplicas};

/// Of [`SettingKind::Names`]. Kafka Streams allows five client tags, with keys of 20 characters.
const MAX_NAMES_BYTES: usize = 256;
/// Maximum length of a [`SettingKind::ShortText`].
const MAX_SHORT_TEXT_BYTES: usize = 255;

/// The type and the valid values of a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SettingKind {
    /// `true` or `false`.
    Boolean,
    /// A 32-bit integer.
    Int {
        /// Minimum.
        min: i32,
        /// Maximum.
        max: i32,
    },
    /// The level of gzip: 1 to 9, or -1 for the default.
    GzipLevel,
    /// A 64-bit integer.
    Long {
        /// Minimum.
        min: i64,
    },
    /// A number of this kind, or a negative one for none.
    OrNegative(&'static Self),
    /// A floating-point number from 0 to 1.
    Ratio,
    /// A floating-point number of at least 1, which is rounded down to a 64-bit integer.
    Rate,
    /// Any text.
    Text,
    /// Any text of at most 255 bytes.
    ShortText,
    /// One of these strings.
    OneOf(&'static [&'static str]),
    /// One of these lower-case strings, in any case.
    OneOfAnyCase(&'static [&'static str]),
    /// A comma-separated list of these strings, without duplicates. It may be empty.
    ListOf(&'static [&'static str]),
    /// A short comma-separated list of any strings, without duplicates. It may be empty.
    Names,
    /// Throttled replicas ([`ThrottledReplicas`]).
    Replicas,
    /// Principals (`User:name`), separated by semicolons. It may be empty.
    Principals,
    /// Paths of log directories, separated by commas and without duplicates, or `*` for all of them. It may be empty.
    LogDirs,
    /// The start of a share group ([`OffsetReset`]).
    OffsetReset,
    /// A URL with the scheme `http` or `https`, and without a user or a password. It may be empty.
    HttpUrl,
}

/// Whether a setting is obeyed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SettingSupport {
    /// It is obeyed.
    Obeyed,
    /// It is obeyed within these bounds. Any other valid number counts as the nearest bound.
    Clamped { min: i64, max: i64 },
    /// It is accepted without effect, for this reason.
    NoEffect(&'static str),
    /// Only the default is accepted, for this reason.
    DefaultOnly(&'static str),
    /// It is obeyed as a dynamic setting. In the configuration only the default is accepted.
    DynamicOnly,
}

impl SettingSupport {
    /// Adds the reason to the documentation of a setting without effect.
    pub fn document(self, meaning: &str) -> String {
        match self {
            Self::Obeyed => meaning.to_owned(),
            Self::Clamped { min, max: i64::MAX } => format!("{meaning} Brokers use at least {min}."),
            Self::Clamped { max, .. } => format!("{meaning} Brokers use at most {max}."),
            Self::NoEffect(reason) => format!("{meaning} No effect: {reason}."),
            Self::DefaultOnly(reason) => format!("{meaning} Only the default is accepted: {reason}."),
            Self::DynamicOnly => format!("{meaning} Only as a dynamic setting."),
        }
    }
}

fn is_http_url(text: &str) -> bool {
    let rest = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://")).unwrap_or_default();
    let server = rest.split(['/', '?']).next().unwrap_or_default();
    !server.is_empty() && !server.contains('@') && text.bytes().all(|byte| byte.is_ascii_graphic())
}

impl SettingKind {
    /// An integer of at least `min`.
    pub const fn int_from(min: i32) -> Self {
        Self::Int { min, max: i32::MAX }
    }

    /// Whether the value is a comma-separated list, to which items can be added.
    pub fn is_list(self) -> bool {
        matches!(self, Self::ListOf(_) | Self::Names | Self::Replicas | Self::LogDirs)
    }

    /// The value as Kafka writes it: without surrounding spaces, and numbers without leading zeros
    /// (`ConfigDef.parseType` and `ConfigDef.convertToString`).
    ///
    /// # Errors
    /// If the value has the wrong type or is out of range, returns the end of a sentence that says what is valid, such
    /// as "must be true or false".
    pub fn normalize(self, value: &str) -> Result<String, String> {
        let value = value.trim();
        match self {
            Self::Boolean => match value.to_ascii_lowercase() {
                lower if lower == "true" || lower == "false" => Ok(lower),
                _ => Err("must be true or false".to_owned()),
            },
            Self::Int { min, max } => {
                let number = value.parse::<i32>().ok().filter(|number| (min..=max).contains(number));
                number.map(|number| number.to_string()).ok_or_else(|| format!("must be an integer from {min} to {max}"))
            }
            Self::GzipLevel => {
                let level = value.parse::<i32>().ok().filter(|level| (1..=9).contains(level) || *level == -1);
                level.map(|level| level.to_string()).ok_or_else(|| "must be an integer from 1 to 9, or -1".to_owned())
            }
            Self::Long { min } => {
                let number = value.parse::<i64>().ok().filter(|number| *number >= min);
                number.map(|number| number.to_string()).ok_or_else(|| format!("must be an integer of at least {min}"))
            }
            Self::OrNegative(kind) => match value.parse::<i64>() {
                Ok(negative) if negative < 0 => Ok(negative.to_string()),
                _ => kind.normalize(value).map_err(|allowed| format!("{allowed}, or -1")),
            },
            Self::Ratio => {
                let ratio = value.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
                // Debug writes 1.0 as Java does, not 1.
                ratio.map(|ratio| format!("{ratio:?}")).ok_or_else(|| "must be a number from 0 to 1".to_owned())
            }
            Self::Rate => {
                let rate = value.parse::<f64>().ok().filter(|rate| *rate >= 1.0);
                // The cast saturates. Kafka's default is the largest floating-point number.
                rate.map(|rate| (rate as i64).to_string()).ok_or_else(|| "must be a number of at least 1".to_owned())
            }
            Self::OffsetReset if OffsetReset::parse(value).is_some() => Ok(value.to_owned()),
            Self::OffsetReset => Err("must be earliest, latest, or a duration such as by_duration:PT1H".to_owned()),
            Self::HttpUrl if value.is_empty() || is_http_url(value) => Ok(value.to_owned()),
            Self::HttpUrl => Err("must be a URL such as http://host:4318, without a user or a password".to_owned()),
            Self::ShortText if value.len() > MAX_SHORT_TEXT_BYTES => {
                Err(format!("must have at most {MAX_SHORT_TEXT_BYTES} bytes"))
            }
            Self::Text | Self::ShortText => Ok(value.to_owned()),
            Self::OneOf(choices) if choices.contains(&value) => Ok(value.to_owned()),
            Self::OneOf(["", choices @ ..]) => Err(format!("must be empty or {}", choices.join(", "))),
            Self::OneOf(choices) => Err(format!("must be one of {}", choices.join(", "))),
            Self::OneOfAnyCase(choices) => Self::OneOf(choices).normalize(&value.to_ascii_lowercase()),
            Self::ListOf(choices) => normalize_list(value, |item| choices.contains(&item))
                .ok_or_else(|| format!("must be a comma-separated list of {}, without duplicates", choices.join(", "))),
            Self::Names => normalize_list(value, |name| !name.is_empty() && value.len() <= MAX_NAMES_BYTES)
                .ok_or_else(|| format!("must be different names with commas, at most {MAX_NAMES_BYTES} bytes")),
            Self::Replicas => {
                let replicas = ThrottledReplicas::parse(value).map(|replicas| replicas.text());
                replicas.ok_or_else(|| "must be \"*\", or comma-separated partition:broker pairs".to_owned())
            }
            Self::Principals => {
                let principals: Vec<_> = value.split(';').map(str::trim).filter(|item| !item.is_empty()).collect();
                if principals.iter().all(|principal| principal.parse::<Principal>().is_ok()) {
                    Ok(principals.join(";"))
                } else {
                    Err("must be principals such as User:alice, separated by semicolons".to_owned())
                }
            }
            Self::LogDirs => normalize_list(value, |path| !path.is_empty() && (path != "*" || value == "*"))
                .ok_or_else(|| "must be \"*\", or comma-separated paths without duplicates".to_owned()),
        }
    }
}

/// `None` if an item is invalid or repeated.
fn normalize_list(value: &str, is_valid: impl Fn(&str) -> bool) -> Option<String> {
    let items: Vec<_> = value.split(',').map(str::trim).filter(|_| !value.is_empty()).collect();
    items.iter().enumerate().all(|(at, item)| is_valid(item) && !items[..at].contains(item)).then(|| items.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_validated_and_written_like_kafka() {
        let gzip = SettingKind::GzipLevel;
        let port = SettingKind::Int { min: 1, max: 9 };
        let list = SettingKind::ListOf(&["compact", "delete"]);
        for (kind, value, expected) in [
            (SettingKind::Boolean, " TRUE ", Some("true")),
            (SettingKind::Boolean, "yes", None),
            (port, "+07", Some("7")),
            (port, "10", None),
            (SettingKind::int_from(0), "2147483648", None),
            (gzip, "-1", Some("-1")),
            (gzip, "0", None),
            (SettingKind::Long { min: 0 }, "9223372036854775807", Some("9223372036854775807")),
            (SettingKind::Long { min: 0 }, "1h", None),
            (SettingKind::OrNegative(&SettingKind::Long { min: 5 }), "-2", Some("-2")),
            (SettingKind::OrNegative(&SettingKind::Long { min: 5 }), "4", None),
            (SettingKind::OrNegative(&SettingKind::Long { min: 5 }), "5", Some("5")),
            (SettingKind::Ratio, "1", Some("1.0")),
            (SettingKind::Ratio, "0.50", Some("0.5")),
            (SettingKind::Ratio, "1.1", None),
            (SettingKind::Ratio, "NaN", None),
            (SettingKind::Rate, "1.5E7", Some("15000000")),
            (SettingKind::Rate, "0.5", None),
            (SettingKind::Rate, "NaN", None),
            (SettingKind::Text, " any ", Some("any")),
            (SettingKind::OneOf(&["gzip"]), "gzip", Some("gzip")),
            (SettingKind::OneOf(&["gzip"]), "GZIP", None),
            (SettingKind::OneOfAnyCase(&["upgrade"]), "UPGRADE", Some("upgrade")),
            (list, "delete , compact", Some("delete,compact")),
            (SettingKind::Names, "zone, rack", Some("zone,rack")),
            (SettingKind::Names, "zone,", None),
            (SettingKind::Names, &"x".repeat(257), None),
            (list, "", Some("")),
            (list, "delete,delete", None),
            (list, "delete,", None),
            (SettingKind::Replicas, "0:1, 3:2", Some("0:1,3:2")),
            (SettingKind::Replicas, "1", None),
            (SettingKind::Principals, " User:a; User:CN=b,O=c; ", Some("User:a;User:CN=b,O=c")),
            (SettingKind::Principals, "alice", None),
            (SettingKind::Principals, "User:", None),
            (SettingKind::LogDirs, "", Some("")),
            (SettingKind::LogDirs, " * ", Some("*")),
            (SettingKind::LogDirs, "/a, /b", Some("/a,/b")),
            (SettingKind::LogDirs, "/a,*", None),
            (SettingKind::LogDirs, "/a,/a", None),
            (SettingKind::LogDirs, "/a,", None),
        ] {
            assert_eq!(kind.normalize(value).ok().as_deref(), expected, "{kind:?} {value:?}");
        }
    }
}
