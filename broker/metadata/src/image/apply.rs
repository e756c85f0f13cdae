// SPDX-License-Identifier: Apache-2.0
//! Applies records to the image. Applying the same records always gives the same image.

use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{
    Account, BrokerEpoch, BrokerId, ClusterId, ControllerEpoch, DirectoryId, LogPosition, TopicId, TopicIdPartition,
    TopicName,
};
use odradek_security::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use rpds::VectorSync;
use thiserror::Error;
use uuid::Uuid;

use super::size::{PARTITION_BYTES, SizeChange, topic_size};
use super::{
    BrokerCapacity, BrokerImage, BrokerSettingsScope, ControllerImage, Doubt, Endpoint, FLUSH_EACH, FLUSH_MESSAGES,
    HandOver, Image, LastKnownReplica, PartitionImage, TopicImage,
};
use crate::SUPPORTED_FEATURE_LEVEL;
use crate::records::{
    AclRecord, BrokerChangeRecord, BrokerSettingRecord, ClusterRecord, ControllerChangeRecord, DoubtedReplicaRecord,
    LastKnownReplicaRecord, PartitionRecord, ProducerIdsRecord, Record, RecordBody, RegisterBrokerRecord, TopicRecord,
    TopicSettingRecord, UnregisterBrokerRecord,
};

/// Why a record cannot be applied: the log is corrupt or was written by a newer version. No record is skipped.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum ApplyError {
    /// A newer version has finalised an upgrade.
    #[error("the cluster's feature level is {found}, this version supports up to {SUPPORTED_FEATURE_LEVEL}")]
    NewerFeatureLevel {
        /// The level of the record.
        found: u32,
    },
    /// The record contradicts the image.
    #[error("the metadata record {kind} contradicts the earlier records: {reason}")]
    InconsistentRecord {
        /// The kind of record.
        kind: &'static str,
        /// The contradiction.
        reason: String,
    },
}

/// Returns a new image with one more record, which has the controller epoch `epoch`.
///
/// # Errors
/// Returns [`ApplyError::InconsistentRecord`] if a record contradicts the earlier ones, and
/// [`ApplyError::NewerFeatureLevel`] if it sets a feature level that this version does not support.
pub fn apply(image: &Image, epoch: ControllerEpoch, record: &Record) -> Result<Image, ApplyError> {
    let mut next = image.clone();
    next.apply_mut(epoch, record)?;
    Ok(next)
}

impl Image {
    /// Applies one record in place, without affecting clones. After an error the image is unchanged.
    ///
    /// # Errors
    /// Returns [`ApplyError::InconsistentRecord`] if a record contradicts the earlier ones, and
    /// [`ApplyError::NewerFeatureLevel`] if it sets a feature level that this version does not support.
    pub fn apply_mut(&mut self, epoch: ControllerEpoch, record: &Record) -> Result<(), ApplyError> {
        let unknown = &record.unknown;
        let size_change = self.size_change(record);
        match &record.body {
            RecordBody::ControllerChange(r) => {
                self.controller_change(r, unknown);
                Ok(())
            }
            RecordBody::Cluster(r) => self.cluster(r, unknown),
            RecordBody::FeatureLevel(r) => self.set_feature_level(r.level, unknown),
            RecordBody::RegisterBroker(r) => self.register_broker(r, unknown),
            RecordBody::Topic(r) => self.create_topic(r, unknown),
            RecordBody::RemoveTopic(r) => self.remove_topic(&r.id),
            RecordBody::Partition(r) => self.change_partition(epoch, r, unknown),
            RecordBody::TopicSetting(r) => self.topic_setting(r, unknown, size_change),
            RecordBody::ProducerIds(r) => self.producer_ids(r, unknown),
            RecordBody::UnregisterBroker(r) => self.unregister_broker(r),
            RecordBody::BrokerChange(r) => self.change_broker(r),
            RecordBody::BrokerSetting(r) => self.broker_setting(r, unknown),
            RecordBody::GroupSetting(r) => {
                self.change_group_setting(r, unknown);
                Ok(())
            }
            RecordBody::Acl(r) => self.change_acl(r, unknown),
            RecordBody::ScramCredential(r) => self.set_scram_credential(r, unknown),
            RecordBody::RemoveScramCredential(r) => self.remove_scram_credential(r),
            RecordBody::ClientQuota(r) => self.change_client_quota(r, unknown),
            RecordBody::TieredPartition(r) => self.change_tiered_partition(r, unknown),
            RecordBody::TieredTopic(r) => self.switch_tiering(r),
            RecordBody::DeletedTieredTopic(r) => self.change_deleted_tiered_topic(r, unknown),
            RecordBody::TieredCluster(r) => self.change_bucket(r, unknown),
            RecordBody::ClusterRestore(r) => self.change_cluster_restore(r, unknown),
            RecordBody::TopicRestore(r) => self.change_topic_restore(r, unknown),
            RecordBody::Mirror(r) => self.change_mirror(r, unknown),
            RecordBody::RemoveMirror(r) => self.remove_mirror(r),
            RecordBody::MirroredTopic(r) => self.change_mirrored_topic(r, unknown, size_change),
            RecordBody::MirrorSyncPoint(r) => self.store_sync_point(r),
            RecordBody::RecheckMirrors(r) => self.recheck_mirrors(r),
        }
        .map_err(|error| match error {
            ApplyError::InconsistentRecord { reason, .. } => {
                ApplyError::InconsistentRecord { kind: record.body.name(), reason }
            }
            newer @ ApplyError::NewerFeatureLevel { .. } => newer,
        })?;
        self.size = size_change.applied_to(self.size);
        self.end_offset += 1;
        self.epoch = epoch;
        Ok(())
    }

