// SPDX-License-Identifier: Apache-2.0
//! Handles the heartbeats, offset resets and deletions of a share group. These requests change the group's table of
//! partitions. The share coordinators are called once that change is committed.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_coordinator::Growth;
use odradek_model::{Offset, OffsetReset, TopicId, TopicIdPartition};
use odradek_share_state::StartAt;

use super::table::{BYTES_PER_PARTITION, BYTES_PER_TOPIC, Entry, MAX_SHARE_PARTITIONS, Step, Table, Topic, Topics};
use super::{Draft, Share};
use crate::consumer::records::MemberMetadata;
use crate::error::{GroupError, Refusal};
use crate::messages::{ConsumerHeartbeatResponse, OffsetsChange, ShareHeartbeat};
use crate::modern::{Admission, CurrentAssignment, MemberState, Record, Schema};
use crate::partitions::Partitions;
use crate::planted::PlantedBug;
use crate::subscription::Subscription;

/// Further resets and deletions retry while this many wait for calls. Each commit looks at their partitions.
const MAX_AWAITING_REQUESTS: usize = 8;

impl Draft<'_, '_> {
    /// The interval of the response is set when it is sent.
    pub(super) fn share_heartbeat(&mut self, request: &ShareHeartbeat) -> Result<ConsumerHeartbeatResponse, Refusal> {
        let id = &request.member_id;
        let response = |member_epoch, assignment| {
            Ok(ConsumerHeartbeatResponse {
                member_id: Arc::clone(id),
                member_epoch,
                heartbeat_interval_ms: 0,
                assignment,
            })
        };
        // Members own nothing, so the previous epoch is always valid.
        if let Admission::Left = self.admit(&request.sender(), Some(&Partitions::default()), |_, _| true)? {
            return response(request.member_epoch, None);
        }
        self.check_not_deleting()?;
        let has_new_names = self.update_member(request)?;
        self.note_waiting_worker();
        self.check_room_for_state(request)?;
        self.assign_if_small();
        let has_changed = self.assign_initialized(id, has_new_names);
        let current = self.group.current(id);
        // Clients send their topics when they join, and after a lost response.
        let needs_assignment = has_changed || request.topic_names.is_some() || request.member_epoch != current.epoch;
        response(current.epoch, needs_assignment.then(|| current.assignment()))
    }

    fn check_not_deleting(&self) -> Result<(), Refusal> {
        if self.group.table().has_deleting || self.memory.is_being_deleted {
            return Err(Refusal::new(GroupError::CoordinatorLoadInProgress, "State of the group is being deleted."));
        }
        Ok(())
    }

    /// Returns whether the subscription has changed.
    fn update_member(&mut self, request: &ShareHeartbeat) -> Result<bool, Refusal> {
        let before = self.group.clone();
        let old = before.member(&request.member_id);
        let names =
            request.topic_names.as_ref().map(|names| Subscription::new(names.iter().map(Arc::as_ref).collect()));
        let member = Arc::new(MemberMetadata {
            rack_id: request.rack_id.clone().or_else(|| old?.rack_id.clone()),
            client_id: Arc::clone(&request.client_id),
            client_host: Arc::clone(&request.client_host),
            topic_names: names.map(Arc::new).or_else(|| Some(Arc::clone(&old?.topic_names))).unwrap_or_default(),
            ..MemberMetadata::default()
        });
        if old != Some(&member) {
            self.write_member(&request.member_id, Arc::clone(&member), None)?;
        }
        if old.is_some_and(|old| old.topic_names == member.topic_names) {
            return Ok(false);
        }
        self.raise_group_epoch();
        let added = member.topic_names.iter().filter(|name| !Share::may_be_subscribed(&before, name));
        self.add_topics(added, self.configured_start())?;
        self.mark_topics_of_workers();
        Ok(true)
    }

    fn configured_start(&self) -> StartAt {
        let config = self.context.metadata.group_config(&self.context.group_id, "share.auto.offset.reset");
        match config.and_then(OffsetReset::parse) {
            Some(OffsetReset::Earliest) => StartAt::Earliest,
            Some(OffsetReset::ByDuration(ms)) => StartAt::Time(self.context.wall_ms.saturating_sub(ms)),
            Some(OffsetReset::Latest) | None => StartAt::Latest,
        }
    }

