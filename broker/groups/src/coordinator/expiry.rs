// SPDX-License-Identifier: Apache-2.0
//! Deletes expired offsets, offsets of deleted topics, and groups without members and offsets
//! (`OffsetExpirationConditionImpl` and `cleanupExpiredOffsets` in Kafka).
//!
//! A cleanup can produce any amount of tombstone data, so only one batch is in flight at a time. The queue lists only
//! the groups to examine. What to delete is decided when a batch is appended, because clients may use a group while it
//! waits in the queue.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use odradek_coordinator::ClusterMetadata;
use odradek_model::TopicId;
use tracing::info;

use super::journal_change::JournalChange;
use super::journalling::Completion;
use super::offset_value::OffsetValue;
use super::tombstones::Tombstones;
use super::{GroupCoordinator, GroupEffect, Phase, Timer};
use crate::group::Group;
use crate::modern::GroupKind;
use crate::records::CommittedOffset;
use crate::share::Share;

/// Pause after a failed append. Its cause, such as a missing replica, lasts for seconds, and each failure is logged.
const RETRY_BACKOFF_MS: i64 = 10_000;

/// What has to be deleted in a group.
#[derive(Clone, Debug)]
pub(super) enum Cleanup {
    /// Its expired offsets, and the group if nothing else is left.
    Expired { group: Arc<str> },
    /// Its offsets of a deleted topic.
    DeletedTopic { group: Arc<str>, topic: Arc<str>, id: TopicId },
}

/// The cleanups that are not complete.
#[derive(Debug, Default)]
pub(super) struct Cleanups {
    /// At most one for each group, and one for each deleted topic with offsets in a group.
    queue: VecDeque<Cleanup>,
    /// Whether a batch is in flight, or waits for its retry.
    is_busy: bool,
}

impl GroupCoordinator {
    /// Deletes the committed offsets of deleted topics, given by name and id. Offsets without a topic id match any id.
    pub fn topics_deleted(&mut self, topics: &[(&str, TopicId)]) -> Vec<GroupEffect> {
        if self.phase == Phase::Active {
            for (group, stored) in &self.offsets {
                for (name, id) in topics {
                    let Some((topic, _)) = stored.get_key_value(*name) else { continue };
                    let (group, topic) = (Arc::clone(group), Arc::clone(topic));
                    self.cleanups.queue.push_back(Cleanup::DeletedTopic { group, topic, id: *id });
                }
            }
            self.continue_cleanups();
        }
        self.take_effects()
    }

    /// Deletes the offsets of topics that do not exist, or exist with another id.
    pub(super) fn delete_offsets_of_missing_topics(&mut self, metadata: &dyn ClusterMetadata) {
        for (group, stored) in &self.offsets {
            for (topic, partitions) in stored {
                let current = metadata.topic(topic).map(|(id, _)| id);
                let ids = partitions.values().flat_map(OffsetValue::offsets).map(|offset| offset.topic_id);
                let is_deleted = |id: &TopicId| current.is_none_or(|current| !id.is_zero() && *id != current);
                for id in ids.filter(is_deleted).collect::<BTreeSet<_>>() {
                    let (group, topic) = (Arc::clone(group), Arc::clone(topic));
                    self.cleanups.queue.push_back(Cleanup::DeletedTopic { group, topic, id });
                }
            }
        }
        self.continue_cleanups();
    }

    pub(super) fn expire_offsets(&mut self) {
        // During a restore, the members that would keep their offsets alive cannot connect.
        let is_paused =
            self.metadata.as_ref().is_some_and(|metadata| metadata.is_restoring() || metadata.is_retention_paused());
        if self.cleanups.queue.is_empty() && !is_paused {
            self.cleanups.queue.extend(self.groups.keys().map(|id| Cleanup::Expired { group: Arc::clone(id) }));
            self.continue_cleanups();
        }
        self.schedule(Timer::Expiry, self.settings.offsets_retention_check_interval_ms);
    }

    /// Appends the next batch of tombstones, unless one is in flight.
    pub(super) fn continue_cleanups(&mut self) {
        if self.cleanups.is_busy || !self.bytes_in_flight.admits_any() {
            return;
        }
        let mut batch = Tombstones::default();
        let (mut contained, mut postponed) = (Vec::new(), Vec::new());
        while !batch.is_full()
            && let Some(cleanup) = self.cleanups.queue.pop_front()
        {
            let before = batch.bytes();
            match &cleanup {
                Cleanup::Expired { group } => self.collect_expired(group, &mut batch),
                // The tombstone of a request may fail. Its outcome continues the cleanups.
                Cleanup::DeletedTopic { group, topic, .. }
                    if self.partitions(group, topic).any(|(_, value)| value.is_being_deleted()) =>
                {
                    postponed.push(cleanup);
                    continue;
                }
                Cleanup::DeletedTopic { group, topic, id } => self.collect_of_topic(group, topic, *id, &mut batch),
            }
            if batch.is_full() {
                // It may have more tombstones.
                self.cleanups.queue.push_front(cleanup);
            } else if batch.bytes() > before {
                contained.push(cleanup);
            }
        }
        self.cleanups.queue.extend(postponed);
        if !batch.is_empty() {
            self.cleanups.is_busy = true;
            self.append(batch.into_changes(), Completion::Cleanups(contained));
        }
    }

