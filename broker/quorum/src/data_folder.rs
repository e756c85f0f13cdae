// SPDX-License-Identifier: Apache-2.0
//! The identity of a data directory, stored in `odradek-meta.json` (Kafka's `meta.properties`), and the lock on that
//! directory.
//!
//! A broker writes to a directory only if the directory belongs to it. Formatting first writes the identity marked as
//! incomplete, then lets the caller prepare the other files, and finally marks the identity as complete. An interrupted
//! format is therefore detected and repeated. The identity carries a checksum, and is restored from a second file with
//! the same content if it is lost or damaged.
//!
//! The identity also stores the format version of the whole directory. A directory in another format is refused before
//! anything in it is locked or written.
//!
//! This module must not depend on the content of the other files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use odradek_disk::{Disk, DiskError, DiskErrorKind, DiskLock, read_small_file, write_file_durably};
use odradek_model::{BrokerId, ClusterId, DirectoryId, FORMAT_VERSION, OtherFormat, check_format};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::checksum::checksum;

/// The file name of the identity.
pub const IDENTITY_FILE: &str = "odradek-meta.json";
/// The copy of a complete identity.
const COPY_FILE: &str = "odradek-meta.copy.json";
/// The name of the lock file, as in Kafka.
const LOCK_FILE: &str = ".lock";
/// Longest identity file. Its fields need far less.
const MAX_BYTES: usize = 64 << 10;

/// The identity of a data folder.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// The broker.
    pub broker_id: BrokerId,
    /// The id of this folder; a new or emptied folder gets another.
    pub directory_id: DirectoryId,
    /// The process that used the folder last: the uid of its pod, or another text of the caller.
    pub last_holder: Option<String>,
}

