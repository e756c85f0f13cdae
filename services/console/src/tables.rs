// SPDX-License-Identifier: Apache-2.0
//! The tables that captures write: a list of all, and a page of a topic with the details and a query. The pages show what the
//! captures have reported, which is untrusted text.
use axum::extract::{Path, Query, State};
use maud::{Html, ToHtml, html};
use odradek_admin::overview::{CapturedTable, Survey, TableList};
use odradek_admin::table_report::{TableFormat, TableReport, TableState};
use odradek_admin::{Command, topic_name};
use serde::Deserialize;

use crate::html::{
    Column, Paging, Table, Tone, ago, command_line, copyable, empty_state, facts, figures, link, live, message, notice,
    status, time,
};
use crate::json::Json;
use crate::layout::{Page, Section, TopicTab};
use crate::measurements::{REFRESH_SECONDS, lag_records, missing, optional};
use crate::options::Options;
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use crate::{format, topic_summary, urls};

/// Tables on a page.
const PAGE_TABLES: usize = 50;

pub(crate) fn register(routes: &mut Routes) {
    routes.page(urls::TABLES, list_page);
    routes.page("/topics/{name}/tables", topic_page);
    let list = Operation::get("/tables", "listTables", "Lists the tables that captures write.");
    routes.api(list.returns::<TableList>(), list_api);
    let of_topic = Operation::get("/topics/{name}/tables", "listTopicTables", "Lists the tables of a topic.");
    routes.api(of_topic.returns::<TableList>(), topic_api);
}

#[derive(Debug, Deserialize)]
struct PageQuery {
    page: Option<usize>,
}

async fn read(caller: &Caller, topic: Option<&str>) -> Result<TableList, Problem> {
    let mut client = caller.client().await?;
    let mut survey = Survey::new(&mut client);
    if let Some(topic) = topic {
        survey.topic_rights(&topic_name(topic)?).await?;
    }
    Ok(survey.tables(topic, format::now_ms()).await?)
}

async fn list_api(caller: Caller) -> Result<Json<TableList>, Problem> {
    read(&caller, None).await.map(Json)
}

async fn topic_api(caller: Caller, Path(name): Path<String>) -> Result<Json<TableList>, Problem> {
    read(&caller, Some(&name)).await.map(Json)
}

async fn list_page(
    State(console): State<Console>,
    caller: Caller,
    Query(query): Query<PageQuery>,
) -> Result<Page, Problem> {
    let list = read(&caller, None).await?;
    let paging = Paging::new(query.page, PAGE_TABLES, list.tables.len());
    let mut columns = vec![Column::long("Topic"), Column::long("State")];
    columns.extend(["Last commit", "Lag", "Bad records", "Gaps", "Divergences"].map(Column::number));
    columns.extend(["Location", "Group"].map(Column::long));
    let table = Table::new("Tables", columns).rows(list.tables[paging.range()].iter().map(row));
    let content = html! {
        (missing(&list.missing))
        @if list.tables.is_empty() {
            (how_to_start(console.options(), "No tables", "orders"))
        } @else {
            div { (table) (paging.links(urls::TABLES, "table")) }
            p.muted {
                "Select a topic for a query and the details of its tables. The counts begin when a capture starts."
            }
        }
    };
    Ok(Page::new(Section::Tables, "Tables").body(live("tables", REFRESH_SECONDS, content)))
}

