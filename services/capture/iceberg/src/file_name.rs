// SPDX-License-Identifier: Apache-2.0
//! The names of our data files, manifests and manifest lists: `DEADLINE-TABLE-RANDOM.EXTENSION`.
//!
//! The deadline is the highest sequence number of a snapshot that may add the file. Once the table is past it, an unused file
//! stays unused, whatever the clocks show and however long a writer was paused. The table's UUID protects the files of another
//! table in the same directory.
use jiff::civil::{Date, date};
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

const EPOCH: Date = date(1970, 1, 1);
pub(crate) const DAY_MS: i64 = 86_400_000;

pub(crate) fn file_name(deadline: i64, table: Uuid, random: u64, extension: &str) -> String {
    format!("{deadline:08}-{}-{random:016x}.{extension}", table.simple())
}

/// The last segment of a key or URL.
pub(crate) fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The deadline of a file, if a capture has written it for this table.
pub(crate) fn deadline_of(path: &str, table: Uuid) -> Option<i64> {
    let name = base_name(path);
    let (stem, extension) = name.split_once('.')?;
    let (deadline, random) = (stem.split('-').next()?.parse().ok()?, stem.rsplit('-').next()?);
    let expected = file_name(deadline, table, u64::from_str_radix(random, 16).ok()?, extension);
    (name == expected && matches!(extension, "parquet" | "avro")).then_some(deadline)
}

/// The directory for the data files of a day, relative to the table.
pub(crate) fn data_directory(day: i32) -> String {
    match EPOCH.checked_add(SignedDuration::from_hours(i64::from(day) * 24)) {
        Ok(date) => format!("data/{date}"),
        Err(_) => "data".to_owned(),
    }
}

/// The day of a key in a [`data_directory`].
pub(crate) fn day_of(key: &str) -> Option<i32> {
    let midnight: Timestamp = format!("{}T00:00:00Z", key.rsplit('/').nth(1)?).parse().ok()?;
    Some(midnight.as_millisecond().div_euclid(DAY_MS) as i32)
}
