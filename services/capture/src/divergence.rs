// SPDX-License-Identifier: Apache-2.0
//! Finds the offset at which a leader's log differs from the records that a writer has read. See "Divergences" in
//! `docs/protocol/tables.md`.
//!
//! Like a follower (KIP-279), the writer goes back through its leader epochs until the leader has one of them too. A cluster
//! that was restored from old volumes uses the same epochs for other records, so the writer also compares the records whose
//! hashes it has stored.

use std::ops::Range;

use odradek_capture_iceberg::{EpochRange, Error, PartitionPosition, SeenRecord};
use odradek_model::Offset;

use crate::planted::{Planted, PlantedBug};
use crate::ports::{Cursor, PartitionRead};
use crate::probe::{Comparison, Probe};

/// How many offsets before a divergence are searched for the last common record. Markers and aborted records may follow it.
pub(crate) const LAST_RECORD_WINDOW: i64 = 100;

/// The result of a search.
pub(crate) enum Located {
    /// The writer continues at this position.
    At(PartitionPosition),
    /// Any choice could skip or repeat records, so a person has to decide.
    Unknown,
}

/// Checks a position that the leader has accepted. Retention and compaction are ordinary, so only a contradiction between the
/// log and the position counts against it.
pub(crate) async fn is_same_log(
    probe: &mut Probe<'_>,
    position: &PartitionPosition,
    planted: Planted,
) -> Result<bool, Error> {
    let last = match position.last_record {
        Some(last) => probe.compare(last).await?,
        None => Comparison::Missing,
    };
    let is_same = match last {
        Comparison::Same(last) => !previous_record_differs(probe, position, last, planted).await?,
        Comparison::Different => false,
        Comparison::Missing => planted.has(PlantedBug::MissingLastRecordTrusted) || epochs_fit(probe, position).await?,
    };
    let end = position.epochs.last().map(|newest| newest.end).or(position.start).unwrap_or(position.next_offset);
    Ok(is_same && probe.first_record(end..position.next_offset).await?.is_none())
}

/// Whether the log has another record in place of the one that was read before `last`. The last record alone does not identify
/// the log, since a producer may have sent it again after a restore.
async fn previous_record_differs(
    probe: &mut Probe<'_>,
    position: &PartitionPosition,
    last: SeenRecord,
    planted: Planted,
) -> Result<bool, Error> {
    match position.fingerprints().into_iter().find(|record| record.offset < last.fingerprint.offset) {
        Some(previous) if !planted.has(PlantedBug::OnlyLastRecordCompared) => {
            Ok(probe.compare(previous).await? == Comparison::Different)
        }
        _ => Ok(false),
    }
}

/// Goes back through the stored epochs until a record has its stored hash. Returns false if the log contradicts one of them.
async fn epochs_fit(probe: &mut Probe<'_>, position: &PartitionPosition) -> Result<bool, Error> {
    let Some(oldest) = position.epochs.first() else { return Ok(true) };
    let log_start = probe.bounds().await?.start;
    for (index, range) in position.epochs.iter().enumerate().rev().take_while(|(_, range)| range.end > log_start) {
        // Only an early end counts. A replica that has copied a compacted log may lack an epoch, or see it begin later.
        if let Remainder::Until(end) | Remainder::Nothing(end) = remainder(probe, range).await?
            && end < range.end
        {
            return Ok(false);
        }
        match compare_stored(probe, position, range.first.offset.max(log_start)..range.end).await? {
            Comparison::Same(_) => return Ok(true),
            Comparison::Different => return Ok(false),
            Comparison::Missing => {}
        }
        let previous_end = position.epochs[..index].last().map(|previous| previous.end).or(position.start);
        let offsets = previous_end.unwrap_or(range.first.offset).max(log_start)..range.end;
        if probe.first_record(offsets).await?.is_some_and(|record| !range.may_contain(record)) {
            return Ok(false);
        }
    }
    Ok(compare_stored(probe, position, log_start..oldest.first.offset).await? != Comparison::Different)
}

/// Compares the newest record at these offsets whose hash is stored, and which has not been deleted.
async fn compare_stored(
    probe: &mut Probe<'_>,
    position: &PartitionPosition,
    offsets: Range<Offset>,
) -> Result<Comparison, Error> {
    for record in position.fingerprints().into_iter().filter(|record| offsets.contains(&record.offset)) {
        let comparison = probe.compare(record).await?;
        if comparison != Comparison::Missing {
            return Ok(comparison);
        }
    }
    Ok(Comparison::Missing)
}

/// How much of an epoch a leader has.
enum Remainder {
    /// Its records up to this offset.
    Until(Offset),
    /// None of its records. The leader's later epochs begin at this offset.
    Nothing(Offset),
    /// The leader's newest epoch is lower, which elections never cause, or retention has just passed the epoch.
    Unknown,
}

