// SPDX-License-Identifier: Apache-2.0
//! Deliberate bugs that the tests of this crate switch on, to prove that they would be detected.

/// A deliberate bug. Product builds cannot switch any on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PlantedBug {
    /// Each partition gets a copy of its topic's lists of throttled replicas.
    ListsCopiedForEachPartition,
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
