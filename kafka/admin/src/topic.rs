// SPDX-License-Identifier: Apache-2.0
//! Lists, describes, creates, changes and deletes topics.

use std::collections::{BTreeMap, BTreeSet};

use odradek_client::{Client, Position};
use odradek_model::{Offset, TopicId, TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use odradek_wire::messages::MetadataResponseTopic;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::command::Command;
use crate::error::Error;
use crate::setting_units::plain_values;
use crate::settings::{SettingSource, topic_settings};

/// A topic in the list.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ListedTopic {
    /// Name of the topic.
    pub name: String,
    /// Number of partitions.
    pub partitions: usize,
    /// Replicas of the first partition. The others usually have as many.
    pub replicas: usize,
    /// Whether the topic belongs to the brokers themselves.
    pub internal: bool,
}

/// The topics that the account may describe, ordered by name; internal ones only with `internal`.
///
/// # Errors
/// Fails if no broker can be reached, or if the metadata reports an error for a topic.
pub async fn list(client: &mut Client, internal: bool) -> Result<Vec<ListedTopic>, Error> {
    let listed = |topic: &MetadataResponseTopic| ListedTopic {
        name: topic.name.as_deref().unwrap_or_default().to_owned(),
        partitions: topic.partitions.len(),
        replicas: topic.partitions.first().map_or(0, |partition| partition.replica_nodes.len()),
        internal: topic.is_internal,
    };
    Ok(client.topics(None).await?.iter().filter(|topic| internal || !topic.is_internal).map(listed).collect())
}

/// A topic with its partitions.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DescribedTopic {
    /// Id of the topic. A new topic of the same name has another one.
    pub id: String,
    /// Whether the topic belongs to the brokers themselves.
    pub internal: bool,
    /// Id of the cluster from which a mirror copies the topic; only while the topic is read-only for that reason.
    #[serde(rename = "mirrorSource", skip_serializing_if = "Option::is_none")]
    pub mirror_source: Option<String>,
    /// Name of the topic.
    pub name: String,
    /// The partitions, in order.
    pub partitions: Vec<DescribedPartition>,
    /// The settings that the topic does not have by default; null if the account may not see them.
    pub settings: Option<BTreeMap<String, String>>,
}

/// A partition of a topic.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DescribedPartition {
    /// Offset behind the last record; null if a partition of the topic has no leader.
    pub end_offset: Option<Offset>,
    /// Broker ids of the in-sync replicas.
    pub in_sync: Vec<i32>,
    /// Broker id; null without a leader.
    pub leader: Option<i32>,
    /// Offset of the first record on the leader's volume; only for a tiered topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_start_offset: Option<Offset>,
    /// Index of the partition.
    pub partition: i32,
    /// Broker ids of all replicas, the preferred leader first.
    pub replicas: Vec<i32>,
    /// Offset of the first record; null if a partition of the topic has no leader.
    pub start_offset: Option<Offset>,
    /// Offset behind the last record in the bucket; only for a tiered partition that has records there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tiered_end_offset: Option<Offset>,
}

