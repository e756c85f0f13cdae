// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in the state machines of replication.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// Each partition gets a copy of its topic's lists of throttled replicas.
    ListsCopiedForEachPartition,
    /// The cleaner stores only the high watermarks before a pass, and not the recovery points.
    RecoveryPointNotStored,
    /// A broker finds damage, but never repairs it.
    DamageNotRepaired,
    /// Each retry of a task counts as progress, so no stall is ever reported.
    RetryCountsAsProgress,
    /// A starting broker does not report damaged logs to the controller.
    DamageNotReported,
    /// The next start takes a damaged log for intact, though the damage was not reported to the controller.
    DamageForgotten,
    /// A broker registers with the end of its metadata log, though an interrupted start has fetched a part of it.
    InterruptedStartForgotten,
    /// A follower asks for as many bytes after a timeout as before.
    SlowFetchesRepeated,
    /// A fetch session accepts a request with any epoch, so a repeated request takes it back to earlier offsets.
    SessionEpochUnchecked,
    /// A follower's session is not told about changes that end no wait, such as a new high watermark.
    OnlyUrgentChangesListed,
    /// The requests of a session do not count as fetches of its idle partitions.
    IdleFetchesNotCounted,
    /// A log that was restored from before a switch off takes its local start for the log start.
    SkippedRecordsTakenForDeleted,
    /// A start drops the high watermark of a log that has lost its topic id.
    HighWatermarkLostWithTopicId,
    /// A mirrored topic applies the source's retention by itself.
    MirrorAppliesRetention,
}

/// The planted bug that is switched on, if any.
pub type Planted = odradek_model::Planted<PlantedBug>;
