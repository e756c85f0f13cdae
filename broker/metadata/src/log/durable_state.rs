// SPDX-License-Identifier: Apache-2.0
//! The file `end`, which records how far the log and the promise are known to be fsynced
//! (docs/protocol/coordination.md, "Damaged metadata").
//!
//! From the log alone, recovery cannot tell a torn write from a last block that was fsynced and lost later. This file
//! provides the answer, and is overwritten in place after each fsync. It needs no fsync of its own, because an outdated
//! or unreadable value only understates what is durable, which is safe. Before the log shrinks, the file is emptied
//! durably.
//!
//! The file contains `ODE1`, a CRC32C of the rest, and three i64 values: the last epoch of the log, the end offset of
//! the log, and the promised epoch.

use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, DiskError, DiskFile, OpenMode};
use odradek_model::{ControllerEpoch, LogPosition};

use super::batch::checksum;

/// The file name.
pub(super) const FILE: &str = "end";
const MAGIC: [u8; 4] = *b"ODE1";
const BYTES: usize = 32;

/// The content of the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct DurableState {
    pub(super) position: LogPosition,
    pub(super) promised_epoch: ControllerEpoch,
}

impl DurableState {
    /// `None` if the file is missing or invalid, as it may be after a loss of power.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, DiskError> {
        let file = match disk.open(&dir.join(FILE), OpenMode::Read) {
            Err(error) if error.is_not_found() => return Ok(None),
            opened => opened?,
        };
        let mut bytes = [0; BYTES];
        let is_valid = file.read_at(&mut bytes, 0)? == BYTES
            && bytes[..4] == MAGIC
            && checksum(&[], &bytes[8..]).to_be_bytes() == bytes[4..8];
        let long = |at: usize| i64::from_be_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
        Ok(is_valid.then(|| Self { position: LogPosition { epoch: long(8), end: long(16) }, promised_epoch: long(24) }))
    }

    fn encode(self) -> Vec<u8> {
        let body = [self.position.epoch, self.position.end, self.promised_epoch].map(i64::to_be_bytes).concat();
        [&MAGIC[..], &checksum(&[], &body).to_be_bytes(), &body].concat()
    }
}

/// The open file; none if the volume had no space to create it.
#[derive(Debug)]
pub(super) struct DurableStateFile(Option<Arc<dyn DiskFile>>);

impl DurableStateFile {
    /// Opens or creates the file. The caller fsyncs the directory.
    pub(super) fn in_dir(disk: &dyn Disk, dir: &Path) -> Result<Self, DiskError> {
        match disk.open(&dir.join(FILE), OpenMode::Create) {
            Err(error) if error.is_no_space() && !disk.exists(&dir.join(FILE))? => Ok(Self(None)),
            opened => Ok(Self(Some(opened?))),
        }
    }

    /// Stores a state that is fsynced. After a failure the file claims less, which is safe.
    pub(super) fn raise(&self, state: DurableState) {
        if let Some(Err(error)) = self.0.as_ref().map(|file| file.write_at(&state.encode(), 0)) {
            tracing::debug!(%error, "cannot store the end of the metadata log; the next append retries");
        }
    }

    /// Durably withdraws the claim, before the log shrinks.
    pub(super) fn clear(&self) -> Result<(), DiskError> {
        self.0.as_ref().map_or(Ok(()), |file| file.truncate(0).and_then(|()| file.sync()))
    }

    pub(super) fn sync(&self) -> Result<(), DiskError> {
        self.0.as_ref().map_or(Ok(()), |file| file.sync())
    }
}