/// Describes a topic.
///
/// # Errors
/// Fails if the topic does not exist, the account may not describe it, or a broker that is needed cannot be reached.
pub async fn describe(client: &mut Client, topic: &TopicName) -> Result<DescribedTopic, Error> {
    let found = client.topics(Some(std::slice::from_ref(topic))).await?.into_iter().next().unwrap_or_default();
    let name = |index| TopicPartition { topic: topic.clone(), partition: index };
    let names: BTreeSet<_> = found.partitions.iter().map(|partition| name(partition.partition_index)).collect();
    // Offsets of partitions without a leader would have to be waited for.
    let has_leaders = found.partitions.iter().all(|partition| partition.leader_id >= 0);
    let (starts, ends) = if has_leaders {
        (client.offsets(&names, Position::Beginning).await?, client.offsets(&names, Position::End).await?)
    } else {
        Default::default()
    };
    let mut mirror_source = None;
    let settings: Option<BTreeMap<String, String>> = match topic_settings(client, topic).await {
        Ok(mut settings) => {
            let source = settings.extract_if(.., |setting| setting.name == odradek_model::MIRROR_SOURCE_SETTING).next();
            mirror_source = source.and_then(|setting| setting.value);
            let own = settings.into_iter().filter(|setting| setting.source == SettingSource::Topic);
            Some(own.map(|setting| (setting.name, setting.value.unwrap_or_default())).collect())
        }
        Err(error) if error.is_denied() => None,
        Err(error) => return Err(error),
    };
    let tiering = settings.as_ref().and_then(|settings| settings.get("remote.storage.enable"));
    let (local_starts, tiered_ends) = if has_leaders && tiering.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    {
        (if_supported(client.local_starts(&names).await)?, if_supported(client.tiered_ends(&names).await)?)
    } else {
        Default::default()
    };
    let partitions = found.partitions.into_iter().map(|partition| DescribedPartition {
        local_start_offset: local_starts.get(&name(partition.partition_index)).copied(),
        tiered_end_offset: tiered_ends.get(&name(partition.partition_index)).copied(),
        partition: partition.partition_index,
        leader: (partition.leader_id >= 0).then_some(partition.leader_id),
        start_offset: starts.get(&name(partition.partition_index)).copied(),
        end_offset: ends.get(&name(partition.partition_index)).copied(),
        replicas: partition.replica_nodes,
        in_sync: partition.isr_nodes,
    });
    Ok(DescribedTopic {
        id: TopicId(found.topic_id).to_string(),
        internal: found.is_internal,
        mirror_source,
        name: topic.to_string(),
        partitions: partitions.collect(),
        settings,
    })
}

/// Kafka has had tiered topics for longer than it reports their offsets.
fn if_supported<T: Default>(result: Result<T, odradek_client::Error>) -> Result<T, Error> {
    match result.map_err(Error::from) {
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => Ok(T::default()),
        result => result,
    }
}

/// A topic to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTopic {
    /// Name of the topic.
    pub name: String,
    /// Number of partitions, at least 1; null for the brokers' default.
    pub partitions: Option<i32>,
    /// Number of replicas of each partition, at least 1; null for the brokers' default.
    pub replicas: Option<i16>,
    /// Topic settings by name. Durations and sizes may have units, such as `7d` or `1GiB`.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
}

impl NewTopic {
    /// The command that creates the topic.
    pub fn command(&self) -> Command {
        Command::new("topic create")
            .argument(&self.name)
            .options("--partitions", self.partitions)
            .options("--replicas", self.replicas)
            .options("--set", assignments(&self.settings))
    }
}

/// The values of the option `--set`.
pub(crate) fn assignments(settings: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    settings.iter().map(|(name, value)| format!("{name}={value}"))
}

fn check_name(name: &str) -> Result<TopicName, Error> {
    TopicName::new(name).map_err(|error| Error::invalid("name", error))
}

/// The brokers would take -1 for their default.
fn check_count(field: &'static str, count: Option<i32>) -> Result<(), Error> {
    match count {
        Some(..1) => Err(Error::invalid(field, format!("the number of {field} must be at least 1"))),
        _ => Ok(()),
    }
}

/// The result of [`create`].
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct CreatedTopic {
    /// False after a dry run.
    pub created: bool,
    /// Name of the topic.
    pub name: String,
    /// Number of partitions; -1 if the account may not see the topic's settings.
    pub partitions: i32,
    /// Number of replicas of each partition; -1 if the account may not see the topic's settings.
    pub replicas: i16,
}

/// Creates a topic, or with `dry_run` only checks whether that is possible.
///
/// # Errors
/// Fails if the name is invalid, a count is below 1, no broker can be reached, or the controller rejects the topic, for
/// example because it already exists.
pub async fn create(client: &mut Client, topic: &NewTopic, dry_run: bool) -> Result<CreatedTopic, Error> {
    check_count("partitions", topic.partitions)?;
    check_count("replicas", topic.replicas.map(i32::from))?;
    let request = odradek_client::NewTopic {
        name: check_name(&topic.name)?,
        partitions: topic.partitions,
        replicas: topic.replicas,
        settings: plain_values("settings", &topic.settings)?.into_iter().collect(),
    };
    let created = client.create_topic(&request, dry_run).await?;
    Ok(CreatedTopic {
        created: !dry_run,
        name: topic.name.clone(),
        partitions: topic.partitions.unwrap_or(created.num_partitions),
        replicas: topic.replicas.unwrap_or(created.replication_factor),
    })
}

