// SPDX-License-Identifier: Apache-2.0
//! The broker's interface to its data files: the traits [`Disk`] and [`DiskFile`], and their implementations.
//!
//! The partition logs, the metadata log and the quorum do all their file I/O through these traits, so that tests can
//! replace the disk. All calls block the calling thread. Start with the two traits in this file.
//!
//! - [`RealDisk`] is the only implementation that uses real files.
//! - [`SimulatedDisk`] is an in-memory disk for tests and the simulation. It can lose unsynced data, tear writes, fill
//!   up and report errors.
//! - [`GatedDisk`] wraps another disk, and can make its calls block or fail.
//! - [`ScratchDisk`] reads from another disk, but keeps all changes in memory.
//!
//! This crate must not depend on what is stored in the files, such as topics, records or file formats.
//!
//! All implementations follow the same durability contract:
//! - Bytes written with [`DiskFile::write_at`] survive a process crash. They survive a power loss only after a
//!   successful [`DiskFile::sync`] of the file.
//! - Creating, renaming or deleting a file survives a power loss only after [`Disk::sync_dir`] of its directory.
//! - If a background write fails while the file is not open, the kernel may drop the bytes and forget the error. A
//!   later [`DiskFile::sync`] then succeeds, whereas [`DiskVolume::sync`] still reports the failure.
//! - A failed sync is final: the kernel may have dropped the dirty pages and marked them clean, so a second sync can
//!   succeed without writing the data. Callers must never retry it; they must stop using the file, and usually exit the
//!   process.

mod error;
mod file_store;
mod gated;
mod real;
mod region;
mod scratch;
mod simulated;

pub use error::{DiskError, DiskErrorKind, DiskOperation};
pub use file_store::{
    FAILED_SYNC_MARKER, clear_failed_sync, mark_failed_sync, read_small_file, remove_if_exists, rewrite_durably,
    write_file_durably,
};
pub use gated::{Gate, GateClosed, GateGuard, GateState, GatedDisk};
pub use real::RealDisk;
pub use region::FileRegion;
pub use scratch::ScratchDisk;
pub use simulated::{DiskCall, Fault, OperationCounts, Outage, Resource, Shortage, SimulatedDisk};

use std::fmt::Debug;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

/// How [`Disk::open`] opens or creates a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// The file must exist. Read-only.
    Read,
    /// The file must exist. Reads and writes.
    ReadWrite,
    /// Opens the file and keeps its content, or creates it. Reads and writes.
    Create,
    /// Creates the file; [`DiskErrorKind::AlreadyExists`] if it exists.
    CreateNew,
}

/// A directory entry, from [`Disk::list`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// File name without the path. Names that are not UTF-8 are not listed: the broker never creates them.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
    /// Size of a file in bytes; 0 for a directory.
    pub len: u64,
    /// When the content of a file last changed, in milliseconds since 1970; 0 for a directory.
    pub modified_ms: i64,
}

/// The inodes of a file system, from [`Disk::inodes`]. Each file and each directory takes one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inodes {
    /// The number of files and directories that the file system can hold.
    pub total: u64,
    /// The number that this process can still create.
    pub free: u64,
}

/// A file lock, released when it is dropped or the process ends.
pub trait DiskLock: Send + Sync + Debug {}

/// A handle that syncs a whole file system, from [`Disk::open_volume`].
pub trait DiskVolume: Send + Sync + Debug {
    /// Whether the directory exists, and lies in this file system. A link or a mount point may lead to another one.
    fn contains(&self, dir: &Path) -> bool;

    /// An upper bound of the bytes that [`Self::sync`] would wait for, also those of other processes. `None` if unknown.
    fn unwritten_bytes(&self) -> Option<u64>;

    /// Makes all files and names durable (`syncfs`).
    ///
    /// # Errors
    /// Fails if any write to the device has failed since the handle was opened, but only once: never retry it.
    fn sync(&self) -> Result<(), DiskError>;
}

