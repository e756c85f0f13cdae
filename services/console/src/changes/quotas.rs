// SPDX-License-Identifier: Apache-2.0
//! The forms that set, change and remove quotas.
use std::collections::BTreeMap;

use maud::{Html, html};
use odradek_admin::Error;
use odradek_admin::acl::Operation;
use odradek_admin::quota::{self, QuotaChange, QuotaEntity, format_limit};
use odradek_client::Client;

use super::change::Change;
use super::controls;
use super::form::{Context, Form, Kind, Load, Right};
use super::input::Input;
use super::object::Object;
use crate::html::{Field, Tone, facts, notice};
use crate::quota_scope::{self, DEFAULT_PREFIX, SCOPE, SCOPES};

const KEYS: &[&str] = &[SCOPE, "user", "client-id", "ip"];
/// The only limit of an IP address. Users and client ids have all the others.
const CONNECTION_RATE: &str = "connection_creation_rate";
/// Kafka's name, the label and the hint of each limit.
const LIMITS: [(&str, &str, &str); 5] = [
    ("producer_byte_rate", "Produce rate", "Bytes per second, such as 10 MiB/s."),
    ("consumer_byte_rate", "Consume rate", "Bytes per second, such as 10 MiB/s."),
    ("request_percentage", "Request time", "A share of one of the broker's threads, such as 50%."),
    ("controller_mutation_rate", "Partition changes", "Partitions that are created or deleted per second."),
    (CONNECTION_RATE, "Connection rate", "New connections per second."),
];

pub(super) static SET: Form = Form {
    label: "Set quota",
    path: "/set-quota",
    keys: &[],
    kind: Kind::Plain,
    object: |input| Object::quota(&typed_entity(&input.with_placeholders()).unwrap_or_default()),
    right: Right::OnCluster(Operation::AlterConfigs),
    load: Load::Brokers(|_, _| {
        let text = html! { p { "Each limit applies on each broker. A limit whose field is empty stays as it is." } };
        Box::pin(async { Ok(Context::introduction(text)) })
    }),
    // The style sheet hides the fields that do not belong to the chosen scope.
    fields: |input| {
        let entity = [
            Field::select(SCOPE, "Applies to", input.get(SCOPE), &SCOPES)
                .hint("A default applies to each name that has no quota of its own."),
            Field::text("user", "User", input.get("user")).hint("The name without User:, such as billing."),
            Field::text("client-id", "Client id", input.get("client-id")),
            Field::text("ip", "IP address", input.get("ip")),
        ];
        entity.into_iter().chain(LIMITS.map(|limit| limit_field(input, limit))).collect()
    },
    parse: |input| {
        let entity = typed_entity(input)?;
        let set = wanted_limits(input, &entity)?;
        if set.is_empty() {
            let first = limits_of(input).next().map_or(SCOPE, |(name, ..)| name);
            return Err(Error::invalid(first, "fill in at least one limit"));
        }
        Ok(Change::AlterQuota(QuotaChange { entity, set, unset: Vec::new() }))
    },
};

pub(super) static CHANGE: Form = Form {
    label: "Change quota",
    path: "/change-quota",
    keys: KEYS,
    kind: Kind::Plain,
    object,
    right: Right::OnCluster(Operation::AlterConfigs),
    load: Load::Brokers(|client, input| Box::pin(load_change(client, input))),
    fields: |input| limits_of(input).map(|limit| limit_field(input, limit)).collect(),
    parse: |input| {
        let entity = linked_entity(input)?;
        let (set, unset) = controls::edits(input, wanted_limits(input, &entity)?)?;
        Ok(Change::AlterQuota(QuotaChange { entity, set, unset }))
    },
};

pub(super) static REMOVE: Form = Form {
    label: "Remove quota",
    path: "/remove-quota",
    keys: KEYS,
    kind: Kind::Deletion,
    object,
    right: Right::OnCluster(Operation::AlterConfigs),
    load: Load::Brokers(|client, input| Box::pin(load_removal(client, input))),
    fields: |_| Vec::new(),
    parse: |input| {
        let (set, unset) = controls::edits(input, BTreeMap::new())?;
        Ok(Change::AlterQuota(QuotaChange { entity: linked_entity(input)?, set, unset }))
    },
};

