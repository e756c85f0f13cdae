// SPDX-License-Identifier: Apache-2.0
//! The port to a catalog, which knows the current metadata of each table.
use crate::change::{NewTable, Requirement, Update};
use crate::environment::BoxFuture;
use crate::error::Error;
use crate::metadata::TableMetadata;

/// The tables of one namespace. Each call ends within a deadline.
///
/// **A change may still take effect at any later time** if it has failed or its future was dropped, provided that its
/// requirements are met at that time.
pub trait Catalog: Send + Sync {
    /// Returns the current metadata with all snapshots, or `None` if the catalog reports that the table does not exist.
    fn load<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TableMetadata>, Error>>;

    /// Creates a table. Fails with a conflict if the name is taken.
    fn create<'a>(&'a self, table: &'a NewTable) -> BoxFuture<'a, Result<TableMetadata, Error>>;

    /// Applies all updates at once, and returns the resulting metadata or a newer version. Fails with a conflict if a
    /// requirement is not met, or if the table is missing.
    fn commit<'a>(
        &'a self,
        name: &'a str,
        requirements: &'a [Requirement],
        updates: &'a [Update],
    ) -> BoxFuture<'a, Result<TableMetadata, Error>>;
}
