// SPDX-License-Identifier: Apache-2.0
//! The list of brokers, the pages of a single broker, and the table of replicas that are being moved.
use axum::Extension;
use axum::extract::{Path, Query, State};
use maud::{Html, ToHtml, html};
use odradek_admin::log_level::{BrokerLogger, broker_loggers};
use odradek_admin::overview::{
    Broker, BrokerDetails, BrokerState, BrokerTopic, Findings, MovingPartition, Survey, Volume,
};
use odradek_admin::settings::{Setting, broker_settings};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::history::History;
use crate::html::{Column, Paging, Table, Tone, badge, figures, link, live, message, notice, section, status};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::measurements::{REFRESH_SECONDS, missing, optional};
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::settings::{self, SettingsQuery};
use crate::state::Console;
use crate::{format, urls};

/// Topics on a page of a broker.
const PAGE_TOPICS: usize = 25;
/// Moving partitions in a table. The API has all.
const SHOWN_MOVES: usize = 25;

pub(crate) fn register(routes: &mut Routes) {
    routes.page("/brokers", list_page);
    routes.page("/brokers/{id}", broker_page);
    routes.page("/brokers/{id}/settings", settings_page);
    routes.page("/brokers/{id}/loggers", loggers_page);
    let list = Operation::get("/brokers", "listBrokers", "Lists the brokers, and the reassignments.");
    routes.api(list.returns::<BrokerList>(), |caller, history| async { read_list(caller, history).await.map(Json) });
    let one = Operation::get("/brokers/{id}", "describeBroker", "Describes a broker and its replicas.");
    routes.api(one.returns::<BrokerDetails>(), |caller, history, Path(id)| async move {
        read_broker(caller, history, id).await.map(Json)
    });
    let settings = Operation::get("/brokers/{id}/settings", "listBrokerSettings", "Lists the settings of a broker.");
    routes.api(settings.returns::<Vec<Setting>>(), |caller, Path(id)| async move {
        read_settings(caller, id).await.map(Json)
    });
    let loggers = Operation::get("/brokers/{id}/loggers", "listBrokerLoggers", "Lists the log levels of a broker.");
    routes.api(loggers.returns::<Vec<BrokerLogger>>(), |caller, Path(id)| async move {
        read_loggers(caller, id).await.map(Json)
    });
}

