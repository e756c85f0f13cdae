// SPDX-License-Identifier: Apache-2.0
//! Reads and searches a partition whose older records may be only in tiered storage (KIP-405).
//!
//! A [`PartitionView`] reads the local log, and says when a record is in the bucket instead. This module then asks the
//! broker's cache of remote blocks. Only a search waits for the store. A read starts the load and reports that the records
//! are pending, which a caller must never mistake for offsets without records.
use std::cmp::Reverse;
use std::sync::Arc;

use bytes::Bytes;
use odradek_log::DiskAccess;
use odradek_model::{Account, Offset, TopicIdPartition};
use odradek_partition::{Fetched, Isolation, ListedOffset, PartitionView, ReadError, ReadOutcome, RemoteRange};
use odradek_records::{UnreadCounter, UnreadRecords};
use odradek_replication_tasks::Replica;
use odradek_tiering_tasks::Tiering;
use odradek_tiering_tasks::bucket::RemoteError;
use odradek_tiering_tasks::reads::{ReadPattern, RemoteBatches, RemoteRead, RemoteReads, RemoteRequest, TimeQuery};
use odradek_wire::ErrorCode;
use tokio::sync::Notify;

use crate::error_table::{leadership_code, remote_code};

/// Reads on behalf of one account.
#[derive(Clone, Debug)]
pub(crate) struct TieredReader {
    /// `None` on a broker without a store, where remote records stay pending.
    remote: Option<Arc<RemoteReads>>,
    account: Account,
    wake: Option<Arc<Notify>>,
}

/// The arguments of [`PartitionView::read`], and what a remote read needs in addition.
#[derive(Clone, Copy)]
pub(crate) struct ReadRequest {
    pub(crate) key: TopicIdPartition,
    pub(crate) offset: Offset,
    pub(crate) max_bytes: usize,
    pub(crate) isolation: Isolation,
    pub(crate) first_batch_always: bool,
    pub(crate) pattern: ReadPattern,
}

/// What a read has found.
pub(crate) enum TieredRead {
    Local(Fetched),
    /// Empty only if the first batch does not fit. The aborted transactions are listed for both isolation levels.
    Remote(RemoteBatches),
    /// The partition has no batch from the requested offset up to this higher one.
    Gap {
        next_offset: Offset,
    },
    /// There may be records, but they are not available yet.
    Pending,
    /// The object with the records is missing or damaged. The cache has logged that and raised the alert.
    Unreadable(RemoteError),
    /// The offset is below the log start.
    Deleted,
}

impl TieredReader {
    /// A reader for the broker's own work.
    pub(crate) fn new(tiering: Option<&Tiering>) -> Self {
        Self { remote: tiering.map(|tiering| Arc::clone(tiering.reads())), account: Account::COMMON, wake: None }
    }

    pub(crate) fn for_account(self, account: Account) -> Self {
        Self { account, ..self }
    }

    /// Notifies `wake` when the load for a pending read has ended. Records can also be pending without a load, for
    /// example while the metadata is late, so the caller still needs a timer.
    pub(crate) fn waking(self, wake: &Arc<Notify>) -> Self {
        Self { wake: Some(Arc::clone(wake)), ..self }
    }

    /// How often earlier requests have missed the records that are pending for this one.
    pub(crate) fn earlier_misses(&self) -> u32 {
        self.remote.as_ref().zip(self.wake.as_ref()).map_or(0, |(remote, wake)| remote.earlier_misses(wake))
    }

    /// May block on the disk, but never on the store.
    pub(crate) fn read(&self, view: &PartitionView, request: ReadRequest) -> Result<TieredRead, ReadError> {
        self.read_with(view, request, DiskAccess::MayBlock)
    }

    /// Like [`Self::read`], but fails with `NotCached` if it needs the disk and `access` forbids that.
    pub(crate) fn read_with(
        &self,
        view: &PartitionView,
        request: ReadRequest,
        access: DiskAccess,
    ) -> Result<TieredRead, ReadError> {
        let ReadRequest { offset, max_bytes, isolation, first_batch_always, .. } = request;
        Ok(match view.read_with(offset, max_bytes, isolation, first_batch_always, access)? {
            ReadOutcome::Local(fetched) => TieredRead::Local(fetched),
            ReadOutcome::Remote(range) => self.read_remote(range, request),
            ReadOutcome::Pending => TieredRead::Pending,
            ReadOutcome::Deleted => TieredRead::Deleted,
        })
    }

    fn read_remote(&self, range: RemoteRange, request: ReadRequest) -> TieredRead {
        let ReadRequest { key, offset, max_bytes, first_batch_always, pattern, .. } = request;
        let Some(remote) = &self.remote else { return TieredRead::Pending };
        if max_bytes == 0 && !first_batch_always {
            return TieredRead::Remote(RemoteBatches {
                records: Bytes::new(),
                next_offset: offset,
                aborted: Vec::new(),
            });
        }
        let account = self.account.clone();
        let request = RemoteRequest { key, range, offset, max_bytes, first_batch_always, pattern, account };
        match remote.read(&request, self.wake.as_ref()) {
            RemoteRead::Ready(batches) => {
                assert!(!first_batch_always || !batches.records.is_empty(), "the first batch is always returned");
                TieredRead::Remote(batches)
            }
            RemoteRead::Gap { next_offset } => {
                assert!(next_offset > offset, "a gap contains the requested offset");
                TieredRead::Gap { next_offset }
            }
            RemoteRead::Pending => TieredRead::Pending,
            RemoteRead::Failed(error) => TieredRead::Unreadable(error),
        }
    }

