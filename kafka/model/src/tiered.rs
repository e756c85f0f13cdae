// SPDX-License-Identifier: Apache-2.0
//! What the cluster metadata stores about a partition that has objects in a bucket: its older records (tiered storage, KIP-405),
//! or a backup.
//!
//! Each object holds one range of offsets, and names the object that it continues. The objects of a partition thus form
//! a *chain*, whose newest object is the *head*. The end of the head is the *tiered end*.

use crate::{LeaderEpoch, Offset, Timestamp};

/// Added to a partition's epochs when lost voters are excluded or the bucket is adopted. A million lost elections of one
/// partition would take weeks at one election every two seconds. An `i32` has room for 2,000 jumps.
pub const PARTITION_EPOCH_JUMP: LeaderEpoch = 1 << 20;

/// The first offset of a partition that clients can read, whether from a volume or from the bucket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct LogStart(pub Offset);

/// The first offset that a replica stores on its volume.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct LocalStart(pub Offset);

/// Identifies an object among the objects of its partition. Names sort in the same order as their keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ObjectName {
    /// The [generation](BucketState::generation) of the object's chain.
    pub generation: u32,
    /// The tiered end that the object continues. Its first batch may begin below or above this offset.
    pub base: Offset,
    /// The offset after the object's range.
    pub end: Offset,
    /// The epoch of the leader that uploaded the object.
    pub leader_epoch: LeaderEpoch,
    /// A random number other than 0, so that no upload overwrites another one.
    pub id: u64,
    /// The id of the object that this one continues, or 0 for the first object of a chain.
    pub previous: u64,
}

/// What readers and retention need to know about an object before they read it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct ObjectEntry {
    /// The name, from which the key follows.
    pub name: ObjectName,
    /// The size of the whole object in bytes.
    pub size: u64,
    /// The size of the batches, which is also the position of the footer. It is 0 if the object stands for a gap.
    pub record_bytes: u64,
    /// The sum of `record_bytes` over all earlier objects of the chain, including deleted ones.
    pub bytes_before: u64,
    /// The sum of `size` over the same objects.
    pub stored_before: u64,
    /// The largest timestamp of the records, or -1 if there is none. Retention then uses `created_ms`.
    pub max_timestamp: Timestamp,
    /// When the leader built the object.
    pub created_ms: Timestamp,
    /// For a merged object, how much earlier its oldest records were first uploaded. Otherwise 0.
    pub span_ms: u32,
    /// The number of merges that have led to the chain up to and including this object. Two heads of a chain with the same
    /// number agree about the object at each offset.
    pub merges: u32,
}

impl ObjectEntry {
    /// When the oldest records of the object were first uploaded.
    pub fn first_created_ms(&self) -> Timestamp {
        self.created_ms.saturating_sub(self.span_ms.into())
    }

    /// Whether this object claims to be the result of a merge that has replaced the head `earlier`.
    pub fn replaces(&self, earlier: &Self) -> bool {
        self.name.generation == earlier.name.generation
            && self.merges > earlier.merges
            && self.name.base <= earlier.name.base
            && self.name.end > earlier.name.end
    }
}

/// A summary of a chain, whose size does not depend on the number of objects.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct TieredObjects {
    /// The newest object.
    pub head: ObjectEntry,
    /// The object that contains the log start. The entry is *stale* if it ends at or below the log start, which happens
    /// when the log start is raised without a request to the store.
    pub oldest: ObjectEntry,
    /// The leader epoch of the record before the tiered end. After a gap it is -1, which matches any log.
    pub end_epoch: LeaderEpoch,
    /// An upper bound of the timestamps in all objects. An object without timestamps counts with its time of creation.
    pub max_timestamp: Timestamp,
    /// Whether the head was adopted from the bucket, instead of being committed by a leader.
    pub is_adopted: bool,
}

