// SPDX-License-Identifier: Apache-2.0
//! The interface to the durable state of a quorum member: its promise, the voter sets that it knows, and its copy of
//! the metadata log.
//!
//! Each change is fsynced before the call returns. A failed fsync is fatal and never retried
//! (docs/protocol/coordination.md, "Directory identity"). Must not depend on the content of records.

use std::fmt::Display;

use bytes::Bytes;
use odradek_model::{BrokerIncarnation, ControllerEpoch, LogPosition, Offset, Promise, Voter};

use super::VoterSet;
use crate::LeaseView;

/// Identifies one write of the Lease.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaseRevision {
    /// The uid of the Lease object.
    pub uid: String,
    /// The controller epoch.
    pub epoch: ControllerEpoch,
    /// The sequence, which each write of a broker raises.
    pub sequence: i64,
}

impl LeaseRevision {
    /// The revision of a view.
    pub fn of(view: &LeaseView) -> Self {
        Self { uid: view.uid.clone(), epoch: view.epoch, sequence: view.sequence }
    }

    /// Orders revisions: by sequence first, since other software may raise the epoch, also in a Lease that was rolled
    /// back.
    pub fn order(&self) -> (i64, ControllerEpoch) {
        (self.sequence, self.epoch)
    }

    /// Whether the view can show the Lease in this revision or a later one. Otherwise it was rolled back or replaced.
    pub fn is_followed_by(&self, view: &LeaseView) -> bool {
        view.epoch >= self.epoch && view.sequence >= self.sequence
    }
}

/// A voter set that the Lease named, or that was sent to it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredVoterSet {
    /// The revision that named the set; of a pending set, the revision that the change is based on.
    pub revision: LeaseRevision,
    pub voters: VoterSet,
}

/// The voter sets that a broker stores, for the recovery of a lost Lease.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VoterSets {
    /// The newest set seen in the Lease; `None` before the first.
    pub newest: Option<StoredVoterSet>,
    /// The sets that this broker sent as controller and whose outcome is unknown. At most one: there is one change at a
    /// time, and each later acquisition settles it.
    pub pending: Vec<StoredVoterSet>,
}

impl VoterSets {
    /// Whether this voter is the sole voter. Its log then has all committed records. Only the sole voter itself can add
    /// another voter, and that set would be pending.
    pub fn has_sole_voter(&self, voter: Voter) -> bool {
        let only = |set: &StoredVoterSet| set.voters.len() == 1 && set.voters.contains(&voter);
        self.pending.is_empty() && self.newest.as_ref().is_some_and(only)
    }
}

/// The records of one append, as sent between brokers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogBatch {
    /// The epoch of the controller that appended it.
    pub epoch: ControllerEpoch,
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The offset after its last record.
    pub end_offset: Offset,
    /// The storage's encoding, with a checksum. Storage refuses bytes that are damaged or contradict the other fields.
    pub bytes: Bytes,
}

/// An error of the storage.
pub trait StorageError: Display {
    /// Whether the state on disk is unknown, so that the process must stop. Otherwise nothing was changed.
    fn is_fatal(&self) -> bool;

    /// Whether the records themselves are refused, such as too many. Then the disk may be in order.
    fn is_refusal(&self) -> bool {
        false
    }
}

/// The durable state of a member.
pub trait QuorumStorage {
    /// Records that a controller appends; opaque to the quorum.
    type Records: ?Sized;
    /// The storage's error.
    type Error: StorageError;

    /// The end of the log. All records below it are fsynced.
    fn position(&self) -> LogPosition;

    /// The start of the log, which is the end of the snapshot. The snapshot has committed records only.
    fn start(&self) -> LogPosition;

    /// The end of this epoch in the log, or of the highest epoch below it. The default if the log has no such epoch.
    fn epoch_end(&self, epoch: ControllerEpoch) -> LogPosition;

    /// The stored promise.
    fn promised(&self) -> &Promise;

    /// Promises the epoch to the holder. `Ok(false)` if a higher epoch, or this epoch to another holder, is promised.
    ///
    /// # Errors
    /// Fails if the promise cannot be stored durably.
    fn promise(&mut self, epoch: ControllerEpoch, holder: &BrokerIncarnation) -> Result<bool, Self::Error>;

    /// Whether this storage replaces a damaged one, and may lack promises and records that the voter has acknowledged
    /// (coordination.md, "Damaged metadata").
    fn is_rebuilding(&self) -> bool;

    /// Records that the log has caught up with a controller, which ends [`Self::is_rebuilding`].
    ///
    /// # Errors
    /// Fails if the end of the rebuild cannot be stored durably.
    fn complete_rebuild(&mut self) -> Result<(), Self::Error>;

    /// The stored voter sets.
    fn voter_sets(&self) -> &VoterSets;

    /// Replaces the stored voter sets.
    ///
    /// # Errors
    /// Fails if the voter sets cannot be stored durably.
    fn store_voter_sets(&mut self, sets: VoterSets) -> Result<(), Self::Error>;

    /// Appends records as one batch of the promised epoch.
    ///
    /// # Errors
    /// Fails if the batch is too large, or cannot be stored durably.
    fn append(&mut self, epoch: ControllerEpoch, records: &Self::Records) -> Result<(), Self::Error>;

    /// Appends the epoch record of a new controller (coordination.md, "Starting an epoch"). It names the voters
    /// that an administrator excluded, if the epoch begins without them, so that the consequences for the metadata
    /// are committed together with the epoch.
    ///
    /// # Errors
    /// Fails if the record cannot be stored durably.
    fn append_epoch_record(
        &mut self,
        epoch: ControllerEpoch,
        holder: &BrokerIncarnation,
        excluded_voters: &VoterSet,
    ) -> Result<(), Self::Error>;

    /// Appends batches of another broker, which follow this log without a gap, with one write and one fsync. Their size
    /// is at most [`super::QuorumSettings::max_response_bytes`] or one batch.
    ///
    /// # Errors
    /// Fails if the batches are malformed or cannot be stored durably. Malformed bytes change nothing and are not
    /// fatal.
    fn append_batches(&mut self, batches: &[LogBatch]) -> Result<(), Self::Error>;

    /// Reads batches from the offset on, which is a batch boundary at or after [`Self::start`]: at least one if
    /// there is one, then as many as fit.
    ///
    /// # Errors
    /// Fails if no batch begins at `from`, or if the log is corrupt or unreadable.
    fn read(&self, from: Offset, max_bytes: usize) -> Result<Vec<LogBatch>, Self::Error>;

    /// Truncates the log to the batch boundary at or below the offset.
    ///
    /// # Errors
    /// Fails if the log is corrupt, or if the truncation cannot be made durable.
    fn truncate_to(&mut self, end: Offset) -> Result<(), Self::Error>;

    /// Length of the snapshot at [`Self::start`], 0 without one.
    fn snapshot_bytes(&self) -> u64;

    /// Reads a part of the snapshot.
    ///
    /// # Errors
    /// Fails if the stored snapshot cannot be opened or read.
    fn read_snapshot(&self, at: u64, max_bytes: usize) -> Result<Bytes, Self::Error>;

    /// Replaces the log by another broker's snapshot, atomically.
    ///
    /// # Errors
    /// Fails if the snapshot is malformed or cannot be stored durably. Malformed bytes change nothing and are not
    /// fatal.
    fn install_snapshot(&mut self, bytes: &[u8]) -> Result<(), Self::Error>;
}
