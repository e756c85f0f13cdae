// SPDX-License-Identifier: Apache-2.0
//! The page of the backup: its recovery point, its history, the deleted topics, and the latest restore of a topic.
use axum::extract::State;
use maud::{Html, ToHtml, html};
use odradek_admin::Command;
use odradek_admin::acl::Operation as Right;
use odradek_admin::backup::{self, BackupStatus, TopicRestore};
use odradek_admin::deleted_topic::{DeletedTopic, DeletedTopics};
use odradek_admin::overview::{Backup, BackupHistory, Survey};
use odradek_admin::restored_groups::RestoredGroups;

use crate::html::{Column, Table, Tone, ago, command, empty_state, facts, link, live, message, notice, section};
use crate::html::{status, time};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::measurements::{REFRESH_SECONDS, missing};
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use crate::{format, urls};

const NO_STORE: &str = "The brokers report no object store. On Kubernetes, set `spec.bucket` of the Cluster.";
const HOW_TO_ENABLE: &str = "The backup is off, so only tiered topics are in the bucket. To back up all topics, set \
                             `spec.backup` in the Cluster, or start `odradek dev` with `--all-topics`.";
const NO_HISTORY: &str = "The cluster keeps no history, so only the recovery point can be restored. `remote.log.backup.history.ms` sets its length.";

pub(crate) fn register(routes: &mut Routes) {
    routes.page(urls::BACKUP, page);
    let summary = "Reports the backup, its history, the deleted topics, and the latest restore of a topic.";
    routes.api(Operation::get(urls::BACKUP, "describeBackup", summary).returns::<BackupStatus>(), api);
}

async fn api(caller: Caller) -> Result<Json<BackupStatus>, Problem> {
    Ok(Json(backup::status(&mut *caller.client().await?).await?))
}

async fn page(State(console): State<Console>, caller: Caller) -> Result<Page, Problem> {
    let mut client = caller.client().await?;
    let found = backup::status(&mut client).await?;
    // Brokers do not report the permissions on a deleted topic, so the buttons depend only on the cluster's.
    let may_change = console.options().allow_changes
        && found.deleted.is_some()
        && Survey::new(&mut client).cluster_rights().await?.allows(Right::AlterConfigs);
    Ok(Page::new(Section::Backup, "Backup").body(html! {
        (live("backup", REFRESH_SECONDS, content(&found, may_change)))
        @if found.backup.is_some() { (command(console.options(), Command::new("backup status"))) }
    }))
}

fn content(found: &BackupStatus, may_change: bool) -> Html {
    if found.has_store == Some(false) {
        return empty_state("This cluster has no backup", message(NO_STORE));
    }
    let backup = found.backup.as_ref();
    html! {
        (missing(&found.missing))
        @if backup.is_some_and(|backup| !backup.enabled) { (notice(Tone::Neutral, message(HOW_TO_ENABLE))) }
        (summary(backup))
        @if let Some(restore) = &found.latest_restore { (section("Latest restore", latest_restore(restore))) }
        @if let Some(kept) = backup.and_then(|backup| backup.history) {
            (section("History", history(kept)))
        } @else if backup.is_some_and(|backup| backup.enabled) {
            (section("History", html! { p { (message(NO_HISTORY)) } }))
        }
        @if let Some(deleted) = &found.deleted { (section("Deleted topics", deleted_topics(deleted, may_change))) }
    }
}

/// The recovery point and the unprotected topics, which the start page shows too.
pub(crate) fn summary(backup: Option<&Backup>) -> Html {
    let Some(backup) = backup else {
        return notice(
            Tone::Warning,
            "The state of the backup is unknown, since the active controller has not reported it.",
        );
    };
    let recovery_point = match backup.recovery_point_ms {
        Some(time_ms) => html! { (ago(time_ms)) " " span.muted { "(a restore may lose later writes)" } },
        None => status(if backup.enabled { Tone::Warning } else { Tone::Neutral }, "unknown"),
    };
    let state = if backup.enabled { "enabled" } else { "off, except for tiered topics" };
    let mut entries = vec![("State", state.to_html()), ("Recovery point", recovery_point)];
    entries.extend(backup.lagging.as_ref().map(|lagging| ("Held back by", lagging.to_html())));
    entries.push(("Unprotected topics", backup.unprotected_summary().to_html()));
    facts(entries)
}

