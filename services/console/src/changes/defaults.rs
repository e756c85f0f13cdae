// SPDX-License-Identifier: Apache-2.0
//! Finds the values that apply if a field of a form stays empty.
use std::time::Duration;

use odradek_admin::acl::Operation;
use odradek_admin::settings::{Setting, broker_settings, value_of};
use odradek_admin::{Error, rights};
use odradek_client::Client;
use tokio::time::timeout;

use super::input::Input;
use crate::format;

/// A form works without the values, so it does not wait 30 s for a broker that has stopped.
const READ_TIMEOUT: Duration = Duration::from_secs(4);

/// Each field, and the broker setting that contains its default.
const BROKER_SETTINGS: [(&str, &str); 9] = [
    ("partitions", "num.partitions"),
    ("replicas", "default.replication.factor"),
    ("cleanup.policy", "log.cleanup.policy"),
    ("retention.ms", "log.retention.ms"),
    ("retention.bytes", "log.retention.bytes"),
    ("local.retention.ms", "log.local.retention.ms"),
    ("local.retention.bytes", "log.local.retention.bytes"),
    ("share.delivery.count.limit", "group.share.delivery.count.limit"),
    ("share.record.lock.duration.ms", "group.share.record.lock.duration.ms"),
];
/// The settings that apply if `log.retention.ms` has no value, in this order, each with its unit in milliseconds.
const RETENTION_IN_OTHER_UNITS: [(&str, i64); 2] =
    [("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)];

/// Gives the fields their defaults. `settings` belong to the object, if it exists: they contain the default wherever the
/// object has no value of its own. The other defaults need DescribeConfigs on the cluster, and otherwise stay unknown.
pub(super) async fn load(client: &mut Client, input: &mut Input, settings: &[Setting]) {
    let of_broker = timeout(READ_TIMEOUT, read_broker(client)).await.ok().and_then(Result::ok).unwrap_or_default();
    for (field, name) in BROKER_SETTINGS {
        if let Some(value) = broker_value(&of_broker, name) {
            input.set_default(field, &describe(field, &value));
        }
    }
    for setting in settings.iter().filter(|setting| !setting.changed) {
        if let Some(value) = &setting.value {
            input.set_default(&setting.name, &describe(&setting.name, value));
        }
    }
}

async fn read_broker(client: &mut Client) -> Result<Vec<Setting>, Error> {
    // A request without the permission would put a refusal into the audit log each time that a form is opened.
    if !rights::of_cluster(client).await?.allows(Operation::DescribeConfigs) {
        return Ok(Vec::new());
    }
    match client.metadata(Some(&[])).await?.brokers.first() {
        Some(broker) => broker_settings(client, broker.node_id).await,
        None => Ok(Vec::new()),
    }
}

fn broker_value(settings: &[Setting], name: &str) -> Option<String> {
    let in_milliseconds = |(other, unit): (&str, i64)| {
        let number: i64 = value_of(settings, other)?.parse().ok()?;
        Some(number.saturating_mul(unit).max(-1).to_string())
    };
    match value_of(settings, name) {
        None if name == "log.retention.ms" => RETENTION_IN_OTHER_UNITS.into_iter().find_map(in_milliseconds),
        value => value.map(str::to_owned),
    }
}

fn describe(setting: &str, value: &str) -> String {
    match (setting.rsplit('.').next(), value.parse::<i64>()) {
        _ if value.is_empty() => "none".to_owned(),
        (_, Ok(-2)) if setting.starts_with("local.retention.") => "as the retention".to_owned(),
        (Some("ms" | "bytes"), Ok(..0)) => "unlimited".to_owned(),
        (Some("ms"), Ok(number)) => format::duration(number),
        (Some("bytes"), Ok(number)) => format::bytes(number),
        _ => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use odradek_admin::settings::SettingSource;

    use super::*;

    #[test]
    fn the_retention_comes_from_the_smallest_unit_that_has_a_value() {
        let retention = |values: [Option<&str>; 3]| {
            let settings = ["ms", "minutes", "hours"].into_iter().zip(values).map(|(unit, value)| Setting {
                name: format!("log.retention.{unit}"),
                value: value.map(str::to_owned),
                source: SettingSource::Default,
                changed: false,
                sensitive: false,
                read_only: false,
                description: None,
            });
            let value = broker_value(&settings.collect::<Vec<_>>(), "log.retention.ms");
            value.map(|value| describe("retention.ms", &value))
        };
        assert_eq!(retention([None, None, Some("168")]).unwrap(), "7 d");
        assert_eq!(retention([None, Some("90"), Some("168")]).unwrap(), "1 h 30 min");
        assert_eq!(retention([Some("5000"), Some("90"), Some("168")]).unwrap(), "5 s");
        assert_eq!(retention([None, None, Some("-1")]).unwrap(), "unlimited");
        assert_eq!(retention([None; 3]), None);
    }
}
