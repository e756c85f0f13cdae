// SPDX-License-Identifier: Apache-2.0
//! Finds the region of a segment file that contains the requested batches, so that the caller can send them with
//! `sendfile` instead of reading them.
//!
//! The search reads only batch headers, and uses only data that is already in the page cache.

use crate::batch_order::BatchOrder;
use crate::read_guard::RegionReceiver;
use crate::reader::LogReader;
use crate::segment::Segment;
use odradek_disk::{DiskFile, FileRegion};
use odradek_model::Offset;
use odradek_records::{BatchError, BatchHeader, HEADER_BYTES};
use std::sync::Arc;

/// Bytes read at once while batches are small, so that several headers share a read. For larger batches only the
/// header is read.
const CHUNK_BYTES: usize = 4 << 10;

impl LogReader {
    /// The file region of the batches that [`read`](Self::read) would return, if it has at least `min_bytes` bytes
    /// and the headers are in the page cache (the records then most likely are, too). Otherwise `None`: the caller
    /// should `read`. Never blocks on the disk. Also returns the offset after the last batch.
    ///
    /// The bytes of the region never change. A truncation of them costs a copy of the segment, so they should be committed.
    pub fn locate(
        &self,
        from: Offset,
        max_bytes: usize,
        up_to: Offset,
        min_bytes: usize,
    ) -> Option<(FileRegion, Offset)> {
        self.locate_for(RegionReceiver::Consumer, from, max_bytes, up_to, min_bytes)
    }

    /// As [`Self::locate`], for records that need not be committed. A truncation revokes the region, and may change bytes
    /// that it has already passed to a socket: the receiver has to verify checksums.
    pub fn locate_for_follower(
        &self,
        from: Offset,
        max_bytes: usize,
        up_to: Offset,
        min_bytes: usize,
    ) -> Option<(FileRegion, Offset)> {
        self.locate_for(RegionReceiver::Follower, from, max_bytes, up_to, min_bytes)
    }

    fn locate_for(
        &self,
        receiver: RegionReceiver,
        from: Offset,
        max_bytes: usize,
        up_to: Offset,
        min_bytes: usize,
    ) -> Option<(FileRegion, Offset)> {
        let up_to = up_to.min(self.log_end_offset());
        if from >= up_to || max_bytes < min_bytes {
            return None;
        }
        let located = self.with_segments(|list| {
            self.shared.check(from)?;
            let up_to = self.shared.damage.limit_read(from, up_to)?;
            let found = self.find_region(&list.segments, from, max_bytes, up_to, min_bytes);
            Ok(found
                .map(|(region, next_offset)| (self.shared.guard.hand_out(region, next_offset, receiver), next_offset)))
        });
        located.ok()?
    }

    fn find_region(
        &self,
        segments: &[Arc<Segment>],
        from: Offset,
        max_bytes: usize,
        up_to: Offset,
        min_bytes: usize,
    ) -> Option<(FileRegion, Offset)> {
        let at = segments.partition_point(|segment| segment.base_offset <= from).checked_sub(1)?;
        let segment = &segments[at];
        let mut order = self.shared.order(segments, segment);
        let end = order.size;
        let too_little_after = |begin: u64| end.saturating_sub(begin) < min_bytes as u64;
        let hint = segment.hint(from);
        // A follower that keeps up asks for the last few records. The hint alone shows that they are fewer than
        // `min_bytes`.
        if hint.is_some_and(too_little_after) {
            return None;
        }
        let (file, looked_up) =
            segment.look_up_if_loaded(&self.shared.cache, |indexes| indexes.position_before(from))?;
        let mut begin = hint.unwrap_or_else(|| segment.skip_damage(looked_up, from));
        if too_little_after(begin) {
            return None;
        }
        segment.check_length(&*file).ok()?;
        if hint.is_some() {
            order.next_offset = from;
        }
        let mut headers = CachedHeaders::new(&*file, order);
        let mut header = headers.next(begin)?;
        let mut previous_end = order.next_offset;
        while header.last_offset() < from {
            previous_end = header.next_offset();
            begin += header.size_bytes() as u64;
            header = headers.next(begin)?;
        }
        if header.base_offset > from && !segment.is_gap_verified(&(previous_end..header.base_offset)) {
            // Only a read verifies that the gap is real.
            return None;
        }
        let mut len = 0;
        let mut next_offset = from;
        while len + header.size_bytes() <= max_bytes && header.last_offset() < up_to {
            len += header.size_bytes();
            next_offset = header.next_offset();
            if begin + len as u64 >= end {
                break;
            }
            header = headers.next(begin + len as u64)?;
        }
        if len < min_bytes {
            return None;
        }
        segment.note_hint(next_offset, begin + len as u64);
        Some((FileRegion::new(file, begin, len), next_offset))
    }
}

/// Reads batch headers from the page cache.
struct CachedHeaders<'a> {
    file: &'a dyn DiskFile,
    order: BatchOrder,
    chunk: Vec<u8>,
    chunk_begin: u64,
    /// Bytes to read next, assuming that the next batch is about as large as the previous one.
    ahead: usize,
}

impl<'a> CachedHeaders<'a> {
    fn new(file: &'a dyn DiskFile, order: BatchOrder) -> Self {
        Self { file, order, chunk: Vec::new(), chunk_begin: 0, ahead: HEADER_BYTES }
    }

    /// Header of the batch at `position`, if it is in order. It has to follow that of the previous call.
    fn next(&mut self, position: u64) -> Option<BatchHeader> {
        let (header, order) = (self.at(position)?, self.order);
        let missing = BatchError::Incomplete { needed: HEADER_BYTES, available: 0 };
        order.check(&header, position, |after| self.at(after).map(Some).ok_or(missing)).ok()?;
        self.order.skip(&header);
        Some(header)
    }

    /// Header of the batch at `position`, if the whole batch lies before the end.
    fn at(&mut self, position: u64) -> Option<BatchHeader> {
        let left = self.order.size.checked_sub(position)?;
        let within = position.checked_sub(self.chunk_begin).and_then(|from| self.chunk.get(from as usize..));
        if within.is_none_or(|bytes| bytes.len() < HEADER_BYTES) {
            self.chunk.clear();
            self.chunk_begin = position;
            let wanted = self.ahead.min(usize::try_from(left).unwrap_or(usize::MAX));
            self.file.read_cached(&mut self.chunk, wanted, position).ok()??;
        }
        let header = BatchHeader::parse(&self.chunk[(position - self.chunk_begin) as usize..]).ok()?;
        self.ahead = if header.size_bytes() < CHUNK_BYTES { CHUNK_BYTES } else { HEADER_BYTES };
        (header.size_bytes() as u64 <= left).then_some(header)
    }
}
