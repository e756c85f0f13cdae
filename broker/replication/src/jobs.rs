// SPDX-License-Identifier: Apache-2.0
//! The background jobs of a broker: which steps each job takes, in which order, and under which conditions
//! (docs/decisions/0030-background-jobs-are-shared-with-the-simulation.md).
//!
//! A job reaches the replicas only through the port [`LocalReplicas`], which hides the broker's locks and worklists.
//! The callers decide only when a job runs, and on which thread.
//!
//! - [`LogCleaner`] compacts logs.
//! - [`apply_retention`] deletes expired segments, and [`delete_records`] handles DeleteRecords.
//! - [`write_checkpoints`] stores the offsets of all replicas, and [`RequestedCheckpoints`] does so for followers that
//!   wait for it.
//! - [`LogScrubber`] verifies logs, and [`Repairs`] repairs the damaged ones.
//! - [`DamageReport`] tells the controller about the damage that a start has found.
//! - [`close_logs`] ends a clean stop.

mod checkpoints;
mod cleaner;
mod closing;
mod damage_report;
mod deletion;
mod port;
mod repairs;
mod scrubbing;
#[cfg(test)]
mod tests;

pub use self::checkpoints::{CHECKPOINT_BACKOFF_MS, RequestedCheckpoints, write_checkpoints};
pub use self::cleaner::{CleanerSurvey, Compaction, CompactionProgress, LogCleaner};
pub use self::closing::{ClosingReplicas, close_logs};
pub use self::damage_report::DamageReport;
pub use self::deletion::{Deletion, DeletionError, apply_retention, delete_records};
pub use self::port::{Checkpoint, FetchEpochs, LocalReplicas, ReplicaHandle};
pub use self::repairs::{DamagedReplica, RepairAction, RepairReport, Repairs, rewrite_segment};
pub use self::scrubbing::{LogScrubber, ScrubResult};
