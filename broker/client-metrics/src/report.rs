// SPDX-License-Identifier: Apache-2.0
//! Reads the payload of a push, which is OpenTelemetry's message `MetricsData`. `otlp.rs` shows its structure and the
//! numbers of its fields.
//!
//! The payload is untrusted. A report keeps only gauges and sums, which is all that Java's clients and librdkafka send, and
//! only as far as they are subscribed to and within the limits below. The rest is dropped without an error, because after
//! an error a client would stop pushing.

use std::collections::BTreeMap;

use crate::protobuf::{Fields, MalformedPayload, Value};
use crate::subscription::Selection;

/// Java's client needs about 250 bytes for a point, so Kafka's default size of a push holds about this number.
const MAX_POINTS: usize = 4_096;
/// The state stores of Kafka Streams have the most labels, fewer than half of this number.
const MAX_LABELS: usize = 12;
/// The length of a metric's name, and of a label's name and value. The name of a topic has up to 249 bytes.
const MAX_TEXT_BYTES: usize = 256;

/// The attributes of its resource that a client may set (KIP-714). librdkafka has its own name for the member id.
const CLIENT_ATTRIBUTES: [&str; 6] =
    ["client_rack", "group_id", "group_instance_id", "group_member_id", "member_id", "transactional_id"];
/// Labels that identify the sender, for us or in Prometheus. A client must not be able to pose as another one.
const RESERVED_LABELS: [&str; 4] = ["cluster_id", "instance", "job", "principal"];
const RESERVED_PREFIXES: [&str; 3] = ["client_", "otel_", "service_"];

pub(crate) type Labels = BTreeMap<String, String>;