/// The brokers of the cluster.
#[derive(Debug, Serialize, JsonSchema)]
struct BrokerList {
    /// The brokers, ordered by id.
    brokers: Vec<Broker>,
    /// Partitions whose replicas are being moved.
    moves: Vec<MovingPartition>,
    /// The information that is missing from this result, and why.
    missing: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct BrokerQuery {
    page: Option<usize>,
}

async fn read_list(caller: Caller, Extension(history): Extension<History>) -> Result<BrokerList, Problem> {
    let mut health = Survey::new(&mut *caller.client().await?).health().await?;
    history.complete_health(&mut health, format::now_ms());
    Ok(BrokerList { brokers: health.brokers, moves: health.moves, missing: health.missing })
}

async fn read_broker(
    caller: Caller,
    Extension(history): Extension<History>,
    id: i32,
) -> Result<BrokerDetails, Problem> {
    let found = Survey::new(&mut *caller.client().await?).broker(id).await?;
    let mut details = found.ok_or_else(|| Problem::not_found(format!("the cluster has no broker {id}")))?;
    history.complete_broker(&mut details, format::now_ms());
    Ok(details)
}

async fn read_settings(caller: Caller, id: i32) -> Result<Vec<Setting>, Problem> {
    settings::read(broker_settings(&mut *caller.client().await?, id)).await
}

async fn read_loggers(caller: Caller, id: i32) -> Result<Vec<BrokerLogger>, Problem> {
    settings::read(broker_loggers(&mut *caller.client().await?, id)).await
}

async fn list_page(
    State(console): State<Console>,
    caller: Caller,
    history: Extension<History>,
) -> Result<Page, Problem> {
    let list = read_list(caller, history).await?;
    let controller = console.cluster_status().await.ok().flatten().and_then(|status| status.controller);
    let content = html! { (missing(&list.missing)) (table(&list.brokers, controller)) (moves(&list.moves)) };
    Ok(Page::new(Section::Brokers, "Brokers").body(live("brokers", REFRESH_SECONDS, content)))
}

async fn broker_page(
    caller: Caller,
    history: Extension<History>,
    Path(id): Path<i32>,
    Query(query): Query<BrokerQuery>,
) -> Result<Page, Problem> {
    let BrokerDetails { broker, topics, moves: moving, missing: gaps } = read_broker(caller, history, id).await?;
    let paging = Paging::new(query.page, PAGE_TOPICS, topics.len());
    let bytes = topics.iter().filter_map(|topic| topic.bytes).reduce(i64::saturating_add);
    let content = html! {
        (missing(&gaps))
        (figures([
            ("State", state(broker.state)),
            ("Zone", optional(broker.zone.as_ref())),
            ("Leaders", format::number(broker.leaders).to_html()),
            ("Replicas", format::number(broker.replicas).to_html()),
            ("Size", optional(bytes.map(format::bytes))),
            ("Records/s", optional(broker.records_per_second.map(format::rate))),
        ]))
        @if !broker.volumes.is_empty() { (section("Volumes", volumes(&broker.volumes))) }
        @for volume in &broker.volumes { (affected_replicas(&volume.findings)) (set_aside(&volume.findings)) }
        (moves(&moving))
        @if !topics.is_empty() {
            (section("Replicas by topic", html! {
                (topics_table(&topics[paging.range()]))
                (paging.links(&urls::broker(id), "topic"))
            }))
        }
    };
    let page = page(id).subtitle(html! { @if let Some(address) = &broker.address { span.mono { (address) } } });
    Ok(page.body(html! { (tabs(id, "")) (live("broker", REFRESH_SECONDS, content)) }))
}

async fn settings_page(caller: Caller, Path(id): Path<i32>, Query(query): Query<SettingsQuery>) -> Page {
    match read_settings(caller, id).await {
        Ok(found) => {
            let url = format!("{}/settings", urls::broker(id));
            page(id).body(html! { (tabs(id, "/settings")) (settings::list(&found, &url, &query, "broker")) })
        }
        Err(problem) => page(id)
            .status(problem.status)
            .body(html! { (tabs(id, "/settings")) (notice(Tone::Bad, message(&problem.detail))) }),
    }
}

async fn loggers_page(caller: Caller, Path(id): Path<i32>) -> Page {
    match read_loggers(caller, id).await {
        Ok(loggers) => page(id).body(html! {
            (tabs(id, "/loggers"))
            p.muted { "To change a level, run " code { "odradek broker log-level " (id) " LEVEL" } "." }
            (section("Loggers", loggers_table(&loggers)))
        }),
        Err(problem) => page(id)
            .status(problem.status)
            .body(html! { (tabs(id, "/loggers")) (notice(Tone::Bad, message(&problem.detail))) }),
    }
}

fn loggers_table(loggers: &[BrokerLogger]) -> Table<'static> {
    let row = |logger: &BrokerLogger| {
        [html! { span.mono { (logger.name) } }, logger.level.to_html(), optional(logger.note.as_ref())]
    };
    Table::new("Loggers", [Column::long("Logger"), Column::text("Level"), Column::long("Note")])
        .rows(loggers.iter().map(row))
}

fn page(id: i32) -> Page {
    Page::new(Section::Brokers, format!("Broker {id}")).crumb("Brokers", "/brokers")
}

/// `current` is the end of the current tab's path.
fn tabs(id: i32, current: &str) -> Html {
    const TABS: [(&str, &str); 3] = [("", "Replicas"), ("/settings", "Settings"), ("/loggers", "Log levels")];
    html! {
        nav.tabs aria-label="Broker" {
            @for (path, title) in TABS {
                a href={ (urls::broker(id)) (path) } aria-current=[(path == current).then_some("page")] { (title) }
            }
        }
    }
}

fn state(state: BrokerState) -> Html {
    match state {
        BrokerState::Up => status(Tone::Good, "Up"),
        BrokerState::Unreachable => status(Tone::Warning, "No response"),
        BrokerState::Down => status(Tone::Bad, "Down"),
    }
}

