// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in a member of the quorum. Bugs of the Lease's compare-and-set are in the simulation.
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

/// The planted bug that is switched on, if any.
pub(super) type Planted = odradek_model::Planted<PlantedBug>;