async fn remainder(probe: &mut Probe<'_>, range: &EpochRange) -> Result<Remainder, Error> {
    let cursor = Cursor { offset: range.end, last_epoch: Some(range.epoch).filter(|epoch| *epoch >= 0) };
    Ok(match probe.ask(cursor).await? {
        PartitionRead::Diverged { epoch, end_offset } if epoch == range.epoch && end_offset > range.first.offset => {
            Remainder::Until(end_offset.min(range.end))
        }
        PartitionRead::Diverged { end_offset, .. } => Remainder::Nothing(end_offset),
        PartitionRead::OutOfRange => Remainder::Unknown,
        PartitionRead::Records { .. } => Remainder::Until(range.end),
        PartitionRead::Failed(error) => return Err(error),
    })
}

/// Finds the highest offset up to which the leader's log equals what was read before `position`.
pub(crate) async fn locate(
    probe: &mut Probe<'_>,
    position: &PartitionPosition,
    planted: Planted,
) -> Result<Located, Error> {
    if let Some(last) = position.last_record
        && let Comparison::Same(last) = probe.compare(last).await?
    {
        if previous_record_differs(probe, position, last, planted).await? {
            return Ok(Located::Unknown);
        }
        return Ok(Located::At(behind_last_record(position, last)));
    }
    // A replica that has copied a compacted log does not know the epochs of which no batch was left.
    let cursor = Cursor { offset: position.next_offset, last_epoch: position.leader_epoch };
    if let PartitionRead::Diverged { epoch, end_offset } = probe.ask(cursor).await?
        && end_offset >= position.next_offset
        && is_same_log(probe, position, planted).await?
    {
        let mut same = PartitionPosition { leader_epoch: Some(epoch), ..position.clone() };
        // It may also be a lost branch that has returned, and whose records before the position are compacted away.
        same.lost.may_follow = true;
        return Ok(Located::At(same));
    }
    let log = probe.bounds().await?;
    let mut common_end = log.end;
    for range in position.epochs.iter().rev() {
        // No record of this or an earlier epoch is left, so none can be repeated.
        if range.end < log.start {
            return Ok(Located::At(position.truncated(range.end, None)));
        }
        match remainder(probe, range).await? {
            Remainder::Until(until) => {
                if let Some(located) = locate_in_epoch(probe, position, range, log.start..until, planted).await? {
                    return Ok(located);
                }
            }
            Remainder::Nothing(next) if planted.has(PlantedBug::OnlyLastEpoch) => {
                return Ok(Located::At(position.truncated(next.min(position.next_offset), None)));
            }
            Remainder::Nothing(next) => common_end = common_end.min(next),
            Remainder::Unknown => {}
        }
        // The log has a part of these records, although its epochs say otherwise. It is a copy with epochs of its own.
        let offsets = range.first.offset.max(log.start)..range.end;
        for record in position.fingerprints().into_iter().filter(|record| offsets.contains(&record.offset)) {
            if matches!(probe.compare(record).await?, Comparison::Same(_)) {
                return Ok(Located::Unknown);
            }
        }
    }
    let deleted = position.epochs.first().map(|oldest| oldest.first.offset).filter(|offset| *offset <= log.start);
    Ok(match position.start.or(deleted) {
        Some(start) => Located::At(position.truncated(start.min(common_end), None)),
        None => Located::Unknown,
    })
}

/// The search in an epoch whose number the leader knows. `log` reaches from the log start to the end that both have in common.
/// Returns `None` if the log contains no record of `range`, so that the search continues with the previous epoch.
async fn locate_in_epoch(
    probe: &mut Probe<'_>,
    position: &PartitionPosition,
    range: &EpochRange,
    log: Range<Offset>,
    planted: Planted,
) -> Result<Option<Located>, Error> {
    let mut truncated = position.truncated(log.end, Some(range.epoch));
    if log.is_empty() || planted.has(PlantedBug::EpochsAlwaysTrusted) {
        return Ok(Some(Located::At(truncated)));
    }
    let offsets = range.first.offset.max(log.start)..log.end;
    // Retention deletes this record last. It is read before the comparison, so that the comparison covers it.
    let last = probe.last_record(offsets.start.max(log.end - LAST_RECORD_WINDOW)..log.end).await?;
    // If it does not fit the range, a matching record may only have been sent again, followed by records that were never read.
    let last_fits = last.is_none_or(|last| range.may_contain(last));
    let last = last.map(|last| last.fingerprint);
    Ok(match compare_stored(probe, position, offsets.clone()).await? {
        Comparison::Same(record) if record.epoch == range.epoch && last_fits => {
            truncated.samples.extend(last.filter(|last| !position.fingerprints().contains(last)));
            Some(Located::At(truncated))
        }
        Comparison::Same(_) => Some(Located::Unknown),
        Comparison::Different => None,
        Comparison::Missing if planted.has(PlantedBug::EpochWithoutHashTrusted) => Some(Located::At(truncated)),
        Comparison::Missing => {
            probe.first_record(offsets).await?.filter(|record| range.may_contain(*record)).map(|_| Located::Unknown)
        }
    })
}

/// The position in a log that contains the last record. That log has lost only markers or aborted batches, or is a copy with
/// epochs of its own.
pub(crate) fn behind_last_record(position: &PartitionPosition, last: SeenRecord) -> PartitionPosition {
    let mut behind = position.clone();
    if position.epochs.last().is_none_or(|newest| newest.epoch != last.epoch) {
        behind.keep_epochs(0);
    }
    behind.advance(last);
    behind
}
