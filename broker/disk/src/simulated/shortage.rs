// SPDX-License-Identifier: Apache-2.0
//! Simulates a shortage of disk space or file descriptors, which makes the simulated disk's calls fail from a chosen
//! call onwards.

use crate::DiskOperation;
use rustix::io::Errno;
use std::io;

/// What a call may lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// `ENOSPC`, for each call that changes the disk. File systems that copy on write need space even for a deletion.
    Space,
    /// `EMFILE`, for each call that opens a file or a directory.
    OpenFiles,
}

/// A lack of a resource, for [`SimulatedDisk::set_shortage`](super::SimulatedDisk::set_shortage).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shortage {
    /// What is lacking.
    pub resource: Resource,
    /// Number of calls that get the resource first.
    pub after: u64,
    /// Number of calls that fail. The fsync of a file fails only as the last of them, so that the caller can record that
    /// ([`mark_failed_sync`](crate::mark_failed_sync)).
    pub times: u64,
}

impl Resource {
    pub(super) fn error(self) -> io::Error {
        match self {
            Self::Space => Errno::NOSPC.into(),
            Self::OpenFiles => Errno::MFILE.into(),
        }
    }
}

impl Shortage {
    /// Counts a call that needs `resource`, and returns whether it fails.
    pub(super) fn refuses(&mut self, resource: Resource, operation: DiskOperation) -> bool {
        if resource != self.resource || self.times == 0 {
            return false;
        }
        if self.after > 0 {
            self.after -= 1;
            return false;
        }
        if operation == DiskOperation::Sync && self.times > 1 {
            return false;
        }
        self.times -= 1;
        true
    }
}
