// SPDX-License-Identifier: Apache-2.0
//! Estimates the memory of groups and offsets, for the budget of the broker's coordinators. The constants include the
//! nodes of maps, which have space for eleven entries.

use std::collections::BTreeMap;

use odradek_coordinator_runtime::Growth;

use super::journalling::JournalChange;
use super::offset_value::OffsetValue;
use super::{GroupCoordinator, Timer};
use crate::group::Group;
use crate::unstored::Proposal;

/// A group, its record, and the first nodes of its maps of members, protocols and topics.
const BYTES_PER_GROUP: usize = 4_096;
/// A member or a pending one, with its timer, beside its strings.
const BYTES_PER_MEMBER: usize = 512;
/// A topic in a group's subscription, beside its name.
const BYTES_PER_SUBSCRIPTION: usize = 64;
/// The first node of the offsets of a topic.
const BYTES_PER_TOPIC: usize = 1_536;
/// An offset, committed or in a transaction, beside its metadata.
const BYTES_PER_OFFSET: usize = 320;
/// The record of a group is kept encoded, and its assignments also in the members.
const COPIES_OF_RECORD: usize = 2;

impl GroupCoordinator {
    /// Reserves memory for the offsets of one commit, as far as they do not replace others.
    pub(super) fn reserve_for_offsets(&mut self, id: &str, changes: &[JournalChange], is_transactional: bool) -> bool {
        let topics = self.offsets.get(id);
        let (mut bytes, mut last_topic) = (0, None);
        for change in changes {
            let JournalChange::Offset { topic, partition, value: Some(value), .. } = change else { continue };
            let partitions = topics.and_then(|topics| topics.get(topic));
            if partitions.is_none() && last_topic.replace(topic) != Some(topic) {
                bytes += BYTES_PER_TOPIC + topic.len();
            }
            let present = partitions.and_then(|partitions| partitions.get(partition));
            // The offset of one transaction will replace the committed one. Those of concurrent ones add to the state.
            let is_added = is_transactional && present.is_some_and(OffsetValue::is_unstable);
            bytes += match present.and_then(OffsetValue::latest).filter(|_| !is_added) {
                Some(replaced) => value.metadata.len().saturating_sub(replaced.metadata.len()),
                None => BYTES_PER_OFFSET + value.metadata.len(),
            };
        }
        let growth = if self.groups.contains_key(id) { Growth::ExistingKey(bytes) } else { new_group(id, bytes) };
        self.memory.reserve(growth, self.now)
    }

    /// Reserves memory for a group that a JoinGroup creates.
    pub(super) fn reserve_for_group(&mut self, id: &str) -> bool {
        self.memory.reserve(new_group(id, 0), self.now)
    }

    /// Reserves memory for a member whose strings and protocols grow by `bytes`.
    pub(super) fn reserve_for_member(&mut self, is_new: bool, bytes: usize) -> bool {
        self.memory.reserve(Growth::ExistingKey(usize::from(is_new) * BYTES_PER_MEMBER + bytes), self.now)
    }

    /// Reserves memory for the next record of a group, which has `bytes`.
    pub(super) fn reserve_for_record(&mut self, id: &str, bytes: usize) -> bool {
        let growth = bytes.saturating_sub(self.record_bytes(id));
        self.memory.reserve(Growth::ExistingKey(COPIES_OF_RECORD * growth), self.now)
    }

    /// Measures the state now or soon, if that is necessary after an event.
    pub(super) fn plan_measurement(&mut self) {
        if self.memory.needs_measurement() {
            self.measure_memory();
        } else if let Some(deadline) = self.memory.measurement_deadline(self.now)
            && !self.timers.is_scheduled(&Timer::Measurement)
        {
            self.timers.schedule(Timer::Measurement, deadline);
        }
    }

    /// Takes time in proportion to the number of groups and offsets.
    pub(super) fn measure_memory(&mut self) {
        let groups =
            self.groups.values().map(|group| group_bytes(group) + COPIES_OF_RECORD * self.record_bytes(&group.id));
        let topics = self.offsets.values().flatten().map(|(topic, partitions)| topic_bytes(topic, partitions));
        let bytes = groups.chain(topics).sum();
        self.memory.set_measured(bytes);
    }

    fn record_bytes(&self, id: &str) -> usize {
        self.values.get(id).and_then(|value| value.latest()).map_or(0, |record| record.len())
    }
}

fn new_group(id: &str, content_bytes: usize) -> Growth {
    Growth::NewKey(BYTES_PER_GROUP + id.len() + content_bytes)
}

fn group_bytes(group: &Group) -> usize {
    let members = group.bytes + BYTES_PER_MEMBER * group.members.len();
    let pending: usize = group.pending_join.iter().map(|id| BYTES_PER_MEMBER + id.len()).sum();
    let subscribed: usize = group.subscribed.iter().flatten().map(|topic| BYTES_PER_SUBSCRIPTION + topic.len()).sum();
    let proposed = match &group.unstored.proposal {
        Proposal::Queued(assignments) => assignments.values().map(|assignment| assignment.len()).sum(),
        Proposal::Missing | Proposal::Appended => 0,
    };
    BYTES_PER_GROUP + group.id.len() + members + pending + subscribed + COPIES_OF_RECORD * proposed
}

fn topic_bytes(topic: &str, partitions: &BTreeMap<i32, OffsetValue>) -> usize {
    let offsets = partitions.values().flat_map(OffsetValue::offsets);
    BYTES_PER_TOPIC + topic.len() + offsets.map(|offset| BYTES_PER_OFFSET + offset.metadata.len()).sum::<usize>()
}
