// SPDX-License-Identifier: Apache-2.0
//! The list of groups, also as a page of a topic.
mod group;
mod queue;
mod queues;

use axum::Extension;
use axum::extract::{Path, Query};
use maud::{Html, ToHtml, html};
use odradek_admin::overview::{Group, GroupList, Severity, Survey, Verdict};
use odradek_admin::queue::count_dead_letters;
use odradek_admin::topic_name;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::history::History;
use crate::html::{Column, Paging, Table, Tone, empty_state, link, live, search_form, status};
use crate::json::Json;
use crate::layout::{Page, Section, TopicTab};
use crate::measurements::{REFRESH_SECONDS, lag_records, lag_time, missing, optional};
use crate::order::{Criterion, Order};
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::{format, urls};

/// Groups on a page.
const PAGE_GROUPS: usize = 50;
/// Topics that a row names.
const SHOWN_TOPICS: usize = 2;

/// The columns by which groups are sorted. By progress, the worst verdict comes first.
const CRITERIA: [Criterion<Group>; 7] = [
    Criterion::number("progress", "Progress", |group| Some(-f64::from(group.verdicts.first()?.severity as u8))),
    Criterion::text("name", "Group", |group| Some(&group.name)),
    Criterion::number("lag-time", "Lag in time", |group| Some(group.lag_time?.ms as f64)),
    Criterion::number("lag", "Lag in records", |group| Some(group.lag? as f64)),
    Criterion::number("members", "Members", |group| Some(group.members.as_ref()?.len() as f64)),
    Criterion::text("state", "State", |group| Some(&group.state)),
    Criterion::text("type", "Type", |group| Some(&group.group_type)),
];

pub(crate) fn register(routes: &mut Routes) {
    routes.page("/groups", list_page);
    routes.page("/topics/{name}/groups", topic_page);
    let list = Operation::get("/groups", "listGroups", "Lists the groups with their lag.");
    routes.api(list.query::<SearchQuery>().returns::<GroupList>(), list_api);
    let of_topic = Operation::get("/topics/{name}/groups", "listTopicGroups", "Lists the groups that read a topic.");
    routes.api(of_topic.returns::<GroupList>(), topic_api);
    group::register(routes);
    queues::register(routes);
}

#[derive(Debug, Deserialize, JsonSchema)]
struct SearchQuery {
    /// Words that the name must contain.
    #[serde(default)]
    q: String,
}

#[derive(Debug, Deserialize)]
struct PageQuery {
    page: Option<usize>,
}

async fn read(caller: &Caller, history: &History, search: &str, topic: Option<&str>) -> Result<GroupList, Problem> {
    read_some(caller, history, search, topic, |_| {}).await
}

/// `select` removes groups before their lag in time is measured.
async fn read_some(
    caller: &Caller,
    history: &History,
    search: &str,
    topic: Option<&str>,
    select: fn(&mut Vec<Group>),
) -> Result<GroupList, Problem> {
    let mut client = caller.client().await?;
    let mut survey = Survey::new(&mut client);
    if let Some(topic) = topic {
        survey.topic_rights(&topic_name(topic)?).await?;
    }
    let mut list = survey.groups(search, topic).await?;
    select(&mut list.groups);
    let now = format::now_ms();
    history.measure_lag(&mut survey, &mut list.groups, now).await;
    count_dead_letters(&mut survey, &mut list.groups).await;
    survey.add_verdicts(&mut list.groups, now).await;
    Ok(list)
}

async fn list_api(
    caller: Caller,
    Extension(history): Extension<History>,
    Query(query): Query<SearchQuery>,
) -> Result<Json<GroupList>, Problem> {
    read(&caller, &history, &query.q, None).await.map(Json)
}

async fn topic_api(
    caller: Caller,
    Extension(history): Extension<History>,
    Path(name): Path<String>,
) -> Result<Json<GroupList>, Problem> {
    read(&caller, &history, "", Some(&name)).await.map(Json)
}

