// SPDX-License-Identifier: Apache-2.0
//! The tasks of tiered storage on one broker: uploads, retention, remote reads, backups, restores, the bucket manager, and
//! the probe.
//!
//! This crate runs the state machines of `odradek-tiering` with a real store, threads and timers. The server holds one
//! [`Tiering`] if the broker has a store. Start reading at `tiering.rs`, then `scheduler.rs`.
//!
//! Producers, elections, and the start and the stop of a broker never wait for these tasks, unless an elected replica
//! needs the footer of the newest object. This crate must not depend on clients' requests or on a particular store.
pub mod backups;
pub mod bucket;
pub mod bucket_manager;
pub mod chain;
mod context;
mod failing_reads;
mod fallback;
mod footer_cache;
mod format_check;
mod holds;
mod inquiry;
mod job_queue;
mod key_range;
mod known_fallbacks;
mod log_reads;
mod membership;
mod merges;
mod parallel;
mod probe;
pub mod reads;
mod replica_source;
mod safeguard;
mod scheduler;
mod sent_object;
mod steps;
#[cfg(test)]
mod test_platform;
mod tiering;
mod uploads;

pub use bucket_manager::{BackupStatus, DecodeOffset, HistoryStatus, OffsetRecord, RestoredGroups};
pub use context::Backlog;
pub use format_check::find_other_format;
pub use holds::TrimWait;
pub use steps::{HoldCommits, LowerOffsets};
pub use tiering::{RaiseStartError, Tiering, TieringOptions, TieringParts, TieringStatus};
