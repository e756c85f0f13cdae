// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in the share coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum PlantedBug {
    /// A write is accepted after a newer leader has loaded the state.
    OldLeaderWriteAccepted,
    /// A response does not wait for its record.
    AnsweredBeforeStored,
    /// A new leader keeps the state of offsets that its log has lost.
    StateNotCut,
    /// A new leader cuts the state where the previous leader's epoch ends, although their logs diverge in an earlier epoch.
    StateCutAtOneEpoch,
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

/// The planted bug that is switched on, if any.
pub(crate) type Planted = odradek_model::Planted<PlantedBug>;
