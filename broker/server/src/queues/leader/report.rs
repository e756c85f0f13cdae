// SPDX-License-Identifier: Apache-2.0
//! Completes the counts of a share partition with the facts that only the log has: the timestamp of the oldest job, and
//! which unread offsets contain no job.
use std::time::Duration;

use odradek_model::{Offset, Timestamp};
use odradek_partition::Isolation;
use odradek_platform::threads::finished;
use odradek_records::{COUNTED_OFFSETS, UnreadCounter};
use odradek_share::{Counts, OldestDue};
use odradek_wire::ErrorCode;
use odradek_wire::messages::QueueCounts;
use odradek_wire::private::QueueReport;
use tokio::time::Instant;

use super::driver::LedLog;
use crate::queues::Queues;
use crate::tiered_reader::TieredReader;

/// A lookup that has waited longer for its thread only finds the oldest job. The lag of consumer groups is measured on the
/// same thread, and has twice this time.
const MAX_WAIT_FOR_EXACT_COUNT: Duration = Duration::from_millis(125);

/// The report for these counts. As in Kafka, its lag is a number of offsets, whatever they contain.
pub(super) async fn complete(
    queues: &Queues,
    counts: Counts,
    log: LedLog,
    deadline: Instant,
) -> Result<QueueReport, ErrorCode> {
    let (exact_until, reader) = (Instant::now() + MAX_WAIT_FOR_EXACT_COUNT, queues.reader.clone());
    let look_up = move || {
        let now = Instant::now();
        // The caller has given up, so the thread's queue empties quickly after a slow disk.
        if now >= deadline {
            return Err(ErrorCode::RequestTimedOut);
        }
        Ok(read_log(&reader, &log, &counts, if now < exact_until { COUNTED_OFFSETS } else { 0 }))
    };
    let (oldest, without_job) =
        if counts.oldest_due.is_some() { finished(queues.lag.thread.run(look_up)).await? } else { (None, 0) };
    Ok(QueueReport {
        start_offset: counts.start_offset,
        lag: counts.lag(),
        removed: counts.removed,
        counts: QueueCounts {
            waiting: counts.waiting - without_job,
            locked: counts.locked,
            delayed: counts.delayed,
            dead: counts.dead,
            pending_dead_letters: counts.pending_dead_letters,
            oldest_due_timestamp_ms: oldest
                .filter(|at| (0..=queues.replicas.clock.now_ms()).contains(at))
                .unwrap_or(-1),
        },
    })
}

/// Returns the timestamp of the oldest job that is due, and the number of unread offsets that are known to contain no job. Blocks.
fn read_log(reader: &TieredReader, log: &LedLog, counts: &Counts, counted_offsets: i64) -> (Option<Timestamp>, i64) {
    let bounds = log.bounds();
    let count_from = |offset: Offset, limit| {
        let counter = UnreadCounter::new(offset.max(bounds.start)..bounds.end, limit);
        let counter = if log.isolation == Isolation::ReadCommitted { counter } else { counter.including_aborted() };
        reader.count_unread(&log.replica, &counter)
    };
    let first_unread = bounds.end - counts.unread;
    let unread = count_from(first_unread, counted_offsets);
    let oldest = match counts.oldest_due {
        Some(OldestDue::Offset(offset)) => {
            let found = if offset == first_unread { unread } else { count_from(offset, 0) };
            found.and_then(|found| found.first).map(|(_, timestamp)| timestamp)
        }
        Some(OldestDue::Time(timestamp)) => Some(timestamp),
        None => None,
    };
    (oldest, unread.map_or(0, |unread| unread.skipped))
}
