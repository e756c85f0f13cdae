// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug of a log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum PlantedBug {
    /// The last batch of each segment loses its records.
    SegmentEndsDropped,
    /// Tombstones are removed by the first pass, whatever `delete.retention.ms` is.
    TombstonesRemovedAtOnce,
    /// Tombstones are removed after `delete.retention.ms`, whatever other replicas have.
    TombstonesRemovedByTimeAlone,
    /// Transaction markers are removed after `delete.retention.ms`, whatever other replicas have.
    MarkersRemovedByTimeAlone,
    /// An idle log keeps the expired tombstones and markers that a pass had to keep for another replica.
    NoPassAfterHold,
    /// The marker of an earlier transaction coordinator is accepted.
    OldCoordinatorsAccepted,
    /// A marker of [`TransactionVersion::V2`](odradek_model::TransactionVersion) is refused if the partition has it
    /// (KAFKA-19999).
    RepeatedMarkersRefused,
    /// A batch is acknowledged as the duplicate of a batch whose transaction has ended, as in Kafka.
    EndedTransactionsHaveDuplicates,
    /// A new batch in a restored topic is acknowledged as the duplicate of a batch of the original topic.
    InheritedBatchesHaveDuplicates,
    /// A truncation drops the index of aborted transactions of its segment.
    AbortedIndexTruncated,
    /// A start does not complete the replacement of segments by a compacted one, which a crash has interrupted.
    ReplacementForgotten,
    /// A truncation shortens and fills a file that responses still read.
    TruncatedFileReused,
    /// A roll creates the new segment first, and keeps the file after an error. Recovery takes it for a segment.
    FailedRollLeavesSegment,
    /// Without a snapshot, recovery replays only the batches that begin at the log start or later.
    BatchAtLogStartSkipped,
    /// A segment without index files counts as one without aborted transactions.
    MissingAbortedIndexIsEmpty,
    /// A transaction that is open in a snapshot stays open if compaction has removed its marker.
    OldSnapshotTrusted,
    /// A batch in the value of a torn batch counts as a later batch of the log.
    InnerBatchTakenForLater,
    /// If a restart lowers the log start, the oldest stored epoch gets the batches of earlier ones.
    OldestEpochMovedBack,
    /// Producers expire by the timestamps of their records, not by the time of the append (KAFKA-9144).
    ProducersExpireByTimestamp,
    /// A roll never waits for a flush, so the files of all unflushed segments stay open.
    UnflushedFilesUnbounded,
    /// A flush skips a file that the cache has closed.
    ClosedFileNotSynced,
    /// A flush trusts the fsync of a file that was closed with unsynced batches.
    ClosedFileNotReadBack,
    /// A closed file is opened by its name after a truncation or a replacement.
    RetiredFileReopened,
    /// A start takes a lost segment for a gap of compaction, or for one that retention has deleted.
    LostSegmentIsGap,
    /// A read trusts a header that says that its batch ends beyond the readable offsets, and returns no records.
    LastOffsetTrusted,
    /// A start trusts any index of aborted transactions that it can decode, and takes a missing one for empty.
    AbortedIndexTrusted,
    /// Segments are deleted without storing the log start offset first.
    LogStartNotStored,
    /// A clean shutdown writes its files into the reserve of the volume.
    ShutdownFillsReserve,
    /// The reserve of the volume has only bytes, so logs take the last inode.
    InodesNotReserved,
    /// A log whose directory was deleted writes its files again, except for the confirmation.
    ConfirmationNotRewritten,
}

/// The planted bug that is switched on, if any.
pub(crate) type Planted = odradek_model::Planted<PlantedBug>;
