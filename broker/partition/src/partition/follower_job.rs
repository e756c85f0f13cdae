// SPDX-License-Identifier: Apache-2.0
//! The job that changes a follower's log without holding the partition's lock.
//!
//! It appends the leader's records, truncates the log, and adopts the leader's log start offset. This module must not
//! depend on roles or waiting requests.

use bytes::Bytes;
use odradek_log::{AppendError, CountedGaps, DamageKind, LeaderEpochs, LogError, ProducerSnapshot, ReadError};
use odradek_model::{LeaderEpoch, Offset, Timestamp};
use odradek_records::Batches;
use smallvec::SmallVec;

use crate::Log;
use crate::committed_epochs::predates_election;
use crate::error::FollowError;

/// How a follower's log has to change.
#[derive(Clone, Hash, Debug)]
pub(super) enum FollowerWork {
    /// Append the records that continue the log, then adopt the leader's watermarks.
    Append {
        leader_epoch: LeaderEpoch,
        unclean_epoch: LeaderEpoch,
        records: Bytes,
        high_watermark: Offset,
        log_start_offset: Offset,
        counted_gaps: CountedGaps,
    },
    /// Truncate to an offset; because of a divergence if there is an epoch.
    Truncate { to: Offset, diverging_epoch: Option<LeaderEpoch> },
    /// Delete all records and start again at an offset.
    TruncateFully { to: Offset },
    /// The same, with the leader's encoded producers, if any, and its epochs below that offset.
    Restart { to: Offset, producers: Bytes, epochs: LeaderEpochs },
}

/// A response of the leader, and the log to apply it to. Pass the result of [`Self::run`] to
/// [`Partition::complete_response`].
#[derive(Debug)]
#[must_use = "the partition cannot go on before the job is complete"]
pub struct FollowerJob {
    pub(super) log: Box<Log>,
    pub(super) work: FollowerWork,
    /// The replica's high watermark.
    pub(super) high_watermark: Offset,
    /// The highest offset that the checkpoints may have. If the log will end below it, they have to be replaced before
    /// it is truncated: after a kill in between, the next start would take the log for damaged.
    pub(super) checkpointed: Offset,
}

/// A job that has run.
#[derive(Debug)]
#[must_use = "pass it to `Partition::complete_response`"]
pub struct CompletedResponse {
    pub(super) log: Box<Log>,
    pub(super) changes: LogChanges,
    pub(super) result: Result<(), FollowError>,
}

/// What a job has changed, also if it failed.
#[derive(Debug, Default)]
pub(super) struct LogChanges {
    /// Where the log will be truncated once the checkpoints are written.
    pub(super) planned_end: Option<Offset>,
    /// Log start and end after a truncation.
    pub(super) truncated: Option<(Offset, Offset)>,
    /// Whether the checkpoints have to be written before the next append.
    pub(super) needs_checkpoint: bool,
    /// The offset after each appended batch, and its bytes.
    pub(super) appended: SmallVec<(Offset, usize), 1>,
    /// The leader's high watermark, within this log.
    pub(super) committed: Offset,
}

impl FollowerJob {
    /// Whether the leader has found that the logs diverge after a common beginning. A leader also answers with offset 0 if a
    /// follower that it has counted before has to copy a compacted log again.
    pub fn follows_divergence(&self) -> bool {
        matches!(self.work, FollowerWork::Truncate { to: 1.., diverging_epoch: Some(_) })
    }

    /// Whether the job truncates, deletes segments, opens a file or stores a leader epoch, as far as that is known before.
    pub fn may_block(&self) -> bool {
        let FollowerWork::Append { records, log_start_offset, unclean_epoch, .. } = &self.work else { return true };
        *log_start_offset > self.log.local_start().0
            || (!records.is_empty() && !self.log.is_ready_to_append())
            || predates_election(&self.log, self.high_watermark, *unclean_epoch)
    }

