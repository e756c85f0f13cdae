// SPDX-License-Identifier: Apache-2.0
//! Converts an image to the shortest list of records that reproduces it, including fields that this version does not
//! know.

use std::borrow::Borrow;

use bytes::Bytes;
use odradek_model::{BrokerId, ControllerEpoch, Offset};
use odradek_security::acl::Acl;

use super::apply::{acl_key, broker_setting_key, setting_key};
use super::{ApplyError, BrokerImage, Doubt, Image, LastKnownReplica, PartitionImage, TopicImage};
use crate::records::{
    AclRecord, ClusterRecord, ControllerChangeRecord, DoubtedReplicaRecord, EndpointRecord, FeatureLevelRecord,
    LastKnownReplicaRecord, PartitionRecord, ProducerIdsRecord, Record, RegisterBrokerRecord, TopicRecord,
    TopicSettingRecord,
};

impl Image {
    /// The records that turn the empty image into this one. The order is fixed, so equal images give equal bytes.
    pub fn to_records(&self) -> Vec<Record> {
        let mut records = Vec::new();
        let singleton = |kind: &'static str, record: Record| self.with_unknown(kind, String::new(), record);
        if let Some(controller) = self.controller() {
            let record = ControllerChangeRecord {
                controller_epoch: controller.epoch,
                broker_id: controller.broker_id.0,
                incarnation: controller.incarnation.clone(),
                // The other records contain the effect of the exclusion.
                excluded_voters: Vec::new(),
            };
            records.push(singleton("ControllerChange", record.into()));
        }
        if let Some(cluster_id) = self.cluster_id() {
            let record = ClusterRecord {
                cluster_id: cluster_id.as_str().to_owned(),
                deleted_topic_ids: self.deleted_topics.encode(),
            };
            records.push(singleton("Cluster", record.into()));
        }
        if self.feature_level > 0 {
            records.push(singleton("FeatureLevel", FeatureLevelRecord { level: self.feature_level }.into()));
        }
        records.extend(self.brokers().map(|broker| broker_record(broker)));
        self.setting_and_security_records(&mut records);
        for topic in self.topics() {
            self.topic_records(topic, &mut records);
        }
        self.tiered_topic_records(&mut records);
        self.mirror_records(&mut records);
        self.bucket_records(&mut records);
        self.restore_records(&mut records);
        if self.next_producer_id > 0 {
            let record = ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id: self.next_producer_id };
            records.push(singleton("ProducerIds", record.into()));
        }
        records
    }

    /// Builds the image from the records of a snapshot that covers the log up to `end_offset`.
    ///
    /// # Errors
    /// Returns [`ApplyError::InconsistentRecord`] if a record contradicts the earlier ones, and
    /// [`ApplyError::NewerFeatureLevel`] if it sets a feature level that this version does not support.
    pub fn from_records(
        records: impl IntoIterator<Item: Borrow<Record>>,
        end_offset: Offset,
        epoch: ControllerEpoch,
        highest_broker_epoch: i64,
    ) -> Result<Self, ApplyError> {
        let mut image = Self::empty();
        for record in records {
            image.apply_mut(epoch, record.borrow())?;
        }
        image.end_offset = end_offset;
        // The offsets in the log are not those of these records.
        image.recent_changes.clear();
        image.epoch = epoch;
        image.highest_broker_epoch = image.highest_broker_epoch.max(highest_broker_epoch);
        Ok(image)
    }

    /// Adds the records of the settings of brokers and groups, and of subscriptions, ACLs, credentials and quotas.
    pub(crate) fn setting_and_security_records(&self, records: &mut Vec<Record>) {
        self.broker_setting_records(records);
        records.extend(self.acls.iter().map(|acl| self.with_unknown("Acl", acl_key(acl), acl_record(acl, false))));
        self.scram_credential_records(records);
        self.client_quota_records(records);
        self.group_setting_records(records);
    }

    fn broker_setting_records(&self, records: &mut Vec<Record>) {
        for (of, settings) in &self.broker_settings {
            for (name, value) in settings.as_ref() {
                let record = of.record(name, Some(value.clone()));
                let key = broker_setting_key(record.broker_id, &record.name);
                records.push(self.with_unknown("BrokerSetting", key, record.into()));
            }
        }
    }

    fn topic_records(&self, topic: &TopicImage, records: &mut Vec<Record>) {
        let id = Bytes::copy_from_slice(topic.id.0.as_bytes());
        let record = Record::from(TopicRecord {
            id: id.clone(),
            name: topic.name.to_string(),
            always_flushed: topic.always_flushed,
            account: topic.account.name().map(str::to_owned),
        });
        records.push(Record { unknown: topic.unknown.clone(), ..record });
        for (name, value) in topic.own_overrides() {
            let record = TopicSettingRecord { topic_id: id.clone(), name: name.clone(), value: Some(value.clone()) };
            records.push(self.with_unknown("TopicSetting", setting_key(topic.id, name), record.into()));
        }
        for (index, partition) in topic.partitions.iter().enumerate() {
            records.push(partition_record(&id, index as i32, partition));
        }
    }

    pub(super) fn with_unknown(&self, kind: &'static str, key: String, record: Record) -> Record {
        let unknown = self.unknown.get(&(kind, key)).cloned().unwrap_or_default();
        Record { unknown, ..record }
    }
}

