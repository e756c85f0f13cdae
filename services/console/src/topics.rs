// SPDX-License-Identifier: Apache-2.0
//! The list of topics, and a topic's pages Partitions and Settings.
mod order;
mod partitions;

use axum::Extension;
use axum::extract::{Path, Query, State};
use maud::{Html, ToHtml, html};
use odradek_admin::acl::Operation as Right;
use odradek_admin::overview::{Rows, Survey, TopicList, TopicSummary};
use odradek_admin::settings::{Setting, TIERING, topic_settings, value_of};
use odradek_admin::topic_name;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::history::History;
use crate::html::{Column, Paging, Table, Tone, badge, empty_state, link, live, message, notice, search_form, status};
use crate::json::Json;
use crate::layout::{Page, Section, TopicTab};
use crate::measurements::{REFRESH_SECONDS, missing, optional, rows};
use crate::order::Order;
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::settings::{self, SettingsQuery};
use crate::state::Console;
use crate::{format, html, topic_summary, urls};
use order::{CRITERIA, Show};

/// Topics on a page. Offsets and sizes are requested only for them, unless the list is sorted or filtered by figures.
const PAGE_TOPICS: usize = 50;
/// Groups that a row names.
const SHOWN_GROUPS: usize = 2;

pub(crate) fn register(routes: &mut Routes) {
    routes.page("/topics", list_page);
    routes.page("/topics/{name}/settings", settings_page);
    let list = Operation::get("/topics", "listTopics", "Lists topics, 50 per page.");
    routes.api(list.query::<ListQuery>().query::<Order>().returns::<TopicList>(), list_api);
    let settings = Operation::get("/topics/{name}/settings", "listTopicSettings", "Lists the settings of a topic.");
    routes.api(settings.returns::<Vec<Setting>>(), settings_api);
    partitions::register(routes);
}

#[derive(Debug, Deserialize, JsonSchema)]
struct ListQuery {
    /// Words that the name must contain.
    #[serde(default)]
    q: String,
    /// Page number, starting at 1.
    page: Option<usize>,
    /// Which topics to list.
    show: Option<Show>,
}

impl ListQuery {
    fn url(&self) -> String {
        urls::with_query("/topics", &[("q", &self.q), ("show", self.show.map_or("", Show::parameter))])
    }
}

async fn read_list(
    survey: &mut Survey<'_>,
    history: &History,
    query: &ListQuery,
    order: &Order,
) -> Result<TopicList, Problem> {
    let show = query.show.unwrap_or_default();
    let (page, needs_all) = (rows(query.page, PAGE_TOPICS), show != Show::All || !order.is_default(&CRITERIA));
    let mut list = survey.topics(&query.q, if needs_all { Rows::ALL } else { page }).await?;
    history.complete_topics(survey, &mut list.topics, format::now_ms()).await?;
    if needs_all {
        list.topics.retain(|topic| show.includes(topic));
        order.apply(&CRITERIA, &mut list.topics)?;
        list.total = list.topics.len();
        list.topics = list.topics.into_iter().skip(page.skip).take(page.limit).collect();
    }
    list.missing.extend(history.failure());
    Ok(list)
}

async fn list_api(
    caller: Caller,
    Extension(history): Extension<History>,
    Query(query): Query<ListQuery>,
    Query(order): Query<Order>,
) -> Result<Json<TopicList>, Problem> {
    read_list(&mut Survey::new(&mut *caller.client().await?), &history, &query, &order).await.map(Json)
}

async fn list_page(
    State(console): State<Console>,
    caller: Caller,
    Extension(history): Extension<History>,
    Query(mut query): Query<ListQuery>,
    Query(order): Query<Order>,
) -> Result<Page, Problem> {
    let mut client = caller.client().await?;
    let mut survey = Survey::new(&mut client);
    let mut list = read_list(&mut survey, &history, &query, &order).await?;
    // A page behind the end shows the last one.
    if list.topics.is_empty() && list.total > 0 {
        query.page = Some(list.total.div_ceil(PAGE_TOPICS));
        list = read_list(&mut survey, &history, &query, &order).await?;
    }
    let allows_changes = console.options().allow_changes;
    let may_create = allows_changes && survey.cluster_rights().await?.allows(Right::Create);
    let show = query.show.unwrap_or_default();
    let content = html! {
        (missing(&list.missing))
        @if !list.topics.is_empty() {
            div {
                (table(&list.topics, console.options().no_records).sort_links(order.links(&CRITERIA, &query.url())))
                (Paging::new(query.page, PAGE_TOPICS, list.total).links(&order.url(&query.url()), "topic"))
            }
        } @else if show != Show::All {
            (empty_state("No topic matches", html! { a href="/topics" { "Show all topics" } }))
        } @else if !query.q.trim().is_empty() {
            (empty_state("No topic matches", "A topic matches if its name has all words of the search."))
        } @else if caller.account().is_some() {
            (empty_state("No topics", "The cluster has no topic that this account may describe."))
        } @else {
            @let create = odradek_admin::Command::new("topic create").argument("orders");
            @let command = html::command_line(console.options(), create);
            (empty_state("No topics yet", html! { "Create one with " code { (command) } }))
        }
    };
    let actions = html! { @if may_create { a.button.primary href="/create-topic" { "Create topic" } } };
    Ok(Page::new(Section::Topics, "Topics").actions(actions).body(html! {
        (search_form("/topics", "Search topics", &query.q, "topics", order::controls(show, &order)))
        (live("topics", REFRESH_SECONDS, content))
        // Brokers report no right on a name that does not exist.
        @if allows_changes && !may_create {
            p.muted { "If an ACL allows this account a name or a prefix, it can " a href="/create-topic" { "create a topic" } "." }
        }
    }))
}

