// SPDX-License-Identifier: Apache-2.0
//! Destroys the cluster or deletes a topic in the middle of the faults, and restores it under further faults.

mod refill;

use std::sync::Arc;

use odradek_disk::Outage;
use odradek_metadata::{
    BrokerSettingsScope, ControllerCommand, CreateTopics, DeleteTopics, NewTopic, RestoreStage, SettingsResource,
    TopicReference,
};
use odradek_model::{RESTORE_TOPIC, TRANSACTIONS_TOPIC, TopicId, TopicIdPartition};
use odradek_tiering_tasks::backups::RestoreChoice;
use uuid::Uuid;

use crate::cluster::oracle::Oracle;
use crate::cluster::profile::{BackupProfile, RestoreTarget, TieredProfile, TieredWorkload};
use crate::cluster::store::REFUSAL_MESSAGE;
use crate::cluster::verifier::verify;
use crate::cluster::workload::queue::{JOBS, JobProducer, Phase, QueueClient, Role};
use crate::cluster::workload::{Client, TRANSACTIONAL};
use crate::cluster::world::World;
use crate::cluster::world::damage::Damage;
use crate::lease::ControllerLease;
use crate::{Happening, Violation, ViolationKind};

/// A disaster comes this long before the planned end of the faults, so that outages and clients are still in progress.
const BEFORE_END_MS: u64 = 300;
/// The shortest and the longest time for which a restored cluster works until the next disaster.
const NEXT_DISASTER_MS: (u64, u64) = (400, 3_000);
/// The faults end after this time even if the restore has not.
const RESTORE_FAULTS_MS: u64 = 6_000;

impl World {
    /// Runs everything that follows the creation of the cluster.
    pub(in crate::cluster) fn run_disasters(&mut self, backup: BackupProfile) -> Result<(), Violation> {
        let switches = self.has_workload(TieredWorkload::Switches) || self.has_workload(TieredWorkload::Compacted);
        self.backup.history.switched_topic = switches.then_some(TieredProfile::TOPIC);
        (self.backup.has_queue_started, self.backup.history.began_ms) = (true, self.wall_ms());
        self.start_processors();
        self.await_recovery_point()?;
        if backup.refills {
            return self.lose_records_and_refill();
        }
        for _ in 0..backup.cluster_restores {
            self.work_until_disaster(backup.target)?;
            let has_source_lost_offsets = self.backup.history.may_have_lost_offsets;
            self.replace_cluster();
            self.await_restore()?;
            self.check_restored_cluster(has_source_lost_offsets)?;
            self.await_recovery_point()?;
        }
        let Some(pause_ms) = backup.restores_topic_after_ms else { return Ok(()) };
        self.work_until_disaster(RestoreTarget::NewestCut)?;
        self.delete_and_restore_topic(pause_ms)
    }

    /// Lets the cluster work under faults, and begins its restore on new machines. The caller provides the clients and the checks.
    pub(in crate::cluster::world) fn destroy_cluster(&mut self, target: RestoreTarget) -> Result<(), Violation> {
        let stuck = || Violation::new(ViolationKind::RecoveryPointStuck, "there is no recovery point".to_owned());
        self.retry(|world| (world.backup.history.reported_point_ms > 0).then_some(()).ok_or_else(stuck))?;
        self.begin_faults();
        self.administrator().is_active = true;
        while self.sim.now < self.sim.faults_end - BEFORE_END_MS {
            self.advance(100)?;
        }
        let requested = self.choose_moment(target);
        self.backup.has_had_disaster = true;
        self.verify_backup(&requested.choice)?;
        self.backup.requested = requested;
        self.replace_cluster();
        Ok(())
    }

    /// The partitions of the topics that exist for the whole run.
    fn permanent_partitions(&self) -> Vec<TopicIdPartition> {
        self.partitions_of(&[TieredProfile::TOPIC, "topic-1", TRANSACTIONAL, JOBS])
    }

    fn describe_backup_status(&self) -> String {
        format!(
            "{:?}",
            self.controller().and_then(|id| self.machines[id]
                .process
                .as_ref()?
                .broker()
                .tiering
                .as_deref()?
                .backup_status())
        )
    }

    /// Waits until the backup contains everything that has happened so far.
    fn await_recovery_point(&mut self) -> Result<(), Violation> {
        let now_ms = self.wall_ms();
        self.retry(|world| {
            if world.backup.history.reported_point_ms > now_ms {
                return Ok(());
            }
            let reason = format!("the recovery point does not pass {now_ms}: {}", world.describe_backup_status());
            Err(Violation::new(ViolationKind::RecoveryPointStuck, reason))
        })?;
        self.verify_backup(&RestoreChoice::default())
    }

