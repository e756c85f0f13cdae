// SPDX-License-Identifier: Apache-2.0
//! The broker settings for the metrics that clients push (KIP-714). Kafka has only `telemetry.max.bytes`, and leaves the
//! rest to a plugin.

use super::setting::{BrokerSetting, for_all_brokers, obeyed};
use crate::SettingKind;

/// A client pushes to any broker, so the dynamic settings change for all brokers together.
pub(super) const SETTINGS: &[BrokerSetting] = &[
    for_all_brokers(obeyed(
        "client.metrics.enable",
        SettingKind::Boolean,
        "false",
        "Whether all clients are asked for a standard set of their metrics: latency, throughput, errors, retries and \
         lag. Not in Kafka.",
    )),
    for_all_brokers(obeyed(
        "client.metrics.interval.ms",
        SettingKind::Int { min: 1000, max: 300_000 },
        "30000",
        "Time between two pushes of the standard set of client metrics. Not in Kafka.",
    )),
    for_all_brokers(obeyed(
        "client.metrics.otlp.endpoint",
        SettingKind::HttpUrl,
        "",
        "URL to which brokers forward the metrics of clients, with OTLP over HTTP. Its path defaults to /v1/metrics. \
         Not in Kafka.",
    )),
    obeyed(
        "telemetry.max.bytes",
        SettingKind::int_from(1),
        "1048576",
        "Maximum size of the metrics that a client pushes at once, both before and after decompression.",
    ),
];
