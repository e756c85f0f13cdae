// SPDX-License-Identifier: Apache-2.0
//! `odradek mirror promote` and `odradek mirror failover`: the two ways in which a mirrored topic becomes writable.
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::Args;
use odradek_admin::mirror::{self, MirrorView, MirroredTopicView};
use odradek_assembly::signals::StopSignals;
use odradek_client::Client;
use odradek_model::TopicName;
use odradek_registry_server::DEFAULT_TOPIC as SCHEMAS_TOPIC;
use odradek_wire::messages::MirroredTopicDescription;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::lookup::{Name, find};
use super::text;
use crate::output::{self, Output, count, or_dash};
use crate::progress::Progress;

/// The time between two descriptions. It adds little to a promotion, which takes at least 10 s.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time between two lines about what a promotion is waiting for. An undisturbed one ends earlier.
const NOTE_INTERVAL: Duration = Duration::from_secs(30);
/// The progress line has to fit into a terminal of 80 columns.
const PROGRESS_WIDTH: usize = 79;

const PROMOTE_EXAMPLES: &str = "\
Examples:
  odradek mirror promote old orders
  odradek mirror promote old --cancel

First stop the applications of these topics, and deny Write on them at the source. The brokers wait
until the topics are complete, have no open transaction, and have not changed for 10 seconds.";

const FAILOVER_EXAMPLES: &str = "\
Example:
  odradek mirror failover old --yes

The newest records are lost, and open transactions are aborted. Groups may repeat work, so
exactly-once processing does not survive a failover. If the source still runs, promote instead.";

#[derive(Debug, Args)]
#[command(after_help = PROMOTE_EXAMPLES)]
pub(super) struct Promote {
    #[command(flatten)]
    mirror: Name,
    /// Names of the topics; by default all read-only topics of the mirror.
    #[arg(value_name = "TOPIC", value_parser = TopicName::new)]
    topics: Vec<TopicName>,
    /// Cancel a promotion that has not finished. The topics are then mirrored as before.
    #[arg(long)]
    cancel: bool,
    /// How long to wait. The promotion goes on afterwards.
    #[arg(long, value_name = "DURATION", default_value = "10m", conflicts_with = "cancel")]
    #[arg(value_parser = crate::duration::parse_timeout)]
    timeout: Duration,
}

#[derive(Debug, Args)]
#[command(after_help = FAILOVER_EXAMPLES)]
pub(super) struct Failover {
    #[command(flatten)]
    mirror: Name,
    /// Names of the topics; by default all read-only topics of the mirror.
    #[arg(value_name = "TOPIC", value_parser = TopicName::new)]
    topics: Vec<TopicName>,
    /// Also fail over compacted topics whose first copy is incomplete. They may lack whole keys.
    #[arg(long)]
    force: bool,
    /// Do not ask for a confirmation.
    #[arg(short, long)]
    yes: bool,
}

/// The topics that a command concerns. If it names none and none is read-only, these are the topics that have ended, so that
/// repeating a command shows its result again.
fn select(mirror: &MirrorView, named: &[String]) -> Result<BTreeSet<String>> {
    let is_known = |name: &&String| mirror.topic(name).is_some_and(|topic| topic.is_read_only || topic.has_ended());
    let name = &mirror.name;
    if let Some(unknown) = named.iter().find(|name| !is_known(name)) {
        bail!("mirror {name} does not copy topic {unknown}; `odradek mirror describe {name}` lists its topics");
    }
    let all = |is_wanted: fn(&&MirroredTopicView) -> bool| -> BTreeSet<String> {
        mirror.topics.iter().filter(is_wanted).map(|topic| topic.name.clone()).collect()
    };
    let choices = [named.iter().cloned().collect(), all(|topic| topic.is_read_only), all(|topic| topic.has_ended())];
    let Some(selected) = choices.into_iter().find(|names| !names.is_empty()) else {
        bail!("mirror {name} has no topic; `odradek mirror describe {name}` shows why");
    };
    Ok(selected)
}

fn selected_topics<'a>(mirror: &'a MirrorView, selected: &BTreeSet<String>) -> Vec<&'a MirroredTopicView> {
    mirror.topics.iter().filter(|topic| selected.contains(&topic.name)).collect()
}

fn warn_about_schemas(mirror: &MirrorView, selected: &BTreeSet<String>, command: &str) {
    let Some(schemas) = mirror.topic(SCHEMAS_TOPIC).filter(|topic| !topic.has_ended()) else { return };
    if selected.contains(SCHEMAS_TOPIC) {
        return;
    }
    output::note(&if schemas.is_read_only {
        format!(
            "odradek: {SCHEMAS_TOPIC} stays read-only, so the registry here rejects new schemas until `odradek mirror {command} {} \
             {SCHEMAS_TOPIC}`",
            mirror.name
        )
    } else {
        format!("odradek: {SCHEMAS_TOPIC} is not mirrored; `odradek schema import` copies the schemas with their ids")
    });
}

