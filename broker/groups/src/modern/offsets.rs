// SPDX-License-Identifier: Apache-2.0
//! Which members of a group may commit and fetch offsets (`ConsumerGroup.validateOffsetCommit`).

use super::kind::GroupKind;
use super::record::Member;
use super::snapshot::Snapshot;
use crate::GroupError;
use crate::messages::{OffsetCommit, TopicCommit, TxnOffsetCommit};
use crate::planted::{Planted, PlantedBug};
use crate::status::GroupType;

impl<K: GroupKind> Snapshot<K> {
    pub(crate) fn check_commit(&self, request: &OffsetCommit, planted: Planted) -> Result<(), GroupError> {
        if K::TYPE == GroupType::Share {
            return Err(GroupError::GroupIdNotFound);
        }
        if request.generation_id < 0 && self.size() == 0 {
            return Ok(());
        }
        let has_member_epoch = request.knows_group_id_not_found;
        if !has_member_epoch && self.member(&request.member_id).is_some_and(|member| !member.is_classic()) {
            return Err(GroupError::UnsupportedVersion);
        }
        self.check_owner(&request.member_id, request.generation_id, &request.topics, planted)
    }

    /// Old producers send no member (KAFKA-18060).
    pub(crate) fn check_transactional_commit(
        &self,
        request: &TxnOffsetCommit,
        planted: Planted,
    ) -> Result<(), GroupError> {
        if K::TYPE == GroupType::Share {
            return Err(GroupError::GroupIdNotFound);
        }
        let names_member = !request.member_id.is_empty() || request.group_instance_id.is_some();
        if request.generation_id < 0 && (self.size() == 0 || !names_member) {
            return Ok(());
        }
        match self.check_owner(&request.member_id, request.generation_id, &request.topics, planted) {
            Err(GroupError::StaleMemberEpoch) if !request.knows_group_id_not_found => {
                Err(GroupError::IllegalGeneration)
            }
            outcome => outcome,
        }
    }

    /// An earlier epoch is valid for partitions that the member has owned since then (KIP-1251).
    fn check_owner(&self, id: &str, epoch: i32, topics: &[TopicCommit], planted: Planted) -> Result<(), GroupError> {
        let current = self.current(id);
        let is_owned = |topic: &TopicCommit| {
            if planted.has(PlantedBug::RevokedPartitionCommitted) {
                return true;
            }
            let items = topic.partitions.iter().map(|one| K::item_of(self.index(), topic, one.partition));
            let mut epochs = items.map(|item| current.assignment_epoch(&item?));
            epochs.all(|since| since.is_some_and(|since| since <= epoch))
        };
        let is_still_owner = epoch < current.epoch && topics.iter().all(is_owned);
        self.check_member_epoch(id, if is_still_owner { current.epoch } else { epoch })
    }

    pub(crate) fn check_member_epoch(&self, id: &str, epoch: i32) -> Result<(), GroupError> {
        match self.member(id) {
            None => Err(GroupError::UnknownMemberId),
            Some(_) if self.current(id).epoch == epoch => Ok(()),
            Some(member) if member.is_classic() => Err(GroupError::IllegalGeneration),
            Some(_) => Err(GroupError::StaleMemberEpoch),
        }
    }
}
