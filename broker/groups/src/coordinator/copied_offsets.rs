// SPDX-License-Identifier: Apache-2.0
//! Stores the offsets that a mirror copies from another cluster.

use std::sync::Arc;

use odradek_coordinator::{ClusterMetadata, RequestToken};

use super::GroupCoordinator;
use super::journal_change::JournalChange;
use super::journalling::Completion;
use super::offset_value::OffsetValue;
use crate::error::{GroupError, Refusal};
use crate::group::{Group, match_group};
use crate::messages::{CopyOffsets, GroupResponse, PartitionCommit, TopicCommit};
use crate::mirror_mark::{MirrorMark, check_copying, has_members, used_by_client};
use crate::planted::PlantedBug;
use crate::records::{CommittedOffset, MAX_KEY_TEXT};

impl GroupCoordinator {
    pub(super) fn copy_offsets(&mut self, token: RequestToken, request: &CopyOffsets) {
        let id = &request.group_id;
        let checked = self.check_copy_target(id);
        let metadata = checked.and_then(|()| self.metadata.clone().ok_or(GroupError::CoordinatorLoadInProgress.into()));
        let (mut changes, outcome) = match metadata {
            Ok(metadata) => self.collect_copies(request, &*metadata),
            Err(refusal) => (Vec::new(), Err(refusal)),
        };
        if changes.is_empty() {
            return self.reply(token, GroupResponse::CopyOffsets(outcome));
        }
        match self.admit_offsets(id, &mut changes, false) {
            Ok(()) => _ = self.append(changes, Completion::Reply(token, GroupResponse::CopyOffsets(outcome))),
            Err(error) => self.reply(token, GroupResponse::CopyOffsets(Err(error.into()))),
        }
    }

    fn check_copy_target(&self, id: &str) -> Result<(), Refusal> {
        if id.len() > MAX_KEY_TEXT {
            return Err(GroupError::InvalidGroupId.into());
        }
        let Some(group) = self.groups.get(id) else { return Ok(()) };
        if matches!(group, Group::Share(_)) {
            return Err(Refusal::new(GroupError::GroupIdNotFound, "The group is a share group in this cluster."));
        }
        let is_joining = match_group!(group, {
            Classic(group) => !group.pending_join.is_empty(),
            Modern(group) => group.latest().size() > 0,
        });
        if group.size() > 0 || is_joining { Err(has_members()) } else { Ok(()) }
    }

    /// The offsets that have changed and may be stored, and the reason why others may not.
    fn collect_copies(
        &self,
        request: &CopyOffsets,
        metadata: &dyn ClusterMetadata,
    ) -> (Vec<JournalChange>, Result<(), Refusal>) {
        let (mut changes, mut not_copying, mut used_topic) = (Vec::new(), Ok(()), None);
        for topic in &request.topics {
            if let Err(refusal) = check_copying(metadata, request.mirror_id, topic.topic_id) {
                not_copying = Err(refusal);
                continue;
            }
            let client_mark = MirrorMark::of_client(metadata, topic.topic_id);
            let partitions = self.offsets.get(&request.group_id).and_then(|topics| topics.get(&topic.topic));
            for commit in &topic.partitions {
                let stored = partitions.and_then(|partitions| partitions.get(&commit.partition));
                let copy = self.copied_offset(topic, commit);
                if stored.is_some_and(|stored| is_of_client(stored, topic, client_mark))
                    && !self.planted.has(PlantedBug::CopyOverwritesClient)
                {
                    used_topic = Some(&topic.topic);
                } else if !stored.is_some_and(|stored| is_unchanged(stored, &copy)) {
                    let (group, topic) = (Arc::clone(&request.group_id), Arc::clone(&topic.topic));
                    changes.push(JournalChange::Offset {
                        group,
                        topic,
                        partition: commit.partition,
                        value: Some(copy),
                    });
                }
            }
        }
        (changes, not_copying.and(used_topic.map_or(Ok(()), |topic| Err(used_by_client(topic)))))
    }

    fn copied_offset(&self, topic: &TopicCommit, commit: &PartitionCommit) -> CommittedOffset {
        // The source may allow a longer text. It is left out, because a client could misread a part of it.
        let metadata = commit.metadata.clone().filter(|text| !self.is_metadata_too_large(text));
        CommittedOffset {
            offset: commit.offset,
            // A Java consumer gets no records while its committed epoch is above the leader's.
            leader_epoch: -1,
            metadata: metadata.unwrap_or_default(),
            commit_timestamp: self.wall_ms,
            expire_timestamp: None,
            topic_id: topic.topic_id,
            mirror_mark: Some(MirrorMark::COPIED),
        }
    }
}

/// Whether a client has committed the offset while the topic was mirrored from this source, or may still do so.
fn is_of_client(stored: &OffsetValue, topic: &TopicCommit, client_mark: Option<MirrorMark>) -> bool {
    let is_marked = |offset: &CommittedOffset| offset.topic_id == topic.topic_id && offset.mirror_mark == client_mark;
    stored.transactional().next().is_some() || stored.latest().is_some_and(is_marked)
}

/// A record in flight may fail, so only a committed one counts.
fn is_unchanged(stored: &OffsetValue, copy: &CommittedOffset) -> bool {
    let is_equal =
        |old: &CommittedOffset| *old == CommittedOffset { commit_timestamp: old.commit_timestamp, ..copy.clone() };
    !stored.is_changing() && stored.committed().is_some_and(is_equal)
}
