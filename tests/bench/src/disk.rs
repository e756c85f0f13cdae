// SPDX-License-Identifier: Apache-2.0
//! The disk of the brokers' data: its free space, its page cache, and what a process reads from it.

use anyhow::{Context, Result, ensure};
use rustix::fs::{Advice, fadvise, statvfs};
use std::fs::File;
use std::path::Path;

/// Fails unless the temporary folder has the space that a part needs.
pub(crate) fn check_space(part: &str, gigabytes: u64) -> Result<()> {
    let folder = std::env::temp_dir();
    let volume = statvfs(&folder).with_context(|| format!("reading the free space of {}", folder.display()))?;
    let free = volume.f_bavail * volume.f_frsize / 1_000_000_000;
    ensure!(
        free >= gigabytes,
        "the part {part} needs {gigabytes} GB in {}, but {free} GB are free; free some space, set TMPDIR to another disk, or \
         choose other parts with --only",
        folder.display()
    );
    Ok(())
}

/// Removes the files of a topic's folders in `parent` from the page cache. This needs no privilege, and leaves other topics cached.
pub(crate) fn evict_topic(parent: &Path, topic: &str) -> Result<()> {
    for folder in std::fs::read_dir(parent)? {
        let folder = folder?;
        if folder.file_name().to_string_lossy().starts_with(topic) {
            for entry in std::fs::read_dir(folder.path())? {
                let file = File::open(entry?.path())?;
                // The kernel keeps dirty pages.
                file.sync_data()?;
                fadvise(&file, 0, None, Advice::DontNeed)?;
            }
        }
    }
    Ok(())
}

/// The bytes that a process has read from block devices. `process` is its id, or `self`.
pub(crate) fn bytes_read_by(process: &str) -> Result<usize> {
    let path = format!("/proc/{process}/io");
    let text = std::fs::read_to_string(&path).with_context(|| format!("reading {path}"))?;
    let bytes = text.lines().find_map(|line| line.strip_prefix("read_bytes: "));
    Ok(bytes.with_context(|| format!("{path} lacks read_bytes"))?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_that_does_not_fit_is_named() {
        check_space("small", 0).unwrap();
        assert!(check_space("huge", u64::MAX).unwrap_err().to_string().starts_with("the part huge needs"));
    }
}
