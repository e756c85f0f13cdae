// SPDX-License-Identifier: Apache-2.0
//! The page of a user: what it may do, its ACLs and its quotas.
use axum::extract::{Query, State};
use maud::{Html, html};
use odradek_admin::access::{self, ALL_USERS, Access};
use odradek_admin::acl::{Acl, WILDCARD};
use serde::Deserialize;

use super::Directory;
use super::tables::{USUAL_ACLS, access_table, acl_table, limits_of_acls, quota_table, quota_user, resources};
use crate::html::{badge, empty_state, owned_by, section};
use crate::layout::{Page, Section};
use crate::problem::Problem;
use crate::session::Caller;
use crate::state::Console;
use crate::urls;

#[derive(Deserialize)]
pub(super) struct AccountQuery {
    name: String,
}

/// Each name has a page: the cluster does not know which accounts have certificates or tokens.
pub(super) async fn page(
    State(console): State<Console>,
    caller: Caller,
    Query(AccountQuery { name }): Query<AccountQuery>,
) -> Result<Page, Problem> {
    let directory = Directory::read(&console, &caller).await?;
    let principal = format!("User:{name}");
    let user = directory.users.iter().flatten().find(|user| user.name == name);
    // The resource tells an account only what the brokers would.
    let owner = console.user_owner(&name).await.ok().flatten().filter(|_| directory.users.is_ok());
    let subtitle = html! {
        @if let Some(user) = user { @for mechanism in &user.mechanisms { (badge(mechanism)) } }
        @else if directory.users.is_ok() && name != WILDCARD { "No password in the cluster" }
    };
    let actions = html! {
        @if directory.may_change_quotas && name != WILDCARD {
            a.button href=(urls::with_query("/set-quota", &[("user", &name)])) { "Set quota" }
        }
        @if directory.may_change {
            @if directory.acls.is_ok() {
                a.button href=(urls::with_query("/create-acl", &[("principal", &principal)])) { "Create ACL" }
            }
            @if user.is_some() {
                a.button href=(urls::user_page(&name, "password")) { "Set password" }
                a.button.danger href=(urls::user_page(&name, "delete")) { "Delete user" }
            }
        }
    };
    let acls = directory
        .acls
        .as_ref()
        .map_or_else(|reason| section("ACLs", reason), |acls| acl_sections(acls, &principal, directory.may_change));
    let quotas = directory.quotas.as_ref().map_or_else(Html::clone, |quotas| {
        let applies = |user: Option<&str>| user.is_none_or(|user| user == name);
        let quotas: Vec<_> = quotas.iter().filter(|quota| quota_user(quota).is_some_and(applies)).collect();
        if quotas.is_empty() {
            return html! { p.muted { "There is no quota for this user, and no default for all users." } };
        }
        quota_table(&quotas, directory.may_change_quotas)
    });
    let title = if principal == ALL_USERS { "All accounts" } else { &name };
    Ok(Page::new(Section::Users, title).crumb("Users", "/users").subtitle(subtitle).actions(actions).body(html! {
        @if let Some(owner) = owner { (owned_by(&owner)) }
        (acls)
        (section("Quotas", quotas))
    }))
}

fn acl_sections(acls: &[Acl], principal: &str, may_change: bool) -> Html {
    let own: Vec<_> = acls.iter().filter(|acl| acl.principal == principal || acl.principal == ALL_USERS).collect();
    let name = |entry: &Access| resources(entry.resource_type, entry.pattern_type, &entry.resource_name);
    html! {
        (section("What may this account do?", html! {
            @if own.is_empty() {
                (empty_state("No ACL allows it anything", USUAL_ACLS))
            } @else {
                (access_table("Access of the account", "Resource", &access::of_principal(acls, principal), name))
            }
            (limits_of_acls())
        }))
        @if !own.is_empty() { (section("ACLs", acl_table(&own, may_change))) }
    }
}
