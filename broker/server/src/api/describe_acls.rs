// SPDX-License-Identifier: Apache-2.0
//! DescribeAcls (29). Without an authorizer the response is an error, after which `MirrorMaker` continues without ACLs.
use std::sync::Arc;

use odradek_security::acl::{Acl, AclFilter, Operation, Permission, ResourceType};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse};

use super::ApiError;
use super::acl_fields::{check_enabled, filter_pattern, filter_value};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for DescribeAclsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<DescribeAclsResponse> {
        Authorization::all_or(access.cluster(Operation::Describe), || DescribeAclsResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            ..DescribeAclsResponse::default()
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: DescribeAclsRequest,
) -> HandlerOutcome<DescribeAclsResponse> {
    HandlerOutcome::ready(match check_enabled(broker, context.connection).and_then(|()| describe(broker, &request)) {
        Ok(resources) => DescribeAclsResponse { resources, error_message: None, ..DescribeAclsResponse::default() },
        Err((code, message)) => DescribeAclsResponse {
            error_code: code.code(),
            error_message: Some(message.into()),
            ..DescribeAclsResponse::default()
        },
    })
}

fn describe(broker: &Broker, request: &DescribeAclsRequest) -> Result<Vec<DescribeAclsResource>, ApiError> {
    let filter = AclFilter {
        resource: filter_value("resource type", request.resource_type_filter, ResourceType::from_id)?,
        pattern: filter_pattern(request.pattern_type_filter)?,
        name: request.resource_name_filter.as_ref().map(ToString::to_string),
        principal: request.principal_filter.as_ref().map(ToString::to_string),
        host: request.host_filter.as_ref().map(ToString::to_string),
        operation: filter_value("operation", request.operation, Operation::from_id)?,
        permission: filter_value("permission type", request.permission_type, Permission::from_id)?,
    };
    let image = broker.image();
    let selected: Vec<&Acl> = image.acls().select(&filter).collect();
    let by_resource = selected
        .chunk_by(|one, next| (one.resource, one.pattern, &one.name) == (next.resource, next.pattern, &next.name));
    Ok(by_resource.map(describe_resource).collect())
}

/// `acls` are those of one resource.
fn describe_resource(acls: &[&Acl]) -> DescribeAclsResource {
    DescribeAclsResource {
        resource_type: acls[0].resource.id(),
        resource_name: (&*acls[0].name).into(),
        pattern_type: acls[0].pattern.id(),
        acls: acls.iter().map(|acl| describe_acl(acl)).collect(),
    }
}

fn describe_acl(acl: &Acl) -> AclDescription {
    AclDescription {
        principal: (&*acl.principal).into(),
        host: (&*acl.host).into(),
        operation: acl.operation.id(),
        permission_type: acl.permission.id(),
    }
}
