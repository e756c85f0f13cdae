// SPDX-License-Identifier: Apache-2.0
//! The promise file: the highest epoch that this broker has promised, the broker it was promised to
//! (docs/protocol/coordination.md, "Promises"), and opaque data about the voters.
//!
//! The file contains `ODP2`, a CRC32C of the rest, the epoch (i64), the length of the holder (u16) and the holder in
//! UTF-8. The voters take up the remainder. Each write replaces the whole file.

use std::path::{Path, PathBuf};

use odradek_disk::{Disk, DiskError, read_small_file, write_file_durably};
use odradek_model::{Promise, QuorumIdentityError};

use super::MetadataLogError;
use super::batch::checksum;

const MAGIC: [u8; 4] = *b"ODP2";
/// Magic, checksum, epoch.
const FIXED: usize = 16;
/// Maximum size of the data about voters. Two sets of five voters with 40 bytes each are below 1 KiB.
pub const MAX_VOTERS_BYTES: usize = 16 << 10;
/// Maximum length of the holder, `<broker id>/<incarnation>`.
const MAX_HOLDER_BYTES: usize = 1000;
/// Maximum size of the file.
const MAX_BYTES: usize = FIXED + 2 + MAX_HOLDER_BYTES + MAX_VOTERS_BYTES;

/// Content of the promise file.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PromiseFile {
    /// The highest epoch promised, and to which broker.
    pub promise: Promise,
    /// The data of [`super::MetadataLog::store_voters`].
    pub voters: Vec<u8>,
}

pub(super) fn path(dir: &Path) -> PathBuf {
    dir.join("promise")
}

pub(super) fn write(disk: &dyn Disk, dir: &Path, file: &PromiseFile) -> Result<(), DiskError> {
    let holder = file.promise.holder.as_ref().map_or_default(ToString::to_string);
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&[0; 4]);
    bytes.extend_from_slice(&file.promise.epoch.to_be_bytes());
    assert!(holder.len() <= MAX_HOLDER_BYTES, "a holder identity is short");
    assert!(file.voters.len() <= MAX_VOTERS_BYTES, "the data about voters is short");
    bytes.extend_from_slice(&(holder.len() as u16).to_be_bytes());
    bytes.extend_from_slice(holder.as_bytes());
    bytes.extend_from_slice(&file.voters);
    let crc = checksum(&[], &bytes[8..]);
    bytes[4..8].copy_from_slice(&crc.to_be_bytes());
    write_file_durably(disk, &path(dir), &bytes)
}

/// Reads the promise file of a folder without opening the log.
///
/// # Errors
/// Fails if the file is missing, corrupt or unreadable.
pub fn read_promise(disk: &dyn Disk, dir: &Path) -> Result<PromiseFile, MetadataLogError> {
    read(disk, dir)
}

pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<PromiseFile, MetadataLogError> {
    let path = path(dir);
    let corrupt =
        |reason: &str| MetadataLogError::Corrupt { path: path.clone(), position: 0, reason: reason.to_owned() };
    let Some(bytes) = read_small_file(disk, &path, MAX_BYTES)? else {
        return Err(MetadataLogError::MissingFiles {
            path: dir.to_owned(),
            reason: format!("{} is missing", path.display()),
        });
    };
    if bytes.len() < FIXED || bytes[..4] != MAGIC {
        return Err(corrupt("not a promise file"));
    }
    if checksum(&[], &bytes[8..]).to_be_bytes() != bytes[4..8] {
        return Err(corrupt("the checksum is wrong"));
    }
    let epoch = i64::from_be_bytes(bytes[8..16].try_into().expect("8 bytes"));
    let split = bytes[FIXED..].split_first_chunk().map(|(len, rest)| (usize::from(u16::from_be_bytes(*len)), rest));
    let (holder, voters) =
        split.and_then(|(len, rest)| rest.split_at_checked(len)).ok_or_else(|| corrupt("the holder is truncated"))?;
    let holder = String::from_utf8(holder.to_vec()).map_err(|_| corrupt("the holder is not UTF-8"))?;
    let holder = if holder.is_empty() { None } else { Some(holder.parse()) };
    let holder = holder.transpose().map_err(|error: QuorumIdentityError| {
        MetadataLogError::UnsupportedVersion(format!("holder in the promise file: {error}"))
    })?;
    Ok(PromiseFile { promise: Promise { epoch, holder }, voters: voters.to_vec() })
}
