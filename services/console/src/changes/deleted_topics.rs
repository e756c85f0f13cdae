// SPDX-License-Identifier: Apache-2.0
//! The forms that restore and purge a deleted topic. Their URLs contain its id, since several can have the same name.
use maud::{Html, ToHtml, html};
use odradek_admin::acl::Operation;
use odradek_admin::backup::{DeletedTopicId, RestoreRequest};
use odradek_admin::deleted_topic::{self, DeletedTopic, DeletedTopics};
use odradek_admin::{Error, recoverability, topic_name};
use odradek_client::Client;

use super::change::Change;
use super::form::{Context, Form, Kind, Load, Right};
use super::input::Input;
use super::object::Object;
use crate::format;
use crate::html::{Field, Tone, facts, message, notice, section, time};

const LOSS_CHOICES: [(&str, &str); 2] = [("", "Stop the restore"), ("true", "Continue without its records")];

pub(super) static RESTORE: Form = Form {
    label: "Restore topic",
    path: "/backup/restore",
    keys: &["name", "id"],
    kind: Kind::Plain,
    object,
    right: Right::OnCluster(Operation::AlterConfigs),
    load: Load::Brokers(|client, input| Box::pin(load_restore(client, input))),
    fields: |input| {
        vec![
            Field::text("newName", "Name of the restored topic", input.get("newName"))
                .hint("No other topic may have this name.")
                .required(),
            Field::select("acceptLoss", "If an object is missing or damaged", input.get("acceptLoss"), &LOSS_CHOICES),
        ]
    },
    parse: |input| {
        Ok(Change::RestoreTopic(RestoreRequest {
            topic: selected(input),
            new_name: Some(input.required("newName")?),
            accept_loss: input.get("acceptLoss") == "true",
        }))
    },
};

pub(super) static PURGE: Form = Form {
    label: "Purge topic",
    path: "/backup/purge",
    keys: &["name", "id"],
    kind: Kind::NamedDeletion,
    object,
    right: Right::OnCluster(Operation::AlterConfigs),
    load: Load::Brokers(|client, input| Box::pin(load_purge(client, input))),
    fields: |input| {
        vec![Field::text("confirm", "Name of the topic", input.get("confirm")).hint("Type it to confirm.").required()]
    },
    parse: |input| Ok(Change::PurgeTopic(selected(input))),
};

fn object(input: &Input) -> Object {
    Object::DeletedTopic(input.get("name").to_owned())
}

fn selected(input: &Input) -> DeletedTopicId {
    DeletedTopicId { name: input.get("name").to_owned(), id: input.get("id").to_owned() }
}

/// Fails for a topic that the list leaves out. Otherwise a link could show a harmless name with the id of another topic.
fn find<'a>(deleted: &'a DeletedTopics, input: &Input) -> Result<&'a DeletedTopic, Error> {
    deleted.find(&selected(input).selection()?)?.ok_or_else(|| {
        Error::Conflict(
            "this topic is not among the deleted topics that this account can list; if the cluster still keeps it, use \
             `odradek topic restore` or `odradek topic purge`"
                .to_owned(),
        )
    })
}

fn details(topic: &DeletedTopic) -> Html {
    let entries = [
        ("Id", html! { span.mono { (topic.id.to_string()) } }),
        ("Partitions", format::number(topic.partitions).to_html()),
        ("Size", format::bytes(topic.bytes).to_html()),
        ("Deleted", time(topic.deleted_ms)),
        ("Kept until", time(topic.expires_ms)),
    ];
    section("The deleted topic", facts(entries))
}

async fn load_restore(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let deleted = deleted_topic::list(client).await?;
    let topic = find(&deleted, input)?;
    let name = &topic.name;
    // This only suggests a name. The controller rejects one that is in use.
    let is_in_use = client.topics(Some(&[topic_name(name)?])).await.is_ok();
    input.preset("newName", if is_in_use { format!("{name}-restored") } else { name.clone() });
    let introduction = html! {
        p {
            "This creates a topic with the settings and the uploaded records of the deleted topic " strong { (name) } ". "
            "Each record has its old offset. The console then shows where the groups were, but does not commit these offsets."
        }
        @if is_in_use {
            (notice(Tone::Neutral, html! { "Another topic is now called " strong { (name) } ", so choose a new name." }))
        } @else {
            p { "Stop the topic's clients first, or they could create an empty topic with the same name." }
        }
    };
    Ok(Context { introduction, details: details(topic) })
}

async fn load_purge(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let (deleted, history) = deleted_topic::list_with_history(client).await?;
    let topic = find(&deleted, input)?;
    let introduction = html! {
        (notice(Tone::Warning, html! {
            "This gives up the deleted topic " strong { (topic.name) } ". "
            (message(&recoverability::after_purge(&topic.name, history)))
        }))
        p { (message(deleted_topic::PURGE_DELAY)) }
    };
    Ok(Context { introduction, details: details(topic) })
}
