// SPDX-License-Identifier: Apache-2.0
//! Records what a cluster has committed and promised, for the comparison with its backup and with the restored cluster.
//!
//! Unlike the other checkers, this one outlives a cluster. It pauses from a disaster until the restore has been checked, and
//! then continues with the restored logs. `partition` checks the records, `snapshots` follows the history, `cut` reads each cut,
//! and `consistency` checks it.

mod consistency;
mod cut;
mod partition;
mod snapshots;
mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use odradek_metadata::{Image, PartitionImage, TopicImage};
use odradek_model::{
    BackupPhase, BucketPhase, BucketState, MANAGED_TOPICS, OFFSETS_TOPIC, ObjectName, Offset, ProducerId,
    TRANSACTIONS_TOPIC, TieredPhase, Timestamp, TopicId, TopicIdPartition,
};
use odradek_wire::messages::{AcknowledgeType, AcknowledgementBatch, ShareFetchResponse};
use uuid::Uuid;

pub(in crate::cluster) use self::consistency::{Moment, check_results};
use self::cut::Objects;
use self::partition::RestoredPartition;
pub(in crate::cluster) use self::partition::{Acknowledged, LogContent, Numbers, PartitionHistory};
pub(in crate::cluster) use self::snapshots::{KeptTimes, Snapshots};
use self::transactions::Transactions;
use crate::cluster::message::{QueueRequest, WorkerId};
use crate::cluster::record::acquired_jobs;
use crate::cluster::workload::queue::DEAD_LETTERS;
use crate::cluster::workload::security::{SecurityChange, has_acl};
use crate::cluster::workload::{AdminCommand, Observation, STREAM_TOPICS, TRANSACTIONAL};
use crate::{Happening, Tally, Violation, ViolationKind};

/// The group that commits the end of the acknowledged records.
pub(in crate::cluster) const CAUGHT_UP_GROUP: &str = "caught-up";

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(in crate::cluster) struct ClusterHistory {
    /// The partitions to which the simulated producers write.
    pub(in crate::cluster) partitions: BTreeMap<TopicIdPartition, PartitionHistory>,
    /// The last image that the checker has seen.
    pub(in crate::cluster) image: Arc<Image>,
    /// The topic for which the run switches tiered storage on or off.
    pub(in crate::cluster) switched_topic: Option<&'static str>,
    pub(in crate::cluster) is_paused: bool,
    /// The latest recovery point that any controller has reported, or 0.
    pub(in crate::cluster) reported_point_ms: Timestamp,
    /// Whether the running cluster may have lost records of `__consumer_offsets`.
    pub(in crate::cluster) may_have_lost_offsets: bool,
    /// Whether it may have lost records, markers or offsets of transactions.
    pub(in crate::cluster) may_have_lost_transactions: bool,
    /// Whether a restore has brought back a state of the stream that need not be consistent.
    pub(in crate::cluster) may_have_inexact_results: bool,
    /// Whether the running cluster has begun with a restore.
    is_restored: bool,
    /// Earlier cuts are neither checked nor chosen, since they may lack the topics of the run, or precede the checks of a restore.
    pub(in crate::cluster) began_ms: Timestamp,
    pub(in crate::cluster) snapshots: Snapshots,
    objects: Objects,
    /// The numbers of the jobs that the queue need not deliver any more, and since when.
    pub(in crate::cluster) finished_jobs: BTreeMap<u64, Timestamp>,
    deliveries: BTreeMap<(WorkerId, Uuid, i32, Offset), u64>,
    transactions: Transactions,
    /// The numbers of the acknowledged ACLs, with their times.
    pub(in crate::cluster) acls: Vec<(u32, Timestamp)>,
    next_producer_id: ProducerId,
}

/// Whether the leader of a partition in this state uploads its records.
fn is_protected(topic: &TopicImage, state: &BucketState) -> bool {
    use TieredPhase::{Backfilling, Stopping};
    !matches!(state.phase, BucketPhase::Tiered(Stopping | Backfilling) | BucketPhase::Disabled)
        && !topic.is_copy_disabled()
}

// === impl ClusterHistory: clients ===

impl ClusterHistory {
    /// Whether consumers with `read_committed` must get a record of the log. `None` if the clients cannot know that.
    pub(in crate::cluster) fn is_visible(&self, number: u64) -> Option<bool> {
        let outcome =
            |transaction| self.transactions.is_committed(transaction).filter(|_| !self.may_have_lost_transactions);
        self.transactions.is_visible(number, outcome)
    }

