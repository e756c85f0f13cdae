// SPDX-License-Identifier: Apache-2.0
//! The start page. It shows whether the cluster is healthy, and otherwise what is wrong, since when, and what to do
//! next.
use axum::Extension;
use axum::extract::State;
use maud::{Html, ToHtml, html};
use odradek_admin::acl::Operation as Right;
use odradek_admin::overview::{self, BlockingTransaction, BrokerState, Health, LagAccuracy, LagTime, Since, Survey};
use schemars::JsonSchema;
use serde::Serialize;

use crate::chart::{Chart, Unit};
use crate::hidden_partitions::{hide_all_partitions, hide_partitions};
use crate::history::History;
use crate::html::{Column, Table, Tone, ago, facts, figures, headline, link, live, message, notice, section, status};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::measurements::{REFRESH_SECONDS, lag_records, lag_time, long_transactions, missing, optional, start};
use crate::platform::{ClusterStatus, Condition};
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use crate::{backup, brokers, format, urls};

/// Lagging groups on the page. The list of groups has all.
const SHOWN_GROUPS: usize = 5;

pub(crate) fn register(routes: &mut Routes) {
    routes.page("/", page);
    let operation = Operation::get("/health", "describeHealth", "Reports the problems of the cluster.");
    routes.api(operation.returns::<Report>(), api);
}

/// The health of the cluster.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "HealthReport")]
struct Report {
    #[serde(flatten)]
    health: Health,
    /// Groups that were at least a minute behind in the last sample, sorted by time lag, largest first.
    lagging_groups: Vec<LaggingGroup>,
    /// Transactions that have held up consumers for at least 10 s, the oldest first.
    transactions: Vec<BlockingTransaction>,
    /// The status of the `Cluster` resource, on Kubernetes.
    kubernetes: Option<ClusterStatus>,
}

/// A group that does not keep up.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct LaggingGroup {
    /// Its name.
    name: String,
    /// The time since which the group has been behind.
    since: Since,
    /// Its lag in records.
    lag: Option<i64>,
    /// How `lag` relates to the true number.
    lag_accuracy: LagAccuracy,
    /// The age of its oldest unread record.
    lag_time: Option<LagTime>,
}

async fn read(console: &Console, caller: &Caller, history: &History) -> Result<Report, Problem> {
    let mut client = caller.client().await?;
    let mut survey = Survey::new(&mut client);
    let (health, kubernetes) = tokio::join!(survey.health(), console.cluster_status());
    let mut health = health?;
    history.complete_health(&mut health, format::now_ms());
    let lagging = history.lagging_groups(&mut survey, &health).await?;
    let kubernetes = match kubernetes {
        Ok(Some(status)) if survey.cluster_rights().await?.allows(Right::Describe) => {
            Some(hide_partitions(&mut survey, status).await?)
        }
        Ok(status) => status.map(without_messages),
        Err(cause) => {
            health.missing.push(format!("The status on Kubernetes is missing: {cause}."));
            None
        }
    };
    let transactions = survey.long_transactions(None, format::now_ms()).await;
    let lagging = lagging.into_iter().map(|(name, since, total)| LaggingGroup {
        name,
        since,
        lag: total.records(),
        lag_accuracy: total.accuracy(),
        lag_time: total.time(),
    });
    Ok(Report { health, lagging_groups: lagging.collect(), transactions, kubernetes })
}

/// The operator's messages can name any topic, so they are for accounts that may describe the cluster.
fn without_messages(mut status: ClusterStatus) -> ClusterStatus {
    status.message = "the operator's messages need the Describe permission on the cluster".into();
    status.rebalance = None;
    status.balancing = None;
    status.conditions.iter_mut().for_each(|condition| condition.message.clear());
    status
}

async fn api(
    State(console): State<Console>,
    caller: Caller,
    Extension(history): Extension<History>,
) -> Result<Json<Report>, Problem> {
    read(&console, &caller, &history).await.map(Json)
}

