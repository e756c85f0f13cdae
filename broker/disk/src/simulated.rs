// SPDX-License-Identifier: Apache-2.0
//! An in-memory disk that simulates failures, deterministically for a seed.
//!
//! - A power loss ([`Outage::PowerLoss`]) loses unsynced data: each unsynced sector is kept or lost independently
//!   (one may be torn), the file size may or may not have changed, and each directory keeps a prefix of its
//!   unsynced name changes. A process crash ([`Outage::ProcessDeath`]) loses nothing.
//! - [`SimulatedDisk::crash_at`] crashes the process in the n-th mutating call: a write may be torn, any other
//!   call takes effect or does not. All later calls fail until [`SimulatedDisk::restart`].
//! - The disk can fill up ([`SimulatedDisk::set_capacity`], [`SimulatedDisk::set_inodes`]),
//!   report errors ([`SimulatedDisk::inject`]) and corrupt
//!   data ([`SimulatedDisk::corrupt`]). As on Linux, data whose sync failed is lost at the next power loss, even
//!   if a later sync succeeds.
//! - Any call can fail for lack of space or of open files ([`SimulatedDisk::set_shortage`]).
//!
//! There is no time. To simulate a slow disk, block in [`SimulatedDisk::before_calls`].

mod path_map;
mod shortage;
mod state;

pub use shortage::{Resource, Shortage};

use crate::{DirEntry, Disk, DiskError, DiskFile, DiskLock, DiskOperation, DiskVolume, Inodes, OpenMode};
use parking_lot::{Mutex, MutexGuard};
use state::{Hook, Node, State};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How the machine or process stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// `kill -9`: the kernel keeps all written data.
    ProcessDeath,
    /// Unsynced data may be lost, depending on the seed.
    PowerLoss,
    /// All unsynced data is lost.
    PowerLossOfAllUnsynced,
}

/// An injected error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The operation that fails.
    pub operation: DiskOperation,
    /// Suffix of the paths that are affected; empty for all.
    pub path_suffix: String,
    /// Number of matching calls that succeed first.
    pub after: u64,
    /// Number of calls that fail.
    pub times: u64,
}

/// A disk call, for [`SimulatedDisk::before_calls`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskCall<'a> {
    /// [`Disk::open`].
    Open(&'a Path, OpenMode),
    /// A read that waits for the device, because the file with this path is not in the page cache.
    UncachedRead(&'a Path),
    /// A write to the file with this path.
    Write(&'a Path),
    /// [`DiskFile::sync`] of the file with this path.
    Sync(&'a Path),
}

/// Number of calls, for tests that limit them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OperationCounts {
    pub reads: u64,
    pub writes: u64,
    pub file_syncs: u64,
    pub dir_syncs: u64,
    pub volume_syncs: u64,
    pub opens: u64,
    /// Calls that change the disk, as counted by [`SimulatedDisk::crash_at`].
    pub mutations: u64,
    /// Calls that have failed because of a [`Shortage`].
    pub shortages: u64,
}

/// Clones share the same disk.
#[derive(Debug, Clone)]
pub struct SimulatedDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct SimulatedFile {
    state: Arc<Mutex<State>>,
    path: PathBuf,
    inode: u64,
    boot: u64,
    writable: bool,
}

#[derive(Debug)]
struct SimulatedLock {
    state: Arc<Mutex<State>>,
    path: PathBuf,
    boot: u64,
}

#[derive(Debug)]
struct SimulatedVolume {
    state: Arc<Mutex<State>>,
    path: PathBuf,
    boot: u64,
}

impl DiskVolume for SimulatedVolume {
    fn contains(&self, dir: &Path) -> bool {
        self.state.lock().is_dir(dir)
    }

    fn unwritten_bytes(&self) -> Option<u64> {
        Some(self.state.lock().unsynced_bytes())
    }

    fn sync(&self) -> Result<(), DiskError> {
        let mut state = self.state.lock();
        state.counts.volume_syncs += 1;
        if state.boot != self.boot || std::mem::take(&mut state.has_failed_writeback) {
            return Err(DiskError::new(DiskOperation::Sync, &self.path, io::Error::other("writes were lost")));
        }
        let mutation = state.mutate(DiskOperation::Sync, &self.path)?;
        if mutation.apply {
            state.sync_all();
        }
        mutation.outcome
    }
}

impl DiskLock for SimulatedLock {}

impl Drop for SimulatedFile {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        if state.boot == self.boot {
            state.handle_dropped(self.inode);
        }
    }
}

impl Drop for SimulatedLock {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        if state.boot == self.boot {
            state.locks.remove(&self.path);
        }
    }
}