    pub(in crate::cluster) fn observe_client(&mut self, observation: &Observation, now_ms: Timestamp) {
        self.transactions.observe(observation, now_ms);
        match observation {
            Observation::DeleteRecordsSent { key, offset } => self.allow_log_start(*key, *offset),
            Observation::RecordsDeleted { key, offset } => {
                self.partitions.entry(*key).and_modify(|history| history.deletions.push((now_ms, *offset)));
            }
            Observation::AdminCommand(AdminCommand::Security(number))
                if SecurityChange::of_number(*number) == SecurityChange::NewAcl =>
            {
                self.acls.push((*number, now_ms));
            }
            _ => {}
        }
    }

    pub(in crate::cluster) fn has_object(&self, key: TopicIdPartition, name: &ObjectName) -> bool {
        self.objects.contains_key(&(key, name.id))
    }

    pub(in crate::cluster) fn note_object(&mut self, key: TopicIdPartition, name: ObjectName, batches: Bytes) {
        self.objects.insert((key, name.id), (name, batches));
    }

    pub(in crate::cluster) fn allow_log_start(&mut self, key: TopicIdPartition, start: Offset) {
        if let Some(history) = self.partitions.get_mut(&key) {
            history.highest_start = history.highest_start.max(start);
        }
    }

    /// A broker sends jobs to a worker. The last attempt finishes a job even without an acknowledgement.
    pub(in crate::cluster) fn note_deliveries(
        &mut self,
        worker: WorkerId,
        response: &ShareFetchResponse,
        delivery_limit: i16,
        now_ms: Timestamp,
    ) {
        for topic in &response.responses {
            for data in &topic.partitions {
                for (job, count) in acquired_jobs(data) {
                    let Some((number, _)) = job.content else { continue };
                    self.deliveries.insert((worker, topic.topic_id, data.partition_index, job.offset), number);
                    if count >= delivery_limit {
                        self.finished_jobs.entry(number).or_insert(now_ms);
                    }
                }
            }
        }
    }

    /// A broker reads a request, whose acknowledgements may take effect whether or not a response follows.
    pub(in crate::cluster) fn note_acknowledgements(&mut self, request: &QueueRequest, now_ms: Timestamp) {
        let mut note = |worker: WorkerId, topic: Uuid, partition: i32, batches: &[AcknowledgementBatch]| {
            for (offset, code) in batches.iter().flat_map(|batch| (batch.first_offset..).zip(&batch.acknowledge_types))
            {
                if matches!(AcknowledgeType::try_from(*code), Ok(AcknowledgeType::Accept | AcknowledgeType::Reject))
                    && let Some(number) = self.deliveries.get(&(worker, topic, partition, offset))
                {
                    self.finished_jobs.entry(*number).or_insert(now_ms);
                }
            }
        };
        match request {
            QueueRequest::Fetch(connection, request) => {
                for topic in &request.topics {
                    for one in &topic.partitions {
                        note(connection.worker, topic.topic_id, one.partition_index, &one.acknowledgement_batches);
                    }
                }
            }
            QueueRequest::Acknowledge(connection, request) => {
                for topic in &request.topics {
                    for one in &topic.partitions {
                        note(connection.worker, topic.topic_id, one.partition_index, &one.acknowledgement_batches);
                    }
                }
            }
            _ => {}
        }
    }
}

// === impl ClusterHistory: metadata ===

impl ClusterHistory {
    pub(in crate::cluster) fn observe_image(&mut self, image: &Arc<Image>, tally: &mut Tally) -> Result<(), Violation> {
        let before = std::mem::replace(&mut self.image, Arc::clone(image));
        if let Some(conflict) = image.bucket_conflict() {
            return Err(Violation::new(
                ViolationKind::FalseBucketConflict,
                format!("each cluster has its own id, but there is a {conflict:?}"),
            ));
        }
        for topic in image.topics() {
            for (partition, index) in topic.partitions.iter().zip(0..) {
                let key = TopicIdPartition { topic: topic.id, partition: index };
                self.note_election(key, topic, partition, &before);
                let outcome = if self.is_paused {
                    self.note_restored(key, topic, partition)
                } else {
                    self.note_state(key, topic, partition, &before, tally)
                };
                outcome.map_err(|Violation { kind, reason }| {
                    Violation::new(kind, format!("the backup of {}-{index} {reason}", topic.name))
                })?;
            }
        }
        if !self.is_paused {
            self.next_producer_id = image.next_producer_id();
            for (key, history) in &mut self.partitions {
                if !history.is_deleted {
                    history.point_before_deletion_ms = self.reported_point_ms;
                }
                history.is_deleted = image.partition(*key).is_none();
            }
        }
        Ok(())
    }

