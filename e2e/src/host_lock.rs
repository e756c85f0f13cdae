// SPDX-License-Identifier: Apache-2.0
//! The lock of the host. Only one test cluster runs at a time, since the names and addresses of its network are
//! fixed. The lock file contains the holder's process id and folder, so that a later run can name the holder and
//! remove what a killed run left.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::fs::{FlockOperation, flock};

use crate::wait::until;

/// Not in `TMPDIR`, so that all users of the host find the same file.
const LOCK_FILE: &str = "/tmp/odradek-e2e.lock";
/// A run of all scenarios takes about ten minutes.
const LOCK_TIMEOUT: Duration = Duration::from_mins(15);

/// The lock. Released on drop, and by the kernel when the process dies.
#[derive(Debug)]
pub struct HostLock {
    file: File,
    folder_of_killed_run: Option<PathBuf>,
}

/// The process that holds the lock.
#[derive(Debug)]
pub struct LockHolder {
    pub process: i32,
    /// The file name of its program.
    pub program: String,
}

impl HostLock {
    /// Waits until no other test cluster runs on this host, and locks it.
    pub async fn acquire() -> Result<Self> {
        Self::acquire_file(Path::new(LOCK_FILE), LOCK_TIMEOUT).await
    }

    /// Locks the host; `None` if it is locked already.
    pub fn try_acquire() -> Result<Option<Self>> {
        try_lock(Path::new(LOCK_FILE))
    }

    /// The holder of the lock.
    pub fn holder() -> Option<LockHolder> {
        holder(Path::new(LOCK_FILE))
    }

    async fn acquire_file(path: &Path, limit: Duration) -> Result<Self> {
        let mut has_warned = false;
        until("no other test cluster runs on this machine", limit, async || {
            if let Some(lock) = try_lock(path)? {
                return Ok(lock);
            }
            let reason = match holder(path) {
                Some(holder) if holder.program == DEMO => {
                    format!("`KEEP=1 make demo` (process {}) runs one; `make demo-down` removes it", holder.process)
                }
                Some(holder) => format!("{} (process {}) runs one", holder.program, holder.process),
                None => "a process that has not written its id yet runs one".to_owned(),
            };
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(reason, "waiting for another test cluster on this machine");
            }
            bail!(reason);
        })
        .await
    }

    /// The folder of the previous holder, if that was killed.
    pub fn folder_of_killed_run(&self) -> Option<&Path> {
        self.folder_of_killed_run.as_deref()
    }

    /// Writes the folder of this run into the lock file.
    pub fn record_folder(&self, folder: &Path) -> Result<()> {
        write(&self.file, &format!("{}\n{}\n", std::process::id(), folder.display()))
    }
}

/// The program that may hold the lock for hours.
pub const DEMO: &str = "odradek-demo";

impl Drop for HostLock {
    fn drop(&mut self) {
        // After a clean end nothing needs to be removed. If this fails, the next run looks for a folder that is
        // missing.
        let _ = self.file.set_len(0);
    }
}

fn try_lock(path: &Path) -> Result<Option<HostLock>> {
    let file = open(path).with_context(|| format!("opening {}", path.display()))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(error) if error == rustix::io::Errno::WOULDBLOCK => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("locking {}", path.display())),
    }
    let folder_of_killed_run = read(path).1;
    let folder = folder_of_killed_run.as_deref().unwrap_or(Path::new(""));
    write(&file, &format!("{}\n{}\n", std::process::id(), folder.display()))?;
    Ok(Some(HostLock { file, folder_of_killed_run }))
}

fn holder(path: &Path) -> Option<LockHolder> {
    let process = read(path).0?;
    let program = fs::read_link(format!("/proc/{process}/exe")).ok()?;
    let program = program.file_name().unwrap_or(OsStr::new("?")).to_string_lossy().into_owned();
    Some(LockHolder { process, program })
}

/// The process id and the folder in the lock file; `None` for a line in another format.
fn read(path: &Path) -> (Option<i32>, Option<PathBuf>) {
    // More than two lines need.
    let mut text = String::new();
    if let Ok(file) = File::open(path) {
        let _ = file.take(8192).read_to_string(&mut text);
    }
    let mut lines = text.lines();
    let process = lines.next().and_then(|line| line.parse().ok());
    let folder = lines.next().map(PathBuf::from).filter(|folder| folder.is_absolute());
    (process, folder)
}

/// Opens the file, and creates it only if it is missing: in a sticky folder the kernel may refuse `O_CREAT` for a
/// file of another user, even to root (`fs.protected_regular`).
fn open(path: &Path) -> io::Result<File> {
    match File::options().read(true).write(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            File::options().read(true).write(true).create(true).truncate(false).open(path)
        }
        opened => opened,
    }
}

fn write(mut file: &File, text: &str) -> Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    file.write_all(text.as_bytes())?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_second_run_waits_and_names_the_holder() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lock");
        let first = try_lock(&path).unwrap().expect("the file is not locked");
        assert!(try_lock(&path).unwrap().is_none());
        let error = HostLock::acquire_file(&path, Duration::ZERO).await.unwrap_err().to_string();
        assert!(error.contains(&format!("process {}", std::process::id())), "{error}");
        drop(first);
        HostLock::acquire_file(&path, Duration::ZERO).await.unwrap();
    }

    #[test]
    fn the_next_run_gets_the_folder_of_a_killed_run_but_not_of_one_that_ended() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lock");
        let lock = try_lock(&path).unwrap().unwrap();
        assert_eq!(lock.folder_of_killed_run(), None);
        lock.record_folder(Path::new("/somewhere/odradek-cluster-x")).unwrap();
        drop(lock);
        assert_eq!(try_lock(&path).unwrap().unwrap().folder_of_killed_run(), None);

        fs::write(&path, "1\n/somewhere/odradek-cluster-y\n").unwrap();
        let next = try_lock(&path).unwrap().unwrap();
        assert_eq!(next.folder_of_killed_run(), Some(Path::new("/somewhere/odradek-cluster-y")));
        drop(next);

        fs::write(&path, "not a process\nnor a path\n").unwrap();
        assert_eq!(try_lock(&path).unwrap().unwrap().folder_of_killed_run(), None);
    }
}
