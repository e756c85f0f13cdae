// SPDX-License-Identifier: Apache-2.0
//! The last step in replaying producer state: checks the snapshot's open transactions against the batches that remain
//! in a compacted log (see [`ProducerReplay`]).

use crate::cache::SegmentCache;
use crate::error::ReadError;
use crate::planted::{Planted, PlantedBug};
use crate::producers::{ProducerReplay, ProducerStateManager};
use crate::scan::BatchScanner;
use crate::segment::Segment;
use odradek_disk::Disk;
use odradek_model::{Offset, ProducerId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The state after a replay of all batches. An unconfirmed transaction starts with its first batch in the log, and is not
/// open without one.
pub(crate) fn confirm_transactions(
    mut replay: ProducerReplay,
    segments: &[Arc<Segment>],
    (disk, cache): (&dyn Disk, &SegmentCache),
    planted: Planted,
) -> Result<ProducerStateManager, ReadError> {
    let mut unconfirmed = replay.unconfirmed_transactions();
    if planted.has(PlantedBug::OldSnapshotTrusted) {
        unconfirmed.clear();
    }
    let Some(from) = unconfirmed.values().min().copied() else { return Ok(replay.producers) };
    let first = segments.partition_point(|segment| segment.base_offset <= from).saturating_sub(1);
    for segment in &segments[first..] {
        match find_first_batches(segment, from, (disk, cache), &mut unconfirmed, &mut replay) {
            Ok(()) if !unconfirmed.is_empty() => {}
            Ok(()) => break,
            Err(ReadError::Disk(error)) if !error.is_not_found() => return Err(error.into()),
            // The batches may be in the unreadable part. A missing file is damage too, and must not keep the log offline.
            Err(error) => {
                tracing::error!(%error, "cannot compare open transactions with the log; they stay open");
                return Ok(replay.producers);
            }
        }
    }
    for producer in unconfirmed.into_keys() {
        replay.correct_transaction(producer, None);
    }
    Ok(replay.producers)
}

/// Confirms the transactions that have a batch in the segment. Reads only headers, usually those of one index interval.
fn find_first_batches(
    segment: &Segment,
    from: Offset,
    (disk, cache): (&dyn Disk, &SegmentCache),
    unconfirmed: &mut BTreeMap<ProducerId, Offset>,
    replay: &mut ProducerReplay,
) -> Result<(), ReadError> {
    let (file, position) = segment.look_up(disk, cache, |indexes| indexes.position_of(from))?;
    let mut scanner = BatchScanner::headers(&*file, position, segment.size());
    while !unconfirmed.is_empty()
        && let Some(header) = scanner.peek().map_err(|error| segment.damaged(scanner.position(), error))?
    {
        let is_later = unconfirmed.get(&header.producer_id).is_some_and(|first| header.base_offset >= *first);
        if is_later && header.is_transactional() && !header.is_control() {
            unconfirmed.remove(&header.producer_id);
            replay.correct_transaction(header.producer_id, Some(header.base_offset));
        }
        scanner.skip(&header);
    }
    Ok(())
}
