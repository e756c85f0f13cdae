// SPDX-License-Identifier: Apache-2.0
//! Lets the same code read a segment either with or without waiting for the disk.

use crate::error::ReadError;
use odradek_disk::{DiskError, DiskFile, DiskOperation};
use std::io;
use std::path::Path;

/// Whether a read may wait for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskAccess {
    /// The thread also serves other clients. The read opens no file, loads no index and uses only the page cache, or else
    /// it fails with [`ReadError::NotCached`].
    CachedOnly,
    /// The read runs on a blocking thread.
    MayBlock,
}

impl DiskAccess {
    /// Turns the cache miss of a [`ReadOnlyFile`] into its own error, so that it is not mistaken for damage.
    pub(crate) fn map_cache_miss(self, error: ReadError) -> ReadError {
        let would_block = matches!(&error, ReadError::Disk(disk) if disk.source.kind() == io::ErrorKind::WouldBlock);
        if self == Self::CachedOnly && would_block { ReadError::NotCached } else { error }
    }
}

/// A file whose reads fail with `WouldBlock` if they need the disk and `access` forbids that.
#[derive(Debug)]
pub(crate) struct ReadOnlyFile<'a> {
    pub(crate) file: &'a dyn DiskFile,
    pub(crate) path: &'a Path,
    pub(crate) access: DiskAccess,
}

impl ReadOnlyFile<'_> {
    fn error(&self, operation: DiskOperation, kind: io::ErrorKind) -> DiskError {
        DiskError::new(operation, self.path, kind.into())
    }
}

impl DiskFile for ReadOnlyFile<'_> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        let mut bytes = Vec::new();
        let read = self.read_append(&mut bytes, buffer.len(), offset)?;
        buffer[..read].copy_from_slice(&bytes);
        Ok(read)
    }

    fn read_append(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<usize, DiskError> {
        if self.access == DiskAccess::MayBlock {
            return self.file.read_append(buffer, len, offset);
        }
        let read = self.file.read_cached(buffer, len, offset)?;
        read.ok_or_else(|| self.error(DiskOperation::Read, io::ErrorKind::WouldBlock))
    }

    fn write_at(&self, _bytes: &[u8], _offset: u64) -> Result<(), DiskError> {
        Err(self.error(DiskOperation::Write, io::ErrorKind::Unsupported))
    }

    fn truncate(&self, _len: u64) -> Result<(), DiskError> {
        Err(self.error(DiskOperation::Truncate, io::ErrorKind::Unsupported))
    }

    fn sync(&self) -> Result<(), DiskError> {
        Err(self.error(DiskOperation::Sync, io::ErrorKind::Unsupported))
    }

    fn len(&self) -> Result<u64, DiskError> {
        self.file.len()
    }
}