/// The valid content of one push.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub(crate) attributes: Labels,
    /// By name. Java's client repeats the name and the resource for each point.
    pub(crate) metrics: BTreeMap<String, Metric>,
    /// The points that were stored, including those that a duplicate has replaced.
    stored: usize,
    dropped: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct Metric {
    pub(crate) kind: MetricKind,
    pub(crate) points: BTreeMap<Labels, Point>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum MetricKind {
    Gauge,
    Sum { is_delta: bool, is_monotonic: bool },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Point {
    /// Always finite.
    pub(crate) value: f64,
    /// Since when a sum counts, in nanoseconds since 1970.
    pub(crate) start_ns: u64,
}

impl Report {
    /// Reads a decompressed payload, in a time proportional to its size.
    ///
    /// # Errors
    /// Fails if the payload is not valid Protobuf.
    pub fn parse(payload: &[u8], selection: &Selection) -> Result<Self, MalformedPayload> {
        let (mut report, mut resources) = (Self::default(), Fields(payload));
        while let Some(resource) = resources.next_bytes(1)? {
            report.read_attributes(Fields(resource).next_bytes(1)?.unwrap_or_default())?;
            let mut scopes = Fields(resource);
            while let Some(scope) = scopes.next_bytes(2)? {
                let mut metrics = Fields(scope);
                while let Some(metric) = metrics.next_bytes(2)? {
                    report.read_metric(metric, selection)?;
                }
            }
        }
        Ok(report)
    }

    /// The number of points in the report.
    pub fn points(&self) -> usize {
        self.metrics.values().map(|metric| metric.points.len()).sum()
    }

    /// The number of points that were invalid, unwanted or too many. A histogram counts as one.
    pub fn dropped_points(&self) -> usize {
        self.dropped
    }

    /// The highest value of a metric, whatever its labels are.
    pub fn highest(&self, name: &str) -> Option<f64> {
        self.metrics.get(name)?.points.values().map(|point| point.value).reduce(f64::max)
    }

    fn read_attributes(&mut self, resource: &[u8]) -> Result<(), MalformedPayload> {
        let mut attributes = Fields(resource);
        while let Some(attribute) = attributes.next_bytes(1)? {
            let known = read_label(attribute)?.filter(|(name, _)| CLIENT_ATTRIBUTES.contains(&name.as_str()));
            self.attributes.extend(known);
        }
        Ok(())
    }

    fn read_metric(&mut self, metric: &[u8], selection: &Selection) -> Result<(), MalformedPayload> {
        let (mut fields, mut name, mut data) = (Fields(metric), None, None);
        while let Some(field) = fields.next_field()? {
            match field {
                (1, Value::Bytes(text)) => name = valid_name(text).filter(|name| selection.includes(name)),
                (5, Value::Bytes(gauge)) => data = Some((MetricKind::Gauge, gauge)),
                (7, Value::Bytes(sum)) => data = Some((read_kind_of_sum(sum)?, sum)),
                _ => {}
            }
        }
        let Some((kind, data)) = data else {
            self.dropped += 1;
            return Ok(());
        };
        let mut points = Fields(data);
        while let Some(point) = points.next_bytes(1)? {
            if let Some(name) = name
                && self.stored < MAX_POINTS
                && let Some((labels, point)) = read_point(point)?
            {
                self.store(name, kind, labels, point);
            } else {
                self.dropped += 1;
            }
        }
        Ok(())
    }

    fn store(&mut self, name: &str, kind: MetricKind, labels: Labels, point: Point) {
        // Java's client reports NaN for an average without samples.
        if point.value.is_finite() {
            let metric = self.metrics.entry(name.to_owned()).or_insert(Metric { kind, points: BTreeMap::new() });
            metric.points.insert(labels, point);
            self.stored += 1;
        }
    }
}

fn read_kind_of_sum(sum: &[u8]) -> Result<MetricKind, MalformedPayload> {
    let (mut fields, mut is_delta, mut is_monotonic) = (Fields(sum), false, false);
    while let Some(field) = fields.next_field()? {
        match field {
            (2, Value::Varint(temporality)) => is_delta = temporality == 1,
            (3, Value::Varint(flag)) => is_monotonic = flag != 0,
            _ => {}
        }
    }
    Ok(MetricKind::Sum { is_delta, is_monotonic })
}

/// Returns `None` if the point has no value, an invalid label, or too many labels.
fn read_point(point: &[u8]) -> Result<Option<(Labels, Point)>, MalformedPayload> {
    let (mut fields, mut labels, mut value, mut start_ns) = (Fields(point), Labels::new(), None, 0);
    while let Some(field) = fields.next_field()? {
        match field {
            (2, Value::Fixed64(time)) => start_ns = time,
            (4, Value::Fixed64(bits)) => value = Some(f64::from_bits(bits)),
            (6, Value::Fixed64(integer)) => value = Some(integer.cast_signed() as f64),
            (7, Value::Bytes(label)) => match read_label(label)? {
                Some((name, _)) if is_reserved(&name) => {}
                Some((name, text)) if labels.len() < MAX_LABELS => drop(labels.insert(name, text)),
                _ => return Ok(None),
            },
            _ => {}
        }
    }
    Ok(value.map(|value| (labels, Point { value, start_ns })))
}

/// Reads a label with a string or an integer. Its name gets the form that Java's client and Prometheus use, so
/// librdkafka's `node.id` becomes `node_id`.
fn read_label(label: &[u8]) -> Result<Option<(String, String)>, MalformedPayload> {
    let Some(name) = Fields(label).next_bytes(1)?.and_then(valid_name) else { return Ok(None) };
    let value = match Fields(Fields(label).next_bytes(2)?.unwrap_or_default()).next_field()? {
        Some((1, Value::Bytes(text))) => valid_text(text).map(str::to_owned),
        Some((3, Value::Varint(integer))) => Some(integer.cast_signed().to_string()),
        _ => None,
    };
    let words: Vec<&str> = name.split(['.', '-', '_']).filter(|word| !word.is_empty()).collect();
    Ok(value.map(|value| (words.join("_").to_ascii_lowercase(), value)))
}

fn is_reserved(label: &str) -> bool {
    RESERVED_LABELS.contains(&label) || RESERVED_PREFIXES.iter().any(|prefix| label.starts_with(*prefix))
}

fn valid_text(text: &[u8]) -> Option<&str> {
    std::str::from_utf8(text).ok().filter(|text| text.len() <= MAX_TEXT_BYTES)
}

fn valid_name(name: &[u8]) -> Option<&str> {
    let is_valid = name.first().is_some_and(u8::is_ascii_alphabetic)
        && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(byte));
    valid_text(name).filter(|_| is_valid)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::subscription::{ClientAttributes, Subscription};

    fn field(number: u8, content: &[u8]) -> Vec<u8> {
        let mut bytes = vec![(number << 3) | 2];
        prost::encode_length_delimiter(content.len(), &mut bytes).unwrap();
        bytes.extend_from_slice(content);
        bytes
    }

    /// A payload with one point. Payloads can be concatenated.
    pub(crate) fn gauge(name: &str, labels: &[(&str, &str)], value: f64) -> Vec<u8> {
        let mut point = vec![0x21];
        point.extend(value.to_le_bytes());
        for (name, text) in labels {
            point.extend(field(7, &[field(1, name.as_bytes()), field(2, &field(1, text.as_bytes()))].concat()));
        }
        field(1, &field(2, &field(2, &[field(1, name.as_bytes()), field(5, &field(1, &point))].concat())))
    }

    pub(crate) fn parse(payload: &[u8], prefix: &str) -> Result<Report, MalformedPayload> {
        let subscription = Subscription::for_all_clients(vec![prefix.to_owned()], 1000);
        Report::parse(payload, &Selection::new(&[subscription], &ClientAttributes::default()))
    }

    #[test]
    fn only_wanted_points_within_the_limits_are_kept() {
        let names: Vec<String> = (0..=MAX_LABELS).map(|number| format!("label{number}")).collect();
        let too_many: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "")).collect();
        let long = "t".repeat(MAX_TEXT_BYTES + 1);
        let payload = [
            gauge("a.lag", &[("node.id", "1"), ("Principal", "User:admin"), ("client-id", "other")], 3.0),
            gauge("a.lag", &[("node_id", "2")], 7.0),
            gauge("a.lag", &[], f64::NAN),
            gauge("a.lag", &too_many, 9.0),
            gauge("a.lag", &[("topic", long.as_str())], 9.0),
            gauge("a.lag", &[("__name__", "up")], 9.0),
            gauge("a.\n", &[], 9.0),
            gauge("b.lag", &[], 9.0),
        ];
        let report = parse(&payload.concat(), "a.").unwrap();
        assert_eq!((report.points(), report.dropped_points(), report.highest("a.lag")), (2, 5, Some(7.0)));
        assert!(report.metrics["a.lag"].points.keys().flat_map(BTreeMap::keys).all(|name| name == "node_id"));

        let payload: Vec<u8> = (0..=MAX_POINTS).flat_map(|number| gauge(&format!("a{number}"), &[], 1.0)).collect();
        let report = parse(&payload, "*").unwrap();
        assert_eq!((report.points(), report.dropped_points()), (MAX_POINTS, 1));
        assert!(parse(&payload[..payload.len() - 1], "*").is_err());
    }
}
