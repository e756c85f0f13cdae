// SPDX-License-Identifier: Apache-2.0
//! What the checkers and the faults know of a broker's data folder.

use std::path::{Path, PathBuf};

use odradek_disk::{Disk, SimulatedDisk, read_small_file};
use odradek_log::RECOVERY_POINT_CHECKPOINT;
use odradek_model::{Offset, TopicName};

pub(super) const DATA: &str = "/data";
pub(super) const METADATA: &str = "/data/metadata";
pub(super) const CLEAN_SHUTDOWN: &str = "/data/.kafka_cleanshutdown";
/// The boot id of the kernel that has all writes of the last process, fsynced or not.
const BOOT_ID: &str = "/data/boot-id";

/// The files of replacements of segments that a crash has interrupted.
pub(super) fn interrupted_replacements(disk: &SimulatedDisk, folder: &Path) -> Vec<String> {
    let listed = disk.list(folder).unwrap_or_default().into_iter().map(|entry| entry.name);
    listed.filter(|name| Path::new(name).extension().is_some_and(|extension| extension == "swap")).collect()
}

/// Whether the next start will find all writes of the last process.
pub(super) fn has_all_writes(disk: &SimulatedDisk, boot_id: &str) -> bool {
    let stored = read_small_file(disk, Path::new(BOOT_ID), 64).expect("a small file");
    has_clean_shutdown(disk) || stored.is_some_and(|stored| stored == boot_id.as_bytes())
}

/// Whether the last process has closed all its logs.
pub(super) fn has_clean_shutdown(disk: &SimulatedDisk) -> bool {
    disk.exists(Path::new(CLEAN_SHUTDOWN)).expect("the disk works")
}

pub(super) fn log_folder(topic: &TopicName, index: i32) -> PathBuf {
    Path::new(DATA).join(format!("{topic}-{index}"))
}

/// The recovery point with which the next start would open this log. `None` if the checkpoint cannot be read.
pub(super) fn stored_recovery_point(disk: &SimulatedDisk, topic: &TopicName, index: i32) -> Option<Offset> {
    let bytes = read_small_file(disk, &Path::new(DATA).join(RECOVERY_POINT_CHECKPOINT), 1 << 20).ok()?;
    let (text, prefix) = (String::from_utf8(bytes.unwrap_or_default()).ok()?, format!("{topic} {index} "));
    text.lines().find_map(|line| line.strip_prefix(&prefix)).map_or(Some(0), |offset| offset.parse().ok())
}
