// SPDX-License-Identifier: Apache-2.0
//! The metadata of a table in format version 2, in the JSON form of Iceberg's specification.
//!
//! Other programs may add keys, so each type keeps the ones that it does not know.
use std::collections::BTreeMap;

use odradek_capture_columns::TableSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use crate::error::Error;
use crate::error::ErrorKind::Stopped;

/// The branch that readers see by default.
pub const MAIN_BRANCH: &str = "main";
/// The largest metadata that is loaded. Our own expiry keeps it below a quarter of this.
pub(crate) const MAX_METADATA_BYTES: usize = 64 << 20;
pub(crate) const FORMAT_VERSION: i64 = 2;

/// One version of a table.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TableMetadata {
    /// Distinguishes the table from earlier ones with its name.
    pub table_uuid: String,
    /// The URL below which writers put the table's files.
    pub location: String,
    /// The highest sequence number of any snapshot so far. It does not decrease with a rollback or an expiry.
    pub last_sequence_number: i64,
    /// The time of the last change.
    pub last_updated_ms: i64,
    /// The highest field id of any schema so far.
    pub last_column_id: i32,
    /// The current schema and earlier ones.
    pub schemas: Vec<TableSchema>,
    /// The id of the current schema.
    pub current_schema_id: i32,
    /// The current partitioning and earlier ones.
    pub partition_specs: Vec<PartitionSpec>,
    /// The id of the partitioning for new files.
    pub default_spec_id: i32,
    /// The table's settings.
    #[serde(default, deserialize_with = "null_as_default")]
    pub properties: BTreeMap<String, String>,
    /// The snapshot of the main branch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_snapshot_id: Option<i64>,
    /// The snapshots that have not expired.
    #[serde(default, deserialize_with = "null_as_default")]
    pub snapshots: Vec<Snapshot>,
    /// The branches and tags by their names.
    #[serde(default, deserialize_with = "null_as_default")]
    pub refs: BTreeMap<String, Reference>,
    /// When each snapshot became current, for queries of the past.
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) snapshot_log: Vec<Value>,
    /// The previous metadata files.
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) metadata_log: Vec<Value>,
    #[serde(flatten)]
    pub(crate) other: Map<String, Value>,
}

/// The content of a table at one time.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Snapshot {
    /// A random number.
    pub snapshot_id: i64,
    /// The snapshot from which this one was derived. Some programs remove the id when that snapshot expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent_snapshot_id: Option<i64>,
    /// Higher than the sequence numbers of all earlier snapshots.
    #[serde(default)]
    pub sequence_number: i64,
    /// The time of its creation, by the clock of its writer.
    pub timestamp_ms: i64,
    /// The URL of the file that lists its manifests.
    pub manifest_list: String,
    /// The kind of change under the key `operation`, and whatever else its writer has noted.
    #[serde(default, deserialize_with = "null_as_default")]
    pub summary: BTreeMap<String, String>,
    /// Keys such as `schema-id`.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// A branch or a tag.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Reference {
    /// The snapshot that it names.
    pub snapshot_id: i64,
    /// `branch` or `tag`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Keys such as `min-snapshots-to-keep`.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// How the rows of a table are divided among files.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionSpec {
    /// Identifies it within its table.
    pub spec_id: i32,
    /// All rows of a file have the same value in each of these.
    pub fields: Vec<PartitionField>,
}

/// A value that is computed from a column.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionField {
    /// The field id of the column.
    pub source_id: i32,
    /// Identifies the value in manifests.
    pub field_id: i32,
    /// The name for people.
    pub name: String,
    /// The function, such as `day`.
    pub transform: String,
    /// Unknown keys.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(input: D) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

impl Reference {
    /// A branch without settings of its own.
    pub fn branch(snapshot_id: i64) -> Self {
        Self { snapshot_id, kind: "branch".to_owned(), other: Map::new() }
    }
}

impl TableMetadata {
    /// Reads and checks the metadata of the table `name`.
    ///
    /// # Errors
    /// Fails if it has another format version, or is invalid.
    pub fn from_json(name: &str, json: Value) -> Result<Self, Error> {
        if let Some(version) = json["format-version"].as_i64().filter(|version| *version != FORMAT_VERSION) {
            return Err(Stopped.because(format!(
                "the table {name} has format version {version}, but the capture writes only version {FORMAT_VERSION}; \
                 rename or drop the table, so that the capture creates a new one"
            )));
        }
        let invalid = |reason: &str| Stopped.because(format!("the metadata of the table {name} is invalid: {reason}"));
        let mut metadata: Self = serde_json::from_value(json).map_err(|error| invalid(&error.to_string()))?;
        metadata.current_snapshot_id = metadata.current_snapshot_id.filter(|id| *id != -1);
        if let Some(id) = metadata.current_snapshot_id {
            metadata.refs.entry(MAIN_BRANCH.to_owned()).or_insert_with(|| Reference::branch(id));
        }
        metadata.check().map_err(invalid)?;
        Ok(metadata)
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        if !self.other.get("format-version").is_some_and(Value::is_i64) {
            Err("it has no format version")
        } else if !self.schemas.iter().any(|schema| schema.schema_id == self.current_schema_id) {
            Err("its current schema is missing")
        } else if !self.partition_specs.iter().any(|spec| spec.spec_id == self.default_spec_id) {
            Err("its default partition spec is missing")
        } else if self.refs.get(MAIN_BRANCH).map(|main| main.snapshot_id) != self.current_snapshot_id {
            Err("its main branch is not at its current snapshot")
        } else if self.refs.values().any(|reference| self.snapshot(reference.snapshot_id).is_none()) {
            Err("the snapshot of a branch or tag is missing")
        } else if !(0..1 << 62).contains(&self.last_sequence_number) {
            Err("its last sequence number is out of range")
        } else {
            Ok(())
        }
    }

    /// The current schema.
    pub fn schema(&self) -> &TableSchema {
        self.schemas.iter().find(|schema| schema.schema_id == self.current_schema_id).expect("the metadata was checked")
    }

    /// The partitioning for new files.
    pub fn spec(&self) -> &PartitionSpec {
        self.partition_specs.iter().find(|spec| spec.spec_id == self.default_spec_id).expect("the metadata was checked")
    }

    /// The snapshot with this id, unless it has expired.
    pub fn snapshot(&self, id: i64) -> Option<&Snapshot> {
        self.snapshots.iter().rev().find(|snapshot| snapshot.snapshot_id == id)
    }

    /// The snapshot of the main branch.
    pub fn current_snapshot(&self) -> Option<&Snapshot> {
        self.snapshot(self.current_snapshot_id?)
    }

    /// A snapshot and its ancestors, newest first, up to the first one that has expired.
    pub fn ancestors(&self, id: Option<i64>) -> impl Iterator<Item = &Snapshot> {
        let by_id: BTreeMap<i64, &Snapshot> = self.snapshots.iter().map(|one| (one.snapshot_id, one)).collect();
        let first = id.and_then(|id| by_id.get(&id).copied());
        // Damaged metadata may have a cycle.
        std::iter::successors(first, move |child| by_id.get(&child.parent_snapshot_id?).copied())
            .take(self.snapshots.len())
    }
}
