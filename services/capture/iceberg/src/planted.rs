// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in the commit protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// Files are committed even if the table is not at the position at which they begin.
    PositionNotCompared,
    /// The position is taken only from the summaries of snapshots.
    OnlySummary,
    /// The position is taken only from the table's property.
    OnlyProperty,
    /// The files of a commit with an unknown outcome are deleted.
    DeletionAfterTimeout,
    /// A schema is committed without a snapshot, so no requirement tells it from another one with the same ids.
    SchemaWithoutSnapshot,
    /// The index of keys ignores the snapshots of other programs.
    StaleIndex,
    /// A merge of files copies their deleted rows too.
    MergeKeepsDeletedRows,
}

/// The planted bug that is switched on, if any.
pub(crate) type Planted = odradek_model::Planted<PlantedBug>;