impl SimulatedDisk {
    /// An empty disk of unlimited size. The seed determines what power losses and torn writes keep.
    pub fn new(seed: u64) -> Self {
        Self { state: Arc::new(Mutex::new(State::new(seed))) }
    }

    /// Crashes in the `n`-th mutating call from now, where 0 is the next one; `None` cancels that.
    pub fn crash_at(&self, n: Option<u64>) {
        let mut state = self.state.lock();
        state.crash_at = n.map(|n| state.counts.mutations + n);
    }

    /// Whether the disk has crashed and has not been restarted.
    pub fn is_crashed(&self) -> bool {
        self.state.lock().crashed
    }

    /// Restarts after this outage, or after the earlier crash: releases locks and invalidates all handles.
    pub fn restart(&self, outage: Outage) {
        self.state.lock().restart(outage);
    }

    /// Limits the total size of all files; `None` is unlimited. A deleted file uses space until its last handle is
    /// dropped.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state.lock().capacity = bytes;
    }

    /// Limits the number of files and directories. With `None`, the default, the disk reports no inodes.
    pub fn set_inodes(&self, total: Option<u64>) {
        self.state.lock().max_inodes = total;
    }

    /// Makes each file take whole blocks of this size from the capacity. The default is 1 byte.
    pub fn set_block_bytes(&self, bytes: u64) {
        self.state.lock().block_bytes = bytes;
    }

    /// Sets the time that later changes of files record ([`DirEntry::modified_ms`]). It starts at 0.
    pub fn set_now_ms(&self, now_ms: i64) {
        self.state.lock().now_ms = now_ms;
    }

    /// Makes later calls fail.
    pub fn inject(&self, fault: Fault) {
        self.state.lock().faults.push(fault);
    }

    /// Makes later calls fail for lack of a resource; `None` ends that.
    pub fn set_shortage(&self, shortage: Option<Shortage>) {
        self.state.lock().shortage = shortage;
    }

    /// Removes all injected errors.
    pub fn clear_faults(&self) {
        self.state.lock().faults.clear();
    }

    /// Flips the bits in `mask` at `offset`, as bit rot does. Does nothing beyond the end of the file.
    pub fn corrupt(&self, path: &Path, offset: u64, mask: u8) {
        self.state.lock().corrupt(path, offset, mask);
    }

    /// Loses unsynced bytes of a file as a power loss does, and no sync of the file reports that. Linux does so if it evicts
    /// the inode after a failed background write. Returns false, and does nothing, if the file is open or synced.
    pub fn fail_writeback_if_closed(&self, path: &Path) -> bool {
        self.state.lock().fail_writeback_if_closed(path)
    }

    /// Removes all files from the page cache. A file returns to it as a whole, with the next read that may block.
    pub fn evict_page_cache(&self) {
        self.state.lock().evict_page_cache();
    }

    /// Repeats [`Self::evict_page_cache`] each time that this number of writes has passed; `None` ends that.
    pub fn set_eviction_interval(&self, writes: Option<u64>) {
        self.state.lock().eviction_interval = writes;
    }

    /// Calls `work` before each [`DiskCall`], in the calling thread, to act or block there. It may use the disk.
    /// Replaces the previous hook.
    pub fn before_calls(&self, work: impl Fn(DiskCall<'_>) + Send + Sync + 'static) {
        self.state.lock().hook = Some(Hook(Arc::new(work)));
    }

    /// Number of open file handles.
    pub fn open_handles(&self) -> u64 {
        self.state.lock().open_handles()
    }

    /// Number of calls so far.
    pub fn counts(&self) -> OperationCounts {
        self.state.lock().counts
    }
}

/// Calls the hook, without holding the lock, since it may use the disk.
fn run_hook(state: &Mutex<State>, call: DiskCall<'_>) {
    let hook = state.lock().hook.clone();
    if let Some(Hook(work)) = hook {
        work(call);
    }
}

fn no_entry(operation: DiskOperation, path: &Path) -> DiskError {
    DiskError::new(operation, path, io::Error::from(io::ErrorKind::NotFound))
}

// === impl Disk ===

