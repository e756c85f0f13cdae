// SPDX-License-Identifier: Apache-2.0
//! A range of an open file, to be sent or read later.

use crate::{DiskError, DiskFile};
use std::fmt::Debug;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A range of bytes in an open file, consumed from the start. Keeps the file open even if it is deleted.
/// Truncating the file makes later reads and sends fall short.
#[derive(Clone, Debug)]
pub struct FileRegion {
    file: Arc<dyn DiskFile>,
    offset: u64,
    len: usize,
    /// A counter and its value: the region is revoked once they differ.
    revocations: Option<(Arc<AtomicU64>, u64)>,
    /// See [`Self::with_permit`].
    _permit: Option<Arc<dyn Debug + Send + Sync>>,
}

impl FileRegion {
    /// `len` bytes of `file` from `offset`.
    pub fn new(file: Arc<dyn DiskFile>, offset: u64, len: usize) -> Self {
        Self { file, offset, len, revocations: None, _permit: None }
    }

    /// A region that keeps `permit` alive for as long as it keeps its file open, so that the caller can count such files.
    #[must_use]
    pub fn with_permit(self, permit: impl Debug + Send + Sync + 'static) -> Self {
        Self { _permit: Some(Arc::new(permit)), ..self }
    }

    /// A region that behaves as if its file was truncated once this counter has changed. The file's writer raises it before
    /// it replaces bytes.
    #[must_use]
    pub fn revoked_by(self, counter: &Arc<AtomicU64>) -> Self {
        Self { revocations: Some((Arc::clone(counter), counter.load(Ordering::SeqCst))), ..self }
    }

    fn is_revoked(&self) -> bool {
        self.revocations.as_ref().is_some_and(|(counter, value)| counter.load(Ordering::SeqCst) != *value)
    }

    /// Remaining bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether no bytes remain.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether the next `len` bytes are likely in the page cache, so that sending them does not block on the
    /// device.
    pub fn is_cached(&self, len: usize) -> bool {
        self.file.is_cached(self.offset, len.min(self.len))
    }

    /// Sends up to `max` bytes to `socket` (see [`DiskFile::send`]) and advances.
    ///
    /// # Errors
    /// Returns `UnexpectedEof` if the file has been truncated or the region revoked. Also fails if writing to the
    /// socket fails.
    pub fn send(&mut self, socket: BorrowedFd<'_>, max: usize) -> io::Result<()> {
        let sent = if self.is_revoked() { 0 } else { self.file.send(socket, self.offset, max.min(self.len))? };
        if (sent == 0 || self.is_revoked()) && !self.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.advance(sent);
        Ok(())
    }

    /// Reads up to `max` bytes and advances. May block on the device. Returns nothing at the end of the file, and
    /// if the region is revoked.
    ///
    /// # Errors
    /// Fails if the device cannot read the bytes. Reaching the end of the file is not an error.
    pub fn read(&mut self, max: usize) -> Result<Vec<u8>, DiskError> {
        let mut bytes = Vec::new();
        self.file.read_append(&mut bytes, max.min(self.len), self.offset)?;
        Ok(self.consume(bytes))
    }

    /// Like [`Self::read`], but returns `None` instead of blocking on the device.
    ///
    /// # Errors
    /// Fails if the system reports an I/O error.
    pub fn read_cached(&mut self, max: usize) -> Result<Option<Vec<u8>>, DiskError> {
        let mut bytes = Vec::new();
        let read = self.file.read_cached(&mut bytes, max.min(self.len), self.offset)?;
        Ok(read.map(|_| self.consume(bytes)))
    }

    /// Advances past bytes that were just read, or discards them if the region has been revoked meanwhile.
    fn consume(&mut self, bytes: Vec<u8>) -> Vec<u8> {
        if self.is_revoked() {
            return Vec::new();
        }
        self.advance(bytes.len());
        bytes
    }

    /// Skips `bytes` bytes.
    pub fn advance(&mut self, bytes: usize) {
        self.offset += bytes as u64;
        self.len -= bytes;
    }
}
