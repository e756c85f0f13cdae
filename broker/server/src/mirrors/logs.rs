// SPDX-License-Identifier: Apache-2.0
//! Finds the last batch of a mirrored partition, and raises its log start. Both may need tiered storage.
use std::sync::Arc;
use std::time::Duration;

use odradek_mirroring_tasks::{MirroredLogs, PortFuture};
use odradek_model::{LeaderEpoch, Offset, TopicIdPartition};
use odradek_partition::{DeleteOutcome, Isolation, PartitionView};
use odradek_platform::threads::on_blocking_thread;
use odradek_records::{Batch, BatchHeader};
use odradek_replication_tasks::{MetadataBarrier, PendingDeletion, Replica, Replicas};
use odradek_tiering_tasks::Tiering;
use odradek_tiering_tasks::reads::ReadPattern;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use crate::error_table::delete_records_code;
use crate::tiered_reader::{ReadRequest, TieredRead, TieredReader};

/// The port promises a result within a minute.
const TIMEOUT: Duration = Duration::from_secs(55);
/// Records can be pending without a load that would wake the reader.
const PENDING_PAUSE: Duration = Duration::from_millis(500);
/// Twice the fillers of the longest gap that a mirror accepts: 2^42 offsets, in batches of 2^30.
const MAX_FILLERS: usize = 2 << 12;

/// The logs of this broker, for its mirrors.
#[derive(Debug)]
pub(crate) struct Logs {
    replicas: Arc<Replicas>,
    tiering: Option<Arc<Tiering>>,
    barrier: Arc<dyn MetadataBarrier>,
    /// The deletions for the next round. Each round takes all of them, and a partition asks for one deletion at a time.
    queued: Mutex<Vec<QueuedDeletion>>,
    /// Held during a round. A round asks the controller and writes the checkpoint of all logs, so thousands of partitions must
    /// not have one each.
    round: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct QueuedDeletion {
    replica: Arc<Replica>,
    leader_epoch: LeaderEpoch,
    offset: Offset,
    result: oneshot::Sender<Result<PendingDeletion, String>>,
}

impl Logs {
    pub(crate) fn new(
        replicas: Arc<Replicas>,
        tiering: Option<Arc<Tiering>>,
        barrier: Arc<dyn MetadataBarrier>,
    ) -> Self {
        Self { replicas, tiering, barrier, queued: Mutex::default(), round: tokio::sync::Mutex::default() }
    }

    async fn delete(&self, replica: &Arc<Replica>, leader_epoch: LeaderEpoch, offset: Offset) -> Result<(), String> {
        let position = replica.mirror_position(leader_epoch).map_err(|error| error.to_string())?;
        if offset > position.high_watermark {
            return Err("they are not committed yet".to_owned());
        }
        if let Some(tiering) = &self.tiering {
            tiering.wait_before_trim(&[replica.key()]).await;
            let view = replica.view(Some(leader_epoch)).map_err(|error| error.to_string())?;
            if view.tiered().is_some_and(|state| offset > state.log_start.0) {
                let commit = tiering.raise_log_start(replica.key(), leader_epoch, offset, TIMEOUT);
                commit.await.map_err(|error| error.to_string())?;
            }
        }
        let (result, mut deleted) = oneshot::channel();
        self.queued.lock().push(QueuedDeletion { replica: Arc::clone(replica), leader_epoch, offset, result });
        let deleted = tokio::select! {
            biased;
            deleted = &mut deleted => deleted,
            round = self.round.lock() => {
                self.run_round().await;
                drop(round);
                deleted.await
            }
        };
        match deleted.map_err(|_| "the deletion was interrupted")??.outcome().await {
            DeleteOutcome::Deleted { .. } => Ok(()),
            DeleteOutcome::NotLeader => Err("this broker no longer leads the partition".to_owned()),
        }
    }

    /// Deletes the records of all queued deletions on this broker.
    async fn run_round(&self) {
        let queued = std::mem::take(&mut *self.queued.lock());
        if queued.is_empty() {
            return;
        }
        // As for retention: a fenced broker may not know of a failover, and the other replicas would adopt its log start later.
        let caught_up = self.barrier.catch_up().await;
        let replicas = Arc::clone(&self.replicas);
        on_blocking_thread(move || {
            let mut allowed = Vec::new();
            for deletion in queued {
                let leads = deletion.replica.mirror_position(deletion.leader_epoch).map_err(|error| error.to_string());
                match caught_up.clone().and(leads) {
                    Ok(_) => allowed.push(deletion),
                    // The caller may have given up.
                    Err(reason) => drop(deletion.result.send(Err(reason))),
                }
            }
            let offsets = allowed.iter().map(|deletion| (Arc::clone(&deletion.replica), Some(deletion.offset)));
            let results = replicas.delete_records(offsets);
            for (deletion, result) in allowed.into_iter().zip(results) {
                let explain = |error| format!("the log reports {}", delete_records_code(&error).name());
                drop(deletion.result.send(result.map_err(explain)));
            }
        })
        .await;
    }
}

impl MirroredLogs for Logs {
    fn last_batch<'a>(
        &'a self,
        replica: &'a Arc<Replica>,
        leader_epoch: LeaderEpoch,
        end: Offset,
    ) -> PortFuture<'a, Result<Option<BatchHeader>, String>> {
        Box::pin(async move {
            let search = async {
                let view = replica.view(Some(leader_epoch)).map_err(|error| error.to_string())?;
                let wake = Arc::new(Notify::new());
                let reader = TieredReader::new(self.tiering.as_deref()).waking(&wake);
                let log = Arc::new(SearchedLog { key: replica.key(), view, reader, wake });
                let offsets = (log.view.log_start_offset(), log.view.log_end_offset().min(end));
                last_copied_batch(offsets, |offset| Arc::clone(&log).first_batch_from(offset)).await
            };
            let found = timeout(TIMEOUT, search).await;
            let found = found.unwrap_or_else(|_| Err("the disk or the bucket has not returned it in time".to_owned()));
            found.map_err(|reason| format!("cannot read the last batch of the log here: {reason}"))
        })
    }

    fn delete_below<'a>(
        &'a self,
        replica: &'a Arc<Replica>,
        leader_epoch: LeaderEpoch,
        offset: Offset,
    ) -> PortFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let deleted = timeout(TIMEOUT, self.delete(replica, leader_epoch, offset)).await;
            let deleted = deleted.unwrap_or_else(|_| Err("not all replicas have confirmed it in time".to_owned()));
            deleted.map_err(|reason| format!("cannot delete the records below offset {offset}: {reason}"))
        })
    }
}