    fn controller_change(&mut self, record: &ControllerChangeRecord, unknown: &Bytes) {
        self.controller = Some(Arc::new(ControllerImage {
            broker_id: BrokerId(record.broker_id),
            incarnation: record.incarnation.clone(),
            epoch: record.controller_epoch,
        }));
        self.keep_unknown("ControllerChange", "", unknown);
        if !record.excluded_voters.is_empty() {
            self.recheck_all_topics();
            self.reset_after_voter_exclusion();
            self.begin_conflict_after_voter_exclusion(record);
        }
    }

    fn cluster(&mut self, record: &ClusterRecord, unknown: &Bytes) -> Result<(), ApplyError> {
        let cluster_id = ClusterId::new(&record.cluster_id).map_err(|error| inconsistent(error.to_string()))?;
        if let Some(ours) = &self.cluster_id
            && *ours != cluster_id
        {
            return Err(inconsistent(format!("cluster id {cluster_id} after {ours}")));
        }
        self.cluster_id = Some(cluster_id);
        self.deleted_topics.add_encoded(&record.deleted_topic_ids);
        self.keep_unknown("Cluster", "", unknown);
        Ok(())
    }

    fn set_feature_level(&mut self, level: u32, unknown: &Bytes) -> Result<(), ApplyError> {
        if level > SUPPORTED_FEATURE_LEVEL {
            return Err(ApplyError::NewerFeatureLevel { found: level });
        }
        if level < self.feature_level {
            return Err(inconsistent(format!("feature level {level} after {}", self.feature_level)));
        }
        self.feature_level = level;
        self.keep_unknown("FeatureLevel", "", unknown);
        Ok(())
    }

