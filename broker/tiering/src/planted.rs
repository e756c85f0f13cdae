// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in tiered storage, to prove that their checks find them. A release contains none of them.

/// A bug in uploads or in the collector.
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
    /// The leader continues a chain although compaction has removed tombstones above the chain's end.
    ChainContinuedBelowRemovalOffset,
    /// The collector judges by the current metadata, instead of a snapshot that is old enough.
    CollectsByLiveMetadata,
    /// The collector takes a list that it could not read for an empty one.
    CollectsByUnreadableList,
    /// The collector deletes an object outside the chain without comparing its batches with the chain's.
    CollectsUnprovenOrphan,
    /// An approved adoption ends the stall without moving any partition to the newer objects.
    AdoptionOnlyEndsStall,
}
