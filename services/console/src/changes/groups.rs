// SPDX-License-Identifier: Apache-2.0
//! The forms that reset the offsets of a group, and delete a group.
use maud::{Html, html};
use odradek_admin::acl::Operation;
use odradek_admin::group::{self, Member};
use odradek_admin::reset::{self, OffsetChange, PartitionOffset, ResetPlan, ResetRequest, Selection, Target};
use odradek_admin::{Error, parse_partition, topic_name};
use odradek_client::Client;

use super::change::{Change, Deletion};
use super::form::{Context, Form, Kind, Load, Right};
use super::input::Input;
use super::object::Object;
use crate::format::{NONE, count, number};
use crate::html::{Column, Field, Table, Tone, empty_state, facts, notice, section};

/// Rows of a preview: about 200 KB of HTML. The sentence above them counts all partitions.
const MAX_PREVIEW_ROWS: usize = 500;
/// Members that are named. More than that do not help to find the application.
const MAX_MEMBERS: usize = 20;
/// Forms of `odradek group reset --to`. `N` stands for the number.
const POSITIONS: [(&str, &str); 7] = [
    ("", "An offset or a time"),
    ("beginning", "Beginning"),
    ("end", "End"),
    ("-N", "Records before the end"),
    ("Nm", "Minutes ago"),
    ("Nh", "Hours ago"),
    ("Nd", "Days ago"),
];

pub(super) static RESET: Form = Form {
    label: "Reset offsets",
    path: "/group/reset",
    keys: &["name"],
    kind: Kind::Previewed,
    object: |input| Object::Offsets(input.get("name").to_owned()),
    right: Right::OnObject(Operation::Read),
    load: Load::Brokers(|client, input| Box::pin(load_preview(client, input))),
    fields: |input| {
        vec![
            Field::text("topic", "Topic", input.get("topic"))
                .placeholder("All that the group reads")
                .hint("Separate several topics by spaces."),
            Field::text("partitions", "Single partitions", input.get("partitions"))
                .hint("Instead of a whole topic, such as orders-0 orders-3."),
            Field::select("kind", "Reset to", input.get("kind"), &POSITIONS),
            Field::text("to", "Number or time", input.get("to")).hint("A time has the form 2026-08-01T12:00:00Z."),
        ]
    },
    parse: |input| {
        let offsets = input.list("offsets", str::parse)?;
        if offsets.is_empty() {
            return Ok(Change::ResetOffsets(request(input)?));
        }
        let group = input.get("name").to_owned();
        Ok(Change::ResetOffsets(ResetRequest { group, topics: Vec::new(), target: Target::Offsets(offsets) }))
    },
};

pub(super) static DELETE: Form = Form {
    label: "Delete group",
    path: "/group/delete",
    keys: &["name"],
    kind: Kind::NamedDeletion,
    object: |input| Object::Group(input.get("name").to_owned()),
    right: Right::OnObject(Operation::Delete),
    load: Load::Brokers(|client, input| Box::pin(load_deletion(client, input))),
    fields: |input| vec![Field::text("confirm", "Name of the group", input.get("confirm")).hint("Type it to confirm.")],
    parse: |input| Ok(Change::DeleteGroup(Deletion { name: input.get("name").to_owned() })),
};

fn request(input: &Input) -> Result<ResetRequest, Error> {
    let topics = input.get("topic").split_whitespace().map(topic_name).collect::<Result<Vec<_>, _>>()?;
    let partitions = input.get("partitions").split_whitespace().map(parse_partition).collect::<Result<Vec<_>, _>>();
    let topics = Selection::list(&topics, &partitions.map_err(|message| Error::invalid("partitions", message))?);
    let position = match input.get("kind") {
        "" => input.required("to")?,
        kind if kind.contains('N') => kind.replacen('N', &input.number::<u32>("to")?.to_string(), 1),
        kind => kind.to_owned(),
    };
    Ok(ResetRequest { group: input.get("name").to_owned(), topics, target: Target::To(position) })
}

async fn load_preview(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let details = if input.get("to").trim().is_empty() && input.get("kind").is_empty() {
        let members = group::members(client, input.get("name")).await?;
        let next_step = "Choose a position. Nothing changes until you have seen the old and the new offsets.";
        html! { (running_members(&members)) (empty_state("No preview yet", next_step)) }
    } else {
        preview(&reset::plan(client, &request(input)?).await?, input)
    };
    let introduction =
        html! { p { "Group " strong { bdi { (input.get("name")) } } " continues to read at the new position." } };
    Ok(Context { introduction, details })
}