fn history(history: BackupHistory) -> Html {
    let unknown = || html! { span.muted { "not known yet" } };
    let cost =
        |bytes: i64| html! { "about " (format::bytes(bytes)) " " span.muted { "(stored only for the history)" } };
    html! {
        (facts([
            ("Length", history.length_summary().to_html()),
            ("Oldest moment", history.oldest_point_ms.map_or_else(unknown, time)),
            ("Snapshots", format::number(history.snapshots).to_html()),
            ("Cost", history.bytes.map_or_else(unknown, cost)),
        ]))
        p {
            code { "odradek topic restore NAME --at TIME --as NEW" }
            " creates a topic with the records of an earlier moment."
        }
    }
}

fn deleted_topics(deleted: &DeletedTopics, may_change: bool) -> Html {
    if deleted.count == 0 {
        return empty_state("No deleted topics", "A deleted topic appears here while the bucket keeps its records.");
    }
    let row = |topic: &DeletedTopic| {
        let id = topic.id.to_string();
        let url = |page| urls::deleted_topic_page(&topic.name, &id, page);
        let label = |verb| format!("{verb} {} with id {id}", topic.name);
        [
            html! { bdi { (topic.name) } div.muted.mono { (id) } },
            format::number(topic.partitions).to_html(),
            format::bytes(topic.bytes).to_html(),
            time(topic.deleted_ms),
            time(topic.expires_ms),
            html! {
                div.actions {
                    a.button.small href=(url("restore")) aria-label=(label("Restore")) { "Restore" }
                    a.button.small.danger href=(url("purge")) aria-label=(label("Purge")) { "Purge" }
                }
            },
        ]
    };
    let (numbers, times) = (["Partitions", "Size"].map(Column::number), ["Deleted", "Kept until"].map(Column::text));
    // A table leaves out the cells for which it has no column.
    let actions = may_change.then(|| Column::text("Actions").unsorted());
    let columns = [Column::long("Topic")].into_iter().chain(numbers).chain(times).chain(actions);
    let others = deleted.count.saturating_sub(deleted.topics.len());
    html! {
        @if !deleted.topics.is_empty() {
            (Table::new("Deleted topics", columns).rows(deleted.topics.iter().map(row)).partial(others > 0))
        }
        @if others > 0 {
            p.muted {
                "The list leaves out " (format::count(others, "deleted topic")) ". It shows the 100 latest deletions "
                "among the topics that this account may describe."
            }
        }
    }
}

fn latest_restore(restore: &TopicRestore) -> Html {
    let TopicRestore { done, total, .. } = *restore;
    let is_done = restore.stage == "Done";
    let state = match restore.stage.as_str() {
        "Done" if restore.name.is_none() => status(Tone::Neutral, "restored, but its losses are hidden"),
        "Done" if restore.losses.is_empty() => status(Tone::Good, "restored"),
        "Done" => status(Tone::Warning, "restored with losses"),
        "Failed" => status(Tone::Bad, "failed"),
        _ if restore.problem.is_some() => status(Tone::Warning, "blocked, and being retried"),
        _ => status(Tone::Neutral, "running"),
    };
    let topic = match &restore.name {
        Some(name) if is_done => link(&urls::topic_page(name, "partitions"), name),
        Some(name) => html! { bdi { (name) } },
        None => html! { span.muted { "hidden; the details need the Describe permission on the old and the new name" } },
    };
    let mut entries = vec![("Topic", topic), ("State", state)];
    let progress = match restore.stage.as_str() {
        "Copying" => Some(format!("{} of {} copied", format::bytes(done), format::bytes(total))),
        "Downloading" => Some(format!("{} of {} downloaded", format::number(done), format::count(total, "partition"))),
        _ => None,
    };
    if let Some(text) = progress.filter(|_| total > 0) {
        entries.push(("Progress", html! { progress value=(done) max=(total) aria-label="Progress" {} " " (text) }));
    }
    entries.extend(restore.problem.as_ref().map(|problem| ("Problem", message(problem))));
    if is_done && restore.name.is_some() {
        let extent = html! {
            @if let Some(time_ms) = restore.recovery_point_ms { "as of " (time(time_ms)) }
            @else { "up to the last upload of the deleted topic" }
        };
        entries.push(("Records", extent));
        entries.extend(restore.retention_notice.as_ref().map(|notice| ("Retention", message(notice))));
        entries.extend(restore.group_offsets.as_ref().map(|found| ("Offsets of groups", group_offsets(found))));
        entries
            .push(("Next step", "Check the offsets of the topic's groups before you start their consumers.".to_html()));
    }
    if !restore.losses.is_empty() {
        entries.push(("Losses include", html! { @for loss in &restore.losses { p { (loss) } } }));
    }
    facts(entries)
}

