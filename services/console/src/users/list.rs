// SPDX-License-Identifier: Apache-2.0
//! The page "Users": all accounts, ACLs and quotas, with one search.
use std::collections::BTreeMap;

use axum::extract::{Query, State};
use maud::{Html, ToHtml as _, html};
use odradek_admin::access::ALL_USERS;
use odradek_admin::acl::Acl;
use odradek_admin::quota::Quota;
use serde::Deserialize;

use super::Directory;
use super::tables::{PAGE_SIZE, acl_table, principal, quota_table, quota_user};
use crate::format::NONE;
use crate::html::{Column, Field, Paging, Table, badge, empty_state, search_form, section};
use crate::layout::{Page, Section};
use crate::platform::Owners;
use crate::problem::Problem;
use crate::session::Caller;
use crate::state::Console;
use crate::urls;

#[derive(Deserialize)]
pub(super) struct ListQuery {
    #[serde(default)]
    q: String,
    /// The list that `page` is about: `accounts`, `acls` or `quotas`.
    list: Option<String>,
    page: Option<usize>,
}

/// A principal that has a password, an ACL or a quota.
#[derive(Default)]
struct Account<'a> {
    mechanisms: &'a [String],
    acls: usize,
    has_quota: bool,
}

impl ListQuery {
    fn matches(&self, text: &str) -> bool {
        text.to_lowercase().contains(&self.q.trim().to_lowercase())
    }

    /// One page of a list. `none` says how the list gets its first entry.
    fn list<T>(&self, list: &str, noun: &str, entries: &[T], none: &str, table: impl Fn(&[T]) -> Html) -> Html {
        if entries.is_empty() {
            let text = if self.q.trim().is_empty() { none } else { "The search has no match in this list." };
            return empty_state(&format!("No {noun}s"), text);
        }
        let paging = Paging::new(self.page.filter(|_| self.list.as_deref() == Some(list)), PAGE_SIZE, entries.len());
        let url = urls::with_query("/users", &[("q", &self.q), ("list", list)]);
        html! { (table(&entries[paging.range()])) @if entries.len() > PAGE_SIZE { (paging.links(&url, noun)) } }
    }

    /// Later pages have only their own list.
    fn shows(&self, list: &str) -> bool {
        self.page.is_none_or(|page| page <= 1) || self.list.as_deref().is_none_or(|chosen| chosen == list)
    }
}

pub(super) async fn page(
    State(console): State<Console>,
    caller: Caller,
    Query(query): Query<ListQuery>,
) -> Result<Page, Problem> {
    let directory = Directory::read(&console, &caller).await?;
    // Without the resources the page only lacks their marks. The forms read them again.
    let owners = console.owners().await.unwrap_or_default();
    let accounts = directory.users.as_ref().map_or_else(Html::clone, |_| {
        let accounts: Vec<_> = accounts(&directory).into_iter().filter(|(name, _)| query.matches(name)).collect();
        let none = "No user has a password, an ACL or a quota.";
        query.list("accounts", "account", &accounts, none, |accounts| account_table(accounts, &owners))
    });
    let acls = directory.acls.as_ref().map_or_else(Html::clone, |acls| {
        let matches = |acl: &&Acl| query.matches(&acl.principal) || query.matches(&acl.resource_name);
        let acls: Vec<_> = acls.iter().filter(matches).collect();
        let none = "An ACL allows or denies an account an operation on topics, groups or the cluster.";
        query.list("acls", "ACL", &acls, none, |acls| acl_table(acls, directory.may_change))
    });
    let quotas = directory.quotas.as_ref().map_or_else(Html::clone, |quotas| {
        let matches =
            |it: &&Quota| it.entity.iter().any(|part| query.matches(part.name.as_deref().unwrap_or("default")));
        let quotas: Vec<_> = quotas.iter().filter(matches).collect();
        query.list("quotas", "quota", &quotas, "No client has a limit.", |quotas| {
            quota_table(quotas, directory.may_change_quotas)
        })
    });
    let actions = html! {
        @if directory.may_change_quotas { a.button href="/set-quota" { "Set quota" } }
        @if directory.may_change {
            @if directory.acls.is_ok() { a.button href="/create-acl" { "Create ACL" } }
            a.button.primary href="/create-user" { "Create user" }
        }
    };
    Ok(Page::new(Section::Users, "Users").actions(actions).body(html! {
        div.questions {
            (search_form("/users", "Search users and resources", &query.q, "users", ""))
            @if directory.acls.is_ok() {
                form.toolbar action="/users/topic" {
                    (Field::text("name", "Who may use this topic?", "").placeholder("Name of a topic").required())
                    button type="submit" { "Show" }
                }
            }
        }
        div #users.stack {
            @if query.shows("accounts") { (section("Accounts", accounts)) }
            @if query.shows("acls") { (section("ACLs", acls)) }
            @if query.shows("quotas") { (section("Quotas", quotas)) }
        }
    }))
}

/// By principal. The cluster knows accounts with certificates or tokens only from their ACLs and quotas.
fn accounts(directory: &Directory) -> BTreeMap<String, Account<'_>> {
    let mut accounts = BTreeMap::<String, Account<'_>>::new();
    for user in directory.users.iter().flatten() {
        accounts.entry(format!("User:{}", user.name)).or_default().mechanisms = &user.mechanisms;
    }
    for acl in directory.acls.iter().flatten() {
        accounts.entry(acl.principal.clone()).or_default().acls += 1;
    }
    for name in directory.quotas.iter().flatten().filter_map(|quota| quota_user(quota).flatten()) {
        accounts.entry(format!("User:{name}")).or_default().has_quota = true;
    }
    accounts
}

fn account_table(accounts: &[(String, Account<'_>)], owners: &Owners) -> Html {
    let rows = accounts.iter().map(|(name, account)| {
        let is_owned = name.strip_prefix("User:").is_some_and(|name| owners.users.contains_key(name));
        let login = match account.mechanisms {
            [] if name == ALL_USERS => html! { span.muted { (NONE) } },
            [] => html! { span.muted { "No password in the cluster" } },
            mechanisms => html! { (mechanisms.join(", ")) },
        };
        [
            html! { (principal(name)) @if is_owned { " " (badge("User resource")) } },
            login,
            html! { (account.acls) },
            html! { @if account.has_quota { "yes" } @else { span.muted { (NONE) } } },
        ]
    });
    let columns = [Column::long("Account"), Column::long("Login"), Column::number("ACLs"), Column::text("Quota")];
    Table::new("Accounts", columns).rows(rows).to_html()
}
