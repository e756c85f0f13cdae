// SPDX-License-Identifier: Apache-2.0
//! Reads and writes the file `replica-ids`, which lists the replicas that have opened a log on this volume
//! (docs/protocol/log.md, "A log without a topic id").
//!
//! A broker moves an earlier topic's directory away before a new replica opens its log. So the directory of a listed replica
//! belongs to the listed topic, unless a person has replaced it. An outdated or missing file can only cause a log to be set
//! aside needlessly.
use std::path::Path;

use odradek_disk::{Disk, DiskError, DiskErrorKind, read_small_file, write_file_durably};
use odradek_log::{LogError, ReplicaIds, decode_replica_ids, encode_replica_ids, read_topic_id};
use odradek_model::TopicIdPartition;

use super::{ReplicaFolder, ReplicaSpec};

const FILE: &str = "replica-ids";
/// A broker has at most 200,000 replicas, and each takes at most 45 bytes.
const MAX_FILE_BYTES: usize = 16 << 20;
/// The segment with which a log is created.
const FIRST_SEGMENT: &str = "00000000000000000000.log";

impl ReplicaFolder {
    /// Adds the `open` replicas to the file, and removes those that are no longer assigned to this broker. The file is
    /// optional, so it takes no space from the reserve. For one caller at a time.
    pub(crate) fn update_replica_ids(
        &self,
        open: impl Iterator<Item = TopicIdPartition>,
        is_assigned: impl Fn(TopicIdPartition) -> bool,
    ) -> Result<(), DiskError> {
        let (disk, path) = (self.disk.as_ref(), self.path.join(FILE));
        let stored = read_replica_ids(disk, &self.path)?;
        let now: ReplicaIds = stored.iter().copied().filter(|key| is_assigned(*key)).chain(open).collect();
        if now == stored {
            return Ok(());
        }
        let text = encode_replica_ids(&now);
        self.reserve.check(disk, &path, text.len() as u64)?;
        write_file_durably(disk, &path, text.as_bytes())
    }

    /// Whether this replica has opened its log before, so that the checkpoints' entries for its name are its own.
    pub(super) fn is_listed(&self, spec: &ReplicaSpec<'_>) -> Result<bool, DiskError> {
        let key = TopicIdPartition { topic: spec.topic_id, partition: spec.index };
        Ok(read_replica_ids(self.disk.as_ref(), &self.path)?.contains(&key))
    }

    /// Fails if a used log without a topic id has the name of this new replica, which would adopt it.
    pub(crate) fn reject_unidentified_log(&self, spec: &ReplicaSpec<'_>) -> Result<(), LogError> {
        let (disk, dir) = (self.disk.as_ref(), self.dir(spec.topic, spec.index));
        if disk.exists(&dir)? && read_topic_id(disk, &dir)?.is_none() && is_used_log(disk, &dir)? {
            return Err(LogError::TopicIdMismatch {
                dir,
                found: "none".to_owned(),
                expected: spec.topic_id.to_string(),
            });
        }
        Ok(())
    }
}

/// The replicas in the intact lines of the file in the data directory `data`.
pub(super) fn read_replica_ids(disk: &dyn Disk, data: &Path) -> Result<ReplicaIds, DiskError> {
    match read_small_file(disk, &data.join(FILE), MAX_FILE_BYTES) {
        Err(error) if error.kind == DiskErrorKind::TooLarge => Ok(ReplicaIds::new()),
        read => Ok(decode_replica_ids(&read?.unwrap_or_default())),
    }
}

/// Whether a log has records or begins above offset 0. Neither is true after an interrupted creation.
pub(super) fn is_used_log(disk: &dyn Disk, dir: &Path) -> Result<bool, DiskError> {
    Ok(disk.list(dir)?.iter().any(|file| is_segment(&file.name) && (file.len > 0 || file.name != FIRST_SEGMENT)))
}

pub(super) fn is_segment(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension == "log")
}
