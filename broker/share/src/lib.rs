// SPDX-License-Identifier: Apache-2.0
//! Share partitions and share sessions on a partition's leader (KIP-932), as state machines without I/O.
//! `docs/protocol/share-partitions.md` has the rules and their reasons.
//!
//! A fetch has three steps: [`ShareLeader::plan_read`], a read of the log into an [`Offer`], and
//! [`ShareLeader::acquire`]. After each call, the caller carries out [`ShareLeader::take_effects`], and sets its timer to
//! [`ShareLeader::next_deadline`].
//!
//! Must not depend on tokio, clocks, logs or the wire protocol.

mod budget;
mod entry;
mod leader;
mod messages;
mod offer;
mod partition;
mod planted;
mod ranges;
mod sessions;

pub use budget::{Budget, Limits, RANGE_BYTES};
pub use leader::ShareLeader;
pub use messages::{
    Acknowledgement, Acquired, Attempt, Counters, Counts, Demand, Effect, Letter, LogView, Now, OldestDue, SessionId,
    SessionRequest, ShareError, Ticket,
};
pub use offer::{Offer, ReadPlan, is_aborted};
#[cfg(any(test, feature = "planted-bugs"))]
pub use planted::PlantedBug;

#[cfg(test)]
mod tests;
