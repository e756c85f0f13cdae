// SPDX-License-Identifier: Apache-2.0
//! Counts the records that a consumer has not read.

use odradek_model::Offset;
use odradek_records::{UnreadCounter, UnreadRecords};

use crate::error::ReadError;
use crate::reader::LogReader;
use crate::scan::{BatchScanner, ScanError};

/// Further counts that look for a record, of 1,000 batch headers each: about a millisecond in the page cache.
const MAX_SEARCHES: usize = 7;
/// Later searches skip to the marker of an aborted transaction, and so miss the records of other producers before it.
const GAPLESS_SEARCHES: usize = 4;

impl LogReader {
    /// Gives the counter the batches that it needs. Reads only indexes, batch headers and markers, and may block on the
    /// disk. If the count stops without a record, a bounded search for `first` follows.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or the log is truncated or closed meanwhile.
    pub fn count_unread(&self, counter: &UnreadCounter) -> Result<UnreadRecords, ReadError> {
        let (mut counter, mut marker) = self.count_without_aborted(counter)?;
        let mut counted = counter.result();
        for search in 0..MAX_SEARCHES {
            let Some(stop) = counter.stopped_at().filter(|_| counted.first.is_none()) else { break };
            let from = marker.filter(|_| search >= GAPLESS_SEARCHES).unwrap_or(stop);
            (counter, marker) = self.count_without_aborted(&counter.rest_from(from))?;
            counted.first = counter.result().first;
            counted.may_have_earlier |= from > stop;
        }
        Ok(counted)
    }

    /// Also returns the offset of the last marker of the aborted transactions within which the count has stopped.
    fn count_without_aborted(&self, counter: &UnreadCounter) -> Result<(UnreadCounter, Option<Offset>), ReadError> {
        let (mut counter, mut marker) = (self.add_batches(counter)?, None);
        if let Some(offset) = counter.stopped_in_transaction() {
            for aborted in self.aborted_transactions(offset, offset + 1)? {
                counter.add_aborted(aborted.producer_id, aborted.first_offset);
                marker = marker.max(Some(aborted.last_offset));
            }
        }
        Ok((counter, marker))
    }

    fn add_batches(&self, counter: &UnreadCounter) -> Result<UnreadCounter, ReadError> {
        let Some(from) = counter.next_offset() else { return Ok(counter.clone()) };
        let counted = self.search(0..self.log_end_offset(), |segments, _| {
            let mut counter = counter.clone();
            let first = segments.partition_point(|segment| segment.base_offset <= from).saturating_sub(1);
            for segment in &segments[first..] {
                let Some(from) = counter.next_offset() else { break };
                let mut order = self.shared.order(segments, segment);
                let (file, position) = segment.look_up_before(self.shared.disk(), &self.shared.cache, from)?;
                let mut scanner = BatchScanner::headers(&*file, position, order.size);
                let mut scan = || {
                    while counter.next_offset().is_some()
                        && let Some(header) = scanner.peek_in_order(&order)?
                    {
                        counter.add(&header, scanner.control(&header)?);
                        order.skip(&header);
                        scanner.skip(&header);
                        scanner.adapt_read_size(&header);
                    }
                    Ok::<_, ScanError>(())
                };
                scan().map_err(|error| segment.damaged(scanner.position(), error))?;
            }
            Ok(Some(counter))
        })?;
        Ok(counted.unwrap_or_else(|| counter.clone()))
    }
}
