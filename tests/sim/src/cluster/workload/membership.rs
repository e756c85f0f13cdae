// SPDX-License-Identifier: Apache-2.0
//! A consumer's membership in its group, of which it is the only live member. It joins, synchronizes, and joins again
//! when the coordinator requires it. Its commits renew its session, as heartbeats do.

use std::sync::Arc;

use bytes::Bytes;
use odradek_groups::{GroupError, GroupRequest, GroupResponse, JoinGroup, Protocol, SyncGroup};

/// `session.timeout.ms` and `max.poll.interval.ms`: short, so that dead members delay a rebalance for seconds.
const TIMEOUT_MS: i32 = 6_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Joining,
    Synchronizing { is_leader: bool },
    Stable,
}

#[derive(Debug)]
pub(super) struct Membership {
    /// Empty for a new member.
    pub(super) member_id: Arc<str>,
    pub(super) generation: i32,
    phase: Phase,
    /// Number of JoinGroup requests, which makes member ids unique.
    joins: u64,
}

impl Membership {
    pub(super) fn new() -> Self {
        Self { member_id: "".into(), generation: -1, phase: Phase::Joining, joins: 0 }
    }

    /// The consumer restarts without leaving the group.
    pub(super) fn restart(&mut self) {
        (self.member_id, self.phase) = ("".into(), Phase::Joining);
    }

    /// The request that must succeed before the member can commit.
    pub(super) fn next_request(&mut self, group_id: &Arc<str>) -> Option<GroupRequest> {
        let (group_id, member_id) = (Arc::clone(group_id), Arc::clone(&self.member_id));
        match self.phase {
            Phase::Stable => None,
            Phase::Joining => {
                self.joins += 1;
                Some(GroupRequest::Join(JoinGroup {
                    group_id,
                    member_id,
                    group_instance_id: None,
                    session_timeout_ms: TIMEOUT_MS,
                    rebalance_timeout_ms: TIMEOUT_MS,
                    protocol_type: "consumer".into(),
                    protocols: vec![Protocol { name: "range".into(), metadata: Bytes::new() }],
                    client_id: "client".into(),
                    client_host: "/client".into(),
                    requires_known_member_id: true,
                    supports_skipping_assignment: true,
                    new_member_suffix: self.joins.to_string().into(),
                }))
            }
            Phase::Synchronizing { is_leader } => {
                let assignments = is_leader.then(|| (Arc::clone(&member_id), Bytes::from_static(b"all")));
                Some(GroupRequest::Sync(SyncGroup {
                    group_id,
                    generation_id: self.generation,
                    member_id,
                    group_instance_id: None,
                    protocol_type: None,
                    protocol_name: None,
                    assignments: assignments.into_iter().collect(),
                }))
            }
        }
    }

    /// Handles a response to [`Self::next_request`]. Returns whether the coordinator serves the group.
    pub(super) fn handle_response(&mut self, response: &GroupResponse) -> bool {
        let error = match response {
            GroupResponse::Join(joined) => match joined.error {
                None => {
                    self.generation = joined.generation_id;
                    self.phase = Phase::Synchronizing { is_leader: joined.leader == joined.member_id };
                    None
                }
                Some(GroupError::MemberIdRequired) => {
                    self.member_id = Arc::clone(&joined.member_id);
                    None
                }
                error => error,
            },
            GroupResponse::Sync(synced) => {
                if synced.error.is_none() {
                    self.phase = Phase::Stable;
                }
                synced.error
            }
            other => unreachable!("{other:?}"),
        };
        error.is_none_or(|error| self.handle_error(error))
    }

    /// Joins again if the error requires it. Returns whether the coordinator serves the group.
    pub(super) fn handle_error(&mut self, error: GroupError) -> bool {
        match error {
            GroupError::UnknownMemberId | GroupError::GroupIdNotFound => self.restart(),
            GroupError::IllegalGeneration | GroupError::RebalanceInProgress => self.phase = Phase::Joining,
            _ => return false,
        }
        true
    }
}
