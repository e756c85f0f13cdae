// SPDX-License-Identifier: Apache-2.0
//! Finds the offset at which a leader's log differs from the records that a writer has read. See "Divergences" in
//! `docs/protocol/tables.md`.
//!
//! Like a follower (KIP-279), the writer goes back through its leader epochs until the leader has one of them too. A cluster
//! that was restored from old volumes uses the same epochs for other records, so the writer also compares the first record
//! of each epoch.

use odradek_capture_iceberg::{EpochRange, Error, PartitionPosition};
use odradek_model::{LeaderEpoch, Offset};

use crate::planted::{Planted, PlantedBug};
use crate::ports::{Cursor, PartitionRead};
use crate::probe::{Comparison, Probe};

/// The result of a search.
pub(crate) enum Located {
    /// The writer continues at this position.
    At(PartitionPosition),
    /// Any choice could skip or repeat records, so a person has to decide.
    Unknown,
}

/// Checks a position that the leader has accepted. The log must still contain the newest record that the position can recognise,
/// and no committed record between the last one that was read and the position.
pub(crate) async fn is_same_log(probe: &mut Probe<'_>, position: &PartitionPosition) -> Result<bool, Error> {
    let newest = position.epochs.last();
    if let Some(record) = position.last_record.or(newest.map(|newest| newest.first))
        && probe.compare(record).await? == Comparison::Different
    {
        return Ok(false);
    }
    let Some(end) = newest.map(|newest| newest.end).or(position.start) else { return Ok(true) };
    Ok(!probe.may_have_record(end..position.next_offset).await?)
}

/// How much of an epoch a leader has.
enum Remainder {
    /// Its records up to this offset.
    Until(Offset),
    /// None of its records. The leader's later epochs begin at this offset.
    Nothing(Offset),
    /// The leader's newest epoch is lower, which elections never cause.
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
    let mut highest = position.next_offset;
    if let Some(last) = position.last_record {
        match probe.compare(last).await? {
            Comparison::Same(epoch) => return Ok(Located::At(behind_last_record(position, epoch))),
            Comparison::Different => highest = last.offset,
            Comparison::Missing => {}
        }
    }
    let log = probe.bounds().await?;
    let (mut are_epochs_reused, mut common_end) = (false, log.end);
    for range in position.epochs.iter().rev() {
        // No record of this or an earlier epoch is left, so none can be repeated.
        if range.end < log.start {
            return Ok(Located::At(position.truncated(range.end, None)));
        }
        let (remainder, first) = (remainder(probe, range).await?, probe.compare(range.first).await?);
        let first = if planted.has(PlantedBug::EpochsAlwaysTrusted) { Comparison::Missing } else { first };
        let is_genuine = first == Comparison::Same(range.epoch) || (first == Comparison::Missing && !are_epochs_reused);
        match remainder {
            Remainder::Until(end) if is_genuine && end <= highest => {
                return Ok(Located::At(position.truncated(end, Some(range.epoch))));
            }
            _ if matches!(first, Comparison::Same(_)) => return Ok(Located::Unknown),
            Remainder::Until(_) if first == Comparison::Missing => return Ok(Located::Unknown),
            Remainder::Until(_) | Remainder::Unknown => are_epochs_reused = true,
            Remainder::Nothing(end) if planted.has(PlantedBug::OnlyLastEpoch) => {
                return Ok(Located::At(position.truncated(end.min(highest), None)));
            }
            Remainder::Nothing(end) => common_end = common_end.min(end),
        }
    }
    let deleted = position.epochs.first().map(|oldest| oldest.first.offset).filter(|offset| *offset <= log.start);
    Ok(match position.start.or(deleted) {
        Some(start) => Located::At(position.truncated(start.min(common_end), None)),
        None => Located::Unknown,
    })
}

/// The position in a log that contains the last record, in this epoch. That log has lost only markers or aborted batches, or is
/// a copy with epochs of its own.
pub(crate) fn behind_last_record(position: &PartitionPosition, epoch: LeaderEpoch) -> PartitionPosition {
    let last = position.last_record.expect("the caller has compared it");
    let mut behind = position.clone();
    if position.epochs.last().is_none_or(|newest| newest.epoch != epoch) {
        behind.keep_epochs(0);
    }
    behind.advance(last, epoch);
    behind
}
