// SPDX-License-Identifier: Apache-2.0
//! Validates `spec.config` of Clusters, Topics and Groups. The broker validates all values again.

use std::collections::{BTreeMap, BTreeSet};

use odradek_crds::names::{ADOPT_BUCKET_ANNOTATION, RESUME_BUCKET_ANNOTATION};
use odradek_model::{
    ADOPT_STALL_ID, BACKUP_ENABLE, BrokerSetting, CORDONED_LOG_DIRS, DEAD_LETTER_TOPIC, GroupSetting, PURGE_TOPIC,
    RESTORE_TOPIC, RESUME_STALL_ID, TopicDefaults, TopicName, TopicOverrides, TopicSettings, UnusedSetting,
    check_broker_settings,
};
use serde_json::Value;

/// Settings that the operator controls, and what determines their values.
const OPERATOR_SETTINGS: &[(&str, &str)] = &[
    ("advertised.listeners", "spec.listeners"),
    ("authorizer.class.name", "spec.authorization"),
    ("broker.id", "the operator"),
    ("broker.rack", "the operator"),
    ("listeners", "spec.listeners"),
    ("log.dir", "spec.storage"),
    ("log.dirs", "spec.storage"),
    ("node.id", "the operator"),
    ("process.roles", "the operator"),
    (BACKUP_ENABLE, "spec.backup"),
    ("remote.log.storage.system.enable", "spec.bucket"),
    ("super.users", "spec.authorization"),
];

/// The settings that end a bucket conflict, each with the annotation of the Cluster that sets it.
pub(super) const BUCKET_COMMANDS: [(&str, &str); 2] =
    [(ADOPT_STALL_ID, ADOPT_BUCKET_ANNOTATION), (RESUME_STALL_ID, RESUME_BUCKET_ANNOTATION)];

/// The other commands that brokers receive as settings, and how to give them.
const OTHER_COMMANDS: [(&str, &str); 3] = [
    (CORDONED_LOG_DIRS, "lower spec.replicas to drain brokers, or cordon a single broker with `odradek broker alter`"),
    (PURGE_TOPIC, "run `odradek topic purge`"),
    (RESTORE_TOPIC, "run `odradek topic restore`"),
];

/// Maximum number of errors in a message.
const MAX_ERRORS: usize = 8;
/// Maximum length of the value of a topic or group setting: the longest string in Kafka's protocol.
pub const MAX_VALUE_BYTES: usize = i16::MAX as usize;

/// The keys of a Cluster's `spec.config`, each either accepted or refused.
#[derive(Clone, Debug, Default)]
pub(super) struct CheckedSettings {
    /// The accepted settings as text.
    pub(super) accepted: BTreeMap<String, String>,
    /// The names of all others.
    pub(super) refused: BTreeSet<String>,
    /// Why they are refused.
    pub(super) errors: Vec<String>,
}

/// Validates the settings for this number of brokers. Settings that contradict each other are all refused.
pub(super) fn broker_settings(config: &BTreeMap<String, Value>, brokers: i32) -> CheckedSettings {
    let (mut accepted, mut errors) = (BTreeMap::new(), Vec::new());
    for (name, value) in config {
        match broker_setting(name, value, brokers) {
            Ok(value) => drop(accepted.insert(name.clone(), value)),
            Err(error) => errors.push(format!("spec.config[{name:?}]: {error}")),
        }
    }
    // Each round removes a setting, since the defaults do not contradict each other.
    for _ in 0..accepted.len() {
        let Some(error) = contradiction(&accepted) else { break };
        let all = accepted.clone();
        accepted.retain(|name, _| {
            let mut others = all.clone();
            others.remove(name);
            contradiction(&others).as_ref() == Some(&error)
        });
        let paths =
            all.keys().filter(|name| !accepted.contains_key(*name)).map(|name| format!("spec.config[{name:?}]"));
        errors.push(format!("{}: {error}", paths.collect::<Vec<_>>().join(" and ")));
    }
    let refused = config.keys().filter(|name| !accepted.contains_key(*name)).cloned().collect();
    CheckedSettings { accepted, refused, errors: limit_errors(errors) }
}

