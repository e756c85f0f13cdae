// SPDX-License-Identifier: Apache-2.0
//! Sets aside directories that the broker does not use, but whose content it cannot prove to have been deleted
//! (docs/guides/operating.md, "Directories that are set aside").
//!
//! Only an administrator deletes these directories, unless they belong to [moved replicas](super::moved).
//!
//! They are named `<former name>.<unique>-stray`, as in Kafka, or their names end with `-moved`.
use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, DiskError};
use odradek_log::DELETED_SUFFIX;
use uuid::Uuid;

use super::ReplicaFolder;
use super::partition_dirs::MAX_FILE_NAME_BYTES;

pub(super) const STRAY_SUFFIX: &str = "-stray";
pub(super) const MOVED_SUFFIX: &str = "-moved";

/// A directory that is set aside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetAsideDirectory {
    /// Its name in the data directory.
    pub name: String,
    /// The size of its files.
    pub bytes: u64,
}

/// The name under which a directory is set aside. A long name loses the end of its topic, but keeps the partition.
pub fn set_aside_name(name: &str, unique: Uuid) -> String {
    name_with_suffix(name, unique, STRAY_SUFFIX)
}

pub(super) fn name_with_suffix(name: &str, unique: Uuid, suffix: &str) -> String {
    let (topic, partition) = name.split_at(name.rfind('-').unwrap_or(name.len()));
    let end = format!("{partition}.{}{suffix}", unique.simple());
    topic.chars().take(MAX_FILE_NAME_BYTES.saturating_sub(end.len())).chain(end.chars()).collect()
}

/// The name that a directory had before it was set aside; `None` for other directories.
pub(super) fn former_name(name: &str) -> Option<&str> {
    let (former, unique) = name.strip_suffix(STRAY_SUFFIX).or(name.strip_suffix(MOVED_SUFFIX))?.rsplit_once('.')?;
    Uuid::try_parse(unique).is_ok().then_some(former)
}

/// The directories that are set aside in a data directory, sorted by name. Its broker may be running.
///
/// # Errors
/// Fails if the data directory or a set-aside directory cannot be listed.
pub fn list_set_aside(disk: &dyn Disk, data: &Path) -> Result<Vec<SetAsideDirectory>, DiskError> {
    let entries = disk.list(data)?.into_iter().filter(|entry| entry.is_dir && former_name(&entry.name).is_some());
    entries.filter_map(|entry| measure(disk, data, entry.name).transpose()).collect()
}

/// Deletes a directory from [`list_set_aside`]. Its broker may be running.
///
/// # Errors
/// Fails if the directory no longer exists or cannot be renamed or removed, or if the data directory cannot be fsynced.
pub fn delete_set_aside(disk: &dyn Disk, data: &Path, directory: &SetAsideDirectory) -> Result<(), DiskError> {
    // Renamed first, so that a start never takes back a directory with half of its files.
    let unique = directory.name.rsplit('.').next().unwrap_or_default();
    let doomed = data.join(format!("{unique}{DELETED_SUFFIX}"));
    disk.rename(&data.join(&directory.name), &doomed)?;
    disk.sync_dir(data)?;
    match disk.remove_dir_all(&doomed) {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

/// `None` if the directory was deleted meanwhile.
fn measure(disk: &dyn Disk, data: &Path, name: String) -> Result<Option<SetAsideDirectory>, DiskError> {
    match disk.list(&data.join(&name)) {
        Ok(files) => Ok(Some(SetAsideDirectory { name, bytes: files.iter().map(|file| file.len).sum() })),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

impl ReplicaFolder {
    /// The directories that are set aside, sorted by name. Reads only memory.
    pub fn set_aside(&self) -> Arc<[SetAsideDirectory]> {
        Arc::clone(&self.set_aside.lock())
    }

    /// Removes the directories that a person has deleted from [`Self::set_aside`].
    pub(crate) fn refresh_set_aside(&self) {
        let known = self.set_aside();
        let is_gone = |name: &&String| self.disk.exists(&self.path.join(name)).is_ok_and(|exists| !exists);
        let gone: Vec<_> = known.iter().map(|directory| &directory.name).filter(is_gone).collect();
        if !gone.is_empty() {
            self.change_set_aside(|all| all.retain(|directory| gone.binary_search(&&directory.name).is_err()));
        }
    }

    /// Adds directories with these names to [`Self::set_aside`], and returns them.
    pub(super) fn note_set_aside(&self, names: Vec<String>) -> Result<Vec<SetAsideDirectory>, DiskError> {
        let measured = names.into_iter().filter_map(|name| measure(self.disk.as_ref(), &self.path, name).transpose());
        let added = measured.collect::<Result<Vec<_>, _>>()?;
        self.change_set_aside(|all| all.extend_from_slice(&added));
        Ok(added)
    }

    pub(super) fn change_set_aside(&self, change: impl FnOnce(&mut Vec<SetAsideDirectory>)) {
        let mut shared = self.set_aside.lock();
        let mut all = shared.to_vec();
        change(&mut all);
        all.sort_by(|left, right| left.name.cmp(&right.name));
        *shared = all.into();
    }
}
