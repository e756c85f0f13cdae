// SPDX-License-Identifier: Apache-2.0
//! A snapshot of a replica's watermarks, together with a reader of its log.
//!
//! A view is taken under the partition's lock, and then used without the lock. All its reads see the same state of the
//! log. They fail once the log has been truncated or closed, because the watermarks then no longer apply. This module
//! must not depend on waiting requests or on writes.

use std::ops::Range;

use bytes::Bytes;
use odradek_log::{AbortedTransaction, FileRegion, LogSlice, TimestampAndOffset};
use odradek_model::{LeaderEpoch, Offset, Timestamp};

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
    pub(crate) high_watermark: Offset,
    pub(crate) last_stable_offset: Offset,
    pub(crate) log_end_offset: Offset,
    /// The log's removal offset, against which a follower's fetch was validated.
    pub(crate) removal_offset: Offset,
    pub(crate) awaits_log_start: bool,
    pub(crate) is_follower_settled: bool,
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

    /// The first offset. A read fails if its records have been deleted since.
    pub fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// Whether the follower that this view is for has to get the log start at once, also without records: a DeleteRecords
    /// request, or its return to the ISR, waits until it reports that offset.
    pub fn awaits_log_start(&self) -> bool {
        self.awaits_log_start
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

    /// Whether [`Self::read`] from `offset` may wait for the disk, and so needs a thread that may block.
    pub fn may_block(&self, offset: Offset, isolation: Isolation) -> bool {
        offset < self.visible_end(isolation) && !self.reader.is_hot(offset)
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
    /// Fails if `offset` is outside the log, the records are damaged or unreadable, or the log was truncated or closed
    /// after the view was taken.
    pub fn read_local(
        &self,
        offset: Offset,
        max_bytes: usize,
        isolation: Isolation,
        first_batch_always: bool,
    ) -> Result<Fetched, ReadError> {
        let start = self.log_start_offset();
        if offset < start || offset > self.log_end_offset {
            return Err(odradek_log::ReadError::OffsetOutOfRange { offset, start, end: self.log_end_offset }.into());
        }
        let mut fetched = self.read_up_to(self.visible_end(isolation), offset, max_bytes, first_batch_always)?;
        if isolation == Isolation::ReadCommitted {
            let aborted = if fetched.records.is_empty() {
                Vec::new()
            } else if self.planted.has(PlantedBug::AbortedFromLaterState) {
                self.reader.snapshot(self.reader.generation()).aborted_transactions(offset, fetched.next_offset)?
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
    /// Fails if an index of aborted transactions cannot be read, or the log was truncated or closed after the view was
    /// taken.
    pub fn aborted_transactions(&self, offsets: Range<Offset>) -> Result<Vec<AbortedTransaction>, ReadError> {
        Ok(self.reader.aborted_transactions(offsets.start, offsets.end)?)
    }

    /// The place in a file of what [`Self::read`] would return, if that is at least `least` bytes and can be sent
    /// without waiting for the disk. `None` otherwise, also for errors; [`Self::read`] returns
    /// them.
    pub fn locate(&self, offset: Offset, max_bytes: usize, isolation: Isolation, least: usize) -> Option<Located> {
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
        let fetched = self.read_up_to(self.log_end_offset, offset, max_bytes, first_batch_always)?;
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
                self.reader.read(offset, max_bytes, up_to, first_batch_always)?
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

    /// Looks up an offset. May block on the disk for timestamps.
    ///
    /// # Errors
    /// Returns [`ListOffsetsError::NotAvailable`] if the result depends on the high watermark and that has not reached
    /// the start of the leader epoch yet (KIP-207). A search by timestamp also fails if the log cannot be read.
    pub fn list_offset(&self, spec: OffsetSpec, isolation: Isolation) -> Result<ListedOffset, ListOffsetsError> {
        let up_to = self.visible_end(isolation);
        match spec {
            OffsetSpec::Earliest | OffsetSpec::EarliestLocal => {
                let offset = self.log_start_offset();
                Ok(ListedOffset { timestamp: -1, offset, leader_epoch: self.log_start_epoch })
            }
            OffsetSpec::LatestTiered | OffsetSpec::EarliestPendingUpload => Ok(ListedOffset::NONE),
            OffsetSpec::Latest => {
                self.check_committed()?;
                Ok(ListedOffset { timestamp: -1, offset: up_to, leader_epoch: Some(self.leader_epoch) })
            }
            OffsetSpec::MaxTimestamp => {
                self.check_committed()?;
                Ok(self.reader.max_timestamp(up_to)?.map_or(ListedOffset::NONE, ListedOffset::from))
            }
            OffsetSpec::AtTime(timestamp) => {
                self.check_committed()?;
                Ok(self.reader.offset_for_time(timestamp, up_to)?.map_or(ListedOffset::NONE, ListedOffset::from))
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