async fn list_page(
    caller: Caller,
    Extension(history): Extension<History>,
    Query(SearchQuery { q: search }): Query<SearchQuery>,
    Query(PageQuery { page }): Query<PageQuery>,
    Query(order): Query<Order>,
) -> Result<Page, Problem> {
    let mut list = read(&caller, &history, &search, None).await?;
    order.apply(&CRITERIA, &mut list.groups)?;
    let content = html! {
        (missing(&list.missing))
        @if !list.groups.is_empty() {
            (table(&list.groups, page, &order, &urls::with_query("/groups", &[("q", &search)]), true))
        } @else if search.trim().is_empty() {
            (empty_state("No groups", HOW_GROUPS_APPEAR))
        } @else {
            (empty_state("No group matches", "A group matches if its name has all words of the search."))
        }
    };
    Ok(Page::new(Section::Groups, "Groups").body(html! {
        (search_form("/groups", "Search groups", &search, "groups", order.field(&CRITERIA)))
        (live("groups", REFRESH_SECONDS, content))
    }))
}

const HOW_GROUPS_APPEAR: &str =
    "A group appears when a consumer joins it or commits an offset, if this account may describe the group.";

async fn topic_page(
    caller: Caller,
    Extension(history): Extension<History>,
    Path(name): Path<String>,
    Query(PageQuery { page }): Query<PageQuery>,
    Query(order): Query<Order>,
) -> Result<Page, Problem> {
    let mut list = read(&caller, &history, "", Some(&name)).await?;
    order.apply(&CRITERIA, &mut list.groups)?;
    let content = html! {
        (missing(&list.missing))
        @if list.groups.is_empty() {
            (empty_state("No group reads this topic", HOW_GROUPS_APPEAR))
        } @else {
            (table(&list.groups, page, &order, &urls::topic_page(&name, "groups"), false))
        }
    };
    let summary = crate::topic_summary::read(&mut *caller.client().await?, &name).await;
    Ok(Page::topic(&name, TopicTab::Groups).subtitle(summary.line).body(live("groups", REFRESH_SECONDS, content)))
}

fn tone(verdict: &Verdict) -> Tone {
    match verdict.severity {
        Severity::Error => Tone::Bad,
        Severity::Warning => Tone::Warning,
        Severity::Unknown => Tone::Neutral,
        Severity::Good => Tone::Good,
    }
}

/// The worst verdict of a group.
fn progress(group: &Group) -> Html {
    optional(group.verdicts.first().map(|worst| status(tone(worst), &worst.summary)))
}

/// One page of groups.
fn table(groups: &[Group], page: Option<usize>, order: &Order, url: &str, has_topics: bool) -> Html {
    let paging = Paging::new(page, PAGE_GROUPS, groups.len());
    let mut columns = vec![Column::long("Group"), Column::long("Progress")];
    columns.extend(["Lag in time", "Lag in records", "Members"].map(Column::number));
    columns.extend(["State", "Type"].map(Column::text));
    columns.extend(has_topics.then(|| Column::long("Topics")));
    let rows = groups[paging.range()].iter().map(|group| {
        let cells = [
            link(&urls::group(&group.name), &group.name),
            progress(group),
            lag_time(group.lag_time),
            lag_records(group.lag, group.lag_accuracy),
            optional(group.members.as_ref().map(|members| format::number(members.len()))),
            group.state.to_html(),
            group.group_type.to_html(),
        ];
        cells.into_iter().chain(has_topics.then(|| topics(group)))
    });
    let table = Table::new("Groups", columns).rows(rows).sort_links(order.links(&CRITERIA, url));
    html! { div { (table) (paging.links(&order.url(url), "group")) } }
}

fn topics(group: &Group) -> Html {
    let mut names: Vec<&str> = group.partitions.iter().map(|partition| partition.topic.as_str()).collect();
    names.dedup();
    let links = html! {
        @for (index, name) in names.iter().take(SHOWN_TOPICS).enumerate() {
            @if index > 0 { ", " }
            (link(&urls::topic_page(name, "groups"), name))
        }
        @if names.len() > SHOWN_TOPICS { span.muted { " and " (format::number(names.len() - SHOWN_TOPICS)) " more" } }
    };
    optional((!names.is_empty()).then_some(links))
}