/// A leader's log as it was when a search began.
struct SearchedLog {
    key: TopicIdPartition,
    view: PartitionView,
    reader: TieredReader,
    wake: Arc<Notify>,
}

/// The result of one read.
enum Probe {
    Batch(BatchHeader),
    /// The log has no batch below this higher offset.
    Gap(Offset),
    Pending,
}

impl SearchedLog {
    /// The first batch that ends above `offset`, whether it is committed or not. The caller needs a deadline.
    async fn first_batch_from(self: Arc<Self>, mut offset: Offset) -> Result<Option<BatchHeader>, String> {
        while offset < self.view.log_end_offset() {
            let log = Arc::clone(&self);
            match on_blocking_thread(move || log.read(offset)).await? {
                Probe::Batch(header) => return Ok(Some(header)),
                Probe::Gap(next_offset) => offset = next_offset,
                Probe::Pending => _ = timeout(PENDING_PAUSE, self.wake.notified()).await,
            }
        }
        Ok(None)
    }

    /// Blocks on the disk.
    fn read(&self, offset: Offset) -> Result<Probe, String> {
        let high_watermark = self.view.high_watermark();
        let records = if offset >= high_watermark {
            self.view.read_for_follower(offset, 0, true).map_err(|error| error.to_string())?.records
        } else {
            let request = ReadRequest {
                key: self.key,
                offset,
                max_bytes: 0,
                isolation: Isolation::ReadUncommitted,
                first_batch_always: true,
                pattern: ReadPattern::SingleBlock,
            };
            match self.reader.read(&self.view, request).map_err(|error| error.to_string())? {
                TieredRead::Local(fetched) if fetched.records.is_empty() => return Ok(Probe::Gap(high_watermark)),
                TieredRead::Local(fetched) => fetched.records,
                TieredRead::Remote(batches) => batches.records,
                TieredRead::Gap { next_offset } => return Ok(Probe::Gap(next_offset)),
                TieredRead::Pending => return Ok(Probe::Pending),
                TieredRead::Unreadable(error) => return Err(error.to_string()),
                TieredRead::Deleted => return Err("it was deleted meanwhile".to_owned()),
            }
        };
        // A damaged header must not be taken for a difference from the source.
        let verified = Batch::parse(&records).and_then(|batch| batch.verify().map(|()| batch.header));
        verified.map(Probe::Batch).map_err(|error| format!("the batch at offset {offset} is unreadable: {error}"))
    }
}

/// The last batch between a log's start and end that is no filler. `first_from` returns the first batch that ends above an offset.
async fn last_copied_batch<F: Future<Output = Result<Option<BatchHeader>, String>>>(
    (log_start, mut end): (Offset, Offset),
    first_from: impl Fn(Offset) -> F,
) -> Result<Option<BatchHeader>, String> {
    for _ in 0..=MAX_FILLERS {
        // Usually the first read finds the batch. Where compaction has left a gap, at most 63 more bisect it.
        let (mut low, mut high, mut probe, mut last) = (log_start, end, end - 1, None);
        while low < high {
            match first_from(probe).await?.filter(|header| header.base_offset < high) {
                Some(header) => (low, last) = (header.next_offset().max(probe + 1), Some(header)),
                None => high = probe,
            }
            probe = low + (high - low) / 2;
        }
        match last {
            Some(header) if header.record_count == 0 && !header.has_producer_id() => end = header.base_offset,
            last => return Ok(last),
        }
    }
    Err(format!("the log ends with more than {MAX_FILLERS} empty batches; delete the topic here to copy it again"))
}

#[cfg(test)]
mod tests {
    use odradek_records::{BatchBuilder, BatchOptions};

    use super::*;

    /// A batch with ten offsets.
    fn header(base_offset: Offset, record_count: i32) -> BatchHeader {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::default() });
        builder.append_at(9, 0, None, None, &[]);
        BatchHeader { record_count, ..BatchHeader::parse(&builder.build()).unwrap() }
    }

    #[tokio::test]
    async fn the_search_passes_fillers_and_the_gaps_of_compaction() {
        let log = [header(0, 1), header(20, 1), header(500, 0), header(1 << 40, 0), header((1 << 40) + 10, 0)];
        let first_from = |offset| std::future::ready(Ok(log.iter().copied().find(|one| one.next_offset() > offset)));
        let end = (1 << 40) + 20;
        for (offsets, expected) in
            [((0, end), Some(20)), ((29, end), Some(20)), ((30, end), None), ((0, 10), Some(0)), ((0, 0), None)]
        {
            let found = last_copied_batch(offsets, first_from).await.unwrap();
            assert_eq!(found.map(|header| header.base_offset), expected, "{offsets:?}");
        }
    }
}
