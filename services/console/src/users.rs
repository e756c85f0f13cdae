// SPDX-License-Identifier: Apache-2.0
//! Accounts, ACLs and quotas: their lists, what a user may do, and which principals may use a topic.
mod account;
mod list;
mod tables;
mod topic_access;

use axum::extract::{Path, Query};
use maud::Html;
use odradek_admin::access::{self, Access};
use odradek_admin::acl::{self, Acl, ResourceType};
use odradek_admin::quota::{self, Quota};
use odradek_admin::user::{self, User};
use odradek_admin::{Error, rights, topic_name};
use odradek_client::Client;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::html::{Tone, empty_state, message, notice};
use crate::json::Json;
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;

pub(crate) fn register(routes: &mut Routes) {
    routes.page("/users", list::page);
    routes.page("/user", account::page);
    routes.page("/users/topic", topic_access::redirect);
    routes.page("/topics/{name}/access", topic_access::page);
    let get = Operation::get;
    routes.api(get("/users", "listUsers", "Lists the users with a password.").returns::<Vec<User>>(), users);
    routes.api(get("/acls", "listAcls", "Lists the ACLs.").returns::<Vec<Acl>>(), acls);
    routes.api(get("/quotas", "listQuotas", "Lists the quotas.").returns::<Vec<Quota>>(), quotas);
    let of_principal = get("/access", "getPrincipalAccess", "Lists what the ACLs allow a principal.");
    routes.api(of_principal.query::<PrincipalQuery>().returns::<Vec<Access>>(), principal_access);
    let to_topic =
        get("/topics/{name}/access", "getTopicAccess", "Lists what the ACLs of a topic allow each principal.");
    routes.api(to_topic.returns::<Vec<Access>>(), access_to_topic);
}

async fn users(caller: Caller) -> Result<Json<Vec<User>>, Problem> {
    Ok(Json(user::list(&mut *caller.client().await?).await?))
}

async fn acls(caller: Caller) -> Result<Json<Vec<Acl>>, Problem> {
    Ok(Json(acl::list(&mut *caller.client().await?).await?))
}

async fn quotas(caller: Caller) -> Result<Json<Vec<Quota>>, Problem> {
    Ok(Json(quota::list(&mut *caller.client().await?).await?))
}

#[derive(Deserialize, JsonSchema)]
struct PrincipalQuery {
    /// Such as `User:billing`.
    principal: String,
}

async fn principal_access(caller: Caller, Query(query): Query<PrincipalQuery>) -> Result<Json<Vec<Access>>, Problem> {
    if !query.principal.contains(':') {
        return Err(Problem::bad_request("the principal must be a kind and a name, such as User:billing"));
    }
    let Json(acls) = acls(caller).await?;
    Ok(Json(access::of_principal(&acls, &query.principal)))
}

async fn access_to_topic(caller: Caller, Path(name): Path<String>) -> Result<Json<Vec<Access>>, Problem> {
    let name = topic_name(&name)?;
    let Json(acls) = acls(caller).await?;
    Ok(Json(access::to_resource(&acls, ResourceType::Topic, name.as_str())))
}

/// A list that a page can do without, or the message that stands in its place.
type Readable<T> = Result<Vec<T>, Html>;

/// `what` is the plural of the entries, and `operation` what the account needs on the cluster to list them.
fn readable<T>(listed: Result<Vec<T>, Error>, what: &str, operation: acl::Operation) -> Result<Readable<T>, Problem> {
    match listed {
        Ok(list) => Ok(Ok(list)),
        Err(error) if error.is_denied() => Ok(Err(notice(
            Tone::Neutral,
            format!("Your account may not see the {what}. That needs the operation {operation} on the cluster."),
        ))),
        Err(error) if error.is_unsupported() => {
            Ok(Err(empty_state(&format!("No {what}"), message(&error.to_string()))))
        }
        Err(error) => Err(error.into()),
    }
}

async fn read_acls(client: &mut Client) -> Result<Readable<Acl>, Problem> {
    readable(acl::list(client).await, "ACLs", acl::Operation::Describe)
}

/// What the brokers tell the account about all accounts.
struct Directory {
    users: Readable<User>,
    acls: Readable<Acl>,
    quotas: Readable<Quota>,
    may_change: bool,
    may_change_quotas: bool,
}

impl Directory {
    async fn read(console: &Console, caller: &Caller) -> Result<Self, Problem> {
        let mut client = caller.client().await?;
        let rights = if console.options().allow_changes { Some(rights::of_cluster(&mut client).await?) } else { None };
        let offers = |operation| rights.is_some_and(|rights| rights.allows(operation));
        Ok(Self {
            users: readable(user::list(&mut client).await, "users", acl::Operation::Describe)?,
            acls: read_acls(&mut client).await?,
            quotas: readable(quota::list(&mut client).await, "quotas", acl::Operation::DescribeConfigs)?,
            may_change: offers(acl::Operation::Alter),
            may_change_quotas: offers(acl::Operation::AlterConfigs),
        })
    }
}

/// Whether the pages offer changes of users and ACLs.
async fn may_change(console: &Console, client: &mut Client) -> Result<bool, Problem> {
    Ok(console.options().allow_changes && rights::of_cluster(client).await?.allows(acl::Operation::Alter))
}
