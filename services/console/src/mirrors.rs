// SPDX-License-Identifier: Apache-2.0
//! The mirrors of the cluster: a list of all, and a page for each. The pages change nothing, and show the commands that do. The
//! names of groups and parts of the problems come from the source, which is untrusted.
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, ToHtml, html};
use odradek_admin::Command;
use odradek_admin::mirror::{self, MirrorProblemView, MirrorView, MirroredTopicView};
use serde::Deserialize;

use crate::html::{
    Column, Paging, Table, Tone, badge, command, command_line, copyable, empty_state, facts, figures, link, live,
    message, notice, section, status,
};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::measurements::{REFRESH_SECONDS, optional};
use crate::options::Options;
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use crate::{format, urls};

/// Topics on a page.
const PAGE_TOPICS: usize = 50;
/// A lost permission gives each topic the same problem, so more lines would only push the topics off the screen.
const MAX_PROBLEMS: usize = 10;

pub(crate) fn register(routes: &mut Routes) {
    routes.page(urls::MIRRORS, list_page);
    routes.page("/mirror", mirror_page);
    let list = Operation::get(urls::MIRRORS, "listMirrors", "Lists the mirrors with their topics and groups.");
    routes.api(list.returns::<Vec<MirrorView>>(), list_api);
    let one = Operation::get("/mirror", "describeMirror", "Describes a mirror.");
    routes.api(one.query::<MirrorName>().returns::<MirrorView>(), mirror_api);
}

#[derive(Debug, Deserialize, schemars::JsonSchema)]
struct MirrorName {
    /// The name of the mirror.
    name: String,
}

#[derive(Debug, Deserialize)]
struct PageQuery {
    page: Option<usize>,
}

#[derive(Debug, Deserialize)]
struct ListQuery {
    /// Leads to the mirror that keeps this topic read-only. The topic's own pages do not know the mirror's name.
    topic: Option<String>,
}

async fn list_api(caller: Caller) -> Result<Json<Vec<MirrorView>>, Problem> {
    Ok(Json(mirror::list(&mut *caller.client().await?).await?))
}

async fn mirror_api(caller: Caller, Query(query): Query<MirrorName>) -> Result<Json<MirrorView>, Problem> {
    read(&caller, &query.name).await.map(Json)
}

async fn read(caller: &Caller, name: &str) -> Result<MirrorView, Problem> {
    let found = mirror::describe(&mut *caller.client().await?, name).await?;
    found.ok_or_else(|| Problem::not_found(format!("mirror {name} does not exist; the page Mirrors lists all mirrors")))
}

async fn list_page(
    State(console): State<Console>,
    caller: Caller,
    Query(query): Query<ListQuery>,
) -> Result<Response, Problem> {
    let page = Page::new(Section::Mirrors, "Mirrors");
    let listed = mirror::list(&mut *caller.client().await?).await;
    let mirrors = match listed {
        Err(error) if error.is_unsupported() => {
            let explanation = "Only Odradek has mirrors. Open the console of the cluster that receives the copy.";
            return Ok(page.body(empty_state("These brokers have no mirrors", explanation)).into_response());
        }
        Err(error) if error.is_denied() => {
            let explanation = "This page needs the Describe permission on the cluster.";
            return Ok(page.body(notice(Tone::Neutral, explanation)).into_response());
        }
        listed => listed?,
    };
    let keeps = |mirror: &&MirrorView, name: &str| mirror.topic(name).is_some_and(|topic| topic.is_read_only);
    if let Some(mirror) = query.topic.and_then(|name| mirrors.iter().find(|mirror| keeps(mirror, &name))) {
        return Ok(Redirect::to(&urls::mirror(&mirror.name)).into_response());
    }
    let mut columns = vec![Column::long("Mirror"), Column::text("State")];
    columns.extend(["Age of the sync point", "Lag", "Read-only topics", "Problems"].map(Column::number));
    columns.push(Column::long("Source"));
    let content = html! {
        @if mirrors.is_empty() {
            (empty_state("No mirrors", html! {
                p { "A mirror copies topics and the offsets of their groups from another cluster. Each record keeps its offset." }
                p { "Create one with " code { "odradek mirror create" } ", or on Kubernetes with a " code { "Mirror" } "." }
            }))
        } @else {
            (Table::new("Mirrors", columns).rows(mirrors.iter().map(mirror_row)))
            p.muted { "Everything that the source had committed before the sync point is here too." }
        }
    };
    let body =
        html! { (live("mirrors", REFRESH_SECONDS, content)) (command(console.options(), Command::new("mirror list"))) };
    Ok(page.body(body).into_response())
}

async fn mirror_page(
    State(console): State<Console>,
    caller: Caller,
    Query(MirrorName { name }): Query<MirrorName>,
    Query(query): Query<PageQuery>,
) -> Result<Page, Problem> {
    let mirror = read(&caller, &name).await?;
    Ok(Page::new(Section::Mirrors, name).crumb("Mirrors", urls::MIRRORS).body(html! {
        (live("mirror", REFRESH_SECONDS, details(&mirror, query.page)))
        (commands(console.options(), &mirror))
    }))
}

