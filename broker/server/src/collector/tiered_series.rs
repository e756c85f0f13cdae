// SPDX-License-Identifier: Apache-2.0
//! The series of tiered storage, which only a broker with an object store reports (docs/reference/metrics.md, "Tiered storage").
use std::cmp::Reverse;

use odradek_metadata::{Image, TopicImage};
use odradek_model::{Account, BrokerId, TopicIdPartition};
use odradek_tiering_tasks::bucket::BucketStats;
use odradek_tiering_tasks::bucket_manager::BucketManagerStatus;
use odradek_tiering_tasks::{BackupStatus, Tiering, TieringStatus};

use super::MetricSources;
use super::text::Exposition;
use crate::report_limits::take_evenly;

const KAFKA_PREFIX: &str = "kafka_server_brokertopicmetrics_";
/// The four series of each topic are 10,000 at this number.
const MAX_TIERED_TOPICS: usize = 2_500;

/// The totals of a topic's tiered partitions that this broker leads.
#[derive(Clone, Default)]
struct TieredTopic<'a> {
    name: &'a str,
    account: Account,
    remote_bytes: u64,
    pending_bytes: u64,
    pending_segments: u64,
    pending_age_ms: i64,
    overdue_partitions: usize,
}

impl<'a> TieredTopic<'a> {
    /// `None` if the broker leads no tiered partition of the topic.
    fn of(topic: &'a TopicImage, broker: BrokerId, tiering: &Tiering) -> Option<Self> {
        let mut totals: Option<Self> = None;
        for (partition, _) in (0..).zip(&topic.partitions).filter(|(_, partition)| partition.leader == Some(broker)) {
            let Some(state) = topic.bucket_state(partition).filter(|state| state.phase.is_tiered()) else {
                continue;
            };
            let backlog = tiering.backlog(TopicIdPartition { topic: topic.id, partition }).unwrap_or_default();
            let totals = totals.get_or_insert_with(|| Self {
                name: topic.name.as_str(),
                account: topic.account.clone(),
                ..Self::default()
            });
            totals.remote_bytes = totals.remote_bytes.saturating_add(state.remote_bytes());
            totals.pending_bytes += backlog.bytes;
            totals.pending_segments += backlog.segments;
            totals.pending_age_ms = totals.pending_age_ms.max(backlog.age_ms);
            totals.overdue_partitions += usize::from(backlog.is_overdue);
        }
        totals
    }
}

pub(super) fn write(text: &mut Exposition, sources: &MetricSources) {
    let Some(tiering) = &sources.tiering else { return };
    let (image, status) = (sources.replicas.image(), tiering.status());
    write_topics(
        text,
        image.topics().filter_map(|topic| TieredTopic::of(topic, sources.replicas.id, tiering)).collect(),
    );
    write_health(text, &image, &status);
    write_requests(text, &status.bucket);
    write_bucket_manager(text, &status.bucket_manager);
    let interval_ms = sources.settings.current_number(&image, sources.replicas.id, "remote.log.snapshot.interval.ms");
    write_backup(text, &image, tiering.backup_status().as_ref(), interval_ms);
    let mut memory = text.gauge("odradek_tiered_memory_bytes", "Memory that tiered storage uses");
    memory.series(&[("use", "reads")], tiering.reads().memory_bytes());
    memory.series(&[("use", "uploads")], status.upload_memory_bytes);
}

fn write_topics(text: &mut Exposition, mut topics: Vec<TieredTopic<'_>>) {
    text.gauge("odradek_tiered_overdue_partitions", "Led partitions with an upload that is due and not committed")
        .value(topics.iter().map(|topic| topic.overdue_partitions).sum::<usize>());
    // Alerts depend on the topics that are overdue, so the limit drops an account's other topics first.
    topics.sort_by_key(|topic| (topic.overdue_partitions == 0, Reverse(topic.remote_bytes)));
    let topics = take_evenly(topics, MAX_TIERED_TOPICS, |topic| topic.account.clone());
    let mut gauge = |name: &str, help: &str, value: fn(&TieredTopic<'_>) -> u64| {
        let name = format!("{KAFKA_PREFIX}{name}");
        let mut family = text.gauge(&name, help);
        for topic in &topics {
            family.series(&[("topic", topic.name)], value(topic));
        }
    };
    gauge("remotelogsizebytes", "Bytes of record batches in the object store", |topic| topic.remote_bytes);
    gauge("remotecopylagbytes", "Bytes that are not uploaded yet", |topic| topic.pending_bytes);
    gauge("remotecopylagsegments", "Sealed segments that are not uploaded yet", |topic| topic.pending_segments);
    let mut ages = text.gauge("odradek_tiered_pending_age_seconds", "Age of the oldest record that is not uploaded");
    for topic in &topics {
        ages.series(&[("topic", topic.name)], topic.pending_age_ms as f64 / 1000.0);
    }
}

fn write_health(text: &mut Exposition, image: &Image, status: &TieringStatus) {
    let mut store_up = text.gauge("odradek_tiered_store_up", "1 if the last probe of the object store succeeded");
    if status.is_probed {
        store_up.value(u8::from(status.store_error.is_none()));
    }
    text.gauge("odradek_tiered_bucket_conflict", "1 while uploads and deletions wait for a person to adopt the bucket")
        .value(u8::from(image.bucket_conflict().is_some()));
    text.gauge("odradek_tiered_blocked_partitions", "Partitions that lack records or wait for their newest object")
        .value(status.blocked_partitions);
    text.counter("odradek_tiered_gaps_total", "Ranges of offsets that no replica could upload")
        .value(status.gaps_total);
    text.counter(
        "odradek_tiered_unreadable_objects_total",
        "Objects that were found to be missing, damaged or refused",
    )
    .value(status.bucket.unreadable_total);
    text.counter("odradek_tiered_early_deleted_bytes_total", "Uploaded bytes deleted early to free the volume")
        .value(status.early_deleted_bytes);
}

