// SPDX-License-Identifier: Apache-2.0
//! The forms that move the replicas of a partition, and cancel a move.
use maud::html;
use odradek_admin::acl::Operation;
use odradek_admin::reassignment::Move;
use odradek_admin::{Error, topic_name};
use odradek_client::Client;

use super::change::{Change, MoveToCancel, broker_list};
use super::form::{Context, Form, Kind, Load, Right};
use super::input::{Input, parse_number};
use super::topics::object;
use crate::format::{NONE, count};
use crate::html::{Column, Field, Table, section};
use crate::urls;

/// Partitions that are listed beside the form: about one screen. The tab "Partitions" has all.
const MAX_LISTED: usize = 24;
/// Brokers to choose from: about 150 KB of HTML.
const MAX_CHOICES: usize = 1000;

pub(super) static MOVE: Form = Form {
    label: "Move replicas",
    path: "/topics/{name}/move-replicas",
    keys: &[],
    kind: Kind::Plain,
    object,
    right: Right::OnCluster(Operation::Alter),
    load: Load::Brokers(|client, input| Box::pin(load_move(client, input))),
    fields: |input| {
        let brokers: Vec<&str> = input.get("brokers").split_terminator(", ").take(MAX_CHOICES).collect();
        let leaders: Vec<_> =
            [("", "The first selected broker")].into_iter().chain(brokers.iter().map(|id| (*id, *id))).collect();
        vec![
            Field::number("partition", "Partition", input.get("partition")).required(),
            Field::checkboxes("replicas", "Replicas", input.get("replicas"), "Broker", brokers)
                .hint("The brokers that have the partition afterwards."),
            Field::select("leader", "Preferred leader", input.get("leader"), &leaders),
        ]
    },
    parse: |input| {
        let (partition, mut replicas) = (input.number("partition")?, input.list("replicas", parse_number)?);
        if let Some(leader) = input.optional_number::<i32>("leader")? {
            if !replicas.contains(&leader) {
                return Err(Error::invalid("leader", "choose one of the selected brokers"));
            }
            replicas.sort_by_key(|id| *id != leader);
        }
        Ok(Change::MoveReplicas(Move { topic: input.get("name").to_owned(), partition, replicas }))
    },
};

pub(super) static CANCEL: Form = Form {
    label: "Cancel move",
    path: "/topics/{name}/cancel-move",
    keys: &[],
    kind: Kind::Plain,
    object,
    right: Right::OnCluster(Operation::Alter),
    load: Load::Brokers(|_, input| {
        input.preset("partition", 0);
        let text =
            html! { p { "The partition keeps the replicas that it had before the move. The new copies are deleted." } };
        Box::pin(async { Ok(Context::introduction(text)) })
    }),
    fields: |input| vec![Field::number("partition", "Partition", input.get("partition")).required()],
    parse: |input| {
        Ok(Change::CancelMove(MoveToCancel {
            topic: input.get("name").to_owned(),
            partition: input.number("partition")?,
        }))
    },
};

async fn load_move(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let topic = [topic_name(input.get("name"))?];
    let mut partitions: Vec<_> = client.topics(Some(&topic)).await?.into_iter().flat_map(|it| it.partitions).collect();
    partitions.sort_by_key(|partition| partition.partition_index);
    let mut brokers = client.metadata(Some(&[])).await?.brokers;
    brokers.sort_by_key(|broker| broker.node_id);
    input.preset("partition", 0);
    let chosen = input.number::<usize>("partition").ok().filter(|index| *index < partitions.len());
    if let Some(index) = chosen {
        input.preset("replicas", broker_list(&partitions[index].replica_nodes));
    }
    // The present replicas keep their order, and stay a choice while their broker is down.
    let present = chosen.map_or(&[][..], |index| &partitions[index].replica_nodes);
    let others = brokers.iter().map(|broker| broker.node_id).filter(|id| !present.contains(id));
    input.set("brokers", broker_list(&present.iter().copied().chain(others).collect::<Vec<_>>()));

    let first = chosen.unwrap_or(0) / MAX_LISTED * MAX_LISTED;
    let rows = partitions.iter().skip(first).take(MAX_LISTED).map(|partition| {
        let index = partition.partition_index.to_string();
        let url = urls::with_query(&MOVE.url(input), &[("partition", &index)]);
        [
            html! { a href=(url) { "Partition " (index) } },
            html! { (broker_list(&partition.replica_nodes)) },
            html! { (broker_list(&partition.isr_nodes)) },
        ]
    });
    let columns = [Column::text("Partition"), Column::text("Brokers"), Column::text("In sync")];
    let placement = Table::new("Replicas of the partitions", columns).rows(rows);
    let rows = brokers.iter().map(|broker| {
        let replicas = partitions.iter().filter(|partition| partition.replica_nodes.contains(&broker.node_id)).count();
        [html! { "Broker " (broker.node_id) }, html! { (broker.rack.as_deref().unwrap_or(NONE)) }, html! { (replicas) }]
    });
    let columns = [Column::text("Broker"), Column::text("Zone"), Column::number("Replicas")];
    Ok(Context {
        introduction: html! {
            p {
                "New brokers copy the partition while clients go on; this sets no throttle. Brokers that you leave out "
                "lose their replica when the new ones are in sync."
            }
        },
        details: html! {
            (section("This topic on the running brokers", Table::new("Running brokers", columns).rows(rows)))
            (section("Replicas now", html! {
                (placement.partial(partitions.len() > MAX_LISTED))
                @if partitions.len() > MAX_LISTED {
                    @let url = urls::topic_page(input.get("name"), "partitions");
                    p { a href=(url) { "All " (count(partitions.len(), "partition")) } }
                }
            }))
        },
    })
}
