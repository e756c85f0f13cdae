// SPDX-License-Identifier: Apache-2.0
//! Shows the `Connector` resources and their states. Kafka defines no ACLs for connectors, so the visitor's permissions
//! on the cluster decide what is shown.
use axum::extract::{Path, Query, State};
use maud::{Html, html};
use odradek_admin::Command;
use odradek_admin::acl::Operation as Right;
use odradek_admin::overview::Survey;
use serde::Deserialize;

use crate::html::{
    Column, Paging, Table, Tone, copyable, empty_state, facts, link, live, message, notice, section, status,
};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::measurements::REFRESH_SECONDS;
use crate::platform::ConnectorSummary;
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use crate::urls;

/// Connectors on a page.
const ROWS: usize = 50;

pub(crate) fn register(routes: &mut Routes) {
    routes.page("/connectors", list_page);
    routes.page("/connectors/{name}", connector_page);
    let operation = Operation::get("/connectors", "listConnectors", "Lists the Connector resources with their tasks.");
    routes.api(operation.returns::<Vec<ConnectorSummary>>(), list);
}

#[derive(Deserialize)]
struct ListQuery {
    page: Option<usize>,
}

/// What the caller may see; connectors that are not ready come first.
async fn read(console: &Console, caller: &Caller) -> Result<Vec<ConnectorSummary>, Problem> {
    let mut client = caller.client().await?;
    let rights = Survey::new(&mut client).cluster_rights().await?;
    if !rights.allows(Right::Describe) {
        return Err(Problem::forbidden("the list of connectors needs the Describe permission on the cluster"));
    }
    let mut connectors = console.connectors().await?;
    // An account that may alter the cluster can give itself access to all topics.
    let is_administrator = rights.allows(Right::Alter);
    let sees_all_records = is_administrator && !console.options().no_records && console.options().masks.is_empty();
    for connector in &mut connectors {
        if !is_administrator {
            connector.topics.clear();
        }
        // Exceptions of connectors quote records.
        if !sees_all_records {
            (connector.message, connector.cause) = (None, None);
            connector.tasks.iter_mut().for_each(|task| task.cause = None);
        }
    }
    connectors.sort_by_key(|connector| connector.ready);
    Ok(connectors)
}

async fn list(State(console): State<Console>, caller: Caller) -> Result<Json<Vec<ConnectorSummary>>, Problem> {
    read(&console, &caller).await.map(Json)
}

async fn list_page(
    State(console): State<Console>,
    caller: Caller,
    Query(query): Query<ListQuery>,
) -> Result<Page, Problem> {
    let connectors = read(&console, &caller).await?;
    let paging = Paging::new(query.page, ROWS, connectors.len());
    let columns = ["Connector", "Status", "State", "Running tasks", "Type", "Connect"].map(Column::text);
    let rows = connectors[paging.range()].iter().map(|connector| {
        [
            // The names of resources need no escaping in a URL.
            link(&format!("/connectors/{}", connector.name), &connector.name),
            readiness(connector),
            text(connector.state.as_deref()),
            html! { (connector.running_tasks()) },
            text(connector.type_.as_deref()),
            html! { (connector.connect) },
        ]
    });
    let table = Table::new("Connectors", columns).rows(rows);
    let content = if connectors.is_empty() {
        empty_state("No connectors", message("create a `Connect` and a `Connector` in the namespace of the Cluster"))
    } else {
        html! { (table) (paging.links("/connectors", "connector")) }
    };
    Ok(Page::new(Section::Connectors, "Connectors").body(live("connectors", REFRESH_SECONDS, content)))
}

async fn connector_page(
    State(console): State<Console>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Page, Problem> {
    let connector = read(&console, &caller).await?.into_iter().find(|connector| connector.name == name);
    let connector = connector.ok_or_else(|| Problem::not_found(format!("this cluster has no Connector {name}")))?;
    let columns = [Column::text("Task"), Column::text("State"), Column::long("Worker"), Column::long("Cause")];
    let tasks = Table::new("Tasks", columns).rows(connector.tasks.iter().map(|task| {
        let tone = match task.state.as_str() {
            "Running" => Tone::Good,
            "Failed" => Tone::Bad,
            _ => Tone::Neutral,
        };
        [html! { (task.id) }, status(tone, &task.state), text(task.worker.as_deref()), text(task.cause.as_deref())]
    }));
    let topics = connector.topics.iter().map(|topic| [link(&urls::topic(topic), topic)]);
    let topics = Table::new("Topics", [Column::text("Topic")]).rows(topics);
    let content = html! {
        @if !connector.ready {
            (notice(Tone::Warning, message(connector.message.as_deref().unwrap_or("the command below shows the cause"))))
        }
        (facts([
            ("Status", readiness(&connector)),
            ("State", text(connector.state.as_deref())),
            ("Class", html! { (connector.class) }),
            ("Connect", html! { (connector.connect) }),
            ("Worker", text(connector.worker.as_deref())),
            ("Restarts in a row", html! { (connector.restarts) }),
        ]))
        @if !connector.tasks.is_empty() { (section("Tasks", &tasks)) }
        @if !connector.topics.is_empty() { (section("Topics", &topics)) }
    };
    let command = Command::new("connector describe").argument(&name).option("--namespace", &connector.namespace);
    let body =
        html! { (live("connector", REFRESH_SECONDS, content)) (copyable("CLI equivalent", command.to_string())) };
    Ok(Page::new(Section::Connectors, name).crumb("Connectors", "/connectors").body(body))
}

fn readiness(connector: &ConnectorSummary) -> Html {
    let mut states = connector.state.iter().chain(connector.tasks.iter().map(|task| &task.state));
    if connector.ready {
        return status(Tone::Good, "Ready");
    }
    status(if states.any(|state| state == "Failed") { Tone::Bad } else { Tone::Warning }, &connector.reason)
}

fn text(value: Option<&str>) -> Html {
    html! { bdi { (value.unwrap_or("–")) } }
}
