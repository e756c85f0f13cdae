// SPDX-License-Identifier: Apache-2.0
//! Refills a partition from the bucket if it loses logs during its restore.
//!
//! No client has written to such a partition, so the bucket has all of its records, and any replica may be elected. If the
//! download has already ended, it begins again in the same batch, or an empty leader would replace the backup.

use odradek_model::{BackupPhase, BrokerId, BucketPhase, BucketState, TopicIdPartition};

use super::partition_change::{Election, PartitionChange};
use crate::records::{RecordBody, TieredPartitionRecord};
use crate::{Doubt, Image, Record};

/// Adds the record of a change that follows from a broker's state. A second record repeats the download, if that is necessary.
pub(super) fn add_change(
    records: &mut Vec<Record>,
    image: &Image,
    key: TopicIdPartition,
    mut change: PartitionChange<'_>,
    may_lead: impl Fn(BrokerId) -> bool,
) {
    let old = change.partition;
    let has_loss = change.lost_log.is_some()
        || !old.lost_logs.is_empty()
        || change.doubted.iter().any(|(_, doubt)| *doubt == Doubt::OlderCopy);
    let may_refill = has_loss
        && (image.is_restoring() || image.bucket_state(key).is_some_and(|state| state.phase == BackupPhase::Restoring));
    if may_refill {
        (change.election, change.awaits_reports) = (Election::Unclean, false);
    }
    let Some(mut record) = change.build(may_lead) else { return };
    if may_refill
        && let RecordBody::Partition(next) = &mut record.body
        && !old.isr.contains(&BrokerId(next.leader))
        && let Some(state) = image.bucket_state(key).filter(|state| is_downloaded(state))
    {
        // The epoch counts as unclean, since a surviving replica may have to truncate what a coordinator has appended.
        next.unclean_epoch = None;
        let state =
            BucketState { phase: BucketPhase::Backup(BackupPhase::Restoring), version: state.version + 1, ..**state };
        records.push(TieredPartitionRecord::new(key, &state).into());
    }
    records.push(record);
}

/// Whether a partition of a cluster that is being restored has got its records by a download.
pub(super) fn is_downloaded(state: &BucketState) -> bool {
    state.phase == BackupPhase::Uploading && state.objects.is_some()
}
