// SPDX-License-Identifier: Apache-2.0
//! Stores the request to exclude permanently lost voters from metadata recovery
//! (docs/protocol/coordination.md, "Lease recovery").
//!
//! The request is a file in the data directory that lists one voter per line, in the same format as the Lease.
//! `odradek-broker recover` writes the file. The broker reads it at its next start and removes it once there is a
//! controller.
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use odradek_disk::{Disk, DiskError, read_small_file, write_file_durably};
use odradek_model::Voter;

/// The file in the data folder. Folders of partitions end in `-<number>`, so names cannot collide.
const EXCLUSION_FILE: &str = "recover-without";
/// Maximum size of the file. Five voters and five more of a pending change take 500 bytes.
const MAX_FILE_BYTES: usize = 4096;

/// Why the request cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadExclusionError {
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The file has an invalid format.
    #[error("{}: {problem}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The parse error.
        problem: String,
    },
}

#[derive(Debug)]
pub struct VoterExclusion {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    pub(crate) voters: BTreeSet<Voter>,
}

impl VoterExclusion {
    /// A request for the broker with this data folder. Takes effect once it is written.
    pub(crate) fn new(disk: Arc<dyn Disk>, folder: &Path, voters: BTreeSet<Voter>) -> Self {
        Self { disk, path: folder.join(EXCLUSION_FILE), voters }
    }

    /// Reads the file in a data folder, if it exists.
    pub(crate) fn read(disk: &Arc<dyn Disk>, folder: &Path) -> Result<Option<Self>, ReadExclusionError> {
        let path = folder.join(EXCLUSION_FILE);
        let Some(bytes) = read_small_file(disk.as_ref(), &path, MAX_FILE_BYTES)? else { return Ok(None) };
        let invalid = |problem: String| ReadExclusionError::Invalid { path: path.clone(), problem };
        let text = String::from_utf8(bytes).map_err(|error| invalid(error.to_string()))?;
        let parse = |line: &str| line.parse::<Voter>().map_err(|error| invalid(error.to_string()));
        let voters = text.lines().map(parse).collect::<Result<_, _>>()?;
        Ok(Some(Self::new(Arc::clone(disk), folder, voters)))
    }

    /// Writes and fsyncs the file.
    pub(crate) fn write(&self) -> Result<(), DiskError> {
        let lines: Vec<_> = self.voters.iter().map(|voter| format!("{voter}\n")).collect();
        write_file_durably(self.disk.as_ref(), &self.path, lines.concat().as_bytes())
    }

    /// Removes the file, since there is a controller. If the file stays, the next start reads it again. With a
    /// Lease that lacks its voters, the exclusion is then repeated, which costs elections but no records.
    pub(crate) fn remove(&self) {
        let removed = self.disk.remove_file(&self.path).and_then(|()| match self.path.parent() {
            Some(folder) => self.disk.sync_dir(folder),
            None => Ok(()),
        });
        let path = self.path.display();
        match removed {
            Ok(()) => tracing::info!(%path, "there is a controller; removed the request to exclude voters"),
            Err(error) => {
                tracing::error!(%path, %error, "cannot remove the request to exclude voters; delete the file manually");
            }
        }
    }
}
