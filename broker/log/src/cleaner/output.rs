// SPDX-License-Identifier: Apache-2.0
//! The file of a cleaned segment. Its name ends in `.cleaned` until the segment is complete and fsynced, so that
//! recovery deletes it after a crash.

use crate::aborted::{self, AbortedTransaction};
use crate::cache::LoadedSegment;
use crate::error::LogError;
use crate::file_names::FileKind;
use crate::index::IndexBuilder;
use crate::reader::SharedState;
use crate::seals::SegmentSeal;
use crate::segment::Segment;
use odradek_disk::{Disk, DiskError, DiskFile, OpenMode, remove_if_exists};
use odradek_model::Offset;
use odradek_records::BatchHeader;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Batches are collected up to this size and written at once.
const WRITE_BYTES: usize = 1 << 20;

/// A segment that was replaced or will be, with its file: readers may still use it.
pub(crate) type SourceSegment = (Arc<Segment>, Arc<LoadedSegment>);

/// A temporary file, deleted when it is dropped. After a rename there is nothing to delete.
#[derive(Debug)]
pub(crate) struct TemporaryFile {
    disk: Arc<dyn Disk>,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn DiskFile>,
}

impl TemporaryFile {
    fn new_empty(disk: &Arc<dyn Disk>, path: PathBuf) -> Result<Self, DiskError> {
        // If the fsync of an earlier file has failed, later writes to it are not reliable.
        remove_if_exists(&**disk, &path)?;
        let file = disk.open(&path, OpenMode::CreateNew)?;
        Ok(Self { disk: Arc::clone(disk), path, file })
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if let Err(error) = remove_if_exists(&*self.disk, &self.path) {
            tracing::warn!(%error, "cannot delete a temporary file; the next start deletes it");
        }
    }
}

/// Gives the temporary name of a file of the segment with a directory and a base offset.
pub(crate) type TemporaryName = fn(FileKind, &Path, Offset) -> PathBuf;

/// A segment that is being written.
#[derive(Debug)]
pub(crate) struct SegmentWriter {
    shared: Arc<SharedState>,
    dir: PathBuf,
    base_offset: Offset,
    name: TemporaryName,
    log: TemporaryFile,
    indexes: IndexBuilder,
    index_interval: u32,
    /// Bytes in the file.
    written: u64,
    buffer: Vec<u8>,
}

/// A complete segment, to replace its sources.
#[derive(Debug)]
pub(crate) struct CleanedSegment {
    /// The replaced segments, which follow one another.
    pub(crate) sources: Vec<SourceSegment>,
    pub(crate) base_offset: Offset,
    /// Base offset of the next segment.
    pub(crate) end_offset: Offset,
    pub(crate) size: u64,
    pub(crate) log: TemporaryFile,
    /// Offset index and time index.
    pub(crate) indexes: [(FileKind, TemporaryFile); 2],
    /// The index of aborted transactions, which may be empty. `None` if no source has one.
    pub(crate) aborted: Option<TemporaryFile>,
    /// Whether the index of aborted transactions has entries.
    pub(crate) has_aborted: bool,
    pub(crate) seal: SegmentSeal,
}

impl SegmentWriter {
    pub(crate) fn create(
        shared: &Arc<SharedState>,
        dir: &Path,
        base_offset: Offset,
        index_interval: u32,
        name: TemporaryName,
    ) -> Result<Self, DiskError> {
        Ok(Self {
            shared: Arc::clone(shared),
            dir: dir.to_path_buf(),
            base_offset,
            name,
            log: TemporaryFile::new_empty(&shared.directory.disk, name(FileKind::Log, dir, base_offset))?,
            indexes: IndexBuilder::new(base_offset),
            index_interval,
            written: 0,
            buffer: Vec::new(),
        })
    }

    /// Bytes so far.
    pub(crate) fn size(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Appends a valid batch.
    pub(crate) fn append(&mut self, batch: &[u8]) -> Result<(), DiskError> {
        let header = BatchHeader::parse(batch).expect("the batch was read or built before");
        if self.buffer.len() + batch.len() > WRITE_BYTES {
            self.write_buffer()?;
        }
        // Kafka's positions have 32 bits. Beyond that an index gets no entries, and readers scan.
        self.indexes.add(&header, self.size() as u32, self.index_interval);
        self.buffer.extend_from_slice(batch);
        Ok(())
    }

    /// Adds an aborted transaction whose marker remains.
    pub(crate) fn index_aborted(&mut self, aborted: Option<AbortedTransaction>) {
        self.indexes.indexes.aborted.extend(aborted);
    }

    fn write_buffer(&mut self) -> Result<(), DiskError> {
        self.shared.check_space(&self.log.path, self.buffer.len() as u64)?;
        self.log.file.write_at(&self.buffer, self.written)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Makes the segment durable. `end_offset` is the base offset of the next one. A repair has no `sources`, since a damaged
    /// segment may be impossible to load.
    pub(crate) fn finish(
        mut self,
        sources: Vec<SourceSegment>,
        end_offset: Offset,
    ) -> Result<CleanedSegment, LogError> {
        self.write_buffer()?;
        self.log.file.sync()?;
        let indexes = self.indexes.seal();
        let write = |kind: FileKind, bytes: &[u8]| -> Result<_, DiskError> {
            let index =
                TemporaryFile::new_empty(&self.shared.directory.disk, (self.name)(kind, &self.dir, self.base_offset))?;
            index.file.write_at(bytes, 0)?;
            // An incomplete time index would make retention delete the segment too early.
            index.file.sync()?;
            Ok((kind, index))
        };
        let seal = SegmentSeal::of(self.base_offset, end_offset, self.written, &indexes).rewritten();
        let has_aborted = !indexes.aborted.is_empty();
        let old_index = FileKind::AbortedIndex.path(&self.dir, self.base_offset);
        let has_old_index = sources.is_empty() && self.shared.disk().exists(&old_index)?;
        let aborted =
            if has_aborted || has_old_index || sources.iter().any(|(_, source)| !source.indexes.aborted.is_empty()) {
                Some(write(FileKind::AbortedIndex, &aborted::encode(&indexes.aborted))?.1)
            } else {
                None
            };
        let indexes = [
            write(FileKind::OffsetIndex, &indexes.encode_offsets())?,
            write(FileKind::TimeIndex, &indexes.encode_times())?,
        ];
        let (base_offset, size) = (self.base_offset, self.written);
        Ok(CleanedSegment {
            sources,
            base_offset,
            end_offset,
            size,
            log: self.log,
            indexes,
            aborted,
            has_aborted,
            seal,
        })
    }
}
