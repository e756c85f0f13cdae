// SPDX-License-Identifier: Apache-2.0
//! Finds the damaged replicas of a broker, keeps them out of the ISR, and runs a [`ReplicaRepair`] for each of them
//! (docs/protocol/replication.md, "Repair of a damaged replica").
//!
//! The caller calls [`Repairs::refresh`] about twice a second. In between, it takes the repairs one at a time: it executes
//! [`Repairs::next_action`] and passes the outcome to [`Repairs::complete`], until the repair has to wait or has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use odradek_log::{DamageKind, LogDamage, LogError, LogReader, RewriteProgress, SegmentRepair};
use odradek_metadata::Image;
use odradek_model::{
    BrokerId, LeaderEpoch, Offset, PartitionEpoch, TieredPhase, TopicIdPartition, TopicName, TopicPartition,
};
use odradek_partition::{CommittedEpochs, Partition};

use super::port::{LocalReplicas, ReplicaHandle};
use crate::planted::{Planted, PlantedBug};
use crate::repair::{LogCondition, RepairFacts, RepairObstacle, RepairOutcome, RepairState, RepairStep, ReplicaRepair};

/// A replica of this broker that is damaged, or is being copied again after damage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedReplica {
    /// The name of its topic.
    pub topic: TopicName,
    /// The partition index.
    pub partition: i32,
    /// The name of the damaged file in the partition's directory. Empty if the damage concerns the whole log.
    pub file: String,
    /// The first range of offsets that cannot be read, if that is known. In the state [`RepairState::NoIntactCopy`], the first
    /// range that no replica can read.
    pub offsets: Option<Range<Offset>>,
    /// What is wrong.
    pub reason: String,
    /// How far the repair is.
    pub state: RepairState,
    /// Why the repair waits. Empty in the other states.
    pub obstacle: String,
}

/// The result of [`Repairs::refresh`].
#[derive(Debug, Default)]
pub struct RepairReport {
    /// The replicas under repair.
    pub damaged: Vec<DamagedReplica>,
    /// The replicas that the controller has to remove from the ISR.
    pub to_report: Vec<TopicIdPartition>,
}

/// What the caller has to do next for one repair.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RepairAction {
    /// Drop the unfinished segment, and ask again after the next refresh.
    Wait,
    /// Call [`rewrite_segment`] with this offset.
    Rewrite(Offset),
    /// Read from the replica on another broker.
    Read {
        /// The other broker.
        source: BrokerId,
        /// The first offset to read.
        offset: Offset,
        /// Whether the other broker only verifies its log. Otherwise its batches are added to the unfinished segment.
        verify_only: bool,
    },
    /// Read the batches at this offset from the bucket, and add them to the unfinished segment.
    ReadRemote(Offset),
    /// Append the batches that continue the log, from the cut files of this replica or from another replica.
    Extend,
    /// Replace the log with an empty one, unless the partition no longer has this epoch.
    ReplaceLog(PartitionEpoch),
    /// The repair has ended. Drop the unfinished segment.
    End {
        /// False if the replica no longer exists on this broker, or was not damaged.
        is_repaired: bool,
        /// Whether the directories that [`Self::ReplaceLog`] has kept have to be deleted now.
        has_old_directories: bool,
    },
}

/// What the broker knew about a replica at one moment.
#[derive(Debug)]
struct ReplicaSnapshot {
    local: BrokerId,
    key: TopicIdPartition,
    image: Arc<Image>,
    condition: LogCondition,
    damage: Vec<LogDamage>,
    has_cut_files: bool,
    log_start: Offset,
    high_watermark: Offset,
    committed_epochs: Option<CommittedEpochs>,
    last_fetch_epoch: LeaderEpoch,
}