    /// Changes the log. Blocks.
    pub fn run(self, now_ms: Timestamp) -> CompletedResponse {
        let Self { mut log, work, high_watermark, checkpointed } = self;
        let mut changes = LogChanges::default();
        let result = match work {
            FollowerWork::Append {
                leader_epoch,
                unclean_epoch,
                records,
                high_watermark: committed,
                log_start_offset,
                counted_gaps,
            } => {
                if precedes_empty_epoch(&log, &records) {
                    let log_end = log.log_end_offset();
                    if let Err(error) = truncate(&mut log, log_end, None, now_ms, &mut changes) {
                        return CompletedResponse { log, changes, result: Err(error) };
                    }
                }
                let is_unconfirmed = is_unconfirmed(&log, leader_epoch, log_start_offset, high_watermark);
                let last_epoch = log.epoch_at(log.log_end_offset()).filter(|_| !is_unconfirmed);
                let prefix = AppendablePrefix::of(&records, leader_epoch, last_epoch);
                let restarted = match restart_offset(&log, is_unconfirmed, prefix.first) {
                    Some(offset) => truncate_fully(&mut log, offset, checkpointed, now_ms, &mut changes),
                    None => Ok(()),
                };
                if restarted.is_err() || changes.planned_end.is_some() {
                    return CompletedResponse { log, changes, result: restarted };
                }
                let appended =
                    append_records(&mut log, &records, prefix, committed, counted_gaps, now_ms, &mut changes);
                // A full volume needs the leader's log start most of all.
                if log.has_failed() || matches!(&appended, Err(FollowError::Storage(error)) if !error.is_no_space()) {
                    appended
                } else {
                    changes.committed = committed.min(log.log_end_offset());
                    let own = changes.truncated.map_or(high_watermark, |(start, end)| high_watermark.clamp(start, end));
                    let start = log_start_offset.min(changes.committed.max(own));
                    let result = advance_log_start(&mut log, start).and(appended);
                    let is_confirmed = result.is_ok() && changes.committed >= own && leader_epoch >= unclean_epoch;
                    if is_confirmed && predates_election(&log, changes.committed, unclean_epoch) {
                        log.confirm_in(leader_epoch).map_err(|error| LogError::Disk(error).into())
                    } else {
                        result
                    }
                }
            }
            FollowerWork::Truncate { to, diverging_epoch } => {
                let to = if is_compacted_beyond(&log, to, high_watermark) { 0 } else { to };
                let end = end_after_truncation(&log, to);
                if let Err(error) = check_missing_records(&log, to, high_watermark) {
                    Err(error.into())
                } else if checkpointed > end {
                    changes.plan_truncation(end);
                    Ok(())
                } else {
                    truncate(&mut log, to, diverging_epoch, now_ms, &mut changes)
                }
            }
            FollowerWork::TruncateFully { to } if checkpointed > 0 => {
                // On a full volume the checkpoints need the space of these records.
                advance_log_start(&mut log, high_watermark.min(to)).inspect(|()| changes.plan_truncation(0))
            }
            FollowerWork::TruncateFully { to } => truncate_fully(&mut log, to, checkpointed, now_ms, &mut changes),
            FollowerWork::Restart { to, .. } if checkpointed > 0 => {
                // These records free space for the checkpoints too, but they are not deleted from the partition.
                let skipped = log.skip_uploaded_below(high_watermark.min(to));
                drop(log.take_deleted_files());
                skipped.map(|_| changes.plan_truncation(0)).map_err(FollowError::from)
            }
            FollowerWork::Restart { to, producers, epochs } => {
                let restarted = log.restart_at(to, ProducerSnapshot::decode(&producers).as_ref(), &epochs, now_ms);
                restarted.inspect(|()| changes.record_truncation(&log)).map_err(FollowError::from)
            }
        };
        CompletedResponse { log, changes, result }
    }
}

impl LogChanges {
    /// Has the checkpoints written first. The leader's next response truncates.
    fn plan_truncation(&mut self, end: Offset) {
        self.planned_end = Some(end);
        self.needs_checkpoint = true;
    }

    fn record_truncation(&mut self, log: &Log) {
        self.truncated = Some((log.local_start().0, log.log_end_offset()));
        self.needs_checkpoint = true;
    }
}