/// Why a data folder cannot be used. It was not changed.
#[derive(Debug, Error)]
pub enum DataFolderError {
    /// Another process uses the folder.
    #[error("the data folder {} is in use by another process", .0.display())]
    InUse(PathBuf),
    /// The folder belongs to another cluster.
    #[error("the data folder {} belongs to cluster {found}, not to {expected}", path.display())]
    OtherCluster {
        /// The folder.
        path: PathBuf,
        /// Its cluster.
        found: ClusterId,
        /// This cluster.
        expected: ClusterId,
    },
    /// The folder belongs to another broker.
    #[error("the data folder {} belongs to broker {found}, not to broker {expected}", path.display())]
    OtherBroker {
        /// The folder.
        path: PathBuf,
        /// Its broker.
        found: BrokerId,
        /// This broker.
        expected: BrokerId,
    },
    /// An earlier or a newer version has written the folder.
    #[error("cannot use the data folder {}: {format}", path.display())]
    OtherFormat {
        /// The folder.
        path: PathBuf,
        /// Its format version.
        format: OtherFormat,
    },
    /// The identity cannot be read.
    #[error("{IDENTITY_FILE} in the data folder {} is unreadable, and there is no intact copy: {reason}; restore the file from a backup", path.display())]
    Unreadable {
        /// The folder.
        path: PathBuf,
        /// Why.
        reason: String,
    },
    /// The folder has files but no identity: another program's folder, or the identity was removed.
    #[error("the data folder {} has no {IDENTITY_FILE} but contains {found:?}: it is not a folder of Odradek, or has lost that file; use another folder, or restore the file from a backup", path.display())]
    Foreign {
        /// The folder.
        path: PathBuf,
        /// One of its files.
        found: String,
    },
    /// The folder is missing, empty or incompletely formatted.
    #[error("the data folder {} is not formatted", .0.display())]
    NotFormatted(PathBuf),
    /// The folder to format is formatted already.
    #[error("the data folder {} is formatted already, for broker {} of cluster {}", path.display(), identity.broker_id, identity.cluster_id)]
    Formatted {
        /// The folder.
        path: PathBuf,
        identity: Box<Identity>,
    },
    /// The caller could not prepare its files. The format can be repeated.
    #[error("the data folder {} could not be prepared: {reason}", path.display())]
    Prepare {
        /// The folder.
        path: PathBuf,
        /// Why.
        reason: String,
    },
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// A data folder in use, locked until this is dropped.
#[derive(Debug)]
pub struct DataFolder {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    identity: Identity,
    /// Fields of later versions, which are preserved.
    other: BTreeMap<String, serde_json::Value>,
    _lock: Box<dyn DiskLock>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    format_version: u32,
    cluster_id: String,
    broker_id: i32,
    directory_id: String,
    /// Whether formatting is complete.
    complete: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_holder: Option<String>,
    /// Covers the fields that never change, including the format version.
    checksum: u32,
    #[serde(flatten)]
    other: BTreeMap<String, serde_json::Value>,
}

impl Stored {
    fn computed_checksum(&self) -> u32 {
        checksum(&(FORMAT_VERSION, &self.cluster_id, self.broker_id, &self.directory_id))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionOnly {
    format_version: u64,
}

struct Found {
    identity: Identity,
    complete: bool,
    other: BTreeMap<String, serde_json::Value>,
}

/// The state of one of the two identity files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FileState {
    Intact,
    /// The copy does not exist. That is no damage, since a crash can end a format just before the copy is written.
    MissingCopy,
    Damaged,
}

impl DataFolder {
    /// Formats a missing, empty or incompletely formatted folder, durably. `prepare` creates the other files that the
    /// first start needs. Its second argument is whether an earlier attempt may have left some of them.
    ///
    /// # Errors
    /// Fails if the directory is already formatted, is in use or contains foreign files, if `prepare` fails, or on an
    /// I/O error.
    pub fn format(
        disk: &Arc<dyn Disk>,
        path: &Path,
        identity: &Identity,
        prepare: impl FnOnce(&Path, bool) -> Result<(), String>,
    ) -> Result<(), DataFolderError> {
        let mut is_retry = false;
        match find(disk.as_ref(), path) {
            Ok(Found { complete: false, .. }) => is_retry = true,
            Ok(found) => {
                return Err(DataFolderError::Formatted { path: path.to_owned(), identity: Box::new(found.identity) });
            }
            Err(DataFolderError::NotFormatted(_)) => {}
            Err(error) => return Err(error),
        }
        disk.create_dir_all(path)?;
        let _lock = lock(disk.as_ref(), path)?;
        write(disk.as_ref(), &path.join(IDENTITY_FILE), identity, false, BTreeMap::new())?;
        if let Some(parent) = path.parent() {
            disk.sync_dir(parent)?;
        }
        prepare(path, is_retry).map_err(|reason| DataFolderError::Prepare { path: path.to_owned(), reason })?;
        write(disk.as_ref(), &path.join(IDENTITY_FILE), identity, true, BTreeMap::new())?;
        write(disk.as_ref(), &path.join(COPY_FILE), identity, true, BTreeMap::new())
    }

