// SPDX-License-Identifier: Apache-2.0
//! A snapshot of a replica's watermarks, together with a reader of its log.
//!
//! A view is taken under the partition's lock, and then used without the lock. All its reads see the same state of the
//! log. They fail once the log has been truncated or closed, because the watermarks then no longer apply. This module
//! must not depend on waiting requests or on writes.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use odradek_log::{AbortedTransaction, DiskAccess, FileRegion, LogSlice, TimestampAndOffset};
use odradek_model::{BucketState, LeaderEpoch, LocalStart, Offset, Timestamp};

use crate::LogReader;
use crate::error::{LeadershipError, ListOffsetsError, ReadError};
use crate::follower::LeaderOffsets;
use crate::isolation::Isolation;
use crate::planted::{Planted, PlantedBug};

/// Requested offset of ListOffsets (client-contract.md, "ListOffsets").
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetSpec {
    /// -1: the end offset for this isolation level.
    Latest,
    /// -2: the log start offset.
    Earliest,
    /// -3: the record with the largest timestamp (KIP-734).
    MaxTimestamp,
    /// -4: the first offset on local disk (KIP-405). Without tiered storage it is the log start offset.
    EarliestLocal,
    /// -5: the last offset in the bucket (KIP-1005).
    LatestTiered,
    /// -6: the first offset that has not been uploaded (KIP-1023).
    EarliestPendingUpload,
    /// 0 or above: the first record with this timestamp or a later one.
    AtTime(Timestamp),
}

/// Result of ListOffsets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListedOffset {
    /// Timestamp of the record; -1 where Kafka returns none.
    pub timestamp: Timestamp,
    /// The offset; -1 if there is none.
    pub offset: Offset,
    /// Leader epoch of the record; `None` if unknown.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl ListedOffset {
    const NONE: Self = Self { timestamp: -1, offset: -1, leader_epoch: None };
}

impl From<TimestampAndOffset> for ListedOffset {
    fn from(found: TimestampAndOffset) -> Self {
        Self { timestamp: found.timestamp, offset: found.offset, leader_epoch: Some(found.leader_epoch) }
    }
}

/// The part of a partition that a consumer may read from the bucket.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoteRange {
    /// The committed state of the partition, which has objects.
    pub state: Arc<BucketState>,
    /// The tiered end, or the visible end if that is lower.
    pub up_to: Offset,
}

/// Where the records at an offset are.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadOutcome<T> {
    /// The local log answers the read.
    Local(T),
    /// The records have to be read from the bucket.
    Remote(RemoteRange),
    /// The records may exist, but this view cannot reach them. The reader has to retry with a later view.
    Pending,
    /// The offset is below the log start.
    Deleted,
}

/// The part of a view that only tiered partitions need.
#[derive(Clone, Debug)]
pub(crate) struct TieredView {
    pub(crate) state: Arc<BucketState>,
    pub(crate) has_all_epochs: bool,
    /// The leader epochs for the special offsets of ListOffsets.
    pub(crate) first_local_epoch: Option<LeaderEpoch>,
    pub(crate) last_tiered_epoch: Option<LeaderEpoch>,
    pub(crate) first_pending_epoch: Option<LeaderEpoch>,
}

/// Result of a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetched {
    /// Whole batches. The first may start below the requested offset.
    pub records: Bytes,
    /// The offset after the last batch; the requested one without records.
    pub next_offset: Offset,
    /// As of the snapshot.
    pub high_watermark: Offset,
    /// As of the snapshot.
    pub last_stable_offset: Offset,
    /// As of the snapshot.
    pub log_start_offset: Offset,
    /// For [`Isolation::ReadCommitted`], the aborted transactions with records among these.
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
}

/// Records in a file, in place of [`Fetched::records`].
#[derive(Debug)]
pub struct Located {
    /// Where they are.
    pub file: FileRegion,
    /// The offset after the last batch.
    pub next_offset: Offset,
    /// As in [`Fetched`].
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
}

/// A copy of the batch at the end of a leader's log, for followers that keep up.
#[derive(Clone, Debug)]
pub(crate) struct LastBatch {
    pub(crate) offsets: Range<Offset>,
    pub(crate) bytes: Bytes,
    /// The generation of the log that has the batch.
    pub(crate) generation: u64,
}

