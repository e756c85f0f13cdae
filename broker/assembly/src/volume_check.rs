// SPDX-License-Identifier: Apache-2.0
//! Verifies the data directory of a stopped broker, or a snapshot of such a directory, without changing it.
//!
//! The check covers the directory's identity, the metadata log, the checkpoints and the partition logs. All functions
//! block.
use std::path::{Path, PathBuf};
use std::sync::Arc;

use odradek_disk::{Disk, DiskError, RealDisk};
use odradek_metadata::MetadataLog;
use odradek_model::TopicName;
use odradek_quorum::{DataFolder, DataFolderError};
use odradek_replication_tasks::folder::FolderCheck;
pub use odradek_replication_tasks::folder::{Consequence, Finding};

use crate::storage::METADATA_FOLDER;

/// Why a directory cannot be checked.
#[derive(Debug, thiserror::Error)]
pub enum VolumeCheckError {
    /// It has neither a broker's files nor directories with such files.
    #[error("{} is not the data directory of a broker, and contains none", .0.display())]
    NoDataDirectory(PathBuf),
    /// An earlier or a newer version has written a directory, whose files would therefore look damaged.
    #[error(transparent)]
    OtherFormat(DataFolderError),
    /// A directory or a checkpoint cannot be read.
    #[error("{0}")]
    Disk(DiskError),
}

/// Not as the source of the error, since its message already includes the cause.
impl From<DiskError> for VolumeCheckError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

/// The check of one or several data directories.
#[derive(Debug)]
pub struct VolumeCheck {
    folders: Vec<(PathBuf, FolderCheck)>,
}

/// Any of these files is enough, since the others may be lost.
fn is_data_directory(path: &Path) -> bool {
    let names = [METADATA_FOLDER, "odradek-meta.json", "recovery-point-offset-checkpoint"];
    names.iter().any(|name| RealDisk.exists(&path.join(name)).unwrap_or(false))
}

impl VolumeCheck {
    /// Prepares the check of the data directory at `path`. If that is none, it checks those directly within it, as
    /// `odradek dev` creates them.
    ///
    /// # Errors
    /// Fails if there is no data directory, or if one has another format or cannot be listed.
    pub fn new(path: &Path) -> Result<Self, VolumeCheckError> {
        let mut paths = vec![path.to_owned()];
        if !is_data_directory(path) {
            let dirs = RealDisk.list(path)?.into_iter().filter(|entry| entry.is_dir);
            paths = dirs.map(|entry| path.join(entry.name)).filter(|path| is_data_directory(path)).collect();
        }
        if paths.is_empty() {
            return Err(VolumeCheckError::NoDataDirectory(path.to_owned()));
        }
        for path in &paths {
            DataFolder::check_format(&RealDisk, path).map_err(VolumeCheckError::OtherFormat)?;
        }
        let prepare = |path: PathBuf| FolderCheck::new(Arc::new(RealDisk), &path).map(|check| (path, check));
        Ok(Self { folders: paths.into_iter().map(prepare).collect::<Result<_, _>>()? })
    }

    /// The data directories.
    pub fn directories(&self) -> Vec<PathBuf> {
        self.folders.iter().map(|(path, _)| path.clone()).collect()
    }

    /// The number of partition logs in them.
    pub fn logs(&self) -> usize {
        self.folders.iter().map(|(_, check)| check.partitions()).sum()
    }

    /// The size of these logs in bytes.
    pub fn bytes(&self) -> u64 {
        self.folders.iter().map(|(_, check)| check.bytes()).sum()
    }

    /// Returns all damage. `on_progress` gets the number of bytes that were checked since its last call.
    pub fn run(self, on_progress: &mut dyn FnMut(u64)) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (path, check) in self.folders {
            match DataFolder::damaged_identity_files(&RealDisk, &path) {
                Ok(files) => {
                    let reason = "it is missing or damaged, but the other identity file is intact";
                    findings.extend(
                        files.into_iter().map(|file| Finding::new(file, Consequence::Rebuilt, reason.to_owned())),
                    );
                }
                Err(error) => findings.push(Finding::new(path.clone(), Consequence::NeedsCopy, error.to_string())),
            }
            let metadata = path.join(METADATA_FOLDER);
            let opened = MetadataLog::verify(&RealDisk, &metadata);
            if let Err(error) = &opened {
                findings.push(Finding::new(metadata, Consequence::NeedsCopy, error.to_string()));
            }
            let image = opened.ok().map(|(image, _)| image);
            let topic_id = |name: &TopicName| Some(image.as_ref()?.topic(name.as_str())?.id);
            findings.extend(check.run(&topic_id, on_progress));
        }
        findings
    }
}
