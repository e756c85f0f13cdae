// SPDX-License-Identifier: Apache-2.0
//! `odradek queue create`: creates the topics and the group of a queue.
use std::collections::BTreeMap;

use clap::Args;
use odradek_admin::queue::{self, CreatedQueue, NewQueue};
use odradek_client::Client;
use odradek_model::TopicName;

use crate::output::{self, Output, UsageError, escaped};
use crate::{duration, settings};

const EXAMPLES: &str = "\
Examples:
  The group and the topic thumbnails, and the dead letter topic dlq.thumbnails:
    odradek queue create thumbnails

  Jobs that may take a minute, with pauses of 30 s and 60 s between three attempts:
    odradek queue create encoders --topic videos --lock 1m --attempts 3 --backoff 30s";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    /// Name of the queue. Workers use it as their group.id.
    queue: String,
    /// The topic for the jobs. By default it has the name of the queue, and an existing queue keeps its topic.
    #[arg(long, value_parser = TopicName::new)]
    topic: Option<TopicName>,
    /// The topic for failed jobs, by default dlq.TOPIC. With an empty name, the queue skips failed jobs.
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
    /// How often a job is delivered before it is dead (share.delivery.count.limit): 1 to 1000, by default 5.
    #[arg(long, value_name = "N")]
    attempts: Option<u32>,
    /// How long a worker may hold a job (share.record.lock.duration.ms); by default 30s.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_ms)]
    lock: Option<i64>,
    /// The pause after the first failed attempt, which then doubles (share.retry.backoff.ms); by default none. Unless
    /// share.retry.backoff.max.ms is set, it grows to 10 minutes or to eight times this value, whichever is longer.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_ms)]
    backoff: Option<i64>,
    /// Another group setting; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", visible_alias = "config", value_parser = settings::parse)]
    set: Vec<(String, String)>,
    /// Number of partitions of a new topic for the jobs; by default the brokers' num.partitions.
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas of new topics; by default the brokers' default.replication.factor.
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
}

pub(super) async fn run(client: &mut Client, output: Output, arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { queue: name, topic, dead_letter_topic, attempts, lock, backoff, set, partitions, replicas } =
        arguments;
    let options = [
        ("errors.deadletterqueue.topic.name", dead_letter_topic),
        ("share.delivery.count.limit", attempts.map(|count| count.to_string())),
        ("share.record.lock.duration.ms", lock.map(|ms| ms.to_string())),
        ("share.retry.backoff.ms", backoff.map(|ms| ms.to_string())),
    ];
    let mut settings = BTreeMap::new();
    let options = options.into_iter().filter_map(|(setting, value)| Some((setting.to_owned(), value?)));
    for (setting, value) in set.into_iter().chain(options) {
        if let Some(other) = settings.insert(setting.clone(), value.clone()).filter(|other| *other != value) {
            return Err(UsageError(format!("the options set {setting} to both {other:?} and {value:?}")).into());
        }
    }
    let created = queue::create(client, &NewQueue { name, topic, partitions, replicas, settings }).await?;
    output::print_result(output, &created, text)
}

fn text(queue: &CreatedQueue) -> String {
    let (name, topic, mut notes) = (escaped(&queue.name), &queue.topic, queue.warnings.clone());
    let state = if queue.created {
        format!("created queue {name}")
    } else {
        notes.extend(queue.created_topics.iter().map(|topic| format!("created topic {topic}")));
        notes.extend(queue.changed_settings.iter().map(|(setting, value)| format!("set {setting}={value}")));
        format!("queue {name} exists")
    };
    let letters = match &queue.dead_letter_topic {
        Some(letters) => format!("dead letters in {letters}"),
        None => "no dead letters".to_owned(),
    };
    format!("{state}: jobs in topic {topic}, {letters}\n{}", output::notes(&notes))
}