/// A replica's watermarks at one moment, and a reader of its log.
#[derive(Clone, Debug)]
pub struct PartitionView {
    pub(crate) reader: LogReader,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) epoch_start_offset: Offset,
    pub(crate) log_start_offset: Offset,
    pub(crate) log_start_epoch: Option<LeaderEpoch>,
    pub(crate) local_start: LocalStart,
    /// Boxed, since every fetch of an ordinary partition would pay for its size.
    pub(crate) tiered: Option<Box<TieredView>>,
    pub(crate) high_watermark: Offset,
    pub(crate) last_stable_offset: Offset,
    pub(crate) log_end_offset: Offset,
    /// The log's removal offset, against which a follower's fetch was validated.
    pub(crate) removal_offset: Offset,
    pub(crate) awaits_log_start: bool,
    pub(crate) is_follower_settled: bool,
    pub(crate) awaits_records: bool,
    /// All that the follower lacks, if that is in memory.
    pub(crate) last_batch: Option<LastBatch>,
    pub(crate) planted: Planted,
}

impl PartitionView {
    /// Leader epoch of the snapshot.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Records below this offset are committed.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// All transactions below this offset have ended, and their end is committed.
    pub fn last_stable_offset(&self) -> Offset {
        self.last_stable_offset
    }

    /// The offset after the last record, committed or not.
    pub fn log_end_offset(&self) -> Offset {
        self.log_end_offset
    }

    /// The first offset that clients can read, from the volume or from the bucket.
    pub fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// The first offset on this volume. It is below the log start until the replica has removed the deleted records.
    pub fn local_start(&self) -> LocalStart {
        self.local_start
    }

    /// The committed state of tiered storage; `None` if the partition was never tiered, or no longer is.
    pub fn tiered(&self) -> Option<&Arc<BucketState>> {
        self.tiered.as_ref().map(|tiered| &tiered.state)
    }

    /// Whether the replica knows the leader epochs down to the log start. Only a tiered one can lack them.
    pub fn has_all_epochs(&self) -> bool {
        self.tiered.as_ref().is_none_or(|tiered| tiered.has_all_epochs)
    }

    /// Where a consumer finds the records at `offset`. An offset beyond the end of the partition counts as local, and its read
    /// fails. Does no I/O.
    pub fn source_of(&self, offset: Offset, isolation: Isolation) -> ReadOutcome<()> {
        if offset < self.log_start_offset {
            return ReadOutcome::Deleted;
        }
        let Some(state) = self.tiered() else { return ReadOutcome::Local(()) };
        if self.log_end_offset < offset && offset <= state.tiered_end() {
            return ReadOutcome::Pending;
        }
        if offset >= self.visible_end(isolation) {
            return ReadOutcome::Local(());
        }
        if offset < self.local_start.0 {
            return self.remote_range(offset, isolation).map_or(ReadOutcome::Pending, ReadOutcome::Remote);
        }
        // The consumer may have read a value from the bucket whose tombstone this log has removed.
        let may_lack_tombstone = offset < self.removal_offset && self.local_start.0 > self.log_start_offset;
        if may_lack_tombstone || self.reader.is_damaged_at(offset) {
            return self.remote_range(offset, isolation).map_or(ReadOutcome::Local(()), ReadOutcome::Remote);
        }
        ReadOutcome::Local(())
    }

    /// The visible records in the bucket, if they include `offset`.
    fn remote_range(&self, offset: Offset, isolation: Isolation) -> Option<RemoteRange> {
        let state = self.tiered().filter(|state| state.objects.is_some())?;
        let up_to = state.tiered_end().min(self.visible_end(isolation));
        (offset < up_to).then(|| RemoteRange { state: Arc::clone(state), up_to })
    }

    fn is_local(&self, offset: Offset, isolation: Isolation) -> bool {
        matches!(self.source_of(offset, isolation), ReadOutcome::Local(()))
    }

    /// Whether the follower that this view is for has to get the log start at once, also without records: a DeleteRecords
    /// request, or its return to the ISR, waits until it reports that offset.
    pub fn awaits_log_start(&self) -> bool {
        self.awaits_log_start
    }

    /// Whether the follower that this view is for has to get its records at once, however few they are: a hand-over waits for it.
    pub fn awaits_records(&self) -> bool {
        self.awaits_records
    }

    /// Whether the follower that this view is for is in sync and has both ends of the log, and no deletion waits.
    pub fn is_follower_settled(&self) -> bool {
        self.is_follower_settled
    }

    fn last_batch_at(&self, offset: Offset) -> Option<&LastBatch> {
        self.last_batch
            .as_ref()
            .filter(|batch| batch.offsets.start == offset && batch.generation == self.reader.generation())
    }

