// SPDX-License-Identifier: Apache-2.0
//! Appends to the coordinator's log, replays the log when the coordinator loads, and reverts failed appends.

use std::sync::Arc;

use bytes::Bytes;
#[cfg(test)]
use odradek_coordinator::JournalRecord;
use odradek_coordinator::{AppendError, AppendToken, JournalValue, RequestToken};
use odradek_model::{MonotonicTime, ProducerId, ProducerIdAndEpoch};
use odradek_records::TransactionMarker;
use tracing::{debug, info, warn};

use super::expiry::Cleanup;
use super::journal_change::JournalChange;
use super::offset_value::OffsetValue;
use super::{GroupCoordinator, GroupEffect, GroupError, Phase, Timer, fail_waiting_requests};
use crate::RecordError;
use crate::classic::ClassicGroup;
use crate::messages::{GroupRequest, GroupResponse, with_error};
use crate::records::{
    RecordKey, decode_group_value, decode_group_with_account, decode_modern_account, decode_offset_value,
};
#[cfg(test)]
use crate::status::ClassicState;
use crate::unstored::{Assignments, StaticMemberReplacement};

/// What follows the outcome of an append.
#[derive(Debug)]
pub(super) enum Completion {
    /// Nothing; a failure is logged.
    Nothing,
    /// The response to a request.
    Reply(RequestToken, GroupResponse),
    /// The request has more to append, and is handled again.
    Repeat(RequestToken, Box<GroupRequest>),
    /// The first record of a new group. If it fails, the group is removed.
    NewGroup(Arc<str>),
    /// The leader's assignments for a generation.
    Assignment { group: Arc<str>, assignments: Assignments },
    /// The new ids of static members in a stable group.
    StaticMembers { group: Arc<str>, replacements: Vec<StaticMemberReplacement> },
    /// The batch of a modern group.
    ModernGroup(Arc<str>),
    /// A batch of tombstones that completes these cleanups.
    Cleanups(Vec<Cleanup>),
}

/// What an append adds to the journal.
#[derive(Debug)]
enum Appended {
    /// Records with these keys, in a transaction or not.
    Records { transaction: Option<ProducerId>, keys: Vec<RecordKey> },
    /// The end of the producer's transaction.
    Marker { producer: ProducerId, is_commit: bool },
}

/// An append whose outcome is unknown.
#[derive(Debug)]
pub(super) struct InFlightAppend {
    appended: Appended,
    completions: Vec<Completion>,
    /// The approximate size of its records.
    bytes: usize,
    /// From this time on the append is overdue.
    pub(super) deadline: MonotonicTime,
}

impl InFlightAppend {
    /// The response with this error to the request of the append, if there is one.
    pub(super) fn into_error_response(self, error: GroupError) -> Option<(RequestToken, GroupResponse)> {
        self.completions.into_iter().find_map(|completion| match completion {
            Completion::Reply(token, response) => Some((token, with_error(response, error))),
            Completion::Repeat(token, request) => Some((token, request.error_response(error))),
            _ => None,
        })
    }
}

impl GroupCoordinator {
    /// Replays one record of the journal while loading, in the journal's order. Ignores records of unknown types, as
    /// Kafka does: they matter to a newer program after a downgrade and another upgrade.
    ///
    /// # Errors
    /// Fails if the key or the value cannot be decoded. The caller must not serve the partition then, since the state
    /// would be incomplete.
    ///
    /// # Panics
    /// After [`Self::restore_groups`].
    pub(super) fn replay_record(
        &mut self,
        producer: Option<ProducerId>,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), RecordError> {
        assert_eq!(self.phase, Phase::Loading, "records are replayed before the coordinator serves");
        let position = self.take_append_token();
        if self.replay_modern_record(key, value)? {
            if let Some((group, account)) = decode_modern_account(key, value) {
                self.accounts.set(&Arc::from(group), account);
            }
            return Ok(());
        }
        let key = match RecordKey::decode(key) {
            Err(RecordError::UnknownType(kind)) => {
                debug!(record_type = kind, "ignoring record of unknown type");
                return Ok(());
            }
            decoded => decoded?,
        };
        match &key {
            RecordKey::Offset { group, topic, partition } => {
                let value = value.map(decode_offset_value).transpose()?;
                let transaction = self.transaction_of(producer);
                let writer = transaction.filter(|_| value.is_some());
                let topics = self.offsets.entry(Arc::clone(group)).or_default();
                let partitions = topics.entry(Arc::clone(topic)).or_default();
                partitions.entry(*partition).or_default().replay(position, transaction, value);
                if let Some(producer) = writer {
                    self.add_to_transaction(producer, &key);
                }
            }
            RecordKey::Group { group } => {
                let decoded = value.map(decode_group_with_account).transpose()?;
                self.accounts.set(group, decoded.map_or_default(|(_, account)| account));
                let value = value.map(Bytes::copy_from_slice);
                self.values.entry(Arc::clone(group)).or_default().replay(value);
            }
        }
        self.remove_key_if_absent(&key);
        Ok(())
    }

