// SPDX-License-Identifier: Apache-2.0
//! Estimates how much memory groups and offsets use, for the budget that the broker's coordinators share. The constants
//! include the nodes of maps, each of which has space for eleven entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{Growth, MemoryUsage};

use super::journal_change::JournalChange;
use super::offset_value::OffsetValue;
use super::{GroupCoordinator, Timer};
use crate::classic::ClassicGroup;
use crate::group::match_group;
use crate::records::RecordKey;
use crate::status::ClassicState;
use crate::subscription::Subscription;
use crate::unstored::Proposal;

/// A group, its record, and the first nodes of its maps of members, protocols and topics.
const BYTES_PER_GROUP: usize = 4_096;
/// A member or a pending one, with its timer, beside its strings.
const BYTES_PER_MEMBER: usize = 512;
/// A protocol of a member, beside its name and metadata: its entries in the member and in the group, and two allocations.
const BYTES_PER_PROTOCOL: usize = 160;
/// The first node of the offsets of a topic.
const BYTES_PER_TOPIC: usize = 1_536;
/// An offset, committed or in a transaction, beside its metadata.
const BYTES_PER_OFFSET: usize = 320;
/// The record of a group is kept encoded, and its assignments also in the members.
const COPIES_OF_RECORD: usize = 2;

impl GroupCoordinator {
    /// Reserves memory of the group's account.
    pub(super) fn reserve(&mut self, id: &str, growth: Growth) -> bool {
        self.memory.reserve(self.accounts.of_group(id), growth, self.now)
    }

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
        self.reserve(id, growth)
    }

    /// Reserves memory for a group that a JoinGroup creates.
    pub(super) fn reserve_for_group(&mut self, id: &str) -> bool {
        self.reserve(id, new_group(id, 0))
    }

    /// Reserves memory for a member that gets more protocols, and whose strings and metadata grow by `bytes`.
    pub(super) fn reserve_for_member(&mut self, id: &str, is_new: bool, new_protocols: usize, bytes: usize) -> bool {
        let entries = usize::from(is_new) * BYTES_PER_MEMBER + new_protocols * BYTES_PER_PROTOCOL;
        self.reserve(id, Growth::Transient(entries + bytes))
    }

    /// Reserves memory for a protocol type, which stays with the group when its members have left.
    pub(super) fn reserve_for_protocol_type(&mut self, group: &ClassicGroup, protocol_type: &str) -> bool {
        let present = group.protocol_type.as_deref().map_or(0, protocol_type_bytes);
        self.reserve(&group.id, Growth::ExistingKey(protocol_type_bytes(protocol_type).saturating_sub(present)))
    }

    /// Reserves memory for the next record of a group, which has `bytes`.
    pub(super) fn reserve_for_record(&mut self, id: &str, bytes: usize) -> bool {
        let growth = bytes.saturating_sub(self.record_bytes(id));
        self.reserve(id, Growth::Transient(COPIES_OF_RECORD * growth))
    }

    /// Measures the state now or soon, if that is necessary after an event.
    pub(super) fn plan_measurement(&mut self) {
        if self.memory.plan_measurement(&mut self.timers, Timer::Measurement, self.now) {
            self.measure_memory();
        }
    }

    /// Takes time in proportion to the number of groups and offsets.
    pub(super) fn measure_memory(&mut self) {
        let mut usage = MemoryUsage::default();
        // The keys of an open transaction stay charged even if their group is deleted.
        let mut in_transactions = BTreeSet::new();
        for key in self.transactions.values().flatten() {
            let (RecordKey::Offset { group, .. } | RecordKey::Group { group }) = key;
            usage.add(self.accounts.of_group(group), key_bytes(key), 0);
            in_transactions.insert(&**group);
        }
        for (id, group) in &self.groups {
            let (bytes, is_joining) = match_group!(group, {
                Classic(group) => (group_bytes(group) + COPIES_OF_RECORD * self.record_bytes(id), !group.pending_join.is_empty()),
                Modern(group) => (BYTES_PER_GROUP + id.len() + group.bytes(), group.in_flight.is_some()),
            });
            let transient = if group.size() > 0 || is_joining { bytes - BYTES_PER_GROUP } else { 0 };
            usage.add(self.accounts.of_group(id), bytes, transient);
        }
        for (id, topics) in &self.offsets {
            let bytes = topics.iter().map(|(topic, partitions)| topic_bytes(topic, partitions)).sum();
            usage.add(self.accounts.of_group(id), bytes, 0);
        }
        self.memory.set_measured(usage);
        self.accounts.retain(|id| {
            let of_group = self.groups.get_key_value(id).map(|(id, _)| Arc::clone(id));
            // A deletion that is in flight may still fail.
            of_group.or_else(|| (self.values.contains_key(id) || in_transactions.contains(id)).then(|| Arc::from(id)))
        });
    }

    pub(super) fn record_bytes(&self, id: &str) -> usize {
        self.values.get(id).and_then(|value| value.latest()).map_or(0, Bytes::len)
    }
}

fn new_group(id: &str, content_bytes: usize) -> Growth {
    Growth::NewKey(BYTES_PER_GROUP + id.len() + content_bytes)
}

/// The types of Kafka's clients, such as `consumer`, are part of [`BYTES_PER_GROUP`].
fn protocol_type_bytes(protocol_type: &str) -> usize {
    COPIES_OF_RECORD * protocol_type.len().saturating_sub(32)
}

fn group_bytes(group: &ClassicGroup) -> usize {
    let protocols: usize = group.members.values().map(|member| BYTES_PER_PROTOCOL * member.protocols.len()).sum();
    let protocol_type = group.protocol_type.as_deref().map_or(0, protocol_type_bytes);
    let members = group.bytes + BYTES_PER_MEMBER * group.members.len() + protocols;
    let pending: usize = group.pending_join.iter().map(|id| BYTES_PER_MEMBER + id.len()).sum();
    // The end of the join phase builds the subscription from the members' metadata, and is never refused.
    let will_subscribe = group.state == ClassicState::PreparingRebalance && group.is_of_consumers();
    let expected = if will_subscribe { group.bytes } else { 0 };
    let subscribed = group.subscribed.as_ref().map_or(0, Subscription::bytes).max(expected);
    let proposed = match &group.unstored.proposal {
        Proposal::Queued(assignments) => assignments.values().map(Bytes::len).sum(),
        Proposal::Missing | Proposal::Appended => 0,
    };
    BYTES_PER_GROUP + group.id.len() + protocol_type + members + pending + subscribed + COPIES_OF_RECORD * proposed
}

/// A key of an open transaction, with its share of the group's name. It stays if its offset is deleted.
fn key_bytes(key: &RecordKey) -> usize {
    let (RecordKey::Offset { group, .. } | RecordKey::Group { group }) = key;
    BYTES_PER_OFFSET + group.len() / Arc::strong_count(group)
}

fn topic_bytes(topic: &str, partitions: &BTreeMap<i32, OffsetValue>) -> usize {
    let offsets = partitions.values().flat_map(OffsetValue::offsets);
    BYTES_PER_TOPIC + topic.len() + offsets.map(|offset| BYTES_PER_OFFSET + offset.metadata.len()).sum::<usize>()
}
