// SPDX-License-Identifier: Apache-2.0
//! The changes of a table, in the JSON form of the REST catalog's specification, and their effect on its metadata.
use std::collections::{BTreeMap, BTreeSet};

use odradek_capture_columns::TableSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::error::Error;
use crate::error::ErrorKind::{Conflict, Stopped};
use crate::metadata::{FORMAT_VERSION, MAIN_BRANCH, PartitionSpec, Reference, Snapshot, TableMetadata};

/// In [`Update::SetCurrentSchema`], stands for the schema that the same commit has added.
pub(crate) const LAST_ADDED_SCHEMA: i32 = -1;

/// A request to create a table. A catalog may assign other ids to its fields.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct NewTable {
    /// The name within the catalog's namespace.
    pub name: String,
    /// The URL below which its files should be.
    pub location: String,
    /// Its first schema.
    pub schema: TableSchema,
    /// Its partitioning.
    pub partition_spec: PartitionSpec,
    /// Its settings. A catalog takes the format version from the key `format-version`, which it does not store.
    pub properties: BTreeMap<String, String>,
}

/// A condition of a commit.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub enum Requirement {
    /// The table has not been replaced by another one with its name.
    AssertTableUuid {
        /// The expected UUID.
        uuid: String,
    },
    /// A branch or tag has not moved.
    AssertRefSnapshotId {
        /// Its name.
        #[serde(rename = "ref")]
        name: String,
        /// Its expected snapshot, or `None` if it must not exist.
        snapshot_id: Option<i64>,
    },
    /// The current schema has not changed.
    AssertCurrentSchemaId {
        /// Its expected id.
        current_schema_id: i32,
    },
    /// No column has been added.
    AssertLastAssignedFieldId {
        /// The expected highest field id.
        last_assigned_field_id: i32,
    },
}

/// A part of a commit.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub enum Update {
    /// Adds a schema, whose id the catalog chooses.
    AddSchema {
        /// The schema.
        schema: TableSchema,
        /// The table's highest field id afterwards. Older catalogs do not compute it.
        last_column_id: i32,
    },
    /// Makes a schema the current one.
    SetCurrentSchema {
        /// Its id, or -1 for the one that this commit has added.
        schema_id: i32,
    },
    /// Adds a snapshot, whose sequence number must be higher than the table's last one.
    AddSnapshot {
        /// The snapshot.
        snapshot: Snapshot,
    },
    /// Creates or moves a branch or tag.
    SetSnapshotRef {
        /// Its name.
        ref_name: String,
        /// Its snapshot and settings.
        #[serde(flatten)]
        reference: Reference,
    },
    /// Removes snapshots, together with the branches and tags that name them.
    RemoveSnapshots {
        /// Their ids.
        snapshot_ids: BTreeSet<i64>,
    },
    /// Adds or replaces properties.
    SetProperties {
        /// The new values.
        updates: BTreeMap<String, String>,
    },
}

impl Requirement {
    fn is_met(&self, table: &TableMetadata) -> bool {
        match self {
            Self::AssertTableUuid { uuid } => *uuid == table.table_uuid,
            Self::AssertRefSnapshotId { name, snapshot_id } => {
                *snapshot_id == table.refs.get(name).map(|reference| reference.snapshot_id)
            }
            Self::AssertCurrentSchemaId { current_schema_id } => *current_schema_id == table.current_schema_id,
            Self::AssertLastAssignedFieldId { last_assigned_field_id } => {
                *last_assigned_field_id == table.last_column_id
            }
        }
    }
}

impl TableMetadata {
    /// The first version of a table.
    pub fn new(table: &NewTable, table_uuid: String, now_ms: i64) -> Self {
        let mut properties = table.properties.clone();
        properties.remove("format-version");
        let last_partition_id = table.partition_spec.fields.iter().map(|field| field.field_id).max().unwrap_or(999);
        let other = [
            ("format-version", json!(FORMAT_VERSION)),
            ("last-partition-id", json!(last_partition_id)),
            ("sort-orders", json!([{"order-id": 0, "fields": []}])),
            ("default-sort-order-id", json!(0)),
        ];
        Self {
            table_uuid,
            location: table.location.clone(),
            last_sequence_number: 0,
            last_updated_ms: now_ms,
            last_column_id: table.schema.highest_id(),
            schemas: vec![table.schema.clone()],
            current_schema_id: table.schema.schema_id,
            partition_specs: vec![table.partition_spec.clone()],
            default_spec_id: table.partition_spec.spec_id,
            properties,
            current_snapshot_id: None,
            snapshots: Vec::new(),
            refs: BTreeMap::new(),
            snapshot_log: Vec::new(),
            metadata_log: Vec::new(),
            other: other.into_iter().map(|(key, value)| (key.to_owned(), value)).collect::<Map<_, _>>(),
        }
    }

