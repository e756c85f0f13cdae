// SPDX-License-Identifier: Apache-2.0
//! Bugs that tests switch on to show that their checks find them. Product builds contain none.

/// A bug in the runtime.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(not(any(test, feature = "planted-bugs")), expect(unreachable_pub, reason = "exported for tests only"))]
pub enum PlantedBug {
    /// A coordinator stays loaded while another broker leads its journal, and serves again in a later leader epoch.
    StaysAfterOtherLeader,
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
