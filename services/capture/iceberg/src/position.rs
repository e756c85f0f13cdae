// SPDX-License-Identifier: Apache-2.0
//! How far a table has read its topic, and how that is found after other programs have changed the table.
//!
//! See "The position" in `docs/protocol/tables.md`.
use std::collections::BTreeMap;
use std::ops::Range;

use odradek_model::TopicId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::error::ErrorKind::Stopped;
use crate::keys::Version;
use crate::metadata::{Snapshot, TableMetadata};
use crate::mode::{LATEST, stored_mode};
use crate::partition_position::PartitionPosition;
use crate::planted::{Planted, PlantedBug};

/// The key of the [`Position`] in the summary of each of our snapshots.
pub(crate) const POSITION_KEY: &str = "odradek.capture.position";
/// The table property with the [`Checkpoint`].
pub(crate) const CHECKPOINT_PROPERTY: &str = "odradek.capture.checkpoint";
/// The table property with the first [`Position`] in the topic that has last replaced another one.
pub(crate) const RESTART_PROPERTY: &str = "odradek.capture.restart";
/// With this table property, a user declares that a snapshot is at the position of the checkpoint. The value also names that
/// checkpoint, or else a later rollback to the snapshot would take the position of a newer one.
const ACCEPTED_PROPERTY: &str = "odradek.capture.accepted-snapshot";

/// The records of a topic that have been read.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Position {
    /// The topic to which the offsets belong.
    #[serde(with = "topic_id")]
    pub topic_id: TopicId,
    /// A partition that is missing has not been read yet.
    pub partitions: BTreeMap<i32, PartitionPosition>,
    /// The user's latest decisions to continue with another topic, such as `ID=beginning`. None of them applies twice.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarts: Vec<String>,
    /// Stays the default unless the table has one row for each key.
    #[serde(default, skip_serializing_if = "ScanState::is_default")]
    pub scan: ScanState,
}

/// What a table knows about tombstones that it may have missed. See "Missed tombstones" in `docs/protocol/tables.md`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct ScanState {
    /// Whether the rows have to be compared with the keys in the topic.
    pub is_due: bool,
    /// No row has a later timestamp.
    pub newest_ms: i64,
    /// For each partition: the first offset, the end, and the latest timestamp of the rows that may come from another log.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    exempt: BTreeMap<i32, (i64, i64, i64)>,
}

impl ScanState {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Notes that the log no longer has the records that were read at these offsets, so that no scan removes their rows.
    pub fn exempt(&mut self, partition: i32, offsets: Range<i64>) {
        if !offsets.is_empty() {
            let (start, end, newest_ms) = self.exempt.entry(partition).or_insert((offsets.start, offsets.end, 0));
            (*start, *end, *newest_ms) = (offsets.start.min(*start), offsets.end.max(*end), self.newest_ms);
        }
    }

    /// Whether a row may come from another log than the partition's present one.
    pub fn is_exempt(&self, row: Version) -> bool {
        let exempt = self.exempt.get(&row.partition);
        exempt
            .is_some_and(|&(start, end, newest_ms)| (start..end).contains(&row.offset) && row.timestamp_ms <= newest_ms)
    }
}

mod topic_id {
    use odradek_model::TopicId;
    use serde::de::Error;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(id: &TopicId, output: S) -> Result<S::Ok, S::Error> {
        output.collect_str(&id.0)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<TopicId, D::Error> {
        String::deserialize(input)?.parse().map(TopicId).map_err(D::Error::custom)
    }
}

/// States that one snapshot is at a position. The statement stays true after that snapshot has expired or was rolled back.
/// A new table has the default.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Checkpoint {
    /// The sequence number of our first snapshot. Older snapshots contain none of our rows.
    first_sequence_number: Option<i64>,
    snapshot_id: i64,
    sequence_number: i64,
    /// The rows in the snapshot's data files.
    rows: i64,
    /// The most rows that the table has had at any other position.
    earlier_rows: i64,
    position: Option<Position>,
}

pub(crate) fn parse<T: DeserializeOwned>(text: &str, key: &str, table: &TableMetadata) -> Result<T, Error> {
    serde_json::from_str(text).map_err(|error| {
        Stopped.because(format!(
            "{key} of the table at {} is invalid: {error}; restore its previous value",
            table.location
        ))
    })
}