/// A file system. All methods may block on the device.
pub trait Disk: Send + Sync + Debug {
    /// Creates a directory and its missing parents, if it does not exist, closed to other users. Durable after a sync of
    /// the parents.
    ///
    /// # Errors
    /// Fails if a directory cannot be created, for example because the volume is full or a file has its name.
    fn create_dir_all(&self, path: &Path) -> Result<(), DiskError>;

    /// Closes an existing directory to other users of the machine. If it is a mount point, or its mode cannot be changed,
    /// closes its entries instead. Does nothing on a disk without users.
    ///
    /// # Errors
    /// Fails if the directory cannot be inspected, or if access to it cannot be restricted in either way.
    fn restrict_access(&self, _dir: &Path) -> Result<(), DiskError> {
        Ok(())
    }

    /// The entries of a directory, sorted by name.
    ///
    /// # Errors
    /// Returns [`DiskErrorKind::NotFound`] if the directory does not exist, and another kind if it cannot be read.
    fn list(&self, dir: &Path) -> Result<Vec<DirEntry>, DiskError>;

    /// Opens a file, or creates it closed to other users, see [`OpenMode`].
    ///
    /// # Errors
    /// Fails if the file is missing or already exists and `mode` does not allow that, or if the system cannot open it,
    /// for example for lack of file descriptors.
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, DiskError>;

    /// Atomically renames a file or directory, replacing an existing file. Both paths must be in the same file
    /// system. Durable after a sync of the directories.
    ///
    /// # Errors
    /// Fails if `from` does not exist, `to` is a directory that is not empty, or the file system cannot make the
    /// change.
    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError>;

    /// Deletes a file. Open handles can still read it.
    ///
    /// # Errors
    /// Returns [`DiskErrorKind::NotFound`] if the file does not exist, and another kind if it cannot be deleted.
    fn remove_file(&self, path: &Path) -> Result<(), DiskError>;

    /// Deletes a directory and its content.
    ///
    /// # Errors
    /// Returns [`DiskErrorKind::NotFound`] if the directory does not exist, and another kind if an entry cannot be
    /// deleted.
    fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError>;

    /// Makes the entries of a directory durable: created, renamed and deleted names.
    ///
    /// # Errors
    /// Fails if the directory cannot be opened, or if the device reports an error for the fsync.
    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError>;

    /// The file system of a directory. `None` unless its sync is known to be as reliable as that of each file.
    fn open_volume(&self, _dir: &Path) -> Option<Box<dyn DiskVolume>> {
        None
    }

    /// Size of a file in bytes; `None` if it does not exist or is a directory.
    ///
    /// # Errors
    /// Fails if the path cannot be inspected, for example for lack of permission.
    fn file_len(&self, path: &Path) -> Result<Option<u64>, DiskError>;

    /// Whether a file or directory exists.
    ///
    /// # Errors
    /// Fails if the path cannot be inspected, for example for lack of permission.
    fn exists(&self, path: &Path) -> Result<bool, DiskError>;

    /// Available bytes in the file system of `path`, which must exist.
    ///
    /// # Errors
    /// Fails if `path` does not exist, or if its file system cannot be queried.
    fn free_bytes(&self, path: &Path) -> Result<u64, DiskError>;

    /// Size in bytes of the file system of `path`, which must exist.
    ///
    /// # Errors
    /// Fails if `path` does not exist, or if its file system cannot be queried.
    fn total_bytes(&self, path: &Path) -> Result<u64, DiskError>;

    /// The inodes of the file system of `path`, which must exist. `None` if it has no limit or reports none, like btrfs and
    /// many network file systems.
    ///
    /// # Errors
    /// Fails if `path` does not exist, or if its file system cannot be queried.
    fn inodes(&self, _path: &Path) -> Result<Option<Inodes>, DiskError> {
        Ok(None)
    }

    /// Locks a file exclusively, without waiting. Creates it if it does not exist. The kernel releases the lock when
    /// the process ends.
    ///
    /// # Errors
    /// Returns [`DiskErrorKind::Locked`] if the file is already locked. Also fails if it cannot be opened or created.
    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, DiskError>;
}