    fn register_broker(&mut self, record: &RegisterBrokerRecord, unknown: &Bytes) -> Result<(), ApplyError> {
        let mut endpoints = Vec::with_capacity(record.endpoints.len());
        for endpoint in &record.endpoints {
            endpoints.push(Endpoint {
                listener: endpoint.listener.clone(),
                host: endpoint.host.clone(),
                port: u16::try_from(endpoint.port).map_err(|_| inconsistent(format!("port {}", endpoint.port)))?,
                security_protocol: i16::try_from(endpoint.security_protocol)
                    .map_err(|_| inconsistent(format!("security protocol {}", endpoint.security_protocol)))?,
            });
        }
        if record.broker_epoch <= self.highest_broker_epoch
            && self.brokers.values().any(|b| b.epoch == record.broker_epoch && b.id.0 != record.broker_id)
        {
            return Err(inconsistent(format!("broker epoch {} belongs to another broker", record.broker_epoch)));
        }
        let registered_at = record.registered_at.unwrap_or(self.end_offset);
        let broker = BrokerImage {
            id: BrokerId(record.broker_id),
            epoch: record.broker_epoch,
            incarnation: uuid(&record.incarnation)?,
            directory_id: DirectoryId(uuid(&record.directory_id)?),
            endpoints,
            rack: record.rack.clone(),
            boot_id: record.boot_id.clone(),
            fenced: record.fenced,
            registered_at,
            last_unfenced_registration: if record.fenced {
                record.last_unfenced_registration
            } else {
                Some(registered_at)
            },
            shutting_down_at: record.shutting_down_at,
            cordoned: record.cordoned,
            supported_feature_level: record.supported_feature_level,
            version: record.version.clone(),
            log_dir: record.log_dir.clone(),
            capacity: BrokerCapacity {
                max_replicas: record.max_replicas,
                max_metadata_bytes: record.max_metadata_bytes,
            },
            unknown: unknown.clone(),
        };
        self.highest_broker_epoch = self.highest_broker_epoch.max(broker.epoch);
        self.brokers.insert_mut(broker.id, Arc::new(broker));
        Ok(())
    }

    fn unregister_broker(&mut self, record: &UnregisterBrokerRecord) -> Result<(), ApplyError> {
        let broker = self.registered(record.broker_id, record.broker_epoch)?;
        self.brokers.remove_mut(&broker.id);
        Ok(())
    }

    fn change_broker(&mut self, record: &BrokerChangeRecord) -> Result<(), ApplyError> {
        let mut broker = self.registered(record.broker_id, record.broker_epoch)?;
        let changed = Arc::make_mut(&mut broker);
        changed.fenced = record.fenced.unwrap_or(changed.fenced);
        if !changed.fenced {
            changed.last_unfenced_registration = Some(changed.registered_at);
        }
        changed.cordoned = record.cordoned.unwrap_or(changed.cordoned);
        if record.shutting_down {
            changed.shutting_down_at = changed.shutting_down_at.or(Some(self.end_offset));
        }
        self.brokers.insert_mut(broker.id, broker);
        Ok(())
    }

    fn registered(&self, id: i32, epoch: BrokerEpoch) -> Result<Arc<BrokerImage>, ApplyError> {
        let broker = self.brokers.get(&BrokerId(id)).filter(|broker| broker.epoch == epoch);
        broker.cloned().ok_or_else(|| inconsistent(format!("broker {id} is not registered with epoch {epoch}")))
    }

    fn broker_setting(&mut self, record: &BrokerSettingRecord, unknown: &Bytes) -> Result<(), ApplyError> {
        let (of, name) = BrokerSettingsScope::of_record(record)
            .ok_or_else(|| inconsistent(format!("settings of broker {}", record.broker_id)))?;
        let mut settings = self.broker_settings.get(&of).cloned().unwrap_or_default();
        let changed = Arc::make_mut(&mut settings);
        match &record.value {
            Some(value) => changed.insert(name.to_owned(), value.clone()),
            None => changed.remove(name),
        };
        if changed.is_empty() {
            self.broker_settings.remove_mut(&of);
        } else {
            self.broker_settings.insert_mut(of, settings);
        }
        let unknown = if record.value.is_some() { unknown } else { &Bytes::new() };
        self.keep_unknown("BrokerSetting", &broker_setting_key(record.broker_id, &record.name), unknown);
        Ok(())
    }

    /// Whether the ACL of a record exists.
    pub(super) fn has_acl(&self, record: &AclRecord) -> bool {
        acl_of(record).is_ok_and(|acl| self.acls.contains(&acl))
    }

    fn change_acl(&mut self, record: &AclRecord, unknown: &Bytes) -> Result<(), ApplyError> {
        let acl = acl_of(record)?;
        let unknown = if record.deleted { &Bytes::new() } else { unknown };
        self.keep_unknown("Acl", &acl_key(&acl), unknown);
        if record.deleted {
            self.acls.remove(&acl);
        } else {
            self.acls.insert(acl);
        }
        Ok(())
    }

