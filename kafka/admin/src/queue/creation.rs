// SPDX-License-Identifier: Apache-2.0
//! Creates a queue: its topic, its dead letter topic, the settings of its group, and the group's start offsets.
//!
//! Each step leaves alone what already exists, so a creation can be repeated, even while workers are running.

use std::collections::BTreeMap;

use odradek_client::{Client, GroupDescription, Position};
use odradek_model::{OffsetReset, TopicName};
use odradek_wire::ErrorCode;
use serde::Serialize;

use crate::error::{Error, topic_name};
use crate::overview::REDRIVE_SUFFIX;
use crate::position::now_ms;
use crate::settings::group_settings;
use crate::topic::{self, NewTopic};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const OFFSET_RESET: &str = "share.auto.offset.reset";
/// A queue gets each of these settings, unless it has its own value or the brokers do not support the setting.
const GROUP_DEFAULTS: [(&str, &str); 4] = [
    (OFFSET_RESET, "earliest"),
    ("share.delay.by.timestamp", "true"),
    ("share.acquire.mode", "record_limit"),
    // Apache Kafka would write dead letters without content, which cannot be redriven.
    ("errors.deadletterqueue.copy.record.enable", "true"),
];
/// Jobs can be delayed by a week. Compaction, if it is the brokers' default, would remove unfinished jobs.
const JOB_TOPIC_SETTINGS: [(&str, &str); 2] =
    [("cleanup.policy", "delete"), ("message.timestamp.after.max.ms", "604800000")];
/// Dead letters stay for 14 days, twice as long as jobs do by default.
const DEAD_LETTER_TOPIC_SETTINGS: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("errors.deadletterqueue.group.enable", "true"), ("retention.ms", "1209600000")];

/// A queue to create.
#[derive(Clone, Debug, Default)]
pub struct NewQueue {
    /// Name of the share group.
    pub name: String,
    /// The topic for the jobs. By default a topic that the group already reads, or else the name of the group.
    pub topic: Option<TopicName>,
    /// Partitions of that topic, if it is created; `None` for the brokers' default.
    pub partitions: Option<i32>,
    /// Replicas of the topics that are created; `None` for the brokers' default.
    pub replicas: Option<i16>,
    /// Group settings, which replace existing values. The dead letter topic is `dlq.TOPIC` unless a setting names another
    /// one. An empty name means that the queue has none.
    pub settings: BTreeMap<String, String>,
}

/// The result of [`create`].
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CreatedQueue {
    pub name: String,
    /// Whether the group is new.
    pub created: bool,
    pub topic: String,
    pub dead_letter_topic: Option<String>,
    /// The topics that did not exist before.
    pub created_topics: Vec<String>,
    /// The group settings that got a new value.
    pub changed_settings: BTreeMap<String, String>,
    /// The parts of the request that had no effect, and why.
    pub warnings: Vec<String>,
}

/// Creates the missing parts of a queue. Never changes an existing topic, or the state of existing jobs.
///
/// # Errors
/// Fails if a name or a setting is invalid, the group has another type, or the brokers reject a step. The earlier steps
/// then stay in effect, and another call continues.
pub async fn create(client: &mut Client, queue: &NewQueue) -> Result<CreatedQueue, Error> {
    let name = &queue.name;
    let created = !exists(client, name).await?;
    let started: Vec<_> = client.share_offsets(name).await?.iter().map(|one| one.topic_name.to_string()).collect();
    let jobs = match &queue.topic {
        Some(topic) => topic.clone(),
        None => topic_name(started.first().unwrap_or(name))?,
    };
    let own = group_settings(client, name).await?.into_iter().filter(|setting| setting.changed);
    let own: BTreeMap<_, _> = own.map(|setting| (setting.name, setting.value.unwrap_or_default())).collect();
    let mut settings = own.clone();
    settings.extend(queue.settings.clone());
    let letters = settings.entry(DEAD_LETTER_TOPIC.to_owned()).or_insert_with(|| format!("dlq.{jobs}")).trim();
    let letters = (!letters.is_empty()).then(|| topic_name(letters)).transpose()?;
    if letters.as_ref() == Some(&jobs) {
        return Err(Error::invalid("topic", "the jobs and the dead letters need different topics"));
    }
    // A wrong setting must not leave topics behind. The brokers can check the dead letter topic only once it exists.
    let mut checked = queue.settings.clone();
    checked.remove(DEAD_LETTER_TOPIC);
    change_settings(client, name, &checked, true).await?;
    add_defaults(client, name, &mut settings).await?;

    let mut result = CreatedQueue { name: name.clone(), created, topic: jobs.to_string(), ..CreatedQueue::default() };
    result.dead_letter_topic = letters.map(|topic| topic.to_string());
    Box::pin(create_topics(client, queue, &mut result)).await?;
    let reset = settings.get(OFFSET_RESET).and_then(|text| OffsetReset::parse(text.trim()));
    settings.retain(|setting, value| own.get(setting) != Some(&*value));
    change_settings(client, name, &settings, false).await?;
    result.changed_settings = settings;
    if !started.contains(&result.topic) {
        match Box::pin(start(client, name, &jobs, reset)).await {
            Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => result.warnings.push(format!(
                "The queue has running workers, so it starts in topic {jobs} only when a worker subscribes to that topic."
            )),
            outcome => outcome?,
        }
    }
    Ok(result)
}

