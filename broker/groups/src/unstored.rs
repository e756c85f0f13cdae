// SPDX-License-Identifier: Apache-2.0
//! Changes to a classic group that its members must not learn about until the group's record is committed: the
//! assignments of a new generation, and the new ids of static members that have rejoined.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::RequestToken;

use crate::Protocol;

/// The leader's assignments by member id.
pub(crate) type Assignments = BTreeMap<Arc<str>, Bytes>;

/// The assignments of a generation that is being completed. The first SyncGroup of the leader decides.
#[derive(Clone, Debug, Default)]
pub(crate) enum Proposal {
    /// The leader has not sent them, or the group is in another state.
    #[default]
    Missing,
    /// Their record waits for its turn.
    Queued(Assignments),
    /// Their record is in flight.
    Appended,
}

/// A static member that returned under a new id (KIP-345): the data for its response, and for reverting the change.
#[derive(Clone, Debug)]
pub(crate) struct StaticMemberReplacement {
    pub(crate) instance: Arc<str>,
    pub(crate) old_id: Arc<str>,
    pub(crate) new_id: Arc<str>,
    pub(crate) token: RequestToken,
    pub(crate) old_protocols: Vec<Protocol>,
    pub(crate) old_rebalance_timeout_ms: i32,
    pub(crate) old_session_timeout_ms: i32,
    /// The previous leader. Clients that cannot skip the assignment get it in their response, so that they do not
    /// compute one.
    pub(crate) old_leader: Option<Arc<str>>,
    pub(crate) supports_skipping_assignment: bool,
}

/// A rebalance discards the changes, since the next generation has a record of its own.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unstored {
    pub(crate) proposal: Proposal,
    /// The replacements in a stable group that wait for the next record, by instance id.
    pub(crate) replacements: BTreeMap<Arc<str>, StaticMemberReplacement>,
}

impl Unstored {
    /// Whether a change waits for a record that is not appended.
    pub(crate) fn needs_record(&self) -> bool {
        matches!(self.proposal, Proposal::Queued(_)) || !self.replacements.is_empty()
    }

    /// Adds a replacement. If the instance has returned before, a revert restores the member from before both.
    pub(crate) fn add_replacement(&mut self, mut change: StaticMemberReplacement) {
        if let Some(earlier) = self.replacements.remove(&change.instance) {
            change.old_id = earlier.old_id;
            change.old_protocols = earlier.old_protocols;
            change.old_rebalance_timeout_ms = earlier.old_rebalance_timeout_ms;
            change.old_session_timeout_ms = earlier.old_session_timeout_ms;
        }
        self.replacements.insert(Arc::clone(&change.instance), change);
    }
}
