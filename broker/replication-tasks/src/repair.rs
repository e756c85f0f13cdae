// SPDX-License-Identifier: Apache-2.0
//! The task that repairs damaged replicas, one at a time. [`ReplicaRepair`] decides each step; this file executes it
//! (docs/protocol/replication.md, "Repair of a damaged replica").
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use odradek_log::{LogError, SegmentRepair};
use odradek_metadata::Image;
use odradek_model::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, TopicIdPartition, TopicName, TopicPartition};
use odradek_platform::health::{Health, Phase};
use odradek_platform::threads::on_blocking_thread;
use odradek_replication::{LogCondition, RepairFacts, RepairOutcome, RepairState, RepairStep, ReplicaRepair};
use odradek_wire::private::{ReadReplicaRequest, ReadReplicaResponse};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::metrics::ReplicaMetrics;
use crate::repair_steps;
use crate::replica::Replica;
use crate::replicas::Replicas;
use crate::replication::Replication;

/// Interval at which the task looks for new damage, and at which waiting repairs look at the metadata.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A replica of this broker that is damaged, or is being copied again after damage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedReplica {
    /// The name of its topic.
    pub topic: TopicName,
    /// The partition index.
    pub partition: i32,
    /// The name of the damaged file in the partition's directory. Empty if the damage concerns the whole log.
    pub file: String,
    /// The first range of offsets that cannot be read, if that is known.
    pub offsets: Option<Range<Offset>>,
    /// What is wrong.
    pub reason: String,
    /// How far the repair is.
    pub state: RepairState,
}

/// What the task shares with the rest of the broker. Each collection has at most one entry for a replica.
#[derive(Debug, Default)]
pub(crate) struct RepairList(Mutex<RepairListState>);

#[derive(Debug, Default)]
pub(crate) struct RepairListState {
    /// Replicas that are offline or have lost the end of their log, with the reason, until the task takes them.
    pub(crate) found: BTreeMap<TopicIdPartition, String>,
    /// The replicas under repair.
    pub(crate) damaged: Vec<DamagedReplica>,
    /// Those that the controller has to remove from the ISR.
    pub(crate) to_report: Vec<TopicIdPartition>,
    /// The directories of moved replicas that the start has found, until their task takes them.
    pub(crate) moved: Vec<String>,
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
    pub(crate) metrics: Arc<ReplicaMetrics>,
    pub(crate) health: Arc<Health>,
    pub(crate) replace_log: ReplaceLog,
}

struct RepairEntry {
    repair: ReplicaRepair,
    shown: DamagedReplica,
    /// Outlives the replica, whose log may be replaced.
    last_fetch_epoch: LeaderEpoch,
}

struct RepairTask {
    parts: RepairParts,
    entries: BTreeMap<TopicIdPartition, RepairEntry>,
    /// The number of damage events when all replicas were last looked at.
    seen_events: Option<u64>,
    refreshed_at: Instant,
}

/// Repairs replicas until the broker stops.
pub(crate) async fn run(parts: RepairParts, stopping: CancellationToken) {
    let mut task = RepairTask { parts, entries: BTreeMap::new(), seen_events: None, refreshed_at: Instant::now() };
    // Until then the metadata may be older than the logs.
    while task.parts.health.phase() == Phase::Starting {
        if stopping.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
            return;
        }
    }
    task.resume_copies().await;
    loop {
        task.refresh();
        let keys: Vec<_> = task.entries.keys().copied().collect();
        for key in &keys {
            task.advance(*key, &stopping).await;
        }
        if !keys.is_empty() {
            task.refresh();
        }
        if stopping.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
            return;
        }
    }
}

/// What the broker knows about a replica. `None` if the partition was deleted, or has no replica here any more.
fn facts<'a>(
    replicas: &Replicas,
    image: &'a Image,
    key: TopicIdPartition,
    entry: &mut RepairEntry,
) -> Option<RepairFacts<'a>> {
    let partition = image.partition(key).filter(|partition| partition.replicas.contains(&replicas.id))?;
    let (condition, damaged_ranges, high_watermark) = if let Some(replica) = replicas.replica(key) {
        entry.last_fetch_epoch = entry.last_fetch_epoch.max(replica.last_fetch_epoch());
        (replica.condition(), replica.damage().len(), replica.status().high_watermark)
    } else {
        let at = TopicPartition { topic: entry.shown.topic.clone(), partition: key.partition };
        (LogCondition::Offline, 0, replicas.folder.previous_high_watermark(&at))
    };
    let last_fetch_epoch = entry.last_fetch_epoch;
    Some(RepairFacts {
        local: replicas.id,
        image,
        partition,
        condition,
        damaged_ranges,
        high_watermark,
        last_fetch_epoch,
    })
}

