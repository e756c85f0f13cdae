// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in tiered storage, to prove that their checks find them. A release contains none of them.

/// A bug in uploads, in reads, in the bucket manager or in a restore.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum PlantedBug {
    /// The leader proposes an object before its upload has succeeded.
    CommitBeforePut,
    /// An object's base is the offset of its first batch, instead of the end that the object continues.
    BaseFromFirstBatch,
    /// The leader uploads records above the last stable offset.
    UploadAboveStableOffset,
    /// A footer lacks an aborted transaction that overlaps its object.
    AbortedMissingFromFooter,
    /// The leader sends a proposal only once, even if the metadata never shows it.
    ProposalNotRepeated,
    /// A request to the store has a fixed deadline, however well its transfer proceeds.
    TimeoutIgnoresProgress,
    /// A failing upload is repeated in its place until it succeeds.
    FailingUploadKeepsPlace,
    /// Only the probe reports the errors of reads.
    FailingReadUnreported,
    /// The leader continues a chain although compaction has removed tombstones above the chain's end.
    ChainContinuedBelowRemovalOffset,
    /// Switching off raises the log start to the leader's local start, even if a follower has earlier records.
    SwitchIgnoresFollowers,
    /// A partition becomes an ordinary one while some of its replicas still begin above the log start.
    DisabledBeforeBackfill,
    /// A response never waits for a load, even if its client has already come too late for the same blocks.
    RepeatedLoadNotAwaited,
    /// A moved replica, and a log that restarts after the tiered end, are discarded without a look at their records' objects.
    LastCopyDiscarded,
    /// Retention waits for the entries of objects that no readable list names.
    RetentionAwaitsLostList,
    /// The bucket manager judges by the current metadata, instead of a snapshot that is old enough.
    DeletesByLiveMetadata,
    /// The bucket manager takes a list that it could not read for an empty one.
    DeletesByUnreadableList,
    /// The bucket manager deletes an object outside the chain without comparing its batches with the chain's.
    DeletesUnprovenOrphan,
    /// The bucket manager deletes the inputs of a merge as soon as it is committed, although readers and snapshots need them.
    DeletesMergedInputsEarly,
    /// An approved adoption ends the bucket conflict without moving any partition to the newer objects.
    AdoptionOnlyEndsConflict,
    /// The leader continues a backup although compaction has removed tombstones above its end.
    BackupContinuedBelowRemovalOffset,
    /// The leader commits a backup that ends within the compacted range, and so may lack keys.
    BackupCommittedBelowCompactedEnd,
    /// The leader continues a backup that contains other records than its log.
    DivergedBackupContinued,
    /// A cut notes the ends of the logs while transactions commit.
    CutWithoutHold,
    /// A cut notes the positions of consumers after the records.
    CutNotesPositionsLast,
    /// A cut ends at the last stable offsets, which can lie below the markers of committed transactions.
    CutAtStableOffset,
    /// A cut counts although the hold of the commits has broken, or a coordinator has changed.
    CutIgnoresBrokenHold,
    /// A cut counts as complete although the chains do not reach its ends.
    RecoveryPointUncovered,
    /// Compaction goes on above a cut whose records are not uploaded yet.
    CutIgnoresCompaction,
    /// A cut gets the log starts of a later time.
    CutFollowsLogStart,
    /// A restore keeps the records above the cut.
    CutNotApplied,
    /// A restore commits the transactions that are open at the cut.
    CutCommitsOpenTransactions,
    /// The bucket manager keeps snapshots only for the delay of deletions, whatever the length of the history.
    HistoryIgnored,
    /// The bucket manager deletes objects that only the sparse snapshots need.
    SparseCutsIgnored,
    /// The bucket manager deletes the objects of a deleted topic that is still kept.
    DeletesKeptTopic,
    /// A restore leaves the offsets of groups above the restored ends.
    RestoreSkipsLowering,
    /// A restored cluster hands out the producer ids that its source may have used after the snapshot.
    RestoreKeepsProducerIds,
    /// A new cluster starts empty if the search for the backup of its name fails.
    FailedSearchFindsNoBackup,
}
