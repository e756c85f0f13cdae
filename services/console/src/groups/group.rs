// SPDX-License-Identifier: Apache-2.0
//! The page of one group: its lag now and over time, its partitions, members and settings.
use std::collections::{HashMap, HashSet};

use axum::Extension;
use axum::extract::{Query, State};
use maud::{Html, ToHtml, html};
use odradek_admin::acl::Operation as Right;
use odradek_admin::overview::{Group, GroupMember, PartitionLag, Survey, Verdict, format_partitions, format_tasks};
use odradek_admin::queue::count_dead_letters;
use odradek_admin::settings::Setting;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{queue, tone};
use crate::chart::{Chart, Unit};
use crate::history::{Curve, DAY_MS, HOUR_MS, History, LagCurves, MAX_SERIES};
use crate::html::{Column, Paging, Table, facts, figures, headline, link, live, message, owned_by, section, status};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::measurements::{REFRESH_SECONDS, lag_records, lag_time, missing, optional};
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use crate::{format, settings, urls};

/// Partitions on a page.
const PAGE_PARTITIONS: usize = 50;
/// Members in the table. The API has all.
const SHOWN_MEMBERS: usize = 200;

pub(super) fn register(routes: &mut Routes) {
    routes.page("/group", page);
    let describe = Operation::get("/group", "describeGroup", "Describes a group, its members and its lag.");
    routes.api(describe.query::<NameQuery>().returns::<Report>(), api);
    let history = Operation::get("/group/history", "readLagHistory", "Returns the lag of a group over time.");
    routes.api(history.query::<NameQuery>().query::<SpanQuery>().returns::<LagHistory>(), history_api);
}

#[derive(Debug, Deserialize, JsonSchema)]
struct NameQuery {
    /// Name of the group.
    name: String,
}

#[derive(Debug, Deserialize, JsonSchema)]
struct SpanQuery {
    /// How far back the history reaches. By default the shortest span that contains all samples.
    span: Option<Span>,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
enum Span {
    #[serde(rename = "15m")]
    QuarterHour,
    #[serde(rename = "1h")]
    Hour,
    #[serde(rename = "24h")]
    Day,
}

impl Span {
    const ALL: [Self; 3] = [Self::QuarterHour, Self::Hour, Self::Day];

