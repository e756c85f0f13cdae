// SPDX-License-Identifier: Apache-2.0
//! Creates a queue: its topic, its dead letter topic, the settings of its group, and the group's start offsets.
//!
//! Each step leaves alone what already exists, so a creation can be repeated, even while workers are running. The brokers
//! validate all steps before the first change, because an account that may create topics often may not delete them.

use std::collections::BTreeMap;

use odradek_client::{Client, Commit, Committer, GroupDescription, Position};
use odradek_model::{OffsetReset, TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::command::Command;
use crate::error::{Error, topic_name};
use crate::format_duration;
use crate::overview::REDRIVE_SUFFIX;
use crate::position::now_ms;
use crate::records::stored_ranges;
use crate::redrive::SENT_LETTERS_SUFFIX;
use crate::setting_units::plain_values;
use crate::settings::{DEAD_LETTER_TOPIC, Setting, group_settings, topic_settings, value_of};
use crate::topic::{self, NewTopic};

const OFFSET_RESET: &str = "share.auto.offset.reset";
const BACKOFF: &str = "share.retry.backoff.ms";
const MAX_BACKOFF: &str = "share.retry.backoff.max.ms";
/// With the default of five attempts, the last pause is this many times the first one.
const BACKOFF_GROWTH: i64 = 8;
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
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewQueue {
    /// Name of the share group.
    pub name: String,
    /// The topic for the jobs. By default a topic that the group already reads, or else the name of the group.
    #[serde(default, deserialize_with = "optional_topic")]
    #[schemars(with = "Option<String>", default = "Option::<String>::default")]
    pub topic: Option<TopicName>,
    /// Partitions of that topic, if it is created; null for the brokers' default.
    pub partitions: Option<i32>,
    /// Replicas of the topics that are created; null for the brokers' default.
    pub replicas: Option<i16>,
    /// Group settings, which replace existing values. The dead letter topic is `dlq.TOPIC` unless a setting names another
    /// one. An empty name means that the queue has none.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
}

fn optional_topic<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<TopicName>, D::Error> {
    let name = Option::<String>::deserialize(deserializer)?;
    name.as_deref().map(TopicName::new).transpose().map_err(serde::de::Error::custom)
}

impl NewQueue {
    /// The command that creates the queue.
    pub fn command(&self) -> Command {
        Command::new("queue create")
            .argument(&self.name)
            .options("--topic", &self.topic)
            .options("--partitions", self.partitions)
            .options("--replicas", self.replicas)
            .options("--set", topic::assignments(&self.settings))
    }
}

/// The result of [`create`].
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CreatedQueue {
    /// Name of the share group.
    pub name: String,
    /// Whether the group is new.
    pub created: bool,
    /// The topic for the jobs.
    pub topic: String,
    /// Null if the queue has none.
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
/// Fails if a name or a setting is invalid, the group has another type, or the brokers refuse a step. The earlier steps are
/// then undone. If the brokers fail instead, those steps stay in effect, and another call continues.
pub async fn create(client: &mut Client, queue: &NewQueue) -> Result<CreatedQueue, Error> {
    let queue = &NewQueue { settings: plain_values("settings", &queue.settings)?, ..queue.clone() };
    let name = &queue.name;
    let created = !exists(client, name).await?;
    let started: Vec<_> = client.share_offsets(name).await?.iter().map(|one| one.topic_name.to_string()).collect();
    let jobs = match &queue.topic {
        Some(topic) => topic.clone(),
        None => topic_name(started.first().unwrap_or(name))?,
    };
    let present = group_settings(client, name).await?;
    let own = present.iter().filter(|setting| setting.changed);
    let own: BTreeMap<_, _> =
        own.map(|setting| (setting.name.clone(), setting.value.clone().unwrap_or_default())).collect();
    let mut result = CreatedQueue { name: name.clone(), created, topic: jobs.to_string(), ..CreatedQueue::default() };
    let mut settings = own.clone();
    settings.retain(|setting, _| !queue.settings.contains_key(setting));
    if created {
        review_earlier_settings(&mut settings, &mut result);
    }
    settings.extend(queue.settings.clone());
    let letters = settings.entry(DEAD_LETTER_TOPIC.to_owned()).or_insert_with(|| format!("dlq.{jobs}")).trim();
    let letters = (!letters.is_empty()).then(|| topic_name(letters)).transpose()?;
    if letters.as_ref() == Some(&jobs) {
        return Err(Error::invalid("topic", "the jobs and the dead letters need different topics"));
    }
    if let Some(letters) = letters.as_ref().filter(|topic| topic.ends_with(SENT_LETTERS_SUFFIX)) {
        let message = format!(
            "redrives use the name {letters}; choose a dead letter topic that does not end in {SENT_LETTERS_SUFFIX}"
        );
        return Err(Error::invalid("topic", message));
    }
    result.dead_letter_topic = letters.map(|topic| topic.to_string());
    if queue.settings.contains_key(BACKOFF) {
        result.warnings.extend(allow_backoff(queue, &present, &mut settings));
    }
    add_defaults(client, name, &mut settings).await?;
    let reset = settings.get(OFFSET_RESET).and_then(|text| OffsetReset::parse(text.trim()));
    settings.retain(|setting, value| own.get(setting) != Some(&*value));
    result.changed_settings = settings;
    let needs_start = !started.contains(&result.topic);
    if needs_start {
        check_may_read(client, name, &jobs).await?;
    } else if queue.settings.contains_key(OFFSET_RESET) && result.changed_settings.contains_key(OFFSET_RESET) {
        result
            .warnings
            .push(format!("The queue has already started in topic {jobs}, so {OFFSET_RESET} does not move it."));
    }
    let missing = Box::pin(validate(client, queue, &mut result)).await?;

    let steps = async {
        // Only settings that were changed may be undone.
        let settings = std::mem::take(&mut result.changed_settings);
        for new in missing {
            if topic::create_if_missing(client, &new).await? {
                result.created_topics.push(new.name);
            }
        }
        change_settings(client, name, &settings, false).await?;
        result.changed_settings = settings;
        if needs_start { start(client, name, &jobs, reset).await } else { Ok(()) }
    };
    match Box::pin(steps).await {
        Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => result.warnings.push(format!(
            "The queue has running workers, so it starts in topic {jobs} only when a worker subscribes to that topic."
        )),
        Err(Error::Client(refusal)) if !refusal.is_retriable() => {
            let refusal = Error::from(refusal);
            return Err(match Box::pin(undo(client, &result, &own)).await {
                Ok(()) => refusal,
                Err(error) => Error::Conflict(format!("{refusal}; parts of the queue remain: {error}")),
            });
        }
        outcome => outcome?,
    }
    Ok(result)
}

/// Settings outlive their group, so those of a new queue may be left from a deleted one. Its dead letter topic could show
/// the new jobs to the wrong readers.
fn review_earlier_settings(settings: &mut BTreeMap<String, String>, result: &mut CreatedQueue) {
    if let Some(other) =
        settings.get(DEAD_LETTER_TOPIC).filter(|name| !name.is_empty() && **name != format!("dlq.{}", result.topic))
    {
        result.warnings.push(format!(
            "An earlier setting named the dead letter topic {other}. To use it, add --dead-letter-topic {other}."
        ));
        settings.remove(DEAD_LETTER_TOPIC);
    }
    if !settings.is_empty() {
        let kept: Vec<_> = settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
        result.warnings.push(format!("The queue keeps the earlier settings of its name: {}.", kept.join(", ")));
    }
}

/// Raises the longest pause so that the requested first pause can double, unless a user has chosen a limit that fits.
/// Returns a warning if the limit shortens a pause nevertheless.
fn allow_backoff(queue: &NewQueue, present: &[Setting], settings: &mut BTreeMap<String, String>) -> Option<String> {
    let number = |name: &str| {
        let text = settings.get(name).map(String::as_str).or_else(|| value_of(present, name))?;
        text.trim().parse::<i32>().ok().map(i64::from)
    };
    let (first, mut longest, attempts) =
        (number(BACKOFF)?, number(MAX_BACKOFF)?, number("share.delivery.count.limit")?);
    let is_chosen =
        queue.settings.contains_key(MAX_BACKOFF) || (settings.contains_key(MAX_BACKOFF) && first <= longest);
    if !is_chosen && longest < BACKOFF_GROWTH * first {
        longest = (BACKOFF_GROWTH * first).min(i32::MAX.into());
        settings.insert(MAX_BACKOFF.to_owned(), longest.to_string());
    }
    let last = first << (attempts - 2).clamp(0, 31);
    (last > longest).then(|| format!("The pause stops doubling at {} ({MAX_BACKOFF}).", format_duration(longest)))
}

/// Setting start offsets has no dry run. A commit needs the same permissions, and stores nothing for a partition that cannot exist.
async fn check_may_read(client: &mut Client, group: &str, topic: &TopicName) -> Result<(), Error> {
    let probe = Commit::of_offsets(&BTreeMap::from([(TopicPartition { topic: topic.clone(), partition: -1 }, 0)]));
    match client.commit(group, &Committer::NO_MEMBER, &probe).await.map_err(Error::from) {
        Err(error) if error.is_denied() => Err(Error::Conflict(format!(
            "this account needs the Read permission on group {group} and on topic {topic}"
        ))),
        _ => Ok(()),
    }
}

/// Removes what a creation has made before a step was refused, for example at a limit that each step alone would have met.
/// `own` are the earlier settings of the group.
async fn undo(client: &mut Client, made: &CreatedQueue, own: &BTreeMap<String, String>) -> Result<(), Error> {
    if made.created
        && let Some(GroupDescription::Share(_)) = client.describe_group(&made.name).await?
    {
        client.delete_group(&made.name).await?;
    }
    // The brokers copy jobs to a dead letter topic with the permissions of the account that has set it.
    if made.changed_settings.contains_key(DEAD_LETTER_TOPIC)
        && let Some(earlier) = own.get(DEAD_LETTER_TOPIC).filter(|topic| !topic.is_empty())
    {
        return Err(Error::Conflict(format!(
            "its new settings and topics stay, because returning to the dead letter topic {earlier} with this account could \
             show jobs to that topic's readers"
        )));
    }
    let earlier: Vec<_> = made.changed_settings.keys().map(|name| (name.clone(), own.get(name).cloned())).collect();
    if !earlier.is_empty() {
        client.change_group_settings(&made.name, &earlier, false).await?;
    }
    for name in made.created_topics.iter().rev() {
        if stored_ranges(client, &topic_name(name)?).await?.values().any(|stored| stored.end > 0) {
            return Err(Error::Conflict(format!("topic {name} already has records")));
        }
        topic::delete(client, name).await?;
    }
    Ok(())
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

/// Lets the brokers validate the topics and the settings. Returns the topics that are missing.
async fn validate(client: &mut Client, queue: &NewQueue, result: &mut CreatedQueue) -> Result<Vec<NewTopic>, Error> {
    let (&NewQueue { partitions, replicas, .. }, mut missing) = (queue, Vec::new());
    let jobs = NewTopic { name: result.topic.clone(), partitions, replicas, settings: owned(&JOB_TOPIC_SETTINGS) };
    let letters = result.dead_letter_topic.clone().map(|name| NewTopic {
        name,
        partitions: Some(1),
        replicas,
        settings: owned(&DEAD_LETTER_TOPIC_SETTINGS),
    });
    for new in [jobs].into_iter().chain(letters) {
        let has_jobs = new.name == result.topic;
        if !topic::exists(client, &new.name).await? {
            match topic::create(client, &new, true).await {
                Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => return Err(error),
                _ => missing.push(new),
            }
            continue;
        }
        if replicas.is_some() || (has_jobs && partitions.is_some()) {
            result.warnings.push(format!("Topic {} already existed, and keeps its partitions and replicas.", new.name));
        }
        if has_jobs
            && let Ok(settings) = topic_settings(client, &topic_name(&new.name)?).await
            && value_of(&settings, "cleanup.policy").is_some_and(|policy| policy.contains("compact"))
        {
            result.warnings.push(format!(
                "Topic {} is compacted: compaction removes an unfinished job if a later one has the same key.",
                new.name
            ));
        }
    }
    let mut settings = result.changed_settings.clone();
    let lacks_letters = missing.iter().any(|new| new.name != result.topic);
    match change_settings(client, &queue.name, &settings, true).await {
        // The brokers say this only after they have accepted the name of the dead letter topic, and the permissions.
        Err(error) if lacks_letters && error.to_string().contains("does not exist") => {
            settings.insert(DEAD_LETTER_TOPIC.to_owned(), String::new());
            change_settings(client, &queue.name, &settings, true).await?;
        }
        outcome => outcome?,
    }
    Ok(missing)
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
