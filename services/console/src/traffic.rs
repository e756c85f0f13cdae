// SPDX-License-Identifier: Apache-2.0
//! The page that shows the busiest partitions and topics, the load of each broker, and the operator's moves.
use axum::Extension;
use axum::extract::{Query, State};
use maud::{Html, ToHtml, html};
use odradek_admin::overview::{ClusterTraffic, Survey, Throughput, TrafficOrder};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::chart::{Chart, Unit};
use crate::hidden_partitions::hide_partitions;
use crate::history::History;
use crate::html::{Column, Paging, Table, Tone, ago, empty_state, link, live, message, section, status};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::measurements::{REFRESH_SECONDS, missing, optional};
use crate::platform::Balancing;
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use crate::{format, urls};

/// Topics and partitions on the page, and by default in the API.
const DEFAULT_ROWS: usize = 20;
/// Maximum number of topics and partitions in the API: as many as one broker lists.
const MAX_ROWS: usize = 1000;
/// Charts on a page. Each contains up to 288 values, and is sent again with every refresh.
const PAGE_CHARTS: usize = 12;

/// Each order with its label and its URL.
const ORDERS: [(TrafficOrder, &str, &str); 3] = [
    (TrafficOrder::In, "By bytes in", "/traffic"),
    (TrafficOrder::Out, "By bytes out", "/traffic?sort=out"),
    (TrafficOrder::Requests, "By requests", "/traffic?sort=requests"),
];

pub(crate) fn register(routes: &mut Routes) {
    routes.page("/traffic", page);
    let operation = Operation::get("/traffic", "describeTraffic", "Lists the busiest partitions, topics and brokers.");
    routes.api(operation.query::<TrafficQuery>().returns::<ClusterTraffic>(), api);
}

#[derive(Debug, Deserialize, JsonSchema)]
struct TrafficQuery {
    /// The figure by which topics and partitions are sorted; by default `in`.
    sort: Option<TrafficOrder>,
    /// The number of topics and of partitions; by default 20, and at most 1,000.
    limit: Option<usize>,
}

#[derive(Debug, Deserialize)]
struct PageQuery {
    #[serde(default)]
    sort: TrafficOrder,
    page: Option<usize>,
}

async fn api(caller: Caller, Query(query): Query<TrafficQuery>) -> Result<Json<ClusterTraffic>, Problem> {
    let (order, limit) = (query.sort.unwrap_or_default(), query.limit.unwrap_or(DEFAULT_ROWS).min(MAX_ROWS));
    Ok(Json(Survey::new(&mut *caller.client().await?).traffic(order, limit).await?))
}

async fn page(
    State(console): State<Console>,
    caller: Caller,
    Extension(history): Extension<History>,
    Query(query): Query<PageQuery>,
) -> Result<Page, Problem> {
    let mut client = caller.client().await?;
    let mut survey = Survey::new(&mut client);
    let (traffic, cluster) = tokio::join!(survey.traffic(query.sort, DEFAULT_ROWS), console.cluster_status());
    let mut traffic = traffic?;
    let cluster = cluster.unwrap_or_else(|cause| {
        traffic.missing.push(format!("The state of balancing is missing: {cause}."));
        None
    });
    // Brokers report only to accounts that may describe the cluster. The operator's messages need the same permission.
    let is_reported = traffic.brokers.iter().any(|broker| broker.rates.is_some());
    let state = match cluster {
        Some(cluster) if is_reported => hide_partitions(&mut survey, cluster).await?.balancing,
        _ => None,
    };
    let content = html! {
        (missing(&traffic.missing))
        @if is_reported {
            (section("Brokers", brokers(&traffic)))
            (busiest(&traffic, query.sort))
            @if let Some(state) = &state { (balancing(state)) }
            (section("Load over time", charts(&traffic, &history, &query)))
        }
    };
    Ok(Page::new(Section::Traffic, "Traffic").body(live("traffic", REFRESH_SECONDS, content)))
}

/// A table whose rows begin with the cells of `columns`, and end with the four rates.
fn rates_table<const N: usize>(
    caption: &'static str,
    columns: [Column<'static>; N],
    rows: impl Iterator<Item = ([Html; N], Option<Throughput>)>,
) -> Table<'static> {
    let columns = columns.into_iter().chain(["In/s", "Out/s", "Writes/s", "Reads/s"].map(Column::number));
    Table::new(caption, columns).rows(rows.map(|(cells, rates)| {
        cells.into_iter().chain([
            optional(rates.map(|rates| format::bytes(rates.bytes_in))),
            optional(rates.map(|rates| format::bytes(rates.bytes_out))),
            optional(rates.map(|rates| format::number(rates.writes))),
            optional(rates.map(|rates| format::number(rates.reads))),
        ])
    }))
}

fn broker_link(id: i32) -> Html {
    link(&urls::broker(id), &format!("Broker {id}"))
}