async fn page(State(console): State<Console>, caller: Caller, Extension(history): Extension<History>) -> Page {
    let page = Page::new(Section::Health, "Health");
    match read(&console, &caller, &history).await {
        Ok(report) => {
            page.body(live("health", REFRESH_SECONDS, content(&report, &history, &first_step(&console, &caller))))
        }
        // The page stays live, so it shows when the cluster is back.
        Err(problem) => {
            let status = console.cluster_status().await.ok().flatten();
            let status = status.map(if caller.account().is_some() { without_messages } else { hide_all_partitions });
            let cause = html! { p { (message(&problem.detail)) } };
            let content = html! {
                (headline(Tone::Bad, "The console cannot reach the cluster", cause))
                @if let Some(status) = &status { (kubernetes(status)) }
            };
            page.status(problem.status).body(live("health", REFRESH_SECONDS, content))
        }
    }
}

/// For a cluster without topics. With a login, the account may only lack the permission to see them.
fn first_step(console: &Console, caller: &Caller) -> Html {
    let create = odradek_admin::Command::new("topic create").argument("orders");
    let steps = html! {
        p { "Create the first one with " code { (crate::html::command_line(console.options(), create)) } }
        p { "Or explore a small shop with live orders: " code { "odradek dev --demo" } }
        @if console.options().allow_changes { div.actions { a.button.primary href="/create-topic" { "Create topic" } } }
    };
    html! { @if caller.account().is_none() { (crate::html::empty_state("No topics yet", steps)) } }
}

fn content(report: &Report, history: &History, first_step: &Html) -> Html {
    let Report { health, lagging_groups, transactions, kubernetes: status } = report;
    let now = format::now_ms();
    let span_ms = history.span(now);
    let up = health.brokers.iter().filter(|broker| broker.state == BrokerState::Up).count();
    let needs_attention = |status: &&ClusterStatus| {
        status.ready != Some(true) || status.conditions.iter().any(|condition| condition.ok == Some(false))
    };
    html! {
        (verdict(health))
        (long_transactions(transactions))
        (missing(&health.missing))
        @if health.topic_names.iter().all(|name| name.starts_with("__")) { (first_step) }
        (figures([
            ("Brokers", html! { (up) " " span.muted { "of " (health.brokers.len()) " up" } }),
            ("Topics", format::number(health.topics).to_html()),
            ("Partitions", format::number(health.partitions).to_html()),
            ("Records/s", optional(health.records_per_second.map(format::rate))),
        ]))
        @if let Some(status) = status.as_ref().filter(needs_attention) { (kubernetes(status)) }
        @if !lagging_groups.is_empty() { (lagging(lagging_groups, now)) }
        (section("Brokers", brokers::table(&health.brokers, status.as_ref().and_then(|status| status.controller))))
        (brokers::moves(&health.moves))
        @if health.may_have_backup() {
            (section("Backup", html! {
                (backup::summary(health.backup.as_ref()))
                p { a href=(urls::BACKUP) { "History and deleted topics" } }
            }))
        }
        @if let Some(curve) = history.traffic(health, now, span_ms).filter(|curve| curve.points.len() > 1) {
            @let bytes = history.byte_traffic(health, now, span_ms).filter(|curve| !curve.points.is_empty());
            (section("Traffic", html! {
                div.columns {
                    (Chart { id: "traffic", title: "Records/s in", unit: Unit::RecordsPerSecond, curve, now, span_ms })
                    @if let Some(curve) = bytes {
                        (Chart { id: "bytes", title: "Bytes/s in", unit: Unit::BytesPerSecond, curve, now, span_ms })
                    }
                }
            }))
        }
        @if let Some(status) = status.as_ref().filter(|status| !needs_attention(status)) { (kubernetes(status)) }
    }
}

fn tone(problem: &overview::Problem) -> Tone {
    if problem.kind.is_severe() { Tone::Bad } else { Tone::Warning }
}

/// The sentence, and each problem with its start and next step.
fn verdict(health: &Health) -> Html {
    let Some(worst) = health.problems.first() else { return headline(Tone::Good, &health.summary, "") };
    let details = html! {
        ul.problems {
            @for problem in &health.problems {
                @let is_headline = problem.summary == health.summary && problem == worst;
                li.explains[is_headline] {
                    @if !is_headline { h3 { (status(tone(problem), &problem.summary)) } }
                    @if let Some(since) = problem.since {
                        span.muted { "since " (start(since)) " (" (ago(since.timestamp)) ")" }
                    }
                    p { (message(&problem.next_step)) }
                    @for detail in &problem.details { p.mono.muted { (detail) } }
                    @if !problem.examples.is_empty() { p.examples { (examples(problem)) } }
                }
            }
        }
    };
    headline(tone(worst), &health.summary, details)
}

