// SPDX-License-Identifier: Apache-2.0
//! Informs the share leaders of events that do not come from requests: the passing of time, metadata changes and closed
//! connections.
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_net::CloseReason;
use odradek_net::connection_end::ConnectionEnd;
use odradek_share::ClosedBy;
use tokio::runtime::Handle;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::driver::{Driver, group_config};
use crate::queues::Queues;

/// A shard with a deadline reads the clocks at least this often, since delays follow the wall clock, which can jump.
const MAX_SLEEP_MS: i64 = 1000;
/// A refresh visits all loaded share partitions, 10,000 in some milliseconds. Requests do not depend on it.
const REFRESH_PAUSE: Duration = Duration::from_millis(100);

/// Starts the tasks, until `stopping`.
pub(crate) fn spawn_tasks(queues: &Arc<Queues>, runtime: &Handle, tasks: &TaskTracker, stopping: &CancellationToken) {
    for index in 0..queues.shards.all.len() {
        let timer = stopping.clone().run_until_cancelled_owned(run_timer(Arc::clone(queues), index));
        queues.failure.spawn(runtime, "timer of share partitions", tasks.track_future(async { _ = timer.await }));
    }
    let refresh = stopping.clone().run_until_cancelled_owned(follow_metadata(Arc::clone(queues)));
    queues.failure.spawn(runtime, "metadata of share partitions", tasks.track_future(async { _ = refresh.await }));
}

async fn run_timer(queues: Arc<Queues>, shard: usize) {
    let driver = Driver::new(&queues, shard);
    loop {
        let left_ms = driver.update(|state, now| {
            state.leader.tick(now);
            state.timer = state.leader.next_deadline();
            state.timer.map(|deadline| deadline.0.saturating_sub(now.monotonic.0))
        });
        let changed = driver.shard().timer_changed.notified();
        match left_ms {
            None => changed.await,
            Some(..=0) => yield_now().await,
            Some(left_ms) => _ = timeout(Duration::from_millis(left_ms.min(MAX_SLEEP_MS) as u64), changed).await,
        }
    }
}

async fn follow_metadata(queues: Arc<Queues>) {
    let (mut applied, drivers) = (queues.replicas.metadata.applied(), Driver::all(&queues).collect::<Vec<_>>());
    while applied.changed().await.is_ok() {
        for driver in &drivers {
            if refresh(&queues, *driver) {
                yield_now().await;
            }
        }
        sleep(REFRESH_PAUSE).await;
    }
}

/// Gives all share partitions their current settings at once. A lock that expires would otherwise use the old delivery limit and
/// dead letter topic until the next refresh.
pub(crate) fn apply_group_settings(queues: &Arc<Queues>) {
    for driver in Driver::all(queues) {
        refresh(queues, driver);
    }
}

/// Passes the leader epochs and settings to one shard. Returns whether this broker leads any of its share partitions.
fn refresh(queues: &Queues, driver: Driver<'_>) -> bool {
    let mut configs = HashMap::new();
    driver.call(|leader, now| {
        leader.refresh(now, |key| {
            let view = queues.replicas.replica(key.partition)?.view(None).ok()?;
            let config = configs.entry(Arc::clone(&key.group));
            Some((view.leader_epoch(), Arc::clone(config.or_insert_with(|| group_config(queues, &key.group)))))
        });
    });
    !configs.is_empty()
}

/// Closes the sessions of a connection when it ends. To be called after a request has used a session.
pub(crate) fn watch_connection(queues: &Arc<Queues>, end: &Arc<ConnectionEnd>) {
    if let Some(reason) = end.reason() {
        // A request on another thread can outlive its connection.
        close_sessions(queues, end, reason);
    } else if end.start_watching() {
        let (weak, end) = (Arc::downgrade(queues), Arc::clone(end));
        queues.failure.spawn(&Handle::current(), "end of share sessions", async move {
            let reason = end.closed().await;
            if let Some(queues) = weak.upgrade() {
                close_sessions(&queues, &end, reason);
            }
        });
    }
}

/// Whether a worker has jobs that it will acknowledge on this connection.
pub(crate) fn holds_jobs(queues: &Arc<Queues>, end: &ConnectionEnd) -> bool {
    end.is_watched() && Driver::all(queues).any(|driver| driver.call(|leader, now| leader.holds_jobs(end.id(), now)))
}

fn close_sessions(queues: &Arc<Queues>, end: &ConnectionEnd, reason: CloseReason) {
    let is_by_client = matches!(reason, CloseReason::Client | CloseReason::Truncated | CloseReason::Io);
    let closed_by = if is_by_client { ClosedBy::Client } else { ClosedBy::Broker };
    for driver in Driver::all(queues) {
        driver.call(|leader, now| {
            if end.has_lost_response() {
                leader.responses_lost(end.id(), now);
            }
            leader.connection_closed(end.id(), closed_by, now);
        });
    }
}
