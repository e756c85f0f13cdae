// SPDX-License-Identifier: Apache-2.0
//! DeleteAcls (31). The controller finds the ACLs that match each filter, so that the response lists exactly the ACLs
//! that were deleted.
use std::sync::Arc;

use odradek_metadata::DeleteAcls;
use odradek_net::Flow;
use odradek_security::acl::{Acl, AclFilter, Operation, Permission, ResourceType};
use odradek_wire::messages::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse,
};

use super::acl_fields::{acl_error, check_enabled, filter_pattern, filter_value};
use super::{ApiError, cluster_authorization_failed, execute_valid};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for DeleteAclsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<DeleteAclsResponse> {
        Authorization::all_or(access.cluster(Operation::Alter), || {
            let (code, message) = cluster_authorization_failed();
            let refused = DeleteAclsFilterResult {
                error_code: code.code(),
                error_message: Some(message.into()),
                matching_acls: Vec::new(),
            };
            DeleteAclsResponse { filter_results: vec![refused; self.filters.len()], ..DeleteAclsResponse::default() }
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: DeleteAclsRequest,
) -> HandlerOutcome<DeleteAclsResponse> {
    let enabled = check_enabled(broker, context.connection);
    let (broker, client) = (Arc::clone(broker), context.client());
    HandlerOutcome::pending(async move {
        let outcomes = match enabled {
            Ok(()) => delete(&broker, client, &request).await,
            Err(error) => vec![Err(error); request.filters.len()],
        };
        let results = outcomes.into_iter().map(|outcome| match outcome {
            Ok(deleted) => DeleteAclsFilterResult {
                error_code: 0,
                error_message: None,
                matching_acls: deleted.iter().map(matching_acl).collect(),
            },
            Err((code, message)) => DeleteAclsFilterResult {
                error_code: code.code(),
                error_message: Some(message.into()),
                matching_acls: Vec::new(),
            },
        });
        DeleteAclsResponse { filter_results: results.collect(), ..DeleteAclsResponse::default() }.into()
    })
}

/// The deleted ACLs of each filter, in the order of the request.
async fn delete(broker: &Broker, client: Flow, request: &DeleteAclsRequest) -> Vec<Result<Vec<Acl>, ApiError>> {
    let filters = request.filters.iter().map(parse).collect();
    let command = |filters| DeleteAcls { filters };
    execute_valid(broker, client, filters, command, |outcomes| {
        outcomes.into_iter().map(|one| one.map_err(acl_error)).collect()
    })
    .await
}

fn parse(filter: &DeleteAclsFilter) -> Result<AclFilter, ApiError> {
    Ok(AclFilter {
        resource: filter_value("resource type", filter.resource_type_filter, ResourceType::from_id)?,
        pattern: filter_pattern(filter.pattern_type_filter)?,
        name: filter.resource_name_filter.as_ref().map(ToString::to_string),
        principal: filter.principal_filter.as_ref().map(ToString::to_string),
        host: filter.host_filter.as_ref().map(ToString::to_string),
        operation: filter_value("operation", filter.operation, Operation::from_id)?,
        permission: filter_value("permission type", filter.permission_type, Permission::from_id)?,
    })
}

fn matching_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: acl.resource.id(),
        resource_name: (&*acl.name).into(),
        pattern_type: acl.pattern.id(),
        principal: (&*acl.principal).into(),
        host: (&*acl.host).into(),
        operation: acl.operation.id(),
        permission_type: acl.permission.id(),
    }
}
