// SPDX-License-Identifier: Apache-2.0
//! A disk that reads from another one, and keeps all changes in memory. With it, a check can run the real recovery on a
//! directory that must not change, or that is mounted read-only.

use crate::{DirEntry, Disk, DiskError, DiskFile, DiskLock, DiskOperation, OpenMode};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

/// Limit of the changed bytes of one file: the size limit of an index. Beyond it, the disk is full.
const MAX_CHANGED_BYTES: usize = 64 << 20;

/// Reads the files of another disk, and never writes to it. Directories cannot be created, renamed or removed.
#[derive(Debug)]
pub struct ScratchDisk {
    base: Arc<dyn Disk>,
    /// The files that were opened for writing or renamed; `None` for removed ones.
    files: Mutex<BTreeMap<PathBuf, Option<SharedContent>>>,
}

type SharedContent = Arc<Mutex<Content>>;

/// The first `kept` bytes of the `source` file, then zeros up to `len`, and the `writes` on top of both.
#[derive(Debug, Default)]
struct Content {
    source: Option<PathBuf>,
    kept: u64,
    len: u64,
    writes: Vec<(u64, Vec<u8>)>,
}

#[derive(Debug)]
struct ScratchFile {
    path: PathBuf,
    source: Option<Arc<dyn DiskFile>>,
    content: SharedContent,
}

fn error(operation: DiskOperation, path: &Path, kind: ErrorKind) -> DiskError {
    DiskError::new(operation, path, io::Error::from(kind))
}

impl ScratchDisk {
    /// A disk with the files of `base`.
    pub fn new(base: Arc<dyn Disk>) -> Self {
        Self { base, files: Mutex::default() }
    }

    /// The content of a file; `None` if it does not exist.
    fn content(&self, path: &Path) -> Result<Option<SharedContent>, DiskError> {
        if let Some(known) = self.files.lock().get(path) {
            return Ok(known.clone());
        }
        let unchanged = |len| Content { source: Some(path.to_owned()), kept: len, len, writes: Vec::new() };
        Ok(self.base.file_len(path)?.map(|len| Arc::new(Mutex::new(unchanged(len)))))
    }

    fn take(&self, operation: DiskOperation, path: &Path) -> Result<SharedContent, DiskError> {
        let content = self.content(path)?.ok_or_else(|| error(operation, path, ErrorKind::NotFound))?;
        self.files.lock().insert(path.to_owned(), None);
        Ok(content)
    }
}

impl Disk for ScratchDisk {
    fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        if self.base.exists(path)? {
            Ok(())
        } else {
            Err(error(DiskOperation::CreateDir, path, ErrorKind::Unsupported))
        }
    }

    fn list(&self, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
        let mut entries: BTreeMap<_, _> =
            self.base.list(dir)?.into_iter().map(|entry| (entry.name.clone(), entry)).collect();
        for (path, content) in self.files.lock().iter().filter(|(path, _)| path.parent() == Some(dir)) {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let modified_ms = entries.remove(&name).map_or(0, |entry| entry.modified_ms);
            if let Some(content) = content {
                entries.insert(name.clone(), DirEntry { name, is_dir: false, len: content.lock().len, modified_ms });
            }
        }
        Ok(entries.into_values().collect())
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, DiskError> {
        if mode == OpenMode::Read && !self.files.lock().contains_key(path) {
            return self.base.open(path, mode);
        }
        let content = match (self.content(path)?, mode) {
            (Some(_), OpenMode::CreateNew) => return Err(error(DiskOperation::Open, path, ErrorKind::AlreadyExists)),
            (None, OpenMode::Read | OpenMode::ReadWrite) => {
                return Err(error(DiskOperation::Open, path, ErrorKind::NotFound));
            }
            (content, _) => content.unwrap_or_default(),
        };
        self.files.lock().insert(path.to_owned(), Some(Arc::clone(&content)));
        let source = content.lock().source.as_ref().map(|source| self.base.open(source, OpenMode::Read)).transpose()?;
        Ok(Arc::new(ScratchFile { path: path.to_owned(), source, content }))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        let content = self.take(DiskOperation::Rename, from)?;
        self.files.lock().insert(to.to_owned(), Some(content));
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        self.take(DiskOperation::Remove, path).map(drop)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        Err(error(DiskOperation::Remove, path, ErrorKind::Unsupported))
    }

    fn sync_dir(&self, _dir: &Path) -> Result<(), DiskError> {
        Ok(())
    }

    fn file_len(&self, path: &Path) -> Result<Option<u64>, DiskError> {
        Ok(self.content(path)?.map(|content| content.lock().len))
    }

    fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        let known = self.files.lock().get(path).map(Option::is_some);
        known.map_or_else(|| self.base.exists(path), Ok)
    }

    fn free_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        self.base.total_bytes(path)
    }

    fn total_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        self.base.total_bytes(path)
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, DiskError> {
        Err(error(DiskOperation::Lock, path, ErrorKind::Unsupported))
    }
}