fn mirror_row(mirror: &MirrorView) -> [Html; 7] {
    let problems = mirror.all_problems().count();
    [
        link(&urls::mirror(&mirror.name), &mirror.name),
        state(mirror),
        optional(mirror.sync_point_age_ms.map(format::duration)),
        optional(mirror.lag().map(format::number)),
        format::number(read_only_topics(mirror)).to_html(),
        optional((mirror.has_progress || problems > 0).then(|| format::number(problems))),
        names(&mirror.bootstrap),
    ]
}

fn read_only_topics(mirror: &MirrorView) -> usize {
    mirror.topics.iter().filter(|topic| topic.is_read_only).count()
}

fn state(mirror: &MirrorView) -> Html {
    let (tone, text) = if mirror.id.is_none() {
        (Tone::Warning, "Deleted")
    } else if mirror.all_problems().any(|(_, problem)| problem.is_failure) {
        (Tone::Bad, "Failed")
    } else if mirror.is_paused {
        (Tone::Warning, "Paused")
    } else if read_only_topics(mirror) == 0 && mirror.topics.iter().any(MirroredTopicView::has_ended) {
        (Tone::Neutral, "Ended")
    } else if mirror.is_stalled() {
        (Tone::Warning, "Stalled")
    } else if !mirror.has_progress {
        (Tone::Neutral, "Unknown")
    } else if mirror.is_caught_up() {
        (Tone::Good, "Caught up")
    } else if mirror.active_topics().next().is_none() {
        (Tone::Neutral, "No topics")
    } else {
        (Tone::Neutral, "Copying")
    };
    status(tone, text)
}

fn details(mirror: &MirrorView, page: Option<usize>) -> Html {
    let summary = [
        ("State", state(mirror)),
        ("Age of the sync point", optional(mirror.sync_point_age_ms.map(format::duration))),
        ("Lag", optional(mirror.lag().map(format::number))),
        ("Read-only topics", format::number(read_only_topics(mirror)).to_html()),
    ];
    html! {
        @if mirror.id.is_none() {
            (notice(Tone::Warning, "This mirror was deleted. Its topics stay read-only until you fail them over or delete them."))
        } @else if !mirror.has_progress {
            (notice(Tone::Neutral, "The active controller has not reported the progress yet, so problems may be missing."))
        }
        (figures(summary))
        (problems(mirror))
        @if mirror.id.is_some() { div.card { (settings(mirror)) } }
        (section("Topics", topics(mirror, page)))
        @if !mirror.groups.is_empty() { (section("Groups", groups(mirror))) }
    }
}

fn settings(mirror: &MirrorView) -> Html {
    let patterns = |include: &[String], exclude: &[String]| {
        html! { (names(include)) @if !exclude.is_empty() { span.muted { " except " } (names(exclude)) } }
    };
    let limit = mirror.bytes_per_second.map(|bytes| format!("{}/s for each broker", format::bytes(bytes)));
    facts([
        ("Source", html! { (names(&mirror.bootstrap)) @if mirror.tls { " " (badge("TLS")) } }),
        ("Login", mirror.authentication.to_html()),
        ("Cluster id of the source", names(mirror.source_cluster_id.as_slice())),
        ("Topics", patterns(&mirror.topics_include, &mirror.topics_exclude)),
        ("Groups", patterns(&mirror.groups_include, &mirror.groups_exclude)),
        ("Limit", optional(limit)),
        ("Id of the mirror", html! { span.mono { (optional(mirror.id.as_deref())) } }),
    ])
}

fn names(names: &[String]) -> Html {
    let list = html! { @for (index, name) in names.iter().enumerate() { @if index > 0 { ", " } bdi { (name) } } };
    optional((!names.is_empty()).then_some(list))
}

/// The most serious problems. Their messages contain the next steps.
fn problems(mirror: &MirrorView) -> Html {
    let mut all: Vec<_> = mirror.all_problems().collect();
    if all.is_empty() {
        return Html::default();
    }
    all.sort_by_key(|(_, problem)| (!problem.is_failure, problem.is_warning));
    let row = |(topic, problem): &(Option<&MirroredTopicView>, &MirrorProblemView)| {
        let place = html! {
            @if let Some(topic) = topic { bdi { (topic.name) } } @else { "The mirror" }
            @if let Some(partition) = problem.partition { div.hint { "Partition " (partition) } }
        };
        [place, reason(problem), html! { bdi { (message(&problem.message)) } }]
    };
    let columns = [Column::long("Concerns"), Column::text("Reason"), Column::long("Cause and next step")];
    let content = html! {
        (Table::new("Problems", columns).rows(all.iter().take(MAX_PROBLEMS).map(row)))
        @if all.len() > MAX_PROBLEMS {
            p.muted { "These are the most serious of " (format::count(all.len(), "problem")) ". The topics show the others." }
        }
    };
    section("Problems", content)
}