impl ReplicaSnapshot {
    /// `None` if the partition was deleted, or no longer has a replica on this broker.
    fn facts(&self) -> Option<RepairFacts<'_>> {
        let Self { local, condition, log_start, high_watermark, committed_epochs, last_fetch_epoch, .. } = *self;
        let partition = self.image.partition(self.key).filter(|partition| partition.replicas.contains(&local))?;
        let image = &*self.image;
        Some(RepairFacts {
            local,
            image,
            partition,
            condition,
            damaged_ranges: self.damage.len(),
            has_cut_files: self.has_cut_files,
            log_start,
            first_damaged: self.damage.first().map_or(log_start, |damage| damage.offsets.start.max(log_start)),
            high_watermark,
            committed_epochs,
            last_fetch_epoch,
            tiered_end: image
                .tiered(self.key)
                .and_then(|state| state.objects)
                .map_or(0, |objects| objects.head.name.end),
            backfill_start: image
                .tiered(self.key)
                .filter(|state| state.phase.is_switching_off())
                .map(|state| state.log_start.0),
        })
    }
}

#[derive(Debug)]
struct RepairEntry {
    repair: ReplicaRepair,
    shown: DamagedReplica,
    /// Outlives the replica, whose log may be replaced.
    last_fetch_epoch: LeaderEpoch,
    /// The basis of the action that is being executed.
    running: Option<ReplicaSnapshot>,
    /// The error of the last operation on the volume that has failed.
    volume_error: Option<String>,
}

impl RepairEntry {
    /// Updates the description for administrators, and logs it if a person may have to act.
    fn describe(&mut self, ranges: &[LogDamage]) {
        let (shown, lost) = (&mut self.shown, self.repair.lost_offsets());
        let Range { start, end } = lost.clone().unwrap_or(0..Offset::MAX);
        let mut state = self.repair.state();
        if let Some(damage) = ranges.iter().find(|damage| damage.offsets.end > start && damage.offsets.start < end) {
            shown.file = damage.file.file_name().unwrap_or_default().to_string_lossy().into_owned();
            shown.offsets = Some(damage.offsets.start.max(start)..damage.end_with(ranges).min(end));
            shown.reason.clone_from(&damage.reason);
        } else if lost.is_some() {
            // The lost records were deleted since the last attempt.
            state = RepairState::Repairing;
        }
        let obstacle = match (self.repair.obstacle(), &self.volume_error) {
            (Some(obstacle @ RepairObstacle::Volume), Some(error)) => format!("{obstacle}: {error}"),
            (obstacle, _) => obstacle.map_or_default(|obstacle| obstacle.to_string()),
        };
        if (state, &obstacle) != (shown.state, &shown.obstacle) {
            (shown.state, shown.obstacle) = (state, obstacle);
            log_state(shown);
        }
    }

    fn snapshot(&mut self, broker: &impl LocalReplicas, key: TopicIdPartition) -> ReplicaSnapshot {
        let (image, mut has_cut_files) = (broker.applied_image(), false);
        let (condition, damage, log_start, (high_watermark, committed_epochs)) = if let Some(replica) =
            broker.find_replica(key)
        {
            let (last_fetch_epoch, is_offline, committed) = broker.inspect(&replica, |partition| {
                has_cut_files = partition.end_recovery().is_some();
                let last_fetch_epoch = replica.fetch_epochs().last.load(Ordering::Relaxed);
                (last_fetch_epoch, partition.is_offline(), (partition.high_watermark(), partition.committed_epochs()))
            });
            self.last_fetch_epoch = last_fetch_epoch;
            let condition = if is_offline {
                LogCondition::Offline
            } else if replica.reader().is_damaged() {
                LogCondition::Damaged
            } else {
                LogCondition::Intact
            };
            (condition, replica.reader().damage(), replica.reader().local_start().0, committed)
        } else {
            let at = TopicPartition { topic: self.shown.topic.clone(), partition: key.partition };
            (LogCondition::Offline, Vec::new(), 0, broker.previous_high_watermark(&at))
        };
        let (local, last_fetch_epoch) = (broker.broker_id(), self.last_fetch_epoch);
        ReplicaSnapshot {
            local,
            key,
            image,
            condition,
            damage,
            has_cut_files,
            log_start,
            high_watermark,
            committed_epochs,
            last_fetch_epoch,
        }
    }
}

