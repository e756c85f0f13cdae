// SPDX-License-Identifier: Apache-2.0
//! Deliberate bugs that tests switch on, to prove that they would be detected.

/// A deliberate bug. Product builds cannot switch any on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// Each partition gets a copy of its topic's lists of throttled replicas.
    ListsCopiedForEachPartition,
    /// The cleaner stores only the high watermarks before a pass, and not the recovery points.
    RecoveryPointNotStored,
    /// A broker finds damage, but never repairs it.
    DamageNotRepaired,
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
}

/// The planted bug, if any.
#[derive(Clone, Copy, Default, Debug)]
pub struct Planted {
    /// The bug that is switched on.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub bug: Option<PlantedBug>,
}

impl Planted {
    /// Whether the bug is switched on.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn has(self, bug: PlantedBug) -> bool {
        self.bug == Some(bug)
    }

    /// Always false in a product build.
    #[cfg(not(any(test, feature = "planted-bugs")))]
    #[allow(clippy::unused_self, reason = "the same call as with bugs")]
    pub const fn has(self, _bug: PlantedBug) -> bool {
        false
    }
}

#[cfg(test)]
thread_local! {
    /// The bug of the test that runs on this thread.
    pub(crate) static PLANTED: std::cell::Cell<Option<PlantedBug>> = const { std::cell::Cell::new(None) };
}

/// Whether the bug is switched on.
#[cfg(test)]
pub(crate) fn has(bug: PlantedBug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Always false in a product build.
#[cfg(not(test))]
pub(crate) const fn has(_bug: PlantedBug) -> bool {
    false
}
