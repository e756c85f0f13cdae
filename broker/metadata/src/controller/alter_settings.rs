// SPDX-License-Identifier: Apache-2.0
//! Changes of the settings of topics, brokers and groups (`IncrementalAlterConfigs` and `AlterConfigs`;
//! `ConfigurationControlManager` in Kafka).
//!
//! As in Kafka, a change to `min.insync.replicas` clears the ELR, because the ELR was based on the old value. Unlike
//! Kafka, the controller keeps the ELR while the ISR is empty. That is safe because no records are committed without a
//! leader, and useful because without the ELR only an unclean election could produce a leader.
//!
//! A change to `cordoned.log.dirs` also updates the state of that broker, in the same batch.

mod subscriptions;
mod topic_requests;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use odradek_client_metrics::SubscriptionError;
use odradek_model::{
    AUDIT_TOPIC, Account, BrokerId, CORDONED_LOG_DIRS, DEAD_LETTER_TOPIC, DynamicScope, GROUP_SETTINGS, GroupSetting,
    LOG_LEVEL, PURGE_TOPIC, RESTORE_TOPIC, SettingError, SettingKind, ShareGroupConfig, TopicDefaults, TopicOverrides,
    TopicSettings, UPLOADS_PAUSED, UnusedSetting, check_group_settings, dynamic_broker_setting, operator_setting,
};
use thiserror::Error;

use self::subscriptions::{SubscriptionSlots, alter_subscription};
pub use self::topic_requests::TENANT_OPTION;
use super::capacity::{CapacityError, Headroom};
use super::internal_topics::{CLEANUP_POLICY, check_cleanup_policy};
use super::mirror_states::defaults_with;
use super::partition_change::leave_elr;
use super::topic_settings::{MAX_VALUE_BYTES, is_replica_list, stored_value};
use super::{ControllerSettings, Decision, MAX_RECORDS_BYTES, cordoning, refill, tiering_switch};
use crate::dead_letter_topic::{DEAD_LETTER_AUTHORS, creates_dead_letter_topic, dead_letter_topic, is_compacted};
use crate::image::partition_record;
use crate::records::{GroupSettingRecord, TopicSettingRecord};
use crate::{BrokerSettingsScope, Image, PartitionImage, Record, TopicImage};

/// Maximum number of changes per request. More than all settings of a thousand topics.
const MAX_SETTING_CHANGES: usize = 20_000;
/// Maximum length of all values of the operator's settings, which are part of `/cluster`. 32 loggers need less than 5 KiB,
/// and 50 numbers 1 KiB.
const MAX_OPERATOR_BYTES: usize = 16 * 1024;
/// Each record repeats the id. Twice the longest name of a topic, from which applications often derive it.
const MAX_GROUP_ID_BYTES: usize = 512;

/// The resource that settings belong to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SettingsResource {
    /// A topic, by name.
    Topic(String),
    /// One broker, the default for all brokers, or the operator's settings.
    Broker(BrokerSettingsScope),
    /// A group by its id. It need not exist.
    Group(String),
    /// A subscription to client metrics, by name.
    ClientMetrics(String),
}

/// The change of one setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SettingOperation {
    /// Sets the value; `None` is refused.
    Set(Option<String>),
    /// Deletes the value, so that the default applies.
    Delete,
    /// Adds comma-separated items to a list.
    Append(String),
    /// Removes comma-separated items from a list.
    Subtract(String),
}

/// Changes of the settings of one resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResourceChanges {
    pub resource: SettingsResource,
    /// Name and operation.
    pub changes: Vec<(String, SettingOperation)>,
    /// Whether all other settings of the resource are deleted, so that their defaults apply (AlterConfigs).
    pub replace_all: bool,
}

/// Changes settings of several resources.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterSettings {
    /// Per resource.
    pub resources: Vec<ResourceChanges>,
    /// Only validate the request.
    pub validate_only: bool,
}

