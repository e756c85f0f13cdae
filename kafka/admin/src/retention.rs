// SPDX-License-Identifier: Apache-2.0
//! Warns about changes to a topic's settings that would let the brokers delete more records, and resumes paused retention.

use odradek_client::Client;
use odradek_model::RETENTION_PAUSED;

use crate::byte_size::format_bytes;
use crate::duration::format_duration;
use crate::error::{Error, topic_name};
use crate::setting_units::plain_values;
use crate::settings::{SettingSource, broker_settings, topic_settings};
use crate::topic::TopicChange;

/// The command that ends a pause of retention.
pub const RESUME_COMMAND: &str = "odradek broker resume-retention";

const TIERING: &str = "remote.storage.enable";
const SETTINGS: [&str; 6] =
    ["cleanup.policy", "delete.retention.ms", "min.compaction.lag.ms", TIERING, "retention.bytes", "retention.ms"];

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
