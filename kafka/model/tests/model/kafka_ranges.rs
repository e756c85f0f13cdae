// SPDX-License-Identifier: Apache-2.0
//! Compares the valid values of all broker settings that are numbers with those of Kafka 4.4 (`ConfigDef`, and
//! `KafkaConfig.validateValues` for single settings).

use std::collections::BTreeMap;

use odradek_model::{BROKER_SETTINGS, SettingKind, TopicSettings};

const SHORT: i64 = i16::MAX as i64;
const INT: i64 = i32::MAX as i64;
const LONG: i64 = i64::MAX;

/// Name, lowest and highest value in Kafka. Kafka's type determines the highest one.
const KAFKA: &[(&str, i64, i64)] = &[
    ("background.threads", 1, INT),
    ("compression.gzip.level", -1, 9),
    ("compression.lz4.level", 1, 17),
    ("compression.zstd.level", -131_072, 22),
    ("connections.max.idle.ms", -LONG, LONG),
    ("connections.max.reauth.ms", -LONG, LONG),
    ("controller.quota.window.num", 1, INT),
    ("controller.quota.window.size.seconds", 1, INT),
    ("default.replication.factor", -INT, INT),
    ("fetch.max.bytes", 1024, INT),
    ("fetch.purgatory.purge.interval.requests", -INT, INT),
    ("follower.replication.throttled.rate", 0, LONG),
    ("group.consumer.assignment.interval.ms", 0, INT),
    ("group.consumer.heartbeat.interval.ms", 1, INT),
    ("group.consumer.max.assignment.interval.ms", 0, INT),
    ("group.consumer.max.heartbeat.interval.ms", 1, INT),
    ("group.consumer.max.session.timeout.ms", 1, INT),
    ("group.consumer.max.size", 1, INT),
    ("group.consumer.min.assignment.interval.ms", 0, INT),
    ("group.consumer.min.heartbeat.interval.ms", 1, INT),
    ("group.consumer.min.session.timeout.ms", 1, INT),
    ("group.consumer.regex.refresh.interval.ms", 10_000, INT),
    ("group.consumer.session.timeout.ms", 1, INT),
    ("group.initial.rebalance.delay.ms", -INT, INT),
    ("group.max.session.timeout.ms", -INT, INT),
    ("group.max.size", 1, INT),
    ("group.min.session.timeout.ms", -INT, INT),
    ("group.share.assignment.interval.ms", 0, INT),
    ("group.share.delivery.count.limit", 2, 10),
    ("group.share.heartbeat.interval.ms", 1, INT),
    ("group.share.initialize.retry.interval.ms", 1, INT),
    ("group.share.max.assignment.interval.ms", 0, INT),
    ("group.share.max.delivery.count.limit", 5, 25),
    ("group.share.max.heartbeat.interval.ms", 1, INT),
    ("group.share.max.partition.max.record.locks", 2_000, 10_000),
    ("group.share.max.record.lock.duration.ms", 30_000, 3_600_000),
    ("group.share.max.session.timeout.ms", 1, INT),
    ("group.share.max.share.sessions", 1, INT),
    ("group.share.max.size", 1, 1_000),
    ("group.share.min.assignment.interval.ms", 0, INT),
    ("group.share.min.delivery.count.limit", 2, 5),
    ("group.share.min.heartbeat.interval.ms", 1, INT),
    ("group.share.min.partition.max.record.locks", 100, 2_000),
    ("group.share.min.record.lock.duration.ms", 1_000, 30_000),
    ("group.share.min.session.timeout.ms", 1, INT),
    ("group.share.partition.max.record.locks", 100, 10_000),
    ("group.share.record.lock.duration.ms", 1_000, 3_600_000),
    ("group.share.session.timeout.ms", 1, INT),
    ("group.streams.acceptable.recovery.lag", 0, LONG),
    ("group.streams.assignment.interval.ms", 0, INT),
    ("group.streams.heartbeat.interval.ms", 1, INT),
    ("group.streams.initial.rebalance.delay.ms", 0, INT),
    ("group.streams.max.assignment.interval.ms", 0, INT),
    ("group.streams.max.heartbeat.interval.ms", 1, INT),
    ("group.streams.max.session.timeout.ms", 1, INT),
    ("group.streams.max.size", 1, INT),
    ("group.streams.max.standby.replicas", 0, INT),
    ("group.streams.max.warmup.replicas", 0, INT),
    ("group.streams.min.assignment.interval.ms", 0, INT),
    ("group.streams.min.heartbeat.interval.ms", 1, INT),
    ("group.streams.min.session.timeout.ms", 1, INT),
    ("group.streams.min.task.offset.interval.ms", 1, INT),
    ("group.streams.num.standby.replicas", 0, INT),
    ("group.streams.num.warmup.replicas", 0, INT),
    ("group.streams.session.timeout.ms", 1, INT),
    ("group.streams.task.offset.interval.ms", 1, INT),
    ("leader.imbalance.check.interval.seconds", 1, LONG),
    ("leader.replication.throttled.rate", 0, LONG),
    ("log.cleaner.backoff.ms", 0, LONG),
    ("log.cleaner.dedupe.buffer.size", 1_048_577, LONG),
    ("log.cleaner.delete.retention.ms", 0, LONG),
    ("log.cleaner.io.buffer.size", 0, INT),
    ("log.cleaner.io.max.bytes.per.second", -LONG, LONG),
    ("log.cleaner.max.compaction.lag.ms", 1, LONG),
    ("log.cleaner.min.compaction.lag.ms", 0, LONG),
    ("log.cleaner.threads", 0, INT),
    ("log.flush.interval.messages", 1, LONG),
    ("log.flush.interval.ms", 0, LONG),
    ("log.flush.offset.checkpoint.interval.ms", 0, INT),
    ("log.flush.scheduler.interval.ms", 0, LONG),
    ("log.flush.start.offset.checkpoint.interval.ms", 0, INT),
    ("log.index.interval.bytes", 0, INT),
    ("log.index.size.max.bytes", 4, INT),
    ("log.local.retention.bytes", -2, LONG),
    ("log.local.retention.ms", -2, LONG),
    ("log.message.timestamp.after.max.ms", 0, LONG),
    ("log.message.timestamp.before.max.ms", 0, LONG),
    ("log.remote.copy.lag.bytes", -1, LONG),
    ("log.remote.copy.lag.ms", -1, LONG),
    ("log.retention.bytes", -LONG, LONG),
    ("log.retention.check.interval.ms", 1, LONG),
    ("log.retention.hours", -INT, INT),
    ("log.retention.minutes", -INT, INT),
    ("log.retention.ms", -LONG, LONG),
    ("log.roll.hours", 1, INT),
    ("log.roll.jitter.hours", 0, INT),
    ("log.roll.jitter.ms", 0, LONG),
    ("log.roll.ms", 1, LONG),
    ("log.segment.bytes", 1_048_576, INT),
    ("log.segment.delete.delay.ms", 0, LONG),
    ("max.connections", 0, INT),
    ("max.connections.per.ip", 0, INT),
    ("max.incremental.fetch.session.cache.slots", 0, INT),
    ("message.max.bytes", 0, INT),
    ("min.insync.replicas", 1, INT),
    ("num.io.threads", 1, INT),
    ("num.network.threads", 1, INT),
    ("num.partitions", 1, INT),
    ("num.recovery.threads.per.data.dir", 1, INT),
    ("num.replica.fetchers", 1, INT),
    ("offset.metadata.max.bytes", -INT, INT),
    ("offsets.commit.timeout.ms", 1, INT),
    ("offsets.load.buffer.size", 1, INT),
    ("offsets.retention.check.interval.ms", 1, LONG),
    ("offsets.retention.minutes", 1, INT),
    ("offsets.topic.num.partitions", 1, INT),
    ("offsets.topic.replication.factor", 1, SHORT),
    ("offsets.topic.segment.bytes", 1, INT),
    ("producer.id.expiration.ms", 1, INT),
    ("producer.purgatory.purge.interval.requests", -INT, INT),
    ("queued.max.request.bytes", -LONG, LONG),
    ("queued.max.requests", 1, INT),
    ("quota.window.num", 1, INT),
    ("quota.window.size.seconds", 1, INT),
    ("replica.alter.log.dirs.io.max.bytes.per.second", 0, LONG),
    ("replica.fetch.backoff.ms", 0, INT),
    ("replica.fetch.max.bytes", 0, INT),
    ("replica.fetch.min.bytes", -INT, INT),
    ("replica.fetch.response.max.bytes", 0, INT),
    ("replica.fetch.wait.max.ms", -INT, INT),
    ("replica.high.watermark.checkpoint.interval.ms", -LONG, LONG),
    ("replica.lag.time.max.ms", -LONG, LONG),
    ("replica.socket.receive.buffer.bytes", -INT, INT),
    ("replica.socket.timeout.ms", -INT, INT),
    ("request.timeout.ms", -INT, INT),
    ("sasl.oauthbearer.jwks.endpoint.refresh.ms", -LONG, LONG),
    ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", -LONG, LONG),
    ("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", -LONG, LONG),
    ("share.coordinator.state.topic.min.isr", 1, SHORT),
    ("share.coordinator.state.topic.num.partitions", 1, INT),
    ("share.coordinator.state.topic.replication.factor", 1, SHORT),
    ("share.coordinator.state.topic.segment.bytes", 1, INT),
    ("share.fetch.purgatory.purge.interval.requests", -INT, INT),
    ("socket.receive.buffer.bytes", -INT, INT),
    ("socket.request.max.bytes", 1, INT),
    ("socket.send.buffer.bytes", -INT, INT),
    ("telemetry.max.bytes", 1, INT),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", 1, INT),
    ("transaction.max.timeout.ms", 1, INT),
    ("transaction.remove.expired.transaction.cleanup.interval.ms", 1, INT),
    ("transaction.state.log.min.isr", 1, INT),
    ("transaction.state.log.num.partitions", 1, INT),
    ("transaction.state.log.replication.factor", 1, SHORT),
    ("transaction.state.log.segment.bytes", 1, INT),
    ("transactional.id.expiration.ms", 1, INT),
];

