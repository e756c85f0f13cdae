// SPDX-License-Identifier: Apache-2.0
//! The metrics that `client.metrics.enable` asks for, and the few among them that the list of clients shows.
use odradek_client_metrics::{Report, Subscription};
use odradek_wire::messages::{ClientFigure, ClientFigureKind as Kind};

const PREFIX: &str = "org.apache.kafka.";
/// Far above any real latency, rate or lag. A client could otherwise fill a table with a number of 300 digits.
const MAX_FIGURE: f64 = 1e12;

/// The metrics in the list. librdkafka has only the latencies. Java's consumer reports its rate and its lag both in total
/// and for each topic or partition, so the highest point is the one for the whole client.
const FIGURES: [(Kind, &str); 12] = [
    (Kind::ProduceLatencyMs, "producer.request.latency.avg"),
    (Kind::MaxProduceLatencyMs, "producer.request.latency.max"),
    (Kind::RecordsPerSecond, "producer.record.send.rate"),
    (Kind::ErrorsPerSecond, "producer.record.error.rate"),
    (Kind::RetriesPerSecond, "producer.record.retry.rate"),
    (Kind::FetchLatencyMs, "consumer.fetch.manager.fetch.latency.avg"),
    (Kind::MaxFetchLatencyMs, "consumer.fetch.manager.fetch.latency.max"),
    (Kind::RecordsPerSecond, "consumer.fetch.manager.records.consumed.rate"),
    (Kind::MaxLag, "consumer.fetch.manager.records.lag.max"),
    (Kind::FetchLatencyMs, "consumer.share.fetch.manager.fetch.latency.avg"),
    (Kind::MaxFetchLatencyMs, "consumer.share.fetch.manager.fetch.latency.max"),
    (Kind::RecordsPerSecond, "consumer.share.fetch.manager.records.consumed.rate"),
];

/// Further prefixes, which explain the figures in a dashboard.
const ONLY_FORWARDED: [&str; 13] = [
    "producer.connection.creation.total",
    "producer.node.request.latency.",
    "producer.produce.throttle.time.",
    "producer.record.error.total",
    "producer.record.queue.time.",
    "producer.record.retry.total",
    "consumer.connection.creation.total",
    "consumer.coordinator.assigned.partitions",
    "consumer.coordinator.commit.latency.",
    "consumer.coordinator.rebalance.latency.",
    "consumer.fetch.manager.fetch.throttle.time.",
    "consumer.node.request.latency.",
    "consumer.poll.idle.ratio.avg",
];

pub(super) fn subscription(interval_ms: i32) -> Subscription {
    let names = FIGURES.into_iter().map(|(_, name)| name).chain(ONLY_FORWARDED);
    Subscription::for_all_clients(names.map(|name| format!("{PREFIX}{name}")).collect(), interval_ms)
}

/// The figures in a report, whichever subscription has asked for them.
pub(super) fn figures(report: &Report) -> Vec<ClientFigure> {
    let figure = |(kind, name): (Kind, &str)| {
        let value = report.highest(&format!("{PREFIX}{name}")).filter(|value| (0.0..MAX_FIGURE).contains(value))?;
        Some(ClientFigure { kind: kind.into(), value })
    };
    FIGURES.into_iter().filter_map(figure).collect()
}
