// SPDX-License-Identifier: Apache-2.0
//! The tables shared by several of the pages about access control.
use maud::{Html, ToHtml as _, html};
use odradek_admin::access::{ALL_USERS, Access};
use odradek_admin::acl::{Acl, Operation, PatternType, Permission, ResourceType, WILDCARD};
use odradek_admin::quota::Quota;

use crate::format::{self, NONE};
use crate::html::{Column, Table, Tone, badge, link, status};
use crate::{quota_scope, urls};

/// Rows on a page of a list: about two screens.
pub(super) const PAGE_SIZE: usize = 50;
/// Rows of a table about one user or topic. A `User` resource has at most 128 rules, usually with a few operations.
pub(super) const MAX_ROWS: usize = 500;

/// The next step where there is no ACL.
pub(super) const USUAL_ACLS: &str =
    "A producer needs Write on its topic. A consumer needs Read on its topic and group.";

/// What the ACLs cannot tell.
pub(super) fn limits_of_acls() -> Html {
    html! {
        p.hint {
            "This follows from the ACLs alone. The brokers' " code { "super.users" } " have full access, and with "
            code { "allow.everyone.if.no.acl.found" } " each account may use a resource that has no ACL."
        }
    }
}

/// Says that a table ends after [`MAX_ROWS`] rows.
pub(super) fn left_out(rows: usize) -> Html {
    html! {
        @if rows > MAX_ROWS {
            p.muted { "These are the first " (MAX_ROWS) " of " (format::number(rows)) " rows. The API returns all." }
        }
    }
}

pub(super) fn principal(principal: &str) -> Html {
    let url = urls::principal(principal);
    if principal == ALL_USERS {
        // The badge tells it from a user with this name.
        return html! { (link(&url, "All accounts")) " " (badge(ALL_USERS)) };
    }
    link(&url, principal.strip_prefix("User:").unwrap_or(principal))
}

/// Resources in words: `Topic orders`, `Topics that begin with eu-`, `All topics`.
pub(super) fn resources(resource_type: ResourceType, pattern: PatternType, name: &str) -> Html {
    let noun = match resource_type {
        ResourceType::Cluster => return html! { "Cluster" },
        ResourceType::Topic => "Topic",
        ResourceType::Group => "Group",
        ResourceType::TransactionalId => "Transactional id",
        ResourceType::DelegationToken => "Delegation token",
        ResourceType::User => "Token owner",
    };
    html! {
        @match pattern {
            PatternType::Prefixed => { span.muted { (noun) "s that begin with" } " " bdi { (name) } }
            PatternType::Literal if name == WILDCARD => { "All " (noun.to_lowercase()) "s" }
            PatternType::Literal => { span.muted { (noun) } " " bdi { (name) } }
        }
    }
}

pub(super) fn host(host: &str) -> Html {
    html! { @if host == WILDCARD { span.muted { "any" } } @else { bdi { (host) } } }
}

pub(super) fn operations(operations: &[Operation]) -> Html {
    html! {
        @if operations.is_empty() { span.muted { (NONE) } }
        (operations.iter().map(|operation| operation.name()).collect::<Vec<_>>().join(", "))
    }
}

/// What ACLs amount to. `first` is the label of the first column, and `name` its content.
pub(super) fn access_table(caption: &str, first: &str, entries: &[Access], name: fn(&Access) -> Html) -> Html {
    let columns = [Column::long(first), Column::long("Allowed"), Column::long("Denied"), Column::text("From host")];
    let rows = entries.iter().take(MAX_ROWS).map(|entry| {
        let is_all = entry.allowed.len() > 1 && entry.allowed == entry.resource_type.operations();
        let allowed = if is_all {
            html! { "All operations" }
        } else {
            operations(&entry.allowed)
        };
        [name(entry), allowed, operations(&entry.denied), host(&entry.host)]
    });
    html! { (Table::new(caption, columns).rows(rows).partial(entries.len() > MAX_ROWS)) (left_out(entries.len())) }
}

