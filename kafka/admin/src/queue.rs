// SPDX-License-Identifier: Apache-2.0
//! Creates, lists, describes, inspects, purges and deletes queues. A queue is a share group together with its topics and its dead
//! letter topic, and is named after the group (docs/guides/queues.md).

mod creation;
mod deletion;
mod peek;
mod schemas;

use std::collections::BTreeSet;
use std::time::Duration;

use odradek_client::Client;
use odradek_model::TopicName;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use crate::acl::Operation;
use crate::error::Error;
use crate::group::{self, DescribedGroup};
use crate::overview::{Group, Jobs, REDRIVE_SUFFIX, Survey};
use crate::redrive::Backlog;
use crate::reset::{self, ResetPlan, ResetRequest, Selection, Target};
use crate::settings::{dead_letter_topic, group_settings, value_of};
pub use creation::{CreatedQueue, NewQueue, create};
pub use deletion::{Deletion, has_settings};
pub use peek::{PeekRequest, Peeked, PeekedJob, peek_dead_letters, peek_jobs};
pub use schemas::JobSchemas;

/// Time to count the dead letters of all queues of a list. One count takes about ten requests, and the console's pages are
/// refreshed every 5 s.
const DEAD_LETTER_COUNT_TIMEOUT: Duration = Duration::from_secs(3);

/// Queues, ordered by name.
#[derive(Clone, Debug, Serialize)]
pub struct QueueList {
    pub queues: Vec<ListedQueue>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
}

/// A queue in the list. Figures that are unknown are null.
#[derive(Clone, Debug, Serialize)]
pub struct ListedQueue {
    pub name: String,
    pub topics: BTreeSet<String>,
    pub workers: Option<usize>,
    /// The number of unfinished jobs, which Apache Kafka reports too.
    pub unfinished: Option<i64>,
    /// The jobs by state. The field has the same name as in the description of a group.
    pub queue: Option<Jobs>,
}

/// Lists the share groups, except those that only store the position of a redrive.
///
/// # Errors
/// Fails if no broker returns the cluster's metadata. Other requests that fail only leave the result incomplete.
pub async fn list(client: &mut Client) -> Result<QueueList, Error> {
    let mut list = Survey::new(client).groups("", None).await?;
    retain_queues(&mut list.groups);
    let queues = list.groups.into_iter().map(|group| ListedQueue {
        name: group.name,
        topics: group.partitions.into_iter().map(|partition| partition.topic).collect(),
        workers: group.members.as_ref().map(Vec::len),
        unfinished: group.lag,
        queue: group.queue,
    });
    Ok(QueueList { queues: queues.collect(), missing: list.missing })
}

/// Keeps the share groups, except those that only store the position of a redrive.
pub fn retain_queues(groups: &mut Vec<Group>) {
    let names: BTreeSet<_> = groups.iter().map(|group| group.name.clone()).collect();
    // A worker can create a queue whose name only resembles a position's name.
    let is_position = |name: &str| name.strip_suffix(REDRIVE_SUFFIX).is_some_and(|queue| names.contains(queue));
    groups.retain(|group| group.is_queue() && !is_position(&group.name));
}

/// Counts the dead letters that wait for a redrive, for [`Survey::add_verdicts`]. The brokers' own total of dead jobs never
/// falls, so it only tells which queues need a count.
pub async fn count_dead_letters(survey: &mut Survey<'_>, groups: &mut [Group]) {
    let deadline = Instant::now() + DEAD_LETTER_COUNT_TIMEOUT;
    for group in groups {
        let Some(jobs) = group.queue else { continue };
        let counted = if jobs.dead == 0 {
            Ok(0)
        } else if !group.rights.allows(Operation::DescribeConfigs) {
            Err("this account needs the DescribeConfigs permission on the group".to_owned())
        } else if Instant::now() < deadline
            && let Ok(counted) = timeout_at(deadline, Box::pin(waiting_letters(survey.client, &group.name))).await
        {
            counted.map_err(|error| error.to_string())
        } else {
            Err("the brokers have not responded in time".to_owned())
        };
        (group.dead_letters, group.dead_letter_error) = (counted.as_ref().ok().copied(), counted.err());
    }
}

