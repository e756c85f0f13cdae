// SPDX-License-Identifier: Apache-2.0
//! Compares the indexes of a sealed segment with its batches, and builds new indexes in case the stored ones are wrong.
//!
//! Two valid indexes of the same batches can differ, since `index.interval.bytes` may have changed. So each stored
//! entry is checked against its batch, instead of comparing the stored files with rebuilt ones.

use crate::aborted::AbortedTransaction;
use crate::error::{LogError, ReadError, is_unreadable};
use crate::file_names::FileKind;
use crate::index::{IndexBuilder, REBUILT_INDEX_INTERVAL, SegmentIndexes};
use crate::partition_files::read_producer_snapshot;
use crate::producers::{ProducerReplay, ProducerStateManager};
use crate::segment::Segment;
use odradek_disk::Disk;
use odradek_model::{Offset, ProducerId};
use odradek_records::{BatchHeader, ControlRecord};
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Debug)]
pub(super) struct DerivedCheck {
    builder: IndexBuilder,
    /// The numbers of entries in the offset index, the time index and the index of aborted transactions that match a batch.
    confirmed: [usize; 3],
    /// The stored aborted transactions; `None` once they are known to be wrong.
    aborted: Option<Vec<AbortedTransaction>>,
    /// The first offset with records of each open transaction, within this segment.
    open: BTreeMap<ProducerId, Offset>,
    /// `None` without a producer snapshot at the start of the segment.
    replay: Option<ProducerReplay>,
}

impl DerivedCheck {
    pub(super) fn new(disk: &dyn Disk, dir: &Path, segment: &Segment) -> Result<Self, ReadError> {
        let base = segment.base_offset;
        let aborted = match segment.read_aborted(disk) {
            Err(ReadError::Disk(error)) if !is_unreadable(&error) => return Err(error.into()),
            read => read.ok(),
        };
        let producers = match read_producer_snapshot(disk, dir, base) {
            Err(LogError::Disk(error)) if !is_unreadable(&error) => return Err(error.into()),
            read => read.ok().flatten().or_else(|| (base == 0).then(ProducerStateManager::default)),
        };
        let replay = producers.map(|producers| ProducerReplay::new(producers, base));
        Ok(Self { builder: IndexBuilder::new(base), confirmed: [0; 3], aborted, open: BTreeMap::new(), replay })
    }

    pub(super) fn add(
        &mut self,
        stored: Option<&SegmentIndexes>,
        header: &BatchHeader,
        control: Option<ControlRecord>,
        position: u64,
    ) {
        self.builder.add(header, position as u32, REBUILT_INDEX_INTERVAL);
        self.builder.indexes.aborted.extend(self.replay.as_mut().and_then(|replay| replay.apply(header, control)));
        let [offsets, times, aborts] = &mut self.confirmed;
        if let Some(stored) = stored {
            *offsets += usize::from(stored.offset_entry(*offsets) == Some((header.last_offset(), position)));
            *times += usize::from(stored.time_entry(*times) == Some(self.builder.max));
        }
        if !header.is_control() {
            if header.is_transactional() && header.record_count > 0 {
                self.open.entry(header.producer_id).or_insert(header.base_offset);
            }
            return;
        }
        if control == Some(ControlRecord::ClearProducers) {
            return self.open.clear();
        }
        let first_offset = self.open.remove(&header.producer_id);
        if matches!(control, Some(ControlRecord::Commit { .. })) {
            return;
        }
        let is_entry = |entry: &AbortedTransaction| {
            (entry.producer_id, entry.last_offset) == (header.producer_id, header.last_offset())
                && first_offset.is_none_or(|first_offset| entry.first_offset <= first_offset)
        };
        if self.aborted.as_ref().and_then(|aborted| aborted.get(*aborts)).is_some_and(is_entry) {
            *aborts += 1;
        } else if first_offset.is_some() && matches!(control, Some(ControlRecord::Abort { .. })) {
            self.aborted = None;
        }
    }

    /// The kinds of the wrong files, and the right indexes. These are `None` if the aborted transactions are unknown.
    pub(super) fn finish(self, stored: Option<&SegmentIndexes>) -> (Vec<FileKind>, Option<SegmentIndexes>) {
        let [offsets, times, aborts] = self.confirmed;
        let mut rebuilt = self.builder.seal();
        let mut wrong = Vec::new();
        if stored.is_none_or(|stored| stored.offset_entry(offsets).is_some()) {
            wrong.push(FileKind::OffsetIndex);
        }
        let newest = rebuilt.last_timestamp_entry();
        if stored.is_none_or(|stored| stored.time_entry(times).is_some() || stored.last_timestamp_entry() != newest) {
            wrong.push(FileKind::TimeIndex);
        }
        if let Some(aborted) = self.aborted.filter(|aborted| aborted.len() == aborts) {
            rebuilt.aborted = aborted;
            return (wrong, Some(rebuilt));
        }
        wrong.push(FileKind::AbortedIndex);
        (wrong, self.replay.map(|_| rebuilt))
    }
}