fn brokers(traffic: &ClusterTraffic) -> Html {
    let rows =
        traffic.brokers.iter().map(|row| ([broker_link(row.id), optional(row.load.map(format::multiple))], row.rates));
    html! {
        (rates_table("Brokers", [Column::long("Broker"), Column::number("Load")], rows))
        p.muted {
            "Rates are the traffic of clients in the last five seconds. The load also counts replication, "
            "is averaged over five minutes, and is a multiple of the mean of all brokers."
        }
    }
}

fn busiest(traffic: &ClusterTraffic, current: TrafficOrder) -> Html {
    if traffic.partitions.is_empty() && traffic.topics.is_empty() {
        return empty_state("No traffic reported", "Topics that you may describe appear here while clients use them.");
    }
    let topic_link = |topic: &str, name: &str| link(&urls::topic_page(topic, "partitions"), name);
    let topics = traffic.topics.iter().map(|row| ([topic_link(&row.topic, &row.topic)], Some(row.rates)));
    let topics =
        rates_table("Busiest topics", [Column::long("Topic")], topics).partial(traffic.topics.len() >= DEFAULT_ROWS);
    let partitions = traffic.partitions.iter().map(|row| {
        let name = format!("{}-{}", row.topic, row.partition);
        ([topic_link(&row.topic, &name), optional(row.leader.map(broker_link))], Some(row.rates))
    });
    let partitions = rates_table("Busiest partitions", [Column::long("Partition"), Column::text("Leader")], partitions)
        .partial(traffic.partitions.len() >= DEFAULT_ROWS);
    html! {
        nav.tabs aria-label="Order" {
            @for (order, label, url) in ORDERS {
                a href=(url) aria-current=[(order == current).then_some("page")] { (label) }
            }
        }
        (section("Busiest partitions", partitions))
        (section("Busiest topics", topics))
    }
}

fn balancing(state: &Balancing) -> Html {
    let tone = match &*state.reason {
        "Complete" => Tone::Good,
        "Waiting" | "Moving" => Tone::Neutral,
        _ => Tone::Warning,
    };
    let rows = state.moves.iter().map(|moved| [moved.description.to_html(), optional(moved.time_ms.map(ago))]);
    let content = html! {
        p { (status(tone, &state.reason)) }
        @if let Some(text) = &state.message { p { (message(text)) } }
        @if !state.moves.is_empty() {
            (Table::new("Recent moves", [Column::long("Move"), Column::number("Time")]).rows(rows))
        }
    };
    section("Balancing", content)
}

fn charts(traffic: &ClusterTraffic, history: &History, query: &PageQuery) -> Html {
    let now = format::now_ms();
    let span_ms = history.span(now);
    let paging = Paging::new(query.page, PAGE_CHARTS, traffic.brokers.len());
    let url = ORDERS.into_iter().find(|(order, ..)| *order == query.sort).map_or("/traffic", |(.., url)| url);
    let charts = traffic.brokers[paging.range()].iter().map(|broker| {
        let (id, title) = (format!("load-{}", broker.id), format!("Load of broker {}", broker.id));
        let curve = history.load(traffic, broker.id, now, span_ms).unwrap_or_default();
        let chart = Chart { id: &id, title: &title, unit: Unit::MultipleOfMean, curve, now, span_ms };
        chart.ending_with(broker.load).to_html()
    });
    html! {
        (missing(history.failure().as_slice()))
        div.columns { @for chart in charts { (chart) } }
        (paging.links(url, "broker"))
    }
}

#[cfg(test)]
mod tests {
    use odradek_admin::overview::{BrokerTraffic, PartitionTraffic, TopicTraffic};

    use super::*;
    use crate::platform::BalancingMove;

    #[test]
    fn the_verdict_and_the_moves_are_escaped() {
        let hostile = || "a <script>".to_owned();
        let moves = vec![BalancingMove { time_ms: None, description: hostile() }];
        let text = balancing(&Balancing { reason: hostile(), message: Some(hostile()), moves }).into_string();
        assert_eq!(text.matches("&lt;script&gt;").count(), 3, "{text}");
    }

    #[test]
    fn names_are_escaped_and_missing_figures_are_not_zero() {
        let traffic = ClusterTraffic {
            brokers: vec![BrokerTraffic::default()],
            topics: vec![TopicTraffic { topic: "<script>".to_owned(), ..TopicTraffic::default() }],
            partitions: vec![PartitionTraffic { topic: "<script>".to_owned(), ..PartitionTraffic::default() }],
            missing: Vec::new(),
        };
        let text = busiest(&traffic, TrafficOrder::In).into_string();
        assert!(text.contains("&lt;script&gt;-0") && !text.contains("<script"), "{text}");
        assert_eq!(brokers(&traffic).into_string().matches(format::NONE).count(), 5);
    }
}