/// Fails if a queue cannot have this name.
async fn exists(client: &mut Client, name: &str) -> Result<bool, Error> {
    if name.is_empty() || name.ends_with(REDRIVE_SUFFIX) {
        return Err(Error::invalid(
            "name",
            format!("the name of a queue must not be empty or end in {REDRIVE_SUFFIX}"),
        ));
    }
    match client.describe_group(name).await? {
        None => Ok(false),
        Some(GroupDescription::Share(_)) => Ok(true),
        Some(_) => Err(Error::Conflict(format!("group {name} exists, and is not a queue; choose another name"))),
    }
}

fn owned(settings: &[(&str, &str)]) -> BTreeMap<String, String> {
    settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

async fn change_settings(
    client: &mut Client,
    group: &str,
    settings: &BTreeMap<String, String>,
    validate_only: bool,
) -> Result<(), Error> {
    let changes: Vec<_> = settings.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
    if !changes.is_empty() {
        client.change_group_settings(group, &changes, validate_only).await?;
    }
    Ok(())
}

async fn add_defaults(client: &mut Client, group: &str, settings: &mut BTreeMap<String, String>) -> Result<(), Error> {
    for (name, value) in GROUP_DEFAULTS {
        if settings.contains_key(name) {
            continue;
        }
        let setting = owned(&[(name, value)]);
        match change_settings(client, group, &setting, true).await {
            Ok(()) => settings.extend(setting),
            // Apache Kafka lacks some settings, but each cluster with queues knows the offset reset.
            Err(error) if name != OFFSET_RESET && is_unknown_setting(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn is_unknown_setting(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::InvalidConfig | ErrorCode::InvalidRequest | ErrorCode::UnsupportedVersion))
}

async fn create_topics(client: &mut Client, queue: &NewQueue, result: &mut CreatedQueue) -> Result<(), Error> {
    let NewQueue { partitions, replicas, .. } = *queue;
    let jobs = NewTopic { name: result.topic.clone(), partitions, replicas, settings: owned(&JOB_TOPIC_SETTINGS) };
    if topic::create_if_missing(client, &jobs).await? {
        result.created_topics.push(jobs.name);
    } else if partitions.is_some() || replicas.is_some() {
        result.warnings.push(format!("Topic {} already existed, and keeps its partitions and replicas.", jobs.name));
    }
    if let Some(name) = result.dead_letter_topic.clone() {
        let letters = NewTopic { name, partitions: Some(1), replicas, settings: owned(&DEAD_LETTER_TOPIC_SETTINGS) };
        if topic::create_if_missing(client, &letters).await? {
            result.created_topics.push(letters.name);
        }
    }
    Ok(())
}

/// Gives the group the start offsets that its first worker would get, which also creates the group.
async fn start(client: &mut Client, group: &str, topic: &TopicName, reset: Option<OffsetReset>) -> Result<(), Error> {
    let position = match reset {
        Some(OffsetReset::Latest) => Position::End,
        Some(OffsetReset::ByDuration(ms)) => Position::Time(now_ms() - ms),
        Some(OffsetReset::Earliest) | None => Position::Beginning,
    };
    let partitions = client.leaders(std::slice::from_ref(topic)).await?.into_keys().collect();
    let offsets = client.offsets(&partitions, position).await?;
    // A worker may have come and gone during the earlier steps, and a reset would repeat its jobs.
    if !client.share_offsets(group).await?.iter().any(|one| one.topic_name == topic.as_str()) {
        client.reset_share_offsets(group, &offsets).await?;
    }
    Ok(())
}