    /// Notes the election of a leader that may lack committed records. No election during a restore excuses a restored record.
    fn note_election(&mut self, key: TopicIdPartition, topic: &TopicImage, partition: &PartitionImage, before: &Image) {
        let Some(earlier) = before.partition(key) else { return };
        let is_unclean = partition.recovering || partition.unclean_epoch != earlier.unclean_epoch;
        let was_downloading = before.bucket_state(key).is_some_and(|state| state.phase == BackupPhase::Restoring);
        if partition.leader_epoch == earlier.leader_epoch || !is_unclean || was_downloading {
            return;
        }
        if !self.is_paused {
            let name = topic.name.as_str();
            let has_transactions =
                [TRANSACTIONAL, TRANSACTIONS_TOPIC, OFFSETS_TOPIC].contains(&name) || STREAM_TOPICS.contains(&name);
            // An fsync of each batch protects records from a loss of power, but not from damage or a lost volume.
            let has_lost_log = partition.leader.is_some_and(|leader| earlier.lost_logs.contains(&leader));
            let may_lack_records = !topic.always_flushed || has_lost_log;
            self.may_have_lost_offsets |= name == OFFSETS_TOPIC && may_lack_records;
            self.may_have_lost_transactions |= has_transactions && may_lack_records;
            if let Some(history) = self.partitions.get_mut(&key) {
                history.unclean_epochs.insert(earlier.leader_epoch + 1);
            }
        }
    }

    fn note_restored(
        &mut self,
        key: TopicIdPartition,
        topic: &TopicImage,
        partition: &PartitionImage,
    ) -> Result<(), Violation> {
        let Some(history) = self.partitions.get_mut(&key).filter(|history| history.restored.is_none()) else {
            return Ok(());
        };
        let state: Option<BucketState> = self.image.bucket_state(key).map(|state| **state);
        let is_protected = state.is_some_and(|state| is_protected(topic, &state));
        history.restored = Some(RestoredPartition { state, is_protected });
        if partition.leader_epoch <= history.highest_epoch {
            let (epoch, highest) = (partition.leader_epoch, history.highest_epoch);
            let reason = format!("is restored in leader epoch {epoch}, but the source has reached {highest}");
            return Err(Violation::new(ViolationKind::LeaderEpochReused, reason));
        }
        Ok(())
    }

    fn note_state(
        &mut self,
        key: TopicIdPartition,
        topic: &TopicImage,
        partition: &PartitionImage,
        before: &Image,
        tally: &mut Tally,
    ) -> Result<(), Violation> {
        let name = topic.name.as_str();
        if MANAGED_TOPICS.contains(&name) || name == DEAD_LETTERS {
            return Ok(());
        }
        let history = self.partitions.entry(key).or_default();
        history.is_compacted |= topic.overrides.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        (history.may_switch, history.highest_epoch) = (self.switched_topic == Some(name), partition.leader_epoch);
        let Some((earlier, state)) = before.bucket_state(key).zip(self.image.bucket_state(key)) else { return Ok(()) };
        history.uploaded_end = state.tiered_end();
        let is_new_generation = earlier.generation < state.generation;
        if is_new_generation && earlier.phase == TieredPhase::Active && history.may_switch {
            // Switching off deletes the uploaded records. The same image may contain further commits before the switch.
            let dropped = history.objects.values().filter(|(object, _)| object.generation == earlier.generation);
            history.highest_start = dropped.map(|(object, _)| object.end).fold(history.highest_start, Offset::max);
        }
        let head = |state: &BucketState| state.objects.map(|objects| objects.head.name.id);
        if state.phase != BackupPhase::Uploading || state.objects.is_none() || head(state) == head(earlier) {
            return Ok(());
        }
        // A snapshot could contain any committed chain, and a run restores only one or two of them.
        tally.note(Happening::BackupChecked);
        tally.add(Happening::BackupReplaced, is_new_generation.into());
        let is_merged = earlier.objects.zip(state.objects).is_some_and(|(old, new)| new.head.replaces(&old.head));
        tally.add(Happening::BackupMerged, is_merged.into());
        let all = history.chain_records(state);
        let mut visible = all.clone();
        visible.retain(|_, number| self.is_visible(*number) != Some(false));
        self.partitions[&key].check_prefix(state, None, &LogContent { all, visible }, &|number| self.is_visible(number))
    }

