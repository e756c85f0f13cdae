// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in the replication protocol.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum PlantedBug {
    /// The high watermark waits for the committed ISR only, not for a joining member.
    HighWatermarkFromCommittedIsr,
    /// A leaving member no longer holds back the high watermark.
    ShrinkBeforeCommit,
    /// A follower's fetch counts in any leader epoch.
    FetchEpochUnchecked,
    /// The response to an earlier fetch is taken for the response to the current one.
    LateResponsesAccepted,
    /// A new follower truncates its log to its high watermark, as Kafka did before KIP-101.
    TruncateToHighWatermark,
    /// A follower may join the ISR below the start of the leader epoch.
    JoinBelowEpochStart,
    /// A follower may join the ISR with any broker epoch (before KIP-903).
    BrokerEpochUnchecked,
    /// A leader's high watermark falls with the slowest replica.
    HighWatermarkFalls,
    /// The high watermark rises while the ISR is below `min.insync.replicas` (before KIP-966).
    HighWatermarkMovesUnderMinIsr,
    /// A leader that stays leader in a new epoch keeps its followers' progress.
    ProgressKeptOverEpochs,
    /// Repeated metadata clears a pending ISR change.
    RepeatedMetadataSettles,
    /// An ISR change with an unknown outcome is taken for refused.
    UnknownOutcomeReverted,
    /// A leader hands over without waiting for its successor.
    HandOverWithoutWaiting,
    /// A leader hands over while appended batches still wait for their commit.
    HandOverBeforeResponses,
    /// A leader appends again when the controller is slow to confirm its hand-over.
    AppendsResumedTooEarly,
    /// Records above the high watermark are compacted too.
    UncommittedRecordsCompacted,
    /// Records are compacted before the later ones with their keys are fsynced.
    UnflushedRecordsCompacted,
    /// A follower may continue its log also if its leader has removed a tombstone or a marker that it lacks.
    MissedRemovalsIgnored,
    /// The coordinator's answer counts also if the transaction was ended meanwhile (KAFKA-14884).
    LateTransactionChecksAccepted,
    /// Offsets are refused permanently if the previous marker or a new leader epoch has voided the coordinator's answer.
    VoidAnswerEndsTransaction,
    /// The last stable offset ignores transactions whose marker is not committed yet.
    UncommittedMarkersStable,
    /// One confirmation is a read quorum, whatever `min.insync.replicas` is.
    ReadQuorumOfOne,
    /// The aborted transactions of a read come from a later state of the log than its records.
    AbortedFromLaterState,
    /// A view reads with its old watermarks after the log was truncated.
    ViewOutlivesTruncation,
    /// A view reads after its replica was closed, also from the files of another topic.
    ViewOutlivesReplica,
    /// A follower reports a log start that it has not stored.
    LogStartNotStored,
    /// A follower may join the ISR with records that the leader has deleted.
    JoinBelowLogStart,
    /// A batch that the transaction coordinator has not confirmed may be overtaken by the next one (KAFKA-14920).
    RefusedVerificationForgotten,
    /// A batch that could not be written may be overtaken by the next one.
    FailedWriteForgotten,
    /// A batch that was refused before it reached the partition may be overtaken by the next one (KAFKA-15591).
    EarlyRefusalForgotten,
    /// A batch that was sent to the old leader may be overtaken by the next one at the new leader.
    OldLeadersRefusalsIgnored,
    /// The log start of a tiered partition follows the first local segment.
    LogStartFromLocalLog,
    /// An elected replica leads although its log lacks or contradicts records in the bucket.
    LeadsBelowTieredEnd,
    /// An elected replica leaves the transactions open that began below the tiered end.
    RestartWithoutMarkers,
    /// A log that restarts at the tiered end begins with an empty producer state.
    RestartWithoutProducers,
    /// Retention applies the local limits of a tiered topic, whatever has been uploaded.
    SegmentDeletedBeforeCommit,
    /// A download leaves the transactions open that have not ended within the backup.
    DownloadWithoutMarkers,
    /// A download commits all open transactions, even those that the source has aborted.
    DownloadCommitsAborted,
    /// A download counts as complete without an fsync.
    DownloadNotFlushed,
    /// The leader of a mirror appends local batches too.
    MirrorAcceptsProducers,
    /// A leader appends what it has fetched from the source in an earlier leader epoch.
    LateSourceResponsesAccepted,
    /// A follower of a mirror raises its removal offset for gaps that are not committed.
    UncommittedGapsCounted,
    /// A mirror leads with a high watermark below its removal offset.
    MirrorLeadsBelowRemovals,
    /// The first leader after the end of a mirror keeps the source's producers.
    MirrorEndWithoutClearing,
    /// That leader does not abort the source's open transactions, so their records look committed.
    MirrorEndWithoutAborts,
    /// Only that leader appends the ending, although a later one may lack it.
    MirrorEndNotRepeated,
    /// The download of a mirrored partition ends the source's open transactions, at offsets that the source uses.
    MirrorDownloadWritesMarkers,
}

/// The planted bug that is switched on, if any.
pub(crate) type Planted = odradek_model::Planted<PlantedBug>;
