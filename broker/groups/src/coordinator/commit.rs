// SPDX-License-Identifier: Apache-2.0
//! OffsetCommit and OffsetFetch (`OffsetMetadataManager` in Kafka).

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_coordinator::RequestToken;
use odradek_model::{ProducerIdAndEpoch, Timestamp, TopicId};

use super::GroupCoordinator;
use super::journal_change::JournalChange;
use super::journalling::Completion;
use super::offset_value::OffsetValue;
use crate::GroupError;
use crate::classic::ClassicGroup;
use crate::group::match_group;
use crate::messages::{
    FetchedOffset, GroupRequest, GroupResponse, OffsetCommit, OffsetCommitResponse, OffsetFetch, OffsetFetchResponse,
    PartitionCommit, TopicCommit, TopicCommitResult, TopicOffsets, fetch_error, refused_commit,
};
use crate::mirror_mark::MirrorMark;
use crate::records::{CommittedOffset, MAX_KEY_TEXT};
use crate::status::ClassicState;

/// Maximum size of the records of a commit, which are one batch: 50,000 partitions with short names. Each record repeats
/// the name of the group, so a small request could become a batch that followers cannot fetch.
const MAX_COMMIT_BYTES: usize = 8 << 20;
/// A smaller commit is not searched for repeated partitions, which would cost each commit an allocation.
const MIN_DEDUPLICATED_BYTES: usize = 64 << 10;

/// Offsets that a checked request commits.
pub(super) struct NewOffsets<'a> {
    pub(super) group_id: &'a Arc<str>,
    pub(super) topics: &'a [TopicCommit],
    /// If the client has set a retention time.
    pub(super) expire_timestamp: Option<Timestamp>,
    /// The producer in whose transaction they are, if any.
    pub(super) producer: Option<ProducerIdAndEpoch>,
}

impl GroupCoordinator {
    pub(super) fn commit(&mut self, token: RequestToken, request: &OffsetCommit) {
        if let Err(error) = self.check_commit(request) {
            return self.reply(token, GroupResponse::Commit(refused_commit(&request.topics, error)));
        }
        let expire_timestamp =
            (request.retention_time_ms != -1).then(|| self.wall_ms.saturating_add(request.retention_time_ms));
        let offsets =
            NewOffsets { group_id: &request.group_id, topics: &request.topics, expire_timestamp, producer: None };
        self.store_offsets(token, &offsets, GroupResponse::Commit);
    }

