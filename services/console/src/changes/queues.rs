// SPDX-License-Identifier: Apache-2.0
//! The forms that create a queue, and change its settings.
use maud::html;
use odradek_admin::acl::Operation;
use odradek_admin::group::GroupChange;
use odradek_admin::overview::Survey;
use odradek_admin::queue::NewQueue;
use odradek_admin::settings::DEAD_LETTER_TOPIC;
use odradek_admin::{Error, topic_name};
use odradek_client::Client;

use super::amount::{Amount, TIME_UNITS};
use super::change::Change;
use super::controls::{self, Controls};
use super::defaults;
use super::form::{Context, Form, Kind, Load, Right};
use super::input::Input;
use super::object::Object;
use crate::html::Field;

const ATTEMPTS: &str = "share.delivery.count.limit";
/// From minutes downwards.
const SHORT_TIME_UNITS: &[(&str, i64)] = TIME_UNITS.split_at(2).1;
const LOCK: Amount = Amount {
    setting: "share.record.lock.duration.ms",
    unit_field: "lockUnit",
    label: "Lock duration",
    units: SHORT_TIME_UNITS,
    can_be_unlimited: false,
};
const BACKOFF: Amount = Amount {
    setting: "share.retry.backoff.ms",
    unit_field: "backoffUnit",
    label: "Back-off",
    units: SHORT_TIME_UNITS,
    can_be_unlimited: false,
};
const CONTROLS: Controls = Controls {
    // An empty field means that the setting has no value of its own, so an empty value stays a line.
    texts: &[(ATTEMPTS, |value| !value.is_empty()), (DEAD_LETTER_TOPIC, |value| !value.is_empty())],
    amounts: &[LOCK, BACKOFF],
};

pub(super) static CREATE: Form = Form {
    label: "Create queue",
    path: "/create-queue",
    keys: &[],
    kind: Kind::Plain,
    object: |input| Object::Queue(input.get("name").trim().to_owned()),
    // ACLs for the names of the group and its topics are enough.
    right: Right::Unknown,
    load: Load::Brokers(|client, input| Box::pin(load_creation(client, input))),
    fields: |input| {
        let fields = [
            Field::text("name", "Name", input.get("name")).hint("Workers use it as their group.id.").required(),
            Field::text("topic", "Topic", input.get("topic"))
                .placeholder("Default: the name of the queue")
                .hint("The topic for the jobs. If it exists, the queue starts with the records that it contains."),
            Field::number("partitions", "Partitions", input.get("partitions"))
                .placeholder(input.default_of("partitions"))
                .hint("For a new topic. Any number of workers can share a partition."),
            Field::number("replicas", "Replication factor", input.get("replicas"))
                .placeholder(input.default_of("replicas")),
        ];
        let letters = dead_letter_field(input)
            .placeholder("Default: dlq. and the name of the topic")
            .hint("It receives the jobs that are rejected or out of attempts, and is created if it is missing.");
        fields.into_iter().chain(setting_fields(input, letters)).collect()
    },
    parse: |input| {
        let topic = Some(input.get("topic").trim()).filter(|topic| !topic.is_empty());
        Ok(Change::CreateQueue(NewQueue {
            name: input.required("name")?,
            topic: topic.map(topic_name).transpose()?,
            partitions: input.optional_number("partitions")?,
            replicas: input.optional_number("replicas")?,
            settings: CONTROLS.all_settings(input)?,
        }))
    },
};

pub(super) static CHANGE_SETTINGS: Form = Form {
    label: "Change settings",
    path: "/group/change-settings",
    keys: &["name"],
    kind: Kind::Plain,
    object: |input| Object::Queue(input.get("name").to_owned()),
    right: Right::OnObject(Operation::AlterConfigs),
    load: Load::Brokers(|client, input| Box::pin(load_settings(client, input))),
    fields: |input| {
        let letters = dead_letter_field(input).placeholder("Default: none").hint(
            "It receives the jobs that are rejected or out of attempts, and needs the topic setting \
             errors.deadletterqueue.group.enable=true.",
        );
        setting_fields(input, letters).into()
    },
    parse: |input| {
        let (set, unset) = controls::edits(input, CONTROLS.all_settings(input)?)?;
        Ok(Change::AlterGroup(GroupChange { name: input.get("name").to_owned(), set, unset }))
    },
};

fn dead_letter_field(input: &Input) -> Field<'_> {
    Field::text(DEAD_LETTER_TOPIC, "Dead letter topic", input.get(DEAD_LETTER_TOPIC))
}

fn setting_fields<'a>(input: &'a Input, dead_letter_topic: Field<'a>) -> [Field<'a>; 5] {
    [
        Field::number(ATTEMPTS, "Attempts", input.get(ATTEMPTS))
            .placeholder(input.default_of(ATTEMPTS))
            .hint("How often a job is delivered before it is dead."),
        LOCK.field(input).hint("How long a worker may hold a job."),
        // Brokers have no setting for this default.
        BACKOFF
            .field(input)
            .placeholder("Default: none")
            .hint("The pause after a failed attempt. It doubles each time."),
        dead_letter_topic,
        Field::lines("settings", "Other settings", input.get("settings"), 4)
            .hint("One NAME=VALUE on each line, such as share.isolation.level=read_committed."),
    ]
}

fn preset_units(input: &mut Input) {
    for amount in CONTROLS.amounts {
        input.preset(amount.unit_field, "seconds");
    }
}

async fn load_creation(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    defaults::load(client, input, &[]).await;
    preset_units(input);
    Ok(Context::introduction(html! {
        p { "A queue is a share group with a topic for its jobs. An empty field has the default that it shows." }
    }))
}

async fn load_settings(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let mut survey = Survey::new(client);
    let group = survey.group(input.get("name")).await?;
    if !group.is_queue() {
        let name = group.name;
        return Err(Error::Conflict(format!(
            "group {name} is not a queue; `odradek group alter` changes its settings"
        )));
    }
    let settings = survey.group_settings(&group).await?;
    // Otherwise the form would suggest that the queue has only defaults.
    if settings.is_empty() {
        return Err(Error::Conflict(survey.missing().join(" ")));
    }
    defaults::load(client, input, &settings).await;
    let before = CONTROLS.load(input, &settings);
    preset_units(input);
    Ok(Context {
        introduction: html! { (before) p { "An empty field has the brokers' default." } },
        details: controls::defaults_table(&settings),
    })
}