fn examples(problem: &overview::Problem) -> Html {
    let more = problem.partitions - problem.examples.len();
    html! {
        @for example in &problem.examples {
            @let url = urls::with_query(&urls::topic_page(&example.topic, "partitions"), &[("problems", "true")]);
            (link(&url, &format!("{}-{}", example.topic, example.partition))) " "
        }
        @if more > 0 { a href="/topics?show=problems&sort=state" { "and " (format::number(more)) " more" } }
    }
}

fn lagging(groups: &[LaggingGroup], now: i64) -> Html {
    let rows = groups.iter().take(SHOWN_GROUPS).map(|group| {
        let state = status(Tone::Warning, group.since.lag_summary(now));
        [
            link(&urls::group(&group.name), &group.name),
            state,
            lag_time(group.lag_time),
            lag_records(group.lag, group.lag_accuracy),
        ]
    });
    let columns = [
        Column::long("Group"),
        Column::long("Progress"),
        Column::number("Lag in time"),
        Column::number("Lag in records"),
    ];
    let content = html! {
        (Table::new("Lagging groups", columns).rows(rows).partial(groups.len() > SHOWN_GROUPS))
        @if groups.len() > SHOWN_GROUPS {
            p { a href="/groups" { "All " (format::count(groups.len(), "lagging group")) } }
        }
    };
    section("Lagging groups", content)
}

fn kubernetes(cluster: &ClusterStatus) -> Html {
    let tone = |is_ok| match is_ok {
        Some(true) => Tone::Good,
        Some(false) => Tone::Warning,
        None => Tone::Neutral,
    };
    let row = |condition: &Condition| {
        [
            status(tone(condition.ok), &condition.type_),
            condition.status.to_html(),
            condition.reason.to_html(),
            html! { @if !condition.message.is_empty() { (message(&condition.message)) } },
            optional(condition.since_ms.map(ago)),
        ]
    };
    let table = |caption, conditions: &[&Condition]| {
        let columns = [Column::text("Condition"), Column::text("Status"), Column::text("Reason")];
        let columns = columns.into_iter().chain([Column::long("Message"), Column::number("Changed")]);
        Table::new(caption, columns).rows(conditions.iter().copied().map(row))
    };
    let (failing, other): (Vec<_>, Vec<_>) = cluster.conditions.iter().partition(|one| one.ok == Some(false));
    let progress = [("Version", &cluster.version), ("Rollout", &cluster.rollout), ("Rebalance", &cluster.rebalance)];
    let state = html! {
        p {
            strong {
                "Cluster " (cluster.name)
                @if cluster.ready == Some(true) { " is ready" } @else { " is not ready: " (cluster.reason) }
            }
            @if let Some(since) = cluster.since_ms { span.muted { " (" (ago(since)) ")" } }
        }
        @if !cluster.message.is_empty() { p { (message(&cluster.message)) } }
        (facts(progress.into_iter().filter_map(|(label, text)| Some((label, text.as_ref()?.to_html())))))
    };
    let content = html! {
        (notice(tone(cluster.ready), state))
        @if !failing.is_empty() { (table("Conditions with a problem", &failing)) }
        @if !other.is_empty() {
            details { summary { "Conditions without a problem" } (table("Conditions without a problem", &other)) }
        }
    };
    section("Kubernetes", content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_accounts_that_may_describe_the_cluster_see_the_topics_in_the_operators_messages() {
        let message = "2 partitions have no leader: audit-0, audit-4".to_owned();
        let condition = Condition { ok: Some(false), message: message.clone(), ..Condition::default() };
        let status = ClusterStatus {
            ready: Some(false),
            reason: "PartitionsOffline".to_owned(),
            rollout: Some("2 of 3 brokers updated".to_owned()),
            rebalance: Some("audit-1 cannot move".to_owned()),
            conditions: vec![condition],
            balancing: Some(crate::platform::Balancing::default()),
            message,
            ..ClusterStatus::default()
        };
        assert_eq!(kubernetes(&status).into_string().matches("audit-").count(), 5);
        assert!(without_messages(status.clone()).balancing.is_none());
        let text = kubernetes(&without_messages(status)).into_string();
        assert!(text.contains("PartitionsOffline") && text.contains("2 of 3") && !text.contains("audit"), "{text}");
    }
}