/// Checks one broker setting independently of the others, and returns its value as text.
///
/// # Errors
/// Returns the reason if the setting is unsupported, a command or controlled by the operator, the value is invalid,
/// or `min.insync.replicas` exceeds `brokers`.
pub fn broker_setting(name: &str, value: &Value, brokers: i32) -> Result<String, String> {
    if let Some(source) = controlled_by(name) {
        return Err(format!("set by {source}; remove it"));
    }
    if let Some(instruction) = command_instruction(name) {
        return Err(format!("is a one-time command, not a lasting setting; remove it, and {instruction}"));
    }
    let (setting, unused) = (BrokerSetting::find(name), UnusedSetting::find(name));
    let mut topic_defaults = TopicSettings::descriptions().iter().flat_map(|topic| topic.broker_settings);
    if setting.is_none() && unused.is_none() && !topic_defaults.any(|synonym| synonym.name == name) {
        return Err(format!("unsupported setting; remove it{}", broker_name_hint(name)));
    }
    let value = text(value).ok_or("must be a string, number or boolean")?;
    if let Some(unused) = unused {
        unused.check(&value)?;
    }
    if let Some(Err(allowed)) = setting.map(|setting| setting.normalize(&value)) {
        return Err(format!("invalid value {value:?}: {allowed}"));
    }
    let alone = BTreeMap::from([(name.to_owned(), value.clone())]);
    TopicDefaults::from_broker_settings(&alone).map_err(|(_, error)| error.to_string())?;
    if name == "min.insync.replicas" && value.trim().parse().is_ok_and(|required: i32| required > brokers) {
        return Err(format!(
            "{value} is more than spec.replicas, {brokers}, so that no record could be written with acks=all; lower it, \
             or raise spec.replicas"
        ));
    }
    Ok(value)
}

/// What determines a setting that `spec.config` must not have.
pub(super) fn controlled_by(name: &str) -> Option<&'static str> {
    OPERATOR_SETTINGS.iter().find(|(setting, _)| *setting == name).map(|(_, source)| *source)
}

/// The annotation of the Cluster that sets this setting.
pub(super) fn annotation_of(name: &str) -> Option<&'static str> {
    BUCKET_COMMANDS.iter().find(|(setting, _)| *setting == name).map(|(_, annotation)| *annotation)
}

/// How to give the command that this setting stands for; `None` if it is not a command.
fn command_instruction(name: &str) -> Option<String> {
    if let Some(annotation) = annotation_of(name) {
        return Some(format!("set the annotation {annotation} of the Cluster to the id of the bucket conflict"));
    }
    OTHER_COMMANDS.iter().find(|(setting, _)| *setting == name).map(|(_, instruction)| (*instruction).to_owned())
}

/// Why a broker would refuse these settings together, although each is valid alone.
pub(super) fn contradiction(settings: &BTreeMap<String, String>) -> Option<String> {
    let defaults = TopicDefaults::default().with_broker_settings(settings);
    let of_topics =
        TopicSettings::resolve(&TopicOverrides::new(), &defaults).and_then(|topic| topic.check_consistency());
    check_broker_settings(settings).err().or_else(|| of_topics.err().map(|error| error.to_string()))
}

/// Returns a topic's settings as text, or an error message for each invalid one.
pub(crate) fn topic_settings(config: &BTreeMap<String, Value>) -> Result<BTreeMap<String, String>, Vec<String>> {
    normalized(config, |name, value| {
        check_length(value)?;
        TopicSettings::normalize(name, value).map_err(|error| error.to_string())
    })
}

/// As [`topic_settings`], for a group. Only the brokers check the bounds that depend on their own settings.
pub(crate) fn group_settings(config: &BTreeMap<String, Value>) -> Result<BTreeMap<String, String>, Vec<String>> {
    normalized(config, |name, value| {
        check_length(value)?;
        let setting = GroupSetting::find(name).ok_or("unknown group setting")?;
        let value = setting.kind().normalize(value).map_err(|allowed| match setting.min.zip(setting.max) {
            // The type allows more than the brokers' bounds do.
            Some((min, max)) => {
                let unchanged = BTreeMap::new();
                let (min, max) = (min.value_in(&unchanged), max.value_in(&unchanged));
                format!("must be an integer within the brokers' bounds, by default from {min} to {max}")
            }
            None => allowed,
        })?;
        if name == DEAD_LETTER_TOPIC && !value.is_empty() {
            TopicName::new(&value).map_err(|error| error.to_string())?;
        }
        Ok(value)
    })
}

fn check_length(value: &str) -> Result<(), String> {
    let length = value.len();
    if length > MAX_VALUE_BYTES {
        return Err(format!("has {length} bytes, but Kafka's protocol allows at most {MAX_VALUE_BYTES}; shorten it"));
    }
    Ok(())
}