    /// Counts unread records for a lag. If they begin in the bucket, the result contains at most the timestamp of their
    /// first block. `None` if the replica does not lead, or its log is unreadable, which fetches report. Blocks on the disk.
    pub(crate) fn count_unread(&self, replica: &Replica, counter: &UnreadCounter) -> Option<UnreadRecords> {
        let view = replica.view(None).ok()?;
        let Some(offset) = counter.next_offset().filter(|_| view.tiered().is_some()) else {
            return replica.count_unread(counter).ok();
        };
        let unknown = UnreadRecords { skipped: 0, is_exact: false, first: None, may_have_earlier: false };
        Some(match view.source_of(offset, Isolation::ReadUncommitted) {
            ReadOutcome::Local(()) => {
                let counted = replica.count_unread(counter).ok()?;
                // A segment that was deleted meanwhile would have counted as offsets without records.
                if replica.view(None).ok()?.local_start().0 <= offset { counted } else { unknown }
            }
            ReadOutcome::Remote(range) => {
                let timestamp =
                    self.remote.as_ref().and_then(|remote| remote.block_timestamp(replica.key(), &range, offset));
                UnreadRecords { first: timestamp.map(|timestamp| (offset, timestamp)), ..unknown }
            }
            ReadOutcome::Pending | ReadOutcome::Deleted => unknown,
        })
    }

    /// Searches the bucket, and returns the result for the whole log. The caller needs a deadline.
    pub(crate) async fn search(&self, search: &RemoteSearch) -> Result<ListedOffset, ErrorCode> {
        let remote = self.remote.as_ref().ok_or(ErrorCode::RequestTimedOut)?;
        let found = remote.search(search.key, &search.range, search.local.query, &self.account).await;
        search.local.combine(found.map_err(|error| remote_code(&error))?.map(ListedOffset::from))
    }
}

/// The part of a search by timestamp that needs the store.
pub(crate) struct RemoteSearch {
    key: TopicIdPartition,
    range: RemoteRange,
    local: LocalResult,
}

impl RemoteSearch {
    /// What remains to be done after `searched` has returned `found` from the local log. `None` if that is the result for
    /// the whole log. Fails with a retriable code if some offsets can be searched neither locally nor in the bucket.
    pub(crate) fn after_local(
        replica: &Replica,
        searched: &PartitionView,
        query: TimeQuery,
        isolation: Isolation,
        found: ListedOffset,
    ) -> Result<Option<Self>, ErrorCode> {
        if searched.tiered().is_none() {
            return Ok(None);
        }
        // The objects of a new view also cover the segments that were deleted during the local search.
        let view = replica.replica_view(Some(searched.leader_epoch())).map_err(|error| leadership_code(&error))?;
        if (0..view.log_start_offset()).contains(&found.offset) {
            return Err(ErrorCode::RequestTimedOut);
        }
        let range = match view.source_of(view.log_start_offset(), isolation) {
            ReadOutcome::Local(()) => return Ok(None),
            ReadOutcome::Remote(range) => range,
            ReadOutcome::Pending | ReadOutcome::Deleted => return Err(ErrorCode::RequestTimedOut),
        };
        let follows_objects = matches!(view.source_of(range.up_to, isolation), ReadOutcome::Local(()));
        let local = LocalResult { query, found, follows_objects };
        let wanted = match query {
            TimeQuery::AtOrAfter(timestamp) => timestamp,
            TimeQuery::Largest => found.timestamp,
        };
        // So a search for recent records works while the store is down.
        if range.state.objects.is_some_and(|objects| objects.max_timestamp < wanted) {
            return local.combine(None).map(|_| None);
        }
        Ok(Some(Self { key: replica.key(), range, local }))
    }
}

/// The result of a search in the local log.
struct LocalResult {
    query: TimeQuery,
    /// Its offset is negative if no record matches.
    found: ListedOffset,
    /// False if this replica lacks offsets after the last object, which might contain a better match.
    follows_objects: bool,
}

impl LocalResult {
    fn combine(&self, remote: Option<ListedOffset>) -> Result<ListedOffset, ErrorCode> {
        let rank = |listed: &ListedOffset| (listed.offset >= 0, listed.timestamp, Reverse(listed.offset));
        match (self.query, remote) {
            (TimeQuery::AtOrAfter(_), Some(remote)) => Ok(remote),
            _ if !self.follows_objects => Err(ErrorCode::RequestTimedOut),
            (TimeQuery::Largest, Some(remote)) => Ok(std::cmp::max_by_key(self.found, remote, rank)),
            (_, None) => Ok(self.found),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: Offset, timestamp: i64) -> ListedOffset {
        ListedOffset { timestamp, offset, leader_epoch: None }
    }

    #[test]
    fn the_largest_timestamp_wins_and_then_the_lowest_offset() {
        for (found, expected) in [(at(90, 8), 90), (at(90, 7), 10), (at(90, 6), 10), (at(-1, -1), 10)] {
            let local = LocalResult { query: TimeQuery::Largest, found, follows_objects: true };
            assert_eq!(local.combine(Some(at(10, 7))).unwrap().offset, expected, "{found:?}");
            assert_eq!(local.combine(None), Ok(found));
        }
    }

    #[test]
    fn offsets_that_cannot_be_searched_fail_a_search_unless_an_earlier_record_matches() {
        let local = |query| LocalResult { query, found: at(90, 8), follows_objects: false };
        assert_eq!(local(TimeQuery::AtOrAfter(5)).combine(Some(at(10, 7))), Ok(at(10, 7)));
        assert_eq!(local(TimeQuery::AtOrAfter(5)).combine(None), Err(ErrorCode::RequestTimedOut));
        assert_eq!(local(TimeQuery::Largest).combine(Some(at(10, 7))), Err(ErrorCode::RequestTimedOut));
    }
}
