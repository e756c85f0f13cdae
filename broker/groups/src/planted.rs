// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in the group coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum PlantedBug {
    /// Offsets of a transaction count as committed before it ends.
    TransactionalOffsetsVisibleAtOnce,
    /// OffsetDelete writes a tombstone each time that it names a partition.
    TombstoneForEachRepetition,
    /// Each JoinGroup of a returning static member appends the whole group at once.
    RecordForEachStaticJoin,
    /// A group has one record in flight, but writes records at any rate.
    RewritesUnlimited,
    /// A repeated SyncGroup of the leader appends its assignments too.
    SecondAssignmentAppended,
    /// A partition that a member has to revoke counts as free.
    RevokingNotOwned,
    /// A member gets the target epoch before it has revoked its partitions.
    EpochRaisedBeforeRevocation,
    /// The previous member epoch is accepted whatever partitions the member owns.
    PreviousEpochWithForeignPartitions,
    /// Each response has the assignment.
    UnchangedAssignmentSent,
    /// A heartbeat that repeats all fields after a lost response gets no assignment.
    FullHeartbeatWithoutAssignment,
    /// The members of a loaded consumer group have no session timers.
    SessionsNotRestarted,
    /// A consumer group becomes a classic group with generation 0.
    GenerationFallsOnDowngrade,
    /// An offset with an old member epoch is accepted for any partition.
    RevokedPartitionCommitted,
    /// A regex is resolved with the permissions of a member that does not use it.
    RegexOfOtherMemberResolved,
    /// A member gets an active task that another process still has to revoke.
    TaskActiveTwice,
    /// A member gets a task that another thread of its process has in another role.
    TaskTwiceInProcess,
    /// A changelog has the partitions of the smallest input.
    ChangelogOfWrongSize,
    /// Tasks are assigned while internal topics are missing.
    TasksWhileNotReady,
    /// The records of a streams group are ignored if offsets of the group precede them (KAFKA-20254).
    OffsetsHideStreamsGroup,
    /// An endpoint has the partition of a task for all inputs, also for those that are too small (KAFKA-20885).
    EndpointWithMissingPartitions,
    /// The tasks of a lost response are not sent again.
    LostTasksNotRepeated,
    /// A share group gets state for the new partitions of a topic only while a member is subscribed to that topic.
    PartitionsAddedOnlyForMembers,
    /// A mirror's copy replaces the offsets that a client of this cluster has committed, or resets a queue that has had workers.
    CopyOverwritesClient,
}

/// The planted bug that is switched on, if any.
pub(crate) type Planted = odradek_model::Planted<PlantedBug>;
