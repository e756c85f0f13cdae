// SPDX-License-Identifier: Apache-2.0
//! `odradek topic restore`, `purge` and `list --deleted`: the commands for deleted topics that the bucket still contains, and for the
//! past moments of any topic.
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use clap::Args;
use odradek_admin::deleted_topic::{self, DeletedTopics, HexId, RestoreState, RestoredTopic, Selection};
use odradek_admin::overview::BackupHistory;
use odradek_admin::restored_groups::RestoredGroups;
use odradek_assembly::backups::format_time;
use odradek_client::Client;
use odradek_model::TopicName;
use odradek_wire::messages::MetadataResponseTopic;
use serde_json::json;

use crate::backup::parse_moment;
use crate::output::{self, Output, count, escaped, joined, or_dash, size, time};
use crate::progress::Progress;

/// Each poll sends a small request to every broker.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a restore may go unreported. This allows for several elections of a controller.
const REPORT_TIMEOUT: Duration = Duration::from_mins(1);
/// The controller searches the offsets of groups for at most ten minutes.
const GROUPS_TIMEOUT: Duration = Duration::from_mins(11);
/// The controller reports at most this number of partitions of a restored topic.
const MAX_REPORTED_PARTITIONS: usize = 1000;

const RESTORE_EXAMPLES: &str = "\
Examples:
  odradek topic restore invoices
  odradek topic restore invoices --as invoices-old --with-offsets

A cluster keeps the uploaded records of a deleted topic for a day, unless
remote.log.deleted.topic.retention.ms says otherwise. The records return at their old offsets.

With --at and --as, the new topic gets the records that a topic had at a past moment, even if that
topic still exists. `odradek backup list` shows the moments. The new topic has unlimited retention.";

