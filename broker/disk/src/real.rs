// SPDX-License-Identifier: Apache-2.0
//! The real file system: the only module that calls `std::fs` or the file functions of rustix.

#[cfg(target_os = "linux")]
mod page_cache;
#[cfg(target_os = "linux")]
mod volume;

#[cfg(target_os = "linux")]
use rustix::io::{Errno, ReadWriteFlags};

use crate::{DirEntry, Disk, DiskError, DiskFile, DiskLock, DiskOperation, Inodes, OpenMode};
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io;
#[cfg(target_os = "linux")]
use std::os::fd::BorrowedFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Distance of the samples in `is_cached`, if the kernel cannot count cached pages. It reads and evicts neighbouring pages
/// together; the default read-ahead is 128 KiB.
#[cfg(target_os = "linux")]
const SAMPLE_BYTES: usize = 128 << 10;

/// Buffers that one `pwritev` writes: 16 batches of a header and its records each. Far below the kernel's limit of
/// 1,024.
#[cfg(target_os = "linux")]
const PIECES_PER_CALL: usize = 32;

/// Modes of new directories and files: other users of the machine have no access to records and credentials.
const DIR_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;
/// The permissions of group and others.
const OTHERS: u32 = 0o077;

/// The local file system. Stateless.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

#[derive(Debug)]
struct RealFile {
    file: File,
    path: PathBuf,
}

#[derive(Debug)]
struct RealLock {
    /// Dropping the file releases the lock.
    file: File,
}

impl DiskLock for RealLock {}

impl Drop for RealLock {
    fn drop(&mut self) {
        // Closing the file is not enough while another thread starts a process, which shares the lock until its `exec`.
        _ = self.file.unlock();
    }
}

fn at(operation: DiskOperation, path: &Path) -> impl FnOnce(io::Error) -> DiskError + '_ {
    move |source| DiskError::new(operation, path, source)
}

/// Whether another file system begins at this directory.
fn is_mount_point(dir: &Path) -> io::Result<bool> {
    Ok(fs::metadata(dir)?.dev() != fs::metadata(dir.join(".."))?.dev())
}

/// Removes the permissions of group and others.
fn restrict(path: &Path, metadata: &Metadata) -> io::Result<()> {
    let mode = metadata.mode();
    // The permissions of a symbolic link are those of its target, which may belong to others.
    if metadata.is_symlink() || mode & OTHERS == 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !OTHERS))
}

/// Removes the permissions of group and others for the entries of a directory. Those of other owners stay as they are.
fn restrict_entries(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.metadata().and_then(|metadata| restrict(&entry.path(), &metadata)) {
            Err(error) if !matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::NotFound) => {
                return Err(error);
            }
            _ => {}
        }
    }
    Ok(())
}

fn space(path: &Path) -> Result<rustix::fs::StatVfs, DiskError> {
    rustix::fs::statvfs(path).map_err(|errno| DiskError::new(DiskOperation::Metadata, path, io::Error::from(errno)))
}

// === impl Disk ===