/// Why the settings of a resource were not changed.
#[derive(PartialEq, Eq, Debug, Error)]
pub enum AlterSettingsError {
    /// `UNKNOWN_TOPIC_OR_PARTITION`, 3.
    #[error("there is no such topic")]
    UnknownTopic,
    /// `BROKER_ID_NOT_REGISTERED`, 102.
    #[error("broker {0} is not registered")]
    UnknownBroker(BrokerId),
    /// `INVALID_CONFIG`, 40.
    #[error("{0}")]
    InvalidSetting(#[from] SettingError),
    /// `INVALID_CONFIG`, 40.
    #[error("{0}")]
    InvalidChange(String),
    /// `INVALID_CONFIG`, 40, or `INVALID_REQUEST`, 42.
    #[error(transparent)]
    InvalidSubscription(#[from] SubscriptionError),
    /// Append or subtract for a setting that is not a list (`INVALID_CONFIG`, 40, also for brokers).
    #[error("setting {0:?} is not a list: append and subtract are not possible")]
    NotAList(String),
    /// The resource or the setting occurs twice in the request (`INVALID_REQUEST`, 42).
    #[error("{0} is named twice in the request")]
    Duplicate(String),
    /// `INVALID_REQUEST`, 42.
    #[error(
        "more than {MAX_SETTING_CHANGES} changes, or records of more than {MAX_RECORDS_BYTES} bytes, in one request"
    )]
    TooMany,
    /// `POLICY_VIOLATION`, 44.
    #[error(transparent)]
    Capacity(#[from] CapacityError),
}

/// The outcome per resource, in the order of the request.
pub(super) type AlterSettingsReply = Vec<(SettingsResource, Result<(), AlterSettingsError>)>;

/// `settings` are those in the configuration, without the dynamic ones in the image.
pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    account: &Account,
    command: &AlterSettings,
) -> Decision<AlterSettingsReply> {
    if let Some(decision) = topic_requests::decide(image, settings, account, command) {
        return decision;
    }
    let too_many = command.resources.iter().map(|resource| resource.changes.len()).sum::<usize>() > MAX_SETTING_CHANGES;
    let mut times: BTreeMap<&SettingsResource, usize> = BTreeMap::new();
    command.resources.iter().for_each(|resource| *times.entry(&resource.resource).or_default() += 1);
    let mut records = Vec::new();
    let mut bytes_left = MAX_RECORDS_BYTES;
    let mut headroom = Headroom::new(image, settings).for_account(account);
    let defaults = image.topic_defaults(&settings.topic_defaults, None);
    let mut subscription_slots = SubscriptionSlots::new(image);
    let reply = command
        .resources
        .iter()
        .map(|changes| {
            let outcome = if too_many {
                Err(AlterSettingsError::TooMany)
            } else if times[&changes.resource] > 1 {
                Err(AlterSettingsError::Duplicate("the resource".to_owned()))
            } else if let Err(error) = subscription_slots.take(changes) {
                Err(error)
            } else {
                alter(image, settings, account, &defaults, changes, command.validate_only).and_then(|new| {
                    let bytes = new.iter().map(Record::encoded_len).sum();
                    let rest = bytes_left.checked_sub(bytes).ok_or(AlterSettingsError::TooMany)?;
                    match &changes.resource {
                        SettingsResource::Topic(_) => headroom.take_for_topics(&new)?,
                        SettingsResource::Broker(_) | SettingsResource::ClientMetrics(_) => {
                            headroom.take_with_reserve(&new)?;
                        }
                        SettingsResource::Group(id) => headroom.take_for_group(id, &new)?,
                    }
                    bytes_left = rest;
                    records.extend(new);
                    Ok(())
                })
            };
            (changes.resource.clone(), outcome)
        })
        .collect();
    if command.validate_only {
        records.clear();
    }
    Decision { records, reply }
}