/// How far a tiered partition has followed its topic's setting `remote.storage.enable`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TieredPhase {
    /// Tiered storage was switched on, and the leader has not committed the log start yet.
    Starting,
    /// The leader uploads records.
    Active,
    /// Tiered storage was switched off, and the leader has not committed the new log start yet.
    Stopping,
    /// Tiered storage is off, and replicas that begin above the new log start copy the records that they lack.
    Backfilling,
}

/// The direction in which a partition's backup is copied.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum BackupPhase {
    /// The leader uploads a copy of the log.
    Uploading,
    /// All replicas download the backup. None of them leads or follows until all have finished.
    Restoring,
}

/// What a partition uses the bucket for. It compares equal to the [`TieredPhase`] or [`BackupPhase`] that it contains.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum BucketPhase {
    /// The objects are a part of the partition, and may be the only copy of its older records.
    Tiered(TieredPhase),
    /// The objects are a copy that only a restore reads. Otherwise the partition behaves as in `Disabled`.
    Backup(BackupPhase),
    /// The partition behaves like one that never used the bucket, except that the stored log start remains a lower bound.
    Disabled,
}

impl BucketPhase {
    /// Whether tiered storage is on for the partition, or is being switched.
    pub fn is_tiered(self) -> bool {
        matches!(self, Self::Tiered(_))
    }

    /// Whether the partition uploads its records as tiered ones, or is about to.
    pub fn is_switched_on(self) -> bool {
        matches!(self, Self::Tiered(TieredPhase::Starting | TieredPhase::Active))
    }

    /// Whether the partition is leaving tiered storage. Its oldest records may have only one copy meanwhile.
    pub fn is_switching_off(self) -> bool {
        matches!(self, Self::Tiered(TieredPhase::Stopping | TieredPhase::Backfilling))
    }

    /// Whether the partition's objects are a backup, which no Fetch reads.
    pub fn is_backup(self) -> bool {
        matches!(self, Self::Backup(_))
    }
}

impl PartialEq<TieredPhase> for BucketPhase {
    fn eq(&self, phase: &TieredPhase) -> bool {
        *self == Self::Tiered(*phase)
    }
}

impl PartialEq<BackupPhase> for BucketPhase {
    fn eq(&self, phase: &BackupPhase) -> bool {
        *self == Self::Backup(*phase)
    }
}

/// The state of a partition that is tiered or backed up, or once was.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct BucketState {
    /// Whether the partition is tiered, has a backup, or neither.
    pub phase: BucketPhase,
    /// Rises whenever all objects are given up or replaced. The bucket manager deletes the objects of
    /// older generations.
    pub generation: u32,
    /// Rises with each change of this state.
    pub version: i64,
    /// The committed log start, which never falls.
    pub log_start: LogStart,
    /// The chain. It exists only in the phase `Active` or as a backup, and only while it ends above the log start.
    pub objects: Option<TieredObjects>,
}

impl BucketState {
    /// The offset at which the next upload begins.
    pub fn tiered_end(&self) -> Offset {
        self.objects.as_ref().map_or(self.log_start.0, |objects| objects.head.name.end)
    }

    /// The size of the batches from the oldest object to the head.
    pub fn remote_bytes(&self) -> u64 {
        self.objects.as_ref().map_or(0, |TieredObjects { head, oldest, .. }| {
            head.bytes_before.saturating_add(head.record_bytes).saturating_sub(oldest.bytes_before)
        })
    }

    /// The size of the objects from the oldest one to the head, including their footers.
    pub fn stored_bytes(&self) -> u64 {
        self.objects.as_ref().map_or(0, |TieredObjects { head, oldest, .. }| {
            head.stored_before.saturating_add(head.size).saturating_sub(oldest.stored_before)
        })
    }

    /// The log start that a replica with this local start shows to clients.
    pub fn effective_start(&self, local: LocalStart) -> LogStart {
        let is_committed = self.phase.is_tiered() && self.phase != TieredPhase::Starting;
        if is_committed { self.log_start } else { self.log_start.max(LogStart(local.0)) }
    }