/// The repairs of one broker, at most one for each replica. No method blocks.
#[derive(Debug, Default)]
pub struct Repairs {
    entries: BTreeMap<TopicIdPartition, RepairEntry>,
    /// The entries that copy records after tiered storage was switched off. That is no damage, unless it meets an obstacle.
    backfills: BTreeSet<TopicIdPartition>,
    /// The number of damage events when all replicas were last looked at.
    seen_events: Option<u64>,
    planted: Planted,
}

impl Repairs {
    /// The partitions under repair.
    pub fn keys(&self) -> Vec<TopicIdPartition> {
        self.entries.keys().copied().collect()
    }

    /// Whether the partition's repair is a backfill, and another repair is waiting. Any tenant can cause the backfill of a large log.
    pub fn has_to_give_way(&self, key: TopicIdPartition) -> bool {
        self.backfills.contains(&key) && self.entries.len() > self.backfills.len()
    }

    /// The partitions with a backfill.
    pub fn backfill_keys(&self) -> Vec<TopicIdPartition> {
        self.backfills.iter().copied().collect()
    }

    /// The partitions under repair, apart from backfills.
    pub fn urgent_keys(&self) -> Vec<TopicIdPartition> {
        self.entries.keys().copied().filter(|key| !self.backfills.contains(key)).collect()
    }

    /// Continues a copy that a restart has interrupted, so that its old directory is deleted once the copy is complete.
    pub fn resume_copy(&mut self, broker: &impl LocalReplicas, key: TopicIdPartition) {
        self.add(broker, key, "the log was damaged before the broker started", true);
    }

    fn add(&mut self, broker: &impl LocalReplicas, key: TopicIdPartition, reason: &str, is_copying: bool) {
        if self.entries.contains_key(&key) {
            return;
        }
        let (image, now) = (broker.applied_image(), broker.now());
        let Some(topic) = image.topic_by_id(key.topic) else { return };
        let is_backfill = !is_copying
            && image.bucket_state(key).is_some_and(|state| state.phase == TieredPhase::Backfilling)
            && broker.find_replica(key).is_some_and(|replica| has_only_missing_records(replica.reader()));
        self.backfills.extend(is_backfill.then_some(key));
        let repair = match (is_copying, is_backfill) {
            (true, _) => ReplicaRepair::copying(now),
            (false, true) => ReplicaRepair::backfilling(now),
            (false, false) => ReplicaRepair::new(now),
        };
        let shown = DamagedReplica {
            topic: topic.name.clone(),
            partition: key.partition,
            file: String::new(),
            offsets: None,
            reason: reason.to_owned(),
            state: repair.state(),
            obstacle: String::new(),
        };
        self.entries
            .insert(key, RepairEntry { repair, shown, last_fetch_epoch: -1, running: None, volume_error: None });
    }

