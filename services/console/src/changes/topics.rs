// SPDX-License-Identifier: Apache-2.0
//! The forms that create, change, empty and delete topics.
use maud::html;
use odradek_admin::acl::Operation;
use odradek_admin::settings::{topic_settings, value_of};
use odradek_admin::topic::{NewTopic, TopicChange};
use odradek_admin::{Error, recoverability, topic_name, trim};
use odradek_client::Client;

use super::change::{Change, Deletion};
use super::form::{Context, Form, Kind, Load, Right};
use super::input::Input;
use super::object::Object;
use super::{cleanup, controls, defaults};
use crate::format::count;
use crate::html::{Field, Tone, message, notice};
use crate::urls;

pub(super) static CREATE: Form = Form {
    label: "Create topic",
    path: "/create-topic",
    keys: &[],
    kind: Kind::Plain,
    object,
    // An ACL for the name of the topic is enough.
    right: Right::Unknown,
    load: Load::Brokers(|client, input| Box::pin(load_creation(client, input))),
    fields: |input| {
        let fields = [
            Field::text("name", "Name", input.get("name"))
                .hint("Letters, digits, dots, hyphens and underscores.")
                .required(),
            Field::number("partitions", "Partitions", input.get("partitions"))
                .placeholder(input.default_of("partitions"))
                .hint("At most this number of members of a group read at once. It can grow later, but not shrink."),
            Field::number("replicas", "Replication factor", input.get("replicas"))
                .placeholder(input.default_of("replicas"))
                .hint("The number of brokers that have a copy of each record."),
        ];
        fields.into_iter().chain(setting_fields(input)).collect()
    },
    parse: |input| {
        Ok(Change::CreateTopic(NewTopic {
            name: input.required("name")?,
            partitions: input.optional_number("partitions")?,
            replicas: input.optional_number("replicas")?,
            settings: cleanup::CONTROLS.all_settings(input)?,
        }))
    },
};

pub(super) static ADD_PARTITIONS: Form = Form {
    label: "Add partitions",
    path: "/topics/{name}/add-partitions",
    keys: &[],
    kind: Kind::Plain,
    object,
    right: Right::OnObject(Operation::Alter),
    load: Load::Brokers(|client, input| Box::pin(load_partitions(client, input))),
    fields: |input| {
        vec![Field::number("partitions", "Partitions", input.get("partitions")).hint("The new total.").required()]
    },
    parse: |input| {
        let partitions = Some(input.number("partitions")?);
        Ok(Change::AlterTopic(TopicChange { name: input.get("name").to_owned(), partitions, ..TopicChange::default() }))
    },
};

pub(super) static CHANGE_SETTINGS: Form = Form {
    label: "Change settings",
    path: "/topics/{name}/change-settings",
    keys: &[],
    kind: Kind::Plain,
    object,
    right: Right::OnObject(Operation::AlterConfigs),
    load: Load::Brokers(|client, input| Box::pin(load_settings(client, input))),
    fields: setting_fields,
    parse: parse_settings,
};

pub(super) static EMPTY: Form = Form {
    label: "Empty topic",
    path: "/topics/{name}/empty",
    keys: &[],
    kind: Kind::NamedDeletion,
    object: |input| Object::Records(input.get("name").to_owned()),
    right: Right::OnObject(Operation::Delete),
    load: Load::Brokers(|client, input| Box::pin(load_emptying(client, input))),
    fields: confirmation_field,
    parse: |input| Ok(Change::EmptyTopic(Deletion { name: input.get("name").to_owned() })),
};

pub(super) static DELETE: Form = Form {
    label: "Delete topic",
    path: "/topics/{name}/delete",
    keys: &[],
    kind: Kind::NamedDeletion,
    object,
    right: Right::OnObject(Operation::Delete),
    load: Load::Brokers(|client, input| Box::pin(load_deletion(client, input))),
    fields: confirmation_field,
    parse: |input| Ok(Change::DeleteTopic(Deletion { name: input.get("name").to_owned() })),
};

