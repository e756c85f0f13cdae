// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in the writer of a table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// The writer reads with `read_uncommitted`, and so writes aborted records.
    AbortedRecordsRead,
    /// A lookup that has failed counts as proof that the schema does not exist.
    FailedLookupIsBadRecord,
    /// The files of a claim are published without the check that it is the newest claim.
    ClaimNotChecked,
    /// A writer continues behind the newest claim without publishing its files.
    ClaimNotCompleted,
    /// Nothing beside the visible files shows how many claims there have been.
    NoMarker,
    /// A hole in the offsets causes no scan for missed tombstones.
    HoleIgnored,
    /// A scan also removes the rows whose records were deleted by retention.
    ScanIgnoresLogStart,
    /// A scan also removes the rows of lost records from a topic that is not compacted.
    EachHoleIsCompaction,
    /// After a divergence, the writer continues where the leader's next epoch begins, even if it has read other epochs there.
    OnlyLastEpoch,
    /// The search for a divergence compares no records, so it takes an epoch with the same number for the same epoch.
    EpochsAlwaysTrusted,
    /// A position that the leader accepts is not checked, even on a new connection.
    NewConnectionNotChecked,
    /// A position that the leader accepts is not checked any further if its last record has been deleted.
    MissingLastRecordTrusted,
    /// The search for a divergence trusts the number of an epoch if all its records with a stored hash have been deleted.
    EpochWithoutHashTrusted,
    /// A lost record that has returned counts as a new one.
    ReturnedRecordIsNew,
    /// A record that may have returned counts as a new one.
    UncertainRecordIsNew,
    /// A record that may have returned counts as a returned one, and gets no row.
    UncertainRecordHasReturned,
    /// A log that contains the last record is trusted, even if the record before it differs.
    OnlyLastRecordCompared,
    /// An id that was unknown also makes the records bad that have got the same offsets after an unclean election.
    UnknownIdOutlastsElection,
    /// An id counts as unknown only in the partitions of the last response, so the partitions of two leaders undo each other's lookups.
    LookupForgetsOtherLeaders,
}

/// The planted bug that is switched on, if any.
pub(crate) type Planted = odradek_model::Planted<PlantedBug>;