impl DiskFile for ScratchFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        let content = self.content.lock();
        let within = |end: u64| end.saturating_sub(offset).min(buffer.len() as u64) as usize;
        let (len, kept) = (within(content.len), within(content.kept));
        buffer[..len].fill(0);
        if let Some(source) = &self.source {
            source.read_at(&mut buffer[..kept], offset)?;
        }
        for (at, bytes) in &content.writes {
            let (start, end) = (offset.max(*at), (offset + len as u64).min(at + bytes.len() as u64));
            if start < end {
                let written = &bytes[(start - at) as usize..(end - at) as usize];
                buffer[(start - offset) as usize..(end - offset) as usize].copy_from_slice(written);
            }
        }
        Ok(len)
    }

    fn read_append(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<usize, DiskError> {
        let start = buffer.len();
        buffer.resize(start + self.len()?.saturating_sub(offset).min(len as u64) as usize, 0);
        let read = self.read_at(&mut buffer[start..], offset);
        buffer.truncate(start + read.as_ref().map_or(0, |read| *read));
        read
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        // After a failed fsync, recovery writes whole segments again.
        let mut present = Vec::new();
        self.read_append(&mut present, bytes.len(), offset)?;
        if present == bytes {
            return Ok(());
        }
        let mut content = self.content.lock();
        if content.writes.iter().map(|(_, written)| written.len()).sum::<usize>() + bytes.len() > MAX_CHANGED_BYTES {
            return Err(error(DiskOperation::Write, &self.path, ErrorKind::StorageFull));
        }
        content.len = content.len.max(offset + bytes.len() as u64);
        content.writes.push((offset, bytes.to_vec()));
        Ok(())
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        let mut content = self.content.lock();
        (content.kept, content.len) = (content.kept.min(len), len);
        for (at, bytes) in &mut content.writes {
            bytes.truncate(usize::try_from(len.saturating_sub(*at)).unwrap_or(usize::MAX));
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), DiskError> {
        Ok(())
    }

    fn len(&self) -> Result<u64, DiskError> {
        Ok(self.content.lock().len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SimulatedDisk, read_small_file, write_file_durably};

    #[test]
    fn changes_are_visible_but_never_reach_the_other_disk() {
        let (base, dir) = (SimulatedDisk::new(1), Path::new("/data"));
        let [first, second, third] = ["first", "second", "third"].map(|name| dir.join(name));
        base.create_dir_all(dir).unwrap();
        write_file_durably(&base, &first, b"abcdef").unwrap();
        write_file_durably(&base, &second, b"second").unwrap();
        let disk = ScratchDisk::new(Arc::new(base.clone()));
        let file = disk.open(&first, OpenMode::ReadWrite).unwrap();
        file.write_at(b"XYZ", 2).and_then(|()| file.truncate(3)).and_then(|()| file.write_at(b"!", 5)).unwrap();
        disk.rename(&first, &third).and_then(|()| disk.remove_file(&second)).unwrap();
        let files = |disk: &dyn Disk| -> Vec<_> {
            let read = |name: &str| read_small_file(disk, &dir.join(name), 100).unwrap().unwrap();
            disk.list(dir).unwrap().into_iter().map(|entry| (read(&entry.name), entry.name)).collect()
        };
        assert_eq!(files(&disk), [(b"abX\0\0!".to_vec(), "third".to_owned())]);
        assert_eq!(files(&base), [(b"abcdef".to_vec(), "first".to_owned()), (b"second".to_vec(), "second".to_owned())]);
    }
}
