// SPDX-License-Identifier: Apache-2.0
//! The list of connected clients, and the libraries that they use.
use axum::extract::Query;
use maud::{Html, ToHtml, html};
use odradek_admin::overview::{ClientLibrary, ClientList, ConnectedClient, Survey};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::html::{Column, Paging, Table, empty_state, link, live, search_form, section};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::measurements::{REFRESH_SECONDS, missing, optional};
use crate::order::{Criterion, Order};
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::{format, urls};

/// Clients on a page.
const PAGE_CLIENTS: usize = 50;
/// Versions of libraries in their table. The API has all.
const SHOWN_LIBRARIES: usize = 50;

const HOW_CLIENTS_MATCH: &str =
    "A connected client matches if its account, id, library, version and host contain all words of the search.";

/// The columns by which clients are sorted.
const CRITERIA: [Criterion<ConnectedClient>; 9] = [
    Criterion::text("account", "Account", |client| Some(&client.account)),
    Criterion::text("client", "Client", |client| Some(&client.client_id)),
    Criterion::text("library", "Library", |client| client.library.as_deref()),
    Criterion::number("produce-latency", "Produce latency", |client| client.figures.produce_latency_ms),
    Criterion::number("fetch-latency", "Fetch latency", |client| client.figures.fetch_latency_ms),
    Criterion::number("rate", "Records/s", |client| client.figures.records_per_second),
    Criterion::number("errors", "Errors/s", |client| client.figures.errors_per_second),
    Criterion::number("retries", "Retries/s", |client| client.figures.retries_per_second),
    Criterion::number("lag", "Lag", |client| client.figures.max_lag),
];

pub(crate) fn register(routes: &mut Routes) {
    routes.page("/clients", list_page);
    let list = Operation::get("/clients", "listClients", "Lists the connected clients with their metrics and groups.");
    routes.api(list.query::<ClientQuery>().query::<Order>().returns::<ClientList>(), list_api);
}

#[derive(Debug, Deserialize, JsonSchema)]
struct ClientQuery {
    /// Words that must all occur in a client's account, id, library, version or host.
    #[serde(default)]
    q: String,
}

#[derive(Debug, Deserialize)]
struct PageQuery {
    page: Option<usize>,
}

async fn read(caller: &Caller, query: &ClientQuery, order: &Order) -> Result<ClientList, Problem> {
    let mut client = caller.client().await?;
    let mut survey = Survey::new(&mut client);
    let mut list = survey.clients(&query.q).await?;
    survey.add_groups(&mut list).await;
    order.apply(&CRITERIA, &mut list.clients)?;
    Ok(list)
}

async fn list_api(
    caller: Caller,
    Query(query): Query<ClientQuery>,
    Query(order): Query<Order>,
) -> Result<Json<ClientList>, Problem> {
    read(&caller, &query, &order).await.map(Json)
}

async fn list_page(
    caller: Caller,
    Query(query): Query<ClientQuery>,
    Query(order): Query<Order>,
    Query(PageQuery { page }): Query<PageQuery>,
) -> Result<Page, Problem> {
    let list = read(&caller, &query, &order).await?;
    let paging = Paging::new(page, PAGE_CLIENTS, list.clients.len());
    let url = url(&query.q);
    let content = html! {
        (missing(&list.missing))
        @if list.clients.is_empty() {
            (empty_state("No client found", HOW_CLIENTS_MATCH))
        } @else {
            div {
                (table(&list.clients[paging.range()]).sort_links(order.links(&CRITERIA, &url)))
                (paging.links(&order.url(&url), "client"))
            }
            (section("Libraries", libraries(&list.libraries)))
        }
    };
    Ok(Page::new(Section::Clients, "Clients").body(html! {
        (search_form("/clients", "Search clients", &query.q, "clients", order.field(&CRITERIA)))
        (live("clients", REFRESH_SECONDS, content))
    }))
}

fn url(search: &str) -> String {
    urls::with_query("/clients", &[("q", search)])
}

fn table(clients: &[ConnectedClient]) -> Table<'static> {
    let names = ["Client", "Account", "Library"].map(Column::long);
    let numbers = ["Produce latency", "Fetch latency", "Records/s", "Errors/s", "Retries/s", "Lag"].map(Column::number);
    let rows = clients.iter().map(|client| {
        let figures = &client.figures;
        [
            html! {
                bdi { (client.client_id) }
                div.muted { (client.host) ", " (format::count(client.connections, "connection")) }
                (groups(client.groups.as_deref().unwrap_or_default()))
            },
            html! { bdi.account { (client.account) } },
            html! {
                (library(client.library.as_deref(), client.version.as_deref()))
                @if client.uses_legacy_produce { div { (link(&url("legacy"), "legacy producer")) } }
            },
            latency(figures.produce_latency_ms, figures.max_produce_latency_ms),
            latency(figures.fetch_latency_ms, figures.max_fetch_latency_ms),
            optional(figures.records_per_second.map(format::rate)),
            optional(figures.errors_per_second.map(format::rate)),
            optional(figures.retries_per_second.map(format::rate)),
            optional(figures.max_lag.map(|lag| format::number(lag.round()))),
        ]
    });
    Table::new("Clients", names.into_iter().chain(numbers)).rows(rows)
}

fn groups(names: &[String]) -> Html {
    html! {
        @if !names.is_empty() {
            div.muted {
                "member of "
                @for (index, name) in names.iter().enumerate() { @if index > 0 { ", " } (link(&urls::group(name), name)) }
            }
        }
    }
}

fn latency(average: Option<f64>, longest: Option<f64>) -> Html {
    html! {
        (optional(average.map(|average| format::rate(average) + " ms")))
        @if let Some(longest) = longest { div.muted { "max " (format::rate(longest)) } }
    }
}

/// A link to the clients with this version of a library.
fn library(name: Option<&str>, version: Option<&str>) -> Html {
    let Some(name) = name else { return html! { span.muted { "not reported" } } };
    let words = [name, version.unwrap_or_default()].join(" ");
    link(&url(&words), &words)
}

fn libraries(all: &[ClientLibrary]) -> Html {
    let shown = all.iter().take(SHOWN_LIBRARIES);
    let rows =
        shown.map(|one| [library(one.name.as_deref(), one.version.as_deref()), format::number(one.clients).to_html()]);
    let table = Table::new("Libraries", [Column::long("Library"), Column::number("Clients")]).rows(rows);
    html! {
        (table.partial(all.len() > SHOWN_LIBRARIES))
        @if all.len() > SHOWN_LIBRARIES { p.muted { "and " (format::number(all.len() - SHOWN_LIBRARIES)) " more" } }
    }
}
