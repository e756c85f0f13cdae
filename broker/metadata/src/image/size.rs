// SPDX-License-Identifier: Apache-2.0
//! Measures the size of the metadata, so that the controller can limit it (docs/guides/operating.md, "Size of the
//! cluster").
//!
//! The size of an item is the length of its strings as they are stored, plus a fixed amount for its structures in
//! memory. An image occupies less than three times its size in memory, and its snapshot is at most about as large as
//! that size. Brokers and producer ids are not counted, since clients cannot add them. Neither are the ids of deleted
//! topics and the progress of restores, which have fixed bounds. The size depends only on the content of the image, not
//! on its history.

use odradek_model::{TopicId, TopicIdPartition, TopicOverrides};
use uuid::Uuid;

use super::{BrokerSettingsScope, Image, MirroredTopic, TopicImage};
use crate::Record;
use crate::records::{AclRecord, ClientQuotaRecord, MirrorRecord, RecordBody};

/// A topic is in three maps, and in an index for each of its brokers.
const TOPIC_BYTES: usize = 768;
/// Seven lists of brokers. Their lengths do not count: the replicas of each broker have a limit of their own.
pub(super) const PARTITION_BYTES: usize = 224;
/// A tiered state with objects, whether or not it has any yet, so that no commit of an upload exceeds a limit. It takes
/// about this much memory, and the bucket manager keeps up to two older versions.
pub(super) const TIERED_PARTITION_BYTES: usize = 256;
/// The names of a topic and of its account. It is less than [`TOPIC_BYTES`], so a deletion always shrinks the metadata.
pub(super) const DELETED_TIERED_TOPIC_BYTES: usize = 512;
/// The first setting of a topic allocates the node of a B-tree, of 540 bytes.
const SETTING_BYTES: usize = 256;
/// An entry in a set, which may be the only one of its resource.
const ACL_BYTES: usize = 256;
/// The node of a B-tree, of 900 bytes, and two keys.
const CREDENTIAL_BYTES: usize = 640;
/// An entry in a map, and the node of a B-tree.
const QUOTA_BYTES: usize = 256;
/// A mirror with six empty lists. It includes the source's cluster id, so that storing that id never exceeds a limit.
const MIRROR_BYTES: usize = 1024;
/// An entry in one of a mirror's lists, without its text.
const MIRROR_ENTRY_BYTES: usize = 24;
/// The state of a mirrored topic, its entry in the index, and the map that merges its own and its copied settings.
const MIRRORED_TOPIC_BYTES: usize = 512;

/// By how much a record changes the size.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct SizeChange {
    added: usize,
    removed: usize,
}

impl SizeChange {
    /// The size after the change.
    pub(crate) fn applied_to(self, size: usize) -> usize {
        (size + self.added).saturating_sub(self.removed)
    }

    /// An item of a fixed size, which exists or not before and after the record.
    fn of_item(bytes: usize, before: bool, after: bool) -> Self {
        Self { added: bytes * usize::from(after), removed: bytes * usize::from(before) }
    }

    fn of_setting(name: &str, before: Option<&String>, after: Option<&String>) -> Self {
        let size = |value: Option<&String>| value.map_or(0, |value| setting_size(name, value));
        Self { added: size(after), removed: size(before) }
    }
}

impl Image {
    /// The size of topics, partitions, settings, ACLs, credentials, quotas and mirrors, in bytes.
    pub fn size(&self) -> usize {
        self.size
    }

    /// The effect of a record on [`Self::size`]. Its topic need not exist yet.
    pub(crate) fn size_change(&self, record: &Record) -> SizeChange {
        let topic = |id: &[u8]| self.topic_by_id(TopicId(Uuid::from_slice(id).ok()?));
        match &record.body {
            RecordBody::Topic(record) => SizeChange { added: name_size(&record.name), removed: 0 },
            RecordBody::RemoveTopic(record) => {
                SizeChange { added: 0, removed: topic(&record.id).map_or(0, |topic| topic_size(topic)) }
            }
            RecordBody::Partition(record) => {
                let exists = self.partition_of(&record.topic_id, record.partition).is_some();
                SizeChange::of_item(PARTITION_BYTES, exists, true)
            }
            RecordBody::TopicSetting(record) => {
                let before = topic(&record.topic_id).and_then(|topic| topic.own_overrides().get(&record.name));
                SizeChange::of_setting(&record.name, before, record.value.as_ref())
            }
            RecordBody::BrokerSetting(record) => {
                let before = BrokerSettingsScope::of_record(record)
                    .and_then(|(scope, name)| self.broker_settings(scope)?.get(name));
                SizeChange::of_setting(&record.name, before, record.value.as_ref())
            }
            RecordBody::GroupSetting(record) => {
                let before = self.group_settings(&record.group_id).and_then(|settings| settings.get(&record.name));
                let size = |value: &String| record.group_id.len() + setting_size(&record.name, value);
                SizeChange { added: record.value.as_ref().map_or(0, size), removed: before.map_or(0, size) }
            }
            RecordBody::Acl(record) => SizeChange::of_item(acl_size(record), self.has_acl(record), !record.deleted),
            RecordBody::ScramCredential(record) => SizeChange {
                added: credential_size(&record.user, record.salt.len()),
                removed: self.present_credential_size(&record.user, record.mechanism),
            },
            RecordBody::RemoveScramCredential(record) => {
                SizeChange { added: 0, removed: self.present_credential_size(&record.user, record.mechanism) }
            }
            RecordBody::ClientQuota(record) => {
                SizeChange::of_item(quota_size(record), self.has_client_quota(record), record.value.is_some())
            }
            RecordBody::TieredPartition(record) => {
                let exists =
                    topic(&record.topic_id).is_some_and(|topic| topic.bucket_state(record.partition).is_some());
                SizeChange::of_item(TIERED_PARTITION_BYTES, exists, true)
            }
            RecordBody::TieredTopic(record) => {
                let new =
                    topic(&record.topic_id).map_or(0, |topic| topic.partitions.len() - topic.bucket_state_count());
                SizeChange { added: new * TIERED_PARTITION_BYTES, removed: 0 }
            }
            RecordBody::Mirror(record) => {
                let before = self.mirror(&record.name).map_or(0, |mirror| mirror_size(&mirror.fields()));
                SizeChange { added: mirror_size(record), removed: before }
            }
            RecordBody::RemoveMirror(record) => {
                let before = self.mirror_of(&record.id).map_or(0, |mirror| mirror_size(&mirror.fields()));
                SizeChange { added: 0, removed: before }
            }
            RecordBody::MirroredTopic(record) => SizeChange {
                added: mirrored_topic_size(MirroredTopic::from_record(record).ok().as_ref()),
                removed: mirrored_topic_size(topic(&record.topic_id).and_then(|topic| topic.mirror.as_deref())),
            },
            // A deleted topic is charged when its record is applied, since no limit ever rejects that record.
            RecordBody::DeletedTieredTopic(_)
            | RecordBody::ClusterRestore(_)
            | RecordBody::TopicRestore(_)
            | RecordBody::MirrorSyncPoint(_)
            | RecordBody::RecheckMirrors(_)
            | RecordBody::ControllerChange(_)
            | RecordBody::TieredCluster(_)
            | RecordBody::Cluster(_)
            | RecordBody::FeatureLevel(_)
            | RecordBody::RegisterBroker(_)
            | RecordBody::UnregisterBroker(_)
            | RecordBody::BrokerChange(_)
            | RecordBody::ProducerIds(_) => SizeChange::default(),
        }
    }