fn object(input: &Input) -> Object {
    Object::quota(&linked_entity(input).unwrap_or_default())
}

/// The entity whose names a visitor has typed.
fn typed_entity(input: &Input) -> Result<Vec<QuotaEntity>, Error> {
    entity(input, |kind| input.required(kind))
}

/// The entity that the URL names. Its names are exact, and may be empty.
fn linked_entity(input: &Input) -> Result<Vec<QuotaEntity>, Error> {
    entity(input, |kind| Ok(input.get(kind).to_owned()))
}

fn entity(input: &Input, name: impl Fn(&'static str) -> Result<String, Error>) -> Result<Vec<QuotaEntity>, Error> {
    // Without a scope, the form's list shows the first one.
    let known = SCOPES.into_iter().find(|(scope, _)| input.get(SCOPE).is_empty() || *scope == input.get(SCOPE));
    let (scope, _) = known.ok_or_else(|| Error::invalid(SCOPE, "choose what the quota applies to"))?;
    let part = |word: &'static str| match word.strip_prefix(DEFAULT_PREFIX) {
        Some(kind) => Ok(QuotaEntity { kind: kind.to_owned(), name: None }),
        None => name(word).map(|name| QuotaEntity { kind: word.to_owned(), name: Some(name) }),
    };
    scope.split(' ').map(part).collect()
}

/// The limits that the chosen scope can have.
fn limits_of(input: &Input) -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let is_address = input.get(SCOPE).ends_with("ip");
    LIMITS.into_iter().filter(move |(name, ..)| (*name == CONNECTION_RATE) == is_address)
}

fn limit_field<'a>(input: &'a Input, (name, label, hint): (&'a str, &'a str, &'a str)) -> Field<'a> {
    Field::text(name, label, input.get(name)).hint(hint)
}

/// The fields that are not empty. Each is validated by itself, so that an error appears at its field.
fn wanted_limits(input: &Input, entity: &[QuotaEntity]) -> Result<BTreeMap<String, String>, Error> {
    let mut wanted = BTreeMap::new();
    for (name, ..) in limits_of(input).filter(|(name, ..)| !input.get(name).trim().is_empty()) {
        let set = BTreeMap::from([(name.to_owned(), input.get(name).trim().to_owned())]);
        let change = QuotaChange { entity: entity.to_vec(), set, unset: Vec::new() };
        match change.limits() {
            Err(Error::Invalid { field: "set", message }) => return Err(Error::invalid(name, message)),
            checked => checked?,
        };
        wanted.extend(change.set);
    }
    Ok(wanted)
}

/// Gives the fields the present limits. Returns a hidden field for the form, and the rows that describe the quota.
async fn load_limits(client: &mut Client, input: &mut Input) -> Result<(Html, Vec<(&'static str, Html)>), Error> {
    let entity = linked_entity(input)?;
    let present = quota::limits_of(client, &entity).await?;
    if present.is_empty() {
        return Err(Error::Conflict(format!("there is no quota for {}", quota_scope::describe(&entity))));
    }
    let (mut lines, mut rows) = (Vec::new(), vec![("Applies to", html! { bdi { (quota_scope::describe(&entity)) } })]);
    for (name, label, _) in LIMITS {
        let Some(limit) = present.get(name) else { continue };
        // The text may be rounded. It is sent only if the visitor edits it.
        let text = format_limit(name, *limit);
        input.preset(name, &text);
        lines.push(format!("{name}={text}"));
        rows.push((label, html! { (text) }));
    }
    Ok((controls::remember(input, &lines.join("\n")), rows))
}

async fn load_change(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let (before, rows) = load_limits(client, input).await?;
    Ok(Context::introduction(html! {
        (before)
        (facts(rows.into_iter().take(1)))
        p { "Each limit applies on each broker. To remove a limit, empty its field." }
    }))
}

async fn load_removal(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let (before, rows) = load_limits(client, input).await?;
    let consequence = "These limits end at once. A more general quota then applies, or none.";
    Ok(Context::introduction(html! { (before) (facts(rows)) (notice(Tone::Warning, consequence)) }))
}
