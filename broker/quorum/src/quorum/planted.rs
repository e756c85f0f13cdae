// SPDX-License-Identifier: Apache-2.0
//! Bugs that tests switch on, to show that the simulation finds them. Only with the feature `planted-bugs`.

/// A bug that tests can switch on. Bugs of the Lease's compare-and-set are in the simulation.
#[cfg(feature = "planted-bugs")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// One promise suffices with three or more voters.
    PromiseQuorumOfOne,
    /// A broker that is not a voter acquires the Lease.
    NonVoterAcquiresLease,
    /// The candidate becomes controller without catching up.
    NoCatchUp,
    /// Commits ignore a pending voter set.
    CommitWithoutPendingSet,
    /// The new voter set need not have acknowledged the committed records.
    ChangeWithoutCheck,
    /// A view with the same sequence settles a pending change of voters.
    PendingForgottenAfterRead,
    /// Acknowledgements commit records of older epochs.
    OlderEpochsCounted,
    /// A fetch acknowledges a position that does not match the controller's log.
    UnmatchedAcknowledged,
    /// A follower applies the controller's commit point although the logs do not match.
    CommittedWithoutMatch,
    /// Lease recovery does not wait for the responses of all members.
    RecoveryWithoutAll,
    /// The controller alone decides that a broker is silent.
    OneWitnessIsEnough,
    /// A fetch asks for whole batches, and a response that arrives after the retry is dropped.
    LateResponseDropped,
    /// A voter that receives the parts of a batch or of a snapshot counts as one without progress.
    PartsAreNoProgress,
    /// The controller takes the metadata of every broker for current, so it never fences one for old metadata.
    StalledBrokerNotFenced,
    /// An announcement of the known controller counts as contact, although that controller may receive nothing.
    AnnouncementRenewsContact,
    /// A candidate leads although its log ends before the commit point that the Lease records.
    RecordedCommitIgnored,
}

#[cfg(not(feature = "planted-bugs"))]
pub(super) use absent::PlantedBug;

#[cfg(not(feature = "planted-bugs"))]
mod absent {
    //! The same names, for builds without the feature.
    #[derive(Clone, Copy)]
    pub(in super::super) enum PlantedBug {
        PromiseQuorumOfOne,
        NonVoterAcquiresLease,
        NoCatchUp,
        CommitWithoutPendingSet,
        ChangeWithoutCheck,
        PendingForgottenAfterRead,
        OlderEpochsCounted,
        UnmatchedAcknowledged,
        CommittedWithoutMatch,
        RecoveryWithoutAll,
        OneWitnessIsEnough,
        LateResponseDropped,
        PartsAreNoProgress,
        StalledBrokerNotFenced,
        AnnouncementRenewsContact,
        RecordedCommitIgnored,
    }
}

/// The switch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Planted {
    #[cfg(feature = "planted-bugs")]
    pub(super) bug: Option<PlantedBug>,
}

impl Planted {
    #[cfg(feature = "planted-bugs")]
    pub(super) fn has(self, bug: PlantedBug) -> bool {
        self.bug == Some(bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[allow(clippy::unused_self)]
    pub(super) fn has(self, _: PlantedBug) -> bool {
        false
    }
}