    fn verify_backup(&mut self, choice: &RestoreChoice) -> Result<(), Violation> {
        self.sim.tally.note(Happening::BackupVerified);
        let verified = verify(&self.tiered.bucket, self.cluster_id(), choice)?;
        self.check_reported_losses(&verified)
    }

    /// Lets the clients work under faults, and stops them at the moment of the disaster. Then chooses what to restore.
    fn work_until_disaster(&mut self, target: RestoreTarget) -> Result<(), Violation> {
        if self.backup.has_had_disaster {
            self.restart_clients();
            let duration_ms = self.sim.random.between(NEXT_DISASTER_MS.0, NEXT_DISASTER_MS.1);
            self.resume_faults(duration_ms + BEFORE_END_MS);
            self.plan_interruption(duration_ms);
        } else {
            self.begin_faults();
            self.watch_tiered_replicas();
            self.administrator().is_active = true;
        }
        let mut disaster_at = self.sim.faults_end - BEFORE_END_MS;
        self.backup.snapshot_cuts_transaction = false;
        while self.sim.now < disaster_at {
            if self.backup.snapshot_cuts_transaction
                && self.profile.backup.is_some_and(|backup| backup.cuts_transaction)
            {
                // By then, this snapshot has usually arrived, and the next one has not been sent.
                disaster_at = disaster_at.min(self.sim.now + 100);
            }
            self.feed_stream();
            let keys = self.permanent_partitions();
            let key = self.sim.random.pick(&keys);
            match self.sim.random.between(0, 19) {
                0 => {
                    let choice = self.choose_moment(target).choice;
                    self.verify_backup(&choice)?;
                }
                1..4 => self.allocate_producer_ids(),
                4..14 => self.commit_offset(key),
                14..16 => self.create_acl(),
                _ => {}
            }
            self.advance((disaster_at - self.sim.now).min(100))?;
        }
        let requested = self.choose_moment(target);
        if !self.backup.has_had_disaster {
            self.put_back_unreplaced_objects(&requested.choice)?;
        }
        self.backup.has_had_disaster = true;
        self.tiered.first_final_reader = Some(self.clients.len());
        self.verify_backup(&requested.choice)?;
        self.backup.requested = requested;
        Ok(())
    }

    /// Starts new instances of the clients. The worker that has drained a restored queue is still running, and so are the processors.
    fn restart_clients(&mut self) {
        if self.profile.queue.is_some() {
            return self.add_queue_client(Role::Producer(JobProducer::default()), Phase::Working);
        }
        self.add_tiered_clients(Vec::new());
    }