    fn create_topic(&mut self, record: &TopicRecord, unknown: &Bytes) -> Result<(), ApplyError> {
        let name = TopicName::new(&record.name).map_err(|error| inconsistent(error.to_string()))?;
        let id = TopicId(uuid(&record.id)?);
        if self.topic_ids.contains_key(&name) || self.topics.contains_key(&id) {
            return Err(inconsistent(format!("topic {name} with id {id} exists already")));
        }
        let topic = TopicImage {
            name: name.clone(),
            id,
            partitions: VectorSync::default(),
            overrides: Arc::default(),
            own_overrides: None,
            mirror: None,
            always_flushed: record.always_flushed,
            account: Account::from_name(record.account.as_deref()),
            tiered: None,
            unknown: unknown.clone(),
        };
        self.account_totals.update(&topic.account, |totals| totals.add_topic(&topic));
        self.topics.insert_mut(id, Arc::new(topic));
        self.recent_changes.add(self.end_offset, id);
        self.collision_forms.insert_mut(name.collision_form(), name.clone());
        self.topic_ids.insert_mut(name, id);
        Ok(())
    }

    fn remove_topic(&mut self, id: &Bytes) -> Result<(), ApplyError> {
        let topic = self.topic_of(id)?;
        self.partition_count -= topic.partitions.len();
        self.bucket_state_count -= topic.bucket_state_count();
        self.restoring_count -= topic.restoring_count();
        // From the end, so that the sorted lists of the index move no entries.
        for (index, partition) in topic.partitions.iter().enumerate().rev() {
            let key = TopicIdPartition { topic: topic.id, partition: index as i32 };
            self.indexes.update(key, Some(partition), None);
        }
        self.account_totals.update(&topic.account, |totals| {
            totals.size -= topic_size(&topic);
            for partition in &topic.partitions {
                totals.replace_replicas(&partition.replicas, &[]);
            }
        });
        self.topics.remove_mut(&topic.id);
        self.remove_mirrored_topic(&topic);
        self.deleted_topics.add(topic.id);
        self.recent_changes.add(self.end_offset, topic.id);
        self.topic_ids.remove_mut(&topic.name);
        self.collision_forms.remove_mut(&topic.name.collision_form());
        let settings: Vec<_> =
            self.unknown.keys().filter(|(_, key)| key.starts_with(&topic_key_prefix(topic.id))).cloned().collect();
        for key in settings {
            self.unknown.remove_mut(&key);
        }
        Ok(())
    }