    /// Appends the offsets. `response_of` makes the response from the outcomes of the partitions.
    pub(super) fn store_offsets(
        &mut self,
        token: RequestToken,
        request: &NewOffsets<'_>,
        response_of: fn(OffsetCommitResponse) -> GroupResponse,
    ) {
        let mut changes = Vec::new();
        let mut response = OffsetCommitResponse { topics: Vec::with_capacity(request.topics.len()) };
        for topic in request.topics {
            let mirror_mark = self.metadata.as_deref().and_then(|all| MirrorMark::of_client(all, topic.topic_id));
            // The version of the record that contains an expiry time has no tagged fields.
            let expire_timestamp = request.expire_timestamp.filter(|_| mirror_mark.is_none());
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let error = self.check_partition(&topic.topic, partition, expire_timestamp.is_some());
                partitions.push((partition.partition, error));
                if error.is_none() {
                    changes.push(JournalChange::Offset {
                        group: Arc::clone(request.group_id),
                        topic: Arc::clone(&topic.topic),
                        partition: partition.partition,
                        value: Some(CommittedOffset {
                            offset: partition.offset,
                            leader_epoch: partition.leader_epoch.max(-1),
                            metadata: partition.metadata.clone().unwrap_or_else(|| Arc::from("")),
                            commit_timestamp: self.wall_ms,
                            expire_timestamp,
                            topic_id: topic.topic_id,
                            mirror_mark,
                        }),
                    });
                }
            }
            response.topics.push(TopicCommitResult {
                topic: Arc::clone(&topic.topic),
                topic_id: topic.topic_id,
                partitions,
            });
        }
        if changes.is_empty() {
            return self.reply(token, response_of(response));
        }
        match self.admit_offsets(request.group_id, &mut changes, request.producer.is_some()) {
            Ok(()) => _ = self.append_for(request.producer, changes, Completion::Reply(token, response_of(response))),
            Err(error) => self.reply(token, response_of(refused_commit(request.topics, error))),
        }
    }

    /// Checks the limits for offsets that the caller appends next, and creates their group if it is missing.
    pub(super) fn admit_offsets(
        &mut self,
        id: &Arc<str>,
        changes: &mut Vec<JournalChange>,
        is_transactional: bool,
    ) -> Result<(), GroupError> {
        let size = |changes: &[JournalChange]| changes.iter().map(JournalChange::approximate_bytes).sum::<usize>();
        let mut bytes = size(changes);
        if bytes >= MIN_DEDUPLICATED_BYTES {
            keep_last_of_each_partition(changes);
            bytes = size(changes);
        }
        if bytes > MAX_COMMIT_BYTES {
            return Err(GroupError::UnknownServerError);
        }
        if !self.bytes_in_flight.admits(bytes) {
            return Err(GroupError::JournalBusy);
        }
        if !self.reserve_for_offsets(id, changes, is_transactional) {
            return Err(GroupError::MemoryLimitReached);
        }
        if !self.groups.contains_key(id) {
            // A mirror, or a consumer without group management: its first offset creates the group.
            self.groups.insert(Arc::clone(id), ClassicGroup::new(Arc::clone(id), self.wall_ms).into());
        }
        self.store_account(id);
        Ok(())
    }

    fn check_commit(&mut self, request: &OffsetCommit) -> Result<(), GroupError> {
        if request.group_id.len() > MAX_KEY_TEXT {
            return Err(GroupError::InvalidGroupId);
        }
        if let Some(group) = self.groups.get(&request.group_id) {
            match_group!(group, { Classic(_) => {}, Modern(group) => return group.latest().check_commit(request, self.planted) });
        }
        let checked = self.with_classic_group(&request.group_id, |this, group| {
            check_member_commit(group, request)?;
            if matches!(group.state, ClassicState::Stable | ClassicState::PreparingRebalance) {
                // As in Kafka, a commit also renews the session.
                this.renew_session(group, &request.member_id);
            }
            Ok(())
        });
        checked.unwrap_or_else(|| check_unknown_group(request.generation_id, request.knows_group_id_not_found))
    }

    fn check_partition(&self, topic: &str, partition: &PartitionCommit, with_expiry: bool) -> Option<GroupError> {
        let metadata = partition.metadata.as_deref().unwrap_or("");
        if self.is_metadata_too_large(metadata) {
            return Some(GroupError::OffsetMetadataTooLarge);
        }
        // The record stores these strings with int16 lengths.
        let too_long = topic.len() > MAX_KEY_TEXT || (with_expiry && metadata.len() > MAX_KEY_TEXT);
        too_long.then_some(GroupError::UnknownServerError)
    }

    pub(super) fn is_metadata_too_large(&self, metadata: &str) -> bool {
        metadata.encode_utf16().count() > self.settings.offset_metadata_max_size
    }

    pub(super) fn fetch(&mut self, token: RequestToken, request: OffsetFetch) {
        if request.group_id.len() > MAX_KEY_TEXT {
            return self.reply(token, GroupResponse::Fetch(fetch_error(GroupError::InvalidGroupId)));
        }
        if let (Some(group), Some((member, epoch))) = (self.groups.get(&request.group_id), &request.member)
            && let Err(error) = match_group!(group, { Classic(_) => Ok(()), Modern(group) => group.committed.check_member_epoch(member, *epoch) })
        {
            return self.reply(token, GroupResponse::Fetch(fetch_error(error)));
        }
        if request.require_stable && !self.in_flight.is_empty() {
            return self.wait_for_appends(token, GroupRequest::Fetch(request));
        }
        let response = self.read_committed_offsets(&request, false);
        self.reply(token, GroupResponse::Fetch(response));
    }

    /// Reads the requested committed offsets. `has_timed_out`: the request has waited for the appends in flight in vain.
    pub(super) fn read_committed_offsets(&self, request: &OffsetFetch, has_timed_out: bool) -> OffsetFetchResponse {
        let is_unstable = |value: &OffsetValue| {
            request.require_stable && (value.is_unstable() || (has_timed_out && value.is_changing()))
        };
        let stored = self.offsets.get(&request.group_id);
        let topics = match &request.topics {
            Some(topics) => topics
                .iter()
                .map(|topic| {
                    let partitions = stored.and_then(|stored| stored.get(&topic.topic));
                    let offset = |partition: &i32| {
                        let value = partitions.and_then(|partitions| partitions.get(partition));
                        fetched_offset(*partition, value, topic.topic_id, value.is_some_and(is_unstable))
                    };
                    TopicOffsets {
                        topic: Arc::clone(&topic.topic),
                        topic_id: topic.topic_id,
                        partitions: topic.partitions.iter().map(offset).collect(),
                    }
                })
                .collect(),
            None => stored
                .into_iter()
                .flatten()
                .map(|(topic, partitions)| TopicOffsets {
                    topic: Arc::clone(topic),
                    topic_id: TopicId::ZERO,
                    partitions: partitions
                        .iter()
                        .filter(|(_, value)| value.committed().is_some())
                        .map(|(index, value)| fetched_offset(*index, Some(value), TopicId::ZERO, is_unstable(value)))
                        .collect(),
                })
                .filter(|topic| !topic.partitions.is_empty())
                .collect(),
        };
        OffsetFetchResponse { error: None, topics }
    }
}

