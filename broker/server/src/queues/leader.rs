// SPDX-License-Identifier: Apache-2.0
//! Runs the share partitions that this broker leads (docs/protocol/share-partitions.md). All decisions are made in
//! `odradek-share`.
//!
//! - `driver` calls a share leader and carries out its effects.
//! - `tasks` informs the share leaders of timers, metadata changes and closed connections.
//! - `dead_letters` builds and appends dead letters.
mod dead_letters;
mod driver;
mod tasks;

use std::sync::Arc;

use odradek_model::{Offset, Timestamp};
use odradek_platform::threads::finished;
use odradek_records::UnreadCounter;
use odradek_share::OldestDue;
use odradek_share_state::{ShareKey, StateEpoch};
use odradek_wire::ErrorCode;
use odradek_wire::messages::QueueCounts;
use odradek_wire::private::QueueReport;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::dead_letters::append_dead_letters;
pub(crate) use self::driver::{Driver, LedLog, Subscription, group_config};
pub(super) use self::tasks::spawn_tasks;
pub(crate) use self::tasks::watch_connection;
use super::Queues;
use super::client::TIMEOUT;
use crate::error_table::share_code;

/// Drops a cached share partition whose state epoch is below this one.
pub(crate) fn invalidate(queues: &Arc<Queues>, key: &ShareKey, below: StateEpoch) {
    Driver::of(queues, &key.group).call(|leader, _| leader.invalidate(key, below));
}

/// Counts the jobs of a share partition. Loads it if needed, which also resumes its dead letters.
pub(crate) async fn counts(queues: &Arc<Queues>, key: ShareKey) -> Result<QueueReport, ErrorCode> {
    let (driver, deadline) = (Driver::of(queues, &key.group), Instant::now() + TIMEOUT);
    let (counts, log) = loop {
        let config = group_config(queues, &key.group);
        let replica = queues.replicas.replica(key.partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let log = LedLog::new(replica, &config)?;
        let mut subscription = Subscription::new(driver);
        let counts = subscription.poll(key.partition, |leader, now| leader.counts(&key, log.bounds(), &config, now));
        if let Some(counts) = counts.map_err(share_code)? {
            break (counts, log);
        }
        timeout_at(deadline, subscription.notify.notified()).await.or(Err(ErrorCode::RequestTimedOut))?;
    };
    let oldest = match counts.oldest_due {
        Some(OldestDue::Offset(offset)) => first_timestamp(queues, log, offset, deadline).await?,
        Some(OldestDue::Time(timestamp)) => Some(timestamp),
        None => None,
    };
    Ok(QueueReport {
        start_offset: counts.start_offset,
        lag: counts.lag(),
        counts: QueueCounts {
            waiting: counts.waiting,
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

/// The timestamp of the first record from `offset` on, as for the lag of a consumer group. Fetches report a damaged log.
async fn first_timestamp(
    queues: &Queues,
    log: LedLog,
    offset: Offset,
    deadline: Instant,
) -> Result<Option<Timestamp>, ErrorCode> {
    finished(queues.lag.thread.run(move || {
        // The caller has given up, so the thread's queue empties quickly after a slow disk.
        if Instant::now() >= deadline {
            return Err(ErrorCode::RequestTimedOut);
        }
        let bounds = log.bounds();
        let found = log.replica.count_unread(&UnreadCounter::new(offset.max(bounds.start)..bounds.end, 0));
        Ok(found.ok().and_then(|found| found.first).map(|(_, timestamp)| timestamp))
    }))
    .await
}

/// Whether this broker has the share partition in memory.
pub(crate) fn is_loaded(queues: &Arc<Queues>, key: &ShareKey) -> bool {
    Driver::of(queues, &key.group).call(|leader, _| leader.contains(key))
}