/// `defaults` are those of topics, with the dynamic ones.
fn alter(
    image: &Image,
    settings: &ControllerSettings,
    account: &Account,
    defaults: &TopicDefaults,
    changes: &ResourceChanges,
    validate_only: bool,
) -> Result<Vec<Record>, AlterSettingsError> {
    let mut seen = BTreeSet::new();
    if let Some((twice, _)) = changes.changes.iter().find(|(name, _)| !seen.insert(name)) {
        return Err(AlterSettingsError::Duplicate(twice.chars().take(100).collect()));
    }
    let with_deletions = |present: Option<&BTreeMap<String, String>>| {
        let others = present.into_iter().flatten().map(|(name, _)| name).filter(|name| !seen.contains(name));
        let deletions = others.filter(|_| changes.replace_all).map(|name| (name.clone(), SettingOperation::Delete));
        changes.changes.iter().cloned().chain(deletions).collect::<Vec<_>>()
    };
    match &changes.resource {
        SettingsResource::Topic(name) => {
            let topic = image.topic(name).ok_or(AlterSettingsError::UnknownTopic)?;
            alter_topic(image, settings, defaults, topic, &with_deletions(Some(topic.own_overrides())))
        }
        SettingsResource::Broker(of) => alter_broker(image, settings, *of, &with_deletions(image.broker_settings(*of))),
        SettingsResource::ClientMetrics(name) => {
            let present = image.subscription(name);
            let changes = with_deletions(Some(&present));
            alter_subscription(name, present, &changes)
        }
        SettingsResource::Group(id) => {
            alter_group(image, settings, account, id, &with_deletions(image.group_settings(id)), validate_only)
        }
    }
}

fn alter_topic(
    image: &Image,
    settings: &ControllerSettings,
    defaults: &TopicDefaults,
    topic: &TopicImage,
    changes: &[(String, SettingOperation)],
) -> Result<Vec<Record>, AlterSettingsError> {
    // Tools throttle the replicas that they move.
    if topic.name.as_str() == AUDIT_TOPIC && !changes.iter().all(|(name, _)| is_replica_list(name)) {
        return Err(AlterSettingsError::InvalidChange(format!(
            "the settings of the audit log {AUDIT_TOPIC} cannot change"
        )));
    }
    let topic_id = Bytes::copy_from_slice(topic.id.0.as_bytes());
    // Lists of replicas are validated only if they change: otherwise a few bytes of a request would cost milliseconds.
    let short = topic.own_overrides().iter().filter(|(name, _)| !is_replica_list(name));
    let mut overrides: TopicOverrides = short.map(|(name, value)| (name.clone(), value.clone())).collect();
    let mut records: Vec<Record> = Vec::new();
    for (name, operation) in changes {
        let present = topic.own_overrides().get(name).map(String::as_str);
        let description = TopicSettings::description(name);
        let is_list = description.is_some_and(|description| description.kind.is_list());
        let copied = topic.mirror.as_ref().and_then(|mirror| mirror.applied_settings().get(name));
        let default = copied.map_or(description.map_or("", |description| description.default), String::as_str);
        let value = apply_operation(name, operation, present, is_list, default)?;
        if value.as_deref() == present {
            continue;
        }
        if name == CLEANUP_POLICY {
            check_cleanup_policy(&topic.name, value.as_deref())?;
        }
        let value = value.map(|value| stored_value(name, &value).map(str::to_owned)).transpose()?;
        match &value {
            Some(value) => overrides.insert(name.clone(), value.clone()),
            None => overrides.remove(name),
        };
        records.push(TopicSettingRecord { topic_id: topic_id.clone(), name: name.clone(), value }.into());
        if name == "min.insync.replicas" {
            records.extend(clear_elrs(topic, &topic_id));
        }
    }
    let tiering = validate_topic(topic, &overrides, defaults)?.tiering;
    records.extend(tiering_switch::switch(settings, topic, &tiering)?);
    if tiering.is_copy_disabled && !topic.is_copy_disabled() {
        // This happens here and not in the bucket manager, so that it works without the store.
        records.extend(refill::give_up(image, topic));
    }
    Ok(records)
}

