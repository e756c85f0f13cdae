// SPDX-License-Identifier: Apache-2.0
//! The mirrors of the cluster, and the index of their topics (docs/protocol/mirrors.md).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{
    MAX_MIRROR_NAMES, MAX_MIRRORS, MirrorId, MirrorSource, MirrorSpec, NamePatterns, SourceAuthentication, Timestamp,
    TopicId, TopicOverrides,
};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use uuid::Uuid;

use super::apply::{inconsistent, topic_key_prefix, uuid};
use super::size::SizeChange;
use super::{ApplyError, Image, MirrorState, MirroredTopic, TopicImage};
use crate::records::{
    MirrorRecord, MirrorSyncPointRecord, MirroredTopicRecord, RecheckMirrorsRecord, Record, RemoveMirrorRecord,
};

/// The most entries of [`MirrorImage::deleted_after_end`], which is also the most topics that a mirror lists. They take 320 KB.
const MAX_DELETED_AFTER_END: usize = 20_000;

/// A mirror, which copies topics and their groups' offsets from another cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorImage {
    pub id: MirrorId,
    pub name: String,
    pub spec: MirrorSpec,
    /// The encrypted credentials for the source; empty if it needs none.
    pub credentials: Bytes,
    /// The id that the source has reported first. It never changes, even if the addresses do.
    pub source_cluster_id: Option<String>,
    /// The latest stored time before which everything that the source had committed is also here.
    pub sync_point_ms: Option<Timestamp>,
    /// Rises with each change of [`Self::spec`] or [`Self::credentials`], and only then.
    pub revision: i64,
    /// The source's ids of the topics that this mirror has ended, and that were deleted here since. It never copies them again,
    /// or an application that recreates its topic would get the old records back.
    pub deleted_after_end: BTreeSet<TopicId>,
}

impl MirrorImage {
    /// The record that creates or replaces this mirror.
    pub fn record(&self) -> Record {
        self.fields().into()
    }

    pub(super) fn fields(&self) -> MirrorRecord {
        let MirrorSpec { source, topics, groups, bytes_per_second, is_paused, reuse } = &self.spec;
        MirrorRecord {
            id: Bytes::copy_from_slice(self.id.0.as_bytes()),
            name: self.name.clone(),
            revision: self.revision,
            bootstrap: source.bootstrap.join(","),
            tls: source.tls,
            authentication: source.authentication.name().to_owned(),
            credentials: self.credentials.clone(),
            included_topics: topics.include.join(","),
            excluded_topics: topics.exclude.join(","),
            included_groups: groups.include.join(","),
            excluded_groups: groups.exclude.join(","),
            reuse: reuse.join(","),
            bytes_per_second: *bytes_per_second,
            is_paused: *is_paused,
            source_cluster_id: self.source_cluster_id.clone(),
            sync_point_ms: self.sync_point_ms,
            deleted_after_end: self.deleted_after_end.iter().flat_map(|id| id.0.into_bytes()).collect(),
        }
    }

