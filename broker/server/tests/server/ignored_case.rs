// SPDX-License-Identifier: Apache-2.0
//! A disk that keeps the case of names and ignores it, as macOS does by default.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use odradek_disk::{DirEntry, Disk, DiskError, DiskFile, DiskLock, OpenMode, SimulatedDisk};

#[derive(Debug)]
pub(crate) struct IgnoredCase(pub(crate) SimulatedDisk);

impl IgnoredCase {
    /// The path with the names of existing entries.
    fn resolve(&self, path: &Path) -> PathBuf {
        path.iter().fold(PathBuf::new(), |dir, name| {
            let entries = self.0.list(&dir).unwrap_or_default();
            let existing = entries.iter().find(|entry| name.eq_ignore_ascii_case(&entry.name));
            existing.map_or_else(|| dir.join(name), |entry| dir.join(&entry.name))
        })
    }
}

impl Disk for IgnoredCase {
    fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.0.create_dir_all(&self.resolve(path))
    }

    fn list(&self, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
        self.0.list(&self.resolve(dir))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.0.open(&self.resolve(path), mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.0.rename(&self.resolve(from), &self.resolve(to))
    }

    fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        self.0.remove_file(&self.resolve(path))
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.0.remove_dir_all(&self.resolve(path))
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError> {
        self.0.sync_dir(&self.resolve(dir))
    }

    fn file_len(&self, path: &Path) -> Result<Option<u64>, DiskError> {
        self.0.file_len(&self.resolve(path))
    }

    fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        self.0.exists(&self.resolve(path))
    }

    fn free_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        self.0.free_bytes(&self.resolve(path))
    }

    fn total_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        self.0.total_bytes(&self.resolve(path))
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, DiskError> {
        self.0.lock(&self.resolve(path))
    }
}
