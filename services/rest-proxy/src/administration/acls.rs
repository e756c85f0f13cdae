// SPDX-License-Identifier: Apache-2.0
//! ACLs: search, create, and delete by a filter.

use std::str::FromStr;

use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::response::IntoResponse as _;
use odradek_admin::acl::{self, Acl, Operation, PatternType, Permission, ResourceType};
use odradek_security::acl::{AclFilter, PatternFilter};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::resource::{List, Location, Resource, constant_name, escape, reply_list, route};
use crate::call::{Call, Outcome};
use crate::error::ApiError;
use crate::routes::Table;

pub(super) fn routes(table: &mut Table) {
    route!(table, get "/acls", list_acls, "Lists the ACLs that match.".query::<AclQuery>().returns::<List<StoredAcl>>());
    route!(table, post "/acls", create_acl, "Creates an ACL.".body::<AclBinding>().responds_empty(201));
    route!(table, post "/acls:batch", create_acls, "Creates ACLs.".body::<NewAcls>().responds_empty(201));
    route!(table, delete "/acls", delete_acls, "Deletes the ACLs that match."
        .description("Needs `resource_type`, `pattern_type`, `operation` and `permission`; each may be `ANY`.")
        .query::<AclQuery>().returns::<DeletedAcls>());
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct AclBinding {
    /// Such as `TOPIC`, `GROUP`, `CLUSTER` or `TRANSACTIONAL_ID`.
    resource_type: String,
    resource_name: String,
    /// `LITERAL` or `PREFIXED`.
    pattern_type: String,
    /// Such as `User:alice`.
    principal: String,
    /// An IP address, or `*`.
    host: String,
    /// Such as `READ`, `DESCRIBE_CONFIGS` or `ALL`.
    operation: String,
    /// `ALLOW` or `DENY`.
    permission: String,
}

#[derive(Serialize, JsonSchema)]
struct StoredAcl {
    #[serde(flatten)]
    resource: Resource,
    #[serde(flatten)]
    binding: AclBinding,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewAcls {
    data: Vec<AclBinding>,
}

#[derive(Serialize, JsonSchema)]
struct DeletedAcls {
    data: Vec<StoredAcl>,
}

/// An unknown parameter is rejected, because ignoring a misspelled filter would delete more ACLs than intended.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct AclQuery {
    /// Such as `TOPIC`, or `ANY`.
    resource_type: String,
    /// By default any name.
    resource_name: String,
    /// `LITERAL`, `PREFIXED`, `ANY`, or `MATCH` for all patterns that apply to the name.
    pattern_type: String,
    /// By default any principal.
    principal: String,
    /// By default any host.
    host: String,
    /// Such as `READ`, or `ANY`.
    operation: String,
    /// `ALLOW`, `DENY` or `ANY`.
    permission: String,
}

fn parse<T: FromStr<Err = String>>(field: &str, text: &str) -> Result<T, ApiError> {
    text.parse().map_err(|reason| ApiError::bad_request(format!("{field}: {reason}")))
}

fn parse_or_any<T: FromStr<Err = String>>(field: &str, text: &str) -> Result<Option<T>, ApiError> {
    if text.is_empty() || text.eq_ignore_ascii_case("ANY") { Ok(None) } else { parse(field, text).map(Some) }
}

impl AclBinding {
    fn into_acl(self) -> Result<Acl, ApiError> {
        Ok(Acl {
            resource_type: parse("resource_type", &self.resource_type)?,
            resource_name: self.resource_name,
            pattern_type: parse("pattern_type", &self.pattern_type)?,
            principal: self.principal,
            host: self.host,
            operation: parse("operation", &self.operation)?,
            permission: parse("permission", &self.permission)?,
        })
    }

    fn location(&self, cluster: &Location) -> Location {
        let Self { resource_type, pattern_type, operation, permission, .. } = self;
        let [name, principal, host] = [&self.resource_name, &self.principal, &self.host].map(|text| escape(text));
        cluster.join(&format!(
            "acls?resource_type={resource_type}&resource_name={name}&pattern_type={pattern_type}&principal={principal}\
             &host={host}&operation={operation}&permission={permission}"
        ))
    }
}

impl StoredAcl {
    fn new(cluster: &Location, acl: Acl) -> Self {
        let binding = AclBinding {
            resource_type: constant_name(acl.resource_type.name()),
            resource_name: acl.resource_name,
            pattern_type: constant_name(acl.pattern_type.name()),
            principal: acl.principal,
            host: acl.host,
            operation: constant_name(acl.operation.name()),
            permission: constant_name(acl.permission.name()),
        };
        Self { resource: binding.location(cluster).resource("KafkaAcl"), binding }
    }
}

async fn search(call: &Call, query: AclQuery) -> Result<Vec<Acl>, ApiError> {
    let pattern = if query.pattern_type.eq_ignore_ascii_case("MATCH") {
        PatternFilter::Match
    } else {
        let only = parse_or_any("pattern_type", &query.pattern_type)?.map(PatternType::rule);
        only.map_or(PatternFilter::Any, PatternFilter::Only)
    };
    let given = |text: String| (!text.is_empty()).then_some(text);
    let filter = AclFilter {
        resource: parse_or_any("resource_type", &query.resource_type)?.map(ResourceType::rule),
        pattern,
        name: given(query.resource_name),
        principal: given(query.principal),
        host: given(query.host),
        operation: parse_or_any("operation", &query.operation)?.map(Operation::rule),
        permission: parse_or_any("permission", &query.permission)?.map(Permission::rule),
    };
    let mut acls = acl::list(&mut *call.caller.client().await?).await?;
    acls.retain(|acl| filter.selects(&acl.rule()));
    Ok(acls)
}

async fn list_acls(call: Call) -> Outcome {
    let (cluster, acls) = (Location::of_cluster(&call).await?, search(&call, call.query()?).await?);
    reply_list(&call, "KafkaAclList", acls.into_iter().map(|acl| StoredAcl::new(&cluster, acl)))
}

async fn create_acl(call: Call) -> Outcome {
    let (cluster, binding) = (Location::of_cluster(&call).await?, call.json::<AclBinding>()?);
    let (location, acls) = (binding.location(&cluster), [binding.into_acl()?]);
    acl::create(&mut *call.caller.client().await?, &acls).await?;
    Ok((StatusCode::CREATED, [(LOCATION, location.url)]).into_response())
}

async fn create_acls(call: Call) -> Outcome {
    Location::of_cluster(&call).await?;
    let acls: Vec<Acl> =
        call.json::<NewAcls>()?.data.into_iter().map(AclBinding::into_acl).collect::<Result<_, _>>()?;
    acl::create(&mut *call.caller.client().await?, &acls).await?;
    Ok(StatusCode::CREATED.into_response())
}

async fn delete_acls(call: Call) -> Outcome {
    let (cluster, query) = (Location::of_cluster(&call).await?, call.query::<AclQuery>()?);
    if [&query.resource_type, &query.pattern_type, &query.operation, &query.permission]
        .into_iter()
        .any(String::is_empty)
    {
        let message = "a deletion needs `resource_type`, `pattern_type`, `operation` and `permission`; each may be ANY";
        return Err(ApiError::bad_request(message));
    }
    // Such as an unset variable of a script.
    let parameters = call.query::<Vec<(String, String)>>()?;
    if let Some((name, _)) = parameters.iter().find(|(_, value)| value.is_empty()) {
        return Err(ApiError::bad_request(format!(
            "`{name}` is empty; to delete the ACLs with any value, leave it out"
        )));
    }
    let found = search(&call, query).await?;
    let deleted = acl::delete(&mut *call.caller.client().await?, &found).await?;
    call.reply(&DeletedAcls { data: deleted.into_iter().map(|acl| StoredAcl::new(&cluster, acl)).collect() })
}
