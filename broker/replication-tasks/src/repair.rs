// SPDX-License-Identifier: Apache-2.0
//! The task that repairs damaged replicas, one at a time. [`Repairs`] decides each action; this file executes it on a
//! blocking thread, or sends it to another broker.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_log::{LogError, SegmentRepair};
use odradek_model::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, TopicIdPartition};
use odradek_platform::health::{Health, Phase};
use odradek_platform::threads::on_blocking_thread;
use odradek_replication::jobs::{LocalReplicas as _, RepairAction, RepairReport, Repairs, rewrite_segment};
use odradek_replication::{RepairOutcome, ReplicaTask};
use odradek_wire::private::{ReadReplicaRequest, ReadReplicaResponse};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::events::{self, ReplicaEvent};
use crate::metrics::ReplicaMetrics;
use crate::repair_extension::Extension;
use crate::repair_source::UploadedBatches;
use crate::repair_steps;
use crate::replica::Replica;
use crate::replicas::Replicas;
use crate::replication::Replication;

/// Interval at which the task looks for new damage, and at which waiting repairs look at the metadata.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What the task shares with the rest of the broker. Each collection has at most one entry for a replica.
#[derive(Debug, Default)]
pub(crate) struct RepairList(Mutex<RepairListState>);

#[derive(Debug, Default)]
pub(crate) struct RepairListState {
    /// Replicas that are offline or have lost the end of their log, with the reason, until the task takes them.
    pub(crate) found: BTreeMap<TopicIdPartition, String>,
    /// The replicas under repair, as of the last refresh.
    pub(crate) report: RepairReport,
}

impl RepairList {
    pub(crate) fn lock(&self) -> MutexGuard<'_, RepairListState> {
        self.0.lock()
    }
}

/// Replaces the log of a replica by an empty one, unless the partition has another epoch by now. Returns whether it did.
/// Blocks.
pub type ReplaceLog = Arc<dyn Fn(TopicIdPartition, PartitionEpoch) -> bool + Send + Sync>;

/// The dependencies of the task.
pub(crate) struct RepairParts {
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) list: Arc<RepairList>,
    pub(crate) uploaded: Arc<UploadedBatches>,
    pub(crate) metrics: Arc<ReplicaMetrics>,
    pub(crate) health: Arc<Health>,
    pub(crate) replace_log: ReplaceLog,
}

struct RepairTask {
    parts: RepairParts,
    repairs: Repairs,
    refreshed_at: Instant,
}

/// Repairs replicas until the broker stops.
pub(crate) async fn run(parts: RepairParts, stopping: CancellationToken) {
    let mut task = RepairTask { parts, repairs: Repairs::default(), refreshed_at: Instant::now() };
    // Until then the metadata may be older than the logs.
    while task.parts.health.phase() == Phase::Starting {
        if stopping.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
            return;
        }
    }
    task.resume_copies().await;
    loop {
        task.refresh();
        let has_repairs = !task.repairs.keys().is_empty();
        let mut urgent_at = task.advance_urgent(&stopping).await;
        for key in task.repairs.backfill_keys() {
            if urgent_at.elapsed() >= POLL_INTERVAL {
                urgent_at = task.advance_urgent(&stopping).await;
            }
            task.advance(key, &stopping).await;
        }
        if has_repairs {
            task.refresh();
        }
        if stopping.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
            return;
        }
    }
}

impl RepairTask {
    /// Finds the copies that a restart has interrupted, so that their old directories are deleted when they are complete.
    /// Also finds the lost logs of partitions without a leader, whose ends may have to be recovered.
    async fn resume_copies(&mut self) {
        let replicas = &*self.parts.replicas;
        for (key, _, partition) in replicas.image().partitions_on(replicas.id) {
            if partition.leader.is_none() && partition.replicas.len() > 1 && partition.lost_logs.contains(&replicas.id)
            {
                self.repairs.resume_copy(&replicas, key);
            }
        }
        let folder = Arc::clone(&self.parts.replicas.folder);
        match on_blocking_thread(move || folder.damaged_directories()).await {
            Ok(found) => {
                for (key, _) in found {
                    self.repairs.resume_copy(&&*self.parts.replicas, key);
                }
            }
            Err(error) => tracing::warn!(%error, "cannot list the directories of damaged logs; the next start retries"),
        }
    }

    /// Looks for new damage, and publishes the list of damaged replicas.
    fn refresh(&mut self) {
        self.refreshed_at = Instant::now();
        let found = std::mem::take(&mut self.parts.list.lock().found);
        let report = self.repairs.refresh(&mut &*self.parts.replicas, found);
        self.parts.list.lock().report = report;
    }