    fn change_partition(
        &mut self,
        epoch: ControllerEpoch,
        record: &PartitionRecord,
        unknown: &Bytes,
    ) -> Result<(), ApplyError> {
        let id = TopicId(uuid(&record.topic_id)?);
        let topic = self.topics.get(&id).ok_or_else(|| inconsistent(format!("no topic has the id {id}")))?;
        let count = topic.partitions.len();
        let index = usize::try_from(record.partition)
            .ok()
            .filter(|index| *index <= count)
            .ok_or_else(|| inconsistent(format!("partition {} of {} with {count}", record.partition, topic.name)))?;
        let brokers = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
        let this_record = LogPosition { epoch, end: self.end_offset + 1 };
        let last_known = |replica: &LastKnownReplicaRecord| LastKnownReplica {
            broker: BrokerId(replica.broker_id),
            was_leader: replica.was_leader,
            left_at: match replica.left_at_end {
                0 => this_record,
                end => LogPosition { epoch: replica.left_at_epoch, end },
            },
        };
        let doubted = |replica: &DoubtedReplicaRecord| {
            let doubt = replica.unconfirmed_since.map_or(Doubt::OlderCopy, |since| Doubt::Unconfirmed { since });
            (BrokerId(replica.broker_id), doubt)
        };
        let old = topic.partitions.get(index).cloned();
        let leader = (record.leader >= 0).then_some(BrokerId(record.leader));
        let leader_since = match &old {
            Some(old) => (old.leader == leader).then_some(old.leader_since),
            None => record.leader_since.filter(|since| *since < record.leader_epoch),
        };
        let partition = Arc::new(PartitionImage {
            replicas: brokers(&record.replicas),
            isr: brokers(&record.isr),
            elr: brokers(&record.elr),
            leader,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            adding: brokers(&record.adding),
            removing: brokers(&record.removing),
            recovering: record.recovering,
            lost_logs: brokers(&record.lost_logs),
            last_known_isr: record.last_known_isr.iter().map(last_known).collect(),
            doubted: record.doubted.iter().map(doubted).collect(),
            unclean_epoch: record.unclean_epoch.unwrap_or(record.leader_epoch),
            leader_since: leader_since.unwrap_or(record.leader_epoch),
            hand_over: (!record.successors.is_empty()).then(|| {
                let successors = record.successors.iter().copied().map(BrokerId).collect();
                Box::new(HandOver { successors, is_required: record.is_hand_over_required })
            }),
            unknown: unknown.clone(),
        });
        partition
            .check(old.as_deref())
            .map_err(|reason| inconsistent(format!("partition {}-{index}: {reason}", topic.name)))?;
        self.indexes.update(
            TopicIdPartition { topic: id, partition: record.partition },
            old.as_deref(),
            Some(&partition),
        );
        let old_replicas = old.as_ref().map_or(&[][..], |old| &old.replicas);
        if old_replicas != partition.replicas {
            self.account_totals.update(&topic.account, |totals| {
                totals.size += usize::from(old.is_none()) * PARTITION_BYTES;
                totals.replace_replicas(old_replicas, &partition.replicas);
            });
        }
        drop(old);
        self.recent_changes.add(self.end_offset, id);
        // Copies the topic only if an older image shares it, so at most once per batch.
        let changed = Arc::make_mut(self.topics.get_mut(&id).expect("found above"));
        if index == count {
            changed.partitions.push_back_mut(partition);
            self.partition_count += 1;
        } else {
            changed.partitions[index] = partition;
        }
        Ok(())
    }

    fn topic_setting(
        &mut self,
        record: &TopicSettingRecord,
        unknown: &Bytes,
        size_change: SizeChange,
    ) -> Result<(), ApplyError> {
        let id = self.topic_of(&record.topic_id)?.id;
        // Copies the topic and its settings only if an older image shares them, so at most once per batch.
        let changed = Arc::make_mut(self.topics.get_mut(&id).expect("found above"));
        self.account_totals.update(&changed.account, |totals| totals.size = size_change.applied_to(totals.size));
        changed.set_own_override(&record.name, record.value.as_ref());
        // Never returns to true: a replica may have acknowledged records without an fsync in between.
        changed.always_flushed &= record.name != FLUSH_MESSAGES || record.value.as_deref() == Some(FLUSH_EACH);
        let unknown = if record.value.is_some() { unknown } else { &Bytes::new() };
        self.keep_unknown("TopicSetting", &setting_key(id, &record.name), unknown);
        self.recent_changes.add(self.end_offset, id);
        Ok(())
    }

    fn producer_ids(&mut self, record: &ProducerIdsRecord, unknown: &Bytes) -> Result<(), ApplyError> {
        if record.next_producer_id < self.next_producer_id {
            let (given, present) = (record.next_producer_id, self.next_producer_id);
            return Err(inconsistent(format!("next producer id {given} after {present}")));
        }
        self.next_producer_id = record.next_producer_id;
        self.keep_unknown("ProducerIds", "", unknown);
        Ok(())
    }

    pub(super) fn topic_of(&self, id: &Bytes) -> Result<Arc<TopicImage>, ApplyError> {
        let id = TopicId(uuid(id)?);
        self.topics.get(&id).cloned().ok_or_else(|| inconsistent(format!("no topic has the id {id}")))
    }

    pub(super) fn keep_unknown(&mut self, kind: &'static str, key: &str, unknown: &Bytes) {
        let key = (kind, key.to_owned());
        if unknown.is_empty() {
            self.unknown.remove_mut(&key);
        } else {
            self.unknown.insert_mut(key, unknown.clone());
        }
    }
}