impl Disk for RealDisk {
    fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        DirBuilder::new().recursive(true).mode(DIR_MODE).create(path).map_err(at(DiskOperation::CreateDir, path))
    }

    fn restrict_access(&self, dir: &Path) -> Result<(), DiskError> {
        let restrict_all = || {
            // The kubelet gives a volume's root to `fsGroup`. If it finds another mode at the next mount, it changes owner
            // and mode of each file in the volume, which can take minutes.
            if !is_mount_point(dir)? && fs::metadata(dir).and_then(|metadata| restrict(dir, &metadata)).is_ok() {
                return Ok(());
            }
            restrict_entries(dir)
        };
        restrict_all().map_err(at(DiskOperation::SetMode, dir))
    }

    fn list(&self, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir).map_err(at(DiskOperation::List, dir))? {
            let entry = entry.map_err(at(DiskOperation::List, dir))?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            // The listing usually contains the type, which saves reading the inode of each partition's directory.
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                entries.push(DirEntry { name, is_dir: true, len: 0, modified_ms: 0 });
                continue;
            }
            // A file that was deleted since `read_dir` is not listed.
            let metadata = match entry.metadata() {
                Ok(metadata) => metadata,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(DiskError::new(DiskOperation::Metadata, &entry.path(), error)),
            };
            let is_dir = metadata.is_dir();
            let modified_ms = metadata.mtime() * 1_000 + metadata.mtime_nsec() / 1_000_000;
            let (len, modified_ms) = if is_dir { (0, 0) } else { (metadata.len(), modified_ms) };
            entries.push(DirEntry { name, is_dir, len, modified_ms });
        }
        entries.sort();
        Ok(entries)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, DiskError> {
        let mut options = OpenOptions::new();
        options.read(true).mode(FILE_MODE);
        match mode {
            OpenMode::Read => {}
            OpenMode::ReadWrite => {
                options.write(true);
            }
            OpenMode::Create => {
                options.write(true).create(true).truncate(false);
            }
            OpenMode::CreateNew => {
                options.write(true).create_new(true);
            }
        }
        let file = options.open(path).map_err(at(DiskOperation::Open, path))?;
        Ok(Arc::new(RealFile { file, path: path.to_path_buf() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        fs::rename(from, to).map_err(at(DiskOperation::Rename, from))
    }

    fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        fs::remove_file(path).map_err(at(DiskOperation::Remove, path))
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        fs::remove_dir_all(path).map_err(at(DiskOperation::Remove, path))
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError> {
        let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
        File::open(dir).and_then(|opened| opened.sync_all()).map_err(at(DiskOperation::SyncDir, dir))
    }

    #[cfg(target_os = "linux")]
    fn open_volume(&self, dir: &Path) -> Option<Box<dyn crate::DiskVolume>> {
        Some(Box::new(volume::RealVolume::open(dir)?))
    }

    fn file_len(&self, path: &Path) -> Result<Option<u64>, DiskError> {
        match fs::metadata(path) {
            Ok(metadata) if metadata.is_file() => Ok(Some(metadata.len())),
            Ok(_) => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(DiskError::new(DiskOperation::Metadata, path, error)),
        }
    }

    fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        path.try_exists().map_err(at(DiskOperation::Metadata, path))
    }

    fn free_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        let space = space(path)?;
        Ok(space.f_bavail.saturating_mul(space.f_frsize))
    }

    fn total_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        let space = space(path)?;
        Ok(space.f_blocks.saturating_mul(space.f_frsize))
    }

    fn inodes(&self, path: &Path) -> Result<Option<Inodes>, DiskError> {
        let space = space(path)?;
        let (total, free) = (space.f_files, space.f_favail);
        // Without a limit, btrfs reports a total of 0. Ceph and the shared directories of virtual machines report more free
        // inodes than their total.
        Ok((total > 0 && free <= total).then_some(Inodes { total, free }))
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, DiskError> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .open(path)
            .map_err(at(DiskOperation::Lock, path))?;
        match file.try_lock() {
            Ok(()) => Ok(Box::new(RealLock { file })),
            Err(fs::TryLockError::WouldBlock) => {
                let reason = "another process holds the lock";
                Err(DiskError::new(DiskOperation::Lock, path, io::Error::new(io::ErrorKind::WouldBlock, reason)))
            }
            Err(fs::TryLockError::Error(error)) => Err(DiskError::new(DiskOperation::Lock, path, error)),
        }
    }
}

// === impl DiskFile ===

