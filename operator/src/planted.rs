// SPDX-License-Identifier: Apache-2.0
//! The bugs that the tests in `tests/operator/histories.rs` plant, to prove that their checks find them. A release contains
//! none of them.

/// A bug that the operator once had, or could easily have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// One object that cannot be parsed makes its whole list unreadable.
    ObjectsParsedTogether,
    /// A User that the operator cannot read keeps its access when its namespace is excluded.
    UnreadableUserNotRevoked,
    /// The default listener of an HTTP service is chosen again in each reconciliation.
    ListenerChosenAgain,
    /// The User of a Connect has ACLs only while the Cluster's spec has authorization.
    WorkerAclsFollowAuthorization,
    /// A sink that is taken over gets the consumer group of a new one.
    SinkGroupReplaced,
    /// A User's status decides which user it has in Kafka.
    UsernameInStatusTrusted,
    /// A Topic's status decides which topic its deletion removes.
    TopicIdInStatusTrusted,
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
    /// An unbound claim that differs from the spec is deleted, even if a backup program has created it.
    RestoredClaimRecreated,
    /// A return to an earlier value of the annotation rotates the credential again.
    EarlierRotationsForgotten,
    /// Automatic moves start before the status that counts them is stored.
    MovedBeforeStatus,
    /// Automatic balancing does not wait for a rollout.
    BalancedDuringRollout,
    /// A changed spec restarts brokers although no maintenance window is open.
    RestartedOutsideWindow,
    /// Every change waits for a maintenance window, even one of the super users.
    UrgentChangeDeferred,
    /// A setting that is too long for Kafka's protocol reaches the encoder. The histories also plant `RequestErrorShared` of
    /// `odradek_plan`, so that other resources get its error.
    LongSettingSent,
    /// A list of connectors that times out fails the poll, and with it all Connectors of the Connect.
    SlowListFailsPoll,
    /// A Cluster that was once restored reports that restore as the result of each later `spec.restoreFrom`.
    LaterRestoreReportedAsDone,
    /// Brokers that have lost all their volumes start empty, although the bucket contains their backup.
    StartedEmptyOverBackup,
    /// A user that was revoked after the last snapshot keeps the access that a restore brings back.
    RevokedUserRestored,
    /// Brokers that have lost all their volumes are advised to adopt the bucket, which would delete their backup.
    AdoptionAdvisedOverBackup,
    /// A group keeps its permissions after the deletion of its Team.
    DeletedTeamNotRevoked,
    /// A User reports that its ServiceAccount is gone, but keeps its permissions.
    DeletedServiceAccountNotRevoked,
    /// `spec.failover` of an old file applies to a new mirror.
    StaleMirrorIdAccepted,
    /// A Mirror whose Secret is missing is not failed over.
    FailoverNeedsSecret,
    /// The deletion of a Mirror in another namespace deletes the Cluster's mirror of that name.
    ForeignMirrorDeletes,
}

/// The planted bug that is switched on, if any.
pub type Planted = odradek_model::Planted<PlantedBug>;