pub(super) async fn promote(client: &mut Client, output: Output, arguments: Promote) -> Result<()> {
    let Promote { mirror: Name { name }, topics, cancel, timeout } = arguments;
    let topics: Vec<String> = topics.iter().map(ToString::to_string).collect();
    let before = find(client, &name).await?;
    let selected = select(&before, &topics)?;
    if cancel {
        return Box::pin(cancel_promotion(client, output, &before, &topics)).await;
    }
    let mut stop = StopSignals::listen()?;
    if selected_topics(&before, &selected).iter().any(|topic| topic.is_read_only) {
        ensure!(
            !before.is_paused,
            "mirror {name} is paused; `odradek mirror resume {name}` lets it complete its topics"
        );
        warn_about_schemas(&before, &selected, "promote");
        Box::pin(mirror::promote(client, &name, before.mirror_id(), &topics)).await?;
    }
    let mut waits_for = String::new();
    let outcome = tokio::select! {
        mirror = Box::pin(wait_for_promotion(client, &before, &selected, &mut waits_for)) => Ok(mirror?),
        () = sleep(timeout) => Err(format!("the promotion has not finished within {timeout:?}")),
        _ = stop.requested() => Err("interrupted".to_owned()),
    };
    let after = match outcome {
        Ok(after) => after,
        Err(reason) => {
            let command = format!("odradek mirror promote {name} {}", topics.join(" "));
            let waits_for = if waits_for.is_empty() { waits_for } else { format!(" ({waits_for})") };
            bail!(
                "{reason}{waits_for}. The promotion goes on: `{0}` waits for it again, and `{0} --cancel` cancels it",
                command.trim_end()
            );
        }
    };
    let promoted = selected_topics(&after, &selected);
    let groups = after.groups.iter().filter(|group| group.topics.iter().any(|topic| selected.contains(topic)));
    let groups: Vec<_> = groups.collect();
    output::print_result(output, &json!({"topics": promoted, "groups": groups}), |_| {
        let not_copied = groups.iter().filter_map(|group| {
            Some(format!("Some offsets of group {} were not copied: {}", group.name, group.not_copied.as_ref()?))
        });
        let lines: String = promoted.iter().map(|topic| promoted_line(&after, topic)).collect();
        let warnings = text::missed_deletions(promoted.iter().copied());
        lines + &output::notes(&not_copied.chain(warnings).collect::<Vec<_>>())
    })
}

fn promoted_line(mirror: &MirrorView, topic: &MirroredTopicView) -> String {
    if topic.state == MirroredTopicDescription::FAILED_OVER {
        return format!("{} is writable after a failover, and may lack the source's newest records.\n", topic.name);
    }
    let groups = mirror.groups.iter().filter(|group| group.not_copied.is_none() && group.topics.contains(&topic.name));
    let groups: Vec<&str> = groups.map(|group| group.name.as_str()).collect();
    let partitions = count(topic.partitions.unsigned_abs() as usize, "partition");
    let subject = match groups.len() {
        0 if topic.partitions == 1 => format!("{partitions} continues"),
        0 => format!("{partitions} continue"),
        1 => format!("{partitions} and the group {} continue", groups[0]),
        _ => format!("{partitions} and the groups {} continue", text::names(&groups)),
    };
    format!("{} is writable. Its {subject} at the same offsets.\n", topic.name)
}

/// Returns the first description in which all selected topics are writable. The caller sets the deadline.
async fn wait_for_promotion(
    client: &mut Client,
    before: &MirrorView,
    selected: &BTreeSet<String>,
    waits_for: &mut String,
) -> Result<MirrorView> {
    let (name, mut progress, mut next_note) = (&before.name, Progress::default(), Instant::now() + NOTE_INTERVAL);
    loop {
        *waits_for = match mirror::describe(client, name).await {
            Ok(Some(mirror)) if mirror.id == before.id => match obstacle(&mirror, selected)? {
                Some(obstacle) => obstacle,
                None => return Ok(mirror),
            },
            Ok(_) => bail!("mirror {name} was deleted during the promotion"),
            Err(error) if error.is_denied() => return Err(error.into()),
            // A broker may be restarting.
            Err(error) => error.to_string(),
        };
        if Instant::now() >= next_note {
            progress.show(String::new());
            output::note(&format!("odradek: {waits_for}"));
            next_note += NOTE_INTERVAL;
        }
        progress.show(output::escaped(waits_for).chars().take(PROGRESS_WIDTH).collect());
        sleep(POLL_INTERVAL).await;
    }
}

