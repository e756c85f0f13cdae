// SPDX-License-Identifier: Apache-2.0
//! Confirms that an eligible replica is not an older copy before it is elected (replication.md, "Older copies of a volume").
//!
//! A volume that was restored from a snapshot of the broker's last run looks exactly like the volume of a broker that
//! was killed. Only a comparison with the other replicas can tell the two apart. That comparison must not cause any
//! loss when the broker really was killed, so another replica is elected instead only if it provably holds every
//! committed record that the eligible replica holds.

use odradek_model::BrokerId;

use super::log_reports::{Report, ReportedLogs};
use crate::{Doubt, Image, PartitionImage};

/// Once a second replica has reported, the controller waits only this fraction of `unclean.recovery.timeout.ms` for the rest:
/// 30 seconds by default. The rest have more records only if that second replica had fallen behind as well.
const SHORTER_WAIT_DIVISOR: i64 = 4;

/// The replica to elect for a partition whose active members of the ELR are all unconfirmed. `None` while the controller waits
/// for reports.
pub(super) fn confirmed_leader(image: &Image, partition: &PartitionImage, logs: &ReportedLogs) -> Option<BrokerId> {
    // The last of equal logs wins below, and that should be the first in the order of assignment.
    let present = || partition.replicas.iter().rev().filter_map(|id| Some((*id, logs.of_candidate(image, *id)?)));
    let eligible = || present().filter(|(broker, _)| partition.elr.contains(broker));
    let has_waited_enough = |(broker, report): (BrokerId, &Report)| {
        let awaited = partition.replicas.iter().copied().filter(|other| {
            is_unseen(partition, broker, *other)
                && !partition.lost_logs.contains(other)
                && image.broker(*other).is_some()
        });
        let (reported, absent): (Vec<_>, Vec<_>) =
            awaited.partition(|other| logs.of_candidate(image, *other).is_some());
        let has_witness = reported.iter().any(|other| !partition.is_older_copy(*other));
        let is_short = has_witness && !absent.iter().any(|other| is_returning(image, partition, *other));
        let timeout_ms = if is_short { logs.timeout_ms / SHORTER_WAIT_DIVISOR } else { logs.timeout_ms };
        absent.is_empty() || logs.age_ms(report) >= timeout_ms
    };
    if !eligible().any(has_waited_enough) {
        return None;
    }
    // Each member of the ELR that is not an older copy has all committed records, so the most advanced one is a safe choice.
    let (best, Report { log: own, .. }) = eligible().max_by_key(|(_, report)| report.log.progress())?;
    let has_all_reports = partition
        .replicas
        .iter()
        .all(|other| !is_unseen(partition, best, *other) || logs.of_candidate(image, *other).is_some());
    let is_ahead = |(other, Report { log, .. }): &(BrokerId, &Report)| {
        let proves_a_loss = log.high_watermark > own.end.offset;
        // Each replica applies retention at its own time, so a lower log start is normal. It can bring back records only if a
        // leader has acknowledged DeleteRecords without this replica, and that leader wins here unless it is absent.
        // The last leader had all committed records before it wrote in a later epoch, so the rest of `own` was never committed.
        let supersedes = log.end.last_epoch > own.end.last_epoch && is_last_leader(partition, *other);
        let has_all_records = (log.contains(own) || supersedes) && (has_all_reports || log.log_start >= own.log_start);
        is_unseen(partition, best, *other) && log.progress() > own.progress() && (proves_a_loss || has_all_records)
    };
    Some(present().filter(is_ahead).max_by_key(|(_, report)| report.log.progress()).map_or(best, |(other, _)| other))
}

/// Whether no other replica has led since this one, and nothing shows that its log is from an earlier time.
fn is_last_leader(partition: &PartitionImage, broker: BrokerId) -> bool {
    let last = partition.last_known_isr.iter().rfind(|replica| replica.was_leader);
    last.is_some_and(|last| last.broker == broker) && !partition.is_older_copy(broker) && partition.lost_logs.is_empty()
}

/// Whether the broker has registered again since it left the ISR. It then reports as soon as it has recovered its logs.
fn is_returning(image: &Image, partition: &PartitionImage, broker: BrokerId) -> bool {
    let left = partition.last_known_isr.iter().find(|replica| replica.broker == broker);
    left.zip(image.broker(broker)).is_some_and(|(left, registered)| registered.epoch >= left.left_at.end)
}

/// Whether the volume of the unconfirmed replica `broker` does not know that `other` has left the ISR. The broker then committed
/// nothing without `other`, unless the volume is an older copy; and in that case `other` may have the records that it lacks.
pub(super) fn is_unseen(partition: &PartitionImage, broker: BrokerId, other: BrokerId) -> bool {
    let Some(Doubt::Unconfirmed { since }) = partition.doubt(broker) else { return false };
    let left = partition.last_known_isr.iter().find(|replica| replica.broker == other);
    other != broker && left.map_or(partition.elr.contains(&other), |left| left.left_at.end >= since)
}
