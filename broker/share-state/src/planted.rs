// SPDX-License-Identifier: Apache-2.0
//! Bugs that tests switch on to show that their checks find them. Product builds contain none.

/// A bug in the share coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(not(any(test, feature = "planted-bugs")), expect(unreachable_pub, reason = "exported for tests only"))]
pub enum PlantedBug {
    /// A write is accepted after a newer leader has loaded the state.
    OldLeaderWriteAccepted,
    /// A response does not wait for its record.
    AnsweredBeforeStored,
    /// A new leader keeps the state of offsets that its log has lost.
    StateNotCut,
    /// A reset carries pending dead letters into a leader epoch whose log may have lost their offsets.
    ResetSkipsCut,
    /// A deletion leaves no marker.
    DeletionForgetsEpoch,
    /// Writes lose the times of their ranges.
    NotBeforeNotStored,
    /// Writes lose the largest timestamp.
    LargestTimestampNotStored,
    /// An update has only the last write, although compaction removes earlier updates.
    UpdatesNotCumulative,
    /// The state of a deleted topic stays.
    DeletedTopicKept,
}