pub(super) fn object(input: &Input) -> Object {
    Object::Topic(input.get("name").trim().to_owned())
}

fn confirmation_field(input: &Input) -> Vec<Field<'_>> {
    vec![Field::text("confirm", "Name of the topic", input.get("confirm")).hint("Type it to confirm.").required()]
}

fn setting_fields(input: &Input) -> Vec<Field<'_>> {
    let lines = Field::lines("settings", "Other settings", input.get("settings"), 4).hint(
        "One NAME=VALUE on each line, such as min.insync.replicas=2. Without a line, the brokers' default applies.",
    );
    cleanup::fields(input).into_iter().chain([lines]).collect()
}

async fn count_partitions(client: &mut Client, input: &Input) -> Result<usize, Error> {
    let topics = client.topics(Some(&[topic_name(input.get("name"))?])).await?;
    Ok(topics.iter().map(|topic| topic.partitions.len()).sum())
}

async fn load_creation(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    defaults::load(client, input, &[]).await;
    Ok(Context::default())
}

async fn load_partitions(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let partitions = count_partitions(client, input).await?;
    input.preset("partitions", partitions + 1);
    Ok(Context::introduction(html! {
        p { "Topic " strong { (input.get("name")) } " has " (count(partitions, "partition")) "." }
        (notice(Tone::Warning, "Partitions cannot be removed again. New records with the same key can go to another \
            partition than the old ones, so consumers can read them out of order."))
    }))
}

async fn load_settings(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let settings = topic_settings(client, &topic_name(input.get("name"))?).await?;
    defaults::load(client, input, &settings).await;
    let before = cleanup::CONTROLS.load(input, &settings);
    Ok(Context {
        introduction: html! {
            (before)
            p {
                "An empty field has the brokers' default. "
                a href=(urls::topic_page(input.get("name"), "settings")) { "All settings with their descriptions" }
            }
        },
        details: controls::defaults_table(&settings),
    })
}

fn parse_settings(input: &Input) -> Result<Change, Error> {
    let (set, unset) = controls::edits(input, cleanup::CONTROLS.all_settings(input)?)?;
    Ok(Change::AlterTopic(TopicChange { name: input.get("name").to_owned(), partitions: None, set, unset }))
}

async fn load_emptying(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let (name, topic) = (input.get("name"), topic_name(input.get("name"))?);
    let records = count(trim::plan_emptying(client, name).await?.offsets(), "record");
    let remains = recoverability::of_topic(client, &topic).await.after_trim();
    // Delete does not include the permission to read the settings. The brokers then report the policy themselves.
    let settings = topic_settings(client, &topic).await.unwrap_or_default();
    Ok(Context::introduction(html! {
        @if value_of(&settings, "cleanup.policy").is_some_and(|policy| !policy.contains("delete")) {
            (notice(Tone::Neutral, message("the brokers empty a topic only if its `cleanup.policy` contains `delete`")))
        }
        (notice(Tone::Warning, html! {
            "This deletes all records of topic " strong { (name) } ", at present up to " (records) ". Groups and queues \
             lose the records that they have not read. " (message(&remains))
        }))
        p {
            "The topic keeps its partitions and settings, and new records continue its offsets. "
            a href=(urls::topic_page(name, "groups")) { "See which groups read it" }
        }
    }))
}

async fn load_deletion(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let partitions = count(count_partitions(client, input).await?, "partition");
    let name = input.get("name");
    let remains = recoverability::of_topic(client, &topic_name(name)?).await.after_deletion();
    Ok(Context::introduction(html! {
        (notice(Tone::Warning, html! {
            "This deletes topic " strong { (name) } " with its " (partitions) " and all records. "
            (message(&remains))
        }))
        p { a href=(urls::topic_page(name, "groups")) { "See which groups read it" } }
    }))
}