/// Validates a topic's own settings together with those that a mirror has copied, or will apply after its check.
fn validate_topic(
    topic: &TopicImage,
    own: &TopicOverrides,
    defaults: &TopicDefaults,
) -> Result<TopicSettings, SettingError> {
    let Some(mirror) = &topic.mirror else { return TopicSettings::validate(own, defaults) };
    if mirror.state.is_first_check() {
        TopicSettings::validate(own, &defaults_with(defaults, &mirror.settings))?;
    }
    TopicSettings::validate(own, &defaults_with(defaults, mirror.applied_settings()))
}

fn clear_elrs(topic: &TopicImage, topic_id: &Bytes) -> Vec<Record> {
    let has_elr = |partition: &Arc<PartitionImage>| !partition.elr.is_empty() && !partition.isr.is_empty();
    let cleared = topic.partitions.iter().enumerate().filter(|(_, partition)| has_elr(partition));
    let record = |(index, partition): (usize, &Arc<PartitionImage>)| {
        let mut next = partition.as_ref().clone();
        leave_elr(&mut next.last_known_isr, &std::mem::take(&mut next.elr));
        next.partition_epoch += 1;
        partition_record(topic_id, index as i32, &next)
    };
    cleared.map(record).collect()
}

fn alter_broker(
    image: &Image,
    settings: &ControllerSettings,
    of: BrokerSettingsScope,
    changes: &[(String, SettingOperation)],
) -> Result<Vec<Record>, AlterSettingsError> {
    let broker = match of {
        BrokerSettingsScope::AllBrokers | BrokerSettingsScope::Operator | BrokerSettingsScope::ClientMetrics => None,
        BrokerSettingsScope::Broker(id) => Some(image.broker(id).ok_or(AlterSettingsError::UnknownBroker(id))?),
    };
    let mut records: Vec<Record> = Vec::new();
    let mut new_settings = image.broker_settings(of).cloned().unwrap_or_default();
    for (name, operation) in changes {
        // As in Kafka, deleting a setting that is not set succeeds, whatever its name is.
        if *operation == SettingOperation::Delete && !new_settings.contains_key(name) {
            continue;
        }
        let refuse = |reason: String| Err(AlterSettingsError::InvalidChange(reason));
        let kind = match operation {
            // After a rollback, the metadata can contain settings that only a later version knows.
            // A slash marks a whole scope of that version, which replacing all broker settings must not erase.
            SettingOperation::Delete if !name.contains('/') => SettingKind::Text,
            _ => kind_in_scope(name, of).map_err(AlterSettingsError::InvalidChange)?,
        };
        let present = new_settings.get(name).cloned();
        let value = apply_operation(name, operation, present.as_deref(), kind.is_list(), "")?;
        if value == present {
            continue;
        }
        match &value {
            Some(value) => {
                if let Err(allowed) = kind.normalize(value) {
                    return refuse(format!("invalid value {value:?} for broker setting {name}: {allowed}"));
                }
                if GROUP_SETTINGS.iter().any(|setting| setting.default.name == name) {
                    let mut configured = BTreeMap::clone(&settings.configured);
                    configured.insert(name.clone(), value.clone());
                    check_group_settings(&BTreeMap::new(), &configured).map_err(AlterSettingsError::InvalidChange)?;
                }
                new_settings.insert(name.clone(), value.clone());
            }
            None => drop(new_settings.remove(name)),
        }
        if name == CORDONED_LOG_DIRS
            && let Some(broker) = broker
        {
            records.extend(cordoning::change(broker, value.as_deref()).map_err(AlterSettingsError::InvalidChange)?);
        }
        records.push(of.record(name, value).into());
        if name == "min.insync.replicas" {
            let topics = image.topics().filter(|topic| !topic.overrides.contains_key(name));
            records.extend(topics.flat_map(|topic| clear_elrs(topic, &Bytes::copy_from_slice(topic.id.0.as_bytes()))));
        }
    }
    if of == BrokerSettingsScope::Operator && new_settings.values().map(String::len).sum::<usize>() > MAX_OPERATOR_BYTES
    {
        let reason = format!("the operator's settings would be over {MAX_OPERATOR_BYTES} bytes");
        return Err(AlterSettingsError::InvalidChange(reason));
    }
    // As defaults of topics, the settings have to be valid together.
    let layer = |scope| if scope == of { Some(&new_settings) } else { image.broker_settings(scope) };
    let for_all = [BrokerSettingsScope::Operator, BrokerSettingsScope::AllBrokers].into_iter().filter_map(layer);
    let layers = for_all.chain(broker.map(|_| &new_settings));
    let defaults = layers.fold(settings.topic_defaults.clone(), TopicDefaults::with_broker_settings);
    TopicSettings::validate(&TopicOverrides::new(), &defaults)?;
    Ok(records)
}