    /// Reads the identity without locking the folder. `None` if it is missing, empty or incompletely formatted.
    ///
    /// # Errors
    /// Fails if the identity is unreadable or has another format, if the directory contains foreign files but no
    /// identity, or on an I/O error.
    pub fn identity_at(disk: &dyn Disk, path: &Path) -> Result<Option<Identity>, DataFolderError> {
        match find(disk, path) {
            Ok(found) => Ok(found.complete.then_some(found.identity)),
            Err(DataFolderError::NotFormatted(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Checks only the format version, without locking the folder. All other problems are left to [`Self::open`].
    ///
    /// # Errors
    /// Returns [`DataFolderError::OtherFormat`] if an earlier or a newer version has written the folder.
    pub fn check_format(disk: &dyn Disk, path: &Path) -> Result<(), DataFolderError> {
        match find(disk, path) {
            Err(error @ DataFolderError::OtherFormat { .. }) => Err(error),
            _ => Ok(()),
        }
    }

    /// Opens and locks a formatted folder, if it belongs to the given cluster and broker.
    ///
    /// # Errors
    /// Fails if the directory is not formatted, belongs to another cluster or broker, or is in use by another process,
    /// or if its identity cannot be read.
    pub fn open(
        disk: Arc<dyn Disk>,
        path: &Path,
        cluster_id: Option<&ClusterId>,
        broker_id: Option<BrokerId>,
    ) -> Result<Self, DataFolderError> {
        let check = |found: &Found| {
            if let Some(expected) = cluster_id
                && *expected != found.identity.cluster_id
            {
                let (found, expected) = (found.identity.cluster_id.clone(), expected.clone());
                return Err(DataFolderError::OtherCluster { path: path.to_owned(), found, expected });
            }
            if let Some(expected) = broker_id
                && expected != found.identity.broker_id
            {
                let found = found.identity.broker_id;
                return Err(DataFolderError::OtherBroker { path: path.to_owned(), found, expected });
            }
            if found.complete { Ok(()) } else { Err(DataFolderError::NotFormatted(path.to_owned())) }
        };
        check(&find(disk.as_ref(), path)?)?;
        let lock = lock(disk.as_ref(), path)?;
        // Read again under the lock: another process may have changed the identity.
        let found = find(disk.as_ref(), path)?;
        check(&found)?;
        Ok(Self { disk, path: path.to_owned(), identity: found.identity, other: found.other, _lock: lock })
    }

    /// Writes the identity or its copy again if it is missing or damaged. A full volume postpones that to the next start.
    ///
    /// # Errors
    /// Fails if an identity file cannot be read, or cannot be written for a reason other than a full volume.
    pub fn repair_identity(&self) -> Result<(), DataFolderError> {
        let disk = self.disk.as_ref();
        for name in [IDENTITY_FILE, COPY_FILE] {
            let file = self.path.join(name);
            match state_of(disk, &self.path, name, &self.identity)? {
                FileState::Intact => continue,
                FileState::MissingCopy => {}
                FileState::Damaged => {
                    let file = file.display();
                    tracing::warn!(%file, "an identity file is missing or damaged; writing it again from the other one");
                }
            }
            match write(disk, &file, &self.identity, true, self.other.clone()) {
                Err(DataFolderError::Disk(error)) if error.is_no_space() => {
                    tracing::warn!(%error, "cannot write an identity file; the next start retries");
                }
                written => written?,
            }
        }
        Ok(())
    }

    /// The identity files that [`Self::repair_identity`] would replace for damage. Does not lock or change the folder.
    ///
    /// # Errors
    /// [`DataFolderError`], if neither file is intact.
    pub fn damaged_identity_files(disk: &dyn Disk, path: &Path) -> Result<Vec<PathBuf>, DataFolderError> {
        let identity = Self::identity_at(disk, path)?.ok_or_else(|| DataFolderError::NotFormatted(path.to_owned()))?;
        let mut damaged = Vec::new();
        for name in [IDENTITY_FILE, COPY_FILE] {
            if state_of(disk, path, name, &identity)? == FileState::Damaged {
                damaged.push(path.join(name));
            }
        }
        Ok(damaged)
    }

    /// The identity of the folder.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The path of the folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Records the process that uses the folder, durably.
    ///
    /// # Errors
    /// Fails if the identity file cannot be written or fsynced.
    pub fn set_last_holder(&mut self, holder: &str) -> Result<(), DataFolderError> {
        let identity = Identity { last_holder: Some(holder.to_owned()), ..self.identity.clone() };
        write(self.disk.as_ref(), &self.path.join(IDENTITY_FILE), &identity, true, self.other.clone())?;
        self.identity = identity;
        Ok(())
    }
}

fn lock(disk: &dyn Disk, path: &Path) -> Result<Box<dyn DiskLock>, DataFolderError> {
    disk.lock(&path.join(LOCK_FILE)).map_err(|error| match error.kind {
        DiskErrorKind::Locked => DataFolderError::InUse(path.to_owned()),
        _ => error.into(),
    })
}

/// Reads the identity, or its copy if the identity is missing, damaged, or from before the end of the format.
fn find(disk: &dyn Disk, path: &Path) -> Result<Found, DataFolderError> {
    let found = read(disk, path, IDENTITY_FILE);
    if matches!(found, Ok(None | Some(Found { complete: false, .. })) | Err(DataFolderError::Unreadable { .. })) {
        match read(disk, path, COPY_FILE) {
            Ok(Some(copy)) => return Ok(copy),
            Err(error @ DataFolderError::OtherFormat { .. }) => return Err(error),
            Ok(None) | Err(_) => {}
        }
    }
    match found? {
        Some(found) => Ok(found),
        None => Err(without_identity(disk, path)?),
    }
}

/// Compares one of the two identity files with the identity of its folder.
fn state_of(disk: &dyn Disk, path: &Path, name: &str, identity: &Identity) -> Result<FileState, DataFolderError> {
    Ok(match read(disk, path, name) {
        Ok(Some(found)) if found.complete && found.identity.directory_id == identity.directory_id => FileState::Intact,
        Ok(None) if name == COPY_FILE => FileState::MissingCopy,
        Err(error @ DataFolderError::Disk(_)) => return Err(error),
        _ => FileState::Damaged,
    })
}

/// Reads one of the two identity files; `None` if it does not exist.
fn read(disk: &dyn Disk, path: &Path, name: &str) -> Result<Option<Found>, DataFolderError> {
    let file = path.join(name);
    let unreadable = |reason: String| DataFolderError::Unreadable { path: path.to_owned(), reason };
    let bytes = match read_small_file(disk, &file, MAX_BYTES) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(None),
        Err(error) if error.kind == DiskErrorKind::TooLarge => return Err(unreadable(error.to_string())),
        Err(error) => return Err(error.into()),
    };
    let version: VersionOnly = serde_json::from_slice(&bytes).map_err(|error| unreadable(error.to_string()))?;
    let stored = serde_json::from_slice::<Stored>(&bytes);
    // Another format has another checksum. With the checksum of this format, the version number is damaged.
    let matches = stored.as_ref().is_ok_and(|stored| stored.checksum == stored.computed_checksum());
    if !matches {
        check_format(version.format_version)
            .map_err(|format| DataFolderError::OtherFormat { path: path.to_owned(), format })?;
    }
    let stored = stored.map_err(|error| unreadable(error.to_string()))?;
    if !matches || stored.format_version != FORMAT_VERSION {
        return Err(unreadable("the checksum is wrong".to_owned()));
    }
    let identity = Identity {
        cluster_id: ClusterId::new(&stored.cluster_id).map_err(|error| unreadable(error.to_string()))?,
        broker_id: BrokerId(stored.broker_id),
        directory_id: stored
            .directory_id
            .parse()
            .map_err(|()| unreadable("the directory id is malformed".to_owned()))?,
        last_holder: stored.last_holder,
    };
    if identity.broker_id.0 < 0 {
        return Err(unreadable(format!("the broker id is {}", identity.broker_id)));
    }
    Ok(Some(Found { identity, complete: stored.complete, other: stored.other }))
}

/// The error for a folder without identity. A new file system has `lost+found`; an interrupted format may have left the
/// lock file and the temporary file of its first write.
fn without_identity(disk: &dyn Disk, path: &Path) -> Result<DataFolderError, DiskError> {
    if !disk.exists(path)? {
        return Ok(DataFolderError::NotFormatted(path.to_owned()));
    }
    let temporary = format!("{IDENTITY_FILE}.tmp");
    let is_ignored = |name: &str| name == LOCK_FILE || name == "lost+found" || name == temporary;
    let entries = disk.list(path)?;
    Ok(match entries.into_iter().find(|entry| !is_ignored(&entry.name)) {
        Some(entry) => DataFolderError::Foreign { path: path.to_owned(), found: entry.name },
        None => DataFolderError::NotFormatted(path.to_owned()),
    })
}

fn write(
    disk: &dyn Disk,
    file: &Path,
    identity: &Identity,
    complete: bool,
    other: BTreeMap<String, serde_json::Value>,
) -> Result<(), DataFolderError> {
    let mut stored = Stored {
        format_version: FORMAT_VERSION,
        cluster_id: identity.cluster_id.as_str().to_owned(),
        broker_id: identity.broker_id.0,
        directory_id: identity.directory_id.to_string(),
        complete,
        last_holder: identity.last_holder.clone(),
        checksum: 0,
        other,
    };
    stored.checksum = stored.computed_checksum();
    let mut bytes = serde_json::to_vec_pretty(&stored).expect("texts and numbers have a JSON form");
    bytes.push(b'\n');
    Ok(write_file_durably(disk, file, &bytes)?)
}

#[cfg(test)]
mod tests;
