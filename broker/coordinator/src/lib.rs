// SPDX-License-Identifier: Apache-2.0
//! The runtime that the group, transaction and share coordinators have in common (`CoordinatorRuntime` in Kafka). It
//! can run any coordinator that stores its state in an internal topic.
//!
//! Each kind of coordinator implements [`CoordinatorMachine`], which defines its topic, its records and its decisions.
//! This crate handles the rest: leader epochs, loading, appends that are not committed yet and the order of their
//! outcomes, waiting requests, timers, and panics. Start reading at `machine.rs`, and then `coordinator.rs`.
//!
//! There is one [`Coordinator`] for each partition of the topic that the broker leads. That partition is the
//! coordinator's log, which the code calls its *journal*. The caller (in a broker, `broker/coordinator-tasks`) owns the
//! replica of that partition, the connections and the clocks. It must do the following:
//!
//! 1. Track leadership. After each metadata change, call [`Coordinator::follow`] with the leader epoch in which this
//!    broker leads the partition. If it returns false, call [`Coordinator::unload`], and start a new coordinator if the
//!    broker is the leader.
//! 2. Load the state. First wait until the log is committed up to its current end, because the previous leader may have
//!    acknowledged records above the high watermark. Then call [`load`] and [`Coordinator::start`]. Pass the metadata
//!    to [`CoordinatorMachine::set_metadata`], and do so again whenever topics or group configs change. If the log
//!    cannot be read, unload the coordinator so that nothing is appended to the log, and retry if
//!    [`LoadError::is_transient`] is true.
//! 3. After each call to a coordinator, carry out its [`Output`]s in order ([`Coordinator::next_output`]). Report the
//!    outcome of each append with [`Coordinator::appended`]. The outcomes may be reported in any order.
//! 4. Call [`Coordinator::tick`] at the time that [`Coordinator::next_deadline`] returns. Every call may change that
//!    time.
//! 5. If [`Coordinator::has_panicked`] is true, start a new coordinator in the same leader epoch.
//!
//! Must not depend on tokio, clocks, the wire protocol or any particular kind of coordinator.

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
pub use cluster_metadata::{ClusterMetadata, TopicMirror};
pub use coordinator::{Coordinator, Output};
pub use journal_value::JournalValue;
pub use limits::{BytesInFlight, RewriteLimit};
pub use loading::{LoadError, load};
pub use machine::{AppendToken, CoordinatorMachine, Effect, JournalRecord, RequestToken, journal_partition};
pub use memory::{Growth, MemoryBudget, MemoryUsage, StateMemory};
pub use planted::PlantedBug;
pub use record_codec::{ACCOUNT_TAG, MalformedRecord, RecordReader, RecordWriter};
pub use timers::Timers;

#[cfg(test)]
mod tests;
