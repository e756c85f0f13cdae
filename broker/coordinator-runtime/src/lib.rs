// SPDX-License-Identifier: Apache-2.0
//! Runs any coordinator whose state is stored in an internal topic: consumer groups, later transactions and share groups
//! (`CoordinatorRuntime`). A coordinator consists of a [`CoordinatorMachine`]: its topic, its records and its decisions.
//! What all of them have in common is here: leader epochs, loading, appends that are not committed yet, the order of their
//! outcomes, waiting requests, timers, and panics.
//!
//! One [`Coordinator`] exists for each partition of the topic that the broker leads: its journal. The caller owns the
//! replica of the journal, the connections and the clocks, and has these duties:
//!
//! 1. Leadership: after each change of metadata, call [`Coordinator::follow`] with the leader epoch in which this broker
//!    leads the journal. If it returns false, call [`Coordinator::unload`], and start a new coordinator if the broker
//!    leads.
//! 2. Load: wait until the journal is committed up to its present end, since the previous leader may have acknowledged
//!    records above the high watermark. Then call [`load`] and [`Coordinator::start`], and pass the metadata and
//!    each change of its topics or group configs to [`CoordinatorMachine::set_metadata`]. If the journal cannot be read,
//!    unload the coordinator, so that nothing is appended to it, and retry if [`LoadError::is_transient`].
//! 3. After each call of a coordinator carry out its [`Output`]s in order ([`Coordinator::next_output`]). Report the outcome
//!    of each append by [`Coordinator::appended`], in any order.
//! 4. Call [`Coordinator::tick`] at [`Coordinator::next_deadline`], which may change with every call.
//! 5. If [`Coordinator::has_panicked`], start a new coordinator in the same leader epoch.
//!
//! Must not depend on tokio, clocks, the wire protocol or a certain coordinator.

mod append_error;
mod cluster_metadata;
mod coordinator;
mod journal_value;
mod limits;
mod loading;
mod machine;
mod memory;
mod planted;
mod record_codec;
mod timers;

pub use append_error::{AppendError, append_outcome};
pub use cluster_metadata::ClusterMetadata;
pub use coordinator::{Coordinator, Output};
pub use journal_value::JournalValue;
pub use limits::{BytesInFlight, RewriteLimit};
pub use loading::{LoadError, load};
pub use machine::{AppendToken, CoordinatorMachine, Effect, JournalRecord, RequestToken, journal_partition};
pub use memory::{Growth, MemoryBudget, StateMemory};
#[cfg(any(test, feature = "planted-bugs"))]
pub use planted::PlantedBug;
pub use record_codec::{MalformedRecord, RecordReader, RecordWriter};
pub use timers::Timers;

#[cfg(test)]
mod tests;
