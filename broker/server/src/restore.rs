// SPDX-License-Identifier: Apache-2.0
//! The server's part in the cuts of a backup and in the restore of a cluster, which `odradek-tiering-tasks` runs.
use std::pin::Pin;
use std::sync::Arc;

use odradek_coordinator_tasks::{GroupCoordinators, TransactionCoordinators};
use odradek_groups::StoredOffset;
use odradek_metadata::Image;
use odradek_model::{LeaderEpoch, OFFSETS_TOPIC};
use odradek_replication_tasks::MetadataCache;
use odradek_tiering_tasks::{HoldCommits, LowerOffsets, OffsetRecord};
use odradek_transactions::HoldState;

/// Whether neither this image nor any later one shows a running restore. A restore begins in the batch that stores the
/// cluster id, so an image without that id proves nothing.
pub(crate) fn rules_out_restore(image: &Image) -> bool {
    image.cluster_id().is_some() && !image.is_restoring()
}

/// Waits while the cluster is being restored. The caller needs a deadline.
pub(crate) async fn wait_until_restored(metadata: &MetadataCache) {
    let mut applied = metadata.applied();
    while metadata.image().is_restoring() && applied.changed().await.is_ok() {}
}

/// Lets the restore lower the offsets of the groups that this broker coordinates.
#[derive(Debug)]
pub(crate) struct OffsetLowering(pub(crate) Arc<GroupCoordinators>);

impl LowerOffsets for OffsetLowering {
    fn lower(&self, journal: i32) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + '_>> {
        Box::pin(async move {
            let lowered = self.0.lower_restored_offsets(journal).await;
            lowered.map_err(|error| format!("cannot lower the offsets in {OFFSETS_TOPIC}-{journal} yet: {error}"))
        })
    }
}

/// Lets the restore of a topic read the offsets of groups from a backup.
pub(crate) fn decode_offset(key: &[u8], value: Option<&[u8]>) -> Result<Option<OffsetRecord>, String> {
    let stored = StoredOffset::decode(key, value).map_err(|error| error.to_string())?;
    Ok(stored.map(|StoredOffset { group, topic, partition, value }| OffsetRecord { group, topic, partition, value }))
}

/// Lets a cut hold the commits of the transactions that this broker coordinates.
#[derive(Debug)]
pub(crate) struct CommitHolding(pub(crate) Arc<TransactionCoordinators>);

impl HoldCommits for CommitHolding {
    fn hold(&self, journal: i32, leader_epoch: LeaderEpoch, cut_id: i64) -> Option<bool> {
        match self.0.hold_commits(journal, leader_epoch, cut_id) {
            HoldState::Draining => Some(false),
            HoldState::Drained => Some(true),
            HoldState::Broken => None,
        }
    }

    fn release(&self, journal: i32, cut_id: i64) -> bool {
        self.0.release_commits(journal, cut_id)
    }
}
