// SPDX-License-Identifier: Apache-2.0
//! The file of an active segment, which stays open only while it is in use, and the bounded cache of these open files
//! (docs/protocol/log.md, "Open files").
//!
//! - A closed file is reopened by its name. It must therefore be *retired*, which means closed permanently, before that
//!   name refers to different content.
//! - Files are closed without an fsync, so that an append never waits for another log. However, the kernel may forget a
//!   failed write to a closed file. In that case it has also dropped the cached pages, so the next fsync detects the
//!   failure by *reading back* the batches that were unsynced while the file was closed. A mismatch is damage, and
//!   flushes fail until the log has recorded it.
//! - No lock is held during I/O, and a cache hit takes only the lock of the file concerned. Code that needs both locks
//!   takes the cache's lock first.

use crate::batch_order::offsets_error;
use crate::directory::LogDirectory;
use crate::error::{FlushError, is_unreadable};
use crate::file_names::FileKind;
use crate::planted::PlantedBug;
use crate::scan::{BatchScanner, ScanError};
use odradek_disk::{DiskError, DiskErrorKind, DiskFile, DiskOperation, OpenMode};
use odradek_model::Offset;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

/// A closed file with more unsynced bytes is fsynced in the background, which bounds what a flush reads back. Reading as
/// many takes about as long as an fsync: 1 ms at 250 MB/s.
const MAX_UNSYNCED_BYTES: u64 = 256 << 10;
/// Files that an eviction visits: about a microsecond under the lock. The second half gets no second chance.
const EVICTION_STEPS: usize = 32;

/// The end of a batch in a segment, or the start of the segment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchEnd {
    pub(crate) position: u64,
    pub(crate) next_offset: Offset,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum NameState {
    Valid,
    /// Retention may have deleted the file.
    Expired,
    Retired,
}

#[derive(Debug)]
struct FileState {
    handle: Option<Arc<dyn DiskFile>>,
    name: NameState,
    written: BatchEnd,
    synced: BatchEnd,
    /// The size when the file was last opened again. Unsynced batches below it have to be read back.
    reopened_size: u64,
    /// The end of the file when the log last recorded damage in it. The repair verifies the batches before it, so a flush does
    /// not read them back. Boxed, since nearly all files have none.
    damaged: Option<Box<BatchEnd>>,
    /// Whether the file was used since the cache has last visited it.
    is_used: bool,
    /// Whether the file is in `Queues::to_sync`.
    is_queued: bool,
}

impl FileState {
    /// Where a flush begins to read back.
    fn unverified_from(&self) -> BatchEnd {
        self.damaged.as_deref().copied().filter(|end| end.position > self.synced.position).unwrap_or(self.synced)
    }

    /// Whether the log has recorded damage since the last write, so that a lost file is no news.
    fn has_known_damage(&self) -> bool {
        self.damaged.as_ref().is_some_and(|end| end.position >= self.written.position)
    }

    fn needs_background_sync(&self) -> bool {
        self.written.position - self.synced.position > MAX_UNSYNCED_BYTES
    }

    /// Whether an operation or a response has the handle, so that the cache cannot close it.
    fn is_pinned(&self) -> bool {
        self.handle.as_ref().is_some_and(|handle| Arc::strong_count(handle) > 1)
    }
}

/// The file of a segment, until the first flush after the segment is sealed.
#[derive(Debug)]
pub(crate) struct ActiveFile {
    directory: Arc<LogDirectory>,
    cache: Arc<ActiveFileCache>,
    base_offset: Offset,
    state: Mutex<FileState>,
}

impl ActiveFile {
    /// A closed file.
    pub(crate) fn new(
        directory: &Arc<LogDirectory>,
        cache: &Arc<ActiveFileCache>,
        base_offset: Offset,
        synced: BatchEnd,
    ) -> Arc<Self> {
        let state = Mutex::new(FileState {
            handle: None,
            name: NameState::Valid,
            written: synced,
            synced,
            reopened_size: 0,
            damaged: None,
            is_used: false,
            is_queued: false,
        });
        Arc::new(Self { directory: Arc::clone(directory), cache: Arc::clone(cache), base_offset, state })
    }

    fn path(&self) -> PathBuf {
        FileKind::Log.path(&self.directory.path, self.base_offset)
    }

    /// Leaves a handle of the file to the cache.
    pub(crate) fn keep_open(self: &Arc<Self>, handle: &Arc<dyn DiskFile>) {
        self.cache.insert(self, handle);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state.lock().handle.is_some()
    }

