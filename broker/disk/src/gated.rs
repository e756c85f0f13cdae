// SPDX-License-Identifier: Apache-2.0
//! A wrapper around a disk that can make its calls block or fail. When several brokers run in one process, this is how
//! one of them is paused or killed.
//!
//! - While the [`Gate`] is [`GateState::Paused`], calls block, as if the process were stopped.
//! - When the gate is [`GateState::Closed`], all calls fail, including those that are blocked, and file locks are
//!   released, as if the process had been killed. Data that was already written is kept, whether or not it was synced.
//!
//! [`Gate::pause`] and [`GatedDisk::close`] wait for the calls that are in progress, so the disk no longer changes once
//! they have returned.

use crate::{DirEntry, Disk, DiskError, DiskFile, DiskLock, DiskOperation, DiskVolume, Inodes, OpenMode};
use std::collections::BTreeMap;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard, RwLock, RwLockReadGuard};

/// State of a [`Gate`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum GateState {
    /// Threads pass.
    #[default]
    Open,
    /// Threads block.
    Paused,
    /// Threads get an error. Final.
    Closed,
}

/// A point in the code where threads can be blocked or stopped. Blocks the thread.
#[derive(Debug, Default)]
pub struct Gate {
    /// Each thread that has passed holds a read lock, so a change of the state waits for all of them.
    state: RwLock<GateState>,
    /// Held while checking or announcing the state, so that a waiting thread misses no change.
    waiting: Mutex<()>,
    changed: Condvar,
}

/// The gate is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the broker was killed")]
pub struct GateClosed;

/// Blocks pauses and closing until it is dropped. A thread must not pass the same gate twice: if a pause is
/// waiting for the first guard, the second call deadlocks.
#[derive(Debug)]
#[must_use = "the gate waits only while the guard is held"]
pub struct GateGuard<'a> {
    _guard: RwLockReadGuard<'a, GateState>,
}

impl Gate {
    /// The current state.
    pub fn state(&self) -> GateState {
        *self.state.read()
    }

    /// Passes the gate. Blocks while it is paused.
    ///
    /// # Errors
    /// If the gate is closed.
    pub fn pass(&self) -> Result<GateGuard<'_>, GateClosed> {
        loop {
            let inside = self.state.read();
            match *inside {
                GateState::Open => return Ok(GateGuard { _guard: inside }),
                GateState::Closed => return Err(GateClosed),
                GateState::Paused => drop(inside),
            }
            self.wait()?;
        }
    }

    /// Waits while the gate is paused, without passing it.
    ///
    /// # Errors
    /// If the gate is closed.
    pub fn wait(&self) -> Result<(), GateClosed> {
        let mut waiting = self.waiting();
        loop {
            match self.state() {
                GateState::Open => return Ok(()),
                GateState::Closed => return Err(GateClosed),
                GateState::Paused => self.changed.wait(&mut waiting),
            }
        }
    }

    /// Blocks threads from now on. Returns when none is inside. Does nothing if the gate is closed.
    pub fn pause(&self) {
        self.change(GateState::Paused);
    }

    /// Lets threads pass again. Does nothing if the gate is closed.
    pub fn resume(&self) {
        self.change(GateState::Open);
    }

    /// Fails all threads from now on, including blocked ones. Returns when none is inside.
    pub fn close(&self) {
        self.change(GateState::Closed);
    }

    fn change(&self, to: GateState) {
        {
            let mut state = self.state.write();
            if *state != GateState::Closed {
                *state = to;
            }
        }
        // Locked after the change: a thread that saw the old state is waiting by now and gets the notification.
        let _waiting = self.waiting();
        self.changed.notify_all();
    }

    fn waiting(&self) -> MutexGuard<'_, ()> {
        self.waiting.lock()
    }
}

/// The last lock id, and all held locks by id.
type Numbered = (u64, BTreeMap<u64, Box<dyn DiskLock>>);

/// File locks that were taken through a disk. They belong to the disk and not to their holders, since a killed
/// broker may never drop its lock.
#[derive(Debug, Default)]
struct Locks {
    held: Mutex<Numbered>,
}

