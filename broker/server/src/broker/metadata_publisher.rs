// SPDX-License-Identifier: Apache-2.0
//! Applies a new metadata image to all parts of the broker, and then publishes it (`BrokerMetadataPublisher`).
use std::sync::Arc;

use odradek_coordinator_tasks::{LoadMode, MetadataChange};
use odradek_disk::DiskError;
use odradek_metadata::Image;
use odradek_model::{MANAGED_TOPICS, PartitionEpoch, TopicIdPartition};
use odradek_platform::health::{Phase, VitalThread};
use odradek_replication::MetadataDelta;

use super::Broker;
use crate::queues::leader::apply_group_settings;
use crate::restore::rules_out_restore;

/// Dynamic broker settings, of one broker or of all.
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LEADER_RATE: &str = "leader.replication.throttled.rate";

impl Broker {
    /// Opens all replicas at start, reports the progress, and publishes the image. Returns the replicas whose logs
    /// are damaged or missing, which the controller must know before it elects this broker. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if an I/O error prevents preparing the data directory, or if the process lacks file descriptors or memory
    /// for its logs.
    #[allow(clippy::needless_pass_by_value, reason = "callers do not need it afterwards")]
    pub fn recover(&self, image: Arc<Image>) -> Result<Vec<TopicIdPartition>, DiskError> {
        self.replica_manager.begin_recovery(&image)?;
        self.apply(&image, false);
        self.replica_manager.complete_recovery()
    }

    /// Applies a new image: opens, updates and deletes replicas, and publishes it. Blocks on the disk.
    #[allow(clippy::needless_pass_by_value, reason = "callers do not need it afterwards")]
    pub fn publish(&self, image: Arc<Image>) {
        self.publish_until(&image, || false);
    }

    /// As [`Self::publish`], but stops creating the logs of large topics once `has_newer_image` returns true. The call for
    /// the next image continues with them. Each call makes at least one step, so the logs are created even if images never
    /// stop arriving.
    pub fn publish_until(&self, image: &Arc<Image>, has_newer_image: impl Fn() -> bool) {
        self.apply(image, true);
        while self.create_next_logs() && !has_newer_image() {}
    }

    /// Returns false if no log was waiting for its creation.
    fn create_next_logs(&self) -> bool {
        let _one_at_a_time = self.publishing.lock();
        let has_created = self.replica_manager.create_next_logs();
        if has_created {
            // Wakes the requests and tasks that wait for the new replicas.
            self.replicas.metadata.set_applied(self.image().end_offset());
            self.platform.health.end_steps(VitalThread::MetadataPublisher);
        }
        has_created
    }

    fn apply(&self, image: &Arc<Image>, is_new: bool) {
        self.platform.health.begin_step(VitalThread::MetadataPublisher);
        let _one_at_a_time = self.publishing.lock();
        let before = self.image();
        let delta = MetadataDelta::new(self.id, &before, image, &self.settings);
        // The flag is set before a restore is published, and cleared after its end is published.
        if image.is_restoring() {
            self.platform.health.set_restoring(true);
        }
        self.clients.configure(image, self.id);
        let update_coordinators = || {
            self.update_throttles(image);
            self.client_quotas.set_quotas(image.client_quotas());
            if let Some(change) = MetadataChange::between(&before, image, self.id) {
                self.all_coordinators().for_each(|(_, coordinators)| coordinators.set_metadata(&change));
            }
            if delta.changes.iter().any(|change| MANAGED_TOPICS.contains(&change.topic.name.as_str())) {
                // During a start this broker may lead only after further images, and no clients are connected before all
                // are applied.
                let is_starting = self.platform.health.phase() == Phase::Starting;
                self.lead_coordinators(if is_starting { LoadMode::Blocking } else { LoadMode::Background });
            }
        };
        self.replicas.load.apply(&before, &delta, self.platform.clock.monotonic());
        self.replica_manager.apply(&delta, image, is_new, update_coordinators);
        if rules_out_restore(image) {
            self.platform.health.set_restoring(false);
        }
        if delta.brokers_changed {
            self.cluster.reconnect_clients_of_silent_brokers(&before, image);
        }
        if !delta.deleted_topics.is_empty() {
            let deleted: Vec<_> = delta.deleted_topics.iter().map(|topic| (&*topic.name, topic.id)).collect();
            for (kind, coordinators) in self.all_coordinators() {
                if let Some((_, id)) = deleted.iter().find(|(name, _)| *name == kind.topic()) {
                    coordinators.unload_topic(*id);
                }
            }
            self.groups.coordinators.topics_deleted(&deleted);
        }
        if image.group_settings_changed_since(&before) {
            let _runtime = self.platform.runtime.enter();
            apply_group_settings(&self.queues);
        }
        self.replicas.metadata.set_applied(image.end_offset());
        self.platform.health.end_steps(VitalThread::MetadataPublisher);
    }

    /// Starts and stops coordinators as this broker's replicas of their journals lead.
    fn lead_coordinators(&self, mode: LoadMode) {
        for (kind, coordinators) in self.all_coordinators() {
            if let Some(journals) = self.replicas.topic(kind.topic()) {
                coordinators.apply_leadership(&journals.partitions, mode);
            }
        }
    }

    fn update_throttles(&self, image: &Image) {
        let number = |name| self.settings.current_number(image, self.id, name);
        let rate = |name| u64::try_from(number(name)).ok().filter(|rate| *rate < i64::MAX as u64);
        self.replica_manager.replication.set_throttles(
            rate(FOLLOWER_RATE),
            rate(LEADER_RATE),
            self.platform.clock.monotonic(),
        );
    }

    /// See [`odradek_replication_tasks::ReplicaManager::replace_log`]. Blocks on the disk.
    pub(super) fn replace_log(&self, key: TopicIdPartition, partition_epoch: PartitionEpoch) -> bool {
        let _one_at_a_time = self.publishing.lock();
        let is_replaced = self.replica_manager.replace_log(key, partition_epoch);
        self.platform.health.end_steps(VitalThread::MetadataPublisher);
        is_replaced
    }

    /// Retries failed role changes, and opens replicas that have lacked resources. Blocks on the disk.
    pub fn retry_failed_changes(&self) {
        let _one_at_a_time = self.publishing.lock();
        let mut retried = self.replica_manager.retry_role_changes();
        retried.extend(self.replica_manager.retry_postponed_replicas());
        self.platform.health.end_steps(VitalThread::MetadataPublisher);
        // A journal may have a leader only now.
        let image = self.image();
        let journals = MANAGED_TOPICS.map(|name| image.topic(name).map(|topic| topic.id));
        if retried.iter().any(|key| journals.contains(&Some(key.topic))) {
            self.lead_coordinators(LoadMode::Background);
        }
    }
}
