// SPDX-License-Identifier: Apache-2.0
//! Commits new columns, before any file uses them. See "Commits" in `docs/protocol/tables.md`.
use std::collections::BTreeMap;

use odradek_capture_columns::{Columns, MAPPING_PROPERTY};

use crate::change::{LAST_ADDED_SCHEMA, Update};
use crate::draft::{Draft, new_snapshot_id};
use crate::error::Error;
use crate::planted::PlantedBug;
use crate::table::{Table, set_property};

impl Table {
    /// Stores columns that were derived from [`Self::columns`]. Afterwards, and after a conflict, the caller has to check
    /// [`Self::columns`] again, since another writer may have been faster.
    ///
    /// # Errors
    /// Fails with a conflict if the table has changed. The commit may still take effect after other errors.
    pub async fn commit_columns(&mut self, wider: &Columns) -> Result<(), Error> {
        let metadata = self.metadata();
        let mut updates = vec![set_property(MAPPING_PROPERTY, wider.mapping())];
        if wider.schema().fields != metadata.schema().fields {
            let mut schema = wider.schema().clone();
            // Some catalogs take the id from the request.
            schema.schema_id =
                metadata.schemas.iter().map(|old| old.schema_id.saturating_add(1)).max().unwrap_or_default();
            updates.push(Update::AddSchema { schema, last_column_id: wider.last_column_id() });
            updates.push(Update::SetCurrentSchema { schema_id: LAST_ADDED_SCHEMA });
        }
        if self.planted.has(PlantedBug::SchemaWithoutSnapshot) {
            return self.send(self.schema_is_unchanged(), &updates).await;
        }
        // A catalog that is not atomic may replace this schema with another one that has the same ids. Only the random id of
        // a snapshot lets the next commit require this very schema.
        let (mut draft, position) = (Draft::new(self, new_snapshot_id(self)), self.position().cloned());
        draft.updates = updates;
        draft.commit(self, "append", position.as_ref(), BTreeMap::new()).await
    }
}
