// SPDX-License-Identifier: Apache-2.0
//! The share coordinator, which stores the state of share partitions in `__share_group_state`, as a state machine
//! without I/O.
//!
//! One `ShareCoordinator` serves one partition of that topic. The partition is the coordinator's log, which the code
//! calls its *journal*. In a broker, `broker/coordinator-tasks` drives the state machine. Start reading at `messages.rs` for
//! the operations, and then `coordinator.rs`. `docs/protocol/share-state.md` explains the rules and the reasons for
//! them.
//!
//! Must not depend on tokio, clocks or the wire protocol.

mod coordinator;
mod entry;
mod history;
mod messages;
mod packed;
mod payer;
mod planted;
mod records;
mod settings;
mod state;

pub use coordinator::ShareCoordinator;
pub use history::MAX_HISTORY_EPOCHS;
pub use messages::{
    EpochOffset, Loaded, LogEpochs, NO_LEADER_EPOCH, Operation, Outcome, ShareKey, StartAt, StateEpoch, StateError,
    StateResult, Summary, Writer,
};
pub use payer::Payer;
pub use planted::PlantedBug;
pub use settings::ShareStateSettings;
pub use state::{MAX_STORED_RANGES, RangeState, ShareState, StateChange, StoredRange};

#[cfg(test)]
mod tests;
