// SPDX-License-Identifier: Apache-2.0
//! The forms that create, change and delete topics.
use maud::html;
use odradek_admin::acl::Operation;
use odradek_admin::settings::topic_settings;
use odradek_admin::topic::{NewTopic, TopicChange};
use odradek_admin::{Error, recoverability, topic_name};
use odradek_client::Client;

use super::change::{Change, Deletion};
use super::cleanup;
use super::form::{Context, Form, Kind, Right};
use super::input::Input;
use super::object::Object;
use crate::format::{NONE, count};
use crate::html::{Column, Field, Table, Tone, message, notice, section};
use crate::urls;

pub(super) static CREATE: Form = Form {
    label: "Create topic",
    path: "/create-topic",
    keys: &[],
    kind: Kind::Plain,
    object,
    // An ACL for the name of the topic is enough.
    right: Right::Unknown,
    load: |_, _| Box::pin(async { Ok(Context::default()) }),
    fields: |input| {
        let fields = [
            Field::text("name", "Name", input.get("name"))
                .hint("Letters, digits, dots, hyphens and underscores.")
                .required(),
            Field::number("partitions", "Partitions", input.get("partitions"))
                .placeholder("The brokers' default")
                .hint("At most this number of members of a group read at once. It can grow later, but not shrink."),
            Field::number("replicas", "Replication factor", input.get("replicas"))
                .placeholder("The brokers' default")
                .hint("The number of brokers that have a copy of each record."),
        ];
        fields.into_iter().chain(setting_fields(input)).collect()
    },
    parse: |input| {
        Ok(Change::CreateTopic(NewTopic {
            name: input.required("name")?,
            partitions: input.optional_number("partitions")?,
            replicas: input.optional_number("replicas")?,
            settings: cleanup::all_settings(input)?,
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
    load: |client, input| Box::pin(load_partitions(client, input)),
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
    load: |client, input| Box::pin(load_settings(client, input)),
    fields: setting_fields,
    parse: parse_settings,
};

pub(super) static DELETE: Form = Form {
    label: "Delete topic",
    path: "/topics/{name}/delete",
    keys: &[],
    kind: Kind::NamedDeletion,
    object,
    right: Right::OnObject(Operation::Delete),
    load: |client, input| Box::pin(load_deletion(client, input)),
    fields: |input| {
        vec![Field::text("confirm", "Name of the topic", input.get("confirm")).hint("Type it to confirm.").required()]
    },
    parse: |input| Ok(Change::DeleteTopic(Deletion { name: input.get("name").to_owned() })),
};

pub(super) fn object(input: &Input) -> Object {
    Object::Topic(input.get("name").trim().to_owned())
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
    let (own, defaults): (Vec<_>, Vec<_>) = settings.iter().partition(|setting| setting.changed);
    // A value that is hidden, or does not fit on a line, is not in the form, and so it stays as it is.
    let lines = own.iter().filter_map(|setting| Some(format!("{}={}", setting.name, setting.value.as_ref()?)));
    let lines: String = lines.filter(|line| !line.contains(char::is_control)).map(|line| line + "\n").collect();
    input.preset("before", &lines);
    let others: Vec<&str> = lines.lines().filter(|line| !cleanup::preset(input, line)).collect();
    input.preset("settings", others.join("\n"));
    let rows = defaults.iter().map(|setting| {
        let value = setting.value.as_deref().filter(|value| !value.is_empty()).unwrap_or(NONE);
        [html! { span.mono { (setting.name) } }, html! { span.mono { (value) } }]
    });
    let table = Table::new("Defaults", [Column::long("Setting"), Column::long("Default")]).rows(rows);
    Ok(Context {
        introduction: html! {
            input type="hidden" name="before" value=(input.get("before"));
            p {
                "An empty field has the brokers' default. "
                a href=(urls::topic_page(input.get("name"), "settings")) { "All settings with their descriptions" }
            }
        },
        details: section("Defaults", table),
    })
}

/// Only settings that the visitor has edited are changes. Another client may have changed other settings meanwhile.
fn parse_settings(input: &Input) -> Result<Change, Error> {
    let (before, mut set) = (input.settings("before")?, cleanup::all_settings(input)?);
    let unset = before.keys().filter(|name| !set.contains_key(*name)).cloned().collect();
    set.retain(|name, value| before.get(name) != Some(value));
    Ok(Change::AlterTopic(TopicChange { name: input.get("name").to_owned(), partitions: None, set, unset }))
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
