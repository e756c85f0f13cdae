// SPDX-License-Identifier: Apache-2.0
//! Updates the checkpoints with the new offsets of the replicas that have changed. All other replicas keep their
//! entries, and do not have to be visited.

use odradek_disk::DiskError;
use odradek_log::{
    CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, PartitionOffsets, RECOVERY_POINT_CHECKPOINT,
    write_offset_checkpoint,
};
use odradek_model::{Offset, TopicPartition};

use super::{ReplicaFolder, ReplicaOffsets};

type ChangedReplicas = Vec<(TopicPartition, ReplicaOffsets)>;

impl ReplicaFolder {
    /// As [`Self::checkpoint_high_watermarks`]. `changed` is called under the lock, so that no older offset is written last.
    pub(crate) fn update_high_watermarks(&self, changed: impl FnOnce() -> ChangedReplicas) -> Result<(), DiskError> {
        let mut written = self.written.lock();
        self.update(HIGH_WATERMARK_CHECKPOINT, &mut written.high_watermarks, &changed(), |now| Some(now.high_watermark))
    }

    /// The same for [`Self::checkpoint_logs`].
    pub(crate) fn update_log_checkpoints(&self, changed: impl FnOnce() -> ChangedReplicas) -> Result<(), DiskError> {
        let mut written = self.written.lock();
        let changed = changed();
        self.update(RECOVERY_POINT_CHECKPOINT, &mut written.recovery_points, &changed, |now| Some(now.recovery_point))?;
        self.update(LOG_START_CHECKPOINT, &mut written.log_starts, &changed, |now| Some(now.log_start))?;
        self.update(CLEANER_CHECKPOINT, &mut written.first_dirty, &changed, |now| {
            (now.first_dirty > 0).then_some(now.first_dirty)
        })
    }

    /// Writes one checkpoint if an entry differs. After an error, `written` is unchanged.
    fn update(
        &self,
        name: &str,
        written: &mut PartitionOffsets,
        changed: &ChangedReplicas,
        select: impl Fn(&ReplicaOffsets) -> Option<Offset>,
    ) -> Result<(), DiskError> {
        let mut replaced = Vec::new();
        for (at, offsets) in changed {
            let before = replace(written, at, select(offsets));
            if before != select(offsets) {
                replaced.push((at, before));
            }
        }
        if replaced.is_empty() {
            return Ok(());
        }
        write_offset_checkpoint(self.disk.as_ref(), &self.path.join(name), written).inspect_err(|_| {
            for (at, before) in replaced.into_iter().rev() {
                replace(written, at, before);
            }
        })
    }
}

fn replace(offsets: &mut PartitionOffsets, at: &TopicPartition, offset: Option<Offset>) -> Option<Offset> {
    match offset {
        Some(offset) => offsets.insert(at.clone(), offset),
        None => offsets.remove(at),
    }
}
