// SPDX-License-Identifier: Apache-2.0
//! The properties that the checkers of all simulations enforce, named after the way in which each one can be broken.
//!
//! Each planted bug lists the kinds of violation that must find it. A kind therefore has to be specific enough that an
//! unrelated failure cannot pass for it.

use std::fmt::{self, Display};

/// A broken property.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub kind: ViolationKind,
    /// What the checker saw. The first line is a summary.
    pub reason: String,
}

impl Violation {
    pub(crate) fn new(kind: ViolationKind, reason: String) -> Self {
        Self { kind, reason }
    }
}

impl Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.kind, self.reason)
    }
}

/// Which property is broken. "After the faults" means that the run waited until its deadline for recovery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ViolationKind {
    // === all simulations ===
    /// Processes exchange messages or wake up without end.
    Livelock,
    /// A process ended, or a call to its storage failed, although no fault caused that.
    UnexpectedFailure,
    /// A request got no response, or more than one.
    NotAnsweredOnce,
    /// An assertion of a broker or of the simulation failed.
    Panicked,

    // === the quorum and the metadata ===
    /// Two brokers hold different committed metadata at one offset, or committed metadata has a gap.
    CommittedMetadataDiffers,
    /// Two processes were the active controller in one epoch.
    TwoControllersInEpoch,
    /// A broker tried to acquire a Lease whose voters do not include it.
    LeaseAcquiredByNonVoter,
    /// A broker published older metadata or lower epochs than it had published before.
    MetadataWentBack,
    /// An acknowledged change of an ACL, a credential or a quota is missing.
    SecurityChangeLost,
    /// At the start or after the faults, there is no active controller, or a broker does not serve.
    ClusterUnavailable,
    /// Slow links alone changed the controller or the voters, fenced a broker, or kept metadata from a broker.
    SlowLinksDisruptQuorum,
    /// The controller declared a broker silent, although no other broker had failed to reach it.
    SilentWithoutWitness,
    /// A broker that receives no metadata is not fenced, or healthy brokers are fenced in its place.
    WrongBrokersFenced,

    // === elections and the ISR ===
    /// A partition had two leaders in one leader epoch, or two states in one partition epoch.
    TwoLeadersInEpoch,
    /// The ISR does not match the leader, or the ISR or the ELR contains a broker that is not allowed there.
    InvalidIsr,
    /// A reassignment was completed although an added replica was not in sync.
    AddedReplicaNotInSync,
    /// A conditional reassignment was applied to a partition that had changed or was not fully in sync.
    OutdatedMoveApplied,
    /// A replica that may be elected lacks committed records.
    IncompleteReplicaEligible,
    /// The controller elected a replica outside the ISR and the ELR, although a complete replica existed.
    NeedlessUncleanElection,
    /// The controller elected a replica whose log is lost.
    LostLogElected,
    /// After a loss of power, the new leader lacks a committed record that another candidate holds.
    ShorterLogElected,
    /// The controller dropped a candidate from the last known ISR, although no leader can have committed without it.
    CandidateDropped,
    /// A leader proposed an ISR while the outcome of a different proposal was unknown, or repeated an attempt.
    ConflictingIsrProposals,
    /// A leader proposed a follower with a broker epoch that the follower's last fetch did not carry.
    WrongBrokerEpochProposed,
    /// A leader accepted a follower's fetch from another leader epoch.
    StaleFetchAccepted,
    /// A leader read a partition of a fetch session at another position than the follower asked for.
    FetchSessionDiffers,
    /// A leader removed a follower from the ISR within `replica.lag.time.max.ms` of a fetch at the log end.
    CaughtUpFollowerRemoved,
    /// A leader committed records that an in-sync follower has not fetched in the current leader epoch.
    UnfetchedRecordsCommitted,
    /// After the faults, a partition has no leader.
    PartitionLeaderless,
    /// After the faults, a replica is not in sync, or a reassignment is not complete.
    ReplicaNotInSync,
    /// A follower makes no progress, and its broker does not report that.
    SilentStall,
    /// A broker reports a follower as stalled that is in sync.
    FalseStall,

    // === records ===
    /// A record that was acknowledged or read is gone, or another record has its offset.
    CommittedRecordLost,
    /// A record that was acknowledged with `acks=1` is gone, although no leader has failed.
    RecordLostWithoutFailure,
    /// A record of a producer without idempotence is in the log twice, although no leader and no connection has failed.
    RecordRepeatedWithoutFailure,
    /// A log contains a record that no client sent.
    UnsentRecordStored,
    /// A log has a gap or falling leader epochs, or an idempotent producer's records are repeated or out of order.
    RecordsOutOfOrder,
    /// A batch of an idempotent producer overtook an earlier one, which is then missing or rejected.
    BatchOvertaken,
    /// The logs of two in-sync replicas differ, or clients read other records than a replica has on its disk.
    ReplicasDiffer,
    /// A leader reported a lower high watermark or last stable offset than before.
    EndOffsetFell,
    /// Retention deleted more records than the topic's setting allows.
    RetentionDeletedTooMuch,
    /// A change of settings was acknowledged before an unfenced broker had applied it.
    ChangeNotInForce,
    /// A broker deleted records although it lacked an acknowledged change of settings.
    DecidedByOldMetadata,
    /// A replica holds records whose deletion was acknowledged.
    DeletedRecordsReturned,
    /// After the faults, a producer, a consumer or an offset commit outside of transactions still waits.
    ClientStuck,

    // === compaction and damage ===
    /// A compacted log lacks the newest record of a key, or a tombstone that has not expired.
    NewestRecordRemoved,
    /// A replica holds a deleted key but lacks its tombstone.
    TombstoneMissing,
    /// A replica holds a batch of a transaction but lacks its marker.
    MarkerMissing,
    /// After the faults, a replica still keeps an expired tombstone or marker.
    ExpiredTombstoneKept,
    /// A broker compacted records above its stored recovery point.
    CompactedAboveRecoveryPoint,
    /// A broker did not notice damage to a log.
    DamageMissed,
    /// A broker found damage in a log that no fault has damaged.
    DamageWithoutFault,

    // === transactions ===
    /// A client with `read_committed` saw a record of a transaction that is not committed.
    UncommittedRecordRead,
    /// A client with `read_committed` read different records at the same offsets.
    CommittedReadChanged,
    /// A group's offset does not come from the last committed transaction.
    WrongTransactionalOffset,
    /// A record of a committed transaction is not visible.
    TransactionIncomplete,
    /// A transaction coordinator gave a final answer after its successor had made a change.
    ReplacedCoordinatorAnswered,
    /// A transaction failed in a run without faults.
    TransactionFailedWithoutFault,
    /// A producer cannot end its transaction, although the partitions that it needs are healthy.
    TransactionStuck,
    /// After the faults, an open transaction still blocks clients that read committed records or stable offsets.
    HangingTransaction,

    // === consumer groups and streams groups ===
    /// A group's committed offset fell, or was never sent.
    CommittedOffsetLost,
    /// Two live members own the same partition, or run the same active task.
    TwoOwners,
    /// One process holds the same task twice.
    TaskTwiceInProcess,
    /// A member owns a partition of a topic that it may not describe.
    ForbiddenTopicAssigned,
    /// The coordinator accepted a request of a member for partitions that it no longer owns.
    FormerOwnerAccepted,
    /// The coordinator fenced a live member, or rejected its commit.
    LiveMemberRejected,
    /// A member got a lower epoch or generation than before.
    MemberEpochFell,
    /// A member got a new epoch before it had revoked its partitions.
    EpochBeforeRevocation,
    /// A response lacks an assignment that the member needs.
    AssignmentOmitted,
    /// A response repeats an assignment that has not changed.
    AssignmentRepeated,
    /// A member got a task while its group was not ready.
    TaskBeforeReady,
    /// A coordinator that loads the log has another group than the coordinator that wrote it.
    LoadedGroupDiffers,
    /// After the faults, a group is not stable, or its assignment is incomplete or unbalanced.
    GroupNotConverged,
    /// After the faults, the status of a streams group does not match its topics.
    WrongGroupStatus,
    /// After the faults, a member knows the wrong partitions for an endpoint.
    WrongEndpoints,

    // === queues ===
    /// After the faults, a job is neither accepted nor dead.
    JobLost,
    /// A group got a job that its response does not contain, or that lies before its start offset.
    ForeignJobDelivered,
    /// A job was delivered again after its acknowledgement was confirmed.
    FinishedJobRedelivered,
    /// A job was delivered while it was locked, or the acknowledgement of a worker that does not own it was confirmed.
    JobHasTwoOwners,
    /// A job was delivered before its timestamp, or during its back-off.
    JobDeliveredEarly,
    /// A job's delivery count does not match its deliveries.
    WrongDeliveryCount,
    /// A dead job has no dead letter.
    DeadLetterMissing,
    /// A job that has not failed became a dead letter.
    DeadLetterWithoutFailure,
    /// The state epoch of a share partition fell.
    StateEpochFell,
    /// The state of a share partition was not initialised, reset or deleted as requested, or changed without a request.
    WrongShareStart,
    /// A worker got a job without a record, or from a batch with a wrong checksum.
    JobWithoutRecord,
    /// After the faults, state remains for a deleted topic.
    ShareStateLeaked,
    /// A broker rejected the acknowledgement of a job's last owner.
    OwnerRejected,
    /// A due job waited for seconds in a healthy cluster, although a worker was idle.
    JobDeliveredLate,
    /// A job has two dead letters, although nothing has failed.
    DeadLetterRepeated,
    /// DescribeShareGroupOffsets lacks a partition, or reports counts that cannot be true.
    WrongQueueCounts,

    // === tiered storage ===
    /// A broker sent an object or a snapshot that cannot be decoded, or used a key again for other content.
    InvalidObject,
    /// The bucket lacks an object between the committed log start and the tiered end.
    LiveObjectMissing,
    /// The version, the generation, the log start or the tiered end of a partition fell.
    TieredStateWentBack,
    /// The controller committed an object of an earlier leader epoch.
    FormerLeaderCommitted,
    /// A committed chain ends below the offset up to which its leader had removed tombstones.
    HeadBelowRemovalOffset,
    /// A log start rose without retention, DeleteRecords or a switch.
    LogStartRoseWithoutReason,
    /// A replica deleted local records above the committed tiered end.
    DeletedBeforeUpload,
    /// A replica leads with a high watermark below the tiered end.
    LeaderBelowTieredEnd,
    /// A replica, a response or a later chain has other records than the ones that were committed to the bucket.
    TieredRecordsDiffer,
    /// A transaction has another outcome in a footer than in its marker or in a response.
    TieredOutcomeDiffers,
    /// A replica has no marker for a transaction whose records are in the bucket.
    TieredTransactionOpen,
    /// A consumer got OFFSET_OUT_OF_RANGE for a record that was never deleted.
    FalseOutOfRange,
    /// The bucket manager deleted an object of the committed chain.
    LiveObjectDeleted,
    /// The bucket manager deleted an object that was live less than `remote.log.delete.delay.ms` ago.
    ObjectDeletedEarly,
    /// The bucket manager deleted an uncommitted object that may have been the only copy of its records.
    UnprovenOrphanDeleted,
    /// There is no snapshot, or the newest one needs an object that is deleted.
    SnapshotIncomplete,
    /// A bucket conflict began, although the metadata never went back.
    FalseBucketConflict,
    /// There is no bucket conflict, although all volumes were restored and no adoption was approved.
    BucketConflictMissed,
    /// An approved adoption does not end the conflict, or does not move a partition to the chain in the bucket.
    AdoptionIncomplete,
    /// A restored cluster does not serve a record that the original cluster has uploaded.
    UploadedRecordUnreadable,
    /// After the faults, stable records are not in the bucket, or a switch is not complete.
    UploadsStuck,
    /// After the faults, a replica keeps segments that it should have deleted.
    LocalSegmentsKept,
    /// A replica had records of a lost object, and has neither kept them nor uploaded them again.
    LastCopyDeleted,
    /// After the faults, retention does not pass a lost object.
    RetentionStuck,
    /// A partition of a consumer with long pauses gets no records, although its leader and the store are healthy.
    SlowConsumerStarved,
    /// Switching tiered storage off has deleted records that an in-sync replica has on its volume.
    SwitchDeletedLocalRecords,
    /// A broker gives up transfers that proceed on a slow link to the store, or leaves the link idle despite a backlog.
    StoreLinkWasted,
    /// After the faults, a replica does not know a producer whose batches are in the bucket.
    ProducerStateLost,
    /// After the faults, the bucket contains an object that nothing needs.
    ObjectLeaked,

    // === backups and restores ===
    /// Without faults, the controller reports no new recovery point.
    RecoveryPointStuck,
    /// The verification of an undamaged bucket fails, or reports a loss.
    VerificationFailed,
    /// A restore fails, or does not end after the faults.
    RestoreFailed,
    /// A broker wrote or deleted an object of another cluster.
    SourceChanged,
    /// A broker answered a client before the end of the restore.
    ClientAdmittedEarly,
    /// A restore lacks a record, an offset or an ACL that was acknowledged before the recovery point.
    RecoveryPointMissed,
    /// A backup or a restored log contains a record that was not committed at its offset, or mixes two diverged logs.
    RestoredRecordsDiffer,
    /// A backup or a restored log lacks a record below its end that neither retention nor compaction may remove.
    RestoredRecordMissing,
    /// A backup or a restored log contains a value for a key that was deleted below its end.
    DeletedKeyRestored,
    /// A restore has taken another snapshot than the requested one, or a partition does not end at the snapshot's cut.
    WrongMomentRestored,
    /// Exactly-once processors have skipped or repeated a record, or would do so after the restore of a cut.
    ResultsNotExact,
    /// A group's offset in a cut or after a restore lies above records that the group has not read.
    GroupSkipsRecords,
    /// A restored partition has a leader epoch that the source has used.
    LeaderEpochReused,
    /// A restored cluster would allocate a producer id that the source has allocated.
    ProducerIdReused,

    // === mirrors ===
    /// A mirrored partition contains a record that the source's partition never had at that offset.
    ForeignRecordCopied,
    /// A mirrored topic is compacted, although its source never was.
    ForeignSettingsCopied,
    /// A mirror has continued after its source had lost or replaced copied records.
    HistoriesMixed,
    /// A mirrored partition that is not compacted lacks records between those that it has.
    CopyHasGap,
    /// A mirror has deleted records that the source still has, or has not waited for its delay.
    CopyDeletedEarly,
    /// With `read_committed`, a transaction has another outcome than at the source.
    WrongOutcomeCopied,
    /// A topic has become writable, or has accepted a record, without a promotion or a failover.
    MirrorWritable,
    /// A record was copied after the end of a mirror, or after a record of a local producer.
    CopiedIntoWritableTopic,
    /// A topic has passed its check, although it has records that the source lacks, or is restored without a check.
    WrongTopicReused,
    /// After the end of a mirror, a local producer is taken for the source's producer with the same id.
    SourceProducerKept,
    /// A record that the source had committed before the sync point is missing.
    SyncPointTooLate,
    /// A copied offset lies above input whose results are missing.
    WorkSkipped,
    /// A promoted topic lacks records of the source.
    PromotionLostRecords,
    /// After a promotion, a group has other offsets than at the source.
    PromotionLostOffsets,
    /// A mirror reports a failure of a source that has done nothing wrong.
    FailureWithoutCause,
    /// After the faults, a mirror neither catches up nor reports a failure, or its end is not completed.
    MirrorStuck,
    /// A topic that a mirror has created belongs to another account than the mirror's.
    MirrorNotCharged,

    // === the schema registry ===
    /// One id was given to two schemas.
    IdHasTwoSchemas,
    /// A version of a subject was overwritten, or removed without a soft delete.
    VersionOverwritten,
    /// A schema was written although it is incompatible, or a schema refers to a deleted one.
    InvalidSchemaStored,
    /// An acknowledged version is not in the log.
    AcknowledgedVersionLost,
    /// The leader acknowledged a version that it cannot read yet.
    AcknowledgedVersionUnreadable,
    /// The leader wrote a decision without having read all earlier changes.
    StaleDecisionWritten,
    /// An instance that has read the whole log serves other versions than the log contains.
    StoreDiffersFromLog,
    /// An instance does not know the highest id that was ever used.
    HighestIdUnknown,
    /// After the faults, no schema can be registered.
    RegistryUnavailable,
}
