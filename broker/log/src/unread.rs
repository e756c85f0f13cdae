// SPDX-License-Identifier: Apache-2.0
//! Counts the records that a consumer has not read.

use odradek_model::Offset;
use odradek_records::{UnreadCounter, UnreadRecords};

use crate::error::ReadError;
use crate::reader::LogReader;
use crate::scan::{BatchScanner, ScanError};

impl LogReader {
    /// Gives the counter the batches that it needs. Reads only indexes, batch headers and markers, and may block on the
    /// disk. If the count stops within an aborted transaction without a record, `first` is the record behind its marker.
    ///
    /// # Errors
    /// A file cannot be read, or the log is truncated or closed meanwhile.
    pub fn count_unread(&self, counter: &UnreadCounter) -> Result<UnreadRecords, ReadError> {
        let (counted, marker) = self.count_without_aborted(counter)?;
        let (None, Some(marker)) = (counted.first, marker) else { return Ok(counted) };
        let (rest, _) = self.count_without_aborted(&counter.rest_from(marker + 1))?;
        Ok(UnreadRecords { first: rest.first, ..counted })
    }

    /// Also returns the offset of the last marker of the aborted transactions within which the count has stopped.
    fn count_without_aborted(&self, counter: &UnreadCounter) -> Result<(UnreadRecords, Option<Offset>), ReadError> {
        let (mut counter, mut marker) = (self.add_batches(counter)?, None);
        if let Some(offset) = counter.stopped_in_transaction() {
            for aborted in self.aborted_transactions(offset, offset + 1)? {
                counter.add_aborted(aborted.producer_id, aborted.first_offset);
                marker = marker.max(Some(aborted.last_offset));
            }
        }
        Ok((counter.result(), marker))
    }

    fn add_batches(&self, counter: &UnreadCounter) -> Result<UnreadCounter, ReadError> {
        let Some(from) = counter.next_offset() else { return Ok(counter.clone()) };
        let counted = self.search(self.log_end_offset(), |segments, _| {
            let mut counter = counter.clone();
            let first = segments.partition_point(|segment| segment.base_offset <= from).saturating_sub(1);
            for segment in &segments[first..] {
                let Some(from) = counter.next_offset() else { break };
                let mut order = self.shared.order(segments, segment);
                let (file, position) =
                    segment.look_up(&*self.shared.disk, &self.shared.cache, |indexes| indexes.position_before(from))?;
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
