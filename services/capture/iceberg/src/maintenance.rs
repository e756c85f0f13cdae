// SPDX-License-Identifier: Apache-2.0
//! Keeps a table small and quick to read. See "Maintenance" in `docs/protocol/tables.md`.
//!
//! Each step is bounded, and gives up if another writer commits first. A later call then starts it again.
mod compaction;
mod deletion;
mod expiry;
mod rewrite;

use std::time::Duration;

use crate::error::{Error, ErrorKind};
use crate::manifest::stored_rows;
use crate::position::{CHECKPOINT_PROPERTY, encode};
use crate::table::{Table, set_property};

/// Which program maintains a table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Maintenance {
    /// The catalog or another program does.
    External,
    /// The capture does.
    Own {
        /// A day's rows are dropped once the end of that day is longer ago than this.
        retention: Option<Duration>,
    },
}

/// What one call of [`Table::maintain`] has done.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Maintained {
    /// The data and delete files that were replaced by fewer or smaller ones.
    pub merged_files: usize,
    /// The manifests that were replaced by larger ones.
    pub merged_manifests: usize,
    /// The data files that retention has removed from the table.
    pub dropped_files: usize,
    /// The snapshots that were removed.
    pub expired_snapshots: usize,
    /// The files of any kind that were deleted from the store.
    pub deleted_files: usize,
}

impl Table {
    /// Loads the table, and does the maintenance that is due. Call this once in each interval, even if the topic is idle or the
    /// maintenance is external, because it also keeps the position recoverable. An open append stays valid.
    ///
    /// # Errors
    /// Fails if the store or the catalog does. The table stays correct, and appends may continue.
    pub async fn maintain(&mut self, maintenance: Maintenance) -> Result<Maintained, Error> {
        self.refresh().await?;
        let mut done = Maintained::default();
        match self.run_steps(maintenance, &mut done).await {
            Err(error) if error.kind != ErrorKind::Conflict => Err(error),
            _ => Ok(done),
        }
    }

    async fn run_steps(&mut self, maintenance: Maintenance, done: &mut Maintained) -> Result<(), Error> {
        self.renew_checkpoint().await?;
        self.update_index().await?;
        let Maintenance::Own { retention } = maintenance else { return Ok(()) };
        let retention_ms = retention.map(|retention| i64::try_from(retention.as_millis()).unwrap_or(i64::MAX));
        let cutoff_ms = retention_ms.map(|retention_ms| self.config.environment.now_ms().saturating_sub(retention_ms));
        if let Some(cutoff_ms) = cutoff_ms {
            done.dropped_files = rewrite::drop_days(self, cutoff_ms).await?;
        }
        // A table whose files other tables share has this property.
        let may_delete =
            self.metadata().properties.get("gc.enabled").is_none_or(|value| value.eq_ignore_ascii_case("true"));
        if may_delete {
            (done.expired_snapshots, done.deleted_files) = expiry::expire(self, cutoff_ms).await?;
        }
        if !self.schedule.is_dirty {
            return Ok(());
        }
        if self.config.mode.is_latest() {
            done.merged_files = compaction::compact(self).await?;
        } else {
            done.merged_manifests = rewrite::merge_manifests(self).await?;
            done.merged_files = rewrite::merge_files(self).await?;
        }
        self.schedule.is_dirty = *done != Maintained::default();
        if may_delete {
            done.deleted_files += deletion::delete_orphans(self).await?;
        }
        Ok(())
    }

    /// After another program has rolled the table back or deleted rows, notes the position while the snapshots still show it.
    async fn renew_checkpoint(&mut self) -> Result<(), Error> {
        let (checkpoint, rows, position) = (&self.view.checkpoint, stored_rows(&self.view.manifests), self.position());
        let current = self.metadata().current_snapshot();
        let Some(current) = current.filter(|current| !checkpoint.covers(self.metadata(), current, rows, position))
        else {
            return Ok(());
        };
        let update = set_property(CHECKPOINT_PROPERTY, encode(&checkpoint.moved_to(current, rows, position)));
        self.send(vec![self.main_is_unchanged()], &[update]).await
    }
}
