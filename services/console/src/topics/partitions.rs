// SPDX-License-Identifier: Apache-2.0
//! Draws the replicas of a topic as a grid, with brokers as columns and partitions as rows. The grid is an HTML table,
//! and each state is shown by a shape and a word as well as a colour.
use std::collections::BTreeSet;

use axum::Extension;
use axum::extract::{Path, Query, State};
use maud::{Html, html};
use odradek_admin::acl::Operation as Right;
use odradek_admin::overview::{MovingPartition, PartitionReplicas, ReplicaState, Survey, TopicPartitions};
use odradek_admin::topic_name;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::history::History;
use crate::html::{Paging, Tone, empty_state, link, live, notice, status};
use crate::json::Json;
use crate::layout::{Page, TopicTab};
use crate::measurements::{REFRESH_SECONDS, missing, optional, rows};
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use crate::{brokers, format, urls};

/// Partitions on a page. Offsets and sizes are requested only for them.
const PAGE_PARTITIONS: usize = 100;
/// Up to this number of live brokers, one without a replica has a column too, so that an uneven spread is visible.
const EMPTY_COLUMNS_UP_TO: usize = 6;

pub(super) fn register(routes: &mut Routes) {
    routes.page("/topics/{name}/partitions", page);
    let summary = "Describes the partitions of a topic and their replicas, 100 on a page.";
    let operation = Operation::get("/topics/{name}/partitions", "listPartitions", summary);
    routes.api(operation.query::<PartitionsQuery>().returns::<TopicPartitions>(), api);
}

#[derive(Debug, Deserialize, JsonSchema)]
struct PartitionsQuery {
    /// Only partitions without a leader, or with a replica that is not in sync.
    #[serde(default)]
    problems: bool,
    /// Page number, starting at 1.
    page: Option<usize>,
}

impl PartitionsQuery {
    /// Number of partitions on all pages.
    fn total(&self, topic: &TopicPartitions) -> usize {
        if self.problems { topic.with_problems } else { topic.total }
    }
}

async fn read(
    survey: &mut Survey<'_>,
    history: &History,
    name: &str,
    query: &PartitionsQuery,
) -> Result<TopicPartitions, Problem> {
    let mut topic = survey.partitions(&topic_name(name)?, query.problems, rows(query.page, PAGE_PARTITIONS)).await?;
    let now = format::now_ms();
    let rates = history.rates(name, now, topic.partitions.iter().map(|one| (one.partition, one.end_offset)));
    for (partition, rate) in topic.partitions.iter_mut().zip(rates) {
        partition.records_per_second = rate;
    }
    history.complete_moves(&mut topic.moves, now);
    Ok(topic)
}

async fn api(
    caller: Caller,
    Extension(history): Extension<History>,
    Path(name): Path<String>,
    Query(query): Query<PartitionsQuery>,
) -> Result<Json<TopicPartitions>, Problem> {
    read(&mut Survey::new(&mut *caller.client().await?), &history, &name, &query).await.map(Json)
}

async fn page(
    State(console): State<Console>,
    caller: Caller,
    Extension(history): Extension<History>,
    Path(name): Path<String>,
    Query(mut query): Query<PartitionsQuery>,
) -> Result<Page, Problem> {
    let mut client = caller.client().await?;
    let mut survey = Survey::new(&mut client);
    let mut topic = read(&mut survey, &history, &name, &query).await?;
    // A page behind the end shows the last one.
    if topic.partitions.is_empty() && query.total(&topic) > 0 {
        query.page = Some(query.total(&topic).div_ceil(PAGE_PARTITIONS));
        topic = read(&mut survey, &history, &name, &query).await?;
    }
    let (allow_changes, checked_name) = (console.options().allow_changes, topic_name(&name)?);
    let may_add = allow_changes
        && !checked_name.belongs_to_brokers()
        && survey.topic_rights(&checked_name).await?.allows(Right::Alter);
    let may_move = allow_changes && survey.cluster_rights().await?.allows(Right::Alter);
    let cancel = |moving: &MovingPartition| {
        let url = format!("{}?partition={}", urls::topic_page(&name, "cancel-move"), moving.partition);
        may_move.then(|| html! { a href=(url) { "Cancel move" } })
    };
    let all_url = urls::topic_page(&name, "partitions");
    let problems_url = urls::with_query(&all_url, &[("problems", "true")]);
    let show_all = html! { a href=(all_url) { "Show all partitions" } };
    let content = html! {
        @if topic.with_problems > 0 {
            (notice(Tone::Warning, html! {
                (format::number(topic.with_problems)) " of " (format::count(topic.total, "partition"))
                @if topic.with_problems == 1 { " has" } @else { " have" } " a replica that is offline or not in sync. "
                @if query.problems { (show_all) } @else { a href=(problems_url) { "Show only these" } }
            }))
        }
        (missing(&topic.missing))
        (brokers::moves_with_action(&topic.moves, cancel))
        @if topic.partitions.is_empty() {
            (empty_state("All partitions have a leader, and all replicas are in sync", &show_all))
        } @else {
            @let paging = Paging::new(query.page, PAGE_PARTITIONS, query.total(&topic));
            div { (picture(&topic)) (paging.links(if query.problems { &problems_url } else { &all_url }, "partition")) }
        }
    };
    let summary = crate::topic_summary::read(&mut client, &name).await;
    let actions = html! {
        @if may_add && !summary.is_mirrored { a.button href=(urls::topic_page(&name, "add-partitions")) { "Add partitions" } }
        @if may_move { a.button href=(urls::topic_page(&name, "move-replicas")) { "Move replicas" } }
    };
    Ok(Page::topic(&name, TopicTab::Partitions).subtitle(summary.line).actions(actions).body(live(
        "partitions",
        REFRESH_SECONDS,
        content,
    )))
}