pub(super) fn acl_table(acls: &[&Acl], may_change: bool) -> Html {
    let columns = [
        Column::long("Principal"),
        Column::text("Permission"),
        Column::text("Operation"),
        Column::long("Resource"),
        Column::text("From host"),
    ];
    let mut table =
        Table::new("ACLs", columns.into_iter().chain(may_change.then(|| Column::number("Change").unsorted())))
            .partial(acls.len() > MAX_ROWS);
    for acl in acls.iter().take(MAX_ROWS) {
        let tone = if acl.permission == Permission::Allow { Tone::Good } else { Tone::Bad };
        let Acl { permission, operation, resource_type, pattern_type, resource_name, .. } = acl;
        let fields = [
            ("principal", acl.principal.as_str()),
            ("permission", permission.name()),
            ("operation", operation.name()),
            ("resourceType", resource_type.name()),
            ("patternType", pattern_type.name()),
            ("resourceName", resource_name),
            ("host", &acl.host),
        ];
        let label = format!("Delete ACL: {permission} {} {operation} {resource_type} {resource_name}", acl.principal);
        // A row has only as many cells as the table has columns.
        table.row([
            principal(&acl.principal),
            status(tone, permission.name()),
            html! { (operation.name()) },
            resources(*resource_type, *pattern_type, resource_name),
            host(&acl.host),
            html! { a href=(urls::with_query("/delete-acl", &fields)) aria-label=(label) { "Delete" } },
        ]);
    }
    html! { (table) (left_out(acls.len())) }
}

pub(super) fn quota_table(quotas: &[&Quota], may_change: bool) -> Html {
    const RATES: [&str; 2] = ["producer_byte_rate", "consumer_byte_rate"];
    let columns = [
        Column::long("Applies to"),
        Column::number("Produce"),
        Column::number("Consume"),
        Column::long("Other limits"),
    ];
    let rows = quotas.iter().take(MAX_ROWS).map(|quota| {
        let entity = html! {
            @for (index, part) in quota.entity.iter().enumerate() {
                @if index > 0 { " with " }
                span.muted { (part.kind) } " "
                @match &part.name {
                    Some(name) if part.kind == "user" => (link(&urls::user(name), name)),
                    Some(name) => bdi { (name) },
                    None => (badge("default")),
                }
            }
        };
        let [produce, consume] = RATES.map(|name| {
            let rate = quota.limits.get(name).map(|rate| format::bytes(*rate as i64));
            html! { @if let Some(rate) = rate { (rate) "/s" } @else { span.muted { (NONE) } } }
        });
        let others = quota.limits.iter().filter(|(name, _)| !RATES.contains(&name.as_str()));
        let others: Vec<String> = others.map(|(name, limit)| format!("{name}={limit}")).collect();
        let others = html! { @if others.is_empty() { span.muted { (NONE) } } (others.join(", ")) };
        let action = |verb: &str, path| {
            let label = format!("{verb} the quota of {}", quota_scope::describe(&quota.entity));
            html! { a href=(quota_scope::url(path, &quota.entity)) aria-label=(label) { (verb) } }
        };
        // A row has only as many cells as the table has columns.
        let actions = html! { (action("Change", "/change-quota")) " · " (action("Remove", "/remove-quota")) };
        [entity, produce, consume, others, actions]
    });
    let columns = columns.into_iter().chain(may_change.then(|| Column::number("Change").unsorted()));
    let table = Table::new("Quotas", columns).rows(rows).partial(quotas.len() > MAX_ROWS).to_html();
    html! { (table) (left_out(quotas.len())) p.hint { "Each limit applies on each broker." } }
}

/// The user that a quota is for; `Some(None)` for the default of all users.
#[expect(clippy::option_option, reason = "Kafka has no name for the default")]
pub(super) fn quota_user(quota: &Quota) -> Option<Option<&str>> {
    quota.entity.iter().find(|part| part.kind == "user").map(|part| part.name.as_deref())
}