    /// The end offset for consumers.
    pub fn visible_end(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable_offset,
        }
    }

    /// Compares the leader epoch of a request; `None` matches any.
    ///
    /// # Errors
    /// Returns [`LeadershipError::Fenced`] if the requested epoch is older than the view's, and
    /// [`LeadershipError::Unknown`] if it is newer.
    pub fn check_epoch(&self, requested: Option<LeaderEpoch>) -> Result<(), LeadershipError> {
        check_epoch(self.leader_epoch, requested)
    }

    /// Whether [`Self::read`] from `offset` is likely to wait for the disk. Only [`DiskAccess::CachedOnly`] rules that out.
    pub fn may_block(&self, offset: Offset, isolation: Isolation) -> bool {
        offset < self.visible_end(isolation) && self.is_local(offset, isolation) && !self.reader.is_hot(offset)
    }

    /// As [`Self::may_block`], for [`Self::read_for_follower`].
    pub fn may_block_for_follower(&self, offset: Offset) -> bool {
        offset < self.log_end_offset && self.last_batch_at(offset).is_none() && !self.reader.is_hot(offset)
    }

    /// Reads batches from `offset` up to the end for this isolation level, at most `max_bytes`. With
    /// `first_batch_always` the first batch is returned even if it is larger. Between the visible end and the log
    /// end there are no records and no error (client-contract.md, "Fetch").
    ///
    /// # Errors
    /// Fails if `offset` is above the log end, the records are unreadable and not in the bucket, or the log was truncated
    /// or closed after the view was taken. Unless the partition is tiered, it also fails if they were deleted since.
    pub fn read(
        &self,
        offset: Offset,
        max_bytes: usize,
        isolation: Isolation,
        first_batch_always: bool,
    ) -> Result<ReadOutcome<Fetched>, ReadError> {
        self.read_with(offset, max_bytes, isolation, first_batch_always, DiskAccess::MayBlock)
    }

    /// Like [`Self::read`], but waits for the disk only if `access` allows it.
    ///
    /// # Errors
    /// Fails in the same cases, and with `NotCached` instead of waiting.
    pub fn read_with(
        &self,
        offset: Offset,
        max_bytes: usize,
        isolation: Isolation,
        first_batch_always: bool,
        access: DiskAccess,
    ) -> Result<ReadOutcome<Fetched>, ReadError> {
        use odradek_log::ReadError::{CorruptAbortedIndex, CorruptBatch, Damaged, OffsetOutOfRange};
        match self.source_of(offset, isolation) {
            ReadOutcome::Local(()) if offset > self.log_end_offset => return Err(self.out_of_range(offset)),
            ReadOutcome::Local(()) => {}
            ReadOutcome::Remote(range) => return Ok(ReadOutcome::Remote(range)),
            ReadOutcome::Pending => return Ok(ReadOutcome::Pending),
            ReadOutcome::Deleted => return Ok(ReadOutcome::Deleted),
        }
        match self.read_visible(offset, max_bytes, isolation, first_batch_always, access) {
            // The segment has left the volume since the view was taken.
            Err(ReadError::Log(OffsetOutOfRange { .. })) if self.tiered.is_some() => Ok(ReadOutcome::Pending),
            Err(error @ ReadError::Log(Damaged(_) | CorruptBatch { .. } | CorruptAbortedIndex { .. })) => {
                self.remote_range(offset, isolation).map(ReadOutcome::Remote).ok_or(error)
            }
            read => read.map(ReadOutcome::Local),
        }
    }

    /// Like [`Self::read`], for topics that cannot be tiered.
    ///
    /// # Errors
    /// Fails in the same cases, and if `offset` is below the log start or its records are not on the volume.
    pub fn read_local(
        &self,
        offset: Offset,
        max_bytes: usize,
        isolation: Isolation,
        first_batch_always: bool,
    ) -> Result<Fetched, ReadError> {
        match self.read(offset, max_bytes, isolation, first_batch_always)? {
            ReadOutcome::Local(fetched) => Ok(fetched),
            ReadOutcome::Remote(_) | ReadOutcome::Pending => Err(ReadError::NotLocal),
            ReadOutcome::Deleted => Err(self.out_of_range(offset)),
        }
    }

    fn out_of_range(&self, offset: Offset) -> ReadError {
        odradek_log::ReadError::OffsetOutOfRange { offset, start: self.log_start_offset, end: self.log_end_offset }
            .into()
    }

    fn read_visible(
        &self,
        offset: Offset,
        max_bytes: usize,
        isolation: Isolation,
        first_batch_always: bool,
        access: DiskAccess,
    ) -> Result<Fetched, ReadError> {
        let mut fetched =
            self.read_up_to(self.visible_end(isolation), offset, max_bytes, first_batch_always, access)?;
        if isolation == Isolation::ReadCommitted {
            let aborted = if fetched.records.is_empty() {
                Vec::new()
            } else if self.planted.has(PlantedBug::AbortedFromLaterState) {
                self.reader.snapshot(self.reader.generation()).aborted_transactions(offset, fetched.next_offset)?
            } else if access == DiskAccess::CachedOnly {
                let loaded = self.reader.loaded_aborted_transactions(offset, fetched.next_offset);
                loaded.ok_or(odradek_log::ReadError::NotCached)?
            } else {
                self.reader.aborted_transactions(offset, fetched.next_offset)?
            };
            fetched.aborted_transactions = Some(aborted);
        }
        Ok(fetched)
    }

    /// The aborted transactions with records among these offsets, which must be below the last stable offset. May block
    /// on the disk.
    ///
    /// # Errors
    /// Fails if an index of aborted transactions cannot be read or has left the volume of a tiered partition, or if the log
    /// was truncated or closed after the view was taken.
    pub fn aborted_transactions(&self, offsets: Range<Offset>) -> Result<Vec<AbortedTransaction>, ReadError> {
        let aborted = self.reader.aborted_transactions(offsets.start, offsets.end);
        // The log takes the offsets below its start for deleted, and would let their aborted records pass as committed.
        if self.tiered.is_some() && offsets.start.max(self.log_start_offset) < self.reader.local_start().0 {
            return Err(ReadError::NotLocal);
        }
        Ok(aborted?)
    }

    /// The place in a file of what [`Self::read`] would return, if that is at least `least` bytes and can be sent
    /// without waiting for the disk. `None` otherwise, also for errors; [`Self::read`] returns
    /// them.
    pub fn locate(&self, offset: Offset, max_bytes: usize, isolation: Isolation, least: usize) -> Option<Located> {
        if !self.is_local(offset, isolation) {
            return None;
        }
        let (file, next_offset) = self.reader.locate(offset, max_bytes, self.visible_end(isolation), least)?;
        let aborted_transactions = match isolation {
            Isolation::ReadUncommitted => None,
            Isolation::ReadCommitted => Some(self.reader.loaded_aborted_transactions(offset, next_offset)?),
        };
        Some(Located { file, next_offset, aborted_transactions })
    }

    /// Reads batches from `offset` up to the log end, committed or not, for a follower whose fetch was valid
    /// ([`crate::Partition::follower_fetch`]).
    ///
    /// # Errors
    /// Fails if `offset` is outside the log, the records are damaged or unreadable, or the log was truncated or closed
    /// after the view was taken.
    pub fn read_for_follower(
        &self,
        offset: Offset,
        max_bytes: usize,
        first_batch_always: bool,
    ) -> Result<Fetched, ReadError> {
        self.read_for_follower_with(offset, max_bytes, first_batch_always, DiskAccess::MayBlock)
    }

    /// Like [`Self::read_for_follower`], but waits for the disk only if `access` allows it.
    ///
    /// # Errors
    /// Fails in the same cases, and with `NotCached` instead of waiting.
    pub fn read_for_follower_with(
        &self,
        offset: Offset,
        max_bytes: usize,
        first_batch_always: bool,
        access: DiskAccess,
    ) -> Result<Fetched, ReadError> {
        let fetched = self.read_up_to(self.log_end_offset, offset, max_bytes, first_batch_always, access)?;
        if self.has_new_removals(offset) {
            return Ok(Fetched { records: Bytes::new(), next_offset: offset, ..fetched });
        }
        Ok(fetched)
    }

    /// Whether compaction has removed a tombstone or a marker from `offset` on since the view was taken. A follower must
    /// not get past the gap before its fetch is validated again. To be called after the read.
    fn has_new_removals(&self, offset: Offset) -> bool {
        self.reader.removal_offset() > self.removal_offset.max(offset)
    }

    /// The batches from `offset` on that end at or before `up_to`; none if `offset` is there already.
    fn read_up_to(
        &self,
        up_to: Offset,
        offset: Offset,
        max_bytes: usize,
        first_batch_always: bool,
        access: DiskAccess,
    ) -> Result<Fetched, ReadError> {
        let (records, next_offset) = if offset < up_to && (max_bytes > 0 || first_batch_always) {
            let slice = if let Some(batch) = self.last_batch_at(offset).filter(|batch| batch.offsets.end <= up_to) {
                let fits = first_batch_always || batch.bytes.len() <= max_bytes;
                let (bytes, next_offset) =
                    if fits { (batch.bytes.clone(), batch.offsets.end) } else { (Bytes::new(), offset) };
                LogSlice { bytes, base_offset: offset, next_offset }
            } else if self.planted.has(PlantedBug::ViewOutlivesTruncation) {
                self.reader.snapshot(self.reader.generation()).read(offset, max_bytes, up_to, first_batch_always)?
            } else {
                self.reader.read_with(offset, max_bytes, up_to, first_batch_always, access)?
            };
            (slice.bytes, slice.next_offset)
        } else {
            (Bytes::new(), offset)
        };
        Ok(Fetched {
            records,
            next_offset,
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable_offset,
            log_start_offset: self.log_start_offset,
            aborted_transactions: None,
        })
    }

    /// As [`Self::locate`], for [`Self::read_for_follower`]. A truncation revokes the region, but may change
    /// bytes that are in the buffer of the socket. The follower detects this by the checksums, and because it refuses
    /// batches of a later epoch than its leader's and of an earlier epoch than the batch before.
    pub fn locate_for_follower(&self, offset: Offset, max_bytes: usize, least: usize) -> Option<(FileRegion, Offset)> {
        if self.last_batch_at(offset).is_some_and(|batch| batch.bytes.len() < least) {
            return None;
        }
        self.reader
            .locate_for_follower(offset, max_bytes, self.log_end_offset, least)
            .filter(|_| !self.has_new_removals(offset))
    }

    /// Looks up an offset. The searches by timestamp cover only the local records, and may block on the disk.
    ///
    /// # Errors
    /// Returns [`ListOffsetsError::NotAvailable`] if the result depends on the high watermark and that has not reached
    /// the start of the leader epoch yet (KIP-207). A search by timestamp also fails if the log cannot be read.
    pub fn list_offset(&self, spec: OffsetSpec, isolation: Isolation) -> Result<ListedOffset, ListOffsetsError> {
        let (start, up_to, tiered) = (self.log_start_offset, self.visible_end(isolation), self.tiered.as_deref());
        let listed = |offset, leader_epoch| ListedOffset { timestamp: -1, offset, leader_epoch };
        match spec {
            OffsetSpec::Earliest => Ok(listed(start, self.log_start_epoch)),
            OffsetSpec::EarliestLocal => {
                let epoch = tiered.map_or(self.log_start_epoch, |tiered| tiered.first_local_epoch);
                Ok(listed(self.local_start.0.max(start), epoch))
            }
            OffsetSpec::LatestTiered => Ok(match tiered.filter(|tiered| tiered.state.objects.is_some()) {
                Some(tiered) => listed(tiered.state.tiered_end() - 1, tiered.last_tiered_epoch),
                None => ListedOffset::NONE,
            }),
            OffsetSpec::EarliestPendingUpload => {
                Ok(match tiered.filter(|tiered| tiered.state.phase.is_switched_on()) {
                    Some(tiered) => listed(tiered.state.tiered_end().max(start), tiered.first_pending_epoch),
                    None => ListedOffset::NONE,
                })
            }
            OffsetSpec::Latest => {
                self.check_committed()?;
                Ok(ListedOffset { timestamp: -1, offset: up_to, leader_epoch: Some(self.leader_epoch) })
            }
            OffsetSpec::MaxTimestamp => {
                self.check_committed()?;
                Ok(self.reader.max_timestamp_in(start..up_to)?.map_or(ListedOffset::NONE, ListedOffset::from))
            }
            OffsetSpec::AtTime(timestamp) => {
                self.check_committed()?;
                Ok(self
                    .reader
                    .offset_for_time_in(timestamp, start..up_to)?
                    .map_or(ListedOffset::NONE, ListedOffset::from))
            }
        }
    }

    /// Both ends of the log, as a follower asks for them.
    pub fn leader_offsets(&self) -> LeaderOffsets {
        LeaderOffsets {
            log_start: self.log_start_offset(),
            start_epoch: self.log_start_epoch,
            log_end: self.log_end_offset(),
        }
    }

    fn check_committed(&self) -> Result<(), ListOffsetsError> {
        if self.high_watermark < self.epoch_start_offset { Err(ListOffsetsError::NotAvailable) } else { Ok(()) }
    }
}

/// KIP-320.
pub(crate) fn check_epoch(current: LeaderEpoch, requested: Option<LeaderEpoch>) -> Result<(), LeadershipError> {
    match requested {
        Some(requested) if requested < current => Err(LeadershipError::Fenced { requested, current }),
        Some(requested) if requested > current => Err(LeadershipError::Unknown { requested, current }),
        _ => Ok(()),
    }
}
