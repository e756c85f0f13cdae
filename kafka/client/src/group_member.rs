// SPDX-License-Identifier: Apache-2.0
//! A member of a group that uses the classic protocol, with any protocol type. This module treats member metadata and
//! assignments as opaque bytes.

use bytes::Bytes;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse, LeaveGroupRequest, MemberIdentity,
    SyncGroupRequest, SyncGroupRequestAssignment,
};

use crate::cluster::{Client, JOIN_TIMEOUT, REQUEST_TIMEOUT};
use crate::error::{Error, Subject, check};
use crate::groups::Committer;

/// What the members of a group agree on.
#[derive(Clone, Copy, Debug)]
pub struct GroupProtocol {
    /// Such as `consumer`.
    pub protocol_type: &'static str,
    /// Such as `range`.
    pub name: &'static str,
    /// The coordinator removes a member without heartbeats after this time.
    pub session_timeout_ms: i32,
    /// How long the coordinator waits for a member to join again when the group rebalances.
    pub rebalance_timeout_ms: i32,
}

/// A member of a group. It calls [`Self::join`] and [`Self::sync`] for each generation.
#[derive(Debug)]
pub struct GroupMember {
    pub(crate) group: String,
    pub(crate) committer: Committer,
    protocol: GroupProtocol,
}

/// Whether a member must join again before it can go on: the group rebalances, or the session has expired.
pub fn must_rejoin(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration | ErrorCode::UnknownMemberId)
    )
}

impl GroupMember {
    /// A member that has not joined yet.
    pub fn new(group: String, protocol: GroupProtocol) -> Self {
        Self { group, protocol, committer: Committer::NO_MEMBER }
    }

    /// Waits for the next generation. The response of the group's leader has the metadata of all members.
    ///
    /// # Errors
    /// Fails if the coordinator is unavailable or rejects the member. After `MEMBER_ID_REQUIRED`, the next call uses
    /// the id that the coordinator has assigned.
    pub async fn join(&mut self, client: &mut Client, metadata: Bytes) -> Result<JoinGroupResponse, Error> {
        let request = |version| JoinGroupRequest {
            group_instance_id: self.committer.instance_id_if(version >= 5),
            group_id: self.group.as_str().into(),
            session_timeout_ms: self.protocol.session_timeout_ms,
            rebalance_timeout_ms: self.protocol.rebalance_timeout_ms,
            member_id: self.committer.member_id.as_str().into(),
            protocol_type: self.protocol.protocol_type.into(),
            protocols: vec![JoinGroupRequestProtocol { name: self.protocol.name.into(), metadata: metadata.clone() }],
            ..JoinGroupRequest::default()
        };
        let joined = client.call_coordinator(&self.group, JOIN_TIMEOUT, request, |joined| joined.error_code).await?;
        if !joined.member_id.is_empty() {
            joined.member_id.as_str().clone_into(&mut self.committer.member_id);
        }
        check(|| self.subject(), joined.error_code, None)?;
        self.committer.generation = joined.generation_id;
        Ok(joined)
    }

    /// Returns the assignment of this member. Only the group's leader passes `assignments`.
    ///
    /// # Errors
    /// Fails if the coordinator is unavailable or rejects the request, for example because another rebalance has begun.
    pub async fn sync(
        &mut self,
        client: &mut Client,
        joined: &JoinGroupResponse,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) -> Result<Bytes, Error> {
        let request = |version| SyncGroupRequest {
            group_instance_id: self.committer.instance_id_if(version >= 3),
            group_id: self.group.as_str().into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            protocol_type: Some(self.protocol.protocol_type.into()),
            protocol_name: joined.protocol_name.clone(),
            assignments: assignments.clone(),
        };
        let synced = client.call_coordinator(&self.group, JOIN_TIMEOUT, request, |synced| synced.error_code).await?;
        check(|| self.subject(), synced.error_code, None)?;
        Ok(synced.assignment)
    }

    /// Prepares the next [`Self::join`] after an error. False if joining again does not resolve the error.
    pub fn prepare_rejoin(&mut self, error: &Error) -> bool {
        match error.code() {
            // The new member id is known now.
            Some(ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress) => {}
            Some(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => self.committer.member_id.clear(),
            _ => return false,
        }
        true
    }

    /// Tells the coordinator that this member is alive.
    ///
    /// # Errors
    /// Fails if the coordinator is unavailable or rejects the heartbeat. [`must_rejoin`] says whether the member has to
    /// join again.
    pub async fn heartbeat(&mut self, client: &mut Client) -> Result<(), Error> {
        let request = |version| HeartbeatRequest {
            group_instance_id: self.committer.instance_id_if(version >= 3),
            group_id: self.group.as_str().into(),
            generation_id: self.committer.generation,
            member_id: self.committer.member_id.as_str().into(),
        };
        let response = client.call_coordinator(&self.group, REQUEST_TIMEOUT, request, |response| response.error_code);
        check(|| self.subject(), response.await?.error_code, None)
    }

    /// Leaves the group, so that it rebalances at once. A static member that has not joined removes its predecessor.
    ///
    /// # Errors
    /// Fails if the coordinator is unavailable or does not remove the member, for example because another member has
    /// taken over its instance id. A member that is already gone is no error.
    pub async fn leave(&mut self, client: &mut Client) -> Result<(), Error> {
        if self.committer.member_id.is_empty() && self.committer.instance_id.is_none() {
            return Ok(());
        }
        let member_id = || self.committer.member_id.as_str().into();
        let request = |version: i16| {
            let group_id = self.group.as_str().into();
            if version < 3 {
                return LeaveGroupRequest { group_id, member_id: member_id(), members: vec![] };
            }
            let member = MemberIdentity {
                member_id: member_id(),
                group_instance_id: self.committer.instance_id.clone(),
                reason: None,
            };
            LeaveGroupRequest { group_id, members: vec![member], ..LeaveGroupRequest::default() }
        };
        let response =
            client.call_coordinator(&self.group, REQUEST_TIMEOUT, request, |response| response.error_code).await?;
        // From version 3 on, each member has its own error code.
        let mut codes = response.members.iter().map(|member| member.error_code).chain([response.error_code]);
        let code = codes.find(|code| *code != 0 && *code != ErrorCode::UnknownMemberId.code());
        check(|| self.subject(), code.unwrap_or(0), None)
    }

    pub(crate) fn subject(&self) -> Subject {
        Subject::Group(self.group.clone())
    }
}