/// The form of the preview has the new offsets themselves: a position such as `end` means others a moment later.
fn preview(plan: &ResetPlan, input: &Input) -> Html {
    let offsets = plan.partitions.iter().map(|change| {
        PartitionOffset { topic: change.topic.clone(), partition: change.partition, offset: change.after }.to_string()
    });
    let again: i128 = plan.partitions.iter().filter_map(distance).map(|distance| i128::from((-distance).max(0))).sum();
    let rows = plan.partitions.iter().take(MAX_PREVIEW_ROWS).map(|change| {
        let effect = match distance(change) {
            None => "new".to_owned(),
            Some(0) => "unchanged".to_owned(),
            Some(distance @ 1..) => format!("{} ahead", number(distance)),
            Some(distance) => format!("{} back", number(-distance)),
        };
        [
            html! { (change.topic) },
            html! { (change.partition) },
            html! { @if let Some(before) = change.before { (before) } @else { (NONE) } },
            html! { strong { (change.after) } },
            html! { span.muted { (effect) } },
        ]
    });
    let numbers = ["Partition", "Old offset", "New offset"].map(Column::number);
    // The direction of a change is a word, so its number alone would give a wrong order.
    let numbers = numbers.into_iter().chain([Column::number("Change").unsorted()]);
    let table = Table::new("Old and new offsets", [Column::long("Topic")].into_iter().chain(numbers)).rows(rows);
    html! {
        (running_members(&plan.members))
        form.form #preview method="post" action=(RESET.url(input)) aria-labelledby="preview-title" {
            h2 #preview-title { "Preview" }
            @for warning in plan.adjustment.iter().chain(&plan.warning()) { (notice(Tone::Warning, warning)) }
            @if plan.is_queue { p { "The queue delivers all jobs from the new offsets on, also finished ones." } }
            input type="hidden" name="offsets" value=(offsets.collect::<Vec<_>>().join(","));
            @for name in ["topic", "partitions", "kind", "to"] { input type="hidden" name=(name) value=(input.get(name)); }
            // Compacted topics and transactions have offsets without a record.
            (facts([
                ("Partitions", html! { (number(plan.partitions.len())) }),
                ("Read again", up_to(again)),
                ("Skipped", up_to(plan.skipped.into())),
            ]))
            (table.partial(plan.partitions.len() > MAX_PREVIEW_ROWS))
            @if plan.partitions.len() > MAX_PREVIEW_ROWS {
                p.muted { "These are the first " (MAX_PREVIEW_ROWS) " partitions. The reset changes all of them." }
            }
            div.actions { button.primary type="submit" { "Reset offsets" } }
        }
    }
}

/// How far the offset moves forwards. A client can have committed any number.
fn distance(change: &OffsetChange) -> Option<i64> {
    Some(change.after.saturating_sub(change.before?).max(-i64::MAX))
}

fn up_to(records: i128) -> Html {
    html! { @if records == 0 { "no records" } @else { "up to " (count(records, "record")) } }
}

/// The members that keep the coordinator from accepting a change.
fn running_members(members: &[Member]) -> Html {
    let rows = members.iter().take(MAX_MEMBERS);
    let rows = rows.map(|member| [&member.client, &member.host, &member.id].map(|text| html! { bdi { (text) } }));
    let table = Table::new("Running members", ["Client", "Host", "Member id"].map(Column::long)).rows(rows);
    html! {
        @if !members.is_empty() {
            (section("Stop these members first", html! {
                (notice(Tone::Warning, html! {
                    "The group has " (count(members.len(), "running member")) ". "
                    "The brokers refuse the change until it has none."
                }))
                (table.partial(members.len() > MAX_MEMBERS))
            }))
        }
    }
}

async fn load_deletion(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let name = input.get("name");
    let warning = html! {
        "This deletes group " strong { bdi { (name) } } " with all its committed offsets. It cannot be undone. "
        "A consumer that joins the group later starts where its " code { "auto.offset.reset" } " says."
    };
    let details = running_members(&group::members(client, name).await?);
    Ok(Context { introduction: notice(Tone::Warning, warning), details })
}