    /// Starts to serve requests after the last [`Self::replay_record`]. All sessions restart.
    ///
    /// # Panics
    /// If called twice.
    pub(super) fn restore_groups(&mut self) {
        assert_eq!(self.phase, Phase::Loading, "a coordinator is loaded once");
        self.phase = Phase::Active;
        let ids: Vec<Arc<str>> = self.values.keys().chain(self.offsets.keys()).cloned().collect();
        for id in ids {
            self.restore_group(&id);
        }
        self.schedule(Timer::Expiry, self.settings.offsets_retention_check_interval_ms);
        info!(groups = self.groups.len(), "group coordinator loaded");
    }

    /// Restores a group from its record, or an empty group for its offsets.
    pub(super) fn restore_group(&mut self, id: &Arc<str>) {
        if self.groups.contains_key(id) {
            return;
        }
        let value = self.values.get(id).and_then(JournalValue::latest).and_then(|bytes| decode_group_value(bytes).ok());
        let mut group = match &value {
            Some(value) => ClassicGroup::from_value(Arc::clone(id), value),
            None => ClassicGroup::new(Arc::clone(id), self.wall_ms),
        };
        for member_id in group.members.keys() {
            self.renew_session(&group, member_id);
        }
        let was_downgraded = value.is_some_and(|value| value.leader.is_none() && !value.members.is_empty());
        // If `group.max.size` was lowered, a rebalance shrinks the group, as not all members can rejoin.
        if was_downgraded || group.members.len() > self.settings.max_size {
            self.prepare_rebalance(&mut group);
        }
        self.groups.insert(Arc::clone(id), group.into());
    }

    /// Appends the changes. They count for decisions at once.
    pub(super) fn append(&mut self, changes: Vec<JournalChange>, completion: Completion) -> AppendToken {
        self.append_for(None, changes, completion)
    }

    /// Like [`Self::append`]. With a producer the changes are offsets in its transaction.
    pub(super) fn append_for(
        &mut self,
        producer: Option<ProducerIdAndEpoch>,
        changes: Vec<JournalChange>,
        completion: Completion,
    ) -> AppendToken {
        let records = changes.iter().map(JournalChange::record).collect();
        let bytes = changes.iter().map(JournalChange::approximate_bytes).sum();
        let token = self.take_append_token();
        self.effects.push(GroupEffect::Append { token, producer, records });
        let transaction = self.transaction_of(producer.map(|producer| producer.id));
        let mut keys = Vec::with_capacity(changes.len());
        for change in changes {
            keys.push(match change {
                JournalChange::Offset { group, topic, partition, value } => {
                    let topics = self.offsets.entry(Arc::clone(&group)).or_default();
                    let partitions = topics.entry(Arc::clone(&topic)).or_default();
                    partitions.entry(partition).or_default().write(token, transaction, value);
                    RecordKey::Offset { group, topic, partition }
                }
                JournalChange::Group { group, value } => {
                    self.values.entry(Arc::clone(&group)).or_default().write(token, value);
                    RecordKey::Group { group }
                }
                JournalChange::ModernGroup(_) => continue,
            });
        }
        self.add_in_flight(token, Appended::Records { transaction, keys }, bytes, completion);
        token
    }

    /// Appends the end of a transaction. It counts only once it is committed.
    pub(super) fn append_marker(&mut self, marker: TransactionMarker, completion: Completion) {
        let token = self.take_append_token();
        self.effects.push(GroupEffect::AppendMarker { token, marker });
        let appended = Appended::Marker { producer: marker.producer.id, is_commit: marker.is_commit };
        self.add_in_flight(token, appended, 0, completion);
    }

