// SPDX-License-Identifier: Apache-2.0
//! Warns about changes to the settings of topics or brokers that would let the brokers delete more records, and resumes paused retention.

use std::collections::BTreeSet;

use odradek_client::Client;
use odradek_model::RETENTION_PAUSED;

use crate::broker::BrokerChange;
use crate::byte_size::format_bytes;
use crate::duration::format_duration;
use crate::error::{Error, topic_name};
use crate::setting_units::plain_values;
use crate::settings::{Setting, SettingSource, TIERING, broker_settings, topic_settings, value_of};
use crate::topic::TopicChange;

/// The command that ends a pause of retention.
pub const RESUME_COMMAND: &str = "odradek broker resume-retention";

const SETTINGS: [&str; 6] =
    ["cleanup.policy", "delete.retention.ms", "min.compaction.lag.ms", TIERING, "retention.bytes", "retention.ms"];

/// The brokers' defaults for the topic settings that keep records.
const BROKER_DEFAULTS: [(&str, &str); 5] = [
    ("log.cleanup.policy", "cleanup.policy"),
    ("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    ("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms"),
    ("log.retention.bytes", "retention.bytes"),
    ("log.retention.ms", "retention.ms"),
];

/// Whether a dynamic setting pauses retention, so that [`resume`] has an effect. Needs DescribeConfigs on the cluster.
///
/// # Errors
/// Fails if the settings of a broker cannot be read, or if the broker's configuration pauses retention.
pub async fn is_paused(client: &mut Client) -> Result<bool, Error> {
    let brokers = client.metadata(Some(&[])).await?.brokers;
    let broker = brokers.first().ok_or_else(|| Error::Conflict("no broker is running; try again".to_owned()))?.node_id;
    let settings = broker_settings(client, broker).await?;
    let paused = settings.iter().find(|one| one.name == RETENTION_PAUSED && one.value.as_deref() == Some("true"));
    match paused.map(|setting| setting.source) {
        Some(SettingSource::File) => Err(Error::Conflict(format!(
            "the configuration of broker {broker} sets {RETENTION_PAUSED}; remove it from the Cluster's spec.config, or \
             from the brokers' files"
        ))),
        source => Ok(source.is_some()),
    }
}

/// Lets retention and compaction delete records again. Needs AlterConfigs on the cluster.
///
/// # Errors
/// Fails if the controller cannot be reached, or rejects the request.
pub async fn resume(client: &mut Client) -> Result<(), Error> {
    Ok(client.unset_cluster_setting(RETENTION_PAUSED).await?)
}

/// A sentence for each change that would let the brokers delete more records. Changes nothing.
///
/// # Errors
/// Fails if the change affects retention and the topic's current settings cannot be read, for example because the topic
/// does not exist.
pub async fn warnings(client: &mut Client, change: &TopicChange) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    if !change.set.keys().chain(&change.unset).any(|name| SETTINGS.contains(&name.as_str())) {
        return Ok(warnings);
    }
    let set = plain_values("set", &change.set)?;
    let settings = topic_settings(client, &topic_name(&change.name)?).await?;
    for setting in settings.iter().filter(|setting| SETTINGS.contains(&setting.name.as_str())) {
        let (name, old) = (&setting.name, setting.value.as_deref().unwrap_or_default());
        if let Some(new) = set.get(name) {
            warnings.extend(warning(name, old, new.trim()));
        } else if name == TIERING && change.unset.contains(name) {
            warnings.extend(warning(name, old, "false"));
        } else if setting.changed && change.unset.contains(name) {
            warnings.push(format!("The brokers' default replaces {name}={old}, and may keep fewer records."));
        }
    }
    Ok(warnings)
}

/// A sentence for each change of the brokers' settings that would let them delete more records. Changes nothing.
///
/// # Errors
/// Fails if the change affects retention, and the current settings of a running broker cannot be read.
pub async fn broker_warnings(client: &mut Client, change: &BrokerChange) -> Result<Vec<String>, Error> {
    let keeps_records =
        |name: &String| name == RETENTION_PAUSED || BROKER_DEFAULTS.iter().any(|(known, _)| name == known);
    if !change.set.keys().chain(&change.unset).any(keeps_records) {
        return Ok(Vec::new());
    }
    let change = BrokerChange { set: plain_values("set", &change.set)?, ..change.clone() };
    let mut brokers: Vec<i32> = client.brokers().collect();
    // A stopped broker cannot report its settings, so the other brokers stand in for it.
    if let Some(broker) = change.broker.filter(|broker| brokers.contains(broker)) {
        brokers = vec![broker];
    }
    let mut warnings = BTreeSet::new();
    for broker in brokers {
        warnings.extend(warnings_for_broker(&broker_settings(client, broker).await?, &change));
    }
    Ok(warnings.into_iter().collect())
}

