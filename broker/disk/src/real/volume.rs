// SPDX-License-Identifier: Apache-2.0
//! Syncs a whole file system with Linux's `syncfs`, on systems where that call is as reliable as an fsync of each file.

use crate::{DiskError, DiskOperation, DiskVolume};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The first kernel that reports all errors: those of file content since 5.8, those of journal and device since 5.17.
const MIN_KERNEL: (u32, u32) = (5, 17);
/// `f_type` of ext4 and XFS (statfs(2)). FUSE and some network file systems ignore `syncfs`.
const FILE_SYSTEMS: [rustix::fs::FsWord; 2] = [0xef53, 0x5846_5342];

#[derive(Debug)]
pub(super) struct RealVolume {
    dir: File,
    device: u64,
    path: PathBuf,
}

impl RealVolume {
    pub(super) fn open(path: &Path) -> Option<Self> {
        let kernel = kernel_version(&fs::read_to_string("/proc/sys/kernel/osrelease").ok()?)?;
        let dir = File::open(path).ok()?;
        let device = dir.metadata().ok()?.dev();
        let is_reliable = kernel >= MIN_KERNEL && FILE_SYSTEMS.contains(&rustix::fs::fstatfs(&dir).ok()?.f_type);
        is_reliable.then(|| Self { dir, device, path: path.to_path_buf() })
    }
}

fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn unwritten_bytes(meminfo: &str) -> Option<u64> {
    let kib = |name: &str| -> Option<u64> {
        meminfo.lines().find_map(|line| line.strip_prefix(name))?.strip_suffix("kB")?.trim().parse().ok()
    };
    kib("Dirty:")?.checked_add(kib("Writeback:")?)?.checked_mul(1024)
}

impl DiskVolume for RealVolume {
    fn contains(&self, dir: &Path) -> bool {
        fs::metadata(dir).is_ok_and(|metadata| metadata.dev() == self.device)
    }

    fn unwritten_bytes(&self) -> Option<u64> {
        // Those of all devices: only debugfs has the numbers of each.
        unwritten_bytes(&fs::read_to_string("/proc/meminfo").ok()?)
    }

    fn sync(&self) -> Result<(), DiskError> {
        let synced = rustix::fs::syncfs(&self.dir).map_err(Into::into);
        // Without a journal, ext4 writes the last blocks after it has flushed the cache of the device.
        synced
            .and_then(|()| self.dir.sync_all())
            .map_err(|error| DiskError::new(DiskOperation::Sync, &self.path, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_the_kernel_are_parsed() {
        assert_eq!(kernel_version("5.4.0-150-generic\n"), Some((5, 4)));
        assert_eq!(unwritten_bytes("Dirty:     40 kB\nWritebackTmp:  7 kB\nWriteback:  2 kB\n"), Some(42 << 10));
        assert_eq!(unwritten_bytes("Dirty:     40 kB\n"), None);
    }
}
