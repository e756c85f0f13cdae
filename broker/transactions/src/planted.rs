// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in the coordinator, or in what connects it with partitions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum PlantedBug {
    /// EndTransaction is answered before `PREPARE_*` is committed.
    EndAnsweredBeforeCommit,
    /// `COMPLETE_*` is appended after the first marker.
    CompleteWithoutAllMarkers,
    /// After a load, no markers are sent for transactions in `PREPARE_*`.
    PreparedNotResumed,
    /// A transaction that exceeds its timeout is aborted with the epoch of its producer, which can write on.
    TimeoutKeepsEpoch,
    /// With the first protocol, a repeated EndTransaction is answered from memory, which may be that of a replaced
    /// coordinator.
    RepeatedEndNotWritten,
    /// AddPartitions for partitions of the open transaction is answered from memory, likewise.
    RepeatedAddNotWritten,
    /// A coordinator confirms a transaction to a partition without knowing whether it has a successor.
    VerifiedWithoutBarrier,
    /// A coordinator refuses a producer permanently without knowing whether it has a successor.
    RefusedWithoutBarrier,
    /// With the first protocol, an abort fails if AddPartitions was refused and the previous transaction is committed.
    AbortAfterRefusedAddFails,
    /// The response to a broker's markers or verifications waits for all partitions, however long one of them takes.
    ResponseAwaitsStuckPartition,
    /// The hold for a backup's cut does not wait until the earlier commits have all their markers.
    HoldIgnoresMissingMarkers,
}

/// The planted bug that is switched on, if any.
pub(crate) type Planted = odradek_model::Planted<PlantedBug>;
