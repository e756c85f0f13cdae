// SPDX-License-Identifier: Apache-2.0
//! The report that a capture publishes about each of its tables, in the metadata of its group's offset for partition 0
//! (`docs/protocol/tables.md`, "Reports").
//!
//! An account that may describe the group and the topic can read a report, so it must contain neither records nor credentials.
//! An account that may read the topic and any group can write one, so its content is untrusted.

use odradek_model::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the reports of all versions begin with.
const PREFIX: &str = "odradek-capture/";
/// Follows the prefix. A new optional field needs no new version.
const VERSION: &str = "1 ";
/// The default of `offset.metadata.max.bytes`.
const MAX_BYTES: usize = 4096;
/// The length of each of the four long texts, as JSON. The names, the numbers and the two short texts take under 800 bytes.
const MAX_LONG_TEXT_BYTES: usize = 800;
/// The length of each of the two short texts, which consist of three numbers and a few words.
const MAX_SHORT_TEXT_BYTES: usize = 100;

/// The partition whose offset carries the report.
pub const REPORT_PARTITION: i32 = 0;
/// A capture repeats an unchanged report after this many milliseconds.
pub const REPORT_INTERVAL_MS: i64 = 30_000;

/// What a table's capture is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum TableState {
    /// A person has to act.
    Stopped,
    /// The last report is too old. The capture has crashed, or cannot reach the brokers.
    #[default]
    Unknown,
    /// Something that the capture needs is unavailable, and it retries.
    Waiting,
    /// The capture was shut down.
    Ended,
    /// The capture has not read the topic yet.
    Starting,
    /// The capture reads and commits.
    Running,
}

/// What a capture writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TableFormat {
    /// An Apache Iceberg table.
    #[default]
    Iceberg,
    /// Plain files of Parquet.
    Parquet,
    /// Plain files of compressed JSON lines.
    JsonLines,
}

/// What a capture has said about one table. Times are milliseconds since 1970, and counts cover the commits since `startedMs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TableReport {
    /// When the report was made, by the capture's clock.
    pub time_ms: Timestamp,
    /// When the capture's process has started.
    pub started_ms: Timestamp,
    /// The state at that time.
    pub state: TableState,
    /// Why the table is waiting or has stopped.
    pub reason: Option<String>,
    /// What the capture writes.
    pub format: TableFormat,
    /// The URL of the table, once it is known.
    pub location: Option<String>,
    /// The table's namespace in a REST catalog, if it has one.
    pub namespace: Option<String>,
    /// The time between two commits.
    pub interval_ms: i64,
    /// The time of the last commit.
    pub last_commit_ms: Option<Timestamp>,
    /// Committed rows.
    pub rows: u64,
    /// The current number of keys, for a table with the latest row of each key.
    pub keys: Option<u64>,
    /// Records that could not be decoded.
    pub bad_records: u64,
    /// How often records were deleted before the capture had read them.
    pub gaps: u64,
    /// The partition and the offsets of the last gap.
    pub last_gap: Option<String>,
    /// How often a partition has lost records that the capture had read.
    pub divergences: u64,
    /// The partition and the offsets of the last divergence.
    pub last_divergence: Option<String>,
    /// Why the last maintenance has failed.
    pub maintenance_error: Option<String>,
}

/// A report of another version, or a damaged one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnreadableReport;

impl TableReport {
    /// The metadata of an offset, in a size that brokers accept by default. Long texts are cut, and end with `…`.
    pub fn encode(mut self) -> String {
        for text in [&mut self.reason, &mut self.location, &mut self.namespace, &mut self.maintenance_error] {
            *text = text.as_deref().map(|text| shorten(text, MAX_LONG_TEXT_BYTES));
        }
        for text in [&mut self.last_gap, &mut self.last_divergence] {
            *text = text.as_deref().map(|text| shorten(text, MAX_SHORT_TEXT_BYTES));
        }
        format!("{PREFIX}{VERSION}{}", serde_json::json!(self))
    }

    /// Reads the metadata of an offset. Returns `None` if it does not claim to be a report.
    pub fn decode(metadata: &str) -> Option<Result<Self, UnreadableReport>> {
        let json = metadata.strip_prefix(PREFIX)?.strip_prefix(VERSION).filter(|_| metadata.len() <= MAX_BYTES);
        Some(json.and_then(|json| serde_json::from_str(json).ok()).ok_or(UnreadableReport))
    }

    /// The state at the time `now`. A report expires after four intervals, which allows for a change of the group's coordinator
    /// and for clocks that differ by a minute. A stop needs a person, so it does not expire.
    pub fn state_at(&self, now: Timestamp) -> TableState {
        let is_recent = now.abs_diff(self.time_ms) <= 4 * REPORT_INTERVAL_MS.unsigned_abs();
        if is_recent || matches!(self.state, TableState::Stopped | TableState::Ended) {
            self.state
        } else {
            TableState::Unknown
        }
    }
}

/// The start of a text that takes at most `max_bytes` within a JSON string.
fn shorten(text: &str, max_bytes: usize) -> String {
    let mut bytes = '…'.len_utf8();
    for (index, character) in text.char_indices() {
        bytes += match character {
            '"' | '\\' => 2,
            ..' ' => 6,
            _ => character.len_utf8(),
        };
        if bytes > max_bytes {
            return format!("{}…", &text[..index]);
        }
    }
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_report_fits_into_the_metadata_of_an_offset() {
        for character in ["a", "\"", "\0", "😀"] {
            let (text, time, count) = (|| Some(character.repeat(5000)), i64::MIN, u64::MAX);
            let report = TableReport {
                time_ms: time,
                started_ms: time,
                state: TableState::Starting,
                reason: text(),
                format: TableFormat::JsonLines,
                location: text(),
                namespace: text(),
                interval_ms: time,
                last_commit_ms: Some(time),
                rows: count,
                keys: Some(count),
                bad_records: count,
                gaps: count,
                last_gap: text(),
                divergences: count,
                last_divergence: text(),
                maintenance_error: text(),
            };
            let reason = TableReport::decode(&report.encode()).unwrap().unwrap().reason.unwrap();
            assert!(reason.starts_with(character) && reason.ends_with('…'), "{reason}");
        }
    }

    #[test]
    fn other_metadata_is_no_report_and_other_versions_are_unreadable() {
        assert_eq!(TableReport::decode("{}"), None);
        assert_eq!(TableReport::decode(r#"odradek-capture/1 {"new":1}"#), Some(Ok(TableReport::default())));
        for rest in ["2 {}", "1 {", r#"1 {"rows":-1}"#, &format!("1 {{}}{}", " ".repeat(MAX_BYTES))] {
            assert_eq!(TableReport::decode(&format!("{PREFIX}{rest}")), Some(Err(UnreadableReport)));
        }
    }

    #[test]
    fn a_running_table_needs_a_recent_report() {
        use TableState::{Running, Stopped, Unknown};
        let at = |state, now| TableReport { state, ..TableReport::default() }.state_at(now);
        assert_eq!([120_000, 120_001, i64::MIN].map(|now| at(Running, now)), [Running, Unknown, Unknown]);
        assert_eq!(at(Stopped, i64::MAX), Stopped);
    }
}