/// Kafka refuses only 0 between its lowest and highest values.
const NOT_ZERO: [&str; 4] =
    ["compression.gzip.level", "log.retention.hours", "log.retention.minutes", "log.retention.ms"];

/// Settings for which fewer values are valid than in Kafka, and why.
const NARROWER: &[(&str, &str)] = &[
    ("connections.max.idle.ms", "idle connections are always closed, and not within a second"),
    ("controller.quota.window.num", "each client has memory for the samples"),
    ("controller.quota.window.size.seconds", "an hour is enough"),
    ("default.replication.factor", "no topic could be created"),
    ("group.initial.rebalance.delay.ms", "there are no negative times"),
    ("group.max.session.timeout.ms", "no member could join"),
    ("group.min.session.timeout.ms", "there are no negative times"),
    ("log.cleaner.backoff.ms", "without a pause the cleaner would use a core"),
    ("log.cleaner.io.max.bytes.per.second", "the cleaner would stand still"),
    ("log.flush.offset.checkpoint.interval.ms", "each checkpoint is an fsync"),
    ("max.connections", "no client could connect"),
    ("num.partitions", "as for CreateTopics"),
    ("num.replica.fetchers", "each one is a connection to each broker"),
    ("offset.metadata.max.bytes", "there are no negative sizes"),
    ("offsets.topic.num.partitions", "each one has files on three brokers"),
    ("offsets.topic.segment.bytes", "as for all topics"),
    ("quota.window.num", "each client has memory for the samples"),
    ("quota.window.size.seconds", "an hour is enough"),
    ("replica.fetch.min.bytes", "there are no negative sizes"),
    ("replica.fetch.wait.max.ms", "there are no negative times"),
    ("replica.high.watermark.checkpoint.interval.ms", "each checkpoint is an fsync"),
    ("replica.lag.time.max.ms", "all followers would leave the ISR"),
    ("sasl.oauthbearer.jwks.endpoint.refresh.ms", "the provider would get requests all the time"),
    ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "the provider would get requests all the time"),
    ("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "the provider would get requests all the time"),
    ("share.coordinator.state.topic.num.partitions", "each one has files on three brokers"),
    ("share.coordinator.state.topic.segment.bytes", "as for all topics"),
    ("transaction.state.log.num.partitions", "each one has files on three brokers"),
    ("transaction.state.log.segment.bytes", "as for all topics"),
];

