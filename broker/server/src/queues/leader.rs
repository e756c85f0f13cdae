// SPDX-License-Identifier: Apache-2.0
//! Runs the share partitions that this broker leads (docs/protocol/share-partitions.md). All decisions are made in
//! `odradek-share`.
//!
//! - `driver` calls a share leader and carries out its effects.
//! - `tasks` informs the share leaders of timers, metadata changes and closed connections.
//! - `dead_letters` builds and appends dead letters.
//! - `report` completes the counts of jobs from the log.
mod dead_letters;
mod driver;
mod report;
mod tasks;

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::TopicIdPartition;
use odradek_share::ShareError;
use odradek_share_state::{ShareKey, StateEpoch};
use odradek_wire::ErrorCode;
use odradek_wire::private::QueueReport;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::dead_letters::append_dead_letters;
pub(crate) use self::driver::{Driver, LedLog, Subscription, group_config};
pub(super) use self::tasks::spawn_tasks;
pub(crate) use self::tasks::{apply_group_settings, holds_jobs, watch_connection};
use super::Queues;
use super::client::{TIMEOUT, preview};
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
    report::complete(queues, counts, log, deadline).await
}

/// Counts the jobs of a share partition that is not loaded, from a preview of its stored state.
pub(crate) async fn count_stored(queues: &Arc<Queues>, key: ShareKey) -> Result<QueueReport, ErrorCode> {
    let (config, deadline) = (group_config(queues, &key.group), Instant::now() + TIMEOUT);
    let replica = queues.replicas.replica(key.partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
    // The view is older than the state, so a job that is finished and deleted in between does not look unfinished.
    let log = LedLog::new(replica, &config)?;
    let previewed = preview(queues, key.clone(), log.view.leader_epoch()).await;
    let stored = previewed.map_err(|error| share_code(ShareError::State(error)))?;
    let counted =
        Driver::of(queues, &key.group).call(|leader, now| leader.count_stored(&stored, log.bounds(), config, now));
    report::complete(queues, counted, log, deadline).await
}

/// The partitions in which a worker of any group has jobs to acknowledge.
pub(crate) fn partitions_with_held_jobs(queues: &Arc<Queues>) -> BTreeSet<TopicIdPartition> {
    let mut partitions = BTreeSet::new();
    for driver in Driver::all(queues) {
        driver.call(|leader, _| partitions.extend(leader.partitions_with_held_jobs()));
    }
    partitions
}

/// Whether this broker has the share partition in memory.
pub(crate) fn is_loaded(queues: &Arc<Queues>, key: &ShareKey) -> bool {
    Driver::of(queues, &key.group).call(|leader, _| leader.contains(key))
}