    fn from_record(record: &MirrorRecord) -> Result<Self, ApplyError> {
        let invalid = |reason: &str| inconsistent(format!("mirror {:.100}: {reason}", record.name));
        let list = |text: &str| match text {
            "" => Ok(Vec::new()),
            _ if text.split(',').count() > MAX_MIRROR_NAMES => Err(invalid("a list has too many entries")),
            _ if text.split(',').any(str::is_empty) => Err(invalid("a list has an empty entry")),
            _ => Ok(text.split(',').map(str::to_owned).collect()),
        };
        let authentication = SourceAuthentication::from_name(&record.authentication)
            .ok_or_else(|| invalid("the kind of authentication is unknown"))?;
        let (deleted, []) = record.deleted_after_end.as_chunks::<16>() else {
            return Err(invalid("the list of deleted topics is malformed"));
        };
        Ok(Self {
            id: MirrorId(uuid(&record.id)?),
            name: record.name.clone(),
            spec: MirrorSpec {
                source: MirrorSource { bootstrap: list(&record.bootstrap)?, tls: record.tls, authentication },
                topics: NamePatterns {
                    include: list(&record.included_topics)?,
                    exclude: list(&record.excluded_topics)?,
                },
                groups: NamePatterns {
                    include: list(&record.included_groups)?,
                    exclude: list(&record.excluded_groups)?,
                },
                bytes_per_second: record.bytes_per_second,
                is_paused: record.is_paused,
                reuse: list(&record.reuse)?,
            },
            credentials: record.credentials.clone(),
            source_cluster_id: record.source_cluster_id.clone(),
            sync_point_ms: record.sync_point_ms,
            revision: record.revision,
            deleted_after_end: deleted.iter().map(|id| TopicId(Uuid::from_bytes(*id))).collect(),
        })
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Mirrors {
    by_name: RedBlackTreeMapSync<String, Arc<MirrorImage>>,
    /// The topics that have a [`TopicImage::mirror`].
    pub(super) topics: RedBlackTreeSetSync<TopicId>,
}

impl TopicImage {
    /// Whether the topic is read-only, because only a mirror may append to it.
    pub fn is_mirrored(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.state.is_read_only())
    }

    /// The settings that clients have given the topic, without those that a mirror has copied.
    pub fn own_overrides(&self) -> &TopicOverrides {
        self.own_overrides.as_ref().unwrap_or(&self.overrides)
    }

    /// Changes one of the topic's own settings. Deleting it uncovers the copied value, if there is one.
    pub(super) fn set_own_override(&mut self, name: &str, value: Option<&String>) {
        if let Some(own) = &mut self.own_overrides {
            set_override(own, name, value);
        }
        let copied = self.mirror.as_ref().and_then(|mirror| mirror.applied_settings().get(name));
        set_override(&mut self.overrides, name, value.or(copied));
    }

    fn set_mirror(&mut self, mirror: MirroredTopic) {
        let own = self.own_overrides.get_or_insert_with(|| Arc::clone(&self.overrides));
        let (old, new) = (self.mirror.as_ref().map(|old| old.applied_settings()), mirror.applied_settings());
        for name in old.into_iter().flatten().chain(new).map(|(name, _)| name) {
            if !own.contains_key(name) && self.overrides.get(name) != new.get(name) {
                set_override(&mut self.overrides, name, new.get(name));
            }
        }
        self.mirror = Some(Arc::new(mirror));
    }
}

fn set_override(overrides: &mut Arc<TopicOverrides>, name: &str, value: Option<&String>) {
    match value {
        Some(value) => Arc::make_mut(overrides).insert(name.to_owned(), value.clone()),
        None => Arc::make_mut(overrides).remove(name),
    };
}

impl Image {
    /// The mirrors in the order of their names.
    pub fn mirrors(&self) -> impl Iterator<Item = &Arc<MirrorImage>> {
        self.mirrors.by_name.values()
    }

    /// A mirror by name.
    pub fn mirror(&self, name: &str) -> Option<&Arc<MirrorImage>> {
        self.mirrors.by_name.get(name)
    }

    /// A mirror by id; `None` if it was deleted.
    pub fn mirror_by_id(&self, id: MirrorId) -> Option<&Arc<MirrorImage>> {
        self.mirrors().find(|mirror| mirror.id == id)
    }

    /// The other mirror whose refusal of a topic keeps `mirror` from checking it. A topic remembers only its last refusal, so two
    /// mirrors would otherwise block its producers in turns. Only a mirror that alone names the topic under `reuse` may check it.
    pub fn other_refusing_mirror(&self, mirror: &MirrorImage, topic: &TopicImage) -> Option<&MirrorImage> {
        let refused =
            topic.mirror.as_ref().filter(|old| old.state == MirrorState::Refused && old.mirror_id != mirror.id)?;
        let other = self.mirror_by_id(refused.mirror_id)?;
        let reuses = |mirror: &MirrorImage| mirror.spec.reuse.iter().any(|name| name == topic.name.as_str());
        (other.spec.topics.matches_topic(&topic.name) && (reuses(other) || !reuses(mirror))).then_some(other)
    }