/// Settings for which more values are valid than in Kafka, with their lowest and highest values. They allow the locks and
/// the attempts of SQS.
const WIDER: &[(&str, i64, i64)] = &[
    ("group.share.delivery.count.limit", 1, 1_000),
    ("group.share.max.delivery.count.limit", 5, 1_000),
    ("group.share.max.record.lock.duration.ms", 30_000, 43_200_000),
    ("group.share.min.delivery.count.limit", 1, 5),
    ("group.share.record.lock.duration.ms", 1_000, 43_200_000),
];

/// A negative value derives the size from the memory limit. In Kafka it has a fixed default.
const DERIVED: &str = "log.cleaner.dedupe.buffer.size";

fn is_number(kind: SettingKind) -> bool {
    use SettingKind::{GzipLevel, Int, Long, OrNegative};
    matches!(kind, Int { .. } | Long { .. } | GzipLevel | OrNegative(_))
}

#[test]
fn no_setting_has_a_value_that_kafka_refuses() {
    let mut kinds: BTreeMap<&str, SettingKind> = BTreeMap::new();
    for topic in TopicSettings::descriptions() {
        kinds.extend(topic.broker_settings.iter().map(|synonym| (synonym.name, synonym.kind(topic.kind))));
    }
    kinds.extend(BROKER_SETTINGS.iter().map(|setting| (setting.name, setting.kind)));
    // Kafka does not have it yet (KIP-966).
    kinds.remove("unclean.recovery.timeout.ms");
    // Kafka has no metrics for Prometheus.
    kinds.remove("metrics.partition.series.max");
    kinds.remove("metrics.refresh.interval.ms");
    // Kafka has no standard set of client metrics.
    kinds.remove("client.metrics.interval.ms");
    // Kafka has no scrubber.
    kinds.remove("log.scrubber.bytes.per.second");
    kinds.remove("log.scrubber.interval.ms");
    kinds.retain(|_, kind| is_number(*kind));
    assert!(kinds.keys().eq(KAFKA.iter().map(|(name, ..)| name)), "the table lacks a setting: {:?}", kinds.keys());

    for range in KAFKA {
        let (name, lowest, highest) = WIDER.iter().find(|wider| wider.0 == range.0).unwrap_or(range);
        let in_kafka = |value: i128| {
            let is_in_range = (i128::from(*lowest)..=i128::from(*highest)).contains(&value);
            is_in_range && !(value == 0 && NOT_ZERO.contains(name))
        };
        let is_valid = |value: i128| kinds[name].normalize(&value.to_string()).is_ok();
        let bounds = [i128::from(*lowest), i128::from(*highest)];
        let mut is_narrower = false;
        for value in bounds.into_iter().flat_map(|bound| [bound - 1, bound, bound + 1]).chain(-3..=3) {
            // Where Kafka has no lower bound, the table has the lowest number but one.
            if value < bounds[0] && *lowest == -highest || (*name == DERIVED && value < 0) {
                continue;
            }
            assert!(!is_valid(value) || in_kafka(value), "Kafka refuses {name}={value}");
            is_narrower |= in_kafka(value) && !is_valid(value);
        }
        let reason = NARROWER.iter().find(|(narrower, _)| narrower == name);
        assert_eq!(is_narrower, reason.is_some(), "{name}: {reason:?}");
    }
}