fn reason(problem: &MirrorProblemView) -> Html {
    status(if problem.is_failure { Tone::Bad } else { Tone::Warning }, &problem.reason)
}

fn topics(mirror: &MirrorView, page: Option<usize>) -> Html {
    if mirror.topics.is_empty() {
        return empty_state("No topics", "A topic appears once the source lists it, if it matches the patterns.");
    }
    let row = |topic: &MirroredTopicView| {
        let exists = topic.is_read_only || topic.has_ended();
        [
            html! { @if exists { (link(&urls::topic_page(&topic.name, "partitions"), &topic.name)) } @else { bdi { (topic.name) } } },
            html! {
                (status(if topic.is_caught_up() { Tone::Good } else { Tone::Neutral }, &topic.state))
                @if let Some(cause) = &topic.waits_for { div.hint { bdi { (message(cause)) } } }
                @if topic.is_read_only && mirror.has_progress && !topic.is_in_sync_point {
                    div.hint { "The sync point does not cover this topic." }
                }
                @if let Some(problem) = topic.problems.first() {
                    div { (reason(problem)) }
                    div.hint { bdi { (message(&problem.message)) } }
                }
            },
            format::number(topic.partitions).to_html(),
            optional(topic.lag.filter(|_| topic.is_read_only).map(format::number)),
        ]
    };
    let paging = Paging::new(page, PAGE_TOPICS, mirror.topics.len());
    let columns = [Column::long("Topic"), Column::long("State"), Column::number("Partitions"), Column::number("Lag")];
    let table = Table::new("Topics", columns).partial(mirror.topics.len() > PAGE_TOPICS);
    let table = table.rows(mirror.topics[paging.range()].iter().map(row));
    html! { div { (table) (paging.links(&urls::mirror(&mirror.name), "topic")) } }
}

/// Lists only the groups that need attention, since the page Groups has the copied ones.
fn groups(mirror: &MirrorView) -> Html {
    let rows = mirror.groups.iter().filter_map(|group| {
        let name = html! { bdi { (group.name) } @if group.is_share_group { " " (badge("share group")) } };
        Some([name, html! { bdi { (message(group.not_copied.as_ref()?)) } }])
    });
    let rows: Vec<_> = rows.collect();
    html! {
        p { "The last copy has stored all offsets of " (format::count(mirror.groups.len() - rows.len(), "listed group")) "." }
        @if !rows.is_empty() {
            (Table::new("Groups that were not copied", ["Group", "Why it was not copied"].map(Column::long)).rows(rows))
        }
    }
}

fn commands(options: &Options, mirror: &MirrorView) -> Html {
    let of_mirror = |subcommand| Command::new(subcommand).argument(&mirror.name);
    html! {
        @if read_only_topics(mirror) > 0 {
            (section("Make the topics writable", html! {
                div.stack {
                    @if mirror.id.is_some() {
                        p { "A promotion loses nothing, because it waits until the topics are complete. Stop the source's producers first." }
                        (copyable("Promote all topics", command_line(options, of_mirror("mirror promote"))))
                    }
                    p { "A failover does not need the source. It loses the records that were not copied yet, and cannot be undone." }
                    (copyable("Fail all topics over", command_line(options, of_mirror("mirror failover"))))
                }
            }))
        }
        (command(options, of_mirror("mirror describe")))
    }
}

#[cfg(test)]
mod tests {
    use odradek_wire::messages::{
        MirrorDescription, MirrorProblem, MirroredGroupDescription, MirroredTopicDescription,
    };

    use super::*;

    #[test]
    fn all_text_from_the_source_is_escaped() {
        let text = |place: &str| format!("1<img {place}>").into();
        let problem = |place| MirrorProblem { reason: "Diverged".into(), message: text(place), partition: 3 };
        let topic = MirroredTopicDescription {
            name: text("topic"),
            state: MirroredTopicDescription::PROMOTING.into(),
            waits_for: text("wait"),
            problems: vec![problem("partition")],
            ..MirroredTopicDescription::default()
        };
        let group = MirroredGroupDescription { name: text("group"), not_copied: text("why"), ..Default::default() };
        let mut mirror = MirrorView::from(MirrorDescription {
            source_cluster_id: text("cluster"),
            problems: vec![problem("mirror")],
            topics: vec![topic],
            groups: vec![group],
            ..MirrorDescription::default()
        });
        mirror.id = Some("id".to_owned());
        let page = details(&mirror, None).into_string();
        assert!(!page.contains("<img") && page.contains(">Failed<"), "{page}");
        for place in ["topic", "wait", "partition", "group", "why", "cluster", "mirror"] {
            assert!(page.contains(&format!("&lt;img {place}&gt;")), "{place}: {page}");
        }
    }
}