fn table(topics: &[TopicSummary], hides_records: bool) -> Table<'static> {
    let numbers = ["Partitions", "Replicas", "Records", "Size", "Records/s"].map(Column::number);
    let columns = [Column::long("Topic"), Column::text("State")].into_iter().chain(numbers);
    Table::new("Topics", columns.chain([Column::long("Groups")])).rows(topics.iter().map(|topic| {
        let url = if hides_records { urls::topic_page(&topic.name, "partitions") } else { urls::topic(&topic.name) };
        [
            html! { (link(&url, &topic.name)) @if topic.internal { " " (badge("internal")) } },
            state(topic),
            format::number(topic.partitions).to_html(),
            topic.replicas.to_html(),
            optional(topic.records.map(format::number)),
            size(topic),
            optional(topic.records_per_second.map(format::rate)),
            optional(topic.groups.as_deref().filter(|groups| !groups.is_empty()).map(|groups| readers(topic, groups))),
        ]
    }))
}

fn size(topic: &TopicSummary) -> Html {
    html! {
        (optional(topic.bytes.map(format::bytes)))
        @if let Some(tiered) = topic.tiered {
            " local " div.muted { (optional(tiered.remote_bytes.map(format::bytes))) " remote" }
        }
    }
}

fn state(topic: &TopicSummary) -> Html {
    match (topic.offline, topic.under_replicated) {
        (0, 0) => status(Tone::Good, "In sync"),
        (0, count) => status(Tone::Warning, format!("{} not in sync", format::number(count))),
        (count, _) => status(Tone::Bad, format!("{} without a leader", format::number(count))),
    }
}

fn readers(topic: &TopicSummary, groups: &[String]) -> Html {
    html! {
        @if groups.len() > SHOWN_GROUPS {
            a href=(urls::topic_page(&topic.name, "groups")) { (format::count(groups.len(), "group")) }
        } @else {
            @for (index, group) in groups.iter().enumerate() {
                @if index > 0 { ", " }
                (link(&urls::group(group), group))
            }
        }
    }
}

async fn settings_api(caller: Caller, Path(name): Path<String>) -> Result<Json<Vec<Setting>>, Problem> {
    settings::read(topic_settings(&mut *caller.client().await?, &topic_name(&name)?)).await.map(Json)
}

async fn settings_page(
    State(console): State<Console>,
    caller: Caller,
    Path(name): Path<String>,
    Query(query): Query<SettingsQuery>,
) -> Result<Page, Problem> {
    let topic = topic_name(&name)?;
    let mut client = caller.client().await?;
    let rights = Survey::new(&mut client).topic_rights(&topic).await?;
    let offers = |right| console.options().allow_changes && rights.allows(right);
    let summary = topic_summary::read(&mut client, &name).await;
    let found = settings::read(topic_settings(&mut client, &topic)).await;
    let value = |name| found.as_ref().ok().and_then(|found| value_of(found, name));
    let can_be_tiered = !topic.belongs_to_brokers()
        && value(TIERING).is_some_and(|enabled| enabled.eq_ignore_ascii_case("false"))
        && value("cleanup.policy").is_some_and(|policy| !policy.contains("compact"));
    let page = Page::topic(&name, TopicTab::Settings).subtitle(summary.line).actions(html! {
        @if offers(Right::AlterConfigs) {
            a.button href=(urls::topic_page(&name, "change-settings")) { "Change settings" }
            @if can_be_tiered { a.button href=(urls::topic_page(&name, "enable-tiering")) { "Enable tiered storage" } }
        }
        @if offers(Right::Delete) && !topic.belongs_to_brokers() {
            @if !summary.is_mirrored { a.button.danger href=(urls::topic_page(&name, "empty")) { "Empty topic" } }
            a.button.danger href=(urls::topic_page(&name, "delete")) { "Delete topic" }
        }
    });
    let found = match found {
        Ok(found) => found,
        Err(problem) => return Ok(page.status(problem.status).body(notice(Tone::Bad, message(&problem.detail)))),
    };
    Ok(page.body(html! {
        @if let Ok(Some(owner)) = console.topic_owner(&name).await {
            details {
                summary { "This topic belongs to the resource " code { (owner.name) } }
                div.stack { (html::owned_by(&owner)) }
            }
        }
        (settings::list(&found, &urls::topic_page(&name, "settings"), &query, "topic"))
    }))
}
