// SPDX-License-Identifier: Apache-2.0
//! Lowers the local start of a log whose partition is no longer tiered (docs/protocol/tiered-storage.md, "Switching off").
//!
//! The log does not copy the earlier records itself. It lists them as a damaged range, as if their segment had been lost, and the
//! ordinary repair takes them from another replica.

use crate::damage::{DamageKind, LogDamage};
use crate::damaged_ranges::DamagedRange;
use crate::error::LogError;
use crate::file_names::FileKind;
use crate::log::Log;
use crate::segment::Segment;
use odradek_disk::OpenMode;
use odradek_model::Offset;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Log {
    /// Lowers the local start to `offset`, and records the offsets up to the old local start as damaged. Does nothing if the log
    /// does not begin above `offset`. Blocks.
    ///
    /// The checkpointed recovery point must have reached the old local start, or a start after a power loss would cut the log at
    /// the missing records. The change may be undone by a restart until the new local start is in the checkpoint.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error. The local start is unchanged then, and the call may be repeated.
    pub fn lower_local_start(&mut self, offset: Offset) -> Result<(), LogError> {
        self.check_writable()?;
        let start = self.local_start().0;
        if offset >= start {
            return Ok(());
        }
        // An interrupted deletion may have removed some files of these segments.
        self.delete_oldest_segments(self.segments_below(start))?;
        let (base, last_append_ms) = (self.segments[0].base_offset, self.segments[0].last_append_ms());
        self.discard_seals_outside_truncation()?;
        if offset < base {
            self.disk.open(&FileKind::Log.path(&self.dir, offset), OpenMode::Create)?;
            self.disk.sync_dir(&self.dir)?;
            self.segments
                .insert(0, Arc::new(Segment::sealed(&self.dir, offset, 0, self.cache.next_id(), last_append_ms)));
            self.shared.set_segments(&self.segments);
        }
        // The first segment may have batches below the old start. Nothing has checked them since, so the repair does that.
        self.shared.forget_damage(0..start);
        let ranges = [(offset, offset..base), (base, base.max(offset)..start)];
        let damage = ranges.into_iter().filter(|(_, offsets)| !offsets.is_empty()).map(|(segment, offsets)| {
            let reason = "tiered storage was switched off, and this replica has yet to copy these records".to_owned();
            let damage = LogDamage {
                file: FileKind::Log.path(&self.dir, segment),
                offsets,
                kind: DamageKind::NotCopied,
                reason,
            };
            // The repair goes forwards, so the markers of the records that it has copied may still be missing.
            DamagedRange { damage, undecided_from: offset }
        });
        self.shared.damage.add(&self.shared.directory, damage.collect());
        self.shared.start.store(offset, Ordering::Release);
        // The repair looks for the damage after this event, and ignores ranges below the local start.
        self.cache.count_damage_event();
        // Cancels a deletion that has begun.
        self.truncations += 1;
        self.store_all_seals();
        Ok(())
    }
}
