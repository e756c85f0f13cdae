// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in a decision of the controller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// A restarted broker stays in the ELR although its logs may be incomplete.
    ElrKeepsUnprovenReplicas,
    /// The logs of every restarted broker count as complete.
    StopProofNotChecked,
    /// The ELR is not cleared when the ISR has reached min ISR again.
    ElrKeptAtMinInSync,
    /// An ISR change is accepted with an old partition epoch.
    PartitionEpochNotChecked,
    /// An ISR change may add fenced brokers and use old broker epochs.
    IneligibleReplicasAccepted,
    /// A replica outside ISR and ELR is elected although unclean elections are not allowed.
    UncleanElectionWithoutPermission,
    /// The only replica of a partition is elected although its log is lost.
    LostLogElected,
    /// The leader epoch does not rise when a member of the ELR is elected.
    LeaderEpochNotRaised,
    /// A reassignment is completed before the added replicas are in sync.
    ReassignmentCompletedEarly,
    /// After a loss of power the first replica is elected, whatever the others have.
    LogEndsIgnored,
    /// A volume from before the broker's last run is not recognised, and the kernel's boot id proves its logs complete.
    OlderCopyTrusted,
    /// A replica is elected after a kill without a comparison with the other replicas.
    KilledReplicaTrusted,
    /// A broker gets more replicas than it can open.
    ReplicasUnlimited,
    /// The metadata grows without a limit.
    MetadataUnlimited,
    /// A topic whose name collides with that of an internal topic prevents its creation.
    InternalNamesNotReserved,
    /// A former leader can change the tiered state of a partition.
    TieredEpochUnchecked,
    /// A late proposal replaces a newer tiered state.
    TieredVersionUnchecked,
    /// A switch off goes on although the replicas have changed since the leader surveyed them.
    OutdatedSurveyAccepted,
    /// A restored partition continues with the leader epoch of its source.
    RestoreKeepsEpochs,
    /// A restored partition goes into service as soon as one replica has downloaded its backup.
    DownloadedByOneReplica,
    /// A conditional reassignment is applied although the partition has changed.
    ExpectedReplicasIgnored,
    /// New replicas add no assumed load, so that all new topics choose the same broker.
    RecentPlacementsIgnored,
    /// A promotion or a failover does not raise the leader epochs.
    MirrorEndKeepsEpoch,
    /// Deleting a mirror makes its topics writable.
    DeletedMirrorEndsTopics,
    /// A restored topic is mirrored again without a check.
    RestoredMirrorUnchecked,
    /// The report of a mirrored partition's former leader ends a check or a promotion.
    OutdatedMirrorReportAccepted,
    /// The failover of a compacted topic lets the schema registry give out ids again that the source may have used.
    FailoverKeepsProducerIds,
    /// The topics that a mirror creates count against the limits of the account that all others share.
    MirrorWithoutAccount,
}

impl PlantedBug {
    /// The planted bugs with which clients can make a cluster unusable. Random commands of clients find them.
    pub const OF_LIMITS: [Self; 3] = [Self::ReplicasUnlimited, Self::MetadataUnlimited, Self::InternalNamesNotReserved];

    /// The planted bugs that only a restored volume shows. The simulation of clusters finds them.
    pub const OF_RESTORES: [Self; 2] = [Self::OlderCopyTrusted, Self::KilledReplicaTrusted];

    /// The planted bugs that only tiered topics show.
    pub const OF_TIERING: [Self; 3] =
        [Self::TieredEpochUnchecked, Self::TieredVersionUnchecked, Self::OutdatedSurveyAccepted];

    /// The planted bugs that only a restore from the bucket shows.
    pub const OF_BACKUPS: [Self; 2] = [Self::RestoreKeepsEpochs, Self::DownloadedByOneReplica];

    /// All other planted bugs, except for those of balancing and of mirrors, which have their own tests. The simulation of
    /// clusters finds them.
    pub const ALL: [Self; 10] = [
        Self::ElrKeepsUnprovenReplicas,
        Self::StopProofNotChecked,
        Self::ElrKeptAtMinInSync,
        Self::PartitionEpochNotChecked,
        Self::IneligibleReplicasAccepted,
        Self::UncleanElectionWithoutPermission,
        Self::LostLogElected,
        Self::LeaderEpochNotRaised,
        Self::ReassignmentCompletedEarly,
        Self::LogEndsIgnored,
    ];
}

/// The planted bug that is switched on, if any.
pub(super) type Planted = odradek_model::Planted<PlantedBug>;