// === impl RepairTask: the list of damaged replicas ===

impl RepairTask {
    /// Finds the copies that a restart has interrupted, so that their old directories are deleted when they are complete.
    async fn resume_copies(&mut self) {
        let folder = Arc::clone(&self.parts.replicas.folder);
        match on_blocking_thread(move || folder.damaged_directories()).await {
            Ok(found) => {
                for (key, _) in found {
                    self.add(key, "the log was damaged before the broker started", true);
                }
            }
            Err(error) => tracing::warn!(%error, "cannot list the directories of damaged logs; the next start retries"),
        }
    }

    fn add(&mut self, key: TopicIdPartition, reason: &str, is_copying: bool) {
        let (image, now) = (self.parts.replicas.image(), self.parts.replicas.clock.monotonic());
        let Some(topic) = image.topic_by_id(key.topic) else { return };
        self.entries.entry(key).or_insert_with(|| {
            let repair = if is_copying { ReplicaRepair::copying(now) } else { ReplicaRepair::new(now) };
            let shown = DamagedReplica {
                topic: topic.name.clone(),
                partition: key.partition,
                file: String::new(),
                offsets: None,
                reason: reason.to_owned(),
                state: repair.state(),
            };
            RepairEntry { repair, shown, last_fetch_epoch: -1 }
        });
    }

    /// Adds newly damaged replicas, stops and resumes their fetching, and publishes the list.
    fn refresh(&mut self) {
        self.refreshed_at = Instant::now();
        let replicas = Arc::clone(&self.parts.replicas);
        let found = std::mem::take(&mut self.parts.list.lock().found);
        for (key, reason) in found {
            let is_intact = replicas.replica(key).is_some_and(|replica| replica.condition() != LogCondition::Offline);
            self.add(key, &reason, is_intact);
        }
        let events = replicas.folder.cache().damage_events();
        if self.seen_events.replace(events) != Some(events) {
            for replica in replicas.all().iter().filter(|replica| replica.needs_repair()) {
                self.add(replica.key(), "", false);
            }
        }
        let (image, mut to_report) = (replicas.image(), Vec::new());
        for (key, entry) in &mut self.entries {
            let Some(facts) = facts(&replicas, &image, *key, entry) else { continue };
            entry.shown.state = entry.repair.state();
            to_report.extend(entry.repair.needs_report(&facts).then_some(*key));
            let Some(replica) = replicas.replica(*key) else { continue };
            if replica.set_max_fetch_epoch(entry.repair.max_fetch_epoch(&facts)) {
                self.parts.replication.restart_fetch(*key);
            }
            if let Some(damage) = replica.damage().into_iter().next() {
                entry.shown.file = damage.file.file_name().unwrap_or_default().to_string_lossy().into_owned();
                (entry.shown.offsets, entry.shown.reason) = (Some(damage.offsets), damage.reason);
            }
        }
        let mut list = self.parts.list.lock();
        list.damaged = self.entries.values().map(|entry| entry.shown.clone()).collect();
        list.to_report = to_report;
    }

    /// Ends the repair of a replica that is intact or gone, and deletes the directories that were kept for it.
    async fn finish(&mut self, key: TopicIdPartition) {
        let Some(RepairEntry { shown, repair, .. }) = self.entries.remove(&key) else { return };
        if let Some(replica) = self.parts.replicas.replica(key) {
            if replica.set_max_fetch_epoch(LeaderEpoch::MAX) {
                self.parts.replication.restart_fetch(key);
            }
            self.parts.metrics.repair.repairs.inc();
            tracing::info!(topic = %shown.topic, partition = key.partition, "the replica's log is intact again");
        }
        // Damage that was found since the last step has not got an entry of its own.
        self.seen_events = None;
        if repair.is_copying() {
            let folder = Arc::clone(&self.parts.replicas.folder);
            if let Err(error) = on_blocking_thread(move || folder.remove_damaged_directories(key)).await {
                tracing::warn!(%error, "cannot remove the old directory of a repaired log; the next start retries");
            }
        }
    }
}

// === impl RepairTask: the steps ===