impl Locks {
    fn held(&self) -> MutexGuard<'_, Numbered> {
        self.held.lock()
    }
}

/// Clones share the gate and the locks.
#[derive(Debug, Clone)]
pub struct GatedDisk {
    inner: Arc<dyn Disk>,
    gate: Arc<Gate>,
    locks: Arc<Locks>,
}

#[derive(Debug)]
struct GatedFile {
    inner: Arc<dyn DiskFile>,
    gate: Arc<Gate>,
    path: PathBuf,
}

#[derive(Debug)]
struct GatedVolume {
    inner: Box<dyn DiskVolume>,
    gate: Arc<Gate>,
    path: PathBuf,
}

impl DiskVolume for GatedVolume {
    fn contains(&self, dir: &Path) -> bool {
        self.gate.pass().is_ok_and(|_guard| self.inner.contains(dir))
    }

    fn unwritten_bytes(&self) -> Option<u64> {
        self.inner.unwritten_bytes()
    }

    fn sync(&self) -> Result<(), DiskError> {
        let _guard = self.gate.pass().map_err(gate_error(DiskOperation::Sync, &self.path))?;
        self.inner.sync()
    }
}

#[derive(Debug)]
struct GatedLock {
    locks: Arc<Locks>,
    number: u64,
}

impl DiskLock for GatedLock {}

impl Drop for GatedLock {
    fn drop(&mut self) {
        self.locks.held().1.remove(&self.number);
    }
}

fn gate_error(operation: DiskOperation, path: &Path) -> impl FnOnce(GateClosed) -> DiskError + '_ {
    move |closed| DiskError::new(operation, path, io::Error::other(closed))
}

impl DiskError {
    /// Whether the call never reached the disk, because its [`Gate`] is closed. That says nothing about the file.
    pub fn is_gate_closed(&self) -> bool {
        self.source.get_ref().is_some_and(<dyn std::error::Error + Send + Sync>::is::<GateClosed>)
    }
}

impl GatedDisk {
    /// Wraps `inner` with an open gate.
    pub fn new(inner: Arc<dyn Disk>) -> Self {
        Self { inner, gate: Arc::default(), locks: Arc::default() }
    }

    /// The gate, to pause and resume the disk, or to pause other work with it. To close it, use
    /// [`close`](Self::close).
    pub fn gate(&self) -> &Arc<Gate> {
        &self.gate
    }

    /// Fails all calls from now on and releases file locks. Returns when no call is in progress.
    pub fn close(&self) {
        self.gate.close();
        // No call is in progress or can start, so no lock is being taken.
        let locks = std::mem::take(&mut self.locks.held().1);
        drop(locks);
    }

    fn pass(&self, operation: DiskOperation, path: &Path) -> Result<GateGuard<'_>, DiskError> {
        self.gate.pass().map_err(gate_error(operation, path))
    }
}

