// SPDX-License-Identifier: Apache-2.0
//! Writes rows to an Iceberg table, which has one partition for each day, or one row for each key.

use std::sync::Arc;

use odradek_capture_columns::{Columns, Rows};
use odradek_capture_iceberg::{
    Append, BoxFuture, Catalog, Environment, Error, KeyChanges, KeyHash, Maintenance, Mode, Outcome, Position, Storage,
    Table, TableConfig, Version,
};

use super::port::{Sink, Summary};
use crate::buffers::Period;
use crate::errors::unavailable;
use crate::options::TableOptions;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

pub(super) struct IcebergSink {
    table: Table,
    append: Append,
    mode: Mode,
    maintenance: Maintenance,
}

impl IcebergSink {
    pub(super) async fn open(
        storage: Storage,
        catalog: Arc<dyn Catalog>,
        maintenance: Maintenance,
        options: &TableOptions,
        environment: Arc<dyn Environment>,
    ) -> Result<Self, Error> {
        let (topic, mode, limits) = (options.topic.to_string(), options.mode, options.limits.table);
        let table =
            Table::open(TableConfig { catalog, storage, environment, name: topic.clone(), topic, mode, limits })
                .await?;
        Ok(Self { append: table.begin(), table, mode, maintenance })
    }
}

impl Sink for IcebergSink {
    fn location(&self) -> String {
        self.table.location().to_owned()
    }

    fn period_ms(&self) -> Option<i64> {
        (!self.mode.is_latest()).then_some(DAY_MS)
    }

    fn position(&self) -> Option<&Position> {
        self.append.start()
    }

    fn last_restart(&self) -> Result<Option<Position>, Error> {
        self.table.last_restart()
    }

    fn columns(&self) -> &Columns {
        self.table.columns()
    }

    fn columns_and_keys(&mut self) -> (&Columns, Option<&mut KeyChanges>) {
        (self.table.columns(), self.append.key_changes())
    }

    fn keys(&self) -> Option<usize> {
        self.table.keys()
    }

    fn keyed_rows(&mut self) -> BoxFuture<'_, Result<Vec<(KeyHash, Version)>, Error>> {
        Box::pin(self.table.keyed_rows())
    }

    fn widen(&mut self, wider: Columns) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let outcome = self.table.commit_columns(&wider).await;
            if self.table.has_columns_of(&self.append) {
                outcome
            } else {
                Err(unavailable(
                    "the table no longer has the columns of the buffered rows; reading their records again",
                ))
            }
        })
    }

    fn write(&mut self, day: Period, rows: Rows) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            // Another program may have changed a column since the rows were decoded. They are then decoded again.
            let file = rows.to_parquet(self.table.columns()).map_err(|error| unavailable(error.to_string()))?;
            drop(rows);
            let day = i32::try_from(day).expect("stored timestamps end in the year 9999");
            self.table.write_file(&mut self.append, day, &file).await
        })
    }

    fn commit<'a>(&'a mut self, to: &'a Position, summary: &'a Summary) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            let outcome = self.table.commit(&mut self.append, to, summary).await?;
            if matches!(outcome, Outcome::Committed) {
                // The catalog may have responded with a newer version, in which another writer has moved on.
                if self.table.position() != Some(to) {
                    return Ok(Outcome::Outdated);
                }
                self.append = self.table.begin();
            }
            Ok(outcome)
        })
    }

    fn merges_files(&self) -> bool {
        matches!(self.maintenance, Maintenance::Own { .. })
    }

    fn maintain(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.table.maintain(self.maintenance).await.map(drop) })
    }

    fn is_outdated(&self) -> bool {
        self.table.position() != self.append.start() || !self.table.has_columns_of(&self.append)
    }
}
