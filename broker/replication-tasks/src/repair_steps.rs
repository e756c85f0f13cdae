// SPDX-License-Identifier: Apache-2.0
//! Both ends of the reads that a repair sends to another broker: the response of the replica that supplies the batches,
//! and what the damaged replica does with it.
//!
//! All of these functions block. This module must not depend on tasks or connections.
use odradek_disk::DiskError;
use odradek_log::{LeaderEpochs, LogError, LogReader, ReadError, SegmentRepair};
use odradek_model::Offset;
use odradek_replication::RepairOutcome;
use odradek_wire::ErrorCode;
pub use odradek_wire::private::ReadReplicaResponse;

/// Bytes in a response, unless its first batch is larger. A broker has one such request in flight for its repairs.
const RESPONSE_BYTES: usize = 1 << 20;
/// A read at this offset asks for the latest leader epoch of the replica's log and cut files, which is -1 if there is none.
pub(crate) const LATEST_EPOCH_OFFSET: Offset = Offset::MAX;

/// Completes [`RepairStep::Fetch`](odradek_replication::RepairStep::Fetch) with the other broker's response.
///
/// # Errors
/// Fails if the received batches cannot be written to the new segment.
pub fn patch(segment: &mut SegmentRepair, response: &ReadReplicaResponse) -> Result<RepairOutcome, LogError> {
    Ok(match refusal(response) {
        Some(refusal) => refusal,
        None if segment.patch(&response.records)? => RepairOutcome::Progress,
        None if !response.is_damaged => RepairOutcome::SourceDiffers,
        None if response.records.is_empty() => RepairOutcome::SourceDamaged { until: response.next_offset },
        None if segment.fill(&response.records, response.compacted_end)? => RepairOutcome::Progress,
        None => RepairOutcome::SourceUnusable,
    })
}

/// The outcome of [`RepairStep::VerifyLeader`](odradek_replication::RepairStep::VerifyLeader).
pub fn verified(response: &ReadReplicaResponse) -> RepairOutcome {
    let ReadReplicaResponse { next_offset, log_start, log_end, leader_epoch, .. } = *response;
    refusal(response).unwrap_or(RepairOutcome::Verified { next_offset, log_start, log_end, leader_epoch })
}

/// The outcome of a read that the other broker has answered with an error.
pub(crate) fn refusal(response: &ReadReplicaResponse) -> Option<RepairOutcome> {
    match ErrorCode::from_code(response.error_code) {
        Some(ErrorCode::None) => None,
        Some(ErrorCode::OffsetOutOfRange) => Some(RepairOutcome::SourceLacks),
        Some(ErrorCode::CorruptMessage) => Some(RepairOutcome::SourceDamaged { until: response.next_offset }),
        _ => Some(RepairOutcome::Failed),
    }
}

/// Answers the read of another broker. `log` is `None` unless this broker has opened the replica.
///
/// Any role may answer, even beyond its high watermark: the reader accepts a batch only if its own log has the same leader epoch
/// at that offset.
pub fn answer_read(log: Option<(LogReader, LeaderEpochs)>, offset: Offset, verify_only: bool) -> ReadReplicaResponse {
    let refused = |code: ErrorCode| ReadReplicaResponse { error_code: code.code(), ..ReadReplicaResponse::default() };
    let Some((log, epochs)) = log else { return refused(ErrorCode::ReplicaNotAvailable) };
    let (is_damaged, log_start, log_end) = (log.is_damaged(), log.local_start().0, log.log_end_offset());
    let leader_epoch = epochs.epoch_at(offset).filter(|_| offset < log_end).unwrap_or(-1);
    let empty = ReadReplicaResponse {
        is_damaged,
        log_start,
        log_end,
        leader_epoch,
        next_offset: log_start,
        compacted_end: log.compacted_end(),
        ..refused(ErrorCode::None)
    };
    if verify_only && is_damaged {
        return refused(ErrorCode::CorruptMessage);
    }
    if !verify_only && offset < log_start {
        // This log cannot patch the reader's segment, but may still have all records that are not deleted.
        return empty;
    }
    if !verify_only && offset >= log_end {
        let answer = answer_from_cut_files(&log, &epochs, offset, empty);
        return answer.unwrap_or_else(|_| refused(ErrorCode::ReplicaNotAvailable));
    }
    let damaged = |next_offset| ReadReplicaResponse { next_offset, ..refused(ErrorCode::CorruptMessage) };
    match log.read_verified(offset.max(log_start), RESPONSE_BYTES) {
        Ok(slice) if verify_only => ReadReplicaResponse { next_offset: slice.next_offset, ..empty },
        Ok(slice) => {
            // A batch of a later leader epoch is accepted only together with its predecessor, which the log may have got already.
            let max_bytes = RESPONSE_BYTES.max(slice.bytes.len() + 1);
            match (offset + 1 == log_end).then(|| log.read_cut_files(offset, max_bytes)) {
                Some(Ok(batches)) if batches.len() > slice.bytes.len() && batches.starts_with(&slice.bytes) => {
                    ReadReplicaResponse { is_damaged: true, records: batches.into(), ..empty }
                }
                Some(Err(error)) if error.is_lack_of_resources() => refused(ErrorCode::ReplicaNotAvailable),
                _ => ReadReplicaResponse { next_offset: slice.next_offset, records: slice.bytes, ..empty },
            }
        }
        Err(ReadError::OffsetOutOfRange { .. } | ReadError::Outdated) => refused(ErrorCode::ReplicaNotAvailable),
        Err(ReadError::Disk(error)) if error.is_lack_of_resources() => refused(ErrorCode::ReplicaNotAvailable),
        Err(ReadError::Damaged(damage)) => damaged(damage.end_with(&log.damage())),
        Err(_) => damaged(offset.saturating_add(1)),
    }
}

/// Answers a read beyond the log end. If the cut files lack the offset, `next_offset` says where they continue.
fn answer_from_cut_files(
    log: &LogReader,
    epochs: &LeaderEpochs,
    offset: Offset,
    empty: ReadReplicaResponse,
) -> Result<ReadReplicaResponse, DiskError> {
    if offset == LATEST_EPOCH_OFFSET {
        let leader_epoch = log.latest_cut_epoch()?.max(epochs.latest()).unwrap_or(-1);
        return Ok(ReadReplicaResponse { leader_epoch, ..empty });
    }
    let batches = log.read_cut_files(offset, RESPONSE_BYTES)?;
    if batches.is_empty() {
        let next_offset = log.next_cut_offset(offset)?.unwrap_or(Offset::MAX);
        return Ok(ReadReplicaResponse { error_code: ErrorCode::OffsetOutOfRange.code(), next_offset, ..empty });
    }
    Ok(ReadReplicaResponse { is_damaged: true, records: batches.into(), ..empty })
}