impl RepairTask {
    /// Executes the steps of one repair until it has to wait.
    async fn advance(&mut self, key: TopicIdPartition, stopping: &CancellationToken) {
        let replicas = Arc::clone(&self.parts.replicas);
        let mut segment = None;
        while !stopping.is_cancelled() {
            if self.refreshed_at.elapsed() >= POLL_INTERVAL {
                self.refresh();
            }
            let image = replicas.image();
            let Some(entry) = self.entries.get_mut(&key) else { break };
            let Some(facts) = facts(&replicas, &image, key, entry) else {
                self.finish(key).await;
                break;
            };
            let before = entry.repair.state();
            let step = entry.repair.next_step(&facts, replicas.clock.monotonic());
            log_state(&entry.shown, before, entry.repair.state());
            let outcome = match step {
                RepairStep::Wait => break,
                RepairStep::Done => {
                    self.finish(key).await;
                    break;
                }
                RepairStep::Rewrite { from } => self.rewrite(key, from, &mut segment).await,
                RepairStep::Fetch { source, offset } => self.fetch(key, (source, offset), &mut segment, stopping).await,
                RepairStep::VerifyLeader { leader, offset } => {
                    let response = self.read(key, leader, offset, true, stopping).await;
                    response.map_or_else(|outcome| outcome, |response| repair_steps::verified(&response))
                }
                RepairStep::ReplaceLog => {
                    let (replace_log, epoch) = (Arc::clone(&self.parts.replace_log), facts.partition.partition_epoch);
                    let is_replaced = on_blocking_thread(move || replace_log(key, epoch)).await;
                    if is_replaced { RepairOutcome::Progress } else { RepairOutcome::Failed }
                }
            };
            if let Some(entry) = self.entries.get_mut(&key) {
                let before = entry.repair.state();
                entry.repair.complete(outcome, &facts, replicas.clock.monotonic());
                log_state(&entry.shown, before, entry.repair.state());
            }
        }
        if segment.is_some() {
            // Deletes its temporary files.
            on_blocking_thread(move || drop(segment)).await;
        }
    }

    async fn rewrite(&self, key: TopicIdPartition, from: Offset, segment: &mut Option<SegmentRepair>) -> RepairOutcome {
        let Some(mut replica) = self.parts.replicas.replica(key) else { return RepairOutcome::Failed };
        let mut running = segment.take();
        let (outcome, running) = on_blocking_thread(move || {
            let outcome = repair_steps::rewrite(&mut replica, from, &mut running);
            (outcome.unwrap_or_else(|error| log_failure(&replica, &error)), running)
        })
        .await;
        *segment = running;
        outcome
    }

    async fn fetch(
        &self,
        key: TopicIdPartition,
        (source, offset): (BrokerId, Offset),
        segment: &mut Option<SegmentRepair>,
        stopping: &CancellationToken,
    ) -> RepairOutcome {
        let response = match self.read(key, source, offset, false, stopping).await {
            Ok(response) => response,
            Err(outcome) => return outcome,
        };
        let Some((replica, mut running)) = self.parts.replicas.replica(key).zip(segment.take()) else {
            return RepairOutcome::Failed;
        };
        let before = running.patched_bytes();
        let (outcome, running) =
            on_blocking_thread(move || (repair_steps::patch(&mut running, &response), running)).await;
        self.parts.metrics.repair.repaired_bytes.inc_by(running.patched_bytes() - before);
        *segment = Some(running);
        outcome.unwrap_or_else(|error| log_failure(&replica, &error))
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
            Some(Ok(response)) => response.ok_or(RepairOutcome::SourceTooOld),
            Some(Err(error)) => {
                tracing::info!(broker = %source, %error, "cannot read from another replica for a repair");
                Err(RepairOutcome::Failed)
            }
            None => Err(RepairOutcome::Failed),
        }
    }
}

fn log_failure(replica: &Replica, error: &LogError) -> RepairOutcome {
    tracing::warn!(topic = %replica.topic, partition = replica.index, %error, "cannot repair the log; retrying later");
    RepairOutcome::Failed
}

fn log_state(shown: &DamagedReplica, before: RepairState, state: RepairState) {
    let DamagedReplica { topic, partition, file, offsets, reason, .. } = shown;
    let (first_offset, last_offset) = offsets.as_ref().map(|offsets| (offsets.start, offsets.end - 1)).unzip();
    match state {
        _ if state == before => {}
        RepairState::Waiting => tracing::warn!(
            %topic, partition, file, first_offset, last_offset, reason,
            "the repair of a damaged log waits for an intact replica, a leader, or space on the volume"
        ),
        RepairState::NoIntactCopy => tracing::error!(
            %topic, partition, file, first_offset, last_offset, reason,
            "no other replica has the damaged records; restore them from a backup, or give them up (see \"Without another \
             replica\" in docs/protocol/log.md)"
        ),
        RepairState::Repairing | RepairState::Copying => {}
    }
}
