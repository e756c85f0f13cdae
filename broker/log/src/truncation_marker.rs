// SPDX-License-Identifier: Apache-2.0
//! An empty marker file that exists while a log is being truncated, or while its seals are being deleted.
//!
//! If the process is killed before a truncation has been fsynced, the next process sees a truncated log and appends to
//! it. A power loss could then bring the old records back in place of the new ones. The marker tells recovery to
//! perform the missing fsyncs first. The marker itself needs no fsync, because after a power loss everything that
//! recovery sees is already durable.

use odradek_disk::{Disk, DiskError, OpenMode, remove_if_exists};
use std::path::Path;

/// Name of the marker. Kafka ignores it.
pub(crate) const TRUNCATION_MARKER: &str = "truncating";

/// Creates the marker, unless the disk is full: a truncation frees space.
pub(crate) fn mark_truncation(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    match disk.open(&dir.join(TRUNCATION_MARKER), OpenMode::Create) {
        Err(error) if !error.is_no_space() => Err(error),
        _ => Ok(()),
    }
}

/// Removes the marker after the truncation has become durable.
pub(crate) fn unmark_truncation(disk: &dyn Disk, dir: &Path) {
    if let Err(error) = remove_if_exists(disk, &dir.join(TRUNCATION_MARKER)) {
        tracing::warn!(%error, "cannot delete the marker of a truncation; the next start deletes it");
    }
}
