// SPDX-License-Identifier: Apache-2.0
//! The commands that list and delete the directories that a broker has set aside (docs/guides/operating.md, "Directories
//! that are set aside"). They touch no other directory, so the broker may be running.
use std::io::Write;
use std::path::{Path, PathBuf};

use odradek_disk::{DiskError, RealDisk};
use odradek_quorum::{DataFolder, DataFolderError};
use odradek_replication_tasks::folder::{self, SetAsideDirectory};

/// Why directories cannot be listed or deleted.
#[derive(Debug, thiserror::Error)]
pub enum SetAsideError {
    /// The path is not the data directory of a broker.
    #[error(transparent)]
    Folder(#[from] DataFolderError),
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The result cannot be printed.
    #[error(transparent)]
    Output(#[from] std::io::Error),
    /// A name is not among the directories that are set aside. Nothing was deleted.
    #[error("{name} is not a directory that is set aside in {}; list them to see their names", data.display())]
    NotSetAside {
        /// The data directory.
        data: PathBuf,
        /// The given name.
        name: String,
    },
}

fn list(data: &Path) -> Result<Vec<SetAsideDirectory>, SetAsideError> {
    DataFolder::identity_at(&RealDisk, data)?.ok_or_else(|| DataFolderError::NotFormatted(data.to_owned()))?;
    Ok(folder::list_set_aside(&RealDisk, data)?)
}

/// Prints the directories that are set aside in a broker's data directory, with their sizes.
///
/// # Errors
/// Fails if `data` is not a broker's data directory, if it cannot be listed, or if writing to `out` fails.
pub fn print_set_aside(data: &Path, out: &mut dyn Write) -> Result<(), SetAsideError> {
    let directories = list(data)?;
    if directories.is_empty() {
        return Ok(writeln!(out, "No directory is set aside.")?);
    }
    writeln!(out, "{:>15}  DIRECTORY", "BYTES")?;
    for SetAsideDirectory { name, bytes } in directories {
        writeln!(out, "{bytes:>15}  {name}")?;
    }
    Ok(())
}

/// Deletes the set-aside directories with these names, or all of them for `None`, and prints each.
///
/// # Errors
/// Returns [`SetAsideError::NotSetAside`], before deleting anything, if a name is not a set-aside directory. Also fails
/// if `data` is not a broker's data directory, or on an I/O error.
pub fn delete_set_aside(data: &Path, names: Option<&[String]>, out: &mut dyn Write) -> Result<(), SetAsideError> {
    let mut directories = list(data)?;
    if let Some(names) = names {
        if let Some(name) = names.iter().find(|name| directories.iter().all(|directory| directory.name != **name)) {
            return Err(SetAsideError::NotSetAside { data: data.to_owned(), name: name.clone() });
        }
        directories.retain(|directory| names.contains(&directory.name));
    }
    for directory in &directories {
        folder::delete_set_aside(&RealDisk, data, directory)?;
        writeln!(out, "Deleted {} ({} bytes).", directory.name, directory.bytes)?;
    }
    Ok(())
}