/// An open file. Reads and writes have explicit offsets, so a writer and many readers can share it.
pub trait DiskFile: Send + Sync + Debug {
    /// Reads at `offset` until `buffer` is full or the file ends. Returns the number of bytes read.
    ///
    /// # Errors
    /// Fails if the device cannot read the bytes. Reaching the end of the file is not an error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError>;

    /// Appends up to `len` bytes from `offset` to `buffer`; fewer only at the end of the file. Returns the number
    /// of bytes read. For large reads, since it does not zero the buffer first as [`read_at`](Self::read_at)
    /// needs.
    ///
    /// # Errors
    /// Fails if the device cannot read the bytes. Reaching the end of the file is not an error.
    fn read_append(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<usize, DiskError>;

    /// Like [`read_append`](Self::read_append), but never blocks on the device. Returns `None`, and leaves
    /// `buffer` unchanged, if the data is not in the page cache or the system does not support this. It may also do so if
    /// the range exceeds the file or the read fails.
    ///
    /// # Errors
    /// Fails if the system reports an I/O error. Data that is not cached is not an error.
    fn read_cached(&self, _buffer: &mut Vec<u8>, _len: usize, _offset: u64) -> Result<Option<usize>, DiskError> {
        Ok(None)
    }

    /// Like [`read_append`](Self::read_append), for bytes that are read only once: those that were not in the page cache
    /// do not stay there, so a long scan does not displace hot data. Turns off read-ahead for this handle.
    ///
    /// # Errors
    /// Fails if the device cannot read the bytes. Reaching the end of the file is not an error.
    fn read_without_caching(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<usize, DiskError> {
        self.read_append(buffer, len, offset)
    }

    /// Whether `len` bytes from `offset` are in the page cache. Before Linux 6.5 this checks only samples, so `true`
    /// is merely likely. A range that exceeds the file may count as not cached.
    fn is_cached(&self, _offset: u64, _len: usize) -> bool {
        false
    }

    /// Sends up to `len` bytes from `offset` to a socket without copying (`sendfile`). Returns the number of bytes
    /// sent, 0 only at the end of the file.
    ///
    /// # Errors
    /// Returns `Unsupported` if the file or the system does not support `sendfile`. Other errors come from the file or
    /// the socket, such as `WouldBlock` if the socket's buffer is full.
    fn send(&self, _socket: BorrowedFd<'_>, _offset: u64, _len: usize) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Writes all of `bytes` at `offset`. Extends the file if necessary; gaps read as zeros.
    ///
    /// # Errors
    /// Fails if the volume is full or the device reports an error. Some of the bytes may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError>;

    /// Like [`write_at`](Self::write_at), but writes several buffers in sequence, with as few system calls as
    /// possible.
    ///
    /// # Errors
    /// Fails if the volume is full or the device reports an error. Some of the bytes may have been written.
    fn write_pieces_at(&self, pieces: &[&[u8]], offset: u64) -> Result<(), DiskError> {
        let mut at = offset;
        for piece in pieces {
            self.write_at(piece, at)?;
            at += piece.len() as u64;
        }
        Ok(())
    }

    /// Sets the size of the file. Extends it with zeros.
    ///
    /// # Errors
    /// Fails if the file is not open for writing, or if the file system cannot change its size.
    fn truncate(&self, len: u64) -> Result<(), DiskError>;

    /// Makes content and size durable (`fdatasync`).
    ///
    /// # Errors
    /// Fails if the device could not store earlier writes. Never retry the call after an error.
    fn sync(&self) -> Result<(), DiskError>;

    /// Size of the file in bytes.
    ///
    /// # Errors
    /// Fails if the file's metadata cannot be read.
    fn len(&self) -> Result<u64, DiskError>;

    /// Whether the file is empty.
    ///
    /// # Errors
    /// Fails if the file's metadata cannot be read.
    fn is_empty(&self) -> Result<bool, DiskError> {
        Ok(self.len()? == 0)
    }
}