/// Removes the offsets that a later one of the same commit replaces.
fn keep_last_of_each_partition(changes: &mut Vec<JournalChange>) {
    let mut seen = BTreeSet::new();
    changes.reverse();
    changes.retain(|change| match change {
        JournalChange::Offset { topic, partition, .. } => seen.insert((*partition, Arc::clone(topic))),
        JournalChange::Group { .. } | JournalChange::ModernGroup(_) => true,
    });
    changes.reverse();
}

/// Whether an offset was committed for this topic and not for a deleted one of the same name. Both ids may be
/// unknown.
fn same_topic(stored: TopicId, requested: TopicId) -> bool {
    stored.is_zero() || requested.is_zero() || stored == requested
}

fn fetched_offset(partition: i32, value: Option<&OffsetValue>, topic_id: TopicId, is_unstable: bool) -> FetchedOffset {
    let committed = value.and_then(OffsetValue::committed);
    match committed.filter(|offset| !is_unstable && same_topic(offset.topic_id, topic_id)) {
        Some(committed) => FetchedOffset {
            partition,
            error: None,
            offset: committed.offset,
            leader_epoch: committed.leader_epoch,
            metadata: Arc::clone(&committed.metadata),
            topic_id: committed.topic_id,
        },
        None => FetchedOffset {
            partition,
            error: is_unstable.then_some(GroupError::UnstableOffsetCommit),
            offset: -1,
            leader_epoch: -1,
            metadata: Arc::from(""),
            topic_id: TopicId::ZERO,
        },
    }
}

/// Checks a commit for a group that does not exist: only consumers without group management create one.
pub(super) fn check_unknown_group(generation_id: i32, knows_group_id_not_found: bool) -> Result<(), GroupError> {
    match (generation_id < 0, knows_group_id_not_found) {
        (true, _) => Ok(()),
        (false, true) => Err(GroupError::GroupIdNotFound),
        (false, false) => Err(GroupError::IllegalGeneration),
    }
}

fn check_member_commit(group: &ClassicGroup, request: &OffsetCommit) -> Result<(), GroupError> {
    if request.generation_id < 0 && group.state == ClassicState::Empty {
        // An administrator, or a consumer without group management.
        return Ok(());
    }
    let names_member = !request.member_id.is_empty() || request.group_instance_id.is_some();
    if request.generation_id < 0 && !names_member {
        return Err(GroupError::UnknownMemberId);
    }
    group.check_member(&request.member_id, request.group_instance_id.as_deref())?;
    if request.generation_id != group.generation {
        return Err(GroupError::IllegalGeneration);
    }
    if group.state == ClassicState::CompletingRebalance {
        return Err(GroupError::RebalanceInProgress);
    }
    Ok(())
}
