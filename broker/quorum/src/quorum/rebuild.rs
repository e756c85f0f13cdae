// SPDX-License-Identifier: Apache-2.0
//! Rebuilds a member whose damaged storage was replaced by empty storage (docs/protocol/coordination.md, "Damaged
//! metadata").
//!
//! The member keeps its directory id, but has forgotten what it promised and acknowledged. It therefore takes no part
//! in elections or in the recovery of the Lease until it has copied a controller's whole log. To the other members it
//! looks like a voter that is down, except that it acknowledges the records that it fetches.

use tracing::{info, warn};

use super::member::QuorumMember;
use super::storage::QuorumStorage;

impl<S: QuorumStorage> QuorumMember<S> {
    /// Whether this member neither acquires the Lease nor answers requests for a promise or for its status.
    pub(super) fn abstains(&self) -> bool {
        self.storage.is_rebuilding()
    }

    /// Whether this member may fetch from a controller. The Lease has an epoch at least as high as each forgotten promise,
    /// so a member that has read it follows no deposed controller.
    pub(super) fn may_follow(&self) -> bool {
        !self.is_sole_voter() && (!self.abstains() || (self.lease.newest.is_some() && self.lease.lost.is_none()))
    }

    /// Ends a rebuild. To be called when the controller has no further records: its log contains all that this voter has
    /// acknowledged and that may still be committed.
    pub(super) fn complete_rebuild(&mut self) {
        if self.storage.is_rebuilding() {
            let outcome = self.storage.complete_rebuild();
            if self.storage_result(outcome).is_some() {
                info!(end = self.storage.position().end, "copied the metadata log from the controller; voting again");
            }
        }
    }

    /// Says once that no controller can be elected, if the Lease names no other voter.
    pub(super) fn log_blocked_rebuild(&mut self) {
        if self.is_sole_voter() && self.logged_awaited.insert(self.me.broker_id) {
            warn!(
                "this broker is the sole voter and its metadata log was damaged, so there is no controller; restore its \
                 volume (docs/guides/operating.md, \"A damaged metadata log\")"
            );
        }
    }
}