pub(crate) fn encode(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys are strings or numbers")
}

impl Checkpoint {
    /// If the property was removed, any snapshot may contain our rows.
    pub(crate) fn of(table: &TableMetadata) -> Result<Self, Error> {
        match table.properties.get(CHECKPOINT_PROPERTY) {
            Some(text) => parse(text, CHECKPOINT_PROPERTY, table),
            None => Ok(Self { first_sequence_number: Some(0), ..Self::default() }),
        }
    }

    /// The checkpoint that replaces this one.
    pub(crate) fn moved_to(&self, snapshot: &Snapshot, rows: i64, position: Option<&Position>) -> Self {
        Self {
            first_sequence_number: self.first_sequence_number.or(position.map(|_| snapshot.sequence_number)),
            snapshot_id: snapshot.snapshot_id,
            sequence_number: snapshot.sequence_number,
            rows,
            earlier_rows: self.earlier_rows.max(if self.position.as_ref() == position { 0 } else { self.rows }),
            position: position.cloned(),
        }
    }

    /// Whether a rollback to another position would lower the number of rows. With one row for each key, a merge can lower it too.
    fn are_rows_evidence(&self, table: &TableMetadata) -> bool {
        self.rows > self.earlier_rows && stored_mode(table) != LATEST
    }

    /// Whether [`Self::find_position`] would still succeed if all ancestors of the current snapshot expired.
    pub(crate) fn covers(
        &self,
        table: &TableMetadata,
        current: &Snapshot,
        rows: i64,
        position: Option<&Position>,
    ) -> bool {
        self.first_sequence_number.is_none()
            || (self.position.as_ref() == position
                && self.rows == rows
                && (self.are_rows_evidence(table) || self.snapshot_id == current.snapshot_id)
                && self.sequence_number <= current.sequence_number)
    }

    /// The position of the table's current snapshot, whose data files have `rows` rows. It is `None` if that snapshot is not
    /// derived from any of ours.
    pub(crate) fn find_position(
        &self,
        table: &TableMetadata,
        rows: i64,
        planted: Planted,
    ) -> Result<Option<Position>, Error> {
        if planted.has(PlantedBug::OnlyProperty) {
            return Ok(self.position.clone());
        }
        let accepted = table.properties.get(ACCEPTED_PROPERTY).map(|value| value.trim());
        let acceptance_of = |snapshot_id: i64| format!("{snapshot_id}-{}", self.sequence_number);
        let mut oldest = None;
        for snapshot in table.ancestors(table.current_snapshot_id) {
            if let Some(text) = snapshot.summary.get(POSITION_KEY) {
                return parse(text, POSITION_KEY, table).map(Some);
            }
            if self.first_sequence_number.is_none_or(|first| snapshot.sequence_number < first) {
                return Ok(None);
            }
            oldest = Some(snapshot);
            if snapshot.snapshot_id == self.snapshot_id || accepted == Some(&acceptance_of(snapshot.snapshot_id)) {
                return Ok(self.position.clone());
            }
        }
        let Some(oldest) = oldest.filter(|_| !planted.has(PlantedBug::OnlySummary)) else { return Ok(None) };
        // A missing parent proves nothing, because pyiceberg removes the ids of expired parents.
        let may_descend = self.sequence_number < oldest.sequence_number;
        if oldest.parent_snapshot_id == Some(self.snapshot_id)
            || (may_descend && rows == self.rows && self.are_rows_evidence(table))
        {
            return Ok(self.position.clone());
        }
        if !table.properties.contains_key(CHECKPOINT_PROPERTY) {
            return Err(Stopped.because(format!(
                "the table at {} has lost its property {CHECKPOINT_PROPERTY} and the capture's snapshots; restore that \
                 property from an older metadata file, or drop the table to read the topic again",
                table.location
            )));
        }
        let event = if may_descend { "has been rolled back or rewritten" } else { "has been rolled back" };
        Err(Stopped.because(format!(
            "the table at {} {event}, and the snapshots that show which records it contains have expired; it stores {rows} \
             rows, and stored {} after the capture's last commit; to continue after that commit without restoring any rows, \
             set the table property {ACCEPTED_PROPERTY} to {}; to read the topic again, drop the table",
            table.location,
            self.rows,
            acceptance_of(table.current_snapshot_id.unwrap_or_default()),
        )))
    }
}