    /// Creates `__transaction_state` in a restored cluster, since the simulated clients send no FindCoordinator.
    pub(super) fn create_transactions_topic(&mut self) -> Result<(), Violation> {
        let settings =
            [("cleanup.policy", "compact")].into_iter().chain(self.profile.flushes.then_some(("flush.messages", "1")));
        let topic = NewTopic {
            name: TRANSACTIONS_TOPIC.to_owned(),
            id: self.new_topic_id(),
            partitions: 1,
            replication_factor: self.machines.len() as i16,
            assignments: Vec::new(),
            settings: settings.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).collect(),
        };
        self.retry(|world| {
            if world.newest_image.topic(TRANSACTIONS_TOPIC).is_some() {
                return Ok(());
            }
            let command = CreateTopics { topics: vec![topic.clone()], validate_only: false, placement_seed: 0 };
            world.submit_command(ControllerCommand::CreateTopics(command));
            Err(Violation::new(ViolationKind::ClusterUnavailable, format!("{TRANSACTIONS_TOPIC} cannot be created")))
        })
    }

    pub(super) fn add_queue_client(&mut self, role: Role, phase: Phase) {
        let profile = self.profile.clone();
        self.add_client(|id, seed| {
            let mut client = QueueClient::new(id, role, &profile, seed);
            client.enter(phase);
            Client::Queue(Box::new(client))
        });
    }

    fn new_topic_id(&mut self) -> TopicId {
        TopicId(Uuid::from_u64_pair(self.sim.random.number() | 1, self.sim.random.number()))
    }

    /// Leaves only the bucket, in which late writes and deletions still take effect, and starts a new cluster.
    fn replace_cluster(&mut self) {
        let (before, brokers) = (self.machines.len(), self.sim.random.pick(&[1, 2, 3, 3]));
        let choice = &self.backup.requested.choice;
        self.sim.trace(|| format!("backup: the cluster is destroyed, and {brokers} new brokers restore {choice:?}"));
        self.sim.tally.add(Happening::WriteOutlivedCluster, self.tiered.bucket.has_pending_changes().into());
        self.sim.tally.add(Happening::RestoredOnFewerBrokers, (brokers < before).into());
        self.sim.tally.add(Happening::RestoredOnMoreBrokers, (brokers > before).into());
        for id in 0..before {
            self.kill(id, Outage::ProcessDeath);
        }
        self.sim.drop_scheduled_events();
        self.sim.lease = ControllerLease::new();
        self.calls.clear();
        self.restarting.clear();
        self.tiered.bucket.set_outage(None);
        (self.newest_image, self.oracle, self.damage) = (Arc::default(), Oracle::default(), Damage::default());
        let history = &mut self.backup.history;
        (history.is_paused, history.may_have_lost_offsets) = (true, false);
        history.image = Arc::clone(&self.newest_image);
        self.backup.requested.snapshots = std::mem::take(&mut history.snapshots);
        self.backup.destroyed_clusters += 1;
        self.backup.stage = None;
        self.profile.brokers = brokers;
        self.create_machines(brokers);
        self.resume_faults(RESTORE_FAULTS_MS);
        for id in 0..brokers {
            self.start(id);
        }
    }

    /// Waits for the end of the restore that has begun, and ends the faults.
    pub(in crate::cluster::world) fn await_restore(&mut self) -> Result<(), Violation> {
        let has_ended = |world: &Self| matches!(world.backup.stage, Some(RestoreStage::Done | RestoreStage::Failed));
        let failure = |world: &Self| {
            let (cluster, topic) = (world.newest_image.cluster_restore(), world.newest_image.topic_restore());
            let reason = format!("the restore is not done: {topic:?}, {}, {cluster:?}", world.describe_backup_status());
            Violation::new(ViolationKind::RestoreFailed, reason)
        };
        while !has_ended(self) && !self.sim.is_healed() {
            self.fetch_during_restore();
            self.advance(50)?;
        }
        self.end_faults_now();
        self.retry(|world| {
            world.fetch_during_restore();
            if has_ended(world) { Ok(()) } else { Err(failure(world)) }
        })?;
        let has_started_empty = self.newest_image.cluster_restore().is_some_and(|restore| restore.plan.is_none());
        if self.backup.stage == Some(RestoreStage::Failed) || has_started_empty {
            return Err(failure(self));
        }
        self.await_brokers()
    }

    fn delete_and_restore_topic(&mut self, pause_ms: u64) -> Result<(), Violation> {
        let keys = self.permanent_partitions();
        let (key, id) = (self.sim.random.pick(&keys), self.new_topic_id());
        let (deleted, name) = (key.topic, self.topic_name(key).to_owned());
        self.sim.trace(|| format!("backup: {name} is deleted"));
        self.end_faults_now();
        self.retry(|world| {
            if world.newest_image.topic_by_id(deleted).is_none() {
                return Ok(());
            }
            world.submit_command(ControllerCommand::DeleteTopics(DeleteTopics {
                topics: vec![TopicReference::Id(deleted)],
            }));
            Err(Violation::new(ViolationKind::ClusterUnavailable, format!("{name} cannot be deleted")))
        })?;
        self.backup.history.expect_topic(deleted, id);
        if self.newest_image.deleted_tiered_topic(deleted).is_none_or(|topic| topic.kept.is_none()) {
            self.sim.tally.note(Happening::TopicNotKept);
            return self.check_last_uploads();
        }
        self.advance(pause_ms)?;
        self.await_brokers()?;
        // Late batches of the first transaction protocol identify their topic by its name, and would add records.
        let keeps_name = name != TRANSACTIONAL && self.sim.random.per_mille(500);
        let names = format!("id:{} {}", deleted.0.simple(), if keeps_name { name.as_str() } else { "restored" });
        self.resume_faults(RESTORE_FAULTS_MS);
        self.request_restore(&names, id)?;
        if let Err(violation) = self.await_restore() {
            // Only a refusal may fail the restore, and the topic must then still be there for a second attempt.
            let message = self.newest_image.topic_restore().and_then(|restore| restore.messages.first());
            if violation.kind != ViolationKind::RestoreFailed
                || message.is_none_or(|text| !text.contains(REFUSAL_MESSAGE))
            {
                return Err(violation);
            }
            let second_id = self.new_topic_id();
            self.backup.history.expect_other_id(second_id);
            self.request_restore(&names, second_id)?;
            self.await_restore()?;
        }
        self.check_restored_topic()?;
        self.verify_backup(&RestoreChoice::default())
    }

    /// `names` contains the id of the deleted topic, and the name of the new one.
    fn request_restore(&mut self, names: &str, id: TopicId) -> Result<(), Violation> {
        let request = format!("{names} {}", id.0.simple());
        self.retry(|world| {
            if world.newest_image.topic_restore().is_some_and(|restore| restore.id == id) {
                return Ok(());
            }
            let settings = vec![(RESTORE_TOPIC.to_owned(), Some(request.clone()))];
            world.alter_settings(SettingsResource::Broker(BrokerSettingsScope::AllBrokers), settings);
            Err(Violation::new(ViolationKind::RestoreFailed, format!("the controller does not accept {request:?}")))
        })
    }
}