async fn topic_page(
    State(console): State<Console>,
    caller: Caller,
    Path(name): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Page, Problem> {
    let list = read(&caller, Some(&name)).await?;
    let paging = Paging::new(query.page, PAGE_TABLES, list.tables.len());
    let content = html! {
        (missing(&list.missing))
        @if list.tables.is_empty() { (how_to_start(console.options(), "This topic has no table", &name)) }
        @for table in &list.tables[paging.range()] { (details(table)) }
        @if list.tables.len() > PAGE_TABLES { (paging.links(&urls::topic_page(&name, "tables"), "table")) }
    };
    let summary = topic_summary::read(&mut *caller.client().await?, &name).await;
    Ok(Page::topic(&name, TopicTab::Tables).subtitle(summary.line).body(live("tables", REFRESH_SECONDS, content)))
}

fn how_to_start(options: &Options, title: &str, topic: &str) -> Html {
    let capture = Command::new("capture").argument(topic).option("--storage", "lake");
    let capture = capture.options("--registry", options.registry_urls());
    let explanation = html! {
        p { "A capture writes a topic to an Iceberg table or to plain files, which you can query with SQL." }
        p {
            "Start one with the command below, with " code { "odradek dev --capture " (topic) } ", or on Kubernetes with a "
            code { "Capture" } "."
        }
        p { "A table appears once its topic exists, if this account may describe the topic and the capture's group." }
    };
    html! {
        (empty_state(title, explanation))
        (copyable("Write a table to the directory lake", command_line(options, capture)))
    }
}

fn row(table: &CapturedTable) -> [Html; 9] {
    let report = &table.report;
    [
        link(&urls::topic_page(&table.topic, "tables"), &table.topic),
        html! {
            (state(table))
            @if let Some(reason) = reason(table) { div.hint { bdi { (message(reason)) } } }
            @if matches!(table.state, TableState::Stopped | TableState::Unknown | TableState::Ended) {
                div.hint { "Last report " (ago(report.time_ms)) }
            }
            @if report.maintenance_error.is_some() { div { (status(Tone::Warning, "Maintenance fails")) } }
        },
        optional(report.last_commit_ms.map(ago)),
        lag_records(table.lag, table.lag_accuracy),
        findings(report.bad_records),
        findings(report.gaps),
        findings(report.divergences),
        html! { (text(report.location.as_deref())) div.hint { (format_name(report.format)) } },
        link(&urls::group(&table.group), &table.group),
    ]
}

fn details(table: &CapturedTable) -> Html {
    let report = &table.report;
    let mut counts = vec![
        ("Lag", lag_records(table.lag, table.lag_accuracy)),
        ("Rows written", format::number(report.rows).to_html()),
    ];
    counts.extend(report.keys.map(|keys| ("Keys", format::number(keys).to_html())));
    let found = [("Bad records", report.bad_records), ("Gaps", report.gaps), ("Divergences", report.divergences)];
    counts.extend(found.map(|(label, count)| (label, findings(count))));
    let mut properties = vec![("Location", text(report.location.as_deref()))];
    let texts = [
        ("Catalog namespace", &report.namespace),
        ("Last gap", &report.last_gap),
        ("Last divergence", &report.last_divergence),
    ];
    properties.extend(
        texts.iter().filter(|(_, value)| value.is_some()).map(|(label, value)| (*label, text(value.as_deref()))),
    );
    properties.extend([
        ("Last commit", optional(report.last_commit_ms.map(ago))),
        ("Commit interval", format::duration(report.interval_ms).to_html()),
        ("Counted since", time(report.started_ms)),
        ("Last report", ago(report.time_ms)),
    ]);
    html! {
        section {
            div.title {
                h2 { (format_name(report.format)) " of the group " (link(&urls::group(&table.group), &table.group)) }
                (state(table))
            }
            @if let Some(reason) = reason(table) {
                // With `Tone::Bad`, a screen reader would repeat the reason at each update of the page.
                @let tone = if table.state == TableState::Ended { Tone::Neutral } else { Tone::Warning };
                (notice(tone, html! { bdi { (message(reason)) } }))
            }
            @if let Some(error) = &report.maintenance_error {
                (notice(Tone::Warning, html! { "The last maintenance has failed: " bdi { (error) } }))
            }
            (figures(counts))
            div.card { (facts(properties)) }
            @if let Some(query) = query(&table.topic, report) {
                @let attach = if report.namespace.is_some() { ", once the catalog is attached as lake" } else { "" };
                (copyable(&format!("Query for DuckDB{attach}"), query))
            } @else if report.location.is_some() {
                p.muted { "There is no query, because the reported name has characters that are not safe to paste." }
            }
        }
    }
}

fn state(table: &CapturedTable) -> Html {
    match table.state {
        TableState::Running => status(Tone::Good, "Running"),
        TableState::Starting => status(Tone::Neutral, "Starting"),
        TableState::Ended => status(Tone::Neutral, "Ended"),
        TableState::Waiting => status(Tone::Warning, "Waiting"),
        TableState::Unknown => status(Tone::Warning, "Unknown"),
        TableState::Stopped => status(Tone::Bad, "Stopped"),
    }
}

fn reason(table: &CapturedTable) -> Option<&str> {
    match table.state {
        TableState::Unknown => Some("the capture no longer reports; it has crashed, or cannot reach the brokers"),
        TableState::Ended => Some("the capture was shut down; deleting its group removes this entry"),
        _ => table.report.reason.as_deref(),
    }
}

fn format_name(format: TableFormat) -> &'static str {
    match format {
        TableFormat::Iceberg => "Iceberg table",
        TableFormat::Parquet => "Parquet files",
        TableFormat::JsonLines => "JSON lines",
    }
}

/// A count that should be 0.
fn findings(count: u64) -> Html {
    if count == 0 { "0".to_html() } else { status(Tone::Warning, format::number(count)) }
}

fn text(value: Option<&str>) -> Html {
    optional(value.map(|value| html! { bdi { (value) } }))
}

/// People paste the query into DuckDB or between a shell's quotes, so a name may only have characters that neither interprets.
fn query(topic: &str, report: &TableReport) -> Option<String> {
    let is_plain = |name: &&str| name.chars().all(|one| one.is_alphanumeric() || " /:._-=+@~,%".contains(one));
    if let Some(namespace) = report.namespace.as_deref() {
        // The double quotes would end a shell's quotation, in which a space then begins another argument.
        let is_safe = is_plain(&namespace) && is_plain(&topic) && !namespace.contains(' ');
        return is_safe.then(|| format!("SELECT * FROM lake.\"{namespace}\".\"{topic}\";"));
    }
    let location = report.location.as_deref().filter(is_plain)?;
    let path = location.strip_prefix("file://").unwrap_or(location);
    Some(match report.format {
        TableFormat::Iceberg => format!("SELECT * FROM iceberg_scan('{path}');"),
        TableFormat::Parquet => format!("SELECT * FROM read_parquet('{path}/*/*/*.parquet', union_by_name = true);"),
        TableFormat::JsonLines => format!("SELECT * FROM read_json('{path}/*/*/*.jsonl.gz', union_by_name = true);"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reported_name_cannot_add_anything_to_the_query() {
        let at = |location: &str| TableReport { location: Some(location.to_owned()), ..TableReport::default() };
        assert_eq!(query("t", &at("file:///my data/é")).unwrap(), "SELECT * FROM iceberg_scan('/my data/é');");
        for name in ["a'); --", "a\"", "$(a)", "`a`", "a\n.shell", "a\u{3}", "a\\", "!!", "a\u{202e}", "was cut…"] {
            assert_eq!(query("t", &at(name)), None, "{name}");
            assert_eq!(query("t", &TableReport { namespace: Some(name.to_owned()), ..at("/lake") }), None, "{name}");
        }
    }
}
