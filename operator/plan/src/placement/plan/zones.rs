// SPDX-License-Identifier: Apache-2.0
//! Moves leaders to the preferred zone of their topic. It only reorders replicas, and never copies one into the zone.

use super::{Planner, Transfer};
use crate::placement::MoveReason;
use crate::placement::load::HOURLY;

/// The movable partitions with a follower in the preferred zone, but a leader outside it.
pub(super) fn misplaced(planner: &Planner<'_>) -> Vec<usize> {
    let is_misplaced = |at: &usize| {
        planner.zones[*at].is_some()
            && planner.replicas[*at].iter().position(|broker| planner.is_in_zone(*at, *broker)) > Some(0)
            && planner.is_movable(*at)
            && !planner.layout.partitions[*at].is_internal()
    };
    (0..planner.replicas.len()).filter(is_misplaced).collect()
}

/// The transfer of the leadership to the least loaded replica in the zone, if one of them may get leaders.
pub(super) fn transfer_to_zone(planner: &Planner<'_>, partition: usize) -> Option<(Transfer, MoveReason)> {
    let (from, followers) = planner.replicas[partition].split_first()?;
    let possible = followers.iter().filter(|to| planner.is_in_zone(partition, **to) && planner.is_available(**to));
    let to = possible.min_by_key(|to| planner.brokers[**to].load[HOURLY])?;
    let rack = planner.layout.partitions[partition].leader_rack.clone()?;
    Some((Transfer { partition, from: *from, to: *to }, MoveReason::Zone { rack }))
}

/// Moves all misplaced leaders to their zones.
pub(super) fn move_leaders(planner: &mut Planner<'_>) {
    for partition in misplaced(planner) {
        if let Some((transfer, reason)) = transfer_to_zone(planner, partition) {
            planner.commit(transfer, reason);
        }
    }
}