impl DiskFile for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        let mut done = 0;
        while done < buffer.len() {
            match self.file.read_at(&mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(DiskError::new(DiskOperation::Read, &self.path, error)),
            }
        }
        Ok(done)
    }

    fn read_append(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<usize, DiskError> {
        buffer.reserve_exact(len);
        let start = buffer.len();
        while buffer.len() - start < len {
            let done = buffer.len() - start;
            // The spare capacity may be larger than requested; `read_spare` never reads more than `len - done`.
            match self.read_spare(buffer, len - done, offset + done as u64) {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(DiskError::new(DiskOperation::Read, &self.path, error)),
            }
        }
        Ok(buffer.len() - start)
    }

    // Other systems have no non-blocking file reads, and use the default of the trait.
    #[cfg(target_os = "linux")]
    fn read_cached(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<Option<usize>, DiskError> {
        let start = buffer.len();
        let mut done = 0;
        while done < len {
            match page_cache::read(&self.file, buffer, len - done, offset + done as u64) {
                Ok(read @ 1..) => done += read,
                // Linux 5.9 and 5.10 may return 0 before the end of the file (readv(2), "Bugs"), and a seccomp filter may
                // return any error. Only the caller's ordinary read can tell whether the file is damaged.
                failed => {
                    buffer.truncate(start);
                    let errno = failed.err().and_then(|error| Errno::from_io_error(&error));
                    if errno.is_some_and(|errno| self.is_rejected_by_tmpfs(errno)) {
                        return self.read_append(buffer, len, offset).map(Some);
                    }
                    return Ok(None);
                }
            }
        }
        Ok(Some(done))
    }

    #[cfg(target_os = "linux")]
    fn read_without_caching(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<usize, DiskError> {
        use rustix::fs::{Advice, fadvise};
        // Advice may fail without harm. With read-ahead, the next read would assume that another reader cached its pages.
        let _ = fadvise(&self.file, 0, None, Advice::Random);
        let _ = fadvise(&self.file, 0, None, Advice::NoReuse);
        let was_cached = self.is_cached(offset, len);
        let read = self.read_append(buffer, len, offset)?;
        if !was_cached && let Some(len) = std::num::NonZeroU64::new(read as u64) {
            let _ = fadvise(&self.file, offset, Some(len), Advice::DontNeed);
        }
        Ok(read)
    }

    #[cfg(target_os = "linux")]
    fn is_cached(&self, offset: u64, len: usize) -> bool {
        let last = offset + len.saturating_sub(1) as u64;
        let is_readable = |at| match self.read_now(&mut [0], at) {
            Ok(read) => read == 1,
            Err(errno) => self.is_rejected_by_tmpfs(errno),
        };
        if let Some(has_all_pages) = page_cache::contains(&self.file, offset, len) {
            // The count includes pages that read-ahead is still loading, and the last page is requested last.
            return has_all_pages && is_readable(last);
        }
        (offset..last).step_by(SAMPLE_BYTES).chain(std::iter::once(last)).all(is_readable)
    }

    #[cfg(target_os = "linux")]
    fn send(&self, socket: BorrowedFd<'_>, offset: u64, len: usize) -> io::Result<usize> {
        let mut at = offset;
        loop {
            match rustix::fs::sendfile(socket, &self.file, Some(&mut at), len) {
                Ok(sent) => return Ok(sent),
                Err(Errno::INTR) => {}
                // File systems without a page cache, such as some FUSE ones.
                Err(Errno::INVAL | Errno::NOSYS) => return Err(io::ErrorKind::Unsupported.into()),
                Err(errno) => return Err(errno.into()),
            }
        }
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        self.file.write_all_at(bytes, offset).map_err(at(DiskOperation::Write, &self.path))
    }

    // rustix has no `pwritev` for macOS, which uses the default of the trait.
    #[cfg(target_os = "linux")]
    fn write_pieces_at(&self, pieces: &[&[u8]], offset: u64) -> Result<(), DiskError> {
        let mut at = offset;
        for chunk in pieces.chunks(PIECES_PER_CALL) {
            let mut slices = [io::IoSlice::new(&[]); PIECES_PER_CALL];
            for (slice, piece) in slices.iter_mut().zip(chunk) {
                *slice = io::IoSlice::new(piece);
            }
            let mut left = &mut slices[..chunk.len()];
            // Also removes empty pieces: writing nothing would look like an error.
            io::IoSlice::advance_slices(&mut left, 0);
            while !left.is_empty() {
                match rustix::io::pwritev(&self.file, left, at) {
                    Ok(0) => {
                        let error = io::Error::from(io::ErrorKind::WriteZero);
                        return Err(DiskError::new(DiskOperation::Write, &self.path, error));
                    }
                    Ok(written) => {
                        io::IoSlice::advance_slices(&mut left, written);
                        at += written as u64;
                    }
                    Err(Errno::INTR) => {}
                    Err(errno) => return Err(DiskError::new(DiskOperation::Write, &self.path, errno.into())),
                }
            }
        }
        Ok(())
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        self.file.set_len(len).map_err(at(DiskOperation::Truncate, &self.path))
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.file.sync_data().map_err(at(DiskOperation::Sync, &self.path))
    }

    fn len(&self) -> Result<u64, DiskError> {
        self.file.metadata().map(|metadata| metadata.len()).map_err(at(DiskOperation::Metadata, &self.path))
    }
}

impl RealFile {
    /// A single read that fails with `EAGAIN` instead of blocking on the device.
    #[cfg(target_os = "linux")]
    fn read_now(&self, buffer: &mut [u8], offset: u64) -> Result<usize, Errno> {
        rustix::io::preadv2(&self.file, &mut [io::IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT)
    }

    /// Whether a non-blocking read has failed only because the file is on tmpfs, which has no device to wait for. Other file
    /// systems without such reads may block even on cached pages: NFS first asks its server whether they are valid.
    #[cfg(target_os = "linux")]
    fn is_rejected_by_tmpfs(&self, errno: Errno) -> bool {
        // Only files in memory have seals. Unlike `fstatfs`, this call contacts no server.
        errno == Errno::OPNOTSUPP && rustix::fs::fcntl_get_seals(&self.file).is_ok()
    }

    /// A single `pread` of at most `len` bytes into the uninitialised capacity of `buffer`.
    fn read_spare(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> io::Result<usize> {
        if buffer.capacity() - buffer.len() <= len {
            return Ok(rustix::io::pread(&self.file, rustix::buffer::spare_capacity(buffer), offset)?);
        }
        // The buffer has more capacity than `len`: read into a zeroed part of the right size.
        let start = buffer.len();
        buffer.resize(start + len, 0);
        let result = self.file.read_at(&mut buffer[start..], offset);
        buffer.truncate(start + result.as_ref().map_or(0, |read| *read));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A directory and a file that everybody can read, in a directory of this kind.
    fn open_to_all() -> (tempfile::TempDir, [PathBuf; 3]) {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("data");
        let paths = [data.clone(), data.join("topic-0"), data.join("file")];
        fs::create_dir_all(&paths[1]).unwrap();
        fs::write(&paths[2], "").unwrap();
        for path in &paths {
            fs::set_permissions(path, Permissions::from_mode(0o2755)).unwrap();
        }
        std::os::unix::fs::symlink("file", data.join("link")).unwrap();
        (root, paths)
    }

    fn modes(paths: &[PathBuf; 3]) -> [u32; 3] {
        paths.each_ref().map(|path| fs::metadata(path).unwrap().mode() & 0o7777)
    }

    #[test]
    fn a_non_blocking_read_that_fails_or_returns_nothing_is_a_cache_miss() {
        // Reads of this device return 0. They fail if it is open only for writing.
        let path = Path::new("/dev/null");
        for is_readable in [true, false] {
            let file = OpenOptions::new().read(is_readable).write(true).open(path).unwrap();
            let (file, mut buffer) = (RealFile { file, path: path.into() }, b"kept".to_vec());
            assert_eq!(file.read_cached(&mut buffer, 10, 0).unwrap(), None);
            assert_eq!(buffer, b"kept");
            assert!(!file.is_cached(0, 10));
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn only_files_in_memory_need_no_support_for_non_blocking_reads() {
        let real = |file| RealFile { file, path: Path::new("test").into() };
        let in_memory = real(File::from(rustix::fs::memfd_create("test", rustix::fs::MemfdFlags::CLOEXEC).unwrap()));
        in_memory.write_at(b"records", 0).unwrap();
        assert_eq!(in_memory.read_cached(&mut Vec::new(), 7, 0).unwrap(), Some(7));
        assert!(in_memory.is_cached(0, 7));
        assert!(!real(File::open("/proc/self/status").unwrap()).is_rejected_by_tmpfs(Errno::OPNOTSUPP));
    }

    #[test]
    fn new_directories_and_files_are_closed_to_others() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("a/b");
        RealDisk.create_dir_all(&dir).unwrap();
        RealDisk.open(&dir.join("file"), OpenMode::CreateNew).unwrap();
        let _lock = RealDisk.lock(&dir.join("lock")).unwrap();
        let paths = [dir.clone(), dir.join("file"), dir.join("lock")];
        assert_eq!(modes(&paths), [0o700, 0o600, 0o600]);
    }

    #[test]
    fn an_existing_directory_is_closed_to_others() {
        let (_root, paths) = open_to_all();
        RealDisk.restrict_access(&paths[0]).unwrap();
        assert_eq!(modes(&paths), [0o2700, 0o2755, 0o2755]);
        assert!(RealDisk.restrict_access(Path::new("/no/such/directory")).is_err());
    }

    #[test]
    fn below_a_mount_point_the_entries_are_closed_to_others() {
        let (_root, paths) = open_to_all();
        restrict_entries(&paths[0]).unwrap();
        assert_eq!(modes(&paths), [0o2755, 0o2700, 0o2700]);
        assert!(!is_mount_point(&paths[0]).unwrap());
        #[cfg(target_os = "linux")]
        assert!(is_mount_point(Path::new("/proc")).unwrap());
    }
}
