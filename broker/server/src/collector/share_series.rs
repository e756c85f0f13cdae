// SPDX-License-Identifier: Apache-2.0
//! The series of share groups. The brokers of the share coordinators measure the queues, because only a coordinator
//! knows about queues that have no workers.
use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::{Timestamp, TopicName};
use odradek_platform::threads::on_blocking_thread;
use odradek_share_state::ShareKey;
use odradek_wire::messages::QueueCounts;
use odradek_wire::private::QueueReport;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::MetricSources;
use super::text::Exposition;
use crate::consumer_lag::{MAX_GROUP_ID_BYTES, MAX_GROUP_TOPICS};
use crate::queues::client::{self, TIMEOUT};
use crate::report_limits::take_evenly;

/// A question of an administrator waits behind at most this many.
const MAX_CALLS: usize = 256;

/// The last measurement.
#[derive(Debug, Default)]
pub(super) struct QueueMeasurement {
    partitions: BTreeMap<ShareKey, QueueReport>,
    /// Share partitions beyond the limits, or without any answer yet.
    omitted: usize,
    measured_ms: Timestamp,
}

/// Measures once. What a leader does not answer stays as it is in `previous`.
pub(super) async fn measure(sources: &MetricSources, previous: &QueueMeasurement) -> QueueMeasurement {
    // The partitions of queues may have no leader yet, and no share partition may be loaded.
    if sources.replicas.image().is_restoring() {
        return QueueMeasurement::default();
    }
    let coordinators = Arc::clone(&sources.queues.coordinators);
    let mut keys = on_blocking_thread(move || coordinators.share_partitions()).await;
    let (all, measured_ms) = (keys.len(), sources.replicas.clock.now_ms());
    keys.retain(|(key, _)| key.group.len() <= MAX_GROUP_ID_BYTES);
    // New groups cannot displace groups of the same account that have series.
    keys.sort_by_cached_key(|(key, _)| !previous.partitions.contains_key(key));
    let selected = take_evenly(keys, MAX_GROUP_TOPICS, |(_, account)| account.clone());
    let mut keys: Vec<_> = selected.into_iter().map(|(key, _)| key).collect();
    let known = keys.iter().filter_map(|key| Some((key.clone(), previous.partitions.get(key)?.clone())));
    let mut partitions: BTreeMap<_, _> = known.collect();
    // If the time is too short for all, others are left out next time.
    let first = (sources.random.number() as usize).checked_rem(keys.len()).unwrap_or(0);
    keys.rotate_left(first);
    let ask_leaders = async {
        let (mut calls, mut keys) = (JoinSet::new(), keys.into_iter());
        loop {
            for key in keys.by_ref().take(MAX_CALLS - calls.len()) {
                let queues = Arc::clone(&sources.queues);
                calls.spawn(async move { client::measure(&queues, &key).await.ok().map(|report| (key, report)) });
            }
            let Some(called) = calls.join_next().await else { return };
            partitions.extend(called.ok().flatten());
        }
    };
    let _ = timeout(TIMEOUT, ask_leaders).await;
    QueueMeasurement { omitted: all - partitions.len(), partitions, measured_ms }
}

pub(super) fn write(text: &mut Exposition, sources: &MetricSources, queues: &QueueMeasurement) {
    let metrics = &sources.metrics.share;
    for (name, help, counter) in [
        ("odradek_share_expired_locks_total", "Locks of share groups that have expired", &metrics.expired_locks),
        ("odradek_share_dead_letters_total", "Written dead letters", &metrics.dead_letters),
        ("odradek_share_dead_letter_failures_total", "Failed writes of dead letters", &metrics.dead_letter_failures),
        (
            "odradek_share_fetches_at_range_limit_total",
            "Fetches that met a limit of ranges",
            &metrics.fetches_at_range_limit,
        ),
    ] {
        text.counter(name, help).value(counter.get());
    }
    let budget = &sources.queues.shards.budget;
    text.gauge("odradek_share_sessions", "Open share sessions").value(budget.sessions());
    text.gauge("odradek_share_ranges", "Ranges of unfinished records in memory").value(budget.ranges());
    text.gauge("odradek_share_omitted_partitions", "Share partitions that are in no series").value(queues.omitted);

    let image = sources.replicas.image();
    let mut topics = BTreeMap::<(&str, &TopicName), Vec<&QueueCounts>>::new();
    for (key, report) in &queues.partitions {
        if let Some(topic) = image.topic_by_id(key.partition.topic) {
            topics.entry((&key.group, &topic.name)).or_default().push(&report.counts);
        }
    }
    // For each partition, because a sum would rise when this broker becomes the coordinator of another partition.
    let mut removed =
        text.gauge("odradek_share_removed_records", "Records that were deleted while they were unfinished");
    for (key, report) in &queues.partitions {
        if let Some(topic) = image.topic_by_id(key.partition.topic) {
            let partition = key.partition.partition.to_string();
            let labels = [("group", &*key.group), ("topic", topic.name.as_str()), ("partition", partition.as_str())];
            removed.series(&labels, report.removed);
        }
    }
    let mut sum = |name, help, count: fn(&QueueCounts) -> i64| {
        let mut family = text.gauge(name, help);
        for ((group, topic), partitions) in &topics {
            let sum = partitions.iter().map(|counts| count(counts)).fold(0, i64::saturating_add);
            family.series(&[("group", group), ("topic", topic)], sum);
        }
    };
    sum("odradek_share_waiting_records", "Records that wait for a worker", |counts| counts.waiting);
    sum("odradek_share_locked_records", "Records that workers hold", |counts| counts.locked);
    sum("odradek_share_delayed_records", "Records that are not due yet", |counts| counts.delayed);
    sum("odradek_share_pending_dead_letters", "Dead letters that are not written yet", |counts| {
        counts.pending_dead_letters
    });
    let mut age = text.gauge("odradek_share_oldest_due_age_seconds", "Age of the first unfinished record that is due");
    for ((group, topic), partitions) in &topics {
        let oldest = partitions.iter().map(|counts| counts.oldest_due_timestamp_ms).filter(|time| *time >= 0).min();
        let millis = oldest.map_or(0, |oldest| queues.measured_ms.saturating_sub(oldest).max(0));
        age.series(&[("group", group), ("topic", topic)], millis as f64 / 1e3);
    }
}