fn alter_group(
    image: &Image,
    settings: &ControllerSettings,
    account: &Account,
    group_id: &str,
    changes: &[(String, SettingOperation)],
    validate_only: bool,
) -> Result<Vec<Record>, AlterSettingsError> {
    use AlterSettingsError::InvalidChange;
    if group_id.len() > MAX_GROUP_ID_BYTES {
        return Err(InvalidChange(format!("the id of a group with settings has at most {MAX_GROUP_ID_BYTES} bytes")));
    }
    let mut records = Vec::new();
    let mut new_settings = image.group_settings(group_id).cloned().unwrap_or_default();
    for (name, operation) in changes {
        let is_list = GroupSetting::find(name).is_some_and(|setting| setting.default.kind.is_list());
        let value = apply_operation(name, operation, new_settings.get(name).map(String::as_str), is_list, "")?;
        let value =
            value.map(|value| group_value(name, &value, &settings.configured)).transpose().map_err(InvalidChange)?;
        let present = match &value {
            Some(value) => new_settings.insert(name.clone(), value.clone()),
            None => new_settings.remove(name),
        };
        if value != present {
            // The broker creates a missing topic between the validation and the change.
            if let Some(topic) = value.as_deref().filter(|topic| name == DEAD_LETTER_TOPIC && !topic.is_empty())
                && !(validate_only && creates_dead_letter_topic(image, &settings.configured, topic))
            {
                let found = dead_letter_topic(image, &settings.configured, topic).map_err(InvalidChange)?;
                if is_compacted(found, &image.topic_defaults(&settings.topic_defaults, None)) {
                    return Err(InvalidChange(format!(
                        "dead letter topic {topic} needs cleanup.policy=delete, since compaction removes letters"
                    )));
                }
            }
            let (group_id, account) = (group_id.to_owned(), account.name().map(str::to_owned));
            records.push(GroupSettingRecord { group_id, name: name.clone(), value, account }.into());
        }
    }
    for name in DEAD_LETTER_AUTHORS {
        if new_settings.get(DEAD_LETTER_TOPIC).is_none_or(String::is_empty) && new_settings.remove(name).is_some() {
            let (group_id, account) = (group_id.to_owned(), account.name().map(str::to_owned));
            records.push(GroupSettingRecord { group_id, name: name.to_owned(), value: None, account }.into());
        }
    }
    check_group_settings(&new_settings, &settings.configured).map_err(InvalidChange)?;
    let ShareGroupConfig { retry_backoff_ms, retry_backoff_max_ms, .. } =
        ShareGroupConfig::new(Some(&new_settings), &settings.configured);
    if retry_backoff_ms > retry_backoff_max_ms {
        return Err(InvalidChange(format!(
            "share.retry.backoff.ms ({retry_backoff_ms}) must not exceed share.retry.backoff.max.ms \
             ({retry_backoff_max_ms}); set both together"
        )));
    }
    Ok(records)
}