    /// Forgets the promises that the source has made after a restored moment.
    pub(in crate::cluster) fn return_to(&mut self, moment: &Moment) {
        self.reported_point_ms = moment.cut.time_ms;
        self.finished_jobs.retain(|_, at_ms| *at_ms <= moment.sent_ms);
    }

    /// Makes the restored logs, which end at these offsets, the beginning of the next cluster's history.
    pub(in crate::cluster) fn continue_from(
        &mut self,
        logs: BTreeMap<TopicIdPartition, (LogContent, Offset)>,
        moment: Option<&Moment>,
        now_ms: Timestamp,
    ) {
        self.transactions.inherit(logs.values().map(|(log, _)| log));
        self.partitions.retain(|key, _| logs.contains_key(key));
        for (key, (log, log_end)) in logs {
            self.partitions.get_mut(&key).expect("a known partition").continue_from(log.all, log_end);
        }
        self.may_have_inexact_results |= moment.is_none_or(|moment| moment.transactions.is_none());
        (self.is_paused, self.is_restored, self.may_have_lost_transactions, self.began_ms) =
            (false, true, false, now_ms);
    }

    /// Forgets all other topics, and expects the records of the deleted topic under a new id.
    ///
    /// A deleted topic cannot upload any more, so a recovery point that was reported after the deletion does not hold for it.
    pub(in crate::cluster) fn expect_topic(&mut self, deleted: TopicId, id: TopicId) {
        self.is_paused = true;
        for (key, mut history) in std::mem::take(&mut self.partitions) {
            if key.topic == deleted {
                assert!(history.is_deleted, "the checker has seen the deletion");
                self.reported_point_ms = history.point_before_deletion_ms;
                history.is_deleted = false;
                self.partitions.insert(TopicIdPartition { topic: id, ..key }, history);
            }
        }
    }

    /// Expects the deleted topic under another id, after its first restore has failed.
    pub(in crate::cluster) fn expect_other_id(&mut self, id: TopicId) {
        for (key, mut history) in std::mem::take(&mut self.partitions) {
            history.is_deleted = false;
            self.partitions.insert(TopicIdPartition { topic: id, ..key }, history);
        }
    }

    /// The recovery point that holds for a partition. A switch withdraws the points that were reported before it, so only the
    /// point in the restored snapshot counts then.
    pub(in crate::cluster) fn recovery_point(
        &self,
        history: &PartitionHistory,
        snapshot_point_ms: Timestamp,
    ) -> Timestamp {
        match history.restored {
            None if history.is_deleted => 0,
            _ if !history.may_switch => self.reported_point_ms.max(snapshot_point_ms),
            Some(restored) if restored.is_protected => snapshot_point_ms,
            _ => 0,
        }
    }

    /// Checks the ACLs and the producer ids of a restored cluster.
    pub(in crate::cluster) fn check_metadata(
        &mut self,
        point_ms: Timestamp,
        tally: &mut Tally,
    ) -> Result<(), Violation> {
        self.acls.retain(|(_, at_ms)| *at_ms < point_ms);
        tally.add(Happening::RestoredAclChecked, self.acls.len() as u64);
        if let Some((number, at_ms)) = self.acls.iter().find(|(number, _)| !has_acl(&self.image, *number)) {
            let reason = format!("ACL {number} from {at_ms} is missing, but the recovery point is {point_ms}");
            return Err(Violation::new(ViolationKind::RecoveryPointMissed, reason));
        }
        let (next, allocated) = (self.image.next_producer_id(), self.next_producer_id);
        if next < allocated {
            let reason = format!("the next producer id is {next}, but the source has allocated all below {allocated}");
            return Err(Violation::new(ViolationKind::ProducerIdReused, reason));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_topic_must_reach_only_the_point_that_was_reported_before_its_deletion() {
        let [deleted, restored] =
            [1, 2].map(|id| TopicIdPartition { topic: TopicId(Uuid::from_u128(id)), partition: 0 });
        let mut cluster = ClusterHistory::default();
        cluster.partitions.insert(deleted, PartitionHistory::default());
        for point_ms in [100, 200] {
            cluster.reported_point_ms = point_ms;
            cluster.observe_image(&Arc::new(Image::empty()), &mut Tally::default()).unwrap();
        }
        cluster.expect_topic(deleted.topic, restored.topic);
        assert_eq!(cluster.recovery_point(&cluster.partitions[&restored], 0), 100);
    }
}
