// SPDX-License-Identifier: Apache-2.0
//! The stored state of share partitions, and the coordinator that keeps it in `__share_group_state`.
//! `docs/protocol/share-state.md` has the rules and their reasons.
//!
//! Must not depend on tokio, clocks or the wire protocol.

mod coordinator;
mod entry;
mod messages;
mod planted;
mod records;
mod settings;
mod state;

pub use coordinator::ShareCoordinator;
pub use messages::{
    EpochOffset, Loaded, NO_LEADER_EPOCH, Operation, Outcome, ShareKey, StartAt, StateEpoch, StateError, StateResult,
    Summary, Writer,
};
#[cfg(any(test, feature = "planted-bugs"))]
pub use planted::PlantedBug;
pub use settings::ShareStateSettings;
pub use state::{Backlog, MAX_STORED_RANGES, RangeState, ShareState, StateChange, StoredRange};

#[cfg(test)]
mod tests;
