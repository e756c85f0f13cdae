// SPDX-License-Identifier: Apache-2.0
//! The client's side of JoinGroup, SyncGroup and Heartbeat (`ConsumerCoordinator` in Java).

use std::sync::Arc;

use odradek_groups::{
    GroupError, GroupRequest, GroupResponse, Heartbeat, JoinGroup, JoinGroupResponse, LeaveGroup, MemberIdentity,
    Partitions, SyncGroup,
};

use super::session::{GROUP, Protocol, REBALANCE_TIMEOUT_MS, RETRY_MS, SESSION_TIMEOUT_MS, Session, is_retriable};
use crate::groups::consumer_protocol::{assign, decode_assignment, encode_subscription};
use crate::groups::topics::Topics;

const HEARTBEAT_INTERVAL_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct ClassicProtocol {
    /// Whether it keeps its partitions while it joins (KIP-429).
    is_cooperative: bool,
    /// The response to its join, until it has the response to its SyncGroup.
    joined: Option<JoinGroupResponse>,
    must_join: bool,
    /// That of its last assignment; 0 if it has had none with its member id.
    generation: i32,
    joined_names: Vec<&'static str>,
    /// The topics that it has assigned as the leader.
    assigned_topics: Option<Topics>,
    next_request: u64,
}

impl ClassicProtocol {
    pub(super) fn new(is_cooperative: bool) -> Self {
        Self { is_cooperative, must_join: true, ..Self::default() }
    }

    fn join(&mut self, session: &mut Session, now: u64, topics: &Topics) -> JoinGroup {
        session.epoch = 0;
        self.joined_names.clone_from(&session.subscription.names);
        let metadata = encode_subscription(&self.joined_names, &session.owned, self.generation, topics);
        // A consumer is eager if one of its assignors is.
        let names = ["cooperative-sticky"].into_iter().chain((!self.is_cooperative).then_some("range"));
        JoinGroup {
            group_id: GROUP.into(),
            member_id: Arc::clone(&session.member_id),
            group_instance_id: session.instance_id.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS as i32,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS as i32,
            protocol_type: "consumer".into(),
            protocols: names
                .map(|name| odradek_groups::Protocol { name: name.into(), metadata: metadata.clone() })
                .collect(),
            client_id: Arc::clone(&session.client_id),
            client_host: "/client".into(),
            requires_known_member_id: true,
            supports_skipping_assignment: true,
            new_member_suffix: now.to_string().into(),
        }
    }

    fn handle_error(&mut self, session: &mut Session, error: GroupError) {
        match error {
            GroupError::RebalanceInProgress | GroupError::MemberIdRequired => {}
            GroupError::IllegalGeneration => session.lose_partitions(),
            GroupError::UnknownMemberId => {
                session.lose_partitions();
                (session.member_id, self.generation) = ("".into(), 0);
            }
            error => session.has_failed = !is_retriable(error),
        }
        self.must_join |= !is_retriable(error);
    }
}

impl Protocol for ClassicProtocol {
    fn next_request(&mut self, session: &mut Session, now: u64, topics: &Topics) -> Option<GroupRequest> {
        if now < self.next_request {
            return None;
        }
        let (group_id, member_id, group_instance_id) =
            (GROUP.into(), Arc::clone(&session.member_id), session.instance_id.clone());
        if let Some(joined) = &self.joined {
            self.assigned_topics = (joined.leader == member_id).then(|| topics.clone());
            return Some(GroupRequest::Sync(SyncGroup {
                group_id,
                generation_id: joined.generation_id,
                member_id,
                group_instance_id,
                protocol_type: joined.protocol_type.clone(),
                protocol_name: joined.protocol_name.clone(),
                assignments: if joined.skip_assignment { Vec::new() } else { assign(&joined.members, topics) },
            }));
        }
        self.must_join |= self.joined_names != session.subscription.names
            || self.assigned_topics.as_ref().is_some_and(|assigned| assigned != topics);
        if self.must_join && !self.is_cooperative {
            session.assign(Partitions::default());
        }
        Some(if self.must_join && !session.is_revoking() {
            self.join(session, now, topics).into()
        } else {
            Heartbeat { group_id, generation_id: session.epoch, member_id, group_instance_id }.into()
        })
    }

    fn handle_response(&mut self, session: &mut Session, now: u64, response: Option<GroupResponse>, topics: &Topics) {
        self.next_request = now + RETRY_MS;
        let error = match (response, self.joined.take()) {
            (Some(GroupResponse::Join(joined)), _) => {
                let error = joined.error;
                if matches!(error, None | Some(GroupError::MemberIdRequired)) {
                    (session.member_id, self.next_request) = (Arc::clone(&joined.member_id), now);
                }
                self.joined = error.is_none().then_some(joined);
                error
            }
            (Some(GroupResponse::Sync(synced)), Some(joined)) => {
                if synced.error.is_none() {
                    session.assign(decode_assignment(&synced.assignment, topics).expect("an assignment"));
                    // A classic group does not rebalance for a static member that returns with another subscription, so
                    // the application calls `enforceRebalance`.
                    self.must_join = session.is_revoking() || (session.instance_id.is_some() && self.generation == 0);
                    (session.epoch, self.generation) = (joined.generation_id, joined.generation_id);
                }
                synced.error
            }
            (Some(GroupResponse::Heartbeat(error)), _) => {
                if error.is_none() && !self.must_join {
                    self.next_request = now + HEARTBEAT_INTERVAL_MS;
                }
                error
            }
            (Some(other), _) => unreachable!("{other:?}"),
            (None, _) => None,
        };
        if let Some(error) = error {
            self.handle_error(session, error);
        }
    }

    fn leave(&self, session: &Session) -> Option<GroupRequest> {
        let member = MemberIdentity { member_id: Arc::clone(&session.member_id), group_instance_id: None };
        session.instance_id.is_none().then(|| LeaveGroup { group_id: GROUP.into(), members: vec![member] }.into())
    }
}