    /// This state with a log start of at least `start`. The chain is dropped if the log start reaches its end.
    #[must_use]
    pub fn starting_at(&self, start: LogStart) -> Self {
        let log_start = self.log_start.max(start);
        Self { log_start, objects: self.objects.filter(|objects| log_start.0 < objects.head.name.end), ..*self }
    }

    /// Checks that the fields agree with each other.
    ///
    /// # Errors
    /// Returns the first contradiction.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.log_start.0 < 0 {
            return Err("the log start is negative");
        }
        if self.phase == BackupPhase::Restoring && self.objects.is_none() {
            return Err("a restoring partition needs objects");
        }
        let Some(TieredObjects { head, oldest, .. }) = &self.objects else { return Ok(()) };
        let invariants = [
            (
                self.phase == TieredPhase::Active || self.phase.is_backup(),
                "only an active partition or a backup can have objects",
            ),
            (head.name.generation == self.generation, "the head belongs to another generation"),
            ((0..head.name.end).contains(&head.name.base), "the head's range of offsets is invalid"),
            (self.log_start.0 < head.name.end, "the head ends at or below the log start"),
            (oldest.name.base <= self.log_start.0, "the oldest object begins above the log start"),
            (oldest.name.end <= head.name.end, "the oldest object ends above the head"),
        ];
        invariants.iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, broken)| Err(*broken))
    }
}

/// Identifies a snapshot of the cluster metadata in the bucket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SnapshotName {
    /// Rises with each snapshot, from 1.
    pub number: u64,
    /// A random number, which tells the snapshots of two copies of a cluster apart.
    pub id: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A chain from 10 to 40 with ten bytes for each offset, and the log start 15.
    fn state() -> BucketState {
        let entry = |base: Offset| ObjectEntry {
            name: ObjectName { generation: 1, base, end: base + 10, ..ObjectName::default() },
            record_bytes: 100,
            bytes_before: base as u64 * 10,
            ..ObjectEntry::default()
        };
        let objects = Some(TieredObjects { head: entry(30), oldest: entry(10), ..TieredObjects::default() });
        BucketState {
            phase: BucketPhase::Tiered(TieredPhase::Active),
            generation: 1,
            version: 0,
            log_start: LogStart(15),
            objects,
        }
    }

    #[test]
    fn the_tiered_end_follows_a_log_start_that_passes_the_head() {
        for (start, expected) in [(0, (15, 40, 300)), (39, (39, 40, 300)), (40, (40, 40, 0)), (50, (50, 50, 0))] {
            let state = state().starting_at(LogStart(start));
            assert_eq!((state.log_start.0, state.tiered_end(), state.remote_bytes()), expected);
            assert_eq!(state.check(), Ok(()));
        }
    }

    #[test]
    fn the_local_start_counts_only_before_and_after_tiering() {
        use BackupPhase::{Restoring, Uploading};
        use BucketPhase::{Backup, Disabled, Tiered};
        use TieredPhase::{Active, Backfilling, Starting, Stopping};
        for (phase, expected) in [
            (Tiered(Starting), 20),
            (Tiered(Active), 15),
            (Tiered(Stopping), 15),
            (Tiered(Backfilling), 15),
            (Disabled, 20),
            (Backup(Uploading), 20),
            (Backup(Restoring), 20),
        ] {
            let state = BucketState { phase, objects: None, ..state() };
            assert_eq!(state.effective_start(LocalStart(20)), LogStart(expected), "{phase:?}");
            assert_eq!(state.effective_start(LocalStart(5)), LogStart(15), "{phase:?}");
        }
    }

    #[test]
    fn contradictions_are_found() {
        for invalid in [
            BucketState { phase: BucketPhase::Tiered(TieredPhase::Stopping), ..state() },
            BucketState { phase: BucketPhase::Backup(BackupPhase::Restoring), objects: None, ..state() },
            BucketState { generation: 2, ..state() },
            BucketState { log_start: LogStart(9), ..state() },
            BucketState { log_start: LogStart(40), ..state() },
            BucketState { log_start: LogStart(-1), objects: None, ..state() },
        ] {
            assert!(invalid.check().is_err(), "{invalid:?}");
        }
    }
}
