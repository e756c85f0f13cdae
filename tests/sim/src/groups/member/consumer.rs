// SPDX-License-Identifier: Apache-2.0
//! The client's side of ConsumerGroupHeartbeat (`ConsumerHeartbeatRequestManager` in Java).

use std::sync::Arc;

use odradek_groups::{ConsumerHeartbeat, GroupError, GroupRequest, GroupResponse, Requester};

use super::session::{GROUP, Protocol, REBALANCE_TIMEOUT_MS, RETRY_MS, Session, is_retriable, is_subset};
use crate::groups::subscription::Subscription;
use crate::groups::topics::Topics;

#[derive(Debug, Default)]
pub(super) struct ConsumerProtocol {
    assignor: Option<&'static str>,
    absent_topics: usize,
    /// `None` at first and after an error: the next heartbeat has all fields.
    sent: Option<Subscription>,
    must_acknowledge: bool,
    next_heartbeat: u64,
    /// The last two heartbeats with owned partitions, the older one first.
    reports: [Option<ConsumerHeartbeat>; 2],
}

impl ConsumerProtocol {
    pub(super) fn new(assignor: Option<&'static str>, absent_topics: usize) -> Self {
        Self { assignor, absent_topics, ..Self::default() }
    }
}

impl Protocol for ConsumerProtocol {
    fn next_request(&mut self, session: &mut Session, now: u64, _: &Topics) -> Option<GroupRequest> {
        let acknowledges = self.must_acknowledge && !session.is_revoking();
        if now < self.next_heartbeat && !acknowledges {
            return None;
        }
        self.must_acknowledge &= !acknowledges;
        let Subscription { names, prefix, .. } = &session.subscription;
        let sent = self.sent.replace(session.subscription.clone());
        let (is_full, sent) = (sent.is_none(), sent.as_ref());
        let absent = (0..self.absent_topics).map(|index| Arc::from(format!("absent-{index}")));
        let all_names = || names.iter().copied().map(Arc::from).chain(absent).collect();
        let regex = || prefix.map_or_default(|prefix| format!("{prefix}.*")).into();
        let request = ConsumerHeartbeat {
            rebalance_timeout_ms: is_full.then_some(REBALANCE_TIMEOUT_MS as i32),
            topic_names: sent.is_none_or(|sent| sent.names != *names).then(all_names),
            topic_regex: sent.is_none_or(|sent| sent.prefix != *prefix).then(regex),
            assignor: self.assignor.filter(|_| is_full).map(Arc::from),
            owned: (is_full || acknowledges).then(|| session.owned.clone()),
            ..heartbeat(session, session.epoch)
        };
        if request.owned.is_some() {
            self.reports = [self.reports[1].take(), Some(request.clone())];
        }
        Some(request.into())
    }

    fn handle_response(&mut self, session: &mut Session, now: u64, response: Option<GroupResponse>, _: &Topics) {
        match response {
            Some(GroupResponse::ConsumerHeartbeat(Ok(response))) => {
                session.epoch = response.member_epoch;
                self.next_heartbeat = now + response.heartbeat_interval_ms as u64;
                if let Some(assignment) = response.assignment.filter(|assignment| *assignment != session.assigned) {
                    session.assign(assignment);
                    self.must_acknowledge = true;
                }
                return;
            }
            Some(GroupResponse::ConsumerHeartbeat(Err(refusal))) => match refusal.error {
                GroupError::UnknownMemberId | GroupError::FencedMemberEpoch => {
                    session.lose_partitions();
                    self.reports = [None, None];
                }
                error => session.has_failed = !is_retriable(error),
            },
            Some(other) => unreachable!("{other:?}"),
            None => {}
        }
        (self.sent, self.next_heartbeat) = (None, now + RETRY_MS);
    }

    fn leave(&self, session: &Session) -> Option<GroupRequest> {
        Some(heartbeat(session, session.leave_epoch()).into())
    }

    fn late_copy(&mut self, session: &mut Session) -> Option<GroupRequest> {
        // Otherwise the coordinator may count other partitions as the member's.
        if self.sent.is_none() || self.must_acknowledge {
            return None;
        }
        let (commit, epoch, owned) = (session.take_outdated_commit(), session.epoch, &session.owned);
        let is_outdated = |old: &mut ConsumerHeartbeat| {
            old.member_epoch < epoch && old.owned.iter().any(|old| !is_subset(old, owned))
        };
        commit.or_else(|| self.reports[0].take_if(is_outdated).map(GroupRequest::from))
    }
}

/// A heartbeat that changes nothing.
fn heartbeat(session: &Session, member_epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group_id: GROUP.into(),
        member_id: Arc::clone(&session.member_id),
        member_epoch,
        instance_id: session.instance_id.clone(),
        rack_id: None,
        rebalance_timeout_ms: None,
        topic_names: None,
        topic_regex: None,
        assignor: None,
        owned: None,
        client_id: Arc::clone(&session.client_id),
        client_host: "/client".into(),
        requester: Requester(Arc::new(session.subscription.principal)),
    }
}
