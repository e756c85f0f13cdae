// SPDX-License-Identifier: Apache-2.0
//! Deliberate bugs that the tests in `tests/operator/histories.rs` switch on, to show that the tests detect them.
//!
//! Product builds contain none of these bugs: there, every check for one is `false` at compile time. This module must
//! contain only the switches, and no behaviour.

/// A bug that the operator once had.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// A deletion does not look for other Topics with the same topic.
    SuccessorIgnored,
    /// A paused Topic deletes its topic.
    DeletedDuringPause,
    /// A change of a Secret reaches its User only with the next periodic check.
    SecretsNotWatched,
    /// The former clients CA is dropped while Users have its certificates.
    ClientsCaDroppedAtOnce,
    /// A broker is restarted for a pod that Kubernetes refuses.
    NoDryRun,
}

/// The planted bug, if any.
#[derive(Clone, Copy, Default, Debug)]
pub struct Planted {
    #[cfg(feature = "planted-bugs")]
    pub bug: Option<PlantedBug>,
}

impl Planted {
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn has(self, bug: PlantedBug) -> bool {
        self.bug == Some(bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[allow(clippy::unused_self, reason = "the same call as with bugs")]
    pub(crate) const fn has(self, _bug: PlantedBug) -> bool {
        false
    }
}
