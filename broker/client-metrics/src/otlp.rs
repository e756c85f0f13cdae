// SPDX-License-Identifier: Apache-2.0
//! Writes a report as the body of an OTLP request (`ExportMetricsServiceRequest`). The messages below contain only the
//! fields that a broker sets. Protobuf allows joining several bodies into one by concatenation.

use odradek_model::Timestamp;
use prost::Message;

use crate::report::{Labels, MetricKind, Point, Report};
use crate::subscription::ClientAttributes;

/// Prometheus turns the name of the service into the label `job`.
const SERVICE_NAME: &str = "kafka-clients";
/// The prefix of all metrics of Java's clients and librdkafka.
const STANDARD_PREFIX: &str = "org.apache.kafka.";
/// Put before any other name, so that a client cannot forge a series that alerts depend on, such as `up`.
const OTHER_PREFIX: &str = "kafka.client.";

/// Values of `AggregationTemporality`.
const DELTA: i32 = 1;
const CUMULATIVE: i32 = 2;

/// What the broker knows about the client that has pushed a report.
#[derive(Clone, Debug, Default)]
pub struct Sender {
    pub cluster_id: String,
    /// The identity that the client has proved, such as `User:alice`.
    pub principal: String,
    pub client: ClientAttributes,
}

impl Report {
    /// The body for a collector. All points get the broker's time `now`, since Prometheus rejects a whole request for
    /// one point from a wrong clock.
    pub fn encode(&self, sender: &Sender, now: Timestamp) -> Vec<u8> {
        let now_ns = u64::try_from(now).unwrap_or(0).saturating_mul(1_000_000);
        let metrics = self.metrics.iter().map(|(name, metric)| {
            let data_points =
                metric.points.iter().map(|(labels, point)| data_point(sender, labels, *point, now_ns)).collect();
            let name = if name.starts_with(STANDARD_PREFIX) { name.clone() } else { format!("{OTHER_PREFIX}{name}") };
            match metric.kind {
                MetricKind::Gauge => Metric { name, gauge: Some(Gauge { data_points }), sum: None },
                MetricKind::Sum { is_delta, is_monotonic } => {
                    let aggregation_temporality = if is_delta { DELTA } else { CUMULATIVE };
                    Metric { name, gauge: None, sum: Some(Sum { data_points, aggregation_temporality, is_monotonic }) }
                }
            }
        });
        let Sender { cluster_id, principal, client } = sender;
        let mut attributes = vec![
            key_value("service.name", SERVICE_NAME),
            key_value("service.instance.id", &client.instance_id),
            key_value("cluster_id", cluster_id),
            key_value("principal", principal),
            key_value("client_instance_id", &client.instance_id),
            key_value("client_id", &client.client_id),
            key_value("client_software_name", &client.software_name),
            key_value("client_software_version", &client.software_version),
            key_value("client_source_address", &client.address),
        ];
        attributes.extend(self.attributes.iter().map(|(name, value)| key_value(name, value)));
        let scope_metrics = vec![ScopeMetrics { metrics: metrics.collect() }];
        let resource_metrics = vec![ResourceMetrics { resource: Some(Resource { attributes }), scope_metrics }];
        MetricsData { resource_metrics }.encode_to_vec()
    }
}

fn data_point(sender: &Sender, labels: &Labels, point: Point, now_ns: u64) -> NumberDataPoint {
    // Prometheus keeps the attributes of the resource in another series. These two are needed in nearly every query, and
    // the principal separates the series of accounts that present the same instance id.
    let mut attributes =
        vec![key_value("principal", &sender.principal), key_value("client_id", &sender.client.client_id)];
    attributes.extend(labels.iter().map(|(name, value)| key_value(name, value)));
    let start_time_unix_nano = point.start_ns.min(now_ns);
    NumberDataPoint { start_time_unix_nano, time_unix_nano: now_ns, as_double: Some(point.value), attributes }
}

fn key_value(key: &str, value: &str) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { string_value: Some(value.to_owned()) }) }
}

#[derive(Message)]
struct MetricsData {
    #[prost(message, repeated, tag = "1")]
    resource_metrics: Vec<ResourceMetrics>,
}

#[derive(Message)]
struct ResourceMetrics {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scope_metrics: Vec<ScopeMetrics>,
}

#[derive(Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct ScopeMetrics {
    #[prost(message, repeated, tag = "2")]
    metrics: Vec<Metric>,
}

#[derive(Message)]
struct Metric {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "5")]
    gauge: Option<Gauge>,
    #[prost(message, optional, tag = "7")]
    sum: Option<Sum>,
}

#[derive(Message)]
struct Gauge {
    #[prost(message, repeated, tag = "1")]
    data_points: Vec<NumberDataPoint>,
}

#[derive(Message)]
struct Sum {
    #[prost(message, repeated, tag = "1")]
    data_points: Vec<NumberDataPoint>,
    #[prost(int32, tag = "2")]
    aggregation_temporality: i32,
    #[prost(bool, tag = "3")]
    is_monotonic: bool,
}

#[derive(Message)]
struct NumberDataPoint {
    #[prost(fixed64, tag = "2")]
    start_time_unix_nano: u64,
    #[prost(fixed64, tag = "3")]
    time_unix_nano: u64,
    #[prost(double, optional, tag = "4")]
    as_double: Option<f64>,
    #[prost(message, repeated, tag = "7")]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Message)]
struct AnyValue {
    #[prost(string, optional, tag = "1")]
    string_value: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::{gauge, parse};

    #[test]
    fn a_client_can_forge_neither_its_principal_nor_a_foreign_series() {
        let report = parse(&gauge("up", &[("principal", "User:admin")], 0.0), "*").unwrap();
        let body = report.encode(&Sender { principal: "User:eve".to_owned(), ..Sender::default() }, 5);
        let decoded = MetricsData::decode(body.as_slice()).unwrap();
        let metric = &decoded.resource_metrics[0].scope_metrics[0].metrics[0];
        let point = &metric.gauge.as_ref().unwrap().data_points[0];
        assert_eq!(
            (metric.name.as_str(), point.as_double, point.time_unix_nano),
            ("kafka.client.up", Some(0.0), 5_000_000)
        );
        let labels = format!("{:?}", point.attributes);
        assert!(labels.contains("User:eve") && !labels.contains("User:admin"), "{labels}");
    }
}