    /// Gives the member the initialised partitions of its target. Returns whether its assignment has changed.
    fn assign_initialized(&mut self, id: &Arc<str>, has_new_names: bool) -> bool {
        let (current, epoch) = (self.group.current(id), self.group.target_epoch().epoch);
        if self.skips_reconciliation
            || (current.epoch == epoch && current.state == MemberState::Stable && !has_new_names)
        {
            return false;
        }
        let (target, table, member) = (self.group.target(id), self.group.table(), self.group.member(id));
        let is_ready = |one: &TopicIdPartition| {
            table.step(*one) == Some(Step::Initialized)
                && member.is_some_and(|member| member.topic_names.contains(&table.topics[&one.topic].name))
        };
        let assigned: Vec<_> = target.iter().filter(is_ready).map(|partition| (partition, 0)).collect();
        let state = if assigned.len() == target.len() { MemberState::Stable } else { MemberState::Unreleased };
        self.write_current(id, CurrentAssignment { epoch, state, assigned, revoking: Vec::new(), ..*current })
    }

    /// Adds the partitions of these topics that the table lacks.
    pub(super) fn add_topics<'n>(
        &mut self,
        names: impl Iterator<Item = &'n str>,
        start: StartAt,
    ) -> Result<(), Refusal> {
        let table = self.group.table();
        let missing = |&(id, size): &(TopicId, i32)| {
            (size as usize).saturating_sub(table.topics.get(&id).map_or(0, |topic| topic.partitions.len()))
        };
        let topics: Vec<_> =
            names.filter_map(|name| self.context.metadata.topic(name)).filter(|one| missing(one) > 0).collect();
        if topics.is_empty() {
            return Ok(());
        }
        let count = topics.iter().map(missing).sum();
        let ids: Vec<_> = topics.iter().map(|(id, _)| *id).collect();
        self.extend_table(&ids, count, |table| {
            for (id, size) in topics {
                let topic = table.get_mut(&id).expect("the topic was added");
                for index in 0..size {
                    let start = if index < topic.initial_size { start } else { StartAt::Earliest };
                    topic.partitions.entry(index).or_insert(Entry::after(0, Step::Initializing(start)));
                }
            }
        })
    }

    /// Adds the missing partitions that the next member would read from their first record, for all topics in the table. Their
    /// jobs are then counted and can be reset, even if the group has no members.
    pub(super) fn add_new_partitions(&mut self) -> Result<(), Refusal> {
        if self.context.planted.has(PlantedBug::PartitionsAddedOnlyForMembers) {
            return Ok(());
        }
        // A reset may have named only some partitions. The others start where the setting says.
        let starts_at_earliest = self.configured_start() == StartAt::Earliest;
        let mut missing = Vec::new();
        for (&id, topic) in &self.group.table().topics {
            // A deletion removes the partitions one by one, and they must not come back.
            if let Some((current_id, size)) = self.context.metadata.topic(&topic.name)
                && current_id == id
                && topic.partitions.values().all(|entry| entry.step != Step::Deleting)
            {
                let first = if starts_at_earliest { 0 } else { topic.initial_size };
                missing.extend(
                    (first..size).filter(|index| !topic.partitions.contains_key(index)).map(|index| (id, index)),
                );
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        self.extend_table(&[], missing.len(), |topics| {
            for (id, index) in missing {
                let topic = topics.get_mut(&id).expect("the table has the topic");
                topic.partitions.insert(index, Entry::after(0, Step::Initializing(StartAt::Earliest)));
            }
        })
    }

    /// Checks the limits and adds the topics. `change` then adds `new_partitions` entries.
    fn extend_table(
        &mut self,
        ids: &[TopicId],
        new_partitions: usize,
        change: impl FnOnce(&mut Topics),
    ) -> Result<(), Refusal> {
        let (table, metadata) = (self.group.table(), self.context.metadata);
        if table.size + new_partitions > MAX_SHARE_PARTITIONS {
            let message = format!(
                "A share group can have state for {MAX_SHARE_PARTITIONS} partitions. Delete its offsets of unused topics."
            );
            return Err(Refusal::new(GroupError::GroupMaxSizeReached, message));
        }
        let new_topic = |id: &TopicId| {
            let name = metadata.topic_name(*id)?;
            Some((
                *id,
                Topic {
                    name: name.into(),
                    initial_size: metadata.topic(name)?.1,
                    partitions: BTreeMap::new(),
                    is_deleted: false,
                    worker_mark: None,
                },
            ))
        };
        let new_topics: Option<Vec<_>> =
            ids.iter().filter(|id| !table.topics.contains_key(id)).map(new_topic).collect();
        // The caller has seen another version of the metadata.
        let new_topics = new_topics.ok_or(GroupError::CoordinatorLoadInProgress)?;
        let growth = Growth::ExistingKey(BYTES_PER_TOPIC * new_topics.len() + BYTES_PER_PARTITION * new_partitions);
        if !self.is_trial && !self.context.memory.reserve(self.context.account, growth, self.context.now) {
            return Err(GroupError::MemoryLimitReached.into());
        }
        self.change_table(|topics| {
            topics.extend(new_topics);
            change(topics);
        });
        Ok(())
    }

    /// Always writes the record, so that the limit of rewrites paces the copies. A trial only notes that there is one.
    pub(super) fn change_table(&mut self, change: impl FnOnce(&mut Topics)) {
        let table = (!self.is_trial).then(|| {
            let mut topics = self.group.table().topics.clone();
            change(&mut topics);
            Table::new(topics)
        });
        self.write(Record::Own((), table));
    }

    fn check_changeable(&self) -> Result<(), Refusal> {
        if self.group.size() > 0 {
            Err(Refusal::new(GroupError::NonEmptyGroup, "The group has members. Stop them first."))
        } else if self.memory.awaiting_requests >= MAX_AWAITING_REQUESTS {
            Err(GroupError::JournalBusy.into())
        } else {
            Ok(())
        }
    }

    pub(super) fn change_offsets(&mut self, change: &OffsetsChange) -> Result<(), Refusal> {
        match change {
            OffsetsChange::Reset(starts) => self.reset_starts(starts),
            OffsetsChange::Copy { mirror_id, starts } => self.copy_starts(*mirror_id, starts),
            OffsetsChange::Delete(topics) => self.delete_state(|id| topics.contains(id)),
        }
    }

    /// One record has the change of all partitions, so a failover completes all of them or none.
    pub(super) fn reset_starts(&mut self, starts: &BTreeMap<TopicIdPartition, Offset>) -> Result<(), Refusal> {
        self.check_changeable()?;
        self.check_not_deleting()?;
        let mut ids: Vec<_> = starts.keys().map(|partition| partition.topic).collect();
        ids.dedup();
        let count = starts.keys().filter(|partition| self.group.table().step(**partition).is_none()).count();
        self.extend_table(&ids, count, |topics| {
            for (TopicIdPartition { topic, partition }, offset) in starts {
                let entries = &mut topics.get_mut(topic).expect("the topic was added").partitions;
                let epoch = entries.get(partition).map_or(0, |entry| entry.epoch);
                entries.insert(*partition, Entry::after(epoch, Step::Initializing(StartAt::Offset(*offset))));
            }
        })
    }

    pub(super) fn delete_state(&mut self, is_deleted: impl Fn(&TopicId) -> bool) -> Result<(), Refusal> {
        self.check_changeable()?;
        self.change_table(|topics| {
            topics.retain(|id, topic| !(topic.is_deleted && is_deleted(id)));
            let entries =
                topics.iter_mut().filter(|(id, _)| is_deleted(id)).flat_map(|(_, topic)| topic.partitions.values_mut());
            for entry in entries.filter(|entry| entry.step != Step::Deleting) {
                *entry = Entry::after(entry.epoch, Step::Deleting);
            }
        });
        Ok(())
    }
}