/// Creates a topic unless it exists, and returns whether it was created. An existing topic stays as it is, and needs no
/// Create permission.
///
/// # Errors
/// Fails if the account may not describe the topic, or if the topic is missing and [`create`] fails.
pub async fn create_if_missing(client: &mut Client, topic: &NewTopic) -> Result<bool, Error> {
    if exists(client, &topic.name).await? {
        return Ok(false);
    }
    match create(client, topic, false).await {
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(false),
        outcome => outcome.map(|created| created.created),
    }
}

pub(crate) async fn exists(client: &mut Client, name: &str) -> Result<bool, Error> {
    match client.topics(Some(&[check_name(name)?])).await {
        Ok(_) => Ok(true),
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(false),
        // Kafka reports this for a topic that another client has just created.
        Err(error) if error.code() == Some(ErrorCode::LeaderNotAvailable) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// Changes of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicChange {
    /// Name of the topic.
    pub name: String,
    /// New number of partitions. It can only grow.
    pub partitions: Option<i32>,
    /// Settings to set, by name. Durations and sizes may have units, such as `7d` or `1GiB`.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// Settings to remove, so that the brokers' default applies.
    #[serde(default)]
    pub unset: Vec<String>,
}

impl TopicChange {
    /// The command that makes the changes.
    pub fn command(&self) -> Command {
        Command::new("topic alter")
            .argument(&self.name)
            .options("--partitions", self.partitions)
            .options("--set", assignments(&self.set))
            .options("--unset", &self.unset)
    }
}

/// The result of [`alter`].
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct AlteredTopic {
    /// False after a dry run.
    pub changed: bool,
    /// Name of the topic.
    pub name: String,
}

/// Changes a topic, or with `dry_run` only checks whether that is possible.
///
/// # Errors
/// Fails if the change is invalid, empty or contradictory, no broker can be reached, or the controller rejects the
/// settings or the number of partitions.
pub async fn alter(client: &mut Client, change: &TopicChange, dry_run: bool) -> Result<AlteredTopic, Error> {
    let topic = check_name(&change.name)?;
    check_count("partitions", change.partitions)?;
    if let Some(name) = change.unset.iter().find(|name| change.set.contains_key(*name)) {
        return Err(Error::invalid("unset", format!("{name} is both in --set and in --unset")));
    }
    let mut settings: Vec<_> =
        plain_values("set", &change.set)?.into_iter().map(|(name, value)| (name, Some(value))).collect();
    settings.extend(change.unset.iter().map(|name| (name.clone(), None)));
    if settings.is_empty() && change.partitions.is_none() {
        return Err(Error::invalid("set", "nothing to change; name a setting or a number of partitions"));
    }
    // Both are checked first, so that a wrong setting does not leave the topic with half of the changes.
    let steps: &[bool] = if dry_run { &[true] } else { &[true, false] };
    for validate_only in steps {
        if !settings.is_empty() {
            client.change_topic_settings(&topic, &settings, *validate_only).await?;
        }
        if let Some(count) = change.partitions {
            client.add_partitions(&topic, count, *validate_only).await?;
        }
    }
    Ok(AlteredTopic { changed: !dry_run, name: change.name.clone() })
}

/// Deletes a topic with its records.
///
/// # Errors
/// Fails if the name is invalid, no broker can be reached, the topic does not exist, or the account may not delete it.
pub async fn delete(client: &mut Client, name: &str) -> Result<(), Error> {
    Ok(client.delete_topic(&check_name(name)?).await?)
}

/// The command that deletes a topic, after a confirmation.
pub fn delete_command(name: &str) -> Command {
    Command::new("topic delete").argument(name)
}
