// SPDX-License-Identifier: Apache-2.0
//! The file `partition.metadata`, which stores the topic id of a partition directory (`PartitionMetadataFile` in
//! Kafka). The id lets the broker recognise directories of deleted topics.

use crate::error::LogError;
use crate::file_names::PARTITION_METADATA;
use odradek_disk::{Disk, DiskError, DiskErrorKind, read_small_file, write_file_durably};
use odradek_model::TopicId;
use std::path::Path;

/// Size limit: the file has two short lines.
const MAX_FILE_BYTES: usize = 1024;

/// Topic id of a partition directory; `None` if the file is missing or corrupt.
///
/// # Errors
/// Fails if the file exists but an I/O error prevents reading it.
pub fn read_topic_id(disk: &dyn Disk, dir: &Path) -> Result<Option<TopicId>, DiskError> {
    let bytes = match read_small_file(disk, &dir.join(PARTITION_METADATA), MAX_FILE_BYTES) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(None),
        Err(error) if error.kind == DiskErrorKind::TooLarge => return Ok(None),
        Err(error) => return Err(error),
    };
    Ok(parse(&bytes))
}

fn parse(bytes: &[u8]) -> Option<TopicId> {
    let mut lines = std::str::from_utf8(bytes).ok()?.lines();
    let version = lines.next()?.strip_prefix("version:")?.trim();
    let id = lines.next()?.strip_prefix("topic_id:")?.trim();
    if version != "0" {
        return None;
    }
    id.parse().ok().filter(|id: &TopicId| !id.is_zero())
}

/// Whether the directory has this topic id. `false` if it has none.
///
/// # Errors
/// Returns [`LogError::TopicIdMismatch`] if the directory belongs to another topic id. Also fails on an I/O error.
pub(crate) fn has_topic_id(disk: &dyn Disk, dir: &Path, topic_id: TopicId) -> Result<bool, LogError> {
    match read_topic_id(disk, dir)? {
        Some(found) if found != topic_id => Err(LogError::TopicIdMismatch {
            dir: dir.to_path_buf(),
            found: found.to_string(),
            expected: topic_id.to_string(),
        }),
        found => Ok(found.is_some()),
    }
}

/// Writes the topic id, and makes all names in the directory durable.
pub(crate) fn write_topic_id(disk: &dyn Disk, dir: &Path, topic_id: TopicId) -> Result<(), DiskError> {
    write_file_durably(disk, &dir.join(PARTITION_METADATA), encode_topic_id(topic_id).as_bytes())
}

/// The content of the file.
pub(crate) fn encode_topic_id(topic_id: TopicId) -> String {
    format!("version: 0\ntopic_id: {topic_id}")
}
