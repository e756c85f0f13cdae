// SPDX-License-Identifier: Apache-2.0
//! Bugs that the histories in `tests/operator/histories.rs` switch on to show that they find them. Product builds contain none, and
//! each check for one is `false` at compile time. Must not hold behaviour.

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