    /// The topics that a mirror copies, has ended or has refused, in the order of their ids. The cost is proportional to
    /// their number.
    pub fn mirrored_topics(&self) -> impl Iterator<Item = (&Arc<TopicImage>, &MirroredTopic)> {
        let topics = self.mirrors.topics.iter().filter_map(|id| self.topics.get(id));
        topics.filter_map(|topic| Some((topic, topic.mirror.as_deref()?)))
    }

    /// The record that has all mirrored topics checked again, if there are any. Lost metadata may have promoted one of
    /// them, so that its logs continue with records of local producers.
    pub fn recheck_mirrored_topics(&self) -> Option<Record> {
        let is_needed = self.mirrored_topics().any(|(topic, _)| topic.is_mirrored());
        is_needed.then(|| RecheckMirrorsRecord { topic_id: None }.into())
    }

    pub(super) fn change_mirror(&mut self, record: &MirrorRecord, unknown: &Bytes) -> Result<(), ApplyError> {
        let mirror = MirrorImage::from_record(record)?;
        if self.mirrors().any(|other| (other.id == mirror.id) != (other.name == mirror.name)) {
            return Err(inconsistent(format!("another mirror has the name or the id of mirror {}", mirror.id)));
        }
        if self.mirror(&mirror.name).is_none() && self.mirrors.by_name.size() >= MAX_MIRRORS {
            return Err(inconsistent(format!("there are more than {MAX_MIRRORS} mirrors")));
        }
        self.keep_unknown("Mirror", &mirror.name, unknown);
        self.mirrors.by_name.insert_mut(mirror.name.clone(), Arc::new(mirror));
        Ok(())
    }

    pub(super) fn remove_mirror(&mut self, record: &RemoveMirrorRecord) -> Result<(), ApplyError> {
        let mirror = self.mirror_of(&record.id)?;
        self.keep_unknown("Mirror", &mirror.name, &Bytes::new());
        self.mirrors.by_name.remove_mut(&mirror.name);
        Ok(())
    }

    /// Takes a deleted topic out of the index.
    pub(super) fn remove_mirrored_topic(&mut self, topic: &TopicImage) {
        self.mirrors.topics.remove_mut(&topic.id);
        if let Some(old) = topic.mirror.as_deref().filter(|old| matches!(old.state, MirrorState::Ended(_)))
            && let Some(mirror) = self.mirror_by_id(old.mirror_id)
            && mirror.deleted_after_end.len() < MAX_DELETED_AFTER_END
        {
            let mut mirror = MirrorImage::clone(mirror);
            mirror.deleted_after_end.insert(old.source_topic_id);
            self.mirrors.by_name.insert_mut(mirror.name.clone(), Arc::new(mirror));
        }
    }

    pub(super) fn mirror_of(&self, id: &Bytes) -> Result<Arc<MirrorImage>, ApplyError> {
        let id = MirrorId(uuid(id)?);
        self.mirror_by_id(id).cloned().ok_or_else(|| inconsistent(format!("no mirror has the id {id}")))
    }

    pub(super) fn change_mirrored_topic(
        &mut self,
        record: &MirroredTopicRecord,
        unknown: &Bytes,
        size_change: SizeChange,
    ) -> Result<(), ApplyError> {
        let id = self.topic_of(&record.topic_id)?.id;
        let mirror =
            MirroredTopic::from_record(record).map_err(|reason| inconsistent(format!("topic {id}: {reason}")))?;
        let topic = self.set_mirrored_topic(id, mirror);
        let account = topic.account.clone();
        self.account_totals.update(&account, |totals| totals.size = size_change.applied_to(totals.size));
        self.mirrors.topics.insert_mut(id);
        self.keep_unknown("MirroredTopic", &topic_key_prefix(id), unknown);
        Ok(())
    }