    /// Deletes the directories that were kept while a log was copied again.
    async fn remove_old_directories(&self, key: TopicIdPartition) {
        let (folder, image) = (Arc::clone(&self.parts.replicas.folder), self.parts.replicas.image());
        if let Err(error) = on_blocking_thread(move || folder.remove_damaged_directories(&image, key)).await {
            tracing::warn!(%error, "cannot remove the old directory of a repaired log; the next start retries");
        }
    }

    /// Advances all repairs but the backfills. Returns when that has ended.
    async fn advance_urgent(&mut self, stopping: &CancellationToken) -> Instant {
        for key in self.repairs.urgent_keys() {
            self.advance(key, stopping).await;
        }
        Instant::now()
    }

    /// Executes the actions of one repair until it has to wait. A backfill gives way to other repairs after each segment.
    async fn advance(&mut self, key: TopicIdPartition, stopping: &CancellationToken) {
        let (mut segment, mut latest_epochs) = (None, BTreeMap::new());
        for step in (0..i64::MAX).take_while(|_| !stopping.is_cancelled()) {
            self.parts.replicas.expect_progress(key, ReplicaTask::Repair, step);
            if self.refreshed_at.elapsed() >= POLL_INTERVAL {
                self.refresh();
            }
            let outcome = match self.repairs.next_action(&mut &*self.parts.replicas, key) {
                RepairAction::Wait => break,
                RepairAction::End { is_repaired, has_old_directories } => {
                    self.parts.metrics.repair.repairs.inc_by(is_repaired.into());
                    events::report(|| is_repaired.then_some(ReplicaEvent::Repaired(key)));
                    self.parts.replicas.repaired.lock().insert(key);
                    if has_old_directories {
                        self.remove_old_directories(key).await;
                    }
                    break;
                }
                RepairAction::Rewrite(from) => self.rewrite(key, from, &mut segment).await,
                RepairAction::Read { source, offset, verify_only: false } => {
                    let response = self.read(key, source, offset, false, stopping).await;
                    self.patch(response, &mut segment).await
                }
                RepairAction::ReadRemote(offset) => {
                    let response = self.read_remote(key, offset, stopping).await;
                    self.patch(response, &mut segment).await
                }
                RepairAction::Read { source, offset, verify_only: true } => {
                    let response = self.read(key, source, offset, true, stopping).await;
                    Ok(response.map_or_else(|outcome| outcome, |response| repair_steps::verified(&response)))
                }
                RepairAction::Extend => self.extend(key, &mut latest_epochs, stopping).await,
                RepairAction::ReplaceLog(epoch) => self.replace_log(key, epoch).await,
            };
            let gives_way = matches!(outcome, Ok(RepairOutcome::SegmentRepaired)) && self.repairs.has_to_give_way(key);
            match outcome {
                Ok(outcome) => self.repairs.complete(&&*self.parts.replicas, key, outcome),
                Err(error) => self.repairs.fail(&&*self.parts.replicas, key, &error),
            }
            if gives_way {
                break;
            }
        }
        self.parts.replicas.stalls.lock().finish(key, ReplicaTask::Repair);
        if segment.is_some() {
            // Deletes its temporary files.
            on_blocking_thread(move || drop(segment)).await;
        }
    }

    async fn replace_log(&self, key: TopicIdPartition, epoch: PartitionEpoch) -> Result<RepairOutcome, LogError> {
        let (folder, replace_log) = (Arc::clone(&self.parts.replicas.folder), Arc::clone(&self.parts.replace_log));
        on_blocking_thread(move || {
            // This fails if the data directory is gone. A new log would create it again, perhaps outside the volume.
            folder.damaged_directories()?;
            Ok(if replace_log(key, epoch) { RepairOutcome::Progress } else { RepairOutcome::Failed })
        })
        .await
    }