/// Whether the log ends with an epoch without records, in which this replica has led, and the leader's next records are from an
/// earlier one. After a loss of power a broker can lead again with an empty log, until it has applied the latest metadata. The
/// leader does not notice that if it has older records of that epoch.
fn precedes_empty_epoch(log: &Log, records: &Bytes) -> bool {
    let log_end = log.log_end_offset();
    let first = Batches::new(records).next().and_then(Result::ok).map(|batch| batch.header.partition_leader_epoch);
    let latest = log.epoch_at(log_end);
    latest != log.epoch_at(log_end - 1) && first.zip(latest).is_some_and(|(first, latest)| first < latest)
}

/// Whether a log ends at its leader's log start, and its end is neither known to be committed nor came from this leader.
/// The leader can no longer tell whether it had the same records. They must be removed with their producer state:
/// otherwise this replica, as the next leader, would take a batch that was never committed for a duplicate, and
/// acknowledge it.
fn is_unconfirmed(log: &Log, leader_epoch: LeaderEpoch, leader_start: Offset, high_watermark: Offset) -> bool {
    let log_end = log.log_end_offset();
    let is_confirmed = high_watermark >= log_end || log.epoch_at(log_end) == Some(leader_epoch);
    leader_start == log_end && log.local_start().0 < log_end && !is_confirmed
}

/// Where the log has to start again before the leader's records can be appended, whose first batch has these offsets.
fn restart_offset(log: &Log, is_unconfirmed: bool, first: Option<(Offset, Offset)>) -> Option<Offset> {
    let log_end = log.log_end_offset();
    // The leader's log may start within a batch (DeleteRecords). Then this one has to start with that batch.
    let containing = first.filter(|(base, next)| *base < log_end && *next > log_end).map(|(base, _)| base);
    if is_unconfirmed {
        return Some(containing.unwrap_or(log_end));
    }
    containing.filter(|_| log.local_start().0 == log_end)
}

fn append_records(
    log: &mut Log,
    records: &Bytes,
    prefix: AppendablePrefix,
    committed: Offset,
    counted_gaps: CountedGaps,
    now_ms: Timestamp,
    changes: &mut LogChanges,
) -> Result<(), FollowError> {
    if records.is_empty() {
        return Ok(());
    }
    let appended = log.append_copied(&records[..prefix.size], committed, counted_gaps, now_ms);
    let log_end = log.log_end_offset();
    changes.appended.extend(prefix.batches.into_iter().filter(|(next, _)| *next <= log_end));
    match appended {
        Ok(_) => prefix.error.map_or(Ok(()), |message| Err(FollowError::Corrupt { message: message.into() })),
        Err(AppendError::Disk(error)) => Err(LogError::Disk(error).into()),
        Err(AppendError::Failed { dir }) => Err(LogError::Failed { dir }.into()),
        Err(error) => Err(FollowError::Corrupt { message: error.to_string().into() }),
    }
}

/// Adopts the leader's log start.
fn advance_log_start(log: &mut Log, start: Offset) -> Result<(), FollowError> {
    if start > log.local_start().0 {
        log.advance_log_start(start)?;
        drop(log.take_deleted_files());
    }
    Ok(())
}

/// Whether records from `offset` on may have replaced or deleted earlier ones. Only an unclean election truncates such
/// records. The leader may still have the earlier ones, so this replica has to copy its whole log.
///
/// Any committed record counts: the first dirty offset rises only at the end of a pass, and a crash lowers it again.
fn is_compacted_beyond(log: &Log, offset: Offset, high_watermark: Offset) -> bool {
    let committed = if log.may_have_gaps() { high_watermark } else { 0 };
    let compacted_end = committed.max(log.first_dirty_offset()).max(log.removal_offset()).min(log.log_end_offset());
    log.local_start().0 < offset && offset < compacted_end
}

