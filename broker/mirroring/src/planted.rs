// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests can plant in mirrors (docs/design/testing.md, "Planted bugs").

/// A deliberate violation of one rule of docs/protocol/mirrors.md.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// A leader continues after a lost connection without comparing its last batch.
    NoComparison,
    /// A leader does not tell the source the epoch of its last batch.
    DivergingEpochIgnored,
    /// A leader fetches whichever topic has the name at the source.
    TopicIdIgnored,
    /// A leader that skips deleted offsets keeps its older records.
    GapWithoutDeletion,
    /// A leader skips deleted offsets without a clearing record, and so keeps the source's open transactions.
    GapWithoutClearing,
    /// A leader copies past a gap that may have contained the marker of an open transaction.
    MissingMarkerIgnored,
    /// A leader whose last batch the source has deleted appends before it has deleted its own records.
    UnprovenRecordsKept,
    /// A leader whose last batch the source has compacted away continues without any other proof.
    CompactedHistoryBelieved,
    /// A leader appends behind records that it could not compare before the metadata has its warning.
    WarningNotAwaited,
    /// A partition reaches the sync point with the first high watermark of a new leader of the source.
    LowHighWatermarkBelieved,
    /// A partition reaches the sync point with responses of a leader that no other broker of the source has confirmed since.
    CutOffLeaderBelieved,
    /// A new leader takes the confirmation from a lookup that is older than the records that its predecessor has copied.
    EarlierLookupBelieved,
    /// A leader follows the source's log start at once.
    DeletionNotDelayed,
    /// A partition reaches the sync point with its high watermark instead of its last stable offset.
    SyncPointIgnoresTransactions,
    /// The sync point may be later than the last listing of the source's partitions.
    SyncPointAheadOfListing,
    /// The offsets of groups are stored as soon as they are read.
    GroupsAheadOfSyncPoint,
    /// The offsets of groups are read without `require_stable`.
    UnstableOffsetsCopied,
    /// The start offsets of share groups are not copied.
    ShareGroupsNotCopied,
    /// The planner does not add the source's new partitions.
    NewPartitionsIgnored,
    /// The planner copies a topic's settings only when it creates the topic.
    NewSettingsIgnored,
    /// The planner copies the settings of whichever topic has the name at the source.
    SettingsOfNamesakeCopied,
    /// A promotion ends without waiting for the source's newest records.
    PromotionWithoutWaiting,
    /// A promotion ends without a last copy of the groups.
    PromotionWithoutGroups,
    /// Each existing topic passes its check.
    CheckAlwaysPasses,
}

/// The planted bug that is switched on, if any.
pub type Planted = odradek_model::Planted<PlantedBug>;