    fn add_in_flight(&mut self, token: AppendToken, appended: Appended, bytes: usize, completion: Completion) {
        self.bytes_in_flight.add(bytes);
        let deadline = self.journal_deadline();
        self.in_flight.insert(token, InFlightAppend { appended, completions: vec![completion], bytes, deadline });
    }

    fn take_append_token(&mut self) -> AppendToken {
        let token = self.next_append;
        self.next_append.0 += 1;
        token
    }

    /// Sends the response now, or once the appends since `first` are committed.
    pub(super) fn reply_once_committed(&mut self, first: AppendToken, token: RequestToken, response: GroupResponse) {
        match self.in_flight.range_mut(first..).next_back() {
            Some((_, in_flight)) => in_flight.completions.push(Completion::Reply(token, response)),
            None => self.reply(token, response),
        }
    }

    /// Handles the outcome of an append: committed or failed.
    pub(super) fn complete_append(&mut self, token: AppendToken, outcome: Result<(), AppendError>) {
        let Some(InFlightAppend { appended, completions, bytes, .. }) = self.in_flight.remove(&token) else {
            // The coordinator was unloaded.
            return;
        };
        self.bytes_in_flight.remove(bytes);
        let keys = match appended {
            Appended::Records { transaction, keys } => {
                for key in &keys {
                    self.complete_record(token, transaction, key, outcome.is_ok());
                }
                keys
            }
            Appended::Marker { producer, is_commit } if outcome.is_ok() => self.apply_marker(producer, is_commit),
            Appended::Marker { .. } => Vec::new(),
        };
        let error = outcome.err().map(|error| {
            if error == AppendError::TransactionUnconfirmed {
                debug!(records = keys.len(), "transaction is no longer confirmed; reverting its offsets");
            } else {
                warn!(%error, records = keys.len(), "append to group journal failed; reverting the change");
            }
            GroupError::from(error)
        });
        for completion in completions {
            self.complete(completion, error);
        }
        for key in &keys {
            let (RecordKey::Offset { group, .. } | RecordKey::Group { group }) = key;
            if error.is_some() && (self.values.contains_key(group) || self.offsets.contains_key(group)) {
                self.restore_group(group);
            }
            self.remove_group_if_unused(group);
        }
        self.store_queued_groups();
        self.continue_waiting_requests();
        self.continue_cleanups();
    }

    /// Commits or reverts the value of one appended record.
    fn complete_record(
        &mut self,
        token: AppendToken,
        transaction: Option<ProducerId>,
        key: &RecordKey,
        is_committed: bool,
    ) {
        match key {
            RecordKey::Offset { group, topic, partition } => {
                if let Some(producer) = transaction.filter(|_| is_committed) {
                    self.add_to_transaction(producer, key);
                }
                if let Some(value) = self.offset_mut(group, topic, *partition) {
                    if is_committed { value.commit(token, transaction) } else { value.revert(token, transaction) }
                }
            }
            RecordKey::Group { group } => {
                if let Some(value) = self.values.get_mut(group) {
                    if is_committed { value.commit(token) } else { value.revert(token) }
                }
            }
        }
        self.remove_key_if_absent(key);
    }

    pub(super) fn offset_mut(&mut self, group: &str, topic: &str, partition: i32) -> Option<&mut OffsetValue> {
        self.offsets.get_mut(group)?.get_mut(topic)?.get_mut(&partition)
    }

    fn complete(&mut self, completion: Completion, error: Option<GroupError>) {
        match completion {
            Completion::Nothing => {}
            Completion::Reply(request, response) => {
                let response = match error {
                    Some(error) => with_error(response, error),
                    None => response,
                };
                self.reply(request, response);
            }
            Completion::Repeat(token, request) => match error {
                Some(error) => self.reply(token, request.error_response(error)),
                None => self.serve(token, *request),
            },
            Completion::NewGroup(id) => {
                if let Some(error) = error
                    && !self.values.contains_key(&id)
                {
                    self.drop_classic_group(&id, error);
                    if self.offsets.contains_key(&id) {
                        self.restore_group(&id);
                    }
                }
            }
            Completion::Assignment { group, assignments } => {
                self.timers.cancel(&Timer::Record(Arc::clone(&group)));
                self.with_classic_group(&group, |this, group| {
                    this.complete_assignment(group, &assignments, error);
                    this.store_group(group);
                });
            }
            Completion::StaticMembers { group, replacements } => {
                self.timers.cancel(&Timer::Record(Arc::clone(&group)));
                self.with_classic_group(&group, |this, group| {
                    this.complete_replacements(group, replacements, error);
                    this.store_group(group);
                });
            }
            Completion::ModernGroup(id) => self.complete_batch(&id, error),
            Completion::Cleanups(cleanups) => self.complete_cleanups(cleanups, error.is_none()),
        }
    }