/// Fails if `to` lies within missing records, of which the leader keeps some that are committed. The log would end before all
/// of them and count as intact, although the replica may still be in the ISR.
fn check_missing_records(log: &Log, to: Offset, high_watermark: Offset) -> Result<(), LogError> {
    if !log.reader().is_damaged_at(to) {
        return Ok(());
    }
    match log.reader().read(to - 1, 0, Offset::MAX, true) {
        Err(ReadError::Damaged(damage))
            if damage.kind == DamageKind::Missing
                && damage.offsets.start < high_watermark
                && (high_watermark..damage.offsets.end).contains(&to) =>
        {
            Err(ReadError::Damaged(damage).into())
        }
        _ => Ok(()),
    }
}

/// Where the log ends after a truncation. A batch is removed as a whole, and the leader's may have other boundaries.
fn end_after_truncation(log: &Log, to: Offset) -> Offset {
    let batch = log.reader().read(to, 0, Offset::MAX, true).ok();
    let first = batch.and_then(|batch| Batches::new(&batch.bytes).next()?.ok().map(|found| found.header.base_offset));
    first.map_or(to, |base_offset| to.min(base_offset))
}

fn truncate(
    log: &mut Log,
    to: Offset,
    diverging_epoch: Option<LeaderEpoch>,
    now_ms: Timestamp,
    changes: &mut LogChanges,
) -> Result<(), FollowError> {
    let log_end = log.log_end_offset();
    let last_epoch = log.epoch_at(log_end);
    let new_end = log.truncate_to(to, now_ms)?;
    if new_end < log_end {
        changes.record_truncation(log);
    } else if let Some(epoch) = diverging_epoch
        && log.epoch_at(new_end) == last_epoch
    {
        return Err(invalid_response(format!("the logs do not diverge at offset {new_end}, in epoch {epoch}")));
    }
    Ok(())
}

/// Deletes all records and starts the log again at `to`.
fn truncate_fully(
    log: &mut Log,
    to: Offset,
    checkpointed: Offset,
    now_ms: Timestamp,
    changes: &mut LogChanges,
) -> Result<(), FollowError> {
    // A crash may leave the log with its first segment only, or empty.
    if checkpointed > 0 {
        changes.plan_truncation(0);
        return Ok(());
    }
    log.truncate_fully(to, now_ms)?;
    changes.record_truncation(log);
    Ok(())
}

pub(super) fn invalid_response(message: String) -> FollowError {
    FollowError::InvalidResponse { message: message.into() }
}

/// The leading batches of a response that may continue the log.
#[derive(Debug, Default)]
struct AppendablePrefix {
    /// Their bytes. Damaged batches are included; the log detects them.
    size: usize,
    /// Offset of the first record in the first batch, and the offset after its last record.
    first: Option<(Offset, Offset)>,
    /// The offset after each batch, and its bytes. Bounded by the size of the response.
    batches: SmallVec<(Offset, usize), 1>,
    /// Why the remaining batches are refused.
    error: Option<String>,
}

impl AppendablePrefix {
    /// Silently omits batches with a leader epoch above the requested one: the leader lost its leadership while it
    /// responded, and read what a later leader wrote (KAFKA-18723). A leader epoch that falls within a log is
    /// damage, which the checksum does not cover.
    fn of(records: &Bytes, leader_epoch: LeaderEpoch, last_epoch: Option<LeaderEpoch>) -> Self {
        let mut prefix = Self::default();
        let mut last_epoch = last_epoch.unwrap_or(0);
        let mut batches = Batches::new(records);
        loop {
            prefix.size = batches.position();
            let header = match batches.next() {
                Some(Ok(batch)) => batch.header,
                Some(Err(_)) => {
                    prefix.size = records.len();
                    return prefix;
                }
                None => return prefix,
            };
            let epoch = header.partition_leader_epoch;
            if epoch > leader_epoch {
                return prefix;
            }
            if epoch < last_epoch {
                prefix.error =
                    Some(format!("leader epoch falls from {last_epoch} to {epoch} at offset {}", header.base_offset));
                return prefix;
            }
            last_epoch = epoch;
            prefix.first.get_or_insert((header.base_offset, header.next_offset()));
            prefix.batches.push((header.next_offset(), header.size_bytes()));
        }
    }
}
