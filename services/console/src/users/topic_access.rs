// SPDX-License-Identifier: Apache-2.0
//! The tab "Access" of a topic: which principals may read and write it.
use axum::extract::{Path, Query, State};
use axum::response::Redirect;
use maud::{Html, html};
use odradek_admin::access::{self, ALL_USERS, Access};
use odradek_admin::acl::{Acl, Operation, ResourceType, WILDCARD};
use odradek_admin::{rights, topic_name};
use serde::Deserialize;

use super::tables::{PAGE_SIZE, USUAL_ACLS, access_table, acl_table, limits_of_acls, operations, principal};
use super::{may_change, read_acls};
use crate::format::number;
use crate::html::{empty_state, facts, section};
use crate::layout::{Page, TopicTab};
use crate::problem::Problem;
use crate::session::Caller;
use crate::state::Console;
use crate::urls;

#[derive(Deserialize)]
pub(super) struct TopicQuery {
    name: String,
}

/// For the form of the page "Users", which cannot put a name into a path.
pub(super) async fn redirect(Query(query): Query<TopicQuery>) -> Result<Redirect, Problem> {
    Ok(Redirect::to(&urls::topic_page(topic_name(query.name.trim())?.as_str(), "access")))
}

pub(super) async fn page(
    State(console): State<Console>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Page, Problem> {
    let mut client = caller.client().await?;
    let rights = rights::of_topic(&mut client, &topic_name(&name)?).await?;
    let acls = read_acls(&mut client).await?;
    if acls.is_err() && !rights.allows(Operation::Describe) {
        return Err(Problem::forbidden(format!("the ACLs do not allow this account to describe topic {name}")));
    }
    let may_change = acls.is_ok() && may_change(&console, &mut client).await?;
    let own: Vec<_> = ResourceType::Topic.operations().into_iter().filter(|it| rights.allows(*it)).collect();
    let own = caller.account().map(|_| ("Your account", operations(&own)));
    let actions = html! {
        @if may_change { a.button href=(urls::with_query("/create-acl", &[("resourceName", &name)])) { "Create ACL" } }
    };
    let body = match &acls {
        Ok(acls) => acl_sections(acls, &name, own, may_change),
        Err(reason) => html! { @if own.is_some() { div.card { (facts(own)) } } (reason) },
    };
    let summary = crate::topic_summary::read(&mut client, &name).await;
    Ok(Page::topic(&name, TopicTab::Access).subtitle(summary.line).actions(actions).body(body))
}

fn acl_sections(acls: &[Acl], topic: &str, own: Option<(&str, Html)>, may_change: bool) -> Html {
    let entries = access::to_resource(acls, ResourceType::Topic, topic);
    let summary =
        [("May read", allowed(&entries, Operation::Read)), ("May write", allowed(&entries, Operation::Write))];
    html! {
        div.card { (facts(summary.into_iter().chain(own))) }
        @if entries.is_empty() {
            (empty_state("No ACL applies to this topic", USUAL_ACLS))
        } @else {
            @let table = access_table("Access to the topic", "Account", &entries, |it| principal(&it.principal));
            (section("What each account may do", table))
            @let table = acl_table(&access::acls_of_resource(acls, ResourceType::Topic, topic), may_change);
            (section("ACLs that apply", table))
        }
        (limits_of_acls())
    }
}

/// The principals that may do an operation, with the exceptions that other entries make.
fn allowed(entries: &[Access], operation: Operation) -> Html {
    let (allowed, refused): (Vec<_>, Vec<_>) = entries.iter().partition(|entry| entry.allowed.contains(&operation));
    let is_exception = |entry: &&Access| {
        entry.denied.contains(&operation)
            && allowed.iter().any(|other| other.principal == ALL_USERS || other.principal == entry.principal)
    };
    let exceptions: Vec<_> = refused.into_iter().filter(is_exception).collect();
    let list = |entries: &[&Access]| {
        html! {
            @for (index, entry) in entries.iter().take(PAGE_SIZE).enumerate() {
                @if index > 0 { ", " }
                (principal(&entry.principal))
                @if entry.host != WILDCARD { " from " bdi { (entry.host) } }
            }
            @if entries.len() > PAGE_SIZE { " and " (number(entries.len() - PAGE_SIZE)) " more" }
        }
    };
    html! {
        @if allowed.is_empty() { span.muted { "No account has an ACL for that" } }
        (list(&allowed))
        @if !exceptions.is_empty() { "; but not " (list(&exceptions)) }
    }
}