    /// The handle, if the file is open. Does no I/O.
    pub(crate) fn handle(&self) -> Option<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        state.is_used = true;
        state.handle.clone()
    }

    /// The handle; opens the file if it is closed. `None` if it is retired. Never creates the file.
    pub(crate) fn open(self: &Arc<Self>) -> Result<Option<Arc<dyn DiskFile>>, DiskError> {
        if let Some(handle) = self.handle() {
            return Ok(Some(handle));
        }
        let opened = self.open_by_name();
        // All checks follow the call: the name may have changed during it.
        let mut state = self.state.lock();
        if state.name == NameState::Retired {
            return Ok(None);
        }
        state.reopened_size = state.written.position;
        drop(state);
        let handle = opened?;
        if !self.directory.is_closed() {
            self.keep_open(&handle);
        }
        Ok(Some(handle))
    }

    /// As [`Self::open`], but never returns the file of another topic. The caller keeps the handle until
    /// [`Self::record_write`].
    pub(crate) fn open_for_append(self: &Arc<Self>) -> Result<Arc<dyn DiskFile>, DiskError> {
        if let Some(handle) = self.handle() {
            return Ok(handle);
        }
        let opened = self.open();
        let closed = || DiskError::new(DiskOperation::Open, &self.path(), io::Error::other("the log is closed"));
        if self.directory.is_closed() {
            return Err(closed());
        }
        opened?.ok_or_else(closed)
    }

    fn open_by_name(&self) -> Result<Arc<dyn DiskFile>, DiskError> {
        let (path, written) = (self.path(), self.state.lock().written.position);
        let open = || self.directory.disk.open(&path, OpenMode::ReadWrite);
        let handle = match open() {
            Err(error) if error.kind == DiskErrorKind::TooManyOpenFiles && self.cache.close_one() => open()?,
            opened => opened?,
        };
        if written > 0 && handle.len()? < written {
            return Err(self.lost_bytes(&format!("it had {written} bytes")));
        }
        Ok(handle)
    }

    fn lost_bytes(&self, detail: &str) -> DiskError {
        let cause = io::Error::other(format!("the file has lost data while it was closed: {detail}"));
        DiskError::new(DiskOperation::Read, &self.path(), cause)
    }

    pub(crate) fn record_write(&self, end: BatchEnd) {
        self.state.lock().written = end;
    }

    /// To be called after the log has recorded damage in the file. Also closes the handle: it may refer to a deleted file, in
    /// which further batches would be lost.
    pub(crate) fn mark_damaged(&self) {
        let mut state = self.state.lock();
        state.damaged = Some(Box::new(state.written));
        let handle = state.handle.take();
        drop(state);
        drop(handle);
    }

    /// To be called before retention deletes the file, which may fail.
    pub(crate) fn mark_expired(&self) {
        let mut state = self.state.lock();
        state.name = state.name.max(NameState::Expired);
    }

    /// Closes the file for ever. To be called before it is truncated or replaced.
    pub(crate) fn retire(&self) {
        if self.directory.planted.has(PlantedBug::RetiredFileReopened) {
            let handle = self.state.lock().handle.take();
            return drop(handle);
        }
        let mut state = self.state.lock();
        state.name = NameState::Retired;
        let handle = state.handle.take();
        drop(state);
        drop(handle);
    }

    /// Whether an fsync alone may miss a failed write.
    pub(crate) fn needs_read_back(&self) -> bool {
        let state = self.state.lock();
        state.synced.position < if state.handle.is_some() { state.reopened_size } else { state.written.position }
    }

    /// Makes the batches durable. Returns false if the log no longer has the file, which an fsync of the directory makes
    /// durable. To be called within [`LogDirectory::run_sync`].
    pub(crate) fn sync(self: &Arc<Self>) -> Result<bool, DiskError> {
        let planted = self.directory.planted;
        if planted.has(PlantedBug::ClosedFileNotSynced) && !self.is_open() {
            return Ok(true);
        }
        let handle = match self.open() {
            Err(error) if error.is_not_found() && self.state.lock().name != NameState::Valid => None,
            Err(error) if is_unreadable(&error) && self.state.lock().has_known_damage() => None,
            opened => opened?,
        };
        let Some(handle) = handle else { return Ok(false) };
        let state = self.state.lock();
        let (written, unverified, reopened_size) = (state.written, state.unverified_from(), state.reopened_size);
        drop(state);
        handle.sync()?;
        let reopened_size = if planted.has(PlantedBug::ClosedFileNotReadBack) { 0 } else { reopened_size };
        let verified = read_back(&*handle, unverified, reopened_size);
        let mut state = self.state.lock();
        match verified {
            Ok(()) => state.synced = written,
            Err(_) if state.name == NameState::Retired => return Ok(false),
            Err(ScanError::Disk(error)) => return Err(error),
            Err(ScanError::Batch(error)) => return Err(self.lost_bytes(&error.to_string())),
        }
        Ok(true)
    }
}

/// Verifies the batches between `from` and the position `end`.
fn read_back(file: &dyn DiskFile, from: BatchEnd, end: u64) -> Result<(), ScanError> {
    let (mut scanner, mut next_offset) = (BatchScanner::whole(file, from.position, end), from.next_offset);
    while let Some(header) = scanner.peek()? {
        // The checksum does not cover the base offset. Lost bytes read as zeros.
        if header.base_offset < next_offset {
            return Err(offsets_error(&header).into());
        }
        scanner.batch(&header)?.verify()?;
        scanner.skip(&header);
        next_offset = header.next_offset();
    }
    Ok(())
}