    /// Its value in a URL, its label, and its milliseconds.
    fn parts(self) -> (&'static str, &'static str, i64) {
        match self {
            Self::QuarterHour => ("15m", "15 minutes", HOUR_MS / 4),
            Self::Hour => ("1h", "1 hour", HOUR_MS),
            Self::Day => ("24h", "24 hours", DAY_MS),
        }
    }
}

impl SpanQuery {
    fn milliseconds(&self, history: &History, now: i64) -> i64 {
        self.span.map_or_else(|| history.span(now), |span| span.parts().2)
    }
}

/// A group.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "GroupReport")]
struct Report {
    #[serde(flatten)]
    group: Group,
    /// The information that is missing from this result, and why.
    missing: Vec<String>,
    /// Empty for a classic group.
    settings: Vec<Setting>,
}

/// The lag of a group over time, in the topics that the account may describe.
///
/// Each value is the largest sample within 30 s (five minutes for the span `24h`), with seven significant digits.
#[derive(Debug, Serialize, JsonSchema)]
struct LagHistory {
    /// Pairs of a time in milliseconds since 1970 and the lag in records.
    records: Vec<(i64, f64)>,
    /// Pairs of a timestamp and the time lag, both in milliseconds.
    milliseconds: Vec<(i64, f64)>,
}

async fn read(caller: &Caller, history: &History, name: &str) -> Result<Report, Problem> {
    let mut client = caller.client().await?;
    let mut survey = Survey::new(&mut client);
    let mut group = survey.group(name).await?;
    let now = format::now_ms();
    history.measure_lag(&mut survey, std::slice::from_mut(&mut group), now).await;
    count_dead_letters(&mut survey, std::slice::from_mut(&mut group)).await;
    survey.add_verdicts(std::slice::from_mut(&mut group), now).await;
    let settings = survey.group_settings(&group).await?;
    Ok(Report { group, settings, missing: survey.missing().iter().cloned().chain(history.failure()).collect() })
}

async fn api(
    caller: Caller,
    Extension(history): Extension<History>,
    Query(query): Query<NameQuery>,
) -> Result<Json<Report>, Problem> {
    read(&caller, &history, &query.name).await.map(Json)
}

async fn history_api(
    caller: Caller,
    Extension(history): Extension<History>,
    Query(query): Query<NameQuery>,
    Query(span): Query<SpanQuery>,
) -> Result<Json<LagHistory>, Problem> {
    let group = Survey::new(&mut *caller.client().await?).group(&query.name).await?;
    let now = format::now_ms();
    let curves = history.lag(&group, now, span.milliseconds(&history, now)).unwrap_or_default();
    Ok(Json(LagHistory { records: curves.records.points, milliseconds: curves.milliseconds.points }))
}

async fn page(
    State(console): State<Console>,
    caller: Caller,
    Extension(history): Extension<History>,
    Query(NameQuery { name }): Query<NameQuery>,
    Query(span): Query<SpanQuery>,
    Query(super::PageQuery { page }): Query<super::PageQuery>,
) -> Result<Page, Problem> {
    let Report { group, missing: gaps, settings } = read(&caller, &history, &name).await?;
    let url = urls::with_query(&urls::group(&name), &[("span", span.span.map_or("", |span| span.parts().0))]);
    let content = html! {
        (verdicts(&group, console.options().no_records))
        (missing(&gaps))
        (key_figures(&group))
        @if let Some(rebalance) = group.rebalance.as_ref().filter(|rebalance| !rebalance.waits_for.is_empty()) {
            (section("The group waits", html! { @for sentence in &rebalance.waits_for { p { bdi { (sentence) } } } }))
        }
        @if !group.partitions.is_empty() {
            (charts(&group, &history, &span))
            (section("Partitions", partitions(&group, page, &url, console.options().no_records)))
        }
        (queue::dead_letters(&group, &settings, console.options().no_records))
        (section("Members", html! { (protocol(&group)) (members(&group)) }))
        @if !settings.is_empty() { (section("Settings", settings::table("Settings", &Vec::from_iter(&settings)))) }
    };
    let offers = |right| console.options().allow_changes && group.rights.allows(right);
    let actions = html! {
        @if group.is_queue() && offers(Right::AlterConfigs) {
            a.button href=(urls::group_page(&name, "change-settings")) { "Change settings" }
        }
        @if offers(Right::Read) { a.button href=(urls::group_page(&name, "reset")) { "Reset offsets" } }
        @if offers(Right::Delete) { a.button.danger href=(urls::group_page(&name, "delete")) { "Delete group" } }
    };
    let page = if group.is_queue() {
        Page::new(Section::Queues, &name).crumb("Queues", urls::QUEUES)
    } else {
        Page::new(Section::Groups, &name).crumb("Groups", "/groups")
    };
    // Without the resources the page only lacks this note. The forms read them again.
    let owner = console.group_owner(&name).await.ok().flatten();
    Ok(page.actions(actions).body(html! {
        @if let Some(owner) = owner {
            details {
                summary { "This group belongs to the resource " code { (owner.name) } }
                div.stack { (owned_by(&owner)) }
            }
        }
        (live("group", REFRESH_SECONDS, content))
    }))
}

fn key_figures(group: &Group) -> Html {
    let mut entries = match group.queue {
        Some(jobs) => queue::figures(jobs),
        None => vec![
            ("Lag in time", lag_time(group.lag_time)),
            ("Lag in records", lag_records(group.lag, group.lag_accuracy)),
        ],
    };
    entries.extend([
        ("Members", optional(group.members.as_ref().map(|members| format::number(members.len())))),
        ("State", group.state.to_html()),
        ("Coordinator", html! { "Broker " (group.coordinator) }),
    ]);
    figures(entries)
}

fn verdicts(group: &Group, hides_records: bool) -> Html {
    let Some(worst) = group.verdicts.first() else { return Html::default() };
    let example = |verdict: &Verdict| {
        let name = verdict.partition.as_ref()?;
        let one = group.partitions.iter().find(|one| one.topic == name.topic && one.partition == name.partition)?;
        let owner = group.members.iter().flatten().find(|member| member.partitions.contains(name));
        // The console shows only committed records.
        let unread = unread_url(one).filter(|_| !hides_records && one.first_unread.or(one.position()) < one.stable);
        Some(html! {
            "Partition " (one.topic) "-" (one.partition)
            @if let Some(member) = owner { ", read by " bdi { (member.client) } " on " (member.host) }
            @if let Some(url) = unread { ": " a href=(url) { "show the unread records" } }
        })
    };
    let details = html! {
        ul.problems {
            @for verdict in &group.verdicts {
                li.explains[verdict == worst] {
                    @if verdict != worst { h3 { (status(tone(verdict), &verdict.summary)) } }
                    p { (message(&verdict.explanation)) }
                    @if let Some(example) = example(verdict) { p { (example) } }
                }
            }
        }
    };
    headline(tone(worst), &worst.summary, details)
}

fn unread_url(partition: &PartitionLag) -> Option<String> {
    let from = partition.position().filter(|_| partition.lag > Some(0))?.to_string();
    let index = partition.partition.to_string();
    Some(urls::with_query(&urls::topic(&partition.topic), &[("partition", &index), ("from", &from)]))
}

fn charts(group: &Group, history: &History, span: &SpanQuery) -> Html {
    let now = format::now_ms();
    let span_ms = span.milliseconds(history, now);
    let curves = history.lag(group, now, span_ms);
    let has_history = curves.is_some();
    let LagCurves { records, milliseconds } = curves.unwrap_or_default();
    let chart = |id, title, unit, curve: Curve, value: Option<i64>| {
        Chart { id, title, unit, curve, now, span_ms }.ending_with(value.map(|value| value as f64))
    };
    html! {
        section {
            div.title {
                h2 { "History" }
                nav.actions.spans aria-label="Span of the charts" {
                    @for (value, label, ms) in Span::ALL.map(Span::parts) {
                        a.button.small href=(urls::with_query(&urls::group(&group.name), &[("span", value)]))
                            aria-current=[(ms == span_ms).then_some("true")] { (label) }
                    }
                }
            }
            div.columns {
                (chart("lag-time", "Lag in time", Unit::Milliseconds, milliseconds, group.lag_time.map(|time| time.ms)))
                (chart("lag-records", "Lag in records", Unit::Records, records, group.lag))
            }
            @if !has_history {
                p.hint {
                    "This group has no samples yet. The console takes one every 30 s, of the groups that its own \
                     account may describe, for at most " (format::number(MAX_SERIES)) " pairs of a group and a topic."
                }
            }
        }
    }
}

/// One page of the partitions. Those that are a minute behind come first, then those with an unknown lag.
fn partitions(group: &Group, page: Option<usize>, url: &str, hides_records: bool) -> Html {
    let mut owners: HashMap<(&str, i32), &GroupMember> = HashMap::new();
    for member in group.members.iter().flatten() {
        owners.extend(member.partitions.iter().map(|one| ((one.topic.as_str(), one.partition), member)));
    }
    let mut partitions: Vec<&PartitionLag> = group.partitions.iter().collect();
    partitions.sort_by_key(|partition| (!partition.is_lagging(), partition.lag.is_some()));
    let paging = Paging::new(page, PAGE_PARTITIONS, partitions.len());
    if group.is_queue() {
        return html! { div { (queue::partitions(&partitions[paging.range()])) (paging.links(url, "partition")) } };
    }
    let numbers = ["Partition", "Committed", "End", "Lag in records", "Lag in time"].map(Column::number);
    let columns = [Column::long("Topic")].into_iter().chain(numbers).chain([Column::long("Member")]);
    let rows = partitions[paging.range()].iter().map(|one| {
        let committed = one.committed.map(|offset| {
            html! {
                @if let Some(url) = unread_url(one).filter(|_| !hides_records) {
                    a href=(url) title="Show the unread records" { (offset) }
                } @else { (offset) }
            }
        });
        let owner = owners.get(&(one.topic.as_str(), one.partition));
        [
            link(&urls::topic_page(&one.topic, "partitions"), &one.topic),
            one.partition.to_html(),
            optional(committed),
            optional(one.end),
            lag_records(one.lag, one.accuracy()),
            lag_time(one.lag_time),
            optional(owner.map(|member| html! { bdi { (member.client) } " " span.muted { (member.host) } })),
        ]
    });
    html! { div { (Table::new("Partitions", columns).rows(rows)) (paging.links(url, "partition")) } }
}

fn protocol(group: &Group) -> Html {
    let mut entries = vec![("Group type", group.group_type.to_html())];
    entries.extend(group.assignor.as_ref().map(|assignor| ("Assignor", html! { bdi { (assignor) } })));
    if let Some(rebalance) = &group.rebalance {
        entries.push(("Group epoch", rebalance.group_epoch.to_html()));
        entries.push(("Assignment epoch", rebalance.assignment_epoch.to_html()));
    }
    let threads = group.members.iter().flatten().filter_map(|member| member.streams.as_ref());
    let processes: HashSet<_> = threads.map(|thread| &thread.process).collect();
    entries.extend((!processes.is_empty()).then(|| ("Processes", format::number(processes.len()).to_html())));
    facts(entries)
}

fn assignment(member: &GroupMember) -> Html {
    let consumer = member.consumer.as_ref();
    let [owned, target] = match &member.streams {
        Some(streams) => [&streams.tasks, &streams.target].map(|tasks| format_tasks(tasks)),
        None => [&member.partitions, consumer.map_or(&member.partitions, |consumer| &consumer.target)]
            .map(|partitions| format_partitions(partitions)),
    };
    html! {
        (optional(owned.as_deref()))
        @if target != owned { div.hint { "target " (target.as_deref().unwrap_or("empty")) } }
        @if let Some(regex) = consumer.and_then(|consumer| consumer.regex.as_ref()) {
            div.hint { "subscribed to " bdi.mono { (regex) } }
        }
    }
}

fn members(group: &Group) -> Html {
    let Some(members) = &group.members else { return html! { p.muted { "The members are unknown." } } };
    if members.is_empty() {
        return html! { p.muted { "The group has no members." } };
    }
    let owned = if members[0].streams.is_some() { "Tasks" } else { "Partitions" };
    let columns = ["Client", "Host", owned, "Member id"].map(Column::long);
    let rows = members.iter().take(SHOWN_MEMBERS).map(|member| {
        [
            html! { bdi { @if member.client.trim().is_empty() { "no client id" } @else { (member.client) } } },
            html! {
                (member.host)
                @if let Some(streams) = &member.streams {
                    div.hint { "process " bdi { (streams.process) } }
                    @if let Some(endpoint) = &streams.endpoint { div.hint { "queries at " bdi { (endpoint) } } }
                }
            },
            assignment(member),
            html! {
                bdi.mono.muted { (member.id) }
                @if let Some(instance) = &member.instance { div.hint { "static member " bdi { (instance) } } }
                @if let Some(epoch) = member.epoch {
                    div.hint {
                        @if let Some(protocol) = member.consumer.as_ref().and_then(|consumer| consumer.protocol) {
                            (protocol) " protocol, "
                        }
                        "epoch " (epoch)
                    }
                }
            },
        ]
    });
    html! {
        (Table::new("Members", columns).rows(rows).partial(members.len() > SHOWN_MEMBERS))
        @if members.len() > SHOWN_MEMBERS {
            p.muted { "The first " (SHOWN_MEMBERS) " of " (format::count(members.len(), "member")) }
        }
    }
}