/// The brokers, ordered by zone. `controller` is the id of the active controller, if it is known.
pub(crate) fn table(brokers: &[Broker], controller: Option<i64>) -> Html {
    let mut brokers: Vec<&Broker> = brokers.iter().collect();
    brokers.sort_by_key(|broker| (broker.zone.is_none(), broker.zone.as_deref(), broker.id));
    let has_zones = brokers.iter().any(|broker| broker.zone.is_some());
    let mut columns = vec![Column::long("Broker"), Column::text("State")];
    columns.extend(has_zones.then(|| Column::text("Zone")));
    columns.push(Column::long("Address"));
    columns.extend(["Leaders", "Replicas", "Records/s"].map(Column::number));
    columns.push(Column::long("Volume"));
    let rows = brokers.into_iter().map(|broker| {
        let name = html! {
            (link(&urls::broker(broker.id), &format!("Broker {}", broker.id)))
            @if controller == Some(broker.id.into()) { " " (badge("active controller")) }
        };
        let mut cells = vec![name, state(broker.state)];
        cells.extend(has_zones.then(|| optional(broker.zone.as_ref())));
        cells.extend([
            optional(broker.address.as_ref().map(|address| html! { span.mono.muted { (address) } })),
            format::number(broker.leaders).to_html(),
            format::number(broker.replicas).to_html(),
            optional(broker.records_per_second.map(format::rate)),
            optional(broker.volumes.iter().max_by_key(|volume| (volume.failed, volume.used_percent())).map(usage)),
        ]);
        cells
    });
    Table::new("Brokers", columns).rows(rows).to_html()
}

/// A bar that repeats a percentage beside it.
fn bar(percent: i64, is_alarming: bool) -> Html {
    html! {
        svg.bar.warning[is_alarming] viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true" {
            rect width=(percent) height="1" {}
        }
    }
}

fn usage(volume: &Volume) -> Html {
    if volume.failed {
        return status(Tone::Bad, "Failed");
    }
    let used = optional(volume.used_percent().zip(volume.total_bytes).map(|(percent, total)| {
        html! { (bar(percent, volume.is_nearly_full())) (percent) "% of " (format::bytes(total)) }
    }));
    let damaged = volume.findings.damaged();
    let tone = if volume.findings.unrepaired.count > 0 { Tone::Bad } else { Tone::Warning };
    html! { (used) @if damaged > 0 { div { (status(tone, format::count(damaged, "damaged replica"))) } } }
}

/// The section about replicas that are damaged, refuse a truncation or make no progress; nothing if there are none.
fn affected_replicas(findings: &Findings) -> Html {
    const TITLE: &str = "Replicas that need attention";
    let kinds = [
        (&findings.refusing_truncation, status(Tone::Bad, "Refuses a truncation")),
        (&findings.unrepaired, status(Tone::Bad, "Damaged, repair blocked")),
        (&findings.repairing, status(Tone::Warning, "Damaged, under repair")),
        (&findings.stalled, status(Tone::Warning, "No progress")),
    ];
    let count: usize = kinds.iter().map(|(replicas, _)| replicas.count).sum();
    if count == 0 {
        return Html::default();
    }
    let mut rows = Vec::new();
    for (replicas, state) in &kinds {
        rows.extend(replicas.first.iter().map(|replica| {
            let name = format!("{}-{}", replica.topic, replica.partition);
            [link(&urls::topic_page(&replica.topic, "partitions"), &name), state.clone(), replica.detail.to_html()]
        }));
    }
    let listed = rows.len();
    let columns = [Column::long("Partition"), Column::text("State"), Column::long("Finding")];
    let content = html! {
        (Table::new(TITLE, columns).rows(rows.into_iter()).partial(count > listed))
        @if count > listed { p.muted { "The first " (listed) " of " (format::count(count, "replica")) } }
    };
    section(TITLE, content)
}