fn warnings_for_broker(settings: &[Setting], change: &BrokerChange) -> Vec<String> {
    let is_removed = |name: &str| {
        let is_dynamic = |one: &Setting| matches!(one.source, SettingSource::Broker | SettingSource::AllBrokers);
        change.unset.iter().any(|unset| unset == name) && settings.iter().any(|one| one.name == name && is_dynamic(one))
    };
    let mut warnings = Vec::new();
    for (name, topic_setting) in BROKER_DEFAULTS {
        let old = value_of(settings, name).map(str::to_owned);
        let old = old
            .or_else(|| retention_in_other_units(settings).filter(|_| topic_setting == "retention.ms"))
            .unwrap_or_default();
        if let Some(new) = change.set.get(name) {
            let effect = warning(topic_setting, &old, new.trim());
            warnings.extend(
                effect.map(|effect| format!("{effect} This applies to each topic without its own {topic_setting}.")),
            );
        } else if is_removed(name) {
            warnings.push(format!("Another value replaces {name}={old}, and may keep fewer records."));
        }
    }
    let is_switched_off =
        change.set.get(RETENTION_PAUSED).is_some_and(|value| value.trim().eq_ignore_ascii_case("false"));
    if value_of(settings, RETENTION_PAUSED) == Some("true") && (is_switched_off || is_removed(RETENTION_PAUSED)) {
        warnings.push(
            "Retention resumes: the brokers delete all records that exceed the limits of their topics.".to_owned(),
        );
    }
    warnings
}

/// The retention in milliseconds of a broker that has no `log.retention.ms`.
fn retention_in_other_units(settings: &[Setting]) -> Option<String> {
    [("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)]
        .into_iter()
        .find_map(|(name, unit)| Some(value_of(settings, name)?.parse::<i64>().ok()?.saturating_mul(unit).to_string()))
}

/// `None` also for an invalid value, which the brokers refuse.
fn warning(name: &str, old: &str, new: &str) -> Option<String> {
    if name == TIERING {
        let effect = "Tiered storage is switched off: the brokers delete all records that are only in the bucket.";
        return (old.eq_ignore_ascii_case("true") && new.eq_ignore_ascii_case("false")).then(|| effect.to_owned());
    }
    if name == "cleanup.policy" {
        let effects = [("delete", "records beyond the retention"), ("compact", "all but the last record of each key")];
        let (_, deleted) = effects.into_iter().find(|(policy, _)| new.contains(policy) && !old.contains(policy))?;
        return Some(format!("The policy changes from {old} to {new}: the brokers delete {deleted}."));
    }
    let text = |limit: i64| match limit {
        ..0 => "unlimited".to_owned(),
        _ if name != "retention.bytes" => format_duration(limit),
        _ => format!("{} per partition", format_bytes(limit)),
    };
    let (old, new): (i64, i64) = (old.parse().unwrap_or(-1), new.parse().ok()?);
    let (subject, effect) = match name {
        "delete.retention.ms" => ("The retention of tombstones", "compaction deletes older ones"),
        "min.compaction.lag.ms" => ("The minimum compaction lag", "compaction deletes replaced records sooner"),
        _ => ("The retention", "the brokers delete older records"),
    };
    (new >= 0 && (old < 0 || new < old))
        .then(|| format!("{subject} falls from {} to {}: {effect}.", text(old), text(new)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_that_keeps_fewer_records_has_a_warning() {
        for (name, more, fewer) in [
            ("retention.ms", "8", "7"),
            ("delete.retention.ms", "8", "7"),
            ("min.compaction.lag.ms", "8", "0"),
            ("retention.bytes", "-1", "0"),
            ("remote.storage.enable", "true", "FALSE"),
            ("cleanup.policy", "compact", "compact,delete"),
            ("cleanup.policy", "delete", "compact,delete"),
        ] {
            assert!(warning(name, more, fewer).is_some(), "{name}={fewer}");
            assert_eq!([warning(name, fewer, more), warning(name, more, more)], [None, None]);
        }
    }
}
