// SPDX-License-Identifier: Apache-2.0
//! DeleteGroups and OffsetDelete (`GroupCoordinatorShard.deleteGroups`, `OffsetMetadataManager.deleteOffsets`).
//!
//! Each tombstone repeats the name of the group, so even a small request can produce any amount of tombstone data. A
//! request therefore appends one batch at a time. Once that batch is committed, the request is handled again, until
//! nothing is left to delete.
//!
//! If a request finds that one of its tombstones is already in flight, it waits for the outcome of that append. It
//! cannot respond earlier, because the append may fail. It does not write the tombstone again either, because every
//! retry of the request could then write the same batch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_coordinator::{JournalValue, RequestToken};
use tracing::info;

use super::GroupCoordinator;
use super::journalling::Completion;
use super::offset_value::OffsetValue;
use super::tombstones::Tombstones;
use crate::GroupError;
use crate::group::Group;
use crate::messages::{
    DeleteGroup, GroupRequest, GroupResponse, OffsetDelete, OffsetDeleteResponse, offset_delete_error,
};
use crate::status::ClassicState;

/// The next step of a deletion.
enum Step {
    /// Wait for tombstones in flight.
    Wait,
    /// Append these tombstones; others remain.
    Part(Tombstones),
    /// Append the last tombstones, if there are any.
    Last(Tombstones),
}

impl Step {
    /// The first step that deletes these offsets, given by topic and partition.
    fn of<'a>(group: &Arc<str>, offsets: impl Iterator<Item = (&'a Arc<str>, i32, &'a OffsetValue)>) -> Self {
        let mut batch = Tombstones::default();
        for (topic, partition, value) in offsets {
            if value.is_being_deleted() {
                return Self::Wait;
            }
            if batch.is_full() {
                return Self::Part(batch);
            }
            batch.add_offset(group, topic, partition);
        }
        Self::Last(batch)
    }
}

impl GroupCoordinator {
    pub(super) fn delete_group(&mut self, token: RequestToken, request: &DeleteGroup) {
        let id = Arc::clone(&request.group_id);
        let (offsets, record) = (self.offsets.get(&id), self.values.get(&id));
        let error = match self.classic_group(&id).map(|group| group.state) {
            None if offsets.is_none() && record.is_none() => Some(GroupError::GroupIdNotFound),
            None | Some(ClassicState::Empty) => None,
            Some(_) => Some(GroupError::NonEmptyGroup),
        };
        if error.is_some() {
            return self.reply(token, GroupResponse::DeleteGroup(error));
        }
        let offsets = offsets.into_iter().flatten().flat_map(|(topic, partitions)| {
            partitions.iter().map(move |(partition, value)| (topic, *partition, value))
        });
        let has_record = record.is_some();
        let step = if record.is_some_and(JournalValue::is_being_deleted) { Step::Wait } else { Step::of(&id, offsets) };
        let Some(mut batch) = self.take_step(token, step, request) else { return };
        if has_record {
            batch.add_group(&id);
        }
        info!(group = %id, "deleting the group as requested");
        self.remove_group(&id);
        self.append_last(token, batch, GroupResponse::DeleteGroup(None));
    }

    pub(super) fn delete_offsets(&mut self, token: RequestToken, request: &OffsetDelete) {
        let id = &request.group_id;
        let group = match self.group_with_deletable_offsets(id) {
            Ok(group) => group,
            Err(error) => return self.reply(token, GroupResponse::DeleteOffsets(offset_delete_error(error))),
        };
        let mut topics = Vec::with_capacity(request.topics.len());
        let mut distinct: BTreeMap<&Arc<str>, BTreeSet<i32>> = BTreeMap::new();
        for (topic, partitions) in &request.topics {
            let error = group.is_subscribed(topic).then_some(GroupError::GroupSubscribedToTopic);
            topics.push((Arc::clone(topic), partitions.iter().map(|partition| (*partition, error)).collect()));
            if error.is_none() {
                distinct.entry(topic).or_default().extend(partitions);
            }
        }
        let response = GroupResponse::DeleteOffsets(OffsetDeleteResponse { error: None, topics });
        let stored = self.offsets.get(id);
        let offsets = distinct.iter().flat_map(|(topic, partitions)| {
            let stored = stored.and_then(|topics| topics.get(*topic));
            partitions.iter().filter_map(move |partition| Some((*topic, *partition, stored?.get(partition)?)))
        });
        let step = Step::of(id, offsets);
        let Some(batch) = self.take_step(token, step, request) else { return };
        #[cfg(any(test, feature = "planted-bugs"))]
        if self.planted.has(crate::PlantedBug::TombstoneForEachRepetition) && !batch.is_empty() {
            return self.append_repeated_tombstones(token, request, batch, response);
        }
        self.append_last(token, batch, response);
    }

    fn group_with_deletable_offsets(&self, id: &str) -> Result<&Group, GroupError> {
        match self.groups.get(id) {
            _ if id.is_empty() => Err(GroupError::InvalidGroupId),
            None | Some(Group::Share(_)) => Err(GroupError::GroupIdNotFound),
            Some(Group::Classic(group)) if group.state != ClassicState::Empty && !group.is_of_consumers() => {
                Err(GroupError::NonEmptyGroup)
            }
            Some(group) => Ok(group),
        }
    }

    /// Returns the last tombstones of a request if the journal has space for them. Carries out any other step.
    fn take_step<R: Clone + Into<GroupRequest>>(
        &mut self,
        token: RequestToken,
        step: Step,
        request: &R,
    ) -> Option<Tombstones> {
        match step {
            Step::Part(batch) if self.bytes_in_flight.admits_any() => {
                let again = Completion::Repeat(token, Box::new(request.clone().into()));
                self.append(batch.into_changes(), again);
            }
            Step::Last(batch) if self.bytes_in_flight.admits(batch.bytes()) => return Some(batch),
            Step::Wait | Step::Part(_) | Step::Last(_) => self.wait_for_appends(token, request.clone().into()),
        }
        None
    }

    fn append_last(&mut self, token: RequestToken, batch: Tombstones, response: GroupResponse) {
        if batch.is_empty() {
            self.reply(token, response);
        } else {
            self.append(batch.into_changes(), Completion::Reply(token, response));
        }
    }
}