/// A column of the picture.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct BrokerColumn<'a> {
    id: i32,
    zone: Option<&'a str>,
    is_live: bool,
}

/// The brokers to show, ordered by id: a broker that is down has no zone, and should keep its place.
fn columns(topic: &TopicPartitions) -> BTreeSet<BrokerColumn<'_>> {
    let used = topic.partitions.iter().flat_map(|partition| &partition.replicas).map(|replica| replica.broker);
    let others = topic.brokers.iter().map(|(id, _)| *id).filter(|_| topic.brokers.len() <= EMPTY_COLUMNS_UP_TO);
    let column = |id| {
        let live = topic.brokers.iter().find(|(live, _)| *live == id);
        BrokerColumn { id, zone: live.and_then(|(_, zone)| zone.as_deref()), is_live: live.is_some() }
    };
    used.chain(others).map(column).collect()
}

fn picture(topic: &TopicPartitions) -> Html {
    let columns = columns(topic);
    let is_tiered = topic.partitions.iter().any(|partition| partition.tiered.is_some());
    let sizes: &[&str] = if is_tiered { &["Local", "Remote", "Not uploaded", "Upload lag"] } else { &["Size"] };
    let labels = [&["Start offset", "End offset"][..], sizes, &["Records/s"]].concat();
    html! {
        div.replicas role="region" aria-label="Partitions" tabindex="0" {
            table data-sortable {
                caption.unseen { "Replicas by broker" }
                thead { tr {
                    th scope="col" { "Partition" }
                    @for column in &columns {
                        th scope="col" {
                            (link(&urls::broker(column.id), &format!("Broker {}", column.id)))
                            @if !column.is_live { " " div.error { "down" } }
                            @if let Some(zone) = column.zone { " " div { (zone) } }
                        }
                    }
                    @for label in labels {
                        th.number scope="col" { (label) }
                    }
                } }
                tbody { @for partition in &topic.partitions { (row(partition, &columns, is_tiered)) } }
            }
        }
    }
}

fn row(partition: &PartitionReplicas, columns: &BTreeSet<BrokerColumn<'_>>, is_tiered: bool) -> Html {
    let has_leader = partition.replicas.iter().any(|replica| replica.state == ReplicaState::Leader);
    html! {
        tr {
            th scope="row" { (partition.partition) @if !has_leader { " " span.error { "no leader" } } }
            @for column in columns {
                td.replica {
                    @match partition.replicas.iter().find(|replica| replica.broker == column.id).map(|one| one.state) {
                        Some(ReplicaState::Leader) => span.status.leader { "Leader" },
                        Some(ReplicaState::InSync) => (status(Tone::Good, "In sync")),
                        Some(ReplicaState::Copying) => (status(Tone::Neutral, "Copying")),
                        Some(ReplicaState::OutOfSync) => (status(Tone::Warning, "Not in sync")),
                        Some(ReplicaState::Offline) => (status(Tone::Bad, "Offline")),
                        None => {}
                    }
                }
            }
            td.number { (optional(partition.start_offset)) }
            td.number { (optional(partition.end_offset)) }
            td.number { (optional(partition.bytes.map(format::bytes))) }
            @if is_tiered {
                @let tiered = partition.tiered.unwrap_or_default();
                td.number { (optional(tiered.remote_bytes.map(format::bytes))) }
                td.number { (optional(tiered.pending_bytes.map(format::bytes))) }
                td.number { (optional(tiered.pending_age_ms.map(format::duration))) }
            }
            td.number { (optional(partition.records_per_second.map(format::rate))) }
        }
    }
}

#[cfg(test)]
mod tests {
    use odradek_admin::overview::{Replica, TieredSizes};

    use super::*;

    fn topic(live_brokers: i32, replicas: &[(i32, ReplicaState)]) -> TopicPartitions {
        let replicas = replicas.iter().map(|&(broker, state)| Replica { broker, state }).collect();
        let zone = |id: i32| Some(["b", "a"][id as usize % 2].to_owned());
        TopicPartitions {
            partitions: vec![PartitionReplicas { replicas, ..PartitionReplicas::default() }],
            brokers: (0..live_brokers).map(|id| (id, zone(id))).collect(),
            ..TopicPartitions::default()
        }
    }

    #[test]
    fn a_large_cluster_has_columns_only_for_brokers_with_replicas() {
        let replicas = [(2, ReplicaState::Leader), (99, ReplicaState::Offline)];
        let ids = |live| columns(&topic(live, &replicas)).iter().map(|column| column.id).collect::<Vec<_>>();
        assert_eq!(ids(3), [0, 1, 2, 99]);
        assert_eq!(ids(30), [2, 99]);
    }

    #[test]
    fn states_are_words() {
        let text = picture(&topic(1, &[(0, ReplicaState::OutOfSync), (1, ReplicaState::Offline)])).into_string();
        assert!(["no leader", "Not in sync", "Offline", ">down<"].iter().all(|word| text.contains(word)), "{text}");
    }

    #[test]
    fn only_a_tiered_topic_has_the_columns_of_tiered_storage() {
        let mut topic = topic(1, &[(0, ReplicaState::Leader)]);
        assert!(!picture(&topic).into_string().contains("Remote"));
        topic.partitions[0].tiered =
            Some(TieredSizes { remote_bytes: Some(2048), pending_bytes: Some(7), pending_age_ms: Some(5000) });
        let text = picture(&topic).into_string();
        assert!([">Remote<", ">2.0 KiB<", ">7 B<", ">5 s<"].iter().all(|word| text.contains(word)), "{text}");
    }
}
