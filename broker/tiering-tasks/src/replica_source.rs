// SPDX-License-Identifier: Apache-2.0
//! Supplies replicas with what their logs lack from the bucket: the state at the tiered end, and batches for a repair.
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use odradek_log::{AbortedTransaction, ProducerSnapshot};
use odradek_model::{BucketState, ObjectName, Offset, ProducerId, TieredObjects, TopicIdPartition};
use odradek_partition::{HeadState, Partition};
use odradek_platform::threads::finished;
use odradek_replication_tasks::replication::ResponseFuture;
use odradek_replication_tasks::{RepairSource, SecureError, SecureRequest};
use odradek_tiering::keys::object_key;
use odradek_tiering::{Footer, FooterState};

use crate::bucket::{Bucket, RemoteError};
use crate::context::Context;
use crate::log_reads::local_producers;
use crate::safeguard::Safeguard;
use crate::{chain, fallback};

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
    let footer = match Box::pin(read_head(&context, key, &objects)).await? {
        Ok(Some(footer)) => footer,
        Ok(None) => {
            let committed = committed_before(&bucket, key, head.name).await;
            let shared = Arc::clone(&context);
            return finished(context.run_blocking(move || restore_without_head(&shared, key, &objects, committed)))
                .await;
        }
        Err(RemoteError::Unavailable(reason)) => return Err(reason),
        Err(error) => {
            return Err(format!(
                "{}; restore the object, or give up its offsets {} to {} by storing the text `{}` under its key",
                report(&bucket, &error),
                head.name.base,
                head.name.end - 1,
                chain::GIVEN_UP_TEXT
            ));
        }
    };
    let mut last_batch = Bytes::new();
    if is_adopted {
        match chain::read_batches(&bucket, key, footer.entry.name, footer.entry.size, head.name.end - 1, 0).await {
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

/// Reads the footer of the head or of its substitute, as [`chain::read_footer_unless_given_up`] does. An elected replica may be
/// about to discard its log, so this first secures the records of that log, and fails if it cannot.
async fn read_head(
    context: &Context,
    key: TopicIdPartition,
    objects: &TieredObjects,
) -> Result<Result<Option<Footer>, RemoteError>, String> {
    let (bucket, head) = (&*context.bucket, objects.head);
    let replica = context.replicas.replica(key);
    let Some(facts) = replica.as_ref().and_then(|replica| replica.tiered_facts()) else {
        return Err("the replica is closed".to_owned());
    };
    let footer = match chain::read_footer_unless_given_up(bucket, key, head.name, head.size).await {
        unreadable @ (Ok(None) | Err(RemoteError::Missing { .. } | RemoteError::Damaged { .. }))
            if facts.state.objects.is_some_and(|current| current.head == head) =>
        {
            let substitute = fallback::find_head_substitute(bucket, key, &facts.state).await;
            substitute.and_then(|found| if found.is_some() { Ok(found) } else { unreadable })
        }
        result => result,
    };
    let has_last_epoch = objects.end_epoch < 0 || facts.epochs.epoch_at(head.name.end - 1) == Some(objects.end_epoch);
    let may_restart = facts.log_end < head.name.end || !has_last_epoch;
    if matches!(footer, Ok(Some(_)))
        && may_restart
        && replica.is_some_and(|replica| replica.inspect(Partition::waits_to_lead))
    {
        let request = finished(context.run_blocking(move || facts.secure_request(key))).await;
        context.safeguard.secure_all(&request).await.map_err(|error| error.to_string())?;
    }
    Ok(footer)
}

/// Transactions by their producers and first offsets.
type Transactions = BTreeSet<(ProducerId, Offset)>;

/// The transactions that are open in the nearest footer before `head`, and that it shows as committed.
async fn committed_before(
    bucket: &Bucket,
    key: TopicIdPartition,
    head: ObjectName,
) -> Result<Transactions, RemoteError> {
    let Some(footer) = chain::read_earlier_footer(bucket, key, head).await? else { return Ok(Transactions::new()) };
    let producers = producers_of(bucket, key, &footer, false)?;
    Ok(committed_at(footer.entry.name.end, producers.open_transactions(), &footer.state.aborted))
}

/// Only decided transactions are uploaded, so one that is open at an object's end is committed unless an abort follows.
fn committed_at(
    end: Offset,
    open: impl Iterator<Item = (ProducerId, Offset)>,
    aborted: &[AbortedTransaction],
) -> Transactions {
    let aborting: BTreeSet<_> =
        aborted.iter().filter(|abort| abort.last_offset >= end).map(|abort| abort.producer_id).collect();
    open.filter(|(producer_id, _)| !aborting.contains(producer_id)).collect()
}

/// Restores a replica from its own log, after an administrator has given up the head. The transactions whose markers are lost
/// are aborted unless they are in `committed`, since a commit could expose aborted records. Blocks.
fn restore_without_head(
    context: &Context,
    key: TopicIdPartition,
    objects: &TieredObjects,
    committed: Result<Transactions, RemoteError>,
) -> Result<(), String> {
    let Some(replica) = context.replicas.replica(key) else { return Ok(()) };
    let Some(facts) = replica.tiered_facts() else { return Ok(()) };
    let head = objects.head.name;
    let mut producers =
        local_producers(&facts.reader, head.end, context.replicas.clock.now_ms()).map_err(|error| error.to_string())?;
    // The log may differ from the uploader's log, so its sequence numbers must not make a batch count as a duplicate.
    producers.forget_sequences();
    let abort = |(producer_id, first_offset)| AbortedTransaction {
        producer_id,
        first_offset,
        last_offset: head.end,
        last_stable_offset: head.end,
    };
    // An unreadable earlier footer only matters to the transactions that began before the head.
    let committed = if producers.open_transactions().any(|(_, first_offset)| first_offset < head.base) {
        committed.map_err(|error| match error {
            RemoteError::Unavailable(reason) => reason,
            error => format!("{}; restore this object, or give it up too", report(&context.bucket, &error)),
        })?
    } else {
        Transactions::new()
    };
    let aborted = producers.open_transactions().filter(|open| !committed.contains(open)).map(abort).collect();
    // The replica drops these epochs if they contradict the end epoch. Without an end epoch, nothing would confirm them.
    let epochs = facts.epochs.entries().iter().copied();
    let epochs = epochs.filter(|entry| objects.end_epoch >= 0 && entry.start_offset < head.end).collect();
    tracing::warn!(
        topic = %replica.topic, partition = replica.index, base = head.base, end = head.end,
        "the newest object was given up; restoring the replica without it"
    );
    let state = HeadState { head, producers: producers.encode().into(), epochs, aborted, last_batch: Bytes::new() };
    context.replica_manager.restore_from_head(key, &state)
}

/// Reads batches for the repair of a damaged segment, and secures the records of logs that are to be discarded. The replica manager
/// owns it, so it must not hold the [`Context`].
#[derive(Debug)]
pub(crate) struct BucketRepairSource(pub(crate) Arc<Safeguard>);

impl RepairSource for BucketRepairSource {
    fn read(
        &self,
        key: TopicIdPartition,
        state: Arc<BucketState>,
        offset: Offset,
    ) -> ResponseFuture<'_, Bytes, String> {
        let bucket = &*self.0.bucket;
        Box::pin(async move {
            let error = match read_batches(bucket, key, &state, offset).await {
                Ok(batches) => return Ok(batches),
                Err(RemoteError::Unavailable(reason)) => return Err(reason),
                Err(error) => error,
            };
            let offset = offset.max(state.log_start.0);
            let batches = Box::pin(fallback::read_batches(bucket, key, &state, offset, REPAIR_BYTES)).await;
            batches.ok().flatten().ok_or_else(|| report(bucket, &error))
        })
    }

    fn secure(&self, request: SecureRequest) -> ResponseFuture<'_, (), SecureError> {
        Box::pin(async move { self.0.secure_all(&request).await })
    }
}

async fn read_batches(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Bytes, RemoteError> {
    // A segment may begin below the log start, where the bucket manager may have deleted the objects.
    let offset = offset.max(state.log_start.0);
    for entry in chain::entries_at(bucket, key, state, offset).await? {
        let batches = chain::read_batches(bucket, key, entry.name, entry.size, offset, REPAIR_BYTES).await?;
        // Compaction may have removed the rest of an object's offsets. The batches after a gap would hide its loss.
        if !batches.is_empty() || entry.record_bytes == 0 {
            return Ok(batches);
        }
    }
    Ok(Bytes::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_transaction_is_committed_unless_its_abort_follows_the_object() {
        let abort = |producer_id, last_offset| AbortedTransaction {
            producer_id,
            first_offset: producer_id,
            last_offset,
            last_stable_offset: 0,
        };
        let committed = committed_at(10, [(1, 1), (2, 6), (3, 7)].into_iter(), &[abort(2, 5), abort(1, 10)]);
        assert_eq!(committed, Transactions::from([(2, 6), (3, 7)]));
    }
}
