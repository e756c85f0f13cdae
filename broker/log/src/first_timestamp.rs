// SPDX-License-Identifier: Apache-2.0
//! Finds the age of the first record that a consumer has not read.

use odradek_model::{Offset, Timestamp};
use odradek_records::BatchHeader;

use crate::error::ReadError;
use crate::reader::LogReader;

impl LogReader {
    /// The largest timestamp in the first batch that has records at or after `from` and starts below `up_to`; `None` if
    /// there is none. Transaction markers, and batches that compaction has emptied, do not count. `from` may be below the
    /// log start. Reads only indexes and batch headers, and may block on the disk.
    ///
    /// # Errors
    /// A file cannot be read, or the log is truncated or closed meanwhile.
    pub fn first_timestamp_from(&self, from: Offset, up_to: Offset) -> Result<Option<Timestamp>, ReadError> {
        if from >= up_to {
            return Ok(None);
        }
        self.search(up_to, |segments, start| {
            let from = from.max(start);
            let first = segments.partition_point(|segment| segment.base_offset <= from).saturating_sub(1);
            let is_wanted =
                |header: &BatchHeader| header.last_offset() >= from && header.record_count > 0 && !header.is_control();
            for segment in segments[first..].iter().take_while(|segment| segment.base_offset < up_to) {
                let mut order = self.shared.order(segments, segment);
                let (file, position) =
                    segment.look_up(&*self.shared.disk, &self.shared.cache, |indexes| indexes.position_before(from))?;
                if let Some((_, header)) = segment.find_batch(&*file, position, &mut order, None, is_wanted)? {
                    return Ok((header.base_offset < up_to).then_some(header.max_timestamp));
                }
            }
            Ok(None)
        })
    }
}