/// The value of a group's setting as it is stored, or why it is invalid.
fn group_value(name: &str, value: &str, configured: &BTreeMap<String, String>) -> Result<String, String> {
    if DEAD_LETTER_AUTHORS.contains(&name) {
        return Ok(value.to_owned());
    }
    let Some(setting) = GroupSetting::find(name) else {
        let known: Vec<_> = GROUP_SETTINGS.iter().map(|setting| setting.name).collect();
        return Err(format!("unknown group setting \"{name:.100}\"; supported: {}", known.join(", ")));
    };
    setting.kind().normalize(value).map_err(|allowed| match name {
        "streams.assignor.name" => format!("'{value:.100}' is not a registered task assignor: {name} {allowed}"),
        // The type allows more than the brokers' bounds do.
        _ => match setting.min.zip(setting.max) {
            Some((min, max)) => {
                format!("{name} must be an integer from {} to {}", min.value_in(configured), max.value_in(configured))
            }
            None => format!("{name} {allowed}"),
        },
    })
}

/// The type of a broker setting, or why it cannot be changed in this scope.
fn kind_in_scope(name: &str, of: BrokerSettingsScope) -> Result<SettingKind, String> {
    if matches!(name, RESTORE_TOPIC | PURGE_TOPIC) {
        return Err(format!("{name} must be set for all brokers, as the only change of an IncrementalAlterConfigs"));
    }
    let unknown = || {
        let name: String = name.chars().take(100).collect();
        format!(
            "Cannot update these configs dynamically: [{name}]. The setting does not exist, or cannot be changed \
             without a restart."
        )
    };
    if of == BrokerSettingsScope::Operator {
        let is_own = [LOG_LEVEL, UPLOADS_PAUSED].contains(&name);
        return operator_setting(name).or(is_own.then_some(SettingKind::Text)).ok_or_else(unknown);
    }
    let (kind, scope) = dynamic_broker_setting(name).ok_or_else(|| match UnusedSetting::find(name) {
        Some(unused) => format!("{} (brokers do not use it: {})", unknown(), unused.reason),
        None => unknown(),
    })?;
    match (scope, of) {
        (DynamicScope::AllBrokers, BrokerSettingsScope::Broker(_)) => {
            Err(format!("{name} must be the same on all brokers; change the default for all of them"))
        }
        (DynamicScope::SingleBroker, BrokerSettingsScope::AllBrokers) => {
            Err(format!("{name} has no default for all brokers; change it for each broker by its id"))
        }
        _ => Ok(kind),
    }
}

/// The value after the operation; `None` if the default applies.
fn apply_operation(
    name: &str,
    operation: &SettingOperation,
    present: Option<&str>,
    is_list: bool,
    default: &str,
) -> Result<Option<String>, AlterSettingsError> {
    let name = || name.chars().take(100).collect::<String>();
    let current_items = || -> Vec<String> {
        let text = present.unwrap_or(default);
        text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    };
    let value = match operation {
        SettingOperation::Set(None) => {
            return Err(AlterSettingsError::InvalidChange(format!("setting {:?} has no value", name())));
        }
        SettingOperation::Append(_) | SettingOperation::Subtract(_) if !is_list => {
            return Err(AlterSettingsError::NotAList(name()));
        }
        SettingOperation::Set(Some(value)) => Some(value.clone()),
        SettingOperation::Delete => None,
        SettingOperation::Append(items) => {
            let mut list = current_items();
            let mut present: HashSet<String> = list.iter().cloned().collect();
            list.extend(
                items.split(',').map(|item| item.trim().to_owned()).filter(|item| present.insert(item.clone())),
            );
            Some(list.join(","))
        }
        SettingOperation::Subtract(items) => {
            let mut list = current_items();
            let removed: HashSet<&str> = items.split(',').map(str::trim).collect();
            list.retain(|present| !removed.contains(present.as_str()));
            Some(list.join(","))
        }
    };
    match value {
        Some(value) if value.len() > MAX_VALUE_BYTES => {
            let reason = format!("the value of {:?} would be over {MAX_VALUE_BYTES} bytes", name());
            Err(AlterSettingsError::InvalidChange(reason))
        }
        value => Ok(value),
    }
}
