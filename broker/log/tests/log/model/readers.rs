// SPDX-License-Identifier: Apache-2.0
//! Reads with limits and faults, and readers that hold a result while the log changes.

use odradek_disk::FileRegion;
use odradek_log::{DiskAccess, LogSlice, ReadError};
use odradek_model::Offset;
use odradek_records::Batches;

use crate::model::Verdict;
use crate::model::expected::Presence;
use crate::model::history::History;

/// A response that a slow consumer has not received yet.
#[derive(Debug)]
pub(crate) struct HeldRead {
    region: FileRegion,
    /// What the region had when it was located.
    bytes: Vec<u8>,
}

impl History<'_> {
    pub(crate) fn read(&mut self) -> Verdict {
        let (start, end) = (self.model.start, self.model.end);
        let (from, max_bytes) = (self.random.within(start - 1, end + 1), self.random.within(0, 1000) as usize);
        let (up_to, min_one_batch) = (self.random.within(from, end + 1), self.random.one_in(2));
        self.note(format_args!("{from}..{up_to}"));
        let reader = self.log().reader();
        let slice = reader.read(from, max_bytes, up_to, min_one_batch);
        if from < start || from > end {
            ensure!(matches!(slice, Err(ReadError::OffsetOutOfRange { .. })), "a read at {from}: {slice:?}");
            return Ok(());
        }
        let Some(slice) = self.tolerate(slice)? else { return Ok(()) };
        let found: Vec<_> =
            Batches::new(&slice.bytes).map_while(Result::ok).map(|batch| batch.header.base_offset).collect();
        let readable = self.model.visible().filter(|batch| batch.next > from && batch.next <= up_to);
        let readable: Vec<_> = readable.map(|batch| batch.base).collect();
        ensure!(readable.starts_with(&found), "a read at {from} has the batches {found:?} of {readable:?}");
        ensure!(!min_one_batch || found.is_empty() == readable.is_empty(), "a read at {from} is empty");
        ensure!(slice.bytes.len() <= max_bytes || (min_one_batch && found.len() == 1), "a read exceeds its limit");
        if let Some((region, _)) = reader.locate(from, max_bytes, up_to, 1) {
            self.count("region held");
            self.process().held.push(HeldRead { region, bytes: slice.bytes.to_vec() });
        }
        self.look_up_time()?;
        self.read_evicted(from, &slice)
    }

    /// A read that may not wait reports a cache miss. It neither opens a file nor takes the miss for the end of the log.
    fn read_evicted(&mut self, from: Offset, slice: &LogSlice) -> Verdict {
        if slice.bytes.is_empty() {
            return Ok(());
        }
        self.disk.evict_page_cache();
        let before = self.disk.counts();
        let read =
            self.log().reader().read_with(from, slice.bytes.len(), slice.next_offset, true, DiskAccess::CachedOnly);
        ensure!(matches!(read, Err(ReadError::NotCached)), "a read of evicted records at {from}: {read:?}");
        ensure!(self.disk.counts() == before, "a read of evicted records at {from} has used the disk");
        Ok(())
    }

    fn look_up_time(&mut self) -> Verdict {
        let (timestamp, end) = (self.now_ms - self.random.within(0, 500), self.model.end);
        let found = self.log().reader().offset_for_time(timestamp, end);
        let Some(found) = self.tolerate(found)? else { return Ok(()) };
        let records =
            self.model.visible().filter(|batch| batch.timestamp >= timestamp).flat_map(|batch| &batch.records);
        let mut offsets = records.filter(|record| record.presence != Presence::Gone).map(|record| record.offset);
        let expected = offsets.find(|offset| *offset >= self.model.start);
        ensure!(
            found.map(|found| found.offset) == expected,
            "the lookup of a time finds {found:?}, expected {expected:?}"
        );
        Ok(())
    }

    /// A region may end early, but never has other bytes.
    pub(crate) fn compare_held_reads(&mut self) -> Verdict {
        for HeldRead { region, bytes } in &self.process().held {
            let found = region.clone().read(usize::MAX).map_err(|error| error.to_string())?;
            ensure!(bytes.starts_with(&found), "the bytes of a region have changed");
        }
        Ok(())
    }
}
