// SPDX-License-Identifier: Apache-2.0
//! The bugs that the model of balancing and the operator's histories plant, to prove that their checks find them. A release
//! contains none of them.

/// A mistake in balancing by load, or in the client of the brokers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum PlantedBug {
    /// Every broker above the mean gives up load.
    NoThreshold,
    /// `balance.min.load` applies to a broker's whole load, and not to the part above the mean.
    FloorForWholeLoad,
    /// Leaders move by the average of five minutes alone.
    ShortAverageOnly,
    /// The target of a move may become almost as busy as the source was.
    NoMargin,
    /// A partition may move again at once.
    NoCooldown,
    /// Only the traffic that the current leader has seen counts.
    LoadForgottenAtLeaderChange,
    /// The rates that former and current leaders report are added up.
    AveragesSummed,
    /// A reassignment in progress counts as if it had not started.
    MovesInProgressIgnored,
    /// A broker without a report counts as idle.
    MissingReportIsZero,
    /// A leader move asks for an election, but keeps the order of the replicas.
    ElectionWithoutReordering,
    /// Moves go on after their daily bound is used up.
    DailyBoundIgnored,
    /// Scaling evens out bytes and counts, whatever that does to the load.
    SpreadIgnoresLoad,
    /// The growth of a replica still counts for the volume that the replica leaves.
    GrowthStaysBehind,
    /// The forecast of a volume extends the growth of a partition beyond its retention.
    RetentionIgnored,
    /// Pinned partitions move like all others.
    PinIgnored,
    /// Replicas are copied although leader moves would suffice after their cooldown.
    CopiedBeforeLeaders,
    /// Replicas are copied for load although no maintenance window is open.
    CopiedOutsideWindow,
    /// Any failed request counts as an outage of the brokers, and makes the next calls to that Cluster fail.
    RequestErrorShared,
}

/// The planted bug that is switched on, if any.
pub type Planted = odradek_model::Planted<PlantedBug>;