    /// Adds newly damaged replicas, and stops and resumes their fetching. `found` lists the replicas that have gone offline
    /// or have lost the end of their log since the last call, each with the reason.
    pub fn refresh(
        &mut self,
        broker: &mut impl LocalReplicas,
        found: BTreeMap<TopicIdPartition, String>,
    ) -> RepairReport {
        for (key, reason) in found {
            let is_open =
                broker.find_replica(key).is_some_and(|replica| !broker.inspect(&replica, Partition::is_offline));
            self.add(broker, key, &reason, is_open);
        }
        let events = broker.damage_events();
        if self.seen_events.replace(events) != Some(events) {
            for replica in broker.all_replicas() {
                if broker.inspect(&replica, |partition| partition.end_recovery().is_some()) {
                    self.resume_copy(broker, replica.key());
                }
                // A log that was damaged when it was opened does not fetch, even if its damage is gone by now.
                if replica.reader().is_damaged()
                    || replica.fetch_epochs().max.load(Ordering::Relaxed) < LeaderEpoch::MAX
                {
                    self.add(broker, replica.key(), "", false);
                }
            }
        }
        let mut to_report = Vec::new();
        for (key, entry) in &mut self.entries {
            let snapshot = entry.snapshot(broker, *key);
            let Some(facts) = snapshot.facts() else { continue };
            entry.describe(&snapshot.damage);
            to_report.extend(entry.repair.needs_report(&facts).then_some(*key));
            let Some(replica) = broker.find_replica(*key) else { continue };
            limit_fetching(broker, &replica, entry.repair.max_fetch_epoch(&facts));
            if facts.has_cut_files {
                broker.update(&replica, |partition| {
                    partition.update_end_recovery(Some(entry.repair.end_recovery(&facts)));
                });
            }
        }
        let damaged = self
            .entries
            .iter()
            .filter(|(key, entry)| !self.backfills.contains(key) || entry.shown.state != RepairState::Repairing);
        RepairReport { damaged: damaged.map(|(_, entry)| entry.shown.clone()).collect(), to_report }
    }

    /// The next action for one repair. Unless it is to wait or to end, [`Self::complete`] has to follow.
    pub fn next_action(&mut self, broker: &mut impl LocalReplicas, key: TopicIdPartition) -> RepairAction {
        if self.planted.has(PlantedBug::DamageNotRepaired) {
            return RepairAction::Wait;
        }
        let Some(entry) = self.entries.get_mut(&key) else { return RepairAction::Wait };
        let snapshot = entry.snapshot(broker, key);
        let Some(facts) = snapshot.facts() else { return self.end(broker, key) };
        let step = entry.repair.next_step(&facts, broker.now());
        let action = match step {
            RepairStep::Wait => return RepairAction::Wait,
            RepairStep::Done => return self.end(broker, key),
            RepairStep::Rewrite { from } => RepairAction::Rewrite(from),
            RepairStep::Fetch { source, offset } => RepairAction::Read { source, offset, verify_only: false },
            RepairStep::FetchRemote { offset } => RepairAction::ReadRemote(offset),
            RepairStep::VerifyLeader { leader, offset } => {
                RepairAction::Read { source: leader, offset, verify_only: true }
            }
            RepairStep::Extend => RepairAction::Extend,
            RepairStep::ReplaceLog => RepairAction::ReplaceLog(facts.partition.partition_epoch),
        };
        entry.running = Some(snapshot);
        action
    }

    /// Reports the outcome of the last action of a repair.
    pub fn complete(&mut self, broker: &impl LocalReplicas, key: TopicIdPartition, outcome: RepairOutcome) {
        let Some(entry) = self.entries.get_mut(&key) else { return };
        let snapshot = entry.running.take();
        let Some(facts) = snapshot.as_ref().and_then(ReplicaSnapshot::facts) else { return };
        entry.repair.complete(outcome, &facts, broker.now());
    }

    /// Takes the place of [`Self::complete`] if the action could not read or write the log.
    pub fn fail(&mut self, broker: &impl LocalReplicas, key: TopicIdPartition, error: &LogError) {
        let Some(entry) = self.entries.get_mut(&key) else { return };
        tracing::warn!(topic = %entry.shown.topic, partition = key.partition, %error, "cannot repair the log; retrying later");
        entry.volume_error = Some(error.to_string());
        let is_shortage = matches!(error, LogError::Disk(error) if error.is_lack_of_resources());
        self.complete(broker, key, RepairOutcome::VolumeFailed { is_shortage });
    }

