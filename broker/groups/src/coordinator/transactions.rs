// SPDX-License-Identifier: Apache-2.0
//! Offsets in transactions: TxnOffsetCommit, and the markers that end transactions (KIP-98).

use std::sync::Arc;

use odradek_coordinator::RequestToken;
use odradek_model::ProducerId;
use odradek_records::TransactionMarker;

use super::GroupCoordinator;
use super::commit::{NewOffsets, check_unknown_group};
use super::journalling::Completion;
use crate::GroupError;
use crate::group::match_group;
use crate::messages::{GroupResponse, TxnOffsetCommit, refused_commit};
use crate::planted::PlantedBug;
use crate::records::{MAX_KEY_TEXT, RecordKey};
use crate::status::ClassicState;

impl GroupCoordinator {
    pub(super) fn commit_in_transaction(&mut self, token: RequestToken, request: &TxnOffsetCommit) {
        if let Err(error) = self.check_transactional_commit(request) {
            let refused = refused_commit(&request.topics, error);
            return self.reply(token, GroupResponse::CommitInTransaction(refused));
        }
        let offsets = NewOffsets {
            group_id: &request.group_id,
            topics: &request.topics,
            expire_timestamp: None,
            producer: Some(request.producer),
        };
        self.store_offsets(token, &offsets, GroupResponse::CommitInTransaction);
    }

    /// Checks the member (`ClassicGroup.validateOffsetCommit`). In contrast to other commits, the member may commit during a
    /// rebalance, and old clients do not send their member in any state of the group.
    fn check_transactional_commit(&self, request: &TxnOffsetCommit) -> Result<(), GroupError> {
        if request.group_id.is_empty() || request.group_id.len() > MAX_KEY_TEXT {
            return Err(GroupError::InvalidGroupId);
        }
        let Some(group) = self.groups.get(&request.group_id) else {
            return check_unknown_group(request.generation_id, request.knows_group_id_not_found);
        };
        let group = match_group!(group, {
            Classic(group) => group,
            Modern(group) => return group.latest().check_transactional_commit(request, self.planted),
        });
        let names_member = !request.member_id.is_empty() || request.group_instance_id.is_some();
        if request.generation_id < 0 && (group.state == ClassicState::Empty || !names_member) {
            return Ok(());
        }
        group.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id == group.generation { Ok(()) } else { Err(GroupError::IllegalGeneration) }
    }

    /// Appends the marker, also for a producer without offsets here. The response follows once its offsets are applied
    /// (KAFKA-17507).
    pub(super) fn end_transaction(&mut self, token: RequestToken, marker: TransactionMarker) {
        self.append_marker(marker, Completion::Reply(token, GroupResponse::EndTransaction(None)));
    }

    /// Commits or drops the offsets of the producer's transaction. Returns their keys.
    pub(super) fn apply_marker(&mut self, producer: ProducerId, is_commit: bool) -> Vec<RecordKey> {
        let keys: Vec<_> = self.transactions.remove(&producer).into_iter().flatten().collect();
        for key in &keys {
            if let RecordKey::Offset { group, topic, partition } = key
                && let Some(value) = self.offset_mut(group, topic, *partition)
            {
                value.end_transaction(producer, is_commit);
            }
            self.remove_key_if_absent(key);
        }
        keys
    }

    /// Remembers that the producer's transaction has a committed record with this key.
    pub(super) fn add_to_transaction(&mut self, producer: ProducerId, key: &RecordKey) {
        let RecordKey::Offset { group, topic, partition } = key else { return };
        // The names of the stored offset: each request, and each loaded record, has copies of its own.
        let stored = self.offsets.get_key_value(group);
        let stored = stored.and_then(|(group, topics)| Some((group, topics.get_key_value(topic)?.0)));
        let (group, topic) = stored.unwrap_or((group, topic));
        let key = RecordKey::Offset { group: Arc::clone(group), topic: Arc::clone(topic), partition: *partition };
        self.transactions.entry(producer).or_default().insert(key);
    }

    /// The transaction that decides about a record.
    pub(super) fn transaction_of(&self, producer: Option<ProducerId>) -> Option<ProducerId> {
        if self.planted.has(PlantedBug::TransactionalOffsetsVisibleAtOnce) {
            return None;
        }
        producer
    }
}
