// SPDX-License-Identifier: Apache-2.0
//! Supplies replicas with what their logs lack from the bucket: the state at the tiered end, and batches for a repair.
use std::sync::Arc;

use bytes::Bytes;
use odradek_log::ProducerSnapshot;
use odradek_model::{Offset, TieredObjects, TieredState, TopicIdPartition};
use odradek_partition::HeadState;
use odradek_platform::threads::finished;
use odradek_replication_tasks::RepairSource;
use odradek_replication_tasks::replication::ResponseFuture;
use odradek_tiering::keys::object_key;
use odradek_tiering::{Footer, FooterState};

use crate::bucket::{Bucket, RemoteError};
use crate::chain;
use crate::context::Context;

/// The size of one read for a repair, which is the same as from another replica.
const REPAIR_BYTES: usize = 1 << 20;

/// Decodes the producers of a footer. After an adoption the cluster may reuse their ids, so their sequence numbers are dropped.
pub(crate) fn producers_of(
    bucket: &Bucket,
    key: TopicIdPartition,
    footer: &Footer,
    is_adopted: bool,
) -> Result<ProducerSnapshot, RemoteError> {
    let mut producers = ProducerSnapshot::decode(&footer.state.producers).ok_or_else(|| RemoteError::Damaged {
        key: bucket.full_key(&object_key(key, &footer.entry.name)),
        reason: "its producer state cannot be decoded".to_owned(),
    })?;
    if is_adopted {
        producers.forget_sequences();
    }
    Ok(producers)
}

fn report(bucket: &Bucket, error: &RemoteError) -> String {
    bucket.report_unreadable(error);
    error.to_string()
}

/// Passes the footer of the head to a replica that waits for it.
pub(crate) async fn from_head(
    context: Arc<Context>,
    key: TopicIdPartition,
    objects: TieredObjects,
) -> Result<(), String> {
    let TieredObjects { head, is_adopted, .. } = objects;
    let (bucket, manager) = (Arc::clone(&context.bucket), Arc::clone(&context.replica_manager));
    let footer =
        chain::read_footer(&bucket, key, head.name, head.size).await.map_err(|error| report(&bucket, &error))?;
    let mut last_batch = Bytes::new();
    if is_adopted {
        match chain::read_batches(&bucket, key, head.name, head.size, head.name.end - 1, 0).await {
            Ok(batch) => last_batch = batch,
            // The epochs have to suffice then, or one damaged block would leave the partition without a leader.
            Err(error @ RemoteError::Damaged { .. }) => bucket.report_unreadable(&error),
            Err(error) => return Err(report(&bucket, &error)),
        }
    }
    let restore = move || {
        let producers = producers_of(&bucket, key, &footer, is_adopted).map_err(|error| report(&bucket, &error))?;
        let FooterState { epochs, aborted, .. } = footer.state;
        manager.restore_from_head(
            key,
            &HeadState { head: head.name, producers: producers.encode().into(), epochs, aborted, last_batch },
        )
    };
    finished(context.run_blocking(restore)).await
}

/// Reads batches for the repair of a damaged segment. The replica manager owns it, so it must not hold the [`Context`].
#[derive(Debug)]
pub(crate) struct BucketRepairSource(pub(crate) Arc<Bucket>);

impl RepairSource for BucketRepairSource {
    fn read(
        &self,
        key: TopicIdPartition,
        state: Arc<TieredState>,
        offset: Offset,
    ) -> ResponseFuture<'_, Bytes, String> {
        Box::pin(
            async move { read_batches(&self.0, key, &state, offset).await.map_err(|error| report(&self.0, &error)) },
        )
    }
}

async fn read_batches(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &TieredState,
    offset: Offset,
) -> Result<Bytes, RemoteError> {
    // A segment may begin below the log start, where the collector may have deleted the objects.
    let offset = offset.max(state.log_start.0);
    for entry in chain::entries_from(bucket, key, state, offset).await? {
        let batches = chain::read_batches(bucket, key, entry.name, entry.size, offset, REPAIR_BYTES).await?;
        // Compaction may have removed the rest of an object's offsets. The batches after a gap would hide its loss.
        if !batches.is_empty() || entry.record_bytes == 0 {
            return Ok(batches);
        }
    }
    Ok(Bytes::new())
}