/// The record that creates or deletes an ACL.
pub(crate) fn acl_record(acl: &Acl, deleted: bool) -> Record {
    let record = AclRecord {
        resource: acl.resource.id().into(),
        pattern: acl.pattern.id().into(),
        name: acl.name.clone(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.id().into(),
        permission: acl.permission.id().into(),
        deleted,
    };
    record.into()
}

fn broker_record(broker: &BrokerImage) -> Record {
    let endpoint = |e: &super::Endpoint| EndpointRecord {
        listener: e.listener.clone(),
        host: e.host.clone(),
        port: u32::from(e.port),
        security_protocol: i32::from(e.security_protocol),
    };
    let record = Record::from(RegisterBrokerRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch,
        incarnation: Bytes::copy_from_slice(broker.incarnation.as_bytes()),
        directory_id: Bytes::copy_from_slice(broker.directory_id.0.as_bytes()),
        endpoints: broker.endpoints.iter().map(endpoint).collect(),
        rack: broker.rack.clone(),
        boot_id: broker.boot_id.clone(),
        fenced: broker.fenced,
        registered_at: Some(broker.registered_at),
        shutting_down_at: broker.shutting_down_at,
        cordoned: broker.cordoned,
        supported_feature_level: broker.supported_feature_level,
        version: broker.version.clone(),
        log_dir: broker.log_dir.clone(),
        max_replicas: broker.capacity.max_replicas,
        max_metadata_bytes: broker.capacity.max_metadata_bytes,
        // An unfenced registration implies it.
        last_unfenced_registration: broker.last_unfenced_registration.filter(|_| broker.fenced),
    });
    Record { unknown: broker.unknown.clone(), ..record }
}

pub(crate) fn last_known_record(replica: &LastKnownReplica) -> LastKnownReplicaRecord {
    LastKnownReplicaRecord {
        broker_id: replica.broker.0,
        was_leader: replica.was_leader,
        left_at_epoch: replica.left_at.epoch,
        left_at_end: replica.left_at.end,
    }
}

pub(crate) fn doubted_record((broker, doubt): &(BrokerId, Doubt)) -> DoubtedReplicaRecord {
    let unconfirmed_since = match doubt {
        Doubt::Unconfirmed { since } => Some(*since),
        Doubt::OlderCopy => None,
    };
    DoubtedReplicaRecord { broker_id: broker.0, unconfirmed_since }
}

/// The record for this state of a partition.
pub(crate) fn partition_record(topic_id: &Bytes, partition: i32, image: &PartitionImage) -> Record {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
    let record = Record::from(PartitionRecord {
        topic_id: topic_id.clone(),
        partition,
        replicas: ids(&image.replicas),
        isr: ids(&image.isr),
        leader: image.leader.map_or(-1, |leader| leader.0),
        leader_epoch: image.leader_epoch,
        partition_epoch: image.partition_epoch,
        elr: ids(&image.elr),
        adding: ids(&image.adding),
        removing: ids(&image.removing),
        recovering: image.recovering,
        lost_logs: ids(&image.lost_logs),
        last_known_isr: image.last_known_isr.iter().map(last_known_record).collect(),
        doubted: image.doubted.iter().map(doubted_record).collect(),
        unclean_epoch: Some(image.unclean_epoch).filter(|epoch| *epoch != image.leader_epoch),
        leader_since: Some(image.leader_since).filter(|epoch| *epoch != image.leader_epoch),
        successors: image.hand_over.as_ref().map_or_else(Vec::new, |hand_over| ids(&hand_over.successors)),
        is_hand_over_required: image.hand_over.as_ref().is_some_and(|hand_over| hand_over.is_required),
    });
    Record { unknown: image.unknown.clone(), ..record }
}
