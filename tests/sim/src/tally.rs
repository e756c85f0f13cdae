// SPDX-License-Identifier: Apache-2.0
//! Counts how often each kind of event happened in a run. A fault that never occurs tests nothing, so the tests require
//! each one to occur. Must not influence the run.

use std::collections::BTreeMap;
use std::ops::AddAssign;

macro_rules! happenings {
    ($($(#[$list_doc:meta])* $list:ident { $($(#[$doc:meta])* $name:ident,)* })*) => {
        /// A fault, or what brokers and clients make of it.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Happening {
            $($($(#[$doc])* $name,)*)*
        }

        impl Happening {
            $($(#[$list_doc])* pub const $list: &[Self] = &[$(Self::$name,)*];)*
        }
    };
}

happenings! {
    /// In the simulations of the quorum and of whole clusters.
    BOTH {
        /// A process was killed; its machine lived on.
        ProcessKilled,
        /// A process died in the middle of a call to its disk.
        CrashInDiskCall,
        ProcessPaused,
        /// A machine lost its data folder.
        FolderLost,
        LinksCut,
        /// Links were cut in one direction.
        LinksCutOneWay,
        LinksCutOneWayForLong,
        /// Links had little bandwidth.
        LinksSlow,
        /// All brokers got metadata that took longer than all timeouts, without another fault.
        SlowMetadataArrived,
        MessageLost,
        MessageLate,
        MessageRepeated,
        ApiServerUnreachable,
        ApiServerUnreachableFromOne,
        LeaseRequestThrottled,
        /// The driver repeated a throttled request after the time it was asked to wait.
        LeaseRequestRetried,
        /// A write of the Lease took effect, and its writer did not learn of it.
        LeaseWriteAppliedUnseen,
        /// The Lease had changed since the view that a write was based on.
        LeaseWriteConflict,
        LeaseWatchMissed,
        LeaseDeleted,
        /// An earlier state of the same epoch was restored.
        LeaseRestored,
        LeaseRestoredToEarlierEpoch,
        VoterAdded,
        VoterRemoved,
        BrokerCordoned,
    }
    /// Besides those, in the simulation of the quorum.
    QUORUM {
        /// The holder of the Lease was killed.
        HolderKilled,
        /// The broker of the Lease's holder was cordoned while another broker was not.
        HolderCordoned,
        /// A process was asked to hand over the Lease and to stop.
        StopRequested,
        /// It had handed over the Lease while it still ran.
        Resigned,
        /// A broker whose folder was lost became a voter again, with its new folder.
        ReplacedFolderVotes,
        /// A voter's storage was replaced by an earlier copy that lacks committed records.
        VoterRestored,
        /// A broker's damaged metadata log was replaced by an empty one.
        MetadataLogDamaged,
        /// A change of voters took effect, and the controller did not learn of it.
        VoterChangeAppliedUnseen,
        LeaseRestoredToOtherVoters,
        /// Other software wrote a holder that is no broker into the Lease.
        HolderOverwritten,
        HolderAndEpochOverwritten,
        /// Other software wrote a holder into the Lease that brokers cannot parse.
        HolderMalformed,
        HolderMalformedAndEpochOverwritten,
        MalformedLeaseRead,
        /// A controller repaired a lost Lease.
        LeaseRepaired,
        /// Brokers without a controller repaired a lost Lease.
        LeaseRecovered,
        SnapshotWritten,
        /// A broker's log was replaced by another broker's snapshot.
        SnapshotInstalled,
        /// A broker got a snapshot that took longer than all timeouts, without another fault.
        SlowSnapshotArrived,
        BecameController,
        SteppedDown,
        RecordCommitted,
    }
    /// Besides those, in the simulation of whole clusters.
    CLUSTER {
        /// A partition existed at the end of the run.
        PartitionAtEnd,
        /// A machine lost power while every partition had another replica in sync.
        PowerLoss,
        PowerLossBeyondBudget,
        /// All machines lost power at once.
        TotalPowerLoss,
        /// A replica without proof that its log is complete became leader, as no replica had one.
        LeaderRecovered,
        FolderLostBeyondBudget,
        /// A broker's volume was replaced by an older copy while the other brokers went on.
        VolumeRestored,
        /// The same while all brokers were down.
        VolumeRestoredInOutage,
        /// The directory of a log was deleted under its running broker.
        DirectoryDeletedWhileRunning,
        /// A replica that had been damaged refused to truncate its log to an older copy of the other replica.
        LastCopyKept,
        /// A log was damaged while its broker was down and every partition had another replica in sync.
        LogDamaged,
        LogDamagedBeyondBudget,
        /// Log recovery found the damage.
        DamageFound,
        /// A damaged segment was repaired from other replicas, or its log was copied again.
        LogRepaired,
        DiskFull,
        /// The clock of a machine was set forward or back.
        ClockStepped,
        CleanShutdown,
        RollingRestart,
        BrokerJoined,
        /// A broker was drained, stopped and unregistered.
        BrokerLeft,
        AdminCommand,
        Reassignment,
        SettingsAltered,
        /// An ACL was created, or a credential or a quota was replaced.
        SecurityChanged,
        /// A partition's leader was moved away and back at once.
        LeaderMovedAndBack,
        /// A leader handed over to a successor that had caught up.
        HandedOver,
        /// A requested hand-over ended, and the leader stayed.
        HandOverCancelled,
        /// A batch without idempotence was sent before a hand-over and read after it, and no failure excused it from the checks.
        BatchCheckedAcrossHandOver,
        /// A leader read a follower's fetch long after the follower had given it up.
        StaleFetch,
        /// A follower's fetch arrived twice.
        RepeatedFetch,
        /// A leader lost its fetch sessions, as if they were evicted.
        FetchSessionsEvicted,
        /// A follower gave up a fetch whose response was on a slow link.
        SlowFetchTimedOut,
        /// The cluster recovered while all its links were slow.
        RecoveredOnSlowLinks,
        RecordAcknowledged,
        /// A client took the acknowledgement of a batch for that of an earlier one.
        AcknowledgedImplicitly,
        RecordRead,
        ReadFromFollower,
        /// A broker applied no metadata for seconds.
        MetadataStalled,
        /// A change of settings was acknowledged while a fenced broker that serves clients lacked it.
        ChangeMissedByFencedBroker,
        /// Retention deleted the beginning of a log.
        LogStartRaised,
        /// DeleteRecords was acknowledged.
        RecordsDeleted,
        /// A broker has compacted one of its logs.
        LogCompacted,
        /// A log was truncated or closed while it was compacted.
        CompactionAbandoned,
        /// A process died while it replaced segments by a compacted one.
        ReplacementInterrupted,
        /// A broker stayed away for longer than `delete.retention.ms`.
        BrokerAbsent,
        TombstoneRemoved,
        MarkerRemoved,
        /// A pass kept an expired tombstone or marker.
        RemovalHeld,
        OffsetCommitted,
        /// A coordinator read a commit that its client had given up.
        LateOffsetCommit,
        TransactionCommitted,
        /// Another instance or a timeout had ended the transaction.
        CommitRefused,
        /// The followers of one partition got nothing for seconds.
        PartitionStalled,
        /// A request reached a transaction coordinator that did not know of its successor.
        ReplacedCoordinatorAsked,
        ProducedWithLeaderAcks,
        ProducedWithoutAcks,
        /// A partition had no leader at the end, as a log that it needs was lost.
        LeaderlessAtEnd,
    }
    /// To the members of a consumer group or a streams group.
    MEMBERS {
        MemberCrashed,
        MemberPaused,
        MemberLeft,
        MemberFenced,
        SubscriptionChanged,
        /// The new owner of a partition fetched a committed offset.
        MemberResumedAtOffset,
        /// A commit or a late heartbeat had a partition that its member had lost.
        FormerOwnerRefused,
        GroupNotReady,
        StandbyPromoted,
        ActiveTaskDemoted,
    }
    /// Besides those, in the simulation of one group coordinator.
    COORDINATOR {
        AppendFailed,
        /// A classic group with members became a consumer group.
        GroupUpgraded,
        GroupDowngraded,
        /// A consumer group was loaded from a compacted journal, and compared with the running one.
        LoadedGroupCompared,
        LoadedStreamsGroupCompared,
        /// An empty classic group became a streams group.
        ClassicGroupReplaced,
        StreamsGroupReplaced,
    }
    /// In the histories of whole clusters with a queue.
    QUEUES {
        JobDelivered,
        /// A worker got jobs from a batch that had lost other records to compaction.
        CompactedBatchDelivered,
        /// A batch of jobs was damaged on its running leader.
        JobsDamaged,
        DeposedLeaderDelivered,
        /// A finished job was delivered again, by a deposed leader or after an unclean election.
        RepeatExcused,
        JobRedriven,
        AcknowledgementConfirmed,
        LateAcknowledgementConfirmed,
        /// A broker confirmed a POSTPONE.
        JobPostponed,
        /// A broker answered INVALID_RECORD_STATE, and had a reason.
        AcknowledgementRejected,
        /// An acknowledgement got an error after which it may still take effect.
        AcknowledgementInDoubt,
        LockOutlastedLeaderEpoch,
        /// A broker closed the connection of a worker.
        WorkerDisconnected,
        DeadLetterChecked,
        /// An offset had another letter, after a fault, a reset or a change of leader.
        SecondLetterExcused,
        /// A reported count was compared with a single number other than zero.
        CountExact,
        /// The checker knew only a range for a reported count.
        CountWithinRange,
        /// A lock had to appear in the reported counts.
        LocksCounted,
        /// The due jobs of a partition were checked while a worker was idle.
        WaitsChecked,
        /// A partition of the queue had a leader that may have lacked committed jobs.
        JobLogDiverged,
        QueuePartitionAdded,
        QueueReset,
        QueueDeleted,
        QueueTopicDeleted,
        /// All jobs, letters and counts of a partition were checked at the end.
        QueueDrained,
    }
    /// Too rare to be required in each run of those histories.
    QUEUE_EXEMPTIONS {
        /// A partition was not checked at the end, because a log that it needs has no leader or may have lost records.
        QueueExcused,
    }
    /// In the histories of whole clusters with tiered topics.
    TIERED {
        StoreRequestSucceeded,
        StoreRequestFailed,
        /// All requests failed for a while, or all reads, or the requests of one broker.
        StoreOutage,
        /// A leader's proposals reached the controller a second time.
        ProposalRepeated,
        /// A record became part of a committed chain.
        RecordUploaded,
        /// A leader answered a fetch below its local start with records.
        RemoteRead,
        /// A follower asked its leader where to restart, after OFFSET_MOVED_TO_TIERED_STORAGE.
        FollowerMovedToTieredEnd,
        TieringSwitchedOn,
        /// The bucket manager deleted an object below the log start, or of an earlier generation.
        ExpiredObjectRemoved,
        /// A new head also contained the records of the previous one.
        ObjectsMerged,
        /// The bucket manager deleted an object that such a head had replaced.
        MergedInputRemoved,
        SnapshotRemoved,
        LiveObjectAtEnd,
        /// A replica had the state of a producer whose batches are in the bucket.
        TieredProducerChecked,
    }
    /// Required only in long runs of those histories.
    TIERED_RARE {
        /// A live object was missing, truncated or corrupt for a while.
        ObjectDamaged,
        /// The link to the store was slow, or the store refused some requests.
        PartialStoreFault,
        /// Such a fault lasted, and the brokers coped with it.
        LastingFaultChecked,
        /// A broker reported work that the store kept refusing, with the store's message.
        RefusalReported,
        /// A live object was missing, truncated or corrupt permanently.
        ObjectLost,
        SubstituteUploaded,
        /// A replica had records of a lost object, and has kept them or uploaded them again.
        LastCopyChecked,
        /// The last consumers had to read the substitutes of a lost object.
        ObjectStaysLost,
        /// A damaged substitute appeared beside an intact one.
        SubstituteDamaged,
        ProposalLost,
        /// A fetch below the local start got neither records nor an error.
        RemoteReadPending,
        RemoteReadFromFollower,
        RemoteJobDelivered,
        /// The elected replica had to restart its log from the head.
        ElectedBelowTieredEnd,
        /// It also had to write the marker of a transaction that was open there.
        ElectedWithoutMarkers,
        TieredRetentionApplied,
        TieringSwitchedOff,
        /// An in-sync replica begins above the log start that a switch off has committed.
        ReplicaBackfills,
        /// The bucket manager deleted an uncommitted object whose batches are in the chain.
        OrphanRemoved,
        /// An uncommitted object remained at the end, because it has other batches or ends above the tiered end.
        OrphanKept,
        /// The bucket manager deleted an object of a deleted topic.
        ObjectOfDeletedTopicRemoved,
        /// The bucket was checked for a partition whose compaction had removed tombstones.
        CompactedChainChecked,
        /// All volumes were restored from copies that are older than the bucket.
        AllVolumesRestored,
        /// A restored partition had to adopt a newer chain.
        ChainAdopted,
        RecordReadAfterRestore,
    }
    /// Counted in those histories, but never required.
    TIERED_OPTIONAL {
        /// A consumer got records of a lost merged object from one of its inputs.
        MergedInputRead,
        /// A broker could not prove the objects before lost ones, and an administrator has approved them.
        UnprovenObjectsApproved,
        /// A leader replaced a chain that ended below its removal offset.
        ChainReplaced,
        /// A replica had records of a lost object, but another fault or compaction may have destroyed them.
        LastCopyExcused,
        /// The keys of a formerly compacted partition were not checked, because it may have lost records or tombstones.
        CompactedChainExcused,
        /// An object may have arrived after the cluster had forgotten its deleted topic.
        LateObjectKept,
        /// A restored partition was not read after the adoption, because the rules may give it another chain than the original's.
        AdoptionExcused,
        /// A restored partition had to adopt a newer chain that has lost objects.
        SubstituteAdopted,
        /// A verification reported lost offsets, and the bucket had no readable copy of them.
        ReportedLossChecked,
        /// An object stayed lost at a disaster, so the restore had to copy its substitutes.
        SubstituteRestored,
        /// A consumer with long pauses got remote records together with local ones.
        SlowConsumerAdvanced,
        /// A restored volume lacked records that it had left to the bucket before a switch off.
        RestoredReplicaBackfills,
        /// A switch off had left only a corrupt copy of some records, and an administrator sent a request to delete them.
        DamagedOnlyCopyGivenUp,
        /// A broker lost its power while it had the only copy of records that a switch off had left to the volumes.
        OnlyCopyLostPower,
        /// A leader or the controller kept changing during a lasting fault of the store, so its effects were not checked.
        LastingFaultExcused,
        /// A broker with a backlog used its slow link well.
        SlowUplinkUsed,
    }
    /// In the histories with backups and restores.
    BACKUP {
        /// A newly committed chain of a backup was compared with the committed records.
        BackupChecked,
        /// A cut was compared with the committed records, transactions and positions.
        CutChecked,
        CutOutcomesChecked,
        CutTransactionChecked,
        CutOffsetChecked,
        CutQueueChecked,
        BackupVerified,
        ClusterRestored,
        ClusterRestoredTwice,
        /// A client sent a request to a running broker before the end of the restore.
        RequestDuringRestore,
        PartitionDownloaded,
        RestoredRecordChecked,
        /// A partition had records that were acknowledged before the recovery point.
        RecoveryPointChecked,
        RestoredKeysChecked,
        RestoredOffsetChecked,
        /// A group's offset had to be lowered to the restored end.
        OffsetLowered,
        RestoredQueueDrained,
    }
    /// Required only in long runs of those histories.
    BACKUP_RARE {
        BackupReplaced,
        /// A new head also contained the records of the previous one.
        BackupMerged,
        BackupObjectRemoved,
        /// The cluster was destroyed while a write or a deletion was on its way to the bucket.
        WriteOutlivedCluster,
        BackupStepLate,
        CutStreamChecked,
        /// A deletion has spared a cut of the history that is not the newest one.
        OlderCutKept,
        SparseCutKept,
        NewestDataRestored,
        /// A restore has gone back behind the reported recovery point.
        PastRestoredByNumber,
        PastRestoredByTime,
        /// The exactly-once processors have continued after a restore, and their results were exact.
        RestoredStreamChecked,
        RestoredOnFewerBrokers,
        RestoredOnMoreBrokers,
        TopicRestored,
        TieredPartitionRestored,
        UnprotectedPartitionRestored,
        FaultWhileCopying,
        FaultWhileLoading,
        FaultWhileDownloading,
        PowerLostAfterRestore,
        VolumeLostDuringRestore,
        /// A downloaded partition returned to the phase `Restoring`, because no in-sync replica was left.
        DownloadRepeated,
        /// DeleteRecords had removed records of a restored partition before the recovery point.
        RestoredDeletionChecked,
        /// A restored partition lacked records that were acknowledged after the recovery point.
        NewestRecordsLost,
        /// A restored partition got the marker of a transaction that was open at its end.
        RestoredTransactionEnded,
        RestoredOutcomesChecked,
        RestoredAclChecked,
        /// The workers of a restored queue had to get a job that was unfinished when the cluster was destroyed.
        RestoredJobAwaited,
    }
    /// The checks that were left out in those histories.
    BACKUP_EXEMPTIONS {
        /// A compacted partition was damaged, or has become tiered and its restored head lies within the compacted range.
        RestoredKeysExcused,
        /// The source may have lost records of transactions.
        RestoredOutcomesExcused,
        /// The same for a cut, whether or not it was restored.
        CutOutcomesExcused,
        /// A cut has reported that it lacks records of a topic that was switched or trimmed.
        CutIncomplete,
        /// The restore has taken the newest data, or a cut from after such a loss.
        RestoredStreamExcused,
        /// A topic had no objects at its deletion, so it could not be restored.
        TopicNotKept,
    }
    /// In the histories with a mirror.
    MIRRORS {
        /// The committed records of a replica were compared with the source's.
        CopyChecked,
        SyncPointChecked,
        /// After a change of the copied offsets, a partition had to have the application's results.
        CopiedOffsetChecked,
        /// A topic has ended its first copy.
        TopicCaughtUp,
        TopicPromoted,
        TopicFailedOver,
        /// A local producer's record was acknowledged in a topic that a mirror had taken.
        WrittenAfterMirror,
        /// A partition had only one history of the source at the end of the run.
        SingleHistoryCopied,
        LogStartFollowed,
        SourceLeaderMoved,
        SourceOutage,
        SourceSessionUsed,
        SourcePartitionAdded,
        /// The source's cleaner has removed a whole batch of records.
        SourceBatchRemoved,
        /// A response of the source had a batch that was committed after its high watermark was noted.
        BatchAboveHighWatermark,
    }
    /// Required only in long runs of those histories.
    MIRROR_RARE {
        /// After the faults, the mirror had all records and offsets.
        MirrorCaughtUp,
        MirrorPaused,
        MirrorDeleted,
        /// An existing topic was empty, or its last batches were the source's.
        CheckPassed,
        ReuseRefused,
        /// A topic was failed over after the faults, because it could not be promoted.
        TopicStopped,
        MirrorRestored,
        /// A topic has passed its check after the restore of the cluster.
        RestoredTopicContinued,
        SourceConnectionLost,
        SourceMarkerRemoved,
        /// The last copy of a promotion has met an offset in an open transaction.
        SourceOffsetUnstable,
        SourceElectedUncleanly,
        SourceReportedDivergence,
        SourceRestored,
        SourceTopicRecreated,
        SourcePermissionLost,
        SourceResponseHostile,
        SourceLoginRejected,
        SourcePolicyChanged,
        /// A broker that was cut off from the source's other brokers has answered a request.
        CutOffBrokerAsked,
        /// A new leader of the source has responded with OFFSET_NOT_AVAILABLE, since its high watermark may be too low.
        SourceEndNotAvailable,
        /// The start offsets of the share group have changed here.
        ShareGroupCopied,
    }
    /// The checks that were left out in those histories.
    MIRROR_EXEMPTIONS {
        /// A compacted partition has kept records that the source has lost, since compaction there had removed all evidence.
        MixedHistoriesExcused,
        /// A partition lacked results of the application, but the sync point may have left it out.
        CopiedOffsetExcused,
        /// A partition stayed without a leader, after faults beyond the budget.
        CatchingUpExcused,
    }
    /// In the simulation of the schema registry.
    REGISTRY {
        SchemaRegistered,
        /// A subject changed between the checks of a schema and its write.
        RegistrationStale,
        RegistryElected,
        /// The brokers refused a leader that did not know of its successor.
        RegistryFenced,
        ReaderStalled,
        /// The transactional id got a new producer id after the last epoch.
        EpochsExhausted,
        TransactionalIdExpired,
    }
    /// The partitions at the end of a cluster's history that were excused from a check, by the reason.
    EXEMPTIONS {
        /// More replicas lost power than the budget allows, so the controller may elect an incomplete one.
        MayLoseRecords,
        /// A log was lost beyond the budget, so the partition may stay without a leader.
        MayStayLeaderless,
        /// The controller did elect a replica that may be incomplete. Offsets may fall from then on, and compaction and
        /// the groups of this partition are no longer checked.
        MayHaveLostRecords,
        /// A replica was damaged. It may report damage and return with deleted records, and its compaction is not
        /// checked until it is repaired.
        MayBeDamaged,
        /// Transactions need this partition, and they were not checked to the end, because a partition that they need
        /// has no leader or may have lost records.
        MayHaveOpenTransactions,
    }
}

/// Counts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tally(BTreeMap<Happening, u64>);

impl Tally {
    /// Counts one more.
    pub fn note(&mut self, happening: Happening) {
        self.add(happening, 1);
    }

    /// Counts `count` more.
    pub fn add(&mut self, happening: Happening, count: u64) {
        *self.0.entry(happening).or_default() += count;
    }

    /// Those of the lists that never happened.
    pub fn missing(&self, lists: &[&[Happening]]) -> Vec<Happening> {
        lists.concat().into_iter().filter(|happening| self.count(*happening) == 0).collect()
    }

    /// How often it happened.
    pub fn count(&self, happening: Happening) -> u64 {
        self.0.get(&happening).copied().unwrap_or(0)
    }

    /// One line each.
    pub fn lines(&self) -> String {
        let lines = self.0.iter().map(|(happening, count)| format!("{count:>9} {happening:?}"));
        lines.collect::<Vec<_>>().join("\n")
    }
}

impl AddAssign<&Self> for Tally {
    fn add_assign(&mut self, other: &Self) {
        for (happening, count) in &other.0 {
            self.add(*happening, *count);
        }
    }
}
