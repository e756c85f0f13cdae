// SPDX-License-Identifier: Apache-2.0
//! What can happen to a file or a directory of a broker, or to an object in its bucket.

use super::files::{copy_tree, list_tree, topic_of};
use super::wire::valid_batches;
use anyhow::Result;
use odradek_client_tests::tiered::Object;
use odradek_harness::Random;
use std::path::{Path, PathBuf};

const BLOCK_BYTES: usize = 4096;
/// Half of the flipped bits are this close to the start of a file, where checksums tend not to cover every field.
const HEADER_BYTES: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Damage {
    Delete,
    Empty,
    /// Cuts the file at a random byte.
    Truncate,
    /// Cuts a segment between two batches, so that the rest is valid.
    Shorten,
    /// Removes whole batches from the end of a log, and also the topic id, as an interrupted copy of its directory may do.
    PartialCopy,
    /// Fills a block other than the last one with zeros.
    ZeroBlock,
    /// Fills the last block with zeros, which is all of a small file.
    ZeroEnd,
    FlipBit,
    /// Restores the copy that was taken after the clean stop of an earlier run.
    Backup,
    /// Restores the copy that was taken during the last run.
    Snapshot,
    /// Replaces an object with the previous one of its partition. Objects never change, so they have no older copies.
    Older,
}

/// The data directory of a broker, and its older copies.
pub(super) struct Volume {
    pub(super) data: PathBuf,
    pub(super) backup: PathBuf,
    pub(super) snapshot: PathBuf,
}

impl Damage {
    pub(super) const ALL: [Self; 11] = [
        Self::Delete,
        Self::Empty,
        Self::Truncate,
        Self::Shorten,
        Self::PartialCopy,
        Self::ZeroBlock,
        Self::ZeroEnd,
        Self::FlipBit,
        Self::Backup,
        Self::Snapshot,
        Self::Older,
    ];

    /// Whether the file keeps its size, so that only a reader of all its bytes is sure to notice the damage.
    pub(super) fn needs_scrubber(self) -> bool {
        matches!(self, Self::ZeroBlock | Self::ZeroEnd | Self::FlipBit)
    }

    fn older_copy(self, volume: &Volume, path: &Path) -> Option<PathBuf> {
        match self {
            Self::Backup => Some(volume.backup.join(path)),
            Self::Snapshot => Some(volume.snapshot.join(path)),
            Self::Older => previous_object(&volume.data.join(path)),
            _ => None,
        }
    }

    /// Whether the damage would change the file or directory at this relative path.
    pub(super) fn changes(self, volume: &Volume, path: &Path) -> bool {
        let (current, older) = (volume.data.join(path), self.older_copy(volume, path));
        if current.is_dir() {
            let has_files = list_tree(&current).is_ok_and(|files| !files.is_empty());
            return self == Self::Delete
                || (self == Self::Empty && has_files)
                || older.is_some_and(|copy| copy.is_dir());
        }
        let bytes = std::fs::read(current).unwrap_or_default();
        match self {
            Self::Delete => true,
            Self::Empty | Self::FlipBit => !bytes.is_empty(),
            Self::Truncate => bytes.len() > 1,
            Self::Shorten => valid_batches(&bytes).nth(1).is_some(),
            Self::PartialCopy => is_last_segment(volume, path) && valid_batches(&bytes).next().is_some(),
            Self::ZeroBlock => bytes.len() > BLOCK_BYTES,
            Self::ZeroEnd => bytes.iter().any(|byte| *byte != 0),
            Self::Backup | Self::Snapshot | Self::Older => {
                older.and_then(|copy| std::fs::read(copy).ok()).is_some_and(|old| old != bytes)
            }
        }
    }

    /// Damages a file or directory that it [changes](Self::changes), and says where.
    pub(super) fn apply(self, volume: &Volume, path: &Path, random: &mut Random) -> Result<String> {
        let (current, older) = (volume.data.join(path), self.older_copy(volume, path));
        if current.is_dir() {
            std::fs::remove_dir_all(&current)?;
            match older {
                Some(copy) => copy_tree(&copy, &current)?,
                None if self == Self::Empty => std::fs::create_dir(&current)?,
                None => {}
            }
            return Ok("the directory".to_owned());
        }
        let mut bytes = std::fs::read(&current)?;
        let size = bytes.len();
        let mut between = |low: usize, high: usize| random.between(low as u64, high as u64) as usize;
        let position = match self {
            Self::Delete => {
                std::fs::remove_file(&current)?;
                return Ok(format!("{size} bytes"));
            }
            Self::Backup | Self::Snapshot | Self::Older => {
                let older_size = std::fs::copy(older.unwrap_or_default(), &current)?;
                return Ok(format!("{older_size} bytes instead of {size}"));
            }
            Self::Empty => 0,
            Self::Truncate => between(1, size),
            Self::Shorten => {
                let sizes: Vec<usize> = valid_batches(&bytes).map(|batch| batch.bytes.len()).collect();
                sizes[..between(1, sizes.len())].iter().sum()
            }
            Self::PartialCopy => {
                std::fs::remove_file(current.with_file_name("partition.metadata"))?;
                let kept = between(0, valid_batches(&bytes).count());
                valid_batches(&bytes).take(kept).map(|batch| batch.bytes.len()).sum()
            }
            Self::ZeroBlock => between(0, (size - 1) / BLOCK_BYTES) * BLOCK_BYTES,
            Self::ZeroEnd => bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) / BLOCK_BYTES * BLOCK_BYTES,
            Self::FlipBit => {
                let range = if between(0, 2) == 0 { size.min(HEADER_BYTES) } else { size };
                between(0, range)
            }
        };
        match self {
            Self::ZeroBlock | Self::ZeroEnd => bytes[position..size.min(position + BLOCK_BYTES)].fill(0),
            Self::FlipBit => bytes[position] ^= 1 << between(0, 8),
            _ => bytes.truncate(position),
        }
        std::fs::write(&current, bytes)?;
        Ok(format!("at byte {position} of {size}"))
    }
}

/// Whether this relative path names the last segment of a partition.
fn is_last_segment(volume: &Volume, path: &Path) -> bool {
    let is_segment = |file: &Path| file.extension() == Some("log".as_ref());
    if !is_segment(path) || path.to_str().and_then(topic_of).is_none() {
        return false;
    }
    let files = list_tree(&volume.data.join(path).with_file_name("")).unwrap_or_default();
    files.iter().rfind(|file| is_segment(file)).is_some_and(|last| path.ends_with(last))
}

/// Returns `None` if the file is not an object, or is the first object of its partition.
fn previous_object(file: &Path) -> Option<PathBuf> {
    let offsets = |file: &Path| Object::parse(&file.to_string_lossy()).map(|object| object.offsets);
    let (base, directory) = (offsets(file)?.start, file.parent()?);
    let mut others = list_tree(directory).ok()?.into_iter().map(|name| directory.join(name));
    others.find(|other| offsets(other).is_some_and(|range| range.end == base))
}