async fn waiting_letters(client: &mut Client, queue: &str) -> Result<i64, Error> {
    if dead_letter_topic(&group_settings(client, queue).await?).is_none() {
        return Ok(0);
    }
    Ok(Box::pin(Backlog::find(client, queue)).await?.letters())
}

/// The queues that read a topic and deliver its delayed jobs at once, as far as the account may read their settings.
///
/// # Errors
/// Fails if no broker returns the cluster's metadata.
pub async fn ignoring_delays(client: &mut Client, topic: &TopicName) -> Result<Vec<String>, Error> {
    let (list, mut names) = (Survey::new(client).groups("", Some(topic.as_str())).await?, Vec::new());
    for group in list.groups {
        if group.is_queue()
            && let Ok(settings) = group_settings(client, &group.name).await
            && value_of(&settings, "share.delay.by.timestamp") != Some("true")
        {
            names.push(group.name);
        }
    }
    Ok(names)
}

/// A share group with its dead letters.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DescribedQueue {
    #[serde(flatten)]
    pub group: DescribedGroup,
    /// Null if the queue has none, or if the account may not read the settings.
    pub dead_letter_topic: Option<String>,
    /// At most this number of dead letters wait for a redrive. Null if the number is unknown.
    pub dead_letters: Option<i64>,
}

/// Describes a queue.
///
/// # Errors
/// Fails if the group does not exist or is not a share group, the account may not describe it, or its coordinator is
/// unavailable.
pub async fn describe(client: &mut Client, name: &str) -> Result<DescribedQueue, Error> {
    group::check_is_queue(client, name).await?;
    let mut group = Box::pin(group::describe(client, name)).await?;
    let (topic, mut dead_letters) = (dead_letter_topic(&group.settings).map(str::to_owned), None);
    if topic.is_some() {
        match Box::pin(Backlog::find(client, name)).await {
            Ok(backlog) => dead_letters = Some(backlog.letters()),
            Err(error) => group.missing.push(format!("The number of dead letters is missing: {error}.")),
        }
    }
    Ok(DescribedQueue { group, dead_letter_topic: topic, dead_letters })
}

/// What a purge drops. The records stay in their topics.
#[derive(Clone, Debug)]
pub struct PurgePlan {
    /// An upper bound for the number of jobs or dead letters.
    pub dropped: i64,
    /// [`reset::execute`] carries the purge out.
    pub reset: ResetPlan,
}

/// Plans to drop all unfinished jobs. Changes nothing.
///
/// # Errors
/// Fails if the group is not a share group or has no topics, or if its offsets cannot be read.
pub async fn plan_purge(client: &mut Client, name: &str) -> Result<PurgePlan, Error> {
    group::check_is_queue(client, name).await?;
    let topics: Vec<_> = client.share_offsets(name).await?.iter().map(|topic| topic.topic_name.to_string()).collect();
    if topics.is_empty() {
        return Err(Error::Conflict(format!("queue {name} has no topic that this account may describe")));
    }
    let reset = plan_reset_to_end(client, name.to_owned(), topics).await?;
    Ok(PurgePlan { dropped: reset.skipped, reset })
}

/// Plans to give up all dead letters that wait for a redrive. Changes nothing.
///
/// # Errors
/// Fails if [`Backlog::find`] fails, or if the offsets of the dead letter topic cannot be read.
pub async fn plan_dead_letter_purge(client: &mut Client, name: &str) -> Result<PurgePlan, Error> {
    let backlog = Box::pin(Backlog::find(client, name)).await?;
    let reset = plan_reset_to_end(client, format!("{name}{REDRIVE_SUFFIX}"), vec![backlog.topic.to_string()]).await?;
    Ok(PurgePlan { dropped: backlog.letters(), reset })
}

async fn plan_reset_to_end(client: &mut Client, group: String, topics: Vec<String>) -> Result<ResetPlan, Error> {
    let topics = topics.into_iter().map(|topic| Selection { topic, partitions: BTreeSet::new() }).collect();
    let request = ResetRequest { group, topics, target: Target::To("end".to_owned()) };
    Box::pin(reset::plan(client, &request)).await
}