    fn set_mirrored_topic(&mut self, id: TopicId, mirror: MirroredTopic) -> &mut TopicImage {
        self.recent_changes.add(self.end_offset, id);
        let topic = Arc::make_mut(self.topics.get_mut(&id).expect("the caller has found the topic"));
        topic.set_mirror(mirror);
        topic
    }

    pub(super) fn store_sync_point(&mut self, record: &MirrorSyncPointRecord) -> Result<(), ApplyError> {
        let mut mirror = self.mirror_of(&record.mirror_id)?;
        let (ids, []) = record.topic_ids.as_chunks::<16>() else {
            return Err(inconsistent("the list of topic ids is malformed".to_owned()));
        };
        for id in ids.iter().map(|id| TopicId(Uuid::from_bytes(*id))) {
            let old = self.topics.get(&id).and_then(|topic| topic.mirror.as_deref());
            if let Some(old) = old.filter(|old| old.mirror_id == mirror.id && old.state.is_copied()) {
                self.set_mirrored_topic(id, MirroredTopic { synced_ms: Some(record.at_ms), ..old.clone() });
            }
        }
        self.forget_changes_of_several_topics(ids.len());
        Arc::make_mut(&mut mirror).sync_point_ms = Some(record.at_ms);
        self.mirrors.by_name.insert_mut(mirror.name.clone(), mirror);
        Ok(())
    }

    pub(super) fn recheck_mirrors(&mut self, record: &RecheckMirrorsRecord) -> Result<(), ApplyError> {
        match &record.topic_id {
            Some(id) => {
                let id = self.topic_of(id)?.id;
                self.recheck_topic(id);
            }
            None => self.recheck_all_topics(),
        }
        Ok(())
    }

    /// The sync points are dropped as well, since the logs may have been lost together with the metadata.
    pub(super) fn recheck_all_topics(&mut self) {
        let ids = self.mirrors.topics.clone();
        ids.iter().for_each(|id| self.recheck_topic(*id));
        self.forget_changes_of_several_topics(ids.size());
        for mirror in self.mirrors.by_name.clone().values() {
            let mirror = MirrorImage { sync_point_ms: None, ..MirrorImage::clone(mirror) };
            self.mirrors.by_name.insert_mut(mirror.name.clone(), Arc::new(mirror));
        }
    }

    /// The new leader epochs stop the appends in flight, and make the controller ignore the results of earlier checks.
    fn recheck_topic(&mut self, id: TopicId) {
        let Some(mirror) = self.topics.get(&id).and_then(|topic| topic.mirror.as_ref()?.rechecked()) else { return };
        let topic = self.set_mirrored_topic(id, mirror);
        for index in 0..topic.partitions.len() {
            let partition = Arc::make_mut(&mut topic.partitions[index]);
            partition.leader_epoch = partition.leader_epoch.saturating_add(1);
            partition.partition_epoch = partition.partition_epoch.saturating_add(1);
        }
    }

    /// The list of recent changes expects one topic for each record. Without the list, brokers compare all topics once.
    fn forget_changes_of_several_topics(&mut self, count: usize) {
        if count > 1 {
            self.recent_changes.clear();
        }
    }

    /// Adds the records for a snapshot. They have to follow the records of the topics.
    pub(super) fn mirror_records(&self, records: &mut Vec<Record>) {
        records.extend(self.mirrors().map(|mirror| self.with_unknown("Mirror", mirror.name.clone(), mirror.record())));
        for (topic, mirror) in self.mirrored_topics() {
            records.push(self.with_unknown("MirroredTopic", topic_key_prefix(topic.id), mirror.record(topic.id)));
        }
    }
}
