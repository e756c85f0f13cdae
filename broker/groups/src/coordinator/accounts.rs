// SPDX-License-Identifier: Apache-2.0
//! Decides which account a group is charged to, together with its members, offsets and share partitions.
//!
//! That is the account which created the group, until a member of another account joins it while it is empty. So a queue
//! that an administrator has prepared counts for its workers. A group of the common account, such as one that the
//! operator has created, goes to the first account that could enlarge it.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_coordinator::RequestToken;
use odradek_model::Account;

use crate::GroupError;
use crate::group::Group;
use crate::messages::{ConsumerHeartbeat, GroupRequest, GroupResponse};

/// Neither map lists the common account, so both are empty without authentication.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    /// A deleted group stays until the next measurement, as long as its memory is still charged.
    of_groups: BTreeMap<Arc<str>, Account>,
    /// The requests without a response. A request that waits may create its group only later.
    of_requests: BTreeMap<RequestToken, Account>,
}

impl Accounts {
    pub(super) fn of_group(&self, id: &str) -> &Account {
        static COMMON: Account = Account::COMMON;
        self.of_groups.get(id).unwrap_or(&COMMON)
    }

    pub(super) fn set(&mut self, id: &Arc<str>, account: Account) {
        if account.is_common() {
            self.of_groups.remove(id);
        } else {
            self.of_groups.insert(Arc::clone(id), account);
        }
    }

    pub(super) fn begin_request(&mut self, token: RequestToken, account: &Account) {
        if !account.is_common() {
            self.of_requests.insert(token, account.clone());
        }
    }

    pub(super) fn end_request(&mut self, token: RequestToken) {
        self.of_requests.remove(&token);
    }

    /// Called before a request is handled. If that changes the group's account, returns the id and the previous account.
    pub(super) fn assign(
        &mut self,
        token: RequestToken,
        request: &GroupRequest,
        groups: &BTreeMap<Arc<str>, Group>,
    ) -> Option<(Arc<str>, Account)> {
        let (id, is_join) = match request {
            GroupRequest::Join(request) => (&request.group_id, true),
            GroupRequest::Commit(request) => (&request.group_id, false),
            GroupRequest::CommitInTransaction(request) => (&request.group_id, false),
            GroupRequest::CopyOffsets(request) => (&request.group_id, false),
            GroupRequest::ShareOffsets(request) => (&request.group_id, false),
            _ => request
                .sender()
                .map(|sender| (sender.group_id, sender.member_epoch == ConsumerHeartbeat::JOIN_EPOCH))?,
        };
        let (requester, present) = (self.of_requests.get(&token), self.of_groups.get(id));
        let takes_over = |group: &Group| requester.is_some() && (present.is_none() || (is_join && group.size() == 0));
        if requester == present || !groups.get(id).is_none_or(takes_over) {
            return None;
        }
        let [account, previous] = [requester, present].map(|account| account.cloned().unwrap_or_default());
        self.set(id, account);
        Some((Arc::clone(id), previous))
    }

    /// Keeps the groups for which `stored_id` returns an id, and shares that copy of the id, which can be 32 KB long.
    pub(super) fn retain(&mut self, stored_id: impl Fn(&str) -> Option<Arc<str>>) {
        let groups = std::mem::take(&mut self.of_groups).into_iter();
        self.of_groups = groups.filter_map(|(id, account)| Some((stored_id(&id)?, account))).collect();
    }
}

/// Whether a request that could have taken over its group has added nothing to it.
pub(super) fn is_rejection(response: &GroupResponse) -> bool {
    match response {
        // With this error, the group keeps a pending member.
        GroupResponse::Join(join) => join.error.is_some_and(|error| error != GroupError::MemberIdRequired),
        GroupResponse::Commit(commit) | GroupResponse::CommitInTransaction(commit) => {
            commit.topics.iter().flat_map(|topic| &topic.partitions).all(|(_, error)| error.is_some())
        }
        GroupResponse::ShareOffsets(outcome) | GroupResponse::CopyOffsets(outcome) => outcome.is_err(),
        _ => matches!(response.heartbeat_outcome(), Some(Err(_))),
    }
}