fn write_requests(text: &mut Exposition, bucket: &BucketStats) {
    let counts = [
        ("copyrequests", "Uploads to the object store", bucket.put.requests),
        ("copyerrors", "Failed uploads to the object store", bucket.put.errors),
        ("copybytes", "Bytes uploaded to the object store", bucket.put.bytes),
        ("fetchrequests", "Reads from the object store", bucket.get.requests),
        ("fetcherrors", "Failed reads from the object store", bucket.get.errors),
        ("fetchbytes", "Bytes read from the object store", bucket.get.bytes),
        ("deleterequests", "Requests to delete objects", bucket.delete.requests),
        ("deleteerrors", "Failed requests to delete objects", bucket.delete.errors),
    ];
    for (name, help, count) in counts {
        text.counter(&format!("{KAFKA_PREFIX}remote{name}_total"), help).value(count);
    }
    text.counter("odradek_tiered_list_requests_total", "Requests to list objects").value(bucket.list.requests);
}

fn write_bucket_manager(text: &mut Exposition, manager: &BucketManagerStatus) {
    text.gauge(&format!("{KAFKA_PREFIX}remotedeletelagbytes"), "Bytes of objects that wait for their deletion")
        .value(manager.delete_lag_bytes);
    let gauges = [
        ("snapshot_age_seconds", "Time since the last upload of the metadata", manager.snapshot_age_ms as f64 / 1000.0),
        ("deletion_failed", "1 if the last round of deletions has failed", f64::from(manager.has_failed_deletion)),
        ("kept_objects", "Unused objects that may contain the only copy of records", manager.kept_objects as f64),
        ("unknown_prefixes", "Prefixes in the bucket that the metadata does not know", manager.unknown_prefixes as f64),
    ];
    for (name, help, value) in gauges {
        let name = format!("odradek_tiered_{name}");
        let mut family = text.gauge(&name, help);
        if manager.is_active {
            family.value(value);
        }
    }
}

/// Only the active controller has a `status`.
fn write_backup(text: &mut Exposition, image: &Image, status: Option<&BackupStatus>, interval_ms: i64) {
    let mut gauge = |name: &str, help: &str, value: Option<f64>| {
        let mut family = text.gauge(name, help);
        if let Some(value) = value {
            family.value(value);
        }
    };
    // No flush runs during a restore, so the age would raise a false alert.
    let status = status.filter(|status| status.is_enabled && !image.is_restoring());
    let age = status.map(|status| status.age_ms as f64 / 1000.0);
    gauge("odradek_backup_recovery_point_age_seconds", "Age of the oldest change that a restore could lose", age);
    let interval = status.map(|_| interval_ms as f64 / 1000.0);
    gauge("odradek_backup_interval_seconds", "Configured time between two recovery points", interval);
    let unprotected = status.map(|status| status.unprotected_topics(image).count() as f64);
    gauge("odradek_backup_unprotected_topics", "Topics whose records the backup does not cover", unprotected);
    let oldest = status.and_then(|status| status.history.oldest_age_ms).map(|age_ms| age_ms as f64 / 1000.0);
    gauge("odradek_backup_oldest_point_age_seconds", "Age of the oldest moment that can be restored", oldest);
    let bytes = status.and_then(|status| status.history.bytes).map(|bytes| bytes as f64);
    gauge("odradek_backup_history_bytes", "Estimated bytes that the bucket contains only for the history", bytes);
    gauge(
        "odradek_restore_running",
        "1 while the cluster is restored from a backup",
        image.is_restoring().then_some(1.0),
    );
}

#[cfg(test)]
mod tests {
    use super::super::text::Format;
    use super::*;

    fn samples(write: impl FnOnce(&mut Exposition)) -> Vec<String> {
        let mut text = Exposition::new(Format::Prometheus);
        write(&mut text);
        text.finish().lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn an_overdue_topic_is_reported_beyond_the_limit() {
        let mut topics =
            vec![TieredTopic { name: "idle", remote_bytes: 9, ..TieredTopic::default() }; MAX_TIERED_TOPICS];
        topics.push(TieredTopic {
            name: "late",
            pending_age_ms: 1500,
            overdue_partitions: 2,
            ..TieredTopic::default()
        });
        let lines = samples(|text| write_topics(text, topics));
        assert_eq!((lines.len(), &*lines[0]), (1 + 4 * MAX_TIERED_TOPICS, "odradek_tiered_overdue_partitions 2"));
        assert!(lines.iter().any(|line| line == r#"odradek_tiered_pending_age_seconds{topic="late"} 1.5"#));
    }

    #[test]
    fn the_store_is_neither_up_nor_down_before_its_first_probe() {
        for (is_probed, error, expected) in
            [(false, None, None), (true, None, Some("1")), (true, Some("denied"), Some("0"))]
        {
            let status = TieringStatus { is_probed, store_error: error.map(str::to_owned), ..TieringStatus::default() };
            let lines = samples(|text| write_health(text, &Image::empty(), &status));
            assert_eq!(lines.iter().find_map(|line| line.strip_prefix("odradek_tiered_store_up ")), expected);
        }
    }
}