/// Returns the settings as the text from `normalize`, or an error message for each one that it refuses.
pub(crate) fn normalized(
    config: &BTreeMap<String, Value>,
    normalize: fn(&str, &str) -> Result<String, String>,
) -> Result<BTreeMap<String, String>, Vec<String>> {
    let mut errors = Vec::new();
    let mut settings = BTreeMap::new();
    for (name, value) in config {
        let Some(value) = text(value) else {
            errors.push(format!("spec.config[{name:?}]: must be a string, number or boolean"));
            continue;
        };
        match normalize(name, &value) {
            // In the form in which the brokers return it.
            Ok(value) => {
                settings.insert(name.clone(), value);
            }
            Err(error) => errors.push(format!("spec.config[{name:?}]: {error}")),
        }
    }
    if errors.is_empty() { Ok(settings) } else { Err(limit_errors(errors)) }
}

/// Converts a scalar to the text that Kafka would read from a properties file.
pub(crate) fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Number(number) => Some(match number.as_f64() {
            // 1e3 and 1000.0 are written as 1000, so that they parse as integers.
            Some(double) if number.is_f64() && double.fract() == 0.0 && double.abs() < 9e15 => {
                (double as i64).to_string()
            }
            _ => number.to_string(),
        }),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// A hint if the name is a topic setting that has another name for brokers.
fn broker_name_hint(name: &str) -> String {
    TopicSettings::descriptions()
        .iter()
        .find(|setting| setting.name == name)
        .and_then(|setting| setting.broker_settings.first())
        .map_or_default(|synonym| format!(", or use {}", synonym.name))
}

fn limit_errors(mut errors: Vec<String>) -> Vec<String> {
    if errors.len() > MAX_ERRORS {
        let more = errors.len() - MAX_ERRORS;
        errors.truncate(MAX_ERRORS);
        errors.push(format!("and {more} more"));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn config(json: Value) -> BTreeMap<String, Value> {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn scalars_are_converted_to_kafkas_format() {
        let given = config(
            json!({"num.partitions": 3, "auto.create.topics.enable": false, "log.retention.ms": "-1", "fetch.max.bytes": 1e6}),
        );
        let settings = broker_settings(&given, 1).accepted;
        assert_eq!(settings["num.partitions"], "3");
        assert_eq!(settings["auto.create.topics.enable"], "false");
        assert_eq!(settings["fetch.max.bytes"], "1000000");
    }

    #[test]
    fn more_in_sync_replicas_than_brokers_are_refused() {
        let errors = |required: i32| broker_settings(&config(json!({"min.insync.replicas": required})), 3).errors;
        assert!(errors(3).is_empty());
        assert!(errors(4)[0].contains("4 is more than spec.replicas, 3"));
    }

    #[test]
    fn a_contradiction_refuses_only_the_settings_in_it() {
        let given = config(json!({
            "log.cleaner.min.compaction.lag.ms": 9, "log.cleaner.max.compaction.lag.ms": 8,
            "replica.fetch.wait.max.ms": 40_000, "num.partitions": 3,
        }));
        let checked = broker_settings(&given, 1);
        assert_eq!(checked.accepted.keys().collect::<Vec<_>>(), ["num.partitions"]);
        assert!(checked.errors[0].starts_with("spec.config[\"replica.fetch.wait.max.ms\"]: "), "{checked:?}");
        assert!(checked.errors[1].contains("and spec.config[\"log.cleaner.min.compaction.lag.ms\"]: "), "{checked:?}");
    }

    #[test]
    fn a_command_is_refused_with_the_way_to_give_it() {
        for (name, expected) in [
            ("remote.log.adopt.stall.id", "annotation odradek.dev/adopt-bucket"),
            ("remote.log.resume.stall.id", "annotation odradek.dev/resume-bucket"),
            ("remote.log.restore.topic", "`odradek topic restore`"),
            ("remote.log.purge.topic", "`odradek topic purge`"),
            ("cordoned.log.dirs", "lower spec.replicas"),
        ] {
            let error = broker_setting(name, &json!("42"), 3).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn all_errors_name_the_field_and_the_fix() {
        let given = config(
            json!({"listeners": "x", "num.partition": 1, "retention.ms": 5, "log.retention.ms": "soon", "num.partitions": [1]}),
        );
        let errors = broker_settings(&given, 1).errors.join("\n");
        for expected in [
            "spec.config[\"listeners\"]: set by spec.listeners",
            "spec.config[\"num.partition\"]: unsupported setting",
            "use log.retention.ms",
            "spec.config[\"log.retention.ms\"]: invalid value \"soon\"",
            "spec.config[\"num.partitions\"]: must be a string",
        ] {
            assert!(errors.contains(expected), "{expected:?} is not in\n{errors}");
        }
    }
}
