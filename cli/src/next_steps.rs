// SPDX-License-Identifier: Apache-2.0
//! Error messages for users: the cause, and what to do next.
use std::time::Duration;

use anyhow::anyhow;
use odradek_admin::settings::group_settings;
use odradek_admin::{explain, group, parse_partition, queue, topic};
use odradek_client::{Client, Error, Subject};
use odradek_model::{TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use tokio::time::timeout;

use crate::output::{self, escaped};

/// How long a suggestion may delay an error. Metadata for 100,000 partitions takes about 0.1 s.
const SUGGESTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the requests for a warning may take. The first request about a group also waits for its coordinator to load.
pub(crate) const WARNING_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest name with a suggestion, that of a topic. A comparison takes quadratic time.
const MAX_NAME_BYTES: usize = 249;

/// One line for an error and its causes.
pub(crate) fn message(error: &anyhow::Error) -> String {
    let text = |cause: &(dyn std::error::Error + 'static)| match cause.downcast_ref::<Error>() {
        Some(error) => explain(error),
        None => cause.to_string(),
    };
    escaped(&error.chain().map(text).collect::<Vec<_>>().join(": ").replace('\n', " "))
}

/// Replaces the error about an unknown topic or group if one with a similar name exists.
pub(crate) async fn suggest_name<T>(client: &mut Client, outcome: anyhow::Result<T>) -> anyhow::Result<T> {
    let Err(error) = outcome else { return outcome };
    let suggestion = timeout(SUGGESTION_TIMEOUT, Box::pin(suggestion(client, &error))).await;
    Err(suggestion.ok().flatten().unwrap_or(error))
}

async fn suggestion(client: &mut Client, error: &anyhow::Error) -> Option<anyhow::Error> {
    let cause = match error.downcast_ref() {
        Some(odradek_admin::Error::Client(cause)) => cause,
        _ => error.downcast_ref::<Error>()?,
    };
    let Error::Refused { subject, .. } = cause else { return None };
    let similar = match (subject, cause.code()?) {
        (Subject::Topic(name), ErrorCode::UnknownTopicOrPartition) => {
            let topics = topic::list(client, true).await.ok()?;
            if let Ok(TopicPartition { topic, partition }) = parse_partition(name)
                && topics.iter().any(|one| one.name == topic.as_str() && (partition as usize) < one.partitions)
            {
                return Some(anyhow!(
                    "{subject} does not exist; that is the name of a partition, whose topic is {topic}"
                ));
            }
            most_similar(name, topics.into_iter().map(|topic| topic.name))
        }
        (Subject::Group(name), ErrorCode::GroupIdNotFound) => {
            most_similar(name, group::list(client).await.ok()?.into_iter().map(|group| group.name))
        }
        _ => None,
    }?;
    Some(anyhow!("{subject} does not exist; did you mean {similar}?"))
}

/// Warns if a worker is about to create a queue for which no settings are prepared, as it does after a typing error.
pub(crate) async fn note_new_queue(client: &mut Client, name: &str, topic: &TopicName) {
    let warning = async {
        client.topics(Some(std::slice::from_ref(topic))).await.ok()?;
        if client.describe_group(name).await.ok()?.is_some()
            || group_settings(client, name).await.is_ok_and(|settings| queue::has_settings(&settings))
        {
            return None;
        }
        let groups = timeout(SUGGESTION_TIMEOUT, group::list(client)).await.ok().and_then(Result::ok);
        let queues = groups.into_iter().flatten().filter(|group| group.group_type.eq_ignore_ascii_case("share"));
        let similar = most_similar(name, queues.map(|group| group.name));
        Some(format!(
            "odradek: queue {name} does not exist{}, so this worker creates it. By default it starts at the end of \
             topic {topic} and keeps no dead letters; `odradek queue delete {name}` removes it",
            similar.map_or_default(|similar| format!(" (did you mean {similar}?)"))
        ))
    };
    if let Ok(Some(warning)) = timeout(WARNING_TIMEOUT, Box::pin(warning)).await {
        output::note(&warning);
    }
}

/// Allows one typing error for each three characters, and at most three.
fn most_similar(wrong: &str, names: impl Iterator<Item = String>) -> Option<String> {
    let errors = (wrong.len() / 3).min(3);
    let names = names
        .filter(|name| name != wrong && name.len() <= MAX_NAME_BYTES && name.len().abs_diff(wrong.len()) <= errors);
    let (distance, name) =
        names.map(|name| (strsim::osa_distance(&name.to_lowercase(), &wrong.to_lowercase()), name)).min()?;
    (distance <= errors).then_some(name)
}