impl PartitionImage {
    /// Checks the invariants of a state, and of the change from the previous state.
    fn check(&self, old: Option<&Self>) -> Result<(), &'static str> {
        let distinct_among = |some: &[BrokerId], all: &[BrokerId]| {
            some.iter().enumerate().all(|(i, broker)| all.contains(broker) && !some[..i].contains(broker))
        };
        let disjoint = |some: &[BrokerId], others: &[BrokerId]| some.iter().all(|broker| !others.contains(broker));
        let all = &self.replicas;
        let last_known: Vec<BrokerId> = self.last_known_isr.iter().map(|replica| replica.broker).collect();
        let invariants = [
            (!all.is_empty() && all.iter().all(|broker| broker.0 >= 0), "replicas are missing or negative"),
            (distinct_among(all, all), "a replica occurs twice"),
            (distinct_among(&self.isr, all), "the ISR is not a subset of the replicas"),
            (
                distinct_among(&self.elr, all) && disjoint(&self.elr, &self.isr),
                "the ELR is not a subset of the replicas outside the ISR",
            ),
            (self.leader.is_none_or(|leader| self.isr.contains(&leader)), "the leader is not in the ISR"),
            (
                self.hand_over.as_ref().is_none_or(|hand_over| {
                    distinct_among(&hand_over.successors, &self.isr)
                        && self.leader.is_some_and(|leader| !hand_over.successors.contains(&leader))
                }),
                "a successor is not an in-sync follower",
            ),
            (
                distinct_among(&self.adding, all) && distinct_among(&self.removing, all),
                "a broker without a replica is being added or removed",
            ),
            (disjoint(&self.adding, &self.removing), "a replica is both added and removed"),
            (distinct_among(&self.lost_logs, all), "a broker without a replica has a lost log"),
            (
                disjoint(&self.lost_logs, &self.isr) && disjoint(&self.lost_logs, &self.elr),
                "a replica with a lost log is in the ISR or the ELR",
            ),
            (
                distinct_among(&last_known, all) && disjoint(&last_known, &self.isr),
                "the last known ISR is not a subset of the replicas outside the ISR",
            ),
            (
                old.is_none_or(|old| {
                    old.leader_epoch <= self.leader_epoch && old.partition_epoch <= self.partition_epoch
                }),
                "its leader epoch or partition epoch falls",
            ),
            (
                old.is_none_or(|old| old.leader == self.leader || old.leader_epoch < self.leader_epoch),
                "the leader changes without a new leader epoch",
            ),
        ];
        invariants.iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, broken)| Err(*broken))
    }
}

fn acl_of(record: &AclRecord) -> Result<Acl, ApplyError> {
    fn value<T>(id: i32, from_id: impl Fn(i8) -> Option<T>, what: &str) -> Result<T, ApplyError> {
        let value = i8::try_from(id).ok().and_then(from_id);
        value.ok_or_else(|| inconsistent(format!("an ACL has the unknown {what} {id}")))
    }
    Ok(Acl {
        resource: value(record.resource, ResourceType::from_id, "resource type")?,
        pattern: value(record.pattern, PatternType::from_id, "pattern type")?,
        name: record.name.clone(),
        principal: record.principal.clone(),
        host: record.host.clone(),
        operation: value(record.operation, Operation::from_id, "operation")?,
        permission: value(record.permission, Permission::from_id, "permission")?,
    })
}

/// The prefix of all keys of a topic in [`Image::unknown`].
pub(super) fn topic_key_prefix(topic: TopicId) -> String {
    format!("{topic}/")
}

/// The key of a topic setting in [`Image::unknown`].
pub(super) fn setting_key(topic: TopicId, name: &str) -> String {
    format!("{topic}/{name}")
}

/// The key of a broker setting in [`Image::unknown`].
pub(super) fn broker_setting_key(broker: i32, name: &str) -> String {
    format!("{broker}/{name}")
}

/// The key of an ACL in [`Image::unknown`].
pub(super) fn acl_key(acl: &Acl) -> String {
    format!("{acl:?}")
}

pub(super) fn inconsistent(reason: String) -> ApplyError {
    ApplyError::InconsistentRecord { kind: "", reason }
}

pub(super) fn uuid(bytes: &Bytes) -> Result<Uuid, ApplyError> {
    Uuid::from_slice(bytes).map_err(|_| inconsistent(format!("an id has {} bytes, not 16", bytes.len())))
}