    /// Ends the repair of a replica that is intact or gone.
    fn end(&mut self, broker: &mut impl LocalReplicas, key: TopicIdPartition) -> RepairAction {
        let entry = self.entries.remove(&key);
        let has_old_directories = entry.is_some_and(|entry| entry.repair.is_copying());
        let is_backfill = self.backfills.remove(&key);
        let replica = broker.find_replica(key);
        if let Some(replica) = &replica {
            limit_fetching(broker, replica, LeaderEpoch::MAX);
            broker.update(replica, |partition| partition.update_end_recovery(None));
            tracing::info!(topic = %replica.topic(), partition = key.partition, "the replica's log is intact again");
        }
        // Damage that was found since the last step has not got an entry of its own.
        self.seen_events = None;
        RepairAction::End { is_repaired: replica.is_some() && !is_backfill, has_old_directories }
    }
}

/// Whether a backfill explains all damage of the log. After a restart, the records that it has yet to copy count as missing.
fn has_only_missing_records(log: &LogReader) -> bool {
    log.damage().iter().all(|damage| matches!(damage.kind, DamageKind::NotCopied | DamageKind::Missing))
}

fn limit_fetching<B: LocalReplicas>(broker: &mut B, replica: &Arc<B::Replica>, max_epoch: LeaderEpoch) {
    // Under the partition's lock, so that no request of a later epoch is being admitted.
    if broker.inspect(replica, |_| replica.fetch_epochs().max.swap(max_epoch, Ordering::Relaxed)) != max_epoch {
        broker.restart_fetch(replica);
    }
}

/// Executes [`RepairAction::Rewrite`]. `segment` is the unfinished segment of earlier actions. Blocks.
///
/// # Errors
/// Fails if the log cannot be read or written. The caller passes the error to [`Repairs::fail`].
pub fn rewrite_segment(
    broker: &mut impl LocalReplicas,
    key: TopicIdPartition,
    from: Offset,
    segment: &mut Option<SegmentRepair>,
) -> Result<RepairOutcome, LogError> {
    let Some(replica) = broker.find_replica(key) else { return Ok(RepairOutcome::Failed) };
    let running = if let Some(running) = segment.take().filter(|running| running.end_offset() > from) {
        running
    } else {
        let now_ms = broker.now_ms();
        let started = broker.change_log(&replica, |job| job.start_repair(from, now_ms)).unwrap_or(Ok(None))?;
        let Some(started) = started else { return Ok(RepairOutcome::NoMoreDamage) };
        // The segment may have been the active one. Only a flushed segment is replaced.
        broker.flush_log(&replica);
        started
    };
    let running = segment.insert(running);
    Ok(match running.run_step()? {
        RewriteProgress::Running => RepairOutcome::Progress,
        RewriteProgress::NeedsBatch(offset) => RepairOutcome::NeedsBatch { offset, segment_end: running.end_offset() },
        RewriteProgress::Complete => {
            let is_replaced = broker.change_log(&replica, |job| job.commit_repair(running)).unwrap_or(Ok(false))?;
            *segment = None;
            if is_replaced { RepairOutcome::SegmentRepaired } else { RepairOutcome::Failed }
        }
    })
}

fn log_state(shown: &DamagedReplica) {
    let DamagedReplica { topic, partition, file, offsets, reason, state, obstacle } = shown;
    let (first_offset, last_offset) = offsets.as_ref().map(|offsets| (offsets.start, offsets.end - 1)).unzip();
    match state {
        RepairState::Waiting => tracing::warn!(
            %topic, partition, file, first_offset, last_offset, reason, cause = obstacle,
            "the repair of a damaged log has to wait; retrying later"
        ),
        RepairState::NoIntactCopy => tracing::error!(
            %topic, partition, file, first_offset, last_offset, reason,
            "no other replica has the damaged records; restore them from a backup, or give them up (see \"Without another \
             replica\" in docs/protocol/log.md)"
        ),
        RepairState::Repairing | RepairState::Copying => {}
    }
}
