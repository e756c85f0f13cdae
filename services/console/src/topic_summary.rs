// SPDX-License-Identifier: Apache-2.0
//! The line beside the name of a topic, on each of its tabs.
use std::collections::BTreeSet;
use std::time::Duration;

use maud::{Html, html};
use odradek_admin::overview::{Survey, TopicSummary};
use odradek_admin::settings::{Setting, topic_settings};
use odradek_admin::{Error, topic_name};
use odradek_client::Client;
use odradek_model::{MIRROR_SOURCE_SETTING, TopicName};
use tokio::time::timeout;

use crate::html::badge;
use crate::{format, urls};

/// The page matters more than its summary, and may already have waited 2 s for the same broker.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Summary {
    pub(crate) line: Html,
    /// Whether a mirror is known to keep the topic read-only. If that is unknown, the brokers reject the changes that a page offers.
    pub(crate) is_mirrored: bool,
}

/// Leaves out what the account may not see, and what the brokers do not report in time. The tabs name such causes.
pub(crate) async fn read(client: &mut Client, name: &str) -> Summary {
    let (mut parts, mut is_mirrored) = (Vec::new(), false);
    let read = async {
        let topic = topic_name(name)?;
        let summary = Survey::new(client).topic(&topic).await?;
        parts.extend(sizes(&summary));
        let settings = topic_settings(client, &topic).await?;
        parts.extend(cleanup(&settings));
        is_mirrored = has_source(&settings);
        Ok::<_, Error>(())
    };
    let _ = timeout(TIMEOUT, Box::pin(read)).await;
    let line = html! {
        @if is_mirrored {
            (badge("read-only")) " " a href=(urls::with_query(urls::MIRRORS, &[("topic", name)])) { "Mirrored" } " "
        }
        span #topic-summary { (parts.join(" · ")) }
    };
    Summary { line, is_mirrored }
}

/// A topic of a queue that a mirror is known to keep read-only.
pub(crate) async fn mirrored_topic_of_queue(client: &mut Client, group: &str) -> Option<TopicName> {
    let search = async {
        let partitions = client.share_start_offsets(group).await.ok()?.into_keys();
        for topic in partitions.map(|partition| partition.topic).collect::<BTreeSet<_>>() {
            if topic_settings(client, &topic).await.is_ok_and(|settings| has_source(&settings)) {
                return Some(topic);
            }
        }
        None
    };
    timeout(TIMEOUT, Box::pin(search)).await.ok()?
}

fn has_source(settings: &[Setting]) -> bool {
    let source = settings.iter().find(|setting| setting.name == MIRROR_SOURCE_SETTING);
    source.and_then(|setting| setting.value.as_deref()).is_some_and(|id| !id.is_empty())
}

fn sizes(topic: &TopicSummary) -> Vec<String> {
    // Compacted topics and transactions have offsets without a record.
    let up_to =
        |records: i64| format!("{}{}", if records > 0 { "up to " } else { "" }, format::count(records, "record"));
    let records = topic.records.map(up_to);
    let layout = [format::count(topic.partitions, "partition"), format::count(topic.replicas, "replica")];
    let tiered = topic.tiered.unwrap_or_default();
    let local = if topic.tiered.is_some() { " local" } else { "" };
    let amounts = [(topic.bytes, local), (tiered.remote_bytes, " remote"), (tiered.pending_bytes, " not uploaded")];
    let amounts = amounts.into_iter().filter_map(|(bytes, label)| Some(format::bytes(bytes?) + label));
    records.into_iter().chain(amounts).chain(layout).collect()
}

fn cleanup(settings: &[Setting]) -> Option<String> {
    let value = |name: &str| settings.iter().find(|setting| setting.name == name)?.value.as_deref();
    let number = |name: &str| value(name)?.parse::<i64>().ok();
    let policy = value("cleanup.policy")?;
    let limits =
        if policy.contains("delete") { (number("retention.ms")?, number("retention.bytes")?) } else { (-1, -1) };
    let retention = match limits {
        (..0, ..0) if policy.contains("compact") => return Some("compacted".to_owned()),
        (..0, ..0) => "unlimited".to_owned(),
        (time, ..0) => format::duration(time),
        (..0, bytes) => format!("{} per partition", format::bytes(bytes)),
        (time, bytes) => format!("{} or {} per partition", format::duration(time), format::bytes(bytes)),
    };
    Some(format!("{}retention {retention}", if policy.contains("compact") { "compacted · " } else { "" }))
}
