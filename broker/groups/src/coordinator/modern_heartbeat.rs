// SPDX-License-Identifier: Apache-2.0
//! Routes a heartbeat, or a request to change share offsets, to its group. The first join or offset reset creates the
//! group, or converts an existing classic group.

use std::sync::Arc;

use odradek_coordinator::{Growth, JournalValue, RequestToken};
use tracing::info;

use super::GroupCoordinator;
use crate::consumer::{self, Consumer};
use crate::error::{GroupError, Refusal};
use crate::group::{Group, Variant};
use crate::messages::{
    ChangeShareOffsets, ConsumerHeartbeat, GroupRequest, GroupResponse, OffsetsChange, ShareHeartbeat, StreamsHeartbeat,
};
use crate::modern::{ModernGroup, Record, Snapshot};
use crate::records::MAX_KEY_TEXT;
use crate::share::Share;
use crate::status::GroupType;
use crate::streams::{self, Streams};

/// The id is in the state of each partition, in each write of that state, and in each dead letter. This length adds at most
/// half to the memory of a share partition.
pub const MAX_SHARE_GROUP_ID_BYTES: usize = 512;

impl GroupCoordinator {
    pub(super) fn consumer_heartbeat(&mut self, token: RequestToken, request: ConsumerHeartbeat) {
        if let Err(refusal) = consumer::validate_heartbeat(&request, &self.settings.consumer) {
            return self.reply(token, GroupResponse::ConsumerHeartbeat(Err(refusal)));
        }
        self.route_heartbeat::<Consumer>(token, request.into(), |this, id| {
            let converted = this.with_classic_group(id, |this, classic| {
                if classic.members.is_empty() {
                    return None;
                } else if this.rewrite_delay(classic).is_some() {
                    return Some(Err(GroupError::JournalBusy.into()));
                }
                // A refused conversion also reads the whole group.
                this.charge_rewrite(classic, classic.bytes.max(this.record_bytes(id)));
                Some(consumer::upgrade(classic, &this.context(id)))
            });
            converted.flatten().unwrap_or_else(|| Ok(Snapshot::empty(1, this.wall_ms)))
        });
    }

    pub(super) fn streams_heartbeat(&mut self, token: RequestToken, request: StreamsHeartbeat) {
        if let Err(refusal) = streams::validate_heartbeat(&request) {
            return self.reply(token, GroupResponse::StreamsHeartbeat(Err(refusal)));
        }
        let topology = request.topology.clone();
        self.route_heartbeat::<Streams>(token, request.into(), |this, id| {
            if this.classic_group(id).is_some_and(|classic| !classic.members.is_empty()) {
                let message = format!(
                    "Group {id} is not a streams group. Stop its members with the classic protocol, and wait until their sessions expire."
                );
                return Err(Refusal::new(GroupError::GroupIdNotFound, message));
            }
            let mut snapshot = Snapshot::empty(1, this.wall_ms);
            snapshot.apply(Record::Own((), topology));
            Ok(snapshot)
        });
    }

    pub(super) fn share_heartbeat(&mut self, token: RequestToken, request: ShareHeartbeat) {
        let names = request.topic_names.as_deref().unwrap_or_default();
        let validated = if request.member_epoch == ConsumerHeartbeat::JOIN_EPOCH && names.is_empty() {
            Err(Refusal::new(GroupError::InvalidRequest, "A member that joins must send topic names."))
        } else {
            request.sender().validate().and_then(|()| consumer::validate_topic_names(names))
        };
        match validated {
            Ok(()) => self.route_heartbeat(token, request.into(), |this, id| this.new_share_group(id)),
            Err(refusal) => self.reply(token, GroupResponse::ShareHeartbeat(Err(refusal))),
        }
    }

    pub(super) fn change_share_offsets(&mut self, token: RequestToken, request: ChangeShareOffsets) {
        let id = Arc::clone(&request.group_id);
        if id.trim().is_empty() || id.len() > MAX_KEY_TEXT {
            return self.reply(token, GroupResponse::ShareOffsets(Err(GroupError::InvalidGroupId.into())));
        }
        let may_create = matches!(request.change, OffsetsChange::Reset(_) | OffsetsChange::Copy { .. });
        self.route(&id, token, request.into(), may_create, |this, id| this.new_share_group(id));
    }