/// What the promotion is waiting for, or `None` if it has finished. Fails if waiting cannot help.
fn obstacle(mirror: &MirrorView, selected: &BTreeSet<String>) -> Result<Option<String>> {
    let topics = selected_topics(mirror, selected);
    ensure!(topics.len() == selected.len(), "a topic was deleted during the promotion; the others are still promoted");
    let waiting: Vec<_> = topics.into_iter().filter(|topic| !topic.has_ended()).collect();
    // Without the reports, the description may come from a broker whose metadata is behind.
    for topic in waiting.iter().filter(|_| mirror.has_progress) {
        if let Some(failure) = topic.problems.iter().find(|problem| problem.is_failure) {
            bail!("cannot promote {}", text::problem(Some(topic), failure));
        }
        ensure!(
            topic.state == MirroredTopicDescription::PROMOTING,
            "topic {} is not being promoted, and has the state {}; its promotion may have been cancelled",
            topic.name,
            topic.state
        );
    }
    let Some(first) = waiting.first() else { return Ok(None) };
    let problem = mirror.problems.iter().chain(&first.problems).find(|problem| !problem.is_warning);
    let reason = problem.map(|problem| &problem.message).or(first.waits_for.as_ref());
    let reason = reason.map_or("waiting for the reports of the leaders", String::as_str);
    Ok(Some(format!("{} of {} remaining; {}: {reason}", waiting.len(), count(selected.len(), "topic"), first.name)))
}

async fn cancel_promotion(client: &mut Client, output: Output, before: &MirrorView, topics: &[String]) -> Result<()> {
    mirror::cancel_promotion(client, &before.name, before.mirror_id(), topics).await?;
    let after = find(client, &before.name).await?;
    let promoting = before.topics.iter().filter(|topic| topic.state == MirroredTopicDescription::PROMOTING);
    let promoting = promoting.map(|topic| &topic.name).filter(|name| topics.is_empty() || topics.contains(name));
    let (finished, cancelled): (Vec<_>, Vec<_>) =
        promoting.partition(|name| after.topic(name).is_some_and(MirroredTopicView::has_ended));
    ensure!(finished.is_empty(), "the promotion of topic {} has finished already, so it is writable", finished[0]);
    output::print_result(output, &json!({"cancelled": cancelled}), |_| {
        format!("cancelled the promotion of {}\n", count(cancelled.len(), "topic"))
    })
}

/// Says what a failover of these topics may lose.
fn loss(sync_point_age_ms: Option<i64>, left_out: &[&str]) -> String {
    let Some(age) = sync_point_age_ms.map(text::age) else {
        return "The mirror has no sync point, so records of any age may be missing.".to_owned();
    };
    let mut text = format!("The sync point is {age} old: records that the source has committed since may be missing.");
    if !left_out.is_empty() {
        let _ =
            write!(text, " It leaves out these topics, which may also lack older records: {}.", text::names(left_out));
    }
    text
}

pub(super) async fn failover(client: &mut Client, output: Output, arguments: Failover) -> Result<()> {
    let Failover { mirror: Name { name }, topics, force, yes } = arguments;
    let topics: Vec<String> = topics.iter().map(ToString::to_string).collect();
    let before = find(client, &name).await?;
    let selected = select(&before, &topics)?;
    let mut read_only = selected_topics(&before, &selected);
    read_only.retain(|topic| topic.is_read_only);
    let left_out = read_only.iter().filter(|topic| !topic.is_in_sync_point).map(|topic| topic.name.as_str());
    let left_out: Vec<&str> = left_out.collect();
    let sync_point_age_ms = before.sync_point_age_ms.filter(|_| !read_only.is_empty());
    let loss = (!read_only.is_empty()).then(|| loss(sync_point_age_ms, &left_out));
    if let Some(loss) = &loss {
        let names = text::names(&read_only.iter().map(|topic| topic.name.as_str()).collect::<Vec<_>>());
        output::confirm(&format!("{loss} A failover cannot be undone. Make {names} writable?"), yes)?;
        warn_about_schemas(&before, &selected, "failover");
        Box::pin(mirror::failover(client, &name, before.mirror_id(), &topics, force)).await?;
    }
    // The topics are writable now, so a failure below must not look like a failed failover.
    let ends = Box::pin(async {
        // The description of a deleted mirror disappears with its last read-only topic.
        let mut ended = mirror::describe(client, &name).await?.map_or_default(|after| after.topics);
        ended.retain(|topic| selected.contains(&topic.name));
        mirror::ends(client, &ended).await
    });
    let ends = ends.await.unwrap_or_else(|error| {
        output::note(&format!("odradek: cannot read the ends; repeating the command shows them: {error}"));
        Vec::new()
    });
    let result =
        json!({"topics": selected, "ends": ends, "syncPointAgeMs": sync_point_age_ms, "outsideSyncPoint": left_out});
    output::print_result(output, &result, |_| {
        let verb = if selected.len() == 1 { "is" } else { "are" };
        let mut text = format!("{} {verb} writable.\n", count(selected.len(), "topic"));
        if !ends.is_empty() {
            let rows = ends.iter().map(|end| [end.topic.clone(), end.partition.to_string(), or_dash(end.end)]);
            let table = output::table(["TOPIC", "PARTITION", "END"], rows);
            let _ = write!(text, "\nThe source's records from these offsets on were not copied:\n{table}");
        }
        let warnings = text::missed_deletions(read_only.iter().copied());
        text + &output::notes(&loss.iter().cloned().chain(warnings).collect::<Vec<_>>())
    })
}
