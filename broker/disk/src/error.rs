// SPDX-License-Identifier: Apache-2.0
//! Disk errors, each with the operation and the path that failed. Callers choose how to react by looking at the
//! [`DiskErrorKind`], not at the operating system's error code.

use rustix::io::Errno;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// The failed operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DiskOperation {
    CreateDir,
    List,
    Open,
    Rename,
    Remove,
    SyncDir,
    Metadata,
    SetMode,
    Lock,
    Read,
    Write,
    Truncate,
    Sync,
}

impl fmt::Display for DiskOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CreateDir => "create directory",
            Self::List => "list directory",
            Self::Open => "open",
            Self::Rename => "rename",
            Self::Remove => "remove",
            Self::SyncDir => "fsync directory",
            Self::Metadata => "get metadata of",
            Self::SetMode => "restrict the access to",
            Self::Lock => "lock",
            Self::Read => "read",
            Self::Write => "write to",
            Self::Truncate => "truncate",
            Self::Sync => "fsync",
        })
    }
}

/// Kinds of errors that callers distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DiskErrorKind {
    NotFound,
    AlreadyExists,
    /// The file system or the quota is full.
    NoSpace,
    /// The process or the system has reached its limit of open files.
    TooManyOpenFiles,
    /// The file is already locked.
    Locked,
    /// The file exceeds the limit of [`crate::read_small_file`].
    TooLarge,
    /// Any other error, such as a device error, missing permissions or a read-only file system.
    Failed,
}

/// A failed disk operation, e.g. `cannot write to /data/a-0/0.log: No space left on device (os error 28)`.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {}: {source}", path.display())]
pub struct DiskError {
    pub operation: DiskOperation,
    pub path: PathBuf,
    pub kind: DiskErrorKind,
    pub source: io::Error,
}

impl DiskError {
    /// Wraps an I/O error.
    pub fn new(operation: DiskOperation, path: &Path, source: io::Error) -> Self {
        let kind = match source.kind() {
            io::ErrorKind::NotFound => DiskErrorKind::NotFound,
            io::ErrorKind::AlreadyExists => DiskErrorKind::AlreadyExists,
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskErrorKind::NoSpace,
            io::ErrorKind::WouldBlock => DiskErrorKind::Locked,
            io::ErrorKind::FileTooLarge => DiskErrorKind::TooLarge,
            _ if matches!(Errno::from_io_error(&source), Some(Errno::MFILE | Errno::NFILE)) => {
                DiskErrorKind::TooManyOpenFiles
            }
            _ => DiskErrorKind::Failed,
        };
        Self { operation, path: path.to_path_buf(), kind, source }
    }

    pub fn is_not_found(&self) -> bool {
        self.kind == DiskErrorKind::NotFound
    }

    pub fn is_no_space(&self) -> bool {
        self.kind == DiskErrorKind::NoSpace
    }

    /// Whether space, open files or memory were lacking. That says nothing about the file, and the call may succeed later.
    pub fn is_lack_of_resources(&self) -> bool {
        matches!(self.kind, DiskErrorKind::NoSpace | DiskErrorKind::TooManyOpenFiles)
            || self.source.kind() == io::ErrorKind::OutOfMemory
    }
}
