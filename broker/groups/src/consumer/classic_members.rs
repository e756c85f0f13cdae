// SPDX-License-Identifier: Apache-2.0
//! Serves the members of a consumer group that still use the classic requests JoinGroup, SyncGroup and Heartbeat
//! (`classicGroupJoinToConsumerGroup` and the methods after it in Kafka).
//!
//! The member epoch serves as the generation of such a member, and none of these members is the group's leader.

use std::sync::Arc;

use super::Draft;
use super::consumer_protocol::{decode_subscription, encode_assignment};
use super::records::{ClassicMetadata, MemberMetadata};
use crate::GroupError;
use crate::classic::CONSUMER;
use crate::messages::{
    Heartbeat, JoinGroup, JoinGroupResponse, SyncGroup, SyncGroupResponse, join_error, protocols_bytes,
};
use crate::modern::{MAX_ID_BYTES, MemberState};
use crate::partitions::Partitions;
use crate::settings::MigrationPolicy;

/// Of the protocols of one member, which are one record. Kafka refuses more for a whole batch (`max.message.bytes`).
const MAX_PROTOCOLS_BYTES: usize = 1 << 20;

impl Draft<'_, '_> {
    pub(super) fn join_classic(&mut self, request: &JoinGroup) -> Result<JoinGroupResponse, GroupError> {
        let (instance, is_new) = (request.group_instance_id.as_deref(), request.member_id.is_empty());
        let is_known = self.group.member(&request.member_id).is_some();
        if (self.context.settings.consumer.migration_policy == MigrationPolicy::Disabled && !is_known)
            || *request.protocol_type != *CONSUMER
            || !request.protocols.iter().any(|protocol| self.group.supports_protocol(&protocol.name))
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        if protocols_bytes(&request.protocols) > MAX_PROTOCOLS_BYTES {
            return Err(GroupError::GroupMaxSizeReached);
        }
        let id = if is_new { request.new_member_id() } else { Arc::clone(&request.member_id) };
        if is_new && id.len() > MAX_ID_BYTES {
            return Err(GroupError::InvalidRequest);
        }
        if is_new && instance.is_none() && request.requires_known_member_id {
            self.memory.pending_ids.add(&id);
            return Ok(join_error(GroupError::MemberIdRequired, &id));
        }
        let mut instance_id = request.group_instance_id.clone();
        if is_known || (!is_new && (instance.is_some() || !self.memory.pending_ids.contains(&id))) {
            let known = self.find_member(&id, instance)?;
            known.classic.as_ref().ok_or(GroupError::UnknownMemberId)?;
            instance_id.clone_from(&known.instance_id);
        }
        let classic =
            ClassicMetadata { session_timeout_ms: request.session_timeout_ms, protocols: request.protocols.clone() };
        let (member, owned) = decode_subscription(classic, &**self.context.metadata)
            .map_err(|_| GroupError::InconsistentGroupProtocol)?;
        let member = MemberMetadata {
            instance_id,
            client_id: Arc::clone(&request.client_id),
            client_host: Arc::clone(&request.client_host),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            ..member
        };
        let replaced = instance.filter(|_| is_new).and_then(|instance| self.group.static_member(instance)).cloned();
        let has_new_subscription = self.put_member(&id, member, replaced.as_ref()).map_err(|refusal| refusal.error)?;
        self.assign_if_small();
        // A member without an id has lost its partitions, whatever its assignor remembers.
        self.reconcile(&id, Some(&if is_new { Partitions::default() } else { owned }), has_new_subscription);
        Ok(JoinGroupResponse {
            error: None,
            generation_id: self.group.current(&id).epoch,
            protocol_type: Some(Arc::from(CONSUMER)),
            protocol_name: request.protocols.first().map(|protocol| Arc::clone(&protocol.name)),
            leader: Arc::from(""),
            skip_assignment: false,
            member_id: id,
            members: Vec::new(),
        })
    }

    pub(super) fn sync_classic(&self, request: &SyncGroup) -> Result<SyncGroupResponse, GroupError> {
        let member =
            self.classic_member(&request.member_id, request.group_instance_id.as_deref(), request.generation_id)?;
        // A member that joined before the upgrade names the protocol of the classic group.
        let is_unknown = |name: &Arc<str>| member.protocols.iter().all(|protocol| protocol.name != *name);
        if request.protocol_type.as_deref().is_some_and(|name| name != CONSUMER)
            || request.protocol_name.as_ref().is_some_and(is_unknown)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        let current = self.group.current(&request.member_id);
        if current.epoch < self.group.target_epoch().epoch && current.state != MemberState::Unrevoked {
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(SyncGroupResponse {
            error: None,
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment: encode_assignment(&current.assignment(), member, &**self.context.metadata),
        })
    }

    pub(super) fn heartbeat_classic(&self, request: &Heartbeat) -> Result<(), GroupError> {
        self.classic_member(&request.member_id, request.group_instance_id.as_deref(), request.generation_id)?;
        let current = self.group.current(&request.member_id);
        let must_join = current.epoch < self.group.target_epoch().epoch
            || match current.state {
                MemberState::Stable => false,
                MemberState::Unreleased => !self.awaits_release(&request.member_id),
                MemberState::Unrevoked | MemberState::Unknown => true,
            };
        if must_join { Err(GroupError::RebalanceInProgress) } else { Ok(()) }
    }

    fn classic_member(
        &self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
    ) -> Result<&ClassicMetadata, GroupError> {
        let member = self.find_member(id, instance)?.classic.as_ref().ok_or(GroupError::UnknownMemberId)?;
        if self.group.current(id).epoch == generation { Ok(member) } else { Err(GroupError::IllegalGeneration) }
    }
}