#[derive(Debug, Args)]
#[command(after_help = RESTORE_EXAMPLES)]
pub(super) struct Restore {
    /// Name of the deleted topic, or with --at of any topic.
    #[arg(value_parser = TopicName::new)]
    topic: TopicName,
    /// Name of the restored topic; by default the old name.
    #[arg(long = "as", value_name = "NEW", value_parser = TopicName::new)]
    target: Option<TopicName>,
    /// Id of the deleted topic. It is required if several had this name.
    #[arg(long)]
    id: Option<HexId>,
    /// Restore the backup's last moment up to this time, such as 2026-08-01T12:00:00Z, or 15m for 15 minutes ago.
    #[arg(long, value_name = "TIME", conflicts_with = "id", value_parser = parse_moment)]
    at: Option<i64>,
    /// Commit the offsets that groups had in the original topic for the restored one.
    #[arg(long)]
    with_offsets: bool,
    /// Continue without the records of missing or damaged objects.
    #[arg(long)]
    accept_loss: bool,
    /// How long to wait. The restore continues in the cluster after this command has ended.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = crate::duration::parse_ms)]
    timeout: i64,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  odradek topic purge invoices --yes")]
pub(super) struct Purge {
    /// Name of the deleted topic.
    #[arg(value_parser = TopicName::new)]
    topic: TopicName,
    /// Purge only the topic with this id; by default all deleted topics with this name.
    #[arg(long)]
    id: Option<HexId>,
    /// Do not ask for a confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn list(client: &mut Client, output: Output) -> Result<()> {
    output::print_result(output, &deleted_topic::list(client).await?, list_text)
}

fn list_text(deleted: &DeletedTopics) -> String {
    let rows = deleted.topics.iter().map(|row| {
        let (deleted, expires) = (time(row.deleted_ms), time(row.expires_ms));
        [row.name.clone(), row.id.to_string(), row.partitions.to_string(), size(row.bytes), deleted, expires]
    });
    let table = output::table(["TOPIC", "ID", "PARTITIONS", "SIZE", "DELETED", "KEPT-UNTIL"], rows);
    match deleted.count - deleted.topics.len() {
        0 => table,
        others => format!("{table}\nThe cluster also keeps {}.\n", count(others, "other deleted topic")),
    }
}

/// Says which of the topics that were just deleted can be restored. Most clusters keep none and send no report, so a
/// missing report is not an error.
pub(super) async fn print_kept(client: &mut Client, deleted: &[MetadataResponseTopic]) -> Result<()> {
    let Ok((kept, history)) = deleted_topic::list_with_history(client).await else { return Ok(()) };
    let purge = history.map_or_else(
        || "removes them earlier".to_owned(),
        |history| {
            let time = odradek_admin::format_duration(history.longest_ms());
            format!("gives them up, but the backup's history keeps them for up to {time} even then")
        },
    );
    for topic in kept.topics.iter().filter(|kept| deleted.iter().any(|one| HexId(one.topic_id.as_u128()) == kept.id)) {
        let (name, expires) = (escaped(&topic.name), time(topic.expires_ms));
        output::print(&format!(
            "the bucket keeps the uploaded records of {name} until {expires}; `odradek topic restore {name}` brings them \
             back, and `odradek topic purge {name}` {purge}\n"
        ))?;
    }
    Ok(())
}

pub(super) async fn restore(client: &mut Client, output: Output, arguments: Restore) -> Result<()> {
    let Restore { topic: name, target, id, at, with_offsets, accept_loss, timeout } = arguments;
    let (target, timeout) = (target.unwrap_or_else(|| name.clone()), Duration::from_millis(timeout.unsigned_abs()));
    let id = match at {
        Some(at_ms) => deleted_topic::start_restore_at(client, &name, at_ms, &target, accept_loss).await?,
        None => deleted_topic::start_restore(client, &Selection { name, id }, &target, accept_loss).await?,
    };
    let started = Instant::now();
    let mut restored = wait_for_restore(client, &target, id, timeout, &describe_waiting(at)).await?;
    let mut found = wait_for_groups(client, id, timeout.saturating_sub(started.elapsed()).min(GROUPS_TIMEOUT)).await;
    client.await_partitions(&target, i32::try_from(restored.partitions.len().max(1))?).await;
    if with_offsets {
        for group in &mut found.groups {
            group.commit(client).await;
        }
    }
    let is_complete = found.problem.is_none() && found.groups.iter().all(|group| group.is_committed);
    restored.group_offsets = Some(found);
    output::print_result(output, &restored, restored_text)?;
    ensure!(
        is_complete || !with_offsets,
        "topic {target} was restored, but not all offsets; set them with `odradek group reset`"
    );
    Ok(())
}

/// The topic is restored by now, so a failure here only becomes the problem of the result.
async fn wait_for_groups(client: &mut Client, id: HexId, timeout: Duration) -> RestoredGroups {
    let (started, mut reported) = (Instant::now(), Instant::now());
    let problem = loop {
        match deleted_topic::restore_state(client, id).await {
            Ok(RestoreState::Done(RestoredTopic { group_offsets: Some(groups), .. })) => return groups,
            Err(error) if reported.elapsed() >= REPORT_TIMEOUT => break error.to_string(),
            Err(_) => {}
            Ok(_) => reported = Instant::now(),
        }
        if started.elapsed() >= timeout {
            break "the controller has not found them in time".to_owned();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    RestoredGroups { problem: Some(problem), ..RestoredGroups::default() }
}

/// How to go on after a timeout. A relative time would name another moment when the command is repeated.
fn describe_waiting(at_ms: Option<i64>) -> String {
    let moment = at_ms.map_or_default(|at_ms| format!(" with --at {}", format_time(at_ms)));
    format!(
        "repeat this command{moment} to wait longer. Once the restore has ended, the console's page Backup shows the offsets \
         of the groups"
    )
}

async fn wait_for_restore(
    client: &mut Client,
    name: &TopicName,
    id: HexId,
    timeout: Duration,
    advice: &str,
) -> Result<RestoredTopic> {
    let (started, mut reported, mut progress) = (Instant::now(), Instant::now(), Progress::default());
    loop {
        match deleted_topic::restore_state(client, id).await {
            Ok(RestoreState::Done(restored)) => return Ok(restored),
            Ok(RestoreState::Failed(reason)) => bail!("topic {name} was not restored: {reason}"),
            Ok(RestoreState::Hidden { is_done }) => bail!(
                "topic {name} was {}; the details need the Describe permission on the old and the new name",
                if is_done { "restored, but its missing records are unknown" } else { "not restored" }
            ),
            Ok(RestoreState::Running { stage, done, total, problem }) => {
                reported = Instant::now();
                progress.show_restore(&stage, done, total, problem.as_deref());
            }
            Err(error) => ensure!(
                reported.elapsed() < REPORT_TIMEOUT,
                "the outcome of the restore is unknown, so check it with `odradek topic describe {name}`: {error}"
            ),
        }
        ensure!(started.elapsed() < timeout, "topic {name} is not restored yet, but the cluster continues; {advice}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn restored_text(topic: &RestoredTopic) -> String {
    let extent = match (topic.recovery_point_ms.map(format_time), topic.losses.is_empty()) {
        (Some(moment), true) => format!("as of {moment}"),
        (Some(moment), false) => format!("as of {moment}, with losses"),
        (None, true) => "up to its last upload".to_owned(),
        (None, false) => "with losses".to_owned(),
    };
    let mut text = format!("restored topic {} {extent}\n\n", topic.name);
    let rows = topic
        .partitions
        .iter()
        .map(|row| [row.partition.to_string(), row.end_offset.to_string(), or_dash(row.uploaded_ms.map(time))]);
    text.push_str(&output::table(["PARTITION", "END", "LAST-UPLOAD"], rows));
    if !(1..MAX_REPORTED_PARTITIONS).contains(&topic.partitions.len()) {
        let _ = writeln!(text, "`odradek topic describe {}` shows the ends of all partitions.", topic.name);
    }
    if topic.recovery_point_ms.is_none() {
        let deleted = topic.deleted_ms.map_or_default(|time_ms| format!(" at {}", time(time_ms)));
        let _ = writeln!(
            text,
            "\nThe last records before the deletion{deleted} can be missing if the store failed, or if producers were still writing."
        );
    } else if let Some(deleted) = topic.deleted_ms.map(time) {
        let _ =
            writeln!(text, "\nThe records come from the topic that had the name then, and was deleted at {deleted}.");
    }
    if !topic.losses.is_empty() {
        text.push_str("\nSome uploaded records were given up, including:\n");
    }
    for loss in &topic.losses {
        let _ = writeln!(text, "  {}", escaped(loss));
    }
    if let Some(notice) = &topic.retention_notice {
        let _ = writeln!(text, "\n{}", escaped(notice).replace(". ", ".\n"));
    }
    text.extend(topic.group_offsets.as_ref().map(groups_text));
    text.push_str("The state of share groups (queues) does not return.\n");
    text
}

fn groups_text(found: &RestoredGroups) -> String {
    let moment = found.recovery_point_ms.map_or_default(|time_ms| format!(" at {}", time(time_ms)));
    let mut text = String::from("\n");
    if !found.groups.is_empty() {
        let rows = found.groups.iter().map(|row| {
            [row.group.clone(), if row.is_committed { "yes" } else { "no" }.to_owned(), joined(&row.offsets)]
        });
        let table = output::table(["GROUP", "COMMITTED", "OFFSETS"], rows);
        let _ = writeln!(text, "The groups had these offsets{moment}:\n\n{table}");
    } else if found.problem.is_none() {
        let _ = writeln!(text, "No group that you may describe had offsets{moment}.");
    }
    for group in found.groups.iter().filter(|group| !group.is_committed) {
        let command = group.reset_request().command().to_string();
        if let Some(error) = &group.error {
            let _ =
                writeln!(text, "The offsets of group {} were not committed: {}", escaped(&group.group), escaped(error));
        }
        let _ = writeln!(text, "To commit the offsets while the group has no members: {}", escaped(&command));
    }
    if let Some(problem) = &found.problem {
        let _ = writeln!(
            text,
            "Offsets of groups may be missing: {}. Set them with `odradek group reset`.",
            escaped(problem)
        );
    }
    text
}

pub(super) async fn purge(client: &mut Client, output: Output, arguments: Purge) -> Result<()> {
    let Purge { topic: name, id, yes } = arguments;
    let subject = match id {
        Some(id) => format!("the deleted topic {name} with id {id}"),
        None => format!("every deleted topic named {name}"),
    };
    let selection = Selection { name, id };
    // A wrong name is reported before the question.
    let (deleted, history) = deleted_topic::list_with_history(client).await?;
    deleted.find(&selection)?;
    let remains = odradek_admin::recoverability::after_purge(selection.name.as_str(), history);
    output::confirm(&format!("{remains} Purge {subject}?"), yes)?;
    deleted_topic::purge(client, &selection).await?;
    let result =
        json!({"purged": selection.name.as_str(), "id": id, "historyMs": history.map(BackupHistory::longest_ms)});
    output::print_result(output, &result, |_| format!("purged {subject}\n{remains}\n{}\n", deleted_topic::PURGE_DELAY))
}