/// Bounds the open files of active segments of all logs. Evicts by second chance, so that a hit only sets a flag.
#[derive(Debug)]
pub(crate) struct ActiveFileCache {
    capacity: usize,
    queues: Mutex<Queues>,
}

#[derive(Debug, Default)]
struct Queues {
    /// The open files, and those that were retired or dropped since their last visit. At most `capacity`.
    open: VecDeque<Weak<ActiveFile>>,
    /// Files that wait for a background fsync. At most one entry for each unflushed segment.
    to_sync: VecDeque<Weak<ActiveFile>>,
    evictions: u64,
}

/// The state of the cache of active segments' files.
#[derive(Debug, Clone, Copy)]
pub struct FileCounts {
    /// Files in the cache. Those of deleted segments count until the cache next visits them.
    pub open: usize,
    /// The limit of `open`.
    pub capacity: usize,
    /// Files that were closed to make space for another one.
    pub evictions: u64,
}

impl Queues {
    fn request_sync(&mut self, file: &Arc<ActiveFile>, state: &mut FileState) {
        if state.needs_background_sync() && !std::mem::replace(&mut state.is_queued, true) {
            self.to_sync.push_back(Arc::downgrade(file));
        }
    }

    /// Visits the oldest entry, and removes it unless it is pinned or `keep` returns true. Returns its handle, which is to be
    /// dropped without the lock.
    fn visit(&mut self, keep: impl FnOnce(&FileState) -> bool) -> Option<Arc<dyn DiskFile>> {
        let file = self.open.pop_front()?.upgrade()?;
        let mut state = file.state.lock();
        state.handle.as_ref()?;
        if state.is_pinned() || keep(&state) {
            state.is_used = false;
            self.open.push_back(Arc::downgrade(&file));
            return None;
        }
        self.request_sync(&file, &mut state);
        state.handle.take()
    }
}

impl ActiveFileCache {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { capacity, queues: Mutex::default() }
    }

    /// Keeps the handle, unless all visited files are pinned. Then the file is open only for the caller's operation.
    fn insert(&self, file: &Arc<ActiveFile>, handle: &Arc<dyn DiskFile>) {
        let mut evicted = None;
        let mut queues = self.queues.lock();
        for step in 0..EVICTION_STEPS {
            if queues.open.len() < self.capacity {
                break;
            }
            evicted = queues.visit(|state| state.is_used && step < EVICTION_STEPS / 2);
            queues.evictions += u64::from(evicted.is_some());
        }
        let mut state = file.state.lock();
        if state.handle.is_none() && state.name != NameState::Retired {
            if queues.open.len() < self.capacity {
                (state.handle, state.is_used) = (Some(Arc::clone(handle)), true);
                queues.open.push_back(Arc::downgrade(file));
            } else {
                queues.request_sync(file, &mut state);
            }
        }
        drop((state, queues));
        drop(evicted);
    }

    pub(crate) fn counts(&self) -> FileCounts {
        let queues = self.queues.lock();
        FileCounts { open: queues.open.len(), capacity: self.capacity, evictions: queues.evictions }
    }

    /// Returns whether it has closed a file.
    fn close_one(&self) -> bool {
        (0..EVICTION_STEPS).find_map(|_| self.queues.lock().visit(|_| false)).is_some()
    }

    /// See [`SegmentCache::close_idle_files`](crate::SegmentCache::close_idle_files).
    pub(crate) fn close_idle(&self, is_stopping: &dyn Fn() -> bool) -> Result<(), FlushError> {
        let open = self.queues.lock().open.clone();
        // Their fsync precedes the close, so that nothing has to be read back.
        for file in open.iter().filter_map(Weak::upgrade).take_while(|_| !is_stopping()) {
            if !file.state.lock().is_used {
                sync_in_background(&file)?;
            }
        }
        for _ in 0..open.len() {
            let closed = self.queues.lock().visit(|state| state.is_used);
            drop(closed);
        }
        let queued = self.queues.lock().to_sync.len();
        for _ in (0..queued).take_while(|_| !is_stopping()) {
            let Some(file) = self.queues.lock().to_sync.pop_front().and_then(|file| file.upgrade()) else { continue };
            file.state.lock().is_queued = false;
            sync_in_background(&file)?;
        }
        Ok(())
    }
}

/// Fsyncs a file if it has many unsynced bytes. That is no use of the file.
fn sync_in_background(file: &Arc<ActiveFile>) -> Result<(), FlushError> {
    if !file.state.lock().needs_background_sync() || file.directory.has_failed() {
        return Ok(());
    }
    let synced = file.directory.run_background_sync(|| file.sync());
    file.state.lock().is_used = false;
    match synced {
        Err(error) if !error.is_retriable() => Err(error),
        // After a retriable error the next flush reads back more.
        _ => Ok(()),
    }
}
