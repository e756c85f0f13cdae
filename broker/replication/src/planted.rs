// SPDX-License-Identifier: Apache-2.0
//! Deliberate bugs that the tests of this crate switch on, to prove that they would be detected.

/// A deliberate bug. Product builds cannot switch any on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(any(test, feature = "planted-bugs")), expect(unreachable_pub, reason = "exported for tests only"))]
pub enum PlantedBug {
    /// Each partition gets a copy of its topic's lists of throttled replicas.
    ListsCopiedForEachPartition,
    /// A follower asks for as many bytes after a timeout as before.
    SlowFetchesRepeated,
    /// A fetch session accepts a request with any epoch, so a repeated request takes it back to earlier offsets.
    SessionEpochUnchecked,
    /// A follower's session is not told about changes that end no wait, such as a new high watermark.
    OnlyUrgentChangesListed,
    /// The requests of a session do not count as fetches of its idle partitions.
    IdleFetchesNotCounted,
}

/// The planted bug of one state machine, if any.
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
