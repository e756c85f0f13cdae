// SPDX-License-Identifier: Apache-2.0
//! Decides whether the checkpoint of a clean stop shows where a damaged log has ended.

use odradek_log::{Log, LogError, LogRecoveryReport, LostEnd};
use odradek_model::Offset;

/// The end that a log has lost, in this start or before. `is_lost` says whether the metadata already lists the log as lost, and
/// `end_at_stop` is its end offset at the last stop, if that was clean. Blocks.
pub(super) fn find_lost_end(
    log: &Log,
    report: &LogRecoveryReport,
    is_lost: bool,
    end_at_stop: Option<Offset>,
) -> Result<Option<LostEnd>, LogError> {
    if report.damage.is_none() && !is_lost {
        return Ok(None);
    }
    // If an earlier start has cut the log, the last stop shows only how far the log had been recovered.
    let is_new_loss = |end: &Offset| *end > report.log_end_offset || (*end > 0 && report.truncation.is_some());
    Ok(log.lost_end(end_at_stop.filter(|end| !is_lost && is_new_loss(end)))?)
}
