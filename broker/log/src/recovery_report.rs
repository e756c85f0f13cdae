// SPDX-License-Identifier: Apache-2.0
//! The types that report the progress of a log's recovery, and what the recovery has found and changed.

use odradek_model::Offset;

/// Progress of a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RecoveryProgress {
    /// Bytes processed.
    pub done: u64,
    /// Total bytes to process.
    pub total: u64,
}

/// Result of opening a log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogRecoveryReport {
    /// Bytes that were validated, since they may not have been fsynced.
    pub bytes_checked: u64,
    /// Bytes that were truncated from the first invalid batch on.
    pub bytes_truncated: u64,
    /// Segments that were deleted after a truncation or a gap.
    pub segments_removed: usize,
    /// Position and reason of the truncation, if any.
    pub truncation: Option<String>,
    /// The truncation is explained by an interrupted write: an incomplete batch at the very end of the log.
    pub is_torn: bool,
    /// How the log differs from [`ExpectedLog`](crate::ExpectedLog), until the damage marker is removed.
    pub damage: Option<String>,
    /// Names of other files that were missing or corrupt and have been rebuilt.
    pub rebuilt: Vec<String>,
    /// Log start offset.
    pub log_start_offset: Offset,
    /// Log end offset.
    pub log_end_offset: Offset,
}
