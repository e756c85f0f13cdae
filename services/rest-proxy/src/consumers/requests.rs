// SPDX-License-Identifier: Apache-2.0
//! The JSON of requests and responses, in both dialects. A request is checked completely before it reaches an instance.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use odradek_client::{Commit, Position};
use odradek_model::{Offset, TopicName, TopicPartition};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::record::{Reset, Settings, Source, random_id};
use crate::call::Call;
use crate::error::ApiError;
use crate::formats::{Format, described_type};
use crate::options::Dialect;

/// Length of the name of a group or an instance, about that of a topic.
const MAX_NAME_BYTES: usize = 255;
/// Topics that a subscription or an assignment can name. A poll needs the metadata of each.
const MAX_TOPICS: usize = 256;
/// Confluent's default of `consumer.request.timeout.ms`.
const DEFAULT_WAIT_MS: u64 = 1000;
/// The values of `fetch.min.bytes` that Confluent's proxy accepts. -1 switches the setting off.
const CONFLUENT_MIN_BYTES: RangeInclusive<i32> = -1..=10_000_000;

/// A request to an instance.
#[derive(Debug)]
pub(super) enum Command {
    Create(Settings),
    Delete,
    SetSource(Source),
    GetSubscription,
    GetAssignment,
    Poll(PollQuery),
    /// `None`: all that was delivered.
    Commit(Option<BTreeMap<TopicPartition, Commit>>),
    GetCommits(BTreeSet<TopicPartition>),
    Seek(BTreeMap<TopicPartition, Position>),
}

/// The settings of a consumer instance. Booleans and numbers may be strings.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewConsumer {
    /// The name of the instance, which must be unique within the account and the group. Random by default.
    name: Option<String>,
    /// An older alias of `name`.
    id: Option<String>,
    /// binary (default), json, text, avro, jsonschema or protobuf.
    format: Option<String>,
    /// latest (default), earliest or none.
    #[serde(rename = "auto.offset.reset")]
    reset: Option<String>,
    /// Whether each poll commits the records of the previous one. True by default.
    #[serde(rename = "auto.commit.enable")]
    confluent_commit: Option<Value>,
    /// Whether each poll commits the records of the previous one. Setting this field selects Strimzi's dialect.
    #[serde(rename = "enable.auto.commit")]
    strimzi_commit: Option<Value>,
    /// read_uncommitted (default) or read_committed.
    #[serde(rename = "isolation.level")]
    isolation: Option<String>,
    /// The longest wait of a poll. In Confluent's dialect, a poll without `timeout` also waits this long.
    #[serde(rename = "consumer.request.timeout.ms", alias = "requestWaitMs")]
    wait_ms: Option<Value>,
    /// A poll waits for a response of this size: until its timeout, but at most 500 ms in Strimzi's dialect.
    #[serde(rename = "fetch.min.bytes", alias = "responseMinBytes")]
    min_bytes: Option<Value>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct CreatedConsumer {
    pub(super) instance_id: String,
    /// The URL of the instance. Every replica of the proxy serves this path.
    pub(super) base_uri: String,
}