impl Disk for SimulatedDisk {
    fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        let mut state = self.state.lock();
        if state.is_dir(path) {
            return Ok(());
        }
        state.check_free_inodes(DiskOperation::CreateDir, path)?;
        let mutation = state.mutate(DiskOperation::CreateDir, path)?;
        if mutation.apply {
            state.create_dir_all(path);
        }
        mutation.outcome
    }

    fn list(&self, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
        let mut state = self.state.lock();
        state.check_available(DiskOperation::List, dir)?;
        state.list(dir).ok_or_else(|| no_entry(DiskOperation::List, dir))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, DiskError> {
        run_hook(&self.state, DiskCall::Open(path, mode));
        let mut state = self.state.lock();
        state.counts.opens += 1;
        let inode = match (state.node(path), mode) {
            (Some(Node::Dir), _) => {
                let error = io::Error::from(io::ErrorKind::IsADirectory);
                return Err(DiskError::new(DiskOperation::Open, path, error));
            }
            (Some(Node::File(_)), OpenMode::CreateNew) => {
                let error = io::Error::from(io::ErrorKind::AlreadyExists);
                return Err(DiskError::new(DiskOperation::Open, path, error));
            }
            (Some(Node::File(inode)), _) => {
                state.check_available(DiskOperation::Open, path)?;
                inode
            }
            (None, OpenMode::Read | OpenMode::ReadWrite) => {
                state.check_available(DiskOperation::Open, path)?;
                return Err(no_entry(DiskOperation::Open, path));
            }
            (None, OpenMode::Create | OpenMode::CreateNew) => {
                if !path.parent().is_some_and(|parent| state.is_dir(parent)) {
                    return Err(no_entry(DiskOperation::Open, path));
                }
                state.check_free_inodes(DiskOperation::Open, path)?;
                let mutation = state.mutate(DiskOperation::Open, path)?;
                let inode = if mutation.apply { state.create_file(path) } else { 0 };
                mutation.outcome?;
                inode
            }
        };
        let (boot, writable) = (state.boot, mode != OpenMode::Read);
        state.handle_opened(inode);
        Ok(Arc::new(SimulatedFile { state: self.state.clone(), path: path.to_path_buf(), inode, boot, writable }))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        let mut state = self.state.lock();
        if state.node(from).is_none() || !to.parent().is_some_and(|parent| state.is_dir(parent)) {
            state.check_available(DiskOperation::Rename, from)?;
            return Err(no_entry(DiskOperation::Rename, from));
        }
        let mutation = state.mutate(DiskOperation::Rename, from)?;
        if mutation.apply {
            state.rename(from, to);
        }
        mutation.outcome
    }

    fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        let mut state = self.state.lock();
        if !matches!(state.node(path), Some(Node::File(_))) {
            state.check_available(DiskOperation::Remove, path)?;
            return Err(no_entry(DiskOperation::Remove, path));
        }
        let mutation = state.mutate(DiskOperation::Remove, path)?;
        if mutation.apply {
            state.remove(path);
        }
        mutation.outcome
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        let mut state = self.state.lock();
        if !state.is_dir(path) {
            state.check_available(DiskOperation::Remove, path)?;
            return Err(no_entry(DiskOperation::Remove, path));
        }
        // Delete names one by one, as the real disk does, so that a crash may leave some.
        for victim in state.tree_below(path) {
            let mutation = state.mutate(DiskOperation::Remove, path)?;
            if mutation.apply {
                state.remove(&victim);
            }
            mutation.outcome?;
        }
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError> {
        let mut state = self.state.lock();
        state.counts.dir_syncs += 1;
        if !state.is_dir(dir) {
            return Err(no_entry(DiskOperation::SyncDir, dir));
        }
        let mutation = state.mutate(DiskOperation::SyncDir, dir)?;
        if mutation.apply {
            state.sync_dir(dir);
        }
        mutation.outcome
    }

    fn open_volume(&self, dir: &Path) -> Option<Box<dyn DiskVolume>> {
        let boot = self.state.lock().boot;
        Some(Box::new(SimulatedVolume { state: self.state.clone(), path: dir.to_path_buf(), boot }))
    }

    fn file_len(&self, path: &Path) -> Result<Option<u64>, DiskError> {
        let mut state = self.state.lock();
        state.check_available(DiskOperation::Metadata, path)?;
        Ok(match state.node(path) {
            Some(Node::File(inode)) => Some(state.len(inode)),
            _ => None,
        })
    }

    fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        let mut state = self.state.lock();
        state.check_available(DiskOperation::Metadata, path)?;
        Ok(state.node(path).is_some())
    }

    fn free_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        let mut state = self.state.lock();
        state.check_available(DiskOperation::Metadata, path)?;
        Ok(state.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(state.used())))
    }

    fn total_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        let mut state = self.state.lock();
        state.check_available(DiskOperation::Metadata, path)?;
        Ok(state.capacity.unwrap_or(u64::MAX))
    }

    fn inodes(&self, _path: &Path) -> Result<Option<Inodes>, DiskError> {
        Ok(self.state.lock().inode_counts())
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, DiskError> {
        drop(self.open(path, OpenMode::Create)?);
        let mut state = self.state.lock();
        if !state.locks.insert(path.to_path_buf()) {
            let error = io::Error::new(io::ErrorKind::WouldBlock, "another process holds the lock");
            return Err(DiskError::new(DiskOperation::Lock, path, error));
        }
        let boot = state.boot;
        Ok(Box::new(SimulatedLock { state: self.state.clone(), path: path.to_path_buf(), boot }))
    }
}