    /// Computes the next version, as a catalog does.
    ///
    /// # Errors
    /// Fails with a conflict if a requirement is not met or a sequence number is taken. Also fails if the result is invalid.
    pub fn apply(&self, requirements: &[Requirement], updates: &[Update], now_ms: i64) -> Result<Self, Error> {
        if let Some(unmet) = requirements.iter().find(|requirement| !requirement.is_met(self)) {
            return Err(Conflict.because(format!("the table at {} has changed: {unmet:?} has failed", self.location)));
        }
        let mut next = self.clone();
        // Iceberg's Java library rejects a table whose times go backwards.
        next.last_updated_ms = now_ms.max(self.last_updated_ms);
        for update in updates {
            next.update(update.clone())?;
        }
        next.current_snapshot_id = next.refs.get(MAIN_BRANCH).map(|main| main.snapshot_id);
        if let Some(id) = next.current_snapshot_id.filter(|id| Some(*id) != self.current_snapshot_id) {
            let added = next.snapshot(id).filter(|_| self.snapshot(id).is_none());
            let time = added.map_or(next.last_updated_ms, |added| added.timestamp_ms.max(self.last_updated_ms));
            next.snapshot_log.push(json!({"snapshot-id": id, "timestamp-ms": time}));
        }
        next.check()
            .map_err(|reason| Stopped.because(format!("a change of {} is invalid: {reason}", self.location)))?;
        Ok(next)
    }

    fn update(&mut self, update: Update) -> Result<(), Error> {
        let highest_schema_id = self.schemas.iter().map(|schema| schema.schema_id).max().unwrap_or_default();
        match update {
            Update::AddSchema { mut schema, last_column_id } => {
                schema.schema_id = highest_schema_id.saturating_add(1);
                self.last_column_id = self.last_column_id.max(last_column_id);
                self.schemas.push(schema);
            }
            Update::SetCurrentSchema { schema_id: LAST_ADDED_SCHEMA } => self.current_schema_id = highest_schema_id,
            Update::SetCurrentSchema { schema_id } => self.current_schema_id = schema_id,
            Update::AddSnapshot { snapshot } => {
                if snapshot.sequence_number <= self.last_sequence_number {
                    return Err(Conflict.because(format!("the table at {} has a newer snapshot", self.location)));
                }
                self.last_sequence_number = snapshot.sequence_number;
                self.last_updated_ms = self.last_updated_ms.max(snapshot.timestamp_ms);
                self.snapshots.push(snapshot);
            }
            Update::SetSnapshotRef { ref_name, reference } => {
                self.refs.insert(ref_name, reference);
            }
            Update::RemoveSnapshots { snapshot_ids } => self.remove_snapshots(&snapshot_ids),
            Update::SetProperties { updates } => self.properties.extend(updates),
        }
        Ok(())
    }

    fn remove_snapshots(&mut self, ids: &BTreeSet<i64>) {
        let is_removed = |entry: &Value| entry["snapshot-id"].as_i64().is_some_and(|id| ids.contains(&id));
        self.snapshots.retain(|snapshot| !ids.contains(&snapshot.snapshot_id));
        self.refs.retain(|_, reference| !ids.contains(&reference.snapshot_id));
        // With a hole in the log, a query for that time would get an older snapshot.
        if let Some(last) = self.snapshot_log.iter().rposition(is_removed) {
            self.snapshot_log.drain(..=last);
        }
        for key in ["statistics", "partition-statistics"] {
            if let Some(Value::Array(files)) = self.other.get_mut(key) {
                files.retain(|file| !is_removed(file));
            }
        }
    }
}