    /// Asks the replicas, this one included, for the batches after the log end, until one of them continues the log.
    /// `latest_epochs` keeps the latest leader epoch of each replica between the steps, since finding it takes a scan.
    async fn extend(
        &self,
        key: TopicIdPartition,
        latest_epochs: &mut BTreeMap<BrokerId, LeaderEpoch>,
        stopping: &CancellationToken,
    ) -> Result<RepairOutcome, LogError> {
        let (replicas, image) = (&self.parts.replicas, self.parts.replicas.image());
        let Some((replica, partition)) = replicas.replica(key).zip(image.partition(key)) else {
            return Ok(RepairOutcome::Failed);
        };
        let (max_epoch, mut sources, mut outcome) = (partition.leader_epoch, Vec::new(), RepairOutcome::SourceLacks);
        for &source in &partition.replicas {
            if image.broker(source).is_none_or(|broker| broker.fenced) {
                continue;
            }
            let mut latest = latest_epochs.get(&source).copied();
            if latest.is_none() {
                let response = self.read_end(&replica, source, repair_steps::LATEST_EPOCH_OFFSET, stopping).await;
                latest = response.map(|response| response.leader_epoch.min(max_epoch));
                latest_epochs.extend(latest.map(|epoch| (source, epoch)));
            }
            if latest.is_none() {
                outcome = RepairOutcome::SourceSilent(source);
            }
            sources.push((source, latest.unwrap_or(-1)));
        }
        let mut extension = Extension::new(replica.log_end(), sources);
        while let Some(read) = extension.next_read() {
            let Some(response) = self.read_end(&replica, read.source, read.offset, stopping).await else {
                extension.fail(read);
                outcome = RepairOutcome::SourceSilent(read.source);
                continue;
            };
            let (records, now_ms) = (extension.usable_batches(read, &response), replicas.clock.now_ms());
            let (replicas, replica) = (Arc::clone(replicas), Arc::clone(&replica));
            let append =
                move || (&*replicas).change_log(&replica, |job| job.extend_cut_end(&records, max_epoch, now_ms));
            if on_blocking_thread(append).await.transpose()? == Some(true) {
                return Ok(RepairOutcome::Progress);
            }
        }
        Ok(outcome)
    }

    /// Reads from the replica on `source`, which may be this broker. `None` if that replica cannot be read now.
    async fn read_end(
        &self,
        own: &Arc<Replica>,
        source: BrokerId,
        offset: Offset,
        stopping: &CancellationToken,
    ) -> Option<ReadReplicaResponse> {
        let response = if source == self.parts.replicas.id {
            let own = Arc::clone(own);
            on_blocking_thread(move || own.answer_read(offset, false)).await
        } else {
            self.read(own.key(), source, offset, false, stopping).await.ok()?
        };
        (repair_steps::refusal(&response) != Some(RepairOutcome::Failed)).then_some(response)
    }

    async fn rewrite(
        &self,
        key: TopicIdPartition,
        from: Offset,
        segment: &mut Option<SegmentRepair>,
    ) -> Result<RepairOutcome, LogError> {
        let (replicas, mut running) = (Arc::clone(&self.parts.replicas), segment.take());
        let (outcome, running) =
            on_blocking_thread(move || (rewrite_segment(&mut &*replicas, key, from, &mut running), running)).await;
        *segment = running;
        outcome
    }

    async fn patch(
        &self,
        response: Result<ReadReplicaResponse, RepairOutcome>,
        segment: &mut Option<SegmentRepair>,
    ) -> Result<RepairOutcome, LogError> {
        let response = match response {
            Ok(response) => response,
            Err(outcome) => return Ok(outcome),
        };
        let Some(mut running) = segment.take() else { return Ok(RepairOutcome::Failed) };
        let before = running.patched_bytes();
        let (outcome, running) =
            on_blocking_thread(move || (repair_steps::patch(&mut running, &response), running)).await;
        self.parts.metrics.repair.repaired_bytes.inc_by(running.patched_bytes() - before);
        *segment = Some(running);
        outcome
    }

    /// Reads from the bucket, which answers like an intact replica. The error is the outcome of the step.
    async fn read_remote(
        &self,
        key: TopicIdPartition,
        offset: Offset,
        stopping: &CancellationToken,
    ) -> Result<ReadReplicaResponse, RepairOutcome> {
        let image = self.parts.replicas.image();
        match stopping.run_until_cancelled(self.parts.uploaded.read(&image, key, offset)).await {
            Some(Ok(records)) => Ok(ReadReplicaResponse { records, ..ReadReplicaResponse::default() }),
            Some(Err(error)) => {
                tracing::info!(
                    topic_id = %key.topic, partition = key.partition, offset, %error,
                    "cannot read from the bucket for a repair"
                );
                Err(RepairOutcome::Failed)
            }
            None => Err(RepairOutcome::Failed),
        }
    }

    /// Reads from the replica of another broker. The error is the outcome of the step.
    async fn read(
        &self,
        key: TopicIdPartition,
        source: BrokerId,
        offset: Offset,
        verify_only: bool,
        stopping: &CancellationToken,
    ) -> Result<ReadReplicaResponse, RepairOutcome> {
        let request = ReadReplicaRequest { topic_id: key.topic.0, partition: key.partition, offset, verify_only };
        match stopping.run_until_cancelled(self.parts.replication.read_replica(source, request)).await {
            Some(Ok(response)) => Ok(response),
            Some(Err(error)) => {
                tracing::info!(broker = %source, %error, "cannot read from another replica for a repair");
                Err(RepairOutcome::Failed)
            }
            None => Err(RepairOutcome::Failed),
        }
    }
}