/// The section about directories that are set aside; nothing if there are none.
fn set_aside(findings: &Findings) -> Html {
    const TITLE: &str = "Directories that are set aside";
    let directories = &findings.set_aside;
    if directories.count == 0 {
        return Html::default();
    }
    let rows =
        directories.largest.iter().map(|one| [html! { span.mono { (one.name) } }, format::bytes(one.bytes).to_html()]);
    let content = html! {
        (Table::new(TITLE, [Column::long("Directory"), Column::number("Size")]).rows(rows)
            .partial(directories.count > directories.largest.len()))
        p.muted {
            @if directories.count > directories.largest.len() {
                "The largest " (directories.largest.len()) " of " (format::number(directories.count)) ". "
            }
            (format::bytes(directories.bytes)) " in all. They stay until you recover or delete them."
        }
    };
    section(TITLE, content)
}

fn volumes(volumes: &[Volume]) -> Table<'static> {
    let row = |volume: &Volume| {
        [html! { span.mono { (volume.path) } }, usage(volume), optional(volume.free_bytes.map(format::bytes))]
    };
    Table::new("Volumes", [Column::long("Directory"), Column::long("Used"), Column::number("Free")])
        .rows(volumes.iter().map(row))
}

fn topics_table(topics: &[BrokerTopic]) -> Table<'static> {
    let columns = [Column::long("Topic"), Column::text("State")];
    let columns = columns.into_iter().chain(["Leaders", "Replicas", "Size"].map(Column::number));
    Table::new("Replicas by topic", columns).rows(topics.iter().map(|topic| {
        [
            link(&urls::topic_page(&topic.name, "partitions"), &topic.name),
            match topic.out_of_sync {
                0 => status(Tone::Good, "In sync"),
                count => status(Tone::Warning, format!("{} not in sync", format::number(count))),
            },
            format::number(topic.leaders).to_html(),
            format::number(topic.replicas).to_html(),
            optional(topic.bytes.map(format::bytes)),
        ]
    }))
}

/// The section about replicas that move; nothing if none does.
pub(crate) fn moves(moves: &[MovingPartition]) -> Html {
    moves_with_action(moves, |_| None)
}

/// As [`moves`], with a link in each row for which `action` has one.
pub(crate) fn moves_with_action(moves: &[MovingPartition], action: impl Fn(&MovingPartition) -> Option<Html>) -> Html {
    if moves.is_empty() {
        return Html::default();
    }
    let brokers = |ids: Vec<i32>| {
        let links = html! { @for id in &ids { div { (link(&urls::broker(id), &format!("Broker {id}"))) } } };
        optional((!ids.is_empty()).then_some(links))
    };
    let mut columns = vec![Column::long("Partition"), Column::text("From"), Column::text("To"), Column::long("Copied")];
    columns.extend(["Left", "Time left"].map(Column::number));
    columns.extend(moves.first().and_then(&action).map(|_| Column::number("Change").unsorted()));
    let rows = moves.iter().take(SHOWN_MOVES).map(|moving| {
        let all = moving.bytes.map(|bytes| bytes.saturating_mul(moving.adding.len() as i64)).filter(|all| *all > 0);
        let percent = all.zip(moving.bytes_left()).map(|(all, left)| ((all - left) as f64 * 100.0 / all as f64) as i64);
        let cells = [
            link(&urls::topic_page(&moving.topic, "partitions"), &format!("{}-{}", moving.topic, moving.partition)),
            brokers(moving.removing.clone()),
            brokers(moving.adding.iter().map(|new| new.broker).collect()),
            optional(percent.map(|percent| html! { (bar(percent, false)) (percent) "%" })),
            optional(moving.bytes_left().map(format::bytes)),
            optional(moving.time_left_ms.map(|ms| format!("about {}", format::duration(ms.max(1000))))),
        ];
        cells.into_iter().chain(action(moving))
    });
    let left: Option<i64> = moves.iter().map(MovingPartition::bytes_left).sum();
    let content = html! {
        (Table::new("Reassignments", columns).rows(rows).partial(moves.len() > SHOWN_MOVES))
        p.muted {
            @if moves.len() > SHOWN_MOVES { "The first " (SHOWN_MOVES) " of " }
            (format::count(moves.len(), "partition"))
            @if let Some(left) = left { ", " (format::bytes(left)) " left in all" }
        }
    };
    section("Reassignments", content)
}