/// Contains either a list of topics or a pattern.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewSubscription {
    topics: Option<Vec<String>>,
    /// A regular expression that must match the whole topic name. Lookaround and backreferences are not supported.
    topic_pattern: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ConsumerSubscription {
    pub(super) topics: Vec<String>,
    /// Only in Strimzi's dialect: the assigned partitions, with an object for each topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) partitions: Option<Vec<BTreeMap<String, Vec<i32>>>>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ConsumerPartitions {
    pub(super) partitions: Vec<ConsumerPartition>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ConsumerPartition {
    pub(super) topic: String,
    pub(super) partition: i32,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ConsumerOffsets {
    pub(super) offsets: Option<Vec<ConsumerOffset>>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ConsumerOffset {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) offset: Offset,
    /// Any text, which is stored with a commit.
    pub(super) metadata: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ConsumerPositions {
    offsets: Option<Vec<ConsumerOffset>>,
    timestamps: Option<Vec<ConsumerTimestamp>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ConsumerTimestamp {
    topic: String,
    partition: i32,
    /// RFC 3339, or milliseconds since 1970.
    timestamp: Value,
    /// Has no effect on a seek, as in Kafka's consumer.
    #[serde(rename = "metadata")]
    _metadata: Option<String>,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
pub(super) struct PollQuery {
    /// Milliseconds to wait for a record. Values above 30,000 are treated as 30,000.
    pub(super) timeout: Option<i64>,
    /// Maximum size of the response. If the first record is larger, it is still returned in full.
    pub(super) max_bytes: Option<i64>,
}

described_type!(pub(super) CommitQuery, {
    "type": "object",
    "properties": {"async": {"type": "boolean", "description": "With either value, the response follows the commit."}}
});

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(42204, message.into())
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_ascii_lowercase)
}

fn topic(name: &str) -> Result<TopicName, ApiError> {
    TopicName::new(name).map_err(|error| invalid(error.to_string()))
}

fn partition(name: &str, partition: i32) -> Result<TopicPartition, ApiError> {
    if partition < 0 {
        return Err(invalid("partition must not be negative"));
    }
    Ok(TopicPartition { topic: topic(name)?, partition })
}

fn offsets(offsets: Vec<ConsumerOffset>) -> Result<BTreeMap<TopicPartition, Commit>, ApiError> {
    let check = |one: ConsumerOffset| {
        let commit = Commit { offset: one.offset, metadata: one.metadata.unwrap_or_default() };
        if commit.offset < 0 || i16::try_from(commit.metadata.len()).is_err() {
            return Err(invalid("offset must not be negative, and metadata must be shorter than 32 KiB"));
        }
        Ok((partition(&one.topic, one.partition)?, commit))
    };
    offsets.into_iter().map(check).collect()
}

/// The name and the settings of a new instance.
pub(super) fn creation(call: &Call) -> Result<(String, Settings), ApiError> {
    let new: NewConsumer = call.json()?;
    let name = new.id.or(new.name).unwrap_or_else(|| format!("consumer-{:016x}", random_id()));
    for name in [name.as_str(), call.param("group")] {
        // Clients remove segments of dots from a URL.
        if matches!(name, "" | "." | "..") || name.len() > MAX_NAME_BYTES || name.contains(char::is_control) {
            return Err(invalid(format!("group and name need 1 to {MAX_NAME_BYTES} bytes of printable text")));
        }
    }
    let format = new.format.map_or(Some(Format::Binary), |name| Format::from_name(&name));
    let format = format.ok_or_else(|| invalid("format must be binary, json, text, avro, jsonschema or protobuf"))?;
    if format.has_schema() {
        call.registry()?;
    }
    let reset = match new.reset.map(|reset| reset.to_ascii_lowercase()).as_deref() {
        None | Some("latest" | "largest") => Reset::Latest,
        Some("earliest" | "smallest") => Reset::Earliest,
        Some("none") => Reset::None,
        Some(_) => return Err(invalid("auto.offset.reset must be latest, earliest or none")),
    };
    let reads_committed = match new.isolation.map(|level| level.to_ascii_lowercase()).as_deref() {
        None | Some("read_uncommitted") => false,
        Some("read_committed") => true,
        Some(_) => return Err(invalid("isolation.level must be read_uncommitted or read_committed")),
    };
    let is_strimzi = new.strimzi_commit.is_some() || matches!(call.proxy.options.dialect, Dialect::Strimzi);
    if let (Some(one), Some(other)) = (&new.strimzi_commit, &new.confluent_commit)
        && text(one) != text(other)
    {
        return Err(invalid("auto.commit.enable and enable.auto.commit contradict each other"));
    }
    let commits = new.strimzi_commit.or(new.confluent_commit).map_or(Ok(true), |value| text(&value).parse());
    let commits_automatically =
        commits.map_err(|_| invalid("auto.commit.enable and enable.auto.commit must be true or false"))?;
    let max_wait_ms = amount("consumer.request.timeout.ms", new.wait_ms.as_ref(), &(-1..=i32::MAX))?;
    let wait_ms = max_wait_ms.filter(|_| !is_strimzi).unwrap_or(DEFAULT_WAIT_MS);
    let allowed = if is_strimzi { 0..=i32::MAX } else { CONFLUENT_MIN_BYTES };
    let min_bytes = amount("fetch.min.bytes", new.min_bytes.as_ref(), &allowed)?.unwrap_or(0);
    let settings =
        Settings { format, is_strimzi, reset, commits_automatically, reads_committed, wait_ms, max_wait_ms, min_bytes };
    Ok((name, settings))
}

/// Parses a numeric setting. Returns `None` if it is missing or -1.
fn amount(name: &str, value: Option<&Value>, allowed: &RangeInclusive<i32>) -> Result<Option<u64>, ApiError> {
    let Some(value) = value else { return Ok(None) };
    match text(value).parse::<i32>() {
        Ok(number) if allowed.contains(&number) => Ok(u64::try_from(number).ok()),
        _ => Err(invalid(format!("{name} must be an integer from {} to {}", allowed.start(), allowed.end()))),
    }
}

/// An empty list unsubscribes, as in Java's consumer.
fn set_source(source: Source) -> Result<Command, ApiError> {
    match source.topics().len() {
        0 => Ok(Command::SetSource(Source::Nothing)),
        1..=MAX_TOPICS => Ok(Command::SetSource(source)),
        _ => Err(invalid(format!("a consumer instance can name at most {MAX_TOPICS} topics"))),
    }
}

pub(super) fn subscription(call: &Call) -> Result<Command, ApiError> {
    let NewSubscription { topics, topic_pattern } = call.json()?;
    match (topics, topic_pattern) {
        (Some(topics), Some(_)) if !topics.is_empty() => {
            Err(ApiError::new(40903, "a subscription has either topics or a topic_pattern"))
        }
        (_, Some(pattern)) => Ok(Command::SetSource(Source::Pattern(pattern))),
        (Some(topics), None) => {
            topics.iter().try_for_each(|name| topic(name).map(drop))?;
            set_source(Source::Topics(topics.into_iter().collect()))
        }
        (None, None) => Err(invalid("a subscription needs topics or a topic_pattern")),
    }
}

pub(super) fn partitions(call: &Call) -> Result<BTreeSet<TopicPartition>, ApiError> {
    call.json::<ConsumerPartitions>()?.partitions.iter().map(|one| partition(&one.topic, one.partition)).collect()
}

pub(super) fn assignment(call: &Call) -> Result<Command, ApiError> {
    let mut topics: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
    for one in partitions(call)? {
        topics.entry(one.topic.to_string()).or_default().insert(one.partition);
    }
    set_source(Source::Partitions(topics))
}

pub(super) fn commit(call: &Call) -> Result<Command, ApiError> {
    let named = call.json::<Option<ConsumerOffsets>>()?.and_then(|body| body.offsets);
    Ok(Command::Commit(named.map(offsets).transpose()?))
}

pub(super) fn seek(call: &Call) -> Result<Command, ApiError> {
    let body: ConsumerPositions = call.json()?;
    if body.offsets.is_none() && body.timestamps.is_none() {
        return Err(invalid("a seek needs offsets or timestamps"));
    }
    let offsets = offsets(body.offsets.unwrap_or_default())?.into_iter();
    let mut targets: BTreeMap<_, _> = offsets.map(|(partition, to)| (partition, Position::Offset(to.offset))).collect();
    for one in body.timestamps.unwrap_or_default() {
        let time = text(&one.timestamp);
        let time = time.parse().or_else(|_| time.parse().map(jiff::Timestamp::as_millisecond));
        let time = time.map_err(|_| invalid("timestamp must be RFC 3339, or milliseconds since 1970"))?;
        targets.insert(partition(&one.topic, one.partition)?, Position::Time(time));
    }
    Ok(Command::Seek(targets))
}

pub(super) fn seek_to(call: &Call, position: Position) -> Result<Command, ApiError> {
    Ok(Command::Seek(partitions(call)?.into_iter().map(|partition| (partition, position)).collect()))
}
