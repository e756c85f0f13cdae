// SPDX-License-Identifier: Apache-2.0
//! The share partitions and share sessions that a partition leader manages (KIP-932), as state machines without I/O.
//!
//! The broker's server drives them. Start reading at `leader.rs`. `docs/protocol/share-partitions.md`
//! explains the rules and the reasons for them.
//!
//! A fetch takes three steps: [`ShareLeader::plan_read`] says what to read, the caller reads that part of the log into
//! an [`Offer`], and [`ShareLeader::acquire`] locks records from the offer. After each call, the caller must carry out
//! the effects that [`ShareLeader::take_effects`] returns, and set its timer to [`ShareLeader::next_deadline`].
//!
//! Must not depend on tokio, clocks, logs or the wire protocol.

mod budget;
mod entry;
mod leader;
mod loads;
mod messages;
mod offer;
mod partition;
mod planted;
mod ranges;
mod sessions;

pub use budget::{Budget, Limits, RANGE_BYTES};
pub use leader::ShareLeader;
pub use messages::{
    Acknowledgement, Acquired, ClosedBy, Counters, Counts, Demand, Effect, Letter, LetterProgress, LogView, Now,
    OldestDue, SessionId, SessionRequest, ShareError, Ticket,
};
pub use offer::{Offer, ReadPlan, is_aborted};
pub use planted::PlantedBug;

#[cfg(test)]
mod tests;