fn group_offsets(found: &RestoredGroups) -> Html {
    html! {
        @if let Some(time_ms) = found.recovery_point_ms.filter(|_| !found.groups.is_empty()) {
            p { "These commands commit the offsets that the groups had at " (time(time_ms)) ":" }
        }
        @for group in &found.groups { p { code { (group.reset_request().command().to_string()) } } }
        @if let Some(problem) = &found.problem { p { "Groups may be missing: " (problem) "." } }
        @else if found.groups.is_empty() { "No group that this account may describe had offsets." }
    }
}

#[cfg(test)]
mod tests {
    use odradek_admin::deleted_topic::HexId;

    use super::*;

    const HOSTILE: &str = "\"><script>";

    fn restore(stage: &str) -> TopicRestore {
        TopicRestore {
            id: HexId(1),
            name: Some(HOSTILE.to_owned()),
            stage: stage.to_owned(),
            done: 1024,
            total: 4096,
            problem: None,
            losses: Vec::new(),
            recovery_point_ms: None,
            retention_notice: None,
            group_offsets: None,
        }
    }

    #[test]
    fn an_unreported_backup_looks_neither_complete_nor_absent() {
        let text = content(&BackupStatus::default(), true).into_string();
        assert!(text.contains("unknown"), "{text}");
        assert!(
            ["Unprotected", "No deleted topics", "no backup", "no history"].iter().all(|it| !text.contains(it)),
            "{text}"
        );
        assert!(
            content(&BackupStatus { has_store: Some(false), ..BackupStatus::default() }, true)
                .into_string()
                .contains("no backup")
        );
    }

    #[test]
    fn the_page_shows_the_whole_report_as_text() {
        let hostile = || HOSTILE.to_owned();
        let history = BackupHistory {
            length_ms: 86_400_000,
            sparse_length_ms: None,
            oldest_point_ms: Some(1000),
            snapshots: 1288,
            bytes: Some(1536),
        };
        let backup = Backup {
            enabled: true,
            lagging: Some(hostile()),
            unprotected_topics: vec![hostile()],
            history: Some(history),
            ..Backup::default()
        };
        let topic =
            DeletedTopic { name: hostile(), id: HexId(7), partitions: 1, bytes: 0, deleted_ms: 0, expires_ms: 0 };
        let found = BackupStatus {
            has_store: Some(true),
            backup: Some(backup),
            deleted: Some(DeletedTopics { count: 3, topics: vec![topic] }),
            latest_restore: Some(TopicRestore { problem: Some(hostile()), losses: vec![hostile()], ..restore("Done") }),
            missing: Vec::new(),
        };
        let text = content(&found, false).into_string();
        assert_eq!(text.matches("&quot;&gt;&lt;script&gt;").count(), 6, "{text}");
        for expected in [">1 d<", "1970-01-01 00:00:01 UTC", "1,288", "about 1.5 KiB", "leaves out 2 deleted topics"] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert!(!text.contains("/backup/purge"), "{text}");
        let text = content(&found, true).into_string();
        let url = format!("/backup/purge?name=%22%3E%3Cscript%3E&amp;id={}", HexId(7));
        assert!(text.contains(&url) && !text.contains("<script"), "{text}");
    }

    #[test]
    fn only_a_complete_restore_looks_good() {
        let reason = || "no space".to_owned();
        for (restore, expected) in [
            (restore("Copying"), "1.0 KiB of 4.0 KiB copied"),
            (restore("Downloading"), "1,024 of 4,096 partitions"),
            (TopicRestore { problem: Some(reason()), ..restore("Copying") }, "blocked"),
            (TopicRestore { problem: Some(reason()), ..restore("Failed") }, "No space."),
            (TopicRestore { losses: vec![reason()], ..restore("Done") }, "with losses"),
            (TopicRestore { name: None, ..restore("Done") }, "losses are hidden"),
        ] {
            let text = latest_restore(&restore).into_string();
            assert!(text.contains(expected) && !text.contains("status good"), "{text}");
        }
        assert!(latest_restore(&restore("Done")).into_string().contains("status good"));
    }
}
