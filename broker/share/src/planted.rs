// SPDX-License-Identifier: Apache-2.0
//! Bugs that tests switch on to show that their checks find them. Product builds contain none.

/// A bug in the leader of a share partition.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(not(any(test, feature = "planted-bugs")), expect(unreachable_pub, reason = "exported for tests only"))]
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
}

/// The planted bug, if any.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Planted {
    #[cfg(any(test, feature = "planted-bugs"))]
    pub(crate) bug: Option<PlantedBug>,
}

impl Planted {
    #[cfg(any(test, feature = "planted-bugs"))]
    pub(crate) fn has(self, bug: PlantedBug) -> bool {
        self.bug == Some(bug)
    }

    #[cfg(not(any(test, feature = "planted-bugs")))]
    #[allow(clippy::unused_self, reason = "the same call as with bugs")]
    pub(crate) const fn has(self, _bug: PlantedBug) -> bool {
        false
    }
}