// === impl DiskFile ===

impl SimulatedFile {
    fn state(&self, operation: DiskOperation) -> Result<MutexGuard<'_, State>, DiskError> {
        let state = self.state.lock();
        if state.boot != self.boot {
            return Err(DiskError::new(operation, &self.path, io::Error::other("file handle of a crashed process")));
        }
        if !self.writable && matches!(operation, DiskOperation::Write | DiskOperation::Truncate) {
            let error = io::Error::new(io::ErrorKind::PermissionDenied, "file is open read-only");
            return Err(DiskError::new(operation, &self.path, error));
        }
        Ok(state)
    }

    fn load_into_page_cache(&self) {
        if !self.is_cached(0, 0) {
            run_hook(&self.state, DiskCall::UncachedRead(&self.path));
            self.state.lock().evicted.remove(&self.inode);
        }
    }

    fn append_to(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<usize, DiskError> {
        let mut state = self.state(DiskOperation::Read)?;
        state.counts.reads += 1;
        state.check_available(DiskOperation::Read, &self.path)?;
        let bytes = state.read(self.inode, offset, len);
        buffer.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn write_pieces(&self, pieces: &[&[u8]], offset: u64) -> Result<(), DiskError> {
        run_hook(&self.state, DiskCall::Write(&self.path));
        let mut state = self.state(DiskOperation::Write)?;
        state.counts.writes += 1;
        if state.eviction_interval.is_some_and(|writes| state.counts.writes.is_multiple_of(writes)) {
            state.evict_page_cache();
        }
        let len: usize = pieces.iter().map(|piece| piece.len()).sum();
        let mutation = state.mutate(DiskOperation::Write, &self.path)?;
        let available = state.available(self.inode, offset, len);
        let mut allowed = match (&mutation.outcome, mutation.apply) {
            (Ok(()), _) => len,
            // A torn write: any prefix.
            (Err(_), true) => state.random_below(len as u64 + 1) as usize,
            (Err(_), false) => 0,
        };
        let full = available < len;
        allowed = allowed.min(available);
        let mut at = offset;
        for piece in pieces {
            let part = &piece[..piece.len().min(allowed)];
            state.write(self.inode, part, at);
            at += part.len() as u64;
            allowed -= part.len();
        }
        mutation.outcome?;
        if full {
            let error = io::Error::from(io::ErrorKind::StorageFull);
            return Err(DiskError::new(DiskOperation::Write, &self.path, error));
        }
        Ok(())
    }
}

impl DiskFile for SimulatedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        self.load_into_page_cache();
        let mut state = self.state(DiskOperation::Read)?;
        state.counts.reads += 1;
        state.check_available(DiskOperation::Read, &self.path)?;
        let bytes = state.read(self.inode, offset, buffer.len());
        buffer[..bytes.len()].copy_from_slice(bytes);
        Ok(bytes.len())
    }

    fn read_append(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<usize, DiskError> {
        self.load_into_page_cache();
        self.append_to(buffer, len, offset)
    }

    fn read_cached(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<Option<usize>, DiskError> {
        self.is_cached(offset, len).then(|| self.append_to(buffer, len, offset)).transpose()
    }

    fn is_cached(&self, _offset: u64, _len: usize) -> bool {
        !self.state.lock().evicted.contains(&self.inode)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        self.write_pieces(&[bytes], offset)
    }

    fn write_pieces_at(&self, pieces: &[&[u8]], offset: u64) -> Result<(), DiskError> {
        self.write_pieces(pieces, offset)
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        let mut state = self.state(DiskOperation::Truncate)?;
        let mutation = state.mutate(DiskOperation::Truncate, &self.path)?;
        if mutation.apply {
            state.set_len(self.inode, len);
        }
        mutation.outcome
    }

    fn sync(&self) -> Result<(), DiskError> {
        run_hook(&self.state, DiskCall::Sync(&self.path));
        let mut state = self.state(DiskOperation::Sync)?;
        state.counts.file_syncs += 1;
        match state.mutate(DiskOperation::Sync, &self.path) {
            Ok(mutation) => {
                if mutation.apply {
                    state.sync(self.inode);
                }
                mutation.outcome
            }
            // A process that has crashed makes no calls.
            Err(error) if state.crashed => Err(error),
            Err(error) => {
                state.mark_unsynced_as_clean(self.inode);
                Err(error)
            }
        }
    }

    fn len(&self) -> Result<u64, DiskError> {
        let mut state = self.state(DiskOperation::Metadata)?;
        state.check_available(DiskOperation::Metadata, &self.path)?;
        Ok(state.len(self.inode))
    }
}
