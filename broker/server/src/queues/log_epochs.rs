// SPDX-License-Identifier: Apache-2.0
//! Describes the log of a partition to a share coordinator, which compares it with the log of the previous leader.
use odradek_log::EpochEntry;
use odradek_model::{LeaderEpoch, Offset};
use odradek_replication_tasks::Replica;
use odradek_share_state::{EpochOffset, LogEpochs, MAX_HISTORY_EPOCHS, StateError};

/// Lists the latest epochs, which the coordinator stores, and the latest epochs up to `stored_epoch`, which it compares with
/// the stored ones. Fails unless the replica leads in `leader_epoch`.
pub(super) fn describe(
    replica: &Replica,
    leader_epoch: LeaderEpoch,
    stored_epoch: LeaderEpoch,
) -> Result<LogEpochs, StateError> {
    let (view, epochs) = replica.view_with_epochs(leader_epoch).or(Err(StateError::FencedLeaderEpoch))?;
    // The older epochs are still being read from tiered storage. Without them, the coordinator would cut valid state.
    if !view.has_all_epochs() {
        return Err(StateError::Unavailable);
    }
    let ends = select_ends(epochs.entries(), view.log_end_offset(), leader_epoch, stored_epoch);
    Ok(LogEpochs { start: view.log_start_offset(), ends })
}

fn select_ends(
    entries: &[EpochEntry],
    log_end: Offset,
    leader_epoch: LeaderEpoch,
    stored_epoch: LeaderEpoch,
) -> Vec<EpochOffset> {
    let ended = entries.partition_point(|entry| entry.epoch < leader_epoch);
    let compared = entries[..ended].partition_point(|entry| entry.epoch <= stored_epoch);
    let latest = ended.saturating_sub(MAX_HISTORY_EPOCHS).max(compared)..ended;
    let ends = (compared.saturating_sub(MAX_HISTORY_EPOCHS)..compared).chain(latest).map(|index| EpochOffset {
        leader_epoch: entries[index].epoch,
        offset: entries.get(index + 1).map_or(log_end, |next| next.start_offset),
    });
    ends.chain([EpochOffset { leader_epoch, offset: Offset::MAX }]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_epoch_is_listed_however_many_elections_an_idle_queue_has_missed() {
        let entries: Vec<_> =
            (0..=100).map(|epoch| EpochEntry { epoch, start_offset: 10 * i64::from(epoch) }).collect();
        let ends = select_ends(&entries, 1_005, 100, 2);
        assert!(ends.iter().map(|end| end.leader_epoch).eq((0..=2).chain(84..=100)));
        assert_eq!([2, 18, 19].map(|index| ends[index].offset), [30, 1_000, Offset::MAX]);
        assert!(select_ends(&entries, 1_005, 100, 100).iter().map(|end| end.leader_epoch).eq(84..=100));
    }
}
