// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in the leader of a share partition.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum PlantedBug {
    /// Locked records are stored as finished, so a new leader forgets them.
    AcquiredForgotten,
    /// The stored start offset passes unfinished records that are not locked.
    StartPastUnfinished,
    /// An acknowledgement is answered before it is stored.
    AnsweredBeforeStored,
    /// The lock of an accepted record can expire until the acknowledgement is stored.
    LockExpiresWhileStoring,
    /// A member can acknowledge the records of another.
    OwnerNotChecked,
    /// An acknowledgement after the expiry of its lock is rejected, although no other member has received the record.
    LateAcceptRefused,
    /// A new leader epoch ends all locks, although the same broker still leads the partition.
    LocksEndWithLeaderEpoch,
    /// A dead letter that could not be written counts as written.
    DeadLetterDropped,
    /// Delayed ranges are joined across a locked range.
    JoinAcrossAcquired,
    /// A joined range has the later of the two times.
    JoinTakesLaterTime,
    /// Delayed ranges are joined although a later timestamp was handed out.
    JoinIgnoresLargestTimestamp,
    /// The finished records of a joined range are delivered again.
    JoinedFinishedRedelivered,
    /// Every offset of a batch counts as a job, even if compaction has removed its record.
    CompactedOffsetsAreJobs,
}

/// The planted bug that is switched on, if any.
pub(crate) type Planted = odradek_model::Planted<PlantedBug>;