    /// Removes a classic group from memory, with its timers. Its waiting requests fail.
    pub(super) fn drop_classic_group(&mut self, id: &Arc<str>, error: GroupError) {
        let dropped = self.with_classic_group(id, |this, group| {
            for member_id in group.members.keys().chain(&group.pending_join) {
                this.cancel_session_timeout(group, member_id);
            }
            for (token, response) in fail_waiting_requests(group, error) {
                this.reply(token, response);
            }
        });
        if dropped.is_some() {
            self.timers.cancel(&Timer::Record(Arc::clone(id)));
            self.remove_group(id);
        }
    }

    /// Removes a key that has neither a committed value nor an append in flight.
    pub(super) fn remove_key_if_absent(&mut self, key: &RecordKey) {
        match key {
            RecordKey::Offset { group, topic, partition } => {
                let Some(topics) = self.offsets.get_mut(group) else { return };
                let Some(partitions) = topics.get_mut(topic) else { return };
                if partitions.get(partition).is_some_and(OffsetValue::is_absent) {
                    partitions.remove(partition);
                }
                if partitions.is_empty() {
                    topics.remove(topic);
                }
                if topics.is_empty() {
                    self.offsets.remove(group);
                }
            }
            RecordKey::Group { group } => {
                if self.values.get(group).is_some_and(JournalValue::is_absent) {
                    self.values.remove(group);
                }
            }
        }
    }

    /// All keys, those of groups before those of offsets.
    #[cfg(test)]
    fn keys(&self) -> impl Iterator<Item = RecordKey> {
        let groups = self.values.keys().map(|group| RecordKey::Group { group: Arc::clone(group) });
        let offsets = self.offsets.iter().flat_map(|(group, topics)| {
            topics.iter().flat_map(move |(topic, partitions)| {
                partitions.keys().map(move |partition| RecordKey::Offset {
                    group: Arc::clone(group),
                    topic: Arc::clone(topic),
                    partition: *partition,
                })
            })
        });
        groups.chain(offsets)
    }

    #[cfg(test)]
    pub(super) fn committed_records(&self) -> Vec<JournalRecord> {
        use crate::records::{encode_offset_value, group_key, offset_key};

        self.keys()
            .map(|key| match &key {
                RecordKey::Offset { group, topic, partition } => JournalRecord {
                    key: offset_key(group, topic, *partition),
                    value: self.offsets[group][topic][partition].committed().map(encode_offset_value),
                },
                RecordKey::Group { group } => {
                    JournalRecord { key: group_key(group), value: self.values[group].committed().cloned() }
                }
            })
            .filter(|record| record.value.is_some())
            .collect()
    }

    /// Checks the invariants of the state.
    #[cfg(test)]
    pub(super) fn check(&self) {
        if self.phase == Phase::Active && self.in_flight.is_empty() {
            for id in self.offsets.keys() {
                assert!(self.groups.contains_key(id), "{id} has offsets, in transactions or not, but does not exist");
            }
        }
        for group in self.groups.values() {
            crate::group::match_group!(group, { Classic(_) => {}, Modern(group) => group.latest().check_indexes() });
        }
        for group in self.groups.values().filter_map(crate::group::Group::as_classic) {
            match group.state {
                ClassicState::Empty => assert!(group.members.is_empty(), "{group:?}"),
                ClassicState::Stable | ClassicState::CompletingRebalance => {
                    assert!(!group.members.is_empty(), "{group:?}");
                }
                ClassicState::PreparingRebalance => {}
            }
            assert_eq!(group.bytes, group.members.values().map(|member| member.bytes(&group.id)).sum::<usize>());
            for id in group.static_members.values() {
                assert!(group.members.contains_key(id), "{group:?}");
            }
            if let Some(leader) = &group.leader {
                assert!(group.members.contains_key(leader), "{group:?}");
            }
        }
    }
}
