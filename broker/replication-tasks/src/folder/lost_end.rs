// SPDX-License-Identifier: Apache-2.0
//! What a start does about the end that a damaged log has lost.

use odradek_log::{Log, LogError, LogRecoveryReport, LostEnd};
use odradek_model::{LeaderEpoch, Offset, Timestamp};

/// The bytes of a cut file that are in memory at a time.
const STEP_BYTES: usize = 1 << 20;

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

/// Appends the batches in the log's own cut files that continue it. There are some if the damage lay below the log start. A repair
/// does this for a partition with several replicas, where it can also ask the others. Blocks.
pub(super) fn recover_own_end(log: &mut Log, max_epoch: LeaderEpoch, now_ms: Timestamp) -> Result<(), LogError> {
    loop {
        let (end, reader) = (log.log_end_offset(), log.reader());
        // A batch of a later leader epoch is accepted only together with its predecessor.
        let batches = [reader.read_cut_files(end - 1, 1)?, reader.read_cut_files(end, STEP_BYTES)?].concat();
        if !log.extend_cut_end(&batches, max_epoch, now_ms)? {
            return Ok(());
        }
    }
}
