// SPDX-License-Identifier: Apache-2.0
//! Bugs that tests switch on to show that their checks find them.
//!
//! Product builds contain none of these bugs: every check for one is `false` at compile time. This module must not
//! contain any behaviour of its own.

/// A mistake that loses records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PlantedBug {
    /// After a takeover, an instance without a commit starts at the new end of the partition.
    LatestResolvedAgain,
    /// An automatic commit covers records before the caller has them.
    CommitBeforeDelivery,
    /// The producer keeps its id and sequence after a batch with an unknown outcome.
    #[cfg(feature = "planted-bugs")]
    ProducerIdKept,
}

/// The planted bug, if any.
#[derive(Clone, Copy, Default, Debug)]
pub struct Planted {
    #[cfg(feature = "planted-bugs")]
    pub(crate) bug: Option<PlantedBug>,
}

#[cfg(feature = "planted-bugs")]
impl Planted {
    /// The bug that `ODRADEK_PLANTED_BUG` names. Panics for an unknown name, since the test would prove nothing.
    pub fn of_environment() -> Self {
        let all = [PlantedBug::LatestResolvedAgain, PlantedBug::CommitBeforeDelivery, PlantedBug::ProducerIdKept];
        let find =
            |name: String| all.into_iter().find(|bug| format!("{bug:?}") == name).expect("the name of a planted bug");
        Self { bug: std::env::var("ODRADEK_PLANTED_BUG").ok().filter(|name| !name.is_empty()).map(find) }
    }

    pub(crate) fn has(self, bug: PlantedBug) -> bool {
        self.bug == Some(bug)
    }
}

#[cfg(not(feature = "planted-bugs"))]
impl Planted {
    /// A product build has no bug to switch on.
    pub fn of_environment() -> Self {
        Self {}
    }

    #[allow(clippy::unused_self, reason = "the same call as with bugs")]
    pub(crate) const fn has(self, _bug: PlantedBug) -> bool {
        false
    }
}
