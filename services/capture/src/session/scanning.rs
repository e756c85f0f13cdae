// SPDX-License-Identifier: Apache-2.0
//! Runs a [`Scan`] for missed tombstones, with one fetch after each fetch of new records, so that commits continue meanwhile.

use std::collections::BTreeMap;
use std::ops::Range;

use odradek_capture_iceberg::{Error, KeyChanges};
use odradek_model::Offset;
use tokio_util::sync::CancellationToken;

use super::{End, Round, Session};
use crate::errors::unavailable;
use crate::planted::PlantedBug;
use crate::ports::PartitionRead;
use crate::probe::bounds;
use crate::scan::Scan;

/// How far the scan is that the position asks for.
#[derive(Default)]
pub(super) enum Stage {
    #[default]
    Idle,
    /// The table has to reach these offsets first. They were the ends of the partitions after the scan had become due.
    CatchingUp(BTreeMap<i32, Offset>),
    Reading(Box<Scan>),
    /// The session checks once more that each partition has the log from which the rows come. A divergence ends the scan.
    Confirming(Box<Scan>),
}

impl Session<'_> {
    /// Notes in the position that the table may miss a tombstone. A running scan would not find that one.
    pub(super) fn require_scan(&mut self) {
        if self.context.options.mode.is_latest() {
            (self.position.scan.is_due, self.scan) = (true, Stage::Idle);
        }
    }

    fn key_changes(&mut self) -> &mut KeyChanges {
        self.sink.columns_and_keys().1.expect("only a table with one row for each key is scanned")
    }

    async fn logs(&mut self) -> Result<BTreeMap<i32, Range<Offset>>, Error> {
        let partitions: Vec<i32> = self.position.partitions.keys().copied().collect();
        bounds(&mut *self.context.ports.source, self.position.topic_id, &partitions).await
    }

    /// Begins a scan that is due, once the table has caught up. All that has been read must be committed.
    pub(super) async fn prepare_scan(&mut self, round: &mut Round) {
        let pause = self.context.options.limits.scan_pause;
        let is_allowed = self.context.last_scan_ms.is_none_or(|last_ms| self.has_elapsed(last_ms, pause));
        let is_waiting = matches!(self.scan, Stage::Idle | Stage::CatchingUp(_));
        if self.position.scan.is_due && is_allowed && is_waiting && self.sink.keys() != Some(0) {
            self.try_begin_scan().await.unwrap_or_else(|error| round.note(error));
        }
    }

    async fn try_begin_scan(&mut self) -> Result<(), Error> {
        let logs = self.logs().await?;
        let mut targets = if let Stage::CatchingUp(targets) = &self.scan { targets.clone() } else { BTreeMap::new() };
        for (partition, log) in &logs {
            // An unclean election may have shortened the log.
            targets.entry(*partition).and_modify(|target| *target = log.end.min(*target)).or_insert(log.end);
        }
        let mut partitions = self.position.partitions.iter();
        if !partitions.all(|(partition, at)| targets.get(partition).is_some_and(|target| at.next_offset >= *target)) {
            self.scan = Stage::CatchingUp(targets);
            return Ok(());
        }
        let (hasher, rows) = (self.key_changes().hasher().clone(), self.sink.keyed_rows().await?);
        let topic = &self.context.options.topic;
        tracing::info!(%topic, keys = rows.len(), "the table may have missed tombstones; reading the topic's keys again");
        self.scan = Stage::Reading(Box::new(Scan::new(hasher, self.position.clone(), rows, &logs)));
        Ok(())
    }

    /// Does the next step of a running scan, and commits its result.
    pub(super) async fn continue_scan(&mut self, round: &mut Round, stop: &CancellationToken) -> Result<(), End> {
        match stop.run_until_cancelled(self.advance_scan(round)).await {
            Some(Ok(true)) => return self.commit(stop).await,
            Some(Err(error)) => round.note(error),
            Some(Ok(false)) | None => {}
        }
        Ok(())
    }

    /// Returns whether the scan has ended.
    async fn advance_scan(&mut self, round: &mut Round) -> Result<bool, Error> {
        match &self.scan {
            Stage::Reading(_) => self.read_keys(round).await.map(|()| false),
            Stage::Confirming(_) if self.checked.len() == self.position.partitions.len() => {
                self.finish_scan().await.map(|()| true)
            }
            _ => Ok(false),
        }
    }

    async fn read_keys(&mut self, round: &mut Round) -> Result<(), Error> {
        let Stage::Reading(scan) = &mut self.scan else { unreachable!("the caller has checked the stage") };
        let Some(fetch) = scan.next_fetch() else {
            if let Stage::Reading(scan) = std::mem::take(&mut self.scan) {
                self.scan = Stage::Confirming(scan);
            }
            self.checked.clear();
            return Ok(());
        };
        let (source, mut rejected) = (&mut *self.context.ports.source, Vec::new());
        for (partition, read) in source.fetch(&fetch).await {
            match read {
                PartitionRead::Records { batches, end, .. } => {
                    // The table still gets its commits, and retention or a repair may remove the damage.
                    let unreadable = |error| unavailable(format!("cannot look for missed tombstones: {error}"));
                    round.has_progress |= scan.absorb(partition, batches.as_ref(), end).map_err(unreadable)?;
                }
                PartitionRead::OutOfRange | PartitionRead::Diverged { .. } => rejected.push(partition),
                PartitionRead::Failed(error) => round.note(error),
            }
        }
        if !rejected.is_empty() {
            scan.move_into(&bounds(source, fetch.topic_id, &rejected).await?);
        }
        Ok(())
    }

    async fn finish_scan(&mut self) -> Result<(), Error> {
        // Other topics get holes if a restore gives records up. The rows of those records may be their last copies.
        let is_compacted = self.context.planted.has(PlantedBug::EachHoleIsCompaction)
            || self.context.ports.source.is_compacted().await?;
        let logs = if is_compacted { self.logs().await? } else { BTreeMap::new() };
        let Stage::Confirming(scan) = std::mem::take(&mut self.scan) else {
            unreachable!("the caller has checked the stage")
        };
        let ignores_start = self.context.planted.has(PlantedBug::ScanIgnoresLogStart);
        let rows = scan
            .into_obsolete_rows(|partition| logs.get(&partition).map(|log| if ignores_start { 0 } else { log.start }));
        let topic = &self.context.options.topic;
        tracing::info!(%topic, rows = rows.len(), "compared the table with the topic's keys; removing the rows of deleted keys");
        self.key_changes().remove_rows(rows);
        self.position.scan.is_due = false;
        self.context.last_scan_ms = Some(self.context.ports.environment.now_ms());
        Ok(())
    }
}
