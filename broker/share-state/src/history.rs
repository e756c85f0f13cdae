// SPDX-License-Identifier: Apache-2.0
//! Finds the offset up to which the stored state of a share partition applies to a new leader's log
//! (docs/protocol/share-state.md, "State ahead of the log").
//!
//! Two logs that contain the same leader epoch are equal up to the lower of their two ends of that epoch (KIP-101). The
//! state therefore stores a *history*: the latest epochs of the log that it describes, each with its end offset.

use odradek_model::Offset;

use crate::messages::{EpochOffset, LogEpochs};

/// The epochs in a history, which add about 200 bytes to a snapshot. A rolling restart moves a leader away and back, so
/// this covers a replica that has missed seven of them. If an even older replica is elected, all its jobs are delivered again.
pub const MAX_HISTORY_EPOCHS: usize = 16;

/// The offset from which `log` may contain other records than the log of `history`. `None` if the epochs of either log are
/// unknown.
pub(crate) fn divergence(history: &[EpochOffset], log: &LogEpochs) -> Option<Offset> {
    if history.is_empty() || log.ends.is_empty() {
        return None;
    }
    let common_ends = history.iter().filter_map(|stored| {
        let in_log = log.ends.iter().find(|end| end.leader_epoch == stored.leader_epoch)?;
        Some(in_log.offset.min(stored.offset))
    });
    // Below the start of the log, there is no job that could be skipped.
    Some(common_ends.fold(log.start.max(0), Offset::max))
}

/// The history of a state that describes `log` from now on. In the log of `previous`, all jobs below `finished_below` are finished.
///
/// Epochs that retention has deleted from `log` are kept. The next leader may not have deleted their records yet, and would
/// otherwise deliver these finished jobs again.
pub(crate) fn continued(previous: &[EpochOffset], finished_below: Offset, log: &LogEpochs) -> Vec<EpochOffset> {
    let Some(oldest) = log.ends.first() else { return Vec::new() };
    let deleted = previous.iter().filter(|end| end.leader_epoch < oldest.leader_epoch);
    let mut ends: Vec<_> = deleted.map(|end| EpochOffset { offset: end.offset.min(finished_below), ..*end }).collect();
    // Epochs without records must not displace the others.
    ends.dedup_by_key(|end| end.offset);
    ends.extend_from_slice(&log.ends);
    ends[ends.len().saturating_sub(MAX_HISTORY_EPOCHS)..].to_vec()
}