    /// Replaces a classic group only if that has neither members nor offsets. An interrupted deletion leaves such a group.
    fn new_share_group(&self, id: &str) -> Result<Snapshot<Share>, Refusal> {
        if id.len() > MAX_SHARE_GROUP_ID_BYTES {
            let message = format!("The id of a share group can have {MAX_SHARE_GROUP_ID_BYTES} bytes.");
            return Err(Refusal::new(GroupError::InvalidRequest, message));
        }
        let has_members =
            self.classic_group(id).is_some_and(|group| !group.members.is_empty() || !group.pending_join.is_empty());
        if has_members || self.offsets.contains_key(id) {
            return Err(self.no_group_of_type(id, GroupType::Share));
        }
        Ok(Snapshot::empty(1, self.wall_ms))
    }

    /// `initial_snapshot` returns the group before its first member with this protocol.
    fn route_heartbeat<K: Variant>(
        &mut self,
        token: RequestToken,
        request: GroupRequest,
        initial_snapshot: impl FnOnce(&mut Self, &Arc<str>) -> Result<Snapshot<K>, Refusal>,
    ) {
        let sender = request.sender().expect("the request is a heartbeat");
        let (id, epoch) = (Arc::clone(sender.group_id), sender.member_epoch);
        self.route(&id, token, request, epoch == ConsumerHeartbeat::JOIN_EPOCH, initial_snapshot);
    }

    fn route<K: Variant>(
        &mut self,
        id: &Arc<str>,
        token: RequestToken,
        request: GroupRequest,
        may_create: bool,
        initial_snapshot: impl FnOnce(&mut Self, &Arc<str>) -> Result<Snapshot<K>, Refusal>,
    ) {
        let refusal = match self.groups.get(id) {
            Some(group) if group.state().group_type() == K::TYPE => {
                return self.submit_to_modern_group(id, token, request);
            }
            // The expiry of this member may have caused a downgrade. Kafka's error would end the client.
            Some(Group::Classic(group))
                if K::TYPE == GroupType::Consumer
                    && group.is_of_consumers()
                    && request.sender().is_some_and(|sender| (1..=group.generation).contains(&sender.member_epoch)) =>
            {
                GroupError::UnknownMemberId.into()
            }
            _ if !may_create || self.is_modern_group(id) => self.no_group_of_type(id, K::TYPE),
            _ if self.values.get(id).is_some_and(JournalValue::is_changing) || !self.bytes_in_flight.admits_any() => {
                return self.wait_for_appends(token, request);
            }
            _ => match initial_snapshot(self, id) {
                Ok(snapshot) => return self.create_modern_group(id, token, request, snapshot),
                Err(refusal) => refusal,
            },
        };
        self.reply(token, request.refusal_response(refusal));
    }

    pub(super) fn no_group_of_type(&self, id: &str, wanted: GroupType) -> Refusal {
        let problem =
            if self.groups.contains_key(id) { &format!("is not a {} group", wanted.name()) } else { "not found" };
        Refusal::new(GroupError::GroupIdNotFound, format!("Group {id} {problem}."))
    }

    /// A classic group stays as it is if the member is refused.
    fn create_modern_group<K: Variant>(
        &mut self,
        id: &Arc<str>,
        token: RequestToken,
        request: GroupRequest,
        snapshot: Snapshot<K>,
    ) {
        let mut group = Box::new(ModernGroup::new(Arc::clone(id), snapshot, false, &self.settings));
        // A topology stays when the members leave.
        let growth = if K::TYPE == GroupType::Streams { Growth::NewKey } else { Growth::Transient };
        if !((self.groups.contains_key(id) || self.reserve_for_group(id)) && self.reserve(id, growth(group.bytes()))) {
            return self.reply(token, request.error_response(GroupError::MemoryLimitReached));
        }
        let mut context = self.context(id);
        group.check_metadata(&context);
        if let Some((_, response)) = group.submit(token, request, &mut context) {
            return self.reply(token, response);
        }
        if group.committed.size() > 0 {
            info!(group = %id, members = group.committed.size(), "converting the classic group to a consumer group");
        }
        self.drop_classic_group(id, GroupError::RebalanceInProgress);
        self.continue_modern_group(group);
    }
}