impl Disk for GatedDisk {
    fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        let _guard = self.pass(DiskOperation::CreateDir, path)?;
        self.inner.create_dir_all(path)
    }

    fn restrict_access(&self, dir: &Path) -> Result<(), DiskError> {
        let _guard = self.pass(DiskOperation::SetMode, dir)?;
        self.inner.restrict_access(dir)
    }

    fn list(&self, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
        let _guard = self.pass(DiskOperation::List, dir)?;
        self.inner.list(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, DiskError> {
        let _guard = self.pass(DiskOperation::Open, path)?;
        let inner = self.inner.open(path, mode)?;
        Ok(Arc::new(GatedFile { inner, gate: Arc::clone(&self.gate), path: path.to_path_buf() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        let _guard = self.pass(DiskOperation::Rename, from)?;
        self.inner.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        let _guard = self.pass(DiskOperation::Remove, path)?;
        self.inner.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        let _guard = self.pass(DiskOperation::Remove, path)?;
        self.inner.remove_dir_all(path)
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError> {
        let _guard = self.pass(DiskOperation::SyncDir, dir)?;
        self.inner.sync_dir(dir)
    }

    fn open_volume(&self, dir: &Path) -> Option<Box<dyn DiskVolume>> {
        let _guard = self.gate.pass().ok()?;
        let inner = self.inner.open_volume(dir)?;
        Some(Box::new(GatedVolume { inner, gate: Arc::clone(&self.gate), path: dir.to_path_buf() }))
    }

    fn file_len(&self, path: &Path) -> Result<Option<u64>, DiskError> {
        let _guard = self.pass(DiskOperation::Metadata, path)?;
        self.inner.file_len(path)
    }

    fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        let _guard = self.pass(DiskOperation::Metadata, path)?;
        self.inner.exists(path)
    }

    fn free_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        let _guard = self.pass(DiskOperation::Metadata, path)?;
        self.inner.free_bytes(path)
    }

    fn total_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        let _guard = self.pass(DiskOperation::Metadata, path)?;
        self.inner.total_bytes(path)
    }

    fn inodes(&self, path: &Path) -> Result<Option<Inodes>, DiskError> {
        let _guard = self.pass(DiskOperation::Metadata, path)?;
        self.inner.inodes(path)
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, DiskError> {
        let _guard = self.pass(DiskOperation::Lock, path)?;
        let lock = self.inner.lock(path)?;
        let mut held = self.locks.held();
        held.0 += 1;
        let number = held.0;
        held.1.insert(number, lock);
        Ok(Box::new(GatedLock { locks: Arc::clone(&self.locks), number }))
    }
}

impl GatedFile {
    fn pass(&self, operation: DiskOperation) -> Result<GateGuard<'_>, DiskError> {
        self.gate.pass().map_err(gate_error(operation, &self.path))
    }
}

impl DiskFile for GatedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        let _guard = self.pass(DiskOperation::Read)?;
        self.inner.read_at(buffer, offset)
    }

    fn read_append(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<usize, DiskError> {
        let _guard = self.pass(DiskOperation::Read)?;
        self.inner.read_append(buffer, len, offset)
    }

    fn read_cached(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<Option<usize>, DiskError> {
        let _guard = self.pass(DiskOperation::Read)?;
        self.inner.read_cached(buffer, len, offset)
    }

    fn read_without_caching(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<usize, DiskError> {
        let _guard = self.pass(DiskOperation::Read)?;
        self.inner.read_without_caching(buffer, len, offset)
    }

    fn is_cached(&self, offset: u64, len: usize) -> bool {
        self.pass(DiskOperation::Read).is_ok_and(|_guard| self.inner.is_cached(offset, len))
    }

    fn send(&self, socket: BorrowedFd<'_>, offset: u64, len: usize) -> io::Result<usize> {
        let _guard = self.gate.pass().map_err(io::Error::other)?;
        self.inner.send(socket, offset, len)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        let _guard = self.pass(DiskOperation::Write)?;
        self.inner.write_at(bytes, offset)
    }

    fn write_pieces_at(&self, pieces: &[&[u8]], offset: u64) -> Result<(), DiskError> {
        let _guard = self.pass(DiskOperation::Write)?;
        self.inner.write_pieces_at(pieces, offset)
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        let _guard = self.pass(DiskOperation::Truncate)?;
        self.inner.truncate(len)
    }

    fn sync(&self) -> Result<(), DiskError> {
        let _guard = self.pass(DiskOperation::Sync)?;
        self.inner.sync()
    }

    fn len(&self) -> Result<u64, DiskError> {
        let _guard = self.pass(DiskOperation::Metadata)?;
        self.inner.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DiskCall, DiskErrorKind, SimulatedDisk};
    use std::sync::mpsc::{RecvTimeoutError, channel};
    use std::thread;
    use std::time::Duration;

    /// Long enough for a thread to make progress if it can.
    const A_WHILE: Duration = Duration::from_millis(50);
    const TIMEOUT: Duration = Duration::from_mins(1);

    fn gated() -> (SimulatedDisk, GatedDisk) {
        let below = SimulatedDisk::new(1);
        below.create_dir_all(Path::new("/d")).unwrap();
        (below.clone(), GatedDisk::new(Arc::new(below)))
    }

    #[test]
    fn a_closed_disk_fails_every_call_and_changes_nothing() {
        let (below, disk) = gated();
        let path = Path::new("/d/a");
        let file = disk.open(path, OpenMode::Create).unwrap();
        file.write_at(b"before", 0).unwrap();
        disk.close();
        let refusals: Vec<Result<(), DiskError>> = vec![
            file.write_at(b"after", 0),
            file.write_pieces_at(&[b"af", b"ter"], 0),
            file.truncate(0),
            file.sync(),
            file.len().map(drop),
            file.read_at(&mut [0; 4], 0).map(drop),
            file.read_append(&mut Vec::new(), 4, 0).map(drop),
            disk.open(path, OpenMode::Read).map(drop),
            disk.create_dir_all(Path::new("/d/e")),
            disk.list(Path::new("/d")).map(drop),
            disk.rename(path, Path::new("/d/b")),
            disk.remove_file(path),
            disk.remove_dir_all(Path::new("/d")),
            disk.sync_dir(Path::new("/d")),
            disk.file_len(path).map(drop),
            disk.exists(path).map(drop),
            disk.free_bytes(path).map(drop),
            disk.lock(path).map(drop),
        ];
        for refusal in refusals {
            let error = refusal.unwrap_err();
            assert_eq!(error.kind, DiskErrorKind::Failed, "{error}");
            assert!(error.to_string().contains("killed"), "{error}");
        }
        let mut kept = Vec::new();
        below.open(path, OpenMode::Read).unwrap().read_append(&mut kept, 100, 0).unwrap();
        assert_eq!(kept, b"before");
        disk.gate().resume();
        assert_eq!(disk.gate().state(), GateState::Closed);
    }

    #[test]
    fn closing_releases_locks_that_were_not_dropped() {
        let (below, disk) = gated();
        let path = Path::new("/d/lock");
        let kept = disk.lock(path).unwrap();
        assert_eq!(below.lock(path).unwrap_err().kind, DiskErrorKind::Locked);
        drop(disk.lock(Path::new("/d/other")).unwrap());
        drop(below.lock(Path::new("/d/other")).unwrap());
        disk.close();
        let next = below.lock(path).unwrap();
        // Dropping the old lock does not release the new one.
        drop(kept);
        assert_eq!(below.lock(path).unwrap_err().kind, DiskErrorKind::Locked);
        drop(next);
    }

    #[test]
    fn a_paused_call_waits_until_resume_or_close() {
        for close in [false, true] {
            let (below, disk) = gated();
            let path = Path::new("/d/a");
            let file = disk.open(path, OpenMode::Create).unwrap();
            disk.gate().pause();
            let (done, outcome) = channel();
            let writer = thread::spawn(move || done.send(file.write_at(b"x", 0)).unwrap());
            assert_eq!(outcome.recv_timeout(A_WHILE).unwrap_err(), RecvTimeoutError::Timeout);
            assert_eq!(below.file_len(path).unwrap(), Some(0));
            if close {
                disk.close();
            } else {
                disk.gate().resume();
            }
            assert_eq!(outcome.recv_timeout(TIMEOUT).unwrap().is_ok(), !close);
            writer.join().unwrap();
            assert_eq!(below.file_len(path).unwrap(), Some(u64::from(!close)));
        }
    }

    #[test]
    fn closing_waits_for_calls_in_progress() {
        let (below, disk) = gated();
        let (entered, inside) = channel();
        let (leave, left) = channel::<()>();
        let left = Mutex::new(left);
        below.before_calls(move |call| {
            if matches!(call, DiskCall::Sync(_)) {
                entered.send(()).unwrap();
                left.lock().recv_timeout(TIMEOUT).unwrap();
            }
        });
        let file = disk.open(Path::new("/d/a"), OpenMode::Create).unwrap();
        let syncing = thread::spawn(move || file.sync());
        inside.recv_timeout(TIMEOUT).unwrap();
        let (done, closed) = channel();
        let closing = thread::spawn(move || {
            disk.close();
            done.send(()).unwrap();
        });
        assert_eq!(closed.recv_timeout(A_WHILE).unwrap_err(), RecvTimeoutError::Timeout);
        leave.send(()).unwrap();
        closed.recv_timeout(TIMEOUT).unwrap();
        closing.join().unwrap();
        syncing.join().unwrap().unwrap();
    }
}