    /// The size of a group's settings.
    pub(super) fn group_size(&self, group_id: &str) -> usize {
        let settings = self.group_settings(group_id).into_iter().flatten();
        settings.map(|(name, value)| group_id.len() + setting_size(name, value)).sum()
    }

    /// The partition that a record names, if it exists.
    pub(crate) fn partition_of(&self, topic_id: &[u8], partition: i32) -> Option<&super::PartitionImage> {
        let topic = TopicId(Uuid::from_slice(topic_id).ok()?);
        self.partition(TopicIdPartition { topic, partition }).map(AsRef::as_ref)
    }

    fn present_credential_size(&self, user: &str, mechanism: i32) -> usize {
        let present = self.scram_credentials(user).into_iter().flatten();
        let same = present.filter(|(other, _)| i32::from(other.id()) == mechanism);
        same.map(|(_, credential)| credential_size(user, credential.salt.len())).sum()
    }
}

/// A topic without its partitions and settings. Its name is stored in two forms.
fn name_size(name: &str) -> usize {
    TOPIC_BYTES + 2 * name.len()
}

pub(super) fn topic_size(topic: &TopicImage) -> usize {
    let partitions = topic.partitions.len() * PARTITION_BYTES;
    let settings_and_states = settings_and_states_size(topic.own_overrides(), topic.bucket_state_count());
    name_size(&topic.name) + partitions + settings_and_states + mirrored_topic_size(topic.mirror.as_deref())
}

fn mirror_size(mirror: &MirrorRecord) -> usize {
    let MirrorRecord { bootstrap, included_topics, excluded_topics, included_groups, excluded_groups, reuse, .. } =
        mirror;
    let lists = [bootstrap, included_topics, excluded_topics, included_groups, excluded_groups, reuse];
    let entries = lists.into_iter().flat_map(|list| list.split_terminator(','));
    let entries: usize = entries.map(|entry| MIRROR_ENTRY_BYTES + entry.len()).sum();
    MIRROR_BYTES + mirror.name.len() + mirror.credentials.len() + entries
}

/// The end of a topic adds twelve bytes for each partition, but no limit ever rejects a promotion or a failover.
pub(super) fn mirrored_topic_size(mirror: Option<&MirroredTopic>) -> usize {
    let Some(mirror) = mirror else { return 0 };
    let settings = mirror.settings.iter().chain(&mirror.earlier_settings);
    let settings: usize = settings.map(|(name, value)| setting_size(name, value)).sum();
    let lists = size_of_val(mirror.ends.as_slice())
        + size_of_val(mirror.ended_epochs.as_slice())
        + size_of::<i32>() * mirror.may_miss_deletions.len();
    let failures: usize = mirror.failures.values().map(|reason| setting_size("", reason)).sum();
    MIRRORED_TOPIC_BYTES + mirror.mirror_name.len() + mirror.source_cluster_id.len() + settings + lists + failures
}

/// The part of a topic's size that remains while the topic is kept after its deletion.
pub(super) fn settings_and_states_size(overrides: &TopicOverrides, states: usize) -> usize {
    let settings: usize = overrides.iter().map(|(name, value)| setting_size(name, value)).sum();
    settings + states * TIERED_PARTITION_BYTES
}

fn setting_size(name: &str, value: &str) -> usize {
    SETTING_BYTES + name.len() + value.len()
}

/// The name is also the key of the index.
fn acl_size(acl: &AclRecord) -> usize {
    ACL_BYTES + 2 * acl.name.len() + acl.principal.len() + acl.host.len()
}

fn credential_size(user: &str, salt_bytes: usize) -> usize {
    CREDENTIAL_BYTES + user.len() + salt_bytes
}

fn quota_size(quota: &ClientQuotaRecord) -> usize {
    QUOTA_BYTES + quota.entity.iter().filter_map(|part| part.name.as_ref()).map(String::len).sum::<usize>()
}