    /// Handles the outcome of a batch.
    pub(super) fn complete_cleanups(&mut self, cleanups: Vec<Cleanup>, is_committed: bool) {
        if is_committed {
            self.cleanups.is_busy = false;
        } else {
            self.cleanups.queue.extend(cleanups);
            self.schedule(Timer::CleanupRetry, RETRY_BACKOFF_MS);
        }
    }

    pub(super) fn retry_cleanups(&mut self) {
        self.cleanups.is_busy = false;
        self.continue_cleanups();
    }

    fn partitions(&self, group: &str, topic: &str) -> impl Iterator<Item = (&i32, &OffsetValue)> + use<'_> {
        self.offsets.get(group).and_then(|topics| topics.get(topic)).into_iter().flatten()
    }

    /// A tombstone deletes all offsets of a partition, so a partition stays if it also has one of a newer topic.
    fn collect_of_topic(&self, group: &Arc<str>, topic: &Arc<str>, id: TopicId, batch: &mut Tombstones) {
        let is_deleted = |offset: &CommittedOffset| offset.topic_id.is_zero() || offset.topic_id == id;
        for (partition, value) in self.partitions(group, topic) {
            if batch.is_full() {
                return;
            }
            if value.offsets().next().is_some() && value.offsets().all(is_deleted) {
                batch.add_offset(group, topic, *partition);
            }
        }
    }

    fn collect_expired(&mut self, id: &Arc<str>, batch: &mut Tombstones) {
        let Some(group) = self.groups.get(id) else { return };
        if let Group::Share(group) = group
            && (Share::has_external_state(group.latest())
                || self.metadata.as_deref().is_some_and(|metadata| group.awaits_topic(metadata)))
        {
            return self.with_group::<Share>(id, |this, group| group.compare_table_with_topics(&this.context(id)));
        }
        if self.collect_expired_offsets(id, group, batch) && group.state().is_empty() {
            if let Some(empty_since) = group.empty_since() {
                // A member that was only paused must find its group: `GROUP_ID_NOT_FOUND` ends its client.
                let empty_ms = self.wall_ms.saturating_sub(empty_since);
                if empty_ms >= self.settings.offsets_retention_check_interval_ms {
                    info!(group = %id, "deleting group without members and offsets");
                    self.expire_modern_group(id);
                }
                return;
            }
            info!(group = %id, "deleting group without members and offsets");
            self.remove_group(id);
            if self.values.get(id).is_some_and(|value| value.latest().is_some()) {
                batch.add_group(id);
            }
        }
    }

    /// Adds tombstones of the group's expired offsets. Returns whether no offset remains after the batch.
    fn collect_expired_offsets(&self, id: &Arc<str>, group: &Group, batch: &mut Tombstones) -> bool {
        let mut have_all_expired = true;
        for (topic, partitions) in self.offsets.get(id).into_iter().flatten() {
            for (partition, value) in partitions {
                if batch.is_full() {
                    return false;
                }
                if value.transactional().next().is_some() {
                    // Neither the offset nor the group may be deleted while a transaction is open (KAFKA-19163).
                    have_all_expired = false;
                    continue;
                }
                let Some(offset) = value.latest() else { continue };
                if group.is_subscribed(topic) || !self.is_expired(group, offset) || self.is_mirrored(offset) {
                    have_all_expired = false;
                } else if let Some(renewed) = self.renew_after_mirroring(offset) {
                    let (group, topic, partition) = (Arc::clone(id), Arc::clone(topic), *partition);
                    batch.add_renewal(JournalChange::Offset { group, topic, partition, value: Some(renewed) });
                    have_all_expired = false;
                } else {
                    batch.add_offset(id, topic, *partition);
                }
            }
        }
        have_all_expired
    }

    /// The members that keep the offsets of a mirrored topic alive are in another cluster.
    fn is_mirrored(&self, offset: &CommittedOffset) -> bool {
        self.metadata.as_ref().is_some_and(|metadata| metadata.topic_mirror(offset.topic_id).is_some())
    }

    /// A mirror does not rewrite an unchanged offset, so the offset of an idle partition can be months old at a failover. When
    /// an offset from the time of a mirror would expire, it therefore loses its mark and gets one more period of retention.
    fn renew_after_mirroring(&self, offset: &CommittedOffset) -> Option<CommittedOffset> {
        let is_renewed = offset.mirror_mark.is_some() && self.metadata.as_ref()?.topic_name(offset.topic_id).is_some();
        is_renewed.then(|| CommittedOffset { commit_timestamp: self.wall_ms, mirror_mark: None, ..offset.clone() })
    }

    fn is_expired(&self, group: &Group, offset: &CommittedOffset) -> bool {
        let Some(base) = group.retention_start(offset) else { return false };
        match offset.expire_timestamp {
            Some(expire_timestamp) => self.wall_ms >= expire_timestamp,
            None => self.wall_ms.saturating_sub(base) >= self.offsets_retention_ms(),
        }
    }

    fn offsets_retention_ms(&self) -> i64 {
        let metadata = self.metadata.as_ref().filter(|_| !self.settings.is_offsets_retention_configured);
        let restored = metadata.and_then(|metadata| metadata.restored_offsets_retention_ms());
        restored.unwrap_or(self.settings.offsets_retention_ms)
    }

    /// Number of offsets, including commits in flight.
    pub fn offset_count(&self) -> usize {
        self.offsets
            .values()
            .flat_map(|topics| topics.values())
            .flat_map(|p| p.values())
            .filter(|value| value.latest().is_some())
            .count()
    }
}
